/* Compares the values of a key up to what has expired: the key, or single fields of a hash.
 *
 * A stream's idempotency tokens are left out, because a dump does not say when they expire. */
#ifndef SYNOD_SIM_CHECKERS_EXPIRING_VALUE_H
#define SYNOD_SIM_CHECKERS_EXPIRING_VALUE_H

#include "base/buf.h"

/* A zeroed struct stands for a key that does not exist. */
struct expiring_value {
    uint64_t digest;   /* of everything but the fields and the expiry time */
    int64_t expire_ms; /* of the key; -1 if it has none */
    struct expiring_field *field;
    size_t fields, capacity; /* no fields unless it is a hash */
};

/* `dump` is the reply of DUMP without the version and checksum, or empty if there is no key. */
struct expiring_value expiring_value_of(struct bytes dump, int64_t expire_ms);
void expiring_value_deinit(struct expiring_value *v);

/* Returns true if the key does not exist, or if it or all its fields have expired by `now_ms`. */
bool expiring_value_is_gone(const struct expiring_value *v, int64_t now_ms);
/* Returns true if `after` is `before` without some of what has expired by `now_ms`. */
bool expiring_value_has_shrunk(const struct expiring_value *before,
                               const struct expiring_value *after, int64_t now_ms);
/* Returns true if the two differ only in what has expired by `now_ms`. The copy's expiry times may
 * be up to `shift_ms` earlier (commit_log.shift_ms). */
bool expiring_value_matches(const struct expiring_value *model, const struct expiring_value *copy,
                            int64_t now_ms, int64_t shift_ms);

#endif
