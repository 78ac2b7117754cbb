/* Calls and notices between nodes about their clients (client_bus.h).
 *
 * A WIRE_CLIENTS frame holds one message, and starts with its type (enum client_message):
 *
 *   call     id:8, then each argument as a blob
 *   answer   id:8, count:8, failure:1, text
 *   notice   a payload that its sender defines
 *
 * An answer returns on the connection that carried its call. Calls are never resent. */
#include "node/frontend/client_bus.h"
#include "node/core/hosts.h"
#include "node/core/rtt.h"
#include "base/mem.h"

#define CALL_TIMEOUT_NS     (2000 * MS)
#define CALL_ARGS_BYTES_MAX (1u << 20)
/* No message is added to a longer backlog, which leaves the rest of the buffer for replication. */
#define BACKLOG_BYTES_MAX (8u << 20)

enum node_progress { NODE_DONE, NODE_UNSENT, NODE_SENT };

struct client_call {
    struct list link; /* in client_bus.calls */
    uint64_t id, deadline;
    const struct client_call_type *type;
    struct request *request; /* NULL for client_bus_ask */
    bool finished;
    struct buf message;                   /* the id and the arguments */
    uint8_t progress[NODE_POSITIONS + 1]; /* enum node_progress, by position */
    struct client_result sum;
};

/* ---- sending ---- */

static void put_frame(struct buf *out, uint8_t type, struct bytes head, struct bytes body)
{
    size_t begun = wire_begin(out, WIRE_CLIENTS);
    buf_u8(out, type);
    buf_append_bytes(out, head);
    buf_append_bytes(out, body);
    wire_end(out, begun);
}

static bool is_backlogged(const struct io_conn *conn, const struct chunker *chunker,
                          const struct buf *frames)
{
    return io_conn_backlog(conn) + chunker->queued_bytes + frames->size > BACKLOG_BYTES_MAX;
}

/* This is more patient than node_is_reachable, so that a node that stalls for a moment is not left
 * out of a result. */
bool client_bus_reaches(const struct node *n, uint16_t to)
{
    const struct peer *p = node_peer(n, to);
    return p && p->out_ready && n->now < p->last_received_at + CALL_TIMEOUT_NS;
}

bool client_bus_notify(struct node *n, uint16_t to, enum client_message type, struct bytes head,
                       struct bytes body)
{
    struct peer *p = node_peer(n, to);
    if (!client_bus_reaches(n, to) || is_backlogged(p->out, &p->out_chunker, &p->out_frames))
        return false;
    peer_note_output(p);
    put_frame(&p->out_frames, (uint8_t)type, head, body);
    return true;
}

/* ---- the caller's node ---- */

static void leave_out(struct node *n, struct client_call *call, uint16_t id)
{
    uint8_t *progress = &call->progress[node_position(id)];
    bool may_have_clients =
        node_peer(n, id) && node_is_member(n, id) && node_row(n, id)->state != RING_NODE_DEAD;
    if (*progress == NODE_SENT) call->sum.unanswered = id;
    if (*progress == NODE_UNSENT && may_have_clients) call->sum.unreached = id;
    *progress = NODE_DONE;
}

/* Sends the call to the nodes that lack it. Returns true if some node may still answer. */
static bool call_advance(struct node *n, struct client_call *call)
{
    bool waits = false;
    NODE_FOR_EACH (n, i) {
        uint8_t *progress = &call->progress[node_position(i)];
        if (*progress == NODE_UNSENT &&
            client_bus_notify(n, i, call->type->message, buf_bytes(&call->message), BYTES("")))
            *progress = NODE_SENT;
        bool connecting = node_peer(n, i) && peer_may_connect_soon(node_peer(n, i));
        if (!client_bus_reaches(n, i) && !connecting) leave_out(n, call, i);
        waits |= *progress != NODE_DONE;
    }
    return waits;
}

static void call_free(struct client_call *call)
{
    list_remove(&call->link);
    buf_deinit(&call->message);
    buf_deinit(&call->sum.text);
    mem_free(call);
}

