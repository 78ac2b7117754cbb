/* The load by user, and the detectors for commands and connections (workload.h).
 *
 * Most detectors are a table of suspects and a rule. At the end of each window of 5 s, a suspect
 * that has reached the rule's weight in enough consecutive windows raises an incident.
 * docs/reference/incidents.md lists the thresholds. */
#include "ext/incidents/workload.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/core/settings.h"

#include <ctype.h>
#include <inttypes.h>

#define WINDOW (WORKLOAD_WINDOW_S * 1000 * MS)

#define SAMPLE_COMMANDS 64   /* the mean distance between two sampled commands */
#define SAMPLE_BYTES    8192 /* and between two sampled writes */

#define CONNECTIONS_PERCENT  80
#define SHORT_LIFE           (10000 * MS) /* a connection is a reconnect if it ends this soon, */
#define SHORT_LIFE_COMMANDS  100          /* and after fewer commands */
#define HOT_KEY_PERCENT      50
#define HOT_KEY_WARN_WINDOWS 6 /* a benchmark leaves its key sooner */
#define SLOW_SCRIPT_US       50000
#define KEYS_COST_US_MIN     20000 /* KEYS is cheap only while the database is small */
#define UNREAD_BYTES_MIN     (256u << 10)
#define WRITERS_HALF_LIFE_S  60

enum rule_id { RULE_RECONNECTS, RULE_KEYS, RULE_SCRIPTS, RULE_SCANS, RULE_READERS, RULES };

struct user_load {
    uint32_t id;
    uint64_t commands, compute_ns, wait_us;
};

struct workload {
    int64_t commands_to_sample, bytes_to_sample;
    struct user_load *last_user; /* of the previous reply, or NULL */
    struct map users;            /* user id -> struct user_load */
    uint64_t samples, seconds;
    uint64_t keyed_commands; /* an estimate for this window */
    uint64_t window_at;      /* when this window began */
    bool has_rejected;       /* at maxclients, since the last check */
    uint32_t full_user_id;   /* the same for the limit of a user; 0: none */
    struct queue_growth *queues;
    struct suspects suspects[RULES], writers, connections;
};

void workload_init(struct node *n)
{
    incidents_of(n)->workload = mem_zalloc(sizeof *incidents_of(n)->workload);
    incidents_of(n)->workload->queues = queue_growth_new(n);
}

void workload_free(struct node *n)
{
    struct workload *w = incidents_of(n)->workload;
    void *load;
    uint64_t id;
    for (size_t at = 0; map_next(&w->users, &at, &id, &load);) mem_free(load);
    map_deinit(&w->users);
    queue_growth_free(w->queues);
    mem_free(w);
}

/* ---- the load by user ---- */

static __attribute__((noinline)) struct user_load *load_of(struct workload *w, uint32_t id)
{
    struct user_load *load = map_get(&w->users, id);
    if (load) return load;
    load = mem_zalloc(sizeof *load);
    load->id = id;
    map_put(&w->users, id, load);
    return load;
}

static const struct user *user_with_id(const struct node *n, uint64_t id)
{
    return id == n->access.rescue_user.id ? &n->access.rescue_user
                                          : map_get(&n->access.users->by_id, id);
}

static void forget_deleted_users(const struct node *n, struct workload *w)
{
    struct map kept = {0};
    void *load;
    uint64_t id;
    for (size_t at = 0; map_next(&w->users, &at, &id, &load);)
        user_with_id(n, id) ? map_put(&kept, id, load) : mem_free(load);
    map_deinit(&w->users);
    w->users = kept;
    w->last_user = NULL;
}

void workload_reply_users(struct node *n, struct reply *out)
{
    size_t count = 0, before = out->out->size;
    void *value;
    uint64_t id;
    for (size_t at = 0; map_next(&incidents_of(n)->workload->users, &at, &id, &value);) {
        const struct user_load *load = value;
        const struct user *u = user_with_id(n, id);
        if (!u) continue;
        reply_map(out, 5);
        reply_bulk_str(out, "user"), reply_bulk_str(out, u->name);
        reply_bulk_str(out, "connections"), reply_i64(out, u->clients);
        reply_bulk_str(out, "commands"), reply_i64(out, (int64_t)load->commands);
        reply_bulk_str(out, "compute-us"), reply_i64(out, (int64_t)(load->compute_ns / 1000));
        reply_bulk_str(out, "wait-us"), reply_i64(out, (int64_t)load->wait_us);
        count++;
    }
    size_t end = out->out->size;
    reply_array(out, count);
    reply_move_header(out, end, before);
}

/* ---- observing ---- */

