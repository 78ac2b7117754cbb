/* Uploads the log of several groups, from memory (tails.c) or the WAL. The event loop selects the
 * valid entries into a batch. A pool thread then compresses the batch and stores it as one object.
 *
 * The WAL does not record which entries are valid. Paxos's rule is therefore applied again: a DATA
 * entry is valid if its base is the last valid entry. That is why a piece always ends at a valid
 * entry, and why the archive stores that entry's origin.
 *
 * A piece covers fixed slots, so a SPLIT or MERGE entry, which changes no row, starts new ones. */
#include "features/backup/node/internal.h"

#include "base/mem.h"
#include "node/cluster/cluster.h"
#include "shard/effects.h"

#define READ_BYTES       (256u << 10) /* bounds the work of one loop iteration */
#define BATCH_BYTES      DATA_OBJECT_BYTES
#define BATCH_PIECES_MAX 4096
/* An order ends after this many objects, so that the other groups and the index keep up. */
#define OBJECTS_MAX 8

struct log_shipment {
    struct upload upload;
    struct buf tasks; /* struct log_task */
    size_t next_task;
    uint32_t object_count;
    bool has_more;

    /* The current task, if is_open is set. Its `from` advances with each valid entry. */
    bool is_open;
    struct log_task task;
    struct log_cursor end; /* of the local log, when the task began */
    struct wal_read read;  /* read.position is the next position */
    struct piece piece;    /* from the previous piece to task.from */

    /* The batch: struct piece, and for each of their records position:8, ts:8 and a value blob. */
    struct buf pieces, records;
};

static void advance(struct log_shipment *s);

uint64_t ship_log_order(const struct backup *b)
{
    return b->log ? b->log->upload.order : 0;
}

void ship_log_free(struct backup *b)
{
    struct log_shipment *s = b->log;
    if (!s) return;
    upload_deinit(&s->upload);
    buf_deinit(&s->tasks);
    buf_deinit(&s->pieces);
    buf_deinit(&s->records);
    mem_free(s);
    b->log = NULL;
}

/* ---- pieces ---- */

/* Records the size of the piece's slots, if a local replica has exactly those. */
static void note_size(struct node *n, struct piece *p)
{
    const struct group *g = group_find(n, p->group);
    if (!g || !g->shard || g->slot_lo != p->slot_lo || g->slot_hi != p->slot_hi) return;
    struct group_size size = load_report_group_size(g);
    if (size.live_bytes >= ARCHIVE_GROUP_BYTES_MAX) return;
    p->live_bytes = size.live_bytes + 1;
    /* The disk may also hold deleted data, which a restore does not write. */
    p->disk_bytes = size.disk_bytes < size.live_bytes ? size.disk_bytes : size.live_bytes;
}

static void end_piece(struct log_shipment *s)
{
    const struct log_cursor *to = &s->task.from;
    s->piece.to_ts = to->ts;
    s->piece.to_position = to->entry.position;
    s->piece.to_origin = to->entry.origin;
    note_size(s->upload.backup->node, &s->piece);
    if (to->ts > s->piece.from_ts) buf_append(&s->pieces, &s->piece, sizeof s->piece);
    s->piece = log_piece_at(to);
}

/* Adds a piece without entries, with which the group of `to` takes over the slots of `to`. They
 * have had no entry since from_ts. A task for the new cursor comes with the next order. */
static void hand_over(struct log_shipment *s, uint64_t from_ts, const struct log_cursor *to)
{
    struct piece piece = log_piece_at(to);
    piece.from_ts = from_ts;
    buf_append(&s->pieces, &piece, sizeof piece);
    s->has_more = true;
}

/* Returns false if the child takes all of the task's slots. */
static bool pass_split(struct log_shipment *s, const struct effect *split, struct log_cursor child)
{
    struct log_cursor *from = &s->task.from;
    if (split->slot >= from->slot_hi) return true;
    end_piece(s);
    child.group = split->group;
    if (split->slot > child.slot_lo) child.slot_lo = split->slot;
    hand_over(s, from->ts, &child);
    s->piece.slot_hi = from->slot_hi = child.slot_lo;
    s->task.right = child;
    return from->slot_lo < from->slot_hi;
}

