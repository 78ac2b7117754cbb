/* The HTTP port: the health checks, /metrics and the paths of features (http_service.h). /metrics
 * requires a user that may run INFO. Each connection serves one request. This subset of HTTP needs
 * no library, and running it over io.h gives it the node's TLS. */
#include "node/frontend/frontend.h"
#include "node/frontend/login.h"
#include "node/frontend/report_hooks.h"
#include "node/frontend/http_service.h"
#include "node/core/feature.h"
#include "base/mem.h"
#include "node/cluster/stop_check.h"

#define HEAD_MAX 8192
/* open connections; above this, the oldest is closed */
#define CONNECTIONS_MAX           64
#define IMMEDIATE_REPLY_BYTES_MAX (16u << 10) /* larger responses wait for a tick */
#define REQUEST_TIMEOUT_NS        (5000 * MS)

/* A connection, from its opening until its response is written. */
struct exchange {
    struct list link;
    struct io_conn *conn;
    uint64_t connected_at;
    const struct http_service *service;
    void *pending;               /* the state of the service's response, or NULL */
    struct client_call *metrics; /* the request for the metrics of all lanes, or NULL */
};

static void closed(void *ctx, struct io_conn *conn, int error)
{
    struct exchange *s = conn->user;
    (void)ctx;
    (void)error;
    if (s->pending) s->service->free(s->pending);
    if (s->metrics) client_bus_forget(s->metrics);
    list_remove(&s->link);
    mem_free(s);
}

static void close_connection(struct io_conn *conn, bool flush)
{
    closed(NULL, conn, 0);
    io_conn_close(conn, flush);
}

static struct exchange *oldest(const struct node *n)
{
    return list_empty(&n->frontend.http_clients)
               ? NULL
               : LIST_OF(n->frontend.http_clients.next, struct exchange, link);
}

/* Prefers a connection that has sent no request, so that such connections cannot end the commands
 * of a user who has logged in. */
static void evict_one(struct node *n)
{
    struct list *all = &n->frontend.http_clients, *l = all->next;
    while (l != all && LIST_OF(l, struct exchange, link)->pending) l = l->next;
    close_connection((l == all ? oldest(n) : LIST_OF(l, struct exchange, link))->conn, false);
}

static void opened(void *ctx, struct io_conn *conn)
{
    struct node *n = ctx;
    struct exchange *s = mem_alloc(sizeof *s);
    int count = 0;
    node_begin_event(n);
    for (struct list *l = n->frontend.http_clients.next; l != &n->frontend.http_clients;
         l = l->next)
        count++;
    if (count == CONNECTIONS_MAX) evict_one(n);
    *s = (struct exchange){.conn = conn, .connected_at = n->now};
    list_push(&n->frontend.http_clients, &s->link);
    io_conn_set_user(conn, s);
    io_conn_set_limit(conn, HEAD_MAX);
}

/* Returns the user of a request from its Basic authorization header (RFC 7617), or from a Bearer
 * header (RFC 6750) that a feature recognizes, or else the connection's implicit user. Returns NULL
 * if authentication fails. */
static const struct user *user_of(struct node *n, const struct io_conn *conn,
                                  const struct http_request *r)
{
    struct bytes base64 = http_credentials(r, "basic");
    struct login_attempt a = {conn, BYTES("default"), http_credentials(r, "bearer")};
    SCOPED_BUF decoded = {0};
    if (a.secret.data && auth_ask_features(n, &a)) return a.user;
    if (!base64.data) return auth_implicit_user(n, conn);
    if (http_basic_decode(base64, &decoded, &a.name, &a.secret)) auth_check_secret(n, &a);
    return a.user;
}

static const char *run_check(struct node *n, bool (*check)(struct node *, struct stop_verdict *),
                             struct buf *body)
{
    struct stop_verdict v;
    bool passed = check(n, &v);
    buf_printf(body, "%s\n", v.reason);
    return passed ? "200 OK" : "503 Service Unavailable";
}

/* A node is ready if at least one group is served, because one unavailable group must not remove
 * all nodes from a load balancer. */
static bool is_ready(struct node *n)
{
    FEATURE_FOR_EACH (n, f)
        if (f->rejects_reads && f->rejects_reads(n)) return false;
    return n->lifecycle.active && !n->frontend.shutdown.stopping && !node_awaits_upgrade(n) &&
           cluster_has_any_leader(n);
}

