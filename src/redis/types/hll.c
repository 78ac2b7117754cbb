/* HyperLogLog: estimates the number of distinct elements in at most 12 KiB. The value is a string
 * in Redis's own format, so it can move between Redis and synod:
 *
 *   "HYLL", encoding:1 (0 dense, 1 sparse), 0:3, count:8 little-endian, registers
 *
 * `count` caches the last estimate; its highest bit is set if the cache is stale. There are 16384
 * registers of 6 bits. The dense encoding packs them in order, starting at the lowest bit of each
 * byte. The sparse encoding is a sequence of runs:
 *
 *   00nnnnnn            n+1 registers with the value 0
 *   01nnnnnn nnnnnnnn   n+1 registers with the value 0; high byte first
 *   1vvvvvnn            n+1 registers with the value v+1
 *
 * The runs must cover exactly 16384 registers, or the value is corrupt. A sparse value becomes
 * permanently dense when a register exceeds 32 or the value grows beyond 3000 bytes.
 *
 * The low 14 bits of an element's hash select a register. The register stores 1 plus the longest
 * run of trailing zeros seen in the remaining bits. The estimator is algorithm 6 of O. Ertl, "New
 * cardinality estimation algorithms for HyperLogLog sketches" (arXiv:1702.01284). */
#include "redis/encoding/string_value.h"
#include "base/hash.h"
#include "base/array.h"
#include "redis/command/tables.h"

#include <math.h>

#define REGISTERS      16384
#define INDEX_BITS     14
#define RANK_MAX       51 /* 64 - INDEX_BITS + 1 */
#define HEAD           16
#define DENSE_SIZE     (HEAD + REGISTERS * 6 / 8)
#define SPARSE_MAX     3000
#define SPARSE_TOP     32 /* the largest register value in the sparse encoding */
#define ERR_NOT_HLL    "WRONGTYPE Key is not a valid HyperLogLog string value."
#define ERR_HLL_BROKEN "INVALIDOBJ Corrupted HLL object detected"

struct hll {
    uint8_t reg[REGISTERS];
    bool dense; /* at least one value merged into it was dense */
};

/* ---- hashing ---- */

static uint32_t register_index(struct bytes element, uint8_t *rank)
{
    uint64_t h = hash_murmur64a(element, 0xadc83b19u); /* the seed that Redis uses */
    /* A sentinel bit above the hash limits the run of zeros. */
    *rank = (uint8_t)(1 + __builtin_ctzll(h >> INDEX_BITS | (uint64_t)1 << (RANK_MAX - 1)));
    return h % REGISTERS;
}

/* ---- registers ---- */

static void raise(uint8_t *reg, uint8_t rank)
{
    if (*reg < rank) *reg = rank;
}

static void add_dense(struct hll *h, const uint8_t *p)
{
    for (uint32_t i = 0; i < REGISTERS; i += 4, p += 3) {
        uint32_t four = p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16;
        for (uint32_t k = 0; k < 4; k++) raise(&h->reg[i + k], four >> 6 * k & 63);
    }
}

/* Returns the length of the next run of a sparse value, and sets *value to that of its registers.
 */
static inline uint32_t next_run(struct reader *r, uint8_t *value)
{
    uint8_t code = reader_u8(r);
    *value = code & 0x80 ? (code >> 2 & 31) + 1 : 0;
    if (*value) return (code & 3) + 1u;
    return (code & 0x40 ? (uint32_t)(code & 63) << 8 | reader_u8(r) : code) + 1;
}

/* Merges sparse registers into `h`. Returns false if the runs do not cover exactly all
 * registers. */
static bool add_sparse(struct hll *h, struct bytes runs)
{
    struct reader r = reader_of(runs);
    uint32_t at = 0;
    while (reader_remaining(&r)) {
        uint8_t value;
        uint32_t run = next_run(&r, &value);
        if (r.bad || run > REGISTERS - at) return false;
        for (uint32_t end = at + run; value && at < end; at++) raise(&h->reg[at], value);
        if (!value) at += run;
    }
    return at == REGISTERS;
}

/* Returns the number of consecutive equal registers that start at `at`. */
static uint32_t run_length(const uint8_t *reg, uint32_t at)
{
    uint32_t end = at + 1;
    uint64_t word;
    while (end < REGISTERS && reg[end] == reg[at]) {
        end++;
        while (!reg[at] && end + 8 <= REGISTERS && (memcpy(&word, reg + end, 8), word == 0))
            end += 8;
    }
    return end - at;
}

/* Appends the sparse encoding. Returns false, leaving partial output, if the registers need the
 * dense encoding. */
