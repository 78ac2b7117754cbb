#include "txn/twopc.h"
#include "base/assert.h"
#include "base/mutant.h"

struct step {
    struct txn *t;
    txn_sink *sink;
    void *ctx;
};

/* ---- invariants ---- */

#define PHASE(p)     (1u << (p))
#define VALIDATED_TO (PHASE(TXN_VOTING) | PHASE(TXN_APPLYING) | PHASE(TXN_FINISHING))

/* The phases that may follow each phase. */
static const uint32_t successors[] = {
    [TXN_LOCKING] = PHASE(TXN_LOCKING) | PHASE(TXN_EVALUATING) | PHASE(TXN_FINISHING),
    [TXN_EVALUATING] = PHASE(TXN_LOCKING) | PHASE(TXN_VALIDATING_WRITERS) |
                       PHASE(TXN_VALIDATING_READERS) | PHASE(TXN_FINISHING),
    [TXN_VALIDATING_WRITERS] = PHASE(TXN_VALIDATING_READERS) | VALIDATED_TO,
    [TXN_VALIDATING_READERS] = VALIDATED_TO,
    [TXN_VOTING] =
        PHASE(TXN_RESOLVING) | PHASE(TXN_DECIDING) | PHASE(TXN_FINISHING) | PHASE(TXN_DONE),
    [TXN_RESOLVING] = PHASE(TXN_CONFIRMING_ABORT) | PHASE(TXN_FINISHING) | PHASE(TXN_DONE),
    [TXN_CONFIRMING_ABORT] = PHASE(TXN_FINISHING) | PHASE(TXN_DONE),
    [TXN_APPLYING] = PHASE(TXN_FINISHING) | PHASE(TXN_DONE),
    [TXN_DECIDING] = PHASE(TXN_FINISHING) | PHASE(TXN_DONE),
    [TXN_FINISHING] = PHASE(TXN_DONE),
    [TXN_DONE] = 0,
};

/* The phases in which each request may be sent. */
static const uint32_t sent_in[] = {
    [TXN_FX_LOCK] = PHASE(TXN_LOCKING),
    [TXN_FX_VALIDATE] = PHASE(TXN_VALIDATING_WRITERS) | PHASE(TXN_VALIDATING_READERS),
    [TXN_FX_RELEASE] = PHASE(TXN_VALIDATING_READERS),
    [TXN_FX_PREPARE] = PHASE(TXN_VOTING),
    [TXN_FX_QUERY_PREPARED] = PHASE(TXN_VOTING) | PHASE(TXN_CONFIRMING_ABORT),
    [TXN_FX_RESOLVE] = PHASE(TXN_RESOLVING),
    [TXN_FX_APPLY] = PHASE(TXN_APPLYING),
    [TXN_FX_DECIDE] = PHASE(TXN_DECIDING),
    [TXN_FX_FINISH] = PHASE(TXN_FINISHING),
    [TXN_FX_RETRY] = PHASE(TXN_VOTING) | PHASE(TXN_RESOLVING) | PHASE(TXN_CONFIRMING_ABORT) |
                     PHASE(TXN_DECIDING) | PHASE(TXN_FINISHING),
};

static void check_parts(const struct txn *t)
{
    uint32_t outstanding = 0;
    for (uint32_t i = 0; i < t->count; i++) {
        const struct txn_part *p = &t->part[i];
        outstanding += p->outstanding;
        ASSERT(p->writes ? !p->released : !p->prepared && !p->reply_lost);
        if (t->phase < TXN_VOTING) ASSERT(!p->prepared && !p->reply_lost);
        if (t->phase == TXN_DECIDING) ASSERT(p->prepared == p->writes);
    }
    ASSERT(outstanding == t->outstanding);
}

/* Every change of phase goes through this function. */
static void enter(struct txn *t, enum txn_phase phase)
{
    bool ends = phase == TXN_FINISHING || phase == TXN_DONE;
    ASSERT(successors[t->phase] & PHASE(phase));
    if (t->phase == phase) return;
    t->phase = (uint8_t)phase;
    ASSERT(t->replied == (ends || phase == TXN_DECIDING));
    ASSERT(ends || !t->outstanding); /* only an abort or a timeout overtakes a request */
    if (phase >= TXN_VOTING && !ends) ASSERT(t->part[t->primary].writes);
    if (phase > TXN_EVALUATING) check_parts(t); /* the earlier phases may repeat many times */
}

