/* A group's state at its leader: evaluates commands against the pending writes, and collects their
 * effects in batches (shard.h). */
#include "shard/shard_internal.h"
#include "base/assert.h"
#include "shard/effects_compact.h"
#include "shard/follow_epoch.h"

/* Compaction of a batch (effects_compact.h) costs time for every effect. It runs only if commands
 * that probably rewrote rows of the batch make up 1/REWRITTEN_DIVISOR of it. Commands with fewer
 * than REWRITE_BYTES_MIN bytes of effects, such as INCR, have too little to save. */
#define REWRITTEN_DIVISOR 8
#define REWRITE_BYTES_MIN 96
#define BATCH_KEPT_BYTES  1024

void shard_begin_leading(struct shard *s, uint64_t next)
{
    ASSERT(next == s->applied + 1 && s->state == SHARD_LIVE && !s->witness);
    ASSERT(s->batch.size == 0);
    s->next = next;
    s->written_high = s->applied;
    key_counts_drop_pending(&s->key_counts);
    s->objects = 0;
    s->boundary = s->pending_config = 0;
}

/* Empties the batch. Only a small buffer is kept, because a node may lead hundreds of groups. */
static void batch_reset(struct shard *s)
{
    owner_of(s)->rewritten_bytes = 0;
    if (s->batch.capacity > BATCH_KEPT_BYTES)
        buf_deinit(&s->batch);
    else
        buf_clear(&s->batch);
    if (s->receipts.capacity > BATCH_KEPT_BYTES) buf_deinit(&s->receipts);
    buf_clear(&s->receipts);
}

void shard_end_leading(struct shard *s)
{
    layers_drop_pending(s->layers);
    batch_reset(s);
    sweep_reset(s);
    s->written_high = s->applied;
    key_counts_drop_pending(&s->key_counts);
    s->next = s->boundary = s->pending_config = s->last_of_term = 0;
    s->follow_epoch.written = 0;
}

struct source {
    struct shard *shard;
    bool block, failed;
    uint64_t pending_position;
    uint64_t newest; /* An upper bound on the log position of all data that was read. */
    bool first_attempt;
};

static enum view_result view_result_of(struct source *c, enum engine_result r)
{
    switch (r) {
    case ENGINE_FOUND: return VIEW_FOUND;
    case ENGINE_ABSENT: return VIEW_ABSENT;
    case ENGINE_E_IO: c->failed = true; return VIEW_MISS;
    case ENGINE_MISS: break;
    }
    return VIEW_MISS;
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct source *c = ctx;
    struct shard *s = c->shard;
    uint64_t at;
    ASSERT(key_is_ours(s, key)); /* The view rejects other keys. */
    enum layers_read_mode mode = c->block           ? LAYERS_READ_BLOCKING
                                 : c->first_attempt ? LAYERS_READ_FIRST_ATTEMPT
                                                    : LAYERS_READ_CACHED;
    enum engine_result result = layers_read(s->layers, key, mode, value, &at);
    if (at > s->applied && at > c->pending_position) c->pending_position = at;
    if (at < s->flushed) at = s->flushed; /* The engine does not record the position of a write. */
    if (at > c->newest) c->newest = at;
    return view_result_of(c, result);
}

static void depend_on_all(struct source *c)
{
    const struct shard *s = c->shard;
    if (s->written_high > s->applied) c->pending_position = s->written_high;
    c->newest = s->written_high > s->applied ? s->written_high : s->applied;
}

/* A range read depends on all pending writes of the group. This is coarse, but range reads on a
 * busy group are rare. */
static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct source *c = ctx;
    depend_on_all(c);
    return view_result_of(
        c, layers_range(c->shard->layers, lo, hi, reverse, c->block, each, each_ctx));
}

/* A scan that skips slots depends on the same writes as one that reads them. */
static bool source_occupied(void *ctx, uint8_t db, const uint8_t **slots)
{
    struct source *c = ctx;
    depend_on_all(c);
    *slots = key_counts_get(&c->shard->key_counts, db).occupied;
    return true;
}

