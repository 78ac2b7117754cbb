#include "node/wire/wire.h"
#include "node/wire/chunking.h"
#include "base/array.h"
#include "base/codec.h"
#include "base/hash.h"
#include "ring/slot.h"
#include "paxos/msg.h"
#include "redis/protocol/resp.h"
#include "shard/key_layout.h"
#include "store/wal.h"

#define WITH_MESSAGES 0x80 /* flags in a reply's status byte */
#define WITH_COMPUTE  0x40
#define WITH_FAILURE  0x20

static const uint8_t wire_magic[2] = {'s', 'y'};

static uint64_t get_le(const uint8_t *p, int size)
{
    uint64_t v = 0;
    for (int i = 0; i < size; i++) v |= (uint64_t)p[i] << 8 * i;
    return v;
}

static void put_le(uint8_t *p, uint64_t v, int size)
{
    for (int i = 0; i < size; i++) p[i] = (uint8_t)(v >> 8 * i);
}

size_t wire_frame_size(struct bytes in)
{
    if (in.size < WIRE_HEAD) return 0;
    size_t size = (size_t)get_le(in.data, 4);
    if (in.data[4] != wire_magic[0] || in.data[5] != wire_magic[1] || size > WIRE_FRAME_MAX)
        return SIZE_MAX;
    return in.size < WIRE_HEAD + size ? 0 : WIRE_HEAD + size;
}

bool wire_frame_may_disturb(struct bytes frame)
{
    uint8_t type = frame.size >= WIRE_HEAD ? frame.data[6] : 0;
    return type == WIRE_PAXOS || type == WIRE_HEARTBEAT || type == WIRE_HEARTBEAT_REPLY ||
           type == WIRE_STATE || type == WIRE_RING_REQUEST || type == WIRE_RING ||
           type == WIRE_CREATE || type == WIRE_JOB;
}

size_t wire_begin(struct buf *out, uint8_t type)
{
    size_t begun = out->size;
    uint8_t *head = buf_reserve(out, WIRE_HEAD);
    memset(head, 0, WIRE_HEAD);
    memcpy(head + 4, wire_magic, 2);
    head[6] = type;
    head[7] = WIRE_VERSION;
    out->size += WIRE_HEAD;
    return begun;
}

/* `tail` more payload bytes follow separately. The checksum covers the first `checked` payload
 * bytes. */
static void end(struct buf *out, size_t begun, size_t tail, size_t checked)
{
    uint8_t *head = out->data + begun;
    size_t size = out->size - begun - WIRE_HEAD + tail;
    ASSERT(size <= WIRE_FRAME_MAX);
    put_le(head, size, 4);
    put_le(head + 8, hash64(bytes_of(head + WIRE_HEAD, checked), head[6]), 8);
}

void wire_end(struct buf *out, size_t begun)
{
    end(out, begun, 0, out->size - begun - WIRE_HEAD);
}

void wire_end_with_tail(struct buf *out, size_t begun, struct bytes tail)
{
    uint8_t *head = out->data + begun;
    struct bytes payload = bytes_of(head + WIRE_HEAD, out->size - begun - WIRE_HEAD);
    ASSERT(payload.size + tail.size <= WIRE_FRAME_MAX);
    put_le(head, payload.size + tail.size, 4);
    put_le(head + 8, hash64_concat(payload, tail, head[6]), 8);
}

bool wire_open(struct bytes frame, uint8_t *type, struct bytes *payload)
{
    const uint8_t *head = frame.data;
    *type = head[6];
    *payload = bytes_of(head + WIRE_HEAD, frame.size - WIRE_HEAD);
    struct bytes checked = *payload;
    if (*type == WIRE_PAXOS && checked.size >= 4 && get_le(checked.data, 4) <= checked.size)
        checked.size = (size_t)get_le(checked.data, 4);
    return head[7] == WIRE_VERSION && get_le(head + 8, 8) == hash64(checked, *type);
}

