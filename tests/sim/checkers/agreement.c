/* The agreement checker. It verifies these properties, across restarts:
 * - Every replica of a group applies the same entries in the same order with the same writes.
 * - A data entry takes effect if and only if its base is the last entry that took effect.
 * - A configuration entry takes effect if and only if its base is the current configuration.
 * - A state that a replica loads from its store, a snapshot or a split corresponds to the state
 *   that the other replicas had at that position. */
#include "base/shared_buf.h"
#include "sim/lanes.h"
#include "base/array.h"
#include "sim/checkers/commit_log.h"
#include "sim/members.h"
#include "sim/regions.h"

#include <inttypes.h>

#define ID "%" PRIu64 "@%" PRIx64

static bool id_equal(struct paxos_id a, struct paxos_id b)
{
    return a.position == b.position && a.origin == b.origin;
}

static struct agreed_entry *entry_at(const struct agreed_log *c, uint64_t position)
{
    return position > c->start && position <= c->last ? &c->entry[position - c->start - 1] : NULL;
}

static struct paxos_id valid_at(const struct agreed_log *c, uint64_t position)
{
    const struct agreed_entry *e = entry_at(c, position);
    return e ? e->last_valid : c->start_id;
}

static struct agreed_entry *log_add_entry(struct agreed_log *c)
{
    uint64_t count = c->last - c->start;
    ARRAY_RESERVE(c->entry, c->capacity, count + 1);
    c->last++;
    return &c->entry[count];
}

bool agreement_is_config_position(const struct agreement *a, uint32_t group, uint64_t position)
{
    const struct agreed_log *c = &a->log[group];
    const struct agreed_entry *e = entry_at(c, position);
    return position == c->start_id.position || (e && e->kind == PAXOS_CONFIG && e->valid);
}

/* ---- log entries ---- */

static void record_first_apply(struct member *m, uint32_t group, const struct paxos_entry *e,
                               bool valid, uint64_t effects_hash)
{
    struct sim *s = m->s;
    struct agreed_log *c = &s->agreement.log[group];
    struct paxos_id last = valid_at(c, c->last), id = {e->position, e->origin};
    bool config = e->kind == PAXOS_CONFIG;
    struct paxos_id base = config ? c->config : last;
    bool follows_base = e->kind != PAXOS_NOOP && id_equal(e->base, base);

    if (follows_base != valid)
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u position %" PRIu64 ": the entry has base " ID
                 " and the last valid entry is " ID ", but the replica treated it as %s",
                 m->host + 1, group, e->position, e->base.position, e->base.origin, base.position,
                 base.origin, valid ? "valid" : "invalid");
    *log_add_entry(c) = (struct agreed_entry){.base = e->base,
                                              .last_valid = valid && !config ? id : last,
                                              .origin_ballot = e->origin,
                                              .hash = e->hash,
                                              .effects_hash = effects_hash,
                                              .size = e->size,
                                              .kind = e->kind,
                                              .valid = valid};
    if (valid && !config) commit_log_add(s, s->group_id[group], shared_buf_bytes(e->value));
    if (config && valid) {
        c->config = id;
        SIM_COUNT(s, configs);
        zones_check_config(s, group, shared_buf_bytes(e->value));
        lanes_check_config(s, group, shared_buf_bytes(e->value));
    }
    s->result->cover.noops += e->kind == PAXOS_NOOP;
    s->result->cover.invalid += e->kind == PAXOS_DATA && !valid;
    s->result->cover.reproposed += e->origin != e->ballot;
}

/* A replica that was created with a newer configuration skips older configuration entries, so it
 * may report such an entry as invalid. */
static bool validity_matches(const struct agreed_entry *was, const struct paxos_entry *e,
                             bool valid)
{
    return was->valid == valid || (e->kind == PAXOS_CONFIG && !valid);
}

