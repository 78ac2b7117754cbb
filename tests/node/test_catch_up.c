/* Replicas that are behind: the memory that they use, the log that is retained for them, and the
 * snapshots that they receive. */
#include "cluster.h"
#include "internal_requests.h"

#include "node/groups/groups.h"
#include "node/replica/catch_up.h"

#include <errno.h>
#include <stdlib.h>

#define SEGMENT_BYTES  (64u << 10)
#define MEMTABLE_BYTES (32u << 10)
#define VALUE_BYTES    4000

/* One group on three nodes. `leader` and `other` are always up, and `late` falls behind. */
struct fixture {
    struct cluster c;
    uint32_t leader, other, late;
    struct client *k; /* connected to `other` */
};

static void prepare(struct fixture *f)
{
    cluster_prepare(&f->c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        struct node_config *c = &f->c.member[i].config;
        c->wal_segment_bytes = SEGMENT_BYTES;
        c->wal_quota_bytes = 4 * SEGMENT_BYTES;
        c->memtable_bytes = MEMTABLE_BYTES;
        c->snapshot_chunk = 2 * VALUE_BYTES;
    }
}

static void start(struct fixture *f)
{
    for (uint32_t i = 0; i < 3; i++) cluster_start(&f->c, i);
    cluster_settle(&f->c);
    cluster_run(&f->c, 2000);
    f->leader = cluster_leader(&f->c, 0);
    f->other = (f->leader + 1) % 3;
    f->late = (f->leader + 2) % 3;
    f->k = client_open(&f->c, f->other);
}

static void set_up(struct fixture *f)
{
    prepare(f);
    start(f);
}

static struct node *node_at(const struct fixture *f, uint32_t i)
{
    return f->c.member[i].node;
}

static struct group *group_at(const struct fixture *f, uint32_t i)
{
    return group_find(node_at(f, i), 0);
}

static struct wal_stats wal_at(const struct fixture *f, uint32_t i)
{
    struct wal_stats s;
    wal_stats(node_at(f, i)->wal, &s);
    return s;
}

/* Writes `count` values to `keys` different keys. */
static void write_values(struct fixture *f, const char *prefix, int count, int keys)
{
    for (int i = 0; i < count; i++) {
        client_sendf(f->k, "SET %s%d %0*d", prefix, i % keys, VALUE_BYTES, i);
        client_expect(f->k, "+OK\r\n");
    }
}

static bool has_caught_up(struct fixture *f, uint32_t i)
{
    const struct shard *s = group_at(f, i)->shard;
    return s && s->applied >= group_at(f, f->other)->shard->applied;
}

static void await_caught_up(struct fixture *f, int seconds)
{
    for (int i = 0; i < 10 * seconds && !has_caught_up(f, f->late); i++) cluster_run(&f->c, 100);
    assert_true(has_caught_up(f, f->late));
}

/* The late node misses 1.2 MB, nearly five times the quota, beside 2 MB of other data. */
static void miss_much_log(struct fixture *f)
{
    write_values(f, "cold", 500, 500);
    cluster_run(&f->c, 2000);
    cluster_kill(&f->c, f->late);
    write_values(f, "hot", 300, 5);
    cluster_run(&f->c, 2000);
    assert_true(wal_at(f, f->other).retained_bytes > 8 * SEGMENT_BYTES);
}

static void expect_catch_up_from_log(struct fixture *f)
{
    cluster_start(&f->c, f->late);
    await_caught_up(f, 20);
    assert_int_equal(f->c.member[f->late].installs, 0);
}

/* ---- a slow storage engine ---- */

static struct {
    struct engine_ops ops;
    const struct engine_ops *real;
    struct world *w;
    uint32_t host;
    uint64_t ingest_ms, wipe_ms, wipes;
} slow;

