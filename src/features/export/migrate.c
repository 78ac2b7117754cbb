/* MIGRATE, which moves keys to another server without locking them.
 *
 * The client's node connects to the target and handles one key at a time: it watches the key, reads
 * its DUMP, sends a RESTORE to the target, and then deletes the key if the watch shows no write. A
 * key is therefore deleted only after the target has acknowledged its latest state. After a
 * failure the key is here, on the target, or in both places.
 *
 * The first request to the target is a PING. Bytes that the client has chosen follow only a RESP
 * reply to it, so MIGRATE cannot deliver them to a service that speaks another protocol.
 *
 * A migration always waits for exactly one thing: the target, with a timeout, or the router, which
 * always replies. Threading: event loop only. */
#include "features/export/export.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "features/export/migrate_args.h"
#include "redis/command/multi.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>

#define MIGRATIONS_MAX   16 /* per node; each holds a connection and one value */
#define ATTEMPTS_MAX     5  /* per key that keeps changing, with REPLACE */
#define TIMEOUT_MS_MAX   3600000
#define TARGET_REPLY_MAX 1024 /* bytes */
#define ADDRESS_MAX      272
#define CLIENT_CHECK_NS  (1000 * MS) /* how often a wait for the target checks for its client */
/* A DNS lookup cannot be cancelled, and delays those of other nodes' names. A node therefore stops
 * looking up unlisted names while too many attempts to connect to such names have failed. */
#define NAME_FAILURES_MAX 4
#define NAME_FAILURE_NS   (15000 * MS) /* one failure is forgotten in this time */

enum step { STEP_PING, STEP_AUTH, STEP_SELECT, STEP_RESTORE, STEP_ROUTER };

struct migration {
    struct list link; /* in exports.migrations */
    struct node *node;
    struct request *request;
    struct migrate_args args; /* point into the request */
    struct io_conn *conn;     /* NULL once the target has closed it */
    struct timer timer;       /* set while the migration waits for the target */
    uint64_t deadline;        /* of that wait */
    size_t unsent;            /* the connection's backlog when the deadline was set */
    enum step step;
    uint32_t key, attempts; /* the index of the current key, and its attempts so far */
    bool found_key;
    bool unlisted_name; /* the host is a name that migrate-targets allows only through "*" */
    struct buf watch;   /* the current key's entry in the format of redis/command/multi.h */
    uint64_t position;  /* the log position of the current key's deletion */
};

static void migration_free(struct migration *m)
{
    struct node *n = m->node;
    if (m->unlisted_name && m->step == STEP_PING)
        (void)rate_limit_admit(&exports_of(n)->migrate_name_failures, n->now, NAME_FAILURE_NS,
                               NAME_FAILURES_MAX + MIGRATIONS_MAX);
    if (m->conn) io_conn_close(m->conn, false);
    timer_cancel(&n->timers, &m->timer);
    list_remove(&m->link);
    buf_deinit(&m->watch);
    mem_free(m);
}

void migrate_free_all(struct node *n)
{
    while (!list_empty(&exports_of(n)->migrations))
        migration_free(LIST_OF(exports_of(n)->migrations.next, struct migration, link));
}

/* ---- replies to the client ---- */

