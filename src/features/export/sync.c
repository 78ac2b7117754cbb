/* SYNC, REPLCONF and PSYNC: the part of Redis replication that `redis-cli --rdb` uses.
 *
 * After REPLCONF RDB-ONLY 1, SYNC creates a database snapshot and streams it as a dump, in the
 * framing of a diskless transfer: "$EOF:", a random mark, the dump, and the mark again. The node
 * reads the snapshot with the same walk as `synod export`, one batch at a time, and only while
 * the client keeps reading. If it lacks a part of the snapshot, it sends the reads to other nodes.
 * After a failure it closes the connection, so the dump lacks its end record, checksum and mark.
 *
 * A real replica is refused, because it would receive no later writes.
 *
 * Reads travel as notices of the client bus. The node sends a lost read again to the next node.
 *
 *   CLIENT_NOTICE_DUMP_READ   id:8, enum snapshot_walk_step:1, database:1, a blob per argument
 *   CLIENT_NOTICE_DUMP_REPLY  id:8, enum outcome:1, enum failure:1, the reply in RESP2
 *
 * Threading: event loop only. */
#include "features/export/export.h"
#include "node/db_snapshot/db_snapshot.h"
#include "base/mem.h"
#include "node/frontend/client_bus.h"
#include "rdb/format.h"
#include "redis/index/indexer.h"
#include "redis/internal/db_snapshot.h"
#include "redis/internal/db_snapshot_walk.h"

#include <stdio.h>

#define DUMPS_MAX       4 /* per node; each holds a snapshot and one batch */
#define MARK_BYTES      40
#define READ_ARGS_MAX   8
#define LEASE_MS        60000 /* how long the snapshot outlives a crash of this node */
#define RENEW_NS        (10000 * MS)
#define STALL_NS        (60000 * MS) /* the default of Redis's repl-timeout */
#define READ_TIMEOUT_NS (20000 * MS)
#define CLOSE_CHECK_NS  (10 * MS)
#define CHECK_NS        (500 * MS)

/* The feature's byte in each connection holds these flags. */
enum replconf_flag { REPLCONF_EOF = 1, REPLCONF_RDB_ONLY = 2, REPLCONF_NO_KEYS = 4 };

/* The command that a dump sends next. */
enum step {
    STEP_FUNCTIONS,
    STEP_INDEXES,
    STEP_CREATE,
    STEP_META,
    STEP_READ, /* the next request of the walk */
    STEP_END,  /* the end record is to be written */
    STEP_CLOSE /* the client has yet to read the rest */
};

struct dump {
    struct list link; /* in exports.dumps */
    struct node *node;
    struct request *request;
    struct timer timer;
    enum step step;
    bool has_keys, failed;
    uint64_t snapshot_id;      /* 0 until the snapshot exists */
    struct buf meta;           /* its metadata row */
    uint32_t part;             /* an index into the snapshot's parts, one for each group */
    struct snapshot_walk walk; /* over that part */
    int db;                    /* the database that the dump selected last, or -1 */
    uint16_t source;           /* the node that receives the reads */
    bool source_may_exist;     /* a node that was tried in this round may still have the part */
    uint64_t call_id;          /* of the command whose reply is awaited, or 0 */
    uint64_t sent_at, progress_at, renew_at;
    size_t unsent;  /* the connection's backlog at progress_at */
    struct buf out; /* bytes of the dump that the connection does not have yet */
    uint64_t checksum;
    char mark[MARK_BYTES + 1]; /* empty until the transfer has begun */
    enum failure failure;      /* the last one */
    char error[200];           /* its text */
};

/* A command that runs on this node for a dump of node `from`. It may outlive that dump. */
struct call {
    struct list link; /* in exports.dump_calls */
    struct node *node;
    uint16_t from;
    uint64_t id;
    struct request *read; /* NULL unless the command reads from the snapshot */
};

static void fail(struct dump *d, enum failure why, struct bytes error)
{
    d->failure = why;
    (void)snprintf(d->error, sizeof d->error, "%.*s", (int)error.size, error.data);
    d->failed = true;
}

