/* Clients that fill streams and end them in every way, and one that reads a feed with STREAMENDS.
 *
 * Each transaction also appends the events that it must cause to a log in the slot of the stream,
 * so the logs are exact even if replies are lost. After the faults, the feed's events for each key
 * must equal its log. A missing, wrong or additional event is reported as SIM_LIVENESS.
 *
 * The clients only add entries until the feed exists. */
#ifndef SYNOD_SIM_WORKLOADS_FEED_ENDS_H
#define SYNOD_SIM_WORKLOADS_FEED_ENDS_H

#include "sim/sim.h"

struct sim;
struct feed_ends;

struct feed_ends *feed_ends_new(struct sim *s);
void feed_ends_free(struct feed_ends *w);
void feed_ends_stop_requests(struct feed_ends *w);
/* Returns true once all logs have been found equal. Otherwise describes the wait in `missing`. */
bool feed_ends_made_progress(const struct feed_ends *w, char *missing, size_t size);

#endif
