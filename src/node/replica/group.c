/* A replica of one group: the glue between paxos (what must be agreed), the log (what must be
 * kept), peers (who must hear) and the shard (what is applied). Paxos' effects are carried out here
 * in the order in which they come. */
#include "node/replica/replica.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/mutant.h"

#include <errno.h>
#include <stdio.h>

#define LEARN_BYTES (1u << 20)
#define ENTRIES_MAX 1024

/* A replica may be bound to the ballot of one that is no more, while its node lives and its
 * heartbeats go on: nobody would ever say that the ballot is dead (docs/internals/paxos.md, P9),
 * and who missed the hand-over follows a leader that is no more. Its node's own word says it: it
 * has a later replica, or a full report that came after the promise names none. One that comes
 * back, for its death was cut short, never leads at a ballot from before (P3). */
void group_release_dead_ballot(struct group *g)
{
    struct node *n = g->node;
    paxos_ballot ballot = paxos_promised(g->px);
    uint16_t replica = paxos_ballot_replica(ballot), node = group_node_of(g, replica);
    struct group_peer *gp = replica == g->replica ? NULL : group_peer(g, node);
    const struct peer *p = gp ? n->peers[node] : NULL;
    if (ballot != g->last_promise) {
        g->last_promise = ballot;
        g->last_promise_at = n->now;
    }
    if (!ballot || !p || !p->out_ready) return;
    bool still_listed = p->full_state_at <= g->last_promise_at || p->full_state_at <= gp->since ||
                        p->full_state_at <= gp->reported_at;
    if (gp->replica <= replica && still_listed) return;
    struct paxos_message m = {
        .type = PAXOS_RESIGNED, .from = replica, .to = g->replica, .ballot = ballot};
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &m});
}

/* ---- messages ---- */

static void deferred_push(struct group *g, uint64_t after_lsn, uint16_t node, struct bytes frame)
{
    if (g->deferred_count == g->deferred_capacity) {
        uint32_t capacity = g->deferred_capacity ? 2 * g->deferred_capacity : 16;
        struct deferred_message *bigger = mem_zalloc(capacity * sizeof *bigger);
        for (uint32_t i = 0; i < g->deferred_count; i++)
            bigger[i] = g->deferred[(g->deferred_head + i) % g->deferred_capacity];
        mem_free(g->deferred);
        g->deferred = bigger;
        g->deferred_head = 0;
        g->deferred_capacity = capacity;
    }
    struct deferred_message *s =
        &g->deferred[(g->deferred_head + g->deferred_count++) % g->deferred_capacity];
    *s = (struct deferred_message){.after_lsn = after_lsn, .node = node};
    buf_append_bytes(&s->frame, frame);
}

/* What waited for the log and is covered now. In order: an earlier message may wait for more than a
 * later one, never sent out of turn. */
static void deferred_send(struct group *g)
{
    while (g->deferred_count && g->deferred[g->deferred_head].after_lsn <= g->lsn_synced) {
        struct deferred_message *s = &g->deferred[g->deferred_head];
        peer_send(g->node, s->node, buf_bytes(&s->frame));
        buf_deinit(&s->frame);
        g->deferred_head = (g->deferred_head + 1) % g->deferred_capacity;
        g->deferred_count--;
    }
}

/* Entries are bounded far below a frame, and so is what a window may hold; only what several failed
 * leaderships left behind, each with a huge entry, could add up to more. Not sent, it is a lost
 * message. */
static bool fits_frame(struct group *g, const struct paxos_message *m)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < m->entry_count; i++) bytes += m->entries[i].size + 128;
    if (bytes + 1024 <= WIRE_FRAME_MAX) return true;
    node_log(g->node, LOG_LEVEL_ERROR, "group %u: a message of %llu bytes is too large to be sent",
             g->id, (unsigned long long)bytes);
    return false;
}

/* Nobody waits for a follower to apply an entry, but for the map and for a snapshot's state. */
static bool may_send_lazily(const struct group *g, const struct paxos_message *m)
{
    return m->type == PAXOS_COMMIT && g->id != 0 && list_empty(&g->pins);
}

