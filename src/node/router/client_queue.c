/* A client's reply queue, which keeps replies in command order, and the limits on its size. */
#include "node/router/request.h"
#include "node/core/settings.h"
#include "base/assert.h"
#include "base/mem.h"

#include <stdio.h>

/* bytes; allows about 1000 requests per client in flight */
#define REPLY_CREDIT_MIN 1024u
#define REPLY_CREDIT_MAX (256u << 10) /* larger replies must request credit (flow_control.c) */

#define SLOWLOG_ARGS_MAX      32 /* arguments per command and bytes per argument, as in Redis */
#define SLOWLOG_ARG_BYTES_MAX 128
#define SLOWLOG_PENDING_BYTES_MAX                                                                  \
    (64u << 10) /* per client; beyond it only command names are kept */

static void put_slowlog_args(struct buf *out, const struct command *cmd,
                             const struct cmd_args *args)
{
    uint32_t count = args->count < SLOWLOG_ARGS_MAX ? args->count : SLOWLOG_ARGS_MAX;
    for (uint32_t i = 0; i < count; i++) {
        struct bytes arg = cmd->flags & CMD_SECRET ? acl_redact_argument(cmd, args, i) : args->v[i];
        bool truncated = arg.size > SLOWLOG_ARG_BYTES_MAX,
             last = i == SLOWLOG_ARGS_MAX - 1 && args->count > SLOWLOG_ARGS_MAX;
        char more[64];
        if (last) {
            int size = snprintf(more, sizeof more, "... (%u more arguments)", args->count - i);
            buf_blob(out, bytes_of(more, (size_t)size));
        } else if (truncated) {
            int size = snprintf(more, sizeof more, "... (%zu more bytes)",
                                arg.size - SLOWLOG_ARG_BYTES_MAX);
            buf_varint(out, SLOWLOG_ARG_BYTES_MAX + (size_t)size);
            buf_append(out, arg.data, SLOWLOG_ARG_BYTES_MAX);
            buf_append(out, more, (size_t)size);
        } else {
            buf_blob(out, arg);
        }
    }
}

static bool may_be_logged(const struct node *n)
{
    return setting_number(n, SETTING_SLOWLOG_MICROS) >= 0 ||
           setting_number(n, SETTING_LARGE_REQUEST_BYTES) >= 0 ||
           setting_number(n, SETTING_LARGE_REPLY_BYTES) >= 0;
}

static void save_args(struct client *c, struct queued_reply *a)
{
    size_t before = c->replies.args_buf.size;
    if (!a->command || !may_be_logged(c->node) ||
        before - c->replies.args_buf_at > SLOWLOG_PENDING_BYTES_MAX)
        return;
    put_slowlog_args(&c->replies.args_buf, a->command,
                     &(struct cmd_args){c->args.v, c->args.count});
    a->args_size = a->logged_size = (uint32_t)(c->replies.args_buf.size - before);
}

/* Decodes the arguments that were saved at offset `at` for an evaluated command. Their array is
 * built in `storage`. */
static struct cmd_args saved_args_at(const struct client *c, const struct queued_reply *a,
                                     size_t at, struct buf *storage)
{
    struct reader r = reader_of(
        bytes_of(c->replies.args_buf.data + at + a->logged_size, a->args_size - a->logged_size));
    uint32_t count = 0;
    for (buf_clear(storage); reader_remaining(&r); count++) {
        struct bytes arg = reader_blob(&r);
        buf_append(storage, &arg, sizeof arg);
    }
    return (struct cmd_args){(struct bytes *)(void *)storage->data, count};
}

void client_put_slowlog_args(const struct client *c, struct buf *out)
{
    const struct queued_reply *a = client_reply_at(c, 0);
    if (!a->command) return;
    if (a->logged_size) {
        buf_append(out, c->replies.args_buf.data + c->replies.args_buf_at, a->logged_size);
    } else if (a->evaluated_command == a->command) {
        SCOPED_BUF storage = {0};
        struct cmd_args args = saved_args_at(c, a, c->replies.args_buf_at, &storage);
        put_slowlog_args(out, a->evaluated_command, &args);
    } else {
        buf_blob(out, bytes_str(a->counted->name));
    }
}

