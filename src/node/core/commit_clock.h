/* The hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014) from which a leader
 * takes the commit timestamps of log entries (shard/entry.h, src/features/backup/README.md).
 *
 * The clock is at least every timestamp that this node has issued, applied, read from a replica's
 * record or received from a peer. The wall clock enters it only when a timestamp is issued, so a
 * node that leads no group cannot spread a wrong time.
 *
 * While the clock is ahead of the wall clock, it advances at half the speed of real time. Restore
 * points, which lie between milliseconds, therefore continue while the wall clock catches up.
 *
 * The clock also keeps the latest time for expiry that this node knows of. A command on several
 * groups runs at the latest of their times, so a group that lagged would lose keys early.
 *
 * The module does no I/O and has no global state. A zeroed struct is a new clock. */
#ifndef SYNOD_NODE_CORE_COMMIT_CLOCK_H
#define SYNOD_NODE_CORE_COMMIT_CLOCK_H

#include <stdbool.h>
#include <stdint.h>

struct commit_clock {
    uint64_t latest; /* the highest timestamp so far; 0 if there was none */
    /* The clock last jumped ahead to base_ms, at the monotonic time base_at_ns. */
    int64_t base_ms;
    uint64_t base_at_ns;
    /* The same for the time for expiry; expiry_ms is 0 before the first observation. */
    int64_t expiry_ms;
    uint64_t expiry_at_ns;
};

/* `now_ns` is the monotonic time, and `wall_ms` is the node's Unix time (clock.h). */
void commit_clock_observe(struct commit_clock *c, uint64_t commit_ts, uint64_t now_ns);
/* Returns the Unix time in ms that a timestamp issued now would have at least. */
int64_t commit_clock_now_ms(const struct commit_clock *c, int64_t wall_ms, uint64_t now_ns);
/* Returns false until the millisecond `ms` has ended. After true, all new timestamps are later.
 * Skipping ahead instead would let a loop of commands drive the clock into the future. */
bool commit_clock_pass(struct commit_clock *c, int64_t ms, int64_t wall_ms, uint64_t now_ns);
/* Returns a timestamp above all that were issued or observed. */
uint64_t commit_clock_issue(struct commit_clock *c, int64_t wall_ms, uint64_t now_ns);

/* Records that some group's time for expiry has reached `ms`. Commit timestamps count too. */
void commit_clock_observe_expiry(struct commit_clock *c, int64_t ms, uint64_t now_ns);
/* Returns the lowest time for expiry that a group may use. That is `wall_ms`, unless the clocks
 * were ahead. The result then advances like a group's time (shard/view.h). */
int64_t commit_clock_expiry_ms(const struct commit_clock *c, int64_t wall_ms, uint64_t now_ns);

#endif
