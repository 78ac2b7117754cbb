#include "ext/transfer/migrate/batch_sender.h"

#include "base/assert.h"
#include "cli/clock.h"
#include "ext/transfer/migrate/control.h"

#include <stdarg.h>
#include <stdio.h>

#define REPLY_TIMEOUT_MS 15000 /* Longer than a node waits for a leader or a lock. */
#define RETRY_MS         50
#define WARN_MS          5000 /* An outage is reported after this time, and at this interval. */

void batch_sender_init(struct batch_sender *s, const struct applier_options *options)
{
    *s = (struct batch_sender){.options = *options,
                               .nodes = {.addresses = 1,
                                         .stop_fd = -1,
                                         .should_stop = options->should_stop,
                                         .ctx = options->ctx},
                               .checkpoint = buf_copy(options->checkpoint),
                               .position = *options->position};
    (void)snprintf(s->nodes.address[0], OPTION_ADDRESS_MAX, "%s", options->at);
}

void batch_sender_deinit(struct batch_sender *s)
{
    retry_client_close(&s->nodes);
    buf_deinit(&s->checkpoint);
}

/* ---- errors ---- */

void batch_sender_end(struct batch_sender *s, enum applier_result result, const char *format, ...)
{
    ASSERT(result != APPLIER_OK);
    if (s->result != APPLIER_OK) return;
    s->result = result;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(s->error, sizeof s->error, format, args);
    va_end(args);
}

void batch_sender_warn(const struct batch_sender *s, const char *format, ...)
{
    char line[2 * SOURCE_ERROR_MAX];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    s->options.report(s->options.ctx, line);
}

static void note_error(struct batch_sender *s, struct bytes text)
{
    if (s->result != APPLIER_OK) return;
    (void)snprintf(s->error, sizeof s->error, "%.*s", (int)text.size, (const char *)text.data);
}

static bool is_running(struct batch_sender *s)
{
    if (s->nodes.stopped || s->options.should_stop(s->options.ctx))
        batch_sender_end(s, APPLIER_STOPPED, "the migration was stopped");
    return s->result == APPLIER_OK;
}

/* Pauses before a retry, and reports an outage that lasts. */
static void back_off(struct batch_sender *s)
{
    uint64_t now = clock_ms();
    if (s->result != APPLIER_OK) return;
    if (!s->stalled_ms) s->stalled_ms = s->warned_ms = now;
    if (now - s->warned_ms >= WARN_MS) {
        s->warned_ms = now;
        batch_sender_warn(s, "synod has accepted no write for %llu s; retrying (last error: %s)",
                          (unsigned long long)((now - s->stalled_ms) / 1000), s->error);
    }
    sleep_ms(RETRY_MS);
}

/* Classifies an error reply, and ends the sender if no later batch can succeed. */
static enum batch_outcome classify(struct batch_sender *s, const struct client_reply *r)
{
    int size = (int)r->text.size;
    const char *text = (const char *)r->text.data;
    note_error(s, r->text);
    if (client_reply_code(r) == ERROR_NOTFOLLOWING)
        batch_sender_end(s, APPLIER_NOT_FOLLOWING, "%.*s", size, text);
    if (client_reply_code(r) == ERROR_CHECKPOINT)
        batch_sender_end(s, APPLIER_FENCED, "another `synod migrate` has taken over this source");
    if (client_reply_code(r) == ERROR_NOPERM || client_reply_code(r) == ERROR_NOAUTH)
        batch_sender_end(s, APPLIER_FAILED,
                         "cannot write to synod; give SYNOD_USER all permissions: %.*s", size,
                         text);
    if (s->result != APPLIER_OK) return BATCH_ENDED;
    /* A migration also waits for disk space and memory, because it cannot skip a write. */
    enum retry_class retry = retry_client_classify(r->text);
    if (retry == RETRY_SAFE || client_reply_code(r) == ERROR_OOM) return BATCH_BUSY;
    return retry == RETRY_UNCERTAIN ? BATCH_LOST : BATCH_REJECTED;
}

