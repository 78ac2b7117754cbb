/* The refusal of a task that needs keys which no replica can read (node/groups/lost_keys.h). */
#ifndef SYNOD_REDIS_PROTOCOL_LOST_KEYS_ERROR_H
#define SYNOD_REDIS_PROTOCOL_LOST_KEYS_ERROR_H

#include "redis/protocol/reply.h"

/* `task` continues the words "cannot", as in "erase deleted data". */
static inline void reply_lost_keys(struct reply *out, const char *task)
{
    reply_failf(out, FAILURE_IOERR,
                "cannot %s, because no replica can read some keys; nothing was changed. Run "
                "`synod repair` first, as `synod doctor` describes",
                task);
}

#endif