static int ingest_slowly(struct engine *e, struct engine_source *source)
{
    uint64_t ms = source->wipe_count ? slow.wipe_ms : slow.ingest_ms;
    if (world_runs_work(slow.w, slow.host)) world_delay_work(slow.w, slow.host, ms * MILLISECOND);
    slow.wipes += source->wipe_count;
    return slow.real->ingest(e, source);
}

static void slow_down(struct fixture *f, uint32_t i, uint64_t ingest_ms, uint64_t wipe_ms)
{
    struct engine *e = f->c.member[i].engine;
    slow.real = e->ops;
    slow.ops = *e->ops;
    slow.ops.ingest = ingest_slowly;
    slow.w = f->c.w;
    slow.host = i;
    slow.ingest_ms = ingest_ms;
    slow.wipe_ms = wipe_ms;
    slow.wipes = 0;
    e->ops = &slow.ops;
}

/* ---- memory ---- */

static size_t memory_at(const struct fixture *f, uint32_t i)
{
    const struct group *g = group_at(f, i);
    return (g->shard ? layers_memory(g->shard->layers) : 0) + wal_queued_bytes(node_at(f, i)->wal) +
           paxos_unchosen_bytes(g->px);
}

TEST(a_catch_up_waits_for_flushes_and_receives_each_entry_once, CI)
{
    enum { LIMIT = 256 << 10 };
    struct fixture f;
    size_t peak = 0;
    prepare(&f);
    for (uint32_t i = 0; i < 3; i++) f.c.member[i].config.memtable_bytes = LIMIT;
    start(&f);
    cluster_kill(&f.c, f.late);
    write_values(&f, "key", 1000, 1000);
    cluster_start(&f.c, f.late);
    slow_down(&f, f.late, 1000, 0);
    for (int ms = 0; ms < 60000 && !has_caught_up(&f, f.late); ms++) {
        cluster_run(&f.c, 1);
        if (memory_at(&f, f.late) > peak) peak = memory_at(&f, f.late);
    }
    assert_true(has_caught_up(&f, f.late));
    assert_in_range(peak, LIMIT, 8 * LIMIT);
    uint64_t sent = node_at(&f, f.leader)->stats.catch_up_log_bytes +
                    node_at(&f, f.other)->stats.catch_up_log_bytes;
    assert_in_range(sent, 900 * VALUE_BYTES, 1100 * VALUE_BYTES);
    cluster_deinit(&f.c);
}

TEST(a_former_leader_catches_up_although_its_empty_memtable_exceeds_the_limit)
{
    struct fixture f;
    set_up(&f);
    struct client *k = client_open(&f.c, f.leader);
    internal_flush_memtables(node_at(&f, f.leader));
    cluster_run(&f.c, 1000);
    cluster_isolate(&f.c, f.leader, true);
    for (int i = 0; i < 500; i++) client_sendf(k, "SET lost%d x", i);
    cluster_run(&f.c, 5000);
    f.late = f.leader;
    node_at(&f, f.late)->config.memtable_bytes = memory_at(&f, f.late) / 8;
    write_values(&f, "key", 300, 10);
    cluster_isolate(&f.c, f.late, false);
    await_caught_up(&f, 60);
    cluster_deinit(&f.c);
}

TEST(a_repeated_request_does_not_repeat_entries_that_are_on_their_way)
{
    struct fixture f;
    set_up(&f);
    cluster_kill(&f.c, f.late);
    write_values(&f, "key", 300, 300);
    cluster_start(&f.c, f.late);
    for (int ms = 0; ms < 60000 && !has_caught_up(&f, f.late); ms++) {
        uint64_t sent = node_at(&f, f.leader)->stats.catch_up_log_bytes;
        const struct group_peer *gp = group_peer(group_at(&f, f.leader), (uint16_t)(f.late + 1));
        if (sent && !gp->reading)
            catch_up_serve(group_at(&f, f.leader), gp->replica, gp->last_learn.first);
        cluster_run(&f.c, 1);
    }
    assert_true(has_caught_up(&f, f.late));
    assert_in_range(node_at(&f, f.leader)->stats.catch_up_log_bytes, 1, 330 * VALUE_BYTES);
    cluster_deinit(&f.c);
}

