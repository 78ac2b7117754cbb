/* RESTORE, on the node that the client is connected to. The payload is untrusted, so a separate
 * worker process (worker/restore_worker.h) converts it into the commands that rebuild the value
 * (redis/types/dump.h). Meanwhile the client's command stays in its input buffer, and is parsed
 * again afterwards, as for scripts. The RESTOREs that are pipelined behind it are decoded with it,
 * so that they can share a commit.
 *
 * A RESTORE that a script calls is decoded in the same way, on the node that runs the script. The
 * script sleeps meanwhile (struct view_pause). */
#include "base/mem.h"
#include "worker/restore_worker.h"
#include "node/frontend/frontend.h"
#include "node/router/window.h"
#include "rdb/read.h"
#include "redis/types/dump.h"

#define AHEAD_BYTES_MAX (256u << 10) /* of the pipelined payloads, once they are decoded */

struct restore_task {
    struct list link; /* in the node's list of RESTORE payloads being decoded */
    struct node *node;
    struct client *client;     /* NULL for a script, or if the client has disconnected */
    struct view_pause *script; /* NULL for a client, or if the script has been abandoned */
    bool finished;
    struct io_work work;
    struct buf payload, commands; /* `commands` is empty once the client has taken it */
    struct buf ahead;             /* the pipelined payloads, as blobs */
    struct buf decoded; /* for a prefix of those: the payload and its commands, as blobs */
    size_t decoded_at;  /* the offset of the first pair that is unused */
    struct rdb_options options;
    enum restore_worker_result result;
};

static void restore_task_free(struct restore_task *u)
{
    list_remove(&u->link);
    buf_deinit(&u->payload);
    buf_deinit(&u->commands);
    buf_deinit(&u->ahead);
    buf_deinit(&u->decoded);
    mem_free(u);
}

void restore_init(struct node *n)
{
    list_init(&n->frontend.restores);
    n->frontend.restore_worker = restore_worker_new(n->fork_server);
}

void restore_free_all(struct node *n)
{
    while (!list_empty(&n->frontend.restores))
        restore_task_free(LIST_OF(n->frontend.restores.next, struct restore_task, link));
    restore_worker_free(n->frontend.restore_worker);
}

/* A payload that fails ends the list, and gets its error when its own turn comes. */
static void decode_ahead(struct restore_task *u)
{
    SCOPED_BUF commands = {0};
    for (struct reader r = reader_of(buf_bytes(&u->ahead)); reader_remaining(&r);) {
        struct bytes payload = reader_blob(&r);
        buf_clear(&commands);
        buf_u8(&commands, RESTORE_COMMANDS);
        if (!rdb_payload_check(payload) ||
            restore_worker_parse(u->node->frontend.restore_worker, payload, u->options,
                                 &commands) != RESTORE_WORKER_OK ||
            u->decoded.size + commands.size > AHEAD_BYTES_MAX)
            return;
        buf_blob(&u->decoded, payload);
        buf_blob(&u->decoded, buf_bytes(&commands));
    }
}

static void run(void *ctx)
{
    struct restore_task *u = ctx;
    u->result = restore_worker_parse(u->node->frontend.restore_worker, buf_bytes(&u->payload),
                                     u->options, &u->commands);
    if (u->result == RESTORE_WORKER_OK) decode_ahead(u);
}

static void done(void *ctx)
{
    struct restore_task *u = ctx;
    node_begin_event(u->node);
    u->finished = true;
    if (u->script) {
        u->script->wake(u->script);
    } else if (u->client) {
        client_resume(u->client, CLIENT_WAIT_PAYLOAD);
    } else {
        restore_task_free(u);
    }
}

/* Starts to decode a payload, and takes `ahead` over. The caller sets the task's client or script.
 */
