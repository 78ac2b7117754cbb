/* CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO. */
#include "node/frontend/client_bus.h"

#define PREFIXES_MAX 4096 /* bytes per client; every written key is matched against them */
#define ERR_NO_TARGET                                                                              \
    "ERR The client ID you want redirect to does not exist, or belongs to another user"
#define INVALID(...)     (reply_errorf(l->out, __VA_ARGS__), false)
#define REFUSE(why, ...) (reply_failf(l->out, why, __VA_ARGS__), false)

#define ERR_STANDBY                                                                                \
    "ERR this cluster is not the primary, so it sends no invalidations; connect to the primary, "  \
    "or turn client-side caching off"

static bool add_prefix(struct local_context *l, struct tracker *t, struct bytes prefix)
{
    if (t->prefixes.size + prefix.size > PREFIXES_MAX)
        return REFUSE(FAILURE_LIMIT,
                      "the tracking prefixes of a client may have at most %u bytes in total",
                      PREFIXES_MAX);
    for (struct reader r = reader_of(buf_bytes(&t->prefixes)); reader_remaining(&r);) {
        struct bytes other = reader_blob(&r);
        size_t both = other.size < prefix.size ? other.size : prefix.size;
        if (bytes_equal(other, prefix)) return true;
        if (!bytes_equal(bytes_of(other.data, both), bytes_of(prefix.data, both))) continue;
        bool had =
            l->c->tracker && (size_t)(r.at - t->prefixes.data) <= l->c->tracker->prefixes.size;
        /* in the same order as in Redis */
        struct bytes first = had ? prefix : other, second = had ? other : prefix;
        return INVALID("ERR Prefix '%.*s' overlaps with '%.*s': keep only the shorter one",
                       (int)first.size, first.data, (int)second.size, second.data);
    }
    buf_blob(&t->prefixes, prefix);
    return true;
}

static bool set_redirect(struct local_context *l, struct tracker *t, struct bytes text)
{
    int64_t id;
    if (t->redirect) return INVALID("ERR A client can only redirect to a single other client");
    if (!bytes_to_i64(text, &id)) return INVALID(ERR_NOT_INTEGER);
    t->redirect = (uint64_t)id;
    return id > 0 || INVALID(ERR_NO_TARGET);
}

/* Invalidations do not name a database, so BCAST is allowed only for a user that may access all
 * databases. */
static bool has_all_databases(const struct user *u)
{
    for (uint32_t i = 0; i < u->selectors; i++)
        if (u->selector[i].databases != UINT64_MAX) return false;
    return true;
}

static bool parse(struct local_context *l, struct tracker *t)
{
    const struct tracker *previous = l->c->tracker;
    if (node_is_copy(l->n, &(uint32_t){0})) return reply_error(l->out, ERR_STANDBY), false;
    if (previous) t->prefixes = buf_copy(buf_bytes(&previous->prefixes));
    for (uint32_t i = 3; i < l->a->count; i++) {
        bool more = i + 1 < l->a->count, good = true;
        if (arg_is(l, i, "bcast"))
            t->bcast = true;
        else if (arg_is(l, i, "optin"))
            t->optin = true;
        else if (arg_is(l, i, "optout"))
            t->optout = true;
        else if (arg_is(l, i, "noloop"))
            t->noloop = true;
        else if (more && arg_is(l, i, "prefix"))
            good = add_prefix(l, t, l->a->v[++i]);
        else if (more && arg_is(l, i, "redirect"))
            good = set_redirect(l, t, l->a->v[++i]);
        else
            good = INVALID(ERR_SYNTAX);
        if (!good) return false;
    }
    if (previous && (previous->bcast != t->bcast || (previous->optin && t->optout) ||
                     (previous->optout && t->optin)))
        return INVALID("ERR cannot switch the tracking mode while tracking is on; send CLIENT "
                       "TRACKING OFF first");
    if (t->bcast + t->optin + t->optout > 1)
        return INVALID("ERR CLIENT TRACKING accepts only one of BCAST, OPTIN and OPTOUT");
    if (t->prefixes.size && !t->bcast)
        return INVALID("ERR PREFIX option requires BCAST mode to be enabled");
    if (t->bcast && !has_all_databases(l->c->user))
        return REFUSE(FAILURE_NOPERM,
                      "BCAST reports keys of all databases, so it needs a user with access "
                      "to all databases");
    return !t->bcast || t->prefixes.size || add_prefix(l, t, BYTES(""));
}

/* The reply cannot wait for the other nodes. The client is instead told to discard its cache once
 * they know that this node needs invalidations (tracking_end_iteration). */
static void turn_on_in_multi(struct local_context *l, struct tracker *options)
{
    options->seq = l->c->replies.seq + l->c->replies.count;
    tracking_begin(l->c, options);
    l->c->pushes_after = options->seq + 1;
    reply_ok(l->out);
}

/* Turns tracking on. The reply is sent once all reachable nodes know that this node needs
 * invalidations. `r` is the command's request, or NULL if it has none yet. */
