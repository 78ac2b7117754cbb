/* Notices on their way, and what nodes tell each other of their subscribers. Rows of a WIRE_POST,
 * which arrive in their order or, with their connection, not at all:
 *
 *   'c' kind:1 · name blob · count      so many of the sender's clients listen to that
 *   'r' round:8 · heard:8 · flags:1     that was all, up to this round of the sender's; and it has
 *                                       all up to that one of the receiver's. 1: publishers are to
 *                                       wait; 2: it has clients that cache
 *   'n' a notice (redis/command/message.h)
 *   's' blob                            keys that were written (node->stale)
 *
 * A new connection begins with all counts. Until they have come its node gets every notice. */
#include "node/frontend/frontend.h"
#include "redis/command/notify.h"
#include "base/mem.h"

#define FRAME_BYTES (32u << 10)
#define TURN_STEPS  2000000     /* (base/glob.h) of routing notices, and again of delivering them */
#define LAG_BYTES   (4u << 20)  /* wait here, or for a peer: then publishers do */
#define QUEUE_MAX   (64u << 20) /* ... and then notices are dropped */
#define MEET_WITHIN (1000 * MS) /* of its start a node has met all that live */

/* ---- to other nodes ---- */

/* NULL: nothing can be said to it. */
static struct peer *peer_at(const struct node *n, uint16_t id)
{
    struct peer *p = n->peers[id];
    return p && p->out_ready && p->level >= 1 ? p : NULL;
}

static void rows_send(struct peer *p)
{
    struct buf *rows = &p->node->post->peer[p->id].rows;
    if (!rows->size) return;
    size_t begun = wire_begin(&p->out_frames, WIRE_POST);
    buf_append_bytes(&p->out_frames, buf_bytes(rows));
    wire_end(&p->out_frames, begun);
    buf_deinit(rows);
}

static struct buf *row_for(struct peer *p, uint8_t type)
{
    struct buf *rows = &p->node->post->peer[p->id].rows;
    if (rows->size >= FRAME_BYTES) rows_send(p);
    buf_u8(rows, type);
    return rows;
}

static void tell_count(struct peer *p, const struct topic *t)
{
    struct buf *row = row_for(p, 'c');
    buf_u8(row, t->kind);
    buf_blob(row, t->name);
    buf_varint(row, t->here);
}

static void tell_changes(struct post *post, struct peer *p)
{
    struct post_peer *pp = &post->peer[p->id];
    bool fresh = pp->up_since != p->up_since;
    pp->up_since = p->up_since;
    for (int kind = 0; fresh && kind < TOPIC_KINDS && !MUTANT(MUTANT_TOPICS_UNTOLD); kind++)
        for (struct list *l = post->topics[kind].next; l != &post->topics[kind]; l = l->next)
            if (LIST_OF(l, struct topic, link)->here) tell_count(p, LIST_OF(l, struct topic, link));
    for (struct list *l = post->changed.next; l != &post->changed; l = l->next)
        tell_count(p, LIST_OF(l, struct topic, changed));
    if (!fresh && !pp->owed && !post->round_due) return;
    struct buf *row = row_for(p, 'r');
    buf_u64(row, p->node->round);
    buf_u64(row, pp->heard);
    buf_u8(row, (uint8_t)(post->lags | post->tracks << 1));
    pp->owed = false;
}

static size_t waits_for(const struct peer *p)
{
    return io_conn_backlog(p->out) + p->out_bulk.waiting + p->out_frames.size;
}

static void enqueue(struct post *post, const struct notice *notice)
{
    if (post->queue.size - post->queue_at > QUEUE_MAX)
        post->dropped++;
    else
        notice_put(&post->queue, notice);
}

/* ctx: a bit for each node; bit 0 is this one. */
static void add_nodes(void *ctx, struct topic *t)
{
    uint64_t *nodes = ctx;
    *nodes |= t->here > 0;
    for (uint16_t i = 1; i < t->nodes; i++) *nodes |= (uint64_t)(t->at[i] > 0) << i;
}

