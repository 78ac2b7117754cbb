/* Searches over several groups, and the writers that they meet (ext/search/README.md). All
 * times are simulated. With four groups, the hash tags a, b, c and d are in four different ones. */
#include "node/cluster.h"

#include "ext/search/node/search.h"
#include "node/replica/replica.h"
#include "redis/internal/page.h"

#define OK     "+OK\r\n"
#define COUNT  "FT.SEARCH ix @t:{x} LIMIT 0 0"
#define NS_MS  1000000ull
#define GROUPS 4

static uint64_t now_ms(const struct cluster *c)
{
    return world_now(c->w) / NS_MS;
}

static void check_within(struct client *k, const char *line, const char *reply, uint64_t ms)
{
    uint64_t began = now_ms(k->cluster);
    client_check(k, line, reply);
    assert_in_range(now_ms(k->cluster) - began, 0, ms);
}

/* Creates the index, with one matching document in each of two groups. */
static struct client *create_index(struct cluster *c)
{
    struct client *k = client_open(c, 0);
    client_check(k, "FT.CREATE ix PREFIX 1 d: SCHEMA t TAG", OK);
    client_check(k, "HSET d:{a} t x", ":1\r\n");
    client_check(k, "HSET d:{b} t x", ":1\r\n");
    client_check(k, COUNT, "*1\r\n:2\r\n");
    return k;
}

/* A transaction that publishes is prepared even in one group, and its decision takes 100 ms here.
 * The search waits for the first transaction. Meanwhile the second one is acknowledged, and a plain
 * write follows it. */
TEST(a_search_in_one_group_sees_transactions_acknowledged_before_a_write_that_it_sees)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 3);
    cluster_settle(&c);
    uint32_t leader = cluster_leader(&c, 0), distant = (leader + 1) % 3;
    struct client *first = client_open(&c, distant), *second = client_open(&c, distant);
    struct client *writer = client_open(&c, leader), *searcher = client_open(&c, leader);
    client_check(writer, "FT.CREATE ix PREFIX 1 d: SCHEMA t TAG", OK);
    client_sendf(first, "BEGIN\r\nSET other 1\r\nPUBLISH news x");
    client_sendf(second, "BEGIN\r\nHSET d:1 t x\r\nPUBLISH news x");
    for (int i = 0; i < 3; i++)
        (void)client_reply(first, &reply), (void)client_reply(second, &reply);
    world_link(c.w, distant, leader)->latency_ns = 100 * NS_MS;
    client_sendf(first, "COMMIT");
    cluster_run(&c, 50);
    client_sendf(second, "COMMIT");
    client_expect(first, OK);
    client_sendf(searcher, "FT.SEARCH ix @t:{x} NOCONTENT");
    client_expect(second, OK);
    assert_int_equal(searcher->got.size, 0);
    client_check(writer, "HSET d:2 t x", ":1\r\n");
    client_expect(searcher, "*3\r\n:2\r\n$3\r\nd:1\r\n$3\r\nd:2\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* ---- long searches ---- */

static struct cluster *slow_cluster; /* if set, each group of it computes for slow_ms */
static uint64_t slow_ms;

static bool build_slowly(struct view *v, struct lock_owner *o, struct bytes key, struct buf *out)
{
    if (slow_cluster) {
        if (!view_work(v, 2000 * NS_MS)) return false; /* moves to a pool thread */
        uint32_t group = slow_cluster->member[0].node->slot_group[v->slot_lo];
        world_delay_work(slow_cluster->w, cluster_leader(slow_cluster, group), slow_ms * NS_MS);
    }
    return scatter_page_type.build(v, o, key, out);
}

struct page_request __real_page_of(struct bytes key);
struct page_request __wrap_page_of(struct bytes key);
struct page_request __wrap_page_of(struct bytes key)
{
    static struct page_type slow;
    struct page_request page = __real_page_of(key);
    slow = scatter_page_type;
    slow.build = build_slowly;
    if (page.traits & PAGE_NEEDS_LOCK) page.type = &slow;
    return page;
}

TEST(writers_do_not_wait_for_a_long_search_which_sees_none_of_their_writes)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    struct client *searcher = create_index(&c), *writer = client_open(&c, 1);
    slow_cluster = &c, slow_ms = 2000;
    client_sendf(searcher, COUNT);
    cluster_run(&c, 50);
    check_within(writer, "HSET d:{c} t x", ":1\r\n", 50);
    check_within(writer, "DEL d:{a} d:{b}", ":2\r\n", 50);
    assert_int_equal(searcher->got.size, 0);
    client_expect(searcher, "*1\r\n:2\r\n");
    assert_int_equal(c.member[0].node->stats.txn_stalled, 0);
    slow_cluster = NULL;
    cluster_deinit(&c);
}