/* Handles a request and returns the HTTP status. The body may have to wait for s->metrics. */
static const char *handle_request(struct node *n, struct exchange *s, const struct http_request *r,
                                  struct buf *body)
{
    const struct io_conn *conn = s->conn;
    if (!bytes_equal(r->method, BYTES("GET"))) return "405 Method Not Allowed\r\nAllow: GET";
    if (http_path_is(r, "/healthz")) return "200 OK";
    if (http_path_is(r, "/readyz")) return is_ready(n) ? "200 OK" : "503 Service Unavailable";
    if (http_path_is(r, "/primary"))
        return is_ready(n) && !n->clients.writes_held && !node_is_copy(n, &(uint32_t){0})
                   ? "200 OK"
                   : "503 Service Unavailable";
    if (http_path_is(r, "/caught-up")) return run_check(n, stop_check_host_caught_up, body);
    if (http_path_is(r, "/safe-to-stop")) return run_check(n, stop_check_cluster, body);
    if (!http_path_is(r, "/metrics")) return "404 Not Found";
    const struct user *u = auth_protected_mode_rejects(n, conn) ? NULL : user_of(n, conn, r);
    if (!u) return "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"synod\"";
    if (user_check_command(u, command_named("info"), &(struct cmd_args){0}, 0).kind)
        return "403 Forbidden";
    if (n->config.lanes.self.host)
        s->metrics = n->hooks.report->ask_lanes_for_metrics(n);
    else
        n->hooks.report->put_metrics(n, body);
    return "200 OK";
}

static const struct http_service *service_for(const struct node *n, const struct http_request *r)
{
    FEATURE_FOR_EACH (n, f)
        if (f->http && f->http->claims(r)) return f->http;
    return NULL;
}

/* Returns the number of bytes consumed, which is 0 until the body is complete. The head is checked
 * again whenever more arrives, so the checks still hold when the service starts. */
static size_t run_service(struct node *n, struct exchange *s, const struct http_request *r,
                          struct bytes in, size_t head_size)
{
    int64_t size = s->service->check(n, s->conn, r);
    if (size > (int64_t)(in.size - head_size)) {
        io_conn_set_limit(s->conn, head_size + (size_t)size);
        return 0;
    }
    if (size >= 0)
        s->pending = s->service->serve(n, s->conn, r, bytes_of(in.data + head_size, (size_t)size));
    size_t bytes_left = IMMEDIATE_REPLY_BYTES_MAX;
    if (!s->pending || s->service->poll(s->pending, &bytes_left)) close_connection(s->conn, true);
    return in.size;
}

static void respond(struct io_conn *conn, const char *status, struct buf *body)
{
    if (!body->size) buf_printf(body, "%.*s\n", (int)strcspn(status, "\r"), status);
    buf_printf(
        io_conn_out(conn),
        "HTTP/1.1 %s\r\nContent-Type: text/plain; version=0.0.4\r\n"
        "X-Content-Type-Options: nosniff\r\nContent-Length: %zu\r\nConnection: close\r\n\r\n",
        status, body->size);
    buf_append_bytes(io_conn_out(conn), buf_bytes(body));
    close_connection(conn, true);
}

static void poll_metrics(const struct node *n, struct exchange *s)
{
    const struct client_result *all = client_bus_result(s->metrics);
    SCOPED_BUF body = {0};
    if (!all) return;
    n->hooks.report->put_lane_metrics(buf_bytes(&all->text), &body);
    respond(s->conn, "200 OK", &body);
}

static size_t data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct node *n = ctx;
    SCOPED_BUF body = {0};
    struct exchange *s = conn->user;
    struct http_request r;
    if (s->pending || s->metrics) return in.size;
    const uint8_t *end = memmem(in.data, in.size, "\r\n\r\n", 4);
    if (!end) return 0;
    size_t head_size = (size_t)(end - in.data) + 4;
    node_begin_event(n);
    io_set_activity(n->io, "serving an HTTP request", UINT32_MAX);
    bool valid = http_request_parse(bytes_of(in.data, head_size), &r);
    s->service = valid ? service_for(n, &r) : NULL;
    if (s->service) return run_service(n, s, &r, in, head_size);
    const char *status = valid ? handle_request(n, s, &r, &body) : "400 Bad Request";
    if (!s->metrics) respond(conn, status, &body);
    return in.size;
}

const struct io_handler http_handler = {.opened = opened, .data = data, .closed = closed};

void http_tick(struct node *n)
{
    size_t bytes_left = HTTP_TICK_BYTES_MAX; /* so that large responses do not add up */
    struct list *all = &n->frontend.http_clients;
    LIST_FOR_EACH_SAFE (struct exchange, s, all, link)
        if (s->metrics)
            poll_metrics(n, s);
        else if (s->pending ? s->service->poll(s->pending, &bytes_left)
                            : node_due(n, s->connected_at + REQUEST_TIMEOUT_NS))
            close_connection(s->conn, s->pending != NULL);
}

void http_free(struct node *n)
{
    if (n->listeners.http) io_unlisten(n->io, n->listeners.http);
    while (oldest(n)) close_connection(oldest(n)->conn, false);
}
