/* A client's state between WATCH or MULTI and EXEC. Only multi.c changes it.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_MULTI_STATE_H
#define SYNOD_NODE_FRONTEND_MULTI_STATE_H

#include "node/frontend/multi_tail.h"

struct multi {
    bool active, failed; /* `failed` means that a command was rejected, so EXEC will fail */
    uint32_t flags;      /* union of the flags of the queued commands */
    bool selects, calls_functions;
    uint64_t library_version; /* of this node's libraries when the first FCALL was queued */
    uint8_t selected;         /* the database of the last queued SELECT */
    uint32_t count;
    /* the queued commands, encoded as in redis/command/multi.h, each preceded by its length */
    struct buf items;
    struct buf watches; /* the `watches` argument of SYNOD EXEC */
    /* The client has itself received entries from a stream that it watches. The second flag is
     * that of the EXEC in flight. */
    bool took_watched, exec_took_watched;
    /* The replies of the commands that ran when they were queued (admission_runs_when_queued), in
     * order, each preceded by its length. */
    struct buf early;
    bool ran_early; /* `early` ends with the reply of the command that is about to be queued */
    struct buf tail_items; /* like `items`, for the commands that run after the commit */
    uint32_t tail_count;
};

/* Call it for a CMD_DELIVERS command outside MULTI, if the client watches keys. */
void multi_note_delivery(struct client *c, const struct command *cmd, const struct cmd_args *a);

/* Returns the bytes of the client's queued commands and watches. */
static inline size_t multi_bytes(const struct client *c)
{
    const struct multi *m = c->multi;
    const struct multi_tail *tail = c->exec_tail;
    if (!m) return 0;
    return m->items.size + m->watches.size + m->early.size + m->tail_items.size +
           (tail ? tail->items.size + shared_queue_charge(&tail->pushes) : 0);
}

#endif
