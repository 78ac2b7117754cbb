/* The parts of the S3 protocol that need no I/O: request headers, queries and XML replies. The
 * functions keep no state. */
#ifndef SYNOD_OBJECT_STORE_S3_PROTOCOL_H
#define SYNOD_OBJECT_STORE_S3_PROTOCOL_H

#include "base/buf.h"

struct s3_request {
    const char *method;
    /* For a listing or a version. Percent-encoded and sorted by name, because libcurl 7 signs it as
     * it is. */
    const char *query;
    struct bytes body;
    bool if_absent;
    bool first_byte; /* of the object is enough */
};

/* Appends the request's headers in the form of http_call.headers. libcurl adds the date and the
 * signature. `session_token` may be NULL. */
void s3_append_headers(struct buf *out, const struct s3_request *request,
                       const char *session_token);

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

/* Like s3_xml_text, for a part of an error reply that is shown to the user. Leaves `out` empty if
 * the text repeats a part of `secret`. */
void s3_quote_error(struct bytes xml, const char *name, struct bytes secret, char *out,
                    size_t out_size);

/* Parses a time of RFC 3339, such as 2030-01-31T12:00:00.5+01:00, into whole seconds since 1970.
 * Returns false if it is malformed or not later than 1970. */
bool s3_parse_time(const char *text, int64_t *unix_s);

#endif
