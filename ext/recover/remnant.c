#include "ext/recover/remnant.h"

#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "features/backup/archive/plan.h"
#include "features/backup/archive/replay_batch.h"
#include "features/backup/archive/value_check.h"
#include "redis/encoding/string_value.h"
#include "shard/key_layout.h"

#include <errno.h>
#include <stdio.h>

static constexpr size_t BATCH_BYTES_MAX = 8U << 20;

struct remnants {
    const struct recovery_plan *plan;
    struct engine *engine;
    struct replay_batch *batch;
    struct map kept; /* The hashes of the expiry rows, and of the elements' prefixes, that stay. */
    int failed;      /* 0 or a negative errno */
};

const struct survivor_replica *remnant_source(const struct recovery_plan *plan, uint16_t slot)
{
    const struct survivor_replica *best = nullptr;
    for (size_t i = 0; i < plan->input.survivor_count; i++) {
        const struct survivor *s = plan->input.survivors[i];
        for (const struct survivor_replica *r = s->replica; r && r < s->replica + s->count; r++)
            if (r->record.slot_lo <= slot && slot < r->record.slot_hi && !s->is_witness &&
                (!best || r->end_ts > best->end_ts))
                best = r;
    }
    return best;
}

static void flush(struct remnants *m, size_t bytes_min)
{
    if (!m->failed && replay_batch_bytes(m->batch) >= bytes_min)
        m->failed = replay_batch_flush(m->batch);
}

/* ---- copying ---- */

/* Returns the slot with which to continue, which is below `hi` after a failed read. */
static uint16_t copy_rows_from(struct remnants *m, struct engine *from, uint16_t lo, uint16_t hi)
{
    SCOPED_BUF first = {}, end = {}, value = {};
    struct bytes key, ignored;
    enum engine_result result;
    keys_slot(&first, lo);
    keys_slot(&end, hi);
    struct engine_iter *it = from->ops->salvaged_keys_new(
        from, (struct engine_range){buf_bytes(&first), buf_bytes(&end)});
    while ((result = engine_iter_next(from, it, &key, &ignored)) == ENGINE_FOUND && !m->failed) {
        lo = be16_get(key.data);
        if (engine_get(from, key, true, &value) == ENGINE_FOUND)
            replay_batch_put(m->batch, key, buf_bytes(&value));
        flush(m, BATCH_BYTES_MAX);
    }
    engine_iter_free(from, it);
    return result == ENGINE_E_IO ? lo + 1 : hi;
}

/* The rows in a hole are out of date. */
static void copy_rows(struct remnants *m, const struct survivor_replica *source,
                      struct plan_cut slots)
{
    for (uint16_t slot = slots.slot_lo; slot < slots.slot_hi && !source->has_holes;)
        slot = copy_rows_from(m, source->survivor->engine, slot, slots.slot_hi);
}

/* Lists the empty slots that take their remnant from `source`. Returns the number of cuts. */
static size_t find_cuts(const struct recovery_plan *plan, const struct survivor_replica *source,
                        struct plan_cut cuts[static ARCHIVE_SLOTS])
{
    size_t count = 0;
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++)
        for (uint16_t slot = p->slot_lo; recovery_part_is_empty(p) && slot < p->slot_hi; slot++) {
            struct survivor_span span;
            if (!survivor_span_of(source, slot, &span) || remnant_source(plan, slot) != source)
                continue;
            if (!count || cuts[count - 1].slot_hi != slot || cuts[count - 1].to_ts != span.to_ts)
                cuts[count++] = (struct plan_cut){0, slot, 0, source->record.commit_ts, span.to_ts};
            cuts[count - 1].slot_hi = slot + 1;
        }
    return count;
}

static bool add_remnant(struct remnants *m, const struct survivor_replica *source, struct replay *r,
                        char *error)
{
    struct bytes value;
    struct plan_cut *cuts = mem_alloc(ARCHIVE_SLOTS * sizeof *cuts);
    size_t count = find_cuts(m->plan, source, cuts);
    for (size_t i = 0; i < count; i++) copy_rows(m, source, cuts[i]);
    flush(m, 0);
    bool good = !m->failed;
    for (size_t i = source->in_base; good && count && i < source->count; i++)
        good = survivor_read(source, i, &value, error, REPLAY_ERROR_MAX) &&
               replay_add_entry(r, source->survivor->name, cuts, count, source->log[i].ts, value);
    mem_free(cuts);
    return good;
}

static bool add_remnants(const void *ctx, struct replay *r, char *error)
{
    struct remnants *m = *(struct remnants *const *)ctx;
    for (size_t i = 0; i < m->plan->input.survivor_count; i++) {
        const struct survivor *s = m->plan->input.survivors[i];
        for (uint32_t k = 0; k < s->count; k++)
            if (!add_remnant(m, &s->replica[k], r, error)) return false;
    }
    return true;
}

