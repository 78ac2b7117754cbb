/* The load generator, and its interface to the protocol of the measured servers. `synod bench` uses
 * RESP (bench_wire.h); bench/etcd.c adds etcd. Everything runs on one thread. */
#ifndef SYNOD_CLI_BENCH_BENCH_H
#define SYNOD_CLI_BENCH_BENCH_H

#include "base/buf.h"

enum bench_op {
    BENCH_SET,
    BENCH_GET,
    BENCH_HSET,
    BENCH_HGET,
    BENCH_INCR,
    BENCH_PING,
    BENCH_TRANSFER, /* Encoded by bench_protocol.transfer. */
    BENCH_OPS
};

#define BENCH_PIPELINE_MAX 1024

enum bench_result {
    BENCH_MORE,  /* The input has no complete message yet. */
    BENCH_OTHER, /* A message was consumed, but it completes no operation. */
    BENCH_OK,    /* An operation succeeded. */
    BENCH_ERROR, /* An operation failed, and *error has the message. */
    BENCH_BAD,   /* The input violates the protocol. */
};

/* The callbacks through which the load generator speaks one server protocol, such as RESP. They
 * encode requests and decode replies in the caller's buffers, without I/O. Their argument `wire` is
 * the protocol state of one connection. An operation may need several messages, such as a write
 * followed by WAIT; the decoder reports a result only when the whole operation is complete. */
struct bench_protocol {
    size_t wire_bytes; /* The size of `wire`. */
    /* Resets the state for a new connection, and appends the protocol's preamble, if any, to `out`.
     * Each write must reach `wait_replicas` replicas, if the protocol supports that. */
    void (*open)(void *wire, unsigned wait_replicas, struct buf *out);
    /* Encodes the request for one benchmark operation, such as a SET or GET, and appends it to
     * `out`. */
    void (*encode)(void *wire, struct buf *out, enum bench_op op, struct bytes key,
                   struct bytes value);
    /* Appends a transaction that moves `amount`, a decimal number, between two counters. */
    void (*transfer)(void *wire, struct buf *out, struct bytes from, struct bytes to,
                     struct bytes amount);
    /* Decodes one message of the server from the front of `in`, and sets *used to the bytes
     * consumed. If the protocol requires the client to acknowledge messages, appends the
     * acknowledgement to the send buffer `out`. */
    enum bench_result (*decode)(void *wire, struct bytes in, size_t *used, struct buf *out,
                                struct bytes *error);
};

/* Parses the options, generates the load and prints the report. `usage` starts the --help text.
 * Returns an exit status from cli/options.h. */
int bench_main(int argc, char **argv, const struct bench_protocol *protocol, const char *usage);

#endif
