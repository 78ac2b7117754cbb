#include "shard/sweep.h"
#include "base/array.h"
#include "base/mem.h"
#include "shard/key_layout.h"
#include "shard/shard.h"

#define CHUNK_ROWS 32   /* Index rows per evaluation. */
#define SEEK_NS    4000 /* Estimated cost of reading a range of the index. */
/* Estimated cost of one deletion, beyond the work that the view counts. */
#define ROW_NS          3000
#define PREFETCH_SLOTS  512
#define PREFETCH_NS     4000000u /* Estimated work per prefetch: about 600 keys or hash fields. */
#define PREFETCH_NS_MIN 16000u
/* Bytes of values per prefetch. They must fit in the engine's cache. */
#define PREFETCH_BYTES (4u << 20)
/* A chunk whose keyspace events reached the limit of a command would be refused each time. */
#define CHUNK_MESSAGE_BYTES (4u << 20)

/* ---- hints ---- */

static size_t slot_count(const struct shard *s)
{
    return (size_t)(s->slot_hi - s->slot_lo);
}

static uint64_t *hint_of(const struct shard *s, uint16_t slot)
{
    return &s->sweep.hint_ms[slot - s->slot_lo];
}

static void lower(uint64_t *ms, uint64_t to)
{
    if (to < *ms) *ms = to;
}

static uint64_t row_ms(struct bytes row)
{
    return be64_get(row.data + 3);
}

static bool is_index_row(struct bytes key)
{
    return key.size >= KEYS_EXPIRY_HEAD && key.data[2] >= KEYS_EXPIRY &&
           key.data[2] <= KEYS_TOKEN_EXPIRY;
}

static bool is_token_row(struct bytes row)
{
    return row.data[2] == KEYS_TOKEN_EXPIRY || row.data[2] == KEYS_OLD_TOKEN_EXPIRY;
}

static void written_widen(struct shard *s, size_t slots_before)
{
    struct sweep *w = &s->sweep;
    w->written_ms = mem_realloc(w->written_ms, slot_count(s) * sizeof *w->written_ms);
    for (size_t i = slots_before; i < slot_count(s); i++) w->written_ms[i] = UINT64_MAX;
}

void sweep_widen(struct shard *s, size_t slots_before)
{
    struct sweep *w = &s->sweep;
    w->hint_ms = mem_realloc(w->hint_ms, slot_count(s) * sizeof *w->hint_ms);
    memset(w->hint_ms + slots_before, 0, (slot_count(s) - slots_before) * sizeof *w->hint_ms);
    w->first_ms = 0;
    w->is_surveyed = false;
    written_widen(s, slots_before);
}

void sweep_deinit(struct sweep *w)
{
    mem_free(w->hint_ms);
    mem_free(w->written_ms);
    buf_deinit(&w->from);
    *w = (struct sweep){0};
}

void sweep_reset(struct shard *s)
{
    /* A group that leads again need not read its index, unless deletions were lost. */
    struct sweep kept = {0};
    if (s->sweep.hint_ms && s->written_high <= s->applied) {
        kept = (struct sweep){.hint_ms = s->sweep.hint_ms, .first_ms = sweep_due_ms(s)};
        kept.is_surveyed = s->sweep.is_surveyed;
        s->sweep.hint_ms = NULL;
    } else {
        kept.hint_ms = mem_zalloc(slot_count(s) * sizeof *kept.hint_ms);
    }
    kept.has_tokens = s->sweep.has_tokens;
    if (!s->sweep.written_ms) written_widen(s, 0);
    kept.written_ms = s->sweep.written_ms;
    s->sweep.written_ms = NULL;
    sweep_deinit(&s->sweep);
    s->sweep = kept;
}

void sweep_restart(struct shard *s)
{
    struct sweep *w = &s->sweep;
    memset(w->hint_ms, 0, slot_count(s) * sizeof *w->hint_ms);
    buf_clear(&w->from);
    w->first_ms = w->slot = 0;
    w->is_surveyed = w->within_row = false;
}

void sweep_note_put(struct shard *s, struct bytes key)
{
    if (!is_index_row(key)) return;
    s->sweep.has_tokens |= is_token_row(key);
    uint16_t slot = be16_get(key.data);
    lower(&s->sweep.written_ms[slot - s->slot_lo], row_ms(key));
    lower(hint_of(s, slot), row_ms(key));
    lower(&s->sweep.first_ms, row_ms(key));
    if (slot == s->sweep.slot) lower(&s->sweep.next_ms, row_ms(key));
}

