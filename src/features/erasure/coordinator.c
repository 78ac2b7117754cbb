/* The work of the leader of group 0: it decides when a round of erasure begins, surveys the holds
 * (features/erasure/erase.h), and ends each phase once all nodes have done their part. A new leader
 * repeats a survey, and continues a phase. */
#include "base/hash.h"
#include "base/mem.h"
#include "features/erasure/erasure.h"
#include "node/replica/replica.h"

#include <stdarg.h>
#include <stdio.h>

#define PATIENCE_NS     (5000 * MS) /* for brief holds, in a whole survey */
#define PATIENT_PAUSE   (50 * MS)
#define RETRY_NS        (500 * MS)
#define RESURVEY_NS_MAX (3600000 * MS)
#define POLL_NS_MIN     (50 * MS)
#define POLL_NS_MAX     (2000 * MS)
#define BACKOFF_DIVISOR 16    /* a pause is this part of the time that a wait has lasted */
#define SLEEP_MS_MAX    60000 /* because the wall clock may jump */
#define STALLED_NS      (10000 * MS)
#define SOON_MS         (2 * ERASE_JOB_GRACE_MS)
#define CLOCK_SKEW_MS   2000

enum survey_step { STEP_PRIMARY, STEP_META, STEP_FEEDS, STEP_ROWS, STEP_ENDED };

struct survey {
    enum survey_step step;
    struct erase_query query;
    uint64_t patient_until;
    struct buf feeds;    /* the keys of their streams, as blobs */
    size_t feed_at;      /* the offset of the current one */
    struct buf cursor;   /* in the current feed, or in the groups' rows */
    struct buf obsolete; /* rows that must be deleted before the next page */
    struct erase_hold hold[HOLD_KINDS];
    char feed[64 + 1]; /* the name of the feed of hold[HOLD_FEED], if it is known */
};

struct erasure_coordinator {
    /* The state below belongs to this term, phase and request. */
    uint32_t term;
    uint64_t serial;
    int64_t requested_ms;
    uint64_t since; /* when it began */

    struct survey survey;
    uint64_t survey_at;
    bool is_asking, is_outdated;        /* a request is in flight; its answer is not needed */
    uint64_t failing_since;             /* 0 unless the last request has failed */
    struct erase_hold hold[HOLD_KINDS]; /* of the last complete survey */
    char feed[64 + 1];
    struct erase_skew skew;           /* the latest that a survey has read */
    int64_t fence_ms, fence_began_ms; /* of an earlier survey (struct erase_query) */
    /* The replies that tokens store from replies_from_ms on have no data that was deleted before
     * replies_horizon_ms (date_replies). */
    int64_t replies_from_ms, replies_horizon_ms;

    uint64_t poll, poll_at;
    uint64_t done_digest; /* of the previous poll, if all nodes were done */
    uint64_t state_digest, changed_at;
    struct answer {
        uint16_t node;
        uint64_t poll;
        struct erasure_progress progress;
    } answer[NODE_POSITIONS + 1];
};

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static uint64_t backoff(const struct erasure *x, uint64_t least, uint64_t most)
{
    uint64_t pause = (x->node->now - x->coordinator->since) / BACKOFF_DIVISOR;
    return pause < least ? least : pause < most ? pause : most;
}

/* ---- members ---- */

/* A node that has never been reached has no data of the cluster. */
static bool may_have_data(struct node *n, uint16_t id)
{
    return node_is_member(n, id) &&
           (node_row(n, id)->state != RING_NODE_JOINING || node_is_reachable(n, id));
}

/* The other nodes erase their disks without a dead one, but the cluster's time does not advance. */
static bool is_left_out(struct node *n, uint16_t id)
{
    return node_row(n, id)->state == RING_NODE_DEAD && !node_is_reachable(n, id);
}

static bool is_any_left_out(struct node *n)
{
    NODE_FOR_EACH (n, id)
        if (may_have_data(n, id) && is_left_out(n, id)) return true;
    return false;
}

/* ---- the schedule ---- */

