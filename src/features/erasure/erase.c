#include "features/erasure/erase.h"

#include "base/array.h"
#include "redis/command/follow.h"
#include "redis/command/tables.h"
#include "redis/command/token_rows.h"
#include "redis/encoding/string_value.h"
#include "features/feeds/readers.h"
#include "features/feeds/sink.h"
#include "redis/internal/cluster_map_rows.h"
#include "redis/internal/db_snapshot.h"
#include "features/jobs/job_rows.h"
#include "redis/internal/participant.h"
#include "redis/index/anchor_row.h"
#include "redis/index/catalog.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "redis/protocol/lost_keys_error.h"

#define ERR_BAD "ERR malformed request of an erasure from another node; this is a bug in synod"

#define DAY_MS (24 * 3600 * 1000)
/* A snapshot's row is written after its state was pinned, and dated then. */
#define SNAPSHOT_DELAY_MS_MAX 2000
/* A reader without a consumer group needs a moment for the newest events. */
#define UNREAD_GRACE_MS 2000
/* An event may precede older ones from groups whose relays are slower. */
#define DISORDER_MS_MAX 60000
#define CLOCK_AHEAD_MS  1000
#define PAGE_SEEKS      2048
#define PAGE_SLOTS      1024u /* After FLUSHDB, each slot costs seeks although it yields no row. */
#define PAGE_ROWS       65536
#define PAGE_FIELD_ROWS 512
#define PAGE_BYTES      (256u << 10)
#define PAGE_EVENTS     512
#define SEEK_NS         20000 /* an estimate */
#define ROW_NS          200
#define SKIPS_PER_SEEK  8 /* to step over this many rows costs less than a seek */

/* ---- queries and answers ---- */

static struct erase_skew skew_decode(struct reader *r)
{
    struct erase_skew skew = {(int64_t)reader_bounded(r, INT64_MAX / 2)};
    skew.until_ms = (int64_t)reader_bounded(r, INT64_MAX / 2);
    return skew;
}

static void skew_encode(struct erase_skew skew, struct buf *out)
{
    buf_varint(out, (uint64_t)skew.ahead_ms);
    buf_varint(out, (uint64_t)skew.until_ms);
}

void erase_query_encode(const struct erase_query *q, struct buf *out)
{
    buf_u64(out, (uint64_t)q->began_ms);
    buf_u64(out, (uint64_t)q->remove_before_ms);
    buf_u8(out, q->removes_unread);
    buf_u8(out, q->is_patient);
    buf_u64(out, (uint64_t)q->fence_ms);
    buf_u64(out, (uint64_t)q->fence_began_ms);
}

bool erase_answer_decode(struct bytes in, struct erase_answer *out)
{
    struct reader r = reader_of(in);
    for (struct erase_hold *h = out->hold; h < out->hold + HOLD_KINDS; h++) {
        h->exists = reader_u8(&r);
        h->since_ms = (int64_t)reader_bounded(&r, INT64_MAX / 2);
        h->until_ms = (int64_t)reader_bounded(&r, INT64_MAX / 2);
    }
    out->must_wait = reader_u8(&r);
    out->next = reader_blob(&r);
    out->rest = reader_blob(&r);
    out->skew = reader_remaining(&r) ? skew_decode(&r) : (struct erase_skew){0};
    return !r.bad;
}

void erase_hold_add(struct erase_hold *to, struct erase_hold hold)
{
    if (hold.exists && (!to->exists || hold.since_ms < to->since_ms)) *to = hold;
}

/* The state of one command. */
struct inquiry {
    struct view *view;
    struct erase_query query;
    struct erase_hold hold[HOLD_KINDS];
    bool must_wait;
    struct buf next, rest;
    struct erase_skew skew;
};

/* Returns false after an error reply. Otherwise the caller must call inquiry_end. */
static bool inquiry_begin(struct inquiry *q, struct view *v, const struct cmd_args *a,
                          struct reply *out)
{
    struct reader r = reader_of(a->v[2]);
    *q = (struct inquiry){v};
    q->query.began_ms = (int64_t)reader_u64(&r);
    q->query.remove_before_ms = (int64_t)reader_u64(&r);
    q->query.removes_unread = reader_u8(&r);
    q->query.is_patient = reader_u8(&r);
    q->query.fence_ms = (int64_t)reader_u64(&r);
    q->query.fence_began_ms = (int64_t)reader_u64(&r);
    if (r.bad) reply_error(out, ERR_BAD);
    return !r.bad;
}

