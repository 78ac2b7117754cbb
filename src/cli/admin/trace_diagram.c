#include "cli/admin/trace_diagram.h"
#include "base/node_id.h"

#include "cli/admin/diagram.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LINE_MAX 512

struct trace_parser {
    struct diagram diagram;
    const char *name;
    int client, entry_node;

    /* For a single-group command: */
    int leader, lane_of_node[NODE_POSITIONS + 1];
    /* Microseconds: the estimated latency to the leader, the leader's last step, and the whole
     * request. */
    double one_way_us, last, total;

    /* For a cross-group transaction: */
    unsigned group[DIAGRAM_LANES], groups, hidden;
    bool entries; /* The diagram shows at least one log entry. */
};

/* One step of a cross-group transaction. */
struct row {
    double sent_us, replied_us;
    bool at_coordinator, has_reply; /* at_coordinator: the step sent no request to a group. */
    unsigned group;
    int lane;
    char phase[12], outcome[96];
};

static const char *after(const char *line, const char *head)
{
    size_t size = strlen(head);
    return strncmp(line, head, size) == 0 ? line + size : NULL;
}

/* Copies line i of the reply into `line`, truncated to fit. */
static const char *line_of(const struct client_reply *r, size_t i, char line[LINE_MAX])
{
    struct bytes t = r->items[i].text;
    size_t size = r->items[i].type == CLIENT_BULK ? t.size : 0;
    if (size >= LINE_MAX) size = LINE_MAX - 1;
    if (size) memcpy(line, t.data, size);
    line[size] = 0;
    return line;
}

static int node_lane(struct diagram *p, unsigned node, const char *subtitle)
{
    char head[20];
    snprintf(head, sizeof head, "node %u", node);
    return diagram_add_lane(p, head, subtitle);
}

/* Returns the label for the final arrow to the client. */
static const char *reply_label(const struct client_reply *r)
{
    const struct client_reply *own = &r->items[r->count - 1];
    if (own->type == CLIENT_ERROR) return "error";
    return client_reply_is(own, CLIENT_STATUS, "OK") ? "OK" : "reply";
}

/* ---- single-group commands ---- */

static int replica_lane(struct trace_parser *g, unsigned node)
{
    if (node > NODE_ID_MAX) return -1;
    int *lane = &g->lane_of_node[node_position((uint16_t)node)];
    if (!*lane) *lane = node_lane(&g->diagram, node, "replica") + 1;
    return *lane - 1;
}

static bool read_route(struct trace_parser *g, const char *line, unsigned group)
{
    unsigned entry_node, leader;
    char subtitle[24];
    if (sscanf(line, "route: asked node %u, leader node %u", &entry_node, &leader) != 2)
        return false;
    if (entry_node > NODE_ID_MAX || leader > NODE_ID_MAX || leader == 0) return false;
    snprintf(subtitle, sizeof subtitle, "leads group %u", group);
    g->client = diagram_add_lane(&g->diagram, "client", "");
    g->entry_node = g->leader =
        node_lane(&g->diagram, entry_node, entry_node == leader ? subtitle : "forwards");
    if (entry_node != leader) g->leader = node_lane(&g->diagram, leader, subtitle);
    g->lane_of_node[node_position((uint16_t)leader)] = g->leader + 1;
    if (!g->lane_of_node[node_position((uint16_t)entry_node)])
        g->lane_of_node[node_position((uint16_t)entry_node)] = g->entry_node + 1;
    diagram_add_event(&g->diagram, 0, g->client, g->entry_node, g->name);
    return true;
}

/* The leader's times are relative to its own start. This estimates the one-way latency to the
 * leader as half of the total time that the leader's steps do not account for. */
static void estimate_latency(struct trace_parser *g, const struct client_reply *r)
{
    char line[LINE_MAX];
    double at;
    for (size_t i = 2; i + 1 < r->count; i++) {
        line_of(r, i, line);
        if (sscanf(line, " %lf us", &at) == 1) g->last = at;
        const char *t = strstr(line, ": ");
        if (after(line, "total at node") && t) g->total = atof(t + 2);
    }
    if (g->entry_node != g->leader && g->total > g->last) g->one_way_us = (g->total - g->last) / 2;
    if (g->entry_node != g->leader)
        diagram_add_event(&g->diagram, 0, g->entry_node, g->leader, "forwarded");
}