/* Returns the id of the node that follows `id`, in a cycle over all nodes. */
static uint16_t node_after(const struct node *n, uint16_t id)
{
    NODE_FOR_EACH (n, next)
        if (next > id) return next;
    return n->nodes.next[0];
}

/* Moves on to the next node after a failed read. Returns false once all nodes have been tried. */
static bool try_next_source(struct dump *d, struct parsed_reply got)
{
    struct bytes error = got.bytes;
    bool lacks_part = got.failure == FAILURE_NO_SNAPSHOT;
    if (!lacks_part) d->failure = FAILURE_TRYAGAIN;
    if (!lacks_part)
        (void)snprintf(d->error, sizeof d->error,
                       "TRYAGAIN cannot read the snapshot on node %u: %.*s", d->source,
                       (int)error.size, error.data);
    d->source_may_exist |= !lacks_part;
    d->source = node_after(d->node, d->source);
    if (d->source != d->node->identity.node) return true;
    if (!d->source_may_exist)
        fail(d, FAILURE_NO_SNAPSHOT,
             BYTES("NOSNAPSHOT the snapshot was dropped, or the nodes that had a part of it "
                   "have restarted"));
    d->source_may_exist = false;
    return false;
}

/* ---- replies, each of which advances the dump ---- */

static struct db_snapshot_meta meta_of(const struct dump *d)
{
    struct db_snapshot_meta meta = {0};
    (void)db_snapshot_meta_get(buf_bytes(&d->meta), &meta);
    return meta;
}

static void begin_part(struct dump *d, uint32_t index)
{
    struct db_snapshot_meta meta = meta_of(d);
    char name[DB_SNAPSHOT_NAME_BYTES + 1], range[sizeof d->walk.range];
    d->part = index;
    d->source = d->node->identity.node;
    d->source_may_exist = false;
    d->step = index < meta.parts ? STEP_READ : STEP_END;
    if (d->step == STEP_END) return;
    struct db_snapshot_meta_part part = db_snapshot_part_get(&meta, index);
    db_snapshot_name_put(name, d->snapshot_id);
    (void)snprintf(range, sizeof range, "%u-%d", part.slot_lo, part.slot_hi - 1);
    snapshot_walk_begin(&d->walk, name, range);
}

static void put_piece(void *ctx, const struct snapshot_piece *p)
{
    struct dump *d = ctx;
    if (p->continues) return buf_append_bytes(&d->out, p->value);
    if (d->db != p->db) rdb_put_database(&d->out, p->db);
    d->db = p->db;
    rdb_put_key(&d->out, p->key, p->expire_ms, p->value);
}

/* The take_* functions return false if the reply does not have the expected form. */
static bool take_read(struct dump *d, struct parsed_reply got)
{
    if (!snapshot_walk_take(&d->walk, got)) return false;
    if (d->walk.step == WALK_DONE) begin_part(d, d->part + 1);
    return true;
}

static bool take_functions(struct dump *d, struct parsed_reply got)
{
    rdb_put_header(&d->out, RDB_FOR_REDIS, SYNOD_VERSION);
    rdb_put_functions(&d->out, got.bytes);
    d->step = !d->has_keys ? STEP_END : indexer_get() ? STEP_INDEXES : STEP_CREATE;
    return got.type == REPLY_TYPE_STRING;
}

static bool take_indexes(struct dump *d, struct parsed_reply got)
{
    buf_append_bytes(&d->out, got.bytes);
    d->step = STEP_CREATE;
    return got.type == REPLY_TYPE_STRING;
}

static bool take_snapshot(struct dump *d, struct parsed_reply got)
{
    d->step = STEP_META;
    d->renew_at = d->node->now + RENEW_NS;
    return db_snapshot_name_get(got.bytes, &d->snapshot_id);
}

static bool take_meta(struct dump *d, struct parsed_reply got)
{
    buf_append_bytes(&d->meta, got.bytes);
    begin_part(d, 0);
    return meta_of(d).parts > 0;
}

