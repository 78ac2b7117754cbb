/* Relays events from a leader's outbox to the streams. Each queue has one batch in flight. */
#include "base/assert.h"
#include "features/feeds/node/feeds.h"
#include "node/replica/background.h"
#include "node/replica/replica.h"
#include "node/router/router.h"
#include "features/feeds/sink.h"
#include "base/mem.h"
#include "node/replica/disk_space.h"

#define MARK_INTERVAL_MS  1000
#define READ_RETRY_NS     (1000 * MS)
#define RETRY_NS          (50 * MS)
#define NO_SPACE_RETRY_NS (500 * MS)
#define BATCH_BYTES_MAX   (512u << 10)
#define BATCH_PARTIAL_MAX 8    /* the deletion of each such row reads a part of a hash */
#define DELETIONS_MAX     2048 /* per evaluation, for a dropped feed */

static uint64_t applied_entry(const struct shard *s)
{
    return s->objid_base + s->applied;
}

static struct bytes row_key(const struct feed_queue *q, size_t i, uint8_t key[FEED_EVENT_KEY_SIZE])
{
    const struct feed_item *item = feed_queue_at(q, i);
    feed_event_key_encode(&(struct feed_event_key){q->id, feed_item_position(item), item->slot},
                          key);
    return bytes_of(key, FEED_EVENT_KEY_SIZE);
}

/* ---- marks ---- */

/* All groups mark the same whole seconds, so that the stream gets one marker for each. A
 * transaction that is already prepared may get an earlier time, so the mark waits for its writes.
 */
static void mark_tick(struct feed_outbox *o)
{
    struct group *g = o->group;
    struct shard *s = g->shard;
    int64_t group_ms = group_time_ms(g), now_ms = group_commit_ms(g);
    int64_t passed_ms = now_ms % MARK_INTERVAL_MS;
    group_schedule_tick(g, o->node->now + (uint64_t)(MARK_INTERVAL_MS - passed_ms) * MS);
    if (!o->next_mark_ms && now_ms - passed_ms > o->mark.ms) {
        o->next_mark_ms = now_ms - passed_ms;
        o->next_mark_at = o->node->now;
    }
    if (!o->next_mark_ms) return;
    bool waits = locks_any_committing_by(&g->locks, LOCK_ALL_DBS, o->next_mark_at);
    waits |= group_delays_deletes(g);
    if (waits || !replica_may_write(g, false) || !shard_mark_time(s, group_ms)) return;
    o->mark = (struct feed_mark){o->next_mark_ms, now_ms, s->objid_base + s->next};
    o->next_mark_ms = 0;
    (void)group_barrier(g, s->next, true);
}

/* Returns true if no event from before the queue's mark follows its first `count` items. */
static bool reaches_mark(const struct feed_queue *q, size_t count)
{
    const struct feed_mark *mark = &q->relay.mark;
    if (!mark->ms || mark->entry > applied_entry(q->outbox->group->shard)) return false;
    if (count < feed_queue_count(q) && feed_queue_at(q, count)->entry <= mark->entry) return false;
    /* The later parts of a large hash have the time of its first part, but a later position. */
    for (size_t i = 0; i < feed_queue_count(q); i++) {
        const struct feed_item *item = feed_queue_at(q, i);
        if (item->kind == FEED_EVENT_PARTIAL && item->time_ms <= mark->made_ms) return false;
        if (i >= count && item->time_ms < mark->ms) return false;
    }
    return true;
}

/* ---- deleting ---- */

/* Returns feed_hash_rest.written_ms for the part that follows item `i`. Rows are deleted in order,
 * so the queue has every later change. A collision of key hashes only suppresses a marker. */
static int64_t written_since(const struct feed_queue *q, size_t i)
{
    const struct feed_item *part = feed_queue_at(q, i);
    int64_t ms = 0;
    while (++i < feed_queue_count(q)) {
        const struct feed_item *item = feed_queue_at(q, i);
        bool changes = item->key_hash == part->key_hash || item->kind == FEED_EVENT_FLUSH;
        if (changes && item->time_ms > ms) ms = item->time_ms;
    }
    return ms / MARK_INTERVAL_MS > part->time_ms / MARK_INTERVAL_MS ? ms : 0;
}

