/* SYNOD DIGEST and DEBUG DIGEST, which read all data of this node's replicas.
 *
 * A pool thread reads one pinned replica at a time, in steps, so that a digest ends soon after its
 * client has left. One digest runs at a time. A client's later commands wait for its digest, so the
 * queue is bounded by the number of clients. */
#include "node/frontend/server_commands.h"
#include "node/groups/groups.h"
#include "base/mem.h"
#include "node/router/request.h"

#include <inttypes.h>

#define STEP_BYTES     (8u << 20)
#define FLUSH_POLL     (10 * MS)
#define FLUSH_WAIT_MAX (10000 * MS)

enum digest_reply { DIGEST_LINES, DIGEST_SUM };

struct digest {
    struct list link; /* in node->frontend.digests; the first one is running */
    struct request *request;
    enum digest_reply reply;
    uint32_t next_group, last_group; /* the ids that remain */
    uint64_t waits_since;            /* for a flush of the next group; 0 if it does not wait */
    struct timer timer;

    struct io_work work;
    struct layers_digest *replica; /* NULL between two groups */
    uint64_t position;
    enum engine_result result; /* of the last step */

    uint64_t sum;
    struct buf lines;
};

static void digest_continue(struct digest *d);

static void digest_free(struct node *n, struct digest *d)
{
    timer_cancel(&n->timers, &d->timer);
    list_remove(&d->link);
    layers_digest_free(d->replica);
    buf_deinit(&d->lines);
    mem_free(d);
}

/* Replies with the result, or with `error` unless it is NULL. The next digest starts by its timer,
 * so that a long queue needs no recursion. */
static void digest_end(struct digest *d, enum failure why, const char *text)
{
    struct request *r = d->request;
    struct node *n = r->node;
    struct reply out = request_reply(r);
    if (why)
        reply_failf(&out, why, "%s", text);
    else if (d->reply == DIGEST_LINES)
        reply_bulk(&out, buf_bytes(&d->lines));
    else
        buf_printf(&r->reply, "+%016" PRIx64 "\r\n", d->sum);
    digest_free(n, d);
    if (r->client) client_resume(r->client, CLIENT_WAIT_DIGEST);
    request_done(r);
    if (!list_empty(&n->frontend.digests))
        timer_set(&n->timers, &LIST_OF(n->frontend.digests.next, struct digest, link)->timer,
                  n->now);
}

static void step_run(void *ctx) /* on a pool thread */
{
    struct digest *d = ctx;
    d->result = layers_digest_step(d->replica, STEP_BYTES);
}

static void add_replica(struct digest *d)
{
    uint64_t sum, rows;
    layers_digest_result(d->replica, &sum, &rows);
    layers_digest_free(d->replica);
    d->replica = NULL;
    d->sum += sum;
    buf_printf(&d->lines, "%u %" PRIu64 " %016" PRIx64 " %" PRIu64 "\n", d->next_group++,
               d->position, sum, rows);
}

static void step_done(void *ctx)
{
    struct digest *d = ctx;
    node_begin_event(d->request->node);
    if (d->result == ENGINE_E_IO) {
        node_scrub(d->request->node);
        return digest_end(d, FAILURE_IOERR,
                          "this node failed to read from its storage engine; check its "
                          "log and its disk");
    }
    if (d->result == ENGINE_ABSENT) add_replica(d);
    digest_continue(d);
}

/* Returns the remaining group with the lowest id that has data here, or NULL. */
static struct group *find_next_group(const struct node *n, const struct digest *d)
{
    struct group *next = NULL;
    for (uint32_t i = 0; i < n->group_count && !n->identity.witness; i++) {
        struct group *g = n->group[i];
        bool remains = g->id >= d->next_group && g->id <= d->last_group;
        if (remains && g->px && g->shard && (!next || g->id < next->id)) next = g;
    }
    return next;
}

static void wait_for_flush(struct digest *d, struct group *g)
{
    struct node *n = g->node;
    if (!d->waits_since) d->waits_since = n->now;
    if (n->now - d->waits_since > FLUSH_WAIT_MAX)
        return digest_end(d, FAILURE_TRYAGAIN,
                          "this node is still deleting the data of a flushed "
                          "database; send the command again");
    if (groups_have_room_for_flush(n)) (void)group_flush(g);
    timer_set(&n->timers, &d->timer, n->now + FLUSH_POLL);
}

static void digest_continue(struct digest *d)
{
    struct node *n = d->request->node;
    if (d->request->abandoned)
        return digest_end(d, FAILURE_CLIENT_GONE, failure_text(FAILURE_CLIENT_GONE));
    if (!d->replica) {
        struct group *g = find_next_group(n, d);
        if (!g) return digest_end(d, FAILURE_NONE, NULL);
        if (layers_has_wipe(g->shard->layers)) return wait_for_flush(d, g);
        d->waits_since = 0;
        d->next_group = g->id;
        d->position = g->shard->applied;
        d->replica = layers_digest_new(g->shard->layers);
    }
    io_work(n->io, &d->work);
}

static void on_timer(struct timer *timer)
{
    digest_continue(LIST_OF(timer, struct digest, timer));
}

static void local_digest(struct local_context *l)
{
    struct node *n = l->n;
    int64_t group = 0;
    bool names_group = l->a->count == 3;
    if (l->a->count > 3 ||
        (names_group && (!bytes_to_i64(l->a->v[2], &group) || group < 0 ||
                         group > RING_GROUP_ID_MAX || !group_find(n, (uint32_t)group))))
        return reply_error(
            l->out,
            "ERR syntax: SYNOD DIGEST [group]; run `synod group list` to see the group ids");
    if (!local_may_wait(l))
        return reply_error(l->out, "ERR a digest cannot run here; send it as a separate command");

    struct digest *d = mem_alloc(sizeof *d);
    *d = (struct digest){
        .request = request_new_parent(l->c, l->cmd, l->a),
        .reply = (enum digest_reply)l->handler->variant,
        .next_group = (uint32_t)group,
        .last_group = names_group ? (uint32_t)group : RING_GROUP_ID_MAX,
        .timer.fire = on_timer,
        .work = {.run = step_run, .done = step_done, .ctx = d, .client_waiting = true}};
    request_set_deadline(d->request, DEADLINE_NEVER);
    client_stall(l->c, CLIENT_WAIT_DIGEST);
    if (list_empty(&n->frontend.digests)) timer_set(&n->timers, &d->timer, n->now);
    list_push(&n->frontend.digests, &d->link);
}

const struct local_handler digest_handlers[] = {
    {"debug|digest", local_digest, DIGEST_SUM},
    {"synod|digest", local_digest, DIGEST_LINES},
    {0},
};

void digests_free(struct node *n)
{
    while (!list_empty(&n->frontend.digests))
        digest_free(n, LIST_OF(n->frontend.digests.next, struct digest, link));
}
