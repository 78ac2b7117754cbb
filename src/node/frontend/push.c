#include "node/frontend/push.h"
#include "base/mem.h"
#include "node/core/memory_budget.h"
#include "node/frontend/multi_tail.h"
#include "node/frontend/observer.h"

/* The copies of one message may total this much before it is shared. */
constexpr size_t COPIED_BYTES_MAX = 64u << 10;
constexpr uint64_t LAG_NS_MAX = 2000 * MS;
/* The clients divide this part of the memory budget among their backlogs. */
constexpr uint64_t BACKLOG_DIVISOR = 8;
/* Equal texts differ by protocol version, and by the way in which they are redirected. */
constexpr size_t RECENT_TEXTS = 4;

/* The texts of one size that push_of_repeated has seen in this loop iteration. */
struct recent_text {
    size_t size, copied_bytes;
    struct shared_buf *shared; /* stays for as long as a client refers to it; may be nullptr */
};

struct pushes {
    struct recent_text recent[RECENT_TEXTS];
    size_t recent_next;
    bool has_recent;
    /* The latest recipient that may have to be waited for, or 0. It stands for all recipients,
     * because connections take their turns in order. */
    uint64_t pacer_id;
};

/* A client's messages that wait for replies. */
struct held_pushes {
    struct map by_seq; /* the reply's number -> struct shared_queue */
    size_t bytes, charged_bytes;
};

/* ---- sharing ---- */

/* Returns the buffer that the next recipient must refer to, or nullptr if it gets a copy. */
static struct shared_buf *share(struct push *p)
{
    if (p->shared || !p->body.size) return p->shared;
    p->copied_bytes += p->body.size;
    if (p->copied_bytes > COPIED_BYTES_MAX) p->shared = shared_buf_copy(p->body);
    return p->shared;
}

static struct recent_text *recent_of_size(struct pushes *all, size_t size)
{
    for (size_t i = 0; i < RECENT_TEXTS; i++)
        if (all->recent[i].size == size) return &all->recent[i];
    struct recent_text *r = &all->recent[all->recent_next++ % RECENT_TEXTS];
    shared_buf_release(r->shared);
    *r = (struct recent_text){.size = size};
    all->has_recent = true;
    return r;
}

struct push push_of_repeated(struct node *n, struct bytes text)
{
    if (text.size < PUSH_BODY_BYTES_MIN) return push_of(text);
    struct recent_text *r = recent_of_size(n->frontend.pushes, text.size);
    if (r->shared && !bytes_equal(shared_buf_bytes(r->shared), text)) {
        shared_buf_release(r->shared);
        *r = (struct recent_text){.size = text.size};
    }
    if (!r->shared && r->copied_bytes < COPIED_BYTES_MAX) {
        r->copied_bytes += text.size;
        return (struct push){.head = text};
    }
    if (!r->shared) r->shared = shared_buf_copy(text);
    return (struct push){.body = text, .shared = shared_buf_retain(r->shared)};
}

void push_end_iteration(struct node *n)
{
    struct pushes *all = n->frontend.pushes;
    if (!all->has_recent) return;
    all->has_recent = false;
    for (struct recent_text *r = all->recent; r < all->recent + RECENT_TEXTS; r++) {
        if (r->shared && r->shared->refs > 1) {
            all->has_recent = true;
            continue;
        }
        shared_buf_release(r->shared);
        *r = (struct recent_text){};
    }
}

/* ---- clients that lag ---- */

static size_t backlog_bytes(const struct client *c)
{
    return io_conn_backlog(c->conn) + c->replies.buf.size - c->replies.buf_at +
           (c->output.held ? c->output.held->bytes : 0) +
           (c->exec_tail ? shared_queue_size(&c->exec_tail->pushes) : 0);
}

static bool exceeds_its_part(const struct client *c, size_t backlog)
{
    uint64_t all = c->node->config.budget_bytes / BACKLOG_DIVISOR;
    return backlog > IO_OUT_LOW || (backlog * c->node->clients.count > all && all);
}

static bool lags(const struct client *c, size_t backlog)
{
    return exceeds_its_part(c, backlog) && !io_conn_awaits_turn(c->conn);
}

static bool has_lagged_long(const struct client *c)
{
    return c->output.lags_since && c->node->now - c->output.lags_since >= LAG_NS_MAX;
}

/* A lagging subscriber gets time to catch up, unless the memory budget is exceeded: that happens
 * when the messages come from sources that cannot be slowed down. */
static bool must_close(struct client *c, size_t backlog)
{
    struct node *n = c->node;
    if (backlog > SUBSCRIBER_BACKLOG_BYTES_MAX) return true;
    if (!lags(c, backlog)) return c->output.lags_since = 0, false;
    if (!c->output.lags_since) c->output.lags_since = n->now;
    if (has_lagged_long(c)) return !budget_available(n);
    n->frontend.pushes->pacer_id = c->id;
    return n->now > c->output.lags_since && budget_is_exceeded(n);
}

static void close_slow(struct client *c, size_t backlog)
{
    c->node->stats.slow_clients_closed++;
    OBSERVERS_CALL(c->node, dropped_reader, c, backlog);
    client_close_async(c, "it does not read its pushed messages fast enough, and "
                          "the output backlog exceeds the limit");
}

/* `copied_bytes` is the part of the message that may fill buffers which were allocated earlier. */
static inline bool admit(struct client *c, size_t held_bytes, size_t bytes, size_t copied_bytes)
{
    size_t backlog = backlog_bytes(c) + held_bytes;
    if (c->closing) return false;
    if (!exceeds_its_part(c, backlog)) {
        c->output.lags_since = 0;
    } else {
        budget_charge(c->node, copied_bytes);
        if (must_close(c, backlog)) return close_slow(c, backlog), false;
    }
    c->node->stats.net_out += bytes;
    return true;
}

