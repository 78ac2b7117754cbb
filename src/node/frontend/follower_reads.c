/* The rounds of read indexes, and the clients that wait for them (follower_reads.h). The rules R1
 * to R11 are those of docs/internals/read-index.md. */
#include "node/frontend/follower_reads.h"
#include "base/assert.h"
#include "base/crash.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/replica/read_index.h"
#include "node/router/last_reply.h"
#include "node/router/prefetch.h"
#include "node/core/rtt.h"

#define ROUNDS_MAX       32         /* per group; further reads are forwarded */
#define ROUND_TIMEOUT_NS (250 * MS) /* for the leader's answer */
#define LAG_NS_MAX       (5 * MS)   /* from the answer until its position is applied */
/* After clients have waited in vain, reads are forwarded for this many times as long. */
#define PAUSE_FACTOR    10
#define REPORT_DELAY_NS (50 * MS)   /* until reads are reported by a round of their own */
#define REPORT_BYTES    (48u << 10) /* a report of this size is sent at once */
#define AHEAD_MAX       256         /* commands of a pipeline that are examined before it waits */
/* A read is forwarded after this many waits for rounds, the disk or time slices. The leader has a
 * fair queue for its time slices, while here the same client may get each one. */
#define ATTEMPTS_MAX 8
#define FETCH_BYTES  (256u << 10)
#define ROUND_UNSENT UINT64_MAX

struct round {
    struct list link; /* in follower.rounds, oldest first */
    struct follower *follower;
    uint32_t group;
    uint64_t number; /* rounds are numbered when they are sent */
    uint64_t began_at;
    uint64_t answered_at; /* 0: not yet */
    struct list clients;
    struct read_index index;
};

/* The state for one struct group. */
struct follower {
    struct list busy; /* in follower_reads.busy while it has rounds or unreported reads */
    struct node *node;
    uint32_t group;
    struct list rounds;
    uint32_t round_count;
    uint64_t number; /* of the latest round whose position was applied; 0: none */
    struct read_index index;
    uint64_t paused_until;
    struct read_usage usage;
    uint64_t report_at;
};

struct follower_fetch {
    struct list link; /* in follower_reads.fetches */
    struct layers_fetch fetch;
    struct node *node;
    uint32_t group;
    struct list clients; /* at most one */
};

struct follower_reads {
    struct follower **by_index; /* by group.index; an element may be NULL */
    uint32_t count;
    uint64_t sent;  /* the number of the latest round */
    uint64_t ended; /* used only by a mutant */
    struct list busy, fetches;
    struct resp_args ahead;
};

