/* The link thread joins a shard's master as a replica, and writes what it receives to the spool.
 * The thread never waits for synod while it receives, and reconnects until the round ends.
 *
 * The link must not be mistaken for a replica that could take over. No port is announced, so
 * Sentinel lists the link as permanently down and never elects it. The acknowledged offset is
 * always 0, which keeps the connection alive but never satisfies WAIT or FAILOVER. */
#include "ext/transfer/migrate/migration.h"

#include "cli/clock.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#define POLL_MS           100
#define FULL_POLL_MS      10
#define RECONNECT_MS      200
#define ACK_MS            1000
#define SILENCE_MS        60000 /* The default of repl-timeout. Masters send PING every 10 s. */
#define REPEAT_LOG_MS     30000
#define LINE_BYTES_MAX    512
#define EOF_MARK_BYTES    40
#define RATE_WINDOW_MS    10000
#define BACKLOG_SECONDS   60 /* The backlog should hold the writes of an outage of this length. */
#define BACKLOG_BYTES_MIN (16u << 20)

struct link {
    struct migrate_shard *shard;
    struct client *client;
    char address[OPTION_ADDRESS_MAX];
    struct source_info info;     /* From the start of this connection. */
    struct stream_position held; /* The end of the writes that synod or the spool may hold. */
    bool has_replconf, warned_of_min_replicas;
    int pause_ms; /* The time before the next connection. */
    uint64_t received_ms, acked_ms;
    uint64_t window_ms, window_bytes; /* The time and the stream bytes when the window began. */
    uint64_t advised_bytes;           /* The backlog size that the last warning named. */
    uint64_t logged_ms, logged_full_ms;
    char error[SOURCE_ERROR_MAX], logged[SOURCE_ERROR_MAX];
};

static bool broken(struct link *l, const char *format, ...) __attribute__((format(printf, 2, 3)));
static bool broken(struct link *l, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(l->error, sizeof l->error, format, args);
    va_end(args);
    return false;
}

/* ---- receiving ---- */

static bool is_running(const struct round *r)
{
    return r->end == ROUND_RUNNING || (r->end == ROUND_RESTART && !r->unlinking);
}

static bool is_still_wanted(struct link *l)
{
    char master[OPTION_ADDRESS_MAX];
    shard_master(l->shard, master);
    if (strcmp(master, l->address) != 0) return broken(l, "%s is no longer the master", l->address);
    return is_running(l->shard->round) && !l->shard->needs_dump;
}

/* Waits briefly for more data. Returns false if the connection must end. */
static bool receive(struct link *l)
{
    if (!is_still_wanted(l)) return false;
    int got = client_receive(l->client, POLL_MS);
    if (got < 0) return broken(l, "%s", client_error(l->client));
    if (got > 0) l->received_ms = clock_ms();
    return clock_ms() - l->received_ms < SILENCE_MS ||
           broken(l, "the master has sent nothing for %d s", SILENCE_MS / 1000);
}

/* Skips the newlines that a master sends while it prepares a dump. */
static bool receive_line(struct link *l, char line[LINE_BYTES_MAX])
{
    for (;;) {
        struct bytes in = client_unread(l->client);
        const uint8_t *end = in.size ? memchr(in.data, '\n', in.size) : NULL;
        size_t size = end ? (size_t)(end - in.data) : in.size;
        if (size >= LINE_BYTES_MAX) return broken(l, "the master's reply to PSYNC is malformed");
        if (!end && !receive(l)) return false;
        if (!end) continue;
        client_skip(l->client, size + 1);
        memcpy(line, in.data, size);
        line[size] = 0;
        line[strcspn(line, "\r")] = 0;
        if (*line) return true;
    }
}

static bool store_dump_bytes(struct link *l, size_t size)
{
    if (!spool_append_dump(l->shard->spool, bytes_of(client_unread(l->client).data, size)))
        return shard_spool_failed(l->shard);
    client_skip(l->client, size);
    l->shard->dump_bytes += size;
    return true;
}

static bool receive_counted_dump(struct link *l, uint64_t remaining)
{
    do {
        size_t size = client_unread(l->client).size;
        if (size > remaining) size = (size_t)remaining;
        if (!store_dump_bytes(l, size)) return false;
        remaining -= size;
    } while (remaining && receive(l));
    return remaining == 0;
}

static bool receive_marked_dump(struct link *l, const char *mark)
{
    do {
        struct bytes in = client_unread(l->client);
        if (in.size < EOF_MARK_BYTES) continue;
        const uint8_t *end = memmem(in.data, in.size, mark, EOF_MARK_BYTES);
        /* The last bytes stay in the buffer, because they may be the start of the mark. */
        if (!store_dump_bytes(l, end ? (size_t)(end - in.data) : in.size - EOF_MARK_BYTES + 1))
            return false;
        if (end) return client_skip(l->client, EOF_MARK_BYTES), true;
    } while (receive(l));
    return false;
}

