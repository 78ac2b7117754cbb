/* RESTORE, at the node that a client is connected to: its payload becomes the commands that make
 * the value (redis/types/dump.h), in a process that has nothing to lose (job/restore_worker.h). Meanwhile the
 * client's command stays unread, and comes again, as with scripts. */
#include "base/mem.h"
#include "job/restore_worker.h"
#include "node/frontend/frontend.h"
#include "node/jobs/task.h"
#include "rdb/read.h"
#include "redis/types/dump.h"

struct undumping {
    struct list link; /* node->undumps */
    struct node *node;
    struct client *client; /* NULL: it is gone */
    struct io_work work;
    struct buf payload, commands;
    int64_t now_ms;
    enum undumped result;
};

static void undumping_free(struct undumping *u)
{
    list_remove(&u->link);
    buf_deinit(&u->payload), buf_deinit(&u->commands);
    mem_free(u);
}

void undumps_free(struct node *n)
{
    while (!list_empty(&n->undumps))
        undumping_free(LIST_OF(n->undumps.next, struct undumping, link));
}

static void run(void *ctx)
{
    struct undumping *u = ctx;
    u->result = undump(u->node->tasks->undumper, buf_bytes(&u->payload), u->now_ms, &u->commands);
}

static void done(void *ctx)
{
    struct undumping *u = ctx;
    node_begin(u->node);
    if (!u->client) {
        undumping_free(u);
        return;
    }
    u->client->stalled = false;
    client_pause(u->client);
}

static void begin(struct client *c, struct bytes payload)
{
    struct node *n = c->node;
    struct undumping *u = mem_zalloc(sizeof *u);
    *u = (struct undumping){
        .node = n, .client = c, .payload = buf_copy(payload), .now_ms = n->wall_ms};
    u->work = (struct io_work){.run = run, .done = done, .ctx = u, .asked = true};
    buf_u8(&u->commands, RESTORE_COMMANDS);
    list_push(&n->undumps, &u->link);
    c->undumping = u;
    c->stalled = true;
    c->stalled_for_functions = false;
    io_work(n->io, &u->work);
}

/* What came of it, in memory that lasts until the next command is resolved. */
static struct bytes take(struct client *c)
{
    static const uint8_t bad_format = RESTORE_E_FORMAT, no_process = RESTORE_E_PROCESS;
    struct undumping *u = c->undumping;
    struct buf *text = &c->node->scripts.text, was = *text;
    enum undumped result = u->result;
    c->undumping = NULL;
    *text = u->commands;
    u->commands = was;
    undumping_free(u);
    if (result == UNDUMPED) return buf_bytes(text);
    return bytes_of(result == UNDUMP_E_FORMAT ? &bad_format : &no_process, 1);
}

enum script_resolved restore_resolve(struct client *c, struct bytes *payload)
{
    static const uint8_t wrong = RESTORE_E_SUM;
    if (c->undumping) {
        *payload = take(c);
        return SCRIPT_GO;
    }
    if (!rdb_payload_check(*payload)) {
        *payload = bytes_of(&wrong, 1);
        return SCRIPT_GO;
    }
    begin(c, *payload);
    return SCRIPT_STALL;
}

void restore_client_gone(struct client *c)
{
    struct undumping *u = c->undumping;
    if (!u) return;
    u->client = NULL;
    c->undumping = NULL;
    if (!c->stalled) undumping_free(u);
}
