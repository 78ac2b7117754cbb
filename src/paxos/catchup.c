/* Catch-up for followers that missed entries, through lost messages or downtime.
 *
 * For each peer the leader tracks the acknowledged position (`match`) and the next one to send
 * (`next`), as in Raft (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 10.2). A
 * peer reports where its gap begins. If the in-memory log window reaches back that far, the leader
 * sends the chosen entries as LEARN and the rest as ACCEPT, in one step so that nothing is
 * interleaved, and resumes streaming. Otherwise the caller reads the entries from disk
 * (PAXOS_FX_SERVE_FETCH) until the rest of the gap is within the window. */
#include "paxos/internal.h"

/* ---- sending missing entries ---- */

static void learn_from_window(struct step_ctx *t, int i, uint64_t from)
{
    struct paxos *px = t->px;
    struct paxos_entry entries[PAXOS_ENTRIES_MAX];
    while (from <= px->chosen) {
        struct paxos_message m = {.type = PAXOS_LEARN,
                                  .flags = PAXOS_F_STREAM,
                                  .ballot = px->ballot,
                                  .chosen = px->chosen,
                                  .position = from - 1,
                                  .entries = entries};
        uint64_t bytes = 0;
        while (from <= px->chosen && m.entry_count < PAXOS_ENTRIES_MAX && bytes < (1u << 20)) {
            entries[m.entry_count] = *log_window_entry(px, from++);
            bytes += entries[m.entry_count++].size;
        }
        paxos_send(t, px->opt.config.member[i].replica, 0, m);
    }
}

static void serve_fetch(struct step_ctx *t, uint16_t to, uint64_t from)
{
    struct paxos *px = t->px;
    ASSERT(from <= px->chosen);
    px->stats.can_fetch += 1;
    paxos_emit(t,
               (struct paxos_effect){
                   .type = PAXOS_FX_SERVE_FETCH, .to = to, .position = from, .chosen = px->chosen});
}

/* Repairs peer i, which lacks all entries from position `missing` on. */
void catchup_on_gap(struct step_ctx *t, int i, uint64_t missing)
{
    struct paxos *px = t->px;
    struct paxos_peer *peer = &px->peer[i];
    ASSERT(px->role == PAXOS_LEADER && i != px->self);
    if (missing == 0 || missing > px->streamed + 1) {
        px->stats.malformed += 1;
        return;
    }
    peer->live = true;
    /* Every ACCEPT after a lost one triggers a report of the same gap. Repair it only once per
     * resend interval. */
    if (missing == peer->repaired && t->now < peer->resend_at) return;
    peer->repaired = missing;
    peer->resend_at = t->now + peer->resend_wait;
    if (missing <= px->floor) {
        peer->paused = true;
        serve_fetch(t, px->opt.config.member[i].replica, missing);
        return;
    }
    px->stats.repairs += 1;
    peer->paused = false;
    if (missing <= px->chosen) learn_from_window(t, i, missing);
    peer->next = missing > px->chosen ? missing : px->chosen + 1;
    if (peer->next <= px->streamed) {
        leader_stream(t, i);
    } else {
        paxos_send(t, px->opt.config.member[i].replica, 0,
                   (struct paxos_message){.type = PAXOS_ACCEPT,
                                          .ballot = px->ballot,
                                          .position = px->streamed,
                                          .chosen = px->chosen});
    }
}

/* Handles FETCH, which any replica may send to any other. A leader treats a member's FETCH as a gap
 * report, so that streaming resumes; in all other cases the entries are read from disk. */
void catchup_on_fetch(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (m->position == 0)
        px->stats.malformed += 1;
    else if (px->role == PAXOS_LEADER && paxos_member_of(px, m->from) >= 0)
        catchup_on_gap(t, paxos_member_of(px, m->from), m->position);
    else if (m->position <= px->chosen)
        serve_fetch(t, m->from, m->position);
}

/* ---- requesting missing entries ---- */

static void fetch(struct step_ctx *t, uint16_t from, uint64_t position)
{
    struct paxos *px = t->px;
    px->fetch_from = from;
    px->fetch_at = t->now + distance_resend_wait(px, from);
    paxos_send(
        t, from, 0,
        (struct paxos_message){.type = PAXOS_FETCH, .position = position, .chosen = px->chosen});
}

/* Records that replica `from` has chosen entries up to `chosen`. If this replica lacks some,
 * fetches them immediately if `at_once` is set, or else after a delay in which they may arrive
 * anyway. */
void catchup_note_chosen(struct step_ctx *t, uint16_t from, uint64_t chosen, bool at_once)
{
    struct paxos *px = t->px;
    if (paxos_shuns(px, from)) return;
    if (chosen > px->known_chosen) px->known_chosen = chosen;
    if (chosen <= px->chosen || px->role == PAXOS_LEADER) return;
    if (px->installing) { /* the snapshot must be installed first */
        px->fetch_from = from;
        return;
    }
    /* already requested */
    if (px->fetch_at && t->now < px->fetch_at && px->fetch_from == from) return;
    if (at_once) {
        fetch(t, from, px->chosen + 1);
    } else {
        px->fetch_from = from;
        px->fetch_at = t->now + px->opt.election_timeout_ns / 8;
    }
}

/* Reports that this replica has caught up, by sending FETCH for the position after its last
 * entry. */
static void report_caught_up(struct step_ctx *t, uint16_t from)
{
    struct paxos *px = t->px;
    paxos_send(t, from, 0,
               (struct paxos_message){
                   .type = PAXOS_FETCH, .position = px->streamed + 1, .chosen = px->chosen});
}

