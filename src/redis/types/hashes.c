/* Hash commands. redis/encoding/fields.h describes the storage. */
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/types/random_ranks.h"
#include "redis/command/args.h"
#include "redis/encoding/fields.h"
#include "redis/command/scan.h"
#include "redis/command/tables.h"
#include "redis/types/dump.h"
#include "redis/types/expiry_time.h"
#include "redis/types/value_type.h"
#include "shard/lookahead.h"

#include <limits.h>
#include <math.h>
#include <stdlib.h>

static bool fields_fit(const struct cmd_args *a, uint32_t first, uint32_t step, struct reply *out)
{
    for (uint32_t i = first; i < a->count; i += step)
        if (a->v[i].size > COMMAND_KEY_MAX) {
            reply_failf(out, FAILURE_LIMIT, "field is longer than the limit of 64 KiB");
            return false;
        }
    return true;
}

static bool hash_get(struct view *v, const struct cmd_args *a, struct object *o, struct reply *out)
{
    return fields_open(v, a->v[1], o, out);
}

/* ---- setting ---- */

static bool pairs_fit(const struct cmd_args *a, const char *name, struct reply *out)
{
    if (a->count % 2) {
        reply_errorf(out, "ERR wrong number of arguments for '%s' command", name);
        return false;
    }
    return fields_fit(a, 2, 2, out);
}

/* Sets the field-value pairs that start at argument 2. Returns false after an error reply or a
 * cache miss. */
static bool put_pairs(struct view *v, const struct cmd_args *a, const char *name, uint64_t *added,
                      struct reply *out)
{
    struct object o;
    struct fields_edit e;
    if (!pairs_fit(a, name, out) || !hash_get(v, a, &o, out)) return false;
    fields_begin(&e, v, &o);
    (void)fields_put_all(&e, a->v + 2, (a->count - 2) / 2, added);
    fields_end(&e);
    for (uint32_t i = 2; v->events && i < a->count; i += 2) notify_add(v, EVENT_FIELD_SET, a->v[i]);
    return !v->missed;
}

/* HSET key field value [field value ...] -> the number of new fields */
static void cmd_hset(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t added;
    if (put_pairs(v, a, "hset", &added, out)) reply_i64(out, (int64_t)added);
}

/* HMSET key field value [field value ...] -> OK */
static void cmd_hmset(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t added;
    if (put_pairs(v, a, "hmset", &added, out)) reply_ok(out);
}

static void put_one(struct view *v, struct object *o, struct bytes field, struct bytes value)
{
    struct fields_edit e;
    fields_begin(&e, v, o);
    fields_put(&e, field, value);
    fields_end(&e);
    notify_record(v, EVENT_FIELD_SET, field);
}

/* HSETNX key field value -> 1 if it was set */
static void cmd_hsetnx(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct bytes old;
    if (!fields_fit(a, 2, 2, out) || !hash_get(v, a, &o, out)) return;
    enum view_result result = fields_get(v, &o, a->v[2], &old);
    if (v->missed) return;
    if (result == VIEW_ABSENT) put_one(v, &o, a->v[2], a->v[3]);
    reply_i64(out, result == VIEW_ABSENT);
}

/* HINCRBY key field delta -> the sum */
static void cmd_hincrby(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct bytes old;
    int64_t delta, sum, was = 0;
    char text[REPLY_I64_MAX];

    if (!bytes_to_i64(a->v[3], &delta)) return reply_error(out, ERR_NOT_INTEGER);
    if (!fields_fit(a, 2, 2, out) || !hash_get(v, a, &o, out)) return;
    enum view_result result = fields_get(v, &o, a->v[2], &old);
    if (v->missed) return;
    if (result == VIEW_FOUND && !bytes_to_i64(old, &was))
        return reply_error(out, "ERR hash value is not an integer");
    if (__builtin_add_overflow(was, delta, &sum)) return reply_error(out, ERR_OVERFLOW);

    put_one(v, &o, a->v[2], bytes_of(text, reply_format_i64(text, sum)));
    reply_i64(out, sum);
}