static struct queued_reply *reply_add(struct client *c)
{
    if (c->replies.count == c->replies.capacity) {
        uint32_t capacity = c->replies.capacity ? 2 * c->replies.capacity : 8;
        struct queued_reply *bigger = mem_alloc(capacity * sizeof *bigger);
        for (uint32_t i = 0; i < c->replies.count; i++)
            bigger[i] = c->replies.item[(c->replies.head + i) & (c->replies.capacity - 1)];
        mem_free(c->replies.item);
        c->replies.item = bigger;
        c->replies.head = 0;
        c->replies.capacity = capacity;
        mem_free(order_grow(&c->order, mem_alloc(capacity * sizeof *c->order.command), capacity));
    }
    order_add(&c->order);
    if (c->replies.count == 0) list_push(&c->node->clients.with_replies, &c->waiting);
    node_mark_replies_ready(c->node);
    return &c->replies.item[(c->replies.head + c->replies.count++) & (c->replies.capacity - 1)];
}

/* Returns true if CLIENT REPLY suppresses the current command's reply. The command still runs. */
static bool reply_silent(struct client *c)
{
    enum client_reply_mode mode = c->reply_mode;
    if (mode == CLIENT_REPLY_SKIP_NEXT) c->reply_mode = CLIENT_REPLY_SKIP;
    if (mode == CLIENT_REPLY_SKIP) c->reply_mode = CLIENT_REPLY_ON;
    return mode != CLIENT_REPLY_ON;
}

static uint32_t take_compute_ns(struct client *c)
{
    uint64_t ns = c->replies.compute_ns;
    c->replies.compute_ns = 0;
    return ns < UINT32_MAX ? (uint32_t)ns : UINT32_MAX;
}

/* The latest error may have been discarded, or may be inside an array. */
static enum failure take_failure(struct client *c, size_t reply_start)
{
    const struct buf *b = &c->replies.buf;
    enum failure why = c->replies.failure;
    c->replies.failure = FAILURE_NONE;
    return reply_is_error(bytes_of(b->data + reply_start, b->size - reply_start)) ? why
                                                                                  : FAILURE_NONE;
}

static struct queued_reply *reply_add_buffered(struct client *c, struct reply_barrier barrier,
                                               size_t reply_start)
{
    enum failure why = c->replies.failure ? take_failure(c, reply_start) : FAILURE_NONE;
    bool silent = reply_silent(c);
    if (silent && !why) c->replies.buf.size = reply_start; /* an error is still counted */
    ASSERT(c->replies.buf.size - reply_start <= UINT32_MAX);
    struct queued_reply *a = reply_add(c);
    /* With every field named, the compiler does not clear the whole entry first. */
    *a = (struct queued_reply){.barrier = barrier,
                               .size = (uint32_t)(c->replies.buf.size - reply_start),
                               .silent = silent,
                               .is_muted = false,
                               .failure = why,
                               .began = c->node->now,
                               .command = c->last_command,
                               .counted = c->replies.counted,
                               .args_size = 0,
                               .logged_size = 0,
                               .request_bytes = c->replies.request_bytes,
                               .compute_ns = take_compute_ns(c),
                               .caller = client_caller(c),
                               .slot = 0,
                               .waited_ms = client_waited_ms(c),
                               .evaluated_command = NULL,
                               .request = NULL};
    return a;
}

static void report_outcome(struct client *c, const struct queued_reply *newest,
                           const struct command *cmd)
{
    order_note_outcome(&c->order, c->replies.seq + c->replies.count - 1,
                       failure_outcome(newest->failure), client_failure_facts(c, cmd));
}

void client_queue_reply(struct client *c, struct reply_barrier barrier, size_t reply_start)
{
    struct queued_reply *a = reply_add_buffered(c, barrier, reply_start);
    save_args(c, a);
    if (a->failure) report_outcome(c, a, a->command);
}