static void read_step(struct trace_parser *g, const char *line)
{
    struct diagram *p = &g->diagram;
    char text[40];
    unsigned node;
    unsigned long long position;
    double at;
    int used = 0;
    if (sscanf(line, " %lf us %n", &at, &used) != 1 || !used) return;
    const char *event = line + used;
    at += g->one_way_us;
    if (after(event, "leader: node")) {
        diagram_add_event(p, at, g->leader, g->leader, "evaluates");
    } else if (after(event, "leader: nothing written")) {
        diagram_add_event(p, at, g->leader, g->leader, "checks its lease");
    } else if (sscanf(event, "leader: proposes the effects as the entry at position %llu",
                      &position) == 1) {
        snprintf(text, sizeof text, "proposes %llu", position);
        diagram_add_event(p, at, g->leader, g->leader, text);
    } else if (sscanf(event, "Accept sent to node %u", &node) == 1) {
        diagram_add_event(p, at, g->leader, replica_lane(g, node), "Accept");
    } else if (after(event, "on disk at node")) {
        diagram_add_event(p, at, g->leader, g->leader, "* on disk");
    } else if (sscanf(event, "Accepted by node %u", &node) == 1) {
        diagram_add_event(p, at, replica_lane(g, node), g->leader, "on disk");
    } else if (after(event, "chosen")) {
        diagram_add_event(p, at, g->leader, g->leader, "* chosen, applied");
    }
}

static void read_single_group(struct trace_parser *g, const struct client_reply *r)
{
    char line[LINE_MAX];
    const char *reply = reply_label(r);
    estimate_latency(g, r);
    for (size_t i = 2; i + 1 < r->count; i++) read_step(g, line_of(r, i, line));
    if (g->entry_node != g->leader)
        diagram_add_event(&g->diagram, g->one_way_us + g->last, g->leader, g->entry_node, reply);
    diagram_add_event(&g->diagram, g->total, g->entry_node, g->client, reply);
}

/* ---- cross-group transactions ---- */

static int group_lane(struct trace_parser *g, unsigned group)
{
    unsigned i = 0;
    while (i < g->groups && g->group[i] != group) i++;
    return i < g->groups ? g->entry_node + 1 + (int)i : -1;
}

static void read_group(struct trace_parser *g, unsigned group, unsigned leader)
{
    char head[20], subtitle[24];
    snprintf(head, sizeof head, "group %u", group);
    snprintf(subtitle, sizeof subtitle, leader ? "node %u leads" : "no leader", leader);
    if (diagram_add_lane(&g->diagram, head, subtitle) >= 0)
        g->group[g->groups++] = group;
    else
        g->hidden++;
}

/* Shortens a step's outcome to a label that fits on an arrow. */
static void outcome_label(const char *outcome, char label[24])
{
    size_t size = strcspn(outcome, ":(");
    /* For example "TXNLOST the transaction ...". */
    bool error = isupper((unsigned char)outcome[0]);
    if (error) size = strcspn(outcome, " ");
    if (strcmp(outcome, "all is still locked") == 0) outcome = "held", size = 4;
    if (strcmp(outcome, "committed and applied") == 0) size = 9;
    if (size > 23) size = 23;
    memcpy(label, outcome, size);
    label[size] = 0;
}

/* Parses "SENT REPLIED PHASE [group G at ]node N: OUTCOME". Returns false for any other line. */
static bool read_row(const char *line, struct row *row)
{
    char replied[24];
    unsigned node;
    int used = 0;
    *row = (struct row){.lane = -1};
    if (sscanf(line, " %lf %23s %11s %n", &row->sent_us, replied, row->phase, &used) != 3 || !used)
        return false;
    const char *colon = strstr(line + used, ": ");
    if (!colon) return false;
    row->at_coordinator = sscanf(line + used, "group %u at node %u", &row->group, &node) != 2;
    row->has_reply = replied[0] != '-';
    if (row->has_reply) row->replied_us = atof(replied);
    snprintf(row->outcome, sizeof row->outcome, "%s", colon + 2);
    return true;
}

/* Draws a step that the coordinator performed locally. */
static void draw_coordinator_step(struct trace_parser *g, const struct row *row, const char *reply)
{
    struct diagram *p = &g->diagram;
    char text[DIAGRAM_WIDTH];
    if (strcmp(row->phase, "EVALUATE") == 0) {
        bool misses = after(row->outcome, "rows") != NULL;
        diagram_add_event(p, row->sent_us, g->entry_node, g->entry_node,
                          misses ? "needs more rows" : "evaluates");
    } else if (strcmp(row->phase, "ANSWER") == 0) {
        diagram_add_event(p, row->sent_us, g->entry_node, g->client, reply);
    } else if (atoi(row->outcome) > 1) {
        snprintf(text, sizeof text, "try %s", row->outcome);
        diagram_add_event(p, row->sent_us, DIAGRAM_ALL_LANES, 0, text);
    }
}