/* Makes an error the reply, unless an earlier key has failed. */
__attribute__((format(printf, 3, 4))) static void note_error(struct migration *m, enum failure why,
                                                             const char *format, ...)
{
    char text[TARGET_REPLY_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (!m->request->reply.size) reply_relay(REQUEST_REPLY(m->request), why, bytes_str(text));
}

static void finish(struct migration *m)
{
    struct request *r = m->request;
    if (!r->reply.size) reply_simple(&(struct reply){&r->reply, 2}, m->found_key ? "OK" : "NOKEY");
    fanout_report_partial(r, "MIGRATE may have moved some of the keys; check which are left");
    migration_free(m);
    request_release_parent(r);
    request_done(r);
}

static void fail_io(struct migration *m, const char *cause)
{
    note_error(m, FAILURE_IOERR,
               "IOERR error or timeout %s target instance: %s; the current key was kept here",
               m->step == STEP_PING ? "connecting to" : "reading from", cause);
    finish(m);
}

/* Ends the migration and returns true if a group has replied with an error. */
static bool failed_here(struct migration *m, struct parsed_reply got)
{
    if (got.type != REPLY_TYPE_ERROR) return false;
    /* Such an error may say that nothing was changed, which is true only of this step. */
    note_error(m, got.failure,
               "%.*s (MIGRATE stopped at key %u of %u; the target may have a copy of it)",
               (int)got.bytes.size, got.bytes.data, m->key + 1, m->args.key_count);
    finish(m);
    return true;
}

/* ---- requests ---- */

static struct bytes current_key(const struct migration *m)
{
    return m->args.keys[m->key];
}

static void set_timer(struct migration *m)
{
    uint64_t check_at = m->node->now + CLIENT_CHECK_NS;
    timer_set(&m->node->timers, &m->timer, check_at < m->deadline ? check_at : m->deadline);
}

static void start_timer(struct migration *m)
{
    m->unsent = io_conn_backlog(m->conn);
    m->deadline = m->node->now + (uint64_t)m->args.timeout_ms * MS;
    set_timer(m);
}

/* As in Redis, the timeout limits a pause and not the whole transfer. */
static void on_timer(struct timer *timer)
{
    struct migration *m = LIST_OF(timer, struct migration, timer);
    if (!m->request->client) return finish(m);
    if (m->node->now < m->deadline) return set_timer(m);
    if (m->step == STEP_RESTORE && io_conn_backlog(m->conn) < m->unsent) return start_timer(m);
    fail_io(m, "it did not reply in time");
}

static void send_to_target(struct migration *m, enum step step, const struct bytes *arg,
                           uint32_t count)
{
    m->step = step;
    if (!m->conn) return fail_io(m, "it closed the connection");
    struct reply out = {io_conn_out(m->conn), 2};
    reply_array(&out, count);
    for (uint32_t i = 0; i < count; i++) reply_bulk(&out, arg[i]);
    start_timer(m);
}

static void send_to_leader(struct migration *m, const char *name, const struct bytes *arg,
                           uint32_t count, router_done_fn *done)
{
    m->step = STEP_ROUTER;
    (void)router_send_to_slot(m->node, node_slot(m->node, current_key(m)),
                              &(struct router_command){name, arg, count, done, m,
                                                       .visible_position = &m->position,
                                                       .db = m->request->caller.db});
}

/* Encodes a command on the current key as an item of SYNOD EXEC. The caller frees the result. */
static struct buf item_of(const struct migration *m, const char *command)
{
    struct buf item = {0};
    multi_put_command(&item,
                      &(struct cmd_args){(struct bytes[]){bytes_str(command), current_key(m)}, 2});
    return item;
}

/* ---- moving one key; each function is the continuation of the one below it ---- */

static void begin_key(struct migration *m);

static void next_key(struct migration *m)
{
    m->key++;
    m->attempts = 0;
    begin_key(m);
}

/* Without REPLACE, the client has not allowed a second RESTORE to overwrite the first, which the
 * target's clients may have changed since. */
static void on_deleted(void *ctx, struct parsed_reply got)
{
    struct migration *m = ctx;
    struct client *c = m->request->client;
    m->request->failure.partly_done |= got.type == REPLY_TYPE_ARRAY || reply_is_unknown(got);
    if (failed_here(m, got)) return;
    if (got.type == REPLY_TYPE_ARRAY) {
        uint32_t group = m->node->slot_group[node_slot(m->node, current_key(m))];
        if (c) {
            client_note_write(c, group);
            client_raise_read_floor(c, group, m->position);
        }
    } else if (m->args.replace && m->attempts < ATTEMPTS_MAX) {
        return begin_key(m);
    } else {
        note_error(m, FAILURE_OWN,
                   "ERR key %u of %u was written during MIGRATE, or its leader changed; the key "
                   "was kept here and the target has an older copy; %s",
                   m->key + 1, m->args.key_count,
                   m->args.replace ? "stop its writers, and check that the target is another server"
                                   : "repeat with REPLACE");
    }
    next_key(m);
}

static void on_restored(struct migration *m)
{
    if (m->args.copy) return next_key(m);
    struct buf del = item_of(m, "DEL");
    send_to_leader(m, "synod|exec-free", (struct bytes[]){buf_bytes(&m->watch), buf_bytes(&del)}, 2,
                   on_deleted);
    buf_deinit(&del);
}

static void on_dumped(void *ctx, struct parsed_reply got)
{
    struct migration *m = ctx;
    struct parsed_reply ttl = {0}, dump = {0};
    char text[REPLY_I64_MAX + 1];
    (void)reply_parse_next(&got, &ttl);
    (void)reply_parse_next(&got, &dump);
    if (failed_here(m, got) || failed_here(m, ttl) || failed_here(m, dump)) return;
    if (dump.type != REPLY_TYPE_STRING && m->attempts > 1)
        note_error(m, FAILURE_OWN,
                   "ERR key %u of %u was deleted during MIGRATE, but the target has a copy",
                   m->key + 1, m->args.key_count);
    if (dump.type != REPLY_TYPE_STRING) return next_key(m);
    m->found_key = true;
    /* For RESTORE, 0 means no expiry. */
    int64_t ms = ttl.number < 0 ? 0 : ttl.number ? ttl.number : 1;
    (void)snprintf(text, sizeof text, "%lld", (long long)ms);
    struct bytes arg[] = {BYTES("RESTORE"), current_key(m), bytes_str(text), dump.bytes,
                          BYTES("REPLACE")};
    send_to_target(m, STEP_RESTORE, arg, m->args.replace ? 5 : 4);
}

static void on_watched(void *ctx, struct parsed_reply got)
{
    struct migration *m = ctx;
    struct parsed_reply watch = {0};
    if (failed_here(m, got)) return;
    (void)reply_parse_next(&got, &watch);
    buf_clear(&m->watch);
    buf_append_bytes(&m->watch, watch.bytes);
    struct buf ttl = item_of(m, "PTTL"), dump = item_of(m, "DUMP");
    send_to_leader(m, "synod|exec-read",
                   (struct bytes[]){BYTES(""), buf_bytes(&ttl), buf_bytes(&dump)}, 3, on_dumped);
    buf_deinit(&ttl);
    buf_deinit(&dump);
}

static void begin_key(struct migration *m)
{
    if (m->key == m->args.key_count || !m->request->client) return finish(m);
    if (!budget_available(m->node)) {
        if (!m->request->reply.size) request_set_error(m->request, FAILURE_MEMORY_BUDGET);
        return finish(m);
    }
    m->attempts++;
    send_to_leader(m, "synod|watch", &m->args.keys[m->key], 1, on_watched);
}

/* ---- the connection to the target ---- */

static void on_target_reply(struct migration *m, struct parsed_reply got)
{
    const struct migrate_args *a = &m->args;
    bool refused = got.type == REPLY_TYPE_ERROR;
    struct bytes expected = m->step == STEP_PING ? BYTES("PONG") : BYTES("OK");
    if (!refused && (got.type != REPLY_TYPE_SIMPLE || !bytes_equal(got.bytes, expected)))
        return fail_io(m, "it is not a Redis server");
    bool needs_auth =
        error_code_of(got.bytes) == ERROR_NOAUTH || error_code_of(got.bytes) == ERROR_NOPERM;
    if (refused && !(m->step == STEP_PING && needs_auth)) {
        note_error(m, FAILURE_OWN, "ERR Target instance replied with error: %.*s",
                   (int)got.bytes.size, got.bytes.data);
        return m->step == STEP_RESTORE ? next_key(m) : finish(m);
    }
    if (m->step == STEP_RESTORE) return on_restored(m);
    if (m->step == STEP_SELECT) return begin_key(m);
    if (m->step == STEP_AUTH || !a->auth_count)
        return send_to_target(m, STEP_SELECT, (struct bytes[]){BYTES("SELECT"), a->db}, 2);
    send_to_target(m, STEP_AUTH,
                   (struct bytes[]){BYTES("AUTH"), a->auth[0], a->auth[a->auth_count - 1]},
                   1 + a->auth_count);
}

/* Bytes that answer no request must never count as an acknowledgement. */
static size_t on_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct migration *m = ctx;
    struct parsed_reply got;
    node_begin_event(m->node);
    if (m->step == STEP_ROUTER) {
        io_conn_close(conn, false);
        m->conn = NULL;
        return in.size;
    }
    int64_t size = reply_parse_element(in, &got);
    if (size == REPLY_INCOMPLETE) return 0;
    timer_cancel(&m->node->timers, &m->timer);
    size == (int64_t)in.size ? on_target_reply(m, got) : fail_io(m, "it is not a Redis server");
    return in.size;
}

