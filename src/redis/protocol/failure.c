#include "redis/protocol/failure.h"

#define NOT_EXECUTED "; nothing was changed, send it again"
#define MAY_HAVE_RUN "; the write may or may not have taken effect, check before you send it again"
#define TEXT_TIMED_OUT                                                                             \
    "timed out after 10 s: the command is long-running, or its group is overloaded or partitioned"
#define TEXT_LEADER_LOST "the leader was lost before the outcome was known" MAY_HAVE_RUN
#define TEXT_CLIENT_GONE "the client has disconnected; nothing was changed"
#define TEXT_TIMEOUT_LONG                                                                          \
    "this command is long-running and timed out, including its wait behind other long commands; "  \
    "nothing was changed, send it again or in parts"

/* clang-format off */
#define REFUSED(code, text) {OUTCOME_REFUSED, ERROR_##code, text}
#define DROPPED(code, text) {OUTCOME_DROPPED, ERROR_##code, text}
#define UNKNOWN(text)       {OUTCOME_UNKNOWN, ERROR_UNKNOWN, text}
/* The node has stopped waiting for a leader, a lock or a turn. */
#define DROPPED_IN_WAIT(code, text) {OUTCOME_DROPPED, ERROR_##code, text, .closes = true}
#define UNKNOWN_IN_WAIT(text)       {OUTCOME_UNKNOWN, ERROR_UNKNOWN, text, .closes = true}

