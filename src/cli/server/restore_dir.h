/* The data directory during `synod restore`. The file "restoring" exists from before the first row
 * is written until the last one is durable. A server refuses a directory with this file, so it can
 * never serve part of a backup. A later restore into the directory continues, or starts over.
 *
 * Threading: all functions block. */
#ifndef SYNOD_CLI_SERVER_RESTORE_DIR_H
#define SYNOD_CLI_SERVER_RESTORE_DIR_H

#include "base/io.h"

/* Returns true if the directory has a storage engine that is not part of an unfinished restore. */
bool restore_dir_has_data(const char *dir);

/* The other functions return false with a message. `io` holds the lock of `dir`. */

/* Succeeds if the directory is missing, empty, or left by a restore that did not finish. Changes
 * nothing. */
bool restore_dir_check_free(const char *dir, char *error, size_t error_size);
/* Marks a free directory as incomplete. Deletes the files of an earlier attempt, unless that was
 * encrypted like this one. */
bool restore_dir_begin(struct io *io, const char *dir, bool encrypts, char *error,
                       size_t error_size);
/* Deletes the engine of an earlier attempt. */
bool restore_dir_start_over(const char *dir, char *error, size_t error_size);
bool restore_dir_finish(struct io *io, const char *dir, char *error, size_t error_size);
/* Succeeds unless a restore into the directory has begun and not finished. */
bool restore_dir_check_complete(struct io *io, const char *dir, char *error, size_t error_size);

#endif
