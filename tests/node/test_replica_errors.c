/* Replicas whose storage engine fails a read, whose state has diverged, or whose peers send
 * malformed frames. */
#include "cluster.h"
#include "internal_requests.h"

#include "base/hash.h"
#include "node/groups/groups.h"
#include "node/replica/background.h"
#include "node/replica/fork.h"
#include "node/replica/read_index.h"
#include "node/replica/receipts.h"
#include "node/replica/replica.h"
#include "paxos/msg.h"
#include "shard/key_layout.h"

#define OK "+OK\r\n"

/* ---- failed reads ---- */

static struct {
    struct engine_ops ops;
    const struct engine_ops *real;
    int countdown; /* negative once the read has failed */
} reads;

/* Only a read that waits for the disk can fail. */
static bool fails(bool block)
{
    return block && reads.countdown-- == 0;
}

static enum engine_result failing_get(struct engine *e, struct bytes key, bool block,
                                      struct buf *value)
{
    return fails(block) ? ENGINE_E_IO : reads.real->get(e, key, block, value);
}

static enum engine_result failing_get_at(struct engine *e, const struct engine_snapshot *at,
                                         struct bytes key, struct buf *value)
{
    return fails(true) ? ENGINE_E_IO : reads.real->get_at(e, at, key, value);
}

static enum engine_result failing_next(struct engine_iter *it, struct bytes *key,
                                       struct bytes *value)
{
    return fails(true) ? ENGINE_E_IO : reads.real->iter_next(it, key, value);
}

/* Starts a node with cold caches. Only the failed read may prevent that. */
static void start_failing(struct cluster *c, uint32_t node)
{
    struct member *m = &c->member[node];
    char error[400] = "";
    world_boot(c->w, node);
    world_enter(c->w, node);
    m->config.engine = m->engine = engine_mem_open(m->disk);
    engine_mem_set_miss(m->engine, 1000000, 1);
    reads.real = m->engine->ops;
    reads.ops = *reads.real;
    reads.ops.get = failing_get, reads.ops.get_at = failing_get_at,
    reads.ops.iter_next = failing_next;
    m->engine->ops = &reads.ops;
    m->node = node_new(world_io(c->w, node), &m->config, error, sizeof error);
    world_leave(c->w, node);
    if (m->node) return;
    assert_true(reads.countdown < 0 && *error);
    world_die(c->w, node);
    engine_close(m->engine);
    world_reap(c->w, node, WORLD_EXIT);
    cluster_start(c, node);
}

static void expect_equal_replicas(struct cluster *c, uint32_t group)
{
    uint64_t position[3], digest[3], keys;
    for (int waits = 0;; waits++) {
        bool equal = true;
        for (uint32_t i = 0; i < 3 && equal; i++) {
            world_enter(c->w, i);
            equal = !group_find(c->member[i].node, group)->rebuild.suspect &&
                    node_digest(c->member[i].node, group, &position[i], &digest[i], &keys) &&
                    position[i] == position[0];
            world_leave(c->w, i);
        }
        if (equal) break;
        assert_true(waits < 300);
        cluster_run(c, 103);
    }
    assert_true(digest[1] == digest[0] && digest[2] == digest[0]);
}

/* Polls until the reply matches a pattern, and fails after 30 s. */
static void await_reply(struct client *k, const char *line, const char *pattern)
{
    SCOPED_BUF reply = {0};
    for (int waits = 0; waits < 150; waits++) {
        client_sendf(k, "%s", line);
        if (bytes_glob(bytes_str(pattern), client_reply(k, &reply), false)) return;
        cluster_run(k->cluster, 200);
    }
    fail_msg("%s: %.*s", line, (int)reply.size, (const char *)reply.data);
}

static void flush_and_stop(struct cluster *c)
{
    cluster_run(c, 200);
    for (uint32_t i = 0; i < c->nodes; i++) {
        world_enter(c->w, i);
        internal_flush_memtables(c->member[i].node);
        world_leave(c->w, i);
    }
    cluster_run(c, 200);
    for (uint32_t i = 0; i < c->nodes; i++) cluster_kill(c, i);
}

