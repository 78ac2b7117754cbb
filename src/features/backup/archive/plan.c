/* A plan does not trust the summary. It derives the bases and the log from the indexes, and passes
 * over a damaged index, so a restore fails only if it needs something that is lost. */
#include "features/backup/archive/plan.h"

#include "base/date.h"
#include "features/backup/archive/prefetch.h"
#include "features/backup/archive/summary.h"
#include "base/assert.h"
#include "base/mem.h"

#include <inttypes.h>
#include <stdlib.h>

struct plan {
    struct archive archive;
    uint64_t to_ts, full, last_index, signed_since, bytes_estimate;
    /* Each span has its base, and in shipped_ts the timestamp up to which it has been planned.
     * since_ts is not 0 if a piece has shown a gap after that. */
    struct spans spans;
    struct buf parts;   /* struct data_object, ordered by base and part */
    uint16_t base_slot; /* the slots before this one have had their base */
    uint32_t base_part; /* the next part for that slot */
    struct index index; /* the one whose log is being planned */
    uint32_t next_object;
    uint64_t queued_index;      /* for prefetch_indexes */
    struct object_error damage; /* about the first index that could not be read, or empty */
};

void plan_step_deinit(struct plan_step *step)
{
    data_object_deinit(&step->object);
    mem_free(step->cuts);
    *step = (struct plan_step){0};
}

void plan_free(struct plan *p)
{
    if (!p) return;
    struct data_object *parts = (struct data_object *)p->parts.data;
    for (size_t i = 0; i < p->parts.size / sizeof *parts; i++) data_object_deinit(&parts[i]);
    buf_deinit(&p->parts);
    prefetch_free(p->archive.prefetch);
    index_deinit(&p->index);
    mem_free(p->spans.at);
    mem_free(p);
}

/* Replaces p->index. A damaged index counts as empty, and so does a run of missing ones. */
static enum archive_result read_index(struct plan *p, uint64_t number, uint64_t last,
                                      struct object_error *error)
{
    uint8_t previous[ARCHIVE_SHA256_BYTES] = {0};
    if (number == p->index.number + 1) memcpy(previous, p->index.sha256, sizeof previous);
    index_deinit(&p->index);
    p->next_object = 0;
    prefetch_indexes(&p->archive, number, last, &p->queued_index);
    enum archive_result result =
        index_read_trusted(&p->archive, p->signed_since, number, &p->index, error);
    if (result == ARCHIVE_OK) return index_check_order(&p->archive, &p->index, previous, error);
    if (result != ARCHIVE_DAMAGED && result != ARCHIVE_END) return result;
    p->index = (struct index){.number = number};
    if (!p->damage.text[0]) p->damage = *error;
    if (result == ARCHIVE_DAMAGED) return ARCHIVE_OK;
    return prefetch_skip_missing(&p->archive, &p->index.number, last, &p->queued_index, error);
}

static enum archive_result incomplete(const struct plan *p, const struct span *span,
                                      const char *what, struct object_error *error)
{
    return archive_error(
        error, ARCHIVE_DAMAGED, "full backup %" PRIu64 " lacks %s of slots %u-%u%s%s", p->full,
        what, span->slot_lo, span->slot_hi - 1u, p->damage.text[0] ? ": " : "", p->damage.text);
}

/* ---- bases ---- */

static int compare_parts(const void *a, const void *b)
{
    const struct piece *x = ((const struct data_object *)a)->pieces,
                       *y = ((const struct data_object *)b)->pieces;
    if (x->base_id != y->base_id) return x->base_id < y->base_id ? -1 : 1;
    return (x->part > y->part) - (x->part < y->part);
}

