#include "ext/recover/recovery.h"

#include "features/backup/archive/plan.h"
#include "ext/recover/recovery_txns.h"
#include "base/array.h"
#include "base/map.h"
#include "ring/ring.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

/* The log that a slot would use. */
struct choice {
    const struct survivor_replica *log; /* NULL if there is none */
    struct survivor_span span;
};

/* How well a base is known. */
enum trust : uint8_t {
    TRUST_NONE,
    TRUST_UNPLACED, /* These three have lost their record (lost_records.h). */
    TRUST_GAP,
    TRUST_PLACED,
    TRUST_EXACT, /* It has a record, or is the backup. */
};

struct planner {
    const struct recovery_input *in;
    struct recovery_plan *plan;
    uint64_t backup_ts;                             /* 0 if there is no backup */
    const struct survivor_replica **replica, **log; /* all, and those that some slot has chosen */
    size_t replica_count, log_count;
    struct map newest; /* the replica with the newest log, by group id */
    struct map voters; /* the replicas that have all entries that they accepted, by voter_key */
    struct choice choice[ARCHIVE_SLOTS];
};

/* ---- the sources of one slot ---- */

/* Within a group, the ballot comes first, because a deposed leader may have stamped entries that
 * were never chosen. The ballots of a history that the group has left say nothing. */
static bool ends_later(const struct survivor_replica *a, const struct survivor_replica *b)
{
    if (a->is_forked != b->is_forked) return b->is_forked;
    return a->end.origin != b->end.origin ? a->end.origin > b->end.origin
                                          : a->end.position > b->end.position;
}

static bool is_same_history(const struct survivor_replica *a, const struct survivor_replica *b)
{
    return a->record.group == b->record.group && a->is_forked == b->is_forked;
}

static bool is_newer(const struct choice *a, const struct choice *b)
{
    if (!b->log) return true;
    bool is_rival =
        a->log->record.group == b->log->record.group || a->log->is_forked != b->log->is_forked;
    return is_rival ? ends_later(a->log, b->log) : a->span.to_ts > b->span.to_ts;
}

static bool log_continues(const struct choice *c, uint64_t ts)
{
    return ts == c->span.from_ts ||
           (ts > c->span.from_ts && ts <= c->span.to_ts && survivor_continues(c->log, ts));
}

/* Returns the longest log of the group that has the entry which precedes the chosen log. */
static struct choice find_lead(const struct planner *p, const struct choice *c, uint16_t slot)
{
    struct choice best = {};
    if (!p->in->salvages || c->span.from_ts != c->log->from_ts || c->log->merged_ts) return best;
    for (size_t i = 0; i < p->replica_count; i++) {
        struct choice lead = {p->replica[i]};
        if (!is_same_history(lead.log, c->log) || lead.log->merged_ts) continue;
        uint64_t ts = survivor_ts_of(lead.log, c->log->start);
        if (!ts || !survivor_span_of(lead.log, slot, &lead.span) || ts < lead.span.from_ts ||
            ts > lead.span.to_ts)
            continue;
        lead.span.to_ts = ts;
        if (lead.span.from_ts < (best.log ? best.span.from_ts : c->span.from_ts)) best = lead;
    }
    return best;
}

/* Rows without a record may be at any entry of their own log, so the logs must span all of it. They
 * are applied from their start, which may close a gap. */
static bool join_lost_base(const struct choice *c, const struct choice *lead,
                           struct recovery_part *out)
{
    const struct survivor_replica *base = out->base;
    if (base == c->log && !base->survivor->log_is_damaged) return true;
    const struct choice *first = lead->log ? lead : c;
    out->from_ts = c->span.from_ts;
    out->lead = (struct recovery_run){lead->log, lead->span.from_ts, lead->span.to_ts};
    return base == c->log ||
           (is_same_history(base, c->log) && !ends_later(base, c->log) && !c->log->merged_ts &&
            c->span.to_ts == c->log->end_ts && first->span.from_ts == first->log->from_ts &&
            first->log->start.position <= base->record.applied);
}

