/* The files that Redis's directives name, outside of the node's data directory: the log, the pid
 * file, the Unix socket, and the data that a Redis server has left behind. */
#ifndef SYNOD_CLI_SERVER_REDIS_FILES_H
#define SYNOD_CLI_SERVER_REDIS_FILES_H

#include "cli/server/config.h"

/* Redirects standard output to the log file, logs the warning about ignored directives, and looks
 * for a Redis dump or append-only file. Returns EXIT_FAILED after printing an error if a new node
 * would serve an empty database in the place of that data. Call it before the data directory is
 * created. */
int redis_files_open(const struct server_options *o, log_line_fn *log);
/* Refuses a missing `dir`, as Redis does, because its volume may not be mounted. */
[[nodiscard]] int redis_files_check_dir(const struct server_options *o);
/* Sets the Unix socket's permissions and writes the pid file. Call it once the node listens.
 * Returns EXIT_DONE, or EXIT_FAILED after printing an error. */
int redis_files_publish(const struct server_options *o, log_line_fn *log);
/* Removes the Unix socket and the pid file, at a clean stop. */
void redis_files_remove(const struct server_options *o);

#endif