static enum archive_result collect_bases(struct plan *p, const struct catalog_full *full,
                                         struct object_error *error)
{
    for (uint64_t number = full->id; number <= full->completed_index;
         number = p->index.number + 1) {
        enum archive_result result = read_index(p, number, full->completed_index, error);
        if (result != ARCHIVE_OK) return result;
        for (uint32_t i = 0; i < p->index.object_count; i++) {
            struct data_object *o = &p->index.objects[i];
            if (o->piece_count != 1 || o->pieces->kind != PIECE_BASE || o->pieces->full != full->id)
                continue;
            spans_add_part(&p->spans, o->pieces);
            buf_append(&p->parts, o, sizeof *o);
            *o = (struct data_object){0};
        }
    }
    index_deinit(&p->index);
    for (uint32_t i = 0; i < p->spans.count; i++) {
        struct span_state *state = &p->spans.at[i].state;
        if (!state->base_id || state->base_ts > p->to_ts)
            return incomplete(p, &p->spans.at[i], "the base", error);
        *state = (struct span_state){.base_id = state->base_id,
                                     .base_parts = state->base_parts,
                                     .base_ts = state->base_ts,
                                     .shipped_ts = state->base_ts};
    }
    spans_join(&p->spans);
    qsort(p->parts.data, p->parts.size / sizeof(struct data_object), sizeof(struct data_object),
          compare_parts);
    return ARCHIVE_OK;
}

static void next_base_step(struct plan *p, struct plan_step *step)
{
    const struct span *span = &p->spans.at[spans_find(&p->spans, p->base_slot)];
    struct piece wanted = {.base_id = span->state.base_id, .part = p->base_part++};
    const struct data_object *part =
        bsearch(&(struct data_object){.pieces = &wanted}, p->parts.data,
                p->parts.size / sizeof *part, sizeof *part, compare_parts);
    struct plan_cut cut = {0, span->slot_lo, span->slot_hi, span->state.base_ts,
                           span->state.base_ts};
    ASSERT(part); /* spans_add_part has counted it */
    step->object = *part;
    step->object.pieces = mem_dup(part->pieces, sizeof *part->pieces);
    step->cuts = mem_dup(&cut, sizeof cut);
    step->cut_count = 1;
    if (p->base_part == span->state.base_parts) {
        p->base_slot = span->slot_hi;
        p->base_part = 0;
    }
}

/* ---- the log ---- */

/* Advances the slots that the piece continues, and appends the cuts for them. */
static void cut_piece(struct plan *p, const struct piece *piece, uint32_t number, struct buf *cuts)
{
    uint64_t to_ts = u64_min(piece->to_ts, p->to_ts);
    uint32_t i, end;
    for (spans_isolate(&p->spans, piece, &i, &end); i < end; i++) {
        struct span *span = &p->spans.at[i];
        uint64_t from_ts = span->state.shipped_ts;
        if (to_ts <= from_ts) continue;
        span->state.since_ts = (piece->kind == PIECE_GAP || piece->from_ts > from_ts);
        if (span->state.since_ts) continue;
        span->state.shipped_ts = to_ts;
        if (piece->records == 0) continue;
        struct plan_cut cut = {number, span->slot_lo, span->slot_hi, from_ts, to_ts};
        struct plan_cut *last =
            cuts->size ? (struct plan_cut *)(cuts->data + cuts->size) - 1 : NULL;
        if (last && last->piece == number && last->slot_hi == cut.slot_lo &&
            last->from_ts == from_ts)
            last->slot_hi = cut.slot_hi;
        else
            buf_append(cuts, &cut, sizeof cut);
    }
}

uint64_t plan_done_ts(const struct plan *p)
{
    uint64_t ts = p->base_slot < ARCHIVE_SLOTS ? 0 : UINT64_MAX;
    for (uint32_t i = 0; i < p->spans.count; i++) ts = u64_min(ts, p->spans.at[i].state.shipped_ts);
    return ts;
}

/* Returns true if the object is needed, and then moves it into the step. */
static bool cut_object(struct plan *p, struct data_object *o, struct plan_step *step)
{
    struct buf cuts = {0};
    uint64_t done_ts = plan_done_ts(p);
    for (uint32_t i = 0; i < o->piece_count; i++)
        if (o->pieces[i].kind != PIECE_BASE) cut_piece(p, &o->pieces[i], i, &cuts);
    if (cuts.size == 0) return false;
    *step = (struct plan_step){*o, (struct plan_cut *)cuts.data,
                               (uint32_t)(cuts.size / sizeof(struct plan_cut)), done_ts};
    *o = (struct data_object){0};
    return true;
}

