/* Client connections. Requests are taken off the input one after another; each gets an answer in a
 * ring, in order, and answers leave in order as soon as what they saw is chosen. Replies of
 * commands that were evaluated here wait in one buffer; others in their request.
 *
 * Many clients write a whole pipeline before they read the first reply, and some never read. Both
 * are served alike: once CLIENT_REPLIES_MAX of replies wait for a client nothing more is done for
 * it, but what it asks is read on and kept, CLIENT_ASKED_MAX bytes, until replies leave. Who is
 * there, and takes no reply for CLIENT_STUCK, will never: its connection is closed. */
#include "node/request.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"

#include <stdio.h>

#define CLIENT_ANSWERS_MAX 4096 /* in flight on one connection, before its input waits */
#define ANSWER_DEADLINE    (10000 * MS)
#define CLIENT_REPLIES_MAX IO_OUT_HIGH /* bytes, but for the last of them */
#define CLIENT_ASKED_MAX   (64u << 20)
#define REQUEST_LARGE      (1u << 20) /* of one that is not here in full */
#define CLIENT_STUCK       (10000 * MS)
#define CLIENTS_LOOK_EVERY (1000 * MS)
#define TURN_COMMANDS      4096 /* of all clients; then those that have more give way to others, */
#define TURN_COMMANDS_EACH 64   /* each after so many */
#define CLIENT_ASYNC_MAX   (8u << 20)   /* bytes of arguments that its requests hold */
#define ROOM_MIN           1024u        /* for a reply; so some 1000 of a client are under way */
#define ROOM_MAX           (256u << 10) /* without asking: larger ones come one by one (room.c) */

/* ---- answers ---- */

static struct answer *answer_add(struct client *c)
{
    if (c->answer_count == c->answer_capacity) {
        uint32_t capacity = c->answer_capacity ? 2 * c->answer_capacity : 8;
        struct answer *bigger = mem_alloc(capacity * sizeof *bigger);
        for (uint32_t i = 0; i < c->answer_count; i++)
            bigger[i] = c->answers[(c->answer_head + i) & (c->answer_capacity - 1)];
        mem_free(c->answers);
        c->answers = bigger;
        c->answer_head = 0;
        c->answer_capacity = capacity;
    }
    if (c->answer_count == 0) list_push(&c->node->waiting, &c->waiting);
    return &c->answers[(c->answer_head + c->answer_count++) & (c->answer_capacity - 1)];
}

/* Is the command now answered to be silent? Its effects happen, its reply does not leave. */
static bool reply_silent(struct client *c)
{
    enum client_reply_mode mode = c->reply_mode;
    if (mode == CLIENT_REPLY_SKIP_NEXT) c->reply_mode = CLIENT_REPLY_SKIP;
    if (mode == CLIENT_REPLY_SKIP) c->reply_mode = CLIENT_REPLY_ON;
    return mode != CLIENT_REPLY_ON;
}

void client_answer(struct client *c, struct hold hold, size_t held_before)
{
    bool silent = reply_silent(c);
    if (silent) c->held.size = held_before;
    ASSERT(c->held.size - held_before <= UINT32_MAX);
    budget_take(c->node, c->held.size - held_before);
    struct answer *a = answer_add(c);
    *a = (struct answer){.hold = hold,
                         .size = (uint32_t)(c->held.size - held_before),
                         .silent = silent,
                         .began = c->node->now,
                         .command = c->last_command};
    usage_keep_words(c, a);
}

/* By those that came before, so that most replies fit. */
static size_t room_for(const struct client *c)
{
    size_t room = c->reply_expected + c->reply_expected / 4;
    return room < ROOM_MIN ? ROOM_MIN : room > ROOM_MAX ? ROOM_MAX : room;
}

struct request *client_request(struct client *c)
{
    struct node *n = c->node;
    struct request *r = request_new(n);
    r->client = c;
    r->seq = c->answer_seq + c->answer_count;
    r->version = c->version;
    c->async++;
    r->room = room_for(c);
    client_reserve(r, r->room);
    struct answer *a = answer_add(c);
    *a = (struct answer){.hold = HOLD_NONE,
                         .silent = reply_silent(c),
                         .began = n->now,
                         .command = c->last_command,
                         .request = r};
    usage_keep_words(c, a);
    return r;
}

void client_begins_again(struct client *c, const struct request *r)
{
    uint32_t at = c->answer_head + (uint32_t)(r->seq - c->answer_seq);
    c->answers[at & (c->answer_capacity - 1)].began = c->node->now;
}

