/* Tests the rules of the Paxos state machine, one rule per test. Each test delivers events and
 * compares the trace of effects. The rule numbers refer to docs/internals/paxos.md. */
#include "node.h"
#include "base/prng.h"
#include "paxos/msg.h"

/* ---- Phase 1: the acceptor ---- */

/* An acceptor that has promised ballot 7 rejects ballot 5 and reports its promise, so that the
 * candidate can pick a higher ballot (P1). It promises ballot 7 again, because replies can be lost,
 * but appends nothing for that. A promise is sent only after it is on disk (P2). */
TEST(an_acceptor_rejects_a_lower_ballot)
{
    NODE(n, .id = 1, .replicas = 3);

    node_recv(&n, PREPARE(.from = 2, .ballot = B(7, 2)));
    EXPECT_TRACE(&n, "append promise b=7.2 lsn=1\n"
                     "send 1->2 promise b=7.2 after=1\n");
    node_sync(&n);
    node_recv(&n, PREPARE(.from = 2, .ballot = B(7, 2)));
    EXPECT_TRACE(&n, "send 1->2 promise b=7.2\n");
    node_recv(&n, PREPARE(.from = 3, .ballot = B(5, 3)));
    EXPECT_TRACE(&n, "send 1->3 nack b=5.3 promised=7.2\n");
    node_end(&n);
}

/* A promise carries the entries accepted above the candidate's chosen position, with their values.
 * That includes entries that are not yet on disk, so the reply waits for them too. */
TEST(a_promise_carries_the_accepted_entries_and_waits_for_the_disk)
{
    NODE(n, .id = 1, .replicas = 3);
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2),
                         ENTRIES(NOOP(1, B(1, 2)), E(2, B(1, 2), 'A', 0, 0),
                                 E(3, B(1, 2), 'B', 2, B(1, 2)))));
    EXPECT_TRACE(&n, "append promise b=1.2 lsn=1\n"
                     "role follower leader=2\n"
                     "append [1 b=1.2 noop] chosen=0 lsn=2\n"
                     "append [2 b=1.2 A on 0] chosen=0 lsn=3\n"
                     "append [3 b=1.2 B on 2] chosen=0 lsn=4\n"
                     "send 1->2 accepted b=1.2 at=3 after=4\n");

    node_recv(&n, PREPARE(.from = 3, .ballot = B(2, 3), .position = 1));
    EXPECT_TRACE(&n, "append promise b=2.3 lsn=5\n"
                     "role follower leader=0\n"
                     "send 1->3 promise b=2.3 [2 b=1.2 A on 0] [3 b=1.2 B on 2] after=5\n");
    node_end(&n);
}

/* A candidate that lacks chosen entries would need values that acceptors no longer keep in memory.
 * It must fetch those entries first. */
TEST(a_candidate_that_lacks_chosen_entries_is_rejected_and_fetches_them)
{
    NODE(a, .id = 1, .replicas = 3);
    node_recv(&a, ACCEPT(.from = 2, .ballot = B(1, 2), .chosen = 2,
                         ENTRIES(NOOP(1, B(1, 2)), E(2, B(1, 2), 'A', 0, 0))));
    node_sync(&a);
    node_clear_trace(&a);
    node_recv(&a, PREPARE(.from = 3, .ballot = B(2, 3), .position = 1));
    EXPECT_TRACE(&a, "send 1->3 nack b=2.3 promised=1.2 at=2 chosen=2 behind\n");

    NODE(c, .id = 3, .replicas = 3);
    node_step(&c, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_clear_trace(&c);
    node_recv(&c, NACK(.from = 1, .ballot = B(1, 3), .position = 2, .flags = PAXOS_F_BEHIND));
    EXPECT_TRACE(&c, "send 3->1 fetch at=1\n"
                     "role follower leader=0\n");
    /* After catching up, the replica campaigns again immediately. */
    node_recv(&c,
              LEARN(.from = 1, .chosen = 2, ENTRIES(NOOP(1, B(1, 2)), E(2, B(1, 2), 'A', 0, 0))));
    EXPECT_TRACE(&c, "append [1 b=1.2 noop] chosen=1 lsn=1\n"
                     "chosen [1 b=1.2 noop]\n"
                     "append [2 b=1.2 A on 0] chosen=2 lsn=2\n"
                     "chosen [2 b=1.2 A on 0] valid take\n");
    node_tick(&c, 1);
    EXPECT_TRACE(&c, "role precandidate leader=0\n"
                     "send 3->1 prevote b=1.3 at=2 chosen=2\n"
                     "send 3->2 prevote b=1.3 at=2 chosen=2\n");
    node_end(&a);
    node_end(&c);
}

/* ---- Phase 1: the candidate ---- */

/* PREPARE is sent only after the candidate's own promise is on disk, so that the ballot is never
 * reused after a restart (P3). */
TEST(a_candidate_persists_its_own_promise_before_it_sends_prepare)
{
    NODE(n, .id = 2, .replicas = 3);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    EXPECT_TRACE(&n, "role precandidate leader=0\n"
                     "send 2->1 prevote b=1.2\n"
                     "send 2->3 prevote b=1.2\n");
    node_recv(&n, PREVOTE_OK(.from = 1, .ballot = B(1, 2)));
    EXPECT_TRACE(&n, "append promise b=1.2 lsn=1\n"
                     "role candidate leader=0\n"
                     "send 2->1 prepare b=1.2 promised=1.2 after=1\n"
                     "send 2->3 prepare b=1.2 promised=1.2 after=1\n");
    /* One peer's promise is not a majority until the candidate's own promise is on disk. */
    node_recv(&n, PROMISE(.from = 1, .ballot = B(1, 2)));
    EXPECT_TRACE(&n, "");
    node_sync(&n);
    EXPECT_TRACE(&n, "append [1 b=1.2 noop] chosen=0 lsn=2\n"
                     "role leader leader=2\n"
                     "send 2->1 accept b=1.2 [1 b=1.2 noop]\n"
                     "send 2->3 accept b=1.2 [1 b=1.2 noop]\n");
    node_end(&n);
}

/* A restarted leader is no longer the leader, and its next ballot is above the one that it used. */
TEST(a_ballot_is_never_used_again_after_a_restart)
{
    NODE(n, .id = 2, .replicas = 3, .promised = B(4, 2));
    node_tick(&n, 200);
    EXPECT_TRACE(&n, "role precandidate leader=0\n"
                     "send 2->1 prevote b=5.2 promised=4.2 released=4.2\n"
                     "send 2->3 prevote b=5.2 promised=4.2 released=4.2\n");
    node_end(&n);
}

/* At each position the entry with the highest ballot wins, gaps get a no-op, and a barrier follows.
 * All entries are proposed again at the new ballot and keep their origin, and no later entry is
 * dropped (P4, P5). The leader starts serving only when the barrier is chosen. */
TEST(a_new_leader_adopts_the_highest_ballot_per_position_and_serves_after_its_barrier)
{
    NODE(n, .id = 2, .replicas = 3);
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1),
                         ENTRIES(E(1, B(1, 1), 'A', 0, 0), E(2, B(1, 1), 'B', 1, B(1, 1)),
                                 E(3, B(1, 1), 'C', 2, B(1, 1)))));
    node_sync(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_clear_trace(&n);
    node_recv(&n, PREVOTE_OK(.from = 3, .ballot = B(2, 2)));
    node_sync(&n);
    EXPECT_TRACE(&n, "append promise b=2.2 lsn=5\n"
                     "role candidate leader=0\n"
                     "send 2->1 prepare b=2.2 promised=2.2 after=5\n"
                     "send 2->3 prepare b=2.2 promised=2.2 after=5\n");
    /* Meanwhile, replica 3 led at ballot 1.3 and filled position 2 with a no-op. */
    node_recv(&n, PROMISE(.from = 3, .ballot = B(2, 2),
                          ENTRIES(E(1, B(1, 1), 'A', 0, 0), NOOP(2, B(1, 3)))));
    EXPECT_TRACE(&n,
                 "append [1 b=2.2 origin=1.1 A on 0] chosen=0 lsn=6\n"
                 "release A\n"
                 "append [2 b=2.2 origin=1.3 noop] chosen=0 lsn=7\n"
                 "release B\n"
                 "append [3 b=2.2 origin=1.1 C on 2] chosen=0 lsn=8\n"
                 "append [4 b=2.2 noop] chosen=0 lsn=9\n"
                 "role leader leader=2\n"
                 "send 2->1 accept b=2.2 [1 b=2.2 origin=1.1 A on 0] [2 b=2.2 origin=1.3 noop] [3 "
                 "b=2.2 origin=1.1 C on 2] [4 b=2.2 noop]\n"
                 "send 2->3 accept b=2.2 [1 b=2.2 origin=1.1 A on 0] [2 b=2.2 origin=1.3 noop] [3 "
                 "b=2.2 origin=1.1 C on 2] [4 b=2.2 noop]\n");
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 3, .ballot = B(2, 2), .position = 4));
    /* C is based on B, which was never chosen, so all replicas skip C. */
    EXPECT_TRACE(&n, "chosen [1 b=2.2 origin=1.1 A on 0] valid\n"
                     "chosen [2 b=2.2 origin=1.3 noop]\n"
                     "chosen [3 b=2.2 origin=1.1 C on 2]\n"
                     "chosen [4 b=2.2 noop]\n"
                     "serving\n"
                     "send 2->1 commit b=2.2 chosen=4\n"
                     "send 2->3 commit b=2.2 chosen=4\n");
    /* The first proposal is based on the last valid entry, and the second on the first. */
    node_propose(&n, 'D');
    node_propose(&n, 'E');
    EXPECT_TRACE(&n, "append [5 b=2.2 D on 1] chosen=4 lsn=10\n"
                     "send 2->1 accept b=2.2 at=4 chosen=4 [5 b=2.2 D on 1]\n"
                     "send 2->3 accept b=2.2 at=4 chosen=4 [5 b=2.2 D on 1]\n"
                     "append [6 b=2.2 E on 5] chosen=4 lsn=11\n"
                     "send 2->1 accept b=2.2 at=5 chosen=4 [6 b=2.2 E on 5]\n"
                     "send 2->3 accept b=2.2 at=5 chosen=4 [6 b=2.2 E on 5]\n");
    node_end(&n);
}

