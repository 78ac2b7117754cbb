/* synod set: changes a setting that is stored in the cluster map. */
#include "cli/commands.h"
#include "cli/options.h"
#include "cli/request.h"

#include <stdio.h>
#include <string.h>

static const char usage[] =
    "usage: synod set NAME VALUE [options]\n\n"
    "Changes a setting of the whole cluster. The setting is replicated and survives restarts.\n\n"
    "Settings:\n";

/* A change to one setting. */
struct change {
    char at[OPTION_ADDRESS_MAX];
    const char *name;      /* The name to send to the cluster. */
    const char *zero_word; /* The word to send instead of 0, or NULL. */
    enum quantity_unit unit;
    uint64_t value;
    const char *text; /* The value of a setting that is not a number, or NULL. */
};

/* Parses the command line against `settings`, whose entries all store into `change`. */
static int parse_arguments(const struct option *settings, struct change *change, int argc,
                           char **argv)
{
    const struct option table[] = {ADMIN_OPTION_AT(change->at), {0}};
    struct buf help = buf_copy(bytes_str(usage));
    int arg_count;
    options_describe(settings, "", &help);
    buf_u8(&help, 0);
    int status =
        options_parse(&(struct options){(const char *)help.data, table}, argc, argv, &arg_count);
    buf_deinit(&help);
    if (status != EXIT_DONE) return status;
    if (arg_count != 2) return cli_usage(argv[0], "expected a setting's name and its new value");

    struct suggestion nearest = {.typed = bytes_str(argv[1])};
    const struct option *setting = option_find(settings, nearest.typed);
    if (!setting) {
        option_suggest(settings, &nearest);
        return cli_unknown(argv[0], "setting", &nearest);
    }
    change->name = setting->name;
    change->unit = setting->unit;
    change->zero_word = setting->zero_word;
    return option_set(argv[0], argv[1], setting, argv[2]);
}

static int parse_change(struct change *change, int argc, char **argv)
{
    uint64_t *value = &change->value;
    const struct option settings[] = {
        {"replicas", OPTION_NUMBER, value, 1, 5, .value = "N",
         .help = "The number of replicas per group, as far as there are enough nodes. Default: the "
                 "value of --replicas at bootstrap, or 3 if one or two initial nodes held every "
                 "group."},
        {"survive", OPTION_TEXT, &change->text, .value = "node|zone",
         .help =
             "With zone, every group keeps a majority of its voters outside of any one zone, and "
             "changes that would break this are refused. It needs three zones, and 3 or 5 "
             "replicas. Default: zone as soon as that is possible, and node before."},
        {"leader-zones", OPTION_TEXT, &change->text, .value = "ZONES",
         .help = "Up to five zones, separated by commas. Each group is led from the first one that "
                 "has a healthy replica. With auto, leaders move near the clients if zones are "
                 "more than 5 ms apart. Default: auto."},
        {"dead-node-timeout-ms", OPTION_NUMBER, value, 1000, 86400000, .value = "DURATION",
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
        {"layout-period-ms", OPTION_NUMBER, value, 100, 86400000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS,
         .help = "With automatic groups, how long a load must last to cause a split. A merge takes "
                 "10 times as long, and a reversal 60 times. Default: 1m."},
        {"split-bytes", OPTION_NUMBER, value, 1024, INT64_MAX, .value = "SIZE",
         .unit = QUANTITY_BYTES,
         .help = "With automatic groups, split a group that is larger than this on disk, and merge "
                 "groups only below half of it. A group with over 1/256 of it may be split to "
                 "balance the nodes. Default: 16gb."},
        {"split-busy-percent", OPTION_NUMBER, value, 1, 100, .value = "N",
         .help = "With automatic groups, split a group whose leader uses more than this share of a "
                 "core for its event loop; 100 disables it. Default: 70."},
        {0},
    };
    return parse_arguments(settings, change, argc, argv);
}

int cmd_set(int argc, char **argv)
{
    struct change change = {0};
    char text[QUANTITY_TEXT_SIZE];
    int status = parse_change(&change, argc, argv);
    if (status != EXIT_DONE) return status;
    if (change.text && (!change.text[0] || strchr(change.text, ' ')))
        return cli_usage(argv[0], "the value of %s must be one word without spaces", change.name);

    struct client *c = admin_connect(change.at);
    if (!c) return EXIT_FAILED;
    const char *word = change.text ? change.text : change.value ? NULL : change.zero_word;
    snprintf(text, sizeof text, "%llu", (unsigned long long)change.value);
    status = admin_call_ok(c, "SYNOD SET %s %s", change.name, word ? word : text);
    if (status == EXIT_DONE)
        printf("%s is %s now\n", argv[1],
               word ? word : quantity_format(change.value, change.unit, text));
    client_free(c);
    return status;
}
