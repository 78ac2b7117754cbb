#include "features/backup/archive/scrub.h"

#include "features/backup/archive/data_object.h"
#include "features/backup/archive/index.h"
#include "features/backup/archive/plan.h"

enum archive_result scrub_find_start(const struct archive *a, uint64_t first_index,
                                     const struct catalog_full *full, uint64_t *start,
                                     struct object_error *error)
{
    struct archive_floor floor = {full->id, full->id};
    uint64_t log_ts;
    enum archive_result result =
        index_find_log_start(a, first_index, full->base_ts_min, &floor, &log_ts, error);
    if (result == ARCHIVE_OK) *start = floor.index;
    return result;
}

static bool note_size(void *ctx, const struct object_entry *entry)
{
    *(uint64_t *)ctx = entry->size;
    return false;
}

static enum archive_result look_up(const struct archive *a, const struct data_object *o,
                                   struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    uint64_t size = 0;
    data_object_name(a->cluster, o, name);
    struct object_listing listing = {
        .prefix = name, .each = note_size, .ctx = &size, .is_one = true};
    if (object_store_list(a->store, &listing, error) != OBJECT_DONE) return ARCHIVE_FAILED;
    if (size == o->size) return ARCHIVE_OK;
    return archive_damaged(error, name, size ? "was altered: its size is wrong" : "is missing");
}

static enum archive_result check_object(const struct archive *a, struct scrub *s,
                                        const struct data_object *o, struct object_error *error)
{
    if (!o->size) return ARCHIVE_OK;
    bool downloads = o->size <= s->download_bytes_max;
    s->cost_bytes += u64_max(SCRUB_REQUEST_BYTES, downloads ? o->size : 0);
    if (!downloads) return look_up(a, o, error);
    struct data_reader *reader;
    enum archive_result result = data_reader_open(a, o, &reader, error);
    data_reader_free(reader);
    return result == ARCHIVE_NO_KEY && s->allows_unknown_keys ? ARCHIVE_OK : result;
}

enum archive_result scrub_step(const struct archive *a, struct scrub *s, uint64_t budget_bytes,
                               struct object_error *error)
{
    for (s->cost_bytes = 0; s->index <= s->last_index; s->index++, s->object = 0) {
        if (s->cost_bytes >= budget_bytes) return ARCHIVE_OK;
        struct index x;
        s->cost_bytes += SCRUB_REQUEST_BYTES;
        enum archive_result result = index_read_trusted(a, s->signed_since, s->index, &x, error);
        if (result != ARCHIVE_OK) return result == ARCHIVE_END ? ARCHIVE_DAMAGED : result;
        result = index_check_order(a, &x, s->previous, error);
        while (result == ARCHIVE_OK && s->object < x.object_count &&
               (result = check_object(a, s, &x.objects[s->object], error)) == ARCHIVE_OK) {
            s->object++;
            if (s->cost_bytes >= budget_bytes) break;
        }
        bool is_done = result == ARCHIVE_OK && s->object >= x.object_count;
        index_deinit(&x);
        if (!is_done) return result;
        memcpy(s->previous, x.sha256, sizeof s->previous);
    }
    return ARCHIVE_END;
}

/* ---- the extent of damage ---- */

/* Returns ARCHIVE_END if a restore from `f` passes `to_ts` without the object. */
static enum archive_result find_in_plan(const struct catalog *c, const struct catalog_full *f,
                                        const struct data_object *o, uint64_t to_ts,
                                        struct object_error *error)
{
    struct plan *plan;
    struct plan_step step;
    enum archive_result result = plan_open(c, f->to_ms, f->id, &plan, error);
    while (result == ARCHIVE_OK && (result = plan_next(plan, &step, error)) == ARCHIVE_OK) {
        bool is_needed = step.object.id == o->id;
        plan_step_deinit(&step);
        if (is_needed) break;
        if (plan_done_ts(plan) >= to_ts) result = ARCHIVE_END;
    }
    plan_free(plan);
    return result;
}

/* A restore needs the log after its bases. Only a plan can decide for an object that was shipped
 * among the bases, because each group's base has its own time. */
static enum archive_result mark_object(const struct catalog *c, const struct catalog_full *f,
                                       const struct data_object *o, struct archive_damage *marks,
                                       struct object_error *error)
{
    uint64_t from_ts = UINT64_MAX, to_ts = 0;
    for (const struct piece *p = o->pieces; p < o->pieces + o->piece_count; p++)
        if (p->kind != PIECE_BASE)
            from_ts = u64_min(from_ts, p->from_ts), to_ts = u64_max(to_ts, p->to_ts);
        else if (p->full == f->id)
            (void)damage_mark(marks, f->id, 0);
    int64_t intact_ms = from_ts >> 16 ? archive_ms_ended_by(from_ts) : 0;
    if (to_ts <= f->base_ts_min || intact_ms >= f->to_ms) return ARCHIVE_OK;
    enum archive_result result =
        intact_ms < f->from_ms ? find_in_plan(c, f, o, to_ts, error) : ARCHIVE_OK;
    if (result == ARCHIVE_FAILED) return result;
    if (result != ARCHIVE_END) (void)damage_mark(marks, f->id, intact_ms);
    return ARCHIVE_OK;
}

enum archive_result scrub_mark_damage(const struct archive *a, struct scrub s, uint64_t full,
                                      struct archive_damage *marks, struct object_error *error)
{
    struct catalog *c = nullptr;
    struct index x = {};
    uint32_t count = 0;
    enum archive_result result = catalog_load(a, &c, error);
    const struct catalog_full *fulls = result == ARCHIVE_OK ? catalog_fulls(c, &count) : nullptr;
    if (result == ARCHIVE_OK) result = index_read_trusted(a, s.signed_since, s.index, &x, error);
    if (result == ARCHIVE_OK) result = index_check_order(a, &x, s.previous, error);
    /* The fault may have been in the first read of the index. */
    bool is_object = result == ARCHIVE_OK && s.object < x.object_count &&
                     (result = check_object(a, &s, &x.objects[s.object], error)) == ARCHIVE_DAMAGED;
    bool is_index = !is_object && result != ARCHIVE_OK && result != ARCHIVE_FAILED;
    if (is_index) (void)damage_mark(marks, full, 0);
    for (uint32_t i = 0; i < count && result != ARCHIVE_FAILED; i++)
        if (is_object)
            result = mark_object(c, &fulls[i], &x.objects[s.object], marks, error);
        else if (is_index && fulls[i].id < full)
            (void)damage_mark(marks, fulls[i].id, 0);
    index_deinit(&x);
    catalog_free(c);
    return result == ARCHIVE_FAILED ? result : ARCHIVE_OK;
}
