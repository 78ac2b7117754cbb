/* Builds the reply of SNAPSHOT SCAN ... COLUMNS: chosen fields of many keys, in the buffers of
 * Apache Arrow's "Variable-size Binary Layout". docs/concepts/snapshots.md describes the columns.
 *
 * Threading: one thread at a time may use a builder. */
#ifndef SYNOD_FEATURES_EXPORT_COLUMNS_H
#define SYNOD_FEATURES_EXPORT_COLUMNS_H

#include "redis/internal/db_snapshot.h"

#define COLUMNS_MAX                 1024
#define COLUMNS_NAMES_MAX           (64u << 10) /* bytes of all their names */
#define COLUMNS_ROW_BYTES_MAX       (33u << 20) /* the largest element, and room for its key */
#define COLUMNS_SMALL_ROW_BYTES_MAX (6u << 20)  /* the largest write of a small node */

struct columns;

struct columns_request {
    const struct bytes *names; /* borrowed until columns_free */
    uint32_t count;
    uint8_t type;     /* enum object_type */
    bool of_elements; /* each field of a hash is a row */
    uint64_t rows_max;
    size_t bytes_max; /* the batch is full at this size or number of rows */
    size_t row_bytes_max;
};

/* Returns a builder, or NULL after an error reply. Compiling the paths can take milliseconds. */
struct columns *columns_new(const struct columns_request *request, struct reply *out);
void columns_free(struct columns *c);
/* Adds the rows of a key of the requested type. `ctx` is the builder. */
db_snapshot_visit columns_add;
/* Writes the reply, which is an error with the key if a row has exceeded a limit. */
void columns_reply(struct columns *c, struct bytes cursor, struct reply *out);

#endif
