#include "ext/transfer/link/session.h"

#include "base/array.h"
#include "cli/clock.h"
#include "cli/retry_client.h"
#include "cli/server/logger.h"
#include "cli/terminal.h"
#include "redis/command/scan.h"
#include "ext/transfer/migrate/key_copy.h"

#include <inttypes.h>
#include <linux/sockios.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define LOG_LINE_COST_MS   60000
#define LOG_BURST_LINES    20
#define LOSSES_MAX         3
#define LOSSES_CALM_MS     3600000
#define FULL_CALM_MS       600000
#define CLOCK_AGE_MS_MAX   60000
#define PIPELINE_KEYS      100
#define POLL_MS            1000
#define SHRINK_FOR_MS      60000
#define SHRINK_BYTES_MIN   4096 /* No limit of a server rejects a batch of this size. */
#define REPLY_BATCHES      4 /* A reply with several entries may be as large as this many batches. */
#define MEMORY_SAFE_BYTES  (1u << 20) /* An idle node has the memory for a batch of this size. */
#define REQUEST_SAFE_BYTES (8u << 20) /* Every node accepts a request of this size. */

void link_log(struct link *l, enum log_level level, const char *format, ...)
{
    char text[SOURCE_ERROR_MAX + 256];
    struct buf message = {0}, line = {0};
    uint64_t now = clock_ms();
    if (l->log_debt_ms < now) l->log_debt_ms = now;
    if (level != LOG_LEVEL_ERROR && l->log_debt_ms - now > LOG_BURST_LINES * LOG_LINE_COST_MS) {
        l->lines_dropped++;
        return;
    }
    l->log_debt_ms += LOG_LINE_COST_MS;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    buf_printf(&message, "%s %s: %s", l->feed ? "feed" : "stream",
               l->feed     ? l->feed
               : l->stream ? l->stream
                           : l->streams,
               text);
    if (l->lines_dropped) buf_printf(&message, " (%" PRIu64 " lines omitted)", l->lines_dropped);
    l->lines_dropped = 0;
    buf_u8(&message, 0);
    logger_format(&line, LOG_FORMAT_TEXT, clock_wall_ms(), level, (const char *)message.data);
    (void)fwrite(line.data, 1, line.size, stderr);
    buf_deinit(&message);
    buf_deinit(&line);
}

bool link_fail(struct link *l, enum link_failure failure, const char *format, ...)
{
    char text[SOURCE_ERROR_MAX]; /* An argument may be l->error. */
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    terminal_clean_line(strcpy(l->error, text));
    l->failure = failure;
    return false;
}

/* ---- connections ---- */

static bool may_pass(const struct client_reply *r)
{
    enum error_code code = client_reply_code(r);
    if (code == ERROR_OOM || code == ERROR_READONLY || code == ERROR_IOERR ||
        code == ERROR_NOFEED || client_reply_failed(r, "ERR max number of clients"))
        return true;
    return !r || retry_client_is_transient(r);
}

bool link_reject(struct link *l, struct link_side *s, const struct client_reply *r,
                 const char *action)
{
    char cause[SOURCE_ERROR_MAX];
    const char *address = s->address[s->current];
    (void)source_call_failed(s->client, r, action, cause);
    if (may_pass(r)) s->current = (s->current + 1) % s->addresses;
    return link_fail(l, may_pass(r) ? LINK_WAIT : LINK_STOP, "%s %s: %s%s", s->role, address, cause,
                     client_reply_code(r) == ERROR_NOPERM
                         ? "; ACL LOG there names the missing right"
                     : client_reply_code(r) == ERROR_MOVED ? "; use a node without --redirect moved"
                                                           : "");
}

