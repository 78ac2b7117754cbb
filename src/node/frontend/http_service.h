/* The hooks of a feature that serves paths of the HTTP port (struct feature, core/feature.h). The
 * port (http.c) parses the head, waits for the body and closes the connection after the response.
 * The feature authenticates the request, and writes the whole response to io_conn_out(conn).
 *
 * All hooks are required. Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_HTTP_SERVICE_H
#define SYNOD_NODE_FRONTEND_HTTP_SERVICE_H

#include "node/core/core.h"
#include "node/frontend/http_request.h"

/* The work that all responses may do in one tick, in bytes. No response may need more. */
#define HTTP_TICK_BYTES_MAX (4u << 20)

struct http_service {
    /* Returns true if the request's path is the feature's. */
    bool (*claims)(const struct http_request *r);
    /* Checks the head. Returns the size of the body to wait for, which the feature must bound, or
     * -1 after writing an error response. It is called again whenever more of the body arrives. */
    int64_t (*check)(struct node *n, struct io_conn *conn, const struct http_request *r);
    /* Serves a request that has passed the check. Returns NULL after writing the response, or else
     * the state of a pending response. */
    void *(*serve)(struct node *n, struct io_conn *conn, const struct http_request *r,
                   struct bytes body);
    /* Called at once and then in each tick. Returns true once the response is written. The size of
     * the response is deducted from *bytes_left. A larger one must wait for the next tick. */
    bool (*poll)(void *pending, size_t *bytes_left);
    /* Called once for each pending response, also if the connection closes before it is written. */
    void (*free)(void *pending);
};

#endif
