#include "node/core/clock.h"
#include "base/assert.h"
#include "base/node_id.h"

#include <stdlib.h>

#define UNBOUNDED_MS (INT64_MAX / 2)
#define ROUNDING_MS  2  /* of the readings in one measurement */
#define AGREEMENT_MS 10 /* good clocks may differ by this much and still confirm each other */
/* A range stops widening at this age. The clock of a node that is down for long thus keeps its
 * vote, which is better than letting a wrong clock among the others go uncorrected. */
#define WIDENING_AGE_MS_MAX   5000
#define AGE_PER_DOUBT         8 /* this much age weighs as much as 1 ms of a range */
#define PLAUSIBLE_DOWNTIME_MS (INT64_C(365) * 86400000)

constexpr int64_t RECENT_MS = 1500; /* three rounds of measurements */
/* A machine whose clocks have just stopped or leapt takes its earlier measurements for recent ones.
 * Its peers see a jump, and do not follow it until those have aged and it has compared again. */
constexpr int64_t STEADY_AFTER_MS = RECENT_MS + 1000;
constexpr int64_t PEER_JUMP_MS_MIN = 100;

void clock_init(struct clock *c, int64_t boot_ms, int64_t wall_ms, uint32_t drift_ppm)
{
    *c = (struct clock){.offset_ms = wall_ms - boot_ms,
                        .drift_ppm = drift_ppm,
                        .allowed = {-UNBOUNDED_MS, UNBOUNDED_MS, boot_ms},
                        .likely = {-UNBOUNDED_MS, UNBOUNDED_MS, boot_ms}};
}

static bool near(int64_t a, int64_t b)
{
    return a - b <= CLOCK_STEP_MS && b - a <= CLOCK_STEP_MS;
}

/* A jump to the time that the node already uses repairs a wrong clock. It must count at once,
 * because the old offset could form a majority with the next clock that goes wrong. */
static bool is_repair(const struct clock *c, int64_t boot_ms, int64_t offset_ms)
{
    return near(offset_ms, c->offset_ms - clock_correction_ms(c, boot_ms));
}

/* An unset clock is certainly wrong. A wait would only move the jump to a moment when applications
 * have seen the right system time, and have taken locks that the jump ends. A jump far beyond the
 * logged time must persist like any other, because it would expire most keys. */
static bool is_first_setting(const struct clock *c, int64_t boot_ms, int64_t offset_ms)
{
    bool is_far = c->has_logged_time && !clock_is_unset(boot_ms + c->logged_offset_ms) &&
                  offset_ms - c->logged_offset_ms > PLAUSIBLE_DOWNTIME_MS;
    return clock_is_unset(boot_ms + c->offset_ms) && !clock_is_unset(boot_ms + offset_ms) &&
           !is_far;
}

static void update_offset(struct clock *c, int64_t boot_ms, int64_t offset_ms)
{
    if (near(offset_ms, c->offset_ms) || is_repair(c, boot_ms, offset_ms) ||
        is_first_setting(c, boot_ms, offset_ms)) {
        c->offset_ms = offset_ms;
        c->jumped = false;
        return;
    }
    if (!c->jumped || !near(offset_ms, c->jump_offset_ms)) {
        c->jumped = true;
        c->jumped_at_ms = boot_ms;
    }
    c->jump_offset_ms = offset_ms;
    if (boot_ms - c->jumped_at_ms < CLOCK_JUMP_CONFIRM_MS) return;
    c->offset_ms = offset_ms;
    c->jumped = false;
}

/* Returns the range at a later time. It grows with the possible drift of the monotonic time. */
static struct clock_range widen(const struct clock *c, struct clock_range r, int64_t boot_ms)
{
    int64_t age_ms = boot_ms > r.at_ms ? boot_ms - r.at_ms : 0;
    if (age_ms > WIDENING_AGE_MS_MAX) age_ms = WIDENING_AGE_MS_MAX;
    int64_t drift_ms = (age_ms * c->drift_ppm + 999999) / 1000000;
    return (struct clock_range){r.low_ms - drift_ms, r.high_ms + drift_ms, boot_ms};
}

static int64_t excess_ms(int64_t offset_ms, struct clock_range r)
{
    if (offset_ms > r.high_ms) return offset_ms - r.high_ms;
    return offset_ms < r.low_ms ? offset_ms - r.low_ms : 0;
}

/* The correction grows gradually, so that the time does not jump at the edge of the range. */
int64_t clock_correction_ms(const struct clock *c, int64_t boot_ms)
{
    int64_t proven_ms = excess_ms(c->offset_ms, widen(c, c->allowed, boot_ms));
    if (!proven_ms) return 0;
    int64_t likely_ms = excess_ms(c->offset_ms, c->likely);
    return llabs(likely_ms) < llabs(2 * proven_ms) ? likely_ms : 2 * proven_ms;
}

bool clock_has_stepped(const struct clock *c, int64_t boot_ms, int64_t wall_ms)
{
    return wall_ms - boot_ms - (c->jumped ? c->jump_offset_ms : c->offset_ms) > AGREEMENT_MS;
}

