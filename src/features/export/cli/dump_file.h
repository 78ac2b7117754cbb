/* Writes a Redis dump (RDB) for `synod export`. A regular file is written as FILE.part, which is
 * renamed to FILE once it is complete and synced, so FILE is never partial. Standard output, a pipe
 * or a device is written directly; its reader detects a failed export by the missing checksum.
 * Every function that returns bool prints an error and returns false on failure. */
#ifndef SYNOD_FEATURES_EXPORT_CLI_DUMP_FILE_H
#define SYNOD_FEATURES_EXPORT_CLI_DUMP_FILE_H

#include "rdb/format.h"
#include "rdb/read.h"

struct dump_file {
    char path[4096], part[4096 + 8]; /* `part` is empty if `path` is written directly. */
    int fd;
    bool is_stdout;
    /* Called about ten times a second while a pipe is full. Returns false, after printing an error,
     * to end the export. The owner sets it after dump_file_open. */
    bool (*on_wait)(void *ctx);
    void *ctx;
    struct buf out;
    uint64_t size, sum;
    uint64_t keys[RDB_KINDS], total;
    uint8_t header_version; /* The RDB version that the header was written with. */
    uint8_t version;        /* The RDB version that the values so far need. */
    uint8_t db;             /* The database to which new keys belong. */
};

/* Opens the destination, where "-" is standard output, and starts the RDB header. Waits until a
 * named pipe has a reader. Call dump_file_close even after a failure. */
bool dump_file_open(struct dump_file *f, const char *path, enum rdb_target target);
/* Writes the function libraries. `payload` is the reply of FUNCTION DUMP. */
bool dump_file_functions(struct dump_file *f, struct bytes payload);
/* Selects the database for the following keys. Must not be called while a value is partly
 * written. */
void dump_file_select(struct dump_file *f, uint8_t db);
/* Writes a key. `expire_ms` is a Unix time, or -1 for no expiry. `value` is the RDB type byte
 * followed by the serialized value, or by the first part of it. */
bool dump_file_key(struct dump_file *f, struct bytes key, int64_t expire_ms, struct bytes value);
/* Appends the next part of the most recently written key's value to the dump. Large values are
 * written in several parts. */
bool dump_file_more(struct dump_file *f, struct bytes value);
/* Writes the end marker and the checksum, syncs the file, and gives it its final name. */
bool dump_file_finish(struct dump_file *f);
/* Closes the dump file, and deletes it unless it was completed successfully (dump_file_finish). */
void dump_file_close(struct dump_file *f);

#endif
