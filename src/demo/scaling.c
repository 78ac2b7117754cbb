/* Demo steps that change the cluster while a client writes: nodes join, one is drained, one fails
 * permanently, and a group is split and merged again. Each change is polled until the cluster
 * reports it complete. */
#include "cli/request.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/demo.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#define STEP_MAX_S           120
#define POLL_MS              100
#define WRITES_PER_S         1000
#define DEAD_NODE_TIMEOUT_MS 2000

struct scaling {
    struct demo *d;
    /* address of the node that receives the administrative commands */
    char at[OPTION_ADDRESS_MAX];
    struct client *client;
    uint64_t began_ns;            /* start of the current change */
    int64_t dead_node_timeout_ms; /* original dead-node timeout, restored after the failure */
    int64_t node;                 /* cluster id of the node that joins, leaves or fails */
    int64_t group, child;
    size_t replicas; /* replicas that the node has received, or had before it began to leave */
    char state[16];
};

/* Stores the progress of a change in *done and *total. Returns false once the change is
 * complete. */
typedef bool scaling_progress(struct scaling *s, const struct cluster_status *o, size_t *done,
                              size_t *total);

static double seconds_of(const struct scaling *s)
{
    return (double)(clock_ns() - s->began_ns) / 1e9;
}

/* ---- polling ---- */

static bool in_balance(struct scaling *s)
{
    const struct client_reply *r = client_call(s->client, "SYNOD PLAN");
    static const char no_changes[] = "0 groups change";
    return r && r->type == CLIENT_BULK && r->text.size >= sizeof no_changes - 1 &&
           memcmp(r->text.data, no_changes, sizeof no_changes - 1) == 0;
}

static bool watch(struct scaling *s, const char *verb, scaling_progress *progress)
{
    struct demo *d = s->d;
    progress_begin(&d->bar, stdout, verb);
    for (;;) {
        struct cluster_status o;
        struct writer_report w;
        size_t done = 0, total = 1;
        if (!admin_fetch_status(&s->client, s->at, &o)) return false;
        bool in_progress = progress(s, &o, &done, &total);
        size_t moves = status_move_count(&o);
        status_free(&o);
        writer_peek(d->writer, &w);
        if (w.failed) {
            progress_end(&d->bar, false);
            cli_fail("the cluster rejected a background write: %s", w.error);
            return false;
        }
        demo_progress(d, done, total, "%zu of %zu, %zu move%s in progress; %zu writes acknowledged",
                      done, total, moves, moves == 1 ? "" : "s", w.acked);
        if (!in_progress) break;
        if (seconds_of(s) > STEP_MAX_S) {
            progress_end(&d->bar, false);
            cli_fail("the change did not complete within %d s; check `synod status --at %s`",
                     STEP_MAX_S, s->at);
            return false;
        }
        sleep_ms(POLL_MS);
    }
    progress_end(&d->bar, false);
    return true;
}

/* Prints the outcome of a change, with its duration and the slowest background write during it. */
__attribute__((format(printf, 2, 3))) static void print_outcome(struct scaling *s,
                                                                const char *format, ...)
{
    struct writer_report w;
    char outcome[160];
    va_list args;
    va_start(args, format);
    vsnprintf(outcome, sizeof outcome, format, args);
    va_end(args);
    writer_report(s->d->writer, &w);
    demo_print(s->d, "%s in %.1f s (slowest write: %u ms).", outcome, seconds_of(s), w.slowest_ms);
    if (s->d->verbose && seconds_of(s) >= 1)
        demo_print(s->d, "  The client wrote %.0f records/s meanwhile.", w.rate);
}

static void step_begin(struct scaling *s)
{
    struct writer_report ignored;
    writer_report(s->d->writer, &ignored);
    s->began_ns = clock_ns();
}

/* Returns the cluster id of node number `n` and stores its replica count in *replicas. Returns 0
 * after printing an error. */
static int64_t node_id(struct scaling *s, unsigned n, size_t *replicas)
{
    char address[OPTION_ADDRESS_MAX];
    struct cluster_status o;
    if (!admin_fetch_status(&s->client, s->at, &o)) return 0;
    cluster_address(&s->d->cluster, n, address);
    const struct status_node *row = status_find_node_at(&o, address);
    int64_t id = row ? row->id : 0;
    *replicas = status_replica_count(&o, id);
    s->dead_node_timeout_ms = o.dead_node_timeout_ms;
    status_free(&o);
    if (!id) cli_fail("the cluster map has no node at %s; check `synod node list`", address);
    return id;
}