void wire_put_paxos(struct buf *out, uint32_t group, const struct paxos_message *m,
                    struct bytes (*value_of)(void *handle), bool values)
{
    size_t begun = wire_begin(out, WIRE_PAXOS), tail = 0;
    buf_u32(out, 0);
    buf_u32(out, group);
    paxos_message_encode(m, out);
    size_t checked = out->size - begun - WIRE_HEAD;
    put_le(out->data + begun + WIRE_HEAD, checked, 4);
    for (uint32_t i = 0; i < m->entry_count; i++) {
        if (values)
            buf_append_bytes(out, value_of(m->entries[i].value));
        else
            tail += m->entries[i].size;
    }
    end(out, begun, tail, checked);
}

bool wire_get_paxos(struct bytes payload, uint32_t *group, struct bytes *message)
{
    struct reader r = reader_of(payload);
    (void)reader_u32(&r);
    *group = reader_u32(&r);
    *message = bytes_of(r.at, reader_remaining(&r));
    return !r.bad;
}

void wire_put_chunk(struct buf *out, uint32_t total, uint32_t at, uint32_t size)
{
    size_t begun = wire_begin(out, WIRE_CHUNK);
    buf_u32(out, total);
    buf_u32(out, at);
    end(out, begun, size, WIRE_CHUNK_HEAD);
}

int wire_get_chunk(struct bytes in, struct wire_chunk *p)
{
    const uint8_t *head = in.data;
    if (in.size < WIRE_HEAD + WIRE_CHUNK_HEAD || head[6] != WIRE_CHUNK) return 0;
    struct bytes checked = bytes_of(head + WIRE_HEAD, WIRE_CHUNK_HEAD);
    size_t size = (size_t)get_le(head, 4);
    if (memcmp(head + 4, wire_magic, 2) != 0 || head[7] != WIRE_VERSION) return -1;
    if (size < WIRE_CHUNK_HEAD || get_le(head + 8, 8) != hash64(checked, WIRE_CHUNK)) return -1;
    p->total = (uint32_t)get_le(checked.data, 4);
    p->at = (uint32_t)get_le(checked.data + 4, 4);
    p->size = (uint32_t)size - WIRE_CHUNK_HEAD;
    return p->total <= WIRE_HEAD + WIRE_FRAME_MAX ? 1 : -1;
}

uint64_t wire_command_order(uint64_t client)
{
    return hash_mix(client) | 1ull << 63;
}

uint64_t wire_group_order(uint32_t group)
{
    return 1ull << 32 | group;
}

/* A group's ACCEPTs must arrive in position order, and a COMMIT is useless before them. A client's
 * commands and a snapshot's chunks must also stay in order. */
uint64_t wire_frame_order(struct bytes frame)
{
    struct reader r = reader_of(bytes_of(frame.data + WIRE_HEAD, frame.size - WIRE_HEAD));
    switch (frame.data[6]) {
    case WIRE_PAXOS: {
        (void)reader_u32(&r);
        uint32_t group = reader_u32(&r);
        uint8_t type = reader_u8(&r);
        bool stream = type == PAXOS_ACCEPT || type == PAXOS_COMMIT || type == PAXOS_LEARN ||
                      type == PAXOS_PROMISE;
        return stream ? wire_group_order(group) : 0;
    }
    case WIRE_COMMAND: (void)reader_varint(&r); return wire_command_order(reader_varint(&r));
    case WIRE_ATTACHMENT: return wire_group_order(reader_u32(&r));
    case WIRE_PUBSUB: return 1ull << 34;
    case WIRE_CLIENTS: return 1ull << 35;
    case WIRE_BACKUP: return 1ull << 36;
    case WIRE_ROLE: return 1ull << 37;
    case WIRE_SNAP_BEGIN:
    case WIRE_SNAP_CHUNK: return 1ull << 33 | reader_u32(&r);
    default: return 0;
    }
}

