#include "cli/importer.h"

#include "base/assert.h"
#include "base/mem.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "cli/retry_client.h"
#include "cli/terminal.h"
#include "ring/colocation.h"

#include <poll.h>
#include <stdio.h>
#include <sys/random.h>
#include <unistd.h>

#define WINDOW           1024 /* The most steps in flight on one connection. */
#define CONNECTIONS      2    /* Per node address. */
#define CONNECT_MS       500
#define REPLY_TIMEOUT_MS 10000 /* A connection that waits this long for a reply is closed. */
#define STUCK_MS         60000
#define RETRY_MS         20
#define STEP_COMMANDS    512
#define STEP_BYTES       (256u << 10)
/* A command of this size is a step of its own, because small nodes limit MULTI to 4 MiB. */
#define ALONE_BYTES      (2u << 20)
#define UNCHECKED_BYTES  4096
#define KEYS_MAX         16384
#define BYTES_MAX        (128u << 20)
#define STAGING_TTL_MS   "600000" /* Renewed by each step, and far longer than STUCK_MS. */
#define TOKEN_TTL_MS     600000   /* A step survives as long an outage as its staging key does. */
#define ROOM_RETRY_MS    500      /* After the cluster has had no room for a token. */
#define STAGING_NAME_MAX 64
#define DATABASES_MAX    64

enum step_kind {
    STEP_CHECK,   /* EXISTS, which only avoids sending a key that would not be published. */
    STEP_WRITE,   /* Needs only to succeed. */
    STEP_SEAL,    /* Ends a staging key that took several steps, and removes its marker. */
    STEP_PUBLISH, /* Makes the key visible, by SET or by renaming the staging key. */
    STEP_CLEAN_UP /* Deletes the staging key of a key that is abandoned. */
};

struct step {
    struct step *next;
    struct buf request;
    enum step_kind kind;
    uint32_t replies; /* The number of replies to expect; the last one has the result. */
    bool may_repeat;  /* The step has no token, and an earlier attempt may have succeeded. */
    bool has_token;
    size_t deadline_at; /* The offset in `request` at which the token's deadline is inserted. */
    int64_t deadline_ms;
    bool is_uncertain; /* An earlier attempt may have run, so the deadline must not change. */
};

struct key {
    struct key *next; /* The link in the ready queue or the retry list. */
    uint8_t kind;
    uint64_t database;
    /* For a string that arrives in ranges, the offset and value of its last bit; otherwise 0. */
    uint32_t last_bit_at;
    bool last_bit;
    bool selects;  /* A SELECT was sent before the step in flight. */
    bool complete; /* All steps of the key have been created. */
    bool busy;     /* A step is in flight or queued. */
    bool exists;   /* The key already existed, so it is not written. */
    bool rejected;
    bool is_split;  /* The key's data takes more than one step. */
    bool discarded; /* The key's last step deletes it. */
    bool has_marker, has_field_ttls;
    uint32_t data_commands; /* The number of commands that do not only set expiry times. */
    struct step *first, **last;
    struct buf name;
    char staging[STAGING_NAME_MAX]; /* Empty if the key is written under its own name. */
};

struct conn {
    struct client *client; /* NULL while disconnected. */
    unsigned address;
    uint64_t database;        /* The selected database once all sent commands have run. */
    struct key *sent[WINDOW]; /* A ring buffer of the keys that await replies. */
    unsigned first, count;
    uint32_t replies_received; /* The replies received for the oldest step. */
    char error[256];           /* The first error among those replies. */
    uint64_t received_ms, connect_at_ms;
};

struct importer {
    char address[IMPORTER_ADDRESSES_MAX][OPTION_ADDRESS_MAX];
    unsigned addresses, conns, rotation;
    struct conn conn[IMPORTER_ADDRESSES_MAX * CONNECTIONS];
    struct importer_counts counts;
    void (*on_existing)(void *ctx, uint64_t database, struct bytes key);
    void *ctx;
    bool replace, dry_run;
    bool absent;         /* No key exists, so none needs to be checked or deleted. */
    int64_t follow_run;  /* The migration to which connections attach, or 0. */
    uint64_t run, steps; /* A random id and a counter, which form tokens and staging names. */
    /* A bit set of the databases for which SELECT was rejected, and the latest such error. */
    uint64_t refused_databases;
    char select_error[256];
    struct colocation rules;
    uint32_t slot_tag[SLOT_COUNT]; /* For each slot, a number whose digits hash to it. */

    struct key *ready, **ready_last; /* The queue of keys that have a step to send. */
    struct key *retry;               /* Keys whose step is resent after retry_at_ms. */
    uint64_t retry_at_ms, progress_ms;
    uint64_t no_room_ms; /* Since when all tokens have been refused, or 0. */
    bool has_lacked_room;
    int64_t clock_offset_ms; /* The cluster's Unix time minus this machine's. */
    uint64_t keys;
    size_t bytes;

    struct key *current_key;
    struct buf expire_at; /* The PEXPIREAT time of a current key that is staged, or empty. */
    struct buf commands;  /* The commands of the step being built. */
    uint32_t command_count;
    size_t first_body; /* The offset of the first command's arguments, after its array header. */
    uint32_t first_arg_count;
};

