/* synod cluster: starts, stops and disrupts a test cluster on this machine. */
#include "base/mem.h"
#include "object_store/target.h"
#include "cli/request.h"
#include "base/array.h"
#include "cli/local/cluster.h"
#include "cli/commands.h"
#include "ring/ring.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

static const char usage[] =
    "usage: synod cluster up [options]      Start a cluster in the background, or its stopped "
    "nodes\n"
    "       synod cluster down              Stop all nodes and keep their data\n"
    "       synod cluster restart           Restart the nodes one at a time, using this program\n"
    "       synod cluster add               Start a new node that joins the cluster\n"
    "       synod cluster remove N          Move node N's replicas away, remove it and stop it\n"
    "       synod cluster kill N            Crash node N (SIGKILL)\n"
    "       synod cluster pause N           Freeze node N (SIGSTOP)\n"
    "       synod cluster resume N          Unfreeze node N (SIGCONT)\n"
    "       synod cluster start N           Start node N again\n\n"
    "Manages a test cluster on this machine. The cluster keeps the options of `up`, and a later\n"
    "`up` changes only those that it names.\n";

/* The server options that `up` passes to every node. */
static const struct {
    const char *name, *value, *help;
} passed_options[] = {
    {"replicas", "N", "The number of replicas per group. Default: one on each node, up to 5."},
    {"colocate", "RULES",
     "Changes to the colocation rules, as for `synod server`. Default: no changes."},
    {"profile", "default|small", "The nodes' profile, as for `synod server`. Default: default."},
    {"io", "auto|uring|epoll", "The nodes' I/O backend. Default: auto."},
    {"read-mode", "lease|quorum",
     "How a leader confirms its leadership for a read. Default: quorum."},
    {"redirect", "forward|moved",
     "Whether nodes forward a command to its leader or reply with MOVED. Default: forward."},
    {"log-level", "LEVEL",
     "The lowest severity to log: debug, info, warn or error. Default: info."},
    {"log-format", "text|json", "The format of the nodes' logs. Default: text."},
    {"zone", "NAME", "The failure zone of all nodes. Default: a zone named \"default\"."},
    {"databases", "N", "The number of databases for SELECT. Default: 16."},
    {"backup-target", "TARGET",
     "The directory or bucket for a continuous backup, as for `synod server`. Default: none."},
    {"ordered-pipelines", "yes|no",
     "Whether pipelined commands keep their order over all groups. Default: yes."},
};
enum { PASSED = COUNT_OF(passed_options) };

struct cluster_request {
    const char *dir, *zones;
    uint64_t nodes, port, groups, rtt_ms;
    bool rtt_given, nodes_given, port_given, groups_given, passed_given, secure;
    const char *passed[PASSED];
};

/* Returns true if the request has a value for this line of cluster.conf. */
static bool is_replaced(const struct cluster_request *q, struct bytes line)
{
    for (size_t i = 0; i < PASSED; i++) {
        size_t size = strlen(passed_options[i].name);
        if (q->passed[i] && line.size > size && line.data[size] == ' ' &&
            bytes_starts_with(line, passed_options[i].name))
            return true;
    }
    return false;
}

/* Sets the server options to the `stored` ones, with the changes of the request. */
static void extra_put(struct cluster *c, struct bytes stored, const struct cluster_request *q)
{
    buf_clear(&c->extra);
    for (size_t at = 0; at < stored.size;) {
        const uint8_t *start = stored.data + at, *end = memchr(start, '\n', stored.size - at);
        struct bytes line = bytes_of(start, (size_t)(end + 1 - start));
        if (!is_replaced(q, line)) buf_append_bytes(&c->extra, line);
        at += line.size;
    }
    for (size_t i = 0; i < PASSED; i++) {
        if (!q->passed[i]) continue;
        bool is_target = strcmp(passed_options[i].name, "backup-target") == 0;
        char *target = is_target ? target_absolute(q->passed[i]) : NULL;
        buf_printf(&c->extra, "%s %s\n", passed_options[i].name, target ? target : q->passed[i]);
        mem_free(target);
    }
}

