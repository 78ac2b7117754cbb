#include "ext/recover/survivor.h"

#include "base/array.h"
#include "ext/recover/lost_records.h"
#include "node/replica/fork.h"
#include "paxos/msg.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- the records and the WAL ---- */

static void note_unreadable(struct survivor *s, uint16_t slot)
{
    s->unreadable_count += !s->unreadable[slot];
    s->unreadable[slot] = true;
}

static void note_holes(struct survivor *s, const struct shard_record *r)
{
    struct range_set holes = {0};
    (void)range_set_decode(&holes, r->holes);
    shard_clip_ranges(&holes, r->slot_lo, r->slot_hi);
    range_set_round_to_slots(&holes);
    for (const struct range_set_item *h = holes.item; h < holes.item + holes.count; h++)
        for (uint16_t slot = be16_get(h->lo.data); slot < be16_get(h->hi.data); slot++)
            note_unreadable(s, slot);
    range_set_deinit(&holes);
}

static void note_config(struct survivor_replica *r, struct bytes encoded)
{
    struct paxos_config config = {0}; /* A malformed one has no members, and so proves nothing. */
    (void)paxos_config_decode(encoded, &config);
    buf_append(&r->configs, &config, sizeof config);
    for (const struct paxos_member *m = config.member; m < config.member + config.count; m++)
        if (m->replica == r->record.replica && !r->survivor->node) r->survivor->node = m->node;
}

struct survivor_replica *survivor_add(struct survivor *s, const struct shard_record *record)
{
    ARRAY_RESERVE(s->replica, s->capacity, s->count + 1);
    struct survivor_replica *r = &s->replica[s->count++];
    for (; r > s->replica && r[-1].record.group > record->group; r--) *r = r[-1];
    *r = (struct survivor_replica){s, *record};
    note_config(r, record->config);
    r->record.holes = r->record.config = (struct bytes){0};
    (void)range_set_decode(&r->holes, record->holes);
    note_holes(s, record);
    return r;
}

static void add_replica(void *ctx, const struct shard_record *record)
{
    if (record->state == SHARD_LIVE) (void)survivor_add(ctx, record);
}

static int compare_group(const void *group, const void *replica)
{
    uint32_t a = *(const uint32_t *)group,
             b = ((const struct survivor_replica *)replica)->record.group;
    return (a > b) - (a < b);
}

void survivor_replica_deinit(struct survivor_replica *r)
{
    mem_free(r->log);
    buf_deinit(&r->configs);
    range_set_deinit(&r->holes);
}

void survivor_admit_holes(struct survivor *s)
{
    for (uint32_t i = 0; i < s->count; i++) range_set_deinit(&s->replica[i].holes);
}

struct survivor_replica *survivor_find(const struct survivor *s, uint32_t group)
{
    if (!s->count) return NULL;
    return bsearch(&group, s->replica, s->count, sizeof *s->replica, compare_group);
}

/* A node appends its own proposals to the WAL in the order of their timestamps. A copy that the WAL
 * has moved is chosen already, and an adopted entry has a later ballot. */
static void note_proposal(struct survivor_replica *r, const struct wal_record *w, uint64_t ts)
{
    struct survivor *s = r->survivor;
    const struct paxos_entry *e = &w->entry;
    if (paxos_ballot_replica(e->origin) != w->replica || e->ballot != e->origin ||
        w->chosen >= e->position || e->position <= r->proposed.position)
        return;
    if (e->origin == r->proposed.origin)
        s->unknown_records -= e->position - r->proposed.position - 1;
    r->proposed = (struct paxos_id){e->position, e->origin};
    if (!ts) return;
    s->proposed_ts = u64_max(s->proposed_ts, ts);
    if (!s->log_is_damaged) s->before_damage_ts = s->proposed_ts;
    if (s->after_damage_ts == UINT64_MAX) s->after_damage_ts = s->proposed_ts;
}

