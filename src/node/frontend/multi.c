/* MULTI, EXEC, DISCARD, WATCH and UNWATCH.
 *
 * Commands are queued on the client's node. If all keys belong to one group, EXEC sends the
 * commands to its leader as one command (redis/command/multi.h), and their writes become one log
 * entry. Otherwise this node coordinates a cross-group transaction (txn_coordinator.c). Local
 * commands such as PING run on this node at EXEC, and their replies travel with the transaction.
 * Commands that cannot be atomic run after the commit (multi_tail.h). */
#include "node/frontend/multi_state.h"
#include "node/frontend/server_commands.h"
#include "base/mem.h"
#include "redis/command/script.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/internal/participant.h"
#include "redis/command/tables.h"

#include <string.h>

#define ITEMS_MAX  (32u << 20) /* bytes of all queued commands */
#define GROWTH_MAX (8u << 20)  /* bytes that the replies of local commands may add */
/* The CPU time for the commands that this node runs itself. They cannot pause, and the first ones
 * that are not CMD_FAST are not counted. */
#define LOCAL_NS_MAX     (20 * MS)
#define LOCAL_FREE_COUNT 16
#define COUNT_MAX        (RESP_ARGS_MAX - 3)
/* bytes of a connection's watches, which are sent with its EXEC */
#define WATCH_MAX            (4u << 20)
#define WATCH_OVERHEAD_BYTES 32     /* at most, per watched key (redis/command/multi.h) */
#define WATCH_KEYS_MAX       10000u /* per command, because a leader registers them in one step */

static struct multi *multi_of(struct client *c)
{
    if (!c->multi) c->multi = mem_zalloc(sizeof *c->multi);
    return c->multi;
}

uint32_t multi_flags(const struct client *c)
{
    return c->multi && c->multi->active ? c->multi->flags : 0;
}

bool multi_calls_functions(const struct client *c)
{
    return c->multi && c->multi->calls_functions;
}

uint8_t multi_database(const struct client *c)
{
    return c->multi && c->multi->selects ? c->multi->selected : c->db;
}

bool multi_is_active(const struct client *c)
{
    return c->exec_tail || (c->multi && (c->multi->active || c->multi->watches.size));
}

void multi_free(struct client *c)
{
    if (!c->multi) return;
    c->watch_count = 0;
    buf_deinit(&c->multi->items);
    buf_deinit(&c->multi->watches);
    buf_deinit(&c->multi->early);
    buf_deinit(&c->multi->tail_items);
    multi_tail_free(c);
    mem_free(c->multi);
    c->multi = NULL;
}

int64_t multi_count(const struct client *c)
{
    return c->multi && c->multi->active ? (int64_t)c->multi->count + c->multi->tail_count : -1;
}

/* ---- queueing ---- */

void multi_mark_failed(struct client *c)
{
    if (c->multi && c->multi->active) c->multi->failed = true;
}

/* Saves the reply of SCRIPT LOAD, which is a string, or of SCRIPT EXISTS, which is an array. */
static void on_early_reply(void *ctx, struct parsed_reply got)
{
    struct client *c = ctx;
    SCOPED_BUF text = {0};
    struct reply out = {&text, c->version};
    if (got.type == REPLY_TYPE_ERROR)
        reply_relay(&out, got.failure, got.bytes);
    else if (got.type == REPLY_TYPE_ARRAY)
        reply_array(&out, (size_t)got.number);
    else
        reply_bulk(&out, got.bytes);
    for (struct parsed_reply item; reply_parse_next(&got, &item);) reply_i64(&out, item.number);
    buf_blob(&c->multi->early, buf_bytes(&text));
    c->multi->ran_early = true;
    client_resume(c, CLIENT_WAIT_EARLY_COMMAND);
}

/* If the client disconnects meanwhile, script_client_closed cancels the callback. */
bool multi_must_run_early(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    char name[COMMAND_NAME_MAX];
    struct multi *m = c->multi;
    if (!m->active || m->failed || m->ran_early || !admission_runs_when_queued(cmd)) return false;
    command_full_name(cmd, name);
    client_stall(c, CLIENT_WAIT_EARLY_COMMAND);
    router_send(c->node, 0,
                &(struct router_command){name, a->v + 2, a->count - 2, on_early_reply, c});
    return true;
}