/* A dump follows "$SIZE", or lies between "$EOF:MARK" and a second MARK. */
static bool receive_dump(struct link *l, const char *replication_id, int64_t offset)
{
    char line[LINE_BYTES_MAX];
    int64_t size;
    bool received;
    if (!spool_reset(l->shard->spool)) return shard_spool_failed(l->shard);
    l->shard->dump_bytes = 0;
    copy_backoff_begin(l->shard->backoff, clock_ms());
    if (!receive_line(l, line)) return false;
    if (strncmp(line, "$EOF:", 5) == 0 && strlen(line + 5) == EOF_MARK_BYTES)
        received = receive_marked_dump(l, line + 5);
    else if (line[0] == '$' && bytes_to_i64(bytes_str(line + 1), &size) && size > 0)
        received = receive_counted_dump(l, (uint64_t)size);
    else
        return broken(l, "the master sent '%s' instead of a dump", line);
    if (!received) return false;
    return spool_finish_dump(l->shard->spool, replication_id, offset) ||
           shard_spool_failed(l->shard);
}

/* ---- the stream ---- */

static void check_backlog(struct link *l, uint64_t bytes_per_second)
{
    uint64_t needed = bytes_per_second * BACKLOG_SECONDS, size = (uint64_t)l->info.backlog_bytes;
    if (needed < BACKLOG_BYTES_MIN) needed = BACKLOG_BYTES_MIN;
    if (size == 0 || size >= needed || needed < 2 * l->advised_bytes) return;
    l->advised_bytes = needed;
    shard_log(l->shard,
              "warning: the source's backlog has only %.1f MiB, so a short interruption may force "
              "a new full copy; run `CONFIG SET repl-backlog-size %" PRIu64 "mb` on the master and "
              "its replicas",
              (double)size / (1 << 20), (needed + (1 << 20) - 1) >> 20);
}

static void measure_rate(struct link *l, uint64_t now)
{
    uint64_t bytes = l->shard->stream_bytes;
    if (now - l->window_ms < RATE_WINDOW_MS) return;
    check_backlog(l, (bytes - l->window_bytes) * 1000 / (now - l->window_ms));
    l->window_ms = now, l->window_bytes = bytes;
}

static bool acknowledge(struct link *l, uint64_t interval_ms)
{
    uint64_t now = clock_ms();
    if (now - l->acked_ms < interval_ms) return true;
    l->acked_ms = now;
    measure_rate(l, now);
    /* A master also accepts an empty line as a sign of life. */
    if (l->has_replconf)
        client_appendf(l->client, "REPLCONF ACK 0");
    else
        client_append_raw(l->client, BYTES("\n"));
    return client_flush(l->client) || broken(l, "%s", client_error(l->client));
}

static bool wait_for_room(struct link *l)
{
    struct migrate_shard *s = l->shard;
    while (spool_is_full(s->spool, s->round->options->spool_bytes_max)) {
        s->link_state = LINK_SPOOL_FULL;
        l->received_ms = clock_ms();
        if (!l->logged_full_ms || l->received_ms - l->logged_full_ms >= REPEAT_LOG_MS) {
            shard_log(s, "warning: the spool is full, so the source must buffer its writes and may "
                         "force a new full copy; raise --spool-max, or check `synod status`");
            l->logged_full_ms = l->received_ms;
        }
        sleep_ms(FULL_POLL_MS);
        if (!is_still_wanted(l) || !acknowledge(l, ACK_MS)) return false;
    }
    s->link_state = LINK_STREAMING;
    return true;
}

static void receive_stream(struct link *l)
{
    /* After a dump with an end mark, the stream begins with the first acknowledgement that the
     * master does not ignore. */
    uint64_t interval_ms = POLL_MS;
    l->window_ms = clock_ms(), l->window_bytes = l->shard->stream_bytes;
    do {
        struct bytes in = client_unread(l->client);
        if (in.size == 0) continue;
        if (!spool_append(l->shard->spool, in)) return (void)shard_spool_failed(l->shard);
        client_skip(l->client, in.size);
        l->shard->stream_bytes += in.size;
        interval_ms = ACK_MS;
    } while (acknowledge(l, interval_ms) && wait_for_room(l) && receive(l));
}

/* ---- joining ---- */

/* The master counts every replica that acknowledges anything, so the link cannot opt out. */
static void check_min_replicas(struct link *l)
{
    const struct client_reply *r = client_call(l->client, "INFO replication");
    if (!r || l->warned_of_min_replicas ||
        !source_info_field(r->text, "min_slaves_good_slaves").size)
        return;
    l->warned_of_min_replicas = true;
    shard_log(l->shard, "warning: the migration counts toward the source's min-replicas-to-write, "
                        "but cannot replace a master; raise that setting by one while it runs");
}

