/* Begins a hold (shard/time_hold.h) when the clock of a single node steps forward, as it does when
 * NTP first sets it. Several nodes have the median of their clocks instead (clock.h).
 *
 * A hold lasts until the relative lifetimes that this process has granted have ended, and at most
 * as long as a token. Data that was already stored meanwhile expires late by up to the step.
 *
 * Threading: event loop only, except for `lifetimes_end_ms`. */
#ifndef SYNOD_NODE_CORE_CLOCK_HOLD_H
#define SYNOD_NODE_CORE_CLOCK_HOLD_H

#include "base/buf.h"
#include "shard/time_hold.h"

struct node;

struct clock_hold {
    struct time_hold current; /* stays after its end, for evaluations at an earlier time */
    int64_t stepped_to_ms;    /* the node's time for expiry just after the step */
    int64_t offset_ms;        /* the time of day minus the time since boot, at the last update */
    _Atomic int64_t lifetimes_end_ms; /* raised by view_time_from_ttl */
};

/* Call it whenever the node's time of day has been set. */
void clock_hold_update(struct node *n);
/* Append and load the hold (docs/internals/formats.md). A damaged record is ignored. */
void clock_hold_put_record(const struct node *n, struct buf *out);
void clock_hold_load_record(struct node *n, struct reader *in);

#endif