bool multi_runs_after_commit(const struct client *c, const struct command *cmd)
{
    if (!c->multi || !c->multi->active || cmd->flags & CMD_UNQUEUED || cmd->kind == CMD_IS_EXEC)
        return false;
    return c->multi->tail_count || admission_runs_after_commit(cmd) ||
           (c->multi->watches.size && command_has(cmd, CMD_CHANGES_NODE)) ||
           (command_has(cmd, CMD_ASKS_ALL_NODES) && node_has_peers(c->node));
}

/* A command on keys would be outside the transaction, and WAIT and WAITAOF would block. */
static bool may_join_tail(const struct command *cmd, struct reply *out)
{
    bool blocks = command_has(cmd, CMD_AWAITS_REPLICAS);
    if (cmd->flags & CMD_LOCAL
            ? !blocks
            : admission_runs_after_commit(cmd) || admission_runs_when_queued(cmd))
        return true;
    reply_errorf(
        out,
        "ERR '%s' must come before the commands that run after the transaction commits, "
        "such as AUTH, SUBSCRIBE, CONFIG SET and CLIENT KILL; send those last or outside MULTI",
        cmd->name);
    return false;
}

void multi_queue(struct client *c, const struct command *cmd, const struct cmd_args *a,
                 struct reply *out)
{
    struct multi *m = c->multi;
    SCOPED_BUF item = {0};
    struct follow_step step;
    if (cmd->kind == CMD_IS_FOLLOW) {
        if (!(cmd = follow_resolve(c, a, &step, out))) return multi_mark_failed(c);
        a = &step.args;
    }
    bool in_tail = multi_runs_after_commit(c, cmd);
    if (in_tail && !may_join_tail(cmd, out)) return multi_mark_failed(c);
    if (cmd->kind == CMD_IS_SELECT && !client_may_select(c, database_of_select(a), out))
        return multi_mark_failed(c);
    if (cmd->kind == CMD_IS_SELECT) {
        m->selects = true;
        m->selected = (uint8_t)database_of_select(a);
    }
    m->ran_early = false;
    multi_put_command(&item, a);
    size_t bytes_max = node_size_limit(c->node, ITEMS_MAX);
    bool fits = m->count + m->tail_count < COUNT_MAX &&
                m->items.size + m->early.size + m->tail_items.size + item.size <= bytes_max;
    if (fits) {
        buf_blob(in_tail ? &m->tail_items : &m->items, buf_bytes(&item));
        ++*(in_tail ? &m->tail_count : &m->count);
        if (in_tail || cmd->kind == CMD_IS_SELECT || !command_has(cmd, CMD_OWN_STATE))
            m->flags |= in_tail || admission_runs_when_queued(cmd) ? CMD_LOCAL : cmd->flags;
        if (cmd->kind == CMD_IS_FCALL || dispatch_is_pausable_write(c->node, cmd, a))
            m->flags |= CMD_PAUSED;
        if (cmd->kind == CMD_IS_FCALL && !m->calls_functions) {
            m->calls_functions = true;
            m->library_version = c->node->scripts.version;
        }
        reply_simple(out, "QUEUED");
    } else {
        m->failed = true;
        reply_failf(out, FAILURE_LIMIT,
                    "a transaction is limited to %u commands and %zu MiB; split it into "
                    "smaller transactions",
                    COUNT_MAX, bytes_max >> 20);
    }
}

/* ---- the commands ---- */

static void multi_reset(struct multi *m)
{
    m->active = m->failed = m->selects = m->ran_early = false;
    m->calls_functions = m->took_watched = false;
    m->flags = 0;
    m->count = m->tail_count = 0;
    buf_deinit(&m->tail_items);
    buf_deinit(&m->items);
    buf_deinit(&m->watches);
    buf_deinit(&m->early);
}

