/* Declarations shared by the parts of the transaction model checker: the model state or "world"
 * (explorer.c), one group in it (explorer_group.c), the final checks (explorer_end.c) and the
 * search (explorer_search.c). The program is single-threaded. */
#ifndef SYNOD_TEST_TXN_EXPLORER_H
#define SYNOD_TEST_TXN_EXPLORER_H

#include "base/buf.h"
#include "redis/internal/participant.h"
#include "shard/watch.h"
#include "txn/twopc.h"

enum { GROUPS = 3, TXNS = 3, REQUESTS = 36, PENDING = 10, CELLS = 1 + TXNS };

/* Interns byte strings: equal strings get the same id. The empty string has id 0. */
uint16_t pool_id(struct bytes s);
struct bytes pool_bytes(uint16_t id);

/* Whether a lock token refers to the leader's current open lock owner. Tokens are never reused
 * (G1), so a stale token stays stale. */
enum { SESSION_NONE, SESSION_LIVE, SESSION_STALE };

enum request_kind {
    LOCK,
    HOLDS,
    RELEASE,
    APPLY,
    PREPARE,
    DECIDE,
    FINISH,
    FORGET,
    PREPARED,
    RESOLVE,
    APPEND,
    GET,
    REQUEST_KINDS
};
enum request_stage { NOWHERE, SENT, WAITING, HELD, REPLIED };
enum request_reply {
    R_NONE,
    R_OK,
    R_TRUE,
    R_FALSE,
    R_TWO,
    R_NONE_KNOWN,
    R_TXNLOST,
    R_ERROR,
    R_FAILED,
    R_UNKNOWN
};
enum {
    TO_NONE,
    TO_ROUTER,
    /* The receiver of a reply. TO_ROUTER means that the requester has moved on: the request is only
     * resent if it had no effect, and a lock that is granted late is released. */
    TO_REQUESTER
};

struct xrequest {
    uint8_t stage, kind, txn, group;
    uint8_t from; /* 0 for the coordinator, g + 1 for a recovery by group g */
    uint8_t reply_to, commit;
    /* For the LOCK of a search: it is the second one, which reads. For an evaluated optional LOCK:
     * it was not skipped. For one with a watch: the key is unchanged. */
    uint8_t exclusive;
    uint8_t session; /* the session that the request carries */
    uint8_t got;     /* evaluated LOCK: the session that was granted */
    uint8_t place;   /* HELD: the number of pending entries that the reply depends on */
    uint8_t reply;
    uint16_t data; /* PREPARE: the record. APPLY: the effects. Evaluated LOCK: the key's value. */
};

struct xentry { /* a log entry that is not yet chosen */
    uint8_t txn, kind;
    uint8_t count, cell[2], unused;
    uint16_t value[2];
};
enum { E_OTHER, E_APPLIES, E_ABORTS };

struct xowner {
    uint8_t state;            /* enum lock_state + 1, or 0 if there is no owner */
    uint8_t exclusive;        /* for s or o: it has its prefix lock or optional lock */
    uint8_t sees, committing; /* sees: the number of pending entries that it has read */
    uint16_t record;
};

struct xgroup {
    uint16_t cell[CELLS]; /* chosen state: the key's meta row, then the transaction records */
    uint8_t pending;
    uint8_t is_watched; /* the leader still has the version that the members with c have watched */
    struct xentry log[PENDING];
    struct xowner owner[TXNS]; /* the leader's lock table */
};

struct xcoordinator {
    uint8_t begun, dead, phase, replied, in_doubt, commits, primary, open;
    /* Bit set of the groups that were sent a second LOCK, for u or s, or that granted it, for o and
     * c. */
    uint8_t upgraded;
    uint8_t reported; /* the reported outcome + 1, or 0 */
    uint8_t before;   /* bit set of the transactions reported as committed before this one began */
    /* The number of participants so far. There is no padding, because worlds are compared as
     * bytes. */
    uint8_t parts;
    struct {
        uint8_t writes, open, last_sent, commit, again, session, prepared, lost, released, unused;
        uint16_t read; /* the key's value as it was read */
    } part[GROUPS];
};

