/* Writes and checks the HELLO, which is the first frame of a connection between nodes. A node whose
 * data directory id differs from the recorded one is rejected, and stops. */
#include "node/cluster/transport.h"
#include "node/cluster/address.h"
#include "node/cluster/agreed_options.h"

#include <stdio.h>

/* Returns the data directory id that is recorded for node `id`, or 0 if there is none yet. */
static uint64_t disk_of(const struct node *n, uint16_t id)
{
    bool mapped = node_row(n, id)->disk;
    if (mapped) return node_row(n, id)->disk;
    return id <= n->identity.node_count ? n->identity.disks[id] : 0;
}

void peers_send_hello(struct node *n, struct io_conn *c, uint16_t to)
{
    struct incarnation_history lives = n->identity.history;
    if (n->identity.rolled_back) lives = (struct incarnation_history){0};
    wire_put_hello(io_conn_out(c),
                   &(struct wire_hello){
                       .cluster = n->identity.cluster,
                       .node = n->identity.node,
                       .disk = n->identity.disk,
                       .history = lives,
                       .wal_end = n->wal_status.end_at_open,
                       .cluster_version = node_cluster_version_max(n),
                       .protocol = WIRE_PROTOCOL,
                       .options = agreed_options_own(n),
                       .groups = n->identity.groups,
                       .sentinel_port = {n->config.sentinel_port[0], n->config.sentinel_port[1]},
                       .incarnation = n->identity.incarnation,
                       .has_gone_on = rollback_has_gone_on(n, to),
                       .receiver_disk = disk_of(n, to),
                       .colocation = bytes_str(n->identity.colocation.text),
                       .peer = bytes_str(n->advertised.peer),
                       .client = bytes_str(n->advertised.client),
                       .http = bytes_str(n->advertised.http),
                       .zone = bytes_str(n->advertised.zone)});
}

/* Only the promises of the disk with which a node first connected are valid. */
static bool disk_is_known(const struct node *n, const struct wire_hello *h)
{
    uint64_t known = disk_of(n, h->node);
    return known == h->disk || !known;
}

/* Returns true, with the rejection in `why`, if the peer's disk was retired: its node was removed,
 * or was replaced by another disk that joined at its address. A replaced disk has kept its
 * promises, so it may take that address back, as after one boot without its volume. */
static bool is_removed(struct node *n, const struct wire_hello *h, struct refusal *why)
{
    const struct ring_node *row = node_row(n, h->node);
    uint16_t replacement = node_replacement(n, h->node);
    bool may_return = replacement && !node_is_reachable(n, replacement) &&
                      bytes_equal(h->peer, bytes_str(row->peer));
    bool retired =
        row->disk == h->disk && (row->state == RING_NODE_REMOVED || (replacement && !may_return));
    if (!retired && !node_successor(n, h->node)) return false;
    why->code = replacement ? REFUSAL_REPLACED : REFUSAL_REMOVED;
    if (replacement)
        snprintf(why->text, sizeof why->text,
                 "node %u was replaced by node %u, which joined at its address with another data "
                 "directory; keep this one until the state is ok; to use it, stop node %u and "
                 "start it at that address",
                 h->node, replacement, replacement);
    else
        snprintf(why->text, sizeof why->text,
                 "node %u was removed from the cluster; its data directory is no longer needed",
                 h->node);
    return true;
}

/* The removed node may not know of its removal and may still hold replicas. It trusts a map from a
 * peer that it knows, so HELLO and the map precede the rejection. It would close the connection
 * after a HELLO from another node than it expects, and learn nothing from a map that lacks its row.
 */
static void send_removed(struct node *n, struct io_conn *c, const struct wire_hello *h,
                         const struct refusal *why)
{
    struct buf *out = io_conn_out(c);
    if (h->receiver_disk == n->identity.disk && !node_successor(n, h->node)) {
        peers_send_hello(n, c, h->node);
        size_t begun = wire_begin(out, WIRE_RING);
        ring_put_rows(n, 0, out);
        wire_end(out, begun);
    }
    refusal_put(out, why->code, why->text);
}

/* Creates a peer for a node that the local map lacks. That node joined while this one was offline,
 * and may be the only live node that can supply the current map. The address in its HELLO is
 * trusted that far. The map's rows then give the node's address or show that it was removed.
 *
 * If an earlier node has the position, that node was removed. Only a node that knows this node's
 * disk is believed in that, because a former cluster at these addresses had the same cluster id. */
static struct peer *add_unmapped_peer(struct node *n, const struct wire_hello *h)
{
    uint16_t position = node_position(h->node);
    if (node_row(n, h->node)->id || position == node_position(n->identity.node)) return NULL;
    if (h->node > NODE_POSITIONS && h->receiver_disk != n->identity.disk) return NULL;
    if (n->nodes.peer[position]) peer_free(n->nodes.peer[position]);
    struct peer *p = peer_new(n, h->node);
    n->cluster.lone_host.has_met_stranger = true;
    copy_text(p->address, sizeof p->address, h->peer);
    return p;
}

/* The id may have been removed from the cluster since its disk was lost; then it has no peer. */
static void reject_new_disk(struct node *n, struct io_conn *c, uint16_t id)
{
    char text[320 + RING_ADDRESS_BYTES];
    snprintf(text, sizeof text,
             "node %u lost its disk: the cluster has another data directory on record for it. "
             "Mount that directory (never an older copy of it), or start with --seeds %s "
             "--bootstrap no to rebuild it as a new node",
             id, n->advertised.peer);
    refusal_put(io_conn_out(c), REFUSAL_OTHER, text);
    if (node_peer(n, id))
        peer_warn(node_peer(n, id),
                  "connection rejected because that node has a new data directory under its old "
                  "id; restart it with --seeds to rebuild it as a new node",
                  c->peer);
}