static void inquiry_end(struct inquiry *q, struct reply *out)
{
    SCOPED_BUF answer = {0};
    for (const struct erase_hold *h = q->hold; h < q->hold + HOLD_KINDS; h++) {
        buf_u8(&answer, h->exists);
        buf_varint(&answer, (uint64_t)h->since_ms);
        buf_varint(&answer, (uint64_t)h->until_ms);
    }
    buf_u8(&answer, q->must_wait);
    buf_blob(&answer, buf_bytes(&q->next));
    buf_blob(&answer, buf_bytes(&q->rest));
    if (q->skew.ahead_ms) skew_encode(q->skew, &answer);
    if (!q->view->missed) reply_bulk(out, buf_bytes(&answer));
    buf_deinit(&q->next);
    buf_deinit(&q->rest);
}

/* Converts a past time of the group's clock to a time of day that is not too late. A clock that is
 * ahead runs at half speed (node/core/commit_clock.h). */
static int64_t time_of_day(const struct view *v, int64_t ms)
{
    int64_t ahead_ms = v->now_ms > v->wall_ms ? v->now_ms - v->wall_ms : 0;
    if (ahead_ms > CLOCK_AHEAD_MS && ms < v->now_ms) ms -= v->now_ms - ms;
    return ms > ahead_ms ? ms - ahead_ms : 0;
}

/* Like time_of_day, for a hold. The events of feeds have commit times, for which that estimate
 * becomes ever older while the group's time is ahead. The query's fence bounds it from below. */
static int64_t hold_time_of_day(const struct inquiry *q, enum erase_hold_kind kind, int64_t ms)
{
    int64_t estimate_ms = time_of_day(q->view, ms), least_ms = q->query.fence_began_ms;
    bool follows_fence = kind == HOLD_FEED && ms >= q->query.fence_ms;
    return follows_fence && estimate_ms < least_ms ? least_ms : estimate_ms;
}

static void add_hold(struct inquiry *q, enum erase_hold_kind kind, int64_t since_ms,
                     int64_t until_ms)
{
    since_ms = hold_time_of_day(q, kind, since_ms);
    bool matters = since_ms < q->query.began_ms || kind == HOLD_TOKEN;
    erase_hold_add(&q->hold[kind],
                   (struct erase_hold){matters, since_ms, time_of_day(q->view, until_ms)});
}

/* Like add_hold, for a hold that usually goes within a second. Returns false if the page ends. */
static bool add_brief_hold(struct inquiry *q, enum erase_hold_kind kind, int64_t since_ms)
{
    q->must_wait = q->query.is_patient && hold_time_of_day(q, kind, since_ms) < q->query.began_ms;
    if (!q->must_wait) add_hold(q, kind, since_ms, 0);
    return !q->must_wait;
}

/* ---- group 0 ---- */

static void check_snapshot(void *ctx, const struct db_snapshot_meta *s)
{
    add_hold(ctx, HOLD_SNAPSHOT, (int64_t)s->created_ms - SNAPSHOT_DELAY_MS_MAX,
             (int64_t)s->expires_ms);
}

static int64_t job_time_ms(struct view *v, uint8_t kind, uint64_t job, int64_t otherwise_ms)
{
    struct bytes row;
    if (job_get(v, kind, job, &row) != VIEW_FOUND) return otherwise_ms;
    struct reader r = reader_of(row);
    return (int64_t)reader_u64(&r);
}

/* A job is as old as the snapshot that its user supplied, even after that was dropped. */
static void check_job(struct inquiry *q, const struct job_entry *e)
{
    struct view *v = q->view;
    int64_t snapshot_ms = job_time_ms(v, 'a', e->job, -1);
    int64_t kept_ms = job_time_ms(v, 'z', e->job, v->now_ms) + ERASE_JOB_GRACE_MS;
    if (v->missed) return;
    int64_t since_ms =
        snapshot_ms < 0 ? (int64_t)e->submitted_ms : snapshot_ms - SNAPSHOT_DELAY_MS_MAX;
    bool may_go = job_head_ended(&e->head) && time_of_day(v, since_ms) < q->query.remove_before_ms;
    if (may_go && kept_ms <= v->now_ms)
        (void)job_delete(v, e->job);
    else
        add_hold(q, HOLD_JOB, since_ms, may_go ? kept_ms : 0);
}

