/* Who listens to what: this node's clients one by one, those of others by their number. */
#include "node/frontend/pubsub_bus.h"
#include "base/hash.h"
#include "base/mem.h"

#define LOOKUP_STEPS  50 /* the cost of finding a channel by name */
#define PATTERN_STEPS 10 /* the cost of a pattern, apart from matching it */

struct topic *topic_find(const struct post *p, uint8_t kind, struct bytes name)
{
    struct topic *t = map_get(&p->by_name, hash64(name, p->seed));
    while (t && !(t->kind == kind && bytes_equal(t->name, name))) t = t->same;
    return t;
}

static struct topic *topic_of(struct post *p, uint8_t kind, struct bytes name)
{
    struct topic *t = topic_find(p, kind, name);
    if (t) return t;
    uint64_t hash = hash64(name, p->seed);
    t = mem_alloc(sizeof *t + name.size);
    *t = (struct topic){.same = map_get(&p->by_name, hash),
                        .id = ++p->topic_id,
                        .kind = kind,
                        .name = {(uint8_t *)(t + 1), name.size}};
    if (name.size) memcpy(t + 1, name.data, name.size);
    list_init(&t->changed), list_init(&t->subscriptions);
    list_push(&p->topics[kind], &t->link);
    map_put(&p->by_name, hash, t);
    return t;
}

void topic_settle(struct post *p, struct topic *t)
{
    if (t->here || t->elsewhere || !list_empty(&t->changed)) return;
    uint64_t hash = hash64(t->name, p->seed);
    struct topic *first = map_remove(&p->by_name, hash), **at = &first;
    while (*at != t) at = &(*at)->same;
    *at = t->same;
    if (first) map_put(&p->by_name, hash, first);
    if (p->delivery.next == &t->link) p->delivery = (struct topic_search){t->link.next};
    list_remove(&t->link);
    mem_free(t->at);
    mem_free(t);
}

void topic_count_at(struct post *p, uint8_t kind, struct bytes name, uint16_t node, uint32_t count)
{
    struct topic *t = topic_of(p, kind, name);
    if (node >= t->nodes) t->at = mem_realloc(t->at, (node + 1u) * sizeof *t->at);
    while (t->nodes <= node) t->at[t->nodes++] = 0;
    t->elsewhere += count - t->at[node];
    t->at[node] = count;
    topic_settle(p, t);
}

bool topics_search(const struct post *p, struct topic_search *s, const struct notice *notice,
                   int64_t *steps, void (*each)(void *ctx, struct topic *t), void *ctx)
{
    const struct list *patterns = &p->topics[TOPIC_PATTERN];
    if (!s->next) {
        struct topic *t = topic_find(p, notice->kind, notice->channel);
        if (t) each(ctx, t);
        *steps -= LOOKUP_STEPS;
        s->next = notice->kind == TOPIC_CHANNEL ? patterns->next : patterns;
    }
    while (s->next != patterns) {
        struct topic *t = LIST_OF(s->next, struct topic, link);
        enum glob_result result = glob_run(&s->glob, t->name, notice->channel, false, steps);
        if (result == GLOB_SUSPENDED) return false;
        if (result == GLOB_MATCH) each(ctx, t);
        *steps -= PATTERN_STEPS;
        *s = (struct topic_search){s->next->next};
    }
    *s = (struct topic_search){0};
    return true;
}

/* ---- of this node's clients ---- */

static void count_here(struct client *c, struct topic *t, uint32_t more)
{
    struct post *p = c->node->post;
    p->used[t->kind] -= t->here > 0;
    t->here += more;
    p->used[t->kind] += t->here > 0;
    c->listener->count[t->kind] += more;
    if (list_empty(&t->changed)) list_push(&p->changed, &t->changed);
}

void listener_add(struct client *c, uint8_t kind, struct bytes name)
{
    struct topic *t = topic_of(c->node->post, kind, name);
    if (!c->listener) {
        c->listener = mem_zalloc(sizeof *c->listener);
        for (int i = 0; i < TOPIC_KINDS; i++) list_init(&c->listener->subscriptions[i]);
    }
    if (map_get(&c->listener->by_topic, t->id)) return;
    struct subscription *s = mem_alloc(sizeof *s);
    *s = (struct subscription){.topic = t, .client = c};
    list_push(&t->subscriptions, &s->of_topic);
    list_push(&c->listener->subscriptions[kind], &s->of_listener);
    map_put(&c->listener->by_topic, t->id, s);
    count_here(c, t, 1);
}

void listener_remove(struct client *c, const struct topic *t)
{
    struct subscription *s = c->listener && t ? map_remove(&c->listener->by_topic, t->id) : NULL;
    if (!s) return;
    count_here(c, s->topic, -1u);
    list_remove(&s->of_topic), list_remove(&s->of_listener);
    mem_free(s);
    if (c->listener->by_topic.count) return;
    map_deinit(&c->listener->by_topic);
    mem_free(c->listener);
    c->listener = NULL;
}

struct topic *listener_first(const struct client *c, uint8_t kind)
{
    if (!listener_count(c, kind)) return NULL;
    return LIST_OF(c->listener->subscriptions[kind].next, struct subscription, of_listener)->topic;
}

void listener_free(struct client *c)
{
    for (uint8_t kind = 0; kind < TOPIC_KINDS; kind++)
        while (listener_count(c, kind)) listener_remove(c, listener_first(c, kind));
}
