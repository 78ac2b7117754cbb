/* The value of a progress row is the time of the last marker (8 bytes), and then for each range:
 * its end slot:2, entry:8, index:4 and complete_ms:8. no_cut_ms:8 may follow. */
#include "features/feeds/sink.h"
#include "base/array.h"
#include "base/assert.h"
#include "features/feeds/readers.h"
#include "ring/slot.h"

#define ERR_BAD_BATCH "ERR malformed feed events from another node; this is a bug in synod"

#define STALLED_AFTER_MS 5000 /* without a marker, while some keys are lost */

struct range {
    uint16_t end;
    struct feed_position appended;
    int64_t complete_ms;
};

struct progress {
    struct buf key;
    int64_t marker_ms;
    int64_t no_cut_ms; /* markers must be later than this time (FEED_EVENT_NO_CUT) */
    struct buf ranges; /* an array of struct range, in slot order, that covers all slots */
};

static struct range *ranges_begin(const struct progress *p)
{
    return (struct range *)(void *)p->ranges.data;
}

static struct range *ranges_end(const struct progress *p)
{
    return ranges_begin(p) + p->ranges.size / sizeof(struct range);
}

/* ---- the progress row ---- */

static void progress_key(struct view *v, struct bytes stream_key, uint64_t feed, struct buf *out)
{
    keys_kind(out, view_slot(v, stream_key), KEYS_FEED_PROGRESS);
    buf_u64(out, feed);
}

/* The caller must call progress_deinit, even after a cache miss. */
static void progress_get(struct view *v, struct bytes stream_key, uint64_t feed, struct progress *p)
{
    struct bytes value;
    struct range range = {.end = SLOT_COUNT};
    *p = (struct progress){0};
    progress_key(v, stream_key, feed, &p->key);
    if (view_get(v, buf_bytes(&p->key), &value) != VIEW_FOUND)
        return buf_append(&p->ranges, &range, sizeof range);
    struct reader r = reader_of(value);
    p->marker_ms = (int64_t)reader_u64(&r);
    do {
        range.end = reader_u16(&r);
        range.appended.entry = reader_u64(&r);
        range.appended.index = reader_u32(&r);
        range.complete_ms = (int64_t)reader_u64(&r);
        ASSERT(!r.bad); /* the storage engine verifies checksums */
        buf_append(&p->ranges, &range, sizeof range);
    } while (range.end < SLOT_COUNT);
    if (reader_remaining(&r)) p->no_cut_ms = (int64_t)reader_u64(&r);
}

/* Joins equal neighbours, so that the row does not grow with the history of splits. */
static void progress_put(struct view *v, const struct progress *p)
{
    SCOPED_BUF value = {0};
    buf_u64(&value, (uint64_t)p->marker_ms);
    for (const struct range *r = ranges_begin(p); r < ranges_end(p); r++) {
        if (r->end < SLOT_COUNT && r->complete_ms == r[1].complete_ms &&
            feed_position_compare(r->appended, r[1].appended) == 0)
            continue;
        buf_u16(&value, r->end);
        buf_u64(&value, r->appended.entry);
        buf_u32(&value, r->appended.index);
        buf_u64(&value, (uint64_t)r->complete_ms);
    }
    if (p->no_cut_ms > p->marker_ms) buf_u64(&value, (uint64_t)p->no_cut_ms);
    view_put(v, buf_bytes(&p->key), buf_bytes(&value));
}

static void progress_deinit(struct progress *p)
{
    buf_deinit(&p->key);
    buf_deinit(&p->ranges);
}

int64_t feed_sink_marker_ms(struct view *v, struct bytes stream_key, uint64_t feed)
{
    struct progress p;
    progress_get(v, stream_key, feed, &p);
    progress_deinit(&p);
    return p.marker_ms;
}

static struct range *range_of(const struct progress *p, uint16_t slot)
{
    struct range *lo = ranges_begin(p), *hi = ranges_end(p) - 1;
    while (lo < hi) {
        struct range *middle = lo + (hi - lo) / 2;
        if (middle->end <= slot)
            lo = middle + 1;
        else
            hi = middle;
    }
    return lo;
}

/* Makes a range end at `end`. */
static void progress_cut(struct progress *p, uint16_t end)
{
    if (!end || range_of(p, end - 1)->end == end) return;
    (void)buf_reserve(&p->ranges, sizeof(struct range));
    struct range *r = range_of(p, end - 1);
    memmove(r + 1, r, (size_t)(ranges_end(p) - r) * sizeof *r);
    p->ranges.size += sizeof *r;
    r->end = end;
}

static void progress_raise(struct progress *p, const struct feed_batch_header *h,
                           struct feed_position appended)
{
    progress_cut(p, h->slot_lo);
    progress_cut(p, h->slot_hi);
    for (struct range *r = range_of(p, h->slot_lo); r < ranges_end(p) && r->end <= h->slot_hi;
         r++) {
        if (feed_position_compare(r->appended, appended) < 0) r->appended = appended;
        if (r->complete_ms < h->complete_ms) r->complete_ms = h->complete_ms;
    }
}

