/* The state of the node's scrub (scrub.c) that the repair of a replica needs.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_SCRUB_H
#define SYNOD_NODE_GROUPS_SCRUB_H

#include <stdint.h>

struct node;

/* Files count as intact for an hour after they were read. */
constexpr uint64_t SCRUB_VALID_NS = 3'600'000'000'000;

/* Returns true if the node has started with a file that was known to be damaged, and has not found
 * the unreadable keys again yet. They may belong to any of its replicas. */
bool scrub_has_unlocated_damage(const struct node *n);
/* Returns true if the node has read all its files within the last hour, and its replicas know of
 * any damage. Otherwise starts that scan. */
[[nodiscard]] bool scrub_verify(struct node *n);
/* Locates the unreadable keys again at once, or shortly after a salvage that is running. Call it
 * when some of them may have been deleted. */
void scrub_salvage_again(struct node *n);
/* Returns true from such a call until the next salvage ends. */
bool scrub_awaits_salvage(const struct node *n);

#endif
