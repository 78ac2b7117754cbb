/* Connections between nodes. Each node opens one connection to every other node and sends its
 * messages on it. It receives the other nodes' messages on the connections that they opened. After
 * authentication, the first frame in each direction is a HELLO. A node whose data directory id
 * differs from the recorded one is rejected. A node believes only a process that it has
 * reached by dialling (handshake.c). */
#include "node/cluster/cluster.h"
#include "node/groups/repair.h"
#include "node/cluster/address.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/peer_tls.h"
#include "node/cluster/relay.h"
#include "node/cluster/sickness.h"
#include "node/coordinator/coordinator.h"
#include "node/core/event_log.h"
#include "node/core/feature.h"
#include "node/core/pace.h"
#include "node/core/rtt.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/replica/attachments.h"
#include "node/replica/disk_space.h"
#include "node/router/in_doubt.h"
#include "node/router/leader_receipts.h"

#include <stdio.h>

#define HELLO_MAX        4096 /* maximum bytes buffered for a connection before its HELLO */
#define BACKOFF_FIRST    (20 * MS)
#define BACKOFF_MAX      (500 * MS)
#define RELAY_TRIES      3 /* refused dials through a relay before the next direct dial */
#define PEER_TIMEOUT     (1600 * MS)
#define MANY_PEERS_TICK  (5 * TICK) /* replaces TICK for visits of all peers if there are many */
#define STATE_FULL_EVERY 8

/* Returns the data directory id that is recorded for node `id`, or 0 if there is none yet. */
static uint64_t disk_of(const struct node *n, uint16_t id)
{
    bool mapped = node_row(n, id)->disk;
    if (mapped) return node_row(n, id)->disk;
    return id <= n->identity.node_count ? n->identity.disks[id] : 0;
}

static bool on_clock(struct node *n, struct bytes payload)
{
    struct reader r = reader_of(payload);
    uint64_t commit_ts = reader_u64(&r);
    if (r.bad || commit_ts > INT64_MAX) return false;
    commit_clock_observe(&n->commit_clock, commit_ts, n->now);
    return true;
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
                       .receiver_disk = disk_of(n, to),
                       .colocation = bytes_str(n->identity.colocation.text),
                       .peer = bytes_str(n->advertised.peer),
                       .client = bytes_str(n->advertised.client),
                       .http = bytes_str(n->advertised.http),
                       .zone = bytes_str(n->advertised.zone)});
}

/* ---- HELLO ---- */

static void copy_text(char *to, size_t size, struct bytes from)
{
    size_t count = from.size < size - 1 ? from.size : size - 1;
    if (count) memcpy(to, from.data, count);
    to[count] = 0;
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
                 "directory; the old data directory is no longer needed",
                 h->node, replacement);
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

static struct peer *peer_alloc(struct node *n, uint16_t id);
static struct peer *peer_new(struct node *n, uint16_t id);
static void peer_free(struct peer *p);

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

/* Validates a HELLO and returns the peer that it names. Returns NULL if the connection must be
 * closed; any rejection has been written to it. */
static struct peer *peer_hello_check(struct node *n, struct io_conn *c, const struct wire_hello *h)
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

/* Returns true if the HELLO may come from a copy of the peer, and then makes this node dial the
 * address in it. */
static bool peer_hello_needs_dial(struct node *n, struct peer *p, const struct wire_hello *h)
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

/* Records the sender of a HELLO as the peer. Returns false, and writes the rejection to the
 * connection, if its disk was rolled back. */
static bool peer_hello_admit(struct node *n, struct io_conn *c, struct peer *p,
                             const struct wire_hello *h)
{
    address_clear_suspect(n, h->history.id[0]);
    if (rollback_detect(n, p, h)) {
        rollback_reject_peer(n, c, p, h);
        return false;
    }
    rollback_record_peer(n, p, h, disk_of(n, p->id));
    record_hello(n, p, h);
    return true;
}

/* ---- incoming frames, on either connection ---- */

static void on_state(struct node *n, struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    struct wire_state s;
    uint8_t wal_space = p->report.wal_space;
    wire_get_report(&r, &p->report);
    if (p->report.wal_space != wal_space) disk_space_peer_changed(n);
    p->report_at = n->now;
    leader_receipts_trim(p, p->report.settled_attempt);
    p->health.stopped |= p->report.stopping;
    if (p->report.complete) p->full_state_at = n->now;
    if (p->report.echo > p->state_valid_at && p->report.echo <= n->now)
        p->state_valid_at = p->report.echo;
    ring_on_peer_epoch(p, p->report.epoch);
    if (p->report.complete) availability_forget(p);
    while (reader_remaining(&r) && wire_get_state(&r, &s)) {
        availability_record(p, s.group, s.leads);
        if (s.claim.slot_hi) groups_note_slot_claim(n, s.group, s.claim);
        struct group *g = group_find(n, s.group);
        if (!g) continue;
        if (s.leads) load_report_on_state(n, p->id, &s);
        if (s.leads) group_note_ballot(g, s.ballot, s.applied);
        if (s.leads) group_note_leader_claim(g, p->id);
        if (g->px) group_peer_state(g, p->id, &s);
    }
}

static void on_paxos(struct node *n, struct peer *p, struct bytes payload, struct shared_buf *whole)
{
    struct bytes message;
    uint32_t group;
    if (!wire_get_paxos(payload, &group, &message)) {
        n->stats.bad_frames++;
        return;
    }
    struct group *g = group_find(n, group); /* NULL: too new or too old for this node */
    if (g && n->lifecycle.active) group_message(g, message, whole, p->id);
}

