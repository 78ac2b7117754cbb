/* Carries out changes of the catalog, with one request in flight. A new version is installed in the
 * groups in slot order (INV-FEED-1), then the streams are created or deleted, and then the version
 * is settled. While the catalog is settled, the driver scans the initial data of new feeds. */
#include "features/feeds/node/feeds.h"
#include "node/router/router.h"
#include "redis/command/scan.h"

#define RETRY_NS         (20 * MS)
#define SAVE_INTERVAL_NS (1000 * MS) /* a new driver repeats this much of a scan */
#define NUMBERS_MAX      5

/* Returns the driver, or NULL if the term has ended or the request must be repeated. */
static struct feed_driver *on_reply(struct feed_outbox *o, struct parsed_reply got)
{
    if (!feed_outbox_release(o)) return NULL;
    o->driver.sending = false;
    timer_set(&o->node->timers, &o->group->schedule.tick_timer, o->node->now);
    if (!got.failure) return &o->driver;
    o->driver.retry_at = o->node->now + RETRY_NS;
    return NULL;
}

static void on_installed(void *ctx, struct parsed_reply got)
{
    struct feed_outbox *o = ctx;
    struct feed_driver *d = on_reply(o, got);
    if (!d) return;
    if (got.number == d->slot) d->retry_at = o->node->now + TICK;
    d->slot = (uint32_t)got.number;
}

static void on_stream_updated(void *ctx, struct parsed_reply got)
{
    struct feed_driver *d = on_reply(ctx, got);
    if (d) d->streams++;
}

static void on_stored(void *ctx, struct parsed_reply got)
{
    (void)on_reply(ctx, got);
}

/* The pass over the first database shows which others have keys. Newer keys have events anyway. */
static void on_scanned(void *ctx, struct parsed_reply got)
{
    struct feed_outbox *o = ctx;
    struct feed_driver *d = on_reply(o, got);
    struct parsed_reply cursor, time, dbs;
    if (!d || !reply_parse_next(&got, &cursor) || !reply_parse_next(&got, &time) ||
        !reply_parse_next(&got, &dbs))
        return;
    const struct feed *f = feed_catalog_find(&o->catalog, d->scanning);
    d->scan.cursor = (uint64_t)cursor.number;
    d->scan.used_dbs |= (uint64_t)dbs.number;
    if (d->scan.newest_ms < time.number) d->scan.newest_ms = time.number;
    if (!f || d->scan.cursor < scan_slot_cursor(SLOT_COUNT)) return;
    d->scan.cursor = 0;
    do d->scan.db++;
    while (d->scan.db < KEYS_DATABASES && !((f->databases & d->scan.used_dbs) >> d->scan.db & 1));
}

/* Sends a command whose arguments are `count` numbers and then `last`, if that is not empty. */
static void send_command(struct feed_outbox *o, uint16_t slot, struct router_command c,
                         const uint64_t *number, struct bytes last)
{
    char text[NUMBERS_MAX * REPLY_I64_MAX], *at = text;
    struct bytes args[NUMBERS_MAX + 1];
    for (uint32_t i = 0; i < c.count; i++) {
        args[i] = bytes_of(at, reply_format_i64(at, (int64_t)number[i]));
        at += args[i].size;
    }
    if (last.size) args[c.count++] = last;
    c.arg = args;
    c.ctx = o;
    o->driver.sending = true;
    o->references++;
    (void)router_send_to_slot(o->node, slot, &c);
}

static void install_step(struct feed_outbox *o)
{
    struct feed_driver *d = &o->driver;
    SCOPED_BUF key = {0};
    if (d->version != o->catalog.version) {
        d->version = o->catalog.version;
        d->slot = d->streams = 0;
    }
    if (d->slot < SLOT_COUNT) {
        struct router_command c = {"synod|feed-install", .count = 1, .done = on_installed};
        send_command(o, (uint16_t)d->slot, c, (uint64_t[]){d->slot}, buf_bytes(&o->catalog_row));
    } else if (d->streams < o->catalog.count) {
        struct router_command c = {"synod|feed-stream", .done = on_stream_updated};
        feed_stream_key(&key, o->catalog.feed[d->streams].name);
        send_command(o, node_slot(o->node, buf_bytes(&key)), c, NULL, buf_bytes(&key));
    } else {
        struct router_command c = {"synod|feed-settle", .count = 1, .done = on_stored};
        send_command(o, 0, c, &d->version, BYTES(""));
    }
}

static void scan_step(struct feed_outbox *o, const struct feed *f)
{
    struct feed_driver *d = &o->driver;
    if (d->scanning != f->id) {
        d->scanning = f->id;
        d->scan = f->scan;
        d->save_at = o->node->now + SAVE_INTERVAL_NS;
    }
    if (d->scan.db == KEYS_DATABASES || o->node->now >= d->save_at) {
        struct router_command c = {"synod|feed-scanned", .count = 5, .done = on_stored};
        uint64_t numbers[] = {f->id, d->scan.db, d->scan.cursor, (uint64_t)d->scan.newest_ms,
                              d->scan.used_dbs};
        d->save_at = o->node->now + SAVE_INTERVAL_NS;
        send_command(o, 0, c, numbers, BYTES(""));
    } else {
        struct router_command c = {"synod|feed-scan", .count = 3, .done = on_scanned,
                                   .db = d->scan.db};
        uint16_t slot = (uint16_t)(d->scan.cursor >> SCAN_HASH_BITS);
        send_command(o, slot, c, (uint64_t[]){slot, f->id, d->scan.cursor}, BYTES(""));
    }
}

/* A catalog that is not committed must not leave the group. */
void feed_driver_tick(struct feed_outbox *o)
{
    const struct shard *s = o->group->shard;
    if (s->slot_lo || o->driver.sending || s->applied < o->catalog_position ||
        !group_due(o->group, o->driver.retry_at))
        return;
    if (!o->catalog.settled) return install_step(o);
    for (const struct feed *f = o->catalog.feed; f < o->catalog.feed + o->catalog.count; f++)
        if (feed_is_scanning(f)) return scan_step(o, f);
}
