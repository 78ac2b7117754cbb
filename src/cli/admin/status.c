/* synod status: fetches the status from one node and from the group leaders, and prints tables. */
#include "cli/admin/status.h"

#include "base/quantity.h"
#include "base/buf.h"
#include "cli/request.h"
#include "cli/progress.h"
#include "cli/commands.h"
#include "cli/options.h"

#include <jansson.h>
#include <stdlib.h>
#include <time.h>

#define MOVE_BAR 20

/* Formats a count, or "-" if it was not reported. */
static const char *count_text(int64_t count, char out[24])
{
    snprintf(out, 24, count < 0 ? "-" : "%lld", (long long)count);
    return out;
}

/* ---- nodes ---- */

static void print_node(FILE *out, const struct status_node *n, int address, int zone, int state)
{
    char d[16], l[16], r[16], m[16], k[24], o[24], t[24];
    fprintf(out, "%4lld  %-*s  %-*s  %-*s  %5lld  %7lld  %9s  %7s  %7s  %7s  %7s  %6s  %6s  %-8s",
            (long long)n->id, address, n->address, zone, n->zone, state, n->state,
            (long long)n->leads, (long long)n->follows, count_text(n->keys, k),
            count_text(n->ops_per_s, o), quantity_size_text(n->disk_bytes, d),
            quantity_size_text(n->wal_bytes, l), quantity_size_text(n->memory_bytes, m),
            quantity_size_text(n->disk_free_bytes, r), quantity_time_text(n->uptime_s, t), n->io);
    if (n->witness) fputs("  witness", out);
    if (n->capacity != 100) fprintf(out, "  capacity %lld", (long long)n->capacity);
    if (n->tasks) fprintf(out, "  job tasks: %lld", (long long)n->tasks);
    if (n->pins) fprintf(out, "  pinned snapshot states: %lld", (long long)n->pins);
    if (n->probation[0])
        fprintf(out, "  on probation for %lld s: %s", (long long)n->probation_s, n->probation);
    if (n->rejection[0]) fprintf(out, "  handshake fails: %s", n->rejection);
    if (!n->up && n->age_ms >= 1000)
        fprintf(out, "  unreachable for %s", quantity_time_text(n->age_ms / 1000, t));
}

static void add_lane(struct status_node *sum, const struct status_node *n)
{
    sum->leads += n->leads;
    sum->follows += n->follows;
    sum->keys += n->keys;
    sum->ops_per_s += n->ops_per_s;
    sum->disk_bytes += n->disk_bytes;
    sum->wal_bytes += n->wal_bytes;
    sum->memory_bytes += n->memory_bytes;
    sum->tasks += n->tasks;
    sum->pins += n->pins;
}

/* Prints one row with the sums of the host's lanes, and their ids. A lane whose state differs from
 * that of lane 0 has its state behind its id. */
static void print_host(FILE *out, const struct cluster_status *o, const struct status_node *first,
                       int address, int zone, int state)
{
    struct status_node sum = *first;
    SCOPED_BUF ids = {0};
    memcpy(sum.address, first->lane.address, sizeof sum.address);
    for (const struct status_node *n = o->node; n < o->node + o->node_count; n++) {
        if (!status_same_host(n, first)) continue;
        if (n != first) add_lane(&sum, n);
        buf_printf(&ids, " %lld", (long long)n->id);
        if (strcmp(n->state, first->state) != 0) buf_printf(&ids, " (%s)", n->state);
    }
    print_node(out, &sum, address, zone, state);
    fprintf(out, "  lanes:%.*s\n", (int)ids.size, (const char *)ids.data);
}

