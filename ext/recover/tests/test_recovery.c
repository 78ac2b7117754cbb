/* The recovery of `synod recover`, from the disks of simulated nodes. Tellers move money between
 * accounts and write a receipt for each transfer, so the balances reveal any partial transaction.
 */
#include "cluster.h"

#include "features/backup/archive/catalog.h"
#include "object_store/object_memory.h"
#include "cli/scratch_dir.h"
#include "ext/recover/remnant.h"
#include "base/mem.h"
#include "base/prng.h"
#include "node/core/settings.h"
#include "features/backup/node/coordinator.h"
#include "node/replica/replica.h"
#include "node/wire/identity.h"
#include "shard/key_layout.h"

#define ACCOUNTS      12
#define TRANSFERS_MAX 4000
#define TELLERS       6
#define TRANSFER                                                                                   \
    "EVAL \"redis.call('decr',KEYS[1]) redis.call('incr',KEYS[2]) return "                         \
    "redis.call('incr',KEYS[3])\" 3 a%u a%u r%u"

struct bank {
    struct cluster c;
    struct prng random;
    struct object_bucket *bucket;
    struct object_store *store[CLUSTER_MAX + 1]; /* the last one is for reading */
    struct buf settings;
    uint64_t backup_id; /* 0 without a backup */
    struct teller {
        struct client *client;
        int transfer; /* the one that awaits its reply, or -1 */
    } teller[TELLERS];
    struct transfer {
        uint32_t from, to;
        bool is_acknowledged;
    } transfer[TRANSFERS_MAX];
    uint32_t count;
    bool has_deleted; /* a key that the backup has */
    bool wants_one_time, may_fork;
    uint32_t steps; /* the keys s0, s1, ..., of which each was acknowledged before the next */
    struct survivor *survivor[CLUSTER_MAX];
    uint32_t survivor_count;
};

struct audited {
    bool is_possible;
    enum recovery_limit limit;
    bool has_other_history;
    uint32_t lost;                      /* acknowledged transfers */
    uint32_t steps_kept, steps_skipped; /* the latter are missing before a step that is kept */
};

static uint32_t below(struct bank *b, uint32_t bound)
{
    return (uint32_t)prng_below(&b->random, bound);
}

/* ---- the old cluster ---- */

static struct bank *bank_open_at(uint8_t version, uint64_t seed, uint32_t nodes, uint32_t groups,
                                 bool has_backup, uint64_t wal_bytes)
{
    struct bank *b = mem_zalloc(sizeof *b);
    struct setting_key key;
    prng_init(&b->random, seed);
    b->bucket = object_bucket_new(1);
    for (int i = 0; i <= CLUSTER_MAX; i++) b->store[i] = object_memory_open(b->bucket);
    assert_true(setting_find(BYTES("backup-point-interval-ms"), &key));
    assert_true(setting_append(&key, BYTES("500"), &b->settings, NULL));
    cluster_prepare(&b->c, nodes, groups, nodes == 1 ? 1 : 3);
    for (uint32_t i = 0; i < nodes; i++) {
        struct node_config *config = &b->c.member[i].config;
        config->backup_store = has_backup ? b->store[i] : NULL;
        config->startup_settings = buf_bytes(&b->settings);
        config->release_version = version;
        config->wal_segment_bytes = wal_bytes;
        config->wal_quota_bytes = 2 * wal_bytes;
        cluster_start(&b->c, i);
    }
    cluster_settle(&b->c);
    const struct node *n = b->c.member[0].node;
    for (int i = 0; has_backup && backup_status(n)->state != BACKUP_RUNNING; i++) {
        assert_true(i < 600);
        cluster_run(&b->c, 100);
    }
    b->backup_id = n->ring.backup_id;
    for (uint32_t i = 0; i < TELLERS; i++)
        b->teller[i] = (struct teller){client_open(&b->c, i % nodes), -1};
    return b;
}

static struct bank *bank_open(uint64_t seed, uint32_t nodes, uint32_t groups, bool has_backup,
                              uint64_t wal_bytes)
{
    return bank_open_at(CLUSTER_VERSION, seed, nodes, groups, has_backup, wal_bytes);
}

static void take_reply(struct bank *b, struct teller *t)
{
    struct buf *got = &t->client->got;
    if (t->transfer < 0 || !got->size || got->data[got->size - 1] != '\n') return;
    b->transfer[t->transfer].is_acknowledged = got->data[0] == ':';
    t->transfer = -1;
    buf_clear(got);
}