static void note_progress(struct dump *d)
{
    d->progress_at = d->node->now;
    d->error[0] = 0;
    /* If this source fails later, the nodes that were skipped before it are tried again. */
    d->source_may_exist = d->source != d->node->identity.node;
}

static void dump_take(struct dump *d, struct parsed_reply got)
{
    static bool (*const take[])(struct dump *, struct parsed_reply) = {
        [STEP_FUNCTIONS] = take_functions, [STEP_INDEXES] = take_indexes,
        [STEP_CREATE] = take_snapshot,     [STEP_META] = take_meta,
        [STEP_READ] = take_read,
    };
    struct node *n = d->node;
    bool pauses = false;
    d->call_id = 0;
    if (got.type == REPLY_TYPE_ERROR && d->step == STEP_READ)
        pauses = !try_next_source(d, got);
    else if (got.type == REPLY_TYPE_ERROR)
        fail(d, got.failure, got.bytes);
    else if (take[d->step](d, got))
        note_progress(d);
    else
        fail(d, FAILURE_OWN,
             BYTES("ERR a node sent an unexpected reply while the dump was read; retry"));
    timer_set(&n->timers, &d->timer, n->now + (pauses && !d->failed ? CHECK_NS : 0));
}

static void deliver(struct node *n, uint64_t call_id, struct parsed_reply got)
{
    LIST_FOR_EACH (struct dump, d, &exports_of(n)->dumps, link)
        if (call_id && d->call_id == call_id) return dump_take(d, got);
}

/* ---- running a dump's commands, for this node or another one ---- */

static struct call *call_new(struct node *n, uint16_t from, uint64_t id)
{
    struct call *call = mem_zalloc(sizeof *call);
    *call = (struct call){.node = n, .from = from, .id = id};
    list_push(&exports_of(n)->dump_calls, &call->link);
    return call;
}

static void call_free(struct call *call)
{
    list_remove(&call->link);
    mem_free(call);
}

static void on_call_done(void *ctx, struct parsed_reply got)
{
    struct call *call = ctx;
    struct node *n = call->node;
    SCOPED_BUF id = {0};
    buf_u64(&id, call->id);
    buf_u8(&id, failure_outcome(got.failure));
    buf_u8(&id, got.failure);
    if (call->from == n->identity.node)
        deliver(n, call->id, got);
    else if (!n->lifecycle.dead)
        (void)client_bus_notify(n, call->from, CLIENT_NOTICE_DUMP_REPLY, buf_bytes(&id),
                                buf_bytes(&call->read->reply));
    call_free(call);
}

static void on_read(struct node *n, uint16_t from, struct reader *r)
{
    static const char *const names[] = {[WALK_DATABASES] = "snapshot|databases",
                                        [WALK_SCAN] = "snapshot|scan",
                                        [WALK_PART] = "snapshot|part"};
    static const uint32_t counts[] = {[WALK_DATABASES] = 2, [WALK_SCAN] = 8, [WALK_PART] = 6};
    struct bytes arg[READ_ARGS_MAX];
    uint32_t count = 0;
    uint64_t id = reader_u64(r);
    uint8_t step = reader_u8(r), db = reader_u8(r);
    while (count < READ_ARGS_MAX && reader_remaining(r)) arg[count++] = reader_blob(r);
    r->bad |= step >= WALK_DONE || count != counts[step] || db >= KEYS_DATABASES;
    if (r->bad) return;
    struct call *call = call_new(n, from, id);
    call->read = router_new_local(
        n, &(struct router_command){names[step], arg, count, on_call_done, call, .db = db});
    snapshot_start_read(call->read);
}