/* ---- steps ---- */

static void emit(struct step *s, struct txn_effect fx)
{
    s->sink(s->ctx, &fx);
}

/* Replaces any outstanding request to participant i. The caller ignores the reply to the old
 * request. */
static void send_request(struct step *s, uint8_t type, uint32_t i, bool commit)
{
    ASSERT(i < s->t->count && !s->t->part[i].released && sent_in[type] & PHASE(s->t->phase));
    s->t->outstanding += !s->t->part[i].outstanding;
    s->t->part[i].outstanding = true;
    emit(s, (struct txn_effect){.type = type, .part = i, .commit = commit});
}

static void reply_once(struct step *s, enum txn_outcome outcome)
{
    if (s->t->replied) return;
    s->t->replied = true;
    emit(s, (struct txn_effect){.type = TXN_FX_REPLY, .outcome = (uint8_t)outcome});
}

static void done(struct step *s)
{
    enter(s->t, TXN_DONE);
    emit(s, (struct txn_effect){.type = TXN_FX_DONE});
}

static uint32_t count_writers(const struct txn *t)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < t->count; i++) n += t->part[i].writes;
    return n;
}

/* No reply is awaited, because the primary itself cleans up a decision that is kept for too
 * long. */
static void forget(struct step *s)
{
    emit(s, (struct txn_effect){.type = TXN_FX_FORGET, .part = s->t->primary});
}

/* Sends the outcome to every participant that may hold locks. After a commit, the primary keeps the
 * decision until all have acknowledged it. */
static void finish(struct step *s, bool commit)
{
    struct txn *t = s->t;
    enter(t, TXN_FINISHING);
    t->commits = commit;
    for (uint32_t i = 0; i < t->count; i++) {
        if (t->part[i].released || (commit && i == t->primary)) continue;
        send_request(s, TXN_FX_FINISH, i, commit && t->part[i].writes);
    }
    if (commit && MUTANT(txn_forget_early)) forget(s);
    if (!t->outstanding) done(s);
}

/* Aborts. Requires that some participant is not prepared and never will be: no PREPARE was sent,
 * one was rejected, or the primary has aborted. FINISH cancels a waiting LOCK, and a PREPARE that
 * arrives later finds no lock owner (G1). */
static void abort_all(struct step *s)
{
    reply_once(s, TXN_ABORTED);
    finish(s, false);
}

/* Reports an unknown outcome. The prepared participants resolve the transaction among
 * themselves. */
static void leave_to_recovery(struct step *s)
{
    reply_once(s, TXN_UNKNOWN);
    done(s);
}

static void decide(struct step *s)
{
    enter(s->t, TXN_DECIDING);
    send_request(s, TXN_FX_DECIDE, s->t->primary, true);
}

static void prepare_all(struct step *s)
{
    enter(s->t, TXN_VOTING);
    for (uint32_t i = 0; i < s->t->count; i++)
        if (s->t->part[i].writes) send_request(s, TXN_FX_PREPARE, i, true);
}

/* Every group held its locks until it validated them, so all reads saw one state. */
static void on_validated(struct step *s)
{
    struct txn *t = s->t;
    if (count_writers(t) > (t->always_prepares ? 0 : 1)) {
        prepare_all(s);
    } else if (count_writers(t) == 1) {
        enter(t, TXN_APPLYING);
        send_request(s, TXN_FX_APPLY, t->primary, true);
    } else {
        reply_once(s, TXN_COMMITTED);
        finish(s, false);
    }
}

static void on_voted(struct step *s)
{
    if (s->t->in_doubt) {
        enter(s->t, TXN_RESOLVING);
        send_request(s, TXN_FX_RESOLVE, s->t->primary, false);
    } else {
        reply_once(s, TXN_COMMITTED);
        decide(s);
    }
}

