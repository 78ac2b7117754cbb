#include "ext/recover/lost_records.h"

#include "paxos/msg.h"
#include "ring/ring.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

/* ---- the groups ---- */

/* Appends the readable rows of one type from the cluster map in slot 0. */
static void read_stored_map(struct engine *engine, uint8_t type, struct buf *map)
{
    SCOPED_BUF lo = {}, hi = {};
    struct engine_iter *it;
    struct bytes key, value;
    keys_system(&lo, bytes_of(&type, 1));
    keys_system(&hi, bytes_of(&(uint8_t){type + 1}, 1));
    if (engine_scan_new(engine, nullptr, buf_bytes(&lo), buf_bytes(&hi), &it) != ENGINE_FOUND)
        return;
    while (engine_iter_next(engine, it, &key, &value) == ENGINE_FOUND) buf_blob(map, value);
    engine_iter_free(engine, it);
}

/* Returns 0 unless the cluster has only one node. */
static uint16_t only_node(struct bytes rows)
{
    struct ring_row row;
    uint16_t node = 0;
    for (struct reader map = reader_of(rows);
         reader_remaining(&map) && ring_row_decode(reader_blob(&map), &row);) {
        if (row.type != RING_ROW_NODE || row.node.state == RING_NODE_REMOVED) continue;
        if (node) return 0;
        node = row.node.id;
    }
    return node;
}

/* Adds the group with its record, or else as `assumed`, which has the replica id 0 if the node
 * should have no complete replica. */
static struct survivor_replica *add_group(struct survivor *s, struct shard_record assumed)
{
    SCOPED_BUF key = {}, value = {};
    struct shard_record stored;
    struct reader counts;
    keys_applied(&key, assumed.group);
    enum engine_result result = engine_get(s->engine, buf_bytes(&key), true, &value);
    bool is_read = result == ENGINE_FOUND &&
                   shard_record_decode(assumed.group, buf_bytes(&value), &stored, &counts);
    if (is_read && stored.state == SHARD_LIVE) return survivor_add(s, &stored);
    struct survivor_replica *r = survivor_add(s, &assumed);
    r->origin = result == ENGINE_ABSENT       ? RECORD_ABSENT
                : is_read || !assumed.replica ? RECORD_OBSOLETE
                                              : RECORD_LOST;
    return r;
}

/* A learner may lack a part of its rows. */
static void add_mapped_group(struct survivor *s, const struct ring_group *g)
{
    SCOPED_BUF config = {};
    int at = paxos_config_member(&g->config, s->node);
    bool is_voter = at >= 0 && g->config.member[at].role != PAXOS_LEARNER;
    paxos_config_encode(&g->config, &config);
    (void)add_group(s, (struct shard_record){.group = g->id,
                                             .state = SHARD_LIVE,
                                             .replica = is_voter ? g->config.member[at].replica : 0,
                                             .slot_lo = g->slot_lo,
                                             .slot_hi = g->slot_hi,
                                             .config = buf_bytes(&config)});
}

void lost_records_list(struct survivor *s)
{
    struct ring_row row;
    SCOPED_BUF rows = buf_copy(s->map);
    if (!s->map.size) read_stored_map(s->engine, RING_ROW_NODE, &rows);
    if (!s->map.size) read_stored_map(s->engine, RING_ROW_GROUP, &rows);
    s->is_alone = only_node(buf_bytes(&rows));
    if (!s->node) s->node = only_node(s->map);
    while (s->count) survivor_replica_deinit(&s->replica[--s->count]);
    for (struct reader map = reader_of(buf_bytes(&rows));
         reader_remaining(&map) && ring_row_decode(reader_blob(&map), &row);)
        if (row.type == RING_ROW_GROUP && row.group.state == RING_GROUP_SERVING)
            add_mapped_group(s, &row.group);
    s->lacks_records = !s->count;
}

static struct survivor_replica *add_logged_group(struct survivor *s, const struct wal_record *w)
{
    SCOPED_BUF config = {};
    struct paxos_config sole = {1, w->replica + 1, {{w->replica, s->node}}};
    if (s->is_alone) paxos_config_encode(&sole, &config);
    return add_group(s, (struct shard_record){.group = w->group,
                                              .state = SHARD_LIVE,
                                              .replica = w->replica,
                                              .config = buf_bytes(&config)});
}

