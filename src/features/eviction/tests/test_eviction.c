/* Live bytes, maxmemory and eviction (features/eviction/data_limit.c and evict.h), in
 * simulated clusters. */
#include "node/cluster.h"

#include "node/groups/groups.h"
#include "node/replica/replica.h"
#include "redis/encoding/object.h"

#define OK      "+OK\r\n"
#define ABORTED "-EXECABORT Transaction discarded because of previous errors.\r\n"
#define OOM     "-OOM command not allowed when used memory > 'maxmemory'.\r\n"
/* With a key name of five characters, a key that is set by SET_KEY has KEY_BYTES live bytes. */
#define SET_KEY   "SET %c%04d %068d%s"
#define KEY_BYTES 100

static long number_of(struct client *k, const char *line)
{
    struct buf reply = {0};
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &reply);
    assert_int_equal(r.data[0], ':');
    long number = strtol((const char *)r.data + 1, NULL, 10);
    buf_deinit(&reply);
    return number;
}

static void expect_reply_with(struct client *k, const char *line, const char *text, long *number)
{
    struct buf reply = {0};
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &reply);
    const char *at = memmem(r.data, r.size, text, strlen(text));
    if (!at) fail_msg("%s: no '%s' in '%.*s'", line, text, (int)r.size, r.data);
    if (number) *number = strtol(at + strlen(text), NULL, 10);
    buf_deinit(&reply);
}

static long used_bytes(struct client *k)
{
    long bytes = 0;
    expect_reply_with(k, "INFO memory", "used_memory_dataset:", &bytes);
    return bytes;
}

static struct client *client_in(struct cluster *c, uint32_t node, int db)
{
    struct client *k = client_open(c, node);
    client_sendf(k, "SELECT %d", db);
    client_expect(k, OK);
    return k;
}

static void fill(struct client *k, char prefix, int from, int to, const char *options)
{
    for (int i = from; i < to; i++) client_sendf(k, SET_KEY, prefix, i, 0, options);
    for (int i = from; i < to; i++) client_expect(k, OK);
}

/* Runs `command` on each key, and returns the sum of the replies. */
static long sum_over(struct client *k, const char *command, char prefix, int from, int to)
{
    struct buf reply = {0};
    long sum = 0;
    for (int i = from; i < to; i++) client_sendf(k, "%s %c%04d", command, prefix, i);
    for (int i = from; i < to; i++)
        sum += strtol((const char *)client_reply(k, &reply).data + 1, NULL, 10);
    buf_deinit(&reply);
    return sum;
}

static void assert_counts_match_data(struct cluster *c)
{
    char why[200];
    for (uint32_t i = 0; i < c->nodes; i++) {
        struct node *n = c->member[i].node;
        for (uint32_t g = 0; n && g < node_group_count(n); g++)
            if (!node_counts_match_data(n, node_group_id(n, g), why, sizeof why))
                fail_msg("group %u: %s", g, why);
    }
}

/* ---- the count of live bytes ---- */

TEST(live_bytes_follow_each_kind_of_write)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_in(&c, 0, 0);
    fill(k, 'k', 0, 10, "");
    assert_int_equal(used_bytes(k), 10 * KEY_BYTES);
    assert_int_equal(number_of(k, "MEMORY USAGE k0000"), KEY_BYTES);
    client_check(k, "MSET k0000 x k0001 x k0002 x k0003 x", OK); /* a cross-group transaction */
    assert_int_equal(used_bytes(k), 10 * KEY_BYTES - 4 * 67);
    client_check(k, "MULTI\r\nFLUSHDB\r\nEXEC", OK QUEUED "*1\r\n" OK);
    assert_int_equal(used_bytes(k), 0);
    for (int i = 0; i < 200; i++) client_sendf(k, "RPUSH list %098d", i);
    for (int i = 0; i < 200; i++) expect_reply_with(k, "", ":", NULL);
    assert_int_equal(used_bytes(k), 31 + 200 * 100);
    client_check(k, "LTRIM list 0 99\r\nRENAME list moved", OK OK);
    assert_int_equal(used_bytes(k), 32 + 100 * 100);
    client_check(k, "LSET moved 50 x\r\nSETRANGE long 99999 x", OK ":100000\r\n");
    assert_int_equal(used_bytes(k), 32 + 100 * 100 - 97 + 31 + 100000);
    assert_counts_match_data(&c);
    client_check(k, "FLUSHALL", OK);
    assert_int_equal(used_bytes(k), 0);
    cluster_deinit(&c);
}

TEST(used_memory_is_the_size_that_the_limit_applies_to)
{
    struct cluster c;
    long bytes;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_in(&c, 0, 1), *other = client_in(&c, 0, 2);
    client_check(k, "CONFIG SET maxmemory-db1 10gb", OK);
    fill(k, 'k', 0, 10, "");
    fill(other, 'k', 0, 3, "");
    expect_reply_with(k, "INFO memory", "used_memory:", &bytes);
    assert_int_equal(bytes, 10 * KEY_BYTES);
    expect_reply_with(k, "INFO memory", "maxmemory_human:10.00G", NULL);
    expect_reply_with(other, "INFO memory", "maxmemory_database1:10737418240", NULL);
    expect_reply_with(k, "INFO memory", "used_memory_database2:", &bytes);
    assert_int_equal(bytes, 3 * KEY_BYTES);
    cluster_deinit(&c);
}

TEST(trimming_entries_of_mixed_sizes_leaks_no_bytes)
{
    enum { BATCH = 50, LONG = 20000, KEPT = 4 };
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_in(&c, 0, 0);
    for (int round = 0; round < 40; round++) {
        for (int i = 0; i < BATCH; i++) client_sendf(k, "RPUSH list %0*d", i == 25 ? LONG : 20, i);
        for (int i = 0; i < BATCH; i++) expect_reply_with(k, "", ":", NULL);
        client_sendf(k, "LTRIM list -%d -1", KEPT * BATCH);
        client_expect(k, OK);
    }
    assert_in_range(used_bytes(k), KEPT * LONG / 2, KEPT * LONG * 2);
    cluster_deinit(&c);
}