static void held_drop(struct client *c)
{
    if (c->held_at == c->held.size) {
        c->held_at = c->held.size = 0;
        if (c->held.capacity > 64 * 1024) buf_deinit(&c->held);
    } else if (c->held_at > 256 * 1024) {
        buf_drop_front(&c->held, c->held_at);
        c->held_at = 0;
    }
}

void client_hold_bytes(struct client *c, struct request *r, size_t bytes)
{
    c->async_bytes += bytes;
    r->counted += bytes;
}

void client_reserve(struct request *r, size_t bytes)
{
    if (!r->client) return;
    ASSERT(r->client->reserved >= r->reserved);
    r->client->reserved += bytes - r->reserved;
    r->reserved = bytes;
}

void client_wrote(struct client *c, uint32_t group)
{
    uint32_t words = group / 64 + 1;
    if (words > c->written_words) {
        c->written = mem_realloc(c->written, words * sizeof *c->written);
        memset(c->written + c->written_words, 0, (words - c->written_words) * sizeof *c->written);
        c->written_words = words;
    }
    c->written[group / 64] |= 1ull << group % 64;
}

/* ---- what a READONLY client has seen ---- */

static struct seen *seen_of(struct client *c, uint32_t group)
{
    if (group >= c->seen_groups) {
        uint32_t groups = c->node->group_count;
        ASSERT(group < groups);
        c->seen = mem_realloc(c->seen, groups * sizeof *c->seen);
        memset(c->seen + c->seen_groups, 0, (groups - c->seen_groups) * sizeof *c->seen);
        c->seen_groups = groups;
    }
    return &c->seen[group];
}

/* What it did before it said so was not noted: it may be all that anybody was told here. */
void client_reads_only(struct client *c)
{
    struct node *n = c->node;
    c->readonly = true;
    if (c->seen) return;
    for (uint32_t i = 0; i < n->group_count; i++)
        *seen_of(c, i) = (struct seen){n->group[i]->told, c->answer_seq + c->answer_count};
}

void client_saw(struct client *c, uint32_t group, uint64_t upto)
{
    if (!c->seen || group >= c->node->group_count) return;
    struct seen *s = seen_of(c, group);
    if (upto > s->upto) s->upto = upto;
}

void client_asked(struct client *c, uint32_t group)
{
    if (c->seen) seen_of(c, group)->asked = c->answer_seq + c->answer_count;
}

bool client_may_read(struct client *c, const struct group *g)
{
    const struct seen *s = seen_of(c, g->id);
    return MUTANT(MUTANT_STALE_FORGETS) ||
           (s->asked <= c->answer_seq && s->upto <= g->shard->applied);
}

static void request_finish(struct client *c, struct request *r, struct buf *out, bool silent)
{
    size_t size = r->reply.size, less = c->reply_expected - c->reply_expected / 8;
    if (!silent) buf_append_bytes(out, buf_bytes(&r->reply));
    c->reply_expected = size > less ? size : less;
    ASSERT(c->async > 0 && c->async_bytes >= r->counted);
    c->async--;
    c->async_bytes -= r->counted;
    client_reserve(r, 0);
    request_free(r);
}

/* Moves the first answer to the connection, if it may leave. */
static bool answer_send(struct client *c)
{
    struct answer *a = &c->answers[c->answer_head];
    struct buf *out = io_conn_out(c->conn);
    struct reply err = {out, c->version};
    enum hold_state state;

    if (a->request) {
        if (a->request->state != REQUEST_DONE) return false;
        usage_note(c, a, buf_bytes(&a->request->reply));
        request_finish(c, a->request, out, a->silent);
    } else {
        state = group_hold_state(c->node, &a->hold);
        if (state == HOLD_WAIT && c->node->now < a->began + ANSWER_DEADLINE) return false;
        /* Nobody waits for ever, not even where the log cannot be written and nobody else can. */
        if (state == HOLD_WAIT) state = a->hold.read_seq ? HOLD_NOT_DONE : HOLD_UNKNOWN;
        usage_note(c, a, bytes_of(c->held.data + c->held_at, a->size));
        if (state == HOLD_READY)
            buf_append(out, c->held.data + c->held_at, a->size);
        else if (!a->silent)
            reply_error(&err, state == HOLD_UNKNOWN ? TEXT_UNKNOWN : TEXT_NOT_DONE);
        if (state == HOLD_NOT_DONE) c->node->stats.not_done++;
        if (state == HOLD_UNKNOWN) c->node->stats.unknown++;
        c->held_at += a->size;
    }
    c->answer_head = (c->answer_head + 1) & (c->answer_capacity - 1);
    c->answer_count--;
    c->answer_seq++;
    c->moved_at = c->node->now;
    return true;
}

