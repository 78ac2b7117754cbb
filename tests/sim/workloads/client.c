#include "sim/workloads/client.h"
#include "sim/faults/loss_episode.h"

#include "base/array.h"
#include "ring/slot.h"
#include "sim/regions.h"
#include "sim/workloads/reply.h"

/* The server's deadline for a request is 10 s, and a commit that has begun may take 2 s longer. */
#define REPLY_DEADLINE (12 * SECOND)
/* For data that is still in flight after a slow link has recovered, and for the server's timers. */
#define REPLY_MARGIN       SECOND
#define KEEPALIVE_INTERVAL (500 * MILLISECOND)

uint64_t client_pool_draw(struct client_pool *pool, uint64_t min, uint64_t max)
{
    return min + prng_below(&pool->random, max - min + 1);
}

/* ---- requests ---- */

void sim_client_put_head(struct sim_client *c, uint32_t args)
{
    ASSERT(c->commands - c->request[c->requests - 1].first_command < SIM_CLIENT_COMMANDS_MAX);
    buf_printf(&c->text, "*%u\r\n", args);
}

static bool is_one_of(const char *word, const char *const *list)
{
    while (*list && !bytes_equal_nocase(bytes_str(word), *list)) list++;
    return *list != NULL;
}

void sim_client_put_arg(struct sim_client *c, const char *arg)
{
    static const char *const blocking[] = {"BLPOP",      "BRPOP",  "BLMPOP",   "BLMOVE",
                                           "BRPOPLPUSH", "BZMPOP", "BZPOPMIN", "BZPOPMAX",
                                           "BLOCK",      "WAIT",   "WAITAOF",  NULL};
    static const char *const stepwise[] = {"SCAN",    "KEYS",     "DBSIZE",   "RANDOMKEY",
                                           "FLUSHDB", "FLUSHALL", "DELMATCH", NULL};
    struct sim_request *r = &c->request[c->requests - 1];
    r->has_script |=
        bytes_starts_with(bytes_str(arg), "EVAL") || bytes_starts_with(bytes_str(arg), "FCALL");
    r->takes_snapshot |= strcmp(arg, "SNAPSHOT") == 0;
    r->may_block |= is_one_of(arg, blocking);
    r->has_steps |= is_one_of(arg, stepwise);
    buf_printf(&c->text, "$%zu\r\n%s\r\n", strlen(arg), arg);
}

void sim_client_put_end(struct sim_client *c)
{
    c->end[c->commands++] = c->text.size;
}

void sim_client_put(struct sim_client *c, const char *name, const char *key, const char *value)
{
    sim_client_put_head(c, 1 + (key != NULL) + (value != NULL));
    sim_client_put_arg(c, name);
    if (key) sim_client_put_arg(c, key);
    if (value) sim_client_put_arg(c, value);
    sim_client_put_end(c);
}

void sim_client_put_words(struct sim_client *c, const char *const *words)
{
    uint32_t count = 0;
    while (words[count]) count++;
    sim_client_put_head(c, count);
    for (uint32_t i = 0; i < count; i++) sim_client_put_arg(c, words[i]);
    sim_client_put_end(c);
}

void sim_client_begin(struct sim_client *c, const char *request_name)
{
    ASSERT(!c->request_name);
    buf_clear(&c->text);
    c->request_name = request_name;
    c->commands = c->sent = c->replies_received = 0;
    c->request[0] = (struct sim_request){request_name};
    c->requests = 1;
    c->current = 0;
    c->hang_up_ns = c->gap_ends_at = 0;
    c->first_error[0] = 0;
    c->step_by_step = prng_chance(&c->pool->random, c->pool->step_ppm);
    c->interactive = false;
    c->pause_after = 0;
    c->pause_ns = 0;
}

void sim_client_pipeline(struct sim_client *c, const char *request_name)
{
    ASSERT(c->request_name && !c->interactive && c->requests < SIM_PIPELINE_MAX);
    c->request[c->requests++] = (struct sim_request){request_name, c->commands};
    c->step_by_step = false;
}

