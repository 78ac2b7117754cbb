/* The BF commands. Their replies, including the texts of errors, are those of RedisBloom 2.8. */
#include "base/array.h"
#include "ext/bloom/chunks.h"
#include "ext/bloom/filter.h"
#include "redis/command/command.h"
#include "redis/encoding/change.h"
#include "redis/encoding/redo_log.h"
#include "ring/ring.h"

#include <stdlib.h>

#define ERR_NOT_FOUND     "ERR not found"
#define ERR_ARITY         "ERR wrong number of arguments for '%s' command"
#define CHUNK_BYTES       (16u << 20) /* of BF.SCANDUMP */
#define SMALL_CHUNK_BYTES (1u << 20)
/* The sizes of RedisBloom's structs, which BF.INFO includes. */
#define INFO_FILTER_BYTES 32
#define INFO_PART_BYTES   64

/* ---- opening and creating ---- */

/* Opens a filter that must exist. Returns false after an error reply or a cache miss. */
static bool open_existing(struct view *v, struct bytes key, struct bloom_filter *f,
                          struct reply *out)
{
    struct object o;
    if (object_get_typed(v, key, OBJECT_BLOOM, &o, out) != OBJECT_OK) return false;
    if (o.type == OBJECT_NONE) reply_error(out, ERR_NOT_FOUND);
    return o.type != OBJECT_NONE && bloom_open(v, &o, f);
}

struct creation {
    double error;
    int64_t capacity, expansion;
    bool nonscaling, is_forbidden;
};
static const struct creation defaults = {.error = 0.01, .capacity = 100, .expansion = 2};

/* The parts of a scalable filter get a half, a quarter and so on of its error rate. */
static bool create(struct view *v, const struct object *o, const struct creation *c,
                   struct bloom_filter *f, struct reply *out)
{
    struct bloom_header h = {.options = BLOOM_EXACT_SIZE | BLOOM_HASH_64,
                             .expansion = (uint32_t)c->expansion};
    if (c->nonscaling) h.options |= BLOOM_NONSCALING;
    SCOPED_BUF header = buf_copy(bytes_of(&h, sizeof h));
    if (c->expansion > UINT32_MAX) {
        reply_error(out, "ERR could not create filter: the expansion may be at most 4294967295");
    } else if (!bloom_header_add_part(&header, (uint64_t)c->capacity,
                                      c->nonscaling ? c->error : c->error / 2)) {
        reply_error(out, "ERR could not create filter: it may have at most 64 GiB; lower the "
                         "capacity, or raise the error rate");
    } else {
        bloom_create(v, o, buf_bytes(&header), f);
        return true;
    }
    return false;
}

/* Rounding to a long double first would change the last bit of some numbers. */
static bool parse_rate(struct bytes text, double *rate)
{
    long double checked;
    if (!bytes_to_double(text, &checked)) return false;
    SCOPED_BUF copy = buf_copy(text);
    buf_u8(&copy, 0);
    *rate = strtod((const char *)copy.data, NULL);
    return true;
}

/* Returns the position of an option of BF.RESERVE, or 0. As RedisBloom does, synod ignores unknown
 * words, but it never takes the key for an option
 * (tests/assumptions/redisbloom-key-name-is-option.sh). */
static uint32_t find_option(const struct cmd_args *a, const char *name)
{
    for (uint32_t i = 4; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], name)) return i;
    return 0;
}

/* Returns the text of an error, or NULL. */
static const char *parse_reserve(const struct cmd_args *a, struct creation *c)
{
    if (!parse_rate(a->v[2], &c->error)) return "ERR bad error rate";
    if (c->error <= 0 || c->error >= 1) return "ERR (0 < error rate range < 1) ";
    if (!bytes_to_i64(a->v[3], &c->capacity)) return "ERR bad capacity";
    if (c->capacity <= 0) return "ERR (capacity should be larger than 0)";
    c->nonscaling = find_option(a, "nonscaling");
    uint32_t at = find_option(a, "expansion");
    if (!at) return NULL;
    if (at + 1 == a->count) return "ERR no expansion";
    if (c->nonscaling) return "Nonscaling filters cannot expand";
    if (!bytes_to_i64(a->v[at + 1], &c->expansion)) return "ERR bad expansion";
    return c->expansion < 1 ? "ERR expansion should be greater or equal to 1" : NULL;
}