/* A position at which no member of the quorum accepted an entry gets a no-op, because a later entry
 * may have been chosen. */
TEST(a_gap_below_an_adopted_entry_is_filled_with_a_noop)
{
    NODE(n, .id = 2, .replicas = 3);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 3, .ballot = B(1, 2)));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, PROMISE(.from = 3, .ballot = B(1, 2), ENTRIES(E(2, B(1, 1), 'B', 1, B(1, 1)))));
    EXPECT_TRACE(
        &n, "append [1 b=1.2 noop] chosen=0 lsn=2\n"
            "append [2 b=1.2 origin=1.1 B on 1] chosen=0 lsn=3\n"
            "append [3 b=1.2 noop] chosen=0 lsn=4\n"
            "role leader leader=2\n"
            "send 2->1 accept b=1.2 [1 b=1.2 noop] [2 b=1.2 origin=1.1 B on 1] [3 b=1.2 noop]\n"
            "send 2->3 accept b=1.2 [1 b=1.2 noop] [2 b=1.2 origin=1.1 B on 1] [3 b=1.2 noop]\n");
    node_end(&n);
}

/* A candidate that loses to another one retries above the ballot in the rejection. */
TEST(a_rejected_candidate_retries_above_the_reported_ballot)
{
    NODE(n, .id = 2, .replicas = 3);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 3, .ballot = B(1, 2)));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, NACK(.from = 3, .ballot = B(1, 2), .promised = B(9, 1)));
    EXPECT_TRACE(&n, "role follower leader=0\n"
                     "send 2->1 resigned b=1.2\n"
                     "send 2->3 resigned b=1.2\n");
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    EXPECT_TRACE(&n, "role precandidate leader=0\n"
                     "send 2->1 prevote b=10.2 promised=1.2 released=1.2\n"
                     "send 2->3 prevote b=10.2 promised=1.2 released=1.2\n");
    node_end(&n);
}

/* ---- Pre-vote and leases ---- */

TEST(a_prevote_changes_nothing_and_is_rejected_while_the_leader_has_a_lease)
{
    NODE(n, .id = 1, .replicas = 3);
    node_recv(&n, PREVOTE(.from = 3, .ballot = B(1, 3)));
    EXPECT_TRACE(&n, "send 1->3 prevote_ok b=1.3\n");
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), ENTRIES(NOOP(1, B(2, 2)))));
    node_sync(&n);
    node_heartbeat_from(&n, 2);
    node_clear_trace(&n);
    node_recv(&n, PREVOTE(.from = 3, .ballot = B(3, 3)));
    EXPECT_TRACE(&n, "send 1->3 nack b=3.3 promised=2.2 lease\n");
    node_recv(&n, PREPARE(.from = 3, .ballot = B(3, 3)));
    EXPECT_TRACE(&n, "send 1->3 nack b=3.3 promised=2.2 lease\n");
    /* The lease expires without a new heartbeat. The acceptor may now promise the group to another
     * candidate, and changes its mark so that the old leader's node notices. */
    uint64_t mark = lease_mark(&n.leases, 2);
    n.now += NODE_LEASE + MS;
    node_recv(&n, PREPARE(.from = 3, .ballot = B(3, 3)));
    EXPECT_TRACE(&n, "append promise b=3.3 lsn=3\n"
                     "role follower leader=0\n"
                     "send 1->3 promise b=3.3 [1 b=2.2 noop] after=3\n");
    assert_int_not_equal(lease_mark(&n.leases, 2), mark);
    node_end(&n);
}

/* A replica that has released its latest ballot does not lead at any earlier ballot either, even
 * though its node still sends heartbeats. That must also free an acceptor that promised an earlier
 * ballot and never saw the later one. */
TEST(releasing_a_ballot_also_releases_the_earlier_ballots_of_its_replica)
{
    NODE(n, .id = 1, .replicas = 3);
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), ENTRIES(NOOP(1, B(2, 2)))));
    node_sync(&n);
    node_heartbeat_from(&n, 2);
    node_recv(&n, PREVOTE(.from = 2, .ballot = B(6, 2), .promised = B(5, 2), .released = B(5, 2)));
    node_clear_trace(&n);
    node_recv(&n, PREPARE(.from = 3, .ballot = B(7, 3)));
    EXPECT_TRACE(&n, "append promise b=7.3 lsn=3\n"
                     "send 1->3 promise b=7.3 [1 b=2.2 noop] after=3\n");
    node_end(&n);
}

/* Lease grants are not persisted. For one lease duration after a restart, an acceptor therefore
 * makes promises only to the replica that holds its current promise. */
TEST(a_restarted_acceptor_waits_one_lease_duration_before_promising_another_replica)
{
    NODE(n, .id = 1, .replicas = 3, .promised = B(2, 2), .restarted = true);
    node_recv(&n, PREPARE(.from = 3, .ballot = B(3, 3)));
    EXPECT_TRACE(&n, "send 1->3 nack b=3.3 promised=2.2 lease\n");
    node_recv(&n, PREPARE(.from = 2, .ballot = B(4, 2)));
    EXPECT_TRACE(&n, "append promise b=4.2 lsn=1\n"
                     "send 1->2 promise b=4.2 after=1\n");
    node_end(&n);
}

/* When the leader's heartbeats stop, a follower starts a pre-vote after the election timeout plus a
 * short delay that depends on the replica's order. */
TEST(a_follower_abandons_a_leader_whose_heartbeats_stop)
{
    NODE(n, .id = 1, .replicas = 3);
    node_heartbeat_from(&n, 2);
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), ENTRIES(NOOP(1, B(2, 2)))));
    node_sync(&n);
    node_clear_trace(&n);
    node_tick(&n, 900);
    node_heartbeat_from(&n, 2);
    node_tick(&n, 900);
    EXPECT_TRACE(&n, "");
    node_tick(&n, 200);
    EXPECT_TRACE(&n, "role follower leader=0\n");
    node_end(&n);
}

/* A leader's lease lasts while a quorum supports it. A peer counts only if its current mark equals
 * the mark that it sent for this ballot. */
TEST(a_lease_lasts_as_long_as_a_quorum_supports_it_under_the_same_mark)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    assert_int_equal(paxos_lease_end(&n.px), 0);
    uint64_t t0 = n.now;
    node_supported(&n, 2, 7);
    assert_int_equal(paxos_lease_end(&n.px), t0 + NODE_LEASE);
    n.now += 500 * MS;
    /* Node 3 has promised one of this node's groups to another candidate. */
    node_supported(&n, 3, 8);
    assert_int_equal(paxos_lease_end(&n.px), t0 + NODE_LEASE);
    node_supported(&n, 3, 7);
    assert_int_equal(paxos_lease_end(&n.px),
                     t0 + NODE_LEASE); /* A reply with the older mark does not extend the lease. */
    /* Replica 3 confirms this ballot with its new mark, so its support counts again. */
    n.now += 100 * MS;
    node_supported(&n, 3, 8);
    node_recv(&n, CONFIRMED(.from = 3, .ballot = n.px.ballot, .mark = 8));
    assert_int_equal(paxos_lease_end(&n.px), t0 + 600 * MS + NODE_LEASE);
    node_end(&n);
}

/* A leader that has had no quorum's support for a lease duration plus an election timeout steps
 * down. It announces that, so that the other replicas need not wait. */
TEST(a_leader_without_support_steps_down)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_clear_trace(&n);
    n.quiet = true;
    for (int i = 0; i < 31; i++) node_tick(&n, 100);
    n.quiet = false;
    EXPECT_TRACE(&n, "");
    assert_int_equal(paxos_role(&n.px), PAXOS_FOLLOWER);
    node_end(&n);
}

TEST(a_leader_whose_leases_expire_in_transit_keeps_leading_and_sends_nothing)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    n.quiet = true;
    n.now += NODE_LEASE;
    for (int i = 0; i < 100; i++) {
        struct lease_heartbeat hb = lease_send(&n.leases, 2, n.now - NODE_LEASE);
        struct lease_reply a = {.incarnation = 1, .seq = hb.seq, .t_send = hb.t_send, .mark = 7};
        lease_on_reply(&n.leases, 2, &a, n.now);
        node_tick(&n, 100);
        assert_true(paxos_is_quiescent(&n.px, n.now));
        assert_true(paxos_lease_end(&n.px) <= n.now);
    }
    node_end(&n);
}

/* RESIGNED from a follower must carry no chosen position. Replica 3 may still follow ballot 1.1
 * with A at position 2, and would treat A as chosen. */
TEST(a_follower_that_resigns_sends_no_chosen_position)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_RESIGN});
    node_recv(&n, LEARN(.from = 2, .chosen = 2, ENTRIES(NOOP(2, B(2, 2)))));
    node_sync(&n);
    assert_int_equal(n.px.chosen, 2);
    node_clear_trace(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_RESIGN});
    EXPECT_TRACE(&n, "send 1->2 resigned b=1.1 released=1.1\n"
                     "send 1->3 resigned b=1.1 released=1.1\n");
    node_end(&n);
}