static void call_finish(struct node *n, struct client_call *call)
{
    struct request *r = call->request;
    call->finished = true;
    if (!r) return;
    struct reply out = request_reply(r);
    struct local_context l = {r->client, n, r->command, &r->args, &out};
    NODE_FOR_EACH (n, i) leave_out(n, call, i);
    if (!r->client || call->type->reply(&l, &call->sum, r)) {
        request_release_parent(r);
        request_done(r);
    }
    call_free(call);
}

static struct client_call *call_new(struct node *n, const struct client_call_type *type,
                                    const struct cmd_args *a)
{
    struct client_call *call = mem_zalloc(sizeof *call);
    call->id = ++n->frontend.client_bus->last_call_id;
    call->deadline = n->now + CALL_TIMEOUT_NS + node_cluster_allowance(n);
    call->type = type;
    buf_u64(&call->message, call->id);
    for (uint32_t i = 0; i < a->count; i++) buf_blob(&call->message, a->v[i]);
    memset(call->progress, NODE_UNSENT, sizeof call->progress);
    list_push(&n->frontend.client_bus->calls, &call->link);
    return call;
}

static void call_keep_on_host(struct node *n, struct client_call *call)
{
    memset(call->progress, NODE_DONE, sizeof call->progress);
    NODE_FOR_EACH (n, i)
        if (hosts_is_own(n, i)) call->progress[node_position(i)] = NODE_UNSENT;
}

static bool args_fit(const struct cmd_args *a)
{
    size_t size = 0;
    for (uint32_t i = 0; i < a->count; i++) size += 1 + a->v[i].size;
    return size <= CALL_ARGS_BYTES_MAX;
}

void client_bus_call(struct local_context *l, const struct client_call_type *type,
                     const struct cmd_args *a)
{
    struct node *n = l->n;
    if (!args_fit(a))
        return reply_failf(l->out, FAILURE_LIMIT,
                           "the arguments of this command may have at most %u MiB",
                           CALL_ARGS_BYTES_MAX >> 20);
    struct client_call *call = call_new(n, type, a);
    struct local_context here = *l;
    here.a = a;
    if (!call->type->run(&here, n->identity.node, &call->sum)) return call_free(call);
    call->sum.node = n->identity.node;
    bool alone = call->type->per_node ? n->config.redirect && !call->type->ignores_redirect
                                      : call->sum.count > 0;
    if (type->stays_on_host || (alone && type->per_node && lanes_are_addressed(l))) {
        call_keep_on_host(n, call);
        alone = false;
    }
    bool waits = !alone && call_advance(n, call);
    if (!waits || !local_may_wait(l)) {
        call->sum.unawaited = waits;
        (void)call->type->reply(l, &call->sum, NULL);
        return call_free(call);
    }
    call->request = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(call->request);
    node_schedule_tick(n, call->deadline);
}

struct client_call *client_bus_ask(struct node *n, const struct client_call_type *type,
                                   const struct cmd_args *a)
{
    struct client_call *call = call_new(n, type, a);
    if (type->stays_on_host) call_keep_on_host(n, call);
    (void)type->run(&(struct local_context){.n = n, .a = a}, n->identity.node, &call->sum);
    call->finished = !call_advance(n, call);
    node_schedule_tick(n, call->deadline);
    return call;
}

const struct client_result *client_bus_result(const struct client_call *call)
{
    return call->finished ? &call->sum : NULL;
}

void client_bus_forget(struct client_call *call)
{
    call_free(call);
}

bool client_call_reply_ok(struct local_context *l, const struct client_result *sum,
                          struct request *r)
{
    (void)sum;
    (void)r;
    reply_ok(l->out);
    return true;
}

