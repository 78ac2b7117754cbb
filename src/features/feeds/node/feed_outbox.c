#include "features/feeds/node/feed_outbox.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/replica/background.h"
#include "node/replica/replica.h"
#include "node/core/rtt.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "node/replica/disk_space.h"
#include "node/groups/repair.h"
#include "node/router/router.h"

#include <stdlib.h>

/* An event counts at least this much against the backlog, which thus bounds the index too. */
#define ITEM_BYTES_MIN 128
/* Writers wait beyond this backlog, or a quarter of the limit if that is less. */
#define DELAY_BYTES (4u << 20)
/* A relay that has delivered nothing for this long no longer delays writers. */
#define STALL_NS          (2000 * MS)
#define LOAD_RETRY_NS     (1000 * MS)
#define SCRATCH_BYTES_MAX (1u << 20)
/* On a full disk, a node's outboxes may grow by this part of a WAL segment. The disk then still has
 * most of its margin (wal_set_reserve), which deletes need in order to free space. */
#define FULL_DISK_SEGMENT_DIVISOR 8

/* ---- queues ---- */

static struct feed_queue *queue_of(struct feed_outbox *o, uint64_t id)
{
    for (struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
        if (q->id == id) return q;
    return NULL;
}

static bool is_recording(const struct feed_queue *q)
{
    return q->feed && q->feed->state != FEED_DROPPING && !q->overflowed;
}

/* Returns true if the disk is full, and the node's outboxes have since grown by more than
 * 1 / `divisor` of their allowance. */
static bool exceeds_full_disk_allowance(const struct node *n, uint64_t divisor)
{
    const struct list *all = &feed_totals_of(n)->outboxes;
    uint64_t bytes = 0;
    if (!n->wal_status.any_full) return false;
    LIST_FOR_EACH (struct feed_outbox, outbox, all, link) bytes += outbox->full_disk_bytes;
    return bytes > n->config.wal_segment_bytes / FULL_DISK_SEGMENT_DIVISOR / divisor;
}

static bool is_behind(const struct feed_queue *q)
{
    return is_recording(q) &&
           (q->bytes >= DELAY_BYTES || q->bytes >= q->feed->backlog_bytes_max / 4 ||
            (q->bytes && exceeds_full_disk_allowance(q->outbox->node, 4)));
}

/* Returns true if the next change would end the feed. */
static bool is_full(const struct feed_queue *q)
{
    return is_recording(q) && (q->bytes > q->feed->backlog_bytes_max ||
                               exceeds_full_disk_allowance(q->outbox->node, 1));
}

static struct feed_item item_of(const struct feed_event_key *k, struct bytes value)
{
    struct feed_event e;
    bool valid = feed_event_decode(value, &e);
    ASSERT(valid);
    uint32_t bytes = value.size > ITEM_BYTES_MIN ? (uint32_t)value.size : ITEM_BYTES_MIN;
    bool has_key = e.kind == FEED_EVENT_WHOLE || e.kind == FEED_EVENT_PARTIAL;
    uint32_t key_hash = has_key ? (uint32_t)hash64(feed_event_key_name(&e), 0) | 1 : 0;
    return (struct feed_item){k->position.entry, e.time_ms, k->position.index, bytes,
                              k->slot,           e.kind,    key_hash};
}

static void queue_push(struct feed_queue *q, const struct feed_item *item)
{
    if (!feed_queue_count(q)) q->progress_at = q->outbox->node->now;
    buf_append(&q->items, item, sizeof *item);
    q->bytes += item->bytes;
    q->credit_bytes -= item->bytes;
    q->partial += item->kind == FEED_EVENT_PARTIAL;
    q->flushes += item->kind == FEED_EVENT_FLUSH;
    q->overflowed |= item->kind == FEED_EVENT_OVERFLOW;
}

static uint64_t stalls_at(const struct feed_queue *q)
{
    return q->progress_at + STALL_NS + node_cluster_allowance(q->outbox->node);
}

/* Writers may replace half of what the relay removes. They thus continue while a large backlog
 * shrinks. */
void feed_queue_pop(struct feed_queue *q, size_t count)
{
    uint64_t before = q->bytes;
    for (size_t i = 0; i < count; i++) {
        q->bytes -= feed_queue_at(q, i)->bytes;
        q->partial -= feed_queue_at(q, i)->kind == FEED_EVENT_PARTIAL;
        q->flushes -= feed_queue_at(q, i)->kind == FEED_EVENT_FLUSH;
    }
    uint64_t *grown = &q->outbox->full_disk_bytes;
    *grown -= before - q->bytes < *grown ? before - q->bytes : *grown;
    bool stalled = q->outbox->node->now >= stalls_at(q);
    if (q->credit_bytes > 0 || stalled || !is_behind(q)) q->credit_bytes = 0;
    q->credit_bytes += (int64_t)(before - q->bytes) / 2;
    size_t at = (q->head + count) * sizeof(struct feed_item);
    buf_drop_consumed(&q->items, &at);
    q->head = at / sizeof(struct feed_item);
    q->progress_at = q->outbox->node->now;
    group_signal(q->outbox->group, WAIT_APPLY);
}

/* Gives each feed of the catalog a queue. A batch may still be in flight for a freed queue. */
static void assign_queues(struct feed_outbox *o)
{
    for (struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++) {
        if ((q->feed = feed_catalog_find(&o->catalog, q->id))) continue;
        buf_deinit(&q->items);
        *q = (struct feed_queue){.outbox = o, .relay.sending = q->relay.sending};
    }
    for (const struct feed *f = o->catalog.feed; f < o->catalog.feed + o->catalog.count; f++) {
        if (queue_of(o, f->id)) continue;
        struct feed_queue *q = queue_of(o, 0);
        q->feed = f;
        q->id = f->id;
    }
}

/* Returns true while the group may have outbox rows of a feed that is being dropped. */
static bool has_dropped(const struct feed_outbox *o)
{
    for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
        if (q->feed && q->feed->state == FEED_DROPPING && (o->load || feed_queue_count(q)))
            return true;
    return false;
}

void feed_outbox_prepare_view(const struct group *g, const struct command *cmd, struct view *v)
{
    struct feed_outbox *o = feed_outbox_of(g);
    if (cmd->flags & CMD_INTERNAL) v->leader.commit_ms = group_commit_ms(o->group);
    v->feed.deletes_dropped = cmd->kind == CMD_IS_CATALOG && has_dropped(o);
    bool needs_dbs = cmd->kind == CMD_IS_BACKFILL;
    for (uint8_t db = 0; needs_dbs && db < KEYS_DATABASES; db++) {
        struct key_counts_db counted = key_counts_get(&g->shard->key_counts, db);
        if (counted.keys + counted.pending > 0) v->feed.used_dbs |= 1ull << db;
    }
}

static bool delays_changes(struct group *g)
{
    const struct feed_outbox *o = feed_outbox_of(g);
    for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++) {
        if (!is_behind(q) || (q->credit_bytes > 0 && q->bytes < q->feed->backlog_bytes_max / 2))
            continue;
        if (!group_due(g, stalls_at(q))) return true;
    }
    return false;
}