/* A rejection stops only a node that was rolled back or removed. A removal refers
 * to this node's own data directory id, so it cannot come from another cluster that now has the
 * peer's address. A node that was removed while offline may still hold replicas, but those were
 * rebuilt elsewhere first. With --seeds, a removed node waits or rejoins instead (seeds.c). */
static void peer_on_refuse(struct node *n, struct peer *p, struct bytes payload)
{
    struct refusal r = refusal_get(payload);
    if (r.code == REFUSAL_UNREACHED) {
        if (!p->in) address_on_unreached(n, p->id); /* otherwise the rejection is outdated */
    } else if ((r.code == REFUSAL_REMOVED || r.code == REFUSAL_REPLACED) &&
               seeds_outlast_removal(n)) {
        peer_warn(p, r.text, p->address);
        if (r.code == REFUSAL_REMOVED) seeds_on_removal(n);
    } else if (r.code == REFUSAL_REMOVED)
        node_exit_removed(n, "%s", r.text);
    else if (r.code == REFUSAL_REPLACED)
        node_fatal(n, "%s", r.text);
    else if (!rollback_on_rejected(n, p, &r))
        peer_warn(p, r.text, p->address);
}

static bool on_packed_command(struct peer *p, struct wire_command *command)
{
    SCOPED_BUF storage = {0};
    if (!code_table_unpack(&p->in_code, &command->args, &storage)) return false;
    request_from_peer(p, p->in, command, NULL);
    return true;
}

static bool on_commands(struct node *n, struct peer *p, struct io_conn *c, struct bytes payload,
                        struct shared_buf *whole)
{
    struct reader r = reader_of(payload);
    struct wire_command command;
    peer_need_heartbeats(p); /* its commands may take locks, which its failure must release */
    if (c == p->in) peer_offer_code_table(p);
    while (reader_remaining(&r) && c == p->in && !n->lifecycle.dead) {
        if (!wire_get_command(&r, &command, &n->scratch)) return false;
        if (!command.args.count)
            credit_received(p, &command);
        else if (command.client == WIRE_CLIENT_RELAYED)
            n->hooks.cluster->relayed_read(p, &command);
        else if (!code_table_is_packed(&command.args))
            request_from_peer(p, c, &command, whole);
        else if (!on_packed_command(p, &command))
            return false;
    }
    return c == p->in;
}

static bool on_replies(struct peer *p, struct io_conn *c, struct bytes payload)
{
    struct reader r = reader_of(payload);
    struct wire_reply reply;
    while (reader_remaining(&r) && c == p->out) {
        if (!wire_get_reply(&r, &reply)) return false;
        request_on_reply(p, &reply);
    }
    return c == p->out;
}

/* Returns false if the frame is malformed, or if no feature has its type. */
static bool on_feature_frame(struct peer *p, uint8_t type, struct bytes payload)
{
    FEATURE_FOR_EACH (p->node, f)
        if (f->on_frame && f->frame == type) return f->on_frame(p, payload);
    return false;
}

static void on_heartbeat_reply(struct node *n, struct peer *p, struct bytes payload)
{
    struct lease_reply lease_reply;
    if (!n->lifecycle.active || !wire_get_heartbeat_reply(payload, &lease_reply)) return;
    lease_on_reply(&n->leases, p->id, &lease_reply, io_now(n->io));
    pace_on_echo(p, lease_reply.t_send);
    if (!p->relay) sickness_on_echo(p, lease_reply.t_send);
}

static bool on_repair(struct peer *p, struct bytes payload)
{
    struct diff_message m;
    return diff_message_decode(payload, &m) &&
           repair_on_message(p->node, p->id, group_find(p->node, m.group), &m);
}

/* Dispatches one frame. `whole` is the shared buffer that contains the payload if a reference to it
 * may be kept, otherwise NULL. Returns false if the connection must be closed. */
static bool peer_on_frame(struct node *n, struct peer *p, struct io_conn *c, uint8_t type,
                          struct bytes payload, struct shared_buf *whole)
{
    switch (type) {
    case WIRE_HEARTBEAT:
        if (n->lifecycle.active && node_is_silent(n, p->id))
            ring_on_peer_return(p);
        else
            ring_catch_up_with(p);
        heartbeat_on_frame(p, payload);
        return true;
    case WIRE_HEARTBEAT_REPLY: on_heartbeat_reply(n, p, payload); return true;
    case WIRE_STATE: on_state(n, p, payload); return true;
    case WIRE_PAXOS: on_paxos(n, p, payload, whole); return true;
    case WIRE_ATTACHMENT:
        if (!attachments_on_frame(n, payload, whole)) break;
        return true;
    case WIRE_RING_REQUEST: ring_on_request(p, payload); return true;
    case WIRE_RING: ring_on_rows(p, payload); return true;
    case WIRE_CREATE: replica_on_create(p, payload); return true;
    case WIRE_SNAP_BEGIN: transfer_on_begin(p, payload); return true;
    case WIRE_SNAP_CHUNK: transfer_on_chunk(p, payload); return true;
    case WIRE_SNAP_ACK: transfer_on_ack(p, payload); return true;
    case WIRE_REPAIR:
        if (!on_repair(p, payload)) break;
        return true;
    case WIRE_PUBSUB:
        if (!n->hooks.cluster->pubsub_frame(p, payload)) break;
        return true;
    case WIRE_CLIENTS:
        if (!n->hooks.cluster->clients_frame(p, payload)) break;
        return true;
    case WIRE_LOAD:
        if (!load_report_on_frame(p, payload)) break;
        return true;
    case WIRE_TXN:
        if (!txn_recover_on_frame(p, payload)) break;
        return true;
    case WIRE_CLOCK:
        if (!on_clock(n, payload)) break;
        return true;
    case WIRE_TIME:
        if (c != p->in || !clock_sync_on_request(p, payload)) break;
        return true;
    case WIRE_TIME_REPLY:
        if (c != p->out || !clock_sync_on_reply(p, payload)) break;
        return true;
    case WIRE_COMMAND:
        if (!on_commands(n, p, c, payload, whole)) break;
        return true;
    case WIRE_CODE:
        if (c != p->in || !code_table_receive(&p->in_code, payload)) break;
        return true;
    case WIRE_CODE_LIMIT:
        if (c != p->out || !peer_accept_code_table(p, payload)) break;
        return true;
    case WIRE_REPLY:
        if (!on_replies(p, c, payload)) break;
        return true;
    case WIRE_RECEIPTS:
        if (!in_doubt_on_frame(p, c, payload)) break;
        return true;
    case WIRE_REFUSE: peer_on_refuse(n, p, payload); return false;
    default:
        if (on_feature_frame(p, type, payload)) return true;
    }
    n->stats.bad_frames++;
    return false;
}