static void hello_codec(struct codec *c, struct wire_hello *h)
{
    if (c->in) h->colocation = h->options = BYTES("");
    codec_u64(c, &h->cluster);
    codec_u16(c, &h->node, UINT16_MAX);
    codec_u64(c, &h->disk);
    codec_u64(c, &h->incarnation);
    for (int i = 0; i < IDENTITY_INCARNATIONS; i++) codec_u64(c, &h->history.id[i]);
    codec_u64(c, &h->wal_end);
    codec_u64(c, &h->receiver_disk);
    codec_blob(c, &h->peer, SIZE_MAX);
    codec_blob(c, &h->client, SIZE_MAX);
    codec_blob(c, &h->http, SIZE_MAX);
    codec_blob(c, &h->zone, SIZE_MAX);
    /* A sender below CLUSTER_VERSION_MIN may stop here. It must still be told why it is rejected.
     */
    if (codec_more(c, true)) codec_u8(c, &h->cluster_version, UINT8_MAX);
    if (codec_more(c, true)) codec_varint(c, &h->groups, NODE_GROUPS_MAX);
    if (codec_more(c, true)) codec_blob(c, &h->colocation, SIZE_MAX);
    for (int i = 0; i < 2 && codec_more(c, true); i++)
        codec_u16(c, &h->sentinel_port[i], UINT16_MAX);
    if (codec_more(c, true)) codec_u8(c, &h->protocol, UINT8_MAX);
    if (codec_more(c, h->options.size || h->has_gone_on)) codec_blob(c, &h->options, SIZE_MAX);
    if (codec_more(c, h->has_gone_on)) codec_flags(c, CODEC_U8, 0b1, &h->has_gone_on);
}

void wire_put_hello(struct buf *out, const struct wire_hello *h)
{
    size_t begun = wire_begin(out, WIRE_HELLO);
    CODEC_WRITE(hello_codec, h, out);
    wire_end(out, begun);
}

bool wire_get_hello(struct bytes payload, struct wire_hello *h)
{
    return CODEC_DECODE(hello_codec, h, payload);
}

void wire_put_heartbeat(struct buf *out, const struct wire_heartbeat *h)
{
    size_t begun = wire_begin(out, WIRE_HEARTBEAT);
    buf_u64(out, h->lease.incarnation);
    buf_u64(out, h->lease.seq);
    buf_u64(out, h->lease.t_send);
    buf_u64(out, h->wal_synced);
    if (h->relaxed || h->busy_ms) buf_u8(out, h->relaxed);
    if (h->busy_ms) buf_u16(out, h->busy_ms);
    wire_end(out, begun);
}

bool wire_get_heartbeat(struct bytes payload, struct wire_heartbeat *h)
{
    struct reader r = reader_of(payload);
    h->lease.incarnation = reader_u64(&r);
    h->lease.seq = reader_u64(&r);
    h->lease.t_send = reader_u64(&r);
    h->wal_synced = reader_u64(&r);
    h->relaxed = reader_remaining(&r) && reader_u8(&r) & 1;
    h->busy_ms = reader_remaining(&r) ? reader_u16(&r) : 0;
    return !r.bad;
}

void wire_put_heartbeat_reply(struct buf *out, const struct lease_reply *a)
{
    size_t begun = wire_begin(out, WIRE_HEARTBEAT_REPLY);
    buf_u64(out, a->incarnation);
    buf_u64(out, a->seq);
    buf_u64(out, a->t_send);
    buf_u64(out, a->mark);
    wire_end(out, begun);
}

bool wire_get_heartbeat_reply(struct bytes payload, struct lease_reply *a)
{
    struct reader r = reader_of(payload);
    a->incarnation = reader_u64(&r);
    a->seq = reader_u64(&r);
    a->t_send = reader_u64(&r);
    a->mark = reader_u64(&r);
    return !r.bad;
}

