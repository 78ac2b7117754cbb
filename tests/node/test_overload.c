/* Many clients on the same keys, on a simulated cluster. The keys a, b, c and d are in four
 * different groups. */
#include "cluster.h"

#include "base/hash.h"
#include "ring/slot.h"

#define OK "+OK\r\n"

/* Returns the sum of an INFO field over the running nodes. */
static uint64_t info_sum(struct cluster *c, const char *field)
{
    struct buf reply = {0};
    char name[64];
    uint64_t sum = 0;
    size_t size = (size_t)snprintf(name, sizeof name, "\n%s:", field);
    for (uint32_t n = 0; n < c->nodes; n++) {
        if (!c->member[n].node) continue;
        struct client *k = client_open(c, n);
        client_sendf(k, "INFO stats");
        struct bytes info = client_reply(k, &reply);
        const char *at = memmem(info.data, info.size, name, size);
        assert_non_null(at);
        sum += strtoull(at + size, NULL, 10);
        client_close(k);
    }
    buf_deinit(&reply);
    return sum;
}

static struct client *hold_key(struct cluster *c, uint32_t node, const char *key)
{
    struct client *k = client_open(c, node);
    client_check(k, "BEGIN TIMEOUT 60000", OK);
    client_sendf(k, "SET %s 0", key);
    client_expect(k, OK);
    return k;
}

TEST(a_lock_release_retries_only_the_waiters_that_can_proceed)
{
    enum { SESSIONS = 40, WRITERS = 20 };
    struct cluster c;
    struct client *session[SESSIONS], *writer[WRITERS];
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *holder = hold_key(&c, 0, "a");
    for (uint32_t i = 0; i < SESSIONS; i++) {
        session[i] = client_open(&c, i % 3);
        client_check(session[i], "BEGIN", OK);
        client_send(session[i], BYTES("INCR a\r\nCOMMIT\r\n"));
        cluster_run(&c, 2);
    }
    for (uint32_t i = 0; i < WRITERS; i++) {
        writer[i] = client_open(&c, i % 3);
        client_sendf(writer[i], i % 2 ? "INCR a" : "EVAL \"return redis.call('INCR','a')\" 1 {a}x");
    }
    cluster_run(&c, 500);
    client_check(holder, "COMMIT", OK);
    for (uint32_t i = 0; i < SESSIONS; i++) {
        assert_int_equal(client_reply(session[i], &reply).data[0], ':');
        client_expect(session[i], OK);
    }
    for (uint32_t i = 0; i < WRITERS; i++)
        assert_int_equal(client_reply(writer[i], &reply).data[0], ':');
    client_check(holder, "GET a", "$2\r\n60\r\n");
    assert_in_range(info_sum(&c, "lock_conflicts"), SESSIONS + WRITERS, 3 * (SESSIONS + WRITERS));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

static void expect_error(struct client *k, const char *beginning)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(k, &storage);
    if (!bytes_starts_with(reply, beginning))
        fail_msg("got %.*s", (int)reply.size, (const char *)reply.data);
    buf_deinit(&storage);
}

static void set_disk_ms(struct cluster *c, uint64_t ms)
{
    for (uint32_t n = 0; n < c->nodes; n++) world_disk(c->w, n)->write_ns = ms * MILLISECOND;
}

/* Returns the group of the key, in a cluster of four groups. */
static uint32_t group_of(const char *key)
{
    return slot_of(bytes_str(key)) * 4u / SLOT_COUNT;
}

/* ---- many clients in a closed loop ---- */

struct workload {
    const char *request;
    uint32_t replies; /* replies per request; only the last one counts as done */
    bool increments;  /* the request increments key a */
};

static const struct workload workloads[] = {
    {"EVAL \"redis.call('INCR',KEYS[1]) return redis.call('INCR',KEYS[2])\" 2 a b", 1, true},
    {"EVAL \"redis.call('INCR','a') return redis.call('INCR','b')\" 0", 1, true},
    {"EVAL \"redis.call('SET','a',(redis.call('GET','a') or 0)+1) return redis.call('INCR','b')\" "
     "0",
     1, true},
    {"MSET a 1 b 1", 1, false},
    {"MSET a 1 {a}2 1 b 1 {b}2 1", 1, false},
    {"MULTI\r\nINCR a\r\nINCR b\r\nEXEC", 4, true}};

struct load {
    const struct workload *workload;
    uint32_t clients;
    struct {
        struct client *k;
        uint32_t replies_due;
        uint64_t sent_at;
    } each[CLIENTS_MAX];
    uint32_t done, refused;
    uint64_t slowest_refusal;
};

