/* Tests of the client that the command-line tools share, against a scripted server. */
#include "test.h"

#include "cli/clock.h"
#include "cli/retry_client.h"

#include <arpa/inet.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

/* Replies to each request with the next line of its script. The line "close" closes the connection
 * instead, and "" sends nothing. The log has the last argument of each request, and a "|" for each
 * connection. */
struct server {
    const char *const *script; /* ends with NULL */
    int listener;
    pthread_t thread;
    atomic_bool withholds; /* a request has received no reply */
    char log[256];
};

/* The tests send no argument that contains a line break. */
static bool read_request(FILE *in, char last[64])
{
    if (!fgets(last, 64, in)) return false;
    for (long lines = 2 * strtol(last + 1, NULL, 10); lines; lines--)
        if (!fgets(last, 64, in)) return false;
    last[strcspn(last, "\r")] = 0;
    return true;
}

static void *serve(void *ctx)
{
    struct server *s = ctx;
    for (int fd; (fd = accept(s->listener, NULL, NULL)) >= 0;) {
        FILE *in = fdopen(fd, "r");
        strcat(s->log, "|");
        for (char last[64]; read_request(in, last);) {
            if (strcmp(last, "cluster") == 0 && dprintf(fd, "+OK\r\n")) continue; /* CLIENT CAPA */
            const char *reply = *s->script ? *s->script++ : "-ERR the script has ended";
            strcat(strcat(s->log, " "), last);
            if (strcmp(reply, "close") == 0) break;
            if (*reply) (void)dprintf(fd, "%s\r\n", reply);
            if (!*reply) s->withholds = true;
        }
        (void)fclose(in);
    }
    return NULL;
}

static void start(struct server *s, struct retry_client *rc, const char *const *script)
{
    struct sockaddr_in at = {AF_INET, 0, {htonl(INADDR_LOOPBACK)}};
    socklen_t size = sizeof at;
    *s = (struct server){script, socket(AF_INET, SOCK_STREAM, 0)};
    assert_int_equal(bind(s->listener, (struct sockaddr *)&at, size), 0);
    assert_int_equal(listen(s->listener, 4), 0);
    assert_int_equal(getsockname(s->listener, (struct sockaddr *)&at, &size), 0);
    assert_int_equal(pthread_create(&s->thread, NULL, serve, s), 0);
    *rc = (struct retry_client){.addresses = 1, .stop_fd = -1};
    (void)snprintf(rc->address[0], OPTION_ADDRESS_MAX, "127.0.0.1:%u", ntohs(at.sin_port));
}

static void finish(struct server *s, struct retry_client *rc, const char *expected_log)
{
    retry_client_close(rc);
    assert_int_equal(shutdown(s->listener, SHUT_RDWR), 0);
    assert_int_equal(pthread_join(s->thread, NULL), 0);
    (void)close(s->listener);
    assert_string_equal(s->log, expected_log);
}

#define SCRIPT(...) ((const char *const[]){__VA_ARGS__, NULL})
#define WRITE                                                                                      \
    1, (struct bytes[])                                                                            \
    {                                                                                              \
        BYTES("write")                                                                             \
    }

TEST(a_resent_command_runs_on_an_attached_connection)
{
    struct server s;
    struct retry_client rc;
    start(&s, &rc, SCRIPT("*0", ":7", "close", "*0", "-TRYAGAIN", ":7", "+OK"));
    assert_true(client_reply_is(retry_client_call_attached(&rc, 7, 0, WRITE), CLIENT_STATUS, "OK"));
    assert_int_equal(rc.resends, 1);
    finish(&s, &rc, "| SLOTS 7 write| SLOTS 7 7 write");
}

TEST(a_client_pauses_after_a_connection_that_is_closed_at_once)
{
    struct server s;
    struct retry_client rc;
    start(&s, &rc, SCRIPT("close", "close", "*0", "+OK"));
    uint64_t began_ms = clock_ms();
    assert_true(client_reply_is(retry_client_call(&rc, 0, WRITE), CLIENT_STATUS, "OK"));
    assert_true(clock_ms() - began_ms >= 200);
    finish(&s, &rc, "| SLOTS| SLOTS| SLOTS write");
}

TEST(a_command_is_not_sent_if_the_connection_cannot_attach)
{
    struct server s;
    struct retry_client rc;
    start(&s, &rc, SCRIPT("*0", "-NOTFOLLOWING"));
    assert_true(client_reply_failed(retry_client_call_attached(&rc, 7, 0, WRITE), "NOTFOLLOWING"));
    finish(&s, &rc, "| SLOTS 7");
}

static bool stop_once_a_reply_is_withheld(void *ctx)
{
    struct server *s = ctx;
    return atomic_exchange(&s->withholds, false);
}

/* On the old connection, the reply of the interrupted call could still arrive first. */
TEST(the_call_after_an_interrupted_call_uses_a_new_connection)
{
    struct server s;
    struct retry_client rc;
    start(&s, &rc, SCRIPT("*0", "", "*0", "+OK"));
    rc.should_stop = stop_once_a_reply_is_withheld, rc.ctx = &s;
    assert_null(retry_client_call(&rc, 0, WRITE));
    assert_true(rc.stopped);
    assert_true(client_reply_is(retry_client_call(&rc, 0, WRITE), CLIENT_STATUS, "OK"));
    finish(&s, &rc, "| SLOTS write| SLOTS write");
}

TEST(an_error_is_classified_by_its_whole_first_word)
{
    assert_int_equal(retry_client_classify(BYTES("TXNABORT keys were locked")), RETRY_SAFE);
    assert_int_equal(retry_client_classify(BYTES("TRYAGAIN")), RETRY_SAFE);
    assert_int_equal(retry_client_classify(BYTES("BUSY Redis is busy")), RETRY_SAFE);
    assert_int_equal(retry_client_classify(BYTES("BUSYKEY Target key exists")), RETRY_NEVER);
    assert_int_equal(retry_client_classify(BYTES("UNKNOWN the leader changed")), RETRY_UNCERTAIN);
    assert_int_equal(retry_client_classify(BYTES("ERR TRYAGAIN")), RETRY_NEVER);
    assert_int_equal(retry_client_classify(BYTES("OOM the disk is full")), RETRY_NEVER);
    assert_int_equal(retry_client_classify(BYTES("")), RETRY_NEVER);
}

TEST(only_an_error_reply_is_transient)
{
    struct client_reply r = {CLIENT_BULK, .text = BYTES("TRYAGAIN later")};
    assert_false(retry_client_is_transient(&r));
    assert_false(retry_client_is_transient(NULL));
    r.type = CLIENT_ERROR;
    assert_true(retry_client_is_transient(&r));
}
