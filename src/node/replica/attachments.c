#include "node/replica/attachments.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/rtt.h"

#define RUNS_AT (WIRE_HEAD + 20) /* the offset in a frame */

#define WINDOW_BYTES       (8u << 20) /* of one leader's unchosen entries; also the largest frame */
#define BUDGET_DIVISOR     16
#define BYTES_MAX          (128u << 20)
#define ABSTAINED_TIMEOUTS 3 /* election timeouts, after the time for connecting */

struct attachment {
    struct list link;
    uint64_t position, hash, added_at;
    struct shared_buf *frame;
};

/* The group need not exist here yet, because its replica may open before the entry arrives. */
struct group_attachments {
    struct list link;
    uint32_t group;
    struct list all; /* by ascending position */
    size_t bytes;
    struct paxos_id lost; /* the newest entry of attachments_note_lost, or zeroes */
};

struct attachment_store {
    struct map by_group;
    struct list groups;
    size_t bytes;
};

/* ---- the store ---- */

static struct group_attachments *find_group(const struct node *n, uint32_t group)
{
    const struct map *all = &n->replicas.attachments->by_group;
    return all->count ? map_get(all, group) : NULL;
}

static struct group_attachments *get_group(struct node *n, uint32_t group)
{
    struct group_attachments *k = find_group(n, group);
    if (k) return k;
    k = mem_zalloc(sizeof *k);
    k->group = group;
    list_init(&k->all);
    list_push(&n->replicas.attachments->groups, &k->link);
    map_put(&n->replicas.attachments->by_group, group, k);
    return k;
}

static struct attachment *attachment_at(const struct list *link)
{
    return LIST_OF(link, struct attachment, link);
}

/* Most searches are for the entry that is applied next, or for the newest one. */
static const struct attachment *find(const struct group_attachments *k, uint64_t position,
                                     uint64_t hash)
{
    if (!k || !k->bytes) return NULL;
    const struct attachment *a = attachment_at(k->all.next);
    if (a->position > position) return NULL;
    if (a->position == position && a->hash == hash) return a;
    for (const struct list *l = k->all.prev; l != &k->all; l = l->prev) {
        a = attachment_at(l);
        if (a->position < position) break;
        if (a->position == position && a->hash == hash) return a;
    }
    return NULL;
}

static size_t size_of(const struct attachment *a)
{
    return sizeof *a + sizeof *a->frame + a->frame->size;
}

static void drop(struct attachment_store *s, struct group_attachments *k, struct attachment *a)
{
    k->bytes -= size_of(a);
    s->bytes -= size_of(a);
    shared_buf_release(a->frame);
    list_remove(&a->link);
    mem_free(a);
}

static size_t bytes_max(const struct node *n)
{
    size_t share = n->config.budget_bytes / BUDGET_DIVISOR;
    if (!share || share > BYTES_MAX) return BYTES_MAX;
    return share > WINDOW_BYTES ? share : WINDOW_BYTES;
}

/* Attachments pile up at a replica that lags, whose oldest ones have long been chosen. */
static void shrink_largest(struct attachment_store *s)
{
    struct group_attachments *largest = NULL;
    LIST_FOR_EACH (struct group_attachments, k, &s->groups, link)
        if (!largest || k->bytes > largest->bytes) largest = k;
    ASSERT(largest && largest->bytes);
    for (size_t target = largest->bytes / 4 * 3; largest->bytes > target;)
        drop(s, largest, attachment_at(largest->all.next));
}

/* Takes over the reference to the frame. */
static void keep(struct node *n, uint32_t group, uint64_t position, uint64_t hash,
                 struct shared_buf *frame)
{
    struct attachment_store *s = n->replicas.attachments;
    struct group_attachments *k = get_group(n, group);
    struct attachment *a = mem_alloc(sizeof *a);
    *a =
        (struct attachment){.position = position, .hash = hash, .added_at = n->now, .frame = frame};
    struct list *next = &k->all;
    while (next->prev != &k->all && attachment_at(next->prev)->position > position)
        next = next->prev;
    list_push(next, &a->link);
    k->bytes += size_of(a);
    s->bytes += size_of(a);
    while (s->bytes > bytes_max(n)) shrink_largest(s);
}

void attachments_expire(struct node *n, uint64_t before)
{
    struct attachment_store *s = n->replicas.attachments;
    LIST_FOR_EACH_SAFE (struct group_attachments, k, &s->groups, link) {
        while (k->bytes && attachment_at(k->all.next)->added_at < before)
            drop(s, k, attachment_at(k->all.next));
        if (k->bytes || (k->lost.origin && n->lifecycle.listening_at >= before)) continue;
        (void)map_remove(&s->by_group, k->group);
        list_remove(&k->link);
        mem_free(k);
    }
}

size_t attachments_bytes(const struct node *n)
{
    return n->replicas.attachments->bytes;
}

size_t attachments_bytes_of(const struct group *g)
{
    const struct group_attachments *k = find_group(g->node, g->id);
    return k ? k->bytes : 0;
}

