/* Who a client is. What it may then do is the gate's to say (redis/command/admission.h). */
#include "node/frontend/frontend.h"
#include "base/hash.h"

#include <openssl/crypto.h>
#include <openssl/sha.h>
#include <stdio.h>

#define GUESS_COSTS  (100 * MS) /* a wrong password, for that address and user */
#define GUESS_CREDIT (20 * GUESS_COSTS)
#define OPS_CREDIT   (100 * MS)

void auth_hash(struct bytes password, struct buf *out)
{
    uint8_t sum[SHA256_DIGEST_LENGTH];
    (void)SHA256(password.data, password.size, sum);
    for (size_t i = 0; i < sizeof sum; i++) buf_printf(out, "%02x", sum[i]);
}

static struct user *default_of(const struct node *n)
{
    return n->access.users->user[0];
}

static bool is_open(const struct user *u)
{
    return u->on && u->nopass;
}

/* ---- a connection's user ---- */

void auth_end(struct client *c)
{
    if (c->user && !c->stranger) c->user->clients--;
    c->user = NULL;
}

static bool is_full(const struct user *u)
{
    return u->clients_max && u->clients >= u->clients_max;
}

static void become(struct client *c, struct user *u, bool known)
{
    auth_end(c);
    c->user = u;
    c->ticket = users_ticket(u);
    c->known = known;
    c->stranger = !known && (!is_open(u) || is_full(u));
    u->clients += !c->stranger;
}

static struct user *certified(const struct node *n, const struct io_conn *conn)
{
    struct user *u =
        conn->certified ? users_find(n->access.users, bytes_str(conn->certified)) : NULL;
    return u && u->on ? u : NULL;
}

struct user *auth_unasked(const struct node *n, const struct io_conn *conn)
{
    struct user *u = certified(n, conn);
    return u || !is_open(default_of(n)) ? u : default_of(n);
}

bool auth_protects(const struct node *n, const struct io_conn *conn)
{
    return n->config.protected_mode && is_open(default_of(n)) && !io_is_loopback(conn->peer);
}

void auth_begin(struct client *c)
{
    struct user *u = certified(c->node, c->conn);
    auth_end(c);
    become(c, u ? u : default_of(c->node), u && !is_full(u));
}

static bool has_password(const struct user *u, struct bytes password)
{
    struct buf hash = {0};
    bool has = u->nopass;
    auth_hash(password, &hash);
    for (size_t at = 0; at < u->hashes.size; at += USER_HASH)
        has |= CRYPTO_memcmp(u->hashes.data + at, hash.data, USER_HASH) == 0;
    buf_deinit(&hash);
    return has;
}

struct user *auth_identify(struct node *n, const struct io_conn *conn, struct bytes name,
                           struct bytes password, const char **error)
{
    struct access *a = &n->access;
    struct user *u =
        bytes_equal(name, BYTES(USERS_RESCUE)) ? &a->rescuer : users_find(a->users, name);
    const char *port = strrchr(conn->peer, ':');
    if (!u) u = &a->users->nobody;
    if (u == &a->rescuer && !u->hashes.size && n->config.rescue)
        auth_hash(bytes_str(n->config.rescue), &u->hashes); /* only now: it wakes OpenSSL */

    struct bytes host = bytes_of(conn->peer, port ? (size_t)(port - conn->peer) : 0);
    uint64_t from = hash64(host, n->identity.disk);
    struct guesser *g = &a->guesser[from % ACCESS_GUESSERS];
    uint64_t *until = &g->until[hash64(name, from) % (sizeof g->until / sizeof *g->until)];
    *error = "ERR too many wrong passwords came from this address; try again in a second";
    if (g->from == from && *until > n->now + GUESS_CREDIT) return NULL;
    if (has_password(u, password) && u->on) return u;
    g->from = from;
    *until = (*until > n->now ? *until : n->now) + GUESS_COSTS;
    *error = "WRONGPASS invalid username-password pair or user is disabled.";
    /* A name that nobody has may be a password. */
    acl_note(n, a->asker, bytes_str(u->name), &(struct denial){DENIED_AUTH, .name = BYTES("AUTH")},
             "toplevel");
    return NULL;
}

bool auth_check(struct client *c, struct bytes user, struct bytes password, struct reply *out)
{
    const char *error;
    c->node->access.asker = c;
    struct user *u = auth_identify(c->node, c->conn, user, password, &error);
    c->node->access.asker = NULL;
    if (!u) return reply_error(out, error), false;
    if ((u != c->user || c->stranger) && is_full(u))
        return reply_error(out, "ERR max number of clients reached for this user (its maxclients)"),
               false;
    if (u != c->user && (c->listener || c->tracker || !list_empty(&c->monitor)))
        return reply_error(out, "ERR a connection that subscribes, tracks keys or monitors cannot "
                                "change its user; send RESET first"),
               false;
    become(c, u, !u->nopass);
    audit(c->node, c, "auth", NULL, 0);
    if (u == &c->node->access.rescuer)
        node_log(c->node, LOG_LEVEL_WARN, "%s has come in as " USERS_RESCUE, c->conn->peer);
    return true;
}

bool auth_has_turn(struct client *c)
{
    struct user *u = c->user;
    uint64_t now = c->node->now;
    if (c->stranger) return true;
    if (u->paid_until > now + OPS_CREDIT) return false;
    u->paid_until = (u->paid_until > now ? u->paid_until : now) + 1000 * MS / u->ops_max;
    return true;
}

const char *auth_refusal(const struct node *n, const struct io_conn *conn)
{
    if (n->client_count >= n->config.clients_max) return "ERR max number of clients reached";
    if (!auth_protects(n, conn)) return NULL;
    return "DENIED synod is in protected mode: without a password it serves clients of its own "
           "machine only. Start it with --requirepass; or, on a network that you trust, with "
           "--protected-mode no";
}

