/* Checks whether a recorded history is linearizable. It is used for simulated runs and for
 * histories from real processes.
 *
 * A history is a list of operations on keys, each with its request, reply, call time and return
 * time. Each key is checked separately, because linearizability is a local property (Herlihy and
 * Wing 1990). The model is a register that is either absent or holds bytes; a value that is a
 * decimal int64 can also be incremented. This covers string keys, counters, and hash fields treated
 * as separate keys.
 *
 * The search is that of Wing and Gong with Lowe's cache ("Testing for linearizability", 2017), as
 * in Porcupine. It linearizes any operation whose call precedes all remaining returns, applies it
 * to the model, and continues. It backtracks on reaching the return of an operation that is not
 * linearized yet. It never visits the same pair (set of linearized operations, state) twice. Three
 * rules prune the search without changing the verdict:
 *
 * C1. If a reply shows that an operation changed nothing (a read or a failed CAS) and is correct
 *     for the current state, that operation is linearized next and never backtracked by itself.
 *     Moving it forward to this point keeps any valid order valid. A write of the current value
 *     does not qualify, because it could change the state at a later point.
 * C2. An operation with an unknown outcome is linearized only where it changes the state. Anywhere
 *     else it can be postponed or omitted.
 * C3. An unknown operation that overwrites any value never directly follows another unknown
 *     operation, because that one can be omitted.
 *
 * The problem is NP-complete, so `budget` bounds the work. The verdict CHECK_TOO_HARD proves
 * neither correctness nor a violation. */
#ifndef SYNOD_SIM_CHECKERS_CHECK_LINEAR_H
#define SYNOD_SIM_CHECKERS_CHECK_LINEAR_H

#include "base/buf.h"

enum check_kind {
    CHECK_READ,   /* returns the value or nil */
    CHECK_WRITE,  /* stores the argument and has no result */
    CHECK_PUT,    /* stores the argument; returns "1" if the key was absent, else "0" (HSET) */
    CHECK_CREATE, /* stores the argument and returns "1" if the key was absent, else "0" (SETNX) */
    CHECK_SWAP,   /* stores the argument; returns the old value or nil (GETSET) */
    /* A compare-and-set operation. It stores the argument and returns "1" if the key's value equals
     * `expected`, which may be nil. Otherwise it returns "0". */
    CHECK_CAS,
    CHECK_DELETE, /* deletes the key; returns "1" if it existed, else "0" */
    CHECK_TAKE,   /* deletes the key; returns the old value or nil (GETDEL) */
    /* An increment, like INCRBY or HINCRBY. It adds the numeric argument to the key's value and
     * returns the new value. An absent key counts as 0. */
    CHECK_ADD,
    CHECK_KINDS
};

enum check_outcome {
    CHECK_OK,
    /* There was no reply, or an inconclusive one. The operation may have taken effect at any time
     * after its call, or never. */
    CHECK_UNKNOWN,
};
/* An argument or result of an operation: either nil or a byte string. */

struct check_value {
    bool present; /* false for nil */
    struct bytes bytes;
};
#define CHECK_NIL ((struct check_value){false, {NULL, 0}})

static inline struct check_value check_value(struct bytes bytes)
{
    return (struct check_value){true, bytes};
}

/* One operation of a history. Do not add an operation that is known to have had no effect, such as
 * one that the server rejected. */
struct check_op {
    struct bytes key;
    uint32_t client;
    uint8_t kind, outcome;
    /* The operation's argument, its expected value (for compare-and-set) and its result. The
     * checker ignores the values that this kind of operation does not use, and ignores the result
     * if the outcome is unknown. */
    struct check_value argument, expected, result;
    /* The times at which the client sent the operation (`call`) and received the reply (`ret`), in
     * any one unit, with ret >= call. Operations with equal times count as concurrent. `ret` is
     * ignored if the outcome is unknown. */
    uint64_t call, ret;
};

enum check_verdict { CHECK_LINEARIZABLE, CHECK_VIOLATION, CHECK_TOO_HARD };

struct check_history;

struct check_history *check_new(void);
void check_free(struct check_history *h);
/* Adds a deep copy of `op` to the history; operations may be added in any order. Returns false and
 * adds nothing if the operation is malformed: ret < call, a missing argument, or an ADD whose
 * argument is not a number. */
bool check_add(struct check_history *h, const struct check_op *op);
size_t check_count(const struct check_history *h);
/* Returns the i-th operation that was added to the history. Its strings are borrowed and stay valid
 * until the history next changes. */
struct check_op check_get(const struct check_history *h, size_t i);

/* The default limit on the steps of the linearizability search for one key. That many steps take a
 * few seconds at most. */
#define CHECK_BUDGET ((uint64_t)4000000)

/* Checks whether each key's history is linearizable, with at most `budget` search steps per key. A
 * violation on one key takes precedence over an exhausted budget (CHECK_TOO_HARD) on another.
 * Unless `explanation` is NULL, its contents are replaced by the shortest non-linearizable prefix
 * of the first failing key's history, as text, or by the name of a key that exhausted the
 * budget. */
enum check_verdict check_linearizable(const struct check_history *h, uint64_t budget,
                                      struct buf *explanation);

/* The text format of a history has one operation per line:
 *
 *     CALL RETURN CLIENT KIND KEY [ARGUMENT [EXPECTED]] -> RESULT
 *
 *     120 180 3 write k hello -> ok
 *     130 150 1 cas k new old -> 1
 *     140 - 2 add k 1 -> ?              (unknown outcome)
 *     190 195 1 read "two words" -> nil
 *
 * KIND is read, write, put, create, swap, cas, delete, take or add. CALL and RETURN are unsigned
 * numbers. A value is either a word of letters, digits and _.:{}+- or a quoted string with the
 * escapes \" \\ \n \r \t \xHH. The words nil, ok, - and -> are literal values only when quoted.
 * Empty lines and lines that start with # are skipped.
 *
 * The next two functions append one operation, or a whole history, to `out` in this format. */
void check_write_op(const struct check_op *op, struct buf *out);
void check_write(const struct check_history *h, struct buf *out);
/* Parses `text` and adds its operations to the history. On a malformed line, returns false and
 * appends the line number and the problem to `error`; the operations before that line remain
 * added. */
bool check_read(struct check_history *h, struct bytes text, struct buf *error);

#endif
