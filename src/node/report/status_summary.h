/* The health of the cluster in one sentence, for the field cluster.summary of SYNOD STATUS. */
#ifndef SYNOD_NODE_REPORT_STATUS_SUMMARY_H
#define SYNOD_NODE_REPORT_STATUS_SUMMARY_H

#include <jansson.h>

/* Returns a new JSON string that summarizes `status`, whose format is in cli/admin/status.h. */
json_t *status_summary(const json_t *status);

struct node;
/* Adds the objects "layout", "zones" and "security", and those of the features (status.c). */
void status_put_sections(struct node *n, json_t *cluster);

#endif
