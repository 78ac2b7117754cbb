/* Records in each SST the earliest due time of its values in each slot (engine_ops.due_times). The
 * record is a table property, so it always matches the file's rows (docs/internals/formats.md).
 *
 * Threading: any thread. */
#ifndef SYNOD_STORE_ROCKS_DUE_H
#define SYNOD_STORE_ROCKS_DUE_H

#include <rocksdb/c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct rocks_due_source {
    /* Like engine_due_fn. The key is given without its plane. */
    uint64_t (*due_of)(void *ctx, const uint8_t *key, size_t size);
    void *ctx;
};

/* Adds the record to the files that are written with `options`. */
void rocks_due_record(rocksdb_options_t *options, struct rocks_due_source source);
/* Lowers due[slot - slot_lo] to the times in all files that overlap the stored keys [lo, hi).
 * Returns false if a file lacks the record, or if a read failed. May block on the disk. */
bool rocks_due_find(rocksdb_t *db, const uint8_t *lo, size_t lo_size, const uint8_t *hi,
                    size_t hi_size, uint16_t slot_lo, uint16_t slot_hi, uint64_t *due);

#ifdef __cplusplus
}
#endif
#endif
