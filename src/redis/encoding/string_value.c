#include "redis/encoding/string_value.h"
#include "redis/encoding/change.h"
#include "redis/encoding/redo_log.h"
#include "base/assert.h"
#include "base/hash.h"
#include "ring/ring.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"

#define UNPAGED_BYTES_MAX (8u << 20) /* A longer string is paged from the start. */
/* A change of the expiry, or an update, logs a string of up to this size whole. */
#define REWRITTEN_BYTES_MAX 3072
#define DELETED_CHUNKS_MAX  512 /* A replaced string that would lose more gets a new object id. */
#define FILL_BYTES_PER_NS   2

/* ---- chunks ---- */

static void chunk_key(struct buf *out, const struct object *o, size_t number)
{
    uint8_t name[4];
    for (int i = 0; i < 4; i++) name[i] = (uint8_t)(number >> (24 - 8 * i));
    keys_sub(out, o->slot, o->objid, bytes_of(name, sizeof name));
}

void string_value_first_row(const struct object *o, struct buf *key)
{
    chunk_key(key, o, 0);
}

static void chunk_put(struct view *v, const struct object *o, size_t number, struct bytes bytes)
{
    SCOPED_BUF key = {0};
    chunk_key(&key, o, number);
    view_put(v, buf_bytes(&key), bytes);
}

/* Reads a chunk; a missing chunk is empty. Returns false after a cache miss. */
static bool chunk_get(struct view *v, const struct object *o, size_t number, struct bytes *bytes)
{
    SCOPED_BUF key = {0};
    chunk_key(&key, o, number);
    enum view_result r = view_get(v, buf_bytes(&key), bytes);
    return r != VIEW_MISS;
}

static size_t chunk_count(const struct object *o)
{
    return (o->count + string_value_chunk_bytes(o) - 1) / string_value_chunk_bytes(o);
}

static struct bytes chunk_of(struct bytes value, size_t number, size_t chunk_bytes)
{
    size_t at = number * chunk_bytes, left = at < value.size ? value.size - at : 0;
    return bytes_of(left ? value.data + at : NULL, u64_min(left, chunk_bytes));
}

/* ---- reading ---- */

struct visit {
    size_t from, to, chunk_bytes;
    string_piece_fn *each;
    void *ctx;
};

static bool visit_chunk(const struct visit *w, size_t number, struct bytes chunk)
{
    size_t at = number * w->chunk_bytes, from = u64_max(at, w->from),
           to = u64_min(at + chunk.size, w->to);
    return from >= to || w->each(w->ctx, from, bytes_of(chunk.data + (from - at), to - from));
}

static bool visit_row(void *ctx, struct bytes key, struct bytes value)
{
    size_t number = 0;
    ASSERT(key.size == KEYS_SUB_HEAD + 4);
    for (int i = 0; i < 4; i++) number = number << 8 | key.data[KEYS_SUB_HEAD + i];
    return visit_chunk(ctx, number, value);
}

/* Single rows come from the value cache, whereas a range needs an iterator of the storage engine.
 */
static void visit_singly(struct view *v, const struct object *o, const struct visit *w)
{
    struct lookahead l = {0};
    struct bytes chunk;
    for (size_t i = w->from / w->chunk_bytes;
         i * w->chunk_bytes < w->to && lookahead_continue(v, &l); i++)
        if (chunk_get(v, o, i, &chunk) && !l.active && !visit_chunk(w, i, chunk)) break;
    lookahead_end(v, &l);
}

bool string_value_each(struct view *v, const struct object *o, size_t from, size_t size,
                       string_piece_fn *each, void *ctx)
{
    struct visit w = {from, from + size, string_value_chunk_bytes(o), each, ctx};
    ASSERT(from <= string_value_size(o) && size <= string_value_size(o) - from);
    if (!o->objid || !size) return (void)visit_chunk(&w, 0, o->string), true;
    if (v->missed) return false;
    size_t first = from / w.chunk_bytes, last = (w.to - 1) / w.chunk_bytes;
    if (size <= STRING_VALUE_CHUNK) {
        visit_singly(v, o, &w);
        if (!v->missed || v->miss.ahead.enabled || first == last) return !v->missed;
    }
    SCOPED_BUF lo = {0};
    SCOPED_BUF hi = {0};
    chunk_key(&lo, o, first);
    chunk_key(&hi, o, last + 1);
    if (v->missed)
        view_miss_all(v, buf_bytes(&lo), buf_bytes(&hi));
    else
        (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, visit_row, &w);
    return !v->missed;
}

