#include "store/rocks_merge.h"
#include "base/bytes.h"
#include "base/mem.h"

/* A level joins a merge if it is at most this many times as large as the levels above it. */
#define SIZE_RATIO        1
#define IDLE_SIZE_RATIO   2
#define IDLE_RUNS_MIN     4
#define PARTIAL_FILES_MIN 4           /* Fewer files of level 0 are not worth rewriting level 1. */
#define SPLIT_BYTES_MIN   (12u << 10) /* RocksDB cuts files only between blocks of 4 KiB. */

/* ---- merging the upper levels ---- */

/* Returns the size limit of a merge that is larger than necessary. Such a merge should not make the
 * node reject writes for lack of disk space while it runs. */
static uint64_t optional_bytes_max(uint64_t budget_bytes)
{
    return budget_bytes / 2 < ROCKS_MERGE_BYTES_MAX ? budget_bytes / 2 : ROCKS_MERGE_BYTES_MAX;
}

int rocks_merge_choose(const struct rocks_levels *levels, uint64_t budget_bytes)
{
    /* The output must lie below level 0, so level 1 always takes part. */
    uint64_t bytes = levels->bytes[0] + levels->bytes[1];
    if (levels->level0_files < ROCKS_MERGE_FILES || bytes > budget_bytes) return 0;
    uint64_t bytes_max = optional_bytes_max(budget_bytes);
    int output = 1;
    for (; output + 1 < ROCKS_LEVELS; output++) {
        uint64_t next = levels->bytes[output + 1];
        if (next && (next > SIZE_RATIO * bytes || bytes + next > bytes_max)) break;
        bytes += next;
    }
    return output;
}

static struct rocks_levels levels_of(const rocksdb_livefiles_t *files)
{
    struct rocks_levels levels = {0};
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        int level = rocksdb_livefiles_level(files, i);
        levels.level0_files += level == 0;
        if (level < ROCKS_LEVELS) levels.bytes[level] += rocksdb_livefiles_size(files, i);
    }
    return levels;
}

/* Leaves the newest files of level 0 out of a merge that would not fit on the disk. Otherwise level
 * 0 would keep growing, and no later merge would fit either. RocksDB lists these files first.
 * Returns their number, and subtracts their size from `levels`. */
static int skip_newest(const rocksdb_livefiles_t *files, struct rocks_levels *levels,
                       uint64_t budget_bytes)
{
    int skipped = 0;
    while (levels->bytes[0] + levels->bytes[1] > budget_bytes &&
           skipped + PARTIAL_FILES_MIN < (int)levels->level0_files)
        levels->bytes[0] -= rocksdb_livefiles_size(files, skipped++);
    return skipped;
}

static bool merge_into(rocksdb_t *db, const rocksdb_livefiles_t *files, int first, int output)
{
    size_t count = 0;
    const char **names = mem_alloc((size_t)rocksdb_livefiles_count(files) * sizeof *names);
    for (int i = first; i < rocksdb_livefiles_count(files); i++)
        if (rocksdb_livefiles_level(files, i) <= output)
            names[count++] = rocksdb_livefiles_name(files, i);
    bool merged = rocks_fs_compact_files(db, names, count, output, ROCKS_FILE_BYTES);
    mem_free(names);
    return merged;
}

enum rocks_merge_result rocks_merge_run(rocksdb_t *db, uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_levels levels = levels_of(files);
    int first = skip_newest(files, &levels, budget_bytes);
    int output = rocks_merge_choose(&levels, budget_bytes);
    if (!output) output = rocks_merge_choose(&levels, 2 * budget_bytes);
    bool merged = output && merge_into(db, files, first, output);
    rocksdb_livefiles_destroy(files);
    if (merged) return ROCKS_MERGE_DONE;
    return levels.level0_files < ROCKS_MERGE_FILES ? ROCKS_MERGE_NOT_NEEDED : ROCKS_MERGE_POSTPONED;
}

bool rocks_merge_all(rocksdb_t *db)
{
    rocks_fs_pause_compactions(db, true);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    bool merged = merge_into(db, files, 0, ROCKS_LEVELS - 1);
    rocksdb_livefiles_destroy(files);
    rocks_fs_pause_compactions(db, false);
    return merged;
}

