/* Connects a replica's Paxos state machine to the WAL, the network and the shard. The effects that
 * Paxos emits are executed here in the order of emission. */
#include "node/replica/replica.h"
#include "node/core/settings.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/attachments.h"
#include "node/replica/background.h"
#include "node/replica/backpressure.h"
#include "node/replica/catch_up.h"
#include "node/replica/disk_space.h"
#include "node/replica/fork.h"
#include "node/replica/receipts.h"
#include "node/replica/thrifty.h"

#include <errno.h>
#include <stdio.h>

#define ENTRIES_MAX    1024
#define FETCH_PAUSE    (500 * MS)
#define FAST_WRITE_MAX (1 * MS)
/* Longer than THRIFTY_HEDGE_NS, so that the next entry avoids a follower that was slow. */
#define GROUP_COMMIT_WAIT_MAX (5 * MS)

/* A replica may have promised the ballot of a replica that no longer exists, while that replica's
 * node keeps sending heartbeats. Nothing would then invalidate the ballot (docs/internals/paxos.md,
 * P9), and a replica that missed the hand-over would follow a dropped leader forever.
 *
 * The other node's STATE frames prove that the replica is dropped: either the node has a newer
 * replica, or a complete report that arrived after the promise lists none. A replica that returns
 * because its removal was interrupted never leads with an old ballot (P3). */
void group_release_dead_ballot(struct group *g)
{
    struct node *n = g->node;
    paxos_ballot ballot = paxos_promised(g->px);
    uint16_t replica = paxos_ballot_replica(ballot), node = group_node_of(g, replica);
    struct group_peer *gp = replica == g->replica ? NULL : group_peer(g, node);
    const struct peer *p = gp ? node_peer(n, node) : NULL;
    if (ballot != g->election.last_promise) {
        g->election.last_promise = ballot;
        g->election.last_promise_at = n->now;
    }
    if (!ballot || !p || !p->out_ready) return;
    bool still_listed = p->full_state_at <= g->election.last_promise_at ||
                        p->full_state_at <= gp->since || p->full_state_at <= gp->reported_at;
    if (gp->replica <= replica && still_listed) return;
    struct paxos_message m = {
        .type = PAXOS_RESIGNED, .from = replica, .to = g->replica, .ballot = ballot};
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &m});
}

/* ---- messages ---- */

static void deferred_push(struct group *g, const struct paxos_effect *fx, uint16_t node,
                          struct bytes frame)
{
    if (g->deferred.count == g->deferred.capacity) {
        uint32_t capacity = g->deferred.capacity ? 2 * g->deferred.capacity : 16;
        struct deferred_message *bigger = mem_zalloc(capacity * sizeof *bigger);
        for (uint32_t i = 0; i < g->deferred.count; i++)
            bigger[i] = g->deferred.item[(g->deferred.head + i) % g->deferred.capacity];
        mem_free(g->deferred.item);
        g->deferred.item = bigger;
        g->deferred.head = 0;
        g->deferred.capacity = capacity;
    }
    struct deferred_message *s =
        &g->deferred.item[(g->deferred.head + g->deferred.count++) % g->deferred.capacity];
    *s = (struct deferred_message){
        .after_lsn = fx->after_lsn, .node = node, .is_ack = fx->message->type == PAXOS_ACCEPTED};
    buf_append_bytes(&s->frame, frame);
}

/* Sends the deferred messages whose WAL records are now durable. The order is preserved, even if a
 * later message waits for an earlier record. */
static void deferred_send(struct group *g)
{
    while (g->deferred.count && g->deferred.item[g->deferred.head].after_lsn <= g->wal.lsn_synced) {
        struct deferred_message *s = &g->deferred.item[g->deferred.head];
        (s->is_ack ? peer_send_ack : peer_send)(g->node, s->node, buf_bytes(&s->frame));
        buf_deinit(&s->frame);
        g->deferred.head = (g->deferred.head + 1) % g->deferred.capacity;
        g->deferred.count--;
    }
}

