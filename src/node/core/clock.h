/* The wall-clock time that a node uses to expire keys and idempotency tokens. Expiry is
 * irreversible, so one wrong system clock must not decide it. Two rules protect it:
 *
 * - The time advances with the monotonic time since boot. A jump of the system clock is accepted
 *   only after it has persisted for CLOCK_JUMP_CONFIRM_MS, if it leads to the cluster's time, or if
 *   it sets a clock that was unset to a plausible time.
 * - The time is the median of all hosts' clocks. With an even number of hosts the earlier middle
 *   value is used, because expiring late does less harm than expiring early. For the same reason,
 *   a node that knows only some clocks assumes that a minority of all nodes is ahead among them.
 *
 * A round trip measures a peer's clock only to within a range (Cristian, "Probabilistic clock
 * synchronization", 1989), so the median is a range too. A clock within that range is not
 * corrected, however slow the network. A clock far outside it is replaced by the best estimate of
 * the median.
 *
 * The last measurement of an unreachable peer keeps its vote, but it shares any later error of this
 * machine's monotonic time. A peer that has recently measured a majority therefore overrules it.
 *
 * A clock is stored as an offset in ms: wall-clock time minus this machine's time since boot. The
 * module does no I/O and has no global state. cluster/clock_sync.c exchanges the readings. */
#ifndef SYNOD_NODE_CORE_CLOCK_H
#define SYNOD_NODE_CORE_CLOCK_H

#include <stdbool.h>
#include <stdint.h>

#define CLOCK_STEP_MS         1000  /* smaller changes are drift or NTP corrections, not jumps */
#define CLOCK_JUMP_CONFIRM_MS 60000 /* a jump that persists this long is accepted */
#define CLOCK_SET_MS_MIN      1577836800000 /* 2020-01-01 */
#define CLOCK_NOT_SET_YET     INT64_MAX

/* A machine without a clock battery starts at a fixed date, such as 1970 or 2000. */
static inline bool clock_is_unset(int64_t unix_ms)
{
    return unix_ms < CLOCK_SET_MS_MIN;
}

/* An offset lay between these bounds at the time since boot `at_ms`. */
struct clock_range {
    int64_t low_ms, high_ms, at_ms;
};

enum clock_trust {
    CLOCK_UNCONFIRMED, /* the clocks that are unknown could move the median */
    CLOCK_ADOPTED,     /* so they could, but this is the time of a peer that has CLOCK_CONFIRMED */
    CLOCK_CONFIRMED,
};

struct clock {
    int64_t offset_ms;      /* the accepted offset */
    int64_t jump_offset_ms; /* the system clock's offset since an unconfirmed jump */
    int64_t jumped_at_ms;   /* time since boot of that jump */
    bool jumped;
    uint32_t drift_ppm;
    struct clock_range allowed; /* an offset in this range may be the median */
    struct clock_range likely;  /* the same if each peer's clock is in the middle of its range */
    enum clock_trust trust;
    bool is_current;       /* the recent measurements alone confirm the time */
    bool knows_good_clock; /* the known clocks are too many to be all wrong, or one is confirmed */
    int64_t logged_offset_ms; /* the offset of the latest time that this node has found in a log */
    bool has_logged_time;
    int64_t resumed_offset_ms; /* the offset of the time of day while the clock is unset */
    int64_t day_offset_ms;     /* the offset of the node's latest time of day */
    /* The time of day at which the clock stopped being unset. It is CLOCK_NOT_SET_YET until then,
     * and 0 if the clock has been set since the start. */
    int64_t set_at_ms;
};

/* The state of a node's clock, as it is sent to a peer. */
struct clock_reading {
    int64_t local_ms;      /* the node's own clock, in Unix ms */
    int64_t correction_ms; /* by how much that is ahead of the time that the node uses */
    bool confirmed;
    bool is_current; /* as in struct clock; implies `confirmed` */
};

/* This node's knowledge of a peer's clock. All zeros means that it has not been measured. */
struct peer_clock {
    bool known;
    struct clock_range range;
    struct clock_reading latest;
    int64_t steady_since_ms; /* time since boot of the first measurement, or of the latest jump */
    bool is_steady; /* `latest` depends on no measurement that the peer took before that time */
};

/* `boot_ms` is the monotonic time since boot, and `wall_ms` is the system clock's reading.
 * `drift_ppm` bounds the error in the rate of the monotonic time. */
void clock_init(struct clock *c, int64_t boot_ms, int64_t wall_ms, uint32_t drift_ppm);
/* Returns true if the system clock has gained on the monotonic time since the last clock_read, by
 * more than rounding explains. */
bool clock_has_stepped(const struct clock *c, int64_t boot_ms, int64_t wall_ms);
/* Returns the time to use for expiry, in Unix ms. */
int64_t clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms);
/* Restarts the wait of a jump that has not been accepted yet. */
void clock_defer_jump(struct clock *c, int64_t boot_ms);
/* Returns the time of day, given a result of clock_read. While that is unset, the time continues at
 * full speed from `known_ms`, the latest time of day that the node can derive from its data. */
int64_t clock_time_of_day(struct clock *c, int64_t boot_ms, int64_t clock_ms, int64_t known_ms);
/* Returns by how many ms the local clock is ahead of (positive) or behind (negative) the time that
 * clock_read returns. */
int64_t clock_correction_ms(const struct clock *c, int64_t boot_ms);
/* Records a Unix time that the node has found in a log. The true time is not earlier. */
void clock_note_logged(struct clock *c, int64_t boot_ms, int64_t logged_ms);
/* Returns true if all known clocks may be wrong, and they are more than CLOCK_JUMP_CONFIRM_MS past
 * the logged time. A long downtime and a clock that is far ahead then look the same. */
bool clock_is_in_doubt(const struct clock *c, int64_t boot_ms);
struct clock_reading clock_report(const struct clock *c, int64_t boot_ms);
/* Records a reading that the peer took between `sent_ms` and `boot_ms`, both times since boot. */
void clock_measure(const struct clock *c, struct peer_clock *peer, struct clock_reading reading,
                   int64_t sent_ms, int64_t boot_ms);
/* Recomputes the median and the trust in it. `peers` has the clocks of all `count` other hosts,
 * measured or not; at most NODE_POSITIONS. Corrects the old measurements that are overruled. */
void clock_compare(struct clock *c, struct peer_clock *const *peers, uint32_t count,
                   int64_t boot_ms);

#endif