/* HINCRBYFLOAT key field delta -> the sum, as text */
static void cmd_hincrbyfloat(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct bytes old;
    long double delta, was = 0;
    char text[REPLY_HUMAN_MAX];

    if (!bytes_to_double(a->v[3], &delta)) return reply_error(out, ERR_NOT_FLOAT);
    if (isinf(delta)) return reply_error(out, "ERR value is NaN or Infinity");
    if (!fields_fit(a, 2, 2, out) || !hash_get(v, a, &o, out)) return;
    enum view_result result = fields_get(v, &o, a->v[2], &old);
    if (v->missed) return;
    if (result == VIEW_FOUND && !bytes_to_double(old, &was))
        return reply_error(out, "ERR hash value is not a float");
    if (isnan(was + delta) || isinf(was + delta))
        return reply_error(out, "ERR increment would produce NaN or Infinity");

    struct bytes sum = bytes_of(text, reply_format_human(text, was + delta));
    put_one(v, &o, a->v[2], sum);
    reply_bulk(out, sum);
}

/* ---- deleting ---- */

/* Returns true if the field existed, and sets *old to its value. */
static bool delete_field(struct fields_edit *e, struct bytes name, struct bytes *old)
{
    if (fields_delete(e, name, old) != VIEW_FOUND) return false;
    notify_record(e->v, EVENT_FIELD_DELETED, name);
    return true;
}

/* HDEL key field [field ...] -> the number of fields deleted */
static void cmd_hdel(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct fields_edit e;
    struct bytes old;
    int64_t deleted = 0;

    if (!hash_get(v, a, &o, out)) return;
    fields_begin(&e, v, &o);
    for (uint32_t i = 2; i < a->count && !v->missed; i++)
        deleted += delete_field(&e, a->v[i], &old);
    fields_end(&e);
    reply_i64(out, deleted);
}

/* HGETDEL key FIELDS n field [field ...] -> the values, which are deleted */
static void cmd_hgetdel(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct fields_edit e;
    struct bytes old;
    int64_t n;

    if (!hash_get(v, a, &o, out)) return;
    if (!bytes_equal_nocase(a->v[2], "fields"))
        return reply_error(out,
                           "ERR Mandatory argument FIELDS is missing or not at the right position");
    if (!bytes_to_i64(a->v[3], &n) || n < 1)
        return reply_error(out, "ERR Number of fields must be a positive integer");
    if (n != (int64_t)a->count - 4)
        return reply_error(out, "ERR The `numfields` parameter must match the number of arguments");

    reply_array(out, (size_t)n);
    fields_begin(&e, v, &o);
    for (uint32_t i = 4; i < a->count; i++) {
        if (delete_field(&e, a->v[i], &old))
            reply_bulk(out, old);
        else
            reply_nil(out);
    }
    fields_end(&e);
}

/* ---- reading fields ---- */

static void reply_field(struct view *v, const struct object *o, struct bytes field,
                        struct reply *out)
{
    struct bytes value;
    switch (fields_get(v, o, field, &value)) {
    case VIEW_FOUND: reply_bulk(out, value); break;
    case VIEW_ABSENT: reply_nil(out); break;
    case VIEW_MISS: break;
    }
}

static void cmd_hget(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (hash_get(v, a, &o, out)) reply_field(v, &o, a->v[2], out);
}

static void cmd_hmget(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (!hash_get(v, a, &o, out)) return;
    reply_array(out, a->count - 2);
    for (uint32_t i = 2; i < a->count && !v->missed; i++) reply_field(v, &o, a->v[i], out);
}

static void cmd_hexists(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct bytes value;
    if (!hash_get(v, a, &o, out)) return;
    enum view_result result = fields_get(v, &o, a->v[2], &value);
    if (!v->missed) reply_i64(out, result == VIEW_FOUND);
}

static void cmd_hstrlen(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct bytes value;
    if (!hash_get(v, a, &o, out)) return;
    (void)fields_get(v, &o, a->v[2], &value);
    if (!v->missed) reply_i64(out, (int64_t)value.size);
}

