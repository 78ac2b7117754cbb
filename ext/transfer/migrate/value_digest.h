/* Reduces the reply of DUMP to hashes that do not depend on the server or on the value's encoding.
 * A payload is untrusted, so a sandboxed child process parses it.
 *
 * A digest omits the state in which a real replica also differs from its master: a HyperLogLog's
 * encoding and cached count, and a stream's consumers without pending entries, delivery counts and
 * times, entries-read counters and idempotency tokens. The members of a JSON object count in any
 * order, and its numbers by their values. Single-threaded; calls block. */
#ifndef SYNOD_TRANSFER_MIGRATE_VALUE_DIGEST_H
#define SYNOD_TRANSFER_MIGRATE_VALUE_DIGEST_H

#include "ext/transfer/migrate/key_copy.h"

/* The most digests that may be requested and not yet received. They fit into a pipe. */
#define VALUE_DIGEST_WINDOW 128

enum digest_part {
    DIGEST_TYPE, /* 0 if the key does not exist, and then all parts are 0. */
    DIGEST_CONTENT,
    DIGEST_EXPIRY,
    DIGEST_FIELD_EXPIRY,
    DIGEST_STREAM_IDS,
    DIGEST_GROUPS,
    DIGEST_PENDING,
    DIGEST_PARTS
};

struct value_digest {
    uint64_t part[DIGEST_PARTS];
    /* The count of a JSON document's doubles, and a weighted sum of their bits. They are compared
     * with a tolerance, because RedisJSON's parser changes the last digits of some. */
    uint64_t doubles, doubles_sum;
    bool malformed;
};

/* Unix times that limit what a digest says about expiry. */
struct digest_times {
    int64_t horizon_ms;    /* A key or field that expires earlier counts as absent. */
    int64_t exact_from_ms; /* All earlier expiry times count as equal. */
};

struct digester {
    int pid, to, from;
};

/* Starts the child process. Returns false with a message in `error`. */
bool digester_open(struct digester *d, char error[SOURCE_ERROR_MAX]);
void digester_close(struct digester *d);
/* Requests the digest of a copy. Returns false with a message in `error` if the child has died. */
bool digester_send(struct digester *d, const struct key_copy *copy, struct digest_times times,
                   char error[SOURCE_ERROR_MAX]);
/* Returns the oldest requested digest, or false with a message in `error`. */
bool digester_receive(struct digester *d, struct value_digest *out, char error[SOURCE_ERROR_MAX]);

/* Returns a phrase such as "has a different expiry time", or NULL if the digests are equal. */
const char *value_digest_difference(const struct value_digest *source,
                                    const struct value_digest *synod);

#endif
