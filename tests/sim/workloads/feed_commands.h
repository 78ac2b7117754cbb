/* Clients that edit large collections, and one that repeats the edits from a feed with COMMANDS on
 * a sequential model, as `synod migrate --mirror` does on Redis. It gets omitted values with FEED
 * COPY. After the faults, the model must equal the database. */
#ifndef SYNOD_SIM_WORKLOADS_FEED_COMMANDS_H
#define SYNOD_SIM_WORKLOADS_FEED_COMMANDS_H

#include "sim/sim.h"

struct sim;
struct feed_commands;

struct feed_commands *feed_commands_new(struct sim *s, uint32_t db);
void feed_commands_free(struct feed_commands *w);
void feed_commands_stop_requests(struct feed_commands *w);
/* Returns true once the model has been found equal. Otherwise describes the wait in `missing`. */
bool feed_commands_made_progress(const struct feed_commands *w, char *missing, size_t size);

#endif
