/* Checks placement by zone against the simulator's own knowledge of zones and of running nodes:
 *
 * Z1. Under `survive zone`, no change of members gives one zone half of a group's votes.
 * Z2. Under `survive zone`, no zone keeps a majority of three voters while three zones serve.
 * Z3. Each group is finally led from the first zone of the leaders' order that has a healthy voter.
 * Z4. Under `leader-zones auto`, that order begins with the clients' zone.
 * Z5. In a steady state, each node reports truthfully whether the loss of a zone would be survived.
 * Z6. In a steady state, a snapshot through any node succeeds at the first attempt.
 *
 * One client sends the settings during the fault phase, and the requests of Z5 and Z6 at the end.
 */
#include "node/core/core.h"
#include "sim/regions.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define DISTANT_RTT_NS (10 * MILLISECOND) /* safely above the threshold of `leader-zones auto` */

#define UNMET(why, size, ...) (snprintf(why, size, __VA_ARGS__), false)

enum step { SET_SURVIVE, SET_LEADER_ZONES, ASK_STATUS, TAKE_SNAPSHOT };

struct zone_checks {
    struct client_pool pool;
    enum step step;
    bool steady;                         /* the cluster has converged */
    uint32_t host;                       /* the next host to check in the steady state */
    uint8_t zone_of_id[NODE_ID_MAX + 1]; /* one more than the zone; 0: unknown */
    bool all_know_survive; /* all nodes have had the setting `survive zone` at some time */
    /* By group index: one more than the group's id if Z1 applies to its next change. */
    uint32_t spread_group[SIM_GROUPS_MAX];
};

/* ---- nodes and votes ---- */

static bool is_healthy(const struct member *m)
{
    return m->state == MEMBER_UP && !m->damaged && m->id;
}

static bool may_lead(const struct member *m)
{
    return is_healthy(m) && !m->config.witness && m->s->id[m->id].state == RING_NODE_SERVING;
}

static const struct member *member_with_id(const struct sim *s, uint16_t id)
{
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        if (m->id == id && is_healthy(m)) return m;
    return NULL;
}

static bool depends_on_one_zone(struct sim *s, const struct paxos_config *c)
{
    uint8_t *zone_of_id = s->regions->checks->zone_of_id;
    uint32_t votes[1 + REGIONS_ZONES_MAX] = {0}, all = 0;
    for (uint32_t i = 0; i < s->nodes; i++) zone_of_id[s->member[i].id] = s->regions->zone[i] + 1;
    for (const struct paxos_member *p = c->member; p < c->member + c->count; p++)
        if (p->role != PAXOS_LEARNER) votes[zone_of_id[p->node]]++, all++;
    for (uint32_t zone = 1; zone <= REGIONS_ZONES_MAX; zone++)
        if (2 * votes[zone] >= all) return true;
    return false;
}

/* Returns true if the healthy voters outside any one zone are a majority of every group. */
static bool survives_any_zone(const struct sim *s)
{
    for (uint32_t g = 0; g < s->groups; g++) {
        const struct paxos_config *c = members_newest_config(s, g, NULL);
        for (uint32_t zone = 0; c && zone < s->regions->zones; zone++) {
            uint32_t all = 0, left = 0;
            for (const struct paxos_member *p = c->member; p < c->member + c->count; p++) {
                const struct member *m = member_with_id(s, p->node);
                all += p->role != PAXOS_LEARNER;
                left += p->role != PAXOS_LEARNER && m && s->regions->zone[m->host] != zone;
            }
            if (2 * left <= all) return false;
        }
    }
    return true;
}

/* Such a node may vote as usual, because nothing has read the damaged block. */
static bool damaged_node_runs(const struct sim *s)
{
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        if (m->state == MEMBER_UP && m->damaged && node_is_active(m->node)) return true;
    return false;
}

/* ---- configurations and leaders ---- */

static void observe_survive_zone(const struct sim *s)
{
    bool all = members_newest_map(s) != NULL;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        all &= m->state != MEMBER_DOWN && (!is_healthy(m) || m->node->ring.zones.survive_zone);
    s->regions->checks->all_know_survive |= all;
}

/* A leader proposes a change only after the previous one has taken effect. Z1 therefore applies if
 * all nodes had the setting at the group's previous change. */