bool rocks_merge_idle(rocksdb_t *db, uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_levels levels = levels_of(files);
    uint32_t runs = (levels.level0_files + 1) / 2; /* Every other file is an applied record. */
    uint64_t bytes = levels.bytes[0];
    int output = 0;
    for (; output + 1 < ROCKS_LEVELS; output++) {
        uint64_t next = levels.bytes[output + 1];
        if (bytes && next > IDLE_SIZE_RATIO * bytes) break;
        if (bytes + next > optional_bytes_max(budget_bytes)) break;
        bytes += next;
        runs += next > 0;
    }
    bool merged = output && runs >= IDLE_RUNS_MIN && merge_into(db, files, 0, output);
    rocksdb_livefiles_destroy(files);
    return merged;
}

/* ---- encrypting ---- */

static bool rewrite(rocksdb_t *db, const rocksdb_livefiles_t *files, int file, uint64_t bytes_max)
{
    const char *name = rocksdb_livefiles_name(files, file);
    int level = rocksdb_livefiles_level(files, file);
    if (level > 0)
        return rocksdb_livefiles_size(files, file) <= bytes_max &&
               rocks_fs_compact_files(db, &name, 1, level, ROCKS_FILE_BYTES);
    struct rocks_levels levels = levels_of(files);
    return levels.bytes[0] + levels.bytes[1] <= bytes_max && merge_into(db, files, 0, 1);
}

/* Starts with the deepest level, because compactions are least likely to rewrite it anyway. */
enum rocks_merge_result rocks_merge_encrypt_file(rocksdb_t *db, struct rocks_fs *fs,
                                                 uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    int i = rocksdb_livefiles_count(files) - 1;
    while (i >= 0 && !rocks_fs_is_plain(fs, rocksdb_livefiles_name(files, i))) i--;
    bool rewritten = i >= 0 && rewrite(db, files, i, 2 * budget_bytes);
    rocksdb_livefiles_destroy(files);
    if (rewritten) return ROCKS_MERGE_DONE;
    return i < 0 ? ROCKS_MERGE_NOT_NEEDED : ROCKS_MERGE_POSTPONED;
}

/* ---- splitting wide files ---- */

static bool ends_before(const rocksdb_livefiles_t *files, int a, int b)
{
    struct bytes end, start;
    end.data = (const uint8_t *)rocksdb_livefiles_largestkey(files, a, &end.size);
    start.data = (const uint8_t *)rocksdb_livefiles_smallestkey(files, b, &start.size);
    return bytes_compare(end, start) < 0;
}

/* Returns the bytes that a file overlaps in the first deeper level in which it overlaps any.
 * Returns 0 for one or two files, because even the smallest piece may overlap two. */
static uint64_t overlap_below(const rocksdb_livefiles_t *files, int file)
{
    uint64_t bytes[ROCKS_LEVELS] = {0};
    uint32_t count[ROCKS_LEVELS] = {0};
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        int level = rocksdb_livefiles_level(files, i);
        if (level >= ROCKS_LEVELS || ends_before(files, i, file) || ends_before(files, file, i))
            continue;
        bytes[level] += rocksdb_livefiles_size(files, i);
        count[level]++;
    }
    for (int level = rocksdb_livefiles_level(files, file) + 1; level < ROCKS_LEVELS; level++)
        if (count[level]) return count[level] > 2 ? bytes[level] : 0;
    return 0;
}

void rocks_merge_split_wide_files(rocksdb_t *db, uint64_t overlap_bytes, uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        const char *name = rocksdb_livefiles_name(files, i);
        int level = rocksdb_livefiles_level(files, i);
        uint64_t size = rocksdb_livefiles_size(files, i);
        if (level == 0 || size < SPLIT_BYTES_MIN || size > budget_bytes) continue;
        uint64_t overlap = overlap_below(files, i), pieces = overlap / overlap_bytes;
        if (overlap > budget_bytes && pieces >= 2)
            (void)rocks_fs_compact_files(db, &name, 1, level, size / pieces + 1);
    }
    rocksdb_livefiles_destroy(files);
}