static int64_t covered_ms(const struct ring_erasure *e)
{
    return later(e->horizon_ms, e->erased_ms ? e->erased_ms : e->since_ms);
}

/* The last quarter of the bound is left for the work. */
int64_t erasure_due_ms(const struct node *n)
{
    int64_t age_ms = erasure_age_max_ms(n);
    return age_ms ? covered_ms(&n->ring.erasure) + age_ms / 4 * 3 : INT64_MAX;
}

/* Returns the lowest horizon for which a round is worth its cost now, or INT64_MAX. */
static int64_t horizon_wanted(struct node *n)
{
    const struct ring_erasure *e = &n->ring.erasure;
    int64_t wanted = INT64_MAX;
    if (n->wall_ms >= erasure_due_ms(n)) wanted = covered_ms(e) + erasure_age_max_ms(n) / 4;
    if (erasure_is_requested(e) && e->requested_ms > e->horizon_ms && e->requested_ms < wanted)
        wanted = e->requested_ms;
    if (e->horizon_ms > e->erased_ms && !is_any_left_out(n)) wanted = e->horizon_ms;
    return wanted;
}

/* Only an operator and the bound remove data that clients can still read. */
static bool spares_live_rows(const struct node *n)
{
    return erasure_is_by_cron(&n->ring.erasure) && n->wall_ms < erasure_due_ms(n);
}

/* ---- surveys ---- */

static void survey_deinit(struct survey *s)
{
    buf_deinit(&s->feeds);
    buf_deinit(&s->cursor);
    buf_deinit(&s->obsolete);
    *s = (struct survey){STEP_ENDED};
}

/* Returns the time of day before which the age of a hold is unknown, or 0 (doubt_ages). */
static int64_t ages_known_from_ms(const struct erasure *x)
{
    const struct node *n = x->node;
    return x->ahead_since ? n->wall_ms - (int64_t)((n->now - x->ahead_since) / MS) : 0;
}

/* Returns the time below which doubt_ages makes a hold older than `ms`. Such holds must be removed
 * too, or they would block the erasure for good. */
static int64_t doubted_before_ms(const struct erasure *x, int64_t ms)
{
    struct erase_skew skew = x->coordinator->skew;
    if (!ms) return ms;
    if (x->ahead_since) return later(ms, ages_known_from_ms(x));
    return ms + skew.ahead_ms < skew.until_ms ? ms + skew.ahead_ms : later(ms, skew.until_ms);
}

static void survey_begin(struct erasure *x)
{
    struct node *n = x->node;
    const struct ring_erasure *e = &n->ring.erasure;
    struct survey *s = &x->coordinator->survey;
    int64_t age_ms = erasure_age_max_ms(n);
    bool is_requested = erasure_is_requested(e) && !erasure_is_by_cron(e);
    survey_deinit(s);
    s->step = STEP_PRIMARY;
    s->patient_until = n->now + PATIENCE_NS;
    s->query =
        (struct erase_query){.began_ms = n->wall_ms,
                             .remove_before_ms = is_requested ? e->requested_ms : 0,
                             .removes_unread = is_requested && e->request == ERASURE_WITH_FEEDS};
    if (x->coordinator->fence_began_ms <= n->wall_ms) {
        s->query.fence_ms = x->coordinator->fence_ms;
        s->query.fence_began_ms = x->coordinator->fence_began_ms;
    }
    if (age_ms && !s->query.removes_unread && !spares_live_rows(n))
        s->query.remove_before_ms = later(s->query.remove_before_ms, n->wall_ms - age_ms / 2);
    s->query.remove_before_ms = doubted_before_ms(x, s->query.remove_before_ms);
}

static struct bytes current_feed(const struct survey *s)
{
    struct reader r = reader_of(buf_bytes(&s->feeds));
    (void)reader_take(&r, s->feed_at);
    return reader_blob(&r);
}

static void replace(struct buf *b, struct bytes with)
{
    buf_clear(b);
    buf_append_bytes(b, with);
}