void status_print_nodes(FILE *out, const struct cluster_status *o, bool by_host)
{
    int address = 7, zone = 4, state = 8;
    for (size_t i = 0; i < o->node_count; i++) {
        int size = (int)strlen(o->node[i].address), z = (int)strlen(o->node[i].zone);
        if (size > address) address = size;
        if (z > zone) zone = z;
        if ((int)strlen(o->node[i].state) > state) state = (int)strlen(o->node[i].state);
    }
    fprintf(out, "%4s  %-*s  %-*s  %-*s  %5s  %7s  %9s  %7s  %7s  %7s  %7s  %6s  %6s  %s\n", "node",
            address, "address", zone, "zone", state, "state", "leads", "follows", "keys", "ops/s",
            "disk", "wal", "memory", "free", "uptime", "io");
    for (const struct status_node *n = o->node; n < o->node + o->node_count; n++) {
        const struct status_node *first = status_host_of(o, n);
        if (by_host && n->lane.host[0]) {
            if (n == first) print_host(out, o, n, address, zone, state);
            continue;
        }
        print_node(out, n, address, zone, state);
        if (n->lane.host[0])
            fprintf(out, "  lane %lld of %s", (long long)n->lane.index, first->lane.address);
        fputc('\n', out);
    }
}

/* ---- zones ---- */

static int rtt_width(const struct status_zone *z)
{
    return strlen(z->name) > 9 ? (int)strlen(z->name) : 9;
}

/* Prints one row per zone, with a column of round-trip times for each zone. */
static void print_zones(FILE *out, const struct status_zones *z)
{
    int width = 4;
    for (size_t i = 0; i < z->count; i++)
        if ((int)strlen(z->zone[i].name) > width) width = (int)strlen(z->zone[i].name);
    fprintf(out, "%-*s  %8s  %5s  %14s  rtt:", width, "zone", "nodes up", "leads",
            "groups at risk");
    for (size_t i = 0; i < z->count; i++)
        fprintf(out, " %*s", rtt_width(&z->zone[i]), z->zone[i].name);
    for (const struct status_zone *row = z->zone; row < z->zone + z->count; row++) {
        char text[48];
        snprintf(text, sizeof text, "%lld of %lld", (long long)row->nodes_up,
                 (long long)row->nodes);
        fprintf(out, "\n%-*s  %8s  %5lld  %14lld      ", width, row->name, text,
                (long long)row->leads, (long long)row->groups_at_risk);
        for (size_t i = 0; i < z->count; i++) {
            snprintf(text, sizeof text, "%.1f ms", row->rtt_us[i] / 1000.0);
            fprintf(out, " %*s", rtt_width(&z->zone[i]), row->rtt_us[i] > 0 ? text : "-");
        }
    }
    fprintf(out, "\nsettings: survive %s, leader-zones %s", z->survive, z->leader_zones);
    if (strcmp(z->leader_zones, "auto") == 0)
        fprintf(out, " (now %s)", z->leader_zone[0] ? z->leader_zone : "any zone");
    fputs("\n\n", out);
}

/* ---- groups ---- */

/* Formats the slot ranges like "0-1023,2048". */
static void slots_text(const struct status_group *g, struct buf *out)
{
    buf_clear(out);
    for (size_t i = 0; i < g->range_count; i++) {
        buf_printf(out, i ? ",%lld" : "%lld", (long long)g->slots[i][0]);
        if (g->slots[i][1] != g->slots[i][0]) buf_printf(out, "-%lld", (long long)g->slots[i][1]);
    }
    if (out->size == 0) buf_printf(out, "-");
}

/* Formats each replica's node id with its role or lag, like "1:leader 2:0 3:learner+12". */
static void replicas_text(const struct status_group *g, struct buf *out)
{
    buf_clear(out);
    for (size_t i = 0; i < g->replica_count; i++) {
        const struct status_replica *r = &g->replica[i];
        bool learner = strcmp(r->role, "learner") == 0, follower = strcmp(r->role, "follower") == 0;
        buf_printf(out, i ? "  %lld:" : "%lld:", (long long)r->node);
        if (!follower) buf_printf(out, "%s", r->role);
        if (!follower && !learner) continue;
        if (learner) buf_printf(out, "+");
        if (r->lag < 0)
            buf_printf(out, "?");
        else
            buf_printf(out, "%lld", (long long)r->lag);
    }
}

