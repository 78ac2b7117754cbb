/* Demo step: clients transfer money between accounts in all groups, while a node is killed and
 * restarted and a replica moves to another node. The demo reads all balances every 50 ms and fails
 * if their total ever changes. */
#include "cli/request.h"
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/demo.h"
#include "cli/admin/trace_diagram.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ACCOUNTS        100
#define INITIAL_BALANCE 1000
#define TELLERS         8
#define SECONDS         6  /* minimum duration; transfers continue until the replica has moved */
#define MOVE_MAX_S      60 /* time limit for the move, in addition to SECONDS */
#define POLL_NS         200000000ull
#define COMMANDS        4 /* per transfer: MULTI, DECRBY, INCRBY and EXEC */

struct teller {
    unsigned node;
    struct client *client;
    bool in_flight; /* a transfer is in flight */
    unsigned replies;
    uint64_t sent_ns;
};

/* The disruptions during the transfers, in order. */
enum trade_stage { TRADE_STARTED, TRADE_KILLED, TRADE_RESTARTED, TRADE_MOVING, TRADE_DONE };

/* The move of one replica of account:0's group, from the group's leader to a node without a
 * replica. */
struct move {
    struct client *map; /* connection to `at`, for status requests */
    char at[OPTION_ADDRESS_MAX];
    int64_t group, from, to; /* group id and node ids, as in the cluster map */
    uint64_t began_ns, poll_ns, done_before;
    char last_error[160]; /* the most recent error reply */
};

struct bank {
    struct demo *d;
    struct teller teller[TELLERS];
    uint64_t began_ns, done, rejected, unknown, audits, longest_ns;
    enum trade_stage stage;
    struct move move;
};

static double seconds_since(uint64_t ns)
{
    return (double)(clock_ns() - ns) / 1e9;
}

static void teller_reconnect(struct bank *b, struct teller *t)
{
    char address[OPTION_ADDRESS_MAX], error[128];
    b->unknown += t->in_flight;
    client_free(t->client);
    t->in_flight = false;
    t->node = t->node % b->d->cluster.nodes + 1;
    while (!cluster_pid(&b->d->cluster, t->node)) t->node = t->node % b->d->cluster.nodes + 1;
    cluster_address(&b->d->cluster, t->node, address);
    t->client = client_connect(address, 200, error, sizeof error);
}

static void teller_send(struct teller *t)
{
    int from = rand() % ACCOUNTS, to = (from + 1 + rand() % (ACCOUNTS - 1)) % ACCOUNTS;
    int amount = 1 + rand() % 10;
    client_appendf(t->client, "MULTI");
    client_appendf(t->client, "DECRBY account:%d %d", from, amount);
    client_appendf(t->client, "INCRBY account:%d %d", to, amount);
    client_appendf(t->client, "EXEC");
    t->replies = 0;
    t->in_flight = client_flush(t->client);
    t->sent_ns = clock_ns();
}

static void transfer_finish(struct bank *b, struct teller *t, const struct client_reply *r)
{
    uint64_t took = clock_ns() - t->sent_ns;
    t->in_flight = false;
    if (r->type == CLIENT_ARRAY)
        b->done++;
    else if (client_reply_code(r) == ERROR_UNKNOWN)
        b->unknown++;
    else
        b->rejected++;
    if (took > b->longest_ns) b->longest_ns = took;
}

static void teller_tick(struct bank *b, struct teller *t)
{
    const struct client_reply *r;
    if (!t->client || (t->in_flight && clock_ns() - t->sent_ns > 15000000000ull))
        teller_reconnect(b, t);
    if (!t->client) return;
    if (!t->in_flight) teller_send(t);
    int got = client_receive(t->client, 0);
    while (got >= 0 && t->in_flight && (got = client_next(t->client, &r)) > 0)
        if (++t->replies == COMMANDS) transfer_finish(b, t, r);
    if (got < 0) teller_reconnect(b, t);
}

