#include "txn/order.h"
#include "base/assert.h"

/* the traits that last when a new stage is reported */
#define LASTING (ORDER_AFTER_REPLIES | ORDER_UNDECLARED | ORDER_HOLDS | ORDER_PUBLISHER)

static bool is_unfinished(const struct order_command *c)
{
    return c->stage >= ORDER_QUEUED && c->stage <= ORDER_DEFERRED;
}

static bool is_at_leader(const struct order_command *c)
{
    return c->stage == ORDER_SENT || c->stage == ORDER_DEFERRED;
}

/* Returns true if the command has its reply, and has or may have taken effect. A leader's refusal
 * counts, because the data that the command saw may have caused it. */
static bool has_run(const struct order_command *c)
{
    if (c->stage != ORDER_FINISHED || c->outcome == OUTCOME_DROPPED) return false;
    if (c->traits & ORDER_CANCELLED && !MUTANT(cancelled_command_overtakes)) return false;
    return c->outcome != OUTCOME_REFUSED || (c->attempt && !MUTANT(refusal_overtakes));
}

static bool has_started(const struct order_command *c)
{
    return c->stage == ORDER_EVALUATED || is_at_leader(c) || has_run(c);
}

bool order_outcome_halts(enum outcome outcome, uint32_t facts)
{
    if (facts & ORDER_ADMIN || MUTANT(ordered_continues_after_failure)) return false;
    switch (outcome) {
    case OUTCOME_DONE:
    case OUTCOME_OWN_ERROR:
    case OUTCOME_REFUSED: return false;
    case OUTCOME_DROPPED: return facts & ORDER_WRITES;
    case OUTCOME_UNKNOWN: break;
    }
    return true;
}

static bool halts(const struct order *o, const struct order_command *c)
{
    return c->outcome && o->strict && order_outcome_halts(c->outcome, c->traits);
}

/* ---- events ---- */

struct order_command *order_grow(struct order *o, struct order_command *ring, uint32_t capacity)
{
    struct order_command *old = o->command;
    for (uint64_t seq = o->first; seq < o->end; seq++)
        ring[seq & (capacity - 1)] = *order_at(o, seq);
    o->command = ring;
    o->capacity = capacity;
    return old;
}

/* Adds the command to the counts, or with a `step` of -1 removes it from them. */
static void count(struct order *o, const struct order_command *c, int step)
{
    if (!is_unfinished(c)) return;
    o->unfinished += (uint32_t)step;
    if (c->traits & ORDER_HOLDS) o->holding += (uint32_t)step;
    if (c->traits & ORDER_UNDECLARED) o->undeclared += (uint32_t)step;
}

/* The command is reported for the first time. One that this node has evaluated is reported only if
 * it may be lost, so its route is no longer valid. */
static void begin(struct order *o, uint64_t seq, struct order_event e)
{
    struct order_command *c = order_at(o, seq);
    if (c->stage == ORDER_EVALUATED)
        o->epoch = UINT64_MAX;
    else if (!order_has_route(o))
        o->epoch = e.epoch;
    if (o->leaders_end <= seq && e.stage != ORDER_FINISHED) o->leaders_end = seq + 1;
    if (o->requests_end <= seq) o->requests_end = seq + 1;
    if (o->publishing.end == seq + 1) c->traits |= ORDER_PUBLISHER;
    if (o->publishing.waiter_end == seq + 1) c->traits |= ORDER_AFTER_REPLIES;
}

void order_note(struct order *o, uint64_t seq, struct order_event e)
{
    ASSERT(seq >= o->first && seq < o->end && e.stage >= ORDER_QUEUED);
    struct order_command *c = order_at(o, seq);
    if (c->stage < ORDER_QUEUED) begin(o, seq, e);
    count(o, c, -1);
    c->traits = (c->traits & LASTING) | e.facts;

    bool waits = e.stage == ORDER_QUEUED || e.stage == ORDER_COORDINATED;
    if ((waits || e.facts & (ORDER_BLOCKS | ORDER_SEARCHES)) && !(c->traits & ORDER_HOLDS)) {
        c->traits |= ORDER_HOLDS; /* A1 */
        o->passers = 0;
    }
    if (e.stage == ORDER_SENT && !has_started(c)) {
        c->attempt = ++o->attempts;
        c->tried_group = e.group;
    }
    if (e.stage == ORDER_QUEUED && has_started(c)) c->last_behind = o->attempts;
    if (e.stage == ORDER_SENT && e.facts & ORDER_UNDECLARED) o->undeclared_group = e.group;

    if (e.stage == ORDER_COORDINATED && c->stage == ORDER_LOCAL && o->undeclared)
        o->batches_behind_undeclared = true;

    c->stage = e.stage;
    c->outcome = e.stage == ORDER_FINISHED ? (uint8_t)e.outcome : OUTCOME_DONE;
    c->group = e.group;
    o->awaits_replies |= halts(o, c); /* A4 */
    count(o, c, 1);
    if (!o->holding) o->batches_behind_undeclared = false;
}

