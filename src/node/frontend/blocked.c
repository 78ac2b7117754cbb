/* Clients that are blocked on keys by BLPOP and similar commands (redis/command/blocking.h).
 *
 * Only the node that a client is connected to knows that the client is blocked, on which keys, and
 * until when. If a blocking command replies nil, that node keeps the request and sends SYNOD AWAIT
 * to the leaders of its keys. A leader replies once a key is ready; this reply is the wake-up. The
 * node then runs the command again as usual. If another client was faster, the request waits again
 * and keeps its place in the order.
 *
 * SYNOD AWAIT changes nothing, so it is resent to a new leader like any read. The client therefore
 * notices no failover, move or split. Nil says that the keys were empty, so it is sent only if
 * their leaders have reported that. A client that gets no such report, or whose node is cut off,
 * loses its connection instead, and can try another node.
 *
 * A leader wakes one waiter at a time. A woken request may leave the data unused, because its
 * client disconnected, it timed out or another group was first. It then passes the wake-up on with
 * SYNOD PASS. If a leader loses its connection to a node that should have done so, it rechecks all
 * waiters.
 *
 * A client that has closed or half-closed its connection must not take an item. The end of the
 * stream may be delivered after the wake-up, so the socket is probed just before the command is
 * evaluated, forwarded or committed (blocked_is_abandoned). An abandoned command closes its
 * connection without a reply, and the commands behind it do not run, as in Redis. A command that
 * has already taken an item still gets its reply, because a half-closed client can read it.
 *
 * A command with an idempotency token stores nothing until it gets data or times out. See "Blocking
 * commands" in src/features/tokens/README.md. */
#include "node/frontend/frontend.h"
#include "node/cluster/cluster.h"
#include "node/core/rtt.h"
#include "node/router/timeout.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "redis/command/blocking.h"
#include "redis/command/notify.h"
#include "redis/command/idempotency.h"

#define RETRY_DELAY_NS   (20 * MS)  /* before resending a SYNOD AWAIT that failed */
#define PROBE_TIMEOUT_NS (200 * MS) /* a group that has not replied by then counts as empty */
/* a client that is served this quickly has not really waited */
#define IMMEDIATE_NS (20 * MS)
/* after this, a command counts as blocked regardless of the cause */
#define FIRST_TRY_NS (200 * MS)
/* how often a blocked XREADGROUP with CLAIM looks for entries that have become idle */
#define CLAIM_INTERVAL_NS   (250 * MS)
#define TOKEN_CHECK_NS      (1000 * MS) /* how often a waiting command looks for its token */
#define STREAM_ID_BYTES_MAX 44          /* a stream id as text, "ms-seq" */

/* The time since a command's timeout counts toward the deadline for storing its nil, up to this. */
#define LATE_NS_MAX (DEADLINE_BUDGET_NS - 2 * DEADLINE_ATTEMPT_NS)

struct group_wait { /* the SYNOD AWAIT for one group */
    struct blocked *b;
    uint32_t group;
    struct request *r; /* NULL once the reply has arrived, or if it could not be sent */
    uint64_t epoch;    /* node->leader_epoch when it was sent */
    bool replied;      /* the group has replied to a probe; if `ready` is set, `key` has data */
    struct buf key;
    bool ready;
};

struct blocked {
    struct timer timer; /* fires at the timeout, or when SYNOD AWAIT must be resent */
    uint64_t deadline;
    struct request *r;
    struct group_wait *waits;
    uint32_t wait_count; /* 0 while the command itself is running */
    bool first_try;      /* its keys have not been checked yet, so a wrong type is an error */
    bool waited;         /* it has blocked, because its keys had nothing */
    bool found_empty;    /* the leaders have reported that none of its keys has data */
    uint64_t cut_off_at; /* since when its node has been cut off from a leader; 0 if it is not */
    bool probing;        /* the pending SYNOD AWAITs are probes, to which groups reply at once */
    bool needs_probe;    /* the next SYNOD AWAITs must be probes, because a key may have data */
    /* the arguments while the command runs on a single key; otherwise NULL */
    struct bytes *narrowed_args;
    struct cmd_args original_args; /* the arguments to restore afterwards */
    bool woken; /* woken by the group `woken_by_group`, which woke no other waiter for that data */
    bool finished; /* the reply is final */
    /* CLIENT UNBLOCK arrived while the command ran; finish at the next nil */
    bool unblock_pending;
    const char *unblock_error; /* the error to finish with then, or NULL for nil */
    bool counted;              /* included in node->clients.blocked_count */
    uint32_t woken_by_group;
    /* by argument index, the stream ids that replace a $; NULL if none does */
    char (*stream_ids)[STREAM_ID_BYTES_MAX];
    struct timer token_timer;
    struct request *token_check; /* the pending SYNOD AWAIT for the command's token, or NULL */
};

