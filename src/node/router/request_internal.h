/* Private to the files that implement request.h. The inline functions are on the path of every
 * request. */
#ifndef SYNOD_NODE_ROUTER_REQUEST_INTERNAL_H
#define SYNOD_NODE_ROUTER_REQUEST_INTERNAL_H

#include "node/router/request.h"
#include "base/assert.h"
#include "redis/internal/participant.h"

static inline size_t args_size(const struct cmd_args *a)
{
    size_t size = 0;
    for (uint32_t i = 0; i < a->count; i++) size += a->v[i].size;
    return size;
}

/* The copy is an array of slices in r->bytes. The argument bytes follow it, or are in a shared
 * buffer if they are large. */
static inline void copy_args(struct request *r, const struct cmd_args *a)
{
    size_t size = args_size(a), array = a->count * sizeof *a->v;
    bool large = size > WIRE_CHUNK_BYTES;
    ASSERT(!r->shared_args);
    struct bytes *v = (struct bytes *)(void *)buf_reserve(&r->bytes, array + (large ? 0 : size));
    if (large) r->shared_args = shared_buf_alloc(size);
    uint8_t *at = large ? r->shared_args->data : r->bytes.data + array;
    for (uint32_t i = 0; i < a->count; i++) {
        v[i] = bytes_of(at, a->v[i].size);
        if (a->v[i].size) memcpy(at, a->v[i].data, a->v[i].size);
        at += a->v[i].size;
    }
    r->args = (struct cmd_args){v, a->count};
    if (r->client) client_charge_bytes(r->client, r, array + size);
}

/* Forgets a forwarded request, so that a late reply is ignored. */
static inline void unmap(struct request *r)
{
    if (!r->forward.mapped) return;
    map_remove(&r->node->router.by_id, r->id);
    r->forward.mapped = r->forward.alone = false;
    credit_release(r);
}

static inline enum attempt waits_for(struct request *r, struct group *g, enum wait_reason reason)
{
    if (reason == WAIT_PIPELINE || reason == WAIT_REPLY_CREDIT) lock_order_leave(&r->lock.claim);
    r->wait_reason = (uint8_t)reason;
    g->queue.wait_reasons |= r->wait_reason;
    g->node->stats.lock_conflicts += reason == WAIT_LOCK;
    return ATTEMPT_WAITING;
}

/* Returns true for client work, which the memory budget applies to. That work includes internal
 * commands that carry a client's commands, and a LOCK that returns rows. An empty LOCK is
 * only a keepalive. */
static inline bool is_for_client(const struct request *r)
{
    const struct command *cmd = r->command;
    if (cmd->flags & CMD_WRAPPER) return true;
    if (cmd->kind == CMD_IS_LOCK) {
        struct lock_args lock = lock_args_decode(&r->args);
        return lock.lo.size || lock.items.size || lock.optional.size;
    }
    return !(cmd->flags & (CMD_INTERNAL | CMD_GROUP)) && budget_applies_to(cmd);
}

/* Returns true if the leader must reject the request before the origin's deadline if it still waits
 * (is_refused_early), however much of that time a failover has taken. */
static inline bool shares_deadline(const struct request *r)
{
    return is_for_client(r) && !txn_is_group_command(r->command);
}

/* ---- request.c ---- */

/* Only for requests that certainly had no effect; request_fail also handles unknown outcomes. */
void request_error(struct request *r, enum failure why);
void request_time_out(struct request *r);

/* ---- request_route.c ---- */

/* Makes one attempt at a waiting request: evaluates it, forwards it, fails it, or leaves it
 * waiting. */
void request_try(struct request *r, struct group *g);

#endif