/* Replica 2 promised 1.1 and missed its end. Replica 1 has since promised 4.3, which was released
 * too, so its messages report only that ballot. Unless it also releases 1.1, its node's heartbeats
 * bind replica 2 forever, and a majority that needs replica 2 elects no leader (P9). */
TEST(an_old_ballot_is_released_to_a_replica_that_is_still_bound_by_it)
{
    NODE(n, .id = 1, .replicas = 5);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 2, .ballot = B(1, 1)));
    node_recv(&n, PREVOTE_OK(.from = 3, .ballot = B(1, 1)));
    node_sync(&n);
    node_clear_trace(&n);
    /* A candidate must not release the ballot at which it campaigns. */
    node_recv(&n, NACK(.from = 2, .ballot = B(1, 1), .promised = B(1, 1)));
    EXPECT_TRACE(&n, "");
    node_recv(&n, PREPARE(.from = 3, .ballot = B(4, 3)));
    node_recv(&n, RESIGNED(.from = 3, .ballot = B(4, 3)));
    node_sync(&n);
    node_clear_trace(&n);

    node_recv(&n, NACK(.from = 2, .ballot = B(5, 1), .promised = B(1, 1)));
    EXPECT_TRACE(&n, "send 1->2 resigned b=1.1 released=1.1\n");
    node_recv(&n, PREVOTE(.from = 2, .ballot = B(5, 2), .promised = B(1, 1)));
    EXPECT_TRACE(&n, "send 1->2 resigned b=1.1 released=1.1\n"
                     "send 1->2 prevote_ok b=5.2 promised=4.3 released=4.3\n");
    node_recv(&n, NACK(.from = 2, .ballot = B(5, 1), .promised = B(1, 1), .released = B(1, 1)));
    EXPECT_TRACE(&n, "");
    node_end(&n);
}

TEST(a_leader_that_resigns_frees_the_others_from_its_lease_immediately)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_clear_trace(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_RESIGN});
    EXPECT_TRACE(&n, "dropped from 2\n"
                     "role follower leader=0\n"
                     "send 1->2 resigned b=1.1 chosen=1\n"
                     "send 1->3 resigned b=1.1 chosen=1\n");
    assert_int_equal(paxos_lease_end(&n.px), 0);

    NODE(f, .id = 2, .replicas = 3);
    node_heartbeat_from(&f, 1);
    node_recv(&f, ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(NOOP(1, B(1, 1)))));
    node_sync(&f);
    node_clear_trace(&f);
    node_recv(&f, RESIGNED(.from = 1, .ballot = B(1, 1), .chosen = 1));
    EXPECT_TRACE(&f, "chosen [1 b=1.1 noop]\n"
                     "role follower leader=0\n");
    node_recv(&f, PREPARE(.from = 3, .ballot = B(2, 3), .position = 1));
    EXPECT_TRACE(&f, "append promise b=2.3 lsn=3\n"
                     "send 2->3 promise b=2.3 chosen=1 after=3\n");
    node_end(&n);
    node_end(&f);
}

/* ---- Phase 2 ---- */

/* The leader sends ACCEPT while its own log write is in progress, and counts its own vote once that
 * write is on disk. A majority makes the entry chosen. With no other entry in flight, COMMIT is
 * sent immediately (P5, P6). */
TEST(an_entry_is_chosen_when_a_majority_has_it_on_disk)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_clear_trace(&n);
    node_propose(&n, 'A');
    EXPECT_TRACE(&n, "append [2 b=1.1 A on 0] chosen=1 lsn=3\n"
                     "send 1->2 accept b=1.1 at=1 chosen=1 [2 b=1.1 A on 0]\n"
                     "send 1->3 accept b=1.1 at=1 chosen=1 [2 b=1.1 A on 0]\n");
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 2, .chosen = 1, .mark = 7));
    EXPECT_TRACE(&n, "");
    node_sync(&n);
    EXPECT_TRACE(&n, "chosen [2 b=1.1 A on 0] valid\n"
                     "send 1->2 commit b=1.1 chosen=2\n"
                     "send 1->3 commit b=1.1 chosen=2\n");
    node_recv(&n, ACCEPTED(.from = 3, .ballot = B(1, 1), .position = 2, .chosen = 1, .mark = 7));
    EXPECT_TRACE(&n, "release A\n");
    node_end(&n);
}

TEST(two_followers_on_disk_choose_without_the_leaders_own_disk)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_clear_trace(&n);
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 2, .chosen = 1));
    node_recv(&n, ACCEPTED(.from = 3, .ballot = B(1, 1), .position = 2, .chosen = 1));
    EXPECT_TRACE(&n, "chosen [2 b=1.1 A on 0] valid\n"
                     "release A\n"
                     "send 1->2 commit b=1.1 chosen=2\n"
                     "send 1->3 commit b=1.1 chosen=2\n");
    node_end(&n);
}

TEST(a_full_inflight_window_blocks_new_proposals)
{
    NODE(n, .id = 1, .replicas = 3, .window = 2);
    node_lead(&n);
    assert_true(paxos_can_propose(&n.px, 10));
    node_propose(&n, 'A');
    assert_false(paxos_can_propose(&n.px, 991)); /* exceeds the byte limit */
    node_propose(&n, 'B');
    assert_false(paxos_can_propose(&n.px, 1));
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 2));
    assert_true(paxos_can_propose(&n.px, 1));
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 3));
    /* One entry is always allowed, regardless of its size. */
    assert_true(paxos_can_propose(&n.px, 5000));
    node_end(&n);
}

/* Entries of one ballot are accepted in order. An entry that arrives early is kept as pending,
 * without being accepted, and the follower reports the gap (P5). */
TEST(an_early_accept_stays_pending_until_the_gap_is_filled)
{
    NODE(n, .id = 2, .replicas = 3);
    node_recv(
        &n, ACCEPT(.from = 1, .ballot = B(1, 1), .position = 1, ENTRIES(E(2, B(1, 1), 'A', 0, 0))));
    EXPECT_TRACE(&n, "append promise b=1.1 lsn=1\n"
                     "role follower leader=1\n"
                     "send 2->1 nack b=1.1 promised=1.1 at=1 gap after=1\n");
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), .position = 0, .chosen = 1,
                         ENTRIES(NOOP(1, B(1, 1)))));
    EXPECT_TRACE(&n, "append [1 b=1.1 noop] chosen=0 lsn=2\n"
                     "chosen [1 b=1.1 noop]\n"
                     "append [2 b=1.1 A on 0] chosen=1 lsn=3\n"
                     "send 2->1 accepted b=1.1 at=2 chosen=1 after=3\n");
    node_end(&n);
}

/* A pending entry is not accepted. A promise does not include it, and it is discarded when its
 * ballot ends. */
TEST(a_pending_entry_is_not_reported_as_accepted)
{
    NODE(n, .id = 2, .replicas = 3);
    node_recv(
        &n, ACCEPT(.from = 1, .ballot = B(1, 1), .position = 1, ENTRIES(E(2, B(1, 1), 'A', 0, 0))));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, PREPARE(.from = 3, .ballot = B(2, 3)));
    EXPECT_TRACE(&n, "append promise b=2.3 lsn=2\n"
                     "role follower leader=0\n"
                     "send 2->3 promise b=2.3 after=2\n");
    node_recv(&n, ACCEPT(.from = 3, .ballot = B(2, 3), .position = 0, ENTRIES(NOOP(1, B(2, 3)))));
    EXPECT_TRACE(&n, "role follower leader=3\n"
                     "release A\n"
                     "append [1 b=2.3 noop] chosen=0 lsn=3\n"
                     "send 2->3 accepted b=2.3 at=1 after=3\n");
    node_end(&n);
}

/* A commit notice of ballot 2 does not cover entries that were accepted at ballot 1 (P6; mpaxos.pml
 * -DLEARN). */
TEST(a_commit_notice_covers_only_what_was_accepted_at_its_ballot)
{
    NODE(n, .id = 3, .replicas = 3);
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(E(1, B(1, 1), 'A', 0, 0))));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, COMMIT(.from = 2, .ballot = B(2, 2), .chosen = 1));
    EXPECT_TRACE(&n, "role follower leader=2\n"
                     "send 3->2 fetch at=1\n");
    node_recv(&n, LEARN(.from = 2, .chosen = 1, ENTRIES(E(1, B(2, 2), 'X', 0, 0))));
    EXPECT_TRACE(&n, "append [1 b=2.2 X on 0] chosen=1 lsn=3\n"
                     "release A\n"
                     "chosen [1 b=2.2 X on 0] valid take\n"
                     "send 3->2 fetch at=2 chosen=1\n");
    node_end(&n);
}

/* An entry that was pending at ballot 1 and is accepted later is not covered by a commit notice of
 * ballot 2 that arrived in between (P6). The model checker found this bug with four replicas. */
TEST(a_pending_entry_is_not_chosen_by_the_commit_notice_of_another_ballot)
{
    NODE(n, .id = 3, .replicas = 5);
    node_recv(&n, COMMIT(.from = 1, .ballot = B(2, 1), .chosen = 2));
    node_recv(
        &n, ACCEPT(.from = 2, .ballot = B(1, 2), .position = 1, ENTRIES(E(2, B(1, 2), 'A', 0, 0))));
    node_clear_trace(&n);
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), ENTRIES(NOOP(1, B(1, 2)))));
    EXPECT_TRACE(&n, "append [1 b=1.2 noop] chosen=0 lsn=2\n"
                     "append [2 b=1.2 A on 0] chosen=0 lsn=3\n"
                     "send 3->2 accepted b=1.2 at=2 after=3\n");
    node_end(&n);
}

