/* Tests the reconfiguration rules P13 to P19 of docs/internals/paxos.md, one rule per test.
 * Lowercase letters denote the configurations of node.h: a = {1,2,3}, b = {2,3,4}, c = {4}, d =
 * {1,2}, e = {1,2,3, learner 4}, f = {1,2, witness 3}, g = {1,4,5}, h = {4,5,6}, i = {1, learner
 * 2}, j = {learner 1, 4, 5}. */
#include "node.h"
#include "base/prng.h"

#define ID(position, origin) ((struct paxos_id){position, origin})

static void propose_config(struct node *n, char letter)
{
    assert_true(paxos_can_reconfigure(&n->px));
    node_reconfigure(n, letter);
    node_sync(n);
}

static void accepted(struct node *n, uint16_t from, uint64_t position)
{
    node_recv(n, ACCEPTED(.from = from, .ballot = n->px.ballot, .position = position,
                          .chosen = paxos_chosen(&n->px), .mark = 7));
}

/* ---- Encoding ---- */

TEST(a_configuration_survives_a_round_trip_and_invalid_ones_are_rejected)
{
    struct paxos_config c, read;
    struct buf b = {0};
    assert_true(node_config('e', &c));
    paxos_config_encode(&c, &b);
    assert_true(paxos_config_decode(buf_bytes(&b), &read));
    assert_int_equal(read.count, 4);
    assert_int_equal(read.next_replica, 10);
    for (int i = 0; i < 4; i++)
        assert_true(read.member[i].replica == i + 1 && read.member[i].node == i + 1 &&
                    read.member[i].role == (i == 3 ? PAXOS_LEARNER : PAXOS_VOTER));
    for (size_t cut = 0; cut < b.size; cut++)
        assert_false(paxos_config_decode(bytes_of(b.data, cut), &read));
    for (size_t at = 0; at < 2; at++) { /* the version and the number of members */
        b.data[at] ^= 0x80;
        assert_false(paxos_config_decode(buf_bytes(&b), &read));
        b.data[at] ^= 0x80;
    }
    buf_u8(&b, 0);
    assert_false(paxos_config_decode(buf_bytes(&b), &read));

    struct paxos_config bad[8];
    for (int i = 0; i < 8; i++) bad[i] = c;
    bad[0].member[1].replica = 1;
    bad[1].member[1].node = 1;
    bad[2].member[1].replica = 0;
    bad[3].member[1].node = 0;
    bad[4].member[1].role = 3;
    bad[5].next_replica = 4;
    bad[6].count = 0;
    for (int i = 0; i < 3; i++) bad[7].member[i].role = PAXOS_WITNESS;
    for (int i = 0; i < 8; i++) {
        buf_clear(&b);
        paxos_config_encode(&bad[i], &b);
        assert_false(paxos_config_decode(buf_bytes(&b), &read));
    }
    buf_deinit(&b);
}

TEST(a_config_entry_that_does_not_decode_is_counted_as_malformed)
{
    NODE(n, .id = 1, .config = 'a');
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), ENTRIES(CONFIG(1, B(1, 2), 'Z', 0, 0))));
    EXPECT_TRACE(&n, "release Z\n");
    assert_int_equal(paxos_stats(&n.px)->malformed, 1);
    node_end(&n);
}

/* ---- One change at a time, and switching configurations (P13, P14) ---- */

/* Entries below a CONFIG entry may still be in flight. Until it is chosen, the leader proposes
 * nothing above it and has no lease (P17). This leader remains a voter, so it continues at its
 * ballot with the new quorum. */
TEST(nothing_is_proposed_above_an_unchosen_configuration)
{
    NODE(n, .id = 2, .config = 'a');
    node_lead(&n);
    node_supported(&n, 1, 7);
    node_propose(&n, 'A');
    assert_true(paxos_lease_end(&n.px) > n.now);
    node_clear_trace(&n);
    propose_config(&n, 'b');
    EXPECT_TRACE(&n, "append [3 b=1.2 config b on 0] chosen=1 lsn=4\n"
                     "send 2->1 accept b=1.2 at=2 chosen=1 [3 b=1.2 config b on 0]\n"
                     "send 2->3 accept b=1.2 at=2 chosen=1 [3 b=1.2 config b on 0]\n");
    assert_false(paxos_can_propose(&n.px, 1));
    assert_false(paxos_can_reconfigure(&n.px));
    assert_int_equal(paxos_lease_end(&n.px), 0);
    accepted(&n, 1, 2);
    EXPECT_TRACE(&n, "chosen [2 b=1.2 A on 0] valid\n");
    assert_int_equal(paxos_config(&n.px)->member[0].replica, 1);
    accepted(&n, 1, 3);
    EXPECT_TRACE(&n, "send 2->1 commit b=1.2 chosen=3 config=3\n"
                     "chosen [3 b=1.2 config b on 0] valid\n"
                     "send 2->3 commit b=1.2 chosen=3 config=3\n"
                     "send 2->4 commit b=1.2 chosen=3 config=3\n");
    assert_int_equal(paxos_config(&n.px)->member[0].replica, 2);
    assert_true(paxos_config_id(&n.px).position == 3 && paxos_config_id(&n.px).origin == B(1, 2));
    assert_true(paxos_can_propose(&n.px, 1) && paxos_can_reconfigure(&n.px));

    /* Later entries need the vote of replica 3 or 4. The removed replica 1 no longer counts. */
    node_propose(&n, 'B');
    node_sync(&n);
    node_clear_trace(&n);
    accepted(&n, 1, 4);
    EXPECT_TRACE(&n, "");
    accepted(&n, 3, 4);
    EXPECT_TRACE(&n, "chosen [4 b=1.2 B on 2] valid\n"
                     "send 2->3 commit b=1.2 chosen=4 config=3\n"
                     "send 2->4 commit b=1.2 chosen=4 config=3\n");
    node_end(&n);
}

/* A member's progress and lease mark stay with its replica id when its index changes. A new
 * member's support counts only from its first reply, regardless of its node's heartbeats (P17). */