static void load_take_reply(struct load *l, uint32_t i, uint64_t now)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(l->each[i].k, &storage);
    if (bytes_starts_with(reply, "-TRYAGAIN overloaded: too many transactions")) {
        l->refused++;
        if (now - l->each[i].sent_at > l->slowest_refusal)
            l->slowest_refusal = now - l->each[i].sent_at;
    } else if (reply.data[0] == '-') {
        fail_msg("got %.*s", (int)reply.size, (const char *)reply.data);
    } else {
        l->done += l->each[i].replies_due == 1;
    }
    l->each[i].replies_due--;
    buf_deinit(&storage);
}

/* Each client repeats its request for `ms`. Returns the number of requests completed in that
 * time. */
static uint32_t load_run(struct cluster *c, struct load *l, uint32_t nodes, uint64_t ms)
{
    uint64_t end = world_now(c->w) + ms * MILLISECOND;
    uint32_t in_time = 0;
    for (uint32_t i = 0; i < l->clients; i++) l->each[i].k = client_open(c, i % nodes);
    for (bool busy = true; busy; cluster_run(c, 5)) {
        uint64_t now = world_now(c->w);
        busy = false;
        for (uint32_t i = 0; i < l->clients; i++) {
            assert_non_null(l->each[i].k->conn);
            while (l->each[i].k->got.size) load_take_reply(l, i, now);
            if (!l->each[i].replies_due && now < end) {
                client_sendf(l->each[i].k, "%s", l->workload->request);
                l->each[i].replies_due = l->workload->replies;
                l->each[i].sent_at = now;
            }
            busy |= l->each[i].replies_due > 0;
        }
        if (now < end) in_time = l->done;
    }
    return in_time;
}

/* With these disks a commit takes so long that 130 clients are more than 10 s of work. */
static uint32_t throughput(const struct workload *w, uint32_t clients, uint32_t nodes)
{
    struct cluster c;
    struct load l = {w, clients};
    char value[32];
    cluster_init_unbatched(&c, 3, 4, 3);
    set_disk_ms(&c, 40);
    uint32_t done = load_run(&c, &l, nodes, 25000);
    assert_int_equal(info_sum(&c, "transaction_queue_length"), 0);
    assert_int_equal(info_sum(&c, "refused_overload"), l.refused);
    assert_int_equal(info_sum(&c, "transactions_aborted"), 0);
    assert_in_range(info_sum(&c, "lock_conflicts"), 0, 20 * l.done);
    snprintf(value, sizeof value, ":%u\r\n", w->increments ? l.done : 1);
    client_check(l.each[0].k, "INCRBY a 0", value); /* rejected requests were not executed */
    cluster_deinit(&c);
    return done;
}

TEST(throughput_on_hot_keys_holds_when_the_queue_exceeds_the_deadline, VERIFY)
{
    for (size_t i = 0; i < sizeof workloads / sizeof *workloads; i++) {
        uint32_t peak = throughput(&workloads[i], 3, 3);
        assert_in_range(throughput(&workloads[i], 130, 1), peak * 7 / 10, UINT32_MAX);
        assert_in_range(throughput(&workloads[i], 130, 3), peak * 7 / 10, UINT32_MAX);
    }
}

TEST(a_request_that_would_wait_too_long_is_refused_long_before_its_deadline)
{
    struct cluster c;
    struct load l = {&workloads[0], 100};
    cluster_init_unbatched(&c, 3, 4, 3);
    c.member[0].config.txn_queue_ms = 300;
    cluster_kill(&c, 0);
    cluster_start(&c, 0);
    cluster_run(&c, 3000);
    set_disk_ms(&c, 5);
    (void)load_run(&c, &l, 1, 2000);
    assert_true(l.refused > 0);
    assert_in_range(l.slowest_refusal, 0, 1000 * MILLISECOND);
    /* Rejections are rate-limited, although these clients retry immediately. */
    assert_in_range(l.refused, 0, l.clients * (2000 / (300 / 3) + 1));
    cluster_deinit(&c);
}

/* One commit takes so long that these clients would exceed the limit if each needed its own. */
TEST(the_expected_wait_takes_batches_into_account, CI)
{
    struct cluster c;
    struct load l = {&workloads[0], 130};
    cluster_init(&c, 3, 4, 3);
    set_disk_ms(&c, 80);
    uint32_t done = load_run(&c, &l, 1, 12000);
    assert_int_equal(l.refused, 0);
    assert_in_range(done / info_sum(&c, "transaction_batches"), 32, 130);
    cluster_deinit(&c);
}

/* ---- keys that are not contended ---- */

/* Opens `count` clients that each send `line`, and returns them as an array. */
static struct client *send_many(struct cluster *c, uint32_t node, uint32_t count, const char *line)
{
    struct client *first = &c->client[c->clients];
    for (uint32_t i = 0; i < count; i++) client_sendf(client_open(c, node), "%s", line);
    return first;
}

