#include "ext/recover/remnant.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/map.h"
#include "ext/recover/remnant_trim.h"
#include "features/backup/archive/plan.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "store/engine_inspect.h"

#include <stdio.h>
#include <stdlib.h>

/* The replicas whose rows and logs lead to the end of one log. */
struct history {
    const struct recovery_plan *plan;
    const struct survivor_replica *newest;
    struct source {
        const struct survivor_replica *replica;
        uint64_t until_ts; /* Its log is a part of the history up to here. */
    } * source;            /* by ascending time of their bases */
    size_t count, capacity;
};

/* The history of the salvaged rows, which decides the ones that the trim keeps. */
struct origin {
    struct history history;
    const struct recovery_part *part; /* that is being trimmed */
    struct map deleted;               /* The hashes of the elements that the logs have deleted. */
};

/* ---- the sources ---- */

static bool has_slot(const struct survivor_replica *r, uint16_t slot)
{
    return r->record.slot_lo <= slot && slot < r->record.slot_hi;
}

/* Returns the latest time, from the base of `r` on, from which the log of `newest` continues it.
 * Returns 0 if there is none, because any row of `r` may then have been overwritten. */
static uint64_t join_ts(const struct survivor_replica *r, const struct survivor_replica *newest)
{
    if (r->record.group != newest->record.group || r->is_forked != newest->is_forked) return 0;
    for (size_t i = r->count;; i--) {
        bool is_base = i == r->in_base;
        struct paxos_id id = is_base ? r->record.last_valid : r->log[i - 1].id;
        uint64_t ts = is_base ? r->record.commit_ts : r->log[i - 1].ts;
        if (survivor_continues(newest, ts)) return ts;
        if (id.position && id.position == newest->start.position &&
            id.origin == newest->start.origin)
            return u64_max(ts, newest->from_ts);
        if (is_base) return 0;
    }
}

static const struct survivor_replica *newest_of(const struct recovery_plan *plan, uint16_t slot,
                                                bool is_witness)
{
    const struct survivor_replica *best = nullptr;
    struct survivor_span span;
    uint64_t best_ts = 0;
    for (size_t i = 0; i < plan->input.survivor_count; i++) {
        const struct survivor *s = plan->input.survivors[i];
        for (const struct survivor_replica *r = s->replica; r && r < s->replica + s->count; r++) {
            if (s->is_witness != is_witness || !has_slot(r, slot) ||
                !survivor_span_of(r, slot, &span))
                continue;
            if (!best || (r->is_forked != best->is_forked ? best->is_forked : span.to_ts > best_ts))
                best = r, best_ts = span.to_ts;
        }
    }
    return best;
}

/* A witness's log is used only if that costs no rows. */
const struct survivor_replica *remnant_source(const struct recovery_plan *plan, uint16_t slot)
{
    const struct survivor_replica *data = newest_of(plan, slot, false),
                                  *witness = newest_of(plan, slot, true);
    if (!data || !witness) return data ? data : witness;
    return witness->end_ts > data->end_ts && join_ts(data, witness) ? witness : data;
}

const struct survivor_replica *remnant_rows(const struct recovery_plan *plan, uint16_t slot)
{
    return newest_of(plan, slot, false);
}

bool remnant_leaves_out(const struct recovery_plan *plan, uint16_t slot,
                        const struct survivor_replica *r)
{
    const struct survivor_replica *source = remnant_source(plan, slot);
    return r != source && (r->end_ts > source->end_ts || (r->is_unplaced && !join_ts(r, source)));
}

/* Returns the time in the log at which the replica's rows are added. */
static uint64_t base_ts(const struct survivor_replica *r)
{
    return r->is_unplaced ? r->end_ts : r->record.commit_ts;
}

static int compare_bases(const void *x, const void *y)
{
    uint64_t a = base_ts(((const struct source *)x)->replica),
             b = base_ts(((const struct source *)y)->replica);
    return (a > b) - (a < b);
}

static void history_select(struct history *h, const struct survivor_replica *newest)
{
    if (h->newest == newest) return;
    h->newest = newest;
    h->count = 0;
    for (size_t i = 0; newest && i < h->plan->input.survivor_count; i++) {
        const struct survivor *s = h->plan->input.survivors[i];
        for (const struct survivor_replica *r = s->replica; r && r < s->replica + s->count; r++) {
            uint64_t until_ts = r == newest ? r->end_ts : join_ts(r, newest);
            if (!until_ts && r != newest) continue;
            ARRAY_RESERVE(h->source, h->capacity, h->count + 1);
            h->source[h->count++] = (struct source){r, until_ts};
        }
    }
    if (h->count) qsort(h->source, h->count, sizeof *h->source, compare_bases);
}

