/* The HTTP port: the web console (console.h), the health checks and /metrics. /metrics requires a
 * user that may run INFO. Each connection serves one request. This subset of HTTP needs no library,
 * and running it over io.h gives it the node's TLS. */
#include "node/frontend/console.h"
#include "base/mem.h"
#include "console/assets.h"
#include "node/cluster/stop_check.h"

#include <openssl/evp.h>

#define HEAD_MAX 8192
/* open connections; above this, the oldest is closed */
#define SCRAPERS_MAX       64
#define REQUEST_TIMEOUT_NS (5000 * MS)

struct scraper {
    struct list link;
    struct io_conn *conn;
    uint64_t connected_at;
    struct console_batch *batch; /* the commands of a console request, while they run */
};

static void closed(void *ctx, struct io_conn *conn, int error)
{
    struct scraper *s = conn->user;
    (void)ctx, (void)error;
    if (s->batch) console_batch_free(s->batch);
    list_remove(&s->link);
    mem_free(s);
}

static void close_connection(struct io_conn *conn, bool flush)
{
    closed(NULL, conn, 0);
    io_conn_close(conn, flush);
}

static struct scraper *oldest(const struct node *n)
{
    return list_empty(&n->frontend.http_clients)
               ? NULL
               : LIST_OF(n->frontend.http_clients.next, struct scraper, link);
}

/* Prefers a connection that has sent no request, so that such connections cannot end the commands
 * of a user who has logged in. */
static void evict_one(struct node *n)
{
    struct list *all = &n->frontend.http_clients, *l = all->next;
    while (l != all && LIST_OF(l, struct scraper, link)->batch) l = l->next;
    close_connection((l == all ? oldest(n) : LIST_OF(l, struct scraper, link))->conn, false);
}

static void opened(void *ctx, struct io_conn *conn)
{
    struct node *n = ctx;
    struct scraper *s = mem_alloc(sizeof *s);
    int count = 0;
    node_begin_event(n);
    for (struct list *l = n->frontend.http_clients.next; l != &n->frontend.http_clients;
         l = l->next)
        count++;
    if (count == SCRAPERS_MAX) evict_one(n);
    *s = (struct scraper){.conn = conn, .connected_at = n->now};
    list_push(&n->frontend.http_clients, &s->link);
    io_conn_set_user(conn, s);
    io_conn_set_limit(conn, HEAD_MAX);
}

/* Returns the user of a request from its Basic authorization header (RFC 7617), or the connection's
 * implicit user if there is no header. Returns NULL if authentication fails. */
static const struct user *user_of(struct node *n, const struct io_conn *conn, const char *head)
{
    static const char field[] = "\r\nauthorization: basic ";
    const char *at = strcasestr(head, field), *error;
    char pair[HEAD_MAX] = "";
    if (!at) return auth_implicit_user(n, conn);
    at += strlen(field);
    int size = EVP_DecodeBlock((uint8_t *)pair, (const uint8_t *)at, (int)strcspn(at, "\r"));
    const char *colon = size > 0 ? strchr(pair, ':') : NULL;
    return colon ? auth_identify(n, conn, bytes_of(pair, (size_t)(colon - pair)),
                                 bytes_str(colon + 1), &error)
                 : NULL;
}

static bool is_path(const char *head, const char *path)
{
    return bytes_equal(bytes_of(head + 4, strcspn(head + 4, " ?")), bytes_str(path));
}

static const char *run_check(struct node *n, bool (*check)(struct node *, struct stop_verdict *),
                             struct buf *body)
{
    struct stop_verdict v;
    bool passed = check(n, &v);
    buf_printf(body, "%s\n", v.reason);
    return passed ? "200 OK" : "503 Service Unavailable";
}

/* Handles a request and returns the HTTP status. A node is ready if at least one group is served,
 * because one unavailable group must not remove all nodes from a load balancer. */
