/* Reference models of a collection that a single client owns: a sorted set, a stream with a
 * consumer group, or a hash whose fields expire. A model generates random commands and keeps a
 * naive copy of the collection, so it can predict each reply.
 *
 * The maximum number of members and the length of their names are random. Only a few long names fit
 * into one storage row (redis/encoding/counted_map.h), so a few hundred members already produce a
 * tree with several levels. */
#ifndef SYNOD_TESTS_SIM_MODEL_H
#define SYNOD_TESTS_SIM_MODEL_H

#include "base/buf.h"
#include "base/prng.h"

#define MODEL_READ_KINDS 4

struct model;

/* Creates a reference model that predicts the replies of commands on `key`, which is randomly a
 * sorted set, a stream or a hash. The model borrows `key` and the generator `random` until it is
 * freed. */
struct model *model_new(const char *key, struct prng *random);
void model_free(struct model *t);

/* The next two functions append an inline command to `text` and its expected reply to `expected`.
 * The prediction assumes that all earlier commands have completed. `now_ms` lets the model decide
 * when a field must have expired. It must come from a monotonic clock that is at most a few seconds
 * ahead of every node's clock. If there is no such clock, always pass 0. */

/* Generates a random write command for the modelled collection, and the reply that the database
 * should return. */
void model_next_write(struct model *t, uint64_t now_ms, struct buf *text, struct buf *expected);
/* Generates a read command for the modelled collection, and the reply that the database should
 * return. `which` selects the kind of read and must be below MODEL_READ_KINDS; 0 reads the whole
 * collection. */
void model_next_read(struct model *t, uint32_t which, uint64_t now_ms, struct buf *text,
                     struct buf *expected);

/* Returns true if the actual reply `raw` differs from the predicted reply to the last command only
 * in hash fields that may have expired. The reference model treats those fields as deleted from
 * then on. */
bool model_accepts_reply(struct model *t, struct bytes expected, struct bytes raw);

#endif
