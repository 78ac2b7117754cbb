/* Maps a command to its keys, their slots and their group. */
#include "node/router/request.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/scan.h"
#include "redis/command/script.h"
#include "node/core/traffic.h"
#include "node/router/window.h"

/* Returns true and sets *code if the command is a standalone script. */
static bool code_of(const struct command *cmd, const struct cmd_args *a, struct bytes *code)
{
    *code = a->v[1];
    return cmd->kind == CMD_IS_EVAL;
}

void script_note_cross_group(struct node *n, const struct command *cmd, const struct cmd_args *a,
                             bool cross_group)
{
    struct bytes code;
    if (code_of(cmd, a, &code)) script_engine_set_cross_group(n->scripts.engine, code, cross_group);
}

bool script_known_cross_group(struct node *n, const struct command *cmd, const struct cmd_args *a)
{
    struct bytes code;
    return code_of(cmd, a, &code) && script_engine_is_cross_group(n->scripts.engine, code);
}

/* A command with more keys runs as a transaction even within one group, so that its keys are locked
 * and read in pieces (txn_commit.c). */
#define SINGLE_COMMAND_KEYS_MAX 2000

struct key_locator {
    struct node *n;
    int32_t group; /* -1: no key yet; -2: several groups */
    int32_t slot;  /* of the first key */
    bool too_long;
    uint32_t count;
    bool multi_slot;
};

static void keys_each(void *ctx, struct bytes key)
{
    struct key_locator *k = ctx;
    uint16_t slot = node_slot(k->n, key);
    int32_t group = (int32_t)k->n->slot_group[slot];
    k->count++;
    if (key.size > COMMAND_KEY_MAX) k->too_long = true;
    if (k->group == -1) {
        k->group = group;
        k->slot = slot;
    } else if (k->group != group)
        k->group = -2;
    k->multi_slot |= slot != k->slot;
}

enum slot_found { SLOT_FOUND, SLOT_NONE, SLOT_BAD };

/* Finds the slot that a command without keys names, in a SCAN cursor or as an argument. */
static enum slot_found slot_named(const struct command *cmd, const struct cmd_args *a,
                                  int32_t *slot)
{
    int64_t v;
    bool cursor = cmd->fanout == CMD_FANOUT_CURSOR, transaction = cmd->kind == CMD_IS_BATCH;
    if (!cursor && (transaction || !(cmd->parent && cmd->first == 0))) return SLOT_NONE;
    if (!bytes_to_i64(a->v[cursor ? 1 : 2], &v) || v < 0) return SLOT_BAD;
    if (cursor) v >>= SCAN_HASH_BITS;
    if (v >= SLOT_COUNT) return SLOT_BAD;
    *slot = (int32_t)v;
    return SLOT_FOUND;
}

/* Visits the command's keys. For MULTI/EXEC, these are the keys of all queued commands and the
 * watched keys. */
static bool keys_visit(const struct command *cmd, const struct cmd_args *a,
                       void (*each)(void *ctx, struct bytes key), void *ctx)
{
    if (cmd->kind != CMD_IS_BATCH) return cmd->first && command_keys(cmd, a, each, ctx);
    multi_keys(a, each, ctx);
    return multi_watched_keys(a->v[2], each, ctx);
}

static bool keys_of(const struct command *cmd, const struct cmd_args *a, struct key_locator *k)
{
    return keys_visit(cmd, a, keys_each, k);
}

struct rule_search {
    const struct node *n;
    bool found;
};

static void note_colocated(void *ctx, struct bytes key)
{
    struct rule_search *s = ctx;
    s->found |= node_slot(s->n, key) != colocation_slot(NULL, key);
}

bool route_has_colocated_key(const struct node *n, const struct command *cmd,
                             const struct cmd_args *a)
{
    struct rule_search s = {n, false};
    struct cmd_args request;
    cmd = idempotency_unwrap(cmd, a, &request);
    (void)keys_visit(cmd, &request, note_colocated, &s);
    return s.found;
}

static void note_undeclared(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    *(bool *)ctx |= (cmd->flags & CMD_SCRIPT) != 0;
    if (cmd->flags & CMD_SCRIPT) return;
    for (uint32_t i = 2; cmd->flags & CMD_UNDECLARED_KEYS && i < a->count; i++)
        *(bool *)ctx |= a->v[i].size && memchr(a->v[i].data, '*', a->v[i].size);
}

bool route_has_undeclared_keys(const struct command *cmd, const struct cmd_args *a)
{
    struct cmd_args request;
    bool found = false;
    if (!(cmd->flags & (CMD_SCRIPT | CMD_WRAPPER | CMD_UNDECLARED_KEYS))) return false;
    cmd = idempotency_unwrap(cmd, a, &request);
    if (cmd->kind == CMD_IS_BATCH)
        multi_commands(&request, note_undeclared, &found);
    else
        note_undeclared(&found, cmd, &request);
    return found;
}

