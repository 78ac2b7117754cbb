#include "node/replica/catch_up.h"
#include "base/mem.h"
#include "node/core/pace.h"
#include "node/core/rtt.h"

#define LEARN_BYTES (1u << 20)
/* If many groups catch up at once, their messages share this size. */
#define LEARN_BYTES_SHARED (4u << 20)
#define LEARN_BYTES_MIN    (16u << 10)
#define QUEUED_BYTES_MAX   (4u << 20) /* nothing is read for a node to which more is queued */
#define DETOUR_TIMEOUT     (3000 * MS) /* without progress from another replica, a snapshot is sent */
#define LOST_AFTER         (1000 * MS) /* without an acknowledgement, a stream starts again */

struct learn {
    struct list link; /* node->replicas.learns */
    struct wal_read read;
    struct group *group;
    uint16_t to; /* replica */
    uint16_t node;
    uint16_t from; /* the local replica's id; it may be replaced during the read */
};

/* ---- entries that the leader lacks ---- */

static bool has_entry(const struct group_peer *gp, uint64_t position)
{
    return gp->log_first && gp->log_first <= position && position <= gp->chosen;
}

/* Returns another reachable replica that has reported the chosen entry at `position`, or NULL. */
static const struct group_peer *find_source(const struct group *g, uint64_t position)
{
    for (const struct group_peer *gp = g->peer; gp < g->peer + GROUP_PEERS; gp++)
        if (gp->node && gp->replica == group_replica_on(g, gp->node) && has_entry(gp, position) &&
            node_is_reachable(g->node, gp->node))
            return gp;
    return NULL;
}

/* Returns true if the member should get the entries from another replica, instead of a snapshot.
 * That replica's WAL may be damaged, so the member must make progress. */
static bool may_use_detour(struct group *g, struct group_peer *gp, uint64_t position)
{
    struct unserved_fetch *u = &gp->unserved;
    uint64_t now = g->node->now, allowance = node_allowance(g->node, gp->node);
    /* A long pause counts only in part, because the member may have been away. It must not restart
     * the wait, because Paxos may pass on repeated requests at any interval. */
    uint64_t pause = now - u->requested_at, pause_max = LOST_AFTER + allowance;
    if (position != u->position)
        u->since = now;
    else if (pause > pause_max)
        u->since += pause - pause_max;
    u->position = position;
    u->requested_at = now;
    return find_source(g, position) && now < u->since + DETOUR_TIMEOUT + 2 * allowance;
}

/* Makes a follower fetch from another replica if its leader has not got the entries. Paxos then
 * continues with that replica for as long as it makes progress. */
static void start_detour(struct group *g)
{
    struct node *n = g->node;
    uint64_t position = paxos_chosen(g->px) + 1;
    if (paxos_known_chosen(g->px) < position || paxos_installing(g->px)) return;
    const struct group_peer *leader = group_peer(g, group_leader_node(g));
    if (!leader || leader->chosen < position || has_entry(leader, position)) return;
    const struct group_peer *source = find_source(g, position);
    if (!source || !group_due(g, g->wal.detour_at)) return;
    if (position == g->wal.detour_position) {
        group_fetch(g, source->replica);
        group_notify_checker(g, NODE_REPLICA_DETOURED);
    }
    g->wal.detour_position = position;
    g->wal.detour_at =
        n->now + n->config.timing.election_ms * MS / 4 + node_allowance(n, source->node);
    group_schedule_tick(g, g->wal.detour_at);
}

/* ---- one message ---- */

/* Returns the size of the entries' values. */
static size_t learn_send(const struct learn *l, const struct wal_record *records, uint32_t count)
{
    struct group *g = l->group;
    struct paxos_entry *entries = mem_alloc(count * sizeof *entries);
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        entries[i] = records[i].entry;
        entries[i].value = records[i].value.size ? shared_buf_copy(records[i].value) : NULL;
        bytes += records[i].value.size;
    }
    struct paxos_message m = {.type = PAXOS_LEARN,
                              .from = g->replica,
                              .to = l->to,
                              .chosen = paxos_chosen(g->px),
                              .config = g->config_id.position,
                              .ballot = paxos_promised(g->px),
                              .position = entries[0].position,
                              .entry_count = count,
                              .entries = entries};
    if (group_fits_frame(g, &m)) peer_put_paxos(g->node, l->node, g->id, &m);
    for (uint32_t i = 0; i < count; i++) shared_buf_release(entries[i].value);
    mem_free(entries);
    return bytes;
}

