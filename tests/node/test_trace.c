/* TRACE of cross-group transactions: the phases, their order and their groups, and that TRACE
 * replies for every outcome. Also TXN STATUS. */
#include "cluster.h"

/* Slots: a 15495, b 3300, c 7365, d 11298. With four groups, these are in groups 3, 0, 1 and 2. */

struct path {
    struct buf reply;
    char phases[2048]; /* "TRY LOCK(3) LOCK(0) EVALUATE ...", in the order of the requests */
    uint32_t steps, open;
    double replied, finished; /* in microseconds */
};

static void take_line(struct path *p, const char *line)
{
    double sent;
    char replied[24], phase[12];
    unsigned group;
    int used = 0;
    size_t at = strlen(p->phases);
    if (sscanf(line, "total at node %*u: %lf us to the answer, %lf us until", &p->replied,
               &p->finished) == 2)
        return;
    if (sscanf(line, " %lf %23s %11s %n", &sent, replied, phase, &used) != 3) return;
    bool here = sscanf(line + used, "group %u at", &group) != 1;
    p->steps++;
    p->open += !here && replied[0] == '-';
    if (at > sizeof p->phases - 40) return;
    at += (size_t)snprintf(p->phases + at, 40, "%s%s", at ? " " : "", phase);
    if (!here) snprintf(p->phases + at, 20, "(%u)", group);
}

static struct path read_path(struct client *k)
{
    struct path p = {0};
    struct bytes r = client_reply(k, &p.reply);
    char line[512];
    size_t size = 0;
    for (size_t i = 0; i < r.size; i++) {
        if (size < sizeof line - 1 && r.data[i] != '\r') line[size++] = (char)r.data[i];
        if (r.data[i] != '\n') continue;
        line[size - 1] = 0;
        take_line(&p, line);
        size = 0;
    }
    return p;
}

static struct path trace(struct client *k, const char *command)
{
    client_sendf(k, "TRACE %s", command);
    return read_path(k);
}

static bool contains(const struct path *p, const char *text)
{
    return memmem(p->reply.data, p->reply.size, text, strlen(text)) != NULL;
}

static bool ends(const struct path *p, const char *text)
{
    size_t size = strlen(text);
    return p->reply.size >= size && memcmp(p->reply.data + p->reply.size - size, text, size) == 0;
}

/* Checks the last phases of a commit. `writers` has one digit for each written group. One of them
 * is the primary: the group that granted its locks last. */
static void expect_end(const struct path *p, const char *end, const char *writers)
{
    char expected[256];
    char primary = strncmp(end, "DECIDE(", 7) ? 0 : end[7];
    size_t at = (size_t)snprintf(expected, sizeof expected, "DECIDE(%c)", primary);
    if (!strchr(writers, primary))
        fail_msg("the trace does not end with DECIDE at a written group: %s", p->phases);
    for (const char *g = writers; *g; g++)
        if (*g != primary)
            at += (size_t)snprintf(expected + at, sizeof expected - at, " FINISH(%c)", *g);
    assert_string_equal(end, expected);
}

/* Traces the command and checks its phases and reply. `phases` lists all phases or, if `writers` is
 * given, those up to ANSWER. */
static void expect_path(struct client *k, const char *command, const char *phases,
                        const char *writers, const char *reply)
{
    struct path p = trace(k, command);
    char *end = strstr(p.phases, " ANSWER ");
    if (writers && end) {
        end[7] = 0;
        expect_end(&p, end + 8, writers);
    }
    assert_string_equal(p.phases, phases);
    assert_int_equal(p.open, 0);
    assert_true(p.replied > 0 && p.replied <= p.finished);
    assert_true(ends(&p, reply));
    buf_deinit(&p.reply);
}

