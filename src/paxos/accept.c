/* Paxos phase 2. The leader proposes entries, acceptors accept them in position order, and an entry
 * is chosen once it is on disk at a majority.
 *
 * ACCEPT messages are pipelined up to the in-flight limit. They are sent while the leader's own log
 * write is still in progress; the leader counts as one acceptor once that write is durable. A
 * follower accepts the entries of one ballot without gaps, so a single position describes its
 * progress. The chosen position is the highest one that a quorum has reached. */
#include "paxos/internal.h"

/* ---- leader ---- */

static uint64_t wait_min(const struct paxos *px, int i)
{
    return distance_resend_wait(px, px->opt.config.member[i].replica);
}

/* Sends peer i all entries from its `next` position up to `streamed`, in as few ACCEPT messages as
 * possible. */
void leader_stream(struct step_ctx *t, int i)
{
    struct paxos *px = t->px;
    struct paxos_peer *peer = &px->peer[i];
    ASSERT(px->role == PAXOS_LEADER && i != px->self);
    ASSERT(peer->next > px->chosen || peer->next > px->floor);

    /* The peer was up to date, so its resend timer starts now. */
    if (peer->match >= px->chosen && peer->next == peer->match + 1) {
        peer->resend_wait = wait_min(px, i);
        peer->resend_at = t->now + peer->resend_wait;
    }
    struct paxos_entry entries[PAXOS_ENTRIES_MAX];
    while (peer->next <= px->streamed) {
        struct paxos_message m = {.type = PAXOS_ACCEPT,
                                  .ballot = px->ballot,
                                  .position = peer->next - 1,
                                  .chosen = px->chosen,
                                  .entries = entries};
        uint64_t bytes = 0;
        while (peer->next <= px->streamed && m.entry_count < PAXOS_ENTRIES_MAX &&
               bytes < (1u << 20)) {
            entries[m.entry_count] = *log_window_entry(px, peer->next++);
            ASSERT(entries[m.entry_count].ballot == px->ballot);
            bytes += entries[m.entry_count++].size;
        }
        if (peer->next <= px->streamed) m.flags = PAXOS_F_MORE;
        paxos_send(t, px->opt.config.member[i].replica, 0, m);
    }
}

/* A distant peer has many entries in transit, and acknowledges a repair only after a round trip. */
static bool is_far_behind(const struct paxos *px, int i)
{
    const struct paxos_peer *peer = &px->peer[i];
    uint64_t lag_max = 2ull * px->opt.inflight_entries_max + 8;
    if (peer->next - peer->match <= lag_max) return false;
    uint64_t transit = paxos_transit_entries_max(px, px->opt.config.member[i].replica);
    uint64_t from = peer->repaired > peer->match ? peer->repaired : peer->match;
    return !transit || peer->next > from + lag_max + transit;
}

static void stream_all(struct step_ctx *t)
{
    struct paxos *px = t->px;
    for (int i = 0; i < px->opt.config.count; i++) {
        struct paxos_peer *peer = &px->peer[i];
        if (i == px->self || peer->paused) continue;
        leader_stream(t, i);
        /* Pause a peer that falls too far behind until it replies. Catch-up then sends the entries
         * that it missed. */
        if (is_far_behind(px, i)) peer->paused = true;
    }
}

/* Re-proposes one position at the new leader's ballot. The leader takes the entry with the
 * highest ballot that it or its quorum accepted there (P4). If none accepted an entry,
 * none can have been chosen, and a no-op fills the gap. */
static void adopt(struct step_ctx *t, uint64_t position)
{
    struct paxos *px = t->px;
    struct paxos_cell *s = log_window_at(px, position);
    struct paxos_entry e = {.position = position, .origin = px->ballot, .kind = PAXOS_NOOP};
    bool own = s->entry.position != 0;
    if (MUTANT(noop_over_accepted)) own = false;

    bool theirs = s->pending.position && (!own || s->pending.ballot > s->entry.ballot);
    if (MUTANT(lowest_ballot_wins))
        theirs = s->pending.position && (!own || s->pending.ballot < s->entry.ballot);
    if (theirs) {
        e = s->pending;
        s->pending = (struct paxos_entry){0};
    } else if (own) {
        e = s->entry;
        s->entry.value = NULL; /* ownership moves to the re-proposed entry */
    }
    ASSERT(e.ballot < px->ballot && e.position == position);
    e.ballot = px->ballot;
    log_window_accept(t, &e, px->chosen);
    if (s->pending.position) {
        log_window_release(t, s->pending.value);
        s->pending = (struct paxos_entry){0};
    }
}

