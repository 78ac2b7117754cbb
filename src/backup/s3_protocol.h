/* The parts of the S3 protocol that need no I/O: request signing, and reading XML replies.
 *
 * Requests are signed here and not by libcurl, because its signing of paths, queries and headers
 * differs between the versions that synod may load. The functions keep no state. */
#ifndef SYNOD_BACKUP_S3_PROTOCOL_H
#define SYNOD_BACKUP_S3_PROTOCOL_H

#include "base/buf.h"

struct s3_credentials {
    const char *access_key, *secret_key, *region;
    const char *session_token; /* may be NULL */
};

struct s3_request {
    const char *method, *host;
    const char *path;  /* percent-encoded; begins with '/' */
    const char *query; /* percent-encoded and sorted by name; may be "" */
    struct bytes body;
    bool if_absent;
};

/* Appends the request's headers, signed with AWS Signature Version 4 for the Unix time `now_s`, in
 * the form of http_call.headers. */
void s3_sign(const struct s3_credentials *credentials, const struct s3_request *request,
             int64_t now_s, struct buf *headers);

/* Appends `text`, percent-encoded as a value in a query. */
void s3_append_encoded(struct buf *out, struct bytes text);

/* Finds the first element called `name` in *xml, sets *contents to its undecoded contents, and
 * advances *xml past it. Returns false if there is no such element, or it is not closed. This
 * suffices for S3's replies, in which no element contains another of the same name. */
bool s3_xml_next(struct bytes *xml, const char *name, struct bytes *contents);

/* Writes the decoded text of the first element called `name` to `out`, with a NUL. Characters other
 * than printable ASCII become '?'. Returns false if the element is missing (`out` is then empty) or
 * had to be truncated. */
bool s3_xml_text(struct bytes xml, const char *name, char *out, size_t out_size);

#endif
