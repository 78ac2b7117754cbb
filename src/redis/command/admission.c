#include "redis/command/admission.h"
#include "redis/internal/participant.h"
#include "redis/command/scan_txn.h"
#include "redis/acl/users.h"
#include "redis/command/blocking.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "redis/command/unsupported.h"

#define INVALID(...)     (reply_errorf(out, __VA_ARGS__), false)
#define REFUSE(why, ...) (reply_failf(out, why, __VA_ARGS__), false)

/* The event loop registers and removes all keys of a blocked client in one step. */
#define BLOCKING_KEYS_MAX 10000u

static bool check_acl(const struct admission *g, const struct command *c, const struct cmd_args *a,
                      struct reply *out)
{
    struct denial d = user_check_command(g->user, c, a, g->db);
    const struct users *all = g->user->owner;
    SCOPED_BUF text = {0};
    if (!d.kind && g->source == ADMISSION_SCRIPT && g->user->audit && all->on_script_call &&
        !g->is_guess)
        all->on_script_call(all->ctx, g->user, c, a, g->db);
    if (!d.kind && !g->user->audit) user_cache_add(g->user, c, a, g->db);
    if (!d.kind) return true;
    if (all->on_denied && !g->is_guess)
        all->on_denied(all->ctx, g->user, &d,
                       g->source == ADMISSION_SCRIPT   ? "lua"
                       : g->source == ADMISSION_CLIENT ? "toplevel"
                                                       : "multi");
    denial_explain(g->user, &d, &text);
    if (g->source == ADMISSION_SCRIPT)
        return REFUSE(FAILURE_SCRIPT_NOPERM, "ACL failure in script: %.*s", (int)text.size,
                      text.data);
    return REFUSE(FAILURE_NOPERM, "%.*s", (int)text.size, text.data);
}

/* Returns true for EVAL, FCALL and their variants, SCRIPT LOAD, FUNCTION LOAD and FUNCTION
 * RESTORE. */
static bool uses_lua(const struct command *c)
{
    return c->flags & CMD_SCRIPT || (c->flags & CMD_DENYOOM && strcmp(c->group, "scripting") == 0);
}

/* Libraries have a separate password for sentinels, and send none by default. */
static const char *auth_hint(const struct command *c)
{
    return c->parent && strcmp(c->parent, "sentinel") == 0
               ? " Sentinels have the same users as the data; set the library's sentinel password "
                 "too."
               : "";
}

/* Runs the checks that apply to commands from every source. */
static bool check_common(const struct admission *g, const struct command *c,
                         const struct cmd_args *a, struct reply *out)
{
    if (!c || (c->flags & CMD_INTERNAL && g->source != ADMISSION_PEER)) {
        command_unknown(a, out);
        return false;
    }
    if (!command_check_arity(c, a, out)) return false;
    if (g->unauthenticated && !(c->flags & CMD_NOAUTH))
        return REFUSE(FAILURE_NOAUTH, "Authentication required.%s", auth_hint(c));
    if (g->scripting_disabled && uses_lua(c))
        return reply_fail(out, FAILURE_SCRIPTING_DISABLED), false;
    if (g->unjoined && (!(c->flags & CMD_LOCAL) || c->flags & (CMD_NEEDS_CLUSTER | CMD_ADMIN)))
        return reply_fail(out, FAILURE_NOT_JOINED), false;
    if (g->awaits_upgrade && !(c->flags & CMD_LOADING))
        return REFUSE(FAILURE_LOADING,
                      "the cluster's data is being upgraded from version %u; this needs a majority "
                      "of the nodes to run this node's release",
                      g->cluster_version);
    if (g->subscribed && !(c->flags & CMD_SUBSCRIBED_OK))
        return INVALID("ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / "
                       "QUIT / RESET are allowed in this context",
                       c->name);
    if (c->cluster_version > g->cluster_version)
        return REFUSE(FAILURE_UNAVAILABLE,
                      "'%s' is available once all nodes are upgraded: it needs cluster version "
                      "%u, and the cluster is at version %u until `synod upgrade finish`",
                      c->name, c->cluster_version, g->cluster_version);
    if (!g->user || user_cache_allows(g->user, c, a, g->db)) return true;
    return check_acl(g, c, a, out);
}

bool admission_runs_when_queued(const struct command *c)
{
    return c->kind == CMD_IS_SCRIPT_LOAD || c->kind == CMD_IS_SCRIPT_EXISTS;
}

bool admission_runs_after_commit(const struct command *c)
{
    return command_has(c, CMD_AFTER_COMMIT) || (c->flags & CMD_SYSTEM && c->flags & CMD_LIBRARY);
}

bool admission_allows_in_multi(const struct command *c)
{
    if (admission_runs_after_commit(c)) return true;
    if (c->flags & CMD_LOCAL) return !(c->flags & CMD_NOMULTI);
    return multi_accepts(c) || scan_txn_accepts(c) || admission_runs_when_queued(c);
}

bool admission_allows_in_script(const struct command *c)
{
    if (c->flags & CMD_LOCAL) return c->flags & CMD_SCRIPT_OK || strcmp(c->name, "help") == 0;
    return scan_txn_accepts(c) || (multi_accepts(c) && !(c->flags & CMD_NOSCRIPT));
}

/* Returns true if the command is allowed inside a transaction. A local command is allowed only if
 * it replies at once. A delayed reply would be sent in addition to that of EXEC, and the client
 * would match all later replies to the wrong commands. */
static bool may_queue(const struct command *c, struct reply *out)
{
    bool local = c->flags & CMD_LOCAL;
    if (local ? !(c->flags & CMD_NOMULTI) : multi_accepts(c)) return true;
    if (local || c->flags & CMD_SYSTEM)
        return INVALID("ERR Command not allowed inside a transaction");
    return INVALID("ERR '%s' is not allowed inside a transaction, because it has no key; send it "
                   "outside the transaction",
                   c->name);
}

