#include "shard/lookahead.h"
#include "base/hash.h"
#include "shard/key_layout.h"

#define MISS_NS 1000 /* A failed lookup takes longer than the view charges for a read. */

enum lookahead_kind lookahead_kind_of(struct bytes row)
{
    if (keys_is_meta(row)) return LOOKAHEAD_META;
    if (row.size > 2 && row.data[2] == KEYS_INDEX) return LOOKAHEAD_ELEMENTS;
    return row.size >= KEYS_SUB_HEAD && row.data[2] == KEYS_SUB ? LOOKAHEAD_ELEMENTS
                                                                : LOOKAHEAD_OTHER;
}

/* Returns the number of misses of the row, including this one. If two rows have the same hash, the
 * second is only fetched in a later round. */
static uint32_t count_miss(struct view_ahead *a, struct bytes row)
{
    uint64_t hash = hash64_keyed(row, 0);
    uintptr_t times = (uintptr_t)map_get(&a->misses, hash) + 1;
    map_put(&a->misses, hash, (void *)times);
    return (uint32_t)times;
}

/* COPY reads a collection as a range, and so do the commands on a long string. */
static bool is_object_range(const struct view *v, struct bytes lo, struct bytes hi)
{
    return v->at_coordinator && lo.data[2] == KEYS_SUB && bytes_compare(lo, hi) < 0;
}

void lookahead_note_miss(struct view *v, struct bytes lo, struct bytes hi)
{
    struct view_ahead *a = &v->miss.ahead;
    a->missed_kind = (uint8_t)lookahead_kind_of(lo);
    a->repeats = 0;
    if (!a->active) {
        a->count = 0;
        buf_clear(&a->rows);
        buf_clear(&a->ranges);
        map_deinit(&a->misses);
    } else if (a->missed_kind != LOOKAHEAD_OTHER && (!hi.size || is_object_range(v, lo, hi)) &&
               a->count < LOOKAHEAD_ROWS_MAX && (a->repeats = count_miss(a, lo)) == 1) {
        a->count++;
        buf_blob(hi.size ? &a->ranges : &a->rows, lo);
        if (hi.size) buf_blob(&a->ranges, hi);
        v->work += MISS_NS;
    }
}

void lookahead_begin(struct view *v, struct lookahead *l)
{
    struct view_ahead *a = &v->miss.ahead;
    *l = (struct lookahead){.active = true,
                            .nested = a->active,
                            .meters = v->meters,
                            .dbs_written = v->dbs_written,
                            .delayed_dbs = v->delayed_dbs,
                            .objid_next = v->objids.next,
                            .access = v->eviction.access};
    if (!a->misses.count) (void)count_miss(a, buf_bytes(&v->miss.lo));
    a->active = true;
    v->eviction.access = NULL;
}

bool lookahead_has_room(const struct view *v)
{
    const struct view_ahead *a = &v->miss.ahead;
    return a->enabled && a->count < LOOKAHEAD_ROWS_MAX && a->rows.size < LOOKAHEAD_BYTES_MAX;
}

bool lookahead_skip_miss(struct view *v, struct lookahead *l)
{
    if (!lookahead_has_room(v) || v->refused || v->miss.touch_denied ||
        v->miss.ahead.missed_kind == LOOKAHEAD_OTHER)
        return false;
    if (!l->active) lookahead_begin(v, l);
    v->missed = false;
    return true;
}

void lookahead_restore_miss(struct view *v, const struct lookahead *l)
{
    struct view_ahead *a = &v->miss.ahead;
    a->active = l->nested;
    if (!a->active) a->missed_kind = (uint8_t)lookahead_kind_of(buf_bytes(&v->miss.lo));
    v->meters = l->meters;
    v->dbs_written = l->dbs_written;
    v->delayed_dbs = l->delayed_dbs;
    v->objids.next = l->objid_next;
    v->eviction.access = l->access;
    v->missed = true;
    v->miss.touch_denied = false;
    if (v->refused != VIEW_INTERNAL_ERROR) v->refused = VIEW_ALLOWED;
}
