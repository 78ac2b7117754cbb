#include "store/rocks_merge.h"
#include "base/mem.h"
#include "store/rocks_planes.h"

#include <stdlib.h>

#define UNIT_FILES 3 /* The usual size of level 0 in a merge, in full files. */
/* The top level of a long merge has at least this part of its bytes. Its files would otherwise be
 * cut again for each piece. */
#define TOP_SHARE_DIVISOR     16
#define DAMAGED_SHARE_DIVISOR 4 /* See rocks_merge_range_into. */
#define IDLE_SIZE_RATIO       2
#define IDLE_RUNS_MIN         4
#define PARTIAL_FILES_MIN     4 /* Fewer files of level 0 are not worth rewriting level 1. */
/* A small store has small files, because its disk reserves only a quarter of its size for a
 * compaction, which rewrites whole files. */
#define STORE_FILES_MIN  16
#define FILE_DIVISOR_MAX 16 /* The smallest files have this part of the target size. */
#define SMALL_FILES_MIN  3  /* A file is small if this many of its size fit into a regular one. */

static int file_count(const rocksdb_livefiles_t *files)
{
    return rocksdb_livefiles_count(files);
}

uint64_t rocks_merge_file_number(const rocksdb_livefiles_t *files, int file)
{
    return strtoull(rocksdb_livefiles_name(files, file) + strlen("/"), NULL, 10);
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

static uint64_t output_file_bytes(rocksdb_t *db, const rocksdb_livefiles_t *files)
{
    uint64_t bytes = 0, most = rocks_file_bytes(db);
    for (int i = 0; i < file_count(files); i++) bytes += rocksdb_livefiles_size(files, i);
    return u64_min(u64_max(bytes / STORE_FILES_MIN, most / FILE_DIVISOR_MAX), most);
}

/* The keys in [lo, hi) of the levels from `top` to `output`. */
struct piece {
    struct bytes lo, hi;
    int top, output;
};

static struct rocks_cut cut_of(const struct piece *p)
{
    return (struct rocks_cut){{p->lo.data, p->hi.data}, {p->lo.size, p->hi.size}};
}

/* ---- merging the upper levels ---- */

static uint64_t merge_bytes_max(const struct rocks_levels *levels)
{
    return ROCKS_MERGE_SIZE_FILES * levels->file_bytes;
}

/* Returns the size limit of a merge that is larger than necessary. Such a merge should not make the
 * node reject writes for lack of disk space while it runs. */
static uint64_t optional_bytes_max(const struct rocks_levels *levels, uint64_t budget_bytes)
{
    return u64_min(budget_bytes / 2, merge_bytes_max(levels));
}

/* Returns true if a level should join a merge of `bytes` from the levels above it. It does if it is
 * no larger. A large store would run out of levels that way, so it follows the binomial policy:
 * with m rewrites of each byte, level j holds C(m + j - 1, j) units, and those above it j / m of
 * that (Mathieu et al., "K-Slot SSTable Stack Compaction", 2014). */
static bool joins(const struct rocks_levels *levels, int level, uint64_t bytes)
{
    uint64_t j = (uint64_t)level, m = 1;
    for (uint64_t units = 1; units * UNIT_FILES * levels->file_bytes < levels->bytes[j]; m++)
        units = units * (m + j) / m;
    return levels->bytes[j] * j <= bytes * u64_max(m, j);
}

int rocks_merge_choose(const struct rocks_levels *levels, uint64_t budget_bytes)
{
    /* The output must lie below level 0, so level 1 always takes part. */
    uint64_t bytes = levels->bytes[0] + levels->bytes[1];
    if (levels->level0_files < ROCKS_MERGE_FILES || bytes > budget_bytes) return 0;
    uint64_t bytes_max = optional_bytes_max(levels, budget_bytes);
    int output = 1;
    for (; output + 1 < ROCKS_LEVELS; output++) {
        uint64_t next = levels->bytes[output + 1];
        if (next && (!joins(levels, output + 1, bytes) || bytes + next > bytes_max)) break;
        bytes += next;
    }
    return output;
}

static struct rocks_levels levels_of(rocksdb_t *db, const rocksdb_livefiles_t *files)
{
    struct rocks_levels levels = {.file_bytes = rocks_file_bytes(db)};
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
                       const struct rocks_cut *cut)
{
    size_t count = 0;
    const char **names = mem_alloc((size_t)file_count(files) * sizeof *names);
    for (int i = first; i < file_count(files); i++)
        if (rocksdb_livefiles_level(files, i) <= output)
            names[count++] = rocksdb_livefiles_name(files, i);
    bool merged = rocks_compact_files(db, names, count, output, output_file_bytes(db, files), cut);
    mem_free(names);
    return merged;
}

enum rocks_merge_result rocks_merge_run(rocksdb_t *db, uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_levels levels = levels_of(db, files);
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
    struct rocks_levels levels = levels_of(db, files);
    uint32_t runs = (levels.level0_files + 1) / 2; /* Every other file is an applied record. */
    uint64_t bytes = levels.bytes[0];
    int output = 0;
    for (; output + 1 < ROCKS_LEVELS; output++) {
        uint64_t next = levels.bytes[output + 1];
        if (bytes && next > IDLE_SIZE_RATIO * bytes) break;
        if (bytes + next > optional_bytes_max(&levels, budget_bytes)) break;
        bytes += next;
        runs += next > 0;
    }
    bool merged = output && runs >= IDLE_RUNS_MIN && merge_into(db, files, 0, output, NULL);
    rocksdb_livefiles_destroy(files);
    return merged;
}

bool rocks_merge_level0(rocksdb_t *db, uint64_t barrier, uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    const char **names = mem_alloc(((size_t)file_count(files) + 1) * sizeof *names);
    uint64_t bytes = 0, largest = 0;
    size_t count = 0;
    for (int i = 0; i < file_count(files) && rocksdb_livefiles_level(files, i) == 0; i++) {
        names[i] = rocksdb_livefiles_name(files, i);
        bytes += rocksdb_livefiles_size(files, i);
        largest = u64_max(largest, rocksdb_livefiles_size(files, i));
        if (rocks_merge_file_number(files, i) == barrier || bytes > 2 * budget_bytes) break;
        if (largest <= bytes / 2) count = (size_t)i + 1;
    }
    bool merged =
        count >= PARTIAL_FILES_MIN && rocks_compact_files(db, names, count, 0, UINT64_MAX, NULL);
    mem_free(names);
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
               rocks_compact_files(db, &name, 1, level, rocks_file_bytes(db), NULL);
    struct rocks_levels levels = levels_of(db, files);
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

static bool is_small(const rocksdb_livefiles_t *files, int file, uint64_t file_bytes)
{
    return rocksdb_livefiles_level(files, file) > 0 &&
           rocksdb_livefiles_size(files, file) <= file_bytes / SMALL_FILES_MIN;
}

static unsigned partition_of(const rocksdb_livefiles_t *files, int file)
{
    struct bytes key = first_key(files, file);
    return rocks_key_partition(key.data, key.size);
}

/* Returns how many small files from `first` on can become one. RocksDB lists the files of each
 * level in key order. */
static int small_run(const rocksdb_livefiles_t *files, int first, uint64_t file_bytes,
                     uint64_t budget_bytes)
{
    uint64_t bytes = 0;
    int end = first;
    for (; end < file_count(files) && is_small(files, end, file_bytes); end++) {
        bytes += rocksdb_livefiles_size(files, end);
        if (bytes > u64_min(file_bytes, budget_bytes) ||
            partition_of(files, end) != partition_of(files, first) ||
            rocksdb_livefiles_level(files, end) != rocksdb_livefiles_level(files, first))
            break;
    }
    return end - first;
}

bool rocks_merge_small_files(rocksdb_t *db, uint32_t files_max, uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    uint64_t file_bytes = rocks_file_bytes(db);
    int best = 0, most = 0;
    for (int i = 0, count; i < file_count(files); i += count ? count : 1) {
        count = small_run(files, i, file_bytes, budget_bytes);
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
                                     2 * file_bytes, NULL);
    }
    rocksdb_livefiles_destroy(files);
    return merged;
}

/* ---- merging a range ---- */

static struct piece piece_of(const struct rocks_range *range)
{
    return (struct piece){rocks_bound_bytes(&range->lo), rocks_bound_bytes(&range->hi), 0,
                          ROCKS_LEVELS - 1};
}

static bool overlaps(const rocksdb_livefiles_t *files, int file, const struct piece *p)
{
    return bytes_compare(last_key(files, file), p->lo) >= 0 &&
           bytes_compare(first_key(files, file), p->hi) < 0;
}

bool rocks_merge_overlaps(const rocksdb_livefiles_t *files, int file,
                          const struct rocks_range *range)
{
    struct piece p = piece_of(range);
    return overlaps(files, file, &p);
}

static bool is_inside(const rocksdb_livefiles_t *files, int file, const struct piece *p)
{
    return bytes_compare(first_key(files, file), p->lo) >= 0 &&
           bytes_compare(last_key(files, file), p->hi) < 0;
}

/* RocksDB merges a file of level 0 only together with all older ones. Returns true if that would
 * add a file outside the piece to its merge. */
static bool is_level0_wide(const rocksdb_livefiles_t *files, const struct piece *p)
{
    bool needed = false;
    for (int i = 0; i < file_count(files) && rocksdb_livefiles_level(files, i) == 0; i++) {
        needed |= overlaps(files, i, p);
        if (needed && !is_inside(files, i, p)) return true;
    }
    return false;
}

/* Moves level 0 into level 1, if it cannot take part in the merge of the piece. */
static bool cut_level0(rocksdb_t *db, const struct piece *p, uint64_t bytes_max)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_levels levels = levels_of(db, files);
    struct rocks_cut at = cut_of(p);
    bool cut = !is_level0_wide(files, p) ||
               (levels.bytes[0] + levels.bytes[1] <= bytes_max && merge_into(db, files, 0, 1, &at));
    rocksdb_livefiles_destroy(files);
    return cut;
}