/* A new leader proposes position 1 again. The entries of an older ballot at positions 2 and 3 stay
 * until they are overwritten (P5; mpaxos.pml -DTRUNC). */
TEST(an_accepted_suffix_survives_the_acceptance_of_an_earlier_position_at_a_higher_ballot)
{
    NODE(n, .id = 3, .replicas = 3);
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1),
                         ENTRIES(E(1, B(1, 1), 'A', 0, 0), E(2, B(1, 1), 'B', 1, B(1, 1)),
                                 E(3, B(1, 1), 'C', 2, B(1, 1)))));
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), ENTRIES(E(1, B(2, 2), 'A', 0, 0))));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, PREPARE(.from = 1, .ballot = B(3, 1)));
    EXPECT_TRACE(
        &n, "append promise b=3.1 lsn=7\n"
            "role follower leader=0\n"
            "send 3->1 promise b=3.1 [1 b=2.2 A on 0] [2 b=1.1 B on 1] [3 b=1.1 C on 2] after=7\n");
    node_end(&n);
}

TEST(an_accept_below_the_promise_is_rejected)
{
    NODE(n, .id = 3, .replicas = 3, .promised = B(5, 2));
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(4, 1), ENTRIES(E(1, B(4, 1), 'A', 0, 0))));
    EXPECT_TRACE(&n, "send 3->1 nack b=4.1 promised=5.2\n"
                     "release A\n");
    node_end(&n);
}

/* A failed campaign has left a member with a promise above the leader's ballot. The leader
 * campaigns with a still higher ballot, and its proposals are not lost. */
TEST(a_leader_rejected_by_a_higher_promise_campaigns_above_it)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, NACK(.from = 3, .ballot = B(1, 1), .promised = B(6, 3)));
    EXPECT_TRACE(&n, "dropped from 2\n"
                     "role follower leader=0\n"
                     "append promise b=7.1 lsn=4\n"
                     "role candidate leader=0\n"
                     "send 1->2 prepare b=7.1 promised=7.1 at=1 chosen=1 after=4\n"
                     "send 1->3 prepare b=7.1 promised=7.1 at=1 chosen=1 after=4\n");
    node_sync(&n);
    node_recv(&n, PROMISE(.from = 2, .ballot = B(7, 1)));
    EXPECT_TRACE(
        &n, "append [2 b=7.1 origin=1.1 A on 0] chosen=1 lsn=5\n"
            "append [3 b=7.1 noop] chosen=1 lsn=6\n"
            "role leader leader=1\n"
            "send 1->2 accept b=7.1 at=1 chosen=1 [2 b=7.1 origin=1.1 A on 0] [3 b=7.1 noop]\n"
            "send 1->3 accept b=7.1 at=1 chosen=1 [2 b=7.1 origin=1.1 A on 0] [3 b=7.1 noop]\n");
    node_end(&n);
}

/* ---- Catch-up ---- */

TEST(a_recent_gap_is_repaired_from_memory_and_replication_continues)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_propose(&n, 'B');
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 2, .chosen = 1));
    node_clear_trace(&n);
    node_recv(&n, NACK(.from = 3, .ballot = B(1, 1), .promised = B(1, 1), .position = 2,
                       .flags = PAXOS_F_GAP));
    EXPECT_TRACE(&n, "send 1->3 learn b=1.1 at=1 chosen=2 stream [2 b=1.1 A on 0]\n"
                     "send 1->3 accept b=1.1 at=2 chosen=2 [3 b=1.1 B on 2]\n");
    /* A second report of the same gap does not trigger another repair. */
    node_recv(&n, NACK(.from = 3, .ballot = B(1, 1), .promised = B(1, 1), .position = 2,
                       .flags = PAXOS_F_GAP));
    EXPECT_TRACE(&n, "");
    node_end(&n);
}

TEST(a_follower_far_behind_is_served_from_the_log_and_then_joins_the_stream)
{
    NODE(n, .id = 1, .replicas = 3, .retain = 1);
    node_lead(&n);
    for (char c = 'A'; c <= 'C'; c++) {
        node_propose(&n, c);
        node_sync(&n);
        node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1),
                               .position = paxos_next_position(&n.px) - 1, .chosen = 1));
    }
    node_clear_trace(&n);
    node_recv(&n, NACK(.from = 3, .ballot = B(1, 1), .promised = B(1, 1), .position = 2,
                       .flags = PAXOS_F_GAP));
    EXPECT_TRACE(&n, "serve fetch to=3 2..4\n");
    node_propose(&n, 'D'); /* not sent to the follower that is far behind */
    EXPECT_TRACE(&n, "append [5 b=1.1 D on 4] chosen=4 lsn=6\n"
                     "send 1->2 accept b=1.1 at=4 chosen=4 [5 b=1.1 D on 4]\n");
    node_recv(&n, FETCH(.from = 3, .position = 5));
    EXPECT_TRACE(&n, "send 1->3 accept b=1.1 at=4 chosen=4 [5 b=1.1 D on 4]\n");
    node_end(&n);
}

TEST(a_follower_fetches_in_order_and_notifies_the_leader_when_it_has_caught_up)
{
    NODE(n, .id = 3, .replicas = 3);
    node_recv(&n, COMMIT(.from = 1, .ballot = B(1, 1), .chosen = 3));
    EXPECT_TRACE(&n, "role follower leader=1\n"
                     "send 3->1 fetch at=1\n");
    node_recv(&n,
              LEARN(.from = 1, .chosen = 3, ENTRIES(NOOP(1, B(1, 1)), E(2, B(1, 1), 'A', 0, 0))));
    EXPECT_TRACE(&n, "append [1 b=1.1 noop] chosen=1 lsn=1\n"
                     "chosen [1 b=1.1 noop]\n"
                     "append [2 b=1.1 A on 0] chosen=2 lsn=2\n"
                     "chosen [2 b=1.1 A on 0] valid take\n"
                     "send 3->1 fetch at=3 chosen=2\n");
    node_recv(&n, LEARN(.from = 1, .chosen = 3, ENTRIES(E(3, B(1, 1), 'B', 2, B(1, 1)))));
    EXPECT_TRACE(&n, "append [3 b=1.1 B on 2] chosen=3 lsn=3\n"
                     "chosen [3 b=1.1 B on 2] valid take\n"
                     "send 3->1 fetch at=4 chosen=3\n");
    node_end(&n);
}

/* The leader detects lost messages by probing with back-off. It never resends all entries. */
TEST(a_follower_that_does_not_reply_is_probed_with_back_off)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_clear_trace(&n);
    node_heartbeat_from(&n, 2);
    node_heartbeat_from(&n, 3);
    node_supported(&n, 2, 7);
    node_tick(&n, 100);
    EXPECT_TRACE(&n, "");
    node_tick(&n, 30);
    EXPECT_TRACE(&n, "send 1->2 accept b=1.1 at=2 chosen=1\n"
                     "send 1->3 accept b=1.1 at=2 chosen=1\n");
    node_tick(&n, 130);
    EXPECT_TRACE(&n, "");
    node_tick(&n, 150);
    EXPECT_TRACE(&n, "send 1->2 accept b=1.1 at=2 chosen=1\n"
                     "send 1->3 accept b=1.1 at=2 chosen=1\n");
    node_end(&n);
}

/* A busy leader needs no ticks for members that are up to date. It must still schedule ticks for an
 * unreachable member, because only a tick notices that the member is reachable again. */
TEST(a_busy_leader_notices_when_an_unreachable_peer_returns)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    /* Node 3 is unreachable for the first half of the loop. */
    for (uint64_t i = 0; i < 600; i++) {
        n.now += 10 * MS;
        node_heartbeat_from(&n, 2);
        if (i > 300) node_heartbeat_from(&n, 3);
        node_supported(&n, 2, 7);
        node_propose(&n, 'A');
        node_sync(&n);
        node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = i + 2, .chosen = i + 2,
                               .mark = 7));
        node_clear_trace(&n);
        if (n.now >= paxos_deadline(&n.px)) node_tick(&n, 0);
        if (i == 300) assert_false(n.px.peer[2].live);
    }
    assert_true(n.px.peer[2].live);
    node_end(&n);
}

TEST(an_idle_follower_writes_its_chosen_position_once_and_then_ticks_only_for_leases)
{
    NODE(n, .id = 2, .replicas = 3);
    node_heartbeat_from(&n, 1);
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(NOOP(1, B(1, 1)))));
    node_sync(&n);
    node_recv(&n, COMMIT(.from = 1, .ballot = B(1, 1), .chosen = 1));
    node_clear_trace(&n);
    assert_int_equal(paxos_deadline(&n.px), n.now + NODE_TIMEOUT / 4);
    assert_false(paxos_is_quiescent(&n.px, n.now));
    node_tick(&n, 250);
    EXPECT_TRACE(&n, "append chosen 1\n");
    node_tick(&n, 250);
    EXPECT_TRACE(&n, "");
    assert_int_equal(paxos_deadline(&n.px), n.now - 500 * MS + NODE_TIMEOUT + 1);
    node_end(&n);
}

/* A follower is quiescent while its leader's node sends heartbeats, and a leader is quiescent while
 * a quorum supports it. The log window then needs only one cell. */
