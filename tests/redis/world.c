#include "redis/world.h"
#include "base/assert.h"
#include "base/mem.h"
#include "rdb/read.h"
#include "redis/encoding/collection.h"
#include "redis/encoding/string_value.h"
#include "redis/protocol/reply_parse.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "redis/encoding/zset.h"
#include "ring/ring.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "store/clear.h"
#include "shard/key_layout.h"

void world_init(struct world *w)
{
    *w = (struct world){.now_ms = 1700000000000, .seed = 1, .position = 1, .version = 2};
    w->keys_of_slot = mem_zalloc(SLOT_COUNT * sizeof *w->keys_of_slot);
    view_init(&w->view);
}

static void row_deinit(struct world_row *row)
{
    buf_deinit(&row->key);
    buf_deinit(&row->value);
}

static void fetched_clear(struct world *w)
{
    for (uint32_t i = 0; i < w->fetched_count; i++) {
        buf_deinit(&w->fetched[i].lo);
        buf_deinit(&w->fetched[i].hi);
    }
    w->fetched_count = 0;
    key_table_deinit(&w->fetched_keys);
}

void world_deinit(struct world *w)
{
    for (size_t i = 0; i < w->count; i++) row_deinit(&w->rows[i]);
    fetched_clear(w);
    mem_free(w->fetched);
    mem_free(w->rows);
    mem_free(w->keys_of_slot);
    view_deinit(&w->view);
    resp_args_deinit(&w->args);
    buf_deinit(&w->first);
    buf_deinit(&w->second);
    buf_deinit(&w->effects);
    buf_deinit(&w->text);
    buf_deinit(&w->messages);
    *w = (struct world){0};
}

/* ---- the view's data source ---- */

/* Returns the index of the first row with a key >= `key`. */
static size_t row_find(const struct world *w, struct bytes key)
{
    size_t lo = 0, hi = w->count;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (bytes_compare(buf_bytes(&w->rows[mid].key), key) < 0)
            lo = mid + 1;
        else
            hi = mid;
    }
    return lo;
}

static bool row_is(const struct world *w, size_t i, struct bytes key)
{
    return i < w->count && bytes_equal(buf_bytes(&w->rows[i].key), key);
}

/* Returns true if all of [lo, hi), or the key `lo` if `hi` is empty, can be read without a cache
 * miss. */
static bool in_memory(const struct world *w, struct bytes lo, struct bytes hi)
{
    if (!w->injects_misses ||
        (!hi.size && key_table_find(&w->fetched_keys, lo) != KEY_TABLE_ABSENT))
        return true;
    for (uint32_t i = 0; i < w->fetched_count; i++) {
        struct bytes flo = buf_bytes(&w->fetched[i].lo), fhi = buf_bytes(&w->fetched[i].hi);
        if (bytes_compare(flo, lo) > 0) continue;
        if (hi.size ? bytes_compare(hi, fhi) <= 0 : bytes_compare(lo, fhi) < 0) return true;
    }
    return false;
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct world *w = ctx;
    if (!in_memory(w, key, (struct bytes){0})) return VIEW_MISS;
    size_t i = row_find(w, key);
    if (!row_is(w, i, key)) return VIEW_ABSENT;
    *value = buf_bytes(&w->rows[i].value);
    return VIEW_FOUND;
}

/* For a range that is not in memory, visits the first half and then reports a cache miss, because a
 * real cache may hold part of a range. */
static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct world *w = ctx;
    size_t from = row_find(w, lo), to = row_find(w, hi), visited = 0;
    bool whole = in_memory(w, lo, hi);

    ASSERT(hi.size > 0 && from <= to);
    for (size_t n = to - from; n > 0; n--, visited++) {
        const struct world_row *row = reverse ? &w->rows[from + n - 1] : &w->rows[to - n];
        if (!whole && visited >= (to - from) / 2) return VIEW_MISS;
        if (!each(each_ctx, buf_bytes(&row->key), buf_bytes(&row->value))) return VIEW_FOUND;
    }
    return whole ? VIEW_ABSENT : VIEW_MISS;
}

