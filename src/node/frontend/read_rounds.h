/* Requests read indexes (replica/read_index.h), and holds the clients that wait for them.
 *
 * A *round* is one request to a group's leader, which all waiting reads share. It succeeds when the
 * local replica has applied the position in the answer. A node numbers its rounds as it sends them.
 * A read notes the next number after it has arrived, and may use any successful round of its group
 * from that number on. An earlier round could miss a write that was acknowledged before the read.
 *
 * A waiting client is stalled, and its command stays in its input until it is dispatched again.
 * Every wait is short and bounded. If it fails, client_read_index.round_min becomes 0, which sends
 * the client's reads to the leader. Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_READ_ROUNDS_H
#define SYNOD_NODE_FRONTEND_READ_ROUNDS_H

#include "node/frontend/frontend.h"
#include "node/replica/read_index.h"

#define ROUND_UNSENT UINT64_MAX /* as a number: a round that has not been sent yet */

/* The rounds of one struct group. Other modules only read the first four fields. */
struct group_rounds {
    uint64_t succeeded;      /* the number of the latest successful round; 0: none */
    struct read_index index; /* from that round or a later instant */
    uint64_t paused_until;   /* after a failure, no new read should wait before this time */
    struct read_usage usage; /* the reads to report with the next round */

    struct list busy; /* in read_rounds.busy while it has rounds or unreported reads */
    struct node *node;
    uint32_t group;
    struct list rounds;
    uint32_t round_count;
    uint64_t failed; /* the number of the latest round that was sent in vain */
    uint64_t report_at;
};

/* The positions that this node's replicas had applied at one instant, after the first `end` bytes
 * of a connection had arrived (cut_read.h). The rounds from client_read_index.round_min on follow
 * that instant. */
struct read_cut {
    uint64_t end;
    uint32_t count, answered; /* the rounds of the first `answered` parts have ended */
    struct cut_part {
        struct group_rounds *rounds;
        uint32_t group;
        uint64_t position;
    } part[];
};

/* The node owns the result, which lasts until read_rounds_free. */
struct group_rounds *read_rounds_of(const struct group *g);
/* Returns the number of the first round that may serve the input which has arrived so far. */
uint64_t read_rounds_next_number(struct node *n);
/* Makes sure that the group has an unsent round. An urgent one is sent in this iteration, and any
 * other may wait briefly, so that more reads share it. Returns false if there are too many. */
bool read_rounds_request(struct group_rounds *f, bool is_urgent);
/* Returns true while a read that needs the round `number` should wait. */
bool read_rounds_is_pending(struct group_rounds *f, uint64_t number);
/* Returns the record for a read that is about to run here, and schedules its report. */
struct read_usage *read_rounds_usage(struct group_rounds *f);

/* Stalls the client until a round from `number` on has ended. Returns false if its command has
 * waited too often, or if there are too many rounds. */
bool read_rounds_wait(struct client *c, struct group_rounds *f, uint64_t number);
/* Stalls the client until each group of its cut has ended the round that was just requested. */
void read_rounds_wait_for_cut(struct client *c);
/* Call after a read in `g` has not finished. Returns true if the client now waits for the disk or
 * for a time slice, and will then try again. */
bool read_rounds_retry_later(struct client *c, struct group *g, enum eval_result result);

/* Sends this iteration's rounds, and resumes the clients whose rounds have ended. Call it before
 * the groups end their iteration. Returns the time in ns at which a delayed round is due, or
 * UINT64_MAX. */
uint64_t read_rounds_end_iteration(struct node *n);
/* Call it after all clients and requests have been freed. */
void read_rounds_free(struct node *n);

#endif
