/* The public interface of the state machine: initialization, recovery, paxos_step, queries and
 * invariant checks. The protocol is in these files:
 *
 * - election.c: pre-vote, phase 1, stepping down and leadership transfer.
 * - accept.c: phase 2, for both the leader and the followers.
 * - catchup.c: repair of followers that missed entries.
 * - read.c: read confirmation rounds and the expiry of a group's lease.
 * - log_window.c: the in-memory log, and marking entries as chosen.
 * - history.c: noticing a history that differs from the group's.
 * - lease.c: lease grants between nodes.
 * - distance.c: the round-trip times by which timeouts grow.
 * - config.c: quorums and membership changes. */
#include "paxos/internal.h"

#include <string.h>

#define FORGOTTEN_ROUNDS_MAX 64 /* more elections than fit into a disk's write cache */

/* ---- shared helpers ---- */

void paxos_emit(struct step_ctx *t, struct paxos_effect fx)
{
    t->sink->emit(t->sink->ctx, &fx);
}

void paxos_send(struct step_ctx *t, uint16_t to, uint64_t after_lsn, struct paxos_message m)
{
    ASSERT(to != t->px->opt.replica && to != 0);
    m.from = t->px->opt.replica;
    m.to = to;
    m.config = t->px->opt.config_id.position;
    history_stamp(t, &m);
    if (t->px->forked) return;
    if (MUTANT(skip_sync_wait)) after_lsn = 0;
    paxos_emit(t, (struct paxos_effect){
                      .type = PAXOS_FX_SEND, .to = to, .after_lsn = after_lsn, .message = &m});
}

/* Returns a random number in [0, bound]. Each call advances the event's random bits, so two calls
 * in one step differ. */
uint64_t paxos_random(struct step_ctx *t, uint64_t bound)
{
    t->random = hash_mix(t->random + 0x9e3779b97f4a7c15u);
    return t->random % (bound + 1);
}

void paxos_append_promise(struct step_ctx *t, paxos_ballot ballot)
{
    struct paxos *px = t->px;
    ASSERT(ballot > px->promised);
    px->promised = ballot;
    if (px->highest_seen < ballot) px->highest_seen = ballot;
    px->promise_lsn = ++px->lsn;
    paxos_emit(t, (struct paxos_effect){
                      .type = PAXOS_FX_APPEND_PROMISE, .lsn = px->lsn, .promised = ballot});
}

uint64_t paxos_reply_lsn(const struct paxos *px)
{
    return px->lsn > px->synced ? px->lsn : 0;
}

/* ---- initialization ---- */

size_t paxos_size(void)
{
    return sizeof(struct paxos);
}

size_t paxos_cell_size(void)
{
    return sizeof(struct paxos_cell);
}

void paxos_init(struct paxos *px, const struct paxos_options *options, struct paxos_cell *window,
                uint32_t capacity)
{
    ASSERT(options->config.count >= 1 && options->config.count <= PAXOS_MEMBERS_MAX);
    ASSERT(options->inflight_entries_max >= 1 &&
           options->inflight_entries_max <= PAXOS_INFLIGHT_MAX);
    ASSERT(options->leases && options->election_timeout_ns >= 16);
    ASSERT(capacity >= 1 && (capacity & (capacity - 1)) == 0);

    memset(px, 0, sizeof *px);
    memset(window, 0, capacity * sizeof *window);
    px->opt = *options;
    px->window = window;
    px->capacity = capacity;
    px->campaign_at = UINT64_MAX;
    px->self = (int8_t)paxos_member_of(px, options->replica);
    /* that entry and all earlier ones are chosen */
    px->known_chosen = options->config_id.position;
}

uint32_t paxos_window_max(const struct paxos_options *options)
{
    uint32_t need = 2 * options->inflight_entries_max + 8, capacity = 8;
    while (capacity < need) capacity *= 2;
    return capacity;
}

static uint32_t capacity_for(const struct paxos *px, uint64_t top, uint32_t max)
{
    uint32_t capacity = px->capacity;
    while (capacity < max && top - px->floor > capacity) capacity *= 2;
    return capacity;
}