static const struct span *first_unfinished(const struct plan *p)
{
    for (uint32_t i = 0; i < p->spans.count; i++)
        if (p->spans.at[i].state.shipped_ts < p->to_ts) return &p->spans.at[i];
    return NULL;
}

enum archive_result plan_next(struct plan *p, struct plan_step *step, struct object_error *error)
{
    *step = (struct plan_step){0};
    if (p->base_slot < ARCHIVE_SLOTS) {
        next_base_step(p, step);
        return ARCHIVE_OK;
    }
    for (;;) {
        while (p->next_object < p->index.object_count)
            if (cut_object(p, &p->index.objects[p->next_object++], step)) return ARCHIVE_OK;
        spans_join(&p->spans);
        const struct span *unfinished = first_unfinished(p);
        if (!unfinished) return ARCHIVE_END;
        if (p->index.number >= p->last_index)
            return incomplete(p, unfinished, "part of the log", error);
        enum archive_result result = read_index(p, p->index.number + 1, p->last_index, error);
        if (result != ARCHIVE_OK) return result;
    }
}

/* The log that follows a base may have been appended before the full backup began. */
static enum archive_result find_log(struct plan *p, uint64_t first_index,
                                    struct object_error *error)
{
    struct archive_floor start = {p->full, p->full};
    uint64_t oldest_ts = UINT64_MAX, log_ts;
    for (uint32_t i = 0; i < p->spans.count; i++)
        oldest_ts = u64_min(oldest_ts, p->spans.at[i].state.base_ts);
    enum archive_result result =
        index_find_log_start(&p->archive, first_index, oldest_ts, &start, &log_ts, error);
    p->index = (struct index){.number = start.index - 1};
    p->queued_index = 0;
    return result;
}

/* ---- plans without an end ---- */

struct plan *plan_continue(uint64_t from_ts)
{
    struct plan *p = mem_zalloc(sizeof *p);
    p->to_ts = UINT64_MAX;
    p->base_slot = ARCHIVE_SLOTS;
    spans_init(&p->spans);
    p->spans.at[0].state.shipped_ts = from_ts;
    return p;
}

bool plan_add_object(struct plan *p, struct data_object *o, struct plan_step *step)
{
    bool needed = cut_object(p, o, step);
    spans_join(&p->spans);
    return needed;
}

bool plan_is_at_gap(const struct plan *p)
{
    uint64_t done_ts = plan_done_ts(p);
    for (uint32_t i = 0; i < p->spans.count; i++)
        if (p->spans.at[i].state.since_ts && p->spans.at[i].state.shipped_ts == done_ts)
            return true;
    return false;
}

uint64_t plan_limit(struct plan *p)
{
    uint64_t ts = 0;
    for (uint32_t i = 0; i < p->spans.count; i++) ts = u64_max(ts, p->spans.at[i].state.shipped_ts);
    return p->to_ts = archive_ts_of_ms((int64_t)(ts >> 16));
}

/* ---- choosing the full backup ---- */

static enum archive_result refuse(const struct catalog *c, int64_t to_ms, uint64_t full,
                                  struct object_error *error)
{
    char wanted[DATE_SIZE], before[DATE_SIZE], after[DATE_SIZE];
    uint32_t count, next = 0;
    struct catalog_range *ranges = catalog_ranges(c, &count);
    while (next < count && ranges[next].from_ms <= to_ms) next++;
    date_format(to_ms, DATE_EXACT, wanted);
    if (next > 0) date_format(ranges[next - 1].to_ms, DATE_EXACT, before);
    if (next < count) date_format(ranges[next].from_ms, DATE_EXACT, after);
    mem_free(ranges);
    if (full)
        return archive_error(error, ARCHIVE_REFUSED,
                             "full backup %" PRIu64 " cannot restore %s; see synod backup list",
                             full, wanted);
    if (count == 0)
        return archive_error(error, ARCHIVE_REFUSED,
                             "the backup has no restore point, because no full backup is complete");
    if (next == 0)
        return archive_error(error, ARCHIVE_REFUSED,
                             "cannot restore %s: the oldest restore point is %s", wanted, after);
    if (next == count)
        return archive_error(error, ARCHIVE_REFUSED,
                             "cannot restore %s: the newest restore point is %s", wanted, before);
    return archive_error(
        error, ARCHIVE_REFUSED,
        "cannot restore %s: the backup has a gap there; the nearest restore points are %s and %s",
        wanted, before, after);
}