int64_t clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms)
{
    update_offset(c, boot_ms, wall_ms - boot_ms);
    return boot_ms + c->offset_ms - clock_correction_ms(c, boot_ms);
}

void clock_defer_jump(struct clock *c, int64_t boot_ms)
{
    c->jumped_at_ms = boot_ms;
}

/* Nodes learn `known_ms` from each other. The margin keeps rounding errors from adding up. */
int64_t clock_time_of_day(struct clock *c, int64_t boot_ms, int64_t clock_ms, int64_t known_ms)
{
    bool was_unset = c->set_at_ms == CLOCK_NOT_SET_YET;
    if (!clock_is_unset(clock_ms)) {
        if (was_unset) c->set_at_ms = clock_ms;
        return clock_ms;
    }
    if (!was_unset || known_ms - boot_ms > c->resumed_offset_ms + AGREEMENT_MS)
        c->resumed_offset_ms = known_ms - boot_ms;
    c->set_at_ms = CLOCK_NOT_SET_YET;
    int64_t resumed_ms = boot_ms + c->resumed_offset_ms;
    return clock_is_unset(resumed_ms) ? clock_ms : resumed_ms;
}

void clock_note_logged(struct clock *c, int64_t boot_ms, int64_t logged_ms)
{
    if (!logged_ms || (c->has_logged_time && logged_ms - boot_ms <= c->logged_offset_ms)) return;
    c->logged_offset_ms = logged_ms - boot_ms;
    c->has_logged_time = true;
}

bool clock_is_in_doubt(const struct clock *c, int64_t boot_ms)
{
    if (c->knows_good_clock || !c->has_logged_time) return false;
    int64_t offset_ms = c->offset_ms - clock_correction_ms(c, boot_ms);
    return offset_ms - c->logged_offset_ms > CLOCK_JUMP_CONFIRM_MS;
}

struct clock_reading clock_report(const struct clock *c, int64_t boot_ms)
{
    return (struct clock_reading){boot_ms + c->offset_ms, clock_correction_ms(c, boot_ms),
                                  c->trust == CLOCK_CONFIRMED, c->is_current};
}

/* Returns the distance between two ranges, which is 0 or less if they overlap. */
static int64_t gap_ms(struct clock_range a, struct clock_range b)
{
    return a.low_ms > b.high_ms ? a.low_ms - b.high_ms : b.low_ms - a.high_ms;
}

/* The earlier range narrows the new one, so a delayed reply loses no precision. If the two do not
 * overlap, the peer's clock has been set. */
void clock_measure(const struct clock *c, struct peer_clock *peer, struct clock_reading reading,
                   int64_t sent_ms, int64_t boot_ms)
{
    struct clock_range earlier = widen(c, peer->range, boot_ms);
    struct clock_range r = {reading.local_ms - boot_ms - ROUNDING_MS,
                            reading.local_ms - sent_ms + ROUNDING_MS, sent_ms};
    r = widen(c, r, boot_ms);
    bool has_jumped = !peer->known || gap_ms(earlier, r) >= PEER_JUMP_MS_MIN;
    int64_t since_ms = has_jumped ? boot_ms : peer->steady_since_ms;
    if (peer->known && gap_ms(earlier, r) <= 0) {
        if (earlier.low_ms > r.low_ms) r.low_ms = earlier.low_ms;
        if (earlier.high_ms < r.high_ms) r.high_ms = earlier.high_ms;
    }
    *peer = (struct peer_clock){true, r, reading, since_ms, sent_ms >= since_ms + STEADY_AFTER_MS};
}

static struct clock_range center_of(struct clock_range r)
{
    int64_t ms = r.low_ms + (r.high_ms - r.low_ms) / 2;
    return (struct clock_range){ms, ms, r.at_ms};
}

/* The bounds of the known clocks. Each array is sorted by itself. */
struct bounds {
    int64_t low_ms[NODE_POSITIONS + 1], high_ms[NODE_POSITIONS + 1];
    uint32_t count;
};

static void insert_sorted(int64_t *values, uint32_t count, int64_t value)
{
    for (; count && values[count - 1] > value; count--) values[count] = values[count - 1];
    values[count] = value;
}

static void bounds_add(struct bounds *b, struct clock_range r)
{
    insert_sorted(b->low_ms, b->count, r.low_ms);
    insert_sorted(b->high_ms, b->count, r.high_ms);
    b->count++;
}

/* Returns the position of the clock to use among the sorted `known` ones. That is their median,
 * unless a minority of all `nodes` could have put it ahead. */
static uint32_t position_to_use(uint32_t known, uint32_t nodes)
{
    uint32_t median = (known - 1) / 2, wrong_max = (nodes - 1) / 2;
    uint32_t safe = known > wrong_max ? known - 1 - wrong_max : 0;
    return median < safe ? median : safe;
}

/* The clock at position `at` among the peers' clocks and one more is that clock, limited to two
 * neighbouring values of the peers. The result therefore stays right if the local clock is set. */