static struct peer *in_hello(struct node *n, struct io_conn *c, const struct wire_hello *h);
static struct peer *out_hello(struct node *n, struct io_conn *c, const struct wire_hello *h);

/* Extracts the next frame, as chunker_receive does. A connection that has not sent HELLO may not
 * send chunked frames. */
static size_t next_frame(struct peer *p, struct io_conn *c, struct bytes in, struct bytes *frame,
                         struct shared_buf **whole)
{
    if (p) return chunker_receive(c == p->in ? &p->in_chunker : &p->out_chunker, in, frame, whole);
    size_t size = wire_frame_size(in);
    *whole = NULL;
    *frame = bytes_of(in.data, size == SIZE_MAX ? 0 : size);
    return size;
}

static void warn_of_plaintext(struct node *n, const struct io_conn *c)
{
    if (!handshake_may_warn(n)) return;
    node_log(n, LOG_LEVEL_WARN,
             "rejected the peer connection with %s: it uses a plaintext handshake, and this "
             "node requires TLS with the cluster secret; find out which process has that address",
             c->peer);
}

static void out_send_hello(struct peer *p)
{
    if (p->relay) relay_put_request(p->out, p->id);
    peers_send_hello(p->node, p->out, p->id);
}

/* Handles a frame on a connection that has not identified its node yet. A valid HELLO sets *peer.
 * Returns false if the connection must be closed. */
static bool on_handshake_frame(struct node *n, struct io_conn *c, uint8_t type,
                               struct bytes payload, struct peer **peer)
{
    struct peer *dialled = c->user;
    struct peer_auth *auth = dialled ? &dialled->auth : handshake_auth_of(n, c);
    struct wire_hello h;
    /* A node without a secret starts with another frame, and is rejected for that reason below. */
    bool claims_secret = type == WIRE_AUTH || auth->state == PEER_AUTH_DONE;
    if (claims_secret && peer_tls_forbids(n, c)) {
        warn_of_plaintext(n, c);
    } else if (type == WIRE_AUTH && !dialled && peer_tls_protects(n, c)) {
        return handshake_on_receiver(n, c, payload);
    } else if (auth->state != PEER_AUTH_DONE || type == WIRE_AUTH) {
        peer_auth_step(auth, type, payload, io_conn_out(c));
        if (auth->state == PEER_AUTH_DONE && dialled) out_send_hello(dialled);
        if (auth->state != PEER_AUTH_FAILED) return true;
        dialled ? peer_warn(dialled, TEXT_SECRET_MISMATCH, dialled->address)
                : handshake_reject(n, c);
    } else if (type == WIRE_HELLO && wire_get_hello(payload, &h)) {
        *peer = (dialled ? out_hello : in_hello)(n, c, &h);
        if (!*peer && handshake_is_held(n, c)) return true;
    } else if (type == WIRE_JOIN && !dialled) {
        join_on_request(n, c, payload);
        return true;
    } else if (type == WIRE_RELAY && !dialled) {
        if (handshake_is_misdirected(n, c) || !relay_on_request(n, c, payload)) return false;
        handshake_remove(n, c);
        return true;
    } else if (type == WIRE_PROBE && !dialled) {
        address_on_probe(n, wire_probe_run(payload));
        seeds_on_probe(n, c, payload);
    } else if (type == WIRE_REFUSE && dialled) {
        peer_on_refuse(n, dialled, payload);
    }
    return *peer != NULL;
}

/* Processes the complete frames in `in`. Returns the number of bytes consumed, or SIZE_MAX if the
 * connection must be closed. */
static size_t take_frames(struct node *n, struct io_conn *c, struct bytes in, struct peer **peer)
{
    size_t done = 0;
    while (done < in.size && !n->lifecycle.dead && !relay_owns(c)) {
        struct bytes rest = bytes_of(in.data + done, in.size - done), frame, payload;
        struct shared_buf *whole;
        size_t size = next_frame(*peer, c, rest, &frame, &whole);
        uint8_t type;
        if (size == 0) break;
        if (size <= rest.size) n->stats.peer_in += size;
        if (size != SIZE_MAX && !frame.size) { /* one chunk of a large frame */
            done += size;
            continue;
        }
        io_set_activity(n->io, "processing a frame from a peer", UINT32_MAX);
        bool good = size != SIZE_MAX && wire_open(frame, &type, &payload);
        if (!good)
            n->stats.bad_frames++;
        else
            good = *peer ? peer_on_frame(n, *peer, c, type, payload, whole)
                         : on_handshake_frame(n, c, type, payload, peer);
        shared_buf_release(whole);
        if (!good) return SIZE_MAX;
        if (!*peer && handshake_is_held(n, c)) break;
        done += size;
    }
    return done;
}

