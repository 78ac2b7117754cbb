/* Commands on their way. A command for a group that is led here is evaluated at once; otherwise it
 * becomes a request: it waits (for a leader, for room, for a block from the disk), or is forwarded
 * to the leader's node, or is spread over all groups.
 *
 * Order. Commands of one client to one group are done in the order in which they came: those
 * forwarded travel one connection and are evaluated as they arrive; one that cannot be evaluated
 * yet stops what comes behind it from the same client (`barrier` here, the group's waiting list at
 * the leader); what came back after a change of leader is sent again one by one, and none before
 * all that is under way to its group came back. */
#include "node/router/request.h"
#include "base/assert.h"
#include "base/crash.h"
#include "base/mem.h"
#include "node/router/last_reply.h"
#include "redis/command/blocking.h"
#include "redis/encoding/string_value.h"
#include "redis/internal/db_snapshot.h"
#include "redis/internal/job.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "redis/internal/participant.h"
#include "redis/command/tables.h"
#include "shard/key_layout.h"

#include <stdio.h>

#define MISSES_MAX                                                                                 \
    12 /* then the reactor itself reads: a value larger than every cache would miss for ever */
#define FETCH_KEYS      1024u
#define REFUSAL_LEAD    (1000 * MS)
#define DEADLINES_EVERY (250 * MS) /* at least: time may stand still for one */
#define DEADLINES_REST  1000u      /* ns, for each request: a look takes a few per cent of that */
#define SPARES_MAX      1024u /* requests that ended serve again: forwarding allocates nothing, */
#define SPARE_BYTES     1024u /* as long as arguments and reply are no larger than this */

/* ---- making and ending ---- */

struct request *request_new(struct node *n)
{
    struct list *spare = list_pop(&n->spare_requests);
    struct request *r = spare ? LIST_OF(spare, struct request, all) : mem_zalloc(sizeof *r);
    if (spare) {
        n->spare_count--;
        memset(r, 0, offsetof(struct request, bytes));
        buf_clear(&r->bytes);
        buf_clear(&r->reply);
    }
    r->node = n;
    r->id = ++n->request_id;
    r->came = n->now;
    r->hold = HOLD_NONE;
    r->room = REPLY_MAX;
    list_init(&r->link);
    list_init(&r->wants);
    list_init(&r->slice.link);
    list_init(&r->behind);
    list_push(&n->requests, &r->all);
    n->request_count++;
    return r;
}

void request_until(struct request *r, uint64_t deadline)
{
    struct node *n = r->node;
    uint64_t at = deadline < n->now + DEADLINES_EVERY ? deadline + 1 : n->now + DEADLINES_EVERY;
    r->deadline = deadline;
    if (!n->deadlines.place) n->deadlines_at = n->now;
    if (!n->deadlines.place || at < n->deadlines.at)
        alarm_set(&n->alarms, &n->deadlines, node_tick(n, at));
}

void request_rests(struct request *r, bool rests)
{
    struct node *n = r->node;
    if (r->rests == rests) return;
    r->rests = rests;
    n->request_count += rests ? -1u : 1u;
    list_remove(&r->all);
    list_push(rests ? &n->resting : &n->requests, &r->all);
    if (!rests) request_until(r, r->deadline);
}

static size_t args_size(const struct cmd_args *a)
{
    size_t size = 0;
    for (uint32_t i = 0; i < a->count; i++) size += a->v[i].size;
    return size;
}

/* The request's own copy of the arguments: an array of slices, and behind it, or if they are large
 * in memory that others may hold too, their bytes. */
void request_take(struct request *r, const struct command *cmd, const struct cmd_args *a,
                  uint8_t version)
{
    size_t size = args_size(a), array = a->count * sizeof *a->v;
    bool large = size > BULK_FROM;
    ASSERT(!r->memory);
    struct bytes *v = (struct bytes *)(void *)buf_reserve(&r->bytes, array + (large ? 0 : size));
    if (large) r->memory = value_room(size);
    uint8_t *at = large ? r->memory->data : r->bytes.data + array;
    for (uint32_t i = 0; i < a->count; i++) {
        v[i] = bytes_of(at, a->v[i].size);
        if (a->v[i].size) memcpy(at, a->v[i].data, a->v[i].size);
        at += a->v[i].size;
    }
    r->args = (struct cmd_args){v, a->count};
    r->command = cmd;
    r->version = version;
    r->writes = (cmd->flags & CMD_WRITE) != 0;
    request_until(r, r->node->now + REQUEST_DEADLINE);
    if (r->client) client_hold_bytes(r->client, r, array + size);
}

struct request *request_parent(struct client *c, const struct command *cmd,
                               const struct cmd_args *a)
{
    struct request *r = client_request(c);
    if (c->async == 1) c->async_epoch = c->node->leader_epoch;
    request_take(r, cmd, a, c->version);
    r->group = UINT32_MAX;
    r->state = REQUEST_RUNNING;
    c->barrier = r;
    return r;
}

/* Its answer, should one come, is for nobody. */
static void unmap(struct request *r)
{
    if (!r->mapped) return;
    map_remove(&r->node->requests_by_id, r->id);
    r->mapped = false;
    room_settle(r);
}

void request_notices(struct request *r, struct bytes notices)
{
    buf_clear(&r->notices);
    if (!notices.size) return;
    buf_append_bytes(&r->notices, notices);
    if (r->client) client_hold_bytes(r->client, r, notices.size);
}

/* A client's requests end in their order, as their answers leave: so that is the order of what it
 * publishes, and who hears of it finds all that it wrote before. */
static void publish(struct request *r)
{
    if (r->state == REQUEST_DONE) buf_append_bytes(&r->node->notices, buf_bytes(&r->notices));
    slice_spend(r->node, 0, r->notices.size);
    buf_deinit(&r->notices);
}

static void request_end(struct request *r)
{
    buf_deinit(&r->bytes);
    buf_deinit(&r->reply);
    mem_free(r);
}

