/* The table of pub/sub topics. It holds each subscription of this node's clients, and only the
 * number of subscribers for other nodes. */
#include "node/frontend/frontend.h"
#include "base/hash.h"
#include "base/mem.h"

#define LOOKUP_STEPS  50 /* the cost of finding a channel by name */
#define PATTERN_STEPS 10 /* the cost of a pattern, apart from matching it */

#define EXCESS_STEPS_MAX 100000000 /* per message; more than the costliest single pattern takes */

#define SUBSCRIPTION_BYTES 300 /* a topic, a subscription, and their entries in two maps */
#define NAME_COPIES        4   /* a name is also buffered for the client and for the peers */

static uint64_t estimated_bytes(struct bytes name)
{
    return SUBSCRIPTION_BYTES + NAME_COPIES * (uint64_t)name.size;
}

struct topic *topic_find(const struct pubsub_bus *p, uint8_t kind, struct bytes name)
{
    struct topic *t = map_get(&p->by_name, hash64(name, p->seed));
    while (t && !(t->kind == kind && bytes_equal(t->name, name))) t = t->hash_next;
    return t;
}

static struct topic *topic_of(struct pubsub_bus *p, uint8_t kind, struct bytes name)
{
    struct topic *t = topic_find(p, kind, name);
    if (t) return t;
    uint64_t hash = hash64(name, p->seed);
    t = mem_alloc(sizeof *t + name.size);
    *t = (struct topic){.hash_next = map_get(&p->by_name, hash),
                        .id = ++p->topic_id,
                        .kind = kind,
                        .name = {(uint8_t *)(t + 1), name.size}};
    if (name.size) memcpy(t + 1, name.data, name.size);
    list_init(&t->changed), list_init(&t->subscriptions);
    list_push(&p->topics[kind], &t->link);
    map_put(&p->by_name, hash, t);
    return t;
}

void topic_free_if_unused(struct pubsub_bus *p, struct topic *t)
{
    if (!list_empty(&t->subscriptions) || t->remote_count || !list_empty(&t->changed)) return;
    uint64_t hash = hash64(t->name, p->seed);
    struct topic *first = map_remove(&p->by_name, hash), **at = &first;
    while (*at != t) at = &(*at)->hash_next;
    *at = t->hash_next;
    if (first) map_put(&p->by_name, hash, first);
    if (p->delivery.next == &t->link)
        p->delivery = (struct topic_search){t->link.next, .excess = p->delivery.excess};
    list_remove(&t->link);
    mem_free(t->count_by_node);
    mem_free(t);
}

void topic_set_remote_count(struct pubsub_bus *p, uint8_t kind, struct bytes name, uint16_t node,
                            uint32_t count)
{
    struct topic *t = topic_of(p, kind, name);
    if (node >= t->nodes)
        t->count_by_node = mem_realloc(t->count_by_node, (node + 1u) * sizeof *t->count_by_node);
    while (t->nodes <= node) t->count_by_node[t->nodes++] = 0;
    if (t->remote_count) p->subscription_bytes -= estimated_bytes(t->name);
    t->remote_count += count - t->count_by_node[node];
    if (t->remote_count) p->subscription_bytes += estimated_bytes(t->name);
    t->count_by_node[node] = count;
    topic_free_if_unused(p, t);
}

/* Continues the match of the pattern `t` for delivery. All messages wait for it. */
static enum glob_result match_for_delivery(struct topic_search *s, const struct topic *t,
                                           struct bytes channel, int64_t *steps)
{
    if (list_empty(&t->subscriptions)) return GLOB_MISMATCH;
    int64_t before = *steps;
    enum glob_result result = glob_run(&s->glob, t->name, channel, false, steps);
    s->steps += before - *steps;
    int64_t excess = s->steps - glob_free_steps(channel);
    if (excess <= 0) return result;
    if (result != GLOB_SUSPENDED) s->excess += excess;
    if (result != GLOB_SUSPENDED || s->excess + excess <= EXCESS_STEPS_MAX) return result;
    s->excess += excess;
    LIST_FOR_EACH (struct subscription, subscription, &t->subscriptions, topic_link)
        client_close_async(subscription->client, "matching its pattern against a channel takes "
                                                 "too long; subscribe to simpler patterns");
    return GLOB_MISMATCH;
}