static void probation_codec(struct codec *c, struct probation *p)
{
    codec_varint(c, &p->cause, SICKNESSES - 1);
    if (!p->cause) return;
    codec_varint(c, &p->sick, 1);
    codec_varint(c, &p->left_s, UINT32_MAX);
}

static void health_codec(struct codec *c, struct wire_report *r)
{
    codec_varint(c, &r->load_lag_us, UINT64_MAX);
    codec_varint(c, &r->starved_us, UINT64_MAX);
    codec_gauge(c, &r->pause_ms, UINT16_MAX);
    probation_codec(c, &r->probation);
    probation_codec(c, &r->verdict);
}

/* One byte for each position, and then a zero. */
static void nodes_codec(struct codec *c, struct node_set *nodes)
{
    if (c->in) {
        for (uint8_t position; (position = reader_u8(c->in));) node_set_add(nodes, position);
        return;
    }
    NODE_SET_FOR_EACH (position, nodes) buf_u8(c->out, (uint8_t)position);
    buf_u8(c->out, 0);
}

static void report_codec(struct codec *c, struct wire_report *r)
{
    uint64_t *size[] = {&r->leads,           &r->keys,         &r->disk_bytes, &r->wal_bytes,
                        &r->disk_free_bytes, &r->memory_bytes, &r->ops_per_s,  &r->uptime_s};
    for (size_t i = 0; i < COUNT_OF(size); i++) codec_varint(c, size[i], UINT64_MAX);
    codec_varint(c, &r->uring, UINT64_MAX);
    codec_varint(c, &r->epoch, UINT64_MAX);
    codec_varint(c, &r->echo, UINT64_MAX);
    codec_varint(c, &r->write_us, UINT64_MAX);
    codec_varint(c, &r->slow_wal, UINT64_MAX);
    codec_varint(c, &r->complete, UINT64_MAX);
    codec_varint(c, &r->partitioned, UINT64_MAX);
    codec_varint(c, &r->reach, UINT64_MAX);
    codec_varint(c, &r->workers, UINT64_MAX);
    codec_varint(c, &r->tasks, UINT64_MAX);
    codec_varint(c, &r->pins, UINT64_MAX);
    codec_varint(c, &r->log_window_ms, UINT64_MAX);
    codec_varint(c, &r->wal_space, WAL_SPACE_NONE);
    bool has_key = r->master_key_id, has_unreached = !node_set_is_empty(r->unreached);
    bool has_attempt = r->settled_attempt, has_digests = r->access_digests;
    bool has_health =
        r->load_lag_us || r->starved_us || r->pause_ms || r->probation.cause || r->verdict.cause;
    codec_flags(c, CODEC_VARINT, UINT64_MAX, &r->disk_full, &r->stopping, &r->catching_up, &has_key,
                &r->stalled, &has_health, &r->may_not_return, &r->has_last_copy, &has_unreached,
                nullptr, &has_attempt, nullptr, nullptr, &has_digests, &r->has_set_aside,
                &r->doubts_log);
    if (has_attempt) codec_varint(c, &r->settled_attempt, UINT64_MAX);
    if (has_digests) codec_u64(c, &r->access_digests);
    if (has_health) health_codec(c, r);
    if (has_unreached) nodes_codec(c, &r->unreached);
    if (has_key) codec_u64(c, &r->master_key_id);
    if (r->master_key_id) codec_gauge(c, &r->encrypted_ppm, 1000000);
}

void wire_put_report(struct buf *out, const struct wire_report *r)
{
    CODEC_WRITE(report_codec, r, out);
}

void wire_get_report(struct reader *in, struct wire_report *r)
{
    CODEC_READ(report_codec, r, in);
}

static void transfer_codec(struct codec *c, struct wire_transfer *t)
{
    codec_varint(c, &t->from, UINT16_MAX);
    codec_gauge(c, &t->percent, 100);
    codec_gauge(c, &t->position, INT64_MAX);
    codec_gauge(c, &t->bytes, INT64_MAX);
    codec_gauge(c, &t->ms, INT64_MAX);
}