/* Returns true if the logs continue the rows of out->base. Sets where they begin. */
static bool join_base(const struct choice *c, const struct choice *lead, struct recovery_part *out)
{
    const struct survivor_replica *base = out->base;
    uint64_t ts = out->from_ts = base->record.commit_ts;
    if (base->origin == RECORD_LOST) return join_lost_base(c, lead, out);
    if (base != c->log && (ts < c->log->merged_ts || (!ts && base->record.applied))) return false;
    if (log_continues(c, ts)) return true;
    if (!lead->log || !log_continues(lead, ts)) return false;
    out->from_ts = c->span.from_ts;
    out->lead = (struct recovery_run){lead->log, ts, lead->span.to_ts};
    return true;
}

static enum trust trust_in(const struct recovery_part *p)
{
    if (!p->base) return p->uses_backup ? TRUST_EXACT : TRUST_NONE;
    if (p->base->origin == RECORD_READ) return TRUST_EXACT;
    return p->base->is_unplaced ? TRUST_UNPLACED : p->base->may_have_gap ? TRUST_GAP : TRUST_PLACED;
}

/* Finds the most trusted base from which the chosen log leads to the cut. Among equals it prefers
 * the log's own replica, and any replica is faster than the backup. */
static bool find_base(const struct planner *p, const struct choice *c, uint16_t slot,
                      uint64_t cut_ts, struct recovery_part *out)
{
    const struct recovery_part bare = {.log = c->log, .to_ts = u64_min(c->span.to_ts, cut_ts)};
    struct choice lead = find_lead(p, c, slot);
    *out = bare;
    for (size_t i = 0; i <= p->replica_count && trust_in(out) != TRUST_EXACT; i++) {
        struct recovery_part part = bare;
        part.base = i ? p->replica[i - 1] : c->log;
        uint64_t ts = part.base->record.commit_ts;
        if (survivor_has_rows(part.base, slot) && ts <= cut_ts && trust_in(&part) > trust_in(out) &&
            join_base(c, &lead, &part))
            *out = part;
    }
    if (trust_in(out) != TRUST_EXACT && p->backup_ts &&
        u64_max(c->span.from_ts, c->log->merged_ts) <= p->backup_ts) {
        *out = bare;
        out->uses_backup = true;
        out->from_ts = p->backup_ts;
    }
    return !recovery_part_is_empty(out);
}

/* Returns false if the log adds nothing to the restore point, or lacks an archived entry although
 * it goes beyond it. Its end was then never chosen. */
static bool compare_with_backup(const struct planner *p, uint16_t slot, struct choice *c)
{
    if (!p->backup_ts) return true;
    if (c->span.to_ts <= p->backup_ts) return false;
    if (p->in->backup_ms != catalog_status(p->in->catalog).restorable_ms) return true;
    struct catalog_span archived = catalog_span_at(p->in->catalog, slot);
    c->span.is_behind |= c->span.to_ts < archived.shipped_ts;
    return !archived.position || archived.shipped_ts < c->span.from_ts ||
           archived.shipped_ts > c->span.to_ts || log_continues(c, archived.shipped_ts);
}

/* Returns true if a part without a record has all writes up to `ts`. A replica with peers may have
 * been installing a snapshot, which only its record shows. */
static bool is_proved_up_to(const struct recovery_part *p, uint64_t ts)
{
    return p->base->survivor->is_alone &&
           (trust_in(p) == TRUST_PLACED ? p->to_ts > ts : p->base->flushed_ts >= ts);
}

/* Takes the newest log of each degree of trust, and then the most trusted one that no other is
 * proved to surpass. */