/* ---- appending ---- */

void feed_batch_put_header(struct buf *out, const struct feed_batch_header *h)
{
    buf_u64(out, h->feed);
    buf_u16(out, h->slot_lo);
    buf_u16(out, h->slot_hi);
    buf_u64(out, (uint64_t)h->complete_ms);
    buf_u8(out, h->recovered);
}

static bool next_event(struct reader *rows, struct feed_event_key *k, struct feed_event *e)
{
    struct bytes key = reader_blob(rows), value = reader_blob(rows);
    return !rows->bad && feed_event_key_decode(key, k) && feed_event_decode(value, e);
}

static bool batch_decode(const struct cmd_args *a, struct feed_batch_header *h)
{
    struct feed_event_key k;
    struct feed_event e;
    struct reader r = reader_of(a->v[3]);
    h->feed = reader_u64(&r);
    h->slot_lo = reader_u16(&r);
    h->slot_hi = reader_u16(&r);
    h->complete_ms = (int64_t)reader_u64(&r);
    h->recovered = reader_u8(&r);
    if (r.bad || h->slot_lo >= h->slot_hi || h->slot_hi > SLOT_COUNT) return false;
    for (r = reader_of(a->v[4]); reader_remaining(&r);)
        if (!next_event(&r, &k, &e) || k.slot < h->slot_lo || k.slot >= h->slot_hi) return false;
    return true;
}

/* Returns the position of the last row. */
static struct feed_position append_events(struct feed_stream *f, struct progress *p,
                                          struct bytes rows)
{
    struct feed_event_key k = {0};
    struct feed_event e;
    for (struct reader r = reader_of(rows); reader_remaining(&r) && next_event(&r, &k, &e);) {
        bool is_new = feed_position_compare(k.position, range_of(p, k.slot)->appended) > 0;
        if (!is_new) continue;
        if (e.kind == FEED_EVENT_OVERFLOW)
            feed_stream_fail(f);
        else if (e.kind != FEED_EVENT_NO_CUT)
            feed_stream_append(f, e.fields);
        else if (p->no_cut_ms < e.rest.written_ms)
            p->no_cut_ms = e.rest.written_ms;
    }
    return k.position;
}

static bool snapshot_is_done(struct feed_scan scan, int64_t marker_ms)
{
    return scan.db == KEYS_DATABASES && scan.newest_ms < marker_ms;
}

static bool ends_with_marker(struct stream *s)
{
    struct counted_map_cursor p;
    return stream_length(s) && stream_entry_at(s, stream_length(s) - 1, &p) &&
           feed_entry_of(p.value).is_marker;
}

/* An idle feed with STREAMENDS does not grow, so that its retention covers any outage. */
static void append_marker(struct feed_stream *f, struct progress *p, const struct feed *feed)
{
    char time[REPLY_I64_MAX];
    SCOPED_BUF fields = {0};
    int64_t ms = INT64_MAX;
    for (const struct range *r = ranges_begin(p); r < ranges_end(p); r++)
        if (r->complete_ms < ms) ms = r->complete_ms;
    if (ms <= p->marker_ms || ms <= p->no_cut_ms) return;
    p->marker_ms = ms;
    if (feed->stream_ends && ends_with_marker(&f->stream)) return;
    const struct bytes words[] = {
        BYTES("op"),       BYTES("marker"),
        BYTES("time"),     bytes_of(time, reply_format_i64(time, ms)),
        BYTES("snapshot"), snapshot_is_done(feed->scan, ms) ? BYTES("done") : BYTES("running")};
    for (size_t i = 0; i < COUNT_OF(words); i++) buf_blob(&fields, words[i]);
    feed_stream_append(f, buf_bytes(&fields));
}

void feed_sink_append(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_batch_header h;
    struct feed_catalog catalog;
    struct feed_stream f;
    struct progress p;
    if (!batch_decode(a, &h)) return reply_error(out, ERR_BAD_BATCH);
    if (!feed_catalog_get(v, &catalog) || !feed_stream_open(v, a->v[2], &f)) return;
    const struct feed *feed = feed_catalog_find(&catalog, h.feed);
    if (!feed || !f.stream.exists || f.spec.id != h.feed) {
        feed_stream_end(&f);
        return reply_error(out, "NOFEED the feed's stream does not exist");
    }
    view_lift_effects_max(v); /* the sender has sized the batch by its own limit */
    progress_get(v, a->v[2], h.feed, &p);
    if (!v->missed && !f.failed && h.recovered) feed_stream_fail(&f);
    if (!v->missed && !f.failed) {
        /* An ordinary leaf holds only one or two events. A small batch gets such leaves anyway,
         * because each batch writes the last leaf again. */
        f.stream.c.rows.has_wide_leaves = a->v[4].size > COUNTED_MAP_WIDE_BYTES;
        progress_raise(&p, &h, append_events(&f, &p, a->v[4]));
        f.stream.c.rows.has_wide_leaves = false;
        if (!f.failed) append_marker(&f, &p, feed);
        progress_put(v, &p);
    }
    reply_i64(out, !f.failed);
    feed_stream_end(&f);
    progress_deinit(&p);
}

