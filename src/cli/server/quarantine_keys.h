/* Extends a rotation of the master key to the folders "aside-*" (quarantine.h). Each has its own
 * file of data keys, and may hold the last copy of some writes. It must therefore stay readable
 * after the operator has destroyed the previous master key.
 *
 * Threading: any thread, but one call at a time for each data directory. */
#ifndef SYNOD_CLI_SERVER_QUARANTINE_KEYS_H
#define SYNOD_CLI_SERVER_QUARANTINE_KEYS_H

#include "crypto/master_keys.h"

enum quarantine_keys_result : uint8_t {
    QUARANTINE_KEYS_CURRENT,
    QUARANTINE_KEYS_FOREIGN, /* None of the given master keys opens some file. */
    QUARANTINE_KEYS_FAILED,  /* Some file may still need one of the previous master keys. */
};

/* Wraps the data keys of all quarantines in the data directory `dir`, and of the lanes and
 * quarantines within them, with the current master key. Blocks. Returns the worst result, with a
 * message in `error` unless that is QUARANTINE_KEYS_CURRENT. */
[[nodiscard]] enum quarantine_keys_result quarantine_keys_rotate(const char *dir,
                                                                 struct master_keys *masters,
                                                                 char *error, size_t error_size);

#endif