void status_print_groups(FILE *out, const struct cluster_status *o)
{
    SCOPED_BUF slots = {0}, replicas = {0};
    int id_width = 5;
    for (size_t i = 0; i < o->group_count; i++) {
        int digits = snprintf(NULL, 0, "%lld", (long long)o->group[i].id);
        if (digits > id_width) id_width = digits;
    }
    fprintf(out, "%*s  %-15s  %6s  %9s  %7s  %12s  %s\n", id_width, "group", "slots", "leader",
            "keys", "ops/s", "chosen", "replicas (node:lag)");
    for (size_t i = 0; i < o->group_count; i++) {
        const struct status_group *g = &o->group[i];
        char leader[24] = "none", k[24], ops[24];
        if (g->leader) snprintf(leader, sizeof leader, "%lld", (long long)g->leader);
        slots_text(g, &slots);
        replicas_text(g, &replicas);
        fprintf(out, "%*lld  %-15.*s  %6s  %9s  %7s  %12lld  %.*s\n", id_width, (long long)g->id,
                (int)slots.size, (const char *)slots.data, leader, count_text(g->keys, k),
                count_text(g->ops_per_s, ops), (long long)g->chosen, (int)replicas.size,
                (const char *)replicas.data);
    }
}

/* ---- moves ---- */

/* Prints the progress of a replica that is being added to its group. */
static void print_incoming_replica(FILE *out, const struct status_group *g,
                                   const struct status_replica *r)
{
    char bar[MOVE_BAR + 3], size[16];
    if (r->snapshot_percent >= 0) {
        progress_format_bar(bar, MOVE_BAR, (size_t)r->snapshot_percent, 100);
        fprintf(out, "  snapshot %s %lld %%, %s sent", bar, (long long)r->snapshot_percent,
                quantity_size_text(r->snapshot_bytes, size));
        int64_t left = 100 - r->snapshot_percent;
        if (r->snapshot_percent > 0 && left > 0)
            fprintf(out, ", about %.0f s",
                    (double)r->snapshot_ms / 1000 * (double)left / (double)r->snapshot_percent +
                        0.5);
    } else if (strcmp(r->role, "down") == 0) {
        fprintf(out, "  waiting, because that node is down");
    } else if (!g->leader) {
        fprintf(out, "  waiting, because the group has no leader");
    } else if (strcmp(r->role, "learner") == 0) {
        if (r->lag > 0)
            fprintf(out, "  catching up, %lld log entries behind", (long long)r->lag);
        else
            fprintf(out, "  caught up, about to become a voter");
    }
}

static bool votes(const struct status_group *g, int64_t node)
{
    for (size_t i = 0; i < g->replica_count; i++)
        if (g->replica[i].node == node) return g->replica[i].votes;
    return false;
}

/* Prints a move like "group 3: 1 -> 4", from the nodes that leave to the nodes that join. */
static void print_move(FILE *out, const struct status_group *g)
{
    bool first = true, started = false, gains_voter = false;
    for (size_t i = 0; i < g->target_count; i++) gains_voter |= !votes(g, g->target[i]);
    fprintf(out, "group %lld:", (long long)g->id);
    for (size_t i = 0; i < g->replica_count; i++) {
        if (status_is_target(g, g->replica[i].node)) continue;
        fprintf(out, first ? " %lld" : ", %lld", (long long)g->replica[i].node);
        first = false;
    }
    if (!gains_voter) {
        fprintf(out, first ? " is done\n" : " leaves\n");
        return;
    }
    fprintf(out, first ? " +" : " ->");
    first = true;
    for (size_t i = 0; i < g->target_count; i++) {
        const struct status_replica *r = NULL;
        for (size_t k = 0; k < g->replica_count; k++)
            if (g->replica[k].node == g->target[i]) r = &g->replica[k];
        if (votes(g, g->target[i])) continue;
        fprintf(out, first ? " %lld" : ", %lld", (long long)g->target[i]);
        first = false;
        started |= r != NULL;
        if (r) print_incoming_replica(out, g, r);
    }
    fprintf(out, started ? "\n" : "  not started yet\n");
}

