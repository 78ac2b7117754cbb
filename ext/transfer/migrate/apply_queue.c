#include "ext/transfer/migrate/apply_queue.h"

#include "base/assert.h"
#include "base/mem.h"
#include "cli/clock.h"
#include "ext/transfer/migrate/key_copy.h"
#include "ext/transfer/migrate/translate.h"

#include <stdio.h>

/* A batch is committed once it has this many commands or bytes. */
#define BATCH_ITEMS 2048
#define BATCH_BYTES (1u << 20)
/* synod's limits for MULTI. A source transaction beyond them is committed before it ends. */
#define TRANSACTION_ITEMS_MAX RESP_ARGS_MAX
#define TRANSACTION_BYTES_MAX (40u << 20) /* RESP is longer than the form that synod counts. */
/* A batch above this size counts as rejected after this many lost replies, because a node closes
 * the connection if a request exceeds its limit. */
#define LOST_BYTES_MIN (4u << 20)
#define LOSSES_MAX     4
#define SCAN_COUNT     "2000"
#define WARN_MS        1000

void apply_queue_init(struct apply_queue *q, const struct applier_options *options)
{
    *q = (struct apply_queue){0};
    batch_sender_init(&q->sender, options);
}

void apply_queue_deinit(struct apply_queue *q)
{
    batch_sender_deinit(&q->sender);
    buf_deinit(&q->items);
    buf_deinit(&q->requests);
    resp_args_deinit(&q->parsed);
}

static size_t item_count(const struct apply_queue *q)
{
    return q->items.size / sizeof(struct apply_item);
}

static struct apply_item *item_at(const struct apply_queue *q, size_t index)
{
    ASSERT(index < item_count(q));
    return (struct apply_item *)(void *)q->items.data + index;
}

static struct bytes request_of(const struct apply_queue *q, const struct apply_item *item)
{
    ASSERT(item->at + item->size <= q->requests.size);
    return bytes_of(q->requests.data + item->at, item->size);
}

/* Returns the item's command, which is valid until the next call. */
static struct cmd_args command_of(struct apply_queue *q, const struct apply_item *item)
{
    resp_reset(&q->parsed);
    int64_t size = resp_parse(&q->parsed, request_of(q, item));
    ASSERT(size > 0); /* The stream parser has lower limits. */
    return (struct cmd_args){q->parsed.v, q->parsed.count};
}

static void put_request(struct buf *out, size_t argc, const struct bytes *argv)
{
    struct reply resp = {out, 2};
    reply_array(&resp, argc);
    for (size_t i = 0; i < argc; i++) reply_bulk(&resp, argv[i]);
}

static void put_select(struct buf *out, uint64_t database)
{
    char number[24];
    (void)snprintf(number, sizeof number, "%llu", (unsigned long long)database);
    put_request(out, 2, (struct bytes[]){BYTES("SELECT"), bytes_str(number)});
}

/* ---- failures ---- */

void apply_queue_note_failure(struct apply_queue *q, const struct cmd_args *a, struct bytes cause)
{
    char name[KEY_COPY_NAME_MAX], key[KEY_COPY_NAME_MAX] = "";
    if (a->count > 1) key_copy_name(a->v[1], key);
    (void)snprintf(q->cause, sizeof q->cause, "%.24s %.70s: %.*s", key_copy_name(a->v[0], name),
                   key, (int)(cause.size < 150 ? cause.size : 150), (const char *)cause.data);
    uint64_t now = clock_ms();
    if (q->warned_ms && now - q->warned_ms < WARN_MS) {
        q->unwarned++;
        return;
    }
    if (q->unwarned)
        batch_sender_warn(&q->sender, "%llu more commands could not be applied",
                          (unsigned long long)q->unwarned);
    batch_sender_warn(&q->sender, "cannot apply %s", q->cause);
    q->warned_ms = now;
    q->unwarned = 0;
}

/* The copy, or another shard of a cluster, may already have made the change. */
static void fail_index(struct apply_queue *q, struct apply_item *item, struct bytes cause)
{
    char name[KEY_COPY_NAME_MAX], text[SOURCE_ERROR_MAX];
    struct cmd_args a = command_of(q, item);
    item->action = APPLY_NOTHING;
    source_fail(text, "%.*s", (int)cause.size, (const char *)cause.data);
    if (strstr(text, " already exists") || strstr(text, "Unknown Index name") ||
        strstr(text, "Alias does not exist") || strstr(text, "Duplicate field in schema"))
        return;
    q->failed_indexes++;
    batch_sender_warn(&q->sender, "cannot apply %.*s %s: %s", (int)a.v[0].size,
                      (const char *)a.v[0].data, key_copy_name(a.v[1], name), text);
}

