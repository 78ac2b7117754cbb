/* `synod migrate --verify`: compares every key and function library of the source with synod, in
 * both directions, while the source may be taking writes. See ext/transfer/migration.md. */
#ifndef SYNOD_TRANSFER_MIGRATE_VERIFY_H
#define SYNOD_TRANSFER_MIGRATE_VERIFY_H

#include "ext/transfer/migrate/source.h"

/* `at` is the address of a node of synod. timeout_ms limits each wait for the running migration.
 * With `repair`, keys that differ are copied again. Prints a report, and returns EXIT_DONE if no
 * difference remains, 3 if none remains but some keys could not be compared, or EXIT_FAILED. */
int migrate_verify(const struct source *source, const char *at, uint32_t timeout_ms, bool repair);

#endif