TEST(trace_follows_a_transaction_through_its_groups)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n);
        expect_path(k, "MSET a 1 b 2", "TRY LOCK(3) LOCK(0) EVALUATE PREPARE(3) PREPARE(0) ANSWER",
                    "30", "+OK\r\n");
        expect_path(k, "MSET a 1 b 2 c 3",
                    "TRY LOCK(3) LOCK(0) LOCK(1) EVALUATE PREPARE(3) PREPARE(0) PREPARE(1) "
                    "ANSWER",
                    "301", "+OK\r\n");
        client_check(k, "DEL b", ":1\r\n");
        expect_path(k, "DEL a b",
                    "TRY LOCK(3) LOCK(0) EVALUATE HOLDS(3) RELEASE(0) APPLY(3) ANSWER", NULL,
                    ":1\r\n");
        expect_path(k, "MGET a c", "TRY LOCK(3) LOCK(1) EVALUATE RELEASE(3) RELEASE(1) ANSWER",
                    NULL, "$1\r\n3\r\n");
        client_check(k, "HSET a f v", ":1\r\n");
        expect_path(k, "RENAME a b", "TRY LOCK(3) LOCK(0) EVALUATE PREPARE(3) PREPARE(0) ANSWER",
                    "30", "+OK\r\n");
        client_check(k, "HSET a f v", ":1\r\n");
        client_unpack(k, "a");
        /* The hash's fields are fetched in a second round, once it is known that they exist. */
        expect_path(k, "RENAME a b",
                    "TRY LOCK(3) LOCK(0) EVALUATE LOCK(3) EVALUATE PREPARE(3) PREPARE(0) ANSWER",
                    "30", "+OK\r\n");
    }
    cluster_deinit(&c);
}

TEST(only_trace_fields_returns_the_fields_of_each_line)
{
    static const char *const commands[][2] = {
        {"SET a 1", "$4\r\nstep\r\n$7\r\non-disk\r\n$5\r\nat_us\r\n"},
        {"GET a", "$4\r\nstep\r\n$7\r\nconfirm\r\n"},
        {"MSET a 1 b 2", "$4\r\nstep\r\n$5\r\nentry\r\n$9\r\nchosen_us\r\n"},
        {"EVAL \"redis.call('set', 'a', 1) redis.call('set', 'b', 1)\" 1 a",
         "$5\r\nlabel\r\n$8\r\nprepared\r\n"}};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t i = 0; i < 3 * 4; i++) {
        struct client *k = client_open(&c, i / 4);
        struct path lines = trace(k, commands[i % 4][0]);
        client_sendf(k, "TRACE FIELDS %s", commands[i % 4][0]);
        struct path fields = read_path(k);
        assert_true(contains(&lines, "total at node"));
        assert_false(contains(&lines, "\t") || contains(&fields, "\t"));
        assert_true(contains(&fields, commands[i % 4][1]));
        buf_deinit(&lines.reply), buf_deinit(&fields.reply);
    }
    cluster_deinit(&c);
}

TEST(trace_reports_the_result_of_each_step)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    struct path p = trace(k, "MSET a 1 b 2");
    static const char *const expected[] = {
        "transaction over 2 groups, coordinated by node 1, tries: 1",
        "group 3: slots 12288-16383, leader node ",
        ": locked",
        ": prepared",
        "entry ",
        "on disk at node ",
        "chosen +",
        ": committed: this group is the primary",
        ": applied"};
    for (size_t i = 0; i < sizeof expected / sizeof *expected; i++)
        if (!contains(&p, expected[i])) fail_msg("the trace lacks '%s'", expected[i]);
    buf_deinit(&p.reply);
    cluster_deinit(&c);
}

TEST(trace_follows_an_exec)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 1);
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "INCR a", QUEUED);
    client_check(k, "INCR b", QUEUED);
    expect_path(k, "EXEC", "TRY LOCK(3) LOCK(0) EVALUATE PREPARE(3) PREPARE(0) ANSWER", "30",
                "*2\r\n:1\r\n:1\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "INCR a", QUEUED);
    client_sendf(k, "TRACE EXEC");
    struct path p = read_path(k);
    assert_true(contains(&p, "hash: slot 15495") && ends(&p, "*1\r\n:2\r\n"));
    buf_deinit(&p.reply);
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "PING", QUEUED);
    client_check(k, "TRACE EXEC",
                 "*2\r\n$70\r\nthe transaction involves no group, so this node replies to it "
                 "directly\r\n*1\r\n+PONG\r\n");
    client_check(k, "GET a", "$1\r\n2\r\n");
    cluster_deinit(&c);
}

