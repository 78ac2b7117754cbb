/* Authentication: determines the user of a connection. Permissions are checked by
 * redis/command/admission.h. */
#include "node/frontend/login.h"
#include "node/router/order_waiver.h"
#include "node/frontend/observer.h"
#include "node/frontend/users_file.h"
#include "redis/acl/password.h"
#include "node/frontend/reserved.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/input.h"
#include "redis/command/database.h"
#include "redis/command/idempotency.h"
#include "redis/command/multi.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/file_edits.h"

#include <openssl/crypto.h>
#include <stdio.h>

#define FAILED_AUTH_COST_NS  (100 * MS) /* charged per wrong password, by address and user name */
#define FAILED_AUTH_BURST_NS (20 * FAILED_AUTH_COST_NS)
#define OPS_BURST_NS         (100 * MS)
#define ERR_USER_CLIENTS                                                                           \
    "ERR max number of clients reached for this user; close other connections or raise the "       \
    "user's maxclients"
#define ERR_NO_PASSWORD                                                                            \
    "ERR AUTH <password> called without any password configured for the default user. Are you "    \
    "sure your configuration is correct?"

static struct user *default_user(const struct node *n)
{
    return n->access.users->user[0];
}

static bool needs_no_password(const struct user *u)
{
    return u->on && u->nopass;
}

/* ---- a connection's user ---- */

void auth_end(struct client *c)
{
    if (c->user && !c->needs_auth) c->user->clients--;
    c->user = NULL;
}

static bool is_at_client_limit(const struct user *u)
{
    return u->clients_max && u->clients >= u->clients_max;
}

static void set_user(struct client *c, struct user *u, bool authenticated)
{
    auth_end(c);
    if (u != c->user) c->follow_epoch = 0;
    c->user = u;
    c->user_id = users_request_id(u);
    c->authenticated = authenticated;
    c->needs_auth = !authenticated && (!needs_no_password(u) || is_at_client_limit(u));
    u->clients += !c->needs_auth;
    client_update_order(c);
}

static struct user *certificate_user(const struct node *n, const struct io_conn *conn)
{
    struct user *u =
        conn->cert_user ? users_find(n->access.users, bytes_str(conn->cert_user)) : NULL;
    return u && u->on ? u : NULL;
}

struct user *auth_implicit_user(const struct node *n, const struct io_conn *conn)
{
    struct user *u = certificate_user(n, conn);
    return u || !needs_no_password(default_user(n)) ? u : default_user(n);
}

bool auth_protected_mode_rejects(const struct node *n, const struct io_conn *conn)
{
    return n->config.protected_mode && needs_no_password(default_user(n)) &&
           !io_is_loopback(conn->peer) && !bytes_starts_with(bytes_str(conn->peer), "unix:");
}

void auth_begin(struct client *c)
{
    struct user *u = certificate_user(c->node, c->conn);
    auth_end(c);
    login_set(c, NULL);
    set_user(c, u ? u : default_user(c->node), u && !is_at_client_limit(u));
}

static bool has_password(const struct user *u, struct bytes password)
{
    SCOPED_BUF hash = {0};
    bool has = u->nopass;
    password_hash(password, &hash);
    for (size_t at = 0; at < u->hashes.size; at += USER_HASH_SIZE)
        has |= CRYPTO_memcmp(u->hashes.data + at, hash.data, USER_HASH_SIZE) == 0;
    return has;
}

static void log_denial(struct node *n, const struct user *u)
{
    acl_log_add(n, n->access.current_client, bytes_str(u->name),
                &(struct denial){DENIED_AUTH, .name = BYTES("AUTH")}, "toplevel");
}

struct user *auth_identify(struct node *n, const struct io_conn *conn, struct bytes name,
                           struct bytes password, const char **error)
{
    struct access *a = &n->access;
    struct user *u =
        bytes_equal(name, BYTES(USERS_RESCUE)) ? &a->rescue_user : users_find(a->users, name);
    const char *port = strrchr(conn->peer, ':');
    if (!u) u = &a->users->unknown_user;
    if (u == &a->rescue_user && !u->hashes.size && n->config.rescue_password)
        password_hash(bytes_str(n->config.rescue_password),
                      &u->hashes); /* hashed lazily, because hashing initializes OpenSSL */