/* Do as many replies wait for it, or are on their way, as may? */
static bool has_enough(const struct client *c)
{
    size_t replies = c->held.size - c->held_at + c->reserved + io_conn_backlog(c->conn);
    return replies > CLIENT_REPLIES_MAX;
}

static bool must_pause(const struct client *c)
{
    return c->barrier || c->stalled || c->closing || c->answer_count >= CLIENT_ANSWERS_MAX ||
           has_enough(c) || c->async_bytes > CLIENT_ASYNC_MAX;
}

static const struct request *first_request(const struct client *c)
{
    return c->answer_count ? c->answers[c->answer_head].request : NULL;
}

bool client_lags(const struct client *c)
{
    const struct request *r = first_request(c);
    return io_conn_backlog(c->conn) > IO_OUT_HIGH || (r && r->wanted);
}

bool client_awaits(const struct client *c, const struct request *r)
{
    return first_request(c) == r && io_conn_backlog(c->conn) <= IO_OUT_HIGH;
}

bool client_takes(const struct client *c, const struct request *r)
{
    return !has_enough(c) || client_awaits(c, r);
}

void client_pause(struct client *c)
{
    bool pause = must_pause(c);
    if (pause == c->paused) return;
    c->paused = pause;
    io_conn_pause(c->conn, pause);
}

void client_release(struct client *c)
{
    bool had_enough = has_enough(c), sent = false;
    while (c->answer_count && io_conn_backlog(c->conn) <= IO_OUT_HIGH && answer_send(c))
        sent = true;
    if (sent && had_enough && c->barrier) request_nudge(c->barrier); /* it may have its turn */
    held_drop(c);
    if (c->answer_count == 0 || block_waits(first_request(c))) list_remove(&c->waiting);
    if (c->closing && c->answer_count == 0) {
        struct io_conn *conn = c->conn;
        client_end(c);
        io_conn_close(conn, true);
        return;
    }
    client_pause(c);
}

void client_unblock(struct client *c)
{
    c->barrier = NULL;
    client_pause(c);
}

struct client *client_by_id(struct node *n, uint64_t id)
{
    for (struct list *l = n->clients.next; l != &n->clients; l = l->next) {
        struct client *c = LIST_OF(l, struct client, link);
        if (c->id == id) return c;
    }
    return NULL;
}

/* ---- the connection ---- */

static void client_opened(void *ctx, struct io_conn *conn)
{
    struct node *n = ctx;
    node_begin(n);
    if (n->client_count >= n->config.clients_max) {
        n->stats.rejected++;
        buf_append_bytes(io_conn_out(conn), BYTES("-ERR max number of clients reached\r\n"));
        io_conn_close(conn, true);
        return;
    }
    struct client *c = mem_zalloc(sizeof *c);
    c->node = n;
    c->conn = conn;
    c->id = ++n->client_id;
    c->version = 2;
    c->created_at = c->active_at = n->now;
    c->created_ms = n->wall_ms;
    list_push(&n->clients, &c->link);
    list_init(&c->waiting);
    n->client_count++;
    n->stats.connections++;
    io_conn_set_user(conn, c);
    io_conn_set_limit(conn, RESP_REQUEST_MAX + 1024);
    io_conn_set_keep(conn, CLIENT_ASKED_MAX);
}

void client_end(struct client *c)
{
    struct node *n = c->node;
    request_client_gone(n, c);
    n->held_back -= c->held_back;
    session_free(c);
    script_client_gone(c);
    restore_client_gone(c);
    list_remove(&c->link);
    list_remove(&c->waiting);
    n->client_count--;
    io_conn_set_user(c->conn, NULL);
    resp_args_deinit(&c->args);
    buf_deinit(&c->held);
    buf_deinit(&c->said);
    multi_free(c);
    mem_free(c->answers);
    mem_free(c->written);
    mem_free(c->seen);
    mem_free(c);
}

static void last_error(struct client *c, const char *kind, const char *text)
{
    c->last_command = NULL;
    size_t before = c->held.size;
    reply_errorf(&(struct reply){&c->held, c->version}, "%s%s", kind, text);
    c->reply_mode = CLIENT_REPLY_ON;
    client_answer(c, HOLD_NONE, before);
    c->closing = true;
}

/* What it has asked comes again in the next turn. */
static void give_way(struct client *c)
{
    io_conn_pause(c->conn, true);
    io_conn_pause(c->conn, false);
}

/* ---- CLIENT PAUSE ---- */

static void go_on(struct client *c)
{
    if (!c->held_back) return;
    c->stalled = c->held_back = false;
    c->node->held_back--;
    client_pause(c);
}

