/* Reads the staged output of a job's reduce tasks; see gather.h. Each task has a lane, which holds
 * one piece at a time. Pairs are taken only while every lane's next pair is known. */
#include "features/jobs/node/gather.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "features/jobs/node/internal.h"

/* Concurrent reads. A cluster with distant nodes uses more, because each takes a round trip. */
#define READS_MAX         4
#define READS_DISTANT_MAX 16
/* Limit on the pieces in all lanes. Only pairs much larger than a usual piece reach it. */
#define HELD_BYTES_MAX (16u << 20)
#define CHECKSUM_BYTES 4

#define ERR_UNREADABLE                                                                             \
    "TRYAGAIN cannot read the job's result from group 0 at the moment; retry the command"
#define ERR_INCOMPLETE                                                                             \
    "ERR the job's result is no longer stored, or the cursor is wrong; submit the job again if "   \
    "JOB STATUS does not find it"

struct lane {
    struct gather *gather;
    uint32_t task;
    struct job_attempt attempt;
    uint64_t size;             /* of the task's whole output, in bytes */
    uint64_t piece, at, taken; /* the next pair: its piece, and its offsets there and overall */
    struct buf data;           /* that piece, or only the pair's key if `evicted` is set */
    bool evicted;
    struct bytes key; /* of the next pair; points into `data` */
    size_t pair_bytes;
    bool is_note;
};

struct gather {
    struct node *node;
    uint64_t job;
    struct gather_options options;
    struct lane *lane;
    uint32_t lanes, started, reads; /* the lanes from `started` on have not been read yet */
    struct lane **queue; /* the lanes whose next pair is known; the last one has the first pair */
    uint32_t queued;
    size_t held_bytes;
    struct gathered result;
};

bool gather_next(struct reader *pairs, struct gather_pair *out)
{
    *out = (struct gather_pair){.key = reader_blob(pairs)};
    struct bytes value = reader_blob(pairs);
    if (pairs->bad || !task_value_get(value, &out->value)) return false;
    if (out->value.kind == TASK_ROW) out->note = out->value.bytes.size && out->value.bytes.data[0];
    return true;
}

/* ---- cursors ---- */

static const char hex_digits[] = "0123456789abcdef";

static void cursor_put(const struct gather *g, struct buf *out)
{
    SCOPED_BUF raw = {0};
    for (const struct lane *l = g->lane; l < g->lane + g->lanes; l++) {
        buf_varint(&raw, l->piece);
        buf_varint(&raw, l->at);
        buf_varint(&raw, l->taken);
    }
    buf_u32(&raw, (uint32_t)hash64(buf_bytes(&raw), g->job));
    for (size_t i = 0; i < raw.size; i++) {
        buf_u8(out, (uint8_t)hex_digits[raw.data[i] >> 4]);
        buf_u8(out, (uint8_t)hex_digits[raw.data[i] & 15]);
    }
}

static bool hex_decode(struct bytes text, struct buf *out)
{
    for (size_t i = 0; i + 1 < text.size; i += 2) {
        const char *high = memchr(hex_digits, text.data[i], sizeof hex_digits - 1);
        const char *low = memchr(hex_digits, text.data[i + 1], sizeof hex_digits - 1);
        if (!high || !low) return false;
        buf_u8(out, (uint8_t)((high - hex_digits) << 4 | (low - hex_digits)));
    }
    return text.size % 2 == 0;
}

static bool cursor_get(struct gather *g, struct bytes text)
{
    SCOPED_BUF raw = {0};
    if (bytes_equal(text, BYTES("0"))) return true;
    size_t raw_max = (size_t)g->lanes * 30 + CHECKSUM_BYTES; /* three numbers of 10 bytes */
    bool valid = text.size <= 2 * raw_max && hex_decode(text, &raw) && raw.size > CHECKSUM_BYTES;
    if (valid) {
        struct reader r = reader_of(buf_bytes(&raw));
        for (struct lane *l = g->lane; l < g->lane + g->lanes; l++) {
            l->piece = reader_bounded(&r, UINT32_MAX);
            l->at = reader_bounded(&r, l->size);
            l->taken = reader_bounded(&r, l->size);
        }
        uint64_t checksum = hash64(bytes_of(raw.data, raw.size - CHECKSUM_BYTES), g->job);
        valid = reader_u32(&r) == (uint32_t)checksum && !r.bad && !reader_remaining(&r);
    }
    return valid;
}

/* ---- lifecycle ---- */

struct gather *gather_new(struct node *n, uint64_t job, const struct job *state,
                          struct bytes cursor)
{
    struct gather *g = mem_alloc(sizeof *g);
    *g = (struct gather){.node = n,
                         .job = job,
                         .lane = mem_alloc(state->reduces * sizeof *g->lane),
                         .lanes = state->reduces,
                         .queue = mem_alloc(state->reduces * sizeof(struct lane *))};
    for (uint32_t i = 0; i < g->lanes; i++) {
        const struct job_task *t = &state->task[state->maps + i];
        g->lane[i] = (struct lane){g, state->maps + i, t->winner, .size = t->bytes};
    }
    if (cursor_get(g, cursor)) return g;
    gather_cancel(g);
    return NULL;
}

uint64_t gather_result_bytes(const struct gather *g)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < g->lanes; i++) bytes += g->lane[i].size;
    return bytes;
}

void gather_cancel(struct gather *g)
{
    for (struct lane *l = g->lane; l < g->lane + g->lanes; l++) {
        if (g->reads) jobs_cancel_calls(g->node, l);
        buf_deinit(&l->data);
    }
    buf_deinit(&g->result.pairs);
    mem_free(g->lane);
    mem_free(g->queue);
    mem_free(g);
}