    struct bytes host = bytes_of(conn->peer, port ? (size_t)(port - conn->peer) : 0);
    uint64_t from = hash64(host, n->identity.disk);
    struct auth_throttle *g = &a->throttle[from % ACCESS_THROTTLE_SOURCES];
    uint64_t *until = &g->until[hash64(name, from) % COUNT_OF(g->until)];
    *error = "ERR too many failed authentication attempts from this address; check the password "
             "and try again in a second";
    if (g->from == from && *until > n->now + FAILED_AUTH_BURST_NS) return NULL;
    if (has_password(u, password) && u->on) return u;
    g->from = from;
    *until = (*until > n->now ? *until : n->now) + FAILED_AUTH_COST_NS;
    *error = "WRONGPASS invalid username-password pair or user is disabled.";
    if (u == default_user(n) && u->on && !u->hashes.size && agreed_options_lack_password(n))
        *error = "WRONGPASS this node lacks the option requirepass, which its primary cluster has; "
                 "restart it with that option";
    log_denial(n, u); /* An unknown user name is not logged, because it may be a password. */
    return NULL;
}

bool auth_ask_features(struct node *n, struct login_attempt *a)
{
    if (!login_offer(n, a)) return false;
    if (!a->user && !a->must_wait) log_denial(n, &n->access.users->unknown_user);
    return true;
}

void auth_check_secret(struct node *n, struct login_attempt *a)
{
    const char *error;
    if (auth_ask_features(n, a)) return;
    a->user = auth_identify(n, a->conn, a->name, a->secret, &error);
    if (!a->user) snprintf(a->error, sizeof a->error, "%s", error);
}

static bool has_no_room(const struct client *c, const struct user *u)
{
    return (u != c->user || c->needs_auth) && is_at_client_limit(u);
}

const char *auth_assume(struct client *c, struct user *u)
{
    if (has_no_room(c, u)) return ERR_USER_CLIENTS;
    set_user(c, u, !u->nopass);
    return NULL;
}

bool auth_login(struct client *c, const struct bytes *user, struct bytes secret, struct reply *out)
{
    struct login_attempt a = {c->conn, user ? *user : BYTES("default"), secret,
                              .is_logged_in = !c->needs_auth};
    c->node->access.current_client = c;
    if (user || !default_user(c->node)->nopass)
        auth_check_secret(c->node, &a);
    else if (!auth_ask_features(c->node, &a))
        strcpy(a.error, ERR_NO_PASSWORD);
    c->node->access.current_client = NULL;
    struct user *u = a.user;
    if (!u) {
        a.must_wait ? client_stall(c, CLIENT_WAIT_LOGIN) : reply_error(out, a.error);
        return false;
    }
    if (has_no_room(c, u)) {
        OBSERVERS_CALL(c->node, rejection, c->node, u);
        reply_error(out, ERR_USER_CLIENTS);
        return false;
    }
    if (u != c->user && (c->subscriber || c->tracker || !list_empty(&c->monitor))) {
        reply_error(out, "ERR a connection that uses SUBSCRIBE, CLIENT TRACKING or MONITOR "
                         "cannot change its user; send RESET first");
        return false;
    }
    if (c->reserved && u != c->user) reserved_set(c, RESERVED_PROBATION);
    set_user(c, u, a.login.ends_ms || !u->nopass);
    login_set(c, &a.login);
    audit_event(c->node, c, "auth", NULL, 0);
    if (u == &c->node->access.rescue_user)
        node_log(c->node, LOG_LEVEL_WARN,
                 "client %s has authenticated as the rescue user " USERS_RESCUE, c->conn->peer);
    return true;
}

bool auth_rate_limit_admit(struct client *c)
{
    struct user *u = c->user;
    uint64_t now = c->node->now;
    if (c->needs_auth) return true;
    if (u->rate_limit_until > now + OPS_BURST_NS) return false;
    u->rate_limit_until =
        (u->rate_limit_until > now ? u->rate_limit_until : now) + 1000 * MS / u->ops_max;
    return true;
}

const char *auth_connection_error(const struct node *n, const struct io_conn *conn)
{
    if (!auth_protected_mode_rejects(n, conn)) return NULL;
    return "DENIED synod is in protected mode: no password is set, so it accepts only connections "
           "from its own machine. Start it with --requirepass or, on a trusted network, with "
           "--protected-mode no";
}

