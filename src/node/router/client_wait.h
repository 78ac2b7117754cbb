/* The reason why a node does not run a client's next command. A client has at most one reason at a
 * time, and CLIENT LIST shows it in the field `wait`. The command stays in the input buffer
 * meanwhile, and is parsed again afterwards.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_ROUTER_CLIENT_WAIT_H
#define SYNOD_NODE_ROUTER_CLIENT_WAIT_H

#include <stdbool.h>

struct client;

enum client_wait {
    CLIENT_WAIT_NONE,

    /* The node postpones the command, and checks again at its next tick (frontend/client.c). */
    CLIENT_WAIT_PAUSE,       /* CLIENT PAUSE */
    CLIENT_WAIT_USER_LIMIT,  /* the user's limit on commands per second or on bytes in flight */
    CLIENT_WAIT_SUBSCRIBERS, /* the command may publish, and subscribers are far behind */
    CLIENT_WAIT_SETTINGS,    /* the node has just started or reconnected, and fetches the map */
    CLIENT_WAIT_MEMORY,      /* the memory budget is used up, and the client has unread replies */

    /* The command needs something first. Only the module that fetches it ends the wait. */
    CLIENT_WAIT_SCRIPT,        /* a script's code from group 0 (frontend/script.c) */
    CLIENT_WAIT_FUNCTIONS,     /* the function libraries from group 0 (frontend/script.c) */
    CLIENT_WAIT_EARLY_COMMAND, /* the reply to SCRIPT LOAD or EXISTS in MULTI (frontend/multi.c) */
    CLIENT_WAIT_PAYLOAD,       /* the decoded payload of RESTORE (frontend/restore.c) */
    CLIENT_WAIT_DIGEST,        /* the end of its digest (frontend/digest.c) */
    CLIENT_WAIT_LOGIN,         /* a feature's verdict on its secret (frontend/login.h) */
    CLIENT_WAIT_READ_INDEX,    /* a read index or rows at a follower (frontend/read_rounds.c) */

    /* client_wait_reason derives these from the client's state. They are never stored in `wait`. */
    CLIENT_WAIT_CLOSING,  /* the connection closes once its replies are sent */
    CLIENT_WAIT_BLOCKED,  /* an earlier command, such as BLPOP, waits for a key */
    CLIENT_WAIT_ORDER,    /* the command must not overtake an earlier one (txn/order.h) */
    CLIENT_WAIT_PIPELINE, /* the client has too many unfinished commands or unread replies */
};

/* Makes the next command wait for one of the reasons up to CLIENT_WAIT_READ_INDEX. The client must
 * not be waiting for any of those yet. */
void client_stall(struct client *c, enum client_wait reason);
/* Ends the wait, which must have this reason, and reads the client's input again. */
void client_resume(struct client *c, enum client_wait reason);
/* Call when the client is freed. */
void client_wait_end(struct client *c);
enum client_wait client_wait_reason(const struct client *c);
/* Returns the reason's name in CLIENT LIST, as a static string. */
const char *client_wait_name(enum client_wait reason);

static inline bool client_wait_is_postponement(enum client_wait reason)
{
    return reason >= CLIENT_WAIT_PAUSE && reason <= CLIENT_WAIT_MEMORY;
}

#endif