/* The distances vary, because a client may repeat a pattern of commands. */
static int64_t next_distance(struct workload *w, uint64_t mean)
{
    return (int64_t)(1 + hash_mix(++w->samples) % (2 * mean - 1));
}

struct first_key {
    struct bytes key;
    uint32_t count;
};

static void keep_first_key(void *ctx, struct bytes key)
{
    struct first_key *first = ctx;
    if (!first->count++) first->key = key;
}

/* A job queue sends most of its commands to one list or stream by design, often in scripts with
 * several keys. Such a key is not hot. */
static __attribute__((noinline)) void sample_keyed(struct client *c, const struct command *cmd,
                                                   const struct cmd_args *a)
{
    struct workload *w = incidents_of(c->node)->workload;
    struct first_key first = {0};
    bool is_script = cmd->flags & CMD_SCRIPT;
    w->commands_to_sample = next_distance(w, SAMPLE_COMMANDS);
    if (cmd->flags & CMD_LOCAL || !command_keys(cmd, a, keep_first_key, &first) || !first.count)
        return;
    w->keyed_commands += SAMPLE_COMMANDS;
    if (is_script) queue_growth_note_script(w->queues, c, cmd, a, SAMPLE_COMMANDS);
    bool is_collection = !strcmp(cmd->group, "list") || !strcmp(cmd->group, "stream");
    if (is_script ? first.count > 1 : cmd->blocks_on || (is_collection && cmd->flags & CMD_WRITE))
        return;
    suspects_add(&w->suspects[RULE_KEYS], hash64_numbered(first.key, c->db), SAMPLE_COMMANDS, c,
                 cmd, first.key);
}

static void note_command(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct workload *w = incidents_of(c->node)->workload;
    if (--w->commands_to_sample <= 0) sample_keyed(c, cmd, a);
    if ((cmd->flags & (CMD_DENYOOM | CMD_STORES)) == CMD_DENYOOM)
        queue_growth_note_write(w->queues, c, cmd, a);
}

static __attribute__((noinline)) void sample_write(struct client *c, const struct queued_reply *a)
{
    struct workload *w = incidents_of(c->node)->workload;
    uint64_t bytes = a->request_bytes > SAMPLE_BYTES ? a->request_bytes : SAMPLE_BYTES;
    w->bytes_to_sample = next_distance(w, SAMPLE_BYTES);
    suspects_add(&w->writers, suspects_application(c) + c->db, bytes, c, a->counted, BYTES(""));
}

static uint64_t compute_ns_of(const struct queued_reply *a)
{
    return a->compute_ns + (a->request ? a->request->charge.compute_ns : 0);
}

static bool may_be_costly(const struct command *cmd)
{
    return cmd->flags & CMD_SCRIPT || cmd->fanout == CMD_FANOUT_CONCAT;
}

static __attribute__((noinline)) void note_cost(struct client *c, const struct queued_reply *a)
{
    uint64_t us = compute_ns_of(a) / 1000;
    bool is_script = a->counted->flags & CMD_SCRIPT;
    if (is_script && us < SLOW_SCRIPT_US) return;
    suspects_add(&incidents_of(c->node)->workload->suspects[is_script ? RULE_SCRIPTS : RULE_SCANS],
                 suspects_application(c), us > KEYS_COST_US_MIN ? us : KEYS_COST_US_MIN, c,
                 a->counted, BYTES(""));
}

static void note_reply(struct client *c, const struct queued_reply *a, uint64_t duration_us,
                       bool failed)
{
    struct workload *w = incidents_of(c->node)->workload;
    const struct command *cmd = a->counted;
    uint64_t compute_ns = compute_ns_of(a), compute_us = compute_ns / 1000;
    if (!w->last_user || w->last_user->id != c->user->id) w->last_user = load_of(w, c->user->id);
    w->last_user->commands++;
    w->last_user->compute_ns += compute_ns;
    /* A consumer that blocks on an empty queue waits by its own choice. */
    if (!cmd->blocks_on && duration_us > compute_us)
        w->last_user->wait_us += duration_us - compute_us;
    if (cmd->flags & (CMD_DENYOOM | CMD_SCRIPT) && !failed &&
        (w->bytes_to_sample -= a->request_bytes) <= 0)
        sample_write(c, a);
    if (may_be_costly(cmd) && (!failed || cmd->flags & CMD_SCRIPT)) note_cost(c, a);
}