static int64_t number(const struct client_reply *r)
{
    int64_t v = 0;
    return r->type == CLIENT_BULK && bytes_to_i64(r->text, &v) ? v : 0;
}

/* Sends one command over all accounts: an MSET to the initial balance if `set`, otherwise an
 * MGET. */
static const struct client_reply *call_all(struct client *c, bool set)
{
    char name[ACCOUNTS][24], each[12];
    struct bytes v[1 + 2 * ACCOUNTS] = {set ? BYTES("MSET") : BYTES("MGET")};
    size_t count = 1;
    snprintf(each, sizeof each, "%d", INITIAL_BALANCE);
    for (int i = 0; i < ACCOUNTS; i++) {
        snprintf(name[i], sizeof name[i], "account:%d", i);
        v[count++] = bytes_str(name[i]);
        if (set) v[count++] = bytes_str(each);
    }
    client_append(c, count, v);
    return client_wait(c);
}

/* Reads all balances atomically through a running node and adds them up. Returns false if the read
 * fails. */
static bool audit(struct bank *b, int64_t *sum)
{
    char address[OPTION_ADDRESS_MAX], error[128];
    cluster_address(&b->d->cluster, cluster_running(&b->d->cluster, 0), address);
    struct client *c = client_connect(address, DEMO_CALL_MS, error, sizeof error);
    const struct client_reply *r = c ? call_all(c, false) : NULL;
    bool replied = r && r->type == CLIENT_ARRAY;
    *sum = 0;
    for (size_t i = 0; replied && i < r->count; i++) *sum += number(&r->items[i]);
    client_free(c);
    return replied;
}

static bool bank_open(struct bank *b)
{
    struct client *c = demo_connect_any(b->d);
    bool good = c && client_reply_is(call_all(c, true), CLIENT_STATUS, "OK");
    if (!good)
        cli_fail(
            "cannot create the accounts: MSET failed; see the node logs in the cluster directory");
    client_free(c);
    return good;
}

/* ---- one traced transfer ---- */

/* Transfers 1 from account 0 to account `to` with TRACE EXEC. Returns NULL if the connection
 * fails. */
static const struct client_reply *traced_transfer(struct client *c, int to)
{
    const struct client_reply *r = client_call(c, "MULTI");
    if (r) r = client_call(c, "DECRBY account:0 1");
    if (r) r = client_call(c, "INCRBY account:%d 1", to);
    return r ? client_call(c, "TRACE EXEC") : NULL;
}

static bool is_cross_group(const struct client_reply *r)
{
    const struct bytes head = BYTES("transaction over");
    return r->type == CLIENT_ARRAY && r->count > 1 && r->items[0].text.size > head.size &&
           memcmp(r->items[0].text.data, head.data, head.size) == 0;
}

static void draw_transfer(struct bank *b, const struct client_reply *r, int to)
{
    SCOPED_BUF picture = {0};
    if (b->d->verbose && trace_diagram_draw(r, "EXEC", &picture))
        demo_print(
            b->d,
            "One transfer, as `synod explain` draws it: MULTI, DECRBY account:0 1, INCRBY "
            "account:%d 1, EXEC\n\n%.*s\n"
            "  Both groups lock their key and replicate a prepare record. The transfer is then "
            "committed,\n"
            "  even if a node fails, so the client gets its reply before the decision is recorded.",
            to, (int)picture.size, (const char *)picture.data);
}

/* Traces a transfer from account 0 to the first account in another group, if there is one. */
static bool trace_one_transfer(struct bank *b)
{
    const struct client_reply *r = NULL;
    int to = 0;
    struct client *c = demo_connect_any(b->d);
    if (!c) return false;
    do {
        r = traced_transfer(c, ++to);
    } while (r && !is_cross_group(r) && to < ACCOUNTS - 1);
    if (!r)
        cli_fail("cannot trace a transfer: %s", client_error(c));
    else
        draw_transfer(b, r, to);
    client_free(c);
    return r != NULL;
}

