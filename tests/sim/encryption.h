/* Encryption at rest on simulated nodes. In a quarter of the runs all nodes encrypt from their
 * first start, and in another quarter each node turns encryption on at a random start. A restart
 * may also rotate the master key. The in-memory storage engine is not encrypted. */
#ifndef SYNOD_SIM_ENCRYPTION_H
#define SYNOD_SIM_ENCRYPTION_H

#include "base/prng.h"

#include <stddef.h>

#define SIM_MASTER_KEYS_MAX 9

struct master_keys;
struct member;

/* This state belongs to the operator and the kernel, so it survives a lost or rolled-back disk. */
struct member_encryption {
    struct prng random;
    uint32_t master_key_count; /* 0: encryption is off */
};

void member_encryption_init(struct member *m);
/* Gives the member every key that another one has, because a backup needs that. Returns true if
 * the member must restart to get them. */
bool member_encryption_catch_up(struct member *m);
/* Sets m->config.keyring for a start of the node, as the server does. Returns false with a message
 * if the node must not start. */
bool member_encryption_open(struct member *m, char *error, size_t error_size);
void member_encryption_close(struct member *m);
/* Returns true unless the running node encrypts and still has plaintext in its WAL. */
bool member_encryption_is_complete(const struct member *m);
/* Returns the first `count` of the master keys that the nodes use in turn. `random` is borrowed. */
struct master_keys *sim_master_keys(uint32_t count, struct prng *random);

#endif