TEST(lease_support_counts_only_the_new_members)
{
    NODE(n, .id = 2, .config = 'a');
    node_lead(&n);
    node_supported(&n, 1, 7);
    propose_config(&n, 'b');
    node_supported(&n, 4, 1ull << 32);
    accepted(&n, 1, 2);
    assert_int_equal(paxos_match(&n.px, 1), 0);
    assert_int_equal(paxos_match(&n.px, 3), 1);
    assert_int_equal(paxos_match(&n.px, 4), 0);
    assert_int_equal(paxos_lease_end(&n.px), 0);
    n.now += MS;
    node_supported(&n, 3, 7);
    assert_int_equal(paxos_lease_end(&n.px), n.now + NODE_LEASE);
    n.now += MS;
    node_supported(&n, 4, 1ull << 32);
    assert_int_equal(paxos_lease_end(&n.px), n.now - MS + NODE_LEASE);
    node_recv(&n, ACCEPTED(.from = 4, .ballot = B(1, 2), .position = 2, .mark = 1ull << 32));
    assert_int_equal(paxos_lease_end(&n.px), n.now + NODE_LEASE);
    node_end(&n);
}

/* An open confirmation round restarts with the new members. */
TEST(a_read_that_waits_is_confirmed_by_the_new_members)
{
    NODE(n, .id = 2, .config = 'a');
    node_lead(&n);
    propose_config(&n, 'b');
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_READ, .seq = 1});
    accepted(&n, 1, 2);
    node_clear_trace(&n);
    node_recv(&n, CONFIRMED(.from = 1, .ballot = B(1, 2), .seq = 1, .mark = 7));
    node_recv(&n, CONFIRMED(.from = 3, .ballot = B(1, 2), .seq = 1, .mark = 7));
    EXPECT_TRACE(&n, "");
    node_recv(&n, CONFIRMED(.from = 4, .ballot = B(1, 2), .seq = 2, .mark = 7));
    EXPECT_TRACE(&n, "read ready seq=1 at=2\n");
    node_end(&n);
}

/* A follower switches configurations when it learns that the entry is chosen, not when it accepts
 * the entry. */
TEST(a_follower_switches_when_the_entry_is_chosen)
{
    NODE(n, .id = 3, .config = 'a');
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2),
                         ENTRIES(NOOP(1, B(1, 2)), CONFIG(2, B(1, 2), 'b', 0, 0))));
    assert_int_equal(paxos_config_id(&n.px).position, 0);
    node_clear_trace(&n);
    node_recv(&n, COMMIT(.from = 2, .ballot = B(1, 2), .chosen = 2, .config = 2));
    EXPECT_TRACE(&n, "chosen [1 b=1.2 noop]\n"
                     "chosen [2 b=1.2 config b on 0] valid take\n");
    assert_int_equal(paxos_config_id(&n.px).position, 2);
    assert_true(paxos_is_voter(&n.px));
    node_end(&n);
}

/* All replicas skip a CONFIG entry whose base is not the configuration in force (P13). A leader
 * that adopts such an entry continues to propose above it. */
TEST(a_configuration_on_another_base_changes_nothing)
{
    NODE(n, .id = 3, .config = 'b', .config_id = ID(4, B(1, 2)));
    struct paxos_sink sink = node_sink(&n);
    paxos_installed(&n.px, 5, ID(3, B(1, 2)), paxos_config(&n.px), paxos_config_id(&n.px), &sink);
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), .position = 5, .config = 4,
                         ENTRIES(CONFIG(6, B(2, 2), 'c', 0, 0), E(7, B(2, 2), 'A', 3, B(1, 2)))));
    node_sync(&n);
    n.now += NODE_LEASE;
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 4, .ballot = n.px.prevote_ballot));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, PROMISE(.from = 4, .ballot = n.px.ballot, .config = 4));
    EXPECT_TRACE(&n,
                 "append [6 b=3.3 origin=2.2 config c on 0] chosen=5 lsn=5\n"
                 "append [7 b=3.3 origin=2.2 A on 3] chosen=5 lsn=6\n"
                 "append [8 b=3.3 noop] chosen=5 lsn=7\n"
                 "role leader leader=3\n"
                 "send 3->2 accept b=3.3 at=5 chosen=5 config=4 [6 b=3.3 origin=2.2 config c on "
                 "0] [7 b=3.3 origin=2.2 A on 3] [8 b=3.3 noop]\n"
                 "send 3->4 accept b=3.3 at=5 chosen=5 config=4 [6 b=3.3 origin=2.2 config c on "
                 "0] [7 b=3.3 origin=2.2 A on 3] [8 b=3.3 noop]\n");
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, ACCEPTED(.from = 4, .ballot = n.px.ballot, .position = 8, .config = 4));
    EXPECT_TRACE(&n, "chosen [6 b=3.3 origin=2.2 config c on 0]\n"
                     "chosen [7 b=3.3 origin=2.2 A on 3] valid\n"
                     "chosen [8 b=3.3 noop]\n"
                     "serving\n"
                     "send 3->2 commit b=3.3 chosen=8 config=4\n"
                     "send 3->4 commit b=3.3 chosen=8 config=4\n");
    assert_int_equal(paxos_config_id(&n.px).position, 4);
    node_end(&n);
}

/* ---- Repeating phase 1 (P15) ---- */

/* A leader that finds a CONFIG entry in phase 1 proposes that entry but nothing above it, not even
 * other entries that it found, which stay in place. Once the entry is chosen, the leader repeats
 * phase 1 with the new members. */
