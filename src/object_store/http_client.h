/* A blocking HTTP client, with signing for S3, connection reuse and prompt cancellation.
 *
 * It uses libcurl, which it loads with dlopen. libcurl brings about 30 shared libraries with it,
 * which every start of synod would otherwise load, and which the release tarball could not link
 * statically.
 *
 * Thread-safe, except for http_client_new and http_client_free. */
#ifndef SYNOD_OBJECT_STORE_HTTP_CLIENT_H
#define SYNOD_OBJECT_STORE_HTTP_CLIENT_H

#include "object_store/object_store.h"

struct http_client;

/* The strings must outlive the client. */
struct http_client_options {
    const char *ca_file;          /* NULL: the system's certificates */
    uint32_t stall_timeout_s;     /* limits connecting, and transfers below 1 KiB/s */
    const atomic_bool *cancelled; /* ends all requests when it becomes true */
    const char *ca_option;        /* names the source of `ca_file` in errors */
};

struct http_call {
    const char *method, *url;
    const char *headers; /* lines of "name: value", each followed by a NUL; "" ends the list */
    /* For AWS Signature Version 4: the value of CURLOPT_AWS_SIGV4, and the credentials. NULL: the
     * request is not signed. */
    const char *signing, *access_key, *secret_key;
    struct bytes body;     /* sent with PUT and POST */
    size_t reply_size_max; /* for the body of a 200 reply; other bodies are truncated instead */
    struct buf *reply;     /* receives the body */

    /* Results. */
    long status;
    bool has_etag;
    char bucket_region[64]; /* the header x-amz-bucket-region, or "" */
    char version_id[1025];  /* the header x-amz-version-id, or "" */
};

enum http_outcome {
    HTTP_REPLIED, /* the whole reply has arrived, with any status */
    HTTP_TOO_LARGE,
    HTTP_CANCELLED,
    HTTP_TRANSIENT, /* a network error or a timeout; *error is set */
    HTTP_PERMANENT, /* an error that a retry cannot fix, such as a bad certificate; *error is set */
};

/* Returns NULL with *error set if libcurl cannot be loaded. */
struct http_client *http_client_new(const struct http_client_options *options,
                                    struct object_error *error);
void http_client_free(struct http_client *client);

/* Sends one request. Does not retry, and does not follow redirects. */
enum http_outcome http_client_call(struct http_client *client, struct http_call *call,
                                   struct object_error *error);

#endif
