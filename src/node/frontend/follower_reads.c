/* The rounds of read indexes, and the clients that wait for them (follower_reads.h). The rules R1
 * to R12 and C1 to C4 are those of docs/internals/read-index.md. */
#include "node/frontend/follower_reads.h"
#include "base/assert.h"
#include "base/crash.h"
#include "base/mem.h"
#include "node/core/settings.h"
#include "node/frontend/cut_read.h"
#include "node/router/last_reply.h"
#include "node/router/prefetch.h"
#include "node/core/rtt.h"
#include "node/router/window.h"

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

#define CUT_ARGS_MAX     4096 /* of a pipeline; the next commands get another cut */
#define CUT_SAME_MAX     8    /* a pipeline that begins with more reads of one group gets no cut */
#define CUT_FAILURES_MAX 6    /* a client that always fails tries once in 2^6 times */
#define CUT_SHARE_NS     (2 * MS) /* see cuts_due_at */

struct round {
    struct list link; /* in follower.rounds, oldest first */
    struct follower *follower;
    uint32_t group;
    uint64_t number; /* rounds are numbered when they are sent */
    uint64_t began_at;
    uint64_t answered_at;  /* 0: not yet */
    bool is_urgent;        /* it is not only for cuts */
    uint64_t delays_until; /* the rounds of later cuts wait for its answer until then */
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
    uint64_t number;        /* of the latest round whose position was applied; 0: none */
    uint64_t failed_number; /* of the latest round that was sent in vain */
    struct read_index index;
    uint64_t paused_until;
    struct read_usage usage;
    uint64_t report_at;
};

/* The positions that this node's replicas had applied at one instant, after the first `end` bytes
 * of a connection had arrived. The rounds from client_read_index.round_min on follow that instant.
 */