static uint64_t objid_first(const struct shard *s)
{
    return (s->objid_base + s->next) << 16;
}

/* The header's commit timestamp is a placeholder until the batch is proposed. */
static void batch_open(struct shard *s)
{
    if (s->batch.size == 0) {
        entry_value_put_header(&s->batch, s->now_ms, s->commit_ts);
        s->batch_pins = false;
    }
    s->written_high = s->next;
}

/* A database snapshot expires keys by the time of its entry. That time stands still until the entry
 * is proposed, because SNAP has checked the transactions against it. */
static int64_t next_time_ms(const struct shard *s, int64_t wall_ms)
{
    return wall_ms > s->now_ms && !(s->batch.size && s->batch_pins) ? wall_ms : s->now_ms;
}

static void batch_add(struct shard *s, struct view *v)
{
    view_compact(v);
    struct reader r = reader_of(buf_bytes(&v->effects));
    struct effect e;

    batch_open(s);
    if (v->now_ms > s->now_ms) s->now_ms = v->now_ms;
    entry_value_set_now(&s->batch, s->now_ms);
    const uint8_t *copied = r.at; /* The batch gets the effects between the notes. */
    for (const uint8_t *from = r.at; effects_next(&r, &e) == 1; from = r.at) {
        if (e.op == EFFECT_NOTE) {
            buf_append(&s->batch, copied, (size_t)(from - copied));
            copied = r.at;
        }
        shard_write_effect(s, s->next, &e);
        if (e.op == EFFECT_COUNT) key_counts_add_pending(&s->key_counts, effect_count_change(&e));
        if (e.op == EFFECT_CLEAR) key_counts_wipe_pending(&s->key_counts, e.dbs);
        if (e.op == EFFECT_MODE ||
            (e.op == EFFECT_FOLLOW && e.follow_epoch > shard_follow_epoch(s)))
            s->follow_epoch.written = follow_with_unchecked(e.follow_epoch, s->follow_epoch.check);
        if (e.op == EFFECT_DB_SNAPSHOT) s->batch_pins = true;
        if (effect_needs_own_entry(&e) || e.op == EFFECT_DISCARD) s->boundary = s->next;
        if (e.op == EFFECT_DISCARD) s->last_of_term = s->next;
    }
    buf_append(&s->batch, copied, (size_t)(r.at - copied));
    s->objects = (uint32_t)(v->objids.next - objid_first(s));
    ASSERT(s->objects <= SHARD_OBJECTS_MAX);
}

static void evaluation_begin(struct shard *s, struct view *v, struct source *source,
                             int64_t wall_ms, uint64_t random)
{
    struct view_source src = {source_get, source_range, source, source_occupied};
    ASSERT(s->next > 0);
    view_begin(v, &src, next_time_ms(s, wall_ms), random, objid_first(s) | s->objects, s->slot_lo,
               s->slot_hi);
    v->may_lag = v->now_ms < wall_ms;
    v->objids.exhausted = s->objid_base + s->next > SHARD_OBJID_POSITION_MAX;
    v->changes.notes = s->derive;
    v->effects_max = s->effects_max;
    v->leader.config = buf_bytes(&s->config);
}

static void task_run(const struct shard *s, struct view *v, const struct shard_task *task)
{
    struct key_counts_db counted = key_counts_get(&s->key_counts, task->db);
    v->db = task->db;
    v->keys = counted.keys + counted.pending;
    v->follow.epoch = shard_follow_epoch(s);
    task->run(task->ctx, v);
}

/* A split, seal or merge must be alone in its entry, and no write may follow until it is applied.
 * It also waits for a pending configuration change, because a split carries the configuration at
 * its position. */
static bool must_wait(const struct shard *s, const struct view *v)
{
    return s->boundary || (v->structural && (s->batch.size || s->pending_config));
}

