/* Observes the commands and connections of this node's clients. It adds up the load of each user,
 * and raises the incidents (incidents.h) that the client's own node can see.
 *
 * The hooks of the observer are called on the paths of commands, and mostly only count.
 * Threading: event loop only. */
#ifndef SYNOD_EXT_INCIDENTS_WORKLOAD_H
#define SYNOD_EXT_INCIDENTS_WORKLOAD_H

#include "ext/incidents/suspects.h"
#include "node/frontend/observer.h"

#define WORKLOAD_WINDOW_S 5

void workload_init(struct node *n);
void workload_free(struct node *n);
/* Call it once per second. */
void workload_check(struct node *n);

extern const struct client_observer workload_observer;

/* Returns the client of this node that has recently written the most bytes to the bit set of
 * databases `dbs`, or NULL. The result is valid until the next reply. */
const struct incident_client *workload_top_writer(struct node *n, uint64_t dbs);
/* Writes this node's report for SYNOD GATHER USERS (docs/reference/http.md). */
void workload_reply_users(struct node *n, struct reply *out);

/* ---- queue_growth.c ---- */

struct queue_growth *queue_growth_new(struct node *n);
/* Call it after the node's requests have been freed. */
void queue_growth_free(struct queue_growth *q);
/* Counts the command if it appends to a list or a stream. */
void queue_growth_note_write(struct queue_growth *q, struct client *c, const struct command *cmd,
                             const struct cmd_args *a);
/* Counts the declared keys of a script, which stands for `weight` calls. */
void queue_growth_note_script(struct queue_growth *q, struct client *c, const struct command *cmd,
                              const struct cmd_args *a, uint64_t weight);
/* Measures the busiest queues. Call it once per window. */
void queue_growth_check(struct queue_growth *q);

#endif
