/* The change feed workload (SIM_WITH_FEEDS).
 *
 * Writers change strings and hashes in two databases, with plain commands, transactions, scripts,
 * expiry and flushes. The second database is full, so its keys are evicted. Three consumers each
 * create a feed and rebuild a copy from it, with XREAD or through a consumer group:
 * - The first starts before the writers, or else with the current data.
 * - The second starts with the current data at a random time.
 * - The third pauses, and has a short retention or backlog. After a FEEDGAP error it starts again.
 *
 * Any other FEEDGAP error fails the run, unless a disk was filled and a leader has logged that the
 * events of this feed no longer fit on it.
 *
 * checkers/feed_copy.h has the rules. A violation is reported as SIM_FEED, or as SIM_LIVENESS if a
 * copy does not become equal to the database. */
#ifndef SYNOD_SIM_WORKLOADS_FEED_H
#define SYNOD_SIM_WORKLOADS_FEED_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct feeds;

/* Creates the workload's clients. Call it after registers_new, which boots the clients' host.
 * The other functions accept NULL. */
struct feeds *feeds_new(struct sim *s);
void feeds_free(struct feeds *w); /* Call it after registers_free. */
/* Returns true if the writers send FLUSHALL, which invalidates the other workloads' histories. */
bool feeds_flush_all(const struct feeds *w);
/* Call it with each line that a node logs. */
void feeds_on_log_line(struct feeds *w, const char *line);
/* Stops the writers. The consumers then compare their copies with the database. */
void feeds_stop_requests(struct feeds *w);
/* Returns false, and describes the problem in `missing`, until every copy has been found equal. */
bool feeds_made_progress(const struct feeds *w, char *missing, size_t size);

#endif