TEST(pending_entries_do_not_inflate_a_trimmed_stream)
{
    enum { BATCH = 20, ROUNDS = 25, VALUE = 1000, PENDING_BYTES_MAX = 100 };
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_in(&c, 0, 0);
    client_check(k, "XGROUP CREATE s g 0 MKSTREAM", OK);
    for (int round = 0; round < ROUNDS; round++) {
        for (int i = 0; i < BATCH; i++) client_sendf(k, "XADD s * f %0*d", VALUE, i);
        for (int i = 0; i < BATCH; i++) expect_reply_with(k, "", "$", NULL);
        expect_reply_with(k, "XREADGROUP GROUP g c STREAMS s >", "*", NULL);
        expect_reply_with(k, "XTRIM s MAXLEN 20", ":", NULL);
    }
    assert_in_range(used_bytes(k), BATCH * VALUE, BATCH * (2 * VALUE + ROUNDS * PENDING_BYTES_MAX));
    cluster_deinit(&c);
}

TEST(live_bytes_survive_splits_merges_rebuilds_and_restarts)
{
    static const char *const step[][2] = {{"SYNOD GROUP SPLIT 1", ":2\r\n"},
                                          {"SYNOD GROUP MERGE 1", ":2\r\n"},
                                          {"SYNOD REBUILD 1", OK}};
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    client_check(client_open(&c, 0), "CONFIG SET maxmemory-db9 5000 maxmemory-policy allkeys-lru",
                 OK);
    fill(client_in(&c, 0, 0), 'k', 0, 30, ""), fill(client_in(&c, 0, 9), 'k', 0, 50, "");
    for (size_t i = 0; i < sizeof step / sizeof *step; i++) {
        client_check(client_open(&c, 0), step[i][0], step[i][1]);
        cluster_run(&c, 3000);
        cluster_kill(&c, 0), cluster_start(&c, 0);
        cluster_run(&c, 2000);
        /* The database is exactly at its limit, so counting any slot twice would evict a key. */
        assert_int_equal(used_bytes(client_in(&c, 0, 9)), 50 * KEY_BYTES);
        assert_int_equal(used_bytes(client_in(&c, 1, 0)), 30 * KEY_BYTES);
        assert_counts_match_data(&c);
    }
    cluster_deinit(&c);
}

/* ---- policies ---- */

static const char *const informed_policies[] = {"allkeys-lru", "allkeys-lfu", "volatile-lru",
                                                "volatile-lfu", "volatile-ttl"};
#define INFORMED_POLICIES (sizeof informed_policies / sizeof *informed_policies)

TEST(only_the_database_with_a_policy_loses_keys, CI)
{
    struct cluster c;
    long evicted = 0, of_node = 0;
    cluster_init(&c, 3, 4, 3);
    struct client *durable = client_in(&c, 0, 0), *cache = client_in(&c, 1, 1);
    client_check(durable, "CONFIG SET maxmemory 30000 maxmemory-policy-db1 allkeys-random", OK);
    fill(durable, 'k', 0, 200, ""), fill(cache, 'k', 0, 400, "");
    cluster_run(&c, 500);
    assert_int_equal(number_of(durable, "DBSIZE"), 200);
    assert_in_range(number_of(cache, "DBSIZE"), 85, 100);
    expect_reply_with(durable, "INFO memory", "maxmemory_policy:noeviction", NULL);
    expect_reply_with(cache, "INFO memory", "maxmemory_policy:allkeys-random", NULL);
    for (uint32_t i = 0; i < 3; i++, evicted += of_node)
        expect_reply_with(client_open(&c, i), "INFO stats", "evicted_keys:", &of_node);
    assert_int_equal(evicted, 400 - number_of(cache, "DBSIZE"));
    client_check(durable, "CONFIG SET maxmemory 10000", OK);
    cluster_run(&c, 500);
    assert_int_equal(number_of(durable, "DBSIZE"), 200);
    assert_int_equal(number_of(cache, "DBSIZE"), 0);
    client_check(durable, "SET a 1", OOM);
    cluster_deinit(&c);
}

/* The keys 'h' are older, but are used more often and more recently, and expire later. */
static void check_policy(const char *policy, bool fail_over, int hot_min)
{
    struct cluster c;
    cluster_init(&c, fail_over ? 3 : 1, 1, 0);
    struct client *k = client_in(&c, cluster_other(&c, 0), 2);
    client_sendf(k, "CONFIG SET maxmemory-policy-db2 %s", policy);
    client_expect(k, OK);
    fill(k, 'h', 0, 100, " EX 2000"), fill(k, 'p', 0, 20, "");
    cluster_run(&c, 100);
    fill(k, 'c', 0, 300, " EX 1000");
    cluster_run(&c, 1100);
    assert_int_equal(sum_over(k, "TOUCH", 'h', 0, 100), 100);
    cluster_run(&c, 100);
    if (fail_over) cluster_kill(&c, cluster_leader(&c, 0)), cluster_settle(&c);
    client_check(k, "CONFIG SET maxmemory-db2 30000", OK);
    cluster_run(&c, 500);
    assert_in_range(used_bytes(k), 29000, 30000);
    assert_in_range(sum_over(k, "EXISTS", 'h', 0, 100), hot_min, hot_min == 100 ? 100 : 80);
    if (policy[0] == 'v') assert_int_equal(sum_over(k, "EXISTS", 'p', 0, 20), 20);
    cluster_deinit(&c);
}

TEST(each_policy_evicts_the_keys_that_it_names)
{
    for (size_t i = 0; i < INFORMED_POLICIES; i++) check_policy(informed_policies[i], false, 100);
    check_policy("allkeys-random", false, 20), check_policy("volatile-random", false, 20);
}

TEST(a_new_leader_knows_which_keys_are_in_use)
{
    check_policy("allkeys-lru", true, 100), check_policy("allkeys-lfu", true, 100);
}

/* Most keys are in the storage engine, and every read of it misses the cache. One slot holds half
 * of them, and the keys of another database lie between the others. */