/* Returns ENGINE_E_IO if the base of `r` does not show the state of the row. */
static enum engine_result read_row(const struct survivor_replica *r, struct bytes key,
                                   struct buf *value)
{
    if (r->survivor->is_witness || !has_slot(r, be16_get(key.data)) ||
        range_set_covers(&r->holes, key))
        return ENGINE_E_IO;
    return engine_get(r->survivor->engine, key, true, value);
}

/* A row that a base has, but that was not copied, is lost. */
static bool is_row_absent(void *ctx, struct bytes key)
{
    struct origin *o = ctx;
    struct history *h = &o->history;
    SCOPED_BUF value = {};
    if (o->part->base || map_get(&o->deleted, hash64(key, 0))) return true;
    history_select(h, remnant_source(h->plan, be16_get(key.data)));
    for (size_t i = 0; i < h->count; i++)
        if (read_row(h->source[i].replica, key, &value) == ENGINE_ABSENT) return true;
    return false;
}

static struct engine *base_before_gap(void *ctx, uint16_t slot)
{
    struct origin *o = ctx;
    struct history *h = &o->history;
    const struct survivor_replica *base = o->part->base;
    if (base) return base->may_have_gap ? base->survivor->engine : nullptr;
    history_select(h, remnant_source(h->plan, slot));
    for (size_t i = 0; i < h->count; i++)
        if (h->source[i].replica->may_have_gap) return h->source[i].replica->survivor->engine;
    return nullptr;
}

/* ---- copying ---- */

struct copy {
    struct history history;
    struct map *deleted;
    struct replay *replay;
    char *error;
    bool has_failed;
    bool takes[ARCHIVE_SLOTS];
    struct plan_cut cut[ARCHIVE_SLOTS]; /* the same slots */
    size_t cut_count;
    uint64_t ts;                         /* The entries up to here have been applied. */
    const struct survivor_replica *from; /* whose rows are being copied */
    struct buf value;
};

static void select_slots(struct copy *c, const struct survivor_replica *newest)
{
    const struct recovery_plan *plan = c->history.plan;
    memset(c->takes, false, sizeof c->takes);
    c->cut_count = 0;
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++)
        for (uint16_t slot = p->slot_lo; recovery_part_is_empty(p) && slot < p->slot_hi; slot++) {
            if (!has_slot(newest, slot) || remnant_source(plan, slot) != newest) continue;
            if (!slot || !c->takes[slot - 1])
                c->cut[c->cut_count++] = (struct plan_cut){0, slot, 0, 0, UINT64_MAX};
            c->cut[c->cut_count - 1].slot_hi = slot + 1;
            c->takes[slot] = true;
        }
}

/* The point read keeps a deleted or overwritten row from returning. */
static void copy_row(void *ctx, struct bytes key)
{
    struct copy *c = ctx;
    if (!c->has_failed && c->takes[be16_get(key.data)] &&
        read_row(c->from, key, &c->value) == ENGINE_FOUND)
        c->has_failed = !replay_add_row(c->replay, c->from->survivor->name, key,
                                        buf_bytes(&c->value), c->from->record.now_ms);
}

static void copy_rows(struct copy *c, const struct survivor_replica *from)
{
    uint8_t lo[2], hi[2];
    if (from->survivor->is_witness || c->has_failed) return;
    be16_put(lo, c->cut[0].slot_lo);
    be16_put(hi, c->cut[c->cut_count - 1].slot_hi);
    c->from = from;
    for (size_t i = 0; from->is_unplaced && !c->has_failed && i < c->cut_count; i++)
        c->has_failed = !replay_end_entries(c->replay, c->cut[i].slot_lo, c->cut[i].slot_hi);
    engine_rocks_each_key(from->survivor->engine,
                          (struct engine_range){bytes_of(lo, 2), bytes_of(hi, 2)}, copy_row, c);
}

/* Applies the entries in (from_ts, to_ts] to the cuts. */
static void apply_log(struct copy *c, const struct survivor_replica *r, const struct plan_cut *cuts,
                      size_t count, uint64_t from_ts, uint64_t to_ts)
{
    struct entry_value entry;
    struct bytes value;
    struct effect e;
    for (size_t i = 0; !c->has_failed && i < r->count && r->log[i].ts <= to_ts; i++) {
        if (r->log[i].ts <= from_ts) continue;
        c->has_failed =
            !survivor_read(r, i, &value, c->error, REPLAY_ERROR_MAX) ||
            !replay_add_entry(c->replay, r->survivor->name, cuts, count, r->log[i].ts, value) ||
            !entry_value_decode(value, &entry);
        if (c->has_failed) return;
        for (struct reader in = reader_of(entry.effects); effects_next(&in, &e) == 1;)
            if (e.op == EFFECT_DEL && e.key.data[2] == KEYS_SUB && c->takes[be16_get(e.key.data)])
                map_put(c->deleted, hash64(e.key, 0), c->deleted);
    }
}