static void state_codec(struct codec *c, struct wire_state *s)
{
    codec_varint(c, &s->group, UINT64_MAX);
    codec_varint(c, &s->replica, UINT64_MAX);
    codec_varint(c, &s->checksum_origin, UINT64_MAX);
    codec_u64(c, &s->checksum);
    codec_u64(c, &s->checkpoint_checksum);
    codec_varint(c, &s->chosen, UINT64_MAX);
    codec_varint(c, &s->applied, UINT64_MAX);
    codec_varint(c, &s->flushed, UINT64_MAX);
    codec_varint(c, &s->log_first, UINT64_MAX);
    codec_varint(c, &s->keys, UINT64_MAX);
    codec_varint(c, &s->load, UINT64_MAX);
    bool claims = s->claim.slot_hi, weighs = s->live_bytes || s->disk_bytes || s->lasting_load;
    bool receives = s->transfer.from, has_ballot = s->ballot;
    codec_flags(c, CODEC_U8, UINT8_MAX, &s->leads, &s->has_lease, &s->suspect, &claims, &weighs,
                &receives, &has_ballot, &s->lacks_only_lost);
    if (has_ballot) codec_varint(c, &s->ballot, UINT64_MAX);
    if (weighs) {
        codec_varint(c, &s->live_bytes, UINT64_MAX);
        codec_varint(c, &s->disk_bytes, UINT64_MAX);
        codec_varint(c, &s->lasting_load, UINT64_MAX);
    }
    if (receives) transfer_codec(c, &s->transfer);
    if (!claims) return;
    codec_varint(c, &s->claim.row_epoch, UINT64_MAX);
    codec_u16(c, &s->claim.slot_lo, SLOT_COUNT);
    codec_u16(c, &s->claim.slot_hi, SLOT_COUNT);
    codec_require(c, s->claim.slot_lo < s->claim.slot_hi);
}

void wire_put_state(struct buf *out, const struct wire_state *s)
{
    CODEC_WRITE(state_codec, s, out);
}

bool wire_get_state(struct reader *r, struct wire_state *s)
{
    CODEC_READ(state_codec, s, r);
    return !r->bad;
}

static void join_codec(struct codec *c, struct wire_join *j)
{
    codec_u64(c, &j->disk);
    codec_u32(c, &j->capacity);
    codec_blob(c, &j->peer, SIZE_MAX);
    codec_blob(c, &j->client, SIZE_MAX);
    codec_blob(c, &j->http, SIZE_MAX);
    codec_blob(c, &j->zone, SIZE_MAX);
    codec_u8(c, &j->witness, UINT8_MAX);
    if (codec_more(c, true)) codec_u8(c, &j->cluster_version, UINT8_MAX);
    if (codec_more(c, j->node || j->lane.host)) codec_u16(c, &j->node, UINT16_MAX);
    if (!codec_more(c, j->lane.host)) return;
    c->in ? ring_lane_decode(c->in, &j->lane) : ring_lane_encode(&j->lane, c->out);
}

void wire_put_join(struct buf *out, const struct wire_join *j)
{
    size_t begun = wire_begin(out, WIRE_JOIN);
    CODEC_WRITE(join_codec, j, out);
    wire_end(out, begun);
}

bool wire_get_join(struct bytes payload, struct wire_join *j)
{
    return CODEC_DECODE(join_codec, j, payload);
}

void wire_put_probe(struct buf *out, bool from_first_seed, uint64_t run)
{
    size_t begun = wire_begin(out, WIRE_PROBE);
    buf_u8(out, from_first_seed);
    if (run) buf_u64(out, run);
    wire_end(out, begun);
}

bool wire_probe_is_from_first_seed(struct bytes payload)
{
    return payload.size && payload.data[0];
}

uint64_t wire_probe_run(struct bytes payload)
{
    struct reader r = reader_of(payload);
    (void)reader_u8(&r);
    return reader_remaining(&r) >= 8 ? reader_u64(&r) : 0;
}