/* Anticipates the replica's next FETCH. Paxos either sends the rest from memory, or calls
 * catch_up_serve, which clears `resumed`. */
static void stream_advance(struct group *g, struct group_peer *gp, uint32_t count, size_t bytes)
{
    struct catch_up *s = &gp->catch_up;
    if (s->acked == s->next) s->progress_at = g->node->now;
    s->next += count;
    s->bytes += (uint32_t)bytes;
    s->resumed = true;
    struct paxos_message m = {.type = PAXOS_FETCH,
                              .from = group_replica_on(g, gp->node),
                              .to = g->replica,
                              .position = s->next};
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &m});
}

static void learn_done(void *ctx, struct wal_read *r, const struct wal_record *records,
                       uint32_t count)
{
    struct learn *l = ctx;
    struct group *g = l->group;
    node_begin_event(g->node);
    struct group_peer *gp = group_peer(g, l->node);
    if (gp) gp->reading = false;
    g->wal.learns--;
    g->node->replicas.learn_count--;
    if (gp && !count && g->px) {
        gp->catch_up = (struct catch_up){0};
        /* the WAL has a gap: only older entries remain */
        if (!r->may_retry) {
            gp->unreadable_at = r->position;
            group_peer_needs_snapshot(g, gp);
        }
    } else if (count && g->px && g->replica == l->from) {
        size_t bytes = learn_send(l, records, count) + count * sizeof(struct paxos_entry);
        pace_settle(g->node, l->node, r->bytes_max, bytes);
        g->node->stats.catch_up_log_bytes += bytes;
        if (r->position < wal_first(g->node->wal, g->id))
            group_notify_checker(g, NODE_REPLICA_SERVED_RETAINED);
        if (gp && gp->catch_up.next == r->position)
            stream_advance(g, gp, count, bytes);
        else if (gp)
            gp->last_learn = (struct last_learn){r->position, r->position + count, g->node->now};
    }
    list_remove(&l->link);
    mem_free(l);
}

/* Returns false if the WAL no longer has the position. `gp` is NULL for a former member. */
static bool learn_start(struct group *g, struct group_peer *gp, uint16_t to, uint64_t position,
                        size_t bytes_max)
{
    struct node *n = g->node;
    uint64_t first = wal_first_readable(n->wal, g->id), chosen = paxos_chosen(g->px);
    if (!first || position < first) {
        if (gp && !may_use_detour(g, gp, position)) group_peer_needs_snapshot(g, gp);
        return false;
    }
    uint64_t last = position + PAXOS_ENTRIES_MAX - 1; /* the receiver rejects longer messages */
    struct learn *l = mem_alloc(sizeof *l);
    *l = (struct learn){.read = {.group = g->id,
                                 .position = position,
                                 .last = chosen < last ? chosen : last,
                                 .bytes_max = (uint32_t)bytes_max,
                                 .done = learn_done,
                                 .ctx = l},
                        .group = g,
                        .to = to,
                        .node = group_node_of(g, to),
                        .from = g->replica};
    if (gp) gp->reading = true;
    g->wal.learns++;
    n->replicas.learn_count++;
    n->stats.learned++;
    list_push(&n->replicas.learns, &l->link);
    wal_read(n->wal, &l->read);
    return true;
}

void catch_up_free(struct node *n)
{
    struct list *link;
    while ((link = list_pop(&n->replicas.learns))) mem_free(LIST_OF(link, struct learn, link));
}

/* ---- streams ---- */

/* Returns true if messages of the stream may have been lost. The replica repeats its FETCH, which
 * starts a new stream. */
static bool stream_is_lost(const struct group *g, const struct group_peer *gp)
{
    const struct node *n = g->node;
    const struct peer *p = node_peer(n, gp->node);
    const struct catch_up *s = &gp->catch_up;
    if (!p || !p->out_ready || p->up_since > s->progress_at) return true;
    return n->now > s->progress_at + LOST_AFTER + node_allowance(n, gp->node) &&
           !peer_sending(n, gp->node, g->id);
}