void multi_abandon(struct client *c)
{
    if (c->multi) multi_reset(c->multi);
    c->watch_count = 0;
}

bool multi_reject_exec_args(struct client *c, const struct cmd_args *a, struct reply *out)
{
    if (a->count == 1) return false;
    multi_abandon(c);
    reply_error(out, "EXECABORT Transaction discarded because of: wrong number of arguments for "
                     "'exec' command");
    return true;
}

void multi_begin(struct client *c, struct reply *out)
{
    struct multi *m = multi_of(c);
    if (m->active) {
        reply_error(out, "ERR MULTI calls can not be nested");
        return;
    }
    m->active = true;
    reply_ok(out);
}

void multi_discard(struct client *c, struct reply *out)
{
    if (!c->multi || !c->multi->active) {
        reply_error(out, "ERR DISCARD without MULTI");
        return;
    }
    multi_abandon(c);
    reply_ok(out);
}

void multi_unwatch(struct client *c, struct reply *out)
{
    if (c->multi) buf_deinit(&c->multi->watches), c->multi->took_watched = false;
    c->watch_count = 0;
    reply_ok(out);
}

/* The databases of an EXEC. `before` is the client's database before it. `first` is that of its
 * first command on keys, in which the transaction is sent. `last` is the client's database
 * afterwards, if the transaction runs. */
struct exec_databases {
    bool begun;
    uint8_t before, first, last;
};

/* If the item is a local command, runs it and replaces the item with its reply, which is stored in
 * `own`. A SELECT that changes the database after the first command on keys stays in place, because
 * the leader must see it. `early` reads the replies that were saved when commands were queued.
 * Returns true if it has run a command that may be slow. */
static bool run_local_item(struct client *c, struct bytes *item, struct buf *own,
                           struct reader *early, struct exec_databases *dbs)
{
    SCOPED_BUF storage = {0};
    struct cmd_args a;
    bool good = multi_get_command(*item, &a, &storage);
    const struct command *cmd = good ? command_find(&a, NULL) : NULL;
    if (cmd && admission_runs_when_queued(cmd)) {
        buf_u8(own, MULTI_REPLY);
        buf_append_bytes(own, reader_blob(early));
        *item = buf_bytes(own);
    } else if (cmd && cmd->flags & CMD_LOCAL) {
        buf_u8(own, MULTI_REPLY);
        struct reply out = {own, c->version};
        local_command(c, cmd, &a, &out);
        if (!dbs->begun || c->db == dbs->last) *item = buf_bytes(own);
        if (!dbs->begun) dbs->first = c->db;
        dbs->last = c->db;
        return !(cmd->flags & CMD_FAST);
    } else {
        dbs->begun = true;
    }
    return false;
}

/* Returns 0 in the simulator. */
static uint64_t loop_cpu_ns(const struct node *n)
{
    const struct node_callbacks *c = &n->config.callbacks;
    return c->thread_cpu_ns ? c->thread_cpu_ns(c->ctx) : 0;
}

/* Fills in the items of `a` from the queued ones. Returns false, after writing an error, if the
 * commands of this node take too long, or if their replies grow too large: a short command such as
 * COMMAND DOCS has a long reply. */
static bool run_local_items(struct client *c, const struct multi *m, struct cmd_args *a,
                            struct buf *own, struct exec_databases *dbs, struct reply *out)
{
    struct reader r = reader_of(buf_bytes(&m->items)), early = reader_of(buf_bytes(&m->early));
    size_t growth = 0;
    uint64_t began_ns = 0;
    uint32_t slow_count = 0;
    bool is_long = false;
    for (uint32_t i = 3; i < a->count && growth <= GROWTH_MAX && !is_long; i++, own++) {
        struct bytes item = a->v[i] = reader_blob(&r);
        bool may_be_slow = run_local_item(c, &a->v[i], own, &early, dbs);
        if (own->size > item.size) growth += own->size - item.size;
        if (!may_be_slow || ++slow_count < LOCAL_FREE_COUNT) continue;
        uint64_t now_ns = loop_cpu_ns(c->node);
        if (slow_count == LOCAL_FREE_COUNT) began_ns = now_ns;
        is_long = now_ns - began_ns > LOCAL_NS_MAX;
    }
    if (growth <= GROWTH_MAX && !is_long) return true;
    c->db = dbs->before;
    reply_failf(
        out, FAILURE_EXEC_LIMIT,
        "Transaction discarded because the replies to commands without keys "
        "are larger than %u MiB, or take more than %u ms; send those commands outside MULTI",
        GROWTH_MAX >> 20, (unsigned)(LOCAL_NS_MAX / MS));
    return false;
}