static void cmd_hlen(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    uint64_t count;
    if (hash_get(v, a, &o, out) && fields_count(v, &o, &count)) reply_i64(out, (int64_t)count);
}

/* ---- reading the whole hash ---- */

enum { WITH_NAME = 1, WITH_VALUE = 2 };

struct all {
    struct reply *out;
    int with;
    uint64_t seen;
};

static bool all_one(void *ctx, struct bytes name, struct bytes value)
{
    struct all *all = ctx;
    if (all->with & WITH_NAME) reply_bulk(all->out, name);
    if (all->with & WITH_VALUE) reply_bulk(all->out, value);
    all->seen++;
    return true;
}

static void reply_all(struct view *v, const struct cmd_args *a, int with, struct reply *out)
{
    struct object o;
    uint64_t count;
    if (!hash_get(v, a, &o, out) || !fields_count(v, &o, &count)) return;
    with == (WITH_NAME | WITH_VALUE) ? reply_map(out, count) : reply_array(out, count);
    struct reply fields = *out;
    if (o.objid && compact_fits(&o)) fields = compact_reply(out, o.element_bytes + 12 * count);
    struct all all = {&fields, with, 0};
    if (fields_each(v, &o, 0, all_one, &all)) ASSERT(all.seen == count);
}

static void cmd_hgetall(struct view *v, const struct cmd_args *a, struct reply *out)
{
    reply_all(v, a, WITH_NAME | WITH_VALUE, out);
}

static void cmd_hkeys(struct view *v, const struct cmd_args *a, struct reply *out)
{
    reply_all(v, a, WITH_NAME, out);
}

static void cmd_hvals(struct view *v, const struct cmd_args *a, struct reply *out)
{
    reply_all(v, a, WITH_VALUE, out);
}

/* ---- HRANDFIELD: uniform random sampling ---- */

struct choice {
    uint64_t index;         /* rank of the field */
    uint32_t reply_index;   /* position in the reply */
    size_t at, name, value; /* offset in `text`, and the sizes of name and value */
};

struct sampler {
    struct view *view;
    struct choice *choices; /* sorted by index */
    uint32_t count, at;
    uint64_t index;
    struct buf text;
};

static bool choose_one(void *ctx, struct bytes name, struct bytes value)
{
    struct sampler *c = ctx;
    size_t start = c->text.size;

    if (c->at < c->count && c->choices[c->at].index == c->index) {
        if (!view_allocates(c->view, name.size + value.size)) return false;
        buf_append_bytes(&c->text, name);
        buf_append_bytes(&c->text, value);
    }
    for (; c->at < c->count && c->choices[c->at].index == c->index; c->at++) {
        struct choice *chosen = &c->choices[c->at];
        chosen->at = start;
        chosen->name = name.size;
        chosen->value = value.size;
    }
    c->index++;
    return c->at < c->count;
}

static int choice_by_index(const void *a, const void *b)
{
    const struct choice *x = a, *y = b;
    return (x->index > y->index) - (x->index < y->index);
}

static int choice_by_reply_index(const void *a, const void *b)
{
    const struct choice *x = a, *y = b;
    return (x->reply_index > y->reply_index) - (x->reply_index < y->reply_index);
}

static bool draw_distinct(struct view *v, struct sampler *c, uint64_t fields)
{
    uint64_t *rank = random_ranks_draw(v, fields, c->count);
    for (uint32_t i = 0; rank && i < c->count; i++) c->choices[i].index = rank[i];
    mem_free(rank);
    return !v->missed;
}

static void reply_choice(struct reply *out, const struct sampler *c, const struct choice *chosen,
                         bool values)
{
    const uint8_t *p = c->text.data + chosen->at;
    if (values && out->version > 2) reply_array(out, 2);
    reply_bulk(out, bytes_of(p, chosen->name));
    if (values) reply_bulk(out, bytes_of(p + chosen->name, chosen->value));
}

static bool ignore_field(void *ctx, struct bytes name, struct bytes value)
{
    (void)ctx;
    (void)name;
    (void)value;
    return true;
}

