#include "node/router/receipt_release.h"
#include "node/core/rtt.h"
#include "node/replica/receipts.h"

#include <stdlib.h>

#define PAUSE             (2 * MS) /* from an answer to the next request */
#define PAUSE_PER_ATTEMPT 2000ull  /* ns; keeps long lists from using much CPU time */
#define ANSWER_TIMEOUT    (500 * MS)
#define ATTEMPTS_MAX      (1u << 18) /* an answer lists the oldest ones */

enum { FRAME_REQUEST = 2, FRAME_ATTEMPTS };

static int ascending(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static struct open_attempts attempts_in(const struct buf *storage, uint64_t last)
{
    return (struct open_attempts){last, (const uint64_t *)(const void *)storage->data,
                                  (uint32_t)(storage->size / sizeof last)};
}

/* A request in doubt is still mapped. One that is resent gets a new attempt, so an attempt that is
 * missing here never opens again. */
static struct open_attempts own_attempts(const struct node *n, struct buf *storage)
{
    uint64_t id;
    void *value;
    for (size_t at = 0; map_next(&n->router.by_id, &at, &id, &value);) {
        const struct request *r = value;
        if (r->receipt.attempt) buf_append(storage, &r->receipt.attempt, sizeof r->receipt.attempt);
    }
    struct open_attempts open = attempts_in(storage, n->router.last_attempt);
    if (open.count) qsort(storage->data, open.count, sizeof open.last, ascending);
    if (open.count <= ATTEMPTS_MAX) return open;
    return (struct open_attempts){open.attempt[ATTEMPTS_MAX - 1], open.attempt, ATTEMPTS_MAX};
}

static void on_request(struct peer *p)
{
    SCOPED_BUF storage = {0};
    struct buf *out = peer_out(p->node, p->id);
    if (!out) return;
    struct open_attempts open = own_attempts(p->node, &storage);
    size_t begun = wire_begin(out, WIRE_RECEIPTS);
    buf_u8(out, FRAME_ATTEMPTS);
    buf_varint(out, open.last);
    for (uint32_t i = 0; i < open.count; i++)
        buf_varint(out, open.attempt[i] - (i ? open.attempt[i - 1] : 0));
    wire_end(out, begun);
}

/* The frame has arrived on `in`, so it comes from the process p->boot. */
static bool on_attempts(struct peer *p, struct reader *in)
{
    SCOPED_BUF storage = {0};
    uint64_t last = reader_varint(in), attempt = 0;
    for (uint32_t i = 0; i < ATTEMPTS_MAX && reader_remaining(in) && !in->bad; i++) {
        attempt += reader_bounded(in, last - attempt);
        buf_append(&storage, &attempt, sizeof attempt);
    }
    if (in->bad || reader_remaining(in)) return false;
    struct open_attempts open = attempts_in(&storage, last);
    receipts_release(p->node, (struct receipt_origin){p->id, p->boot}, &open);
    p->release_at = p->node->now + PAUSE + open.count * PAUSE_PER_ATTEMPT;
    return true;
}

bool receipt_release_on_frame(struct peer *p, struct io_conn *conn, uint8_t kind, struct reader *in)
{
    if (kind != FRAME_REQUEST) return kind == FRAME_ATTEMPTS && conn == p->in && on_attempts(p, in);
    on_request(p);
    return true;
}

static void release_own(struct node *n)
{
    SCOPED_BUF storage = {0};
    if (!node_due(n, n->router.release_at)) return;
    struct open_attempts open = own_attempts(n, &storage);
    n->router.release_at = n->now + PAUSE + open.count * PAUSE_PER_ATTEMPT;
    receipts_release(n, (struct receipt_origin){n->identity.node, n->identity.history.id[0]},
                     &open);
}

static void request_attempts(struct peer *p)
{
    struct node *n = p->node;
    if (!p->in || p->in_hello_pending || !node_due(n, p->release_at)) return;
    p->release_at = n->now + ANSWER_TIMEOUT + node_allowance(n, p->id);
    peer_end_replies(p);
    size_t begun = wire_begin(&p->in_frames, WIRE_RECEIPTS);
    buf_u8(&p->in_frames, FRAME_REQUEST);
    wire_end(&p->in_frames, begun);
}

void receipt_release_turn(struct node *n)
{
    struct node_set origins = receipts_to_release(n);
    NODE_SET_FOR_EACH (position, &origins) {
        if (position == node_position(n->identity.node))
            release_own(n);
        else if (n->nodes.peer[position])
            request_attempts(n->nodes.peer[position]);
    }
}