static void choose_log(struct planner *p, uint16_t slot)
{
    struct choice *best = &p->choice[slot], newest = {0}, by_trust[TRUST_EXACT + 1] = {};
    struct recovery_part part, parts[TRUST_EXACT + 1];
    for (size_t i = 0; i < p->replica_count; i++) {
        struct choice c = {p->replica[i]};
        if (!survivor_span_of(c.log, slot, &c.span) || !compare_with_backup(p, slot, &c)) continue;
        if (is_newer(&c, &newest)) newest = c;
        if (!is_newer(&c, &by_trust[TRUST_EXACT]) ||
            !find_base(p, &c, slot, RECOVERY_NO_CUT, &part))
            continue;
        enum trust trust = trust_in(&part);
        if (is_newer(&c, &by_trust[trust])) by_trust[trust] = c, parts[trust] = part;
    }
    for (enum trust trust = TRUST_EXACT; trust > TRUST_NONE; trust--) {
        const struct choice *c = &by_trust[trust];
        uint64_t has_ts = best->log ? best->span.to_ts : p->backup_ts;
        if (!c->log || !is_newer(c, best)) continue;
        if (trust == TRUST_EXACT || (!best->log && !has_ts) ||
            (best->log && best->log->is_forked && !c->log->is_forked) ||
            is_proved_up_to(&parts[trust], has_ts))
            *best = *c;
    }
    if (!best->log) return;
    best->span.is_behind |= is_newer(&newest, best) ||
                            ends_later(map_get(&p->newest, best->log->record.group), best->log);
    size_t at = p->log_count;
    while (at && p->log[at - 1] != best->log) at--;
    if (!at) p->log[p->log_count++] = best->log;
}

static uint64_t last_chosen_ts(const struct survivor_replica *r)
{
    size_t count = r->count;
    while (count > r->in_base && r->log[count - 1].id.position > r->chosen) count--;
    return count > r->in_base ? r->log[count - 1].ts : r->record.commit_ts;
}

/* Returns true if the log has a chosen entry of the slot after `ts`. */
static bool has_chosen_after(const struct choice *c, uint64_t ts)
{
    return c->log->origin == RECORD_READ && !c->log->is_forked &&
           u64_min(last_chosen_ts(c->log), c->span.to_ts) > ts;
}

/* With `has_later`, a survivor must also have a chosen entry after the archived one. Its log then
 * proves a second history, whatever follows that entry and whatever the other logs lack. */
static bool lacks_archived_entry(const struct recovery_input *in, uint16_t slot, bool has_later)
{
    struct catalog_span archived = catalog_span_at(in->catalog, slot);
    bool lacks = false;
    for (size_t i = 0; archived.position && i < in->survivor_count; i++) {
        for (uint32_t k = 0; k < in->survivors[i]->count; k++) {
            struct choice c = {&in->survivors[i]->replica[k]};
            if (!survivor_span_of(c.log, slot, &c.span)) continue;
            bool reaches_back = c.span.from_ts <= archived.shipped_ts;
            if (log_continues(&c, archived.shipped_ts)) return false;
            if (!has_later && (c.span.is_behind || !reaches_back)) return false;
            lacks |= !has_later || (reaches_back && has_chosen_after(&c, archived.shipped_ts));
        }
    }
    return lacks;
}

bool recovery_backup_is_ahead(const struct recovery_input *in, bool is_majority)
{
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS; slot = catalog_span_at(in->catalog, slot).slot_hi)
        if (lacks_archived_entry(in, slot, !is_majority)) return true;
    return false;
}

static bool lacks_link(const struct recovery_input *in, uint16_t slot)
{
    struct catalog_span archived = catalog_span_at(in->catalog, slot);
    bool is_later = false;
    for (size_t i = 0; archived.position && i < in->survivor_count; i++)
        for (uint32_t k = 0; k < in->survivors[i]->count; k++) {
            struct choice c = {&in->survivors[i]->replica[k]};
            if (!survivor_span_of(c.log, slot, &c.span)) continue;
            if (log_continues(&c, archived.shipped_ts)) return false;
            is_later |= has_chosen_after(&c, archived.shipped_ts);
        }
    return is_later;
}

bool recovery_lacks_link(const struct recovery_input *in)
{
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS; slot = catalog_span_at(in->catalog, slot).slot_hi)
        if (lacks_link(in, slot)) return true;
    return false;
}

/* ---- the cut ---- */

/* Moves the cut back to the last millisecond that ends at or before `ts`. */
static void limit(struct planner *p, uint64_t ts, enum recovery_limit reason, uint16_t slot)
{
    int64_t ms = archive_ms_ended_by(ts);
    uint64_t cut_ts = ms < 0 ? 0 : archive_ts_of_ms(ms);
    if (cut_ts >= p->plan->cut_ts) return;
    p->plan->cut_ts = cut_ts;
    p->plan->limit = reason;
    p->plan->limit_slot = slot;
}