TEST(a_leader_that_adopted_a_configuration_repeats_phase_1_with_its_members)
{
    NODE(n, .id = 3, .config = 'a');
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1),
                         ENTRIES(NOOP(1, B(1, 1)), E(2, B(1, 1), 'A', 0, 0),
                                 E(3, B(1, 1), 'B', 2, B(1, 1)))));
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), .chosen = 1,
                         ENTRIES(NOOP(1, B(2, 2)), CONFIG(2, B(2, 2), 'b', 0, 0))));
    node_sync(&n);
    n.now += NODE_LEASE;
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 1, .ballot = n.px.prevote_ballot));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n, PROMISE(.from = 1, .ballot = n.px.ballot,
                          ENTRIES(E(2, B(1, 1), 'A', 0, 0), E(3, B(1, 1), 'B', 2, B(1, 1)),
                                  E(4, B(1, 1), 'C', 3, B(1, 1)))));
    EXPECT_TRACE(&n, "append [2 b=3.3 origin=2.2 config b on 0] chosen=1 lsn=9\n"
                     "release A\n"
                     "release B\n"
                     "release C\n"
                     "role leader leader=3\n"
                     "send 3->1 accept b=3.3 at=1 chosen=1 [2 b=3.3 origin=2.2 config b on 0]\n"
                     "send 3->2 accept b=3.3 at=1 chosen=1 [2 b=3.3 origin=2.2 config b on 0]\n");
    assert_false(paxos_serving(&n.px));
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 1, .ballot = n.px.ballot, .position = 2, .chosen = 1));
    EXPECT_TRACE(&n, "send 3->1 commit b=3.3 chosen=2 config=2\n"
                     "chosen [2 b=3.3 origin=2.2 config b on 0] valid\n"
                     "send 3->2 commit b=3.3 chosen=2 config=2\n"
                     "send 3->4 commit b=3.3 chosen=2 config=2\n"
                     "dropped from 3\n"
                     "role follower leader=0\n"
                     "release b\n"
                     "append promise b=4.3 lsn=10\n"
                     "role candidate leader=0\n"
                     "send 3->2 prepare b=4.3 promised=4.3 at=2 chosen=2 config=2 after=10\n"
                     "send 3->4 prepare b=4.3 promised=4.3 at=2 chosen=2 config=2 after=10\n");
    node_sync(&n);
    node_recv(&n, PROMISE(.from = 1, .ballot = n.px.ballot)); /* Replica 1 was removed. */
    EXPECT_TRACE(&n, "");
    node_recv(&n, PROMISE(.from = 4, .ballot = n.px.ballot));
    EXPECT_TRACE(
        &n,
        "append [3 b=4.3 origin=1.1 B on 2] chosen=2 lsn=11\n"
        "append [4 b=4.3 noop] chosen=2 lsn=12\n"
        "role leader leader=3\n"
        "send 3->2 accept b=4.3 at=2 chosen=2 config=2 [3 b=4.3 origin=1.1 B on 2] [4 b=4.3 noop]\n"
        "send 3->4 accept b=4.3 at=2 chosen=2 config=2 [3 b=4.3 origin=1.1 B on 2] [4 b=4.3 "
        "noop]\n");
    node_end(&n);
}

/* A member whose chosen position is already above the adopted entry reports that position. Its
 * reply counts as a vote for the entry. */
TEST(a_member_that_is_ahead_of_an_adopted_configuration_helps_to_choose_it)
{
    NODE(n, .id = 3, .config = 'a');
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), ENTRIES(CONFIG(1, B(2, 2), 'b', 0, 0))));
    node_sync(&n);
    n.now += NODE_LEASE;
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 1, .ballot = n.px.prevote_ballot));
    node_sync(&n);
    node_recv(&n, PROMISE(.from = 1, .ballot = n.px.ballot));
    node_sync(&n);
    node_clear_trace(&n);
    node_recv(&n,
              ACCEPTED(.from = 2, .ballot = n.px.ballot, .position = 9, .chosen = 9, .config = 1));
    EXPECT_TRACE(&n, "send 3->1 commit b=3.3 chosen=1 config=1\n"
                     "chosen [1 b=3.3 origin=2.2 config b on 0] valid\n"
                     "send 3->2 commit b=3.3 chosen=1 config=1\n"
                     "send 3->4 commit b=3.3 chosen=1 config=1\n"
                     "dropped from 2\n"
                     "role follower leader=0\n"
                     "release b\n"
                     "append promise b=4.3 lsn=5\n"
                     "role candidate leader=0\n"
                     "send 3->2 prepare b=4.3 promised=4.3 at=1 chosen=1 config=1 after=5\n"
                     "send 3->4 prepare b=4.3 promised=4.3 at=1 chosen=1 config=1 after=5\n");
    node_end(&n);
}

/* The leader that proposed a configuration continues above it without a new phase 1. Any candidate
 * in that configuration must therefore use a higher ballot than that leader's, even if it never
 * promised that ballot (P15). */
TEST(a_candidate_uses_a_ballot_above_the_origin_of_its_configuration)
{
    NODE(n, .id = 4, .config = 'b', .config_id = ID(2, B(7, 2)));
    node_recv(&n, LEARN(.from = 3, .chosen = 2, .config = 2,
                        ENTRIES(NOOP(1, B(7, 2)), CONFIG(2, B(7, 2), 'b', 0, 0))));
    assert_int_equal(paxos_promised(&n.px), 0);
    node_clear_trace(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    EXPECT_TRACE(&n, "role precandidate leader=0\n"
                     "send 4->2 prevote b=8.4 at=2 chosen=2 config=2\n"
                     "send 4->3 prevote b=8.4 at=2 chosen=2 config=2\n");
    node_end(&n);
}

/* A candidate that learns of a new configuration abandons its campaign. */
TEST(a_candidate_whose_configuration_changes_starts_over)
{
    NODE(n, .id = 3, .config = 'a');
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 1, .ballot = B(1, 3)));
    node_clear_trace(&n);
    node_recv(&n, LEARN(.from = 2, .chosen = 2, .config = 2,
                        ENTRIES(NOOP(1, B(1, 2)), CONFIG(2, B(1, 2), 'b', 0, 0))));
    EXPECT_TRACE(&n, "append [1 b=1.2 noop] chosen=1 lsn=2\n"
                     "chosen [1 b=1.2 noop]\n"
                     "append [2 b=1.2 config b on 0] chosen=2 lsn=3\n"
                     "chosen [2 b=1.2 config b on 0] valid take\n"
                     "role follower leader=0\n"
                     "send 3->2 resigned b=1.3 chosen=2 config=2\n"
                     "send 3->4 resigned b=1.3 chosen=2 config=2\n");
    assert_int_equal(paxos_role(&n.px), PAXOS_FOLLOWER);
    node_end(&n);
}

/* A new learner starts with a configuration that is ahead of its state. Replaying older CONFIG
 * entries must not change that configuration, and the replica must not lead until its state has
 * reached it. */
