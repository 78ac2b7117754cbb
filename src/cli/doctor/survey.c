/* Queries all nodes in parallel (survey.h). */
#include "cli/doctor/survey.h"

#include "base/mem.h"
#include "cli/clock.h"
#include "cli/local/cluster.h"
#include "cli/terminal.h"

#include <pthread.h>
#include <stdio.h>

#define JOIN_MARGIN_MS 500

/* ---- replies as JSON ---- */

static json_t *text_json(struct bytes text)
{
    char *copy = mem_zalloc(text.size + 1);
    for (size_t i = 0; i < text.size; i++) copy[i] = text.data[i] ? (char)text.data[i] : '?';
    terminal_clean_line(copy);
    json_t *j = json_string(copy);
    mem_free(copy);
    return j ? j : json_string("?");
}

static json_t *decode_plain(const struct client_reply *r)
{
    if (r->type == CLIENT_INTEGER) return json_integer(r->integer);
    if (r->type != CLIENT_ARRAY) return text_json(r->text);
    json_t *array = json_array();
    for (size_t i = 0; i < r->count; i++) json_array_append_new(array, decode_plain(&r->items[i]));
    return array;
}

static json_t *decode_json(const struct client_reply *r)
{
    return json_loadb((const char *)r->text.data, r->text.size, 0, NULL);
}

static void set_text(json_t *object, struct bytes name, struct bytes value)
{
    json_object_setn_new(object, (const char *)name.data, name.size, text_json(value));
}

static json_t *decode_pairs(const struct client_reply *r)
{
    json_t *object = json_object();
    for (size_t i = 0; i + 1 < r->count; i += 2)
        set_text(object, r->items[i].text, r->items[i + 1].text);
    return object;
}

static json_t *decode_info(const struct client_reply *r)
{
    json_t *object = json_object();
    for (size_t at = 0, end; at < r->text.size; at = end + 2) {
        const uint8_t *line = r->text.data + at;
        for (end = at; end < r->text.size && r->text.data[end] != '\r';) end++;
        const uint8_t *colon = memchr(line, ':', end - at);
        if (!colon) continue;
        size_t size = (size_t)(colon - line);
        set_text(object, bytes_of(line, size), bytes_of(colon + 1, end - at - size - 1));
    }
    if (json_object_get(object, "synod_version")) return object;
    json_decref(object);
    return NULL;
}

static const struct {
    const char *command, *right; /* the ACL rule that permits the command */
    json_t *(*decode)(const struct client_reply *r);
} parts[SURVEY_PARTS] = {
    [PART_STATUS] = {"SYNOD STATUS", "+synod|status", decode_json},
    [PART_FINDINGS] = {"SYNOD STATUS FINDINGS", "+synod|status or +info", decode_json},
    [PART_INFO] = {"INFO all", "+info", decode_info},
    [PART_CONFIG] = {"CONFIG GET *", "+config|get", decode_pairs},
    [PART_RECENT] = {"SYNOD HISTORY FROM -600000 STEP 10000", "+synod|history", decode_json},
    [PART_HOURS] = {"SYNOD HISTORY FROM -21600000 STEP 120000", "+synod|history", decode_json},
    [PART_WEEK] = {"SYNOD HISTORY FROM -604800000 STEP 1800000", "+synod|history", decode_json},
    [PART_SLOW] = {"SYNOD GATHER SLOW", "+synod|gather +slowlog|get", decode_plain},
};

/* ---- one node ---- */

struct visit {
    struct survey_node *node;
    uint32_t timeout_ms;
    uint64_t deadline_ms;
    enum survey_part first, end; /* the range of parts to fetch */
    pthread_t thread;
};

static void note_missing(struct survey_node *n, int first, int end, const char *reason)
{
    for (int p = first; p < end; p++) {
        snprintf(n->missing[p], sizeof n->missing[p], "%s", reason);
        terminal_clean_line(n->missing[p]);
    }
}

