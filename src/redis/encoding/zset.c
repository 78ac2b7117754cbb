#include "redis/encoding/zset.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "shard/lookahead.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdlib.h>

#define SIGN ((uint64_t)1 << 63)

/* ---- scores ---- */

bool zset_score_parse(struct bytes text, double *score)
{
    char copy[ZSET_SCORE_TEXT_MAX + 1], *end;
    int64_t whole;
    /* Most scores are integers, for which strtod is slow. The conversion rounds as strtod does. */
    if (bytes_to_i64(text, &whole)) {
        *score = (double)whole;
        return true;
    }
    if (text.size == 0 || text.size >= sizeof copy || isspace(text.data[0])) return false;
    memcpy(copy, text.data, text.size);
    copy[text.size] = 0;
    errno = 0;
    double v = strtod(copy, &end);
    if (end != copy + text.size || isnan(v)) return false;
    /* "inf" is valid, but 1e400 is not */
    if (errno == ERANGE && (isinf(v) || v == 0)) return false;
    *score = v;
    return true;
}

bool zset_score_argument(struct bytes text, double *score, const char *error, struct reply *out)
{
    if (zset_score_parse(text, score)) return true;
    reply_relay(out, text.size > ZSET_SCORE_TEXT_MAX ? FAILURE_LIMIT : FAILURE_OWN,
                bytes_str(error));
    return false;
}

uint64_t zset_order(double score)
{
    uint64_t bits = 0;
    ASSERT(!isnan(score));
    if (score != 0) memcpy(&bits, &score, sizeof bits);
    return bits & SIGN ? ~bits : bits | SIGN;
}

static double score_get(const uint8_t *written)
{
    double score;
    uint64_t order = be64_get(written), bits = order & SIGN ? order ^ SIGN : ~order;
    memcpy(&score, &bits, sizeof score);
    return score;
}

struct zset_entry zset_at(const struct counted_map_cursor *p)
{
    return (struct zset_entry){score_get(p->key.data), collection_member(p->key)};
}

struct zset_entry zset_at_hash(const struct counted_map_cursor *p)
{
    return (struct zset_entry){score_get(p->value.data), collection_member(p->key)};
}

int zset_compare(const void *a, const void *b)
{
    const struct zset_entry *x = a, *y = b;
    if (x->score != y->score) return x->score < y->score ? -1 : 1;
    return bytes_compare(x->member, y->member);
}

/* ---- map keys, built on the stack if they are short ---- */

struct entry_key {
    struct buf buf;
    uint8_t stack[128];
};

static struct bytes key_init(struct entry_key *k, uint64_t order, struct bytes member)
{
    size_t size = COLLECTION_PREFIX_SIZE + member.size;
    k->buf = size <= sizeof k->stack ? (struct buf){k->stack, 0, sizeof k->stack} : (struct buf){0};
    be64_put(buf_reserve(&k->buf, size), order);
    k->buf.size = COLLECTION_PREFIX_SIZE;
    buf_append_bytes(&k->buf, member);
    return buf_bytes(&k->buf);
}

static void key_deinit(struct entry_key *k)
{
    if (k->buf.data != k->stack) buf_deinit(&k->buf);
}

static bool find(struct counted_map *e, uint64_t order, struct bytes member,
                 struct counted_map_cursor *p)
{
    struct entry_key k;
    bool found = counted_map_find(e, key_init(&k, order, member), p);
    key_deinit(&k);
    return found;
}

static bool insert(struct counted_map *e, struct counted_map_cursor *p, uint64_t order,
                   struct bytes member, struct bytes value)
{
    struct entry_key k;
    bool ok = counted_map_insert(e, p, key_init(&k, order, member), value);
    key_deinit(&k);
    return ok;
}

static bool append(struct counted_map *e, struct counted_map_cursor *p, uint64_t order,
                   struct bytes member, struct bytes value)
{
    struct entry_key k;
    bool ok = counted_map_append(e, p, key_init(&k, order, member), value);
    key_deinit(&k);
    return ok;
}

/* ---- reading ---- */

bool zset_find_plain(struct collection *c, struct bytes member)
{
    struct counted_map_cursor p;
    return find(&c->map[0], hash64(member, 0), member, &p);
}

bool zset_lookup(struct collection *c, struct bytes member, struct zset_found *f)
{
    struct counted_map_cursor *p = &f->cursor;
    if (c->map[1].count) {
        f->exists = find(&c->map[1], hash64(member, 0), member, p);
        if (f->exists) f->score = zset_at_hash(p).score;
        return f->exists;
    }
    f->exists = c->map[0].count && counted_map_at(&c->map[0], 0, p);
    while (f->exists && !bytes_equal(collection_member(p->key), member))
        f->exists = counted_map_next(&c->map[0], p);
    if (f->exists) f->score = zset_at(p).score;
    return f->exists;
}