TEST(a_replica_behind_its_own_configuration_neither_switches_back_nor_leads)
{
    NODE(n, .id = 4, .config = 'b', .config_id = ID(3, B(1, 2)));
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 2, .ballot = n.px.prevote_ballot, .config = 3));
    node_recv(&n, PREVOTE_OK(.from = 3, .ballot = n.px.prevote_ballot, .config = 3));
    assert_int_equal(paxos_role(&n.px), PAXOS_PRECANDIDATE);
    node_clear_trace(&n);
    node_recv(&n, LEARN(.from = 2, .chosen = 4, .config = 3,
                        ENTRIES(NOOP(1, B(1, 2)), CONFIG(2, B(1, 2), 'e', 0, 0),
                                CONFIG(3, B(1, 2), 'b', 2, B(1, 2)))));
    EXPECT_TRACE(&n, "append [1 b=1.2 noop] chosen=1 lsn=1\n"
                     "chosen [1 b=1.2 noop]\n"
                     "append [2 b=1.2 config e on 0] chosen=2 lsn=2\n"
                     "chosen [2 b=1.2 config e on 0] take\n"
                     "append [3 b=1.2 config b on 2] chosen=3 lsn=3\n"
                     "chosen [3 b=1.2 config b on 2] valid take\n"
                     "send 4->2 fetch at=4 chosen=3 config=3\n");
    assert_int_equal(paxos_config_id(&n.px).position, 3);
    node_end(&n);
}

/* ---- Leaving the group (P18) ---- */

/* The removed leader sends the chosen position to the old and new members. It then sends RESIGNED,
 * so that a new voter campaigns soon. Until the new voters reply, it sends them reminders with
 * back-off. */
TEST(a_removed_leader_notifies_all_members_and_steps_down)
{
    NODE(n, .id = 1, .config = 'e');
    node_lead(&n);
    propose_config(&n, 'c');
    node_clear_trace(&n);
    accepted(&n, 2, 2);
    EXPECT_TRACE(&n, "send 1->2 commit b=1.1 chosen=2 config=2\n"
                     "send 1->3 commit b=1.1 chosen=2 config=2\n"
                     "chosen [2 b=1.1 config c on 0] valid\n"
                     "send 1->4 commit b=1.1 chosen=2 config=2\n"
                     "dropped from 3\n"
                     "role follower leader=0\n"
                     "release c\n"
                     "send 1->4 resigned b=1.1 chosen=2 config=2\n");
    assert_false(paxos_is_voter(&n.px));
    assert_int_equal(paxos_lease_end(&n.px), 0);
    node_heartbeat_from(&n, 4);
    assert_int_equal(paxos_deadline(&n.px), n.now + NODE_TIMEOUT / 4);
    node_tick(&n, 250);
    EXPECT_TRACE(&n, "append chosen 2\n"
                     "send 1->4 learn at=2 chosen=2 config=2\n");
    node_tick(&n, 250);
    EXPECT_TRACE(&n, "");
    node_tick(&n, 250);
    EXPECT_TRACE(&n, "send 1->4 learn at=2 chosen=2 config=2\n");
    node_recv(&n, FETCH(.from = 4, .position = 3, .chosen = 2, .config = 2));
    node_tick(&n, 10000);
    EXPECT_TRACE(&n, "");
    assert_true(paxos_deadline(&n.px) == UINT64_MAX);

    /* The only remaining voter campaigns and elects itself. */
    NODE(f, .id = 4, .config = 'e');
    node_recv(&f, ACCEPT(.from = 1, .ballot = B(1, 1),
                         ENTRIES(NOOP(1, B(1, 1)), CONFIG(2, B(1, 1), 'c', 0, 0))));
    node_sync(&f);
    node_clear_trace(&f);
    node_recv(&f, COMMIT(.from = 1, .ballot = B(1, 1), .chosen = 2, .config = 2));
    node_recv(&f, RESIGNED(.from = 1, .ballot = B(1, 1), .chosen = 2, .config = 2));
    EXPECT_TRACE(&f, "chosen [1 b=1.1 noop]\n"
                     "chosen [2 b=1.1 config c on 0] valid take\n"
                     "role follower leader=0\n");
    node_recv(&f, LEARN(.from = 1, .position = 2, .chosen = 2, .config = 2));
    EXPECT_TRACE(&f, "send 4->1 fetch at=3 chosen=2 config=2\n");
    node_tick(&f, 130);
    node_sync(&f);
    node_sync(&f);
    EXPECT_TRACE(&f, "append promise b=2.4 lsn=4\n"
                     "role candidate leader=0\n"
                     "append [3 b=2.4 noop] chosen=2 lsn=5\n"
                     "role leader leader=4\n"
                     "chosen [3 b=2.4 noop]\n"
                     "serving\n");
    assert_true(paxos_serving(&f.px) && paxos_lease_end(&f.px) == UINT64_MAX);
    node_end(&n), node_end(&f);
}

/* The only voter that knows the configuration is unreachable, and the other voter sends no
 * requests. The witness, which cannot lead, sends reminders to that voter with back-off until the
 * group has a leader. */
TEST(a_witness_without_a_leader_sends_reminders_to_the_voters)
{
    NODE(n, .id = 3, .config = 'a');
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1),
                         ENTRIES(NOOP(1, B(1, 1)), CONFIG(2, B(1, 1), 'f', 0, 0))));
    node_sync(&n);
    node_recv(&n, COMMIT(.from = 1, .ballot = B(1, 1), .chosen = 2, .config = 2));
    node_heartbeat_from(&n, 1), node_heartbeat_from(&n, 2);
    node_tick(&n, 300);
    node_clear_trace(&n);
    node_tick(&n, 300);
    EXPECT_TRACE(&n, ""); /* Replica 1 leads and knows the configuration. */
    node_heartbeat_from(&n, 2);
    node_tick(&n, 600);
    EXPECT_TRACE(&n, "role follower leader=0\n");
    node_heartbeat_from(&n, 2);
    node_tick(&n, 1000);
    EXPECT_TRACE(&n, "send 3->2 learn at=2 chosen=2 config=2\n");
    node_heartbeat_from(&n, 2);
    node_recv(&n, PREVOTE(.from = 2, .ballot = B(2, 2), .position = 2, .chosen = 2, .config = 2));
    node_clear_trace(&n);
    node_tick(&n, 3000);
    EXPECT_TRACE(&n, "");
    node_heartbeat_from(&n, 2);
    node_tick(&n, 1000); /* Replica 2 campaigned but never became leader. */
    EXPECT_TRACE(&n, "send 3->2 learn at=2 chosen=2 config=2\n");
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), .config = 2, .chosen = 2, .position = 2,
                         ENTRIES(NOOP(3, B(2, 2)))));
    node_sync(&n);
    node_clear_trace(&n);
    node_heartbeat_from(&n, 2);
    node_tick(&n, 500);
    EXPECT_TRACE(&n, "");
    node_end(&n);
}

