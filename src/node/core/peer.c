/* Buffers frames for other nodes during a loop iteration and sends them at its end. */
#include "node/core/rtt.h"
#include "node/core/hosts.h"
#include "base/assert.h"

#include <stdio.h>

#define PEER_BACKLOG_MAX      (64u << 20)
#define ENTRY_BACKLOG_DIVISOR 16          /* the share of the budget for entries to one peer */
#define BATCH_BYTES           (32u << 10) /* a batch of this size becomes a frame at once */

bool peer_is_in_handshake(const struct peer *p)
{
    return p->out && !p->out_ready && p->out->connected;
}

/* Returns true if this node reaches a majority of the hosts, in which no node reaches more than it
 * does. A report counts once its sender has a heartbeat of this process, because it then includes
 * this node. */
static bool reaches_all_live_nodes(struct node *n)
{
    uint64_t all = hosts_weight(n, n->identity.node), reached = all, reports = all, most = 0;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        uint64_t weight = p ? hosts_weight(n, i) : 0;
        all += weight;
        if (!p || !node_is_reachable(n, i)) continue;
        reached += weight;
        if (p->state_valid_at >= n->lifecycle.listening_at && p->state_valid_at) reports += weight;
        if (p->report.reach > most) most = p->report.reach;
    }
    return 2 * reports > all && most <= reached;
}

/* A frozen process accepts a connection as a distant one does. Only the other nodes can show the
 * difference, because they reach the distant one. */
bool peer_may_connect_soon(const struct peer *p)
{
    struct node *n = p->node;
    uint64_t connected_by = n->lifecycle.listening_at + PEER_CONNECT_NS;
    if (n->now < connected_by) return true;
    bool answers = p->out && p->out->connected && !p->heartbeat_sent_at;
    if (!answers || n->now >= connected_by + PEER_HANDSHAKE_NS) return false;
    return p->out_ready || !reaches_all_live_nodes(n);
}

const char *peer_address_to_dial(const struct peer *p, const char *announced)
{
    const struct node_lanes *own = &p->node->config.lanes;
    const struct ring_lane *lane = &node_row(p->node, p->id)->lane;
    bool is_local =
        lane->host == own->self.host && lane->index != own->self.index && own->peer[lane->index];
    return is_local ? own->peer[lane->index] : announced;
}

const char *peer_direct_address(const struct peer *p)
{
    return peer_address_to_dial(p, p->address);
}

void peer_note_output(struct peer *p)
{
    if (list_empty(&p->with_output)) list_push(&p->node->transport.with_output, &p->with_output);
}

struct buf *peer_out(struct node *n, uint16_t to)
{
    struct peer *p = node_peer(n, to);
    if (!p || !p->out || !p->out_ready || io_conn_backlog(p->out) > PEER_BACKLOG_MAX) return NULL;
    peer_note_output(p);
    return &p->out_frames;
}

struct buf *peer_out_large(struct node *n, uint16_t to)
{
    struct buf *out = peer_out(n, to);
    return out && node_peer(n, to)->out_chunker.queued_bytes <= PEER_BACKLOG_MAX ? out : NULL;
}

void peer_send(struct node *n, uint16_t to, struct bytes frame)
{
    struct buf *out = peer_out(n, to);
    if (out) buf_append_bytes(out, frame);
}

void peer_send_ack(struct node *n, uint16_t to, struct bytes frame)
{
    if (peer_out(n, to)) buf_append_bytes(&node_peer(n, to)->acks, frame);
}

/* TCP acknowledges the peer's ACCEPT in a packet of its own, unless data goes the other way on the
 * same connection. A packet that is sent anyway is cheaper still. */
static void acks_end(struct peer *p)
{
    bool has_packet = p->out_frames.size > p->lazy_bytes && !p->in_frames.size;
    bool uses_in = !has_packet && p->in && !p->in_hello_pending && !io_conn_backlog(p->in);
    buf_append_bytes(uses_in ? &p->in_frames : &p->out_frames, buf_bytes(&p->acks));
    buf_clear(&p->acks);
}

static void frames_dispatch(struct io_conn *c, struct chunker *b, struct buf *frames)
{
    for (size_t at = 0, size; at < frames->size; at += size) {
        struct bytes frame = bytes_of(frames->data + at, frames->size - at);
        size = wire_frame_size(frame);
        ASSERT(size && size != SIZE_MAX);
        frame.size = size;
        uint64_t order = wire_frame_order(frame);
        if (size <= WIRE_CHUNK_BYTES && !chunker_has_queued(b, order)) {
            buf_append_bytes(io_conn_out(c), frame);
        } else {
            struct buf own = size == frames->size ? *frames : buf_copy(frame);
            if (size == frames->size) *frames = (struct buf){0};
            chunker_send(b, order, &own, NULL, 0);
            if (!frames->size) return;
        }
    }
}