static void take_feed_answer(struct survey *s, const struct erase_answer *a)
{
    struct bytes key = current_feed(s), name = keys_suffix(key, sizeof KEYS_HIDDEN_PREFIX - 1);
    const struct erase_hold *h = &a->hold[HOLD_FEED];
    if (h->exists && h->since_ms == s->hold[HOLD_FEED].since_ms)
        (void)snprintf(s->feed, sizeof s->feed, "%.*s", (int)name.size, (const char *)name.data);
    replace(&s->cursor, a->next);
    if (!a->next.size) s->feed_at += varint_size(key.size) + key.size;
}

static void take_answer(struct survey *s, const struct erase_answer *a)
{
    for (int kind = 0; kind < HOLD_KINDS; kind++) erase_hold_add(&s->hold[kind], a->hold[kind]);
    if (s->step == STEP_META) {
        replace(&s->feeds, a->rest);
        s->step = STEP_FEEDS;
    } else if (s->step == STEP_FEEDS) {
        take_feed_answer(s, a);
    } else {
        if (!s->obsolete.size) replace(&s->cursor, a->next);
        replace(&s->obsolete, a->rest);
    }
    if (s->step == STEP_FEEDS && s->feed_at >= s->feeds.size) {
        s->step = STEP_ROWS;
        keys_slot(&s->cursor, 0);
    }
}

static void on_answer(void *ctx, struct parsed_reply got)
{
    struct erasure *x = ctx;
    struct erasure_coordinator *c = x->coordinator;
    struct node *n = x->node;
    struct erase_answer a;
    c->is_asking = false;
    node_schedule_tick(n, 0);
    if (c->is_outdated) return;
    if (got.type != REPLY_TYPE_STRING || !erase_answer_decode(got.bytes, &a)) {
        if (!c->failing_since) c->failing_since = n->now;
        c->survey_at = n->now + RETRY_NS;
        return;
    }
    c->failing_since = 0;
    if (c->survey.step == STEP_META) c->skew = a.skew;
    take_answer(&c->survey, &a);
    c->survey_at = a.must_wait ? n->now + PATIENT_PAUSE : 0;
}

static void ask(struct erasure *x, const char *name, uint16_t slot, struct bytes argument,
                struct bytes key)
{
    struct erasure_coordinator *c = x->coordinator;
    SCOPED_BUF query = {0};
    erase_query_encode(&c->survey.query, &query);
    struct bytes args[] = {buf_bytes(&query), argument, key};
    c->is_asking = true;
    c->is_outdated = false;
    (void)router_send_to_slot(
        x->node, slot,
        &(struct router_command){name, args, key.size ? 3 : 2, on_answer, x, .unordered = true});
}

static void check_primary(struct erasure *x)
{
    struct node *n = x->node;
    struct survey *s = &x->coordinator->survey;
    uint32_t age_ms;
    bool is_copy = node_is_copy(n, &age_ms);
    int64_t since_ms = age_ms == UINT32_MAX ? 0 : later(n->wall_ms - age_ms, 0);
    if (is_copy && since_ms < s->query.began_ms && s->query.is_patient) {
        x->coordinator->survey_at = n->now + PATIENT_PAUSE;
        return;
    }
    s->hold[HOLD_PRIMARY] = (struct erase_hold){is_copy && since_ms < s->query.began_ms, since_ms};
    s->step = STEP_META;
}

/* Returns false if the survey has no more to do. */
static bool survey_step(struct erasure *x)
{
    struct node *n = x->node;
    struct survey *s = &x->coordinator->survey;
    struct reader obsolete = reader_of(buf_bytes(&s->obsolete));
    struct bytes cursor = buf_bytes(&s->cursor), none = {0};
    s->query.is_patient = n->now < s->patient_until;
    node_schedule_tick(n, 0);
    if (s->step == STEP_PRIMARY)
        check_primary(x);
    else if (s->step == STEP_META)
        ask(x, "synod|erase-meta", 0, none, none);
    else if (s->step == STEP_FEEDS)
        ask(x, "synod|erase-feed", node_slot(n, current_feed(s)), cursor, current_feed(s));
    else if (s->obsolete.size)
        ask(x, "synod|erase-rows", be16_get(reader_blob(&obsolete).data), buf_bytes(&s->obsolete),
            none);
    else if (cursor.size)
        ask(x, "synod|erase-survey", be16_get(cursor.data), cursor, none);
    else
        return false;
    return true;
}

