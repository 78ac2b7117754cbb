#include "sim/faults/loss_episode.h"
#include "node/fake_backup.h"
#include "node/groups/repair_source.h"
#include "node/groups/scrub.h"
#include "redis/command/command.h"
#include "redis/protocol/reply_parse.h"
#include "shard/key_layout.h"
#include "sim/faults/nemesis.h"

constexpr uint64_t STEP_NS = 20 * MILLISECOND;
constexpr uint64_t BOUND_NS = 30 * SECOND; /* for each thing that must happen */
constexpr uint32_t SLOTS_MAX = 3;
constexpr uint32_t ROUNDS = 3;
constexpr uint32_t PROBE_DB = 15;

struct loss_episode {
    struct client_pool pool;
    uint16_t slot[SLOTS_MAX];
    uint32_t slots, candidates;
    uint64_t began_at; /* 0 before the damage */
    bool uses_backup;
    /* The probe writes `key`, and lets it expire unless it is the one to lose. */
    char key[SIM_KEY_MAX];
    bool is_wanted, expires;
    uint64_t flush_goal[SIM_GROUPS_MAX];
};

static bool is_lost_slot(const struct loss_episode *l, uint16_t slot)
{
    for (uint32_t i = 0; i < l->slots; i++)
        if (l->slot[i] == slot) return true;
    return false;
}

bool loss_has_begun(const struct loss_episode *l)
{
    return l && l->began_at;
}

/* ---- the clients' errors ---- */

/* Any argument may be a key, because scripts get undeclared ones. */
static bool may_need_lost_key(const struct loss_episode *l, const struct node *n, struct bytes text)
{
    struct parsed_reply command = reply_parse(text);
    struct parsed_reply arg;
    for (bool is_name = true; reply_parse_next(&command, &arg); is_name = false) {
        bool is_container;
        const struct command *cmd =
            command_find(&(struct cmd_args){.count = 1, .v = &arg.bytes}, &is_container);
        bool scans = cmd && (cmd->fanout || cmd->flags & CMD_UNDECLARED_KEYS);
        if (scans || (is_name && cmd && cmd->flags & CMD_CONTAINER) ||
            is_lost_slot(l, node_slot(n, arg.bytes)))
            return true;
    }
    return false;
}

bool loss_explains_error(const struct sim_client *c)
{
    const struct sim *s = c->pool->s;
    const struct loss_episode *l = s->loss;
    const struct node *n = members_newest_map(s);
    if (!loss_has_begun(l)) return s->result->cover.store_corruption;
    if (!n || c->sent_at < l->began_at) return true;
    uint32_t end =
        c->current + 1 < c->requests ? c->request[c->current + 1].first_command : c->commands;
    for (uint32_t i = c->request[c->current].first_command; i < end; i++) {
        size_t start = i ? c->end[i - 1] : 0;
        if (may_need_lost_key(l, n, bytes_of(c->text.data + start, c->end[i] - start))) return true;
    }
    return false;
}

/* ---- the probe ---- */

static bool next_request(void *ctx, struct sim_client *c)
{
    struct loss_episode *l = ctx;
    if (!l->is_wanted) return false;
    sim_client_begin(c, "SET");
    SIM_PUT(c, "SET", l->key, "1", "PX", l->expires ? "100" : "100000000");
    return true;
}

static void on_result(void *ctx, struct sim_client *, enum request_outcome how, struct bytes)
{
    struct loss_episode *l = ctx;
    l->is_wanted &= how != SEEN_DONE;
}

/* ---- conditions ---- */

/* Declares the member `m` and its replica `g`. */
#define REPLICA_FOR_EACH(s)                                                                        \
    for (struct member *m = (s)->member; m < (s)->member + (s)->nodes; m++)                        \
        for (struct group **at_ = m->state == MEMBER_UP ? m->node->group : nullptr, *g;            \
             at_ && at_ < m->node->group + m->node->group_count; at_++)                            \
            if ((g = *at_)->px && g->shard && !g->shard->witness)

typedef bool condition(struct loss_episode *l);

static bool is_healthy(struct loss_episode *l)
{
    struct sim *s = l->pool.s;
    for (struct member *m = s->member; m < s->member + s->nodes; m++)
        if (s->nemesis->restart[m->host] || (m->state == MEMBER_UP && m->damaged) ||
            !member_store_is_intact(m))
            return false;
    REPLICA_FOR_EACH(s)
    {
        if (g->rebuild.suspect || ring_group_is_changing(&g->row)) return false;
        for (int i = 0; i < g->config.count; i++)
            if (!group_member_is_reachable(g, g->config.member[i].node)) return false;
    }
    return members_newest_map(s);
}

