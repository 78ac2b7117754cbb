/* The wire encoding of Paxos messages and of a group's member list. msg.c describes the format. The
 * functions keep no state. */
#ifndef SYNOD_PAXOS_MSG_H
#define SYNOD_PAXOS_MSG_H

#include "base/buf.h"
#include "paxos/paxos.h"

/* Appends an encoded Paxos message to `out`, except for the payloads of its log entries. The caller
 * must send the bytes of those payloads next, in order. */
void paxos_message_encode(const struct paxos_message *m, struct buf *out);
/* Decodes one Paxos message into *m. `entries` and `values` must each have space for `max`
 * elements. values[i] is the payload of log entry i, borrowed from `in`; the caller wraps it in the
 * opaque handle that the entry stores. Returns false and leaves *m unchanged if the input is
 * malformed. */
bool paxos_message_decode(struct bytes in, struct paxos_message *m, struct paxos_entry *entries,
                          struct bytes *values, uint32_t max);
const char *paxos_message_name(uint8_t type);
/* Appends a group's encoded member list, which is the payload of a membership change log entry.
 * paxos_config_decode in paxos.h is the inverse. */
void paxos_config_encode(const struct paxos_config *c, struct buf *out);

#endif
