/* Parses the head of an HTTP/1.1 request (RFC 9112), and checks its Host and Origin fields.
 *
 * The HTTP port serves one request per connection and accepts no transfer coding, so there is never
 * a doubt about where a request ends. The functions accept any input and keep no state. Their
 * results borrow from the input. */
#ifndef SYNOD_NODE_FRONTEND_HTTP_REQUEST_H
#define SYNOD_NODE_FRONTEND_HTTP_REQUEST_H

#include "base/buf.h"

/* A field that the request lacks has a NULL `data`. */
struct http_request {
    struct bytes method, path; /* the path lacks the query */
    struct bytes host, origin, authorization, content_type, content_length, transfer_encoding;
    bool is_forwarded; /* it has a field that proxies add */
};

/* Parses `head`, which ends with the empty line. Returns false if it is malformed or repeats one of
 * the fields above. */
bool http_request_parse(struct bytes head, struct http_request *r);
bool http_path_is(const struct http_request *r, const char *path);
/* Returns true if the request has passed a proxy, or its Host is no loopback address. */
[[nodiscard]] bool http_is_remote(const struct http_request *r);
/* Returns what follows `scheme` in the Authorization field. The result has a NULL `data` if the
 * field is absent or has another scheme. */
struct bytes http_credentials(const struct http_request *r, const char *scheme);
/* Appends the decoded bytes to `out`. Returns false, and appends nothing, if the text is invalid.
 */
bool http_base64_decode(struct bytes base64, struct buf *out);
/* Decodes Basic credentials (RFC 7617) into the empty buffer `decoded`, from which *user and
 * *password borrow. Returns false if they are malformed. */
bool http_basic_decode(struct bytes base64, struct buf *decoded, struct bytes *user,
                       struct bytes *password);
/* Returns true if the Host field is an IP address, "localhost", or one of the comma-separated
 * `names`. Any other name may belong to a web site that has pointed it at this node in order to
 * read its responses (DNS rebinding). Ports are ignored. `names` may be NULL. */
bool http_host_is_known(struct bytes host, const char *names);
/* Returns true unless the Origin field shows that a page of another site has sent the request. */
bool http_is_same_origin(const struct http_request *r);

#endif
