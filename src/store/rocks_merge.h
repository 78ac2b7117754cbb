/* Decides which sorted files (SSTs) are merged, so that each byte is rewritten only a few times.
 *
 * RocksDB ingests a file into the deepest level that has no overlapping file in or above it. Empty
 * levels therefore take flushes at no cost, and only later flushes collect in level 0. RocksDB's
 * own compaction would merge those into level 1 again and again. This module instead merges level 0
 * and the levels of similar size below it in one pass, into the deepest level that is then free.
 * The levels above are empty afterwards. This is size-tiered compaction
 * (docs/internals/storage.md).
 *
 * A merge of more than ROCKS_MERGE_SIZE_FILES full files is a *long merge*. It runs in pieces of
 * that size, in the order of the keys, so it needs little disk space and does not delay the merges
 * of level 0. It keeps no state on disk.
 *
 * The store remains an ordinary leveled RocksDB database. RocksDB itself compacts only level 0, if
 * these merges fall behind.
 *
 * Threading: any thread. The functions that take a database block until the files are written. */
#ifndef SYNOD_STORE_ROCKS_MERGE_H
#define SYNOD_STORE_ROCKS_MERGE_H

#include "base/buf.h"
#include "store/rocks_calls.h"
#include "store/rocks_fs.h"

#include <rocksdb/c.h>
#include <stdbool.h>
#include <stdint.h>

#define ROCKS_LEVELS     7           /* Existing stores have this many. */
#define ROCKS_FILE_BYTES (64u << 20) /* Target size of an SST, unless a test scales it. */
/* A merge starts at this many files in level 0. Most flushes add two: their data and their applied
 * record. A higher number saves writes, but every read searches more files. */
#define ROCKS_MERGE_FILES      10
#define ROCKS_MERGE_SIZE_FILES 16

struct rocks_levels {
    uint32_t level0_files;
    uint64_t bytes[ROCKS_LEVELS];
    uint64_t file_bytes; /* The target size. */
};

/* Returns the level into which all levels above it should be merged now, or 0 for no merge.
 * `budget_bytes` is the disk space that the merge may use. */
int rocks_merge_choose(const struct rocks_levels *levels, uint64_t budget_bytes);

enum rocks_merge_result {
    ROCKS_MERGE_NOT_NEEDED,
    ROCKS_MERGE_DONE,
    /* The disk lacks space, another compaction is using the files, or the merge failed. */
    ROCKS_MERGE_POSTPONED,
};

/* Runs the merge that rocks_merge_choose selects for the database, if any. `budget_bytes` is half
 * of the free disk space. If level 0 does not fit into it, merges only its oldest files; call the
 * function again for the rest. The smallest merge may use twice the budget, because level 0 only
 * grows while it waits. */
enum rocks_merge_result rocks_merge_run(rocksdb_t *db, uint64_t budget_bytes);

/* Merges the newest files of level 0 into one that stays there, for a store whose damage keeps them
 * from moving down. It takes only files that are newer than the one with the number `barrier`, and
 * none that is larger than the others together. It may use twice the budget. Returns true if it has
 * merged any. */
bool rocks_merge_level0(rocksdb_t *db, uint64_t barrier, uint64_t budget_bytes);
/* Returns the number in the name of a file. */
uint64_t rocks_merge_file_number(const rocksdb_livefiles_t *files, int file);

/* The long merges in progress. Each covers only levels above those of the previous one, apart from
 * its output. {0} has none. */
struct rocks_long_merges {
    struct rocks_long_merge {
        int top, output;   /* The levels. */
        struct buf cursor; /* The first key of the next piece. */
    } running[ROCKS_LEVELS];
    uint32_t count, turn;
};
void rocks_long_merges_deinit(struct rocks_long_merges *m);
/* Returns the long merge that should begin now, with an output of at most `output_max`. Its `top`
 * is 0 if there is none. */
struct rocks_long_merge rocks_merge_choose_long(const struct rocks_levels *levels, int output_max,
                                                uint64_t budget_bytes);
/* Does the most urgent step: rocks_merge_run, or else one piece of a long merge. Call it again
 * after ROCKS_MERGE_DONE. */
enum rocks_merge_result rocks_merge_step(rocksdb_t *db, struct rocks_long_merges *m,
                                         uint64_t budget_bytes);
/* Returns the compaction debt: the bytes by which levels 0 and 1 exceed one merge. A small file of
 * level 0 counts as a quarter of a full one, because it costs a read as much. */
uint64_t rocks_merge_debt(rocksdb_t *db);

/* Merges all levels of a range into the last, in one pass that needs disk space only for the live
 * rows. A file in an upper level may span the whole store, and RocksDB would then rewrite all of
 * it. Such files are therefore first cut at the range's bounds, each with at most twice
 * `budget_bytes` of space. Returns false if a step did not fit or failed. */
bool rocks_merge_range(rocksdb_t *db, const struct rocks_range *range, uint64_t budget_bytes);
/* The same for a damaged store, with the level `output` as the last. Garbage that the damage keeps
 * must not cause the same work again and again, so the merge runs only if the levels above have a
 * quarter of the output's bytes in the range. */
bool rocks_merge_range_into(rocksdb_t *db, const struct rocks_range *range, int output,
                            uint64_t budget_bytes);
/* Returns the size of the files that rocks_merge_range rewrites although they extend beyond the
 * range. */
uint64_t rocks_merge_range_excess(rocksdb_t *db, const struct rocks_range *range);

/* Returns true if the keys of file number `file` of the list reach into the range. */
bool rocks_merge_overlaps(const rocksdb_livefiles_t *files, int file,
                          const struct rocks_range *range);

/* Speeds up the reads of a store that no longer receives flushes. Merges the upper levels before
 * level 0 is full, if that combines at least four sorted runs. Returns true if it did. */
bool rocks_merge_idle(rocksdb_t *db, uint64_t budget_bytes);

/* Rewrites one of the unencrypted files of `fs`, which encrypts it. A file of level 0 is merged
 * into level 1 with the rest of both levels. Uses at most twice `budget_bytes` of disk space. */
enum rocks_merge_result rocks_merge_encrypt_file(rocksdb_t *db, struct rocks_fs *fs,
                                                 uint64_t budget_bytes);

/* If the store has more than `files_max` files, joins the longest run of small files in one level.
 * A restore, a received snapshot and the flushes of small groups write such files, and no other
 * compaction touches them. Returns true if it has joined any. */
bool rocks_merge_small_files(rocksdb_t *db, uint32_t files_max, uint64_t budget_bytes);

#endif
