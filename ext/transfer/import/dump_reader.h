/* Reads a Redis dump (RDB) file in a sandboxed child process (worker/worker_sandbox.h), because the
 * file is untrusted and its format has some 20 encodings. The child converts the file into commands
 * and sends them over a pipe. The parent accepts only the few commands that create data. */
#ifndef SYNOD_TRANSFER_DUMP_DUMP_READER_H
#define SYNOD_TRANSFER_DUMP_DUMP_READER_H

#include "rdb/read.h"

enum dump_event {
    DUMP_NOTHING, /* No event yet; wait until `fd` is readable. */
    DUMP_CHECKED, /* The file's checksum is valid, and commands follow. */
    /* The reader has produced the next item from the dump: a Redis command that recreates data, or
     * a marker for the end of one key's commands (rdb/read.h). The item is in `command` and is
     * valid until the next call. */
    DUMP_COMMAND,
    /* The key in `command` cannot be imported, for the reason in `error`. The event replaces the
     * key's remaining commands and its end marker. For an index, it may also follow them. */
    DUMP_REFUSED,
    DUMP_DONE,  /* The whole file was read, and `skipped` is set. */
    DUMP_FAILED /* Reading failed, and `error` has the reason. */
};

struct dump_reader {
    int pid, fd;
    uint64_t size; /* The file's size in bytes. */
    struct buf in, args;
    size_t used; /* Bytes of `in` already consumed. */
    bool ended;

    struct rdb_command command;
    struct rdb_skipped skipped;
    char error[RDB_ERROR_MAX];
};

/* Maps the dump file into memory and starts the sandboxed child process that parses it. `path` may
 * be "-" for standard input. A pipe is first copied to a temporary file in $TMPDIR or /var/tmp, so
 * that its checksum is verified before any key is written. Returns false after printing an error.
 */
bool dump_reader_open(struct dump_reader *d, const char *path, struct rdb_options options);
/* Like dump_reader_open, for the regular file `fd`, which the function closes. `path` is used only
 * in messages. */
bool dump_reader_start(struct dump_reader *d, int fd, const char *path, struct rdb_options options);
/* Kills the child process that parses the dump file, and frees the reader's buffers. */
void dump_reader_close(struct dump_reader *d);
/* Returns the next event from parsing the dump file, without blocking: a command that recreates
 * data, a verified checksum, the end of the file, an error, or nothing yet. */
enum dump_event dump_reader_next(struct dump_reader *d);

#endif
