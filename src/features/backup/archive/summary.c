#include "features/backup/archive/summary.h"

#include "base/codec.h"
#include "base/mem.h"

#define SPAN_STATE_WORDS (sizeof(struct span_state) / sizeof(uint64_t))
#define MS_MAX           (UINT64_MAX >> 16)

/* ---- spans ---- */

void spans_init(struct spans *s)
{
    *s = (struct spans){mem_zalloc(sizeof *s->at), 1};
    s->at[0].slot_hi = ARCHIVE_SLOTS;
}

uint32_t spans_find(const struct spans *s, uint16_t slot)
{
    uint32_t lo = 0, hi = s->count;
    while (lo < hi) {
        uint32_t middle = (lo + hi) / 2;
        if (s->at[middle].slot_hi <= slot)
            lo = middle + 1;
        else
            hi = middle;
    }
    return lo;
}

/* Returns the index of the span that begins at `slot`. */
static uint32_t split_at(struct spans *s, uint16_t slot)
{
    uint32_t i = spans_find(s, slot);
    if (i == s->count || s->at[i].slot_lo == slot) return i;
    s->at = mem_realloc(s->at, (s->count + 1) * sizeof *s->at);
    memmove(&s->at[i + 1], &s->at[i], (s->count++ - i) * sizeof *s->at);
    s->at[i].slot_hi = s->at[i + 1].slot_lo = slot;
    return i + 1;
}

void spans_isolate(struct spans *s, const struct piece *p, uint32_t *first, uint32_t *end)
{
    *first = split_at(s, p->slot_lo);
    *end = split_at(s, p->slot_hi);
}

void spans_join(struct spans *s)
{
    uint32_t last = 0;
    for (uint32_t i = 1; i < s->count; i++) {
        if (memcmp(&s->at[last].state, &s->at[i].state, sizeof(struct span_state)) == 0)
            s->at[last].slot_hi = s->at[i].slot_hi;
        else
            s->at[++last] = s->at[i];
    }
    s->count = last + 1;
}

void spans_add_part(struct spans *s, const struct piece *p)
{
    uint32_t i, end;
    for (spans_isolate(s, p, &i, &end); i < end; i++) {
        struct span_state *state = &s->at[i].state;
        if (p->part == 0 && state->upload_id != p->base_id) {
            state->upload_id = p->base_id;
            state->upload_parts = 0;
        }
        if (state->upload_id != p->base_id || state->upload_parts != p->part) continue;
        state->upload_parts++;
        if (!p->last) continue;
        state->base_id = p->base_id;
        state->base_parts = state->upload_parts;
        state->base_ts = p->to_ts;
    }
}

/* ---- applying an index ---- */

void summary_init(struct summary *s)
{
    *s = (struct summary){.floor = {1, 1}};
    spans_init(&s->spans);
}

void summary_deinit(struct summary *s)
{
    mem_free(s->spans.at);
    mem_free(s->fulls);
}

void summary_copy(struct summary *to, const struct summary *from)
{
    *to = *from;
    to->spans.at = mem_dup(from->spans.at, from->spans.count * sizeof *from->spans.at);
    to->fulls =
        from->full_count ? mem_dup(from->fulls, from->full_count * sizeof *from->fulls) : NULL;
}

static void extend_reach(struct span_state *state)
{
    for (int i = 0; i < FULLS_GROWING; i++)
        if (state->reach_ts[i] && state->reach_ts[i] >= state->since_ts)
            state->reach_ts[i] = u64_max(state->reach_ts[i], state->shipped_ts);
}

/* Adds a log piece or a gap. Returns false if the piece skips log positions. */
static bool add_log(struct span_state *state, const struct piece *p)
{
    bool is_log = p->kind == PIECE_LOG, same_group = is_log && p->group == state->group;
    bool advances = p->to_ts > state->shipped_ts || (p->to_ts == state->shipped_ts && same_group &&
                                                     p->to_position > state->position);
    if (!advances) return true;
    uint64_t from_ts = is_log ? p->from_ts : p->to_ts;
    if (from_ts > state->shipped_ts) {
        state->since_ts = from_ts;
    } else if (same_group && state->position && p->from_position > state->position) {
        return false;
    }
    state->since_ts = u64_min(state->since_ts, from_ts);
    state->shipped_ts = p->to_ts;
    state->group = is_log ? p->group : 0;
    state->position = is_log ? p->to_position : 0;
    state->origin = is_log ? p->to_origin : 0;
    extend_reach(state);
    return true;
}