TEST(a_follower_whose_flushes_are_slow_falls_behind_instead_of_growing)
{
    struct fixture f;
    set_up(&f);
    slow_down(&f, f.late, 30000, 0);
    for (int i = 0; i < 600; i++) {
        char prefix[16];
        snprintf(prefix, sizeof prefix, "key%d:", i);
        write_values(&f, prefix, 1, 1);
        assert_in_range(memory_at(&f, f.late), 0, 24 * MEMTABLE_BYTES);
    }
    slow.ingest_ms = 0;
    await_caught_up(&f, 40);
    cluster_deinit(&f.c);
}

TEST(a_replica_that_installs_a_snapshot_keeps_few_entries_in_memory)
{
    struct fixture f;
    prepare(&f);
    for (uint32_t i = 0; i < 3; i++) {
        f.c.member[i].config.budget_bytes = 128u << 20;
        f.c.member[i].config.wal_segment_bytes = 1u << 20;
        f.c.member[i].config.wal_quota_bytes = 4u << 20;
    }
    start(&f);
    write_values(&f, "key", 10, 10);
    slow_down(&f, f.late, 20000, 20000);
    group_rebuild(group_at(&f, f.late), "a test");
    cluster_run(&f.c, 2000);
    for (int i = 0; i < 150; i++) {
        client_sendf(f.k, "SET large %040000d", i);
        client_expect(f.k, "+OK\r\n");
    }
    assert_true(paxos_installing(group_at(&f, f.late)->px));
    assert_in_range(memory_at(&f, f.late), 1u << 20, 3u << 20);
    slow.ingest_ms = 0;
    await_caught_up(&f, 30);
    cluster_deinit(&f.c);
}

static uint64_t resident_bytes;

static uint64_t resident(void *ctx, uint64_t target_bytes)
{
    (void)ctx;
    (void)target_bytes;
    return resident_bytes;
}

TEST(a_large_command_is_rejected_if_its_working_memory_would_exceed_the_budget)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 0);
    c.member[0].config.budget_bytes = 256u << 20;
    c.member[0].config.callbacks.resident_bytes = resident;
    resident_bytes = 180u << 20; /* just below the point at which all commands are rejected */
    cluster_start(&c, 0);
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "MSET a %05600d b %05600d", 1, 2);
    client_expect(k, "+OK\r\n");
    client_check(
        k, "LCS a b IDX MINMATCHLEN 9999",
        "-OOM this node has used up its memory budget (node-memory), usually for replies that "
        "clients do not read; nothing was changed, retry later\r\n"); /* 120 MiB */
    resident_bytes = 100u << 20;
    client_check(k, "LCS a b IDX MINMATCHLEN 9999",
                 "*4\r\n$7\r\nmatches\r\n*0\r\n$3\r\nlen\r\n:5599\r\n");
    assert_int_equal(c.member[0].node->memory.reserved_bytes, 0);
    cluster_deinit(&c);
}

/* ---- the log for an absent node ---- */

TEST(a_node_that_missed_more_than_the_quota_catches_up_from_the_log)
{
    struct fixture f;
    set_up(&f);
    miss_much_log(&f);
    expect_catch_up_from_log(&f);
    assert_in_range(node_at(&f, f.leader)->stats.catch_up_log_bytes, 290 * VALUE_BYTES,
                    330 * VALUE_BYTES);
    cluster_run(&f.c, 5000);
    assert_int_equal(wal_at(&f, f.leader).retained_bytes, 0);
    assert_int_equal(wal_at(&f, f.other).retained_bytes, 0);
    cluster_deinit(&f.c);
}