/* Hands the buffered frames to the connection. Large frames go to the chunker, which sends them
 * gradually. */
static void frames_send(struct node *n, struct io_conn *c, struct chunker *b, struct buf *frames)
{
    n->stats.peer_out += frames->size;
    if (frames->size > WIRE_CHUNK_BYTES || b->queued_bytes)
        frames_dispatch(c, b, frames);
    else if (frames->size)
        buf_append_bytes(io_conn_out(c), buf_bytes(frames));
    buf_clear(frames);
    if (frames->capacity > 2 * WIRE_CHUNK_BYTES) buf_deinit(frames);
}

/* Sends the commit clock if it has reached a later millisecond than `sent_ms`. The frame goes
 * straight to the connection, so it precedes all frames that are still buffered or chunked. */
static void clock_send(const struct node *n, struct io_conn *c, int64_t *sent_ms)
{
    uint64_t commit_ts = n->commit_clock.latest;
    if (commit_ts_ms(commit_ts) <= *sent_ms) return;
    *sent_ms = commit_ts_ms(commit_ts);
    struct buf *out = io_conn_out(c);
    size_t begun = wire_begin(out, WIRE_CLOCK);
    buf_u64(out, commit_ts);
    wire_end(out, begun);
}

static void out_send(struct peer *p)
{
    clock_send(p->node, p->out, &p->out_clock_ms);
    frames_send(p->node, p->out, &p->out_chunker, &p->out_frames);
    p->lazy_bytes = 0;
}

/* A follower that has stopped reading must not use up its leader's memory. It catches up from the
 * WAL later. A small message overtakes the large frames of other groups, so those do not count. */
static bool has_room_for_entries(const struct peer *p, uint32_t group, uint64_t size)
{
    const struct node *n = p->node;
    uint64_t share = n->config.budget_bytes / ENTRY_BACKLOG_DIVISOR;
    bool is_queued = size > WIRE_CHUNK_BYTES || peer_sending(n, p->id, group);
    uint64_t ahead = io_conn_backlog(p->out) + (is_queued ? p->out_chunker.queued_bytes : 0);
    return !share || ahead <= share;
}

static void put_attachment(struct peer *p, uint32_t group, struct shared_buf *frame)
{
    if (frame->size <= WIRE_CHUNK_BYTES)
        return buf_append_bytes(&p->out_frames, shared_buf_bytes(frame));
    struct buf head = buf_copy(bytes_of(frame->data, WIRE_HEAD));
    struct shared_buf *payload =
        shared_buf_slice(frame, bytes_of(frame->data + WIRE_HEAD, frame->size - WIRE_HEAD));
    out_send(p);
    p->node->stats.peer_out += frame->size;
    chunker_send(&p->out_chunker, wire_group_order(group), &head, &payload, 1);
    shared_buf_release(payload);
}

void peer_put_paxos(struct node *n, uint16_t to, uint32_t group, const struct paxos_message *m)
{
    peer_put_paxos_attached(n, to, group, m, NULL, 0);
}

void peer_put_paxos_attached(struct node *n, uint16_t to, uint32_t group,
                             const struct paxos_message *m, struct shared_buf *const *frames,
                             uint32_t count)
{
    struct shared_buf *values[PAXOS_ENTRIES_MAX];
    struct buf *out = peer_out(n, to), head = {0};
    uint64_t size = 0;
    ASSERT(m->entry_count <= PAXOS_ENTRIES_MAX);
    for (uint32_t i = 0; i < m->entry_count; i++) {
        values[i] = m->entries[i].value;
        size += m->entries[i].size;
    }
    uint64_t total = size;
    for (uint32_t i = 0; i < count; i++) total += frames[i]->size;
    if (!out || (total > WIRE_CHUNK_BYTES && !peer_out_large(n, to))) return;
    struct peer *p = node_peer(n, to);
    if (size && m->type != PAXOS_PROMISE && !has_room_for_entries(p, group, total)) return;
    for (uint32_t i = 0; i < count; i++) put_attachment(p, group, frames[i]);
    if (size <= WIRE_CHUNK_BYTES) {
        wire_put_paxos(out, group, m, shared_buf_bytes, true);
    } else {
        out_send(p);
        n->stats.peer_out += size;
        wire_put_paxos(&head, group, m, shared_buf_bytes, false);
        chunker_send(&p->out_chunker, wire_frame_order(buf_bytes(&head)), &head, values,
                     m->entry_count);
    }
}

