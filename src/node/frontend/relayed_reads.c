#include "node/frontend/relayed_reads.h"
#include "base/mem.h"
#include "node/core/rtt.h"
#include "node/frontend/follower_reads.h"

/* A relay takes a second round trip, so it is used only for LOADED_NS after this many requests were
 * unfinished at once. */
#define LOADED_REQUESTS 8u
#define LOADED_NS       (1000 * MS)
#define QUEUE_BYTES_MAX (1u << 20)

struct relayed_reads {
    uint64_t loaded_until;
    struct buf queue; /* in the order of arrival: a struct queued_read, and the encoded command */
    size_t queue_at;
    struct buf args, reply; /* scratch */
};

struct queued_read {
    uint64_t round_min;
    uint32_t group, size;
    uint16_t origin; /* 0 if its connection has closed */
};

static struct relayed_reads *state_of(struct node *n)
{
    if (!n->frontend.relayed_reads)
        n->frontend.relayed_reads = mem_zalloc(sizeof(struct relayed_reads));
    return n->frontend.relayed_reads;
}

void relayed_reads_free(struct node *n)
{
    struct relayed_reads *s = n->frontend.relayed_reads;
    if (!s) return;
    buf_deinit(&s->queue);
    buf_deinit(&s->args);
    buf_deinit(&s->reply);
    mem_free(s);
    n->frontend.relayed_reads = NULL;
}

/* ---- at the client's node ---- */

/* With more groups, the followers are as busy with groups of their own. */
static bool relieves_leader(const struct group *g)
{
    struct node *n = g->node;
    if (n->config.loop_seems_busy) return true;
    if (g->slot_hi - g->slot_lo <= SLOT_COUNT / 2) return false;
    if (n->router.request_count >= LOADED_REQUESTS) state_of(n)->loaded_until = n->now + LOADED_NS;
    return n->now < state_of(n)->loaded_until;
}

/* The leader gets no share, because it has the writes, the rounds and the returned reads. */
static uint16_t follower_for(const struct client *c, const struct group *g)
{
    struct node *n = c->node;
    const struct paxos_config *config = &g->row.config;
    uint16_t leader = group_leader_node(g);
    if (config->count < 2 || !leader) return 0;
    const struct paxos_member *m = &config->member[c->id % (config->count - 1u)];
    if (m->node == leader) m = &config->member[config->count - 1];
    bool is_fit = m->role == PAXOS_VOTER && m->node != n->identity.node &&
                  node_is_reachable(n, m->node) && peer_accepts_leadership(n, m->node);
    return is_fit && !node_allowance(n, m->node) && !node_allowance(n, leader) ? m->node : 0;
}

uint16_t relayed_reads_choose(struct client *c, const struct command *cmd, const struct group *g)
{
    if (!relieves_leader(g)) return 0;
    if (!read_index_covers(cmd)) return client_pause_relays(c), 0;
    if (c->commands < c->read_index.relays_from || !follower_reads_are_enabled(c)) return 0;
    if (!c->requests.reply_expected) return 0; /* only a leader can request more reply credit */
    /* An unanswered write may have an unknown outcome, and only its leader makes reads wait for it.
     */
    if (order_has_requests(&c->order) && !order_has_route(&c->order)) return 0;
    uint16_t to = follower_for(c, g);
    return to && order_may_send(&c->order, g->id, request_route(c->node, to)) ? to : 0;
}

/* ---- at the follower ---- */

static void return_read(struct peer *p, uint64_t id)
{
    peer_put_reply(p, &(struct wire_reply){.id = id, .status = WIRE_FENCED});
}