static void on_opened(void *ctx, struct io_conn *conn)
{
    (void)ctx;
    (void)conn;
}

static void on_closed(void *ctx, struct io_conn *conn, int error)
{
    struct migration *m = ctx;
    (void)conn;
    node_begin_event(m->node);
    m->conn = NULL;
    if (m->step != STEP_ROUTER) fail_io(m, error ? strerror(-error) : "it closed the connection");
}

/* ---- the command ---- */

/* Writes "host:port" or "[host]:port". Returns false if the host or the port is invalid. */
static bool put_address(const struct migrate_args *a, char address[ADDRESS_MAX])
{
    int64_t port;
    if (!a->host.size || a->host.size > 255 || !bytes_to_i64(a->port, &port) || port < 1 ||
        port > UINT16_MAX)
        return false;
    for (size_t i = 0; i < a->host.size; i++)
        if (!isalnum(a->host.data[i]) && !memchr(".-_:", a->host.data[i], 4)) return false;
    bool ipv6 = memchr(a->host.data, ':', a->host.size);
    (void)snprintf(address, ADDRESS_MAX, "%s%.*s%s:%d", ipv6 ? "[" : "", (int)a->host.size,
                   a->host.data, ipv6 ? "]" : "", (int)port);
    return true;
}

/* Returns true if migrate-targets has the entry `wanted`. */
static bool is_listed(const struct node *n, const char *wanted)
{
    struct bytes rest = setting_text(n, export_setting(SETTING_MIGRATE_TARGETS));
    while (rest.size) {
        const uint8_t *space = memchr(rest.data, ' ', rest.size);
        size_t size = space ? (size_t)(space - rest.data) : rest.size;
        if (bytes_equal_nocase(bytes_of(rest.data, size), wanted)) return true;
        rest = space ? bytes_of(space + 1, rest.size - size - 1) : (struct bytes){0};
    }
    return false;
}

