#include "sim/checkers/batch_cases.h"

#include "sim/members.h"

static struct batch_notes *notes_of(struct member *m, const struct batch_view *batch)
{
    struct batch_notes *notes = &m->batch_notes[batch->id % SIM_BATCHES_MAX];
    if (notes->id != batch->id) *notes = (struct batch_notes){batch->id};
    return notes;
}

/* Adds 1 to the counter the first time that the condition holds for a batch. */
static void count_once(bool condition, bool *counted, uint64_t *counter)
{
    *counter += condition && !*counted;
    *counted |= condition;
}

/* ---- faults ---- */

void batch_cases_on_leader_lost(struct member *m, uint32_t group)
{
    struct sim *s = m->s;
    struct sim_cover *c = &s->result->cover;
    uint64_t *const counter[BATCH_STEPS] = {
        &c->batch_failover_lock,   &c->batch_failover_execute, &c->batch_failover_validate,
        &c->batch_failover_commit, &c->batch_failover_reply,   &c->paused_script_failover};
    struct batch_view batch[SIM_BATCHES_MAX];
    for (uint32_t host = 0; host < s->nodes; host++) {
        const struct member *coordinator = &s->member[host];
        if (coordinator->state != MEMBER_UP || world_dead(s->w, host)) continue;
        for (uint32_t i = txn_inspect_batches(coordinator->node, batch, SIM_BATCHES_MAX); i--;)
            *counter[batch[i].step] += (batch[i].groups & sim_group_bit(s, group)) != 0;
    }
}

void batch_cases_on_death(struct member *m)
{
    struct sim_cover *c = &m->s->result->cover;
    uint64_t *const counter[BATCH_STEPS] = {&c->batch_death_lock,     &c->batch_death_execute,
                                            &c->batch_death_validate, &c->batch_death_commit,
                                            &c->batch_death_reply,    &c->paused_script_death};
    struct batch_view batch[SIM_BATCHES_MAX];
    struct node_group_view v;
    memset(m->batch_notes, 0, sizeof m->batch_notes);
    if (!m->node) return;
    struct paused_script_counts scripts = txn_inspect_scripts(m->node);
    c->paused_scripts += scripts.runs;
    c->paused_script_waits += scripts.waits;
    c->paused_script_yields += scripts.yields;
    c->killed_scripts += scripts.killed;
    if (m->s->faults_ended) return;
    for (uint32_t i = txn_inspect_batches(m->node, batch, SIM_BATCHES_MAX); i--;)
        ++*counter[batch[i].step];
    for (uint32_t g = 0; g < m->s->groups; g++)
        if (member_group(m, g, &v) && v.serving) batch_cases_on_leader_lost(m, g);
}

/* ---- snapshots, splits and merges ---- */

static void count_meetings(struct member *m, const struct batch_view *batch)
{
    struct sim *s = m->s;
    struct sim_cover *c = &s->result->cover;
    struct batch_notes *notes = notes_of(m, batch);
    for (uint32_t g = 0; g < s->groups; g++) {
        const struct member *leader = &s->member[s->serving_host[g]];
        struct node_group_view v;
        if (!(batch->groups & sim_group_bit(s, g)) || leader->state != MEMBER_UP ||
            !member_group(leader, g, &v) || !v.serving)
            continue;
        count_once(v.frozen, &notes->met_snapshot, &c->batch_meets_snapshot);
        count_once(v.splitting, &notes->met_split, &c->batch_meets_split);
        count_once(v.merging, &notes->met_merge, &c->batch_meets_merge);
    }
}

void batch_cases_poll(struct sim *s)
{
    struct batch_view batch[SIM_BATCHES_MAX];
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP) continue;
        for (uint32_t i = txn_inspect_batches(m->node, batch, SIM_BATCHES_MAX); i--;)
            if (batch[i].step != BATCH_SCRIPT_PAUSED) count_meetings(m, &batch[i]);
    }
}

/* ---- events ---- */