/* Any prefix of a single group's log is consistent. */
static bool is_one_log(const struct planner *p)
{
    for (uint16_t slot = 1; slot < ARCHIVE_SLOTS; slot++)
        if (p->choice[slot].log != p->choice[0].log ||
            p->choice[slot].span.to_ts != p->choice[0].span.to_ts)
            return false;
    return p->choice[0].log;
}

/* A cut before the end of the shortest log needs no check. A later one is consistent only if it
 * has no orphan, and only entries that are still in a log can be checked. */
static bool limit_by_txns(struct planner *p, char *error, size_t error_size)
{
    uint64_t end_ts = UINT64_MAX, orphan_ts;
    for (size_t i = 0; i < p->log_count; i++) end_ts = u64_min(end_ts, p->log[i]->idle_until_ts);
    for (size_t i = 0; i < p->log_count; i++)
        if (!p->log[i]->is_whole && commit_ts_ms(p->log[i]->from_ts) >= commit_ts_ms(end_ts))
            limit(p, end_ts, RECOVERY_SHORT_LOG, p->log[i]->record.slot_lo);
    if (p->plan->cut_ts <= end_ts) return true;
    if (!recovery_find_orphan(p->log, p->log_count, &orphan_ts, error, error_size)) return false;
    if (orphan_ts != UINT64_MAX) limit(p, orphan_ts - 1, RECOVERY_HALF_TXN, 0);
    return true;
}

static uint64_t voter_key(uint32_t group, uint16_t replica)
{
    return (uint64_t)group << 16 | replica;
}

/* Returns true if every quorum of the group includes a survivor, so that its newest log has all
 * chosen entries. A change of the members is such an entry, so the log shows each one. */
static bool is_complete(const struct planner *p, const struct survivor_replica *log)
{
    const struct paxos_config *c = (const struct paxos_config *)(const void *)log->configs.data;
    for (size_t i = 0; i < log->configs.size / sizeof *c; i++) {
        uint32_t lost = 0;
        for (const struct paxos_member *m = c[i].member; m < c[i].member + c[i].count; m++)
            lost += m->role != PAXOS_LEARNER &&
                    !map_get(&p->voters, voter_key(log->record.group, m->replica));
        if (!c[i].count || lost >= paxos_quorum_accept(&c[i])) return false;
    }
    return true;
}

/* A disk does not show whether a group was idle or its replica was cut off. The log that ends last
 * needs no cut, because no other one can have a write that followed those which it lacks. */
static void limit_by_silence(struct planner *p)
{
    int64_t last_ms = -1;
    size_t ending_last = 0;
    for (size_t i = 0; i < p->log_count; i++) {
        int64_t end_ms = commit_ts_ms(p->log[i]->end_ts);
        if (end_ms > last_ms) last_ms = end_ms, ending_last = 0;
        ending_last += end_ms == last_ms;
    }
    for (size_t i = 0; i < p->log_count; i++) {
        const struct survivor_replica *log = p->log[i];
        if ((commit_ts_ms(log->end_ts) < last_ms || ending_last > 1) && !is_complete(p, log))
            limit(p, log->idle_until_ts, RECOVERY_UNPROVEN, log->record.slot_lo);
    }
}

static bool find_cut(struct planner *p, char *error, size_t error_size)
{
    if (p->in->salvages || is_one_log(p)) return true;
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS; slot++) {
        const struct choice *c = &p->choice[slot];
        if (!c->log)
            limit(p, p->backup_ts, RECOVERY_NO_REPLICA, slot);
        else if (c->span.is_behind)
            limit(p, c->span.idle_until_ts, RECOVERY_BEHIND, slot);
    }
    if (p->plan->cut_ts <= p->backup_ts) return true;
    if (!limit_by_txns(p, error, error_size)) return false;
    p->plan->mixed_ts = u64_min(p->plan->cut_ts, p->plan->newest_ts);
    if (!p->in->mixes_times) limit_by_silence(p);
    return true;
}

/* ---- the parts ---- */

static bool have_same_sources(const struct recovery_part *a, const struct recovery_part *b)
{
    return a->uses_backup == b->uses_backup && a->base == b->base && a->log == b->log &&
           a->from_ts == b->from_ts && a->to_ts == b->to_ts && a->lead.log == b->lead.log &&
           a->lead.from_ts == b->lead.from_ts;
}