uint32_t paxos_window_needed(const struct paxos *px, const struct paxos_event *ev)
{
    uint64_t top = px->last + 1; /* space for a proposal or a new leader's barrier */
    if (ev && ev->type == PAXOS_EV_MESSAGE) {
        const struct paxos_message *m = ev->message;
        uint64_t base = m->type == PAXOS_ACCEPT && m->chosen > px->chosen ? m->chosen : px->chosen;
        for (uint32_t i = 0; i < m->entry_count && m->type != PAXOS_LEARN; i++) {
            uint64_t p = m->entries[i].position + 1;
            if (p > top && p <= base + px->opt.inflight_entries_max + 4) top = p;
        }
    }
    return capacity_for(px, top, paxos_window_max(&px->opt));
}

uint32_t paxos_window_min(const struct paxos *px)
{
    uint32_t capacity = 1;
    for (uint32_t i = 1; i <= px->capacity; i++) {
        const struct paxos_cell *s = log_window_at(px, px->floor + i);
        while ((s->entry.position || s->pending.position) && capacity < i) capacity *= 2;
    }
    return capacity;
}

struct paxos_cell *paxos_window_replace(struct paxos *px, struct paxos_cell *window,
                                        uint32_t capacity)
{
    ASSERT(capacity >= paxos_window_min(px) && (capacity & (capacity - 1)) == 0);
    struct paxos_cell *old = px->window;
    uint32_t both = capacity < px->capacity ? capacity : px->capacity;

    memset(window, 0, capacity * sizeof *window);
    for (uint32_t i = 1; i <= both; i++) {
        uint64_t p = px->floor + i;
        window[p & (capacity - 1)] = old[p & (px->capacity - 1)];
    }
    px->window = window;
    px->capacity = capacity;
    return old;
}

/* ---- recovery ---- */

void paxos_restore_applied(struct paxos *px, uint64_t position, struct paxos_id last_valid)
{
    ASSERT(!px->started && px->last == 0);
    px->floor = px->chosen = px->streamed = px->last = px->chosen_hint = position;
    px->known_chosen = u64_max(px->known_chosen, u64_max(position, last_valid.position));
    px->last_valid = last_valid;
    history_note_chosen(px, last_valid);
}

void paxos_restore_promise(struct paxos *px, paxos_ballot promised)
{
    ASSERT(!px->started);
    if (MUTANT(forget_promise)) return;
    if (promised > px->promised) px->promised = promised;
    /* A logged ballot of this replica may have been used, so it must never be used again (P3). */
    if (paxos_ballot_replica(promised) == px->opt.replica && promised > px->ballot)
        px->ballot = promised;
}

static void restore_emit(struct step_ctx *t)
{
    struct paxos *px = t->px;
    while (!px->installing && px->chosen < px->chosen_hint && px->chosen < px->last &&
           log_window_entry(px, px->chosen + 1))
        log_window_choose(t);
}

uint32_t paxos_restore_window_needed(const struct paxos *px, uint64_t position)
{
    uint64_t floor = px->chosen; /* emitting chosen entries frees their cells */
    while (!px->installing && floor < px->chosen_hint && floor < px->last &&
           log_window_entry(px, floor + 1))
        floor++;
    /* If the log returns newer entries before older ones, more than paxos_window_max entries may
     * have to wait. */
    return position <= floor ? px->capacity
                             : capacity_for(px, px->floor + (position - floor), 1u << 30);
}

void paxos_restore_entry(struct paxos *px, const struct paxos_entry *entry,
                         const struct paxos_sink *sink)
{
    struct paxos_config c;
    ASSERT(!px->started && entry_well_formed(entry));
    ASSERT(entry->kind != PAXOS_CONFIG || config_read(px, entry, &c));
    struct step_ctx t = {px, sink, 0, 0};
    /* Accepting an entry at a ballot implies a promise of that ballot (P2). */
    paxos_restore_promise(px, entry->ballot);
    if (entry->position - px->floor > px->capacity && entry->position > px->floor) restore_emit(&t);
    if (entry->position <= px->chosen) {
        log_window_release(&t, entry->value);
        return;
    }
    /* The log may have moved old entries behind newer ones, so a gap can be filled later.
     * paxos_start checks that none remains. */
    ASSERT(entry->position - px->floor <= px->capacity);

    struct paxos_cell *s = log_window_at(px, entry->position);
    if (s->entry.position) {
        px->inflight_bytes -= s->entry.size;
        log_window_release(&t, s->entry.value);
    }
    s->entry = *entry;
    s->lsn = 0;
    px->inflight_bytes += entry->size;
    if (entry->position > px->last) px->last = entry->position;
}

