#include "node/frontend/user_memory.h"
#include "base/mem.h"
#include "node/core/memory_budget.h"
#include "node/frontend/multi_state.h"

#define UNCOUNTED_BYTES_MAX (64u << 10)
/* A connection has stalled if for STALL_NS it has neither completed a command nor transferred
 * PROGRESS_BYTES_MIN. While it has unread output, only reading counts. */
#define STALL_NS           (2000 * MS)
#define PROGRESS_BYTES_MIN (64u << 10)

/* These are fractions of the node's memory budget. */
#define ALLOWANCE_DIVISOR     8
#define HEADROOM_DIVISOR      16   /* with less memory left, the node is about to reject commands */
#define OVERDRAFT_DIVISOR     16   /* see user_memory_is_overdrawn */
#define LARGE_REQUEST_DIVISOR 2048 /* a request above this size may have to wait for its turn */

/* a leader's entry for a blocked command, per argument */
#define BLOCKED_ARG_BYTES 64

struct usage {
    uint64_t total_bytes;
    uint64_t retained_bytes; /* the part of the total that waiting does not free */
    uint64_t queued_bytes;   /* the part that consists of requests that wait for their first turn */
    uint64_t throttling_bytes; /* the part that consists of replies and writes in flight */
    uint64_t reply_bytes;      /* replies and their rows, except a stalled connection's */
};

/* A user that has at least one account. It outlives changes of the ACL, unlike struct user. */
struct quota {
    struct list link; /* in user_memory.quotas */
    uint32_t user_id, bytes_max;
    struct usage used; /* the sum over its accounts */
    struct list accounts;
    struct list queue;        /* accounts that wait, longest first */
    struct account *receiver; /* has the turn to send a large request; NULL: none */
};

/* A connection that is not small, or waits. */
struct account {
    struct list link, queue_link; /* in its quota */
    struct quota *quota;
    struct client *client;
    struct usage used;
    /* The largest output since it was last empty. A buffer is freed only when all of it is sent. */
    size_t output_bytes;
    /* The time of the last progress, and the client's counters at that time. */
    uint64_t progress_at, reply_seq, received_bytes;
    size_t unread_bytes;
    bool is_receiving; /* it waits with an incomplete request, and not with a command */
    /* client.in_bytes plus 1 when it last became the receiver, which identifies the request */
    uint64_t turn_request;
};

struct user_memory {
    struct list quotas;
    struct map quota_by_user, account_by_client;
};

void user_memory_init(struct node *n)
{
    n->frontend.user_memory = mem_zalloc(sizeof *n->frontend.user_memory);
    list_init(&n->frontend.user_memory->quotas);
}

/* ---- accounts ---- */

static struct quota *quota_open(struct user_memory *m, const struct user *u)
{
    struct quota *q = map_get(&m->quota_by_user, u->id);
    if (q) return q;
    q = mem_zalloc(sizeof *q);
    q->user_id = u->id;
    q->bytes_max = u->bytes_max;
    list_init(&q->accounts);
    list_init(&q->queue);
    list_push(&m->quotas, &q->link);
    map_put(&m->quota_by_user, u->id, q);
    return q;
}

static void quota_free(struct node *n, struct quota *q)
{
    (void)map_remove(&n->frontend.user_memory->quota_by_user, q->user_id);
    list_remove(&q->link);
    mem_free(q);
}

void user_memory_free(struct node *n)
{
    struct user_memory *m = n->frontend.user_memory;
    LIST_FOR_EACH_SAFE (struct quota, q, &m->quotas, link) quota_free(n, q);
    map_deinit(&m->quota_by_user);
    map_deinit(&m->account_by_client);
    map_deinit(&n->clients.throttled_users);
    mem_free(m);
}

static struct account *account_find(const struct client *c)
{
    return map_get(&c->node->frontend.user_memory->account_by_client, c->id);
}

static struct account *account_open(struct client *c)
{
    struct user_memory *m = c->node->frontend.user_memory;
    struct account *a = account_find(c);
    if (a) return a;
    a = mem_zalloc(sizeof *a);
    a->quota = quota_open(m, c->user);
    a->client = c;
    a->progress_at = c->node->now;
    list_init(&a->queue_link);
    list_push(&a->quota->accounts, &a->link);
    map_put(&m->account_by_client, c->id, a);
    return a;
}

static void account_set(struct account *a, struct usage used)
{
    struct usage *sum = &a->quota->used;
    sum->total_bytes += used.total_bytes - a->used.total_bytes;
    sum->retained_bytes += used.retained_bytes - a->used.retained_bytes;
    sum->queued_bytes += used.queued_bytes - a->used.queued_bytes;
    sum->throttling_bytes += used.throttling_bytes - a->used.throttling_bytes;
    sum->reply_bytes += used.reply_bytes - a->used.reply_bytes;
    a->used = used;
}