static void fetch(struct world *w)
{
    w->misses++;
    if (!w->view.miss.hi.size)
        return (void)key_table_add(&w->fetched_keys, buf_bytes(&w->view.miss.lo));
    if (w->fetched_count == w->fetched_capacity) {
        w->fetched_capacity = w->fetched_capacity ? 2 * w->fetched_capacity : 16;
        w->fetched = mem_realloc(w->fetched, w->fetched_capacity * sizeof *w->fetched);
    }
    struct world_fetch *f = &w->fetched[w->fetched_count++];
    *f = (struct world_fetch){0};
    buf_append_bytes(&f->lo, buf_bytes(&w->view.miss.lo));
    buf_append_bytes(&f->hi, buf_bytes(&w->view.miss.hi));
}

/* ---- applying effects ---- */

static void row_put(struct world *w, struct bytes key, struct bytes value)
{
    size_t i = row_find(w, key);
    if (!row_is(w, i, key)) {
        if (w->count == w->capacity) {
            w->capacity = w->capacity ? 2 * w->capacity : 64;
            w->rows = mem_realloc(w->rows, w->capacity * sizeof *w->rows);
        }
        memmove(&w->rows[i + 1], &w->rows[i], (w->count - i) * sizeof *w->rows);
        w->rows[i] = (struct world_row){0};
        w->count++;
        buf_append_bytes(&w->rows[i].key, key);
    }
    buf_clear(&w->rows[i].value);
    buf_append_bytes(&w->rows[i].value, value);
}

static void rows_remove(struct world *w, size_t from, size_t to)
{
    for (size_t i = from; i < to; i++) row_deinit(&w->rows[i]);
    if (from < to) memmove(&w->rows[from], &w->rows[to], (w->count - to) * sizeof *w->rows);
    w->count -= to - from;
}

static void trash(struct world *w, struct bytes prefix)
{
    size_t from = row_find(w, prefix), to = from;
    while (to < w->count && w->rows[to].key.size >= prefix.size &&
           memcmp(w->rows[to].key.data, prefix.data, prefix.size) == 0)
        to++;
    rows_remove(w, from, to);
}

static void clear(struct world *w, uint64_t dbs)
{
    struct buf owned = {0};
    uint8_t prefix[CLEAR_PREFIX_BYTES];
    struct object o;
    for (size_t i = w->count; i--;) {
        struct bytes key = buf_bytes(&w->rows[i].key), value = buf_bytes(&w->rows[i].value);
        if (!(keys_database_bit(key) & dbs)) continue;
        if (object_decode(key, value, &o))
            w->keys_of_slot[o.slot]--, w->keys--, w->live_bytes -= (int64_t)o.live_bytes;
        if (object_clear_scheme.owns(key, value, prefix)) buf_append(&owned, prefix, sizeof prefix);
        rows_remove(w, i, i + 1);
    }
    for (size_t at = 0; at < owned.size; at += sizeof prefix)
        trash(w, bytes_of(owned.data + at, sizeof prefix));
    buf_deinit(&owned);
}

void world_apply(struct world *w, struct bytes effects)
{
    struct reader r = reader_of(effects);
    struct effect e;
    int more;

    while ((more = effects_next(&r, &e)) == 1) {
        size_t i = row_find(w, e.key);
        switch (e.op) {
        case EFFECT_PUT: row_put(w, e.key, e.value); break;
        case EFFECT_DEL: rows_remove(w, i, i + row_is(w, i, e.key)); break;
        case EFFECT_TRASH: trash(w, e.key); break;
        case EFFECT_CLEAR: clear(w, e.dbs); break;
        case EFFECT_COUNT:
            w->keys_of_slot[e.slot] += e.delta;
            w->keys += e.delta;
            w->live_bytes += e.bytes;
            break;
        case EFFECT_NOTE: break;
        default: fail_msg("unknown effect type %d", e.op);
        }
    }
    assert_int_equal(more, 0);
}

/* ---- running commands ---- */

static uint64_t one_listener(const struct audience *a, struct view *v, uint8_t kind,
                             struct bytes channel)
{
    (void)a, (void)v, (void)kind, (void)channel;
    return 1;
}

