/* The search of the Paxos model checker. It visits each state within the bounds once, breadth
 * first, or takes random walks. explorer.c defines the states and the checked properties.
 *
 *    explorer [--ballots N] [--data N] [--crashes N] [--dups N] [--fetches N] [--leases]
 *             [--configs N] [--learners 0] [--losses N] [--impatient] [--reads N] [--witness ID]
 *             [--walks N] [--seed S] [--max-states N]
 *
 * --walks samples random paths, for bounds that are too wide for an exhaustive search. The exit
 * status is 0 if no violation was found, 1 if one was found (its path is printed), and 2 for a
 * usage error or lack of memory. */
#include "explorer.h"

#include "base/prng.h"

#include <time.h>

sigjmp_buf on_assert;

/* ---- Search ---- */

struct node {
    uint32_t parent;
    struct action action;
};
static struct node *nodes;
static struct queue queue; /* the states that are not yet expanded */
static struct seen seen;
static uint64_t states, states_max = 12000000, transitions;

/* A state is large, and consists mostly of nearly empty arrays. It is therefore stored and copied
 * in parts that omit the unused elements. Each count is in an earlier part than its array. */
enum { PARTS = 3 * N + 2 };
struct part {
    size_t at, size;
};

static struct part part_of(const struct world *x, uint32_t i)
{
    const size_t head = offsetof(struct world, now), net = offsetof(struct world, net);
    const struct xreplica *r = &x->r[i / 3];
    size_t at = i / 3 * sizeof *r;
    if (i == PARTS - 2) return (struct part){head, net - head};
    if (i == PARTS - 1) return (struct part){net, x->net_count * sizeof x->net[0]};
    if (i % 3 == 0) return (struct part){at, offsetof(struct xreplica, tail)};
    if (i % 3 == 1)
        return (struct part){at + offsetof(struct xreplica, tail),
                             r->tail_count * sizeof r->tail[0]};
    return (struct part){at + offsetof(struct xreplica, wait), r->wait_count * sizeof r->wait[0]};
}

static void remember(uint32_t parent, struct action a)
{
    uint64_t *to = queue_reserve(&queue, SQUEEZED_WORDS(sizeof *w) + PARTS);
    for (uint32_t i = 0; i < PARTS; i++) {
        struct part p = part_of(w, i);
        to = squeeze((char *)w + p.at, p.size, to);
    }
    queue_put(&queue, to);
    nodes[states++] = (struct node){parent, a};
}

static void next_world(struct world *x)
{
    const uint64_t *from = queue_first(&queue);
    for (uint32_t i = 0; i < PARTS; i++) {
        struct part p = part_of(x, i);
        from = expand(from, (char *)x + p.at, p.size);
    }
    queue_drop(&queue, from);
}

static void copy_world(struct world *to, const struct world *from)
{
    for (uint32_t i = 0; i < PARTS; i++) {
        struct part p = part_of(from, i);
        memcpy((char *)to + p.at, (const char *)from + p.at, p.size);
    }
}

/* Applies action `a` to the current state. Returns false if the result is outside the bounds. A
 * failed assertion in the consensus core counts as a violation. */
static bool try_act(struct action a)
{
    out_of_bounds = false;
    if (sigsetjmp(on_assert, 0)) {
        violate("an assertion in the consensus core failed (see the message above)");
        return true;
    }
    act(a);
    transitions += 1;
    return !out_of_bounds;
}

static void print_path(uint32_t at, struct action last)
{
    static struct action path[10000];
    size_t n = 0;
    path[n++] = last;
    for (; at; at = nodes[at].parent) path[n++] = nodes[at].action;
    world_init();
    verbose = true;
    violation = NULL;
    printf("counter-example, %zu steps:\n", n);
    while (n-- > 0) (void)try_act(path[n]);
    verbose = false;
}

