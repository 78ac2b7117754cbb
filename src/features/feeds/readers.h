/* The registered readers of a feed, such as links and mirrors (src/features/feeds/README.md).
 *
 * Like a consumer group, a reader has a position, and only MAXLEN, MAXBYTES and `synod erase
 * --feeds` remove later entries. Unlike a group, it belongs to one user, and is a row beside the
 * stream. An acknowledgement therefore wakes none of the clients that wait for the stream.
 *
 * The functions are pure functions of a view. */
#ifndef SYNOD_FEATURES_FEEDS_READERS_H
#define SYNOD_FEATURES_FEEDS_READERS_H

#include "redis/encoding/feed_stream.h"

#define FEED_READERS_MAX     4096 /* of one feed */
#define FEED_READER_NAME_MAX 128  /* bytes */
#define FEED_TRIM_COUNT      1000 /* the most entries that one FEED TRIM removes */

/* Names appear in INFO and in commands that an operator copies into a shell. */
static inline bool feed_reader_name_allows(uint8_t c)
{
    return (c >= '-' && c <= ':') || c == '_' || ((c | 32) >= 'a' && (c | 32) <= 'z');
}

/* The internal forms of FEED ACK, FORGET, READERS and TRIM, which have the stream's key in place of
 * the feed's name. The view's user must have the right to read the feed. */
cmd_fn feed_readers_ack, feed_readers_forget, feed_readers_list, feed_readers_trim;

/* Returns the id up to which all readers and consumer groups have acknowledged the entries, or zero
 * if the feed has neither. The result is invalid after a cache miss. */
struct stream_id feed_readers_acknowledged(struct feed_stream *f);
/* Deletes all readers of the feed. */
void feed_readers_drop(struct feed_stream *f);

#endif