/* Returns false if the merge must wait until the absorbed group's log is in the archive. */
static bool pass_merge(struct log_shipment *s, const struct effect *merge, struct log_cursor merged)
{
    struct log_cursor *right = &s->task.right;
    if (right->ts >= merged.ts) return true; /* those slots have resumed after a gap */
    if (right->group != merge->group || right->entry.position != merge->sealed) {
        s->has_more |= s->task.from.ts > s->piece.from_ts;
        return false;
    }
    merged.slot_lo = right->slot_lo;
    merged.slot_hi = right->slot_hi;
    hand_over(s, right->ts, &merged);
    *right = merged;
    /* The group's further entries concern the new slots too. */
    s->end = merged;
    return true;
}

/* ---- entries ---- */

/* Gives up the local log up to `position`. The coordinator then turns to another replica, or
 * records a gap. Returns false. */
static bool give_up(struct log_shipment *s, uint64_t position, const char *reason)
{
    struct backup *b = s->upload.backup;
    node_log(b->node, LOG_LEVEL_WARN,
             "group %u: this node cannot upload position %llu to the backup, because %s; another "
             "replica or a new full backup takes over",
             s->task.from.group, (unsigned long long)position, reason);
    logs_mark_unusable(b, s->read.group, position);
    return false;
}

/* An unsafe recovery, or disks that were set back, replace entries that the archive has. */
static bool give_up_diverged(struct log_shipment *s)
{
    return give_up(s, s->end.entry.position, "its log does not continue the one in the backup");
}

/* The record has the entry's value without its receipts. */
static void add_record(struct log_shipment *s, uint64_t position, const struct entry_value *value)
{
    SCOPED_BUF header = {0};
    entry_value_put_header(&header, value->now_ms, value->commit_ts);
    buf_u64(&s->records, position);
    buf_u64(&s->records, value->commit_ts);
    buf_varint(&s->records, header.size + value->effects.size);
    buf_append_bytes(&s->records, buf_bytes(&header));
    buf_append_bytes(&s->records, value->effects);
    s->piece.records++;
}

/* Handles the next entry. Returns false if the task must end before it. */
static bool take_entry(struct log_shipment *s, const struct wal_record *r)
{
    struct log_cursor *from = &s->task.from, to = *from;
    struct entry_value value;
    struct effect first = {0};
    bool is_data = r->entry.kind == PAXOS_DATA;
    bool has_value = is_data && entry_value_decode(r->value, &value);
    to.entry = (struct paxos_id){r->entry.position, r->entry.origin};
    to.ts = has_value ? value.commit_ts : 0;
    if (to.entry.position == from->entry.position)
        return (same_entry(to.entry, from->entry) && to.ts == from->ts) || give_up_diverged(s);
    if (!is_data || !same_entry(r->entry.base, from->entry))
        return to.entry.position < s->end.entry.position || give_up_diverged(s);
    if (to.ts <= from->ts) return give_up_diverged(s);

    struct reader effects = reader_of(value.effects);
    bool is_mark = effects_next(&effects, &first) == 0;
    if (first.op == EFFECT_SPLIT && !pass_split(s, &first, to)) return false;
    if (first.op == EFFECT_MERGE && !pass_merge(s, &first, to)) return false;
    if (!is_mark && !effect_needs_own_entry(&first)) add_record(s, to.entry.position, &value);
    from->entry = to.entry;
    from->ts = to.ts;
    return from->entry.position < s->end.entry.position;
}

static void on_read(void *ctx, struct wal_read *read, const struct wal_record *records,
                    uint32_t count)
{
    struct log_shipment *s = ctx;
    struct backup *b = s->upload.backup;
    struct log_offer log;
    node_begin_event(b->node);
    io_set_activity(b->node->io, "reading the log for the backup", read->group);
    /* The replica may have been replaced, or its log truncated, during the read. */
    bool goes_on = logs_describe(b, read->group, &log) && log.end.group == s->task.from.group &&
                   log.first <= read->position && log.end.entry.position >= read->last;
    if (goes_on && !count) goes_on = give_up(s, read->position, "its WAL lacks the entry");
    for (uint32_t i = 0; i < count && goes_on; i++) goes_on = take_entry(s, &records[i]);
    read->position += count;
    if (!goes_on) {
        end_piece(s);
        s->is_open = false;
    }
    advance(s);
}