/* Handles LEARN. The sender knows that the entries are chosen, so they replace any entries accepted
 * at their positions, at any ballot (P10). Each log record marks its own entry as chosen, so that
 * recovery does not mistake an entry with a low ballot for a mere vote. */
void catchup_on_learn(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (m->entry_count == 0 && m->chosen <= px->chosen) {
        /* acknowledge the reminder, so that the sender stops (P18) */
        report_caught_up(t, m->from);
        return;
    }
    if (px->role == PAXOS_LEADER) return; /* a leader will choose the missing entries itself */
    if (m->entry_count && m->entries[m->entry_count - 1].position > m->chosen) {
        px->stats.malformed += 1;
        return;
    }
    if (m->entry_count == 0) catchup_note_chosen(t, m->from, m->chosen, true);
    uint64_t before = px->chosen;
    for (uint32_t k = 0; k < m->entry_count && !px->installing; k++) {
        struct paxos_entry *e = &m->entries[k];
        if (e->position != px->chosen + 1) continue;
        if (!history_continues_with(px, e)) return history_on_foreign_entry(t, m->from);
        bool has_room = log_window_reserve(t, e->position);
        ASSERT(has_room); /* all earlier entries are chosen, so they can leave the window */
        log_window_accept(t, e, e->position);
        log_window_choose(t);
        px->stats.learned += 1;
    }
    if (m->chosen > px->known_chosen) px->known_chosen = m->chosen;
    follower_accept_pending(t);
    if (px->chosen >= px->known_chosen) px->fetch_at = 0;

    bool stream = m->flags & PAXOS_F_STREAM;
    if (px->chosen < m->chosen && stream) {
        catchup_note_chosen(t, m->from, m->chosen, false);
    } else if (px->chosen < m->chosen) {
        if (px->chosen > before) fetch(t, m->from, px->chosen + 1);
    } else if (m->from == px->leader && !stream) {
        report_caught_up(t, m->from);
    }
    /* A candidate that was rejected for being behind may campaign again now. */
    if (px->role == PAXOS_FOLLOWER && px->leader == 0 && px->chosen >= px->known_chosen &&
        px->chosen > before && px->attempts)
        px->campaign_at = t->now;
}

/* ---- timers ---- */

static bool lags(const struct paxos *px, const struct paxos_peer *peer)
{
    return peer->match < px->streamed || peer->chosen < px->chosen;
}

/* Sends an empty ACCEPT to each lagging peer, which replies with its position or the start of its
 * gap. Entries are never resent on a timeout alone, and nothing is sent to an unreachable node. */
static void probe_peers(struct step_ctx *t)
{
    struct paxos *px = t->px;
    uint64_t timeout = px->opt.election_timeout_ns;
    for (int i = 0; i < px->opt.config.count; i++) {
        struct paxos_peer *peer = &px->peer[i];
        if (i == px->self) continue;
        bool was = peer->live;
        peer->live = !lease_suspects(px->opt.leases, px->opt.config.member[i].node, timeout,
                                     px->leader_since, t->now);
        if (!peer->live) {
            peer->paused = true;
            /* check again later */
            if (t->now >= peer->resend_at) peer->resend_at = t->now + timeout;
        }
        if (peer->live && !was) {
            peer->resend_wait = distance_resend_wait(px, px->opt.config.member[i].replica);
            peer->resend_at = t->now;
        }
        if (!peer->live || !lags(px, peer) || t->now < peer->resend_at) continue;

        peer->repaired = 0;
        if (peer->resend_wait < timeout) peer->resend_wait *= 2;
        peer->resend_at = t->now + peer->resend_wait;
        paxos_send(t, px->opt.config.member[i].replica, 0,
                   (struct paxos_message){.type = PAXOS_ACCEPT,
                                          .ballot = px->ballot,
                                          .position = px->streamed,
                                          .chosen = px->chosen});
    }
}

static bool can_fetch(const struct paxos *px)
{
    return !px->installing && (px->leader || px->fetch_from);
}

void catchup_tick(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (px->role == PAXOS_LEADER)
        probe_peers(t);
    else if (px->fetch_at && t->now >= px->fetch_at && px->known_chosen > px->chosen &&
             can_fetch(px))
        fetch(t, px->leader ? px->leader : px->fetch_from, px->chosen + 1);

    /* Once the group is idle, write the chosen position as a hint for recovery. In a busy group,
     * each entry's record carries the hint. */
    if (px->chosen_hint < px->chosen && px->chosen == px->last &&
        t->now - px->busy_at >= px->opt.election_timeout_ns / 4) {
        px->chosen_hint = px->chosen;
        paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_APPEND_CHOSEN, .chosen = px->chosen});
    }
}

uint64_t catchup_deadline(const struct paxos *px)
{
    uint64_t at = UINT64_MAX;
    if (px->chosen_hint < px->chosen && px->chosen == px->last)
        at = px->busy_at + px->opt.election_timeout_ns / 4;
    if (px->role != PAXOS_LEADER) {
        if (px->fetch_at && px->known_chosen > px->chosen && can_fetch(px) && px->fetch_at < at)
            at = px->fetch_at;
        return at;
    }
    for (int i = 0; i < px->opt.config.count; i++) {
        const struct paxos_peer *peer = &px->peer[i];
        if (i != px->self && lags(px, peer) && peer->resend_at < at) at = peer->resend_at;
    }
    return at;
}