/* The command has ended, so the limits on its work no longer apply. */
static void derive_rows(struct shard *s, struct view *v, struct source *source)
{
    source->block |= !v->changes.may_refuse;
    v->work_max = UINT64_MAX;
    v->memory_max = SIZE_MAX;
    v->reply = NULL;
    s->derive(s->derive_ctx, v);
}

enum shard_result shard_evaluate(struct shard *s, struct view *v, const struct shard_task *task,
                                 int64_t wall_ms, uint64_t random, uint64_t *pending_position)
{
    struct source source = {s, task->block, .first_attempt = task->first_attempt};

    evaluation_begin(s, v, &source, wall_ms, random);
    *pending_position = 0;
    if (s->last_of_term || (s->sealed && !task->on_sealed)) {
        v->refused = s->sealed ? VIEW_SEALED : VIEW_RETRY_LATER;
        return SHARD_REFUSED;
    }
    task_run(s, v, task);
    if (v->lifetime.kept_expired) s->kept_expired_ms = v->now_ms;
    if (v->objids.next - objid_first(s) > SHARD_OBJECTS_MAX && !v->refused)
        v->refused = VIEW_EFFECTS_TOO_LARGE;
    if (v->objids.exhausted && v->objids.next != (objid_first(s) | s->objects) && !v->refused)
        v->refused = VIEW_NO_OBJIDS;
    *pending_position = source.pending_position;
    if (source.failed) return SHARD_FAILED;
    if (v->refused) return SHARD_REFUSED;
    if (v->missed) return SHARD_MISS;
    if (view_wrote(v) && must_wait(s, v)) {
        v->refused = VIEW_RETRY_LATER;
        return SHARD_REFUSED;
    }
    if (s->derive && view_wrote(v) && !v->structural) {
        derive_rows(s, v, &source);
        if (source.failed) return SHARD_FAILED;
        if (v->missed) return v->refused ? SHARD_REFUSED : SHARD_MISS;
    }
    if (task->reads_all && s->written_high > s->applied) source.pending_position = s->written_high;
    if (view_wrote(v)) {
        batch_add(s, v);
        if (source.pending_position == s->next && v->effects.size >= REWRITE_BYTES_MIN)
            owner_of(s)->rewritten_bytes += v->effects.size;
        source.pending_position = s->next;
    }
    *pending_position = source.pending_position;
    s->depends_on = task->reads_all && s->applied > source.newest ? s->applied : source.newest;
    if (source.pending_position > s->depends_on) s->depends_on = source.pending_position;
    return SHARD_DONE;
}

enum shard_result shard_read(struct shard *s, struct view *v, const struct shard_task *task,
                             uint64_t random)
{
    struct source source = {s, task->block, .first_attempt = task->first_attempt};
    struct view_source src = {source_get, source_range, &source, source_occupied};

    ASSERT(s->next == 0 && s->state == SHARD_LIVE && !s->witness);
    int64_t now_ms = task->now_ms > s->now_ms ? task->now_ms : s->now_ms;
    view_begin(v, &src, now_ms, random, 0, s->slot_lo, s->slot_hi);
    task_run(s, v, task);
    s->depends_on = source.newest > s->wiped ? source.newest : s->wiped;
    if (source.failed) return SHARD_FAILED;
    if (v->refused) return SHARD_REFUSED;
    return v->missed ? SHARD_MISS : SHARD_DONE;
}

struct cut_source {
    const struct shard_cut *cut;
    uint32_t count, last;
    struct source source;     /* of cut[last] */
    enum shard_result result; /* of the first read that has not succeeded */
};

static bool cut_select(struct cut_source *c, struct bytes key)
{
    if (c->result != SHARD_DONE) return false;
    for (c->last = 0; c->last < c->count; c->last++) {
        struct shard *s = c->cut[c->last].shard;
        if (!key_is_ours(s, key) || s->last_of_term) continue;
        c->source = (struct source){s, .newest = s->wiped};
        return true;
    }
    c->result = SHARD_REFUSED;
    return false;
}

