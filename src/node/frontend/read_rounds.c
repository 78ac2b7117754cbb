#include "node/frontend/read_rounds.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "node/router/prefetch.h"

#define ROUNDS_MAX       32         /* per group; further reads are forwarded */
#define ROUND_TIMEOUT_NS (250 * MS) /* for the leader's answer */
#define LAG_NS_MAX       (5 * MS)   /* from the answer until its position is applied */
/* After clients have waited in vain, reads are forwarded for this many times as long. */
#define PAUSE_FACTOR    10
#define REPORT_DELAY_NS (50 * MS)   /* until reads are reported by a round of their own */
#define REPORT_BYTES    (48u << 10) /* a report of this size is sent at once */
/* A read is forwarded after this many waits for rounds, the disk or time slices. The leader has a
 * fair queue for its time slices, while here the same client may get each one. */
#define ATTEMPTS_MAX 8
#define FETCH_BYTES  (256u << 10)
#define CUT_SHARE_NS (2 * MS) /* see cuts_due_at */

struct round {
    struct list link; /* in group_rounds.rounds, oldest first */
    struct group_rounds *owner;
    uint32_t group;
    uint64_t number; /* rounds are numbered when they are sent */
    uint64_t began_at;
    uint64_t answered_at;  /* 0: not yet */
    bool is_urgent;        /* it is not only for cuts */
    uint64_t delays_until; /* the rounds of later cuts wait for its answer until then */
    struct list clients;
    struct read_index index;
};

struct follower_fetch {
    struct list link; /* in read_rounds.fetches */
    struct layers_fetch fetch;
    struct node *node;
    uint32_t group;
    struct list clients; /* at most one */
};

struct read_rounds {
    struct group_rounds **by_index; /* by group.index; an element may be NULL */
    uint32_t count;
    uint64_t sent; /* the number of the latest round */
    struct list busy, fetches;
};

static struct read_rounds *state_of(struct node *n)
{
    if (n->frontend.read_rounds) return n->frontend.read_rounds;
    struct read_rounds *all = n->frontend.read_rounds = mem_zalloc(sizeof *all);
    list_init(&all->busy);
    list_init(&all->fetches);
    return all;
}

static void usage_clear(struct read_usage *u)
{
    buf_deinit(&u->samples);
    buf_deinit(&u->touches);
    u->reads = 0;
}

struct group_rounds *read_rounds_of(const struct group *g)
{
    struct read_rounds *all = state_of(g->node);
    if (g->index >= all->count) {
        uint32_t count = g->node->group_count;
        all->by_index = mem_realloc(all->by_index, count * sizeof *all->by_index);
        while (all->count < count) all->by_index[all->count++] = NULL;
    }
    struct group_rounds *f = all->by_index[g->index];
    if (!f) {
        f = all->by_index[g->index] = mem_zalloc(sizeof *f);
        f->node = g->node;
        list_init(&f->busy);
        list_init(&f->rounds);
    }
    if (f->group != g->id) { /* the struct group has passed to another group */
        f->group = g->id;
        f->succeeded = f->paused_until = 0;
        usage_clear(&f->usage);
    }
    return f;
}

static void mark_busy(struct group_rounds *f)
{
    if (list_empty(&f->busy)) list_push(&state_of(f->node)->busy, &f->busy);
}

struct read_usage *read_rounds_usage(struct group_rounds *f)
{
    if (!f->usage.reads) f->report_at = f->node->now + REPORT_DELAY_NS;
    mark_busy(f);
    return &f->usage;
}

/* ---- stalling clients ---- */

static void stall(struct client *c, struct list *clients)
{
    ASSERT(list_empty(&c->read_index.link));
    list_push(clients, &c->read_index.link);
    c->read_index.repeats = true;
    client_stall(c, CLIENT_WAIT_READ_INDEX);
}

/* Returns the oldest round of the group from `number` on, or NULL. */
static struct round *round_find(struct group_rounds *f, uint64_t number)
{
    LIST_FOR_EACH (struct round, r, &f->rounds, link)
        if (r->number >= number && r->group == f->group) return r;
    return NULL;
}

/* Returns the next round for which a client's cut must wait, or NULL. */
static struct round *cut_next_round(const struct client_read_index *x)
{
    for (struct read_cut *cut = x->cut; cut && cut->answered < cut->count; cut->answered++) {
        struct group_rounds *f = cut->part[cut->answered].rounds;
        if (f->succeeded < x->round_min) return round_find(f, x->round_min);
    }
    return NULL;
}