/* Returns true if the transaction has only local commands and no watches, so it involves no
 * group. */
static bool is_all_local(const struct cmd_args *a)
{
    for (uint32_t i = 3; i < a->count; i++)
        if (a->v[i].data[0] != MULTI_REPLY) return false;
    return a->v[2].size == 0;
}

/* A transaction that publishes counts as a write, because the leader then sends its messages
 * itself. The client's node must expect that sender, and must not resend the transaction. */
static const struct command *exec_named(uint32_t flags)
{
    if (!(flags & (CMD_WRITE | CMD_PUBLISH))) return command_named("synod|exec-read");
    return command_named(flags & CMD_DENYOOM ? "synod|exec" : "synod|exec-free");
}

static void reply_local_exec(struct multi_tail *tail, const struct cmd_args *a,
                             enum trace_form traced, struct reply *out)
{
    if (tail) tail->committed = true;
    if (traced)
        trace_put_lines(
            out, traced,
            BYTES("the transaction involves no group, so this node replies to it directly\n"),
            (struct bytes){0});
    reply_array(out, a->count - 3 + (tail ? tail->count : 0));
    for (uint32_t i = 3; i < a->count; i++)
        buf_append(out->out, a->v[i].data + 1, a->v[i].size - 1);
}

/* Local commands run as soon as EXEC is dispatched, so they must not pass earlier requests. */
bool multi_may_batch(struct client *c)
{
    const struct multi *m = c->multi;
    if (!m || !m->active || m->flags & CMD_LOCAL) return false;
    struct cmd_args a = {mem_zalloc((3 + m->count) * sizeof *a.v), 3 + m->count};
    struct reader r = reader_of(buf_bytes(&m->items));
    a.v[2] = buf_bytes(&m->watches);
    for (uint32_t i = 3; i < a.count; i++) a.v[i] = reader_blob(&r);
    bool may = dispatch_may_batch(c, exec_named(m->flags | (m->watches.size ? CMD_WRITE : 0)), &a);
    mem_free(a.v);
    return may;
}

/* Sends the transaction. If it changes the client's database, has a tail or has taken watched
 * entries, later commands must wait until its outcome is known. It then runs as a cross-group
 * transaction, which blocks the client's pipeline. */
static void exec_send(struct client *c, const struct command *cmd, const struct cmd_args *a,
                      struct exec_databases dbs, enum trace_form traced, struct reply *out)
{
    int32_t slot;
    c->db = dbs.first;
    if (dbs.last == dbs.before && !c->exec_tail && !(c->multi && c->multi->exec_took_watched)) {
        dispatch_keyed(c, cmd, a, traced, out);
    } else if (route_group(c, cmd, a, &slot, out) || slot == SLOT_CROSS_GROUP) {
        struct request *r = txn_begin(c, cmd, a, traced);
        order_let_pass(&c->order, 0);
        r->frontend.purpose = PURPOSE_SELECT;
        r->frontend.selected = dbs.last;
    }
    c->db = dbs.before;
}

/* In Redis, this transaction would have run
 * (tests/assumptions/redis-watch-sees-pfcount-but-not-xack.sh). Its client would answer a nil by
 * repeating the same steps for ever, and drop the entries that it received in each attempt. */
static void reply_took_watched(struct request *r)
{
    buf_clear(&r->reply);
    reply_error(&(struct reply){&r->reply, r->caller.version},
                "EXECABORT Transaction discarded because a watched key has changed. Unlike in "
                "Redis, this connection's own XREADGROUP, XCLAIM or XAUTOCLAIM changes a watched "
                "stream; send it before WATCH");
}

