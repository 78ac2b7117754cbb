/* Passes each frame from a peer, on either connection, to the module that handles its type. */
#include "node/cluster/transport.h"
#include "node/coordinator/commit/txn_recover.h"
#include "node/groups/repair.h"
#include "node/cluster/address.h"
#include "node/cluster/sickness.h"
#include "node/core/feature.h"
#include "node/core/pace.h"
#include "node/replica/attachments.h"
#include "node/replica/disk_space.h"
#include "node/router/in_doubt.h"
#include "node/router/leader_receipts.h"
#include "node/groups/lost_keys.h"

static bool on_clock(struct node *n, struct bytes payload)
{
    struct reader r = reader_of(payload);
    uint64_t commit_ts = reader_u64(&r);
    if (r.bad || commit_ts > INT64_MAX) return false;
    commit_clock_observe(&n->commit_clock, commit_ts, n->now);
    return true;
}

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
    if (p->report.complete) availability_forget(p), lost_keys_forget(n, p->id);
    p->watch.knows_replicas |= p->report.complete;
    while (reader_remaining(&r) && wire_get_state(&r, &s)) {
        availability_record(p, &s);
        if (s.claim.slot_hi) groups_note_slot_claim(n, s.group, s.claim);
        struct group *g = group_find(n, s.group);
        if (!g) continue;
        lost_keys_on_report(n, p->id, g->id, s.lacks_only_lost);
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

void peer_on_refuse(struct node *n, struct peer *p, struct bytes payload)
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

static void on_heartbeat(struct node *n, struct peer *p, struct bytes payload)
{
    if (n->lifecycle.active && node_is_silent(n, p->id))
        ring_on_peer_return(p);
    else
        ring_catch_up_with(p);
    heartbeat_on_frame(p, payload);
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

bool peer_on_frame(struct node *n, struct peer *p, struct io_conn *c, uint8_t type,
                   struct bytes payload, struct shared_buf *whole)
{
    switch (type) {
    case WIRE_HEARTBEAT: on_heartbeat(n, p, payload); return true;
    case WIRE_HEARTBEAT_REPLY: on_heartbeat_reply(n, p, payload); return true;
    case WIRE_STATE: on_state(n, p, payload); return true;
    case WIRE_PAXOS: on_paxos(n, p, payload, whole); return true;
    case WIRE_ATTACHMENT:
        if (!attachments_on_frame(n, payload, whole)) break;
        return true;
    case WIRE_RING_REQUEST: ring_on_request(p, payload); return true;
    case WIRE_RING: ring_on_rows(p, payload); return true;
    case WIRE_CREATE: replica_on_create(p, payload); return true;
    case WIRE_DROPPED:
        if (!replica_on_dropped(p, payload)) break;
        return true;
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
        bootstrap_if_ready(n);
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