static void barrier_place(struct step_ctx *t)
{
    struct paxos *px = t->px;
    const struct paxos_entry *top = px->last > px->chosen ? log_window_entry(px, px->last) : NULL;
    /* Failed elections must not fill the window with no-ops (P12). One that an earlier leader left
     * in the last position is therefore chosen first, and barrier_reached then adds another. */
    if (!top || top->kind != PAXOS_NOOP) {
        bool reserved = log_window_reserve(t, px->last + 1);
        ASSERT(reserved); /* paxos_window_needed reserves one cell for the barrier */
        adopt(t, px->last + 1);
    }
    px->barrier = px->last;
    ASSERT(px->barrier > px->chosen);
}

/* Re-proposes every entry above the chosen position at this ballot, keeping its origin ballot, and
 * then proposes a no-op barrier. Once the barrier is chosen, the state is known and commands may be
 * evaluated on it (P5, P7).
 *
 * Adoption stops at a valid CONFIG entry, because the members that promised cannot decide the
 * positions after it. The leader leaves those entries unchanged and runs phase 1 with the new
 * members once the CONFIG entry is chosen (P15). */
static void adopt_all(struct step_ctx *t)
{
    struct paxos *px = t->px;
    uint64_t top = px->last, p = px->chosen;
    for (uint64_t q = p + 1; q <= px->floor + px->capacity; q++)
        if (q > top && log_window_at(px, q)->pending.position) top = q;
    while (p < top && !px->config_at) {
        adopt(t, ++p);
        if (config_follows(px, log_window_entry(px, p)) && !MUTANT(no_config_barrier))
            px->config_at = p;
    }
    if (px->config_at) {
        px->barrier = px->config_at + 1; /* unreachable at this ballot */
        px->streamed = px->config_at;
        log_window_clear_pending(t);
    } else {
        barrier_place(t);
        px->streamed = px->last;
    }
    px->followed_ballot = px->ballot;
}

/* Makes this candidate the leader, after a quorum has promised its ballot. */
void leader_begin(struct step_ctx *t)
{
    struct paxos *px = t->px;
    ASSERT(px->role == PAXOS_CANDIDATE && px->promised == px->ballot);
    ASSERT(px->synced >= px->promise_lsn || MUTANT(skip_sync_wait));

    px->role = PAXOS_LEADER;
    px->leader = px->opt.replica;
    px->leader_since = px->quorum_at = px->checked_at = px->busy_at = t->now;
    px->campaign_at = UINT64_MAX;
    px->attempts = 0;
    px->doubt_until = 0;
    px->stats.elected += 1;
    px->serving = px->transfer.lease_released = px->read.round_open = false;
    px->transfer.to = 0;
    px->config_at = 0;
    adopt_all(t);

    for (int i = 0; i < px->opt.config.count; i++) {
        struct paxos_peer *peer = &px->peer[i];
        bool promised = px->votes >> i & 1;
        uint16_t node = px->opt.config.member[i].node;
        *peer = (struct paxos_peer){.next = px->chosen + 1,
                                    .chosen = promised ? peer->chosen : 0,
                                    .mark = peer->mark,
                                    .marked = promised,
                                    .resend_at = t->now + wait_min(px, i),
                                    .resend_wait = wait_min(px, i)};
        peer->live = promised || !lease_suspects(px->opt.leases, node, px->opt.election_timeout_ns,
                                                 t->now, t->now);
    }
    paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_ROLE});
    stream_all(t);
    if (MUTANT(serve_before_barrier)) {
        px->serving = true;
        px->chain = px->last_valid;
        paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_SERVING});
    }
    leader_advance(t);
}

/* Checks that the entry holds a valid configuration in which no replica changes its node, because
 * leases are per node (P17). */
static bool config_proposable(const struct paxos *px, const struct paxos_entry *e)
{
    struct paxos_config next;
    if (!config_read(px, e, &next)) return false;
    for (int i = 0; i < next.count; i++) {
        uint16_t node = paxos_node_of(px, next.member[i].replica);
        if (node && node != next.member[i].node) return false;
    }
    return true;
}

/* Appends a DATA or CONFIG entry and sends it to the peers.
 *
 * The base of a DATA entry is the last valid entry below it. That is the leader's previous
 * proposal, because its own proposals are all valid if they are chosen in this order (P7). The base
 * of a CONFIG entry is the current configuration, and nothing is proposed after it until it is
 * chosen (P13, P14). */
