/* SYNOD HISTORY (history.h). The history of another node is requested with notices of the client
 * bus, which need no leader. The notices are:
 *
 *   query   id:8 | from_ms:8 | step_ms:8 | steps:4
 *   reply   id:8 | the report, or nothing if the node has rejected the query */
#include "ext/history/history.h"
#include "base/mem.h"
#include "node/frontend/client_bus.h"
#include "base/array.h"
#include "redis/command/tables.h"

#define CALL_TIMEOUT  (10000 * MS)
#define TIME_MS_MAX   (1ll << 48)
#define STEP_MS_MIN   1000
#define DEFAULT_STEPS 60

struct call {
    struct list link;
    uint64_t id, deadline;
    uint16_t node; /* the node that is queried, or 0 for this one */
    struct request *request;
};

/* ---- calls ---- */

static void call_free(struct node *n, struct call *call)
{
    list_remove(&call->link);
    history_calls_of(n)->count--;
    mem_free(call);
}

/* Replies with the report, or with an error that gives the `cause` if the report is empty. */
static void call_finish(struct node *n, struct call *call, struct bytes report, const char *cause)
{
    struct request *r = call->request;
    struct reply out = request_reply(r);
    if (report.size)
        reply_bulk(&out, report);
    else
        reply_failf(&out, FAILURE_TRYAGAIN, "cannot read the history of node %u, because %s",
                    call->node ? call->node : n->identity.node, cause);
    call_free(n, call);
    request_release_parent(r);
    request_done(r);
}

static void deliver(struct node *n, uint16_t from, uint64_t id, struct bytes report)
{
    struct list *calls = &history_calls_of(n)->waiting;
    LIST_FOR_EACH (struct call, call, calls, link)
        if (call->id == id && call->node == from)
            return call_finish(n, call, report, "too many queries wait there");
}

void history_calls_tick(struct node *n)
{
    struct list *calls = &history_calls_of(n)->waiting;
    LIST_FOR_EACH_SAFE (struct call, call, calls, link) {
        if (call->node && !client_bus_reaches(n, call->node))
            call_finish(n, call, BYTES(""), "it has become unreachable");
        else if (node_due(n, call->deadline))
            call_finish(n, call, BYTES(""),
                        "it did not answer within 10 s; check its load and its disk");
    }
}

void history_calls_free(struct node *n)
{
    struct list *calls = &history_calls_of(n)->waiting;
    while (!list_empty(calls)) call_free(n, LIST_OF(calls->next, struct call, link));
}

/* ---- messages between nodes ---- */

void history_answer(struct node *n, const struct history_query *q, struct bytes report)
{
    SCOPED_BUF head = {0};
    if (!q->caller) return deliver(n, 0, q->id, report);
    buf_u64(&head, q->id);
    (void)client_bus_notify(n, q->caller, CLIENT_NOTICE_HISTORY_REPLY, buf_bytes(&head), report);
}

static bool send_query(struct node *n, uint16_t to, const struct history_query *q)
{
    SCOPED_BUF body = {0};
    buf_u64(&body, q->id);
    buf_u64(&body, (uint64_t)q->range.from_ms);
    buf_u64(&body, (uint64_t)q->range.step_ms);
    buf_u32(&body, q->range.steps);
    return client_bus_notify(n, to, CLIENT_NOTICE_HISTORY_QUERY, BYTES(""), buf_bytes(&body));
}

static void on_query(struct peer *p, struct reader *r)
{
    struct history_query q = {p->id, reader_u64(r)};
    q.range.from_ms = (int64_t)reader_u64(r);
    q.range.step_ms = (int64_t)reader_u64(r);
    q.range.steps = reader_u32(r);
    r->bad |= q.range.from_ms < 0 || q.range.from_ms > TIME_MS_MAX ||
              q.range.step_ms < STEP_MS_MIN || q.range.step_ms > TIME_MS_MAX || !q.range.steps ||
              q.range.steps > HISTORY_STEPS_MAX;
    if (!r->bad && !history_enqueue(p->node, &q)) history_answer(p->node, &q, BYTES(""));
}

bool history_on_notice(struct peer *p, uint8_t message, struct reader *r)
{
    if (message == CLIENT_NOTICE_HISTORY_QUERY) {
        on_query(p, r);
        return true;
    }
    if (message != CLIENT_NOTICE_HISTORY_REPLY) return false;
    uint64_t id = reader_u64(r);
    if (!r->bad) deliver(p->node, p->id, id, reader_take(r, reader_remaining(r)));
    return true;
}

/* ---- the command ---- */