static const char *add_piece(struct summary *s, const struct piece *p)
{
    if (p->kind == PIECE_BASE) {
        if (p->full == s->pending.id) spans_add_part(&s->spans, p);
        return NULL;
    }
    const char *broken_rule = NULL;
    uint32_t i, end;
    for (spans_isolate(&s->spans, p, &i, &end); i < end; i++)
        if (!add_log(&s->spans.at[i].state, p))
            broken_rule = "a log piece skips positions of its group";
    if (p->kind == PIECE_LOG) s->log_ts = u64_max(s->log_ts, p->to_ts);
    return broken_rule;
}

/* Adds a stored object to the totals of the full backup that began last. */
static void count_object(struct summary *s, const struct data_object *o)
{
    struct catalog_full *f = s->pending.id   ? &s->pending
                             : s->full_count ? &s->fulls[s->full_count - 1]
                                             : NULL;
    if (!f) return;
    f->encrypted &= o->encrypted;
    if (o->pieces[0].kind != PIECE_BASE) {
        f->log_bytes += o->size;
    } else if (o->pieces[0].full == s->pending.id) {
        f->base_bytes += o->size;
        f->base_rows += o->pieces[0].records;
    }
}

static const char *add_objects(struct summary *s, const struct index *x)
{
    const char *broken_rule = NULL;
    uint64_t ticket_min = UINT64_MAX;
    for (uint32_t i = 0; i < x->object_count; i++) {
        const struct data_object *o = &x->objects[i];
        if (o->size && (o->ticket < s->floor.ticket || o->ticket > x->number)) {
            broken_rule = "an object's ticket was pruned or was never issued";
            continue;
        }
        if (o->size) {
            ticket_min = u64_min(ticket_min, o->ticket);
            count_object(s, o);
        }
        for (uint32_t j = 0; j < o->piece_count; j++) {
            const char *rule = add_piece(s, &o->pieces[j]);
            if (rule) broken_rule = rule;
        }
    }
    s->pending.ticket_min = u64_min(s->pending.ticket_min, ticket_min);
    for (uint32_t i = 0; i < s->full_count; i++)
        s->fulls[i].ticket_min = u64_min(s->fulls[i].ticket_min, ticket_min);
    return broken_rule;
}

static void clear_pending(struct summary *s)
{
    s->pending = (struct catalog_full){0};
    for (uint32_t i = 0; i < s->spans.count; i++) {
        struct span_state *state = &s->spans.at[i].state;
        state->upload_id = state->upload_parts = state->base_id = state->base_parts =
            state->base_ts = 0;
    }
}

static const char *begin_full(struct summary *s, const struct index *x)
{
    if (s->full_count == CATALOG_FULLS_MAX)
        return "there are too many full backups; set a retention or run synod backup prune";
    if (s->full_count) s->fulls[s->full_count - 1].log_bytes += s->pending.log_bytes;
    clear_pending(s);
    s->pending = (struct catalog_full){
        .id = x->number, .began_ms = x->now_ms, .encrypted = true, .ticket_min = x->number};
    return NULL;
}

/* Discards the bases that the log cannot continue. Completes the pending full backup if every slot
 * still has one. */
static void settle_pending(struct summary *s, const struct index *x)
{
    uint64_t oldest = UINT64_MAX, newest = 0;
    for (uint32_t i = 0; i < s->spans.count; i++) {
        struct span_state *state = &s->spans.at[i].state;
        if (state->base_ts < state->since_ts)
            state->base_id = state->base_parts = state->base_ts = 0;
        oldest = u64_min(oldest, state->base_ts);
        newest = u64_max(newest, state->base_ts);
    }
    if (oldest == 0) return;
    for (uint32_t i = 0; i < s->spans.count; i++) {
        struct span_state *state = &s->spans.at[i].state;
        for (int age = FULLS_GROWING - 1; age > 0; age--)
            state->reach_ts[age] = state->reach_ts[age - 1];
        state->reach_ts[0] = state->base_ts;
        extend_reach(state);
    }
    s->pending.completed_ms = x->now_ms;
    s->pending.completed_index = x->number;
    s->pending.base_ts_min = oldest;
    s->pending.from_ms = (int64_t)(newest >> 16);
    s->fulls = mem_realloc(s->fulls, (s->full_count + 1) * sizeof *s->fulls);
    s->fulls[s->full_count++] = s->pending;
    clear_pending(s);
}

