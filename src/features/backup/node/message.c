#include "features/backup/node/message.h"

/* ---- encoding ---- */

static void put_cursor(struct buf *out, const struct log_cursor *c)
{
    buf_varint(out, c->slot_lo);
    buf_varint(out, c->slot_hi);
    buf_varint(out, c->group);
    buf_varint(out, c->entry.position);
    buf_varint(out, c->entry.origin);
    buf_varint(out, c->ts);
}

void log_offer_encode(const struct log_offer *offer, struct buf *out)
{
    put_cursor(out, &offer->end);
    buf_varint(out, offer->first);
    buf_varint(out, offer->leads);
    buf_varint(out, offer->has_rows);
}

static void put_status(struct buf *out, const struct backup_status *s)
{
    buf_varint(out, s->state);
    buf_u64(out, s->cluster);
    buf_varint(out, (uint64_t)s->point_ms);
    buf_varint(out, (uint64_t)s->last_full_ms);
    buf_varint(out, s->fulls);
    buf_varint(out, s->gaps);
    buf_varint(out, s->full_in_progress);
    buf_varint(out, s->full_percent);
    buf_varint(out, s->full_bytes);
    buf_varint(out, s->uploaded_bytes);
    buf_varint(out, s->errors);
    buf_blob(out, bytes_str(s->error));
}

static void put_poll(struct buf *out, const struct backup_poll *p)
{
    buf_varint(out, p->ballot);
    buf_varint(out, p->index);
    put_status(out, &p->status);
    buf_u64(out, p->key);
    buf_varint(out, p->status.fenced);
    buf_varint(out, p->status.damaged);
    buf_varint(out, p->status.check_is_behind);
    buf_varint(out, p->status.damages);
    buf_varint(out, (uint64_t)p->status.checked_ms);
    buf_varint(out, (uint64_t)p->status.oldest_ms);
    for (size_t i = 0; i < ARRAY_COUNT(p->cursors, struct log_cursor); i++)
        put_cursor(out, &ARRAY_AT(p->cursors, struct log_cursor)[i]);
}

static void put_report(struct buf *out, const struct backup_report *r)
{
    buf_varint(out, r->log_order);
    buf_varint(out, r->base_order);
    buf_varint(out, (uint64_t)r->requested_ms);
    buf_varint(out, r->can_upload);
    buf_blob(out, bytes_str(r->error));
    for (size_t i = 0; i < ARRAY_COUNT(r->offers, struct log_offer); i++)
        log_offer_encode(&ARRAY_AT(r->offers, struct log_offer)[i], out);
}

static void put_log_order(struct buf *out, const struct backup_order *o)
{
    buf_varint(out, o->ticket);
    for (size_t i = 0; i < ARRAY_COUNT(o->tasks, struct log_task); i++) {
        put_cursor(out, &ARRAY_AT(o->tasks, struct log_task)[i].from);
        put_cursor(out, &ARRAY_AT(o->tasks, struct log_task)[i].right);
    }
}

static void put_base_order(struct buf *out, const struct backup_order *o)
{
    buf_varint(out, o->ticket);
    buf_varint(out, o->full);
    put_cursor(out, &o->base);
}

static void put_result(struct buf *out, const struct backup_result *r)
{
    buf_varint(out, r->ended);
    buf_varint(out, r->has_more);
    buf_blob(out, bytes_str(r->error));
    data_object_encode(&r->object, out);
}

void backup_message_encode(const struct backup_message *m, struct buf *out)
{
    buf_u8(out, m->type);
    buf_u64(out, m->owner);
    buf_varint(out, m->number);
    switch ((enum backup_message_type)m->type) {
    case BACKUP_POLL: put_poll(out, &m->poll); break;
    case BACKUP_REPORT: put_report(out, &m->report); break;
    case BACKUP_SHIP_LOG: put_log_order(out, &m->order); break;
    case BACKUP_SHIP_BASE: put_base_order(out, &m->order); break;
    case BACKUP_RESULT: put_result(out, &m->result); break;
    }
}

/* ---- decoding ---- */

/* Returns true if another element follows. No array has more than `count_max` elements. */
static bool has_next(struct reader *r, size_t count, size_t count_max)
{
    r->bad |= reader_remaining(r) && count >= count_max;
    return reader_remaining(r) && !r->bad;
}

static void get_error(struct reader *r, char text[BACKUP_ERROR_BYTES])
{
    struct bytes in = reader_blob(r);
    r->bad |= in.size >= BACKUP_ERROR_BYTES;
    for (size_t i = 0; i < in.size && !r->bad; i++) /* INFO needs a single line */
        text[i] = in.data[i] < ' ' ? ' ' : (char)in.data[i];
}