static bool has_token(const struct request *r)
{
    return r->command->kind == CMD_IS_ONCE;
}

/* ---- timer ---- */

static void set_timer(struct blocked *b, uint64_t at)
{
    struct timer_heap *all = &b->r->node->timers;
    timer_cancel(all, &b->timer);
    timer_set(all, &b->timer, at < b->deadline || b->probing ? at : b->deadline);
}

static void on_timer(struct timer *a);

/* ---- clients that disconnect ---- */

static bool may_wait(const struct request *r, uint64_t *ms)
{
    return r->client && !r->trace.enabled && !r->client->session &&
           blocking_timeout(r->command, &r->args, ms);
}

/* Returns the time from which a disconnect cancels the command. The first try is exempt: a client
 * may send BLPOP, half-close, and read an item that was already there. */
static uint64_t abandoned_from(const struct request *r)
{
    if (r->frontend.blocked && r->frontend.blocked->waited) return r->arrived_at;
    return r->arrived_at + FIRST_TRY_NS + node_cluster_allowance(r->node);
}

bool blocked_is_abandoned(const struct request *r)
{
    uint64_t ms;
    return may_wait(r, &ms) && r->node->now >= abandoned_from(r) &&
           io_conn_has_ended(r->client->conn);
}

/* Closes the connection instead of sending this request's reply (see closes_on_failure in
 * client.c). */
static void close_without_reply(struct request *r)
{
    request_set_error(r, FAILURE_POP_ABANDONED);
    r->client->closing = true;
}

/* If the client has disconnected, sets the timer for when the command counts as abandoned. A probe
 * keeps its own, short timeout. */
static void cancel_if_ended(struct blocked *b)
{
    struct request *r = b->r;
    if (!r->client->conn->ended || (b->wait_count && b->probing)) return;
    timer_cancel(&r->node->timers, &b->timer);
    timer_set(&r->node->timers, &b->timer, abandoned_from(r));
}

/* ---- sending SYNOD AWAIT ---- */

static uint32_t group_of_key(const struct node *n, struct bytes key)
{
    return n->slot_group[node_slot(n, key)];
}

struct await_args { /* collects the arguments that concern one group */
    const struct node *node;
    uint32_t group;
    struct buf v; /* array of struct bytes */
    bool keys_only, first;
};

static void await_args_add(struct await_args *g, struct bytes arg)
{
    buf_append(&g->v, &arg, sizeof arg);
}

static void await_args_add_item(void *ctx, const struct blocking_item *item)
{
    struct await_args *g = ctx;
    if (group_of_key(g->node, item->key) != g->group) return;
    await_args_add(g, item->key);
    if (g->keys_only) return;
    static const char kinds[] = "lzsgLZSG";
    await_args_add(g, bytes_of(strchr(kinds, g->first ? item->kind - 32 : item->kind), 1));
    await_args_add(g, item->arg);
}

/* Sends the internal command `name` to a group. Its arguments are `first` and the conditions that
 * `r` waits for in that group, or only their keys if `first` is empty. Returns NULL if the group
 * holds none of the keys. */
static struct request *send_to_group(struct request *r, uint32_t group, const char *name,
                                     struct bytes first)
{
    struct await_args g = {.node = r->node,
                           .group = group,
                           .keys_only = !first.size,
                           .first = r->frontend.blocked->first_try};
    uint32_t head = first.size > 0;
    if (head) await_args_add(&g, first);
    blocking_items(r->command, &r->args, await_args_add_item, &g);
    struct router_command c = {name, (struct bytes *)(void *)g.v.data,
                               (uint32_t)(g.v.size / sizeof first), .db = r->caller.db,
                               .follow_epoch = r->caller.follow_epoch};
    struct request *q =
        c.count > head ? router_send_to_slot(r->node, node_slot(r->node, c.arg[head]), &c) : NULL;
    buf_deinit(&g.v);
    return q;
}

static void on_await_reply(void *ctx, struct parsed_reply got);