void wire_put_seed(struct buf *out, const struct wire_seed *s)
{
    size_t begun = wire_begin(out, WIRE_SEED);
    buf_u64(out, s->disk);
    buf_u64(out, s->cluster);
    buf_u8(out, s->witness);
    buf_u8(out, s->knows_of_cluster);
    buf_blob(out, s->peer);
    buf_u8(out, s->initial_count);
    for (int i = 0; i < s->initial_count; i++) {
        buf_blob(out, s->initial[i].peer);
        buf_u64(out, s->initial[i].disk);
    }
    if (s->restored) {
        buf_u64(out, s->restored);
        buf_u8(out, s->restored_node);
    }
    wire_end(out, begun);
}

bool wire_get_seed(struct bytes payload, struct wire_seed *s)
{
    struct reader r = reader_of(payload);
    s->disk = reader_u64(&r);
    s->cluster = reader_u64(&r);
    s->witness = reader_u8(&r) != 0;
    s->knows_of_cluster = reader_u8(&r) != 0;
    s->peer = reader_blob(&r);
    s->initial_count = reader_u8(&r);
    if (s->initial_count > NODE_INITIAL_NODES_MAX || (s->initial_count && !s->cluster))
        return false;
    for (int i = 0; i < s->initial_count; i++) {
        s->initial[i].peer = reader_blob(&r);
        s->initial[i].disk = reader_u64(&r);
    }
    s->restored = reader_remaining(&r) ? reader_u64(&r) : 0;
    s->restored_node = s->restored ? reader_u8(&r) : 0;
    return !r.bad && s->disk;
}

void wire_put_joined(struct buf *out, const struct wire_joined *j)
{
    size_t begun = wire_begin(out, WIRE_JOINED);
    buf_u16(out, j->node);
    buf_u64(out, j->cluster);
    buf_append_bytes(out, j->rows);
    wire_end(out, begun);
}

bool wire_get_joined(struct bytes payload, struct wire_joined *j)
{
    struct reader r = reader_of(payload);
    j->node = reader_u16(&r);
    j->cluster = reader_u64(&r);
    j->rows = reader_take(&r, reader_remaining(&r));
    return !r.bad;
}

void wire_put_create(struct buf *out, const struct wire_create *c)
{
    size_t begun = wire_begin(out, WIRE_CREATE);
    buf_u32(out, c->group);
    buf_u16(out, c->replica);
    buf_u16(out, c->slot_lo);
    buf_u16(out, c->slot_hi);
    buf_u64(out, c->config_id.position);
    buf_u64(out, c->config_id.origin);
    buf_blob(out, c->config);
    wire_end(out, begun);
}

bool wire_get_create(struct bytes payload, struct wire_create *c)
{
    struct reader r = reader_of(payload);
    c->group = reader_u32(&r);
    c->replica = reader_u16(&r);
    c->slot_lo = reader_u16(&r);
    c->slot_hi = reader_u16(&r);
    c->config_id.position = reader_u64(&r);
    c->config_id.origin = reader_u64(&r);
    c->config = reader_blob(&r);
    return !r.bad && c->replica && c->slot_lo < c->slot_hi && c->slot_hi <= SLOT_COUNT;
}

void wire_put_snap(struct buf *out, uint8_t type, const struct wire_snap *s)
{
    size_t begun = wire_begin(out, type);
    buf_u32(out, s->group);
    buf_u16(out, s->replica);
    buf_u64(out, s->id);
    buf_u64(out, s->sequence);
    buf_u8(out, s->status);
    buf_append_bytes(out, s->bytes);
    wire_end(out, begun);
}

bool wire_get_snap(struct bytes payload, struct wire_snap *s)
{
    struct reader r = reader_of(payload);
    s->group = reader_u32(&r);
    s->replica = reader_u16(&r);
    s->id = reader_u64(&r);
    s->sequence = reader_u64(&r);
    s->status = reader_u8(&r);
    s->bytes = reader_take(&r, reader_remaining(&r));
    return !r.bad && s->status <= WIRE_SNAP_UNREADABLE;
}