void leader_propose(struct step_ctx *t, const struct paxos_event *ev)
{
    struct paxos *px = t->px;
    bool config = ev->type == PAXOS_EV_RECONFIGURE;
    ASSERT(config ? paxos_can_reconfigure(px) : paxos_can_propose(px, ev->size));
    ASSERT((ev->size == 0) == (ev->value == NULL));
    bool reserved = log_window_reserve(t, px->last + 1);
    ASSERT(reserved); /* the caller has checked paxos_window_needed */

    struct paxos_entry e = {.position = px->last + 1,
                            .ballot = px->ballot,
                            .origin = px->ballot,
                            .base = config ? px->opt.config_id : px->chain,
                            .hash = ev->hash,
                            .size = ev->size,
                            .kind = config ? PAXOS_CONFIG : PAXOS_DATA,
                            .value = ev->value};
    if (config) {
        ASSERT(config_proposable(px, &e));
        px->config_at = e.position;
    } else {
        px->chain = (struct paxos_id){e.position, e.origin};
    }
    log_window_accept(t, &e, px->chosen);
    log_window_at(px, e.position)->read_seq = ev->seq;
    px->streamed = px->last;
    stream_all(t);
    if (MUTANT(own_vote_early)) leader_advance(t);
}

/* Returns the highest position up to which the leader's own log is durable at this ballot. */
static uint64_t own_match(const struct paxos *px)
{
    uint64_t p = px->streamed;
    if (MUTANT(own_vote_early)) return p;
    while (p > px->chosen && log_window_at(px, p)->lsn > px->synced) p--;
    return p;
}

/* An adopted no-op may have been the barrier of a leader that served. Its entries above it would
 * still be valid if a later leader adopted them, although this one has answered reads without them.
 * Only a no-op of this ballot rules that out (P7). */
static void barrier_reached(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (log_window_entry(px, px->barrier)->origin != px->ballot && !MUTANT(adopted_barrier)) {
        barrier_place(t);
        px->streamed = px->last;
        return stream_all(t);
    }
    px->serving = true;
    px->chain = px->last_valid;
    paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_SERVING});
}

/* Sends COMMIT when no further ACCEPT will carry the chosen position. Followers need it promptly to
 * serve reads and to free memory. */
static void broadcast_chosen(struct step_ctx *t)
{
    struct paxos *px = t->px;
    for (int i = 0; i < px->opt.config.count; i++)
        if (i != px->self && !px->peer[i].paused)
            paxos_send(t, px->opt.config.member[i].replica, 0,
                       (struct paxos_message){
                           .type = PAXOS_COMMIT, .ballot = px->ballot, .chosen = px->chosen});
}

/* Called when a configuration that this leader proposed has been chosen and is in force. Removed
 * members have already been notified. `adopted` is true if the entry came from an earlier
 * ballot. */
static void leader_reconfigured(struct step_ctx *t, bool adopted)
{
    struct paxos *px = t->px;
    ASSERT(px->config_switched && px->chosen == px->streamed);
    px->config_switched = false;
    broadcast_chosen(t);
    if (!paxos_is_voter(px)) {
        election_step_down(t, true);
        config_remind(t, px->remind_wait);
        return;
    }
    if (adopted && !MUTANT(skip_phase1)) {
        /* Another replica may lead, or have led, the new configuration at a lower ballot, so run
         * phase 1 with its members. */
        election_step_down(t, false);
        election_prepare(t);
        return;
    }
    if (adopted) adopt_all(t), stream_all(t);
    /* The entry originated at this ballot, so no lower ballot can have led the new configuration
     * (P15), and the leadership continues. The quorum check and any read round start again, because
     * support from the old members does not count for the new ones. */
    px->leader_since = px->quorum_at = px->checked_at = t->now;
    if (px->read.round_open) px->read.round_open = false, read_start(t);
    log_window_trim(t);
    election_transfer_ready(t);
}

/* Advances the chosen position to the highest one that is durable at a quorum. */
void leader_advance(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_LEADER) return;

    uint64_t match[PAXOS_MEMBERS_MAX];
    for (int i = 0; i < px->opt.config.count; i++)
        match[i] = i == px->self ? own_match(px) : px->peer[i].match;
    uint64_t chosen =
        paxos_quorum_value(&px->opt.config, match, paxos_quorum_accept(&px->opt.config));
    if (chosen <= px->chosen) return;

    ASSERT(chosen <= px->streamed);
    px->busy_at = px->quorum_at = t->now;
    bool adopted = px->config_at && log_window_entry(px, px->config_at)->origin != px->ballot;
    uint64_t read_seq = 0;
    while (px->chosen < chosen) {
        read_seq = u64_max(read_seq, log_window_at(px, px->chosen + 1)->read_seq);
        log_window_choose(t);
    }
    read_confirm(t, read_seq, chosen);
    if (px->config_switched) {
        leader_reconfigured(t, adopted);
        return;
    }
    if (!px->serving && px->chosen >= px->barrier) barrier_reached(t);
    log_window_trim(t);
    if (px->chosen == px->streamed) broadcast_chosen(t);
    election_transfer_ready(t);
}