void attachments_init(struct node *n)
{
    n->replicas.attachments = mem_zalloc(sizeof *n->replicas.attachments);
    list_init(&n->replicas.attachments->groups);
}

void attachments_free(struct node *n)
{
    attachments_expire(n, UINT64_MAX);
    map_deinit(&n->replicas.attachments->by_group);
    mem_free(n->replicas.attachments);
}

/* ---- from the proposal to the application ---- */

bool attachments_have_room(const struct group *g)
{
    const struct group_attachments *k = find_group(g->node, g->id);
    if (!k || g->shard->next == g->shard->applied + 1) return true;
    return k->bytes < WINDOW_BYTES && attachments_bytes(g->node) < bytes_max(g->node) / 2;
}

void attachments_add(struct group *g, uint64_t hash, struct bytes runs)
{
    SCOPED_BUF head = {0};
    size_t begun = wire_begin(&head, WIRE_ATTACHMENT);
    buf_u32(&head, g->id);
    buf_u64(&head, g->shard->next);
    buf_u64(&head, hash);
    wire_end_with_tail(&head, begun, runs);
    struct shared_buf *frame = shared_buf_alloc(RUNS_AT + runs.size);
    memcpy(frame->data, head.data, RUNS_AT);
    memcpy(frame->data + RUNS_AT, runs.data, runs.size);
    keep(g->node, g->id, g->shard->next, hash, frame);
    group_notify_checker(g, NODE_REPLICA_ATTACHED);
}

bool attachments_on_frame(struct node *n, struct bytes payload, struct shared_buf *whole)
{
    struct reader r = reader_of(payload);
    uint32_t group = reader_u32(&r);
    uint64_t position = reader_u64(&r), hash = reader_u64(&r);
    if (r.bad || payload.size > WINDOW_BYTES) return false;
    if (find(find_group(n, group), position, hash)) return true;
    struct bytes frame = bytes_of(payload.data - WIRE_HEAD, WIRE_HEAD + payload.size);
    keep(n, group, position, hash, whole ? shared_buf_retain(whole) : shared_buf_copy(frame));
    return true;
}

uint32_t attachments_of_message(const struct group *g, const struct paxos_message *m,
                                struct shared_buf **frames)
{
    if (m->type != PAXOS_ACCEPT && m->type != PAXOS_PROMISE) return 0;
    const struct group_attachments *k = find_group(g->node, g->id);
    uint32_t count = 0;
    for (uint32_t i = 0; k && i < m->entry_count; i++) {
        const struct attachment *a = find(k, m->entries[i].position, m->entries[i].hash);
        if (a) frames[count++] = a->frame;
    }
    return count;
}

struct bytes attachments_of_entry(const struct group *g, const struct paxos_entry *e)
{
    const struct attachment *a = find(find_group(g->node, g->id), e->position, e->hash);
    return a ? bytes_of(a->frame->data + RUNS_AT, a->frame->size - RUNS_AT) : (struct bytes){0};
}

void attachments_on_applied(const struct group *g, const struct paxos_entry *e)
{
    struct group_attachments *k = find_group(g->node, g->id);
    if (!k) return;
    while (k->bytes && attachment_at(k->all.next)->position <= e->position)
        drop(g->node->replicas.attachments, k, attachment_at(k->all.next));
    /* No entry is valid above one of a later leader (P7 in docs/internals/paxos.md). */
    if (e->origin > k->lost.origin) k->lost = (struct paxos_id){0};
}

/* ---- after a restart ---- */

void attachments_note_lost(const struct group *g, const struct paxos_entry *e)
{
    struct paxos_id *lost = &get_group(g->node, g->id)->lost;
    if (e->origin > lost->origin || (e->origin == lost->origin && e->position > lost->position))
        *lost = (struct paxos_id){.position = e->position, .origin = e->origin};
}

static bool others_can_elect(const struct group *g, bool only_reachable)
{
    uint32_t votes = 0;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        votes += m->replica != g->replica && m->role != PAXOS_LEARNER &&
                 (!only_reachable || node_is_reachable(g->node, m->node));
    }
    return votes >= paxos_quorum_prepare(&g->config);
}

paxos_ballot attachments_lost_ballot(const struct group *g)
{
    const struct node *n = g->node;
    const struct group_attachments *k = find_group(n, g->id);
    if (!k || k->lost.position <= paxos_chosen(g->px)) return 0;
    uint64_t connected_at = n->lifecycle.listening_at + PEER_CONNECT_NS + node_txn_allowance(n);
    uint64_t timeout = n->config.timing.election_ms * MS;
    /* A member that is still absent is a second failure, and the group must not wait for it. */
    if (paxos_ballot_replica(k->lost.origin) != g->replica ||
        !others_can_elect(g, n->now >= connected_at + timeout))
        return 0;
    return n->now < connected_at + ABSTAINED_TIMEOUTS * timeout ? k->lost.origin : 0;
}