/* An entry, and even a full window, is far smaller than a frame. Only huge entries left by several
 * failed leaders could exceed the limit. Paxos treats the unsent message as lost. */
bool group_fits_frame(struct group *g, const struct paxos_message *m)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < m->entry_count; i++) bytes += m->entries[i].size + 128;
    if (bytes + 1024 <= WIRE_FRAME_MAX) return true;
    node_log(g->node, LOG_LEVEL_ERROR,
             "group %u: dropped a Paxos message of %llu bytes because it exceeds the frame size "
             "limit; if the group stays unavailable, report this as a bug",
             g->id, (unsigned long long)bytes);
    return false;
}

static void fx_send(struct group *g, const struct paxos_effect *fx)
{
    uint16_t node = group_node_of(g, fx->message->to);
    if (!node || node == g->node->identity.node || !group_fits_frame(g, fx->message)) return;
    if (backpressure_withholds(g, fx->message)) return;
    if (tracing(g) && fx->message->type == PAXOS_ACCEPT && fx->message->entry_count)
        trace_sent(g, fx->message->entries[fx->message->entry_count - 1].position, node);
    struct shared_buf *attached[PAXOS_ENTRIES_MAX];
    uint32_t count = attachments_of_message(g, fx->message, attached);
    bool is_due = fx->after_lsn <= g->wal.lsn_synced;
    bool is_ack = fx->message->type == PAXOS_CONFIRMED;
    if (is_due && !is_ack) {
        (thrifty_may_delay(g, fx->message, node) ? peer_put_paxos_lazy : peer_put_paxos_attached)(
            g->node, node, g->id, fx->message, attached, count);
        return;
    }
    struct buf *frame = &g->node->scratch2;
    buf_clear(frame);
    for (uint32_t i = 0; i < count; i++) buf_append_bytes(frame, shared_buf_bytes(attached[i]));
    wire_put_paxos(frame, g->id, fx->message, shared_buf_bytes, true);
    if (is_due)
        peer_send_ack(g->node, node, buf_bytes(frame));
    else
        deferred_push(g, fx, node, buf_bytes(frame));
}

void group_fetch(struct group *g, uint16_t replica)
{
    if (!g->px || paxos_role(g->px) == PAXOS_LEADER || paxos_installing(g->px)) return;
    struct paxos_message m = {.type = PAXOS_FETCH,
                              .from = g->replica,
                              .to = replica,
                              .position = paxos_chosen(g->px) + 1,
                              .chosen = paxos_chosen(g->px),
                              .config = g->config_id.position};
    fx_send(g, &(struct paxos_effect){.type = PAXOS_FX_SEND, .message = &m});
}

/* ---- the WAL ---- */

static void mark_push(struct node *n, uint64_t wal_lsn, uint64_t lsn, uint64_t position,
                      struct group *g)
{
    if (n->replicas.marks.count == n->replicas.marks.capacity) {
        uint32_t capacity = n->replicas.marks.capacity ? 2 * n->replicas.marks.capacity : 256;
        struct append_mark *bigger = mem_alloc(capacity * sizeof *bigger);
        for (uint32_t i = 0; i < n->replicas.marks.count; i++)
            bigger[i] =
                n->replicas.marks.item[(n->replicas.marks.head + i) % n->replicas.marks.capacity];
        mem_free(n->replicas.marks.item);
        n->replicas.marks.item = bigger;
        n->replicas.marks.head = 0;
        n->replicas.marks.capacity = capacity;
    }
    n->replicas.marks
        .item[(n->replicas.marks.head + n->replicas.marks.count++) % n->replicas.marks.capacity] =
        (struct append_mark){wal_lsn, lsn, position, g};
}

