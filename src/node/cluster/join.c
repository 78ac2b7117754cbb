/* Joining an existing cluster. The new node connects to any member and sends its addresses and its
 * data directory id. The member requests a node id from group 0, which stores the cluster map, and
 * replies with the node id, the cluster id and the map. The data directory id identifies the new
 * node, so a repeated request gets the same node id.
 *
 * A node that joins at the address of one that is down replaces it. The member therefore first
 * probes that address, because a second machine may have the same configuration. */
#include "node/cluster/cluster.h"
#include "node/cluster/address.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/peer_tls.h"
#include "node/cluster/probe.h"
#include "node/cluster/restored.h"
#include "base/array.h"
#include "base/mem.h"

#include <stdio.h>

#define JOIN_RETRY           (500 * MS)
#define JOIN_TIMEOUT         (15000 * MS)
#define JOIN_REPLY_BYTES_MAX (64u << 20)

/* ---- the joining node ---- */

struct joining {
    struct node *node;
    struct io_conn *conn;
    struct peer_auth auth;
    char address[RING_ADDRESS_BYTES]; /* the member that is being contacted */
    uint64_t dial_at, give_up_at, logged_at;
};

static void retry_later(struct joining *j, const char *why)
{
    struct node *n = j->node;
    j->conn = NULL;
    j->dial_at = n->now + JOIN_RETRY;
    if (j->logged_at && n->now < j->logged_at + 5000 * MS) return;
    j->logged_at = n->now;
    node_log(n, LOG_LEVEL_WARN, "joining through %s: %s; retrying", j->address, why);
}

static bool is_voter(const struct wire_joined *w)
{
    struct ring_row row;
    for (struct reader r = reader_of(w->rows); reader_remaining(&r) && !r.bad;) {
        if (!ring_row_decode(reader_blob(&r), &row) || row.type != RING_ROW_GROUP ||
            row.group.state == RING_GROUP_FREE)
            continue;
        int at = paxos_config_member(&row.group.config, w->node);
        if (at >= 0 && row.group.config.member[at].role == PAXOS_VOTER) return true;
    }
    return false;
}

/* Applies a JOINED reply. Returns NULL on success, otherwise the reason for the failure. */
static const char *on_joined(struct node *n, struct bytes payload)
{
    struct wire_joined w;
    struct ring_row row;
    if (!wire_get_joined(payload, &w) || !w.node || w.node > NODE_ID_MAX || !w.cluster)
        return "the reply is malformed";
    if (n->identity.node && (n->identity.node != w.node || n->identity.cluster != w.cluster)) {
        node_fatal(n,
                   "cannot join: this data directory belongs to node %u of cluster %016llx, but "
                   "it reached cluster %016llx; correct --seeds or use an empty directory",
                   n->identity.node, (unsigned long long)n->identity.cluster,
                   (unsigned long long)w.cluster);
        return "the address belongs to another cluster";
    }
    /* By joining, an initial node would discard any restored rows, and never create its replicas.
     * Any other voter without an id has a rolled-back disk, which its peers will detect. */
    if (!n->identity.node && is_voter(&w) && !seeds_is_latecomer(n))
        return "this may be an initial node, so it needs an answer from the first of its --seeds";
    if (!colocation_adopt(n, w.rows)) return "--colocate differs from the cluster's rules";
    int error = n->identity.node ? 0 : restored_discard(n);
    if (error) return strerror(-error);
    n->identity.cluster = w.cluster;
    struct reader r = reader_of(w.rows);
    while (reader_remaining(&r)) {
        struct bytes one = reader_blob(&r);
        if (!r.bad && ring_row_decode(one, &row)) ring_apply_row(n, &row);
    }
    SCOPED_BUF why = {0};
    if (!agreed_options_permit_join(n, &why)) {
        node_fatal(n, "the cluster does not let this node join: %.*s", (int)why.size,
                   (const char *)why.data);
        return "its options differ from the cluster's";
    }
    /* Save the map before the identity. After a crash in between, a member without a map would know
     * no peer to connect to. */
    struct identity id = n->identity;
    id.node = w.node;
    id.bootstrapped = true;
    error = ring_save_now(n);
    if (!error) error = identity_save(n->io, &id);
    bool is_first_time = !n->identity.node;
    if (error && is_first_time) n->identity.cluster = 0; /* only a member has one */
    if (error) return strerror(-error);
    n->identity = id;
    node_log(n, LOG_LEVEL_INFO, "joined cluster %016llx as node %u", (unsigned long long)w.cluster,
             w.node);
    node_on_id_assigned(n);
    node_start_participating(n, is_first_time);
    n->hooks.cluster->joined(n);
    return NULL;
}

static void send_join_if_authenticated(struct joining *j)
{
    struct node *n = j->node;
    if (j->auth.state != PEER_AUTH_DONE) return;
    struct wire_join w = ring_describe_self(n);
    wire_put_join(io_conn_out(j->conn), &w);
}