static void stream_pump(struct group *g, struct group_peer *gp)
{
    struct node *n = g->node;
    struct catch_up *s = &gp->catch_up;
    /* If another replica leads, it probably streams the same entries. */
    bool follows = paxos_leader(g->px) && paxos_leader(g->px) != g->replica;
    if (s->resumed || gp->reading || s->bytes >= (follows ? 1 : pace_window_bytes(n))) return;
    size_t bytes = peer_sending(n, gp->node, g->id) ? 0 : pace_take(n, gp->node, LEARN_BYTES);
    if (!bytes)
        group_schedule_tick(g, n->now);
    else if (!learn_start(g, gp, group_replica_on(g, gp->node), s->next, bytes))
        *s = (struct catch_up){0};
}

void catch_up_continue(struct group *g)
{
    start_detour(g);
    for (struct group_peer *gp = g->peer; gp < g->peer + GROUP_PEERS; gp++) {
        if (gp->catch_up.next && stream_is_lost(g, gp)) gp->catch_up = (struct catch_up){0};
        if (gp->catch_up.next) stream_pump(g, gp);
    }
}

/* A replica repeats its request after a short timeout, which a large message may exceed. */
static bool is_on_its_way(const struct group *g, const struct group_peer *gp, uint64_t position)
{
    const struct last_learn *last = &gp->last_learn;
    if (gp->reading) return true;
    return position >= last->first && position < last->end &&
           g->node->now < last->sent_at + g->node->config.timing.election_ms * MS / 2;
}

static size_t message_bytes(const struct node *n)
{
    size_t share = LEARN_BYTES_SHARED / (n->replicas.learn_count + 1);
    if (share > LEARN_BYTES) return LEARN_BYTES;
    return share > LEARN_BYTES_MIN ? share : LEARN_BYTES_MIN;
}

static bool is_congested(const struct group *g, uint16_t node)
{
    const struct peer *p = node_peer(g->node, node);
    return peer_sending(g->node, node, g->id) ||
           (p && p->out_chunker.queued_bytes > QUEUED_BYTES_MAX);
}

void catch_up_serve(struct group *g, uint16_t to, uint64_t position)
{
    struct node *n = g->node;
    uint16_t node = group_node_of(g, to);
    struct group_peer *gp = group_peer(g, node);
    if (!node || node == n->identity.node) return;
    if (gp && (gp->catch_up.next || node_allowance(n, node))) {
        struct catch_up *s = &gp->catch_up;
        if (position > s->next || position < s->acked)
            *s = (struct catch_up){.acked = position, .next = position, .progress_at = n->now};
        s->resumed &= position < s->next;
        stream_pump(g, gp);
    } else if (!(gp && is_on_its_way(g, gp, position)) && !is_congested(g, node)) {
        (void)learn_start(g, gp, to, position, message_bytes(n));
    }
}

/* Returns true if the request belongs to the stream. Otherwise ends the stream. A NACK may be out
 * of date, because it waits for the replica's disk. */
static bool stream_acknowledge(struct group *g, struct group_peer *gp,
                               const struct paxos_message *m)
{
    struct catch_up *s = &gp->catch_up;
    uint64_t position = m->position;
    if (position > s->next || (position < s->acked && m->type == PAXOS_FETCH) ||
        stream_is_lost(g, gp)) {
        *s = (struct catch_up){0};
        return false;
    }
    if (position > s->acked) {
        /* The sizes of single entries are not kept, so they count as equal. */
        s->bytes = (uint32_t)(s->bytes * (s->next - position) / (s->next - s->acked));
        s->acked = position;
        s->progress_at = g->node->now;
    }
    if (s->resumed && position == s->next)
        *s = (struct catch_up){0};
    else
        stream_pump(g, gp);
    return true;
}

bool catch_up_absorbs(struct group *g, const struct paxos_message *m, uint16_t from)
{
    if (!paxos_message_requests_entries(m)) return false;
    struct group_peer *gp = group_peer(g, from);
    if (gp && gp->catch_up.next && stream_acknowledge(g, gp, m)) return true;
    return peer_sending(g->node, from, g->id);
}