TEST(a_cold_cache_is_evicted_around_other_data)
{
    static const char *const policies[] = {"allkeys-lru", "volatile-ttl"};
    struct cluster c;
    cluster_prepare(&c, 1, 1, 1);
    c.member[0].config.memtable_bytes = 16u << 10;
    cluster_start(&c, 0), cluster_settle(&c);
    struct client *k = client_in(&c, 0, 3), *other = client_in(&c, 0, 2);
    fill(other, 'd', 0, 1500, " EX 100");
    for (size_t p = 0; p < 2; p++) {
        engine_mem_set_miss(c.member[0].engine, 0, 1);
        client_check(k, "CONFIG SET maxmemory-db3 0", OK);
        for (int i = 0; i < 1400; i++) client_sendf(k, "SET %s%d 1 EX 1000", i % 2 ? "{t}" : "", i);
        for (int i = 0; i < 1400; i++) client_expect(k, OK);
        cluster_run(&c, 500);
        engine_mem_set_miss(c.member[0].engine, 1000000, 1);
        client_sendf(k, "CONFIG SET maxmemory-db3 5000 maxmemory-policy-db3 %s", policies[p]);
        client_expect(k, OK);
        cluster_run(&c, 2000);
        assert_in_range(used_bytes(k), 4800, 5000);
    }
    assert_int_equal(number_of(other, "DBSIZE"), 1500);
    assert_counts_match_data(&c);
    cluster_deinit(&c);
}

TEST(a_volatile_policy_rejects_writes_when_no_key_has_an_expiry)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_in(&c, 0, 0);
    fill(k, 'p', 0, 50, ""), fill(k, 'v', 0, 50, " EX 1000");
    client_check(k, "CONFIG SET maxmemory 4950 maxmemory-policy volatile-lru", OK);
    cluster_run(&c, 500);
    assert_int_equal(number_of(k, "DBSIZE"), 50);
    client_check(k, "SET a 1", OOM);
    client_check(k, "EXPIRE p0007 1000", ":1\r\n");
    cluster_run(&c, 500);
    client_check(k, "EXISTS p0007\r\nSET a 1", ":0\r\n" OK);
    cluster_deinit(&c);
}

TEST(a_locked_key_is_evicted_only_after_its_transaction)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 1);
    struct client *k = client_in(&c, 0, 0), *txn = client_in(&c, 0, 0);
    fill(k, 'k', 0, 20, "");
    client_check(txn, "BEGIN", OK), client_check(txn, "STRLEN k0003", ":68\r\n");
    client_check(k, "CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru", OK);
    cluster_run(&c, 500);
    client_check(k, "DBSIZE", ":1\r\n");
    client_check(txn, "COMMIT", OK);
    cluster_run(&c, 500);
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

TEST(a_write_that_waits_for_eviction_does_not_block_the_transaction_that_holds_the_last_key)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_in(&c, 0, 0), *txn = client_in(&c, 0, 0),
                  *writer = client_in(&c, 0, 0);
    fill(k, 'k', 0, 1, "");
    client_check(txn, "BEGIN\r\nDEL k0000", OK ":1\r\n");
    client_sendf(writer, "SET k0000 1");
    cluster_run(&c, 600);
    client_check(k, "CONFIG SET maxmemory 50 maxmemory-policy allkeys-lru", OK);
    cluster_run(&c, 500);
    client_check(txn, "ROLLBACK\r\nBEGIN\r\nSTRLEN k0000\r\nDEL k0000\r\nCOMMIT",
                 OK OK ":68\r\n:1\r\n" OK);
    client_expect(writer, OK);
    cluster_deinit(&c);
}

TEST(an_eviction_reaches_subscribers_watchers_and_client_caches)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_in(&c, 0, 0), *subscriber = client_open(&c, 1);
    struct client *tracker = client_open(&c, 2);
    client_check(k, "CONFIG SET notify-keyspace-events Ee\r\nSET a 1\r\nWATCH a", OK OK OK);
    expect_reply_with(subscriber, "SUBSCRIBE __keyevent@0__:evicted", "subscribe", NULL);
    expect_reply_with(tracker, "HELLO 3", "proto", NULL);
    client_check(tracker, "CLIENT TRACKING ON\r\nGET a", OK "$1\r\n1\r\n");
    client_check(k, "CONFIG SET maxmemory 1 maxmemory-policy allkeys-lfu", OK);
    client_expect(subscriber,
                  "*3\r\n$7\r\nmessage\r\n$22\r\n__keyevent@0__:evicted\r\n$1\r\na\r\n");
    client_expect(tracker, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n");
    client_check(k, "MULTI\r\nGET a\r\nEXEC", OK QUEUED "*-1\r\n");
    cluster_deinit(&c);
}

/* Each node has one replica, and knows the size of the other groups only from reports. */
TEST(a_new_limit_ignores_the_sizes_under_an_earlier_limit)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 1);
    struct client *k = client_in(&c, 0, 0);
    client_check(k, "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-random", OK);
    fill(k, 'k', 0, 600, "");
    cluster_run(&c, 100);
    client_check(k, "CONFIG RESET maxmemory maxmemory-policy\r\nFLUSHDB", OK OK);
    fill(k, 'n', 0, 30, "");
    cluster_run(&c, 500);
    client_check(k, "CONFIG SET maxmemory 5000 maxmemory-policy allkeys-random", OK);
    cluster_run(&c, 500);
    client_check(k, "DBSIZE", ":30\r\n");
    cluster_deinit(&c);
}

/* ---- comparing groups ---- */

/* Sets the keys from `prefix`0 on, each with an expiry in about `seconds`, or with none for 0. */
static void set_keys(struct client *k, const char *prefix, int from, int to, int seconds)
{
    for (int i = from; i < to; i++)
        seconds ? client_sendf(k, "SET %s%d %040d PX %d", prefix, i, 0, seconds * 1000 + i)
                : client_sendf(k, "SET %s%d %040d", prefix, i, 0);
    for (int i = from; i < to; i++) client_expect(k, OK);
}

