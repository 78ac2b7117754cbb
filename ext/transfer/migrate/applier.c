/* Feeds the parsed stream into the queue (apply_queue.h), and fetches stale keys again.
 *
 * A fetched value belongs to a later offset than the stream has reached. The applier therefore
 * keeps it in memory, and stores it when the stream reaches exactly that offset. Until then the key
 * stays on the list in the checkpoint, and its commands are skipped. A restart only loses the
 * fetched value, and the key is fetched once more. */
#include "ext/transfer/migrate/applier.h"

#include "base/assert.h"
#include "base/mem.h"
#include "cli/clock.h"
#include "ext/transfer/migrate/apply_queue.h"
#include "ext/transfer/migrate/key_copy.h"
#include "ext/transfer/migrate/stream_parser.h"
#include "ext/transfer/migrate/translate.h"

#include <stdio.h>

/* One pass over the stale keys ends after this many keys, or once their values have this size. */
#define FETCH_KEYS_MAX     1024
#define FETCH_BYTES        (64u << 20)
#define FETCH_RETRY_MS     1000
#define FETCH_FAILURES_MAX 5
#define REFUSED_WAIT_MS    2000 /* Limits how often a key that synod refuses is dumped again. */

#define NO_DATABASE "synod lacks the key's database; see `synod server --databases`"

struct fetched_key {
    uint64_t database;
    struct buf name;
    struct key_copy copy;
};

struct fetcher {
    char master[OPTION_ADDRESS_MAX], replication_id[SOURCE_ID_MAX];
    struct client *client;
    struct fetched_key key[FETCH_KEYS_MAX]; /* In the order of their offsets. */
    size_t next, count; /* The keys from `next` to `count` are not stored yet. */
    uint64_t not_before_ms;
    unsigned failures; /* The fetches in a row whose connection broke. */
};

struct applier {
    struct stream_parser parser;
    int64_t received; /* The offset of the last byte that was fed. */
    /* The state of the stream after its last complete command. */
    int64_t offset;
    int64_t written_offset; /* See applier_written_offset(). */
    uint64_t database;
    bool in_transaction;
    enum applier_server server;
    uint64_t probe_at_ms;
    struct apply_queue queue;
    struct fetcher fetcher;
};

static void enqueue(struct applier *a, enum apply_action action, uint64_t database,
                    const struct cmd_args *command)
{
    struct apply_item item = {.action = action,
                              .database = database,
                              .offset = a->offset,
                              .selected = a->database,
                              .ends_transaction = !a->in_transaction};
    apply_queue_add(&a->queue, item, action == APPLY_NOTHING ? NULL : command);
}

static bool has_database(struct applier *a, uint64_t database)
{
    return database < batch_sender_databases(&a->queue.sender);
}

/* ---- stale keys ---- */

static void fetched_key_deinit(struct fetched_key *k)
{
    buf_deinit(&k->name);
    key_copy_deinit(&k->copy);
}

static void fetcher_reset(struct fetcher *f)
{
    while (f->next < f->count) fetched_key_deinit(&f->key[f->next++]);
    client_free(f->client);
    f->client = NULL;
}

/* Queues the result of a fetch that needs no command. `error` is NULL if the key is up to date. */
static void enqueue_result(struct applier *a, const struct fetched_key *k, const char *error)
{
    struct cmd_args command = {(struct bytes[]){BYTES("RESTORE"), buf_bytes(&k->name)}, 2};
    if (error) apply_queue_note_failure(&a->queue, &command, bytes_str(error));
    enqueue(a, error ? APPLY_REFUSED : APPLY_INSTALLED, k->database, &command);
}

