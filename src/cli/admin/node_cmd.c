/* synod node: lists, drains and removes nodes, and changes their capacity. */
#include "cli/request.h"
#include "cli/commands.h"
#include "cli/options.h"
#include "cli/admin/status.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

static const char usage[] =
    "usage: synod node list             List the nodes with their state, replicas and disk use\n"
    "       synod node drain NODE       Move all of a node's replicas to other nodes\n"
    "       synod node undrain NODE     Cancel a drain, so that the node receives replicas again\n"
    "       synod node remove NODE      Permanently remove a node that is drained or down\n"
    "       synod node capacity NODE N  Set a node's relative share of the data (normally 100)\n\n"
    "NODE is a node's id, its client or peer address, its host name, the part of that name\n"
    "before the first dot, or `self` for the node at --at. Removing a node that is down\n"
    "declares it dead, and its replicas are rebuilt on other nodes. A lane stands for all\n"
    "lanes of its host (--cores).\n";

struct node_request {
    const char *verb, *name;
    char at[OPTION_ADDRESS_MAX];
    int64_t id, number;
    bool wait, if_exists, json;
};

static int node_list(struct client **c, const struct node_request *q)
{
    json_t *o = NULL;
    if (q->json) return admin_print_status_member(*c, "nodes");
    if (!admin_fetch_status(c, q->at, &o)) return EXIT_FAILED;
    status_print_nodes(stdout, o, false);
    json_decref(o);
    return EXIT_DONE;
}

static int node_drain(struct client **c, const struct node_request *q)
{
    json_t *o = NULL;
    int status = admin_call_ok(*c, "SYNOD NODE DRAIN %lld", (long long)q->id);
    if (status != EXIT_DONE) return status;
    if (q->wait) {
        status = admin_wait_until_drained(c, q->at, q->id);
        if (status == EXIT_DONE)
            printf("node %lld is empty; `synod node remove %lld` removes it from the cluster\n",
                   (long long)q->id, (long long)q->id);
        return status;
    }
    if (!admin_fetch_status(c, q->at, &o)) return EXIT_FAILED;
    printf("node %lld is draining, %zu replicas left; `synod node drain %lld --wait` waits until "
           "it is empty\n",
           (long long)q->id, status_host_replica_count(o, q->id), (long long)q->id);
    json_decref(o);
    return EXIT_DONE;
}

static int node_undrain(struct client **c, const struct node_request *q)
{
    int status = admin_call_ok(*c, "SYNOD NODE UNDRAIN %lld", (long long)q->id);
    if (status == EXIT_DONE)
        printf("node %lld stays in the cluster and can receive replicas again\n", (long long)q->id);
    return status;
}

/* Switches to another node if the connected node is the one to remove, because that node would exit
 * before it could reply. */
static bool connect_to_other_node(struct client **c, struct node_request *q)
{
    json_t *o = NULL;
    char error[256];
    if (!admin_fetch_status(c, q->at, &o)) return false;
    const json_t *named = status_find_node(o, q->id);
    bool is_connected = status_same_host(status_find_self(o), named);
    STATUS_EACH (n, o, "nodes") {
        if (!is_connected || status_same_host(n, named) || !status_flag(n, "up")) continue;
        struct client *other = client_connect(status_text(n, "address"), 5000, error, sizeof error);
        if (!other) continue;
        client_free(*c);
        *c = other;
        snprintf(q->at, sizeof q->at, "%s", status_text(n, "address"));
        break;
    }
    json_decref(o);
    return true;
}

/* Returns the id of a later node that has the same peer address as node `id`, or 0. Such a node has
 * replaced it after a lost disk, and usually keeps its data in the same directory. */
static int64_t successor_of(const json_t *o, int64_t id)
{
    const char *peer = status_text(status_find_node(o, id), "peer");
    int64_t successor = 0;
    STATUS_EACH (n, o, "nodes")
        if (*peer && status_number(n, "id") > id && status_is(n, "peer", peer))
            successor = status_number(n, "id");
    return successor;
}

static int node_remove(struct client **c, const struct node_request *request)
{
    struct node_request other = *request, *q = &other;
    json_t *o = NULL;
    if (!connect_to_other_node(c, q) || !admin_fetch_status(c, q->at, &o)) return EXIT_FAILED;
    int64_t successor = successor_of(o, q->id);
    bool listed = status_find_node(o, q->id), alone = status_is_failed_lane(o, q->id);
    json_decref(o);
    int status = q->wait ? admin_remove_node(c, q->at, q->id)
                         : admin_call_ok(*c, "SYNOD NODE REMOVE %lld", (long long)q->id);
    if (status == EXIT_DONE && successor)
        printf("node %lld is removed; node %lld has replaced it at the same address, so keep the "
               "process and the data directory there\n",
               (long long)q->id, (long long)successor);
    else if (status == EXIT_DONE && alone)
        printf("node %lld is removed; the other lanes of its host stay, so keep the process and "
               "the data directory there\n",
               (long long)q->id);
    else if (status == EXIT_DONE && !listed)
        printf("node %lld was already removed; if another node has replaced it at the same "
               "address, keep the process and the data directory there\n",
               (long long)q->id);
    else if (status == EXIT_DONE)
        printf("node %lld is removed; stop its process if it still runs, and delete its data "
               "directory\n",
               (long long)q->id);
    return status;
}

