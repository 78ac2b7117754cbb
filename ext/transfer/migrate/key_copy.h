/* Fetches one key from the source of a migration, and replaces the key in synod.
 *
 * One transaction at the source reads the value (DUMP), the expiry time and the replication offset.
 * The copy therefore contains the effect of every command that ends at or before `offset` in the
 * replication stream, and of no later one. synod's RESTORE reads the DUMP formats of Redis and
 * Valkey, including the expiry times of hash fields. All calls block. */
#ifndef SYNOD_TRANSFER_MIGRATE_KEY_COPY_H
#define SYNOD_TRANSFER_MIGRATE_KEY_COPY_H

#include "ext/transfer/migrate/source.h"
#include "redis/protocol/failure.h"

#define KEY_COPY_ARGS_MAX    6
#define KEY_COPY_NAME_MAX    160
#define KEY_COPY_PAYLOAD_MAX (1u << 30)

/* Initialize with {0}. One struct can receive many keys in turn. */
struct key_copy {
    struct buf payload; /* The reply of DUMP. Empty if the source does not have the key. */
    int64_t expire_ms;  /* A Unix time, or -1 if the key does not expire. */
    char replication_id[SOURCE_ID_MAX];
    int64_t offset;
    enum error_code code; /* The error code behind KEY_COPY_REFUSED, or ERROR_NONE. */
    char expire_text[24]; /* Storage for key_copy_command(). */
};

enum key_copy_result {
    KEY_COPY_OK,
    /* Another node of the source cluster has the key or its slot (MOVED, ASK or TRYAGAIN), or the
     * server is no longer a master, or is loading or busy. Discover the layout and try again. */
    KEY_COPY_MOVED,
    KEY_COPY_REFUSED, /* The source replied with another error, or synod lacks the key's type. */
    KEY_COPY_BROKEN   /* The connection failed. Free it and connect again. */
};

/* Fetches a key over a connection from source_connect(), and leaves database `db` selected. `error`
 * receives a message unless the result is KEY_COPY_OK. */
enum key_copy_result key_copy_fetch(struct client *source, uint64_t db, struct bytes key,
                                    struct key_copy *copy, char error[SOURCE_ERROR_MAX]);
void key_copy_deinit(struct key_copy *copy);

/* Read many keys of the selected database in a pipeline, from the source or from synod: append any
 * number of requests, and then receive as many copies. These copies have no offset, and their value
 * and expiry time are read separately. The payload is empty unless the result is KEY_COPY_OK. */
void key_copy_request(struct client *c, struct bytes key);
enum key_copy_result key_copy_receive(struct client *c, struct key_copy *copy,
                                      char error[SOURCE_ERROR_MAX]);

/* Returns true if `r` is an error that KEY_COPY_MOVED stands for. */
bool key_copy_is_redirect(const struct client_reply *r);

/* Fills in the one command, RESTORE or DEL, that makes `key` in the selected database equal to the
 * copy, and returns its argument count. The command is idempotent and may be part of a transaction.
 * The arguments point into `key` and *copy. */
size_t key_copy_command(struct key_copy *copy, struct bytes key,
                        struct bytes argv[KEY_COPY_ARGS_MAX]);

/* Returns true if the value may be too large for that command. Use key_copy_import() then. */
bool key_copy_is_large(const struct key_copy *copy);
/* Replaces the key in the cluster of the node at `at` in many steps, as the first copy does.
 * Readers can see a partial value meanwhile, so move the checkpoint only afterwards. `run` is the
 * reply of SYNOD FOLLOW START. Returns false with a message in `error`. */
bool key_copy_import(const struct key_copy *copy, uint64_t db, struct bytes key, const char *at,
                     int64_t run, char error[SOURCE_ERROR_MAX]);

/* Writes `key` in quotes for a message, escaped and possibly shortened, and returns `out`. */
const char *key_copy_name(struct bytes key, char out[KEY_COPY_NAME_MAX]);

#endif