TEST(an_idle_group_is_quiescent_until_a_node_becomes_unreachable)
{
    NODE(f, .id = 2, .replicas = 3);
    node_heartbeat_from(&f, 1);
    node_recv(&f,
              ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(NOOP(1, B(1, 1)), NOOP(2, B(1, 1)))));
    node_sync(&f);
    assert_int_equal(paxos_window_min(&f.px), 2);
    node_recv(&f, COMMIT(.from = 1, .ballot = B(1, 1), .chosen = 2));
    node_tick(&f, 250);
    assert_int_equal(paxos_window_min(&f.px), 1);
    assert_true(paxos_is_quiescent(&f.px, f.now));
    assert_false(paxos_is_quiescent(&f.px, f.now + NODE_TIMEOUT));
    node_end(&f);

    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_supported(&n, 2, 7);
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 1, .chosen = 1, .mark = 7));
    node_recv(&n, ACCEPTED(.from = 3, .ballot = B(1, 1), .position = 1, .chosen = 1, .mark = 7));
    node_tick(&n, 250);
    assert_true(paxos_is_quiescent(&n.px, n.now));
    assert_false(paxos_is_quiescent(&n.px, n.now + NODE_LEASE));
    node_propose(&n, 'A');
    assert_false(paxos_is_quiescent(&n.px, n.now));
    node_end(&n);
}

/* ---- A log window that is smaller than paxos_window_needed ---- */

TEST(a_full_window_accepts_a_resent_entry_once_an_earlier_one_is_chosen)
{
    struct paxos_cell two[2];
    NODE(n, .id = 2, .replicas = 3, .quiet = true);
    (void)paxos_window_replace(&n.px, two, 2);
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1),
                         ENTRIES(NOOP(1, B(1, 1)), NOOP(2, B(1, 1)), E(3, B(1, 1), 'A', 0, 0))));
    assert_int_equal(n.px.last, 2);
    assert_int_equal(n.held['A'], 0);
    node_sync(&n);
    node_recv(&n, COMMIT(.from = 1, .ballot = B(1, 1), .chosen = 1));
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), .position = 2, .chosen = 1,
                         ENTRIES(E(3, B(1, 1), 'A', 0, 0))));
    assert_int_equal(n.px.last, 3);
    node_end(&n);
}

TEST(a_leader_with_a_full_window_drops_the_chosen_entries_that_a_follower_lacks)
{
    struct paxos_cell two[2];
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    n.quiet = true;
    (void)paxos_window_replace(&n.px, two, 2);
    for (char value = 'A'; value <= 'C'; value++) {
        node_propose(&n, value);
        node_sync(&n);
        node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = n.px.last, .mark = 7));
    }
    assert_int_equal(paxos_chosen(&n.px), 4);
    assert_int_equal(n.held['A'], 0);
    assert_int_equal(n.held['B'], 1);
    node_end(&n);
}

TEST(a_promise_does_not_count_until_all_its_entries_fit_into_the_window)
{
    struct paxos_cell one[1];
    NODE(n, .id = 2, .replicas = 3, .promised = B(1, 1), .quiet = true);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 1, .ballot = n.px.prevote_ballot));
    node_sync(&n);
    for (int fits = 0; fits < 2; fits++) {
        (void)paxos_window_replace(&n.px, fits ? n.cells : one, fits ? 64 : 1);
        node_recv(&n, PROMISE(.from = 1, .ballot = n.px.ballot,
                              ENTRIES(NOOP(1, B(1, 1)), E(2, B(1, 1), 'A', 0, 0))));
        assert_int_equal(paxos_role(&n.px), fits ? PAXOS_LEADER : PAXOS_CANDIDATE);
        assert_int_equal(n.held['A'], fits);
    }
    node_end(&n);
}

/* ---- Recovery ---- */

static void restore(struct node *n, struct paxos_entry e, uint64_t chosen)
{
    struct paxos_sink sink = node_sink(n);
    if (e.value) n->held[(uintptr_t)e.value] += 1;
    paxos_restore_entry(&n->px, &e, &sink);
    paxos_restore_chosen(&n->px, chosen);
}

/* Recovery releases entries at or below the applied position, and takes the chosen position from
 * the hints in the log. An accepted entry implies a promise of its ballot even if no promise record
 * is left (P2). A later record for a position replaces an earlier one. */
TEST(recovery_restores_the_promise_the_entries_and_the_chosen_position)
{
    struct node n = {.id = 1, .replicas = 3};
    node_init(&n);
    paxos_restore_applied(&n.px, 2, (struct paxos_id){2, B(1, 1)});
    paxos_restore_promise(&n.px, B(1, 2));
    restore(&n, (struct paxos_entry)E(2, B(1, 1), 'A', 0, 0), 1);
    restore(&n, (struct paxos_entry)E(3, B(1, 1), 'B', 2, B(1, 1)), 2);
    restore(&n, (struct paxos_entry)E(4, B(1, 1), 'C', 3, B(1, 1)), 3);
    restore(&n, (struct paxos_entry)E(4, B(3, 2), 'D', 3, B(1, 1)), 3);
    EXPECT_TRACE(&n, "release A\n"
                     "release C\n");
    node_start(&n);
    EXPECT_TRACE(&n, "chosen [3 b=1.1 B on 2] valid take\n");
    assert_int_equal(paxos_promised(&n.px), B(3, 2));
    assert_int_equal(paxos_chosen(&n.px), 3);
    /* The same leader continues where it was, and no entry is accepted twice. */
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(3, 2), .position = 4, .chosen = 4));
    EXPECT_TRACE(&n, "role follower leader=2\n"
                     "chosen [4 b=3.2 D on 3] valid take\n"
                     "send 1->2 accepted b=3.2 at=4 chosen=4\n");
    node_end(&n);
}

/* ---- Reads ---- */

/* One confirmation round serves all reads that arrived before it began. Later reads wait for the
 * next round, and a reply to an old round does not count. */
TEST(reads_are_confirmed_in_batches_by_a_quorum)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_clear_trace(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_READ, .seq = 1});
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_READ, .seq = 2});
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_READ, .seq = 3});
    EXPECT_TRACE(&n, "send 1->2 confirm b=1.1 chosen=1 seq=1\n"
                     "send 1->3 confirm b=1.1 chosen=1 seq=1\n");
    node_recv(&n, CONFIRMED(.from = 2, .ballot = B(1, 1), .seq = 1, .mark = 7));
    EXPECT_TRACE(&n, "read ready seq=1 at=1\n"
                     "send 1->2 confirm b=1.1 chosen=1 seq=2\n"
                     "send 1->3 confirm b=1.1 chosen=1 seq=2\n");
    node_recv(&n, CONFIRMED(.from = 3, .ballot = B(1, 1), .seq = 1, .mark = 7));
    EXPECT_TRACE(&n, "");
    node_recv(&n, CONFIRMED(.from = 3, .ballot = B(1, 1), .seq = 2, .mark = 7));
    EXPECT_TRACE(&n, "read ready seq=3 at=1\n");
    node_end(&n);
}

TEST(an_entry_confirms_the_reads_that_began_before_it_was_proposed)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'a');
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_READ, .seq = 1});
    n.held['b'] += 1;
    node_step(&n,
              (struct paxos_event){PAXOS_EV_PROPOSE, .seq = 2, .value = (void *)'b', .size = 1});
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 2));
    assert_null(strstr(n.trace, "read ready"));
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 3));
    assert_non_null(strstr(n.trace, "read ready seq=2 at=3\n"));
    node_clear_trace(&n);
    node_recv(&n, CONFIRMED(.from = 2, .ballot = B(1, 1), .seq = 1));
    EXPECT_TRACE(&n, "");
    node_end(&n);
}

TEST(a_promise_confirms_a_read_only_for_its_ballot_and_only_as_a_quorum)
{
    NODE(n, .id = 1, .replicas = 3);
    assert_false(paxos_is_confirmed_by(&n.px, 2, 0));
    node_lead(&n);
    assert_true(paxos_is_confirmed_by(&n.px, 2, B(1, 1)));
    assert_false(paxos_is_confirmed_by(&n.px, 2, B(2, 3)));
    assert_false(paxos_is_confirmed_by(&n.px, 1, B(1, 1)));
    assert_false(paxos_is_confirmed_by(&n.px, 4, B(1, 1)));
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_RESIGN});
    assert_false(paxos_is_confirmed_by(&n.px, 2, B(1, 1)));
    node_end(&n);
}

TEST(a_read_confirmation_waits_for_the_promise_to_be_on_disk_but_not_for_entries)
{
    NODE(n, .id = 2, .replicas = 3);
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(E(1, B(1, 1), 'a', 0, 0))));
    node_clear_trace(&n);
    node_recv(&n, CONFIRM(.from = 1, .ballot = B(1, 1), .seq = 1));
    EXPECT_TRACE(&n, "send 2->1 confirmed b=1.1 seq=1 after=1\n");
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_SYNCED, .lsn = 1});
    node_recv(&n, CONFIRM(.from = 1, .ballot = B(1, 1), .seq = 2));
    EXPECT_TRACE(&n, "send 2->1 confirmed b=1.1 seq=2\n");
    node_end(&n);
}

TEST(a_member_with_a_higher_promise_rejects_a_read_confirmation)
{
    NODE(n, .id = 2, .replicas = 3, .promised = B(5, 3));
    node_recv(&n, CONFIRM(.from = 1, .ballot = B(4, 1), .seq = 1));
    EXPECT_TRACE(&n, "send 2->1 nack b=4.1 promised=5.3\n");
    node_end(&n);
}

TEST(no_read_is_confirmed_before_the_leader_serves)
{
    NODE(n, .id = 1, .replicas = 3);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 2, .ballot = B(1, 1)));
    node_sync(&n);
    node_recv(&n, PROMISE(.from = 2, .ballot = B(1, 1)));
    node_clear_trace(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_READ, .seq = 1});
    EXPECT_TRACE(&n, "");
    assert_int_equal(paxos_lease_end(&n.px), 0);
    node_end(&n);
}