TEST(the_retained_log_survives_restarts_of_the_other_nodes, CI)
{
    struct fixture f;
    set_up(&f);
    miss_much_log(&f);
    for (uint32_t i = 0; i < 3; i++) {
        if (i == f.late) continue;
        cluster_kill(&f.c, i);
        cluster_start(&f.c, i);
        cluster_settle(&f.c);
    }
    f.k = client_open(&f.c, f.other);
    write_values(&f, "hot", 50, 5);
    expect_catch_up_from_log(&f);
    cluster_deinit(&f.c);
}

TEST(a_replica_gets_the_entries_that_its_leader_lacks_from_another_replica)
{
    struct fixture f;
    set_up(&f);
    miss_much_log(&f);
    node_at(&f, f.leader)->config.assumed_copy_bytes = 1;
    cluster_run(&f.c, 3000);
    assert_int_equal(wal_at(&f, f.leader).retained_bytes, 0);
    expect_catch_up_from_log(&f);
    assert_int_equal(cluster_leader(&f.c, 0), f.leader);
    cluster_deinit(&f.c);
}

TEST(a_replica_that_cannot_use_the_other_replica_gets_a_snapshot_also_with_slow_timers)
{
    struct fixture f;
    prepare(&f);
    for (uint32_t i = 0; i < 3; i++) {
        f.c.member[i].config.timing.election_ms = 1500;
        f.c.member[i].config.no_relays = true;
    }
    start(&f);
    miss_much_log(&f);
    node_at(&f, f.leader)->config.assumed_copy_bytes = 1;
    cluster_run(&f.c, 3000);
    world_block(f.c.w, f.late, f.other, true), world_block(f.c.w, f.other, f.late, true);
    cluster_start(&f.c, f.late);
    await_caught_up(&f, 30);
    assert_int_equal(f.c.member[f.late].installs, 1);
    cluster_deinit(&f.c);
}

TEST(the_log_is_released_once_a_snapshot_would_be_cheaper, CI)
{
    struct fixture f;
    set_up(&f);
    miss_much_log(&f);
    write_values(&f, "hot", 600, 5);
    cluster_run(&f.c, 3000);
    assert_int_equal(wal_at(&f, f.other).retained_bytes, 0);
    cluster_start(&f.c, f.late);
    await_caught_up(&f, 20);
    assert_int_equal(f.c.member[f.late].installs, 1);
    cluster_deinit(&f.c);
}

