/* Bitmap commands, which treat a string as an array of bits. Bit 0 is the most significant bit of
 * the first byte. BITFIELD is in bitfield.c. */
#include "redis/types/bitmaps.h"
#include "base/array.h"
#include "redis/command/tables.h"

bool bits_offset(struct bytes text, unsigned width, int64_t *offset, struct reply *out)
{
    int64_t unit = 1, n;
    if (width && text.size && text.data[0] == '#') {
        unit = width;
        text = bytes_of(text.data + 1, text.size - 1);
    }
    if (!bytes_to_i64(text, &n) || __builtin_mul_overflow(n, unit, &n) || n < 0) {
        reply_error(out, ERR_BIT_OFFSET);
        return false;
    }
    if (n / 8 >= STRING_VALUE_MAX) {
        reply_relay(out, FAILURE_LIMIT, BYTES(ERR_BIT_OFFSET));
        return false;
    }
    *offset = n;
    return true;
}

/* ---- SETBIT and GETBIT ---- */

static bool take_byte(void *ctx, size_t at, struct bytes piece)
{
    (void)at;
    *(uint8_t *)ctx = piece.data[0];
    return true;
}

/* Reads the byte at offset `at`, or 0 beyond the end of the string. Returns false after a cache
 * miss. */
static bool byte_at(struct view *v, const struct object *o, size_t at, uint8_t *byte)
{
    *byte = 0;
    return at >= string_value_size(o) || string_value_each(v, o, at, 1, take_byte, byte);
}

static void bits_setbit(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    int64_t offset, bit;
    uint8_t old;

    if (!bits_offset(a->v[2], 0, &offset, out)) return;
    if (!bytes_to_i64(a->v[3], &bit) || bit < 0 || bit > 1) {
        reply_error(out, "ERR bit is not an integer or out of range");
        return;
    }
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    size_t at = (size_t)offset / 8;
    if (at >= STRING_VALUE_MAX) return reply_fail(out, FAILURE_STRING_TOO_LARGE);
    if (!byte_at(v, &o, at, &old)) return;
    uint8_t mask = (uint8_t)(0x80 >> offset % 8), byte = bit ? old | mask : old & (uint8_t)~mask;
    if ((byte != old || at >= string_value_size(&o)) &&
        !string_value_write(v, &o, at, bytes_of(&byte, 1)))
        return;
    reply_i64(out, (old & mask) != 0);
}

static void bits_getbit(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    int64_t offset;
    uint8_t byte;

    if (!bits_offset(a->v[2], 0, &offset, out)) return;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (byte_at(v, &o, (size_t)offset / 8, &byte)) reply_i64(out, byte >> (7 - offset % 8) & 1);
}

/* ---- BITCOUNT and BITPOS ---- */

/* The bit range selected by the arguments [start [end [BYTE | BIT]]]. */
struct span {
    int64_t from, to; /* [from, to); empty if from >= to */
    bool crossed;     /* both indexes are negative, and start > end */
};

static int64_t from_end(int64_t index, int64_t size)
{
    if (index < 0) index += size;
    return index < 0 ? 0 : index;
}

/* Parses the `count` range arguments for a string of `size` bytes. Returns false after an error
 * reply. */
static bool parse_span(const struct bytes *args, uint32_t count, size_t size, struct span *s,
                       struct reply *out)
{
    int64_t start = 0, end = -1, units = (int64_t)size, bits = 8;
    if (count <= 3 && ((count > 0 && !bytes_to_i64(args[0], &start)) ||
                       (count > 1 && !bytes_to_i64(args[1], &end)))) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    if (count == 3 && bytes_equal_nocase(args[2], "bit")) {
        units *= 8;
        bits = 1;
    } else if (count > 3 || (count == 3 && !bytes_equal_nocase(args[2], "byte"))) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    s->crossed = start < 0 && end < 0 && start > end;
    start = from_end(start, units);
    end = from_end(end, units);
    if (start > units) start = units;
    if (end >= units) end = units - 1;
    s->from = start * bits;
    s->to = (end + 1) * bits;
    return true;
}

/* Looks up the string and parses the range that starts at argument `at`. An error in the range
 * takes precedence over one in the key. Returns false after an error reply or a cache miss. */
