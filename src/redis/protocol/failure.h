/* The reasons why a command fails. One table (failure.c) has the outcome, the error code and the
 * text of each. reply_fail writes the error and records the reason beside the reply, from where it
 * travels through the reply queue, the request, the REPLY frame and router_done_fn.
 *
 * A reason has a row of its own if code decides by it, or if several places write its text. The
 * other errors share a general row, and their text stays beside the check that fails (reply_failf).
 *
 * A node decides only by these values. Tools see only text, and classify it with error_code_of.
 *
 * Threading: all functions are pure. */
#ifndef SYNOD_REDIS_PROTOCOL_FAILURE_H
#define SYNOD_REDIS_PROTOCOL_FAILURE_H

#include "base/bytes.h"
#include "base/outcome.h"

/* The first word of an error (docs/reference/errors.md). */
enum error_code {
    ERROR_NONE, /* not an error */
    ERROR_OTHER,
    ERROR_ERR,
    ERROR_WRONGTYPE,
    ERROR_NOAUTH,
    ERROR_NOPERM,
    ERROR_EXECABORT,
    ERROR_MOVED,
    ERROR_OOM,
    ERROR_IOERR,
    ERROR_READONLY,
    ERROR_LOADING,
    ERROR_MASTERDOWN,
    ERROR_NOTFOLLOWING,
    ERROR_CHECKPOINT,
    ERROR_STALESTEP,
    ERROR_NOSNAPSHOT,
    ERROR_REFUSED,
    ERROR_TRYAGAIN,
    ERROR_CLUSTERDOWN,
    ERROR_TXNABORT,
    ERROR_TXNLOST,
    ERROR_CUTLOST,
    ERROR_UNKNOWN,
    /* Tools decide by these too. No row has them, because they are a command's own errors, or only
     * other servers send them. */
    ERROR_ASK,
    ERROR_BUSY,
    ERROR_CHANGED,
    ERROR_FEEDGAP,
    ERROR_JOBRUNS,
    ERROR_NOFEED,
    ERROR_NOJOB,
    ERROR_NOSCRIPT,
    ERROR_REDIRECT,
    ERROR_TIMEOUT,
    ERROR_CODE_COUNT
};

/* The numbers appear in REPLY frames, so add new reasons at the end. A node that does not know a
 * number still learns the outcome (failure_decode). A comment marks each general row. */
enum __attribute__((packed)) failure {
    FAILURE_NONE,

    /* OUTCOME_OWN_ERROR */
    FAILURE_OWN, /* any error that reply_error writes */
    FAILURE_WRONGTYPE,

    /* OUTCOME_REFUSED */
    FAILURE_LIMIT,       /* general: one of synod's limits on size, count or time */
    FAILURE_UNAVAILABLE, /* general: the server does not allow or accept it as it is set up */
    FAILURE_STRING_TOO_LARGE,
    FAILURE_PATTERN_TOO_COSTLY,
    FAILURE_SCRIPTING_DISABLED,
    FAILURE_MAX_CLIENTS,
    FAILURE_INTERNAL,
    FAILURE_NOAUTH,        /* general */
    FAILURE_NOPERM,        /* general */
    FAILURE_SCRIPT_NOPERM, /* general: the same for redis.call, with the code that Redis uses */
    FAILURE_EXEC_LIMIT,    /* general: a limit discards a MULTI block */
    FAILURE_MOVED,         /* general */
    FAILURE_DATA_LIMIT,
    FAILURE_DISK_FULL,
    FAILURE_LOG_FULL,
    FAILURE_TOKEN_LIMIT,
    FAILURE_TOKEN_EXPIRED,
    FAILURE_MEMORY_BUDGET,
    FAILURE_SCRIPT_MEMORY_BUDGET,
    FAILURE_IOERR, /* general */
    FAILURE_READ_ERROR,
    FAILURE_FOLLOWING,
    FAILURE_STANDBY,
    FAILURE_LOADING,
    FAILURE_MASTERDOWN, /* general */
    FAILURE_NOT_FOLLOWING,
    FAILURE_CHECKPOINT,
    FAILURE_STALE_STEP,
    FAILURE_NO_SNAPSHOT,     /* general */
    FAILURE_UNSAFE_CHANGE,   /* general: of the cluster map */
    FAILURE_SESSION_ABORTED, /* general: the connection's BEGIN transaction has ended earlier */
    FAILURE_HALTED,
    FAILURE_CLIENT_GONE,

