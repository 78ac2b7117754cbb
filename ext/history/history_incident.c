/* The records of the incidents that applications cause (history.h).
 *
 * They are in the stream of events. A record spans the incident so far, and replaces the earlier
 * records with the same start, kind and subject. Its body is:
 *
 *   an empty blob, where an event has its kind | subject (varint) | episodes (varint) | is_open:1 |
 *   kind, level, text, address, name, user and library (blobs) */
#include "ext/history/history.h"

struct writer {
    struct buf *records;
    bool is_query;
};

static void put_incident(void *ctx, const struct trouble *t)
{
    const struct writer *w = ctx;
    const char *const texts[HISTORY_INCIDENT_TEXTS] = {t->kind, t->level, t->text,   t->address,
                                                       t->name, t->user,  t->library};
    SCOPED_BUF body = {0};
    buf_blob(&body, BYTES(""));
    buf_varint(&body, t->subject);
    buf_varint(&body, t->episodes);
    buf_u8(&body, w->is_query && t->is_open);
    for (int k = 0; k < HISTORY_INCIDENT_TEXTS; k++) buf_blob(&body, bytes_str(texts[k]));
    history_record_put(w->records,
                       &(struct history_record){t->from_ms, t->to_ms, buf_bytes(&body)});
}

void history_incidents_put(struct buf *records, struct node *n, enum trouble_set set)
{
    node_each_trouble(n, set, put_incident, &(struct writer){records, set == TROUBLE_ALL});
}

bool history_incident_decode(struct bytes body, struct history_incident *out)
{
    struct reader r = reader_of(body);
    if (reader_blob(&r).size) return false;
    out->subject = reader_varint(&r);
    out->episodes = reader_bounded(&r, UINT32_MAX);
    out->is_open = reader_u8(&r);
    for (int k = 0; k < HISTORY_INCIDENT_TEXTS; k++) out->text[k] = reader_blob(&r);
    return !r.bad;
}
