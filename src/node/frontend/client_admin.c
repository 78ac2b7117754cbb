/* The CLIENT subcommands that describe, configure, pause and close connections. Those that concern
 * other connections run on all nodes (client_bus.h). */
#include "node/frontend/client_bus.h"
#include "node/router/order_waiver.h"
#include "node/frontend/client_filter.h"

#define LABEL_BYTES_MAX 4096u /* of a connection's name, library name or library version */

/* ---- the caller's own connection ---- */

static void local_client_id(struct local_context *l)
{
    reply_i64(l->out, (int64_t)l->c->id);
}

static void local_client_getname(struct local_context *l)
{
    if (l->c->labels.name.size)
        reply_bulk(l->out, buf_bytes(&l->c->labels.name));
    else
        reply_nil(l->out);
}

/* CLIENT LIST separates its fields by spaces, so a label may contain only visible characters.
 * Returns false after writing an error that starts with `what`. */
static bool set_label(struct buf *label, const char *what, struct bytes value, struct reply *out)
{
    if (value.size > LABEL_BYTES_MAX) {
        reply_failf(out, FAILURE_LIMIT, "%s cannot be longer than %u bytes", what, LABEL_BYTES_MAX);
        return false;
    }
    for (size_t i = 0; i < value.size; i++)
        if (value.data[i] < '!' || value.data[i] > '~') {
            reply_errorf(out, "ERR %s cannot contain spaces, newlines or special characters.",
                         what);
            return false;
        }
    buf_deinit(label);
    *label = buf_copy(value);
    return true;
}

bool client_set_name(struct client *c, struct bytes name, struct reply *out)
{
    return set_label(&c->labels.name, "Client names", name, out);
}

static void local_client_setname(struct local_context *l)
{
    if (client_set_name(l->c, l->a->v[2], l->out)) reply_ok(l->out);
}

static void local_client_setinfo(struct local_context *l)
{
    struct client_labels *labels = &l->c->labels;
    bool name = arg_is(l, 2, "lib-name");
    if (!name && !arg_is(l, 2, "lib-ver"))
        reply_errorf(l->out, "ERR Unrecognized option '%.*s'",
                     (int)(l->a->v[2].size < 64 ? l->a->v[2].size : 64),
                     (const char *)l->a->v[2].data);
    else if (set_label(name ? &labels->lib_name : &labels->lib_version,
                       name ? "lib-name" : "lib-ver", l->a->v[3], l->out))
        reply_ok(l->out);
}

/* As in Valkey, unknown capabilities are ignored. */
static void local_client_capa(struct local_context *l)
{
    for (uint32_t i = 2; i < l->a->count; i++) {
        l->c->labels.follows_redirects |= arg_is(l, i, "redirect");
        l->c->labels.wants_cluster |= arg_is(l, i, "cluster");
    }
    reply_ok(l->out);
}

static void local_client_info(struct local_context *l)
{
    SCOPED_BUF text = {0};
    client_put_info(l->c, &text);
    reply_verbatim(l->out, buf_bytes(&text));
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

static void local_client_ordered_pipelines(struct local_context *l)
{
    if (!arg_is(l, 2, "yes") && !arg_is(l, 2, "no")) return reply_error(l->out, ERR_SYNTAX);
    l->c->own_waiver = arg_is(l, 2, "yes") ? CALLER_ORDER_KEPT : CALLER_ORDER_WAIVED;
    client_update_order(l->c);
    reply_ok(l->out);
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

/* ---- the connections of all nodes ---- */

static bool list_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    (void)from;
    struct client_filter filter;
    bool valid = client_filter_parse(l, false, &filter);
    const struct list *all = &l->n->clients.all;
    for (struct list *at = all->next; valid && at != all && !result->failure; at = at->next) {
        struct client *c = LIST_OF(at, struct client, link);
        if (client_filter_matches(&filter, c, l->c)) client_put_info(c, &result->text);
        if (result->text.size > CLIENT_CALL_TEXT_MAX) result->failure = CLIENT_CALL_TOO_LARGE;
    }
    client_filter_deinit(&filter);
    return valid;
}

static bool list_reply(struct local_context *l, const struct client_result *sum, struct request *r)
{
    (void)r;
    if (sum->failure == CLIENT_CALL_TOO_LARGE)
        reply_failf(l->out, FAILURE_LIMIT,
                    "the reply would be larger than %u MiB; select fewer clients with a "
                    "filter such as LADDR",
                    CLIENT_CALL_TEXT_MAX >> 20);
    else if (sum->failure)
        reply_failf(l->out, FAILURE_TRYAGAIN,
                    "a node lacks the memory or the bandwidth for this list of "
                    "clients now; retry, or select fewer clients with a filter");
    else
        reply_verbatim(l->out, buf_bytes(&sum->text));
    return true;
}

static bool kill_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    (void)from;
    struct client_filter filter;
    bool valid = client_filter_parse(l, true, &filter);
    const struct list *all = &l->n->clients.all;
    for (struct list *at = all->next, *next; valid && at != all; at = next) {
        struct client *c = LIST_OF(at, struct client, link);
        next = at->next;
        if (!client_filter_matches(&filter, c, l->c)) continue;
        result->count++;
        if (c == l->c)
            c->closing = true;
        else
            client_disconnect(c, false);
    }
    client_filter_deinit(&filter);
    return valid;
}

