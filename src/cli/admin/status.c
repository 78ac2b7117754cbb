/* synod status: fetches the status from one node and from the group leaders, and prints tables. */
#include "cli/admin/status.h"

#include "base/array.h"
#include "base/buf.h"
#include "base/date.h"
#include "base/quantity.h"
#include "cli/commands.h"
#include "cli/options.h"
#include "cli/progress.h"
#include "cli/request.h"
#include "cli/table.h"

#include <time.h>

#define MOVE_BAR 20

/* Gives a row of a table a field that the node has not sent, and empties `text`. */
static void set_cell(json_t *row, const char *name, struct buf *text)
{
    json_object_set_new(row, name,
                        json_stringn(text->size ? (const char *)text->data : "", text->size));
    buf_clear(text);
}

/* ---- nodes ---- */

static const struct column node_columns[] = {
    {"node", "id", COLUMN_NUMBER, 4},
    {"address", "address", COLUMN_TEXT},
    {"zone", "zone", COLUMN_TEXT},
    {"state", "status", COLUMN_TEXT, 8},
    {"leads", "leads", COLUMN_NUMBER},
    {"follows", "follows", COLUMN_NUMBER},
    {"keys", "keys", COLUMN_NUMBER, 9},
    {"ops/s", "ops_per_s", COLUMN_NUMBER, 7},
    {"disk", "disk_bytes", COLUMN_SIZE, 7},
    {"wal", "wal_bytes", COLUMN_SIZE, 7},
    {"memory", "memory_bytes", COLUMN_SIZE, 7},
    {"free", "disk_free_bytes", COLUMN_SIZE, 6},
    {"uptime", "uptime_s", COLUMN_DURATION},
    {"io", "io", COLUMN_TEXT, 8},
    {"", "notes", COLUMN_TEXT},
    {0},
};

static void put_notes(const json_t *n, struct buf *out)
{
    char t[24];
    if (status_flag(n, "witness")) buf_printf(out, "witness  ");
    if (json_object_get(n, "capacity") && status_number(n, "capacity") != 100)
        buf_printf(out, "capacity %lld  ", status_number(n, "capacity"));
    if (status_number(n, "tasks")) buf_printf(out, "job tasks: %lld  ", status_number(n, "tasks"));
    if (status_number(n, "snapshot_pins"))
        buf_printf(out, "pinned snapshot states: %lld  ", status_number(n, "snapshot_pins"));
    if (*status_text(n, "probation"))
        buf_printf(out, "on probation for %lld s: %s  ", status_number(n, "probation_s"),
                   status_text(n, "probation"));
    if (*status_text(n, "rejection"))
        buf_printf(out, "handshake fails: %s  ", status_text(n, "rejection"));
    if (!status_flag(n, "up") && status_number(n, "age_ms") >= 1000)
        buf_printf(out, "unreachable for %s  ",
                   quantity_time_text(status_number(n, "age_ms") / 1000, t));
}

/* Adds the host's other lanes to the row of `first`, and lists their ids. A lane whose state
 * differs from that of lane 0 has its state behind its id. */
static void add_lanes(json_t *row, const json_t *o, const json_t *first, struct buf *ids)
{
    static const char *const sums[] = {"leads",        "follows",    "keys",
                                       "ops_per_s",    "disk_bytes", "wal_bytes",
                                       "memory_bytes", "tasks",      "snapshot_pins"};
    json_object_set(row, "address", json_object_get(json_object_get(first, "lane"), "address"));
    buf_printf(ids, "lanes:");
    STATUS_EACH (n, o, "nodes") {
        if (!status_same_host(n, first)) continue;
        for (size_t i = 0; i < COUNT_OF(sums) && n != first; i++)
            json_object_set_new(
                row, sums[i],
                json_integer(status_number(row, sums[i]) + status_number(n, sums[i])));
        buf_printf(ids, " %lld", status_number(n, "id"));
        if (!status_is(n, "status", status_text(first, "status")))
            buf_printf(ids, " (%s)", status_text(n, "status"));
    }
}

