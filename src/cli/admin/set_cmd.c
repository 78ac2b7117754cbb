/* synod set: shows or changes the settings that are stored in the cluster map. */
#include "cli/commands.h"
#include "cli/options.h"
#include "cli/request.h"

#include <jansson.h>
#include <stdio.h>
#include <string.h>

static const char usage[] =
    "usage: synod set                   Show all settings\n"
    "       synod set NAME              Show one setting\n"
    "       synod set NAME VALUE        Change a setting\n\n"
    "A setting applies to the whole cluster. It is replicated and survives restarts. With\n"
    "--json, durations are in milliseconds and sizes in bytes.\n";

struct set_request {
    char at[OPTION_ADDRESS_MAX];
    bool json;
    /* The new value. Each entry of the table of settings stores into one of these. */
    uint64_t value;
    const char *text;
};

/* ---- showing ---- */

/* Returns a setting's value from the reply to SYNOD STATUS (status.h), or NULL. */
static json_t *current_value(const json_t *status, const char *name)
{
    static const struct {
        const char *name, *section, *member;
    } places[] = {
        {"replicas", NULL, "replicas"},
        {"survive", "zones", "survive"},
        {"leader-zones", "zones", "leader_zones"},
        {"dead-node-timeout", NULL, "dead_node_timeout_ms"},
        {"moves-max", NULL, "moves_max"},
        {"groups", "layout", "groups"},
        {"layout-period", "layout", "period_ms"},
        {"split-bytes", "layout", "split_bytes"},
        {"split-busy-percent", "layout", "split_busy_percent"},
    };
    size_t i = 0;
    while (strcmp(places[i].name, name) != 0) i++;
    const json_t *in = json_object_get(status, "cluster");
    if (places[i].section) in = json_object_get(in, places[i].section);
    if (strcmp(name, "groups") == 0) {
        json_t *goal = json_object_get(in, "goal");
        if (json_is_true(json_object_get(in, "automatic"))) return json_string("auto");
        if (json_integer_value(goal)) return json_incref(goal);
    }
    return json_incref(json_object_get(in, places[i].member));
}

/* Shows the setting `only`, or all settings if that is NULL. */
static int show(struct client *c, const struct option *settings, const struct option *only,
                bool as_json)
{
    char text[QUANTITY_TEXT_SIZE];
    json_t *status = admin_status_json(c), *values = json_object();
    int result = status ? EXIT_DONE : EXIT_FAILED;
    for (const struct option *s = settings; s->name && result == EXIT_DONE; s++) {
        if (only && s != only) continue;
        json_t *value = current_value(status, s->name);
        if (json_object_set_new(values, s->name, value) != 0)
            result =
                cli_fail("the node reports no %s; check that it has joined a cluster", s->name);
        else if (!as_json)
            printf("%-18s  %s\n", s->name,
                   json_is_string(value)
                       ? json_string_value(value)
                       : quantity_format((uint64_t)json_integer_value(value), s->unit, text));
    }
    if (as_json && result == EXIT_DONE) cli_print_json(json_incref(values));
    json_decref(values);
    json_decref(status);
    return result;
}

/* ---- changing ---- */

/* SYNOD SET takes bare numbers, so the names of its durations end in their unit. */
static int change(struct client *c, const struct option *s, const struct set_request *q)
{
    char text[QUANTITY_TEXT_SIZE];
    const char *word = q->text ? q->text : q->value ? NULL : s->zero_word;
    snprintf(text, sizeof text, "%llu", (unsigned long long)q->value);
    int status = admin_call_ok(c, "SYNOD SET %s%s %s", s->name,
                               s->unit == QUANTITY_MILLISECONDS ? "-ms" : "", word ? word : text);
    if (status == EXIT_DONE)
        printf("%s is %s now\n", s->name, word ? word : quantity_format(q->value, s->unit, text));
    return status;
}