struct read_state {
    struct view *view;
    uint8_t *out;
    size_t from, done;
};

/* Writes zeros up to the string's offset `at`. A gap takes time too, although it has no rows. */
static bool fill_gap(struct read_state *r, size_t at)
{
    size_t size = at - r->from - r->done;
    if (size && !view_work(r->view, size / FILL_BYTES_PER_NS)) return false;
    memset(r->out + r->done, 0, size);
    return true;
}

static bool fill(void *ctx, size_t at, struct bytes piece)
{
    struct read_state *r = ctx;
    if (!fill_gap(r, at)) return false;
    memcpy(r->out + (at - r->from), piece.data, piece.size);
    r->done = at - r->from + piece.size;
    return true;
}

bool string_value_read(struct view *v, const struct object *o, size_t from, size_t size,
                       struct buf *out)
{
    if (size == 0) return true;
    /* Short reads are not charged as working memory, because a command may make many, each into a
     * new buffer. */
    bool grows = size > STRING_VALUE_CHUNK && size > out->capacity - out->size;
    if (grows && out != v->reply && !view_allocates(v, size)) return false;
    struct read_state r = {v, buf_reserve(out, size), from, 0};
    if (!string_value_each(v, o, from, size, fill, &r) || !fill_gap(&r, from + size)) return false;
    out->size += size;
    return true;
}

bool string_value_get(struct view *v, const struct object *o, struct buf *scratch,
                      struct bytes *out)
{
    *out = o->string;
    if (!o->objid) return true;
    if (o->count > COMMAND_VALUE_MAX) return view_refuse(v, VIEW_STRING_TOO_LARGE), false;
    buf_clear(scratch);
    if (!string_value_read(v, o, 0, string_value_size(o), scratch)) return false;
    *out = buf_bytes(scratch);
    return true;
}

bool string_value_equals(struct view *v, const struct object *o, struct bytes other, bool *equal)
{
    SCOPED_BUF scratch = {0};
    struct bytes own;
    *equal = string_value_size(o) == other.size;
    if (*equal && string_value_get(v, o, &scratch, &own)) *equal = bytes_equal(own, other);
    return !v->missed;
}

bool string_value_to_double(struct view *v, const struct object *o, long double *number)
{
    SCOPED_BUF scratch = {0};
    struct bytes text;
    return string_value_size(o) <= STRING_VALUE_CHUNK && string_value_get(v, o, &scratch, &text) &&
           bytes_to_double(text, number);
}

bool string_value_digest(struct view *v, const struct object *o, uint64_t *digest)
{
    SCOPED_BUF scratch = {0};
    struct bytes own;
    bool read = string_value_get(v, o, &scratch, &own);
    if (read) *digest = hash64(own, 0);
    return read;
}

void string_value_reply(struct view *v, const struct object *o, size_t from, size_t size,
                        struct reply *out)
{
    if (!o->objid) {
        reply_bulk(out, bytes_of(o->string.data + from, size));
        return;
    }
    reply_bulk_head(out, size);
    if (!view_reply_reserve(v, out->out, size + 2)) return;
    if (string_value_read(v, o, from, size, out->out)) buf_append(out->out, "\r\n", 2);
}

/* ---- conversions ---- */

/* A conversion is optional, so it must not make its command exceed a limit. That of a short string
 * writes no more than the change itself would. */
static bool may_convert(const struct view *v, const struct object *o)
{
    size_t room = u64_min(v->effects_max, v->group_effects_max),
           used = v->effects.size - v->overwritten;
    if (v->objids.exhausted) return false;
    return !o->objid || (used <= room / 8 && used + o->count <= room / 4 * 3 &&
                         v->memory + o->count <= v->memory_max / 2);
}

static bool starts_paged(const struct view *v, size_t size)
{
    return size > u64_min(UNPAGED_BYTES_MAX, v->group_effects_max / 4);
}

/* Stores the string `o` again, in chunks. Returns false after a cache miss. */
static bool convert(struct view *v, struct object *o, bool paged)
{
    SCOPED_BUF whole = {0};
    size_t memory = v->memory;
    if (!string_value_read(v, o, 0, string_value_size(o), &whole)) return false;
    object_relocate(v, o, paged);
    view_reserve_effects(v, whole.size + chunk_count(o) * 64);
    for (size_t i = 0; i < chunk_count(o); i++) {
        struct bytes chunk = chunk_of(buf_bytes(&whole), i, string_value_chunk_bytes(o));
        if (!bytes_are_zero(chunk)) chunk_put(v, o, i, chunk);
    }
    view_frees(v, v->memory - memory);
    return !v->missed;
}