void status_print_nodes(FILE *out, const json_t *o, bool by_host)
{
    json_t *rows = json_array();
    STATUS_EACH (n, o, "nodes") {
        SCOPED_BUF notes = {0}, lanes = {0};
        const json_t *first = status_host_of(o, n), *lane = json_object_get(n, "lane");
        if (by_host && n != first) continue;
        json_t *row = json_copy(n);
        if (lane && by_host)
            add_lanes(row, o, n, &lanes);
        else if (lane)
            buf_printf(&lanes, "lane %lld of %s", status_number(lane, "index"),
                       status_text(json_object_get(first, "lane"), "address"));
        put_notes(row, &notes);
        buf_append_bytes(&notes, buf_bytes(&lanes));
        set_cell(row, "notes", &notes);
        json_array_append_new(rows, row);
    }
    table_print(out, node_columns, rows);
    json_decref(rows);
}

/* ---- zones ---- */

static int rtt_width(const json_t *zone)
{
    return (int)u64_max(strlen(status_text(zone, "name")), 9);
}

/* Prints one row per zone, with a column of round-trip times for each zone. */
static void print_zones(FILE *out, const json_t *zones)
{
    int width = 4;
    STATUS_EACH (z, zones, "list") width = (int)u64_max(width, strlen(status_text(z, "name")));
    fprintf(out, "%-*s  %8s  %5s  %14s  rtt:", width, "zone", "nodes up", "leads",
            "groups at risk");
    STATUS_EACH (z, zones, "list") fprintf(out, " %*s", rtt_width(z), status_text(z, "name"));
    STATUS_EACH (row, zones, "list") {
        char text[48];
        snprintf(text, sizeof text, "%lld of %lld", status_number(row, "nodes_up"),
                 status_number(row, "nodes"));
        fprintf(out, "\n%-*s  %8s  %5lld  %14lld      ", width, status_text(row, "name"), text,
                status_number(row, "leads"), status_number(row, "groups_at_risk"));
        STATUS_EACH (z, zones, "list") {
            double us = json_number_value(json_array_get(json_object_get(row, "rtt_us"), z_at));
            snprintf(text, sizeof text, "%.1f ms", us / 1000);
            fprintf(out, " %*s", rtt_width(z), us > 0 ? text : "-");
        }
    }
    const char *now = json_string_value(json_array_get(json_object_get(zones, "leader_order"), 0));
    fprintf(out, "\nsettings: survive %s, leader-zones %s", status_text(zones, "survive"),
            status_text(zones, "leader_zones"));
    if (status_is(zones, "leader_zones", "auto"))
        fprintf(out, " (now %s)", now && *now ? now : "any zone");
    fputs("\n\n", out);
}

/* ---- groups ---- */

static const struct column group_columns[] = {
    {"group", "id", COLUMN_NUMBER},
    {"slots", "slots", COLUMN_TEXT, 15},
    {"leader", "leader", COLUMN_NUMBER},
    {"keys", "keys", COLUMN_NUMBER, 9},
    {"ops/s", "ops_per_s", COLUMN_NUMBER, 7},
    {"chosen", "chosen", COLUMN_NUMBER, 12},
    {"replicas (node:lag)", "replicas", COLUMN_TEXT},
    {0},
};

/* Formats the slot ranges like "0-1023,2048". */
static void put_slots(const json_t *g, struct buf *out)
{
    STATUS_EACH (range, g, "slots") {
        long long lo = json_integer_value(json_array_get(range, 0)),
                  hi = json_integer_value(json_array_get(range, 1));
        buf_printf(out, range_at ? ",%lld" : "%lld", lo);
        if (hi != lo) buf_printf(out, "-%lld", hi);
    }
    if (out->size == 0) buf_printf(out, "-");
}

/* Formats each replica's node id with its role or lag, like "1:leader 2:0 3:learner+12". */
static void put_replicas(const json_t *g, struct buf *out)
{
    STATUS_EACH (r, g, "replicas") {
        bool learner = status_is(r, "role", "learner"), follower = status_is(r, "role", "follower");
        buf_printf(out, "%lld:%s%s", status_number(r, "node"),
                   follower ? "" : status_text(r, "role"), learner ? "+" : "");
        if (follower || learner)
            buf_printf(out, status_number(r, "lag") < 0 ? "?" : "%lld", status_number(r, "lag"));
        buf_printf(out, "  ");
    }
}

void status_print_groups(FILE *out, const json_t *o)
{
    SCOPED_BUF text = {0};
    json_t *rows = json_array();
    STATUS_EACH (g, o, "groups") {
        json_t *row = json_copy(g);
        put_slots(g, &text), set_cell(row, "slots", &text);
        put_replicas(g, &text), set_cell(row, "replicas", &text);
        if (!status_number(g, "leader")) json_object_set_new(row, "leader", json_string("none"));
        json_array_append_new(rows, row);
    }
    table_print(out, group_columns, rows);
    json_decref(rows);
}