/* Directs later commands to the running node with the lowest number other than `but`. */
static void select_node(struct scaling *s, unsigned except)
{
    client_free(s->client);
    s->client = NULL;
    cluster_address(&s->d->cluster, cluster_running(&s->d->cluster, except), s->at);
}

static bool send_command(struct scaling *s, const char *format, long long a, long long b)
{
    struct cluster_status o;
    if (!admin_fetch_status(&s->client, s->at, &o)) return false; /* reconnects if necessary */
    status_free(&o);
    char line[100];
    snprintf(line, sizeof line, format, a, b);
    return admin_call_ok(s->client, "%s", line) == EXIT_DONE;
}

/* ---- adding a node ---- */

static bool progress_join(struct scaling *s, const struct cluster_status *o, size_t *done,
                          size_t *total)
{
    size_t replicas = 0, nodes = 0;
    for (size_t i = 0; i < o->group_count; i++) replicas += o->group[i].replica_count;
    for (size_t i = 0; i < o->node_count; i++) nodes += o->node[i].up;
    size_t share = nodes ? replicas / nodes : 1;
    s->replicas = status_replica_count(o, s->node);
    *total = share ? share : 1;
    *done = s->replicas < *total ? s->replicas : *total;
    if (status_move_count(o) || !s->replicas || !in_balance(s)) return true;
    *done = *total;
    return false;
}

static bool step_join(struct scaling *s)
{
    struct demo *d = s->d;
    unsigned n;
    step_begin(s);
    if (cluster_add(&d->cluster, &n) != EXIT_DONE) return false;
    s->node = node_id(s, n, &s->replicas);

    if (!s->node || !watch(s, "joining", progress_join)) return false;
    print_outcome(s, "Node %u joined and received %zu replicas", n, s->replicas);
    demo_update_addresses(d);

    return true;
}

/* ---- draining a node ---- */

static bool progress_leave(struct scaling *s, const struct cluster_status *o, size_t *done,
                           size_t *total)
{
    size_t replicas = status_replica_count(o, s->node);
    *total = s->replicas ? s->replicas : 1;
    *done = replicas < s->replicas ? s->replicas - replicas : s->replicas ? 0 : 1;
    return replicas != 0;
}

static bool step_leave(struct scaling *s)
{
    struct demo *d = s->d;
    unsigned n = cluster_running(&d->cluster, cluster_running(&d->cluster, 0));
    step_begin(s);
    select_node(s, n);
    s->node = node_id(s, n, &s->replicas);

    if (!s->node || !send_command(s, "SYNOD NODE DRAIN %lld", s->node, 0) ||
        !watch(s, "draining", progress_leave) ||
        !send_command(s, "SYNOD NODE REMOVE %lld", s->node, 0))
        return false;
    print_outcome(s, "Node %u handed over its %zu replicas and left", n, s->replicas);
    if (cluster_forget(&d->cluster, n) != EXIT_DONE) return false;
    demo_update_addresses(d);

    return true;
}

/* ---- losing a node ---- */

static bool progress_death(struct scaling *s, const struct cluster_status *o, size_t *done,
                           size_t *total)
{
    const struct status_node *n = status_find_node(o, s->node);
    const char *state = n ? n->state : "dead";
    if (strcmp(state, s->state) != 0 && strcmp(state, "up") != 0) {
        bool dead = strcmp(state, "dead") == 0;
        if (s->d->verbose)
            demo_print(s->d, "  After %.1f s, the cluster considers the node %s.", seconds_of(s),
                       dead ? "dead" : "unreachable");
    }
    snprintf(s->state, sizeof s->state, "%s", state);
    return progress_leave(s, o, done, total) || status_move_count(o);
}