/* ---- concurrent transfers ---- */

static const struct status_group *group_of_slot(const struct cluster_status *o, int64_t slot)
{
    for (size_t i = 0; i < o->group_count; i++)
        for (size_t r = 0; r < o->group[i].range_count; r++)
            if (o->group[i].slots[r][0] <= slot && slot <= o->group[i].slots[r][1])
                return &o->group[i];
    return NULL;
}

static bool can_receive_replica(const struct status_node *n, const struct status_group *g)
{
    return n->up && strcmp(n->state, "up") == 0 && !n->witness && !status_has_replica_on(g, n->id);
}

/* Requests the move. If the cluster rejects it, the next poll requests it again. */
static bool move_request(struct bank *b, const struct cluster_status *o,
                         const struct status_group *g)
{
    struct move *m = &b->move;
    size_t i = 0;
    while (i < o->node_count && !can_receive_replica(&o->node[i], g)) i++;
    if (i == o->node_count) {
        demo_print(b->d, "Skipped moving a replica, because every node has one of group %lld.",
                   (long long)g->id);
        b->stage = TRADE_DONE;
        return true;
    }
    m->group = g->id;
    m->from = g->leader;
    m->to = o->node[i].id;
    m->began_ns = clock_ns();
    m->done_before = b->done;
    const struct client_reply *r =
        admin_call(m->map, "SYNOD GROUP MOVE %lld %lld %lld", (long long)m->group,
                   (long long)m->from, (long long)m->to);
    if (!r) return false;
    if (r->type == CLIENT_ERROR) { /* the cluster map may still list the restarted node as down */
        snprintf(m->last_error, sizeof m->last_error, "%.*s", (int)r->text.size,
                 (const char *)r->text.data);
        return true;
    }

    b->stage = TRADE_MOVING;
    return true;
}

/* Starts the move once the cluster is healthy and no other move is in progress. */
static bool move_begin(struct bank *b, const struct cluster_status *o)
{
    bool stable = strcmp(o->state, "ok") == 0 && status_move_count(o) == 0;
    if (!stable) return true;
    const struct client_reply *r = admin_call(b->move.map, "CLUSTER KEYSLOT account:0");
    if (!r) return false;
    if (r->type != CLIENT_INTEGER) return admin_report_error(r) == EXIT_DONE;
    const struct status_group *g = group_of_slot(o, r->integer);
    return !g || !g->leader || move_request(b, o, g);
}

static bool move_is_done(const struct move *m, const struct status_group *g)
{
    bool votes = false;
    for (size_t i = 0; i < g->replica_count; i++)
        votes |= g->replica[i].node == m->to && g->replica[i].votes;
    return votes && !status_has_replica_on(g, m->from) && g->leader;
}

static bool move_check(struct bank *b, const struct cluster_status *o)
{
    const struct move *m = &b->move;
    const struct status_group *g = status_find_group(o, m->group);
    if (!g || !move_is_done(m, g)) return true;
    demo_print(
        b->d,
        "Moved a replica of group %lld from node %u to node %u in %.1f s, during %llu transfers.",
        (long long)m->group, demo_node_number(b->d, o, m->from), demo_node_number(b->d, o, m->to),
        seconds_since(m->began_ns), (unsigned long long)(b->done - m->done_before));
    b->stage = TRADE_DONE;
    return true;
}

static bool move_tick(struct bank *b)
{
    struct move *m = &b->move;
    struct cluster_status o;
    if (clock_ns() < m->poll_ns) return true;
    cluster_address(&b->d->cluster, cluster_running(&b->d->cluster, b->d->victim), m->at);
    if (seconds_since(b->began_ns) > MOVE_MAX_S + SECONDS) {
        cli_fail("the replica did not move within %d s; check `synod group list --at %s`%s%s",
                 MOVE_MAX_S, m->at, m->last_error[0] ? "; last error: " : "", m->last_error);
        return false;
    }
    if (!admin_fetch_status(&m->map, m->at, &o)) return false;
    bool good = b->stage == TRADE_RESTARTED ? move_begin(b, &o) : move_check(b, &o);
    status_free(&o);
    m->poll_ns = clock_ns() + POLL_NS;
    return good;
}

