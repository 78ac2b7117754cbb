/* Readers that hold shared locks beside two writers. One writer sets a pair of keys in two groups
 * to one value, and the other sets a single key. The readers overlap each other, and some go idle
 * between BEGIN READ ONLY and COMMIT for longer than a writer would wait.
 *
 * A reader that commits must have seen an equal pair; otherwise a lock was dropped silently
 * (SIM_ATOMICITY). Without faults both writers must keep succeeding. A third of the seeds have
 * these callers. */
#ifndef SYNOD_SIM_WORKLOADS_READERS_H
#define SYNOD_SIM_WORKLOADS_READERS_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct readers;

/* Call after workload_new. Returns NULL if this seed has none; the functions below accept NULL. */
struct readers *readers_new(struct sim *s);
void readers_free(struct readers *r);             /* after workload_free */
void readers_require_progress(struct readers *r); /* each writer must get past an idle reader */
void readers_stop_requests(struct readers *r);    /* no new requests; idle readers go on */
bool readers_made_progress(const struct readers *r, char *missing, size_t size);

#endif