uint64_t sweep_due_ms(const struct shard *s)
{
    return s->sweep.slot || s->sweep.from.size ? 0 : s->sweep.first_ms;
}

uint64_t sweep_first_expiry_ms(const struct shard *s)
{
    return layers_damage(s->layers)->count ? 0 : sweep_due_ms(s);
}

uint64_t sweep_slot_due_ms(const struct shard *s, uint16_t slot)
{
    return *hint_of(s, slot);
}

/* Returns the first slot from `slot` on that may have due rows, or a value >= slot_hi if there is
 * none. */
static uint16_t next_due_slot(const struct shard *s, uint16_t slot, int64_t now_ms)
{
    if (slot < s->slot_lo) slot = s->slot_lo;
    while (slot < s->slot_hi && *hint_of(s, slot) >= (uint64_t)now_ms) slot++;
    return slot;
}

/* ---- surveys ---- */

struct sweep_survey {
    uint16_t slot_lo, slot_hi;
    bool known;
    uint64_t due_ms[];
};

/* A token is due at once, so that the first pass sets `has_tokens`. */
uint64_t sweep_row_due_ms(struct bytes key)
{
    return !is_index_row(key) ? UINT64_MAX : is_token_row(key) ? 0 : row_ms(key);
}

struct sweep_survey *sweep_survey_new(const struct shard *s)
{
    struct sweep_survey *survey = mem_alloc(sizeof *survey + slot_count(s) * sizeof(uint64_t));
    *survey = (struct sweep_survey){.slot_lo = s->slot_lo, .slot_hi = s->slot_hi};
    for (size_t i = 0; i < slot_count(s); i++) survey->due_ms[i] = UINT64_MAX;
    return survey;
}

void sweep_survey_run(struct sweep_survey *survey, struct engine *e)
{
    survey->known =
        e->ops->due_times(e, survey->slot_lo, survey->slot_hi, sweep_row_due_ms, survey->due_ms);
}

void sweep_survey_apply(struct shard *s, const struct sweep_survey *survey)
{
    struct sweep *w = &s->sweep;
    if (s->slot_lo != survey->slot_lo || s->slot_hi != survey->slot_hi) return;
    w->is_surveyed = true;
    for (size_t i = 0; survey->known && i < slot_count(s); i++) {
        uint64_t due_ms = survey->due_ms[i];
        lower(&due_ms, w->written_ms[i]);
        if (due_ms > w->hint_ms[i]) w->hint_ms[i] = due_ms;
    }
}

/* ---- chunks: the due rows of one kind in one slot, in one evaluation ---- */

struct chunk {
    sweep_fn *fn;
    void *ctx;
    uint64_t budget_ns;
    bool repeat; /* Call `fn` again for a partly processed row, instead of stopping there. */
    struct bytes from;
    uint64_t hint_ms;
    bool has_tokens;        /* As in struct sweep. The chunk sets it if it finds one. */
    bool is_single;         /* It has at most one row. */
    struct layers *damaged; /* Not NULL if the slot's index may have unreadable rows. */

    struct buf to;    /* The start of the next chunk; empty if the slot is finished. */
    uint64_t next_ms; /* Expiry time of the earliest row that was seen and remains. */
    uint64_t cost_ns;
    bool within_row, has_failed;

    const struct view *view;
    struct buf rows; /* The keys of the due rows, as blobs. */
    uint32_t row_count;
};

static void index_key(struct buf *out, uint16_t slot, uint8_t kind, uint64_t ms)
{
    uint8_t time[8];
    be64_put(time, ms);
    keys_kind(out, slot, kind);
    buf_append(out, time, sizeof time);
}

static void key_set(struct buf *out, struct bytes key)
{
    buf_clear(out);
    buf_append_bytes(out, key);
}

static bool chunk_add_row(void *ctx, struct bytes row, struct bytes value)
{
    struct chunk *c = ctx;
    uint8_t kind = row.data[2];
    (void)value;
    c->has_tokens |= is_token_row(row);
    /* A key is still valid during its expiry millisecond. */
    if (row_ms(row) >= (uint64_t)c->view->now_ms) {
        c->next_ms = row_ms(row);
        if (kind < KEYS_TOKEN_EXPIRY) index_key(&c->to, be16_get(row.data), kind + 1, c->hint_ms);
        return false;
    }
    if (c->row_count == (c->is_single ? 1 : CHUNK_ROWS) ||
        c->rows.size > c->view->effects_max / 8) {
        key_set(&c->to, row);
        return false;
    }
    buf_blob(&c->rows, row);
    c->row_count++;
    return true;
}