static void account_free(struct account *a)
{
    account_set(a, (struct usage){0});
    if (a->quota->receiver == a) a->quota->receiver = NULL;
    (void)map_remove(&a->client->node->frontend.user_memory->account_by_client, a->client->id);
    list_remove(&a->link);
    list_remove(&a->queue_link);
    mem_free(a);
}

void user_memory_forget(struct client *c)
{
    struct account *a = account_find(c);
    if (a) account_free(a);
}

/* ---- measuring ---- */

/* Returns the size of the client's next reply, if a request has computed it. */
static size_t next_reply_bytes(const struct client *c)
{
    const struct request *r = client_first_request(c);
    return r && (r->state == REQUEST_RUNNING || r->state == REQUEST_DONE) ? r->reply.size : 0;
}

static size_t throttling_bytes(const struct client *c)
{
    /* The messages of other users could keep a subscriber's user throttled for ever. */
    if (c->subscriber || !list_empty(&c->monitor)) return 0;
    /* The queue does not count if its first command may itself be waiting for the throttle. */
    const struct request *r = client_first_request(c);
    if (r && (!r->writes || r->command->blocks_on || r->credit.needed))
        return io_conn_backlog(c->conn) + next_reply_bytes(c);
    return client_in_flight(c) - c->requests.reserved_bytes + next_reply_bytes(c);
}

/* `output_bytes` is the size of the connection's output buffers, including the sent part. */
static struct usage usage_of(const struct client *c, size_t output_bytes)
{
    size_t unread = io_conn_backlog(c->conn), retained = multi_bytes(c) + txn_session_bytes(c);
    size_t parser = ((size_t)c->args.capacity + c->args.span_capacity) * sizeof *c->args.v;
    size_t in_flight = client_in_flight(c) - unread + output_bytes + push_held_charge(c) +
                       c->conn->input_memory + parser;
    const struct request *r = client_holding_request(c);
    if (blocked_is_waiting(r)) {
        /* Its SYNOD AWAIT has another copy of the arguments. */
        retained += in_flight + r->charge.args_bytes + (size_t)r->args.count * BLOCKED_ARG_BYTES;
        return (struct usage){.total_bytes = retained, .retained_bytes = retained};
    }
    size_t replies =
        output_bytes + c->replies.buf.size - c->replies.buf_at + c->requests.reserved_bytes;
    r = client_first_request(c);
    if (r && next_reply_bytes(c) > r->charge.reply_bytes)
        replies += next_reply_bytes(c) - r->charge.reply_bytes;
    return (struct usage){.total_bytes = retained + in_flight,
                          .reply_bytes = replies,
                          .retained_bytes = retained,
                          .throttling_bytes = throttling_bytes(c)};
}

static bool has_had_turn(const struct account *a)
{
    return a->turn_request == a->client->in_bytes + 1;
}

static bool has_progressed(const struct account *a, uint64_t received_bytes)
{
    const struct client *c = a->client;
    size_t unread = io_conn_backlog(c->conn);
    if (unread) return unread + PROGRESS_BYTES_MIN <= a->unread_bytes;
    /* The node is delaying the client, unless that has already wasted a turn for this request. Its
     * earlier writes may be waiting for a lock whose owner is throttled because of them. */
    if (c->wait && !throttling_bytes(c) && !(a->is_receiving && has_had_turn(a))) return true;
    return a->unread_bytes || a->reply_seq != c->replies.seq ||
           received_bytes >= a->received_bytes + PROGRESS_BYTES_MIN;
}

static void note_progress(struct account *a)
{
    const struct client *c = a->client;
    size_t unread = io_conn_backlog(c->conn);
    uint64_t received = c->in_bytes + c->conn->input_bytes;
    if (unread > a->unread_bytes) a->unread_bytes = unread;
    if (!has_progressed(a, received)) return;
    a->progress_at = c->node->now;
    a->reply_seq = c->replies.seq;
    a->received_bytes = received;
    a->unread_bytes = unread;
}

static bool has_stalled(const struct account *a)
{
    return a->client->node->now - a->progress_at >= STALL_NS;
}