static void use_cold_data(struct cluster *c)
{
    struct client *k = client_open(c, 0), *stale = client_open(c, cluster_other(c, 1));
    client_check(stale, "READONLY\r\nGET a", OK "$1\r\n1\r\n");
    client_check(k, "INCR a", ":2\r\n");
    client_check(k, "LMOVE list b LEFT LEFT", "$1\r\nx\r\n");
    client_check(k, "EVAL \"return redis.call('get', 'a') + redis.call('llen', 'b')\" 2 a b",
                 ":3\r\n");
    client_check(k, "KEYS li*", "*1\r\n$4\r\nlist\r\n");
    await_reply(k, "SNAPSHOT CREATE", "[^-]*");
    if (HAS_SEARCH) await_reply(k, "FT.SEARCH ix @n:[7,7] NOCONTENT", "?2\r\n:1\r\n*doc*");
    await_reply(k, "DBSIZE", ":4\r\n"); /* without the key that expires */
}

static bool run_with_failed_read(int nth)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_open(&c, 0);
    if (HAS_SEARCH) client_check(k, "FT.CREATE ix SCHEMA n NUMERIC", OK);
    client_check(k, "HSET doc n 7\r\nSET a 1\r\nRPUSH list x y\r\nSET brief 1 PX 2000",
                 ":1\r\n" OK ":2\r\n" OK);
    flush_and_stop(&c);
    reads.countdown = nth;
    for (uint32_t i = 0; i < 3; i++) start_failing(&c, i);
    cluster_settle(&c);
    use_cold_data(&c);
    bool has_failed = reads.countdown < 0;
    reads.countdown = -1;
    for (uint32_t group = 0; group < 2; group++) expect_equal_replicas(&c, group);
    cluster_deinit(&c);
    return has_failed;
}

TEST(clients_get_the_right_replies_whichever_read_of_the_engine_fails, VERIFY)
{
    int nth = 0;
    while (run_with_failed_read(nth)) nth++;
    assert_true(nth > 100);
}

