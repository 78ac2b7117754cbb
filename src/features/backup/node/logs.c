/* The logs that this node keeps in its WAL for the backup.
 *
 * Every replica with data keeps the entries that the archive lacks, so any of them can upload
 * those. A log outlives a replica that is moved or merged away, which is why neither has to wait
 * for the store. Once the replica is gone, a last entry in the WAL describes the log, so that a
 * restart finds it.
 *
 * The WAL has one log for each id. Before the node gets a new replica of the same group, it
 * therefore copies such a log to an *alias*, an id that no group has. */
#include "features/backup/node/internal.h"

#include "base/hash.h"
#include "base/mem.h"
#include "node/replica/fork.h"

/* Uploads count as stopped after this long, and a nearly full disk waits this long for them. */
#define FULL_DISK_WAIT_MS 5000
#define ALIAS_FIRST       ((uint32_t)RING_GROUP_ID_MAX + 1)
#define COPY_BYTES        (1u << 20) /* for each write of the WAL */

static void free_values(struct map *m)
{
    uint64_t key;
    void *value;
    for (size_t at = 0; map_next(m, &at, &key, &value);) mem_free(value);
    map_deinit(m);
}

void logs_deinit(struct backup_logs *l)
{
    buf_deinit(&l->cursors);
    map_deinit(&l->oldest);
    free_values(&l->former);
    free_values(&l->unusable);
}

/* ---- offers ---- */

static bool describe_replica(const struct group *g, struct log_offer *out)
{
    const struct shard *s = g->shard;
    if (!g->px || !s || s->witness || !s->commit_ts || group_is_forked(g)) return false;
    /* Until one of two histories has a majority, this one may still be given up. */
    if (!g->leading && group_shunned_member(g)) return false;
    /* Entries below an installed snapshot may never have been chosen. */
    *out = (struct log_offer){.end = {s->slot_lo, s->slot_hi, g->id, s->last_valid, s->commit_ts},
                              .first = g->installed + 1,
                              .leads = g->leading,
                              .has_rows = !g->rebuild.suspect && !g->broken};
    return true;
}

bool logs_describe(const struct backup *b, uint32_t id, struct log_offer *out)
{
    const struct log_offer *former = map_get(&b->logs.former, id);
    const struct group *g = group_find(b->node, id);
    if (former)
        *out = *former;
    else if (!g || !describe_replica(g, out))
        return false;
    uint64_t first = wal_first(b->node->wal, id), after_end = out->end.entry.position + 1;
    const uint64_t *unusable = map_get(&b->logs.unusable, id);
    if (!first) first = after_end;
    if (first > out->first) out->first = first;
    if (unusable && *unusable >= out->first) out->first = *unusable + 1;
    return true;
}

static bool has_entry_after(const struct backup *b, uint32_t id, const struct log_cursor *c,
                            struct log_offer *out)
{
    return logs_describe(b, id, out) && out->end.group == c->group &&
           out->first <= c->entry.position + 1 && out->end.entry.position > c->entry.position;
}

bool logs_find(const struct backup *b, const struct log_cursor *c, uint32_t *id,
               struct log_offer *out)
{
    uint64_t key;
    void *former;
    if (has_entry_after(b, *id = c->group, c, out)) return true;
    for (size_t at = 0; map_next(&b->logs.former, &at, &key, &former);)
        if (has_entry_after(b, *id = (uint32_t)key, c, out)) return true;
    return false;
}

void logs_list(const struct backup *b, struct buf *offers)
{
    const struct node *n = b->node;
    struct log_offer offer;
    uint64_t group;
    void *former;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->px && logs_describe(b, n->group[i]->id, &offer))
            buf_append(offers, &offer, sizeof offer);
    for (size_t at = 0; map_next(&b->logs.former, &at, &group, &former);)
        if (logs_describe(b, (uint32_t)group, &offer)) buf_append(offers, &offer, sizeof offer);
}

void logs_mark_unusable(struct backup *b, uint32_t id, uint64_t position)
{
    mem_free(map_remove(&b->logs.unusable, id));
    map_put(&b->logs.unusable, id, mem_dup(&position, sizeof position));
}

/* ---- retention ---- */

/* Returns the first position from `lo` on that is within `limit` bytes, or last + 1. The newer
 * entries stay when older ones go, because the log resumes among them after a gap. */
static uint64_t first_within(const struct node *n, uint32_t group, uint64_t lo, uint64_t last,
                             uint64_t limit)
{
    if (wal_bytes_since(n->wal, group, lo) <= limit) return lo;
    for (uint64_t hi = last + 1; lo < hi;) {
        uint64_t middle = lo + (hi - lo) / 2;
        if (wal_bytes_since(n->wal, group, middle) > limit)
            lo = middle + 1;
        else
            hi = middle;
    }
    return lo;
}

void logs_watch_disk(struct backup *b)
{
    if (!b->node->wal_status.full)
        b->logs.full_since = 0;
    else if (!b->logs.full_since)
        b->logs.full_since = b->node->now;
}

