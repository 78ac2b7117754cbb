/* Adds the index rows of changed keys to the evaluation that changed them. Once that has taken
 * some milliseconds, the remaining keys are deferred (ext/search/anchor.h). */
#include "ext/search/node/search.h"
#include "redis/encoding/change.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"

#include <stdlib.h>

/* If even deferring the keys would take longer than this, a backfill finds them instead. The event
 * loop also has to log and apply the rows, and all of that must take much less than a lease. */
#define WORK_NS_MAX       100000000
#define SPARE_BYTES       (1u << 20) /* beyond the limit on effects, for a write that must succeed */
#define SCRATCH_BYTES_MAX (1u << 20)
/* A write of so many keys is not repeated to read the index rows of deleted ones from the disk. */
#define PURGE_KEYS_MIN 64
/* A smaller document is too large only if many JSON paths select the same values. */
#define CHECKED_BYTES_MIN (8u << 10)

/* The values that view.work and the size of the effects may reach. */
struct allowance {
    uint64_t work;
    size_t bytes;
};

struct derivation {
    struct search_group *group;
    struct view *view;
    enum derive_mode mode;
    struct allowance indexing, deferring;
    size_t adding_bytes_max; /* beyond this, a write that leaves documents is refused */
    bool defers;             /* `indexing` is used up */
    const struct bytes *row; /* the distinct meta rows of the changed keys that an index covers */
    size_t count;
};

/* An element of search_group.prefixes, which are in ascending order. */
struct prefix {
    struct bytes text;
    uint32_t index;  /* the position in search_group.index */
    int32_t shorter; /* the last earlier element whose text begins this one; -1 if there is none */
};

struct index_rows *search_rows(struct node *n, const struct search_index *x, struct view *v)
{
    struct index_rows *r = &search_node_of(n)->rows;
    r->view = v;
    r->schema = x->schema;
    r->id = x->id;
    r->fingerprint = x->fingerprint;
    return r;
}

static size_t effects_bytes(const struct view *v)
{
    return v->effects.size - v->overwritten;
}

/* ---- the changed keys ---- */

static bool covers(const struct search_index *x, struct bytes key)
{
    return !x->schema || schema_covers(x->schema, key);
}