/* Kills a node after a third of the run, restarts it after two thirds, and then moves a replica. */
static bool disturb(struct bank *b)
{
    struct demo *d = b->d;
    double now = seconds_since(b->began_ns);
    if (b->stage == TRADE_STARTED && now > SECONDS / 3.0) {
        d->victim = cluster_running(&d->cluster, cluster_running(&d->cluster, 0));
        demo_print(d, "Killed node %u, which was coordinating transfers.", d->victim);
        b->stage = TRADE_KILLED;
        return demo_kill(d, d->victim);
    }
    if (b->stage == TRADE_KILLED && now > 2 * SECONDS / 3.0) {
        demo_print(d, "Restarted node %u.", d->victim);
        b->stage = TRADE_RESTARTED;
        return cluster_start(&d->cluster, d->victim) == EXIT_DONE;
    }
    return b->stage == TRADE_RESTARTED || b->stage == TRADE_MOVING ? move_tick(b) : true;
}

static bool check_total(struct bank *b)
{
    int64_t sum;
    if (!audit(b, &sum)) return true;
    b->audits++;
    if (sum == (int64_t)ACCOUNTS * INITIAL_BALANCE) return true;
    cli_fail("the balances total %lld instead of %d; this is a bug in synod, so keep the data "
             "directories and report it",
             (long long)sum, ACCOUNTS * INITIAL_BALANCE);
    return false;
}

static void trade_show(struct bank *b)
{
    size_t ms = (size_t)(seconds_since(b->began_ns) * 1000);
    demo_progress(b->d, ms < SECONDS * 1000 ? ms : SECONDS * 1000, SECONDS * 1000,
                  "%llu committed, total unchanged", (unsigned long long)b->done);
}

static bool trade(struct bank *b)
{
    uint64_t next = 0;
    bool good = true;
    progress_begin(&b->d->bar, stdout, "transfers");
    while (good && (seconds_since(b->began_ns) < SECONDS || b->stage != TRADE_DONE)) {
        for (int i = 0; i < TELLERS; i++) teller_tick(b, &b->teller[i]);
        good = disturb(b);
        if (good && clock_ns() >= next) {
            good = check_total(b);
            next = clock_ns() + 50000000;
            trade_show(b);
        }
        sleep_ms(1);
    }
    progress_end(&b->d->bar, false);
    return good;
}

bool demo_bank(struct demo *d)
{
    struct bank b = {.d = d, .began_ns = clock_ns()};
    demo_print(d, "%d clients use MULTI/EXEC on %d accounts that are spread over all groups.",
               TELLERS, ACCOUNTS);
    if (!bank_open(&b) || !trace_one_transfer(&b)) return false;
    for (unsigned i = 0; i < TELLERS; i++) {
        b.teller[i].node = i % d->cluster.nodes + 1;
        teller_reconnect(&b, &b.teller[i]);
    }
    b.began_ns = clock_ns();
    bool good = trade(&b);
    for (int i = 0; i < TELLERS; i++) client_free(b.teller[i].client);
    client_free(b.move.map);
    if (!good || cluster_wait(&d->cluster, 0, false, CLUSTER_WAIT_MS) != EXIT_DONE) return false;
    if (!check_total(&b)) return false;
    demo_print(d, "%llu transfers committed, %llu were rejected, and %llu had an unknown outcome.",
               (unsigned long long)b.done, (unsigned long long)b.rejected,
               (unsigned long long)b.unknown);
    demo_print(d, "The total was %d in all %llu audits. The slowest transfer took %.0f ms.",
               ACCOUNTS * INITIAL_BALANCE, (unsigned long long)b.audits,
               (double)b.longest_ns / 1e6);
    return true;
}