static void fx_append(struct group *g, const struct paxos_effect *fx)
{
    struct wal_record r = {.group = g->id, .replica = g->replica};
    switch (fx->type) {
    case PAXOS_FX_APPEND_PROMISE:
        r.type = WAL_PROMISE;
        r.promised = fx->promised;
        break;
    case PAXOS_FX_APPEND_ENTRY:
        r.type = WAL_ENTRY;
        r.entry = *fx->entry;
        r.value = shared_buf_bytes(fx->entry->value);
        r.chosen = fx->chosen;
        if (tracing(g)) trace_append(g, r.entry.position, fx->lsn);
        break;
    default:
        r.type = WAL_CHOSEN;
        r.chosen = fx->chosen;
        break;
    }
    uint64_t wal_lsn = wal_append(g->node->wal, &r);
    if (fx->lsn)
        mark_push(g->node, wal_lsn, fx->lsn, r.type == WAL_ENTRY ? r.entry.position : 0, g);
    group_note_chosen_hint(g, r.chosen, wal_lsn);
}

/* ---- applying ---- */

static bool apply_to_shard(struct group *g, const struct paxos_entry *e, bool valid, bool own)
{
    /* Entries of other leaders do not count against this node's allowance for deletes (flush.c). */
    bool is_exempt = g->node->wal_status.full && !own;
    size_t before = is_exempt ? layers_memory(g->shard->layers) : 0;
    if (!shard_apply(g->shard, e, valid, shared_buf_bytes(e->value), own)) return false;
    size_t after = is_exempt ? layers_memory(g->shard->layers) : 0;
    if (after > before) g->node->storage.flush.exempt_bytes += after - before;
    return true;
}

static void apply(struct group *g, const struct paxos_entry *e, bool valid)
{
    struct node *n = g->node;
    bool own = g->leading && e->origin == g->leadership.ballot;
    uint16_t slot_hi = g->slot_hi;

    io_set_activity(n->io, "applying an entry", g->id);
    if (!apply_to_shard(g, e, valid, own)) {
        g->broken = true;
        node_fatal(n,
                   "group %u: cannot apply the chosen entry at position %llu, because of a bug or "
                   "corrupt memory; the node stops. Restart it, and report a bug if this repeats",
                   g->id, (unsigned long long)e->position);
    }
    commit_clock_observe(&n->commit_clock, g->shard->commit_ts, n->now);
    commit_clock_observe_expiry(&n->commit_clock, g->shard->now_ms, n->now);
    clock_note_logged(&n->clock, (int64_t)(n->now / MS), g->shard->now_ms);
    if (n->config.callbacks.on_applied)
        n->config.callbacks.on_applied(n->config.callbacks.ctx, g->id, e, valid, e->hash);
    group_record_proposal_result(g, e, valid);
    receipts_on_applied(g, e, valid);
    attachments_on_applied(g, e);
    g->slot_hi = g->shard->slot_hi;
    /* After a split and a merge, another leader may have written the keys that return. */
    if (g->slot_hi > slot_hi) watch_clear(&g->watch);
    if (g->slot_hi != slot_hi) {
        g->follower.index_min = e->position;
        replica_reads_invalidate(g);
        g->node->hooks.replica->restart_repair(g);
        leader_hooks_reshaped(g);
    }
    /* features may wait for this entry, and a DISCARD needs a flush */
    if (leader_hooks_any(g) || g->shard->wiped == e->position) group_mark_active(g);
    /* a merge; after a split the child's creation updates the routes */
    if (g->slot_hi > slot_hi) n->hooks.replica->slots_changed(n);
    node_mark_replies_ready(n);
    n->stats.entries++;
    n->replicas.applied_bytes += e->size;
    if (g->leading && g->leadership.lacks_records && !g->shard->sealed) {
        group_term_end(g);
        rebuild_on_election_error(g);
    }
    if (g->shard->batch.size) group_wake(g); /* the Paxos window has space again */
    group_signal(g, WAIT_APPLY);
}

static void fx_chosen(struct group *g, const struct paxos_effect *fx)
{
    const struct paxos_entry *e = fx->entry;
    bool data = fx->valid && e->kind == PAXOS_DATA;

    if (tracing(g)) trace_chosen(g, e->position);
    if (e->position == g->sample.position) sample_chosen(g);
    bool can_apply = !g->broken && g->rebuild.suspect != REPLICA_LOST;
    if (can_apply && e->position <= g->shard->applied) can_apply = false; /* P21 */
    if (can_apply && (!data || g->node->hooks.replica->can_apply(g, e))) apply(g, e, fx->valid);
    if (fx->take_value) shared_buf_release(e->value);
}

