#include "shard/range_diff.h"
#include "base/assert.h"
#include "base/hash.h"

#define RUNS_PER_SUMMARY 32
#define CHECK_FACTOR     8 /* A check sends no rows, and so may read this many times as much. */

static uint64_t digest_row(uint64_t digest, struct bytes key, struct bytes value)
{
    return hash64(value, hash64(key, digest));
}

static size_t row_cost(struct bytes key, struct bytes value)
{
    return key.size + value.size + DIFF_ROW_BYTES;
}

static void buf_set(struct buf *b, struct bytes value)
{
    buf_clear(b);
    buf_append_bytes(b, value);
}

/* Returns the shortest prefix of `key` that has its slot and is above the lower key `before`. */
static struct bytes separator(const struct buf *before, struct bytes key)
{
    size_t same = 0;
    while (same < before->size && before->data[same] == key.data[same]) same++;
    return bytes_of(key.data, u64_max(same + 1, 2));
}

void diff_message_encode(const struct diff_message *m, struct buf *out)
{
    buf_u8(out, (uint8_t)m->kind);
    buf_u32(out, m->group);
    buf_u64(out, m->request.seed);
    buf_u64(out, m->position);
    buf_u32(out, m->wait_ms);
    buf_blob(out, m->request.range.lo);
    buf_blob(out, m->request.range.hi);
    buf_blob(out, m->request.runs);
    buf_blob(out, m->answer);
}

bool diff_message_decode(struct bytes encoded, struct diff_message *m)
{
    struct reader r = reader_of(encoded);
    m->kind = reader_u8(&r);
    m->group = reader_u32(&r);
    m->request.seed = reader_u64(&r);
    m->position = reader_u64(&r);
    m->wait_ms = reader_u32(&r);
    m->request.range.lo = reader_blob(&r);
    m->request.range.hi = reader_blob(&r);
    m->request.runs = reader_blob(&r);
    m->answer = reader_blob(&r);
    return !r.bad && m->kind <= DIFF_UNREADABLE;
}

/* ---- the summary ---- */

void diff_summary_deinit(struct diff_summary *s)
{
    buf_deinit(&s->lo), buf_deinit(&s->hi), buf_deinit(&s->runs), buf_deinit(&s->keys);
}

struct diff_request diff_summary_request(const struct diff_summary *s)
{
    return (struct diff_request){
        {buf_bytes(&s->lo), buf_bytes(&s->hi)}, s->seed, buf_bytes(&s->runs)};
}

struct summarizing {
    struct diff_summary *summary;
    size_t bytes, run_bytes, bytes_max;
    uint64_t digest;
    struct buf last, end;
};

static void run_end(struct summarizing *w, struct bytes end)
{
    buf_blob(&w->summary->runs, end);
    buf_u64(&w->summary->runs, w->digest);
    w->digest = w->summary->seed;
    w->run_bytes = 0;
}

static bool summarize_row(void *ctx, struct bytes key, struct bytes value)
{
    struct summarizing *w = ctx;
    if (w->bytes > w->bytes_max) {
        buf_set(&w->end, separator(&w->last, key));
        return false;
    }
    if (w->run_bytes > w->bytes_max / RUNS_PER_SUMMARY) run_end(w, separator(&w->last, key));
    w->digest = digest_row(w->digest, key, value);
    w->bytes += row_cost(key, value);
    w->run_bytes += row_cost(key, value);
    buf_blob(&w->summary->keys, key);
    buf_set(&w->last, key);
    return true;
}

bool diff_summarize(struct layers_rows *rows, size_t bytes_max, struct diff_summary *s)
{
    struct summarizing w = {s, .bytes_max = bytes_max, .digest = s->seed};
    enum engine_result result =
        layers_rows_each(rows, diff_summary_request(s).range, summarize_row, &w);
    if (w.end.size) buf_set(&s->hi, buf_bytes(&w.end));
    run_end(&w, buf_bytes(&s->hi));
    buf_deinit(&w.last), buf_deinit(&w.end);
    return result != ENGINE_E_IO;
}

void diff_summarize_nothing(struct diff_summary *s)
{
    run_end(&(struct summarizing){s, .digest = s->seed}, buf_bytes(&s->hi));
}

/* ---- the answer ---- */

struct answering {
    const struct diff_request *request;
    struct buf *out;
    size_t sent_bytes, read_bytes, bytes_max;
    struct reader runs;
    struct bytes run_end; /* Of the current run, or empty after the last. */
    uint64_t run_digest, digest;
    size_t run_bytes;
    struct buf rows, last;
};