/* Group 0 has too many documents to count the words while it holds the lock. */
TEST(writers_do_not_wait_for_the_counts_of_words_and_all_rounds_read_one_state)
{
    enum { DOCUMENTS = 200 };
    struct cluster c;
    struct buf before = {0}, after = {0};
    const char *search = "FT.SEARCH text oak|elm WITHSCORES NOCONTENT LIMIT 0 3";
    cluster_init(&c, 3, GROUPS, 3);
    struct client *searcher = client_open(&c, 0), *writer = client_open(&c, 1);
    client_check(writer, "FT.CREATE text SCHEMA t TEXT", OK);
    for (int i = 0; i < DOCUMENTS; i++)
        client_sendf(writer, "HSET {b}%d t %s", i, i ? "oak" : "elm");
    for (int i = 0; i < DOCUMENTS; i++) client_expect(writer, ":1\r\n");
    client_sendf(searcher, "%s", search);
    (void)client_reply(searcher, &before);

    slow_cluster = &c, slow_ms = 2000;
    client_sendf(searcher, "%s", search);
    cluster_run(&c, 50);
    check_within(writer, "HSET {a}new t elm", ":1\r\n", 50);
    check_within(writer, "DEL {b}0", ":1\r\n", 50);
    assert_true(bytes_equal(client_reply(searcher, &after), buf_bytes(&before)));

    client_sendf(searcher, "%s", search);
    cluster_run(&c, 3000); /* the nodes are freed between two rounds */
    slow_cluster = NULL;
    buf_deinit(&before), buf_deinit(&after);
    cluster_deinit(&c);
}

/* The writes come before the first, the second and the third of its rounds ends. */
TEST(both_rankings_and_the_contents_of_a_hybrid_search_come_from_one_state)
{
    struct cluster c;
    struct buf before = {0}, after = {0};
    const char *search = "FT.HYBRID text SEARCH oak VSIM @v aaaa LOAD 2 @__key @t";
    cluster_init(&c, 3, GROUPS, 3);
    struct client *searcher = client_open(&c, 0), *writer = client_open(&c, 1);
    client_check(
        writer,
        "FT.CREATE text SCHEMA t TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2", OK);
    client_check(writer, "HSET {a} t oak v bbbb\r\nHSET {b} t elm v aaab", ":2\r\n:2\r\n");
    client_sendf(searcher, "%s", search);
    (void)client_reply(searcher, &before);
    assert_non_null(memmem(before.data, before.size, "elm", 3));

    slow_cluster = &c, slow_ms = 1000;
    client_sendf(searcher, "%s", search);
    cluster_run(&c, 50);
    check_within(writer, "HSET {c} t oak v aaaa", ":2\r\n", 50);
    cluster_run(&c, 1000);
    check_within(writer, "HSET {b} t pine", ":0\r\n", 50);
    cluster_run(&c, 1000);
    check_within(writer, "DEL {a}", ":1\r\n", 50);
    assert_int_equal(searcher->got.size, 0);
    assert_true(bytes_equal(client_reply(searcher, &after), buf_bytes(&before)));
    slow_cluster = NULL;
    buf_deinit(&before), buf_deinit(&after);
    cluster_deinit(&c);
}

TEST(a_search_inside_multi_stops_only_the_writers_of_its_index_until_the_commit)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    struct client *searcher = create_index(&c), *writer = client_open(&c, 1);
    slow_cluster = &c, slow_ms = 2000;
    client_sendf(searcher, "MULTI\r\n" COUNT "\r\nSET seen 2\r\nEXEC");
    cluster_run(&c, 50);
    check_within(writer, "HSET e:{c} t x", ":1\r\n", 50);
    client_check(writer, "HSET d:{c} t x", ":1\r\n");
    client_check(writer, "GET seen", "$1\r\n2\r\n");
    client_expect(searcher, OK QUEUED QUEUED "*2\r\n*1\r\n:2\r\n" OK);
    slow_cluster = NULL;
    cluster_deinit(&c);
}

TEST(a_search_may_compute_until_its_deadline_and_then_reports_that_cause)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, GROUPS, 3);
    struct client *k = create_index(&c);
    slow_cluster = &c, slow_ms = 9000;
    client_check(k, COUNT, "*1\r\n:2\r\n");
    slow_ms = 15000;
    client_sendf(k, COUNT);
    cluster_run(&c, 11000);
    struct bytes error = client_reply(k, &reply);
    assert_non_null(memmem(error.data, error.size, "long", 4));
    slow_cluster = NULL;
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* ---- waiting ---- */

TEST(a_search_passes_an_idle_transaction_and_sees_it_once_it_commits)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    struct client *searcher = create_index(&c), *writer = client_open(&c, 1);
    client_check(writer, "BEGIN", OK);
    client_check(writer, "HSET d:{c} t x", ":1\r\n");
    client_check(writer, "HSET d:{d} t x", ":1\r\n");
    check_within(searcher, COUNT, "*1\r\n:2\r\n", 20);
    client_check(writer, "COMMIT", OK);
    client_check(searcher, COUNT, "*1\r\n:4\r\n");
    cluster_deinit(&c);
}

TEST(searches_that_wait_for_a_dead_group_do_not_delay_the_writers_of_others)
{
    struct cluster c;
    cluster_init(&c, GROUPS, GROUPS, 1);
    (void)create_index(&c);
    uint32_t alive = cluster_leader(&c, 0), dead = cluster_leader(&c, 1); /* {b} is in group 0 */
    assert_int_not_equal(alive, dead);
    cluster_kill(&c, dead);
    cluster_run(&c, 3000);
    struct client *writer = client_open(&c, alive);
    for (int i = 0; i < 5; i++) {
        client_sendf(client_open(&c, alive), COUNT);
        cluster_run(&c, 10);
        check_within(writer, "HSET d:{b} t x", ":0\r\n", 50);
    }
    cluster_deinit(&c);
}

