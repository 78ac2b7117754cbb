/* Reports the zones, their round-trip times, and whether the cluster would survive the loss of one.
 * The answer counts only the nodes that this node reaches now, whatever the setting `survive` is.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPORT_ZONE_STATUS_H
#define SYNOD_NODE_REPORT_ZONE_STATUS_H

#include "node/core/core.h"
#include "base/fields.h"

struct json_t;

/* Returns a new object for the field cluster.zones of SYNOD STATUS (cli/admin/status.h). */
struct json_t *zone_status_json(struct node *n);
/* Returns true if every group would keep its majority after the loss of any one zone. */
bool zone_status_survives(struct node *n);
/* Appends the fields of INFO's section Zones. */
void zone_status_put_info(struct node *n, struct fields *out);
/* Appends the samples of the metric synod_zone_rtt_seconds. */
void zone_status_put_rtts(struct node *n, struct buf *out);

#endif