bool push_admit(struct client *c, size_t held_bytes, size_t bytes)
{
    return admit(c, held_bytes, bytes, bytes);
}

static inline bool admit_push(struct client *c, const struct push *p)
{
    size_t bytes = p->head.size + p->body.size;
    return admit(c, 0, bytes, p->shared ? p->head.size : bytes);
}

void push_tick(struct client *c)
{
    if (!c->output.lags_since || c->close_reason) return;
    if (must_close(c, backlog_bytes(c))) close_slow(c, backlog_bytes(c));
}

bool push_must_wait(struct node *n)
{
    struct pushes *all = n->frontend.pushes;
    struct client *c = all->pacer_id ? client_by_id(n, all->pacer_id) : nullptr;
    if (c && !c->closing && !has_lagged_long(c)) {
        if (c->conn->queue && n->io->output_is_behind) return true;
        if (c->output.lags_since && lags(c, backlog_bytes(c)) && !budget_available(n)) return true;
    }
    all->pacer_id = 0;
    return false;
}

/* ---- sending ---- */

static void put_in_queue(struct shared_queue *q, struct push *p)
{
    buf_append_bytes(&q->own, p->head);
    share(p) ? shared_queue_add(q, p->shared) : buf_append_bytes(&q->own, p->body);
}

static void send_body(struct client *c, struct push *p)
{
    if (!share(p)) return buf_append_bytes(io_conn_out(c->conn), p->body);
    shared_queue_add(io_conn_out_queue(c->conn), p->shared);
    if (!has_lagged_long(c)) c->node->frontend.pushes->pacer_id = c->id;
}

/* Sends `messages` after the reply `seq` and the messages that already wait for it. */
static void hold(struct client *c, uint64_t seq, struct shared_queue *messages)
{
    if (!c->output.held) c->output.held = mem_zalloc(sizeof *c->output.held);
    struct held_pushes *held = c->output.held;
    struct shared_queue *q = map_get(&held->by_seq, seq);
    if (!q) map_put(&held->by_seq, seq, q = mem_zalloc(sizeof *q));
    held->bytes += shared_queue_size(messages);
    held->charged_bytes += shared_queue_charge(messages);
    shared_queue_move(q, messages);
}

void push_send_queue(struct client *c, struct shared_queue *messages)
{
    if (c->replies.seq >= c->pushes_after)
        return shared_queue_move(io_conn_out_queue(c->conn), messages);
    client_push(c, (struct bytes){}); /* keeps their place in the reply queue */
    hold(c, c->pushes_after - 1, messages);
}

static void send_later(struct client *c, struct push *p)
{
    struct multi_tail *tail = c->exec_tail;
    struct shared_queue messages = {};
    if (tail && !shared_queue_size(&tail->pushes)) tail->pushes_version = c->version;
    put_in_queue(tail ? &tail->pushes : &messages, p);
    if (!tail) push_send_queue(c, &messages);
}

void push_send(struct client *c, struct push *p)
{
    if (!admit_push(c, p)) return;
    if (c->exec_tail || c->replies.seq < c->pushes_after) {
        send_later(c, p);
    } else {
        buf_append_bytes(io_conn_out(c->conn), p->head);
        if (p->body.size) send_body(c, p);
    }
    if (c->user->bytes_max) c->node->hooks.router->measure_client(c);
}

void push_send_after(struct client *c, uint64_t seq, struct push *p)
{
    struct shared_queue messages = {};
    if (!admit_push(c, p)) return;
    put_in_queue(&messages, p);
    hold(c, seq, &messages);
}

void push_send_text(struct client *c, struct bytes text)
{
    struct push p = push_of_repeated(c->node, text);
    push_send(c, &p);
    push_end(&p);
}

void push_send_reply(struct client *c, struct buf *reply)
{
    struct push p = push_of_repeated(c->node, buf_bytes(reply));
    if (p.shared)
        shared_queue_add(io_conn_out_queue(c->conn), p.shared);
    else
        buf_move(io_conn_out(c->conn), reply);
    push_end(&p);
}

void push_on_reply_sent(struct client *c, uint64_t seq)
{
    struct held_pushes *held = c->output.held;
    struct shared_queue *q = map_remove(&held->by_seq, seq);
    if (!q) return;
    held->bytes -= shared_queue_size(q);
    held->charged_bytes -= shared_queue_charge(q);
    shared_queue_move(io_conn_out_queue(c->conn), q);
    mem_free(q);
    if (!held->by_seq.count) push_client_gone(c);
}

size_t push_held_charge(const struct client *c)
{
    return c->output.held ? c->output.held->charged_bytes : 0;
}

/* ---- setup and teardown ---- */

void push_client_gone(struct client *c)
{
    struct held_pushes *held = c->output.held;
    uint64_t seq;
    void *q;
    if (!held) return;
    for (size_t at = 0; map_next(&held->by_seq, &at, &seq, &q);) {
        shared_queue_deinit(q);
        mem_free(q);
    }
    map_deinit(&held->by_seq);
    mem_free(held);
    c->output.held = nullptr;
}

void push_init(struct node *n)
{
    n->frontend.pushes = mem_zalloc(sizeof *n->frontend.pushes);
}

void push_free(struct node *n)
{
    for (size_t i = 0; i < RECENT_TEXTS; i++)
        shared_buf_release(n->frontend.pushes->recent[i].shared);
    mem_free(n->frontend.pushes);
}