static bool chunk_is_spent(const struct chunk *c, const struct view *v)
{
    return c->cost_ns + v->work >= c->budget_ns || v->effects.size > v->effects_max / 4 ||
           v->messages.size > CHUNK_MESSAGE_BYTES;
}

static void chunk_delete_rows(struct chunk *c, struct view *v)
{
    struct reader rows = reader_of(buf_bytes(&c->rows));
    for (uint32_t i = 0; i < c->row_count && !v->missed; i++) {
        struct bytes row = reader_blob(&rows);
        if (i > 0 && chunk_is_spent(c, v)) return key_set(&c->to, row);
        do c->within_row = c->fn(c->ctx, v, row);
        while (c->within_row && c->repeat && !v->missed && !chunk_is_spent(c, v));
        c->cost_ns += ROW_NS;
        if (c->within_row) return key_set(&c->to, row);
        if (!view_has_written(v, row)) lower(&c->next_ms, row_ms(row));
    }
}

static void chunk_run(void *ctx, struct view *v)
{
    struct chunk *c = ctx;
    SCOPED_BUF end = {0};
    c->view = v;
    c->next_ms = UINT64_MAX;
    c->cost_ns = SEEK_NS;
    /* Tokens leave many tombstones, so their rows get a seek of their own to the hint. */
    uint16_t slot = be16_get(c->from.data);
    bool ends_early = c->has_tokens && c->hint_ms && c->from.data[2] < KEYS_TOKEN_EXPIRY;
    keys_kind(&end, slot, ends_early ? KEYS_TOKEN_EXPIRY : KEYS_TOKEN_EXPIRY + 1);
    struct engine_range range = {c->from, buf_bytes(&end)};
    if (c->damaged)
        c->has_failed = layers_range_readable(c->damaged, range, chunk_add_row, c) == ENGINE_E_IO;
    else
        (void)view_range(v, range.lo, range.hi, false, chunk_add_row, c);
    if (c->has_failed) view_refuse(v, VIEW_RETRY_LATER);
    if (ends_early && !c->to.size) index_key(&c->to, slot, KEYS_TOKEN_EXPIRY, c->hint_ms);
    chunk_delete_rows(c, v);
    c->cost_ns += v->work;
}

/* ---- steps ---- */

static void visit_end(struct sweep *w)
{
    buf_clear(&w->from);
    w->within_row = false;
    w->slot++;
}

/* Moves the sweep past a chunk whose deletions have joined the batch. */
static void chunk_commit(struct shard *s, const struct chunk *c, const struct view *v)
{
    struct sweep *w = &s->sweep;
    if (view_wrote(v)) {
        w->pending.position = s->next;
        w->pending.bytes += v->effects.size + v->messages.size;
        w->pending.keys += v->counts.expired;
    }
    w->swept_ns += c->cost_ns;
    w->has_tokens |= c->has_tokens;
    lower(&w->next_ms, c->next_ms);
    w->within_row = c->within_row;
    if (c->to.size) return key_set(&w->from, buf_bytes(&c->to));
    *hint_of(s, w->slot) = w->next_ms;
    visit_end(w);
}

static bool has_damaged_index(const struct shard *s)
{
    const struct range_set *damage = layers_damage(s->layers);
    if (!damage->count) return false;
    SCOPED_BUF end = {0};
    keys_kind(&end, s->sweep.slot, KEYS_TOKEN_EXPIRY + 1);
    return range_set_overlaps(damage,
                              (struct engine_range){buf_bytes(&s->sweep.from), buf_bytes(&end)});
}

/* Narrows a failed chunk down to the row that needs unreadable data, and passes over that row.
 * Returns false if the layers' damage does not explain the failure. */
static bool avoid_damage(struct shard *s, const struct chunk *c)
{
    struct sweep *w = &s->sweep;
    if (!layers_damage(s->layers)->count || !c->row_count) return false;
    w->within_row = false;
    w->singles = c->row_count > 1 ? c->row_count : w->singles;
    if (c->row_count > 1) return true;
    struct reader rows = reader_of(buf_bytes(&c->rows));
    key_set(&w->from, reader_blob(&rows));
    buf_u8(&w->from, 0);
    return true;
}