static void count_item(void *count, const struct blocking_item *item)
{
    (void)item;
    ++*(uint32_t *)count;
}

static bool may_block(const struct command *c, const struct cmd_args *a, struct reply *out)
{
    uint64_t timeout_ms;
    uint32_t keys = 0;
    if (a->count <= BLOCKING_KEYS_MAX || !blocking_timeout(c, a, &timeout_ms)) return true;
    blocking_items(c, a, count_item, &keys);
    return keys <= BLOCKING_KEYS_MAX ||
           REFUSE(FAILURE_LIMIT,
                  "'%s' can wait for at most %u keys; divide them among several connections",
                  c->name, BLOCKING_KEYS_MAX);
}

static bool check_source(const struct admission *g, const struct command *c,
                         const struct command *inner, struct reply *out)
{
    switch (g->source) {
    case ADMISSION_MULTI:
        return inner->kind == CMD_IS_EXEC || scan_txn_accepts(c) || admission_runs_when_queued(c) ||
               admission_runs_after_commit(c) || may_queue(c, out);
    case ADMISSION_BEGIN: /* no key space scans, because all writers would wait for one client */
        if (c->flags & CMD_NOBEGIN && inner->kind != CMD_IS_COMMIT)
            return INVALID("ERR %s is not allowed between BEGIN and COMMIT", c->name);
        if (c->flags & CMD_LOCAL) return true;
        if (!may_queue(c, out)) return false;
        if (g->read_only && c->flags & CMD_WRITE)
            return INVALID(
                "ERR '%s' is a write command, but the transaction was started with BEGIN READ ONLY",
                c->name);
        return true;
    case ADMISSION_PEER:
        return c->fn || c->kind == CMD_IS_WAIT ||
               INVALID(
                   "ERR '%s' cannot be forwarded between nodes, because it does not run in a group",
                   c->name);
    default: return true;
    }
}

/* Checks a command that a script calls. The errors are those of Redis. */
static bool check_script_call(const struct admission *g, const struct command *c,
                              const struct cmd_args *a, struct reply *out)
{
    if (!c && unsupported_request_reason(a))
        return INVALID("ERR Unknown Redis command called from script: %s",
                       unsupported_request_reason(a));
    if (!c || c->flags & CMD_INTERNAL)
        return INVALID("ERR Unknown Redis command called from script");
    if (!command_arity_fits(c, a))
        return INVALID("ERR Wrong number of args calling Redis command from script");
    if (!admission_allows_in_script(c))
        return INVALID("ERR This Redis command is not allowed from script");
    if (g->read_only && c->flags & (CMD_WRITE | CMD_PUBLISH))
        return INVALID("ERR Write commands are not allowed from read-only scripts.");
    return true;
}

static bool may_trace(const struct command *c, struct reply *out)
{
    if (c->kind == CMD_IS_EXEC || (multi_accepts(c) && c->first)) return true;
    return INVALID("ERR TRACE supports only EXEC and commands that name their keys; this command "
                   "has no keys or runs on all groups");
}

static bool may_have_token(const struct admission *g, struct cmd_args token,
                           const struct command *c, const struct cmd_args *a, struct reply *out)
{
    struct token_lifetime lifetime;
    if (token.v[0].size == 0 || token.v[0].size > IDEMPOTENCY_TOKEN_MAX)
        return REFUSE(FAILURE_LIMIT, "an IDEMPOTENT token must be 1 to %u bytes long",
                      IDEMPOTENCY_TOKEN_MAX);
    if (!idempotency_parse_lifetime(token, &lifetime))
        return INVALID("ERR IDEMPOTENT needs %d to %d milliseconds after PX, or a Unix time in "
                       "milliseconds after PXAT",
                       IDEMPOTENCY_TTL_MS_MIN, IDEMPOTENCY_TTL_MS);
    if (c->kind == CMD_IS_EXEC || c->kind == CMD_IS_COMMIT) return true;
    if (g->source == ADMISSION_MULTI)
        return INVALID("ERR IDEMPOTENT is not allowed for a queued command; put the token on the "
                       "whole transaction with IDEMPOTENT token EXEC");
    if (!multi_accepts(c) || !c->first)
        return INVALID("ERR IDEMPOTENT supports only EXEC, COMMIT and commands on keys, not '%s'",
                       c->name);
    if (c->flags & CMD_SCRIPT && bytes_equal(a->v[2], BYTES("0")))
        return INVALID(
            "ERR a script run with IDEMPOTENT must declare at least one key, because its "
            "reply is stored in that key's slot");
    return true;
}

bool admission_check(const struct admission *g, const struct command *c, const struct cmd_args *a,
                     struct reply *out)
{
    struct cmd_args rest;
    if (g->source == ADMISSION_SCRIPT && !check_script_call(g, c, a, out)) return false;
    if (!check_common(g, c, a, out)) return false;
    const struct command *inner = command_unwrap(c, a, &rest);
    if (c->blocks_on && g->source == ADMISSION_CLIENT && !may_block(c, a, out)) return false;
    if (rest.v == a->v) return check_source(g, c, c, out);
    if (!check_common(g, inner, &rest, out) || !check_source(g, c, inner, out)) return false;
    if (c->kind == CMD_IS_IDEMPOTENT && !may_block(inner, &rest, out)) return false;
    return c->kind == CMD_IS_TRACE
               ? may_trace(inner, out)
               : may_have_token(g, idempotency_token_args(a, 1), inner, &rest, out);
}