bool feed_sink_needs_disk_space(const struct command *cmd, const struct cmd_args *a)
{
    return cmd->fn == feed_sink_append && a->v[4].size;
}

/* ---- creating, deleting and inspecting ---- */

static struct bytes name_of(struct bytes stream_key)
{
    return stream_key_is_feed(stream_key) ? keys_suffix(stream_key, sizeof STREAM_FEED_PREFIX - 1)
                                          : (struct bytes){0};
}

static bool create_stream(struct view *v, struct bytes key, const struct feed *feed)
{
    struct buf pattern = buf_copy(feed->pattern);
    struct feed_stream_spec spec = {feed->id,          buf_bytes(&pattern), feed->databases,
                                    feed->max_entries, feed->max_bytes,     (uint64_t)v->now_ms};
    bool created = feed_stream_create(v, key, &spec);
    buf_deinit(&pattern);
    return created;
}

void feed_sink_update(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_catalog catalog;
    struct feed_stream f;
    SCOPED_BUF row = {0};
    if (!feed_catalog_get(v, &catalog) || !feed_stream_open(v, a->v[2], &f)) return;
    const struct feed *feed = feed_catalog_find_name(&catalog, name_of(a->v[2]));
    bool exists = feed && f.stream.exists && f.spec.id == feed->id;
    if (exists && feed->state == FEED_DROPPING) feed_readers_drop(&f);
    feed_stream_end(&f);
    if (v->missed) return;
    if (exists && feed->state == FEED_DROPPING) {
        progress_key(v, a->v[2], feed->id, &row);
        (void)feed_stream_drop(v, a->v[2]);
        view_del(v, buf_bytes(&row));
    } else if (feed && !exists && feed->state != FEED_DROPPING) {
        (void)create_stream(v, a->v[2], feed);
    }
    reply_ok(out);
}

static void reply_text(struct reply *out, const char *name, struct bytes text)
{
    reply_bulk_str(out, name);
    reply_bulk(out, text);
}

static void reply_number(struct reply *out, const char *name, int64_t number)
{
    reply_bulk_str(out, name);
    reply_i64(out, number);
}

static void reply_info(const struct view *v, const struct feed *feed, const struct feed_stream *f,
                       int64_t marker_ms, struct reply *out)
{
    int64_t heard_ms = marker_ms ? marker_ms : feed->created_ms;
    bool is_stalled = v->lost_groups && feed_time_ms(v) > heard_ms + STALLED_AFTER_MS;
    const char *state = feed->state == FEED_DROPPING ? "dropping"
                        : !f->stream.exists          ? "creating"
                        : f->failed                  ? "overflowed"
                        : is_stalled                 ? "stalled"
                                                     : "active";
    const char *snapshot = !feed->snapshot                           ? "none"
                           : snapshot_is_done(feed->scan, marker_ms) ? "done"
                                                                     : "running";
    reply_array(out, 2 * 16);
    reply_text(out, "name", feed->name);
    reply_text(out, "state", bytes_str(state));
    reply_text(out, "match", feed->pattern);
    reply_number(out, "db", feed->databases == UINT64_MAX ? -1 : __builtin_ctzll(feed->databases));
    reply_text(out, "snapshot", bytes_str(snapshot));
    reply_number(out, "commands", feed->commands);
    reply_number(out, "streamends", feed->stream_ends);
    reply_number(out, "maxlen", (int64_t)feed->max_entries);
    reply_number(out, "maxbytes", (int64_t)feed->max_bytes);
    reply_number(out, "maxvalue", (int64_t)feed->value_bytes_max);
    reply_number(out, "backlog", (int64_t)feed->backlog_bytes_max);
    reply_number(out, "length", f->stream.exists ? (int64_t)stream_length(&f->stream) : 0);
    reply_number(out, "bytes", f->stream.exists ? (int64_t)f->bytes : 0);
    reply_number(out, "created", f->stream.exists ? (int64_t)f->spec.created_ms : 0);
    reply_number(out, "marker-time", marker_ms);
    int64_t lag_ms = feed_time_ms(v) - marker_ms;
    reply_number(out, "lag-ms", !marker_ms ? -1 : lag_ms > 0 ? lag_ms : 0);
}

void feed_sink_info(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_catalog catalog;
    struct feed_stream f;
    if (!feed_catalog_get(v, &catalog)) return;
    const struct feed *feed = feed_catalog_find_name(&catalog, name_of(a->v[2]));
    if (!feed) return reply_error(out, ERR_FEED_UNKNOWN);
    if (!feed_stream_open(v, a->v[2], &f)) return;
    reply_info(v, feed, &f, feed_sink_marker_ms(v, a->v[2], feed->id), out);
    feed_stream_end(&f);
}
