/* Turns values and their changes into commands for a Redis or Valkey server, for feeds with the
 * option COMMANDS (src/features/feeds/README.md).
 *
 * The functions have no state, so any thread may call them. They only read from the view, and may
 * leave it with a cache miss, after which the caller discards their results. */
#ifndef SYNOD_FEATURES_FEEDS_REDO_H
#define SYNOD_FEATURES_FEEDS_REDO_H

#include "redis/encoding/object.h"
#include "redis/encoding/redo_log.h"

/* A key and the clock by which its stored expiry times become Unix times. */
struct redo_source {
    struct view *view; /* its now_ms must be 0, so that expired fields are visible */
    const struct object *object;
    int64_t now_ms, wall_ms;
};

/* Appends the commands that replace the key, including its expiry time, to the redo log `out`.
 * Starts at the cursor `from`, which is 0 at first, and stops once `out` has about `bytes_max`
 * bytes. Returns the cursor of the next part, or 0 at the end. A cursor is valid while the key does
 * not change. */
uint64_t redo_put_value(const struct redo_source *s, uint64_t from, size_t bytes_max,
                        struct buf *out);
/* Appends the commands for the current state of these fields of a hash. `names` has blobs. */
void redo_put_fields(const struct redo_source *s, struct bytes names, size_t bytes_max,
                     struct buf *out);
/* Appends the command that gives the existing key its expiry time, or none. */
void redo_put_expiry(const struct redo_source *s, struct buf *out);

/* Moves commands from the front of `log` to `out`, as RESP requests for `key`, until `out` has
 * `bytes_max` bytes. Joins neighbours, such as two RPUSH. */
void redo_encode(struct reader *log, struct bytes key, size_t bytes_max, struct buf *out);

#endif