    /* OUTCOME_DROPPED */
    FAILURE_TRYAGAIN, /* general */
    FAILURE_TXNABORT, /* general */
    FAILURE_TXNLOST,  /* general: between nodes, a transaction has lost its locks */
    FAILURE_CUTLOST,  /* general: between nodes, a snapshot attempt was aborted */
    FAILURE_NOT_JOINED,
    FAILURE_OVERTAKEN,
    FAILURE_CONTENDED,
    FAILURE_NO_TURN,
    FAILURE_CRASHED, /* it halts its pipeline, whose next write might crash the next leader */
    FAILURE_NO_LEADER,
    FAILURE_LEADER_CHANGED,
    FAILURE_POP_ABANDONED,
    FAILURE_TXN_LOCKED,
    FAILURE_TIMEOUT_READ,
    FAILURE_TIMEOUT_LOCKED,
    FAILURE_TIMEOUT_BUSY,
    FAILURE_TIMEOUT_STORAGE,
    FAILURE_TIMEOUT_EVICTION,
    FAILURE_TIMEOUT_LONG,
    FAILURE_TIMEOUT_PIPELINE,
    FAILURE_TIMEOUT_MOVING,

    /* OUTCOME_UNKNOWN */
    FAILURE_UNKNOWN, /* general */
    FAILURE_NO_REPLY,
    FAILURE_LEADER_LOST,
    FAILURE_TIMEOUT_WRITE,
    FAILURE_COMMIT_LEADER_LOST, /* like the two before, for a transaction over several groups */
    FAILURE_COMMIT_TIMEOUT,
    /* With this error, a command that is a transaction of its own (view.ends_transaction) commits a
     * part of its work. Its coordinator then runs it again, unless the client has disconnected. */
    FAILURE_PARTLY_DONE,
    FAILURE_REPLY_LOST, /* its receipt has no reply (node/router/leader_receipts.h) */

    /* Later additions, of any outcome */
    FAILURE_LOGIN_ENDED,

    FAILURE_COUNT
};

enum outcome failure_outcome(enum failure why);
enum error_code failure_code(enum failure why);
/* Returns the text that follows the code, or NULL for a general row. The string is static. */
const char *failure_text(enum failure why);
/* Returns the reason with this number if it has this outcome, and otherwise the general one for the
 * outcome. Accepts any number, because a newer node may have sent it. */
enum failure failure_decode(enum outcome outcome, uint8_t number);

/* Returns true if this failure of a command aborts its BEGIN transaction (guarantee G3). */
bool failure_aborts_begin(enum failure why);
/* Returns true if a script, an EXEC or a blocking command gets a closed connection instead of this
 * error. Job queue libraries treat any error from those as fatal to the job or the worker, but they
 * recover from a closed connection. txn/order.h decides whether a failure halts a pipeline. */
bool failure_closes_connection(enum failure why);
/* Returns true if the command had no effect because of a temporary condition. */
static inline bool failure_is_transient(enum failure why)
{
    enum error_code code = failure_code(why);
    return code == ERROR_TRYAGAIN || code == ERROR_CLUSTERDOWN || code == ERROR_TXNABORT;
}

/* Returns the code's word, or "" for ERROR_NONE and ERROR_OTHER. The string is static. */
const char *error_code_name(enum error_code code);
/* Classifies the text of an error, without the leading '-', by its whole first word. */
enum error_code error_code_of(struct bytes text);

#endif