static void validate(struct step *s, bool writes)
{
    struct txn *t = s->t;
    bool enabled = !MUTANT(txn_skip_validation) && !(MUTANT(txn_write_skew) && count_writers(t));
    enter(t, writes ? TXN_VALIDATING_WRITERS : TXN_VALIDATING_READERS);
    for (uint32_t i = 0; i < t->count && enabled; i++) {
        if (t->part[i].writes == writes || MUTANT(txn_release_in_parallel))
            send_request(s, t->part[i].writes ? TXN_FX_VALIDATE : TXN_FX_RELEASE, i, false);
    }
    if (!t->outstanding) on_validated(s);
}

/* Moves to the next phase once all outstanding requests have been answered. */
static void advance(struct step *s)
{
    struct txn *t = s->t;
    switch (t->phase) {
    case TXN_LOCKING:
        enter(t, TXN_EVALUATING);
        emit(s, (struct txn_effect){.type = TXN_FX_EVALUATE});
        break;
    case TXN_VALIDATING_WRITERS: validate(s, false); break;
    case TXN_VALIDATING_READERS: on_validated(s); break;
    case TXN_VOTING: on_voted(s); break;
    case TXN_FINISHING:
        if (t->commits) forget(s);
        done(s);
        break;
    default: ASSERT(!"advance called in a phase that has a single request");
    }
}

static void on_evaluated(struct step *s)
{
    struct txn *t = s->t;
    ASSERT(t->phase == TXN_EVALUATING);
    for (uint32_t i = t->count; i-- > 0 && !t->part[t->primary].writes;)
        if (t->part[i].writes) t->primary = i;
    bool writers_first = count_writers(t) && count_writers(t) < t->count;
    if (MUTANT(txn_readers_not_blocked) || MUTANT(txn_release_in_parallel)) writers_first = false;
    validate(s, writers_first);
}

/* The only written group has finished APPLY. Releases the remaining locks in the groups that were
 * only read. */
static void on_applied(struct step *s, enum txn_outcome outcome)
{
    struct txn *t = s->t;
    reply_once(s, outcome);
    enter(t, TXN_FINISHING);
    for (uint32_t i = 0; i < t->count; i++)
        if (i != t->primary && !t->part[i].released) send_request(s, TXN_FX_FINISH, i, false);
    if (!t->outstanding) done(s);
}

static void close_part(struct txn *t, uint32_t i)
{
    ASSERT(i < t->count && t->part[i].outstanding);
    t->part[i].outstanding = false;
    t->outstanding--;
}

static void retry(struct step *s, const struct txn_event *ev)
{
    send_request(s, TXN_FX_RETRY, ev->part, s->t->commits);
}

static void on_vote_reply(struct step *s, const struct txn_event *ev)
{
    struct txn *t = s->t;
    struct txn_part *p = &t->part[ev->part];
    if (ev->type == TXN_EV_YES) {
        p->prepared = true;
    } else if (ev->type == TXN_EV_LOST && !p->reply_lost) {
        p->reply_lost = true;
        send_request(s, TXN_FX_QUERY_PREPARED, ev->part, false);
    } else if (!p->reply_lost) {
        abort_all(s);
        return;
    } else if (ev->type == TXN_EV_NO) {
        t->in_doubt = true;
    } else {
        retry(s, ev);
    }
    if (!t->outstanding) advance(s);
}

static void on_resolve_reply(struct step *s, const struct txn_event *ev)
{
    struct txn *t = s->t;
    uint32_t i = 0;
    switch (ev->type) {
    case TXN_EV_YES:
        reply_once(s, TXN_COMMITTED);
        finish(s, true);
        break;
    case TXN_EV_NO: abort_all(s); break;
    case TXN_EV_NO_RECORD:
        while (i < t->count && (i == t->primary || !t->part[i].prepared)) i++;
        enter(t, TXN_CONFIRMING_ABORT);
        if (MUTANT(txn_unknown_as_aborted))
            abort_all(s);
        else if (i < t->count)
            send_request(s, TXN_FX_QUERY_PREPARED, i, false);
        else
            leave_to_recovery(s);
        break;
    default: retry(s, ev);
    }
}

