#include "node/wire/identity.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"

#define IDENTITY_FILE   "identity"
#define IDENTITY_COPIES 4
#define IDENTITY_MAGIC  0x797469746e656469u /* "identity" */
/* Version 1 lacks the incarnation history and later fields. Version 3 adds the colocation rules. It
 * is written only if there are rules, so that a release that would ignore them does not start. */
#define IDENTITY_VERSION 3

/* A copy is magic:8, version:4, body size:4, body checksum:8, body. Only the blocks that it needs
 * are written. */
#define COPY_BYTES    (2 * IO_BLOCK)
#define IDENTITY_HEAD 24

/* Flags of the body. */
enum { FLAG_BOOTSTRAPPED = 1, FLAG_WITNESS = 2, FLAG_ROLLED_BACK = 4, FLAGS = 7 };

static void history_encode(const struct identity *id, struct buf *out)
{
    uint16_t known = 0;
    for (int i = 0; i < IDENTITY_INCARNATIONS; i++) buf_u64(out, id->history.id[i]);
    for (int i = 1; i <= NODE_POSITIONS; i++)
        if (id->known[i].id) known++;
    buf_u16(out, known);
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        if (!id->known[i].id) continue;
        buf_u16(out, id->known[i].node);
        buf_u64(out, id->known[i].number);
        buf_u64(out, id->known[i].id);
    }
}

static bool history_decode(struct reader *r, struct identity *id)
{
    for (int i = 0; i < IDENTITY_INCARNATIONS; i++) id->history.id[i] = reader_u64(r);
    for (uint16_t known = reader_u16(r); known && !r->bad; known--) {
        uint16_t node = reader_u16(r);
        if (node == 0 || node > NODE_ID_MAX) return false;
        id->known[node_position(node)].node = node;
        id->known[node_position(node)].number = reader_u64(r);
        id->known[node_position(node)].id = reader_u64(r);
    }
    return !r->bad;
}

static void rejections_encode(const struct identity *id, struct buf *out)
{
    for (int i = 0; i < IDENTITY_REJECTIONS && id->rejection[i].node; i++) {
        buf_u16(out, id->rejection[i].node);
        buf_u64(out, id->rejection[i].wal_synced);
        buf_u64(out, id->rejection[i].run_id);
    }
}

static void rejections_decode(struct reader *r, struct identity *id)
{
    for (int i = 0; i < IDENTITY_REJECTIONS && reader_remaining(r); i++) {
        id->rejection[i].node = reader_u16(r);
        id->rejection[i].wal_synced = reader_u64(r);
        id->rejection[i].run_id = reader_u64(r);
    }
}

static void body_encode(const struct identity *id, struct buf *out)
{
    buf_u64(out, id->sequence);
    buf_u64(out, id->cluster);
    buf_u16(out, id->node);
    buf_u64(out, id->disk);
    buf_u64(out, id->incarnation);
    buf_u32(out, id->groups);
    buf_u32(out, id->replicas);
    buf_u8(out,
           (uint8_t)((id->bootstrapped ? FLAG_BOOTSTRAPPED : 0) | (id->witness ? FLAG_WITNESS : 0) |
                     (id->rolled_back ? FLAG_ROLLED_BACK : 0)));
    buf_u16(out, id->node_count);
    for (int i = 1; i <= id->node_count; i++) {
        buf_blob(out, bytes_str(id->address[i]));
        buf_u64(out, id->disks[i]);
    }
    history_encode(id, out);
    buf_blob(out, bytes_str(id->join));
    if (id->colocation.text[0]) buf_blob(out, bytes_str(id->colocation.text));
    bool has_unset = id->clock_was_unset || id->rejection[0].node;
    bool has_clock = id->data_ahead_ms || has_unset;
    bool has_more = id->restored || has_clock;
    if (id->client_id_blocks || has_more) buf_varint(out, id->client_id_blocks);
    if (has_more) buf_u64(out, id->restored);
    if (has_clock) buf_varint(out, (uint64_t)id->data_ahead_ms);
    if (has_unset) buf_u8(out, id->clock_was_unset);
    rejections_encode(id, out);
}

static bool text_decode(struct reader *r, char *text, size_t size)
{
    struct bytes a = reader_blob(r);
    if (a.size >= size) return false;
    if (a.size) memcpy(text, a.data, a.size);
    return !r->bad;
}