/* Any number of writes may have been admitted before the first of them records its events. They
 * hold locks, so they wait again only if they would otherwise end a feed. */
static bool delays_admitted(struct group *g)
{
    const struct feed_outbox *o = feed_outbox_of(g);
    for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
        if (q->bytes && is_full(q) && !group_due(g, stalls_at(q))) return true;
    return false;
}

/* The scan of the initial data can wait for as long as necessary. */
bool feed_outbox_delays(struct group *g, const struct command *cmd, bool holds_locks)
{
    const struct feed_outbox *o = feed_outbox_of(g);
    if (!cmd) return delays_changes(g);
    if (cmd->kind == CMD_IS_BACKFILL) {
        for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
            if (is_behind(q)) return true;
        return o->load;
    }
    if (!(cmd->flags & CMD_WRITE)) return false;
    if (holds_locks || cmd->fn == txn_decide || cmd->fn == txn_finish) return delays_admitted(g);
    return replica_changes_keys(cmd) && delays_changes(g);
}

/* ---- recording ---- */

/* The sets of feeds in this section have one bit for each queue. */
static uint32_t bit_of(const struct feed_queue *q)
{
    return 1u << (q - q->outbox->queue);
}

/* Writes the builder's rows, except those of the feeds in `skipped`. Returns the feeds that have
 * lost a row. */
