#include "sim/workloads/queue.h"

#include "base/array.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define QUEUES_MAX 3
/* above this certain backlog, the producer pushes only one item per second */
#define BACKLOG_MAX 50
#define PRODUCER    0 /* index of the producing client */

enum item_flags { ITEM_PUSHED = 1, ITEM_POPPED = 2 };

/* A pop with a token is repeated until it has a reply, so it may lose no item. */
struct pop {
    const char *word[10]; /* ends with NULL */
    char token[24];       /* empty if it has none, or has its reply */
};

struct queues {
    struct client_pool pool;
    char key[QUEUES_MAX][SIM_KEY_MAX];
    uint32_t keys;
    struct buf items; /* one byte of enum item_flags per item */
    uint64_t pushed_at;
    struct pop pop[POOL_CLIENTS_MAX];
    uint32_t popped, tokens;
    uint32_t unresolved_pops; /* number of pops with an unknown outcome */
    bool progress_required[POOL_CLIENTS_MAX];
    /* The client must get an item, and a pop has timed out since. Each new pop would join the end
     * of the line, so G20 favours it only if it now waits without a timeout. */
    bool keeps_waiting[POOL_CLIENTS_MAX];
    bool push_unresolved; /* the push of the last item has not been acknowledged yet */
    bool quiet, empty;
    /* The client's pop covers all queues and was sent after the last push, so a nil reply proves
     * that the queues are empty. */
    bool proves_empty[POOL_CLIENTS_MAX];
};

static uint64_t draw(struct queues *q, uint64_t min, uint64_t max)
{
    return client_pool_draw(&q->pool, min, max);
}

/* ---- requests ---- */

static bool put_push(struct queues *q, struct sim_client *c)
{
    char token[40], number[24];
    if (!q->push_unresolved) {
        uint64_t now = world_now(q->pool.s->w);
        bool backlogged = q->items.size > q->popped + q->unresolved_pops + BACKLOG_MAX;
        /* Pushing only slows down, because consumers may be waiting on another, empty queue. */
        if (q->quiet || (backlogged && now < q->pushed_at + SECOND)) return false;
        q->pushed_at = now;
        buf_u8(&q->items, 0);
        q->push_unresolved = true;
    }
    snprintf(number, sizeof number, "%zu", q->items.size - 1);
    snprintf(token, sizeof token, "give:%s", number);
    sim_client_begin(c, "a push");
    sim_client_put_head(c, 5);
    sim_client_put_arg(c, "IDEMPOTENT");
    sim_client_put_arg(c, token);
    sim_client_put_arg(c, "LPUSH");
    sim_client_put_arg(c, q->key[(q->items.size - 1) % q->keys]);
    sim_client_put_arg(c, number);
    sim_client_put_end(c);
    return true;
}

static void draw_pop(struct queues *q, struct pop *p, bool keeps_waiting)
{
    static const char *const seconds[] = {"0.01", "0.2", "1", "0"};
    uint32_t keys = q->quiet ? q->keys : (uint32_t)draw(q, 1, q->keys);
    bool has_token = !q->quiet && !keeps_waiting && draw(q, 0, 2) == 0, many = draw(q, 0, 3) == 0;
    /* A pop with a token must end, even after the last push. */
    const char *timeout = seconds[q->quiet ? 0 : keeps_waiting ? 3 : draw(q, 0, has_token ? 2 : 3)];
    const char **w = p->word;
    *p = (struct pop){0};
    if (has_token) {
        snprintf(p->token, sizeof p->token, "take:%u", q->tokens++);
        *w++ = "IDEMPOTENT";
        *w++ = p->token;
    }
    if (!q->quiet && draw(q, 0, 4) == 0) { /* BLMOVE is usually a cross-group transaction. */
        const char *const words[] = {"BLMOVE", q->key[keys - 1], "taken", "RIGHT", "LEFT", timeout};
        memcpy(w, words, sizeof words);
        return;
    }
    *w++ = many ? "BLMPOP" : draw(q, 0, 1) ? "BLPOP" : "BRPOP";
    if (many) {
        *w++ = timeout;
        *w++ = keys == 1 ? "1" : keys == 2 ? "2" : "3";
    }
    for (uint32_t i = 0; i < keys; i++) *w++ = q->key[i];
    *w = many ? "LEFT" : timeout;
}

static bool put_pop(struct queues *q, struct sim_client *c)
{
    struct pop *p = &q->pop[c->id];
    bool repeats = p->token[0];
    if (q->empty && !repeats) return false;
    if (!repeats) draw_pop(q, p, q->keeps_waiting[c->id]);
    q->proves_empty[c->id] = q->quiet && !q->push_unresolved && !repeats;
    sim_client_begin(c, "a blocking pop");
    sim_client_put_words(c, p->word);
    return true;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    return c->id == PRODUCER ? put_push(ctx, c) : put_pop(ctx, c);
}

/* ---- replies ---- */

