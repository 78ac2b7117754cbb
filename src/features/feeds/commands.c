/* FEED LIST and FEED COPY, and the internal commands that create and drop feeds and scan their
 * initial data. features/feeds/node/driver.c sends most of them. Each may be repeated. Numbers are
 * decimal.
 *
 *   SYNOD FEED-CREATE name MATCH ...    group 0; replies with the feed's id unless it is active
 *   SYNOD FEED-DROP name                group 0; replies with the feed's id unless it is gone
 *   SYNOD FEED-AWAIT id                 group 0; TRYAGAIN until that feed is active or gone
 *   SYNOD FEED-INSTALL slot catalog     replies with the next slot that needs the catalog
 *   SYNOD FEED-SETTLE version           group 0; all groups and streams reflect this version
 *   SYNOD FEED-SCAN slot feed cursor    replies with the next cursor, the group's time and the
 *                                       bit set of its databases that have keys
 *   SYNOD FEED-SCANNED feed db cursor ms dbs   group 0; stores the progress of the scan */
#include "base/array.h"
#include "redis/command/scan.h"
#include "features/feeds/readers.h"
#include "features/feeds/redo.h"
#include "features/feeds/sink.h"
#include "redis/internal/participant.h"
#include "redis/internal/cluster_map_rows.h"
#include "redis/command/follow.h"
#include "redis/protocol/lost_keys_error.h"

#define SCAN_KEYS_MAX  1000         /* visited by one FEED-SCAN */
#define SCAN_BYTES_MAX (256u << 10) /* of its events */
#define EVENT_BYTES    160          /* an estimate, without the key and the value */
#define COPY_BYTE_NS   4            /* approximate cost of FEED COPY */

#define TEXT_IN_PROGRESS "the change of the feed has not reached all groups yet"

static uint64_t number_at(const struct cmd_args *a, uint32_t i)
{
    int64_t n = 0;
    return bytes_to_i64(a->v[i], &n) && n > 0 ? (uint64_t)n : 0;
}

/* ---- the original catalog ---- */

struct edit {
    struct map_change map;
    struct feed_catalog catalog;
};

static bool edit_begin(struct edit *e, struct view *v, struct reply *out)
{
    return map_change_begin(&e->map, v, out) && feed_catalog_get(v, &e->catalog);
}

/* Stores the catalog under a new version, which must then be installed in all groups. */
static void edit_publish(struct edit *e)
{
    e->map.settings.has_feeds = e->catalog.count > 0;
    e->map.changed = true;
    e->catalog.version = ++e->map.settings.epoch;
    e->catalog.settled = false;
    feed_catalog_put(e->map.v, 0, &e->catalog);
    map_change_end(&e->map);
}

static void reply_done(struct edit *e)
{
    map_change_end_with_epoch(&e->map);
    reply_ok(e->map.out);
}

/* The sender must now wait with FEED-AWAIT. A repeated FEED-CREATE or FEED-DROP could undo the
 * command of another client. */
static void reply_in_progress(struct edit *e, uint64_t id)
{
    reply_i64(e->map.out, (int64_t)id);
}

static void feed_create(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct edit e;
    struct feed feed;
    if (!feed_parse(a, 2, v->databases, &feed, out) || !edit_begin(&e, v, out)) return;
    if (!follow_admits_map_change(v, out)) return;
    const struct feed *old = feed_catalog_find_name(&e.catalog, feed.name);
    if (old && old->state != FEED_DROPPING && !feed_has_same_options(old, &feed))
        return reply_error(out, "ERR a feed with this name has other options; drop it first, or "
                                "choose another name");
    if (old && old->state == FEED_ACTIVE) return reply_done(&e);
    if (!old && e.catalog.count == FEEDS_MAX)
        return reply_failf(out, FAILURE_LIMIT,
                           "the cluster has %d feeds, which is the limit; drop one first",
                           FEEDS_MAX);
    if (old && old->state == FEED_DROPPING)
        return reply_failf(out, FAILURE_TRYAGAIN,
                           "a feed with this name is still being dropped; nothing "
                           "was changed, check `synod status` and repeat the command");
    if (old) return reply_in_progress(&e, old->id);
    if (feed.snapshot && v->lost_groups) return reply_lost_keys(out, "scan the data for a feed");
    feed.id = e.map.settings.epoch + 1;
    feed.created_ms = v->now_ms;
    e.catalog.feed[e.catalog.count++] = feed;
    edit_publish(&e);
    reply_in_progress(&e, feed.id);
}