static bool connect_to_master(struct link *l)
{
    shard_master(l->shard, l->address);
    l->client = source_connect(l->shard->round->source, l->address, SOURCE_TIMEOUT_MS, l->error);
    if (!l->client || !source_read_info(l->client, &l->info, l->error)) return false;
    if (!l->info.is_master) return broken(l, "%s is not a master", l->address);
    check_min_replicas(l);
    const struct client_reply *r = client_call(l->client, "REPLCONF capa eof capa psync2");
    l->has_replconf = r && r->type != CLIENT_ERROR;
    /* Valkey sends the expiry times of hash fields only to a replica of version 9 or later. */
    if (r && l->info.is_valkey) r = client_call(l->client, "REPLCONF version 9.0.0");
    l->received_ms = clock_ms();
    return r || broken(l, "%s", client_error(l->client));
}

static void set_held(struct link *l, const char *replication_id, int64_t offset)
{
    (void)snprintf(l->held.replication_id, SOURCE_ID_MAX, "%s", replication_id);
    l->held.offset = offset;
}

/* Waits until the worker of `s` has applied what its spool has now, if it can. Returns false if the
 * connection must end. */
static bool wait_until_applied(struct link *l, struct migrate_shard *s)
{
    const struct spool_state first = spool_state(s->spool);
    /* The worker does not use a dump that an earlier process has left. */
    if (!first.has_position || (first.has_dump && !s->has_linked)) return true;
    while (s->drained_offset < first.end) {
        struct spool_state now = spool_state(s->spool);
        if (now.generation != first.generation || now.applied > first.end || s->needs_dump) break;
        if (!round_sleep(s->round, FULL_POLL_MS) || !is_still_wanted(l)) return false;
    }
    return true;
}

/* Applies all spools, so that --abandon keeps every write, and then ends the migration. Returns
 * true instead if synod has nothing to lose. */
static bool may_discard(struct link *l)
{
    struct migrate_shard *s = l->shard;
    struct round *r = s->round;
    char cause[SOURCE_ERROR_MAX];
    for (unsigned i = 0; i < r->shards; i++)
        if (!wait_until_applied(l, &r->shard[i])) return false;
    if (strcmp(l->held.replication_id, l->info.previous_id) == 0)
        (void)source_fail(cause, "%s lacks the last %" PRId64 " bytes of the replication stream",
                          l->address, l->held.offset - (l->info.previous_end - 1));
    else
        (void)source_fail(cause, "%s does not continue the replication stream", l->address);
    if (follow_mode_may_discard(&s->link_control, cause)) return true;
    if (!s->link_control.client.stopped) round_end(r, ROUND_FAILED);
    return false;
}

/* If the master has lost writes, synod and the spool may hold their only copy. Neither is discarded
 * then, because only the operator can choose between the two histories. */
static bool accept_master(struct link *l)
{
    struct migrate_shard *s = l->shard;
    if (checkpoint_is_kept_by(&l->info, l->held.replication_id, l->held.offset)) return true;
    if (!wait_until_applied(l, s)) return false;
    /* A master that is being replaced still sends PING and Sentinel's messages. */
    bool has_all_writes =
        s->drained_offset == l->held.offset &&
        checkpoint_is_kept_by(&l->info, l->held.replication_id, s->written_offset);
    if (!has_all_writes && !may_discard(l)) return false;
    shard_log(s,
              "warning: the source lost the end of its replication stream, but no key depends on "
              "it; the data is copied again");
    set_held(l, l->info.replication_id, l->info.offset);
    l->received_ms = clock_ms();
    return spool_reset(s->spool) || shard_spool_failed(s);
}

/* Returns false if the master would send a dump too soon after the last. An attempt that can resume
 * is never delayed, because the backlog would move on meanwhile. */
static bool is_psync_due(struct link *l, const struct spool_state *state)
{
    if (state->has_position && state->end + 1 >= l->info.backlog_first) return true;
    uint64_t wait_ms = copy_backoff_wait_ms(l->shard->backoff, clock_ms());
    if (wait_ms == 0) return true;
    l->pause_ms = (int)wait_ms;
    return broken(l,
                  "full copies keep being needed, so the next begins in %" PRIu64 " s; remove the "
                  "cause in the earlier warnings, or raise the source's repl-backlog-size and "
                  "client-output-buffer-limit",
                  (wait_ms + 999) / 1000);
}