/* BF.RESERVE key error_rate capacity [EXPANSION expansion] [NONSCALING] */
static void bf_reserve(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct creation c = defaults;
    struct bloom_filter f;
    struct object o;
    if (a->count > 7) return reply_errorf(out, ERR_ARITY, "bf.reserve");
    const char *error = parse_reserve(a, &c);
    if (error) return reply_error(out, error);
    if (object_get_typed(v, a->v[1], OBJECT_BLOOM, &o, out) != OBJECT_OK) return;
    if (o.type != OBJECT_NONE) return reply_error(out, "ERR item exists");
    if (!create(v, &o, &c, &f, out)) return;
    bloom_end(&f, BYTES(""));
    reply_ok(out);
}

/* ---- adding ---- */

static void reply_added(struct reply *out, enum bloom_added added)
{
    if (added == BLOOM_FULL)
        reply_error(out, "ERR non scaling filter is full");
    else if (added == BLOOM_TOO_LARGE)
        reply_error(out, "ERR problem inserting into filter: its next part would exceed 64 GiB or "
                         "have an error rate of 0; use a new filter");
    else
        reply_bool(out, added == BLOOM_ADDED);
}

/* Adds the arguments from `first` on, until the filter is full. Returns the number of replies. */
static uint32_t add_items(struct bloom_filter *f, const struct cmd_args *a, uint32_t first,
                          struct reply *out, struct buf *redo)
{
    struct view *v = f->view;
    struct view_mark mark = view_mark(v);
    enum bloom_added added = BLOOM_PRESENT;
    size_t kept_bytes = 0;
    uint32_t i = first;
    for (; i < a->count && added != BLOOM_FULL && !v->missed; i++) {
        reply_added(out, added = bloom_add(f, a->v[i]));
        if (added == BLOOM_ADDED) REDO(redo, "BF.ADD", a->v[i]);
        if (!v->missed) view_prune(v, mark, &kept_bytes);
    }
    return i - first;
}

static void insert(struct view *v, const struct cmd_args *a, uint32_t first, bool is_array,
                   const struct creation *c, struct reply *out)
{
    struct bloom_filter f;
    struct object o;
    SCOPED_BUF redo = {0};
    if (object_get_typed(v, a->v[1], OBJECT_BLOOM, &o, out) != OBJECT_OK) return;
    if (o.type == OBJECT_NONE && c->is_forbidden) return reply_error(out, ERR_NOT_FOUND);
    if (!(o.type == OBJECT_NONE ? create(v, &o, c, &f, out) : bloom_open(v, &o, &f))) return;
    struct reply items = reply_part(out, out->out);
    size_t start = out->out->size;
    uint32_t count =
        add_items(&f, a, first, is_array ? &items : out, change_needs_redo(v, &o) ? &redo : NULL);
    bloom_end(&f, buf_bytes(&redo));
    if (!is_array) return;
    size_t end = out->out->size;
    reply_array(out, count);
    reply_move_header(out, end, start);
}

static void bf_add(struct view *v, const struct cmd_args *a, struct reply *out)
{
    insert(v, a, 2, false, &defaults, out);
}

static void bf_madd(struct view *v, const struct cmd_args *a, struct reply *out)
{
    insert(v, a, 2, true, &defaults, out);
}

static char letter_at(struct bytes word, size_t at)
{
    return at < word.size ? (char)bytes_lower(word.data[at]) : 0;
}