static bool ends_soon(const struct node *n, const struct erase_hold *h)
{
    return h->until_ms && h->until_ms < n->wall_ms + SOON_MS;
}

/* A request first gets a round for all that can go now, unless that round would have to wait for a
 * snapshot, or the complete one can follow shortly. BGREWRITEAOF gets only this round. */
static bool is_worth_a_partial_round(const struct erasure *x, int64_t horizon_ms)
{
    const struct ring_erasure *e = &x->node->ring.erasure;
    const struct erase_hold *hold = x->coordinator->hold;
    bool has_lasting_hold = false;
    for (int kind = 0; kind < HOLD_KINDS; kind++) {
        if (!hold[kind].exists || hold[kind].since_ms >= e->requested_ms) continue;
        if (kind == HOLD_SNAPSHOT) return false;
        has_lasting_hold |= !ends_soon(x->node, &hold[kind]);
    }
    if (erasure_is_by_cron(e))
        return e->began_ms < e->requested_ms &&
               x->coordinator->survey.query.began_ms >= e->requested_ms;
    return e->began_ms < e->requested_ms && has_lasting_hold &&
           horizon_ms > later(e->horizon_ms, e->erased_ms);
}

/* A token's reply can copy any other hold, such as the events of a feed. A survey's horizon
 * therefore covers only the replies that are stored after that survey, and the earlier ones must
 * go. Takes the horizon of the other holds, and returns that of all. */
static int64_t date_replies(struct erasure *x, int64_t horizon_ms)
{
    struct node *n = x->node;
    struct erasure_coordinator *c = x->coordinator;
    struct erase_hold *h = &c->hold[HOLD_TOKEN];
    int64_t stored_ms = h->since_ms, wanted_ms = horizon_wanted(n);
    if (!h->exists) return horizon_ms;
    if (c->replies_from_ms > n->wall_ms + 2 * CLOCK_SKEW_MS) /* the clock was wrong */
        c->replies_from_ms = c->replies_horizon_ms = 0;
    bool are_covered = stored_ms >= c->replies_from_ms;
    h->since_ms = are_covered ? c->replies_horizon_ms : 0;
    if (c->replies_horizon_ms < wanted_ms && c->replies_horizon_ms < horizon_ms &&
        (are_covered || horizon_ms >= wanted_ms)) {
        c->replies_from_ms = n->wall_ms + CLOCK_SKEW_MS;
        c->replies_horizon_ms = horizon_ms;
    }
    h->exists = stored_ms < c->replies_from_ms;
    h->until_ms += c->replies_from_ms - stored_ms; /* if the last one is kept for as long */
    return h->since_ms < horizon_ms ? h->since_ms : horizon_ms;
}

/* While the groups' times are ahead, they stand still when the cluster is down. A hold may then be
 * older than it seems, unless this node has been running since it began. Once the clocks have
 * caught up, the holds of that period still have times that are too late. */
static void doubt_ages(struct erasure *x)
{
    struct erase_skew skew = x->coordinator->skew;
    for (int kind = 0; kind < HOLD_KINDS; kind++) {
        struct erase_hold *h = &x->coordinator->hold[kind];
        if (kind == HOLD_TOKEN || kind == HOLD_PRIMARY) continue;
        if (h->since_ms < ages_known_from_ms(x)) h->since_ms = 0;
        if (!x->ahead_since && h->since_ms < skew.until_ms)
            h->since_ms = later(h->since_ms - skew.ahead_ms, 0);
    }
}