static void run_next(struct answering *w)
{
    w->run_end = reader_remaining(&w->runs) ? reader_blob(&w->runs) : (struct bytes){0};
    w->run_digest = reader_u64(&w->runs);
    w->digest = w->request->seed;
    w->run_bytes = 0;
    buf_clear(&w->rows);
}

static void put_part(struct answering *w, struct bytes end, bool differs)
{
    buf_blob(w->out, end);
    buf_u8(w->out, differs);
    buf_blob(w->out, differs ? buf_bytes(&w->rows) : (struct bytes){0});
    if (differs) w->sent_bytes += w->run_bytes;
}

/* Completes the runs that end at or below `key`. Returns true if the last of them ends at it. */
static bool pass_runs(struct answering *w, struct bytes key)
{
    bool ends_at_key = false;
    for (; w->run_end.size && bytes_compare(w->run_end, key) <= 0; run_next(w)) {
        put_part(w, w->run_end, w->digest != w->run_digest);
        ends_at_key = bytes_equal(w->run_end, key);
    }
    return ends_at_key;
}

static void answer_end(struct answering *w, struct bytes end)
{
    if (!pass_runs(w, end)) put_part(w, end, w->request->runs.size);
}

static bool answer_row(void *ctx, struct bytes key, struct bytes value)
{
    struct answering *w = ctx;
    if (w->sent_bytes + w->run_bytes > w->bytes_max ||
        w->read_bytes > CHECK_FACTOR * w->bytes_max) {
        answer_end(w, separator(&w->last, key));
        return false;
    }
    (void)pass_runs(w, key);
    w->read_bytes += row_cost(key, value);
    buf_set(&w->last, key);
    if (!w->request->runs.size) return true;
    w->digest = digest_row(w->digest, key, value);
    w->run_bytes += row_cost(key, value);
    buf_blob(&w->rows, key);
    buf_blob(&w->rows, value);
    return true;
}

bool diff_answer(struct layers_rows *rows, const struct diff_request *request, size_t bytes_max,
                 struct buf *out)
{
    struct answering w = {request, out, .bytes_max = bytes_max, .runs = reader_of(request->runs)};
    run_next(&w);
    enum engine_result result = layers_rows_each(rows, request->range, answer_row, &w);
    if (result == ENGINE_ABSENT) answer_end(&w, request->range.hi);
    if (result == ENGINE_E_IO && w.last.size) {
        buf_u8(&w.last, 0);
        answer_end(&w, buf_bytes(&w.last));
    }
    buf_deinit(&w.rows), buf_deinit(&w.last);
    return result != ENGINE_E_IO;
}

/* ---- applying an answer ---- */

static bool rows_are_valid(struct bytes rows, struct engine_range range)
{
    struct bytes before = {0};
    for (struct reader r = reader_of(rows); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        (void)reader_blob(&r);
        if (r.bad || key.size < 3 || bytes_compare(key, before) <= 0 ||
            bytes_compare(key, range.lo) < 0 || bytes_compare(key, range.hi) >= 0)
            return false;
        before = key;
    }
    return true;
}

bool diff_answer_end(const struct diff_summary *s, struct bytes answer, struct bytes *end)
{
    *end = buf_bytes(&s->lo);
    for (struct reader r = reader_of(answer); reader_remaining(&r);) {
        struct engine_range part = {*end, reader_blob(&r)};
        (void)reader_u8(&r);
        struct bytes rows = reader_blob(&r);
        if (r.bad || part.hi.size < 2 || bytes_compare(part.lo, part.hi) >= 0 ||
            bytes_compare(part.hi, buf_bytes(&s->hi)) > 0 || !rows_are_valid(rows, part))
            return false;
        *end = part.hi;
    }
    return answer.size;
}

/* Merges the answer's rows with deletions of the receiver's other keys in the same parts. */
struct merging {
    struct shard *shard;
    struct reader parts, rows, keys;
    struct bytes part_end;
    bool differs;
};

/* Returns the next blob without consuming it, or an empty one at the end. */
static struct bytes peek(struct reader r)
{
    return reader_remaining(&r) ? reader_blob(&r) : (struct bytes){0};
}