int32_t route_slot(struct node *n, const struct command *cmd, const struct cmd_args *a)
{
    struct key_locator k = {.n = n, .group = -1, .slot = -1};
    struct cmd_args request;
    if (cmd->flags & (CMD_SYSTEM | CMD_GROUP)) return -1;
    cmd = idempotency_unwrap(cmd, a, &request);
    if (slot_named(cmd, &request, &k.slot) != SLOT_NONE) return k.slot;
    return keys_of(cmd, &request, &k) ? k.slot : -1;
}

struct key_sampler {
    const struct client *client;
    bool continues;
};

static void sample_key(void *ctx, struct bytes key)
{
    struct key_sampler *s = ctx;
    const struct node *n = s->client->node;
    traffic_note_key(n->command_stats.traffic, s->client->id, s->continues, s->client->db, key,
                     node_slot(n, key));
    s->continues = true;
}

/* Counts a command once, however often it is routed. It is pipelined if it has arrived before the
 * previous one's reply was sent. */
static void count_command(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          int32_t slot, bool multi_slot)
{
    struct traffic *t = c->node->command_stats.traffic;
    struct client_last_keyed *last = &c->last_keyed;
    uint64_t end = c->replies.seq + c->replies.count + 1;
    if (end == last->end) return;
    bool pipelined = c->order.strict &&
                     (c->replies.seq < last->end || (last->more_input && end == last->end + 1));
    bool mixes_slots = pipelined && (last->mixes_slots || slot != last->slot);
    *last = (struct client_last_keyed){end, slot, window_has_more(c), mixes_slots};
    if (traffic_wants_keys(t))
        (void)keys_visit(cmd, a, sample_key, &(struct key_sampler){c, pipelined && !multi_slot});
    t->count[LAYOUT_KEYED]++;
    t->count[LAYOUT_WRITES] += !(cmd->flags & CMD_READONLY);
    if (!multi_slot)
        t->count[LAYOUT_PIPELINED] += mixes_slots;
    else if (command_is_script(cmd))
        t->count[LAYOUT_SCRIPTED]++;
    else
        t->count[cmd->blocks_on ? LAYOUT_BLOCKING : LAYOUT_MULTI_KEY]++;
}

/* With `multi_slot`, only reports whether the command uses several slots, and does not count it. */
__attribute__((always_inline)) static inline struct group *
find_group(struct client *c, const struct command *cmd, const struct cmd_args *a, int32_t *slot,
           struct reply *out, bool *multi_slot)
{
    struct node *n = c->node;
    struct key_locator k = {.n = n, .group = -1, .slot = -1};
    struct cmd_args request = *a;

    *slot = -1;
    if (cmd->flags & CMD_SYSTEM) return n->group[0]; /* the meta group stores the cluster map */
    if (cmd->kind == CMD_IS_ONCE) cmd = idempotency_unwrap(cmd, a, &request);
    switch (slot_named(cmd, &request, slot)) {
    case SLOT_FOUND: return group_at_slot(n, *slot);
    case SLOT_BAD: reply_error(out, "ERR Invalid slot"); return NULL;
    case SLOT_NONE: break;
    }
    if (command_is_script(cmd) && !script_check_keys(&request, out)) return NULL;
    bool valid = keys_of(cmd, &request, &k) || cmd->flags & CMD_PUBLISH;
    bool keyless = k.group == -1 && script_needs_no_keys(cmd, &request);
    if (!valid && cmd->flags & CMD_NUMKEYS && request.count == a->count && !command_is_script(cmd))
        return n->group[0]; /* any group: the command reports its error before it reads */
    if (!valid || (k.group == -1 && !keyless)) {
        reply_error(out, ERR_SYNTAX);
        return NULL;
    }
    *slot = k.slot;
    if (k.too_long) {
        reply_failf(out, FAILURE_LIMIT, "key is longer than 64 KiB, the limit in synod");
        return NULL;
    }
    bool cross_group = k.group == -2 || keyless || k.count > SINGLE_COMMAND_KEYS_MAX ||
                       (cmd->kind == CMD_IS_BATCH && script_scans_keyspace(cmd, &request)) ||
                       script_known_cross_group(n, cmd, &request);
    if (multi_slot) {
        *multi_slot = cross_group || k.multi_slot;
    } else {
        count_command(c, cmd, &request, k.slot, k.multi_slot || cross_group || c->session);
    }
    if (!cross_group) return group_of(n, (uint32_t)k.group);
    *slot = SLOT_CROSS_GROUP;
    return NULL;
}

struct group *route_group(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          int32_t *slot, struct reply *out)
{
    return find_group(c, cmd, a, slot, out, NULL);
}

bool route_is_multi_slot(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    SCOPED_BUF error = {0};
    int32_t slot;
    bool multi_slot = false;
    (void)find_group(c, cmd, a, &slot, &(struct reply){&error, 2}, &multi_slot);
    return multi_slot;
}

struct group *route_keys(struct node *n, const struct command *cmd, const struct cmd_args *a,
                         uint16_t *slot)
{
    struct key_locator k = {.n = n, .group = -1, .slot = -1};
    struct cmd_args request;
    cmd = idempotency_unwrap(cmd, a, &request);
    if (!keys_of(cmd, &request, &k) || k.group < 0) return NULL;
    *slot = (uint16_t)k.slot;
    return group_of(n, (uint32_t)k.group);
}