/* Rejects options that contradict the existing cluster, instead of silently starting a different
 * cluster on its data. */
static int shape_check(const struct cluster *c, const struct cluster_request *q)
{
    if (q->secure && !cluster_use_credentials(c))
        return cli_fail("%s holds a cluster that was created without --secure; use another --dir",
                        c->dir);
    if (q->zones && strcmp(q->zones, c->zones) != 0)
        return cli_fail("%s holds a cluster with other zones; omit --zones, or use another --dir",
                        c->dir);
    if (q->rtt_given && q->rtt_ms != c->rtt_ms && cluster_running(c, 0))
        return cli_fail("cannot change --rtt while nodes run; run `synod cluster down` first");
    char groups[16] = "auto";
    if (c->groups) snprintf(groups, sizeof groups, "%u", c->groups);
    if ((q->nodes_given && q->nodes != c->initial_nodes) || (q->port_given && q->port != c->port) ||
        (q->groups_given && q->groups != c->groups))
        return cli_fail("%s holds a cluster that was created with %u nodes and --groups %s at port "
                        "%u; omit --nodes, --groups and --port, or use another --dir",
                        c->dir, c->initial_nodes, groups, c->port);
    return EXIT_DONE;
}

/* Validates --zones, and sets the default number of nodes from it. */
static int zones_check(const char *command, struct cluster_request *q)
{
    unsigned count = 0;
    if (!q->zones) return EXIT_DONE;
    for (const char *at = q->zones; at; count++) {
        size_t size = strcspn(at, ", \t\r\n");
        if (!size || size >= RING_ZONE_BYTES || (at[size] && at[size] != ','))
            return cli_usage(command,
                             "--zones needs names of 1 to %d characters without spaces, such as "
                             "east,central,west",
                             RING_ZONE_BYTES - 1);
        at = at[size] ? at + size + 1 : NULL;
    }
    if (count > CLUSTER_NODES_MAX || strlen(q->zones) >= CLUSTER_ZONES_MAX)
        return cli_usage(command, "--zones takes at most %d names and %d characters",
                         CLUSTER_NODES_MAX, CLUSTER_ZONES_MAX - 1);
    if (!q->nodes_given) q->nodes = count;
    return EXIT_DONE;
}

/* Checks --rtt and --zone against the zones of the new or existing cluster, and adopts --rtt. */
static int links_put(const char *command, struct cluster *c, const struct cluster_request *q)
{
    for (size_t i = 0; i < PASSED && *c->zones; i++)
        if (q->passed[i] && strcmp(passed_options[i].name, "zone") == 0)
            return cli_usage(command, "--zone contradicts the cluster's --zones; omit it");
    if (q->rtt_ms && !*c->zones)
        return cli_usage(command, "--rtt delays the links between zones, so it needs --zones");
    if (q->rtt_given) c->rtt_ms = (unsigned)q->rtt_ms;
    return EXIT_DONE;
}

/* Validates the options for the servers before any file is created. */
static int passed_check(const char *command, const struct cluster_request *q)
{
    struct server_options options;
    struct options_text text = {0};
    char *argv[3 + 2 * PASSED + 2] = {(char *)command, "--data", "-"};
    char name[PASSED][32];
    int argc = 3;
    for (size_t i = 0; i < PASSED; i++) {
        if (!q->passed[i]) continue;
        snprintf(name[i], sizeof name[i], "--%s", passed_options[i].name);
        argv[argc++] = name[i];
        argv[argc++] = (char *)q->passed[i];
    }
    int status = server_options_parse(&options, &text, argc, argv);
    options_text_free(&text);
    return status;
}

static void address_print(const struct cluster *c, unsigned n)
{
    char address[OPTION_ADDRESS_MAX];
    cluster_address(c, n, address);
    struct bytes zone = cluster_zone(c, n);
    printf("node %u  %s  pid %d%s%.*s\n", n, address, (int)cluster_pid(c, n),
           zone.size ? "  zone " : "", (int)zone.size, (const char *)zone.data);
}