void client_queue_evaluated(struct client *c, struct reply_barrier barrier, size_t reply_start,
                            const struct command *cmd, const struct cmd_args *args, int32_t slot)
{
    struct queued_reply *a = reply_add_buffered(c, barrier, reply_start);
    size_t before = c->replies.args_buf.size;
    if (args->v != c->args.v) save_args(c, a);
    for (uint32_t i = 0; i < args->count; i++) buf_blob(&c->replies.args_buf, args->v[i]);
    a->args_size = (uint32_t)(c->replies.args_buf.size - before);
    a->evaluated_command = cmd;
    a->is_muted = c->replies.publishing.publisher.is_muted &&
                  publish_order_place(c, c->replies.seq + c->replies.count - 1);
    a->slot = (int16_t)slot;
    order_note_evaluated(&c->order, barrier.group, slot >= 0);
    if (a->failure) report_outcome(c, a, cmd);
}

void client_push(struct client *c, struct bytes push)
{
    if (c->replies.seq >= c->pushes_after) return buf_append_bytes(io_conn_out(c->conn), push);
    buf_append_bytes(&c->replies.buf, push);
    *reply_add(c) = (struct queued_reply){
        .barrier = BARRIER_NONE, .size = (uint32_t)push.size, .began = c->node->now};
    c->pushes_after = c->replies.seq + c->replies.count;
}

/* Based on the client's recent replies, so that most replies fit. */
static size_t initial_credit(const struct client *c)
{
    size_t credit = c->requests.reply_expected + c->requests.reply_expected / 4;
    return credit < REPLY_CREDIT_MIN   ? REPLY_CREDIT_MIN
           : credit > REPLY_CREDIT_MAX ? REPLY_CREDIT_MAX
                                       : credit;
}

/* Creates the request for the client's i-th queued reply. */
static struct request *request_for(struct client *c, uint32_t i)
{
    struct request *r = request_new(c->node);
    r->client = c;
    r->seq = c->replies.seq + i;
    r->caller = client_caller(c);
    if (publish_order_place(c, r->seq)) r->order.publisher = c->replies.publishing.publisher;
    c->requests.count++;
    /* A later read must see what this command sees or writes, which an earlier round may lack. */
    c->read_index.round_min = 0;
    r->credit.bytes = initial_credit(c);
    client_reserve_reply(r, r->credit.bytes);
    return r;
}

struct request *client_queue_request(struct client *c)
{
    struct node *n = c->node;
    struct request *r = request_for(c, c->replies.count);
    struct queued_reply *a = reply_add(c);
    c->replies.failure = FAILURE_NONE;
    *a = (struct queued_reply){.barrier = BARRIER_NONE,
                               .silent = reply_silent(c),
                               .began = n->now,
                               .waited_ms = client_waited_ms(c),
                               .command = c->last_command,
                               .counted = c->replies.counted,
                               .request_bytes = c->replies.request_bytes,
                               .compute_ns = take_compute_ns(c),
                               .request = r};
    save_args(c, a);
    return r;
}

void client_requeue_lost(struct client *c)
{
    struct node *n = c->node;
    if (c->replies.terms_ended == n->replicas.terms_ended) return;
    c->replies.terms_ended = n->replicas.terms_ended;
    SCOPED_BUF storage = {0};
    size_t reply_buf_at = c->replies.buf_at, args_buf_at = c->replies.args_buf_at;
    uint64_t last_id = n->router.last_id;
    for (uint32_t i = 0; i < c->replies.count; i++) {
        struct queued_reply *a = client_reply_at(c, i);
        /* A leader's fence needs ids that rise along the pipeline (leader_order.c). */
        if (a->request && !a->request->forward.mapped && n->router.last_id > last_id)
            a->request->id = ++n->router.last_id;
        if (a->evaluated_command && !a->request &&
            a->barrier.term != group_get_or_create(n, a->barrier.group)->term) {
            struct cmd_args args = saved_args_at(c, a, args_buf_at, &storage);
            struct request *r = a->request = request_for(c, i);
            request_set_command(r, a->evaluated_command, &args, a->caller.version);
            buf_append(&r->reply, c->replies.buf.data + reply_buf_at, a->size);
            r->failure.why = a->failure;
            r->caller = a->caller;
            r->order.publisher.is_muted = a->is_muted;
            r->group = a->barrier.group;
            r->barrier = a->barrier;
            r->keyed = a->slot >= 0;
            r->slot = (uint16_t)a->slot;
            r->abandoned = c->requests.abandoned && r->writes;
            node_mark_replies_ready(n);
            request_evaluated(r);
        }
        reply_buf_at += a->size;
        args_buf_at += a->args_size;
    }
}