void zones_check_config(struct sim *s, uint32_t group, struct bytes encoded)
{
    struct paxos_config now;
    if (!s->regions || !paxos_config_decode(encoded, &now)) return;
    struct zone_checks *k = s->regions->checks;
    bool applies = k->spread_group[group] == s->group_id[group] + 1;
    bool concentrated = depends_on_one_zone(s, &now);
    observe_survive_zone(s);
    k->spread_group[group] = k->all_know_survive && !concentrated ? s->group_id[group] + 1 : 0;
    if (!applies) return;
    SIM_COUNT(s, zone_configs);
    if (concentrated)
        sim_fail(
            s, SIM_AGREEMENT,
            "a change of the members of group %u made it depend on one zone despite `survive zone`",
            s->group_id[group]);
}

/* Returns the position of the member's zone in the leaders' order, or the largest rank. */
static uint32_t rank_of(const struct node *map, const struct member *m)
{
    uint32_t rank = 0;
    while (rank < RING_LEADER_ZONES_MAX && strcmp(map->ring.zones.leaders[rank], m->config.zone))
        rank++;
    return rank;
}

static bool group_is_placed(struct sim *s, const struct node *map, uint32_t g, char *why,
                            size_t size)
{
    const struct paxos_config *c = members_newest_config(s, g, NULL);
    const struct member *leader = &s->member[s->serving_host[g]];
    uint32_t zones = 0;
    for (int i = 0; c && i < c->count; i++) {
        const struct member *m = member_with_id(s, c->member[i].node);
        if (m && may_lead(m) && rank_of(map, m) < rank_of(map, leader))
            return UNMET(why, size, "group %u is led from zone %s instead of %s", s->group_id[g],
                         leader->config.zone, m->config.zone);
    }
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        if (is_healthy(m) && s->id[m->id].state == RING_NODE_SERVING)
            zones |= 1u << s->regions->zone[m->host];
    if (c && map->ring.zones.survive_zone && c->count == 3 && __builtin_popcount(zones) >= 3 &&
        depends_on_one_zone(s, c))
        return UNMET(why, size, "one zone still has a majority of group %u", s->group_id[g]);
    return true;
}

bool zones_converged(struct sim *s, char *why, size_t size)
{
    const struct node *map = members_newest_map(s);
    for (uint32_t g = 0; s->regions && g < s->groups; g++)
        if (!group_is_placed(s, map, g, why, size)) return false;
    return true;
}

bool zones_leaders_follow_load(struct sim *s, char *why, size_t size)
{
    const struct node *map = members_newest_map(s);
    const struct regions *r = s->regions;
    const struct member *busy = NULL;
    bool distant = false;
    if (!r || !map || map->ring.zones.listed) return true;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        if (node_set_has(r->busy_hosts, m->host) && may_lead(m) && !m->isolated) busy = m;
    for (const struct member *m = s->member; busy && m < s->member + s->nodes; m++) {
        uint32_t a = r->zone[busy->host], b = r->zone[m->host];
        if (a == b || !may_lead(m) || m->isolated) continue;
        distant = regions_rtt(s, a, b) > DISTANT_RTT_NS;
        if (!distant) break;
    }
    if (!distant) return true;
    if (rank_of(map, busy))
        return UNMET(why, size, "the leaders' zone is '%s', but the clients are in zone %s",
                     map->ring.zones.leaders[0], busy->config.zone);
    SIM_COUNT(s, zone_leaders_auto);
    return true;
}

/* ---- the client ---- */

static void put_words(struct sim_client *c, const char *a, const char *b, const char *name,
                      const char *value)
{
    const char *word[] = {a, b, name, value};
    sim_client_begin(c, name);
    sim_client_put_head(c, 4);
    for (int i = 0; i < 4; i++) sim_client_put_arg(c, word[i]);
    sim_client_put_end(c);
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct zone_checks *k = ctx;
    const struct sim *s = k->pool.s;
    observe_survive_zone(s);
    if (k->step == SET_SURVIVE && !s->regions->survives_zone) k->step++;
    if (k->step == SET_LEADER_ZONES && !s->regions->leader_zones[0]) k->step++;
    if (k->step < ASK_STATUS ? s->faults_ended : !k->steady || k->host == s->nodes) return false;
    if (k->steady && c->node != k->host) return c->switch_node = true, false;
    if (k->step == SET_SURVIVE) put_words(c, "SYNOD", "SET", "survive", "zone");
    if (k->step == SET_LEADER_ZONES)
        put_words(c, "SYNOD", "SET", "leader-zones", s->regions->leader_zones);
    if (k->step == ASK_STATUS)
        sim_client_begin(c, "INFO"), sim_client_put(c, "INFO", "zones", NULL);
    if (k->step == TAKE_SNAPSHOT) put_words(c, "SNAPSHOT", "CREATE", "TTL", "1");
    return true;
}

