/* The load generator's protocol for synod and Redis: RESP2. A transfer is MULTI, DECRBY, INCRBY and
 * EXEC. The functions do no I/O and keep no global state. */
#ifndef SYNOD_CLI_BENCH_BENCH_WIRE_H
#define SYNOD_CLI_BENCH_BENCH_WIRE_H

#include "bench/load/bench.h"

extern const struct bench_protocol bench_resp;

/* The load generator's RESP state for one connection, which tracks the replies that are still
 * expected. */
struct bench_wire {
    /* If above 0, each write is followed by WAIT and must reach this many replicas. */
    unsigned wait_replicas;
    uint8_t outstanding[4 * BENCH_PIPELINE_MAX]; /* A ring buffer of the expected replies' kinds. */
    unsigned first, count;
    bool write_failed; /* The write before WAIT failed. */
};

/* The load generator's RESP callbacks, which encode an operation, encode a transfer transaction,
 * and decode a reply. struct bench_protocol describes their arguments. `wire` points to the
 * connection's struct bench_wire. */
void bench_wire_encode(void *wire, struct buf *out, enum bench_op op, struct bytes key,
                       struct bytes value);
void bench_wire_transfer(void *wire, struct buf *out, struct bytes from, struct bytes to,
                         struct bytes amount);
enum bench_result bench_wire_decode(void *wire, struct bytes in, size_t *used, struct buf *out,
                                    struct bytes *error);

#endif
