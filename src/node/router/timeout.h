/* Applies deadlines (deadline.h) to commands and requests, and classifies why one timed out.
 *
 * A command's clock starts when it first waits for the cluster, which may be before it has a
 * request. One rule pauses it: time does not count while the request waits for its own connection.
 * That is the time until the connection's previous command or step was executed, and the time in
 * which the client takes no replies. A pipeline therefore never times out while it advances, and
 * times out as a whole if it stands still. A leader applies the same rule to forwarded commands.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_TIMEOUT_H
#define SYNOD_NODE_ROUTER_TIMEOUT_H

#include "node/router/deadline.h"
#include "redis/protocol/failure.h"

struct client;
struct node;
struct request;

/* Returns the deadline of the client's next command, which may have passed. */
struct deadline client_next_deadline(const struct client *c);
/* Returns how much of its budget the command that is being dispatched has used. */
uint16_t client_waited_ms(const struct client *c);

/* Starts the deadline of a new request, or replaces it by one that the requester has chosen. */
void request_set_deadline(struct request *r, struct deadline d);
/* Returns the request's deadline. For a client's request, r->deadline may lack the latest pause. */
struct deadline request_deadline(const struct request *r);
/* Applies the pauses since the previous call, which was at `checked_at`, and schedules the next
 * check. Call it after credit_note_deferred. */
void request_update_deadline(struct request *r, uint64_t checked_at);
/* Call when the request's turn has come, or it has finished one of an unbounded number of steps. */
void request_note_turn(struct request *r);
/* Call when the request has its result, before the next one of its connection may start. */
void request_pass_turn(const struct request *r);
/* Returns the budget of a running script, which follows from lua-time-limit. */
uint64_t request_script_budget_ns(const struct node *n);
/* Gives that budget to a request with a script. One that cannot start keeps the usual budget. */
void request_allow_for_script(struct request *r);

enum timeout_cause {
    TIMEOUT_NO_LEADER,
    TIMEOUT_LOCKED,
    TIMEOUT_BUSY,
    TIMEOUT_STORAGE,
    TIMEOUT_EVICTION,
    TIMEOUT_DISK_FULL, /* the group has no space even for deletes (replica/disk_space.h) */
    TIMEOUT_LONG,
    TIMEOUT_PIPELINE,
    TIMEOUT_MOVING
};
enum timeout_cause request_timeout_cause(const struct request *r); /* r is WAITING */
enum failure timeout_failure(enum timeout_cause cause);
void timeout_count(struct node *n, enum timeout_cause cause); /* counts one rejection for INFO */

#endif