static int node_capacity(struct client **c, const struct node_request *q)
{
    int status =
        admin_call_ok(*c, "SYNOD NODE CAPACITY %lld %lld", (long long)q->id, (long long)q->number);
    if (status == EXIT_DONE)
        printf("node %lld now has capacity %lld; replicas move automatically (see `synod "
               "status --plan`)\n",
               (long long)q->id, (long long)q->number);
    return status;
}

static const struct {
    const char *verb, *takes;
    int arg_count; /* Arguments after the verb. */
    int (*run)(struct client **c, const struct node_request *q);
} verbs[] = {
    {"list", "no arguments", 0, node_list},
    {"drain", "a node's id or name", 1, node_drain},
    {"undrain", "a node's id or name", 1, node_undrain},
    {"remove", "a node's id or name", 1, node_remove},
    {"capacity", "a node and a capacity", 2, node_capacity},
};

static int args_parse(const char *command, struct node_request *q, int arg_count, char **args,
                      const char *takes)
{
    q->name = arg_count > 0 ? args[0] : NULL;
    if (q->name && (!*q->name || (bytes_to_i64(bytes_str(q->name), &q->id) && q->id < 1)))
        return cli_usage(command, "%s takes %s, not '%s'", q->verb, takes, args[0]);
    if (arg_count > 1 &&
        (!bytes_to_i64(bytes_str(args[1]), &q->number) || q->number < 1 || q->number > 1000000))
        return cli_usage(command, "the capacity must be from 1 to 1000000, not '%s'", args[1]);
    return EXIT_DONE;
}

/* Returns true if `name` is the address, its host, or the first label of its host name. */
static bool address_has_name(const char *address, const char *name)
{
    char host[256];
    uint16_t port;
    if (!address_split(address, host, sizeof host, &port)) return false;
    if (strcasecmp(address, name) == 0 || strcasecmp(host, name) == 0) return true;
    host[strcspn(host, ".")] = 0;
    return strcasecmp(host, name) == 0;
}

/* Sets q->id to the node that q->name denotes, or to 0 if there is none. A name never denotes a
 * node that has been replaced. Returns false after printing an error if the name is ambiguous. */
static bool find_named_node(const json_t *o, struct node_request *q)
{
    if (strcmp(q->name, "self") == 0) q->id = status_number(status_cluster(o), "self");
    if (q->id) {
        if (!status_find_node(o, q->id)) q->id = 0;
        return true;
    }
    STATUS_EACH (n, o, "nodes") {
        if (!address_has_name(status_text(n, "address"), q->name) &&
            !address_has_name(status_text(n, "peer"), q->name) &&
            !address_has_name(status_text(json_object_get(n, "lane"), "address"), q->name))
            continue;
        if (status_is(n, "status", "removed") || successor_of(o, status_number(n, "id"))) continue;
        if (status_same_host(n, status_find_node(o, q->id))) continue;
        if (q->id) {
            cli_fail("nodes %lld and %lld both have the name '%s'; give the node's id or HOST:PORT "
                     "from `synod node list`",
                     (long long)q->id, status_number(n, "id"), q->name);
            return false;
        }
        q->id = strcasecmp(status_text(n, "address"), q->name) &&
                        strcasecmp(status_text(n, "peer"), q->name)
                    ? status_number(status_host_of(o, n), "id")
                    : status_number(n, "id");
    }
    return true;
}

/* Looks up the request's node unless its id was given, and then runs the subcommand. */
static int run_on_node(struct client **c, struct node_request *q,
                       int (*run)(struct client **c, const struct node_request *q))
{
    json_t *o = NULL;
    if (!q->name || (q->id && !q->if_exists)) return run(c, q);
    if (!admin_fetch_status(c, q->at, &o)) return EXIT_FAILED;
    bool is_member = status_find_self(o), unique = find_named_node(o, q);
    json_decref(o);
    if (!is_member)
        return cli_fail("the connected node has not joined a cluster; choose another with --at");
    if (!unique) return EXIT_FAILED;
    if (q->id) return run(c, q);
    if (!q->if_exists)
        return cli_fail("no node has the name '%s'; `synod node list` shows the nodes", q->name);
    printf("the cluster has no node '%s', so nothing was changed\n", q->name);
    return EXIT_DONE;
}

int cmd_node(int argc, char **argv)
{
    struct node_request q = {0};
    const struct option table[] = {
        ADMIN_OPTION_AT(q.at),
        {"wait", OPTION_FLAG, &q.wait,
         .help = "Wait until the operation is complete, and show its progress."},
        {"if-exists", OPTION_FLAG, &q.if_exists,
         .help = "Succeed without a change if there is no such node, so that a script can be "
                 "repeated."},
        OPTION_JSON(q.json),
        {0},
    };
    int arg_count;
    static const struct option_rule rules[] = {
        {"--wait", "drain remove"},
        {"--if-exists", .excludes = "list"},
        {"--json", "list"},
        {0},
    };
    const struct options options = {
        usage, table, .subcommands = "list drain undrain remove capacity", .rules = rules};
    int status = options_parse(&options, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;

    q.verb = argv[1];
    size_t i = 0;
    while (strcmp(verbs[i].verb, q.verb) != 0) i++;
    if (arg_count - 1 != verbs[i].arg_count)
        return cli_usage(argv[0], "%s takes %s", q.verb, verbs[i].takes);
    status = args_parse(argv[0], &q, verbs[i].arg_count, argv + 2, verbs[i].takes);
    if (status != EXIT_DONE) return status;
    struct client *c = admin_connect(q.at);
    status = c ? run_on_node(&c, &q, verbs[i].run) : EXIT_FAILED;
    client_free(c);
    return status;
}
