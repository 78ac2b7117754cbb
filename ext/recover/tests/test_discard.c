/* Giving up the keys that no replica can read (SYNOD DISCARD). */
#include "cluster.h"
#include "node/groups/groups.h"
#include "node/groups/repair.h"
#include "shard/key_layout.h"
#include "store/cache.h"

#define KEYS    20
#define MEMBERS 200

static struct group *replica_on(struct cluster *c, uint32_t node)
{
    return group_of(c->member[node].node, 0);
}

/* Runs the cluster, and restarts the nodes that want to. */
static void run(struct cluster *c, uint32_t ms)
{
    for (uint32_t step = 0; step < ms; step += 50) {
        cluster_run(c, 50);
        for (uint32_t i = 0; i < c->nodes; i++)
            if (c->member[i].node && node_wants_restart(c->member[i].node))
                cluster_kill(c, i), cluster_start(c, i);
    }
}

static void flush_all(struct cluster *c)
{
    run(c, 500);
    for (uint32_t i = 0; i < c->nodes; i++) {
        world_enter(c->w, i);
        (void)group_flush(replica_on(c, i));
        world_leave(c->w, i);
    }
    run(c, 500);
}

/* The slot of {a} gets sorted sets with an expiry. One key is in another slot. */
static void start(struct cluster *c, uint32_t nodes)
{
    cluster_init(c, nodes, 1, nodes);
    struct client *k = client_open(c, 0);
    for (int i = 0; i < KEYS; i++) {
        client_sendf(k,
                     "EVAL \"for i=1,%d do redis.call('zadd',KEYS[1],i,'m'..i) end return "
                     "redis.call('expire',KEYS[1],%d)\" 1 {a}%d",
                     MEMBERS, 1000 + i, i);
        client_expect(k, ":1\r\n");
    }
    client_check(k, "SET other 1", "+OK\r\n");
    flush_all(c);
}

struct rows {
    uint8_t kind;
    uint32_t count, first, end;
    struct buf lo, hi;
};

static void visit_row(void *ctx, struct bytes key, struct bytes value, bool is_corrupt)
{
    struct rows *r = ctx;
    (void)value, (void)is_corrupt;
    if (be16_get(key.data) != 15495 || key.data[2] != r->kind) return;
    if (r->end && r->count == r->first) r->lo = buf_copy(key);
    if (r->end && r->count == r->end) r->hi = buf_copy(key);
    r->count++;
}

static uint32_t count_rows(struct cluster *c, uint8_t kind)
{
    struct rows r = {kind};
    engine_mem_each_row(c->member[0].disk, visit_row, &r);
    return r.count;
}

/* Damages the rows [first, end) among those of one kind in the slot of {a}. */
static void corrupt(struct cluster *c, uint32_t node, uint8_t kind, uint32_t first, uint32_t end)
{
    struct rows r = {kind, 0, first, end};
    engine_mem_each_row(c->member[node].disk, visit_row, &r);
    assert_true(engine_mem_corrupt(c->member[node].disk, buf_bytes(&r.lo), buf_bytes(&r.hi)));
    buf_deinit(&r.lo), buf_deinit(&r.hi);
    if (!c->member[node].node) return;
    value_cache_invalidate(c->member[node].node->cache, BYTES(""), BYTES("\xff\xff"));
    world_enter(c->w, node);
    node_scrub(c->member[node].node);
    world_leave(c->w, node);
}

/* Repeats the command at the leader while that is busy. */
static struct bytes discard(struct cluster *c, const char *verb, struct buf *reply)
{
    for (int i = 0;; i++) {
        run(c, 500);
        struct client *k = client_open(c, cluster_leader(c, 0));
        client_sendf(k, "SYNOD DISCARD %s 0 16384", verb);
        struct bytes got = client_reply(k, reply);
        if (!bytes_starts_with(got, "-TRYAGAIN")) return got;
        assert_in_range(i, 0, 20);
    }
}