/* ---- the connection ---- */

/* Returns the next reply. Returns NULL, and disconnects, if there will be none. */
static const struct client_reply *receive(struct batch_sender *s)
{
    char error[SOURCE_ERROR_MAX];
    if (!s->nodes.client) return NULL;
    if (s->result == APPLIER_OK) {
        const struct client_reply *r =
            retry_client_wait(&s->nodes, REPLY_TIMEOUT_MS, error, sizeof error);
        if (r) return r;
        if (is_running(s)) note_error(s, bytes_str(error));
    }
    retry_client_close(&s->nodes);
    return NULL;
}

/* Waits until there is an attached connection. Returns false if the sender has ended. */
static bool attach(struct batch_sender *s)
{
    while (is_running(s) && !s->nodes.client) {
        retry_client_try_connect(&s->nodes, s->error, sizeof s->error);
        s->database = 0;
        if (s->nodes.client) retry_client_append_attach(s->nodes.client, s->options.run);
        const struct client_reply *r = receive(s);
        if (r && r->type != CLIENT_ERROR) break;
        if (r) (void)classify(s, r);
        retry_client_close(&s->nodes);
        back_off(s);
    }
    return s->result == APPLIER_OK;
}

/* Waits until there is an attached connection in this database, as attach() does. */
static bool attach_to(struct batch_sender *s, uint64_t database)
{
    while (attach(s) && s->database != database) {
        client_appendf(s->nodes.client, "SELECT %llu", (unsigned long long)database);
        const struct client_reply *r = receive(s);
        if (r && r->type == CLIENT_ERROR)
            batch_sender_end(s, APPLIER_FAILED, "cannot select a database in synod: %.*s",
                             (int)r->text.size, (const char *)r->text.data);
        s->database = database;
    }
    return s->result == APPLIER_OK;
}

const struct client_reply *batch_sender_call(struct batch_sender *s, uint64_t database, size_t argc,
                                             const struct bytes *argv)
{
    for (; attach_to(s, database); back_off(s)) {
        client_append(s->nodes.client, argc, argv);
        const struct client_reply *r = receive(s);
        if (r && (r->type != CLIENT_ERROR || classify(s, r) == BATCH_REJECTED)) return r;
    }
    return NULL;
}

uint64_t batch_sender_databases(struct batch_sender *s)
{
    if (s->databases) return s->databases;
    const struct bytes argv[] = {BYTES("CONFIG"), BYTES("GET"), BYTES("databases")};
    const struct client_reply *r = batch_sender_call(s, 0, 3, argv);
    int64_t count = 0;
    if (!r || r->count != 2 || !bytes_to_i64(r->items[1].text, &count) || count < 1)
        batch_sender_end(s, APPLIER_FAILED, "cannot read synod's number of databases");
    return s->databases = s->result == APPLIER_OK ? (uint64_t)count : 0;
}

/* ---- batches ---- */

static void append_advance(struct batch_sender *s, struct bytes checkpoint)
{
    ASSERT(s->nodes.client);
    control_append_advance(s->nodes.client, s->options.name, buf_bytes(&s->checkpoint), checkpoint);
}

/* Adds the reply of one command to the outcome of its batch. The outcomes are ordered so that the
 * greater one decides. */
static void take_reply(struct batch_sender *s, const struct batch *b, uint32_t index,
                       const struct client_reply *r, enum batch_outcome *outcome)
{
    if (r->type != CLIENT_ERROR) return;
    enum batch_outcome own = classify(s, r);
    if (own == BATCH_REJECTED && index < b->count && b->failed) {
        b->failed(b->ctx, index, r->text);
        own = BATCH_COMMANDS_FAILED;
    }
    if (own > *outcome) *outcome = own;
}