/* Returns true if the key's remaining steps must be skipped. */
static bool is_abandoned(const struct key *k)
{
    return k->exists || k->rejected;
}

static bool is_one_set(const struct key *k)
{
    return k->kind == RDB_KIND_STRING && !k->last_bit_at;
}

/* Returns true if the key may take several commands, and therefore needs a staging key. */
static bool takes_commands(const struct key *k)
{
    return !is_one_set(k) && k->kind < RDB_KIND_FUNCTION;
}

/* ---- steps ---- */

static void enqueue_ready(struct importer *i, struct key *k)
{
    ASSERT(k->first && !k->busy); /* A key has one step in flight, which keeps their order. */
    k->busy = true;
    k->next = NULL;
    *i->ready_last = k;
    i->ready_last = &k->next;
}

static void step_add(struct importer *i, struct key *k, struct step *s)
{
    *k->last = s;
    k->last = &s->next;
    i->bytes += s->request.size;
    if (!k->busy) enqueue_ready(i, k);
}

static void step_drop(struct importer *i, struct key *k)
{
    struct step *s = k->first;
    ASSERT(s && i->bytes >= s->request.size);
    k->first = s->next;
    if (!k->first) k->last = &k->first;
    i->bytes -= s->request.size;
    buf_deinit(&s->request);
    mem_free(s);
}

static void put_arg(struct buf *out, struct bytes arg)
{
    buf_printf(out, "$%zu\r\n", arg.size);
    buf_append_bytes(out, arg);
    buf_append(out, "\r\n", 2);
}

static void put_token(struct importer *i, struct step *s)
{
    struct buf *out = &s->request;
    char token[48];
    int size = snprintf(token, sizeof token, "import-%016llx-%llx", (unsigned long long)i->run,
                        (unsigned long long)i->steps++);
    put_arg(out, BYTES("IDEMPOTENT"));
    put_arg(out, bytes_of(token, (size_t)size));
    put_arg(out, BYTES("PXAT"));
    s->deadline_at = out->size;
}

/* Adds a command to the step. Unless `key_at` is 0, that argument becomes the staging name. */
static void put_command(struct importer *i, const struct bytes *args, uint32_t count,
                        uint32_t key_at)
{
    buf_printf(&i->commands, "*%u\r\n", count);
    if (i->command_count++ == 0) i->first_body = i->commands.size, i->first_arg_count = count;
    for (uint32_t w = 0; w < count; w++)
        put_arg(&i->commands, w && w == key_at ? bytes_str(i->current_key->staging) : args[w]);
}