void paxos_restore_chosen(struct paxos *px, uint64_t chosen)
{
    ASSERT(!px->started);
    if (chosen > px->chosen_hint) px->chosen_hint = chosen;
}

void paxos_restore_emit(struct paxos *px, const struct paxos_sink *sink)
{
    ASSERT(!px->started);
    struct step_ctx t = {px, sink, 0, 0};
    restore_emit(&t);
}

void paxos_restore_installing(struct paxos *px)
{
    ASSERT(!px->started);
    px->installing = true;
}

/* Returns the time of the first campaign after startup. */
static uint64_t first_campaign(struct step_ctx *t)
{
    struct paxos *px = t->px;
    uint64_t timeout = px->opt.election_timeout_ns, rank = px->self < 0 ? 0 : (uint64_t)px->self;
    if (px->promised == 0 && px->last == 0) {
        /* A new group: the preferred replica goes first and the others are staggered after it, all
         * well within an election timeout. */
        bool first = px->opt.preferred ? px->opt.preferred == px->opt.replica : rank == 0;
        uint64_t wait =
            timeout / 4 + rank * timeout / 8 + (rank + 1) * paxos_quorum_rtt(px, t->now);
        return t->now + (first ? 0 : wait) + paxos_random(t, timeout / 32);
    }
    /* The last promise was to this replica itself, so no other leader or lease is known. */
    if (paxos_ballot_replica(px->promised) == px->opt.replica)
        return t->now + paxos_random(t, timeout / 8);
    return t->now + timeout + paxos_random(t, timeout);
}

void paxos_defer_campaign(struct paxos *px)
{
    px->defers_campaign = true;
}

void paxos_start(struct paxos *px, uint64_t now, uint64_t random, uint64_t lsn_base,
                 const struct paxos_sink *sink)
{
    ASSERT(!px->started);
    struct step_ctx t = {px, sink, now, random};
    restore_emit(&t);
    /* Entries are accepted without gaps, so a gap means that the log has lost records. That must
     * not be hidden. */
    for (uint64_t p = px->chosen + 1; p <= px->last; p++) ASSERT(log_window_entry(px, p));
    px->started = true;
    px->lsn = px->synced = lsn_base;
    px->chosen_hint = px->chosen;
    px->highest_seen = px->promised;
    px->leader_since = px->busy_at = now;

    px->config_switched = false;
    if (!paxos_is_voter(px)) config_remind(&t, px->opt.election_timeout_ns);
    bool is_quorum = paxos_is_sole_voter(px) && paxos_may_lead(px);
    if (is_quorum && !px->defers_campaign)
        election_prepare(&t);
    else
        px->campaign_at = is_quorum ? now : first_campaign(&t);
    paxos_check(px);
}

/* The replica may also have forgotten promises, so the next ballot leaves room for them. */
void paxos_doubt_log(struct paxos *px, uint64_t until)
{
    ASSERT(px->started);
    if (paxos_is_sole_voter(px)) return;
    px->doubt_until = until;
    px->highest_seen += paxos_ballot_make(FORGOTTEN_ROUNDS_MAX, 0);
}

bool paxos_doubts_log(const struct paxos *px, uint64_t now)
{
    return now < px->doubt_until;
}

void paxos_install_begin(struct paxos *px, const struct paxos_sink *sink)
{
    struct step_ctx t = {px, sink, 0, 0};
    ASSERT(px->started);
    if (px->role == PAXOS_LEADER) return;
    px->installing = true;
    px->fetch_at = 0;
    if (px->role != PAXOS_FOLLOWER) election_step_down(&t, px->role == PAXOS_CANDIDATE);
    paxos_check(px);
}