static void set_limits(struct view *v, const struct world_limits *limits, const struct buf *reply)
{
    if (limits->reply) v->reply = reply, v->reply_max = limits->reply;
    if (limits->effects) v->effects_max = limits->effects;
    if (limits->memory) v->memory_max = limits->memory;
    if (limits->work_ns) v->work_max = limits->work_ns;
}

static void evaluate(struct world *w, const struct command *c, const struct cmd_args *a,
                     struct buf *out)
{
    static const struct audience audience = {one_listener};
    static const struct view_source vtable = {source_get, source_range, NULL};
    struct view_source source = vtable;
    struct reply reply = {out, w->version, .failure = out == &w->first ? &w->failure : NULL};

    source.ctx = w;
    buf_clear(out);
    view_begin(&w->view, &source, w->now_ms, w->seed, w->position << 16, 0, SLOT_COUNT);
    w->view.keys = w->keys;
    w->view.scripts = w->scripts;
    w->view.user = w->user;
    w->view.events = w->events;
    if (w->events) w->view.audience = &audience;
    set_limits(&w->view, &w->limits, out);
    command_run(c, &w->view, a, &reply);
}

struct view *world_begin(struct world *w)
{
    struct view_source source = {source_get, source_range, w};
    w->injects_misses = false;
    view_begin(&w->view, &source, w->now_ms, w->seed, w->position++ << 16, 0, SLOT_COUNT);
    return &w->view;
}

void world_commit(struct world *w)
{
    assert_false(w->view.missed);
    world_apply(w, buf_bytes(&w->view.effects));
    world_check(w);
}

bool world_try(struct world *w, const struct cmd_args *a, struct world_limits limits,
               struct buf *reply)
{
    struct world_limits usual = w->limits;
    w->limits = limits;
    evaluate(w, command_find(a, NULL), a, reply);
    w->limits = usual;
    assert_int_equal(w->view.missed, w->view.refused != VIEW_ALLOWED);
    return !w->view.refused;
}

struct bytes world_restore_payload(const struct world *w, struct bytes payload, struct buf *out)
{
    char error[RDB_ERROR_MAX];
    struct rdb_options options = {w->now_ms, .exact_streams = true};
    buf_clear(out);
    buf_u8(out, rdb_payload_check(payload) ? RESTORE_COMMANDS : RESTORE_E_SUM);
    if (out->data[0] == RESTORE_COMMANDS &&
        !rdb_payload_commands(payload, options, COMMAND_VALUE_MAX, out, error))
        out->data[0] = RESTORE_E_FORMAT;
    return buf_bytes(out);
}

/* Restarts the command after each cache miss until it completes. The reply and the effects must
 * equal those of the first run. */
static void evaluate_with_misses(struct world *w, const struct command *c, const struct cmd_args *a)
{
    fetched_clear(w);
    w->injects_misses = true;
    w->misses = 0;
    evaluate(w, c, a, &w->second);
    while (w->view.missed) {
        assert_int_equal(w->view.refused, VIEW_ALLOWED);
        assert_true(w->misses < 100000); /* Detects a command that misses forever. */
        fetch(w);
        evaluate(w, c, a, &w->second);
    }
    w->injects_misses = false;
    if (!bytes_equal(buf_bytes(&w->first), buf_bytes(&w->second)))
        fail_msg("%s returns a different reply after cache misses", c->name);
    if (!bytes_equal(buf_bytes(&w->effects), buf_bytes(&w->view.effects)))
        fail_msg("%s has different effects after cache misses", c->name);
}

struct bytes world_run_raw(struct world *w, struct bytes *v, uint32_t count)
{
    struct cmd_args a = {v, count};
    struct reply reply = {&w->first, w->version, .failure = &w->failure};
    const struct command *c = command_find(&a, NULL);

