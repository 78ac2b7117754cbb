/* Uploads a base: a replica's rows as of its last flush. A pool thread reads them through one
 * iterator and stores one object at a time, so the memory does not depend on the group's size. */
#include "features/backup/node/internal.h"
#include "node/groups/groups.h"

#include "base/mem.h"

/* A part is attempted once per interval. Giving up costs all the earlier parts. */
#define ATTEMPTS_MAX 30
/* The iterator keeps deleted data on disk, so a node that needs the space gives up sooner. */
#define FULL_DISK_ATTEMPTS_MAX 3
/* The intervals for which the order waits until the replica has caught up and flushed. */
#define FLUSH_INTERVALS_MAX 30

struct base_shipment {
    struct upload upload;
    struct log_cursor wanted; /* see struct backup_order */
    uint64_t due_at;          /* the next attempt; UINT64_MAX while a pool thread works */
    uint64_t flush_deadline;
    uint32_t attempts;

    struct engine *engine;
    struct engine_iter *rows; /* NULL until the replica has flushed */
    struct piece piece;
    size_t part_bytes_max;
};

uint64_t ship_base_order(const struct backup *b)
{
    return b->base ? b->base->upload.order : 0;
}

void ship_base_free(struct backup *b)
{
    struct base_shipment *s = b->base;
    if (!s) return;
    if (s->rows) engine_iter_free(s->engine, s->rows);
    upload_deinit(&s->upload);
    mem_free(s);
    b->base = NULL;
}

static void finish(struct base_shipment *s)
{
    upload_report(&s->upload, true, false);
    ship_base_free(s->upload.backup);
}

/* ---- parts ---- */

static void fail_to_read(struct base_shipment *s)
{
    s->upload.result = ARCHIVE_DAMAGED;
    (void)object_fail(&s->upload.error,
                      "the rows of group %u cannot be read for a full backup; check the disk",
                      s->wanted.group);
}

static void store_part(void *ctx) /* on a pool thread */
{
    struct base_shipment *s = ctx;
    struct upload *u = &s->upload;
    if (u->writer) return upload_store(u);
    struct bytes key, value;
    enum engine_result read = ENGINE_FOUND;
    u->writer = data_writer_new(&u->archive, u->ticket, u->object_id);
    data_writer_begin(u->writer, &s->piece);
    for (size_t bytes = 0; bytes < s->part_bytes_max && !data_writer_is_full(u->writer);) {
        read = engine_iter_next(s->engine, s->rows, &key, &value);
        if (read != ENGINE_FOUND) break;
        data_writer_row(u->writer, key, value);
        bytes += key.size + value.size;
    }
    if (read != ENGINE_FOUND && read != ENGINE_ABSENT) return fail_to_read(s);
    s->piece.last = read == ENGINE_ABSENT;
    data_writer_end_base(u->writer, s->piece.last);
    upload_store(u);
}

static void on_stored(void *ctx)
{
    struct base_shipment *s = ctx;
    struct backup *b = s->upload.backup;
    enum archive_result result = s->upload.result;
    node_begin_event(b->node);
    bool needs_space = b->node->wal_status.full;
    uint32_t attempts_max = needs_space ? FULL_DISK_ATTEMPTS_MAX : ATTEMPTS_MAX;
    bool goes_on = result == ARCHIVE_OK ? !s->piece.last
                                        : result == ARCHIVE_FAILED && ++s->attempts < attempts_max;
    if (!goes_on) return finish(s);
    upload_report(&s->upload, false, false);
    s->due_at = b->node->now;
    if (result == ARCHIVE_OK) {
        s->piece.part++;
        s->attempts = 0;
    } else {
        s->due_at += backup_interval(b->node);
    }
    ship_base_tick(b);
}

/* ---- the replica's state ---- */

/* Opens an iterator over the wanted slots that the replica has. Returns false if there are none. */
static bool open_rows(struct base_shipment *s, const struct shard_record *r)
{
    struct piece *p = &s->piece;
    SCOPED_BUF lo = {0}, hi = {0};
    p->slot_lo = r->slot_lo > s->wanted.slot_lo ? r->slot_lo : s->wanted.slot_lo;
    p->slot_hi = r->slot_hi < s->wanted.slot_hi ? r->slot_hi : s->wanted.slot_hi;
    p->to_ts = r->commit_ts;
    p->to_position = r->applied;
    p->now_ms = r->now_ms;
    p->objid_base = r->objid_base;
    if (p->slot_lo >= p->slot_hi) return false;
    keys_slot(&lo, p->slot_lo);
    keys_slot(&hi, p->slot_hi);
    if (engine_scan_new(s->engine, NULL, buf_bytes(&lo), buf_bytes(&hi), &s->rows) !=
        ENGINE_FOUND) {
        s->rows = NULL;
        fail_to_read(s);
    }
    return s->rows;
}

/* Opens the rows if the flushed state is new enough, and otherwise flushes. Returns false if this
 * node cannot provide the base. */
static bool prepare(struct base_shipment *s)
{
    struct backup *b = s->upload.backup;
    struct node *n = b->node;
    struct log_offer log;
    struct shard_record flushed;
    struct reader counts;
    if (!logs_describe(b, s->wanted.group, &log) || !log.has_rows || n->now > s->flush_deadline)
        return false;
    struct group *g = group_of(n, s->wanted.group);
    struct shard *shard = g->shard;
    node_schedule_tick(n, 0);
    if (layers_flushing(shard->layers) || shard_has_unflushed_child(shard)) return true;
    if (!shard_record_decode(g->id, layers_record(shard->layers), &flushed, &counts)) return false;
    if (flushed.holes.size) return false;
    if (flushed.commit_ts >= s->wanted.ts) return open_rows(s, &flushed);
    if (shard->commit_ts >= s->wanted.ts && n->now >= g->retention.flush_retry_at &&
        groups_have_room_for_flush(n))
        (void)group_flush(g);
    return true;
}

void ship_base_tick(struct backup *b)
{
    struct base_shipment *s = b->base;
    if (!s || s->due_at == UINT64_MAX || !node_due(b->node, s->due_at)) return;
    if (upload_is_obsolete(&s->upload)) return ship_base_free(b);
    if (!s->rows && !prepare(s)) return finish(s);
    if (!s->rows) return;
    s->due_at = UINT64_MAX;
    upload_start(&s->upload, store_part, on_stored, s);
}

void ship_base_start(struct backup *b, const struct backup_message *order)
{
    struct node *n = b->node;
    struct base_shipment *s = b->base = mem_zalloc(sizeof *s);
    upload_init(&s->upload, b, order);
    s->wanted = order->order.base;
    s->flush_deadline = n->now + backup_patience(n, FLUSH_INTERVALS_MAX);
    s->engine = n->config.engine;
    s->part_bytes_max = node_is_small(n) ? DATA_OBJECT_BYTES / 4 : SIZE_MAX;
    s->piece = (struct piece){.kind = PIECE_BASE,
                              .group = s->wanted.group,
                              .full = order->order.full,
                              .base_id = io_random(n->io) | 1};
    ship_base_tick(b);
}