static void install(struct applier *a, struct fetched_key *k)
{
    char error[SOURCE_ERROR_MAX];
    struct bytes argv[KEY_COPY_ARGS_MAX], name = buf_bytes(&k->name);
    const struct applier_options *options = &a->queue.sender.options;
    if (!has_database(a, k->database))
        return enqueue_result(a, k, k->copy.payload.size ? NO_DATABASE : NULL);
    if (!key_copy_is_large(&k->copy)) {
        struct cmd_args command = {argv, (uint32_t)key_copy_command(&k->copy, name, argv)};
        return enqueue(a, APPLY_INSTALL, k->database, &command);
    }
    /* The import has many steps, so the key must be listed until it ends. */
    if (!apply_queue_commit(&a->queue) ||
        !stale_keys_has(&applier_position(a)->stale, k->database, name))
        return;
    bool good = key_copy_import(&k->copy, k->database, name, options->at, options->run, error);
    enqueue_result(a, k, good ? NULL : error);
}

/* Stores the fetched values that belong to the stream's offset. */
static void install_due(struct applier *a)
{
    struct fetcher *f = &a->fetcher;
    while (f->next < f->count && f->key[f->next].copy.offset <= a->offset) {
        struct fetched_key *k = &f->key[f->next++];
        if (k->copy.offset == a->offset && !a->in_transaction) install(a, k);
        fetched_key_deinit(k);
    }
}

/* Returns false if this pass over the stale keys must end. */
static bool fetch_key(struct applier *a, struct stale_key stale, size_t *bytes)
{
    char error[SOURCE_ERROR_MAX] = "the source has a new master";
    struct fetcher *f = &a->fetcher;
    const struct batch_sender *sender = &a->queue.sender;
    struct fetched_key k = {.database = stale.database, .name = buf_copy(stale.name)};
    enum key_copy_result result = KEY_COPY_MOVED;
    if (!f->client)
        f->client = source_connect(sender->options.source, f->master, SOURCE_TIMEOUT_MS, error);
    if (f->client) result = key_copy_fetch(f->client, k.database, stale.name, &k.copy, error);
    /* A value that is too large for a reply breaks every connection. */
    f->failures = result == KEY_COPY_BROKEN ? f->failures + 1 : 0;
    if (result == KEY_COPY_OK && !strcmp(k.copy.replication_id, f->replication_id)) {
        *bytes += k.copy.payload.size;
        ASSERT(f->next == 0 && f->count < FETCH_KEYS_MAX);
        f->key[f->count++] = k;
        return f->count < FETCH_KEYS_MAX && *bytes < FETCH_BYTES;
    }
    if (result == KEY_COPY_REFUSED || f->failures >= FETCH_FAILURES_MAX)
        enqueue_result(a, &k, error);
    else
        batch_sender_warn(sender, "cannot fetch a stale key; retrying: %s", error);
    fetched_key_deinit(&k);
    if (result != KEY_COPY_REFUSED) f->not_before_ms = clock_ms() + FETCH_RETRY_MS;
    return result == KEY_COPY_REFUSED;
}

static void fetch_stale_keys(struct applier *a)
{
    struct fetcher *f = &a->fetcher;
    if (a->queue.refused) f->not_before_ms = clock_ms() + REFUSED_WAIT_MS;
    a->queue.refused = false;
    if (!applier_position(a)->stale.count || f->next < f->count || clock_ms() < f->not_before_ms)
        return;
    struct stale_keys *list = mem_dup(&applier_position(a)->stale, sizeof *list);
    struct stale_key key;
    size_t bytes = 0;
    ASSERT(f->next == f->count && !f->client);
    f->next = f->count = 0;
    for (size_t at = 0; stale_keys_next(list, &at, &key);)
        if (!key.refused && !fetch_key(a, key, &bytes)) break;
    mem_free(list);
    /* The source may close an idle connection, so none is kept. */
    client_free(f->client);
    f->client = NULL;
}

/* ---- the stream ---- */

