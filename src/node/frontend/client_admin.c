/* The CLIENT subcommands that describe, configure, pause and close connections. */
#include "node/frontend/server_commands.h"
#include "node/frontend/frontend.h"

static void local_client_id(struct local_context *l)
{
    reply_i64(l->out, (int64_t)l->c->id);
}

static void local_client_getname(struct local_context *l)
{
    if (l->c->name[0])
        reply_bulk_str(l->out, l->c->name);
    else
        reply_nil(l->out);
}

static void local_client_setname(struct local_context *l)
{
    struct bytes name = l->a->v[2];
    if (name.size >= sizeof l->c->name) {
        reply_errorf(l->out, "ERR client names are at most %zu bytes long", sizeof l->c->name - 1);
    } else if (!name_is_printable(name)) {
        reply_error(l->out,
                    "ERR Client names cannot contain spaces, newlines or special characters.");
    } else {
        copy_to_string(l->c->name, sizeof l->c->name, name);
        reply_ok(l->out);
    }
}

/* CLIENT PAUSE ms [WRITE|ALL]: applies only to this node's clients. */
static void local_client_pause(struct local_context *l)
{
    struct node *n = l->n;
    int64_t ms;
    bool writes = arg_is(l, 3, "write");
    if (!bytes_to_i64(l->a->v[2], &ms)) {
        reply_error(l->out, "ERR timeout is not an integer or out of range");
    } else if (ms < 0 || ms > INT64_MAX / (int64_t)MS / 2) {
        reply_error(l->out, "ERR timeout is negative or out of range");
    } else if (l->a->count > 4 || (l->a->count == 4 && !writes && !arg_is(l, 3, "all"))) {
        reply_error(l->out, ERR_SYNTAX);
    } else {
        uint64_t until = n->now + (uint64_t)ms * MS;
        bool on = n->now < n->clients.pause_until;
        n->clients.pause_all = !writes || (on && n->clients.pause_all);
        if (!on || until > n->clients.pause_until) n->clients.pause_until = until;
        reply_ok(l->out);
    }
}

/* CLIENT UNBLOCK id [TIMEOUT|ERROR] */
static void local_client_unblock(struct local_context *l)
{
    int64_t id;
    bool error = arg_is(l, 3, "error");
    if (!bytes_to_i64(l->a->v[2], &id)) {
        reply_error(l->out, ERR_NOT_INTEGER);
    } else if (l->a->count > 4 || (l->a->count == 4 && !error && !arg_is(l, 3, "timeout"))) {
        reply_error(l->out, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    } else {
        struct client *c = client_by_id(l->n, (uint64_t)id);
        const char *text = error ? "UNBLOCKED client unblocked via CLIENT UNBLOCK" : NULL;
        reply_i64(l->out, c && blocked_unblock(c, text));
    }
}

static void local_client_unpause(struct local_context *l)
{
    l->n->clients.pause_until = 0;
    reply_ok(l->out);
}

static void local_client_setinfo(struct local_context *l)
{
    struct bytes value = l->a->v[3];
    bool name = arg_is(l, 2, "lib-name"), version = arg_is(l, 2, "lib-ver");
    if (!name && !version) {
        reply_errorf(l->out, "ERR Unrecognized option '%.*s'",
                     (int)(l->a->v[2].size < 64 ? l->a->v[2].size : 64),
                     (const char *)l->a->v[2].data);
    } else if (!name_is_printable(value) ||
               value.size >= (name ? sizeof l->c->lib_name : sizeof l->c->lib_version)) {
        reply_errorf(l->out, "ERR %s cannot contain spaces, newlines or special characters.",
                     name ? "lib-name" : "lib-ver");
    } else {
        if (name)
            copy_to_string(l->c->lib_name, sizeof l->c->lib_name, value);
        else
            copy_to_string(l->c->lib_version, sizeof l->c->lib_version, value);
        reply_ok(l->out);
    }
}

static void local_client_info(struct local_context *l)
{
    struct buf text = {0};
    client_put_info(l->c, &text);
    reply_verbatim(l->out, buf_bytes(&text));
    buf_deinit(&text);
}

static int shown_size(struct bytes word)
{
    return (int)(word.size < 64 ? word.size : 64);
}

enum { TYPE_NORMAL = 1, TYPE_PUBSUB = 2 };

static bool is_excluded(const struct client *c, unsigned excluded_types)
{
    return excluded_types & (c->subscriber ? TYPE_PUBSUB : TYPE_NORMAL);
}

/* Parses the TYPE option, and adds all other types to *excluded_types. Returns false after writing
 * an error. */
static bool type_parse(struct local_context *l, struct bytes word, unsigned *excluded_types)
{
    static const char *const types[] = {"normal", "pubsub", "master", "replica", "slave"};
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        if (!bytes_equal_nocase(word, types[i])) continue;
        *excluded_types |= ~(1u << i);
        return true;
    }
    reply_errorf(l->out, "ERR Unknown client type '%.*s'", shown_size(word),
                 (const char *)word.data);
    return false;
}