static bool open_span(struct view *v, const struct cmd_args *a, uint32_t at, struct object *o,
                      struct span *s, struct reply *out)
{
    return parse_span(a->v + at, a->count - at, 0, s, out) &&
           object_get_typed(v, a->v[1], OBJECT_STRING, o, out) == OBJECT_OK &&
           parse_span(a->v + at, a->count - at, string_value_size(o), s, out);
}

__attribute__((always_inline)) static inline uint64_t count_words(struct bytes s)
{
    uint64_t ones = 0, word;
    for (; s.size >= 8; s.data += 8, s.size -= 8) {
        memcpy(&word, s.data, 8);
        ones += (unsigned)__builtin_popcountll(word);
    }
    while (s.size) ones += (unsigned)__builtin_popcount(s.data[--s.size]);
    return ones;
}

/* The baseline of x86-64 lacks the instruction, and its substitute is several times slower. */
#ifdef __x86_64__
__attribute__((target("popcnt"))) static uint64_t count_by_popcnt(struct bytes s)
{
    return count_words(s);
}
#endif

static uint64_t count_ones(struct bytes s)
{
#ifdef __x86_64__
    if (__builtin_cpu_supports("popcnt")) return count_by_popcnt(s);
#endif
    return count_words(s);
}

#define RESUMED_BYTES_MIN (4u << 20)

/* A pass over the stored pieces of a span. */
struct bit_scan {
    struct span span;
    bool bit;       /* BITPOS: the value to find */
    int64_t result; /* BITCOUNT: the ones so far. BITPOS: the first offset that may have the bit. */
    bool found;
    size_t next; /* the offset after the last piece */
};

/* A script fetches a large bitmap in many rounds, so the pass resumes instead of starting again. */
static bool scan_span(struct view *v, const struct object *o, string_piece_fn *each,
                      struct bit_scan *s)
{
    struct view_restart here = view_restart_point(v);
    size_t end = (size_t)(s->span.to + 7) / 8;
    s->next = (size_t)s->span.from / 8;
    while (s->span.from < s->span.to && !string_value_each(v, o, s->next, end - s->next, each, s))
        if (o->count <= RESUMED_BYTES_MIN || !view_wait(v, &here)) return false;
    return true;
}

static bool count_piece(void *ctx, size_t at, struct bytes piece)
{
    struct bit_scan *s = ctx;
    int64_t before = s->span.from - (int64_t)at * 8,
            after = (int64_t)(at + piece.size) * 8 - s->span.to;
    s->next = at + piece.size;
    s->result += (int64_t)count_ones(piece);
    if (before > 0) s->result -= __builtin_popcount(piece.data[0] >> (8 - before));
    if (after > 0)
        s->result -= __builtin_popcount(piece.data[piece.size - 1] & 0xffu >> (8 - after));
    return true;
}

static void bits_bitcount(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct bit_scan s = {0};
    if (open_span(v, a, 2, &o, &s.span, out) &&
        (s.span.crossed || scan_span(v, &o, count_piece, &s)))
        reply_i64(out, s.result);
}

/* Returns the first offset in [from, to) whose bit equals `bit`, or `to` if there is none. */
static int64_t find_bit(struct bytes s, int64_t from, int64_t to, bool bit)
{
    const uint64_t passed = bit ? 0 : UINT64_MAX;
    uint64_t word;
    while (from < to) {
        size_t at = (size_t)from / 8;
        if (from % 8 == 0 && s.size - at >= 8 && (memcpy(&word, s.data + at, 8), word == passed)) {
            from += 64;
            continue;
        }
        unsigned rest = (s.data[at] ^ (uint8_t)passed) & 0xffu >> from % 8;
        from = (int64_t)at * 8 + (rest ? __builtin_clz(rest) - 24 : 8);
        if (rest) break;
    }
    return from < to ? from : to;
}

static bool search_piece(void *ctx, size_t at, struct bytes piece)
{
    struct bit_scan *s = ctx;
    int64_t base = (int64_t)at * 8, end = base + (int64_t)piece.size * 8;
    if (s->result < base && !s->bit) return false; /* a gap */
    if (end > s->span.to) end = s->span.to;
    s->result = base + find_bit(piece, s->result > base ? s->result - base : 0, end - base, s->bit);
    s->next = at + piece.size;
    s->found = s->result < end;
    return !s->found;
}

/* Sets *found to the offset of the first such bit, or to at least span.to if there is none. Returns
 * false after a cache miss. */
