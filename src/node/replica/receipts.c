#include "node/replica/receipts.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/memory_budget.h"
#include "node/replica/attachments.h"
#include "shard/entry.h"

#include <endian.h>

#define RUN_ATTEMPT_AT 10 /* offsets in a run */
#define RUN_SIZE_AT    18
#define RUN_HEAD       22

/* An entry has its receipts inline up to this size, plus half the size of its effects. */
#define INLINE_BYTES 96

#define PAGE_BYTES            (1u << 20)   /* of an answer */
#define KEEP_NS               (30000 * MS) /* three times the deadline of a request */
#define TRIM_INTERVAL         (500 * MS)
#define BUDGET_DIVISOR        16
#define BYTES_MAX             (128u << 20)
#define SMALL_REPLY_BYTES_MAX 512
/* Receipts that may still be needed can use this many shares while the memory budget allows it. */
#define SHARES_MAX        4
#define RELEASE_BYTES_MAX (2u << 20) /* a release parses about this much */

struct kept_run {
    struct list link;
    uint64_t position, attempt_max;
    size_t size; /* 0: this node has missed the attachment */
    uint8_t receipts[];
};

/* The receipts of one process in one group. */
struct origin_receipts {
    struct list link;
    struct receipt_origin origin;
    struct list runs; /* oldest first */
    size_t bytes;
    uint64_t dropped;            /* as in struct receipt_answer */
    uint64_t position, added_at; /* of the newest run, even if that has been dropped */
};

struct group_receipts {
    struct list link;
    uint32_t group;
    struct group *replica; /* the struct may have passed to another group */
    struct receipt_range range;
    uint64_t used_at; /* when this node last had a replica of the group */
    struct list origins;
};

struct receipt_store {
    struct map by_group;
    struct list groups;
    size_t bytes, bytes_max;
    uint64_t trim_at;
    /* By the origin's position: its kept bytes, and an upper bound on the bytes that this node has
     * logged for it as a leader and that it may still need. */
    size_t kept[NODE_POSITIONS + 1], owed[NODE_POSITIONS + 1];
    size_t owed_total, window_bytes;
};

static size_t share_bytes(const struct node *n)
{
    size_t share = n->config.budget_bytes / BUDGET_DIVISOR, most = n->replicas.receipts->bytes_max;
    return share && share < most ? share : most;
}

static void account(struct receipt_store *s, struct origin_receipts *o, size_t before, size_t after)
{
    o->bytes += after - before;
    s->bytes += after - before;
    s->kept[node_position(o->origin.node)] += after - before;
}

static void set_owed(struct receipt_store *s, uint16_t node, size_t bytes)
{
    s->owed_total += bytes - s->owed[node_position(node)];
    s->owed[node_position(node)] = bytes;
}

/* ---- the open batch ---- */

static struct receipt_origin read_origin(struct reader *r)
{
    struct receipt_origin origin = {.node = reader_u16(r)};
    origin.boot = reader_u64(r);
    return origin;
}

void receipts_log(struct group *g, struct receipt_origin origin, struct bytes earlier,
                  const struct wire_reply *last)
{
    struct buf *out = &g->shard->receipts;
    struct open_run *run = &g->leadership.receipt_run;
    struct receipt_store *s = g->node->replicas.receipts;
    size_t before = out->size;
    ASSERT(g->leading && g->shard->batch.size);
    if (!out->size || run->boot != origin.boot) {
        *run = (struct open_run){out->size, origin.boot};
        buf_u16(out, origin.node);
        buf_u64(out, origin.boot);
        buf_u64(out, 0);
        buf_u32(out, 0);
    }
    buf_append_bytes(out, earlier);
    wire_put_reply(out, last);
    if (last->id > run->attempt_max) run->attempt_max = last->id;
    uint64_t attempt_max = htole64(run->attempt_max);
    uint32_t size = htole32((uint32_t)(out->size - run->at - RUN_HEAD));
    memcpy(out->data + run->at + RUN_ATTEMPT_AT, &attempt_max, sizeof attempt_max);
    memcpy(out->data + run->at + RUN_SIZE_AT, &size, sizeof size);
    set_owed(s, origin.node, s->owed[node_position(origin.node)] + out->size - before);
}

struct bytes receipts_end_batch(struct group *g)
{
    struct shard *s = g->shard;
    struct bytes runs = buf_bytes(&s->receipts);
    size_t effects = s->batch.size < s->batch_max ? s->batch.size : s->batch_max;
    if (runs.size <= INLINE_BYTES + effects / 2) {
        entry_value_put_receipts(&s->batch, runs);
        return (struct bytes){0};
    }
    SCOPED_BUF heads = {0};
    for (struct reader r = reader_of(runs); reader_remaining(&r);) {
        buf_append_bytes(&heads, reader_take(&r, RUN_SIZE_AT));
        buf_u32(&heads, 0);
        (void)reader_take(&r, reader_u32(&r));
    }
    entry_value_put_receipts(&s->batch, buf_bytes(&heads));
    return runs;
}