void multi_on_exec_reply(struct request *r)
{
    struct client *c = r->client;
    struct parsed_reply got = request_result(r), lines = got;
    bool traced = c->last_command->kind == CMD_IS_TRACE;
    for (struct parsed_reply item; traced && reply_parse_next(&lines, &item);) got = item;
    if (got.type == REPLY_TYPE_ARRAY) c->db = r->frontend.selected;
    /* the client's current database is unknown */
    if (failure_outcome(r->failure.why) == OUTCOME_UNKNOWN) c->closing = true;
    if (got.type == REPLY_TYPE_ARRAY && c->exec_tail)
        multi_tail_commit(c->exec_tail, &r->reply, (size_t)got.number);
    if (got.type == REPLY_TYPE_NIL && c->multi && c->multi->exec_took_watched)
        reply_took_watched(r);
}

/* Undoes script_resolve for a queued command, which holds a script's code in place of its name.
 * Rewrites `a` and returns the command, so that permissions are checked for the command that the
 * client sent. */
static const struct command *original_command(const struct client *c, uint8_t db,
                                              struct cmd_args *a, char sha[SHA1_HEX])
{
    const struct command *cmd = command_find(a, NULL);
    if (cmd->kind == CMD_IS_FOLLOW_STEP) return follow_step_undo(cmd, a);
    const uint8_t *end =
        cmd->kind == CMD_IS_FCALL ? memchr(a->v[1].data, '\n', a->v[1].size) : NULL;
    if (end) a->v[1].size = (size_t)(end - a->v[1].data);
    if (cmd->kind != CMD_IS_EVAL || !user_check_command(c->user, cmd, a, db).kind) return cmd;
    script_sha1_hex(a->v[1], sha);
    a->v[1] = bytes_of(sha, SHA1_HEX);
    return command_named(cmd->flags & CMD_WRITE ? "evalsha" : "evalsha_ro");
}

/* Checks the queued commands again, because permissions may have changed since they were queued. */
static bool is_still_allowed(struct client *c, struct reply *out)
{
    SCOPED_BUF storage = {0};
    struct cmd_args a;
    struct reader r = reader_of(buf_bytes(&c->multi->items));
    bool allowed = true;
    for (uint8_t db = c->db;
         allowed && reader_remaining(&r) && multi_get_command(reader_blob(&r), &a, &storage);) {
        char sha[SHA1_HEX];
        const struct command *cmd = original_command(c, db, &a, sha);
        allowed = dispatch_admits(c, db, cmd, &a, out);
        if (cmd->kind == CMD_IS_SELECT) db = (uint8_t)database_of_select(&a);
    }
    return allowed;
}

/* Gives each queued FCALL the code that its function has now. Returns false, after writing an
 * error, if the transaction becomes too large. */
static bool refresh_functions(struct client *c, struct reply *out)
{
    struct multi *m = c->multi;
    SCOPED_BUF storage = {0};
    SCOPED_BUF item = {0};
    struct buf items = {0};
    struct cmd_args a;
    if (!m->calls_functions || m->library_version == c->node->scripts.version) return true;
    size_t bytes_max = node_size_limit(c->node, ITEMS_MAX);
    struct reader r = reader_of(buf_bytes(&m->items));
    while (items.size <= bytes_max && reader_remaining(&r) &&
           multi_get_command(reader_blob(&r), &a, &storage)) {
        if (command_find(&a, NULL)->kind == CMD_IS_FCALL) script_refresh_function(c->node, &a.v[1]);
        buf_clear(&item);
        multi_put_command(&item, &a);
        buf_blob(&items, buf_bytes(&item));
    }
    buf_deinit(&m->items);
    m->items = items;
    if (items.size <= bytes_max) return true;
    reply_failf(out, FAILURE_EXEC_LIMIT,
                "Transaction discarded because a function library has grown, which "
                "makes it too large; split it into smaller transactions");
    return false;
}