/* Records that bootstrap is complete. From then on, a node that has lost its data joins the cluster
 * instead of bootstrapping it again. */
static int mark_bootstrapped(struct cluster *c)
{
    if (c->bootstrapped) return EXIT_DONE;
    c->bootstrapped = true;
    return cluster_save(c);
}

/* Creates the cluster's directory, or updates the options of the existing cluster. Copies the
 * previous server options to `stored`. */
static int cluster_configure(const char *command, struct cluster *c,
                             const struct cluster_request *q, struct buf *stored)
{
    bool found;
    int status = cluster_open(c, q->dir, &found);
    if (status != EXIT_DONE) return status;
    if (found) {
        status = shape_check(c, q);
    } else {
        if (strlen(q->dir) >= CLUSTER_DIR_MAX)
            return cli_fail("the path %s is too long; use a shorter --dir", q->dir);
        strcpy(c->dir, q->dir);
        strcpy(c->zones, q->zones ? q->zones : "");
        c->nodes = c->initial_nodes = (unsigned)q->nodes;
        c->port = (unsigned)q->port;
        c->groups = (unsigned)q->groups;
    }
    buf_append_bytes(stored, buf_bytes(&c->extra));
    extra_put(c, buf_bytes(stored), q);
    if (status == EXIT_DONE) status = links_put(command, c, q);
    if (status == EXIT_DONE && (!found || q->passed_given || q->rtt_given))
        status = cluster_create(c);
    if (status == EXIT_DONE && !found && q->secure) status = cluster_secure(c);
    return status;
}

/* Stops the nodes that a failed `up` has started. The nodes may have refused a new option, so an
 * existing cluster gets its previous options back. */
static void undo_up(struct cluster *c, const bool *started, struct bytes stored)
{
    for (unsigned n = 1; n <= c->nodes; n++)
        if (started[n] && cluster_pid(c, n)) (void)cluster_signal(c, n, SIGTERM);
    if (!c->bootstrapped || bytes_equal(stored, buf_bytes(&c->extra))) return;
    buf_clear(&c->extra);
    buf_append_bytes(&c->extra, stored);
    (void)cluster_save(c);
}

static int cluster_up(const char *command, struct cluster_request *q)
{
    struct cluster c;
    SCOPED_BUF stored = {0};
    bool started[CLUSTER_NODES_MAX + 1] = {0};
    int status = zones_check(command, q);
    if (status == EXIT_DONE && q->port + q->nodes - 1 + 10000 > 65535)
        return cli_usage(
            command,
            "--port %llu is too high: the peer ports, which are 10000 higher, would exceed 65535",
            (unsigned long long)q->port);
    if (status == EXIT_DONE) status = passed_check(command, q);
    if (status != EXIT_DONE) return status;
    status = cluster_configure(command, &c, q, &stored);
    if (status != EXIT_DONE) return cluster_close(&c), status;
    bool needs_restart = q->passed_given && cluster_running(&c, 0);
    for (unsigned n = 1; n <= c.nodes && status == EXIT_DONE; n++) {
        if (c.removed[n]) continue;
        started[n] = cluster_pid(&c, n) == 0;
        status = cluster_start(&c, n);
    }
    if (status == EXIT_DONE) status = cluster_wait(&c, 0, false, CLUSTER_WAIT_MS);
    if (status == EXIT_DONE) status = mark_bootstrapped(&c);
    if (status == EXIT_DONE) {
        cluster_wait_connected(&c);
        for (unsigned n = 1; n <= c.nodes; n++)
            if (!c.removed[n]) address_print(&c, n);
        cluster_print_console(&c);
        if (cluster_use_credentials(&c)) cluster_print_credentials(&c);
        if (needs_restart)
            puts("Nodes that were running get changed options with `synod cluster restart`.");
    } else {
        undo_up(&c, started, buf_bytes(&stored));
    }
    cluster_close(&c);
    return status;
}