/* Unless `usable` is set, the clients' covered commands are forwarded. */
static void resume_all(struct list *clients, bool usable)
{
    for (struct list *l; (l = list_pop(clients));) {
        struct client *c = LIST_OF(l, struct client, read_index.link);
        if (!usable) c->read_index.round_min = 0;
        struct round *next = cut_next_round(&c->read_index);
        if (next)
            list_push(&next->clients, l);
        else
            client_resume(c, CLIENT_WAIT_READ_INDEX);
    }
}

/* ---- rounds ---- */

/* Returns the oldest round of the group from `number` on, which may be a new one. Returns NULL if
 * there are too many. */
static struct round *round_share(struct group_rounds *f, uint64_t number)
{
    struct round *r = round_find(f, number);
    if (r || f->round_count == ROUNDS_MAX) return r;
    r = mem_alloc(sizeof *r);
    *r = (struct round){
        .owner = f, .group = f->group, .number = ROUND_UNSENT, .began_at = f->node->now};
    list_init(&r->clients);
    list_push(&f->rounds, &r->link);
    f->round_count++;
    mark_busy(f);
    return r;
}

/* Like round_share, but the round is sent in this iteration at the latest. */
static struct round *round_from(struct group_rounds *f, uint64_t number)
{
    struct round *r = round_share(f, number);
    if (r) r->is_urgent = true;
    return r;
}

bool read_rounds_request(struct group_rounds *f, bool is_urgent)
{
    return is_urgent ? round_from(f, ROUND_UNSENT) : round_share(f, ROUND_UNSENT);
}

uint64_t read_rounds_next_number(struct node *n)
{
    return state_of(n)->sent + 1;
}

/* After a failure, a later round is not awaited, because new ones may keep failing too. */
bool read_rounds_is_pending(struct group_rounds *f, uint64_t number)
{
    return f->succeeded < number && f->failed < number && round_find(f, number);
}

/* A resent round may be answered after a later one. Its index then serves for both. */
static void adopt(struct group_rounds *f, const struct round *r)
{
    if (r->number < f->succeeded) return;
    if (!f->succeeded || r->index.applied >= f->index.applied) f->index = r->index;
    f->succeeded = r->number;
}

static void round_end(struct round *r, bool usable)
{
    struct group_rounds *f = r->owner;
    uint64_t now = f->node->now;
    usable &= r->group == f->group;
    if (usable)
        adopt(f, r);
    else if (!list_empty(&r->clients))
        f->paused_until = now + PAUSE_FACTOR * (now - r->began_at);
    if (!usable && r->number != ROUND_UNSENT && r->number > f->failed) f->failed = r->number;
    resume_all(&r->clients, usable);
    list_remove(&r->link);
    f->round_count--;
    mem_free(r);
}

static uint64_t leader_allowance(const struct group *g)
{
    return node_allowance(g->node, group_leader_node(g));
}

/* Ends an answered round if its position is applied, or if the follower lags too far. Another
 * round trip is no longer than forwarding would take. */
static void round_check(struct round *r)
{
    struct node *n = r->owner->node;
    const struct group *g = group_find(n, r->group);
    if (!g || !g->shard)
        round_end(r, false);
    else if (g->shard->applied >= r->index.position)
        round_end(r, true);
    else if (node_due(n, r->answered_at + LAG_NS_MAX + leader_allowance(g) / 2))
        round_end(r, false);
}

static void on_answer(void *ctx, struct parsed_reply got)
{
    struct round *r = ctx;
    if (got.failure || !read_index_get(got.bytes, &r->index)) return round_end(r, false);
    r->answered_at = r->owner->node->now | 1;
    round_check(r);
}

/* The router treats the round like any other read. The answer is therefore confirmed,
 * and waits during a snapshot's freeze. The round is resent after a failover. */
static void round_send(struct round *r)
{
    struct group_rounds *f = r->owner;
    struct node *n = f->node;
    struct bytes arg[READ_INDEX_ARGS];
    SCOPED_BUF head = {0};
    const struct group *g = group_find(n, r->group);
    if (!g) return round_end(r, false);
    /* A leader may need up to two round trips to its quorum. */
    uint64_t timeout = ROUND_TIMEOUT_NS + leader_allowance(g) + node_cluster_allowance(n);
    r->number = ++state_of(n)->sent;
    if (!r->is_urgent) r->delays_until = n->now + CUT_SHARE_NS + leader_allowance(g) / ROUNDS_MAX;
    n->stats.read_index_rounds++;
    read_index_put_request(&f->usage, &head, arg);
    router_send(n, r->group,
                &(struct router_command){"synod|read-index", arg, READ_INDEX_ARGS, on_answer, r,
                                         .timeout_ns = timeout, .unordered = true});
    usage_clear(&f->usage);
}