/* Returns how many of the keys exist. `command` is EXISTS, or TOUCH to use them too. */
static long count_keys(struct client *k, const char *command, const char *prefix, int count)
{
    struct buf reply = {0};
    long sum = 0;
    for (int i = 0; i < count; i++) client_sendf(k, "%s %s%d", command, prefix, i);
    for (int i = 0; i < count; i++) sum += client_reply(k, &reply).data[1] == '1';
    buf_deinit(&reply);
    return sum;
}

/* Starts three nodes that each lead some groups, and returns a client of the first. The groups do
 * not move, although the tests make their sizes very different. */
static struct client *start_cache(struct cluster *c, uint32_t groups, uint32_t replicas,
                                  const char *policy)
{
    cluster_init(c, 3, groups, replicas);
    cluster_run(c, 3000);
    struct client *k = client_open(c, 0);
    if (replicas == 1) client_check(k, "SYNOD SET moves-max 0", OK);
    client_sendf(k, "CONFIG SET maxmemory 1gb maxmemory-policy %s lfu-log-factor 0", policy);
    client_expect(k, OK);
    cluster_run(c, 50);
    return k;
}

/* Sets the limit to a part of the current size, and returns the limit. */
static long limit_to_percent(struct client *k, long percent)
{
    cluster_run(k->cluster, 50);
    long limit = used_bytes(k) * percent / 100;
    client_sendf(k, "CONFIG SET maxmemory %ld", limit);
    client_expect(k, OK);
    return limit;
}

/* Returns the group of the keys with the hash tag {t}. */
static struct group *group_of_tag(struct cluster *c, uint32_t node)
{
    long slot = number_of(client_open(c, node), "CLUSTER KEYSLOT {t}");
    return group_at_slot(c->member[node].node, (uint16_t)slot);
}

/* Writes 100 new keys per turn, and uses the `hot` keys of the tag after each. */
static void churn(struct client *k, int from_turn, int to_turn, int hot)
{
    for (int turn = from_turn; turn < to_turn; turn++) {
        set_keys(k, "page", turn * 100, turn * 100 + 100, 1000);
        (void)count_keys(k, "TOUCH", "{t}", hot);
        cluster_run(k->cluster, 100);
    }
}

TEST(hot_keys_of_one_group_stay_while_other_groups_have_cold_keys, CI)
{
    for (size_t i = 0; i < INFORMED_POLICIES; i++) {
        struct cluster c;
        struct client *k = start_cache(&c, 6, 1, informed_policies[i]);
        set_keys(k, "{t}", 0, 150, 5000);
        churn(k, 0, 6, 150);
        long limit = limit_to_percent(k, 100);
        churn(k, 6, 20, 150);
        assert_int_equal(count_keys(k, "EXISTS", "{t}", 150), 150);
        assert_in_range(used_bytes(k), limit * 95 / 100, limit);
        cluster_deinit(&c);
    }
}

TEST(cold_keys_of_one_group_are_evicted_before_the_hot_keys_of_others, CI)
{
    for (size_t i = 0; i < INFORMED_POLICIES; i++) {
        struct cluster c;
        struct client *k = start_cache(&c, 6, 1, informed_policies[i]);
        set_keys(k, "{t}", 0, 800, 1000), set_keys(k, "hot", 0, 800, 5000);
        cluster_run(&c, 100);
        (void)count_keys(k, "TOUCH", "hot", 800);
        long limit = limit_to_percent(k, 70);
        cluster_run(&c, 1000);
        assert_in_range(used_bytes(k), limit * 95 / 100, limit);
        assert_int_equal(count_keys(k, "EXISTS", "hot", 800), 800);
        cluster_deinit(&c);
    }
}

/* The tag's group is by far the largest, but it has no more eligible keys than the others. */
TEST(a_random_policy_treats_the_eligible_keys_of_all_groups_alike, CI)
{
    struct cluster c;
    struct client *k = start_cache(&c, 6, 1, "volatile-random");
    set_keys(k, "{t}kept", 0, 15000, 0);
    set_keys(k, "{t}", 0, 1000, 1000);
    set_keys(k, "page", 0, 5000, 1000);
    cluster_run(&c, 50);
    long bytes = used_bytes(k);
    for (long part = 99; part >= 85; part--) { /* one large step would overshoot at random */
        client_sendf(k, "CONFIG SET maxmemory %ld", bytes * part / 100);
        client_expect(k, OK);
        cluster_run(&c, 100);
    }
    long percent = count_keys(k, "EXISTS", "page", 5000) / 50;
    assert_in_range(percent, 50, 65);
    assert_in_range(count_keys(k, "EXISTS", "{t}", 1000) / 10, percent - 15, percent + 15);
    cluster_deinit(&c);
}

/* Only the tag has keys in its group, so that group neither grows nor has a debt. */
TEST(hot_keys_are_evicted_once_they_have_cooled_down, CI)
{
    struct cluster c;
    struct client *k = start_cache(&c, 6, 1, "allkeys-lfu");
    set_keys(k, "{t}", 0, 100, 0);
    for (int turn = 0; turn < 16; turn++) {
        char prefix[16];
        snprintf(prefix, sizeof prefix, "{b}%d:", turn);
        set_keys(k, prefix, 0, 100, 0);
        if (turn == 3) (void)limit_to_percent(k, 100);
        if (turn <= 6) assert_int_equal(count_keys(k, "TOUCH", "{t}", 100), 100);
        cluster_run(&c, turn == 6 ? 10 * 60000 : 100); /* the counters decay once per minute */
    }
    assert_in_range(count_keys(k, "EXISTS", "{t}", 100), 0, 10);
    cluster_deinit(&c);
}

/* The tag fills several samples, in which every key is hot. */
TEST(a_large_hot_tag_is_not_mistaken_for_the_whole_group)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET maxmemory-policy allkeys-lru", OK);
    set_keys(k, "page", 0, 8000, 0);
    cluster_run(&c, 100);
    set_keys(k, "{b}", 0, 4000, 0);
    long limit = limit_to_percent(k, 75);
    cluster_run(&c, 2000);
    assert_in_range(used_bytes(k), limit * 95 / 100, limit);
    assert_int_equal(count_keys(k, "EXISTS", "{b}", 4000), 4000);
    cluster_deinit(&c);
}