bool link_reject_entry(struct link *l, const struct client_reply *entry)
{
    struct bytes id = client_item(entry, 0)->text;
    if (client_reply_is(client_field(client_item(entry, 1), "op"), CLIENT_BULK, "overflow"))
        return link_fail(l, LINK_WAIT, "the feed has overflowed");
    return link_fail(l, LINK_STOP,
                     "the feed's entry %.*s has an unknown form; run the link with a synod that is "
                     "as new as the source",
                     (int)id.size, (const char *)id.data);
}

bool link_connect(struct link *l, struct link_side *s)
{
    char password[SOURCE_SECRET_MAX], error[SOURCE_ERROR_MAX];
    const char *o = s->option;
    if (s->password_file && !source_read_password(s->password_file, password, error))
        return link_fail(l, LINK_STOP, "%s", error);
    (void)snprintf(s->password_advice, sizeof s->password_advice,
                   "check --%s-user and --%s-password-file", o, o);
    (void)snprintf(s->tls_advice, sizeof s->tls_advice,
                   "the network or the node may be down, or --%s-cacert and --%s-cert may not suit "
                   "this port",
                   o, o);
    struct client_login login = {s->user,
                                 s->password_file ? password : s->password,
                                 s->cacert != NULL,
                                 s->cacert,
                                 s->cert,
                                 s->key,
                                 s->password_advice,
                                 s->tls_advice};
    s->client = client_connect_as(s->address[s->current], &login, (uint32_t)l->timeout_ms, error,
                                  sizeof error);
    if (!s->client) {
        s->current = (s->current + 1) % s->addresses;
        return link_fail(l, LINK_WAIT, "%s: %s", s->role, error);
    }
    if (l->db) client_appendf(s->client, "SELECT %" PRIu64, l->db);
    return !l->db || link_reply(l, s, "select the database");
}

/* Returns the number of sent bytes that the other side has not acknowledged. */
static int bytes_in_flight(const struct client *c)
{
    int size;
    return ioctl(client_fd(c), SIOCOUTQ, &size) == 0 ? size : 0;
}

static const struct client_reply *receive(struct link *l, struct link_side *s, size_t bytes_max,
                                          const char *action)
{
    const struct client_reply *r = NULL;
    int in_flight = 0, got = client_flush(s->client) ? 0 : -1;
    for (uint64_t moved_ms = clock_ms(); got >= 0;) {
        size_t unread = client_unread(s->client).size;
        if ((got = client_next(s->client, &r))) {
            l->reply_bytes = unread - client_unread(s->client).size;
            break;
        }
        if (unread > bytes_max) {
            link_fail(l, LINK_RESTART, "the reply is too large");
            return NULL;
        }
        got = client_receive(s->client, POLL_MS);
        int before = in_flight;
        in_flight = got ? 0 : bytes_in_flight(s->client);
        if (got || in_flight != before) moved_ms = clock_ms();
        if (clock_ms() - moved_ms < l->timeout_ms) continue;
        (void)link_fail(l, LINK_WAIT, "%s %s: cannot %s: no data moved for %" PRIu64 " ms", s->role,
                        s->address[s->current], action, l->timeout_ms);
        s->current = (s->current + 1) % s->addresses;
        return NULL;
    }
    if (!r) (void)link_reject(l, s, NULL, action);
    return r;
}

const struct client_reply *link_receive(struct link *l, struct link_side *s, const char *action)
{
    return receive(l, s, SIZE_MAX, action);
}

const struct client_reply *link_reply(struct link *l, struct link_side *s, const char *action)
{
    const struct client_reply *r = link_receive(l, s, action);
    return r && r->type == CLIENT_ERROR ? (link_reject(l, s, r, action), NULL) : r;
}

const struct client_reply *link_receive_entries(struct link *l, uint64_t count, const char *action)
{
    bool several = count > 1;
    const struct client_reply *r =
        receive(l, &l->from, several ? REPLY_BATCHES * l->batch_bytes_max : SIZE_MAX, action);
    bool too_large = !r ? l->failure == LINK_RESTART
                        : client_reply_code(r) == ERROR_ERR ||
                              (r->count && client_reply_code(&r->items[r->count - 1]) == ERROR_ERR);
    if (!too_large || !several) return r;
    l->read_count = ((count < l->read_count ? count : l->read_count) + 7) / 8;
    link_fail(l, LINK_RESTART, "the reply is too large");
    return NULL;
}