static void await_repair(struct cluster *c)
{
    uint64_t position, digest[3], keys;
    run(c, 15000);
    for (uint32_t i = 0; i < c->nodes; i++) {
        assert_false(engine_mem_is_corrupt(c->member[i].disk) || replica_on(c, i)->rebuild.suspect);
        world_enter(c->w, i);
        assert_true(node_digest(c->member[i].node, 0, &position, &digest[i], &keys));
        world_leave(c->w, i);
        assert_int_equal(digest[i], digest[0]);
    }
    flush_all(c);
}

/* All but `lost` keys are complete, and nothing remains of the others. */
static void check_keys(struct cluster *c, uint32_t lost, uint32_t rows_per_key)
{
    SCOPED_BUF reply = {0};
    struct client *k = client_open(c, 0);
    uint32_t absent = 0;
    for (int i = 0; i < KEYS; i++) {
        client_sendf(k,
                     "EVAL \"local n=0 for _,m in ipairs(redis.call('zrange',KEYS[1],0,-1)) do "
                     "if redis.call('zscore',KEYS[1],m) then n=n+1 end end return n\" 1 {a}%d",
                     i);
        struct bytes got = client_reply(k, &reply);
        absent += bytes_equal(got, BYTES(":0\r\n"));
        if (!bytes_equal(got, BYTES(":0\r\n"))) EXPECT_BYTES(got, ":200\r\n");
    }
    assert_int_equal(absent, lost);
    assert_int_equal(replica_on(c, 0)->shard->keys, KEYS + 1 - lost);
    assert_int_equal(count_rows(c, KEYS_SUB), (KEYS - lost) * rows_per_key);
    assert_int_equal(count_rows(c, KEYS_EXPIRY), KEYS - lost);
    for (int i = 0; i < KEYS; i++) client_sendf(k, "DEL {a}%d", i), (void)client_reply(k, &reply);
    run(c, 500);
    assert_int_equal(key_counts_at(&replica_on(c, 0)->shard->key_counts, 0, 15495).bytes, 0);
}

static void lose_rows(uint32_t nodes, uint8_t kind, const char *keys, uint32_t lost)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    start(&c, nodes);
    uint32_t rows_per_key = count_rows(&c, KEYS_SUB) / KEYS;
    /* The replicas' damage differs. Only the rows 5 and 6 are in all of it. */
    for (uint32_t i = 0; i < nodes; i++) corrupt(&c, i, kind, 5 - i, 7 + (nodes - 1 - i));
    run(&c, 5000);
    for (int applies = 0; applies < 2; applies++) {
        struct bytes got = discard(&c, applies ? "APPLY" : "PLAN", &reply);
        assert_true(got.size > strlen(keys));
        assert_memory_equal(got.data + got.size - strlen(keys), keys, strlen(keys));
    }
    await_repair(&c);
    EXPECT_BYTES(discard(&c, "APPLY", &reply), "$-1\r\n");
    check_keys(&c, lost, rows_per_key);
    cluster_deinit(&c);
}

TEST(keys_with_unreadable_names_are_counted_and_leave_no_rows_behind)
{
    lose_rows(1, KEYS_META, "\r\n:2\r\n", 2);
    lose_rows(3, KEYS_META, "\r\n:2\r\n", 2);
}

static void give_up(struct cluster *c, struct buf *reply)
{
    run(c, 5000);
    assert_true(bytes_starts_with(discard(c, "APPLY", reply), "*"));
    await_repair(c);
}

TEST(a_collection_with_unreadable_elements_is_named_and_deleted_whole)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    start(&c, 3);
    uint32_t rows_per_key = count_rows(&c, KEYS_SUB) / KEYS;
    for (uint32_t i = 0; i < 3; i++) corrupt(&c, i, KEYS_SUB, 1, rows_per_key - 1);
    give_up(&c, &reply);
    assert_non_null(memmem(reply.data, reply.size, ":0\r\n:0\r\n$4\r\n{a}0\r\n", 18));
    check_keys(&c, 1, rows_per_key);
    cluster_deinit(&c);
}