static bool is_written(struct loss_episode *l)
{
    return !l->is_wanted;
}

static bool has_expired(struct loss_episode *l)
{
    SCOPED_BUF row = {};
    struct bytes value;
    bool exists = false;
    REPLICA_FOR_EACH(l->pool.s)
    {
        uint16_t slot = node_slot(m->node, bytes_str(l->key));
        if (!group_has_slot(g, slot)) continue;
        keys_meta(&row, slot, PROBE_DB, bytes_str(l->key));
        exists |= layers_get(g->shard->layers, buf_bytes(&row), true, &value) == ENGINE_FOUND;
    }
    return !exists;
}

static bool has_flushed(struct loss_episode *l)
{
    struct sim *s = l->pool.s;
    bool is_done = true;
    REPLICA_FOR_EACH(s)
    {
        if (g->shard->flushed >= l->flush_goal[sim_group_find(s, g->id)]) continue;
        is_done = false;
        world_enter(s->w, m->host);
        node_begin_event(m->node);
        if (m->node->now >= g->retention.flush_retry_at) (void)group_flush(g);
        world_leave(s->w, m->host);
    }
    return is_done;
}

static bool is_corrupt_anywhere(struct sim *s)
{
    REPLICA_FOR_EACH(s)
    if (engine_mem_is_corrupt(m->disk)) return true;
    return false;
}

/* A FLUSHALL may have deleted all lost keys. */
static bool is_known_everywhere(struct loss_episode *l)
{
    struct sim *s = l->pool.s;
    bool is_known = true;
    REPLICA_FOR_EACH(s)
    {
        is_known &= m->node->replicas.lost_groups.count > 0;
        world_enter(s->w, m->host);
        if (!m->node->replicas.repairs) node_scrub(m->node);
        world_leave(s->w, m->host);
    }
    return is_known || !is_corrupt_anywhere(s);
}

/* A node's own disk is a current backup of the rows in its bad blocks, but not of its holes. It
 * gets the repaired rows with a flush, for which the backup must not make the repair wait. */
static bool is_repaired(struct loss_episode *l)
{
    struct sim *s = l->pool.s;
    bool is_done = true;
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP) continue;
        world_enter(s->w, m->host);
        node_begin_event(m->node);
        bool has_holes = false;
        for (uint32_t i = 0; i < m->node->group_count; i++) {
            struct group *g = m->node->group[i];
            if (!g->shard || replica_is_whole(g)) continue;
            has_holes = true;
            if (layers_has_unflushed_fill(g->shard->layers)) repair_flush(g);
        }
        if (!m->node->replicas.repairs && engine_mem_is_corrupt(m->disk)) node_scrub(m->node);
        if (l->uses_backup && !has_holes) fake_backup_answer(m->node, m->disk, UINT64_MAX);
        world_leave(s->w, m->host);
        is_done &= member_store_is_intact(m);
    }
    return is_done;
}

static bool try_await(struct loss_episode *l, condition *holds)
{
    struct sim *s = l->pool.s;
    for (uint64_t end = world_now(s->w) + BOUND_NS; !s->stop && world_now(s->w) < end;) {
        if (holds(l)) return true;
        world_run(s->w, world_now(s->w) + STEP_NS, &s->stop);
    }
    return false;
}

static void await(struct loss_episode *l, condition *holds, const char *what)
{
    if (!try_await(l, holds) && !l->pool.s->stop)
        sim_fail(l->pool.s, SIM_LIVENESS, "%s within %u s, with lost keys in slot %u", what,
                 (unsigned)(BOUND_NS / SECOND), l->slot[0]);
}

/* ---- the episode ---- */

static uint16_t write_key(struct loss_episode *l, bool expires)
{
    const struct node *n = members_newest_map(l->pool.s);
    uint16_t slot;
    do {
        (void)snprintf(l->key, sizeof l->key, "lost%u",
                       (unsigned)client_pool_draw(&l->pool, 0, 99999));
        slot = node_slot(n, bytes_str(l->key));
    } while (is_lost_slot(l, slot));
    l->is_wanted = true;
    l->expires = expires;
    await(l, is_written, "another key was not written");
    return slot;
}

static void flush_replicas(struct loss_episode *l)
{
    struct sim *s = l->pool.s;
    REPLICA_FOR_EACH(s)
    {
        uint64_t *goal = &l->flush_goal[sim_group_find(s, g->id)];
        *goal = u64_max(*goal, g->shard->applied);
    }
    await(l, has_flushed, "a replica has not flushed");
}