/* When the turn's steps are used up, every node gets the notice and matches it at its own pace. */
static void route(struct node *n, const struct notice *notice, int64_t *steps)
{
    uint64_t nodes = 0;
    if (!topics_search(n->post, &(struct topic_search){0}, notice, steps, add_nodes, &nodes))
        nodes = UINT64_MAX;
    if (nodes & 1) enqueue(n->post, notice);
    for (uint16_t i = 1; i <= n->node_max; i++) {
        struct peer *p = peer_at(n, i);
        if (!p || (n->post->peer[i].heard && !(nodes >> i & 1))) continue;
        if (waits_for(p) > QUEUE_MAX / 2)
            n->post->dropped++; /* the rest is for the groups */
        else
            notice_put(row_for(p, 'n'), notice);
    }
}

bool post_lags(const struct node *n)
{
    bool young = n->now < n->started_at + MEET_WITHIN;
    for (uint16_t i = 1; i <= n->node_max; i++) {
        const struct peer *p = n->peers[i];
        if (p && (p->out_ready ? waits_for(p) > LAG_BYTES || n->post->peer[i].lags : young))
            return true;
    }
    return n->post->lags;
}

/* ---- from other nodes ---- */

static void take_count(struct peer *p, struct reader *r)
{
    uint8_t kind = reader_u8(r);
    struct bytes name = reader_blob(r);
    uint32_t count = (uint32_t)reader_varint(r);
    r->bad |= kind >= TOPIC_KINDS;
    if (!r->bad) topic_count_at(p->node->post, kind, name, p->id, count);
}

static void take_round(struct peer *p, struct reader *r)
{
    struct post_peer *pp = &p->node->post->peer[p->id];
    uint64_t round = reader_u64(r);
    pp->owed |= round != pp->heard;
    pp->heard = round;
    uint64_t echoed = reader_u64(r);
    pp->knows = echoed <= p->node->round ? echoed : 0; /* a later round is from before a restart */
    uint8_t flags = reader_u8(r);
    pp->lags = flags & 1;
    p->node->stale.wanted |= pp->tracks = flags & 2;
}

bool post_on_frame(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    struct notice notice;
    while (reader_left(&r) && !r.bad) {
        uint8_t type = reader_u8(&r);
        if (type == 'c')
            take_count(p, &r);
        else if (type == 'r')
            take_round(p, &r);
        else if (type == 's')
            track_stale(p->node, reader_blob(&r));
        else if (type == 'n' && notice_next(&r, &notice))
            enqueue(p->node->post, &notice);
        else
            return false;
    }
    return !r.bad;
}

static void forget_node(struct post *post, uint16_t node)
{
    for (int kind = 0; kind < TOPIC_KINDS; kind++)
        for (struct list *l = post->topics[kind].next, *next; l != &post->topics[kind]; l = next) {
            struct topic *t = LIST_OF(l, struct topic, link);
            next = l->next;
            if (node < t->nodes && t->at[node]) topic_count_at(post, t->kind, t->name, node, 0);
        }
    post->peer[node].heard = post->peer[node].knows = 0;
    post->tracks_anew = true;
    post->peer[node].lags = false;
}

void post_peer_lost(struct peer *p)
{
    forget_node(p->node->post, p->id);
}

/* ---- to subscribers ---- */

struct delivery {
    struct notice notice;
    struct buf text;
    int64_t steps; /* left in this turn */
};

