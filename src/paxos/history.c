/* Notices that two replicas have different histories (docs/internals/paxos.md, P23). That takes a
 * voter that has forgotten accepted entries, so the other rules cannot prevent it. Each check uses
 * only chosen entries, and none can fail in a group whose disks are honest. */
#include "paxos/internal.h"

/* A history counts as served for this many election timeouts after it has lost its leader. */
constexpr uint64_t LEADERLESS_TIMEOUTS_MAX = 8;

static bool same_id(struct paxos_id a, struct paxos_id b)
{
    return a.position == b.position && a.origin == b.origin;
}

static uint64_t digest_of(struct paxos_id last_valid)
{
    return hash_mix(last_valid.origin ^ hash_mix(last_valid.position)) | 1;
}

void history_halt(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (px->role != PAXOS_FOLLOWER) election_step_down(t, true);
    election_leaderless(t, 0);
    px->forked = true;
    paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_FORKED});
}

void history_note_chosen(struct paxos *px, struct paxos_id id)
{
    if (id.origin > px->turn.origin) px->turn = id;
}

void history_note_leader(struct step_ctx *t)
{
    struct paxos *px = t->px;
    bool is_led = px->leader && px->leader == paxos_ballot_replica(px->turn.origin) &&
                  px->turn.origin >= px->promised;
    if (is_led == (px->led_until == UINT64_MAX)) return;
    px->led_until = is_led ? UINT64_MAX : t->now;
    for (int i = 0; is_led && i < PAXOS_MEMBERS_MAX; i++) px->foreign[i].has_entry = false;
}

bool paxos_was_led(const struct paxos *px)
{
    return px->led_until;
}

void history_stamp(const struct step_ctx *t, struct paxos_message *m)
{
    const struct paxos *px = t->px;
    /* A former member may have a history that an unsafe recovery has given up. */
    if (!paxos_message_has_turn(m) || paxos_member_of(px, m->to) < 0) return;
    m->turn = px->turn;
    if (px->role == PAXOS_LEADER && t->now > px->busy_at + px->opt.election_timeout_ns &&
        read_contact_end(px) <= t->now && !MUTANT(lone_leader_is_believed))
        m->flags |= PAXOS_F_ALONE;
}

/* Once an entry of some ballot is chosen, no entry of a lower one can be valid above it. */
static bool is_contradicted(const struct paxos *px, struct paxos_id turn)
{
    return px->last_valid.position >= turn.position && px->last_valid.origin < turn.origin &&
           px->last_valid.origin && !MUTANT(ignore_turn);
}

/* A replica that has chosen the position of a configuration has that one, or a later one. Only a
 * crash during an installation restores a position without it, and leaves no turn. */
static bool differs(const struct paxos *px, const struct paxos_message *m)
{
    uint64_t own = px->opt.config_id.position;
    if (!m->turn.origin || !px->turn.origin) return false;
    if (m->config < own ? m->chosen >= own : m->config > own && px->chosen >= m->config)
        return true;
    return is_contradicted(px, m->turn);
}

static int foreign_index(const struct paxos *px, uint16_t replica)
{
    for (int i = 0; i < PAXOS_MEMBERS_MAX; i++)
        if (px->foreign[i].replica == replica) return i;
    return -1;
}

bool paxos_shuns(const struct paxos *px, uint16_t replica)
{
    return replica && foreign_index(px, replica) >= 0;
}

/* A later turn hides a difference until the leader has raised its ballot above that turn's. A
 * leader of cluster version 27 sends no turn, so only a chosen entry of its ballot is a proof. */
bool paxos_shares_history(const struct paxos *px, paxos_ballot ballot)
{
    return !px->forked && px->backed_ballot == ballot &&
           (px->turn.origin == ballot ||
            (px->turn.origin < ballot && px->compared_ballot == ballot));
}

/* Stops following and waiting for a replica that has another history. */
static void shun(struct step_ctx *t, uint16_t replica, bool has_entry)
{
    struct paxos *px = t->px;
    int i = foreign_index(px, paxos_shuns(px, replica) ? replica : 0);
    px->foreign[i < 0 ? replica % PAXOS_MEMBERS_MAX : i] =
        (struct paxos_foreign){replica, has_entry};
    px->known_chosen =
        u64_max(px->chosen, u64_max(px->last_valid.position, px->opt.config_id.position));
    px->fetch_at = 0;
    if (paxos_ballot_replica(px->promised) == replica) px->released = px->promised;
    if (px->role != PAXOS_FOLLOWER || px->leader != replica) return;
    log_window_clear_pending(t);
    election_leaderless(t, paxos_random(t, px->opt.election_timeout_ns));
}

