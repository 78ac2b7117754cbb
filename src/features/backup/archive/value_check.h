/* Checks that the rows of a key have the formats of src/redis/encoding. The commands assert these
 * formats, because a node wrote the rows itself. A backup comes from outside, and its checksums
 * prove nothing about its writer. The functions here assert nothing about their input.
 *
 * They check what is needed to read a value from end to end, but not that a collection's indexes
 * agree with its elements.
 *
 * Threading: the functions keep no state, and block on the engine. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_VALUE_CHECK_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_VALUE_CHECK_H

#include "store/engine.h"

enum value_verdict { VALUE_VALID, VALUE_MALFORMED, VALUE_UNREADABLE /* the engine failed */ };

/* Checks a meta row, and the rows of its elements in `engine`. If `engine` is NULL, checks only the
 * part of the value that is in the meta row. */
enum value_verdict value_check(struct engine *engine, struct bytes meta_key,
                               struct bytes meta_value);

#define VALUE_NAME_MAX 300
/* Describes the key of a meta row for a message, as in: the key "a\x00" in database 3. */
const char *value_name(struct bytes meta_key, char out[VALUE_NAME_MAX]);

#endif
