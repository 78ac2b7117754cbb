#include "node/report/status_summary.h"
#include "base/buf.h"

#define NAMED_NODES_MAX 3

static bool field_is(const json_t *object, const char *name, const char *value)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text && !strcmp(text, value);
}

/* `status` is a problem, or else a state in the cluster map that is no problem. */
static bool node_is(const json_t *node, const char *status)
{
    return field_is(node, json_object_get(node, "problem") ? "problem" : "status", status);
}

/* Appends a clause such as "nodes 2 and 3 are unreachable" if any node has this status. */
static void put_nodes(const json_t *nodes, const char *status, const char *text, struct buf *out)
{
    long long id[NAMED_NODES_MAX];
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        if (node_is(node, status) && count++ < NAMED_NODES_MAX)
            id[count - 1] = json_integer_value(json_object_get(node, "id"));
    }
    if (!count) return;
    if (out->size) buf_printf(out, "; ");
    if (count > NAMED_NODES_MAX) return buf_printf(out, "%zu nodes are %s", count, text);
    buf_printf(out, "%s %lld", count == 1 ? "node" : "nodes", id[0]);
    for (size_t i = 1; i < count; i++)
        buf_printf(out, "%s%lld", i + 1 < count ? ", " : " and ", id[i]);
    buf_printf(out, " %s %s", count == 1 ? "is" : "are", text);
}

static void put_groups(const json_t *groups, struct buf *out)
{
    size_t count = json_array_size(groups), leaderless = 0;
    for (size_t i = 0; i < count; i++)
        leaderless += !json_integer_value(json_object_get(json_array_get(groups, i), "leader"));
    if (!leaderless) return buf_printf(out, "Some groups cannot commit writes");
    if (leaderless == count) return buf_printf(out, "This node can reach no group's leader");
    buf_printf(out, "%zu of %zu groups %s no leader that this node can reach", leaderless, count,
               leaderless == 1 ? "has" : "have");
}

static bool awaits_a_voter(const json_t *groups)
{
    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *replicas = json_object_get(json_array_get(groups, i), "replicas");
        for (size_t k = 0; k < json_array_size(replicas); k++)
            if (json_object_get(json_array_get(replicas, k), "awaited")) return true;
    }
    return false;
}

/* A cluster in one zone is not expected to survive its loss. */
static bool depends_on_a_zone(const json_t *cluster)
{
    const json_t *zones = json_object_get(cluster, "zones");
    return json_is_false(json_object_get(zones, "survives_zone_loss")) &&
           (json_array_size(json_object_get(zones, "list")) > 1 ||
            field_is(zones, "survive", "zone"));
}

json_t *status_summary(const json_t *status)
{
    const json_t *cluster = json_object_get(status, "cluster");
    const json_t *nodes = json_object_get(status, "nodes");
    struct buf text = {0}, problems = {0};
    if (field_is(cluster, "state", "refused"))
        return json_string(
            "This node does not serve, because its address has changed, its disk "
            "was rolled back, or another host was recovered too. Run `synod doctor` to see which.");
    if (field_is(cluster, "state", "joining"))
        return json_string("This node has not joined a cluster yet.");
    put_nodes(nodes, "down", "unreachable", &problems);
    put_nodes(nodes, "stalled", "blocked by a stalled disk", &problems);
    put_nodes(nodes, "slow", "slow to write to disk", &problems);
    put_nodes(nodes, "lagging", "losing or delaying packets", &problems);
    put_nodes(nodes, "starved", "short of CPU time", &problems);
    put_nodes(nodes, "full", "out of disk space", &problems);
    put_nodes(nodes, "partitioned", "partitioned", &problems);
    size_t alive = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++)
        alive += !node_is(json_array_get(nodes, i), "dead");
    if (field_is(cluster, "state", "failing")) {
        put_groups(json_object_get(status, "groups"), &text);
        if (problems.size) buf_printf(&text, ", and ");
    } else if (problems.size ||
               (!field_is(cluster, "state", "ok") && !depends_on_a_zone(cluster))) {
        buf_printf(&text, "Every group has a leader, but %s",
                   problems.size ? "" : "some replicas are being rebuilt");
    } else if (alive < json_array_size(nodes)) {
        buf_printf(&text, "Every group has a leader and its replicas are up");
    } else if (alive == 1) {
        buf_printf(&text, "The only node is up and every group has a leader");
    } else {
        buf_printf(&text, "All %zu nodes are up and every group has a leader", alive);
    }
    buf_append_bytes(&text, buf_bytes(&problems));
    put_nodes(nodes, "draining", "draining", &text);
    put_nodes(nodes, "dead", "dead and no longer needed", &text);
    if (depends_on_a_zone(cluster) && !field_is(cluster, "state", "failing"))
        buf_printf(&text, "; the cluster would not survive the loss of a zone");
    if (json_object_get(cluster, "election_patience_ms"))
        buf_printf(&text,
                   "; elections wait longer, because most nodes lack CPU time or their disks hang");
    if (awaits_a_voter(json_object_get(status, "groups")))
        buf_printf(&text, "; after a power cut, elections wait up to 30 s for absent voters, so "
                          "start those nodes or wait");
    buf_u8(&text, '.');
    json_t *sentence = json_stringn((const char *)text.data, text.size);
    buf_deinit(&text), buf_deinit(&problems);
    return sentence;
}
