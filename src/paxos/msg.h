/* The wire encoding of Paxos messages and configurations. msg.c describes the format. The functions
 * keep no state. */
#ifndef SYNOD_PAXOS_MSG_H
#define SYNOD_PAXOS_MSG_H

#include "base/buf.h"
#include "paxos/paxos.h"

/* Appends the message to `out`, except for the values of its entries. The caller must send the
 * bytes of those values next, in order. */
void paxos_message_encode(const struct paxos_message *m, struct buf *out);
/* Decodes one message. `entries` and `values` must each have space for `max` elements. values[i] is
 * the value of entry i, borrowed from `in`; the caller turns it into a handle. Returns false and
 * leaves *m unchanged if the input is malformed. */
bool paxos_message_decode(struct bytes in, struct paxos_message *m, struct paxos_entry *entries,
                          struct bytes *values, uint32_t max);
const char *paxos_message_name(uint8_t type);
/* Appends the encoded configuration, which is the value of a CONFIG entry. paxos_config_decode in
 * paxos.h is the inverse. */
void paxos_config_encode(const struct paxos_config *c, struct buf *out);

#endif