/* A leader that becomes a learner steps down like a removed leader, but remains a member. */
TEST(a_leader_that_becomes_a_learner_steps_down)
{
    NODE(n, .id = 1, .config = 'g');
    n.quiet = true;
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 4, .ballot = n.px.prevote_ballot));
    node_sync(&n);
    node_recv(&n, PROMISE(.from = 4, .ballot = n.px.ballot, .mark = 7));
    node_sync(&n);
    accepted(&n, 4, 1);
    n.quiet = false;
    propose_config(&n, 'j');
    node_clear_trace(&n);
    accepted(&n, 5, 2);
    EXPECT_TRACE(&n, "chosen [2 b=1.1 config j on 0] valid\n"
                     "send 1->4 commit b=1.1 chosen=2 config=2\n"
                     "send 1->5 commit b=1.1 chosen=2 config=2\n"
                     "dropped from 3\n"
                     "role follower leader=0\n"
                     "release j\n"
                     "send 1->4 resigned b=1.1 chosen=2 config=2\n"
                     "send 1->5 resigned b=1.1 chosen=2 config=2\n");
    node_end(&n);
}

/* A removed replica never campaigns and needs no ticks. */
TEST(a_removed_replica_serves_fetches_but_never_campaigns)
{
    NODE(n, .id = 1, .config = 'b', .config_id = ID(2, B(1, 2)));
    struct paxos_sink sink = node_sink(&n);
    paxos_installed(&n.px, 2, ID(0, 0), paxos_config(&n.px), paxos_config_id(&n.px), &sink);
    node_clear_trace(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    EXPECT_TRACE(&n, "");
    node_tick(&n, 20000);
    EXPECT_TRACE(&n, "append chosen 2\n");
    node_recv(&n, FETCH(.from = 4, .position = 1, .config = 0));
    EXPECT_TRACE(&n, "serve fetch to=4 1..2\n");
    node_end(&n);
}

/* ---- Learners and witnesses ---- */

TEST(a_learner_does_not_count_towards_a_quorum)
{
    NODE(n, .id = 1, .config = 'e');
    node_lead(&n);
    node_propose(&n, 'A');
    node_sync(&n);
    node_clear_trace(&n);
    accepted(&n, 4, 2);
    EXPECT_TRACE(&n, "");
    assert_int_equal(paxos_match(&n.px, 4), 2);
    node_supported(&n, 4, 7);
    assert_int_equal(paxos_lease_end(&n.px), 0);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_READ, .seq = 1});
    node_clear_trace(&n);
    node_recv(&n, CONFIRMED(.from = 4, .ballot = B(1, 1), .seq = 1, .mark = 7));
    EXPECT_TRACE(&n, "");
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = 4});
    assert_true(paxos_can_propose(&n.px, 1));

    NODE(f, .id = 4, .config = 'e');
    node_step(&f, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_tick(&f, 20000);
    EXPECT_TRACE(&f, "");
    node_end(&n), node_end(&f);
}

TEST(a_witness_votes_and_never_campaigns)
{
    NODE(n, .id = 3, .config = 'f');
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_tick(&n, 20000);
    EXPECT_TRACE(&n, "");
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(NOOP(1, B(1, 1)))));
    EXPECT_TRACE(&n, "append promise b=1.1 lsn=1\n"
                     "role follower leader=1\n"
                     "append [1 b=1.1 noop] chosen=0 lsn=2\n"
                     "send 3->1 accepted b=1.1 at=1 after=2\n");
    node_sync(&n);
    node_recv(&n, TIMEOUT_NOW(.from = 1, .ballot = B(1, 1), .released = B(1, 1), .chosen = 1));
    EXPECT_TRACE(&n, "");

    NODE(l, .id = 1, .config = 'f');
    node_step(&l, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&l, PREVOTE_OK(.from = 3, .ballot = l.px.prevote_ballot));
    node_sync(&l);
    node_recv(&l, PROMISE(.from = 3, .ballot = l.px.ballot, .mark = 7));
    node_sync(&l);
    accepted(&l, 3, 1);
    assert_true(paxos_serving(&l.px));
    node_step(&l, (struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = 3});
    assert_true(paxos_can_propose(&l.px, 1));
    node_end(&n), node_end(&l);
}

/* The leader's disk is lost, and some chosen entries exist only on the witness. The other voter
 * fetches the entries up to the witness's chosen position, and receives the rest in the witness's
 * promise. */