/* Returns true if another node has an undecided batch in one of the same groups. */
static bool has_rival(const struct member *m, const struct batch_view *own)
{
    const struct sim *s = m->s;
    struct batch_view batch[SIM_BATCHES_MAX];
    for (const struct member *o = s->member; o < s->member + s->nodes; o++) {
        if (o == m || o->state != MEMBER_UP) continue;
        for (uint32_t i = txn_inspect_batches(o->node, batch, SIM_BATCHES_MAX); i--;)
            if (batch[i].groups & own->groups && batch[i].step < BATCH_REPLIED) return true;
    }
    return false;
}

/* The positions from 63 on share one bit. */
static uint64_t position_bit(uint32_t position)
{
    return 1ull << (position < 63 ? position : 63);
}

/* These cases count only if the other members commit. A head that is too large never has members,
 * so the first position that can be too large is 1. */
static void count_commit(struct sim_cover *c, const struct batch_notes *notes,
                         const struct batch_view *batch)
{
    uint64_t last = position_bit(batch->positions - 1);
    c->batches++;
    c->batches_of_reads += batch->unrelated_reads;
    c->batches_of_unrelated_writes += batch->unrelated_writes;
    c->batch_fails_first += notes->failed & 1;
    c->batch_fails_middle += (notes->failed & ~(last | 1)) != 0;
    c->batch_fails_last += (notes->failed & last) != 0;
    c->batch_large_first += (notes->too_large & 2) != 0;
    c->batch_large_middle += (notes->too_large & ~(last | 2)) != 0;
    c->batch_large_last += (notes->too_large & last) != 0;
    c->batch_long_member += notes->too_long;
    c->batch_undeclared_keys += notes->needs_key;
    c->batch_expired_key += notes->found_expired;
    c->batch_mixed_users += notes->mixed_users;
    c->batch_lost_reply_commits += notes->lost_reply;
}

static void note_member(struct sim_cover *c, struct batch_notes *notes,
                        const struct batch_event *event)
{
    if (!event->position) notes->head_user_id = event->user_id;
    notes->mixed_users |= event->user_id != notes->head_user_id;
    if (event->failed) notes->failed |= position_bit(event->position);
    notes->found_expired |= event->found_expired && event->position;
    if (!event->position) return;
    c->batch_member_tokens += event->has_token;
    c->batch_member_watches += event->has_watch;
    c->batch_member_failed_watches += event->watch_failed;
    c->batch_member_publishers += event->publishes;
}

void batch_cases_on_event(void *ctx, const struct batch_event *event)
{
    struct member *m = ctx;
    struct sim_cover *c = &m->s->result->cover;
    const struct batch_view *batch = &event->batch;
    if (world_dead(m->s->w, m->host)) return;
    struct batch_notes *notes = notes_of(m, batch);
    switch (event->type) {
    case BATCH_MEMBER_RAN: note_member(c, notes, event); break;
    case BATCH_MEMBER_NEEDS_KEY: notes->needs_key = true; break;
    case BATCH_MEMBER_TOO_LARGE: notes->too_large |= position_bit(event->position); break;
    case BATCH_MEMBER_SKIPPED: c->batch_skipped_member++; break;
    case BATCH_MEMBER_TOO_LONG: notes->too_long = true; break;
    case BATCH_MEMBER_HUNG_UP: count_once(true, &notes->hung_up, &c->batch_hang_up); break;
    case BATCH_MEETS_KILL: c->batch_meets_kill++; break;
    case BATCH_LOST_LOCKS:
        c->batch_lost_locks++;
        c->batch_lost_to_rival += notes->needs_key && has_rival(m, batch);
        break;
    case BATCH_LOST_REPLY:
        count_once(batch->step == BATCH_COMMITTING, &notes->lost_reply, &c->batch_lost_reply);
        break;
    case BATCH_DISSOLVED:
        ++*(batch->unrelated_reads ? &c->batch_reads_dissolved : &c->batch_dissolved);
        break;
    case BATCH_COMMITTED: count_commit(c, notes, batch); break;
    case BATCH_UNKNOWN: c->batch_unknown++; break;
    }
    if (!event->position) count_meetings(m, batch);
}