static bool search(struct view *v, const struct object *o, struct span span, bool bit,
                   int64_t *found)
{
    struct bit_scan s = {span, bit, span.from};
    bool read = scan_span(v, o, search_piece, &s);
    *found = bit && !s.found ? span.to : s.result;
    return read;
}

static void bits_bitpos(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct span s;
    int64_t bit, found;

    if (!bytes_to_i64(a->v[2], &bit)) {
        reply_error(out, ERR_NOT_INTEGER);
        return;
    }
    if (bit < 0 || bit > 1) {
        reply_error(out, "ERR The bit argument must be 1 or 0.");
        return;
    }
    if (!open_span(v, a, 3, &o, &s, out)) return;
    if (o.type == OBJECT_NONE) {
        reply_i64(out, bit ? -1 : 0);
        return;
    }
    if (!search(v, &o, s, bit, &found)) return;
    /* As in Redis, the string counts as padded with zeros if the client gave no end offset. */
    bool zeros_follow = !bit && a->count < 5 && s.from < s.to;
    reply_i64(out, found < s.to || zeros_follow ? found : -1);
}

/* ---- BITOP ---- */

enum bitop {
    BITOP_AND,
    BITOP_OR,
    BITOP_XOR,
    BITOP_NOT,
    BITOP_DIFF,
    BITOP_DIFF1,
    BITOP_ANDOR,
    BITOP_ONE
};
static const char *const bitop_names[] = {"AND",  "OR",    "XOR",   "NOT",
                                          "DIFF", "DIFF1", "ANDOR", "ONE"};
#define BITOPS (COUNT_OF(bitop_names))

/* The state of BITOP after the sources read so far. `all` is the running result, which starts as
 * the first source. `more` is the OR of the other sources for DIFF, DIFF1 and ANDOR, or the bits
 * seen more than once for ONE. All buffers are padded with zeros to the same size, a multiple of 8
 * bytes. */
struct bitop_state {
    struct buf all, more, source;
    size_t size; /* bytes in the longest source */
};

#define FOLD_BYTES_PER_NS 4

static void zero_pad(struct buf *b, size_t size)
{
    if (b->size >= size) return;
    memset(buf_reserve(b, size - b->size), 0, size - b->size);
    b->size = size;
}

static void fold(struct bitop_state *f, enum bitop op)
{
    size_t size = (f->size + 7) / 8 * 8, n = size / 8;
    zero_pad(&f->all, size);
    zero_pad(&f->more, size);
    zero_pad(&f->source, size);
    uint64_t *all = (void *)f->all.data, *more = (void *)f->more.data;
    const uint64_t *source = (const void *)f->source.data;
    switch (op) {
    case BITOP_AND:
        for (size_t i = 0; i < n; i++) all[i] &= source[i];
        break;
    case BITOP_OR:
        for (size_t i = 0; i < n; i++) all[i] |= source[i];
        break;
    case BITOP_XOR:
        for (size_t i = 0; i < n; i++) all[i] ^= source[i];
        break;
    case BITOP_ONE:
        for (size_t i = 0; i < n; i++) {
            more[i] |= all[i] & source[i];
            all[i] |= source[i];
        }
        break;
    default:
        for (size_t i = 0; i < n; i++) more[i] |= source[i];
    }
}

static void fold_end(struct bitop_state *f, enum bitop op)
{
    size_t n = (f->size + 7) / 8;
    zero_pad(&f->all, n * 8);
    zero_pad(&f->more, n * 8);
    uint64_t *all = (void *)f->all.data;
    const uint64_t *more = (const void *)f->more.data;
    if (op == BITOP_NOT)
        for (size_t i = 0; i < n; i++) all[i] = ~all[i];
    else if (op == BITOP_DIFF || op == BITOP_ONE)
        for (size_t i = 0; i < n; i++) all[i] &= ~more[i];
    else if (op == BITOP_DIFF1)
        for (size_t i = 0; i < n; i++) all[i] = ~all[i] & more[i];
    else if (op == BITOP_ANDOR)
        for (size_t i = 0; i < n; i++) all[i] &= more[i];
}