/* Rewrites each file between level 0 and the output that crosses a bound of the piece. */
static bool cut_middle_levels(rocksdb_t *db, const struct piece *p, uint64_t bytes_max)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_cut at = cut_of(p);
    bool cut = true;
    for (int i = 0; cut && i < file_count(files); i++) {
        const char *name = rocksdb_livefiles_name(files, i);
        int level = rocksdb_livefiles_level(files, i);
        if (level == 0 || level < p->top || level >= p->output) continue;
        if (overlaps(files, i, p) && !is_inside(files, i, p))
            cut = rocksdb_livefiles_size(files, i) <= bytes_max &&
                  rocks_compact_files(db, &name, 1, level, rocks_file_bytes(db), &at);
    }
    rocksdb_livefiles_destroy(files);
    return cut;
}

/* Leaves out the wide files that flushes have added meanwhile, which are newer than all others. */
static bool merge_inside(rocksdb_t *db, const struct piece *p)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    const char **names = mem_alloc(((size_t)file_count(files) + 1) * sizeof *names);
    int top = p->top ? p->top : is_level0_wide(files, p) ? 1 : 0;
    size_t count = 0;
    for (int i = 0; i < file_count(files); i++) {
        int level = rocksdb_livefiles_level(files, i);
        if (level >= top && level <= p->output &&
            (level == p->output ? overlaps : is_inside)(files, i, p))
            names[count++] = rocksdb_livefiles_name(files, i);
    }
    bool merged = !count || rocks_compact_files(db, names, count, p->output,
                                                output_file_bytes(db, files), NULL);
    mem_free(names);
    rocksdb_livefiles_destroy(files);
    return merged;
}

