/* The load generator's protocol for etcd: Put, Range and Txn requests over gRPC. It does no I/O and
 * keeps no global state. */
#ifndef SYNOD_BENCH_ETCD_WIRE_H
#define SYNOD_BENCH_ETCD_WIRE_H

#include "bench/load/bench.h"

extern const struct bench_protocol bench_etcd;

#endif
