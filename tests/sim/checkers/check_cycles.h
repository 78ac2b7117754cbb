/* Checks that a history of transactions that append to lists and read them is strictly
 * serializable. The method is Elle's (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies
 * from Experimental Observations", VLDB 2020).
 *
 * No value is appended to a key twice, so a read of a list reveals the list's history. The longest
 * read of a key gives the order of its versions, and every other read must be a prefix of it. This
 * yields five kinds of dependency from a transaction A to a transaction B:
 *
 *   ww  B appended the version that follows A's
 *   wr  B read a list whose last element A appended
 *   rw  A read a list that lacks B's append, which is the next version
 *   rt  A ended before B began
 *   po  A precedes B in one connection's pipeline, and they use a common key
 *
 * A committed append that appears in no read is ordered after all appends that do appear, and after
 * the readers of the longest list. The dependencies of a serial order have no cycle. A cycle is
 * named by the kinds of its edges, after the most basic guarantee that it breaks (Adya 1999): G0
 * (ww), G1c (ww and wr), G-single (one rw) or G2 (several rw). The suffix "-realtime" means that
 * every such cycle needs an rt edge. A cycle that needs a po edge is named "pipeline-order". That
 * edge requires a common key because synod orders a connection's commands only within each group
 * (guarantee G6 in docs/concepts/guarantees.md).
 *
 * A rejected history is certainly wrong. An accepted history may still be wrong, because reads do
 * not reveal every ordering. A transaction with an unknown outcome has no end time; it counts as
 * committed if one of its appends was read, and is ignored otherwise. */
#ifndef SYNOD_SIM_CHECKERS_CHECK_CYCLES_H
#define SYNOD_SIM_CHECKERS_CHECK_CYCLES_H

#include "base/buf.h"

enum cycles_outcome {
    CYCLES_COMMITTED,
    CYCLES_ABORTED, /* the transaction had no effect and never will */
    CYCLES_UNKNOWN,
};

struct cycles_op {
    uint32_t key;
    bool append;
    uint32_t value;         /* for an append: the value, which must be unique within the key */
    const uint32_t *values; /* for a read: the `count` elements of the list, from first to last */
    uint32_t count;
    /* For an append: it may have been undone although its transaction committed. This applies to a
     * script inside a MULTI whose reply was lost. */
    bool optional;
};

struct cycles_txn {
    uint32_t client;
    enum cycles_outcome outcome;
    /* The transaction's start time (`call`) and end time (`ret`), in any one unit. Transactions
     * with equal times count as concurrent. The end time is ignored if the outcome is unknown. */
    uint64_t call, ret;
    const struct cycles_op *op;
    /* The number of operations (list appends and reads) in the transaction's array `op`, which is
     * in execution order. The checker uses the reads only if the transaction committed. */
    uint32_t ops;
    /* Identifies the pipeline that contained the transaction, or 0 for none. The transactions of a
     * pipeline must be added in the order in which they were sent. */
    uint64_t pipeline;
};

enum cycles_anomaly {
    CYCLES_NONE,
    CYCLES_GARBAGE,   /* a read returned a value that no transaction appended */
    CYCLES_DUPLICATE, /* a read returned the same element twice */
    CYCLES_INTERNAL,  /* a read contradicts the earlier reads or appends of its own transaction */
    CYCLES_G1A,       /* a read returned a value that an aborted transaction appended */
    CYCLES_ORDER,     /* neither of two reads of a key is a prefix of the other */
    /* Isolation anomaly G1b (intermediate read): a read saw one append of another transaction, but
     * not that transaction's later append to the same key. */
    CYCLES_G1B,
    CYCLES_G0,
    CYCLES_G1C,
    CYCLES_G_SINGLE,
    CYCLES_G2,
    CYCLES_G0_REALTIME,
    CYCLES_G1C_REALTIME,
    CYCLES_G_SINGLE_REALTIME,
    CYCLES_G2_REALTIME,
    CYCLES_PIPELINE,
    CYCLES_ANOMALIES,
};
const char *cycles_anomaly_name(enum cycles_anomaly a);

struct cycles_history;
struct cycles_history *cycles_new(void);
void cycles_free(struct cycles_history *h);
/* Adds a deep copy of the transaction to the history. Returns its index, which cycles_check prints
 * as T0, T1 and so on. */
uint32_t cycles_add(struct cycles_history *h, const struct cycles_txn *t);

/* Checks the recorded transactions for strict serializability, and returns the first anomaly found
 * or CYCLES_NONE. Anomalies that the reads show directly are reported before those that need a
 * dependency cycle. Replaces the contents of `why` with an explanation: one sentence for each edge
 * of the cycle, followed by the transactions involved. */
enum cycles_anomaly cycles_check(const struct cycles_history *h, struct buf *why);

#endif