static void delete_rows(void *ctx, struct view *v)
{
    const struct feed_queue *q = ctx;
    uint8_t space[FEED_EVENT_KEY_SIZE];
    struct bytes value;
    struct feed_event e;
    for (size_t i = 0; i < q->relay.delivered && !v->missed; i++) {
        struct bytes key = row_key(q, i, space);
        if (feed_queue_at(q, i)->kind == FEED_EVENT_PARTIAL &&
            view_get(v, key, &value) == VIEW_FOUND && feed_event_decode(value, &e)) {
            e.rest.written_ms = written_since(q, i);
            feed_note_snapshot(v, e.row, q->id, e.rest);
        }
        view_del(v, key);
    }
}

/* Returns false if the group cannot write now. */
static bool delete_delivered(struct feed_queue *q)
{
    struct leader_write w = {delete_rows, q, .block = true};
    if (replica_write(q->outbox->group, &w, NULL) != SHARD_DONE) return false;
    feed_queue_pop(q, q->relay.delivered);
    q->relay.delivered = 0;
    return true;
}

/* ---- sending ---- */

/* Events of different slots can have the same position after a merge. A batch must not end between
 * them, because the stream's group would take the later ones for duplicates. */
static bool may_end_before(const struct feed_queue *q, size_t i)
{
    return i && feed_position_compare(feed_item_position(feed_queue_at(q, i - 1)),
                                      feed_item_position(feed_queue_at(q, i))) != 0;
}

/* Returns the number of items in the next batch. */
static size_t batch_count(const struct feed_queue *q)
{
    const struct shard *s = q->outbox->group->shard;
    size_t bytes_max = s->effects_max / 8 < BATCH_BYTES_MAX ? s->effects_max / 8 : BATCH_BYTES_MAX;
    uint64_t committed = applied_entry(s);
    size_t i = 0, bytes = 0, partial = 0;
    for (; i < feed_queue_count(q) && feed_queue_at(q, i)->entry <= committed; i++) {
        bytes += feed_queue_at(q, i)->bytes;
        if ((bytes > bytes_max || partial >= BATCH_PARTIAL_MAX) && may_end_before(q, i)) break;
        partial += feed_queue_at(q, i)->kind == FEED_EVENT_PARTIAL;
    }
    return i;
}

static void on_appended(void *ctx, struct parsed_reply got)
{
    struct feed_queue *q = ctx;
    struct feed_relay *r = &q->relay;
    if (!feed_outbox_release(q->outbox)) return;
    struct node *n = q->outbox->node;
    bool same_feed = r->sending == q->id;
    r->sending = 0;
    group_mark_active(q->outbox->group);
    if (!same_feed) return;
    if (got.type != REPLY_TYPE_INTEGER) {
        r->retry_at =
            n->now + (failure_code(got.failure) == ERROR_OOM ? NO_SPACE_RETRY_NS : RETRY_NS);
        return;
    }
    feed_totals_of(n)->relayed += r->sent;
    r->delivered = r->sent;
    q->overflowed |= !got.number;
    if (r->sent_mark) {
        r->reported_ms = r->mark.ms;
        r->mark.ms = 0;
    }
    if (q->bytes > BATCH_BYTES_MAX || q->partial || q->bytes > q->feed->backlog_bytes_max / 8)
        timer_set(&n->timers, &q->outbox->group->schedule.tick_timer, n->now);
}

/* Returns true if the group may have lost entries since the feed was created. The group then reuses
 * positions, or has deleted events that the stream no longer has. */
static bool went_back(const struct feed_queue *q)
{
    const struct node *n = q->outbox->node;
    int64_t started_ms = n->wall_ms - (int64_t)((n->now - n->lifecycle.started_at) / MS);
    return q->outbox->group->shard->recovered_ms > q->feed->created_ms ||
           (n->config.restored_from_backup && started_ms > q->feed->created_ms);
}

static void send_batch(struct feed_queue *q, struct bytes rows)
{
    struct feed_outbox *o = q->outbox;
    const struct shard *s = o->group->shard;
    struct buf key = {0}, header = {0};
    q->relay.sent_mark = reaches_mark(q, q->relay.sent);
    feed_stream_key(&key, q->feed->name);
    feed_batch_put_header(&header, &(struct feed_batch_header){
                                       q->id, s->slot_lo, s->slot_hi,
                                       q->relay.sent_mark ? q->relay.mark.ms : 0, went_back(q)});
    struct bytes args[] = {buf_bytes(&key), buf_bytes(&header), rows};
    q->relay.sending = q->id;
    o->references++;
    (void)router_send_to_slot(
        o->node, node_slot(o->node, args[0]),
        &(struct router_command){"synod|feed-append", args, 3, on_appended, q});
    buf_deinit(&key);
    buf_deinit(&header);
}