static void store_reply(struct survey_node *n, int p, const struct client_reply *r)
{
    char reason[sizeof n->missing[p]];
    json_t *j = r->type == CLIENT_ERROR ? NULL : parts[p].decode(r);
    if (j) return json_decref(n->part[p]), (void)(n->part[p] = j);
    if (client_reply_code(r) == ERROR_NOPERM)
        snprintf(reason, sizeof reason, "the user lacks the permission %s", parts[p].right);
    else if (client_reply_failed(r, "ERR unknown") ||
             (p == PART_FINDINGS && r->type != CLIENT_ERROR))
        snprintf(reason, sizeof reason,
                 "the server is too old for %s, or is not synod; run `synod doctor` of its release",
                 parts[p].command);
    else if (r->type == CLIENT_ERROR)
        snprintf(reason, sizeof reason, "the node replied: %.*s",
                 (int)(r->text.size < 160 ? r->text.size : 160), (const char *)r->text.data);
    else
        snprintf(reason, sizeof reason, "the reply to %s is not synod's", parts[p].command);
    note_missing(n, p, p + 1, reason);
}

/* Records that the parts from `p` on are missing because the connection has failed. */
static void note_failure(struct visit *v, int p, const char *error)
{
    char late[64];
    bool silent = clock_ms() >= v->deadline_ms;
    bool absent = strstr(error, "check that a node is running") || strstr(error, "cannot resolve");
    snprintf(late, sizeof late, "no reply within %u ms", v->timeout_ms);
    if (p == PART_STATUS && !v->node->part[PART_STATUS])
        v->node->contact = silent ? CONTACT_SILENT : absent ? CONTACT_ABSENT : CONTACT_REJECTED;
    note_missing(v->node, p, (int)v->end, silent ? late : error);
}

static void node_clear(struct survey_node *n)
{
    for (int p = 0; p < SURVEY_PARTS; p++) json_decref(n->part[p]), n->part[p] = NULL;
}

static void node_reject(struct survey_node *n, const char *reason)
{
    node_clear(n);
    n->contact = CONTACT_REJECTED;
    note_missing(n, 0, SURVEY_PARTS, reason);
}

static void *visit_run(void *ctx)
{
    struct visit *v = ctx;
    struct survey_node *n = v->node;
    char error[256];
    struct client *c = client_connect(n->address, v->timeout_ms, error, sizeof error);
    if (!c) return note_failure(v, (int)v->first, error), NULL;
    for (int p = (int)v->first, unsent = p; p < (int)v->end; p++) {
        uint64_t sent_ms = clock_ms();
        client_set_timeout(c, sent_ms < v->deadline_ms ? (uint32_t)(v->deadline_ms - sent_ms) : 1);
        /* INFO travels alone, because its round trip is timed. The rest is pipelined. */
        for (int end = p < PART_INFO    ? PART_INFO
                       : p == PART_INFO ? p + 1
                                        : (int)v->end;
             unsent < end; unsent++)
            client_appendf(c, "%s", parts[unsent].command);
        const struct client_reply *r = client_wait(c);
        if (!r) {
            note_failure(v, p, client_error(c));
            break;
        }
        if (p == PART_INFO) {
            n->info_error_ms = (int64_t)(clock_ms() - sent_ms) / 2 + 1;
            n->info_at_ms = clock_wall_ms() - n->info_error_ms;
        }
        store_reply(n, p, r);
    }
    client_free(c);
    if (strcmp(status_text(n->part[PART_INFO], "redis_mode"), "sentinel") == 0)
        node_reject(n, "this is a Sentinel port; give the node's client port to --at");
    return NULL;
}

static struct survey_node *node_new(int64_t id, const char *address)
{
    struct survey_node *n = mem_zalloc(sizeof *n);
    n->id = id;
    snprintf(n->address, sizeof n->address, "%s", address);
    return n;
}

static void node_free(struct survey_node *n)
{
    if (n) node_clear(n);
    mem_free(n);
}

/* Fetches the parts [first, end) from `count` nodes at once. A name lookup has no timeout, so a
 * thread may outlast the deadline. It then keeps its memory, and its node is replaced in `nodes`.
 */
static void visit_all(struct survey_node **nodes, size_t count, enum survey_part first,
                      enum survey_part end, uint32_t timeout_ms)
{
    struct visit *visits[SURVEY_NODES_MAX];
    int64_t until_ms = clock_wall_ms() + timeout_ms + JOIN_MARGIN_MS;
    struct timespec until = {until_ms / 1000, until_ms % 1000 * 1000000};
    for (size_t i = 0; i < count; i++) {
        struct visit *v = visits[i] = mem_alloc(sizeof *v);
        *v = (struct visit){nodes[i], timeout_ms, clock_ms() + timeout_ms, first, end};
        if (pthread_create(&v->thread, NULL, visit_run, v) == 0) continue;
        visit_run(v);
        mem_free(v), visits[i] = NULL;
    }
    for (size_t i = 0; i < count; i++) {
        if (visits[i] && pthread_timedjoin_np(visits[i]->thread, NULL, &until) != 0) {
            (void)pthread_detach(visits[i]->thread);
            nodes[i] = node_new(nodes[i]->id, nodes[i]->address);
            note_failure(&(struct visit){nodes[i], timeout_ms, .end = SURVEY_PARTS}, 0, "");
        } else {
            mem_free(visits[i]);
        }
    }
}