TEST(trace_rejects_commands_that_it_cannot_follow)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    static const char *const bad[] = {"TRACE",         "TRACE MULTI",         "TRACE MSET a",
                                      "TRACE NOSUCH",  "TRACE EXEC",          "TRACE DBSIZE",
                                      "TRACE TRACE a", "TRACE SYNOD LOCK a b"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        struct buf reply = {0};
        client_sendf(k, "%s", bad[i]);
        if (client_reply(k, &reply).data[0] != '-')
            fail_msg("'%s' did not return an error", bad[i]);
        buf_deinit(&reply);
    }
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "TRACE SET a 1", "-ERR Command not allowed inside a transaction\r\n");
    client_check(k, "TRACE EXEC",
                 "-EXECABORT Transaction discarded because of previous errors.\r\n");
    cluster_deinit(&c);
}

/* Three clients repeatedly lock the same keys in different orders, so some transactions are
 * wounded. */
TEST(the_trace_of_a_wounded_transaction_shows_both_attempts)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k[3];
    static const char *const command[] = {"MSET a 1 b 2 c 3 d 4", "MSET d 1 c 2 b 3 a 4",
                                          "MSET c 1 a 2 d 3 b 4"};
    uint32_t wounded = 0;
    for (uint32_t n = 0; n < 3; n++) k[n] = client_open(&c, n);
    for (int round = 0; round < 50; round++) {
        for (int n = 0; n < 3; n++) client_sendf(k[n], "TRACE %s", command[n]);
        for (int n = 0; n < 3; n++) {
            struct path p = read_path(k[n]);
            assert_true(ends(&p, "+OK\r\n"));
            if (contains(&p, "tries: 2")) {
                wounded++;
                assert_true(contains(&p, "TXNLOST") && contains(&p, ": released"));
                assert_non_null(strstr(p.phases, " TRY "));
                assert_int_equal(p.open, 0);
            }
            buf_deinit(&p.reply);
        }
    }
    assert_true(wounded > 0);
    cluster_deinit(&c);
}

/* Only one of three nodes is running. No group can prepare or release locks, and the outcome of the
 * sent requests is unknown. */
TEST(trace_replies_in_bounded_time_without_a_leader)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET read-mode lease", "+OK\r\n"); /* so that it gets its locks */
    cluster_kill(&c, 1);
    cluster_kill(&c, 2);
    uint64_t since = world_now(c.w);
    client_sendf(k, "TRACE MSET a 1 b 2");
    cluster_run(&c, 5000);
    struct path p = read_path(k);
    assert_true(world_now(c.w) - since < 13000000000ull);
    assert_true(contains(&p, "-UNKNOWN"));
    buf_deinit(&p.reply);
    client_sendf(k, "TRACE MSET a 1 b 2"); /* its requests now find no leader */
    cluster_run(&c, 5000);
    p = read_path(k);
    assert_true(p.open > 0 && contains(&p, "the trace timed out"));
    buf_deinit(&p.reply);
    cluster_deinit(&c);
}

/* The commit is decided, but a participant crashes before it learns the decision. The client gets
 * its trace two seconds later. */
TEST(trace_does_not_wait_for_a_crashed_participant)
{
    uint32_t seen = 0;
    for (int steps = 0; steps < 60 && !seen; steps += 2) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        uint32_t victim = cluster_leader(&c, 0), coordinator = cluster_other(&c, 0);
        struct client *k = client_open(&c, coordinator);
        client_sendf(k, "TRACE MSET a 1 b 2");
        for (int i = 0; i < steps; i++) world_run(c.w, world_now(c.w) + 100000, NULL);
        cluster_kill(&c, victim);
        struct path p = read_path(k);
        seen += ends(&p, "+OK\r\n") && (p.open || p.finished > p.replied + 300000);
        assert_true(p.finished < p.replied + 2500000);
        buf_deinit(&p.reply);
        cluster_deinit(&c);
    }
    assert_true(seen > 0);
}

/* The sanitizer checks that a client disconnect and a node crash leak nothing. */
TEST(an_abandoned_trace_leaks_no_memory)
{
    for (int steps = 0; steps < 20; steps += 3) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
        client_sendf(k, "TRACE MSET a 1 b 2");
        client_sendf(other, "TRACE MSET c 1 d 2");
        for (int i = 0; i < steps; i++) world_run(c.w, world_now(c.w) + 100000, NULL);
        client_close(other);
        cluster_run(&c, 1);
        cluster_kill(&c, 0);
        cluster_deinit(&c);
    }
}