static bool has_attachment(const struct entry_value *value)
{
    struct reader r = reader_of(value->receipts);
    if (value->receipts.size < RUN_HEAD) return false;
    (void)reader_take(&r, RUN_SIZE_AT);
    return !reader_u32(&r);
}

void receipts_on_restored(const struct group *g, const struct paxos_entry *e)
{
    struct entry_value value;
    if (e->kind != PAXOS_DATA || paxos_ballot_replica(e->origin) != g->replica) return;
    if (entry_value_decode(shared_buf_bytes(e->value), &value) && has_attachment(&value))
        attachments_note_lost(g, e);
}

/* ---- dropping ---- */

static struct kept_run *oldest_run(const struct origin_receipts *o)
{
    return LIST_OF(o->runs.next, struct kept_run, link);
}

static void free_run(struct receipt_store *s, struct origin_receipts *o, struct kept_run *run)
{
    account(s, o, sizeof *run + run->size, 0);
    list_remove(&run->link);
    mem_free(run);
}

static void drop_oldest(struct receipt_store *s, struct origin_receipts *o)
{
    struct kept_run *run = oldest_run(o);
    if (run->attempt_max > o->dropped) o->dropped = run->attempt_max;
    free_run(s, o, run);
}

static void drop_origin(struct receipt_store *s, struct group_receipts *k,
                        struct origin_receipts *o)
{
    while (o->bytes) drop_oldest(s, o);
    if (o->position > k->range.from) k->range.from = o->position;
    list_remove(&o->link);
    mem_free(o);
}

static void drop_group(struct receipt_store *s, struct group_receipts *k)
{
    LIST_FOR_EACH_SAFE (struct origin_receipts, o, &k->origins, link) drop_origin(s, k, o);
    (void)map_remove(&s->by_group, k->group);
    list_remove(&k->link);
    mem_free(k);
}

/* Replaces the run's large replies with receipts that only prove the execution. Returns the memory
 * that the run then uses, in bytes. The run may move. */
static size_t omit_large_replies(struct receipt_store *s, struct origin_receipts *o,
                                 struct kept_run *run)
{
    SCOPED_BUF rest = {0};
    for (struct reader in = reader_of(bytes_of(run->receipts, run->size)); reader_remaining(&in);) {
        struct wire_reply w;
        if (!wire_get_reply(&in, &w)) return sizeof *run + run->size;
        if (w.reply.size + w.messages.size > SMALL_REPLY_BYTES_MAX)
            w = (struct wire_reply){.id = w.id, .status = WIRE_UNKNOWN};
        wire_put_reply(&rest, &w);
    }
    if (rest.size >= run->size) return sizeof *run + run->size;
    struct kept_run *smaller = mem_alloc(sizeof *run + rest.size);
    *smaller = (struct kept_run){
        .position = run->position, .attempt_max = run->attempt_max, .size = rest.size};
    memcpy(smaller->receipts, rest.data, rest.size);
    account(s, o, run->size, rest.size);
    list_push(&run->link, &smaller->link); /* before the run */
    list_remove(&run->link);
    mem_free(run);
    return sizeof *smaller + smaller->size;
}

/* An origin that has lost its leader adds no receipts, so the busy ones lose theirs first. Old
 * large replies go before whole runs, because a dropped run leaves all earlier attempts in doubt,
 * including those of other clients. */
static void shrink_largest(struct receipt_store *s)
{
    struct origin_receipts *largest = NULL;
    LIST_FOR_EACH (struct group_receipts, k, &s->groups, link)
        LIST_FOR_EACH (struct origin_receipts, o, &k->origins, link)
            if (!largest || o->bytes > largest->bytes) largest = o;
    ASSERT(largest && largest->bytes);
    size_t target = largest->bytes / 4 * 3, passed = 0;
    LIST_FOR_EACH_SAFE (struct kept_run, run, &largest->runs, link) {
        if (largest->bytes <= target || passed > target / 2) break;
        passed += omit_large_replies(s, largest, run);
    }
    while (largest->bytes > target) drop_oldest(s, largest);
}

/* Returns the attempt up to which the process is known to need no receipt. */
static uint64_t settled_attempt(const struct node *n, struct receipt_origin origin)
{
    const struct peer *p = node_peer(n, origin.node);
    if (origin.boot == n->identity.history.id[0]) return n->router.settled_attempt;
    return p && p->boot == origin.boot ? p->report.settled_attempt : 0;
}

/* ---- back pressure ---- */

/* A leader owes at most two windows: one in all, and a fair part of one to each node. A replica
 * therefore needs one share for all the leaders of its groups. */