/* Lists the missing rows of the chosen fields that have not been read yet. */
static void read_chosen_ahead(struct view *v, const struct object *o, const struct sampler *c)
{
    struct lookahead l = {0};
    for (size_t i = c->at; i < c->count && lookahead_continue(v, &l); i++)
        (void)fields_at(v, o, c->choices[i].index, ignore_field, NULL);
    lookahead_end(v, &l);
}

/* Reads the chosen fields: by rank if they are a small part of the hash, or else in one scan.
 * Returns false after a cache miss. */
static bool visit_chosen(struct view *v, const struct object *o, struct sampler *c)
{
    for (bool few = c->count < o->count / 16; few && c->at < c->count && !v->missed;) {
        c->index = c->choices[c->at].index;
        few = fields_at(v, o, c->index, choose_one, c);
    }
    if (v->missed) read_chosen_ahead(v, o, c);
    if (v->missed || c->at == c->count) return !v->missed;
    c->index = 0;
    return fields_each(v, o, 0, choose_one, c) && !v->missed;
}

/* Replies with `count` random fields. `fields` is the number of unexpired fields in the hash. */
static void choose(struct view *v, const struct object *o, uint64_t fields, uint32_t count,
                   bool repeat, bool values, struct reply *out)
{
    if (!view_sorts(v, count) || !view_allocates(v, count * sizeof(struct choice))) return;
    struct sampler c = {v, .choices = mem_zalloc(count * sizeof(struct choice)), .count = count};
    size_t size = 0;

    for (uint32_t i = 0; i < count; i++) c.choices[i].reply_index = i;
    if (repeat)
        for (uint32_t i = 0; i < count; i++) c.choices[i].index = prng_below(&v->random, fields);
    else if (!draw_distinct(v, &c, fields))
        return mem_free(c.choices);
    qsort(c.choices, count, sizeof *c.choices, choice_by_index);
    if (visit_chosen(v, o, &c)) {
        ASSERT(c.at == count);
        for (uint32_t i = 0; i < count; i++) size += c.choices[i].name + c.choices[i].value;
        if (repeat && size > ARGS_RANDOM_BYTES) {
            reply_failf(out, FAILURE_LIMIT, TEXT_RANDOM_BYTES);
        } else {
            qsort(c.choices, count, sizeof *c.choices, choice_by_reply_index);
            reply_array(out, values && out->version == 2 ? 2 * (size_t)count : count);
            for (uint32_t i = 0; i < count; i++) reply_choice(out, &c, &c.choices[i], values);
        }
    }
    buf_deinit(&c.text);
    mem_free(c.choices);
}

static void random_field(struct view *v, const struct object *o, uint64_t fields, struct reply *out)
{
    struct choice one = {.index = prng_below(&v->random, fields)};
    struct sampler c = {v, .choices = &one, .count = 1};
    if (visit_chosen(v, o, &c)) {
        ASSERT(c.at == 1);
        reply_choice(out, &c, &one, false);
    }
    buf_deinit(&c.text);
}

/* HRANDFIELD key [count [WITHVALUES]]. A positive count returns distinct fields, and a negative
 * count allows repeats. */
static void cmd_hrandfield(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    uint64_t fields;
    int64_t count = 0;
    bool values = a->count == 4;

    if (a->count > 2 && !args_parse_random(a->v[2], &count, out)) return;
    if (a->count > 4 || (values && !bytes_equal_nocase(a->v[3], "withvalues")))
        return reply_error(out, ERR_SYNTAX);
    if (!hash_get(v, a, &o, out) || !fields_count(v, &o, &fields)) return;

    if (a->count == 2) {
        if (fields == 0) return reply_nil(out);
        return random_field(v, &o, fields, out);
    }
    if (fields == 0 || count == 0) return reply_array(out, 0);
    if (count < 0) return choose(v, &o, fields, (uint32_t)-count, true, values, out);
    ASSERT(fields <= UINT32_MAX);
    choose(v, &o, fields, (uint64_t)count < fields ? (uint32_t)count : (uint32_t)fields, false,
           values, out);
}

