/* The simulated operator. It sends administrative commands (SYNOD NODE, GROUP, SET and HISTORY),
 * both sensible and not, to random nodes, and never waits for one change to complete before it
 * requests the next. After the fault phase it re-enables replica moves and removes drained and dead
 * nodes. A command may be rejected, but only with one of the expected errors. */
#include "ring/ring.h"
#include "sim/lanes.h"
#include "base/array.h"
#include "node/cluster/cluster.h"
#include "sim/members.h"
#include "sim/regions.h"
#include "sim/workloads/general.h"
#include "sim/workloads/reply.h"
#include "redis/command/command.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdarg.h>
#include <string.h>

#define REQUEST_TIMEOUT  (4 * SECOND)
#define SPLIT_GROUPS_MAX 24 /* the operator requests no splits once there are this many groups */
#define ARGS_MAX         8

enum verb {
    VERB_DRAIN,
    VERB_UNDRAIN,
    VERB_REMOVE,
    VERB_WEIGH,
    VERB_MOVE,
    VERB_SPLIT,
    VERB_MERGE,
    VERB_LEAD,
    VERB_SET,
    VERBS
};

struct operator
{
    struct sim *s;
    struct io *io;
    struct prng random;
    uint32_t chance[VERBS]; /* relative weight of each command; 0 if this seed never sends it */
    uint64_t mean_ns;
    struct io_conn *conn;
    uint32_t host;
    bool open, awaits_reply, moves_enabled;
    bool weighs_bytes; /* it lowers split-bytes, and keeps the capacities equal */
    bool switch_node;  /* this node cannot serve the request, so connect to another one */
    bool enabling_moves;
    uint64_t next_at, sent_at;
    char command[120];
};

static uint64_t draw(struct operator* o, uint64_t min, uint64_t max)
{
    return min + prng_below(&o->random, max - min + 1);
}

/* ---- choosing commands ---- */

static bool map_node_row(const struct sim *s, uint16_t position, struct ring_node *out)
{
    struct node *map = members_newest_map(s);
    struct ring_row row;
    if (!map || !node_ring_row(map, RING_ROW_NODE, node_ring_id_at(map, position), &row))
        return false;
    *out = row.node;
    return true;
}

/* Returns the id of a random node in `state`, or 0 if there is none. One time in five the state is
 * ignored. */
static uint16_t pick_node(struct operator* o, uint8_t state)
{
    struct ring_node n;
    uint16_t found[NODE_POSITIONS + 1];
    uint32_t count = 0;
    bool any = draw(o, 0, 4) == 0;
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++)
        if (map_node_row(o->s, i, &n) && (any || n.state == state)) found[count++] = n.id;
    return count ? found[draw(o, 0, count - 1)] : 0;
}

static bool has_replicas(const struct sim *s, uint16_t node)
{
    for (uint32_t g = 0; g < s->groups; g++) {
        const struct paxos_config *c = members_newest_config(s, g, NULL);
        if (c && paxos_config_member(c, node) >= 0) return true;
    }
    return false;
}

/* Returns a draining or dead node that has no replicas left. Failing that, during the fault phase
 * it picks a random draining or down node. Returns 0 if there is none. */
static uint16_t pick_node_to_remove(struct operator* o)
{
    struct ring_node n;
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++)
        if (map_node_row(o->s, i, &n) &&
            (n.state == RING_NODE_DRAINING || n.state == RING_NODE_DEAD) &&
            !has_replicas(o->s, n.id))
            return n.id;
    if (o->s->faults_ended) return 0;
    return pick_node(o, draw(o, 0, 1) ? RING_NODE_DRAINING : RING_NODE_DOWN);
}