static void extend_fulls(struct summary *s)
{
    for (uint32_t age = 0; age < FULLS_GROWING && age < s->full_count; age++) {
        uint64_t reach_ts = UINT64_MAX;
        for (uint32_t i = 0; i < s->spans.count; i++)
            reach_ts = u64_min(reach_ts, s->spans.at[i].state.reach_ts[age]);
        s->fulls[s->full_count - 1 - age].to_ms = archive_ms_ended_by(reach_ts);
    }
}

uint64_t summary_base_ts_min(const struct summary *s, uint32_t first)
{
    uint64_t ts = UINT64_MAX;
    for (uint32_t i = first; i < s->full_count; i++) ts = u64_min(ts, s->fulls[i].base_ts_min);
    for (uint32_t i = 0; i < s->spans.count; i++)
        if (s->spans.at[i].state.base_ts) ts = u64_min(ts, s->spans.at[i].state.base_ts);
    return ts;
}

static const char *apply_prune(struct summary *s, const struct index_prune *prune)
{
    uint32_t expired = 0;
    while (expired < s->full_count && s->fulls[expired].id < prune->full) expired++;
    /* The pruner chose the floor earlier, and the coordinator may have appended since. */
    bool needed = expired < s->full_count && (prune->floor.ticket > s->fulls[expired].ticket_min ||
                                              prune->log_ts > summary_base_ts_min(s, expired));
    s->full_count -= expired;
    if (expired) memmove(s->fulls, s->fulls + expired, s->full_count * sizeof *s->fulls);
    s->floor.index = u64_max(s->floor.index, prune->floor.index);
    s->floor.ticket = u64_max(s->floor.ticket, prune->floor.ticket);
    /* A base that arrives later cannot rely on the pruned log. */
    for (uint32_t i = 0; i < s->spans.count; i++) {
        struct span_state *state = &s->spans.at[i].state;
        state->since_ts = u64_max(state->since_ts, u64_min(prune->log_ts, state->shipped_ts));
    }
    return needed ? "it would prune objects that a kept full backup needs" : NULL;
}

bool summary_needs_full(const struct summary *s)
{
    for (uint32_t i = 0; i < s->spans.count; i++)
        if (s->spans.at[i].state.reach_ts[0] < s->spans.at[i].state.since_ts) return true;
    return s->full_count == 0;
}

static void note_signature(struct summary *s, struct signature signature)
{
    s->signature = signature;
    s->has_unsigned |= !signature.since;
    if (signature.since && !signature.checked) s->missing_key = signature.key;
}

const char *summary_apply(struct summary *s, const struct index *x)
{
    note_signature(s, x->signature);
    bool needed_full = summary_needs_full(s);
    s->last_index = x->number;
    memcpy(s->last_sha256, x->sha256, sizeof s->last_sha256);
    s->owner = x->owner;
    s->log_ts = u64_max(s->log_ts, x->log_ts_before);
    const char *of_prune = x->prune.full ? apply_prune(s, &x->prune) : NULL;
    const char *of_full = x->begin_full ? begin_full(s, x) : NULL;
    const char *of_objects = add_objects(s, x);
    s->gaps += !needed_full && summary_needs_full(s);
    settle_pending(s, x);
    extend_fulls(s);
    spans_join(&s->spans);
    return of_prune ? of_prune : of_full ? of_full : of_objects;
}

void summary_skip_to(struct summary *s, uint64_t number)
{
    s->last_index = number;
    memset(s->last_sha256, 0, sizeof s->last_sha256);
}

/* ---- checkpoints ---- */

static void full_codec(struct codec *c, struct catalog_full *f, uint64_t last_index)
{
    codec_varint(c, &f->id, last_index);
    codec_varint(c, &f->completed_index, last_index);
    codec_varint(c, &f->ticket_min, f->id);
    codec_varint(c, &f->began_ms, UINT64_MAX);
    codec_varint(c, &f->completed_ms, UINT64_MAX);
    codec_time(c, &f->from_ms, MS_MAX);
    int64_t end_ms = f->to_ms + 1;
    codec_time(c, &end_ms, MS_MAX + 1);
    if (c->in) f->to_ms = end_ms - 1;
    codec_varint(c, &f->base_ts_min, UINT64_MAX);
    codec_varint(c, &f->base_bytes, UINT64_MAX);
    codec_varint(c, &f->base_rows, UINT64_MAX);
    codec_varint(c, &f->log_bytes, UINT64_MAX);
    codec_varint(c, &f->encrypted, 1);
}