static void reject_other_cluster(struct node *n, struct io_conn *c, const struct wire_hello *h)
{
    char text[320];
    snprintf(text, sizeof text,
             "connection rejected: this is cluster %016llx, but the connecting node belongs to "
             "cluster %016llx; start all nodes with the same --seeds and, after "
             "`synod restore`, from the same restore point and with the same options",
             (unsigned long long)n->identity.cluster, (unsigned long long)h->cluster);
    refusal_put(io_conn_out(c), REFUSAL_OTHER, text);
    if (handshake_may_warn(n))
        node_log(n, LOG_LEVEL_WARN,
                 "rejected the peer connection from %s: it belongs to another cluster (%016llx; "
                 "this is %016llx); check its --seeds and data directory%s",
                 c->peer, (unsigned long long)h->cluster, (unsigned long long)n->identity.cluster,
                 n->identity.restored
                     ? ", and that `synod restore` printed the same fingerprint on both nodes"
                     : "");
}

/* Returns true, with the reason in `text`, if the two nodes cannot work together. */
static bool protocol_differs(const struct node *n, const struct wire_hello *h, char *text,
                             size_t size)
{
    if (h->protocol == WIRE_PROTOCOL) return false;
    snprintf(text, size,
             "node %u uses peer protocol %u, and node %u uses %u, so their releases cannot run "
             "together; stop all nodes, install the same release on each, and start them again",
             h->node, h->protocol, n->identity.node, WIRE_PROTOCOL);
    return true;
}

static void record_hello(const struct node *n, struct peer *p, const struct wire_hello *h)
{
    p->incarnation = h->incarnation;
    p->cluster_version = h->cluster_version;
    buf_clear(&p->options);
    buf_append_bytes(&p->options, h->options);
    if (h->peer.size) copy_text(p->address, sizeof p->address, h->peer);
    if (h->history.id[0] == p->claims.run) p->claims.address[0] = 0;
    /* A replaced node is dialled only at a claimed address, and a claim lasts for one dial. */
    if (node_replacement(n, p->id)) copy_text(p->claims.address, sizeof p->claims.address, h->peer);
    copy_text(p->client, sizeof p->client, h->client);
    memcpy(p->sentinel_port, h->sentinel_port, sizeof p->sentinel_port);
    copy_text(p->http, sizeof p->http, h->http);
    copy_text(p->zone, sizeof p->zone, h->zone);
}

struct peer *peer_hello_check(struct node *n, struct io_conn *c, const struct wire_hello *h)
{
    char text[256];
    /* this node has not finished joining, although the peer already knows it */
    if (!n->identity.node) {
        seeds_on_contact(n, h->peer);
        return NULL;
    }
    if (h->cluster != n->identity.cluster) {
        reject_other_cluster(n, c, h);
        return NULL;
    }
    if (address_must_wait(n)) {
        refusal_put(io_conn_out(c), REFUSAL_OTHER, address_problem(n));
        return NULL;
    }
    if (h->node == n->identity.node) {
        refusal_put(io_conn_out(c), REFUSAL_OTHER,
                    "the node at this address has the same id as the connecting node, so it is "
                    "the same node or a copy of it; this is expected if the connecting node has "
                    "taken over the address");
        return NULL;
    }
    if (h->node == 0 || h->node > NODE_ID_MAX) {
        refusal_put(io_conn_out(c), REFUSAL_OTHER,
                    "connection rejected: the connecting node's id is outside the valid range");
        return NULL;
    }
    struct peer *p = node_peer(n, h->node);
    struct refusal removal;
    if (is_removed(n, h, &removal)) {
        send_removed(n, c, h, &removal);
        return NULL;
    }
    if (!p && !c->user) p = add_unmapped_peer(n, h);
    if (!disk_is_known(n, h)) {
        reject_new_disk(n, c, h->node);
        return NULL;
    }
    if (!p) return NULL; /* the node was removed, or is not the one that this node connected to */
    if (protocol_differs(n, h, text, sizeof text)) {
        refusal_put(io_conn_out(c), REFUSAL_OTHER, text);
        peer_warn(p, text, c->peer);
        return NULL;
    }
    if (h->cluster_version < node_cluster_version_needed(n)) {
        refusal_put(io_conn_out(c), REFUSAL_OTHER, TEXT_VERSION_TOO_OLD);
        peer_warn(p,
                  "connection rejected because that node does not support the current cluster "
                  "version; upgrade it and start it without --hold-cluster-version",
                  c->peer);
        return NULL;
    }
    return colocation_accepts_peer(n, c, h) ? p : NULL;
}

bool peer_hello_needs_dial(struct node *n, struct peer *p, const struct wire_hello *h)
{
    if (rollback_may_check(n, p, h)) return false;
    copy_text(p->claims.address, sizeof p->claims.address, h->peer);
    if (p->claims.run == h->history.id[0]) return true;
    p->claims.run = h->history.id[0];
    /* Copies that take turns must not keep postponing the end of a dial (peer_close_if_overdue). */
    if (!p->out || p->claims.since + PEER_CONNECT_NS <= p->dial_at) p->claims.since = n->now;
    if (!p->out) p->dial_at = n->transport.visit_at = 0;
    return true;
}

bool peer_hello_admit(struct node *n, struct io_conn *c, struct peer *p, const struct wire_hello *h)
{
    address_clear_suspect(n, h->history.id[0]);
    if (rollback_detect(n, p, h)) {
        rollback_reject_peer(n, c, p, h);
        return false;
    }
    if (h->has_gone_on) p->wal_synced = 0; /* that was the end of a log that the peer has lost */
    rollback_record_peer(n, p, h, disk_of(n, p->id));
    record_hello(n, p, h);
    return true;
}