static void track_item(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    tracking_on_command(ctx, cmd, a);
}

/* Returns false after writing an error. `wrapped` is true for TRACE EXEC and IDEMPOTENT EXEC. */
static bool may_exec(struct client *c, bool wrapped, struct reply *out)
{
    if (c->multi->failed)
        reply_error(out, "EXECABORT Transaction discarded because of previous errors.");
    else if (wrapped && c->multi->tail_count)
        reply_error(out,
                    "EXECABORT Transaction discarded because TRACE and IDEMPOTENT cannot cover "
                    "commands that run after the commit; send those outside MULTI");
    else if (refresh_functions(c, out))
        return !c->user_id || is_still_allowed(c, out);
    return false;
}

/* Moves the commands that run after the commit out of `m`. Returns NULL if there are none. */
static struct multi_tail *take_tail(struct multi *m)
{
    if (!m->tail_count) return NULL;
    struct multi_tail *t = mem_alloc(sizeof *t);
    *t = (struct multi_tail){.items = m->tail_items, .count = m->tail_count};
    m->tail_items = (struct buf){0};
    return t;
}

void multi_send_exec(struct client *c, enum trace_form traced, struct cmd_args token,
                     struct reply *out)
{
    struct multi *m = c->multi;
    if (!m || !m->active) return reply_error(out, "ERR EXEC without MULTI");
    if (m->watches.size) c->watched_exec_end = c->replies.seq + c->replies.count + 1;
    c->watch_count = 0;
    if (!may_exec(c, traced || token.count, out)) return multi_reset(m);
    /* a copy, because a local command in the transaction may free the original */
    struct multi whole = *m;
    *m = (struct multi){.exec_took_watched = whole.took_watched && !traced};
    c->exec_tail = take_tail(&whole);
    /* arguments for SYNOD ONCE token */
    uint32_t changes = CMD_WRITE | CMD_PUBLISH;
    uint32_t head = token.count && whole.flags & changes ? 2 + token.count : 0;
    struct cmd_args all = {mem_alloc((head + 3 + whole.count) * sizeof(struct bytes)),
                           head + 3 + whole.count};
    struct cmd_args a = {all.v + head, 3 + whole.count};
    struct buf *own = mem_zalloc((whole.count + 1) * sizeof *own);
    struct exec_databases dbs = {false, c->db, c->db, c->db};
    a.v[0] = BYTES("SYNOD");
    a.v[1] = BYTES("EXEC");
    a.v[2] = buf_bytes(&whole.watches);
    bool fits = run_local_items(c, &whole, &a, own, &dbs, out);
    /* Only the leader can check watched keys. The write flag keeps a READONLY client's transaction
     * away from followers. */
    uint32_t flags = whole.watches.size ? whole.flags | CMD_WRITE : whole.flags;
    const struct command *exec = head ? idempotency_wrap(token, flags, all.v) : exec_named(flags);
    /* The leader of a forwarded transaction finds the variant by this name. */
    if (!head) a.v[1] = bytes_of(exec->name, strlen(exec->name));
    if (fits && c->tracker) multi_commands(&a, track_item, c);
    if (fits && is_all_local(&a))
        reply_local_exec(c->exec_tail, &a, traced, out);
    else if (fits)
        exec_send(c, exec, &all, dbs, traced, out);
    for (uint32_t i = 0; i < whole.count; i++) buf_deinit(&own[i]);
    mem_free(own);
    mem_free(all.v);
    multi_reset(&whole);
}

/* ---- WATCH ---- */

static bool watches_fit(const struct client *c, const struct cmd_args *a)
{
    size_t size = c->multi ? c->multi->watches.size : 0;
    for (uint32_t i = 1; i < a->count; i++) size += WATCH_OVERHEAD_BYTES + a->v[i].size;
    return size <= WATCH_MAX;
}

