#include "cli/admin/trace_diagram.h"

#include "base/node_id.h"
#include "cli/admin/diagram.h"

#include <stdio.h>
#include <stdlib.h>

struct drawing {
    struct diagram diagram;
    const struct client_reply *step, *end; /* The lines of the trace. */
    const char *name, *reply;              /* The labels of the first arrow and of the reply. */
    int client, entry_node;

    /* For a single-group command: */
    int leader, lane_of_node[NODE_POSITIONS + 1];

    /* For a cross-group transaction: */
    unsigned group[DIAGRAM_LANES], groups, hidden;
    bool entries; /* The diagram shows at least one log entry. */
};

/* ---- the fields of a line ---- */

struct text {
    char of[DIAGRAM_WIDTH];
};

/* Returns `prefix`, followed by as much of the field as fits. */
static struct text text(const char *prefix, const struct client_reply *step, const char *name)
{
    struct text t;
    struct bytes value = client_field(step, name)->text;
    snprintf(t.of, sizeof t.of, "%s%.*s", prefix, (int)value.size,
             value.size ? (const char *)value.data : "");
    return t;
}

static double number(const struct client_reply *step, const char *name)
{
    return atof(text("", step, name).of);
}

static bool has(const struct client_reply *step, const char *name)
{
    return client_field(step, name)->type == CLIENT_BULK;
}

static bool is(const struct client_reply *step, const char *name, const char *value)
{
    return client_reply_is(client_field(step, name), CLIENT_BULK, value);
}

/* Returns the first line of that kind, or g->end. */
static const struct client_reply *find(const struct drawing *g, const char *kind)
{
    const struct client_reply *s = g->step;
    while (s < g->end && !is(s, "step", kind)) s++;
    return s;
}

/* ---- single-group commands ---- */

/* Returns the lane of the node that the field names. A new lane gets the subtitle. */
static int node_lane(struct drawing *g, const struct client_reply *step, const char *name,
                     const char *subtitle)
{
    int *lane = &g->lane_of_node[node_position((uint16_t)atoi(text("", step, name).of))];
    if (!*lane) *lane = diagram_add_lane(&g->diagram, text("node ", step, name).of, subtitle) + 1;
    return *lane - 1;
}

static void draw_leader_step(struct drawing *g, const struct client_reply *s, double at)
{
    struct diagram *p = &g->diagram;
    int node = node_lane(g, s, "node", "replica");
    if (is(s, "step", "evaluate")) diagram_add_event(p, at, node, node, "evaluates");
    if (is(s, "step", "confirm")) diagram_add_event(p, at, node, node, "confirms that it leads");
    if (is(s, "step", "propose"))
        diagram_add_event(p, at, node, node, text("proposes ", s, "position").of);
    if (is(s, "step", "accept")) diagram_add_event(p, at, g->leader, node, "Accept");
    if (is(s, "step", "on-disk"))
        diagram_add_event(p, at, node, g->leader, node == g->leader ? "* on disk" : "on disk");
    if (is(s, "step", "chosen")) diagram_add_event(p, at, node, node, "* chosen, applied");
}

/* The leader's times are relative to its own start. The one-way latency to the leader is estimated
 * as half of the total time that the leader's steps do not account for. */
static void draw_single_group(struct drawing *g, const struct client_reply *route)
{
    struct diagram *p = &g->diagram;
    struct text leads = text("leads group ", route, "group");
    bool is_forwarded = number(route, "node") != number(route, "leader");
    double last = 0, total = number(find(g, "total"), "replied_us");
    g->entry_node = node_lane(g, route, "node", is_forwarded ? "forwards" : leads.of);
    g->leader = node_lane(g, route, "leader", leads.of);
    diagram_add_event(p, 0, g->client, g->entry_node, g->name);
    for (const struct client_reply *s = g->step; s < g->end; s++)
        if (has(s, "at_us")) last = number(s, "at_us");
    double one_way = is_forwarded && total > last ? (total - last) / 2 : 0;
    if (is_forwarded) diagram_add_event(p, 0, g->entry_node, g->leader, "forwarded");
    for (const struct client_reply *s = g->step; s < g->end; s++)
        if (has(s, "at_us")) draw_leader_step(g, s, number(s, "at_us") + one_way);
    if (is_forwarded) diagram_add_event(p, one_way + last, g->leader, g->entry_node, g->reply);
    diagram_add_event(p, total, g->entry_node, g->client, g->reply);
}

/* ---- cross-group transactions ---- */