static void feed_drop(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct edit e;
    if (!edit_begin(&e, v, out)) return;
    struct feed *feed = feed_catalog_find_name(&e.catalog, a->v[2]);
    if (!feed) return reply_done(&e);
    reply_in_progress(&e, feed->id);
    if (feed->state == FEED_DROPPING) return;
    feed->state = FEED_DROPPING;
    edit_publish(&e);
}

/* A feed that is being dropped never becomes active again, so one condition serves both changes. */
static void feed_await(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct edit e;
    if (!edit_begin(&e, v, out)) return;
    const struct feed *feed = feed_catalog_find(&e.catalog, number_at(a, 2));
    !feed || feed->state == FEED_ACTIVE ? reply_done(&e)
                                        : reply_failf(out, FAILURE_TRYAGAIN, TEXT_IN_PROGRESS);
}

static void feed_settle(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct edit e;
    struct feed_catalog *c = &e.catalog;
    if (!edit_begin(&e, v, out)) return;
    reply_ok(out);
    if (c->settled || c->version != number_at(a, 2)) return;
    uint32_t before = c->count;
    c->count = 0;
    for (uint32_t i = 0; i < before; i++) {
        if (c->feed[i].state == FEED_DROPPING) continue;
        c->feed[c->count] = c->feed[i];
        c->feed[c->count++].state = FEED_ACTIVE;
    }
    c->settled = true;
    c->count < before ? edit_publish(&e) : feed_catalog_put(v, 0, c);
}

/* The end of the scan is published, because the stream's group needs it for markers. */
static void feed_scanned(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct edit e;
    uint64_t db = number_at(a, 3);
    int64_t used_dbs = -1;
    (void)bytes_to_i64(a->v[6], &used_dbs);
    if (!edit_begin(&e, v, out)) return;
    reply_ok(out);
    struct feed *feed = feed_catalog_find(&e.catalog, number_at(a, 2));
    if (!feed || !feed_is_scanning(feed) || db > KEYS_DATABASES) return;
    feed->scan = (struct feed_scan){(uint8_t)db, number_at(a, 4), (uint64_t)used_dbs,
                                    (int64_t)number_at(a, 5)};
    feed_is_scanning(feed) ? feed_catalog_put(v, 0, &e.catalog) : edit_publish(&e);
}

static void feed_list(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_catalog c;
    (void)a;
    if (!feed_catalog_get(v, &c)) return;
    reply_array(out, c.count);
    for (uint32_t i = 0; i < c.count; i++) reply_bulk(out, c.feed[i].name);
}

/* ---- in every group ---- */

/* A group is done with a version once it has deleted the outbox rows of the dropped feeds. */
static void feed_install(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_catalog own, c;
    uint64_t slot = number_at(a, 2);
    bool must_wait = v->feed.deletes_dropped;
    if (!feed_catalog_decode(a->v[3], &c)) return reply_error(out, ERR_SYNTAX);
    if (slot < v->slot_lo || slot >= v->slot_hi) return view_refuse(v, VIEW_CROSS_GROUP);
    if (!feed_catalog_get(v, &own)) return;
    if (own.version < c.version) {
        feed_catalog_put(v, v->slot_lo, &c);
        for (uint32_t i = 0; i < c.count; i++) must_wait |= c.feed[i].state == FEED_DROPPING;
    }
    reply_i64(out, must_wait ? (int64_t)slot : v->slot_hi);
}