static void on_refusal(struct joining *j, const struct refusal *why)
{
    struct node *n = j->node;
    char text[sizeof why->text + 16];
    snprintf(text, sizeof text, "%s%s", refusal_prefix(why->code), why->text);
    if (why->code == REFUSAL_REMOVED && seeds_outlast_removal(n))
        seeds_on_removal(n);
    else if (why->code == REFUSAL_REMOVED)
        node_exit_removed(n, "the cluster does not let this node join: %s", text);
    else if (why->code == REFUSAL_INVALID || why->code == REFUSAL_CLUSTER_FULL)
        node_fatal(n, "the cluster does not let this node join: %s", text);
    else
        retry_later(j, text);
}

static size_t joining_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct joining *j = ctx;
    struct node *n = j->node;
    struct bytes payload;
    struct refusal why = {
        REFUSAL_OTHER,
        "the reply is not in synod's peer protocol (--seeds needs a node's peer address)"};
    uint8_t type;
    node_begin_event(n);
    size_t size = wire_frame_size(in);
    if (size == 0) return 0;
    bool good = size != SIZE_MAX && wire_open(bytes_of(in.data, size), &type, &payload);
    if (good && j->auth.state != PEER_AUTH_DONE) {
        peer_auth_step(&j->auth, type, payload, io_conn_out(c));
        send_join_if_authenticated(j);
        if (j->auth.state != PEER_AUTH_FAILED) return size;
        why = (struct refusal){REFUSAL_INVALID, TEXT_SECRET_MISMATCH};
    } else if (good && type == WIRE_REFUSE) {
        why = refusal_get(payload);
    } else if (good && type == WIRE_JOINED) {
        const char *failed = on_joined(n, payload);
        if (failed) snprintf(why.text, sizeof why.text, "%s", failed);
    }
    io_conn_close(c, false);
    j->conn = NULL;
    if (n->lifecycle.active) return in.size; /* join_tick frees j */
    on_refusal(j, &why);
    return in.size;
}

static void joining_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    io_conn_set_limit(c, JOIN_REPLY_BYTES_MAX);
}

static void joining_closed(void *ctx, struct io_conn *c, int error)
{
    struct joining *j = ctx;
    node_begin_event(j->node);
    (void)c;
    j->conn = NULL;
    if (error == IO_PSK_REJECTED)
        node_fatal(j->node, "the cluster does not let this node join: ERR " TEXT_SECRET_MISMATCH);
    else if (error == -EPROTO)
        retry_later(j,
                    "TLS failed (--seeds needs a node's peer address, and the same --tls-cluster)");
    else
        retry_later(j, error ? strerror(-error) : "the remote side closed the connection");
}

static const struct io_handler joining_handler = {
    .opened = joining_opened, .data = joining_data, .closed = joining_closed};

bool join_start(struct node *n, char *error, size_t error_size)
{
    if (!seeds_start(n, error, error_size)) return false;
    n->cluster.joining = mem_zalloc(sizeof *n->cluster.joining);
    n->cluster.joining->node = n;
    return true;
}

void join_free(struct node *n)
{
    if (n->cluster.joining && n->cluster.joining->conn)
        io_conn_close(n->cluster.joining->conn, false);
    mem_free(n->cluster.joining);
    n->cluster.joining = NULL;
}

static void requests_tick(struct node *n);

void join_tick(struct node *n)
{
    struct joining *j = n->cluster.joining;
    requests_tick(n);
    if (!j) return;
    if (n->lifecycle.active) {
        join_free(n);
        return;
    }
    if (j->conn && node_due(n, j->give_up_at)) {
        io_conn_close(j->conn, false);
        retry_later(
            j,
            "no reply within 15 s (--seeds needs a node's peer address, not its client address)");
    }
    if (j->conn || !seeds_join_address(n)[0] || !node_due(n, j->dial_at)) return;
    snprintf(j->address, sizeof j->address, "%s", seeds_join_address(n));
    j->conn = peer_tls_connect(n, j->address, &joining_handler, j, &j->auth);
    if (!j->conn) {
        retry_later(j, "cannot connect to this address");
        return;
    }
    j->give_up_at = n->now + JOIN_TIMEOUT;
    send_join_if_authenticated(j);
}

/* ---- the member that receives the request ---- */

struct join_request {
    struct list link; /* in the node's list of join requests */
    struct node *node;
    struct io_conn *conn; /* NULL once the connection has closed */
    struct buf payload;
    struct wire_join join; /* points into `payload` */
    struct peer_probe probe;
};

static void join_request_free(struct join_request *a)
{
    peer_probe_cancel(&a->probe);
    list_remove(&a->link);
    buf_deinit(&a->payload);
    mem_free(a);
}