/* Flags in the database byte of a command, because its flags byte has no free bit. */
#define DB_WITH_FOLLOW_EPOCH 0x80
#define DB_LATE              0x40
/* A database byte of 0 is otherwise omitted. A ballot, a byte with `is_woken` and twice the
 * caller's order, and the real database byte follow it. */
#define DB_WITH_PROMISED 0
/* This bit is set in both RESP versions. It is cleared in a command that has an attempt. */
#define VERSION_WITHOUT_ATTEMPT 0x02

void wire_put_command_head(struct buf *rows, const struct wire_command *c)
{
    uint8_t db = c->caller.db | (c->caller.follow_epoch ? DB_WITH_FOLLOW_EPOCH : 0) |
                 (c->late ? DB_LATE : 0);
    buf_varint(rows, c->id);
    buf_varint(rows, c->client);
    buf_varint(rows, c->group);
    uint8_t version = c->attempt ? c->caller.version - VERSION_WITHOUT_ATTEMPT : c->caller.version;
    bool has_place = c->publisher.epoch || c->publisher.is_muted;
    bool is_extended = c->promised || c->caller.is_woken || c->caller.order;
    buf_u8(rows, (uint8_t)(version | (c->traced ? 0x80 : 0) | (c->slot_hi ? 0x40 : 0) |
                           (db || is_extended ? 0x20 : 0) | (c->caller.user_id ? 0x10 : 0) |
                           (has_place ? 0x08 : 0) | (c->caller.no_touch ? 0x04 : 0)));
    if (is_extended) {
        buf_u8(rows, DB_WITH_PROMISED);
        buf_varint(rows, c->promised);
        buf_u8(rows, (uint8_t)(c->caller.is_woken | c->caller.order << 1));
    }
    if (db || is_extended) buf_u8(rows, db);
    if (c->caller.follow_epoch) buf_u32(rows, c->caller.follow_epoch);
    if (c->caller.user_id) buf_u32(rows, c->caller.user_id);
    if (has_place) {
        buf_u64(rows, c->publisher.id);
        if (c->publisher.is_muted) buf_u8(rows, 0); /* any other place has an epoch above 0 */
        buf_varint(rows, c->publisher.epoch);
    }
    if (c->slot_hi) {
        buf_u16(rows, c->slot_lo);
        buf_u16(rows, c->slot_hi);
    }
    if (c->attempt) {
        uint8_t *start = buf_reserve(rows, 4 * 10), *at = varint_write(start, c->attempt);
        at = varint_write(varint_write(at, c->ballot), c->unanswered);
        rows->size += (size_t)(varint_write(at, c->waited_ms) - start);
    }
    buf_varint(rows, c->reply_credit);
    buf_varint(rows, c->args.count);
    for (uint32_t i = 0; i + 1 < c->args.count; i++) buf_blob(rows, c->args.v[i]);
    if (c->args.count) buf_varint(rows, c->args.v[c->args.count - 1].size);
}

void wire_put_command(struct buf *rows, const struct wire_command *c)
{
    wire_put_command_head(rows, c);
    if (c->args.count) buf_append_bytes(rows, c->args.v[c->args.count - 1]);
}