/* ---- moves ---- */

/* Prints the progress of a replica that is being added to its group. */
static void print_incoming_replica(FILE *out, const json_t *g, const json_t *r)
{
    char bar[MOVE_BAR + 3], size[16];
    long long percent = status_number(r, "snapshot_percent");
    if (json_object_get(r, "snapshot_percent") && percent >= 0) {
        progress_format_bar(bar, MOVE_BAR, (size_t)percent, 100);
        fprintf(out, "  snapshot %s %lld %%, %s sent", bar, percent,
                quantity_size_text(status_number(r, "snapshot_bytes"), size));
        if (percent > 0 && percent < 100)
            fprintf(out, ", about %.0f s",
                    (double)status_number(r, "snapshot_ms") / 1000 * (double)(100 - percent) /
                            (double)percent +
                        0.5);
    } else if (status_is(r, "role", "down")) {
        fprintf(out, "  waiting, because that node is down");
    } else if (!status_number(g, "leader")) {
        fprintf(out, "  waiting, because the group has no leader");
    } else if (status_is(r, "role", "learner")) {
        if (json_object_get(r, "rebuild"))
            fprintf(out, "  waiting, because the new replica lacks some keys");
        else if (status_number(r, "lag") > 0)
            fprintf(out, "  catching up, %lld log entries behind", status_number(r, "lag"));
        else
            fprintf(out, "  caught up, about to become a voter");
    }
}

static bool votes(const json_t *r)
{
    return json_object_get(r, "votes") ? status_flag(r, "votes")
                                       : r && !status_is(r, "role", "learner");
}

static bool is_target(const json_t *g, long long node)
{
    STATUS_EACH (target, g, "target")
        if (json_integer_value(target) == node) return true;
    return false;
}

/* Prints a move like "group 3: 1 -> 4", from the nodes that leave to the nodes that join. */
static void print_move(FILE *out, const json_t *g)
{
    size_t leaving = 0, joining = 0;
    bool started = false;
    fprintf(out, "group %lld:", status_number(g, "id"));
    STATUS_EACH (r, g, "replicas")
        if (!is_target(g, status_number(r, "node")))
            fprintf(out, leaving++ ? ", %lld" : " %lld", status_number(r, "node"));
    STATUS_EACH (target, g, "target") {
        const json_t *r = status_find_replica(g, json_integer_value(target));
        if (votes(r)) continue;
        fprintf(out, "%s %lld",
                joining++ ? ","
                : leaving ? " ->"
                          : " +",
                json_integer_value(target));
        started |= r != NULL;
        if (r) print_incoming_replica(out, g, r);
    }
    fputs(joining   ? started ? "\n" : "  not started yet\n"
          : leaving ? " leaves\n"
                    : " is done\n",
          out);
}

static void print_group_changes(FILE *out, const json_t *g)
{
    long long id = status_number(g, "id"), replicas_ms = status_number(g, "replicas_held_ms"),
              leader_ms = status_number(g, "leader_held_ms");
    if (status_count(g, "target")) print_move(out, g);
    if (status_number(g, "splits_at"))
        fprintf(out, "group %lld: splits at slot %lld\n", id, status_number(g, "splits_at"));
    if (status_number(g, "merges_with"))
        fprintf(out, "group %lld: takes over group %lld\n", id, status_number(g, "merges_with"));
    if (replicas_ms)
        fprintf(out, "group %lld: its replicas are held for %lld min after an operator's move\n",
                id, (replicas_ms + 30000) / 60000);
    if (leader_ms)
        fprintf(out,
                "group %lld: node %lld is held as its leader for %lld min after an operator's "
                "transfer\n",
                id, status_number(g, "held_leader"), (leader_ms + 30000) / 60000);
}

