/* Merges the INFO texts or the metrics of a host's lanes into those of the host.
 *
 * `parts` holds, for each lane, its index (one byte) and its text (a blob). The first part is that
 * of the lane which replies. The functions are pure, and skip whatever they cannot parse. */
#ifndef SYNOD_NODE_REPORT_LANE_MERGE_H
#define SYNOD_NODE_REPORT_LANE_MERGE_H

#include "base/fields.h"

/* Appends one INFO text. The first part has the encoding of struct fields instead of a text.
 * Counters and amounts are added up. Other fields have the worst value of any lane, or else that of
 * the first. */
void lane_merge_info(struct bytes parts, struct buf *out);
/* Appends the fields of the INFO text that another process has sent. All values are texts. */
void lane_parse_info(struct bytes text, struct fields *out);
/* Appends every lane's samples with the label `lane`. They are not added up, because Prometheus
 * would take the restart of one lane for a reset of the whole sum. */
void lane_merge_metrics(struct bytes parts, struct buf *out);

#endif