/* ---- HSCAN ----
 * As in Redis, a hash of up to COMPACT_ELEMENTS_MAX fields is returned in one call, unless a name
 * or a value is long. A packed hash is always returned whole. For any other hash, the cursor is the
 * hash position of the next field (redis/encoding/fields.h). It needs no server state and stays
 * valid when the hash changes, so every field that exists throughout the scan is returned.
 *
 * Fields with the same position are always returned in the same call. Positions collide only by
 * chance. The first call returns all fields at position 0, so a
 * returned cursor of 0 always means that the scan is complete. */

struct hscan {
    struct view *view;
    bool is_whole;
    const struct scan_options *options;
    struct reply items;
    size_t count;
    uint64_t visited, position, next;
};

static bool hscan_one(void *ctx, struct bytes name, struct bytes value)
{
    struct hscan *s = ctx;
    uint64_t position = s->is_whole ? 0 : fields_hash_position(name);

    if (s->visited >= s->options->count && position != s->position) {
        s->next = position;
        return false;
    }
    s->visited++;
    s->position = position;
    if (!scan_matches(s->view, s->options, name)) return true;
    reply_bulk(&s->items, name);
    s->count++;
    if (s->options->no_values) return true;
    reply_bulk(&s->items, value);
    s->count++;
    return true;
}

static bool check_short(void *all_short, struct bytes name, struct bytes value)
{
    return *(bool *)all_short = name.size <= LISTPACK_VALUE && value.size <= LISTPACK_VALUE;
}

/* Returns true if Redis would store the fields in a listpack. */
static bool has_short_fields(struct view *v, const struct object *o)
{
    bool fits = o->count <= COMPACT_ELEMENTS_MAX;
    if (fits)
        (void)(fields_packed(o) ? fields_each : fields_each_by_hash)(v, o, 0, check_short, &fits);
    return fits;
}

/* HSCAN key cursor [MATCH pattern] [COUNT n] [NOVALUES] */
static void cmd_hscan(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct scan_options options;
    SCOPED_BUF items = {0};
    uint64_t cursor;

    if (!scan_cursor_parse(a->v[2], &cursor, out) || !hash_get(v, a, &o, out)) return;
    if (o.type == OBJECT_NONE) return scan_reply(out, 0, 0, &items);
    if (!scan_options_parse(&options, a, 3, OBJECT_HASH, out)) return;

    bool whole = fields_packed(&o) || has_short_fields(v, &o);
    struct hscan s = {v, whole, &options, reply_part(out, &items)};
    if (whole ? fields_each(v, &o, 0, hscan_one, &s)
              : fields_each_by_hash(v, &o, cursor, hscan_one, &s)) {
        ASSERT(s.next == 0 || (!whole && s.next > cursor));
        scan_reply(out, s.next, s.count, &items);
    }
}

/* ---- the data type ---- */

static const char *hash_encoding(struct view *v, const struct object *o)
{
    if (!has_short_fields(v, o)) return "hashtable";
    return fields_may_expire(v, o) ? "listpackex" : "listpack";
}

struct hash_writer {
    struct view *view;
    const struct object *o;
    struct dump_part *part;
    size_t end;
    struct buf *out;
    int64_t first_ms; /* earliest field expiry, or 0 if no field expires */
    uint8_t type;     /* an enum rdb_type */
    uint64_t position;
    bool begun;
};

static int64_t loadable_expiry(const struct view *v, int64_t stored_ms)
{
    int64_t ms = expiry_time_to_unix(v, stored_ms);
    return ms < RDB_FIELD_EXPIRY_MAX_MS ? ms : RDB_FIELD_EXPIRY_MAX_MS;
}

/* Returns the earliest expiry among the unexpired fields, or 0 if none has an expiry. */
static int64_t first_expiry(struct view *v, const struct object *o)
{
    int64_t ms = fields_next_expiry(v, o);
    return ms == INT64_MAX ? 0 : loadable_expiry(v, ms);
}

/* Fields with the same scan position must stay in one part, because the next part resumes at a
 * position. */