/* Sends a search whenever one of the clients has its reply, so that their locks overlap. */
static void search_without_pause(struct cluster *c, struct client **k, int clients, uint64_t ms)
{
    struct buf reply = {0};
    for (uint64_t end = now_ms(c) + ms; now_ms(c) < end; cluster_run(c, 2))
        for (int i = 0; i < clients; i++) {
            if (!k[i]->got.size) continue;
            assert_int_equal(client_reply(k[i], &reply).data[0], '*');
            client_sendf(k[i], COUNT);
        }
    buf_deinit(&reply);
}

TEST(overlapping_searches_starve_neither_writers_nor_expiry)
{
    enum { CLIENTS = 12 };
    struct cluster c;
    struct client *k[CLIENTS];
    cluster_init_zones(&c, "east,central,west", GROUPS, 3, 20);
    struct client *writer = create_index(&c);
    client_check(writer, "PEXPIRE d:{a} 500", ":1\r\n");
    for (int i = 0; i < CLIENTS; i++) {
        client_sendf(k[i] = client_open(&c, (uint32_t)i % 3), COUNT);
        cluster_run(&c, 7);
    }
    search_without_pause(&c, k, CLIENTS, 2000);
    client_sendf(writer, "DBSIZE");
    search_without_pause(&c, k, CLIENTS, 100);
    client_expect(writer, ":1\r\n");
    client_sendf(writer, "HSET d:{c} t x");
    search_without_pause(&c, k, CLIENTS, 300);
    assert_true(writer->got.size > 0);
    client_expect(writer, ":1\r\n");
    cluster_deinit(&c);
}

enum fate { STAYS, IS_DELETED, EXPIRES };

/* The longest of many overlapping searches, given the fate of a document. */
static uint64_t longest_search_ms(enum fate fate)
{
    bool expires = fate == EXPIRES;
    enum { CLIENTS = 12 };
    struct cluster c;
    struct client *k[CLIENTS];
    uint64_t sent_ms[CLIENTS] = {0}, longest = 0;
    cluster_init_zones(&c, "east,central,west", GROUPS, 3, 2);
    struct client *writer = create_index(&c);
    if (expires) client_check(writer, "PEXPIRE d:{a} 50", ":1\r\n");
    for (int i = 0; i < CLIENTS; i++) k[i] = client_open(&c, (uint32_t)i % 3);
    for (uint64_t ms = 0; ms < 130; ms++, cluster_run(&c, 1)) {
        if (ms == 50 && fate == IS_DELETED)
            client_sendf(writer, "MULTI\r\nDEL d:{a}\r\nSET {d}log 1\r\nEXEC");
        for (uint64_t i = 0; i < CLIENTS && i <= ms; i++) {
            if (sent_ms[i] && now_ms(&c) - sent_ms[i] > longest) longest = now_ms(&c) - sent_ms[i];
            if (sent_ms[i] && !memmem(k[i]->got.data, k[i]->got.size, "*1\r\n*1", 6)) continue;
            buf_clear(&k[i]->got);
            client_sendf(k[i], "MULTI\r\n" COUNT "\r\nEXEC");
            sent_ms[i] = now_ms(&c);
        }
    }
    assert_int_equal(c.member[cluster_leader(&c, 3)].node->stats.expired, expires);
    cluster_deinit(&c);
    return longest;
}

/* A waiting search has locked the other groups, so their writers wait as long as it does. One that
 * has seen the key alive runs again. */
TEST(overlapping_searches_wait_for_expiry_one_run_longer_than_for_a_writer)
{
    assert_in_range(longest_search_ms(EXPIRES), 1,
                    longest_search_ms(IS_DELETED) + longest_search_ms(STAYS));
}

/* ---- long queues of deferred documents ---- */

static uint32_t congested_group = UINT32_MAX;

enum queue_load __real_usage_queue_load(const struct search_group *s, const struct search_index *x);
enum queue_load __wrap_usage_queue_load(const struct search_group *s, const struct search_index *x);
enum queue_load __wrap_usage_queue_load(const struct search_group *s, const struct search_index *x)
{
    return s->group->id == congested_group ? QUEUE_DELAYS_WRITERS : __real_usage_queue_load(s, x);
}

/* The group of {a} has a long queue. `line` has `replies` replies, and leaves `total` documents. */
static void search_while_a_writer_waits(const char *line, int replies, const char *total)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, GROUPS, 3);
    struct client *searcher = create_index(&c), *writer = client_open(&c, 1);
    congested_group = 3;
    client_sendf(writer, "%s", line);
    for (int i = 0; i < 15; i++) {
        cluster_run(&c, 100);
        check_within(searcher, COUNT, "*1\r\n:2\r\n", 10);
    }
    check_within(searcher, "MSET e:{a} 1 e:{b} 1", OK, 50);
    congested_group = UINT32_MAX;
    for (int i = 0; i < replies; i++)
        assert_int_not_equal(client_reply(writer, &reply).data[0], '-');
    client_check(searcher, COUNT, total);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(searches_do_not_wait_behind_a_transaction_that_waits_for_the_queue_of_their_index)
{
    search_while_a_writer_waits("DEL d:{a} d:{b}", 1, "*1\r\n:0\r\n");
    search_while_a_writer_waits("MULTI\r\nGET {b}\r\nHSET d:{a}2 t x\r\nEXEC", 4, "*1\r\n:3\r\n");
    search_while_a_writer_waits("BEGIN\r\nDEL d:{b}\r\nDEL d:{a}\r\nCOMMIT", 4, "*1\r\n:0\r\n");
}