TEST(entries_that_only_a_witness_has_are_recovered_from_it)
{
    NODE(l, .id = 2, .config = 'f');
    node_step(&l, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_clear_trace(&l);
    node_recv(&l, NACK(.from = 3, .ballot = l.px.prevote_ballot, .promised = B(1, 1), .position = 1,
                       .chosen = 1, .flags = PAXOS_F_BEHIND));
    EXPECT_TRACE(&l, "send 2->3 fetch at=1\n"
                     "role follower leader=0\n");
    node_recv(&l, LEARN(.from = 3, .chosen = 1, ENTRIES(E(1, B(1, 1), 'A', 0, 0))));
    node_step(&l, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&l, PREVOTE_OK(.from = 3, .ballot = l.px.prevote_ballot));
    node_sync(&l);
    node_recv(&l, PROMISE(.from = 3, .ballot = l.px.ballot, .chosen = 1, .mark = 7,
                          ENTRIES(E(2, B(1, 1), 'B', 1, B(1, 1)))));
    node_sync(&l);
    node_clear_trace(&l);
    accepted(&l, 3, 3);
    EXPECT_TRACE(&l, "chosen [2 b=2.2 origin=1.1 B on 1] valid\n"
                     "chosen [3 b=2.2 noop]\n"
                     "serving\n"
                     "send 2->1 commit b=2.2 chosen=3\n"
                     "send 2->3 commit b=2.2 chosen=3\n");
    node_end(&l);
}

/* ---- Growing from one voter ---- */

/* The sole voter chooses the CONFIG entry with its own disk write. Later entries need the new
 * member, which catches up first. */
TEST(a_single_voter_adds_a_second_voter)
{
    NODE(n, .id = 1, .config = 'i');
    node_sync(&n);
    node_sync(&n);
    assert_true(paxos_serving(&n.px) && paxos_lease_end(&n.px) == UINT64_MAX);
    node_clear_trace(&n);
    node_reconfigure(&n, 'd');
    assert_int_equal(paxos_lease_end(&n.px), 0);
    EXPECT_TRACE(&n, "append [2 b=1.1 config d on 0] chosen=1 lsn=3\n"
                     "send 1->2 accept b=1.1 at=1 chosen=1 [2 b=1.1 config d on 0]\n");
    node_sync(&n);
    EXPECT_TRACE(&n, "chosen [2 b=1.1 config d on 0] valid\n"
                     "send 1->2 commit b=1.1 chosen=2 config=2\n");
    assert_int_equal(paxos_lease_end(&n.px), 0);
    node_propose(&n, 'A');
    node_sync(&n);
    node_clear_trace(&n);
    assert_int_equal(paxos_chosen(&n.px), 2);
    node_recv(&n, NACK(.from = 2, .ballot = B(1, 1), .promised = B(1, 1), .position = 1,
                       .flags = PAXOS_F_GAP));
    EXPECT_TRACE(
        &n,
        "send 1->2 learn b=1.1 chosen=2 config=2 stream [1 b=1.1 noop] [2 b=1.1 config d on 0]\n"
        "send 1->2 accept b=1.1 at=2 chosen=2 config=2 [3 b=1.1 A on 0]\n");
    accepted(&n, 2, 3);
    EXPECT_TRACE(&n, "chosen [3 b=1.1 A on 0] valid\n"
                     "release d\n"
                     "release A\n"
                     "send 1->2 commit b=1.1 chosen=3 config=2\n");
    node_end(&n);
}

/* The leader sends nothing more to a new member while that member's node is unreachable (P11). */
TEST(an_unreachable_new_member_is_not_probed)
{
    NODE(n, .id = 1, .config = 'i');
    node_sync(&n), node_sync(&n);
    node_reconfigure(&n, 'g');
    node_sync(&n);
    node_clear_trace(&n);
    n.quiet = true;
    for (int i = 0; i < 11; i++) node_tick(&n, 100);
    n.quiet = false;
    node_tick(&n, 100);
    assert_int_equal(paxos_role(&n.px), PAXOS_LEADER);
    EXPECT_TRACE(&n, "");
    node_end(&n);
}

/* ---- Non-members (P16) ---- */

/* A non-member with an older configuration that requests votes is rejected as behind, which makes
 * it fetch the missing entries. */
TEST(a_non_member_with_an_older_configuration_is_rejected_as_behind)
{
    NODE(n, .id = 3, .config = 'b', .config_id = ID(2, B(1, 2)));
    struct paxos_sink sink = node_sink(&n);
    paxos_installed(&n.px, 2, ID(0, 0), paxos_config(&n.px), paxos_config_id(&n.px), &sink);
    node_clear_trace(&n);
    node_recv(&n, PREVOTE(.from = 1, .ballot = B(9, 1), .position = 9));
    node_recv(&n, PREPARE(.from = 1, .ballot = B(9, 1), .position = 9));
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(9, 1), .position = 1, ENTRIES(NOOP(2, B(9, 1)))));
    EXPECT_TRACE(&n, "send 3->1 nack b=9.1 at=2 chosen=2 config=2 behind\n"
                     "send 3->1 nack b=9.1 at=2 chosen=2 config=2 behind\n"
                     "send 3->1 nack b=9.1 at=2 chosen=2 config=2 behind\n");
    node_recv(&n, COMMIT(.from = 1, .ballot = B(9, 1), .chosen = 9));
    node_recv(&n, TIMEOUT_NOW(.from = 1, .ballot = B(9, 1)));
    EXPECT_TRACE(&n, "");
    node_recv(&n, FETCH(.from = 1, .position = 1));
    EXPECT_TRACE(&n, "serve fetch to=1 1..2\n");

    /* This is how a removed leader learns of its removal. */
    NODE(l, .id = 1, .config = 'a');
    node_lead(&l);
    node_propose(&l, 'A');
    node_clear_trace(&l);
    node_recv(&l, NACK(.from = 3, .ballot = B(1, 1), .promised = B(1, 2), .position = 2,
                       .config = 2, .flags = PAXOS_F_BEHIND));
    EXPECT_TRACE(&l, "dropped from 2\n"
                     "role follower leader=0\n"
                     "send 1->2 resigned b=1.1 chosen=1\n"
                     "send 1->3 resigned b=1.1 chosen=1\n"
                     "send 1->3 fetch at=2 chosen=1\n");
    node_end(&n), node_end(&l);
}

/* An unknown sender with the same or a newer configuration gets the same replies as a member,
 * because the receiver is the one that lags, and an acceptor's decisions do not depend on the
 * membership. The acceptor sends no lease mark, because it could not honor that lease. */
TEST(a_non_member_with_a_newer_configuration_is_treated_as_a_member)
{
    NODE(n, .id = 3, .config = 'a');
    node_recv(&n, PREVOTE(.from = 4, .ballot = B(3, 4), .position = 0, .config = 2));
    node_recv(&n, PREPARE(.from = 4, .ballot = B(3, 4), .position = 0, .config = 2));
    EXPECT_TRACE(&n, "send 3->4 prevote_ok b=3.4\n"
                     "append promise b=3.4 lsn=1\n"
                     "send 3->4 promise b=3.4 after=1\n");
    node_sync(&n);
    n.quiet = true;
    node_recv(&n, ACCEPT(.from = 4, .ballot = B(3, 4), .config = 2, ENTRIES(NOOP(1, B(3, 4)))));
    n.quiet = false;
    assert_int_equal(paxos_leader(&n.px), 4);
    assert_int_equal(paxos_mark_for(&n.px, 4), 0);
    assert_int_not_equal(paxos_mark_for(&n.px, 2), 0);
    /* The replica has seen evidence of a newer configuration, so it fetches it. */
    node_tick(&n, 130);
    EXPECT_TRACE(&n, "send 3->4 fetch at=1\n");
    node_end(&n);
}