/* ---- Paxos effects ---- */

void group_set_campaigning(struct group *g, bool campaigning)
{
    if (g->election.campaigning && !campaigning) g->node->replicas.campaigning--;
    if (!g->election.campaigning && campaigning) g->node->replicas.campaigning++;
    g->election.campaigning = campaigning;
}

static void fx_role(struct group *g)
{
    enum paxos_role role = paxos_role(g->px);
    group_set_campaigning(g, role == PAXOS_PRECANDIDATE || role == PAXOS_CANDIDATE);
    node_note_leader_change(g->node);
    if (role == PAXOS_CANDIDATE)
        group_log(g->node, g->id, GROUP_EVENT_CAMPAIGN,
                  "this node started an election at ballot %llu.%u",
                  (unsigned long long)paxos_ballot_round(paxos_promised(g->px)), g->replica);
    if (g->leading && paxos_role(g->px) != PAXOS_LEADER) group_term_end(g);
    uint16_t leader = group_node_of(g, paxos_leader(g->px));
    if (leader) g->leader_hint = leader;
    if (leader) group_note_ballot(g, paxos_promised(g->px), paxos_chosen(g->px));
    group_signal(g, WAIT_ANY_REASON);
}

void group_emit(void *ctx, const struct paxos_effect *fx)
{
    struct group *g = ctx;
    switch (fx->type) {
    case PAXOS_FX_APPEND_PROMISE:
    case PAXOS_FX_APPEND_ENTRY:
    case PAXOS_FX_APPEND_CHOSEN: fx_append(g, fx); break;
    case PAXOS_FX_SEND: fx_send(g, fx); break;
    case PAXOS_FX_CHOSEN: fx_chosen(g, fx); break;
    case PAXOS_FX_RELEASE: shared_buf_release(fx->value); break;
    case PAXOS_FX_ROLE: fx_role(g); break;
    case PAXOS_FX_DROPPED: group_term_end(g); break;
    case PAXOS_FX_SERVING:
        if (g->rebuild.suspect != REPLICA_LOST)
            group_term_begin(g); /* a lost replica resigns shortly */
        break;
    case PAXOS_FX_READ_READY:
        if (g->leading && fx->seq > g->leadership.read_confirmed)
            g->leadership.read_confirmed = fx->seq;
        node_mark_replies_ready(g->node);
        break;
    case PAXOS_FX_FORKED: fork_on_halted(g); break;
    case PAXOS_FX_SERVE_FETCH: catch_up_serve(g, fx->to, fx->position); break;
    default: ASSERT(!"the effect has one of the types in paxos.h");
    }
}

void group_window_grow(struct group *g, uint32_t wanted)
{
    if (wanted <= g->window.capacity) return;
    uint32_t capacity = g->window.capacity;
    while (capacity < wanted) capacity *= 2;
    struct paxos_cell *bigger = mem_zalloc(capacity * paxos_cell_size());
    mem_free(paxos_window_replace(g->px, bigger, capacity));
    g->window.cell = bigger;
    g->window.capacity = capacity;
}

/* Frees the memory that only an active group needs. */
static void shrink_quiescent(struct group *g)
{
    group_update_wal_floor(g); /* a membership change or a finished transfer may have raised it */
    if (!g->deferred.count) {
        mem_free(g->deferred.item);
        g->deferred.item = NULL;
        g->deferred.capacity = g->deferred.head = 0;
    }
    uint32_t least = g->px ? paxos_window_min(g->px) : g->window.capacity;
    if (least >= g->window.capacity) return;
    g->window.capacity = least;
    g->window.cell = mem_zalloc(least * paxos_cell_size());
    mem_free(paxos_window_replace(g->px, g->window.cell, least));
}