static void fx_send(struct group *g, const struct paxos_effect *fx)
{
    uint16_t node = group_node_of(g, fx->message->to);
    if (!node || node == g->node->identity.node || !fits_frame(g, fx->message)) return;
    if (tracing(g) && fx->message->type == PAXOS_ACCEPT && fx->message->entry_count)
        trace_sent(g, fx->message->entries[fx->message->entry_count - 1].position, node);
    if (fx->after_lsn <= g->lsn_synced || MUTANT(MUTANT_SKIP_SYNC_WAIT)) {
        (may_send_lazily(g, fx->message) ? peer_put_paxos_lazy
                                         : peer_put_paxos)(g->node, node, g->id, fx->message);
        return;
    }
    struct buf *frame = &g->node->scratch2;
    buf_clear(frame);
    wire_put_paxos(frame, g->id, fx->message, shared_buf_bytes, true);
    deferred_push(g, fx->after_lsn, node, buf_bytes(frame));
}

/* ---- the log ---- */

static void mark_push(struct node *n, uint64_t wal_lsn, uint64_t lsn, uint64_t position,
                      struct group *g)
{
    if (n->mark_count == n->mark_capacity) {
        uint32_t capacity = n->mark_capacity ? 2 * n->mark_capacity : 256;
        struct append_mark *bigger = mem_alloc(capacity * sizeof *bigger);
        for (uint32_t i = 0; i < n->mark_count; i++)
            bigger[i] = n->marks[(n->mark_head + i) % n->mark_capacity];
        mem_free(n->marks);
        n->marks = bigger;
        n->mark_head = 0;
        n->mark_capacity = capacity;
    }
    n->marks[(n->mark_head + n->mark_count++) % n->mark_capacity] =
        (struct append_mark){wal_lsn, lsn, position, g};
}