    w->wrote = false;
    w->failure = FAILURE_NONE;
    buf_clear(&w->messages);
    buf_clear(&w->first);
    if (!c) {
        command_unknown(&a, &reply);
    } else if (!command_check_arity(c, &a, &reply) || !command_check_keys(c, &a, &reply)) {
        assert_true(w->first.size > 0);
    } else if (!c->fn) {
        if (strcmp(c->parent ? c->parent : c->name, "command") == 0)
            command_command(&a, &reply);
        else
            reply_errorf(&reply, "ERR '%s' needs a node", c->name);
    } else if (!world_try(w, &a, w->limits, &w->first)) {
        buf_clear(&w->first);
        reply_relay(&reply, FAILURE_LIMIT, BYTES(WORLD_REFUSED));
    } else {
        buf_clear(&w->effects);
        buf_append_bytes(&w->effects, buf_bytes(&w->view.effects));
        buf_append_bytes(&w->messages, buf_bytes(&w->view.messages));
        if (!w->unchecked) evaluate_with_misses(w, c, &a);
        w->wrote = w->effects.size > 0;
        world_apply(w, buf_bytes(&w->effects));
        w->position++;
        w->seed++;
        if (!w->unchecked && w->wrote) world_check(w);
    }
    assert_int_equal(reply_parse_size(buf_bytes(&w->first)), w->first.size);
    return buf_bytes(&w->first);
}

const char *world_run_args(struct world *w, struct bytes *v, uint32_t count)
{
    struct bytes reply = world_run_raw(w, v, count);
    buf_clear(&w->text);
    world_text(reply, &w->text);
    buf_u8(&w->text, 0);
    return (const char *)w->text.data;
}

const char *world_run(struct world *w, const char *line)
{
    struct buf request = {0};
    buf_printf(&request, "%s\r\n", line);
    resp_reset(&w->args);
    int64_t size = resp_parse(&w->args, buf_bytes(&request));
    if (size != (int64_t)request.size) fail_msg("not a valid inline command: %s", line);
    const char *text = world_run_args(w, w->args.v, w->args.count);
    buf_deinit(&request);
    return text;
}

void world_add(struct world *w, const char *line, const char *prefix, int from, int to)
{
    struct buf text = {0};
    bool unchecked = w->unchecked;
    w->unchecked = true;
    for (int i = from; i < to;) {
        buf_clear(&text);
        buf_printf(&text, "%s", line);
        for (int end = i + 1000 < to ? i + 1000 : to; i < end; i++)
            buf_printf(&text, " \"%s%d\"", prefix, i);
        buf_u8(&text, 0);
        (void)world_run(w, (const char *)text.data);
    }
    w->unchecked = unchecked;
    buf_deinit(&text);
}

/* ---- replies as text ---- */

static struct bytes take_line(struct reader *r)
{
    struct bytes rest = bytes_of(r->at, reader_remaining(r));
    const uint8_t *end = memmem(rest.data, rest.size, "\r\n", 2);
    assert_non_null(end);
    struct bytes line = reader_take(r, (size_t)(end - rest.data));
    reader_take(r, 2);
    return line;
}

static void quoted(struct bytes s, struct buf *out)
{
    buf_u8(out, '\'');
    for (size_t i = 0; i < s.size; i++) {
        uint8_t c = s.data[i];
        if (c == '\n')
            buf_printf(out, "\\n");
        else if (c == '\r')
            buf_printf(out, "\\r");
        else if (c == '\'' || c == '\\')
            buf_printf(out, "\\%c", c);
        else if (c < 32 || c > 126)
            buf_printf(out, "\\x%02x", c);
        else
            buf_u8(out, c);
    }
    buf_u8(out, '\'');
}

static void text_of(struct reader *r, struct buf *out);

static void text_of_many(struct reader *r, struct buf *out, int64_t count, const char *open,
                         const char *close, bool pairs)
{
    buf_printf(out, "%s", open);
    for (int64_t i = 0; i < count; i++) {
        if (i) buf_printf(out, "%s", ", ");
        text_of(r, out);
        if (!pairs) continue;
        buf_printf(out, ": ");
        text_of(r, out);
    }
    buf_printf(out, "%s", close);
}

