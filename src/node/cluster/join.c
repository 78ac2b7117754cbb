/* Joining an existing cluster. The new node connects to any member and sends its addresses and its
 * data directory id. The member requests a node id from group 0, which stores the cluster map, and
 * replies with the node id, the cluster id and the map. The data directory id identifies the new
 * node, so a repeated request gets the same node id. */
#include "node/cluster/cluster.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/peer_tls.h"
#include "node/cluster/restored.h"
#include "base/array.h"
#include "base/mem.h"

#include <stdio.h>

#define JOIN_RETRY           (500 * MS)
#define JOIN_TIMEOUT         (15000 * MS)
#define JOIN_REPLY_BYTES_MAX (64u << 20)
/* The cluster needs some seconds to notice that the old node at this address died. */
#define JOIN_INUSE_RETRY_FOR (20000 * MS)

/* ---- the joining node ---- */

struct joining {
    struct node *node;
    struct io_conn *conn;
    struct peer_auth auth;
    /* current position in the list of --join addresses; NULL before the first attempt */
    const char *at;
    char address[RING_ADDRESS_BYTES]; /* the member that is being contacted */
    uint64_t dial_at, give_up_at, logged_at, began_at;
};

static const char *join_list(const struct node *n)
{
    if (n->config.seeds.list) return seeds_join_address(n);
    return n->config.join ? n->config.join : n->identity.join;
}

/* Advances to the next --join address, in round-robin order. */
static void next_address(struct joining *j)
{
    const char *comma = j->at ? strchr(j->at, ',') : NULL;
    j->at = comma ? comma + 1 : join_list(j->node);
    snprintf(j->address, sizeof j->address, "%.*s", (int)strcspn(j->at, ","), j->at);
}

static void retry_later(struct joining *j, const char *why)
{
    struct node *n = j->node;
    j->conn = NULL;
    j->dial_at = n->now + JOIN_RETRY;
    if (j->logged_at && n->now < j->logged_at + 5000 * MS) return;
    j->logged_at = n->now;
    node_log(n, LOG_LEVEL_WARN, "joining through %s: %s; retrying", j->address, why);
}

static bool is_permanent_error(const struct joining *j, enum refusal_code code)
{
    /* With --seeds, the node waits for as long as the old node at its address answers. */
    bool early = j->node->config.seeds.list || j->node->now < j->began_at + JOIN_INUSE_RETRY_FOR;
    if (code == REFUSAL_ADDRESS_IN_USE) return !early;
    return code == REFUSAL_INVALID || code == REFUSAL_CLUSTER_FULL;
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
    if (error) return strerror(-error);
    n->identity = id;
    node_log(n, LOG_LEVEL_INFO, "joined cluster %016llx as node %u", (unsigned long long)w.cluster,
             w.node);
    node_on_id_assigned(n);
    node_start_participating(n);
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
    if (why->code == REFUSAL_REMOVED && n->config.seeds.list)
        seeds_on_removal(n);
    else if (why->code == REFUSAL_REMOVED)
        node_exit_removed(n, "the cluster does not let this node join: %s", text);
    else if (is_permanent_error(j, why->code))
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
    if (n->config.seeds.list) {
        if (!seeds_start(n, error, error_size)) return false;
    } else if (!join_list(n)[0]) {
        snprintf(error, error_size,
                 n->identity.node
                     ? "this node's copy of the cluster map is missing or damaged; start it with "
                       "--seeds HOST:PORT, the peer address of any other node"
                     : "this data directory has not finished joining a cluster; start the node "
                       "with --seeds HOST:PORT, the peer address of any member");
        return false;
    }
    n->cluster.joining = mem_zalloc(sizeof *n->cluster.joining);
    n->cluster.joining->node = n;
    n->cluster.joining->began_at = n->now;
    return true;
}

void join_free(struct node *n)
{
    if (n->cluster.joining && n->cluster.joining->conn)
        io_conn_close(n->cluster.joining->conn, false);
    mem_free(n->cluster.joining);
    n->cluster.joining = NULL;
}

void join_tick(struct node *n)
{
    struct joining *j = n->cluster.joining;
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
    if (j->conn || !join_list(n)[0] || !node_due(n, j->dial_at)) return;
    next_address(j);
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
};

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
    list_remove(&a->link);
    mem_free(a);
}

void join_on_request(struct node *n, struct io_conn *c, struct bytes payload)
{
    struct wire_join w;
    if (!wire_get_join(payload, &w) || !n->lifecycle.active || !n->cluster.map.known) {
        refusal_put(io_conn_out(c), REFUSAL_OTHER,
                    "TRYAGAIN the contacted node is not a member of a cluster yet");
        return;
    }
    if (w.cluster_version < node_cluster_version(n)) {
        refusal_put(io_conn_out(c), REFUSAL_INVALID, TEXT_VERSION_TOO_OLD);
        return;
    }
    struct join_request *a = mem_zalloc(sizeof *a);
    a->node = n;
    a->conn = c;
    list_push(&n->cluster.join_requests, &a->link);
    ring_send_join(n, &w, on_join_result, a);
}

void join_conn_lost(struct node *n, struct io_conn *c)
{
    LIST_FOR_EACH (struct join_request, a, &n->cluster.join_requests, link)
        if (a->conn == c) a->conn = NULL;
}

void join_free_requests(struct node *n)
{
    struct list *l;
    while ((l = list_pop(&n->cluster.join_requests)))
        mem_free(LIST_OF(l, struct join_request, link));
}

/* ---- rejoining after a disk rollback ---- */

uint64_t node_rolled_back_disk_id(struct io *io)
{
    struct identity id;
    bool found = identity_load(io, &id) == IDENTITY_FOUND;
    return found && id.rolled_back && id.join[0] ? id.disk : 0;
}

int node_reset_for_rejoin(struct io *io)
{
    struct identity old, id = {.disk = io_random(io) | 1};
    if (identity_load(io, &old) != IDENTITY_FOUND) return -2 /* ENOENT */;
    id.sequence = old.sequence;
    id.witness = old.witness;
    id.restored = old.restored;
    memcpy(id.join, old.join, sizeof id.join);
    return identity_save(io, &id);
}