/* Skips ahead after a snapshot that includes all entries up to `position`. */
static void skip_to(struct step_ctx *t, uint64_t position, struct paxos_id last_valid)
{
    struct paxos *px = t->px;
    for (uint32_t i = 0; i < px->capacity; i++) {
        struct paxos_cell *s = &px->window[i];
        uint64_t p = s->entry.position ? s->entry.position : s->pending.position;
        if (p == 0 || p > position) continue;
        px->inflight_bytes -= s->entry.size;
        log_window_release(t, s->entry.value);
        log_window_release(t, s->pending.value);
        memset(s, 0, sizeof *s);
    }
    px->floor = px->chosen = position;
    px->last_valid = last_valid;
    history_note_chosen(px, last_valid);
    if (px->last < position) px->last = position;
    if (px->streamed < position) px->streamed = position;
    px->known_chosen = u64_max(px->known_chosen, u64_max(position, last_valid.position));
}

void paxos_installed(struct paxos *px, uint64_t position, struct paxos_id last_valid,
                     const struct paxos_config *config, struct paxos_id config_id,
                     const struct paxos_sink *sink)
{
    struct step_ctx t = {px, sink, 0, 0};
    ASSERT(px->started);
    if (px->role == PAXOS_LEADER) return;
    px->installing = false;
    memset(px->foreign, 0, sizeof px->foreign);
    /* Skip on an equal position too: after a crash during an installation, the position is restored
     * but last_valid is not. */
    if (position >= px->chosen) skip_to(&t, position, last_valid);
    if (config_id.position > px->opt.config_id.position) config_switch(&t, config, config_id);
    px->fetch_at = 1; /* fetch any missing entries on the next tick */
    paxos_check(px);
}

void paxos_deinit(struct paxos *px, const struct paxos_sink *sink)
{
    struct step_ctx t = {px, sink, 0, 0};
    log_window_clear_pending(&t);
    for (uint32_t i = 0; i < px->capacity; i++) {
        log_window_release(&t, px->window[i].entry.value);
        memset(&px->window[i], 0, sizeof px->window[i]);
    }
    px->started = false;
}

/* ---- paxos_step ---- */

/* Every message from a correct member passes these checks. Others are counted and dropped rather
 * than asserted, because they came from the network. */
static bool message_well_formed(const struct paxos *px, const struct paxos_message *m)
{
    if (m->from == 0 || m->from == px->opt.replica || m->to != px->opt.replica) return false;
    if (m->type >= PAXOS_MESSAGE_TYPES || m->entry_count > PAXOS_ENTRIES_MAX) return false;
    if (m->position >= UINT64_MAX / 2 || m->chosen >= UINT64_MAX / 2) return false;
    if (m->config >= UINT64_MAX / 2) return false;
    /* A round near the 48-bit limit would leave no higher ballot for the next candidate. */
    if (paxos_ballot_round(m->ballot) >> 47 || paxos_ballot_round(m->promised) >> 47) return false;
    if (paxos_ballot_round(m->turn.origin) >> 47) return false;
    bool carries = m->type == PAXOS_PROMISE || m->type == PAXOS_ACCEPT || m->type == PAXOS_LEARN;
    if (m->entry_count && !carries) return false;
    for (uint32_t i = 0; i < m->entry_count; i++) {
        if (!entry_well_formed(&m->entries[i]) || paxos_ballot_round(m->entries[i].ballot) >> 47)
            return false;
        if (i && m->entries[i].position != m->entries[i - 1].position + 1) return false;
        struct paxos_config c;
        if (m->entries[i].kind == PAXOS_CONFIG && !config_read(px, &m->entries[i], &c))
            return false;
    }
    return true;
}

/* Decides whether to process a message from a replica outside this replica's configuration, which
 * means that one of the two is behind (P16).
 *
 * If this replica may be the one behind, the sender is treated as a member, except that its votes
 * do not count. If the sender is behind, its requests are rejected with PAXOS_F_BEHIND, so that it
 * fetches entries and learns of its removal. FETCH, LEARN and RESIGNED are accepted from any
 * replica. */