void sim_client_hang_up_soon(struct sim_client *c)
{
    const struct sim *s = c->pool->s;
    c->hang_up_ns = client_pool_draw(c->pool, 1, 10 * s->latency_ns + 3 * s->write_ns);
}

void sim_client_begin_interactive(struct sim_client *c, const char *request_name)
{
    sim_client_begin(c, request_name);
    buf_clear(&c->replies);
    c->step_by_step = c->interactive = true;
}

static void sim_client_start_waiting(struct sim_client *c)
{
    c->sent_at = io_now(c->pool->io);
    c->node_unresponsive_ns = c->pool->s->member[c->node].unresponsive_ns;
}

/* Sends the next commands of the request. */
static void sim_client_send(struct sim_client *c)
{
    struct client_pool *pool = c->pool;
    uint32_t until = c->step_by_step ? c->sent + 1 : c->commands;
    uint64_t gap_ns = 0;
    for (uint32_t i = 0; i < c->requests && c->request[i].first_command < until; i++) {
        const struct sim_request *r = &c->request[i];
        if (r->first_command > c->sent && r->gap_ns) {
            until = r->first_command;
            gap_ns = r->gap_ns;
        } else if (r->first_command >= c->sent && pool->ops->on_send)
            pool->ops->on_send(pool->ctx, c, i);
    }
    size_t start = c->sent ? c->end[c->sent - 1] : 0;
    ASSERT(c->sent < until && until <= c->commands);
    buf_append(io_conn_out(c->conn), c->text.data + start, c->end[until - 1] - start);
    c->sent = until;
    sim_client_start_waiting(c);
    c->gap_ends_at = gap_ns ? c->sent_at + gap_ns : 0;
}

/* ---- replies ---- */

/* Returns true for errors that guarantee that the request had no effect. */
static bool is_rejection(struct bytes text)
{
    static const char *const prefixes[] = {"TRYAGAIN",
                                           "CLUSTERDOWN",
                                           "OOM",
                                           "LOADING",
                                           "BUSY",
                                           "MASTERDOWN",
                                           "READONLY",
                                           "INUSE",
                                           "TXNABORT",
                                           "NOSNAPSHOT",
                                           "ERR there are 32",
                                           "ERR there are 16",
                                           "IOERR",
                                           "ERR RETRY",
                                           "ERR the idempotency token has expired"};
    for (size_t i = 0; i < COUNT_OF(prefixes); i++)
        if (bytes_starts_with(text, prefixes[i])) return true;
    return false;
}

bool sim_error_stops_script(struct bytes text)
{
    return bytes_starts_with(text, "ERR Error running script: it was killed by SCRIPT KILL") ||
           bytes_starts_with(text, "ERR the script ran for more than") ||
           bytes_starts_with(text, "ERR the script did not finish within its deadline");
}

/* Returns true for an error that guarantees that the client's current request had no effect. */
static bool rejects_request(const struct sim_client *c, struct bytes text)
{
    if (bytes_starts_with(text, "EXECABORT")) /* only after a queued command was rejected */
        return c->first_error[0] && reply_find(text, "because of previous errors").data;
    return is_rejection(text) ||
           (c->request[c->current].has_script && sim_error_stops_script(text));
}

/* An error that only quotes the script's, as the cause of an abort, has another ending. */
static bool is_own_error(const struct sim_client *c, struct bytes text)
{
    const char *end = c->request[c->current].own_error_end;
    size_t size = end ? strlen(end) : 0;
    return end && text.size >= size && !memcmp(text.data + text.size - size, end, size);
}

static bool is_accepted_error(const struct sim_client *c, struct bytes text)
{
    return c->pool->ops->accepts_error && c->pool->ops->accepts_error(c->pool->ctx, c, text);
}