/* Loses single rows of the value that the script `create` makes. If it stays, it passes `check`. */
static void lose_any_row(const char *create, const char *check, bool may_be_deleted)
{
    uint32_t kept = 0, rows = 1;
    for (uint32_t row = 0; row < rows; row += 3) {
        struct cluster c;
        SCOPED_BUF reply = {0};
        cluster_init(&c, 1, 1, 1);
        struct client *k = client_open(&c, 0);
        client_sendf(k, "EVAL \"local k=KEYS[1] %s return redis.call('expire',k,9999)\" 1 {a}",
                     create);
        client_expect(k, ":1\r\n");
        flush_all(&c);
        rows = count_rows(&c, KEYS_SUB) - 1;
        corrupt(&c, 0, KEYS_SUB, row, row + 1);
        give_up(&c, &reply);
        k = client_open(&c, 0);
        client_sendf(k, "EXISTS {a}");
        bool exists = bytes_equal(client_reply(k, &reply), BYTES(":1\r\n"));
        assert_true(exists || may_be_deleted);
        kept += exists;
        client_sendf(k,
                     "EVAL \"local k=KEYS[1] if redis.call('ttl',k)<9000 then return 0 end %s "
                     "return redis.call('del',k)\" 1 {a}",
                     check);
        client_expect(k, exists ? ":1\r\n" : ":0\r\n");
        flush_all(&c);
        assert_int_equal(count_rows(&c, KEYS_SUB) + count_rows(&c, KEYS_EXPIRY), 0);
        assert_int_equal(key_counts_at(&replica_on(&c, 0)->shard->key_counts, 0, 15495).bytes, 0);
        cluster_deinit(&c);
    }
    assert_true(kept);
}

TEST(a_collection_whose_elements_are_all_readable_is_rebuilt, CI)
{
    lose_any_row("for i=1,200 do redis.call('zadd',k,i,'m'..i) end",
                 "for i=1,200 do assert(redis.call('zrank',k,'m'..i)==i-1) end", false);
    lose_any_row("for i=1,200 do redis.call('hsetex',k,'EX',5000+i,'FIELDS',1,'f'..i,i) end",
                 "for i=1,200 do assert(redis.call('httl',k,'FIELDS',1,'f'..i)[1]>4000) "
                 "assert(redis.call('hdel',k,'f'..i+1)==(i<200 and 1 or 0)) "
                 "redis.call('hsetex',k,'EX',5000,'FIELDS',1,'f'..i+1,1) end",
                 true);
    lose_any_row("for i=1,200 do redis.call('xadd',k,i..'-1','f',i) end "
                 "redis.call('xgroup','create',k,'g',0) "
                 "redis.call('xreadgroup','group','g','c','streams',k,'>')",
                 "assert(#redis.call('xrange',k,'-','+')==200) "
                 "redis.call('xgroup','create',k,'g',0)",
                 true);
}

TEST(unreadable_rows_of_the_expiry_index_are_written_again_and_cost_no_key)
{
    lose_rows(3, KEYS_EXPIRY, "\r\n:0\r\n", 0);
}

/* The real engine has such ranges, in which point reads work although a scan fails. */
static int (*salvage_exactly)(struct engine *e, struct range_set *unreadable);
static int salvage_whole_slot(struct engine *e, struct range_set *unreadable)
{
    int result = salvage_exactly(e, unreadable);
    if (!result)
        range_set_add(unreadable, (struct engine_range){BYTES("\x3c\x87"), BYTES("\x3c\x88")});
    return result;
}

static void widen_damage(struct cluster *c, uint32_t node, struct engine_ops *ops)
{
    struct engine *e = c->member[node].node->config.engine;
    *ops = *e->ops;
    salvage_exactly = ops->salvage;
    ops->salvage = salvage_whole_slot;
    e->ops = ops;
}