/* Draws the slots after the first from those that have a key of the general workload. */
static void draw_slot(void *ctx, struct bytes key, struct bytes, bool)
{
    struct loss_episode *l = ctx;
    if (be16_get(key.data) >= SLOT_COUNT || !keys_is_meta(key) ||
        keys_meta_db(key) != sim_database(l->pool.s, SIM_GENERAL_DB))
        return;
    if (is_lost_slot(l, be16_get(key.data))) return;
    uint64_t at = 1 + client_pool_draw(&l->pool, 0, l->candidates++);
    if (l->slots < SLOTS_MAX) at = l->slots++;
    if (at < SLOTS_MAX) l->slot[at] = be16_get(key.data);
}

/* The rows before the meta rows stay, because a group cannot lead without them. */
static void corrupt(struct loss_episode *l, struct member *m)
{
    SCOPED_BUF lo = {};
    SCOPED_BUF hi = {};
    for (uint32_t i = 0; i < l->slots; i++) {
        keys_kind(&lo, l->slot[i], KEYS_META), keys_slot(&hi, l->slot[i] + 1);
        m->store_corrupt |= engine_mem_corrupt(m->disk, buf_bytes(&lo), buf_bytes(&hi));
    }
    value_cache_invalidate(m->node->cache, BYTES(""), BYTES("\xff\xff"));
}

static void check_round(struct loss_episode *l)
{
    struct sim *s = l->pool.s;
    struct member *m = &s->member[client_pool_draw(&l->pool, 0, s->nodes - 1)];
    await(l, is_known_everywhere, "a node has not learned of the loss");
    (void)write_key(l, true);
    await(l, has_expired, "another key has not expired");
    world_run(s->w, world_now(s->w) + client_pool_draw(&l->pool, 0, 2 * SECOND), &s->stop);
    flush_replicas(l);
    if (s->stop || m->state != MEMBER_UP || client_pool_draw(&l->pool, 0, 1)) return;
    member_kill(m, WORLD_POWER);
    nemesis_restart(s->nemesis, m, 0);
    world_run(s->w, world_now(s->w) + SECOND, &s->stop);
}

void loss_episode_run(struct loss_episode *l)
{
    if (!l || !try_await(l, is_healthy)) return;
    struct sim *s = l->pool.s;
    l->slot[0] = write_key(l, false);
    flush_replicas(l);
    if (s->stop || !is_healthy(l)) return;
    l->slots = 1;
    for (struct member *m = s->member; m < s->member + s->nodes; m++)
        if (m->state == MEMBER_UP) engine_mem_each_row(m->disk, draw_slot, l);
    SIM_COUNT(s, lost_key_episodes);
    l->began_at = world_now(s->w);
    for (uint32_t i = 0; i < l->slots; i++)
        world_log(s->w, s->clients_host, "no replica can read slot %u", l->slot[i]);
    for (struct member *m = s->member; m < s->member + s->nodes; m++)
        if (m->state == MEMBER_UP) corrupt(l, m);
    for (uint32_t round = 0; round < ROUNDS && !s->stop; round++) check_round(l);
    l->uses_backup = client_pool_draw(&l->pool, 0, 1);
    s->result->cover.lost_key_backups += l->uses_backup;
    world_log(s->w, s->clients_host, l->uses_backup ? "the backup answers" : "the disks recover");
    for (struct member *m = s->member; m < s->member + s->nodes && !l->uses_backup; m++) {
        if (m->disk) engine_mem_heal(m->disk);
        if (m->state == MEMBER_UP) scrub_salvage_again(m->node); /* instead of within 10 minutes */
    }
    await(l, is_repaired, "the repair has not ended");
}

struct loss_episode *loss_episode_new(struct sim *s)
{
    static const struct client_ops ops = {"lost keys' prober", 'L', next_request, on_result,
                                          .always_times_out = true};
    if (s->options.mode != SIM_LOST) return nullptr;
    struct loss_episode *l = mem_zalloc(sizeof *l);
    l->pool = (struct client_pool){.ops = &ops, .ctx = l, .db = PROBE_DB, .count = 1};
    prng_init(&l->pool.random, hash_mix(s->options.seed ^ 0x6c6f7374));
    client_pool_start(&l->pool, s);
    return l;
}

void loss_episode_free(struct loss_episode *l)
{
    if (!l) return;
    client_pool_deinit(&l->pool);
    mem_free(l);
}