static void account_measure(struct account *a)
{
    const struct client *c = a->client;
    size_t unread = io_conn_backlog(c->conn);
    size_t charge = io_conn_backlog_charge(c->conn);
    if (!charge || charge > a->output_bytes || c->conn->queue) a->output_bytes = charge;
    note_progress(a);
    struct usage used = usage_of(c, a->output_bytes);
    if (has_stalled(a)) {
        bool awaits_commit = !unread && used.throttling_bytes;
        if (!awaits_commit) used.retained_bytes = used.total_bytes;
        used.throttling_bytes = 0;
        /* Nothing may ever free these replies, so no command must wait for that. */
        if (unread && !c->close_reason) used.reply_bytes = 0;
    } else if (a->is_receiving && !has_had_turn(a)) {
        used.queued_bytes = c->conn->input_memory;
    }
    account_set(a, c->close_reason ? (struct usage){.reply_bytes = used.reply_bytes} : used);
}

/* A small connection needs no account. */
static bool is_small(struct usage used, uint32_t bytes_max)
{
    uint64_t bytes = u64_max(used.total_bytes, used.reply_bytes);
    return bytes < UNCOUNTED_BYTES_MAX && bytes < bytes_max;
}

/* Only the tick ends the throttling, so that the waiting clients go first. */
void user_memory_measure(struct client *c)
{
    struct account *a = account_find(c);
    if (!a && is_small(usage_of(c, io_conn_backlog_charge(c->conn)), c->user->bytes_max)) return;
    if (!a) a = account_open(c);
    account_measure(a);
    struct quota *q = a->quota;
    if (q->used.throttling_bytes > q->bytes_max)
        map_put(&c->node->clients.throttled_users, q->user_id, q);
}

/* The margin is twice the headroom, so that one more reply leaves room for the other users. */
bool user_memory_is_overdrawn(const struct client *c, size_t own_bytes)
{
    struct node *n = c->node;
    const struct quota *q = map_get(&n->frontend.user_memory->quota_by_user, c->user->id);
    uint64_t budget = n->config.budget_bytes;
    return q && q->used.reply_bytes > own_bytes + q->bytes_max + budget / OVERDRAFT_DIVISOR &&
           !budget_has(n, 2 * budget / HEADROOM_DIVISOR);
}

/* ---- waiting ---- */

static bool is_throttled(const struct node *n, const struct quota *q)
{
    return map_get(&n->clients.throttled_users, q->user_id);
}

/* A client keeps its place if it has been resumed in vain. */
static void enqueue(struct account *a, bool is_receiving)
{
    a->is_receiving = is_receiving;
    if (list_empty(&a->queue_link)) list_push(&a->quota->queue, &a->queue_link);
    node_schedule_tick(a->client->node, a->client->node->now + TICK);
}

bool user_memory_admit_command(struct client *c)
{
    if (client_is_throttled(c) || user_memory_is_overdrawn(c, 0))
        return enqueue(account_open(c), false), false;
    struct account *a = account_find(c);
    if (!a) return true;
    list_remove(&a->queue_link);
    a->is_receiving = false;
    return true;
}

/* Returns true if the account may receive more of a large request, and then gives it the turn if
 * the user is over its limit. */
static bool take_turn(struct account *a)
{
    struct quota *q = a->quota;
    if (q->receiver == a && has_had_turn(a)) return true;
    if (is_throttled(a->client->node, q)) return false;
    if (q->used.total_bytes <= q->bytes_max) return true;
    if (q->receiver) return false;
    q->receiver = a;
    a->turn_request = a->client->in_bytes + 1;
    a->progress_at = a->client->node->now;
    return true;
}

static bool is_large_request(const struct node *n, size_t bytes)
{
    return n->config.budget_bytes && bytes > n->config.budget_bytes / LARGE_REQUEST_DIVISOR;
}

bool user_memory_admit_input(struct client *c, size_t bytes)
{
    if (!is_large_request(c->node, bytes)) return true;
    struct account *a = account_open(c);
    account_measure(a);
    if (take_turn(a)) return true;
    return enqueue(a, true), false;
}

bool user_memory_is_queued(const struct client *c)
{
    const struct account *a = account_find(c);
    return a && !list_empty(&a->queue_link);
}

static void end_throttling(struct node *n, const struct quota *q)
{
    if (!map_remove(&n->clients.throttled_users, q->user_id)) return;
    LIST_FOR_EACH (const struct client, c, &n->clients.with_replies, waiting)
        if (c->user->id == q->user_id) request_wake_next(c);
}

/* The arguments of a read do not throttle, so a large read keeps the turn until it has run. */
static bool keeps_turn(const struct account *a)
{
    const struct request *r = client_first_request(a->client);
    if (has_stalled(a)) return false;
    return has_had_turn(a) || (r && !r->writes && !r->command->blocks_on &&
                               is_large_request(r->node, r->charge.args_bytes));
}