void order_note_outcome(struct order *o, uint64_t seq, enum outcome outcome, uint32_t facts)
{
    struct order_command *c = order_at(o, seq);
    ASSERT(seq >= o->first && seq < o->end && c->stage < ORDER_QUEUED);
    c->outcome = (uint8_t)outcome;
    c->traits |= facts;
    o->awaits_replies |= halts(o, c); /* A4 */
}

bool order_note_error_reply(struct order *o, size_t input_bytes, bool timed_out)
{
    const struct order_command *c = order_at(o, o->first);
    if (timed_out && c->outcome >= OUTCOME_DROPPED && !MUTANT(pipeline_times_out_one_by_one)) {
        o->late_bytes = input_bytes;
        o->late_end = o->end;
    }
    if (!halts(o, c)) return false;
    o->halted_end = o->end;
    o->halts_input = input_bytes > 0;
    return true;
}

void order_note_prompt(struct order *o, uint64_t seq)
{
    struct order_command *c = order_at(o, seq);
    if (c->stage != ORDER_SENT || c->traits & (ORDER_BLOCKS | ORDER_SEARCHES)) return;
    count(o, c, -1);
    c->traits &= ~(uint32_t)ORDER_HOLDS;
    count(o, c, 1);
}

void order_after_replies(struct order *o, uint64_t seq)
{
    order_at(o, seq)->traits |= ORDER_AFTER_REPLIES;
}

/* The client's node sends its messages in the order of the replies, so they never need to wait. A
 * transaction may yet return to a leader, and a muted script may become a transaction, so each has
 * its own epoch. */
void order_publish(struct order *o, uint32_t sender)
{
    bool follows = o->first < o->publishing.end, switches = sender != o->publishing.sender;
    o->publishing.epoch += switches || !follows || sender >= ORDER_SENDER_COORDINATOR;
    o->publishing.sender = sender;
    o->publishing.end = o->end + 1;
    if (follows && switches && sender != ORDER_SENDER_CLIENT_NODE)
        o->publishing.waiter_end = o->end + 1;
}

/* ---- the next command ---- */

/* A3 */
static bool strict_order_delays(const struct order *o, uint32_t traits)
{
    return o->sharded && !(traits & (ORDER_OWN_STATE | ORDER_ROUTED | ORDER_PUBLISH)) &&
           !o->holding && o->first < o->leaders_end;
}

/* A5 */
static bool events_would_overtake(const struct order *o)
{
    bool leader_sends = o->publishing.sender < ORDER_SENDER_COORDINATOR;
    return o->first < o->publishing.end && !(leader_sends && o->strict);
}

bool order_admit(struct order *o, uint32_t traits)
{
    if (o->holding && !(traits & o->passers)) { /* A1 */
        o->passers = 0;
        return false;
    }
    bool joins_subscriptions = o->holding && traits & o->passers & ORDER_SUBSCRIPTION;
    o->awaits_replies =
        (traits & ORDER_AFTER_LEADERS && o->first < o->leaders_end) ||
        (traits & ORDER_AFTER_REPLIES && o->first < o->end && !joins_subscriptions) ||
        (traits & ORDER_NOTIFIES && !(traits & ORDER_BATCHABLE) && events_would_overtake(o)) ||
        strict_order_delays(o, traits);
    return !o->awaits_replies;
}

bool order_prefers_batch(const struct order *o, uint32_t traits, uint32_t group, bool next_differs)
{
    if (order_batches_messages(o) || (traits & ORDER_NOTIFIES && order_changes_sender(o, group)))
        return true;
    if (o->sharded) return o->holding || next_differs || order_changes_group(o, group);
    if (MUTANT(script_stops_pipeline) && !(traits & ORDER_UNDECLARED)) return false;
    if (o->holding) return traits & ORDER_UNDECLARED || o->batches_behind_undeclared;
    return order_follows_undeclared(o, group);
}