TEST(votes_of_non_members_do_not_count)
{
    NODE(n, .id = 3, .config = 'a');
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    node_recv(&n, PREVOTE_OK(.from = 4, .ballot = B(1, 3), .config = 9));
    assert_int_equal(paxos_role(&n.px), PAXOS_PRECANDIDATE);
    node_recv(&n, PREVOTE_OK(.from = 1, .ballot = B(1, 3)));
    node_sync(&n);
    node_recv(&n, PROMISE(.from = 4, .ballot = B(1, 3), .config = 9));
    assert_int_equal(paxos_role(&n.px), PAXOS_CANDIDATE);
    node_recv(&n, PROMISE(.from = 1, .ballot = B(1, 3)));
    node_sync(&n);
    node_recv(&n, ACCEPTED(.from = 4, .ballot = B(1, 3), .position = 1));
    assert_int_equal(paxos_chosen(&n.px), 0);
    node_clear_trace(&n);
    node_recv(&n, NACK(.from = 4, .ballot = B(1, 3), .promised = B(8, 4), .position = 1,
                       .flags = PAXOS_F_GAP));
    node_recv(&n, CONFIRMED(.from = 4, .ballot = B(1, 3), .seq = 1));
    EXPECT_TRACE(&n, "");
    assert_int_equal(paxos_match(&n.px, 4), 0);
    node_end(&n);
}

/* Before its restart, an acceptor may have known the lease holder's node from a configuration that
 * it has since forgotten. It must wait for any lease that it may have granted (P17). */
TEST(a_restarted_acceptor_waits_even_for_an_unknown_lease_holder)
{
    NODE(n, .id = 3, .config = 'a', .promised = B(5, 4), .restarted = true);
    node_recv(&n, PREPARE(.from = 2, .ballot = B(6, 2)));
    EXPECT_TRACE(&n, "send 3->2 nack b=6.2 promised=5.4 lease\n");
    n.now += NODE_LEASE + MS;
    node_recv(&n, PREPARE(.from = 2, .ballot = B(6, 2)));
    EXPECT_TRACE(&n, "append promise b=6.2 lsn=1\n"
                     "send 3->2 promise b=6.2 after=1\n");
    node_end(&n);
}

/* ---- Snapshots (P19) ---- */

/* While a snapshot replaces its state, a replica marks nothing as chosen and does not campaign. It
 * continues to work as an acceptor. */
TEST(a_replica_installing_a_snapshot_accepts_and_promises_but_chooses_nothing)
{
    NODE(n, .id = 3, .config = 'a');
    struct paxos_sink sink = node_sink(&n);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_CAMPAIGN});
    paxos_install_begin(&n.px, &sink);
    assert_true(paxos_installing(&n.px));
    assert_int_equal(paxos_role(&n.px), PAXOS_FOLLOWER);
    node_clear_trace(&n);
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), .chosen = 2,
                         ENTRIES(NOOP(1, B(1, 2)), E(2, B(1, 2), 'A', 0, 0),
                                 E(3, B(1, 2), 'B', 2, B(1, 2)))));
    node_sync(&n);
    node_recv(&n, COMMIT(.from = 2, .ballot = B(1, 2), .chosen = 3));
    node_recv(&n, LEARN(.from = 2, .chosen = 3, ENTRIES(NOOP(1, B(1, 2)))));
    EXPECT_TRACE(&n, "append promise b=1.2 lsn=1\n"
                     "role follower leader=2\n"
                     "append [1 b=1.2 noop] chosen=0 lsn=2\n"
                     "append [2 b=1.2 A on 0] chosen=0 lsn=3\n"
                     "append [3 b=1.2 B on 2] chosen=0 lsn=4\n"
                     "send 3->2 accepted b=1.2 at=3 after=4\n");
    assert_int_equal(paxos_chosen(&n.px), 0);
    /* The replica does not report a gap among chosen entries, because the snapshot will fill it. It
     * must report a gap above them, because a leader sends a snapshot only after its own barrier is
     * chosen. */
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), .position = 5, .chosen = 5));
    EXPECT_TRACE(&n, "send 3->2 accepted b=1.2 at=3\n");
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(1, 2), .position = 5, .chosen = 3));
    EXPECT_TRACE(&n, "send 3->2 nack b=1.2 promised=1.2 at=4 gap\n");
    node_tick(&n, 20000);
    EXPECT_TRACE(&n, "role follower leader=0\n");
    node_recv(&n, PREPARE(.from = 1, .ballot = B(2, 1), .position = 0));
    EXPECT_TRACE(
        &n, "append promise b=2.1 lsn=5\n"
            "send 3->1 promise b=2.1 [1 b=1.2 noop] [2 b=1.2 A on 0] [3 b=1.2 B on 2] after=5\n");

    struct paxos_config next;
    assert_true(node_config('b', &next));
    paxos_installed(&n.px, 2, ID(2, B(1, 2)), &next, ID(1, B(1, 2)), &sink);
    EXPECT_TRACE(&n, "release A\n");
    assert_false(paxos_installing(&n.px));
    assert_int_equal(paxos_chosen(&n.px), 2);
    assert_int_equal(paxos_config_id(&n.px).position, 1);
    node_tick(&n, 10);
    EXPECT_TRACE(&n, "send 3->2 fetch at=3 chosen=2 config=1\n");
    node_end(&n);
}