void request_free(struct request *r)
{
    if (r->notices.data) publish(r);
    trace_end(r->timeline);
    if (r->waiter) waits_drop(&r->node->group[r->group]->waits, r->waiter);
    if (r->blocked) r->node->call->ends(r);
    order_passes(r);
    lock_order_leave(&r->claim);
    away_free(r);
    ahead_free(r);
    value_release(r->memory);
    list_remove(&r->all);
    r->node->request_count -= !r->rests;
    list_remove(&r->link);
    list_remove(&r->slice.link);
    unmap(r);
    buf_deinit(&r->fetch.lo);
    buf_deinit(&r->fetch.hi);
    buf_deinit(&r->fetch.more);
    struct node *n = r->node;
    bool large = r->bytes.capacity > SPARE_BYTES || r->reply.capacity > SPARE_BYTES;
    if (large || n->spare_count >= SPARES_MAX) {
        request_end(r);
    } else {
        list_push_front(&n->spare_requests, &r->all);
        n->spare_count++;
    }
}

/* A group's waiting list may hold requests of the same asker behind this one; a parent's children
 * are in many. */
void request_nudge(struct request *r)
{
    struct node *n = r->node;
    if (r->keeper) return alarm_set(&n->alarms, r->keeper, n->now);
    if (r->group < n->group_count)
        group_signal(n->group[r->group], r->gone ? CAUSE_ANY : CAUSE_TURN | CAUSE_READER);
    for (uint32_t g = 0; r->children && g < n->group_count; g++)
        group_signal(n->group[g], CAUSE_ANY);
}

void request_nudge_line(const struct client *c)
{
    for (uint32_t i = 0; c && c->barrier && i < c->answer_count; i++) {
        struct request *r = client_answer_at(c, i)->request;
        if (r && r->state != REQUEST_DONE) return request_nudge(r);
    }
}

/* The client's barrier is gone: the next of its requests that waits becomes it, so that nothing new
 * overtakes them. */
static void barrier_next(struct client *c)
{
    struct request *next = NULL;
    for (uint32_t i = 0; c->async > 1 && i < c->answer_count && !next; i++) {
        struct request *o = client_answer_at(c, i)->request;
        if (o && o->state == REQUEST_WAITING) next = o;
    }
    if (next)
        c->barrier = next;
    else
        client_unblock(c);
}

/* What is read of a traced reply goes to the client as an array of lines and the command's own
 * reply, or to the coordinator apart. `wire` is text and reply as above. */
void trace_reply(struct request *r, struct bytes wire)
{
    struct node *n = r->node;
    struct buf whole = {0}, text = {0};
    struct reader in = reader_of(wire);
    struct bytes report = reader_take(&in, reader_u32(&in)),
                 reply = bytes_of(in.at, reader_left(&in));
    const struct group *g = n->group[r->group];

    if (in.bad) reply = wire, report = (struct bytes){0}; /* an error, sent as it is */
    if (r->report) {
        buf_append_bytes(r->report, report);
        buf_append_bytes(&r->reply, reply);
        return;
    }
    buf_printf(&text, "hash: slot %u, group %u (slots %u-%u)\n", r->slot, r->group, g->slot_lo,
               g->slot_hi - 1);
    buf_printf(&text, "route: asked node %u, leader node %u%s\n", n->identity.node,
               group_leader_node(g), group_leader_node(g) == n->identity.node ? "" : ", forwarded");
    buf_append_bytes(&text, report);
    buf_printf(&text, "total at node %u: %.1f us\n", n->identity.node,
               (double)(io_now(n->io) - r->began) / 1000.0);
    trace_put_lines(&(struct reply){&whole, r->version}, buf_bytes(&text), reply);
    buf_deinit(&text);
    buf_deinit(&r->reply);
    r->reply = whole;
}

/* A traced reply carries the leader's report in front (trace.c). */
static void wrap_traced(struct request *r)
{
    struct buf report = {0}, whole = {0};
    if (r->report) {
        if (r->timeline) trace_report(r->node->group[r->group], r->timeline, r->report);
        return;
    }
    if (r->timeline) trace_report(r->node->group[r->group], r->timeline, &report);
    buf_u32(&whole, (uint32_t)report.size);
    buf_append_bytes(&whole, buf_bytes(&report));
    buf_append_bytes(&whole, buf_bytes(&r->reply));
    buf_deinit(&report);
    if (r->origin) {
        buf_deinit(&r->reply);
        r->reply = whole;
    } else {
        trace_reply(r, buf_bytes(&whole));
        buf_deinit(&whole);
    }
}

/* That this try was refused says nothing of the one before. */
static void keep_doubt(struct request *r)
{
    if (request_outcome(r).status == OUTCOME_DONE) return;
    buf_clear(&r->reply);
    reply_error(&(struct reply){&r->reply, r->version}, TEXT_UNKNOWN);
    r->refused = false;
}

void request_done(struct request *r)
{
    struct node *n = r->node;
    ASSERT(r->state != REQUEST_FETCHING && r->state != REQUEST_DONE);
    if (r->doubt) keep_doubt(r);
    if (r->command->flags & CMD_LIBRARY && r->writes) n->scripts.changed_at = n->now;
    if (r->traced && r->state != REQUEST_FORWARDED) wrap_traced(r);
    r->state = REQUEST_DONE;
    if (r->away) away_free(r);
    lock_order_leave(&r->claim);
    order_passes(r);
    list_remove(&r->link);
    list_remove(&r->slice.link);
    unmap(r);
    if (r->client && n->call->keeps(r)) return;
    request_nudge(r);
    if (r->upto) *r->upto = r->hold.upto;
    if (r->parent) {
        spread_child_done(r->parent, r);
        request_free(r);
    } else if (r->origin) {
        if (r->origin_conn)
            peer_put_reply(n->peers[r->origin],
                           &(struct wire_reply){.id = r->origin_id,
                                                .status = WIRE_DONE,
                                                .upto = r->hold.upto,
                                                .reply = buf_bytes(&r->reply),
                                                .notices = buf_bytes(&r->notices)});
        if (r->origin_conn) buf_clear(&r->notices);
        request_free(r);
    } else if (r->done) {
        r->done(r->done_ctx, request_outcome(r));
        request_free(r);
    } else if (r->client) {
        if (list_empty(&r->client->waiting)) list_push(&n->waiting, &r->client->waiting);
        n->advanced = true;
        client_reserve(r, r->reply.size);
        if (r->client->barrier == r) barrier_next(r->client);
        request_nudge_line(r->client);
    } else {
        request_free(r);
    }
}