static void end(struct gather *g, enum failure why, const char *error)
{
    struct gather_options options = g->options;
    struct gathered result = {.failure = why, .error = error};
    if (!why) {
        result = g->result;
        g->result.pairs = (struct buf){0};
        result.more = g->queued;
        result.more ? cursor_put(g, &result.cursor) : buf_u8(&result.cursor, '0');
    }
    gather_cancel(g);
    options.done(options.ctx, &result);
    buf_deinit(&result.pairs);
    buf_deinit(&result.cursor);
}

/* ---- lanes ---- */

static void on_piece(void *ctx, struct parsed_reply got);

static void lane_set_data(struct lane *l, struct bytes data)
{
    struct buf copy = data.size ? buf_copy(data) : (struct buf){0};
    l->gather->held_bytes += copy.size - l->data.size;
    buf_deinit(&l->data);
    l->data = copy;
}

static void lane_read(struct lane *l)
{
    struct gather *g = l->gather;
    g->reads++;
    jobs_call_numbers(g->node, "synod|job-read", "STAGED",
                      (uint64_t[]){g->job, l->task, l->attempt.epoch, l->attempt.number, l->piece},
                      5, (struct bytes){0}, on_piece, l);
}

static bool lane_precedes(const struct lane *a, const struct lane *b)
{
    if (!a->gather->options.by_key) return a < b;
    int order = a->is_note || b->is_note ? a->is_note - b->is_note : bytes_compare(a->key, b->key);
    return order ? order < 0 : a < b;
}

/* Decodes the lane's next pair and inserts the lane into the queue. Returns false if there is no
 * valid pair at its position. */
static bool lane_enqueue(struct lane *l)
{
    struct gather *g = l->gather;
    struct gather_pair pair;
    if (l->at >= l->data.size) return false;
    struct reader r = reader_of(bytes_of(l->data.data + l->at, l->data.size - l->at));
    if (!gather_next(&r, &pair)) return false;
    l->key = pair.key;
    l->is_note = pair.note;
    l->pair_bytes = (size_t)(r.at - (l->data.data + l->at));
    uint32_t lo = 0, hi = g->queued;
    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;
        if (lane_precedes(l, g->queue[mid]))
            lo = mid + 1;
        else
            hi = mid;
    }
    memmove(g->queue + lo + 1, g->queue + lo, (g->queued++ - lo) * sizeof(struct lane *));
    g->queue[lo] = l;
    return true;
}

/* Moves the next pair of a lane that has left the queue to the result. Returns false if the pair
 * after it is malformed. */
static bool lane_take(struct lane *l)
{
    struct gathered *result = &l->gather->result;
    buf_append(&result->pairs, l->data.data + l->at, l->pair_bytes);
    result->rows += !l->is_note;
    l->at += l->pair_bytes;
    l->taken += l->pair_bytes;
    if (l->at < l->data.size) return lane_enqueue(l);
    lane_set_data(l, (struct bytes){0});
    l->piece++;
    l->at = 0;
    if (l->taken < l->size) lane_read(l);
    return true;
}

/* Keeps only the key of the lane's next pair, unless that pair is needed first. */
static void lane_evict(struct lane *l)
{
    const struct gather *g = l->gather;
    if (g->queue[g->queued - 1] == l && !g->reads && g->started == g->lanes) return;
    lane_set_data(l, g->options.by_key ? l->key : (struct bytes){0});
    l->key = buf_bytes(&l->data);
    l->evicted = true;
}

/* ---- reading ---- */

static uint32_t reads_max(struct node *n)
{
    if (node_is_small(n)) return 1;
    return node_cluster_allowance(n) ? READS_DISTANT_MAX : READS_MAX;
}

static void advance(struct gather *g)
{
    for (; g->started < g->lanes && g->reads < reads_max(g->node); g->started++)
        if (g->lane[g->started].taken < g->lane[g->started].size) lane_read(&g->lane[g->started]);
    while (!g->reads && g->queued) {
        struct lane *l = g->queue[g->queued - 1];
        bool full =
            g->result.rows >= g->options.rows_max || g->result.pairs.size >= g->options.bytes_max;
        if (full && !l->is_note) break;
        g->queued--;
        if (l->evicted)
            lane_read(l);
        else if (!lane_take(l))
            return end(g, FAILURE_OWN, ERR_INCOMPLETE);
    }
    if (!g->reads) end(g, FAILURE_NONE, NULL);
}

static void on_piece(void *ctx, struct parsed_reply got)
{
    struct lane *l = ctx;
    struct gather *g = l->gather;
    g->reads--;
    if (got.type == REPLY_TYPE_NIL) return end(g, FAILURE_OWN, ERR_INCOMPLETE);
    if (got.type != REPLY_TYPE_STRING) return end(g, FAILURE_TRYAGAIN, ERR_UNREADABLE);
    if (!budget_available(g->node)) return end(g, FAILURE_MEMORY_BUDGET, NULL);
    lane_set_data(l, got.bytes);
    l->evicted = false;
    if (!lane_enqueue(l)) return end(g, FAILURE_OWN, ERR_INCOMPLETE);
    if (g->held_bytes > node_size_limit(g->node, HELD_BYTES_MAX)) lane_evict(l);
    advance(g);
}

void gather_start(struct gather *g, const struct gather_options *options)
{
    g->options = *options;
    advance(g);
}