static int cluster_all(const char *dir, int (*run)(const struct cluster *))
{
    struct cluster c;
    int status = cluster_open(&c, dir, NULL);
    if (status == EXIT_DONE) status = run(&c);
    cluster_close(&c);
    return status;
}

static int cluster_add_one(const char *dir)
{
    struct cluster c;
    unsigned n;
    int status = cluster_open(&c, dir, NULL);
    if (status == EXIT_DONE) status = cluster_add(&c, &n);
    if (status == EXIT_DONE) {
        address_print(&c, n);
        printf("The node has joined, and replicas are moving to it; follow them with `synod "
               "status`.\n");
    }
    cluster_close(&c);
    return status;
}

/* ---- one node ---- */

static int node_kill(struct cluster *c, unsigned n)
{
    return cluster_signal(c, n, SIGKILL);
}

static int node_pause(struct cluster *c, unsigned n)
{
    return cluster_signal(c, n, SIGSTOP);
}

static int node_resume(struct cluster *c, unsigned n)
{
    return cluster_signal(c, n, SIGCONT);
}

static int node_start(struct cluster *c, unsigned n)
{
    if (cluster_pid(c, n))
        return cli_fail("node %u is already running (process %d)", n, (int)cluster_pid(c, n));
    bool joins = cluster_joins(c, n);
    int status = cluster_start(c, n);
    if (status != EXIT_DONE) return status;
    return joins ? cluster_wait_member(c, n) : cluster_wait(c, n, true, CLUSTER_WAIT_MS);
}

/* Removes a node from the cluster. A node that is up is drained first. A node that is down is
 * declared dead, and its replicas are rebuilt on other nodes. */
static int node_leave(struct client **client, const char *at, const json_t *row)
{
    int status = EXIT_DONE;
    if (status_flag(row, "up")) {
        status = admin_call_ok(*client, "SYNOD NODE DRAIN %lld", status_number(row, "id"));
        if (status == EXIT_DONE)
            status = admin_wait_until_drained(client, at, status_number(row, "id"));
    }
    return status == EXIT_DONE ? admin_remove_node(client, at, status_number(row, "id")) : status;
}

static int node_remove(struct cluster *c, unsigned n)
{
    char at[OPTION_ADDRESS_MAX], address[OPTION_ADDRESS_MAX];
    json_t *o = NULL;
    unsigned via = cluster_running(c, n) ? cluster_running(c, n) : cluster_running(c, 0);
    if (!via)
        return cli_fail(
            "cannot remove a node while no node of %s is running; run `synod cluster up` first",
            c->dir);
    cluster_address(c, via, at);
    cluster_address(c, n, address);
    struct client *client = admin_connect(at);
    if (!client || !admin_fetch_status(&client, at, &o)) {
        client_free(client);
        return EXIT_FAILED;
    }
    const json_t *row = status_find_node_at(o, address);
    int status =
        row ? node_leave(&client, at, row)
            : cli_fail("the cluster has no member at %s; `synod node list` shows the members",
                       address);
    json_decref(o);
    client_free(client);
    if (status == EXIT_DONE) status = cluster_forget(c, n);
    if (status == EXIT_DONE)
        printf("node %u has left; its directory %s/node%u is no longer needed\n", n, c->dir, n);
    return status;
}

static const struct {
    const char *verb;
    int (*run)(struct cluster *c, unsigned n);
} one[] = {
    {"kill", node_kill},   {"pause", node_pause},   {"resume", node_resume},
    {"start", node_start}, {"remove", node_remove},
};