/* Draws the log entry of the step `row`, from a line like "entry E: on disk at node 1 +5.0 us, ...
 * chosen +7.0 us". The rest of the step's time is taken as network latency, half in each
 * direction. */
static void draw_entry(struct trace_parser *g, const struct row *row, const char *line)
{
    char text[40] = "* on disk: ";
    const char *chosen = strstr(line, "chosen +"), *at = line;
    unsigned node;
    for (bool first = true; (at = strstr(at, "at node ")) != NULL; at++, first = false) {
        size_t size = strlen(text);
        if (sscanf(at, "at node %u", &node) != 1) break;
        snprintf(text + size, sizeof text - size, first ? "%u" : ",%u", node);
    }
    if (!chosen || !row->has_reply) return;
    g->entries = true;
    double took = atof(chosen + strlen("chosen +")), rest = row->replied_us - row->sent_us - took;
    diagram_add_event(&g->diagram, row->sent_us + took + (rest > 0 ? rest / 2 : 0), row->lane,
                      row->lane, text);
}

static void draw_reply(struct trace_parser *g, const struct row *row)
{
    char label[24];
    if (row->at_coordinator || !row->has_reply) return;
    outcome_label(row->outcome, label);
    diagram_add_event(&g->diagram, row->replied_us, row->lane, g->entry_node, label);
}

static void read_cross_group(struct trace_parser *g, const struct client_reply *r,
                             unsigned coordinator)
{
    char line[LINE_MAX];
    struct row row = {.at_coordinator = true}, next;
    unsigned group, lo, hi, node;
    g->client = diagram_add_lane(&g->diagram, "client", "");
    g->entry_node = node_lane(&g->diagram, coordinator, "coordinator");
    diagram_add_event(&g->diagram, 0, g->client, g->entry_node, g->name);
    for (size_t i = 1; i + 1 < r->count; i++) {
        line_of(r, i, line);
        if (sscanf(line, "group %u: slots %u-%u, leader node %u", &group, &lo, &hi, &node) == 4) {
            read_group(g, group, node);
        } else if (read_row(line, &next)) {
            draw_reply(g, &row);
            row = next;
            if (row.at_coordinator)
                draw_coordinator_step(g, &row, reply_label(r));
            else
                diagram_add_event(&g->diagram, row.sent_us, g->entry_node,
                                  row.lane = group_lane(g, row.group), row.phase);
        } else if (strstr(line, "entry ")) {
            draw_entry(g, &row, line);
        }
    }
    draw_reply(g, &row);
}

/* ---- both kinds ---- */

static bool read_trace(struct trace_parser *g, const struct client_reply *r)
{
    char line[LINE_MAX];
    unsigned groups, slot, group, coordinator;
    if (r->type != CLIENT_ARRAY || r->count < 3) return false;
    line_of(r, 0, line);
    if (sscanf(line, "transaction over %u group%*[s,] coordinated by node %u", &groups,
               &coordinator) == 2) {
        read_cross_group(g, r, coordinator);
        return true;
    }
    if (sscanf(line, "hash: slot %u, group %u", &slot, &group) != 2 ||
        !read_route(g, line_of(r, 1, line), group))
        return false;
    read_single_group(g, r);
    return true;
}

/* Prints the totals from the trace's "total at node" line, which has the time until the reply and
 * may have the time until the transaction finished. */
static void put_total(const char *line, struct buf *out)
{
    double reply_us, end;
    int used = 0;
    int got = sscanf(line, "total at node %*u: %lf us to the answer, %lf us until %n", &reply_us,
                     &end, &used);
    if (got >= 1) buf_printf(out, "replied after %.2f ms", reply_us / 1000);
    if (got == 2 && used) buf_printf(out, "; %s after %.2f ms", line + used, end / 1000);
    if (got >= 1) buf_printf(out, "\n");
}

static void put_foot(const struct trace_parser *g, const struct client_reply *r, struct buf *out)
{
    char line[LINE_MAX];
    for (size_t i = 1; i + 1 < r->count; i++) {
        line_of(r, i, line);
        if (after(line, "total at node"))
            put_total(line, out);
        else if (after(line, "..."))
            buf_printf(out, "%s\n", line);
    }
    if (g->entries)
        buf_printf(out, "(* on disk: the nodes that have made this log entry durable)\n");
    if (g->hidden)
        buf_printf(out, "%u more group%s not drawn\n", g->hidden, g->hidden == 1 ? " is" : "s are");
}

bool trace_diagram_draw(const struct client_reply *r, const char *name, struct buf *out)
{
    struct trace_parser g = {.name = name};
    bool good = read_trace(&g, r);
    if (good) diagram_draw(&g.diagram, out);
    if (good) put_foot(&g, r, out);
    diagram_deinit(&g.diagram);
    return good;
}