static enum sweep_result step_chunk(struct shard *s, struct view *v, struct sweep_step *step,
                                    uint64_t *spent_ns)
{
    struct sweep *w = &s->sweep;
    struct chunk c = {.fn = step->fn,
                      .ctx = step->ctx,
                      .budget_ns = step->budget_ns - *spent_ns,
                      .from = buf_bytes(&w->from),
                      .hint_ms = *hint_of(s, w->slot),
                      .has_tokens = w->has_tokens,
                      .is_single = w->singles,
                      .damaged = has_damaged_index(s) ? s->layers : NULL};
    struct shard_task task = {.run = chunk_run, .ctx = &c, .block = step->block};
    uint64_t pending_position;
    enum shard_result result =
        shard_evaluate(s, v, &task, step->now_ms, step->random, &pending_position);
    *spent_ns += c.cost_ns;
    if (c.has_failed) result = SHARD_FAILED;
    if (w->singles && result != SHARD_MISS) w->singles--;
    bool is_avoided = result == SHARD_FAILED && !c.has_failed && avoid_damage(s, &c);
    if (result == SHARD_DONE)
        chunk_commit(s, &c, v);
    else if (result != SHARD_MISS && !is_avoided)
        visit_end(w); /* Skip the slot so that it does not delay the others. Its hint stays due. */
    if (result == SHARD_DONE && view_wrote(v) && step->deleted) step->deleted(step->ctx);
    buf_deinit(&c.to), buf_deinit(&c.rows);
    if (result == SHARD_MISS) {
        /* A prefetch reads the applied state, in which the same hash fields would be next. */
        return w->within_row && w->pending.position > s->applied ? SWEEP_WAIT : SWEEP_MISS;
    }
    step->advanced = true;
    return result == SHARD_FAILED && !is_avoided ? SWEEP_FAILED : SWEEP_MORE;
}

/* Positions the sweep in a slot that may have due rows. Returns false at the end of the pass. */
static bool visit_begin(struct shard *s, int64_t now_ms)
{
    struct sweep *w = &s->sweep;
    if (w->from.size && w->slot < s->slot_hi) return true; /* A split may have removed the slot. */
    w->slot = next_due_slot(s, w->slot, now_ms);
    if (w->slot >= s->slot_hi) return false;
    index_key(&w->from, w->slot, KEYS_EXPIRY, *hint_of(s, w->slot));
    w->next_ms = UINT64_MAX;
    return true;
}

static void pass_end(struct shard *s)
{
    struct sweep *w = &s->sweep;
    w->slot = 0;
    w->within_row = w->has_prefetched = false;
    buf_deinit(&w->from);
    w->first_ms = UINT64_MAX;
    for (size_t i = 0; i < slot_count(s); i++) lower(&w->first_ms, w->hint_ms[i]);
}

/* The sweep has at most half an entry pending, so that clients' writes do not queue behind it. */
static bool must_wait(const struct shard *s)
{
    return s->boundary || s->sealed || s->batch.size >= s->batch_max ||
           s->sweep.pending.bytes >= s->batch_max / 2;
}

enum sweep_result sweep_step(struct shard *s, struct view *v, struct sweep_step *step)
{
    enum sweep_result result = SWEEP_MORE;
    step->advanced = false;
    for (uint64_t spent_ns = 0; result == SWEEP_MORE && spent_ns < step->budget_ns;) {
        if (must_wait(s)) return SWEEP_WAIT;
        if (!visit_begin(s, step->now_ms)) {
            pass_end(s);
            return SWEEP_DONE;
        }
        result = step_chunk(s, v, step, &spent_ns);
    }
    return result;
}

void sweep_collect(struct shard *s, uint64_t *keys)
{
    struct sweep *w = &s->sweep;
    if (s->applied < w->pending.position) return;
    *keys += w->pending.keys;
    w->pending.position = w->pending.bytes = w->pending.keys = 0;
}

/* ---- prefetching ---- */

struct sweep_prefetch {
    const struct layers_pin *pin;
    sweep_fn *fn;
    int64_t now_ms;
    size_t effects_max;
    bool has_tokens;
    struct buf from; /* The starting key in the first slot. */
    struct {
        uint16_t slot;
        uint64_t hint_ms;
    } due[PREFETCH_SLOTS];
    uint32_t due_count;

    struct view view;
    struct buf *values; /* Borrowed by the view until its chunk ends. */
    size_t value_count, value_capacity;
    uint64_t budget_ns, spent_ns, bytes;
    bool failed;
};

