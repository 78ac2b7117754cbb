#include "store/rocks_merge.h"
#include "base/mem.h"
#include "store/rocks_planes.h"

/* A level joins a merge if it is at most this many times as large as the levels above it. */
#define SIZE_RATIO        1
#define IDLE_SIZE_RATIO   2
#define IDLE_RUNS_MIN     4
#define PARTIAL_FILES_MIN 4 /* Fewer files of level 0 are not worth rewriting level 1. */
/* A small store has small files, because its disk reserves only a quarter of its size for a
 * compaction, which rewrites whole files. */
#define STORE_FILES_MIN 16
#define FILE_BYTES_MIN  (4u << 20)
#define SMALL_FILES_MIN 3 /* A file is small if this many of its size fit into a regular one. */

static int file_count(const rocksdb_livefiles_t *files)
{
    return rocksdb_livefiles_count(files);
}

static struct bytes first_key(const rocksdb_livefiles_t *files, int file)
{
    struct bytes key;
    key.data = (const uint8_t *)rocksdb_livefiles_smallestkey(files, file, &key.size);
    return key;
}

static struct bytes last_key(const rocksdb_livefiles_t *files, int file)
{
    struct bytes key;
    key.data = (const uint8_t *)rocksdb_livefiles_largestkey(files, file, &key.size);
    return key;
}

static uint64_t output_file_bytes(const rocksdb_livefiles_t *files)
{
    uint64_t bytes = 0;
    for (int i = 0; i < file_count(files); i++) bytes += rocksdb_livefiles_size(files, i);
    bytes /= STORE_FILES_MIN;
    return bytes < FILE_BYTES_MIN     ? FILE_BYTES_MIN
           : bytes < ROCKS_FILE_BYTES ? bytes
                                      : ROCKS_FILE_BYTES;
}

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
    for (int i = 0; i < file_count(files); i++) {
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

static bool merge_into(rocksdb_t *db, const rocksdb_livefiles_t *files, int first, int output,
                       const struct rocks_range *cut)
{
    size_t count = 0;
    const char **names = mem_alloc((size_t)file_count(files) * sizeof *names);
    for (int i = first; i < file_count(files); i++)
        if (rocksdb_livefiles_level(files, i) <= output)
            names[count++] = rocksdb_livefiles_name(files, i);
    bool merged = rocks_compact_files(db, names, count, output, output_file_bytes(files), cut);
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
    bool merged = output && merge_into(db, files, first, output, NULL);
    rocksdb_livefiles_destroy(files);
    if (merged) return ROCKS_MERGE_DONE;
    return levels.level0_files < ROCKS_MERGE_FILES ? ROCKS_MERGE_NOT_NEEDED : ROCKS_MERGE_POSTPONED;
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
    bool merged = output && runs >= IDLE_RUNS_MIN && merge_into(db, files, 0, output, NULL);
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
               rocks_compact_files(db, &name, 1, level, ROCKS_FILE_BYTES, NULL);
    struct rocks_levels levels = levels_of(files);
    return levels.bytes[0] + levels.bytes[1] <= bytes_max && merge_into(db, files, 0, 1, NULL);
}

/* Starts with the deepest level, because compactions are least likely to rewrite it anyway. */
enum rocks_merge_result rocks_merge_encrypt_file(rocksdb_t *db, struct rocks_fs *fs,
                                                 uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    int i = file_count(files) - 1;
    while (i >= 0 && !rocks_fs_is_plain(fs, rocksdb_livefiles_name(files, i))) i--;
    bool rewritten = i >= 0 && rewrite(db, files, i, 2 * budget_bytes);
    rocksdb_livefiles_destroy(files);
    if (rewritten) return ROCKS_MERGE_DONE;
    return i < 0 ? ROCKS_MERGE_NOT_NEEDED : ROCKS_MERGE_POSTPONED;
}

/* ---- joining small files ---- */

static bool is_small(const rocksdb_livefiles_t *files, int file)
{
    return rocksdb_livefiles_level(files, file) > 0 &&
           rocksdb_livefiles_size(files, file) <= ROCKS_FILE_BYTES / SMALL_FILES_MIN;
}

static unsigned partition_of(const rocksdb_livefiles_t *files, int file)
{
    struct bytes key = first_key(files, file);
    return rocks_key_partition(key.data, key.size);
}

/* Returns how many small files from `first` on can become one. RocksDB lists the files of each
 * level in key order. */
static int small_run(const rocksdb_livefiles_t *files, int first, uint64_t bytes_max)
{
    uint64_t bytes = 0;
    int end = first;
    for (; end < file_count(files) && is_small(files, end); end++) {
        bytes += rocksdb_livefiles_size(files, end);
        if (bytes > bytes_max || partition_of(files, end) != partition_of(files, first) ||
            rocksdb_livefiles_level(files, end) != rocksdb_livefiles_level(files, first))
            break;
    }
    return end - first;
}

bool rocks_merge_small_files(rocksdb_t *db, uint32_t files_max, uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    uint64_t bytes_max = budget_bytes < ROCKS_FILE_BYTES ? budget_bytes : ROCKS_FILE_BYTES;
    int best = 0, most = 0;
    for (int i = 0, count; i < file_count(files); i += count ? count : 1) {
        count = small_run(files, i, bytes_max);
        if (count <= most) continue;
        best = i;
        most = count;
    }
    bool merged = false;
    if (file_count(files) > (int)files_max && most >= SMALL_FILES_MIN) {
        /* RocksDB adds the files in between. */
        const char *ends[] = {rocksdb_livefiles_name(files, best),
                              rocksdb_livefiles_name(files, best + most - 1)};
        merged = rocks_compact_files(db, ends, 2, rocksdb_livefiles_level(files, best),
                                     2 * ROCKS_FILE_BYTES, NULL);
    }
    rocksdb_livefiles_destroy(files);
    return merged;
}

/* ---- merging a range ---- */

bool rocks_merge_overlaps(const rocksdb_livefiles_t *files, int file,
                          const struct rocks_range *range)
{
    return bytes_compare(last_key(files, file), rocks_bound_bytes(&range->lo)) >= 0 &&
           bytes_compare(first_key(files, file), rocks_bound_bytes(&range->hi)) < 0;
}

static bool is_inside(const rocksdb_livefiles_t *files, int file, const struct rocks_range *range)
{
    return bytes_compare(first_key(files, file), rocks_bound_bytes(&range->lo)) >= 0 &&
           bytes_compare(last_key(files, file), rocks_bound_bytes(&range->hi)) < 0;
}

/* RocksDB merges a file of level 0 only together with all older ones. Returns true if that would
 * add a file outside the range to a merge of the range. */
static bool is_level0_wide(const rocksdb_livefiles_t *files, const struct rocks_range *range)
{
    bool needed = false;
    for (int i = 0; i < file_count(files) && rocksdb_livefiles_level(files, i) == 0; i++) {
        needed |= rocks_merge_overlaps(files, i, range);
        if (needed && !is_inside(files, i, range)) return true;
    }
    return false;
}

/* Moves level 0 into level 1, if it cannot take part in the merge of the range. */
static bool cut_level0(rocksdb_t *db, const struct rocks_range *range, uint64_t bytes_max)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_levels levels = levels_of(files);
    bool cut = !is_level0_wide(files, range) || (levels.bytes[0] + levels.bytes[1] <= bytes_max &&
                                                 merge_into(db, files, 0, 1, range));
    rocksdb_livefiles_destroy(files);
    return cut;
}