/* Assumes that the log grew evenly. */
static uint64_t estimate_bytes(const struct catalog_full *f, const struct catalog_full *next,
                               int64_t to_ms)
{
    int64_t end_ms = next && next->from_ms < f->to_ms ? next->from_ms : f->to_ms;
    double share =
        to_ms < end_ms ? (double)(to_ms - f->from_ms) / (double)(end_ms - f->from_ms) : 1;
    return f->base_bytes + (uint64_t)(share * (double)f->log_bytes);
}

/* The summary extends only the two newest full backups, but the log also continues older ones. */
static bool leads_to(const struct catalog *c, const struct catalog_full *f, int64_t to_ms)
{
    uint32_t count;
    bool found = false;
    if (!full_is_restorable(f) || f->from_ms > to_ms) return false;
    struct catalog_range *ranges = catalog_ranges(c, &count);
    for (uint32_t i = 0; i < count; i++)
        found |= ranges[i].from_ms <= f->from_ms && to_ms <= ranges[i].to_ms;
    mem_free(ranges);
    return found;
}

uint64_t plan_choose_full(const struct catalog *c, int64_t to_ms, uint64_t before)
{
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    while (count--) {
        const struct catalog_full *f = &fulls[count];
        if (before ? f->id < before && leads_to(c, f, to_ms)
                   : f->from_ms <= to_ms && to_ms <= f->to_ms)
            return f->id;
    }
    return 0;
}

enum archive_result plan_open(const struct catalog *c, int64_t to_ms, uint64_t full,
                              struct plan **out, struct object_error *error)
{
    *out = NULL;
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c, &count), *f = NULL;
    uint64_t id = full ? full : plan_choose_full(c, to_ms, 0);
    for (uint32_t i = 0; i < count; i++)
        if (fulls[i].id == id && leads_to(c, &fulls[i], to_ms)) f = &fulls[i];
    if (!f) return refuse(c, to_ms, full, error);

    struct catalog_status status = catalog_status(c);
    struct plan *p = mem_zalloc(sizeof *p);
    p->archive = *catalog_archive(c);
    p->archive.prefetch = prefetch_new(&p->archive);
    p->to_ts = archive_ts_of_ms(to_ms);
    p->full = f->id;
    p->last_index = status.last_index;
    p->signed_since = status.signed_since;
    p->bytes_estimate = estimate_bytes(f, f + 1 < fulls + count ? f + 1 : NULL, to_ms);
    spans_init(&p->spans);
    enum archive_result result = collect_bases(p, f, error);
    if (result == ARCHIVE_OK) result = find_log(p, status.first_index, error);
    if (result == ARCHIVE_OK)
        *out = p;
    else
        plan_free(p);
    return result;
}

void plan_extend(struct plan *p, const bool slots[ARCHIVE_SLOTS], uint64_t to_ts)
{
    p->to_ts = to_ts;
    for (uint16_t lo = 0, hi; lo < ARCHIVE_SLOTS; lo = hi) {
        for (hi = lo + 1; hi < ARCHIVE_SLOTS && slots[hi] == slots[lo];) hi++;
        if (slots[lo]) continue;
        uint32_t i, end;
        spans_isolate(&p->spans, &(struct piece){.slot_lo = lo, .slot_hi = hi}, &i, &end);
        for (; i < end; i++) p->spans.at[i].state.shipped_ts = to_ts;
    }
}

uint64_t plan_bytes_estimate(const struct plan *p)
{
    return p->bytes_estimate;
}
