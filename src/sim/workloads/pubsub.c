#include "sim/workloads/pubsub.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define SPEAKER     0  /* caller */
#define REFUSED     1  /* of a message; the other bits: who has heard it */
#define STALE_PINGS 20 /* are answered, at least, before a cache counts as left stale */

enum step { STEP_HELLO, STEP_SUBSCRIBE, STEP_TRACK, STEP_READ, STEP_CACHED };

struct hearer {
    uint32_t life;
    enum step step;
    int64_t value;
    int64_t newest; /* message that it heard on this connection */
    uint64_t stale_since;
    uint32_t pings; /* since then */
    bool wants;
};

struct listeners {
    struct callers callers;
    struct hearer hearer[CALLERS_MAX];
    struct buf message;
    uint32_t life; /* of the speaker's connection, */
    size_t first;  /* and its first message */
    int64_t value; /* as last acknowledged */
    bool quiet;
};

static bool is_stale(const struct listeners *l, uint32_t i)
{
    const struct hearer *h = &l->hearer[i];
    return h->step == STEP_CACHED && h->life == l->callers.caller[i].lives && h->value < l->value;
}

/* It is silent while a cache is stale: the next write would hide that. */
static bool speak(struct listeners *l, struct caller *c)
{
    char number[24];
    for (uint32_t i = 1; i < l->callers.count; i++)
        if (is_stale(l, i)) return false;
    if (l->life != c->lives) l->life = c->lives, l->first = l->message.size;
    snprintf(number, sizeof number, "%zu", l->message.size);
    buf_u8(&l->message, 0);
    caller_begin(c, "to count and publish");
    caller_put(c, "MULTI", NULL, NULL), caller_put(c, "INCR", "heard", NULL);
    caller_put(c, "INCR", callers_draw(&l->callers, 0, 1) ? "{heard}too" : "elsewhere", NULL);
    caller_put(c, "PUBLISH", "news", number), caller_put(c, "EXEC", NULL, NULL);
    return true;
}

static bool ask(void *ctx, struct caller *c)
{
    static const char *const words[][3] = {{"HELLO", "3"},
                                           {"SUBSCRIBE", "news"},
                                           {"CLIENT", "TRACKING", "ON"},
                                           {"GET", "heard"},
                                           {"PING"}};
    struct listeners *l = ctx;
    struct hearer *h = &l->hearer[c->id];
    if (l->quiet) return false;
    if (c->id == SPEAKER) return speak(l, c);
    if (h->life != c->lives) { /* a late message may reach it at another node */
        h->life = c->lives, h->step = STEP_HELLO, h->newest = 0;
        for (size_t i = 0; i < l->message.size; i++) l->message.data[i] &= (uint8_t) ~(1 << c->id);
    }
    caller_begin(c, words[h->step][0]);
    caller_put(c, words[h->step][0], words[h->step][1], words[h->step][2]);
    return true;
}

static void mark(struct listeners *l, size_t message, uint8_t bit)
{
    uint8_t *bits = &l->message.data[message];
    if (*bits & bit || (*bits && (*bits | bit) & REFUSED))
        sim_fail(l->callers.s, SIM_ATOMICITY,
                 "message %zu was heard twice, or though it was refused", message);
    *bits |= bit;
}

static bool pushed(void *ctx, struct caller *c, struct bytes whole)
{
    struct listeners *l = ctx;
    struct hearer *h = &l->hearer[c->id];
    struct bytes item[3];
    int64_t number;
    if (!reply_items(whole, item, 3)) {
        if (h->step == STEP_CACHED) h->step = STEP_READ;
        SIM_COUNT(l->callers.s, invalidated);
        return true;
    }
    if (!bytes_equal(reply_read(item[0]).text, BYTES("message"))) return false;
    if (!bytes_to_i64(reply_read(item[2]).text, &number) || (size_t)number >= l->message.size)
        return false;
    mark(l, (size_t)number, (uint8_t)(1 << c->id));
    if (number < h->newest && (size_t)number >= l->first)
        sim_fail(l->callers.s, SIM_ATOMICITY, "message %lld was heard behind %lld",
                 (long long)number, (long long)h->newest);
    if (number > h->newest) h->newest = number;
    h->wants = false;
    SIM_COUNT(l->callers.s, messages);
    return true;
}

static void pinged(struct listeners *l, struct caller *c)
{
    struct sim *s = l->callers.s;
    struct hearer *h = &l->hearer[c->id];
    uint64_t now = world_now(s->w);
    if (!is_stale(l, c->id) || !h->pings++) h->stale_since = now;
    if (h->pings > STALE_PINGS &&
        now > h->stale_since + (2 * s->knobs.election_ms + 2000) * MILLISECOND)
        sim_fail(s, SIM_LINEAR, "listener %u, node %u: it has %lld, and is not told of %lld", c->id,
                 c->node + 1, (long long)h->value, (long long)l->value);
}

static void ended(void *ctx, struct caller *c, enum caller_outcome how, struct bytes whole)
{
    struct listeners *l = ctx;
    struct hearer *h = &l->hearer[c->id];
    struct bytes item[3];
    if (c->id == SPEAKER && how == CALLER_REFUSED) mark(l, l->message.size - 1, REFUSED);
    if (how != CALLER_DONE) return;
    if (c->id == SPEAKER) {
        if (reply_items(whole, item, 3)) l->value = reply_read(item[0]).number;
    } else if (!strcmp(c->asks, "PING")) {
        pinged(l, c);
    } else if (h->step++ == STEP_READ) {
        h->value = h->pings = 0;
        (void)bytes_to_i64(reply_read(whole).text, &h->value);
    }
}

static const struct caller_owner owner = {"listener",      'H', ask, ended, .anywhere = true,
                                          .pushed = pushed};

struct listeners *listeners_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6c697374656e));
    if (prng_below(&random, 4)) return NULL;
    struct listeners *l = mem_zalloc(sizeof *l);
    l->callers = (struct callers){.owner = &owner, .ctx = l, .random = random, .count = 3};
    callers_start(&l->callers, s);
    SIM_COUNT(s, listeners);
    return l;
}

void listeners_free(struct listeners *l)
{
    if (!l) return;
    callers_deinit(&l->callers);
    buf_deinit(&l->message);
    mem_free(l);
}

void listeners_demand(struct listeners *l)
{
    if (!l) return;
    for (uint32_t i = 1; i < l->callers.count; i++) l->hearer[i].wants = true;
    callers_wait_long(&l->callers);
}

void listeners_quiet(struct listeners *l)
{
    if (l) l->quiet = true;
}

bool listeners_satisfied(const struct listeners *l, char *missing, size_t size)
{
    for (uint32_t i = 1; l && i < l->callers.count; i++)
        if (l->hearer[i].wants)
            return snprintf(missing, size, "listener %u hears no message", i), false;
    return true;
}
