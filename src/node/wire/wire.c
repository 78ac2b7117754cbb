#include "node/wire/wire.h"
#include "node/wire/chunking.h"
#include "base/array.h"
#include "base/assert.h"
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

void wire_put_hello(struct buf *out, const struct wire_hello *h)
{
    size_t begun = wire_begin(out, WIRE_HELLO);
    buf_u64(out, h->cluster);
    buf_u16(out, h->node);
    buf_u64(out, h->disk);
    buf_u64(out, h->incarnation);
    for (int i = 0; i < IDENTITY_INCARNATIONS; i++) buf_u64(out, h->history.id[i]);
    buf_u64(out, h->wal_end);
    buf_u64(out, h->receiver_disk);
    buf_blob(out, h->peer);
    buf_blob(out, h->client);
    buf_blob(out, h->http);
    buf_blob(out, h->zone);
    buf_u8(out, h->cluster_version);
    buf_varint(out, h->groups);
    buf_blob(out, h->colocation);
    buf_u16(out, h->sentinel_port[0]);
    buf_u16(out, h->sentinel_port[1]);
    buf_u8(out, h->protocol);
    if (h->options.size) buf_blob(out, h->options);
    wire_end(out, begun);
}

bool wire_get_hello(struct bytes payload, struct wire_hello *h)
{
    struct reader r = reader_of(payload);
    h->cluster = reader_u64(&r);
    h->node = reader_u16(&r);
    h->disk = reader_u64(&r);
    h->incarnation = reader_u64(&r);
    for (int i = 0; i < IDENTITY_INCARNATIONS; i++) h->history.id[i] = reader_u64(&r);
    h->wal_end = reader_u64(&r);
    h->receiver_disk = reader_u64(&r);
    h->peer = reader_blob(&r);
    h->client = reader_blob(&r);
    h->http = reader_blob(&r);
    h->zone = reader_blob(&r);
    /* A sender below CLUSTER_VERSION_MIN may stop here. It must still be told why it is rejected.
     */
    h->cluster_version = reader_remaining(&r) ? reader_u8(&r) : 0;
    h->groups = reader_remaining(&r) ? (uint32_t)reader_bounded(&r, NODE_GROUPS_MAX) : 0;
    h->colocation = reader_remaining(&r) ? reader_blob(&r) : BYTES("");
    for (int i = 0; i < 2; i++) h->sentinel_port[i] = reader_remaining(&r) ? reader_u16(&r) : 0;
    h->protocol = reader_remaining(&r) ? reader_u8(&r) : 0;
    h->options = reader_remaining(&r) ? reader_blob(&r) : BYTES("");
    return !r.bad;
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

#define REPORT_HAS_ENCRYPTION 8u    /* a flag: two more fields follow */
#define REPORT_HAS_ATTEMPT    1024u /* a flag: one more field follows */
#define REPORT_HAS_DIGESTS    8192u /* a flag: one more field follows */
#define REPORT_HAS_UNREACHED  256u  /* a flag: the list of put_nodes follows */
#define REPORT_MAY_NOT_RETURN 64u
#define REPORT_HAS_LAST_COPY  128u
#define REPORT_HAS_HEALTH     32u /* a flag: the fields of put_health follow */

static void put_probation(struct buf *out, const struct probation *p)
{
    buf_varint(out, p->cause);
    if (!p->cause) return;
    buf_varint(out, p->sick);
    buf_varint(out, p->left_s);
}

static struct probation get_probation(struct reader *in)
{
    struct probation p = {.cause = (uint8_t)reader_bounded(in, SICKNESSES - 1)};
    if (in->bad || !p.cause) return (struct probation){0};
    p.sick = reader_bounded(in, 1);
    p.left_s = (uint32_t)reader_bounded(in, UINT32_MAX);
    return p;
}

static bool has_health(const struct wire_report *r)
{
    return r->load_lag_us || r->starved_us || r->pause_ms || r->probation.cause || r->verdict.cause;
}

static void put_health(struct buf *out, const struct wire_report *r)
{
    buf_varint(out, r->load_lag_us);
    buf_varint(out, r->starved_us);
    buf_varint(out, r->pause_ms);
    put_probation(out, &r->probation);
    put_probation(out, &r->verdict);
}

static void get_health(struct reader *in, struct wire_report *r)
{
    r->load_lag_us = reader_varint(in);
    r->starved_us = reader_varint(in);
    r->pause_ms = reader_bounded(in, UINT16_MAX);
    r->probation = get_probation(in);
    r->verdict = get_probation(in);
}

/* One byte for each position, and then a zero. */
static void put_nodes(struct buf *out, const struct node_set *nodes)
{
    NODE_SET_FOR_EACH (position, nodes) buf_u8(out, (uint8_t)position);
    buf_u8(out, 0);
}

static void get_nodes(struct reader *in, struct node_set *nodes)
{
    for (uint8_t position; (position = reader_u8(in));) node_set_add(nodes, position);
}

void wire_put_report(struct buf *out, const struct wire_report *r)
{
    /* cluster version 0 reads either bit as a full disk */
    uint64_t unfit = r->disk_full + 2u * r->stopping + 4u * r->catching_up + 16u * r->stalled;
    if (r->may_not_return) unfit += REPORT_MAY_NOT_RETURN;
    if (r->has_last_copy) unfit += REPORT_HAS_LAST_COPY;
    if (r->settled_attempt) unfit += REPORT_HAS_ATTEMPT;
    if (r->master_key_id) unfit += REPORT_HAS_ENCRYPTION;
    if (r->access_digests) unfit += REPORT_HAS_DIGESTS;
    if (!node_set_is_empty(r->unreached)) unfit += REPORT_HAS_UNREACHED;
    if (has_health(r)) unfit += REPORT_HAS_HEALTH;
    const uint64_t v[] = {
        r->leads,        r->keys,      r->disk_bytes, r->wal_bytes, r->disk_free_bytes,
        r->memory_bytes, r->ops_per_s, r->uptime_s,   r->uring,     r->epoch,
        r->echo,         r->write_us,  r->slow_wal,   r->complete,  r->partitioned,
        r->reach,        r->workers,   r->tasks,      r->pins,      r->log_window_ms,
        r->wal_space,    unfit};
    for (size_t i = 0; i < COUNT_OF(v); i++) buf_varint(out, v[i]);
    if (r->settled_attempt) buf_varint(out, r->settled_attempt);
    if (r->access_digests) buf_u64(out, r->access_digests);
    if (has_health(r)) put_health(out, r);
    if (unfit & REPORT_HAS_UNREACHED) put_nodes(out, &r->unreached);
    if (!r->master_key_id) return;
    buf_u64(out, r->master_key_id);
    buf_varint(out, r->encrypted_ppm);
}

void wire_get_report(struct reader *in, struct wire_report *r)
{
    *r = (struct wire_report){0};
    uint64_t *v[] = {&r->leads,           &r->keys,         &r->disk_bytes, &r->wal_bytes,
                     &r->disk_free_bytes, &r->memory_bytes, &r->ops_per_s,  &r->uptime_s};
    for (size_t i = 0; i < COUNT_OF(v); i++) *v[i] = reader_varint(in);
    r->uring = reader_varint(in) != 0;
    r->epoch = reader_varint(in);
    r->echo = reader_varint(in);
    r->write_us = reader_varint(in);
    r->slow_wal = reader_varint(in) != 0;
    r->complete = reader_varint(in) != 0;
    r->partitioned = reader_varint(in) != 0;
    r->reach = reader_varint(in);
    r->workers = reader_varint(in);
    r->tasks = reader_varint(in);
    r->pins = reader_varint(in);
    r->log_window_ms = reader_varint(in);
    r->wal_space = (uint8_t)reader_bounded(in, WAL_SPACE_NONE);
    uint64_t unfit = reader_varint(in);
    r->disk_full = unfit & 1;
    r->stopping = unfit & 2;
    r->catching_up = unfit & 4;
    r->stalled = unfit & 16;
    r->has_last_copy = unfit & REPORT_HAS_LAST_COPY;
    r->may_not_return = unfit & REPORT_MAY_NOT_RETURN;
    r->settled_attempt = unfit & REPORT_HAS_ATTEMPT ? reader_varint(in) : 0;
    r->access_digests = unfit & REPORT_HAS_DIGESTS ? reader_u64(in) : 0;
    if (unfit & REPORT_HAS_HEALTH) get_health(in, r);
    if (unfit & REPORT_HAS_UNREACHED) get_nodes(in, &r->unreached);
    r->master_key_id = unfit & REPORT_HAS_ENCRYPTION ? reader_u64(in) : 0;
    r->encrypted_ppm = r->master_key_id ? reader_bounded(in, 1000000) : 0;
}

static void put_transfer(struct buf *out, const struct wire_transfer *t)
{
    const uint64_t v[] = {t->from, t->percent, t->position, t->bytes, t->ms};
    for (size_t i = 0; i < COUNT_OF(v); i++) buf_varint(out, v[i]);
}

static void get_transfer(struct reader *r, struct wire_transfer *t)
{
    t->from = (uint16_t)reader_bounded(r, UINT16_MAX);
    t->percent = (uint8_t)reader_bounded(r, 100);
    t->position = reader_bounded(r, INT64_MAX);
    t->bytes = reader_bounded(r, INT64_MAX);
    t->ms = reader_bounded(r, INT64_MAX);
}

void wire_put_state(struct buf *out, const struct wire_state *s)
{
    buf_varint(out, s->group);
    buf_varint(out, s->replica);
    buf_varint(out, s->checksum_origin);
    buf_u64(out, s->checksum);
    buf_u64(out, s->checkpoint_checksum);
    buf_varint(out, s->chosen);
    buf_varint(out, s->applied);
    buf_varint(out, s->flushed);
    buf_varint(out, s->log_first);
    buf_varint(out, s->keys);
    buf_varint(out, s->load);
    bool claims = s->claim.slot_hi, weighs = s->live_bytes || s->disk_bytes || s->lasting_load;
    bool receives = s->transfer.from;
    buf_u8(out,
           (uint8_t)(s->leads | s->has_lease << 1 | s->suspect << 2 | claims << 3 | weighs << 4 |
                     receives << 5 | (s->ballot != 0) << 6 | s->lacks_only_lost << 7));
    if (s->ballot) buf_varint(out, s->ballot);
    if (weighs) {
        buf_varint(out, s->live_bytes);
        buf_varint(out, s->disk_bytes);
        buf_varint(out, s->lasting_load);
    }
    if (receives) put_transfer(out, &s->transfer);
    if (!claims) return;
    buf_varint(out, s->claim.row_epoch);
    buf_u16(out, s->claim.slot_lo);
    buf_u16(out, s->claim.slot_hi);
}

bool wire_get_state(struct reader *r, struct wire_state *s)
{
    s->group = (uint32_t)reader_varint(r);
    s->replica = (uint16_t)reader_varint(r);
    s->checksum_origin = reader_varint(r);
    s->checksum = reader_u64(r);
    s->checkpoint_checksum = reader_u64(r);
    s->chosen = reader_varint(r);
    s->applied = reader_varint(r);
    s->flushed = reader_varint(r);
    s->log_first = reader_varint(r);
    s->keys = reader_varint(r);
    s->load = reader_varint(r);
    uint8_t flags = reader_u8(r);
    s->leads = (flags & 1) != 0;
    s->has_lease = (flags & 2) != 0;
    s->suspect = (flags & 4) != 0;
    s->lacks_only_lost = (flags & 128) != 0;
    s->ballot = flags & 64 ? reader_varint(r) : 0;
    s->live_bytes = flags & 16 ? reader_varint(r) : 0;
    s->disk_bytes = flags & 16 ? reader_varint(r) : 0;
    s->lasting_load = flags & 16 ? reader_varint(r) : 0;
    s->claim = (struct slot_claim){0};
    s->transfer = (struct wire_transfer){0};
    if (flags & 32) get_transfer(r, &s->transfer);
    if (!(flags & 8)) return !r->bad;
    s->claim.row_epoch = reader_varint(r);
    s->claim.slot_lo = reader_u16(r);
    s->claim.slot_hi = reader_u16(r);
    return !r->bad && s->claim.slot_lo < s->claim.slot_hi && s->claim.slot_hi <= SLOT_COUNT;
}

void wire_put_join(struct buf *out, const struct wire_join *j)
{
    size_t begun = wire_begin(out, WIRE_JOIN);
    buf_u64(out, j->disk);
    buf_u32(out, j->capacity);
    buf_blob(out, j->peer);
    buf_blob(out, j->client);
    buf_blob(out, j->http);
    buf_blob(out, j->zone);
    buf_u8(out, j->witness);
    buf_u8(out, j->cluster_version);
    if (j->node || j->lane.host) buf_u16(out, j->node);
    if (j->lane.host) ring_lane_encode(&j->lane, out);
    wire_end(out, begun);
}

bool wire_get_join(struct bytes payload, struct wire_join *j)
{
    struct reader r = reader_of(payload);
    j->disk = reader_u64(&r);
    j->capacity = reader_u32(&r);
    j->peer = reader_blob(&r);
    j->client = reader_blob(&r);
    j->http = reader_blob(&r);
    j->zone = reader_blob(&r);
    j->witness = reader_u8(&r) != 0;
    j->cluster_version = reader_remaining(&r) ? reader_u8(&r) : 0;
    j->node = reader_remaining(&r) ? reader_u16(&r) : 0;
    j->lane = (struct ring_lane){0};
    if (reader_remaining(&r)) ring_lane_decode(&r, &j->lane);
    return !r.bad;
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
    buf_u8(rows, (uint8_t)(version | (c->traced ? 0x80 : 0) | (c->slot_hi ? 0x40 : 0) |
                           (db ? 0x20 : 0) | (c->caller.user_id ? 0x10 : 0) |
                           (has_place ? 0x08 : 0) | (c->caller.no_touch ? 0x04 : 0)));
    if (db) buf_u8(rows, db);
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