static void on_snapshot(struct zone_checks *k, const struct sim_client *c, enum request_outcome how,
                        struct bytes raw)
{
    struct sim *s = k->pool.s;
    bool at_limit =
        reply_find(raw, "ERR there are").data || reply_find(raw, "would write more than").data;
    if (how == SEEN_DONE && !reply_is_error(raw))
        SIM_COUNT(s, zone_snapshots);
    else if (!at_limit)
        sim_fail(s, SIM_LIVENESS, "a snapshot through node %u failed in a steady state: %.*s",
                 c->node + 1, (int)raw.size, (const char *)raw.data);
    k->step = ASK_STATUS;
    k->host++;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct zone_checks *k = ctx;
    struct sim *s = k->pool.s;
    if (k->step == TAKE_SNAPSHOT) return on_snapshot(k, c, how, raw);
    if (k->step < ASK_STATUS) {
        world_log(s->w, s->clients_host, "SYNOD SET %s: %.*s", c->request_name, (int)raw.size,
                  (const char *)raw.data);
        if (bytes_starts_with(raw, "+OK")) k->step++;
        return;
    }
    bool safe = survives_any_zone(s);
    bool agrees = reply_find(raw, safe ? "zone_loss_survived:1" : "zone_loss_survived:0").data;
    if (!agrees && (safe || !damaged_node_runs(s))) return;
    safe ? SIM_COUNT(s, zone_status_safe) : SIM_COUNT(s, zone_status_at_risk);
    k->step = TAKE_SNAPSHOT;
}

/* A setting is refused while the cluster lacks the nodes for it. */
static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    const struct zone_checks *k = ctx;
    (void)c;
    return k->step == TAKE_SNAPSHOT || bytes_starts_with(text, "REFUSED") ||
           bytes_starts_with(text, "ERR no data node is in zone");
}

static uint32_t choose_node(void *ctx, const struct sim_client *c)
{
    const struct zone_checks *k = ctx;
    return k->steady ? k->host % k->pool.s->nodes : c->connection_count % k->pool.s->initial_nodes;
}

bool zones_are_steady(struct sim *s, char *why, size_t size)
{
    struct zone_checks *k = s->regions ? s->regions->checks : NULL;
    if (!k) return true;
    if (!k->steady) {
        k->steady = true;
        k->step = ASK_STATUS;
        s->result->cover.zone_leaders_listed += members_newest_map(s)->ring.zones.listed;
        client_pool_extend_timeout(&k->pool);
    }
    while (k->host < s->nodes && !is_healthy(&s->member[k->host])) k->host++;
    if (k->host == s->nodes) return true;
    if (k->step == TAKE_SNAPSHOT)
        return UNMET(why, size, "node %u has not taken a snapshot", k->host + 1);
    return UNMET(why, size, "node %u does not report that the loss of a zone would %s", k->host + 1,
                 survives_any_zone(s) ? "be survived" : "stop a group");
}

struct zone_checks *zone_checks_new(struct sim *s)
{
    static const struct client_ops ops = {"zone client",
                                          'Z',
                                          next_request,
                                          on_result,
                                          accepts_error,
                                          .always_times_out = true,
                                          .choose_node = choose_node};
    struct zone_checks *k = mem_zalloc(sizeof *k);
    k->pool = (struct client_pool){.ops = &ops, .ctx = k, .count = 1};
    prng_init(&k->pool.random, hash_mix(s->options.seed ^ 0x7a6f6e6573));
    client_pool_start(&k->pool, s);
    k->pool.think_ns = 100 * MILLISECOND;
    for (uint32_t i = 0; i < s->initial_nodes; i++) k->zone_of_id[i + 1] = s->regions->zone[i] + 1;
    return k;
}

void zone_checks_free(struct zone_checks *k)
{
    client_pool_deinit(&k->pool);
    mem_free(k);
}
