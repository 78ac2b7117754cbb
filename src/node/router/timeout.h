/* Classifies why a request timed out, and provides the matching error reply. Threading: event loop
 * only. */
#ifndef SYNOD_NODE_ROUTER_TIMEOUT_H
#define SYNOD_NODE_ROUTER_TIMEOUT_H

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
const char *timeout_text(enum timeout_cause cause);                /* an error reply; static */
void timeout_count(struct node *n, enum timeout_cause cause); /* counts one rejection for INFO */
#define ERR_NO_LEADER                                                                              \
    "CLUSTERDOWN no leader could be reached for the keys of this command within 10 s; nothing "    \
    "was changed"
/* Errors for a request whose deadline passes after it has reached its leader. */
#define ERR_READ_TIMEOUT                                                                           \
    "TRYAGAIN timed out after 10 s: the command is long-running, or its group is overloaded or "   \
    "partitioned; nothing was changed, send it again"
#define ERR_WRITE_TIMEOUT                                                                          \
    "UNKNOWN timed out after 10 s: the command is long-running, or its group is overloaded or "    \
    "partitioned; the write may or may not have taken effect, check before you send it again"

#endif
