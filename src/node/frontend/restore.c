/* RESTORE, on the node that the client is connected to. The payload is untrusted, so a separate
 * worker process (job/restore_worker.h) converts it into the commands that rebuild the value
 * (redis/types/dump.h). Meanwhile the client's command stays in its input buffer, and is parsed
 * again afterwards, as for scripts. */
#include "base/mem.h"
#include "job/restore_worker.h"
#include "node/frontend/frontend.h"
#include "node/jobs/task.h"
#include "rdb/read.h"
#include "redis/types/dump.h"

struct restore_task {
    struct list link; /* in the node's list of RESTORE payloads being decoded */
    struct node *node;
    struct client *client; /* NULL if the client has disconnected */
    struct io_work work;
    struct buf payload, commands;
    struct rdb_options options;
    enum restore_worker_result result;
};

static void restore_task_free(struct restore_task *u)
{
    list_remove(&u->link);
    buf_deinit(&u->payload), buf_deinit(&u->commands);
    mem_free(u);
}

void restore_free_all(struct node *n)
{
    while (!list_empty(&n->frontend.restores))
        restore_task_free(LIST_OF(n->frontend.restores.next, struct restore_task, link));
}

static void run(void *ctx)
{
    struct restore_task *u = ctx;
    u->result = restore_worker_parse(u->node->tasks->restore_worker, buf_bytes(&u->payload),
                                     u->options, &u->commands);
}

static void done(void *ctx)
{
    struct restore_task *u = ctx;
    node_begin_event(u->node);
    if (!u->client) {
        restore_task_free(u);
        return;
    }
    u->client->stalled = false;
    client_update_pause(u->client);
}

static void begin(struct client *c, struct bytes payload)
{
    struct node *n = c->node;
    struct restore_task *u = mem_zalloc(sizeof *u);
    *u = (struct restore_task){
        .node = n,
        .client = c,
        .payload = buf_copy(payload),
        .options = {n->wall_ms, node_cluster_version(n) >= RDB_EXACT_CLUSTER_VERSION}};
    u->work = (struct io_work){.run = run, .done = done, .ctx = u, .client_waiting = true};
    buf_u8(&u->commands, RESTORE_COMMANDS);
    list_push(&n->frontend.restores, &u->link);
    c->restore = u;
    c->stalled = true;
    c->script_wait.for_functions = false;
    io_work(n->io, &u->work);
}

/* Returns the decoded commands, or a one-byte error code. The bytes are valid until the next
 * command is resolved. */
static struct bytes take_result(struct client *c)
{
    static const uint8_t bad_format = RESTORE_E_FORMAT, no_process = RESTORE_E_PROCESS;
    struct restore_task *u = c->restore;
    struct buf *text = &c->node->scripts.text, was = *text;
    enum restore_worker_result result = u->result;
    c->restore = NULL;
    *text = u->commands;
    u->commands = was;
    restore_task_free(u);
    if (result == RESTORE_WORKER_OK) return buf_bytes(text);
    return bytes_of(result == RESTORE_WORKER_E_FORMAT ? &bad_format : &no_process, 1);
}

enum resolve_result restore_resolve(struct client *c, struct bytes *payload)
{
    static const uint8_t wrong = RESTORE_E_SUM;
    if (c->restore) {
        *payload = take_result(c);
        return RESOLVE_READY;
    }
    if (!rdb_payload_check(*payload)) {
        *payload = bytes_of(&wrong, 1);
        return RESOLVE_READY;
    }
    begin(c, *payload);
    return RESOLVE_STALLED;
}

void restore_cancel(struct client *c)
{
    struct restore_task *u = c->restore;
    if (!u) return;
    u->client = NULL;
    c->restore = NULL;
    if (!c->stalled) restore_task_free(u);
}
