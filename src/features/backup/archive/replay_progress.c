/* The row is the release's name as a blob, full:8, to_ms:8, steps:8, hash:8, is_finished:1 and the
 * state. Another release may replay differently, so it starts over. */
#include "features/backup/archive/replay_progress.h"

#include "base/hash.h"
#include "node/cluster/restored.h"

bool replay_progress_read(struct engine *e, struct replay_progress *p)
{
    SCOPED_BUF row = {0};
    *p = (struct replay_progress){0};
    if (engine_get(e, RESTORED_PROGRESS_KEY, true, &row) != ENGINE_FOUND) return false;
    struct reader r = reader_of(buf_bytes(&row));
    if (!bytes_equal(reader_blob(&r), BYTES(SYNOD_VERSION))) return false;
    p->full = reader_u64(&r);
    p->to_ms = (int64_t)reader_u64(&r);
    p->steps = reader_u64(&r);
    p->hash = reader_u64(&r);
    p->is_finished = reader_u8(&r);
    buf_append_bytes(&p->state, reader_take(&r, reader_remaining(&r)));
    return !r.bad;
}

struct one_row {
    struct buf value; /* An empty one deletes. */
    bool is_taken;
};

static bool next_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct one_row *row = ctx;
    if (row->is_taken) return false;
    *key = RESTORED_PROGRESS_KEY;
    *value = buf_bytes(&row->value);
    *deleted = !value->size;
    row->is_taken = true;
    return true;
}

int replay_progress_write(struct engine *e, const struct replay_progress *p)
{
    struct one_row row = {0};
    if (p) {
        buf_blob(&row.value, BYTES(SYNOD_VERSION));
        buf_u64(&row.value, p->full);
        buf_u64(&row.value, (uint64_t)p->to_ms);
        buf_u64(&row.value, p->steps);
        buf_u64(&row.value, p->hash);
        buf_u8(&row.value, p->is_finished);
        buf_append_bytes(&row.value, buf_bytes(&p->state));
    }
    int error = engine_ingest(e, &(struct engine_source){.next = next_row, .ctx = &row});
    buf_deinit(&row.value);
    return error;
}

void replay_progress_add(struct replay_progress *p, const struct plan_step *step)
{
    SCOPED_BUF bytes = {0};
    data_object_encode(&step->object, &bytes);
    for (const struct plan_cut *c = step->cuts; c < step->cuts + step->cut_count; c++) {
        buf_u32(&bytes, c->piece);
        buf_u16(&bytes, c->slot_lo), buf_u16(&bytes, c->slot_hi);
        buf_u64(&bytes, c->from_ts), buf_u64(&bytes, c->to_ts);
    }
    p->hash = hash64(buf_bytes(&bytes), p->hash);
    p->steps++;
}