struct read_cut {
    uint64_t end;
    uint32_t count, answered; /* the rounds of the first `answered` parts have ended */
    struct cut_part {
        struct follower *follower;
        uint32_t group;
        uint64_t position;
    } part[];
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
    uint64_t sent; /* the number of the latest round */
    struct list busy, fetches;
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

/* Returns the oldest round of the group from `number` on, or NULL. */
static struct round *round_find(struct follower *f, uint64_t number)
{
    LIST_FOR_EACH (struct round, r, &f->rounds, link)
        if (r->number >= number && r->group == f->group) return r;
    return NULL;
}

/* Returns the next round for which a client's cut must wait, or NULL. */
static struct round *cut_next_round(const struct client_read_index *x)
{
    for (struct read_cut *cut = x->cut; cut && cut->answered < cut->count; cut->answered++) {
        struct follower *f = cut->part[cut->answered].follower;
        if (f->number < x->round_min) return round_find(f, x->round_min);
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
static struct round *round_share(struct follower *f, uint64_t number)
{
    struct round *r = round_find(f, number);
    if (r || f->round_count == ROUNDS_MAX) return r;
    r = mem_alloc(sizeof *r);
    *r = (struct round){
        .follower = f, .group = f->group, .number = ROUND_UNSENT, .began_at = f->node->now};
    list_init(&r->clients);
    list_push(&f->rounds, &r->link);
    f->round_count++;
    mark_busy(f);
    return r;
}

/* Like round_share, but the round is sent in this iteration at the latest. */
static struct round *round_from(struct follower *f, uint64_t number)
{
    struct round *r = round_share(f, number);
    if (r) r->is_urgent = true;
    return r;
}

/* A resent round may be answered after a later one. Its index then serves for both. */
static void adopt(struct follower *f, const struct round *r)
{
    if (r->number < f->number) return;
    if (!f->number || r->index.applied >= f->index.applied) f->index = r->index;
    f->number = r->number;
}

static void round_end(struct round *r, bool usable)
{
    struct follower *f = r->follower;
    uint64_t now = f->node->now;
    usable &= r->group == f->group;
    if (usable)
        adopt(f, r);
    else if (!list_empty(&r->clients))
        f->paused_until = now + PAUSE_FACTOR * (now - r->began_at);
    if (!usable && r->number != ROUND_UNSENT && r->number > f->failed_number)
        f->failed_number = r->number;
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
    else if (g->shard->applied >= r->index.position)
        round_end(r, true);
    else if (node_due(n, r->answered_at + LAG_NS_MAX + leader_allowance(g) / 2))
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
    if (!r->is_urgent) r->delays_until = n->now + CUT_SHARE_NS + leader_allowance(g) / ROUNDS_MAX;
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

/* A cut needs a round in each of its groups. These wait briefly for the answers to earlier cuts, so
 * that more clients share them as the load grows. */
static uint64_t cuts_due_at(const struct list *busy)
{
    uint64_t at = 0;
    LIST_FOR_EACH (const struct follower, f, busy, busy) {
        LIST_FOR_EACH (const struct round, r, &f->rounds, link)
            if (!r->answered_at && r->delays_until > at) at = r->delays_until;
    }
    return at;
}

uint64_t follower_reads_end_iteration(struct node *n)
{
    if (!n->frontend.follower_reads) return UINT64_MAX;
    struct list *busy = &n->frontend.follower_reads->busy;
    uint64_t due_at = cuts_due_at(busy), next_at = UINT64_MAX;
    LIST_FOR_EACH_SAFE (struct follower, f, busy, busy) {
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
    prefetch_pipeline(c, &f->fetch);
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
 * Sets *covered_end to the end of the input that these rounds serve. The rounds of different groups
 * have no order, so in an ordered pipeline that input has only commands for the group `own`. */
static bool prepare_pipeline(struct client *c, const struct group *own, uint64_t *covered_end)
{
    bool one_group = c->order.sharded;
    const struct group *other[AHEAD_MAX];
    uint32_t others = 0;
    struct upcoming u;
    *covered_end = one_group ? window_command_end(c) : window_input_end(c);
    for (uint32_t i = 0; i < AHEAD_MAX && window_peek(c, i, &u); i++) {
        if (!u.command) return false;
        if (u.command->flags & CMD_LOCAL && u.command->flags & CMD_FAST) continue;
        if (!read_index_covers(u.command)) return false;
        const struct group *g = c->node->group_count == 1 ? own : window_group(c, &u);
        if (one_group && g != own) return true;
        if (one_group) *covered_end = u.end;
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
    x->round_min = prepare_pipeline(c, g, &x->covered_end) ? state_of(c->node)->sent + 1 : 0;
    x->covered_epoch = c->node->leader_epoch;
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
    if (read_index_is_exceeded(g, &f->index)) c->read_index.round_min = 0;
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
    follower_reads_end_cut(c); /* a merge has left only one group */
    struct follower *f = follower_of(g);
    if (order_changes_group(&c->order, g->id)) return false;
    /* A split may have spread the covered commands over several groups. */
    if (c->order.strict && x->covered_epoch != c->node->leader_epoch) x->covered_end = 0;
    if (window_command_end(c) > x->covered_end) {
        /* R6. A request that is created later resets round_min. */
        bool follows = order_has_requests(&c->order);
        if (follows || c->node->now < f->paused_until) return false;
        cover_input(c, g);
    }
    if (!x->round_min) return false;
    return f->number < x->round_min ? wait_for_round(c, f, x->round_min)
                                    : evaluate(c, cmd, a, g, f, o);
}

/* A write with an unknown outcome may be pending at the leader, where later reads wait for it. */
bool follower_reads_are_enabled(const struct client *c)
{
    const struct node *n = c->node;
    return setting_number(n, SETTING_READ_INDEX) && !n->config.redirect &&
           !n->frontend.shutdown.stopping && !c->readonly && !c->tracker && !c->follow_epoch &&
           !c->read_index.had_unknown;
}

bool follower_reads_try(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct group *g, struct eval_options options)
{
    /* A wrapped command, such as that of an EXEC, cannot be dispatched again. */
    if (!(cmd->flags & CMD_READONLY) || cmd != c->last_command || c->exec_tail) return false;
    bool repeats = c->read_index.attempts, done = false;
    if (read_index_covers(cmd)) {
        done = follower_reads_are_enabled(c) && try_read(c, cmd, a, g, &options);
        c->node->stats.read_index_forwarded += repeats && !done;
    } else if (cmd->parent && cmd->first && !repeats && g->node->frontend.follower_reads) {
        /* OBJECT IDLETIME and OBJECT FREQ must reflect the reads that this node has served. A
         * tracked read must not wait, because its only invalidation could precede its reply. */
        struct follower *f = follower_of(g);
        bool may_wait = !c->tracker;
        done = may_wait && f->usage.reads && wait_for_round(c, f, ROUND_UNSENT);
    }
    return done;
}

uint64_t follower_reads_next_round(const struct group *g)
{
    return may_follow(g) && round_from(follower_of(g), ROUND_UNSENT) ? state_of(g->node)->sent + 1
                                                                     : 0;
}

/* A later round is not awaited, because new ones may keep failing too. */
bool follower_reads_round_has_ended(const struct group *g, uint64_t number,
                                    struct usable_round *out)
{
    struct follower *f = follower_of(g);
    if (f->number < number) return f->failed_number >= number || !round_find(f, number);
    if (!read_index_has_follower(g)) return true;
    if (!f->usage.reads) f->report_at = g->node->now + REPORT_DELAY_NS;
    mark_busy(f);
    *out = (struct usable_round){&f->index, &f->usage};
    return true;
}

/* ---- reads over groups ---- */

struct cut_plan {
    struct node *node;
    bool possible;
    uint64_t end; /* of its last command, among the bytes of the connection */
    uint32_t count;
    const struct group *group[READ_CUT_GROUPS_MAX];
};

static void plan_key(void *ctx, struct bytes key)
{
    struct cut_plan *p = ctx;
    const struct group *g = group_at_slot(p->node, node_slot(p->node, key));
    for (uint32_t i = 0; i < p->count; i++)
        if (p->group[i] == g) return;
    p->possible &= p->count < READ_CUT_GROUPS_MAX && read_index_can_cut(g) &&
                   p->node->now >= follower_of(g)->paused_until;
    if (p->possible) p->group[p->count++] = g;
}

/* Lists the groups of a read and of the pipeline behind it. Returns false unless that has only
 * reads, because a batch is faster than a cut and then a batch. */
static bool plan_cut(struct cut_plan *p, const struct client *c, const struct command *cmd,
                     const struct cmd_args *a)
{
    struct upcoming u = {cmd, *a, window_command_end(c)};
    uint32_t commands = 0, args = 0;
    do {
        if (!u.command || u.args.count > CUT_ARGS_MAX || (p->count == 1 && commands > CUT_SAME_MAX))
            return false;
        if (u.command->kind != CMD_IS_ECHO &&
            !(read_index_covers(u.command) && command_keys(u.command, &u.args, plan_key, p) &&
              p->possible))
            return false;
        args += u.args.count;
        p->end = u.end;
    } while (args < CUT_ARGS_MAX && window_peek(c, commands++, &u));
    return p->count > 1;
}

/* C3. A leader withholds its answers during a freeze, so an index from after the latest SNAP entry
 * proves that the freeze has ended. */
static bool is_thawed(const struct group *g, const struct follower *f)
{
    return f->number && read_index_is_current(g, f->index.applied);
}

/* C1. Returns true if the client now waits for the rounds of a new cut. */
static bool begin_cut(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct client_read_index *x = &c->read_index;
    struct cut_plan p = {c->node, .possible = true};
    if (!plan_cut(&p, c, cmd, a)) return false;
    struct read_cut *cut = x->cut = mem_alloc(sizeof *cut + p.count * sizeof *cut->part);
    *cut = (struct read_cut){p.end, p.count};
    for (uint32_t i = 0; i < p.count; i++) {
        struct follower *f = follower_of(p.group[i]);
        cut->part[i] = (struct cut_part){f, f->group, p.group[i]->shard->applied};
        p.possible &= round_share(f, ROUND_UNSENT) && is_thawed(p.group[i], f);
    }
    x->round_min = state_of(c->node)->sent + 1;
    x->covered_end = 0;
    if (p.possible)
        stall(c, &cut_next_round(x)->clients);
    else
        follower_reads_end_cut(c);
    return p.possible;
}

void follower_reads_end_cut(struct client *c)
{
    mem_free(c->read_index.cut);
    c->read_index.cut = NULL;
}

/* Adds a group to the read. Returns false if the cut has no validated position for it. */
static bool add_group(struct cut_read *read, const struct client_read_index *x, struct group *g)
{
    const struct cut_part *part = x->cut->part, *end = part + x->cut->count;
    while (part < end && part->group != g->id) part++;
    struct follower *f = follower_of(g);
    if (part == end || !read_index_can_cut(g) || !read_index_is_current(g, part->position))
        return false;
    if (f->number < x->round_min) return false;
    /* A replica that is reopened applies its log again. */
    if (g->shard->applied < f->index.position || g->shard->applied < part->position) return false;
    if (read->time_ms < f->index.time_ms) read->time_ms = f->index.time_ms;
    if (!f->usage.reads) f->report_at = g->node->now + REPORT_DELAY_NS;
    mark_busy(f);
    read->group[read->count] = g;
    read->usage[read->count] = &f->usage;
    read->state[read->count++] = (struct shard_cut){g->shard, part->position};
    return true;
}

struct cut_keys {
    struct client *client;
    struct cut_read *read;
    bool admitted;
};

static void admit_key(void *ctx, struct bytes key)
{
    struct cut_keys *k = ctx;
    struct client *c = k->client;
    struct group *g = group_at_slot(c->node, node_slot(c->node, key));
    uint32_t i = 0;
    while (i < k->read->count && k->read->group[i] != g) i++;
    k->admitted = k->admitted && (i < k->read->count || add_group(k->read, &c->read_index, g)) &&
                  read_index_admits_key(g, &follower_of(g)->index, c->db, key);
}

/* C2. Returns true if the reply is queued, or if the client will try again. */
static bool read_at_cut(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct cut_read read; /* too large to be cleared for each GET */
    read.count = 0;
    read.time_ms = 0;
    struct cut_keys keys = {c, &read, c->read_index.round_min != 0};
    if (!command_keys(cmd, a, admit_key, &keys) || !keys.admitted || !read.count) return false;
    enum eval_result result = cut_read_evaluate(&read, c, cmd, a);
    return result == EVAL_DONE ||
           retry_later(c, read.group[result == EVAL_CACHE_MISS ? read.missed : 0], result);
}

/* C4. A client whose keys keep changing backs off, because each failure costs it a round trip. */
static bool continue_cut(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct client_read_index *x = &c->read_index;
    bool served = follower_reads_are_enabled(c) && read_at_cut(c, cmd, a);
    if (served && (x->repeats || window_command_end(c) < x->cut->end)) return true;
    follower_reads_end_cut(c);
    if (served) {
        if (x->cut_failures) x->cut_failures--;
    } else {
        x->cut_skips = (uint8_t)((1u << x->cut_failures) - 1);
        if (x->cut_failures < CUT_FAILURES_MAX) x->cut_failures++;
        c->node->stats.read_index_forwarded++;
    }
    return served;
}

bool follower_reads_try_cut(struct client *c, const struct command *cmd, const struct cmd_args *a,
                            const struct group *g)
{
    struct client_read_index *x = &c->read_index;
    uint64_t end = window_command_end(c);
    bool is_read = read_index_covers(cmd) && cmd == c->last_command && !c->exec_tail &&
                   order_is_settled(&c->order);
    if (x->cut && is_read && end <= x->cut->end) return continue_cut(c, cmd, a);
    if (x->cut) follower_reads_end_cut(c);
    bool may_span = !g || (window_has_more(c) && c->order.sharded && end > x->covered_end);
    if (!is_read || !may_span || x->attempts || !follower_reads_are_enabled(c)) return false;
    if (!x->cut_skips) return begin_cut(c, cmd, a);
    x->cut_skips--;
    return false;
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
    mem_free(all->by_index);
    mem_free(all);
}