/* Carries out the whole task from memory. Returns false if the WAL must be read instead. */
static bool take_tail(struct log_shipment *s)
{
    SCOPED_BUF records = {0};
    struct wal_record record;
    bool fits = tails_take(s->upload.backup, &s->task.from, &s->end, &records);
    struct reader in = reader_of(buf_bytes(&records));
    while (fits && tail_next(&in, &record) && take_entry(s, &record)) continue;
    if (fits) end_piece(s);
    return fits;
}

static void open_task(struct log_shipment *s, const struct log_task *task)
{
    uint64_t position = task->from.entry.position;
    struct log_offer log;
    uint32_t id;
    if (!logs_find(s->upload.backup, &task->from, &id, &log)) return;
    s->task = *task;
    s->end = log.end;
    s->piece = log_piece_at(&task->from);
    s->read = (struct wal_read){.group = id,
                                .position = log.first > position ? log.first : position,
                                .last = log.end.entry.position,
                                .bytes_max = READ_BYTES,
                                .done = on_read,
                                .ctx = s};
    s->is_open = !take_tail(s);
}

/* ---- objects ---- */

static void write_piece(struct data_writer *w, const struct piece *p, struct reader *records)
{
    uint64_t next = p->from_position + 1;
    data_writer_begin(w, p);
    for (uint64_t i = 0; i < p->records; i++) {
        uint64_t position = reader_u64(records), ts = reader_u64(records);
        while (next < position) data_writer_skip(w, next++);
        data_writer_entry(w, next++, ts, reader_blob(records));
    }
    while (next <= p->to_position) data_writer_skip(w, next++);
    data_writer_end_log(w, p->to_ts);
}

static void store_batch(void *ctx) /* on a pool thread */
{
    struct log_shipment *s = ctx;
    struct upload *u = &s->upload;
    struct reader records = reader_of(buf_bytes(&s->records));
    u->writer = data_writer_new(&u->archive, u->ticket, u->object_id);
    for (size_t i = 0; i < ARRAY_COUNT(s->pieces, struct piece); i++)
        write_piece(u->writer, &ARRAY_AT(s->pieces, struct piece)[i], &records);
    buf_deinit(&s->pieces);
    buf_deinit(&s->records);
    upload_store(u);
}

static bool has_work(const struct log_shipment *s)
{
    return s->is_open || s->next_task < ARRAY_COUNT(s->tasks, struct log_task);
}

static void finish(struct log_shipment *s)
{
    upload_report(&s->upload, true, s->upload.result == ARCHIVE_OK && (s->has_more || has_work(s)));
    ship_log_free(s->upload.backup);
}

static void on_stored(void *ctx)
{
    struct log_shipment *s = ctx;
    node_begin_event(s->upload.backup->node);
    if (s->upload.result != ARCHIVE_OK || ++s->object_count == OBJECTS_MAX || !has_work(s))
        return finish(s);
    upload_report(&s->upload, false, false);
    advance(s);
}

static bool is_full(const struct log_shipment *s)
{
    return s->records.size >= node_buffer_limit(s->upload.backup->node, BATCH_BYTES) ||
           ARRAY_COUNT(s->pieces, struct piece) >= BATCH_PIECES_MAX;
}

/* Starts the next read or upload, or ends the order. */
static void advance(struct log_shipment *s)
{
    struct node *n = s->upload.backup->node;
    if (upload_is_obsolete(&s->upload)) return ship_log_free(s->upload.backup);
    while (!s->is_open && has_work(s) && !is_full(s))
        open_task(s, &ARRAY_AT(s->tasks, struct log_task)[s->next_task++]);
    if (s->is_open && !is_full(s)) return wal_read(n->wal, &s->read);
    if (s->is_open) end_piece(s);
    if (s->pieces.size)
        upload_start(&s->upload, store_batch, on_stored, s);
    else
        finish(s);
}

void ship_log_start(struct backup *b, struct backup_message *order)
{
    struct log_shipment *s = b->log = mem_zalloc(sizeof *s);
    upload_init(&s->upload, b, order);
    buf_replace(&s->tasks, &order->order.tasks);
    advance(s);
}