void leader_on_accepted(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    /* A member may have entries beyond an adopted CONFIG entry, which this leader has not
     * proposed. */
    uint64_t position = m->position;
    if (px->config_at && position > px->config_at && m->chosen >= px->config_at)
        position = px->config_at;
    if (px->role != PAXOS_LEADER || m->ballot != px->ballot || position > px->streamed ||
        !history_matches(px, m->chosen, m->seq)) {
        px->stats.stale += 1;
        return;
    }
    int i = paxos_member_of(px, m->from);
    struct paxos_peer *peer = &px->peer[i];
    if (position > peer->match) {
        peer->match = position;
        peer->resend_wait = wait_min(px, i);
        peer->resend_at = t->now + peer->resend_wait;
    }
    if (m->chosen > peer->chosen) peer->chosen = m->chosen;
    if (peer->next <= peer->match) peer->next = peer->match + 1;
    peer->mark = m->mark;
    peer->marked = peer->live = true;
    /* Resume a paused peer once it has acknowledged everything that was sent to it. Entries from
     * disk must start at its chosen position, because it ignores a LEARN that starts later. */
    uint64_t has = peer->match < px->floor && m->chosen < peer->match ? m->chosen : peer->match;
    if (peer->match == px->streamed)
        peer->paused = false;
    else if (peer->paused && peer->match + 1 >= peer->next)
        catchup_on_gap(t, i, has + 1);
    leader_advance(t);
    if (px->role != PAXOS_LEADER) return;
    election_transfer_ready(t);
    log_window_trim(t);
}

/* ---- follower ---- */

/* Handles a chosen position reported by the leader of `followed_ballot`. Only entries accepted at
 * that same ballot become chosen, because an entry of another ballot at the same position may have
 * a different value (P6). */
void follower_commit(struct step_ctx *t, uint64_t chosen)
{
    struct paxos *px = t->px;
    ASSERT(px->streamed <= px->last);
    if (px->known_chosen < chosen) px->known_chosen = chosen;
    if (px->leader_chosen < chosen) px->leader_chosen = chosen;
    if (px->role == PAXOS_LEADER || px->installing || px->forked) return;
    uint64_t limit = MUTANT(commit_own_value) ? px->last : px->streamed;
    if (px->chosen < chosen && px->chosen < limit) px->busy_at = t->now;
    while (px->chosen < chosen && px->chosen < limit) {
        if (!history_continues_with(px, log_window_entry(px, px->chosen + 1)))
            return history_on_foreign_entry(t, paxos_ballot_replica(px->followed_ballot));
        log_window_choose(t);
    }
}

static void truncate_suffix(struct step_ctx *t, uint64_t above)
{
    struct paxos *px = t->px;
    for (uint64_t p = above + 1; p <= px->last; p++) {
        struct paxos_cell *s = log_window_at(px, p);
        px->inflight_bytes -= s->entry.size;
        log_window_release(t, s->entry.value);
        s->entry = (struct paxos_entry){0};
    }
    px->last = above;
}

static void accept_next(struct step_ctx *t, struct paxos_entry *e, uint64_t chosen)
{
    struct paxos *px = t->px;
    uint64_t position = e->position;
    ASSERT(e->ballot == px->followed_ballot);
    ASSERT(position == px->streamed + 1);

    log_window_accept(t, e, px->chosen);
    px->streamed = position;
    if (MUTANT(truncate_suffix)) truncate_suffix(t, position);
    follower_commit(t, chosen);
}

/* An entry on top of another history comes from a deposed leader, unless that history is chosen. */
static bool may_accept(struct step_ctx *t, const struct paxos_entry *e)
{
    struct paxos *px = t->px;
    uint16_t leader = paxos_ballot_replica(e->ballot);
    if (px->forked || paxos_shuns(px, leader)) return false;
    if (history_continues_with(px, e)) return true;
    if (px->leader_chosen >= px->chosen) history_on_foreign_entry(t, leader);
    return false;
}

/* Accepts the pending entries, which arrived out of order, as far as they are now contiguous. */
void follower_accept_pending(struct step_ctx *t)
{
    struct paxos *px = t->px;
    while (px->streamed < px->floor + px->capacity) {
        struct paxos_cell *s = log_window_at(px, px->streamed + 1);
        if (s->pending.position == 0 || s->pending.ballot != px->followed_ballot ||
            px->promised != px->followed_ballot || !may_accept(t, &s->pending))
            return;
        struct paxos_entry e = s->pending;
        s->pending = (struct paxos_entry){0};
        accept_next(t, &e, px->leader_chosen);
    }
}

