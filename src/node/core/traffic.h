/* Counts the commands of this node's clients by what sharding would cost them (ring/layout.h), and
 * samples two keys that are used together although their hash slots differ.
 *
 * The counts depend on slots and not on groups, so they describe the same traffic in any layout.
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_TRAFFIC_H
#define SYNOD_NODE_CORE_TRAFFIC_H

#include "ring/layout.h"

struct traffic_key {
    uint16_t slot;
    uint8_t db, size;
    uint8_t name[124]; /* a prefix of the key */
};

struct traffic {
    uint64_t count[LAYOUT_COUNTERS];
    uint64_t client;                 /* the id of the client that has used `first` */
    struct traffic_key first;        /* of the command or pipeline that is being sampled */
    struct traffic_key script_first; /* of the running script */
    struct traffic_key pair[2]; /* the latest sample; there is none while their slots are equal */
};

/* Returns true if the current command's keys should be sampled. Samples are runs of commands, so
 * that they include the neighbours in a pipeline. */
static inline bool traffic_wants_keys(const struct traffic *t)
{
    return t->count[LAYOUT_KEYED] % 2048 < 32;
}

/* Samples a key. `continues` is true if it is used together with the client's previous one. */
void traffic_note_key(struct traffic *t, uint64_t client, bool continues, uint8_t db,
                      struct bytes key, uint16_t slot);
/* The same for a key that the running script accesses. */
void traffic_note_script_key(struct traffic *t, bool continues, uint8_t db, struct bytes key,
                             uint16_t slot);

#endif
