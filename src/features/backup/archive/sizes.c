/* The sizes affect only where a restore puts the data, so an index need not be trusted. */
#include "features/backup/archive/sizes.h"

#include "features/backup/archive/index.h"
#include "base/array.h"

/* The most indexes that are read on each side of the restore point. Each round of the backup has a
 * piece for every group that is available. */
#define NEARBY_INDEXES_MAX 1024
/* The binary search tries this many indexes in place of one that is damaged. */
#define PROBES_MAX 8

struct search {
    const struct archive *archive;
    struct object_error *error;
    bool failed;
    /* The ranges that have a size, by their first slot. The other elements are zero. */
    struct initial_group *range;
    bool *is_known; /* by slot */
    uint32_t known_slots;
};

/* Returns false, and leaves *x without objects, if the index cannot be read. */
static bool read_index(struct search *s, uint64_t number, struct index *x)
{
    *x = (struct index){0};
    if (s->failed) return false;
    enum archive_result result = index_read(s->archive, number, x, s->error);
    s->failed = result == ARCHIVE_FAILED;
    return result == ARCHIVE_OK;
}

/* Returns the first index in [lo, hi] that has a log piece which ends at or after `ts`. */
static uint64_t find_index(struct search *s, uint64_t lo, uint64_t hi, uint64_t ts)
{
    while (lo < hi) {
        uint64_t middle = hi - (hi - lo) / 2, at = middle;
        uint64_t last = u64_min(hi, middle + PROBES_MAX - 1);
        struct index x;
        while (at <= last && !read_index(s, at, &x)) at++;
        if (at <= last && x.log_ts_before < ts)
            lo = at;
        else
            hi = middle - 1;
        index_deinit(&x);
    }
    return lo;
}

/* Gives the piece's slots their part of its size, unless they have one. */
static void take_piece(struct search *s, const struct piece *p)
{
    if (p->kind != PIECE_LOG || !p->live_bytes) return;
    for (uint16_t lo = p->slot_lo, hi; lo < p->slot_hi; lo = hi + 1) {
        for (hi = lo; hi < p->slot_hi && !s->is_known[hi]; hi++) s->is_known[hi] = true;
        if (hi == lo) continue;
        uint64_t slots = (uint64_t)(hi - lo), all = (uint64_t)(p->slot_hi - p->slot_lo);
        s->range[lo] = (struct initial_group){.slot_lo = lo,
                                              .slot_hi = hi,
                                              .live_bytes = p->live_bytes * slots / all,
                                              .disk_bytes = p->disk_bytes * slots / all};
        s->known_slots += (uint32_t)slots;
    }
}

/* Takes the later pieces of the index first. */
static void take_index(struct search *s, uint64_t number)
{
    struct index x;
    (void)read_index(s, number, &x);
    for (uint32_t i = x.object_count; i-- > 0;)
        for (uint32_t k = x.objects[i].piece_count; k-- > 0;)
            take_piece(s, &x.objects[i].pieces[k]);
    index_deinit(&x);
}

static void list_groups(const struct search *s, struct initial_layout *l)
{
    uint32_t capacity = 0;
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS;) {
        struct initial_group g = s->range[slot];
        if (!s->is_known[slot]) g.slot_lo = g.slot_hi = slot;
        while (!s->is_known[slot] && g.slot_hi < ARCHIVE_SLOTS && !s->is_known[g.slot_hi])
            g.slot_hi++;
        ARRAY_RESERVE(l->group, capacity, l->group_count + 1);
        l->group[l->group_count++] = g;
        slot = g.slot_hi;
    }
}

/* Pieces before the point are preferred, because the next entry may well be the FLUSHALL that is
 * the reason for the restore. */
enum archive_result backup_find_sizes(const struct catalog *c, int64_t to_ms,
                                      struct initial_layout *layout, struct object_error *error)
{
    struct catalog_status status = catalog_status(c);
    struct search s = {.archive = catalog_archive(c),
                       .error = error,
                       .range = mem_zalloc(ARCHIVE_SLOTS * sizeof *s.range),
                       .is_known = mem_zalloc(ARCHIVE_SLOTS * sizeof *s.is_known)};
    uint64_t at = find_index(&s, status.first_index, status.last_index, archive_ts_of_ms(to_ms));
    uint64_t before = u64_min(at - status.first_index, NEARBY_INDEXES_MAX);
    uint64_t after = u64_min(status.last_index - at, NEARBY_INDEXES_MAX);
    for (uint64_t i = 1; i <= before && s.known_slots < ARCHIVE_SLOTS; i++) take_index(&s, at - i);
    for (uint64_t i = 0; i <= after && s.known_slots < ARCHIVE_SLOTS; i++) take_index(&s, at + i);
    if (!s.failed) list_groups(&s, layout);
    mem_free(s.range);
    mem_free(s.is_known);
    return s.failed ? ARCHIVE_FAILED : ARCHIVE_OK;
}
