/* Notices that two replicas have different histories (docs/internals/paxos.md, P23). That takes a
 * voter that has forgotten accepted entries, so the other rules cannot prevent it. Each check uses
 * only chosen entries, and none can fail in a group whose disks are honest. */
#include "paxos/internal.h"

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

/* Once an entry of some ballot is chosen, no entry of a lower one can be valid above it. */
static bool is_contradicted(const struct paxos *px, struct paxos_id turn)
{
    return px->last_valid.position >= turn.position && px->last_valid.origin < turn.origin &&
           px->last_valid.origin && !MUTANT(ignore_turn);
}

bool history_is_foreign(const struct paxos *px, uint16_t replica)
{
    int i = paxos_member_of(px, replica);
    return i >= 0 && px->foreign[i] == replica;
}

/* Stops following and waiting for a replica that has another history. */
static void shun(struct step_ctx *t, uint16_t replica)
{
    struct paxos *px = t->px;
    int i = paxos_member_of(px, replica);
    if (i >= 0) px->foreign[i] = replica;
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
        shun(t, from);
}

/* Returns the sender's ballot if a majority has accepted an entry of it, and so shares its history.
 * Returns 0 otherwise. A leader of cluster version 27 sends no turn, and is believed. */
static paxos_ballot backed_ballot_of(const struct paxos_message *m)
{
    paxos_ballot ballot = m->type == PAXOS_ACCEPT || m->type == PAXOS_COMMIT ? m->ballot
                          : m->flags & PAXOS_F_LEADER                        ? m->promised
                                                                             : 0;
    return !m->turn.origin || m->turn.origin == ballot ? ballot : 0;
}

bool history_admits(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    paxos_ballot backed = backed_ballot_of(m);
    bool contradicts = is_contradicted(px, m->turn);
    if (backed && contradicts) return history_halt(t), false;
    if (backed) {
        px->backed_ballot = u64_max(px->backed_ballot, backed);
        px->foreign[paxos_member_of(px, m->from)] = 0;
    }
    if (contradicts && !history_is_foreign(px, m->from)) shun(t, m->from);
    /* The sender must find the difference too. It therefore gets entries, and a higher ballot. */
    if (paxos_message_requests_entries(m) || !history_is_foreign(px, m->from)) return true;
    px->highest_seen = u64_max(px->highest_seen, u64_max(m->turn.origin, m->promised));
    if (px->role == PAXOS_LEADER && px->ballot < px->highest_seen) {
        election_step_down(t, false);
        election_prepare(t);
    }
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
