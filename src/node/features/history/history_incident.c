/* The records of the incidents that applications cause (history.h).
 *
 * They are in the stream of events. A record spans the incident so far, and replaces the earlier
 * records with the same start, kind and subject. Its body is:
 *
 *   an empty blob, where an event has its kind | subject (varint) | episodes (varint) | is_open:1 |
 *   kind, level, text, address, name, user and library (blobs) */
#include "node/features/history/history.h"
#include "node/frontend/incidents/incidents.h"

static void put_incident(struct buf *records, const struct incident *i, bool is_open)
{
    const struct incident_evidence *e = &i->worst;
    const char *const texts[HISTORY_INCIDENT_TEXTS] = {incident_kind_names[e->kind],
                                                       incident_level_names[e->level],
                                                       e->text,
                                                       e->client.address,
                                                       e->client.name,
                                                       e->client.user,
                                                       e->client.library};
    SCOPED_BUF body = {0};
    buf_blob(&body, BYTES(""));
    buf_varint(&body, e->subject);
    buf_varint(&body, i->episodes);
    buf_u8(&body, is_open);
    for (int k = 0; k < HISTORY_INCIDENT_TEXTS; k++) buf_blob(&body, bytes_str(texts[k]));
    history_record_put(records, &(struct history_record){i->from_ms, i->to_ms, buf_bytes(&body)});
}

void history_incidents_put(struct buf *records, const struct node *n, uint32_t set, bool for_query)
{
    for (uint32_t index = 0; index < INCIDENTS_MAX; index++) {
        const struct incident *i = incident_at(n, index);
        if (set >> index & 1 && i->episodes) put_incident(records, i, for_query && i->is_open);
    }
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
