/* The coordinator's queue for contended keys. txn_queue.h states its purpose and invariants. */
#include "node/coordinator/batch/txn_queue.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/core/rtt.h"
#include "shard/key_layout.h"

#define KEYS_MAX               1024u /* per transaction; further keys bypass the queue */
#define DEFERRALS_MAX          3u    /* restarts of one request for undeclared keys */
#define OFFERS_MAX             1024u /* waiters that a batch examines for one member */
#define SMOOTHING              32    /* samples in the moving average of service_ns */
#define OUTLIER_FACTOR         4u
#define RUN_TIME_MIN           (50 * MS) /* a transaction starts only with this much time left */
#define RUN_TIME_MAX           (3000 * MS)
#define RUN_TIME_SERVICE_TIMES 8u         /* service times that are added to RUN_TIME_MIN */
#define READER_WAIT            (20 * MS)  /* for one owner; see reader_may_leave */
#define BLOCKED_AFTER          (250 * MS) /* time spent waiting for a lock */
#define PASS_ON_AFTER          (1000 * MS) /* without progress: a key that may be free changes owner */
#define STALLED_AFTER          (3000 * MS) /* without progress: the cause is a lock, not the load */
/* A rejection is sent no sooner than this fraction of the longest wait after the request arrived.
 * Clients that retry at once would otherwise spend the node's CPU on rejections. */
#define REFUSAL_DELAY_DIVISOR 3u

struct queue_key {
    uint64_t hash; /* keys with equal hashes share a FIFO, which is harmless */
    uint16_t slot;
    bool writes;
};

/* The FIFO of one key. It exists while the key has an owner. */
struct key_queue {
    struct queue_entry *owner;
    struct list waiting;  /* in order of arrival */
    uint32_t writers;     /* number of writers in `waiting` */
    bool blocked;         /* a running transaction has waited BLOCKED_AFTER for the key's group */
    bool passed_on;       /* suspect_key has passed the key on since progress_at */
    uint64_t progress_at; /* when an owner last finished in time */
    uint64_t service_ns;  /* how long an owner keeps the key, on average */
    uint64_t request_ns;  /* the same for each request, because an owner may execute a batch */
    uint64_t last_ns;     /* how long the last owner kept the key */
};

enum entry_state { ENTRY_WAITING, ENTRY_READY, ENTRY_RUNNING, ENTRY_REFUSED, ENTRY_SUSPENDED };

/* A request's entry in the queue. It passes from attempt to attempt until one needs no more
 * locks. */
struct queue_entry {
    struct transaction *t;
    uint8_t state;
    uint8_t deferrals;
    uint32_t requests; /* that its transaction serves; more than 1 for a batch */
    bool reentered;    /* an earlier attempt left the queue and failed to commit; it goes first */
    uint64_t arrival;  /* sequence number of its first wait; 0: it never waited */
    uint64_t started_at;
    uint64_t check_at;       /* RUNNING: when txn_queue_check_blocked next checks it */
    struct key_queue *queue; /* WAITING: the FIFO that it is in */
    bool writes;             /* WAITING: whether it writes that FIFO's key */
    struct list link;
    struct queue_key *key;
    uint32_t keys, key_capacity;
};

/* ---- keys ---- */

static struct txn_queue *queues_of(const struct queue_entry *e)
{
    return &e->t->node->coordinator.txn_queue;
}

static struct key_queue *queue_of(const struct queue_entry *e, const struct queue_key *k)
{
    return map_get(&queues_of(e)->keys, k->hash);
}

/* The hash includes the slot, because hand_over needs all keys of a FIFO to be in one group. */
static struct queue_key key_of(const struct node *n, const struct txn_lock_item *item)
{
    uint16_t slot = node_slot(n, item->key);
    return (struct queue_key){keys_name_hash(item->db, item->key) * SLOT_COUNT + slot, slot,
                              item->mode == LOCK_EXCLUSIVE};
}

/* Returns NULL if the entry has KEYS_MAX keys. */
static struct queue_key *key_append(struct queue_entry *e, struct queue_key k)
{
    if (e->keys == KEYS_MAX) return NULL;
    ARRAY_RESERVE(e->key, e->key_capacity, e->keys + 1);
    e->key[e->keys] = k;
    return &e->key[e->keys++];
}

/* Returns NULL if the entry already has the key in this mode or a stronger one. */
static struct queue_key *key_add(struct queue_entry *e, struct queue_key k)
{
    for (struct queue_key *known = e->key; known && known < e->key + e->keys; known++) {
        if (known->hash != k.hash) continue;
        if (known->writes || !k.writes) return NULL;
        known->writes = true;
        return known;
    }
    return key_append(e, k);
}