void group_window_fit(struct group *g, const struct paxos_event *ev)
{
    group_window_grow(g, paxos_window_needed(g->px, ev));
}

void group_step(struct group *g, struct paxos_event *ev)
{
    struct node *n = g->node;
    if (!g->px || g->broken || n->lifecycle.dead) return;
    ev->now = io_now(n->io);
    ev->random = io_random(n->io);
    group_mark_active(g);
    group_window_fit(g, ev);
    paxos_step(g->px, ev, &(struct paxos_sink){group_emit, g});
    if (paxos_config_id(g->px).position != g->config_id.position) group_config_changed(g);
}

/* Also drops the state kept for replicas that are no longer members. */
void group_config_changed(struct group *g)
{
    g->config = *paxos_config(g->px);
    g->config_id = paxos_config_id(g->px);
    for (int i = 0; i < GROUP_PEERS; i++) {
        struct group_peer *gp = &g->peer[i];
        if (!gp->node || group_replica_on(g, gp->node)) continue;
        g->node->hooks.replica->member_left(g, gp);
        *gp = (struct group_peer){0};
    }
    group_reconcile_soon(g);
    node_send_state_now(g->node);
    node_note_leader_change(g->node);
    trace_line("group %u: configuration of position %llu, %u members", g->id,
               (unsigned long long)g->config_id.position, g->config.count);
}

/* After an unsafe recovery, the lost members may still run, and their log is not the group's. The
 * position of their configuration may be the higher one, so Paxos would follow them (P16). It gets
 * only those of their messages that it rejects as outdated. A replica id that was issued and is no
 * member never becomes one again. */
static bool is_from_lost_member(const struct group *g, const struct paxos_message *m)
{
    if (!g->shard || !g->shard->recovered_ms || m->from >= g->config.next_replica) return false;
    for (int i = 0; i < g->config.count; i++)
        if (g->config.member[i].replica == m->from) return false;
    return true;
}

/* One history gives a replica id to one node, so the sender has another history. Paxos notifies
 * non-members of that (P23), but would take this one for the member. */
static void notify_namesake(struct group *g, const struct paxos_message *m, uint16_t from)
{
    bool is_member = group_replica_on(g, group_node_of(g, m->from)) == m->from;
    if (!is_member || !m->turn.origin || m->type == PAXOS_NACK || g->broken || !paxos_leader(g->px))
        return;
    peer_put_paxos(g->node, from, g->id,
                   &(struct paxos_message){.type = PAXOS_NACK,
                                           .flags = PAXOS_F_FOREIGN,
                                           .from = g->replica,
                                           .to = m->from,
                                           .ballot = m->ballot,
                                           .promised = paxos_promised(g->px),
                                           .config = g->config_id.position});
}

void group_message(struct group *g, struct bytes payload, struct shared_buf *parent_buf,
                   uint16_t from)
{
    struct paxos_entry entries[ENTRIES_MAX];
    struct bytes values[ENTRIES_MAX];
    struct paxos_message m;
    struct node *n = g->node;

    if (!g->px) return; /* the replica is not yet created, or is dropped */
    if (!paxos_message_decode(payload, &m, entries, values, ENTRIES_MAX)) {
        n->stats.bad_frames++;
        return;
    }
    if (m.to != g->replica) return; /* addressed to an earlier replica on this node */
    if (is_from_lost_member(g, &m)) {
        if (m.config >= g->config_id.position || m.type == PAXOS_LEARN) return;
        m.turn = (struct paxos_id){0}; /* its history must not halt this replica */
    }
    if (!group_node_of(g, m.from)) group_note_non_member(g, m.from, from);
    if (group_node_of(g, m.from) != from) {
        n->stats.bad_frames++;
        return notify_namesake(g, &m, from);
    }
    if ((m.type == PAXOS_PREVOTE || m.type == PAXOS_PREPARE) && attachments_lost_ballot(g))
        return group_notify_checker(g, NODE_REPLICA_ABSTAINED);
    if (!group_has_space_for(g, &m, from)) return group_mark_active(g); /* for disk_space_tick */
    if (backpressure_rejects(g, &m) || catch_up_absorbs(g, &m, from)) return;
    for (uint32_t i = 0; i < m.entry_count; i++) {
        if (entries[i].size == values[i].size &&
            (!values[i].size || hash64(values[i], 0) == entries[i].hash))
            continue;
        n->stats.bad_frames++;
        return;
    }
    if (g->broken || n->lifecycle.dead) return; /* nothing would release the values */
    for (uint32_t i = 0; i < m.entry_count; i++) {
        if (values[i].size)
            entries[i].value =
                parent_buf ? shared_buf_slice(parent_buf, values[i]) : shared_buf_copy(values[i]);
    }
    if (m.type == PAXOS_ACCEPTED) group_signal(g, WAIT_REPLICAS);
    if (tracing(g) && m.type == PAXOS_ACCEPTED) trace_accepted(g, m.position, from);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &m});
}

