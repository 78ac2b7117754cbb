/* The endpoints of the web console (console.h).
 *
 * Any web page can make a browser send requests to this port. Such a page cannot use the console,
 * for three independent reasons: Host and Origin are checked, a JSON body needs a CORS preflight
 * that is never granted, and commands need a token that no cookie carries. */
#include "ext/console/console.h"
#include "ext/console/assets.h"
#include "node/core/settings.h"

#include <stdlib.h>

#define COMMANDS_BODY_BYTES_MAX (1u << 20)
#define LOGIN_BODY_BYTES_MAX    (16u << 10)
#define BODY_VALUES_MAX         10000 /* each takes allocations to parse */

#define BAD_REQUEST  "400 Bad Request"
#define UNAUTHORIZED "401 Unauthorized\r\nWWW-Authenticate: Bearer"
#define FORBIDDEN    "403 Forbidden"

/* ---- responses ---- */

static void respond(struct io_conn *conn, const char *status, const char *type, struct bytes body)
{
    buf_printf(io_conn_out(conn),
               "HTTP/1.1 %s\r\nContent-Type: %s\r\nContent-Length: %zu\r\n"
               "Content-Security-Policy: default-src 'self'; base-uri 'none'; "
               "form-action 'none'; frame-ancestors 'none'; object-src 'none'\r\n"
               "X-Content-Type-Options: nosniff\r\nX-Frame-Options: DENY\r\n"
               "Cross-Origin-Opener-Policy: same-origin\r\n"
               "Cross-Origin-Resource-Policy: same-origin\r\nReferrer-Policy: same-origin\r\n"
               "Cache-Control: no-store\r\nConnection: close\r\n\r\n",
               status, type, body.size);
    buf_append_bytes(io_conn_out(conn), body);
}

void console_respond(struct io_conn *conn, const char *status, struct bytes body)
{
    respond(conn, status, "application/json", body);
}

/* Releases `value`, which may be NULL if a text in it was not valid UTF-8. */
static void respond_value(struct io_conn *conn, const char *status, json_t *value)
{
    char *text = json_dumps(value, JSON_COMPACT);
    console_respond(conn, status, bytes_str(text ? text : "{}"));
    free(text);
    json_decref(value);
}

void console_respond_error(struct io_conn *conn, const char *status, const char *text)
{
    respond_value(conn, status, json_pack("{s:s}", "error", text));
}

/* ---- the checks of a request ---- */

static int64_t reject(struct io_conn *conn, const char *status, const char *text)
{
    console_respond_error(conn, status, text);
    return -1;
}

static struct bytes token_of(const struct http_request *r)
{
    return http_credentials(r, "bearer");
}

static int64_t check_post(struct node *n, struct io_conn *conn, const struct http_request *r)
{
    int64_t size;
    bool commands = http_path_is(r, "/api/commands");
    if (!commands && !http_path_is(r, "/api/login") && !http_path_is(r, "/api/logout"))
        return reject(conn, "404 Not Found", "there is no such endpoint");
    if (!bytes_equal(r->method, BYTES("POST")))
        return reject(conn, "405 Method Not Allowed\r\nAllow: POST", "use POST");
    /* A proxy on this machine would otherwise make every browser a local client. */
    const char *denial = auth_connection_error(n, http_is_remote(r) ? &(struct io_conn){} : conn);
    if (denial) return reject(conn, FORBIDDEN, denial);
    if (!bytes_starts_with(r->content_type, "application/json"))
        return reject(conn, "415 Unsupported Media Type", "send Content-Type: application/json");
    if (r->transfer_encoding.data || !bytes_to_i64(r->content_length, &size) || size < 0)
        return reject(conn, "411 Length Required", "send Content-Length and no Transfer-Encoding");
    if (!http_path_is(r, "/api/login") && !console_session_user(n, conn, token_of(r)))
        return reject(conn, UNAUTHORIZED, "the token is missing or no longer valid; log in again");
    if (size > (commands ? COMMANDS_BODY_BYTES_MAX : LOGIN_BODY_BYTES_MAX))
        return reject(conn, "413 Content Too Large",
                      "the limit is 1 MiB for commands and 16 KiB for a login; use a Redis client");
    return size;
}

static int64_t check(struct node *n, struct io_conn *conn, const struct http_request *r)
{
    if (!http_host_is_known(r->host, n->config.http_hosts) &&
        !http_host_is_known(r->host, n->advertised.client))
        return reject(conn, FORBIDDEN,
                      "the console is not served under this host name; use the node's IP address, "
                      "or add the name to --http-hosts");
    if (!http_is_same_origin(r))
        return reject(conn, FORBIDDEN,
                      "the request comes from another site; a proxy must pass Host on unchanged");
    if (bytes_starts_with(r->path, "/api/")) return check_post(n, conn, r);
    return bytes_equal(r->method, BYTES("GET"))
               ? 0
               : reject(conn, "405 Method Not Allowed\r\nAllow: GET", "use GET");
}