static bool is_unlisted_name(const struct node *n, const char *address)
{
    char host[ADDRESS_MAX];
    struct in_addr ip;
    (void)snprintf(host, sizeof host, "%.*s", (int)strcspn(address, ":"), address);
    return address[0] != '[' && inet_pton(AF_INET, host, &ip) != 1 && !is_listed(n, address);
}

static bool may_look_up_names(const struct node *n)
{
    struct rate_limit trial = exports_of(n)->migrate_name_failures;
    return rate_limit_admit(&trial, n->now, NAME_FAILURE_NS, NAME_FAILURES_MAX);
}

/* Returns false after writing an error. */
static bool may_start(struct local_context *l, char address[ADDRESS_MAX])
{
    struct migrate_args args;
    const struct list *all = &exports_of(l->n)->migrations;
    unsigned running = 0;
    for (const struct list *at = all->next; at != all; at = at->next) running++;
    const char *error = migrate_args_parse(l->a, &args);
    if (!error && !put_address(&args, address)) error = "ERR the host or the port is invalid";
    if (!error && !is_listed(l->n, "*") && !is_listed(l->n, address))
        error = "ERR the setting migrate-targets does not allow MIGRATE to this host and port";
    if (error)
        reply_error(l->out, error);
    else if (is_unlisted_name(l->n, address) && !may_look_up_names(l->n))
        reply_failf(l->out, FAILURE_TRYAGAIN,
                    "MIGRATE has failed to connect to too many host names; wait, use an IP "
                    "address, or list the target in migrate-targets");
    else if (running >= MIGRATIONS_MAX)
        reply_failf(l->out, FAILURE_TRYAGAIN,
                    "this node runs too many MIGRATE commands; nothing was changed");
    else
        return command_check_keys(l->cmd, l->a, l->out);
    return false;
}

void migrate_command(struct local_context *l)
{
    static const struct io_handler handler = {on_opened, on_data, .closed = on_closed};
    char address[ADDRESS_MAX];
    if (follow_local_epoch(l->n) % 2) return reply_fail(l->out, FAILURE_FOLLOWING);
    if (!may_start(l, address)) return;
    struct migration *m = mem_zalloc(sizeof *m);
    m->node = l->n;
    m->unlisted_name = is_unlisted_name(l->n, address);
    m->timer.fire = on_timer;
    m->request = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(m->request);
    (void)migrate_args_parse(&m->request->args, &m->args);
    if (m->args.timeout_ms > TIMEOUT_MS_MAX) m->args.timeout_ms = TIMEOUT_MS_MAX;
    list_push(&exports_of(l->n)->migrations, &m->link);
    m->conn = io_connect(l->n->io, address, &handler, m);
    io_conn_set_limit(m->conn, TARGET_REPLY_MAX);
    send_to_target(m, STEP_PING, &BYTES("PING"), 1);
}