static void check_same_entry(struct member *m, uint32_t group, const struct paxos_entry *e,
                             bool valid, uint64_t effects_hash)
{
    const struct agreed_entry *was = entry_at(&m->s->agreement.log[group], e->position);
    if (was->kind == e->kind && was->origin_ballot == e->origin && was->hash == e->hash &&
        was->size == e->size && id_equal(was->base, e->base) && validity_matches(was, e, valid) &&
        was->effects_hash == effects_hash)
        return;
    sim_fail(m->s, SIM_AGREEMENT,
             "node %u group %u position %" PRIu64 ": this replica applied kind %u ballot %" PRIx64
             " hash %" PRIx64 " %s effects %" PRIx64 ", but others applied kind %u ballot %" PRIx64
             " hash %" PRIx64 " %s effects %" PRIx64,
             m->host + 1, group, e->position, e->kind, e->origin, e->hash,
             valid ? "valid" : "invalid", effects_hash, was->kind, was->origin_ballot, was->hash,
             was->valid ? "valid" : "invalid", was->effects_hash);
}

static bool group_is_known(struct member *m, uint32_t group)
{
    if (group < SIM_GROUPS_MAX && m->s->agreement.log[group].known) return true;
    sim_fail(m->s, SIM_AGREEMENT, "node %u reported an event for group %u, which does not exist",
             m->host + 1, group);
    return false;
}

void agreement_on_applied(struct member *m, uint32_t group, const struct paxos_entry *e, bool valid,
                          uint64_t effects_hash)
{
    struct sim *s = m->s;
    if (!group_is_known(m, group)) return;
    struct replica_observation *observed = &m->observed[group];
    struct agreed_log *c = &s->agreement.log[group];
    if (!observed->replica || e->position != observed->applied + 1 || e->position <= c->start) {
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u replica %u applied out of order: position %" PRIu64
                 " after %" PRIu64,
                 m->host + 1, group, observed->replica, e->position, observed->applied);
        return;
    }
    observed->applied = e->position;
    SIM_COUNT(s, applied);
    world_hash_event(s->w, 'A', (uint64_t)m->host << 32 | group, e->position ^ e->hash);
    if (e->position == c->last + 1)
        record_first_apply(m, group, e, valid, effects_hash);
    else if (e->position <= c->last)
        check_same_entry(m, group, e, valid, effects_hash);
    else
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u applied position %" PRIu64
                 ", but no replica has applied the preceding position",
                 m->host + 1, group, e->position);
}

/* ---- replica lifecycle ---- */

/* Starts the log of a group that appears for the first time. The group is accepted only if `id` is
 * a valid entry of another group, namely the split that created it. */
static void log_begin_after_split(struct member *m, uint32_t group, struct paxos_id id)
{
    struct agreement *a = &m->s->agreement;
    struct agreed_log *c = &a->log[group];
    for (uint32_t g = 0; g < SIM_GROUPS_MAX && !c->known; g++) {
        const struct agreed_entry *e = a->log[g].known ? entry_at(&a->log[g], id.position) : NULL;
        c->known = e && e->valid && e->kind == PAXOS_DATA && e->origin_ballot == id.origin;
    }
    c->start = c->last = id.position;
    c->start_id = c->config = id;
}

static void check_state(struct member *m, uint32_t group, uint64_t position,
                        struct paxos_id last_valid)
{
    const struct agreed_log *c = &m->s->agreement.log[group];
    m->observed[group].applied = position;
    if (position == 0) return; /* the replica has no state yet */
    if (position >= c->start && position <= c->last && id_equal(valid_at(c, position), last_valid))
        return;
    sim_fail(m->s, SIM_AGREEMENT,
             "node %u group %u: the replica loaded a state at position %" PRIu64
             " with last valid entry " ID ", but the agreed log spans %" PRIu64 " to %" PRIu64
             " and expects last valid entry " ID,
             m->host + 1, group, position, last_valid.position, last_valid.origin, c->start,
             c->last, valid_at(c, position).position, valid_at(c, position).origin);
}