static const struct row {
    enum outcome outcome;
    enum error_code code;
    const char *text;
    bool closes;
} rows[FAILURE_COUNT] = {
    [FAILURE_NONE] = {OUTCOME_DONE, ERROR_NONE},
    [FAILURE_OWN] = {OUTCOME_OWN_ERROR, ERROR_OTHER},
    [FAILURE_WRONGTYPE] = {OUTCOME_OWN_ERROR, ERROR_WRONGTYPE,
        "Operation against a key holding the wrong kind of value"},

    [FAILURE_LIMIT] = REFUSED(ERR, NULL),
    [FAILURE_UNAVAILABLE] = REFUSED(ERR, NULL),
    [FAILURE_STRING_TOO_LARGE] = REFUSED(ERR,
        "string exceeds maximum allowed size (512 MiB)"),
    [FAILURE_PATTERN_TOO_COSTLY] = REFUSED(ERR,
        "matching the pattern takes too long; use a simpler pattern"),
    [FAILURE_SCRIPTING_DISABLED] = REFUSED(ERR,
        "scripting is disabled on this node (--scripting no)"),
    [FAILURE_MAX_CLIENTS] = REFUSED(ERR, "max number of clients reached"),
    [FAILURE_INTERNAL] = REFUSED(ERR,
        "internal error: a command failed an assertion, which is a bug in synod; nothing was "
        "changed; the log of the node that ran it has details"),
    [FAILURE_NOAUTH] = REFUSED(NOAUTH, NULL),
    /* Libraries take NOAUTH for a broken connection, and resend the whole pipeline. */
    [FAILURE_LOGIN_ENDED] = REFUSED(ERR,
        "the token of this connection has expired; nothing was changed, send the command again"),
    [FAILURE_NOPERM] = REFUSED(NOPERM, NULL),
    [FAILURE_SCRIPT_NOPERM] = REFUSED(ERR, NULL),
    [FAILURE_EXEC_LIMIT] = REFUSED(EXECABORT, NULL),
    [FAILURE_MOVED] = REFUSED(MOVED, NULL),
    [FAILURE_DATA_LIMIT] = REFUSED(OOM, "command not allowed when used memory > 'maxmemory'."),
    [FAILURE_DISK_FULL] = REFUSED(OOM,
        "the disk of the group's leader, or of a majority of its replicas, is nearly full: writes "
        "are rejected, reads and deletes still work; delete data or add disk space"),
    [FAILURE_LOG_FULL] = REFUSED(OOM,
        "the disks of this command's group are too full to log deletes or expired keys; nothing "
        "was changed; add disk space or run FLUSHALL"),
    [FAILURE_TOKEN_LIMIT] = REFUSED(OOM,
        "idempotency tokens have reached token-max-bytes or token-user-max-bytes; nothing was "
        "changed. Retry later, use shorter lifetimes, or raise the limit"),
    [FAILURE_TOKEN_EXPIRED] = REFUSED(ERR,
        "the idempotency token has expired; nothing was changed by this attempt, but check whether "
        "an earlier one was applied before you use a new token"),
    [FAILURE_MEMORY_BUDGET] = REFUSED(OOM,
        "this node has used up its memory budget (node-memory), usually for replies that clients "
        "do not read; nothing was changed, retry later"),
    [FAILURE_SCRIPT_MEMORY_BUDGET] = REFUSED(OOM,
        "this node has used up its memory budget (node-memory), which includes the memory of all "
        "scripts that are running; nothing was changed. Retry later, or run fewer large scripts at "
        "once"),
    [FAILURE_IOERR] = REFUSED(IOERR, NULL),
    [FAILURE_READ_ERROR] = REFUSED(IOERR,
        "the leader failed to read from its storage engine; nothing was changed, try again, and run "
        "`synod doctor` if this persists"),
    [FAILURE_FOLLOWING] = REFUSED(READONLY,
        "this cluster is following another server; nothing was changed. Write to the source, or "
        "end the migration with `synod migrate --promote` or `synod migrate --abandon`"),
    [FAILURE_STANDBY] = REFUSED(READONLY,
        "this cluster is a standby, or is no longer the primary; nothing was changed. Write to the "
        "primary, or see `synod standby status`"),
    [FAILURE_LOADING] = REFUSED(LOADING,
        "this standby is applying a large change of the primary, or may have lost changes in a "
        "recovery; retry shortly, and see `synod standby status` if this persists"),
    [FAILURE_MASTERDOWN] = REFUSED(MASTERDOWN, NULL),
    [FAILURE_NOT_FOLLOWING] = REFUSED(NOTFOLLOWING,
        "the migration of this connection has ended or was taken over; nothing was changed. Check "
        "SYNOD FOLLOW STATUS"),
    [FAILURE_CHECKPOINT] = REFUSED(CHECKPOINT,
        "the stored checkpoint is not the expected one; nothing was changed. Continue from the one "
        "in SYNOD FOLLOW STATUS"),
    [FAILURE_STALE_STEP] = REFUSED(STALESTEP, "the state of the standby has changed meanwhile"),
    [FAILURE_NO_SNAPSHOT] = REFUSED(NOSNAPSHOT, NULL),
    [FAILURE_UNSAFE_CHANGE] = REFUSED(REFUSED, NULL),
    [FAILURE_SESSION_ABORTED] = REFUSED(TXNABORT, NULL),
    [FAILURE_HALTED] = REFUSED(TRYAGAIN,
        "this command was pipelined behind a write that failed; nothing was changed, send both "
        "again"),
    [FAILURE_CLIENT_GONE] = REFUSED(TRYAGAIN, TEXT_CLIENT_GONE),

    [FAILURE_TRYAGAIN] = DROPPED(TRYAGAIN, NULL),
    [FAILURE_TXNABORT] = DROPPED(TXNABORT, NULL),
    [FAILURE_TXNLOST] = DROPPED(TXNLOST, NULL),
    [FAILURE_CUTLOST] = DROPPED(CUTLOST, NULL),
    [FAILURE_NOT_JOINED] = DROPPED(CLUSTERDOWN,
        "this node has not joined its cluster yet; retry later, and check the node's log if this "
        "persists"),
    [FAILURE_OVERTAKEN] = DROPPED(TRYAGAIN,
        "this command turned out to need a transaction (a script scanned the keyspace or used an "
        "undeclared key of another group, or a group was split) after later commands of the "
        "connection had run" NOT_EXECUTED),
    [FAILURE_CONTENDED] = DROPPED(TRYAGAIN,
        "overloaded: too many transactions are waiting for the same keys" NOT_EXECUTED
        " after a pause"),
    [FAILURE_NO_TURN] = DROPPED(TRYAGAIN, TEXT_TIMEOUT_LONG),
    [FAILURE_CRASHED] = DROPPED(ERR,
        "internal error: the node crashed while it ran this command, which is a bug in synod; "
        "nothing was changed; do not send it again"),
    [FAILURE_NO_LEADER] = DROPPED_IN_WAIT(CLUSTERDOWN,
        "no leader could be reached for the keys of this command within 10 s; nothing was changed"),
    [FAILURE_LEADER_CHANGED] = DROPPED_IN_WAIT(TRYAGAIN,
        "the group's leader changed before this command took effect" NOT_EXECUTED),
    [FAILURE_POP_ABANDONED] = DROPPED_IN_WAIT(TRYAGAIN, TEXT_CLIENT_GONE),
    [FAILURE_TXN_LOCKED] = DROPPED_IN_WAIT(TXNABORT,
        "keys of this transaction were locked by other transactions, or their leaders were busy or "
        "kept changing, for 10 s" NOT_EXECUTED),
    [FAILURE_TIMEOUT_READ] = DROPPED_IN_WAIT(TRYAGAIN, TEXT_TIMED_OUT NOT_EXECUTED),
    [FAILURE_TIMEOUT_LOCKED] = DROPPED_IN_WAIT(TRYAGAIN,
        "keys of this command were locked by a transaction for 9 s (TXN LIST shows it); nothing "
        "was changed"),
    [FAILURE_TIMEOUT_BUSY] = DROPPED_IN_WAIT(TRYAGAIN,
        "overloaded: this command timed out waiting for the CPU or for the link to its leader"
        NOT_EXECUTED),
    [FAILURE_TIMEOUT_STORAGE] = DROPPED_IN_WAIT(TRYAGAIN,
        "overloaded: this command timed out because the disks of its group do not keep up"
        NOT_EXECUTED),
    [FAILURE_TIMEOUT_EVICTION] = DROPPED_IN_WAIT(TRYAGAIN,
        "overloaded: this command timed out waiting for eviction to make room below maxmemory; "
        "open transactions may have locked the keys to evict" NOT_EXECUTED),
    [FAILURE_TIMEOUT_LONG] = DROPPED_IN_WAIT(TRYAGAIN, TEXT_TIMEOUT_LONG),
    [FAILURE_TIMEOUT_PIPELINE] = DROPPED_IN_WAIT(TRYAGAIN,
        "this command timed out behind earlier commands or unread replies of its connection"
        NOT_EXECUTED),
    [FAILURE_TIMEOUT_MOVING] = DROPPED_IN_WAIT(TRYAGAIN,
        "this command timed out while its group was being split, merged or handed to another "
        "leader" NOT_EXECUTED),

    [FAILURE_UNKNOWN] = UNKNOWN(NULL),
    [FAILURE_NO_REPLY] = UNKNOWN(
        "no reply was received; the command may or may not have been executed"),
    [FAILURE_LEADER_LOST] = UNKNOWN_IN_WAIT(TEXT_LEADER_LOST),
    [FAILURE_TIMEOUT_WRITE] = UNKNOWN_IN_WAIT(TEXT_TIMED_OUT MAY_HAVE_RUN),
    [FAILURE_COMMIT_LEADER_LOST] = UNKNOWN(TEXT_LEADER_LOST),
    [FAILURE_COMMIT_TIMEOUT] = UNKNOWN(TEXT_TIMED_OUT MAY_HAVE_RUN),
    [FAILURE_REPLY_LOST] = UNKNOWN(
        "the command was executed, but its reply was too large to survive the loss of the leader; "
        "do not send it again"),
    [FAILURE_PARTLY_DONE] = UNKNOWN("the command has done only a part of its work; send it again"),
};