/* The row has a kind of the feeds, because restores and standbys must leave it out likewise. */
static void update_skew(struct view *v, struct erase_skew *skew)
{
    SCOPED_BUF key = {0}, value = {0};
    struct bytes stored;
    int64_t ahead_ms = v->now_ms - v->wall_ms;
    keys_kind(&key, 0, KEYS_FEED_PROGRESS);
    if (view_get(v, buf_bytes(&key), &stored) == VIEW_FOUND)
        *skew = skew_decode((struct reader[]){reader_of(stored)});
    if (v->missed || ahead_ms <= CLOCK_AHEAD_MS) return;
    if (skew->ahead_ms < ahead_ms) skew->ahead_ms = ahead_ms;
    skew->until_ms = v->now_ms + 2 * ERASE_SKEW_INTERVAL_MS;
    skew_encode(*skew, &value);
    view_put(v, buf_bytes(&key), buf_bytes(&value));
}

static void erase_meta(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct inquiry q;
    struct job_listing jobs;
    struct feed_catalog feeds;
    SCOPED_BUF key = {0};
    if (!inquiry_begin(&q, v, a, out)) return;
    update_skew(v, &q.skew);
    db_snapshot_each(v, check_snapshot, &q);
    if (job_list(v, &jobs))
        for (uint32_t i = 0; i < jobs.count; i++) check_job(&q, &jobs.entry[i]);
    job_listing_free(&jobs);
    bool has_catalog = feed_catalog_get(v, &feeds);
    for (uint32_t i = 0; has_catalog && i < feeds.count; i++) {
        feed_stream_key(&key, feeds.feed[i].name);
        buf_blob(&q.rest, buf_bytes(&key));
    }
    inquiry_end(&q, out);
}

/* ---- feeds ---- */

/* Returns the newest id up to which the entries may be removed. */
static struct stream_id last_removable(const struct inquiry *q, struct feed_stream *f)
{
    if (!q->query.removes_unread) return feed_readers_acknowledged(f);
    return (struct stream_id){(uint64_t)q->view->now_ms - UNREAD_GRACE_MS};
}

/* Removes the oldest entries, up to the first marker that follows all events of the query. Returns
 * true if more should go. */
static bool trim_feed(struct inquiry *q, struct feed_stream *f)
{
    struct stream *s = &f->stream;
    struct stream_id last = last_removable(q, f);
    struct counted_map_cursor p;
    uint64_t count = 0;
    bool is_early = false;
    if (q->view->missed) return false;
    for (bool has = stream_entry_at(s, 0, &p); has && count < PAGE_EVENTS; count++) {
        struct feed_entry e = feed_entry_of(p.value);
        int64_t end_ms = q->query.remove_before_ms + (e.is_marker ? 0 : DISORDER_MS_MAX);
        if (count + 1 == stream_length(s) || hold_time_of_day(q, HOLD_FEED, e.time_ms) >= end_ms)
            break;
        is_early = stream_id_compare(stream_entry_id(&p), last) > 0;
        if (is_early) break;
        has = counted_map_next(&s->c.map[0], &p);
    }
    feed_stream_remove_oldest(f, count);
    /* The readers may be just about to get there. */
    q->must_wait = is_early && q->query.is_patient && !stream_id_is_zero(last);
    return count == PAGE_EVENTS || q->must_wait;
}

/* Events are not in the order of their times, but none is earlier than a marker before it. */
static void scan_feed(struct inquiry *q, struct feed_stream *f, struct stream_id from)
{
    struct stream *s = &f->stream;
    struct counted_map_cursor p;
    struct stream_span rest = stream_between(s, from, STREAM_ID_MAX);
    bool has = rest.count && stream_entry_at(s, rest.rank, &p);
    for (uint64_t i = 0; has && i < PAGE_EVENTS; i++, has = counted_map_next(&s->c.map[0], &p)) {
        struct feed_entry e = feed_entry_of(p.value);
        const struct erase_hold *h = &q->hold[HOLD_FEED];
        if (e.is_marker && hold_time_of_day(q, HOLD_FEED, e.time_ms) >=
                               (h->exists ? h->since_ms : q->query.began_ms))
            return;
        if (!e.is_marker && e.time_ms) add_hold(q, HOLD_FEED, e.time_ms, 0);
    }
    if (has) from = stream_entry_id(&p);
    /* Earlier events may still arrive from other groups. */
    int64_t marker_ms = feed_sink_marker_ms(q->view, s->c.o.key, f->spec.id);
    if (!has && (f->failed || add_brief_hold(q, HOLD_FEED, marker_ms))) return;
    buf_u64(&q->next, from.ms);
    buf_u64(&q->next, from.seq);
}