static void add_entry(void *ctx, const struct wal_location *location, uint64_t lsn,
                      const struct wal_record *w)
{
    struct survivor *s = ctx;
    if (s->cannot_list) lost_records_note_logged(s, w);
    struct survivor_replica *r = survivor_find(s, w->group);
    struct entry_value value = {0};
    struct effect first = {0};
    if (s->log_is_damaged && lsn != s->next_lsn) {
        s->after_damage_ts = UINT64_MAX;
        s->after_damage_lsn = lsn;
        s->unknown_records += lsn - s->next_lsn;
    }
    s->next_lsn = lsn + 1;
    if (!r || r->record.replica != w->replica) return;
    r->chosen = u64_max(r->chosen, w->chosen);
    if (w->type == WAL_SNAPSHOT && w->entry.position > r->snapshot.position)
        r->snapshot = (struct paxos_id){w->entry.position, w->entry.origin};
    if (w->type != WAL_ENTRY) return;
    if (w->entry.kind == PAXOS_CONFIG && w->entry.position > r->record.applied)
        note_config(r, w->value);
    bool is_data = w->entry.kind == PAXOS_DATA && entry_value_decode(w->value, &value);
    note_proposal(r, w, value.commit_ts);
    struct reader effects = reader_of(value.effects);
    if (effects_next(&effects, &first) != 1 ||
        (first.op != EFFECT_SPLIT && first.op != EFFECT_MERGE))
        first.op = 0;
    ARRAY_RESERVE(r->log, r->capacity, r->count + 1);
    r->log[r->count++] =
        (struct survivor_entry){.id = {w->entry.position, w->entry.origin},
                                .base = w->entry.base,
                                .ts = value.commit_ts,
                                .lsn = lsn,
                                .location = *location,
                                .is_data = is_data,
                                .change = {first.op, first.slot, first.group, first.sealed}};
    if (s->cannot_list) lost_records_note_slots(&r->log[r->count - 1], value.effects);
}

/* ---- the chain of valid entries ---- */

static int compare_entries(const void *x, const void *y)
{
    const struct survivor_entry *a = x, *b = y;
    if (a->id.position != b->id.position) return a->id.position < b->id.position ? -1 : 1;
    return (a->lsn > b->lsn) - (a->lsn < b->lsn);
}

static bool is_same(struct paxos_id a, struct paxos_id b)
{
    return a.position == b.position && a.origin == b.origin;
}

/* The log must be sorted. */
static uint64_t find_missing_position(const struct survivor_replica *r)
{
    uint64_t position = r->chosen;
    for (size_t i = r->count; i-- > 0;) position -= r->log[i].id.position == position;
    return position;
}

/* Leaves the last record of each position, if it is a DATA entry. The log must be sorted. */
static void drop_overwritten(struct survivor_replica *r)
{
    size_t kept = 0;
    for (size_t i = 0; i < r->count; i++)
        if (r->log[i].is_data &&
            (i + 1 == r->count || r->log[i + 1].id.position != r->log[i].id.position))
            r->log[kept++] = r->log[i];
    r->count = kept;
}

/* Follows the entries' bases back from the applied record, and moves that chain to just before
 * log[end]. Returns its start. The log before a MERGE lacks the absorbed slots. */
static size_t chain_backward(struct survivor_replica *r, size_t end)
{
    struct paxos_id wanted = r->record.last_valid;
    size_t first = end;
    r->from_ts = r->record.commit_ts;
    for (size_t i = end; i-- > 0;) {
        struct survivor_entry e = r->log[i];
        if (!is_same(e.id, wanted)) continue;
        r->from_ts = e.ts;
        if (!e.ts || e.change.op == EFFECT_MERGE) break;
        r->from_ts = e.base.position ? e.ts - 1 : 0;
        r->log[--first] = e;
        wanted = e.base;
    }
    r->start = wanted;
    r->is_whole = !r->from_ts;
    return first;
}

/* A MERGE takes the rows of a neighbour that was flushed when it was sealed. */
static const struct survivor_replica *absorbed_by(const struct survivor *s,
                                                  const struct survivor_entry *merge)
{
    const struct survivor_replica *right = survivor_find(s, merge->change.group);
    return right && right->record.sealed == merge->change.sealed ? right : NULL;
}

static bool is_unknown(const struct survivor *s, uint32_t group)
{
    const struct survivor_replica *r = survivor_find(s, group);
    return s->cannot_list && (!r || r->origin != RECORD_READ);
}

/* Applies Paxos's rule to the entries from log[begin] on: an entry is valid if its base is the last
 * valid one. Returns the end of those that it keeps. */
static size_t chain_forward(struct survivor_replica *r, size_t begin)
{
    size_t end = begin;
    r->end = r->record.last_valid;
    r->end_ts = r->record.commit_ts;
    for (size_t i = begin; i < r->count; i++) {
        struct survivor_entry e = r->log[i];
        bool is_merge = e.change.op == EFFECT_MERGE;
        bool absorbs_unknown = is_merge && is_unknown(r->survivor, e.change.group);
        bool is_valid = is_same(e.base, r->end) &&
                        (!is_merge || absorbs_unknown || absorbed_by(r->survivor, &e));
        r->is_behind = !is_valid && (r->is_behind || e.base.position >= r->end.position);
        if (!is_valid) continue;
        if (!e.ts) e.ts = r->end_ts + 1; /* It precedes the first cluster map. */
        if (absorbs_unknown || (is_merge && r->origin == RECORD_LOST)) r->merged_ts = e.ts;
        r->absorbs_unknown |= absorbs_unknown;
        r->has_changes |= e.change.op != 0;
        r->log[end++] = e;
        r->end = e.id;
        r->end_ts = e.ts;
    }
    return end;
}

