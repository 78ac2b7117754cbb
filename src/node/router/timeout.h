/* The causes for which a request runs out of time, and their error replies. Event loop only. */
#ifndef SYNOD_NODE_ROUTER_TIMEOUT_H
#define SYNOD_NODE_ROUTER_TIMEOUT_H

struct node;
struct request;

enum timeout_cause {
    TIMEOUT_NO_LEADER,
    TIMEOUT_LOCKED,
    TIMEOUT_BUSY,
    TIMEOUT_STORAGE,
    TIMEOUT_LONG,
    TIMEOUT_PIPELINE,
    TIMEOUT_MOVING
};
enum timeout_cause request_timeout_cause(const struct request *r); /* r is WAITING */
const char *timeout_text(enum timeout_cause cause);                /* an error reply; static */
void timeout_count(struct node *n, enum timeout_cause cause);      /* one refusal, for INFO */
#define ERR_NO_LEADER                                                                              \
    "CLUSTERDOWN no leader could be reached for the keys of this command within 10 s; nothing "    \
    "was changed"
/* For a request that its leader has, or has evaluated, when the deadline passes. */
#define ERR_READ_TIMEOUT                                                                           \
    "TRYAGAIN timed out after 10 s: the command is long-running, or its group is overloaded or "   \
    "cut off; nothing was changed, send it again"
#define ERR_WRITE_TIMEOUT                                                                          \
    "UNKNOWN timed out after 10 s: the command is long-running, or its group is overloaded or "    \
    "cut off; the write may or may not have been done"

#endif
