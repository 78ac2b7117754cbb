/* An incremental parser for the commands in a replication stream.
 *
 * A master may send commands that are far larger than synod accepts (512 MiB per argument). The
 * parser consumes them with bounded memory, and keeps enough of them to find their keys. Line ends
 * between commands are skipped. {0} is a new parser. Not thread-safe. */
#ifndef SYNOD_TRANSFER_MIGRATE_STREAM_PARSER_H
#define SYNOD_TRANSFER_MIGRATE_STREAM_PARSER_H

#include "redis/command/command.h"

/* An argument that would take a command past this size is cut to STREAM_CUT_BYTES, which is still
 * too long for a key. */
#define STREAM_COMMAND_BYTES_MAX COMMAND_VALUE_MAX
#define STREAM_CUT_BYTES         (COMMAND_KEY_MAX + 1)
/* The remaining arguments are dropped once a command has reached one of these limits. */
#define STREAM_KEPT_BYTES_MAX (40u << 20)
#define STREAM_ARGS_MAX       1000000u

enum stream_size {
    STREAM_WHOLE,
    STREAM_CUT,    /* Some arguments are shortened. */
    STREAM_PARTIAL /* The last arguments are missing, and others may be shortened. */
};

struct stream_parser {
    /* The complete command, which the caller may change. It is valid until the next call. */
    struct cmd_args args;
    enum stream_size size;

    uint8_t state;
    char line[24]; /* The header line that is being read. */
    size_t line_size;
    uint64_t args_left;
    uint64_t keep_left, skip_left; /* The unread bytes of the current argument. */
    struct buf data, slices;       /* The kept arguments, and a struct bytes for each. */
};

enum stream_event { STREAM_NEEDS_MORE, STREAM_COMMAND, STREAM_MALFORMED };

/* Consumes bytes from the front of *in, up to the end of the next command. STREAM_NEEDS_MORE means
 * that all were consumed. A malformed stream stays malformed. */
enum stream_event stream_parser_next(struct stream_parser *p, struct bytes *in);
void stream_parser_deinit(struct stream_parser *p);

#endif
