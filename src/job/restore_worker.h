/* Values that clients RESTORE, in Redis's dump format (rdb/read.h), are read by a process that has
 * locked itself in: strangers made them, and the format has a record. One process reads a thousand
 * of them, then another one takes over. */
#ifndef SYNOD_JOB_RESTORE_WORKER_H
#define SYNOD_JOB_RESTORE_WORKER_H

#include "base/buf.h"

#define RESTORE_WORKER_OUTPUT_MAX (32u << 20) /* bytes of a value's commands */

struct restore_worker;
struct fork_server; /* job/fork_server.h */

/* nursery: that its processes are born of; NULL: it reads them itself, for simulations. */
struct restore_worker *restore_worker_new(struct fork_server *n);
void restore_worker_free(struct restore_worker *u); /* NULL is fine */

enum restore_worker_result { RESTORE_WORKER_OK, RESTORE_WORKER_E_FORMAT, RESTORE_WORKER_E_PROCESS };
/* Appends the commands that make the value (rdb_payload_commands) of a payload whose sum is right.
 * Waits for them. Any thread. */
enum restore_worker_result restore_worker_parse(struct restore_worker *u, struct bytes payload,
                                                int64_t now_ms, struct buf *out);

#endif
