#include "redis/command/script_store.h"
#include "base/assert.h"
#include "redis/acl/user.h"

#define SCRIPT_BYTES_MIN 1024u /* a shorter script counts as this size, which bounds the rows */

struct queue {
    uint32_t user;
    uint64_t bytes, first, end;
};

struct store {
    struct view *v;
    struct buf key, value;
};

/* ---- rows; each key is valid until the next one is built ---- */

static struct bytes script_key(struct store *s, uint8_t kind, struct bytes sha)
{
    script_row_key(&s->key, kind, sha);
    return buf_bytes(&s->key);
}

static struct bytes user_key(struct store *s, uint8_t kind, uint32_t user)
{
    script_row_key(&s->key, kind, BYTES(""));
    buf_u32(&s->key, user);
    return buf_bytes(&s->key);
}

static struct bytes entry_key(struct store *s, uint32_t user, uint64_t number)
{
    (void)user_key(s, 'q', user);
    buf_u64(&s->key, __builtin_bswap64(number));
    return buf_bytes(&s->key);
}

static void put_value(struct store *s, struct bytes key)
{
    view_put(s->v, key, buf_bytes(&s->value));
    buf_clear(&s->value);
}

/* An empty value gives an empty queue. */
static struct queue queue_of(struct bytes key, struct bytes value)
{
    struct reader user = reader_of(bytes_of(key.data + key.size - 4, 4)), r = reader_of(value);
    struct queue q = {reader_u32(&user), reader_u64(&r)};
    q.first = reader_u64(&r);
    q.end = reader_u64(&r);
    return q;
}

static void put_queue(struct store *s, const struct queue *q)
{
    if (!q->bytes) return view_del(s->v, user_key(s, 'u', q->user));
    buf_u64(&s->value, q->bytes);
    buf_u64(&s->value, q->first);
    buf_u64(&s->value, q->end);
    put_value(s, user_key(s, 'u', q->user));
}

/* ---- eviction ---- */

struct eviction {
    uint64_t total_bytes, wanted_bytes;
    struct queue largest;
    struct buf victims; /* for each: number:8, sha:40 */
};

static bool count_queue(void *ctx, struct bytes key, struct bytes value)
{
    struct eviction *e = ctx;
    struct queue q = queue_of(key, value);
    e->total_bytes += q.bytes;
    if (q.bytes > e->largest.bytes) e->largest = q;
    return true;
}

static bool has_room(const struct eviction *e)
{
    return e->total_bytes + e->wanted_bytes <= SCRIPT_ROWS_MAX;
}

static bool add_victim(void *ctx, struct bytes key, struct bytes value)
{
    struct eviction *e = ctx;
    struct reader r = reader_of(value);
    uint64_t number = be64_get(key.data + key.size - 8);
    buf_u64(&e->victims, number);
    buf_append_bytes(&e->victims, reader_take(&r, SHA1_HEX));
    uint64_t bytes = reader_u64(&r);
    e->total_bytes -= bytes;
    e->largest.bytes -= bytes;
    e->largest.first = number + 1;
    return !has_room(e);
}

/* The scan starts at `first`, and so skips the tombstones of earlier evictions. */
static void evict_from_largest(struct store *s, struct eviction *e)
{
    struct queue *q = &e->largest;
    SCOPED_BUF lo = buf_copy(entry_key(s, q->user, q->first));
    (void)view_range(s->v, buf_bytes(&lo), entry_key(s, q->user, q->end), false, add_victim, e);
    if (s->v->missed) return;
    ASSERT(e->victims.size);
    for (struct reader r = reader_of(buf_bytes(&e->victims)); reader_remaining(&r);) {
        view_del(s->v, entry_key(s, q->user, reader_u64(&r)));
        struct bytes sha = reader_take(&r, SHA1_HEX);
        view_del(s->v, script_key(s, 'r', sha));
        view_del(s->v, script_key(s, 's', sha));
    }
    put_queue(s, q);
}

static bool make_room(struct store *s, uint64_t bytes)
{
    while (!s->v->missed) {
        struct eviction e = {.wanted_bytes = bytes};
        if (!script_rows(s->v, 'u', count_queue, &e) || has_room(&e)) break;
        evict_from_largest(s, &e);
        buf_deinit(&e.victims);
    }
    return !s->v->missed;
}

/* ---- adding ---- */

static void push(struct store *s, uint32_t user, struct bytes sha, uint64_t bytes, bool is_new)
{
    struct bytes key = user_key(s, 'u', user), value = {0};
    if (view_get(s->v, key, &value) == VIEW_MISS) return;
    struct queue q = queue_of(key, value);
    buf_append_bytes(&s->value, sha);
    buf_u64(&s->value, bytes);
    put_value(s, entry_key(s, user, q.end));
    buf_u32(&s->value, user);
    buf_u64(&s->value, q.end++);
    put_value(s, script_key(s, 'r', sha));
    q.bytes += is_new ? bytes : 0;
    put_queue(s, &q);
}

/* The script keeps its user, so that nobody can adopt another's script and then evict it. */
static void renew(struct store *s, struct bytes sha, uint64_t bytes)
{
    struct bytes place;
    if (view_get(s->v, script_key(s, 'r', sha), &place) != VIEW_FOUND) return;
    struct reader r = reader_of(place);
    uint32_t user = reader_u32(&r);
    view_del(s->v, entry_key(s, user, reader_u64(&r)));
    push(s, user, sha, bytes, false);
}

static bool reserve(struct store *s, struct bytes sha, uint64_t bytes)
{
    struct script_counts counts;
    if (!script_counts_get(s->v, &counts)) return false;
    counts.scripts += bytes;
    if (counts.scripts <= SCRIPT_ROWS_MAX) return script_counts_put(s->v, &counts), true;
    if (!make_room(s, bytes)) return false;
    push(s, s->v->user ? s->v->user->id : 0, sha, bytes, true);
    return !s->v->missed;
}

bool script_store_add(struct view *v, struct bytes sha, struct bytes body)
{
    struct store s = {v};
    uint64_t bytes = body.size < SCRIPT_BYTES_MIN ? SCRIPT_BYTES_MIN : body.size;
    bool stored = view_get(v, script_key(&s, 's', sha), &(struct bytes){0}) == VIEW_FOUND;
    if (stored)
        renew(&s, sha, bytes);
    else if ((stored = !v->missed && reserve(&s, sha, bytes)))
        view_put(v, script_key(&s, 's', sha), body);
    buf_deinit(&s.key);
    buf_deinit(&s.value);
    return stored && !v->missed;
}

bool script_store_clear(struct view *v)
{
    struct script_counts counts;
    if (!script_counts_get(v, &counts)) return false;
    for (const char *kind = "qrsu"; *kind; kind++)
        if (!script_rows_delete(v, (uint8_t)*kind)) return false;
    if (!counts.scripts) return true;
    counts.scripts = 0;
    script_counts_put(v, &counts);
    return true;
}