bool topics_search(const struct pubsub_bus *p, struct topic_search *s,
                   const struct message *message, int64_t *steps,
                   void (*each)(void *ctx, struct topic *t), void *ctx)
{
    const struct list *patterns = &p->topics[TOPIC_PATTERN];
    if (!s->next) {
        struct topic *t = topic_find(p, message->kind, message->channel);
        if (t) each(ctx, t);
        *steps -= LOOKUP_STEPS;
        s->next = message->kind == TOPIC_CHANNEL ? patterns->next : patterns;
    }
    while (s->next != patterns) {
        struct topic *t = LIST_OF(s->next, struct topic, link);
        enum glob_result result = s == &p->delivery
                                      ? match_for_delivery(s, t, message->channel, steps)
                                      : glob_run(&s->glob, t->name, message->channel, false, steps);
        if (result == GLOB_SUSPENDED) return false;
        if (result == GLOB_MATCH) each(ctx, t);
        *steps -= PATTERN_STEPS;
        *s = (struct topic_search){s->next->next, .excess = s->excess};
    }
    *s = (struct topic_search){0};
    return true;
}

/* ---- subscriptions of this node's clients ---- */

uint64_t subscriptions_bytes_of_user(const struct pubsub_bus *p, uint32_t user_id)
{
    const uint64_t *bytes = map_get(&p->bytes_by_user, user_id);
    return bytes ? *bytes : 0;
}

static void charge_user(struct pubsub_bus *p, uint32_t user_id, int64_t delta_bytes)
{
    uint64_t *bytes = map_get(&p->bytes_by_user, user_id);
    if (!bytes) map_put(&p->bytes_by_user, user_id, bytes = mem_zalloc(sizeof *bytes));
    *bytes += (uint64_t)delta_bytes;
    p->subscription_bytes += (uint64_t)delta_bytes;
    if (!*bytes) mem_free(map_remove(&p->bytes_by_user, user_id));
}

uint64_t subscriber_bytes_needed(const struct client *c, uint8_t kind, struct bytes name)
{
    const struct topic *t = c->subscriber ? topic_find(c->node->pubsub.bus, kind, name) : NULL;
    return t && map_get(&c->subscriber->by_topic, t->id) ? 0 : estimated_bytes(name);
}

static void add_local_count(struct client *c, struct topic *t, uint32_t delta)
{
    struct pubsub_bus *p = c->node->pubsub.bus;
    p->used[t->kind] -= t->local_count > 0;
    t->local_count += delta;
    p->used[t->kind] += t->local_count > 0;
    c->subscriber->count[t->kind] += delta;
    if (list_empty(&t->changed)) list_push(&p->changed, &t->changed);
}

static void note_command(struct subscriber *all, uint64_t seq)
{
    if (all->command_seq == seq) return;
    all->previous_seq = all->command_seq;
    all->command_seq = seq;
}

static struct subscriber *subscriber_new(uint64_t seq)
{
    struct subscriber *all = mem_zalloc(sizeof *all);
    for (int i = 0; i < TOPIC_KINDS; i++) list_init(&all->subscriptions[i]);
    list_init(&all->leaving);
    all->command_seq = all->message_seq = seq;
    return all;
}

/* A leaving subscription is taken over, because the client would otherwise get messages twice. */
void subscriber_add(struct client *c, uint8_t kind, struct bytes name, uint64_t seq)
{
    struct topic *t = topic_of(c->node->pubsub.bus, kind, name);
    if (!c->subscriber) c->subscriber = subscriber_new(seq);
    struct subscription *s = map_get(&c->subscriber->by_topic, t->id);
    note_command(c->subscriber, seq);
    if (s && !s->leaving) return;
    if (s) {
        list_remove(&s->subscriber_link);
    } else {
        s = mem_alloc(sizeof *s);
        *s = (struct subscription){.topic = t, .client = c, .user_id = c->user->id};
        charge_user(c->node->pubsub.bus, s->user_id, (int64_t)estimated_bytes(name));
        list_push(&t->subscriptions, &s->topic_link);
        map_put(&c->subscriber->by_topic, t->id, s);
    }
    s->leaving = false;
    s->begin_seq = seq;
    list_push(&c->subscriber->subscriptions[kind], &s->subscriber_link);
    add_local_count(c, t, 1);
}