static uint64_t ms_to_reply(struct cluster *c, uint32_t node, const char *line)
{
    struct client *k = client_open(c, node);
    uint64_t before = world_now(c->w);
    client_check(k, line, OK);
    return (world_now(c->w) - before) / MILLISECOND;
}

TEST(a_long_queue_delays_neither_unrelated_keys_nor_the_other_keys_of_its_waiters)
{
    struct cluster c;
    cluster_init_unbatched(&c, 3, 4, 3);
    set_disk_ms(&c, 20);
    (void)send_many(&c, 0, 100, "MSET a 1 b 1");
    (void)send_many(&c, 0, 1, "MSET a 1 c 1");
    cluster_run(&c, 100);
    assert_in_range(ms_to_reply(&c, 0, "MSET c 2 d 2"), 0, 200);
    assert_in_range(ms_to_reply(&c, 0, "SET a 2"), 0, 500);
    assert_in_range(info_sum(&c, "transaction_queue_length"), 50, 100);
    cluster_deinit(&c);
}

TEST(transactions_behind_a_held_lock_do_not_block_their_other_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    (void)hold_key(&c, 1, "a");
    (void)send_many(&c, 0, 20, "MSET a 1 b 1");
    (void)send_many(&c, 0, 20, "MSET b 1 c 1 a 1");
    cluster_run(&c, 10);
    assert_in_range(ms_to_reply(&c, 0, "MSET b 2 d 2"), 0, 1000);
    assert_in_range(ms_to_reply(&c, 0, "MSET c 2 d 2"), 0, 50);
    cluster_deinit(&c);
}

/* The coordinator does not know which of the two keys in the group of `a` is locked. */
TEST(a_transaction_behind_a_held_lock_does_not_block_its_free_keys_in_the_same_group)
{
    static const uint64_t pause_ms[] = {10, 1500}; /* before and after it is found to be blocked */
    for (size_t i = 0; i < sizeof pause_ms / sizeof *pause_ms; i++) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        (void)hold_key(&c, 1, "a");
        (void)send_many(&c, 0, 20, "MSET a 1 {a}free 1 b 1");
        cluster_run(&c, pause_ms[i]);
        assert_in_range(ms_to_reply(&c, 0, "MSET {a}free 2 c 2"), 0, 1500);
        cluster_run(&c, 2000);
        assert_in_range(ms_to_reply(&c, 0, "MSET {a}free 3 c 3"), 0, 50);
        assert_in_range(info_sum(&c, "transaction_queue_length"), 18, 19);
        cluster_deinit(&c);
    }
}

/* In a key of 32 bytes with this prefix, hash64 ignores the next eight bytes. */
#define KEY_WITH_FIXED_HASH(tag) "\xb8\xfe\x6c\x39\x23\xa4\x4b\xbe{" tag "}_____0123456789abcdef"

TEST(keys_with_equal_hashes_may_be_in_groups_with_and_without_a_leader)
{
    const char *available = KEY_WITH_FIXED_HASH("a"), *lost = KEY_WITH_FIXED_HASH("c");
    struct cluster c;
    assert_int_equal(hash64(bytes_str(available), 0), hash64(bytes_str(lost), 0));
    cluster_init(&c, 4, 4, 1);
    uint32_t node = cluster_leader(&c, group_of("a"));
    cluster_kill(&c, cluster_leader(&c, group_of("c")));
    cluster_run(&c, 3000);
    struct client *holder = hold_key(&c, node, available), *k = client_open(&c, node);
    client_sendf(k, "MSET %s 1 b 1", available);
    cluster_run(&c, 10);
    client_sendf(client_open(&c, node), "MSET %s 1 d 1", lost);
    cluster_run(&c, 10);
    client_check(holder, "COMMIT", OK);
    client_expect(k, OK);
    cluster_deinit(&c);
}

/* A script that finds its keys blocked must still queue, or slow commits never recover. */
TEST(scripts_with_undeclared_keys_queue_behind_a_held_lock)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    (void)hold_key(&c, 1, "a");
    (void)send_many(&c, 0, 1, workloads[1].request);
    cluster_run(&c, 1000);
    (void)send_many(&c, 0, 20, workloads[1].request);
    cluster_run(&c, 100);
    assert_int_equal(info_sum(&c, "transaction_queue_length"), 20);
    cluster_deinit(&c);
}