/* Both histories may have acknowledged writes, and the one that has a majority continues. */
void history_on_foreign_entry(struct step_ctx *t, uint16_t from)
{
    struct paxos *px = t->px;
    if (from == paxos_ballot_replica(px->backed_ballot) && px->backed_ballot >= px->promised)
        history_halt(t);
    else
        shun(t, from, true);
}

/* Returns the sender's ballot if a majority has accepted an entry of it and still follows it.
 * Returns 0 otherwise. A member of cluster version 27 sends no turn, and is believed. */
static paxos_ballot backed_ballot_of(const struct paxos *px, const struct paxos_message *m)
{
    paxos_ballot ballot = m->type == PAXOS_ACCEPT || m->type == PAXOS_COMMIT ? m->ballot
                          : m->flags & PAXOS_F_LEADER                        ? m->promised
                                                                             : 0;
    if (m->flags & PAXOS_F_ALONE) return 0;
    if (!m->turn.origin) return paxos_member_of(px, m->from) >= 0 ? ballot : 0;
    return m->turn.origin == ballot ? ballot : 0;
}

/* Both histories can have a majority if their members differ. The older configuration then
 * continues, because the later one would have ended it if it had not been lost. */
static bool prevails_over(const struct step_ctx *t, const struct paxos_message *m)
{
    const struct paxos *px = t->px;
    uint64_t grace = LEADERLESS_TIMEOUTS_MAX * px->opt.election_timeout_ns;
    return m->config > px->opt.config_id.position && px->led_until &&
           t->now - u64_min(t->now, px->led_until) < grace;
}

/* A replica is shunned only while its messages give a reason. They do not repeat a foreign entry,
 * so that reason lasts until this replica's history gets a leader. */
static bool clears_sender(const struct paxos *px, const struct paxos_message *m, bool has_entry)
{
    if (MUTANT(shun_for_good)) return false;
    if (m->type == PAXOS_ACCEPTED)
        return px->role == PAXOS_LEADER && m->ballot == px->ballot && m->position <= px->streamed &&
               history_matches(px, m->chosen, m->seq);
    return m->turn.origin && !has_entry;
}

/* The sender must find the difference too. A member gets a higher ballot for that. Any other
 * replica gets nothing from this history's leader, and is therefore notified. */
static void answer_foreign(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (paxos_member_of(px, m->from) < 0) {
        if (px->led_until == UINT64_MAX && m->turn.origin && m->type != PAXOS_NACK)
            election_reject(t, m, PAXOS_F_FOREIGN);
        return;
    }
    px->highest_seen = u64_max(px->highest_seen, u64_max(m->turn.origin, m->promised));
    if (px->role == PAXOS_LEADER && px->ballot < px->highest_seen) {
        election_step_down(t, false);
        election_prepare(t);
    }
}

bool history_admits(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    bool yields = !prevails_over(t, m), is_other = differs(px, m);
    bool is_notified = m->type == PAXOS_NACK && m->flags & PAXOS_F_FOREIGN;
    paxos_ballot backed = yields ? backed_ballot_of(px, m) : 0;
    if ((backed && is_other) || (yields && is_notified)) return history_halt(t), false;
    px->backed_ballot = u64_max(px->backed_ballot, backed);
    if (m->turn.origin) px->compared_ballot = u64_max(px->compared_ballot, backed);
    int i = foreign_index(px, m->from);
    if (i < 0 && (is_other || is_notified))
        shun(t, m->from, false);
    else if (i >= 0 && !is_other && (backed || clears_sender(px, m, px->foreign[i].has_entry)))
        px->foreign[i] = (struct paxos_foreign){};
    if (paxos_message_requests_entries(m) || !paxos_shuns(px, m->from)) return true;
    answer_foreign(t, m);
    return false;
}

/* A leader bases each proposal on the one before, so those that it gets chosen itself are valid. */
bool history_continues_with(const struct paxos *px, const struct paxos_entry *e)
{
    bool is_next = e->position == px->chosen + 1 && e->position > px->last_valid.position;
    if (!is_next || e->kind != PAXOS_DATA || e->ballot != e->origin || px->installing) return true;
    return same_id(e->base, px->last_valid) || MUTANT(skip_foreign_entry);
}

uint64_t history_digest(const struct paxos *px)
{
    bool is_known = !px->installing && px->last_valid.position <= px->chosen;
    return is_known ? digest_of(px->last_valid) : 0;
}

bool history_matches(const struct paxos *px, uint64_t position, uint64_t digest)
{
    if (!digest || !history_digest(px) || position < px->chosen || position > px->streamed)
        return true;
    struct paxos_id last_valid = px->last_valid;
    for (uint64_t p = px->chosen + 1; p <= position; p++) {
        const struct paxos_entry *e = log_window_entry(px, p);
        if (e->kind == PAXOS_DATA && same_id(e->base, last_valid))
            last_valid = (struct paxos_id){e->position, e->origin};
    }
    return digest == digest_of(last_valid) || MUTANT(count_other_history);
}