bool zset_find(struct collection *c, struct bytes member, double *score)
{
    struct zset_found f;
    if (!zset_lookup(c, member, &f)) return false;
    *score = f.score;
    return true;
}

bool zset_rank(struct collection *c, const struct zset_entry *entry, uint64_t *rank)
{
    struct counted_map_cursor p;
    bool found = find(&c->map[0], zset_order(entry->score), entry->member, &p);
    *rank = p.rank;
    return found;
}

void zset_read_ahead(struct collection *c, uint64_t from, uint64_t count)
{
    struct view *v = c->rows.view;
    struct counted_map_cursor p;
    struct lookahead l = {0};
    double score;
    if (!v->missed || !c->map[1].count) return;
    for (uint64_t i = 0; i < count && lookahead_continue(v, &l); i++)
        if (counted_map_at(&c->map[0], from + i, &p))
            (void)zset_find(c, collection_member(p.key), &score);
    lookahead_end(v, &l);
}

/* ---- the index by member ---- */

struct hashed {
    uint64_t hash;
    const struct zset_entry *entry;
};

static int by_hash(const void *a, const void *b)
{
    const struct hashed *x = a, *y = b;
    if (x->hash != y->hash) return x->hash < y->hash ? -1 : 1;
    return bytes_compare(x->entry->member, y->entry->member);
}

/* Fills the empty map[1]. The members are appended in hash order, so that its runs end up full. */
static bool index_fill(struct collection *c, const struct zset_entry *entries, size_t count)
{
    struct counted_map *e = &c->map[1];
    struct counted_map_cursor p;
    uint8_t score[8];
    bool ok = true;
    if (!view_sorts(e->rows->view, count)) return false;
    if (!view_allocates(e->rows->view, count * sizeof(struct hashed))) return false;
    struct hashed *all = mem_alloc(count * sizeof *all);
    for (size_t i = 0; i < count; i++)
        all[i] = (struct hashed){hash64(entries[i].member, 0), &entries[i]};
    qsort(all, count, sizeof *all, by_hash);
    (void)counted_map_at(e, e->count, &p);
    for (size_t i = 0; i < count && ok; i++) {
        be64_put(score, zset_order(all[i].entry->score));
        ok = append(e, &p, all[i].hash, all[i].entry->member, bytes_of(score, sizeof score));
    }
    mem_free(all);
    return ok;
}

/* Builds the index from map[0]. The borrowed members stay valid, because only map[1] changes. */
static bool index_build(struct collection *c)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    struct zset_entry *entries = mem_alloc(e->count * sizeof *entries);
    size_t n = 0;
    for (bool more = counted_map_at(e, 0, &p); more; more = counted_map_next(e, &p))
        entries[n++] = zset_at(&p);
    bool ok = !e->rows->view->missed && index_fill(c, entries, n);
    mem_free(entries);
    return ok;
}

/* Restores invariant Z2 after map[0] has changed. */
static bool index_maintain(struct collection *c)
{
    struct counted_map *all = &c->map[0], *index = &c->map[1];
    if (all->depth && !index->count) return index_build(c);
    if (!all->depth && all->root.size <= ZSET_UNINDEXED_BYTES)
        return counted_map_remove(index, 0, index->count);
    return true;
}

/* `f` is the result of zset_lookup for the member. */
static bool index_put(struct collection *c, const struct zset_entry *entry, struct zset_found *f)
{
    struct counted_map *e = &c->map[1];
    uint8_t written[8];
    be64_put(written, zset_order(entry->score));
    struct bytes score = bytes_of(written, sizeof written);
    if (f->exists) return counted_map_replace(e, &f->cursor, score);
    return insert(e, &f->cursor, hash64(entry->member, 0), entry->member, score);
}

static bool index_remove(struct collection *c, struct bytes member)
{
    struct counted_map_cursor p;
    return find(&c->map[1], hash64(member, 0), member, &p) && counted_map_remove_at(&c->map[1], &p);
}

/* ---- modification ---- */

static bool order_add(struct collection *c, const struct zset_entry *entry)
{
    struct counted_map_cursor p;
    uint64_t order = zset_order(entry->score);
    return !find(&c->map[0], order, entry->member, &p) &&
           insert(&c->map[0], &p, order, entry->member, (struct bytes){0});
}

static bool order_remove(struct collection *c, const struct zset_entry *entry)
{
    struct counted_map_cursor p;
    return find(&c->map[0], zset_order(entry->score), entry->member, &p) &&
           counted_map_remove_at(&c->map[0], &p);
}

