#include "shard/remote_rows.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "shard/key_layout.h"

/* A key that was fetched individually, as most are. It is found by hash and serves only point
 * reads, so a range read fetches it again. Fetched keys are locked, so both fetches return the same
 * row. */
struct point {
    struct point *hash_next; /* The next point with the same hash. */
    size_t key_size, value_size;
    bool found; /* If false, the key is known to be absent. */
    uint8_t data[];
};

struct row {
    uint8_t *data; /* The key, then the value. */
    size_t key_size, value_size;
};

struct known_range { /* All rows in [lo, hi) have been fetched; lo < hi. */
    struct buf lo, hi;
};

struct remote_rows {
    struct map points; /* Keyed by hash64_keyed(key, 0). */
    struct row *row;   /* Sorted by key. Each row is inside a known range. */
    size_t row_count, row_capacity;
    struct known_range *known; /* Sorted, with a gap between any two. */
    size_t known_count, known_capacity;
    size_t bytes;
};

/* Replaces `removed` items at index `at` with space for `added` items. Returns the array, which may
 * have moved. */
static void *splice(void *array, size_t *count, size_t *capacity, size_t item, size_t at,
                    size_t removed, size_t added)
{
    size_t need = *count - removed + added, behind = *count - at - removed;
    ASSERT(at + removed <= *count);
    if (need > *capacity) {
        *capacity = need > 2 * *capacity ? need : 2 * *capacity;
        array = mem_realloc(array, *capacity * item);
    }
    uint8_t *to = array;
    if (behind) memmove(to + (at + added) * item, to + (at + removed) * item, behind * item);
    *count = need;
    return array;
}

/* ---- single keys ---- */

static struct bytes point_key(const struct point *p)
{
    return bytes_of(p->data, p->key_size);
}

/* Returns true if the range is [key, key 0x00), which contains a single key. */
static bool is_point(struct bytes lo, struct bytes hi)
{
    return hi.size == lo.size + 1 && !hi.data[lo.size] &&
           bytes_equal(lo, bytes_of(hi.data, lo.size));
}

static const struct point *point_find(const struct remote_rows *r, struct bytes key)
{
    const struct point *p = map_get(&r->points, hash64_keyed(key, 0));
    while (p && !bytes_equal(point_key(p), key)) p = p->hash_next;
    return p;
}

static void point_drop(struct remote_rows *r, struct point *p)
{
    r->bytes -= sizeof *p + p->key_size + p->value_size;
    mem_free(p);
}

/* Adds or replaces a single key. `value` is NULL if the key is absent. */
static void point_add(struct remote_rows *r, struct bytes key, const struct bytes *value)
{
    size_t size = value ? value->size : 0;
    uint64_t hash = hash64_keyed(key, 0);
    struct point *p = mem_alloc(sizeof *p + key.size + size), *head = map_get(&r->points, hash);
    *p = (struct point){head, key.size, size, value != NULL};
    memcpy(p->data, key.data, key.size);
    if (size) memcpy(p->data + key.size, value->data, size);
    r->bytes += sizeof *p + key.size + size;
    for (struct point **at = &p->hash_next; *at; at = &(*at)->hash_next) {
        struct point *old = *at;
        if (!bytes_equal(point_key(old), key)) continue;
        *at = old->hash_next;
        point_drop(r, old);
        break;
    }
    map_put(&r->points, hash, p);
}

/* The map's order is random in memory, so the points are prefetched in groups. */
static void points_clear(struct remote_rows *r)
{
    enum { GROUP = 32 };
    size_t at = 0, count;
    uint64_t hash;
    void *head[GROUP];
    do {
        for (count = 0; count < GROUP && map_next(&r->points, &at, &hash, &head[count]); count++)
            __builtin_prefetch(head[count], 1);
        for (size_t i = 0; i < count; i++)
            for (struct point *p = head[i], *next; p; p = next) {
                next = p->hash_next;
                point_drop(r, p);
            }
    } while (count == GROUP);
    map_deinit(&r->points);
}