bool link_receive_role(struct link *l)
{
    struct link_side *s = &l->from;
    const struct client_reply *r = link_reply(l, s, "read the role");
    /* With Sentinel, nodes of the primary are replicas too, but they know their master's host. */
    if (!r || !client_reply_is(client_item(r, 1), CLIENT_BULK, "?")) return r != NULL;
    const char *address = s->address[s->current];
    s->current = (s->current + 1) % s->addresses;
    return link_fail(l, LINK_WAIT,
                     "source %s: this cluster is a standby or retired; add the primary to --from",
                     address);
}

static uint64_t time_of(const struct client_reply *r)
{
    uint64_t seconds, micros;
    bool good = link_number_parse(client_item(r, 0)->text, &seconds) &&
                link_number_parse(client_item(r, 1)->text, &micros);
    return good ? seconds * 1000 + micros / 1000 : 0;
}

static bool receive_time(struct link *l, struct link_side *s, uint64_t sent_ms)
{
    const struct client_reply *r = link_reply(l, s, "read the time");
    if (!r) return false;
    s->clock_read_ms = clock_ms();
    s->clock = (struct link_clock){(int64_t)(time_of(r) - s->clock_read_ms),
                                   (int64_t)(time_of(r) - sent_ms)};
    return true;
}

/* A skew needs a new reading of the destination's clock, which may have been corrected. */
bool link_receive_skew(struct link *l, uint64_t sent_ms)
{
    if (!receive_time(l, &l->from, sent_ms)) return false;
    if (link_clock_skew_ms(l->from.clock, l->to.clock) ||
        clock_ms() - l->to.clock_read_ms > CLOCK_AGE_MS_MAX) {
        LINK_SEND(&l->to, BYTES("TIME"));
        if (!receive_time(l, &l->to, clock_ms())) return false;
    }
    int64_t skew_ms = link_clock_skew_ms(l->from.clock, l->to.clock);
    if (skew_ms && !l->skew_ms)
        link_log(l, LOG_LEVEL_WARN,
                 "the source's clock is %" PRId64 " s behind the destination's; copying remaining "
                 "lifetimes instead of expiry times; check NTP",
                 skew_ms / 1000);
    l->skew_ms = skew_ms;
    return true;
}

uint64_t link_destination_ms(const struct link *l)
{
    return clock_ms() + (uint64_t)l->to.clock.low_ms;
}

/* ---- the checkpoint ---- */

static bool list_checkpoints(struct link *l, struct link_side *s, struct buf *names)
{
    uint16_t slot = slot_of(BYTES(SITE_SUFFIX));
    uint64_t cursor = scan_slot_cursor(slot);
    do {
        client_appendf(s->client, "SCAN %" PRIu64 " MATCH *" SITE_SUFFIX " COUNT 1000", cursor);
        const struct client_reply *r = link_reply(l, s, "list the checkpoints");
        if (!r) return false;
        (void)link_number_parse(client_item(r, 0)->text, &cursor);
        for (size_t i = 0; i < client_item(r, 1)->count; i++)
            buf_blob(names, r->items[1].items[i].text);
    } while (cursor && cursor < scan_slot_cursor(slot + 1));
    return true;
}

/* Returns NULL after a failure, and any error that will not pass like a reply. */
static const struct client_reply *receive_checkpoint(struct link *l, struct link_side *s)
{
    const struct client_reply *r = link_receive(l, s, "read a checkpoint");
    return r && may_pass(r) ? (link_reject(l, s, r, "read a checkpoint"), NULL) : r;
}

