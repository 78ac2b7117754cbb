/* The record is the object damage/NUMBER with the highest number. A writer creates the next number
 * only if it is absent, and then deletes the record that it has replaced. */
#include "features/backup/archive/damage.h"

#include "base/mem.h"
#include "features/backup/archive/index.h"

#define FOLDER_DAMAGE "damage"
constexpr int READ_ATTEMPTS_MAX = 4;

struct mark {
    uint64_t full;
    int64_t intact_ms;
};

void damage_deinit(struct archive_damage *d)
{
    buf_deinit(&d->marks);
    *d = (struct archive_damage){0};
}

/* ---- marks ---- */

static size_t mark_count(const struct archive_damage *d)
{
    return d->marks.size / sizeof(struct mark);
}

static struct mark *mark_at(const struct archive_damage *d, size_t i)
{
    return (struct mark *)d->marks.data + i;
}

static struct mark *find_mark(const struct archive_damage *d, uint64_t full)
{
    for (size_t i = 0; i < mark_count(d); i++)
        if (mark_at(d, i)->full == full) return mark_at(d, i);
    return nullptr;
}

bool damage_mark(struct archive_damage *d, uint64_t full, int64_t intact_ms)
{
    struct mark *m = find_mark(d, full);
    int64_t before_ms = m ? m->intact_ms : DAMAGE_NONE;
    if (m)
        m->intact_ms = intact_ms;
    else if (intact_ms != DAMAGE_NONE)
        buf_append(&d->marks, &(struct mark){full, intact_ms}, sizeof *m);
    d->is_accepted &= intact_ms >= before_ms;
    return intact_ms != before_ms;
}

void damage_merge(struct archive_damage *d, const struct archive_damage *more)
{
    for (size_t i = 0; i < mark_count(more); i++) {
        const struct mark *m = mark_at(more, i), *known = find_mark(d, m->full);
        if (!known || m->intact_ms < known->intact_ms) (void)damage_mark(d, m->full, m->intact_ms);
    }
}

struct catalog_full damage_clip(const struct archive_damage *d, struct catalog_full f)
{
    const struct mark *m = find_mark(d, f.id);
    if (m && m->intact_ms < f.to_ms) f.to_ms = m->intact_ms;
    return f;
}

static void add_range(struct buf *ranges, int64_t from_ms, int64_t to_ms)
{
    struct catalog_range range = {from_ms, to_ms};
    if (from_ms <= to_ms) buf_append(ranges, &range, sizeof range);
}

void damage_divide(const struct archive_damage *d, const struct catalog *c, struct buf *usable,
                   struct buf *damaged)
{
    uint32_t full_count, all_count, good_count;
    const struct catalog_full *fulls = catalog_fulls(c, &full_count);
    struct catalog_full *clipped = mem_alloc((full_count + 1) * sizeof *clipped);
    for (uint32_t i = 0; i < full_count; i++) clipped[i] = damage_clip(d, fulls[i]);
    struct catalog_range *all = catalog_ranges(c, &all_count);
    struct catalog_range *good = catalog_ranges_of(clipped, full_count, &good_count);
    buf_clear(usable);
    buf_clear(damaged);
    buf_append(usable, good, good_count * sizeof *good);
    for (uint32_t i = 0, k = 0; i < all_count; i++) {
        int64_t from_ms = all[i].from_ms;
        for (; k < good_count && good[k].to_ms <= all[i].to_ms; k++) {
            add_range(damaged, from_ms, good[k].from_ms - 1);
            from_ms = good[k].to_ms + 1;
        }
        add_range(damaged, from_ms, all[i].to_ms);
    }
    mem_free(clipped), mem_free(all), mem_free(good);
}

void damage_assume_worst(struct archive_damage *d, const struct catalog *c)
{
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    uint64_t pending = catalog_status(c).pending_full;
    if (!d->is_damaged) return;
    for (uint32_t i = 0; i < count; i++) (void)damage_mark(d, fulls[i].id, 0);
    if (pending) (void)damage_mark(d, pending, 0);
}

/* ---- the stored record ---- */

static bool note_last(void *ctx, uint64_t number, const struct object_entry *)
{
    *(uint64_t *)ctx = number;
    return true;
}

static void decode(struct reader *r, struct archive_damage *d)
{
    uint64_t number = d->number;
    d->checks = reader_varint(r);
    d->lost_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    d->is_accepted = reader_bounded(r, 1);
    while (!r->bad && reader_remaining(r) && mark_count(d) <= CATALOG_FULLS_MAX) {
        struct mark m = {.full = reader_varint(r)};
        m.intact_ms = (int64_t)reader_bounded(r, INT64_MAX);
        buf_append(&d->marks, &m, sizeof m);
    }
    if (!r->bad) return;
    damage_deinit(d);
    d->number = number;
    d->is_damaged = true;
}

static enum archive_result read_newest(const struct archive *a, struct archive_damage *d,
                                       struct object_error *error)
{
    SCOPED_BUF raw = {0};
    struct reader body;
    struct signature unused;
    enum archive_result result = archive_list(a, FOLDER_DAMAGE, 1, note_last, &d->number, error);
    if (result != ARCHIVE_OK || !d->number) return result;
    result = envelope_read(a, FOLDER_DAMAGE, d->number, &raw, &body, &unused, error);
    d->is_damaged = result != ARCHIVE_OK;
    if (result == ARCHIVE_OK) decode(&body, d);
    return result == ARCHIVE_FAILED || result == ARCHIVE_END ? result : ARCHIVE_OK;
}

/* A record that disappears after the listing has been replaced. */
enum archive_result damage_read(const struct archive *a, struct archive_damage *d,
                                struct object_error *error)
{
    struct archive_damage newest;
    enum archive_result result = ARCHIVE_END;
    for (int i = 0; i < READ_ATTEMPTS_MAX && result == ARCHIVE_END; i++) {
        newest = (struct archive_damage){0};
        result = read_newest(a, &newest, error);
    }
    if (result != ARCHIVE_OK) return ARCHIVE_FAILED;
    damage_deinit(d);
    *d = newest;
    return ARCHIVE_OK;
}

static void encode(const struct archive_damage *d, uint64_t first_index, struct buf *out)
{
    buf_varint(out, d->checks);
    buf_varint(out, (uint64_t)d->lost_ms);
    buf_varint(out, d->is_accepted);
    for (size_t i = 0; i < mark_count(d); i++) {
        const struct mark *m = mark_at(d, i);
        if (m->full < first_index || m->intact_ms == DAMAGE_NONE) continue;
        buf_varint(out, m->full);
        buf_varint(out, (uint64_t)m->intact_ms);
    }
}

enum archive_result damage_write(const struct catalog *c, struct archive_damage *d,
                                 struct object_error *error)
{
    const struct archive *a = catalog_archive(c);
    char name[OBJECT_NAME_MAX];
    SCOPED_BUF raw = {0};
    envelope_begin(&raw, FOLDER_DAMAGE, a->cluster, d->number + 1);
    encode(d, catalog_status(c).first_index, &raw);
    envelope_end(&raw);
    archive_name(a->cluster, FOLDER_DAMAGE, d->number + 1, name);
    if (object_store_put_if_absent(a->store, name, buf_bytes(&raw), error) != OBJECT_DONE)
        return ARCHIVE_FAILED;
    archive_name(a->cluster, FOLDER_DAMAGE, d->number, name);
    d->is_damaged = false;
    /* A record that stays behind is never read. */
    if (d->number++) (void)object_store_delete(a->store, name, &(struct object_error){0});
    return ARCHIVE_OK;
}