static void find_unresolved_id(void *ctx, const struct blocking_item *item)
{
    *(bool *)ctx |= item->kind == 's' && bytes_equal(item->arg, BYTES("$"));
}

/* Counts the client in blocked_clients once it cannot miss new data: it is not probing, and every $
 * has been resolved. */
static void count_as_blocked(struct blocked *b)
{
    bool unknown = false;
    blocking_items(b->r->command, &b->r->args, find_unresolved_id, &unknown);
    if (b->probing || b->counted || unknown) return;
    b->counted = true;
    b->r->node->clients.blocked_count++;
}

static void send_await(struct blocked *b, struct group_wait *w)
{
    w->epoch = b->r->node->leader_epoch;
    struct buf waited = {0};
    buf_u64(&waited, b->probing ? AWAIT_NOW : 0); /* key_wait_set_age fills in the time waited */
    w->r = send_to_group(b->r, w->group, "synod|await", buf_bytes(&waited));
    buf_deinit(&waited);
    if (!w->r) { /* the cluster map has just changed */
        set_timer(b, b->r->node->now + RETRY_DELAY_NS);
        return;
    }
    w->r->deadline = DEADLINE_NEVER;
    request_set_parked(w->r, true);
    w->r->callback.done = on_await_reply;
    w->r->callback.ctx = w;
    if (!b->probing) w->r->key_wait.blocked_since = b->r->arrived_at;
}

static void add_group(void *ctx, const struct blocking_item *item)
{
    struct blocked *b = ctx;
    uint32_t group = group_of_key(b->r->node, item->key);
    for (uint32_t i = 0; i < b->wait_count; i++)
        if (b->waits[i].group == group) return;
    b->waits = mem_realloc(b->waits, (b->wait_count + 1) * sizeof *b->waits);
    b->waits[b->wait_count++] = (struct group_wait){.b = b, .group = group};
}

/* Returns true if the command pops from the first ready one of its keys, so that it can be
 * rewritten for a single key. A token is bound to the arguments, so only the leader can rewrite
 * its command. */
static bool may_narrow(const struct command *c)
{
    return (c->blocks_on == 'l' || c->blocks_on == 'z') && c->last != 2;
}

/* Returns true for XREADGROUP with CLAIM. No write marks the moment at which a pending entry has
 * been idle long enough, so the command runs again at intervals. */
static bool polls(const struct request *r)
{
    struct stream_read_shape s;
    struct cmd_args a;
    return idempotency_unwrap(r->command, &r->args, &a)->blocks_on == 'g' &&
           stream_read_shape(&a, &s) && s.claims;
}

static void check_token_later(struct blocked *b)
{
    timer_set(&b->r->node->timers, &b->token_timer, b->r->node->now + TOKEN_CHECK_NS);
}

static void send_awaits(struct blocked *b)
{
    ASSERT(!b->wait_count);
    blocking_items(b->r->command, &b->r->args, add_group, b);
    b->probing = b->needs_probe;
    b->needs_probe = false;
    b->waited |= !b->probing;
    uint64_t now = b->r->node->now;
    set_timer(b, b->probing    ? now + PROBE_TIMEOUT_NS + node_cluster_allowance(b->r->node)
                 : polls(b->r) ? now + CLAIM_INTERVAL_NS
                               : b->deadline);
    for (uint32_t i = 0; i < b->wait_count; i++) send_await(b, &b->waits[i]);
    if (has_token(b->r)) check_token_later(b);
    count_as_blocked(b);
    cancel_if_ended(b);
}

/* Cancels a SYNOD AWAIT whose reply is no longer needed. */
static void cancel_await(struct request *q)
{
    q->callback.done = NULL;
    q->abandoned = true;
    if (q->state == REQUEST_FORWARDED) {
        credit_cancel(q, false);
        request_free(q);
    } else if (q->state == REQUEST_WAITING) {
        key_wait_end(q);
        request_wake(q);
    }
}

static void pass_wakeup(struct request *r, uint32_t group)
{
    (void)send_to_group(r, group, "synod|pass", (struct bytes){0});
}

/* Cancels all SYNOD AWAITs of the request. A group may already have sent a wake-up, so each one is
 * sent SYNOD PASS. */
