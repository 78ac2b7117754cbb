/* Demo step: kills a leader with SIGKILL during the load, measures the failover time, and restarts
 * the node. */
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/demo.h"

#include <stdio.h>

#define PROBE_RETRY_NS 2000000ull
#define PROBE_MAX_NS   30000000000ull

/* Returns the number of the node that leads the most slot ranges, and stores that count in *led.
 * Each element of `slots`, a CLUSTER SLOTS reply, is [first, last, [leader host, port, ...],
 * replicas...]. */
static unsigned slots_victim(const struct demo *d, const struct client_reply *slots, unsigned *led)
{
    unsigned count[CLUSTER_NODES_MAX + 1] = {0}, best = 0;
    for (size_t i = 0; i < slots->count; i++) {
        const struct client_reply *range = &slots->items[i];
        if (range->count < 3 || range->items[2].count < 2) continue;
        int64_t node = range->items[2].items[1].integer - (int64_t)d->cluster.port + 1;
        if (node < 1 || node > d->cluster.nodes) continue;
        count[node]++;
        if (count[node] > count[best] || best == 0) best = (unsigned)node;
    }
    *led = count[best];
    return best;
}

static bool slot_led_by(const struct demo *d, const struct client_reply *slots, int64_t slot,
                        unsigned node)
{
    for (size_t i = 0; i < slots->count; i++) {
        const struct client_reply *range = &slots->items[i];
        if (range->count < 3 || range->items[2].count < 2) continue;
        if (slot < range->items[0].integer || slot > range->items[1].integer) continue;
        return range->items[2].items[1].integer == (int64_t)(d->cluster.port + node - 1);
    }
    return false;
}

/* Chooses the node to kill, and a probe key in a group that this node leads. */
static bool victim_choose(struct demo *d, unsigned *led)
{
    char address[OPTION_ADDRESS_MAX];
    cluster_address(&d->cluster, cluster_running(&d->cluster, 0), address);
    struct client *map = demo_connect(address), *client = demo_connect(address);
    const struct client_reply *slots = map ? client_call(map, "CLUSTER SLOTS") : NULL;
    bool found = false;

    if (slots && slots->type == CLIENT_ARRAY && client) {
        d->victim = slots_victim(d, slots, led);
        for (unsigned i = 0; d->victim && !found && i < 10000; i++) {
            snprintf(d->probe.key, sizeof d->probe.key, "demo:probe:%u", i);
            const struct client_reply *slot =
                client_call(client, "CLUSTER KEYSLOT %s", d->probe.key);
            if (!slot || slot->type != CLIENT_INTEGER) break;
            found = slot_led_by(d, slots, slot->integer, d->victim);
        }
    }
    if (!found)
        cli_fail("cannot choose a node to kill: CLUSTER SLOTS at %s lists no leader; check `synod "
                 "status`",
                 address);
    client_free(map);
    client_free(client);
    return found;
}

static bool victim_kill(struct demo *d)
{
    unsigned led;
    if (!victim_choose(d, &led)) return false;
    cluster_address(&d->cluster, cluster_running(&d->cluster, d->victim), d->probe.address);
    d->probe.client = demo_connect(d->probe.address);

    demo_print(d, "Killed node %u (kill -9), the leader of %u groups.", d->victim, led);
    d->probe.killed_ns = clock_ns();
    d->stage = STAGE_KILLED;
    return demo_kill(d, d->victim);
}

static void probe_reconnect(struct probe *p)
{
    char error[128];
    client_free(p->client);
    p->client = client_connect(p->address, 200, error, sizeof error);
    p->waiting = false;
}

/* Sends the probe's write or collects its reply, without waiting for the reply. */
static void probe_step(struct probe *p)
{
    const struct client_reply *r;
    uint64_t now = clock_ns();
    if (p->accepted_ns || now < p->next_ns) return;
    if (!p->client) probe_reconnect(p);
    if (!p->client) return;
    if (!p->waiting) {
        client_appendf(p->client, "SET %s %llu", p->key, (unsigned long long)now);
        p->sent_ns = now;
        p->waiting = client_flush(p->client);
    }

    int got = p->waiting ? client_receive(p->client, 0) : -1;
    if (got > 0) got = client_next(p->client, &r);
    if (got < 0 || now - p->sent_ns > 2000000000ull) probe_reconnect(p);
    if (got <= 0) return;
    p->waiting = false;
    p->next_ns = now + PROBE_RETRY_NS;
    if (r->type == CLIENT_STATUS) p->accepted_ns = clock_ns();
}

/* Runs the probe after the kill. Restarts the node once the probe has succeeded and `restart` is
 * true. */
static bool stage_step(struct demo *d, bool restart)
{
    if (d->stage == STAGE_KILLED) {
        probe_step(&d->probe);
        if (d->probe.accepted_ns) {
            demo_print(d, "A write to one of those groups succeeded %.0f ms later.",
                       (double)(d->probe.accepted_ns - d->probe.killed_ns) / 1e6);
            d->stage = STAGE_RECOVERED;
        } else if (clock_ns() - d->probe.killed_ns > PROBE_MAX_NS) {
            cli_fail("failover failed: no write succeeded within %llu s of the kill; see the node "
                     "logs in the cluster directory",
                     PROBE_MAX_NS / 1000000000ull);
            return false;
        }
    }
    if (d->stage == STAGE_RECOVERED && restart) {
        demo_print(d, "Restarted node %u.", d->victim);
        d->stage = STAGE_RESTARTED;
        return cluster_start(&d->cluster, d->victim) == EXIT_DONE;
    }
    return true;
}

bool demo_failover_tick(struct demo *d, bool half, bool three_quarters)
{
    if (d->stage == STAGE_BEFORE && half && !victim_kill(d)) return false;
    return stage_step(d, three_quarters);
}

bool demo_failover_finish(struct demo *d)
{
    while (d->stage != STAGE_RESTARTED) {
        if (!stage_step(d, true)) return false;
        sleep_ms(1);
    }
    return true;
}
