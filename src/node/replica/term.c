/* Leader terms and reply barriers. A term is one period in which this node leads a group. A reply
 * is released once the positions that its command depends on are chosen. If the term ends first,
 * the reply waits until the results of the term's proposals are known. */
#include "node/replica/replica.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/internal/participant.h"
#include "shard/access_table.h"
#include "shard/entry.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/background.h"

/* Discards the changes that this leader planned to propose. */
static void drop_pending_changes(struct group *g)
{
    buf_clear(&g->reconcile.desired_config);
    g->reconcile.reshape_position = g->sample.position = 0;
    g->reconcile.draining = g->reconcile.may_unseal = false;
    g->reconcile.sealed_since = 0;
    group_reconcile_soon(g);
}

/* Replies of the ending term wait for the results of its undecided proposals (see
 * group_barrier_state). */
void group_term_end(struct group *g)
{
    if (!g->leading) return;
    group_log(g->node, g->id, GROUP_EVENT_STEPPED_DOWN, "this node stepped down as leader%s",
              group_has_majority(g) ? "" : " because a majority of the voters is unreachable");
    struct past_term *p = mem_zalloc(sizeof *p);
    p->term = g->term;
    p->ballot = g->leadership.ballot;
    p->first = g->shard->applied + 1;
    p->end = g->shard->next; /* the open batch, at `next`, was never proposed */
    p->read_confirmed = g->leadership.read_confirmed;
    p->lost_at = g->node->now;
    p->all_decided = p->first == p->end && !g->shard->batch.size &&
                     !g->leadership.has_unconfirmed_reads &&
                     p->read_confirmed + 1 == g->leadership.read_open;
    ASSERT(p->end - p->first <=
           GROUP_OPEN_PROPOSALS_MAX); /* the Paxos window is smaller (PAXOS_INFLIGHT_MAX) */

    mem_free(g->leadership.past_terms[GROUP_PAST_TERMS - 1]);
    memmove(&g->leadership.past_terms[1], &g->leadership.past_terms[0],
            (GROUP_PAST_TERMS - 1) * sizeof g->leadership.past_terms[0]);
    g->leadership.past_terms[0] = p;
    g->leading = false;
    g->leadership.dirty = false;
    g->leadership.has_unconfirmed_reads = false;
    g->leadership.successor = 0;
    g->term++;
    g->node->replicas.terms_ended++;
    node_send_state_now(
        g->node); /* peers learn at once that this node no longer serves the group */
    node_recheck_availability(g->node);
    watch_clear(&g->watch);
    replica_wake_all(g);
    handoffs_clear(&g->leadership.handoffs);
    txn_term_end(g);
    group_freeze_term_end(g);
    replica_reads_invalidate(g);
    leader_hooks_term_end(g);
    drop_pending_changes(g);
    shard_end_leading(g->shard);
    node_mark_replies_ready(g->node);
    trace_line("group %u: leader term %u ended", g->id, g->term - 1);
}

void group_term_begin(struct group *g)
{
    ASSERT(!g->leading);
    g->leadership.ballot = paxos_promised(g->px);
    /* a leader needs the cluster map rows, the prepared transactions and the features' state */
    bool has_data = !g->shard->is_receiving && !g->rebuild.map_unreadable;
    g->leadership.lacks_records = !has_data || !txn_term_begin(g) || !leader_hooks_term_begin(g);
    if (g->leadership.lacks_records) {
        txn_term_end(g);
        replica_reads_invalidate(g);
        leader_hooks_term_end(g);
        /* A sealed group has no transaction and runs no command. It cannot be repaired until a
         * leader has confirmed or undone its seal. */
        if (!has_data || !g->shard->sealed) return rebuild_on_election_error(g);
    }
    g->term++;
    g->leading = true;
    g->leadership.started_at = g->leadership.time_at = g->node->now;
    g->leadership.time_ms = 0;
    g->leadership.exposed = 0;
    /* The numbers keep rising across terms, and 0 stands for a write. */
    g->leadership.read_confirmed = ++g->leadership.read_open;
    g->leadership.read_open++;
    g->expiry.resume_ms = 0;
    g->node->replicas.key_uses->leading_since_ms = g->node->wall_ms;
    g->node->stats.elections++;
    shard_begin_leading(g->shard, paxos_next_position(g->px));
    node_send_state_now(g->node); /* nodes without a replica learn the leader from STATE frames */
    node_recheck_availability(g->node);
    group_log(g->node, g->id, GROUP_EVENT_ELECTED,
              "this node won the election at ballot %llu.%u and serves from position %llu",
              (unsigned long long)paxos_ballot_round(g->leadership.ballot),
              paxos_ballot_replica(g->leadership.ballot), (unsigned long long)g->shard->next);
    group_signal(g, WAIT_ANY_REASON);
}

/* The node's clock may be behind the time of the group's entries, because it jumped back or an
 * earlier leader's clock was ahead. The group's time then keeps advancing at 15/16 of real time
 * until the clock has caught up. Otherwise keys would live longer by the whole difference. A group
 * that had no entry while the clocks were ahead adopts the time of the others. */