void lost_records_note_logged(struct survivor *s, const struct wal_record *w)
{
    /* The backup keeps the logs of former replicas under ids that no group has. */
    if (w->type == WAL_MARKER || w->group > RING_GROUP_ID_MAX) return;
    struct survivor_replica *r = survivor_find(s, w->group);
    if (!r && w->type == WAL_DROP) return;
    if (!r) r = add_logged_group(s, w);
    r->has_existed = true;
    if (r->origin != RECORD_LOST || (w->type != WAL_DROP && w->replica <= r->record.replica))
        return;
    r->count = 0;
    if (w->type != WAL_DROP) r->record.replica = w->replica;
}

static void widen(uint16_t *lo, uint16_t *hi, uint16_t more_lo, uint16_t more_hi)
{
    if (more_lo >= more_hi || more_hi > SLOT_COUNT) return;
    if (!*hi || more_lo < *lo) *lo = more_lo;
    if (more_hi > *hi) *hi = more_hi;
}

void lost_records_note_slots(struct survivor_entry *e, struct bytes effects)
{
    struct effect f;
    for (struct reader in = reader_of(effects); effects_next(&in, &f) == 1;) {
        if (f.op == EFFECT_CLEAR) widen(&e->slot_lo, &e->slot_hi, f.slot, f.slot_hi);
        if ((f.op <= EFFECT_TRASH || f.op == EFFECT_DISCARD) && f.key.size >= 2)
            widen(&e->slot_lo, &e->slot_hi, be16_get(f.key.data), be16_get(f.key.data) + 1);
    }
}

/* An absorbed group was flushed when it was sealed, and its rows may have changed since. Its log is
 * therefore dropped, unless it goes on because the merge was never chosen. */
static void note_merge(struct survivor *s, const struct survivor_entry *merge)
{
    struct survivor_replica *right = survivor_find(s, merge->change.group);
    if (!right || right->origin != RECORD_LOST) return;
    for (size_t i = 0; i < right->count; i++)
        if (right->log[i].ts > merge->ts) return;
    right->count = 0;
    right->has_existed = true;
}

void lost_records_note_merges(struct survivor *s)
{
    for (const struct survivor_replica *r = s->replica; r && r < s->replica + s->count; r++)
        for (size_t i = 0; i < r->count; i++)
            if (r->log[i].change.op == EFFECT_MERGE) note_merge(s, &r->log[i]);
}

/* ---- the position ---- */

/* The child of a split gets a record and a log only once the parent has flushed. */
static bool is_flushed_split(const struct survivor_replica *r, size_t index)
{
    const struct survivor_entry *split = &r->log[index];
    const struct survivor_replica *child = survivor_find(r->survivor, split->change.group);
    for (const struct survivor_entry *e = split; e < r->log + r->count; e++)
        if (e->change.op == EFFECT_MERGE && e->change.group == split->change.group) return true;
    return child &&
           (child->has_existed || child->origin == RECORD_READ || child->origin == RECORD_OBSOLETE);
}

/* An entry of an earlier leader may have a later position than the snapshot, but is then invalid.
 */
static bool follows_snapshot(const struct survivor_replica *r, size_t last)
{
    struct paxos_id end = r->count ? r->log[last].id : (struct paxos_id){};
    return end.position >= r->snapshot.position && end.origin >= r->snapshot.origin;
}

/* The file wal-end follows each flush, so a WAL that reaches it has all flushed entries, except in
 * its damaged parts. The WAL announces each snapshot from cluster version 28 on. At any version, it
 * later records the snapshot's entries as chosen, but lacks them. */
static bool reaches_rows(const struct survivor_replica *r, size_t last)
{
    const struct survivor *s = r->survivor;
    if (!s->scan.wal_id || s->scan.remembered.wal_id != s->scan.wal_id) return false;
    if (r->chosen > r->last_position || !follows_snapshot(r, last)) return false;
    if (r->count && r->log[last].id.position < r->missing_position) return false;
    if (!s->log_is_damaged) return true;
    return s->scan.has_end && ((r->count && r->log[last].lsn >= s->after_damage_lsn) ||
                               (s->is_alone && !s->unknown_records));
}

/* Follows the chain back from the newest leader's last entry. The entries before a flushed split
 * stay behind the base, because the child may have overwritten their rows. */