static void print_leaving_node(FILE *out, const json_t *o, const json_t *n)
{
    long long id = status_number(n, "id");
    bool draining = status_is(n, "status", "draining"), dead = status_is(n, "status", "dead"),
         surplus = status_flag(json_object_get(n, "lane"), "surplus");
    size_t left =
        draining && !surplus ? status_host_replica_count(o, id) : status_replica_count(o, id);
    if (surplus)
        fprintf(out, "node %lld is a surplus lane: %zu replicas left, then it is removed\n", id,
                left);
    else if (draining && status_host_of(o, n) != n)
        return;
    else if (draining && left)
        fprintf(out, "node %lld is draining: %zu replicas left\n", id, left);
    else if (draining)
        fprintf(out, "node %lld is empty; `synod node remove %lld` removes it from the cluster\n",
                id, id);
    else if (dead && left)
        fprintf(out, "node %lld is dead: %zu replicas remain to be rebuilt on other nodes\n", id,
                left);
    else if (status_number(n, "replaced_by"))
        fprintf(out, "node %lld was replaced by node %lld, and is removed automatically\n", id,
                status_number(n, "replaced_by"));
    else if (dead)
        fprintf(out,
                "node %lld is dead and its replicas were rebuilt; `synod node remove %lld` "
                "removes it from the cluster\n",
                id, id);
}

void status_print_moves(FILE *out, const json_t *o)
{
    const json_t *layout = json_object_get(status_cluster(o), "layout");
    if (status_number(layout, "goal"))
        fprintf(out, "the number of groups is changing from %lld to %lld\n",
                status_number(layout, "groups"), status_number(layout, "goal"));
    STATUS_EACH (g, o, "groups") print_group_changes(out, g);
    STATUS_EACH (n, o, "nodes") print_leaving_node(out, o, n);
}

static void print_recovered(FILE *out, const json_t *o)
{
    size_t count = 0;
    int64_t last_ms = 0;
    char date[DATE_SIZE];
    STATUS_EACH (g, o, "groups") {
        count += status_number(g, "recovered_ms") > 0;
        if (status_number(g, "recovered_ms") > last_ms) last_ms = status_number(g, "recovered_ms");
    }
    if (count)
        fprintf(out,
                "%zu groups were recovered from a single replica, most recently at %s; writes that "
                "only their lost replicas had are missing\n",
                count, date_format(last_ms, DATE_LOCAL, date));
}

/* A transaction that several groups report counts once, in the most advanced of their states. */
static void print_transactions(FILE *out, const json_t *o)
{
    static const char *const states[] = {"open", "prepared", "in doubt", "decided"};
    size_t count[COUNT_OF(states)] = {0};
    const json_t *oldest = NULL;
    json_t *counted = json_object();
    for (size_t state = COUNT_OF(states); state--;)
        STATUS_EACH (g, o, "groups")
            STATUS_EACH (t, g, "transactions") {
                if (!oldest || status_number(t, "age_ms") > status_number(oldest, "age_ms"))
                    oldest = t;
                if (!status_is(t, "state", states[state])) continue;
                count[state] += !status_flag(counted, status_text(t, "id"));
                json_object_set_new(counted, status_text(t, "id"), json_true());
            }
    json_decref(counted);
    if (oldest)
        fprintf(out,
                "cross-group transactions: %zu open, %zu prepared, %zu in doubt, %zu committed and "
                "finishing; the oldest, %s, began %.1f s ago\n",
                count[0], count[1], count[2], count[3], status_text(oldest, "id"),
                (double)status_number(oldest, "age_ms") / 1000);
}

static void print_rebuilds(FILE *out, const json_t *g)
{
    STATUS_EACH (r, g, "replicas") {
        if (!*status_text(r, "rebuild")) continue;
        fprintf(out, "group %lld: the replica on node %lld needs to be rebuilt (%s)",
                status_number(g, "id"), status_number(r, "node"), status_text(r, "rebuild"));
        if (json_object_get(r, "snapshot_percent"))
            fprintf(out, ": %lld %% sent", status_number(r, "snapshot_percent"));
        fputc('\n', out);
    }
}

/* ---- summary ---- */

static void print_backup(FILE *out, const json_t *b)
{
    char age[24];
    const char *error = status_text(b, "error");
    if (!b) return;
    if (status_number(b, "last_point_ms"))
        fprintf(out, "backup: the last restore point is %s old",
                quantity_time_text(status_number(b, "last_point_age_ms") / 1000, age));
    else if (json_is_false(json_object_get(b, "known")))
        fputs("backup: the last restore point is unknown; see `synod backup list`", out);
    else
        fprintf(out, "backup: no restore point%s", *error ? "" : " yet");
    if (status_number(b, "full_percent") >= 0)
        fprintf(out, "; a full backup is %lld %% done", status_number(b, "full_percent"));
    if (*status_text(b, "id")) fprintf(out, "; backup id %s", status_text(b, "id"));
    if (*status_text(b, "key_ids"))
        fprintf(out, "; restores need the master keys %s", status_text(b, "key_ids"));
    if (*error) fprintf(out, "; last error: %s", error);
    fputc('\n', out);
}