void subscriber_remove(struct client *c, const struct topic *t, uint64_t seq)
{
    struct subscription *s = c->subscriber && t ? map_get(&c->subscriber->by_topic, t->id) : NULL;
    if (!s || s->leaving) return;
    note_command(c->subscriber, seq);
    s->leaving = true;
    s->last_seq = c->subscriber->previous_seq;
    s->end_seq = seq;
    add_local_count(c, s->topic, -1u);
    list_remove(&s->subscriber_link);
    list_push(&c->subscriber->leaving, &s->subscriber_link);
}

static struct subscription *first_of(const struct list *subscriptions)
{
    return LIST_OF(subscriptions->next, struct subscription, subscriber_link);
}

bool subscriber_is_leaving(const struct client *c, uint64_t seq)
{
    const struct subscriber *all = c->subscriber;
    return all && !list_empty(&all->leaving) && first_of(&all->leaving)->end_seq <= seq;
}

void subscriber_finish_leaving(struct client *c, uint64_t seq)
{
    while (subscriber_is_leaving(c, seq)) {
        struct subscription *s = first_of(&c->subscriber->leaving);
        (void)map_remove(&c->subscriber->by_topic, s->topic->id);
        list_remove(&s->subscriber_link);
        list_remove(&s->topic_link);
        charge_user(c->node->pubsub.bus, s->user_id, -(int64_t)estimated_bytes(s->topic->name));
        topic_free_if_unused(c->node->pubsub.bus, s->topic);
        mem_free(s);
    }
    if (!c->subscriber || c->subscriber->by_topic.count) return;
    map_deinit(&c->subscriber->by_topic);
    mem_free(c->subscriber);
    c->subscriber = NULL;
}

/* A message that must follow an unsent confirmation waits for that reply. It takes the first
 * place that keeps the messages in order, because a pipelined UNSUBSCRIBE may follow. */
void subscription_push(struct subscription *s, struct push *push)
{
    struct client *c = s->client;
    struct subscriber *all = c->subscriber;
    uint64_t seq = s->begin_seq > all->message_seq ? s->begin_seq : all->message_seq;
    all->message_seq = seq;
    s->has_had_message = true;
    if (s->leaving && seq > s->last_seq) seq = s->last_seq;
    if (seq < c->replies.seq || c->exec_tail || c->replies.seq < c->pushes_after)
        return push_send(c, push);
    push_send_after(c, seq, push);
}

bool subscription_has_begun(const struct subscription *s)
{
    struct client *c = s->client;
    uint64_t ahead = s->begin_seq - c->replies.seq;
    if (ahead >= c->replies.count || s->has_had_message) return true;
    const struct request *r = client_reply_at(c, (uint32_t)ahead)->request;
    return !r || r->state == REQUEST_DONE;
}

struct subscription *subscriber_any(const struct client *c)
{
    for (int kind = 0; kind < TOPIC_KINDS; kind++)
        if (c->subscriber->count[kind]) return first_of(&c->subscriber->subscriptions[kind]);
    return first_of(&c->subscriber->leaving);
}

struct topic *subscriber_first(const struct client *c, uint8_t kind)
{
    if (!subscriber_count(c, kind)) return NULL;
    return first_of(&c->subscriber->subscriptions[kind])->topic;
}

void subscriber_free(struct client *c)
{
    for (uint8_t kind = 0; kind < TOPIC_KINDS; kind++)
        while (subscriber_count(c, kind))
            subscriber_remove(c, subscriber_first(c, kind), UINT64_MAX);
    subscriber_finish_leaving(c, UINT64_MAX);
}