/* Gives an item whose command synod has rejected an action that does not send the command. */
static void fail_item(struct apply_queue *q, struct apply_item *item, struct bytes cause)
{
    if (item->action == APPLY_FLUSH) {
        item->action = APPLY_FLUSH_BY_SCAN;
        return;
    }
    if (item->action == APPLY_INDEX) return fail_index(q, item, cause);
    if (item->action == APPLY_SWAPDB)
        return batch_sender_end(&q->sender, APPLIER_NEEDS_COPY, "cannot apply SWAPDB: %.*s",
                                (int)cause.size, (const char *)cause.data);
    struct cmd_args a = command_of(q, item);
    apply_queue_note_failure(q, &a, cause);
    item->action = item->action == APPLY_INSTALL   ? APPLY_REFUSED
                   : item->action == APPLY_PUBLISH ? APPLY_NOTHING
                                                   : APPLY_SKIP;
}

/* ---- steps outside the batch ---- */

/* FUNCTION cannot be part of a transaction. It runs just before the batch that passes it, in a form
 * that may be repeated after a restart. */
static void run_function(struct apply_queue *q, struct apply_item *item)
{
    struct bytes storage[TRANSLATE_FUNCTION_ARGS_MAX];
    struct cmd_args a = command_of(q, item);
    translate_function(&a, storage);
    const struct client_reply *r = batch_sender_call(&q->sender, 0, a.count, a.v);
    if (r && r->type == CLIENT_ERROR && !client_reply_failed(r, "ERR Library not found"))
        fail_item(q, item, r->text);
    else
        item->action = APPLY_NOTHING;
}

/* Deletes the keys in a reply of SCAN that are in `scope`. The deletion advances the checkpoint to
 * the same position, so that it cannot take effect late. */
static void delete_page(struct batch_sender *s, const struct flush_scope *scope, uint64_t database,
                        const struct client_reply *keys)
{
    SCOPED_BUF commands = {0};
    struct batch batch = {.position = &s->position, .count = 2};
    put_select(&commands, database);
    for (size_t i = 0; i < keys->count; i++) {
        if (!flush_scope_has(scope, database, keys->items[i].text)) continue;
        put_request(&commands, 2, (struct bytes[]){BYTES("DEL"), keys->items[i].text});
        batch.count++;
    }
    put_select(&commands, 0);
    batch.commands = buf_bytes(&commands);
    enum batch_outcome outcome = batch.count > 2 ? BATCH_BUSY : BATCH_COMMITTED;
    while (outcome == BATCH_BUSY || outcome == BATCH_LOST) outcome = batch_sender_commit(s, &batch);
    if (outcome == BATCH_REJECTED) {
        batch_sender_warn(s, "cannot delete the keys of a flush: %s", s->error);
        batch_sender_end(s, APPLIER_NEEDS_COPY, "cannot apply a flush");
    }
}

static void flush_database(struct batch_sender *s, const struct flush_scope *scope,
                           uint64_t database)
{
    char cursor[32] = "0";
    do {
        const struct client_reply *r = batch_sender_call(
            s, database, 4,
            (struct bytes[]){BYTES("SCAN"), bytes_str(cursor), BYTES("COUNT"), BYTES(SCAN_COUNT)});
        if (!r) return;
        if (r->count != 2)
            return batch_sender_end(s, APPLIER_NEEDS_COPY, "cannot list the keys of a flush: %.*s",
                                    (int)r->text.size, (const char *)r->text.data);
        (void)snprintf(cursor, sizeof cursor, "%.*s", (int)r->items[0].text.size,
                       (const char *)r->items[0].text.data);
        delete_page(s, scope, database, &r->items[1]);
    } while (strcmp(cursor, "0") != 0);
}

static struct flush_scope scope_of(struct apply_queue *q, const struct apply_item *item)
{
    struct cmd_args a = command_of(q, item);
    return translate_flush(&a, item->database, q->sender.options.slots);
}

/* Each deletion advances the checkpoint, as in delete_page. */
static void drop_indexes(struct batch_sender *s)
{
    SCOPED_BUF command = {0};
    const struct client_reply *r;
    enum batch_outcome outcome = BATCH_COMMITTED;
    while (outcome != BATCH_REJECTED && (r = batch_sender_call(s, 0, 1, &BYTES("FT._LIST"))) &&
           r->count) {
        buf_clear(&command);
        put_request(&command, 2, (struct bytes[]){BYTES("FT.DROPINDEX"), r->items[0].text});
        outcome = batch_sender_commit(s, &(struct batch){buf_bytes(&command), 1, &s->position});
    }
}

