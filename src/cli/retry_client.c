/* Sends commands to any reachable node of a cluster, with retries and failover. */
#include "cli/retry_client.h"

#include "base/array.h"
#include "cli/request.h"
#include "cli/clock.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>

#define CONNECT_MS       1000
#define POLL_INTERVAL_MS 100 /* How often a wait checks stop_fd. */
#define RETRY_DELAY_MS   200

/* ---- node discovery ---- */

static void address_add(struct retry_client *rc, struct bytes host, int64_t port)
{
    char text[OPTION_ADDRESS_MAX];
    bool v6 = memchr(host.data, ':', host.size) != NULL;
    int size = snprintf(text, sizeof text, v6 ? "[%.*s]:%lld" : "%.*s:%lld", (int)host.size,
                        (const char *)host.data, (long long)port);
    if (size <= 0 || (size_t)size >= sizeof text || rc->addresses == RETRY_CLIENT_NODES_MAX) return;
    for (unsigned i = 0; i < rc->addresses; i++)
        if (strcmp(rc->address[i], text) == 0) return;
    strcpy(rc->address[rc->addresses++], text);
}

/* Adds the addresses from CLUSTER SLOTS, which returns [first, last, [host, port, ...], ...] for
 * each range. Known addresses are kept, because this node's cluster map may be incomplete.
 * Returns false if the node did not reply. */
static bool discover_nodes(struct retry_client *rc)
{
    const struct client_reply *r = client_call_cluster(rc->client, "SLOTS");
    if (r) rc->discovered_ms = clock_ms();
    if (!r || r->type != CLIENT_ARRAY) return r != NULL;
    for (size_t i = 0; i < r->count; i++) {
        const struct client_reply *range = &r->items[i];
        for (size_t n = 2; range->type == CLIENT_ARRAY && n < range->count; n++) {
            const struct client_reply *node = &range->items[n];
            if (node->type == CLIENT_ARRAY && node->count >= 2 &&
                node->items[0].type == CLIENT_BULK && node->items[0].text.size &&
                node->items[1].type == CLIENT_INTEGER)
                address_add(rc, node->items[0].text, node->items[1].integer);
        }
    }
    return true;
}

bool retry_client_open(struct retry_client *rc, const char *at)
{
    *rc = (struct retry_client){.stop_fd = -1};
    if (at && *at) snprintf(rc->address[rc->addresses++], OPTION_ADDRESS_MAX, "%s", at);
    rc->client = admin_connect(at);
    if (rc->client) (void)discover_nodes(rc);
    rc->next = rc->addresses > 1; /* after a failure, another node is more likely to reply */
    return rc->client != NULL;
}

void retry_client_close(struct retry_client *rc)
{
    client_free(rc->client);
    rc->client = NULL;
}

/* ---- sending commands ---- */

static bool is_stopped(struct retry_client *rc)
{
    struct pollfd p = {.fd = rc->stop_fd, .events = POLLIN};
    if (rc->stop_fd >= 0 && poll(&p, 1, 0) > 0) rc->stopped = true;
    if (rc->should_stop && rc->should_stop(rc->ctx)) rc->stopped = true;
    return rc->stopped;
}

void retry_client_try_connect(struct retry_client *rc, char *error, size_t error_size)
{
    char why[256], line[OPTION_ADDRESS_MAX + 40];
    if (rc->addresses == 0) return sleep_ms(RETRY_DELAY_MS);
    const char *address = rc->address[rc->next];
    rc->next = (rc->next + 1) % rc->addresses;
    uint32_t pause_ms = rc->next ? POLL_INTERVAL_MS : RETRY_DELAY_MS;
    rc->client = client_connect(address, CONNECT_MS, why, sizeof why);
    if (!rc->client) {
        snprintf(error, error_size, "%s", why);
        return sleep_ms(pause_ms);
    }
    snprintf(line, sizeof line, "continuing with the node at %s", address);
    if (rc->report) rc->report(rc->ctx, line);
    /* A node at maxclients, or a proxy without a backend, accepts connections and closes them. */
    if (!discover_nodes(rc)) sleep_ms(pause_ms);
}

static void connection_lost(struct retry_client *rc, const char *why, char *error,
                            size_t error_size)
{
    char line[300];
    snprintf(error, error_size, "%s", why);
    snprintf(line, sizeof line, "lost the connection to the node (%s)", why);
    if (rc->report) rc->report(rc->ctx, line);
    client_free(rc->client);
    rc->client = NULL;
}

