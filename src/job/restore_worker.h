/* Values that clients RESTORE, in Redis's dump format (rdb/read.h), are read by a process that has
 * locked itself in: strangers made them, and the format has a record. One process reads a thousand
 * of them, then another one takes over. */
#ifndef SYNOD_JOB_RESTORE_WORKER_H
#define SYNOD_JOB_RESTORE_WORKER_H

#include "base/buf.h"

#define UNDUMP_MAX (32u << 20) /* bytes of a value's commands */

struct undumper;
struct nursery; /* job/fork_server.h */

/* nursery: that its processes are born of; NULL: it reads them itself, for simulations. */
struct undumper *undumper_new(struct nursery *n);
void undumper_free(struct undumper *u); /* NULL is fine */

enum undumped { UNDUMPED, UNDUMP_E_FORMAT, UNDUMP_E_PROCESS };
/* Appends the commands that make the value (rdb_payload_commands) of a payload whose sum is right.
 * Waits for them. Any thread. */
enum undumped undump(struct undumper *u, struct bytes payload, int64_t now_ms, struct buf *out);

#endif