/* Sends SYNOD WATCH for the keys of one group to its leader, as a child of the client's request. */
static void watch_part(struct request *parent, const struct cmd_args *a, uint32_t group)
{
    struct node *n = parent->node;
    struct cmd_args part = {mem_alloc(a->count * sizeof(struct bytes)), 2};
    part.v[0] = a->v[0];
    part.v[1] = a->v[1];
    for (uint32_t i = 2; i < a->count; i++)
        if (n->slot_group[node_slot(n, a->v[i])] == group) part.v[part.count++] = a->v[i];
    struct request *r = router_send_child(parent, command_named("synod|watch"), &part, group);
    r->keyed = true;
    r->slot = node_slot(n, part.v[2]);
    mem_free(part.v);
}

/* Watches keys of several groups: sends each group its own keys, and concatenates the replies. */
static void watch_groups(struct client *c, const struct cmd_args *a)
{
    struct node *n = c->node;
    struct request *r = request_new_parent(c, command_named("synod|watch-all"), a);
    bool *sent = mem_zalloc(n->group_count * sizeof *sent);
    r->frontend.purpose = PURPOSE_WATCH;
    for (uint32_t i = 2; i < a->count; i++) {
        const struct group *g = group_at_slot(n, node_slot(n, a->v[i]));
        if (!sent[g->index]) watch_part(r, a, g->id);
        sent[g->index] = true;
    }
    mem_free(sent);
}

void multi_watch_keys(struct client *c, const struct cmd_args *a, struct reply *out)
{
    int32_t slot;
    if (c->multi && c->multi->active) {
        reply_error(out, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    if (a->count - 1 > WATCH_KEYS_MAX)
        return reply_failf(out, FAILURE_LIMIT,
                           "one WATCH accepts at most %u keys; send several commands",
                           WATCH_KEYS_MAX);
    if (!watches_fit(c, a)) {
        reply_failf(out, FAILURE_LIMIT,
                    "a connection can watch at most %u MiB of keys; release the current ones "
                    "with UNWATCH, EXEC or DISCARD",
                    WATCH_MAX >> 20);
        return;
    }
    const struct command *cmd = command_named("synod|watch");
    struct cmd_args inner = {mem_alloc((a->count + 1) * sizeof(struct bytes)), a->count + 1};
    inner.v[0] = BYTES("SYNOD");
    inner.v[1] = BYTES("WATCH");
    memcpy(inner.v + 2, a->v + 1, (a->count - 1) * sizeof(struct bytes));
    struct group *g = route_group(c, cmd, &inner, &slot, out);
    if (g) {
        struct request *r = client_queue_request(c);
        request_set_command(r, cmd, &inner, c->version);
        r->group = g->id;
        r->frontend.purpose = PURPOSE_WATCH;
        r->keyed = true;
        r->slot = (uint16_t)slot;
        request_wait(r, g);
        group_signal(g, WAIT_ANY_REASON);
    } else if (slot == SLOT_CROSS_GROUP) {
        watch_groups(c, &inner);
    }
    mem_free(inner.v);
}

struct delivery {
    struct client *c;
    struct bytes key;
    uint64_t comparisons;
};

static void compare_watched(void *ctx, uint8_t db, struct bytes key, struct bytes watch)
{
    struct delivery *d = ctx;
    (void)watch;
    d->c->multi->took_watched |= db == d->c->db && bytes_equal(key, d->key);
}

static void note_stream(void *ctx, struct bytes key)
{
    struct delivery *d = ctx;
    d->key = key;
    d->comparisons += d->c->watch_count;
    if (d->comparisons <= WATCH_KEYS_MAX) /* bounds the time on the event loop */
        multi_watched_each(buf_bytes(&d->c->multi->watches), compare_watched, d);
}

void multi_note_delivery(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    (void)command_keys(cmd, a, note_stream, &(struct delivery){c});
}

void multi_on_watch_reply(struct request *r)
{
    struct parsed_reply got = request_result(r), watch;
    if (got.failure) return;
    struct multi *m = multi_of(r->client);
    r->client->watch_count += r->args.count - 2;
    while (reply_parse_next(&got, &watch)) buf_append_bytes(&m->watches, watch.bytes);
    buf_clear(&r->reply);
    reply_ok(&(struct reply){&r->reply, r->caller.version});
}