TEST(a_slow_clock_does_not_make_the_keys_of_a_node_look_cold, CI)
{
    struct cluster c;
    struct client *k = start_cache(&c, 6, 1, "allkeys-lru");
    world_wall_jump(c.w, cluster_leader(&c, group_of_tag(&c, 0)->id), -900);
    cluster_run(&c, 2000);
    set_keys(k, "{t}", 0, 150, 0);
    churn(k, 0, 4, 150);
    (void)limit_to_percent(k, 70);
    churn(k, 4, 14, 150);
    assert_int_equal(count_keys(k, "EXISTS", "{t}", 150), 150);
    cluster_deinit(&c);
}

TEST(eviction_keeps_its_order_after_the_clocks_went_back)
{
    struct cluster c;
    struct client *k = start_cache(&c, 6, 3, "allkeys-lru");
    set_keys(k, "page", 0, 600, 0), cluster_run(&c, 2000), set_keys(k, "{t}", 0, 100, 0);
    for (uint32_t i = 0; i < 3; i++) world_wall_jump(c.w, i, -3600000);
    cluster_run(&c, CLOCK_JUMP_CONFIRM_MS + 5000);
    assert_true(c.member[0].node->wall_ms < WORLD_EPOCH_MS);
    long limit = limit_to_percent(k, 50);
    cluster_run(&c, 1000);
    assert_true(used_bytes(k) <= limit);
    assert_int_equal(count_keys(k, "EXISTS", "{t}", 100), 100);
    cluster_deinit(&c);
}

/* Whether the nodes get stuck depends on the timing, so this tries several sizes. */
TEST(a_lowered_limit_is_reached_although_every_key_is_in_constant_use, CI)
{
    for (uint32_t keys = 12; keys <= 48; keys *= 2) {
        struct cluster c;
        struct client *k = start_cache(&c, 6, 1, "allkeys-lru");
        set_keys(k, "page", 0, keys, 0);
        long limit = limit_to_percent(k, 70);
        uint64_t deadline = world_now(c.w) + 5000 * MILLISECOND;
        while (used_bytes(k) > limit) {
            assert_true(world_now(c.w) < deadline);
            (void)count_keys(k, "TOUCH", "page", keys);
        }
        cluster_deinit(&c);
    }
}

TEST(a_restart_does_not_make_the_keys_of_a_node_the_coldest)
{
    struct cluster c;
    struct client *k = start_cache(&c, 6, 1, "allkeys-lru");
    uint32_t restarted = cluster_leader(&c, group_of_tag(&c, 0)->id);
    k = client_open(&c, (restarted + 1) % 3);
    set_keys(k, "page", 0, 900, 0), set_keys(k, "{t}", 0, 150, 0);
    cluster_kill(&c, restarted), cluster_run(&c, 500), cluster_start(&c, restarted);
    cluster_settle(&c), cluster_run(&c, 1500);
    (void)limit_to_percent(k, 75);
    cluster_run(&c, 1000);
    assert_int_equal(count_keys(k, "EXISTS", "{t}", 150), 150);
    cluster_deinit(&c);
}

/* Promise 3: the coldest keys are in a group that is down, and the other groups still serve. */
TEST(other_groups_evict_in_place_of_a_group_that_is_down)
{
    struct cluster c;
    struct client *k = start_cache(&c, 3, 1, "allkeys-lru");
    uint32_t dead = cluster_leader(&c, group_of_tag(&c, 0)->id);
    k = client_open(&c, (dead + 1) % 3);
    set_keys(k, "{t}", 0, 300, 0);
    cluster_run(&c, 100);
    set_keys(k, "{b}", 0, 300, 0);
    long limit = limit_to_percent(k, 99);
    cluster_run(&c, 200);
    cluster_kill(&c, dead);
    /* After two seconds, groups would evict by size even if they still waited for the dead one. */
    uint64_t deadline = world_now(c.w) + 1900 * MILLISECOND;
    set_keys(k, "{b}", 300, 500, 0);
    while (used_bytes(k) > limit && world_now(c.w) < deadline) cluster_run(&c, 10);
    assert_true(world_now(c.w) < deadline);
    cluster_run(&c, 1000);
    assert_in_range(used_bytes(k), limit * 95 / 100, limit);
    cluster_deinit(&c);
}

/* ---- writers ---- */

#define SLOW_LOOP             "for i = 1, 3000000 do end "
#define EVAL_IN_1(code, keys) "EVAL \"redis.call('select', 1) " code " return 1\" " keys

/* A reader has locked the only key of database 1, so eviction cannot make room there. Each way of
 * adding data to that database must wait until the reader ends, and then run exactly once. */