static int group_lane(const struct drawing *g, const struct client_reply *s)
{
    unsigned i = 0;
    while (i < g->groups && g->group[i] != number(s, "group")) i++;
    return i < g->groups ? g->entry_node + 1 + (int)i : -1;
}

static void add_group(struct drawing *g, const struct client_reply *s)
{
    char subtitle[24];
    snprintf(subtitle, sizeof subtitle, is(s, "leader", "0") ? "no leader" : "node %.0f leads",
             number(s, "leader"));
    if (diagram_add_lane(&g->diagram, text("group ", s, "group").of, subtitle) >= 0)
        g->group[g->groups++] = (unsigned)number(s, "group");
    else
        g->hidden++;
}

static void draw_coordinator_step(struct drawing *g, const struct client_reply *s)
{
    struct diagram *p = &g->diagram;
    double at = number(s, "sent_us");
    if (is(s, "phase", "EVALUATE"))
        diagram_add_event(p, at, g->entry_node, g->entry_node,
                          is(s, "label", "missed") ? "needs more rows" : "evaluates");
    if (is(s, "phase", "ANSWER")) diagram_add_event(p, at, g->entry_node, g->client, g->reply);
    if (is(s, "label", "again"))
        diagram_add_event(p, at, DIAGRAM_ALL_LANES, 0, text("try ", s, "result").of);
}

/* The next line may describe the request's log entry. The rest of the request's time is taken as
 * network latency, half in each direction. */
static void draw_request(struct drawing *g, const struct client_reply *s)
{
    struct diagram *p = &g->diagram;
    int lane = group_lane(g, s);
    double sent = number(s, "sent_us"), replied = number(s, "replied_us");
    diagram_add_event(p, sent, g->entry_node, lane, text("", s, "phase").of);
    if (!has(s, "replied_us")) return;
    if (s + 1 < g->end && is(s + 1, "step", "entry")) {
        double took = number(s + 1, "chosen_us"), rest = replied - sent - took;
        diagram_add_event(p, sent + took + (rest > 0 ? rest / 2 : 0), lane, lane,
                          text("* on disk: ", s + 1, "nodes").of);
        g->entries = true;
    }
    diagram_add_event(p, replied, lane, g->entry_node, text("", s, "label").of);
}

static void draw_cross_group(struct drawing *g, const struct client_reply *head)
{
    g->entry_node = node_lane(g, head, "node", "coordinator");
    diagram_add_event(&g->diagram, 0, g->client, g->entry_node, g->name);
    for (const struct client_reply *s = g->step; s < g->end; s++) {
        if (is(s, "step", "group")) add_group(g, s);
        if (is(s, "step", "phase")) (has(s, "group") ? draw_request : draw_coordinator_step)(g, s);
    }
}

/* ---- both kinds ---- */

static void put_foot(const struct drawing *g, struct buf *out)
{
    for (const struct client_reply *s = g->step; s < g->end; s++) {
        if (is(s, "step", "note")) buf_printf(out, "%s\n", text("", s, "text").of);
        if (!is(s, "step", "total")) continue;
        buf_printf(out, "replied after %.2f ms", number(s, "replied_us") / 1000);
        if (has(s, "finished_us"))
            buf_printf(out, "; all groups finished after %.2f ms", number(s, "finished_us") / 1000);
        if (has(s, "timed_out_us"))
            buf_printf(out, "; the trace timed out after %.2f ms",
                       number(s, "timed_out_us") / 1000);
        buf_u8(out, '\n');
    }
    if (g->entries)
        buf_printf(out, "(* on disk: the nodes that have made this log entry durable)\n");
    if (g->hidden)
        buf_printf(out, "%u more group%s not drawn\n", g->hidden, g->hidden == 1 ? " is" : "s are");
}

bool trace_diagram_draw(const struct client_reply *r, const char *name, struct buf *out)
{
    if (r->type != CLIENT_ARRAY || !r->count) return false;
    struct drawing g = {.step = r->items, .end = r->items + r->count - 1, .name = name};
    g.reply = g.end->type == CLIENT_ERROR                   ? "error"
              : client_reply_is(g.end, CLIENT_STATUS, "OK") ? "OK"
                                                            : "reply";
    const struct client_reply *route = find(&g, "route"), *head = find(&g, "transaction");
    bool is_single = route < g.end && find(&g, "evaluate") < g.end && find(&g, "total") < g.end;
    if (!is_single && head == g.end) return false;
    g.client = diagram_add_lane(&g.diagram, "client", "");
    is_single ? draw_single_group(&g, route) : draw_cross_group(&g, head);
    diagram_draw(&g.diagram, out);
    put_foot(&g, out);
    diagram_deinit(&g.diagram);
    return true;
}