static void erase_feed(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct inquiry q;
    struct feed_stream f;
    struct reader cursor = reader_of(a->v[3]);
    struct stream_id from = {.ms = reader_u64(&cursor)};
    from.seq = reader_u64(&cursor);
    if (!inquiry_begin(&q, v, a, out)) return;
    if (!feed_stream_open(v, a->v[4], &f)) return inquiry_end(&q, out);
    bool has_events = f.stream.exists && stream_length(&f.stream) > f.markers;
    if (has_events && stream_id_is_zero(from) && trim_feed(&q, &f))
        buf_u8(&q.next, 0); /* the same page again */
    else if (f.stream.exists && !v->missed)
        scan_feed(&q, &f, has_events ? from : f.stream.last);
    feed_stream_end(&f);
    inquiry_end(&q, out);
}

/* ---- the rows of a group ---- */

struct survey {
    struct inquiry *inquiry;
    struct catalog indexes;
    struct buf from; /* the rows below it need no visit */
    struct buf field_rows;
    uint32_t rows, field_count, skips;
};

static void skip_to_kind(struct survey *s, struct bytes row, uint8_t kind)
{
    keys_kind(&s->from, be16_get(row.data), kind);
}

/* An index has the rows of deleted documents while it has queued keys or is being repaired. */
static bool check_index_row(struct survey *s, struct bytes row, struct bytes value)
{
    struct anchor a = {0};
    struct catalog_entry index;
    uint32_t id;
    bool is_state = anchor_parse_head(row, ROW_STATE, &a.slot, &id);
    if (is_state && catalog_find_id(&s->indexes, id, &index)) {
        (void)anchor_decode(value, &a);
        bool is_behind = a.queue.first != a.queue.end || a.phase >= ANCHOR_BUILDING;
        if (is_behind && !add_brief_hold(s->inquiry, HOLD_INDEX, 0)) return false;
    }
    buf_clear(&s->from);
    buf_append(&s->from, row.data, ROW_HEAD - 1);
    buf_u8(&s->from, UINT8_MAX);
    return true;
}

static void check_token(struct inquiry *q, struct bytes row, struct bytes value)
{
    struct token_index t = token_index_parse(row, value);
    if (t.has_data)
        add_hold(q, HOLD_TOKEN, t.stored_ms, token_reply_kept_until_ms(&t, TOKEN_REPLY_KEPT_MS));
}

/* A prepared transaction may store its token in a slot that the survey has passed by then. */
static bool check_transaction(struct inquiry *q, const struct txn_record *txn)
{
    struct effect e;
    for (struct reader r = reader_of(txn->effects); effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_PUT && token_is_index_row(e.key)) check_token(q, e.key, e.value);
    return add_brief_hold(q, HOLD_WRITE, (int64_t)(txn->start >> 20));
}

static bool check_expiry_row(struct survey *s, struct bytes row)
{
    struct inquiry *q = s->inquiry;
    int64_t ms = (int64_t)be64_get(row.data + 3);
    uint8_t kind = keys_expiry_parse(row).kind;
    if (kind == KEYS_STAGED) {
        if (!add_brief_hold(q, HOLD_WRITE, ms - STAGED_STRING_TTL_MS)) return false;
    } else if (ms < q->view->now_ms) {
        if (!add_brief_hold(q, HOLD_EXPIRY, ms)) return false;
    }
    if (kind == KEYS_FIELD_EXPIRY) {
        buf_blob(&s->field_rows, row);
        s->field_count++;
    }
    /* The rows of one kind are in the order of their times. */
    if (row.data[2] < KEYS_FIELD_EXPIRY) skip_to_kind(s, row, row.data[2] + 1);
    return true;
}