static void survey_end(struct erasure *x)
{
    struct node *n = x->node;
    struct erasure_coordinator *c = x->coordinator;
    struct ring_erasure next = n->ring.erasure;
    int64_t horizon_ms = c->survey.query.began_ms;
    uint64_t pause = backoff(x, RETRY_NS, RESURVEY_NS_MAX);
    memcpy(c->hold, c->survey.hold, sizeof c->hold);
    memcpy(c->feed, c->survey.feed, sizeof c->feed);
    doubt_ages(x);
    for (const struct erase_hold *h = c->hold; h < c->hold + HOLD_KINDS; h++)
        if (h->exists && h->since_ms < horizon_ms && h != &c->hold[HOLD_TOKEN])
            horizon_ms = h->since_ms;
    horizon_ms = date_replies(x, horizon_ms);
    /* The answers have raised the clock past every entry that the survey has seen. */
    int64_t fence_ms = commit_clock_now_ms(&n->commit_clock, n->wall_ms, n->now) + 1;
    /* A fence that is late enough stays, so that slow readers of a feed can pass it. */
    if (c->survey.query.fence_began_ms < later(horizon_wanted(n), ages_known_from_ms(x))) {
        c->fence_ms = fence_ms;
        c->fence_began_ms = c->survey.query.began_ms;
    }
    if (horizon_ms >= horizon_wanted(n) || is_worth_a_partial_round(x, horizon_ms)) {
        next.fence_ts = (uint64_t)fence_ms << 16;
        next.began_ms = c->survey.query.began_ms;
        next.horizon_ms = later(horizon_ms, next.horizon_ms);
        next.phase = ERASURE_LOGS;
        next.serial = next.revision + 1;
        next.is_partial = false;
        erasure_propose(x, next);
        pause = RETRY_NS;
    }
    survey_deinit(&c->survey);
    c->survey_at = n->now + pause;
}

static void survey_tick(struct erasure *x)
{
    struct node *n = x->node;
    struct erasure_coordinator *c = x->coordinator;
    if (c->is_asking || x->is_proposing || !node_due(n, c->survey_at) ||
        !node_due(n, x->propose_at))
        return;
    if (c->survey.step == STEP_ENDED) survey_begin(x);
    if (!survey_step(x)) survey_end(x);
}

/* ---- phases ---- */

void erasure_coordinator_on_progress(struct erasure *x, uint16_t node, uint64_t poll,
                                     struct erasure_progress progress)
{
    struct erasure_coordinator *c = x->coordinator;
    if (c && poll == c->poll)
        c->answer[node_position(node)] = (struct answer){node, poll, progress};
}

static struct erasure_progress progress_of(struct erasure *x, uint16_t id)
{
    const struct answer *a = &x->coordinator->answer[node_position(id)];
    if (!node_is_reachable(x->node, id)) return (struct erasure_progress){ERASURE_AWAITS_NODE};
    return a->node == id ? a->progress : (struct erasure_progress){ERASURE_WORKING};
}

static void end_phase(struct erasure *x)
{
    struct ring_erasure next = x->node->ring.erasure;
    next.is_partial |= is_any_left_out(x->node);
    next.phase = next.phase == ERASURE_LOGS ? ERASURE_FILES : ERASURE_IDLE;
    next.serial = next.revision + 1;
    if (next.phase == ERASURE_IDLE && !next.is_partial)
        next.erased_ms = later(next.erased_ms, next.horizon_ms);
    erasure_propose(x, next);
}

/* A node can receive old data after it has answered, and then changes its token. Two polls in a row
 * with the same tokens prove that all nodes were done at one moment. */
static void evaluate_poll(struct erasure *x)
{
    struct node *n = x->node;
    struct erasure_coordinator *c = x->coordinator;
    uint64_t digest = 1;
    bool are_done = true;
    NODE_FOR_EACH (n, id) {
        const struct answer *a = &c->answer[node_position(id)];
        if (!may_have_data(n, id) || is_left_out(n, id)) continue;
        if (a->node != id || a->poll != c->poll) {
            return;
        }
        are_done &= a->progress.wait == ERASURE_DONE;
        digest += hash_mix(a->progress.token + id);
    }
    if (are_done && digest == c->done_digest) end_phase(x);
    c->done_digest = are_done ? digest : 0;
    c->poll++;
}

/* ---- the report ---- */