static void print_holds(FILE *out, const struct status_group *g)
{
    if (g->replicas_held_ms)
        fprintf(out, "group %lld: its replicas are held for %lld min after an operator's move\n",
                (long long)g->id, (long long)(g->replicas_held_ms + 30000) / 60000);
    if (g->leader_held_ms)
        fprintf(out,
                "group %lld: node %lld is held as its leader for %lld min after an operator's "
                "transfer\n",
                (long long)g->id, (long long)g->held_leader,
                (long long)(g->leader_held_ms + 30000) / 60000);
}

void status_print_moves(FILE *out, const struct cluster_status *o)
{
    if (o->layout.goal)
        fprintf(out, "the number of groups is changing from %lld to %lld\n",
                (long long)o->layout.groups, (long long)o->layout.goal);
    for (size_t i = 0; i < o->group_count; i++) {
        const struct status_group *g = &o->group[i];
        if (g->target_count) print_move(out, g);
        if (g->splits_at)
            fprintf(out, "group %lld: splits at slot %lld\n", (long long)g->id,
                    (long long)g->splits_at);
        if (g->merges_with)
            fprintf(out, "group %lld: takes over group %lld\n", (long long)g->id,
                    (long long)g->merges_with);
        print_holds(out, g);
    }
    for (size_t i = 0; i < o->node_count; i++) {
        const struct status_node *n = &o->node[i];
        bool draining = strcmp(n->state, "draining") == 0, dead = strcmp(n->state, "dead") == 0;
        size_t replica_count = draining && !n->lane.surplus ? status_host_replica_count(o, n->id)
                                                            : status_replica_count(o, n->id);
        if (n->lane.surplus)
            fprintf(out, "node %lld is a surplus lane: %zu replicas left, then it is removed\n",
                    (long long)n->id, replica_count);
        else if (draining && status_host_of(o, n) != n)
            continue;
        else if (draining && replica_count)
            fprintf(out, "node %lld is draining: %zu replicas left\n", (long long)n->id,
                    replica_count);
        else if (draining)
            fprintf(out,
                    "node %lld is empty; `synod node remove %lld` removes it from the cluster\n",
                    (long long)n->id, (long long)n->id);
        else if (dead && replica_count)
            fprintf(out, "node %lld is dead: %zu replicas remain to be rebuilt on other nodes\n",
                    (long long)n->id, replica_count);
        else if (n->replaced_by)
            fprintf(out, "node %lld was replaced by node %lld, and is removed automatically\n",
                    (long long)n->id, (long long)n->replaced_by);
        else if (dead)
            fprintf(out,
                    "node %lld is dead and its replicas were rebuilt; `synod node remove %lld` "
                    "removes it from the cluster\n",
                    (long long)n->id, (long long)n->id);
    }
}

static void print_recovered(FILE *out, const struct cluster_status *o)
{
    size_t count = 0;
    int64_t last = 0;
    char date[32];
    struct tm tm;
    for (size_t i = 0; i < o->group_count; i++) {
        count += o->group[i].recovered_ms > 0;
        if (o->group[i].recovered_ms > last) last = o->group[i].recovered_ms;
    }
    time_t at = (time_t)(last / 1000);
    if (!count) return;
    strftime(date, sizeof date, "%Y-%m-%d %H:%M:%S", localtime_r(&at, &tm));
    fprintf(out,
            "%zu groups were recovered from a single replica, most recently at %s; writes that "
            "only their lost replicas had are missing\n",
            count, date);
}

