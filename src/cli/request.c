/* Sends administration commands to a cluster and waits for their effects. */
#include "cli/request.h"

#include "cli/progress.h"
#include "cli/clock.h"
#include "cli/local/cluster.h"
#include "cli/options.h"

#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>

#define REQUEST_TIMEOUT_MS                                                                         \
    15000 /* Longer than the 10 s after which a node replies CLUSTERDOWN.                          \
           */
#define RETRY_FOR_MS         3000
#define DISTANT_REPLY_MS_MAX 2000 /* Two round trips at the longest supported distance. */
#define RECONNECT_MS         10000
#define POLL_INTERVAL_MS     200
#define STALLED_MS           30000
#define FAILURE_DETECTION_MS 10000
#define GOSSIP_MS            5000 /* The connected node may learn of a change this much later. */

/* ---- choosing a node ---- */

/* Connects to a running node of the test cluster in ./synod-data. Returns NULL if there is none. */
static struct client *connect_local(void)
{
    struct cluster c;
    bool found;
    char address[OPTION_ADDRESS_MAX], error[256];
    struct client *client = NULL;
    if (cluster_open(&c, "./synod-data", &found) == EXIT_DONE && found)
        for (unsigned n = 1; n <= c.nodes && !client; n++) {
            cluster_address(&c, n, address);
            if (cluster_pid(&c, n))
                client = client_connect(address, REQUEST_TIMEOUT_MS, error, sizeof error);
        }
    cluster_close(&c);
    return client;
}

static struct client *connect_quietly(const char *at, char *error, size_t error_size)
{
    char ignored[256];
    struct client *c = at && *at ? NULL : connect_local();
    if (!c)
        c = client_connect(at && *at ? at : "127.0.0.1:7001", REQUEST_TIMEOUT_MS, error,
                           error_size);
    if (!c && !(at && *at))
        c = client_connect("127.0.0.1:6379", REQUEST_TIMEOUT_MS, ignored, sizeof ignored);
    return c;
}

struct client *admin_connect(const char *at)
{
    char error[256];
    struct client *c = connect_quietly(at, error, sizeof error);
    if (!c) cli_fail("%s%s", error, at && *at ? "" : " (--at HOST:PORT selects another node)");
    return c;
}

/* ---- sending commands ---- */

static const struct client_reply *call_with_retries(struct client *c, const char *line)
{
    const struct client_reply *r;
    uint64_t until = clock_ms() + RETRY_FOR_MS;
    for (;;) {
        uint64_t sent_ms = clock_ms();
        r = client_call(c, "%s", line);
        if (!r) cli_fail("%s", client_error(c));
        /* A distant cluster replies slowly, and also needs longer to remove the cause. */
        uint64_t took_ms = clock_ms() - sent_ms;
        if (took_ms <= DISTANT_REPLY_MS_MAX) until += took_ms;
        if (client_reply_code(r) != ERROR_TRYAGAIN || clock_ms() > until) return r;
        sleep_ms(POLL_INTERVAL_MS);
    }
}

const struct client_reply *admin_call(struct client *c, const char *format, ...)
{
    char line[600];
    va_list args;
    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    return call_with_retries(c, line);
}

int admin_report_error(const struct client_reply *r)
{
    const char *text = (const char *)r->text.data;
    size_t size = r->text.size, code_size = 0;
    if (client_reply_code(r) == ERROR_CLUSTERDOWN)
        return cli_fail(
            "the meta group (group 0), which stores the cluster map, has no leader because a "
            "majority of its nodes is down; find them with `synod status` and restart them");
    while (code_size < size && text[code_size] >= 'A' && text[code_size] <= 'Z') code_size++;
    if (code_size == size || text[code_size] != ' ' || code_size == 0)
        code_size = 0;
    else
        code_size++;
    return cli_fail("%.*s", (int)(size - code_size), text + code_size);
}

int admin_call_ok(struct client *c, const char *format, ...)
{
    char line[600];
    va_list args;
    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    const struct client_reply *r = call_with_retries(c, line);
    if (!r) return EXIT_FAILED;
    return r->type == CLIENT_ERROR ? admin_report_error(r) : EXIT_DONE;
}

bool admin_fetch_status(struct client **c, const char *at, json_t **o)
{
    char error[256] = "";
    uint64_t until = clock_ms() + RECONNECT_MS;
    for (;;) {
        if (!*c) *c = connect_quietly(at, error, sizeof error);
        if (*c && (*o = status_fetch(*c, error, sizeof error))) return true;
        client_free(*c);
        *c = NULL;
        if (clock_ms() > until) break;
        sleep_ms(POLL_INTERVAL_MS);
    }
    cli_fail("%s", error);
    return false;
}