static void run_tellers(struct bank *b, uint32_t ms, bool send)
{
    for (uint32_t i = 0; i < ms; i++) {
        for (struct teller *t = b->teller; t < b->teller + TELLERS; t++) {
            take_reply(b, t);
            if (!send || t->transfer >= 0 || !t->client->conn || b->count == TRANSFERS_MAX ||
                below(b, 20))
                continue;
            struct transfer *x = &b->transfer[b->count];
            *x = (struct transfer){below(b, ACCOUNTS), below(b, ACCOUNTS)};
            client_sendf(t->client, TRANSFER, x->from, x->to, b->count);
            t->transfer = (int)b->count++;
        }
        cluster_run(&b->c, 1);
    }
}

static void cause_a_fault(struct bank *b)
{
    uint32_t one = below(b, b->c.nodes), other = below(b, b->c.nodes), kind = below(b, 8);
    if (kind < 4 && one != other) {
        world_block(b->c.w, one, other, true);
    } else if (kind == 4) {
        cluster_isolate(&b->c, one, below(b, 2));
    } else if (kind == 5) {
        cluster_kill(&b->c, one);
        cluster_start(&b->c, one);
    } else if (kind > 5) {
        client_sendf(client_open(&b->c, one), "SYNOD GROUP %s %u", kind == 6 ? "SPLIT" : "MERGE",
                     below(b, 3));
    }
}

/* Stops all nodes. The first `count` of them survive. */
static void destroy(struct bank *b, uint32_t count)
{
    char error[512];
    for (uint32_t i = 0; i < b->c.nodes; i++)
        if (b->c.member[i].node) cluster_kill(&b->c, i);
    for (uint32_t i = 0; i < count; i++) {
        struct survivor *s = b->survivor[b->survivor_count++] = mem_zalloc(sizeof *s);
        world_boot(b->c.w, i);
        s->name = "a survivor";
        s->io = world_io(b->c.w, i);
        struct identity identity;
        assert_int_equal(identity_load(s->io, &identity), IDENTITY_FOUND);
        s->node = identity.node;
        s->engine = engine_mem_open(b->c.member[i].disk);
        if (!survivor_open(s, error, sizeof error)) fail_msg("%s", error);
    }
}

static void bank_close(struct bank *b)
{
    for (uint32_t i = 0; i < b->survivor_count; i++) {
        survivor_close(b->survivor[i]);
        engine_close(b->survivor[i]->engine);
        mem_free(b->survivor[i]);
        world_die(b->c.w, i);
        world_reap(b->c.w, i, WORLD_EXIT);
    }
    cluster_deinit(&b->c);
    for (int i = 0; i <= CLUSTER_MAX; i++) object_store_close(b->store[i]);
    object_bucket_free(b->bucket);
    buf_deinit(&b->settings);
    mem_free(b);
}

/* ---- the recovered cluster ---- */

static void expect_keys_of_backup(const struct recovery_input *in, struct engine *recovered)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct replay_options o = {
        .catalog = in->catalog, .to_ms = in->backup_ms, .engine = engine_mem_open(disk)};
    struct replay_result result;
    struct engine_iter *it;
    struct bytes key, value;
    SCOPED_BUF found = {0};
    assert_true(replay_run(&o, &result));
    assert_int_equal(engine_scan_new(o.engine, NULL, BYTES("\0"), BYTES("\xff"), &it),
                     ENGINE_FOUND);
    while (engine_iter_next(o.engine, it, &key, &value) == ENGINE_FOUND)
        if (keys_is_meta(key))
            assert_int_equal(engine_get(recovered, key, true, &found), ENGINE_FOUND);
    engine_iter_free(o.engine, it);
    engine_close(o.engine);
    engine_mem_disk_free(disk);
}

/* Returns the number of acknowledged transfers that are missing. */
static uint32_t audit(const struct bank *b, struct cluster *c)
{
    SCOPED_BUF reply = {0};
    int balance[ACCOUNTS] = {0};
    char line[32], expected[32];
    uint32_t lost = 0;
    cluster_start(c, 0);
    cluster_settle(c);
    struct client *client = client_open(c, 0);
    for (uint32_t i = 0; i < b->count; i++) client_sendf(client, "EXISTS r%u", i);
    for (const struct transfer *t = b->transfer; t < b->transfer + b->count; t++) {
        bool exists = bytes_equal(client_reply(client, &reply), BYTES(":1\r\n"));
        balance[t->from] -= exists;
        balance[t->to] += exists;
        lost += t->is_acknowledged && !exists;
    }
    for (int i = 0; i < ACCOUNTS; i++) {
        snprintf(line, sizeof line, "INCRBY a%d 0", i);
        snprintf(expected, sizeof expected, ":%d\r\n", balance[i]);
        client_check(client, line, expected);
    }
    return lost;
}