uint64_t rocks_merge_range_excess(rocksdb_t *db, const struct rocks_range *range)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct piece p = piece_of(range);
    uint64_t bytes = 0;
    for (int i = 0; i < file_count(files); i++)
        if (rocksdb_livefiles_level(files, i) == p.output && overlaps(files, i, &p) &&
            !is_inside(files, i, &p))
            bytes += rocksdb_livefiles_size(files, i);
    rocksdb_livefiles_destroy(files);
    return bytes;
}

static bool cut_and_merge(rocksdb_t *db, const struct piece *p, uint64_t budget_bytes)
{
    rocks_pause_compactions(db, true);
    bool cut = cut_level0(db, p, 2 * budget_bytes) && cut_middle_levels(db, p, 2 * budget_bytes);
    bool merged = cut && merge_inside(db, p);
    rocks_pause_compactions(db, false);
    return merged;
}

bool rocks_merge_range(rocksdb_t *db, const struct rocks_range *range, uint64_t budget_bytes)
{
    struct piece p = piece_of(range);
    return cut_and_merge(db, &p, budget_bytes);
}

bool rocks_merge_range_into(rocksdb_t *db, const struct rocks_range *range, int output,
                            uint64_t budget_bytes)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct piece p = piece_of(range);
    uint64_t above = 0, inside = 0;
    p.output = output;
    for (int i = 0; i < file_count(files); i++) {
        int level = rocksdb_livefiles_level(files, i);
        if (level <= output && overlaps(files, i, &p))
            *(level < output ? &above : &inside) += rocksdb_livefiles_size(files, i);
    }
    rocksdb_livefiles_destroy(files);
    return output > 0 && above > inside / DAMAGED_SHARE_DIVISOR &&
           cut_and_merge(db, &p, budget_bytes);
}