__attribute__((format(printf, 3, 4))) static void
add_cause(struct erasure_report *r, int64_t until_ms, const char *format, ...)
{
    va_list args;
    if (r->cause_count == ERASURE_CAUSES_MAX) return;
    struct erasure_cause *cause = &r->cause[r->cause_count++];
    cause->until_ms = until_ms;
    va_start(args, format);
    (void)vsnprintf(cause->text, sizeof cause->text, format, args);
    va_end(args);
}

static const char *const hold_texts[HOLD_KINDS] = {
    [HOLD_SNAPSHOT] = "a snapshot is open; SNAPSHOT LIST shows it, and SNAPSHOT DROP ends it",
    [HOLD_JOB] = "a job is running or has a recent result; JOB LIST and JOB HISTORY show it, and "
                 "JOB FORGET removes a result",
    [HOLD_FEED] = "retains unread events, which go when its readers and consumer groups have "
                  "acknowledged them; FEED READERS and XINFO GROUPS list those, and `synod erase "
                  "--feeds` removes them unread",
    [HOLD_TOKEN] = "recent IDEMPOTENT tokens keep their replies while clients may retry",
    [HOLD_EXPIRY] = "expired keys have not been deleted yet",
    [HOLD_WRITE] = "a transaction or a large write has not ended; TXN LIST shows transactions",
    [HOLD_INDEX] = "a search index is being built or is behind; FT.INFO shows its progress",
    [HOLD_PRIMARY] = "this standby is behind its primary, or is loading",
};

static const char *const wait_texts[ERASURE_WAITS] = {
    [ERASURE_AWAITS_REPLICA] = "has a replica that is behind or is being copied",
    [ERASURE_AWAITS_PEER] = "keeps old log for a replica on another node",
    [ERASURE_AWAITS_BACKUP] = "keeps old log that is not in the backup yet",
    [ERASURE_AWAITS_SPACE] = "lacks the disk space to rewrite its files, or has a damaged one",
    [ERASURE_AWAITS_READER] = "keeps old files for a snapshot, a job, a backup or a long read",
    [ERASURE_AWAITS_SET_ASIDE] = "has set data aside recently; `synod erase` deletes it",
    [ERASURE_AWAITS_OPERATOR] =
        "cannot delete a folder aside-* in its data directory; delete it by hand",
    [ERASURE_AWAITS_NODE] = "is down; start it, or remove it and destroy its disk",
};

/* Returns true if a hold lasts. */
static bool describe_holds(struct erasure *x, struct erasure_report *r)
{
    struct node *n = x->node;
    const struct erasure_coordinator *c = x->coordinator;
    const struct ring_erasure *e = &n->ring.erasure;
    int64_t wanted_ms = erasure_is_requested(e) ? e->requested_ms : horizon_wanted(n);
    bool lasts = false;
    for (int kind = 0; kind < HOLD_KINDS; kind++) {
        struct erase_hold h = c->hold[kind];
        if (!h.exists || h.since_ms >= wanted_ms) continue;
        if (kind == HOLD_FEED)
            add_cause(r, 0, "%s%s %s", c->feed[0] ? "the feed " : "a feed", c->feed,
                      hold_texts[kind]);
        else
            add_cause(r, h.until_ms, "%s", hold_texts[kind]);
        lasts |= !ends_soon(n, &h);
    }
    return lasts;
}

