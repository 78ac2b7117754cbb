/* Client-side caching (CLIENT TRACKING).
 *
 * Leaders send every key that they write to all nodes that have tracking clients
 * (replica/key_watchers.c, pubsub_bus.c). The writer gets its reply once those nodes have
 * acknowledged.
 *
 * A node records which of its clients read which key, before the read runs. An invalidation waits
 * only for the replies to the reads of its key, so it passes the reply to the client's own write.
 * A write between two reads of a pipeline is invalidated twice: the first value must be gone before
 * the write's reply, and the second is no longer tracked. Only the first and the last read are
 * recorded, so the values of the reads between them are invalidated after the last one.
 *
 * A node cannot forward invalidations that it does not receive. While any other node is
 * unreachable, it therefore invalidates its clients' whole caches once a second. */
#include "node/frontend/client_bus.h"
#include "node/core/memory_budget.h"
#include "node/core/settings.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"

#include <stdlib.h>

#define BYTES_MAX         (128u << 20) /* for the table of keys, */
#define BUDGET_DIVISOR    8            /* which also has at most this part of the memory budget */
#define EVICT_MAX         10000        /* keys per loop iteration */
#define FLUSH_INTERVAL_NS (1000 * MS)
#define HELD_BYTES_MAX    (256u << 10) /* of the invalidations that wait for one reply */
/* If memory is short, an invalidation of all keys replaces a longer one. */
constexpr size_t SHORT_KEYS_BYTES = 128;

/* The sequence numbers that follow the replies to a client's first and last read of a key. */
struct reads {
    uint64_t first_end, last_end;
};

struct key_reader {
    uint64_t client_id; /* the client may have disconnected */
    struct reads reads;
};

struct tracked {
    struct list link;
    struct buf readers; /* array of struct key_reader */
    size_t size;
    uint8_t key[];
};

void tracking_init(struct node *n)
{
    n->frontend.tracking = mem_zalloc(sizeof *n->frontend.tracking);
    list_init(&n->frontend.tracking->broadcast);
    list_init(&n->frontend.tracking->oldest);
}

/* ---- sending invalidations ---- */

static void put_invalidation(struct reply out, uint32_t count, struct bytes keys)
{
    reply_push(&out, out.version == 3 ? 2 : 3);
    if (out.version == 2) reply_bulk_str(&out, "message");
    reply_bulk_str(&out, out.version == 2 ? "__redis__:invalidate" : "invalidate");
    count ? reply_array(&out, count) : reply_nil(&out);
    buf_append_bytes(out.out, keys);
}

void tracking_push(struct client *to, bool redirected, uint32_t count, struct bytes keys)
{
    SCOPED_BUF text = {0};
    if (to->needs_auth || (to->version == 2 && !(redirected && to->subscriber))) return;
    /* Invalidations cannot wait for memory. Nor are they shared, because shared output waits for
     * its turn, and the writer's reply would pass it (G24). */
    if (keys.size > SHORT_KEYS_BYTES && !budget_has(to->node, keys.size)) count = 0, keys.size = 0;
    put_invalidation((struct reply){&text, to->version}, count, keys);
    struct push push = {.head = buf_bytes(&text)};
    to->version == 2 ? subscription_push(subscriber_any(to), &push) : push_send(to, &push);
    push_end(&push);
}

void tracking_report_broken(struct tracker *t)
{
    SCOPED_BUF text = {0};
    struct reply out = {&text, 3};
    t->redirect_broken = true;
    if (t->client->version == 2 || t->client->needs_auth) return;
    reply_push(&out, 2);
    reply_bulk_str(&out, "tracking-redir-broken");
    reply_i64(&out, (int64_t)t->redirect);
    push_send_text(t->client, buf_bytes(&text));
}

/* Sends the batch on the tracker's own connection, directly after the replies below `seq`. */
static void push_batch_at(struct tracker *t, uint64_t seq)
{
    struct client *c = t->client;
    if (seq <= c->replies.seq) return tracking_push(c, false, t->batched, buf_bytes(&t->batch));
    struct buf *held = map_get(&t->held, seq);
    if (!held) map_put(&t->held, seq, held = mem_zalloc(sizeof *held));
    t->held_bytes -= held->size;
    put_invalidation((struct reply){held, 3}, t->batched, buf_bytes(&t->batch));
    /* XREAD may block for days, so invalidate all keys instead. */
    if (held->size > HELD_BYTES_MAX ||
        (held->size > SHORT_KEYS_BYTES && !budget_available(c->node))) {
        buf_deinit(held);
        put_invalidation((struct reply){held, 3}, 0, (struct bytes){0});
    }
    t->held_bytes += held->size;
    (void)push_admit(c, t->held_bytes, 0);
}