/* ---- turns ---- */

static void send_turn(struct client *k, int kind, struct prng *random)
{
    unsigned a = (unsigned)prng_below(random, 40), b = (unsigned)prng_below(random, 40);
    const char *script = "EVAL \"return redis.call('FT.SEARCH','ix','*','LIMIT',0,0)\" 0";
    if (kind == 0) client_sendf(k, "HSET d:%u t x", a);
    if (kind == 1) client_sendf(k, "DEL d:%u d:%u", a, b);
    if (kind == 2) client_sendf(k, COUNT);
    if (kind == 3) client_sendf(k, "%s", script);
}

/* A request that missed its wake-up would wait for the next check of the locks, after 50 ms. */
TEST(searches_and_writers_of_one_index_take_turns_without_pauses, CI)
{
    enum { CLIENTS = 8 };
    struct cluster c;
    struct prng random;
    struct buf reply = {0};
    struct client *k[CLIENTS];
    uint64_t sent_ms[CLIENTS];
    prng_init(&random, 1);
    cluster_init(&c, 3, GROUPS, 3);
    (void)create_index(&c);
    for (int i = 0; i < CLIENTS; i++) {
        send_turn(k[i] = client_open(&c, (uint32_t)i % 3), i % 4, &random);
        sent_ms[i] = now_ms(&c);
    }
    for (uint64_t end = now_ms(&c) + 500; now_ms(&c) < end; cluster_run(&c, 1))
        for (int i = 0; i < CLIENTS; i++) {
            if (!k[i]->got.size) continue;
            assert_in_range(now_ms(&c) - sent_ms[i], 0, 25);
            assert_int_not_equal(client_reply(k[i], &reply).data[0], '-');
            send_turn(k[i], i % 4, &random);
            sent_ms[i] = now_ms(&c);
        }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* ---- merges ---- */

static uint32_t slow_group = UINT32_MAX; /* does not learn the outcome of its transactions */

bool __real_txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                        uint8_t db, uint64_t arrived_at, struct lock_claim **claim);
bool __wrap_txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                        uint8_t db, uint64_t arrived_at, struct lock_claim **claim);
bool __wrap_txn_may_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                        uint8_t db, uint64_t arrived_at, struct lock_claim **claim)
{
    bool ends = cmd->kind == CMD_IS_FINISH || cmd->kind == CMD_IS_RESOLVE;
    if (ends && g->id == slow_group) return group_mark_active(g), false;
    return __real_txn_may_run(g, cmd, a, db, arrived_at, claim);
}

/* Group 2 is asked to absorb group 3, which has committed `line` and then received the key d:{a}.
 * Group 2 has only prepared `line`. */
static void merge_during(const char *line, const char *check, const char *reply)
{
    struct cluster c;
    cluster_init(&c, 1, GROUPS, 1);
    struct client *k = client_open(&c, 0);
    const struct group *left = c.member[0].node->group[2];
    uint16_t boundary = left->slot_hi;
    client_check(k, "SET {d} old", OK);
    slow_group = left->id;
    client_sendf(client_open(&c, 0), "%s", line);
    cluster_run(&c, 100);
    client_check(k, "HSET d:{a} t x", ":1\r\n");
    client_sendf(client_open(&c, 0), "SYNOD GROUP MERGE 2");
    cluster_run(&c, 1000);
    slow_group = UINT32_MAX;
    assert_int_equal(left->slot_hi, boundary);
    cluster_run(&c, 3000);
    assert_true(left->slot_hi > boundary);
    client_check(k, check, reply);
    cluster_deinit(&c);
}

/* No replica could apply the commit after the merge. */
TEST(a_merge_waits_for_a_flush_that_only_the_right_group_has_committed)
{
    merge_during("FLUSHALL", "KEYS *", "*1\r\n$5\r\nd:{a}\r\n");
}

/* The left group has no state rows yet, which would lead to the right group's first anchor. */
TEST(a_merge_waits_for_an_index_that_only_the_right_group_has_created)
{
    merge_during("FT.CREATE ix PREFIX 1 d: SCHEMA t TAG", COUNT, "*1\r\n:1\r\n");
}

/* ---- expiry ---- */

/* The transaction would write what it has seen after the plain search has replied. */
TEST(a_search_inside_multi_runs_again_if_a_plain_one_has_left_out_its_key)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    struct client *first = create_index(&c), *second = client_open(&c, 1);
    client_check(first, "PEXPIRE d:{a} 200", ":1\r\n");
    slow_cluster = &c, slow_ms = 2000;
    client_sendf(first, "MULTI\r\n" COUNT "\r\nSET seen 2\r\nEXEC");
    cluster_run(&c, 500);
    slow_cluster = NULL;
    check_within(second, COUNT, "*1\r\n:1\r\n", 200);
    client_expect(first, OK QUEUED QUEUED "*2\r\n*1\r\n:1\r\n" OK);
    cluster_deinit(&c);
}

