/* Replaces the contents of a data directory for `synod recover`, so that a crash at any point loses
 * neither the old nor the new files.
 *
 *   recovery.new      The new files are being written. The old ones are untouched, and a node that
 *                     starts on them deletes the new ones.
 *   recovery.ready    The new files are durable, and the old ones are moving to recovery.old.
 *   recovery.placing  The new files are moving up. recovery.old then becomes aside-recovery-N.
 *
 * Each step begins with a rename of that one subdirectory. Files that synod has not created stay.
 * The functions block. Those that return int return 0 or a negative errno, and all that change the
 * data need the directory's lock. */
#ifndef SYNOD_CLI_SERVER_RECOVER_DIR_H
#define SYNOD_CLI_SERVER_RECOVER_DIR_H

#include "base/extension.h"
#include "base/log_level.h"

#include <limits.h>
#include <stdbool.h>

#define RECOVER_DIR_LOSS_FILE "lost-writes"

/* Deletes the new files of an attempt that has not reached recover_dir_commit. */
int recover_dir_discard(const char *dir);
/* Creates the empty directory for the new files, and writes its path to `fresh`. */
int recover_dir_begin(const char *dir, char fresh[PATH_MAX]);
/* Leaves a line about the lost writes with the old files, in RECOVER_DIR_LOSS_FILE, or removes it
 * if `text` is NULL. Call it before recover_dir_commit. */
int recover_dir_note_loss(const char *dir, const char *text);
/* Decides for the new files, which must be durable. */
int recover_dir_commit(const char *dir);
/* Returns true between recover_dir_commit and the end of recover_dir_finish. No node may start. */
bool recover_dir_is_unfinished(const char *dir);
/* Exchanges the files. Sets `aside` to the path of the old ones, or to "" if it has moved none. */
int recover_dir_finish(const char *dir, char aside[PATH_MAX]);

/* While a directory is *held*, a server that starts on it waits without locking it. A container can
 * thus keep running for `synod recover`. */
int recover_dir_hold(const char *dir, bool holds);
bool recover_dir_is_held(const char *dir);

struct server_options;
/* Implements --auto-recover. `run` locks the directory itself, and returns an exit status after
 * printing any error. The list has at most one entry. */
struct auto_recovery {
    int (*run)(const struct server_options *options, log_line_fn *log);
};
EXTENSION_LIST(auto_recoveries, struct auto_recovery);

#endif
