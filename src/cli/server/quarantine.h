/* Quarantines the data of a node whose disk was rolled back, for example by restoring a VM
 * snapshot. Such a node has forgotten its votes and must not resume under its old identity. Its
 * files are not deleted but moved to the subdirectory "aside-ID", and an empty node joins the
 * cluster in its place. */
#ifndef SYNOD_CLI_SERVER_QUARANTINE_H
#define SYNOD_CLI_SERVER_QUARANTINE_H

#include "base/io.h"
#include "base/log_level.h"

/* Quarantines the data directory `dir` if it is marked as rolled back, and otherwise does nothing.
 * Call it before opening the storage engine. A call after a crash completes an interrupted move.
 * Returns false, with a message in `error`, if the move fails. */
bool quarantine_if_rolled_back(struct io *io, const char *dir, log_line_fn *log, char *error,
                               size_t error_size);

#endif