/* Only for what was certainly not done (request_status has the other case). */
static void request_error(struct request *r, const char *text)
{
    r->refused = true;
    buf_clear(&r->reply);
    reply_error(&(struct reply){&r->reply, r->version}, text);
    request_done(r);
}

static bool is_for_client(const struct request *r);

static void give_up(struct request *r)
{
    enum timeout_cause cause = request_timeout_cause(r);
    if (is_for_client(r) && !txn_is(r->command)) timeout_count(r->node, cause);
    r->given_up = true;
    request_error(r, timeout_text(cause));
}

/* Nothing new of its client is done before this is settled. */
static void wait_again(struct request *r)
{
    ASSERT(r->group < r->node->group_count);
    buf_clear(&r->notices);
    request_wait(r, r->node->group[r->group]);
    r->cause = CAUSE_LEADER; /* another one, or the same after a tick */
    if (r->client && !r->client->barrier) r->client->barrier = r;
    request_nudge_line(r->client);
}

bool request_asks_again(struct request *r)
{
    if (r->command->kind != CMD_IS_ONCE || r->gone || r->node->now >= r->deadline) return false;
    r->doubt = true;
    return true;
}

/* `text` is the error for a requester on this node; a peer gets only the status. */
static void end_with_status(struct request *r, enum wire_status status, const char *text)
{
    if (!MUTANT(MUTANT_NOTICE_UNDONE)) buf_clear(&r->notices);
    if (r->origin) {
        if (r->origin_conn)
            peer_put_reply(r->node->peers[r->origin],
                           &(struct wire_reply){.id = r->origin_id, .status = (uint8_t)status});
        request_nudge(r);
        request_free(r);
        return;
    }
    if (status == WIRE_UNKNOWN && request_asks_again(r)) {
        wait_again(r);
        return;
    }
    r->node->stats.not_done += status != WIRE_UNKNOWN;
    buf_clear(&r->reply);
    reply_error(&(struct reply){&r->reply, r->version}, text);
    r->unknown = status == WIRE_UNKNOWN;
    r->refused = !r->unknown;
    r->given_up = true;
    request_done(r);
}

void request_status(struct request *r, enum wire_status status)
{
    end_with_status(r, status, status == WIRE_UNKNOWN ? TEXT_UNKNOWN : TEXT_NOT_DONE);
}

/* Frees a request that is `gone` and was not evaluated. The node that called off a blocking command
 * keeps a half-closed connection open until it knows whether an item was taken. */
static void request_drop(struct request *r)
{
    r->origin && r->command->awaits ? request_status(r, WIRE_NOT_DONE) : request_free(r);
}

/* ---- evaluating ---- */

static void request_fetched(void *ctx, struct space_fetch *f);

static void want_key(void *ctx, struct bytes key)
{
    struct request *r = ctx;
    struct buf meta = {0};
    keys_meta(&meta, slot_of(key), r->db, key);
    buf_blob(&r->fetch.more, buf_bytes(&meta));
    buf_deinit(&meta);
}

static void want_item(void *ctx, enum lock_mode mode, struct bytes key)
{
    if (mode < LOCK_RECORD) want_key(ctx, key);
}

/* Who misses one of many keys will miss others: they are fetched in one go. */
static void want_more(struct request *r)
{
    buf_clear(&r->fetch.more);
    if (r->misses > 1 || seat_may_read_away(r->command) ||
        (r->args.count < 8 && !txn_is(r->command)))
        return;
    if (r->command->kind == CMD_IS_LOCK && locks_items_sound(r->args.v[9]))
        locks_items(r->args.v[9], want_item, r);
    else if (r->command->first)
        (void)command_keys(r->command, &r->args, want_key, r);
}

void request_fetch(struct request *r, struct group *g)
{
    struct view *v = &r->node->view;
    want_more(r);
    r->state = REQUEST_FETCHING;
    buf_clear(&r->fetch.lo);
    buf_clear(&r->fetch.hi);
    buf_append_bytes(&r->fetch.lo, buf_bytes(&v->miss_lo));
    buf_append_bytes(&r->fetch.hi, buf_bytes(&v->miss_hi));
    r->fetch.limit =
        FETCH_KEYS << 2 * (r->misses < 8 ? r->misses
                                         : 8); /* a long range is fetched in few, growing steps */
    r->fetch.reverse = v->miss_reverse;
    r->fetch.done = request_fetched;
    r->fetch.ctx = r;
    space_fetch(g->shard->space, &r->fetch);
}

static bool locks_sooner(const struct request *r, const struct request *other)
{
    return r->command && r->command->kind == CMD_IS_LOCK && other->command &&
           other->command->kind == CMD_IS_LOCK && txn_start(&r->args) < txn_start(&other->args);
}

static enum attempt waits_for(struct request *r, struct group *g, enum cause cause)
{
    if (cause == CAUSE_TURN || cause == CAUSE_READER) lock_order_leave(&r->claim);
    r->cause = (uint8_t)cause;
    g->awaited |= r->cause;
    g->node->stats.lock_conflicts += cause == CAUSE_LOCK;
    return ATTEMPT_WAITS;
}