static bool dump_field(void *ctx, struct bytes name, struct bytes value)
{
    struct hash_writer *f = ctx;
    struct buf *out = f->out;
    uint64_t position = fields_scan_position(f->o, name);
    int64_t expire_ms = -1;
    if (f->begun && out->size >= f->end && position != f->position) {
        f->part->next = position + 1;
        return false;
    }
    f->begun = true;
    f->position = position;
    if (f->type != RDB_HASH) (void)fields_expiry(f->view, f->o, name, &expire_ms);
    expire_ms = loadable_expiry(f->view, expire_ms);
    if (f->type == RDB_HASH_TTL)
        rdb_put_length(out, expire_ms < 0 ? 0 : (uint64_t)(expire_ms - f->first_ms) + 1);
    rdb_put_string(out, name);
    rdb_put_string(out, value);
    if (f->type == RDB_HASH_VALKEY) buf_u64(out, (uint64_t)expire_ms);
    return true;
}

static bool hash_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                      struct buf *out)
{
    uint64_t count, from = part->from;
    struct hash_writer f = {v, o, part, end, out, .first_ms = first_expiry(v, o)};
    if (!fields_count(v, o, &count)) return false;
    f.type = !f.first_ms                      ? RDB_HASH
             : part->target == RDB_FOR_VALKEY ? RDB_HASH_VALKEY
                                              : RDB_HASH_TTL;
    if (!from && count) {
        buf_u8(out, f.type);
        if (f.type == RDB_HASH_TTL) buf_u64(out, (uint64_t)f.first_ms);
        rdb_put_length(out, count);
    }
    return fields_each(v, o, from ? from - 1 : 0, dump_field, &f);
}

/* A part ends only between two positions, because the next one starts at a position. */
static bool put_field_items(void *ctx, struct bytes name, struct bytes value)
{
    struct value_items *to = ctx;
    if (to->too_large && fields_hash_position(name) >= to->next) return false;
    if (!value_items_put_pair(to, name, value)) to->next = fields_hash_position(name) + 1;
    return true;
}

struct ranked_items {
    struct value_items *to;
    uint64_t rank;
};

static bool put_ranked_items(void *ctx, struct bytes name, struct bytes value)
{
    struct ranked_items *r = ctx;
    return r->rank++ < r->to->from || value_items_put_pair(r->to, name, value);
}

/* The parts belong to a snapshot, so ranks are stable. */
static void hash_put_items(struct view *v, const struct object *o, struct value_items *to)
{
    if (to->from >> SCAN_CURSOR_BITS) return;
    if (o->numbered && compact_fits(o))
        return (void)fields_each(v, o, 0, put_ranked_items, &(struct ranked_items){to});
    if (!fields_packed(o)) return (void)fields_each_by_hash(v, o, to->from, put_field_items, to);
    buf_append_bytes(to->out, o->string); /* a packed hash already consists of blobs */
    to->count += 2 * o->count;
    to->too_large = to->out->size > to->end;
}

static bool hash_entry_is_valid(unsigned map, struct bytes key, struct bytes value)
{
    struct reader r = reader_of(value);
    if (map == 1) return key.size >= 2 * COLLECTION_PREFIX_SIZE;
    (void)reader_varint(&r);
    return key.size >= COLLECTION_PREFIX_SIZE && !r.bad;
}

const struct value_type hash_type = {.name = "hash",
                                     .shape = VALUE_FIELDS,
                                     .record_type = RECORD_HASH,
                                     .maps = 2,
                                     .encoding = hash_encoding,
                                     .dump = hash_dump,
                                     .put_items = hash_put_items,
                                     .entry_is_valid = hash_entry_is_valid};

/* ---- command table ---- */

#define KEY .first = 1, .last = 1, .step = 1, .group = "hash"