static void resume_queue(struct node *n, struct quota *q)
{
    if (q->receiver && !keeps_turn(q->receiver)) q->receiver = NULL;
    if (is_throttled(n, q)) return;
    LIST_FOR_EACH_SAFE (struct account, a, &q->queue, queue_link) {
        if (a->is_receiving && !take_turn(a)) continue;
        /* A client that was resumed earlier and has not come back no longer wants its place. */
        bool waits = a->client->wait == CLIENT_WAIT_USER_LIMIT;
        if (a->is_receiving || !waits) list_remove(&a->queue_link);
        a->is_receiving = false;
        if (waits) client_resume(a->client, CLIENT_WAIT_USER_LIMIT);
    }
}

/* ---- closing ---- */

static uint64_t closable_bytes(struct usage used, bool is_short)
{
    return is_short ? used.total_bytes - used.queued_bytes : used.retained_bytes;
}

/* Returns the user with the largest excess, or NULL if all excesses fit in the allowance. That is
 * never less than the largest request or reply. */
static struct quota *find_offender(struct node *n, bool is_short)
{
    uint64_t allowance = n->config.budget_bytes / ALLOWANCE_DIVISOR, sum = 0, largest = 0;
    if (allowance < node_size_limit(n, REPLY_MAX)) allowance = node_size_limit(n, REPLY_MAX);
    struct quota *offender = NULL;
    LIST_FOR_EACH (struct quota, q, &n->frontend.user_memory->quotas, link) {
        uint64_t bytes = closable_bytes(q->used, is_short);
        uint64_t excess = bytes > q->bytes_max ? bytes - q->bytes_max : 0;
        sum += excess;
        if (excess > largest) offender = q, largest = excess;
    }
    return sum > allowance ? offender : NULL;
}

static void close_largest(struct node *n, struct quota *q, bool is_short)
{
    struct account *largest = LIST_OF(q->accounts.next, struct account, link);
    LIST_FOR_EACH (struct account, a, &q->accounts, link)
        if (closable_bytes(a->used, is_short) > closable_bytes(largest->used, is_short))
            largest = a;
    struct client *c = largest->client;
    node_log(n, LOG_LEVEL_WARN,
             "client %llu holds %llu KiB, and all connections of user %s hold "
             "%llu KiB, far more than its maxbytes of %u bytes",
             (unsigned long long)c->id, (unsigned long long)(largest->used.total_bytes >> 10),
             c->user->name, (unsigned long long)(q->used.total_bytes >> 10), q->bytes_max);
    n->stats.slow_clients_closed++;
    client_close_async(c, "its user holds too much memory; its clients should read their replies "
                          "and end their requests and transactions, or maxbytes must be raised");
    account_set(largest, (struct usage){.reply_bytes = largest->used.reply_bytes});
}

static void close_beyond_allowance(struct node *n)
{
    if (!n->config.budget_bytes || !find_offender(n, true)) return;
    bool is_short = !budget_has(n, n->config.budget_bytes / HEADROOM_DIVISOR);
    for (struct quota *q; (q = find_offender(n, false));) close_largest(n, q, false);
    /* Memory in flight is closed one connection per tick, because a little may be enough. */
    struct quota *q = is_short ? find_offender(n, true) : NULL;
    if (q) close_largest(n, q, true);
}

/* ---- the tick ---- */

/* A connection stays with its user after RESET, or it could keep its output without any limit. */
static void quota_measure(struct quota *q)
{
    LIST_FOR_EACH_SAFE (struct account, a, &q->accounts, link) {
        struct client *c = a->client;
        if (c->user->id == q->user_id) q->bytes_max = c->user->bytes_max;
        bool has_left = !q->bytes_max || (c->user->id != q->user_id && c->authenticated);
        account_measure(a);
        if (has_left || (is_small(a->used, q->bytes_max) && list_empty(&a->queue_link)))
            account_free(a);
    }
}

void user_memory_tick(struct node *n)
{
    struct user_memory *m = n->frontend.user_memory;
    LIST_FOR_EACH (struct quota, q, &m->quotas, link) quota_measure(q);
    close_beyond_allowance(n);
    LIST_FOR_EACH_SAFE (struct quota, q, &m->quotas, link) {
        if (q->used.throttling_bytes <= q->bytes_max)
            end_throttling(n, q);
        else
            map_put(&n->clients.throttled_users, q->user_id, q);
        resume_queue(n, q);
        if (list_empty(&q->accounts))
            quota_free(n, q);
        else if (!list_empty(&q->queue) || q->used.total_bytes > q->used.retained_bytes)
            node_schedule_tick(n, n->now + TICK);
    }
}