/* Where a request that must wait stands: in its group's list, in order; a LOCK before those of
 * younger transactions, which it would have to end else, once they have what both want. */
void request_wait(struct request *r, struct group *g)
{
    struct list *before = &g->waiting;
    list_remove(&r->link);
    r->state = REQUEST_WAITING;
    while (before->prev != &g->waiting &&
           locks_sooner(r, LIST_OF(before->prev, struct request, link)))
        before = before->prev;
    list_push(before, &r->link);
    (void)waits_for(r, g, CAUSE_ANY);
    group_busy(g);
}

/* ... and is looked at in this turn. */
void request_start(struct request *r, uint32_t group)
{
    lock_order_leave(&r->claim);
    r->group = group;
    request_wait(r, r->node->group[group]);
    group_signal(r->node->group[group], CAUSE_ANY);
}

/* Something of its client that came later was done, or may be, in the group that it was for. */
static bool later_began(const struct request *r)
{
    const struct client *c = r->client;
    for (uint32_t i = 0; c && i < c->answer_count; i++) {
        const struct request *o = client_answer_at(c, i)->request;
        if (o && o->seq > r->seq && o->group == r->group && o->state != REQUEST_WAITING &&
            !o->refused)
            return true;
    }
    return false;
}

/* A script came to keys of other groups, or a split has parted those of a command, so it becomes a
 * transaction over groups: where its client is. That script begins as one from then on. */
static void went_abroad(struct request *r)
{
    if (r->origin) {
        request_status(r, WIRE_FOREIGN);
        return;
    }
    script_note_abroad(r->node, r->command, &r->args, true);
    if (r->gone)
        request_free(r);
    else if (later_began(r))
        request_error(r, TEXT_OVERTAKEN);
    else
        r->node->call->abroad(r);
}

void request_evaluated(struct request *r)
{
    struct node *n = r->node;
    if (r->timeline) trace_evaluated(n, r->timeline, r->hold.read_seq ? 0 : r->hold.position);
    order_passes(r);
    list_remove(&r->link);
    list_push(&n->remote, &r->link);
    r->state = REQUEST_RUNNING;
    n->advanced = true;
}

/* In a later step: its arguments may still be those of a frame (request_remote). */
static enum attempt goes_away(struct request *r, struct group *g)
{
    r->lengthy = true;
    r->barred = !seat_may_read_away(r->command) && !away_lock(r, g);
    if (r->barred) return waits_for(r, g, CAUSE_LOCK);
    group_signal(g, CAUSE_ANY);
    return ATTEMPT_WAITS;
}

static void request_try(struct request *r, struct group *g);

static void slice_came(struct slice_waiter *w)
{
    struct request *r = LIST_OF(w, struct request, slice);
    request_try(r, r->node->group[r->group]);
}

/* Nothing in its group is signalled: who stands before it there has been tried. */
static enum attempt gives_way(struct request *r, struct group *g)
{
    r->slice.go = slice_came;
    if (list_empty(&r->slice.link)) slice_wait(r->node, &r->slice);
    return waits_for(r, g, CAUSE_LEADER);
}

/* These heed the budget. Of what nodes ask each other only what carries a client's
 * commands, and a LOCK that is answered by rows: an empty one keeps a transaction alive. */
static bool is_for_client(const struct request *r)
{
    const struct command *cmd = r->command;
    if (cmd->kind == CMD_IS_BATCH || cmd->kind == CMD_IS_ONCE) return true;
    if (cmd->kind == CMD_IS_LOCK) return r->args.v[5].size || r->args.v[9].size;
    return !(cmd->flags & (CMD_INTERNAL | CMD_GROUP)) && budget_is_for(cmd);
}

/* What is done in steps, or elsewhere, is cut short already, and must not queue for each step. */
static bool heeds_slice(const struct request *r)
{
    return is_for_client(r) && !r->lengthy && !r->ahead;
}

static enum ran run(struct request *r, struct group *g, bool brief)
{
    const struct made *made = away_made(r);
    uint16_t node = r->client ? r->node->identity.node : r->origin;
    struct run_options o = {.version = r->version,
                            .db = r->db,
                            .block = r->misses >= MISSES_MAX || made,
                            .room = room_now(r),
                            .ticket = r->ticket,
                            .writer =
                                seat_writer(node, r->client ? r->client->id : r->origin_client),
                            .lengthy = r->lengthy,
                            .brief = brief,
                            .made = made,
                            .wait = &r->lock_wait};
    ahead_tell(r, &o);
    buf_clear(&r->reply);
    struct crash_note note = {.on_crash = last_reply_to_request, .ctx = r};
    crash_note_push(&note);
    enum ran ran = seat_run(g, r->command, &r->args, o, &r->reply, &r->hold);
    crash_note_pop(&note);
    if (made) away_free(r);
    return ran;
}

static enum attempt evaluate(struct request *r, struct group *g)
{
    struct node *n = r->node;
    bool brief = slice_is_over(n) && heeds_slice(r);
    enum ran ran = run(r, g, brief);
    if (ran != RAN_MISSED && ran != RAN_LONG && ran != RAN_LOCKED) lock_order_leave(&r->claim);
    switch (ran) {
    case RAN_MISSED:
        if (++r->misses >= MISSES_MAX && seat_may_read_away(r->command)) return goes_away(r, g);
        request_fetch(r, g);
        return ATTEMPT_WAITS;
    case RAN_LONG: return brief ? gives_way(r, g) : goes_away(r, g);
    case RAN_LOCKED:
        lock_order_add_key(g, r->command, &r->args, &n->view, &r->claim);
        r->barred = true;
        return waits_for(r, g, CAUSE_LOCK);
    case RAN_LARGE: room_lacks(r); return ATTEMPT_WAITS;
    case RAN_WAITS: park_begin(r, g); return ATTEMPT_WAITS;
    case RAN_LATER: return ATTEMPT_WAITS;
    case RAN_FOREIGN: went_abroad(r); return ATTEMPT_OVER;
    case RAN_DONE: break;
    }
    if (await_is_word(r->command, buf_bytes(&r->reply))) r->hold = HOLD_NONE;
    if (n->now > r->came && !r->command->awaits && !(r->command->flags & CMD_INTERNAL))
        spans_add(&n->usage.queue, (n->now - r->came) / 1000);
    request_notices(r, buf_bytes(&n->view.notices));
    request_evaluated(r);
    return ATTEMPT_OVER;
}