static size_t window_bytes(const struct node *n)
{
    uint32_t leaders = n->nodes.peer_count + 1u;
    if (n->group_count && n->group_count < leaders) leaders = n->group_count;
    return share_bytes(n) / 2 / leaders;
}

/* Lowers the bytes that are owed to each node to what is kept or not yet applied, and wakes the
 * writes that may have waited for that. */
static void recount_owed(struct node *n)
{
    struct receipt_store *s = n->replicas.receipts;
    size_t kept[NODE_POSITIONS + 1] = {0}, unapplied = 0;
    bool was_full = s->owed_total > s->window_bytes;
    s->window_bytes = window_bytes(n);
    LIST_FOR_EACH (const struct group_receipts, k, &s->groups, link) {
        struct group *g = k->replica;
        if (g->id != k->group || !g->leading) continue;
        unapplied += g->shard->receipts.size + attachments_bytes_of(g);
        if (was_full) group_signal(g, WAIT_APPLY);
        LIST_FOR_EACH (const struct origin_receipts, o, &k->origins, link)
            kept[node_position(o->origin.node)] += o->bytes;
    }
    for (uint16_t at = 1; at <= NODE_POSITIONS; at++)
        if (kept[at] + unapplied < s->owed[at]) set_owed(s, at, kept[at] + unapplied);
}

static bool exceeds_fair_part(const struct node *n, uint16_t origin, size_t of_bytes)
{
    const struct receipt_store *s = n->replicas.receipts;
    return s->owed_total > of_bytes &&
           s->owed[node_position(origin)] * n->nodes.peer_count > of_bytes;
}

bool receipts_must_wait(const struct node *n, uint16_t origin)
{
    return exceeds_fair_part(n, origin, n->replicas.receipts->window_bytes);
}

struct node_set receipts_to_release(const struct node *n)
{
    const struct receipt_store *s = n->replicas.receipts;
    struct node_set origins = {0};
    size_t kept_max = share_bytes(n) / 4 / (n->nodes.peer_count + 1u);
    if (kept_max > RELEASE_BYTES_MAX) kept_max = RELEASE_BYTES_MAX;
    if (s->bytes <= kept_max && s->owed_total <= s->window_bytes / 2) return origins;
    for (uint16_t at = 1; at <= NODE_POSITIONS; at++)
        if (s->kept[at] > kept_max || exceeds_fair_part(n, at, s->window_bytes / 2))
            node_set_add(&origins, at);
    return origins;
}

static bool is_needed(const struct kept_run *run, const struct open_attempts *open)
{
    if (run->attempt_max > open->last) return true;
    if (!open->count || run->attempt_max < open->attempt[0]) return false;
    struct wire_reply w;
    for (struct reader in = reader_of(bytes_of(run->receipts, run->size)); reader_remaining(&in);)
        if (!wire_get_reply(&in, &w) || receipt_is_needed(open, w.id)) return true;
    return !run->size; /* the attempts of a missing attachment are unknown */
}

void receipts_release(struct node *n, struct receipt_origin origin,
                      const struct open_attempts *open)
{
    struct receipt_store *s = n->replicas.receipts;
    LIST_FOR_EACH (struct group_receipts, k, &s->groups, link)
        LIST_FOR_EACH (struct origin_receipts, o, &k->origins, link) {
            if (o->origin.node != origin.node) continue;
            /* The node's earlier processes have ended. */
            while (o->origin.boot != origin.boot && o->bytes) drop_oldest(s, o);
            LIST_FOR_EACH_SAFE (struct kept_run, run, &o->runs, link)
                if (!is_needed(run, open)) free_run(s, o, run);
        }
    recount_owed(n);
}

void receipts_tick(struct node *n)
{
    struct receipt_store *s = n->replicas.receipts;
    if (n->now < s->trim_at) return;
    s->trim_at = n->now + TRIM_INTERVAL;
    attachments_expire(n, n->now > KEEP_NS ? n->now - KEEP_NS : 0);
    LIST_FOR_EACH_SAFE (struct group_receipts, k, &s->groups, link) {
        LIST_FOR_EACH_SAFE (struct origin_receipts, o, &k->origins, link) {
            uint64_t settled = settled_attempt(n, o->origin);
            while (o->bytes && oldest_run(o)->attempt_max <= settled) drop_oldest(s, o);
            if (n->now > o->added_at + KEEP_NS) drop_origin(s, k, o);
        }
        if (k->replica->id == k->group && k->replica->px) k->used_at = n->now;
        if (n->now > k->used_at + KEEP_NS) drop_group(s, k);
    }
    recount_owed(n);
}

/* ---- keeping ---- */

