/* The request of SCATTER_INFO is the index's id:4, an enum state_request:1, and the keys that the
 * counts must leave out, as blobs. The answer has the counts as varints, and then the blobs. */
#include "ext/search/index_state.h"

#include "ext/search/manage.h"
#include "ring/slot.h"

/* One transaction of FT.DROPINDEX DD takes this many documents from a group that has all slots, and
 * at least the minimum from each group. */
#define DELETE_KEYS_MAX  1024
#define DELETE_KEYS_MIN  128
#define DELETE_BYTES_MAX (128u << 10) /* of keys and records */
/* A listing of keys skips the rows that earlier transactions have deleted. The view cannot count
 * those, so this estimate moves the listing to a pool thread. */
#define LISTING_NS 20000000

/* ---- in each group ---- */

struct listing {
    struct index_rows rows;
    struct doc_set stale, unindexed;
    struct buf blobs;
    bool lists_keys;
    size_t keys_max, bytes;
};

static bool list_key(struct listing *l, struct bytes key, struct bytes record)
{
    if (!l->lists_keys || !l->keys_max || l->bytes >= DELETE_BYTES_MAX) return false;
    buf_blob(&l->blobs, key);
    l->bytes += key.size + record.size;
    l->keys_max--;
    return true;
}

static bool list_failure(struct listing *l, struct bytes key, struct bytes cause)
{
    if (l->lists_keys || l->blobs.size) return false;
    buf_blob(&l->blobs, key);
    buf_blob(&l->blobs, cause);
    return false;
}

static bool list_stored(void *ctx, struct bytes key, struct bytes value)
{
    struct listing *l = ctx;
    return doc_set_find(&l->stale, key) || (l->lists_keys ? list_key : list_failure)(l, key, value);
}

static void count_unindexed(struct listing *l)
{
    struct view *v = l->rows.view;
    struct record_parts parts = {0};
    struct object o;
    if (!rows_discount(&l->rows, &l->stale)) return;
    for (size_t i = 0; i < l->unindexed.count; i++, view_release_rows(v)) {
        if (object_get_stored(v, 0, l->unindexed.item[i].key, &o) != OBJECT_OK) break;
        enum record_result result = record_build(v, l->rows.schema, &o, 0, &parts);
        index_counts_add_record(&l->rows.counts, result, buf_bytes(&parts.record));
        if (result == RECORD_BUILT) (void)list_key(l, o.key, buf_bytes(&parts.record));
        if (parts.error.size) (void)list_failure(l, o.key, buf_bytes(&parts.error));
    }
    record_parts_deinit(&parts);
}

static void put_counts(struct buf *out, const struct index_counts *c)
{
    buf_varint(out, c->documents);
    buf_varint(out, c->words);
    buf_varint(out, c->failures);
    buf_varint(out, c->slots_pending);
}

static void read_rows(struct listing *l, struct bytes left_out_keys)
{
    struct view *v = l->rows.view;
    struct doc_set left_out = {0};
    if (view_work(v, l->lists_keys ? LISTING_NS : 0) && doc_set_read(v, &left_out, left_out_keys) &&
        rows_list_unindexed(&l->rows, &left_out, &l->stale, &l->unindexed)) {
        count_unindexed(l);
        (void)(l->lists_keys ? rows_each_record(&l->rows, NULL, list_stored, l)
                             : rows_each_failure(&l->rows, list_stored, l));
    }
    doc_set_deinit(v, &left_out);
    doc_set_deinit(v, &l->stale);
    doc_set_deinit(v, &l->unindexed);
}

void ft_answer_info(struct view *v, struct bytes request, struct buf *answer)
{
    struct reader in = reader_of(request);
    uint32_t id = reader_u32(&in), slots = (uint32_t)(v->slot_hi - v->slot_lo);
    uint8_t kind = reader_u8(&in);
    struct listing l = {.lists_keys = kind == STATE_KEYS, DELETE_KEYS_MAX * slots / SLOT_COUNT};
    struct catalog c;
    struct catalog_entry e;
    if (!catalog_read_local(v, &c)) return;
    bool is_new = !catalog_find_id(&c, id, &e);
    buf_u8(answer, is_new);
    if (is_new) return put_counts(answer, &(struct index_counts){.slots_pending = slots});
    struct schema *s = catalog_schema(v, &e);
    if (!s) return;
    if (l.keys_max < DELETE_KEYS_MIN) l.keys_max = DELETE_KEYS_MIN;
    if (rows_open(&l.rows, v, s, id) && kind != STATE_PROGRESS)
        read_rows(&l, reader_take(&in, reader_remaining(&in)));
    put_counts(answer, &l.rows.counts);
    buf_append_bytes(answer, buf_bytes(&l.blobs));
    buf_deinit(&l.blobs);
    rows_close(&l.rows);
    schema_free(s);
}

/* ---- at the coordinator ---- */

void index_state_deinit(struct view *v, struct index_state *s)
{
    doc_set_deinit(v, &s->changed);
    schema_free(s->schema);
    buf_deinit(&s->blobs);
}

bool index_state_open(struct view *v, const struct cmd_args *a, const char *unknown,
                      enum catalog_access access, struct index_state *s, struct reply *out)
{
    struct catalog c;
    if (!catalog_read(v, &c)) return false;
    if (!catalog_find(&c, a->v[1], &s->entry)) {
        reply_error(out, unknown);
        return false;
    }
    s->schema = catalog_schema(v, &s->entry);
    return s->schema && catalog_permits(v, a, s->schema, access, out) &&
           doc_set_add_changes(v, &s->changed, s->schema);
}

bool index_state_read(struct view *v, struct index_state *s, enum state_request kind, bool locks)
{
    SCOPED_BUF request = {0};
    struct scatter_parts parts = {0};
    buf_u32(&request, s->entry.id);
    buf_u8(&request, (uint8_t)kind);
    if (kind == STATE_COUNTS) doc_set_write(&s->changed, &request);
    struct scatter all = {SCATTER_INFO, buf_bytes(&request)};
    if (locks) all.prefixes = s->schema->prefixes;
    s->counts = (struct index_counts){0};
    buf_clear(&s->blobs);
    for (uint32_t i = 0, read = scatter_read(v, &all, &parts); read && i < parts.count; i++) {
        struct reader in = reader_of(parts.part[i].answer);
        s->is_new |= reader_u8(&in);
        s->counts.documents += reader_varint(&in);
        s->counts.words += reader_varint(&in);
        s->counts.failures += reader_varint(&in);
        s->counts.slots_pending += (uint32_t)reader_bounded(&in, SLOT_COUNT);
        if (s->blobs.size < DELETE_BYTES_MAX / 2)
            buf_append_bytes(&s->blobs, reader_take(&in, reader_remaining(&in)));
    }
    scatter_parts_deinit(&parts);
    return !v->missed;
}
