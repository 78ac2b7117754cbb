/* A dump on its way: FILE.part, which becomes FILE when it is whole and synced. */
#ifndef SYNOD_CLI_DUMP_DUMP_FILE_H
#define SYNOD_CLI_DUMP_DUMP_FILE_H

#include "rdb/read.h"

struct dump_file {
    char path[4096], part[4096 + 8];
    int fd;
    struct buf out;
    uint64_t size, sum;
    uint64_t keys[RDB_KINDS], total;
    uint8_t version;
    uint8_t db; /* of the keys that come now */
};

/* All that can fail says so with a line on stderr, and returns false. */
bool dump_file_open(struct dump_file *f, const char *path);
/* What FUNCTION DUMP gave. */
bool dump_file_functions(struct dump_file *f, struct bytes payload);
/* Keys are of this database from now on. Not in the midst of a value. */
void dump_file_select(struct dump_file *f, uint8_t db);
/* A key that never expires has -1. `value`: type and value, or the beginning of that. */
bool dump_file_key(struct dump_file *f, struct bytes key, int64_t expire_ms, struct bytes value);
/* The rest of the last key's value, or some of it. */
bool dump_file_more(struct dump_file *f, struct bytes value);
bool dump_file_finish(struct dump_file *f);
/* Also after that; if it was not finished, nothing is left. */
void dump_file_close(struct dump_file *f);

#endif