TEST(a_snapshot_installation_resumes_after_a_crash)
{
    struct node n = {.id = 3, .config = 'a'};
    node_init(&n);
    struct paxos_sink sink = node_sink(&n);
    paxos_restore_applied(&n.px, 1, ID(0, 0));
    paxos_restore_installing(&n.px);
    struct paxos_entry e = E(2, B(1, 2), 'A', 0, 0);
    n.held['A'] += 1;
    paxos_restore_entry(&n.px, &e, &sink);
    paxos_restore_chosen(&n.px, 2);
    node_start(&n);
    EXPECT_TRACE(&n, "");
    assert_int_equal(paxos_chosen(&n.px), 1);
    paxos_installed(&n.px, 5, ID(5, B(1, 2)), paxos_config(&n.px), ID(0, 0), &sink);
    EXPECT_TRACE(&n, "release A\n");
    assert_int_equal(paxos_chosen(&n.px), 5);
    node_end(&n);
}

/* The record of an interrupted installation stores only the applied position. A snapshot at exactly
 * that position is new enough, and supplies the base of the entries above it. */
TEST(a_resumed_installation_accepts_a_snapshot_at_its_starting_position)
{
    struct node n = {.id = 3, .config = 'a'};
    node_init(&n);
    struct paxos_sink sink = node_sink(&n);
    paxos_restore_applied(&n.px, 5, ID(0, 0));
    paxos_restore_installing(&n.px);
    node_start(&n);
    paxos_installed(&n.px, 5, ID(5, B(1, 2)), paxos_config(&n.px), ID(0, 0), &sink);
    node_recv(&n, ACCEPT(.from = 2, .ballot = B(2, 2), .position = 5,
                         ENTRIES(E(6, B(2, 2), 'A', 5, B(1, 2)))));
    node_clear_trace(&n);
    node_recv(&n, COMMIT(.from = 2, .ballot = B(2, 2), .chosen = 6));
    EXPECT_TRACE(&n, "chosen [6 b=2.2 A on 5] valid take\n");
    node_end(&n);
}

/* After a restart, the replica recovers configurations from the log entries above its applied
 * position. */
TEST(recovery_switches_only_to_configurations_that_the_log_marks_as_chosen)
{
    struct node n = {.id = 3, .config = 'a'};
    node_init(&n);
    struct paxos_sink sink = node_sink(&n);
    struct paxos_entry e[] = {NOOP(1, B(1, 2)), CONFIG(2, B(1, 2), 'e', 0, 0),
                              CONFIG(3, B(1, 2), 'b', 2, B(1, 2))};
    for (int i = 0; i < 3; i++) {
        if (e[i].value) n.held[(uintptr_t)e[i].value] += 1;
        paxos_restore_entry(&n.px, &e[i], &sink);
    }
    paxos_restore_chosen(&n.px, 2);
    node_start(&n);
    EXPECT_TRACE(&n, "chosen [1 b=1.2 noop]\n"
                     "chosen [2 b=1.2 config e on 0] valid take\n");
    assert_int_equal(paxos_config_id(&n.px).position, 2);
    assert_int_equal(paxos_config(&n.px)->count, 4);
    node_end(&n);
}

/* ---- Malformed input ---- */

static char any_letter(struct prng *r)
{
    return (char)('a' + (int)prng_below(r, 11));
}

/* Random messages from members and non-members, with CONFIG entries, must not fail an assertion or
 * leak a value handle. */
TEST(random_messages_with_configurations_never_break_an_invariant)
{
    struct prng r;
    prng_init(&r, 7);
    for (int run = 0; run < 300; run++) {
        NODE(n, .id = 1, .config = 'e');
        n.quiet = true;
        if (prng_below(&r, 2)) node_lead(&n);
        for (int i = 0; i < 300; i++) {
            struct paxos_entry e[4];
            uint32_t count = (uint32_t)prng_below(&r, 5);
            paxos_ballot b = B(1 + prng_below(&r, 6), (uint16_t)(1 + prng_below(&r, 5)));
            uint64_t first = prng_below(&r, 8), base = prng_below(&r, 3);
            for (uint32_t k = 0; k < count; k++) {
                e[k] = (struct paxos_entry)E(first + k, b, 'A' + (int)prng_below(&r, 26), base, b);
                if (prng_below(&r, 3) == 0) e[k] = (struct paxos_entry)NOOP(first + k, b);
                if (prng_below(&r, 3) == 0)
                    e[k] = (struct paxos_entry)CONFIG(first + k, b, any_letter(&r), base,
                                                      base ? b : 0);
            }
            struct paxos_message m = {.type = (uint8_t)prng_below(&r, PAXOS_MESSAGE_TYPES),
                                      .flags = (uint8_t)prng_below(&r, 32),
                                      .from = (uint16_t)(2 + prng_below(&r, 4)),
                                      .ballot = prng_below(&r, 3) ? b : n.px.ballot,
                                      .promised = prng_below(&r, 4) ? 0 : b,
                                      .released = prng_below(&r, 4) ? 0 : n.px.promised,
                                      .position = first ? first - 1 : prng_below(&r, 8),
                                      .chosen = prng_below(&r, 8),
                                      .config = prng_below(&r, 6),
                                      .seq = prng_below(&r, 4),
                                      .mark = 7,
                                      .entry_count = count,
                                      .entries = e};
            if (m.type != PAXOS_LEARN || count == 0) node_recv(&n, m);
            if (prng_below(&r, 4) == 0) node_sync(&n);
            if (prng_below(&r, 8) == 0) node_tick(&n, prng_below(&r, 500));
            if (prng_below(&r, 4) == 0 && paxos_can_propose(&n.px, 10)) node_propose(&n, 'Z');
            if (prng_below(&r, 6) == 0 && paxos_can_reconfigure(&n.px))
                node_reconfigure(&n, any_letter(&r));
        }
        node_end(&n);
    }
}

TEST(a_witness_does_not_campaign_when_the_leader_hands_over_to_it)
{
    NODE(n, .id = 3, .config = 'f');
    node_recv(&n, ACCEPT(.from = 1, .ballot = B(1, 1), ENTRIES(NOOP(1, B(1, 1)))));
    node_recv(&n, TIMEOUT_NOW(.from = 1, .ballot = B(1, 1), .chosen = 1));
    assert_int_equal(n.px.role, PAXOS_FOLLOWER);
    node_step(&n, (struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = 2});
    assert_false(paxos_transferring(&n.px) || n.px.transfer.to);
    node_end(&n);
}
