/* BITFIELD: integers of 1 to 64 bits at any bit offset in a string.
 *
 * The arguments are parsed twice. The first pass validates them and finds the highest offset
 * written, and the second executes them. The pages of the string that the operations touch are
 * cached, so that each is read and written only once. */
#include "redis/types/bitmaps.h"
#include "base/assert.h"
#include "base/mem.h"
#include "shard/lookahead.h"

/* ---- parsing operations ---- */

enum field_verb { FIELD_GET, FIELD_SET, FIELD_INCRBY };
enum field_overflow { FIELD_WRAP, FIELD_SAT, FIELD_FAIL };

struct field {
    uint8_t verb, overflow, width;
    bool is_signed;
    int64_t offset, value;
};

struct field_parser { /* position in the argument list */
    const struct cmd_args *a;
    uint32_t next;
    uint8_t overflow;
};

static bool parse_overflow(struct bytes word, uint8_t *overflow)
{
    static const char *const names[] = {"wrap", "sat", "fail"};
    for (uint8_t i = 0; i < 3; i++)
        if (bytes_equal_nocase(word, names[i])) {
            *overflow = i;
            return true;
        }
    return false;
}

/* Parses a field type: i1 to i64, or u1 to u63. */
static bool parse_encoding(struct bytes word, struct field *f)
{
    int64_t width;
    if (word.size < 2 || (word.data[0] != 'i' && word.data[0] != 'u') ||
        !bytes_to_i64(bytes_of(word.data + 1, word.size - 1), &width))
        return false;
    f->is_signed = word.data[0] == 'i';
    if (width < 1 || width > 63 + f->is_signed) return false;
    f->width = (uint8_t)width;
    return true;
}

/* Parses the next operation. Returns false if none is left, or after an error reply; *bad is true
 * in the second case. */