enum attempt request_evaluate(struct request *r, struct group *g)
{
    struct node *n = r->node;
    if (!list_empty(&r->slice.link) || (!slice_admits(n, r->command) && heeds_slice(r)))
        return gives_way(r, g);
    bool locked = r->away && away_has_locks(r, g);
    r->barred = false;
    r->lock_wait = (struct lock_wait){0};
    if (!group_begins(g) && !txn_answers_sealed(g, r->command))
        return waits_for(r, g, CAUSE_LEADER);
    if (seat_refuses_full(n, r->command, &r->args)) {
        n->stats.refused_full++;
        request_error(r, TEXT_FULL);
        return ATTEMPT_OVER;
    }
    if (is_for_client(r) && !budget_left(n)) {
        n->stats.refused_memory++;
        request_error(r, TEXT_MEMORY);
        return ATTEMPT_OVER;
    }
    if (!group_has_slots_of(g, r)) {
        if (!r->origin)
            return waits_for(r, g, CAUSE_LEADER); /* for the map to say where it is now */
        request_status(r, node_level(n) >= 3 ? WIRE_MOVED : WIRE_NOT_DONE);
        return ATTEMPT_OVER;
    }
    if (r->writes && !group_can_write(g)) return waits_for(r, g, CAUSE_APPLIED);
    if (!locked && !txn_may_run(g, r->command, &r->args, r->came, &r->claim)) {
        r->barred = !txn_is(r->command);
        r->lock_wait = txn_blocking_key(&g->locks, r->command, &r->args);
        return waits_for(r, g, CAUSE_LOCK);
    }
    (void)waits_for(r, g, r->wait_replicas ? CAUSE_REPLICAS : CAUSE_APPLIED);
    if (r->wait_replicas) return wait_evaluate(r, g, n->now >= r->deadline);
    if (!ahead_write(r, g, away_made(r))) return ATTEMPT_WAITS;
    if (r->traced && !r->timeline) r->timeline = trace_begin(g, r->command);
    bool away = locked ? !away_made(r) : r->lengthy && seat_may_read_away(r->command);
    if (!away) return evaluate(r, g);
    if (!locked) lock_order_leave(&r->claim); /* a long read needs its keys no longer */
    r->barred = !away_look(r, g);
    return r->barred ? waits_for(r, g, CAUSE_LOCK) : ATTEMPT_WAITS;
}

static void request_fetched(void *ctx, struct space_fetch *f)
{
    struct request *r = ctx;
    struct node *n = r->node;
    node_begin(n);
    r->state = REQUEST_WAITING;
    if (f->result == ENGINE_E_IO && !rebuild_unread(n->group[r->group])) {
        buf_clear(&r->reply);
        seat_reply_failed(&(struct reply){&r->reply, r->version});
        r->refused = true;
        request_done(r);
        return;
    }
    if (r->gone) {
        request_drop(r);
        return;
    }
    group_signal(n->group[r->group], CAUSE_ANY);
}

/* ---- forwarding ---- */

/* A transaction's parts are in nobody's order: one may wait for locks that another lets go of. Nor
 * are jobs: one must not wait for what another publishes; nor those who wait for keys, nor what is
 * asked of all groups for nobody's client. */
uint64_t request_asker(const struct request *r)
{
    if (r->client) return r->client->id;
    bool alone = txn_is(r->command) || job_is(r->command) || await_is(r->command);
    if (alone) return 1ull << 63 | r->id;
    if (!r->parent) return 0;
    return r->parent->client ? r->parent->client->id : 1ull << 63 | r->id;
}

bool request_forward(struct request *r, struct group *g)
{
    struct node *n = r->node;
    struct bytes v[3];
    char text[24];
    uint16_t leader = group_leader_node(g);
    if (!leader || leader == n->identity.node || !peer_out_large(n, leader)) return false;
    park_note_age(r);

    struct wire_command w = {.id = r->id,
                             .client = request_asker(r),
                             .group = g->id,
                             .slot_lo = r->slot_hi ? r->slot : 0,
                             .slot_hi = r->slot_hi,
                             .version = r->version,
                             .db = r->db,
                             .ticket = MUTANT(MUTANT_TICKET_LOST) ? 0 : r->ticket,
                             .traced = r->traced,
                             .room = r->room,
                             .memory = r->memory,
                             .args = r->args};
    if (r->wait_replicas) {
        wait_arguments(r, v, text);
        w.args = (struct cmd_args){v, 3};
    }
    peer_put_command(n->peers[leader], &w);
    away_free(r);
    list_remove(&r->link);
    list_remove(&r->slice.link);
    list_push(&n->peers[leader]->forwarded, &r->link);
    map_put(&n->requests_by_id, r->id, r);
    r->mapped = true;
    r->sent_to = leader;
    r->state = REQUEST_FORWARDED;
    n->stats.forwarded++;
    return true;
}

/* The map may have moved what it is for since it was sent. */
static bool same_group(const struct request *a, const struct request *b)
{
    const uint32_t *now = a->node->slot_group;
    return (a->keyed ? now[a->slot] : a->group) == (b->keyed ? now[b->slot] : b->group);
}

/* Of what came later only that of its own group is waited for: elsewhere something may wait for
 * room, which it gets once all before it is answered (flow_control.c). Who finds that in its own group
 * comes too late (regains_its_turn). */