/* The key would otherwise be gone for everybody while the transaction that has seen it is open. */
TEST(a_search_inside_multi_does_not_see_a_key_that_only_another_lock_keeps_visible)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, GROUPS, 3);
    struct client *first = create_index(&c), *second = client_open(&c, 1);
    client_check(first, "PEXPIRE d:{a} 200", ":1\r\n");
    client_check(second, "BEGIN\r\nHGET d:{a} t", OK "$1\r\nx\r\n");
    cluster_run(&c, 300);
    slow_cluster = &c, slow_ms = 2000;
    client_sendf(first, "MULTI\r\n" COUNT "\r\nSET seen 1\r\nEXEC");
    cluster_run(&c, 100);
    slow_cluster = NULL;
    client_sendf(second, "ROLLBACK");
    (void)client_reply(second, &reply);
    check_within(second, COUNT, "*1\r\n:1\r\n", 200);
    check_within(second, "GET seen", "$-1\r\n", 200);
    client_expect(first, OK QUEUED QUEUED "*2\r\n*1\r\n:1\r\n" OK);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(keys_and_a_search_in_one_multi_agree_on_a_key_that_an_open_transaction_has_seen_alive)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    struct client *k = create_index(&c), *other = client_open(&c, 1);
    client_check(k, "PEXPIRE d:{a} 200", ":1\r\n");
    client_check(other, "BEGIN\r\nHGET d:{a} t", OK "$1\r\nx\r\n");
    cluster_run(&c, 300);
    client_check(k, "MULTI\r\nKEYS d:{a}\r\n" COUNT "\r\nEXEC",
                 OK QUEUED QUEUED "*2\r\n*0\r\n*1\r\n:1\r\n");
    cluster_deinit(&c);
}

#define WRITING_COUNT      "MULTI\r\n" COUNT "\r\nSET {d}log 1\r\nEXEC"
#define WRITING_COUNT_IS_1 OK QUEUED QUEUED "*2\r\n*1\r\n:1\r\n" OK

TEST(begin_cannot_revive_a_key_that_a_search_inside_multi_has_left_out)
{
    for (int offloaded = 0; offloaded < 2; offloaded++) {
        struct cluster c;
        cluster_init(&c, 3, GROUPS, 3);
        struct client *k = create_index(&c), *reviver = client_open(&c, 1);
        client_check(k, "PEXPIRE d:{a} 200", ":1\r\n");
        client_check(reviver, "BEGIN\r\nPERSIST d:{a}", OK ":1\r\n");
        cluster_run(&c, 300);
        slow_cluster = offloaded ? &c : NULL, slow_ms = 1;
        client_check(k, WRITING_COUNT, WRITING_COUNT_IS_1);
        slow_cluster = NULL;
        client_check(reviver, "COMMIT", "-TXNABORT ");
        client_check(k, COUNT, "*1\r\n:1\r\n");
        cluster_deinit(&c);
    }
}

/* `seen` is written after the other client has found the key expired. */
TEST(a_long_search_inside_multi_runs_again_if_another_one_has_left_out_its_key)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    struct client *first = create_index(&c), *second = client_open(&c, 1);
    client_check(first, "PEXPIRE d:{a} 200", ":1\r\n");
    slow_cluster = &c, slow_ms = 2000;
    client_sendf(first, "MULTI\r\n" COUNT "\r\nSET seen 1\r\nEXEC");
    cluster_run(&c, 500);
    slow_cluster = NULL;
    check_within(second, WRITING_COUNT, WRITING_COUNT_IS_1, 200);
    check_within(second, "GET seen", "$-1\r\n", 200);
    client_expect(first, OK QUEUED QUEUED "*2\r\n*1\r\n:1\r\n" OK);
    cluster_deinit(&c);
}

/* The search reads no record here. The key that expires first is no hit of the second query. */
TEST(a_search_inside_multi_runs_again_if_another_one_has_left_out_a_key_that_it_has_counted)
{
    static const char *const queries[] = {"*", "@t:{x}"};
    for (int i = 0; i < 2; i++) {
        struct cluster c;
        cluster_init(&c, 3, GROUPS, 3);
        struct client *first = create_index(&c), *second = client_open(&c, 1);
        for (int n = 1; n < 9; n++) {
            client_sendf(first, "HSET d:{a}%d t %s", n, n == 1 ? "y" : "x");
            client_expect(first, ":1\r\n");
        }
        client_check(first, "PEXPIRE d:{a}1 150", ":1\r\n");
        client_check(first, "PEXPIRE d:{a}2 200", ":1\r\n");
        slow_cluster = &c, slow_ms = 2000;
        client_sendf(first, "MULTI\r\nFT.SEARCH ix %s LIMIT 0 0\r\nSET seen 1\r\nEXEC", queries[i]);
        cluster_run(&c, 500);
        slow_cluster = NULL;
        check_within(second, WRITING_COUNT, OK QUEUED QUEUED "*2\r\n*1\r\n:8\r\n" OK, 200);
        check_within(second, "GET seen", "$-1\r\n", 200);
        client_expect(first, OK QUEUED QUEUED "*2\r\n*1\r\n:8\r\n" OK);
        cluster_deinit(&c);
    }
}