static void on_join_result(void *ctx, struct parsed_reply result)
{
    struct join_request *a = ctx;
    struct node *n = a->node;
    bool has_id = result.type == REPLY_TYPE_INTEGER && result.number > 0;
    if (a->conn && has_id && !agreed_options_are_recorded(n)) {
        refusal_put(io_conn_out(a->conn), REFUSAL_OTHER,
                    "TRYAGAIN the cluster has not agreed on its options yet; if this lasts, run "
                    "`synod doctor`");
    } else if (a->conn && has_id) {
        SCOPED_BUF rows = {0};
        ring_put_rows(n, 0, &rows);
        wire_put_joined(io_conn_out(a->conn), &(struct wire_joined){.node = (uint16_t)result.number,
                                                                    .cluster = n->identity.cluster,
                                                                    .rows = buf_bytes(&rows)});
    } else if (a->conn && failure_code(result.failure) == ERROR_CLUSTERDOWN) {
        refusal_put(io_conn_out(a->conn), REFUSAL_OTHER,
                    "CLUSTERDOWN no node can join while group 0, which stores the cluster map, "
                    "has no reachable leader; bring a majority of its nodes back, or use `synod "
                    "recover` if their disks are lost");
    } else if (a->conn) {
        struct refusal why = refusal_of_error(result.bytes);
        refusal_put(io_conn_out(a->conn), why.code, why.text);
    }
    join_request_free(a);
}

static void on_probe_done(void *ctx, uint64_t disk, const char *cause)
{
    struct join_request *a = ctx;
    const struct wire_join *w = &a->join;
    char text[RING_ADDRESS_BYTES + 200];
    if (disk && disk == w->disk) {
        address_clear_suspect(a->node, w->disk);
        return ring_send_join(a->node, w, on_join_result, a);
    }
    snprintf(text, sizeof text,
             "its address %.*s does not lead to it (%s); stop it if it has another host's "
             "configuration; otherwise correct its --announce, DNS or the firewall",
             (int)w->peer.size, (const char *)w->peer.data,
             disk ? "another node is still running there" : cause);
    address_note_suspect(a->node, w->disk, "rejected the join of a process at %s, because %s",
                         a->conn->peer, text);
    refusal_put(io_conn_out(a->conn), disk ? REFUSAL_ADDRESS_IN_USE : REFUSAL_UNREACHED, text);
    join_request_free(a);
}

static void requests_tick(struct node *n)
{
    struct list *all = &n->cluster.join_requests;
    for (struct list *l = all->next, *next; l != all; l = next) {
        next = l->next;
        peer_probe_tick(&LIST_OF(l, struct join_request, link)->probe);
    }
}

/* Returns true if a running member has the disk of the request, but another address. */
static bool copies_member(struct node *n, const struct wire_join *w)
{
    NODE_FOR_EACH (n, id) {
        const struct ring_node *row = node_row(n, id);
        if (row->disk == w->disk && !bytes_equal(w->peer, bytes_str(row->peer)) &&
            node_is_member(n, id) && node_is_reachable(n, id))
            return true;
    }
    return false;
}

static bool has_request(const struct node *n, const struct io_conn *c)
{
    LIST_FOR_EACH (struct join_request, a, &n->cluster.join_requests, link)
        if (a->conn == c) return true;
    return false;
}

static void join_request_start(struct node *n, struct io_conn *c, struct bytes payload,
                               const char *local_address)
{
    char address[RING_ADDRESS_BYTES];
    struct join_request *a = mem_alloc(sizeof *a);
    *a = (struct join_request){
        .node = n, .conn = c, .payload = buf_copy(payload), .probe = {n, on_probe_done, a}};
    (void)wire_get_join(buf_bytes(&a->payload), &a->join);
    list_push(&n->cluster.join_requests, &a->link);
    snprintf(address, sizeof address, "%.*s", (int)a->join.peer.size,
             (const char *)a->join.peer.data);
    peer_probe_start(&a->probe, local_address ? local_address : address);
}

void join_on_request(struct node *n, struct io_conn *c, struct bytes payload)
{
    struct wire_join w;
    if (!wire_get_join(payload, &w) || !n->lifecycle.active || !n->cluster.map.known) {
        refusal_put(io_conn_out(c), REFUSAL_OTHER,
                    "TRYAGAIN the contacted node is not a member of a cluster yet");
        return;
    }
    if (w.cluster_version < node_cluster_version_needed(n)) {
        refusal_put(io_conn_out(c), REFUSAL_INVALID, TEXT_VERSION_TOO_OLD);
        return;
    }
    /* The lanes of a host may be unable to reach each other at their announced addresses. */
    const struct node_lanes *own = &n->config.lanes;
    const char *local_address = w.lane.host == own->self.host ? own->peer[w.lane.index] : NULL;
    if (address_may_be_copy(n) && !local_address)
        refusal_put(io_conn_out(c), REFUSAL_OTHER,
                    "the contacted node may be a copy; run `synod doctor` there");
    else if (copies_member(n, &w))
        refusal_put(io_conn_out(c), REFUSAL_ADDRESS_IN_USE,
                    "a running node has the same data directory id; start this node with an empty "
                    "directory instead of a copy");
    else if (!has_request(n, c))
        join_request_start(n, c, payload, local_address);
}

void join_conn_lost(struct node *n, struct io_conn *c)
{
    LIST_FOR_EACH (struct join_request, a, &n->cluster.join_requests, link) {
        if (a->conn != c) continue;
        a->conn = NULL;
        if (a->probe.conn) join_request_free(a);
        return;
    }
}

void join_free_requests(struct node *n)
{
    while (!list_empty(&n->cluster.join_requests))
        join_request_free(LIST_OF(n->cluster.join_requests.next, struct join_request, link));
}
