/* Checks the findings of `synod doctor` against the state of the cluster, at any moment of a run.
 */
#ifndef SYNOD_SIM_CHECKERS_FINDINGS_H
#define SYNOD_SIM_CHECKERS_FINDINGS_H

struct node;

/* Computes the node's findings. Returns the id of one that its state requires and that is missing,
 * or NULL. Call it within the node's host. */
const char *findings_missing(struct node *n);

#endif