void group_synced(struct group *g, uint64_t lsn)
{
    ASSERT(lsn > g->wal.lsn_synced);
    g->wal.lsn_synced = lsn;
    if (tracing(g)) trace_synced(g, lsn);
    deferred_send(g);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_SYNCED, .lsn = lsn});
}

/* ---- the end of a loop iteration ---- */

/* The timestamp is taken after the batch's last command, so it covers the causes of all of them. */
static void stamp_batch(struct group *g)
{
    struct node *n = g->node;
    if (!node_uses_commit_ts(n)) return;
    entry_value_set_commit_ts(&g->shard->batch,
                              commit_clock_issue(&n->commit_clock, node_trusted_ms(n), n->now));
}

bool group_propose_mark(struct group *g)
{
    if (!g->leading || !node_uses_commit_ts(g->node) || !group_accepts_commands(g) ||
        !group_can_write(g) || group_delays_deletes(g) || !shard_mark(g->shard))
        return false;
    g->leadership.dirty = true;
    group_wake(g);
    return true;
}

/* Within a data centre, a small entry waits for the one in flight, because fewer entries need fewer
 * syncs on all replicas (group commit).
 *
 * A distant quorum would let small entries fill the window early in a round trip, and later writes
 * would wait for the rest of it. The window's second half is therefore spread over a round trip. */
static bool must_space_entries(struct group *g)
{
    enum { HALF = PAXOS_INFLIGHT_MAX / 2 };
    uint64_t in_flight = paxos_next_position(g->px) - paxos_chosen(g->px) - 1;
    if (!in_flight) return false;
    uint64_t rtt = paxos_quorum_rtt(g->px, g->node->now);
    if (rtt ? in_flight < HALF : g->shard->batch_pins) return false;
    return !group_due(g, g->leadership.proposed_at + (rtt ? rtt / HALF : GROUP_COMMIT_WAIT_MAX));
}

static void propose(struct group *g)
{
    struct buf *batch = &g->shard->batch;
    list_remove(&g->schedule.batching);
    size_t size_max = batch->size + sizeof(uint64_t) + g->shard->receipts.size + sizeof(uint32_t);
    if (g->node->lifecycle.dead || !paxos_can_propose(g->px, (uint32_t)size_max))
        return; /* the window is full, so the batch keeps growing */
    if (g->shard->receipts.size && !attachments_have_room(g)) return; /* likewise */
    /* The batch also keeps growing while the WAL is busy. Larger batches mean fewer entries,
     * messages and wake-ups on all nodes. All groups stay frozen until a SNAP is proposed. */
    if (g->shard->batch_pins)
        node_mark_replies_ready(g->node);
    else if (batch->size <= WIRE_CHUNK_BYTES && wal_is_batching(g->node->wal, g->node->now))
        return list_push(&g->node->replicas.batching_groups, &g->schedule.batching);
    if (batch->size <= WIRE_CHUNK_BYTES && must_space_entries(g)) return;

    g->leadership.proposed_at = g->node->now;
    shard_compact_batch(g->shard);
    stamp_batch(g);
    struct bytes attached = receipts_end_batch(g);
    struct shared_buf *v =
        batch->size > WIRE_CHUNK_BYTES ? shared_buf_take(batch) : shared_buf_copy(buf_bytes(batch));
    ASSERT(paxos_next_position(g->px) == g->shard->next);
    uint64_t hash = hash64(shared_buf_bytes(v), 0);
    if (attached.size) attachments_add(g, hash, attached);
    g->node->stats.effects_bytes += v->size;
    g->leadership.dirty = g->leadership.has_unconfirmed_reads = false;
    if (!g->sample.position)
        g->sample.position = g->shard->next, g->sample.proposed_at = g->node->now;
    shard_proposed(g->shard);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_PROPOSE,
                                        .seq = g->leadership.read_open++,
                                        .value = v,
                                        .size = v->size,
                                        .hash = hash});
}