static struct log_cursor get_cursor(struct reader *r)
{
    struct log_cursor c;
    c.slot_lo = (uint16_t)reader_bounded(r, SLOT_COUNT);
    c.slot_hi = (uint16_t)reader_bounded(r, SLOT_COUNT);
    c.group = (uint32_t)reader_bounded(r, RING_GROUP_ID_MAX);
    c.entry.position = reader_bounded(r, INT64_MAX);
    c.entry.origin = reader_varint(r);
    c.ts = reader_bounded(r, INT64_MAX);
    r->bad |= c.slot_lo > c.slot_hi;
    return c;
}

struct log_offer log_offer_decode(struct reader *r)
{
    struct log_offer offer = {.end = get_cursor(r)};
    offer.first = reader_varint(r);
    offer.leads = reader_bounded(r, 1);
    offer.has_rows = reader_bounded(r, 1);
    return offer;
}

static void get_status(struct reader *r, struct backup_status *s)
{
    s->state = (uint8_t)reader_bounded(r, BACKUP_FAILING);
    s->cluster = reader_u64(r);
    s->point_ms = (int64_t)reader_bounded(r, INT64_MAX);
    s->last_full_ms = (int64_t)reader_bounded(r, INT64_MAX);
    s->fulls = reader_varint(r);
    s->gaps = reader_varint(r);
    s->full_in_progress = reader_bounded(r, 1);
    s->full_percent = (uint8_t)reader_bounded(r, 100);
    s->full_bytes = reader_varint(r);
    s->uploaded_bytes = reader_varint(r);
    s->errors = reader_varint(r);
    get_error(r, s->error);
}

static void get_poll(struct reader *r, struct backup_poll *p)
{
    p->ballot = reader_varint(r);
    p->index = reader_varint(r);
    get_status(r, &p->status);
    p->key = reader_u64(r);
    p->status.fenced = reader_bounded(r, 1);
    p->status.damaged = reader_bounded(r, 1);
    p->status.check_is_behind = reader_bounded(r, 1);
    p->status.damages = reader_varint(r);
    p->status.checked_ms = (int64_t)reader_bounded(r, INT64_MAX);
    p->status.oldest_ms = (int64_t)reader_bounded(r, INT64_MAX);
    for (size_t i = 0; has_next(r, i, SLOT_COUNT); i++) {
        struct log_cursor cursor = get_cursor(r);
        buf_append(&p->cursors, &cursor, sizeof cursor);
    }
}

static void get_report(struct reader *r, struct backup_report *report)
{
    report->log_order = reader_varint(r);
    report->base_order = reader_varint(r);
    report->requested_ms = (int64_t)reader_bounded(r, INT64_MAX >> COMMIT_TS_COUNTER_BITS);
    report->can_upload = reader_bounded(r, 1);
    get_error(r, report->error);
    /* A node may keep the logs of former replicas beside those of its present ones. */
    for (size_t i = 0; has_next(r, i, 4 * RING_GROUPS_MAX); i++) {
        struct log_offer offer = log_offer_decode(r);
        buf_append(&report->offers, &offer, sizeof offer);
    }
}

static void get_log_order(struct reader *r, struct backup_order *o)
{
    o->ticket = reader_varint(r);
    for (size_t i = 0; has_next(r, i, SLOT_COUNT); i++) {
        struct log_task task = {.from = get_cursor(r)};
        task.right = get_cursor(r);
        buf_append(&o->tasks, &task, sizeof task);
    }
}

static void get_base_order(struct reader *r, struct backup_order *o)
{
    o->ticket = reader_varint(r);
    o->full = reader_varint(r);
    o->base = get_cursor(r);
}

static void get_result(struct reader *r, struct backup_result *result)
{
    result->ended = reader_bounded(r, 1);
    result->has_more = reader_bounded(r, 1);
    get_error(r, result->error);
    r->bad |= !data_object_decode(r, &result->object);
}

bool backup_message_decode(struct bytes in, struct backup_message *m)
{
    struct reader r = reader_of(in);
    *m = (struct backup_message){.type = reader_u8(&r)};
    m->owner = reader_u64(&r);
    m->number = reader_varint(&r);
    switch (m->type) {
    case BACKUP_POLL: get_poll(&r, &m->poll); break;
    case BACKUP_REPORT: get_report(&r, &m->report); break;
    case BACKUP_SHIP_LOG: get_log_order(&r, &m->order); break;
    case BACKUP_SHIP_BASE: get_base_order(&r, &m->order); break;
    case BACKUP_RESULT: get_result(&r, &m->result); break;
    default: return false;
    }
    return !r.bad && !reader_remaining(&r);
}

void backup_message_deinit(struct backup_message *m)
{
    buf_deinit(&m->poll.cursors);
    buf_deinit(&m->report.offers);
    buf_deinit(&m->order.tasks);
    data_object_deinit(&m->result.object);
}
