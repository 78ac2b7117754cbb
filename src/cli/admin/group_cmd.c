/* synod group: lists and changes groups. */
#include "cli/request.h"
#include "cli/admin/recover.h"
#include "cli/commands.h"
#include "cli/key_options.h"
#include "cli/options.h"
#include "cli/admin/status.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

static const char group_usage[] =
    "usage: synod group list                List the groups, their replicas and moves in progress\n"
    "       synod group move G FROM TO      Move group G's replica from node FROM to node TO\n"
    "       synod group split G [SLOT]      Split at SLOT (default: in the middle)\n"
    "       synod group merge G             Merge the group that has the next slots into group G\n"
    "       synod group transfer G NODE     Make node NODE the leader of group G\n"
    "       synod group recover DIR         List the replicas in this data directory\n"
    "       synod group recover DIR G ...   Make these replicas the only members of their groups\n"
    "       synod group recover DIR all     Do so for every replica in the directory\n\n"
    "A group is a set of replicas that stores a range of hash slots. The cluster places\n"
    "replicas and leaders automatically; these commands request a change by hand and do not\n"
    "wait for it. The balancer does not undo a move or a transfer for 15 minutes.\n\n"
    "After the loss of a majority, use `synod recover`. `group recover --in-place` is a last\n"
    "resort for a cluster without a backup whose data fits on no host. It may leave transactions\n"
    "incomplete. The node that owns DIR must be stopped. Recover each group from the directory\n"
    "with the highest ballot and last position, and repeat that for each lane. Stop the other\n"
    "replicas' nodes first, and never start them with their old data again. A majority of them\n"
    "would serve that data until it learns of the recovery, and its writes would be lost.\n";

static int group_list(struct client **c, const char *at)
{
    json_t *o = NULL;
    if (!admin_fetch_status(c, at, &o)) return EXIT_FAILED;
    status_print_groups(stdout, o);
    if (status_move_count(o)) putchar('\n');
    status_print_moves(stdout, o);
    json_decref(o);
    return EXIT_DONE;
}

static int group_split(struct client *c, int count, const int64_t *n)
{
    const struct client_reply *r =
        count == 1 ? admin_call(c, "SYNOD GROUP SPLIT %lld", (long long)n[0])
                   : admin_call(c, "SYNOD GROUP SPLIT %lld %lld", (long long)n[0], (long long)n[1]);
    if (!r) return EXIT_FAILED;
    if (r->type != CLIENT_INTEGER) return admin_report_error(r);
    printf("group %lld will be split off from group %lld; follow it with `synod group list`\n",
           (long long)r->integer, (long long)n[0]);
    return EXIT_DONE;
}

static int group_merge(struct client *c, int64_t group)
{
    const struct client_reply *r = admin_call(c, "SYNOD GROUP MERGE %lld", (long long)group);
    if (!r) return EXIT_FAILED;
    if (r->type != CLIENT_INTEGER) return admin_report_error(r);
    printf("group %lld will take over the slots of group %lld; follow it with `synod group list`\n",
           (long long)group, (long long)r->integer);
    return EXIT_DONE;
}

/* Prints how long a requested move or transfer lasts. The request has succeeded, so a failure to
 * read the status is no error. */
static void print_hold(struct client *c)
{
    char error[256];
    json_t *o = status_fetch(c, error, sizeof error);
    if (!o) return;
    printf("this lasts for %lld minutes, unless a failure, a drain or a rule for zones forbids "
           "it\n",
           status_number(status_cluster(o), "hold_ms") / 60000);
    json_decref(o);
}

static int group_run(struct client **c, const char *at, const char *verb, int count,
                     const int64_t *n)
{
    int status;
    if (strcmp(verb, "list") == 0) return group_list(c, at);
    if (strcmp(verb, "split") == 0) return group_split(*c, count, n);
    if (strcmp(verb, "merge") == 0) return group_merge(*c, n[0]);
    if (strcmp(verb, "move") == 0) {
        status = admin_call_ok(*c, "SYNOD GROUP MOVE %lld %lld %lld", (long long)n[0],
                               (long long)n[1], (long long)n[2]);
        if (status == EXIT_DONE)
            printf("the replica of group %lld will move from node %lld to node %lld; follow it "
                   "with `synod group list`\n",
                   (long long)n[0], (long long)n[1], (long long)n[2]);
        if (status == EXIT_DONE) print_hold(*c);
        return status;
    }
    status = admin_call_ok(*c, "SYNOD GROUP TRANSFER %lld %lld", (long long)n[0], (long long)n[1]);
    if (status == EXIT_DONE)
        printf("node %lld will become the leader of group %lld\n", (long long)n[1],
               (long long)n[0]);
    if (status == EXIT_DONE) print_hold(*c);
    return status;
}

static const struct {
    const char *verb, *takes;
    int args_min, args_max;
} group_verbs[] = {
    {"list", "no arguments", 0, 0},
    {"move", "a group id, a source node id and a destination node id", 3, 3},
    {"split", "a group id and an optional slot", 1, 2},
    {"merge", "a group id", 1, 1},
    {"transfer", "a group id and a node id", 2, 2},
};

int cmd_group(int argc, char **argv)
{
    char at[OPTION_ADDRESS_MAX] = "";
    struct recover_options o = {0};
    const struct option table[] = {
        ADMIN_OPTION_AT(at),
        OPTION_JSON(o.json),
        {"yes", OPTION_FLAG, &o.yes, .help = "Do not prompt for confirmation."},
        {"in-place", OPTION_FLAG, &o.in_place, .help = "Do so although `synod recover` is safer."},
        KEY_OPTIONS(o.keys),
        {0},
    };
    static const struct option_rule rules[] = {
        {"--at", .excludes = "recover"},
        {"--json", "list recover"},
        {"--yes --in-place " KEY_OPTION_NAMES, "recover"},
        {0},
    };
    const struct options options = {group_usage, table, .rules = rules,
                                    .subcommands = "list move split merge transfer recover"};
    int arg_count;
    int64_t number[3] = {0};
    int status = options_parse(&options, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    int count = arg_count - 1;
    if (strcmp(argv[1], "recover") == 0) return group_recover(argv[0], &o, count, argv + 2);

    size_t i = 0;
    while (strcmp(group_verbs[i].verb, argv[1]) != 0) i++;
    bool good = count >= group_verbs[i].args_min && count <= group_verbs[i].args_max;
    for (int w = 0; w < count && good; w++)
        good = bytes_to_i64(bytes_str(argv[2 + w]), &number[w]) && number[w] >= 0;
    if (!good) return cli_usage(argv[0], "%s takes %s", argv[1], group_verbs[i].takes);
    struct client *c = admin_connect(at);
    if (!c) return EXIT_FAILED;
    status =
        o.json ? admin_print_status_member(c, "groups") : group_run(&c, at, argv[1], count, number);
    client_free(c);
    return status;
}