static const char *handle_request(struct node *n, const struct io_conn *conn, const char *head,
                                  struct buf *body)
{
    if (strncmp(head, "GET ", 4) != 0) return "501 Not Implemented";
    if (is_path(head, "/healthz")) return "200 OK";
    if (is_path(head, "/readyz"))
        return n->lifecycle.active && !n->frontend.shutdown.stopping && cluster_has_any_leader(n)
                   ? "200 OK"
                   : "503 Service Unavailable";
    if (is_path(head, "/caught-up")) return run_check(n, stop_check_caught_up, body);
    if (is_path(head, "/safe-to-stop")) return run_check(n, stop_check_cluster, body);
    if (!is_path(head, "/metrics")) return "404 Not Found";
    const struct user *u = auth_protected_mode_rejects(n, conn) ? NULL : user_of(n, conn, head);
    if (!u) return "401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"synod\"";
    if (user_check_command(u, command_named("info"), &(struct cmd_args){0}, 0).kind)
        return "403 Forbidden";
    metrics_put(n, body);
    return "200 OK";
}

static bool is_for_console(const struct http_request *r)
{
    return bytes_starts_with(r->path, "/api/") || console_asset_find(r->path);
}

/* Returns the number of bytes consumed, which is 0 until the body is complete. The head is checked
 * again whenever more arrives, so the checks still hold when the commands start. */
static size_t serve_console(struct node *n, struct scraper *s, const struct http_request *r,
                            struct bytes in, size_t head_size)
{
    int64_t size = console_check(n, s->conn, r);
    if (size > (int64_t)(in.size - head_size)) {
        io_conn_set_limit(s->conn, head_size + (size_t)size);
        return 0;
    }
    if (size >= 0)
        s->batch = console_serve(n, s->conn, r, bytes_of(in.data + head_size, (size_t)size));
    if (!s->batch || console_batch_poll(s->batch)) close_connection(s->conn, true);
    return in.size;
}

static size_t data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct node *n = ctx;
    struct buf body = {0};
    struct scraper *s = conn->user;
    struct http_request r;
    if (s->batch) return in.size;
    const uint8_t *end = memmem(in.data, in.size, "\r\n\r\n", 4);
    if (!end) return 0;
    size_t head_size = (size_t)(end - in.data) + 4;
    node_begin_event(n);
    io_set_activity(n->io, "serving an HTTP request", UINT32_MAX);
    if (http_request_parse(bytes_of(in.data, head_size), &r) && is_for_console(&r))
        return serve_console(n, s, &r, in, head_size);
    struct buf head = buf_copy(bytes_of(in.data, in.size < HEAD_MAX ? in.size : HEAD_MAX));
    buf_u8(&head, 0);
    const char *status = handle_request(n, conn, (const char *)head.data, &body);
    if (!body.size) buf_printf(&body, "%.*s\n", (int)strcspn(status, "\r"), status);
    buf_printf(io_conn_out(conn),
               "HTTP/1.1 %s\r\nContent-Type: text/plain; version=0.0.4\r\n"
               "Content-Length: %zu\r\nConnection: close\r\n\r\n",
               status, body.size);
    buf_append_bytes(io_conn_out(conn), buf_bytes(&body));
    buf_deinit(&head), buf_deinit(&body);
    close_connection(conn, true);
    return in.size;
}

const struct io_handler http_handler = {.opened = opened, .data = data, .closed = closed};

void http_tick(struct node *n)
{
    struct list *all = &n->frontend.http_clients;
    for (struct list *l = all->next, *next; l != all; l = next) {
        struct scraper *s = LIST_OF(l, struct scraper, link);
        next = l->next;
        if (s->batch ? console_batch_poll(s->batch)
                     : node_due(n, s->connected_at + REQUEST_TIMEOUT_NS))
            close_connection(s->conn, s->batch != NULL);
    }
}

void http_free(struct node *n)
{
    if (n->listeners.http) io_unlisten(n->io, n->listeners.http);
    while (oldest(n)) close_connection(oldest(n)->conn, false);
    console_sessions_free(n);
}