#define LIST_IDS_MAX (4u << 20) /* bytes of the reply; ids may be repeated */

static bool list_ids(struct local_context *l, struct buf *text)
{
    for (uint32_t i = 3; i < l->a->count; i++) {
        int64_t id;
        if (!bytes_to_i64(l->a->v[i], &id) || id < 1) {
            reply_error(l->out, "ERR Invalid client ID");
            return false;
        }
        struct client *c = client_by_id(l->n, (uint64_t)id);
        if (c) client_put_info(c, text);
        if (text->size > LIST_IDS_MAX) {
            reply_errorf(l->out, "ERR the reply would be larger than %u MiB; name fewer clients",
                         LIST_IDS_MAX >> 20);
            return false;
        }
    }
    return true;
}

/* CLIENT LIST [TYPE type | ID id ...] */
static void local_client_list(struct local_context *l)
{
    struct buf text = {0};
    unsigned excluded_types = 0;
    bool all = l->a->count == 2, typed = l->a->count == 4 && arg_is(l, 2, "type");
    if (l->a->count > 3 && arg_is(l, 2, "id")) {
        if (list_ids(l, &text)) reply_verbatim(l->out, buf_bytes(&text));
    } else if (!all && !typed) {
        reply_error(l->out, ERR_SYNTAX);
    } else if (all || type_parse(l, l->a->v[3], &excluded_types)) {
        const struct list *clients = &l->n->clients.all;
        for (struct list *at = clients->next; at != clients; at = at->next)
            if (!is_excluded(LIST_OF(at, struct client, link), excluded_types))
                client_put_info(LIST_OF(at, struct client, link), &text);
        reply_verbatim(l->out, buf_bytes(&text));
    }
    buf_deinit(&text);
}

struct kill_filter {          /* a client must match all given conditions */
    int64_t id;               /* 0 matches any */
    struct bytes addr, laddr; /* NULL data matches any */
    const struct user *user;  /* NULL matches any */
    unsigned excluded_types;
    bool skip_me;
};

/* Parses the option at argument `i`. Returns false after writing an error. */
static bool kill_option(struct local_context *l, uint32_t i, struct kill_filter *k)
{
    struct bytes value = l->a->v[i + 1];
    if (arg_is(l, i, "id")) {
        if (bytes_to_i64(value, &k->id) && k->id > 0) return true;
        reply_error(l->out, "ERR client-id should be greater than 0");
    } else if (arg_is(l, i, "type")) {
        return type_parse(l, value, &k->excluded_types);
    } else if (arg_is(l, i, "user")) {
        k->user = users_find(l->n->access.users, value);
        if (k->user) return true;
        reply_errorf(l->out, "ERR No such user '%.*s'", shown_size(value),
                     (const char *)value.data);
    } else if (arg_is(l, i, "skipme") && (arg_is(l, i + 1, "yes") || arg_is(l, i + 1, "no"))) {
        k->skip_me = arg_is(l, i + 1, "yes");
        return true;
    } else if (arg_is(l, i, "addr")) {
        k->addr = value;
        return true;
    } else if (arg_is(l, i, "laddr")) {
        k->laddr = value;
        return true;
    } else {
        reply_error(l->out, ERR_SYNTAX);
    }
    return false;
}