/* ---- changes to the set of users ---- */

/* Returns true if user `u` could make all of the client's subscriptions now. */
static bool may_keep_subscriptions(const struct client *c, const struct user *u)
{
    static const char *const names[TOPIC_KINDS] = {[TOPIC_CHANNEL] = "subscribe",
                                                   [TOPIC_SHARD] = "ssubscribe",
                                                   [TOPIC_PATTERN] = "psubscribe"};
    for (uint8_t kind = 0; kind < TOPIC_KINDS; kind++) {
        const struct command *cmd = command_named(names[kind]);
        const struct list *all = &c->subscriber->subscriptions[kind];
        LIST_FOR_EACH (struct subscription, subscription, all, subscriber_link) {
            const struct topic *t = subscription->topic;
            struct bytes words[] = {bytes_str(names[kind]), t->name};
            if (user_check_command(u, cmd, &(struct cmd_args){words, 2}, c->db).kind) return false;
        }
    }
    return true;
}

struct recheck {
    const struct user *user;
    uint8_t db;
    bool has_old_code; /* the function libraries have changed since the command arrived */
    bool denied;
};

/* A script needs no check here, because each of its commands is checked when it runs. */
static void recheck_command(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    struct recheck *check = ctx;
    if (cmd->kind == CMD_IS_BATCH)
        multi_commands(a, recheck_command, check);
    else if (cmd->kind == CMD_IS_SELECT)
        check->db = (uint8_t)database_of_select(a);
    else if (cmd->kind == CMD_IS_FCALL)
        check->denied |= check->has_old_code;
    else if (multi_accepts(cmd) && !(cmd->flags & CMD_SCRIPT))
        check->denied |= user_check_command(check->user, cmd, a, check->db).kind != DENIED_NOTHING;
}

/* Returns true if the client's user may still run its unfinished commands. They were checked when
 * they were parsed, but the client can postpone them indefinitely by not reading earlier replies. A
 * command that has no such reply before it ends by its deadline, and is left alone. That does not
 * hold on a node that was cut off, where the command may be later than the change. */
static bool may_keep_pipeline(const struct client *c, bool was_cut_off)
{
    const struct map_sync_state *map = &c->node->cluster.map;
    struct recheck check = {c->user};
    for (uint32_t i = io_conn_backlog(c->conn) || was_cut_off ? 0 : 1; i < c->replies.count; i++) {
        const struct request *r = client_reply_at(c, i)->request;
        struct cmd_args a;
        if (!r || r->state == REQUEST_DONE || r->arrived_at > map->rules_changed_at) continue;
        check.db = r->caller.db;
        check.has_old_code = was_cut_off && r->arrived_at <= map->libraries_changed_at;
        const struct command *cmd = idempotency_unwrap(r->command, &r->args, &a);
        recheck_command(&check, cmd, &a);
    }
    return !check.denied;
}

/* Such a command may have reached a leader, so no error would be true. */
void auth_recheck_commands(struct node *n)
{
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (!c->closing && !may_keep_pipeline(c, true))
            client_close_async(c, "its user's rights or its function changed while this node was "
                                  "unreachable");
}

/* Returns true if the connection may stay open after the users have changed. An open transaction
 * and key tracking depend on earlier checks that cannot be repeated, so any change ends them. */
static bool may_stay_connected(const struct client *c, const struct user *old_user)
{
    const struct user *u = c->needs_auth ? &c->user->owner->unknown_user : c->user;
    const struct request *r = client_holding_request(c);
    if ((c->session || c->tracker) && !u->unrestricted && !user_same_permissions(u, old_user))
        return false;
    if (c->subscriber && !may_keep_subscriptions(c, u)) return false;
    if (!c->user->unrestricted && !may_keep_pipeline(c, !ring_is_confirmed(c->node))) return false;
    if (r && r->command->blocks_on) {
        struct cmd_args a;
        const struct command *cmd = idempotency_unwrap(r->command, &r->args, &a);
        if (user_check_command(u, cmd, &a, r->caller.db).kind) return false;
    }
    return list_empty(&c->monitor) ||
           !user_check_command(u, command_named("monitor"), &(struct cmd_args){0}, c->db).kind;
}