json_t *admin_status_json(struct client *c)
{
    const struct client_reply *r = admin_call(c, "SYNOD STATUS");
    json_t *status = r && r->type == CLIENT_BULK
                         ? json_loadb((const char *)r->text.data, r->text.size, 0, NULL)
                         : NULL;
    if (r && !status)
        cli_fail("SYNOD STATUS failed: %.*s; check that the server is a synod node and that the "
                 "user may run this command",
                 (int)r->text.size, (const char *)r->text.data);
    return status;
}

int admin_print_status_member(struct client *c, const char *name)
{
    json_t *status = admin_status_json(c);
    if (!status) return EXIT_FAILED;
    cli_print_json(json_incref(json_object_get(status, name)));
    json_decref(status);
    return EXIT_DONE;
}

/* ---- waiting ---- */

struct drain_progress {
    struct progress_bar bar;
    size_t first, last;
    uint64_t began_ms, moved_ms;
    bool warned;
};

static void drain_progress_show(struct drain_progress *e, size_t remaining)
{
    uint64_t now = clock_ms();
    if (remaining > e->first) e->first = remaining;
    if (remaining != e->last) e->moved_ms = now;
    e->last = remaining;
    size_t done = e->first - remaining;
    double seconds = (double)(now - e->began_ms) / 1000;
    if (done && remaining)
        progress_update(&e->bar, done, e->first, "%zu replicas left, about %.0f s", remaining,
                        seconds / (double)done * (double)remaining + 0.5);
    else
        progress_update(&e->bar, done, e->first, "%zu replicas left", remaining);
    if (now - e->moved_ms < STALLED_MS || e->warned) return;
    e->warned = true;
    progress_end(&e->bar, true);
    fprintf(stderr,
            "synod: no replica has moved for %d s; check `synod status` for nodes that are down "
            "and for moves-max 0, and `synod status --plan` for the planned moves\n",
            STALLED_MS / 1000);
}

static void drain_progress_begin(struct drain_progress *e, const char *verb)
{
    *e = (struct drain_progress){.began_ms = clock_ms(), .moved_ms = clock_ms()};
    progress_begin(&e->bar, stdout, verb);
}

int admin_wait_until_drained(struct client **c, const char *at, int64_t node)
{
    struct drain_progress e;
    drain_progress_begin(&e, "draining");
    for (;;) {
        json_t *o = NULL;
        if (!admin_fetch_status(c, at, &o)) return EXIT_FAILED;
        const json_t *n = status_find_node(o, node);
        size_t remaining = status_host_replica_count(o, node);
        bool draining = n && status_is(n, "status", "draining");
        bool early = clock_ms() < e.began_ms + GOSSIP_MS;
        char state[16] = "removed";
        if (n) snprintf(state, sizeof state, "%s", status_text(n, "status"));
        json_decref(o);
        drain_progress_show(&e, remaining);
        if (remaining == 0 || !(draining || early)) progress_end(&e.bar, true);
        if (remaining == 0) return EXIT_DONE;
        if (!draining && !early)
            return cli_fail("node %lld is %s and no longer draining; run `synod node drain %lld` "
                            "to drain it again",
                            (long long)node, state, (long long)node);
        sleep_ms(POLL_INTERVAL_MS);
    }
}

/* Returns true if the node is unreachable but the cluster map may still list it as alive, which
 * lasts for a few seconds after a crash. */
static bool is_newly_unreachable(const json_t *o, int64_t node, uint64_t since_ms)
{
    const json_t *n = status_find_node(o, node);
    return n && !status_flag(n, "up") && clock_ms() < since_ms + FAILURE_DETECTION_MS;
}

int admin_remove_node(struct client **c, const char *at, int64_t node)
{
    struct drain_progress e;
    drain_progress_begin(&e, "rebuilding");
    for (;;) {
        json_t *o = NULL;
        if (!admin_fetch_status(c, at, &o)) return EXIT_FAILED;
        size_t remaining = status_is_failed_lane(o, node) ? status_replica_count(o, node)
                                                          : status_host_replica_count(o, node);
        bool unreachable = is_newly_unreachable(o, node, e.began_ms);
        json_decref(o);
        const struct client_reply *r = client_call(*c, "SYNOD NODE REMOVE %lld", (long long)node);
        if (!r) return cli_fail("%s", client_error(*c));
        bool retry =
            client_reply_code(r) == ERROR_TRYAGAIN || client_reply_code(r) == ERROR_UNKNOWN;
        if (!retry && !(unreachable && client_reply_code(r) == ERROR_REFUSED)) {
            if (r->type != CLIENT_ERROR && e.first) drain_progress_show(&e, 0);
            progress_end(&e.bar, true);
            return r->type == CLIENT_ERROR ? admin_report_error(r) : EXIT_DONE;
        }
        if (retry) drain_progress_show(&e, remaining);
        sleep_ms(POLL_INTERVAL_MS);
    }
}