static void note_disconnect(struct client *c)
{
    struct node *n = c->node;
    if (n->lifecycle.dead) return;
    /* The slowest commands outlast their connections. */
    const struct queued_reply *a = c->replies.count ? client_reply_at(c, 0) : NULL;
    if (a && a->command && may_be_costly(a->counted)) note_cost(c, a);
    /* A storm often comes from many hosts, so the subject is the user and the library. */
    if (n->now - c->created_at < SHORT_LIFE && c->commands < SHORT_LIFE_COMMANDS)
        suspects_add(&incidents_of(n)->workload->suspects[RULE_RECONNECTS],
                     hash64(buf_bytes(&c->labels.lib_name), c->user->id), 1, c, NULL, BYTES(""));
}

static void note_rejection(struct node *n, const struct user *u)
{
    incidents_of(n)->workload->has_rejected |= !u;
    if (u) incidents_of(n)->workload->full_user_id = u->id;
}

static void note_dropped_reader(struct client *c, size_t unread_bytes)
{
    struct incident_evidence e = {INCIDENT_SLOW_READER, INCIDENT_WARNING, .weight = UINT64_MAX};
    incident_client_set(&e.client, c);
    incident_raise(c->node, &e, "a %s was disconnected because it had not read %zu KiB of output",
                   c->subscriber ? "subscriber" : "client", unread_bytes >> 10);
}

const struct client_observer workload_observer = {.command = note_command,
                                                  .reply = note_reply,
                                                  .disconnect = note_disconnect,
                                                  .rejection = note_rejection,
                                                  .dropped_reader = note_dropped_reader};

const struct incident_client *workload_top_writer(struct node *n, uint64_t dbs)
{
    const struct suspect *top = NULL;
    SUSPECT_FOR_EACH (&incidents_of(n)->workload->writers, s)
        if (dbs >> s->key.db & 1 && s->weight > (top ? top->weight : 0)) top = s;
    return top ? &top->client : NULL;
}

/* ---- connections ---- */

static bool is_counted(const struct client *c, const struct user *u)
{
    return !c->reserved && (!u || (c->user == u && !c->needs_auth));
}

/* Finds the host, user and library with the most connections, among those of user `u` or of all if
 * it is NULL. Sets e->client to one of these connections, and returns their number. */
static uint32_t find_largest_holder(struct node *n, const struct user *u,
                                    struct incident_evidence *e)
{
    struct suspects *t = &incidents_of(n)->workload->connections;
    const struct suspect *top = t->suspect;
    uint32_t count = 0;
    *t = (struct suspects){0};
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (is_counted(c, u)) suspects_add(t, suspects_source(c), 1, c, NULL, BYTES(""));
    SUSPECT_FOR_EACH (t, s)
        if (s->weight > top->weight) top = s;
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        count += is_counted(c, u) && suspects_source(c) == top->subject;
    e->client = top->client;
    return count;
}

static void check_node_connections(struct node *n, struct workload *w)
{
    uint32_t used = n->clients.count - n->clients.reserved_count, most = setting_clients_max(n);
    bool is_full = used >= most || w->has_rejected;
    if (!is_full && used * 100ull < (uint64_t)most * CONNECTIONS_PERCENT) return;
    struct incident_evidence e = {INCIDENT_CONNECTIONS,
                                  is_full ? INCIDENT_CRITICAL : INCIDENT_WARNING, UINT32_MAX, used};
    uint32_t held = find_largest_holder(n, NULL, &e);
    incident_raise(n, &e,
                   "%u of %u connections (maxclients) are in use%s; one host, user and library "
                   "hold %u of them",
                   used, most, is_full ? ", and new clients are rejected" : "", held);
}

/* A pool may be as large as its user's limit, so only a rejection is trouble. */
static void check_user_connections(struct node *n, const struct user *u)
{
    struct incident_evidence e = {INCIDENT_CONNECTIONS, INCIDENT_WARNING, u->id, u->clients};
    uint32_t held = find_largest_holder(n, u, &e);
    incident_raise(n, &e,
                   "a user is at its limit of %u connections, and its new clients are rejected; "
                   "one host and library hold %u of them",
                   u->clients_max, held);
}

/* ---- the rules ---- */

/* One suspect that has met its rule. */
struct finding {
    struct node *node;
    const struct suspect *suspect;
    struct incident_evidence evidence;
    uint64_t per_s; /* the suspect's weight per second */
    char command[COMMAND_NAME_MAX];
};

static void raise_reconnects(struct finding *f)
{
    incident_raise(f->node, &f->evidence,
                   "one user and library reconnect %" PRIu64 " times per second, and close each "
                   "connection after a few commands",
                   f->per_s);
}