static void chain(struct survivor_replica *r)
{
    size_t applied = 0;
    r->last_position = r->record.applied;
    for (size_t i = 0; i < r->count; i++)
        r->last_position = u64_max(r->last_position, r->log[i].id.position);
    if (r->count) qsort(r->log, r->count, sizeof *r->log, compare_entries);
    r->missing_position = find_missing_position(r);
    drop_overwritten(r);
    if (r->origin == RECORD_LOST) lost_records_place_base(r);
    while (applied < r->count && r->log[applied].id.position <= r->record.applied) applied++;
    size_t first = chain_backward(r, applied);
    r->count = chain_forward(r, applied) - first;
    r->in_base = applied - first;
    if (first) memmove(r->log, r->log + first, r->count * sizeof *r->log);
    r->is_forked = fork_is_marked(r->survivor->io, r->record.group, r->record.replica);
    r->is_behind |= r->chosen > r->last_position || r->is_forked;
}

/* Call it before the scan of the WAL passes any damage. */
static void note_intact_end(struct survivor_replica *r)
{
    uint64_t first_ts = UINT64_MAX;
    for (size_t i = 0; i < r->count; i++) {
        r->intact_ts = u64_max(r->intact_ts, r->log[i].ts);
        if (r->log[i].is_data) first_ts = u64_min(first_ts, r->log[i].ts);
    }
    r->flushed_ts = first_ts && r->intact_ts ? first_ts - 1 : 0;
}

static bool is_only_member(const struct survivor_replica *r)
{
    const struct paxos_config *c = (const struct paxos_config *)(const void *)r->configs.data;
    for (size_t i = 0; i < r->configs.size / sizeof *c; i++)
        if (c[i].count != 1 || c[i].member[0].replica != r->record.replica) return false;
    return true;
}

/* A group without other members has all its entries in this WAL, so it was idle wherever the WAL is
 * readable. It has lost no later entry if its base or its chain goes beyond all damage, or if all
 * lost records are known to lie between two readable entries. */
static void judge_end(struct survivor_replica *r)
{
    const struct survivor *s = r->survivor;
    r->is_sole = is_only_member(r);
    bool has_last_entry = r->is_sole && r->origin == RECORD_READ && s->scan.has_end &&
                          (r->end_ts >= s->after_damage_ts || !s->unknown_records);
    r->is_behind |= s->log_is_damaged && !has_last_entry;
    r->idle_until_ts = r->end_ts;
    if (r->is_sole && (!r->is_behind || (s->log_is_damaged && r->end_ts >= r->intact_ts)))
        r->idle_until_ts = u64_max(r->end_ts, r->is_behind ? s->before_damage_ts : s->proposed_ts);
}

/* The log of a split's child continues from the SPLIT entry, which only the parent has. */
static void link_children(const struct survivor_replica *parent)
{
    for (size_t i = 0; i < parent->in_base; i++) {
        const struct survivor_entry *e = &parent->log[i];
        struct survivor_replica *child =
            e->change.op == EFFECT_SPLIT ? survivor_find(parent->survivor, e->change.group) : NULL;
        if (!child || !is_same(child->start, e->id)) continue;
        child->from_ts = e->ts;
        if (child->origin == RECORD_LOST) child->record.commit_ts = e->ts;
        child->is_whole = true;
    }
}

/* ---- rows ---- */

/* Returns the first slot of [lo, hi) that may be unreadable, or `hi`. */
static uint16_t read_slots(struct engine *engine, uint16_t lo, uint16_t hi)
{
    uint8_t from[2], to[2];
    struct engine_iter *it;
    struct bytes key, value;
    be16_put(from, lo);
    be16_put(to, hi);
    enum engine_result result =
        engine_scan_new(engine, NULL, bytes_of(from, 2), bytes_of(to, 2), &it);
    if (result != ENGINE_FOUND) return lo;
    while ((result = engine_iter_next(engine, it, &key, &value)) == ENGINE_FOUND)
        lo = be16_get(key.data);
    engine_iter_free(engine, it);
    return result == ENGINE_ABSENT ? hi : lo;
}

static void find_unreadable(struct survivor *s, const struct shard_record *r)
{
    for (uint16_t slot = r->slot_lo; slot < r->slot_hi; slot++) {
        slot = read_slots(s->engine, slot, r->slot_hi);
        if (slot < r->slot_hi && read_slots(s->engine, slot, slot + 1) == slot)
            note_unreadable(s, slot);
    }
}

