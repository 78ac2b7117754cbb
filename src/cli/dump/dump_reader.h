/* A dump of Redis's, read in a process of its own that has locked itself in (job/worker_sandbox.h):
 * strangers made the file, and it has 20 formats in it. What comes out are commands, of the few
 * that make data. */
#ifndef SYNOD_CLI_DUMP_DUMP_READER_H
#define SYNOD_CLI_DUMP_DUMP_READER_H

#include "rdb/read.h"

enum dump_event {
    DUMP_NOTHING, /* for now: wait for dump_reader_fd */
    DUMP_CHECKED, /* the file's sum is right: commands follow */
    DUMP_COMMAND, /* or a key's end, as in rdb/read.h; until the next call */
    DUMP_DONE,    /* `left` is set */
    DUMP_FAILED   /* `error` is */
};

struct dump_reader {
    int pid, fd;
    uint64_t size; /* of the file */
    struct buf in, words;
    size_t used; /* of `in` */
    bool ended;

    struct rdb_command command;
    struct rdb_skipped left;
    char error[RDB_ERROR_MAX];
};

/* False after a line on stderr. */
bool dump_reader_open(struct dump_reader *d, const char *path);
void dump_reader_close(struct dump_reader *d);
/* Does not wait. */
enum dump_event dump_reader_next(struct dump_reader *d);

#endif