bool wire_get_command(struct reader *r, struct wire_command *c, struct buf *storage)
{
    c->id = reader_varint(r);
    c->client = reader_varint(r);
    c->group = (uint32_t)reader_varint(r);
    uint8_t flags = reader_u8(r);
    c->traced = (flags & 0x80) != 0;
    bool ranged = (flags & 0x40) != 0;
    c->caller.db = flags & 0x20 ? reader_u8(r) : 0;
    c->promised = 0;
    uint8_t state = 0;
    if (flags & 0x20 && c->caller.db == DB_WITH_PROMISED) {
        c->promised = reader_varint(r);
        state = reader_u8(r);
        c->caller.db = reader_u8(r);
    }
    if (state >> 1 > CALLER_ORDER_KEPT) return false;
    c->caller.is_woken = state & 1;
    c->caller.order = state >> 1;
    c->caller.follow_epoch = c->caller.db & DB_WITH_FOLLOW_EPOCH ? reader_u32(r) : 0;
    c->late = c->caller.db & DB_LATE;
    c->caller.db &= DB_LATE - 1;
    _Static_assert(KEYS_DATABASES == DB_LATE, "every value of the remaining bits is a database");
    c->caller.user_id = flags & 0x10 ? reader_u32(r) : 0;
    c->publisher = (struct publisher){0};
    if (flags & 0x08) {
        c->publisher.id = reader_u64(r);
        c->publisher.epoch = reader_varint(r);
        c->publisher.is_muted = !c->publisher.epoch;
        if (c->publisher.is_muted) c->publisher.epoch = reader_varint(r);
    }
    c->caller.no_touch = (flags & 0x04) != 0;
    c->caller.version = (flags & 0x03) | VERSION_WITHOUT_ATTEMPT;
    c->slot_lo = ranged ? reader_u16(r) : 0;
    c->slot_hi = ranged ? reader_u16(r) : 0;
    if (c->slot_hi > SLOT_COUNT || (ranged && c->slot_lo >= c->slot_hi)) return false;
    c->attempt = flags & VERSION_WITHOUT_ATTEMPT ? 0 : reader_varint(r);
    c->ballot = c->attempt ? reader_varint(r) : 0;
    c->unanswered = c->attempt ? (uint32_t)reader_varint(r) : 0;
    c->waited_ms = c->attempt ? (uint32_t)reader_varint(r) : 0;
    c->reply_credit = reader_varint(r);
    uint64_t count = reader_varint(r);
    if (r->bad || count > RESP_ARGS_MAX || count > reader_remaining(r)) return false;

    buf_clear(storage);
    struct bytes *v = (struct bytes *)(void *)buf_reserve(storage, (size_t)count * sizeof *v);
    for (uint64_t i = 0; i < count; i++) v[i] = reader_blob(r);
    c->args = (struct cmd_args){v, (uint32_t)count};
    return !r->bad && (c->attempt || flags & VERSION_WITHOUT_ATTEMPT);
}

void wire_put_reply(struct buf *rows, const struct wire_reply *r)
{
    buf_varint(rows, r->id);
    buf_u8(rows, r->status | (r->messages.size ? WITH_MESSAGES : 0) |
                     (r->compute_us ? WITH_COMPUTE : 0) | (r->failure ? WITH_FAILURE : 0));
    buf_varint(rows, r->visible_position);
    buf_blob(rows, r->reply);
    if (r->messages.size) buf_blob(rows, r->messages);
    if (r->compute_us) buf_varint(rows, r->compute_us);
    if (!r->failure) return;
    buf_u8(rows, failure_outcome(r->failure));
    buf_u8(rows, r->failure);
}

bool wire_get_reply(struct reader *r, struct wire_reply *reply)
{
    reply->id = reader_varint(r);
    reply->status = reader_u8(r);
    reply->visible_position = reader_varint(r);
    reply->reply = reader_blob(r);
    reply->messages = reply->status & WITH_MESSAGES ? reader_blob(r) : (struct bytes){0};
    reply->compute_us = reply->status & WITH_COMPUTE ? (uint32_t)reader_varint(r) : 0;
    uint8_t outcome = reply->status & WITH_FAILURE ? reader_u8(r) : OUTCOME_DONE;
    reply->failure = outcome ? failure_decode(outcome, reader_u8(r)) : FAILURE_NONE;
    reply->status &= WITH_FAILURE - 1;
    return !r->bad && reply->status <= WIRE_OTHER_BALLOT && outcome <= OUTCOME_UNKNOWN;
}