/* The logs leave no gap, because each one reaches the newest. */
static void apply_logs(struct copy *c, uint64_t to_ts)
{
    const struct history *h = &c->history;
    while (c->ts < to_ts && !c->has_failed) {
        const struct source *s = h->source;
        while (s < h->source + h->count && (s->replica->from_ts > c->ts || s->until_ts <= c->ts))
            s++;
        ASSERT(s < h->source + h->count);
        uint64_t end_ts = u64_min(s->until_ts, to_ts);
        apply_log(c, s->replica, c->cut, c->cut_count, c->ts, end_ts);
        c->ts = end_ts;
    }
}

/* Returns the longest log that has absorbed the slot by a merge at c->ts, and has not flushed that
 * merge. The replica is nullptr if there is none. */
static struct source find_absorber(const struct copy *c, uint16_t slot)
{
    const struct recovery_input *in = &c->history.plan->input;
    struct source best = {};
    struct survivor_span span;
    for (size_t i = 0; i < in->survivor_count; i++) {
        const struct survivor *s = in->survivors[i];
        for (const struct survivor_replica *r = s->replica; r && r < s->replica + s->count; r++)
            if (r->has_changes && !has_slot(r, slot) && survivor_span_of(r, slot, &span) &&
                span.from_ts == c->ts && span.to_ts > best.until_ts)
                best = (struct source){r, span.to_ts};
    }
    return best;
}

static void apply_absorbers(struct copy *c)
{
    for (const struct plan_cut *cut = c->cut; cut < c->cut + c->cut_count; cut++)
        for (struct plan_cut run = *cut; run.slot_lo < cut->slot_hi; run.slot_lo = run.slot_hi) {
            struct source s = find_absorber(c, run.slot_lo);
            for (run.slot_hi = run.slot_lo + 1; run.slot_hi < cut->slot_hi; run.slot_hi++) {
                struct source next = find_absorber(c, run.slot_hi);
                if (next.replica != s.replica || next.until_ts != s.until_ts) break;
            }
            if (s.replica) apply_log(c, s.replica, &run, 1, c->ts, s.until_ts);
        }
}

/* Each base is added at its own time in the log. The entries before a base restore rows that it has
 * lost, and a CLEAR among them must not meet its later rows. */
static void add_remnant(struct copy *c, const struct survivor_replica *newest)
{
    struct history *h = &c->history;
    select_slots(c, newest);
    if (!c->cut_count) return;
    history_select(h, newest);
    c->ts = newest->from_ts;
    for (size_t i = 0; i < h->count; i++) c->ts = u64_min(c->ts, h->source[i].replica->from_ts);
    for (size_t i = 0; i < h->count; i++) {
        apply_logs(c, u64_min(base_ts(h->source[i].replica), newest->end_ts));
        copy_rows(c, h->source[i].replica);
    }
    apply_logs(c, newest->end_ts);
    apply_absorbers(c);
}

static bool add_remnants(const void *ctx, struct replay *r, char *error)
{
    struct origin *origin = *(struct origin *const *)ctx;
    const struct recovery_plan *plan = origin->history.plan;
    struct copy *c = mem_zalloc(sizeof *c);
    c->history.plan = plan;
    c->deleted = &origin->deleted;
    c->replay = r;
    c->error = error;
    for (size_t i = 0; i < plan->input.survivor_count; i++)
        for (uint32_t k = 0; k < plan->input.survivors[i]->count; k++)
            add_remnant(c, &plan->input.survivors[i]->replica[k]);
    bool good = !c->has_failed;
    buf_deinit(&c->value);
    mem_free(c->history.source);
    mem_free(c);
    return good;
}

bool remnant_replay(const struct recovery_plan *plan, struct replay_options options,
                    struct replay_result *result, struct buf *losses)
{
    struct origin origin = {{plan}}, *shared = &origin;
    options.supplement = &(struct replay_supplement){.run = add_remnants, .ctx = &shared};
    bool good = recovery_replay(plan, options, result);
    struct remnant_trim trim = {options.engine, is_row_absent,     base_before_gap, &origin,
                                result->now_ms, result->objid_max, losses};
    int failed = 0;
    for (size_t i = 0; good && !failed && i < plan->part_count; i++) {
        const struct recovery_part *p = origin.part = &plan->part[i];
        if (recovery_part_is_empty(p) || (p->base && p->base->origin == RECORD_LOST))
            failed = remnant_trim(&trim, p->slot_lo, p->slot_hi);
    }
    mem_free(origin.history.source);
    map_deinit(&origin.deleted);
    if (failed)
        (void)snprintf(result->error, sizeof result->error,
                       "cannot store the keys of the damaged slots: %s; check the disk",
                       strerror(-failed));
    return good && !failed;
}
