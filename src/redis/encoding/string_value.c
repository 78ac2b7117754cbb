#include "redis/encoding/string_value.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mutant.h"
#include "shard/key_layout.h"

/* ---- pieces ---- */

static void piece_key(struct buf *out, const struct object *o, size_t number)
{
    uint8_t name[4];
    for (int i = 0; i < 4; i++) name[i] = (uint8_t)(number >> (24 - 8 * i));
    keys_sub(out, o->slot, o->objid, bytes_of(name, sizeof name));
}

static void piece_put(struct view *v, const struct object *o, size_t number, struct bytes bytes)
{
    struct buf key = {0};
    piece_key(&key, o, number);
    view_put(v, buf_bytes(&key), bytes);
    buf_deinit(&key);
}

/* Empty if it is not there. False: missed. */
static bool piece_get(struct view *v, const struct object *o, size_t number, struct bytes *bytes)
{
    struct buf key = {0};
    piece_key(&key, o, number);
    enum view_result r = view_get(v, buf_bytes(&key), bytes);
    buf_deinit(&key);
    return r != VIEW_MISS;
}

static size_t pieces_of(size_t size)
{
    return (size + CONTENT_PIECE - 1) / CONTENT_PIECE;
}

/* ---- reading ---- */

struct reading {
    uint8_t *out;
    size_t from, size, done;
};