/* No message is exchanged with a peer until its identity from HELLO is on this node's disk. */
static void finish_handshake(struct peer *p)
{
    struct node *n = p->node;
    if (!rollback_records_durable(n)) return;
    if (p->in_hello_pending && p->in) peers_send_hello(n, p->in, p->id);
    p->in_hello_pending = false;
    /* A peer that cannot dial this node reads nothing from it, so requests would only time out. */
    if (p->out_hello_pending && p->out && !address_is_unreached(n, p->id)) {
        p->out_hello_pending = false;
        p->out_ready = true;
        p->node->transport.visit_at = 0;
        p->up_since = p->last_received_at = p->echo_awaited_since = n->now;
        p->state_sent_at = p->watch.rejected_at = 0;
        clock_sync_request(p);
        ring_on_peer_return(p);
        node_send_state_now(n);
        p->backoff = 0;
        p->tries_relay = p->relay;
        if (p->relay)
            node_log_event(n, LOG_LEVEL_WARN, "network",
                           "node %u at %s does not answer directly, so node %u relays the "
                           "connection; check the network",
                           p->id, p->address, p->relay);
        for (uint32_t i = 0; i < n->group_count; i++) group_signal(n->group[i], WAIT_ANY_REASON);
    }
}

void peers_on_records_durable(struct node *n)
{
    NODE_FOR_EACH (n, i)
        if (!n->lifecycle.dead && node_peer(n, i) &&
            (node_peer(n, i)->in_hello_pending || node_peer(n, i)->out_hello_pending))
            finish_handshake(node_peer(n, i));
    handshake_review_held(n);
}

/* ---- incoming connections ---- */

/* Replies to requests from this connection must not be sent on a later one, where the same request
 * ids may denote other commands. */
static void in_lost(struct peer *p)
{
    request_conn_lost(p->node, p->in);
    leader_receipts_trim(p, UINT64_MAX);
    p->node->hooks.cluster->peer_lost(p);
    availability_forget(p);
    buf_clear(&p->replies);
    buf_clear(&p->in_frames);
    p->in_clock_ms = 0;
    code_table_reset(&p->in_code);
    chunker_reset(&p->in_chunker);
}

static struct peer *in_hello(struct node *n, struct io_conn *c, const struct wire_hello *h)
{
    struct peer *p = peer_hello_check(n, c, h);
    if (!p) return NULL;
    bool needs_dial = peer_hello_needs_dial(n, p, h);
    if (!needs_dial && !peer_hello_admit(n, c, p, h)) return NULL;
    /* The address has changed hands, or a third party forwards the connection. The two nodes
     * exchange their addresses, but the peer's working connection must not be replaced. */
    if (handshake_is_misdirected(n, c)) {
        if (rollback_records_durable(n)) peers_send_hello(n, c, p->id);
        return NULL;
    }
    if (needs_dial) {
        handshake_hold(n, c, p->id, h->history.id[0]);
        return NULL;
    }
    if (p->in && p->in != c) {
        in_lost(p);
        io_conn_set_user(p->in, NULL);
        io_conn_close(p->in, false);
    }
    if (p->state_valid_at >= p->echo_awaited_since) p->echo_awaited_since = n->now;
    p->in = c;
    p->in_since = n->now;
    p->boot = h->history.id[0];
    p->report.settled_attempt = 0;
    p->in_hello_pending = !handshake_is_answered(n, c);
    address_on_dialled(n, p->id);
    handshake_close_earlier(n, c, p->boot);
    handshake_remove(n, c);
    io_conn_set_user(c, p);
    io_conn_set_limit(c, WIRE_HEAD + WIRE_FRAME_MAX);
    finish_handshake(p);
    return p;
}

static void in_opened(void *ctx, struct io_conn *c)
{
    node_begin_event(ctx);
    io_conn_set_limit(c, HELLO_MAX);
    handshake_accept(ctx, c);
}

static void in_closed(void *ctx, struct io_conn *c, int error)
{
    struct node *n = ctx;
    struct peer *p = c->user;
    (void)error;
    node_begin_event(n);
    handshake_remove(n, c);
    join_conn_lost(n, c);
    if (!p || p->in != c) return;
    in_lost(p);
    p->in = NULL;
}

static size_t in_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct node *n = ctx;
    struct peer *p = c->user;
    node_begin_event(n);
    size_t done = take_frames(n, c, in, &p);
    if (p) p->last_received_at = n->now;
    if (done != SIZE_MAX) return done;
    if (!n->lifecycle.dead) {
        in_closed(n, c, 0);
        io_conn_close(c, true);
    }
    return in.size;
}

static void peer_close_in(struct peer *p)
{
    struct io_conn *c = p->in;
    if (!c) return;
    in_closed(p->node, c, 0);
    io_conn_set_user(c, NULL);
    io_conn_close(c, false);
}

static void in_drained(void *ctx, struct io_conn *c)
{
    struct peer *p = c->user;
    (void)ctx;
    if (p && p->in == c) chunker_flush(&p->in_chunker, c);
}

const struct io_handler peer_in_handler = {
    .opened = in_opened, .data = in_data, .drained = in_drained, .closed = in_closed};

/* ---- outgoing connections ---- */

