#include "redis/command/admission.h"
#include "redis/internal/participant.h"
#include "redis/command/scan_txn.h"
#include "redis/acl/users.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"

#define REFUSE(...) (reply_errorf(out, __VA_ARGS__), false)

static bool has_rights(const struct gate *g, const struct command *c, const struct cmd_args *a,
                       struct reply *out)
{
    struct denial d = user_judge(g->user, c, a, g->db);
    const struct users *all = g->user->among;
    struct buf text = {0};
    if (!d.kind && g->way == GATE_SCRIPT && g->user->audit && all->called)
        all->called(all->ctx, g->user, c, a, g->db);
    if (!d.kind && !g->user->audit) user_note_pass(g->user, c, a, g->db);
    if (!d.kind) return true;
    if (all->denied)
        all->denied(all->ctx, g->user, &d,
                    g->way == GATE_SCRIPT   ? "lua"
                    : g->way == GATE_CLIENT ? "toplevel"
                                            : "multi");
    denial_explain(g->user, &d, &text);
    reply_errorf(out, "NOPERM %.*s", (int)text.size, text.data);
    buf_deinit(&text);
    return false;
}

/* EVAL and its kin, SCRIPT LOAD, FUNCTION LOAD and FUNCTION RESTORE. */
static bool uses_lua(const struct command *c)
{
    return c->flags & CMD_SCRIPT || (c->flags & CMD_DENYOOM && strcmp(c->group, "scripting") == 0);
}

/* What holds whichever way it comes. */
static bool may_ask(const struct gate *g, const struct command *c, const struct cmd_args *a,
                    struct reply *out)
{
    if (!c || (c->flags & CMD_INTERNAL && g->way != GATE_PEER))
        return command_unknown(a, out), false;
    if (!command_check_arity(c, a, out)) return false;
    if (g->stranger && !(c->flags & CMD_NOAUTH)) return REFUSE("NOAUTH Authentication required.");
    if (g->scripting_disabled && uses_lua(c)) return REFUSE(SCRIPT_DISABLED);
    if (g->unjoined && (!(c->flags & CMD_LOCAL) || c->flags & (CMD_JOINED | CMD_ADMIN)))
        return REFUSE(TEXT_NOT_JOINED);
    if (g->listens && !(c->flags & CMD_LISTENING))
        return REFUSE("ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / "
                      "QUIT / RESET are allowed in this context",
                      c->name);
    if (c->level > g->level)
        return REFUSE("ERR '%s' is there once all nodes are upgraded: it needs level %u, and the "
                      "cluster is at %u (INFO server)",
                      c->name, c->level, g->level);
    if (!g->user || user_passes(g->user, c, a, g->db)) return true;
    if (!g->level && !(c->flags & CMD_NOAUTH))
        return REFUSE("NOPERM a user with limited rights is served once all nodes are upgraded: "
                      "older ones would not heed them");
    return has_rights(g, c, a, out);
}

/* What the node answers itself it must answer at once: a reply that comes later would stand beside
 * EXEC's, and all later ones go to the wrong requests. */
static bool may_queue(const struct command *c, struct reply *out)
{
    bool local = c->flags & CMD_LOCAL;
    if (local ? !(c->flags & CMD_NOMULTI) : multi_takes(c)) return true;
    if (local || c->flags & CMD_SYSTEM)
        return REFUSE("ERR Command not allowed inside a transaction");
    return REFUSE("ERR '%s' has no key: it is not allowed inside a transaction in this version",
                  c->name);
}

/* Not between BEGIN and COMMIT: all writers would wait for a client. */
static bool may_walk(const struct gate *g, const struct command *c)
{
    return walk_takes(c) && g->level >= TXN_WIDE_LEVEL;
}

static bool may_go(const struct gate *g, const struct command *c, const struct command *inner,
                   struct reply *out)
{
    switch (g->way) {
    case GATE_MULTI: return inner->kind == CMD_IS_EXEC || may_walk(g, c) || may_queue(c, out);
    case GATE_BEGIN:
        if (c->flags & CMD_NOBEGIN && inner->kind != CMD_IS_COMMIT)
            return REFUSE("ERR %s is not allowed between BEGIN and COMMIT", c->name);
        if (c->flags & CMD_LOCAL) return true;
        if (!may_queue(c, out)) return false;
        if (g->read_only && c->flags & CMD_WRITE)
            return REFUSE("ERR '%s' writes, and the transaction was begun READ ONLY", c->name);
        return true;
    case GATE_PEER:
        return c->fn || c->kind == CMD_IS_WAIT || REFUSE("ERR '%s' is not for a group", c->name);
    default: return true;
    }
}

/* In the words that Redis has for scripts. */
static bool may_call(const struct gate *g, const struct command *c, const struct cmd_args *a,
                     struct reply *out)
{
    if (!c || c->flags & CMD_INTERNAL)
        return REFUSE("ERR Unknown Redis command called from script");
    if (!command_arity_fits(c, a))
        return REFUSE("ERR Wrong number of args calling Redis command from script");
    if (!(c->flags & CMD_SCRIPTED) && !may_walk(g, c) &&
        (!multi_takes(c) || c->flags & CMD_NOSCRIPT))
        return REFUSE("ERR This Redis command is not allowed from script");
    if (g->read_only && c->flags & (CMD_WRITE | CMD_PUBLISH))
        return REFUSE("ERR Write commands are not allowed from read-only scripts.");
    return true;
}

static bool may_trace(const struct command *c, struct reply *out)
{
    if (c->kind == CMD_IS_EXEC || (multi_takes(c) && c->first)) return true;
    return REFUSE(
        "ERR TRACE follows one command on keys; this one has none, or concerns all groups");
}

static bool may_have_token(const struct gate *g, struct bytes token, const struct command *c,
                           const struct cmd_args *a, struct reply *out)
{
    if (token.size == 0 || token.size > ONCE_TOKEN_MAX)
        return REFUSE("ERR a token has 1 to %u bytes", ONCE_TOKEN_MAX);
    if (c->kind == CMD_IS_EXEC || c->kind == CMD_IS_COMMIT) return true;
    if (g->way == GATE_MULTI)
        return REFUSE("ERR inside MULTI only EXEC has a token: IDEMPOTENT token EXEC");
    if (!multi_takes(c) || !c->first)
        return REFUSE("ERR IDEMPOTENT is for EXEC, COMMIT and commands on keys, not for '%s'",
                      c->name);
    if (c->flags & CMD_SCRIPT && bytes_equal(a->v[2], BYTES("0")))
        return REFUSE("ERR a script with a token needs a key: the answer is kept beside it");
    return true;
}

bool gate_admits(const struct gate *g, const struct command *c, const struct cmd_args *a,
                 struct reply *out)
{
    struct cmd_args rest;
    if (g->way == GATE_SCRIPT && !may_call(g, c, a, out)) return false;
    if (!may_ask(g, c, a, out)) return false;
    const struct command *inner = gate_inner(c, a, &rest);
    if (rest.v == a->v) return may_go(g, c, c, out);
    if (!may_ask(g, inner, &rest, out) || !may_go(g, c, inner, out)) return false;
    return c->kind == CMD_IS_TRACE ? may_trace(inner, out)
                                   : may_have_token(g, a->v[1], inner, &rest, out);
}