static void fx_append(struct group *g, const struct paxos_effect *fx)
{
    struct wal_record r = {.group = g->id, .replica = g->replica};
    switch (fx->type) {
    case PAXOS_FX_APPEND_PROMISE:
        r.type = WAL_PROMISE;
        r.promised = fx->promised;
        if (MUTANT(MUTANT_FORGET_PROMISE)) r.promised = 0;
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

static void apply(struct group *g, const struct paxos_entry *e, bool valid)
{
    struct node *n = g->node;
    bool own = g->leading && e->origin == g->term_ballot;
    uint16_t slot_hi = g->slot_hi;

    io_set_activity(n->io, "applying an entry", g->id);
    if (!shard_apply(g->shard, e, valid, shared_buf_bytes(e->value), own)) {
        g->broken = true;
        node_fatal(n,
                   "group %u: the chosen entry at position %llu cannot be applied; this is a bug "
                   "or damage in memory, the node stops",
                   g->id, (unsigned long long)e->position);
    }
    if (n->config.on_applied) n->config.on_applied(n->config.ctx, g->id, e, valid, e->hash);
    group_record_proposal_result(g, e, valid);
    g->slot_hi = g->shard->slot_hi;
    if (g->slot_hi > slot_hi)
        n->replica_hooks->slots_changed(n); /* of a split the newborn is routed to */
    n->replies_ready = true;
    n->stats.entries++;
    n->applied_bytes += e->size;
    if (g->shard->batch.size) group_wake(g); /* there is room in the window again */
    group_signal(g, WAIT_APPLY);
}

static void fx_chosen(struct group *g, const struct paxos_effect *fx)
{
    const struct paxos_entry *e = fx->entry;
    bool data = fx->valid && e->kind == PAXOS_DATA;

    if (tracing(g)) trace_chosen(g, e->position);
    if (e->position == g->sampled_position) sample_chosen(g);
    bool can_apply = !g->broken && g->suspect != REPLICA_LOST;
    if (can_apply && (!data || g->node->replica_hooks->can_apply(g, e))) apply(g, e, fx->valid);
    if (fx->take_value) shared_buf_release(e->value);
}

/* ---- catching peers up from the log ---- */

struct learn {
    struct list link; /* node->learns */
    struct wal_read read;
    struct group *group;
    uint16_t to; /* replica */
    uint16_t node;
    uint16_t from; /* replica here: the group may have got another since */
};

static void learn_done(void *ctx, struct wal_read *r, const struct wal_record *records,
                       uint32_t count)
{
    struct learn *l = ctx;
    struct group *g = l->group;
    (void)r;
    node_begin_event(g->node);
    struct group_peer *gp = group_peer(g, l->node);
    if (gp) gp->reading = false;
    if (gp && !count && g->px)
        group_peer_needs_snapshot(g, gp); /* there is a hole: older entries outlived it */
    g->learns--;
    if (count && g->px && g->replica == l->from) {
        struct paxos_entry *entries = mem_alloc(count * sizeof *entries);
        for (uint32_t i = 0; i < count; i++) {
            entries[i] = records[i].entry;
            entries[i].value = records[i].value.size ? shared_buf_copy(records[i].value) : NULL;
        }
        struct paxos_message m = {.type = PAXOS_LEARN,
                                  .from = g->replica,
                                  .to = l->to,
                                  .chosen = paxos_chosen(g->px),
                                  .config = g->config_id.position,
                                  .ballot = paxos_promised(g->px),
                                  .position = entries[0].position,
                                  .entry_count = count,
                                  .entries = entries};
        if (fits_frame(g, &m)) peer_put_paxos(g->node, l->node, g->id, &m);
        for (uint32_t i = 0; i < count; i++) shared_buf_release(entries[i].value);
        mem_free(entries);
    }
    list_remove(&l->link);
    mem_free(l);
}

void group_free_learns(struct node *n)
{
    struct list *link;
    while ((link = list_pop(&n->learns))) mem_free(LIST_OF(link, struct learn, link));
}

static void fx_serve_fetch(struct group *g, const struct paxos_effect *fx)
{
    struct node *n = g->node;
    uint16_t node = group_node_of(g, fx->to);
    uint64_t first = wal_first(n->wal, g->id);
    struct group_peer *gp = group_peer(g, node);

    if (!node || node == n->identity.node || (gp && gp->reading) || peer_sending(n, node, g->id))
        return;
    if (!first || fx->position < first) {
        if (gp) group_peer_needs_snapshot(g, gp);
        return;
    }
    uint64_t last = fx->position + PAXOS_ENTRIES_MAX - 1; /* more in one message is refused */
    struct learn *l = mem_zalloc(sizeof *l);
    l->group = g;
    l->to = fx->to;
    l->node = node;
    l->from = g->replica;
    l->read = (struct wal_read){.group = g->id,
                                .position = fx->position,
                                .last = fx->chosen < last ? fx->chosen : last,
                                .bytes_max = LEARN_BYTES,
                                .done = learn_done,
                                .ctx = l};
    if (gp) gp->reading = true;
    g->learns++;
    n->stats.learned++;
    list_push(&n->learns, &l->link);
    wal_read(n->wal, &l->read);
}

/* ---- paxos' effects ---- */

void group_set_campaigning(struct group *g, bool campaigning)
{
    if (g->campaigning && !campaigning) g->node->campaigning--;
    if (!g->campaigning && campaigning) g->node->campaigning++;
    g->campaigning = campaigning;
}

static void fx_role(struct group *g)
{
    enum paxos_role role = paxos_role(g->px);
    group_set_campaigning(g, role == PAXOS_PRECANDIDATE || role == PAXOS_CANDIDATE);
    g->node->leader_epoch++;
    if (role == PAXOS_CANDIDATE)
        group_log(g->node, g->id, GROUP_EVENT_CAMPAIGN,
                  "this node started an election at ballot %llu.%u",
                  (unsigned long long)paxos_ballot_round(paxos_promised(g->px)), g->replica);
    if (g->leading && paxos_role(g->px) != PAXOS_LEADER) group_term_end(g);
    uint16_t leader = group_node_of(g, paxos_leader(g->px));
    if (leader) g->leader_hint = leader;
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
        if (g->suspect != REPLICA_LOST)
            group_term_begin(g); /* else it resigns shortly (seed 4002375) */
        break;
    case PAXOS_FX_READ_READY:
        if (g->leading && fx->seq > g->read_confirmed) g->read_confirmed = fx->seq;
        g->node->replies_ready = true;
        break;
    case PAXOS_FX_SERVE_FETCH: fx_serve_fetch(g, fx); break;
    default: ASSERT(!"an effect that paxos.h does not name");
    }
}

void group_window_grow(struct group *g, uint32_t wanted)
{
    if (wanted <= g->window_capacity) return;
    uint32_t capacity = g->window_capacity;
    while (capacity < wanted) capacity *= 2;
    struct paxos_cell *bigger = mem_zalloc(capacity * paxos_cell_size());
    mem_free(paxos_window_replace(g->px, bigger, capacity));
    g->window = bigger;
    g->window_capacity = capacity;
}

/* It rests: gives back what only a busy one needs. */
static void shrink_quiescent(struct group *g)
{
    group_update_wal_floor(g); /* a configuration, or the end of a transfer, may have raised it */
    if (!g->deferred_count) {
        mem_free(g->deferred);
        g->deferred = NULL;
        g->deferred_capacity = g->deferred_head = 0;
    }
    uint32_t least = g->px ? paxos_window_min(g->px) : g->window_capacity;
    if (least >= g->window_capacity) return;
    g->window_capacity = least;
    g->window = mem_zalloc(least * paxos_cell_size());
    mem_free(paxos_window_replace(g->px, g->window, least));
}

void group_window_fit(struct group *g, const struct paxos_event *ev)
{
    group_window_grow(g, paxos_window_needed(g->px, ev));
}

void group_step(struct group *g, struct paxos_event *ev)
{
    struct node *n = g->node;
    if (!g->px || g->broken || n->dead) return;
    ev->now = io_now(n->io);
    ev->random = io_random(n->io);
    group_mark_active(g);
    group_window_fit(g, ev);
    paxos_step(g->px, ev, &(struct paxos_sink){group_emit, g});
    if (paxos_config_id(g->px).position != g->config_id.position) group_config_changed(g);
}

/* Another configuration is in force. Who is no member any more is forgotten. */
void group_config_changed(struct group *g)
{
    g->config = *paxos_config(g->px);
    g->config_id = paxos_config_id(g->px);
    for (int i = 0; i < GROUP_PEERS; i++) {
        struct group_peer *gp = &g->peer[i];
        if (!gp->node || group_replica_on(g, gp->node)) continue;
        g->node->replica_hooks->member_left(g, gp);
        *gp = (struct group_peer){0};
    }
    g->reconcile_at = 0;
    g->node->state_at = 0;
    g->node->leader_epoch++;
    trace_line("group %u: configuration of position %llu, %u members", g->id,
               (unsigned long long)g->config_id.position, g->config.count);
}

/* What it says to lack may be on its way: an answer would send it again. */
static bool fetch_is_redundant(struct group *g, const struct paxos_message *m, uint16_t from)
{
    bool is_fetch = m->type == PAXOS_FETCH || (m->type == PAXOS_NACK && m->flags & PAXOS_F_GAP);
    return is_fetch && peer_sending(g->node, from, g->id);
}

void group_message(struct group *g, struct bytes payload, struct shared_buf *parent_buf,
                   uint16_t from)
{
    struct paxos_entry entries[ENTRIES_MAX];
    struct bytes values[ENTRIES_MAX];
    struct paxos_message m;
    struct node *n = g->node;

    if (!g->px) return; /* of a group that this node is only to have, or had */
    if (!paxos_message_decode(payload, &m, entries, values, ENTRIES_MAX)) {
        n->stats.bad_frames++;
        return;
    }
    if (m.to != g->replica) return; /* to an earlier replica here */
    if (!group_node_of(g, m.from)) group_note_non_member(g, m.from, from);
    if (group_node_of(g, m.from) != from) {
        n->stats.bad_frames++;
        return;
    }
    if (n->wal_blocked && m.entry_count) return; /* what cannot be written is not accepted */
    if (fetch_is_redundant(g, &m, from)) return;
    for (uint32_t i = 0; i < m.entry_count; i++) {
        if (entries[i].size == values[i].size &&
            (!values[i].size || hash64(values[i], 0) == entries[i].hash))
            continue;
        n->stats.bad_frames++;
        return;
    }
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
    ASSERT(lsn > g->lsn_synced);
    g->lsn_synced = lsn;
    if (tracing(g)) trace_synced(g, lsn);
    deferred_send(g);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_SYNCED, .lsn = lsn});
}