static uint32_t put_rows(struct feed_outbox *o, struct view *v, uint32_t skipped)
{
    uint32_t lost = 0;
    v->effects_max = SIZE_MAX;
    for (struct reader r = reader_of(buf_bytes(&o->builder.rows)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r), value = reader_blob(&r);
        struct feed_event_key k;
        (void)feed_event_key_decode(key, &k);
        uint32_t bit = bit_of(queue_of(o, k.feed));
        lost |= skipped & bit;
        if (!(skipped & bit)) view_put(v, key, value);
    }
    ASSERT(!v->missed);
    return lost;
}

static void overflow(struct feed_outbox *o, struct view *v, uint32_t feeds, const char *cause)
{
    if (!feeds) return;
    buf_clear(&o->builder.rows);
    for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
        if (feeds & bit_of(q)) feed_builder_overflow(&o->builder, v, q->id);
    o->overflow_cause = cause;
    (void)put_rows(o, v, 0);
}

static void derive_events(struct feed_outbox *o, struct view *v, enum derive_mode mode, size_t room)
{
    struct feed_builder *b = &o->builder;
    uint32_t recording = 0, full = 0;
    b->feeds = 0;
    b->wall_ms = o->node->wall_ms;
    b->time_ms = v->changes.txn_ms ? v->changes.txn_ms : group_commit_ms(o->group);
    for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++) {
        if (!is_recording(q)) continue;
        b->feed[b->feeds++] = q->feed;
        recording |= bit_of(q);
        /* The relay may catch up before the commit. */
        if (is_full(q) && mode != DERIVE_PREVIEW) full |= bit_of(q);
    }
    feed_builder_run(b, v, room);
    if (v->missed) return;
    if (b->rows.size <= room)
        overflow(o, v, put_rows(o, v, b->has_changes ? full : 0),
                 exceeds_full_disk_allowance(o->node, 1)
                     ? "this node's disk is too full for its events"
                     : "its events that await delivery exceed its BACKLOG");
    else if (mode == DERIVE_MUST_SUCCEED)
        overflow(o, v, recording, "the events of one transaction do not fit in a log entry");
    else
        view_refuse(v, VIEW_EFFECTS_TOO_LARGE);
}

void feed_outbox_derive(struct group *g, struct view *v, enum derive_mode mode, size_t room_bytes)
{
    struct feed_outbox *o = feed_outbox_of(g);
    struct feed_builder *b = &o->builder;
    b->next = o->next;
    if (b->next.entry != g->shard->objid_base + g->shard->next)
        b->next = (struct feed_position){g->shard->objid_base + g->shard->next};
    derive_events(o, v, mode, room_bytes);
    if (b->rows.capacity + b->notes.capacity + b->names.capacity + b->redo.capacity +
            b->string.capacity >
        SCRATCH_BYTES_MAX)
        feed_builder_deinit(b);
}

/* ---- indexing ---- */

static void index_row(struct feed_outbox *o, const struct feed_event_key *k, struct bytes value)
{
    struct feed_totals *totals = feed_totals_of(o->node);
    struct feed_queue *q = queue_of(o, k->feed);
    struct feed_item item = item_of(k, value);
    queue_push(q, &item);
    if (o->group && group_disk_is_full(o->group)) o->full_disk_bytes += item.bytes;
    totals->recorded++;
    if (item.kind != FEED_EVENT_OVERFLOW) return;
    totals->overflows++;
    node_log(o->node, LOG_LEVEL_ERROR,
             "group %u: the feed %.*s has stopped, because %s; drop it and create it again",
             o->group->id, (int)q->feed->name.size, (const char *)q->feed->name.data,
             o->overflow_cause);
}

