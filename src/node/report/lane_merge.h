/* Merges the INFO fields or the metrics of a host's lanes into those of the host.
 *
 * `parts` holds, for each lane, its index (one byte) and its report (a blob). The first part is
 * that of the lane which replies. The functions are pure. */
#ifndef SYNOD_NODE_REPORT_LANE_MERGE_H
#define SYNOD_NODE_REPORT_LANE_MERGE_H

#include "base/fields.h"

/* Appends one INFO text. The reports have the encoding of struct fields.
 * Counters and amounts are added up. Other fields have the worst value of any lane, or else that of
 * the first. */
void lane_merge_info(struct bytes parts, struct buf *out);
/* Appends every lane's samples with the label `lane`. They are not added up, because Prometheus
 * would take the restart of one lane for a reset of the whole sum. */
void lane_merge_metrics(struct bytes parts, struct buf *out);

#endif