#define CODE(name) [ERROR_##name] = #name
static const char *const code_names[ERROR_CODE_COUNT] = {
    [ERROR_NONE] = "", [ERROR_OTHER] = "",
    CODE(ERR), CODE(WRONGTYPE), CODE(NOAUTH), CODE(NOPERM), CODE(EXECABORT), CODE(MOVED), CODE(OOM),
    CODE(IOERR), CODE(READONLY), CODE(LOADING), CODE(MASTERDOWN), CODE(NOTFOLLOWING),
    CODE(CHECKPOINT), CODE(STALESTEP), CODE(NOSNAPSHOT), CODE(REFUSED), CODE(TRYAGAIN),
    CODE(CLUSTERDOWN), CODE(TXNABORT), CODE(TXNLOST), CODE(CUTLOST), CODE(UNKNOWN), CODE(ASK),
    CODE(BUSY), CODE(CHANGED), CODE(FEEDGAP), CODE(JOBRUNS), CODE(NOFEED), CODE(NOJOB),
    CODE(NOSCRIPT), CODE(REDIRECT), CODE(TIMEOUT),
};
/* clang-format on */

enum outcome failure_outcome(enum failure why)
{
    return rows[why].outcome;
}

enum error_code failure_code(enum failure why)
{
    return rows[why].code;
}

const char *failure_text(enum failure why)
{
    return rows[why].text;
}

enum failure failure_decode(enum outcome outcome, uint8_t number)
{
    if (number < FAILURE_COUNT && rows[number].outcome == outcome) return (enum failure)number;
    switch (outcome) {
    case OUTCOME_DONE: return FAILURE_NONE;
    case OUTCOME_OWN_ERROR: return FAILURE_OWN;
    case OUTCOME_REFUSED: return FAILURE_UNAVAILABLE;
    case OUTCOME_DROPPED: return FAILURE_TRYAGAIN;
    case OUTCOME_UNKNOWN: break;
    }
    return FAILURE_UNKNOWN;
}

/* ---- decisions ---- */

bool failure_aborts_begin(enum failure why)
{
    switch (failure_outcome(why)) {
    case OUTCOME_DONE:
    case OUTCOME_OWN_ERROR: return false;
    case OUTCOME_REFUSED:
        if (why == FAILURE_LIMIT || why == FAILURE_STRING_TOO_LARGE) return true;
        return true;
    case OUTCOME_DROPPED:
    case OUTCOME_UNKNOWN: break;
    }
    return true;
}

bool failure_closes_connection(enum failure why)
{
    switch (failure_outcome(why)) {
    case OUTCOME_DONE:
    case OUTCOME_OWN_ERROR:
    case OUTCOME_REFUSED: return false;
    case OUTCOME_DROPPED:
    case OUTCOME_UNKNOWN: break;
    }
    return rows[why].closes;
}

/* ---- texts ---- */

const char *error_code_name(enum error_code code)
{
    return code_names[code];
}

enum error_code error_code_of(struct bytes text)
{
    const uint8_t *space = text.size ? memchr(text.data, ' ', text.size) : NULL;
    if (space) text.size = (size_t)(space - text.data);
    for (enum error_code code = ERROR_ERR; code < ERROR_CODE_COUNT; code++)
        if (bytes_equal(text, bytes_str(code_names[code]))) return code;
    return ERROR_OTHER;
}