static void send_command(struct operator* o, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Formats a command, splits it into arguments at spaces, and sends it. */
static void send_command(struct operator* o, const char *format, ...)
{
    struct buf *out = io_conn_out(o->conn);
    const char *word[ARGS_MAX];
    uint32_t count = 0;
    char text[sizeof o->command];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    memcpy(o->command, text, sizeof text);
    for (char *at = strtok(text, " "); at && count < ARGS_MAX; at = strtok(NULL, " "))
        word[count++] = at;
    buf_printf(out, "*%u\r\n", count);
    for (uint32_t i = 0; i < count; i++)
        buf_printf(out, "$%zu\r\n%s\r\n", strlen(word[i]), word[i]);
    o->awaits_reply = true;
    o->sent_at = io_now(o->io);
    SIM_COUNT(o->s, admin_sent);
    world_log(o->s->w, o->s->clients_host, "operator, node %u: %s", o->host + 1, o->command);
}

static void send_node_command(struct operator* o, enum verb verb)
{
    uint16_t id;
    switch (verb) {
    case VERB_DRAIN:
        SIM_COUNT(o->s, drains);
        send_command(o, "SYNOD NODE DRAIN %u", pick_node(o, RING_NODE_SERVING));
        break;
    case VERB_UNDRAIN:
        SIM_COUNT(o->s, undrains);
        send_command(o, "SYNOD NODE UNDRAIN %u", pick_node(o, RING_NODE_DRAINING));
        break;
    case VERB_REMOVE:
        id = pick_node_to_remove(o);
        lanes_expect_removal(o->s, id);
        SIM_COUNT(o->s, removes);
        send_command(o, "SYNOD NODE REMOVE %u", id);
        break;
    default:
        SIM_COUNT(o->s, capacity_requests);
        send_command(o, "SYNOD NODE CAPACITY %u %u", pick_node(o, RING_NODE_SERVING),
                     (unsigned)draw(o, 20, 400));
        break;
    }
}

static uint16_t pick_member(struct operator* o, uint32_t group)
{
    const struct paxos_config *c = members_newest_config(o->s, group, NULL);
    return c ? c->member[draw(o, 0, (uint64_t)c->count - 1)].node : 1;
}

/* Returns the index of a random group, which is usually one that has not been merged away. Sets
 * *live to the number of those. */
static uint32_t pick_group(struct operator* o, uint32_t *live)
{
    struct node *map = members_newest_map(o->s);
    uint32_t found[SIM_GROUPS_MAX];
    struct ring_row row;
    *live = 0;
    for (uint32_t g = 0; map && g < o->s->groups; g++)
        if (node_ring_row(map, RING_ROW_GROUP, o->s->group_id[g], &row) &&
            !ring_is_merged_away(&row.group))
            found[(*live)++] = g;
    return *live && draw(o, 0, 7) ? found[draw(o, 0, *live - 1)]
                                  : (uint32_t)draw(o, 0, o->s->groups - 1);
}

static void send_group_command(struct operator* o, enum verb verb)
{
    uint32_t live, group = pick_group(o, &live), id = o->s->group_id[group];
    switch (verb) {
    case VERB_MOVE:
        SIM_COUNT(o->s, moves);
        send_command(o, "SYNOD GROUP MOVE %u %u %u", id, pick_member(o, group),
                     pick_node(o, RING_NODE_SERVING));
        break;
    case VERB_MERGE:
        SIM_COUNT(o->s, merge_requests);
        send_command(o, "SYNOD GROUP MERGE %u", id);
        break;
    case VERB_LEAD:
        SIM_COUNT(o->s, leader_requests);
        send_command(o, "SYNOD GROUP TRANSFER %u %u", id, pick_member(o, group));
        break;
    default:
        if (live >= SPLIT_GROUPS_MAX) return;
        SIM_COUNT(o->s, split_requests);
        if (draw(o, 0, 1))
            send_command(o, "SYNOD GROUP SPLIT %u", id);
        else
            send_command(o, "SYNOD GROUP SPLIT %u %u", id, (unsigned)draw(o, 0, SLOT_COUNT - 1));
        break;
    }
}

/* Keeps the number of groups low, so that their positions are reused quickly. Each change restarts
 * the scans in transactions, so an endless series may starve them (docs/reference/timings.md). */
static void send_reshape(struct operator* o)
{
    uint32_t live;
    if (general_needs_calm(o->s->general)) return;
    (void)pick_group(o, &live);
    send_group_command(o, live > draw(o, 3, 6) ? VERB_MERGE : VERB_SPLIT);
}

static void send_setting(struct operator* o)
{
    SIM_COUNT(o->s, settings);
    switch (draw(o, 0, 2)) {
    case 0: send_command(o, "SYNOD SET moves-max %u", (unsigned)draw(o, 0, 8)); break;
    case 1:
        send_command(o, "CONFIG SET dead-node-timeout %ums",
                     (unsigned)draw(o, 1000, SIM_GRACE_SHORT));
        break;
    default:
        /* A smaller group may lack a majority if a zone with two of its replicas was just lost. */
        if (o->s->regions)
            return send_command(o, "SYNOD SET replicas %u FORCE",
                                o->s->knobs.replicas == 5 ? 5 : 3);
        /* With fewer than three replicas, the fault budget would allow no data loss. */
        send_command(o, "SYNOD SET replicas %u FORCE",
                     o->s->initial_nodes == 5 && draw(o, 0, 1) ? 5 : 3);
        break;
    }
}

/* Fixes the number of groups, lets the cluster choose it again, or makes any load count as busy. */
static void send_layout(struct operator* o)
{
    const struct node *map = members_newest_map(o->s);
    if ((map && !map->ring.layout.automatic) || o->s->groups >= SIM_GROUPS_MAX / 4 ||
        (o->s->options.mode == SIM_LAYOUT && draw(o, 0, 3)))
        send_command(o, "SYNOD SET groups auto");
    else if (draw(o, 0, 1))
        send_command(o, "SYNOD SET split-busy-percent 1");
    else
        send_command(o, "SYNOD SET groups %u", draw(o, 0, 3) ? (unsigned)draw(o, 1, 6) : 16);
}

/* Placement ignores differences below a fraction of split-bytes. This value makes the few bytes of
 * a run count. */
static void weigh_bytes(struct operator* o)
{
    send_command(o, "SYNOD SET split-bytes %u", 1u << draw(o, 22, 25));
}

/* After the fault phase, re-enables replica moves and then removes drained and dead nodes. */
static void send_cleanup_command(struct operator* o)
{
    uint16_t leaver = o->moves_enabled ? pick_node_to_remove(o) : 0;
    o->enabling_moves = !o->moves_enabled;
    if (!o->moves_enabled) {
        send_command(o, "SYNOD SET moves-max 2");
    } else if (leaver && !o->s->id[leaver].removal_requested) {
        lanes_expect_removal(o->s, leaver);
        SIM_COUNT(o->s, removes);
        send_command(o, "SYNOD NODE REMOVE %u", leaver);
    }
}

static void send_next_command(struct operator* o)
{
    uint64_t all = 0, roll;
    if (o->s->faults_ended) {
        send_cleanup_command(o);
        return;
    }
    const struct node *map = members_newest_map(o->s);
    if (o->weighs_bytes && map && !map->ring.layout.split_bytes) return weigh_bytes(o);
    if (draw(o, 0, 15) == 0 && command_named("synod|history"))
        return send_command(o, "SYNOD HISTORY FROM -60000 NODE %u",
                            pick_node(o, RING_NODE_SERVING));
    if (o->s->options.mode == SIM_REPLACE && draw(o, 0, 7))
        return send_node_command(o, draw(o, 0, 3) ? VERB_REMOVE : VERB_DRAIN);
    if (sim_has(o->s, SIM_WITH_RESHAPE) && draw(o, 0, 31)) return send_reshape(o);
    if (!o->s->initial_groups && draw(o, 0, 3) <= (o->s->groups == 1 ? 2 : 0))
        return send_layout(o);
    for (int v = 0; v < VERBS; v++) all += o->chance[v];
    roll = draw(o, 0, all - 1);
    for (int v = 0; v < VERBS; v++) {
        if (roll < o->chance[v]) {
            if (v <= VERB_WEIGH)
                send_node_command(o, (enum verb)v);
            else if (v < VERB_SET)
                send_group_command(o, (enum verb)v);
            else
                send_setting(o);
            return;
        }
        roll -= o->chance[v];
    }
}

/* ---- replies ---- */

/* Returns true for a well-formed report, and for the errors that only SYNOD HISTORY has. */
static bool is_history_reply(const struct operator* o, struct parsed_reply v)
{
    if (!bytes_starts_with(bytes_str(o->command), "SYNOD HISTORY")) return false;
    if (v.type == REPLY_TYPE_ERROR)
        return bytes_starts_with(v.bytes, "ERR the cluster has no node") ||
               bytes_starts_with(v.bytes, "ERR 'history' is available once");
    json_t *report = json_loadb((const char *)v.bytes.data, v.bytes.size, 0, NULL);
    bool good = json_is_array(json_object_get(report, "events"));
    json_decref(report);
    return good;
}

static void handle_reply(struct operator* o, struct bytes raw)
{
    static const char *const words[] = {
        "TRYAGAIN",  "CLUSTERDOWN",    "OOM",   "REFUSED", "ERR there is", "ERR node",
        "ERR group", "ERR a capacity", "IOERR", "LOADING"};
    struct sim *s = o->s;
    struct parsed_reply v = reply_parse(raw);
    world_hash_event(s->w, 'O', hash64(raw, 0), 0);
    world_log(s->w, s->clients_host, "operator: %s: %.*s", o->command, (int)v.bytes.size,
              (const char *)v.bytes.data);
    o->awaits_reply = false;
    if (is_history_reply(o, v)) return;
    if (v.type == REPLY_TYPE_INTEGER || (reply_is_text(v) && bytes_equal(v.bytes, BYTES("OK")))) {
        if (o->enabling_moves) o->moves_enabled = true;
        SIM_COUNT(s, admin_ok);
        return;
    }
    if (v.type == REPLY_TYPE_ERROR && bytes_starts_with(v.bytes, "UNKNOWN")) {
        SIM_COUNT(s, admin_unknown);
        return;
    }
    for (size_t i = 0; i < COUNT_OF(words) && v.type == REPLY_TYPE_ERROR; i++) {
        if (!bytes_starts_with(v.bytes, words[i])) continue;
        SIM_COUNT(s, admin_rejected);
        o->switch_node = s->faults_ended;
        return;
    }
    sim_fail(s, SIM_PROTOCOL, "the operator received an unexpected reply to %s from node %u: %.*s",
             o->command, o->host + 1, (int)(raw.size < 200 ? raw.size : 200),
             (const char *)raw.data);
}

/* ---- connection ---- */

static void disconnected(struct operator* o, uint64_t wait)
{
    if (o->awaits_reply) SIM_COUNT(o->s, admin_unknown);
    o->conn = NULL;
    o->open = o->awaits_reply = o->switch_node = false;
    o->next_at = io_now(o->io) + wait;
}

static void on_opened(void *ctx, struct io_conn *conn)
{
    struct operator* o = ctx;
    (void)conn;
    o->open = true;
    o->next_at = 0;
}

static size_t on_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct operator* o = ctx;
    int64_t n = reply_parse_size(in);
    (void)conn;
    if (n == 0) return 0;
    if (n < 0 || !o->awaits_reply) {
        sim_fail(o->s, SIM_PROTOCOL,
                 "the operator received a malformed or unrequested reply from node %u",
                 o->host + 1);
        return in.size;
    }
    handle_reply(o, (struct bytes){in.data, (size_t)n});
    return (size_t)n;
}