static void peer_close_out(struct peer *p)
{
    struct node *n = p->node;
    p->out = NULL;
    p->watch.error = 0;
    p->out_ready = p->out_hello_pending = false;
    p->node->transport.visit_at = 0;
    p->map_is_fetched = false;
    buf_clear(&p->commands);
    buf_clear(&p->acks);
    buf_clear(&p->out_frames);
    p->lazy_bytes = 0;
    p->out_clock_ms = 0;
    code_table_reset(&p->out_code);
    chunker_reset(&p->out_chunker);
    p->backoff = p->backoff ? p->backoff * 2 : BACKOFF_FIRST;
    if (p->backoff > BACKOFF_MAX) p->backoff = BACKOFF_MAX;
    p->dial_at = n->now + p->backoff / 2 + io_random(n->io) % (p->backoff / 2);
    if (p->tries_relay) p->dial_at = n->now;
    request_peer_lost(p);
}

static void out_opened(void *ctx, struct io_conn *c)
{
    (void)ctx;
    io_conn_set_limit(c, WIRE_HEAD + WIRE_FRAME_MAX);
}

static struct peer *out_hello(struct node *n, struct io_conn *c, const struct wire_hello *h)
{
    struct peer *p = peer_hello_check(n, c, h), *dialled = c->user;
    if (!p) return NULL;
    if (p == dialled) p->claims.reached_run = h->history.id[0];
    bool is_peer = !peer_hello_needs_dial(n, p, h) && peer_hello_admit(n, c, p, h) && p == dialled;
    if (is_peer) {
        p->out_hello_pending = true;
        finish_handshake(p);
    }
    handshake_review_held(n);
    return is_peer ? p : NULL;
}

static size_t out_data(void *ctx, struct io_conn *c, struct bytes in)
{
    struct peer *p = ctx, *at = p->out_ready || p->out_hello_pending ? p : NULL;
    struct node *n = p->node;
    node_begin_event(n);
    size_t done = take_frames(n, c, in, &at);
    if (done != SIZE_MAX) return done;
    if (!n->lifecycle.dead) {
        io_conn_close(c, false);
        peer_close_out(p);
    }
    return in.size;
}

static void out_closed(void *ctx, struct io_conn *c, int error)
{
    struct peer *p = ctx;
    node_begin_event(p->node);
    if (error == IO_PSK_REJECTED) peer_warn(p, TEXT_SECRET_MISMATCH, c->peer);
    if (error == IO_PSK_UNSUPPORTED)
        peer_warn(p,
                  "that address does not accept TLS with the cluster secret; start the node with "
                  "this release and the same --secret-file",
                  c->peer);
    /* Another try costs a round trip, whereas the next direct dial would wait for its timeout. */
    if (p->relay && !p->out_ready) p->tries_relay = ++p->relay_failures % RELAY_TRIES;
    peer_close_out(p);
    p->watch.error = error ? -error : -1;
}

static void out_drained(void *ctx, struct io_conn *c)
{
    struct peer *p = ctx;
    chunker_flush(&p->out_chunker, c);
}

static const struct io_handler peer_out_handler = {
    .opened = out_opened, .data = out_data, .drained = out_drained, .closed = out_closed};

static void peer_dial(struct peer *p, const char *address)
{
    struct node *n = p->node;
    ASSERT(!p->out && !p->out_ready);
    p->out = peer_tls_connect(n, address, &peer_out_handler, p, &p->auth);
    if (!p->out) {
        peer_close_out(p);
        return;
    }
    io_conn_set_user(p->out, p);
    p->dial_at = n->now + PEER_CONNECT_NS;
    peer_tls_put_receiver(n, p->out, p->relay ? p->relay : p->id);
    if (p->auth.state == PEER_AUTH_DONE) out_send_hello(p);
}

static void peer_close_if_overdue(struct peer *p)
{
    bool extends = peer_is_in_handshake(p);
    uint64_t deadline = p->dial_at + (extends ? PEER_HANDSHAKE_NS : node_allowance(p->node, p->id));
    /* A peer that has connected since the dial began may have restarted, and then never answers. */
    uint64_t since = p->in && p->in_since > p->claims.since ? p->in_since : p->claims.since;
    uint64_t sooner = since + PEER_CONNECT_NS + node_allowance(p->node, p->id);
    bool is_outlived = since && since + PEER_CONNECT_NS > p->dial_at;
    if (is_outlived && sooner < deadline) deadline = sooner;
    bool lacks_relay = p->relay && !node_is_reachable(p->node, p->relay);
    if (!p->out || p->out_ready || !(lacks_relay || node_due(p->node, deadline))) return;
    io_conn_close(p->out, false);
    peer_close_out(p);
}

static bool peer_may_dial(struct peer *p)
{
    /* HELLO must carry only durable information */
    return !p->out && node_due(p->node, p->dial_at) && rollback_records_durable(p->node) &&
           !address_must_wait(p->node);
}

static bool is_known_address(const struct node *n, struct bytes address)
{
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && bytes_equal(address, bytes_str(node_peer(n, i)->address)))
            return true;
    return bytes_equal(address, bytes_str(n->advertised.peer));
}

/* Picks a random address from --seeds that neither this node nor a
 * peer is known to have. Returns false if there is none. */
static bool pick_seed_address(struct node *n, char *out, size_t size)
{
    uint32_t count = 0;
    for (const char *at = n->config.seeds.list; at && *at; at += *at == ',') {
        struct bytes address = bytes_of(at, strcspn(at, ","));
        if (!is_known_address(n, address) && address.size < size && io_random(n->io) % ++count == 0)
            copy_text(out, size, address);
        at += address.size;
    }
    return count > 0;
}

/* Returns a random peer if this node has peers but no connection to any. Otherwise returns NULL. */
static struct peer *pick_peer_if_isolated(struct node *n)
{
    struct peer *picked = NULL;
    uint32_t count = 0;
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && (node_peer(n, i)->out_ready || node_peer(n, i)->in)) return NULL;
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && io_random(n->io) % ++count == 0) picked = node_peer(n, i);
    return picked;
}