static int search(void)
{
    static struct action list[4 * NET];
    static struct world before;
    nodes = must(malloc(states_max * sizeof *nodes));
    uint64_t depth_end = 1, depth = 0;
    clock_t start = clock();
    world_init();
    (void)seen_add(&seen, world_hash());
    remember(0, (struct action){0});
    for (uint64_t at = 0; at < states; at++) {
        if (at == depth_end) depth += 1, depth_end = states;
        next_world(&before);
        copy_world(w, &before);
        uint32_t n = actions(list);
        for (uint32_t i = 0; i < n; i++) {
            if (i) copy_world(w, &before);
            bool inside = try_act(list[i]);
            if (violation) {
                const char *message = violation;
                printf("VIOLATED: %s (after %llu states)\n", message, (unsigned long long)states);
                print_path((uint32_t)at, list[i]);
                return 1;
            }
            if (!inside || !seen_add(&seen, world_hash())) continue;
            if (states == states_max) {
                printf("explorer: more than %llu states within the bounds: not exhaustive (depth "
                       "%llu reached)\n",
                       (unsigned long long)states, (unsigned long long)depth);
                return *mutant_active ? 0 : 2;
            }
            remember((uint32_t)at, list[i]);
        }
    }
    printf("explorer: exhaustive: %u ballots, %u data entries, %u crashes, %u duplicates%s: %llu "
           "states, %llu transitions, depth %llu, "
           "%.1f s\n",
           bound.ballots, bound.data, bound.crashes, bound.dups,
           bound.configs  ? ", reconfiguration"
           : bound.leases ? ", leases"
                          : "",
           (unsigned long long)states, (unsigned long long)transitions, (unsigned long long)depth,
           (double)(clock() - start) / CLOCKS_PER_SEC);
    return 0;
}

static int walk(uint64_t walks, uint64_t seed)
{
    static struct action list[4 * NET], path[400];
    struct prng r;
    uint64_t steps = 0;
    nodes = must(malloc(sizeof *nodes));
    for (uint64_t k = 0; k < walks; k++) {
        prng_init(&r, seed + k);
        world_init();
        uint32_t n = 0, length = 0;
        while (length < 400 && (n = actions(list)) > 0) {
            struct action a = list[prng_below(&r, n)];
            path[length++] = a;
            bool inside = try_act(a);
            steps += 1;
            if (violation) {
                printf("VIOLATED: %s (walk %llu, %u steps)\n", violation,
                       (unsigned long long)(seed + k), length);
                world_init();
                verbose = true;
                for (uint32_t i = 0; i < length; i++) (void)try_act(path[i]);
                return 1;
            }
            if (!inside) break;
        }
    }
    printf("explorer: %llu walks, %llu steps: %u ballots, %u data entries, %u crashes%s\n",
           (unsigned long long)walks, (unsigned long long)steps, bound.ballots, bound.data,
           bound.crashes,
           bound.configs  ? ", reconfiguration"
           : bound.leases ? ", leases"
                          : "");
    return 0;
}

int main(int argc, char **argv)
{
    uint64_t walks = 0, seed = 1;
    for (int i = 1; i < argc; i++) {
        const char *a = argv[i];
        if (!strcmp(a, "--leases")) {
            bound.leases = true, bound.times = 5, bound.beats = 2, bound.handovers = 1;
            continue;
        }
        if (!strcmp(a, "--soak")) {
            bound.ballots = 3, states_max = 60000000;
            continue;
        }
        if (!strcmp(a, "--impatient")) {
            bound.impatient = true;
            continue;
        }
        if (i + 1 == argc) return fprintf(stderr, "explorer: %s needs a number\n", a), 2;
        uint64_t v = (uint64_t)atoll(argv[++i]);
        if (!strcmp(a, "--ballots"))
            bound.ballots = (uint32_t)v;
        else if (!strcmp(a, "--data"))
            bound.data = (uint32_t)v;
        else if (!strcmp(a, "--crashes"))
            bound.crashes = (uint32_t)v;
        else if (!strcmp(a, "--losses"))
            bound.losses = (uint32_t)v;
        else if (!strcmp(a, "--reads"))
            bound.reads = (uint32_t)v;
        else if (!strcmp(a, "--dups"))
            bound.dups = (uint32_t)v;
        else if (!strcmp(a, "--fetches"))
            bound.fetches = (uint32_t)v;
        else if (!strcmp(a, "--times"))
            bound.times = (uint32_t)v;
        else if (!strcmp(a, "--beats"))
            bound.beats = (uint32_t)v;
        else if (!strcmp(a, "--handovers"))
            bound.handovers = (uint32_t)v;
        else if (!strcmp(a, "--configs"))
            bound.configs = N == 3 ? 0 : (uint32_t)v;
        else if (!strcmp(a, "--witness"))
            bound.witness = (uint32_t)v;
        else if (!strcmp(a, "--learners"))
            bound.learners = (uint32_t)v;
        else if (!strcmp(a, "--walks"))
            walks = v;
        else if (!strcmp(a, "--seed"))
            seed = v;
        else if (!strcmp(a, "--max-states"))
            states_max = v;
        else
            return fprintf(stderr, "explorer: unknown option %s\n", a), 2;
    }
    w = must(calloc(1, sizeof *w));
    signal(SIGABRT, on_abort);
    setvbuf(stdout, NULL, _IOLBF, 0);
    return walks ? walk(walks, seed) : search();
}