static struct group_receipts *receipts_of_group(struct group *g)
{
    struct receipt_store *s = g->node->replicas.receipts;
    struct group_receipts *k = map_get(&s->by_group, g->id);
    if (!k) {
        k = mem_zalloc(sizeof *k);
        k->group = g->id;
        list_init(&k->origins);
        list_push(&s->groups, &k->link);
        map_put(&s->by_group, g->id, k);
    }
    k->replica = g;
    k->used_at = g->node->now;
    return k;
}

static struct origin_receipts *find_origin(const struct group_receipts *k, uint64_t boot)
{
    LIST_FOR_EACH (struct origin_receipts, o, &k->origins, link)
        if (o->origin.boot == boot) return o;
    return NULL;
}

static void keep_run(struct node *n, struct group_receipts *k, struct reader *r)
{
    struct receipt_origin origin = read_origin(r);
    uint64_t attempt_max = reader_u64(r);
    struct bytes receipts = reader_take(r, reader_u32(r));
    if (r->bad) return;
    struct origin_receipts *o = find_origin(k, origin.boot);
    if (!o) {
        o = mem_zalloc(sizeof *o);
        o->origin = origin;
        list_init(&o->runs);
        list_push(&k->origins, &o->link);
    }
    struct kept_run *run = mem_alloc(sizeof *run + receipts.size);
    run->position = o->position = k->range.through;
    run->attempt_max = attempt_max;
    run->size = receipts.size;
    if (receipts.size) memcpy(run->receipts, receipts.data, receipts.size);
    list_push(&o->runs, &run->link);
    o->added_at = n->now;
    account(n->replicas.receipts, o, 0, sizeof *run + run->size);
}

void receipts_on_applied(struct group *g, const struct paxos_entry *e, bool valid)
{
    struct node *n = g->node;
    struct receipt_store *s = n->replicas.receipts;
    struct group_receipts *k = receipts_of_group(g);
    struct entry_value value;
    if (e->position <= k->range.through) { /* a new replica starts behind a former one */
        drop_group(s, k);
        k = receipts_of_group(g);
    }
    receipt_range_add(&k->range, e->position, e->origin);
    group_note_ballot(g, e->origin, e->position);
    if (!valid || e->kind != PAXOS_DATA || !entry_value_decode(shared_buf_bytes(e->value), &value))
        return;
    struct bytes attached = attachments_of_entry(g, e);
    struct reader r = reader_of(attached.size ? attached : value.receipts);
    while (reader_remaining(&r) && !r.bad) keep_run(n, k, &r);
    if (r.bad) k->range.from = e->position;
    size_t most = share_bytes(n);
    if (s->bytes > most && budget_has(n, 0)) most *= SHARES_MAX;
    while (s->bytes > most) shrink_largest(s);
}

void receipts_on_merged(struct group *g)
{
    if (!g->shard) return;
    receipt_range_add(&receipts_of_group(g)->range, g->shard->applied + 1, UINT64_MAX);
}

struct receipt_answer receipts_find(const struct node *n, const struct receipt_query *q,
                                    struct buf *out)
{
    const struct group_receipts *k = map_get(&n->replicas.receipts->by_group, q->group);
    if (!k) return (struct receipt_answer){.end = RECEIPT_NO_END};
    const struct origin_receipts *o = find_origin(k, q->boot);
    struct receipt_answer a = {k->range.from > q->floor ? k->range.from : q->floor,
                               k->range.through, o ? o->dropped : 0,
                               receipt_range_end(&k->range, q->ballot)};
    if (!o) return a;
    LIST_FOR_EACH (const struct kept_run, run, &o->runs, link) {
        if (run->position > a.through) break;
        if (run->position <= q->floor || run->attempt_max < q->first) continue;
        if (!run->size) {
            receipt_answer_exclude(&a, run->position);
            continue;
        }
        buf_varint(out, run->position);
        buf_blob(out, bytes_of(run->receipts, run->size));
        if (out->size >= PAGE_BYTES) a.through = run->position;
    }
    return a;
}

size_t receipts_bytes(const struct node *n)
{
    return n->replicas.receipts->bytes + attachments_bytes(n);
}

void receipts_set_limit(struct node *n, size_t bytes_max)
{
    n->replicas.receipts->bytes_max = bytes_max;
    n->replicas.receipts->window_bytes = window_bytes(n);
}

void receipts_init(struct node *n)
{
    n->replicas.receipts = mem_zalloc(sizeof *n->replicas.receipts);
    list_init(&n->replicas.receipts->groups);
    receipts_set_limit(n, BYTES_MAX);
    attachments_init(n);
}

void receipts_free(struct node *n)
{
    struct receipt_store *s = n->replicas.receipts;
    LIST_FOR_EACH_SAFE (struct group_receipts, k, &s->groups, link) drop_group(s, k);
    map_deinit(&s->by_group);
    mem_free(s);
    attachments_free(n);
}