/* Returns true if the client's user may still attach to a migration. */
static bool may_stay_attached(const struct client *c)
{
    struct bytes words[] = {BYTES("synod"), BYTES("follow"), BYTES("attach")};
    struct cmd_args a = {words, 3};
    return !c->needs_auth && !user_check_command(c->user, command_find(&a, NULL), &a, c->db).kind;
}

static void on_denied(void *ctx, const struct user *u, const struct denial *d, const char *context)
{
    struct node *n = ctx;
    struct client *c = n->access.current_client;
    const struct command *last = c ? c->last_command : NULL;
    /* so that the log entry names the denied command */
    if (c && !last) c->last_command = d->command;
    acl_log_add(n, c, bytes_str(u->name), d, context);
    if (c) c->last_command = last;
    if (c && d->command->kind == CMD_IS_SELECT) c->closing = true; /* as in client_may_select */
}

static void apply_rules(struct user *u, struct bytes rules)
{
    SCOPED_BUF why = {0};
    (void)user_apply(u, rules, &why);
}

static bool overrides_password_option(const struct node *n, const struct users *all)
{
    return all && n->access.password.size &&
           !has_password(all->user[0], input_trim(bytes_str(n->config.password)));
}

#define NAMES_BYTES_MAX 200 /* of a list of users in the log */

static void list_name(struct buf *names, const struct user *u)
{
    if (names->size < NAMES_BYTES_MAX)
        buf_printf(names, "%s%s", names->size ? ", " : "", u->name);
    else if (!bytes_glob(BYTES("*, ..."), buf_bytes(names), false))
        buf_printf(names, ", ...");
}

/* Lists the users that ACL LOAD would create, change or delete. It leaves `default` alone unless
 * the file names it. */
static void list_differences(struct bytes file_row, const struct users *cluster, struct buf *names)
{
    struct users *file = users_decode(file_row), *none = users_decode((struct bytes){0});
    for (uint32_t i = users_have_same_rules(file->user[0], none->user[0]); i < file->count; i++) {
        const struct user *stored = users_find(cluster, bytes_str(file->user[i]->name));
        if (!users_have_same_rules(stored, file->user[i])) list_name(names, file->user[i]);
    }
    for (uint32_t i = 1; i < cluster->count; i++)
        if (!users_find(file, bytes_str(cluster->user[i]->name)))
            list_name(names, cluster->user[i]);
    users_release(file);
    users_release(none);
}

/* A restart applies only the edits of the file (cluster/file_edits.h). */
static void report_ignored_file(struct node *n, const struct users *cluster)
{
    SCOPED_BUF names = {0};
    list_differences(buf_bytes(&n->access.row), cluster, &names);
    if (names.size && n->config.callbacks.users_file)
        node_log(n, LOG_LEVEL_WARN,
                 "this node's configuration differs from the cluster in the users %.*s, and the "
                 "cluster's users stay in force; ACL LOAD on this node applies the configuration "
                 "and deletes all other users",
                 (int)names.size, (const char *)names.data);
    else if (names.size)
        node_log(n, LOG_LEVEL_INFO,
                 "the cluster has the users %.*s, although this node's configuration has none for "
                 "ACL LOAD; delete unwanted users with ACL DELUSER",
                 (int)names.size, (const char *)names.data);
}