static bool body_decode(struct bytes body, uint32_t version, struct identity *id)
{
    struct reader r = reader_of(body);
    *id = (struct identity){0};
    id->sequence = reader_u64(&r);
    id->cluster = reader_u64(&r);
    id->node = reader_u16(&r);
    id->disk = reader_u64(&r);
    id->incarnation = reader_u64(&r);
    id->groups = reader_u32(&r);
    id->replicas = reader_u32(&r);
    uint8_t flags = reader_u8(&r);
    id->bootstrapped = flags & FLAG_BOOTSTRAPPED;
    id->witness = flags & FLAG_WITNESS;
    id->rolled_back = flags & FLAG_ROLLED_BACK;
    id->node_count = reader_u16(&r);
    if (r.bad || id->node_count > NODE_INITIAL_NODES_MAX || id->node > NODE_ID_MAX) return false;
    bool initial_member = id->node_count > 0;
    if (flags > FLAGS || (initial_member && id->witness)) return false;
    if (initial_member && (id->node == 0 || id->node > id->node_count)) return false;
    if (initial_member && (id->groups == 0 || id->groups > NODE_GROUPS_MAX || id->replicas == 0))
        return false;
    if (!initial_member && (id->node == 0) != (id->cluster == 0)) return false;
    for (int i = 1; i <= id->node_count; i++) {
        if (!text_decode(&r, id->address[i], sizeof id->address[i])) return false;
        id->disks[i] = reader_u64(&r);
    }
    if (version == 1) return !r.bad;
    if (!history_decode(&r, id) || !text_decode(&r, id->join, sizeof id->join)) return false;
    if (version > 2 && !colocation_decode(reader_blob(&r), &id->colocation)) return false;
    if (reader_remaining(&r)) id->client_id_blocks = reader_varint(&r);
    if (reader_remaining(&r)) id->restored = reader_u64(&r);
    if (reader_remaining(&r)) id->data_ahead_ms = (int64_t)reader_bounded(&r, INT64_MAX / 2);
    if (reader_remaining(&r)) id->clock_was_unset = reader_u8(&r);
    rejections_decode(&r, id);
    return !r.bad;
}

static bool copy_decode(const uint8_t *block, struct identity *id)
{
    struct reader r = reader_of(bytes_of(block, COPY_BYTES));
    uint64_t magic = reader_u64(&r);
    uint32_t version = reader_u32(&r), size = reader_u32(&r);
    uint64_t checksum = reader_u64(&r);
    if (magic != IDENTITY_MAGIC || version == 0 || version > IDENTITY_VERSION ||
        size > COPY_BYTES - IDENTITY_HEAD)
        return false;
    struct bytes body = reader_take(&r, size);
    return hash64(body, IDENTITY_MAGIC) == checksum && body_decode(body, version, id);
}

enum identity_result identity_load(struct io *io, struct identity *id)
{
    struct io_file *file;
    struct identity copy;
    uint8_t block[COPY_BYTES];
    int good = 0, last_written = -1, error = io_file_open(io, IDENTITY_FILE, 0, &file);

    if (error == -2 /* ENOENT */) return IDENTITY_NONE;
    if (error) return IDENTITY_E_IO;
    *id = (struct identity){0};
    for (uint64_t i = 0; i < IDENTITY_COPIES; i++) {
        if (io_file_read_blocking(io, file, block, sizeof block, i * COPY_BYTES) !=
            (int64_t)sizeof block)
            continue;
        for (size_t b = 0; b < sizeof block; b++)
            if (block[b]) last_written = (int)i;
        if (!copy_decode(block, &copy)) continue;
        good++;
        if (copy.sequence > id->sequence) *id = copy;
    }
    io_file_close(io, file);
    if (good >= 2) return IDENTITY_FOUND;
    /* Copies are written in order, so a crash during the very first save leaves only the first
     * copy. */
    return last_written <= 0 ? IDENTITY_NONE : IDENTITY_E_DAMAGED;
}

int identity_save(struct io *io, struct identity *id)
{
    struct io_file *file;
    SCOPED_BUF body = {0}, block = {0};
    int error = io_file_open(io, IDENTITY_FILE, IDENTITY_COPIES * COPY_BYTES, &file);
    if (error) return error;

    id->sequence++;
    body_encode(id, &body);
    ASSERT(body.size <= COPY_BYTES - IDENTITY_HEAD);
    buf_u64(&block, IDENTITY_MAGIC);
    buf_u32(&block, id->colocation.text[0] ? IDENTITY_VERSION : 2);
    buf_u32(&block, (uint32_t)body.size);
    buf_u64(&block, hash64(buf_bytes(&body), IDENTITY_MAGIC));
    buf_append_bytes(&block, buf_bytes(&body));
    size_t size = block.size <= IO_BLOCK ? IO_BLOCK : COPY_BYTES;
    memset(buf_reserve(&block, size - block.size), 0, size - block.size);
    for (uint64_t i = 0; i < IDENTITY_COPIES && !error; i++)
        error = io_file_write_blocking(io, file, block.data, size, i * COPY_BYTES);
    io_file_close(io, file);
    return error;
}