/* Replies UNKNOWN and returns true unless `node` is 0. */
static bool reply_unconfirmed(struct local_context *l, uint16_t node)
{
    if (!node) return false;
    reply_failf(l->out, FAILURE_UNKNOWN,
                "node %u did not confirm the command; the nodes that replied have applied "
                "it. Repeat it when `synod status` shows that node as up",
                node);
    return true;
}

/* A node that was never sent the call closes no connection, so the count is still true. */
static bool kill_reply(struct local_context *l, const struct client_result *sum, struct request *r)
{
    (void)r;
    bool by_address = l->a->count == 3;
    if (by_address && sum->count) {
        reply_ok(l->out);
        return true;
    }
    if (reply_unconfirmed(l, sum->unanswered)) return true;
    if (!by_address)
        reply_i64(l->out, (int64_t)sum->count);
    else if (sum->unawaited)
        reply_failf(l->out, FAILURE_UNKNOWN,
                    "this node has no such client, and a transaction cannot wait "
                    "for the other nodes; send the command outside MULTI");
    else
        reply_error(l->out, "ERR No such client");
    return true;
}

static bool unblock_reply(struct local_context *l, const struct client_result *sum,
                          struct request *r)
{
    (void)r;
    if (sum->count || !reply_unconfirmed(l, sum->unanswered))
        reply_i64(l->out, (int64_t)sum->count);
    return true;
}

/* OK promises that the clients of every node are paused, or resumed. */
static bool pause_reply(struct local_context *l, const struct client_result *sum, struct request *r)
{
    (void)r;
    if (!reply_unconfirmed(l, sum->unanswered ? sum->unanswered : sum->unreached)) reply_ok(l->out);
    return true;
}

/* CLIENT UNBLOCK id [TIMEOUT|ERROR] */
static bool unblock_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    (void)from;
    int64_t id;
    bool error = arg_is(l, 3, "error");
    if (!bytes_to_i64(l->a->v[2], &id)) {
        reply_error(l->out, ERR_NOT_INTEGER);
        return false;
    }
    if (l->a->count > 4 || (l->a->count == 4 && !error && !arg_is(l, 3, "timeout"))) {
        reply_error(l->out, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
        return false;
    }
    struct client *c = client_by_id(l->n, (uint64_t)id);
    const char *text = error ? "UNBLOCKED client unblocked via CLIENT UNBLOCK" : NULL;
    result->count = c && blocked_unblock(c, text);
    return true;
}

/* CLIENT PAUSE ms [WRITE|ALL] */
static bool pause_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    (void)from;
    (void)result;
    struct node *n = l->n;
    int64_t ms;
    bool writes = arg_is(l, 3, "write");
    if (!bytes_to_i64(l->a->v[2], &ms)) {
        reply_error(l->out, "ERR timeout is not an integer or out of range");
        return false;
    }
    if (ms < 0 || ms > INT64_MAX / (int64_t)MS / 2) {
        reply_error(l->out, "ERR timeout is negative or out of range");
        return false;
    }
    if (l->a->count > 4 || (l->a->count == 4 && !writes && !arg_is(l, 3, "all"))) {
        reply_error(l->out, ERR_SYNTAX);
        return false;
    }
    uint64_t until = n->now + (uint64_t)ms * MS;
    bool on = n->now < n->clients.pause_until;
    n->clients.pause_all = !writes || (on && n->clients.pause_all);
    if (!on || until > n->clients.pause_until) n->clients.pause_until = until;
    return true;
}

static bool unpause_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    (void)from;
    (void)result;
    l->n->clients.pause_until = 0;
    return true;
}

const struct client_call_type client_call_list = {CLIENT_CALL_LIST, 2, true, list_run, list_reply};
const struct client_call_type client_call_kill = {CLIENT_CALL_KILL, 3, true, kill_run, kill_reply};
const struct client_call_type client_call_unblock = {CLIENT_CALL_UNBLOCK, 3, false, unblock_run,
                                                     unblock_reply};
const struct client_call_type client_call_pause = {CLIENT_CALL_PAUSE, 3, true, pause_run,
                                                   pause_reply};
const struct client_call_type client_call_unpause = {CLIENT_CALL_UNPAUSE, 2, true, unpause_run,
                                                     pause_reply};

static void local_client_list(struct local_context *l)
{
    client_bus_call(l, &client_call_list, l->a);
}

static void local_client_kill(struct local_context *l)
{
    client_bus_call(l, &client_call_kill, l->a);
}

static void local_client_unblock(struct local_context *l)
{
    client_bus_call(l, &client_call_unblock, l->a);
}

static void local_client_pause(struct local_context *l)
{
    client_bus_call(l, &client_call_pause, l->a);
}

static void local_client_unpause(struct local_context *l)
{
    client_bus_call(l, &client_call_unpause, l->a);
}

const struct local_handler client_handlers[] = {
    {"client|capa", local_client_capa},
    {"client|getname", local_client_getname},
    {"client|id", local_client_id},
    {"client|info", local_client_info},
    {"client|kill", local_client_kill},
    {"client|list", local_client_list},
    {"client|no-evict", local_client_no_evict},
    {"client|no-touch", local_client_no_touch},
    {"client|ordered-pipelines", local_client_ordered_pipelines},
    {"client|pause", local_client_pause},
    {"client|reply", local_client_reply},
    {"client|setinfo", local_client_setinfo},
    {"client|setname", local_client_setname},
    {"client|unblock", local_client_unblock},
    {"client|unpause", local_client_unpause},
    {0},
};
