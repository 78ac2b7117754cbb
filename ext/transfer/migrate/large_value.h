/* Reads a value from synod that is too large for one reply of DUMP, in parts from a temporary
 * snapshot. The call blocks. */
#ifndef SYNOD_TRANSFER_MIGRATE_LARGE_VALUE_H
#define SYNOD_TRANSFER_MIGRATE_LARGE_VALUE_H

#include "ext/transfer/migrate/sides.h"

/* Replaces *payload with the value in the format of DUMP, without a checksum. Uses s->synod, so no
 * reply may be outstanding there. Returns false with a message in s->error and an empty payload. */
bool large_value_read(struct sides *s, unsigned db, struct bytes key, struct buf *payload);

#endif