/* Returns the index that follows the last command of the current request. */
static uint32_t request_end(const struct sim_client *c)
{
    return c->current + 1 < c->requests ? c->request[c->current + 1].first_command : c->commands;
}

void sim_client_fail_protocol(struct sim_client *c, struct bytes raw)
{
    sim_fail(c->pool->s, SIM_PROTOCOL,
             "%s %u received an unexpected reply to %s from node %u: %.*s", c->pool->ops->label,
             c->id, c->request_name ? c->request_name : "nothing", c->node + 1,
             (int)(raw.size < 200 ? raw.size : 200), (const char *)raw.data);
}

static void sim_client_ended(struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    if (how == SEEN_DONE) c->served_at = world_now(c->pool->s->w);
    c->pool->ops->on_result(c->pool->ctx, c, how, raw);
    c->request_name = ++c->current < c->requests ? c->request[c->current].name : NULL;
    c->first_error[0] = 0;
    c->resume_at = 0;
}

/* Ends the current request without a conclusive reply. A request that was not sent completely
 * cannot have taken effect. */
static void sim_client_no_reply(struct sim_client *c)
{
    sim_client_ended(c, c->sent < request_end(c) ? SEEN_REJECTED : SEEN_UNKNOWN, (struct bytes){0});
}

static void sim_client_note_error(struct sim_client *c, struct bytes text)
{
    if (!c->first_error[0])
        snprintf(c->first_error, sizeof c->first_error, "%.*s", (int)text.size,
                 (const char *)text.data);
}

/* Ends the current request after an error reply, and backs off before the next one. */
static void sim_client_failed(struct sim_client *c, struct bytes text)
{
    struct client_pool *pool = c->pool;
    if (bytes_starts_with(text, "IOERR") && !loss_explains_error(c))
        sim_client_fail_protocol(c, text);
    sim_client_note_error(c, text);
    memcpy(c->last_error, c->first_error, sizeof c->last_error);
    world_log(pool->s->w, pool->s->clients_host, "%s %u, node %u: %s: %s", pool->ops->label, c->id,
              c->node + 1, c->request_name, c->first_error);
    c->next_at = io_now(pool->io) + client_pool_draw(pool, 5, 80) * MILLISECOND;
    c->switch_node |=
        pool->s->faults_ended && bytes_starts_with(bytes_str(c->first_error), "CLUSTERDOWN this");
    if (bytes_starts_with(text, "UNKNOWN"))
        sim_client_no_reply(c);
    else
        sim_client_ended(c, SEEN_REJECTED, text);
}

/* Handles the reply to MULTI or to a queued command. A queued command may be rejected. */
static void sim_client_continue_multi(struct sim_client *c, struct bytes raw)
{
    struct parsed_reply v = reply_parse(raw);
    bool queued = c->replies_received > c->request[c->current].first_command + 1;
    struct bytes expected = queued ? BYTES("QUEUED") : BYTES("OK");
    if (v.type == REPLY_TYPE_ERROR && queued && is_rejection(v.bytes)) {
        sim_client_note_error(c, v.bytes);
    } else if (!reply_is_text(v) || !bytes_equal(v.bytes, expected)) {
        sim_client_fail_protocol(c, raw);
        return;
    }
    if (c->sent == c->replies_received) sim_client_send(c);
}

/* Handles a reply between BEGIN and COMMIT. After a rejection the client disconnects, which ends
 * the transaction. */
static void sim_client_continue_interactive(struct sim_client *c, struct bytes raw)
{
    struct parsed_reply v = reply_parse(raw);
    if (v.type == REPLY_TYPE_ERROR && rejects_request(c, v.bytes)) {
        c->switch_node = true;
        sim_client_failed(c, v.bytes);
    } else if (v.type == REPLY_TYPE_ERROR && !is_accepted_error(c, v.bytes)) {
        sim_client_fail_protocol(c, raw);
    } else {
        if (c->replies_received > 1) buf_append_bytes(&c->replies, raw);
        if (c->replies_received == c->pause_after)
            c->resume_at = io_now(c->pool->io) + c->pause_ns;
        else
            sim_client_send(c);
    }
}