static void deliver_to(void *ctx, struct topic *t)
{
    static const char *const word[] = {"message", "smessage", "pmessage"};
    struct delivery *d = ctx;
    struct reply out = {&d->text, 2};
    if (!t->here) return;
    buf_clear(&d->text);
    reply_push(&out, t->kind == TOPIC_PATTERN ? 4 : 3);
    reply_bulk_str(&out, word[t->kind]);
    if (t->kind == TOPIC_PATTERN) reply_bulk(&out, t->name);
    reply_bulk(&out, d->notice.channel);
    reply_bulk(&out, d->notice.message);
    for (struct list *l = t->subscriptions.next; l != &t->subscriptions; l = l->next) {
        struct client *c = LIST_OF(l, struct subscription, of_topic)->client;
        d->text.data[0] = c->version == 3 ? '>' : '*'; /* all else is alike */
        if (!c->ticket || events_may_hear(c->user, &d->notice)) client_give(c, buf_bytes(&d->text));
    }
    d->steps -= (int64_t)(t->here * (20 + d->text.size / 8));
}

static void deliver(struct post *post)
{
    struct reader r =
        reader_of(bytes_of(post->queue.data + post->queue_at, post->queue.size - post->queue_at));
    struct delivery d = {.steps = TURN_STEPS};
    while (d.steps > 0 && notice_next(&r, &d.notice) &&
           topics_search(post, &post->delivery, &d.notice, &d.steps, deliver_to, &d))
        post->queue_at = post->queue.size - reader_left(&r);
    buf_deinit(&d.text);
    buf_drop_taken(&post->queue, &post->queue_at);
}

/* ---- the turn ---- */

struct request *post_answer(struct client *c, const struct command *cmd)
{
    struct post *post = c->node->post;
    struct request *r = request_parent(c, cmd, &(struct cmd_args){0});
    r->children = 1; /* it has its own end */
    r->place = ++c->node->round;
    post->round_due = true;
    list_push(&post->asked, &r->link);
    return r;
}

/* Who is not heard is told all when it is again. */
static bool all_know(struct node *n, uint64_t round)
{
    for (uint16_t i = 1; i <= n->node_max && !MUTANT(MUTANT_SUBSCRIBED_EARLY); i++) {
        bool counts = peer_at(n, i) ? ring_node_heard(n, i)
                                    : n->peers[i] && n->now < n->started_at + MEET_WITHIN;
        if (counts && n->post->peer[i].knows < round) return false;
    }
    return true;
}

static void answer_asked(struct node *n)
{
    while (!list_empty(&n->post->asked)) {
        struct request *r = LIST_OF(n->post->asked.next, struct request, link);
        if (!all_know(n, r->place) && !node_due(n, r->deadline)) return;
        r->children = 0;
        request_done(r);
    }
}

/* Does every other node tell this one what it writes, and has it done so since the last turn? */
static bool hears_all(struct node *n)
{
    struct post *post = n->post;
    bool all = true;
    for (uint16_t i = 1; i <= n->node_max; i++) {
        const struct peer *p = peer_at(n, i);
        uint8_t state = n->ring_node[i].state;
        if (!n->peers[i] || n->ring_node[i].witness ||
            (!p && (state == RING_NODE_GONE || state == RING_NODE_REMOVED)))
            continue;
        post->tracks_anew |= p && post->peer[i].up_since != p->up_since;
        all &= ring_node_heard(n, i) && post->peer[i].knows >= post->tracks_since;
    }
    if (!post->tracks_anew) return all;
    post->tracks_anew = false;
    post->tracks_since = n->round += !post->round_due;
    post->round_due = true;
    return n->node_max == 1;
}

/* Returns the round up to which no writer need wait for it. */
static uint64_t stale_tell(struct node *n, uint16_t id, struct bytes keys)
{
    static const uint64_t all = STALE_ALL;
    struct post_peer *pp = &n->post->peer[id];
    struct peer *p = peer_at(n, id);
    bool room = p && waits_for(p) + keys.size < QUEUE_MAX / 2;
    if (room && (pp->missed || keys.size))
        buf_blob(row_for(p, 's'), pp->missed ? bytes_of(&all, 8) : keys);
    pp->missed = !room && (pp->missed || keys.size);
    return ring_node_heard(n, id) ? pp->knows : n->round;
}

