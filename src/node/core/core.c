/* Services for all node modules: operator logging, time, and facts about other nodes. */
#include "node/core/core.h"

#include <stdarg.h>
#include <stdio.h>

void node_log(struct node *n, enum log_level level, const char *format, ...)
{
    char line[512];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    trace_line("log: %s", line);
    if (n->config.callbacks.log_line)
        n->config.callbacks.log_line(n->config.callbacks.ctx, level, line);
}

/* Ends the node through `callback`, or through the fatal error callback if that is NULL. */
__attribute__((format(printf, 3, 0))) static void
end_node(struct node *n, void (*callback)(void *, const char *), const char *format, va_list args)
{
    char line[512];
    (void)vsnprintf(line, sizeof line, format, args);
    if (n->lifecycle.dead) return;
    n->lifecycle.dead = true;
    (callback ? callback : n->config.callbacks.fatal)(n->config.callbacks.ctx, line);
}

void node_fatal(struct node *n, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    end_node(n, NULL, format, args);
    va_end(args);
}

void node_restart(struct node *n, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    end_node(n, n->config.callbacks.restart, format, args);
    va_end(args);
}

void node_exit_removed(struct node *n, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    end_node(n, n->config.callbacks.removed, format, args);
    va_end(args);
}

/* Begins to move the relative expiry times if the time of day has stepped past the groups' time.
 * An expiry time before 2020 comes from an unset clock, whichever command has stored it. */
static void follow_step(struct node *n, int64_t earlier_ms)
{
    int64_t from_ms = commit_clock_expiry_ms(&n->commit_clock, earlier_ms, n->now);
    if (n->wall_ms - from_ms <= CLOCK_STEP_MS || from_ms < 0 || !n->lifecycle.active ||
        node_is_moving_expiry(n) || node_has_peers(n))
        return;
    bool was_unset = clock_is_unset(from_ms) && !clock_is_unset(n->wall_ms);
    commit_clock_observe_expiry(&n->commit_clock, from_ms, n->now);
    relative_ends_begin_move(n->replicas.relative_ends, from_ms, n->wall_ms,
                             was_unset ? CLOCK_SET_MS_MIN : 0);
}

void node_set_wall_ms(struct node *n, int64_t clock_ms)
{
    int64_t earlier_ms = (int64_t)(n->now / MS) + n->clock.day_offset_ms;
    int64_t data_ms = commit_clock_expiry_ms(&n->commit_clock, 0, n->now);
    n->wall_ms = clock_time_of_day(&n->clock, (int64_t)(n->now / MS), clock_ms,
                                   data_ms - n->identity.data_ahead_ms);
    n->clock.day_offset_ms = n->wall_ms - (int64_t)(n->now / MS);
    if (n->replicas.relative_ends) follow_step(n, earlier_ms);
}

int64_t node_clock_offset_ms(const struct node *n)
{
    struct clock_reading own = clock_report(&n->clock, (int64_t)(n->now / MS));
    bool is_replaced = clock_is_unset(own.local_ms) && !clock_is_unset(n->wall_ms);
    return is_replaced ? own.local_ms - n->wall_ms : own.correction_ms;
}

/* Both clocks must show the same moment. Group times advance with the monotonic clock from the
 * highest wall-clock time, so a stall between the readings would count twice and expire keys
 * early. Such a stall looks like a step of the system clock. */
void node_begin_event(struct node *n)
{
    n->now = io_now(n->io);
    int64_t wall_ms = io_wall_ms(n->io);
    if (clock_has_stepped(&n->clock, (int64_t)(n->now / MS), wall_ms)) {
        n->now = io_now(n->io);
        wall_ms = io_wall_ms(n->io);
    }
    node_set_wall_ms(n, clock_read(&n->clock, (int64_t)(n->now / MS), wall_ms));
    n->loop.had_event = true;
    io_set_activity(n->io, "handling an event", UINT32_MAX);
    trace_use(n->config.trace ? n->config.trace : &n->trace);
}

uint64_t node_silent_after(const struct node *n, uint16_t id)
{
    const struct peer *p = node_peer(n, id);
    uint64_t at = lease_suspected_after(&n->leases, id, n->config.timing.election_ms * MS,
                                        n->lifecycle.started_at);
    return p && p->heartbeats.reachable_until > at ? p->heartbeats.reachable_until : at;
}

bool node_is_reachable(struct node *n, uint16_t id)
{
    if (id == n->identity.node) return true;
    const struct peer *p = node_peer(n, id);
    return p && p->out_ready && !node_is_silent(n, id);
}

/* A new disk that joins at a dead node's address replaces that node. An address belongs to one
 * node, so the old node is no longer dialled, and is rejected if its disk reappears. */
uint16_t node_replacement(const struct node *n, uint16_t id)
{
    const struct ring_node *old = node_row(n, id);
    bool dead = old->state == RING_NODE_DEAD && old->peer[0];
    if (!dead) return 0;
    NODE_FOR_EACH (n, i) {
        const struct ring_node *r = node_row(n, i);
        bool later = r->state != RING_NODE_DEAD || r->epoch > old->epoch;
        if (i != id && node_is_member(n, i) && later && strcmp(r->peer, old->peer) == 0) return i;
    }
    return 0;
}

bool node_has_peers(const struct node *n)
{
    uint32_t nodes = 0;
    NODE_FOR_EACH (n, i) nodes += node_is_member(n, i);
    return nodes > 1;
}

bool node_disk_is_full(const struct node *n, uint16_t id)
{
    if (id == n->identity.node) return n->cluster.health.disk_full.unhealthy;
    const struct peer *p = node_peer(n, id);
    return p && p->report.disk_full;
}

bool peer_can_lead(const struct node *n, uint16_t other)
{
    const struct peer *p = node_peer(n, other);
    return p && !p->report.stalled && !p->report.partitioned && !p->report.disk_full &&
           !p->report.stopping;
}

bool peer_accepts_leadership(const struct node *n, uint16_t other)
{
    return peer_can_lead(n, other) && !node_peer(n, other)->report.probation.cause;
}

int64_t txn_age_ms(const struct node *n, uint64_t start)
{
    int64_t age = n->wall_ms - (int64_t)(start >> 20);
    return age > 0 ? age : 0;
}

const char *node_client_address(const struct node *n, uint16_t id)
{
    const struct peer *p = node_peer(n, id);
    return p && p->client[0] ? p->client : p ? node_row(n, id)->client : n->advertised.client;
}

uint8_t node_cluster_version_max(const struct node *n)
{
    return n->config.hold_cluster_version ? node_cluster_version_needed(n)
                                          : node_release_version(n);
}

uint8_t node_cluster_version_common(const struct node *n)
{
    uint8_t version = node_cluster_version_max(n);
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (!p || p->removed || node_replacement(n, i)) continue;
        if (p->incarnation && p->cluster_version < version) version = p->cluster_version;
    }
    return version;
}
