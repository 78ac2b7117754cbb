/* Many clients on the same keys, on a simulated cluster. The keys a, b, c and d are in four
 * different groups. */
#include "cluster.h"

#define OK "+OK\r\n"

/* The sum of an INFO field over the running nodes. */
static uint64_t info_sum(struct cluster *c, const char *field)
{
    struct buf reply = {0};
    char name[64];
    uint64_t sum = 0;
    size_t size = (size_t)snprintf(name, sizeof name, "\n%s:", field);
    for (uint32_t n = 0; n < c->nodes; n++) {
        if (!c->member[n].node) continue;
        struct client *k = client_open(c, n);
        client_say(k, "INFO stats");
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
    client_says(k, "BEGIN TIMEOUT 60000", OK);
    client_say(k, "SET %s 0", key);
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
        client_says(session[i], "BEGIN", OK);
        client_send(session[i], BYTES("INCR a\r\nCOMMIT\r\n"));
        cluster_run(&c, 2);
    }
    for (uint32_t i = 0; i < WRITERS; i++) {
        writer[i] = client_open(&c, i % 3);
        client_say(writer[i], i % 2 ? "INCR a" : "EVAL \"return redis.call('INCR','a')\" 1 {a}x");
    }
    cluster_run(&c, 500);
    client_says(holder, "COMMIT", OK);
    for (uint32_t i = 0; i < SESSIONS; i++) {
        assert_int_equal(client_reply(session[i], &reply).data[0], ':');
        client_expect(session[i], OK);
    }
    for (uint32_t i = 0; i < WRITERS; i++)
        assert_int_equal(client_reply(writer[i], &reply).data[0], ':');
    client_says(holder, "GET a", "$2\r\n60\r\n");
    assert_in_range(info_sum(&c, "lock_conflicts"), SESSIONS + WRITERS, 3 * (SESSIONS + WRITERS));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST_MAIN