static void stop_waiting(struct blocked *b)
{
    struct request *r = b->r;
    r->node->clients.blocked_count -= b->counted;
    b->counted = false;
    for (uint32_t i = 0; i < b->wait_count; i++) {
        buf_deinit(&b->waits[i].key);
        if (!b->waits[i].r) continue;
        cancel_await(b->waits[i].r);
        if (!b->probing) pass_wakeup(r, b->waits[i].group);
    }
    mem_free(b->waits);
    b->waits = NULL;
    b->wait_count = 0;
    if (b->token_check) cancel_await(b->token_check);
    b->token_check = NULL;
    timer_cancel(&r->node->timers, &b->token_timer);
    timer_cancel(&b->r->node->timers, &b->timer);
}

/* ---- handling replies ---- */

struct ids {
    struct blocked *b;
    uint32_t group;
    struct reader in;
};

static void resolve_stream_id(void *ctx, const struct blocking_item *item)
{
    struct ids *ids = ctx;
    struct request *r = ids->b->r;
    bool is_dollar = item->kind == 's' && bytes_equal(item->arg, BYTES("$"));
    if (!is_dollar || group_of_key(r->node, item->key) != ids->group) return;
    struct bytes id = reader_blob(&ids->in);
    if (id.size == 0 || id.size > STREAM_ID_BYTES_MAX) return;
    if (!ids->b->stream_ids)
        ids->b->stream_ids = mem_zalloc(r->args.count * sizeof *ids->b->stream_ids);
    memcpy(ids->b->stream_ids[item->arg_index], id.data, id.size);
    r->args.v[item->arg_index] = bytes_of(ids->b->stream_ids[item->arg_index], id.size);
}

static void find_key(void *ctx, const struct blocking_item *item)
{
    struct bytes *key = ctx;
    if (bytes_equal(*key, item->key)) *key = item->key;
}

static void narrow(struct blocked *b, struct bytes key)
{
    struct request *r = b->r;
    /* point into the command's own arguments */
    blocking_items(r->command, &r->args, find_key, &key);
    b->original_args = r->args;
    b->narrowed_args = mem_alloc((r->args.count + 1) * sizeof *b->narrowed_args);
    bool may = blocking_narrow(r->command, &b->original_args, key, b->narrowed_args, &r->args);
    ASSERT(may);
}

static void widen(struct blocked *b)
{
    if (!b->narrowed_args) return;
    b->r->args = b->original_args;
    mem_free(b->narrowed_args);
    b->narrowed_args = NULL;
}

/* Runs the command again because `key` is ready. If possible, it runs on that key alone. */
static void retry_command(struct blocked *b, struct bytes key)
{
    struct request *r = b->r;
    /* it must consume the key that woke it, or that wake-up would be lost */
    bool one = may_narrow(r->command);
    SCOPED_BUF copy = {0};
    buf_append_bytes(&copy, key); /* stop_waiting may free `key` */
    b->first_try = false;
    r->caller.is_woken = b->woken;
    r->client->expects_to_block =
        r->node->now - r->arrived_at > IMMEDIATE_NS + node_cluster_allowance(r->node);
    stop_waiting(b);
    if (one) narrow(b, buf_bytes(&copy));
    if (has_token(r)) r->command = idempotency_wrap_blocking(TRY_WOKEN, r->args.v);
    cancel_if_ended(b);
    dispatch_retry(r, r->node->now);
}

struct choice {
    const struct blocked *b;
    struct bytes key;
    bool found;
};

static void choose(void *ctx, const struct blocking_item *item)
{
    struct choice *c = ctx;
    for (uint32_t i = 0; i < c->b->wait_count && !c->found; i++) {
        const struct group_wait *w = &c->b->waits[i];
        if (!w->ready || !bytes_equal(buf_bytes(&w->key), item->key)) continue;
        c->found = true;
        c->key = item->key;
    }
}

static bool all_probes_replied(const struct blocked *b)
{
    for (uint32_t i = 0; i < b->wait_count; i++)
        if (!b->waits[i].replied) return false;
    return true;
}

static void set_error_reply(struct request *r, const char *error)
{
    if (!error) return; /* keep the nil reply */
    struct reply out = request_clear_reply(r);
    reply_error(&out, error);
}

static void finish(struct blocked *b)
{
    stop_waiting(b);
    b->finished = true;
    if (b->r->client->conn->ended) close_without_reply(b->r);
    if (has_token(b->r) && !b->r->failure.why) {
        /* Without a stored nil, a delayed copy could take an item that no client receives. */
        b->r->command = idempotency_wrap_blocking(TRY_LAST, b->r->args.v);
        uint64_t now = b->r->node->now, late_ns = now > b->deadline ? now - b->deadline : 0;
        return dispatch_retry(b->r, now - (late_ns < LATE_NS_MAX ? late_ns : LATE_NS_MAX));
    }
    if (failure_outcome(b->r->failure.why) < OUTCOME_DROPPED)
        client_restart_timing(b->r->client, b->r);
    request_done(b->r); /* the reply is still the nil of the last try */
}

