/* Extends a rotation of the master key to the folders "aside-*" (quarantine.h). Each has its own
 * file of data keys, and may hold the last copy of some writes. It must therefore stay readable
 * after the operator has destroyed the previous master key.
 *
 * Threading: any thread, but one call at a time for each data directory. */
#ifndef SYNOD_CLI_SERVER_QUARANTINE_KEYS_H
#define SYNOD_CLI_SERVER_QUARANTINE_KEYS_H

#include "crypto/master_keys.h"

/* Wraps the data keys of all quarantines in the data directory `dir`, and of the lanes and
 * quarantines within them, with the current master key. Blocks. Returns false, with a message in
 * `error`, if some of them may still need another master key. */
[[nodiscard]] bool quarantine_keys_rotate(const char *dir, struct master_keys *masters, char *error,
                                          size_t error_size);

#endif