struct page {
    struct view *view;
    const struct feed *feed;
    struct buf rows, row; /* the meta rows of the matching keys, as blobs */
    uint64_t cursor;      /* of the last visited key; at the end, of the next page */
    uint64_t visited, bytes, bytes_max;
    bool full;
};

static bool page_add(void *ctx, uint64_t cursor, const struct object *o)
{
    struct page *p = ctx;
    p->full = cursor != p->cursor && (p->visited >= SCAN_KEYS_MAX || p->bytes >= p->bytes_max);
    p->cursor = cursor;
    p->visited++;
    if (p->full || !bytes_glob(p->feed->pattern, o->key, false)) return !p->full;
    uint64_t most = p->feed->value_bytes_max + feed_event_fields_max(p->view);
    p->bytes += EVENT_BYTES + 2 * o->key.size + (o->live_bytes < most ? o->live_bytes : most);
    keys_meta(&p->row, o->slot, p->view->db, o->key);
    buf_blob(&p->rows, buf_bytes(&p->row));
    return true;
}

static void request_event(struct view *v, struct bytes row, uint64_t feed)
{
    int64_t time_ms = txn_time_of_value(v, row, feed_time_ms(v));
    feed_note_snapshot(v, row, feed, (struct feed_hash_rest){.time_ms = time_ms});
}

/* Requests an event for each key of one page of the selected database. The events pass through the
 * outbox, so they are ordered with the writes of their keys. */
static void feed_scan(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct feed_catalog c;
    uint64_t id = number_at(a, 3), from = number_at(a, 4);
    if (from < scan_slot_cursor(v->slot_lo) || from >= scan_slot_cursor(v->slot_hi))
        return view_refuse(v, VIEW_CROSS_GROUP);
    if (!feed_catalog_get(v, &c)) return;
    struct page p = {v, feed_catalog_find(&c, id), .cursor = from, .bytes_max = SCAN_BYTES_MAX};
    if (!p.feed || !v->changes.notes) return reply_error(out, "NOFEED the group has no such feed");
    if (p.bytes_max > v->effects_max / 8) p.bytes_max = v->effects_max / 8;
    if (p.bytes_max > p.feed->backlog_bytes_max / 4) p.bytes_max = p.feed->backlog_bytes_max / 4;
    view_lift_effects_max(v); /* a page has at least one key, however large its event is */
    if (scan_slots(v, from, v->slot_hi, page_add, &p)) {
        for (struct reader r = reader_of(buf_bytes(&p.rows)); reader_remaining(&r) && !v->missed;)
            request_event(v, reader_blob(&r), id);
        reply_array(out, 3);
        reply_i64(out, (int64_t)(p.full ? p.cursor : scan_slot_cursor(v->slot_hi)));
        reply_i64(out, feed_time_ms(v));
        reply_i64(out, (int64_t)v->feed.used_dbs);
    }
    buf_deinit(&p.rows);
    buf_deinit(&p.row);
}

/* FEED COPY key token cursor bytes */
static void feed_copy(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    SCOPED_BUF log = {0}, commands = {0};
    int64_t n[3];
    for (int i = 0; i < 3; i++)
        if (!bytes_to_i64(a->v[3 + i], &n[i]) || n[i] < (i == 2))
            return reply_error(out, ERR_NOT_INTEGER);
    if (object_get_stored(v, v->db, a->v[2], &o) != OBJECT_OK) return;
    size_t bytes_max = (uint64_t)n[2] < v->memory_max / 8 ? (size_t)n[2] : v->memory_max / 8;
    size_t expected = o.live_bytes < bytes_max || o.type == OBJECT_JSON ? o.live_bytes : bytes_max;
    if (!view_work(v, expected * COPY_BYTE_NS)) return;
    struct redo_source source = {v, &o, v->now_ms, v->wall_ms};
    v->now_ms = 0;
    uint64_t next = redo_put_value(&source, (uint64_t)n[1], bytes_max, &log);
    v->now_ms = source.now_ms;
    if (!view_allocates(v, 3 * log.size)) return;
    struct reader r = reader_of(buf_bytes(&log));
    redo_encode(&r, o.key, v->memory_max, &commands);
    if (reader_remaining(&r)) return view_refuse(v, VIEW_MEMORY);
    feed_note_copy(v, &o, (uint64_t)n[0]);
    reply_array(out, 2);
    reply_i64(out, (int64_t)next);
    reply_bulk(out, buf_bytes(&commands));
}