/* A prefetch that loads more than the cache holds evicts its own first rows, so the sweep would
 * miss again at once. Each one is therefore at most twice as large as the useful part of the last.
 */
static uint64_t next_prefetch_ns(struct sweep *w)
{
    uint64_t budget_ns = PREFETCH_NS;
    if (w->has_prefetched) lower(&budget_ns, PREFETCH_NS_MIN + 2 * w->swept_ns);
    w->has_prefetched = true;
    w->swept_ns = 0;
    return budget_ns;
}

struct sweep_prefetch *sweep_prefetch_new(struct shard *s, sweep_fn *fn, int64_t now_ms,
                                          const struct colocation *rules)
{
    struct sweep_prefetch *p = mem_zalloc(sizeof *p);
    p->fn = fn;
    p->now_ms = now_ms;
    p->effects_max = s->effects_max;
    p->has_tokens = s->sweep.has_tokens;
    p->budget_ns = next_prefetch_ns(&s->sweep);
    view_init(&p->view);
    p->view.colocation = rules;
    if (!visit_begin(s, now_ms)) return p;
    p->from = buf_copy(buf_bytes(&s->sweep.from));
    for (uint16_t slot = s->sweep.slot; slot < s->slot_hi && p->due_count < PREFETCH_SLOTS;
         slot = next_due_slot(s, slot + 1, now_ms)) {
        p->due[p->due_count].slot = slot;
        p->due[p->due_count++].hint_ms = *hint_of(s, slot);
    }
    return p;
}

static enum view_result prefetch_result(struct sweep_prefetch *p, enum engine_result result)
{
    if (result == ENGINE_FOUND) return VIEW_FOUND;
    if (result == ENGINE_ABSENT) return VIEW_ABSENT;
    p->failed = true;
    return VIEW_MISS;
}

static enum view_result prefetch_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct sweep_prefetch *p = ctx;
    if (p->bytes >= PREFETCH_BYTES) return VIEW_MISS;
    ARRAY_RESERVE(p->values, p->value_capacity, p->value_count + 1);
    struct buf *copy = &p->values[p->value_count++];
    *copy = (struct buf){0};
    enum engine_result result = layers_pin_fetch(p->pin, key, copy);
    *value = buf_bytes(copy);
    p->bytes += copy->size;
    return prefetch_result(p, result);
}

/* Only the index is read by range. A row that is newer than the pin merely causes a lookup. */
static enum view_result prefetch_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                       view_each *each, void *each_ctx)
{
    struct sweep_prefetch *p = ctx;
    if (reverse) return VIEW_MISS;
    return prefetch_result(p, layers_pin_fetch_range(p->pin, lo, hi, each, each_ctx));
}

/* Runs the chunk at p->from and moves p->from past it. Returns false if the prefetch must end. */
static bool prefetch_chunk(struct sweep_prefetch *p, uint64_t hint_ms)
{
    struct view_source source = {prefetch_get, prefetch_range, p};
    struct chunk c = {.fn = p->fn,
                      .budget_ns = p->budget_ns - p->spent_ns,
                      .repeat = true,
                      .from = buf_bytes(&p->from),
                      .hint_ms = hint_ms,
                      .has_tokens = p->has_tokens};
    view_begin(&p->view, &source, p->now_ms, 0, 1, 0, SLOT_COUNT);
    p->view.effects_max = p->effects_max;
    chunk_run(&c, &p->view);
    while (p->value_count) buf_deinit(&p->values[--p->value_count]);
    buf_deinit(&p->from), buf_deinit(&c.rows);
    p->from = c.to;
    p->spent_ns += c.cost_ns;
    return !p->view.missed && !c.within_row && p->spent_ns < p->budget_ns;
}

bool sweep_prefetch_run(struct sweep_prefetch *p, const struct layers_pin *pin)
{
    bool more = true;
    p->pin = pin;
    for (uint32_t i = 0; i < p->due_count && more; i++) {
        if (i > 0) index_key(&p->from, p->due[i].slot, KEYS_EXPIRY, p->due[i].hint_ms);
        while (more && p->from.size) more = prefetch_chunk(p, p->due[i].hint_ms);
    }
    return !p->failed;
}

void sweep_prefetch_free(struct sweep_prefetch *p)
{
    if (!p) return;
    view_deinit(&p->view);
    buf_deinit(&p->from);
    mem_free(p->values);
    mem_free(p);
}