/* ---- Leadership transfer ---- */

/* The leader stops proposing, waits until the target has all entries, gives up its lease, and only
 * then sends TIMEOUT_NOW. The target campaigns without a pre-vote. Its PREPARE carries the released
 * ballot, which frees the other replicas from the lease. */
TEST(leadership_is_transferred_once_the_target_has_all_entries)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_supported(&n, 2, 7);
    node_propose(&n, 'A');
    node_sync(&n);
    node_clear_trace(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = 3});
    EXPECT_TRACE(&n, "");
    assert_false(paxos_can_propose(&n.px, 1));
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 2, .chosen = 1, .mark = 7));
    EXPECT_TRACE(&n, "chosen [2 b=1.1 A on 0] valid\n"
                     "send 1->2 commit b=1.1 chosen=2\n"
                     "send 1->3 commit b=1.1 chosen=2\n");
    assert_true(paxos_lease_end(&n.px) > n.now);
    node_recv(&n, ACCEPTED(.from = 3, .ballot = B(1, 1), .position = 2, .chosen = 2, .mark = 7));
    EXPECT_TRACE(&n, "send 1->3 timeout_now b=1.1 released=1.1 chosen=2\n"
                     "release A\n");
    assert_int_equal(paxos_lease_end(&n.px), 0);

    NODE(f, .id = 3, .replicas = 3);
    node_recv(&f, ACCEPT(.from = 1, .ballot = B(1, 1), .chosen = 0,
                         ENTRIES(NOOP(1, B(1, 1)), E(2, B(1, 1), 'A', 0, 0))));
    node_sync(&f);
    node_heartbeat_from(&f, 1);
    node_clear_trace(&f);
    node_recv(&f, TIMEOUT_NOW(.from = 1, .ballot = B(1, 1), .released = B(1, 1), .chosen = 2));
    EXPECT_TRACE(&f, "role follower leader=0\n"
                     "chosen [1 b=1.1 noop]\n"
                     "chosen [2 b=1.1 A on 0] valid take\n"
                     "append promise b=2.3 lsn=4\n"
                     "role candidate leader=0\n"
                     "send 3->1 prepare b=2.3 promised=2.3 released=1.1 at=2 chosen=2 after=4\n"
                     "send 3->2 prepare b=2.3 promised=2.3 released=1.1 at=2 chosen=2 after=4\n");
    node_end(&n);
    node_end(&f);
}

/* The old leader no longer relies on a ballot that it has released. The mark for its node therefore
 * stays the same, which preserves the leases of its other groups (L3). */
TEST(a_promise_after_a_released_ballot_keeps_the_lease_mark_of_the_old_leader)
{
    NODE(n, .id = 2, .replicas = 3);
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(NOOP(1, B(1, 1)))));
    node_sync(&n);
    node_heartbeat_from(&n, 1);
    node_clear_trace(&n);
    uint64_t mark = lease_mark(&n.leases, 1);
    node_recv(&n, PREPARE(.from = 3, .ballot = B(2, 3), .released = B(1, 1)));
    EXPECT_TRACE(&n, "append promise b=2.3 lsn=3\n"
                     "role follower leader=0\n"
                     "send 2->3 promise b=2.3 [1 b=1.1 noop] after=3\n");
    assert_int_equal(lease_mark(&n.leases, 1), mark);
    node_end(&n);
}

/* If no new leader takes over in time, the old leader campaigns with a new ballot, because the
 * release of the old ballot cannot be withdrawn. */
TEST(after_a_failed_transfer_the_old_leader_campaigns_with_a_new_ballot)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = 3});
    node_heartbeat_from(&n, 2);
    node_supported(&n, 2, 7);
    node_clear_trace(&n);
    node_tick(&n, 1001);
    EXPECT_TRACE(&n, "dropped from 2\n"
                     "role follower leader=0\n"
                     "append promise b=2.1 lsn=3\n"
                     "role candidate leader=0\n"
                     "send 1->2 prepare b=2.1 promised=2.1 at=1 chosen=1 after=3\n"
                     "send 1->3 prepare b=2.1 promised=2.1 at=1 chosen=1 after=3\n"
                     "append chosen 1\n");
    node_end(&n);
}

/* ---- Bootstrap ---- */

TEST(the_preferred_replica_of_a_fresh_group_campaigns_first)
{
    NODE(a, .id = 1, .replicas = 3, .preferred = 2);
    NODE(b, .id = 2, .replicas = 3, .preferred = 2);
    NODE(c, .id = 3, .replicas = 3, .preferred = 2);
    assert_true(b.px.campaign_at <= b.now + NODE_TIMEOUT / 32);
    assert_true(a.px.campaign_at > b.now + NODE_TIMEOUT / 8);
    assert_true(c.px.campaign_at > a.px.campaign_at && c.px.campaign_at < c.now + NODE_TIMEOUT);
    node_end(&a), node_end(&b), node_end(&c);
}

TEST(a_single_replica_leads_as_soon_as_its_log_is_synced)
{
    NODE(n, .id = 1, .replicas = 1);
    EXPECT_TRACE(&n, "append promise b=1.1 lsn=1\n"
                     "role candidate leader=0\n");
    node_sync(&n);
    EXPECT_TRACE(&n, "append [1 b=1.1 noop] chosen=0 lsn=2\n"
                     "role leader leader=1\n");
    node_sync(&n);
    EXPECT_TRACE(&n, "chosen [1 b=1.1 noop]\n"
                     "serving\n");
    assert_true(paxos_lease_end(&n.px) == UINT64_MAX);
    node_end(&n);
}

/* ---- Malformed input ---- */

TEST(malformed_messages_are_counted_and_change_nothing)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_clear_trace(&n);
    struct paxos before = n.px;
    paxos_ballot b = B(9, 2);
    struct paxos_message bad[] = {
        PREPARE(.from = 0, .ballot = B(9, 0)),    /* invalid sender */
        PREPARE(.from = 1, .ballot = B(9, 1)),    /* sent by the receiver */
        PREPARE(.from = 2, .to = 3, .ballot = b), /* wrong receiver */
        PREPARE(.from = 2, .ballot = B(9, 3)),    /* not the sender's ballot */
        MESSAGE(77, .from = 2),                   /* unknown type */
        /* not the sender's ballot */
        ACCEPT(.from = 2, .ballot = B(9, 3), ENTRIES(NOOP(2, B(9, 3)))),
        ACCEPT(.from = 2, .ballot = b, .position = 5, ENTRIES(NOOP(2, b))), /* wrong position */
        ACCEPT(.from = 2, .ballot = b, .position = 1,
               ENTRIES(NOOP(2, b), NOOP(2, b))), /* entries out of order */
        ACCEPT(.from = 2, .ballot = b, .position = 1,
               ENTRIES(NOOP(2, B(8, 2)))), /* entry of another ballot */
        ACCEPT(.from = 2, .ballot = b, .position = 1,
               ENTRIES(E(2, b, 'A', 2, b))), /* entry based on itself */
        ACCEPT(.from = 2, .ballot = b, .position = 1,
               ENTRIES({.position = 2, .ballot = b, .origin = b, .kind = 9})),
        ACCEPT(.from = 2, .ballot = b, .position = UINT64_MAX),
        PREPARE(.from = 2, .ballot = B(1ull << 47, 2)), /* would exhaust the rounds */
        COMMIT(.from = 2, .ballot = B(9, 3), .chosen = 5),
        FETCH(.from = 2, .position = 0),
        FETCH(.from = 2, .position = 99),
        NACK(.from = 2, .ballot = B(1, 1), .position = 99, .flags = PAXOS_F_GAP),
        CONFIRM(.from = 2, .ballot = B(9, 3), .seq = 1),
        RESIGNED(.from = 2, .ballot = B(9, 3)),
        COMMIT(.from = 2, .ballot = b, .chosen = UINT64_MAX),
        COMMIT(.from = 2, .ballot = b, .config = UINT64_MAX),
        NACK(.from = 2, .ballot = B(1, 1), .promised = B(1ull << 47, 2)),
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        uint64_t count = paxos_stats(&n.px)->malformed;
        n.quiet = true;
        node_recv(&n, bad[i]);
        n.quiet = false;
        if (paxos_stats(&n.px)->malformed != count + 1)
            fail_msg("message %zu was not counted as malformed", i);
        if (n.px.role != before.role || n.px.promised != before.promised ||
            n.px.last != before.last || n.px.lsn != before.lsn)
            fail_msg("malformed message %zu changed the replica's state", i);
    }
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1),
                           .position = 99)); /* A position that was never proposed is ignored. */
    assert_int_equal(paxos_match(&n.px, 2), 1);
    node_end(&n);
}

TEST(a_follower_learns_no_malformed_entry_and_none_that_is_not_chosen)
{
    NODE(n, .id = 1, .replicas = 3, .quiet = true);
    paxos_ballot b = B(9, 2);
    struct paxos_entry bad[] = {
        NOOP(UINT64_MAX, b),
        NOOP(3, b),
        NOOP(1, 0),
        NOOP(1, B(1ull << 47, 2)),
        E(1, b, 'A', 0, B(10, 2)),
        {.position = 1, .ballot = b, .kind = PAXOS_NOOP},
        {.position = 1, .ballot = b, .origin = b, .kind = PAXOS_DATA, .size = 1},
        {.position = 1, .ballot = b, .origin = b, .kind = PAXOS_CONFIG},
        {.position = 1,
         .ballot = b,
         .origin = b,
         .kind = PAXOS_NOOP,
         .size = 1,
         .value = (void *)'A'},
        {.position = 2, .ballot = b, .origin = b, .kind = PAXOS_NOOP, .base.position = 1},
        {.position = 1, .ballot = b, .origin = b, .kind = PAXOS_NOOP, .base.origin = b},
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        node_recv(&n, LEARN(.from = 2, .chosen = 2, .entries = &bad[i], .entry_count = 1));
        assert_int_equal(paxos_stats(&n.px)->malformed, i + 1);
        assert_int_equal(n.px.lsn, 0);
    }
    node_recv(&n, LEARN(.from = 2, .chosen = 2, ENTRIES(NOOP(1, b))));
    assert_int_equal(n.px.chosen, 1);
    node_end(&n);
}