void tracking_on_reply_sent(struct client *c)
{
    struct tracker *t = c->tracker;
    struct buf *held = t->held.count ? map_remove(&t->held, c->replies.seq) : NULL;
    if (!held) return;
    t->held_bytes -= held->size;
    if (c->version == 3 && !c->needs_auth) push_send_text(c, buf_bytes(held));
    buf_deinit(held);
    mem_free(held);
}

/* Returns false if the REDIRECT target cannot be reached. */
static bool deliver_batch(struct tracker *t, struct reads reads)
{
    if (t->redirect_node) return redirect_send(t);
    struct client *to = t->redirect ? client_by_id(t->client->node, t->redirect) : t->client;
    if (to == t->client && to->version == 3) {
        push_batch_at(t, reads.first_end);
        if (reads.last_end > reads.first_end && reads.last_end > to->replies.seq)
            push_batch_at(t, reads.last_end);
    } else if (to && to->user == t->client->user) {
        tracking_push(to, t->redirect, t->batched, buf_bytes(&t->batch));
    }
    return to;
}

/* Sends an invalidation for the keys in the tracker's batch. An empty batch invalidates all
 * keys. */
static void invalidate_reads(struct tracker *t, struct reads reads)
{
    t->redirect_broken = false;
    if (!deliver_batch(t, reads)) tracking_report_broken(t);
    buf_deinit(&t->batch);
    t->batched = 0;
}

/* Like invalidate_reads, for keys that any command of the client may have read. */
static void send_invalidation(struct tracker *t)
{
    invalidate_reads(t, (struct reads){0, t->reads_until});
}

static bool batch_add(struct tracker *t, struct bytes key, uint64_t writer)
{
    const struct client *c = t->client;
    if (t->noloop && writer == replica_writer_id(c->node->identity.node, c->id)) return false;
    reply_bulk(&(struct reply){&t->batch, 2}, key);
    return ++t->batched;
}

static void invalidate_key(struct node *n, struct tracked *k, uint64_t writer)
{
    struct tracking *all = n->frontend.tracking;
    struct bytes key = {k->key, k->size};
    const struct key_reader *reader = (const void *)k->readers.data;
    size_t count = k->readers.size / sizeof *reader;
    for (size_t i = 0; writer != INVALIDATE_ALL && i < count; i++) {
        struct tracker *t = map_get(&all->trackers, reader[i].client_id);
        if (t && !t->bcast && batch_add(t, key, writer)) invalidate_reads(t, reader[i].reads);
    }
    (void)map_remove(&all->keys, hash64(key, n->pubsub.bus->seed));
    all->items -= count;
    all->bytes -= sizeof *k + k->size + k->readers.capacity;
    list_remove(&k->link);
    buf_deinit(&k->readers);
    mem_free(k);
}

/* Invalidates the whole cache of every tracking client. A large table is only partly cleared, so
 * the remaining keys may cause redundant invalidations later. */
static void invalidate_all(struct node *n)
{
    struct tracking *all = n->frontend.tracking;
    uint64_t id;
    void *value;
    for (size_t at = 0; map_next(&all->trackers, &at, &id, &value);) {
        struct tracker *t = value;
        t->batch.size = t->batched = 0;
        if (t->client->replies.seq > t->seq) send_invalidation(t);
    }
    for (int i = 0; i < EVICT_MAX && all->keys.count; i++)
        invalidate_key(n, LIST_OF(all->oldest.next, struct tracked, link), INVALIDATE_ALL);
}

/* Compares a key with a prefix. It is equal if it starts with the prefix. */
static int compare_with_prefix(const void *key, const void *prefix)
{
    struct bytes k = *(const struct bytes *)key, p = *(const struct bytes *)prefix;
    return bytes_compare(bytes_of(k.data, k.size < p.size ? k.size : p.size), p);
}

