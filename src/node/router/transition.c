/* The state machine of a request: its legal transitions, and the invariants of each state. */
#include "node/router/request.h"
#include "base/assert.h"

#define TO(state) (1u << REQUEST_##state)

static const uint8_t successors[] = {
    /* DONE: a PUBLISH, which needs no group. */
    [REQUEST_NEW] = TO(WAITING) | TO(FORWARDED) | TO(RUNNING) | TO(DONE),
    /* WAITING: its slot has moved to another group. DONE: it is rejected or has timed out. */
    [REQUEST_WAITING] = TO(WAITING) | TO(FETCHING) | TO(FORWARDED) | TO(RUNNING) | TO(DONE),
    /* A pool thread uses the request, so nothing else may happen before that thread returns it. */
    [REQUEST_FETCHING] = TO(WAITING),
    /* WAITING: the leader has returned it. RUNNING: it has become a cross-group transaction. */
    [REQUEST_FORWARDED] = TO(WAITING) | TO(RUNNING) | TO(DONE),
    /* WAITING: it is retried. RUNNING: a blocking command starts or stops waiting for a key. */
    [REQUEST_RUNNING] = TO(WAITING) | TO(RUNNING) | TO(DONE),
    /* WAITING: a read is repeated behind a resent command. RUNNING: it found no data and blocks. */
    [REQUEST_DONE] = TO(WAITING) | TO(RUNNING),
};

static void check_invariants(const struct request *r)
{
    ASSERT(r->command);
    ASSERT(!!r->client + !!r->origin.node + !!r->parent + !!r->callback.done <= 1);
    ASSERT(r->forward.mapped == (r->state == REQUEST_FORWARDED));
    ASSERT(r->order.role == ORDER_NONE || r->origin.node);
    switch (r->state) {
    case REQUEST_WAITING: ASSERT(r->group != UINT32_MAX); break;
    case REQUEST_FETCHING: ASSERT(!list_empty(&r->link)); break; /* it keeps its place in line */
    case REQUEST_FORWARDED:
        ASSERT(!r->origin.node); /* a command is forwarded over one hop at most */
        ASSERT(!r->offload.state && list_empty(&r->slice.link));
        break;
    case REQUEST_RUNNING: ASSERT(!r->key_wait.waiter); break;
    case REQUEST_DONE:
        ASSERT(list_empty(&r->link) && list_empty(&r->order.followers));
        ASSERT(!r->offload.state && !r->lock.claim);
        break;
    }
}

void request_set_state(struct request *r, enum request_state state)
{
    ASSERT(successors[r->state] & 1u << state);
    r->state = (uint8_t)state;
    check_invariants(r);
}