static bool lacks_leader(const struct queue_entry *e, const struct queue_key *k)
{
    const struct node *n = e->t->node;
    return !group_leader_is_reachable(group_at_slot(n, k->slot));
}

static bool is_blocked(const struct queue_entry *e, const struct queue_key *k)
{
    const struct key_queue *q = queue_of(e, k);
    return (q && q->blocked) || lacks_leader(e, k);
}

/* An entry with a blocked key owns, and waits for, only its blocked keys. Otherwise one unavailable
 * group or one idle BEGIN would fill the FIFOs of keys that are available. */
static bool has_blocked_key(const struct queue_entry *e)
{
    for (uint32_t i = 0; i < e->keys; i++)
        if (is_blocked(e, &e->key[i])) return true;
    return false;
}

/* ---- waiting and starting ---- */

static struct key_queue *own(struct queue_entry *e, const struct queue_key *k)
{
    uint64_t now = e->t->node->now;
    struct key_queue *q = mem_alloc(sizeof *q);
    *q = (struct key_queue){.owner = e, .progress_at = now};
    list_init(&q->waiting);
    map_put(&queues_of(e)->keys, k->hash, q);
    return q;
}

static void own_free_keys(struct queue_entry *e)
{
    bool only_blocked = has_blocked_key(e);
    for (uint32_t i = 0; i < e->keys; i++) {
        const struct queue_key *k = &e->key[i];
        if (k->writes && !queue_of(e, k) && (!only_blocked || is_blocked(e, k))) (void)own(e, k);
    }
}

static void start(struct queue_entry *e)
{
    e->state = ENTRY_READY;
    e->started_at = e->t->node->now;
    own_free_keys(e);
    if (e->arrival) transaction_tick_at(e->t, e->t->node->now);
}

static void unlink_waiter(struct queue_entry *e)
{
    e->queue->writers -= e->writes;
    e->queue = NULL;
    list_remove(&e->link);
    queues_of(e)->waiting--;
    if (e->t->stage == TXN_STAGE_QUEUED) transaction_set_stage(e->t, TXN_STAGE_WAITING);
}

static void refuse(struct queue_entry *e)
{
    e->state = ENTRY_REFUSED;
    transaction_tick_at(e->t, e->t->node->now);
}

/* Rejects the newest waiters while the FIFO holds more work than the configured wait. */
static void trim(struct key_queue *q, const struct node *n)
{
    while (q->writers * q->request_ns > n->config.txn_queue_ms * MS) {
        struct queue_entry *last = LIST_OF(q->waiting.prev, struct queue_entry, link);
        unlink_waiter(last);
        refuse(last);
    }
}

static uint64_t arrival_of(const struct list *link)
{
    return LIST_OF(link, const struct queue_entry, link)->arrival;
}

/* An entry that has waited before keeps its rank. */
static void wait_for(struct queue_entry *e, const struct queue_key *k)
{
    struct key_queue *q = queue_of(e, k);
    struct list *before = &q->waiting;
    if (!e->arrival) e->arrival = ++queues_of(e)->arrivals;
    if (!list_empty(&q->waiting) && arrival_of(q->waiting.prev) > e->arrival)
        for (before = q->waiting.next; arrival_of(before) < e->arrival;) before = before->next;
    list_push(before, &e->link);
    e->state = ENTRY_WAITING;
    e->queue = q;
    e->writes = k->writes;
    q->writers += k->writes;
    queues_of(e)->waiting++;
    /* A running attempt waits only until it has passed its entry on (txn_queue_defer). */
    if (e->t->stage != TXN_STAGE_RUNNING) transaction_set_stage(e->t, TXN_STAGE_QUEUED);
    trim(q, e->t->node);
}

/* Returns k if another transaction owns it and it has more waiters than `best`, which may be NULL.
 * Otherwise returns `best`. */
static const struct queue_key *busier(const struct queue_entry *e, const struct queue_key *k,
                                      const struct queue_key *best)
{
    const struct key_queue *q = queue_of(e, k);
    if (!q || q->owner == e) return best;
    return !best || q->writers > queue_of(e, best)->writers ? k : best;
}

/* Waits for the busiest owned key, or starts. */
static void place(struct queue_entry *e, bool written_keys_only)
{
    const struct queue_key *best = NULL;
    bool only_blocked = has_blocked_key(e);
    for (uint32_t i = 0; i < e->keys; i++) {
        const struct queue_key *k = &e->key[i];
        if ((written_keys_only && !k->writes) || (only_blocked && !is_blocked(e, k))) continue;
        best = busier(e, k, best);
    }
    best ? wait_for(e, best) : start(e);
}