/* Proposes the desired membership once the open batch is empty, because evaluated writes are
 * already assigned to the next position. */
static void reconfigure(struct group *g)
{
    if (g->shard->batch.size || !paxos_can_reconfigure(g->px)) return;
    struct shared_buf *v = shared_buf_copy(buf_bytes(&g->reconcile.desired_config));
    ASSERT(paxos_next_position(g->px) == g->shard->next);
    buf_clear(&g->reconcile.desired_config);
    g->reconcile.draining = false; /* Paxos accepts no proposal until this one is chosen */
    shard_proposed_config(g->shard);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_RECONFIGURE,
                                        .value = v,
                                        .size = v->size,
                                        .hash = hash64(shared_buf_bytes(v), 0)});
}

/* Has a quorum confirm this iteration's reads. With `read-mode lease`, it is enough that the lease
 * still holds now, after they were executed. */
static void confirm_reads(struct group *g)
{
    struct node *n = g->node;
    uint64_t now = io_now(n->io);
    g->leadership.has_unconfirmed_reads = false;
    if (setting_number(n, SETTING_READ_MODE) == NODE_READ_LEASE && now < paxos_lease_end(g->px)) {
        g->leadership.read_confirmed = g->leadership.read_open;
        node_mark_replies_ready(n);
        n->stats.reads_lease++;
    } else {
        n->stats.reads_quorum++;
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_READ, .seq = g->leadership.read_open});
    }
    g->leadership.read_open++;
}

/* Returns true if reads should wait for the open batch instead of a round. Its entry confirms them
 * without further messages, but is worth the wait only with a fast disk. */
static bool batch_confirms_soon(const struct group *g)
{
    const struct node *n = g->node;
    size_t size = g->shard->batch.size;
    return size && size <= WIRE_CHUNK_BYTES &&
           setting_number(n, SETTING_READ_MODE) == NODE_READ_QUORUM &&
           u64_max(n->cluster.health.write_us * 1000, wal_write_age(n->wal, n->now)) <=
               FAST_WRITE_MAX;
}

void group_end_iteration(struct group *g)
{
    if (!g->leading || g->broken) return;
    if (g->leadership.has_unconfirmed_reads && !batch_confirms_soon(g)) confirm_reads(g);
    if (g->leading && g->shard->batch.size) propose(g);
    if (g->leading && g->reconcile.desired_config.size) reconfigure(g);
    if (g->leading && g->leadership.successor && !g->shard->batch.size &&
        !outbox_delays_hand_over(g)) {
        uint16_t to = g->leadership.successor;
        bool was_transferring = paxos_transferring(g->px);
        g->leadership.successor = 0;
        thrifty_hurry(g);
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = to});
        if (!was_transferring && paxos_transferring(g->px))
            group_log(g->node, g->id, GROUP_EVENT_HANDOVER,
                      "handing the leadership over to node %u", group_node_of(g, to));
    }
}

/* A leader's wrong time would expire keys for good. A node that has just started therefore gives
 * its peers the time to connect and to correct its clock. A peer that connects later gets one round
 * trip for that. */