/* Returns false if some slot has no base for the cut. */
static bool divide(struct planner *p)
{
    struct recovery_plan *plan = p->plan;
    plan->part_count = 0;
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS; slot++) {
        const struct choice *c = &p->choice[slot];
        struct recovery_part part = {.uses_backup = p->backup_ts, .to_ts = p->backup_ts};
        bool uses_log = c->log && plan->cut_ts > p->backup_ts;
        if (uses_log ? !find_base(p, c, slot, plan->cut_ts, &part)
                     : !p->backup_ts && !p->in->salvages)
            return false;
        part.slot_lo = slot;
        if (!slot || !have_same_sources(&part, &plan->part[plan->part_count - 1]))
            plan->part[plan->part_count++] = part;
        plan->part[plan->part_count - 1].slot_hi = slot + 1;
    }
    return true;
}

const struct recovery_part *recovery_part_at(const struct recovery_plan *plan, uint16_t slot)
{
    size_t lo = 0, hi = plan->part_count - 1;
    while (lo < hi) {
        size_t middle = (lo + hi) / 2;
        if (plan->part[middle].slot_hi <= slot)
            lo = middle + 1;
        else
            hi = middle;
    }
    return &plan->part[lo];
}

/* ---- the sources that are left out ---- */

/* A snapshot takes a replica beyond the end of its log. */
static bool has_later_entry(const struct recovery_part *p, uint16_t slot,
                            const struct survivor_replica *r)
{
    struct choice own = {r}, used = {p->log, {.to_ts = p->to_ts}};
    if (!survivor_span_of(r, slot, &own.span)) return false;
    if (!p->log) return own.span.to_ts > p->to_ts;
    return is_newer(&own, &used) ||
           (r->is_unplaced && is_same_history(r, p->log) && r->chosen > p->log->last_position);
}

bool recovery_leaves_out(const struct recovery_plan *plan, uint16_t slot,
                         const struct survivor_replica *r)
{
    struct survivor_span span;
    if (!survivor_span_of(r, slot, &span)) return false;
    const struct recovery_part *p = recovery_part_at(plan, slot);
    if (r == p->base) return false;
    if (has_later_entry(p, slot, r)) return true;
    if (r->is_unplaced || (p->base && p->base->is_unplaced)) return true;
    bool is_used = r->survivor->is_witness && (r == p->log || r == p->lead.log);
    return p->base && p->base->may_have_gap && !is_used;
}

static void find_conflict(struct planner *p)
{
    struct recovery_plan *plan = p->plan;
    for (size_t i = 0; i < p->replica_count; i++) {
        const struct survivor_replica *r = p->replica[i];
        if (r->origin != RECORD_LOST || r->is_forked) continue;
        for (uint16_t slot = r->record.slot_lo; slot < r->record.slot_hi; slot++) {
            const struct recovery_part *part = recovery_part_at(plan, slot);
            if (!survivor_has_rows(r, slot) || r == part->base || !has_later_entry(part, slot, r))
                continue;
            plan->conflict.newer = r;
            plan->conflict.part = part;
            return;
        }
    }
}

/* Returns true if some log of the slot has both entries, which are then of one history. */
static bool are_linked(const struct planner *p, uint16_t slot, uint64_t ts, uint64_t later_ts)
{
    for (size_t i = 0; i < p->replica_count; i++) {
        struct choice c = {p->replica[i]};
        if (survivor_span_of(c.log, slot, &c.span) && log_continues(&c, ts) &&
            log_continues(&c, later_ts))
            return true;
    }
    return false;
}

static const struct survivor_replica *find_unlinked(const struct planner *p)
{
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS; slot++) {
        if (!recovery_part_at(p->plan, slot)->uses_backup) continue;
        struct catalog_span archived = catalog_span_at(p->in->catalog, slot);
        for (size_t i = 0; archived.position && i < p->replica_count; i++) {
            struct choice c = {p->replica[i]};
            if (survivor_has_rows(c.log, slot) && survivor_span_of(c.log, slot, &c.span) &&
                has_chosen_after(&c, archived.shipped_ts) &&
                !are_linked(p, slot, archived.shipped_ts,
                            u64_min(last_chosen_ts(c.log), c.span.to_ts)))
                return c.log;
        }
    }
    return nullptr;
}