static bool send_psync(struct link *l, const struct spool_state *state)
{
    char offset[24];
    (void)snprintf(offset, sizeof offset, "%" PRId64, state->has_position ? state->end + 1 : -1);
    client_append(l->client, 3,
                  (struct bytes[]){bytes_str(l->shard->round->options->psync_command),
                                   bytes_str(state->has_position ? state->replication_id : "?"),
                                   bytes_str(offset)});
    return client_flush(l->client) || broken(l, "%s", client_error(l->client));
}

static bool take_continue(struct link *l, const char *id, const struct spool_state *state)
{
    if (!*id) id = l->info.replication_id; /* The master did not accept "capa psync2". */
    if (!state->has_position || !checkpoint_is_replication_id(bytes_str(id)))
        return broken(l, "the master's reply to PSYNC is malformed");
    if (!spool_set_replication_id(l->shard->spool, id)) return shard_spool_failed(l->shard);
    shard_log(l->shard, "resumed the replication stream at offset %" PRId64, state->end);
    return true;
}

static bool take_full_resync(struct link *l, const char *rest, const struct spool_state *state)
{
    char id[SOURCE_ID_MAX];
    int64_t offset;
    if (sscanf(rest, "%40s %18" SCNd64, id, &offset) != 2 || offset < 0 ||
        !checkpoint_is_replication_id(bytes_str(id)))
        return broken(l, "the master's reply to PSYNC is malformed");
    if (state->has_position)
        shard_log(l->shard,
                  "warning: the source cannot resume at offset %" PRId64 " because %s; "
                  "the data is copied again",
                  state->end,
                  strcmp(state->replication_id, id) == 0 ||
                          strcmp(state->replication_id, l->info.previous_id) == 0
                      ? "its backlog is too small"
                      : "it has restarted or is another server");
    /* A master changes its id when it creates a backlog. */
    if (*l->held.replication_id) set_held(l, id, offset);
    return receive_dump(l, id, offset);
}

static bool refused(struct link *l, const char *cause)
{
    shard_log(l->shard, "the source refuses PSYNC: %s", cause);
    round_end(l->shard->round, ROUND_PSYNC_REFUSED);
    return false;
}

/* A renamed, disabled or forbidden PSYNC is permanent. Errors such as LOADING, NOMASTERLINK and a
 * failed BGSAVE are not. */
static bool take_error(struct link *l, const char *error)
{
    enum error_code code = error_code_of(bytes_str(error));
    if (code != ERROR_NOPERM && (code != ERROR_ERR || strstr(error, "BGSAVE")))
        return broken(l, "the master cannot accept a replica now: %s", error);
    return refused(l, error);
}

/* Returns true once the stream follows on the connection. */
static bool join(struct link *l)
{
    char line[LINE_BYTES_MAX];
    if (!connect_to_master(l) || !accept_master(l)) return false;
    struct spool_state state = spool_state(l->shard->spool);
    if (!is_psync_due(l, &state)) return false;
    /* The master starts its dump before it replies. */
    l->shard->link_state = LINK_RECEIVING_DUMP;
    if (!send_psync(l, &state) || !receive_line(l, line)) return false;
    if (line[0] == '-') return take_error(l, line + 1);
    /* See tests/assumptions/redis-renamed-psync.sh. */
    if (line[0] == '$') return refused(l, "it treats the command as SYNC, which has no offsets");
    check_backlog(l, 0);
    if (strncmp(line, "+CONTINUE", 9) == 0)
        return take_continue(l, line + 9 + (line[9] == ' '), &state);
    if (strncmp(line, "+FULLRESYNC ", 12) == 0) return take_full_resync(l, line + 12, &state);
    return broken(l, "the master's reply to PSYNC is malformed");
}

static void log_failure(struct link *l)
{
    uint64_t now = clock_ms();
    if (!*l->error || (strcmp(l->error, l->logged) == 0 && now - l->logged_ms < REPEAT_LOG_MS))
        return;
    shard_log(l->shard, "warning: no link to the source, retrying: %s", l->error);
    memcpy(l->logged, l->error, sizeof l->logged);
    l->logged_ms = now;
}

void *link_main(void *shard)
{
    struct migrate_shard *s = shard;
    struct link l = {.shard = s, .held = s->first_position};
    do {
        struct spool_state state = spool_state(s->spool);
        if (state.has_position) set_held(&l, state.replication_id, state.end);
        l.error[0] = 0;
        l.pause_ms = RECONNECT_MS;
        if (atomic_exchange(&s->needs_dump, false) && !spool_reset(s->spool)) {
            (void)shard_spool_failed(s);
        } else if (join(&l)) {
            l.logged[0] = 0;
            s->link_state = LINK_STREAMING;
            s->has_linked = true;
            receive_stream(&l);
        }
        s->link_state = LINK_DOWN;
        client_free(l.client);
        l.client = NULL;
        log_failure(&l);
    } while (round_sleep(s->round, l.pause_ms));
    return NULL;
}