/* The key `a` is in slot 0x3c87. */
TEST(a_key_that_no_replica_can_read_is_an_error_and_the_other_keys_stay_available)
{
    for (uint32_t nodes = 1; nodes <= 3; nodes += 2) {
        struct cluster c;
        cluster_init(&c, nodes, 1, nodes);
        client_check(client_open(&c, 0), "MSET a 1 b 2", OK);
        flush_and_stop(&c);
        for (uint32_t i = 0; i < nodes; i++) {
            assert_true(engine_mem_corrupt(c.member[i].disk, BYTES("\x3c\x87"), BYTES("\x3c\x88")));
            cluster_start(&c, i);
        }
        cluster_settle(&c);
        struct client *k = client_open(&c, 0);
        await_reply(k, "GET a", "-IOERR*");
        await_reply(k, "INCR b", ":3\r\n");
        for (uint32_t i = 0; i < nodes; i++) engine_mem_heal(c.member[i].disk);
        await_reply(k, "GET a", "$1\r\n1\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_node_does_not_start_with_a_replica_whose_membership_is_corrupt)
{
    struct cluster c;
    struct shard_record record;
    struct reader counts;
    SCOPED_BUF key = {0}, value = {0}, changed = {0};
    cluster_init(&c, 1, 1, 1);
    flush_and_stop(&c);
    keys_applied(&key, 0);
    struct engine *e = engine_mem_open(c.member[0].disk);
    assert_int_equal(engine_get(e, buf_bytes(&key), true, &value), ENGINE_FOUND);
    engine_close(e);
    assert_true(shard_record_decode(0, buf_bytes(&value), &record, &counts));
    record.config.size--;
    shard_record_encode(&record, &changed);
    cluster_put_row(&c, 0, buf_bytes(&key), buf_bytes(&changed));
    cluster_expect_refusal(&c, 0, "the membership in this replica's stored record is corrupt");
    cluster_deinit(&c);
}

static void delete_row(void *key, struct view *v)
{
    struct bytes value;
    if (view_get(v, *(struct bytes *)key, &value) == VIEW_FOUND) view_del(v, *(struct bytes *)key);
}

TEST(a_background_write_that_cannot_read_fails_and_has_its_replica_checked)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    client_check(client_open(&c, 0), "SET a 1", OK);
    flush_and_stop(&c);
    reads.countdown = -1;
    for (uint32_t i = 0; i < 3; i++) start_failing(&c, i);
    cluster_settle(&c);
    cluster_run(&c, 2000);
    uint32_t leader = cluster_leader(&c, 0);
    struct bytes row = BYTES("\x3c\x87row");
    struct leader_write w = {delete_row, &row, .block = true};
    reads.countdown = 0;
    world_enter(c.w, leader);
    assert_int_equal(replica_write(group_find(c.member[leader].node, 0), &w, NULL), SHARD_FAILED);
    world_leave(c.w, leader);
    assert_int_equal(group_find(c.member[leader].node, 0)->rebuild.suspect, REPLICA_DAMAGED);
    expect_equal_replicas(&c, 0);
    assert_int_equal(c.member[leader].repairs, 1);
    cluster_deinit(&c);
}

static int hidden_key_warnings;

static void count_hidden_keys(void *ctx, enum log_level level, const char *line)
{
    (void)ctx;
    hidden_key_warnings += level == LOG_LEVEL_WARN && strstr(line, "--databases 6 or more");
}

TEST(a_node_warns_of_keys_in_a_database_that_its_clients_cannot_select)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    client_check(client_open(&c, 0), "SELECT 9\r\nSET a 1\r\nMOVE a 5", OK OK ":1\r\n");
    c.member[0].config.callbacks.log_line = count_hidden_keys;
    for (uint8_t databases = 6; databases >= 5; databases--) {
        flush_and_stop(&c);
        c.member[0].config.databases = databases;
        cluster_start(&c, 0);
        assert_int_equal(hidden_key_warnings, databases == 5);
    }
    cluster_deinit(&c);
}

/* ---- divergence ---- */

static struct group *replica_on(struct cluster *c, uint32_t node)
{
    return group_find(c->member[node].node, 0);
}

static void write_for_a_while(struct cluster *c)
{
    struct client *k = client_open(c, cluster_leader(c, 0));
    for (int i = 0; i < 5; i++) {
        client_check(k, "SET k v", OK);
        cluster_run(c, 2000);
    }
}

TEST(of_two_replicas_that_differ_the_follower_stops)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_kill(&c, cluster_other(&c, 0));
    uint32_t leader = cluster_leader(&c, 0), follower = cluster_other(&c, 0);
    for (uint32_t i = 0; i < 3; i++) /* as after a rebuild: the dead replica has no vote */
        if (c.member[i].node) consistency_reset(replica_on(&c, i));
    replica_on(&c, follower)->shard->checksum.sum++;
    client_check(client_open(&c, leader), "SET k v", OK);
    cluster_run(&c, 1000);
    assert_false(group_is_forked(replica_on(&c, leader)));
    assert_true(group_is_forked(replica_on(&c, follower)));
    cluster_deinit(&c);
}

TEST(replicas_without_a_checksum_adopt_the_leaders_and_then_detect_divergence)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t follower = cluster_other(&c, 0);
    for (uint32_t i = 0; i < 3; i++)
        replica_on(&c, i)->shard->checksum = (struct state_checksum){.sum = i + 1};
    write_for_a_while(&c);
    for (uint32_t i = 0; i < 3; i++) assert_false(group_is_forked(replica_on(&c, i)));
    replica_on(&c, follower)->shard->checksum.sum++;
    write_for_a_while(&c);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(group_is_forked(replica_on(&c, i)), i == follower);
    cluster_deinit(&c);
}

/* ---- outages ---- */

TEST(a_replica_that_is_cut_off_releases_the_pin_of_an_expired_snapshot)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t follower = cluster_other(&c, 0);
    await_reply(client_open(&c, 0), "SNAPSHOT CREATE TTL 2", "[^-]*");
    cluster_run(&c, 100);
    cluster_isolate(&c, follower, true);
    assert_int_equal(internal_pin_count(c.member[follower].node), 1);
    cluster_run(&c, 30000);
    assert_int_equal(internal_pin_count(c.member[follower].node), 0);
    cluster_deinit(&c);
}

static void lead_again(struct cluster *c, uint32_t leader)
{
    for (uint32_t from = leader, to = (leader + 1) % 3, i = 0; i < 2; from = to, to = leader, i++) {
        world_enter(c->w, from);
        internal_hand_over(c->member[from].node, 0, (uint16_t)(to + 1));
        world_leave(c->w, from);
        cluster_run(c, 300);
    }
    assert_int_equal(cluster_leader(c, 0), leader);
}