static void turn_on(struct local_context *l, struct tracker *options, struct request *r)
{
    if (!r && !local_may_wait(l)) return turn_on_in_multi(l, options);
    if (r)
        pubsub_finish_after_sync(r);
    else
        r = pubsub_reply_after_sync(l->c, l->cmd);
    options->seq = r->seq;
    tracking_begin(l->c, options);
    l->c->pushes_after = r->seq + 1;
    reply_ok(&(struct reply){&r->reply, r->caller.version});
}

/* Looks for the REDIRECT target. The arguments are its id:8 and the name of the caller's user. */
static bool find_target(struct local_context *l, uint16_t from, struct client_result *result)
{
    struct reader id = reader_of(l->a->v[0]);
    struct client *c = client_by_id(l->n, reader_u64(&id));
    result->count = c && bytes_equal(l->a->v[1], bytes_str(c->user->name));
    if (result->count && from != l->n->identity.node)
        map_put(&l->n->frontend.client_bus->listeners, c->id, c);
    return true;
}

/* The options are parsed again, because the user's permissions may have changed meanwhile. */
static bool on_target_found(struct local_context *l, const struct client_result *sum,
                            struct request *r)
{
    struct tracker options = {.redirect_node = sum->node == l->n->identity.node ? 0 : sum->node};
    if (!sum->count) return reply_error(l->out, ERR_NO_TARGET), true;
    if (!parse(l, &options)) return buf_deinit(&options.prefixes), true;
    turn_on(l, &options, r);
    return false;
}

const struct client_call_type client_call_redirect = {CLIENT_CALL_REDIRECT, 2, false, find_target,
                                                      on_target_found};

static void tracking(struct local_context *l)
{
    struct tracker options = {0};
    if (arg_is(l, 2, "off")) return tracking_end(l->c), reply_ok(l->out);
    if (!arg_is(l, 2, "on")) return reply_error(l->out, ERR_SYNTAX);
    if (!parse(l, &options)) return buf_deinit(&options.prefixes);
    if (!options.redirect) return turn_on(l, &options, NULL);
    if (!local_may_wait(l) && !client_by_id(l->n, options.redirect)) {
        reply_error(l->out, "ERR The client ID you want redirect to does not exist on this node; "
                            "to redirect to another node, send CLIENT TRACKING outside MULTI");
        return buf_deinit(&options.prefixes);
    }
    struct buf id = {0};
    buf_u64(&id, options.redirect);
    struct bytes args[] = {buf_bytes(&id), bytes_str(l->c->user->name)};
    client_bus_call(l, &client_call_redirect, &(struct cmd_args){args, 2});
    buf_deinit(&id), buf_deinit(&options.prefixes);
}

static void caching(struct local_context *l)
{
    struct tracker *t = l->c->tracker;
    bool yes = arg_is(l, 2, "yes");
    if (!t)
        return reply_error(
            l->out, "ERR CLIENT CACHING can be called only when the client is in tracking mode");
    if (!yes && !arg_is(l, 2, "no")) return reply_error(l->out, ERR_SYNTAX);
    if (yes ? !t->optin : !t->optout)
        return reply_error(l->out, "ERR CLIENT CACHING YES is valid only in OPTIN mode, and CLIENT "
                                   "CACHING NO only in OPTOUT mode");
    t->caching = true;
    reply_ok(l->out);
}

static void getredir(struct local_context *l)
{
    reply_i64(l->out, l->c->tracker ? (int64_t)l->c->tracker->redirect : -1);
}

static void info(struct local_context *l)
{
    const struct tracker *t = l->c->tracker ? l->c->tracker : &(struct tracker){0};
    const char *word[] = {t->client ? "on" : "off",
                          "bcast",
                          "optin",
                          "optout",
                          t->optin ? "caching-yes" : "caching-no",
                          "noloop",
                          "broken_redirect"};
    const bool is[] = {true,       t->bcast,  t->optin,          t->optout,
                       t->caching, t->noloop, t->redirect_broken};
    size_t flags = 0, prefixes = 0;
    for (size_t i = 0; i < sizeof is; i++) flags += is[i];
    reply_map(l->out, 3);
    reply_bulk_str(l->out, "flags"), reply_set(l->out, flags);
    for (size_t i = 0; i < sizeof is; i++)
        if (is[i]) reply_bulk_str(l->out, word[i]);
    reply_bulk_str(l->out, "redirect"), getredir(l);
    reply_bulk_str(l->out, "prefixes");
    size_t before = l->out->out->size;
    for (struct reader r = reader_of(buf_bytes(&t->prefixes)); reader_remaining(&r); prefixes++)
        reply_bulk(l->out, reader_blob(&r));
    size_t head = l->out->out->size;
    reply_array(l->out, prefixes);
    reply_move_header(l->out, head, before);
}

const struct local_handler tracking_handlers[] = {
    {"client|tracking", tracking},
    {"client|caching", caching},
    {"client|getredir", getredir},
    {"client|trackinginfo", info},
    {0},
};