/* ---- the cluster ---- */

static void add_seeds(struct survey *s, const struct option_list *at)
{
    struct cluster local;
    bool found;
    char address[OPTION_ADDRESS_MAX];
    for (size_t i = 0; i < at->count; i++) s->node[s->count++] = node_new(0, at->value[i]);
    if (at->count) return;
    if (cluster_open(&local, "./synod-data", &found) == EXIT_DONE && found)
        for (unsigned n = 1; n <= local.nodes && s->count < SURVEY_NODES_MAX; n++) {
            cluster_address(&local, n, address);
            if (cluster_pid(&local, n)) s->node[s->count++] = node_new(0, address);
        }
    cluster_close(&local);
    if (s->count) return;
    s->node[s->count++] = node_new(0, "127.0.0.1:7001");
    s->node[s->count++] = node_new(0, "127.0.0.1:6379");
}

/* A node that is cut off sees an outage that the others do not have. */
static int64_t view_rank(const json_t *view)
{
    int64_t rank = 0;
    STATUS_EACH (n, view, "nodes")
        rank += status_flag(n, "up") && !status_is(n, "problem", "stalled");
    STATUS_EACH (g, view, "groups") rank += status_number(g, "leader") ? NODE_POSITIONS + 1 : 0;
    return status_is(status_cluster(view), "state", "ok") ||
                   status_is(status_cluster(view), "state", "degraded")
               ? INT32_MAX + rank % (NODE_POSITIONS + 1)
               : rank;
}

/* Among equal views, the best is that of a node with findings, and then of one with a backup. */
static int64_t viewer_rank(const struct survey_node *n)
{
    return 4 * view_rank(n->part[PART_STATUS]) + 2 * (n->part[PART_FINDINGS] != NULL) +
           (json_object_get(survey_cluster(n), "backup") != NULL);
}

static bool is_of_viewed_cluster(const struct survey *s, const struct survey_node *n)
{
    return status_is(survey_cluster(n), "id", status_text(status_cluster(s->view), "id"));
}

/* Stays with the cluster of the first node that has a status. */
static void choose_viewer(struct survey *s)
{
    json_decref(s->view);
    s->view = NULL;
    s->viewer = NULL;
    for (size_t i = 0; i < s->count; i++) {
        const struct survey_node *n = s->node[i];
        if (!survey_cluster(n) || status_count(n->part[PART_STATUS], "nodes") > NODE_POSITIONS)
            continue;
        if (s->viewer && (viewer_rank(n) <= viewer_rank(s->viewer) ||
                          (status_count(s->view, "nodes") && !is_of_viewed_cluster(s, n))))
            continue;
        json_decref(s->view);
        s->view = json_incref(n->part[PART_STATUS]);
        s->viewer = s->node[i];
    }
}

static bool is_member(const struct survey *s, const struct survey_node *n, int64_t id)
{
    return status_number(survey_cluster(n), "self") == id && is_of_viewed_cluster(s, n);
}

static int port_of(const char *address)
{
    return strrchr(address, ':') ? atoi(strrchr(address, ':') + 1) : 0;
}

/* Nodes advertise their plaintext ports. The TLS port has the same offset on all of them. */
static struct survey_node *member_new(const struct survey *s, const json_t *member)
{
    char shifted[OPTION_ADDRESS_MAX];
    const char *address = status_text(member, "address");
    const json_t *self = status_find_self(s->view);
    int offset = self && client_variable("SYNOD_CACERT")
                     ? port_of(s->viewer->address) - port_of(status_text(self, "address"))
                     : 0;
    bool shifts =
        offset && address_with_port(address, (uint32_t)(port_of(address) + offset), shifted);
    return node_new(status_number(member, "id"), shifts ? shifted : address);
}