TEST(once_a_term_is_forgotten_its_writes_are_unknown_and_its_reads_are_repeated)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct group *g = replica_on(&c, leader);
    struct reply_barrier write = {.term = g->term, .position = g->shard->applied}, read = write;
    read.read_seq = 1;
    for (int i = 0; i <= GROUP_PAST_TERMS; i++) {
        assert_int_equal(group_barrier_state(g, &write), BARRIER_READY);
        lead_again(&c, leader);
    }
    assert_int_equal(group_barrier_state(g, &write), BARRIER_UNKNOWN);
    assert_int_equal(group_barrier_state(g, &read), BARRIER_NOT_DONE);
    cluster_deinit(&c);
}

/* A merge that a replica cannot apply makes it lost. */
TEST(a_lost_replica_serves_and_applies_nothing_until_it_is_rebuilt)
{
    for (int leads = 0; leads < 2; leads++) {
        struct cluster c;
        cluster_init(&c, 3, 1, 3);
        uint32_t node = leads ? cluster_leader(&c, 0) : cluster_other(&c, 0);
        struct group *g = replica_on(&c, node);
        struct client *k = client_open(&c, node);
        client_check(k, "INCR n", ":1\r\n");
        cluster_run(&c, 1003);
        world_enter(c.w, node);
        rebuild_lost(g, "a test has lost it");
        world_leave(c.w, node);
        assert_false(group_serves(g) || group_may_serve_soon(g));
        client_check(k, "GET n", "$1\r\n1\r\n");
        client_check(k, "INCR n\r\nGET n", ":2\r\n$1\r\n2\r\n");
        expect_equal_replicas(&c, 0);
        assert_int_equal(c.member[node].installs, 1);
        cluster_deinit(&c);
    }
}

TEST(one_replica_keeps_its_data_when_all_are_rebuilt_again_and_again)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "INCR n", ":1\r\n");
    cluster_run(&c, 2000);
    for (uint32_t step = 0; step < 600; step++) {
        uint32_t node = step / 100 % 3;
        world_enter(c.w, node);
        group_rebuild(replica_on(&c, node), "a test suspects it");
        world_leave(c.w, node);
        world_run(c.w, world_now(c.w) + 500 * MICROSECOND, NULL);
    }
    await_reply(k, "GET n", "$1\r\n1\r\n");
    cluster_deinit(&c);
}

/* ---- malformed frames ---- */

/* Encodes the leader's message that an entry with the value "junk" is chosen. */
static void put_chosen_junk(const struct group *leader, const struct group *to, struct buf *out)
{
    paxos_ballot ballot = leader->leadership.ballot;
    struct paxos_entry e = {.position = paxos_chosen(to->px) + 1,
                            .ballot = ballot,
                            .origin = ballot,
                            .base = to->shard->last_valid,
                            .kind = PAXOS_DATA,
                            .size = 4,
                            .hash = hash64(BYTES("junk"), 0)};
    paxos_message_encode(&(struct paxos_message){.type = PAXOS_LEARN,
                                                 .from = leader->replica,
                                                 .to = to->replica,
                                                 .ballot = ballot,
                                                 .chosen = e.position,
                                                 .entries = &e,
                                                 .entry_count = 1},
                         out);
    buf_append_bytes(out, BYTES("junk"));
}

TEST(a_paxos_message_that_is_cut_altered_or_from_another_node_is_dropped)
{
    struct cluster c;
    SCOPED_BUF m = {0};
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), follower = cluster_other(&c, 0);
    uint16_t from = (uint16_t)(leader + 1), third = (uint16_t)(4 - leader - follower);
    struct group *g = replica_on(&c, follower);
    uint64_t chosen = paxos_chosen(g->px);
    put_chosen_junk(replica_on(&c, leader), g, &m);
    world_enter(c.w, follower);
    for (size_t size = 0; size < m.size; size++)
        group_message(g, bytes_of(m.data, size), NULL, from);
    group_message(g, buf_bytes(&m), NULL, third);
    m.data[m.size - 1] ^= 1;
    group_message(g, buf_bytes(&m), NULL, from);
    world_leave(c.w, follower);
    assert_int_equal(g->node->stats.bad_frames, m.size + 2);
    assert_int_equal(paxos_chosen(g->px), chosen);
    cluster_deinit(&c);
}