static void on_closed(void *ctx, struct io_conn *conn, int error)
{
    (void)conn;
    (void)error;
    disconnected(ctx, 20 * MILLISECOND);
}

static const struct io_handler operator_handler = {on_opened, on_data, NULL, on_closed};

static void connect_to_node(struct operator* o)
{
    char address[32];
    struct sim *s = o->s;
    o->host = (uint32_t)draw(o, 0, s->nodes - 1);
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[o->host];
        if (m->state != MEMBER_IDLE && !(s->faults_ended && (m->damaged || m->isolated))) break;
        o->host = (o->host + 1) % s->nodes;
    }
    snprintf(address, sizeof address, "10.0.0.%u:7000", o->host + 1);
    o->conn = io_connect(o->io, address, &operator_handler, o);
    o->sent_at = io_now(o->io);
}

uint64_t operator_poll(struct operator* o, uint64_t now)
{
    if (!sim_has(o->s, SIM_WITH_ELASTIC) && !sim_has(o->s, SIM_WITH_RESHAPE)) return UINT64_MAX;
    if (o->s->growing) return now + SECOND;
    if (!o->conn) {
        if (now < o->next_at) return o->next_at;
        connect_to_node(o);
    }
    if (o->switch_node) {
        io_conn_close(o->conn, false);
        disconnected(o, 50 * MILLISECOND);
        return o->next_at;
    }
    if (o->open && !o->awaits_reply && now >= o->next_at) {
        o->next_at = now + (o->s->faults_ended ? 100 * MILLISECOND : draw(o, 1, 2 * o->mean_ns));
        send_next_command(o);
    }
    if (o->open && !o->awaits_reply) return o->next_at;
    uint64_t due = o->sent_at + regions_stretch(o->s, REQUEST_TIMEOUT);
    if (now < due) return due;
    io_conn_close(o->conn, false);
    disconnected(o, draw(o, 0, 30) * MILLISECOND);
    return o->next_at;
}