static void flush_by_scan(struct apply_queue *q, const struct apply_item *item)
{
    struct flush_scope scope = scope_of(q, item);
    if (scope.database <= 0 && scope.slot < 0) drop_indexes(&q->sender);
    for (int64_t database = 0; database < (int64_t)batch_sender_databases(&q->sender); database++)
        if (scope.database < 0 || scope.database == database)
            flush_database(&q->sender, &scope, (uint64_t)database);
}

/* ---- one attempt to commit a range of items ---- */

struct attempt {
    struct apply_queue *queue;
    struct applier_position position;
    struct buf commands;
    struct buf origins; /* For each command, the struct apply_item * that it is for, or NULL. */
    uint32_t count;
};

/* Updates the stale keys for one item. Returns true if the item's command must be sent. */
static bool track(struct apply_queue *q, const struct apply_item *item, struct stale_keys *stale)
{
    enum apply_action action = item->action;
    if (action == APPLY_NOTHING || action == APPLY_PUBLISH || action == APPLY_INDEX)
        return action != APPLY_NOTHING;
    if (action == APPLY_WRITE && !stale->count) return true;
    struct cmd_args a = command_of(q, item);
    if (action == APPLY_WRITE) return translate_track_write(stale, item->database, &a);
    if (action == APPLY_SKIP) {
        translate_track_skipped(stale, item->database, &a);
    } else if (action == APPLY_SWAPDB) {
        translate_track_swapdb(stale, &a);
    } else if (action == APPLY_FLUSH || action == APPLY_FLUSH_BY_SCAN) {
        struct flush_scope scope = scope_of(q, item);
        translate_track_flush(stale, &scope);
    } else if (action == APPLY_REFUSED) {
        stale_keys_add(stale, (struct stale_key){item->database, true, a.v[1]});
        q->refused = true;
    } else {
        ASSERT(action == APPLY_INSTALL || action == APPLY_INSTALLED);
        stale_keys_remove(stale, item->database, a.v[1]);
    }
    return action == APPLY_FLUSH || action == APPLY_SWAPDB || action == APPLY_INSTALL;
}

static void add_origin(struct attempt *t, struct apply_item *item)
{
    buf_append(&t->origins, &item, sizeof item);
    t->count++;
}

static void build(struct attempt *t, size_t first, size_t end)
{
    struct apply_queue *q = t->queue;
    uint64_t database = 0;
    t->position = q->sender.position;
    for (size_t i = first; i < end; i++) {
        struct apply_item *item = item_at(q, i);
        if (item->action == APPLY_FUNCTION) run_function(q, item);
        if (item->action == APPLY_FLUSH_BY_SCAN) flush_by_scan(q, item);
        if (!track(q, item, &t->position.stale)) continue;
        if (item->database != database && item->action != APPLY_PUBLISH &&
            item->action != APPLY_SWAPDB) {
            put_select(&t->commands, database = item->database);
            add_origin(t, NULL);
        }
        buf_append_bytes(&t->commands, request_of(q, item));
        add_origin(t, item);
    }
    if (database) {
        put_select(&t->commands, 0);
        add_origin(t, NULL);
    }
    t->position.offset = item_at(q, end - 1)->offset;
    t->position.database = item_at(q, end - 1)->selected;
    if (*q->cause) strcpy(t->position.stale.cause, q->cause);
}

static void on_command_failed(void *ctx, uint32_t index, struct bytes error)
{
    struct attempt *t = ctx;
    ASSERT(index < t->count);
    struct apply_item *item = ((struct apply_item **)(void *)t->origins.data)[index];
    if (item)
        fail_item(t->queue, item, error);
    else
        batch_sender_end(&t->queue->sender, APPLIER_FAILED,
                         "cannot select a database in synod: %.*s", (int)error.size,
                         (const char *)error.data);
}

static enum batch_outcome try_commit(struct apply_queue *q, size_t first, size_t end)
{
    ASSERT(first < end && end <= q->complete);
    struct attempt *t = mem_zalloc(sizeof *t);
    t->queue = q;
    build(t, first, end);
    struct batch batch = {buf_bytes(&t->commands), t->count, &t->position, on_command_failed, t};
    bool first_unlisted = t->position.stale.unlisted && !q->sender.position.stale.unlisted;
    enum batch_outcome outcome = batch_sender_commit(&q->sender, &batch);
    if (outcome == BATCH_COMMITTED) q->cause[0] = 0;
    if (outcome == BATCH_COMMITTED && first_unlisted)
        batch_sender_warn(
            &q->sender,
            "synod differs from the source in a way that fetching keys cannot repair; "
            "remove the cause, and restart with --recopy (latest cause: %s)",
            t->position.stale.cause);
    if (outcome == BATCH_REJECTED && !t->count) {
        batch_sender_warn(&q->sender, "%s", q->sender.error);
        batch_sender_end(&q->sender, APPLIER_FAILED, "synod rejects the checkpoint");
    }
    buf_deinit(&t->commands);
    buf_deinit(&t->origins);
    mem_free(t);
    return outcome;
}