static void audit_steps(const struct bank *b, struct cluster *c, struct audited *out)
{
    SCOPED_BUF reply = {0};
    struct client *client = client_open(c, 0);
    for (uint32_t i = 0; i < b->steps; i++) {
        client_sendf(client, "EXISTS s%u", i);
        if (bytes_equal(client_reply(client, &reply), BYTES(":1\r\n")))
            out->steps_skipped = i - out->steps_kept++;
    }
}

static void replay_and_audit(const struct bank *b, const struct recovery_plan *plan,
                             struct audited *out)
{
    struct cluster c;
    struct replay_result result;
    struct restored_summary summary;
    cluster_prepare(&c, 1, 0, 0);
    struct engine *e = engine_mem_open(c.member[0].disk);
    if (!recovery_replay(plan, (struct replay_options){.engine = e, .checks_values = true},
                         &result))
        fail_msg("%s", result.error);
    if (plan->input.catalog && !b->has_deleted) expect_keys_of_backup(&plan->input, e);
    struct restored_point point = {.now_ms = result.now_ms, .recovery = 1};
    if (!restored_prepare(e, &point, &summary, result.error, sizeof result.error))
        fail_msg("%s", result.error);
    engine_close(e);
    out->lost = audit(b, &c);
    audit_steps(b, &c, out);
    cluster_deinit(&c);
}

/* Checks the invariants of recovery.h, and frees the bank. */
static struct audited recover(struct bank *b)
{
    struct archive archive = {.store = b->store[CLUSTER_MAX], .cluster = b->backup_id};
    struct catalog *catalog = NULL;
    struct object_error error;
    struct recovery_plan plan;
    if (b->backup_id) assert_int_equal(catalog_load(&archive, &catalog, &error), ARCHIVE_OK);
    struct recovery_input input = {b->survivor, b->survivor_count, catalog,
                                   catalog ? catalog_status(catalog).restorable_ms : 0,
                                   .mixes_times = !b->wants_one_time};
    if (!recovery_plan(&input, &plan, error.text, sizeof error.text)) fail_msg("%s", error.text);
    struct audited outcome = {plan.is_possible, plan.limit, plan.other_history};
    assert_true(!plan.other_history || b->may_fork);
    assert_true(plan.is_possible || !catalog);
    if (plan.is_possible) replay_and_audit(b, &plan, &outcome);
    recovery_plan_deinit(&plan);
    catalog_free(catalog);
    bank_close(b);
    return outcome;
}

/* ---- tests ---- */

TEST(a_survivor_that_was_up_to_date_loses_nothing, CI)
{
    for (uint32_t i = 0; i < 4; i++) {
        struct bank *b = bank_open(i, 3, i & 1 ? 4 : 1, i & 2, 1u << 20);
        run_tellers(b, 300, true);
        run_tellers(b, 50, false);
        assert_true(b->count > 30);
        destroy(b, 1);
        struct audited o = recover(b);
        assert_true(o.is_possible && o.lost == 0);
    }
}

TEST(groups_that_were_idle_since_their_splits_are_recovered_without_a_backup)
{
    struct bank *b = bank_open(1, 3, 2, false, 1u << 20);
    run_tellers(b, 200, true);
    for (int i = 0; i < 2; i++) {
        run_tellers(b, 50, false);
        client_sendf(client_open(&b->c, 0), "SYNOD GROUP SPLIT %d", i);
        cluster_run(&b->c, 3000);
    }
    destroy(b, 1);
    assert_int_equal(b->survivor[0]->count, 4);
    struct audited o = recover(b);
    assert_true(o.is_possible && o.lost == 0);
}

static void write_steps(struct bank *b, uint32_t through, uint32_t count)
{
    struct client *client = client_open(&b->c, through);
    for (uint32_t end = b->steps + count; b->steps < end; cluster_run(&b->c, 2)) {
        client_sendf(client, "SET s%u 1", b->steps++);
        client_expect(client, "+OK\r\n");
    }
}