/* ---- releasing ---- */

/* Updates the average service time. Outliers are capped, so that one slow owner, as in a failover,
 * does not make the FIFO look long. */
static void record_progress(struct key_queue *q, uint64_t now)
{
    uint64_t took = now - q->owner->started_at;
    uint64_t most = OUTLIER_FACTOR * (q->last_ns > q->service_ns ? q->last_ns : q->service_ns);
    uint64_t sample = took < most ? took : most;
    q->service_ns = (q->service_ns * (SMOOTHING - 1) + sample) / SMOOTHING;
    q->request_ns = (q->request_ns * (SMOOTHING - 1) + sample / q->owner->requests) / SMOOTHING;
    q->last_ns = took;
    q->progress_at = now;
    q->passed_on = false;
}

static bool would_miss_deadline(const struct queue_entry *e, const struct key_queue *q)
{
    uint64_t needs =
        RUN_TIME_MIN + node_cluster_allowance(e->t->node) + RUN_TIME_SERVICE_TIMES * q->service_ns;
    return e->t->node->now + (needs < RUN_TIME_MAX ? needs : RUN_TIME_MAX) >
           transaction_deadline(e->t);
}

/* A new FIFO inherits the service time estimate from the FIFO that its waiters come from. */
static void move_to_blocked_key(struct queue_entry *e, const struct key_queue *from)
{
    place(e, false);
    if (!e->queue || e->queue->last_ns) return;
    e->queue->service_ns = from->service_ns;
    e->queue->request_ns = from->request_ns;
    e->queue->last_ns = from->last_ns;
}

/* Starts the readers at the head of the FIFO and the first writer, which becomes the owner. */
static void hand_over(struct key_queue *q, const struct queue_key *k, const struct node *n,
                      bool progress)
{
    if (progress) record_progress(q, n->now);
    q->owner = NULL;
    while (!q->owner && !list_empty(&q->waiting)) {
        struct queue_entry *e = LIST_OF(q->waiting.next, struct queue_entry, link);
        unlink_waiter(e);
        if (progress && would_miss_deadline(e, q)) {
            refuse(e);
        } else if (has_blocked_key(e) && !is_blocked(e, k)) {
            move_to_blocked_key(e, q);
        } else if (!e->writes) {
            place(e, true);
        } else {
            q->owner = e;
            start(e);
        }
    }
    trim(q, n);
}

static void release(struct queue_entry *e, const struct queue_key *k, bool progress)
{
    struct key_queue *q = queue_of(e, k);
    if (!q || q->owner != e) return;
    hand_over(q, k, e->t->node, progress);
    if (q->owner) return;
    (void)map_remove(&queues_of(e)->keys, k->hash);
    mem_free(q);
}

/* `progress` means that the owner ended in time, so its keys are not blocked. */
static void release_all(struct queue_entry *e, bool progress)
{
    for (uint32_t i = 0; i < e->keys && progress; i++) {
        struct key_queue *q = queue_of(e, &e->key[i]);
        if (q && q->owner == e) q->blocked = false;
    }
    for (uint32_t i = 0; i < e->keys; i++) release(e, &e->key[i], progress);
}

void txn_queue_note_batch(struct transaction *t, uint32_t requests)
{
    if (t->queued) t->queued->requests = requests;
}

void txn_queue_leave(struct transaction *t)
{
    struct queue_entry *e = t->queued;
    if (!e) return;
    bool progress = e->state == ENTRY_RUNNING && t->node->now < transaction_deadline(t) && t->r &&
                    !t->r->abandoned;
    if (e->queue) unlink_waiter(e);
    release_all(e, progress);
    mem_free(e->key);
    mem_free(e);
    t->queued = NULL;
}

/* Returns the participant index of the key's group, or t->parts if the group is not a
 * participant. */
static uint32_t part_of(const struct transaction *t, const struct queue_key *k)
{
    return transaction_part_of_slot(t, k->slot);
}

static bool awaits_lock(const struct transaction *t, const struct queue_key *k)
{
    uint32_t part = part_of(t, k);
    return part < t->parts && t->state[part].outstanding;
}

/* The key may be free, because another key of its group may be the locked one. The owner passes it
 * on so that the next waiter finds out, but only once, or the FIFO would not limit the load. */
static void suspect_key(struct queue_entry *e, const struct queue_key *k)
{
    struct key_queue *q = queue_of(e, k);
    if (!q || q->owner != e) return;
    q->blocked = true;
    if (q->passed_on ||
        e->t->node->now - q->progress_at < PASS_ON_AFTER + node_txn_allowance(e->t->node))
        return;
    q->passed_on = true;
    release(e, k, false);
}

