/* Bounds the size of a log file, without an external tool. Threading: the function blocks. */
#ifndef SYNOD_CLI_SERVER_LOG_LIMIT_H
#define SYNOD_CLI_SERVER_LOG_LIMIT_H

#include <stdint.h>

#define LOG_LIMIT_SUFFIX ".old"

/* Renames `path` to PATH.old once the open file `fd` has half of `bytes_max`, where 0 means no
 * limit. Several processes may share the file. Returns 1 if the caller must open the path again, 0
 * if it may keep writing, or a negative errno if the file is full and cannot be renamed. */
int log_limit_rotate(int fd, const char *path, uint64_t bytes_max);

#endif