#define INTERNAL(name, arity, flags, key, fn, summary, kind_of)                                    \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | (flags), key, key, !!(key),            \
            CMD_FANOUT_NONE, fn, "cluster", "synod 0.10", "O(N)", summary, "", .kind = kind_of,    \
    }
#define AT_ORIGINAL(name, arity, fn, summary)                                                      \
    INTERNAL(name, arity, CMD_WRITE | CMD_SYSTEM, 0, fn, summary, CMD_IS_CATALOG)

static const struct command commands[] = {
    {"copy", "feed", 6, CMD_WRITE | CMD_ADMIN | CMD_NOSCRIPT | CMD_NOMULTI | CMD_NOBEGIN,
     .first = 2, .last = 2, .step = 1, .fn = feed_copy, .group = "server", .since = "synod 0.12",
     .complexity = "O(N) where N is the size of the reply",
     .summary = "Returns commands that rebuild a key, and marks their place in feeds with COMMANDS",
     .syntax = "key token cursor bytes", .traits = CMD_ACL_NOT_WRITE},
    {"list", "feed", 2, CMD_READONLY | CMD_SYSTEM | CMD_ADMIN | CMD_NOSCRIPT, .fn = feed_list,
     .group = "server", .since = "synod 0.10", .complexity = "O(1)",
     .summary = "Returns the names of the change feeds", .syntax = ""},
    INTERNAL("feed-ack", -5, CMD_WRITE, 2, feed_readers_ack, "Stores the position of a reader",
             CMD_IS_PLAIN),
    INTERNAL("feed-append", 5, CMD_WRITE, 2, feed_sink_append,
             "Appends a group's events to the stream of a feed", CMD_IS_PLAIN),
    INTERNAL("feed-await", 3, CMD_READONLY | CMD_SYSTEM, 0, feed_await,
             "Checks whether a feed is active or gone", CMD_IS_PLAIN),
    AT_ORIGINAL("feed-create", -5, feed_create, "Adds a feed to the catalog"),
    AT_ORIGINAL("feed-drop", 3, feed_drop, "Begins to drop a feed"),
    INTERNAL("feed-forget", 4, CMD_WRITE, 2, feed_readers_forget, "Removes a reader", CMD_IS_PLAIN),
    INTERNAL("feed-info", 3, CMD_READONLY, 2, feed_sink_info, "Describes a feed", CMD_IS_PLAIN),
    INTERNAL("feed-install", 4, CMD_WRITE, 0, feed_install, "Gives a group the catalog of feeds",
             CMD_IS_CATALOG),
    INTERNAL("feed-readers", 3, CMD_READONLY, 2, feed_readers_list, "Lists the readers of a feed",
             CMD_IS_PLAIN),
    INTERNAL("feed-scan", 5, CMD_WRITE | CMD_DENYOOM, 0, feed_scan,
             "Records events for one page of a feed's initial data", CMD_IS_BACKFILL),
    AT_ORIGINAL("feed-scanned", 7, feed_scanned, "Stores the progress of a feed's initial data"),
    AT_ORIGINAL("feed-settle", 3, feed_settle, "Records that all groups have the catalog"),
    INTERNAL("feed-stream", 3, CMD_WRITE, 2, feed_sink_update,
             "Creates or deletes the stream of a feed", CMD_IS_PLAIN),
    INTERNAL("feed-trim", 4, CMD_WRITE, 2, feed_readers_trim, "Removes acknowledged entries",
             CMD_IS_PLAIN),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows feed_section = {commands, &command_count};
EXTENSION_ADD(commands, feed_section);