/* The writer's messages to the group of {c} take 80 ms. For that long it is committing in the group
 * of {a}, where it cannot be aborted, while a read of {c}seen still passes it. */
TEST(a_search_inside_multi_does_not_leave_out_a_key_before_a_commit_that_has_seen_it, CI)
{
    for (int expiry_ms = 100; expiry_ms < 400; expiry_ms += 20) {
        struct cluster c;
        struct buf reply = {0};
        cluster_init(&c, GROUPS, GROUPS, 1);
        struct client *k = create_index(&c), *writer = client_open(&c, cluster_leader(&c, 2));
        client_sendf(k, "PEXPIRE d:{a} %d", expiry_ms);
        client_expect(k, ":1\r\n");
        world_link(c.w, cluster_leader(&c, 2), cluster_leader(&c, 1))->latency_ns = 80 * NS_MS;
        client_sendf(writer, "MULTI\r\n" COUNT "\r\nMSET {a}seen 1 {c}seen 1\r\nEXEC");
        cluster_run(&c, (uint64_t)expiry_ms + 5);
        client_check(k, WRITING_COUNT, WRITING_COUNT_IS_1);
        client_sendf(k, "EXISTS {c}seen");
        if (bytes_equal(client_reply(k, &reply), BYTES(":0\r\n")))
            client_expect(writer, OK QUEUED QUEUED "*2\r\n*1\r\n:1\r\n" OK);
        buf_deinit(&reply);
        cluster_deinit(&c);
    }
}

/* The search fixes its time after 80 ms, and its last request reaches the group of {a} after 160
 * ms. With a slower clock, it could also have seen a write that followed the transaction. */
TEST(a_plain_search_runs_again_if_a_transaction_has_left_out_a_key_that_is_live_at_its_time)
{
    for (int offloaded = 0; offloaded < 2; offloaded++) {
        struct cluster c;
        cluster_init(&c, GROUPS, GROUPS, 1);
        struct client *k = create_index(&c), *plain = client_open(&c, cluster_leader(&c, 1));
        client_check(k, "PEXPIRE d:{a} 110", ":1\r\n");
        world_link(c.w, cluster_leader(&c, 1), cluster_leader(&c, 3))->latency_ns = 80 * NS_MS;
        client_sendf(plain, COUNT);
        cluster_run(&c, 120);
        client_check(k, WRITING_COUNT, WRITING_COUNT_IS_1);
        assert_int_equal(plain->got.size, 0);
        slow_cluster = offloaded ? &c : NULL, slow_ms = 1;
        client_expect(plain, "*1\r\n:1\r\n");
        slow_cluster = NULL;
        cluster_deinit(&c);
    }
}

/* ---- expiry ---- */

static const struct node *full_node; /* if set, the logs of this node's groups are full */

bool __real_group_can_write(struct group *g);
bool __wrap_group_can_write(struct group *g);
bool __wrap_group_can_write(struct group *g)
{
    return g->node != full_node && __real_group_can_write(g);
}

/* Returns the client once both documents have expired by the clock of the leader of {a}, but not by
 * those of the other leaders. That lasts for about 50 ms. */
static struct client *expire_by_one_clock(struct cluster *c)
{
    cluster_init(c, GROUPS, GROUPS, 1);
    struct client *k = create_index(c);
    cluster_run(c, 1000);
    cluster_advance_group_time(c, 3, 70); /* {a} is in group 3 */
    long long at_ms = c->member[cluster_leader(c, 0)].node->wall_ms + 200;
    client_sendf(k, "PEXPIREAT d:{a} %lld\r\nPEXPIREAT d:{b} %lld", at_ms, at_ms);
    client_expect(k, ":1\r\n:1\r\n");
    struct buf reply = {0};
    do {
        cluster_run(c, 2);
        client_sendf(k, "EXISTS d:{a}");
    } while (bytes_equal(client_reply(k, &reply), BYTES(":1\r\n")));
    buf_deinit(&reply);
    client_check(k, "EXISTS d:{b}", ":1\r\n");
    return k;
}

TEST(keys_that_expire_together_leave_a_search_together_and_stay_expired)
{
    struct cluster c;
    struct client *k = expire_by_one_clock(&c);
    client_check(k, COUNT, "*1\r\n:0\r\n");
    client_check(k, "EXISTS d:{b}", ":0\r\n");
    cluster_deinit(&c);
}

TEST(a_search_waits_for_a_group_that_cannot_log_the_expiry_of_a_key)
{
    for (int offloaded = 0; offloaded < 2; offloaded++) {
        struct cluster c;
        struct client *k = expire_by_one_clock(&c);
        full_node = c.member[cluster_leader(&c, 0)].node; /* {b} is in group 0 */
        slow_cluster = offloaded ? &c : NULL, slow_ms = 1;
        client_sendf(k, COUNT);
        cluster_run(&c, 20);
        assert_int_equal(k->got.size, 0);
        full_node = NULL;
        client_expect(k, "*1\r\n:0\r\n");
        client_check(k, "EXISTS d:{b}", ":0\r\n");
        slow_cluster = NULL;
        cluster_deinit(&c);
    }
}