static void print_tokens(FILE *out, const json_t *t)
{
    char used[16], most[16];
    if (!status_number(t, "count")) return;
    fprintf(out, "idempotency tokens: %lld, using %s of %s", status_number(t, "count"),
            quantity_size_text(status_number(t, "bytes"), used),
            quantity_size_text(status_number(t, "bytes_max"), most));
    if (*status_text(t, "user"))
        fprintf(out, "; user %s uses %s of %s", status_text(t, "user"),
                quantity_size_text(status_number(t, "user_bytes"), used),
                quantity_size_text(status_number(t, "user_bytes_max"), most));
    fputc('\n', out);
}

static void print_tolerance(FILE *out, const json_t *o)
{
    char text[24];
    const json_t *c = status_cluster(o), *zones = json_object_get(c, "zones"),
                 *stop = json_object_get(c, "safe_to_stop");
    long long limit_ms = status_number(c, "absence_limit_ms");
    if (status_count(zones, "list"))
        fprintf(out, "survives the loss of a zone: %s%s\n",
                status_flag(zones, "survives_zone_loss") ? "yes" : "no, ",
                status_text(zones, "reason"));
    if (status_count(o, "nodes") > 1)
        fprintf(out, "a node may stay away for %s without a full copy (%s)\n",
                quantity_time_text(limit_ms / 1000, text),
                limit_ms < status_number(c, "dead_node_timeout_ms")
                    ? "free disk space at this write rate"
                    : "the dead-node timeout");
    if (status_flag(stop, "safe"))
        fprintf(out, "safe to stop a node: yes\n");
    else if (stop)
        fprintf(out, "safe to stop a node: no, %s\n", status_text(stop, "reason"));
}

static void print_summary(FILE *out, const json_t *o)
{
    size_t nodes = status_count(o, "nodes"), groups = status_count(o, "groups");
    size_t up = 0, dead = 0, hosts = 0, led = 0, moves = status_move_count(o);
    long long lag = 0;
    STATUS_EACH (n, o, "nodes") {
        dead += status_is(n, "status", "dead");
        up += status_flag(n, "up") && !status_is(n, "status", "dead");
        hosts += status_host_of(o, n) == n;
    }
    STATUS_EACH (g, o, "groups") {
        led += status_flag(status_find_node(o, status_number(g, "leader")), "up");
        STATUS_EACH (r, g, "replicas")
            if (status_number(r, "lag") > lag) lag = status_number(r, "lag");
    }
    if (hosts < nodes) fprintf(out, "%zu host%s, ", hosts, hosts == 1 ? "" : "s");
    fprintf(out, "%zu of %zu nodes up%s, %zu of %zu groups have a leader, largest lag %lld", up,
            nodes - dead, dead ? " (not counting dead nodes)" : "", led, groups, lag);
    if (moves) fprintf(out, ", %zu move%s in progress", moves, moves == 1 ? "" : "s");
    const json_t *moves_max = json_object_get(status_cluster(o), "moves_max");
    if (moves_max && !json_integer_value(moves_max) && groups)
        fprintf(out, ", all moves stopped (moves-max 0)");
    fputc('\n', out);
}

/* Prints one line if all nodes are fully encrypted with one master key, and otherwise one line per
 * node. Prints nothing if no node encrypts. */
static void print_encryption(FILE *out, const json_t *o)
{
    const char *key = "";
    bool is_complete = true;
    STATUS_EACH (n, o, "nodes") {
        const json_t *e = json_object_get(n, "encryption");
        if (!*key) key = status_text(e, "key_id");
        is_complete &= status_number(e, "percent") == 100 && status_is(e, "key_id", key);
    }
    if (!*key) return;
    if (is_complete)
        return (void)fprintf(out, "encryption: 100 %% on all nodes, master key %s\n", key);
    STATUS_EACH (n, o, "nodes") {
        const json_t *e = json_object_get(n, "encryption");
        fprintf(out, "encryption of node %lld: ", status_number(n, "id"));
        if (*status_text(e, "key_id"))
            fprintf(out, "%lld %%, master key %s\n", status_number(e, "percent"),
                    status_text(e, "key_id"));
        else
            fputs(status_flag(n, "up") ? "off\n" : "unknown\n", out);
    }
}