static void text_of(struct reader *r, struct buf *out)
{
    struct bytes line = take_line(r), rest = bytes_of(line.data + 1, line.size - 1);
    int64_t n = 0;

    ASSERT(line.size > 0);
    (void)bytes_to_i64(rest, &n);
    switch (line.data[0]) {
    case '$':
        if (n < 0) {
            buf_printf(out, "nil");
            break;
        }
        quoted(reader_take(r, (size_t)n), out);
        reader_take(r, 2);
        break;
    case '=':
        buf_printf(out, "txt:");
        reader_take(r, 4);
        quoted(reader_take(r, (size_t)n - 4), out);
        reader_take(r, 2);
        break;
    case '*':
        if (n < 0)
            buf_printf(out, "nil-array");
        else
            text_of_many(r, out, n, "[", "]", false);
        break;
    case '%': text_of_many(r, out, n, "{", "}", true); break;
    case '~': text_of_many(r, out, n, "set[", "]", false); break;
    case '_': buf_printf(out, "nil"); break;
    case '#': buf_printf(out, rest.data[0] == 't' ? "true" : "false"); break;
    case ',': buf_append_bytes(out, line); break;
    default: buf_append_bytes(out, rest); break;
    }
}

void world_text(struct bytes reply, struct buf *out)
{
    struct reader r = reader_of(reply);
    text_of(&r, out);
    assert_false(r.bad);
    assert_int_equal(reader_remaining(&r), 0);
}

/* ---- invariants ---- */

static uint8_t row_kind(const struct world_row *row)
{
    return row->key.size > 2 ? row->key.data[2] : 0;
}

size_t world_rows(const struct world *w, uint8_t kind)
{
    size_t n = 0;
    for (size_t i = 0; i < w->count; i++) n += row_kind(&w->rows[i]) == kind;
    return n;
}

/* Like world_rows for KEYS_EXPIRY or KEYS_FIELD_EXPIRY, but counts all databases. */
static size_t due_rows(const struct world *w, uint8_t kind)
{
    size_t n = world_rows(w, kind);
    for (size_t i = 0; i < w->count; i++)
        if (row_kind(&w->rows[i]) == KEYS_DB_EXPIRY)
            n += keys_expiry_parse(buf_bytes(&w->rows[i].key)).kind == kind;
    return n;
}

static size_t rows_below(const struct world *w, struct bytes prefix)
{
    size_t from = row_find(w, prefix), i = from;
    while (i < w->count && w->rows[i].key.size >= prefix.size &&
           memcmp(w->rows[i].key.data, prefix.data, prefix.size) == 0)
        i++;
    return i - from;
}

/* Returns the number of fields in a packed hash. */
static uint64_t pack_count(struct bytes pack)
{
    struct reader r = reader_of(pack);
    uint64_t count = 0;
    for (; reader_remaining(&r); count++) {
        (void)reader_blob(&r);
        (void)reader_blob(&r);
    }
    assert_false(r.bad);
    return count;
}

/* Checks a collection and returns the number of its rows. */
static size_t collection_check(struct world *w, const struct object *o, uint8_t db)
{
    struct collection c;
    struct buf key = {0};
    uint64_t runs = 0, all = 0;
    struct view_source source = {source_get, source_range, w};
    w->injects_misses = false;
    view_begin(&w->view, &source, w->now_ms, 1, 1, 0, SLOT_COUNT);
    collection_open(&w->view, o, &c);
    assert_int_equal(c.map[0].count + value_type_of(o->type)->keeps_empty, o->count);
    for (unsigned i = 0; i < value_type_of(o->type)->maps; i++) {
        assert_true(counted_map_is_valid(&c.map[i], &runs));
        all += runs;
    }
    struct counted_map_cursor p;
    if (o->type == OBJECT_HASH && c.map[1].count) {
        assert_true(counted_map_at(&c.map[1], 0, &p));
        keys_field_expiry(&key, o->slot, db, be64_get(p.key.data), o->key);
        assert_true(row_is(w, row_find(w, buf_bytes(&key)), buf_bytes(&key)));
    }
    if (o->type == OBJECT_ZSET) assert_true(zset_is_valid(&c));
    collection_end(&c);
    keys_sub(&key, o->slot, o->objid, (struct bytes){0});
    if (o->objid) assert_int_equal(rows_below(w, buf_bytes(&key)), all);
    buf_deinit(&key);
    return all;
}