struct arguments {
    int64_t from_ms, to_ms, step_ms, node;
};

static bool parse_arguments(const struct local_context *l, struct arguments *a)
{
    for (uint32_t i = 2; i < l->a->count; i += 2) {
        int64_t *value = arg_is(l, i, "from")   ? &a->from_ms
                         : arg_is(l, i, "to")   ? &a->to_ms
                         : arg_is(l, i, "step") ? &a->step_ms
                         : arg_is(l, i, "node") ? &a->node
                                                : NULL;
        if (!value || i + 1 == l->a->count || !bytes_to_i64(l->a->v[i + 1], value) ||
            *value < -TIME_MS_MAX || *value > TIME_MS_MAX)
            return false;
    }
    return true;
}

/* The steps start at multiples of their length, so that the reports of all nodes line up. Returns
 * NULL, or an error. */
static const char *resolve_range(struct arguments a, int64_t now_ms, struct history_range *out)
{
    if (a.from_ms <= 0) a.from_ms += now_ms;
    if (a.to_ms <= 0) a.to_ms += now_ms;
    if (a.from_ms < 0) a.from_ms = 0;
    if (a.from_ms >= a.to_ms || a.to_ms > TIME_MS_MAX) return "ERR FROM must be earlier than TO";
    if (!a.step_ms) a.step_ms = ((a.to_ms - a.from_ms - 1) / DEFAULT_STEPS / 1000 + 1) * 1000;
    if (a.step_ms < STEP_MS_MIN) return "ERR STEP must be at least 1000 ms";
    a.from_ms -= a.from_ms % a.step_ms;
    int64_t steps = (a.to_ms - a.from_ms - 1) / a.step_ms + 1;
    if (steps > HISTORY_STEPS_MAX) return "ERR the range has over 1000 steps; use a larger STEP";
    *out = (struct history_range){a.from_ms, a.step_ms, (uint32_t)steps};
    return NULL;
}

static void local_history(struct local_context *l)
{
    struct node *n = l->n;
    struct history_calls *calls = history_calls_of(n);
    struct arguments a = {.from_ms = -3600000, .node = n->identity.node};
    /* The random start keeps a late reply to an earlier process from matching a call. */
    if (!calls->last_id) calls->last_id = io_random(n->io) >> 1;
    struct history_query q = {.id = ++calls->last_id};
    if (!parse_arguments(l, &a))
        return reply_error(l->out, "ERR syntax: SYNOD HISTORY [FROM time-ms] [TO time-ms] [STEP "
                                   "milliseconds] [NODE id]");
    const char *error = resolve_range(a, n->wall_ms, &q.range);
    if (error) return reply_error(l->out, error);
    if (!local_may_wait(l)) return reply_error(l->out, "ERR SYNOD HISTORY must run on its own");
    uint16_t other = a.node == n->identity.node ? 0 : (uint16_t)a.node;
    if (a.node != n->identity.node && (a.node != other || !other || !node_is_member(n, other)))
        return reply_errorf(l->out, "ERR the cluster has no node %lld", (long long)a.node);
    if (!other && !n->config.history_bytes)
        return reply_error(l->out, "ERR this node keeps no history");
    if (calls->count == HISTORY_QUERIES_MAX || (!other && !history_enqueue(n, &q)))
        return reply_failf(l->out, FAILURE_TRYAGAIN, "too many queries of the history are waiting");
    if (other && !send_query(n, other, &q))
        return reply_errorf(l->out, "ERR node %u is unreachable, and only it has its history",
                            other);

    struct call *call = mem_alloc(sizeof *call);
    *call = (struct call){.id = q.id, .deadline = n->now + CALL_TIMEOUT, .node = other};
    call->request = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(call->request);
    list_push(&calls->waiting, &call->link);
    calls->count++;
    node_schedule_tick(n, call->deadline);
}

const struct local_handler history_handlers[] = {{"synod|history", local_history}, {0}};

static const struct command command_row[] = {
    LOCAL_SUBCOMMAND("history", "synod", -2,
                     CMD_ADMIN | CMD_LOADING | CMD_NOMULTI | CMD_NOSCRIPT | CMD_NOBEGIN, "cluster",
                     "synod 0.11", "O(N) where N is the length of the time range",
                     "Returns a node's metrics, outages and events of up to a week ago as JSON",
                     "[FROM time-ms] [TO time-ms] [STEP milliseconds] [NODE id]"),
};
static const size_t command_count = COUNT_OF(command_row);
static const struct command_rows history_commands = {command_row, &command_count};
EXTENSION_ADD(commands, history_commands);
