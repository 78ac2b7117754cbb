#include "features/backup/node/message.h"
#include "base/codec.h"

/* Returns element `i` of an array that ends the message, or nullptr after the last one. The reader
 * appends a zeroed element. */
static void *element(struct codec *c, struct buf *array, size_t i, size_t size, size_t count_max)
{
    if (!codec_more(c, i < array->size / size)) return nullptr;
    codec_require(c, i < count_max);
    if (c->in) memset(buf_reserve(array, size), 0, size), array->size += size;
    return array->data + i * size;
}

static void error_codec(struct codec *c, char text[BACKUP_ERROR_BYTES])
{
    size_t size = codec_chars(c, text, BACKUP_ERROR_BYTES);
    for (size_t i = 0; c->in && i < size; i++)
        if ((uint8_t)text[i] < ' ') text[i] = ' '; /* INFO needs a single line */
}

static void cursor_codec(struct codec *c, struct log_cursor *cursor)
{
    codec_varint(c, &cursor->slot_lo, SLOT_COUNT);
    codec_varint(c, &cursor->slot_hi, SLOT_COUNT);
    codec_varint(c, &cursor->group, RING_GROUP_ID_MAX);
    codec_varint(c, &cursor->entry.position, INT64_MAX);
    codec_varint(c, &cursor->entry.origin, UINT64_MAX);
    codec_varint(c, &cursor->ts, INT64_MAX);
    codec_require(c, cursor->slot_lo <= cursor->slot_hi);
}

static void offer_codec(struct codec *c, struct log_offer *offer)
{
    cursor_codec(c, &offer->end);
    codec_varint(c, &offer->first, UINT64_MAX);
    codec_varint(c, &offer->leads, 1);
    codec_varint(c, &offer->has_rows, 1);
}

void log_offer_encode(const struct log_offer *offer, struct buf *out)
{
    CODEC_WRITE(offer_codec, offer, out);
}

struct log_offer log_offer_decode(struct reader *r)
{
    struct log_offer offer;
    CODEC_READ(offer_codec, &offer, r);
    return offer;
}

static void status_codec(struct codec *c, struct backup_status *s)
{
    codec_varint(c, &s->state, BACKUP_FAILING);
    codec_u64(c, &s->cluster);
    codec_time(c, &s->point_ms, INT64_MAX);
    codec_time(c, &s->last_full_ms, INT64_MAX);
    codec_varint(c, &s->fulls, UINT64_MAX);
    codec_varint(c, &s->gaps, UINT64_MAX);
    codec_varint(c, &s->full_in_progress, 1);
    codec_gauge(c, &s->full_percent, 100);
    codec_varint(c, &s->full_bytes, UINT64_MAX);
    codec_varint(c, &s->uploaded_bytes, UINT64_MAX);
    codec_varint(c, &s->errors, UINT64_MAX);
    error_codec(c, s->error);
}

static void poll_codec(struct codec *c, struct backup_poll *p)
{
    codec_varint(c, &p->ballot, UINT64_MAX);
    codec_varint(c, &p->index, UINT64_MAX);
    status_codec(c, &p->status);
    codec_u64(c, &p->key);
    codec_varint(c, &p->status.fenced, 1);
    codec_varint(c, &p->status.damaged, 1);
    codec_varint(c, &p->status.check_is_behind, 1);
    codec_varint(c, &p->status.damages, UINT64_MAX);
    codec_time(c, &p->status.checked_ms, INT64_MAX);
    codec_time(c, &p->status.oldest_ms, INT64_MAX);
    struct log_cursor *cursor;
    for (size_t i = 0; (cursor = element(c, &p->cursors, i, sizeof *cursor, SLOT_COUNT)); i++)
        cursor_codec(c, cursor);
}

static void report_codec(struct codec *c, struct backup_report *r)
{
    codec_varint(c, &r->log_order, UINT64_MAX);
    codec_varint(c, &r->base_order, UINT64_MAX);
    codec_time(c, &r->requested_ms, INT64_MAX >> COMMIT_TS_COUNTER_BITS);
    codec_varint(c, &r->can_upload, 1);
    error_codec(c, r->error);
    /* A node may keep the logs of former replicas beside those of its present ones. */
    struct log_offer *offer;
    for (size_t i = 0; (offer = element(c, &r->offers, i, sizeof *offer, 4 * RING_GROUPS_MAX)); i++)
        offer_codec(c, offer);
}

static void log_order_codec(struct codec *c, struct backup_order *o)
{
    codec_varint(c, &o->ticket, UINT64_MAX);
    struct log_task *task;
    for (size_t i = 0; (task = element(c, &o->tasks, i, sizeof *task, SLOT_COUNT)); i++) {
        cursor_codec(c, &task->from);
        cursor_codec(c, &task->right);
    }
}

static void base_order_codec(struct codec *c, struct backup_order *o)
{
    codec_varint(c, &o->ticket, UINT64_MAX);
    codec_varint(c, &o->full, UINT64_MAX);
    cursor_codec(c, &o->base);
}

static void result_codec(struct codec *c, struct backup_result *r)
{
    codec_varint(c, &r->ended, 1);
    codec_varint(c, &r->has_more, 1);
    error_codec(c, r->error);
    if (c->out) return data_object_encode(&r->object, c->out);
    codec_require(c, data_object_decode(c->in, &r->object));
}

static void message_codec(struct codec *c, struct backup_message *m)
{
    codec_u8(c, &m->type, UINT8_MAX);
    codec_u64(c, &m->owner);
    codec_varint(c, &m->number, UINT64_MAX);
    switch (m->type) {
    case BACKUP_POLL: poll_codec(c, &m->poll); break;
    case BACKUP_REPORT: report_codec(c, &m->report); break;
    case BACKUP_SHIP_LOG: log_order_codec(c, &m->order); break;
    case BACKUP_SHIP_BASE: base_order_codec(c, &m->order); break;
    case BACKUP_RESULT: result_codec(c, &m->result); break;
    default: codec_require(c, false);
    }
    codec_end(c);
}

void backup_message_encode(const struct backup_message *m, struct buf *out)
{
    CODEC_WRITE(message_codec, m, out);
}

bool backup_message_decode(struct bytes in, struct backup_message *m)
{
    return CODEC_DECODE(message_codec, m, in);
}

void backup_message_deinit(struct backup_message *m)
{
    buf_deinit(&m->poll.cursors);
    buf_deinit(&m->report.offers);
    buf_deinit(&m->order.tasks);
    data_object_deinit(&m->result.object);
}