/* Returns false if the page must end before this row. */
static bool check_row(struct survey *s, struct bytes row, struct bytes value)
{
    struct txn_record txn;
    struct feed_event event;
    uint8_t kind = row.data[2];
    if (kind == KEYS_TXN && txn_record_get(value, &txn)) return check_transaction(s->inquiry, &txn);
    if (kind == KEYS_FEED_EVENT && feed_event_decode(value, &event))
        return add_brief_hold(s->inquiry, HOLD_FEED, event.time_ms);
    if (kind == KEYS_INDEX) return check_index_row(s, row, value);
    if (token_is_index_row(row)) {
        check_token(s->inquiry, row, value);
        return true;
    }
    if (kind >= KEYS_EXPIRY && kind <= KEYS_DB_EXPIRY) return check_expiry_row(s, row);
    if (kind > KEYS_DB_EXPIRY)
        keys_slot(&s->from, be16_get(row.data) + 1);
    else
        skip_to_kind(s, row,
                     kind < KEYS_TXN          ? KEYS_TXN
                     : kind < KEYS_FEED_EVENT ? KEYS_FEED_EVENT
                     : kind < KEYS_INDEX      ? KEYS_INDEX
                                              : KEYS_EXPIRY);
    return true;
}

static bool visit_row(void *ctx, struct bytes row, struct bytes value)
{
    struct survey *s = ctx;
    if (bytes_compare(row, buf_bytes(&s->from)) < 0) return ++s->skips < SKIPS_PER_SEEK;
    bool is_full = ++s->rows > PAGE_ROWS || s->field_count >= PAGE_FIELD_ROWS ||
                   s->field_rows.size >= PAGE_BYTES;
    s->skips = 0;
    if (!is_full && check_row(s, row, value)) return view_work(s->inquiry->view, ROW_NS);
    buf_append_bytes(&s->inquiry->next, row);
    return false;
}

/* The row for the expiry of a hash's fields has the key's name, and outlives the hash. */
static bool is_obsolete(struct view *v, struct bytes row)
{
    struct keys_expiry_target target = keys_expiry_parse(row);
    struct object o;
    return object_get_stored(v, target.db, target.key, &o) == OBJECT_OK &&
           (o.type != OBJECT_HASH || !o.maps);
}

static void erase_survey(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct inquiry q;
    struct survey s = {&q};
    SCOPED_BUF lo = {0}, hi = {0};
    if (a->v[3].size < 2) return reply_error(out, ERR_BAD);
    uint16_t slot = be16_get(a->v[3].data);
    if (slot < v->slot_lo || slot >= v->slot_hi) return view_refuse(v, VIEW_CROSS_GROUP);
    if (!catalog_read_local(v, &s.indexes) || !inquiry_begin(&q, v, a, out)) return;
    uint16_t end = (uint16_t)(slot + PAGE_SLOTS < v->slot_hi ? slot + PAGE_SLOTS : v->slot_hi);
    keys_slot(&hi, end);
    buf_append_bytes(&s.from, a->v[3]);
    for (int seeks = 0; !q.next.size && view_work(v, SEEK_NS); seeks++) {
        buf_clear(&lo);
        buf_append_bytes(&lo, buf_bytes(&s.from));
        s.skips = 0;
        if (bytes_compare(buf_bytes(&lo), buf_bytes(&hi)) >= 0) break;
        if (seeks == PAGE_SEEKS)
            buf_append_bytes(&q.next, buf_bytes(&lo));
        else if (view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, visit_row, &s) != VIEW_FOUND)
            break;
    }
    if (!q.next.size && end < SLOT_COUNT) keys_slot(&q.next, end);
    for (struct reader r = reader_of(buf_bytes(&s.field_rows)); reader_remaining(&r);) {
        struct bytes row = reader_blob(&r);
        if (is_obsolete(v, row)) buf_blob(&q.rest, row);
    }
    buf_deinit(&s.from);
    buf_deinit(&s.field_rows);
    inquiry_end(&q, out);
}

/* A request of a former coordinator may arrive after a later round has erased the row. Its deletion
 * would bring the key's name back into the log. */
static bool is_stored(struct view *v, struct bytes row)
{
    struct bytes value;
    return view_get(v, row, &value) == VIEW_FOUND;
}

/* Answers with the rows that it has left for another call. A standby that is loading must keep the
 * rows of its primary, which may belong to a hash that it has not loaded yet. */
