#include "ext/search/tests/sim/search_sim.h"

#include "ext/search/tests/sim/documents.h"
#include "ext/search/tests/sim/hybrid_check.h"
#include "ext/search/tests/sim/index_rows.h"
#include "ext/search/tests/sim/search_scan.h"
#include "sim/workloads/reply.h"

static void count_search(const struct serial_check *c, const struct scan *scan, bool overlaid)
{
    uint64_t *count = search_counters(c->s);
    count[SEARCH_CHECKED]++;
    count[SEARCH_ALTERED] += scan->altered && scan->matches;
    count[SEARCH_BY_ALIAS] += scan->matches && strcmp(scan->query->index, "alias") == 0;
    count[SEARCH_MATCHES] += scan->matches;
    count[SEARCH_NEIGHBOURS] += scan->query->neighbours && scan->matches;
    count[SEARCH_HYBRID] += scan->query->kind == SCAN_HYBRID && scan->matches;
    count[SEARCH_OWN_WRITES] += overlaid;
    count[SEARCH_SCATTERED] += c->unlocked_early;
}

static const char *check(struct scan *scan, struct bytes reply)
{
    return (scan->query->kind == SCAN_HYBRID ? hybrid_check : search_scan_check)(scan, reply);
}

const char *search_check_step(struct serial_check *c)
{
    const struct scan_query *query = c->step->note;
    struct scan scan = {c->view, query, c->locked_since_ms, .undeleted = c->undeleted};
    struct cmd_args search = {c->step->args.v + query->skipped,
                              c->step->args.count - query->skipped};
    const char *problem = check(&scan, c->expected);
    bool overlaid = view_wrote(c->view) && query->kind != SCAN_INFO && !reply_is_error(c->expected);
    if (!problem && overlaid && !sequential_agrees_after_commit(c->model, &search, c->expected))
        problem = "a search would reply differently once its transaction has committed";
    scan.traces = problem && c->s->options.verbose;
    if (scan.traces) (void)check(&scan, c->expected);
    if (problem) return problem;
    c->expired = scan.expired;
    count_search(c, &scan, overlaid);
    /* If the model cannot know the exact reply, the client's must agree with the scan. */
    bool is_exact = query->kind != SCAN_INFO && !scan.undeleted && !scan.sees_expired;
    c->accepts_received =
        !is_exact && c->has_received && !reply_is_error(c->expected) && !check(&scan, c->received);
    search_counters(c->s)[SEARCH_INEXACT] += c->accepts_received && query->kind != SCAN_INFO;
    return NULL;
}

static void configure(struct sim *s, struct node_config *c)
{
    static const uint32_t revival_ms[] = {50, 500, 2000}, page_keys[] = {0, 1, 3};
    c->search_revival_ms = revival_ms[prng_below(&s->random, 3)];
    c->search_page_keys = page_keys[prng_below(&s->random, 3)];
}

/* The model maintains no index. It indexes all documents again after each change. */
static void derive_rows(struct view *v)
{
    index_rows_derive(v, 0);
}

static const char *const counter_names[SEARCH_COUNTERS + 1] = {
    [SEARCH_CHECKED] = "search_checked",
    [SEARCH_MATCHES] = "search_matches",
    [SEARCH_NEIGHBOURS] = "search_neighbours",
    [SEARCH_OWN_WRITES] = "search_own_writes",
    [SEARCH_INEXACT] = "search_inexact",
    [SEARCH_SCATTERED] = "search_scattered",
    [SEARCH_ALLOWED] = "search_allowed",
    [SEARCH_DENIED] = "search_denied",
    [SEARCH_ROWS_COMPARED] = "search_rows_compared",
    [SEARCH_ALTERED] = "search_altered",
    [SEARCH_BY_ALIAS] = "search_by_alias",
    [SEARCH_HYBRID] = "search_hybrid",
};

static const struct sim_extension search_simulation = {
    .name = "search",
    .mode_help = "search indexes",
    .one_in = 3,
    .drawn_before = SIM_WITH_EVENTS,
    .counters = counter_names,
    .configure = configure,
    .workload_new = guest_new,
    .workload_stop = guest_stop,
    .workload_free = guest_free,
    .add_command = documents_add_command,
    .derive_rows = derive_rows,
    .is_final = index_rows_are_final,
};
EXTENSION_ADD(sim_extensions, search_simulation);

uint64_t *search_counters(struct sim *s)
{
    return sim_extension_counters(s, &search_simulation);
}
