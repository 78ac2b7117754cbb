#include "redis/encoding/string_value.h"
#include "redis/encoding/change.h"
#include "redis/encoding/redo_log.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mutant.h"
#include "shard/key_layout.h"

/* ---- chunks ---- */

static void chunk_key(struct buf *out, const struct object *o, size_t number)
{
    uint8_t name[4];
    for (int i = 0; i < 4; i++) name[i] = (uint8_t)(number >> (24 - 8 * i));
    keys_sub(out, o->slot, o->objid, bytes_of(name, sizeof name));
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

static size_t chunk_count(size_t size)
{
    return (size + STRING_VALUE_CHUNK - 1) / STRING_VALUE_CHUNK;
}

/* ---- reading ---- */

struct read_state {
    uint8_t *out;
    size_t from, size, done;
};

static void fill(struct read_state *r, size_t at, struct bytes bytes)
{
    if (at > r->from + r->done) { /* bytes that are not stored read as zeros */
        size_t gap = at - r->from - r->done;
        memset(r->out + r->done, 0, gap);
        r->done += gap;
    }
    size_t skip = r->from + r->done - at, left = r->size - r->done;
    if (skip >= bytes.size) return;
    size_t n = bytes.size - skip < left ? bytes.size - skip : left;
    memcpy(r->out + r->done, bytes.data + skip, n);
    r->done += n;
}

static bool read_chunk(void *ctx, struct bytes key, struct bytes value)
{
    size_t number = 0;
    ASSERT(key.size == KEYS_SUB_HEAD + 4);
    for (int i = 0; i < 4; i++) number = number << 8 | key.data[KEYS_SUB_HEAD + i];
    fill(ctx, number * STRING_VALUE_CHUNK, value);
    return true;
}

bool string_value_read(struct view *v, const struct object *o, size_t from, size_t size,
                       struct buf *out)
{
    ASSERT(from <= string_value_size(o) && size <= string_value_size(o) - from);
    if (size == 0) return true;
    /* Short reads are not charged as working memory, because a command may make many, each into a
     * new buffer. */
    bool grows = size > STRING_VALUE_CHUNK && size > out->capacity - out->size;
    if (grows && out != v->reply && !view_allocates(v, size)) return false;
    struct read_state r = {buf_reserve(out, size), from, size, 0};
    if (!o->objid) {
        fill(&r, 0, o->string);
    } else {
        struct buf lo = {0}, hi = {0};
        chunk_key(&lo, o, from / STRING_VALUE_CHUNK);
        chunk_key(&hi, o, (from + size - 1) / STRING_VALUE_CHUNK + 1);
        (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, read_chunk, &r);
        buf_deinit(&lo);
        buf_deinit(&hi);
        if (v->missed) return false;
        fill(&r, from + size, (struct bytes){0});
    }
    ASSERT(r.done == size);
    out->size += size;
    return true;
}

bool string_value_get(struct view *v, const struct object *o, struct buf *scratch,
                      struct bytes *out)
{
    *out = o->string;
    if (!o->objid) return true;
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

/* ---- writing ---- */

static struct object long_string_as(const struct object *original, uint8_t type, uint64_t objid,
                                    size_t size, int64_t expire_ms)
{
    return (struct object){.type = type,
                           .slot = original->slot,
                           .key = original->key,
                           .expire_ms = expire_ms,
                           .objid = objid,
                           .count = size};
}

/* Returns the object for a long string. If the old value was one of the same type, its objid is
 * reused and its chunks are overwritten. */
static struct object long_string(struct view *v, const struct object *original, uint8_t type,
                                 size_t size, int64_t expire_ms)
{
    bool same = original->type == type && original->objid;
    return long_string_as(original, type, same ? original->objid : view_new_objid(v), size,
                          expire_ms);
}

static struct bytes chunk_of(struct bytes value, size_t number)
{
    size_t at = number * STRING_VALUE_CHUNK, left = at < value.size ? value.size - at : 0;
    return bytes_of(left ? value.data + at : NULL,
                    left < STRING_VALUE_CHUNK ? left : STRING_VALUE_CHUNK);
}

/* `stored` is empty, or has the contents of the chunks that the object will reuse. */
static void put_long(struct view *v, const struct object *original, uint8_t type,
                     struct bytes stored, struct bytes bytes, int64_t expire_ms)
{
    struct staged_string *staged = v->staged.value;
    if (staged && !staged->used && staged->bytes.data == bytes.data &&
        staged->slot == original->slot) {
        struct object o = long_string_as(original, type, staged->objid, bytes.size, expire_ms);
        staged->used = true;
        object_put_collection(v, original, &o);
        return;
    }
    struct object o = long_string(v, original, type, bytes.size, expire_ms);
    size_t count = chunk_count(bytes.size);
    if (!stored.size) view_reserve_effects(v, bytes.size + count * 64);
    for (size_t i = 0; i < count; i++)
        if (!bytes_equal(chunk_of(stored, i), chunk_of(bytes, i)))
            chunk_put(v, &o, i, chunk_of(bytes, i));
    SCOPED_BUF key = {0};
    for (size_t i = count; o.objid == original->objid && i < chunk_count(original->count); i++) {
        chunk_key(&key, &o, i);
        view_del(v, buf_bytes(&key));
    }
    object_put_collection(v, original, &o);
    if (change_needs_redo(v, original)) change_describe_redo(v, original, BYTES(""));
}

void string_value_put_as(struct view *v, const struct object *original, uint8_t type,
                         struct bytes bytes, int64_t expire_ms)
{
    if (bytes.size <= STRING_VALUE_CHUNK)
        object_put_bytes(v, original, type, bytes, expire_ms);
    else
        put_long(v, original, type, BYTES(""), bytes, expire_ms);
}

void string_value_update(struct view *v, const struct object *original, struct bytes old,
                         struct bytes bytes)
{
    if (original->objid && bytes.size > STRING_VALUE_CHUNK)
        put_long(v, original, original->type, old, bytes, original->expire_ms);
    else
        string_value_put_as(v, original, original->type, bytes, original->expire_ms);
}

void string_value_put(struct view *v, const struct object *original, struct bytes bytes,
                      int64_t expire_ms)
{
    string_value_put_as(v, original, OBJECT_STRING, bytes, expire_ms);
}

/* Sets *left to the old contents of chunk `i`, or to nothing if the write from `offset` to `end`
 * covers them completely. For a short string the old contents are borrowed until the first write.
 * Returns false after a cache miss. */
static bool chunk_remainder(struct view *v, const struct object *original, size_t i, size_t offset,
                            size_t end, struct bytes *left)
{
    size_t at = i * STRING_VALUE_CHUNK, old_size = string_value_size(original);
    bool covered = offset <= at && (end >= at + STRING_VALUE_CHUNK || end >= old_size);
    *left = original->string;
    if (at < old_size && !covered) return !original->objid || chunk_get(v, original, i, left);
    *left = (struct bytes){0};
    return true;
}

/* Returns the chunk `old`, which starts at string offset `at`, overwritten with `bytes`, which
 * start at string offset `offset`. The result is built in `scratch`, which must hold a full
 * chunk. */
static struct bytes overlay(struct bytes old, size_t at, size_t offset, struct bytes bytes,
                            uint8_t *scratch)
{
    size_t begin = offset > at ? offset - at : 0, skip = offset < at ? at - offset : 0;
    size_t n = bytes.size - skip;
    if (n > STRING_VALUE_CHUNK - begin) n = STRING_VALUE_CHUNK - begin;
    if (old.size) memcpy(scratch, old.data, old.size);
    if (begin > old.size) memset(scratch + old.size, 0, begin - old.size);
    if (n) memcpy(scratch + begin, bytes.data + skip, n);
    return bytes_of(scratch, begin + n > old.size ? begin + n : old.size);
}

bool string_value_write(struct view *v, const struct object *original, size_t offset,
                        struct bytes bytes)
{
    uint8_t scratch[STRING_VALUE_CHUNK];
    size_t end = offset + bytes.size, old_size = string_value_size(original),
           size = end > old_size ? end : old_size;
    struct bytes left;
    ASSERT(original->type == OBJECT_STRING || original->type == OBJECT_NONE);
    if (size <= STRING_VALUE_CHUNK) {
        left = overlay(original->string, 0, offset, bytes, scratch);
        object_put_string(v, original, left, original->expire_ms);
        return true;
    }
    struct object o = long_string(v, original, OBJECT_STRING, size, original->expire_ms);
    size_t i = offset / STRING_VALUE_CHUNK;
    if (i && original->string.size) chunk_put(v, &o, 0, original->string);
    for (; i * STRING_VALUE_CHUNK < end; i++) {
        if (!chunk_remainder(v, original, i, offset, end, &left)) return false;
        chunk_put(v, &o, i, overlay(left, i * STRING_VALUE_CHUNK, offset, bytes, scratch));
    }
    object_put_collection(v, original, &o);
    if (!change_needs_redo(v, original)) return true;
    SCOPED_BUF log = {0};
    redo_add(&log, "SETRANGE", 2, (struct bytes[]){REDO_NUMBER(offset), bytes});
    change_describe_redo(v, original, buf_bytes(&log));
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
        a->until_ms = v->now_ms + STAGED_STRING_TTL_MS;
        staging_row(a, &row);
        view_put(v, buf_bytes(&row), (struct bytes){0});
    }
    struct object o = {.slot = a->slot, .objid = a->objid};
    size_t end = a->written + max;
    while (a->written < a->bytes.size && a->written < end) {
        size_t left = a->bytes.size - a->written,
               size = left < STRING_VALUE_CHUNK ? left : STRING_VALUE_CHUNK;
        chunk_put(v, &o, a->written / STRING_VALUE_CHUNK,
                  bytes_of(a->bytes.data + a->written, size));
        a->written += size;
    }
}

void staged_string_open(struct view *v, struct staged_string *a)
{
    SCOPED_BUF row = {0};
    struct bytes none;
    staging_row(a, &row);
    a->used = false;
    if (view_get(v, buf_bytes(&row), &none) == VIEW_FOUND || MUTANT(staged_string_unchecked))
        v->staged.value = a;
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
