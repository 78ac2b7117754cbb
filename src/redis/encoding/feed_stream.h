/* The stream into which a change feed's events are relayed, and the rules for reading it
 * (src/features/feeds/README.md).
 *
 * Clients name the stream of the feed NAME by the key `__feed__:NAME`, in any database. The stream
 * is a hidden object (redis/encoding/object.h), so commands that find keys in the ordinary way
 * cannot read, change, expire or evict it. Only the stream commands that call feed_stream_get can
 * reach it, and none of them adds or deletes entries.
 *
 * Invariants:
 * - Entries are removed only by retention, FEED TRIM and erasures, oldest first. stream.max_deleted
 * is the id of the newest entry that was removed. The newest entry is never removed.
 * - A reader has the right to read every key that the feed can report. Events are not filtered,
 *   because a consumer group would then lose the events that one of its members may not see.
 * - A read continues only from an id that this stream has issued and from which no entry is
 *   missing. That also detects a feed that was dropped and created again.
 *
 * All functions are pure functions of a view. */
#ifndef SYNOD_REDIS_ENCODING_FEED_STREAM_H
#define SYNOD_REDIS_ENCODING_FEED_STREAM_H

#include "redis/encoding/stream_rows.h"

struct feed_stream_spec {
    uint64_t id;                     /* distinguishes feeds that have had the same name */
    struct bytes pattern;            /* the keys that the feed reports, as a glob pattern */
    uint64_t databases;              /* the bit set of the databases that it reports */
    uint64_t max_entries, max_bytes; /* the retention; 0 means no limit of that kind */
    uint64_t created_ms; /* distinguishes the feeds of different clusters; 0 if it is not known */
};

/* ---- for the commands that create, fill and delete feeds. `key` includes the prefix. ---- */

/* Creates an empty stream, and replaces any earlier one. Returns false after a cache miss. */
bool feed_stream_create(struct view *v, struct bytes key, const struct feed_stream_spec *spec);
/* Deletes the stream, if it exists. Returns false after a cache miss. */
bool feed_stream_drop(struct view *v, struct bytes key);

/* An open feed stream. */
struct feed_stream {
    struct stream stream;         /* stream.exists is false if there is no such feed */
    struct feed_stream_spec spec; /* the pattern is borrowed until the stream changes */
    uint64_t bytes;               /* the size of the retained entries */
    uint64_t markers;             /* the number of retained entries that are markers */
    bool changed, failed;         /* failed: the stream ends with the entry of feed_stream_fail */
};
/* Opens the stream without checking any rights. Returns false after a cache miss. Otherwise the
 * caller must call feed_stream_end, which applies the retention and writes the changes. */
bool feed_stream_open(struct view *v, struct bytes key, struct feed_stream *f);
/* Appends an entry to an existing stream, under the next id. `fields` is as for stream_append. */
void feed_stream_append(struct feed_stream *f, struct bytes fields);
/* Ends the feed with the entry `op overflow`, because events were lost. Readers get an error after
 * that entry, and feed_stream_append does nothing from then on. */
void feed_stream_fail(struct feed_stream *f);
/* Removes this many entries, which must be fewer than the stream has. */
void feed_stream_remove_oldest(struct feed_stream *f, uint64_t count);
void feed_stream_end(struct feed_stream *f);

struct feed_entry {
    bool is_marker;
    int64_t time_ms; /* 0 for the entry of feed_stream_fail */
};
/* Describes an entry, given its fields as they are stored. */
struct feed_entry feed_entry_of(struct bytes fields);

/* ---- for the stream commands that consumers use ---- */

/* Like stream_get, but also opens the stream of a feed. Replies with NOFEED if the feed does not
 * exist, and with NOPERM if the view's user may not read all keys that it reports. */
bool feed_stream_get(struct view *v, struct bytes key, struct stream *s, struct reply *out);

/* These checks return true for an ordinary stream. For a feed, they return false after a cache
 * miss, or after a FEEDGAP error if the reader would miss entries. */

/* Checks a read of the entries that follow `after`. The id 0-0 requests the feed from its start. */
bool feed_stream_check_position(struct stream *s, struct stream_id after, struct reply *out);
/* Checks a range that begins at `from`. The id 0-0 requests the oldest retained entry. */
bool feed_stream_check_range(struct stream *s, struct stream_id from, struct reply *out);
/* Checks a consumer group's position and its pending entries. */
bool feed_stream_check_group(struct stream *s, const struct stream_group *g, struct reply *out);

#endif