void client_restart_timing(struct client *c, const struct request *r)
{
    uint32_t at = c->replies.head + (uint32_t)(r->seq - c->replies.seq);
    c->replies.item[at & (c->replies.capacity - 1)].began = c->node->now;
}

void client_charge_bytes(struct client *c, struct request *r, size_t bytes)
{
    c->requests.bytes += bytes;
    r->charge.args_bytes += bytes;
}

void client_reserve_reply(struct request *r, size_t bytes)
{
    if (!r->client) return;
    ASSERT(r->client->requests.reserved_bytes >= r->charge.reply_bytes);
    r->client->requests.reserved_bytes += bytes - r->charge.reply_bytes;
    r->charge.reply_bytes = bytes;
}

void client_note_write(struct client *c, uint32_t group)
{
    uint32_t position = ring_group_position(group), words = position / 64 + 1;
    if (words > c->written.words) {
        c->written.bits = mem_realloc(c->written.bits, words * sizeof *c->written.bits);
        memset(c->written.bits + c->written.words, 0,
               (words - c->written.words) * sizeof *c->written.bits);
        c->written.words = words;
    }
    c->written.bits[position / 64] |= 1ull << position % 64;
}

bool client_is_next_reply(const struct client *c, const struct request *r)
{
    return client_first_request(c) == r && io_conn_backlog(c->conn) <= IO_OUT_HIGH;
}

bool client_is_throttled(const struct client *c)
{
    return c->user->bytes_max && map_get(&c->node->clients.throttled_users, c->user->id);
}

void client_charge_reply(struct request *r, size_t bytes)
{
    if (!r->client || !r->client->user->bytes_max) return;
    client_reserve_reply(r, bytes);
    r->node->hooks.router->measure_client(r->client);
}

bool client_is_overdrawn(const struct request *r)
{
    return r->client && r->client->user->bytes_max &&
           r->node->hooks.router->is_overdrawn(r->client, r->charge.reply_bytes);
}

bool client_can_take_reply(const struct client *c, const struct request *r)
{
    return !client_reply_buffer_full(c) || client_is_next_reply(c, r);
}

/* ---- monotonic reads for READONLY clients ---- */

static struct read_floor *read_floor_of(struct client *c, const struct group *g)
{
    if (g->index >= c->follower_reads.floor_count) {
        uint32_t groups = c->node->group_count;
        c->follower_reads.floors =
            mem_realloc(c->follower_reads.floors, groups * sizeof *c->follower_reads.floors);
        memset(c->follower_reads.floors + c->follower_reads.floor_count, 0,
               (groups - c->follower_reads.floor_count) * sizeof *c->follower_reads.floors);
        c->follower_reads.floor_count = groups;
    }
    struct read_floor *f = &c->follower_reads.floors[g->index];
    if (f->group != g->id) *f = (struct read_floor){.group = g->id};
    return f;
}

/* The client's earlier commands were not tracked, so assume that it has seen everything that any
 * client of this node has. */
void client_set_readonly(struct client *c)
{
    struct node *n = c->node;
    c->readonly = true;
    if (c->follower_reads.floors) return;
    for (uint32_t i = 0; i < n->group_count; i++)
        *read_floor_of(c, n->group[i]) = (struct read_floor){
            n->group[i]->id, n->group[i]->seen_position, c->replies.seq + c->replies.count};
}

void client_raise_read_floor(struct client *c, uint32_t group, uint64_t visible_position)
{
    const struct group *g = c->follower_reads.floors ? group_find(c->node, group) : NULL;
    if (!g) return;
    struct read_floor *s = read_floor_of(c, g);
    if (visible_position > s->position) s->position = visible_position;
}

void client_note_pending_group(struct client *c, uint32_t group)
{
    const struct group *g = c->follower_reads.floors ? group_find(c->node, group) : NULL;
    if (g) read_floor_of(c, g)->after_reply_seq = c->replies.seq + c->replies.count;
}

bool client_may_follower_read(struct client *c, const struct group *g)
{
    const struct read_floor *s = read_floor_of(c, g);
    return (s->after_reply_seq <= c->replies.seq && s->position <= g->shard->applied);
}
