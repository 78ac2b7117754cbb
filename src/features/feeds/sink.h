/* The receiving end of the relay: the commands that run in the group of a feed's stream
 * (src/features/feeds/README.md).
 *
 * A *progress row* in the stream's slot divides the slots into ranges. For each range it holds the
 * position up to which all events have been appended, and the time before which no event is still
 * to come. An event at or below its slot's position is a duplicate, and is dropped. Repeated
 * batches and those of former leaders can therefore neither repeat nor reorder events.
 *
 * The functions are pure functions of a view. */
#ifndef SYNOD_FEATURES_FEEDS_SINK_H
#define SYNOD_FEATURES_FEEDS_SINK_H

#include "features/feeds/event.h"

/* A batch has this header, and then the key and the value of outbox rows as blobs. The rows must be
 * in order of position, and include every committed row of the slots up to the last position. */
struct feed_batch_header {
    uint64_t feed;
    uint16_t slot_lo, slot_hi;
    int64_t complete_ms; /* all later events of the slots have at least this time; 0: unknown */
    bool recovered;      /* the slots may have gone back to an earlier state, which ends the feed */
};
void feed_batch_put_header(struct buf *out, const struct feed_batch_header *h);

/* SYNOD FEED-APPEND key header rows. Replies with 1, or with 0 if the feed has overflowed. */
void feed_sink_append(struct view *v, const struct cmd_args *a, struct reply *out);
/* SYNOD FEED-STREAM key. Creates or deletes the stream, as the group's catalog requires. */
void feed_sink_update(struct view *v, const struct cmd_args *a, struct reply *out);
/* SYNOD FEED-INFO key. Replies with the pairs of FEED INFO, as an array. */
void feed_sink_info(struct view *v, const struct cmd_args *a, struct reply *out);

/* Returns the time of the feed's last marker, or 0. No earlier event is still to come. */
int64_t feed_sink_marker_ms(struct view *v, struct bytes stream_key, uint64_t feed);

/* Returns true if the command appends events to a stream, which a full disk must reject. */
bool feed_sink_needs_disk_space(const struct command *cmd, const struct cmd_args *a);

#endif