/* The first node misses the entries of the second one's group, but no transaction shows that. */
static struct audited recover_steps(uint32_t survivors, bool wants_one_time)
{
    struct bank *b = bank_open(1, 3, 3, false, 1u << 20);
    b->wants_one_time = wants_one_time;
    write_steps(b, 2, 20);
    cluster_run(&b->c, 50);
    world_block(b->c.w, 1, 0, true);
    write_steps(b, 2, 20);
    cluster_run(&b->c, 50);
    destroy(b, survivors);
    return recover(b);
}

TEST(no_write_is_kept_after_one_that_the_survivor_may_have_missed)
{
    struct audited mixed = recover_steps(1, false), cut = recover_steps(1, true);
    assert_true(mixed.steps_skipped > 0);
    assert_true(cut.is_possible && cut.limit == RECOVERY_UNPROVEN);
    assert_true(cut.steps_skipped == 0 && cut.steps_kept >= 5);
}

TEST(survivors_that_meet_every_quorum_need_no_cut)
{
    struct audited o = recover_steps(2, true);
    assert_true(o.is_possible && o.limit == RECOVERY_UNLIMITED && o.steps_kept == 40);
}

TEST(no_plan_ends_before_the_first_cluster_map)
{
    struct bank *b = bank_open(1, 3, 2, false, 1u << 20);
    b->wants_one_time = true;
    client_check(client_open(&b->c, 0), "SET {b} 1", "+OK\r\n");
    cluster_run(&b->c, 50);
    destroy(b, 1);
    struct survivor_replica *r = b->survivor[0]->replica;
    r[0].log[0].ts = r[0].log[1].ts - 1; /* the entry with the map */
    r[1].idle_until_ts = archive_ts_of_ms(1);
    struct audited o = recover(b);
    assert_true(!o.is_possible && o.limit == RECOVERY_UNPROVEN);
}

/* Node 0 keeps writes under high ballots, which node 1 forgets and node 2 never gets. */
static struct audited recover_two_histories(bool have_met)
{
    struct bank *b = bank_open(1, 3, 1, false, 1u << 20);
    struct cluster *c = &b->c;
    b->may_fork = true;
    write_steps(b, 1, 5);
    cluster_kill(c, 2);
    cluster_run(c, 2000);
    cluster_copy_disk(c, 1);
    for (int election = 0; election < 4; election++) {
        group_step(group_find(c->member[cluster_leader(c, 0)].node, 0),
                   &(struct paxos_event){.type = PAXOS_EV_RESIGN});
        cluster_run(c, 2000);
    }
    for (int i = 0; i < 3; i++) client_check(client_open(c, 1), "SET lost 1", "+OK\r\n");
    cluster_run(c, 2000);
    cluster_kill(c, 0), cluster_kill(c, 1);
    cluster_restore_disk(c, 1);
    cluster_start(c, 1), cluster_start(c, 2);
    cluster_run(c, 3000);
    write_steps(b, 2, 20);
    if (have_met) cluster_start(c, 0);
    cluster_run(c, 6000);
    destroy(b, 2);
    return recover(b);
}

TEST(a_recovery_names_the_history_that_it_leaves_out_and_prefers_the_one_that_went_on)
{
    struct audited met = recover_two_histories(true), apart = recover_two_histories(false);
    assert_true(met.has_other_history && apart.has_other_history);
    assert_int_equal(met.steps_kept, 25);
}

TEST(a_backup_is_ahead_of_a_majority_only_if_their_disks_were_set_back)
{
    for (int is_set_back = 0; is_set_back < 2; is_set_back++) {
        struct bank *b = bank_open(1, 3, 2, true, 1u << 20);
        for (uint32_t i = 0; i < 3; i++) cluster_copy_disk(&b->c, i);
        client_sendf(client_open(&b->c, 0), "SYNOD GROUP SPLIT 1");
        write_steps(b, 0, 10);
        cluster_run(&b->c, 3000);
        for (uint32_t i = 0; i < 3 && is_set_back; i++)
            cluster_kill(&b->c, i), cluster_restore_disk(&b->c, i);
        destroy(b, 2);
        struct archive archive = {.store = b->store[CLUSTER_MAX], .cluster = b->backup_id};
        struct catalog *catalog;
        assert_int_equal(catalog_load(&archive, &catalog, &(struct object_error){0}), ARCHIVE_OK);
        struct recovery_input input = {b->survivor, b->survivor_count, catalog};
        assert_int_equal(recovery_backup_is_ahead(&input, true), is_set_back);
        assert_false(recovery_backup_is_ahead(&input, false));
        catalog_free(catalog);
        b->wants_one_time = true;
        assert_int_equal(recover(b).steps_kept, 10);
    }
}