/* Returns true if a command that has timed out at `until` may no longer wait for its leaders. */
static bool is_overdue(const struct request *r, uint64_t until)
{
    return r->node->now >= until && r->node->now - until >= DEADLINE_BUDGET_NS;
}

/* Ends a probe once all groups have replied or timed out. However short the client's timeout is,
 * nil is sent only after every group has reported no data. */
static void end_probe(struct blocked *b)
{
    uint64_t now = b->r->node->now;
    struct choice c = {.b = b};
    blocking_items(b->r->command, &b->r->args, choose, &c);
    b->found_empty |= !c.found && all_probes_replied(b);
    if (c.found) {
        retry_command(b, c.key);
    } else if (now < b->deadline) {
        b->first_try &= !all_probes_replied(b);
        stop_waiting(b);
        send_awaits(b);
    } else if (all_probes_replied(b) ||
               (b->found_empty && now > b->r->arrived_at + DEADLINE_BUDGET_NS)) {
        finish(b);
    } else if (is_overdue(b->r, b->deadline)) {
        request_set_error(b->r, FAILURE_NO_LEADER);
        finish(b);
    } else {
        set_timer(b, now + PROBE_TIMEOUT_NS + node_cluster_allowance(b->r->node));
        for (uint32_t i = 0; i < b->wait_count; i++)
            if (!b->waits[i].r && !b->waits[i].replied) send_await(b, &b->waits[i]);
    }
}

static void on_await_reply(void *ctx, struct parsed_reply got)
{
    struct group_wait *w = ctx;
    struct blocked *b = w->b;
    struct parsed_reply ids;
    w->r = NULL;
    if (reply_parse_next(&got, &ids)) {
        if (w->epoch != b->r->node->leader_epoch) { /* the ids may now belong to other streams */
            stop_waiting(b);
            send_awaits(b);
            return;
        }
        struct ids in = {b, w->group, reader_of(ids.bytes)};
        blocking_items(b->r->command, &b->r->args, resolve_stream_id, &in);
        send_await(b, w);
        count_as_blocked(b);
    } else if (got.failure) { /* usually because the cluster map has changed */
        set_timer(b, b->r->node->now + RETRY_DELAY_NS);
    } else if (b->probing) {
        w->replied = true;
        w->ready = got.type == REPLY_TYPE_STRING;
        if (w->ready) buf_append_bytes(&w->key, got.bytes);
        if (all_probes_replied(b)) end_probe(b);
    } else {
        b->woken = true;
        b->woken_by_group = w->group;
        retry_command(b, got.bytes);
    }
}

/* ---- other copies of a command with a token ---- */

static void on_token_reply(void *ctx, struct parsed_reply got)
{
    struct blocked *b = ctx;
    b->token_check = NULL;
    got.type == REPLY_TYPE_STRING ? retry_command(b, got.bytes) : check_token_later(b);
}

/* If a copy on another connection has taken the item, no write may ever wake this one. */
static void on_token_timer(struct timer *t)
{
    struct blocked *b = LIST_OF(t, struct blocked, token_timer);
    struct request *r = b->r;
    struct cmd_args a;
    uint64_t at_once = AWAIT_NOW;
    struct bytes arg[] = {bytes_of(&at_once, sizeof at_once), {0}, BYTES("t"), r->args.v[2]};
    const struct command *cmd = idempotency_unwrap(r->command, &r->args, &a);
    (void)idempotency_smallest_key(cmd, &a, &arg[1]);
    struct router_command c = {"synod|await", arg, 4, .db = r->caller.db,
                               .follow_epoch = r->caller.follow_epoch};
    b->token_check = router_send_to_slot(r->node, node_slot(r->node, arg[1]), &c);
    if (!b->token_check) return check_token_later(b);
    b->token_check->callback.done = on_token_reply;
    b->token_check->callback.ctx = b;
}

/* ---- starting and ending a wait ---- */