bool request_follows(const struct client *c, const struct request *r)
{
    for (uint32_t i = 0; i < c->answer_count; i++) {
        const struct request *o = client_answer_at(c, i)->request;
        if (!o || o == r || o->state == REQUEST_DONE) continue;
        if (o->seq < r->seq) return true;
        bool waits = o->state == REQUEST_WAITING || (o->children && !o->begun);
        if (!waits && same_group(o, r)) return !o->wanted;
    }
    return false;
}

/* Its answer has not left, and nobody is harmed if it is asked for again. */
static bool is_plain_read(const struct request *r)
{
    return r->keyed && seat_may_read_away(r->command) && !r->traced && !r->command->awaits;
}

/* May it be sent again? Not if something of its group that came later was done, or its leader keeps
 * that, to do it when there is room for the reply. What was only read is read again, behind it. */
static bool regains_its_turn(const struct request *r)
{
    const struct client *c = r->client;
    for (int takes_back = 0; takes_back < 2; takes_back++) {
        for (uint32_t i = (uint32_t)(r->seq - c->answer_seq) + 1; i < c->answer_count; i++) {
            struct request *o = client_answer_at(c, i)->request;
            if (!o || !same_group(o, r) ||
                !(o->state == REQUEST_DONE ? !o->refused : o->wanted > 0))
                continue;
            if (o->state != REQUEST_DONE || !is_plain_read(o)) return false;
            if (takes_back) wait_again(o);
        }
    }
    return true;
}

/* It was merged into another, which its members did only once all of them had everything on disk.
 * What concerns all groups has perhaps met its heir before it had its data. */
static void group_is_gone(struct request *r)
{
    if (r->wait_replicas)
        request_wait_answer(r, r->wait_replicas - 1);
    else
        request_status(r, WIRE_NOT_DONE);
}

/* A later command of the same connection was executed in the request's group, so the request cannot
 * be resent in order. If the leader refused it because of a split, the two commands belong to
 * different groups, and the request waits until the local cluster map shows that. */
static void was_overtaken(struct request *r, struct group *g)
{
    if (!r->moved) return request_status(r, WIRE_NOT_DONE);
    (void)waits_for(r, g, CAUSE_LEADER);
    group_busy(g);
}

/* One try at a waiting request. */
static void request_try(struct request *r, struct group *g)
{
    if (r->state != REQUEST_WAITING) return;
    if (r->gone) {
        request_drop(r);
        return;
    }
    if (r->command->awaits && g->node->call->abandoned(r) && !MUTANT(MUTANT_BLOCK_UNPROBED)) {
        request_error(r, TEXT_ABANDONED);
        return;
    }
    if (r->called_off) {
        request_error(r, TXN_LOST);
        return;
    }
    if (r->slot_hi && !r->origin) spread_narrow(r);
    if (r->keyed && !r->origin && g->node->slot_group[r->slot] != g->id) { /* it was split off */
        r->moved = false;
        request_start(r, g->node->slot_group[r->slot]);
        return;
    }
    if (r->wait_replicas && r->parent && r->parent->gone) {
        request_wait_answer(r, 0);
        return;
    }
    if (!r->keyed && (g->heir || ring_is_merged_away(&g->row))) {
        group_is_gone(r);
        return;
    }
    const struct request *asked = r->parent ? r->parent : r;
    if (asked->client && request_follows(asked->client, asked))
        return away_free(r), (void)waits_for(r, g, CAUSE_TURN); /* it may want my keys */
    if (r->parent) r->parent->begun = true;
    if (r->client && r->sent && !regains_its_turn(r)) return was_overtaken(r, g);
    if (group_serves(g)) {
        bool unread = r->large || (r->client && !client_takes(r->client, r));
        if (unread && r->age) away_free(r); /* nobody else waits for a client */
        (void)(unread ? waits_for(r, g, CAUSE_READER) : request_evaluate(r, g));
        return;
    }
    lock_order_leave(&r->claim);
    if (r->origin) {
        if (group_is_elected(g)) return (void)waits_for(r, g, CAUSE_LEADER);
        request_status(r, WIRE_NOT_DONE);
        return;
    }
    if (request_forward(r, g)) {
        r->sent = true;
        return;
    }
    (void)waits_for(r, g, CAUSE_LEADER);
    const struct peer *leader = g->node->peers[group_leader_node(g)];
    if (leader && leader->out_ready) group_busy(g); /* the way there is full */
}

/* Returns true if a retry would only find the same key locked again. The first waiter that takes a
 * released key thereby keeps the others asleep. */
static bool is_still_locked_out(const struct request *r, const struct group *g)
{
    return r->cause == CAUSE_LOCK && !r->gone && !r->called_off &&
           locks_still_block(&g->locks, &r->lock_wait);
}

void request_retry_group(struct group *g)
{
    struct list *before = &g->waiting;
    uint8_t over = g->signalled;
    g->signalled = 0;
    for (struct list *l; (l = before->next) != &g->waiting;) {
        struct request *r = LIST_OF(l, struct request, link);
        if (r->cause & (over | g->signalled) && !is_still_locked_out(r, g)) request_try(r, g);
        if (g->node->dead) return;
        if (before->next == l) before = l; /* else what came behind it has its place */
    }
    if (list_empty(&g->waiting)) g->awaited = 0;
}

/* Of causes that lie outside of the group: the end of any other is an event of its own. */
static bool has_cause(const struct request *r, struct group *g)
{
    const struct request *asked = r->parent ? r->parent : r;
    if (r->cause == CAUSE_TURN) return asked->client && request_follows(asked->client, asked);
    if (r->cause == CAUSE_LEADER)
        return group_serves(g) || !peer_out(g->node, group_leader_node(g));
    if (r->cause == CAUSE_LOCK)
        return g->locks.owners || r->claim || g->alone_at || g->look.at <= g->quiet_until + TICK;
    return r->cause != CAUSE_ANY;
}