void status_print_transactions(FILE *out, const struct cluster_status *o)
{
    size_t count[STATUS_TXN_DECIDED + 1] = {0};
    const struct status_txn *oldest = NULL;
    for (size_t i = 0; i < o->txn_count; i++) {
        const struct status_txn *t = &o->txn[i];
        count[t->state]++;
        if (!oldest || t->age_ms > oldest->age_ms) oldest = t;
    }
    if (!oldest) return;
    fprintf(out,
            "cross-group transactions: %zu open, %zu prepared, %zu in doubt, %zu committed and "
            "finishing%s; the oldest, %s, began %.1f s ago\n",
            count[STATUS_TXN_OPEN], count[STATUS_TXN_PREPARED], count[STATUS_TXN_IN_DOUBT],
            count[STATUS_TXN_DECIDED], o->txn_count == STATUS_TXNS_MAX ? " (and more)" : "",
            oldest->id, (double)oldest->age_ms / 1000);
}

static void print_rebuilds(FILE *out, const struct status_group *g)
{
    for (size_t i = 0; i < g->replica_count; i++) {
        const struct status_replica *r = &g->replica[i];
        if (!r->rebuild[0]) continue;
        fprintf(out, "group %lld: the replica on node %lld needs to be rebuilt (%s)",
                (long long)g->id, (long long)r->node, r->rebuild);
        if (r->snapshot_percent >= 0)
            fprintf(out, ": %lld %% sent", (long long)r->snapshot_percent);
        fputc('\n', out);
    }
}

/* ---- summary ---- */

static void print_backup(FILE *out, const struct status_backup *b)
{
    char age[24];
    if (!b->enabled) return;
    if (b->last_point_ms)
        fprintf(out, "backup: the last restore point is %s old",
                quantity_time_text(b->last_point_age_ms / 1000, age));
    else
        fprintf(out, "backup: no restore point%s", b->error[0] ? "" : " yet");
    if (b->full_percent >= 0)
        fprintf(out, "; a full backup is %lld %% done", (long long)b->full_percent);
    if (b->id[0]) fprintf(out, "; backup id %s", b->id);
    if (b->key_ids[0]) fprintf(out, "; restores need the master keys %s", b->key_ids);
    if (b->error[0]) fprintf(out, "; last error: %s", b->error);
    fputc('\n', out);
}

static void print_tokens(FILE *out, const struct status_tokens *t)
{
    char used[16], most[16];
    if (!t->count) return;
    fprintf(out, "idempotency tokens: %lld, using %s of %s", (long long)t->count,
            quantity_size_text(t->bytes, used), quantity_size_text(t->bytes_max, most));
    if (t->user[0])
        fprintf(out, "; user %s uses %s of %s", t->user, quantity_size_text(t->user_bytes, used),
                quantity_size_text(t->user_bytes_max, most));
    fputc('\n', out);
}

static void print_absence_limit(FILE *out, const struct cluster_status *o)
{
    char limit[24];
    if (o->absence_limit_ms < 0 || o->node_count < 2) return;
    fprintf(out, "a node may stay away for %s without a full copy (%s)\n",
            quantity_time_text(o->absence_limit_ms / 1000, limit),
            o->absence_limit_ms < o->dead_node_timeout_ms ? "free disk space at this write rate"
                                                          : "the dead-node timeout");
}

static void print_summary(FILE *out, const struct cluster_status *o)
{
    size_t up = 0, dead = 0, led = 0, moves = status_move_count(o);
    int64_t lag = 0;
    for (size_t i = 0; i < o->node_count; i++) {
        bool is_dead = strcmp(o->node[i].state, "dead") == 0;
        up += o->node[i].up && !is_dead;
        dead += is_dead;
    }
    for (size_t i = 0; i < o->group_count; i++) {
        const struct status_node *leader = status_find_node(o, o->group[i].leader);
        led += leader && leader->up;
        for (size_t k = 0; k < o->group[i].replica_count; k++)
            if (o->group[i].replica[k].lag > lag) lag = o->group[i].replica[k].lag;
    }
    if (status_host_count(o) < o->node_count)
        fprintf(out, "%zu host%s, ", status_host_count(o), status_host_count(o) == 1 ? "" : "s");
    fprintf(out, "%zu of %zu nodes up%s, %zu of %zu groups have a leader, largest lag %lld", up,
            o->node_count - dead, dead ? " (not counting dead nodes)" : "", led, o->group_count,
            (long long)lag);
    if (moves) fprintf(out, ", %zu move%s in progress", moves, moves == 1 ? "" : "s");
    if (o->moves_max == 0 && o->group_count) fprintf(out, ", all moves stopped (moves-max 0)");
    fputc('\n', out);
}