/* Each key names the next one, so their locks take more steps than a trace records. */
TEST(a_long_trace_is_truncated)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 300; i++) {
        client_sendf(k, "SET k%d k%d", i, i + 1);
        client_expect(k, "+OK\r\n");
    }
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "EVAL \"local k='k0' while k do k=redis.call('get',k) end return 1\" 1 a",
                 QUEUED);
    client_check(k, "INCR b", QUEUED);
    struct path p = trace(k, "EXEC");
    assert_int_equal(p.steps, 256);
    assert_true(contains(&p, " more steps"));
    assert_true(p.reply.size < 100000);
    assert_true(p.replied > 0 && ends(&p, ":1\r\n:1\r\n"));
    buf_deinit(&p.reply);
    cluster_deinit(&c);
}

/* ---- TXN STATUS ---- */

/* Gets the id of the transaction that the client's node coordinates. */
static void id_of(struct client *k, char id[40])
{
    struct buf reply = {0};
    client_sendf(k, "TXN LIST");
    struct bytes r = client_reply(k, &reply);
    const char *at = memmem(r.data, r.size, "$2\r\nid\r\n$", 9);
    assert_non_null(at);
    assert_int_equal(sscanf(at, "$2\r\nid\r\n$%*u\r\n%39[0-9.]", id), 1);
    buf_deinit(&reply);
}

static void expect_status(struct client *k, const char *id, const char *state, const char *groups)
{
    struct buf reply = {0};
    char text[80];
    client_sendf(k, "TXN STATUS %s", id);
    struct bytes r = client_reply(k, &reply);
    int size = snprintf(text, sizeof text, "$5\r\nstate\r\n$%zu\r\n%s\r\n", strlen(state), state);
    if (!memmem(r.data, r.size, text, (size_t)size) ||
        !memmem(r.data, r.size, groups, strlen(groups)))
        fail_msg("expected state '%s' and groups '%s' in: %.*s", state, groups, (int)r.size,
                 (const char *)r.data);
    buf_deinit(&reply);
}

static void slow_disks(struct cluster *c, uint64_t ms)
{
    for (uint32_t n = 0; n < 3; n++)
        if (!world_dead(c->w, n)) world_disk(c->w, n)->write_ns = ms * 1000000;
}

TEST(any_node_reports_the_state_of_a_transaction)
{
    for (uint32_t queried = 0; queried < 3; queried++) {
        struct cluster c;
        char id[40];
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, 0), *list = client_open(&c, 0),
                      *observer = client_open(&c, queried);
        slow_disks(&c, 200);
        client_sendf(k, "MSET a 1 b 2");
        cluster_run(&c, 20);
        id_of(list, id);
        expect_status(observer, id, "prepared", "$7\r\nprimary\r\n:3\r\n");
        cluster_run(&c, 200);
        expect_status(observer, id, "committed", "*2\r\n:3\r\n$7\r\ndecided\r\n");
        client_expect(k, "+OK\r\n");
        cluster_run(&c, 2000);
        expect_status(observer, id, "not known", "$6\r\ngroups\r\n*0\r\n");
        cluster_deinit(&c);
    }
}

/* The MGET waits for the locks of the MSET. */
TEST(a_transaction_that_waits_for_locks_is_reported_as_open)
{
    struct cluster c;
    char id[40];
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1),
                  *observer = client_open(&c, 2), *list = client_open(&c, 1);
    slow_disks(&c, 500);
    client_sendf(k, "MSET a 1 b 2");
    cluster_run(&c, 50);
    client_sendf(other, "MGET c a");
    cluster_run(&c, 50);
    id_of(list, id);
    expect_status(observer, id, "open", "*2\r\n:1\r\n$4\r\nopen\r\n");
    client_expect(other, "*2\r\n$-1\r\n$1\r\n1\r\n");
    client_expect(k, "+OK\r\n");
    cluster_deinit(&c);
}

static bool reply_contains(struct client *k, const char *command, const char *text)
{
    struct buf reply = {0};
    client_sendf(k, "%s", command);
    struct bytes r = client_reply(k, &reply);
    bool found = memmem(r.data, r.size, text, strlen(text)) != NULL;
    buf_deinit(&reply);
    return found;
}

/* The coordinator crashes after all groups are prepared. The transaction is in doubt until a
 * participant has queried the primary. */