TEST(a_node_stops_rather_than_skip_a_chosen_entry_that_it_cannot_apply)
{
    struct cluster c;
    SCOPED_BUF m = {0};
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), follower = cluster_other(&c, 0);
    struct group *g = replica_on(&c, follower);
    uint64_t applied = g->shard->applied;
    c.member[follower].may_exit = true;
    world_enter(c.w, follower);
    for (int i = 0; i < 2; i++) {
        buf_clear(&m);
        put_chosen_junk(replica_on(&c, leader), g, &m);
        group_message(g, buf_bytes(&m), NULL, (uint16_t)(leader + 1));
    }
    assert_int_equal(g->shard->applied, applied);
    assert_false(group_may_serve_soon(g));
    world_leave(c.w, follower);
    assert_non_null(strstr(c.member[follower].fatal_message, "cannot apply the chosen entry"));
    cluster_deinit(&c);
}

TEST(a_frame_about_a_transaction_must_be_complete_but_may_name_an_unknown_group)
{
    struct cluster c;
    SCOPED_BUF frame = {0};
    cluster_init(&c, 3, 1, 3);
    buf_u8(&frame, true);
    buf_u32(&frame, 99);
    buf_u64(&frame, internal_txn_id(c.member[1].node, 1).coordinator);
    buf_u64(&frame, 1);
    for (size_t size = 0; size <= frame.size; size++)
        assert_int_equal(
            internal_receive_txn_frame(c.member[0].node, 2, bytes_of(frame.data, size)),
            size == frame.size);
    cluster_deinit(&c);
}

/* A command would run twice if its sender took an unreadable receipt for an absent one. */
TEST(a_replica_does_not_claim_to_have_searched_malformed_receipts)
{
    struct cluster c;
    SCOPED_BUF found = {0};
    cluster_init(&c, 1, 1, 1);
    struct group *g = replica_on(&c, 0);
    uint64_t position = g->shard->next;
    world_enter(c.w, 0);
    assert_true(group_propose_mark(g));
    buf_append_bytes(&g->shard->receipts, BYTES("junk"));
    world_leave(c.w, 0);
    client_check(client_open(&c, 0), "SET k v", OK);
    assert_int_equal(receipts_find(g->node, &(struct receipt_query){0}, &found).from, position);
    cluster_deinit(&c);
}

TEST(a_read_index_below_its_own_applied_position_is_rejected)
{
    struct read_index index;
    for (uint64_t position = 4; position <= 5; position++) {
        SCOPED_BUF answer = {0};
        buf_u64(&answer, 5), buf_u64(&answer, position), buf_u64(&answer, 1000);
        assert_int_equal(read_index_get(buf_bytes(&answer), &index), position == 5);
    }
}

static void keep_failure(void *ctx, struct parsed_reply got)
{
    *(enum failure *)ctx = got.failure;
}

/* The arguments are junk of the sizes that numbers and transaction ids have, in each combination.
 */
TEST(a_leader_rejects_malformed_requests_of_a_coordinator)
{
    static const char *const names[] = {"synod|lock", "synod|apply", "synod|prepare"};
    static const size_t sizes[] = {3, 8, 16};
    struct cluster c;
    uint8_t junk[16];
    memset(junk, 0xff, sizeof junk);
    cluster_init(&c, 1, 1, 1);
    for (size_t round = 0; round < 3 * 9; round++) {
        const char *name = names[round / 9];
        struct bytes v[16];
        enum failure why = FAILURE_NONE;
        for (size_t i = 0; i < 16; i++)
            v[i] = bytes_of(junk, sizes[(i == 0 ? round : round / 3) % 3]);
        world_enter(c.w, 0);
        internal_send(c.member[0].node, name,
                      &(struct cmd_args){v, (uint32_t)abs(command_named(name)->arity) - 2},
                      keep_failure, &why);
        world_leave(c.w, 0);
        cluster_run(&c, 200);
        assert_int_not_equal(why, FAILURE_NONE);
    }
    assert_int_equal(internal_txn_count(c.member[0].node, 0), 0);
    cluster_deinit(&c);
}