/* A leader that counted such a promise could overwrite the entry, which may be chosen. */
TEST(a_promise_counts_only_if_all_its_entries_fit_into_the_window)
{
    NODE(n, .id = 2, .replicas = 3, .quiet = true);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 3, .ballot = B(1, 2)));
    node_sync(&n);
    node_recv(&n, PROMISE(.from = 3, .ballot = B(1, 2), ENTRIES(NOOP(9, B(1, 1)))));
    assert_int_equal(n.px.role, PAXOS_CANDIDATE);
    node_recv(&n, PROMISE(.from = 1, .ballot = B(1, 2)));
    assert_int_equal(n.px.role, PAXOS_LEADER);
    node_end(&n);
}

TEST(a_snapshot_changes_neither_a_leader_nor_a_replica_that_is_ahead_of_it)
{
    NODE(leader, .id = 1, .replicas = 3);
    NODE(ahead, .id = 2, .replicas = 3);
    struct paxos_id none = {0};
    node_lead(&leader);
    node_recv(&ahead, LEARN(.from = 1, .chosen = 2, ENTRIES(NOOP(1, B(1, 1)), NOOP(2, B(1, 1)))));
    struct paxos_sink sink = node_sink(&leader);
    paxos_install_begin(&leader.px, &sink);
    paxos_installed(&leader.px, 9, none, &leader.px.opt.config, none, &sink);
    assert_true(paxos_serving(&leader.px) && leader.px.chosen == 1);
    sink = node_sink(&ahead);
    paxos_install_begin(&ahead.px, &sink);
    paxos_installed(&ahead.px, 1, none, &ahead.px.opt.config, none, &sink);
    assert_true(!ahead.px.installing && ahead.px.chosen == 2);
    node_end(&leader);
    node_end(&ahead);
}

static uint16_t below(struct prng *r, uint16_t bound)
{
    return (uint16_t)prng_below(r, bound);
}

/* Random values in all fields must not fail an assertion or leak a value handle. */
TEST(random_messages_never_break_an_invariant)
{
    struct prng r;
    prng_init(&r, 1);
    for (int run = 0; run < 200; run++) {
        NODE(n, .id = 1, .replicas = 3);
        n.quiet = true;
        if (below(&r, 2)) node_lead(&n);
        for (int i = 0; i < 300; i++) {
            struct paxos_entry e[4];
            uint32_t count = (uint32_t)below(&r, 5);
            paxos_ballot b = B(1 + below(&r, 6), 1 + below(&r, 3));
            uint64_t first = below(&r, 8);
            for (uint32_t k = 0; k < count; k++) {
                e[k] = (struct paxos_entry)E(
                    first + k, below(&r, 8) ? b : B(1 + below(&r, 6), 1 + below(&r, 3)),
                    'A' + (int)below(&r, 26), below(&r, 4), B(1, 1));
                if (below(&r, 3) == 0) e[k] = (struct paxos_entry)NOOP(first + k, b);
                if (below(&r, 30) == 0) e[k].position = below(&r, 1000);
            }
            struct paxos_message m = {.type = (uint8_t)below(&r, PAXOS_MESSAGE_TYPES),
                                      .flags = (uint8_t)below(&r, 32),
                                      .from = (uint16_t)(1 + below(&r, 3)),
                                      .ballot = below(&r, 4) ? b : n.px.ballot,
                                      .promised = B(below(&r, 6), 1 + below(&r, 3)),
                                      .released = B(below(&r, 6), 1 + below(&r, 3)),
                                      .position = first ? first - 1 : below(&r, 8),
                                      .chosen = below(&r, 8),
                                      .seq = below(&r, 4),
                                      .mark = 7,
                                      .entry_count = count,
                                      .entries = e};
            /* A correct cluster chooses one value per position, and Paxos cannot tolerate a LEARN
             * with other values. LEARN is therefore left to the model checker and the randomized
             * fault tests. */
            if (m.type != PAXOS_LEARN) node_recv(&n, m);
            if (below(&r, 4) == 0) node_sync(&n);
            if (below(&r, 8) == 0) node_tick(&n, below(&r, 500));
            if (below(&r, 4) == 0 && paxos_can_propose(&n.px, 10)) node_propose(&n, 'Z');
        }
        node_end(&n);
    }
}

/* A replica that waits for a snapshot sends RESIGNED repeatedly. */
TEST(repeated_resigned_messages_do_not_postpone_a_campaign)
{
    NODE(n, .id = 3, .replicas = 3);
    node_recv(&n, RESIGNED(.from = 1, .ballot = B(1, 1)));
    uint64_t at = paxos_deadline(&n.px);
    node_tick(&n, 20);
    node_recv(&n, RESIGNED(.from = 1, .ballot = B(1, 1)));
    assert_int_equal(paxos_deadline(&n.px), at);
    node_end(&n);
}

TEST(a_message_with_too_many_entries_is_malformed)
{
    static struct paxos_entry entries[PAXOS_ENTRIES_MAX + 1];
    NODE(n, .id = 1, .replicas = 3, .quiet = true);
    for (uint32_t i = 0; i <= PAXOS_ENTRIES_MAX; i++)
        entries[i] = (struct paxos_entry)NOOP(i + 1, B(1, 2));
    for (uint32_t count = PAXOS_ENTRIES_MAX + 1; count >= PAXOS_ENTRIES_MAX; count--) {
        assert_int_equal(n.px.chosen, 0);
        node_recv(&n, LEARN(.from = 2, .chosen = count, .entries = entries, .entry_count = count));
        assert_int_equal(paxos_stats(&n.px)->malformed, 1);
    }
    assert_int_equal(n.px.chosen, PAXOS_ENTRIES_MAX);
    node_end(&n);
}

/* ---- Disks that lose writes ---- */

/* Replica 3 may have the only copy of an entry that replica 1 has forgotten (P22). */
TEST(a_doubting_vote_counts_only_with_all_others_or_after_the_wait)
{
    NODE(a, .id = 1, .replicas = 3);
    paxos_doubt_log(&a.px, a.now + 5000 * MS);
    node_recv(&a, PREVOTE(.from = 2, .ballot = B(1, 2)));
    EXPECT_TRACE(&a, "send 1->2 prevote_ok b=1.2 promised=64.0 doubt\n");
    a.now += 5000 * MS;
    node_recv(&a, PREVOTE(.from = 2, .ballot = B(1, 2)));
    EXPECT_TRACE(&a, "send 1->2 prevote_ok b=1.2 promised=64.0\n");

    NODE(b, .id = 2, .replicas = 3);
    node_step(&b, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&b, PREVOTE_OK(.from = 1, .ballot = B(1, 2), .flags = PAXOS_F_DOUBT));
    assert_int_equal(paxos_role(&b.px), PAXOS_PRECANDIDATE);
    node_recv(&b, PREVOTE_OK(.from = 3, .ballot = B(1, 2), .flags = PAXOS_F_DOUBT));
    node_sync(&b);
    node_recv(&b, PROMISE(.from = 1, .ballot = B(1, 2), .flags = PAXOS_F_DOUBT));
    assert_int_equal(paxos_role(&b.px), PAXOS_CANDIDATE);
    node_recv(&b, PROMISE(.from = 3, .ballot = B(1, 2), .flags = PAXOS_F_DOUBT));
    assert_int_equal(paxos_role(&b.px), PAXOS_LEADER);
    node_end(&a);
    node_end(&b);
}

TEST(doubt_ends_with_the_last_entry_of_a_leader)
{
    NODE(n, .id = 1, .replicas = 3);
    paxos_doubt_log(&n.px, UINT64_MAX);
    node_recv(&n, COMMIT(.from = 2, .ballot = B(1, 2)));
    EXPECT_TRACE(&n, "send 1->2 fetch at=1\n"
                     "role follower leader=2\n");
    node_recv(&n, NACK(.from = 3, .ballot = B(1, 1), .promised = B(1, 2)));
    node_recv(
        &n, ACCEPT(.from = 2, .ballot = B(1, 2), .flags = PAXOS_F_MORE, ENTRIES(NOOP(1, B(1, 2)))));
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), .position = 2));
    assert_true(n.px.doubt_until);
    node_recv(
        &n, ACCEPT(.from = 2, .ballot = B(1, 2), .position = 1, ENTRIES(E(2, B(1, 2), 'A', 0, 0))));
    assert_false(n.px.doubt_until);
    node_end(&n);
}

