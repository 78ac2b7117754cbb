/* A short run of the command fuzzer (session.h) on fixed seeds. The environment variables FUZZ_SEED
 * and FUZZ_SEEDS select the first seed and the number of seeds. FUZZ_PEAKS prints each command's
 * peak memory use. */
#include "test.h"
#include "base/prng.h"
#include "redis/session.h"

#define SEEDS        100
#define CHOICE_BYTES 6000 /* About 300 requests. */

static unsigned long setting(const char *name, unsigned long otherwise)
{
    return getenv(name) ? strtoul(getenv(name), NULL, 10) : otherwise;
}

static bool any(const struct command *c)
{
    (void)c;
    return true;
}

TEST(every_placeholder_in_the_command_table_has_a_kind_of_argument)
{
    struct grammar g;
    grammar_init(&g, BYTES(""), any);
    for (uint32_t i = 0; i < g.rows; i++) {
        struct bytes word = grammar_unknown_placeholder(g.row[i]);
        if (word.size)
            fail_msg("add '%.*s' of %s to grammar.c", (int)word.size, word.data, g.row[i]->name);
    }
    grammar_deinit(&g);
}

static void run_seed(uint64_t seed, struct session_stats *stats)
{
    uint8_t choices[CHOICE_BYTES];
    struct prng random;
    prng_init(&random, seed);
    for (size_t i = 0; i < sizeof choices; i++) choices[i] = (uint8_t)prng_u64(&random);
    if (getenv("FUZZ_SEED")) fprintf(stderr, "seed %llu\n", (unsigned long long)seed);
    session_run(bytes_of(choices, sizeof choices), stats);
}

static bool always_fails(const char *name)
{
    /* The first needs an LFU policy, and the others a transaction's coordinator. */
    return strcmp(name, "object|freq") == 0 || strcmp(name, "swapdb") == 0 ||
           strcmp(name, "ft.create") == 0 || strncmp(name, "ft.drop", 7) == 0 ||
           strncmp(name, "ft.al", 5) == 0;
}

/* Returns true and sets `name` if some command has not succeeded yet. */
static bool find_untested(const struct session_stats *stats, char name[COMMAND_NAME_MAX])
{
    struct grammar g;
    bool found = false;
    grammar_init(&g, BYTES(""), session_takes);
    for (uint32_t i = 0; i < g.rows && !found; i++) {
        command_full_name(g.row[i], name);
        found = !stats->succeeded[command_index(g.row[i])] && !always_fails(name);
    }
    grammar_deinit(&g);
    return found;
}

static void print_peaks(const struct session_stats *stats)
{
    struct grammar g;
    char name[COMMAND_NAME_MAX];
    grammar_init(&g, BYTES(""), any);
    for (uint32_t i = 0; i < g.rows; i++) {
        size_t peak = stats->peak_bytes[command_index(g.row[i])];
        command_full_name(g.row[i], name);
        if (peak) print_message("%zu bytes: %s\n", peak, name);
    }
    grammar_deinit(&g);
}

TEST(random_requests_keep_all_invariants_and_each_command_succeeds_sometimes, VERIFY)
{
    static struct session_stats stats;
    char name[COMMAND_NAME_MAX];
    unsigned long seed = setting("FUZZ_SEED", 1), end = seed + setting("FUZZ_SEEDS", SEEDS);
    while (seed < end) run_seed(seed++, &stats);
    /* Any change to the command table changes all generated requests, so a command that rarely
     * succeeds may need more seeds. */
    while (!getenv("FUZZ_SEEDS") && find_untested(&stats, name)) {
        if (seed == end + 10 * SEEDS)
            fail_msg("%s never succeeds: see its syntax and grammar.c", name);
        run_seed(seed++, &stats);
    }
    print_message("%llu requests, %llu interrupted by a tight limit\n",
                  (unsigned long long)stats.requests, (unsigned long long)stats.interrupted);
    if (getenv("FUZZ_PEAKS")) print_peaks(&stats);
}