/* ---- other users ---- */

/* Returns true if user `u` could make all of the client's subscriptions now. */
static bool may_keep_subscriptions(const struct client *c, const struct user *u)
{
    static const char *const names[TOPIC_KINDS] = {[TOPIC_CHANNEL] = "subscribe",
                                                   [TOPIC_SHARD] = "ssubscribe",
                                                   [TOPIC_PATTERN] = "psubscribe"};
    for (uint8_t kind = 0; kind < TOPIC_KINDS; kind++) {
        const struct command *cmd = command_named(names[kind]);
        const struct list *all = &c->listener->subscriptions[kind];
        for (struct list *l = all->next; l != all; l = l->next) {
            const struct topic *t = LIST_OF(l, struct subscription, of_listener)->topic;
            struct bytes words[] = {bytes_str(names[kind]), t->name};
            if (user_judge(u, cmd, &(struct cmd_args){words, 2}, c->db).kind) return false;
        }
    }
    return true;
}

/* Returns true if the connection may stay open after the users have changed. An open transaction
 * and key tracking depend on earlier checks that cannot be repeated, so any change ends them. */
static bool may_stay(const struct client *c, const struct user *was)
{
    const struct user *u = c->stranger ? &c->user->among->nobody : c->user;
    const struct request *r = c->barrier;
    if ((c->session || c->tracker) && !u->almighty && !user_same_rights(u, was)) return false;
    if (c->listener && !may_keep_subscriptions(c, u)) return false;
    if (r && r->command->awaits && user_judge(u, r->command, &r->args, r->db).kind) return false;
    return list_empty(&c->monitor) ||
           !user_judge(u, command_named("monitor"), &(struct cmd_args){0}, c->db).kind;
}

static void denied(void *ctx, const struct user *u, const struct denial *d, const char *context)
{
    struct node *n = ctx;
    struct client *c = n->access.asker;
    const struct command *last = c ? c->last_command : NULL;
    if (c && !last) c->last_command = d->command; /* for the line about it */
    acl_note(n, c, bytes_str(u->name), d, context);
    if (c) c->last_command = last;
    if (c && d->command->kind == CMD_IS_SELECT) c->closing = true; /* as client_may_select */
}

static void apply(struct user *u, struct bytes rules)
{
    struct buf why = {0};
    (void)user_apply(u, rules, &why);
    buf_deinit(&why);
}

void auth_take_users(struct node *n, struct bytes row)
{
    struct access *a = &n->access;
    struct users *old = a->users, *all = a->users = users_decode(row);
    buf_deinit(&a->row);
    a->row = buf_copy(row);
    all->denied = denied, all->called = audit_called, all->ctx = n;
    if (all->user[0]->nopass) apply(all->user[0], buf_bytes(&a->password));
    for (struct list *l = n->clients.next; l != &n->clients; l = l->next) {
        struct client *c = LIST_OF(l, struct client, link);
        if (c->user == &a->rescuer) continue;
        struct user *was = c->user, *u = map_get(&all->by_id, was->id);
        bool decrees = c->barrier && c->barrier->decrees; /* it is told how that ended */
        become(c, u ? u : &all->nobody, c->known || decrees);
        if (u && may_stay(c, was)) continue;
        c->closing = true;
        if (!decrees) client_cut_off(c, "its user has lost the right to it");
    }
    users_release(old);
}

static bool load_file(struct node *n, struct buf *row, char *error, size_t error_size)
{
    struct buf text = {0}, why = {0};
    struct users *all = users_decode((struct bytes){0});
    int result = acl_read_file(n, &text);
    all->last_id +=
        (uint32_t)(hash64(buf_bytes(&text), 0) >> 34); /* another node's file may differ */
    if (result)
        buf_printf(&why, "%s", strerror(-result));
    else if (users_load(all, buf_bytes(&text), &why))
        users_encode(all, row);
    if (row->size > USERS_BYTES_MAX) buf_printf(&why, "%s", "more than 256 KiB of rules");
    bool good = !why.size;
    if (!good) snprintf(error, error_size, "--aclfile: %.*s", (int)why.size, why.data);
    buf_deinit(&text), buf_deinit(&why);
    users_release(all);
    return good;
}

bool auth_init(struct node *n, char *error, size_t error_size)
{
    struct access *a = &n->access;
    struct buf row = {0};
    a->refusals_max = ACCESS_REFUSALS;
    if (n->config.password && *n->config.password)
        buf_u8(&a->password, '#'), auth_hash(bytes_str(n->config.password), &a->password);
    user_init(&a->rescuer, NULL, UINT32_MAX - 1, BYTES(USERS_RESCUE));
    apply(&a->rescuer, BYTES("on audit=all ~* &* +@all"));
    bool good = !n->config.users_file || load_file(n, &row, error, error_size);
    auth_take_users(n, buf_bytes(&row));
    buf_deinit(&row);
    audit(n, NULL, "start", NULL, 0);
    return good;
}

/* The file's users become the cluster's, if that has none. */
void auth_look(struct node *n)
{
    struct access *a = &n->access;
    if (a->epoch || !a->row.size || !n->ring.level || !node_every(n, &a->offer_at, 1000 * MS))
        return;
    ring_ask(n, (struct bytes[]){BYTES("users"), buf_bytes(&a->row), BYTES("keep")}, 3, NULL, NULL);
}

void auth_deinit(struct node *n)
{
    acl_forget(n);
    users_release(n->access.users);
    user_deinit(&n->access.rescuer);
    buf_deinit(&n->access.row), buf_deinit(&n->access.password);
}