static bool put_sparse(struct buf *out, const uint8_t *reg)
{
    for (uint32_t at = 0, run; at < REGISTERS && out->size <= SPARSE_MAX; at += run) {
        run = run_length(reg, at);
        if (reg[at] > SPARSE_TOP) return false;
        if (reg[at]) {
            if (run > 4) run = 4;
            buf_u8(out, (uint8_t)(0x80 | (reg[at] - 1) << 2 | (run - 1)));
        } else {
            if (run > 64) buf_u8(out, (uint8_t)(0x40 | (run - 1) >> 8));
            buf_u8(out, (uint8_t)(run - 1));
        }
    }
    return out->size <= SPARSE_MAX;
}

static void put_dense(struct buf *out, const uint8_t *reg)
{
    uint8_t *p = buf_reserve(out, REGISTERS * 6 / 8);
    for (uint32_t i = 0; i < REGISTERS; i += 4, p += 3) {
        uint32_t four = reg[i] | (uint32_t)reg[i + 1] << 6 | (uint32_t)reg[i + 2] << 12 |
                        (uint32_t)reg[i + 3] << 18;
        p[0] = (uint8_t)four;
        p[1] = (uint8_t)(four >> 8);
        p[2] = (uint8_t)(four >> 16);
    }
    out->size += REGISTERS * 6 / 8;
}

/* ---- the stored string ---- */

struct stored {
    struct object o;
    struct bytes value; /* empty if the key is absent */
    struct buf scratch;
};

static void stored_deinit(struct stored *s)
{
    buf_deinit(&s->scratch);
}
#define SCOPED_STORED __attribute__((cleanup(stored_deinit))) struct stored

static void put_head(struct buf *out, bool dense, bool counted)
{
    uint8_t head[HEAD] = {'H', 'Y', 'L', 'L', !dense};
    if (!counted) head[HEAD - 1] = 0x80;
    buf_clear(out);
    buf_append(out, head, HEAD);
}

/* `counted` marks the cached count of 0 as valid, which is correct only for an empty
 * HyperLogLog. */
static void store(struct view *v, const struct stored *was, const struct hll *h, bool counted)
{
    SCOPED_BUF value = {0};
    put_head(&value, h->dense, counted);
    if (h->dense || !put_sparse(&value, h->reg)) {
        put_head(&value, true, counted);
        put_dense(&value, h->reg);
    }
    if (was->o.type == OBJECT_NONE)
        string_value_put(v, &was->o, buf_bytes(&value), -1);
    else
        string_value_update(v, &was->o, was->value, buf_bytes(&value));
}

/* Reads a key that must be absent or hold a HyperLogLog. Returns false after a cache miss or an
 * error reply. */
static bool lookup(struct view *v, struct bytes key, struct stored *s, struct reply *out)
{
    s->value = (struct bytes){0};
    if (object_get_typed(v, key, OBJECT_STRING, &s->o, out) == OBJECT_MISSED) return false;
    if (string_value_size(&s->o) <= STRING_VALUE_CHUNK &&
        !string_value_get(v, &s->o, &s->scratch, &s->value))
        return false;
    const uint8_t *p = s->value.data;
    if (s->o.type == OBJECT_NONE || (s->value.size >= HEAD && memcmp(p, "HYLL", 4) == 0 &&
                                     (p[4] ? p[4] == 1 : s->value.size == DENSE_SIZE)))
        return true;
    reply_error(out, ERR_NOT_HLL);
    return false;
}

static bool is_dense(struct bytes value)
{
    return value.size && value.data[4] == 0;
}

/* Merges the stored value into `h` by taking the maximum of each register. Returns false after an
 * error reply if the value is corrupt. */
static bool add_value(struct hll *h, struct bytes value, struct reply *out)
{
    if (!value.size) return true;
    struct bytes registers = bytes_of(value.data + HEAD, value.size - HEAD);
    if (is_dense(value)) {
        h->dense = true;
        add_dense(h, registers.data);
    } else if (!add_sparse(h, registers)) {
        reply_error(out, ERR_HLL_BROKEN);
        return false;
    }
    return true;
}

/* ---- cardinality estimation ---- */

static double sigma(double x)
{
    double sum = x, before, weight = 1;
    if (x == 1) return INFINITY;
    do {
        x *= x;
        before = sum;
        sum += x * weight;
        weight += weight;
    } while (sum != before);
    return sum;
}

static double tau(double x)
{
    double sum = 1 - x, before, weight = 1;
    if (x == 0 || x == 1) return 0;
    do {
        x = sqrt(x);
        before = sum;
        weight *= 0.5;
        sum -= (1 - x) * (1 - x) * weight;
    } while (sum != before);
    return sum / 3;
}

