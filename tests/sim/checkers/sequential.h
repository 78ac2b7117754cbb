/* The sequential model of the database: synod's own command code on one in-memory view of all
 * slots. It has no groups, locks, logs or caches. The differential tests tie that code to Redis. */
#ifndef SYNOD_SIM_CHECKERS_SEQUENTIAL_H
#define SYNOD_SIM_CHECKERS_SEQUENTIAL_H

#include "redis/command/command.h"

/* What a command's result depends on besides the data and its arguments. */
struct circumstances {
    int64_t now_ms;
    struct prng random;
    uint64_t full_dbs; /* the bit set of the databases that accept no more data */
    uint8_t cluster_version;
    uint32_t follow_epoch; /* in follow mode, expired data is hidden but not deleted */
    int64_t wall_ms;
    bool may_lag;
    uint64_t
        run_id_start;   /* it affects the shape of a tree, and so the blocks of a stream's DUMP */
    bool has_lost_keys; /* commands that need every key are then refused */
};
/* Sets view.lost_groups. */
void circumstances_set_lost_keys(const struct circumstances *at, struct view *v);

/* A key as it is stored, even if it has expired. */
struct key_state {
    uint64_t digest;   /* of the value with its fields' expiry times; 0 if the key does not exist */
    bool expires;      /* the key or one of its fields has an expiry time */
    int64_t expire_ms; /* of the key; -1 if it has none */
    int64_t first_expiry_ms; /* if `expires` is set: the earliest of those times */
    bool fields_expire;
    uint64_t outline; /* see sequential_outline */
};

#define OUTLINE_STRING_MAX 4096

/* Returns the digest of a key. `dump` is the reply of DUMP without the version and checksum. */
uint64_t sequential_digest(struct bytes dump);
/* Returns a digest of what every event of a feed shows: the reply of TYPE, and a
 * string or JSON text of at most OUTLINE_STRING_MAX bytes. It is 0 if the key does not exist. */
uint64_t sequential_outline(struct bytes type, struct bytes string);

struct sequential;

/* Copies `rules`, which may be NULL. */
struct sequential *sequential_new(const struct colocation *rules);
void sequential_free(struct sequential *m);

/* Starts a transaction in database `db`, and discards the writes of the previous one unless they
 * were committed. The view belongs to the model, and is valid until the next call. */
struct view *sequential_begin(struct sequential *m, uint8_t db, const struct circumstances *at);
/* Runs a data command in the transaction, and appends its RESP2 reply. `queued` is true inside
 * MULTI or BEGIN. */
void sequential_run(struct sequential *m, const struct cmd_args *a, bool queued, struct buf *reply);
/* Returns true if a search has this reply on an index that already has the transaction's writes. */
bool sequential_agrees_after_commit(struct sequential *m, const struct cmd_args *search,
                                    struct bytes reply);
/* Deletes the key if it has expired, or else its expired fields. */
void sequential_expire(struct sequential *m, struct bytes key);
void sequential_commit(struct sequential *m);
/* Drops all indexes at once, as a flush of database 0 does. */
void sequential_drop_indexes(struct sequential *m);
/* Adds a copy of a stored row, whose key must be new. */
void sequential_load_row(struct sequential *m, struct bytes key, struct bytes value);

/* Returns the committed state of a key. Unless `dump` is NULL, also appends the bytes from which
 * the digest is computed. Does not disturb the transaction. */
struct key_state sequential_key_state(struct sequential *m, uint8_t db, struct bytes key,
                                      struct buf *dump);

#endif