/* Passes the replies between BEGIN and COMMIT to the workload as one array, like the reply to
 * EXEC. */
static void sim_client_committed(struct sim_client *c)
{
    SCOPED_BUF raw = {0};
    buf_printf(&raw, "*%u\r\n", c->commands - 2);
    buf_append_bytes(&raw, buf_bytes(&c->replies));
    sim_client_ended(c, SEEN_DONE, buf_bytes(&raw));
}

static void sim_client_on_reply(struct sim_client *c, struct bytes raw)
{
    struct parsed_reply v = reply_parse(raw);
    world_hash_event(c->pool->s->w, c->pool->ops->hash_tag, c->id, hash64(raw, 0));
    if (io_now(c->pool->io) > c->sent_at + 5 * SECOND) SIM_COUNT(c->pool->s, late_replies);
    sim_client_start_waiting(c);
    c->replies_received++;
    if (c->replies_received < request_end(c))
        (c->interactive ? sim_client_continue_interactive : sim_client_continue_multi)(c, raw);
    else if (c->interactive && bytes_equal(raw, BYTES("+OK\r\n")))
        sim_client_committed(c);
    else if (v.type != REPLY_TYPE_ERROR || is_own_error(c, v.bytes))
        sim_client_ended(c, SEEN_DONE, raw);
    else if (rejects_request(c, v.bytes) || bytes_starts_with(v.bytes, "UNKNOWN"))
        sim_client_failed(c, v.bytes);
    else if (is_accepted_error(c, v.bytes))
        sim_client_ended(c, SEEN_DONE, raw);
    else
        sim_client_fail_protocol(c, raw);
}

/* ---- connections ---- */

static void sim_client_disconnected(struct sim_client *c, uint64_t wait)
{
    while (c->request_name) sim_client_no_reply(c);
    c->conn = NULL;
    c->gap_ends_at = 0;
    c->open = c->switch_node = false;
    c->next_at = io_now(c->pool->io) + wait;
}

static void on_opened(void *ctx, struct io_conn *conn)
{
    struct sim_client *c = ctx;
    if (c->pool->db) buf_printf(io_conn_out(conn), "SELECT %u\r\n", c->pool->db);
    c->open = !c->pool->db; /* otherwise the reply to SELECT opens the connection */
    c->next_at = 0;
    c->node_start_count = c->pool->s->member[c->node].start_count;
}

static size_t on_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct sim_client *c = ctx;
    size_t used = 0;
    (void)conn;
    while (used < in.size) {
        struct bytes left = {in.data + used, in.size - used};
        int64_t n = reply_parse_size(left);
        if (n == 0) break;
        if (!c->open && bytes_equal(left, BYTES("+OK\r\n"))) {
            c->open = true;
            c->reply_offset += left.size;
            return in.size;
        }
        const struct client_ops *ops = c->pool->ops;
        if (n > 0 && left.data[0] == '>' && ops->on_push &&
            ops->on_push(c->pool->ctx, c, bytes_of(left.data, (size_t)n))) {
            used += (size_t)n;
            c->reply_offset += (size_t)n;
            continue;
        }
        if (n < 0 || !c->request_name || c->replies_received == c->sent) {
            sim_client_fail_protocol(c, left);
            return in.size;
        }
        sim_client_on_reply(c, (struct bytes){left.data, (size_t)n});
        used += (size_t)n;
        c->reply_offset += (size_t)n;
    }
    return used;
}

static void on_closed(void *ctx, struct io_conn *conn, int error)
{
    struct sim_client *c = ctx;
    (void)conn;
    (void)error;
    sim_client_disconnected(c, client_pool_draw(c->pool, 1, 60) * MILLISECOND);
}

static const struct io_handler sim_client_handler = {on_opened, on_data, NULL, on_closed};

