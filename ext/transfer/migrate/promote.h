/* `synod migrate --promote`: ends a migration and opens synod for writes.
 *
 * Every write that the source has acknowledged is in synod before synod accepts a write, and the
 * source acknowledges no write afterwards. See ext/transfer/migration.md. */
#ifndef SYNOD_TRANSFER_MIGRATE_PROMOTE_H
#define SYNOD_TRANSFER_MIGRATE_PROMOTE_H

#include "ext/transfer/migrate/source.h"

/* `at` is the address of a node of synod. timeout_ms limits each wait for the migration, and the
 * pause at the source. `force` accepts keys that could not be migrated, masters that are
 * unreachable, and masters whose writes cannot be stopped. Returns the exit status. */
int migrate_promote(const struct source *source, const char *at, uint32_t timeout_ms, bool force,
                    bool reversible);

#endif
