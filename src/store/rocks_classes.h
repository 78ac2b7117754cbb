/* Records in each SST the slots in which it has values of each class (clear.h). A clear uses this
 * to skip all other slots. The record is a table property, so it always matches the file's rows
 * (docs/internals/formats.md).
 *
 * Threading: any thread. */
#ifndef SYNOD_STORE_ROCKS_CLASSES_H
#define SYNOD_STORE_ROCKS_CLASSES_H

#include <rocksdb/c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Returns the bit set of the classes of a key, which is given without its plane. */
typedef uint64_t rocks_classes_fn(void *ctx, const uint8_t *key, size_t size);

/* Adds the record to all files that are written with `options`. */
void rocks_classes_record(rocksdb_options_t *options, rocks_classes_fn *classes_of, void *ctx);
/* Sets the bit of each slot in which a file that overlaps the stored keys [lo, hi) has a value of
 * one of the classes. `slots` is engine_slots.bits. Returns false if a file lacks the record, or if
 * a read failed. May block on the disk. */
bool rocks_classes_find(rocksdb_t *db, const uint8_t *lo, size_t lo_size, const uint8_t *hi,
                        size_t hi_size, uint64_t classes, uint8_t *slots);

#ifdef __cplusplus
}

#include <rocksdb/table_properties.h>

/* Like rocks_classes_find, for one file and all classes. */
bool rocks_classes_of_file(const rocksdb::TableProperties &file, uint8_t *slots);
#endif
#endif
