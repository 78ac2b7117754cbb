/* The tools that load data keep temporary copies of it, which they cannot encrypt, because they
 * have no master key. For a cluster that encrypts at rest, the operator must choose their place
 * with --spool-dir. TMPDIR is no such choice, because a login session may have set it. */
#ifndef SYNOD_TRANSFER_IMPORT_PLAINTEXT_H
#define SYNOD_TRANSFER_IMPORT_PLAINTEXT_H

#include "cli/retry_client.h"

/* Call it before writing such a copy to a default place. Returns false after printing an error if
 * the cluster encrypts, or does not tell. */
[[nodiscard]] bool plaintext_is_allowed(struct retry_client *cluster);

#endif