static struct clock_range range_at(const struct bounds *peers, uint32_t at, int64_t boot_ms)
{
    return (struct clock_range){at ? peers->low_ms[at - 1] : -UNBOUNDED_MS,
                                peers->count ? peers->high_ms[at] : UNBOUNDED_MS, boot_ms};
}

/* Returns true if the median of `nodes` clocks is the same, whatever the unknown ones show. */
static bool is_certain(const struct bounds *known, uint32_t nodes)
{
    uint32_t at = (nodes - 1) / 2, unknown = nodes - known->count;
    return unknown <= at && known->low_ms[at] <= known->high_ms[at - unknown] + AGREEMENT_MS;
}

/* A measurement is worse if its round trip was slow, as the first one often is, or if it is old. */
static int64_t doubt_ms(const struct peer_clock *p)
{
    return p->range.high_ms - p->range.low_ms - p->range.at_ms / AGE_PER_DOUBT;
}

/* Returns the offset of the time that the peer uses. */
static struct clock_range time_of(const struct peer_clock *p)
{
    int64_t ms = p->latest.correction_ms;
    return (struct clock_range){p->range.low_ms - ms, p->range.high_ms - ms, p->range.at_ms};
}

static bool is_recent(const struct peer_clock *p, int64_t boot_ms)
{
    return p->known && boot_ms - p->range.at_ms <= RECENT_MS;
}

/* Returns the best of the recent readings that report a current time, or nullptr. */
static const struct peer_clock *find_current(struct peer_clock *const *peers, uint32_t count,
                                             int64_t boot_ms)
{
    const struct peer_clock *best = nullptr;
    for (uint32_t i = 0; i < count; i++) {
        const struct peer_clock *p = peers[i];
        if (!is_recent(p, boot_ms) || !p->latest.is_current) continue;
        if (!best || p->is_steady > best->is_steady ||
            (p->is_steady == best->is_steady && doubt_ms(p) < doubt_ms(best)))
            best = p;
    }
    return best;
}

/* An old measurement that contradicts the cluster's time takes that time. Forgetting it instead
 * would leave this node without a majority if the current peer failed too. */
static void overrule_old(const struct clock *c, struct peer_clock *const *peers, uint32_t count,
                         struct clock_range time, int64_t boot_ms)
{
    for (uint32_t i = 0; i < count; i++) {
        struct peer_clock *p = peers[i];
        if (!p->known || is_recent(p, boot_ms) || gap_ms(widen(c, p->range, boot_ms), time) <= 0)
            continue;
        p->range = (struct clock_range){time.low_ms, time.high_ms, p->range.at_ms};
        p->latest.correction_ms = 0;
    }
}

/* A node that reaches only a part of the majority cannot compute the median itself. */
static void adopt_confirmed(struct clock *c, struct peer_clock *const *peers, uint32_t count)
{
    const struct peer_clock *best = NULL;
    for (uint32_t i = 0; i < count; i++)
        if (peers[i]->latest.confirmed && (!best || doubt_ms(peers[i]) < doubt_ms(best)))
            best = peers[i];
    if (!best) return;
    c->trust = CLOCK_ADOPTED;
    c->allowed = time_of(best);
    c->likely = center_of(c->allowed);
}

void clock_compare(struct clock *c, struct peer_clock *const *peers, uint32_t count,
                   int64_t boot_ms)
{
    struct bounds known = {.count = 0}, centers = {.count = 0}, recent = {.count = 0};
    ASSERT(count <= NODE_POSITIONS);
    const struct peer_clock *current = find_current(peers, count, boot_ms);
    if (current && current->is_steady) overrule_old(c, peers, count, time_of(current), boot_ms);
    for (uint32_t i = 0; i < count; i++) {
        if (!peers[i]->known) continue;
        bounds_add(&known, widen(c, peers[i]->range, boot_ms));
        bounds_add(&centers, center_of(peers[i]->range));
        if (is_recent(peers[i], boot_ms)) bounds_add(&recent, widen(c, peers[i]->range, boot_ms));
    }
    uint32_t at = position_to_use(known.count + 1, count + 1);
    c->allowed = range_at(&known, at, boot_ms);
    c->likely = range_at(&centers, at, boot_ms);
    struct clock_range own = {c->offset_ms, c->offset_ms, boot_ms};
    bounds_add(&known, own);
    bounds_add(&recent, own);
    c->is_current = is_certain(&recent, count + 1);
    c->trust = is_certain(&known, count + 1) ? CLOCK_CONFIRMED : CLOCK_UNCONFIRMED;
    if (c->trust == CLOCK_UNCONFIRMED) adopt_confirmed(c, peers, count);
    c->knows_good_clock = c->trust != CLOCK_UNCONFIRMED || known.count > count / 2;
    /* Either side may be wrong, so the node keeps its time but no longer spreads it. */
    int64_t used_ms = c->offset_ms - clock_correction_ms(c, boot_ms);
    if (current && c->trust == CLOCK_CONFIRMED && !c->is_current &&
        llabs(excess_ms(used_ms, time_of(current))) > AGREEMENT_MS)
        c->trust = CLOCK_UNCONFIRMED;
}
