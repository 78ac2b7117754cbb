/* Classifies why a request timed out, and provides the matching failure. Threading: event loop
 * only. */
#ifndef SYNOD_NODE_ROUTER_TIMEOUT_H
#define SYNOD_NODE_ROUTER_TIMEOUT_H

#include "redis/protocol/failure.h"

struct node;
struct request;

enum timeout_cause {
    TIMEOUT_NO_LEADER,
    TIMEOUT_LOCKED,
    TIMEOUT_BUSY,
    TIMEOUT_STORAGE,
    TIMEOUT_EVICTION,
    TIMEOUT_DISK_FULL, /* the group has no space even for deletes (replica/disk_space.h) */
    TIMEOUT_LONG,
    TIMEOUT_PIPELINE,
    TIMEOUT_MOVING
};
enum timeout_cause request_timeout_cause(const struct request *r); /* r is WAITING */
enum failure timeout_failure(enum timeout_cause cause);
void timeout_count(struct node *n, enum timeout_cause cause); /* counts one rejection for INFO */

#endif