static void erase_rows(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct inquiry q;
    struct reader r = reader_of(a->v[3]);
    if (!inquiry_begin(&q, v, a, out)) return;
    if (follow_is_loading(v)) add_hold(&q, HOLD_PRIMARY, 0, 0);
    while (reader_remaining(&r) && !v->missed && !follow_is_loading(v)) {
        struct bytes row = reader_blob(&r);
        if (row.size < KEYS_EXPIRY_HEAD) break;
        uint16_t slot = be16_get(row.data);
        if (slot < v->slot_lo || slot >= v->slot_hi || v->effects.size > v->effects_max / 4)
            buf_blob(&q.rest, row);
        else if (is_obsolete(v, row) && is_stored(v, row))
            view_del(v, row);
    }
    inquiry_end(&q, out);
}

/* ---- requests ---- */

/* The time of a request follows the horizon of every round that has begun. */
static void store_request(struct map_change *c, enum ring_erasure_request request)
{
    struct ring_erasure *e = &c->settings.erasure;
    bool is_open = e->requested_ms > e->erased_ms;
    if (!is_open || e->request < request) e->request = request;
    e->requested_ms = (c->v->wall_ms > e->horizon_ms ? c->v->wall_ms : e->horizon_ms) + 1;
    e->revision++;
    c->settings.epoch++;
    c->changed = true;
    map_change_end(c);
}

static void cmd_erase(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    if (a->count > 3 || (a->count == 3 && !bytes_equal_nocase(a->v[2], "feeds")))
        return reply_error(out, "ERR syntax: SYNOD ERASE [FEEDS]");
    if (v->lost_groups) return reply_lost_keys(out, "erase deleted data");
    if (!map_change_begin(&c, v, out)) return;
    store_request(&c, a->count == 3 ? ERASURE_WITH_FEEDS : ERASURE_BY_OPERATOR);
    reply_i64(out, c.settings.erasure.requested_ms);
}

static void cmd_bgrewriteaof(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct map_change c;
    (void)a;
    if (!map_change_begin(&c, v, out)) return;
    int64_t last_ms = c.settings.erasure.requested_ms;
    if (last_ms && v->wall_ms < last_ms + DAY_MS)
        return reply_simple(out, "Nothing started, because deleted data is erased at most once a "
                                 "day in this way; use synod erase");
    /* A later time would extend the operator's request to newer events and results. */
    if (last_ms > c.settings.erasure.erased_ms && c.settings.erasure.request != ERASURE_BY_CRON)
        return reply_simple(out, "Nothing started, because synod erase has not finished");
    store_request(&c, ERASURE_BY_CRON);
    reply_simple(out, "Background append only file rewriting started");
}

#define INTERNAL(name, arity, flags, key, fn, summary, ...)                                        \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | (flags), key, key, !!(key),            \
            CMD_FANOUT_NONE, fn, "cluster", "synod 0.12", "O(N)", summary, "", __VA_ARGS__         \
    }

static const struct command commands[] = {
    {"bgrewriteaof", NULL, 1, CMD_SYSTEM | CMD_WRITE | CMD_ADMIN | CMD_NOSCRIPT,
     .fn = cmd_bgrewriteaof, .group = "server", .since = "1.0.0",
     .complexity = "O(1); reads all keys in the background",
     .summary = "Starts to erase deleted data from the disks of all nodes, at most once a day",
     .syntax = "", .traits = CMD_AFTER_COMMIT},
    {"erase", "synod", -2, CMD_SYSTEM | CMD_WRITE | CMD_ADMIN | CMD_NOSCRIPT, .fn = cmd_erase,
     .group = "cluster", .since = "synod 0.12",
     .complexity = "O(1); reads all keys in the background",
     .summary = "Starts to erase deleted data from the disks of all nodes, and returns the Unix "
                "time in milliseconds up to which it will",
     .syntax = "[FEEDS]"},
    INTERNAL("erase-feed", 5, CMD_WRITE, 4, erase_feed, "Finds a feed's oldest event"),
    INTERNAL("erase-meta", 4, CMD_WRITE | CMD_SYSTEM, 0, erase_meta,
             "Finds the oldest snapshot and job"),
    INTERNAL("erase-rows", 4, CMD_WRITE, 0, erase_rows, "Deletes obsolete rows"),
    INTERNAL("erase-survey", 4, CMD_READONLY, 0, erase_survey,
             "Finds the rows that hold deleted data",
             .traits = CMD_LONG_READ | CMD_FORGETS_REPLIES),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows erase_section = {commands, &command_count};
EXTENSION_ADD(commands, erase_section);