static bool non_member_admitted(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    bool up_to_date = m->config >= px->opt.config_id.position, needs_reply = false;
    switch (m->type) {
    case PAXOS_FETCH:
    case PAXOS_LEARN:
    case PAXOS_RESIGNED: return true;
    case PAXOS_PREVOTE_OK:
    case PAXOS_PROMISE:
    case PAXOS_ACCEPTED:
    case PAXOS_CONFIRMED: up_to_date = false; break;
    case PAXOS_PREVOTE:
    case PAXOS_PREPARE:
    case PAXOS_ACCEPT:
    case PAXOS_CONFIRM: needs_reply = true; break;
    default: break;
    }
    if (up_to_date) return true;
    px->stats.stale += 1;
    if (needs_reply) election_reject(t, m, PAXOS_F_BEHIND);
    return false;
}

static void step_message(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;

    if (!history_admits(t, m)) return;
    if (paxos_member_of(px, m->from) < 0 && !non_member_admitted(t, m)) return;
    if (m->promised > px->highest_seen) px->highest_seen = m->promised;
    if (m->config > px->newest_config) px->newest_config = m->config;
    /* If the promised ballot, or a later ballot of the same replica, is released, then the promised
     * ballot is released. Reports about this replica's own ballots are ignored. */
    uint16_t holder = paxos_ballot_replica(px->promised);
    if (m->released >= px->promised && paxos_ballot_replica(m->released) == holder &&
        holder != px->opt.replica)
        px->released = px->promised;
    election_release_old_ballot(t, m);
    if (m->type == PAXOS_NACK || m->type == PAXOS_PREVOTE_OK) doubt_on_report(t, m);
    switch (m->type) {
    case PAXOS_PREVOTE: election_on_prevote(t, m); break;
    case PAXOS_PREVOTE_OK: election_on_prevote_ok(t, m); break;
    case PAXOS_PREPARE: election_on_prepare(t, m); break;
    case PAXOS_PROMISE: election_on_promise(t, m); break;
    case PAXOS_ACCEPT: follower_on_accept(t, m); break;
    case PAXOS_ACCEPTED: leader_on_accepted(t, m); break;
    case PAXOS_NACK: election_on_nack(t, m); break;
    case PAXOS_COMMIT: follower_on_commit(t, m); break;
    case PAXOS_FETCH: catchup_on_fetch(t, m); break;
    case PAXOS_LEARN: catchup_on_learn(t, m); break;
    case PAXOS_CONFIRM: read_on_confirm(t, m); break;
    case PAXOS_CONFIRMED: read_on_confirmed(t, m); break;
    case PAXOS_TIMEOUT_NOW: election_on_timeout_now(t, m); break;
    case PAXOS_RESIGNED: election_on_resigned(t, m); break;
    default: ASSERT(!"message_well_formed rejects unknown message types");
    }
    if (px->remind_wait) config_on_message(t, m);
    /* The entry that set the sender's configuration must be chosen, so fetch up to it. */
    if (m->config > px->opt.config_id.position) catchup_note_chosen(t, m->from, m->config, false);
}

static void step_event_message(struct step_ctx *t, const struct paxos_message *m)
{
    if (!message_well_formed(t->px, m))
        t->px->stats.malformed += 1;
    else if (!t->px->forked)
        step_message(t, m);
    /* Release the values that no handler took. */
    for (uint32_t i = 0; i < m->entry_count; i++) {
        log_window_release(t, m->entries[i].value);
        m->entries[i].value = NULL;
    }
}

static void step_tick(struct step_ctx *t)
{
    election_tick(t);
    catchup_tick(t);
    config_tick(t);
    read_tick(t);
    log_window_trim(t);
}

static void step_synced(struct step_ctx *t, uint64_t lsn)
{
    struct paxos *px = t->px;
    ASSERT(lsn <= px->lsn);
    if (lsn <= px->synced) return;
    px->synced = lsn;
    election_on_synced(t);
    leader_advance(t);
}