#define PUT(i, ...)                                                                                \
    put_command(i, (struct bytes[]){__VA_ARGS__},                                                  \
                sizeof((struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes), 0)

/* Returns true if repeating a step is unsafe: it would duplicate list or stream items, or a late
 * repetition would undo later steps. */
static bool needs_token(const struct importer *i, const struct key *k)
{
    bool may_undo =
        k->is_split || (i->replace && !i->absent) || (*k->staging && k->data_commands > 1);
    return k->kind == RDB_KIND_LIST || k->kind == RDB_KIND_STREAM ||
           (may_undo && takes_commands(k));
}

static struct step *make_step(struct importer *i, bool token)
{
    struct step *s = mem_zalloc(sizeof *s);
    struct buf *out = &s->request;
    struct bytes commands = buf_bytes(&i->commands);
    ASSERT(i->command_count && !i->dry_run);
    s->replies = 1;
    s->has_token = token;
    if (i->command_count > 1) {
        s->replies = i->command_count + 2;
        buf_printf(out, "*1\r\n$5\r\nMULTI\r\n");
        buf_append_bytes(out, commands);
        buf_printf(out, token ? "*5\r\n" : "*1\r\n");
        if (token) put_token(i, s);
        put_arg(out, BYTES("EXEC"));
    } else if (token) {
        buf_printf(out, "*%u\r\n", i->first_arg_count + 4);
        put_token(i, s);
        buf_append(out, commands.data + i->first_body, commands.size - i->first_body);
    } else {
        buf_append_bytes(out, commands);
    }
    return s;
}

static void step_end(struct importer *i, enum step_kind kind)
{
    struct key *k = i->current_key;
    if (i->command_count && !is_abandoned(k) && !i->dry_run) {
        struct step *s = make_step(i, needs_token(i, k));
        s->kind = kind;
        step_add(i, k, s);
    }
    buf_clear(&i->commands);
    i->command_count = 0;
}

/* Adds a step that consists of an EXISTS or a DEL. */
static void step_add_simple(struct importer *i, struct key *k, enum step_kind kind,
                            struct bytes verb, struct bytes name)
{
    struct step *s = mem_zalloc(sizeof *s);
    *s = (struct step){.kind = kind, .replies = 1};
    buf_printf(&s->request, "*2\r\n");
    put_arg(&s->request, verb);
    put_arg(&s->request, name);
    step_add(i, k, s);
}

/* ---- staging ---- */

static void find_slot_tags(struct importer *i)
{
    char text[12];
    for (uint32_t tag = 1, found = 0; found < SLOT_COUNT; tag++) {
        uint16_t slot = slot_of(bytes_of(text, (size_t)snprintf(text, sizeof text, "%u", tag)));
        if (!i->slot_tag[slot]) i->slot_tag[slot] = tag, found++;
    }
}

/* The staging key is in the key's slot, so that renaming it copies nothing. */
static void staging_begin(struct importer *i, struct key *k)
{
    if (!i->slot_tag[0]) find_slot_tags(i);
    (void)snprintf(k->staging, sizeof k->staging, IMPORTER_STAGING_PREFIX "{%u}%llx-%llx",
                   i->slot_tag[colocation_slot(&i->rules, buf_bytes(&k->name))],
                   (unsigned long long)i->run, (unsigned long long)i->steps++);
    buf_clear(&i->expire_at);
}

/* The marker of a string is a 1 in its last bit. */
static void put_last_bit(struct importer *i, const struct key *k, bool bit)
{
    char offset[16];
    snprintf(offset, sizeof offset, "%u", k->last_bit_at);
    PUT(i, BYTES("SETBIT"), bytes_str(k->staging), bytes_str(offset), bytes_str(bit ? "1" : "0"));
}

/* A staging key may be evicted or flushed between two steps, and the next step would then create it
 * again. The first step therefore adds a *marker*, an element or consumer group with the staging
 * name. The key is complete only if the last step still finds the marker. A JSON document
 * is one command, so its marker only creates the key, which can then get a lifetime. A module's
 * value needs none, because its later commands fail without the key. */
static void put_marker(struct importer *i, struct key *k)
{
    struct bytes name = bytes_str(k->staging);
    ASSERT(name.size && !k->has_marker);
    k->has_marker = true;
    switch ((enum rdb_kind)k->kind) {
    case RDB_KIND_LIST: return PUT(i, BYTES("LPUSH"), name, name);
    case RDB_KIND_SET: return PUT(i, BYTES("SADD"), name, name);
    case RDB_KIND_ZSET: return PUT(i, BYTES("ZADD"), name, BYTES("0"), name);
    case RDB_KIND_HASH: return PUT(i, BYTES("HSET"), name, name, BYTES(""));
    case RDB_KIND_STREAM:
        return PUT(i, BYTES("XGROUP"), BYTES("CREATE"), name, name, BYTES("0"), BYTES("MKSTREAM"));
    case RDB_KIND_JSON:
        return PUT(i, BYTES("JSON.SET"), name, BYTES("$"), BYTES("null"), BYTES("NX"));
    case RDB_KIND_STRING: return put_last_bit(i, k, true);
    case RDB_KIND_MODULE: return;
    case RDB_KIND_FUNCTION:
    case RDB_KIND_INDEX:
    case RDB_KINDS: ASSERT(!"only a key has a marker");
    }
}

static void put_marker_removal(struct importer *i, const struct key *k)
{
    struct bytes name = bytes_str(k->staging);
    switch ((enum rdb_kind)k->kind) {
    case RDB_KIND_LIST: return PUT(i, BYTES("LREM"), name, BYTES("1"), name);
    case RDB_KIND_SET: return PUT(i, BYTES("SREM"), name, name);
    case RDB_KIND_ZSET: return PUT(i, BYTES("ZREM"), name, name);
    case RDB_KIND_HASH: return PUT(i, BYTES("HDEL"), name, name);
    case RDB_KIND_STREAM: return PUT(i, BYTES("XGROUP"), BYTES("DESTROY"), name, name);
    case RDB_KIND_JSON:
    case RDB_KIND_MODULE: return PUT(i, BYTES("EXISTS"), name);
    case RDB_KIND_STRING: return put_last_bit(i, k, k->last_bit);
    case RDB_KIND_FUNCTION:
    case RDB_KIND_INDEX:
    case RDB_KINDS: ASSERT(!"only a key has a marker");
    }
}

/* Ends a step with the renewal of the staging key's lifetime. */
static void staging_step_end(struct importer *i, struct key *k, enum step_kind kind)
{
    PUT(i, BYTES("PEXPIRE"), bytes_str(k->staging), BYTES(STAGING_TTL_MS));
    step_end(i, kind);
}

/* EXEC continues after a command fails. The rename therefore shares a transaction with the data
 * only if that is a single command, after whose failure there is nothing to rename. */
static void staging_publish(struct importer *i, struct key *k)
{
    struct bytes name = bytes_str(k->staging);
    bool is_separate = k->has_marker || k->data_commands > 1;
    if (k->has_marker) put_marker_removal(i, k);
    if (is_separate) staging_step_end(i, k, k->has_marker ? STEP_SEAL : STEP_WRITE);
    if (i->expire_at.size)
        PUT(i, BYTES("PEXPIREAT"), name, buf_bytes(&i->expire_at));
    else if (is_separate)
        PUT(i, BYTES("PERSIST"), name);
    PUT(i, i->replace ? BYTES("RENAME") : BYTES("RENAMENX"), name, buf_bytes(&k->name));
    if (!i->replace) PUT(i, BYTES("DEL"), name);
    step_end(i, STEP_PUBLISH);
}

/* ---- keys ---- */

static void key_free(struct importer *i, struct key *k)
{
    while (k->first) step_drop(i, k);
    buf_deinit(&k->name);
    mem_free(k);
    i->keys--;
}

static void key_begin(struct importer *i, const struct rdb_command *c)
{
    struct key *k = mem_zalloc(sizeof *k);
    *k = (struct key){.kind = c->kind, .database = c->database, .name = buf_copy(c->key)};
    int64_t last_byte_at;
    if (c->count == 4 && bytes_equal(c->arg[0], BYTES("SETRANGE")) && c->arg[3].size &&
        bytes_to_i64(c->arg[2], &last_byte_at)) {
        k->last_bit_at = (uint32_t)last_byte_at * 8 + 7;
        k->last_bit = c->arg[3].data[0] & 1;
    }
    k->last = &k->first;
    ASSERT(!i->current_key && !i->command_count);
    i->current_key = k;
    i->keys++;
    if (c->kind >= RDB_KIND_FUNCTION || i->absent) return;
    /* SET has NX, so a check of a short string would cost more than it can save. */
    bool is_short = is_one_set(k) && !i->dry_run && c->arg[2].size <= UNCHECKED_BYTES;
    if (!i->replace && !is_short) step_add_simple(i, k, STEP_CHECK, BYTES("EXISTS"), c->key);
    if (is_one_set(k) || i->dry_run) return;
    if (i->follow_run)
        PUT(i, BYTES("DEL"), c->key);
    else
        staging_begin(i, k);
}

/* Counts and frees a key that has no steps left. */
static void key_end(struct importer *i, struct key *k)
{
    ASSERT(k->complete && !k->busy && !k->first);
    if (k->exists && k->kind < RDB_KIND_FUNCTION && i->on_existing)
        i->on_existing(i->ctx, k->database, buf_bytes(&k->name));
    if (k->kind == RDB_KIND_INDEX && is_abandoned(k))
        i->counts.rejected_indexes += k->rejected;
    else if (k->exists)
        i->counts.existing++;
    else if (k->rejected)
        i->counts.rejected++;
    else if (!k->discarded)
        i->counts.written[k->kind]++;
    key_free(i, k);
}

/* Ends a step after which more data of the key follows. */
static void key_split(struct importer *i, struct key *k)
{
    k->is_split = true;
    if (!*k->staging) return step_end(i, STEP_WRITE);
    if (!k->has_marker) put_marker(i, k);
    staging_step_end(i, k, STEP_WRITE);
}

static void key_put(struct importer *i, struct key *k, const struct rdb_command *c)
{
    const struct bytes *a = c->arg;
    if (c->kind == RDB_KIND_FUNCTION && i->replace) {
        PUT(i, a[0], a[1], BYTES("REPLACE"), a[2]);
    } else if (is_one_set(k) && !i->replace && c->count == 3) {
        PUT(i, a[0], a[1], a[2], BYTES("NX"));
    } else if (is_one_set(k) && !i->replace) {
        PUT(i, a[0], a[1], a[2], a[3], a[4], BYTES("NX"));
    } else if (!*k->staging) {
        put_command(i, a, c->count, 0);
    } else if (bytes_equal(a[0], BYTES("PEXPIREAT"))) {
        buf_append_bytes(&i->expire_at, a[2]);
    } else {
        bool sets_field_ttl = bytes_equal(a[0], BYTES("HPEXPIREAT"));
        k->has_field_ttls |= sets_field_ttl;
        k->data_commands += !sets_field_ttl;
        put_command(i, a, c->count, bytes_equal(a[0], BYTES("XGROUP")) ? 2 : 1);
    }
}

/* Declares that the current key gets no further steps. */
static void key_complete(struct importer *i, struct key *k)
{
    ASSERT(k == i->current_key && !i->command_count);
    k->complete = true;
    i->current_key = NULL;
    if (!k->first && !k->busy) key_end(i, k);
}

void importer_take(struct importer *i, const struct rdb_command *c)
{
    if (!i->current_key && c->count) key_begin(i, c);
    struct key *k = i->current_key;
    if (!k) return;
    if (!c->count) {
        if (*k->staging) staging_publish(i, k);
        step_end(i, is_one_set(k) ? STEP_PUBLISH : STEP_WRITE);
        return key_complete(i, k);
    }
    size_t bytes = 0;
    for (uint32_t w = 0; w < c->count; w++) bytes += c->arg[w].size;
    bool is_collection = takes_commands(k);
    if (is_collection && bytes >= ALONE_BYTES) key_split(i, k);
    key_put(i, k, c);
    if (is_collection && bytes >= ALONE_BYTES)
        step_end(i, STEP_WRITE);
    else if (is_collection && (i->command_count >= STEP_COMMANDS || i->commands.size >= STEP_BYTES))
        key_split(i, k);
}

void importer_discard(struct importer *i)
{
    struct key *k = i->current_key;
    if (!k) return;
    k->discarded = true;
    buf_clear(&i->commands);
    i->command_count = 0;
    if (*k->staging || i->follow_run)
        PUT(i, BYTES("DEL"), *k->staging ? bytes_str(k->staging) : buf_bytes(&k->name));
    step_end(i, STEP_WRITE);
    key_complete(i, k);
}

/* ---- replies ---- */

static void schedule_retry(struct importer *i, struct key *k, bool is_uncertain, uint64_t now)
{
    ASSERT(k->busy && k->first);
    k->first->is_uncertain |= is_uncertain;
    k->first->may_repeat = !k->first->has_token;
    k->next = i->retry;
    i->retry = k;
    i->retry_at_ms = now + RETRY_MS;
}

static void key_reject(struct importer *i, struct key *k, const char *error)
{
    k->rejected = true;
    i->counts.code = error_code_of(bytes_str(error));
    bool lacks_access = i->counts.code == ERROR_NOPERM && strstr(error, IMPORTER_STAGING_PREFIX);
    (void)snprintf(i->counts.error, sizeof i->counts.error, "key '%.*s': %s%s",
                   (int)(k->name.size < 60 ? k->name.size : 60), (const char *)k->name.data, error,
                   lacks_access ? "; give the user the ACL rule ~" IMPORTER_STAGING_PREFIX "*"
                                : "");
    terminal_clean_line(i->counts.error);
}

/* Returns true if the reply is an array whose item `at` is the integer 0. */
static bool item_is_zero(const struct client_reply *r, size_t at)
{
    return r->type == CLIENT_ARRAY && at < r->count && r->items[at].type == CLIENT_INTEGER &&
           r->items[at].integer == 0;
}

void importer_report_index(struct bytes name, const char *text)
{
    char line[768];
    (void)snprintf(line, sizeof line, "%s%.*s%s: %s", name.size ? "index '" : "indexes",
                   (int)(name.size < 200 ? name.size : 200),
                   name.size ? (const char *)name.data : "", name.size ? "'" : "", text);
    terminal_clean_line(line);
    /* On a terminal, the line replaces the progress bar. */
    fprintf(stderr, "%s%s\n", isatty(STDERR_FILENO) ? "\r\033[K" : "", line);
}

static void index_failed(struct importer *i, struct key *k, const char *error)
{
    char text[320];
    bool exists = strstr(error, "already exists");
    if (exists && k->first->may_repeat) return;
    k->exists = exists, k->rejected = !exists;
    (void)snprintf(text, sizeof text, "not created: %s", error);
    if (!exists)
        importer_report_index(buf_bytes(&k->name), text);
    else if (!i->follow_run)
        importer_report_index(buf_bytes(&k->name), "kept, because it already exists; to replace "
                                                   "its definition, drop it first");
}

/* Updates the key with the result of its step. */
static void step_apply_result(struct importer *i, struct key *k, const struct client_reply *r,
                              const char *error)
{
    const struct step *s = k->first;
    /* Both the marker's removal and RENAMENX are the last command but one. */
    bool is_lost = s->kind == STEP_SEAL && item_is_zero(r, r->count - 2);
    if (s->kind == STEP_PUBLISH && strcmp(error, "ERR no such key") == 0) {
        /* The key or all its fields have expired, unless the first command did not find it. */
        is_lost = !k->has_field_ttls && item_is_zero(r, 0);
        error = "";
    }
    if (is_lost)
        key_reject(i, k, "its temporary copy was evicted, flushed or expired; repeat the command");
    else if (*error && k->kind == RDB_KIND_INDEX)
        index_failed(i, k, error);
    else if (*error && k->kind == RDB_KIND_FUNCTION && strstr(error, "already exists"))
        k->exists = true;
    else if (*error)
        key_reject(i, k, error);
    else if (s->kind == STEP_CHECK)
        k->exists = r->type == CLIENT_INTEGER && r->integer;
    else if (s->kind == STEP_PUBLISH && !i->replace && !s->may_repeat)
        k->exists = r->type == CLIENT_NIL || item_is_zero(r, r->count - 2);
}

/* Returns true if the cluster has no room for a step's token, and the expiry of the importer's
 * earlier tokens may still make some. */
static bool awaits_token_room(struct importer *i, const char *error)
{
    bool lacks_room = bytes_starts_with(bytes_str(error), "OOM idempotency tokens");
    if (!lacks_room) i->no_room_ms = 0;
    if (lacks_room && !i->no_room_ms) i->no_room_ms = i->progress_ms;
    if (lacks_room && !i->has_lacked_room)
        fprintf(stderr, "waiting for idempotency tokens to expire; raise token-max-bytes or "
                        "token-user-max-bytes to continue at once\n");
    i->has_lacked_room |= lacks_room;
    return lacks_room && i->progress_ms - i->no_room_ms < TOKEN_TTL_MS + STUCK_MS;
}

/* Handles `r`, the last reply of a step. `error` is the step's first error, or "". */
static void step_finished(struct importer *i, struct key *k, const struct client_reply *r,
                          const char *error)
{
    enum step_kind kind = k->first->kind;
    i->progress_ms = clock_ms();
    enum retry_class retry = retry_client_classify(bytes_str(error));
    if (retry != RETRY_NEVER) {
        i->counts.uncertain += retry == RETRY_UNCERTAIN;
        schedule_retry(i, k, retry == RETRY_UNCERTAIN, i->progress_ms);
        return;
    }
    if (k->first->has_token && awaits_token_room(i, error))
        return schedule_retry(i, k, false, i->progress_ms + ROOM_RETRY_MS);
    if (kind != STEP_CLEAN_UP) step_apply_result(i, k, r, error);
    i->counts.bytes += k->first->request.size;
    step_drop(i, k);
    while (k->first && is_abandoned(k)) step_drop(i, k);
    if (k->rejected && *k->staging && kind != STEP_CLEAN_UP)
        step_add_simple(i, k, STEP_CLEAN_UP, BYTES("DEL"), bytes_str(k->staging));
    k->busy = false;
    if (k->first)
        enqueue_ready(i, k);
    else if (k->complete)
        key_end(i, k);
}

static uint64_t database_bit(uint64_t database)
{
    return database < DATABASES_MAX ? 1ull << database : 0;
}

/* Rejects a key instead of sending its step, because its database cannot be selected. */
static void key_reject_database(struct importer *i, struct key *k)
{
    char error[320];
    (void)snprintf(error, sizeof error, "cannot select database %llu: %s",
                   (unsigned long long)k->database, i->select_error);
    key_reject(i, k, error);
    while (k->first) step_drop(i, k);
    k->busy = false;
    i->progress_ms = clock_ms();
    if (k->complete) key_end(i, k);
}

static void note_error(struct conn *c, const struct client_reply *r)
{
    if (r->type == CLIENT_ERROR && !c->error[0])
        (void)snprintf(c->error, sizeof c->error, "%.*s", (int)r->text.size,
                       (const char *)r->text.data);
    for (size_t n = 0; r->type == CLIENT_ARRAY && n < r->count; n++) note_error(c, &r->items[n]);
}

/* Returns false if the connection must be dropped, because SELECT has failed on it. The node closes
 * such a connection, so that the steps that follow cannot run in the wrong database. */
static bool reply_take(struct importer *i, struct conn *c, const struct client_reply *r)
{
    struct key *k = c->sent[c->first];
    ASSERT(k->busy && c->replies_received < k->first->replies + k->selects);
    note_error(c, r);
    if (k->selects && !c->replies_received && c->error[0]) {
        if (!retry_client_is_transient(r)) i->refused_databases |= database_bit(k->database);
        memcpy(i->select_error, c->error, sizeof i->select_error);
        return false;
    }
    if (++c->replies_received < k->first->replies + k->selects) return true;
    c->first = (c->first + 1) % WINDOW;
    c->count--;
    c->replies_received = 0;
    step_finished(i, k, r, c->error);
    c->error[0] = 0;
    return true;
}

/* ---- connections ---- */

static void conn_drop(struct importer *i, struct conn *c, uint64_t now)
{
    client_free(c->client);
    c->client = NULL;
    c->database = 0;
    i->counts.uncertain += c->count;
    for (; c->count; c->count--, c->first = (c->first + 1) % WINDOW)
        schedule_retry(i, c->sent[c->first], true, now);
    c->replies_received = 0;
    c->error[0] = 0;
    c->address = (c->address + 1) % i->addresses; /* Try another node next. */
    c->connect_at_ms = now + RETRY_MS;
}

/* Attaches a new connection to the migration. Frees the client on failure. */
static void conn_attach(struct importer *i, struct conn *c, char *error, size_t error_size)
{
    client_set_timeout(c->client, RETRY_CLIENT_TIMEOUT_MS); /* group 0 may be far from the node */
    retry_client_append_attach(c->client, i->follow_run);
    const struct client_reply *r = client_wait(c->client);
    if (r && r->type == CLIENT_INTEGER) return;
    struct bytes why = r ? r->text : bytes_str(client_error(c->client));
    (void)snprintf(error, error_size, "%.*s", (int)why.size, (const char *)why.data);
    client_free(c->client);
    c->client = NULL;
}

static void conn_connect(struct importer *i, struct conn *c, uint64_t now)
{
    char error[256];
    ASSERT(!c->count && !c->replies_received && c->database == 0);
    if (now < c->connect_at_ms) return;
    c->client = client_connect(i->address[c->address], CONNECT_MS, error, sizeof error);
    if (c->client && i->follow_run) conn_attach(i, c, error, sizeof error);
    if (!c->client) {
        (void)snprintf(i->counts.error, sizeof i->counts.error, "%s", error);
        c->address = (c->address + 1) % i->addresses;
        c->connect_at_ms = now + RETRY_MS;
    }
    c->received_ms = now;
}

static struct key *next_ready(struct importer *i, uint64_t now)
{
    struct key *k = i->retry;
    if (k && now >= i->retry_at_ms) {
        i->retry = k->next;
        return k;
    }
    k = i->ready;
    if (!k) return NULL;
    i->ready = k->next;
    if (!i->ready) i->ready_last = &i->ready;
    return k;
}

static void conn_select(struct conn *c, uint64_t database)
{
    char number[24];
    (void)snprintf(number, sizeof number, "%llu", (unsigned long long)database);
    client_append(c->client, 2, (struct bytes[]){BYTES("SELECT"), bytes_str(number)});
    c->database = database;
}

static void conn_append_step(const struct importer *i, struct conn *c, struct step *s)
{
    char number[24];
    SCOPED_BUF deadline = {0};
    if (!s->has_token) return client_append_raw(c->client, buf_bytes(&s->request));
    if (!s->is_uncertain) s->deadline_ms = clock_wall_ms() + i->clock_offset_ms + TOKEN_TTL_MS;
    (void)snprintf(number, sizeof number, "%lld", (long long)s->deadline_ms);
    put_arg(&deadline, bytes_str(number));
    client_append_raw(c->client, bytes_of(s->request.data, s->deadline_at));
    client_append_raw(c->client, buf_bytes(&deadline));
    client_append_raw(c->client,
                      bytes_of(s->request.data + s->deadline_at, s->request.size - s->deadline_at));
}

/* Sends a limited number of ready steps, so that the work spreads over all connections. */
static void conn_send(struct importer *i, struct conn *c, uint64_t now)
{
    struct key *k;
    unsigned share = WINDOW / 4;
    size_t bytes = 0;
    if (c->count == 0) c->received_ms = now;
    for (; share && c->count < WINDOW && bytes < STEP_BYTES && (k = next_ready(i, now)); share--) {
        if (i->refused_databases & database_bit(k->database)) {
            key_reject_database(i, k);
            continue;
        }
        k->selects = k->database != c->database;
        if (k->selects) conn_select(c, k->database);
        conn_append_step(i, c, k->first);
        bytes += k->first->request.size;
        c->sent[(c->first + c->count++) % WINDOW] = k;
    }
    if (!client_flush(c->client)) conn_drop(i, c, now);
}

static void conn_receive(struct importer *i, struct conn *c, uint64_t now)
{
    const struct client_reply *r;
    int got = client_receive(c->client, 0), parsed = 0;
    if (got > 0) c->received_ms = now;
    while (c->count && (parsed = client_next(c->client, &r)) > 0)
        if (!reply_take(i, c, r)) return conn_drop(i, c, now);
    bool timed_out = c->count && now - c->received_ms > REPLY_TIMEOUT_MS;
    if (got < 0 || parsed < 0 || timed_out) conn_drop(i, c, now);
}

bool importer_run(struct importer *i, int fd)
{
    struct pollfd p[IMPORTER_ADDRESSES_MAX * CONNECTIONS + 1];
    uint64_t now = clock_ms();
    if (importer_is_idle(i)) i->progress_ms = now;
    for (unsigned n = 0; n < i->conns; n++) {
        struct conn *c = &i->conn[(n + i->rotation) % i->conns];
        if (!c->client) conn_connect(i, c, now);
        if (c->client) conn_send(i, c, now);
    }
    i->rotation++;
    bool can_send = false;
    for (unsigned n = 0; n < i->conns; n++) {
        const struct conn *c = &i->conn[n];
        p[n] = (struct pollfd){.fd = c->client ? client_fd(c->client) : -1, .events = POLLIN};
        can_send |= i->ready && c->client && c->count < WINDOW;
    }
    p[i->conns] = (struct pollfd){.fd = fd, .events = POLLIN};
    (void)poll(p, i->conns + 1, can_send ? 0 : 5);
    now = clock_ms();
    for (unsigned n = 0; n < i->conns; n++)
        if (i->conn[n].client) conn_receive(i, &i->conn[n], now);
    return clock_ms() - i->progress_ms < STUCK_MS;
}

/* ---- creation and destruction ---- */

/* If the user may not read the number, assumes the maximum and lets SELECT decide. Returns 0
 * after printing an error if no node replies. */
static uint64_t count_databases(struct retry_client *l)
{
    const struct bytes args[] = {BYTES("CONFIG"), BYTES("GET"), BYTES("databases")};
    const struct client_reply *r = retry_client_call(l, RETRY_CLIENT_TIMEOUT_MS, 3, args);
    int64_t count;
    if (!r) return 0;
    if (client_reply_code(r) == ERROR_NOPERM) return DATABASES_MAX;
    bool valid = r->type == CLIENT_ARRAY && r->count == 2 && bytes_to_i64(r->items[1].text, &count);
    return valid && count > 0 ? (uint64_t)count : 1;
}

/* Assumes the default rules if the user may not read them. With wrong rules, a rename copies the
 * key, or is rejected because the key is too large for that. */
static void read_rules(struct retry_client *l, struct colocation *rules)
{
    const struct bytes args[] = {BYTES("CONFIG"), BYTES("GET"), BYTES("colocate")};
    const struct client_reply *r = retry_client_call(l, RETRY_CLIENT_TIMEOUT_MS, 3, args);
    bool valid = r && r->type == CLIENT_ARRAY && r->count == 2;
    if (!colocation_decode(valid ? r->items[1].text : BYTES(COLOCATION_DEFAULT), rules))
        *rules = (struct colocation){0}; /* The value is "none". */
}

/* Assumes that the clocks agree if the user may not read the cluster's. */
static int64_t read_clock_offset_ms(struct retry_client *l)
{
    const struct client_reply *r = retry_client_call(l, RETRY_CLIENT_TIMEOUT_MS, 1, &BYTES("TIME"));
    int64_t unix_s;
    bool valid = r && r->type == CLIENT_ARRAY && r->count &&
                 bytes_to_i64(r->items[0].text, &unix_s) && unix_s >= 0 &&
                 unix_s < INT64_MAX / 2000;
    return valid ? unix_s * 1000 - clock_wall_ms() : 0;
}

static struct importer *importer_new(const char (*address)[OPTION_ADDRESS_MAX], unsigned addresses,
                                     bool replace)
{
    struct importer *i = mem_zalloc(sizeof *i);
    ASSERT(addresses > 0);
    i->addresses = addresses < IMPORTER_ADDRESSES_MAX ? addresses : IMPORTER_ADDRESSES_MAX;
    memcpy(i->address, address, i->addresses * sizeof *address);
    i->conns = i->addresses * CONNECTIONS;
    for (unsigned n = 0; n < i->conns; n++) i->conn[n].address = n % i->addresses;
    i->ready_last = &i->ready;
    i->replace = replace;
    i->progress_ms = clock_ms();
    if (getrandom(&i->run, sizeof i->run, 0) != sizeof i->run) i->run = clock_ns();
    return i;
}

struct importer *importer_open(const char *address, bool replace, uint64_t *databases)
{
    struct retry_client client;
    struct colocation rules;
    if (!retry_client_open(&client, address)) return NULL;
    *databases = count_databases(&client);
    if (*databases) read_rules(&client, &rules);
    int64_t clock_offset_ms = *databases ? read_clock_offset_ms(&client) : 0;
    retry_client_close(&client);
    if (!*databases) return NULL;
    struct importer *i = importer_new(client.address, client.addresses, replace);
    i->rules = rules;
    i->clock_offset_ms = clock_offset_ms;
    return i;
}

void importer_assume_absent(struct importer *i)
{
    i->absent = true;
}

void importer_attach(struct importer *i, int64_t run)
{
    i->follow_run = run;
}

void importer_dry_run(struct importer *i)
{
    ASSERT(!i->replace);
    i->dry_run = true;
}

void importer_on_existing(struct importer *i,
                          void (*each)(void *ctx, uint64_t database, struct bytes key), void *ctx)
{
    i->on_existing = each;
    i->ctx = ctx;
}

static void free_all(struct importer *i, struct key *k)
{
    while (k) {
        struct key *next = k->next;
        key_free(i, k);
        k = next;
    }
}

void importer_free(struct importer *i)
{
    for (unsigned n = 0; n < i->conns; n++) {
        struct conn *c = &i->conn[n];
        if (c->client) conn_drop(i, c, 0);
    }
    if (i->current_key && !i->current_key->busy) key_free(i, i->current_key);
    free_all(i, i->retry);
    free_all(i, i->ready);
    ASSERT(!i->keys && !i->bytes); /* Every key was in exactly one of these places. */
    buf_deinit(&i->commands), buf_deinit(&i->expire_at);
    mem_free(i);
}

bool importer_is_full(const struct importer *i)
{
    return i->keys >= KEYS_MAX || i->bytes >= BYTES_MAX;
}

size_t importer_queued_bytes(const struct importer *i)
{
    return i->bytes;
}

bool importer_is_idle(const struct importer *i)
{
    return i->keys == 0;
}

const struct importer_counts *importer_counts(const struct importer *i)
{
    return &i->counts;
}

uint64_t importer_keys_written(const struct importer_counts *c)
{
    uint64_t sum = 0;
    for (int k = 0; k < RDB_KIND_FUNCTION; k++) sum += c->written[k];
    return sum;
}

void importer_print(const struct importer *i, const char *verb, uint64_t elapsed_ms)
{
    static const char *const kind_name[RDB_KINDS][2] = {{"string", "strings"},
                                                        {"list", "lists"},
                                                        {"set", "sets"},
                                                        {"sorted set", "sorted sets"},
                                                        {"hash", "hashes"},
                                                        {"stream", "streams"},
                                                        {"JSON document", "JSON documents"},
                                                        {"module value", "module values"},
                                                        {"library", "libraries"},
                                                        {"index", "indexes"}};
    const struct importer_counts *c = &i->counts;
    const char *before = ": ";
    printf("%s %llu keys in %.1f s", verb, (unsigned long long)importer_keys_written(c),
           (double)elapsed_ms / 1000);
    for (int k = 0; k < RDB_KINDS; k++) {
        if (!c->written[k]) continue;
        printf("%s%llu %s", before, (unsigned long long)c->written[k],
               kind_name[k][c->written[k] != 1]);
        before = ", ";
    }
    putchar('\n');
    if (c->existing && !i->dry_run)
        printf("%llu keys already existed and were not changed (use --replace to overwrite them)\n",
               (unsigned long long)c->existing);
}