/* ---- the turn ---- */

static void propose(struct group *g)
{
    struct buf *batch = &g->shard->batch;
    list_remove(&g->batching);
    if (g->node->dead || !paxos_can_propose(g->px, (uint32_t)batch->size))
        return; /* the window is full: the batch goes on growing */
    /* So it does while it could not be written: fewer entries, messages and wake-ups everywhere. */
    if (batch->size <= WIRE_CHUNK_BYTES && wal_is_batching(g->node->wal, g->node->now))
        return list_push(&g->node->batching_groups, &g->batching);

    struct shared_buf *v =
        batch->size > WIRE_CHUNK_BYTES ? shared_buf_take(batch) : shared_buf_copy(buf_bytes(batch));
    ASSERT(paxos_next_position(g->px) == g->shard->next);
    g->node->stats.effects_bytes += v->size;
    g->dirty = false;
    if (!g->sampled_position) g->sampled_position = g->shard->next, g->sampled_at = g->node->now;
    shard_proposed(g->shard);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_PROPOSE,
                                        .value = v,
                                        .size = v->size,
                                        .hash = hash64(shared_buf_bytes(v), 0)});
}

/* The configuration that is wanted goes out once nothing of this leader's waits to be proposed:
 * what was evaluated stands at the next position already. */
static void reconfigure(struct group *g)
{
    if (!g->desired_config.size || g->shard->batch.size || !paxos_can_reconfigure(g->px)) return;
    struct shared_buf *v = shared_buf_copy(buf_bytes(&g->desired_config));
    ASSERT(paxos_next_position(g->px) == g->shard->next);
    buf_clear(&g->desired_config);
    g->draining = false; /* the machine takes no proposal before it is chosen */
    shard_proposed_config(g->shard);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_RECONFIGURE,
                                        .value = v,
                                        .size = v->size,
                                        .hash = hash64(shared_buf_bytes(v), 0)});
}

