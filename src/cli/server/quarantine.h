/* A data directory whose disk went back in time is not given up: what was in it is moved into a
 * folder of its own, "aside-ID", and an empty node joins in its place. */
#ifndef SYNOD_CLI_SERVER_QUARANTINE_H
#define SYNOD_CLI_SERVER_QUARANTINE_H

#include "base/io.h"
#include "base/log_level.h"

/* Before the engine is opened. True also where there is nothing to set aside. A crash in the midst
 * of it is taken up where it stopped. */
bool aside_past(struct io *io, const char *dir, log_line_fn *log, char *error, size_t error_size);

#endif