void identity_new_incarnation(struct identity *id, uint64_t random)
{
    memmove(&id->history.id[1], &id->history.id[0],
            sizeof id->history.id - sizeof id->history.id[0]);
    id->history.id[0] = random | 1;
    id->incarnation++;
}

/* Returns the index of the node's rejection, or -1. */
static int rejection_find(const struct identity *id, uint16_t node)
{
    for (int i = 0; i < IDENTITY_REJECTIONS && id->rejection[i].node; i++)
        if (id->rejection[i].node == node) return i;
    return -1;
}

void identity_forget_peers(struct identity *id)
{
    for (int i = 1; i <= NODE_POSITIONS; i++)
        if (rejection_find(id, id->known[i].node) < 0) id->known[i] = (struct incarnation){0};
}

void identity_forget_rejections(struct identity *id)
{
    memset(id->known, 0, sizeof id->known);
    memset(id->rejection, 0, sizeof id->rejection);
    if (id->rolled_back) id->join[0] = 0;
    id->rolled_back = false;
}

/* An incarnation older than the history is compared by number only, because a node that was down
 * for long may have missed all later starts. */
enum identity_verdict identity_compare(struct incarnation known, uint64_t incarnation,
                                       const uint64_t *history)
{
    if (!known.id) return IDENTITY_LATER;
    if (known.number > incarnation) return IDENTITY_ROLLED_BACK;
    uint64_t ago = incarnation - known.number;
    if (ago < IDENTITY_INCARNATIONS && history[ago] != known.id) return IDENTITY_ROLLED_BACK;
    return ago ? IDENTITY_LATER : IDENTITY_SAME;
}

static struct incarnation known_of(const struct identity *id, uint16_t node)
{
    struct incarnation known = id->known[node_position(node)];
    return known.node == node ? known : (struct incarnation){0};
}

static bool history_has(const struct identity_claim *peer, uint64_t run_id)
{
    for (int i = 0; run_id && i < IDENTITY_INCARNATIONS; i++)
        if (peer->history[i] == run_id) return true;
    return false;
}

bool identity_is_reached(const struct identity *id, const struct identity_claim *peer,
                         uint64_t reached_run)
{
    return peer->history[0] == reached_run || peer->history[0] == known_of(id, peer->node).id;
}

/* For the last known incarnation the end of the WAL decides, because the disk may have been copied
 * during that incarnation. */
bool identity_admits(const struct identity *id, const struct identity_claim *peer,
                     uint64_t wal_synced)
{
    struct incarnation known = known_of(id, peer->node);
    enum identity_verdict verdict = identity_compare(known, peer->incarnation, peer->history);
    if (verdict != IDENTITY_LATER) return verdict == IDENTITY_SAME;
    if (peer->wal_end < wal_synced) return false;
    int at = rejection_find(id, peer->node);
    if (at < 0) return true;
    /* A rejected disk raises its number with each restart, and may extend its WAL with the help of
     * nodes that know less. It needs proof. */
    const struct identity_rejection *r = &id->rejection[at];
    return history_has(peer, known.id) && !history_has(peer, r->run_id) &&
           peer->wal_end >= r->wal_synced;
}

bool identity_note_rejection(struct identity *id, const struct identity_claim *peer,
                             uint64_t wal_synced)
{
    struct incarnation known = known_of(id, peer->node);
    if (!known.id) return false; /* there is no evidence to keep */
    int at = rejection_find(id, peer->node);
    bool is_new = at < 0;
    if (is_new) {
        memmove(&id->rejection[1], &id->rejection[0], sizeof id->rejection - sizeof *id->rejection);
        id->rejection[at = 0] = (struct identity_rejection){.node = peer->node};
    }
    struct identity_rejection *r = &id->rejection[at], before = *r;
    if (wal_synced > r->wal_synced) r->wal_synced = wal_synced;
    /* Only the WAL reveals a copy that has the known incarnation. */
    if (history_has(peer, known.id) && !history_has(peer, r->run_id)) r->run_id = peer->history[0];
    return is_new || r->wal_synced != before.wal_synced || r->run_id != before.run_id;
}

bool identity_note_admission(struct identity *id, const struct identity_claim *peer)
{
    struct incarnation *known = &id->known[node_position(peer->node)];
    int at = rejection_find(id, peer->node);
    if (at < 0 && known->id == peer->history[0]) return false;
    *known = (struct incarnation){peer->incarnation, peer->history[0], peer->node};
    if (at < 0) return true;
    for (; at + 1 < IDENTITY_REJECTIONS; at++) id->rejection[at] = id->rejection[at + 1];
    id->rejection[at] = (struct identity_rejection){0};
    return true;
}
