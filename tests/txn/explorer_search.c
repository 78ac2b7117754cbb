/* The search of the transaction model checker. It either visits every world within the bounds once,
 * breadth first, or takes random walks. explorer.c describes the worlds and their invariants.
 *
 *   explorer [--groups N] [--access WW,RW ...] [--retries 1] [--open 1] [--crashes N]
 *            [--changes N] [--losses N] [--failures N] [--impatience N] [--recoveries N]
 *            [--walks N] [--seed S] [--max-states N]
 *
 * --access has one word per transaction, with one letter for each group's key: w (write), r (read),
 * u (read, then write) or . (none). With a or g, the word is a single-group APPEND or GET instead
 * of a transaction. explorer.h has further letters. --changes bounds the leader changes, and
 * --impatience the timeouts.
 *
 * Exit status: 0 for no violation, 1 for a violation (its path is printed), 2 for wrong usage or
 * too many states. */
#include "explorer.h"

#include "explore.h"

#include "base/mutant.h"
#include "base/prng.h"

#include <time.h>
#include <xxhash.h>

sigjmp_buf on_assert;

enum { LIST = 4 * REQUESTS + 64, WALK_STEPS = 400 };
_Static_assert(sizeof(struct world) % 8 == 0, "worlds are stored as 64-bit words");

/* ---- executing and checking one action ---- */

/* indexed by the number of committed transactions */
static uint64_t transitions, ends, ends_with[TXNS + 1];

/* A failed assertion in the code under test also counts as a violation. */
static void try_act(struct action a)
{
    if (sigsetjmp(on_assert, 0)) {
        violate("an assertion failed (see its message above)");
        return;
    }
    act(a);
    transitions += 1;
    if (!violation) check_quiet();
}

static void end_add(void)
{
    uint32_t n = 0;
    for (uint32_t t = 0; t < bound.txns; t++) n += is_committed(t);
    ends_with[n] += 1;
    ends += 1;
}

static bool same(struct hash128 x, struct hash128 y)
{
    return x.a == y.a && x.b == y.b;
}

/* ---- breadth-first search ---- */

struct node {
    uint32_t parent;
    struct action action;
};
static struct node *nodes;
static struct queue queue; /* search nodes that are not yet expanded */
static struct seen seen;
static uint64_t states, states_max = 8000000;

static struct hash128 world_hash(void)
{
    XXH128_hash_t h = XXH3_128bits(w, sizeof *w);
    return (struct hash128){h.low64, h.high64};
}

static void remember(uint32_t parent, struct action a)
{
    uint64_t *to = queue_reserve(&queue, SQUEEZED_WORDS(sizeof *w));
    queue_put(&queue, squeeze(w, sizeof *w, to));
    nodes[states++] = (struct node){parent, a};
}

static void replay(const struct action *path, size_t n)
{
    world_reset();
    narrate = true;
    violation = NULL;
    printf("counter-example, %zu steps:\n", n);
    for (size_t i = 0; i < n; i++) try_act(path[i]);
    narrate = false;
}

static int found(uint32_t at, const struct action *last)
{
    static struct action path[10000];
    size_t n = sizeof path / sizeof *path, end = n;
    printf("VIOLATED: %s (after %llu states)\n", violation, (unsigned long long)states);
    if (last) path[--n] = *last;
    for (; at; at = nodes[at].parent) path[--n] = nodes[at].action;
    replay(path + n, end - n);
    return 1;
}

static void search_init(void)
{
    nodes = must(malloc(states_max * sizeof *nodes));
    world_reset();
    (void)seen_add(&seen, world_hash());
    remember(0, (struct action){0});
}

/* Explores all successors of a world. Returns 0, or the exit status if the search must stop. */
static int successors(uint32_t at)
{
    static struct action list[LIST];
    static struct world before;
    queue_drop(&queue, expand(queue_first(&queue), &before, sizeof before));
    *w = before;
    struct hash128 here = world_hash();
    uint32_t n = actions(list), others = 0;
    for (uint32_t i = 0; i < n; i++) {
        *w = before;
        try_act(list[i]);
        if (violation) return found(at, &list[i]);
        struct hash128 there = world_hash();
        others += !same(there, here);
        if (!seen_add(&seen, there)) continue;
        if (states == states_max) {
            printf("txn explorer: more than %llu states within the bounds: not exhaustive\n",
                   (unsigned long long)states);
            return 2;
        }
        remember(at, list[i]);
    }
    if (others) return 0;
    *w = before;
    if (is_clean()) {
        end_add();
        return 0;
    }
    violate("deadlock: no action is possible, but work remains");
    return found(at, NULL);
}

static void print_bounds(void)
{
    printf(": %u groups, ", bound.groups);
    for (uint32_t t = 0; t < bound.txns; t++) printf("%s%s", t ? "," : "", bound.access[t]);
    printf("%s; %u crashes, %u leader changes, %u losses, %u failures, %u timeouts\n",
           bound.open      ? " (open)"
           : bound.retries ? " (retried)"
                           : "",
           bound.crashes, bound.changes, bound.losses, bound.failures, bound.impatience);
    printf("  ends with");
    for (uint32_t n = 0; n <= bound.txns; n++)
        printf(" %u committed: %llu%s", n, (unsigned long long)ends_with[n],
               n < bound.txns ? "," : "\n");
}