/* ---- rows of ranges ---- */

static struct bytes row_key(const struct row *w)
{
    return bytes_of(w->data, w->key_size);
}

static struct bytes row_value(const struct row *w)
{
    return bytes_of(w->data + w->key_size, w->value_size);
}

/* Returns the index of the first row with a key >= `key`, or row_count if there is none. */
static size_t row_find(const struct remote_rows *r, struct bytes key)
{
    size_t a = 0, b = r->row_count;
    while (a < b) {
        size_t mid = a + (b - a) / 2;
        if (bytes_compare(row_key(&r->row[mid]), key) < 0)
            a = mid + 1;
        else
            b = mid;
    }
    return a;
}

static void row_set(struct remote_rows *r, size_t at, struct bytes key, struct bytes value)
{
    struct row w = {mem_alloc(key.size + value.size + 1), key.size, value.size};
    memcpy(w.data, key.data, key.size);
    memcpy(w.data + key.size, value.data, value.size);
    r->row[at] = w;
    r->bytes += sizeof w + key.size + value.size;
}

static void row_drop(struct remote_rows *r, struct row *w)
{
    r->bytes -= sizeof *w + w->key_size + w->value_size;
    mem_free(w->data);
}

/* Replaces the rows in [lo, hi) with space for `count` rows. Returns the index of the first. */
static size_t rows_replace(struct remote_rows *r, struct bytes lo, struct bytes hi, size_t count)
{
    size_t at = row_find(r, lo), end = row_find(r, hi);
    for (size_t i = at; i < end; i++) row_drop(r, &r->row[i]);
    r->row = splice(r->row, &r->row_count, &r->row_capacity, sizeof *r->row, at, end - at, count);
    return at;
}

/* ---- fetched ranges ---- */

/* Returns the index of the first range with hi >= `key`, or known_count if there is none. */
static size_t known_find(const struct remote_rows *r, struct bytes key)
{
    size_t a = 0, b = r->known_count;
    while (a < b) {
        size_t mid = a + (b - a) / 2;
        if (bytes_compare(buf_bytes(&r->known[mid].hi), key) < 0)
            a = mid + 1;
        else
            b = mid;
    }
    return a;
}

/* Returns the index of the first range with hi > `key`. */
static size_t known_after(const struct remote_rows *r, struct bytes key)
{
    size_t i = known_find(r, key);
    return i < r->known_count && bytes_equal(buf_bytes(&r->known[i].hi), key) ? i + 1 : i;
}

static bool known_begins_below(const struct remote_rows *r, size_t i, struct bytes key)
{
    return i < r->known_count && bytes_compare(buf_bytes(&r->known[i].lo), key) < 0;
}

/* Returns the range that contains `key`, or NULL. */
static const struct known_range *known_from(const struct remote_rows *r, struct bytes key)
{
    size_t i = known_after(r, key);
    if (i == r->known_count || bytes_compare(buf_bytes(&r->known[i].lo), key) > 0) return NULL;
    return &r->known[i];
}

/* Returns the range that contains the keys immediately below `key`, or NULL. */
static const struct known_range *known_below(const struct remote_rows *r, struct bytes key)
{
    size_t i = known_find(r, key);
    return known_begins_below(r, i, key) ? &r->known[i] : NULL;
}

static void known_drop(struct remote_rows *r, struct known_range *k)
{
    r->bytes -= sizeof *k + k->lo.size + k->hi.size;
    buf_deinit(&k->lo);
    buf_deinit(&k->hi);
}