void paxos_step(struct paxos *px, const struct paxos_event *ev, const struct paxos_sink *sink)
{
    ASSERT(px->started);
    struct step_ctx t = {px, sink, ev->now, ev->random};
    if (px->forked && ev->type != PAXOS_EV_MESSAGE) return;
    switch (ev->type) {
    case PAXOS_EV_TICK: step_tick(&t); break;
    case PAXOS_EV_MESSAGE: step_event_message(&t, ev->message); break;
    case PAXOS_EV_SYNCED: step_synced(&t, ev->lsn); break;
    case PAXOS_EV_PROPOSE:
    case PAXOS_EV_RECONFIGURE: leader_propose(&t, ev); break;
    case PAXOS_EV_READ: read_request(&t, ev->seq); break;
    case PAXOS_EV_CAMPAIGN:
        if (px->role == PAXOS_FOLLOWER && paxos_may_campaign(px)) election_prevote(&t);
        break;
    case PAXOS_EV_TRANSFER: election_on_transfer(&t, ev->to); break;
    case PAXOS_EV_RESIGN:
        if (px->role == PAXOS_LEADER)
            election_step_down(&t, true);
        else if (px->role == PAXOS_FOLLOWER && px->ballot)
            election_send_resigned(&t, paxos_reply_lsn(px), px->ballot);
        break;
    case PAXOS_EV_FORKED: history_halt(&t); break;
    default: ASSERT(!"unknown event type");
    }
    if (!px->forked) config_update_role(&t);
    history_note_leader(&t);
}

/* ---- queries ---- */

enum paxos_role paxos_role(const struct paxos *px)
{
    return (enum paxos_role)px->role;
}

bool paxos_serving(const struct paxos *px)
{
    return px->role == PAXOS_LEADER && px->serving;
}

bool paxos_transferring(const struct paxos *px)
{
    return px->role == PAXOS_LEADER && px->transfer.to;
}

bool paxos_can_propose(const struct paxos *px, uint32_t size)
{
    if (!paxos_serving(px) || px->transfer.to) return false;
    if (px->config_at && !MUTANT(no_config_barrier)) return false; /* P14 */
    if (px->last == px->chosen) return true;                       /* one entry is always allowed */
    return px->last - px->chosen < px->opt.inflight_entries_max &&
           px->inflight_bytes + size <= px->opt.inflight_bytes_max;
}

bool paxos_can_reconfigure(const struct paxos *px)
{
    return paxos_serving(px) && !px->transfer.to && !px->config_at;
}

const struct paxos_config *paxos_config(const struct paxos *px)
{
    return &px->opt.config;
}

struct paxos_id paxos_config_id(const struct paxos *px)
{
    return px->opt.config_id;
}

bool paxos_installing(const struct paxos *px)
{
    return px->installing;
}

bool paxos_is_forked(const struct paxos *px)
{
    return px->forked;
}

uint64_t paxos_next_position(const struct paxos *px)
{
    return px->last + 1;
}

uint16_t paxos_leader(const struct paxos *px)
{
    return px->leader;
}

paxos_ballot paxos_promised(const struct paxos *px)
{
    return px->promised;
}

uint64_t paxos_known_chosen(const struct paxos *px)
{
    return px->known_chosen;
}

uint64_t paxos_unchosen_bytes(const struct paxos *px)
{
    return px->inflight_bytes;
}

uint64_t paxos_chosen(const struct paxos *px)
{
    return px->chosen;
}

uint64_t paxos_lease_end(const struct paxos *px)
{
    if (!paxos_serving(px)) return 0;
    if (px->transfer.lease_released && !MUTANT(lease_kept_on_transfer)) return 0;
    if (px->config_at && !MUTANT(lease_over_config)) return 0; /* P17 */
    return read_support_end(px);
}

uint64_t paxos_match(const struct paxos *px, uint16_t replica)
{
    int i = paxos_member_of(px, replica);
    if (i < 0 || px->role != PAXOS_LEADER) return 0;
    return px->peer[i].match;
}

uint64_t paxos_deadline(const struct paxos *px)
{
    if (px->forked) return UINT64_MAX;
    uint64_t at = election_deadline(px), other = catchup_deadline(px);
    if (other < at) at = other;
    other = read_deadline(px);
    if (other < at) at = other;
    return px->remind_at && px->remind_at < at ? px->remind_at : at;
}