/* Returns the text of an error, or NULL. */
static const char *parse_insert_value(struct bytes option, struct bytes value, struct creation *c)
{
    if (letter_at(option, 0) == 'c')
        return bytes_to_i64(value, &c->capacity) ? NULL : "Bad capacity";
    if (letter_at(option, 1) == 'r') return parse_rate(value, &c->error) ? NULL : "Bad error rate";
    return bytes_to_i64(value, &c->expansion) ? NULL : "Bad expansion";
}

/* BF.INSERT key [options] ITEMS item... RedisBloom tells the options apart by their first letters,
 * and a migration must accept every command that its source has accepted. */
static void bf_insert(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct creation c = defaults;
    uint32_t i = 2;
    for (; i < a->count && letter_at(a->v[i], 0) != 'i'; i++) {
        struct bytes option = a->v[i];
        char letter = letter_at(option, 0);
        const char *error = NULL;
        if (letter == 'n')
            *(letter_at(option, 2) == 'c' ? &c.is_forbidden : &c.nonscaling) = true;
        else if (letter != 'c' && letter != 'e')
            error = "Unknown argument received";
        else if (++i < a->count)
            error = parse_insert_value(option, a->v[i], &c);
        if (error) return reply_error(out, error);
    }
    if (i + 1 >= a->count) return reply_errorf(out, ERR_ARITY, "bf.insert");
    if (c.error <= 0 || c.error >= 1 || c.capacity <= 0 || c.expansion < 1)
        return reply_error(out, "Bad argument received");
    insert(v, a, i + 1, true, &c, out);
}

/* ---- reading ---- */

/* As in RedisBloom, a key of another type has no items. */
static void check(struct view *v, const struct cmd_args *a, bool is_array, struct reply *out)
{
    struct bloom_filter f;
    struct object o;
    if (object_get(v, a->v[1], &o) != OBJECT_OK) return;
    bool exists = o.type == OBJECT_BLOOM;
    if (exists && !bloom_open(v, &o, &f)) return;
    if (is_array) reply_array(out, a->count - 2);
    for (uint32_t i = 2; i < a->count && !v->missed; i++)
        reply_bool(out, exists && bloom_has(&f, a->v[i]));
    if (exists) bloom_end(&f, BYTES(""));
}

static void bf_exists(struct view *v, const struct cmd_args *a, struct reply *out)
{
    check(v, a, false, out);
}

static void bf_mexists(struct view *v, const struct cmd_args *a, struct reply *out)
{
    check(v, a, true, out);
}

static void bf_card(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct bloom_filter f;
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_BLOOM, &o, out) != OBJECT_OK) return;
    if (o.type == OBJECT_NONE) return reply_i64(out, 0);
    if (!bloom_open(v, &o, &f)) return;
    reply_i64(out, (int64_t)bloom_header_of(&f)->items);
    bloom_end(&f, BYTES(""));
}

static void reply_info(const struct bloom_header *h, const struct cmd_args *a, struct reply *out)
{
    uint64_t capacity = 0,
             size = INFO_FILTER_BYTES + h->parts * INFO_PART_BYTES + bloom_header_array_bytes(h);
    for (uint32_t i = 0; i < h->parts; i++) capacity += h->part[i].capacity;
    const struct {
        const char *option, *name;
        int64_t value; /* -1 for nil */
    } fields[] = {{"capacity", "Capacity", (int64_t)capacity},
                  {"size", "Size", (int64_t)size},
                  {"filters", "Number of filters", h->parts},
                  {"items", "Number of items inserted", (int64_t)h->items},
                  {"expansion", "Expansion rate",
                   h->options & BLOOM_NONSCALING ? -1 : (int64_t)h->expansion}};
    size_t first = 0, count = a->count == 2 ? COUNT_OF(fields) : 1;
    while (count == 1 && !bytes_equal_nocase(a->v[2], fields[first].option))
        if (++first == COUNT_OF(fields)) return reply_error(out, "Invalid information value");
    bool has_names = count > 1 || out->version == 3;
    (has_names ? reply_map : reply_array)(out, count);
    for (size_t i = first; i < first + count; i++) {
        if (has_names) reply_simple(out, fields[i].name);
        fields[i].value < 0 ? reply_nil(out) : reply_i64(out, fields[i].value);
    }
}