TEST(every_way_of_adding_data_waits_for_eviction, CI)
{
    static const struct {
        const char *lines, *at_once, *later;
    } ways[] = {
        {"SELECT 1\r\nBEGIN\r\nINCR n\r\nCOMMIT", OK OK ":1\r\n", OK},
        {"BEGIN\r\nINCR n\r\nSELECT 1\r\nMSET a 1 b 1\r\nCOMMIT", OK ":1\r\n" OK OK, OK},
        {"MULTI\r\nINCR n\r\nSELECT 1\r\nSET n 1\r\nEXEC", OK QUEUED QUEUED QUEUED,
         "*3\r\n:1\r\n" OK OK},
        {"MULTI\r\nINCR n\r\nSELECT 1\r\nMSET a 1 b 1\r\nEXEC", OK QUEUED QUEUED QUEUED,
         "*3\r\n:1\r\n" OK OK},
        {EVAL_IN_1("redis.call('set', KEYS[1], 1)", "1 a"), "", ":1\r\n"},
        {EVAL_IN_1("redis.call('mset', KEYS[1], 1, KEYS[2], 1)", "2 a b"), "", ":1\r\n"},
        {EVAL_IN_1("redis.call('mset', 'a', 1, 'b', 1)", "0"), "", ":1\r\n"},
        {EVAL_IN_1(SLOW_LOOP "redis.call('set', KEYS[1], 1)", "1 a"), "", ":1\r\n"},
        {EVAL_IN_1(SLOW_LOOP "redis.call('mset', KEYS[1], 1, KEYS[2], 1)", "2 a b"), "", ":1\r\n"},
        {"IDEMPOTENT token " EVAL_IN_1("redis.call('set', KEYS[1], 1)", "1 a"), "", ":1\r\n"},
        {"SET a 1\r\nCOPY a b DB 1", OK, ":1\r\n"},
        {"SET a 1\r\nMOVE a 1", OK, ":1\r\n"},
    };
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_in(&c, 0, 1), *reader = client_in(&c, 0, 1);
    client_check(k, "CONFIG SET maxmemory-policy-db1 allkeys-lru", OK);
    for (uint32_t i = 0; i < sizeof ways / sizeof *ways; i++) {
        struct client *writer = client_open(&c, i % 3), *other = client_open(&c, i % 3);
        client_check(k, "CONFIG SET maxmemory-db1 0\r\nFLUSHALL", OK OK);
        client_check(k, "SETRANGE large 9999 x", ":10000\r\n");
        client_check(reader, "BEGIN\r\nSTRLEN large", OK ":10000\r\n");
        client_check(k, "CONFIG SET maxmemory-db1 5000", OK);
        cluster_run(&c, 100);
        client_sendf(writer, "%s", ways[i].lines);
        cluster_run(&c, 500);
        if (writer->got.size != strlen(ways[i].at_once))
            fail_msg("%s: got '%.*s'", ways[i].lines, (int)writer->got.size, writer->got.data);
        client_check(other, "MSET x 1 y 1\r\nBEGIN\r\nSET x 2\r\nCOMMIT", OK OK OK OK);
        client_check(other, "BEGIN\r\nSELECT 1\r\nDEL x\r\nCOMMIT", OK OK ":0\r\n" OK);
        client_check(reader, "ROLLBACK", OK);
        client_expect(writer, ways[i].at_once), client_expect(writer, ways[i].later);
    }
    cluster_deinit(&c);
}

/* Its own locks are what stops eviction. */
TEST(a_commit_that_eviction_cannot_make_room_for_succeeds_late)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_in(&c, 0, 0), *txn = client_in(&c, 1, 0);
    client_check(k, "SETRANGE large 9999 x", ":10000\r\n");
    client_check(txn, "BEGIN\r\nAPPEND large x", OK ":10001\r\n");
    client_check(k, "CONFIG SET maxmemory 5000 maxmemory-policy allkeys-lru", OK);
    cluster_run(&c, 2900); /* until just before the next keepalive */
    uint64_t began = world_now(c.w);
    client_check(txn, "COMMIT", OK);
    client_check(k, "SET other 1", OK);
    assert_true(world_now(c.w) - began < 2000 * MILLISECOND);
    cluster_deinit(&c);
}

TEST(a_write_that_times_out_behind_eviction_names_that_cause)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_in(&c, 0, 0), *reader = client_in(&c, 0, 0);
    client_check(k, "SETRANGE large 9999 x", ":10000\r\n");
    client_check(reader, "BEGIN TIMEOUT 60000\r\nSTRLEN large", OK ":10000\r\n");
    client_check(k, "CONFIG SET maxmemory 5000 maxmemory-policy allkeys-lru", OK);
    cluster_run(&c, 100);
    client_sendf(k, "SET other 1");
    for (int i = 0; i < 11; i++) {
        cluster_run(&c, 1000);
        client_check(reader, "STRLEN large", ":10000\r\n");
    }
    buf_u8(&k->got, 0);
    assert_non_null(strstr((const char *)k->got.data, "eviction"));
    cluster_deinit(&c);
}

/* Runs 12 writers that each send `count` times the `lines`, in which '#' becomes a unique number.
 * Returns the highest size of database 1, in percent of its limit. */
static long highest_percent_under(const char *lines, const char *replies, int count)
{
    enum { LIMIT = 100000, WRITERS = 12 };
    struct cluster c;
    struct client *writer[WRITERS];
    struct buf text = {0};
    long highest = 0;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_in(&c, 0, 1);
    client_check(k, "CONFIG SET maxmemory-db1 100000 maxmemory-policy-db1 allkeys-lru", OK);
    for (uint32_t w = 0; w < WRITERS; w++) writer[w] = client_open(&c, w % 3);
    for (int i = 0; i < WRITERS * count; i++) {
        buf_clear(&text);
        for (const char *at = lines; *at; at++)
            *at == '#' ? buf_printf(&text, "%d", i) : buf_u8(&text, (uint8_t)*at);
        client_send(writer[i % WRITERS], buf_bytes(&text));
    }
    for (int w = 0; w < WRITERS; w++) {
        for (int waited = 0; writer[w]->got.size < (size_t)count * strlen(replies); waited++) {
            cluster_run(&c, 2);
            long bytes = used_bytes(k);
            if (bytes > highest) highest = bytes;
            assert_true(waited < 9000);
        }
        for (int i = 0; i < count; i++) client_expect(writer[w], replies);
    }
    buf_deinit(&text);
    cluster_deinit(&c);
    return highest * 100 / LIMIT;
}

TEST(transactions_and_scripts_do_not_outrun_eviction, CI)
{
    assert_in_range(highest_percent_under("SELECT 1\r\nBEGIN\r\nSETRANGE a# 399 x\r\n"
                                          "SETRANGE b# 399 x\r\nCOMMIT\r\n",
                                          OK OK ":400\r\n:400\r\n" OK, 30),
                    100, 115);
    assert_in_range(highest_percent_under(
                        EVAL_IN_1("for i = 1, 2 do redis.call('setrange', KEYS[i], 399, 'x') end",
                                  "2 a# b#\r\n"),
                        ":1\r\n", 30),
                    100, 115);
    assert_in_range(
        highest_percent_under("SELECT 1\r\nEVAL \"for i = 1, 2 do redis.call('setrange', "
                              "KEYS[i], 399, 'x') end return 1\" 2 a# b#\r\n",
                              OK ":1\r\n", 30),
        100, 115);
}