static struct follower_reads *state_of(struct node *n)
{
    if (n->frontend.follower_reads) return n->frontend.follower_reads;
    struct follower_reads *all = n->frontend.follower_reads = mem_zalloc(sizeof *all);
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

static struct follower *follower_of(const struct group *g)
{
    struct follower_reads *all = state_of(g->node);
    if (g->index >= all->count) {
        uint32_t count = g->node->group_count;
        all->by_index = mem_realloc(all->by_index, count * sizeof *all->by_index);
        while (all->count < count) all->by_index[all->count++] = NULL;
    }
    struct follower *f = all->by_index[g->index];
    if (!f) {
        f = all->by_index[g->index] = mem_zalloc(sizeof *f);
        f->node = g->node;
        list_init(&f->busy);
        list_init(&f->rounds);
    }
    if (f->group != g->id) { /* the struct group has passed to another group */
        f->group = g->id;
        f->number = f->paused_until = 0;
        usage_clear(&f->usage);
    }
    return f;
}

static void mark_busy(struct follower *f)
{
    if (list_empty(&f->busy)) list_push(&state_of(f->node)->busy, &f->busy);
}

/* ---- stalling clients ---- */

static void stall(struct client *c, struct list *clients)
{
    ASSERT(list_empty(&c->read_index.link));
    list_push(clients, &c->read_index.link);
    c->read_index.repeats = true;
    client_stall(c, CLIENT_WAIT_READ_INDEX);
}

/* Unless `usable` is set, the clients' covered commands are forwarded. */
static void resume_all(struct list *clients, bool usable)
{
    for (struct list *l; (l = list_pop(clients));) {
        struct client *c = LIST_OF(l, struct client, read_index.link);
        if (!usable) c->read_index.round_min = 0;
        client_resume(c, CLIENT_WAIT_READ_INDEX);
    }
}

/* ---- rounds ---- */

/* Returns the oldest round of the group from `number` on, which may be a new one. Returns NULL if
 * there are too many. */
static struct round *round_from(struct follower *f, uint64_t number)
{
    LIST_FOR_EACH (struct round, r, &f->rounds, link)
        if (r->number >= number && r->group == f->group) return r;
    if (f->round_count == ROUNDS_MAX) return NULL;
    struct round *r = mem_alloc(sizeof *r);
    *r = (struct round){
        .follower = f, .group = f->group, .number = ROUND_UNSENT, .began_at = f->node->now};
    list_init(&r->clients);
    list_push(&f->rounds, &r->link);
    f->round_count++;
    mark_busy(f);
    return r;
}

/* A resent round may be answered after a later one. Its index then serves for both. */
static void adopt(struct follower *f, const struct round *r)
{
    if (r->number < f->number) return;
    if (!f->number || r->index.applied >= f->index.applied) f->index = r->index;
    f->number = state_of(f->node)->ended = r->number;
}

static void round_end(struct round *r, bool usable)
{
    struct follower *f = r->follower;
    uint64_t now = f->node->now;
    usable &= r->group == f->group;
    if (usable)
        adopt(f, r);
    else if (!list_empty(&r->clients) && !MUTANT(read_index_never_pauses))
        f->paused_until = now + PAUSE_FACTOR * (now - r->began_at);
    resume_all(&r->clients, usable);
    list_remove(&r->link);
    f->round_count--;
    mem_free(r);
}

static uint64_t leader_allowance(const struct group *g)
{
    return node_allowance(g->node, group_leader_node(g));
}

/* R3. Ends an answered round if its position is applied, or if the follower lags too far. Another
 * round trip is no longer than forwarding would take. */
static void round_check(struct round *r)
{
    struct node *n = r->follower->node;
    const struct group *g = group_find(n, r->group);
    if (!g || !g->shard)
        round_end(r, false);
    else if (g->shard->applied >= r->index.position || MUTANT(read_index_not_applied))
        round_end(r, true);
    else if (node_due(n, r->answered_at + LAG_NS_MAX + leader_allowance(g) / 2) &&
             !MUTANT(read_index_waits_for_ever))
        round_end(r, false);
}

static void on_answer(void *ctx, struct parsed_reply got)
{
    struct round *r = ctx;
    if (got.failure || !read_index_get(got.bytes, &r->index)) return round_end(r, false);
    r->answered_at = r->follower->node->now | 1;
    round_check(r);
}

/* R2: the router treats the round like any other read. */
static void round_send(struct round *r)
{
    struct follower *f = r->follower;
    struct node *n = f->node;
    struct bytes arg[READ_INDEX_ARGS];
    SCOPED_BUF head = {0};
    const struct group *g = group_find(n, r->group);
    if (!g) return round_end(r, false);
    /* A leader without a lease needs up to two round trips to its quorum. */
    uint64_t timeout = ROUND_TIMEOUT_NS + leader_allowance(g) + node_cluster_allowance(n);
    r->number = ++state_of(n)->sent;
    n->stats.read_index_rounds++;
    read_index_put_request(&f->usage, &head, arg);
    router_send(n, r->group,
                &(struct router_command){"synod|read-index", arg, READ_INDEX_ARGS, on_answer, r,
                                         .timeout_ns = timeout, .unordered = true});
    usage_clear(&f->usage);
}

static bool must_report(struct follower *f)
{
    return f->usage.reads &&
           (f->usage.touches.size >= REPORT_BYTES || node_due(f->node, f->report_at));
}

void follower_reads_end_iteration(struct node *n)
{
    struct list *busy = &n->frontend.follower_reads->busy;
    LIST_FOR_EACH_SAFE (struct follower, f, busy, busy) {
        if (f->usage.reads && !group_find(n, f->group)) usage_clear(&f->usage);
        if (must_report(f)) (void)round_from(f, ROUND_UNSENT);
        for (struct list *at = f->rounds.next, *after; at != &f->rounds; at = after) {
            struct round *r = LIST_OF(at, struct round, link);
            after = at->next;
            if (r->number == ROUND_UNSENT)
                round_send(r);
            else if (r->answered_at)
                round_check(r);
        }
        if (!f->round_count && !f->usage.reads) list_remove(&f->busy);
    }
}

static bool wait_for_round(struct client *c, struct follower *f, uint64_t number)
{
    struct round *r = c->read_index.attempts < ATTEMPTS_MAX ? round_from(f, number) : NULL;
    if (r) stall(c, &r->clients);
    return r;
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
    struct bytes input = c->read_index.input;
    size_t at = c->read_index.command_end - c->replies.request_bytes;
    prefetch_pipeline(c, &f->fetch, bytes_of(input.data + at, input.size - at));
}

/* ---- reads ---- */

static bool may_follow(const struct group *g)
{
    return read_index_has_follower(g) && g->node->now >= follower_of(g)->paused_until;
}

/* Returns true if the pipeline behind the current command has only reads that this node can
 * evaluate, and then starts the rounds for their groups, so that they take one round trip together.
 * Any other command would have to be forwarded after the wait, which takes a second one.
 *
 * The rounds of different groups have no order. With ordered pipelines, *covered is therefore cut
 * to the bytes of `input` whose commands are known to be for the group `own`. */
static bool prepare_pipeline(struct client *c, const struct group *own, struct bytes input,
                             size_t *covered)
{
    bool one_group = c->order.sharded && !MUTANT(read_index_unordered);
    size_t all = input.size;
    *covered = one_group ? 0 : all;
    struct node *n = c->node;
    struct resp_args *args = &state_of(n)->ahead;
    const struct command *cmd = c->last_command;
    const struct group *other[AHEAD_MAX];
    uint32_t others = 0;
    uint16_t slot;
    for (uint32_t i = 0; i < AHEAD_MAX && input.size; i++) {
        resp_reset(args);
        int64_t size = resp_parse(args, input);
        if (size <= 0 || !args->count) break;
        input = bytes_of(input.data + size, input.size - (size_t)size);
        struct cmd_args a = {args->v, args->count};
        if (cmd->parent || !bytes_equal_nocase(a.v[0], cmd->name)) cmd = command_find(&a, NULL);
        if (!cmd || !command_arity_fits(cmd, &a)) return false;
        if (cmd->flags & CMD_LOCAL && cmd->flags & CMD_FAST) continue;
        if (!read_index_covers(cmd)) return false;
        const struct group *g = n->group_count == 1 ? own : route_keys(n, cmd, &a, &slot);
        if (one_group && g != own) return true;
        if (one_group) *covered = all - input.size;
        if (g == own || (g && group_serves(g))) continue;
        if (!g || !may_follow(g)) return false;
        other[others++] = g;
    }
    while (others) (void)round_from(follower_of(other[--others]), ROUND_UNSENT);
    return true;
}

/* R1. Makes the next round the first that may serve the input which has arrived so far. */
static void cover_input(struct client *c, const struct group *g)
{
    struct client_read_index *x = &c->read_index;
    struct bytes rest = bytes_of(x->input.data + x->command_end, x->input.size - x->command_end);
    size_t covered;
    x->round_min = prepare_pipeline(c, g, rest, &covered) ? state_of(c->node)->sent + 1 : 0;
    x->covered_end = c->in_bytes + x->command_end + covered;
    x->covered_epoch = c->node->leader_epoch;
    if (x->round_min && MUTANT(read_index_old_round)) x->round_min = 1;
}

/* Returns true if the client now waits until it can try again. */
static bool retry_later(struct client *c, struct group *g, enum eval_result result)
{
    if (c->read_index.attempts >= ATTEMPTS_MAX) return false;
    if (result == EVAL_CACHE_MISS) {
        fetch_start(c, g);
        return true;
    }
    if (result != EVAL_LONG_RUNNING || !slice_is_over(c->node)) return false;
    c->read_index.repeats = true; /* client_data yields to other clients */
    return true;
}

static bool evaluate(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, struct follower *f, struct eval_options *o)
{
    struct node *n = c->node;
    size_t before = c->replies.buf.size;
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    if (!read_index_admits(g, &f->index, cmd, a, o->caller.db)) return false;
    if (!f->usage.reads) f->report_at = n->now + REPORT_DELAY_NS;
    crash_note_push(&note);
    struct reply out = client_reply_writer(c);
    enum eval_result result = replica_index_read(g, cmd, a, o, &f->index, &f->usage, c->conn, &out);
    crash_note_pop(&note);
    if (result != EVAL_DONE) return retry_later(c, g, result);
    /* R9: this read took effect after the instant of the index, so later ones must too. */
    if (read_index_is_exceeded(g, &f->index) && !MUTANT(read_index_goes_back))
        c->read_index.round_min = 0;
    mark_busy(f);
    n->stats.read_index_reads++;
    client_queue_reply(c, BARRIER_NONE, before);
    return true;
}

static bool try_read(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, struct eval_options *o)
{
    struct client_read_index *x = &c->read_index;
    if (!read_index_has_follower(g)) return false;
    struct follower *f = follower_of(g);
    if (order_changes_group(&c->order, g->id)) return false;
    /* A split may have spread the covered commands over several groups. */
    if (c->order.strict && x->covered_epoch != c->node->leader_epoch) x->covered_end = 0;
    if (c->in_bytes + x->command_end > x->covered_end) {
        /* R6. A request that is created later resets round_min. */
        bool follows = order_has_requests(&c->order) && !MUTANT(read_index_passes_write);
        if (follows || c->node->now < f->paused_until) return false;
        cover_input(c, g);
    }
    if (!x->round_min) return false;
    if (MUTANT(read_index_of_other_group) && f->number && state_of(c->node)->ended >= x->round_min)
        return evaluate(c, cmd, a, g, f, o);
    return f->number < x->round_min ? wait_for_round(c, f, x->round_min)
                                    : evaluate(c, cmd, a, g, f, o);
}

/* A write with an unknown outcome may be pending at the leader, where later reads wait for it. */
static bool is_enabled_for(const struct client *c)
{
    const struct node *n = c->node;
    return setting_number(n, SETTING_READ_INDEX) && !n->config.redirect &&
           !n->frontend.shutdown.stopping && !c->readonly && !c->tracker && !c->follow_epoch &&
           (!c->read_index.had_unknown || MUTANT(read_index_after_unknown));
}

bool follower_reads_try(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct group *g, struct eval_options options)
{
    /* A wrapped command, such as that of an EXEC, cannot be dispatched again. */
    if (!(cmd->flags & CMD_READONLY) || cmd != c->last_command || c->exec_tail) return false;
    bool repeats = c->read_index.attempts, done = false;
    if (read_index_covers(cmd)) {
        done = is_enabled_for(c) && try_read(c, cmd, a, g, &options);
        c->node->stats.read_index_forwarded += repeats && !done;
    } else if (cmd->parent && cmd->first && !repeats && g->node->frontend.follower_reads) {
        /* OBJECT IDLETIME and OBJECT FREQ must reflect the reads that this node has served. A
         * tracked read must not wait, because its only invalidation could precede its reply. */
        struct follower *f = follower_of(g);
        bool may_wait = !c->tracker || MUTANT(read_index_stalls_tracker);
        done = may_wait && f->usage.reads && wait_for_round(c, f, ROUND_UNSENT);
    }
    return done;
}

void follower_reads_free(struct node *n)
{
    struct follower_reads *all = n->frontend.follower_reads;
    if (!all) return;
    while (!list_empty(&all->fetches))
        fetch_free(LIST_OF(all->fetches.next, struct follower_fetch, link));
    for (uint32_t i = 0; i < all->count; i++) {
        struct follower *f = all->by_index[i];
        if (!f) continue;
        for (struct list *l; (l = list_pop(&f->rounds));) mem_free(LIST_OF(l, struct round, link));
        usage_clear(&f->usage);
        mem_free(f);
    }
    resp_args_deinit(&all->ahead);
    mem_free(all->by_index);
    mem_free(all);
}