/* ---- choosing batches ---- */

/* Returns the end of the longest range from `first` that may be one batch. A flush by scan must
 * follow all earlier commands, so it is a batch of its own. FUNCTION ends the batch with its
 * transaction, so that a restart never repeats it after a later one. */
static size_t limit_range(const struct apply_queue *q, size_t first, size_t end)
{
    bool has_function = false;
    for (size_t i = first; i < end; i++) {
        const struct apply_item *item = item_at(q, i);
        if (item->action == APPLY_FLUSH_BY_SCAN) return i == first ? i + 1 : i;
        has_function |= item->action == APPLY_FUNCTION;
        if (has_function && item->ends_transaction) return i + 1;
    }
    return end;
}

/* Returns the end of a source transaction near the middle of the range, or `end` if the range has
 * only one transaction. */
static size_t halve_range(const struct apply_queue *q, size_t first, size_t end)
{
    size_t best = end;
    for (size_t cut = first + 1; cut < end && (best == end || cut <= (first + end) / 2); cut++)
        if (item_at(q, cut - 1)->ends_transaction) best = cut;
    return best;
}

static void warn_of_split(struct apply_queue *q, int64_t offset, const char *cause)
{
    batch_sender_warn(&q->sender,
                      "applying the source's transaction at offset %lld in parts, so readers of "
                      "synod may see it incomplete: %s",
                      (long long)offset, cause);
}

/* Commits the items from `first` to `end`, or as many of them as synod accepts in one batch.
 * Returns the end of the committed items. */
static size_t commit_prefix(struct apply_queue *q, size_t first, size_t end)
{
    unsigned losses = 0;
    while (q->sender.result == APPLIER_OK) {
        end = limit_range(q, first, end);
        enum batch_outcome outcome = try_commit(q, first, end);
        if (outcome == BATCH_COMMITTED) return end;
        if (outcome == BATCH_COMMANDS_FAILED || outcome == BATCH_ENDED) continue;
        const struct apply_item *last = item_at(q, end - 1);
        size_t half = halve_range(q, first, end);
        bool is_large = last->at + last->size - item_at(q, first)->at > LOST_BYTES_MIN;
        if (outcome == BATCH_LOST && is_large && ++losses >= LOSSES_MAX) outcome = BATCH_REJECTED;
        if (half < end || outcome != BATCH_REJECTED) {
            end = half;
        } else if (end - first > 1) {
            if (last->ends_transaction) warn_of_split(q, last->offset, q->sender.error);
            end = (first + end) / 2;
        } else if (last->size) {
            fail_item(q, item_at(q, first), bytes_str(q->sender.error));
        }
    }
    return first;
}

static void drop_front(struct apply_queue *q, size_t count)
{
    size_t bytes = item_at(q, count - 1)->at + item_at(q, count - 1)->size;
    ASSERT(count == q->complete || q->sender.result != APPLIER_OK);
    if (bytes) buf_drop_front(&q->requests, bytes);
    buf_drop_front(&q->items, count * sizeof(struct apply_item));
    for (size_t i = 0; i < item_count(q); i++) item_at(q, i)->at -= bytes;
    q->complete = 0;
}

bool apply_queue_commit(struct apply_queue *q)
{
    size_t done = 0;
    while (done < q->complete && q->sender.result == APPLIER_OK)
        done = commit_prefix(q, done, q->complete);
    if (done) drop_front(q, done);
    return q->sender.result == APPLIER_OK;
}

void apply_queue_add(struct apply_queue *q, struct apply_item item, const struct cmd_args *a)
{
    ASSERT(a || item.action == APPLY_NOTHING);
    item.at = q->requests.size;
    if (a) put_request(&q->requests, a->count, a->v);
    item.size = q->requests.size - item.at;
    buf_append(&q->items, &item, sizeof item);
    size_t count = item_count(q);
    if (item.ends_transaction) q->complete = count;
    if (count < BATCH_ITEMS && q->requests.size < BATCH_BYTES) return;
    if (!apply_queue_commit(q)) return;
    if (item_count(q) < TRANSACTION_ITEMS_MAX && q->requests.size < TRANSACTION_BYTES_MAX) return;
    warn_of_split(q, item.offset, "it exceeds the limits of MULTI");
    q->complete = item_count(q);
    (void)apply_queue_commit(q);
}