static void on_reply(struct node *n, struct reader *r)
{
    uint64_t id = reader_u64(r);
    uint8_t outcome = reader_u8(r), failure = reader_u8(r);
    struct bytes reply = reader_take(r, reader_remaining(r));
    r->bad |=
        !reply.size || reply_parse_size(reply) != (int64_t)reply.size || outcome > OUTCOME_UNKNOWN;
    if (r->bad) return;
    struct parsed_reply got = reply_parse(reply);
    if (got.failure && outcome) got.failure = failure_decode(outcome, failure);
    deliver(n, id, got);
}

bool sync_on_notice(struct peer *p, uint8_t message, struct reader *r)
{
    switch (message) {
    case CLIENT_NOTICE_DUMP_READ: on_read(p->node, p->id, r); return true;
    case CLIENT_NOTICE_DUMP_REPLY: on_reply(p->node, r); return true;
    default: return false;
    }
}

/* ---- requests ---- */

static void put_read(struct dump *d, struct buf *out)
{
    struct bytes argv[SNAPSHOT_WALK_ARGS_MAX];
    size_t argc = snapshot_walk_request(&d->walk, argv);
    buf_u64(out, d->call_id);
    buf_u8(out, (uint8_t)d->walk.step);
    buf_u8(out, snapshot_walk_database(&d->walk));
    for (size_t i = 2; i < argc; i++) buf_blob(out, argv[i]); /* the step names the command */
}

static void on_source_lost(struct dump *d)
{
    dump_take(d, reply_of_failure(FAILURE_TRYAGAIN,
                                  BYTES("TRYAGAIN it is unreachable or did not reply in time")));
}

static void send_read(struct dump *d)
{
    struct node *n = d->node;
    SCOPED_BUF message = {0};
    put_read(d, &message);
    struct reader local = reader_of(buf_bytes(&message));
    if (d->source == n->identity.node)
        on_read(n, d->source, &local);
    else if (!client_bus_notify(n, d->source, CLIENT_NOTICE_DUMP_READ, buf_bytes(&message),
                                BYTES("")))
        on_source_lost(d);
}

/* Sends GET, RENEW or DROP for the dump's snapshot to group 0. `call` may be NULL. */
static void send_to_meta(struct dump *d, const char *verb, struct call *call)
{
    SCOPED_BUF numbers = {0};
    buf_u64(&numbers, d->snapshot_id);
    buf_u64(&numbers, LEASE_MS);
    struct bytes arg[] = {bytes_str(verb), bytes_of(numbers.data, 8),
                          bytes_of(numbers.data + 8, 8)};
    router_send_args(d->node, 0, strcmp(verb, "GET") ? "synod|snapshot" : "synod|snapshot-read",
                     arg, strcmp(verb, "RENEW") ? 2 : 3, call ? on_call_done : NULL, call);
}

static void send_step(struct dump *d)
{
    struct node *n = d->node;
    d->call_id = io_random(n->io) | 1; /* unlike a counter, differs from ids before a restart */
    d->sent_at = n->now;
    if (d->step == STEP_READ) return send_read(d);
    struct call *call = call_new(n, n->identity.node, d->call_id);
    struct router_command create = {"snapshot|create", .done = on_call_done, .ctx = call};
    if (d->step == STEP_FUNCTIONS)
        router_send_args(n, 0, "function|dump", NULL, 0, on_call_done, call);
    else if (d->step == STEP_INDEXES)
        router_send_args(n, 0, indexer_get()->list_command, &BYTES("DUMP"), 1, on_call_done, call);
    else if (d->step == STEP_CREATE)
        db_snapshot_create(n, router_new_local(n, &create), LEASE_MS, 0, 0);
    else
        send_to_meta(d, "GET", call);
}

/* ---- the life of a dump ---- */

static void dump_free(struct dump *d)
{
    d->request->owner = (struct request_owner){0};
    timer_cancel(&d->node->timers, &d->timer);
    list_remove(&d->link);
    buf_deinit(&d->meta);
    snapshot_walk_deinit(&d->walk);
    buf_deinit(&d->out);
    mem_free(d);
}

void sync_free_dumps(struct node *n)
{
    while (!list_empty(&exports_of(n)->dumps))
        dump_free(LIST_OF(exports_of(n)->dumps.next, struct dump, link));
}