enum {
    RECOVERY_NONE,
    RECOVERY_GATHER,
    RECOVERY_RESOLVE,
    RECOVERY_DECIDE,
    RECOVERY_FINISH,
    RECOVERY_SWEEP,
    RECOVERY_NOTIFY,
    RECOVERY_FORGET
};
struct xrecovery {
    uint8_t phase, open, failed, primary;
};

enum { RESULT_NONE, RESULT_APPLIED, RESULT_ABORTED };

struct world {
    struct xgroup group[GROUPS];
    struct xcoordinator txn[TXNS];
    struct xrecovery recovery[GROUPS][TXNS];
    struct xrequest request[REQUESTS]; /* a sorted multiset */
    uint8_t request_count;
    uint8_t crashes, changes, losses, failures, impatience, recoveries; /* budgets used so far */
    uint8_t result[GROUPS][TXNS]; /* the chosen result of each transaction in each group */
    uint64_t unused;
};

/* The size of the model and the fault budgets of one exploration. */
struct bounds {
    uint32_t groups, txns, crashes, changes, losses, failures, impatience;
    uint32_t recoveries; /* recoveries of a transaction whose coordinator is still active */
    bool open;           /* participants are added one by one, as after BEGIN */
    bool retries;        /* the last transaction is a retry of the first */
    /* Each transaction's access to each group's key: w (write), r (read), u (read, then write) or .
     * (none). With a or g, it is a single-group APPEND or GET instead of a transaction. With s, it
     * searches an index that covers the key. With b, it writes the key, and searches bypass it.
     * With p or q, it is like r or u, but passes an earlier transaction that has b.
     * With o, a member of its batch writes the key, unless the optional lock is skipped (P1).
     * With c, a member that has watched the key since the start writes it, unless it has changed.
     */
    char access[TXNS][GROUPS + 1];
};

enum {
    A_BEGIN,
    A_DELIVER,
    A_REPLY,
    A_CHOOSE,
    A_CHANGE,
    A_CRASH,
    A_LOSE,
    A_FAIL,
    A_AGAIN,
    A_GIVE_UP,
    A_RECOVER,
    A_SLOW
};
struct action {
    uint8_t type, a, b;
};

extern struct bounds bound;
extern struct world *w;       /* the current world */
extern const char *violation; /* the first violation, or NULL */
extern bool narrate;          /* print each event */

void violate(const char *message);
struct txn_id id_of_txn(uint32_t t);
uint64_t start_of_txn(uint32_t t);
static inline char access_of(uint32_t t, uint32_t g)
{
    return bound.access[t][g];
}
static inline uint8_t letter_of(uint32_t t)
{
    return (uint8_t)('A' + t);
}

/* ---- a group ---- */

void groups_init(void); /* computes the key and the row names of each group */
struct bytes group_key(uint32_t g);
struct bytes group_meta(uint32_t g); /* the name of the key's meta row */
void group_items(uint32_t g, bool exclusive, struct buf *out);
/* Evaluates the request at its group's leader, or marks it as waiting for a lock. */
void group_deliver(struct xrequest *a);
void group_choose(uint32_t g, uint32_t count); /* chooses the first `count` pending entries */
/* changes the leader; `keep` pending entries survive */
void group_change(uint32_t g, uint32_t keep);
void group_drop_open(uint32_t g, uint32_t t);
/* marks the lock tokens of t in g as stale (explorer.c) */
void group_session_lost(uint32_t g, uint32_t t);
/* records and checks a chosen entry (explorer.c) */
void group_chosen(uint32_t g, const struct xentry *e);

/* ---- the world ---- */

uint32_t groups_with(uint32_t t, uint8_t result); /* number of groups in which t has this result */
uint32_t writers(uint32_t t);                     /* number of groups that t writes to */
bool exclusive(uint32_t t, uint32_t g);           /* true if t writes to g; see `upgraded` */

void world_reset(void);
/* Lists all possible next actions and returns their number. `out` needs 4 * REQUESTS + 64
 * elements. */
uint32_t actions(struct action *out);
void act(struct action a);
/* If no request is in flight, runs recovery to completion on a copy of the world and checks the
 * final state. */
void check_quiet(void);
bool is_committed(uint32_t t);
bool is_clean(void); /* true if no request, record, lock or transaction remains */

#endif