static void count_event(struct sim *s, enum node_replica_event event)
{
    switch (event) {
    case NODE_REPLICA_CREATED: SIM_COUNT(s, replicas_created); break;
    case NODE_REPLICA_SPLIT: SIM_COUNT(s, split_replicas); break;
    case NODE_REPLICA_INSTALLED: SIM_COUNT(s, snapshots_installed); break;
    case NODE_REPLICA_DROPPED: SIM_COUNT(s, replicas_dropped); break;
    case NODE_REPLICA_MERGED: SIM_COUNT(s, leadership_yields); break;
    case NODE_REPLICA_SNAPSHOT_STARTED: SIM_COUNT(s, snapshots_sent); break;
    case NODE_REPLICA_SNAPSHOT_RESUMED: SIM_COUNT(s, snapshots_resumed); break;
    case NODE_REPLICA_SENT_AS_FOLLOWER: SIM_COUNT(s, snapshots_from_followers); break;
    case NODE_REPLICA_SERVED_RETAINED: SIM_COUNT(s, retained_reads); break;
    case NODE_REPLICA_ATTACHED: SIM_COUNT(s, attachments); break;
    case NODE_REPLICA_ABSTAINED: SIM_COUNT(s, abstentions); break;
    case NODE_REPLICA_FILLED: SIM_COUNT(s, ranges_filled); break;
    case NODE_REPLICA_DETOURED: SIM_COUNT(s, detours); break;
    case NODE_REPLICA_DELAYED: SIM_COUNT(s, followers_delayed); break;
    default: break;
    }
}

/* The witness's log no longer serves the other data replicas, so they depend on `leader`. */
static void note_witness_reseeded(struct member *leader, uint32_t group)
{
    struct sim *s = leader->s;
    const struct paxos_config *c = members_newest_config(s, group, NULL);
    SIM_COUNT(s, witness_reseeds);
    for (int k = 0; c && k < c->count; k++)
        for (struct member *m = s->member; m < s->member + s->nodes; m++)
            m->behind |= m != leader && m->id == c->member[k].node && !m->config.witness;
}

void agreement_on_replica_event(struct member *m, enum node_replica_event event, uint32_t group,
                                uint16_t replica, uint64_t position, struct paxos_id last_valid)
{
    struct sim *s = m->s;
    struct agreed_log *c = group < SIM_GROUPS_MAX ? &s->agreement.log[group] : NULL;
    count_event(s, event);
    world_hash_event(s->w, 'B', (uint64_t)m->host << 40 | (uint64_t)event << 32 | group, position);
    if (event == NODE_REPLICA_DIVERGED && !m->damaged)
        sim_fail(s, SIM_DIVERGED,
                 "node %u group %u: replica %u failed a consistency check although its disk was "
                 "not damaged",
                 m->host + 1, group, replica);
    if (event == NODE_REPLICA_WITNESS_RESEEDED && c) note_witness_reseeded(m, group);
    if (event >= NODE_REPLICA_MERGED) return;
    if (c && !c->known && position && last_valid.position == position) {
        log_begin_after_split(m, group, last_valid);
        s->result->cover.splits += c->known;
    }
    if (!group_is_known(m, group)) return;
    struct replica_observation *observed = &m->observed[group];
    if (event == NODE_REPLICA_DROPPED) {
        observed->dropped_id_max = replica;
        observed->replica = 0;
        return;
    }
    if (replica <= observed->dropped_id_max)
        sim_fail(
            s, SIM_AGREEMENT,
            "node %u group %u: replica %u reappeared after replica %u was dropped from this disk",
            m->host + 1, group, replica, observed->dropped_id_max);
    if (event == NODE_REPLICA_INSTALLED && position < observed->applied)
        sim_fail(s, SIM_AGREEMENT,
                 "node %u group %u: a snapshot at position %" PRIu64
                 " replaced a newer state at position %" PRIu64,
                 m->host + 1, group, position, observed->applied);
    observed->replica = replica;
    check_state(m, group, position, last_valid);
}

void agreement_init(struct agreement *a, uint32_t groups, uint64_t start_position)
{
    for (uint32_t g = 0; g < groups; g++) {
        a->log[g].known = true;
        a->log[g].start = a->log[g].last = start_position;
    }
}

void agreement_deinit(struct agreement *a)
{
    for (uint32_t g = 0; g < SIM_GROUPS_MAX; g++) mem_free(a->log[g].entry);
}