/* Prints one line if all nodes are fully encrypted with one master key, and otherwise one line per
 * node. Prints nothing if no node encrypts. */
static void print_encryption(FILE *out, const struct cluster_status *o)
{
    size_t encrypting = 0, complete = 0;
    for (size_t i = 0; i < o->node_count; i++) {
        const struct status_node *n = &o->node[i];
        encrypting += n->master_key_id[0] != 0;
        complete +=
            n->encrypted_percent == 100 && strcmp(n->master_key_id, o->node[0].master_key_id) == 0;
    }
    if (!encrypting) return;
    if (complete == o->node_count) {
        fprintf(out, "encryption: 100 %% on all nodes, master key %s\n", o->node[0].master_key_id);
        return;
    }
    for (size_t i = 0; i < o->node_count; i++) {
        const struct status_node *n = &o->node[i];
        fprintf(out, "encryption of node %lld: ", (long long)n->id);
        if (n->master_key_id[0])
            fprintf(out, "%lld %%, master key %s\n", (long long)n->encrypted_percent,
                    n->master_key_id);
        else
            fputs(n->up ? "off\n" : "unknown\n", out);
    }
}

static void print_layout_advice(FILE *out, const struct status_layout *l)
{
    if (l->groups_to_fill && !l->goal)
        fprintf(out,
                "some nodes serve clients but hold no data, because there %s; with `groups auto`, "
                "groups are split when load or disk space calls for it, and `synod set groups "
                "%lld` spreads the data now\n",
                l->groups == 1 ? "is only one group" : "are too few groups",
                (long long)l->groups_to_fill);
    if (l->faster_in_one_group)
        fprintf(out,
                "warning: %lld %% of the commands involve several slots, and these cost more since "
                "the cluster is sharded; give related keys the same {tags}, or run `synod set "
                "groups 1`\n",
                (long long)l->multi_slot_percent);
}

void status_print(FILE *out, const struct cluster_status *o)
{
    fprintf(out, "cluster %s  state %s  epoch %lld  (reported by node %lld, version %s)\n",
            o->cluster, o->state, (long long)o->epoch, (long long)o->self, o->version);
    if (o->summary[0] && (strcmp(o->state, "ok") != 0 || o->election_patience_ms))
        fprintf(out, "%s\n", o->summary);
    fputc('\n', out);
    status_print_nodes(out, o, true);
    fputc('\n', out);
    if (o->zones.count > 1) print_zones(out, &o->zones);
    status_print_groups(out, o);
    fputc('\n', out);
    status_print_moves(out, o);
    for (size_t i = 0; i < o->group_count; i++) print_rebuilds(out, &o->group[i]);
    status_print_transactions(out, o);
    print_encryption(out, o);
    print_backup(out, &o->backup);
    status_print_erasure(out, &o->erasure);
    print_tokens(out, &o->tokens);
    if (o->standby[0])
        fprintf(out, "standby: %s\n", o->standby);
    else if (o->following)
        fprintf(out, "follow mode: on; only the migration writes, and nothing expires, until "
                     "`synod migrate --promote`\n");
    if (o->zones.count)
        fprintf(out, "survives the loss of a zone: %s%s\n",
                o->zones.survives_zone_loss ? "yes" : "no, ", o->zones.reason);
    print_absence_limit(out, o);
    if (o->safe_to_stop)
        fprintf(out, "safe to stop a node: yes\n");
    else if (o->safe_to_stop_reason[0])
        fprintf(out, "safe to stop a node: no, %s\n", o->safe_to_stop_reason);
    print_summary(out, o);
    print_recovered(out, o);
    print_layout_advice(out, &o->layout);
    int64_t days = (o->certificate_expiry_s - time(NULL)) / 86400;
    if (o->certificate_expiry_s && days < 30)
        fprintf(
            out,
            "the TLS certificate of node %lld expires in %lld days; replace it and send SIGHUP\n",
            (long long)o->self, (long long)days);
}