/* A node that reaches no peer may have been offline while all the others changed their addresses.
 * It therefore also dials the addresses from its command line, and exchanges ids and current
 * addresses with the node that it finds there. That takes a connection of its own, because a frozen
 * process accepts a connection and holds it for seconds. The connection ends after HELLO, because
 * its struct peer is not in the node's table. */
static void peers_discover_addresses(struct node *n)
{
    if (!n->transport.discovery) n->transport.discovery = peer_alloc(n, 0);
    struct peer *d = n->transport.discovery;
    peer_close_if_overdue(d);
    const struct peer *expected = d->out ? NULL : pick_peer_if_isolated(n);
    if (!expected || !peer_may_dial(d) || !pick_seed_address(n, d->address, sizeof d->address))
        return;
    d->id = expected->id;
    peer_dial(d, d->address);
}

/* ---- periodic work ---- */

/* The struct is zeroed first, because it is compared with memcmp. */
static void state_of(struct group *g, struct wire_state *s)
{
    memset(s, 0, sizeof *s);
    s->group = g->id;
    if (!g->px) return;
    s->replica = g->replica;
    s->chosen = group_durable_chosen(g);
    s->flushed = group_flushed(g);
    s->log_first = wal_first_readable(g->node->wal, g->id);
    transfer_describe_incoming(g, &s->transfer);
    s->leads = group_serves(g);
    s->ballot = s->leads ? g->leadership.ballot : 0;
    s->has_lease = s->leads && paxos_lease_end(g->px) > io_now(g->node->io);
    s->suspect = g->rebuild.suspect != REPLICA_HEALTHY || (!g->shard && paxos_is_voter(g->px));
    if (!g->shard) return;
    s->lacks_only_lost = repair_lacks_only_lost(g);
    s->applied = g->shard->applied;
    s->checksum_origin = g->shard->checksum.origin;
    s->checksum = g->shard->checksum.sum;
    if (!shard_checksum_at(g->shard,
                           s->applied / SHARD_CHECKPOINT_INTERVAL * SHARD_CHECKPOINT_INTERVAL,
                           &s->checkpoint_checksum))
        s->checkpoint_checksum = 0;
    s->keys = (uint64_t)g->shard->keys;
    s->load = g->load.rate;
    if (s->leads) load_report_fill_state(g, s);
    if (!s->leads || !group_is_ahead_of_map(g)) return;
    s->claim.row_epoch = g->row.epoch;
    s->claim.slot_lo = g->slot_lo;
    s->claim.slot_hi = g->slot_hi;
}

/* Returns true if the peer has received no STATE frame on this connection yet, so it needs every
 * group's row. */
static bool needs_full_state(const struct peer *p)
{
    return p->out_ready && p->state_sent_at < p->up_since;
}

/* Collects the STATE rows of the local replicas. `changed` receives the rows that differ from the
 * last report, and every row once in STATE_FULL_EVERY rounds; the function returns true in such a
 * round. `all`, if not NULL, receives every row. The row of an idle group is not recomputed. */
static bool collect_states(struct node *n, struct buf *all, struct buf *changed)
{
    bool full = n->transport.state_round++ % STATE_FULL_EVERY == 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        struct wire_state s;
        if (!g->report.due && !full && !all) continue;
        if (!g->px && !g->report.sent.replica) continue;
        s = g->report.sent;
        if (g->report.due) state_of(g, &s);
        /* the group is still active, a WAL write is pending, or a claim must be repeated */
        g->report.due = g->schedule.busy || g->retention.hint_next || s.claim.slot_hi;
        if (full || s.claim.slot_hi || memcmp(&s, &g->report.sent, sizeof s) != 0)
            wire_put_state(changed, &s);
        if (all) wire_put_state(all, &s);
        n->transport.reported_keys += s.keys - g->report.sent.keys;
        n->transport.reported_leads += (uint64_t)s.leads - g->report.sent.leads;
        g->report.sent = s;
    }
    return full;
}

static void send_states(struct node *n)
{
    struct wire_report report;
    struct buf all = {0}, changed = {0};
    n->hooks.cluster->fill_report(n, &report);
    bool fresh = false;
    NODE_FOR_EACH (n, i) fresh |= node_peer(n, i) && needs_full_state(node_peer(n, i));
    bool full = collect_states(n, fresh ? &all : NULL, &changed);
    report.settled_attempt = in_doubt_settled_attempt(n);
    report.unreached = relay_unreached(n);
    report.keys = n->transport.reported_keys;
    report.leads = n->transport.reported_leads;
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        struct buf *out = p ? peer_out(n, p->id) : NULL;
        /* the peer misses this update, so it gets every row next time */
        if (p && !out) p->state_sent_at = 0;
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_STATE);
        bool known = !needs_full_state(p);
        report.echo = p->heartbeat_sent_at;
        report.verdict = sickness_verdict(p);
        report.complete = full || !known;
        wire_put_report(out, &report);
        buf_append_bytes(out, known ? buf_bytes(&changed) : buf_bytes(&all));
        wire_end(out, begun);
        p->state_sent_at = n->now;
    }
    buf_deinit(&all);
    buf_deinit(&changed);
}

/* A peer sends a frame every half second. One that is silent for much longer is paused or
 * partitioned. TCP would keep its connections open for minutes, and they would stay in
 * retransmission back-off long after the partition has healed. */
static void peer_disconnect(struct peer *p)
{
    peer_close_in(p);
    io_conn_close(p->out, false);
    peer_close_out(p);
}

/* The peer sends nothing until it has finished a handshake like this node's, and it may have to
 * start that handshake again. */