static enum view_result cut_check(struct cut_source *c, enum view_result result)
{
    if (c->source.failed)
        c->result = SHARD_FAILED;
    else if (c->source.newest > c->cut[c->last].position)
        c->result = SHARD_REFUSED;
    else if (result == VIEW_MISS)
        c->result = SHARD_MISS;
    return c->result == SHARD_DONE ? result : VIEW_MISS;
}

static enum view_result cut_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct cut_source *c = ctx;
    *value = (struct bytes){0};
    return cut_select(c, key) ? cut_check(c, source_get(&c->source, key, value)) : VIEW_MISS;
}

/* A command on keys reads ranges within one slot. `each` may read rows of another replica. */
static enum view_result cut_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                  view_each *each, void *each_ctx)
{
    struct cut_source *c = ctx;
    if (!cut_select(c, lo)) return VIEW_MISS;
    struct cut_source own = *c;
    enum view_result result = source_range(&own.source, lo, hi, reverse, each, each_ctx);
    if (c->result != SHARD_DONE) return VIEW_MISS;
    *c = own;
    return cut_check(c, result);
}

enum shard_result shard_read_cut(const struct shard_cut *cut, uint32_t count, struct view *v,
                                 const struct shard_task *task, uint64_t random, uint32_t *last)
{
    struct cut_source source = {cut, count, .result = SHARD_DONE};
    int64_t now_ms = task->now_ms;
    uint16_t slot_lo = UINT16_MAX, slot_hi = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct shard *s = cut[i].shard;
        ASSERT(s->state == SHARD_LIVE && !s->witness && cut[i].position <= s->applied);
        if (now_ms < s->now_ms) now_ms = s->now_ms;
        if (slot_lo > s->slot_lo) slot_lo = s->slot_lo;
        if (slot_hi < s->slot_hi) slot_hi = s->slot_hi;
    }
    view_begin(v, &(struct view_source){cut_get, cut_range, &source}, now_ms, random, 0, slot_lo,
               slot_hi);
    task_run(cut[0].shard, v, task);
    *last = source.last;
    bool is_refused = v->refused || (v->missed && source.result == SHARD_DONE);
    return is_refused && source.result != SHARD_FAILED ? SHARD_REFUSED : source.result;
}

bool shard_mark(struct shard *s)
{
    ASSERT(s->next > 0);
    if (s->sealed || s->boundary) return false;
    batch_open(s);
    return true;
}

bool shard_can_mark_time(const struct shard *s, int64_t now_ms)
{
    return next_time_ms(s, now_ms) >= now_ms && !s->sealed && !s->boundary;
}

bool shard_mark_time(struct shard *s, int64_t now_ms)
{
    if (!shard_can_mark_time(s, now_ms) || !shard_mark(s)) return false;
    if (now_ms > s->now_ms) s->now_ms = now_ms;
    entry_value_set_now(&s->batch, s->now_ms);
    return true;
}

void shard_compact_batch(struct shard *s)
{
    if (owner_of(s)->rewritten_bytes <= s->batch.size / REWRITTEN_DIVISOR) return;
    SCOPED_BUF kept = {0};
    struct entry_value entry;
    bool good = entry_value_decode(buf_bytes(&s->batch), &entry);
    ASSERT(good);
    effects_compact(entry.effects, &kept);
    s->batch.size -= entry.effects.size;
    buf_append_bytes(&s->batch, buf_bytes(&kept));
    owner_of(s)->rewritten_bytes = 0;
}

void shard_proposed(struct shard *s)
{
    ASSERT(s->next > 0 && s->written_high == s->next);
    batch_reset(s);
    s->next++;
    s->objects = 0;
}

void shard_proposed_config(struct shard *s)
{
    ASSERT(s->next > 0 && s->batch.size == 0);
    s->pending_config = s->next++;
}