/* Marks the keys in the groups whose locks the transaction is waiting for. */
static void mark_blocked(struct queue_entry *e)
{
    const struct transaction *t = e->t;
    uint32_t *keys_in = mem_zalloc((t->parts + 1) * sizeof *keys_in);
    for (uint32_t i = 0; i < e->keys; i++) keys_in[part_of(t, &e->key[i])]++;
    for (uint32_t i = 0; i < e->keys; i++) {
        const struct queue_key *k = &e->key[i];
        if (!awaits_lock(t, k)) continue;
        if (keys_in[part_of(t, k)] > 1 && !lacks_leader(e, k))
            suspect_key(e, k);
        else
            (queue_of(e, k) ? queue_of(e, k) : own(e, k))->blocked = true;
    }
    mem_free(keys_in);
}

/* Where commits are slow, a long wait for a lock is normal. */
static uint64_t blocked_after_ns(const struct queue_entry *e)
{
    uint64_t usual = 0;
    for (uint32_t i = 0; i < e->keys; i++) {
        const struct key_queue *q = queue_of(e, &e->key[i]);
        if (q && q->service_ns > usual) usual = q->service_ns;
    }
    return BLOCKED_AFTER + node_txn_allowance(e->t->node) + OUTLIER_FACTOR * usual;
}

void txn_queue_check_blocked(struct transaction *t)
{
    struct queue_entry *e = t->queued;
    if (!e || e->state != ENTRY_RUNNING) return;
    bool due = t->node->now >= e->check_at, writes = false;
    if (due) e->check_at = t->node->now + BLOCKED_AFTER;
    transaction_tick_at(t, e->check_at);
    if (!due || t->stage < TXN_STAGE_RUNNING || t->machine.phase != TXN_LOCKING) return;
    for (uint32_t i = 0; i < e->keys; i++) writes |= e->key[i].writes;
    if (writes) mark_blocked(e);
    for (uint32_t i = 0; i < e->keys; i++)
        if (!awaits_lock(t, &e->key[i])) release(e, &e->key[i], false);
}

/* ---- entering ---- */

static void enter(struct transaction *t)
{
    struct queue_entry *e = t->queued = mem_zalloc(sizeof *e);
    e->t = t;
    e->requests = 1;
    e->reentered = t->tries > 0;
    if (e->reentered) e->arrival = 1;
    transaction_plan_keys(t);
    for (uint32_t i = 0; i < t->items && e->keys < KEYS_MAX; i++)
        if (t->item[i].mode < LOCK_RECORD) (void)key_append(e, key_of(t->node, &t->item[i]));
    place(e, false);
}

static enum txn_admission refusal_of(const struct queue_entry *e)
{
    for (uint32_t i = 0; i < e->keys; i++)
        if (lacks_leader(e, &e->key[i])) return TXN_ADMIT_NO_LEADER;
    bool stalled = e->queue && e->t->node->now - e->queue->progress_at >
                                   STALLED_AFTER + node_txn_allowance(e->t->node);
    return stalled ? TXN_ADMIT_LOCKED : TXN_ADMIT_OVERLOAD;
}

/* A reader does not wait for a slow owner, because the leaders may let it pass (G18). */
static bool reader_may_leave(const struct queue_entry *e)
{
    struct transaction *t = e->t;
    const struct key_queue *q = e->queue;
    if (t->r->writes) return false;
    uint64_t usual_ns = q->owner->t->eval.long_running ? 0 : OUTLIER_FACTOR * q->service_ns;
    uint64_t at = q->owner->started_at + READER_WAIT + node_txn_allowance(t->node) + usual_ns;
    if (t->node->now < at) transaction_tick_at(t, u64_min(at, t->node->now + READER_WAIT));
    return t->node->now >= at;
}