void requests_check(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        for (struct list *l = g->waiting.next; l != &g->waiting && !g->busy; l = l->next) {
            const struct request *r = LIST_OF(l, struct request, link);
            ASSERT(r->cause & g->awaited);
            ASSERT(r->state != REQUEST_WAITING || r->cause & g->signalled || has_cause(r, g));
        }
    }
}

/* ---- from peers ---- */

void request_remote(struct peer *p, struct io_conn *conn, const struct wire_command *w,
                    struct value *frame)
{
    struct node *n = p->node;
    struct group *g = group_named(n, w->group);
    const struct command *cmd = command_find(&w->args, NULL);
    struct reply none = {&n->scratch2, w->version};

    n->stats.forwarded_in++;
    buf_clear(&n->scratch2);
    int64_t wait = 0, timeout = 0;
    bool admitted =
        gate_admits(&(struct gate){GATE_PEER, .level = RING_LEVEL}, cmd, &w->args, &none);
    bool waits = admitted && cmd->kind == CMD_IS_WAIT;
    if (waits)
        admitted = bytes_to_i64(w->args.v[1], &wait) && bytes_to_i64(w->args.v[2], &timeout) &&
                   timeout >= 0;
    if (!admitted || !g || !(group_serves(g) || group_is_elected(g))) {
        peer_put_reply(p, &(struct wire_reply){.id = w->id, .status = WIRE_NOT_DONE});
        return;
    }
    struct request *r = request_new(n);
    r->origin = p->id;
    r->origin_conn = conn;
    r->origin_id = w->id;
    r->origin_client = w->client;
    r->group = g->id;
    r->command = cmd;
    r->args = w->args;
    r->version = w->version;
    r->db = w->db;
    r->ticket = w->ticket;
    r->writes = (cmd->flags & CMD_WRITE) != 0;
    request_until(r, n->now + REQUEST_DEADLINE);
    r->traced = w->traced;
    int32_t slot = route_slot(n, cmd, &w->args);
    r->keyed = slot >= 0 || w->slot_hi;
    r->slot = slot >= 0 ? (uint16_t)slot : w->slot_lo;
    r->slot_hi = slot >= 0 ? 0 : w->slot_hi;
    if (waits) r->wait_replicas = wait_count(g, wait);
    if (waits) request_until(r, wait_deadline(n, timeout));
    r->room = w->room < REPLY_MAX ? (size_t)w->room : REPLY_MAX;
    if (!order_follows(r)) {
        request_wait(r, g);
        bool in_turn = cmd->kind != CMD_IS_LOCK || !(g->signalled & CAUSE_LOCK);
        if (in_turn && request_evaluate(r, g) == ATTEMPT_OVER) return;
        order_waits(r);
    }
    /* It waits: the frame's bytes do not, unless it is all that is in them. */
    struct cmd_args borrowed = r->args;
    uint64_t deadline = r->deadline;
    if (frame && args_size(&borrowed) > BULK_FROM) {
        size_t array = borrowed.count * sizeof *borrowed.v;
        r->args.v = memcpy(buf_reserve(&r->bytes, array), borrowed.v, array);
        r->memory = value_keep(frame);
        return;
    }
    request_take(r, cmd, &borrowed, w->version);
    r->deadline = deadline;
}

static void remote_ready(struct request *r, enum hold_state state)
{
    if (state == HOLD_READY)
        request_done(r);
    else if (r->origin)
        request_status(r, state == HOLD_UNKNOWN ? WIRE_UNKNOWN : WIRE_NOT_DONE);
    else if (state == HOLD_UNKNOWN)
        request_status(r, WIRE_UNKNOWN);
    else
        wait_again(r); /* mine, with its arguments: it is simply tried again */
}

/* Requests that were evaluated here, and may be answered by now. */
void request_release_remote(struct node *n)
{
    struct list *next;
    for (struct list *l = n->remote.next; l != &n->remote; l = next) {
        next = l->next;
        struct request *r = LIST_OF(l, struct request, link);
        enum hold_state state = hold_state(n, &r->hold);
        if (state == HOLD_WAIT) continue;
        if (slice_is_over(n)) {
            n->advanced = true;
            return;
        }
        size_t size = r->reply.size;
        remote_ready(r, state);
        slice_spend(n, 0, size);
        budget_look(n);
    }
}

/* The leader says how far its log goes that the reply tells of. */
static void note_seen(struct request *r, uint64_t upto)
{
    struct group *g = group_named(r->node, r->group);
    struct client *c = r->parent ? r->parent->client : r->client;
    r->hold.upto = upto;
    if (g && upto > g->told) g->told = upto;
    if (c) client_saw(c, r->group, upto);
}

void request_replied(struct peer *p, const struct wire_reply *w)
{
    struct node *n = p->node;
    struct request *r = map_get(&n->requests_by_id, w->id);
    if (!r || r->state != REQUEST_FORWARDED) { /* given up meanwhile, and done all the same */
        buf_append_bytes(&n->notices, w->notices);
        return;
    }
    if (w->status == WIRE_LARGE) {
        request_nudge_line(r->client);
        room_wanted(r, w->reply);
        return;
    }
    unmap(r);
    if (w->status == WIRE_DONE && !wait_asks_again(r, w->reply)) {
        r->refused |= last_reply_is(w->reply); /* or regains_its_turn would resend it */
        note_seen(r, w->upto);
        request_notices(r, w->notices);
        buf_clear(&r->reply);
        if (r->traced)
            trace_reply(r, w->reply);
        else
            buf_append_bytes(&r->reply, w->reply);
        request_done(r);
    } else if (w->status == WIRE_UNKNOWN && r->writes) {
        request_status(r, WIRE_UNKNOWN);
    } else if (w->status == WIRE_FOREIGN) {
        went_abroad(r);
    } else {
        r->moved = w->status == WIRE_MOVED;
        wait_again(r);
    }
}