int64_t group_time_ms(struct group *g)
{
    const struct node *n = g->node;
    int64_t passed = (int64_t)((n->now - g->leadership.time_at) / MS);
    int64_t t = g->leadership.time_ms + passed - passed / VIEW_CATCH_UP_DIVISOR;
    int64_t lowest_ms = commit_clock_expiry_ms(&n->commit_clock, node_trusted_ms(n), n->now);
    if (t >= lowest_ms && t >= g->shard->now_ms) return t;
    t = lowest_ms > g->shard->now_ms ? lowest_ms : g->shard->now_ms;
    g->leadership.time_ms = t;
    g->leadership.time_at = n->now;
    return t;
}

int64_t group_commit_ms(struct group *g)
{
    struct node *n = g->node;
    return commit_ts_ms(commit_clock_issue(&n->commit_clock, node_trusted_ms(n), n->now));
}

void group_record_proposal_result(struct group *g, const struct paxos_entry *e, bool valid)
{
    for (int i = 0; i < GROUP_PAST_TERMS; i++) {
        struct past_term *p = g->leadership.past_terms[i];
        if (!p || e->position < p->first || e->position >= p->end) continue;
        p->result[e->position - p->first] =
            valid && e->origin == p->ballot ? PROPOSAL_APPLIED : PROPOSAL_DISCARDED;
        /* The later proposals build on this one (P7), and an idle group never reaches them. */
        if (e->origin != p->ballot)
            memset(&p->result[e->position - p->first], PROPOSAL_DISCARDED, p->end - e->position);
        node_mark_replies_ready(g->node);
    }
}

/* Rechecks waiting replies when a term's proposal results time out, and frees the term much
 * later. */
void group_past_terms_tick(struct group *g)
{
    for (int i = 0; i < GROUP_PAST_TERMS; i++) {
        const struct past_term *p = g->leadership.past_terms[i];
        if (!p || !group_due(g, p->lost_at + GROUP_PROPOSAL_RESULT_TIMEOUT + 1)) continue;
        node_mark_replies_ready(g->node);
        if (!group_due(g, p->lost_at + 2 * GROUP_PROPOSAL_RESULT_TIMEOUT)) continue;
        mem_free(g->leadership.past_terms[i]);
        g->leadership.past_terms[i] = NULL;
    }
}

static enum barrier_state past_term_barrier_state(const struct node *n, const struct past_term *p,
                                                  const struct reply_barrier *h)
{
    /* A read must stand if a later write of its connection does, because it cannot run again. */
    bool may_stand = h->open_position;
    bool is_confirmed = h->read_seq <= p->read_confirmed;
    if (!is_confirmed && !may_stand) return BARRIER_NOT_DONE;
    uint64_t position = is_confirmed ? h->position : h->open_position, age = n->now - p->lost_at;
    if (position < p->first) return BARRIER_READY;
    if (position >= p->end) return BARRIER_NOT_DONE; /* the open batch was never proposed */
    uint8_t result = p->result[position - p->first];
    if (result == PROPOSAL_APPLIED) return BARRIER_READY;
    if (result == PROPOSAL_DISCARDED) return BARRIER_NOT_DONE;
    if (h->read_seq && !may_stand) return BARRIER_NOT_DONE;
    return age > GROUP_PROPOSAL_RESULT_TIMEOUT ? BARRIER_UNKNOWN : BARRIER_WAIT;
}

bool group_result_is_overdue(const struct group *g, const struct reply_barrier *h)
{
    const struct past_term *last = g->leadership.past_terms[0];
    return h->term != g->term &&
           (!last || g->node->now > last->lost_at + GROUP_PROPOSAL_RESULT_SOON);
}

enum barrier_state group_barrier_state(struct group *g, const struct reply_barrier *h)
{
    if (h->term == g->term && g->freeze.snapshot_id) {
        if (group_freeze_delays(g, h)) return BARRIER_WAIT;
        if (h->acknowledges_snap && freeze_may_acknowledge(h->position, g->shard->next))
            return BARRIER_READY;
    }
    if (h->term == g->term)
        return h->position <= g->shard->applied && h->read_seq <= g->leadership.read_confirmed
                   ? BARRIER_READY
                   : BARRIER_WAIT;
    for (int i = 0; i < GROUP_PAST_TERMS; i++)
        if (g->leadership.past_terms[i] && g->leadership.past_terms[i]->term == h->term)
            return past_term_barrier_state(g->node, g->leadership.past_terms[i], h);
    return barrier_state_without_result(h);
}

struct reply_barrier group_barrier(struct group *g, uint64_t seen_position, bool wrote)
{
    struct reply_barrier h = {.group = g->id, .term = g->term, .position = seen_position};
    if (wrote) {
        g->leadership.dirty = true;
        group_wake(g);
    } else {
        h.read_seq = g->leadership.read_open;
        /* The open batch confirms the read at no cost, if the reply waits for it anyway. */
        bool awaits_batch = seen_position == g->shard->next && g->shard->batch.size;
        g->leadership.has_unconfirmed_reads |= !awaits_batch;
        group_wake(g);
    }
    return h;
}

struct reply_barrier group_confirmed_barrier(const struct group *g, uint64_t seen_position)
{
    return (struct reply_barrier){g->id, g->term, seen_position, g->leadership.read_confirmed};
}