static bool must_report(struct group_rounds *f)
{
    return f->usage.reads &&
           (f->usage.touches.size >= REPORT_BYTES || node_due(f->node, f->report_at));
}

/* A cut needs a round in each of its groups. These wait briefly for the answers to earlier cuts, so
 * that more clients share them as the load grows. */
static uint64_t cuts_due_at(const struct list *busy)
{
    uint64_t at = 0;
    LIST_FOR_EACH (const struct group_rounds, f, busy, busy) {
        LIST_FOR_EACH (const struct round, r, &f->rounds, link)
            if (!r->answered_at && r->delays_until > at) at = r->delays_until;
    }
    return at;
}

uint64_t read_rounds_end_iteration(struct node *n)
{
    if (!n->frontend.read_rounds) return UINT64_MAX;
    struct list *busy = &n->frontend.read_rounds->busy;
    uint64_t due_at = cuts_due_at(busy), next_at = UINT64_MAX;
    LIST_FOR_EACH_SAFE (struct group_rounds, f, busy, busy) {
        if (f->usage.reads && !group_find(n, f->group)) usage_clear(&f->usage);
        if (must_report(f)) (void)round_from(f, ROUND_UNSENT);
        for (struct list *at = f->rounds.next, *after; at != &f->rounds; at = after) {
            struct round *r = LIST_OF(at, struct round, link);
            after = at->next;
            if (r->number == ROUND_UNSENT && !r->is_urgent && n->now < due_at)
                next_at = due_at;
            else if (r->number == ROUND_UNSENT)
                round_send(r);
            else if (r->answered_at)
                round_check(r);
        }
        if (!f->round_count && !f->usage.reads) list_remove(&f->busy);
    }
    return next_at;
}

bool read_rounds_wait(struct client *c, struct group_rounds *f, uint64_t number)
{
    struct round *r = c->read_index.attempts < ATTEMPTS_MAX ? round_from(f, number) : NULL;
    if (r) stall(c, &r->clients);
    return r;
}

void read_rounds_wait_for_cut(struct client *c)
{
    stall(c, &cut_next_round(&c->read_index)->clients);
}

/* ---- cache misses ---- */

static void fetch_free(struct follower_fetch *f)
{
    list_remove(&f->link);
    layers_fetch_deinit(&f->fetch);
    mem_free(f);
}

static void on_fetched(void *ctx, struct layers_fetch *fetch)
{
    struct follower_fetch *f = ctx;
    node_begin_event(f->node);
    struct group *g = group_find(f->node, f->group);
    if (fetch->result == ENGINE_E_IO && g && g->shard) (void)rebuild_on_read_error(g);
    resume_all(&f->clients, fetch->result != ENGINE_E_IO);
    fetch_free(f);
}

/* Loads the rows that the client's read has just missed, and the keys that it needs next. */
static void fetch_start(struct client *c, struct group *g)
{
    struct node *n = c->node;
    struct follower_fetch *f = mem_alloc(sizeof *f);
    *f = (struct follower_fetch){.fetch = {.lo = buf_copy(buf_bytes(&n->view.miss.lo)),
                                           .hi = buf_copy(buf_bytes(&n->view.miss.hi)),
                                           .reverse = n->view.miss.reverse,
                                           .bytes_max = FETCH_BYTES,
                                           .done = on_fetched,
                                           .ctx = f},
                                 .node = n,
                                 .group = g->id};
    list_init(&f->clients);
    list_push(&state_of(n)->fetches, &f->link);
    stall(c, &f->clients);
    n->stats.misses++;
    layers_fetch(g->shard->layers, &f->fetch);
    prefetch_pipeline(c, &f->fetch);
}

bool read_rounds_retry_later(struct client *c, struct group *g, enum eval_result result)
{
    if (c->read_index.attempts >= ATTEMPTS_MAX) return false;
    if (result == EVAL_CACHE_MISS) {
        fetch_start(c, g);
        return true;
    }
    if (result != EVAL_LONG_RUNNING || !slice_is_over(c->node)) return false;
    c->read_index.repeats = true; /* dispatch_input yields to other clients */
    return true;
}

void read_rounds_free(struct node *n)
{
    struct read_rounds *all = n->frontend.read_rounds;
    if (!all) return;
    while (!list_empty(&all->fetches))
        fetch_free(LIST_OF(all->fetches.next, struct follower_fetch, link));
    for (uint32_t i = 0; i < all->count; i++) {
        struct group_rounds *f = all->by_index[i];
        if (!f) continue;
        for (struct list *l; (l = list_pop(&f->rounds));) mem_free(LIST_OF(l, struct round, link));
        usage_clear(&f->usage);
        mem_free(f);
    }
    mem_free(all->by_index);
    mem_free(all);
}