const struct command hashes_commands[] = {
    {"hdel", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hdel, .since = "2.0.0",
     .complexity = "O(N) where N is the number of fields to delete",
     .summary = "Deletes fields from a hash, and deletes the key if no field is left",
     .syntax = "key field [field ...]", .specs = SPECS_REMOVES_ELEMENTS, .elements = {2, 1}},
    {"hexists", NULL, 3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hexists, .since = "2.0.0",
     .complexity = "O(1)", .summary = "Checks whether a hash contains a field",
     .syntax = "key field", .specs = SPECS_INSPECTS},
    {"hget", NULL, 3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hget, .since = "2.0.0",
     .complexity = "O(1)", .summary = "Returns the value of a hash field", .syntax = "key field"},
    {"hgetall", NULL, 2, CMD_READONLY, KEY, .fn = cmd_hgetall, .since = "2.0.0",
     .complexity = "O(N) where N is the size of the hash",
     .summary = "Returns all fields and values of a hash", .syntax = "key"},
    {"hgetdel", NULL, -5, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hgetdel, .since = "8.0.0",
     .complexity = "O(N) where N is the number of fields",
     .summary = "Returns the values of hash fields and deletes the fields",
     .syntax = "key FIELDS numfields field [field ...]", .specs = SPECS_TAKES,
     .elements = {2, 1, .counter = "fields"}},
    {"hincrby", NULL, 4, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_hincrby,
     .since = "2.0.0", .complexity = "O(1)",
     .summary = "Adds an integer to a hash field. A missing field counts as 0",
     .syntax = "key field increment"},
    {"hincrbyfloat", NULL, 4, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_hincrbyfloat,
     .since = "2.6.0", .complexity = "O(1)",
     .summary = "Adds a floating-point number to a hash field. A missing field counts as 0",
     .syntax = "key field increment"},
    {"hkeys", NULL, 2, CMD_READONLY, KEY, .fn = cmd_hkeys, .since = "2.0.0",
     .complexity = "O(N) where N is the size of the hash",
     .summary = "Returns all field names of a hash", .syntax = "key"},
    {"hlen", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hlen, .since = "2.0.0",
     .complexity = "O(1)", .summary = "Returns the number of fields in a hash", .syntax = "key",
     .specs = SPECS_INSPECTS},
    {"hmget", NULL, -3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hmget, .since = "2.0.0",
     .complexity = "O(N) where N is the number of fields requested",
     .summary = "Returns the values of several hash fields", .syntax = "key field [field ...]",
     .elements = {2, 1}},
    {"hmset", NULL, -4, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_hmset, .since = "2.0.0",
     .complexity = "O(N) where N is the number of fields to set",
     .summary = "Sets hash fields, like HSET, but replies with OK instead of a count",
     .syntax = "key field value [field value ...]", .specs = SPECS_UPDATES, .event = "hset",
     .elements = {2, 2}},
    {"hrandfield", NULL, -2, CMD_READONLY, KEY, .fn = cmd_hrandfield, .since = "6.2.0",
     .complexity =
         "O(N log M) where N is the number of fields returned and M is the size of the hash",
     .summary = "Returns uniformly random fields of a hash", .syntax = "key [count [WITHVALUES]]"},
    {"hscan", NULL, -3, CMD_READONLY, KEY, .fn = cmd_hscan, .since = "2.8.0",
     .complexity = "O(COUNT) a call",
     .summary = "Iterates over the fields and values of a hash with a cursor",
     .syntax = "key cursor [MATCH pattern] [COUNT count] [NOVALUES]"},
    {"hset", NULL, -4, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_hset, .since = "2.0.0",
     .complexity = "O(N) where N is the number of fields to set",
     .summary = "Sets hash fields and returns the number of new fields",
     .syntax = "key field value [field value ...]", .specs = SPECS_UPDATES, .elements = {2, 2}},
    {"hsetnx", NULL, 4, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_hsetnx, .since = "2.0.0",
     .complexity = "O(1)", .summary = "Sets a hash field only if it does not exist",
     .syntax = "key field value", .specs = SPECS_INSERTS, .event = "hset"},
    {"hstrlen", NULL, 3, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hstrlen, .since = "3.2.0",
     .complexity = "O(1)", .summary = "Returns the length of a hash field's value",
     .syntax = "key field", .specs = SPECS_INSPECTS},
    {"hvals", NULL, 2, CMD_READONLY, KEY, .fn = cmd_hvals, .since = "2.0.0",
     .complexity = "O(N) where N is the size of the hash",
     .summary = "Returns all values of a hash", .syntax = "key"},
};
const size_t hashes_command_count = COUNT_OF(hashes_commands);