/* ---- endpoints ---- */

static struct bytes string_field(const json_t *object, const char *name, const char *absent)
{
    const json_t *s = json_object_get(object, name);
    return json_is_string(s) ? bytes_of(json_string_value(s), json_string_length(s))
                             : bytes_str(absent);
}

static void login(struct node *n, struct io_conn *conn, const json_t *body)
{
    struct login_attempt a = {conn, string_field(body, "user", "default"),
                              string_field(body, "password", ""),
                              .error = "NOAUTH Authentication required."};
    bool implicit = !json_object_get(body, "user") && !json_object_get(body, "password");
    if (!implicit) auth_check_secret(n, &a);
    const struct user *u = implicit ? auth_implicit_user(n, conn) : a.user;
    struct bytes peer = bytes_str(conn->peer);
    if (!u && !implicit) audit_event(n, NULL, "console-denied", &peer, 1);
    if (!u) return console_respond_error(conn, UNAUTHORIZED, a.error);
    const char *token = console_session_begin(n, u, implicit);
    if (!token)
        return console_respond_error(conn, "500 Internal Server Error",
                                     "cannot create a token, because OpenSSL has no random bytes");
    *console_session_login(n, bytes_str(token)) = a.login;
    struct bytes words[] = {bytes_str(u->name), peer, bytes_str(a.login.subject)};
    audit_event(n, NULL, "console-login", words, a.login.ends_ms ? 3 : 2);
    if (u == &n->access.rescue_user)
        node_log(n, LOG_LEVEL_WARN, "%s has logged in to the console as the rescue user %s",
                 conn->peer, u->name);
    json_t *reply = json_pack("{s:s}", "token", token);
    json_object_set_new(reply, "user", json_string(u->name));
    respond_value(conn, "200 OK", reply);
}

static struct console_batch *run_commands(struct node *n, struct io_conn *conn,
                                          const struct http_request *r, const json_t *body)
{
    SCOPED_BUF input = {0};
    const json_t *commands = json_object_get(body, "commands"), *db = json_object_get(body, "db");
    json_int_t index = json_integer_value(db);
    const char *error = console_commands_from_json(commands, &input);
    if ((db && !json_is_integer(db)) || index < 0 || index >= node_databases(n))
        error = "\"db\" must be the number of a database";
    struct console_batch *b = NULL;
    if (error)
        console_respond_error(conn, BAD_REQUEST, error);
    else
        b = console_batch_new(n, conn, console_session_user(n, conn, token_of(r)), (uint8_t)index,
                              &input, json_array_size(commands),
                              console_is_poll(commands) && console_sessions_admit_poll(n));
    if (b && json_is_true(json_object_get(body, "stop-at-error"))) console_batch_stop_at_error(b);
    if (b) console_batch_set_login(b, console_session_login(n, token_of(r)));
    return b;
}

static void serve_file(struct io_conn *conn, struct bytes path)
{
    const struct console_asset *file = console_asset_find(path);
    respond(conn, "200 OK", file->content_type, bytes_of(file->data, file->size));
}

static void *serve(struct node *n, struct io_conn *conn, const struct http_request *r,
                   struct bytes body)
{
    struct console_batch *b = NULL;
    if (!bytes_starts_with(r->path, "/api/")) {
        serve_file(conn, r->path);
        return NULL;
    }
    if (console_count_json_values(body) > BODY_VALUES_MAX) {
        console_respond_error(conn, "413 Content Too Large",
                              "a request may have at most 10000 JSON values; use a Redis client");
        return NULL;
    }
    json_t *json = json_loadb((const char *)body.data, body.size, JSON_ALLOW_NUL, NULL);
    if (!json_is_object(json)) {
        console_respond_error(conn, BAD_REQUEST, "the body must be a JSON object");
    } else if (http_path_is(r, "/api/login")) {
        login(n, conn, json);
    } else if (http_path_is(r, "/api/logout")) {
        console_session_end(n, token_of(r));
        console_respond(conn, "200 OK", BYTES("{}"));
    } else {
        b = run_commands(n, conn, r, json);
    }
    json_decref(json);
    return b;
}

/* ---- the feature's table ---- */

static bool claims(const struct http_request *r)
{
    return bytes_starts_with(r->path, "/api/") || console_asset_find(r->path);
}

static bool poll_batch(void *batch, size_t *bytes_left)
{
    return console_batch_poll(batch, bytes_left);
}

static void free_batch(void *batch)
{
    console_batch_free(batch);
}

static const struct http_service service = {claims, check, serve, poll_batch, free_batch};

static const struct feature console_feature = {
    .free = console_sessions_free, .http = &service, .gather = console_reports};
EXTENSION_ADD(features, console_feature);
