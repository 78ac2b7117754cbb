/* Applications set RediSearch's parameters when they start, mostly to lift a limit. A value is
 * accepted if it promises nothing new. A lower limit than RediSearch's default would promise a
 * protection, so that default is the minimum. */
#include "ext/search/node/config.h"
#include "base/array.h"
#include "ext/search/search.h"
#include "node/core/settings.h"

#define NOT_LOWER "synod cannot enforce a lower limit"

static const char *const fail_only[] = {"fail", NULL};

static const struct setting settings[] = {
    {"search-max-search-results", SETTING_INTEGER, "1000000", SEARCH_LIMIT_MAX,
     .has_unlimited = true, .cluster_only = true, .remedy = "use -1 for no limit",
     .help = "The greatest offset and count after LIMIT in a search outside scripts: at least the "
             "default, or -1 for no limit."},
    {"search-max-aggregate-results", SETTING_INTEGER, "-1", SEARCH_LIMIT_MAX, .has_unlimited = true,
     .remedy = NOT_LOWER},
    {"search-max-prefix-expansions", SETTING_INTEGER, "200", 200, .alias = "search-max-expansions",
     .remedy = NOT_LOWER},
    {"search-min-prefix", SETTING_INTEGER, "1", 1, 2, .remedy = "synod accepts every prefix"},
    {"search-timeout", SETTING_INTEGER, "5000", 500, .unit_us = SETTING_MS,
     .zero_is_unlimited = true,
     .remedy =
         "a search fails after 5 s of CPU time in one group, or at its own TIMEOUT, and never "
         "returns a part of its result"},
    {"search-on-timeout", SETTING_CHOICE, "fail", .choices = fail_only,
     .remedy = "a search never returns a part of its result"},
    {"search-default-dialect", SETTING_INTEGER, "1", 1, 1, .remedy = "add DIALECT to each query"},
    {"search-cursor-max-idle", SETTING_INTEGER, "300000", 300000, 300000, .unit_us = SETTING_MS,
     .remedy = "MAXIDLE can shorten a cursor's life"},
    /* Tuning of RediSearch's own structures and threads. */
    {"search-max-doctablesize", SETTING_INTEGER, "1000000", 1},
    {"search-vss-max-resize", SETTING_INTEGER, "0"},
    {"search-union-iterator-heap", SETTING_INTEGER, "20", 1},
    {"search-workers", SETTING_INTEGER, "0"},
    {"search-min-operation-workers", SETTING_INTEGER, "4"},
    {"search-fork-gc-clean-threshold", SETTING_INTEGER, "100"},
    {"search-fork-gc-retry-interval", SETTING_INTEGER, "5"},
    {"search-fork-gc-run-interval", SETTING_INTEGER, "30"},
};
static const struct setting_rows search_setting_rows = {settings, COUNT_OF(settings)};
EXTENSION_ADD(setting_rows, search_setting_rows);

static const struct {
    const char *name, *parameter;
} options[] = {
    {"CURSOR_MAX_IDLE", "search-cursor-max-idle"},
    {"DEFAULT_DIALECT", "search-default-dialect"},
    {"FORK_GC_CLEAN_THRESHOLD", "search-fork-gc-clean-threshold"},
    {"FORK_GC_RETRY_INTERVAL", "search-fork-gc-retry-interval"},
    {"FORK_GC_RUN_INTERVAL", "search-fork-gc-run-interval"},
    {"MAXAGGREGATERESULTS", "search-max-aggregate-results"},
    {"MAXDOCTABLESIZE", "search-max-doctablesize"},
    {"MAXEXPANSIONS", "search-max-prefix-expansions"},
    {"MAXPREFIXEXPANSIONS", "search-max-prefix-expansions"},
    {"MAXSEARCHRESULTS", "search-max-search-results"},
    {"MINPREFIX", "search-min-prefix"},
    {"MIN_OPERATION_WORKERS", "search-min-operation-workers"},
    {"ON_TIMEOUT", "search-on-timeout"},
    {"TIMEOUT", "search-timeout"},
    {"UNION_ITERATOR_HEAP", "search-union-iterator-heap"},
    {"VSS_MAX_RESIZE", "search-vss-max-resize"},
    {"WORKERS", "search-workers"},
};

uint64_t search_config_results_max(const struct node *n)
{
    int64_t max = setting_number(n, setting_id_of(&settings[0]));
    return max < 0 || max > SEARCH_LIMIT_LIFTED_MAX ? SEARCH_LIMIT_LIFTED_MAX : (uint64_t)max;
}

static void reply_option(struct local_context *l, size_t i)
{
    struct setting_key key;
    bool found = setting_find(bytes_str(options[i].parameter), &key);
    ASSERT(found);
    struct bytes value = settings_lookup(l->n, key.row, bytes_str(key.name));
    if (l->out->version < 3) reply_array(l->out, 2);
    reply_bulk(l->out, bytes_str(options[i].name));
    reply_bulk(l->out, bytes_equal(value, BYTES("-1")) ? BYTES("unlimited") : value);
}

/* As in RediSearch, the only pattern is "*". */
static void get_options(struct local_context *l, size_t named)
{
    bool all = arg_is(l, 2, "*");
    size_t from = all ? 0 : named, count = all ? COUNT_OF(options) : named < COUNT_OF(options);
    l->out->version < 3 ? reply_array(l->out, count) : reply_map(l->out, count);
    for (size_t i = from; i < from + count; i++) reply_option(l, i);
}

static void set_option(struct local_context *l, size_t named)
{
    if (named == COUNT_OF(options))
        return reply_failf(l->out, FAILURE_UNAVAILABLE,
                           "Invalid option '%.*s'; FT.CONFIG GET * lists those that synod has",
                           SEARCH_SHOWN(l->a->v[2]));
    struct bytes words[] = {BYTES("CONFIG"), BYTES("SET"), bytes_str(options[named].parameter),
                            arg_is(l, 3, "unlimited") ? BYTES("-1") : l->a->v[3]};
    struct local_context as_config = *l;
    as_config.a = &(struct cmd_args){words, COUNT_OF(words)};
    local_config_set(&as_config);
}

void search_config_command(struct local_context *l)
{
    size_t named = 0;
    while (named < COUNT_OF(options) && !arg_is(l, 2, options[named].name)) named++;
    if (l->a->count == 3 && arg_is(l, 1, "get")) return get_options(l, named);
    if (l->a->count == 4 && arg_is(l, 1, "set")) return set_option(l, named);
    reply_error(l->out, "ERR syntax: FT.CONFIG GET option | SET option value");
}
