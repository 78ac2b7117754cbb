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
bool history_contradicts(const struct paxos *px, struct paxos_id turn)
{
    return px->last_valid.position >= turn.position && px->last_valid.origin < turn.origin &&
           px->last_valid.origin && !MUTANT(ignore_turn);
}

/* Both histories may have acknowledged writes, and the one that has a leader continues. Its next
 * ballot is above the sender's, so that the sender follows it, and finds the difference too. */
void history_on_conflict(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    if (m->type == PAXOS_ACCEPT || m->type == PAXOS_COMMIT || m->flags & PAXOS_F_LEADER)
        return history_halt(t);
    px->highest_seen = u64_max(px->highest_seen, u64_max(m->turn.origin, m->promised));
    if (px->role != PAXOS_LEADER || px->ballot >= px->highest_seen) return;
    election_step_down(t, false);
    election_prepare(t);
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