/* ---- the plan ---- */

/* Returns false if the part with slot 0 ends before the first cluster map. A failed read is left to
 * the replay. */
static bool has_map(const struct recovery_part *p)
{
    SCOPED_BUF suffix = {}, key = {}, row = {};
    struct entry_value entry;
    struct bytes value;
    struct effect e;
    char ignored[1];
    ring_row_key(&suffix, RING_ROW_SETTINGS, 0);
    keys_system(&key, buf_bytes(&suffix));
    if (!p->base ||
        engine_get(p->base->survivor->engine, buf_bytes(&key), true, &row) != ENGINE_ABSENT)
        return true;
    for (size_t i = 0; i < p->log->count && p->log->log[i].ts <= p->to_ts; i++) {
        if (!survivor_read(p->log, i, &value, ignored, sizeof ignored)) return true;
        if (!entry_value_decode(value, &entry)) continue;
        for (struct reader in = reader_of(entry.effects); effects_next(&in, &e) == 1;)
            if (e.op == EFFECT_PUT && bytes_equal(e.key, buf_bytes(&key))) return true;
    }
    return false;
}

static void list_replicas(struct planner *p)
{
    size_t count = 1;
    for (size_t i = 0; i < p->in->survivor_count; i++) count += p->in->survivors[i]->count;
    p->replica = mem_zalloc(count * sizeof *p->replica);
    p->log = mem_zalloc(count * sizeof *p->log);
    for (size_t i = 0; i < p->in->survivor_count; i++) {
        struct survivor *s = p->in->survivors[i];
        for (struct survivor_replica *r = s->replica; r && r < s->replica + s->count; r++) {
            const struct survivor_replica *rival = map_get(&p->newest, r->record.group);
            if (!rival || ends_later(r, rival)) map_put(&p->newest, r->record.group, r);
            if (r->end_ts > p->plan->newest_ts) p->plan->newest_ts = r->end_ts;
            /* The groups of a lone node share one WAL, so each prefix of it is of one time. */
            bool is_alone = r->is_sole && p->in->survivor_count == 1;
            if (!r->is_behind && (is_alone || !s->may_have_forgotten))
                map_put(&p->voters, voter_key(r->record.group, r->record.replica), r);
            p->replica[p->replica_count++] = r;
        }
    }
}

/* The newest log of a group has all chosen entries, unless a disk has lost some of them. */
static const struct survivor_replica *find_other_history(const struct planner *p)
{
    for (size_t i = 0; i < p->replica_count; i++) {
        const struct survivor_replica *r = p->replica[i];
        const struct survivor_replica *newest = map_get(&p->newest, r->record.group);
        uint64_t ts = last_chosen_ts(r);
        bool is_comparable = !newest->is_behind && r->origin == RECORD_READ && ts > newest->from_ts;
        if (r->is_forked != newest->is_forked || (is_comparable && !survivor_continues(newest, ts)))
            return r;
    }
    return NULL;
}

static void planner_free(struct planner *p)
{
    map_deinit(&p->newest);
    map_deinit(&p->voters);
    mem_free(p->replica);
    mem_free(p->log);
    mem_free(p);
}

const struct survivor_replica *recovery_other_history(const struct recovery_input *input)
{
    struct planner *p = mem_zalloc(sizeof *p);
    struct recovery_plan unused = {};
    p->in = input;
    p->plan = &unused;
    list_replicas(p);
    const struct survivor_replica *other = find_other_history(p);
    planner_free(p);
    return other;
}