/* A client that looks for a part of a snapshot must try all zones. */
static bool shuns_host(const struct sim_client *c, uint32_t host)
{
    return regions_shuns_host(c->pool->s, host) && !c->pool->ops->choose_node &&
           !bytes_starts_with(bytes_str(c->last_error), "NOSNAPSHOT");
}

/* A node may keep serving with a damaged disk, and so become the only replica of a group. */
static bool host_is_usable(const struct sim_client *c, uint32_t host)
{
    const struct sim *s = c->pool->s;
    const struct member *m = &s->member[host];
    bool is_needed = c->sole_holder == host + 1 && m->state == MEMBER_UP;
    return m->state != MEMBER_IDLE &&
           !(s->faults_ended && ((m->damaged && !is_needed) || m->isolated)) &&
           !shuns_host(c, host);
}

const char *sim_client_aim(struct sim_client *c, const struct reply_split *split)
{
    size_t holders = strnlen((const char *)split->holder, sizeof split->holder);
    if (holders && c->pool->s->options.mode == SIM_WIDE)
        c->aim = split->holder[client_pool_draw(c->pool, 0, holders - 1)];
    c->sole_holder = holders == 1 ? split->holder[0] : 0;
    return split->name;
}

static void sim_client_connect(struct sim_client *c)
{
    struct client_pool *pool = c->pool;
    char address[32];
    uint32_t nodes = pool->s->nodes, to = (uint32_t)client_pool_draw(pool, 0, nodes - 1);
    const struct sim_client *neighbour = &pool->client[(c->id + 1) % pool->count];
    if (pool->shares_nodes && neighbour->conn && client_pool_draw(pool, 0, 4)) to = neighbour->node;
    if (c->aim) to = c->aim - 1;
    for (uint32_t i = 0; i < nodes && !host_is_usable(c, to); i++) to = (to + 1) % nodes;
    c->aim = c->sole_holder = 0;
    c->node = pool->ops->choose_node ? pool->ops->choose_node(pool->ctx, c) : to;
    c->connection_count++;
    c->reply_offset = 0;
    snprintf(address, sizeof address, "10.0.0.%u:7000", c->node + 1);
    c->conn = io_connect(pool->io, address, &sim_client_handler, c);
    io_conn_set_limit(c->conn, 65u << 20); /* a reply may have 64 MiB */
    sim_client_start_waiting(c);
}

/* ---- deadlines ---- */

/* Returns true if no reply can arrive any more. A real client would detect this by TCP keepalive.
 */
static bool connection_is_dead(const struct sim_client *c)
{
    const struct member *m = &c->pool->s->member[c->node];
    return m->state != MEMBER_UP || m->start_count != c->node_start_count || m->isolated ||
           world_conn_timed_out(c->conn);
}

static bool has_deadline(const struct sim_client *c)
{
    return c->open && c->request_name && !c->request[c->current].may_block &&
           !connection_is_dead(c);
}

/* Fails the run if the node has had more time for the next reply than its deadline allows. */
static void sim_client_check_deadline(struct sim_client *c, uint64_t now)
{
    struct sim *s = c->pool->s;
    uint64_t excused = s->member[c->node].unresponsive_ns - c->node_unresponsive_ns;
    uint64_t steps = c->request[c->current].has_steps ? 1 + s->groups : 1;
    /* the node's clock may run slow */
    uint64_t deadline = steps * REPLY_DEADLINE / (uint64_t)(1000000 - s->drift_ppm) * 1000000;
    /* A transaction fetches, and a snapshot retries, for up to 24 round trips more. A commit then
     * takes up to 6, and the last attempt of a snapshot up to 16. */
    if (s->regions)
        deadline += (c->request[c->current].takes_snapshot ? 40 : 30) * s->regions->rtt_max_ns;
    else
        deadline += s->member[c->node].fetch_allowance_ns;
    if (now <= c->sent_at + excused + deadline + REPLY_MARGIN) return;
    sim_fail(s, SIM_LIVENESS,
             "%s %u has had no reply from node %u for %u ms (%u ms of them excused by faults) to "
             "command %u of %u: %s",
             c->pool->ops->label, c->id, c->node + 1, (unsigned)((now - c->sent_at) / MILLISECOND),
             (unsigned)(excused / MILLISECOND), c->replies_received + 1, c->commands,
             c->request_name);
}