static struct blocked *blocked_new(struct request *r)
{
    struct blocked *b = mem_zalloc(sizeof *b);
    b->r = r;
    b->timer.fire = on_timer;
    b->token_timer.fire = on_token_timer;
    return b;
}

/* Blocks the request. `needs_probe` is true if a key may already have data. */
static void start_waiting(struct request *r, uint64_t until, bool needs_probe)
{
    r->frontend.blocked->needs_probe = needs_probe;
    r->client->expects_to_block = true;
    r->frontend.blocked->deadline = until;
    request_set_state(r, REQUEST_RUNNING);
    r->deadline = DEADLINE_NEVER;
    request_set_parked(r, true);
    send_awaits(r->frontend.blocked);
}

static uint64_t deadline_of(const struct request *r, uint64_t ms)
{
    return ms && ms < INT64_MAX / MS ? r->arrived_at + ms * MS : UINT64_MAX;
}

/* If a key changed to another type during the wait, replaces the WRONGTYPE error with nil and
 * returns true. A blocked client treats such a key as missing. */
static bool wrongtype_to_nil(struct request *r)
{
    const struct blocked *b = r->frontend.blocked;
    bool other = b && b->woken && may_narrow(r->command) && r->failure.why == FAILURE_WRONGTYPE;
    if (!other) return false;
    struct reply out = request_clear_reply(r);
    reply_nil_array(&out);
    return true;
}

/* If the command did nothing because of a transient error, replaces the error with nil and returns
 * true, so that the client goes on waiting. */
static bool transient_error_to_nil(struct request *r)
{
    if (!failure_is_transient(r->failure.why)) return false;

    struct reply out = request_clear_reply(r);
    reply_nil_array(&out);
    return true;
}

/* Returns true if the try has found no data. With a token, such a try replies 0, because a nil is a
 * stored reply and is final. */
static bool found_nothing(struct request *r)
{
    if (has_token(r)) return request_result(r).type == REPLY_TYPE_INTEGER;
    return wrongtype_to_nil(r) || request_result(r).type == REPLY_TYPE_NIL;
}

static void count_item(void *ctx, const struct blocking_item *item)
{
    (void)item;
    ++*(uint32_t *)ctx;
}

/* Called when the command has a reply. If it was woken, but failed or may have used another key or
 * a stored reply, passes the wake-up on to the next waiter. */
static void pass_unused_wakeup(struct blocked *b, bool nil)
{
    struct request *r = b->r;
    uint32_t keys = 0;
    blocking_items(r->command, &r->args, count_item, &keys);
    if (b->woken && !nil && (keys > 1 || has_token(r) || request_result(r).failure))
        pass_wakeup(r, b->woken_by_group);
    b->woken = false;
}

bool blocked_on_reply(struct request *r)
{
    struct blocked *b = r->frontend.blocked;
    struct client *c = r->client;
    uint64_t ms, now = r->node->now;
    bool all_keys = !b || !b->narrowed_args; /* otherwise nil does not cover the other keys */
    if (b) widen(b);
    if (!may_wait(r, &ms) || (b && b->finished)) return false;
    if (failure_outcome(r->failure.why) == OUTCOME_UNKNOWN)
        return false; /* it may have taken an item */
    if (transient_error_to_nil(r)) {
        all_keys = false;
    } else {
        bool nil = found_nothing(r);
        if (b) pass_unused_wakeup(b, nil);
        if (!nil && !b) c->expects_to_block = false;
        if (!nil) return false;
    }
    if (blocked_is_abandoned(r)) {
        close_without_reply(r);
        return false;
    }
    bool is_unblocked = b && b->unblock_pending;
    if (is_unblocked && (b->unblock_error || !has_token(r))) {
        set_error_reply(r, b->unblock_error);
        return false;
    }
    uint64_t until = is_unblocked ? now : deadline_of(r, ms);
    bool found_empty = all_keys || (b && b->found_empty);
    bool needs_probe = !found_empty || (!all_keys && now < r->arrived_at + DEADLINE_BUDGET_NS);
    if (now >= until && !needs_probe && !has_token(r)) return false; /* a token needs `finish` */
    if (needs_probe && is_overdue(r, until)) return request_set_error(r, FAILURE_NO_LEADER), false;
    if (!b) b = r->frontend.blocked = blocked_new(r);
    b->found_empty = found_empty;
    start_waiting(r, until, needs_probe);
    return true;
}

static enum view_result no_key(void *ctx, struct bytes key, struct bytes *value)
{
    (void)ctx;
    (void)key;
    (void)value;
    return VIEW_ABSENT;
}

