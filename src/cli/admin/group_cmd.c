/* The subcommands `synod group` and `synod rebalance`. */
#include "cli/request.h"
#include "base/array.h"
#include "cli/commands.h"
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
    "       synod group recover DIR ...     Recover groups that lost their majority\n\n"
    "A group is a set of replicas that stores a range of hash slots. The cluster places\n"
    "replicas and leaders automatically; these commands request a change by hand and do not\n"
    "wait for it.\n";

static const char rebalance_usage[] =
    "usage: synod rebalance [--dry-run] [--at HOST:PORT]\n\n"
    "Shows the replica moves in progress or, if there are none, the planned moves. The\n"
    "cluster rebalances automatically, so this command changes nothing.\n";

/* ---- group ---- */

static int group_list(struct client **c, const char *at)
{
    struct cluster_status o;
    if (!admin_fetch_status(c, at, &o)) return EXIT_FAILED;
    status_print_groups(stdout, &o);
    if (status_move_count(&o)) putchar('\n');
    status_print_moves(stdout, &o);
    status_free(&o);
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
        return status;
    }
    status = admin_call_ok(*c, "SYNOD GROUP TRANSFER %lld %lld", (long long)n[0], (long long)n[1]);
    if (status == EXIT_DONE)
        printf("node %lld will become the leader of group %lld\n", (long long)n[1],
               (long long)n[0]);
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
    if (argc > 1 && strcmp(argv[1], "recover") == 0) {
        argv[1] = "synod group recover";
        return group_recover(argc - 1, argv + 1);
    }
    char at[OPTION_ADDRESS_MAX] = "";
    const struct option table[] = {ADMIN_OPTION_AT(at), {0}};
    int arg_count;
    int64_t number[3] = {0};
    int status = options_parse(&(struct options){group_usage, table}, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;
    if (arg_count == 0)
        return cli_usage(argv[0],
                         "missing subcommand: list, move, split, merge, transfer or recover");

    struct suggestion nearest = {.typed = bytes_str(argv[1])};
    if (strcmp(argv[1], "recover") == 0)
        return cli_usage(argv[0], "recover must come before any option");
    suggest_offer(&nearest, "recover");
    for (size_t i = 0; i < COUNT_OF(group_verbs); i++) {
        suggest_offer(&nearest, group_verbs[i].verb);
        if (strcmp(group_verbs[i].verb, argv[1]) != 0) continue;
        int count = arg_count - 1;
        bool good = count >= group_verbs[i].args_min && count <= group_verbs[i].args_max;
        for (int w = 0; w < count && good; w++)
            good = bytes_to_i64(bytes_str(argv[2 + w]), &number[w]) && number[w] >= 0;
        if (!good) return cli_usage(argv[0], "%s takes %s", argv[1], group_verbs[i].takes);
        struct client *c = admin_connect(at);
        status = c ? group_run(&c, at, argv[1], count, number) : EXIT_FAILED;
        client_free(c);
        return status;
    }
    return cli_unknown(argv[0], "subcommand", &nearest);
}

/* ---- rebalance ---- */

static int print_plan(struct client *c)
{
    const struct client_reply *r = admin_call(c, "SYNOD PLAN");
    if (!r) return EXIT_FAILED;
    if (r->type != CLIENT_BULK) return admin_report_error(r);
    fwrite(r->text.data, 1, r->text.size, stdout);
    return EXIT_DONE;
}

static int print_moves_in_progress(struct client **c, const char *at)
{
    struct cluster_status o;
    if (!admin_fetch_status(c, at, &o)) return EXIT_FAILED;
    puts("The cluster rebalances automatically, a few groups at a time.");
    if (strcmp(o.state, "failing") == 0)
        puts("A group without a leader cannot move until it has one; see `synod status`.");
    if (o.moves_max == 0)
        puts("All moves are stopped because moves-max is 0; `synod set moves-max 2` resumes them.");
    if (status_move_count(&o) == 0) puts("No move is in progress. Planned moves:");
    status_print_moves(stdout, &o);
    bool idle = status_move_count(&o) == 0;
    status_free(&o);
    return idle ? print_plan(*c) : EXIT_DONE;
}

int cmd_rebalance(int argc, char **argv)
{
    char at[OPTION_ADDRESS_MAX] = "";
    bool dry_run = false;
    const struct option table[] = {
        {"dry-run", OPTION_FLAG, &dry_run, .help = "Print only the planned moves."},
        ADMIN_OPTION_AT(at),
        {0},
    };
    int status = options_parse(&(struct options){rebalance_usage, table}, argc, argv, NULL);
    if (status != EXIT_DONE) return status;
    struct client *c = admin_connect(at);
    if (!c) return EXIT_FAILED;
    status = dry_run ? print_plan(c) : print_moves_in_progress(&c, at);
    client_free(c);
    return status;
}