void peer_put_paxos_lazy(struct node *n, uint16_t to, uint32_t group, const struct paxos_message *m,
                         struct shared_buf *const *frames, uint32_t count)
{
    struct buf *out = peer_out(n, to);
    if (!out) return;
    struct peer *p = node_peer(n, to);
    bool is_alone = p->lazy_bytes == out->size;
    if (!out->size) p->lazy_deadline = node_round_to_tick(n, 0);
    peer_put_paxos_attached(n, to, group, m, frames, count);
    if (is_alone && out->size <= WIRE_CHUNK_BYTES) p->lazy_bytes = out->size;
}

void peers_end_laziness(struct node *n)
{
    LIST_FOR_EACH (struct peer, p, &n->transport.with_output, with_output) p->lazy_bytes = 0;
}

bool peer_sending(const struct node *n, uint16_t to, uint32_t group)
{
    const struct peer *p = node_peer(n, to);
    return p && chunker_has_queued(&p->out_chunker, wire_group_order(group));
}

/* Commands and replies are many and small, so one frame carries a whole batch of them. */
static void batch_end(uint8_t type, struct buf *rows, struct buf *frames)
{
    if (rows->size == 0) return;
    size_t begun = wire_begin(frames, type);
    buf_append_bytes(frames, buf_bytes(rows));
    wire_end(frames, begun);
    buf_clear(rows);
    if (rows->capacity > 2 * BATCH_BYTES) buf_deinit(rows);
}

/* A large command gets its own frame, and so do later commands of the same client. Other clients'
 * commands can then overtake it. */
static void put_in_own_frame(struct peer *p, const struct wire_command *c, size_t size)
{
    struct buf frame = {0};
    struct bytes last = c->args.count ? c->args.v[c->args.count - 1] : (struct bytes){0};
    struct shared_buf *held = c->shared_args && last.size > WIRE_CHUNK_BYTES
                                  ? shared_buf_slice(c->shared_args, last)
                                  : NULL;
    batch_end(WIRE_COMMAND, &p->commands, &p->out_frames);
    out_send(p);
    (void)buf_reserve(&frame, size - (held ? last.size : 0) + 1024); /* nearly always enough */
    size_t begun = wire_begin(&frame, WIRE_COMMAND);
    (held ? wire_put_command_head : wire_put_command)(&frame, c);
    if (held)
        wire_end_with_tail(&frame, begun, last);
    else
        wire_end(&frame, begun);
    p->node->stats.peer_out += size;
    chunker_send(&p->out_chunker, wire_command_order(c->client), &frame, &held, held ? 1 : 0);
    shared_buf_release(held);
}

/* Returns false if the batch would be sent in chunks. Later frames would then overtake it, because
 * a frame keeps its order only with the commands of its first client. */
static bool add_to_batch(struct peer *p, const struct wire_command *c)
{
    size_t before = p->commands.size;
    wire_put_command(&p->commands, c);
    if (WIRE_HEAD + p->commands.size > WIRE_CHUNK_BYTES) {
        buf_truncate(&p->commands, before);
        return false;
    }
    if (p->commands.size >= BATCH_BYTES) batch_end(WIRE_COMMAND, &p->commands, &p->out_frames);
    return true;
}

static bool add_to_any_batch(struct peer *p, const struct wire_command *c)
{
    if (add_to_batch(p, c)) return true;
    batch_end(WIRE_COMMAND, &p->commands, &p->out_frames);
    return add_to_batch(p, c);
}

/* Only batches keep their order with CODE frames, so a command in its own frame is never packed. A
 * CODE frame may replace code that the open batch uses. */
static bool add_packed(struct peer *p, const struct wire_command *c)
{
    SCOPED_BUF frame = {0}, args = {0};
    bool is_packed = code_table_pack(&p->out_code, &c->args, &frame, &args);
    if (frame.size) batch_end(WIRE_COMMAND, &p->commands, &p->out_frames);
    buf_append_bytes(&p->out_frames, buf_bytes(&frame));
    struct wire_command packed = *c;
    packed.args = (struct cmd_args){(struct bytes[]){BYTES(""), buf_bytes(&args)}, 2};
    return is_packed && add_to_any_batch(p, &packed);
}

void peer_put_command(struct peer *p, const struct wire_command *c)
{
    size_t size = 0;
    peer_note_output(p);
    for (uint32_t i = 0; i < c->args.count; i++) size += c->args.v[i].size;
    if (!chunker_has_queued(&p->out_chunker, wire_command_order(c->client))) {
        if (c->may_have_code && add_packed(p, c)) return;
        if (size <= WIRE_CHUNK_BYTES && add_to_any_batch(p, c)) return;
    }
    put_in_own_frame(p, c, size);
}