bool operator_interfere(struct operator* o)
{
    static const enum verb verbs[] = {VERB_MOVE, VERB_SPLIT, VERB_MERGE, VERB_MERGE,
                                      VERB_LEAD, VERB_DRAIN, VERB_REMOVE};
    if (!o->open || o->awaits_reply || o->switch_node) return false;
    enum verb verb = verbs[draw(o, 0, COUNT_OF(verbs) - (sim_has(o->s, SIM_WITH_ELASTIC) ? 1 : 3))];
    world_enter(o->s->w, o->s->clients_host);
    verb <= VERB_WEIGH ? send_node_command(o, verb) : send_group_command(o, verb);
    world_leave(o->s->w, o->s->clients_host);
    return true;
}

struct operator* operator_new(struct sim *s)
{
    static const uint32_t weight[VERBS] = {3, 2, 3, 1, 4, 3, 3, 2, 2};
    struct operator* o = mem_zalloc(sizeof *o);
    uint32_t all = 0;
    o->s = s;
    o->io = world_io(s->w, s->clients_host);
    prng_init(&o->random, hash_mix(s->options.seed ^ 0x6f706572));
    bool nodes_leave = sim_has(s, SIM_WITH_ELASTIC) && !s->fault_free;
    for (int v = nodes_leave ? 0 : VERB_WEIGH; v < VERBS; v++)
        all += o->chance[v] = draw(o, 0, 2) ? weight[v] : 0;
    o->weighs_bytes = sim_has(s, SIM_WITH_ELASTIC) &&
                      (sim_has(s, SIM_WITH_LAYOUT) || hash_mix(s->options.seed ^ 0x62797465) % 2);
    if (o->weighs_bytes) {
        all -= o->chance[VERB_WEIGH];
        o->chance[VERB_WEIGH] = 0;
    }
    if (!all) o->chance[VERB_MOVE] = 1;
    o->mean_ns = draw(o, 100, 2000) * MILLISECOND;
    if (sim_has(s, SIM_WITH_RESHAPE)) o->mean_ns = draw(o, 20, 100) * MILLISECOND;
    if (s->options.mode == SIM_REPLACE) o->mean_ns = draw(o, 50, 300) * MILLISECOND;
    o->next_at = 0;
    return o;
}

void operator_free(struct operator* o)
{
    mem_free(o);
}