/* BF.INFO key [field] */
static void bf_info(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct bloom_filter f;
    if (a->count > 3) return reply_errorf(out, ERR_ARITY, "bf.info");
    if (!open_existing(v, a->v[1], &f, out)) return;
    reply_info(bloom_header_of(&f), a, out);
    bloom_end(&f, BYTES(""));
}

static void bf_debug(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct bloom_filter f;
    SCOPED_BUF line = {0};
    if (!open_existing(v, a->v[1], &f, out)) return;
    const struct bloom_header *h = bloom_header_of(&f);
    reply_array(out, 1 + h->parts);
    buf_printf(&line, "size:%llu", (unsigned long long)h->items);
    reply_bulk(out, buf_bytes(&line));
    for (const struct bloom_part *p = h->part; p < h->part + h->parts; p++) {
        buf_clear(&line);
        buf_printf(&line,
                   "bytes:%llu bits:%llu hashes:%u hashwidth:64 capacity:%llu size:%llu ratio:%g",
                   (unsigned long long)p->bytes, (unsigned long long)p->bits, p->hashes,
                   (unsigned long long)p->capacity, (unsigned long long)p->items, p->error);
        reply_bulk(out, buf_bytes(&line));
    }
    bloom_end(&f, BYTES(""));
}

/* ---- copying in chunks ---- */

/* `at` is an offset in the bit array. A node with little memory returns smaller chunks. */
static void reply_chunk(struct bloom_filter *f, uint64_t at, struct reply *out)
{
    struct view *v = f->view;
    uint64_t end = bloom_header_part_end(bloom_header_of(f), at);
    size_t most = v->memory_max / 4 < CHUNK_BYTES ? SMALL_CHUNK_BYTES : CHUNK_BYTES;
    size_t size = end ? u64_min(end - at, most) : 0;
    reply_i64(out, end ? (int64_t)(at + size + 1) : 0);
    reply_bulk_head(out, size);
    if (!view_reply_grows(v, out->out, size + 2)) return;
    bloom_read(f, at, size, out->out);
    buf_append(out->out, "\r\n", 2);
}

/* BF.SCANDUMP key iterator. An iterator is 0 for the header, and otherwise an offset plus 1. */
static void bf_scandump(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct bloom_filter f;
    int64_t iterator;
    if (!open_existing(v, a->v[1], &f, out)) return;
    if (!bytes_to_i64(a->v[2], &iterator)) {
        reply_error(out, "Second argument must be numeric");
    } else if (reply_array(out, 2), iterator) {
        reply_chunk(&f, (uint64_t)iterator - 1, out);
    } else {
        reply_i64(out, 1);
        reply_bulk(out, buf_bytes(&f.header));
    }
    bloom_end(&f, BYTES(""));
}

/* Returns the text of an error, or NULL. `iterator` is the one that follows the chunk. */
static const char *load_chunk(struct bloom_filter *f, int64_t iterator, struct bytes chunk)
{
    if (iterator <= 0 || (uint64_t)iterator < chunk.size) return "ERR received bad data";
    uint64_t at = (uint64_t)iterator - chunk.size - 1,
             end = bloom_header_part_end(bloom_header_of(f), at);
    if (!end) return "ERR invalid offset - no link found";
    if (chunk.size > end - at) return "ERR invalid chunk - Too big for current filter";
    bloom_write(f, at, chunk);
    return NULL;
}

