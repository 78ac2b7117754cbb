/* Maps a key to its hash slot exactly as Redis Cluster does: the CRC16 (XMODEM) of the key, modulo
 * 16384. If the key has a hash tag, which is a non-empty text between the first { and the next },
 * only the tag is hashed. The functions are pure and may be called from any thread. */
#ifndef SYNOD_RING_SLOT_H
#define SYNOD_RING_SLOT_H

#include "base/bytes.h"

#define SLOT_COUNT 16384

/* Returns the CRC-16/XMODEM checksum of `s`, as defined in the Redis Cluster specification. */
uint16_t slot_crc16(struct bytes s);
/* Returns the hash tag of `key`, which is empty if the key has none. */
struct bytes slot_hash_tag(struct bytes key);
/* Returns the hash slot that Redis Cluster gives `key`, from 0 to SLOT_COUNT - 1. The server must
 * also apply its cluster's rules (ring/colocation.h), so it calls node_slot or view_slot. */
uint16_t slot_of(struct bytes key);

#endif