TEST(a_write_during_a_long_search_cannot_keep_a_key_that_the_search_leaves_out)
{
    struct cluster c;
    struct client *k = expire_by_one_clock(&c), *writer = client_open(&c, 1);
    slow_cluster = &c, slow_ms = 2000;
    client_sendf(k, COUNT);
    cluster_run(&c, 15);
    client_check(writer, "PERSIST d:{b}", ":0\r\n");
    client_expect(k, "*1\r\n:0\r\n");
    slow_cluster = NULL;
    cluster_deinit(&c);
}

/* ---- the order of searches and expiry ---- */

/* Sets the latency between the leaders of two groups, in both directions. */
static void set_distance(struct cluster *c, uint32_t group, uint32_t other, uint64_t ms)
{
    uint32_t a = cluster_leader(c, group), b = cluster_leader(c, other);
    world_link(c->w, a, b)->latency_ns = world_link(c->w, b, a)->latency_ns = ms * NS_MS;
}

/* The search locks the group of {a} after 40 ms. It fixes its time after 80 ms, and its next
 * request reaches that group after 120 ms. Returns after 90 ms. */
static struct client *begin_distant_search(struct cluster *c)
{
    struct client *k = client_open(c, cluster_leader(c, 1));
    client_check(k, COUNT, "*1\r\n:2\r\n");
    set_distance(c, 1, 3, 40);
    client_sendf(k, COUNT);
    cluster_run(c, 90);
    return k;
}

static int read_count(struct client *k)
{
    SCOPED_BUF reply = {};
    struct bytes got = client_reply(k, &reply);
    assert_int_equal(got.data[0], '*');
    return got.data[5] - '0';
}

/* Writes a third document, and then counts. */
static int count_after_write(struct client *k)
{
    client_check(k, "HSET d:{b}2 t x", ":1\r\n");
    client_sendf(k, COUNT);
    return read_count(k);
}

/* A count of 1 lacks the write and d:{a}. A count of 3 has both, so no order explains the two. */
TEST(a_search_does_not_leave_out_a_key_that_its_lock_has_shown_after_a_later_write)
{
    struct cluster c;
    cluster_init(&c, GROUPS, GROUPS, 1);
    struct client *k = create_index(&c);
    client_check(k, "PEXPIRE d:{a} 60", ":1\r\n");
    struct client *distant = begin_distant_search(&c);
    int later = count_after_write(k), earlier = read_count(distant);
    cluster_deinit(&c);
    assert_false(earlier == 1 && later == 3);
}

/* The transaction could otherwise read the write and commit, before the search reads its group. */
TEST(a_search_aborts_the_readers_of_an_expired_key_before_any_write_follows_it)
{
    struct cluster c;
    cluster_init(&c, GROUPS, GROUPS, 1);
    struct client *k = create_index(&c), *reader = client_open(&c, 0);
    client_check(k, "PEXPIRE d:{a} 60", ":1\r\n");
    client_check(reader, "BEGIN\r\nHEXISTS d:{a} t", OK ":1\r\n");
    cluster_run(&c, 70);
    struct client *distant = client_open(&c, cluster_leader(&c, 1));
    set_distance(&c, 1, 3, 40);
    client_sendf(distant, COUNT);
    cluster_run(&c, 130);
    client_check(reader, "COMMIT", "-TXNABORT ");
    assert_int_equal(count_after_write(k), 2);
    assert_int_equal(read_count(distant), 1);
    cluster_deinit(&c);
}

/* The messages of the transaction to the group of {c} take 80 ms. */
TEST(a_search_does_not_leave_out_a_key_before_a_commit_that_has_listed_it, CI)
{
    int undecided = 0;
    for (int expiry_ms = 100; expiry_ms < 300; expiry_ms += 20) {
        struct cluster c;
        SCOPED_BUF reply = {};
        cluster_init(&c, GROUPS, GROUPS, 1);
        struct client *k = create_index(&c), *writer = client_open(&c, cluster_leader(&c, 2));
        client_sendf(k, "PEXPIRE d:{a} %d", expiry_ms);
        client_expect(k, ":1\r\n");
        world_link(c.w, cluster_leader(&c, 2), cluster_leader(&c, 1))->latency_ns = 80 * NS_MS;
        client_sendf(writer, "MULTI\r\nKEYS d:{a}\r\nSET {c}seen 1\r\nEXEC");
        cluster_run(&c, (uint64_t)expiry_ms + 5);
        client_check(k, COUNT, "*1\r\n:1\r\n");
        client_sendf(k, "EXISTS {c}seen");
        if (bytes_equal(client_reply(k, &reply), BYTES(":0\r\n")) && ++undecided)
            client_expect(writer, OK QUEUED QUEUED "*2\r\n*0\r\n" OK);
        cluster_deinit(&c);
    }
    assert_true(undecided > 0);
}