bool zset_put(struct collection *c, const struct zset_entry *entry, struct zset_found *f)
{
    REDO(c->redo, "ZADD", REDO_SCORE(entry->score + 0.0), entry->member);
    if (c->map[1].count && !index_put(c, entry, f)) return false;
    if (f->exists && !order_remove(c, &(struct zset_entry){f->score, entry->member})) return false;
    return order_add(c, entry) && index_maintain(c);
}

bool zset_remove(struct collection *c, const struct zset_entry *entry)
{
    REDO(c->redo, "ZREM", entry->member);
    if (c->map[1].count && !index_remove(c, entry->member)) return false;
    return order_remove(c, entry) && index_maintain(c);
}

/* Removes a large range by writing the remaining entries as a new object and discarding the old one
 * as a whole. This must be the first change to the collection. */
static bool remove_most(struct collection *c, uint64_t from, uint64_t count)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    ASSERT(!c->rows.changed.count && !e->copy.data);
    if (!view_allocates(e->rows->view, (e->count - count) * sizeof(struct zset_entry)))
        return false;
    struct zset_entry *entries = mem_alloc((e->count - count + 1) * sizeof *entries);
    size_t n = 0;
    bool more = counted_map_at(e, from ? 0 : count, &p);
    while (more) {
        entries[n++] = zset_at(&p);
        more = p.rank + 1 == from ? counted_map_at(e, from + count, &p) : counted_map_next(e, &p);
    }
    bool ok = !e->rows->view->missed;
    if (ok) {
        for (unsigned i = 0; i < COLLECTION_MAPS; i++)
            c->map[i] = (struct counted_map){.rows = &c->rows};
        c->rows.objid = c->rows.last_id = 0;
        notify_record(c->rows.view, EVENT_WROTE, c->o.key);
        c->replaces = true;
        ok = zset_fill(c, entries, n);
    }
    mem_free(entries);
    return ok;
}

bool zset_remove_ranks(struct collection *c, uint64_t from, uint64_t count)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    SCOPED_BUF members = {0};
    if (!count) return true;
    if (e->rows->view->missed) return false;
    zset_prefetch_hint(c, count);
    if (count > e->count / 2) return remove_most(c, from, count);
    REDO(c->redo, "ZREMRANGEBYRANK", REDO_NUMBER(from), REDO_NUMBER(from + count - 1));
    bool more = c->map[1].count && counted_map_at(e, from, &p);
    for (uint64_t n = count; more && n; more = counted_map_next(e, &p), n--)
        if (view_allocates(e->rows->view, p.key.size)) buf_blob(&members, collection_member(p.key));
    struct reader r = reader_of(buf_bytes(&members));
    bool ok = !e->rows->view->missed && counted_map_remove(e, from, count);
    struct lookahead l = {0};
    double score;
    while (ok && reader_remaining(&r)) ok = index_remove(c, reader_blob(&r));
    while (reader_remaining(&r) && c->map[1].count && lookahead_continue(c->rows.view, &l))
        (void)zset_find(c, reader_blob(&r), &score);
    lookahead_end(c->rows.view, &l);
    return ok && index_maintain(c);
}

bool zset_fill(struct collection *c, const struct zset_entry *entries, size_t count)
{
    struct counted_map *e = &c->map[0];
    struct counted_map_cursor p;
    ASSERT(!e->count);
    (void)counted_map_at(e, 0, &p);
    for (size_t i = 0; i < count; i++)
        if (!append(e, &p, zset_order(entries[i].score), entries[i].member, (struct bytes){0}))
            return false;
    return !e->depth || index_fill(c, entries, count);
}

bool zset_store(struct view *v, const struct object *o, const struct zset_entry *entries,
                size_t count)
{
    struct collection c;
    collection_new(v, o, OBJECT_ZSET, &c);
    bool ok = zset_fill(&c, entries, count);
    collection_end(&c);
    return ok;
}

/* ---- invariant checks ---- */

bool zset_is_valid(struct collection *c)
{
    struct counted_map *e = &c->map[0], *index = &c->map[1];
    struct counted_map_cursor p;
    double score;
    if (index->count && index->count != e->count) return false; /* Z1 */
    if (e->depth ? !index->count : e->root.size <= ZSET_UNINDEXED_BYTES && index->count)
        return false; /* Z2 */
    for (bool more = e->count && counted_map_at(e, 0, &p); more; more = counted_map_next(e, &p)) {
        struct zset_entry x = zset_at(&p);
        if (!zset_find(c, x.member, &score) || score != x.score) return false;
    }
    return true;
}

/* ---- replies ---- */

void zset_reply_head(struct reply *out, uint64_t count, bool scores)
{
    reply_array(out, scores && out->version < 3 ? 2 * count : count);
}

void zset_reply(struct reply *out, const struct zset_entry *entry, bool scores)
{
    if (scores && out->version >= 3) reply_array(out, 2);
    reply_bulk(out, entry->member);
    if (scores) reply_double(out, (long double)entry->score);
}