static int search(void)
{
    uint64_t depth = 0, depth_end = 1;
    clock_t start = clock();
    search_init();
    for (uint64_t at = 0; at < states; at++) {
        if (at == depth_end) depth += 1, depth_end = states;
        int status = successors((uint32_t)at);
        if (status) return status;
    }
    printf("txn explorer: exhaustive: %llu states, %llu transitions, %llu ends, depth %llu, %.1f s",
           (unsigned long long)states, (unsigned long long)transitions, (unsigned long long)ends,
           (unsigned long long)depth, (double)(clock() - start) / CLOCKS_PER_SEC);
    print_bounds();
    return 0;
}

/* ---- random walks ---- */

static bool is_fault(struct action a)
{
    return (a.type >= A_CHANGE && a.type <= A_FAIL) || a.type >= A_GIVE_UP;
}

/* Picks a random action, but accepts a fault only with the probability `faults_ppm`. Otherwise most
 * transactions would be aborted right after they begin. */
static struct action walk_choice(struct prng *r, const struct action *list, uint32_t n,
                                 uint32_t faults_ppm)
{
    for (int i = 0; i < 20; i++) {
        struct action a = list[prng_below(r, n)];
        if (!is_fault(a) || prng_chance(r, faults_ppm)) return a;
    }
    return list[prng_below(r, n)];
}

static int walk_one(uint64_t seed)
{
    static struct action list[LIST], path[WALK_STEPS];
    struct prng r;
    uint32_t n, length = 0;
    prng_init(&r, seed);
    uint32_t faults_ppm = 1000000u >> (1 + prng_below(&r, 8));
    world_reset();
    while (length < WALK_STEPS && (n = actions(list)) > 0) {
        struct action a = walk_choice(&r, list, n, faults_ppm);
        path[length++] = a;
        try_act(a);
        if (!violation) continue;
        printf("VIOLATED: %s (walk %llu)\n", violation, (unsigned long long)seed);
        replay(path, length);
        return 1;
    }
    if (is_clean()) end_add();
    return 0;
}

static int walk(uint64_t walks, uint64_t seed)
{
    clock_t start = clock();
    for (uint64_t k = 0; k < walks; k++) {
        int status = walk_one(seed + k);
        if (status) return status;
    }
    printf("txn explorer: %llu walks, %llu steps, %llu to the end, %.1f s",
           (unsigned long long)walks, (unsigned long long)transitions, (unsigned long long)ends,
           (double)(clock() - start) / CLOCKS_PER_SEC);
    print_bounds();
    return 0;
}

/* ---- arguments ---- */

static bool take_access(const char *text)
{
    bound.txns = 0;
    while (*text) {
        size_t n = strcspn(text, ",");
        if (bound.txns == TXNS || n > GROUPS || strspn(text, "cwruagsbopq.") < n) return false;
        char *access = bound.access[bound.txns++];
        memset(access, '.', GROUPS);
        memcpy(access, text, n);
        text += n + (text[n] == ',');
    }
    return bound.txns > 0;
}

struct option {
    const char *name;
    uint32_t *value;
};

static bool take_bound(const char *name, const char *value)
{
    const struct option options[] = {
        {"--groups", &bound.groups},     {"--crashes", &bound.crashes},
        {"--changes", &bound.changes},   {"--losses", &bound.losses},
        {"--failures", &bound.failures}, {"--impatience", &bound.impatience}};
    for (size_t i = 0; i < sizeof options / sizeof *options; i++) {
        if (strcmp(name, options[i].name)) continue;
        *options[i].value = (uint32_t)atoi(value);
        return bound.groups >= 1 && bound.groups <= GROUPS;
    }
    return false;
}

/* Adds a transaction that is a retry of the first. */
static void add_retry(void)
{
    bound.retries = true;
    memcpy(bound.access[bound.txns++], bound.access[0], sizeof bound.access[0]);
}

int main(int argc, char **argv)
{
    uint64_t walks = 0, seed = 1;
    bool retries = false;
    for (int i = 1; i < argc; i += 2) {
        const char *a = argv[i], *v = i + 1 < argc ? argv[i + 1] : "";
        bool good = *v;
        if (!strcmp(a, "--access"))
            good = take_access(v);
        else if (!strcmp(a, "--recoveries"))
            bound.recoveries = (uint32_t)atoi(v);
        else if (!strcmp(a, "--open"))
            bound.open = atoi(v);
        else if (!strcmp(a, "--retries"))
            retries = atoi(v);
        else if (!strcmp(a, "--walks"))
            walks = (uint64_t)atoll(v);
        else if (!strcmp(a, "--seed"))
            seed = (uint64_t)atoll(v);
        else if (!strcmp(a, "--max-states"))
            states_max = (uint64_t)atoll(v);
        else
            good = take_bound(a, v);
        if (!good) return fprintf(stderr, "txn explorer: invalid option: %s %s\n", a, v), 2;
    }
    if (retries && bound.txns < TXNS) add_retry();
    static struct world world;
    w = &world;
    groups_init();
    signal(SIGABRT, on_abort);
    setvbuf(stdout, NULL, _IOLBF, 0);
    return walks ? walk(walks, seed) : search();
}
