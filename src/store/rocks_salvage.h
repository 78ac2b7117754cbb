/* Finds out what removing damaged SST files would change.
 *
 * A file in an upper level spans the keys of a whole group, although one bad block destroys only a
 * few of them. A salvage reads the files' key ranges twice, side by side: as the store has them,
 * and without these files. It reports the keys that differ, and the ranges that cannot be read.
 * Once the current state of those keys has been written again, the files can be removed, and only
 * the unreadable ranges change. Reading the files alone would not do, because RocksDB's iterators
 * hide the deletions in them.
 *
 * An iterator fails throughout an unreadable range, but a point read fails only if it needs the bad
 * block. The salvage therefore also reports the keys in such a range whose point read gives another
 * result than the other files do. It finds them by reading each damaged file alone.
 *
 * All keys here are stored keys (rocks_planes.h).
 *
 * Threading: one thread at a time. All functions block. */
#ifndef SYNOD_STORE_ROCKS_SALVAGE_H
#define SYNOD_STORE_ROCKS_SALVAGE_H

#include "store/rocks_calls.h"

#ifdef __cplusplus
extern "C" {
#endif

struct rocks_slice {
    const char *data;
    size_t size;
};

/* Receives the results in ascending order. The keys are borrowed for the call. */
struct rocks_salvage_sink {
    void (*differs)(void *ctx, struct rocks_slice key);
    void (*unreadable)(void *ctx, struct rocks_slice lo, struct rocks_slice hi); /* [lo, hi) */
    void *ctx;
};

struct rocks_salvage;
/* Takes the numbers of `count` files. Borrows `db`. */
struct rocks_salvage *rocks_salvage_new(rocksdb_t *db, const uint64_t *file, uint32_t count);
void rocks_salvage_free(struct rocks_salvage *s); /* Accepts NULL. */
/* Returns false if the store cannot open the file with this number, which is one of those. */
bool rocks_salvage_can_open(const struct rocks_salvage *s, uint64_t file);
/* Reads about `bytes` more. Returns false once nothing remains. */
bool rocks_salvage_step(struct rocks_salvage *s, uint64_t bytes,
                        const struct rocks_salvage_sink *sink);

/* Visits the keys in the intact blocks of every file, one file after the other. The bounds [lo, hi)
 * have no plane, and apply in each one. */
void rocks_salvage_each_key(rocksdb_t *db, struct rocks_slice lo, struct rocks_slice hi,
                            void (*each)(void *ctx, struct rocks_slice key), void *ctx);

/* The files of a salvage, which iterators can leave out. The set outlives the salvage. */
struct rocks_files;
struct rocks_files *rocks_salvage_files(const struct rocks_salvage *s);
void rocks_files_free(struct rocks_files *files);
/* Returns false only if none of the files has a value of any class in this slot (clear.h). */
bool rocks_files_have_class_rows(const struct rocks_files *files, uint16_t slot);
/* Makes iterators with these options ignore the files. The options borrow the set. */
void rocks_files_skip(const struct rocks_files *files, rocksdb_readoptions_t *options);

/* Makes the store that is opened with `options` continue after a compaction has failed to read a
 * file; RocksDB would reject all further writes. `failed` receives the error's text, on any thread.
 */
void rocks_survive_damage(rocksdb_options_t *options, void (*failed)(void *ctx, const char *text),
                          void *ctx);

#ifdef __cplusplus
}
#endif
#endif
