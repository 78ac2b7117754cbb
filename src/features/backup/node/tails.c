/* Copies of the newest entries of the groups whose log this node uploads. The WAL interleaves the
 * entries of all groups, so reading one group's entries reads those of the others too. A node that
 * uploads many groups would read its WAL many times over.
 *
 * A tail is only a cache. An upload uses it if it begins exactly at the cursor. */
#include "features/backup/node/internal.h"

#include "base/mem.h"

#define TAILS_BYTES_MAX    (16u << 20)
#define IDLE_INTERVALS_MAX 3

struct log_tail {
    struct log_cursor start; /* the entry before the first record */
    struct paxos_id last;
    uint64_t started_at;
    struct buf records; /* the valid entries: struct paxos_entry, and then its value */
};

static void drop(struct log_tails *tails, uint32_t group)
{
    struct log_tail *t = map_remove(&tails->by_group, group);
    if (!t) return;
    tails->bytes -= t->records.size;
    buf_deinit(&t->records);
    mem_free(t);
}

static void drop_older(struct log_tails *tails, uint64_t started_at)
{
    SCOPED_BUF old = {0};
    uint64_t group;
    void *t;
    for (size_t at = 0; map_next(&tails->by_group, &at, &group, &t);)
        if (((struct log_tail *)t)->started_at < started_at) buf_u32(&old, (uint32_t)group);
    for (struct reader r = reader_of(buf_bytes(&old)); reader_remaining(&r);)
        drop(tails, reader_u32(&r));
}

void tails_deinit(struct log_tails *tails)
{
    drop_older(tails, UINT64_MAX);
    map_deinit(&tails->by_group);
}

void tails_drop_idle(struct backup *b)
{
    uint64_t age_max = backup_patience(b->node, IDLE_INTERVALS_MAX);
    if (b->node->now > age_max) drop_older(&b->tails, b->node->now - age_max);
}

void backup_note_entry(struct group *g, const struct paxos_entry *e)
{
    struct backup *b = backup_of(g->node);
    struct log_tail *t = b ? map_get(&b->tails.by_group, g->id) : NULL;
    if (!t) return;
    size_t bytes = sizeof *e + e->size;
    if (!same_entry(e->base, t->last) ||
        b->tails.bytes + bytes > node_buffer_limit(g->node, TAILS_BYTES_MAX))
        return drop(&b->tails, g->id);
    buf_append(&t->records, e, sizeof *e);
    buf_append_bytes(&t->records, shared_buf_bytes(e->value));
    b->tails.bytes += bytes;
    t->last = (struct paxos_id){e->position, e->origin};
}

bool tails_take(struct backup *b, const struct log_cursor *from, const struct log_cursor *end,
                struct buf *records)
{
    struct log_tail *t = map_get(&b->tails.by_group, from->group);
    if (!t) map_put(&b->tails.by_group, from->group, t = mem_zalloc(sizeof *t));
    bool fits = same_entry(t->start.entry, from->entry) && t->start.ts == from->ts &&
                same_entry(t->last, end->entry);
    b->tails.bytes -= t->records.size;
    buf_replace(records, &t->records);
    *t = (struct log_tail){.start = *end, .last = end->entry, .started_at = b->node->now};
    return fits;
}

bool tail_next(struct reader *records, struct wal_record *out)
{
    if (!reader_remaining(records)) return false;
    *out = (struct wal_record){.type = WAL_ENTRY};
    memcpy(&out->entry, reader_take(records, sizeof out->entry).data, sizeof out->entry);
    out->entry.value = NULL;
    out->value = reader_take(records, out->entry.size);
    return true;
}