/* A checkpoint without `match` belongs to the link of one stream. */
static bool select_overlapping(struct link *l, struct link_side *s, struct bytes pattern,
                               struct bytes names, struct buf *out)
{
    for (struct reader requests = reader_of(names), replies = requests;
         reader_remaining(&requests);) {
        size_t count = 0;
        for (; count < PIPELINE_KEYS && reader_remaining(&requests); count++)
            LINK_SEND(s, BYTES("HGET"), reader_blob(&requests), BYTES("match"));
        while (count--) {
            struct bytes name = reader_blob(&replies);
            struct bytes stream = bytes_of(name.data, name.size - strlen(SITE_SUFFIX));
            const struct client_reply *r = receive_checkpoint(l, s);
            if (!r) return false;
            if (r->type == CLIENT_NIL
                    ? bytes_glob(pattern, stream, false)
                    : r->type == CLIENT_BULK && link_patterns_overlap(pattern, r->text))
                buf_blob(out, name);
        }
    }
    return true;
}

bool link_each_checkpoint(struct link *l, struct link_side *s, struct bytes pattern,
                          link_each_fn *each, void *ctx)
{
    SCOPED_BUF all = {0}, names = {0};
    bool good =
        list_checkpoints(l, s, &all) && select_overlapping(l, s, pattern, buf_bytes(&all), &names);
    for (struct reader n = reader_of(buf_bytes(&names)); good && reader_remaining(&n);) {
        struct bytes name = reader_blob(&n);
        LINK_SEND(s, BYTES("HGETALL"), name);
        const struct client_reply *r = receive_checkpoint(l, s);
        good = r && (!r->count || each(ctx, name, r));
    }
    return good;
}

struct overlap_check {
    struct link *link;
    struct bytes pattern;
};

static bool check_other(void *ctx, struct bytes name, const struct client_reply *fields)
{
    const struct overlap_check *c = ctx;
    char text[KEY_COPY_NAME_MAX];
    (void)fields;
    return bytes_equal(name, buf_bytes(&c->link->name)) ||
           link_fail(c->link, LINK_STOP,
                     "another link writes keys that match %.*s; use a narrower pattern, or stop "
                     "that link and delete its checkpoint %s",
                     (int)c->pattern.size, (const char *)c->pattern.data,
                     key_copy_name(name, text));
}

bool link_check_overlap(struct link *l, struct bytes pattern)
{
    return link_each_checkpoint(l, &l->to, pattern, check_other,
                                &(struct overlap_check){l, pattern});
}

/* Sites can have equal addresses and host names, so a name has a random part, and the checkpoint
 * keeps it. */
static void adopt_reader_name(struct link *l, const struct client_reply *checkpoint)
{
    char host[65] = "";
    SCOPED_BUF name = buf_copy(client_field(checkpoint, "reader")->text);
    l->is_named = name.size > 0;
    if (!name.size) buf_append_bytes(&name, bytes_str(l->registration.name));
    (void)gethostname(host, sizeof host - 1);
    if (!name.size) buf_printf(&name, "link:%s:%08" PRIx64, host, l->first_version);
    registration_set_name(&l->registration, buf_bytes(&name));
}

static bool adopt_checkpoint(struct link *l, const struct client_reply *r)
{
    struct link_checkpoint c, known = l->checkpoint;
    if (!link_checkpoint_parse(r, &c))
        return link_fail(l, LINK_STOP,
                         "the key %.*s at the destination is not a checkpoint; rename or delete it",
                         (int)l->name.size, (const char *)l->name.data);
    if (c.batches < known.batches)
        link_log(l, LOG_LEVEL_WARN,
                 "the destination has lost %s, as after a restore, a promotion or an eviction",
                 c.version ? "its last writes" : "the checkpoint");
    else if (known.version && c.version != known.version &&
             c.version - l->first_version >= l->versions)
        link_log(l, LOG_LEVEL_WARN,
                 "another process has advanced the checkpoint; that is safe, but check whether "
                 "this link runs twice");
    l->checkpoint = c;
    l->registration.trim_due = c.trim_due;
    adopt_reader_name(l, r);
    l->loaded = true;
    l->committed_ms = 0;
    if (c.version || !known.version) return true;
    /* Each loss causes a new copy, which can cause the next eviction. */
    l->losses = clock_ms() - l->lost_ms < LOSSES_CALM_MS ? l->losses + 1 : 1;
    l->lost_ms = clock_ms();
    return l->losses < LOSSES_MAX ||
           link_fail(l, LINK_STOP,
                     "the destination keeps losing the checkpoint; if it evicts keys, raise its "
                     "maxmemory or choose a volatile-* policy");
}