/* Rewrites each file between level 0 and the last level that crosses a bound of the range. */
static bool cut_middle_levels(rocksdb_t *db, const struct rocks_range *range, uint64_t bytes_max)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    bool cut = true;
    for (int i = 0; cut && i < file_count(files); i++) {
        const char *name = rocksdb_livefiles_name(files, i);
        int level = rocksdb_livefiles_level(files, i);
        if (level == 0 || level == ROCKS_LEVELS - 1) continue;
        if (rocks_merge_overlaps(files, i, range) && !is_inside(files, i, range))
            cut = rocksdb_livefiles_size(files, i) <= bytes_max &&
                  rocks_compact_files(db, &name, 1, level, ROCKS_FILE_BYTES, range);
    }
    rocksdb_livefiles_destroy(files);
    return cut;
}

/* Leaves out the wide files that flushes have added meanwhile, which are newer than all others. */
static bool merge_inside(rocksdb_t *db, const struct rocks_range *range)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    const char **names = mem_alloc(((size_t)file_count(files) + 1) * sizeof *names);
    int top = is_level0_wide(files, range) ? 1 : 0;
    size_t count = 0;
    for (int i = 0; i < file_count(files); i++) {
        int level = rocksdb_livefiles_level(files, i);
        bool may_cross = level == ROCKS_LEVELS - 1;
        if (level >= top && (may_cross ? rocks_merge_overlaps : is_inside)(files, i, range))
            names[count++] = rocksdb_livefiles_name(files, i);
    }
    bool merged = !count || rocks_compact_files(db, names, count, ROCKS_LEVELS - 1,
                                                output_file_bytes(files), NULL);
    mem_free(names);
    rocksdb_livefiles_destroy(files);
    return merged;
}

uint64_t rocks_merge_range_excess(rocksdb_t *db, const struct rocks_range *range)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    uint64_t bytes = 0;
    for (int i = 0; i < file_count(files); i++)
        if (rocksdb_livefiles_level(files, i) == ROCKS_LEVELS - 1 &&
            rocks_merge_overlaps(files, i, range) && !is_inside(files, i, range))
            bytes += rocksdb_livefiles_size(files, i);
    rocksdb_livefiles_destroy(files);
    return bytes;
}

bool rocks_merge_range(rocksdb_t *db, const struct rocks_range *range, uint64_t budget_bytes)
{
    rocks_pause_compactions(db, true);
    bool cut =
        (cut_level0(db, range, 2 * budget_bytes) && cut_middle_levels(db, range, 2 * budget_bytes));
    bool merged = cut && merge_inside(db, range);
    rocks_pause_compactions(db, false);
    return merged;
}