static void end_with_slot_move(struct applier *a, const struct cmd_args *command)
{
    char name[KEY_COPY_NAME_MAX];
    batch_sender_end(&a->queue.sender, APPLIER_SLOTS_MOVED,
                     "slots are moving inside the source cluster (%s at offset %lld), so the "
                     "streams of its shards cannot be merged",
                     key_copy_name(command->v[0], name), (long long)a->offset);
}

static void take_select(struct applier *a, const struct cmd_args *command)
{
    int64_t database;
    if (command->count == 2 && bytes_to_i64(command->v[1], &database) && database >= 0)
        a->database = (uint64_t)database;
    else
        batch_sender_end(&a->queue.sender, APPLIER_NEEDS_COPY,
                         "the source has sent a malformed SELECT at offset %lld",
                         (long long)a->offset);
}

static enum apply_action skip(struct applier *a, const struct cmd_args *command, const char *cause)
{
    apply_queue_note_failure(&a->queue, command, bytes_str(cause));
    return APPLY_SKIP;
}

static enum apply_action skip_oversized(struct applier *a, const struct cmd_args *command)
{
    if (a->parser.size == STREAM_PARTIAL && !translate_has_leading_keys(command))
        batch_sender_end(&a->queue.sender, APPLIER_NEEDS_COPY,
                         "the command at offset %lld has too many keys to apply or to fetch",
                         (long long)a->offset);
    return skip(a, command, "the command is larger than synod accepts");
}

static enum apply_action choose_action(struct applier *a, struct cmd_args *command)
{
    const bool *slots = a->queue.sender.options.slots;
    enum translation translation = translate_command(command, slots != NULL);
    if (slots && translate_leaves_slots(command, slots)) translation = TRANSLATE_SLOT_MOVE;
    if (a->parser.size != STREAM_WHOLE && translation != TRANSLATE_SLOT_MOVE &&
        translation != TRANSLATE_IGNORE) {
        enum apply_action action = skip_oversized(a, command);
        return translation == TRANSLATE_PUBLISH ? APPLY_NOTHING : action;
    }
    switch (translation) {
    case TRANSLATE_IGNORE: break;
    case TRANSLATE_MULTI: a->in_transaction = true; break;
    case TRANSLATE_EXEC: a->in_transaction = false; break;
    case TRANSLATE_SELECT: take_select(a, command); break;
    case TRANSLATE_WRITE:
        return has_database(a, a->database) ? APPLY_WRITE : skip(a, command, NO_DATABASE);
    case TRANSLATE_UNRELIABLE:
        strcpy(a->queue.cause, "a SORT or SET had a result that a replica cannot reproduce");
        return APPLY_SKIP;
    case TRANSLATE_UNKNOWN: return skip(a, command, "synod does not support the command");
    case TRANSLATE_PUBLISH: return APPLY_PUBLISH;
    case TRANSLATE_FLUSH:
        return slots || !has_database(a, a->database) ? APPLY_FLUSH_BY_SCAN : APPLY_FLUSH;
    case TRANSLATE_SWAPDB: return APPLY_SWAPDB;
    case TRANSLATE_FUNCTION: return APPLY_FUNCTION;
    case TRANSLATE_INDEX: return APPLY_INDEX;
    case TRANSLATE_SLOT_MOVE: end_with_slot_move(a, command); break;
    }
    return APPLY_NOTHING;
}

/* Adapts a write of valkey-json, which begins at the offset `from`. While the server's kind is
 * unknown, the key is fetched instead. */
