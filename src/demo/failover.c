/* Demo step: kills a leader with SIGKILL during the load, while an unmodified redis-cli increments
 * one of that leader's keys through another node. Then restarts the killed node. */
#include "cli/client.h"
#include "cli/clock.h"
#include "demo/demo.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

#define INCREMENTS        200u
#define COMMAND_NOT_FOUND 127 /* the exit status of the shell */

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

/* Chooses the node to kill, and an empty key in a group that this node leads. */
static bool victim_choose(struct demo *d, char *key, size_t key_size)
{
    char address[OPTION_ADDRESS_MAX];
    cluster_address(&d->cluster, cluster_running(&d->cluster, 0), address);
    struct client *map = demo_connect(address), *client = demo_connect(address);
    const struct client_reply *slots = map ? client_call_cluster(map, "SLOTS") : NULL;
    bool found = false;

    if (slots && slots->type == CLIENT_ARRAY && client) {
        d->victim = slots_victim(d, slots, &d->counter.groups_led);
        for (unsigned i = 0; d->victim && !found && i < 10000; i++) {
            snprintf(key, key_size, "demo:counter:%u", i);
            const struct client_reply *slot = client_call(client, "CLUSTER KEYSLOT %s", key);
            if (!slot || slot->type != CLIENT_INTEGER) break;
            found = slot_led_by(d, slots, slot->integer, d->victim);
        }
    }
    if (found)
        (void)client_call(client, "DEL %s", key);
    else
        cli_fail("cannot choose a node to kill: CLUSTER SLOTS at %s lists no leader; check `synod "
                 "status`",
                 address);
    client_free(map);
    client_free(client);
    return found;
}

static bool counter_start(struct demo *d)
{
    char key[48], command[128];
    struct counter *c = &d->counter;
    if (!victim_choose(d, key, sizeof key)) return false;
    unsigned port = (unsigned)d->cluster.port + cluster_running(&d->cluster, d->victim) - 1;
    snprintf(c->command, sizeof c->command, "redis-cli --raw -p %u -r %u INCR %s", port, INCREMENTS,
             key);
    snprintf(command, sizeof command, "%s 2>/dev/null", c->command);
    c->output = popen(command, "re");
    d->stage = STAGE_COUNTING;
    if (c->output && fcntl(fileno(c->output), F_SETFL, O_NONBLOCK) == 0) return true;
    cli_fail("cannot start `%s`; check the limits on processes and files", c->command);
    return false;
}

/* Checks the replies that redis-cli has printed since the last call, without waiting. */
static bool counter_read(struct counter *c)
{
    char line[256];
    for (clearerr(c->output); fgets(line, sizeof line, c->output);) {
        uint64_t now = clock_ms();
        if (c->replies && now - c->replied_ms > c->pause_ms) c->pause_ms = now - c->replied_ms;
        c->replied_ms = now;
        if (strtoul(line, NULL, 10) == ++c->replies) continue;
        cli_fail("`%s` printed '%.*s' instead of %u; see the node logs", c->command,
                 (int)strcspn(line, "\n"), line, c->replies);
        return false;
    }
    return true;
}

static bool counter_end(struct demo *d)
{
    struct counter *c = &d->counter;
    int status = pclose(c->output);
    d->stage = STAGE_RECOVERED;
    if (WIFEXITED(status) && WEXITSTATUS(status) == COMMAND_NOT_FOUND) {
        demo_print(d, "Skipped `%s`, because redis-cli is not installed.", c->command);
        return true;
    }
    if (status || c->replies != INCREMENTS) {
        cli_fail("`%s` ended after %u replies; see the node logs", c->command, c->replies);
        return false;
    }
    demo_print(d, "`%s` was writing to one of those groups.", c->command);
    demo_print(d, "It paused for %u ms, and counted to %u with no error, gap or repeat.",
               (unsigned)c->pause_ms, c->replies);
    return true;
}

/* Kills the node after the counter's first reply. Restarts it once the counter has ended and
 * `restart` is true. */
static bool stage_step(struct demo *d, bool restart)
{
    struct counter *c = &d->counter;
    if ((d->stage == STAGE_COUNTING || d->stage == STAGE_KILLED) && !counter_read(c)) return false;
    if (d->stage == STAGE_COUNTING && (c->replies || feof(c->output))) {
        demo_print(d, "Killed node %u (kill -9), the leader of %u groups.", d->victim,
                   c->groups_led);
        d->stage = STAGE_KILLED;
        return demo_kill(d, d->victim);
    }
    if (d->stage == STAGE_KILLED && feof(c->output) && !counter_end(d)) return false;
    if (d->stage == STAGE_RECOVERED && restart) {
        demo_print(d, "Restarted node %u.", d->victim);
        d->stage = STAGE_RESTARTED;
        return cluster_start(&d->cluster, d->victim) == EXIT_DONE;
    }
    return true;
}

bool demo_failover_tick(struct demo *d, bool half, bool three_quarters)
{
    if (d->stage == STAGE_BEFORE && half && !counter_start(d)) return false;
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