/* Adds [lo, hi), merging it with all ranges that overlap or touch it. */
static void known_add(struct remote_rows *r, struct bytes lo, struct bytes hi)
{
    size_t at = known_find(r, lo), end = at;
    while (end < r->known_count && bytes_compare(buf_bytes(&r->known[end].lo), hi) <= 0) end++;
    if (at < end) {
        struct bytes first = buf_bytes(&r->known[at].lo), last = buf_bytes(&r->known[end - 1].hi);
        if (bytes_compare(first, lo) < 0) lo = first;
        if (bytes_compare(last, hi) > 0) hi = last;
    }
    struct known_range k = {buf_copy(lo), buf_copy(hi)};
    r->bytes += sizeof k + lo.size + hi.size;
    for (size_t i = at; i < end; i++) known_drop(r, &r->known[i]);
    r->known = splice(r->known, &r->known_count, &r->known_capacity, sizeof k, at, end - at, 1);
    r->known[at] = k;
}

/* ---- lifecycle ---- */

struct remote_rows *remote_rows_new(void)
{
    return mem_zalloc(sizeof(struct remote_rows));
}

void remote_rows_clear(struct remote_rows *r)
{
    points_clear(r);
    for (size_t i = 0; i < r->row_count; i++) row_drop(r, &r->row[i]);
    for (size_t i = 0; i < r->known_count; i++) known_drop(r, &r->known[i]);
    r->row_count = r->known_count = 0;
    ASSERT(r->bytes == 0);
}

void remote_rows_free(struct remote_rows *r)
{
    if (!r) return;
    remote_rows_clear(r);
    mem_free(r->row);
    mem_free(r->known);
    mem_free(r);
}

size_t remote_rows_bytes(const struct remote_rows *r)
{
    return r->bytes;
}

/* ---- decoding a fetch result ---- */

/* Reads `count` rows. Returns true if they are complete and their keys ascend within [lo, hi). */
static bool rows_valid(struct reader *in, struct bytes lo, struct bytes hi, uint32_t count)
{
    struct bytes last = {0};
    bool valid = !in->bad && bytes_compare(lo, hi) < 0;
    for (uint32_t i = 0; valid && i < count; i++) {
        struct bytes key = reader_blob(in);
        (void)reader_blob(in);
        bool above = i ? bytes_compare(key, last) > 0 : bytes_compare(key, lo) >= 0;
        valid = !in->bad && above && bytes_compare(key, hi) < 0;
        last = key;
    }
    return valid;
}

bool remote_rows_add(struct remote_rows *r, struct reader *in, bool keys)
{
    struct bytes lo = reader_blob(in), hi = reader_blob(in);
    uint32_t count = reader_u32(in);
    struct reader again = *in;
    /* This also bounds `count` by the size of the input. */
    if (!rows_valid(in, lo, hi, count)) return false;

    if (keys && is_point(lo, hi)) {
        struct bytes value = {0};
        /* The key equals `lo`. */
        if (count) {
            (void)reader_blob(&again);
            value = reader_blob(&again);
        }
        point_add(r, lo, count ? &value : NULL);
        return true;
    }
    size_t at = rows_replace(r, lo, hi, count);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes key = reader_blob(&again), value = reader_blob(&again);
        row_set(r, at + i, key, value);
    }
    known_add(r, lo, hi);
    return true;
}

/* ---- encoding a fetch result ---- */

struct collected {
    struct buf rows; /* The encoded rows, in the order in which they were visited. */
    struct buf last; /* The last key visited. */
    size_t *end;     /* The end offset of each row in `rows`. */
    size_t count, capacity, bytes_max;
};

static bool collect_row(void *ctx, struct bytes key, struct bytes value)
{
    struct collected *t = ctx;
    if (t->count && t->rows.size + key.size + value.size > t->bytes_max) return false;
    ARRAY_RESERVE(t->end, t->capacity, t->count + 1);
    buf_blob(&t->rows, key);
    buf_blob(&t->rows, value);
    t->end[t->count++] = t->rows.size;
    buf_clear(&t->last);
    buf_append_bytes(&t->last, key);
    return true;
}

