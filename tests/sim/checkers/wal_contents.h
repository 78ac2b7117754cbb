/* Decrypts a WAL file for the tests that search a disk for deleted data. */
#ifndef SYNOD_SIM_CHECKERS_WAL_CONTENTS_H
#define SYNOD_SIM_CHECKERS_WAL_CONTENTS_H

#include "base/buf.h"

struct keyring;

/* If `file` is an encrypted segment, appends the values of all entries in it that the keyring can
 * decrypt, whether or not recovery would read them. */
void wal_contents_decrypt(struct keyring *keyring, struct bytes file, struct buf *out);

#endif