static struct restore_task *begin(struct node *n, struct bytes payload, struct buf ahead,
                                  int64_t now_ms)
{
    struct restore_task *u = mem_zalloc(sizeof *u);
    *u = (struct restore_task){.node = n,
                               .payload = buf_copy(payload),
                               .ahead = ahead,
                               .options = {now_ms, .exact_streams = true}};
    u->work = (struct io_work){.run = run, .done = done, .ctx = u, .client_waiting = true};
    buf_u8(&u->commands, RESTORE_COMMANDS);
    list_push(&n->frontend.restores, &u->link);
    io_work(n->io, &u->work);
    return u;
}

/* Replaces the contents of `out` with a finished task's decoded commands, or with a
 * one-byte error code. */
static void take_result(struct restore_task *u, struct buf *out)
{
    buf_deinit(out);
    *out = u->commands;
    u->commands = (struct buf){0};
    buf_deinit(&u->payload);
    buf_deinit(&u->ahead);
    if (u->result != RESTORE_WORKER_OK) {
        buf_clear(out);
        buf_u8(out, u->result == RESTORE_WORKER_E_FORMAT ? RESTORE_E_FORMAT : RESTORE_E_PROCESS);
    }
}

void restore_decode_for_script(void *node, struct view *v, struct bytes payload, struct buf *out)
{
    struct view_pause *pause = v->miss.pause;
    if (!pause) return view_refuse(v, VIEW_LONG_RUNNING); /* restarts it so that it can pause */
    if (!view_work(v, payload.size)) return;
    if (!rdb_payload_check(payload)) return buf_u8(out, RESTORE_E_SUM);
    struct restore_task *u =
        begin(node, payload, (struct buf){0}, view_expiry_ms(v) ? view_unix_ms(v) : 0);
    u->script = pause;
    while (!u->finished && !v->refused) pause->sleep(v);
    u->script = NULL;
    if (!u->finished) return;
    take_result(u, out);
    restore_task_free(u);
}

/* Returns the payloads in the input behind the current command, as blobs. The caller owns them. */
static struct buf pipelined_payloads(const struct client *c)
{
    struct buf payloads = {0};
    struct upcoming u;
    for (uint32_t i = 0; window_peek(c, i, &u); i++) {
        struct cmd_args rest;
        const struct command *cmd = command_unwrap(u.command, &u.args, &rest);
        if (cmd && cmd->kind == CMD_IS_RESTORE && rest.count > 3) buf_blob(&payloads, rest.v[3]);
    }
    return payloads;
}

/* Like take_result. Returns false if the client's task has not decoded this payload. */
static bool take_decoded(struct client *c, struct bytes payload, struct buf *out)
{
    struct restore_task *u = c->restore;
    if (u->commands.size) return take_result(u, out), true;
    struct reader r =
        reader_of(bytes_of(u->decoded.data + u->decoded_at, u->decoded.size - u->decoded_at));
    if (!bytes_equal(reader_blob(&r), payload) || !u->options.now_ms != !!c->follow_epoch)
        return false;
    buf_clear(out);
    buf_append_bytes(out, reader_blob(&r));
    u->decoded_at = u->decoded.size - reader_remaining(&r);
    return true;
}

enum resolve_result restore_resolve(struct client *c, struct bytes *payload)
{
    static const uint8_t wrong = RESTORE_E_SUM;
    bool is_ready = c->restore && take_decoded(c, *payload, &c->node->scripts.text);
    if (!is_ready || c->restore->decoded_at == c->restore->decoded.size) restore_cancel(c);
    if (is_ready) {
        *payload = buf_bytes(&c->node->scripts.text); /* valid until the next command is resolved */
        return RESOLVE_READY;
    }
    if (!rdb_payload_check(*payload)) {
        *payload = bytes_of(&wrong, 1);
        return RESOLVE_READY;
    }
    c->restore =
        begin(c->node, *payload, pipelined_payloads(c), c->follow_epoch ? 0 : c->node->wall_ms);
    c->restore->client = c;
    client_stall(c, CLIENT_WAIT_PAYLOAD);
    return RESOLVE_STALLED;
}

void restore_cancel(struct client *c)
{
    struct restore_task *u = c->restore;
    if (!u) return;
    u->client = NULL;
    c->restore = NULL;
    if (c->wait != CLIENT_WAIT_PAYLOAD) restore_task_free(u);
}
