#include "cli/admin/status_parse.h"

#include <stdio.h>
#include <stdlib.h>

#define LEADER_TIMEOUT_MS 1000

long long status_number(const json_t *object, const char *name)
{
    const json_t *value = json_object_get(object, name);
    return json_is_string(value) ? strtoll(json_string_value(value), NULL, 10)
                                 : json_integer_value(value);
}

const char *status_text(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text ? text : "";
}

/* Returns the first element of the array whose field `key` has that value. */
static json_t *find(const json_t *object, const char *array, const char *key, int64_t value)
{
    STATUS_EACH (item, object, array)
        if (status_number(item, key) == value) return item;
    return NULL;
}

/* ---- fetching ---- */

json_t *status_parse(struct bytes json, char *error, size_t error_size)
{
    json_error_t why;
    json_t *o = json_loadb((const char *)json.data, json.size, 0, &why);
    if (o && !json_unpack_ex(o, &why, JSON_VALIDATE_ONLY, "{s:{s:s, s:I}, s:[*], s:[*]}", "cluster",
                             "state", "self", "nodes", "groups"))
        return o;
    snprintf(error, error_size,
             "cannot parse the node's status: %s; check that the node runs a compatible version",
             why.text);
    json_decref(o);
    return NULL;
}

static json_t *fetch_from_node(struct client *c, char *error, size_t error_size)
{
    const struct client_reply *r = client_call(c, "SYNOD STATUS");
    if (!r)
        snprintf(error, error_size, "%s", client_error(c));
    else if (r->type != CLIENT_BULK)
        snprintf(error, error_size,
                 "SYNOD STATUS failed: %.*s; check that the server is a synod node and that the "
                 "user may run this command",
                 (int)(r->text.size < 120 ? r->text.size : 120), (const char *)r->text.data);
    else
        return status_parse(r->text, error, error_size);
    return NULL;
}

/* Replaces each group that the reporting node of `by` leads. Both lists are ordered alike, unless a
 * split or a merge has just changed one. */
static void merge_leader_report(json_t *o, const json_t *by)
{
    STATUS_EACH (g, o, "groups") {
        json_t *reported = json_array_get(json_object_get(by, "groups"), g_at);
        if (!reported || status_number(reported, "id") != status_number(g, "id"))
            reported = find(by, "groups", "id", status_number(g, "id"));
        if (reported &&
            status_number(reported, "leader") == status_number(status_cluster(by), "self"))
            json_array_set(json_object_get(o, "groups"), g_at, reported);
    }
    json_t *node = find(o, "nodes", "id", status_number(status_cluster(by), "self")),
           *folders = json_object_get(status_find_self(by), "set_aside");
    if (node && folders) json_object_set(node, "set_aside", folders);
}

json_t *status_fetch(struct client *c, char *error, size_t error_size)
{
    char ignored[256];
    json_t *o = fetch_from_node(c, error, error_size);
    STATUS_EACH (n, o, "nodes") {
        bool knows_more = status_number(n, "leads") || json_object_get(n, "set_aside");
        if (n == status_find_self(o) || !status_flag(n, "up") || !knows_more) continue;
        struct client *to =
            client_connect(status_text(n, "address"), LEADER_TIMEOUT_MS, ignored, sizeof ignored);
        json_t *more = to ? fetch_from_node(to, ignored, sizeof ignored) : NULL;
        if (more && status_is(status_cluster(more), "id", status_text(status_cluster(o), "id")))
            merge_leader_report(o, more);
        json_decref(more);
        client_free(to);
    }
    return o;
}

/* ---- lookups ---- */

const json_t *status_find_node(const json_t *o, int64_t id)
{
    return find(o, "nodes", "id", id);
}

const json_t *status_find_self(const json_t *o)
{
    return status_find_node(o, status_number(status_cluster(o), "self"));
}

const json_t *status_find_node_at(const json_t *o, const char *address)
{
    const json_t *found = NULL;
    /* Take the newest: older nodes at this address lost their disks. */
    STATUS_EACH (n, o, "nodes")
        if (status_is(n, "address", address)) found = n;
    return found;
}

const json_t *status_find_replica(const json_t *group, int64_t node)
{
    return find(group, "replicas", "node", node);
}

size_t status_replica_count(const json_t *o, int64_t node)
{
    size_t count = 0;
    STATUS_EACH (g, o, "groups") count += status_find_replica(g, node) != NULL;
    return count;
}

bool status_same_host(const json_t *a, const json_t *b)
{
    const char *host = status_text(json_object_get(a, "lane"), "host");
    return a && (a == b || (*host && status_is(json_object_get(b, "lane"), "host", host)));
}

size_t status_host_replica_count(const json_t *o, int64_t node)
{
    const json_t *named = status_find_node(o, node);
    size_t count = status_replica_count(o, node);
    STATUS_EACH (n, o, "nodes")
        if (n != named && status_same_host(n, named))
            count += status_replica_count(o, status_number(n, "id"));
    return count;
}

const json_t *status_host_of(const json_t *o, const json_t *n)
{
    const json_t *found = NULL;
    STATUS_EACH (m, o, "nodes")
        if (status_same_host(m, n) &&
            (!found || !status_number(json_object_get(m, "lane"), "index")))
            found = m;
    return found;
}

bool status_is_failed_lane(const json_t *o, int64_t node)
{
    const json_t *named = status_find_node(o, node);
    STATUS_EACH (n, o, "nodes")
        if (status_same_host(n, named) && status_flag(n, "up") && !status_flag(named, "up"))
            return true;
    return false;
}

size_t status_move_count(const json_t *o)
{
    size_t count = 0;
    STATUS_EACH (g, o, "groups")
        count += status_count(g, "target") || status_number(g, "splits_at") ||
                 status_number(g, "merges_with");
    return count;
}