/* Adds a written key to the batch of a BCAST client, if it matches a prefix. Each message holds the
 * keys of only one prefix. */
static void broadcast(struct tracker *t, struct bytes key, uint64_t writer)
{
    const struct client *c = t->client;
    const struct bytes *prefix =
        bsearch(&key, t->sorted, t->prefix_count, sizeof *prefix, compare_with_prefix);
    if (!prefix) return;
    if (t->batched && t->batch_prefix != prefix) send_invalidation(t);
    t->batch_prefix = prefix;
    if (!c->user_id || user_may_read(c->user, c->db, key)) (void)batch_add(t, key, writer);
}

void tracking_invalidate(struct node *n, struct bytes keys)
{
    struct tracking *all = n->frontend.tracking;
    struct reader r = reader_of(keys);
    while (all->trackers.count && reader_remaining(&r) && !r.bad) {
        uint64_t writer = reader_u64(&r);
        if (writer == INVALIDATE_ALL) return invalidate_all(n);
        struct bytes key = reader_blob(&r);
        uint64_t hash = hash64(key, n->pubsub.bus->seed);
        struct tracked *k = map_get(&all->keys, hash);
        all->written_at[hash % TRACKING_RECENT_WRITES] = n->now;
        if (k) invalidate_key(n, k, writer);
    }
    /* One client at a time, so that only one batch exists. */
    LIST_FOR_EACH (struct tracker, t, &all->broadcast, link) {
        for (r = reader_of(keys); reader_remaining(&r) && !r.bad;) {
            uint64_t writer = reader_u64(&r);
            broadcast(t, reader_blob(&r), writer);
        }
        if (t->batched) send_invalidation(t);
    }
}

static bool is_too_large(const struct node *n)
{
    uint64_t bytes = n->frontend.tracking->bytes, budget = n->config.budget_bytes;
    return bytes > BYTES_MAX || (budget && bytes > budget / BUDGET_DIVISOR);
}

static bool is_over_limit(const struct node *n)
{
    const struct tracking *all = n->frontend.tracking;
    uint64_t keys_max = (uint64_t)setting_number(n, SETTING_TRACKED_KEYS_MAX);
    if (!all->trackers.count) return all->keys.count;
    return is_too_large(n) || (keys_max && all->keys.count > keys_max);
}

void tracking_end_iteration(struct node *n, bool complete)
{
    struct tracking *all = n->frontend.tracking;
    complete &= node_due(n, all->lossy_until);
    if (complete == all->degraded || (!complete && node_due(n, all->flush_at))) {
        all->degraded = !complete;
        all->flush_at = n->now + FLUSH_INTERVAL_NS;
        invalidate_all(n);
    }
    for (int i = 0; is_over_limit(n) && (i < EVICT_MAX || is_too_large(n) || n->lifecycle.dead);
         i++)
        invalidate_key(n, LIST_OF(all->oldest.next, struct tracked, link), 0);
    if (!all->keys.count) map_deinit(&all->keys);
}

/* ---- recording reads ---- */

/* `end` is the sequence number that follows the read's reply. */
static void track_key(const struct client *c, struct bytes key, uint64_t end)
{
    struct tracking *all = c->node->frontend.tracking;
    uint64_t hash = hash64(key, c->node->pubsub.bus->seed);
    struct tracked *k = map_get(&all->keys, hash);
    if (!k) {
        k = mem_zalloc(sizeof *k + key.size);
        if ((k->size = key.size)) memcpy(k->key, key.data, key.size);
        list_push(&all->oldest, &k->link);
        map_put(&all->keys, hash, k);
        all->bytes += sizeof *k + key.size;
    }
    struct key_reader *reader = (void *)k->readers.data, added = {c->id, {end, end}};
    size_t count = k->readers.size / sizeof *reader;
    for (size_t i = 0; i < count; i++) {
        if (reader[i].client_id != c->id) continue;
        if (reader[i].reads.last_end < end) reader[i].reads.last_end = end;
        return;
    }
    for (size_t i = 0; count > 2 * all->trackers.count && i < count; i++)
        if (!map_get(&all->trackers, reader[i].client_id)) return (void)(reader[i] = added);
    all->bytes -= k->readers.capacity;
    buf_append(&k->readers, &added, sizeof added);
    all->bytes += k->readers.capacity;
    all->items++;
}

