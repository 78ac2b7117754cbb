#include "sim/workloads/overload.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define SQUADS      6 /* of CALLERS_MAX clients */
#define BURST_EVERY (700 * MILLISECOND)
#define BURST_LASTS (10 * MILLISECOND)

struct request_state {
    bool writes;
    int64_t floor; /* the highest value that any client had seen when the request was sent */
};

struct squad {
    struct callers callers;
    struct crowd *crowd;
    bool demanded; /* one of its clients has yet to complete a request without faults */
    struct request_state request[CALLERS_MAX];
};

struct crowd {
    struct squad squad[SQUADS];
    char key[2][CALLER_KEY_MAX];
    int64_t highest; /* value in any reply */
    int64_t ceiling; /* increments that were sent and not refused */
    bool demands, quiet;
};

static uint64_t dice_of(const struct sim *s)
{
    return hash_mix(s->options.seed ^ 0x63726f7764);
}

static bool takes_part(const struct sim *s)
{
    return dice_of(s) % 8 == 0;
}

uint32_t crowd_queue_ms(const struct sim *s)
{
    static const uint32_t ms[] = {0, 1, 5, 200};
    return takes_part(s) ? ms[dice_of(s) / 8 % 4] : 0;
}

static void put_script(struct caller *c, const char *first, const char *second, bool declared)
{
    caller_put_head(c, 5);
    caller_put_word(c, "EVAL");
    caller_put_word(c, declared ? "return {redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])}"
                                : "return {redis.call('INCR',ARGV[1]),redis.call('INCR',ARGV[2])}");
    caller_put_word(c, declared ? "2" : "0");
    caller_put_word(c, first);
    caller_put_word(c, second);
    caller_put_end(c);
}

static bool ask(void *ctx, struct caller *c)
{
    struct squad *squad = ctx;
    struct crowd *crowd = squad->crowd;
    struct request_state *r = &squad->request[c->id];
    uint64_t now = io_now(c->all->io);
    /* A slow cluster cannot serve the whole crowd, so a squad that was served makes room. */
    bool active = crowd->demands ? squad->demanded : now % BURST_EVERY <= BURST_LASTS;
    if (crowd->quiet || !active) {
        c->next_at = now - now % BURST_EVERY + BURST_EVERY;
        return false;
    }
    uint64_t kind = callers_draw(c->all, 0, 3), order = callers_draw(c->all, 0, 1);
    const char *first = crowd->key[order], *second = crowd->key[!order];
    r->writes = kind != 0;
    r->floor = crowd->highest;
    crowd->ceiling += r->writes;
    caller_begin(c, r->writes ? "an increment of the hot keys" : "a read of the hot keys");
    if (kind == 0) {
        caller_put(c, "MGET", first, second);
    } else if (kind == 1) {
        caller_put(c, "MULTI", NULL, NULL);
        caller_put(c, "INCR", first, NULL);
        caller_put(c, "INCR", second, NULL);
        caller_put(c, "EXEC", NULL, NULL);
    } else {
        put_script(c, first, second, kind == 2);
    }
    return true;
}

/* A missing key counts as 0. */
static int64_t value_of(struct bytes item)
{
    struct reply_view v = reply_read(item);
    int64_t value = v.kind == REPLY_NUMBER ? v.number : 0;
    if (v.kind == REPLY_TEXT) (void)bytes_to_i64(v.text, &value);
    return value;
}

static void take_reply(struct squad *squad, struct caller *c, struct bytes whole)
{
    struct request_state *r = &squad->request[c->id];
    struct bytes item[2];
    if (!reply_items(whole, item, 2)) return caller_strange(c, whole);
    int64_t value = value_of(item[0]);
    if (value != value_of(item[1]) || value < r->floor + r->writes)
        sim_fail(c->all->s, SIM_ATOMICITY, "%s at node %u returned %lld and %lld after %lld",
                 c->asks, c->node + 1, (long long)value, (long long)value_of(item[1]),
                 (long long)r->floor);
    if (value > squad->crowd->highest) squad->crowd->highest = value;
    squad->demanded = false;
    SIM_COUNT(c->all->s, crowd_done);
}

static void ended(void *ctx, struct caller *c, enum caller_outcome how, struct bytes whole)
{
    struct squad *squad = ctx;
    struct crowd *crowd = squad->crowd;
    if (how == CALLER_DONE) take_reply(squad, c, whole);
    if (how == CALLER_REFUSED) crowd->ceiling -= squad->request[c->id].writes;
    if (how == CALLER_REFUSED && bytes_begins(whole, "TRYAGAIN overloaded"))
        SIM_COUNT(c->all->s, crowd_overloaded);
    if (crowd->highest > crowd->ceiling)
        sim_fail(c->all->s, SIM_ATOMICITY, "the hot keys are at %lld after only %lld increments",
                 (long long)crowd->highest, (long long)crowd->ceiling);
}

static const struct caller_owner owner = {"crowd member", 'W', ask, ended, .anywhere = true};

struct crowd *crowd_new(struct sim *s)
{
    if (!takes_part(s)) return NULL;
    struct crowd *crowd = mem_zalloc(sizeof *crowd);
    for (uint32_t i = 0; i < 2; i++) caller_key(crowd->key[i], "hot", i, 2);
    for (uint32_t i = 0; i < SQUADS; i++) {
        struct squad *squad = &crowd->squad[i];
        squad->crowd = crowd;
        squad->callers = (struct callers){.owner = &owner, .ctx = squad, .count = CALLERS_MAX};
        prng_init(&squad->callers.random, dice_of(s) + i);
        callers_start(&squad->callers, s);
        squad->callers.think_ns = MILLISECOND;
    }
    SIM_COUNT(s, crowds);
    return crowd;
}

void crowd_free(struct crowd *crowd)
{
    for (uint32_t i = 0; crowd && i < SQUADS; i++) callers_deinit(&crowd->squad[i].callers);
    mem_free(crowd);
}

void crowd_demand(struct crowd *crowd)
{
    for (uint32_t i = 0; crowd && i < SQUADS; i++) {
        crowd->demands = crowd->squad[i].demanded = true;
        callers_wait_long(&crowd->squad[i].callers);
    }
}

void crowd_quiet(struct crowd *crowd)
{
    if (crowd) crowd->quiet = true;
}

bool crowd_satisfied(const struct crowd *crowd, char *missing, size_t size)
{
    for (uint32_t i = 0; crowd && i < SQUADS; i++) {
        if (!crowd->squad[i].demanded) continue;
        snprintf(missing, size, "squad %u of the crowd completes no request %s", i,
                 crowd->squad[i].callers.caller[0].said);
        return false;
    }
    return true;
}