static int cluster_one(const char *command, const char *dir, size_t verb, const char *number)
{
    struct cluster c;
    int64_t n;
    int status = cluster_open(&c, dir, NULL);
    if (status == EXIT_DONE && (!bytes_to_i64(bytes_str(number), &n) || n < 1 || n > c.nodes))
        status = cli_usage(command, "%s takes a node number from 1 to %u, not '%s'", one[verb].verb,
                           c.nodes, number);
    else if (status == EXIT_DONE && c.removed[n])
        status = cli_fail("node %lld has left this cluster; `synod cluster add` starts a new one",
                          (long long)n);
    if (status == EXIT_DONE) status = one[verb].run(&c, (unsigned)n);
    cluster_close(&c);
    return status;
}

int cmd_cluster(int argc, char **argv)
{
    struct cluster_request q = {.dir = "./synod-data", .nodes = 3, .port = 7001};
    struct option table[7 + PASSED + 1] = {
        {"dir", OPTION_TEXT, &q.dir, .value = "DIR",
         .help = "The directory for the nodes' data, logs and pid files. Default: ./synod-data."},
        {"nodes", OPTION_NUMBER, &q.nodes, 1, CLUSTER_NODES_MAX, .value = "N",
         .help = "The number of nodes. Default: 3, or one for each name in --zones.",
         .given = &q.nodes_given},
        {"port", OPTION_NUMBER, &q.port, 1, 55535, .value = "PORT",
         .help = "The client port of node 1. Node N uses PORT + N - 1, and has a Sentinel port "
                 "20000 higher if that is free. Default: 7001.",
         .given = &q.port_given},
        {"groups", OPTION_NUMBER, &q.groups, 1, 16384, .value = "N", .zero_word = "auto",
         .help = "The number of groups (shards). With auto, the cluster chooses and changes the "
                 "number. Default: auto.",
         .given = &q.groups_given},
        {"zones", OPTION_TEXT, &q.zones, .value = "LIST",
         .help = "The zone of each node, such as east,east,central,central,west. Further nodes "
                 "repeat the list. Default: one zone."},
        {"rtt", OPTION_NUMBER, &q.rtt_ms, 0, 1000, .value = "DURATION", .given = &q.rtt_given,
         .unit = QUANTITY_MILLISECONDS,
         .help = "Delay the links between nodes of different zones by this round-trip time. "
                 "Clients are not delayed. Default: no delay."},
        {"secure", OPTION_FLAG, &q.secure,
         .help =
             "Generate certificates and users, and enable TLS, authentication and the audit log."},
    };
    for (size_t i = 0; i < PASSED; i++)
        table[7 + i] = (struct option){passed_options[i].name,
                                       OPTION_TEXT,
                                       &q.passed[i],
                                       .value = passed_options[i].value,
                                       .given = &q.passed_given,
                                       .help = passed_options[i].help};

    SCOPED_BUF for_up = {0};
    for (const struct option *o = table + 1; o->name; o++) buf_printf(&for_up, "--%s ", o->name);
    buf_u8(&for_up, 0);
    const struct option_rule rules[] = {{(const char *)for_up.data, "up"}, {0}};
    const struct options options = {usage, table, .rules = rules,
                                    .subcommands =
                                        "up down restart add remove kill pause resume start"};
    int arg_count;
    int status = options_parse(&options, argc, argv, &arg_count);
    if (status != EXIT_DONE) return status;

    const char *verb = argv[1];
    bool up = strcmp(verb, "up") == 0;
    bool add = strcmp(verb, "add") == 0, restart = strcmp(verb, "restart") == 0;
    if (up || add || restart || strcmp(verb, "down") == 0) {
        if (arg_count > 1) return cli_usage(argv[0], "unexpected argument '%s'", argv[2]);
        return up    ? cluster_up(argv[0], &q)
               : add ? cluster_add_one(q.dir)
                     : cluster_all(q.dir, restart ? cluster_restart : cluster_down);
    }
    if (arg_count != 2) return cli_usage(argv[0], "%s takes one node number", verb);
    size_t i = 0;
    while (strcmp(one[i].verb, verb) != 0) i++;
    return cluster_one(argv[0], q.dir, i, argv[2]);
}