static bool kill_parse(struct local_context *l, struct kill_filter *k)
{
    *k = (struct kill_filter){.skip_me = l->a->count > 3};
    if (l->a->count == 3) k->addr = l->a->v[2]; /* the old form, CLIENT KILL addr */
    if (l->a->count > 3 && l->a->count % 2) {
        reply_error(l->out, ERR_SYNTAX);
        return false;
    }
    for (uint32_t i = 2; l->a->count > 3 && i < l->a->count; i += 2)
        if (!kill_option(l, i, k)) return false;
    return true;
}

static bool kill_matches(const struct local_context *l, const struct kill_filter *k,
                         const struct client *c)
{
    if (is_excluded(c, k->excluded_types) || (k->skip_me && c == l->c) ||
        (k->id && c->id != (uint64_t)k->id))
        return false;
    return (!k->user || k->user == c->user) &&
           (!k->addr.data || bytes_equal(k->addr, bytes_str(c->conn->peer))) &&
           (!k->laddr.data || bytes_equal(k->laddr, bytes_str(l->n->advertised.client)));
}

static void local_client_kill(struct local_context *l)
{
    struct kill_filter k;
    int64_t killed = 0;
    struct list *next;
    if (!kill_parse(l, &k)) return;
    for (struct list *at = l->n->clients.all.next; at != &l->n->clients.all; at = next) {
        next = at->next;
        struct client *c = LIST_OF(at, struct client, link);
        if (!kill_matches(l, &k, c)) continue;
        killed++;
        if (c == l->c) {
            c->closing = true;
            continue;
        }
        client_disconnect(c, false);
    }
    if (l->a->count > 3)
        reply_i64(l->out, killed);
    else if (killed)
        reply_ok(l->out);
    else
        reply_error(l->out, "ERR No such client");
}

static void on_off(struct local_context *l, bool *flag)
{
    if (!arg_is(l, 2, "on") && !arg_is(l, 2, "off")) {
        reply_error(l->out, ERR_SYNTAX);
        return;
    }
    *flag = arg_is(l, 2, "on");
    reply_ok(l->out);
}

static void local_client_no_evict(struct local_context *l)
{
    on_off(l, &l->c->no_evict);
}

static void local_client_no_touch(struct local_context *l)
{
    on_off(l, &l->c->no_touch);
}

static void local_client_reply(struct local_context *l)
{
    struct client *c = l->c;
    if (arg_is(l, 2, "on")) {
        c->reply_mode = CLIENT_REPLY_ON;
        reply_ok(l->out);
    } else if (arg_is(l, 2, "off")) {
        c->reply_mode = CLIENT_REPLY_OFF;
    } else if (arg_is(l, 2, "skip")) {
        if (c->reply_mode == CLIENT_REPLY_ON) c->reply_mode = CLIENT_REPLY_SKIP_NEXT;
    } else {
        reply_error(l->out, ERR_SYNTAX);
    }
}

const struct local_handler client_handlers[] = {
    {"client|getname", local_client_getname},   {"client|id", local_client_id},
    {"client|info", local_client_info},         {"client|kill", local_client_kill},
    {"client|list", local_client_list},         {"client|no-evict", local_client_no_evict},
    {"client|no-touch", local_client_no_touch}, {"client|pause", local_client_pause},
    {"client|reply", local_client_reply},       {"client|setinfo", local_client_setinfo},
    {"client|setname", local_client_setname},   {"client|unblock", local_client_unblock},
    {"client|unpause", local_client_unpause},   {0},
};