/* Returns true if no node is working, and none has made progress for a while. */
static bool describe_nodes(struct erasure *x, struct erasure_report *r)
{
    struct node *n = x->node;
    struct erasure_coordinator *c = x->coordinator;
    uint8_t phase = (uint8_t)n->ring.erasure.phase;
    uint64_t digest = 0, sum = 0, count = 0;
    bool is_working = false;
    NODE_FOR_EACH (n, id) {
        if (!may_have_data(n, id)) continue;
        struct erasure_progress p = progress_of(x, id);
        if (p.wait == ERASURE_AWAITS_NODE) add_cause(r, 0, "node %u %s", id, wait_texts[p.wait]);
        if (is_left_out(n, id) || phase == ERASURE_IDLE) continue;
        is_working |= p.wait == ERASURE_WORKING;
        digest += hash_mix(p.token + id + ((uint64_t)p.wait << 16) + ((uint64_t)p.percent << 24));
        sum += p.percent;
        count++;
    }
    if (digest != c->state_digest) c->changed_at = n->now;
    c->state_digest = digest;
    /* Each of the other obstacles arises briefly in every round. */
    NODE_FOR_EACH (n, id) {
        uint8_t wait = progress_of(x, id).wait;
        if (may_have_data(n, id) && count && wait > ERASURE_WORKING && wait < ERASURE_AWAITS_NODE &&
            n->now > c->changed_at + POLL_NS_MAX)
            add_cause(r, 0, "node %u %s", id, wait_texts[wait]);
    }
    if (phase == ERASURE_FILES) r->percent = (uint8_t)(10 + 89 * sum / count / 100);
    if (phase == ERASURE_LOGS) r->percent = 5;
    return count && !is_working && n->now > c->changed_at + STALLED_NS;
}

static void send_poll(struct erasure *x)
{
    struct node *n = x->node;
    struct erasure_coordinator *c = x->coordinator;
    const struct ring_erasure *e = &n->ring.erasure;
    struct erasure_report *r = &x->report;
    *r = (struct erasure_report){e->requested_ms};
    r->is_stalled = describe_nodes(x, r);
    bool lasts = describe_holds(x, r);
    bool fails = c->failing_since && n->now > c->failing_since + STALLED_NS;
    if (fails) add_cause(r, 0, "a group does not answer or cannot write; `synod doctor` says why");
    if (e->phase == ERASURE_IDLE)
        r->is_stalled = (lasts && !x->is_proposing && n->now > x->propose_at + RETRY_NS) || fails ||
                        horizon_wanted(n) == INT64_MAX;
    r->awaits_replies =
        c->hold[HOLD_TOKEN].exists && e->phase == ERASURE_IDLE && !spares_live_rows(n);
    erasure_note_report(x);
    erasure_send_poll(x, c->poll);
    erasure_coordinator_on_progress(x, n->identity.node, c->poll, erasure_pass_poll(x, e->serial));
}

/* ---- other changes of the record ---- */

/* Times in the future prove that the clock was wrong, and would cover later deletions. */
static bool correct_times(const struct node *n, struct ring_erasure *e)
{
    int64_t limit_ms = n->wall_ms + CLOCK_SKEW_MS;
    bool has_future = later(e->began_ms, later(e->since_ms, e->requested_ms)) > limit_ms;
    if (!has_future) return false;
    int64_t since_ms = e->erased_ms ? e->erased_ms : e->since_ms;
    *e = (struct ring_erasure){.revision = e->revision,
                               .serial = e->revision + 1,
                               .since_ms = since_ms < n->wall_ms ? since_ms : n->wall_ms,
                               .requested_ms = erasure_is_requested(e) ? n->wall_ms : 0,
                               .request = e->request,
                               .backup_id = e->backup_id};
    return true;
}

/* An upload that begins after a round has ended has no data that the round has erased. Uploads are
 * ordered by their tickets, so the backup reaches the round's time once it has pruned the earlier
 * tickets. Returns true if *e has changed. */
static bool follow_backup(struct node *n, struct ring_erasure *e)
{
    struct archive_tickets t = {0};
    struct ring_erasure_step *step = e->steps, *last = e->steps + RING_ERASURE_STEPS - 1;
    if (e->backup_id != n->ring.backup_id) {
        e->backup_ms = e->backup_id ? 0 : e->erased_ms;
        e->backup_id = n->ring.backup_id;
        memset(e->steps, 0, sizeof e->steps);
        return true;
    }
    FEATURE_FOR_EACH (n, f)
        if (f->archive_tickets) t = f->archive_tickets(n);
    if (step->erased_ms && step->ticket <= t.lowest_stored) {
        e->backup_ms = step->erased_ms;
        memmove(step, step + 1, (size_t)(last - step) * sizeof *step);
        *last = (struct ring_erasure_step){0};
        return true;
    }
    int64_t noted_ms = e->backup_ms;
    for (; step->erased_ms; step++) {
        noted_ms = step->erased_ms;
        if (step == last) break;
    }
    if (e->erased_ms <= noted_ms || !t.unissued) return false;
    *step = (struct ring_erasure_step){t.unissued, e->erased_ms};
    return true;
}