static void clients_go_on(struct node *n)
{
    if (!n->held_back || n->now < n->hold_until) return;
    for (struct list *l = n->clients.next, *next; l != &n->clients; l = next) {
        next = l->next;
        go_on(LIST_OF(l, struct client, link));
    }
}

static size_t client_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct node *n = ctx;
    struct client *c = conn->user;
    size_t done = 0;
    uint32_t commands = 0;

    node_begin(n);
    io_doing(n->io, "taking requests", UINT32_MAX);
    if (!c) return in.size; /* rejected, on its way out */
    c->active_at = n->now;
    while (done < in.size && !must_pause(c) && !n->dead) {
        if (n->turn_commands >= TURN_COMMANDS && commands >= TURN_COMMANDS_EACH) {
            give_way(c);
            break;
        }
        int64_t size = resp_parse(&c->args, bytes_of(in.data + done, in.size - done));
        bool large = size == 0 && in.size - done > REQUEST_LARGE;
        if (size < 0 || (large && !budget_left(n))) {
            last_error(c, size < 0 ? "ERR " : "", size < 0 ? c->args.error : TEXT_MEMORY);
            done = in.size;
            break;
        }
        if (size == 0) break;
        if (!c->args.count || request_dispatch(c)) done += (size_t)size;
        resp_reset(&c->args);
        commands++;
        n->turn_commands++;
    }
    c->in_bytes += done;
    n->stats.net_in += done;
    if (c->closing &&
        c->answer_count == 0) { /* QUIT with nothing in flight: the out-buffer has the OK */
        client_end(c);
        io_conn_close(conn, true);
        return in.size;
    }
    client_pause(c);
    return done;
}

static void client_drained(void *ctx, struct io_conn *conn)
{
    struct client *c = conn->user;
    node_begin(ctx);
    if (!c) return;
    if (c->barrier) request_nudge(c->barrier); /* it may have waited for this */
    client_release(c);
}

/* Whoever has said all that it will, and waits for a key, is mostly gone. */
static void client_ended(void *ctx, struct io_conn *conn)
{
    struct client *c = conn->user;
    node_begin(ctx);
    if (c) (void)block_end(c, NULL);
}

static void client_closed(void *ctx, struct io_conn *conn, int error)
{
    (void)error;
    node_begin(ctx);
    if (conn->user) client_end(conn->user);
}

/* Whoever writes on, and takes nothing of what waits for it? */
static bool is_stuck(struct client *c)
{
    size_t unread = io_conn_backlog(c->conn);
    bool full = c->paused && unread && !io_conn_keeps(c->conn);
    if (full && unread == c->unread) return c->node->now - c->moved_at > CLIENT_STUCK;
    c->unread = unread;
    c->moved_at = c->node->now;
    return false;
}

static void close_stuck(struct client *c)
{
    struct node *n = c->node;
    struct io_conn *conn = c->conn;
    node_log(n,
             "client %llu at %s is closed: it has sent %zu MiB of requests behind replies that it "
             "does not read",
             (unsigned long long)c->id, conn->peer, conn->kept >> 20);
    reply_error(&(struct reply){io_conn_out(conn), c->version},
                "ERR closed: too many requests were sent before any reply was read");
    n->stats.stuck++;
    client_end(c);
    io_conn_close(conn, true);
}

/* CONFIG SET timeout: it asks for nothing, and waits for nothing. */
static bool is_idle(const struct client *c)
{
    uint64_t most = c->node->idle_ns;
    return most && !c->answer_count && !c->session && !c->stalled &&
           c->node->now - c->active_at > most;
}

static void close_idle(struct client *c)
{
    struct io_conn *conn = c->conn;
    client_end(c);
    io_conn_close(conn, true);
}

/* Thousands may wait for a key; of them only the end is of interest. */
static bool is_turn_of(const struct client *c)
{
    return (c->node->now / CLIENTS_LOOK_EVERY + c->id) % 16 == 0;
}

void clients_slow(struct node *n)
{
    struct list *next;
    clients_go_on(n);
    if (n->now < n->clients_at) return;
    n->clients_at = n->now + CLIENTS_LOOK_EVERY;
    for (struct list *l = n->clients.next; l != &n->clients; l = next) {
        next = l->next;
        struct client *c = LIST_OF(l, struct client, link);
        if (is_stuck(c))
            close_stuck(c);
        else if (is_idle(c))
            close_idle(c);
        else if (c->paused && (!block_waits(c->barrier) || is_turn_of(c)))
            io_conn_pause(c->conn, true); /* there may be room to read on */
    }
}

const struct io_handler client_handler = {.opened = client_opened,
                                          .data = client_data,
                                          .drained = client_drained,
                                          .closed = client_closed,
                                          .ended = client_ended};