enum txn_admission txn_queue_admit(struct transaction *t)
{
    struct node *n = t->node;
    ASSERT(t->kind == TXN_KIND_COMMAND && t->stage < TXN_STAGE_MEMBER);
    if (!t->queued && (!t->r->client || transaction_may_block(t))) return TXN_ADMIT_START;
    if (!t->queued) enter(t);
    struct queue_entry *e = t->queued;
    if (e->state == ENTRY_SUSPENDED) {
        release_all(e, false);
        place(e, false);
    }
    if (e->state == ENTRY_WAITING && reader_may_leave(e)) {
        unlink_waiter(e);
        start(e);
    }
    uint64_t refuse_at = t->began_at + n->config.txn_queue_ms * MS / REFUSAL_DELAY_DIVISOR;
    switch (e->state) {
    case ENTRY_WAITING:
        if (request_is_late(t->r) && refusal_of(e) != TXN_ADMIT_OVERLOAD) return refusal_of(e);
        return n->now > transaction_deadline(t) ? refusal_of(e) : TXN_ADMIT_WAIT;
    case ENTRY_REFUSED:
        if (n->now >= refuse_at) return refusal_of(e);
        transaction_tick_at(t, refuse_at);
        return TXN_ADMIT_WAIT;
    case ENTRY_READY:
        /* Its age counts from here, or it would wound the running transactions of other nodes. */
        if (e->arrival && !e->reentered) t->start = txn_age(n);
        e->state = ENTRY_RUNNING;
        e->check_at = n->now + blocked_after_ns(e);
        break;
    }
    return TXN_ADMIT_START;
}

/* Returns the largest number of writers that wait for any key that e owns. */
static uint32_t writers_behind(const struct queue_entry *e)
{
    uint32_t most = 0;
    for (uint32_t i = 0; i < e->keys; i++) {
        const struct key_queue *q = queue_of(e, &e->key[i]);
        if (q && q->owner == e && q->writers > most) most = q->writers;
    }
    return most;
}

bool txn_queue_defer(struct transaction *t)
{
    struct queue_entry *e = t->queued;
    struct queue_key best = {0};
    bool contended = false;
    if (!e) return false;
    if (e->keys == KEYS_MAX) return false;
    for (uint32_t i = 0; i < transaction_round_count(t) && e->keys < KEYS_MAX; i++) {
        const struct txn_lock_item *item = transaction_round_item(t, i);
        if (item->mode >= LOCK_RECORD) continue;
        const struct queue_key *k = key_add(e, key_of(t->node, item));
        if (k && busier(e, k, contended ? &best : NULL) == k) {
            best = *k;
            contended = true;
        }
    }
    /* The owner of a busier key keeps running, because that key already limits the load. */
    if (!contended || e->deferrals == DEFERRALS_MAX || t->batching.batch ||
        queue_of(e, &best)->writers < writers_behind(e)) {
        own_free_keys(e);
        return false;
    }
    e->deferrals++;
    release_all(e, true);
    wait_for(e, &best);
    return true;
}

void txn_queue_move(struct transaction *from, struct transaction *to)
{
    to->queued = from->queued;
    from->queued = NULL;
    if (!to->queued) return;
    to->queued->t = to;
    if (to->queued->queue) transaction_set_stage(to, TXN_STAGE_QUEUED);
}

/* ---- batches ---- */

void txn_queue_offer_waiters(struct transaction *head, const struct transaction *owner,
                             bool (*offer)(struct transaction *head, struct transaction *waiter))
{
    const struct queue_entry *e = owner->queued;
    uint32_t visits = OFFERS_MAX;
    for (uint32_t i = 0; e && i < e->keys && queues_of(e)->waiting; i++) {
        struct key_queue *q = e->key[i].writes ? queue_of(e, &e->key[i]) : NULL;
        if (!q || q->owner != e) continue;
        LIST_FOR_EACH_SAFE (struct queue_entry, waiter, &q->waiting, link) {
            if (!visits--) return;
            if (waiter->t->r->abandoned || has_blocked_key(waiter)) continue;
            if (!offer(head, waiter->t)) return;
        }
    }
}

void txn_queue_suspend(struct transaction *t)
{
    struct queue_entry *e = t->queued;
    if (!e || !e->queue) return;
    unlink_waiter(e);
    e->state = ENTRY_SUSPENDED;
    own_free_keys(e);
}

bool txn_queue_has_waited(const struct transaction *t)
{
    return t->queued && t->queued->arrival;
}

bool txn_queue_keys_are_free(const struct transaction *t, const struct transaction *head)
{
    const struct queue_entry *e = head->queued;
    for (uint32_t i = 0; e && i < t->items && t->item[i].mode < LOCK_RECORD; i++) {
        struct queue_key k = key_of(t->node, &t->item[i]);
        const struct key_queue *q = queue_of(e, &k);
        if (q ? q->owner != e && q->owner->t->batching.head != head : lacks_leader(e, &k))
            return false;
    }
    return true;
}

bool txn_queue_is_blocked(const struct transaction *t)
{
    return t->queued && has_blocked_key(t->queued);
}

const struct transaction *txn_queue_ahead(const struct transaction *t)
{
    return t->queued->queue->owner->t;
}