/* Returns the bytes of WAL that the disk can spare for the entries after `cursor` (may be NULL).
 * Uploads that keep up are worth a short rejection of writes, because they end it. Otherwise the
 * entries must go before they fill the disk. */
static uint64_t spare_bytes(const struct backup *b, const struct log_cursor *cursor)
{
    const struct node *n = b->node;
    uint64_t bytes = n->wal_status.full ? n->config.wal_quota_bytes : UINT64_MAX;
    if (cursor && backup_now_ms(n) < commit_ts_ms(cursor->ts) + FULL_DISK_WAIT_MS) return bytes;
    if (b->logs.full_since && n->now >= b->logs.full_since + FULL_DISK_WAIT_MS * MS) return 0;
    uint64_t room = wal_room_bytes(n->wal);
    return room < bytes ? room : bytes;
}

/* Keeps the cursor's own entry too, so that an upload can check it. A group without a cursor keeps
 * all its entries, because it may be the child of a split that the archive has not reached. */
static uint64_t position_needed(struct backup *b, uint32_t id, uint32_t group, uint64_t last)
{
    const struct node *n = b->node;
    const struct log_cursor *cursor = map_get(&b->logs.oldest, group);
    uint64_t needed = wal_first(n->wal, id);
    if (cursor && cursor->entry.position > needed) needed = cursor->entry.position;
    uint64_t limit = (uint64_t)setting_number(n, backup_setting(SETTING_BACKUP_LOG_LIMIT));
    needed = first_within(n, id, needed, last, limit);
    uint64_t spare = spare_bytes(b, cursor);
    uint64_t kept = spare ? first_within(n, id, needed, last, spare) : UINT64_MAX;
    b->logs.released_for_space |= kept > needed && (!cursor || cursor->entry.position < last);
    return kept;
}

static bool keeps_logs(const struct node *n)
{
    return n->config.backup_store && !n->identity.witness && node_uses_commit_ts(n);
}

uint64_t backup_log_needed(const struct group *g)
{
    if (!keeps_logs(g->node) || !g->node->wal || !g->shard) return UINT64_MAX;
    return position_needed(backup_of(g->node), g->id, g->id, g->shard->applied);
}

void logs_set_cursors(struct backup *b, struct buf *take_cursors)
{
    struct backup_logs *l = &b->logs;
    struct node *n = b->node;
    buf_replace(&l->cursors, take_cursors);
    map_deinit(&l->oldest);
    l->oldest = (struct map){0};
    for (size_t i = 0; i < ARRAY_COUNT(l->cursors, struct log_cursor); i++) {
        struct log_cursor *c = &ARRAY_AT(l->cursors, struct log_cursor)[i];
        const struct log_cursor *other = map_get(&l->oldest, c->group);
        if (c->ts && (!other || c->entry.position < other->entry.position))
            map_put(&l->oldest, c->group, c);
    }
    for (uint32_t i = 0; i < n->group_count; i++) group_update_wal_floor(n->group[i]);
}

/* ---- the logs of former replicas ---- */

/* The WAL may not be open yet, because its replay can apply a merge. */
void backup_keep_log(struct group *g)
{
    struct backup *b = backup_of(g->node);
    struct log_offer offer;
    if (!keeps_logs(g->node) || !describe_replica(g, &offer)) return;
    offer.leads = offer.has_rows = false;
    map_put(&b->logs.former, g->id, mem_dup(&offer, sizeof offer));
}

bool backup_keeps_log(const struct node *n, uint32_t group)
{
    return backup_of(n) && map_get(&backup_of(n)->logs.former, group);
}

/* The description is an entry, so the WAL retains it like the log before it. No other entry has
 * ballot 0. It may replace an accepted entry, because the replica will never vote again. */
static uint64_t append_description(struct node *n, uint32_t id, uint16_t replica,
                                   const struct log_offer *former)
{
    SCOPED_BUF value = {0};
    log_offer_encode(former, &value);
    struct wal_record r = {.type = WAL_ENTRY,
                           .group = id,
                           .replica = replica,
                           .entry = {.position = former->end.entry.position + 1,
                                     .hash = hash64(buf_bytes(&value), 0),
                                     .size = (uint32_t)value.size,
                                     .kind = PAXOS_DATA},
                           .value = buf_bytes(&value)};
    return wal_append(n->wal, &r);
}

bool backup_save_log(const struct group *g)
{
    if (!backup_keeps_log(g->node, g->id)) return false;
    struct backup_logs *l = &backup_of(g->node)->logs;
    l->described_lsn =
        append_description(g->node, g->id, g->lifecycle.tombstone, map_get(&l->former, g->id));
    return true;
}

void backup_restore_log(struct node *n, const struct wal_record *r)
{
    bool describes_log = r->type == WAL_ENTRY && !r->entry.ballot;
    if (!backup_of(n) || (!describes_log && r->type != WAL_DROP)) return;
    const struct group *g = group_find(n, r->group);
    struct reader in = reader_of(r->value);
    mem_free(map_remove(&backup_of(n)->logs.former, r->group));
    if (!describes_log || (g && g->px)) return;
    struct log_offer offer = log_offer_decode(&in);
    if (!in.bad) map_put(&backup_of(n)->logs.former, r->group, mem_dup(&offer, sizeof offer));
}