/* The time of group 2 is ahead, and the search adopts it. No lock keeps anything visible. */
TEST(a_search_does_not_leave_out_a_key_that_a_slower_clock_has_shown_after_a_later_write)
{
    struct cluster c;
    SCOPED_BUF reply = {};
    cluster_init(&c, GROUPS, GROUPS, 1);
    struct client *k = create_index(&c), *distant = client_open(&c, cluster_leader(&c, 1));
    cluster_run(&c, 1000);
    client_check(distant, COUNT, "*1\r\n:2\r\n");
    client_check(k, "PEXPIRE d:{a} 50", ":1\r\n");
    cluster_advance_group_time(&c, 2, 70);
    set_distance(&c, 1, 3, 10);
    client_sendf(distant, COUNT);
    cluster_run(&c, 22);
    client_check(k, "HSET d:{b}2 t x", ":1\r\n");
    client_sendf(k, "EXISTS d:{a}");
    bool exists = bytes_equal(client_reply(k, &reply), BYTES(":1\r\n"));
    int earlier = read_count(distant);
    cluster_deinit(&c);
    assert_false(earlier == 1 && exists);
}

/* Each search locks one group late, and reads that group early. */
TEST(two_searches_agree_on_which_of_two_keys_has_expired_first)
{
    struct cluster c;
    SCOPED_BUF x = {}, y = {};
    const char *search = "FT.SEARCH ix @t:{x} NOCONTENT";
    cluster_init(&c, GROUPS, GROUPS, 1);
    struct client *k = create_index(&c);
    struct client *first = client_open(&c, cluster_leader(&c, 0));
    struct client *second = client_open(&c, cluster_leader(&c, 1));
    client_check(k, "DEL d:{b}\r\nHSET d:{d} t x", ":1\r\n:1\r\n");
    client_check(first, COUNT, "*1\r\n:2\r\n");
    client_check(second, COUNT, "*1\r\n:2\r\n");
    client_check(k, "PEXPIRE d:{a} 20\r\nPEXPIRE d:{d} 20", ":1\r\n:1\r\n");
    set_distance(&c, 0, 3, 40), set_distance(&c, 1, 2, 40);
    client_sendf(first, "%s", search), client_sendf(second, "%s", search);
    cluster_run(&c, 30);
    set_distance(&c, 0, 3, 1), set_distance(&c, 1, 2, 1);
    set_distance(&c, 0, 2, 40), set_distance(&c, 1, 3, 40);
    struct bytes a = client_reply(first, &x), b = client_reply(second, &y);
    cluster_deinit(&c);
    assert_false(a.data[5] == '1' && b.data[5] == '1' && !bytes_equal(a, b));
}

/* KEYS fixes its time after 80 ms, and reads the group of {a} after 120 ms. */
TEST(keys_runs_again_if_a_later_search_has_left_out_a_key_that_is_live_at_its_time)
{
    struct cluster c;
    cluster_init(&c, GROUPS, GROUPS, 1);
    struct client *k = create_index(&c), *distant = client_open(&c, cluster_leader(&c, 1));
    client_check(k, "PEXPIRE d:{a} 100", ":1\r\n");
    set_distance(&c, 1, 3, 40);
    client_sendf(distant, "KEYS d:{a}");
    cluster_run(&c, 105);
    client_check(k, COUNT, "*1\r\n:1\r\n");
    assert_int_equal(distant->got.size, 0);
    client_expect(distant, "*0\r\n");
    cluster_deinit(&c);
}

TEST(a_search_needs_one_more_round_only_if_data_has_expired)
{
    uint64_t took_ms[2];
    for (int has_expired = 0; has_expired < 2; has_expired++) {
        struct cluster c;
        cluster_init(&c, GROUPS, GROUPS, 1);
        struct client *k = create_index(&c), *distant = client_open(&c, cluster_leader(&c, 1));
        cluster_run(&c, 1000);
        client_check(k, has_expired ? "PEXPIRE d:{a} 60" : "PEXPIRE d:{a} 60000", ":1\r\n");
        set_distance(&c, 1, 3, 40);
        uint64_t began_ms = now_ms(&c);
        client_check(distant, COUNT, has_expired ? "*1\r\n:1\r\n" : "*1\r\n:2\r\n");
        took_ms[has_expired] = now_ms(&c) - began_ms;
        cluster_deinit(&c);
    }
    assert_in_range(took_ms[1] - took_ms[0], 70, 100);
}

/* A key expires every 2 ms, and near searches run without a pause. */
TEST(a_distant_search_does_not_starve_beside_near_searches_and_continuous_expiry, CI)
{
    enum { KEYS = 300, CLIENTS = 2 };
    struct cluster c;
    struct client *near[CLIENTS];
    cluster_init(&c, GROUPS, GROUPS, 1);
    struct client *k = create_index(&c), *distant = client_open(&c, cluster_leader(&c, 1));
    for (int i = 0; i < KEYS; i++) client_sendf(k, "HSET d:{a}%d t x", i);
    for (int i = 0; i < KEYS; i++) client_expect(k, ":1\r\n");
    for (int i = 0; i < KEYS; i++) client_sendf(k, "PEXPIRE d:{a}%d %d", i, 50 + 2 * i);
    for (int i = 0; i < KEYS; i++) client_expect(k, ":1\r\n");
    set_distance(&c, 1, 3, 20);
    for (int i = 0; i < CLIENTS; i++)
        client_sendf(near[i] = client_open(&c, cluster_leader(&c, 0)), COUNT);
    search_without_pause(&c, near, CLIENTS, 60);
    client_sendf(distant, COUNT);
    search_without_pause(&c, near, CLIENTS, 400);
    assert_true(distant->got.size > 0 && distant->got.data[0] == '*');
    cluster_deinit(&c);
}
