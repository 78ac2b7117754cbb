/* Decides what a command in a replication stream means for synod, and how it changes the list of
 * stale keys. The functions are pure. */
#ifndef SYNOD_TRANSFER_MIGRATE_TRANSLATE_H
#define SYNOD_TRANSFER_MIGRATE_TRANSLATE_H

#include "ext/transfer/migrate/stale_keys.h"
#include "redis/command/command.h"

enum translation {
    TRANSLATE_IGNORE, /* The command changes no data. */
    TRANSLATE_MULTI,
    TRANSLATE_EXEC,
    TRANSLATE_SELECT,
    TRANSLATE_WRITE,      /* A command on keys that synod runs as the source did. */
    TRANSLATE_UNRELIABLE, /* A command on keys whose result may differ from the source's. */
    TRANSLATE_UNKNOWN,    /* synod lacks the command, or must not accept it from a source. */
    TRANSLATE_PUBLISH,
    TRANSLATE_FLUSH, /* FLUSHALL, FLUSHDB or CLUSTER FLUSHSLOT */
    TRANSLATE_SWAPDB,
    TRANSLATE_FUNCTION,
    TRANSLATE_INDEX, /* FT.CREATE or FT.DROPINDEX */
    TRANSLATE_SLOT_MOVE
};

/* Classifies a command, and rewrites *a in place if synod needs another form. */
enum translation translate_command(struct cmd_args *a, bool from_cluster);

/* The ways in which a TRANSLATE_WRITE command differs between valkey-json and synod. */
enum valkey_difference {
    VALKEY_SAME,
    VALKEY_PERSISTS,  /* Replacing a document also removes its expiry time. */
    VALKEY_UNRELIABLE /* The command may keep an empty document, or clear other types. */
};
enum valkey_difference translate_valkey_difference(const struct cmd_args *a);

/* Rewrites a FUNCTION command so that it may run twice. `storage` receives the new arguments. */
#define TRANSLATE_FUNCTION_ARGS_MAX 4
void translate_function(struct cmd_args *a, struct bytes storage[TRANSLATE_FUNCTION_ARGS_MAX]);

/* Returns true if the command has a key in a slot for which `slots` is false. */
bool translate_leaves_slots(const struct cmd_args *a, const bool *slots);
/* Returns true if the command's first arguments suffice to find all its keys. */
bool translate_has_leading_keys(const struct cmd_args *a);

/* The keys that a TRANSLATE_FLUSH command deletes. */
struct flush_scope {
    int64_t database, slot; /* -1 means all. */
    const bool *slots;      /* The slots of the source, or NULL for all. */
};
struct flush_scope translate_flush(const struct cmd_args *a, uint64_t database, const bool *slots);
bool flush_scope_has(const struct flush_scope *scope, uint64_t database, struct bytes key);

/* Each of these updates *stale for one command that runs in `database`. */

/* Returns false if a TRANSLATE_WRITE command must not be applied, because it depends on a stale
 * key. The keys that it writes are then stale too. */
bool translate_track_write(struct stale_keys *stale, uint64_t database, const struct cmd_args *a);
/* Lists the keys that a command would have written, or counts it if they are unknown. */
void translate_track_skipped(struct stale_keys *stale, uint64_t database, const struct cmd_args *a);
void translate_track_flush(struct stale_keys *stale, const struct flush_scope *scope);
void translate_track_swapdb(struct stale_keys *stale, const struct cmd_args *a);

#endif