static int compare_rows(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static int compare_prefixes(const void *a, const void *b)
{
    const struct prefix *x = a, *y = b;
    int order = bytes_compare(x->text, y->text);
    return order ? order : (x->index > y->index) - (x->index < y->index);
}

/* Returns the last element up to `at` that begins `key`, if none of them is above `key`. */
static int32_t find_prefix(const struct prefix *p, int32_t at, struct bytes key)
{
    while (at >= 0 && (p[at].text.size > key.size ||
                       !bytes_equal(p[at].text, bytes_of(key.data, p[at].text.size))))
        at = p[at].shorter;
    return at;
}

void search_sort_prefixes(struct search_group *s)
{
    buf_clear(&s->prefixes);
    for (uint32_t i = 0; i < s->count; i++) {
        const struct schema *schema = s->index[i].schema;
        for (struct reader r = reader_of(schema ? schema->prefixes : BYTES("\0"));
             reader_remaining(&r);)
            buf_append(&s->prefixes, &(struct prefix){reader_blob(&r), i}, sizeof(struct prefix));
    }
    struct prefix *p = (struct prefix *)s->prefixes.data;
    size_t count = s->prefixes.size / sizeof *p;
    qsort(p, count, sizeof *p, compare_prefixes);
    for (int32_t i = 0; i < (int32_t)count; i++) p[i].shorter = find_prefix(p, i - 1, p[i].text);
}

/* Returns the longest prefix that begins the key, or -1. The others follow through `shorter`. */
static int32_t longest_prefix(const struct search_group *s, struct bytes key)
{
    const struct prefix *p = (const void *)s->prefixes.data;
    int32_t lo = 0, hi = (int32_t)(s->prefixes.size / sizeof *p);
    while (lo < hi) {
        int32_t middle = (lo + hi) / 2;
        bytes_compare(p[middle].text, key) <= 0 ? (lo = middle + 1) : (hi = middle);
    }
    return find_prefix(p, lo - 1, key);
}

bool search_delays_lock(struct group *g, uint8_t db, struct bytes key)
{
    const struct search_group *s = search_group_of(g);
    const struct prefix *p = (const void *)s->prefixes.data;
    if (db || search_is_loading(g)) return false;
    for (int32_t i = longest_prefix(s, key); i >= 0; i = p[i].shorter) {
        const struct search_index *x = &s->index[p[i].index];
        /* The transaction would refill the queue before the split finds it empty. */
        if (x->delays_split && g->node->now < s->draining_until) return true;
        if (usage_queue_load(s, x) != QUEUE_SHORT) return true;
    }
    return false;
}

static bool may_be_document(enum view_result found, struct bytes meta_value)
{
    struct object o;
    if (found != VIEW_FOUND) return found == VIEW_MISS;
    return !object_decode_value(meta_value, &o) || o.type == OBJECT_HASH || o.type == OBJECT_JSON;
}

/* Returns true if the key is a document neither before nor after the evaluation. Its meta row is in
 * memory, whereas a search for its forward row would read the storage engine. */
static bool is_other_type(struct view *v, struct bytes row)
{
    struct bytes value = {0};
    enum view_result old = view_peek_source(v, row, &value);
    if (may_be_document(old, value)) return false;
    if (!view_has_written(v, row)) return true;
    enum view_result now = view_get(v, row, &value);
    return !may_be_document(now, value);
}

/* Marks the indexes that the change concerns in search_node.concerned, which has a byte for each.
 * An unfinished index may still have the rows of a key that is no longer a document. */
static bool concerns_an_index(const struct derivation *d, const struct key_change *c)
{
    const struct search_group *s = d->group;
    const struct prefix *p = (const void *)s->prefixes.data;
    int32_t longest = longest_prefix(s, c->key);
    bool concerns = false;
    if (longest < 0) return false;
    for (int32_t i = longest; i >= 0; i = p[i].shorter)
        concerns |= !s->index[p[i].index].schema || s->index[p[i].index].unfinished;
    if (!concerns && is_other_type(d->view, c->row)) return false;
    for (int32_t i = longest; i >= 0; i = p[i].shorter)
        search_node_of(s->group->node)->concerned.data[p[i].index] = true;
    return true;
}

/* Copies the rows, because writes move the effects. */
static void list_changes(struct derivation *d)
{
    struct search_node *t = search_node_of(d->group->group->node);
    struct key_change c;
    buf_clear(&t->changed);
    buf_clear(&t->sorted);
    memset(buf_reserve(&t->concerned, d->group->count), 0, d->group->count);
    for (struct changes list = changes_of(buf_bytes(&d->view->effects)); changes_next(&list, &c);)
        if (c.kind != CHANGE_WIPED && !c.db && concerns_an_index(d, &c))
            buf_blob(&t->changed, c.row);
    for (struct reader r = reader_of(buf_bytes(&t->changed)); reader_remaining(&r);) {
        struct bytes row = reader_blob(&r);
        buf_append(&t->sorted, &row, sizeof row);
    }
    struct bytes *row = (struct bytes *)t->sorted.data;
    size_t count = t->sorted.size / sizeof *row;
    if (count > 1) qsort(row, count, sizeof *row, compare_rows);
    for (size_t i = 0; i < count; i++)
        if (!d->count || !bytes_equal(row[i], row[d->count - 1])) row[d->count++] = row[i];
    d->row = row;
}

/* ---- one index ---- */

static struct object read_object(struct view *v, struct bytes row)
{
    struct object o = {.slot = be16_get(row.data), .key = keys_suffix(row, KEYS_META_HEAD)};
    struct bytes value;
    if (view_get(v, row, &value) == VIEW_FOUND && !object_decode(row, value, &o))
        o.type = OBJECT_NONE;
    return o;
}

/* Returns false, and writes nothing, if the key must be deferred. */
static bool refresh(struct derivation *d, struct index_rows *r, const struct object *o,
                    bool may_refuse)
{
    struct view *v = d->view;
    struct view_mark before = view_mark(v);
    if (d->defers) return false;
    v->work_max = d->indexing.work;
    enum rows_outcome outcome = rows_refresh(r, o, &search_node_of(d->group->group->node)->parts);
    v->work_max = d->deferring.work;
    bool is_cold_purge = v->missed && !v->refused && !v->miss.ahead.active &&
                         o->type == OBJECT_NONE && d->count >= PURGE_KEYS_MIN;
    d->defers =
        is_cold_purge || v->refused == VIEW_LONG_RUNNING || effects_bytes(v) > d->indexing.bytes;
    if (d->defers)
        view_rewind(v, before);
    else if (outcome == ROWS_TOO_LARGE && may_refuse)
        view_refuse(v, VIEW_DOCUMENT_TOO_LARGE);
    return !d->defers && outcome != ROWS_BUSY;
}

/* The size is checked now, because the write cannot be refused once a page finds it too large. */
static void defer(struct derivation *d, struct index_rows *r, const struct object *o,
                  bool may_refuse)
{
    struct record_parts *parts = &search_node_of(d->group->group->node)->parts;
    if (may_refuse && o->live_bytes >= CHECKED_BYTES_MIN && rows_becomes_too_large(r, o, parts))
        view_refuse(d->view, VIEW_DOCUMENT_TOO_LARGE);
    else if (!d->view->missed)
        (void)rows_defer(r, o);
}

/* Returns true if the key is a document. The object borrows its value from the effects, so it is
 * read again after a rewind. */
static bool update_key(struct derivation *d, struct index_rows *r, struct bytes row,
                       bool may_refuse)
{
    struct object o = read_object(d->view, row);
    bool is_document = o.type == OBJECT_HASH || o.type == OBJECT_JSON;
    if (d->view->missed || refresh(d, r, &o, may_refuse)) return is_document;
    o = read_object(d->view, row);
    if (!d->view->missed) defer(d, r, &o, may_refuse);
    return is_document;
}

static uint32_t changed_blocks(const struct derivation *d, const struct search_index *x)
{
    uint32_t blocks = ANCHOR_NO_BLOCKS;
    for (size_t i = 0; i < d->count; i++)
        if (covers(x, keys_suffix(d->row[i], KEYS_META_HEAD)))
            blocks |= anchor_block_of(be16_get(d->row[i].data));
    return blocks;
}

/* Searches then wait until a backfill has found the changes. */
static void restart(const struct derivation *d, struct search_index *x, struct view_mark before)
{
    struct group *g = d->group->group;
    view_rewind(d->view, before);
    if (d->mode == DERIVE_PREVIEW ||
        !anchors_begin(search_rows(g->node, x, d->view), changed_blocks(d, x)))
        return;
    bool was_ready = x->schema && !x->backfilling;
    backfill_restart(d->group, x);
    search_node_of(g->node)->restarts++;
    if (!was_ready || search_is_loading(g)) return;
    node_log(g->node, LOG_LEVEL_WARN,
             "group %u: a write changed too many keys to record them; searches wait until the "
             "index with id %u has checked the keys in nearby slots",
             g->id, x->id);
}

/* Deletions and a standby's steps are never refused, and neither is a write for the sake of a
 * dropped index. */
static void update_index(struct derivation *d, struct search_index *x)
{
    struct view *v = d->view;
    struct view_mark before = view_mark(v);
    struct lookahead ahead = {0};
    bool adds = false, may_refuse = d->mode != DERIVE_MUST_SUCCEED && !x->dropped_ms &&
                                    !(shard_follow_epoch(d->group->group->shard) & FOLLOW_STANDBY);
    if (search_is_loading(d->group->group)) return restart(d, x, before);
    v->work_max = d->deferring.work;
    for (size_t i = 0; i < d->count && lookahead_continue(v, &ahead); i++) {
        if (!covers(x, keys_suffix(d->row[i], KEYS_META_HEAD))) continue;
        if (x->schema)
            adds |= update_key(d, search_rows(d->group->group->node, x, v), d->row[i], may_refuse);
        if (adds && may_refuse && effects_bytes(v) > d->adding_bytes_max)
            view_refuse(v, VIEW_EFFECTS_TOO_LARGE);
        if (!x->schema || effects_bytes(v) > d->deferring.bytes) view_refuse(v, VIEW_LONG_RUNNING);
    }
    lookahead_end(v, &ahead);
    v->work_max = UINT64_MAX;
    if (v->refused == VIEW_LONG_RUNNING && adds && may_refuse) v->refused = VIEW_EFFECTS_TOO_LARGE;
    bool fails = v->refused == VIEW_EFFECTS_TOO_LARGE || v->refused == VIEW_DOCUMENT_TOO_LARGE;
    if (v->refused && !(may_refuse && fails)) restart(d, x, before);
}

/* ---- the catalog ---- */

/* Replaces `row` with the catalog after the evaluation. Returns false if that is unchanged. A
 * transaction that writes the catalog has already applied its own flushes to it. */
static bool change_catalog(struct view *v, struct buf *row)
{
    uint8_t key_bytes[] = {0, 0, KEYS_INDEX_CATALOG};
    struct bytes key = bytes_of(key_bytes, sizeof key_bytes), value;
    be16_put(key_bytes, v->slot_lo);
    bool written = view_has_written(v, key);
    if (!written && !(v->cleared_dbs & 1)) return false;
    if (view_get(v, key, &value) == VIEW_MISS) return false;
    if (written) {
        buf_append_bytes(row, value);
        return true;
    }
    catalog_drop_all(value, row);
    view_put(v, key, buf_bytes(row));
    return true;
}

static void trim_scratch(struct search_node *t)
{
    if (t->changed.capacity > SCRATCH_BYTES_MAX) {
        buf_deinit(&t->changed);
        buf_deinit(&t->sorted);
    }
    if (t->rows.writes[1][0].capacity + t->rows.writes[1][1].capacity + t->parts.record.capacity +
            t->parts.occurrences.capacity + t->parts.values.capacity <=
        SCRATCH_BYTES_MAX)
        return;
    rows_close(&t->rows);
    record_parts_deinit(&t->parts);
    t->parts = (struct record_parts){0};
}

/* An index that the evaluation creates has no rows yet, so its backfill finds the changed keys. */
void search_derive(struct group *g, struct view *v, enum derive_mode mode, size_t room_bytes)
{
    struct search_group *s = search_group_of(g);
    size_t used = effects_bytes(v), lifted = used + SPARE_BYTES;
    struct derivation d = {s,
                           v,
                           mode,
                           {v->work + g->node->config.inline_write_ns / 2, used + room_bytes / 2},
                           {v->work + WORK_NS_MAX, used + room_bytes},
                           used + room_bytes};
    SCOPED_BUF row = {0};
    struct catalog after;
    struct catalog_entry e = {0};
    if (lifted > d.deferring.bytes && lifted <= SHARD_EFFECTS_MAX) d.deferring.bytes = lifted;
    v->effects_max = SIZE_MAX;
    bool changed = change_catalog(v, &row) && catalog_decode(buf_bytes(&row), &after);
    list_changes(&d);
    enum queue_load too_long = s->commits ? QUEUE_DELAYS_COMMITS : QUEUE_DELAYS_WRITERS;
    const uint8_t *concerned = search_node_of(g->node)->concerned.data;
    for (uint32_t i = 0;
         i < s->count && d.count && mode != DERIVE_MUST_SUCCEED && !search_is_loading(g); i++)
        if (concerned[i] && usage_queue_load(s, &s->index[i]) >= too_long)
            view_refuse_delayed(v, 0);
    struct reader kept = reader_of(changed ? after.entries : BYTES(""));
    for (uint32_t i = 0; i < s->count && (changed || d.count) && !v->missed; i++) {
        struct search_index *x = &s->index[i];
        while (e.id < x->id && catalog_next(&kept, &e)) continue;
        if (changed && e.id != x->id)
            (void)(anchors_trash(search_rows(g->node, x, v)));
        else if (d.count && concerned[i])
            update_index(&d, x);
    }
    trim_scratch(search_node_of(g->node));
}
