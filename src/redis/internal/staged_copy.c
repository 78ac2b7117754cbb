#include "redis/internal/staged_copy.h"
#include "redis/internal/participant.h"

/* a coordinator stages values with at least this many bytes of rows */
#define STAGED_COPY_BYTES_MIN (2u << 20)

static bool subtract_row_size(void *ctx, struct bytes key, struct bytes value)
{
    return (*(int64_t *)ctx -= (int64_t)(key.size + value.size)) > 0;
}

static uint64_t objid_of(struct bytes marker)
{
    return be64_get(marker.data + KEYS_EXPIRY_HEAD);
}

static void take_copy(struct view *v, struct object o, struct bytes prefix, const struct object *to)
{
    SCOPED_BUF key = {0};
    struct bytes marker;
    keys_kind(&key, to->slot, KEYS_COPY);
    buf_append_bytes(&key, prefix);
    buf_u64(&key, v->writes.count);
    buf_append_bytes(&key, to->key);
    if (view_get(v, buf_bytes(&key), &marker) == VIEW_FOUND) {
        o.slot = to->slot;
        o.key = to->key;
        o.objid = objid_of(marker);
        object_put_collection(v, to, &o);
        view_del(v, marker);
        keys_sub(&key, o.slot, o.objid, (struct bytes){0});
        view_copy_writes(v, prefix, buf_bytes(&key));
    }
}

bool staged_copy_run(struct view *v, const struct object *from, const struct object *to)
{
    struct buf lo = {0}, hi = {0};
    /* A leader copies directly as much as fits in a log entry, because the client's later commands
     * have not waited for this one. */
    int64_t size = v->at_coordinator ? STAGED_COPY_BYTES_MIN : (int64_t)(v->effects_max / 3 * 2);
    if (!from->objid || from->objid >= WRITE_SET_TEMP_ID_MIN || !v->touch) return false;
    keys_sub(&lo, from->slot, from->objid, (struct bytes){0});
    keys_sub(&hi, from->slot, from->objid + 1, (struct bytes){0});
    enum view_result end =
        view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, subtract_row_size, &size);
    if (end == VIEW_FOUND && view_require_coordinator(v)) take_copy(v, *from, buf_bytes(&lo), to);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return end != VIEW_ABSENT;
}

bool staged_copy_write_rows(struct view *v, struct bytes key, struct bytes marker,
                            struct bytes rows, struct reply *out)
{
    struct reader r = reader_of(rows);
    uint16_t slot = view_slot(v, key);
    if (marker.size && marker.size != KEYS_EXPIRY_HEAD + 8) return false;
    struct buf row = buf_copy(marker), name = {0};
    if (!row.size) {
        keys_staged(&row, slot, (uint64_t)v->now_ms, view_new_objid(v));
        buf_blob(&name, key);
        view_put(v, buf_bytes(&row), buf_bytes(&name));
    }
    (void)reader_blob(&r);
    (void)reader_blob(&r);
    (void)reader_u32(&r);
    while (reader_remaining(&r)) {
        struct bytes from = reader_blob(&r), value = reader_blob(&r);
        r.bad |= from.size < KEYS_SUB_HEAD;
        if (r.bad) break;
        keys_sub(&name, slot, objid_of(buf_bytes(&row)), keys_suffix(from, KEYS_SUB_HEAD));
        view_put(v, buf_bytes(&name), value);
    }
    if (!r.bad) reply_bulk(out, buf_bytes(&row));
    buf_deinit(&row);
    buf_deinit(&name);
    return !r.bad;
}

bool staged_copy_in_progress(struct view *v, const struct lock_table *l, struct bytes marker)
{
    struct bytes value;
    if (view_get(v, marker, &value) != VIEW_FOUND || !value.size) return false;
    struct reader r = reader_of(value);
    struct bytes key = reader_blob(&r);
    for (uint8_t db = 0; db < KEYS_DATABASES; db++) /* the marker names no database */
        if (locks_conflict(l, db, key, LOCK_EXCLUSIVE)) return true;
    return false;
}