bool survivor_open(struct survivor *s, char *error, size_t error_size)
{
    s->cannot_list = !shard_list(s->engine, add_replica, s, error, error_size);
    if (s->cannot_list) lost_records_list(s);
    struct scan_sink sink = {.record = add_entry, .ctx = s};
    enum wal_open_result result = scan_run(&s->scan, s->io, s->keyring, &sink);
    s->log_is_damaged = result == WAL_E_CORRUPT || !s->scan.count;
    if (s->log_is_damaged) s->after_damage_ts = UINT64_MAX;
    for (uint32_t i = 0; i < s->count; i++) note_intact_end(&s->replica[i]);
    if (result == WAL_E_CORRUPT) result = scan_past_damage(&s->scan, &sink);
    if (result != WAL_OPENED) {
        snprintf(error, error_size, "%s", s->scan.message);
        return false;
    }
    if (s->cannot_list) lost_records_note_merges(s);
    for (uint32_t i = 0; i < s->count; i++) chain(&s->replica[i]);
    if (s->cannot_list) lost_records_assign_slots(s);
    if (s->cannot_list && !s->count) return false;
    for (uint32_t i = 0; i < s->count; i++) {
        judge_end(&s->replica[i]);
        if (!s->is_witness) find_unreadable(s, &s->replica[i].record);
    }
    for (uint32_t i = 0; i < s->count; i++) link_children(&s->replica[i]);
    return true;
}

void survivor_close(struct survivor *s)
{
    for (uint32_t i = 0; i < s->count; i++) survivor_replica_deinit(&s->replica[i]);
    mem_free(s->replica);
    scan_deinit(&s->scan);
    buf_deinit(&s->record);
}

/* ---- questions about a replica ---- */

static bool has_slot(const struct survivor_replica *r, uint16_t slot)
{
    return r->record.slot_lo <= slot && slot < r->record.slot_hi;
}

bool survivor_has_rows(const struct survivor_replica *r, uint16_t slot)
{
    return has_slot(r, slot) && !r->survivor->is_witness && !r->survivor->unreadable[slot];
}

/* The child of a split gets a log only once the parent has flushed, so its slots end there. */
bool survivor_span_of(const struct survivor_replica *r, uint16_t slot, struct survivor_span *out)
{
    bool found = has_slot(r, slot);
    *out = (struct survivor_span){r->from_ts, r->end_ts, r->idle_until_ts, r->is_behind};
    for (size_t i = r->in_base; r->has_changes && i < r->count; i++) {
        const struct survivor_entry *e = &r->log[i];
        if (e->change.op == EFFECT_SPLIT && found && slot >= e->change.slot) {
            *out = (struct survivor_span){out->from_ts, e->ts, e->ts, true};
            break;
        }
        if (e->change.op != EFFECT_MERGE || found) continue;
        const struct survivor_replica *right = absorbed_by(r->survivor, e);
        if (!right) continue;
        found = has_slot(right, slot);
        out->from_ts = right->record.commit_ts;
    }
    return found;
}

static int compare_ts(const void *ts, const void *entry)
{
    uint64_t a = *(const uint64_t *)ts, b = ((const struct survivor_entry *)entry)->ts;
    return (a > b) - (a < b);
}

bool survivor_continues(const struct survivor_replica *r, uint64_t ts)
{
    return ts == r->from_ts ||
           (r->count && bsearch(&ts, r->log, r->count, sizeof *r->log, compare_ts));
}

static int compare_position(const void *position, const void *entry)
{
    uint64_t a = *(const uint64_t *)position,
             b = ((const struct survivor_entry *)entry)->id.position;
    return (a > b) - (a < b);
}

uint64_t survivor_ts_of(const struct survivor_replica *r, struct paxos_id id)
{
    if (r->origin == RECORD_READ && is_same(r->record.last_valid, id)) return r->record.commit_ts;
    const struct survivor_entry *e =
        r->count ? bsearch(&id.position, r->log, r->count, sizeof *r->log, compare_position)
                 : nullptr;
    return e && is_same(e->id, id) ? e->ts : 0;
}

bool survivor_read(const struct survivor_replica *r, size_t index, struct bytes *value, char *error,
                   size_t error_size)
{
    struct survivor *s = r->survivor;
    const struct wal_location *at = &r->log[index].location;
    const struct scan_file *f = s->scan.file;
    struct wal_record w;
    uint32_t check;
    while (!f->live || (uint32_t)f->h.sequence != at->segment_tag) f++;
    uint8_t *data = buf_reserve(&s->record, at->size);
    struct bytes in = bytes_of(data, at->size);
    bool good =
        io_file_read_blocking(s->io, f->file, data, at->size, at->offset) == at->size &&
        (f->cipher ? wal_cipher_decode_record(f->cipher, NULL, at->offset, &in, data, &w, &check)
                   : wal_record_decode(&in, s->scan.wal_id, &w, &check)) &&
        check == at->check;
    if (good)
        *value = w.value;
    else
        snprintf(error, error_size, "cannot read %s/%s again; copy the directory to a sound disk",
                 s->name, f->name);
    return good;
}
