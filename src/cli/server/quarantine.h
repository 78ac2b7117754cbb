/* Quarantines the data of a node whose disk was rolled back, for example by restoring a VM
 * snapshot. Such a node has forgotten its votes and must not resume under its old identity. Its
 * files are not deleted but moved to the subdirectory "aside-ID", and an empty node joins the
 * cluster in its place. The same happens to a removed node that starts with --seeds. Only an
 * operator or an erasure deletes such a subdirectory. */
#ifndef SYNOD_CLI_SERVER_QUARANTINE_H
#define SYNOD_CLI_SERVER_QUARANTINE_H

#include "base/io.h"
#include "base/log_level.h"
#include "node/host_info.h"

#define QUARANTINE_PREFIX "aside-"

/* If the data directory `dir` is marked as rolled back (reverted to an older state, as by restoring
 * a VM snapshot), moves its files to a subdirectory so that the node starts empty. Otherwise does
 * nothing. Call it before opening the storage engine. A call after a crash completes an interrupted
 * move. Returns false, with a message in `error`, if the move fails. */
bool quarantine_if_rolled_back(struct io *io, const char *dir, log_line_fn *log, char *error,
                               size_t error_size);
/* Moves files of the closed storage engine to a new quarantine. Each of the `names` ends with a
 * NUL. Returns false, with a message in `error`, if the move fails. */
bool quarantine_engine_files(struct io *io, const char *dir, const struct buf *names,
                             log_line_fn *log, char *error, size_t error_size);
/* Returns true if the directory of a removed lane must not be deleted, because it has
 * replicas, a mark of a fork, or a quarantine. It then becomes "aside-lane-N" in the host's data
 * directory `dir`. */
bool quarantine_lane(const char *dir, const char *lane_dir, bool has_replicas, log_line_fn *log);
/* Counts the quarantines in the data directory `dir`, or only those whose data was not completely
 * encrypted when it was set aside. */
uint32_t quarantine_count(const char *dir, bool only_plaintext);
/* Reads the file of data keys in the folder `name` of the open directory `dir`. Returns 0 or a
 * negative errno. */
[[nodiscard]] int quarantine_read_keys(int dir, const char *name, struct buf *out);
/* Sets info->set_aside and info->lost_writes. */
void quarantine_describe(const char *dir, struct node_host_info *info);
/* Implements node_callbacks.delete_set_aside. An operator who has renamed a quarantine wants to
 * keep it, so the result is then -EPERM. */
int quarantine_delete_all(const char *dir, int64_t age_min_s, log_line_fn *log);

#endif
