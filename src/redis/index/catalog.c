#include "redis/index/catalog.h"
#include "base/assert.h"
#include "redis/index/scatter.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

/* ---- the row ---- */

bool catalog_next(struct reader *entries, struct catalog_entry *out)
{
    if (!reader_remaining(entries)) return false;
    out->id = reader_u32(entries);
    out->replaced = reader_u8(entries);
    out->created_ms = (int64_t)reader_bounded(entries, INT64_MAX);
    out->dropped_ms = (int64_t)reader_bounded(entries, INT64_MAX);
    out->owner = (uint32_t)reader_bounded(entries, UINT32_MAX);
    out->definition = reader_blob(entries);
    out->aliases = reader_blob(entries);
    struct reader arguments = reader_of(out->definition);
    out->name = reader_blob(&arguments);
    entries->bad |= arguments.bad;
    return !entries->bad;
}

bool catalog_decode(struct bytes row, struct catalog *out)
{
    struct reader r = reader_of(row);
    struct catalog_entry e;
    *out = (struct catalog){.next_id = row.size ? reader_u32(&r) : 1};
    out->entries = bytes_of(r.at, reader_remaining(&r));
    while (catalog_next(&r, &e)) r.bad |= e.id >= out->next_id;
    return !r.bad;
}

bool catalog_has_alias(const struct catalog_entry *e, struct bytes alias)
{
    for (struct reader r = reader_of(e->aliases); reader_remaining(&r) && !r.bad;)
        if (bytes_equal(reader_blob(&r), alias)) return true;
    return false;
}

bool catalog_find(const struct catalog *c, struct bytes name, struct catalog_entry *out)
{
    for (struct reader r = reader_of(c->entries); catalog_next(&r, out);)
        if (!out->dropped_ms && (bytes_equal(out->name, name) || catalog_has_alias(out, name)))
            return true;
    return false;
}

bool catalog_find_replaced(const struct catalog *c, struct bytes name, struct catalog_entry *out)
{
    for (struct reader r = reader_of(c->entries); catalog_next(&r, out);)
        if (out->replaced && bytes_equal(out->name, name)) return true;
    return false;
}

bool catalog_find_id(const struct catalog *c, uint32_t id, struct catalog_entry *out)
{
    for (struct reader r = reader_of(c->entries); catalog_next(&r, out);)
        if (out->id == id) return true;
    return false;
}

void catalog_put_head(struct buf *row, uint32_t next_id)
{
    buf_u32(row, next_id);
}

void catalog_put_entry(struct buf *row, const struct catalog_entry *e)
{
    buf_u32(row, e->id);
    buf_u8(row, e->replaced);
    buf_varint(row, (uint64_t)e->created_ms);
    buf_varint(row, (uint64_t)e->dropped_ms);
    buf_varint(row, e->owner);
    buf_blob(row, e->definition);
    buf_blob(row, e->aliases);
}

static struct catalog catalog_of(struct bytes row)
{
    struct catalog c;
    bool valid = catalog_decode(row, &c);
    ASSERT(valid);
    return c;
}

bool catalog_row_is_valid(struct bytes row)
{
    return catalog_decode(row, &(struct catalog){0});
}

void catalog_list_definitions(struct bytes row, struct buf *out)
{
    struct catalog_entry e;
    for (struct reader r = reader_of(catalog_of(row).entries); catalog_next(&r, &e);) {
        if (e.dropped_ms) continue;
        buf_blob(out, e.definition);
        buf_blob(out, e.aliases);
    }
}

void catalog_drop_all(struct bytes row, struct buf *out)
{
    catalog_put_head(out, catalog_of(row).next_id);
}

void catalog_renumber(struct bytes row, struct buf *out)
{
    struct catalog c = catalog_of(row);
    struct catalog_entry e;
    SCOPED_BUF entries = {0};
    for (struct reader r = reader_of(c.entries); catalog_next(&r, &e);) {
        e.id = c.next_id++;
        if (!e.dropped_ms) catalog_put_entry(&entries, &e);
    }
    catalog_put_head(out, c.next_id);
    buf_append_bytes(out, buf_bytes(&entries));
}

/* ---- in a view ---- */

void catalog_flush_written(struct view *v)
{
    struct buf keys = {0}, row = {0};
    struct effect e;
    for (struct reader r = reader_of(buf_bytes(&v->effects)); effects_next(&r, &e) == 1;) {
        if (e.op != EFFECT_PUT || e.key.data[2] != KEYS_INDEX_CATALOG) continue;
        buf_blob(&keys, e.key);
        buf_clear(&row);
        catalog_drop_all(e.value, &row);
    }
    struct bytes written;
    for (struct reader r = reader_of(buf_bytes(&keys)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        if (view_get(v, key, &written) == VIEW_FOUND && written.size > row.size)
            view_put(v, key, buf_bytes(&row));
    }
    buf_deinit(&keys);
    buf_deinit(&row);
}

bool catalog_read_local(struct view *v, struct catalog *out)
{
    uint8_t key[] = {0, 0, KEYS_INDEX_CATALOG};
    struct bytes row;
    be16_put(key, v->slot_lo);
    if (view_get(v, bytes_of(key, sizeof key), &row) == VIEW_MISS) return false;
    *out = catalog_of(row);
    return true;
}

bool catalog_read(struct view *v, struct catalog *out)
{
    static const uint8_t key[] = {0, 0, KEYS_INDEX_CATALOG};
    struct bytes row;
    if (!scatter_get_catalog(v, &row) || !view_work(v, row.size / 8)) return false;
    *out = catalog_of(row);
    bool flushed = v->cleared_dbs & 1 && !view_has_written(v, bytes_of(key, sizeof key));
    if (v->db || flushed) out->entries.size = 0;
    return true;
}