void feed_outbox_written(struct group *g, struct bytes effects)
{
    struct feed_outbox *o = feed_outbox_of(g);
    struct feed_event_key k;
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (e.op != EFFECT_PUT || !feed_event_key_decode(e.key, &k)) continue;
        index_row(o, &k, e.value);
        o->next = o->builder.next;
    }
}

/* ---- loading the rows of earlier leaders ---- */

struct loaded_item {
    uint64_t feed;
    struct feed_item item;
};

struct feed_load {
    uint16_t slot, slot_hi;
    struct buf items;  /* an array of struct loaded_item */
    uint64_t retry_at; /* after a failure; 0 while the work runs */
    /* All unreadable rows are older than `lost_ms`, so they have no undelivered event of a feed
     * whose stream had a later marker. */
    int64_t lost_ms; /* 0 if the group has no damage */
    bool skips_damage, is_asking;
    int64_t marker_ms[FEEDS_MAX];
    uint64_t marker_feed[FEEDS_MAX];
    uint32_t asking; /* the queue whose marker is being requested */
};

/* On any other row, the scan seeks to the next place where outbox rows may be. */
static bool load_row(void *ctx, struct bytes key, struct bytes value)
{
    struct feed_load *l = ctx;
    struct feed_event_key k;
    if (!feed_event_key_decode(key, &k)) {
        l->slot = (uint16_t)(be16_get(key.data) + (key.data[2] >= KEYS_FEED_EVENT));
        return false;
    }
    struct loaded_item loaded = {k.feed, item_of(&k, value)};
    buf_append(&l->items, &loaded, sizeof loaded);
    return true;
}

static int loaded_compare(const void *x, const void *y)
{
    const struct feed_item *a = &((const struct loaded_item *)x)->item,
                           *b = &((const struct loaded_item *)y)->item;
    int order = feed_position_compare(feed_item_position(a), feed_item_position(b));
    return order ? order : a->slot - b->slot;
}

static bool load_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    struct feed_load *l = ((struct feed_outbox *)ctx)->load;
    struct buf lo = {0}, hi = {0};
    enum engine_result result = ENGINE_FOUND;
    keys_slot(&hi, l->slot_hi);
    while (result == ENGINE_FOUND && l->slot < l->slot_hi) {
        keys_kind(&lo, l->slot, KEYS_FEED_EVENT);
        auto scan = l->skips_damage ? layers_pin_range_readable : layers_pin_range;
        result = scan(pin, buf_bytes(&lo), buf_bytes(&hi), load_row, l);
    }
    if (l->items.size)
        qsort(l->items.data, l->items.size / sizeof(struct loaded_item), sizeof(struct loaded_item),
              loaded_compare);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return result != ENGINE_E_IO;
}

static void load_free(struct feed_outbox *o)
{
    if (!o->load) return;
    buf_deinit(&o->load->items);
    mem_free(o->load);
    o->load = NULL;
}

/* The loaded rows precede those that this leader has added meanwhile. A load that was repeated
 * after a failure has also found some of the latter. */
static void queue_prepend(struct feed_queue *q, const struct buf *loaded)
{
    struct buf newer = q->items;
    struct feed_position end = feed_queue_count(q) ? feed_item_position(feed_queue_at(q, 0))
                                                   : (struct feed_position){UINT64_MAX};
    q->items = (struct buf){0};
    for (size_t at = 0; at < loaded->size; at += sizeof(struct loaded_item)) {
        const struct loaded_item *l = (const void *)(loaded->data + at);
        if (l->feed == q->id && feed_position_compare(feed_item_position(&l->item), end) < 0)
            queue_push(q, &l->item);
    }
    buf_append_bytes(&q->items, buf_bytes(&newer));
    buf_deinit(&newer);
}