void request_peer_lost(struct peer *p)
{
    struct list *l;
    while ((l = list_pop(&p->forwarded))) {
        struct request *r = LIST_OF(l, struct request, link);
        unmap(r);
        r->state = REQUEST_WAITING;
        if (r->writes) {
            request_status(r, WIRE_UNKNOWN);
        } else {
            wait_again(r);
        }
    }
}

static void conn_lost(struct list *requests, const struct io_conn *conn)
{
    for (struct list *l = requests->next, *next; l != requests; l = next) {
        struct request *r = LIST_OF(l, struct request, all);
        next = l->next;
        if (r->origin_conn != conn) continue;
        r->origin_conn = NULL;
        r->gone = r->large || !r->writes; /* else it may be done all the same */
        park_end(r);
        request_nudge(r);
    }
}

void request_conn_lost(struct node *n, struct io_conn *conn)
{
    conn_lost(&n->requests, conn);
    conn_lost(&n->resting, conn);
    for (uint32_t i = 0; i < n->group_count; i++) seat_wake_all(n->group[i]);
}

/* ---- time, and the end ---- */

/* The request has reached its leader, so a write may still take effect. */
static void give_up_unanswered(struct request *r)
{
    enum wire_status status = r->writes ? WIRE_UNKNOWN : WIRE_NOT_DONE;
    const struct group *g = group_named(r->node, r->group);
    if (g && group_leader_is_reachable(g))
        end_with_status(r, status, r->writes ? TEXT_SLOW_WRITE : TEXT_SLOW_READ);
    else
        end_with_status(r, status, r->writes ? TEXT_UNKNOWN : TEXT_NO_LEADER);
}

/* It may be gone afterwards, and its parent, which stands before it in node->requests. */
static void request_expired(struct request *r)
{
    if (r->wait_replicas && r->state != REQUEST_DONE) {
        wait_expired(r);
        return;
    }
    switch (r->state) {
    case REQUEST_WAITING:
        if (r->origin)
            request_status(r, WIRE_NOT_DONE);
        else
            give_up(r);
        break;
    case REQUEST_RUNNING:
        if (r->children) break; /* they have deadlines of their own */
        if (r->sleeping) {
            reply_ok(&(struct reply){&r->reply, r->version});
            request_done(r);
            break;
        }
        give_up_unanswered(r);
        break;
    case REQUEST_FORWARDED:
        if (r->wanted) room_call_off(r, false);
        give_up_unanswered(r);
        break;
    default: break;
    }
}

/* The leader refuses a waiting request shortly before the forwarding node would time out, because
 * that node would know neither the cause nor that nothing was executed. */
static bool is_refused_early(const struct request *r)
{
    if (r->state != REQUEST_WAITING || r->node->now + REFUSAL_LEAD <= r->deadline) return false;
    if (r->barred) return true;
    bool in_progress = r->away || r->ahead || r->large || r->wait_replicas;
    return r->origin && !in_progress && is_for_client(r) && !txn_is(r->command) &&
           group_serves(r->node->group[r->group]);
}

/* It waits for its own client to read, or for one before it: no time passes for it. */
static bool time_stands_still(const struct request *r)
{
    const struct client *c = r->parent ? r->parent->client : r->client;
    return r->origin ? r->large || (r->follows && !order_is_locked_out(r)) : c && client_lags(c);
}

/* Nearly all end long before their time, so they share one alarm. */
void request_deadlines(struct alarm *node_deadlines)
{
    struct node *n = LIST_OF(node_deadlines, struct node, deadlines);
    uint64_t before = n->deadlines_at, soonest = before + n->request_count * DEADLINES_REST;
    struct list *next;
    if (n->now < soonest) return alarm_set(&n->alarms, &n->deadlines, soonest);
    n->deadlines_at = n->now;
    for (struct list *l = n->requests.next; l != &n->requests; l = next) {
        next = l->next;
        struct request *r = LIST_OF(l, struct request, all);
        uint64_t passed = n->now - (r->came > before && r->came <= n->now ? r->came : before);
        bool still = time_stands_still(r) && r->deadline < UINT64_MAX - passed;
        request_until(r, r->deadline + (still ? passed : 0));
        if (is_refused_early(r))
            give_up(r);
        else if (n->now > r->deadline)
            request_expired(r);
    }
}

void request_client_gone(struct node *n, struct client *c)
{
    (void)n;
    for (uint32_t i = 0; i < c->answer_count; i++) {
        struct request *r = client_answer_at(c, i)->request;
        if (!r) continue;
        bool pops = r->state == REQUEST_FORWARDED && r->command->awaits;
        if (r->wanted || pops) room_call_off(r, !pops);
        r->client = NULL;
        r->gone = true;
        bool unread = r->state == REQUEST_FORWARDED && !r->writes;
        bool idle =
            r->state == REQUEST_DONE || r->state == REQUEST_WAITING || (r->blocked && r->rests);
        if (idle || unread)
            request_free(r);
        else
            request_nudge(r);
    }
}

void request_free_all(struct node *n)
{
    list_join(&n->requests, &n->resting);
    while (!list_empty(&n->requests)) {
        struct request *r = LIST_OF(n->requests.next, struct request, all);
        if (r->done && (txn_is(r->command) || job_is(r->command)))
            r->done(r->done_ctx, outcome_of((struct bytes){0}));
        request_free(r);
    }
    map_deinit(&n->requests_by_id);
    map_deinit(&n->first_of);
    struct list *spare;
    while ((spare = list_pop(&n->spare_requests))) request_end(LIST_OF(spare, struct request, all));
}

/* A LOCK that still waits must not begin what has ended. */
void request_call_off_locks(struct group *g, struct txn_id id)
{
    struct txn_id other;
    for (struct list *l = g->waiting.next; l != &g->waiting; l = l->next) {
        struct request *r = LIST_OF(l, struct request, link);
        if (r->command->kind == CMD_IS_LOCK && txn_get_id(r->args.v[2], &other) &&
            txn_equal(id, other))
            r->called_off = true;
    }
}