/* ---- unfinished commands ---- */

/* S3. A transaction that turns out to write nothing leaves its messages with its reply, and a later
 * one that writes would overtake them. */
static bool waits_for_messages(const struct order *o, uint64_t seq)
{
    const struct order_command *c = order_at(o, seq);
    if (MUTANT(batch_overtakes_publish)) return false;
    if (c->traits & ORDER_AFTER_REPLIES) return seq > o->first;
    /* A script that this node has evaluated and then lost is not marked as a publisher. */
    bool is_script = c->traits & ORDER_UNDECLARED && c->traits & ORDER_WRITES;
    if (c->stage != ORDER_COORDINATED || !(c->traits & ORDER_PUBLISHER || is_script)) return false;
    for (uint64_t i = o->first; i < seq; i++)
        if (order_at(o, i)->traits & ORDER_HAS_MESSAGES) return true;
    return false;
}

bool order_stops_at(const struct order *o, uint64_t seq)
{
    return order_at(o, seq)->traits & ORDER_MAY_CLOSE || halts(o, order_at(o, seq));
}

/* Q1 and Q2. After a close, the client would resend the command without knowing that it ran. A
 * transaction survives a failover, in which an earlier write may be lost and must be resent. */
static bool waits_for_earlier(const struct order *o, uint64_t seq)
{
    uint32_t group = order_at(o, seq)->group;
    bool outlives_leader =
        order_at(o, seq)->stage == ORDER_COORDINATED && !MUTANT(transaction_passes_lost_write);
    for (uint64_t i = o->first; i < seq; i++) {
        const struct order_command *e = order_at(o, i);
        bool is_elsewhere =
            e->stage != ORDER_LOCAL && (e->group != group || group == ORDER_NO_GROUP);
        if (is_unfinished(e) || order_stops_at(o, i) || (o->sharded && is_elsewhere) ||
            (outlives_leader &&
             (o->strict ? e->stage != ORDER_LOCAL : e->stage == ORDER_EVALUATED)))
            return true;
    }
    return false;
}

/* Q3. A leader that defers a command also defers those behind it, until this one has replied.
 * Waiting for them would deadlock. */
static bool waits_for_later(const struct order *o, uint64_t seq)
{
    const struct order_command *c = order_at(o, seq);
    uint32_t group = MUTANT(moved_script_leaves_followers) ? c->group : c->tried_group;
    for (uint64_t i = seq + 1; i < o->end; i++) {
        const struct order_command *later = order_at(o, i);
        if (is_at_leader(later) && later->group == group) return later->stage == ORDER_SENT;
    }
    return false;
}

/* Commands that went to different groups have no order, even if a merge has since joined those
 * groups. A token does not make the retry of `c` safe, because its first attempt may have been
 * rejected. A command that is still ORDER_EVALUATED cannot be resent, so its reply may stand. */
static bool has_overtaken(const struct order_command *later, const struct order_command *c)
{
    bool may_have_run = later->traits & ORDER_MAY_HAVE_RUN && later->stage != ORDER_FINISHED &&
                        !MUTANT(resend_follows_token);
    may_have_run |= later->stage == ORDER_EVALUATED;
    if (!has_run(later) && later->stage != ORDER_DEFERRED && !may_have_run) return false;
    if (MUTANT(merge_orders_past_commands) && later->tried_group == c->group) return true;
    return later->tried_group == c->tried_group && later->attempt > c->attempt &&
           later->attempt <= c->last_behind;
}

static bool is_repeatable(const struct order_command *c)
{
    return has_run(c) && c->traits & ORDER_REPEATABLE;
}

enum order_answer order_ask(const struct order *o, uint64_t seq)
{
    const struct order_command *c = order_at(o, seq);
    if (waits_for_earlier(o, seq) || waits_for_messages(o, seq)) return ORDER_WAIT;
    bool retries = MUTANT(token_retries_past_unknown_write) && c->traits & ORDER_MAY_HAVE_RUN;
    if (seq < o->halted_end && !retries) return ORDER_HALTED; /* Q2 and Q4 */
    if (c->stage == ORDER_COORDINATED || !c->attempt) return ORDER_GO;
    if (waits_for_later(o, seq)) return ORDER_WAIT;
    for (uint64_t i = seq + 1; i < o->end; i++)
        if (has_overtaken(order_at(o, i), c) && !is_repeatable(order_at(o, i)))
            return ORDER_OVERTAKEN;
    return ORDER_GO;
}

