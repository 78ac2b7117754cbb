/* Parses the payloads of RESTORE commands (Redis's dump format, rdb/read.h) in a sandboxed worker
 * process. The isolation is needed because the payloads are untrusted and parsers of this format
 * have a history of vulnerabilities. The process is replaced after 1,000 payloads. Parsing is
 * thread-safe, and concurrent calls run one at a time. */
#ifndef SYNOD_WORKER_RESTORE_WORKER_H
#define SYNOD_WORKER_RESTORE_WORKER_H

#include "rdb/read.h"

/* Maximum size in bytes of the Redis commands that are generated from one RESTORE payload to
 * recreate its value. */
#define RESTORE_WORKER_OUTPUT_MAX (32u << 20)

struct restore_worker;
struct fork_server; /* Defined in worker/fork_server.h. */

/* Creates a parser for RESTORE payloads. It parses in sandboxed worker processes, which the helper
 * process `n` forks. If `n` is NULL, payloads are parsed in this process, as the simulator
 * requires. */
struct restore_worker *restore_worker_new(struct fork_server *n);
/* Kills the worker process and frees the parser. Accepts NULL. */
void restore_worker_free(struct restore_worker *u);

enum restore_worker_result { RESTORE_WORKER_OK, RESTORE_WORKER_E_FORMAT, RESTORE_WORKER_E_PROCESS };
/* Converts a DUMP payload into the Redis commands that recreate its value, and appends them to
 * `out` in the format of rdb_payload_commands(). The caller must have verified the payload's
 * checksum. Thread-safe; blocks until the worker replies. Returns RESTORE_WORKER_E_FORMAT for an
 * invalid payload and RESTORE_WORKER_E_PROCESS if no worker can be started or replies in time. */
enum restore_worker_result restore_worker_parse(struct restore_worker *u, struct bytes payload,
                                                struct rdb_options options, struct buf *out);

#endif