/* Extracts the item number from a reply of the form item, [key, item] or [key, [item]]. */
static bool parse_item(struct bytes raw, int64_t *item_number)
{
    struct bytes item[2], one;
    if (reply_is_text(reply_parse(raw))) return bytes_to_i64(reply_parse(raw).bytes, item_number);
    if (!reply_items(raw, item, 2)) return false;
    if (reply_parse(item[1]).type == REPLY_TYPE_ARRAY) {
        if (!reply_items(item[1], &one, 1)) return false;
        item[1] = one;
    }
    return bytes_to_i64(reply_parse(item[1]).bytes, item_number);
}

static void on_popped(struct queues *q, struct sim_client *c, struct bytes raw)
{
    int64_t item_number;
    if (reply_parse(raw).type == REPLY_TYPE_NIL) {
        q->empty |= q->proves_empty[c->id];
        q->keeps_waiting[c->id] = q->progress_required[c->id];
    } else if (!parse_item(raw, &item_number) || item_number < 0 ||
               (size_t)item_number >= q->items.size) {
        sim_client_fail_protocol(c, raw);
    } else if (q->items.data[item_number] & ITEM_POPPED) {
        sim_fail(q->pool.s, SIM_ATOMICITY,
                 "queue client %u received item %lld, which was already delivered", c->id,
                 (long long)item_number);
    } else {
        q->items.data[item_number] |= ITEM_POPPED;
        q->popped++;
        q->progress_required[c->id] = q->keeps_waiting[c->id] = false;
        SIM_COUNT(q->pool.s, queue_popped);
    }
}

/* Checks that a blocked client did not receive an error that a failover would cause. */
static void on_rejected(struct queues *q, const struct sim_client *c)
{
    static const char *const words[] = {"TRYAGAIN", "TXNABORT", "TXNLOST", "UNKNOWN"};
    for (size_t i = 0; i < COUNT_OF(words); i++)
        if (strncmp(c->last_error, words[i], strlen(words[i])) == 0)
            sim_fail(q->pool.s, SIM_ATOMICITY,
                     "queue client %u received the error '%s' from a blocking pop", c->id,
                     c->last_error);
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct queues *q = ctx;
    if (c->id == PRODUCER) {
        if (how != SEEN_DONE) return; /* the producer retries with the same token */
        q->items.data[q->items.size - 1] |= ITEM_PUSHED;
        q->push_unresolved = false;
        SIM_COUNT(q->pool.s, queue_pushed);
    } else if (how == SEEN_DONE) {
        q->pop[c->id].token[0] = 0;
        on_popped(q, c, raw);
    } else if (q->pop[c->id].token[0]) {
        if (!bytes_starts_with(bytes_str(c->last_error), "APPLIED")) return; /* it is repeated */
        q->pop[c->id].token[0] = 0; /* an erasure has dropped the reply */
        q->unresolved_pops++;
    } else if (how == SEEN_UNKNOWN) {
        q->unresolved_pops++;
        SIM_COUNT(q->pool.s, queue_unknown);
    } else {
        on_rejected(q, c);
    }
}

void queues_check_losses(struct queues *q)
{
    uint32_t lost = 0;
    for (size_t i = 0; q && i < q->items.size; i++) lost += q->items.data[i] == ITEM_PUSHED;
    if (q) q->pool.s->result->cover.queue_lost += lost;
    if (q && lost > q->unresolved_pops)
        sim_fail(q->pool.s, SIM_ATOMICITY,
                 "of %zu queue items, %u were lost, but only %u pops had an unknown outcome",
                 q->items.size, lost, q->unresolved_pops);
}

/* ---- setup and progress ---- */

static const struct client_ops ops_table = {"queue client", 'Q', next_request, on_result,
                                            .any_database = true};

struct queues *queues_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x7175657565));
    if (prng_below(&random, 3)) return NULL;
    struct queues *q = mem_zalloc(sizeof *q);
    q->pool = (struct client_pool){.ops = &ops_table, .ctx = q, .random = random};
    q->pool.count = (uint32_t)draw(q, 3, POOL_CLIENTS_MAX);
    q->keys = (uint32_t)draw(q, 1, QUEUES_MAX);
    for (uint32_t i = 0; i < q->keys; i++) sim_key_in_range(q->key[i], "queue", i, q->keys);
    client_pool_start(&q->pool, s);
    SIM_COUNT(s, queue_runs);
    return q;
}

void queues_free(struct queues *q)
{
    if (!q) return;
    client_pool_deinit(&q->pool);
    buf_deinit(&q->items);
    mem_free(q);
}

void queues_require_progress(struct queues *q)
{
    if (!q) return;
    for (uint32_t i = PRODUCER + 1; i < q->pool.count; i++) q->progress_required[i] = true;
    client_pool_extend_timeout(&q->pool);
}

void queues_stop_requests(struct queues *q)
{
    if (q) q->quiet = true;
}

bool queues_made_progress(const struct queues *q, char *missing, size_t size)
{
    for (uint32_t i = PRODUCER; q && i < q->pool.count; i++) {
        bool is_drained = q->empty && !q->pop[i].token[0];
        if (!q->progress_required[i] && (!q->quiet || is_drained)) continue;
        snprintf(missing, size,
                 "queue client %u received no item, or the queues were not drained: %s", i,
                 q->pool.client[i].last_error);
        return false;
    }
    return true;
}