bool order_next_stale_read(const struct order *o, uint64_t seq, uint64_t *read)
{
    const struct order_command *c = order_at(o, seq);
    while (c->attempt && c->stage == ORDER_QUEUED && ++*read < o->end)
        if (has_overtaken(order_at(o, *read), c)) return true;
    return false;
}

/* By Q1, only the oldest unfinished command can start. By A1, it holds the parser if it waits. */
bool order_next(const struct order *o, uint64_t *seq)
{
    if (!o->holding) return false;
    for (*seq = o->first; !is_unfinished(order_at(o, *seq));) ++*seq;
    const struct order_command *c = order_at(o, *seq);
    if (c->stage == ORDER_COORDINATED && c->attempt && MUTANT(pipeline_forgets_transaction))
        return false;
    return !is_at_leader(c);
}

bool order_next_unfinished(const struct order *o, uint64_t *seq)
{
    while (++*seq < o->end)
        if (is_unfinished(order_at(o, *seq))) return true;
    return false;
}

bool order_newest_holder(const struct order *o, uint64_t *seq)
{
    if (!o->holding) return false;
    for (*seq = o->end - 1;; --*seq)
        if (is_unfinished(order_at(o, *seq)) && order_at(o, *seq)->traits & ORDER_HOLDS)
            return true;
}

/* The answer for `first` covers those that were sent behind it: none of the later ones is in flight
 * or has run. It has ignored later commands with tokens, though, if `first` may have run too. */
enum order_answer order_may_follow(const struct order *o, const struct order_command *first,
                                   uint64_t seq, uint32_t group)
{
    const struct order_command *c = order_at(o, seq);
    bool needs_any_group = c->traits & ORDER_UNDECLARED && !MUTANT(resend_passes_script); /* S2 */
    bool keeps_place = needs_any_group || (o->strict && !MUTANT(ordered_resend_passes));
    if (group != first->group) return keeps_place ? ORDER_WAIT : ORDER_UNRELATED;
    if (seq < o->halted_end) return ORDER_WAIT;
    bool was_behind = c->tried_group == first->tried_group && c->attempt > first->attempt;
    bool may = c->stage == ORDER_QUEUED && c->group == group &&
               (was_behind || MUTANT(resend_joins_other_pipeline)) &&
               !((first->traits | c->traits) & (ORDER_AFTER_REPLIES | ORDER_BLOCKS)) &&
               !(first->traits & ~c->traits & ORDER_MAY_HAVE_RUN);
    return may ? ORDER_GO : ORDER_WAIT;
}

bool order_trails_later(const struct order *o, uint64_t seq)
{
    for (uint64_t i = seq + 1; i < o->end; i++)
        if (is_at_leader(order_at(o, i)) && order_at(o, i)->group == order_at(o, seq)->group)
            return !MUTANT(resend_queues_behind_later);
    return false;
}

bool order_may_leave_group(const struct order *o, uint64_t seq)
{
    for (uint64_t i = seq + 1; i < o->end; i++)
        if (has_started(order_at(o, i)) && order_at(o, i)->group == order_at(o, seq)->group)
            return false;
    return true;
}

bool order_was_passed(const struct order *o, uint64_t seq)
{
    for (uint64_t i = seq + 1; i < o->end; i++)
        if (has_started(order_at(o, i)) && order_at(o, i)->traits & ORDER_KEYED) return true;
    return false;
}

static bool needs_no_commit(const struct order_command *c)
{
    return c->stage < ORDER_QUEUED || (c->stage == ORDER_FINISHED && c->traits & ORDER_PUBLISH);
}

bool order_next_in_batch(const struct order *o, uint64_t *seq)
{
    while (++*seq < o->end && needs_no_commit(order_at(o, *seq))) continue;
    return *seq < o->end && *seq >= o->halted_end &&
           order_at(o, *seq)->stage == ORDER_COORDINATED && !waits_for_messages(o, *seq);
}