/* Combines all source keys. Returns false after a cache miss or an error reply. */
static bool fold_all(struct view *v, const struct cmd_args *a, enum bitop op, struct bitop_state *f,
                     struct reply *out)
{
    for (uint32_t i = 3; i < a->count; i++) {
        struct object o;
        struct buf *into = i == 3 ? &f->all : &f->source;
        if (object_get_typed(v, a->v[i], OBJECT_STRING, &o, out) == OBJECT_MISSED) return false;
        size_t size = string_value_size(&o);
        if (size > COMMAND_VALUE_MAX) return view_refuse(v, VIEW_STRING_TOO_LARGE), false;
        buf_clear(into);
        if (!string_value_read(v, &o, 0, size, into)) return false;
        if (size > f->size) f->size = size;
        if (i == 3) continue;
        /* A short source costs as much as the longest one, because it is padded with zeros. */
        if (!view_work(v, f->size / FOLD_BYTES_PER_NS)) return false;
        fold(f, op);
    }
    fold_end(f, op);
    return true;
}

static void combine(struct view *v, const struct cmd_args *a, enum bitop op, struct reply *out)
{
    struct bitop_state f = {0};
    struct object target;
    if (fold_all(v, a, op, &f, out) && object_get(v, a->v[2], &target) == OBJECT_OK) {
        if (f.size)
            string_value_put(v, &target, bytes_of(f.all.data, f.size), -1);
        else
            object_delete(v, &target);
        reply_i64(out, (int64_t)f.size);
    }
    buf_deinit(&f.all);
    buf_deinit(&f.more);
    buf_deinit(&f.source);
}

static void bits_bitop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    unsigned op = 0;
    while (op < BITOPS && !bytes_equal_nocase(a->v[1], bitop_names[op])) op++;
    if (op == BITOPS)
        reply_error(out, ERR_SYNTAX);
    else if (op == BITOP_NOT && a->count != 4)
        reply_error(out, "ERR BITOP NOT must be called with a single source key.");
    else if (op >= BITOP_DIFF && op <= BITOP_ANDOR && a->count < 5)
        reply_errorf(out, "ERR BITOP %s must be called with at least two source keys.",
                     bitop_names[op]);
    else
        combine(v, a, op, out);
}

/* ---- command table ---- */

#define BITS(name, arity, flags, first, last, fn, since, complexity, summary, syntax, ...)         \
    {                                                                                              \
        name, NULL, arity, flags, first, last, 1, CMD_FANOUT_NONE, fn, "bitmap", since,            \
            complexity, summary, syntax, __VA_ARGS__                                               \
    }

const struct command bits_commands[] = {
    BITS("bitcount", -2, CMD_READONLY, 1, 1, bits_bitcount, "2.6.0",
         "O(N) where N is the length of the range", "Counts the bits that are set to 1 in a string",
         "key [start [end [BYTE | BIT]]]"),
    BITS("bitfield", -2, CMD_WRITE | CMD_DENYOOM, 1, 1, bitfield_command, "3.2.0",
         "O(1) for each operation",
         "Reads and changes any number of integer fields of up to 64 bits within a string",
         "key [GET encoding offset] [SET encoding offset value] "
         "[INCRBY encoding offset increment] [OVERFLOW <WRAP | SAT | FAIL>]",
         .specs = SPECS_BITFIELD, .event = "setbit", .keymiss = KEYMISS_BITFIELD),
    BITS("bitfield_ro", -2, CMD_READONLY | CMD_FAST, 1, 1, bitfield_ro_command, "6.0.0",
         "O(1) for each operation",
         "Reads any number of integer fields of up to 64 bits within a string",
         "key [GET encoding offset]"),
    BITS("bitop", -4, CMD_WRITE | CMD_DENYOOM, 2, -1, bits_bitop, "2.6.0",
         "O(N) where N is the total length of the strings",
         "Applies a bitwise operation to strings and stores the result",
         "<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
         .specs = SPECS_BITOP, .event = "set", .keymiss = KEYMISS_SOURCES,
         .traits = CMD_OVERWRITES),
    BITS("bitpos", -3, CMD_READONLY, 1, 1, bits_bitpos, "2.8.7",
         "O(N) where N is the number of bytes searched",
         "Returns the offset of the first bit that is 1, or of the first that is 0",
         "key bit [start [end [BYTE | BIT]]]"),
    BITS("getbit", 3, CMD_READONLY | CMD_FAST, 1, 1, bits_getbit, "2.2.0", "O(1)",
         "Returns one bit of a string", "key offset"),
    BITS("setbit", 4, CMD_WRITE | CMD_DENYOOM, 1, 1, bits_setbit, "2.2.0", "O(1)",
         "Sets or clears one bit of a string and returns its previous value", "key offset value"),
};
const size_t bits_command_count = COUNT_OF(bits_commands);