static enum view_result no_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                 view_each *each, void *each_ctx)
{
    (void)ctx;
    (void)lo;
    (void)hi;
    (void)reverse;
    (void)each;
    (void)each_ctx;
    return VIEW_ABSENT;
}

/* Runs the command on an empty database to validate its arguments, and returns true if it replies
 * nil. That excludes XREADGROUP, which must run before it waits, because it records its consumer.
 */
static bool replies_nil_when_empty(struct node *n, const struct command *cmd,
                                   const struct cmd_args *a, uint8_t version, struct buf *out)
{
    static const struct view_source nothing = {.get = no_key, .range = no_range};
    struct reply reply = {out, version};
    view_begin(&n->view, &nothing, 0, 0, 1, 0, SLOT_COUNT);
    n->view.containment = n->config.containment;
    command_run(cmd, &n->view, a, &reply);
    return reply_parse(buf_bytes(out)).type == REPLY_TYPE_NIL;
}

bool blocked_wait_first(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    uint64_t ms;
    SCOPED_BUF nil = {0};
    bool waits = !c->session && cmd->kind != CMD_IS_ONCE && blocking_timeout(cmd, a, &ms) &&
                 replies_nil_when_empty(c->node, cmd, a, c->version, &nil);
    if (waits) {
        struct request *r = request_new_parent(c, cmd, a);
        buf_append_bytes(&r->reply, buf_bytes(&nil));
        r->frontend.blocked = blocked_new(r);
        r->frontend.blocked->first_try = true;
        start_waiting(r, deadline_of(r, ms), true);
    }
    return waits;
}

bool blocked_is_waiting(const struct request *r)
{
    return r && r->frontend.blocked && r->frontend.blocked->wait_count > 0;
}

bool blocked_unblock(struct client *c, const char *error)
{
    struct request *r = client_holding_request(c);
    struct blocked *b = r ? r->frontend.blocked : NULL;
    if (!b || b->finished) return false;
    if (b->wait_count) {
        set_error_reply(r, error);
        finish(b);
    } else {
        b->unblock_pending = true;
        b->unblock_error = error;
    }
    return true;
}

static bool lacks_leader(const struct blocked *b)
{
    for (uint32_t i = 0; i < b->wait_count; i++) {
        const struct request *q = b->waits[i].r;
        if (q && q->state == REQUEST_WAITING && request_timeout_cause(q) == TIMEOUT_NO_LEADER)
            return true;
    }
    return false;
}

void blocked_end_if_cut_off(struct client *c)
{
    struct request *r = client_holding_request(c);
    if (!blocked_is_waiting(r)) return;
    struct blocked *b = r->frontend.blocked;
    bool is_cut_off = lacks_leader(b) && !ring_is_confirmed(c->node);
    if (!is_cut_off || !b->cut_off_at) b->cut_off_at = is_cut_off ? c->node->now : 0;
    if (!is_cut_off || !is_overdue(r, b->cut_off_at)) return;
    request_set_error(r, FAILURE_NO_LEADER);
    finish(b);
}

void blocked_client_ended(struct client *c)
{
    struct request *r = client_holding_request(c);
    uint64_t ms;
    if (!r || !may_wait(r, &ms)) return;
    if (!r->frontend.blocked) r->frontend.blocked = blocked_new(r);
    cancel_if_ended(r->frontend.blocked);
}

static void on_timer(struct timer *a)
{
    struct blocked *b = LIST_OF(a, struct blocked, timer);
    bool is_due = b->r->node->now >= b->deadline;
    if (!b->wait_count) { /* set by cancel_if_ended while the command itself is in flight */
        if (b->r->state == REQUEST_FORWARDED) credit_cancel(b->r, false);
    } else if (b->probing) {
        end_probe(b);
    } else if ((is_due && b->found_empty) || b->r->client->conn->ended) {
        finish(b);
    } else if (polls(b->r)) {
        retry_command(b, (struct bytes){0});
    } else {
        b->needs_probe = is_due;
        stop_waiting(b);
        send_awaits(b);
    }
}

void blocked_free(struct request *r)
{
    struct blocked *b = r->frontend.blocked;
    widen(b);
    stop_waiting(b);
    if (b->woken) pass_wakeup(r, b->woken_by_group);
    r->frontend.blocked = NULL;
    mem_free(b->stream_ids);
    mem_free(b);
}