/* Checks a value of an extension's type, and returns the number of its rows. */
static size_t extension_rows_check(const struct world *w, const struct object *o)
{
    const struct value_type *type = value_type_of(o->type);
    SCOPED_BUF prefix = {0};
    keys_sub(&prefix, o->slot, o->objid, (struct bytes){0});
    size_t count = rows_below(w, buf_bytes(&prefix));
    const struct world_row *row = w->rows + row_find(w, buf_bytes(&prefix));
    assert_true(!type->bytes_are_valid || type->bytes_are_valid(o->string));
    for (size_t i = 0; i < count && type->entry_is_valid; i++)
        assert_true(type->entry_is_valid(0, keys_suffix(buf_bytes(&row[i].key), prefix.size),
                                         buf_bytes(&row[i].value)));
    return count;
}

void world_check(struct world *w)
{
    size_t metas = 0, hidden = 0, expiries = 0, elements = 0;
    int64_t counted = 0, live_bytes = 0;
    struct buf key = {0};

    for (size_t i = 0; i < w->count; i++) {
        struct object o;
        if (i)
            assert_true(bytes_compare(buf_bytes(&w->rows[i - 1].key), buf_bytes(&w->rows[i].key)) <
                        0);
        if (!keys_is_meta(buf_bytes(&w->rows[i].key))) continue;
        uint8_t kind = row_kind(&w->rows[i]), db = kind == KEYS_META ? 0 : kind - KEYS_DB_META;
        assert_true(object_decode(buf_bytes(&w->rows[i].key), buf_bytes(&w->rows[i].value), &o));
        assert_int_equal(o.slot, slot_of(o.key));
        metas += !o.hidden;
        hidden += o.hidden;
        if (!o.hidden) live_bytes += (int64_t)o.live_bytes;
        if (o.expire_ms >= 0) {
            expiries++;
            keys_expiry(&key, o.slot, db, (uint64_t)o.expire_ms, o.key);
            assert_true(row_is(w, row_find(w, buf_bytes(&key)), buf_bytes(&key)));
        }
        if (object_type_is_bytes(o.type) && o.objid == 0) continue;
        if (object_type_is_bytes(o.type)) {
            keys_sub(&key, o.slot, o.objid, (struct bytes){0});
            size_t pieces = rows_below(w, buf_bytes(&key));
            assert_true(o.count > (o.paged ? STRING_VALUE_PAGE : STRING_VALUE_RENEWED) &&
                        pieces <= (o.count - 1) / string_value_chunk_bytes(&o) + 1);
            elements += pieces;
            continue;
        }
        if (object_type_is_extension(o.type)) {
            elements += extension_rows_check(w, &o);
            continue;
        }
        if (o.maps) {
            elements += collection_check(w, &o, db);
            continue;
        }
        if (o.objid == 0) {
            assert_int_equal(pack_count(o.string), o.count);
            continue;
        }
        keys_sub(&key, o.slot, o.objid, (struct bytes){0});
        assert_int_equal(rows_below(w, buf_bytes(&key)), o.count);
        assert_true(o.count > 0);
        elements += o.count;
    }
    assert_int_equal(due_rows(w, KEYS_EXPIRY), expiries);
    assert_int_equal(world_rows(w, KEYS_SUB), elements);
    size_t idempotency_rows = world_rows(w, KEYS_IDEMPOTENCY);
    assert_int_equal(world_rows(w, KEYS_TOKEN_EXPIRY) + world_rows(w, KEYS_OLD_TOKEN_EXPIRY),
                     idempotency_rows);
    size_t system = world_rows(w, KEYS_SYSTEM) + world_rows(w, KEYS_SCRIPT) +
                    world_rows(w, KEYS_JOB) + world_rows(w, KEYS_INDEX_CATALOG) +
                    world_rows(w, KEYS_INDEX);
    size_t due = due_rows(w, KEYS_FIELD_EXPIRY); /* Some may belong to deleted keys. */
    assert_int_equal(metas + hidden + expiries + elements + due + 2 * idempotency_rows + system,
                     w->count);
    for (uint32_t s = 0; s < SLOT_COUNT; s++) {
        assert_true(w->keys_of_slot[s] >= 0);
        counted += w->keys_of_slot[s];
    }
    assert_int_equal(counted, metas);
    assert_int_equal(w->keys, metas);
    assert_int_equal(w->live_bytes, live_bytes);
    buf_deinit(&key);
}
