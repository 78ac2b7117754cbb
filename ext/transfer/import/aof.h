/* Finds and checks the append-only files (AOF) of a Redis or Valkey server.
 *
 * Since Redis 7.0, a directory has a manifest with lines such as "file NAME seq 1 type b". It names
 * at most one base (type b), which is a dump or consists of commands, and the increments (type i),
 * which consist of commands. Files of type h are obsolete. Earlier versions have a single file.
 * Commands are in RESP, and lines that start with '#' may stand between them.
 *
 * As in Redis, only the last file may end inside a command or a transaction, and that end is
 * dropped. Any other damage is an error. Single-threaded. */
#ifndef SYNOD_TRANSFER_DUMP_AOF_H
#define SYNOD_TRANSFER_DUMP_AOF_H

#include "ext/transfer/migrate/applier.h"
#include "ext/transfer/migrate/stream_parser.h"

#define AOF_FILES_MAX 256

struct aof_file {
    char *path;
    int fd;
    struct bytes content; /* The mapped file. */
    bool is_dump;
    size_t valid_size; /* The bytes up to the end of the last complete command or transaction. */
};

struct aof {
    struct aof_file file[AOF_FILES_MAX]; /* In the order of loading. */
    size_t count;
    enum applier_server server; /* The kind of server that wrote the files. */
    /* A warning has reported damage that may concern writes which the server acknowledged. */
    bool is_suspect;
};

/* Returns true if `path` is for aof_open, and not a dump: a directory, a manifest, a file of
 * commands, or one of the files of a directory. */
bool aof_is_at(const char *path);
/* Opens all files and checks the syntax of their commands. Prints a warning for each part that is
 * dropped. Returns false after printing an error, also for one file of a directory. Call aof_close
 * in either case. */
bool aof_open(struct aof *a, const char *path);
void aof_close(struct aof *a);

/* Takes the next command from the front of *rest, and parses it into parser->args. *command
 * receives its bytes. Returns STREAM_NEEDS_MORE at the end; *command then has the incomplete
 * command, or is empty. */
enum stream_event aof_next_command(struct stream_parser *parser, struct bytes *rest,
                                   struct bytes *command);

#endif