/* From then on, the survivor misses the entries of one of the other nodes' groups. */
static struct bank *cut_one_link(uint64_t seed, uint64_t wal_bytes)
{
    struct bank *b = bank_open(seed, 3, 3, false, wal_bytes);
    run_tellers(b, 100 + below(b, 50), true);
    world_block(b->c.w, 1 + below(b, 2), 0, true);
    run_tellers(b, 100, true);
    return b;
}

TEST(a_transaction_of_which_the_survivor_has_a_part_ends_the_recovered_history, CI)
{
    uint32_t cuts = 0;
    for (uint64_t seed = 0; seed < 8; seed++) {
        struct bank *b = cut_one_link(seed, 1u << 20);
        destroy(b, 1);
        struct audited o = recover(b);
        assert_true(o.is_possible);
        cuts += o.limit == RECOVERY_HALF_TXN;
    }
    assert_true(cuts >= 4);
}

/* No other transaction ends the history earlier. Slow disks keep the steps apart. */
TEST(a_lone_transaction_is_whole_whichever_of_its_steps_the_survivor_has_missed)
{
    for (uint32_t i = 0; i < 32; i++) {
        struct bank *b = bank_open(1, 3, 3, false, 1u << 20);
        for (uint32_t node = 0; node < 3; node++)
            world_disk(b->c.w, node)->write_ns = 4 * MILLISECOND;
        b->transfer[b->count++] = (struct transfer){0, 1 + i / 16};
        client_sendf(b->teller[1].client, TRANSFER, 0u, 1 + i / 16, 0u);
        cluster_run(&b->c, 1 + i % 16 / 2 * 3);
        world_block(b->c.w, 1 + i % 2, 0, true);
        cluster_run(&b->c, 100);
        destroy(b, 1);
        assert_true(recover(b).is_possible);
    }
}

TEST(nothing_is_proved_if_the_partial_transactions_have_left_the_log)
{
    struct bank *b = cut_one_link(1, 128u << 10);
    for (int i = 0; i < 60; i++) {
        client_sendf(client_open(&b->c, 1 + i % 2), FILL_STRING "filler%d 30000", i);
        cluster_run(&b->c, 2);
    }
    destroy(b, 1);
    struct audited o = recover(b);
    assert_true(!o.is_possible && o.limit == RECOVERY_SHORT_LOG);
}

static void flush_node(struct bank *b, uint32_t node)
{
    struct node *n = b->c.member[node].node;
    world_enter(b->c.w, node);
    for (uint32_t i = 0; i < n->group_count; i++) (void)group_flush(n->group[i]);
    world_leave(b->c.w, node);
    cluster_run(&b->c, 50);
}

TEST(nothing_is_proved_if_a_partial_transaction_was_flushed, CI)
{
    uint32_t refusals = 0;
    for (uint64_t seed = 0; seed < 8; seed++) {
        struct bank *b = cut_one_link(seed, 1u << 20);
        flush_node(b, 0);
        destroy(b, 1);
        refusals += !recover(b).is_possible;
    }
    assert_true(refusals > 0);
}

/* The backup has a receipt of a transfer that never happened, which the survivor has deleted. */
TEST(the_backup_supplies_only_the_slots_that_a_survivor_cannot_read)
{
    struct bank *b = bank_open(1, 3, 1, true, 1u << 20);
    run_tellers(b, 300, true);
    run_tellers(b, 50, false);
    b->transfer[b->count] = (struct transfer){0, 1};
    client_sendf(client_open(&b->c, 0), "SET r%u 1", b->count);
    cluster_run(&b->c, 1200);
    for (int64_t point_ms = backup_status(b->c.member[0].node)->point_ms;
         point_ms == backup_status(b->c.member[0].node)->point_ms;)
        cluster_run(&b->c, 5);
    client_sendf(client_open(&b->c, 0), "DEL r%u", b->count++);
    b->has_deleted = true;
    cluster_run(&b->c, 20);
    flush_node(b, 0);
    assert_true(engine_mem_corrupt(b->c.member[0].disk, BYTES("\x10"), BYTES("\x20")));
    destroy(b, 1);
    assert_true(b->survivor[0]->unreadable_count > 0);
    assert_int_equal(recover(b).lost, 0);
}

