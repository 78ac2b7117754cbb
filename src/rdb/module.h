/* The types of Redis's modules that extensions read from dumps (docs/internals/extensions.md).
 *
 * The tables are constant. Their functions parse untrusted input in a sandboxed process. */
#ifndef SYNOD_RDB_MODULE_H
#define SYNOD_RDB_MODULE_H

#include "base/buf.h"
#include "base/extension.h"

struct rdb_parse; /* read_internal.h */

struct rdb_module {
    const char *name;                  /* the nine characters of the module's type */
    unsigned version_min, version_max; /* of its encoding */
    /* The only command that `read` emits, in upper case. The first call creates the key. The later
     * calls must fail if the key is missing, so that an import notices the loss of its copy. */
    const char *command;
    /* Reads the items after the module's id, up to and including RDB_MODULE_END, and emits commands
     * of about RDB_BYTES at most. Equal values must yield equal commands, because a migration
     * compares them. Returns false after rdb_fail, or if the callback has stopped. */
    bool (*read)(struct rdb_parse *p, unsigned version);
};
EXTENSION_LIST(rdb_modules, struct rdb_module);

/* Returns true if an extension's reader emits the command with this name, ignoring case. */
bool rdb_is_module_command(struct bytes name);

#endif
