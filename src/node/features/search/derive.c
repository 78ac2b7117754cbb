/* Adds the index rows of changed keys to the evaluation that changed them. */
#include "node/features/search/search.h"
#include "redis/encoding/change.h"
#include "shard/key_layout.h"
#include "shard/lookahead.h"

#include <stdlib.h>

/* If indexing one evaluation would take longer than this, a backfill does it instead. The event
 * loop also has to log and apply the rows, and all of that must take much less than a lease. */
#define WORK_NS_MAX       100000000
#define SCRATCH_BYTES_MAX (1u << 20)

struct derivation {
    struct search_group *group;
    struct view *view;
    enum derive_mode mode;
    /* The limits on the size of the effects, with rows that add documents and with any rows. */
    size_t adding_bytes_max, bytes_max;
    const struct bytes *row; /* the distinct meta rows of the changed keys that an index covers */
    size_t count;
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
    if (may_be_document(old, value) && !MUTANT(index_ignores_old_type)) return false;
    if (!view_has_written(v, row)) return true;
    enum view_result now = view_get(v, row, &value);
    return !may_be_document(now, value);
}

/* An unfinished index may still have the rows of a key that is no longer a document. */
static bool concerns_an_index(const struct derivation *d, const struct key_change *c)
{
    bool covered = false;
    for (uint32_t i = 0; i < d->group->count; i++) {
        const struct search_index *x = &d->group->index[i];
        if (!covers(x, c->key)) continue;
        if (!x->schema || x->unfinished || MUTANT(index_reads_all_types)) return true;
        covered = true;
    }
    return covered && !is_other_type(d->view, c->row);
}

/* Copies the rows, because writes move the effects. */
static void list_changes(struct derivation *d)
{
    struct search_node *t = search_node_of(d->group->group->node);
    struct key_change c;
    buf_clear(&t->changed);
    buf_clear(&t->sorted);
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

/* Sets *adds if the key is a document of the index. */
static void refresh(struct index_rows *r, struct record_parts *parts, struct bytes row, bool *adds)
{
    struct object o = {.slot = be16_get(row.data), .key = keys_suffix(row, KEYS_META_HEAD)};
    struct bytes value;
    bool exists = false;
    if (view_get(r->view, row, &value) == VIEW_FOUND && !object_decode(row, value, &o))
        o.type = OBJECT_NONE;
    if (!r->view->missed) (void)rows_refresh(r, &o, parts, &exists);
    *adds |= exists;
}

static uint32_t changed_blocks(const struct derivation *d, const struct search_index *x)
{
    uint32_t blocks = ANCHOR_NO_BLOCKS;
    for (size_t i = 0; i < d->count && !(blocks && MUTANT(index_defers_one_block)); i++)
        if (covers(x, keys_suffix(d->row[i], KEYS_META_HEAD)))
            blocks |= anchor_block_of(be16_get(d->row[i].data));
    return blocks;
}

/* Searches then wait until a backfill has found the changes. */
static void defer(const struct derivation *d, struct search_index *x, struct view_mark before)
{
    struct group *g = d->group->group;
    view_rewind(d->view, before);
    if (d->mode == DERIVE_PREVIEW || MUTANT(index_overflows_silently) ||
        !anchors_begin(search_rows(g->node, x, d->view), changed_blocks(d, x)))
        return;
    bool was_ready = x->schema && !x->unfinished;
    backfill_restart(d->group, x);
    search_node_of(g->node)->restarts++;
    if (!was_ready) return;
    node_log(g->node, LOG_LEVEL_WARN,
             "group %u: a write changed too much to be indexed at once; searches wait until the "
             "index with id %u has checked the keys in nearby slots",
             g->id, x->id);
}

/* Deletions are never refused, and neither is a write for the sake of a dropped index. */
static void update_index(const struct derivation *d, struct search_index *x, uint64_t work_max)
{
    struct node *n = d->group->group->node;
    struct view *v = d->view;
    struct view_mark before = view_mark(v);
    struct lookahead ahead = {0};
    bool adds = false, may_refuse = d->mode != DERIVE_MUST_SUCCEED && !x->dropped_ms;
    v->work_max = work_max;
    for (size_t i = 0; i < d->count && lookahead_continue(v, &ahead); i++) {
        if (!covers(x, keys_suffix(d->row[i], KEYS_META_HEAD))) continue;
        if (x->schema) refresh(search_rows(n, x, v), &search_node_of(n)->parts, d->row[i], &adds);
        if (adds && may_refuse && effects_bytes(v) > d->adding_bytes_max)
            view_refuse(v, VIEW_EFFECTS_TOO_LARGE);
        if (!x->schema || effects_bytes(v) > d->bytes_max) view_refuse(v, VIEW_LONG_RUNNING);
    }
    lookahead_end(v, &ahead);
    v->work_max = UINT64_MAX;
    if (v->refused && !(may_refuse && v->refused == VIEW_EFFECTS_TOO_LARGE)) defer(d, x, before);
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
    if (!written && (!(v->cleared_dbs & 1) || MUTANT(flush_keeps_indexes))) return false;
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
    if (t->rows.old.capacity + t->rows.forward.capacity + t->parts.record.capacity +
            t->parts.occurrences.capacity + t->parts.terms.capacity <=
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
    size_t used = effects_bytes(v), lifted = used + 2 * ROWS_DOCUMENT_BYTES_MAX;
    struct derivation d = {s, v, mode, used + room_bytes, used + room_bytes};
    uint64_t work_max = v->work + WORK_NS_MAX;
    SCOPED_BUF row = {0};
    struct catalog after;
    struct catalog_entry e;
    if (lifted > d.bytes_max && lifted <= SHARD_EFFECTS_MAX) d.bytes_max = lifted;
    v->effects_max = SIZE_MAX;
    bool changed = change_catalog(v, &row) && catalog_decode(buf_bytes(&row), &after);
    if (!search_is_standby(g)) list_changes(&d);
    for (struct search_index *x = s->index; x < s->index + s->count && !v->missed; x++) {
        if (changed && !catalog_find_id(&after, x->id, &e))
            (void)(MUTANT(drop_keeps_rows) || anchors_trash(search_rows(g->node, x, v)));
        else if (d.count && !(x->dropped_ms && MUTANT(dropped_index_not_maintained)))
            update_index(&d, x, work_max);
    }
    trim_scratch(search_node_of(g->node));
}