/* ---- long merges ---- */

void rocks_long_merges_deinit(struct rocks_long_merges *m)
{
    while (m->count) buf_deinit(&m->running[--m->count].cursor);
}

/* Returns true if level 1 must be emptied before level 0 can be merged into it. */
static bool is_level1_full(const struct rocks_levels *levels, uint64_t budget_bytes)
{
    return levels->bytes[1] > merge_bytes_max(levels) / 4 &&
           levels->bytes[0] + levels->bytes[1] > u64_min(merge_bytes_max(levels), budget_bytes);
}

struct rocks_long_merge rocks_merge_choose_long(const struct rocks_levels *levels, int output_max,
                                                uint64_t budget_bytes)
{
    for (int top = 1; top < output_max; top++) {
        bool is_forced = top == 1 && is_level1_full(levels, budget_bytes);
        uint64_t bytes = levels->bytes[top] + (is_forced ? levels->bytes[top + 1] : 0);
        int output = top + is_forced;
        for (; bytes && output < output_max; output++) {
            uint64_t next = levels->bytes[output + 1];
            if (next && (!joins(levels, output + 1, bytes) ||
                         (bytes + next) / TOP_SHARE_DIVISOR > levels->bytes[top]))
                break;
            bytes += next;
        }
        if (is_forced || (bytes > levels->bytes[top] && bytes > merge_bytes_max(levels)))
            return (struct rocks_long_merge){top, output};
    }
    return (struct rocks_long_merge){0};
}

struct extent {
    struct bytes first, last;
    uint64_t bytes;
    bool is_source;
};

static int compare_extents(const void *a, const void *b)
{
    return bytes_compare(((const struct extent *)a)->first, ((const struct extent *)b)->first);
}

/* Lists the files that the merge has not passed yet, by their first keys. */
static void list_rest(const rocksdb_livefiles_t *files, const struct rocks_long_merge *m,
                      struct buf *extents)
{
    for (int i = 0; i < file_count(files); i++) {
        int level = rocksdb_livefiles_level(files, i);
        struct extent e = {first_key(files, i), last_key(files, i),
                           rocksdb_livefiles_size(files, i), level < m->output};
        if (level >= m->top && level <= m->output &&
            bytes_compare(e.last, buf_bytes(&m->cursor)) >= 0)
            buf_append(extents, &e, sizeof e);
    }
    if (extents->size)
        qsort(extents->data, extents->size / sizeof(struct extent), sizeof(struct extent),
              compare_extents);
}

/* Moves the cursor to the next key that the merge has to move down, and writes the end of the piece
 * that starts there to `end`. Returns the size of its files, or 0 if the merge is complete. The
 * piece exceeds `bytes_max` only if it has a single file of each level. */