TEST(a_lowered_limit_is_reached_although_writers_continue)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_in(&c, 0, 0), *writer = client_in(&c, 0, 0);
    fill(k, 'k', 0, 2000, "");
    client_check(k, "CONFIG SET maxmemory 20000 maxmemory-policy allkeys-lru", OK);
    for (int i = 0; i < 4000; i++) client_sendf(writer, SET_KEY, 'w', i, 0, "");
    for (int waited = 0; used_bytes(k) > 22000; waited++, cluster_run(&c, 1))
        assert_true(waited < 3000);
    assert_in_range(writer->got.size / strlen(OK), 0, 2000);
    cluster_deinit(&c);
}

/* The plain writers alone would use up the allowance of every round. In an ordered pipeline over
 * two groups, they become transactions too. */
TEST(a_commit_gets_its_turn_among_plain_writers)
{
    for (int ordered = 0; ordered < 2; ordered++) {
        struct cluster c;
        cluster_init(&c, 1, 2, 1);
        struct client *k = client_in(&c, 0, 0), *plain = client_in(&c, 0, 0);
        if (!ordered) client_check(k, "CONFIG SET ordered-pipelines no", OK);
        client_check(k, "CONFIG SET maxmemory 10000 maxmemory-policy allkeys-lru", OK);
        for (int i = 0; i < 3000; i++) client_sendf(plain, SET_KEY, 'p', i, 0, "");
        cluster_run(&c, 200);
        for (int i = 0; i < 5; i++) {
            client_check(k, "BEGIN", OK);
            client_sendf(k, SET_KEY "\r\nCOMMIT", 't', i, 0, "");
            cluster_run(&c, 100);
            assert_int_equal(k->got.size, strlen(OK OK));
            client_expect(k, OK OK);
        }
        assert_in_range(plain->got.size / strlen(OK), 100, 2500); /* they are still being delayed */
        cluster_deinit(&c);
    }
}

TEST(cross_group_writers_wait_for_eviction_in_their_own_database, CI)
{
    enum { LIMIT = 400 * KEY_BYTES, WRITERS = 6, EACH = 100 };
    struct cluster c;
    struct client *writer[WRITERS];
    long highest = 0;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_in(&c, 0, 1);
    client_check(k, "CONFIG SET maxmemory-db1 40000 maxmemory-policy-db1 allkeys-lru", OK);
    for (uint32_t w = 0; w < WRITERS; w++) writer[w] = client_in(&c, w % 3, 1);
    for (int i = 0; i < WRITERS * EACH; i++)
        client_sendf(writer[i % WRITERS], "MSET a%04d %068d b%04d %068d c%04d %068d", i, 0, i, 0, i,
                     0);
    for (int w = 0; w < WRITERS; w++) {
        for (int waited = 0; writer[w]->got.size < EACH * strlen(OK); waited++) {
            cluster_run(&c, 1);
            long bytes = used_bytes(k);
            if (bytes > highest) highest = bytes;
            assert_true(waited < 9000);
        }
        for (int i = 0; i < EACH; i++) client_expect(writer[w], OK);
    }
    assert_in_range(highest, LIMIT, LIMIT * 115 / 100);
    cluster_deinit(&c);
}

/* With two replicas for each group, no node has all the data. */
TEST(writers_that_outrun_eviction_wait_instead_of_failing, CI)
{
    enum { LIMIT = 400 * KEY_BYTES, EACH = 600 };
    struct cluster c;
    struct client *writer[4];
    long highest = 0;
    cluster_init(&c, 4, 8, 2);
    for (uint32_t i = 0; i < 4; i++) writer[i] = client_open(&c, i);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET maxmemory 40000 maxmemory-policy allkeys-lru", OK);
    for (int w = 0; w < 4; w++)
        for (int i = 0; i < EACH; i++) client_sendf(writer[w], SET_KEY, 'a' + w, i, 0, "");
    for (int w = 0; w < 4; w++) {
        for (int waited = 0; writer[w]->got.size < EACH * strlen(OK);
             waited++, cluster_run(&c, 3)) {
            long bytes = number_of(k, "DBSIZE") * KEY_BYTES;
            if (bytes > highest) highest = bytes;
            assert_true(waited < 3000);
        }
        for (int i = 0; i < EACH; i++) client_expect(writer[w], OK);
    }
    cluster_run(&c, 200);
    assert_in_range(highest, LIMIT, LIMIT * 110 / 100);
    assert_in_range(number_of(k, "DBSIZE") * KEY_BYTES, LIMIT * 90 / 100, LIMIT);
    cluster_deinit(&c);
}

TEST(a_full_database_rejects_only_commands_that_add_data)
{
    static const char *const rejected[] = {
        "SET a 1",
        "MSET a 1 b 1 c 1 d 1",
        "LMOVE list list LEFT RIGHT",
        "IDEMPOTENT token SET a 1",
        "EVAL \"return redis.call('set', KEYS[1], 1)\" 1 a",
        "EVAL \"#!lua\\nreturn 1\" 1 a",
    };
    static const char *const accepted[] = {
        "EVAL \"redis.call('del', KEYS[1]) return redis.call('incr', KEYS[1])\" 1 n",
        "EVAL \"#!lua flags=allow-oom\\nreturn redis.call('incr', KEYS[1])\" 1 m",
        "EVAL \"#!lua flags=no-writes\\nreturn 1\" 1 a",
        "EVAL \"return 1\" 1 a",
        "EXPIRE list 1000",
    };
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_in(&c, 0, 1);
    client_check(k, "RPUSH list a b\r\nCONFIG SET maxmemory-db1 1", ":2\r\n" OK);
    cluster_run(&c, 100);
    for (size_t i = 0; i < sizeof rejected / sizeof *rejected; i++)
        client_check(k, rejected[i], OOM);
    for (size_t i = 0; i < sizeof accepted / sizeof *accepted; i++)
        client_check(k, accepted[i], ":1\r\n");
    client_check(k, "MULTI\r\nDEL list\r\nSET a 1\r\nEXEC", OK QUEUED OOM ABORTED);
    client_check(k, "LPOP list", "$1\r\na\r\n");
    client_check(client_in(&c, 0, 0), "SET a 1\r\nCOPY a b DB 1\r\nMOVE a 1", OK OOM OOM);
    client_check(k, "MOVE list 0", ":1\r\n");
    client_check(k, "CONFIG SET maxmemory-db1 0", OK);
    client_check(k, "IDEMPOTENT token SET a 1", OK);
    cluster_deinit(&c);
}