static bool merge_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct merging *m = ctx;
    for (;;) {
        struct bytes own = peek(m->keys), row = peek(m->rows);
        bool has_own = own.size && bytes_compare(own, m->part_end) < 0;
        int order = !has_own ? 1 : !row.size ? -1 : bytes_compare(own, row);
        if (order <= 0) *key = reader_blob(&m->keys);
        if (order < 0 && !m->differs) continue;
        if ((*deleted = order < 0)) return true;
        if (row.size) break;
        if (!reader_remaining(&m->parts)) return false;
        m->part_end = reader_blob(&m->parts);
        m->differs = reader_u8(&m->parts);
        m->rows = reader_of(reader_blob(&m->parts));
    }
    *key = reader_blob(&m->rows);
    *value = reader_blob(&m->rows);
    sweep_note_put(m->shard, *key);
    return true;
}

static bool apply(struct shard *shard, const struct diff_summary *s, struct bytes answer,
                  bool is_complete)
{
    struct engine_range range = {buf_bytes(&s->lo)};
    struct merging m = {shard, reader_of(answer), .keys = reader_of(buf_bytes(&s->keys))};
    bool is_valid = diff_answer_end(s, answer, &range.hi);
    ASSERT(is_valid);
    if (!is_complete) range.hi = range.lo;
    return layers_fill(shard->layers, range, &(struct engine_source){merge_next, &m});
}

bool diff_apply(struct shard *shard, const struct diff_summary *s, struct bytes answer)
{
    return apply(shard, s, answer, true);
}

bool diff_apply_partial(struct shard *shard, const struct diff_summary *s, struct bytes answer)
{
    return apply(shard, s, answer, false);
}

/* ---- patches ---- */

struct patching {
    const struct layers_pin *pin;
    struct diff_summary *summary;
    size_t bytes, bytes_max;
    struct reader parts, old; /* The backup's answer, and the rows of its current part. */
    struct buf rows, last, end;
};

/* `old` is the backup's value, or NULL if it lacks the key. Readable rows are written too, because
 * a bad block may work now and then. Returns false once the patch is full. */
static bool patch_key(struct patching *w, struct bytes key, const struct bytes *old)
{
    SCOPED_BUF own = {0};
    if (w->bytes > w->bytes_max) return buf_set(&w->end, separator(&w->last, key)), false;
    enum engine_result result = layers_pin_fetch(w->pin, key, &own);
    struct bytes value = result == ENGINE_E_IO && old ? *old : buf_bytes(&own);
    if (result == ENGINE_FOUND || (result == ENGINE_E_IO && old))
        buf_blob(&w->rows, key), buf_blob(&w->rows, value);
    else
        buf_blob(&w->summary->keys, key);
    w->bytes += row_cost(key, value);
    buf_set(&w->last, key);
    return true;
}

/* Returns the backup's next key without consuming it, or an empty one at the end. */
static struct bytes peek_old(struct patching *w)
{
    while (!reader_remaining(&w->old) && reader_remaining(&w->parts)) {
        (void)reader_blob(&w->parts), (void)reader_u8(&w->parts);
        w->old = reader_of(reader_blob(&w->parts));
    }
    return peek(w->old);
}

static bool patch_old_row(struct patching *w)
{
    struct bytes key = reader_blob(&w->old), value = reader_blob(&w->old);
    return patch_key(w, key, &value);
}

static bool patch_up_to(void *ctx, struct bytes key, struct bytes)
{
    struct patching *w = ctx;
    struct bytes old;
    while ((old = peek_old(w)).size && bytes_compare(old, key) < 0)
        if (!patch_old_row(w)) return false;
    return bytes_equal(old, key) ? patch_old_row(w) : patch_key(w, key, NULL);
}

bool diff_make_patch(const struct layers_pin *pin, size_t bytes_max, struct diff_summary *s,
                     struct buf *answer)
{
    SCOPED_BUF backup = *answer;
    struct patching w = {pin, s, .bytes_max = bytes_max, .parts = reader_of(buf_bytes(&backup))};
    struct engine_range range = {buf_bytes(&s->lo)};
    bool is_valid = diff_answer_end(s, buf_bytes(&backup), &range.hi);
    ASSERT(is_valid && !s->keys.size);
    enum engine_result result = layers_pin_salvaged_keys(pin, range, patch_up_to, &w);
    while (result == ENGINE_ABSENT && peek_old(&w).size && patch_old_row(&w)) continue;
    *answer = (struct buf){0};
    buf_blob(answer, w.end.size ? buf_bytes(&w.end) : range.hi);
    buf_u8(answer, true);
    buf_blob(answer, buf_bytes(&w.rows));
    buf_deinit(&w.rows), buf_deinit(&w.last), buf_deinit(&w.end);
    return result != ENGINE_E_IO;
}