TEST(a_transaction_without_its_coordinator_is_reported_as_in_doubt)
{
    struct cluster c;
    char id[40], status[60];
    cluster_init(&c, 3, 4, 3);
    uint32_t other = cluster_leader(&c, 0), primary = cluster_leader(&c, 3), coordinator = 0;
    while (coordinator == other || coordinator == primary) coordinator++;
    struct client *k = client_open(&c, coordinator), *list = client_open(&c, coordinator),
                  *observer = client_open(&c, other);
    slow_disks(&c, 400);
    client_sendf(k, "MSET a 1 b 2");
    cluster_run(&c, 100);
    id_of(list, id);
    snprintf(status, sizeof status, "TXN STATUS %s", id);
    assert_true(reply_contains(observer, "SYNOD STATUS", "\"state\":\"prepared\",\"age_ms\":"));
    cluster_kill(&c, coordinator);
    cluster_run(&c, 10);
    assert_true(reply_contains(observer, "SYNOD STATUS", "\"state\":\"in doubt\",\"age_ms\":"));
    assert_true(reply_contains(observer, status, "in doubt: the coordinator is lost"));
    slow_disks(&c, 1);
    cluster_settle(&c);
    cluster_run(&c, 5000);
    expect_status(observer, id, "not known", "$6\r\ngroups\r\n*0\r\n");
    assert_false(reply_contains(observer, "SYNOD STATUS", "transactions"));
    cluster_deinit(&c);
}

TEST(txn_status_lists_groups_without_a_leader)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    cluster_kill(&c, 1);
    cluster_kill(&c, 2);
    cluster_run(&c, 3000);
    uint64_t since = world_now(c.w);
    expect_status(k, "1.2.3", "not known", "*2\r\n:3\r\n$11\r\nunreachable\r\n");
    assert_true(world_now(c.w) - since < 3000000000ull);
    client_check(k, "TXN STATUS 1.2.x",
                 "-ERR invalid transaction id; use node.incarnation.sequence, as shown by TXN LIST "
                 "and TRACE\r\n");
    client_sendf(k, "TXN STATUS 1.2.3");
    cluster_run(&c, 100);
    client_close(k);
    cluster_kill(&c, 0); /* while TXN STATUS is in progress */
    cluster_deinit(&c);
}

TEST(txn_status_rejects_every_malformed_id)
{
    static const char *const ids[] = {
        "1..3", "1.2.", "1.2.3.4", "65536.2.3", "1.281474976710656.3", "1.2.99999999999999999999"};
    struct cluster c;
    char line[60];
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    for (size_t i = 0; i < sizeof ids / sizeof *ids; i++) {
        snprintf(line, sizeof line, "TXN STATUS %s", ids[i]);
        assert_true(reply_contains(k, line, "-ERR invalid transaction id"));
    }
    cluster_deinit(&c);
}

TEST(txn_list_names_what_each_transaction_waits_for)
{
    struct cluster c;
    char id[40];
    cluster_init_unbatched(&c, 1, 4, 1);
    struct client *holder = client_open(&c, 0), *list = client_open(&c, 0);
    client_check(holder, "BEGIN", "+OK\r\n");
    id_of(list, id);
    expect_status(list, id, "open", "$6\r\ngroups\r\n*0\r\n");
    client_sendf(holder, "SET {a}%0200d 1", 0);
    client_expect(holder, "+OK\r\n");
    cluster_run(&c, 5);
    for (int i = 0; i < 2; i++) client_sendf(client_open(&c, 0), "MSET {a}%0200d 1 b 2", 0);
    cluster_run(&c, 5);
    assert_true(reply_contains(list, "TXN LIST", "\nqueued\r"));
    assert_true(reply_contains(list, "TXN LIST", "its turn after transaction 1."));
    assert_true(reply_contains(list, "TXN LIST", "000...\r\n"));
    expect_status(list, "1.2.3", "not known", "$6\r\ngroups\r\n*0\r\n");
    cluster_deinit(&c);
}

TEST(the_trace_of_an_exec_names_a_failed_watch)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "WATCH a\r\nSET a 1\r\nMULTI\r\nMSET a 2 b 2", "+OK\r\n+OK\r\n+OK\r\n" QUEUED);
    assert_true(reply_contains(k, "TRACE EXEC", "a watched key was modified"));
    cluster_deinit(&c);
}
