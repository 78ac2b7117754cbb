/* The background work of change feeds (src/features/feeds/README.md).
 *
 * The *relay* runs at every leader. It sends the committed events of the group's outbox
 * (features/feeds/node/feed_outbox.h) to each feed's stream, in order, and then deletes them. The
 * *driver* runs at the leader of group 0. It installs the catalog in all groups, and scans the
 * initial data.
 *
 * Both keep their progress in replicated rows, and every request may be repeated, so a new leader
 * continues where its predecessor stopped. Threading: event loop only. */
#ifndef SYNOD_FEATURES_FEEDS_NODE_FEEDS_H
#define SYNOD_FEATURES_FEEDS_NODE_FEEDS_H

#include "features/feeds/node/feed_outbox.h"
#include "base/fields.h"

/* Parts of the tick of a group that has an outbox. */
void feed_relay_tick(struct feed_outbox *o);
void feed_driver_tick(struct feed_outbox *o);
void feed_reader_stats_tick(struct feed_outbox *o);

/* Appends the INFO fields about readers, which only the leader of group 0 counts. */
void feed_reader_stats_put_info(const struct node *n, struct fields *out);

struct diagnosis;
struct node;
/* Adds the findings of `synod doctor` (findings.c). */
void feeds_diagnose(struct node *n, struct diagnosis *d);

#endif