bool client_pools_await_reply(const struct sim *s, uint64_t since)
{
    for (const struct client_pool *pool = s->pools; pool; pool = pool->next)
        for (const struct sim_client *c = pool->client; c < pool->client + pool->count; c++)
            if (c->patient && has_deadline(c) && c->replies_received < c->sent &&
                c->sent_at <= since)
                return true;
    return false;
}

void client_pools_count_index_read(struct sim *s, const struct io_conn *conn)
{
    const struct io_conn *end = conn ? world_conn_other_end(conn) : NULL;
    if (!conn) SIM_COUNT(s, relayed_reads);
    SIM_COUNT(s, index_reads);
    if (!end || end->handler != &sim_client_handler) return;
    size_t at = ((const struct sim_client *)end->ctx)->pool->ops->index_reads;
    if (at) ++*(uint64_t *)(void *)((char *)&s->result->cover + at);
}

/* ---- event loop ---- */

/* A reset also discards the commands that are still on their way. */
static void sim_client_close(struct sim_client *c, uint64_t wait, bool reset)
{
    reset ? world_close_with_reset(c->conn) : io_conn_close(c->conn, false);
    sim_client_disconnected(c, wait);
}

/* Sends the workload's next request or pipeline, if it has one. A pipeline is followed by a longer
 * delay, so that it does not raise the client's rate of requests. */
static void sim_client_next(struct sim_client *c, uint64_t now)
{
    struct client_pool *pool = c->pool;
    uint64_t delay = client_pool_draw(pool, 1, 2 * pool->think_ns);
    c->next_at = now + delay;
    if (!pool->ops->next_request(pool->ctx, c)) return;
    c->next_at += (c->requests - 1) * delay;
    if (pool->in_bursts) c->next_at += pool->think_ns - c->next_at % pool->think_ns;
    sim_client_send(c);
}

/* Connects, sends or times out as needed. Returns the time at which to poll again. */
static uint64_t sim_client_poll(struct sim_client *c, uint64_t now)
{
    struct client_pool *pool = c->pool;
    if (!c->conn) {
        if (now < c->next_at) return c->next_at;
        sim_client_connect(c);
    }
    bool idle = c->open && !c->request_name;
    if (idle && (c->switch_node || shuns_host(c, c->node))) {
        sim_client_close(c, client_pool_draw(pool, 1, 60) * MILLISECOND, false);
        return c->next_at;
    }
    if (idle && now >= c->next_at) sim_client_next(c, now);
    if (c->open && !c->request_name) return c->next_at;
    if (now < c->resume_at) return c->resume_at;
    if (c->resume_at) {
        c->resume_at = 0;
        sim_client_send(c);
    }
    if (c->gap_ends_at && now >= c->gap_ends_at) sim_client_send(c);
    if (c->gap_ends_at) return c->gap_ends_at;
    bool hangs_up = c->open && c->hang_up_ns;
    if (has_deadline(c)) sim_client_check_deadline(c, now);
    bool patient = c->patient && c->open && !hangs_up && !c->request[c->current].may_block;
    if (patient && !connection_is_dead(c)) return now + KEEPALIVE_INTERVAL;
    uint64_t until = c->sent_at + (hangs_up ? c->hang_up_ns : pool->timeout_ns);
    /* A wait for the node that stays cut off must not use up the time for showing progress. */
    if (pool->s->member[c->node].isolated && until > c->sent_at + 2 * SECOND)
        until = c->sent_at + 2 * SECOND;
    if (now < until) return until;
    if (hangs_up) SIM_COUNT(pool->s, hang_ups);
    world_log(pool->s->w, pool->s->clients_host, "%s %u %s waiting for node %u: %s",
              pool->ops->label, c->id, hangs_up ? "hung up while" : "timed out", c->node + 1,
              c->open ? c->request_name : "connect");
    bool reset = hangs_up && client_pool_draw(pool, 0, 3);
    sim_client_close(c, client_pool_draw(pool, 0, 30) * MILLISECOND, reset);
    return c->next_at;
}