/* Neighbouring registers are often equal, and increments of one counter wait for each other. */
struct histograms {
    uint32_t count[4][64];
};

static void count_dense(struct histograms *h, const uint8_t *p)
{
    for (uint32_t i = 0; i < REGISTERS; i += 4, p += 3) {
        uint32_t four = p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16;
        h->count[0][four & 63]++, h->count[1][four >> 6 & 63]++;
        h->count[2][four >> 12 & 63]++, h->count[3][four >> 18]++;
    }
}

/* Returns false if the runs do not cover exactly all registers. */
static bool count_sparse(struct histograms *h, struct bytes runs)
{
    struct reader r = reader_of(runs);
    uint32_t at = 0;
    for (uint8_t value; reader_remaining(&r);) {
        uint32_t run = next_run(&r, &value);
        h->count[0][value] += run;
        at += run;
    }
    return !r.bad && at == REGISTERS;
}

static int64_t estimate(const struct histograms *h)
{
    const double m = REGISTERS, alpha = 0.721347520444481703680; /* 1 / (2 ln 2) */
    uint32_t histogram[64] = {0};
    for (uint32_t i = 0; i < 4 * 64; i++) histogram[i % 64] += h->count[i / 64][i % 64];
    double z = m * tau((m - histogram[RANK_MAX]) / m);
    for (int rank = RANK_MAX - 1; rank >= 1; rank--) z = (z + histogram[rank]) * 0.5;
    z += m * sigma(histogram[0] / m);
    return llround(alpha * m * m / z);
}

/* ---- commands ---- */

/* Adds the elements to a dense value without unpacking it. Returns true if a register has risen. */
static bool pfadd_dense(struct view *v, const struct stored *s, const struct cmd_args *a)
{
    SCOPED_BUF copy = {0};
    for (uint32_t i = 2; i < a->count; i++) {
        uint8_t rank;
        uint32_t bit = register_index(a->v[i], &rank) * 6, at = HEAD + bit / 8, shift = bit % 8;
        const uint8_t *p = copy.size ? copy.data : s->value.data;
        uint32_t two = p[at] | (shift > 2 ? (uint32_t)p[at + 1] << 8 : 0);
        if ((two >> shift & 63) >= rank) continue;
        if (!copy.size) {
            put_head(&copy, true, false);
            buf_append(&copy, p + HEAD, DENSE_SIZE - HEAD);
        }
        two = (two & ~(63u << shift)) | (uint32_t)rank << shift;
        copy.data[at] = (uint8_t)two;
        if (shift > 2) copy.data[at + 1] = (uint8_t)(two >> 8);
    }
    if (copy.size) string_value_update(v, &s->o, s->value, buf_bytes(&copy));
    return copy.size > 0;
}

static void hll_pfadd(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_STORED s = {0};
    if (!lookup(v, a->v[1], &s, out)) return;
    bool is_new = s.o.type == OBJECT_NONE, raised = false;
    if (is_dense(s.value)) return reply_i64(out, pfadd_dense(v, &s, a));
    if (a->count == 2 && !is_new) return reply_i64(out, 0);
    struct hll h = {0};
    if (!add_value(&h, s.value, out)) return;
    for (uint32_t i = 2; i < a->count; i++) {
        uint8_t rank, *reg = &h.reg[register_index(a->v[i], &rank)];
        raised |= *reg < rank;
        raise(reg, rank);
    }
    if (raised || is_new) store(v, &s, &h, !raised);
    reply_i64(out, raised || is_new);
}

/* Uses the cached estimate unless it is stale. Redis would renew it, but that would be a write. */
static void reply_count(struct bytes value, struct reply *out)
{
    struct histograms counts = {0};
    if (!value.size) return reply_i64(out, 0);
    struct reader r = reader_of(bytes_of(value.data + 8, value.size - 8));
    int64_t cached = (int64_t)reader_u64(&r);
    if (cached >= 0) return reply_i64(out, cached);
    if (is_dense(value))
        count_dense(&counts, r.at);
    else if (!count_sparse(&counts, bytes_of(r.at, reader_remaining(&r))))
        return reply_error(out, ERR_HLL_BROKEN);
    reply_i64(out, estimate(&counts));
}

static void hll_pfcount(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_STORED s = {0};
    if (a->count == 2) {
        if (lookup(v, a->v[1], &s, out)) reply_count(s.value, out);
        return;
    }
    struct hll h = {0};
    struct histograms counts = {0};
    for (uint32_t i = 1; i < a->count; i++)
        if (!lookup(v, a->v[i], &s, out) || !add_value(&h, s.value, out)) return;
    for (uint32_t i = 0; i < REGISTERS; i++) counts.count[i % 4][h.reg[i]]++;
    reply_i64(out, estimate(&counts));
}