static void load_done(void *ctx, enum read_result result)
{
    struct feed_outbox *o = ctx;
    if (!feed_outbox_release(o) || result == READ_STALE) return;
    group_mark_active(o->group);
    if (result == READ_FAILED) {
        o->load->retry_at = o->node->now + LOAD_RETRY_NS;
        return;
    }
    for (struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
        if (q->feed) queue_prepend(q, &o->load->items);
    load_free(o);
}

/* Returns true if the feed may have undelivered events among the unreadable rows. */
static bool may_lack_events(const struct feed_queue *q)
{
    const struct feed_load *l = q->outbox->load;
    const struct range_set *damage = layers_damage(q->outbox->group->shard->layers);
    size_t i = (size_t)(q - q->outbox->queue);
    if (!is_recording(q) || q->feed->created_ms > l->lost_ms ||
        (l->marker_feed[i] == q->id && l->marker_ms[i] > l->lost_ms))
        return false;
    SCOPED_BUF lo = {0}, hi = {0};
    for (const struct range_set_item *r = damage->item; r < damage->item + damage->count; r++) {
        for (uint16_t slot = be16_get(r->lo.data); slot <= be16_get(r->hi.data); slot++) {
            keys_kind(&lo, slot, KEYS_FEED_EVENT), keys_kind(&hi, slot, KEYS_FEED_EVENT + 1);
            if (range_set_overlaps(damage, (struct engine_range){buf_bytes(&lo), buf_bytes(&hi)}))
                return true;
        }
    }
    return false;
}

static void on_feed_info(void *ctx, struct parsed_reply info)
{
    struct feed_outbox *o = ctx;
    if (!feed_outbox_release(o) || !o->load) return;
    struct feed_load *l = o->load;
    l->is_asking = false;
    for (struct parsed_reply name, value;
         reply_parse_next(&info, &name) && reply_parse_next(&info, &value);)
        if (bytes_equal(name.bytes, BYTES("marker-time"))) l->marker_ms[l->asking] = value.number;
}

/* A stream that replaces the feed's meanwhile does no harm, because the feed is then dropped. */
static void request_marker(struct feed_queue *q)
{
    struct feed_outbox *o = q->outbox;
    struct feed_load *l = o->load;
    SCOPED_BUF key = {0};
    l->is_asking = true;
    l->asking = (uint32_t)(q - o->queue);
    if (l->marker_feed[l->asking] != q->id) l->marker_ms[l->asking] = 0;
    l->marker_feed[l->asking] = q->id;
    feed_stream_key(&key, q->feed->name);
    o->references++;
    (void)router_send_to_slot(o->node, node_slot(o->node, buf_bytes(&key)),
                              &(struct router_command){"synod|feed-info",
                                                       (struct bytes[]){buf_bytes(&key)}, 1,
                                                       on_feed_info, o});
}

/* The load fails at the damage, and is repeated, if it could otherwise leave a gap in a stream. */
static void load_start(struct feed_outbox *o)
{
    const struct shard *s = o->group->shard;
    if (!o->load) o->load = mem_zalloc(sizeof *o->load);
    struct feed_load *l = o->load;
    buf_clear(&l->items);
    l->retry_at = 0;
    l->slot = s->slot_lo;
    l->slot_hi = s->slot_hi;
    l->lost_ms = layers_damage(s->layers)->count ? commit_ts_ms(repair_lost_ts(o->group)) + 1 : 0;
    l->skips_damage = l->lost_ms;
    for (struct feed_queue *q = o->queue; l->skips_damage && q < o->queue + FEEDS_MAX; q++) {
        l->skips_damage = !may_lack_events(q);
        if (!l->skips_damage && !l->is_asking) request_marker(q);
    }
    o->references++;
    replica_read(o->group, load_run, load_done, o);
}

bool feed_outbox_is_loaded(struct feed_outbox *o)
{
    if (o->load && o->load->retry_at && group_due(o->group, o->load->retry_at)) load_start(o);
    return !o->load;
}

/* ---- opening and closing ---- */

static void destroy(struct feed_outbox *o)
{
    list_remove(&o->link);
    load_free(o);
    for (struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++) buf_deinit(&q->items);
    feed_builder_deinit(&o->builder);
    buf_deinit(&o->catalog_row);
    mem_free(o);
}

bool feed_outbox_release(struct feed_outbox *o)
{
    o->references--;
    if (o->group) return true;
    if (!o->references) destroy(o);
    return false;
}

void feed_outbox_close(struct group *g)
{
    struct feed_outbox *o = feed_outbox_of(g);
    if (!o) return;
    g->feature[FEATURE_FEEDS] = NULL;
    leader_hooks_select(g, FEATURE_FEEDS, LEADER_IGNORE);
    o->group = NULL;
    if (!o->references) destroy(o);
}

void feed_outboxes_free(struct node *n)
{
    for (struct list *all = &feed_totals_of(n)->outboxes; !list_empty(all);) {
        struct feed_outbox *o = LIST_OF(all->next, struct feed_outbox, link);
        if (o->group) o->group->feature[FEATURE_FEEDS] = NULL;
        destroy(o);
    }
}

/* Group 0 keeps its outbox until the last feed's removal has been installed everywhere. */
static void set_catalog(struct group *g, struct bytes row, uint64_t position)
{
    struct feed_catalog c;
    bool valid = feed_catalog_decode(row, &c);
    ASSERT(valid);
    if (!c.count && (c.settled || g->shard->slot_lo)) return feed_outbox_close(g);
    struct feed_outbox *o = feed_outbox_of(g);
    if (!o) {
        o = g->feature[FEATURE_FEEDS] = mem_zalloc(sizeof *o);
        o->node = g->node;
        o->group = g;
        o->builder.group = g->id;
        list_push(&feed_totals_of(g->node)->outboxes, &o->link);
    }
    buf_clear(&o->catalog_row);
    buf_append_bytes(&o->catalog_row, row);
    (void)feed_catalog_decode(buf_bytes(&o->catalog_row), &o->catalog);
    o->catalog_position = position;
    assign_queues(o);
    leader_hooks_select(g, FEATURE_FEEDS, c.count ? LEADER_DERIVE : LEADER_OBSERVE);
    group_mark_active(g);
}

bool feed_outbox_open(struct group *g)
{
    SCOPED_BUF key = {0};
    struct bytes row;
    keys_kind(&key, g->shard->slot_lo, KEYS_FEED_CATALOG);
    enum engine_result result = layers_get(g->shard->layers, buf_bytes(&key), true, &row);
    if (result == ENGINE_FOUND) set_catalog(g, row, g->shard->applied);
    if (feed_outbox_of(g)) load_start(feed_outbox_of(g));
    return result != ENGINE_E_IO;
}

void feed_outbox_reshaped(struct group *g)
{
    struct feed_outbox *old = feed_outbox_of(g);
    struct buf row = buf_copy(buf_bytes(&old->catalog_row));
    feed_outbox_close(g);
    set_catalog(g, buf_bytes(&row), g->shard->applied);
    buf_deinit(&row);
    load_start(feed_outbox_of(g));
}

void feed_outbox_note_catalog(struct group *g, const struct command *cmd, const struct cmd_args *a)
{
    struct bytes effects = buf_bytes(&g->node->view.effects);
    struct effect e;
    (void)a;
    if (cmd->kind != CMD_IS_CATALOG) return;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_PUT && e.key.data[2] == KEYS_FEED_CATALOG)
            set_catalog(g, e.value, g->shard->next);
}

static void copy_catalog(void *ctx, struct view *v)
{
    uint16_t at = *(const uint16_t *)ctx;
    if (at > v->slot_lo && at < v->slot_hi) feed_catalog_copy(v, at);
}

/* Returns true if the group may have the row of a FEED_EVENT_FLUSH. */
static bool has_flush(const struct feed_outbox *o)
{
    for (const struct feed_queue *q = o->queue; q < o->queue + FEEDS_MAX; q++)
        if (q->flushes) return true;
    return o->load;
}

bool feed_outbox_prepare_split(struct group *g, uint16_t at)
{
    struct leader_write w = {copy_catalog, &at, .block = true, .admitted = true};
    const struct feed_outbox *o = feed_outbox_of(g);
    if (o && has_flush(o)) return false;
    return replica_write(g, &w, NULL) == SHARD_DONE && !view_wrote(&g->node->view);
}