static uint64_t silence_deadline(const struct peer *p)
{
    uint64_t at = p->last_received_at + PEER_TIMEOUT + node_allowance(p->node, p->id);
    /* Contact outlasts one lease only while the peer's silence is excused (lease_patience.h). */
    uint64_t contact_until = lease_peer_of(&p->node->leases, p->id)->contact_until;
    if (contact_until > p->last_received_at + p->node->leases.duration && contact_until > at)
        return contact_until;
    return p->last_received_at == p->up_since ? at + 2 * peer_handshake_ns(p) : at;
}

/* Returns true if the peer sends reports but has received nothing since a handshake. After a slow
 * handshake, it would disconnect only much later. If a firewall has dropped the outgoing connection
 * alone, the peer's reconnects would never replace it. */
static bool is_deaf(const struct peer *p)
{
    return p->state_valid_at < p->echo_awaited_since &&
           p->report_at > p->echo_awaited_since + PEER_TIMEOUT + node_allowance(p->node, p->id) &&
           heartbeats_may_send(p->node);
}

/* Returns true if forwarded commands wait for a silent node whose group has another leader. A
 * freeze or the loss of a region closes no connection, and clients would wait much longer than the
 * failover. */
static bool is_replaced_leader(const struct peer *p)
{
    const struct node *n = p->node;
    if (list_empty(&p->forwarded) || !node_is_silent(n, p->id)) return false;
    const struct group *g = group_find(n, LIST_OF(p->forwarded.next, struct request, link)->group);
    return g && group_leader_is_reachable(g);
}

/* Returns false if a connected node has the address. Each HELLO sent there would close that node's
 * connection (seed 700442). */
static bool is_address_free(const struct node *n, const char *address)
{
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && node_peer(n, i)->out_ready &&
            !strcmp(node_peer(n, i)->address, address))
            return false;
    return address[0];
}

/* A relay is used only if it could reach the peer before the direct dial that has failed. A peer
 * that has just started is therefore dialled directly. */
static bool dial_through_relay(struct node *n, struct peer *p)
{
    uint16_t relay = relay_choose(p);
    p->relay = p->tries_relay ? relay : 0;
    p->tries_relay = relay && !p->relay;
    if (p->relay) peer_dial(p, peer_direct_address(node_peer(n, relay)));
    return p->relay;
}

static void leave_relay_if_needless(struct peer *p)
{
    if (!p->out_ready || !p->relay || p->tries_relay) return;
    io_conn_close(p->out, false);
    peer_close_out(p);
    p->dial_at = p->node->now;
}

/* A claimed address gets at most every other dial, so that a copy cannot hide the recorded one. */
static void dial_peer(struct node *n, struct peer *p)
{
    struct peer_claims *c = &p->claims;
    if (dial_through_relay(n, p)) return;
    bool has_recorded = is_address_free(n, p->address) && !node_replacement(n, p->id);
    c->is_dialled = !(has_recorded && c->is_dialled) && is_address_free(n, c->address);
    if (c->is_dialled || has_recorded)
        peer_dial(p, peer_address_to_dial(p, c->is_dialled ? c->address : p->address));
    if (c->is_dialled) c->address[0] = 0;
}

/* Frees the removed peers, and creates the peers that were waiting for their positions. */
static void peers_reap(struct node *n)
{
    NODE_SET_FOR_EACH (position, &n->nodes.used) {
        struct peer *p = n->nodes.peer[position];
        if (!p || !p->removed) continue;
        peer_free(p);
        peer_update(n, node_row_at(n, position)->id);
    }
}

void peers_tick(struct node *n)
{
    struct transport_state *t = &n->transport;
    bool state = n->now >= t->state_at && n->now >= t->state_soonest;
    if (!state && n->now < t->heartbeat_at) {
        if (n->now < t->visit_at) return;
        /* Each of many peers may cause a visit, and they then share one. */
        if (node_has_many_peers(n) && !node_due(n, t->visited_at + TICK)) return;
    }
    t->visited_at = n->now;
    t->visit_at = n->now + (node_has_many_peers(n) ? MANY_PEERS_TICK : TICK);
    peers_reap(n);
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p) continue;
        peer_close_if_overdue(p);
        if (!list_empty(&p->forwarded)) peer_need_heartbeats(p);
        if (n->lifecycle.active && node_is_silent(n, i)) p->map_is_fetched = false;
        /* the peer connected just as the cluster version rose */
        bool outdated = p->cluster_version < node_cluster_version(n);
        if (p->out_ready &&
            (outdated || n->now > silence_deadline(p) || is_deaf(p) || is_replaced_leader(p)))
            peer_disconnect(p);
        leave_relay_if_needless(p);
        if (peer_may_dial(p)) dial_peer(n, p);
    }
    handshake_review_held(n);
    relay_tick(n);
    peers_discover_addresses(n);
    heartbeats_tick(n, state);
    clock_sync_tick(n, state);
    if (!state) return;
    send_states(n);
    t->state_at = n->now + STATE_INTERVAL;
    /* Each change of the map makes all nodes send a report to all others. */
    if (node_has_many_peers(n)) t->state_soonest = n->now + n->nodes.peer_count * MS;
}

/* Iterates over positions instead of peers, because a removed node has no peer but becomes
 * unreachable too. */