/* Replica 3 may have been elected with a promise that replica 1 has forgotten. */
TEST(a_doubting_replica_supports_a_leader_only_if_the_others_have_promised_no_more)
{
    NODE(n, .id = 1, .replicas = 3);
    paxos_doubt_log(&n.px, UINT64_MAX);
    for (int i = 0; i < 2; i++) {
        node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), ENTRIES(NOOP(1, B(1, 2)))));
        node_recv(&n, CONFIRM(.from = 2, .ballot = B(1, 2), .seq = 1));
        node_sync(&n);
        assert_true(n.px.last == 0 && paxos_confirms(&n.px, n.now) == 0);
        node_recv(&n, NACK(.from = 3, .ballot = B(1, 1), .promised = B(2, 3)));
    }
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(3, 2), ENTRIES(NOOP(1, B(3, 2)))));
    assert_true(n.px.last == 1 && paxos_confirms(&n.px, n.now) == B(3, 2));
    node_end(&n);
}

/* The witness votes, and the learner may have forgotten its promotion. */
TEST(a_doubting_witness_or_learner_also_waits_for_the_other_voters)
{
    for (uint16_t id = 3; id <= 4; id++) {
        NODE(n, .id = id, .config = id == 3 ? 'f' : 'e');
        paxos_doubt_log(&n.px, UINT64_MAX);
        node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), ENTRIES(NOOP(1, B(1, 2)))));
        assert_true(n.px.last == 0 && paxos_confirms(&n.px, n.now) == 0);
        node_recv(&n, NACK(.from = 1, .ballot = B(1, id), .promised = B(1, 2)));
        assert_true(paxos_confirms(&n.px, n.now) == B(1, 2));
        /* The voters of a later configuration may have promised more. */
        node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), .config = 5, .chosen = 5,
                             ENTRIES(NOOP(1, B(1, 2)))));
        assert_true(n.px.last == 0 && paxos_confirms(&n.px, n.now) == 0);
        node_end(&n);
    }
}

static void apply_a_at_2(struct node *n)
{
    node_recv(n, ACCEPT(.from = 2, .ballot = B(1, 2), .chosen = 2,
                        ENTRIES(NOOP(1, B(1, 2)), E(2, B(1, 2), 'A', 0, 0))));
    node_sync(n);
    node_clear_trace(n);
}

/* A turn above the replica's last valid entry proves nothing (P23). */
TEST(a_replica_halts_if_a_later_ballot_has_chosen_one_of_its_positions)
{
    NODE(n, .id = 1, .replicas = 3);
    apply_a_at_2(&n);
    node_recv(&n, PREVOTE(.from = 3, .ballot = B(3, 3), .position = 3, .turn = {3, B(2, 3)}));
    assert_false(paxos_is_forked(&n.px));
    node_clear_trace(&n);
    node_recv(&n, ACCEPT(.from = 3, .ballot = B(2, 3), .position = 2, .chosen = 2,
                         .turn = {2, B(2, 3)}, ENTRIES(E(3, B(2, 3), 'B', 0, 0))));
    EXPECT_TRACE(&n, "role follower leader=0\n"
                     "forked\n"
                     "release B\n");
    node_recv(&n, PREPARE(.from = 3, .ballot = B(4, 3), .position = 9));
    node_tick(&n, 10000);
    EXPECT_TRACE(&n, "");
    node_end(&n);
}

TEST(a_replica_neither_accepts_nor_learns_an_entry_on_top_of_another_history)
{
    NODE(a, .id = 1, .replicas = 3);
    apply_a_at_2(&a);
    /* This leader does not know position 2 to be chosen, so it may merely be deposed. */
    node_recv(&a, ACCEPT(.from = 3, .ballot = B(2, 3), .position = 2, .chosen = 1,
                         ENTRIES(E(3, B(2, 3), 'C', 2, B(2, 3)))));
    assert_true(a.px.last == 2 && !paxos_is_forked(&a.px));
    node_recv(&a, ACCEPT(.from = 3, .ballot = B(2, 3), .position = 2, .chosen = 2,
                         ENTRIES(E(3, B(2, 3), 'C', 2, B(2, 3)))));
    assert_true(a.px.last == 2 && paxos_is_forked(&a.px));

    NODE(b, .id = 1, .replicas = 3);
    apply_a_at_2(&b);
    node_recv(&b, LEARN(.from = 3, .chosen = 3, ENTRIES(E(3, B(2, 3), 'C', 2, B(2, 3)))));
    assert_true(b.px.last == 2 && paxos_shuns(&b.px, 3) && !paxos_is_forked(&b.px));
    assert_int_equal(paxos_known_chosen(&b.px), 2);
    /* It halts only once a majority has accepted an entry of the other history's leader. */
    node_recv(
        &b, ACCEPT(.from = 3, .ballot = B(3, 3), .position = 3, .chosen = 3, .turn = {3, B(2, 3)}));
    assert_true(b.px.promised == B(1, 2) && !paxos_is_forked(&b.px));
    node_recv(
        &b, ACCEPT(.from = 3, .ballot = B(3, 3), .position = 4, .chosen = 4, .turn = {4, B(3, 3)}));
    node_recv(&b, LEARN(.from = 3, .chosen = 4, ENTRIES(E(3, B(2, 3), 'C', 2, B(2, 3)))));
    assert_true(b.px.last == 2 && paxos_is_forked(&b.px));
    node_end(&a);
    node_end(&b);
}

TEST(a_leader_does_not_count_a_replica_that_has_chosen_another_entry)
{
    NODE(other, .id = 3, .replicas = 3);
    apply_a_at_2(&other);
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'B');
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 3, .ballot = B(1, 1), .position = 2, .chosen = 2,
                           .seq = history_digest(&other.px)));
    assert_int_equal(paxos_chosen(&n.px), 1);
    other.px.last_valid.origin = B(1, 1);
    node_recv(&n, ACCEPTED(.from = 3, .ballot = B(1, 1), .position = 2, .chosen = 2,
                           .seq = history_digest(&other.px)));
    assert_int_equal(paxos_chosen(&n.px), 2);
    node_end(&n);
    node_end(&other);
}

TEST(a_replica_is_shunned_only_while_its_messages_contradict_the_history)
{
    NODE(n, .id = 1, .replicas = 3);
    apply_a_at_2(&n);
    node_recv(&n, PREVOTE(.from = 3, .ballot = B(3, 3), .position = 2, .turn = {2, B(2, 3)}));
    assert_true(paxos_shuns(&n.px, 3));
    node_recv(&n, PREVOTE(.from = 3, .ballot = B(5, 3), .position = 3, .turn = {3, B(4, 2)}));
    assert_false(paxos_shuns(&n.px, 3));
    node_end(&n);
}

TEST(a_leader_without_a_recent_majority_halts_no_replica)
{
    NODE(paused, .id = 3, .replicas = 3);
    node_lead(&paused);
    struct paxos_message m = {.type = PAXOS_COMMIT, .to = 1};
    history_stamp(&(struct step_ctx){&paused.px, .now = paused.now}, &m);
    assert_int_equal(m.flags, 0);
    history_stamp(&(struct step_ctx){&paused.px, .now = paused.now + 2 * NODE_LEASE}, &m);
    NODE(n, .id = 1, .replicas = 3);
    apply_a_at_2(&n);
    node_recv(&n, COMMIT(.from = 3, .flags = m.flags, .ballot = B(2, 3), .turn = {2, B(2, 3)}));
    assert_true(paxos_shuns(&n.px, 3) && !paxos_is_forked(&n.px));
    node_end(&n);
    node_end(&paused);
}

/* Replica 4 claims a configuration at position 2, where replica 1 has chosen a write. */
TEST(of_two_histories_with_a_majority_the_one_with_the_older_members_continues)
{
    struct paxos_message commit =
        COMMIT(.from = 4, .ballot = B(1, 4), .chosen = 3, .config = 2, .turn = {3, B(1, 4)});
    NODE(n, .id = 1, .replicas = 3);
    apply_a_at_2(&n);
    node_recv(&n, commit);
    EXPECT_TRACE(&n, "send 1->4 nack b=1.4 promised=1.2 at=2 chosen=2 stream\n");
    node_tick(&n, 2 * NODE_LEASE / MS);
    n.now += 8 * NODE_TIMEOUT;
    node_recv(&n, commit);
    assert_true(paxos_is_forked(&n.px));
    node_end(&n);
}

/* The record of an installation has the chosen position, but the last flushed configuration. */
TEST(a_restart_during_an_installation_is_no_other_history)
{
    struct node n = {.id = 1, .replicas = 3};
    node_init(&n);
    paxos_restore_applied(&n.px, 5, (struct paxos_id){});
    paxos_restore_installing(&n.px);
    node_start(&n);
    node_recv(&n,
              COMMIT(.from = 2, .ballot = B(1, 2), .chosen = 9, .config = 4, .turn = {1, B(1, 2)}));
    assert_false(paxos_is_forked(&n.px) || paxos_shuns(&n.px, 2));
    node_end(&n);
}

/* At cluster version 27, the NACK for a gap is an ACCEPTED with another type, and keeps its mark.
 */
TEST(the_lease_mark_in_the_nack_of_an_older_release_halts_no_leader)
{
    NODE(n, .id = 1, .replicas = 3);
    node_lead(&n);
    node_propose(&n, 'A');
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 2, .ballot = B(1, 1), .position = 2));
    SCOPED_BUF bytes = {};
    struct paxos_message m = {.type = PAXOS_ACCEPTED,
                              .flags = PAXOS_F_GAP,
                              .from = 3,
                              .to = 1,
                              .ballot = B(1, 1),
                              .promised = B(1, 1),
                              .position = 1,
                              .mark = 1ull << 40};
    paxos_message_encode(&m, &bytes);
    bytes.data[0] = PAXOS_NACK;
    assert_true(paxos_message_decode(buf_bytes(&bytes), &m, nullptr, nullptr, 0));
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &m});
    assert_int_equal(paxos_role(&n.px), PAXOS_LEADER);
    node_end(&n);
}