bool paxos_is_quiescent(const struct paxos *px, uint64_t now)
{
    if (px->last > px->floor || px->remind_at || catchup_deadline(px) != UINT64_MAX) return false;
    if (px->role == PAXOS_LEADER)
        return px->serving && !px->transfer.to && !px->read.round_open &&
               read_contact_end(px) > now;
    /* The caller reports a node as unreachable only if it has received a heartbeat from it
     * before. */
    uint16_t node = px->leader ? paxos_node_of(px, px->leader) : 0;
    return px->role == PAXOS_FOLLOWER && node &&
           lease_peer_of(px->opt.leases, node)->heartbeat_at && election_deadline(px) > now;
}

const struct paxos_stats *paxos_stats(const struct paxos *px)
{
    return &px->stats;
}

/* ---- invariants ---- */

static void check_window(const struct paxos *px)
{
    uint64_t retained = 0, inflight = 0;
    for (uint64_t p = px->floor + 1; p <= px->floor + px->capacity; p++) {
        const struct paxos_cell *s = &px->window[p & (px->capacity - 1)];
        /* I1: no gaps up to `last`, and no entries after it */
        ASSERT(s->entry.position == (p <= px->last ? p : 0));
        ASSERT(s->pending.position == 0 || (s->pending.position == p && p > px->chosen));
        ASSERT(s->lsn <= px->lsn);
        if (p > px->last) continue;
        ASSERT(s->entry.ballot <= px->promised || p <= px->chosen || !px->started ||
               MUTANT(forget_promise)); /* I2: no unchosen entry is above the promise */
        /* I3: streamed entries have the followed ballot */
        if (p > px->chosen && p <= px->streamed)
            ASSERT(s->entry.ballot == px->followed_ballot || MUTANT(gap_accept));
        if (p <= px->chosen)
            retained += s->entry.size;
        else
            inflight += s->entry.size;
    }
    /* I4: the byte counts are exact */
    ASSERT(retained == px->retained_bytes && inflight == px->inflight_bytes);
}

static void check_config(const struct paxos *px)
{
    /* I9: `self` matches the configuration */
    ASSERT(px->self == paxos_member_of(px, px->opt.replica));
    /* I10: only eligible voters campaign or lead */
    ASSERT(px->role == PAXOS_FOLLOWER || paxos_may_campaign(px));
    ASSERT(px->role < PAXOS_CANDIDATE || paxos_may_lead(px));
    ASSERT(!px->installing || px->floor == px->chosen);
    if (!px->config_at) return;
    /* I11: proposals end at an unchosen CONFIG entry */
    ASSERT(px->role == PAXOS_LEADER && px->chosen < px->config_at);
    ASSERT(px->config_at == px->streamed || MUTANT(no_config_barrier));
    ASSERT(log_window_entry(px, px->config_at)->kind == PAXOS_CONFIG);
}

void paxos_check(const struct paxos *px)
{
    /* I5: the window's positions are ordered. */
    ASSERT(px->floor <= px->chosen && px->chosen <= px->streamed && px->streamed <= px->last);
    ASSERT(px->synced <= px->lsn && px->last_valid.position <= px->known_chosen);
    ASSERT(px->last - px->floor <= px->capacity);
    /* I6: only a leader retains chosen entries */
    ASSERT(px->role == PAXOS_LEADER || px->floor == px->chosen);
    ASSERT(!px->serving || px->role == PAXOS_LEADER);
    if (px->role == PAXOS_LEADER) {
        /* I7: a leader has promised its own ballot */
        ASSERT(px->promised == px->ballot && px->leader == px->opt.replica);
        ASSERT(px->followed_ballot == px->ballot && (px->streamed == px->last || px->config_at));
        /* I8: a leader serves exactly when its barrier is chosen */
        ASSERT(px->serving == (px->chosen >= px->barrier) || MUTANT(serve_before_barrier));
        for (int i = 0; i < px->opt.config.count; i++)
            ASSERT(i == px->self ||
                   (px->peer[i].match <= px->streamed && px->peer[i].next <= px->streamed + 1));
    }
    if (px->role == PAXOS_CANDIDATE) ASSERT(px->promised == px->ballot || MUTANT(reuse_ballot));
    check_config(px);
    check_window(px);
}