void summary_encode(const struct summary *s, uint64_t cluster, struct buf *out)
{
    buf_clear(out);
    envelope_begin(out, FOLDER_CHECKPOINT, cluster, s->last_index);
    buf_append(out, s->last_sha256, sizeof s->last_sha256);
    buf_u64(out, s->owner);
    buf_varint(out, s->log_ts);
    buf_varint(out, s->gaps);
    buf_varint(out, s->floor.index);
    buf_varint(out, s->floor.ticket);
    CODEC_WRITE(full_codec, &s->pending, out, s->last_index);
    buf_varint(out, s->full_count);
    for (uint32_t i = 0; i < s->full_count; i++)
        CODEC_WRITE(full_codec, &s->fulls[i], out, s->last_index);
    for (uint32_t i = 0; i < s->spans.count; i++) {
        uint64_t words[SPAN_STATE_WORDS];
        memcpy(words, &s->spans.at[i].state, sizeof words);
        buf_varint(out, s->spans.at[i].slot_hi);
        for (size_t j = 0; j < SPAN_STATE_WORDS; j++) buf_varint(out, words[j]);
    }
    envelope_end(out);
}

static void decode_fulls(struct reader *r, struct summary *s)
{
    CODEC_READ(full_codec, &s->pending, r, s->last_index);
    s->full_count = (uint32_t)reader_bounded(r, CATALOG_FULLS_MAX - (s->pending.id != 0));
    if (s->full_count) s->fulls = mem_alloc(s->full_count * sizeof *s->fulls);
    for (uint32_t i = 0; i < s->full_count; i++) {
        struct catalog_full *f = &s->fulls[i];
        CODEC_READ(full_codec, f, r, s->last_index);
        if (f->id < s->floor.index || f->completed_index < f->id || (i && f->id <= f[-1].id))
            r->bad = true;
    }
}

static void decode_spans(struct reader *r, struct summary *s)
{
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS && !r->bad;) {
        uint16_t slot_hi = (uint16_t)reader_bounded(r, ARCHIVE_SLOTS);
        if (slot_hi <= slot) {
            r->bad = true;
            return;
        }
        uint64_t words[SPAN_STATE_WORDS];
        for (size_t j = 0; j < SPAN_STATE_WORDS; j++) words[j] = reader_varint(r);
        uint32_t i = split_at(&s->spans, slot_hi) - 1;
        memcpy(&s->spans.at[i].state, words, sizeof words);
        if (s->spans.at[i].state.base_ts && !s->pending.id) r->bad = true;
        slot = slot_hi;
    }
}

bool summary_decode(struct reader *body, uint64_t number, struct summary *s)
{
    struct summary decoded;
    summary_init(&decoded);
    decoded.last_index = number;
    struct bytes sha256 = reader_take(body, sizeof decoded.last_sha256);
    if (sha256.size) memcpy(decoded.last_sha256, sha256.data, sha256.size);
    decoded.owner = reader_u64(body);
    decoded.log_ts = reader_varint(body);
    decoded.gaps = reader_varint(body);
    decoded.floor.index = reader_bounded(body, number);
    decoded.floor.ticket = reader_bounded(body, decoded.floor.index);
    decode_fulls(body, &decoded);
    decode_spans(body, &decoded);
    bool valid = !body->bad && reader_remaining(body) == 0 && decoded.floor.index > 0;
    summary_deinit(valid ? s : &decoded);
    if (valid) *s = decoded;
    return valid;
}

enum archive_result summary_read(const struct archive *a, uint64_t number, struct summary *s,
                                 struct object_error *error)
{
    SCOPED_BUF raw = {0};
    struct reader body;
    struct signature signature;
    enum archive_result result =
        envelope_read(a, FOLDER_CHECKPOINT, number, &raw, &body, &signature, error);
    if (result == ARCHIVE_OK && !summary_decode(&body, number, s)) {
        char name[OBJECT_NAME_MAX];
        archive_name(a->cluster, FOLDER_CHECKPOINT, number, name);
        result = archive_damaged(error, name, "is malformed");
    }
    if (result == ARCHIVE_OK) note_signature(s, signature);
    return result;
}
