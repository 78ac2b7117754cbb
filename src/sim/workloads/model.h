/* Collections that one client has to itself: a sorted set, a stream with a group of consumers, or a
 * hash whose fields expire. Beside each is kept, as simply as can be, what it must be; so the
 * client knows beforehand what any command must be answered.
 *
 * How many members there may be, and how long their names are, is drawn. Of long ones few fit in a
 * row (redis/encoding/counted_map.h), so that a few hundred make several levels of rows. */
#ifndef SYNOD_SIM_WORKLOADS_MODEL_H
#define SYNOD_SIM_WORKLOADS_MODEL_H

#include "base/buf.h"
#include "base/prng.h"

#define MODEL_READ_KINDS 4

struct model;

/* Both are borrowed for as long as it lives. */
struct model *model_new(const char *key, struct prng *random);
void model_free(struct model *t);

/* Each appends a command, as a line, and the reply that it must get once all before it were
 * answered. now_ms tells when fields must be gone at the latest: by a clock that does not go back,
 * and of which no node's is more than some seconds behind. Always 0: nothing is known of that. */

/* One that writes. */
void model_next_write(struct model *t, uint64_t now_ms, struct buf *text, struct buf *expected);
/* One of TWIN_LOOKS that do not. The first asks for all that there is. */
void model_next_read(struct model *t, uint32_t which, uint64_t now_ms, struct buf *text,
                     struct buf *expected);

/* Has every command one reply that is right? Where fields expire it has not. */
bool model_is_exact(const struct model *t);
/* May this reply to the last command stand in place of the expected one? Fields that it says are
 * gone are so from now on. */
bool model_accepts_reply(struct model *t, struct bytes expected, struct bytes raw);

#endif