static uint64_t plan_piece(const rocksdb_livefiles_t *files, struct rocks_long_merge *m,
                           uint64_t bytes_max, struct buf *end)
{
    SCOPED_BUF list = {0};
    list_rest(files, m, &list);
    const struct extent *e = (const struct extent *)(void *)list.data;
    size_t count = list.size / sizeof *e, i = 0;
    while (i < count && !e[i].is_source) i++;
    if (i == count) return 0;
    struct bytes start = e[i].first, last = start;
    if (bytes_compare(start, buf_bytes(&m->cursor)) > 0) {
        buf_clear(&m->cursor);
        buf_append_bytes(&m->cursor, start);
    }
    start = buf_bytes(&m->cursor);
    uint64_t bytes = 0;
    for (i = 0; i < count; i++) {
        if (bytes_compare(e[i].last, start) < 0) continue;
        if (bytes_compare(e[i].first, start) > 0 && bytes + e[i].bytes > bytes_max) break;
        if (bytes_compare(e[i].last, last) > 0) last = e[i].last;
        bytes += e[i].bytes;
    }
    buf_append_bytes(end, i < count ? e[i].first : last);
    if (i == count) buf_u8(end, 0);
    return bytes;
}

static enum rocks_merge_result merge_piece(rocksdb_t *db, struct rocks_long_merge *m,
                                           uint64_t budget_bytes)
{
    SCOPED_BUF end = {0};
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_levels levels = levels_of(db, files);
    uint64_t bytes = plan_piece(files, m, optional_bytes_max(&levels, budget_bytes), &end);
    rocksdb_livefiles_destroy(files);
    if (!bytes) return ROCKS_MERGE_NOT_NEEDED;
    struct piece p = {buf_bytes(&m->cursor), buf_bytes(&end), m->top, m->output};
    if (bytes > budget_bytes || !cut_middle_levels(db, &p, budget_bytes) || !merge_inside(db, &p))
        return ROCKS_MERGE_POSTPONED;
    buf_clear(&m->cursor);
    buf_append_bytes(&m->cursor, p.hi);
    return ROCKS_MERGE_DONE;
}

static struct rocks_levels current_levels(rocksdb_t *db)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    struct rocks_levels levels = levels_of(db, files);
    rocksdb_livefiles_destroy(files);
    return levels;
}

/* The long merges take turns, so that a short one above does not wait for hours. */
static enum rocks_merge_result step_long(rocksdb_t *db, struct rocks_long_merges *m,
                                         const struct rocks_levels *levels, uint64_t budget_bytes)
{
    int output_max = m->count ? m->running[m->count - 1].top : ROCKS_LEVELS - 1;
    struct rocks_long_merge next = rocks_merge_choose_long(levels, output_max, budget_bytes);
    if (next.top) m->running[m->count++] = next;
    if (!m->count) return ROCKS_MERGE_NOT_NEEDED;
    struct rocks_long_merge *one = &m->running[m->turn++ % m->count];
    enum rocks_merge_result result = merge_piece(db, one, budget_bytes);
    if (result != ROCKS_MERGE_NOT_NEEDED) return result;
    buf_deinit(&one->cursor);
    memmove(one, one + 1, (size_t)(m->running + --m->count - one) * sizeof *one);
    return ROCKS_MERGE_DONE;
}

enum rocks_merge_result rocks_merge_step(rocksdb_t *db, struct rocks_long_merges *m,
                                         uint64_t budget_bytes)
{
    struct rocks_levels levels = current_levels(db);
    bool is_full = is_level1_full(&levels, budget_bytes);
    enum rocks_merge_result first =
        is_full ? step_long(db, m, &levels, budget_bytes) : rocks_merge_run(db, budget_bytes);
    if (first == ROCKS_MERGE_DONE) return first;
    enum rocks_merge_result second =
        is_full ? rocks_merge_run(db, budget_bytes) : step_long(db, m, &levels, budget_bytes);
    return second == ROCKS_MERGE_NOT_NEEDED ? first : second;
}

uint64_t rocks_merge_debt(rocksdb_t *db)
{
    struct rocks_levels l = current_levels(db);
    uint64_t bytes = u64_max(l.bytes[0], l.level0_files * l.file_bytes / 4) + l.bytes[1];
    return bytes - u64_min(bytes, merge_bytes_max(&l));
}