static void accept_entry(struct step_ctx *t, struct paxos_entry *e, uint64_t chosen)
{
    struct paxos *px = t->px;
    if (e->position <= px->streamed || e->position > log_window_limit(px) || !may_accept(t, e) ||
        !log_window_reserve(t, e->position))
        return;
    if (MUTANT(gap_accept) && e->position <= px->last + 1) px->streamed = e->position - 1;
    if (e->position == px->streamed + 1)
        accept_next(t, e, chosen);
    else
        log_window_set_pending(t, e);
}

/* Starts or continues following the sender's ballot. Returns false if the message is malformed or
 * its ballot is below the promise.
 *
 * No lease check is needed. The sender is a leader, so a quorum has promised its ballot. An older
 * leader's lease also needs a quorum; the two quorums share a member, and that member promised only
 * after its grant had expired or been released (P8). */
static bool follow_ballot(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (paxos_ballot_replica(m->ballot) != m->from) {
        px->stats.malformed += 1;
        return false;
    }
    if (m->ballot < px->promised && !MUTANT(accept_below_promise)) {
        paxos_send(t, m->from, paxos_reply_lsn(px),
                   (struct paxos_message){.type = PAXOS_NACK,
                                          .ballot = m->ballot,
                                          .promised = px->promised,
                                          .position = px->chosen,
                                          .chosen = px->chosen});
        return false;
    }
    if (m->ballot > px->promised) {
        if (px->role != PAXOS_FOLLOWER) election_step_down(t, false);
        election_promise(t, m->ballot);
    }
    if (m->ballot >= px->promised) election_follow(t, m, m->ballot);
    if (px->followed_ballot != m->ballot) {
        log_window_clear_pending(t);
        px->followed_ballot = m->ballot;
        px->leader_chosen = 0;
        px->streamed = px->chosen;
        /* After a restart, the log may already hold entries of this ballot. */
        while (px->streamed < px->last &&
               log_window_entry(px, px->streamed + 1)->ballot == m->ballot)
            px->streamed += 1;
    }
    return true;
}

/* Handles ACCEPT (phase 2a). All its entries must have the message's ballot. They are accepted
 * strictly in order, so that one position describes this replica's progress (P5). */
void follower_on_accept(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    bool valid = m->entry_count == 0 || m->entries[0].position == m->position + 1;
    for (uint32_t k = 0; k < m->entry_count; k++) valid &= m->entries[k].ballot == m->ballot;
    if (!valid) {
        px->stats.malformed += 1;
        return;
    }
    if (!follow_ballot(t, m) || !doubt_admits(t, m->ballot)) return;

    follower_commit(t, m->chosen);
    for (uint32_t k = 0; k < m->entry_count; k++) accept_entry(t, &m->entries[k], m->chosen);
    follower_accept_pending(t);
    if (paxos_shuns(px, m->from)) return;

    uint64_t end = m->position + m->entry_count;
    if (px->streamed >= end && (!(m->flags & PAXOS_F_MORE) || MUTANT(doubt_ends_early)))
        px->doubt_until = 0;
    struct paxos_message reply = {.type = PAXOS_ACCEPTED,
                                  .ballot = m->ballot,
                                  .position = px->streamed,
                                  .chosen = px->chosen,
                                  .mark = paxos_mark_for(px, m->from)};
    /* Do not report a gap that the snapshot being installed will fill. Do report a gap above the
     * chosen position, because no other replica may have that entry, and a leader that is not
     * serving yet sends no snapshot. */
    if (px->streamed < end && (!px->installing || px->streamed >= m->chosen)) {
        reply.type = PAXOS_NACK;
        reply.flags = PAXOS_F_GAP;
        reply.position = px->streamed + 1;
        reply.promised = px->promised;
    } else if (px->chosen > m->chosen) {
        reply.seq = history_digest(px);
    }
    paxos_send(t, m->from, paxos_reply_lsn(px), reply);
}

void follower_on_commit(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (paxos_ballot_replica(m->ballot) != m->from) {
        px->stats.malformed += 1;
        return;
    }
    if (m->ballot >= px->promised) election_follow(t, m, m->ballot);
    if (px->followed_ballot == m->ballot || MUTANT(commit_own_value)) follower_commit(t, m->chosen);
    catchup_note_chosen(t, m->from, m->chosen, px->followed_ballot != m->ballot);
}