const struct client_reply *link_load(struct link *l)
{
    LINK_SEND(&l->to, BYTES("TIME"));
    LINK_SEND(&l->to, BYTES("HGETALL"), buf_bytes(&l->name));
    if (!receive_time(l, &l->to, clock_ms())) return NULL;
    const struct client_reply *r = link_reply(l, &l->to, "read the checkpoint");
    return r && adopt_checkpoint(l, r) ? r : NULL;
}

static void note_full(struct link *l)
{
    uint64_t now_ms = clock_ms();
    if (!l->full_ms || now_ms - l->full_ms > FULL_CALM_MS) l->full_since_ms = now_ms;
    l->full_ms = now_ms;
    l->is_full = l->is_rejected_as_full = true;
}

static bool commit_failed(struct link *l, const struct client_reply *r, size_t size, size_t items)
{
    char action[80];
    (void)snprintf(action, sizeof action, "write a batch of %zu bytes", size);
    if (r) (void)link_reject(l, &l->to, r, action);
    /* A node that lacks memory for a moment uses the same code as a full disk or database. */
    if (client_reply_code(r) == ERROR_OOM &&
        !memmem(r->text.data, r->text.size, "(node-memory)", 13))
        note_full(l);
    if (!r && size > REQUEST_SAFE_BYTES)
        (void)link_fail(l, l->failure, "%s; a request of %zu bytes may exceed its limit", l->error,
                        size);
    bool refused =
        l->failure == LINK_STOP && client_reply_code(r) == ERROR_ERR && size >= SHRINK_BYTES_MIN;
    l->item_is_refused = refused && items < 2 && size >= MEMORY_SAFE_BYTES;
    if (refused && items < 2) return link_fail(l, LINK_STOP, "%s; %s", l->error, l->subject);
    /* Waiting does not help if the batch itself exhausts the node's memory or its request limit. */
    bool exhausts = r ? size > MEMORY_SAFE_BYTES && strstr(l->error, "(node-memory)")
                      : size > REQUEST_SAFE_BYTES;
    if (r && exhausts && items < 2) return link_fail(l, l->failure, "%s; %s", l->error, l->subject);
    if (items < 2 || !(refused || exhausts)) return false;
    if (l->feed) size /= LINK_CUT_BATCHES;
    l->batch_bytes = (size < l->batch_bytes ? size : l->batch_bytes) / 2;
    l->shrunk_ms = clock_ms();
    link_log(l, LOG_LEVEL_WARN, "%s; trying smaller batches", l->error);
    return link_fail(l, LINK_RESTART, "%s", l->error);
}

/* The destination has the script once it has run it, until it restarts. */
static const struct client_reply *run_batch(struct link *l, const struct link_batch *b,
                                            uint64_t version)
{
    const struct client_reply *r = NULL;
    int64_t expected = (int64_t)l->checkpoint.version * (l->checkpoint.is_pruned ? -1 : 1);
    for (int sends_script = 0; sends_script < 2; sends_script++) {
        link_batch_send(b, buf_bytes(&l->name), expected, version, sends_script, l->allows_oom,
                        l->to.client);
        r = link_receive(l, &l->to, "write a batch");
        if (client_reply_code(r) != ERROR_NOSCRIPT) break;
    }
    return r;
}