static bool awaits_clocks(const struct node *n)
{
    if (n->clock.trust != CLOCK_UNCONFIRMED) return false;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (!p || p->clock.known) continue;
        bool is_measuring = p->out_ready;
        if (is_measuring || peer_may_connect_soon(p)) return true;
    }
    return false;
}

/* Limits concurrent elections. If thousands of groups lost their leader and all campaigned at once,
 * the elections would time out repeatedly. A few extra ones may start in each tick, because the
 * running ones may belong to groups that have no quorum. */
static bool may_campaign(struct group *g)
{
    struct node *n = g->node;
    /* it will not start a new election */
    if (paxos_role(g->px) != PAXOS_FOLLOWER || paxos_leader(g->px)) return true;
    if (awaits_clocks(n) || attachments_lost_ballot(g) || group_lacks_data(g)) return false;
    if (n->replicas.campaigning >= n->config.timing.campaigns_max &&
        n->replicas.campaigns_started >= (n->config.timing.campaigns_max + 7) / 8)
        return false;
    n->replicas.campaigns_started++;
    return true;
}

/* After a quick restart, this node's heartbeats keep its followers from electing a leader. A
 * replica that abstains sends no pre-vote to end that, so it releases its ballot explicitly (P9).
 */
static void resign_while_abstaining(struct group *g)
{
    paxos_ballot ballot = attachments_lost_ballot(g);
    if (!ballot || paxos_role(g->px) != PAXOS_FOLLOWER || paxos_leader(g->px)) return;
    if (paxos_ballot_replica(paxos_promised(g->px)) == g->replica) ballot = paxos_promised(g->px);
    for (int i = 0; i < g->config.count; i++) {
        struct paxos_message m = {.type = PAXOS_RESIGNED,
                                  .from = g->replica,
                                  .to = g->config.member[i].replica,
                                  .ballot = ballot,
                                  .released = ballot,
                                  .config = g->config_id.position};
        fx_send(g, &(struct paxos_effect){.type = PAXOS_FX_SEND, .message = &m});
    }
    group_mark_active(g); /* a member may not be connected yet */
}

/* After a restart, a replica of an idle group learns by its pre-vote which of its entries are
 * chosen. One that lacks data sends none, but its repair needs those entries. */
static void fetch_while_lacking_data(struct group *g)
{
    if (!group_lacks_data(g) || paxos_leader(g->px) || paxos_installing(g->px) ||
        !group_due(g, g->rebuild.fetch_at))
        return;
    g->rebuild.fetch_at = g->node->now + FETCH_PAUSE;
    group_schedule_tick(g, g->rebuild.fetch_at);
    uint64_t chosen = paxos_chosen(g->px);
    struct paxos_message m = {.type = PAXOS_FETCH,
                              .from = g->replica,
                              .position = chosen + 1,
                              .chosen = chosen,
                              .config = g->config_id.position};
    for (int i = 0; i < g->config.count; i++) {
        const struct group_peer *gp = group_peer(g, g->config.member[i].node);
        if (gp && gp->applied > chosen && node_is_reachable(g->node, gp->node) &&
            (!m.to || gp->leads))
            m.to = g->config.member[i].replica;
    }
    if (m.to) fx_send(g, &(struct paxos_effect){.type = PAXOS_FX_SEND, .message = &m});
}

/* A quiescent group sets no timer, because each heartbeat extends its deadline. peers_changed wakes
 * it when the heartbeats stop. */
void group_paxos_tick(struct group *g)
{
    group_skip_to_log_start(g);
    if (g->node->now >= paxos_deadline(g->px) && may_campaign(g))
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_TICK});
    resign_while_abstaining(g);
    fetch_while_lacking_data(g);
    catch_up_continue(g);
    bool was_quiescent = g->schedule.quiescent;
    g->schedule.quiescent = g->shard && paxos_is_quiescent(g->px, g->node->now);
    if (!g->schedule.quiescent)
        group_schedule_tick(g, paxos_deadline(g->px));
    else if (!was_quiescent)
        shrink_quiescent(g);
}