static void stale_turn(struct node *n)
{
    struct post *post = n->post;
    struct bytes keys = buf_bytes(&n->stale.keys);
    bool tracks = n->tracking->trackers.count > 0;
    if (keys.size || (tracks != post->tracks && !post->round_due))
        n->round++, post->round_due = true;
    post->tracks_anew |= tracks && !post->tracks;
    post->tracks = tracks;
    track_stale(n, keys);
    track_turn(n, !tracks || hears_all(n));
    n->stale.wanted = tracks || n->tracking->keys.count;
    uint64_t told = n->round;
    for (uint16_t i = 1; i <= n->node_max; i++) {
        if (!post->peer[i].tracks || !n->peers[i]) continue;
        uint64_t knows = stale_tell(n, i, keys);
        if (knows < told) told = knows;
        n->stale.wanted = true;
    }
    if (told > n->stale.told) n->stale.told = told, n->advanced = true;
    buf_deinit(&n->stale.keys);
}

bool post_turn(struct node *n)
{
    struct post *post = n->post;
    struct notice notice;
    if (n->notices.size) {
        int64_t steps = TURN_STEPS;
        for (struct reader r = reader_of(buf_bytes(&n->notices)); notice_next(&r, &notice);)
            if (notice.kind != NOTICE_READ) route(n, &notice, &steps);
        buf_deinit(&n->notices);
    }
    if (post->queue.size) {
        io_doing(n->io, "giving notices", UINT32_MAX);
        deliver(post);
        bool lags = post->queue.size - post->queue_at > LAG_BYTES;
        post->round_due |= lags != post->lags;
        post->lags = lags;
    }
    if (n->stale.wanted) stale_turn(n);
    for (uint16_t i = 1; i <= n->node_max; i++)
        if (peer_at(n, i)) tell_changes(post, n->peers[i]), rows_send(n->peers[i]);
    for (struct list *l; (l = list_pop(&post->changed));)
        topic_settle(post, LIST_OF(l, struct topic, changed));
    post->round_due = false;
    answer_asked(n);
    return post->queue.size > 0;
}

/* ---- life ---- */

static void add_subscribers(void *ctx, struct topic *t)
{
    *(uint64_t *)ctx += t->here + t->elsewhere;
}

static uint64_t audience_count(const struct audience *a, struct view *v, uint8_t kind,
                               struct bytes channel)
{
    uint64_t count = 0;
    int64_t before = AUDIENCE_STEPS_MAX - v->meters.audience_steps, steps = before;
    bool exact = topics_search((const struct post *)a, &(struct topic_search){0},
                               &(struct notice){kind, channel}, &steps, add_subscribers, &count);
    v->meters.audience_steps += before - steps;
    v->work += (uint64_t)(before - steps);
    return exact || count ? count : 1;
}

void post_init(struct node *n)
{
    struct post *post = n->post = mem_zalloc(sizeof *post);
    post->audience.count = audience_count;
    n->audience = &post->audience;
    post->seed = n->identity.lives.id[0];
    track_init(n);
    /* A random start keeps the rounds of this process apart from those that peers may still echo
     * from before a restart, and leaves room for more than 2^63 rounds. */
    n->round = n->identity.lives.id[0] >> 1;
    for (int kind = 0; kind < TOPIC_KINDS; kind++) list_init(&post->topics[kind]);
    list_init(&post->changed), list_init(&post->asked);
}

void post_free(struct node *n)
{
    struct post *post = n->post;
    if (!post) return;
    for (struct list *l; (l = list_pop(&post->changed));)
        topic_settle(post, LIST_OF(l, struct topic, changed));
    for (uint16_t i = 1; i <= n->node_max; i++) forget_node(post, i);
    map_deinit(&post->by_name);
    track_turn(n, true);
    mem_free(n->tracking), buf_deinit(&n->stale.keys);
    buf_deinit(&post->queue), buf_deinit(&n->notices);
    mem_free(post);
}