void sync_free_calls(struct node *n)
{
    while (!list_empty(&exports_of(n)->dump_calls))
        call_free(LIST_OF(exports_of(n)->dump_calls.next, struct call, link));
}

/* Before the transfer has begun, an error can still be the reply. */
static void finish(struct dump *d)
{
    struct request *r = d->request;
    struct client *c = r->client;
    if (d->snapshot_id) {
        send_to_meta(d, "DROP", NULL);
        db_snapshot_release(d->node, d->snapshot_id);
    }
    if (c && d->failed)
        node_log(d->node, LOG_LEVEL_WARN, "the dump for client %llu at %s failed: %s",
                 (unsigned long long)c->id, c->conn->peer, d->error);
    if (d->mark[0] && c)
        client_disconnect(c, !d->failed);
    else if (d->failed)
        reply_relay(REQUEST_REPLY(r), d->failure, bytes_str(d->error));
    dump_free(d);
    request_release_parent(r);
    request_done(r);
}

static void write_out(struct dump *d, struct io_conn *conn)
{
    struct buf *to = io_conn_out(conn);
    if (!d->mark[0]) {
        for (size_t i = 0; i < MARK_BYTES; i++)
            d->mark[i] = "0123456789abcdef"[io_random(d->node->io) % 16];
        buf_printf(to, "$EOF:%s\r\n", d->mark);
    }
    if (d->step == STEP_END) buf_u8(&d->out, RDB_OP_END);
    d->checksum = rdb_crc64(d->checksum, buf_bytes(&d->out));
    buf_move(to, &d->out);
    if (d->step == STEP_END) {
        buf_u64(to, d->checksum);
        buf_append(to, d->mark, MARK_BYTES);
    }
}

static void check_progress(struct dump *d, size_t backlog)
{
    if (backlog < d->unsent) d->progress_at = d->node->now;
    d->unsent = backlog;
    if (d->node->now - d->progress_at < STALL_NS) return;
    if (backlog > IO_OUT_HIGH || d->step == STEP_CLOSE)
        fail(d, FAILURE_OWN, BYTES("the client has read nothing for 60 s"));
    if (!d->error[0])
        fail(d, FAILURE_TRYAGAIN, BYTES("TRYAGAIN the snapshot could not be read for 60 s"));
    d->failed = true;
}

/* Runs after each reply, when the client has read its output or has gone, and every CHECK_NS. */
static void on_timer(struct timer *timer)
{
    struct dump *d = LIST_OF(timer, struct dump, timer);
    struct node *n = d->node;
    struct client *c = d->request->client;
    timer_set(&n->timers, timer, n->now + CHECK_NS);
    if (d->call_id && d->step == STEP_CREATE) return; /* the reply names the snapshot to drop */
    if (c && !d->failed) check_progress(d, io_conn_backlog(c->conn));
    /* Output to a closed connection is discarded without an error. As in Redis, a half-close
     * therefore ends the dump too. */
    if (c && c->conn->ended && d->step != STEP_CLOSE)
        fail(d, FAILURE_OWN, BYTES("ERR the client has closed its connection"));
    if (!c || d->failed) return finish(d);
    if (d->snapshot_id && n->now >= d->renew_at) {
        d->renew_at = n->now + RENEW_NS;
        send_to_meta(d, "RENEW", NULL); /* if the snapshot is gone, the next read fails */
    }
    /* The transfer begins only once the snapshot is readable, so most errors can be replies. */
    if (d->out.size && d->step == STEP_READ && d->walk.step != WALK_DATABASES)
        write_out(d, c->conn);
    if (d->step == STEP_END) {
        write_out(d, c->conn);
        d->step = STEP_CLOSE;
    }
    if (d->step == STEP_CLOSE && !io_conn_backlog(c->conn)) return finish(d);
    if (d->step == STEP_CLOSE) return timer_set(&n->timers, timer, n->now + CLOSE_CHECK_NS);
    bool remote = d->step == STEP_READ && d->source != n->identity.node;
    if (!d->call_id && io_conn_backlog(c->conn) <= IO_OUT_HIGH)
        send_step(d);
    else if (d->call_id && remote &&
             (!client_bus_reaches(n, d->source) || n->now - d->sent_at > READ_TIMEOUT_NS))
        on_source_lost(d);
}