void string_value_detach(struct view *v, struct object *o, int64_t expire_ms)
{
    size_t bytes_max =
        o->expire_ms >= 0 && expire_ms >= 0 ? STRING_VALUE_RENEWED : REWRITTEN_BYTES_MAX;
    if (o->string.size > bytes_max && may_convert(v, o) && !object_is_written(v, o))
        (void)convert(v, o, false);
}

/* ---- writing whole values ---- */

/* Returns the object for a long string that replaces `original`, still without an object id. */
static struct object long_string(const struct object *original, uint8_t type, size_t size,
                                 bool paged)
{
    return (struct object){.type = type,
                           .paged = paged,
                           .slot = original->slot,
                           .key = original->key,
                           .expire_ms = original->expire_ms,
                           .count = size};
}

/* Overwrites the chunks of `original` if they have the same form. `stored` is empty, or has their
 * contents. */
static void put_long(struct view *v, const struct object *original, struct object o,
                     struct bytes stored, struct bytes bytes)
{
    SCOPED_BUF key = {0};
    size_t count = chunk_count(&o), each = string_value_chunk_bytes(&o);
    bool reuses = original->type == o.type && original->objid && original->paged == o.paged &&
                  chunk_count(original) <= count + DELETED_CHUNKS_MAX;
    o.objid = reuses ? original->objid : view_new_objid(v);
    if (!reuses) stored = BYTES("");
    object_put_collection(v, original, &o);
    if (!stored.size) view_reserve_effects(v, bytes.size + count * 64);
    for (size_t i = 0; i < count; i++)
        if (!bytes_equal(chunk_of(stored, i, each), chunk_of(bytes, i, each)))
            chunk_put(v, &o, i, chunk_of(bytes, i, each));
    for (size_t i = count; reuses && i < chunk_count(original); i++) {
        chunk_key(&key, &o, i);
        view_del(v, buf_bytes(&key));
    }
    if (change_needs_redo(v, original)) change_describe_redo(v, original, BYTES(""));
}

/* A detached string stays so, because SET and EXPIRE often alternate. */
static bool stays_detached(const struct object *original, uint8_t type, size_t size)
{
    return size > STRING_VALUE_RENEWED && original->type == type && original->objid &&
           !original->paged && original->count <= STRING_VALUE_CHUNK;
}

void string_value_put_as(struct view *v, const struct object *original, uint8_t type,
                         struct bytes bytes, int64_t expire_ms)
{
    if (bytes.size <= STRING_VALUE_CHUNK && !stays_detached(original, type, bytes.size))
        return object_put_bytes(v, original, type, bytes, expire_ms);
    struct staged_string *staged = v->staged.value;
    struct object o = long_string(original, type, bytes.size, starts_paged(v, bytes.size));
    o.expire_ms = expire_ms;
    if (!staged || staged->used || staged->bytes.data != bytes.data || staged->slot != o.slot)
        return put_long(v, original, o, BYTES(""), bytes);
    staged->used = true;
    o.objid = staged->objid;
    o.paged = staged->paged;
    object_put_collection(v, original, &o);
}

static bool few_pages_differ(struct bytes old, struct bytes bytes)
{
    size_t pages = bytes.size / STRING_VALUE_PAGE + 1, differing = 0;
    for (size_t i = 0; i < pages; i++)
        differing += !bytes_equal(chunk_of(old, i, STRING_VALUE_PAGE),
                                  chunk_of(bytes, i, STRING_VALUE_PAGE));
    return differing <= pages / 2;
}

void string_value_update(struct view *v, const struct object *original, struct bytes old,
                         struct bytes bytes)
{
    bool paged = bytes.size > REWRITTEN_BYTES_MAX &&
                 (original->paged || (may_convert(v, original) && few_pages_differ(old, bytes)));
    if (paged || (original->objid && bytes.size > STRING_VALUE_CHUNK))
        put_long(v, original, long_string(original, original->type, bytes.size, paged), old, bytes);
    else
        string_value_put_as(v, original, original->type, bytes, original->expire_ms);
}

void string_value_put(struct view *v, const struct object *original, struct bytes bytes,
                      int64_t expire_ms)
{
    string_value_put_as(v, original, OBJECT_STRING, bytes, expire_ms);
}

/* ---- writing in place ---- */