/* Node 0 misses more than the log keeps, and dies `ms` after it has installed a snapshot of
 * group 1. */
static void lose_record_after_snapshot(uint32_t ms, bool elects, uint8_t version)
{
    struct bank *b = bank_open_at(version, 1, 3, 2, false, 128u << 10);
    struct shard_record stored;
    struct reader counts;
    SCOPED_BUF key = {}, value = {};
    for (int i = 0; i < 3; i++) b->c.member[i].node->config.assumed_copy_bytes = 1;
    run_tellers(b, 100, true);
    cluster_isolate(&b->c, 0, true);
    cluster_run(&b->c, 3000);
    for (int i = 0; i < 60; i++) {
        client_sendf(client_open(&b->c, 1), FILL_STRING "{a}%d 30000", i);
        cluster_run(&b->c, 20);
    }
    for (uint32_t i = 1; elects && i < 3; i++) flush_node(b, i); /* No data follows the snapshot. */
    const struct group *g = group_find(b->c.member[0].node, 1);
    uint64_t before = paxos_chosen(g->px);
    cluster_isolate(&b->c, 0, false);
    for (int i = 0; g->installed <= before; i++, cluster_run(&b->c, 1)) assert_true(i < 10'000);
    if (elects)
        client_sendf(client_open(&b->c, 1), "SYNOD GROUP TRANSFER 1 %u",
                     4 - cluster_leader(&b->c, 1));
    cluster_run(&b->c, ms);
    cluster_kill(&b->c, 0);

    keys_applied(&key, 1);
    struct engine *e = engine_mem_open(b->c.member[0].disk);
    assert_int_equal(engine_get(e, buf_bytes(&key), true, &value), ENGINE_FOUND);
    assert_true(shard_record_decode(1, buf_bytes(&value), &stored, &counts));
    engine_close(e);
    buf_u8(&key, 0);
    assert_true(
        engine_mem_corrupt(b->c.member[0].disk, bytes_of(key.data, key.size - 1), buf_bytes(&key)));
    destroy(b, 1);
    const struct survivor_replica *r = &b->survivor[0]->replica[1];
    assert_int_equal(r->origin, RECORD_LOST);
    assert_true(version >= CLUSTER_VERSION_SNAPSHOT || !r->snapshot.position);
    assert_true(r->is_unplaced || r->end.position >= stored.last_valid.position);
    bank_close(b);
}

TEST(the_log_from_before_a_snapshot_is_not_applied_over_its_rows, CI)
{
    for (uint32_t ms = 0; ms < 8; ms += 2) lose_record_after_snapshot(ms, false, CLUSTER_VERSION);
    lose_record_after_snapshot(1000, true, CLUSTER_VERSION);
    lose_record_after_snapshot(1000, true, CLUSTER_VERSION_MIN);
}

/* Merges group 2 into group 1 and runs `command`. The store then lacks the flush of that merge. */
static void lose_flush_of_merge(struct bank *b, const char *command)
{
    struct member *m = &b->c.member[0];
    struct engine_mem_disk *unmerged = nullptr;
    const struct group *left = group_find(m->node, 1);
    client_sendf(client_open(&b->c, 0), "SYNOD GROUP MERGE 1");
    for (uint32_t ms = 0; left->shard->slot_hi != SLOT_COUNT; ms++) {
        assert_true(ms < 5000);
        engine_mem_disk_free(unmerged);
        unmerged = engine_mem_disk_copy(m->disk);
        cluster_run(&b->c, 1);
    }
    client_check(client_open(&b->c, 0), command, "+OK\r\n");
    cluster_kill(&b->c, 0);
    engine_mem_disk_free(m->disk);
    m->disk = unmerged;
}

/* The key "a" is in a slot of group 2. A remnant needs RocksDB, so an empty store stands for that
 * slot's unreadable rows. */
TEST(a_damaged_slot_gets_the_writes_after_an_unflushed_merge)
{
    struct bank *b = bank_open(1, 1, 3, false, 1u << 20);
    struct recovery_plan plan;
    struct replay_result result;
    struct scratch_dir dir;
    SCOPED_BUF losses = {}, key = {}, value = {};
    uint16_t slot = slot_of(BYTES("a"));
    client_check(client_open(&b->c, 0), "SET a before", "+OK\r\n");
    lose_flush_of_merge(b, "SET a after");
    keys_meta(&key, slot, 0, BYTES("a"));
    uint8_t lo[2], hi[2];
    be16_put(lo, slot), be16_put(hi, slot + 1);
    assert_true(engine_mem_corrupt(b->c.member[0].disk, bytes_of(lo, 2), bytes_of(hi, 2)));
    destroy(b, 1);
    struct recovery_input input = {b->survivor, 1, .salvages = true, .mixes_times = true};
    assert_true(recovery_plan(&input, &plan, result.error, sizeof result.error));
    assert_int_equal(remnant_source(&plan, slot)->record.group, 2);
    assert_true(scratch_dir_create(&dir));
    struct engine_rocks_options rocks = {.path = dir.path, .small_reserve = true};
    engine_close(b->survivor[0]->engine);
    b->survivor[0]->engine = engine_rocks_open(&rocks, result.error, sizeof result.error);
    assert_non_null(b->survivor[0]->engine);
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct engine *e = engine_mem_open(disk);
    if (!remnant_replay(&plan, (struct replay_options){.engine = e}, &result, &losses))
        fail_msg("%s", result.error);
    assert_int_equal(engine_get(e, buf_bytes(&key), true, &value), ENGINE_FOUND);
    assert_non_null(memmem(value.data, value.size, "after", strlen("after")));
    engine_close(e);
    engine_mem_disk_free(disk);
    recovery_plan_deinit(&plan);
    bank_close(b);
    scratch_dir_remove(&dir);
}

static void damage_marker(void *ctx, const char *name, struct bytes contents)
{
    (void)ctx, (void)name;
    uint8_t *at = contents.size ? memmem(contents.data, contents.size, "marker", 6) : NULL;
    if (at) *at ^= 1;
}

TEST(all_groups_are_cut_at_the_same_time_if_the_log_is_damaged)
{
    struct bank *b = bank_open(1, 3, 3, false, 1u << 20);
    run_tellers(b, 60, true);
    client_sendf(client_open(&b->c, 0), "SET marker 1");
    run_tellers(b, 30, true);
    cluster_kill(&b->c, 0);
    world_each_file(b->c.w, 0, damage_marker, NULL);
    destroy(b, 1);
    struct audited o = recover(b);
    assert_true(o.is_possible && o.limit == RECOVERY_BEHIND && o.lost > 0);
}

/* The survivor's log is damaged after its last writes. Returns true if an operator must choose. */
static bool doubts_history(bool is_set_back, bool is_trimmed)
{
    struct bank *b = bank_open(1, 3, 2, true, is_trimmed ? 64u << 10 : 1u << 20);
    struct cluster *c = &b->c;
    char error[512];
    for (uint32_t i = 0; i < 3; i++) cluster_copy_disk(c, i);
    write_steps(b, 0, 10);
    cluster_run(c, 3000);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(c, i);
    for (uint32_t i = 0; i < 3; i++) {
        if (is_set_back) cluster_restore_disk(c, i);
        c->member[i].config.backup_store = nullptr;
        cluster_start(c, i);
    }
    cluster_run(c, 8000);
    write_steps(b, 0, 10);
    cluster_run(c, 1000);
    client_check(client_open(c, 0), "SET marker 1", "+OK\r\n");
    write_steps(b, 0, 10);
    cluster_kill(c, 0);
    world_each_file(c->w, 0, damage_marker, nullptr);
    destroy(b, 1);
    struct archive archive = {.store = b->store[CLUSTER_MAX], .cluster = b->backup_id};
    struct catalog *catalog;
    assert_int_equal(catalog_load(&archive, &catalog, &(struct object_error){}), ARCHIVE_OK);
    assert_true(b->survivor[0]->log_is_damaged);
    struct recovery_input input = {b->survivor, 1, catalog, catalog_status(catalog).restorable_ms};
    struct recovery_plan plan;
    assert_true(recovery_plan(&input, &plan, error, sizeof error));
    assert_int_equal(recovery_backup_is_ahead(&input, false), is_set_back);
    bool doubts = plan.unlinked;
    recovery_plan_deinit(&plan);
    catalog_free(catalog);
    bank_close(b);
    return doubts;
}

TEST(a_damaged_or_short_log_does_not_hide_a_second_history)
{
    assert_false(doubts_history(false, false));
    assert_true(doubts_history(true, false));
    assert_true(doubts_history(false, true));
}

TEST(an_idle_group_of_a_lone_node_does_not_cost_the_writes_before_the_damage)
{
    for (uint64_t seed = 0; seed < 4; seed++) {
        struct bank *b = bank_open(seed, 1, 16, false, 1u << 20);
        b->wants_one_time = true;
        run_tellers(b, 60, true);
        run_tellers(b, 50, false);
        write_steps(b, 0, 6);
        run_tellers(b, seed & 1 ? 30 : 0, true);
        client_sendf(client_open(&b->c, 0), "SET marker 1");
        run_tellers(b, 30, true);
        cluster_kill(&b->c, 0);
        world_each_file(b->c.w, 0, damage_marker, NULL);
        destroy(b, 1);
        struct audited o = recover(b);
        assert_true(o.is_possible && o.limit == RECOVERY_BEHIND && o.steps_kept >= 5);
    }
}

enum aftermath { ALL_WRITE, ONE_WRITES, END_IS_LOST };

/* The split flushes the marker, which is in group 0. */
static struct audited recover_flushed_damage(enum aftermath aftermath, bool is_last_of_term)
{
    struct bank *b = bank_open(1, 1, 2, false, 1u << 20);
    struct client *client = client_open(&b->c, 0);
    b->wants_one_time = true;
    client_check(client, "SET {b} 1", "+OK\r\n");
    client_check(client, "SET {b} marker", "+OK\r\n");
    if (is_last_of_term) {
        cluster_kill(&b->c, 0), cluster_start(&b->c, 0);
        cluster_settle(&b->c);
        client = client_open(&b->c, 0);
    }
    client_check(client, "SET {b} 1", "+OK\r\n");
    client_check(client, "SYNOD GROUP SPLIT 0", ":2\r\n");
    cluster_run(&b->c, 1000);
    if (aftermath != ONE_WRITES) write_steps(b, 0, 20);
    for (int i = 0; i < 20; i++) {
        client_check(client, aftermath == END_IS_LOST ? "SET {b} marker" : "SET {b} 1", "+OK\r\n");
        cluster_run(&b->c, 2);
    }
    cluster_run(&b->c, 2000);
    cluster_kill(&b->c, 0);
    for (int i = 0; i <= 20; i++) world_each_file(b->c.w, 0, damage_marker, NULL);
    destroy(b, 1);
    return recover(b);
}

TEST(damage_in_a_flushed_part_of_a_lone_nodes_log_costs_no_write)
{
    struct audited o = recover_flushed_damage(ALL_WRITE, true);
    assert_true(o.is_possible && !o.limit && o.steps_kept == 20);
    o = recover_flushed_damage(ONE_WRITES, false);
    assert_true(o.is_possible && !o.limit);
}

TEST(a_lone_nodes_log_is_cut_if_the_damage_may_have_taken_the_last_entry_of_a_group)
{
    assert_int_equal(recover_flushed_damage(ONE_WRITES, true).limit, RECOVERY_BEHIND);
    assert_int_equal(recover_flushed_damage(END_IS_LOST, false).limit, RECOVERY_BEHIND);
}

TEST(a_recovery_after_random_faults_is_consistent_and_has_all_of_the_backup, VERIFY)
{
    for (uint32_t seed = 0; seed < test_rounds(100); seed++) {
        uint32_t nodes = seed % 3 ? 3 : 5;
        struct bank *b = bank_open(seed, nodes, 1 + seed / 4 % 5, seed & 1 || nodes == 5,
                                   seed & 2 ? 1u << 20 : 128u << 10);
        for (uint32_t steps = 1 + below(b, 4); steps; steps--) {
            run_tellers(b, below(b, 700), true);
            cause_a_fault(b);
        }
        run_tellers(b, below(b, 2) ? below(b, 100) : below(b, 2000), true);
        if (!below(b, 5)) {
            uint8_t lo = (uint8_t)below(b, 64);
            (void)engine_mem_corrupt(b->c.member[0].disk, bytes_of(&lo, 1), BYTES("\x40"));
        }
        b->wants_one_time = seed % 7 < 2;
        destroy(b, nodes == 5 ? 2 + below(b, 3) : 1 + (below(b, 4) == 0));
        (void)recover(b);
    }
}