static void fill(struct reading *r, size_t at, struct bytes bytes)
{
    if (at > r->from + r->done) { /* nothing is stored of what lies between */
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

static bool read_piece(void *ctx, struct bytes key, struct bytes value)
{
    size_t number = 0;
    ASSERT(key.size == KEYS_SUB_HEAD + 4);
    for (int i = 0; i < 4; i++) number = number << 8 | key.data[KEYS_SUB_HEAD + i];
    fill(ctx, number * CONTENT_PIECE, value);
    return true;
}

bool content_read(struct view *v, const struct object *o, size_t from, size_t size, struct buf *out)
{
    ASSERT(from <= content_size(o) && size <= content_size(o) - from);
    if (size == 0) return true;
    /* Short reads are not counted, because a command may make many, each into a new buffer. */
    bool grows = size > CONTENT_PIECE && size > out->capacity - out->size;
    if (grows && out != v->reply && !view_allocates(v, size)) return false;
    struct reading r = {buf_reserve(out, size), from, size, 0};
    if (!o->objid) {
        fill(&r, 0, o->string);
    } else {
        struct buf lo = {0}, hi = {0};
        piece_key(&lo, o, from / CONTENT_PIECE);
        piece_key(&hi, o, (from + size - 1) / CONTENT_PIECE + 1);
        (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, read_piece, &r);
        buf_deinit(&lo), buf_deinit(&hi);
        if (v->missed) return false;
        fill(&r, from + size, (struct bytes){0});
    }
    ASSERT(r.done == size);
    out->size += size;
    return true;
}

bool content_whole(struct view *v, const struct object *o, struct buf *room, struct bytes *out)
{
    *out = o->string;
    if (!o->objid) return true;
    buf_clear(room);
    if (!content_read(v, o, 0, content_size(o), room)) return false;
    *out = buf_bytes(room);
    return true;
}

bool content_equals(struct view *v, const struct object *o, struct bytes other, bool *equal)
{
    struct buf room = {0};
    struct bytes own;
    *equal = content_size(o) == other.size;
    if (*equal && content_whole(v, o, &room, &own)) *equal = bytes_equal(own, other);
    buf_deinit(&room);
    return !v->missed;
}

bool content_digest(struct view *v, const struct object *o, uint64_t *digest)
{
    struct buf room = {0};
    struct bytes own;
    bool read = content_whole(v, o, &room, &own);
    if (read) *digest = hash64(own, 0);
    buf_deinit(&room);
    return read;
}

void content_reply(struct view *v, const struct object *o, size_t from, size_t size,
                   struct reply *out)
{
    if (!o->objid) {
        reply_bulk(out, bytes_of(o->string.data + from, size));
        return;
    }
    reply_bulk_head(out, size);
    if (!view_reply_takes(v, out->out, size + 2)) return;
    if (content_read(v, o, from, size, out->out)) buf_append(out->out, "\r\n", 2);
}

/* ---- writing ---- */

static struct object long_string_as(const struct object *was, uint64_t objid, size_t size,
                                    int64_t expire_ms)
{
    return (struct object){.type = OBJECT_STRING,
                           .slot = was->slot,
                           .key = was->key,
                           .expire_ms = expire_ms,
                           .objid = objid,
                           .count = size};
}

/* What was long stays where it is: its pieces are written over. */
static struct object long_string(struct view *v, const struct object *was, size_t size,
                                 int64_t expire_ms)
{
    bool same = was->type == OBJECT_STRING && was->objid;
    return long_string_as(was, same ? was->objid : view_new_objid(v), size, expire_ms);
}

void content_put(struct view *v, const struct object *was, struct bytes bytes, int64_t expire_ms)
{
    if (bytes.size <= CONTENT_PIECE) {
        object_put_string(v, was, bytes, expire_ms);
        return;
    }
    struct content_ahead *ahead = v->ahead;
    if (ahead && !ahead->used && ahead->bytes.data == bytes.data && ahead->slot == was->slot) {
        struct object o = long_string_as(was, ahead->objid, bytes.size, expire_ms);
        ahead->used = true;
        object_put_collection(v, was, &o);
        return;
    }
    struct object o = long_string(v, was, bytes.size, expire_ms);
    size_t count = pieces_of(bytes.size);
    view_expect(v, bytes.size + count * 64);
    for (size_t i = 0; i < count; i++) {
        size_t at = i * CONTENT_PIECE, left = bytes.size - at;
        piece_put(v, &o, i, bytes_of(bytes.data + at, left < CONTENT_PIECE ? left : CONTENT_PIECE));
    }
    struct buf key = {0};
    for (size_t i = count; o.objid == was->objid && i < pieces_of(was->count); i++) {
        piece_key(&key, &o, i);
        view_del(v, buf_bytes(&key));
    }
    buf_deinit(&key);
    object_put_collection(v, was, &o);
}

/* What is there of piece i and is not written over from `offset` to `end`. Of a short string that
 * is its own bytes, until the first write. False: missed. */
static bool piece_left(struct view *v, const struct object *was, size_t i, size_t offset,
                       size_t end, struct bytes *left)
{
    size_t at = i * CONTENT_PIECE, had = content_size(was);
    bool covered = offset <= at && (end >= at + CONTENT_PIECE || end >= had);
    *left = was->string;
    if (at < had && !covered) return !was->objid || piece_get(v, was, i, left);
    *left = (struct bytes){0};
    return true;
}

/* `old`, a piece from `at` on, with `bytes` written over it that begin at `offset`. `room` has
 * space for a piece. */
static struct bytes overlay(struct bytes old, size_t at, size_t offset, struct bytes bytes,
                            uint8_t *room)
{
    size_t begin = offset > at ? offset - at : 0, skip = offset < at ? at - offset : 0;
    size_t n = bytes.size - skip;
    if (n > CONTENT_PIECE - begin) n = CONTENT_PIECE - begin;
    if (old.size) memcpy(room, old.data, old.size);
    if (begin > old.size) memset(room + old.size, 0, begin - old.size);
    if (n) memcpy(room + begin, bytes.data + skip, n);
    return bytes_of(room, begin + n > old.size ? begin + n : old.size);
}

/* Of a string that was written in one piece although it is long, before there were any. */
static void write_whole(struct view *v, const struct object *was, size_t offset, struct bytes bytes,
                        size_t size)
{
    struct buf whole = {0};
    uint8_t *p = buf_reserve(&whole, size);
    memset(p, 0, size);
    memcpy(p, was->string.data, was->string.size);
    if (bytes.size) memcpy(p + offset, bytes.data, bytes.size);
    content_put(v, was, bytes_of(p, size), was->expire_ms);
    buf_deinit(&whole);
}

bool content_write(struct view *v, const struct object *was, size_t offset, struct bytes bytes)
{
    uint8_t room[CONTENT_PIECE];
    size_t end = offset + bytes.size, had = content_size(was), size = end > had ? end : had;
    struct bytes left;
    ASSERT(was->type == OBJECT_STRING || was->type == OBJECT_NONE);
    if (size <= CONTENT_PIECE) {
        left = overlay(was->string, 0, offset, bytes, room);
        object_put_string(v, was, left, was->expire_ms);
        return true;
    }
    if (had > CONTENT_PIECE && !was->objid) {
        write_whole(v, was, offset, bytes, size);
        return true;
    }
    struct object o = long_string(v, was, size, was->expire_ms);
    size_t i = offset / CONTENT_PIECE;
    if (i && was->string.size) piece_put(v, &o, 0, was->string);
    for (; i * CONTENT_PIECE < end; i++) {
        if (!piece_left(v, was, i, offset, end, &left)) return false;
        piece_put(v, &o, i, overlay(left, i * CONTENT_PIECE, offset, bytes, room));
    }
    object_put_collection(v, was, &o);
    return true;
}

/* ---- ahead ---- */

static void ahead_row(const struct content_ahead *a, struct buf *row)
{
    keys_ahead(row, a->slot, (uint64_t)a->until_ms, a->objid);
}

void content_ahead_write(struct view *v, struct content_ahead *a, size_t most)
{
    if (!a->objid) {
        struct buf row = {0};
        a->objid = view_new_objid(v);
        a->until_ms = v->now_ms + CONTENT_AHEAD_MS;
        ahead_row(a, &row);
        view_put(v, buf_bytes(&row), (struct bytes){0});
        buf_deinit(&row);
    }
    struct object o = {.slot = a->slot, .objid = a->objid};
    size_t end = a->written + most;
    while (a->written < a->bytes.size && a->written < end) {
        size_t left = a->bytes.size - a->written,
               size = left < CONTENT_PIECE ? left : CONTENT_PIECE;
        piece_put(v, &o, a->written / CONTENT_PIECE, bytes_of(a->bytes.data + a->written, size));
        a->written += size;
    }
}

void content_ahead_open(struct view *v, struct content_ahead *a)
{
    struct buf row = {0};
    struct bytes none;
    ahead_row(a, &row);
    a->used = false;
    if (view_get(v, buf_bytes(&row), &none) == VIEW_FOUND || MUTANT(MUTANT_AHEAD_KEPT))
        v->ahead = a;
    buf_deinit(&row);
}

static void trash(struct view *v, uint16_t slot, uint64_t objid)
{
    struct buf prefix = {0};
    keys_sub(&prefix, slot, objid, (struct bytes){0});
    view_trash(v, buf_bytes(&prefix));
    buf_deinit(&prefix);
}

void content_ahead_close(struct view *v)
{
    const struct content_ahead *a = v->ahead;
    struct buf row = {0};
    if (!a || v->missed) return;
    ahead_row(a, &row);
    view_del(v, buf_bytes(&row));
    if (!a->used) trash(v, a->slot, a->objid);
    buf_deinit(&row);
}

void content_ahead_expire(struct view *v, struct bytes row)
{
    view_del(v, row);
    trash(v, be16_get(row.data), be64_get(row.data + KEYS_EXPIRY_HEAD));
}