bool peers_changed(struct node *n)
{
    struct transport_state *t = &n->transport;
    bool changed = false;
    t->checks_all = !node_has_many_peers(n) || node_every(n, &t->check_all_at, MANY_PEERS_TICK);
    NODE_SET_FOR_EACH (position, node_positions_to_check(n)) {
        uint16_t i = node_at_position(n, position);
        if (!i || i == n->identity.node) continue;
        const struct lease_peer *l = lease_peer_of(&n->leases, i);
        const struct peer *p = node_peer(n, i);
        bool distant = p && p->heartbeats.distant; /* no group depends on its lease */
        struct peer_liveness *seen = &t->liveness[position],
                             now = {.node = i,
                                    .silent = node_is_silent(n, i),
                                    .connected = p && p->out_ready,
                                    .supports = !distant && l->supported_until > n->now,
                                    .in_contact = !distant && l->contact_until > n->now,
                                    .mark = l->supported_mark};
        changed |= now.node != seen->node || now.silent != seen->silent ||
                   now.connected != seen->connected || now.supports != seen->supports ||
                   now.in_contact != seen->in_contact || now.mark != seen->mark;
        *seen = now;
        if (!now.silent) node_schedule_tick(n, node_silent_after(n, i) + 1);
        if (now.supports) node_schedule_tick(n, l->supported_until);
        if (now.in_contact) node_schedule_tick(n, l->contact_until);
    }
    return changed;
}

/* ---- peer lifecycle ---- */

static void peer_dealloc(struct peer *p)
{
    list_remove(&p->with_output);
    leader_receipts_trim(p, UINT64_MAX);
    map_deinit(&p->watch.leads);
    struct buf *of[] = {&p->commands,   &p->replies,   &p->acks,
                        &p->out_frames, &p->in_frames, &p->options};
    for (size_t i = 0; i < COUNT_OF(of); i++) buf_deinit(of[i]);
    chunker_reset(&p->out_chunker);
    chunker_reset(&p->in_chunker);
    code_table_reset(&p->out_code);
    code_table_reset(&p->in_code);
    mem_free(p);
}

static void peer_release(struct peer *p)
{
    ASSERT(p->node->nodes.peer[node_position(p->id)] == p);
    p->node->nodes.peer[node_position(p->id)] = NULL;
    node_table_link(p->node);
    peer_dealloc(p);
}

static void peer_free(struct peer *p)
{
    peer_close_in(p);
    if (p->out) io_conn_close(p->out, false);
    request_peer_lost(p);
    p->removed = true;
    p->node->hooks.cluster->peer_lost(p);
    peer_release(p);
}

static struct peer *peer_alloc(struct node *n, uint16_t id)
{
    struct peer *p = mem_zalloc(sizeof *p);
    p->node = n;
    p->id = id;
    list_init(&p->forwarded);
    list_init(&p->unlogged);
    list_init(&p->with_output);
    n->transport.visit_at = 0;
    chunker_init(&p->out_chunker);
    chunker_init(&p->in_chunker);
    return p;
}

static struct peer *peer_new(struct node *n, uint16_t id)
{
    struct peer *p = peer_alloc(n, id);
    ASSERT(!n->nodes.peer[node_position(id)]);
    n->nodes.peer[node_position(id)] = p;
    node_table_link(n);
    (void)lease_assign(&n->leases, id);
    return p;
}

/* A removed peer is freed only at the next tick, because this function may be called while one of
 * that peer's frames is being processed. */
void peer_update(struct node *n, uint16_t id)
{
    const struct ring_node *row = node_row(n, id);
    struct peer *p = n->nodes.peer[node_position(id)];
    node_table_link(n);
    if (!n->identity.node) return; /* node_on_id_assigned calls this function again */
    if (node_position(id) == node_position(n->identity.node)) {
        bool succeeded = id > n->identity.node;
        if (!succeeded && row->disk != n->identity.disk) return;
        bool removed = succeeded || row->state == RING_NODE_REMOVED;
        if (removed && seeds_outlast_removal(n))
            node_log(n, LOG_LEVEL_WARN,
                     "this node was removed from the cluster; at its first start after the "
                     "removal, it joins as a new node");
        else if (removed)
            node_exit_removed(
                n,
                "this node was removed from the cluster; the data directory of node %u is "
                "no longer needed",
                n->identity.node);
        else if (row->witness != n->identity.witness)
            node_fatal(n, "the cluster map and this data directory disagree on whether the node is "
                          "a witness; remove the node, and join it again with an empty directory");
        return;
    }
    if (node_successor(n, id)) return;
    if (row->state == RING_NODE_REMOVED || (p && p->id != id)) {
        if (p) p->removed = true;
        n->transport.visit_at = 0;
        return;
    }
    if (!p) p = peer_new(n, id);
    /* the row is unchanged, so the address from HELLO is at least as new */
    if (strcmp(p->map_address, row->peer) == 0) return;
    snprintf(p->map_address, sizeof p->map_address, "%s", row->peer);
    if (!row->peer[0] || strcmp(p->address, row->peer) == 0) return;
    snprintf(p->address, sizeof p->address, "%s", row->peer);
    p->dial_at = 0;
    if (p->out) {
        io_conn_close(p->out, false);
        peer_close_out(p);
    }
}

void peers_start(struct node *n)
{
    node_table_link(n);
    for (uint16_t i = 1; i <= n->identity.node_count; i++) {
        if (i == n->identity.node || node_peer(n, i) || node_successor(n, i)) continue;
        struct peer *p = peer_new(n, i);
        snprintf(p->address, sizeof p->address, "%s", n->identity.address[i]);
    }
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++)
        if (node_row_at(n, i)->id) peer_update(n, node_row_at(n, i)->id);
}

void peers_free(struct node *n)
{
    struct peer *d = n->transport.discovery;
    if (d && d->out) io_conn_close(d->out, false);
    if (d) peer_dealloc(d);
    for (int i = 1; i <= NODE_POSITIONS; i++) {
        struct peer *p = n->nodes.peer[i];
        if (!p) continue;
        if (p->out) io_conn_close(p->out, false);
        if (p->in) io_conn_close(p->in, false);
        peer_release(p);
    }
}