static void on_confirm_abort_reply(struct step *s, const struct txn_event *ev)
{
    if (ev->type == TXN_EV_YES)
        abort_all(s);
    else if (ev->type == TXN_EV_NO)
        leave_to_recovery(s);
    else
        retry(s, ev);
}

static void on_decide_reply(struct step *s, const struct txn_event *ev)
{
    if (ev->type == TXN_EV_YES)
        finish(s, true);
    else if (ev->type == TXN_EV_NO) /* recovery has already decided and forgotten it */
        done(s);
    else
        retry(s, ev);
}

static void on_finish_reply(struct step *s, const struct txn_event *ev)
{
    struct txn *t = s->t;
    bool acknowledged = ev->type == TXN_EV_YES || (ev->type == TXN_EV_NO && !t->commits);
    if (!acknowledged) retry(s, ev);
    if (!t->outstanding) advance(s);
}

/* Before any PREPARE is sent, only the coordinator can commit, so it may abort. Afterwards it
 * cannot abort unilaterally. */
static void give_up(struct step *s)
{
    if (s->t->phase <= (MUTANT(txn_late_release) ? TXN_VOTING : TXN_VALIDATING_READERS))
        abort_all(s);
    else if (s->t->phase != TXN_DONE)
        leave_to_recovery(s);
}

static void on_reply(struct step *s, const struct txn_event *ev)
{
    struct txn *t = s->t;
    bool yes = ev->type == TXN_EV_YES;
    close_part(t, ev->part);
    switch (t->phase) {
    case TXN_VOTING: on_vote_reply(s, ev); break;
    case TXN_RESOLVING: on_resolve_reply(s, ev); break;
    case TXN_CONFIRMING_ABORT: on_confirm_abort_reply(s, ev); break;
    case TXN_DECIDING: on_decide_reply(s, ev); break;
    case TXN_FINISHING: on_finish_reply(s, ev); break;
    case TXN_APPLYING:
        if (yes || ev->type == TXN_EV_LOST)
            on_applied(s, yes ? TXN_COMMITTED : TXN_UNKNOWN);
        else
            abort_all(s);
        break;
    default:
        if (!yes) {
            abort_all(s);
            break;
        }
        if (t->phase == TXN_LOCKING) t->primary = ev->part;
        if (t->phase == TXN_VALIDATING_READERS)
            t->part[ev->part].released = !t->part[ev->part].writes;
        if (!t->outstanding) advance(s);
    }
}

void txn_init(struct txn *t, struct txn_part *part, uint32_t count)
{
    ASSERT(count > 0);
    *t = (struct txn){.part = part, .count = count};
    for (uint32_t i = 0; i < count; i++) part[i] = (struct txn_part){0};
}

void txn_init_interactive(struct txn *t)
{
    *t = (struct txn){.phase = TXN_EVALUATING};
}

void txn_grow(struct txn *t, struct txn_part *part, uint32_t count)
{
    ASSERT(t->phase == TXN_EVALUATING && count >= t->count);
    t->part = part;
    for (; t->count < count; t->count++) part[t->count] = (struct txn_part){0};
}

void txn_step(struct txn *t, const struct txn_event *ev, txn_sink *sink, void *ctx)
{
    struct step s = {t, sink, ctx};
    switch (ev->type) {
    case TXN_EV_BEGIN:
        ASSERT(t->phase == TXN_LOCKING && !t->outstanding);
        for (uint32_t i = 0; i < t->count; i++) send_request(&s, TXN_FX_LOCK, i, false);
        break;
    case TXN_EV_LOCK_MORE:
        ASSERT(t->phase <= TXN_EVALUATING && !t->part[ev->part].outstanding);
        enter(t, TXN_LOCKING);
        send_request(&s, TXN_FX_LOCK, ev->part, false);
        break;
    case TXN_EV_EVALUATED: on_evaluated(&s); break;
    case TXN_EV_REJECTED:
        ASSERT(t->phase <= TXN_VALIDATING_READERS); /* G2 */
        t->replied = true;
        finish(&s, false);
        break;
    case TXN_EV_GIVE_UP: give_up(&s); break;
    default: on_reply(&s, ev);
    }
}