/* Returns `old` overwritten with `bytes` at `offset`. The result is built in `scratch`. */
static struct bytes overlay(struct bytes old, size_t offset, struct bytes bytes, uint8_t *scratch)
{
    if (old.size) memcpy(scratch, old.data, old.size);
    if (offset > old.size) memset(scratch + old.size, 0, offset - old.size);
    if (bytes.size) memcpy(scratch + offset, bytes.data, bytes.size);
    return bytes_of(scratch, u64_max(offset + bytes.size, old.size));
}

/* Writes into the chunks of `o`, which held `old_size` bytes. Returns false after a cache miss. */
static bool overwrite_chunks(struct view *v, const struct object *o, size_t old_size, size_t offset,
                             struct bytes bytes, uint8_t *scratch)
{
    size_t each = string_value_chunk_bytes(o);
    for (size_t done = 0, size; done < bytes.size && !v->missed; done += size) {
        size_t number = (offset + done) / each, skip = (offset + done) % each, at = number * each;
        struct bytes old = {0};
        size = u64_min(bytes.size - done, each - skip);
        bool covers = !skip && (size == each || at + size >= old_size);
        if (at >= old_size || covers || chunk_get(v, o, number, &old))
            chunk_put(v, o, number, overlay(old, skip, bytes_of(bytes.data + done, size), scratch));
    }
    return !v->missed;
}

bool string_value_write(struct view *v, const struct object *original, size_t offset,
                        struct bytes bytes)
{
    uint8_t scratch[STRING_VALUE_CHUNK];
    struct object was = *original;
    size_t old_size = string_value_size(&was), size = u64_max(offset + bytes.size, old_size);
    bool paged = was.paged || (size > STRING_VALUE_PAGE && may_convert(v, &was));
    ASSERT(was.type == OBJECT_STRING || was.type == OBJECT_NONE);
    if (!was.objid && !paged && size <= STRING_VALUE_CHUNK) {
        object_put_string(v, &was, overlay(was.string, offset, bytes, scratch), was.expire_ms);
        return true;
    }
    if (old_size && (!was.objid || paged != was.paged) && !convert(v, &was, paged)) return false;
    struct object o = long_string(&was, OBJECT_STRING, size, paged);
    o.objid = was.objid ? was.objid : view_new_objid(v);
    if (!overwrite_chunks(v, &o, old_size, offset, bytes, scratch)) return false;
    object_put_collection(v, &was, &o);
    if (!change_needs_redo(v, &was)) return true;
    SCOPED_BUF log = {0};
    redo_add(&log, "SETRANGE", 2, (struct bytes[]){REDO_NUMBER(offset), bytes});
    change_describe_redo(v, &was, buf_bytes(&log));
    return true;
}

/* ---- staged strings ---- */

static void staging_row(const struct staged_string *a, struct buf *row)
{
    keys_staged(row, a->slot, (uint64_t)a->until_ms, a->objid);
}

void staged_string_write(struct view *v, struct staged_string *a, size_t max)
{
    if (!a->objid) {
        SCOPED_BUF row = {0};
        a->objid = view_new_objid(v);
        a->paged = starts_paged(v, a->bytes.size);
        a->until_ms = v->now_ms + STAGED_STRING_TTL_MS;
        staging_row(a, &row);
        view_put(v, buf_bytes(&row), (struct bytes){0});
    }
    struct object o = {.paged = a->paged, .slot = a->slot, .objid = a->objid};
    size_t end = a->written + max, each = string_value_chunk_bytes(&o);
    while (a->written < a->bytes.size && a->written < end) {
        struct bytes chunk = chunk_of(a->bytes, a->written / each, each);
        chunk_put(v, &o, a->written / each, chunk);
        a->written += chunk.size;
    }
}

void staged_string_open(struct view *v, struct staged_string *a)
{
    SCOPED_BUF row = {0};
    struct bytes none;
    staging_row(a, &row);
    a->used = false;
    if (view_get(v, buf_bytes(&row), &none) == VIEW_FOUND) v->staged.value = a;
}

static void trash(struct view *v, uint16_t slot, uint64_t objid)
{
    SCOPED_BUF prefix = {0};
    keys_sub(&prefix, slot, objid, (struct bytes){0});
    view_trash(v, buf_bytes(&prefix));
}

void staged_string_close(struct view *v)
{
    const struct staged_string *a = v->staged.value;
    SCOPED_BUF row = {0};
    if (!a || v->missed) return;
    staging_row(a, &row);
    view_del(v, buf_bytes(&row));
    if (!a->used) trash(v, a->slot, a->objid);
}

void staged_string_expire(struct view *v, struct bytes row)
{
    view_del(v, row);
    trash(v, be16_get(row.data), be64_get(row.data + KEYS_EXPIRY_HEAD));
}