/* BF.LOADCHUNK key iterator data */
static void bf_loadchunk(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct bloom_filter f;
    struct object o;
    int64_t iterator;
    const char *error;
    SCOPED_BUF redo = {0};
    if (!bytes_to_i64(a->v[2], &iterator))
        return reply_error(out, "ERR Second argument must be numeric");
    if (object_get_typed(v, a->v[1], OBJECT_BLOOM, &o, out) != OBJECT_OK) return;
    if (o.type == OBJECT_NONE) {
        error = iterator == 1 ? bloom_header_check(a->v[3]) : ERR_NOT_FOUND;
        if (error) return reply_error(out, error);
        bloom_create(v, &o, a->v[3], &f);
    } else {
        if (!bloom_open(v, &o, &f)) return;
        error = load_chunk(&f, iterator, a->v[3]);
        if (f.changed && change_needs_redo(v, &o)) redo_add(&redo, BLOOM_LOAD_COMMAND, 2, a->v + 2);
    }
    bloom_end(&f, buf_bytes(&redo));
    error ? reply_error(out, error) : reply_ok(out);
}

/* ---- command table ---- */

#define BLOOM(name, arity, flags, fn, complexity, summary, ...)                                    \
    {                                                                                              \
        name, NULL, arity, flags, 1, 1, 1, CMD_FANOUT_NONE, fn, "bf", "synod 1.0", complexity,     \
            summary, __VA_ARGS__, .event = ""                                                      \
    }
#define WRITES    (CMD_WRITE | CMD_DENYOOM)
#define READS     (CMD_READONLY | CMD_FAST)
#define ONE_ITEM  "O(K) where K is the number of hash functions of all parts"
#define ALL_ITEMS "O(K * N) for N items and K hash functions"

static const struct command bloom_commands[] = {
    BLOOM("bf.add", 3, WRITES, bf_add, ONE_ITEM,
          "Adds an item to a Bloom filter, and creates the filter if necessary", "key item",
          .specs = SPECS_INSERTS),
    BLOOM("bf.card", 2, READS, bf_card, "O(1)",
          "Returns the number of items added to a Bloom filter", "key"),
    BLOOM("bf.debug", 2, READS, bf_debug, "O(N) where N is the number of parts",
          "Describes each part of a Bloom filter", "key"),
    BLOOM("bf.exists", 3, READS, bf_exists, ONE_ITEM,
          "Returns whether a Bloom filter may contain an item", "key item"),
    BLOOM("bf.info", -2, READS, bf_info, "O(1)", "Returns the sizes and counts of a Bloom filter",
          "key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]"),
    BLOOM(
        "bf.insert", -4, WRITES, bf_insert, ALL_ITEMS,
        "Adds items to a Bloom filter, and creates it with the given options if necessary",
        "key [CAPACITY capacity] [ERROR error-rate] [EXPANSION expansion] [NOCREATE] [NONSCALING] "
        "ITEMS item [item ...]",
        .specs = SPECS_INSERTS),
    BLOOM("bf.loadchunk", 4, WRITES, bf_loadchunk, "O(N) where N is the size of the chunk",
          "Restores a chunk of a Bloom filter from BF.SCANDUMP", "key iterator chunk",
          .specs = SPECS_UPDATES),
    BLOOM("bf.madd", -3, WRITES, bf_madd, ALL_ITEMS,
          "Adds items to a Bloom filter, and creates the filter if necessary",
          "key item [item ...]", .specs = SPECS_INSERTS),
    BLOOM("bf.mexists", -3, READS, bf_mexists, ALL_ITEMS,
          "Returns for each item whether a Bloom filter may contain it", "key item [item ...]"),
    BLOOM("bf.reserve", -4, WRITES | CMD_FAST, bf_reserve, "O(1)", "Creates an empty Bloom filter",
          "key error-rate capacity [EXPANSION expansion] [NONSCALING]", .specs = SPECS_INSERTS),
    BLOOM("bf.scandump", 3, READS, bf_scandump, "O(N) where N is the size of the chunk",
          "Returns the next chunk of a Bloom filter, for BF.LOADCHUNK", "key iterator"),
};
static const size_t bloom_command_count = COUNT_OF(bloom_commands);

static const struct command_rows bloom_rows = {
    bloom_commands,       &bloom_command_count, .group = "bf",          .title = "Bloom filters",
    .category = "@bloom", .module = "bf",       .module_version = 20802};
EXTENSION_ADD(commands, bloom_rows);