static void hll_pfmerge(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct hll h = {0};
    SCOPED_STORED s = {0};
    for (uint32_t i = 1; i < a->count; i++)
        if (!lookup(v, a->v[i], &s, out) || !add_value(&h, s.value, out)) return;
    if (!lookup(v, a->v[1], &s, out)) return;
    store(v, &s, &h, false);
    reply_ok(out);
}

static void reply_registers(const struct hll *h, struct reply *out)
{
    reply_array(out, REGISTERS);
    for (uint32_t i = 0; i < REGISTERS; i++) reply_i64(out, h->reg[i]);
}

/* Replies with the runs of a sparse value as text, for example "Z:14932 v:3,1 z:9". */
static void reply_runs(const struct hll *h, struct reply *out)
{
    SCOPED_BUF text = {0};
    for (uint32_t at = 0, run; at < REGISTERS; at += run) {
        run = run_length(h->reg, at);
        if (h->reg[at] && run > 4) run = 4;
        if (at) buf_u8(&text, ' ');
        if (h->reg[at])
            buf_printf(&text, "v:%u,%u", h->reg[at], run);
        else
            buf_printf(&text, "%c:%u", run > 64 ? 'Z' : 'z', run);
    }
    reply_bulk(out, buf_bytes(&text));
}

static void hll_pfdebug(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct bytes subcommand = a->v[1];
    bool registers = bytes_equal_nocase(subcommand, "getreg"),
         dense = bytes_equal_nocase(subcommand, "todense");
    SCOPED_STORED s = {0};
    struct hll h = {0};

    if (!lookup(v, a->v[2], &s, out)) return;
    if (s.o.type == OBJECT_NONE) {
        reply_error(out, "ERR The specified key does not exist");
        return;
    }
    if (bytes_equal_nocase(subcommand, "encoding")) {
        reply_simple(out, is_dense(s.value) ? "dense" : "sparse");
        return;
    }
    if (!registers && !dense && !bytes_equal_nocase(subcommand, "decode")) {
        reply_errorf(out, "ERR Unknown PFDEBUG subcommand '%.*s'",
                     (int)(subcommand.size < 128 ? subcommand.size : 128),
                     (const char *)subcommand.data);
        return;
    }
    if (!add_value(&h, s.value, out)) return;
    bool was_dense = h.dense;
    if (!registers && !dense) {
        if (was_dense)
            reply_error(out, "ERR HLL encoding is not sparse");
        else
            reply_runs(&h, out);
        return;
    }
    h.dense = true;
    if (!was_dense) store(v, &s, &h, false);
    if (registers)
        reply_registers(&h, out);
    else
        reply_i64(out, !was_dense);
}

/* ---- command table ---- */

#define HLL(name, arity, flags, first, last, fn, since, complexity, summary, syntax, ...)          \
    {                                                                                              \
        name, NULL, arity, flags, first, last, 1, CMD_FANOUT_NONE, fn, "hyperloglog", since,       \
            complexity, summary, syntax, __VA_ARGS__                                               \
    }

const struct command hll_commands[] = {
    HLL("pfadd", -2, CMD_WRITE | CMD_DENYOOM | CMD_FAST, 1, 1, hll_pfadd, "2.8.9",
        "O(1) for each element",
        "Adds elements to a HyperLogLog, and returns 1 if its estimate may have changed",
        "key [element [element ...]]", .specs = SPECS_INSERTS),
    HLL("pfcount", -2, CMD_READONLY | CMD_PAUSED, 1, -1, hll_pfcount, "2.8.9",
        "O(N) where N is the number of keys",
        "Estimates the number of distinct elements in the union of HyperLogLogs", "key [key ...]",
        .specs = SPECS_CACHES, .event = ""),
    HLL("pfdebug", 3, CMD_WRITE | CMD_DENYOOM | CMD_ADMIN, 2, 2, hll_pfdebug, "2.8.9", "O(1)",
        "Inspects or converts the internal encoding of a HyperLogLog",
        "<GETREG | DECODE | ENCODING | TODENSE> key", .specs = SPECS_CACHES, .event = "",
        .traits = CMD_READS_AND_WRITES),
    HLL("pfmerge", -2, CMD_WRITE | CMD_DENYOOM, 1, -1, hll_pfmerge, "2.8.9",
        "O(N) where N is the number of keys", "Merges HyperLogLogs into a destination key",
        "destkey [sourcekey [sourcekey ...]]", .specs = SPECS_PFMERGE, .event = "pfadd",
        .keymiss = KEYMISS_ALL),
};
const size_t hll_command_count = COUNT_OF(hll_commands);