static int run(const struct option *settings, struct set_request *q, int argc, char **argv)
{
    const struct option table[] = {ADMIN_OPTION_AT(q->at), OPTION_JSON(q->json), {0}};
    int count;
    int status =
        options_parse(&(struct options){usage, table, .settings = settings}, argc, argv, &count);
    if (status != EXIT_DONE) return status;
    if (count > 2) return cli_usage(argv[0], "unexpected argument '%s'", argv[3]);
    if (count == 2 && q->json) return cli_usage(argv[0], "a change does not accept --json");

    struct suggestion nearest = {.typed = bytes_str(count ? argv[1] : "")};
    const struct option *setting = option_find(settings, nearest.typed);
    if (count && !setting) {
        option_suggest(settings, &nearest);
        return cli_unknown(argv[0], "setting", &nearest);
    }
    if (count == 2 && option_set(argv[0], argv[1], setting, argv[2]) != EXIT_DONE)
        return EXIT_USAGE;
    if (q->text && strchr(q->text, ' '))
        return cli_usage(argv[0], "the value of %s must be one word without spaces", argv[1]);

    struct client *c = admin_connect(q->at);
    if (!c) return EXIT_FAILED;
    status = count == 2 ? change(c, setting, q) : show(c, settings, setting, q->json);
    client_free(c);
    return status;
}

int cmd_set(int argc, char **argv)
{
    struct set_request q = {0};
    uint64_t *value = &q.value;
    const struct option settings[] = {
        {"replicas", OPTION_NUMBER, value, 1, 5, .value = "N",
         .help = "The number of replicas per group, as far as there are enough nodes. Default: the "
                 "value of --replicas at bootstrap, or 3 if one or two initial nodes held every "
                 "group."},
        {"survive", OPTION_TEXT, &q.text, .value = "node|zone",
         .help =
             "With zone, every group keeps a majority of its voters outside of any one zone, and "
             "changes that would break this are refused. It needs three zones, and 3 or 5 "
             "replicas. Default: zone as soon as that is possible, and node before."},
        {"leader-zones", OPTION_TEXT, &q.text, .value = "ZONES",
         .help = "Up to five zones, separated by commas. Each group is led from the first one that "
                 "has a healthy replica. With auto, leaders move near the clients if zones are "
                 "more than 5 ms apart. Default: auto."},
        {"dead-node-timeout", OPTION_NUMBER, value, 1000, 86400000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "How long a node may be down before its replicas are rebuilt on other nodes. "
                 "Default: the value of --dead-node-timeout at bootstrap, normally 5m."},
        {"moves-max", OPTION_NUMBER, value, 0, 16384, .value = "N",
         .help = "The most replicas that one host sends or receives at the same time; 0 stops all "
                 "moves. "
                 "Default: 2."},
        {"groups", OPTION_NUMBER, value, 1, 16384, .value = "N", .zero_word = "auto",
         .help = "Split or merge groups until there are this many, and keep them. With auto, the "
                 "cluster chooses the number. Default: the value of --groups at bootstrap."},
        {"layout-period", OPTION_NUMBER, value, 100, 86400000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "With automatic groups, how long a load must last to cause a split. A merge takes "
                 "10 times as long, and a reversal 60 times. Default: 1m."},
        {"split-bytes", OPTION_NUMBER, value, 1024, INT64_MAX, .value = "SIZE",
         .unit = QUANTITY_BYTES,
         .help = "With automatic groups, split a group that is larger than this on disk, and merge "
                 "groups only below half of it. Unless it is set, a cluster with one group is not "
                 "split for its size. Default: 16gb."},
        {"split-busy-percent", OPTION_NUMBER, value, 1, 100, .value = "N",
         .help =
             "With automatic groups, split a group whose leader uses more than this share of a "
             "core for its event loop, if the traffic would gain; 100 disables it. Default: 70."},
        {0},
    };
    return run(settings, &q, argc, argv);
}
