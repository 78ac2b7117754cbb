#include "sim/workloads/readers.h"

#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

enum { PAIR_WRITER, SINGLE_WRITER, WRITERS };   /* callers; the others read */
enum { SINGLE, PAIR_FIRST, PAIR_SECOND, KEYS }; /* in the order in which they are read */

#define WRITES_DEMANDED 2
#define LONG_PAUSE      (30 * SECOND) /* longer than the time in which the writers must succeed */

struct readers {
    struct callers callers;
    char key[KEYS][CALLER_KEY_MAX];
    uint64_t value;
    uint32_t writes_owed[WRITERS];
    bool quiet;
};

/* ---- requests ---- */

static void ask_write(struct readers *r, struct caller *c)
{
    char value[24];
    snprintf(value, sizeof value, "%llu", (unsigned long long)++r->value);
    caller_begin(c, "to write beside readers");
    if (c->id == SINGLE_WRITER) return caller_put(c, "SET", r->key[SINGLE], value);
    caller_put_head(c, 5);
    caller_put_word(c, "MSET");
    for (int k = PAIR_FIRST; k < KEYS; k++)
        caller_put_word(c, r->key[k]), caller_put_word(c, value);
    caller_put_end(c);
}

static void ask_mget(struct readers *r, struct caller *c)
{
    caller_begin(c, "to read all keys");
    caller_put_head(c, 1 + KEYS);
    caller_put_word(c, "MGET");
    for (int k = 0; k < KEYS; k++) caller_put_word(c, r->key[k]);
    caller_put_end(c);
}

/* The reader pauses between the two keys of the pair, or before COMMIT. */
static void ask_with_pause(struct readers *r, struct caller *c)
{
    static const char *const begin[] = {"BEGIN", "READ", "ONLY", "TIMEOUT", "3600000"};
    static const uint64_t pause_ms[] = {20, 100, 100, 400, 1500, 1500, 3000};
    caller_begin_open(c, "to read with a pause");
    caller_put_head(c, 5);
    for (int i = 0; i < 5; i++) caller_put_word(c, begin[i]);
    caller_put_end(c);
    for (int k = 0; k < KEYS; k++) caller_put(c, "GET", r->key[k], NULL);
    caller_put(c, "COMMIT", NULL, NULL);
    c->pause_after = c->commands - (uint32_t)callers_draw(&r->callers, 1, 2);
    c->pause_ns = pause_ms[callers_draw(&r->callers, 0, 6)] * MILLISECOND;
    if (r->writes_owed[PAIR_WRITER] || r->writes_owed[SINGLE_WRITER]) c->pause_ns = LONG_PAUSE;
}

static bool readers_ask(void *ctx, struct caller *c)
{
    struct readers *r = ctx;
    if (r->quiet) return false;
    if (c->id < WRITERS)
        ask_write(r, c);
    else if (callers_draw(&r->callers, 0, 1))
        ask_mget(r, c);
    else
        ask_with_pause(r, c);
    return true;
}

/* ---- answers ---- */

static bool reader_pauses(const struct readers *r, uint64_t at_least_ns)
{
    for (uint32_t i = WRITERS; i < r->callers.count; i++)
        if (r->callers.caller[i].resume_at && r->callers.caller[i].pause_ns >= at_least_ns)
            return true;
    return false;
}

/* A demanded write counts only if it got past a reader that will not end by itself in time. */
static void write_done(struct readers *r, const struct caller *c)
{
    struct sim *s = r->callers.s;
    if (r->writes_owed[c->id] && reader_pauses(r, LONG_PAUSE)) r->writes_owed[c->id]--;
    SIM_COUNT(s, writes_beside_readers);
    if (reader_pauses(r, SECOND)) SIM_COUNT(s, writes_past_idle_readers);
}

static void read_done(struct readers *r, struct caller *c, struct bytes whole)
{
    struct sim *s = r->callers.s;
    struct bytes seen[KEYS];
    if (!reply_items(whole, seen, KEYS)) return caller_strange(c, whole);
    if (!bytes_equal(seen[PAIR_FIRST], seen[PAIR_SECOND]))
        sim_fail(s, SIM_ATOMICITY, "reader %u committed although it saw half of an MSET", c->id);
    SIM_COUNT(s, readers_committed);
    if (reader_pauses(r, 0)) SIM_COUNT(s, readers_overlapped);
}

static void readers_ended(void *ctx, struct caller *c, enum caller_outcome how, struct bytes whole)
{
    struct readers *r = ctx;
    bool was_idle = c->pause_ns > SECOND && c->answered > c->pause_after;
    if (how == CALLER_DONE)
        c->id < WRITERS ? write_done(r, c) : read_done(r, c, whole);
    else if (was_idle && bytes_begins(whole, "TXNABORT"))
        SIM_COUNT(r->callers.s, idle_readers_aborted);
}

/* ---- life ---- */

static const struct caller_owner readers_owner = {"reader", 'I', readers_ask, readers_ended,
                                                  .anywhere = true};

struct readers *readers_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x72656164657273));
    if (prng_below(&random, 3)) return NULL;
    struct readers *r = mem_zalloc(sizeof *r);
    r->callers =
        (struct callers){.owner = &readers_owner, .ctx = r, .random = random, .count = CALLERS_MAX};
    for (uint32_t k = 0; k < KEYS; k++) caller_key(r->key[k], "shared", k, KEYS);
    callers_start(&r->callers, s);
    SIM_COUNT(s, readers);
    return r;
}

void readers_free(struct readers *r)
{
    if (!r) return;
    callers_deinit(&r->callers);
    mem_free(r);
}

void readers_demand(struct readers *r)
{
    if (!r) return;
    for (uint32_t i = 0; i < WRITERS; i++) r->writes_owed[i] = WRITES_DEMANDED;
    callers_wait_long(&r->callers);
}

void readers_quiet(struct readers *r)
{
    if (!r) return;
    r->quiet = true;
    for (uint32_t i = WRITERS; i < r->callers.count; i++) {
        struct caller *c = &r->callers.caller[i];
        if (c->resume_at) c->resume_at = 1;
        c->pause_after = 0;
    }
    io_wake(r->callers.io);
}

bool readers_satisfied(const struct readers *r, char *missing, size_t size)
{
    for (uint32_t i = 0; r && i < WRITERS; i++) {
        if (!r->writes_owed[i]) continue;
        snprintf(missing, size, "writer %u does not get past the readers: %s", i,
                 r->callers.caller[i].said);
        return false;
    }
    return true;
}
