/* Room for replies between nodes, and the order of what waits at a leader.
 *
 * A node that forwards a command says how much room it has for the reply: what its client's last
 * replies took, 256 KiB at most. A leader that finds the reply to be larger does nothing, says what
 * it takes, and keeps the command; what came behind it from the same client waits too. The node
 * lets it come when all before it has been answered and read, and not too much is under way from
 * that leader. So replies that nobody can take are not computed, and what a node may be sent is
 * known before it is: for each client IO_OUT_HIGH and one reply, of large ones ALLOWED_MAX a
 * leader. */
#include "node/router/request.h"
#include "base/assert.h"
#include "base/hash.h"

#define ALLOWED_MAX (8u << 20) /* bytes, or one reply */
#define ROOM_BUSY   4096u      /* for a reply to a peer that has IO_OUT_HIGH to read already */

/* ---- where the client is ---- */

static void tell(const struct request *r, uint64_t id, size_t room)
{
    struct peer *p = r->node->peers[r->sent_to];
    if (!r->mapped || !p || !p->out_ready) return;
    peer_put_command(p, &(struct wire_command){.id = id,
                                               .client = request_asker(r),
                                               .group = r->group,
                                               .version = r->version,
                                               .room = room});
}

void room_settle(struct request *r)
{
    struct peer *p = r->node->peers[r->sent_to];
    list_remove(&r->wants);
    if (r->allowed) {
        ASSERT(p && p->allowed >= r->allowed);
        p->allowed -= r->allowed;
        r->node->memory.allowed -= r->allowed;
    }
    r->allowed = r->wanted = 0;
}

void room_wanted(struct request *r, struct bytes size)
{
    struct reader in = reader_of(size);
    uint64_t wanted = reader_u64(&in);
    room_settle(r); /* it may have grown since it was allowed */
    r->wanted = in.bad || wanted > REPLY_MAX ? REPLY_MAX : wanted ? (size_t)wanted : 1;
    list_push(&r->node->wants, &r->wants);
}

/* Its turn has come, and not too much is under way. */
static bool may_come(const struct request *r)
{
    const struct request *asked = r->parent ? r->parent : r;
    const struct peer *p = r->node->peers[r->sent_to];
    if (p->allowed && p->allowed + r->wanted > ALLOWED_MAX) return false;
    return !asked->client || client_awaits(asked->client, asked);
}

void rooms_turn(struct node *n)
{
    struct list *next;
    for (struct list *l = n->wants.next; l != &n->wants; l = next) {
        next = l->next;
        struct request *r = LIST_OF(l, struct request, wants);
        if (!may_come(r)) continue;
        if (!budget_has(n, n->memory.allowed)) return;
        list_remove(&r->wants);
        r->allowed = r->wanted;
        n->peers[r->sent_to]->allowed += r->allowed;
        n->memory.allowed += r->allowed;
        client_reserve(r, r->allowed);
        tell(r, r->id, r->allowed);
    }
}

void room_call_off(struct request *r, bool all)
{
    tell(r, all ? 0 : r->id, 0);
}

/* ---- at the leader ---- */

size_t room_now(const struct request *r)
{
    if (!r->origin) return REPLY_MAX; /* its client is here */
    if (MUTANT(MUTANT_ROOM_ENDLESS)) return REPLY_MAX;
    if (!r->origin_conn || r->wanted || r->room == REPLY_MAX) return r->room;
    bool busy = io_conn_backlog(r->origin_conn) > IO_OUT_HIGH;
    return busy && r->room > ROOM_BUSY ? ROOM_BUSY : r->room;
}

void room_lacks(struct request *r)
{
    struct node *n = r->node;
    struct buf size = {0};
    r->large = true;
    r->wanted = n->reply_wanted;
    if (!r->origin_conn) { /* nobody will ever allow it */
        r->gone = true;
        group_signal(n->group[r->group], CAUSE_ANY);
        return;
    }
    buf_u64(&size, r->wanted);
    peer_put_reply(
        n->peers[r->origin],
        &(struct wire_reply){.id = r->origin_id, .status = WIRE_LARGE, .reply = buf_bytes(&size)});
    buf_deinit(&size);
}

/* Nobody reads what it would answer. What it writes is done all the same, as if it were alone, but
 * for what it would take from a queue. */
static void forget_reader(struct request *r)
{
    r->gone = !r->writes || r->command->awaits;
    r->room = REPLY_MAX;
    r->large = false;
    park_end(r);
}

static uint64_t order_key(uint16_t origin, uint64_t asker, uint32_t group)
{
    return hash_mix(asker ^ hash_mix((uint64_t)group << 16 | origin));
}

void room_told(struct peer *p, const struct wire_command *w)
{
    struct node *n = p->node;
    struct request *r = map_get(&n->first_of, order_key(p->id, w->client, w->group));
    if (!r || (w->id && w->id != r->origin_id)) return;
    if (w->room) {
        r->room = w->room < REPLY_MAX ? (size_t)w->room : REPLY_MAX;
        r->large = false;
    } else {
        forget_reader(r);
        for (struct list *l = r->behind.next; !w->id && l != &r->behind; l = l->next)
            forget_reader(LIST_OF(l, struct request, link));
    }
    group_signal(n->group[r->group], CAUSE_ANY);
}

/* ---- order ---- */

static uint64_t key_of(const struct request *r)
{
    return order_key(r->origin, r->origin_client, r->group);
}

bool order_follows(struct request *r)
{
    struct node *n = r->node;
    struct request *first = n->first_of.count ? map_get(&n->first_of, key_of(r)) : NULL;
    if (!first) return false;
    r->state = REQUEST_WAITING;
    r->follows = true;
    list_push(&first->behind, &r->link);
    return true;
}

/* A first one that has not been tried yet has just replaced one that timed out. */
bool order_is_locked_out(const struct request *r)
{
    const struct request *first = map_get(&r->node->first_of, key_of(r));
    return first && !first->large && (first->barred || first->cause == CAUSE_ANY);
}

void order_waits(struct request *r)
{
    ASSERT(r->origin && !r->first && !r->follows);
    r->first = true;
    map_put(&r->node->first_of, key_of(r), r);
}

/* The next one takes its place in the group's waiting list, with all that are behind; the last
 * place, if their asker has used up the slice. */
void order_passes(struct request *r)
{
    struct node *n = r->node;
    if (!r->first) return;
    r->first = false;
    (void)map_remove(&n->first_of, key_of(r));
    struct list *link = list_pop(&r->behind);
    if (!link) return;
    struct request *next = LIST_OF(link, struct request, link);
    list_join(&next->behind, &r->behind);
    next->follows = false;
    next->cause = n->group[r->group]->awaited = CAUSE_ANY;
    order_waits(next);
    bool last = list_empty(&r->link) || slice_is_over(n);
    list_push_front(last ? n->group[r->group]->waiting.prev : &r->link, link);
    group_signal(n->group[r->group], CAUSE_ANY);
}