TEST(a_full_database_rejects_a_write_when_multi_queues_it)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        cluster_init(&c, 3, groups, 3);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_in(&c, node, 1), *early = client_in(&c, node, 1);
            client_check(early, "MULTI\r\nSET a 1", OK QUEUED);
            client_check(k, "CONFIG SET maxmemory-db1 500\r\nSETRANGE large 999 x", OK ":1000\r\n");
            cluster_run(&c, 100);
            client_check(early, "EXEC", OOM);
            client_check(k, "MULTI\r\nGET a\r\nSET a 1\r\nEXEC", OK QUEUED OOM ABORTED);
            client_check(k, "MULTI\r\nSELECT 2\r\nSET a 1\r\nSELECT 1\r\nSET a 1\r\nDISCARD",
                         OK QUEUED QUEUED QUEUED OOM OK);
            client_check(k, "DEL large\r\nMULTI\r\nSET a 1\r\nEXEC",
                         ":1\r\n" OK QUEUED "*1\r\n" OK);
        }
        cluster_deinit(&c);
    }
}

TEST(a_delete_at_any_leader_makes_room_at_once)
{
    struct cluster c;
    cluster_init(&c, 3, 8, 3);
    cluster_run(&c, 3000); /* the leaders spread over the nodes */
    struct client *k = client_in(&c, 0, 0);
    fill(k, 'k', 0, 20, "");
    client_check(k, "CONFIG SET maxmemory 1950", OK);
    for (int i = 0; i < 20; i++) {
        cluster_run(&c, 50);
        client_check(k, "SET a 1", OOM);
        assert_int_equal(sum_over(k, "DEL", 'k', i, i + 1), 1);
        fill(k, 'n', i, i + 1, "");
    }
    cluster_deinit(&c);
}

/* The slow link delays the commit in some groups until after the client's next write. */
TEST(a_flush_makes_room_at_once)
{
    struct cluster c;
    cluster_init(&c, 3, 8, 3);
    cluster_run(&c, 3000); /* the leaders spread over the nodes */
    struct client *k = client_in(&c, 0, 0);
    world_link(c.w, 0, 2)->latency_ns = 20 * MILLISECOND;
    for (int i = 0; i < 8; i++) {
        client_check(k, "CONFIG SET maxmemory 0", OK);
        fill(k, 'k', 0, 100, "");
        client_check(k, "CONFIG SET maxmemory 500", OK);
        cluster_run(&c, 200);
        client_check(k, "SET a 1", OOM);
        client_check(k, i % 2 ? "FLUSHDB" : "FLUSHALL", OK);
        fill(k, 'n', i, i + 1, "");
    }
    cluster_deinit(&c);
}

/* ---- OBJECT ---- */

TEST(object_fails_where_it_cannot_know_the_uses_of_a_key)
{
    struct cluster c;
    cluster_init(&c, 2, 4, 2);
    struct client *k = client_in(&c, 0, 0);
    cluster_run(&c, 20000); /* idle times restart while the balancer moves leaders */
    client_check(k, "MSET a 1 b 1", OK);
    cluster_run(&c, 3100);
    client_check(k, "MULTI\r\nOBJECT IDLETIME a\r\nEXEC", OK QUEUED "*1\r\n:3\r\n");
    client_check(k, "MULTI\r\nOBJECT IDLETIME a\r\nOBJECT IDLETIME b", OK QUEUED QUEUED);
    expect_reply_with(k, "EXEC", "*2\r\n-ERR OBJECT IDLETIME and OBJECT FREQ are not", NULL);
    client_check(k, "CONFIG SET maxmemory-policy allkeys-lfu", OK);
    expect_reply_with(k, "EVAL \"return redis.call('object', 'freq', 'a')\" 2 a b", "on their own",
                      NULL);
    cluster_deinit(&c);
}

TEST(object_reports_the_idle_time_or_the_frequency)
{
    struct cluster c;
    cluster_init(&c, 2, 1, 2);
    struct client *k = client_in(&c, cluster_other(&c, 0), 0);
    client_check(k, "SET a 1", OK);
    cluster_run(&c, 3100);
    client_check(k, "TTL a\r\nEXISTS a\r\nOBJECT IDLETIME a", ":-1\r\n:1\r\n:3\r\n");
    client_check(k, "CLIENT NO-TOUCH ON\r\nSTRLEN a\r\nOBJECT IDLETIME a", OK ":1\r\n:3\r\n");
    client_check(k, "CLIENT NO-TOUCH OFF\r\nSTRLEN a\r\nOBJECT IDLETIME a", OK ":1\r\n:0\r\n");
    expect_reply_with(k, "OBJECT FREQ a", "-ERR An LFU maxmemory policy is not selected", NULL);
    client_check(k, "CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0", OK);
    expect_reply_with(k, "OBJECT IDLETIME a", "-ERR An LFU maxmemory policy is selected", NULL);
    client_check(k, "SET b 1\r\nOBJECT FREQ b", OK ":5\r\n");
    client_check(k, "TOUCH b b b\r\nOBJECT FREQ b", ":3\r\n:8\r\n");
    cluster_run(&c, 61000);
    client_check(k, "OBJECT FREQ b", ":7\r\n");
    client_check(k, "DEL b\r\nSET b 1\r\nOBJECT FREQ b", ":1\r\n" OK ":5\r\n");
    cluster_deinit(&c);
}