static enum apply_action adapt_json(struct applier *a, const struct cmd_args *command, int64_t from)
{
    char error[SOURCE_ERROR_MAX];
    struct source_info info;
    enum valkey_difference difference = translate_valkey_difference(command);
    if (difference == VALKEY_SAME) return APPLY_WRITE;
    if (a->server == APPLIER_SERVER_UNKNOWN && a->queue.sender.options.source &&
        clock_ms() >= a->probe_at_ms) {
        if (source_probe(a->queue.sender.options.source, a->fetcher.master, &info, error))
            a->server = info.is_valkey ? APPLIER_SERVER_VALKEY : APPLIER_SERVER_OTHER;
        a->probe_at_ms = clock_ms() + FETCH_RETRY_MS;
    }
    bool persists = a->server == APPLIER_SERVER_VALKEY && difference == VALKEY_PERSISTS;
    if (persists)
        apply_queue_add(&a->queue, (struct apply_item){APPLY_WRITE, a->database, from, a->database},
                        &(struct cmd_args){(struct bytes[]){BYTES("PERSIST"), command->v[1]}, 2});
    if (persists || a->server == APPLIER_SERVER_OTHER) return APPLY_WRITE;
    strcpy(a->queue.cause, "a JSON command may have another result in synod than in Valkey");
    return APPLY_SKIP;
}

enum applier_result applier_feed(struct applier *a, struct bytes stream)
{
    struct batch_sender *sender = &a->queue.sender;
    a->received += (int64_t)stream.size;
    while (stream.size && sender->result == APPLIER_OK) {
        enum stream_event event = stream_parser_next(&a->parser, &stream);
        if (event == STREAM_MALFORMED)
            batch_sender_end(sender, APPLIER_NEEDS_COPY,
                             "the replication stream is malformed after offset %lld",
                             (long long)a->offset);
        if (event != STREAM_COMMAND) break;
        int64_t from = a->offset;
        a->offset = a->received - (int64_t)stream.size;
        enum apply_action action = choose_action(a, &a->parser.args);
        if (action == APPLY_WRITE) action = adapt_json(a, &a->parser.args, from);
        if (action != APPLY_NOTHING && action != APPLY_PUBLISH) a->written_offset = a->offset;
        enqueue(a, action, a->database, &a->parser.args);
        install_due(a);
    }
    return sender->result;
}

enum applier_result applier_commit(struct applier *a)
{
    if (apply_queue_commit(&a->queue) && a->queue.sender.options.source) {
        fetch_stale_keys(a);
        install_due(a);
        (void)apply_queue_commit(&a->queue);
    }
    return a->queue.sender.result;
}

/* ---- creation and state ---- */

struct applier *applier_new(const struct applier_options *options)
{
    struct applier *a = mem_zalloc(sizeof *a);
    struct stale_key key;
    a->received = a->offset = a->written_offset = options->position->offset;
    a->database = options->position->database;
    a->server = options->server;
    apply_queue_init(&a->queue, options);
    /* The cause of a refusal may be gone by now, so each refused key gets another try. */
    for (size_t at = 0; stale_keys_next(&options->position->stale, &at, &key);)
        stale_keys_add(&a->queue.sender.position.stale,
                       (struct stale_key){key.database, false, key.name});
    return a;
}

void applier_free(struct applier *a)
{
    if (!a) return;
    fetcher_reset(&a->fetcher);
    apply_queue_deinit(&a->queue);
    stream_parser_deinit(&a->parser);
    mem_free(a);
}

void applier_set_master(struct applier *a, const char *address, const char *replication_id)
{
    struct fetcher *f = &a->fetcher;
    /* The new master may lack writes that the fetched values contain. */
    if (strcmp(f->replication_id, replication_id) != 0) fetcher_reset(f);
    (void)snprintf(f->master, sizeof f->master, "%s", address);
    (void)snprintf(f->replication_id, sizeof f->replication_id, "%s", replication_id);
}

const struct applier_position *applier_position(const struct applier *a)
{
    return &a->queue.sender.position;
}

int64_t applier_written_offset(const struct applier *a)
{
    return a->written_offset;
}

struct bytes applier_checkpoint(const struct applier *a)
{
    return buf_bytes(&a->queue.sender.checkpoint);
}

uint64_t applier_failed_indexes(const struct applier *a)
{
    return a->queue.failed_indexes;
}

const char *applier_error(const struct applier *a)
{
    return a->queue.sender.error;
}