static uint64_t client_pool_poll(void *ctx, uint64_t now)
{
    struct client_pool *pool = ctx;
    uint64_t next = pool->previous_client.end_iteration(pool->previous_client.ctx, now);
    for (uint32_t i = 0; i < pool->count; i++) {
        uint64_t at = sim_client_poll(&pool->client[i], now);
        if (at < next) next = at;
    }
    return next;
}

/* ---- setup ---- */

void sim_key_in_range(char key[SIM_KEY_MAX], const char *prefix, uint32_t part, uint32_t parts)
{
    for (uint32_t i = 0;; i++) {
        snprintf(key, SIM_KEY_MAX, "%s:%u", prefix, i);
        if ((uint32_t)slot_of(bytes_str(key)) * parts / SLOT_COUNT == part) return;
    }
}

void client_pool_start(struct client_pool *pool, struct sim *s)
{
    static const uint64_t timeouts_ms[] = {200, 500, 1000, 3000};
    ASSERT(pool->count <= POOL_CLIENTS_MAX);
    pool->s = s;
    if (pool->ops->any_database)
        pool->db = (uint32_t)(hash_mix(s->options.seed + pool->ops->hash_tag) % 3);
    pool->db = sim_database(s, pool->db);
    pool->io = world_io(s->w, s->clients_host);
    pool->think_ns = client_pool_draw(pool, 2, 60) * MILLISECOND + regions_think_ns(s);
    pool->timeout_ns = timeouts_ms[client_pool_draw(pool, 0, 3)] * MILLISECOND +
                       10 * s->latency_ns + 5 * s->write_ns;
    pool->step_ppm =
        client_pool_draw(pool, 0, 1) ? (uint32_t)client_pool_draw(pool, 0, 1000000) : 0;
    /* none, a quarter, a half or all of a seed's clients are patient */
    static const uint32_t patient_quarters[] = {0, 1, 2, 4};
    uint32_t quarters = patient_quarters[hash_mix(s->options.seed ^ 0x70617469656e74) % 4];
    for (uint32_t i = 0; i < pool->count; i++) {
        struct sim_client *c = &pool->client[i];
        c->pool = pool;
        c->id = i;
        c->patient = client_pool_draw(pool, 0, 3) < quarters && !pool->ops->always_times_out;
        s->result->cover.patient_clients += c->patient;
    }
    pool->next = s->pools;
    s->pools = pool;
    pool->previous_client = pool->io->client;
    ASSERT(pool->previous_client.end_iteration);
    pool->io->client = (struct io_client){client_pool_poll, pool};
}

void client_pool_deinit(struct client_pool *pool)
{
    for (uint32_t i = 0; i < pool->count; i++) {
        buf_deinit(&pool->client[i].text);
        buf_deinit(&pool->client[i].replies);
    }
}

uint32_t client_pool_open_requests(const struct client_pool *pool)
{
    uint32_t open = 0;
    for (const struct sim_client *c = pool->client; c < pool->client + pool->count; c++)
        if (c->request_name) open += c->requests - c->current;
    return open;
}

bool sim_client_waits_longest(const struct sim_client *c)
{
    struct sim *s = c->pool->s;
    if (c->served_at >= s->served_at) return false;
    s->served_at = c->served_at;
    return true;
}

void client_pool_extend_timeout(struct client_pool *pool)
{
    pool->timeout_ns = regions_stretch(pool->s, 10 * SECOND);
    io_wake(pool->io);
}
