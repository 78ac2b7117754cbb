/* Incremental parser for RESP requests. A request is an array of bulk strings, or an inline command
 * (one line of words, quoted as in Redis).
 *
 * resp_parse examines the start of `in` and returns one of:
 *
 * - n > 0: The first n bytes are a complete request. args->v[0 .. count-1] point into `in`, or into
 *   args->scratch for an inline command, and are valid until either changes. The count is 0 for an
 *   empty line or "*0"; skip such a request.
 * - 0: More bytes are needed. args->want is a lower bound on the request's total size, so that the
 *   caller can grow its buffer once. It is at most RESP_REQUEST_MAX, but is based only on lengths
 *   that the client has announced.
 * - -1: The request is malformed. Send "-ERR " followed by args->error ("Protocol error: ...", in
 *   Redis's wording), and close the connection.
 *
 * After a result of 0, call again with the same bytes followed by new ones. The buffer may have
 * moved, because the parser saves offsets and resumes where it stopped. Call resp_reset before
 * parsing unrelated input.
 *
 * The parser allocates only args->v, spans and scratch. They grow as bytes arrive, never because of
 * an announced length. The limits are RESP_ARGS_MAX arguments, RESP_BULK_MAX bytes per argument and
 * RESP_INLINE_MAX bytes per line. Unlike Redis, the parser verifies that a bulk string ends in CR
 * LF. */
#ifndef SYNOD_REDIS_PROTOCOL_RESP_H
#define SYNOD_REDIS_PROTOCOL_RESP_H

#include "base/buf.h"

#define RESP_ARGS_MAX    (1024 * 1024)
#define RESP_BULK_MAX    (32u << 20) /* bytes per argument; the error names this limit */
#define RESP_REQUEST_MAX (64u << 20) /* bytes per request */
#define RESP_INLINE_MAX  (64u << 10)

struct resp_span {
    size_t at, size;
};

struct resp_args {
    struct bytes *v;
    uint32_t count;
    uint32_t capacity;
    const char *error;
    size_t want;
    struct buf scratch;
    /* State for resuming a partial request. It uses offsets because the input may move between
     * calls. */
    size_t at; /* offset of the first unparsed byte */
    /* The number of arguments that the request's array header announced (0 until it arrives), and
     * the number parsed so far. */
    uint32_t expected, have;
    uint32_t span_capacity;
    struct resp_span *spans; /* the parsed arguments of an unfinished request */
};

void resp_args_deinit(struct resp_args *a);
void resp_reset(struct resp_args *a);
int64_t resp_parse(struct resp_args *a, struct bytes in);

/* The state for discarding the rest of an array of bulk strings as it arrives. {0} is idle. */
struct resp_skip {
    uint32_t args;  /* arguments that have not ended */
    uint32_t bytes; /* left of the current one, with its CR LF; 0 before its length */
};

/* Abandons the array for which resp_parse has returned 0 with a->expected set, and resets `a`.
 * Returns the offset in that input at which resp_skip must begin. */
[[nodiscard]] size_t resp_skip_begin(struct resp_skip *s, struct resp_args *a);
/* Returns the number of bytes to discard from the start of `in`, or -1 if they are malformed. The
 * request has ended once s->args is 0. Until then, at most 32 bytes of `in` remain. */
[[nodiscard]] int64_t resp_skip(struct resp_skip *s, struct bytes in);

#endif