/* ---- reading a batch ---- */

/* Returns false if a row is not in memory. */
static bool read_from_memory(const struct feed_queue *q, struct buf *rows)
{
    for (size_t i = 0; i < q->relay.sent; i++) {
        uint8_t space[FEED_EVENT_KEY_SIZE];
        struct bytes key = row_key(q, i, space), value;
        if (layers_get(q->outbox->group->shard->layers, key, false, &value) != ENGINE_FOUND)
            return false;
        buf_blob(rows, key);
        buf_blob(rows, value);
    }
    return true;
}

struct batch_read {
    struct feed_queue *queue;
    struct buf keys, rows;
};

static bool read_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    struct batch_read *r = ctx;
    SCOPED_BUF value = {0};
    enum engine_result result = ENGINE_FOUND;
    for (size_t at = 0; at < r->keys.size && result == ENGINE_FOUND; at += FEED_EVENT_KEY_SIZE) {
        struct bytes key = bytes_of(r->keys.data + at, FEED_EVENT_KEY_SIZE);
        buf_clear(&value);
        result = layers_pin_fetch(pin, key, &value);
        ASSERT(result != ENGINE_ABSENT); /* INV-FEED-2 */
        buf_blob(&r->rows, key);
        buf_blob(&r->rows, buf_bytes(&value));
    }
    return result == ENGINE_FOUND;
}

static void read_done(void *ctx, enum read_result result)
{
    struct batch_read *r = ctx;
    struct feed_queue *q = r->queue;
    if (feed_outbox_release(q->outbox) && result != READ_STALE) {
        bool same_feed = q->relay.sending == q->id;
        q->relay.sending = 0;
        group_mark_active(q->outbox->group);
        if (result == READ_FAILED)
            q->relay.retry_at = q->outbox->node->now + READ_RETRY_NS;
        else if (same_feed)
            send_batch(q, buf_bytes(&r->rows));
    }
    buf_deinit(&r->keys);
    buf_deinit(&r->rows);
    mem_free(r);
}

static void read_start(struct feed_queue *q)
{
    struct batch_read *r = mem_zalloc(sizeof *r);
    uint8_t space[FEED_EVENT_KEY_SIZE];
    r->queue = q;
    for (size_t i = 0; i < q->relay.sent; i++) buf_append_bytes(&r->keys, row_key(q, i, space));
    q->relay.sending = q->id;
    q->outbox->references++;
    replica_read(q->outbox->group, read_run, read_done, r);
}

/* ---- ticks ---- */

static void relay(struct feed_queue *q)
{
    struct group *g = q->outbox->group;
    struct feed_relay *r = &q->relay;
    SCOPED_BUF rows = {0};
    if (r->sending || !group_due(g, r->retry_at)) return;
    bool dropping = q->feed->state == FEED_DROPPING;
    if (dropping) {
        size_t most = g->shard->effects_max / 256 < DELETIONS_MAX ? g->shard->effects_max / 256
                                                                  : DELETIONS_MAX;
        r->delivered = feed_queue_count(q) < most ? feed_queue_count(q) : most;
    }
    if (r->delivered && !delete_delivered(q)) return group_schedule_tick(g, 0);
    if (dropping) return;
    if (!r->mark.ms && q->outbox->mark.ms > r->reported_ms) r->mark = q->outbox->mark;
    r->sent = batch_count(q);
    if (!r->sent && !reaches_mark(q, 0)) return;
    read_from_memory(q, &rows) ? send_batch(q, buf_bytes(&rows)) : read_start(q);
}

void feed_relay_tick(struct feed_outbox *o)
{
    if (!group_disk_is_full(o->group)) o->full_disk_bytes = 0;
    if (!feed_outbox_is_loaded(o) || !o->catalog.count) return;
    mark_tick(o);
    for (struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
        if (q->feed) relay(q);
}