/* Until its tombstone is durable, a restart opens the replica again and replays its log. */
static bool is_being_removed(const struct backup *b, uint32_t group)
{
    const struct group *g = group_find(b->node, group);
    return g && g->replica;
}

/* If the replica is still being removed, that removal drops the log. */
static void release_former(struct backup *b, uint32_t group)
{
    mem_free(map_remove(&b->logs.former, group));
    mem_free(map_remove(&b->logs.unusable, group));
    if (!is_being_removed(b, group)) wal_drop_group(b->node->wal, group);
}

static void on_copy_read(void *ctx, struct wal_read *read, const struct wal_record *records,
                         uint32_t count)
{
    struct backup *b = ctx;
    struct log_copy *c = &b->logs.copy;
    node_begin_event(b->node);
    node_schedule_tick(b->node, 0);
    c->is_reading = false;
    for (uint32_t i = 0; i < count; i++) {
        struct wal_record r = records[i];
        r.group = c->alias;
        r.replica = c->replica;
        r.chosen = 0;
        c->lsn = wal_append(b->node->wal, &r);
    }
    read->position += count;
    if (!count && !read->may_retry) c->log.first = ++read->position;
}

/* Takes the next step once the previous one is on disk. A restart drops an unfinished copy, because
 * that has no description. */
static void continue_copy(struct backup *b)
{
    struct log_copy *c = &b->logs.copy;
    struct node *n = b->node;
    const struct log_offer *original = map_get(&b->logs.former, c->read.group);
    if (!c->alias || c->is_reading || wal_synced(n->wal) < c->lsn) return;
    uint64_t first = wal_first(n->wal, c->read.group);
    if (c->read.position < first) c->log.first = c->read.position = first;
    if (!original || !same_entry(original->end.entry, c->log.end.entry)) {
        wal_drop_group(n->wal, c->alias);
        c->alias = 0;
    } else if (c->read.position <= c->read.last) {
        c->is_reading = true;
        wal_read(n->wal, &c->read);
    } else if (!c->is_described) {
        c->lsn = append_description(n, c->alias, c->replica, &c->log);
        c->is_described = true;
    } else {
        map_put(&b->logs.former, c->alias, mem_dup(&c->log, sizeof c->log));
        c->alias = 0;
    }
}

static void begin_copy(struct backup *b, const struct group *g)
{
    struct log_copy *c = &b->logs.copy;
    *c = (struct log_copy){ALIAS_FIRST, g->lifecycle.tombstone};
    while (wal_has_group(b->node->wal, c->alias)) c->alias++;
    (void)logs_describe(b, g->id, &c->log);
    c->read = (struct wal_read){g->id,      c->log.first,         c->log.end.entry.position,
                                COPY_BYTES, .done = on_copy_read, .ctx = b};
    continue_copy(b);
}

static bool has_alias(const struct backup_logs *l, uint32_t group)
{
    const struct log_offer *original = map_get(&l->former, group);
    uint64_t id;
    void *value;
    for (size_t at = 0; map_next(&l->former, &at, &id, &value);) {
        const struct log_cursor *end = &((const struct log_offer *)value)->end;
        if (id != group && end->group == group && same_entry(end->entry, original->end.entry))
            return true;
    }
    return false;
}

bool backup_drop_log(struct group *g, bool may_wait)
{
    struct node *n = g->node;
    struct backup *b = backup_of(n);
    if (!backup_keeps_log(n, g->id)) return false;
    bool is_copied = has_alias(&b->logs, g->id);
    if (!is_copied && may_wait && !n->wal_status.full) {
        if (!b->logs.copy.alias) begin_copy(b, g);
        return true;
    }
    if (!is_copied) b->logs.replaced_at = n->now;
    release_former(b, g->id);
    return true;
}

static bool is_archived(const struct backup_logs *l, const struct log_cursor *end)
{
    for (size_t i = 0; i < ARRAY_COUNT(l->cursors, struct log_cursor); i++) {
        const struct log_cursor *c = &ARRAY_AT(l->cursors, struct log_cursor)[i];
        if (c->slot_lo < end->slot_hi && end->slot_lo < c->slot_hi && c->ts < end->ts) return false;
    }
    return l->cursors.size;
}

void logs_release_former(struct backup *b)
{
    SCOPED_BUF released = {0};
    uint64_t group;
    void *value;
    for (size_t at = 0; map_next(&b->logs.former, &at, &group, &value);) {
        const struct log_offer *former = value;
        uint64_t needed =
            position_needed(b, (uint32_t)group, former->end.group, former->end.entry.position);
        if (needed > former->end.entry.position || is_archived(&b->logs, &former->end))
            buf_u32(&released, (uint32_t)group);
        else if (!is_being_removed(b, (uint32_t)group))
            wal_set_floor(b->node->wal, (uint32_t)group, needed);
    }
    for (struct reader r = reader_of(buf_bytes(&released)); reader_remaining(&r);)
        release_former(b, reader_u32(&r));
    continue_copy(b);
}