static enum batch_outcome read_replies(struct batch_sender *s, const struct batch *b)
{
    enum batch_outcome outcome = BATCH_COMMITTED;
    const struct client_reply *r;
    for (uint32_t i = 0; i < b->count + 2; i++) {
        if (!(r = receive(s))) return BATCH_LOST;
        /* A transaction that is too large says nothing about the command that exceeds the limit. */
        bool is_command = i >= 2 && !client_reply_failed(r, "ERR a transaction is limited");
        take_reply(s, b, is_command ? i - 2 : UINT32_MAX, r, &outcome);
    }
    if (!(r = receive(s))) return BATCH_LOST;
    if (outcome != BATCH_COMMITTED) return outcome;
    if (r->type == CLIENT_ERROR) return classify(s, r);
    if (r->type != CLIENT_ARRAY || r->count != b->count + 1) return BATCH_LOST;
    for (uint32_t i = 0; i < b->count; i++) take_reply(s, b, i, &r->items[i + 1], &outcome);
    if (outcome == BATCH_COMMITTED) take_reply(s, b, UINT32_MAX, &r->items[0], &outcome);
    return outcome;
}

/* Tries to replace the committed checkpoint with `fence`. Returns true once synod no longer has the
 * committed one. */
static bool try_fence(struct batch_sender *s, struct bytes fence)
{
    append_advance(s, fence);
    const struct client_reply *r = receive(s);
    if (!r) return false;
    if (r->type != CLIENT_ERROR || client_reply_code(r) == ERROR_CHECKPOINT) return true;
    if (classify(s, r) == BATCH_REJECTED)
        batch_sender_end(s, APPLIER_FAILED, "cannot store the checkpoint in synod: %.*s",
                         (int)r->text.size, (const char *)r->text.data);
    return false;
}

/* Decides the outcome of a batch with the checkpoint `sent`, whose reply was lost. */
static enum batch_outcome settle(struct batch_sender *s, struct bytes sent)
{
    const struct bytes status[] = {BYTES("SYNOD"), BYTES("FOLLOW"), BYTES("STATUS")};
    enum batch_outcome outcome = BATCH_ENDED;
    SCOPED_BUF fence = {0};
    s->options.encode(s->options.ctx, &s->position, &fence);
    while (attach(s) && !try_fence(s, buf_bytes(&fence))) back_off(s);
    const struct client_reply *r = batch_sender_call(s, 0, 3, status);
    struct control_status parsed;
    bool valid = r && control_parse_status(r, &parsed);
    struct bytes stored = valid ? control_checkpoint(&parsed, s->options.name) : BYTES("");
    if (bytes_equal(stored, sent)) {
        outcome = BATCH_COMMITTED;
    } else if (bytes_equal(stored, buf_bytes(&fence))) {
        buf_clear(&s->checkpoint);
        buf_append_bytes(&s->checkpoint, stored);
        outcome = BATCH_LOST;
    } else {
        batch_sender_end(s, APPLIER_FENCED, "another `synod migrate` has taken over this source");
    }
    return outcome;
}

enum batch_outcome batch_sender_commit(struct batch_sender *s, const struct batch *b)
{
    if (!attach_to(s, 0)) return BATCH_ENDED;
    SCOPED_BUF sent = {0};
    s->options.encode(s->options.ctx, b->position, &sent);
    ASSERT(s->database == 0 && !b->count == !b->commands.size);
    client_appendf(s->nodes.client, "MULTI");
    append_advance(s, buf_bytes(&sent));
    client_append_raw(s->nodes.client, b->commands);
    client_appendf(s->nodes.client, "EXEC");

    enum batch_outcome outcome = read_replies(s, b);
    if (outcome == BATCH_LOST) outcome = settle(s, buf_bytes(&sent));
    ASSERT(outcome != BATCH_ENDED || s->result != APPLIER_OK);
    if (outcome == BATCH_BUSY) back_off(s);
    if (outcome == BATCH_COMMITTED) {
        buf_clear(&s->checkpoint);
        buf_append_bytes(&s->checkpoint, buf_bytes(&sent));
        s->position = *b->position;
        s->stalled_ms = 0;
    }
    return outcome;
}