static void collected_write(const struct collected *t, bool reverse, struct buf *out)
{
    ASSERT(t->count <= UINT32_MAX);
    buf_u32(out, (uint32_t)t->count);
    for (size_t i = 0; i < t->count; i++) {
        size_t at = reverse ? t->count - 1 - i : i, begin = at ? t->end[at - 1] : 0;
        buf_append(out, t->rows.data + begin, t->end[at] - begin);
    }
}

/* Returns the lowest key above `key`, borrowed from `out`. */
static struct bytes key_above(struct buf *out, struct bytes key)
{
    buf_append_bytes(out, key);
    buf_u8(out, 0);
    return buf_bytes(out);
}

static uint8_t *write_blob(uint8_t *at, struct bytes s)
{
    at = varint_write(at, s.size);
    if (s.size) memcpy(at, s.data, s.size);
    return at + s.size;
}

/* Encodes the range [key, key 0x00) in place, because a LOCK does this for each of its keys.
 * `value` is NULL if the key is absent. */
static void encode_point(struct bytes key, const struct bytes *value, struct buf *out)
{
    enum { OVERHEAD_MAX = 4 * 10 + 1 + 4 }; /* four lengths, the zero byte and the count */
    uint8_t *start = buf_reserve(out, 3 * key.size + (value ? value->size : 0) + OVERHEAD_MAX);
    uint8_t *at = varint_write(write_blob(start, key), key.size + 1);
    if (key.size) memcpy(at, key.data, key.size);
    at += key.size;
    *at++ = 0;
    memcpy(at, (uint8_t[4]){value != NULL}, 4);
    at += 4;
    if (value) at = write_blob(write_blob(at, key), *value);
    out->size += (size_t)(at - start);
}

/* An empty range (lo >= hi) is encoded unchanged, and remote_rows_add rejects it. */
static bool encode_range(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                         size_t bytes_max, struct buf *out)
{
    struct collected t = {.bytes_max = bytes_max};
    SCOPED_BUF end = {0};
    enum view_result result = view_range(v, lo, hi, reverse, collect_row, &t);
    /* collect_row stopped the scan, after at least one row. */
    bool truncated = result == VIEW_FOUND;
    if (truncated && reverse) lo = buf_bytes(&t.last);
    if (truncated && !reverse) hi = key_above(&end, buf_bytes(&t.last));
    if (result != VIEW_MISS) {
        buf_blob(out, lo);
        buf_blob(out, hi);
        collected_write(&t, reverse, out);
    }
    buf_deinit(&t.rows);
    buf_deinit(&t.last);
    mem_free(t.end);
    return result != VIEW_MISS;
}

bool remote_rows_encode(struct view *v, struct bytes lo, struct bytes hi, bool reverse,
                        size_t bytes_max, struct buf *out)
{
    struct bytes value;
    if (hi.size) return encode_range(v, lo, hi, reverse, bytes_max, out);
    enum view_result result = view_get(v, lo, &value);
    if (result != VIEW_MISS) encode_point(lo, result == VIEW_FOUND ? &value : NULL, out);
    return result != VIEW_MISS;
}

void remote_rows_encode_one(struct bytes key, struct bytes value, struct buf *out)
{
    encode_point(key, &value, out);
}

/* ---- the view source ---- */

/* An object that the transaction has created has a temporary id, whose top bit is set
 * (redis/internal/write_set.h). No group has its rows. Fetching them might never end, because a
 * command that runs again in the same view gives the object another id. */
static bool is_row_of_new_object(struct bytes key)
{
    return key.size >= KEYS_SUB_HEAD && key.data[2] == KEYS_SUB && be64_get(key.data + 3) >> 63;
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    const struct remote_rows *r = ctx;
    const struct point *p = point_find(r, key);
    *value = (struct bytes){0};
    if (p && p->found) *value = bytes_of(p->data + p->key_size, p->value_size);
    if (p) return p->found ? VIEW_FOUND : VIEW_ABSENT;
    if (!known_from(r, key)) return is_row_of_new_object(key) ? VIEW_ABSENT : VIEW_MISS;
    size_t at = row_find(r, key);
    if (at == r->row_count || !bytes_equal(row_key(&r->row[at]), key)) return VIEW_ABSENT;
    *value = row_value(&r->row[at]);
    return VIEW_FOUND;
}