/* Takes the seed that is this member out of s->node. Returns NULL if there is none. */
static struct survey_node *take_seed(struct survey *s, const struct survey_node *member)
{
    for (size_t i = 0; i < s->count; i++) {
        struct survey_node *seed = s->node[i];
        if (!seed || !(seed->part[PART_STATUS] ? is_member(s, seed, member->id)
                                               : strcmp(seed->address, member->address) == 0))
            continue;
        s->node[i] = NULL;
        seed->id = member->id;
        return seed;
    }
    return NULL;
}

static void reject_other_cluster(const struct survey *s, struct survey_node *n)
{
    if (n->part[PART_STATUS] && !is_member(s, n, n->id))
        node_reject(n, "another node answers at its address");
}

/* Replaces the seeds by the members that the viewer lists, and visits those that are new. */
static void visit_members(struct survey *s, enum survey_part end, uint32_t timeout_ms)
{
    struct survey_node *all[SURVEY_NODES_MAX], *fresh[SURVEY_NODES_MAX];
    struct survey_node *templates[SURVEY_NODES_MAX];
    size_t count = 0, fresh_count = 0;
    STATUS_EACH (m, s->view, "nodes") {
        bool gone = status_is(m, "status", "dead") &&
                    (status_find_node_at(s->view, status_text(m, "address")) != m ||
                     !status_replica_count(s->view, status_number(m, "id")));
        if (!gone) templates[count++] = member_new(s, m);
    }
    for (size_t i = 0; i < count; i++) {
        all[i] = take_seed(s, templates[i]);
        all[i] ? node_free(templates[i]) : (void)(fresh[fresh_count++] = templates[i]);
    }
    visit_all(fresh, fresh_count, 0, end, timeout_ms);
    for (size_t i = 0; i < s->count; i++) node_free(s->node[i]);
    for (size_t i = 0, next = 0; i < count; i++) {
        s->node[i] = all[i] ? all[i] : fresh[next++];
        reject_other_cluster(s, s->node[i]);
    }
    s->count = count;
}

/* Fetches the parts [first, end) from the viewer, or from all nodes that have answered. */
static void revisit(struct survey *s, bool all, enum survey_part first, enum survey_part end,
                    uint32_t timeout_ms)
{
    struct survey_node *nodes[SURVEY_NODES_MAX];
    size_t index[SURVEY_NODES_MAX], count = 0;
    for (size_t i = 0; i < s->count; i++)
        if (all ? s->node[i]->contact == CONTACT_ANSWERED : s->node[i] == s->viewer)
            nodes[count] = s->node[i], index[count++] = i;
    visit_all(nodes, count, first, end, timeout_ms);
    for (size_t i = 0; i < count; i++) s->node[index[i]] = nodes[i];
    choose_viewer(s);
}

/* Without a list of members, the addresses that answered stand for the cluster. */
static void keep_answering_seeds(struct survey *s)
{
    size_t kept = 0;
    for (size_t i = 0; i < s->count; i++) kept += s->node[i]->contact != CONTACT_ABSENT;
    if (!kept) return;
    kept = 0;
    for (size_t i = 0; i < s->count; i++) {
        struct survey_node *n = s->node[i];
        n->id = status_number(n->part[PART_INFO], "node_id");
        n->contact == CONTACT_ABSENT ? node_free(n) : (void)(s->node[kept++] = n);
    }
    s->count = kept;
}

void survey_run(struct survey *s, const struct survey_options *o)
{
    enum survey_part end = o->for_bundle ? PART_SLOW : PART_CONFIG;
    *s = (struct survey){0};
    add_seeds(s, &o->at); /* may set the credentials of a local cluster */
    visit_all(s->node, s->count, 0, end, o->timeout_ms);
    choose_viewer(s);
    if (!status_count(s->view, "nodes")) return keep_answering_seeds(s);
    visit_members(s, end, o->timeout_ms);
    choose_viewer(s);
    /* A node that hangs may have done so only just before the survey. The cluster knows by now. */
    bool outdated = false;
    for (size_t i = 0; i < s->count; i++) outdated |= s->node[i]->contact == CONTACT_SILENT;
    if (outdated) revisit(s, true, PART_STATUS, PART_INFO, o->timeout_ms);
    if (o->for_bundle) revisit(s, false, PART_SLOW, SURVEY_PARTS, o->timeout_ms);
}

void survey_free(struct survey *s)
{
    for (size_t i = 0; i < s->count; i++) node_free(s->node[i]);
    json_decref(s->view);
}