bool link_commit(struct link *l, struct link_batch *b, struct link_checkpoint next,
                 const struct client_reply **guard)
{
    size_t size = link_batch_bytes(b), items = b->items;
    next.version = l->first_version + l->versions++;
    next.batches = l->checkpoint.batches + 1;
    next.delay_ms = l->delay_ms;
    next.is_pruned = l->is_rejected_as_full = false;
    if (l->registration.feed && !l->is_named) {
        link_batch_begin(b, "HSET", buf_bytes(&l->name), 2);
        link_batch_arg(b, BYTES("reader"));
        link_batch_arg(b, bytes_str(l->registration.name));
    }
    link_checkpoint_put_changes(b, buf_bytes(&l->name), &l->checkpoint, &next);
    const struct client_reply *r = run_batch(l, b, next.version);
    link_batch_clear(b);
    *guard = NULL;
    if (!r || r->type == CLIENT_ERROR) return commit_failed(l, r, size, items);
    if (client_reply_is(r, CLIENT_BULK, "changed"))
        return link_fail(l, LINK_RIVAL, "the checkpoint has changed");
    if (r->type != CLIENT_INTEGER) {
        *guard = r;
        return true;
    }
    bool advances = l->feed ? stream_id_compare(next.position, l->checkpoint.position) ||
                                  next.cursor != l->checkpoint.cursor ||
                                  next.complete_ms != l->checkpoint.complete_ms
                            : true;
    l->advances += advances;
    l->is_full &= !advances;
    l->is_named = true;
    if (stream_id_compare(next.trim_due, l->checkpoint.trim_due))
        l->registration.trim_due = next.trim_due;
    l->checkpoint = l->written = next;
    l->committed_ms = clock_ms();
    if (l->committed_ms - l->shrunk_ms > SHRINK_FOR_MS) l->batch_bytes = l->batch_bytes_max;
    if (l->outage_ms)
        link_log(l, LOG_LEVEL_INFO, "delivering again after %" PRIu64 " s",
                 (l->committed_ms - l->outage_ms) / 1000);
    else if (!l->commits && !l->once)
        link_log(l, LOG_LEVEL_INFO, "delivering from %s to %s, with the checkpoint %.*s",
                 l->from.address[l->from.current], l->to.address[l->to.current], (int)l->name.size,
                 (const char *)l->name.data);
    l->commits++;
    l->outage_ms = 0;
    return true;
}

const struct client_reply *link_store_error(struct link *l, const char *error)
{
    static const char script[] =
        "local version = redis.call('HGET', KEYS[1], 'version')\n"
        "if (version or '0') ~= ARGV[1] then return 'changed' end\n"
        "if version then redis.call('HSET', KEYS[1], 'error', ARGV[2]) end";
    char version[24];
    (void)snprintf(version, sizeof version, "%" PRIu64, l->checkpoint.version);
    LINK_SEND(&l->to, BYTES("EVAL"), bytes_str(script), BYTES("1"), buf_bytes(&l->name),
              bytes_str(version), bytes_str(error));
    return link_receive(l, &l->to, "store the error");
}

bool link_acknowledge(struct link *l, bool has_backlog)
{
    l->registration.finishes_trim = l->done;
    while (l->is_named && registration_send(&l->registration, l->from.client,
                                            l->checkpoint.position, has_backlog && !l->done)) {
        const struct client_reply *r = link_receive(l, &l->from, "record the position");
        if (!r) return false;
        if (registration_on_reply(&l->registration, r))
            link_log(l, LOG_LEVEL_WARN, REGISTRATION_WARNING, (int)r->text.size,
                     (const char *)r->text.data);
    }
    return true;
}

bool link_heartbeat_is_due(const struct link *l)
{
    return l->once || !l->committed_ms || clock_ms() - l->committed_ms >= LINK_HEARTBEAT_MS;
}