/* ---- removing what is incomplete ---- */

/* A string with a missing chunk would read as zeros there. */
static bool has_all_chunks(struct remnants *m, const struct object *o)
{
    SCOPED_BUF row = {}, value = {};
    for (uint64_t number = 0; number * string_value_chunk_bytes(o) < o->count; number++) {
        uint8_t name[8];
        be64_put(name, number);
        keys_sub(&row, o->slot, o->objid, bytes_of(name + 4, 4));
        enum engine_result result = engine_get(m->engine, buf_bytes(&row), true, &value);
        if (result == ENGINE_E_IO) m->failed = -EIO;
        if (result != ENGINE_FOUND) return false;
    }
    return true;
}

/* The rows of an extension's type do not show whether one is missing. */
static bool is_whole(struct remnants *m, struct bytes key, struct bytes value, struct object *o)
{
    enum value_verdict verdict = value_check(m->engine, key, value);
    if (verdict == VALUE_UNREADABLE) m->failed = -EIO;
    if (verdict != VALUE_VALID || keys_is_hidden_meta(key) || !object_decode(key, value, o))
        return false;
    return !o->objid || (!object_type_is_extension(o->type) && (o->maps || has_all_chunks(m, o)));
}

static void keep(struct remnants *m, const struct buf *row)
{
    map_put(&m->kept, hash64(buf_bytes(row), 0), m);
}

static void judge_key(struct remnants *m, struct bytes key, struct bytes value)
{
    SCOPED_BUF row = {};
    struct object o;
    if (!keys_is_meta(key)) return;
    if (!is_whole(m, key, value, &o)) return replay_batch_del(m->batch, key);
    keys_sub(&row, o.slot, o.objid, (struct bytes){});
    if (o.objid) keep(m, &row);
    if (o.expire_ms < 0) return;
    keys_expiry(&row, o.slot, keys_meta_db(key), (uint64_t)o.expire_ms, o.key);
    replay_batch_put(m->batch, buf_bytes(&row), (struct bytes){});
    keep(m, &row);
}

/* A row for the expiry of fields may outlive its hash. */
static void judge_other_row(struct remnants *m, struct bytes key, struct bytes)
{
    uint8_t kind = key.data[2];
    bool expires_fields =
        kind == KEYS_FIELD_EXPIRY ||
        (kind == KEYS_DB_EXPIRY && keys_expiry_parse(key).kind == KEYS_FIELD_EXPIRY);
    struct bytes name = kind == KEYS_SUB ? bytes_of(key.data, KEYS_SUB_HEAD) : key;
    if (!keys_is_meta(key) && !expires_fields && !map_get(&m->kept, hash64(name, 0)))
        replay_batch_del(m->batch, key);
}

static void visit_rows(struct remnants *m, const struct recovery_part *p,
                       void (*visit)(struct remnants *m, struct bytes key, struct bytes value))
{
    SCOPED_BUF lo = {}, hi = {};
    struct engine_iter *it = nullptr;
    struct bytes key, value;
    keys_slot(&lo, p->slot_lo);
    keys_slot(&hi, p->slot_hi);
    enum engine_result result =
        engine_scan_new(m->engine, nullptr, buf_bytes(&lo), buf_bytes(&hi), &it);
    while (result == ENGINE_FOUND && !m->failed &&
           (result = engine_iter_next(m->engine, it, &key, &value)) == ENGINE_FOUND) {
        visit(m, key, value);
        flush(m, BATCH_BYTES_MAX);
    }
    if (it) engine_iter_free(m->engine, it);
    if (result == ENGINE_E_IO) m->failed = -EIO;
    flush(m, 0);
}

bool remnant_replay(const struct recovery_plan *plan, struct replay_options options,
                    struct replay_result *result)
{
    struct remnants m = {plan, options.engine, replay_batch_new(options.engine)}, *ctx = &m;
    options.supplement = &(struct replay_supplement){.run = add_remnants, .ctx = (void *)&ctx};
    bool good = recovery_replay(plan, options, result);
    for (const struct recovery_part *p = plan->part; good && p < plan->part + plan->part_count;
         p++) {
        if (!recovery_part_is_empty(p)) continue;
        visit_rows(&m, p, judge_key);
        visit_rows(&m, p, judge_other_row);
        map_deinit(&m.kept);
        m.kept = (struct map){};
    }
    replay_batch_free(m.batch);
    if (m.failed)
        (void)snprintf(result->error, sizeof result->error,
                       "cannot store the keys of the damaged slots: %s; check the disk",
                       strerror(-m.failed));
    return good && !m.failed;
}