TEST(clients_that_are_closed_leave_the_queue)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = hold_key(&c, 1, "a");
    (void)send_many(&c, 0, 9, "MSET a 1 b 1");
    cluster_run(&c, 100);
    assert_int_equal(info_sum(&c, "transaction_queue_length"), 8);
    struct client *k = client_open(&c, 0);
    char kill[128];
    snprintf(kill, sizeof kill, "CLIENT KILL LADDR %s", c.member[0].listen);
    client_check(k, kill, ":9\r\n");
    cluster_run(&c, 100);
    assert_int_equal(info_sum(&c, "transaction_queue_length"), 0);
    client_check(holder, "COMMIT", OK);
    client_check(k, "MSETNX b 2 c 2", ":1\r\n");
    cluster_deinit(&c);
}

/* ---- errors name their cause ---- */

TEST(transactions_behind_a_held_lock_report_the_lock)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    (void)hold_key(&c, 1, "a");
    struct client *k = send_many(&c, 0, 20, "MSET a 1 b 1");
    for (int i = 0; i < 20; i++)
        expect_error(&k[i], "-TXNABORT keys of this transaction were locked");
    assert_int_equal(info_sum(&c, "refused_locked"), 20);
    cluster_deinit(&c);
}

TEST(transactions_on_a_group_without_a_leader_report_that)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_kill(&c, 1);
    cluster_kill(&c, 2);
    cluster_run(&c, 3000);
    struct client *k = send_many(&c, 0, 20, "MSET a 1 b 1");
    for (int i = 0; i < 20; i++) expect_error(&k[i], "-CLUSTERDOWN no leader");
    assert_int_equal(info_sum(&c, "refused_no_leader"), 20);
    cluster_deinit(&c);
}

TEST(a_forwarded_pipeline_behind_a_held_lock_is_refused_and_never_executed)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = hold_key(&c, 0, "a");
    struct client *k = client_open(&c, cluster_other(&c, group_of("a")));
    client_send(k, BYTES("INCR a\r\nINCR a\r\nINCR a\r\n"));
    expect_error(k, "-TRYAGAIN keys of this command were locked");
    for (int i = 0; i < 2; i++) expect_error(k, "-TRYAGAIN this command timed out behind earlier");
    client_check(holder, "COMMIT", OK);
    cluster_run(&c, 100);
    client_check(k, "GET a", "$1\r\n0\r\n");
    cluster_deinit(&c);
}

/* One node, so that no other replica takes the group over. */
TEST(a_stalled_disk_is_not_reported_as_a_lost_leader)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0), *later = client_open(&c, 0);
    client_check(k, "SET a 0", OK);
    set_disk_ms(&c, 25000);
    client_sendf(k, "SET a 1");
    for (int i = 0; i < 3000; i++) { /* until the leader cannot propose another entry */
        client_sendf(later, "SET b %01900d", i);
        cluster_run(&c, 1);
    }
    struct client *last = send_many(&c, 0, 1, "SET c 1");
    expect_error(k, "-UNKNOWN timed out after 10 s");
    expect_error(last, "-TRYAGAIN overloaded: this command timed out because the disks");
    assert_int_equal(info_sum(&c, "refused_no_leader"), 0);
    cluster_deinit(&c);
}

/* Aborting would leave the outcome unknown, and the keys locked until recovery. */
TEST(a_commit_that_begins_just_before_the_deadline_is_finished)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 2000);
    struct client *holder = hold_key(&c, 0, "a"), *late = client_open(&c, 1);
    client_sendf(late, "MSET a 1 b 1");
    cluster_run(&c, 9950);
    set_disk_ms(&c, 100);
    client_check(holder, "ROLLBACK", OK);
    client_expect(late, OK);
    cluster_deinit(&c);
}

/* Otherwise clients that time out and reconnect would leave the node only useless work. */
TEST(a_request_that_waited_long_in_the_queue_is_dropped_if_its_client_has_left)
{
    enum { CLIENTS = 20 };
    struct cluster c;
    struct client *impatient[CLIENTS];
    cluster_init(&c, 3, 4, 3);
    struct client *holder = hold_key(&c, 0, "a");
    struct client *first = client_open(&c, 1), *last = client_open(&c, 1);
    client_sendf(first, "%s", workloads[0].request);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        cluster_run(&c, 5);
        client_sendf(impatient[i] = client_open(&c, 1), "%s", workloads[0].request);
    }
    cluster_run(&c, 5);
    client_sendf(last, "%s", workloads[0].request);
    cluster_run(&c, 1500);
    for (uint32_t i = 0; i < CLIENTS; i++) client_half_close(impatient[i]);
    cluster_run(&c, 50);

    client_check(holder, "COMMIT", OK);
    client_expect(first, ":1\r\n");
    client_expect(last, ":2\r\n");
    expect_error(impatient[0], "-TRYAGAIN the client has disconnected");
    cluster_deinit(&c);
}