static bool next_field(struct field_parser *at, struct field *f, bool *bad, struct reply *out)
{
    static const char *const verbs[] = {"get", "set", "incrby"};
    const struct bytes *v = at->a->v;
    uint32_t left;

    *bad = true;
    while ((left = at->a->count - at->next) >= 2 && bytes_equal_nocase(v[at->next], "overflow")) {
        if (!parse_overflow(v[at->next + 1], &at->overflow)) {
            reply_error(out, "ERR Invalid OVERFLOW type specified");
            return false;
        }
        at->next += 2;
    }
    if (left == 0) {
        *bad = false;
        return false;
    }
    *f = (struct field){.overflow = at->overflow};
    while (f->verb < 3 && !bytes_equal_nocase(v[at->next], verbs[f->verb])) f->verb++;
    uint32_t arg_count = f->verb == FIELD_GET ? 3 : 4;
    if (f->verb == 3 || left < arg_count) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    if (!parse_encoding(v[at->next + 1], f)) {
        reply_error(out, "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is "
                         "not supported but i64 is.");
        return false;
    }
    if (!bits_offset(v[at->next + 2], f->width, &f->offset, out)) return false;
    if (f->verb != FIELD_GET && !bytes_to_i64(v[at->next + 3], &f->value)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    at->next += arg_count;
    *bad = false;
    return true;
}

/* Validates all operations. Sets *count to their number, and *size to the string length in bytes
 * that the writes need (0 if there are none). Returns false after an error reply. */
static bool check_fields(const struct cmd_args *a, size_t *count, size_t *size, struct reply *out)
{
    struct field_parser at = {.a = a, .next = 2};
    struct field f;
    bool bad;
    for (*count = *size = 0; next_field(&at, &f, &bad, out); ++*count) {
        size_t end = (size_t)(f.offset + f.width + 7) / 8;
        if (f.verb != FIELD_GET && end > *size) *size = end;
    }
    return !bad;
}

/* ---- page cache ---- */

struct page {
    struct page *next;
    size_t at; /* its offset in the string */
    bool changed;
    uint8_t bytes[STRING_VALUE_PAGE];
};

struct page_cache {
    struct view *v;
    struct object o;
    struct page *newest;
    struct map by_offset;
};

static bool fill_page(void *ctx, size_t at, struct bytes piece)
{
    struct page *page = ctx;
    memcpy(page->bytes + (at - page->at), piece.data, piece.size);
    return true;
}

/* Returns the page with the byte at offset `at`. Returns NULL after a cache miss of the view. */
static struct page *page_of(struct page_cache *p, size_t at)
{
    size_t from = at - at % STRING_VALUE_PAGE, size = string_value_size(&p->o);
    struct page *page = map_get(&p->by_offset, from + 1);
    if (page || !view_allocates(p->v, sizeof *page) || !view_work(p->v, sizeof *page / 2))
        return page;
    page = mem_alloc(sizeof *page);
    *page = (struct page){p->newest, from};
    map_put(&p->by_offset, from + 1, p->newest = page);
    if (from < size)
        (void)string_value_each(p->v, &p->o, from, u64_min(size - from, STRING_VALUE_PAGE),
                                fill_page, page);
    return p->v->missed ? NULL : page;
}

static void page_cache_deinit(struct page_cache *p)
{
    for (struct page *next; p->newest; p->newest = next) {
        next = p->newest->next;
        mem_free(p->newest);
    }
    map_deinit(&p->by_offset);
}

/* Reads the field into *bits or, if `set` is true, writes *bits to the field. Returns false after a
 * cache miss. */
static bool field_bits(struct page_cache *p, const struct field *f, uint64_t *bits, bool set)
{
    size_t first = (size_t)f->offset / 8, last = (size_t)(f->offset + f->width - 1) / 8;
    unsigned trailing_bits = 7 - (unsigned)(f->offset + f->width - 1) % 8;
    unsigned __int128 all = 0, mask = ((unsigned __int128)1 << f->width) - 1;
    for (size_t i = first; i <= last; i++) {
        const struct page *page = page_of(p, i);
        if (!page) return false;
        all = all << 8 | page->bytes[i - page->at];
    }
    if (!set) {
        *bits = (uint64_t)(all >> trailing_bits & mask);
        return true;
    }
    all = (all & ~(mask << trailing_bits)) | (*bits & mask) << trailing_bits;
    for (size_t i = last + 1; i-- > first; all >>= 8) {
        struct page *page = page_of(p, i);
        page->changed |= page->bytes[i - page->at] != (uint8_t)all;
        page->bytes[i - page->at] = (uint8_t)all;
    }
    return true;
}

/* Writes the changed pages, and extends the string to at least `size` bytes. A string that is not
 * paged has many pages in each row. */
static void write_back(struct page_cache *p, size_t size)
{
    struct view_mark start = view_mark(p->v);
    size_t old_size = string_value_size(&p->o), kept_bytes = 0;
    if (size > old_size) page_of(p, size - 1)->changed = true; /* its field was read */
    size = u64_max(size, old_size);
    for (struct page *page = p->newest; page; page = page->next) {
        if (!page->changed) continue;
        struct bytes bytes = bytes_of(page->bytes, u64_min(size - page->at, STRING_VALUE_PAGE));
        if (!string_value_write(p->v, &p->o, page->at, bytes)) return;
        view_prune(p->v, start, &kept_bytes);
        if (object_get(p->v, p->o.key, &p->o) == OBJECT_MISSED) return;
    }
}

/* ---- execution ---- */

static int64_t field_value(const struct field *f, uint64_t bits)
{
    unsigned spare = 64 - f->width;
    return f->is_signed ? (int64_t)(bits << spare) >> spare : (int64_t)bits;
}

/* Computes the bits to store for `result` under the field's OVERFLOW mode. Returns false if it
 * overflows in FAIL mode. */
static bool apply_overflow(const struct field *f, __int128 result, uint64_t *bits)
{
    __int128 max = ((__int128)1 << (f->width - f->is_signed)) - 1,
             min = f->is_signed ? -max - 1 : 0;
    bool fits = result >= min && result <= max;
    if (!fits && f->overflow == FIELD_FAIL) return false;
    if (!fits && f->overflow == FIELD_SAT) result = result < min ? min : max;
    *bits = (uint64_t)result & (uint64_t)(((__int128)1 << f->width) - 1);
    return true;
}

static void run_field(struct page_cache *p, const struct field *f, struct reply *out)
{
    uint64_t old, bits;
    if (!field_bits(p, f, &old, false)) return;
    __int128 result = field_value(f, old);
    if (f->verb == FIELD_INCRBY)
        result += f->value;
    else if (f->verb == FIELD_SET)
        result = f->is_signed ? (__int128)f->value : (__int128)(uint64_t)f->value;
    if (!apply_overflow(f, result, &bits)) return reply_nil(out);
    reply_i64(out, field_value(f, f->verb == FIELD_INCRBY ? bits : old));
    if (f->verb != FIELD_GET) (void)field_bits(p, f, &bits, true);
}

static void run(struct view *v, const struct cmd_args *a, bool readonly, struct reply *out)
{
    struct page_cache p = {.v = v};
    struct field_parser at = {.a = a, .next = 2};
    struct field f;
    size_t count, size;
    struct lookahead l = {0};
    bool bad;

    if (!check_fields(a, &count, &size, out)) return;
    if (size > STRING_VALUE_MAX) return reply_fail(out, FAILURE_STRING_TOO_LARGE);
    if (size && readonly) {
        reply_error(out, "ERR BITFIELD_RO only supports the GET subcommand");
        return;
    }
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &p.o, out) == OBJECT_MISSED) return;
    reply_array(out, count);
    while (next_field(&at, &f, &bad, out) && lookahead_continue(v, &l)) run_field(&p, &f, out);
    lookahead_end(v, &l);
    if (!v->missed && size) write_back(&p, size);
    page_cache_deinit(&p);
}

void bitfield_command(struct view *v, const struct cmd_args *a, struct reply *out)
{
    run(v, a, false, out);
}

void bitfield_ro_command(struct view *v, const struct cmd_args *a, struct reply *out)
{
    run(v, a, true, out);
}
