/* The state of the node's scrub (scrub.c) that the repair of a replica needs.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_SCRUB_H
#define SYNOD_NODE_GROUPS_SCRUB_H

#include <stdint.h>

struct node;

/* Returns true if the node has started with a file that was known to be damaged, and has not found
 * the unreadable keys again yet. They may belong to any of its replicas. */
bool scrub_has_unlocated_damage(const struct node *n);
/* Returns true if a replica's files were read within the last hour, and the replica knows of any
 * damage. Otherwise starts a scan. `written_at` is when all its rows were ingested, or 0. */
[[nodiscard]] bool scrub_verify(struct node *n, uint64_t written_at);
/* Locates the unreadable keys again at once, or shortly after a salvage that is running. Call it
 * when some of them may have been deleted. */
void scrub_salvage_again(struct node *n);
/* Returns true from such a call until the next salvage ends. */
bool scrub_awaits_salvage(const struct node *n);

#endif