static void track_declared_key(void *ctx, struct bytes key)
{
    const struct client *c = ctx;
    track_key(c, key, c->tracker->reads_until);
}

void tracking_on_command(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct tracker *t = c->tracker;
    if (!cmd->fn || !(cmd->flags & (CMD_READONLY | CMD_SCRIPT))) return;
    t->reads_until = c->replies.seq + c->replies.count + 1;
    if (t->bcast || t->optin != t->caching) return;
    if (cmd->flags & CMD_SCRIPT)
        t->scripts_until = c->session ? UINT64_MAX : t->reads_until;
    else if (cmd->first)
        (void)command_keys(cmd, a, track_declared_key, c);
}

static void track_script_read(void *ctx, struct bytes key)
{
    const struct request *r = ctx;
    uint64_t at = r->node->frontend.tracking
                      ->written_at[hash64(key, r->node->pubsub.bus->seed) % TRACKING_RECENT_WRITES];
    at >= r->arrived_at ? (void)batch_add(r->client->tracker, key, 0)
                        : track_key(r->client, key, r->seq + 1);
}

/* As in Redis, if a script reads any key, its declared keys are tracked too. */
void tracking_on_reply(struct request *r)
{
    struct tracker *t = r->client->tracker;
    struct reader all = reader_of(buf_bytes(&r->messages));
    bool reads = false, incomplete = false;
    struct reads script = {r->seq + 1, r->seq + 1};
    if (r->seq >= t->scripts_until) return;
    if (r->messages.size >= MESSAGE_READS_BYTES_MAX) return invalidate_reads(t, script);
    for (struct message read; message_next(&all, &read);) {
        if (read.kind != MESSAGE_KEY_READ) continue;
        incomplete |= read.payload.size > 0;
        if (!incomplete) {
            track_script_read(r, read.channel);
            reads = true;
        }
    }
    if (reads && !t->batched && r->command->flags & CMD_SCRIPT)
        (void)command_keys(r->command, &r->args, track_script_read, r);
    if (t->batched) invalidate_reads(t, script);
    if (incomplete) invalidate_reads(t, script); /* without keys, it invalidates the whole cache */
}

/* No prefix of a client starts with another, so compare_with_prefix orders them too. */
static void sort_prefixes(struct tracker *t)
{
    uint32_t capacity = 0;
    for (struct reader r = reader_of(buf_bytes(&t->prefixes)); reader_remaining(&r);) {
        ARRAY_RESERVE(t->sorted, capacity, t->prefix_count + 1);
        t->sorted[t->prefix_count++] = reader_blob(&r);
    }
    if (t->sorted) qsort(t->sorted, t->prefix_count, sizeof *t->sorted, compare_with_prefix);
}

void tracking_begin(struct client *c, const struct tracker *options)
{
    struct tracking *all = c->node->frontend.tracking;
    struct tracker *t = mem_dup(options, sizeof *t);
    t->client = c;
    if (c->tracker) {
        t->seq = c->tracker->seq;
        t->scripts_until = c->tracker->scripts_until;
        t->reads_until = c->tracker->reads_until;
        t->held = c->tracker->held;
        t->held_bytes = c->tracker->held_bytes;
        c->tracker->held = (struct map){0};
    }
    tracking_end(c);
    c->tracker = t;
    t->bcast ? list_push(&all->broadcast, &t->link) : list_init(&t->link);
    map_put(&all->trackers, c->id, t);
    sort_prefixes(t);
    all->prefixes += t->prefix_count;
    c->node->invalidation.enabled = true;
}

void tracking_end(struct client *c)
{
    struct tracking *all = c->node->frontend.tracking;
    struct tracker *t = c->tracker;
    if (!t) return;
    (void)map_remove(&all->trackers, c->id);
    if (!all->trackers.count) map_deinit(&all->trackers);
    all->prefixes -= t->prefix_count;
    list_remove(&t->link);
    void *held;
    for (size_t at = 0; map_next(&t->held, &at, &(uint64_t){0}, &held); mem_free(held))
        buf_deinit(held);
    map_deinit(&t->held);
    buf_deinit(&t->prefixes);
    mem_free(t->sorted);
    mem_free(t);
    c->tracker = NULL;
}