/* The tables for all peers share one buffer's part of the memory budget in each direction. */
static size_t code_bytes_max(const struct peer *p)
{
    size_t peers = 1;
    NODE_FOR_EACH (p->node, i) peers += i != p->id && node_peer(p->node, i);
    return node_buffer_limit(p->node, peers * CODE_TABLE_BYTES_MAX) / peers;
}

void peer_offer_code_table(struct peer *p)
{
    if (p->in_code.bytes_max) return;
    p->in_code.bytes_max = code_bytes_max(p);
    peer_note_output(p);
    size_t begun = wire_begin(&p->in_frames, WIRE_CODE_LIMIT);
    buf_u32(&p->in_frames, (uint32_t)p->in_code.bytes_max);
    wire_end(&p->in_frames, begun);
}

bool peer_accept_code_table(struct peer *p, struct bytes payload)
{
    struct reader r = reader_of(payload);
    size_t offered = reader_u32(&r), own = code_bytes_max(p);
    if (r.bad || p->out_code.bytes_max) return false;
    p->out_code.bytes_max = offered < own ? offered : own;
    return true;
}

void peer_put_reply(struct peer *p, const struct wire_reply *r)
{
    peer_note_output(p);
    /* Later replies overtake a frame that is sent in chunks, so it must hold no small ones. */
    if (r->reply.size + r->messages.size >= BATCH_BYTES / 2)
        batch_end(WIRE_REPLY, &p->replies, &p->in_frames);
    wire_put_reply(&p->replies, r);
    if (p->replies.size >= BATCH_BYTES) batch_end(WIRE_REPLY, &p->replies, &p->in_frames);
}

void peer_end_replies(struct peer *p)
{
    peer_note_output(p);
    batch_end(WIRE_REPLY, &p->replies, &p->in_frames);
}

void peer_need_heartbeats(struct peer *p)
{
    struct node *n = p->node;
    struct peer_heartbeats *h = &p->heartbeats;
    h->needed_at = n->now;
    if (!h->relaxed) return;
    uint64_t until = n->now + n->config.timing.election_ms * MS + node_allowance(n, p->id);
    if (until < h->reachable_until) h->reachable_until = until;
    h->relaxed = false;
    h->due = true;
    node_set_add(&n->transport.frequent, p->id);
    n->transport.visit_at = 0;
    node_schedule_tick(n, 0);
}

static bool has_output(const struct peer *p)
{
    return p->commands.size || p->replies.size || p->acks.size || p->out_frames.size ||
           p->in_frames.size || p->out_chunker.queued_bytes || p->in_chunker.queued_bytes;
}

void peers_flush(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct peer, p, &n->transport.with_output, with_output) {
        if (!list_empty(&p->forwarded)) peer_need_heartbeats(p);
        batch_end(WIRE_COMMAND, &p->commands, &p->out_frames);
        batch_end(WIRE_REPLY, &p->replies, &p->in_frames);
        if (p->acks.size) acks_end(p);
        if (p->out_ready) {
            if (p->out_frames.size > p->lazy_bytes ||
                (p->lazy_bytes && node_due(n, p->lazy_deadline)))
                out_send(p);
            chunker_flush(&p->out_chunker, p->out);
        }
        if (p->in) {
            if (p->in_frames.size) clock_send(n, p->in, &p->in_clock_ms);
            frames_send(p->node, p->in, &p->in_chunker, &p->in_frames);
            chunker_flush(&p->in_chunker, p->in);
        }
        if (!has_output(p)) list_remove(&p->with_output);
    }
}

void peers_check(const struct node *n)
{
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        ASSERT(!p || !has_output(p) || !list_empty(&p->with_output));
    }
}

void peer_warn(struct peer *p, const char *text, const char *address)
{
    struct node *n = p->node;
    snprintf(p->watch.rejection, sizeof p->watch.rejection, "%s", text);
    for (char *c = p->watch.rejection; *c; c++) /* the peer may have chosen the text */
        if (*c < ' ' || *c > '~') *c = '?';
    p->watch.rejected_at = n->now;
    if (p->warned_at && n->now - p->warned_at < 10000 * MS) return;
    p->warned_at = n->now;
    node_log(n, LOG_LEVEL_WARN, "node %u at %s: %s", p->id, address, text);
}

/* Both nodes repeat a failed handshake, so an older failure means that the peer has stopped. */
const char *peer_rejection(const struct peer *p)
{
    uint64_t at = p->watch.rejected_at;
    return at && p->node->now - at < PEER_CONNECT_NS + PEER_HANDSHAKE_NS ? p->watch.rejection
                                                                         : NULL;
}

bool peer_is_stalled(const struct peer *p)
{
    return p->out_ready && p->report.stalled && p->report_at >= p->up_since;
}