static void print_layout_advice(FILE *out, const json_t *l)
{
    if (status_number(l, "groups_to_fill") && !status_number(l, "goal"))
        fprintf(out,
                "some nodes serve clients but hold no data, because there %s; with `groups auto`, "
                "groups are split when load or disk space calls for it, and `synod set groups "
                "%lld` spreads the data now\n",
                status_number(l, "groups") == 1 ? "is only one group" : "are too few groups",
                status_number(l, "groups_to_fill"));
    if (status_flag(l, "faster_in_one_group"))
        fprintf(out,
                "warning: %lld %% of the commands involve several slots, and these cost more since "
                "the cluster is sharded; give related keys the same {tags}, or run `synod set "
                "groups 1`\n",
                status_number(l, "multi_slot_percent"));
}

void status_print(FILE *out, const json_t *o)
{
    const json_t *c = status_cluster(o), *zones = json_object_get(c, "zones");
    const char *standby = status_text(json_object_get(c, "standby"), "summary");
    fprintf(out, "cluster %s  state %s  epoch %lld  (reported by node %lld, version %s)\n",
            status_text(c, "id"), status_text(c, "state"), status_number(c, "epoch"),
            status_number(c, "self"), status_text(c, "version"));
    if (*status_text(c, "summary") &&
        (!status_is(c, "state", "ok") || status_number(c, "election_patience_ms")))
        fprintf(out, "%s\n", status_text(c, "summary"));
    fputc('\n', out);
    status_print_nodes(out, o, true);
    fputc('\n', out);
    if (status_count(zones, "list") > 1) print_zones(out, zones);
    status_print_groups(out, o);
    fputc('\n', out);
    status_print_moves(out, o);
    STATUS_EACH (g, o, "groups") print_rebuilds(out, g);
    print_transactions(out, o);
    print_encryption(out, o);
    print_backup(out, json_object_get(c, "backup"));
    status_print_erasure(out, json_object_get(c, "erasure"));
    status_print_set_aside(out, o);
    print_tokens(out, json_object_get(c, "tokens"));
    if (*standby)
        fprintf(out, "standby: %s\n", standby);
    else if (status_flag(c, "following"))
        fprintf(out, "follow mode: on; only the migration writes, and nothing expires, until "
                     "`synod migrate --promote`\n");
    print_tolerance(out, o);
    print_summary(out, o);
    print_recovered(out, o);
    print_layout_advice(out, json_object_get(c, "layout"));
    long long expiry_s = status_number(c, "certificate_expiry_s"),
              days = (expiry_s - time(NULL)) / 86400;
    if (expiry_s && days < 30)
        fprintf(
            out,
            "the TLS certificate of node %lld expires in %lld days; replace it and send SIGHUP\n",
            status_number(c, "self"), days);
}

/* Returns the exit status: success only if every group is served. */
static int status_exit_code(const json_t *o)
{
    const json_t *c = status_cluster(o);
    fflush(stdout);
    if (status_is(c, "state", "ok") || status_is(c, "state", "degraded")) return EXIT_DONE;
    if (status_is(c, "state", "failing"))
        return cli_fail(
            "some groups have no leader that node %lld can reach, or none that can commit, so "
            "their keys are unavailable; `synod doctor` names the cause and the remedy",
            status_number(c, "self"));
    return cli_fail("the node is not a member of a cluster (state %s); see its log for the reason",
                    status_text(c, "state"));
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
    json_t *json = admin_status_json(c);
    if (!json) return EXIT_FAILED;
    const struct bytes *plan = with_plan ? fetch_plan(c) : NULL;
    if (plan) json_object_set_new(json, "plan", json_stringn((const char *)plan->data, plan->size));
    cli_print_json(json_incref(json));
    int status = status_exit_code(json);
    json_decref(json);
    return with_plan && !plan ? EXIT_FAILED : status;
}

static int show_tables(struct client *c, bool with_plan)
{
    char error[256];
    json_t *o = status_fetch(c, error, sizeof error);
    if (!o) return cli_fail("%s", error);
    status_print(stdout, o);
    int status = status_exit_code(o);
    json_decref(o);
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
