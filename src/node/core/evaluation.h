/* Reports evaluations to the simulator, which replays them on a sequential model
 * (sim/checkers/serial_history.h). A server sets no callback. Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_EVALUATION_H
#define SYNOD_NODE_CORE_EVALUATION_H

#include "node/node.h"
#include "redis/command/command.h"
#include "shard/lock_table.h"

enum evaluation_site {
    /* A leader has run a command, or has deleted keys on its own. Any writes take effect if the
     * entry at `position` is committed as proposed under `ballot`. */
    EVALUATION_AT_LEADER,
    /* A leader starts a read on its state as of `position`, without later pending writes. There
     * is no reply yet. */
    EVALUATION_OF_PINNED_STATE,
    /* A follower has answered a read from `conn` by a read index. It is NULL for a relay. */
    EVALUATION_AT_FOLLOWER,
    /* A node has answered a read from `conn` at a cut of several groups. */
    EVALUATION_AT_CUT,
    /* A leader has answered a command with the error for `view->refused`. */
    EVALUATION_REFUSED,
    /* A coordinator has run a request, or one command after BEGIN, in transaction `txn`. */
    EVALUATION_AT_COORDINATOR,
    /* Transaction `txn` runs no further commands, and is about to commit or to reply. */
    EVALUATION_ENDS,
};

/* All pointers are borrowed for the duration of the callback. */
struct node_evaluation {
    enum evaluation_site site;
    const struct command *command; /* NULL if no command ran */
    const struct cmd_args *args;
    uint8_t db;
    const struct view *view; /* the time and the settings under which the command ran */
    struct prng random;      /* the generator before the command ran */
    struct bytes effects;    /* the writes (shard/effects.h) */
    struct bytes reply;
    uint32_t group;
    paxos_ballot ballot;
    uint64_t position;
    struct txn_id txn;
    const struct io_conn *conn;
};

/* The argument of node_callbacks.on_failure. */
struct node_failure {
    enum failure why;
    const char *command;
    uint64_t age_ns; /* since the node began the command */
};

#endif