/* Returns the exit status: success only if every group is served. */
static int status_exit_code(const struct cluster_status *o)
{
    fflush(stdout);
    if (strcmp(o->state, "ok") == 0 || strcmp(o->state, "degraded") == 0) return EXIT_DONE;
    if (strcmp(o->state, "failing") == 0)
        return cli_fail(
            "some groups have no leader that node %lld can reach, or none that can commit, so "
            "their keys are unavailable; `synod doctor` names the cause and the remedy",
            (long long)o->self);
    return cli_fail("the node is not a member of a cluster (state %s); see its log for the reason",
                    o->state);
}

/* Returns the text of the planned moves, which is valid until the next call on `c`. Returns NULL
 * after printing an error. */
static const struct bytes *fetch_plan(struct client *c)
{
    const struct client_reply *r = admin_call(c, "SYNOD PLAN");
    if (r && r->type != CLIENT_BULK) (void)admin_report_error(r);
    return r && r->type == CLIENT_BULK ? &r->text : NULL;
}

static int show_json(struct client *c, bool with_plan)
{
    struct cluster_status o;
    char error[256];
    json_t *json = admin_status_json(c);
    if (!json) return EXIT_FAILED;
    const struct bytes *plan = with_plan ? fetch_plan(c) : NULL;
    if (plan) json_object_set_new(json, "plan", json_stringn((const char *)plan->data, plan->size));
    char *text = json_dumps(json, JSON_COMPACT);
    cli_print_json(json);
    int status = status_parse(&o, bytes_str(text), error, sizeof error) ? status_exit_code(&o)
                                                                        : cli_fail("%s", error);
    status_free(&o);
    free(text);
    return with_plan && !plan ? EXIT_FAILED : status;
}

static int show_tables(struct client *c, bool with_plan)
{
    struct cluster_status o;
    char error[256];
    if (!status_fetch(&o, c, error, sizeof error)) return cli_fail("%s", error);
    status_print(stdout, &o);
    int status = status_exit_code(&o);
    status_free(&o);
    if (!with_plan) return status;
    const struct bytes *plan = fetch_plan(c);
    if (plan) printf("\nplanned moves:\n%.*s", (int)plan->size, (const char *)plan->data);
    return plan ? status : EXIT_FAILED;
}

int cmd_status(int argc, char **argv)
{
    static const char usage[] =
        "usage: synod status [options]\n\n"
        "Shows the nodes, the groups with their leaders and replication lag, and the moves\n"
        "in progress. Exits with 1 unless every group has a leader.\n";
    char at[OPTION_ADDRESS_MAX] = "";
    bool as_json = false, with_plan = false;
    const struct option table[] = {
        ADMIN_OPTION_AT(at),
        {"plan", OPTION_FLAG, &with_plan,
         .help = "Also show the replica moves with which the cluster will balance itself."},
        OPTION_JSON(as_json),
        {0},
    };
    int status = options_parse(&(struct options){usage, table}, argc, argv, NULL);
    if (status != EXIT_DONE) return status;
    struct client *c = admin_connect(at);
    if (!c) return EXIT_FAILED;
    status = (as_json ? show_json : show_tables)(c, with_plan);
    client_free(c);
    return status;
}