const struct client_reply *retry_client_wait(struct retry_client *rc, uint32_t timeout_ms,
                                             char *error, size_t error_size)
{
    const struct client_reply *r;
    int got = client_next(rc->client, &r);
    if (got > 0) return r;
    uint64_t received_ms = clock_ms();
    if (!client_flush(rc->client)) got = -1;
    while (got >= 0 && !is_stopped(rc)) {
        got = client_next(rc->client, &r);
        if (got > 0) return r;
        if (got == 0) got = client_receive(rc->client, POLL_INTERVAL_MS);
        if (got > 0) received_ms = clock_ms();
        if (got >= 0 && timeout_ms && clock_ms() - received_ms > timeout_ms) break;
    }
    /* The next call would mistake the outstanding reply for its own. */
    if (rc->stopped) {
        retry_client_close(rc);
        return NULL;
    }
    connection_lost(rc, got < 0 ? client_error(rc->client) : "timed out waiting for a reply", error,
                    error_size);
    return NULL;
}

enum retry_class retry_client_classify(struct bytes error)
{
    switch (error_code_of(error)) {
    case ERROR_TRYAGAIN:
    case ERROR_CLUSTERDOWN:
    case ERROR_TXNABORT:
    case ERROR_LOADING:
    case ERROR_BUSY:
    case ERROR_MASTERDOWN: return RETRY_SAFE;
    case ERROR_UNKNOWN:
    case ERROR_TIMEOUT: return RETRY_UNCERTAIN;
    default: return RETRY_NEVER;
    }
}

bool retry_client_is_transient(const struct client_reply *r)
{
    return r && r->type == CLIENT_ERROR && retry_client_classify(r->text) != RETRY_NEVER;
}

void retry_client_append_attach(struct client *c, int64_t run)
{
    client_appendf(c, "SYNOD FOLLOW ATTACH %lld", (long long)run);
}

/* `unanswered` is true if a node replied to another command just before the last attempt. */
static void give_up(bool unanswered, size_t argc, const struct bytes *argv, const char *error)
{
    if (unanswered && argc)
        cli_fail("the nodes are running, but %.*s does not complete; check `synod status` (last "
                 "error: %s)",
                 (int)argv[0].size, (const char *)argv[0].data, error);
    else
        cli_fail(
            "no node of the cluster replies; check that the nodes are running (last error: %s)",
            error);
}

/* `run` is NULL if the connection need not be attached. */
static const struct client_reply *call(struct retry_client *rc, const int64_t *run,
                                       uint32_t timeout_ms, size_t argc, const struct bytes *argv)
{
    char error[300] = "no other node is known";
    uint64_t started_ms = clock_ms();
    rc->stopped = false;
    while (!is_stopped(rc)) {
        bool late = clock_ms() - started_ms > RETRY_CLIENT_GIVE_UP_MS;
        if (late && !rc->client) {
            give_up(clock_ms() - rc->discovered_ms < 2ull * timeout_ms, argc, argv, error);
            return NULL;
        }
        if (!rc->client) retry_client_try_connect(rc, error, sizeof error);
        if (!rc->client) continue;
        const struct client_reply *r = NULL;
        if (run) {
            retry_client_append_attach(rc->client, *run);
            r = retry_client_wait(rc, timeout_ms, error, sizeof error);
        }
        if (!run || (argc && r && r->type != CLIENT_ERROR)) {
            client_append(rc->client, argc, argv);
            r = retry_client_wait(rc, timeout_ms, error, sizeof error);
        }
        if (r && (late || !retry_client_is_transient(r))) return r;
        rc->resends += !r || retry_client_classify(r->text) == RETRY_UNCERTAIN;
        if (r) sleep_ms(RETRY_DELAY_MS);
        /* An unlimited wait does not count toward the retry limit. */
        if (!r && !timeout_ms) started_ms = clock_ms();
    }
    return NULL;
}

const struct client_reply *retry_client_call(struct retry_client *rc, uint32_t timeout_ms,
                                             size_t argc, const struct bytes *argv)
{
    return call(rc, NULL, timeout_ms, argc, argv);
}

const struct client_reply *retry_client_call_attached(struct retry_client *rc, int64_t run,
                                                      uint32_t timeout_ms, size_t argc,
                                                      const struct bytes *argv)
{
    return call(rc, &run, timeout_ms, argc, argv);
}

const struct client_reply *retry_client_call_job(struct retry_client *rc, const char *verb,
                                                 const char *name)
{
    struct bytes args[3] = {BYTES("JOB"), bytes_str(verb)};
    size_t count = 2;
    if (name) args[count++] = bytes_str(name);
    return retry_client_call(rc, RETRY_CLIENT_TIMEOUT_MS, count, args);
}