void relayed_reads_receive(struct peer *p, const struct wire_command *w)
{
    struct node *n = p->node;
    struct relayed_reads *s = state_of(n);
    const struct group *g = group_find(n, w->group);
    size_t at = s->queue.size, size = 0;
    for (uint32_t i = 0; i < w->args.count; i++) size += w->args.v[i].size + 1;
    bool fits = at + size <= node_size_limit(n, QUEUE_BYTES_MAX) && budget_available(n);
    if (!g || !fits || !follower_reads_may_wait(g) || !read_rounds_request(read_rounds_of(g), true))
        return return_read(p, w->id);
    struct queued_read read = {read_rounds_next_number(n), w->group, .origin = p->id};
    buf_append(&s->queue, &read, sizeof read);
    wire_put_command(&s->queue, w);
    read.size = (uint32_t)(s->queue.size - at - sizeof read);
    memcpy(s->queue.data + at, &read, sizeof read);
}

/* The next read of the connection may use the same index, so none may see a later write. */
static bool serve(struct peer *p, struct group *g, const struct wire_command *w,
                  struct group_rounds *rounds)
{
    struct node *n = p->node;
    struct buf *reply = &state_of(n)->reply;
    const struct command *cmd = command_find(&w->args, NULL);
    enum failure why = FAILURE_NONE;
    uint64_t compute_ns = 0;
    struct eval_options o = {w->caller,
                             .reply_credit = w->reply_credit < QUEUE_BYTES_MAX
                                                 ? (size_t)w->reply_credit
                                                 : QUEUE_BYTES_MAX,
                             .cheap_only = slice_is_over(n), .compute_ns = &compute_ns};
    buf_clear(reply);
    if (!cmd || !read_index_covers(cmd) || !command_arity_fits(cmd, &w->args) ||
        io_conn_backlog(p->in) + p->in_frames.size > IO_OUT_HIGH ||
        !read_index_admits(g, &rounds->index, cmd, &w->args, w->caller.db) ||
        replica_index_read(g, cmd, &w->args, &o, &rounds->index, read_rounds_usage(rounds), NULL,
                           &(struct reply){reply, w->caller.version, .failure = &why}) !=
            EVAL_DONE ||
        read_index_is_exceeded(g, &rounds->index))
        return false;
    n->stats.read_index_reads++;
    peer_put_reply(p, &(struct wire_reply){.id = w->id,
                                           .status = WIRE_DONE,
                                           .failure = why,
                                           .visible_position = g->shard->applied,
                                           .reply = buf_bytes(reply),
                                           .compute_us = request_reported_us(compute_ns)});
    return true;
}

/* The reads keep their order, so their indexes never go back. */
void relayed_reads_end_iteration(struct node *n)
{
    struct relayed_reads *s = n->frontend.relayed_reads;
    if (!s) return;
    for (struct queued_read read; s->queue_at < s->queue.size;
         s->queue_at += sizeof read + read.size) {
        memcpy(&read, s->queue.data + s->queue_at, sizeof read);
        struct reader in =
            reader_of(bytes_of(s->queue.data + s->queue_at + sizeof read, read.size));
        struct group *g = group_find(n, read.group);
        struct peer *p = read.origin ? node_peer(n, read.origin) : NULL;
        struct group_rounds *rounds = g ? read_rounds_of(g) : NULL;
        struct wire_command w;
        if (g && read_rounds_is_pending(rounds, read.round_min)) break;
        if (!p || !p->in || !wire_get_command(&in, &w, &s->args)) continue;
        bool has_index = g && rounds->succeeded >= read.round_min && read_index_has_follower(g);
        if (!has_index || !serve(p, g, &w, rounds)) return_read(p, w.id);
    }
    buf_drop_consumed(&s->queue, &s->queue_at);
}

void relayed_reads_peer_lost(const struct peer *p)
{
    struct relayed_reads *s = p->node->frontend.relayed_reads;
    struct queued_read read;
    for (size_t at = s ? s->queue_at : 0; s && at < s->queue.size; at += sizeof read + read.size) {
        memcpy(&read, s->queue.data + at, sizeof read);
        if (read.origin == p->id) read.origin = 0;
        memcpy(s->queue.data + at, &read, sizeof read);
    }
}