/* ---- the commands ---- */

/* A Redis replica takes any other error as a sign that its master is too old for PSYNC, and then
 * sends SYNC. After this one it keeps its data, logs the text and retries. */
void psync_command(struct local_context *l)
{
    reply_error(l->out, "NOMASTERLINK synod cannot be the master of a Redis replica, which would "
                        "silently go stale; use redis-cli --rdb for a copy, or FEED for changes");
}

static const char *sync_refusal(const struct local_context *l)
{
    unsigned wanted = REPLCONF_EOF | REPLCONF_RDB_ONLY;
    if ((l->c->labels.feature[FEATURE_EXPORT] & wanted) != wanted)
        return "ERR synod cannot be the master of a Redis replica, which would silently go stale; "
               "for a copy, use `synod export` or redis-cli 7.0 or later with --rdb";
    if (l->c->subscriber || l->c->tracker || !list_empty(&l->c->monitor))
        return "ERR SYNC needs a connection without subscriptions, tracking or MONITOR";
    return NULL;
}

void sync_command(struct local_context *l)
{
    const char *refusal = sync_refusal(l);
    const struct list *all = &exports_of(l->n)->dumps;
    unsigned running = 0;
    for (const struct list *at = all->next; at != all; at = at->next) running++;
    if (refusal) return reply_error(l->out, refusal);
    if (running >= DUMPS_MAX)
        return reply_failf(l->out, FAILURE_TRYAGAIN,
                           "this node is sending too many dumps; wait, or use another node");
    struct dump *d = mem_zalloc(sizeof *d);
    *d = (struct dump){.node = l->n,
                       .request = request_new_parent(l->c, l->cmd, l->a),
                       .timer.fire = on_timer,
                       .step = STEP_FUNCTIONS,
                       .walk = {RDB_FOR_REDIS, "2000", put_piece, d},
                       .db = -1,
                       .has_keys = !(l->c->labels.feature[FEATURE_EXPORT] & REPLCONF_NO_KEYS),
                       .progress_at = l->n->now};
    request_claim_parent(d->request);
    d->request->owner.timer = &d->timer;
    l->c->pushes_after = d->request->seq + 1; /* no push may appear inside the dump */
    list_push(&exports_of(l->n)->dumps, &d->link);
    timer_set(&l->n->timers, &d->timer, l->n->now);
}

/* Accepts the options that only describe a replica, so that the replica goes on to PSYNC and logs
 * the reason for its refusal. */
void replconf_command(struct local_context *l)
{
    uint8_t flags = l->c->labels.feature[FEATURE_EXPORT];
    if (l->a->count % 2 == 0) return reply_error(l->out, ERR_SYNTAX);
    for (uint32_t i = 1; i < l->a->count; i += 2) {
        if (arg_is(l, i, "capa"))
            flags |= arg_is(l, i + 1, "eof") ? REPLCONF_EOF : 0;
        else if (arg_is(l, i, "rdb-only") && arg_is(l, i + 1, "1"))
            flags |= REPLCONF_RDB_ONLY;
        else if (arg_is(l, i, "rdb-filter-only") && arg_is(l, i + 1, "functions"))
            flags |= REPLCONF_NO_KEYS;
        else if (!arg_is(l, i, "listening-port") && !arg_is(l, i, "ip-address") &&
                 !arg_is(l, i, "version"))
            return reply_error(l->out, "ERR Unrecognized REPLCONF option; synod supports only "
                                       "those of redis-cli --rdb and --functions-rdb");
    }
    l->c->labels.feature[FEATURE_EXPORT] = flags;
    reply_ok(l->out);
}