void auth_apply_users(struct node *n, struct bytes row)
{
    struct access *a = &n->access;
    struct users *old = a->users, *all = a->users = file_edits_decode_users(n, row);
    if (a->row_is_own) report_ignored_file(n, all);
    a->row_is_own = !a->epoch;
    buf_deinit(&a->row);
    a->row = buf_copy(row);
    all->on_denied = on_denied;
    all->on_script_call = audit_script_command;
    all->ctx = n;
    if (all->user[0]->nopass) apply_rules(all->user[0], buf_bytes(&a->password));
    if (needs_no_password(all->user[0]) && agreed_options_lack_password(n)) {
        apply_rules(all->user[0], BYTES("resetpass"));
        node_log(n, LOG_LEVEL_ERROR,
                 "the default user cannot log in, because this cluster's data comes from a primary "
                 "with requirepass, and this node has none; restart it with that option");
    }
    if (overrides_password_option(n, all) && !overrides_password_option(n, old))
        node_log(n, LOG_LEVEL_WARN,
                 "this node's option requirepass has no effect, because the default user has "
                 "another password; to change that password, use CONFIG SET requirepass");
    LIST_FOR_EACH (struct client, c, &n->clients.all, link) {
        if (c->user == &a->rescue_user) continue;
        struct user *old_user = c->user, *u = map_get(&all->by_id, old_user->id);
        /* The id of a user that a pending edit has created is only provisional. */
        if (u && strcmp(u->name, old_user->name) != 0) u = NULL;
        /* such a client still gets the reply to its change */
        const struct request *r = client_holding_request(c);
        bool changes_config = r && r->frontend.purpose == PURPOSE_SETTING;
        uint32_t follow_epoch = c->follow_epoch;
        set_user(c, u ? u : &all->unknown_user, c->authenticated || changes_config);
        if (u && follow_epoch && may_stay_attached(c)) c->follow_epoch = follow_epoch;
        if (u && may_stay_connected(c, old_user)) continue;
        c->closing = true;
        if (!changes_config)
            client_close_async(
                c,
                "its user was deleted or disabled, or lost a permission that the connection needs");
    }
    FEATURE_FOR_EACH (n, f)
        if (old && f->users_changed) f->users_changed(n, old);
    users_release(old);
}

bool users_file_parse(struct bytes text, struct buf *row, char *error, size_t error_size)
{
    SCOPED_BUF why = {0};
    struct users *all = users_decode((struct bytes){0});
    /* avoids id clashes with a different file on another node */
    all->last_id += (uint32_t)(hash64(text, 0) >> 34);
    if (users_load(all, text, &why)) users_encode(all, row);
    if (row->size > USERS_BYTES_MAX)
        buf_printf(&why, "%s", "the rules exceed the limit of 256 KiB");
    if (why.size)
        snprintf(error, error_size, "cannot load --aclfile: %.*s", (int)why.size, why.data);
    users_release(all);
    return !why.size;
}

static bool load_file(struct node *n, struct buf *text, struct buf *row, char *error,
                      size_t error_size)
{
    int result = acl_read_file(n, text);
    if (result) snprintf(error, error_size, "cannot load --aclfile: %s", input_error(result));
    return !result && users_file_parse(buf_bytes(text), row, error, error_size);
}

static void add_password(struct buf *rules, struct bytes password)
{
    if (!password.size) return;
    buf_printf(rules, " #");
    password_hash(password, rules);
}

bool auth_init(struct node *n, char *error, size_t error_size)
{
    struct access *a = &n->access;
    SCOPED_BUF text = {0};
    SCOPED_BUF row = {0};
    struct bytes password = bytes_str(n->config.password ? n->config.password : "");
    add_password(&a->password, password);
    /* A client may or may not remove the final newline of a secret that it shares with the node. */
    add_password(&a->password, input_trim(password));
    user_init(&a->rescue_user, NULL, UINT32_MAX - 1, BYTES(USERS_RESCUE));
    apply_rules(&a->rescue_user, BYTES("on audit=all ~* &* +@all"));
    bool has_file = n->config.callbacks.users_file;
    bool good = !has_file || load_file(n, &text, &row, error, error_size);
    file_edits_init(n, has_file ? &(struct bytes){text.data, text.size} : NULL);
    auth_apply_users(n, buf_bytes(&row));
    audit_event(n, NULL, "start", NULL, 0);
    return good;
}

/* The users of the ACL file become the cluster's users only if the cluster has none. */
void auth_tick(struct node *n)
{
    struct access *a = &n->access;
    if (file_edits_have_work(n) && ring_is_confirmed(n)) file_edits_tick(n);
    if (a->epoch || !a->row.size || !n->ring.epoch || !node_every(n, &a->offer_at, 1000 * MS))
        return;
    ring_send_command(n, (struct bytes[]){BYTES("users"), buf_bytes(&a->row), BYTES("keep")}, 3,
                      NULL, NULL);
}

void auth_deinit(struct node *n)
{
    acl_log_clear(n);
    file_edits_free(n);
    users_release(n->access.users);
    user_deinit(&n->access.rescue_user);
    buf_deinit(&n->access.row);
    buf_deinit(&n->access.password);
}
