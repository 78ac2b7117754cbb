/* Encodes the load generator's requests and decodes the replies: RESP2 for synod and Redis, gRPC
 * over HTTP/2 for etcd. The functions work on the caller's buffers and do no I/O. One benchmark
 * operation may need several messages, such as a write followed by WAIT; the decoder reports a
 * result only when the whole operation is complete. */
#ifndef SYNOD_CLI_BENCH_BENCH_WIRE_H
#define SYNOD_CLI_BENCH_BENCH_WIRE_H

#include "base/buf.h"

enum bench_op {
    BENCH_SET,
    BENCH_GET,
    BENCH_HSET,
    BENCH_HGET,
    BENCH_INCR,
    BENCH_PING,
    BENCH_TRANSFER, /* Encoded by bench_wire_transfer. */
    BENCH_OPS
};

#define BENCH_PIPELINE_MAX 1024

struct bench_wire {
    bool etcd;
    /* If above 0, each write is followed by WAIT and must reach this many replicas. */
    unsigned wait_replicas;
    /* The state of one connection: */
    /* RESP: a ring buffer of the kinds of the expected replies. etcd: the streams that received
     * DATA. */
    uint8_t outstanding[4 * BENCH_PIPELINE_MAX];
    unsigned first, count;
    bool write_failed;   /* RESP: the write before WAIT failed. */
    uint32_t stream;     /* etcd: the next stream id. */
    uint32_t data_bytes; /* etcd: bytes received since the last flow-control window update. */
};

enum bench_result {
    BENCH_MORE,  /* The input has no complete message yet. */
    BENCH_OTHER, /* A message was consumed, but it completes no operation. */
    BENCH_OK,    /* An operation succeeded. */
    BENCH_ERROR, /* An operation failed, and *error has the message. */
    BENCH_BAD,   /* The input violates the protocol. */
};

/* Resets the state for a new connection, and appends the protocol's preamble, if any, to `out`. */
void bench_wire_open(struct bench_wire *w, struct buf *out);
/* Appends the request for one operation to `out`. */
void bench_wire_encode(struct bench_wire *w, struct buf *out, enum bench_op op, struct bytes key,
                       struct bytes value);
/* Appends a transaction that moves `amount` between two counters: MULTI, DECRBY, INCRBY, EXEC. etcd
 * has no increment, so it receives a Txn with two puts. That is cheaper than a real transfer, which
 * would have to read both values first. */
void bench_wire_transfer(struct bench_wire *w, struct buf *out, struct bytes from, struct bytes to,
                         uint32_t amount);
/* Decodes one message from the front of `in`, and sets *used to the bytes consumed. May append
 * HTTP/2 acknowledgements to `out`. */
enum bench_result bench_wire_decode(struct bench_wire *w, struct bytes in, size_t *used,
                                    struct buf *out, struct bytes *error);

#endif