/* Reads of this turn are good if the lease still runs now, after they were made;
 * else a quorum is asked. */
static void confirm_reads(struct group *g)
{
    struct node *n = g->node;
    uint64_t now = MUTANT(MUTANT_LEASE_BEFORE_READ) ? n->last_iteration_at : io_now(n->io);
    g->has_unconfirmed_reads = false;
    if (n->config.read_mode == NODE_READ_LEASE && now < paxos_lease_end(g->px)) {
        g->read_confirmed = g->read_open;
        n->replies_ready = true;
        n->stats.reads_lease++;
    } else {
        n->stats.reads_quorum++;
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_READ, .seq = g->read_open});
    }
    g->read_open++;
}

void group_end_iteration(struct group *g)
{
    if (!g->leading || g->broken) return;
    if (g->has_unconfirmed_reads) confirm_reads(g);
    if (g->leading && g->shard->batch.size) propose(g);
    if (g->leading && g->desired_config.size) reconfigure(g);
    if (g->leading && g->successor && !g->shard->batch.size) {
        uint16_t to = g->successor;
        bool was_transferring = paxos_transferring(g->px);
        g->successor = 0;
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = to});
        if (!was_transferring && paxos_transferring(g->px))
            group_log(g->node, g->id, GROUP_EVENT_HANDOVER,
                      "handing the leadership over to node %u", group_node_of(g, to));
    }
}

/* Where thousands of groups lose their leader at once, all their campaigns together would take
 * longer than a candidate waits, again and again. So only some campaign at a time, and a few more
 * in each turn, for those may be of groups that nobody can lead. */
static bool may_campaign(struct group *g)
{
    struct node *n = g->node;
    if (paxos_role(g->px) != PAXOS_FOLLOWER || paxos_leader(g->px)) return true; /* it will not */
    if (n->campaigning >= n->config.campaigns_max &&
        n->campaigns_started >= (n->config.campaigns_max + 7) / 8)
        return false;
    n->campaigns_started++;
    return true;
}

/* A machine at rest has a deadline that each heartbeat moves on: it is told when they fail
 * (peers_changed). */
void group_paxos_tick(struct group *g)
{
    if (g->node->now >= paxos_deadline(g->px) && may_campaign(g))
        group_step(g, &(struct paxos_event){.type = PAXOS_EV_TICK});
    bool was_quiescent = g->quiescent;
    g->quiescent = g->shard && paxos_is_quiescent(g->px, g->node->now);
    if (!g->quiescent)
        group_schedule_tick(g, paxos_deadline(g->px));
    else if (!was_quiescent)
        shrink_quiescent(g);
}