TEST(a_key_that_any_replica_can_read_stays_although_none_can_scan_its_range)
{
    struct cluster c;
    struct engine_ops ops[3];
    SCOPED_BUF reply = {0};
    start(&c, 3);
    uint32_t rows_per_key = count_rows(&c, KEYS_SUB) / KEYS;
    for (uint32_t i = 0; i < 3; i++) {
        widen_damage(&c, i, &ops[i]);
        corrupt(&c, i, KEYS_META, 5, 6), corrupt(&c, i, KEYS_META, 10 + i, 11 + i);
    }
    give_up(&c, &reply);
    check_keys(&c, 1, rows_per_key);
    cluster_deinit(&c);
}

TEST(a_sparse_string_stays_if_all_its_pages_are_readable)
{
    struct cluster c;
    struct engine_ops ops;
    SCOPED_BUF reply = {0};
    start(&c, 1);
    flush_all(&c);
    corrupt(&c, 0, KEYS_META, 5, 6);
    widen_damage(&c, 0, &ops);
    client_check(client_open(&c, 0), "SETBIT {a}bits 1000000 1", ":0\r\n");
    flush_all(&c);
    give_up(&c, &reply);
    client_check(client_open(&c, 0), "BITCOUNT {a}bits", ":1\r\n");
    cluster_deinit(&c);
}

static uint64_t scan_without_end(struct engine *e, uint64_t *cursor, uint64_t rate,
                                 struct engine_damage *damage)
{
    (void)e, (void)rate, (void)damage;
    return *cursor = 1;
}

/* The pause between two salvages has grown to minutes by then. */
TEST(the_damage_is_removed_soon_although_a_scan_has_just_passed_it)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    start(&c, 1);
    corrupt(&c, 0, KEYS_META, 5, 7);
    run(&c, 70000);
    struct engine *e = c.member[0].node->config.engine;
    struct engine_ops ops = *e->ops;
    ops.scrub = scan_without_end;
    e->ops = &ops;
    assert_true(bytes_starts_with(discard(&c, "APPLY", &reply), "*"));
    await_repair(&c);
    cluster_deinit(&c);
}

TEST(no_key_is_given_up_while_an_absent_replica_may_have_it)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    start(&c, 3);
    uint32_t rows_per_key = count_rows(&c, KEYS_SUB) / KEYS;
    cluster_kill(&c, 2);
    for (uint32_t i = 0; i < 2; i++) corrupt(&c, i, KEYS_META, 5, 7);
    run(&c, 5000);
    EXPECT_BYTES(discard(&c, "APPLY", &reply), "$-1\r\n");
    cluster_start(&c, 2);
    run(&c, 10000);
    await_repair(&c);
    check_keys(&c, 0, rows_per_key);
    cluster_deinit(&c);
}

TEST(replicas_agree_after_a_crash_at_any_time_after_the_loss_was_accepted, CI)
{
    for (uint32_t ms = 0; ms < 40; ms += 8) {
        struct cluster c;
        SCOPED_BUF reply = {0};
        start(&c, 3);
        uint32_t rows_per_key = count_rows(&c, KEYS_SUB) / KEYS;
        for (uint32_t i = 0; i < 3; i++) corrupt(&c, i, KEYS_META, 5, 7);
        run(&c, 5000);
        assert_true(bytes_starts_with(discard(&c, "APPLY", &reply), "*"));
        cluster_run(&c, ms);
        for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i), cluster_start(&c, i);
        run(&c, 8000);
        (void)discard(&c, "APPLY", &reply);
        await_repair(&c);
        check_keys(&c, 2, rows_per_key);
        cluster_deinit(&c);
    }
}

TEST(no_key_is_given_up_while_a_feed_would_miss_it)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    start(&c, 1);
    client_check(client_open(&c, 0), "FEED CREATE f MATCH *", "+OK\r\n");
    corrupt(&c, 0, KEYS_META, 5, 7);
    run(&c, 5000);
    struct bytes got = discard(&c, "APPLY", &reply);
    assert_non_null(memmem(got.data, got.size, "drop the feeds", 14));
    assert_true(engine_mem_is_corrupt(c.member[0].disk));
    cluster_deinit(&c);
}
