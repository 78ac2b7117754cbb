/* Regular expressions for JSONPath filters, whose every step is charged to a meter. The syntax is
 * PCRE2's, which includes I-Regexp (RFC 9485). One thread uses a struct regex at a time. */
#ifndef SYNOD_JSON_REGEX_H
#define SYNOD_JSON_REGEX_H

#include "json/json.h"

#define REGEX_BYTES_MAX      1024
#define REGEX_HEAP_BYTES_MAX (8u << 20)

/* Keeps the compiled form of the most recent pattern. */
struct regex;

enum regex_result {
    REGEX_NO_MATCH, /* also the result of an invalid pattern, as RFC 9535 requires */
    REGEX_MATCH,
    REGEX_STOPPED, /* by the meter or by one of the limits above */
};

/* `meter` must outlive the result. If `whole` is true, a pattern must match
 * the entire subject. */
struct regex *regex_new(const struct jv_meter *meter, bool whole);
void regex_free(struct regex *r); /* accepts NULL */

/* The bytes of `pattern` must remain valid until the next call. */
enum regex_result regex_test(struct regex *r, struct bytes pattern, struct bytes subject);

#endif