static void add_text(struct node *n, struct client_result *sum, struct bytes text)
{
    if (sum->failure || !text.size) return;
    if (sum->text.size + text.size > CLIENT_CALL_TEXT_MAX)
        sum->failure = CLIENT_CALL_TOO_LARGE;
    else if (!budget_has(n, text.size) && text.size > IO_OUT_LOW)
        sum->failure = CLIENT_CALL_BUSY;
    else
        buf_append_bytes(&sum->text, text);
}

static struct client_call *call_find(struct client_bus *bus, uint64_t id)
{
    LIST_FOR_EACH (struct client_call, call, &bus->calls, link)
        if (call->id == id) return call;
    return NULL;
}

void client_bus_on_answer(struct peer *p, struct reader *r)
{
    struct node *n = p->node;
    struct client_call *call = call_find(n->frontend.client_bus, reader_u64(r));
    uint64_t count = reader_u64(r);
    uint8_t failure = reader_u8(r);
    struct bytes text = reader_take(r, reader_remaining(r));
    r->bad |= failure > CLIENT_CALL_TOO_LARGE;
    if (r->bad || !call || call->progress[node_position(p->id)] != NODE_SENT) return;
    call->progress[node_position(p->id)] = NODE_DONE;
    call->sum.count += count;
    if (count) call->sum.node = p->id;
    if (failure > call->sum.failure) call->sum.failure = failure;
    add_text(n, &call->sum, text);
    bool found = !call->type->per_node && count;
    if (found || !call_advance(n, call)) call_finish(n, call);
}

/* ---- the called node ---- */

static void answer(struct peer *p, uint64_t id, struct client_result *result)
{
    SCOPED_BUF head = {0};
    if (!p->in) return;
    if (result->text.size && is_backlogged(p->in, &p->in_chunker, &p->in_frames))
        result->failure = CLIENT_CALL_BUSY;
    if (result->failure) buf_clear(&result->text);
    buf_u64(&head, id);
    buf_u64(&head, result->count);
    buf_u8(&head, (uint8_t)result->failure);
    peer_note_output(p);
    put_frame(&p->in_frames, CLIENT_MESSAGE_ANSWER, buf_bytes(&head), buf_bytes(&result->text));
}

void client_bus_on_call(struct peer *p, const struct client_call_type *type, struct reader *r)
{
    struct buf args = {0}, error = {0};
    struct client_result result = {0};
    uint64_t id = reader_u64(r);
    r->bad |= reader_remaining(r) > 2 * CALL_ARGS_BYTES_MAX;
    while (reader_remaining(r) && !r->bad) {
        struct bytes arg = reader_blob(r);
        buf_append(&args, &arg, sizeof arg);
    }
    struct cmd_args a = {(struct bytes *)(void *)args.data, (uint32_t)(args.size / sizeof *a.v)};
    struct local_context l = {.n = p->node, .a = &a, .out = &(struct reply){&error, 2}};
    r->bad |= a.count < type->args_min;
    if (!r->bad) {
        /* An error here, such as a user that this node does not know yet, matches no client. */
        (void)type->run(&l, p->id, &result);
        answer(p, id, &result);
    }
    buf_deinit(&args);
    buf_deinit(&error);
    buf_deinit(&result.text);
}

/* ---- setup and periodic work ---- */

void client_bus_tick(struct node *n)
{
    struct client_bus *bus = n->frontend.client_bus;
    LIST_FOR_EACH_SAFE (struct client_call, call, &bus->calls, link)
        if (!call_advance(n, call) || node_due(n, call->deadline)) call_finish(n, call);
}

void client_bus_init(struct node *n)
{
    struct client_bus *bus = n->frontend.client_bus = mem_zalloc(sizeof *bus);
    list_init(&bus->calls);
}

void client_bus_free(struct node *n)
{
    struct client_bus *bus = n->frontend.client_bus;
    while (!list_empty(&bus->calls)) call_free(LIST_OF(bus->calls.next, struct client_call, link));
    map_deinit(&bus->listeners);
    buf_deinit(&bus->script_lines);
    buf_deinit(&bus->lines);
    mem_free(bus);
}