static void raise_hot_key(struct finding *f)
{
    const struct suspect *s = f->suspect;
    if (s->streak < HOT_KEY_WARN_WINDOWS) f->evidence.level = INCIDENT_ADVICE;
    incident_raise(f->node, &f->evidence,
                   "a hot key in slot %u of database %u receives about %" PRIu64
                   " commands per second (such as %s), which is %" PRIu64 "%% of this node's load",
                   s->key.slot, s->key.db, f->per_s, f->command,
                   s->weight * 100 / incidents_of(f->node)->workload->keyed_commands);
}

static void raise_slow_script(struct finding *f)
{
    incident_raise(f->node, &f->evidence,
                   "a client runs slow scripts (%s in database %u); those of the last %d s "
                   "computed for %" PRIu64 " ms",
                   f->command, f->suspect->key.db, WORKLOAD_WINDOW_S, f->suspect->weight / 1000);
}

static void raise_keys_loop(struct finding *f)
{
    incident_raise(f->node, &f->evidence,
                   "a client runs KEYS in a loop, and each call reads all keys of database %u",
                   f->suspect->key.db);
}

static void raise_slow_reader(struct finding *f)
{
    incident_raise(f->node, &f->evidence,
                   "a subscriber does not read its messages fast enough, and %" PRIu64
                   " KiB wait for it",
                   f->suspect->weight >> 10);
}

static const struct rule {
    enum incident_kind kind;
    uint64_t weight_min; /* in one window */
    uint32_t windows;
    void (*raise)(struct finding *f);
} rules[RULES] = {
    [RULE_RECONNECTS] = {INCIDENT_RECONNECTS, 100 * WORKLOAD_WINDOW_S, 2, raise_reconnects},
    [RULE_KEYS] = {INCIDENT_HOT_KEY, 300 * WORKLOAD_WINDOW_S, 2, raise_hot_key},
    [RULE_SCRIPTS] = {INCIDENT_SLOW_SCRIPT, 10 * SLOW_SCRIPT_US, 1, raise_slow_script},
    [RULE_SCANS] = {INCIDENT_KEYS_LOOP, 4 * KEYS_COST_US_MIN, 2, raise_keys_loop},
    [RULE_READERS] = {INCIDENT_SLOW_READER, UNREAD_BYTES_MIN, 2, raise_slow_reader},
};

static void apply_rule(struct node *n, struct workload *w, enum rule_id id)
{
    const struct rule *rule = &rules[id];
    uint64_t least = rule->weight_min, window_ms = (n->now - w->window_at) / MS + 1;
    if (id == RULE_KEYS && least < w->keyed_commands * HOT_KEY_PERCENT / 100)
        least = w->keyed_commands * HOT_KEY_PERCENT / 100;
    SUSPECT_FOR_EACH (&w->suspects[id], s) {
        s->streak = s->weight >= least ? s->streak + 1 : 0;
        if (s->streak < rule->windows) continue;
        struct finding f = {n, s, suspects_evidence(s, rule->kind, INCIDENT_WARNING),
                            s->weight * 1000 / window_ms};
        f.evidence.age_ns = rule->windows * WINDOW;
        if (s->command) command_full_name(s->command, f.command);
        for (char *c = f.command; *c; c++) *c = (char)toupper(*c);
        rule->raise(&f);
    }
    suspects_decay(&w->suspects[id], 63);
}

/* The node stops the commands of any other client that does not read (client.c). Messages that are
 * pushed to a client cannot be stopped. */
static void count_readers(struct node *n, struct workload *w)
{
    LIST_FOR_EACH (struct client, c, &n->clients.all, link) {
        if (!c->subscriber && !c->tracker && list_empty(&c->monitor)) continue;
        size_t unread = io_conn_backlog(c->conn);
        if (unread >= UNREAD_BYTES_MIN)
            suspects_add(&w->suspects[RULE_READERS], c->id, unread, c, NULL, BYTES(""));
    }
}

void workload_check(struct node *n)
{
    struct workload *w = incidents_of(n)->workload;
    const struct user *full = w->full_user_id ? user_with_id(n, w->full_user_id) : NULL;
    check_node_connections(n, w);
    if (full) check_user_connections(n, full);
    w->has_rejected = false;
    w->full_user_id = 0;
    if (++w->seconds % WRITERS_HALF_LIFE_S == 0) {
        suspects_decay(&w->writers, 1);
        forget_deleted_users(n, w);
    }
    if (w->seconds % WORKLOAD_WINDOW_S) return;
    count_readers(n, w);
    for (enum rule_id id = 0; id < RULES; id++) apply_rule(n, w, id);
    w->keyed_commands = 0;
    w->window_at = n->now;
    queue_growth_check(w->queues);
}