static bool step_death(struct scaling *s)
{
    struct demo *d = s->d;
    unsigned n = cluster_running(&d->cluster, cluster_running(&d->cluster, 0));
    step_begin(s);
    select_node(s, n);
    s->node = node_id(s, n, &s->replicas);
    s->state[0] = 0;
    if (!s->node ||
        !send_command(s, "SYNOD SET dead-node-timeout-ms %lld", DEAD_NODE_TIMEOUT_MS, 0))
        return false;
    demo_print(d, "Killed node %u permanently, with the dead-node timeout lowered to %d s.", n,
               DEAD_NODE_TIMEOUT_MS / 1000);
    step_begin(s);
    if (!demo_kill(d, n) || !watch(s, "rebuilding", progress_death) ||
        !send_command(s, "SYNOD NODE REMOVE %lld", s->node, 0) ||
        !send_command(s, "SYNOD SET dead-node-timeout-ms %lld", s->dead_node_timeout_ms, 0))
        return false;
    print_outcome(s, "The cluster rebuilt its %zu replicas automatically", s->replicas);
    if (cluster_forget(&d->cluster, n) != EXIT_DONE) return false;
    demo_update_addresses(d);

    return true;
}

/* ---- splitting and merging a group ---- */

static bool progress_split(struct scaling *s, const struct cluster_status *o, size_t *done,
                           size_t *total)
{
    const struct status_group *g = status_find_group(o, s->group),
                              *child = status_find_group(o, s->child);
    *total = 1;
    *done = g && child && !g->splits_at && child->leader;
    return !*done;
}

/* Returns the group with the most keys. Skips group 0, because the meta group cannot be merged
 * again after a split. */
static const struct status_group *largest(const struct cluster_status *o)
{
    const struct status_group *best = NULL;
    for (size_t i = 0; i < o->group_count; i++)
        if (o->group[i].id && (!best || o->group[i].keys > best->keys)) best = &o->group[i];
    return best;
}

static bool step_split(struct scaling *s)
{
    struct cluster_status o;
    step_begin(s);
    if (!admin_fetch_status(&s->client, s->at, &o)) return false;
    const struct status_group *g = largest(&o);
    s->group = g ? g->id : 0;

    status_free(&o);
    const struct client_reply *r =
        admin_call(s->client, "SYNOD GROUP SPLIT %lld", (long long)s->group);
    if (!r) return false;
    if (r->type != CLIENT_INTEGER) return admin_report_error(r) == EXIT_DONE;
    s->child = r->integer;
    if (!watch(s, "splitting", progress_split)) return false;
    print_outcome(s, "Split group %lld into groups %lld and %lld", (long long)s->group,
                  (long long)s->group, (long long)s->child);

    return true;
}

static bool progress_merge(struct scaling *s, const struct cluster_status *o, size_t *done,
                           size_t *total)
{
    const struct status_group *g = status_find_group(o, s->group);
    *total = 1;
    *done = g && !g->merges_with && !status_find_group(o, s->child);
    return !*done;
}

static bool step_merge(struct scaling *s)
{
    step_begin(s);

    const struct client_reply *r =
        admin_call(s->client, "SYNOD GROUP MERGE %lld", (long long)s->group);
    if (!r) return false;
    if (r->type != CLIENT_INTEGER) return admin_report_error(r) == EXIT_DONE;
    if (!watch(s, "merging", progress_merge)) return false;
    print_outcome(s, "Merged the two groups again");

    return true;
}

/* ---- all changes in order ---- */

bool demo_read_back(struct demo *d)
{
    struct writer_report w;
    size_t missing, different;
    char error[256];
    demo_step(d, DEMO_VERIFY);
    writer_stop(d->writer);
    writer_report(d->writer, &w);
    if (!writer_verify(d->writer, d->loader.address[0], &missing, &different, error,
                       sizeof error)) {
        cli_fail("%s", error);
        return false;
    }
    d->background_writes = w.acked;
    demo_print(d, "Read back all %zu background writes: %zu missing, %zu different.", w.acked,
               missing, different);
    if (missing || different)
        cli_fail("acknowledged writes are missing or different; this is a bug in synod, so keep "
                 "the data directories and report it");
    return !missing && !different;
}

bool demo_scaling(struct demo *d)
{
    struct scaling s = {.d = d};
    d->writer = writer_new(WRITES_PER_S);
    demo_update_addresses(d);
    select_node(&s, 0);
    demo_step(d, DEMO_BANK);
    demo_print(d, "From now on, a background client also writes %d records/s.", WRITES_PER_S);
    bool good = step_join(&s) && demo_bank(d);
    if (good) demo_step(d, DEMO_SCALING);
    good = good && step_join(&s) && step_leave(&s) && step_death(&s) && step_split(&s) &&
           step_merge(&s);
    client_free(s.client);
    return good;
}