TEST(the_log_is_released_once_the_node_is_dead)
{
    struct fixture f;
    set_up(&f);
    miss_much_log(&f);
    assert_int_equal(retention_absence_limit_ms(node_at(&f, f.other)), 300000);
    client_check(f.k, "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    cluster_run(&f.c, 5000);
    assert_int_equal(wal_at(&f, f.other).retained_bytes, 0);
    assert_int_equal(retention_absence_limit_ms(node_at(&f, f.other)), 1000);
    cluster_deinit(&f.c);
}

TEST(the_log_for_an_absent_node_never_makes_a_small_disk_reject_writes)
{
    struct fixture f;
    prepare(&f);
    for (uint32_t i = 0; i < 3; i++) {
        f.c.member[i].config.assumed_copy_bytes = 1u << 30;
        world_disk(f.c.w, i)->capacity = 30 * SEGMENT_BYTES;
    }
    start(&f);
    cluster_kill(&f.c, f.late);
    for (int i = 0; i < 100; i++) {
        write_values(&f, "hot", 8, 5);
        cluster_run(&f.c, 50);
        assert_true(io_disk_free_bytes(node_at(&f, f.other)->io) > 2 * SEGMENT_BYTES);
    }
    assert_true(wal_at(&f, f.other).released > 0);
    assert_in_range(retention_absence_limit_ms(node_at(&f, f.other)), 0, 20000);
    cluster_deinit(&f.c);
}

/* ---- snapshots ---- */

/* The late node starts to receive 800 KB, which takes 40 s. */
static void begin_slow_transfer(struct fixture *f)
{
    prepare(f);
    for (uint32_t i = 0; i < 3; i++) {
        f->c.member[i].config.assumed_copy_bytes = 1;
        f->c.member[i].config.snapshot_rate = 20000;
    }
    start(f);
    cluster_kill(&f->c, f->late);
    write_values(f, "key", 200, 200);
    cluster_run(&f->c, 2000);
    cluster_start(&f->c, f->late);
}

/* Returns the first number with this name in the node's SYNOD STATUS, or -1. */
static long status_number(struct fixture *f, uint32_t i, const char *name)
{
    SCOPED_BUF reply = {0};
    struct client *k = client_open(&f->c, i);
    client_sendf(k, "SYNOD STATUS");
    struct bytes json = client_reply(k, &reply);
    client_close(k);
    const char *at = memmem(json.data, json.size, name, strlen(name));
    return at ? strtol(at + strlen(name) + strlen("\":"), NULL, 10) : -1;
}

static uint32_t count_sends(const struct fixture *f)
{
    uint32_t sends = 0;
    for (uint32_t i = 0; i < f->c.nodes; i++) sends += f->c.member[i].sends;
    return sends;
}

TEST(a_receiver_that_deletes_its_old_data_for_minutes_is_not_given_up, CI)
{
    struct fixture f;
    begin_slow_transfer(&f);
    slow_down(&f, f.late, 0, 120000);
    while (!f.c.member[f.late].installs && !slow.wipes) cluster_run(&f.c, 100);
    slow.wipe_ms = 0; /* each further ingestion deletes only a small range */
    cluster_run(&f.c, 100000);
    /* The receiver has queued all chunks, but it will also need the log that the sender retains. */
    assert_int_equal(f.c.member[f.late].installs, 0);
    assert_non_null(group_peer(group_at(&f, f.leader), (uint16_t)(f.late + 1))->sending);
    await_caught_up(&f, 100);
    assert_int_equal(count_sends(&f), 1);
    cluster_deinit(&f.c);
}

TEST(a_transfer_under_writes_survives_a_stream_of_leader_changes, CI)
{
    struct fixture f;
    begin_slow_transfer(&f);
    cluster_run(&f.c, 5000);
    for (int i = 0; i < 10; i++) {
        uint32_t from = cluster_leader(&f.c, 0), to = from == f.leader ? f.other : f.leader;
        group_hand_over(group_at(&f, from), group_at(&f, to)->replica);
        cluster_run(&f.c, 2000);
        write_values(&f, "hot", 20, 5);
        assert_int_equal(status_number(&f, f.other, "snapshot_from"), f.leader + 1);
        assert_in_range(status_number(&f, f.other, "snapshot_percent"), 1, 99);
    }
    client_sendf(f.k, "SYNOD GROUP TRANSFER 0 %u", f.other + 1);
    client_expect(f.k, "+OK\r\n");
    await_caught_up(&f, 40);
    assert_int_equal(cluster_leader(&f.c, 0), f.other);
    assert_int_equal(count_sends(&f), 1);
    cluster_deinit(&f.c);
}

TEST(a_receiver_rejects_a_second_sender)
{
    struct fixture f;
    begin_slow_transfer(&f);
    cluster_run(&f.c, 5000);
    struct group *g = group_at(&f, f.other);
    group_hand_over(group_at(&f, f.leader), g->replica);
    cluster_run(&f.c, 500);
    group_peer_needs_snapshot(g, group_peer(g, (uint16_t)(f.late + 1)));
    cluster_run(&f.c, 1000);
    assert_int_equal(f.c.member[f.other].sends, 1);
    assert_int_equal(status_number(&f, f.late, "snapshot_from"), f.leader + 1);
    assert_int_equal(f.c.member[f.late].installs, 0); /* it has not installed a part either */
    cluster_deinit(&f.c);
}

TEST(a_transfer_continues_by_range_if_its_sender_restarts)
{
    struct fixture f;
    begin_slow_transfer(&f);
    cluster_run(&f.c, 5000);
    cluster_resign(&f.c, f.leader);
    cluster_kill(&f.c, f.leader);
    cluster_start(&f.c, f.leader);
    cluster_run(&f.c, 6000);
    await_caught_up(&f, 50);
    for (int s = 0; s < 50 && !f.c.member[f.late].repairs; s++) cluster_run(&f.c, 1000);
    assert_int_equal(f.c.member[f.late].repairs, 1);
    assert_int_equal(count_sends(&f), 1);
    cluster_deinit(&f.c);
}

static bool votes(const struct fixture *f, uint32_t i)
{
    const struct paxos_config *config = &group_at(f, f->other)->config;
    int at = paxos_config_member(config, (uint16_t)(i + 1));
    return at >= 0 && config->member[at].role == PAXOS_VOTER;
}

TEST(a_learner_that_has_its_snapshot_does_not_vote_while_it_lacks_much_log)
{
    struct fixture f;
    const uint32_t learner = 3;
    cluster_prepare(&f.c, 3, 1, 3);
    start(&f);
    client_check(f.k, "SYNOD SET moves-max 0", "+OK\r\n");
    write_values(&f, "key", 400, 400);
    uint64_t written = group_at(&f, f.leader)->shard->applied;
    cluster_join(&f.c, learner, f.other);
    cluster_run(&f.c, 3000);
    for (uint32_t i = 0; i < 3; i++) world_link(f.c.w, i, learner)->ns_per_kib = 4 * MILLISECOND;
    client_sendf(f.k, "SYNOD GROUP MOVE 0 %u 4", f.late + 1);
    client_expect(f.k, "+OK\r\n");
    uint32_t lagging_ms = 0;
    for (int ms = 0; ms < 60000 && !votes(&f, learner); ms += 10) {
        const struct shard *s = group_at(&f, learner)->shard;
        if (s && s->applied && s->applied < written) lagging_ms += 10;
        cluster_run(&f.c, 10);
    }
    assert_true(votes(&f, learner));
    assert_in_range(paxos_chosen(group_at(&f, learner)->px), written - 64, UINT32_MAX);
    assert_in_range(lagging_ms, 1000, 60000);
    cluster_deinit(&f.c);
}

TEST(a_replica_is_moved_away_only_after_it_has_sent_its_snapshot, CI)
{
    struct fixture f;
    begin_slow_transfer(&f);
    cluster_run(&f.c, 5000);
    client_sendf(f.k, "SYNOD GROUP TRANSFER 0 %u", f.other + 1);
    client_expect(f.k, "+OK\r\n");
    client_check(f.k, "SYNOD SET moves-max 0", "+OK\r\n");
    node_limit_snapshots(node_at(&f, f.other), 0);
    cluster_join(&f.c, 3, f.other);
    cluster_run(&f.c, 8000);
    client_sendf(f.k, "SYNOD GROUP MOVE 0 %u 4", f.leader + 1);
    client_expect(f.k, "+OK\r\n");
    await_caught_up(&f, 40);
    cluster_run(&f.c, 5000);
    assert_null(group_at(&f, f.leader)->px);
    assert_int_equal(count_sends(&f), 2); /* to the late node and to the new one */
    assert_int_equal(f.c.member[f.late].repairs, 0);
    cluster_deinit(&f.c);
}

TEST(a_replica_that_waits_for_a_snapshot_does_not_pin_the_wal_of_other_groups, CI)
{
    struct fixture f;
    prepare(&f);
    for (uint32_t i = 0; i < 3; i++) f.c.member[i].config.groups = 2;
    start(&f);
    write_values(&f, "{b}", 10, 10);
    await_caught_up(&f, 1);
    cluster_run(&f.c, 1000); /* the flush of these values must not be the work that is slow */
    assert_int_equal(group_at_slot(node_at(&f, f.late), 3300)->id, 0); /* the slot of {b} */
    slow_down(&f, f.late, 60000, 60000);
    group_rebuild(group_at(&f, f.late), "a test");
    cluster_run(&f.c, 3000);
    slow.ingest_ms = slow.wipe_ms = 0;
    write_values(&f, "{b}", 3, 3);
    for (int i = 0; i < 50; i++) {
        write_values(&f, "{a}", 8, 5);
        cluster_run(&f.c, 50);
    }
    assert_true(paxos_installing(group_at(&f, f.late)->px));
    assert_in_range(wal_at(&f, f.late).segments, 1, 12);
    await_caught_up(&f, 80);
    cluster_deinit(&f.c);
}

/* ---- events during a read of the WAL ---- */

static struct {
    struct io_ops ops;
    const struct io_ops *real;
    struct io_file *file;
    struct io_read *read;
} held;

static void hold_read(struct io *io, struct io_file *file, struct io_read *read)
{
    held.file = file, held.read = read;
    io->ops = held.real;
}

/* Restarts the late node, and holds the leader's first read for it until resume_read. */
static void begin_held_read(struct fixture *f)
{
    set_up(f);
    write_values(f, "cold", 300, 300);
    cluster_run(&f->c, 2000);
    cluster_kill(&f->c, f->late);
    write_values(f, "hot", 20, 5);
    cluster_run(&f->c, 2000);
    struct io *io = world_io(f->c.w, f->leader);
    held.real = io->ops, held.ops = *io->ops, held.read = NULL;
    held.ops.file_read = hold_read;
    io->ops = &held.ops;
    cluster_start(&f->c, f->late);
    for (int i = 0; i < 5000 && !held.read; i++) cluster_run(&f->c, 1);
    assert_int_equal(group_at(f, f->leader)->wal.learns, 1);
}

static void resume_read(struct fixture *f)
{
    world_enter(f->c.w, f->leader);
    io_file_read(world_io(f->c.w, f->leader), held.file, held.read);
    world_leave(f->c.w, f->leader);
}

TEST(a_catch_up_continues_from_another_log_if_its_source_crashes_during_a_read)
{
    struct fixture f;
    begin_held_read(&f);
    resume_read(&f);
    cluster_kill(&f.c, f.leader);
    await_caught_up(&f, 20);
    assert_int_equal(f.c.member[f.late].installs, 0);
    cluster_deinit(&f.c);
}

TEST(entries_that_move_to_a_retained_segment_during_their_read_cause_no_snapshot)
{
    struct fixture f;
    begin_held_read(&f);
    write_values(&f, "hot", 150, 5);
    resume_read(&f);
    await_caught_up(&f, 20);
    assert_int_equal(f.c.member[f.late].installs, 0);
    cluster_deinit(&f.c);
}

TEST(a_replica_that_is_moved_away_during_a_read_sends_nothing_and_is_then_removed, CI)
{
    struct fixture f;
    begin_held_read(&f);
    cluster_resign(&f.c, f.leader);
    client_check(f.k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&f.c, 3, f.other);
    cluster_run(&f.c, 8000);
    client_sendf(f.k, "SYNOD GROUP MOVE 0 %u 4", f.leader + 1);
    client_expect(f.k, "+OK\r\n");
    cluster_run(&f.c, 20000);
    assert_null(group_at(&f, f.leader)->px);
    uint64_t sent = node_at(&f, f.leader)->stats.catch_up_log_bytes;
    resume_read(&f);
    cluster_run(&f.c, 5000);
    assert_int_equal(node_at(&f, f.leader)->stats.catch_up_log_bytes, sent);
    assert_false(internal_has_replica(node_at(&f, f.leader), 0));
    await_caught_up(&f, 1);
    cluster_deinit(&f.c);
}

static int fail_open(struct io *io, const char *name, uint64_t bytes, struct io_file **file)
{
    if (!strstr(name, "retained")) return held.real->file_open(io, name, bytes, file);
    return -EMFILE;
}

TEST(a_passing_lack_of_descriptors_for_the_retained_log_causes_no_snapshot)
{
    struct fixture f;
    set_up(&f);
    miss_much_log(&f);
    struct io *leader = world_io(f.c.w, f.leader), *other = world_io(f.c.w, f.other);
    held.real = leader->ops, held.ops = *leader->ops;
    held.ops.file_open = fail_open;
    leader->ops = other->ops = &held.ops;
    cluster_start(&f.c, f.late);
    cluster_run(&f.c, 5000);
    assert_false(has_caught_up(&f, f.late));
    leader->ops = other->ops = held.real;
    await_caught_up(&f, 20);
    assert_int_equal(f.c.member[f.late].installs, 0);
    cluster_deinit(&f.c);
}

TEST(nothing_is_read_for_an_unknown_replica_or_for_the_local_one)
{
    struct fixture f;
    set_up(&f);
    write_values(&f, "key", 1, 1);
    struct group *g = group_at(&f, f.leader);
    catch_up_serve(g, 99, paxos_chosen(g->px));
    catch_up_serve(g, g->replica, paxos_chosen(g->px));
    assert_int_equal(g->wal.learns, 0);
    cluster_deinit(&f.c);
}

/* ---- slow networks ---- */

/* Each entry takes seconds to arrive, and the follower repeats its request meanwhile. */
TEST(a_catch_up_over_a_thin_link_queues_one_message_and_survives_a_reset, CI)
{
    enum { BYTES = 700000, VALUES = 4 };
    for (uint32_t rtt_ms = 0; rtt_ms <= 60; rtt_ms += 60) {
        struct fixture f;
        cluster_prepare(&f.c, 3, 1, 3);
        cluster_set_zones(&f.c, "a,b,c");
        cluster_set_rtt(&f.c, NULL, NULL, rtt_ms);
        start(&f);
        cluster_kill(&f.c, f.late);
        for (int i = 0; i < VALUES; i++) {
            client_sendf(f.k, FILL_STRING "key%d %d", i, BYTES);
            client_expect(f.k, ":700000\r\n");
        }
        cluster_run(&f.c, 2000);
        cluster_set_bandwidth(&f.c, f.c.zone[f.late], NULL, BYTES / 10);
        cluster_start(&f.c, f.late);
        for (int step = 0; !has_caught_up(&f, f.late); step++) {
            assert_true(step < 3000);
            world_link(f.c.w, f.leader, f.late)->reset_ppm = step / 2 == 75 ? 1000000 : 0;
            cluster_run(&f.c, 100);
            const struct peer *p = node_peer(node_at(&f, f.leader), (uint16_t)(f.late + 1));
            assert_in_range(p->out_chunker.queued_bytes, 0, BYTES * 3 / 2);
        }
        assert_int_equal(f.c.member[f.late].installs, 0);
        cluster_deinit(&f.c);
    }
}

TEST(nothing_more_is_read_for_a_replica_while_a_message_to_it_is_queued)
{
    struct fixture f;
    cluster_prepare(&f.c, 3, 1, 3);
    start(&f);
    struct group *g = group_at(&f, f.leader);
    uint64_t position[2];
    for (int i = 0; i < 2; i++) {
        client_check(f.k, FILL_STRING "key 700000", ":700000\r\n");
        position[i] = paxos_chosen(g->px);
    }
    cluster_run(&f.c, 100);
    cluster_isolate(&f.c, f.late, true);
    for (int i = 0; i < 20; i++) {
        world_enter(f.c.w, f.leader);
        catch_up_serve(g, group_at(&f, f.late)->replica, position[i % 2]);
        world_leave(f.c.w, f.leader);
        cluster_run(&f.c, 5);
    }
    assert_in_range(node_peer(g->node, (uint16_t)(f.late + 1))->out_chunker.queued_bytes, 1,
                    1u << 20);
    cluster_deinit(&f.c);
}