/* ---- the tick ---- */

static void on_skew_stored(void *ctx, struct parsed_reply got)
{
    struct erasure *x = ctx;
    if (got.failure) x->skew_at = x->node->now + RETRY_NS;
}

static void watch_skew(struct erasure *x)
{
    struct node *n = x->node;
    SCOPED_BUF query = {0};
    if (node_expiry_ms(n) <= n->wall_ms + CLOCK_SKEW_MS) {
        x->ahead_since = x->skew_at = 0;
        return;
    }
    if (!x->ahead_since) x->ahead_since = n->now;
    if (!group_serves(n->group[0]) || !node_due(n, x->skew_at)) return;
    x->skew_at = n->now + ERASE_SKEW_INTERVAL_MS * MS;
    erase_query_encode(&(struct erase_query){0}, &query);
    struct bytes args[] = {buf_bytes(&query), {0}};
    (void)router_send_to_slot(n, 0,
                              &(struct router_command){"synod|erase-meta", args, 2, on_skew_stored,
                                                       x, .unordered = true});
}

static void reset(struct erasure *x)
{
    struct node *n = x->node;
    struct erasure_coordinator *c = x->coordinator;
    const struct ring_erasure *e = &n->ring.erasure;
    bool keeps_holds = e->phase != ERASURE_IDLE && c->term == n->group[0]->term;
    survey_deinit(&c->survey);
    if (!keeps_holds) memset(c->hold, 0, sizeof c->hold);
    memset(c->answer, 0, sizeof c->answer);
    c->term = n->group[0]->term;
    c->serial = e->serial;
    c->requested_ms = e->requested_ms;
    c->since = c->changed_at = n->now;
    c->is_outdated = true;
    c->fence_ms = c->fence_began_ms = 0;
    c->replies_from_ms = c->replies_horizon_ms = 0;
    c->poll = io_random(n->io);
    c->survey_at = c->poll_at = c->failing_since = c->done_digest = 0;
}

void erasure_coordinator_tick(struct erasure *x)
{
    struct node *n = x->node;
    const struct ring_erasure *e = &n->ring.erasure;
    watch_skew(x);
    if (!group_serves(n->group[0]) || node_doubts_clock(n)) return;
    struct ring_erasure next = *e;
    if (correct_times(n, &next) || follow_backup(n, &next)) return erasure_propose(x, next);
    bool is_wanted = e->phase == ERASURE_IDLE && horizon_wanted(n) != INT64_MAX;
    if (e->phase == ERASURE_IDLE && !is_wanted && !erasure_is_requested(e)) {
        int64_t sleep_ms = erasure_due_ms(n) - n->wall_ms;
        return node_schedule_tick(
            n, n->now + (uint64_t)(sleep_ms < SLEEP_MS_MAX ? sleep_ms : SLEEP_MS_MAX) * MS);
    }
    if (!x->coordinator) x->coordinator = mem_zalloc(sizeof *x->coordinator);
    struct erasure_coordinator *c = x->coordinator;
    if (c->term != n->group[0]->term || c->serial != e->serial ||
        c->requested_ms != e->requested_ms)
        reset(x);
    if (is_wanted) survey_tick(x);
    if (!node_due(n, c->poll_at)) return;
    c->poll_at = n->now + backoff(x, POLL_NS_MIN, POLL_NS_MAX);
    node_schedule_tick(n, c->poll_at);
    if (e->phase != ERASURE_IDLE) evaluate_poll(x);
    send_poll(x);
}

void erasure_coordinator_free(struct erasure *x)
{
    if (x->coordinator) survey_deinit(&x->coordinator->survey);
    mem_free(x->coordinator);
}