static enum view_result range_ascending(const struct remote_rows *r, struct bytes lo,
                                        struct bytes hi, view_each *each, void *ctx)
{
    const struct known_range *k = known_from(r, lo);
    if (!k) return VIEW_MISS;
    bool whole = bytes_compare(buf_bytes(&k->hi), hi) >= 0;
    size_t end = row_find(r, whole ? hi : buf_bytes(&k->hi));
    for (size_t i = row_find(r, lo); i < end; i++)
        if (!each(ctx, row_key(&r->row[i]), row_value(&r->row[i]))) return VIEW_FOUND;
    return whole ? VIEW_ABSENT : VIEW_MISS;
}

static enum view_result range_descending(const struct remote_rows *r, struct bytes lo,
                                         struct bytes hi, view_each *each, void *ctx)
{
    const struct known_range *k = known_below(r, hi);
    if (!k) return VIEW_MISS;
    bool whole = bytes_compare(buf_bytes(&k->lo), lo) <= 0;
    size_t begin = row_find(r, whole ? lo : buf_bytes(&k->lo));
    for (size_t i = row_find(r, hi); i > begin; i--)
        if (!each(ctx, row_key(&r->row[i - 1]), row_value(&r->row[i - 1]))) return VIEW_FOUND;
    return whole ? VIEW_ABSENT : VIEW_MISS;
}

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    if (bytes_compare(lo, hi) >= 0) return VIEW_ABSENT;
    if (is_row_of_new_object(lo) && is_row_of_new_object(hi) &&
        be16_get(lo.data) == be16_get(hi.data))
        return VIEW_ABSENT;
    return (reverse ? range_descending : range_ascending)(ctx, lo, hi, each, each_ctx);
}

struct view_source remote_rows_source(struct remote_rows *r)
{
    return (struct view_source){source_get, source_range, r};
}

static void rewrite(struct buf *b, struct bytes s)
{
    buf_clear(b);
    buf_append_bytes(b, s);
}

static void missing_ascending(const struct remote_rows *r, struct buf *lo, struct buf *hi)
{
    size_t i = known_after(r, buf_bytes(lo));
    if (known_from(r, buf_bytes(lo))) rewrite(lo, buf_bytes(&r->known[i++].hi));
    if (known_begins_below(r, i, buf_bytes(hi))) rewrite(hi, buf_bytes(&r->known[i].lo));
}

static void missing_descending(const struct remote_rows *r, struct buf *lo, struct buf *hi)
{
    size_t i = known_find(r, buf_bytes(hi)); /* The range before index i ends below `hi`. */
    if (known_below(r, buf_bytes(hi))) rewrite(hi, buf_bytes(&r->known[i].lo));
    if (i > 0 && bytes_compare(buf_bytes(&r->known[i - 1].hi), buf_bytes(lo)) > 0)
        rewrite(lo, buf_bytes(&r->known[i - 1].hi));
}

/* Skips the fetched data at the start of the read, and ends at the next fetched range. */
void remote_rows_missing(const struct remote_rows *r, struct buf *lo, struct buf *hi, bool reverse)
{
    if (hi->size == 0) {
        if (point_find(r, buf_bytes(lo)) || known_from(r, buf_bytes(lo))) buf_clear(lo);
        return;
    }
    (reverse ? missing_descending : missing_ascending)(r, lo, hi);
    if (bytes_compare(buf_bytes(lo), buf_bytes(hi)) < 0) return;
    buf_clear(lo);
    buf_clear(hi);
}