bool recovery_plan(const struct recovery_input *input, struct recovery_plan *plan, char *error,
                   size_t error_size)
{
    struct planner *p = mem_zalloc(sizeof *p);
    *plan = (struct recovery_plan){.input = *input,
                                   .cut_ts = RECOVERY_NO_CUT,
                                   .part = mem_zalloc(ARCHIVE_SLOTS * sizeof *plan->part)};
    p->in = input;
    p->plan = plan;
    p->backup_ts = input->catalog ? archive_ts_of_ms(input->backup_ms) : 0;
    list_replicas(p);
    plan->other_history = find_other_history(p);
    for (uint16_t slot = 0; slot < ARCHIVE_SLOTS; slot++) choose_log(p, slot);
    bool good = find_cut(p, error, error_size);
    plan->is_possible = good && plan->cut_ts > p->backup_ts && divide(p) &&
                        (input->salvages || has_map(plan->part));
    if (!plan->is_possible) plan->part_count = 0;
    if (good && !plan->is_possible && p->backup_ts) {
        plan->cut_ts = p->backup_ts;
        plan->is_possible = divide(p);
    }
    if (plan->is_possible && input->salvages) find_conflict(p);
    if (plan->is_possible) plan->unlinked = find_unlinked(p);
    planner_free(p);
    return good;
}

void recovery_plan_deinit(struct recovery_plan *plan)
{
    mem_free(plan->part);
    *plan = (struct recovery_plan){0};
}

/* ---- replay ---- */

static struct recovery_run run_of(const struct recovery_part *p, bool is_lead)
{
    return is_lead ? p->lead : (struct recovery_run){p->log, p->from_ts, p->to_ts};
}

/* Replays the log or the lead of plan->part[first] once for all parts that use it. */
static bool add_log(const struct recovery_plan *plan, size_t first, bool is_lead, struct replay *r,
                    char *error)
{
    const struct survivor_replica *log = run_of(&plan->part[first], is_lead).log;
    if (!log) return true;
    for (size_t i = 0; i < first; i++)
        if (run_of(&plan->part[i], is_lead).log == log) return true;
    struct plan_cut *cuts = mem_zalloc(plan->part_count * sizeof *cuts);
    struct bytes value;
    uint64_t from_ts = UINT64_MAX;
    size_t count = 0;
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++) {
        struct recovery_run run = run_of(p, is_lead);
        if (run.log != log) continue;
        cuts[count++] = (struct plan_cut){0, p->slot_lo, p->slot_hi, run.from_ts, run.to_ts};
        from_ts = u64_min(from_ts, run.from_ts);
    }
    bool good = true;
    for (size_t i = 0; good && i < log->count && log->log[i].ts <= plan->cut_ts; i++)
        good = log->log[i].ts <= from_ts ||
               (survivor_read(log, i, &value, error, REPLAY_ERROR_MAX) &&
                replay_add_entry(r, log->survivor->name, cuts, count, log->log[i].ts, value));
    mem_free(cuts);
    return good;
}

struct sources {
    const struct recovery_plan *plan;
    const struct replay_supplement *more; /* may be NULL */
};

static bool add_bases(const struct recovery_plan *plan, struct replay *r, bool is_unplaced)
{
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++)
        if (p->base && p->base->is_unplaced == is_unplaced &&
            !((!is_unplaced || replay_end_entries(r, p->slot_lo, p->slot_hi)) &&
              replay_add_rows(r, p->base->survivor->name, p->base->survivor->engine, p->slot_lo,
                              p->slot_hi, p->base->record.now_ms)))
            return false;
    return true;
}

static bool add_survivors(const void *ctx, struct replay *r, char *error)
{
    const struct sources *from = ctx;
    const struct recovery_plan *plan = from->plan;
    if (!add_bases(plan, r, false)) return false;
    for (size_t i = 0; i < plan->part_count; i++)
        if (!add_log(plan, i, true, r, error)) return false;
    for (size_t i = 0; i < plan->part_count; i++)
        if (!add_log(plan, i, false, r, error)) return false;
    if (!add_bases(plan, r, true)) return false;
    return !from->more || from->more->run(from->more->ctx, r, error);
}

bool recovery_replay(const struct recovery_plan *plan, struct replay_options options,
                     struct replay_result *result)
{
    bool skips[ARCHIVE_SLOTS];
    struct sources from = {plan, options.supplement};
    options.catalog = NULL;
    options.to_ms = plan->input.backup_ms;
    options.supplement = &(struct replay_supplement){skips, add_survivors, &from};
    for (const struct recovery_part *p = plan->part; p < plan->part + plan->part_count; p++) {
        memset(skips + p->slot_lo, !p->uses_backup, (size_t)(p->slot_hi - p->slot_lo));
        if (p->uses_backup) options.catalog = plan->input.catalog;
    }
    return replay_run(&options, result);
}