void lost_records_place_base(struct survivor_replica *r)
{
    const struct survivor *s = r->survivor;
    struct shard_record *base = &r->record;
    size_t last = 0;
    for (size_t i = 1; i < r->count; i++)
        if (r->log[i].id.origin >= r->log[last].id.origin) last = i;
    if (r->count) base->last_valid = r->log[last].id;
    r->is_unplaced = !reaches_rows(r, last);
    r->may_have_gap = s->log_is_damaged;
    for (size_t i = r->count; i-- > 0;) {
        const struct survivor_entry *e = &r->log[i];
        if (e->id.position != base->last_valid.position || e->id.origin != base->last_valid.origin)
            continue;
        base->commit_ts = e->ts;
        if (e->change.op == EFFECT_SPLIT && is_flushed_split(r, i)) break;
        /* The damage may have taken the child's log, and the absorbed replica may have lagged. */
        r->is_unplaced |= e->change.op == EFFECT_SPLIT && s->log_is_damaged;
        r->may_have_gap |= e->change.op == EFFECT_MERGE && !s->is_alone;
        base->commit_ts -= e->ts != 0;
        base->last_valid = e->base;
    }
    base->applied = base->last_valid.position;
    /* A voter also accepts entries while it lacks earlier ones, or is installing a snapshot. */
    r->may_have_gap |= !s->is_alone && r->chosen < base->applied;
    r->is_unplaced &= !s->is_witness;
    r->may_have_gap = (r->may_have_gap || (r->is_unplaced && r->count)) && !s->is_witness;
}

/* ---- the slots ---- */

static struct survivor_entry touched_slots(const struct survivor_replica *r)
{
    struct survivor_entry all = {};
    for (size_t i = r->in_base; i < r->count; i++)
        widen(&all.slot_lo, &all.slot_hi, r->log[i].slot_lo, r->log[i].slot_hi);
    return all;
}

/* The map may precede a split or merge. A readable record is exact (INV-RECORD-1), and a log shows
 * that its group owns its first slot. */
static void clip_to_neighbours(struct survivor_replica *r)
{
    const struct survivor *s = r->survivor;
    struct shard_record *own = &r->record;
    for (const struct survivor_replica *n = s->replica; n < s->replica + s->count; n++) {
        const struct shard_record *other = &n->record;
        bool is_read = n->origin == RECORD_READ;
        if (!is_read && (n->origin != RECORD_LOST || !n->count)) continue;
        if (own->slot_lo < other->slot_lo && other->slot_lo < own->slot_hi)
            own->slot_hi = other->slot_lo;
        if (is_read && other->slot_lo <= own->slot_lo && own->slot_lo < other->slot_hi)
            r->origin = RECORD_OBSOLETE;
    }
}

static void set_slots(bool *slots, const struct shard_record *r, bool value)
{
    memset(slots + r->slot_lo, value, (size_t)(r->slot_hi - r->slot_lo));
}

/* Slots whose group is unknown keep their rows, under ids that no group has. */
static void add_strays(struct survivor *s, const bool *is_stray)
{
    for (uint16_t lo = 0, hi; lo < SLOT_COUNT; lo = hi + 1) {
        for (hi = lo; hi < SLOT_COUNT && is_stray[hi];) hi++;
        if (hi == lo) continue;
        struct shard_record stray = {RING_GROUP_ID_MAX + 1U + lo, SHARD_LIVE, 1, lo, hi};
        struct survivor_replica *r = survivor_add(s, &stray);
        r->origin = RECORD_LOST;
        lost_records_place_base(r);
        s->lacks_records = true;
    }
}

void lost_records_assign_slots(struct survivor *s)
{
    bool is_stray[SLOT_COUNT];
    uint32_t kept = 0;
    memset(is_stray, s->is_alone, sizeof is_stray);
    for (uint32_t i = 0; i < s->count; i++) {
        struct survivor_replica *r = &s->replica[i];
        if (r->origin != RECORD_LOST) continue;
        set_slots(is_stray, &r->record, true);
        if (!r->record.slot_hi) r->record.slot_lo = touched_slots(r).slot_lo;
        s->lacks_records = true;
    }
    for (uint32_t i = 0; i < s->count; i++)
        if (s->replica[i].origin == RECORD_LOST) clip_to_neighbours(&s->replica[i]);
    for (uint32_t i = 0; i < s->count; i++) {
        struct survivor_replica *r = &s->replica[i];
        uint16_t touched_hi = touched_slots(r).slot_hi;
        if ((r->origin == RECORD_LOST || r->absorbs_unknown) && touched_hi > r->record.slot_hi)
            r->record.slot_hi = touched_hi;
        s->lacks_records |= r->absorbs_unknown;
        if (r->origin > RECORD_LOST || !r->record.slot_hi) {
            survivor_replica_deinit(r);
            continue;
        }
        set_slots(is_stray, &r->record, false);
        s->replica[kept++] = *r;
    }
    s->count = kept;
    add_strays(s, is_stray);
}
