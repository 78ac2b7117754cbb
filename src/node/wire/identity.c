#include "node/wire/identity.h"
#include "base/codec.h"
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

static void history_codec(struct codec *c, struct identity *id)
{
    uint16_t count = 0;
    for (int i = 0; i < IDENTITY_INCARNATIONS; i++) codec_u64(c, &id->history.id[i]);
    for (int i = 1; i <= NODE_POSITIONS; i++)
        if (id->known[i].id) count++;
    codec_u16(c, &count, UINT16_MAX);
    for (int position = 1; count--; position++) {
        while (c->out && !id->known[position].id) position++;
        struct incarnation known = c->out ? id->known[position] : (struct incarnation){0};
        codec_u16(c, &known.node, NODE_ID_MAX);
        codec_u64(c, &known.number);
        codec_u64(c, &known.id);
        codec_require(c, known.node);
        if (c->in && known.node) id->known[node_position(known.node)] = known;
    }
}

/* Each field is present only if it or a later one is needed. */
static void tail_codec(struct codec *c, struct identity *id)
{
    bool has_unset = id->clock_was_unset || id->rejection[0].node;
    bool has_clock = id->data_ahead_ms || has_unset;
    bool has_more = id->restored || has_clock;
    if (codec_more(c, id->client_id_blocks || has_more))
        codec_varint(c, &id->client_id_blocks, UINT64_MAX);
    if (codec_more(c, has_more)) codec_u64(c, &id->restored);
    if (codec_more(c, has_clock)) codec_time(c, &id->data_ahead_ms, INT64_MAX / 2);
    if (codec_more(c, has_unset)) codec_u8(c, &id->clock_was_unset, UINT8_MAX);
    for (int i = 0; i < IDENTITY_REJECTIONS && codec_more(c, id->rejection[i].node); i++) {
        codec_u16(c, &id->rejection[i].node, UINT16_MAX);
        codec_u64(c, &id->rejection[i].wal_synced);
        codec_u64(c, &id->rejection[i].run_id);
    }
}

static void body_codec(struct codec *c, struct identity *id, uint32_t version)
{
    codec_u64(c, &id->sequence);
    codec_u64(c, &id->cluster);
    codec_u16(c, &id->node, NODE_ID_MAX);
    codec_u64(c, &id->disk);
    codec_u64(c, &id->incarnation);
    codec_u32(c, &id->groups);
    codec_u32(c, &id->replicas);
    codec_flags(c, CODEC_U8, 0b111, &id->bootstrapped, &id->witness, &id->rolled_back);
    codec_u16(c, &id->node_count, NODE_INITIAL_NODES_MAX);
    if (id->node_count) { /* an initial member */
        codec_require(c, id->node && id->node <= id->node_count && !id->witness);
        codec_require(c, id->groups && id->groups <= NODE_GROUPS_MAX && id->replicas);
    } else {
        codec_require(c, (id->node == 0) == (id->cluster == 0));
    }
    for (int i = 1; i <= id->node_count; i++) {
        codec_chars(c, id->address[i], sizeof id->address[i]);
        codec_u64(c, &id->disks[i]);
    }
    if (version == 1) return;
    history_codec(c, id);
    codec_chars(c, id->join, sizeof id->join);
    if (version > 2 && c->out) buf_blob(c->out, bytes_str(id->colocation.text));
    if (version > 2 && c->in)
        codec_require(c, colocation_decode(reader_blob(c->in), &id->colocation));
    tail_codec(c, id);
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
    return hash64(body, IDENTITY_MAGIC) == checksum && CODEC_DECODE(body_codec, id, body, version);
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
    uint32_t version = id->colocation.text[0] ? IDENTITY_VERSION : 2;
    CODEC_WRITE(body_codec, id, &body, version);
    ASSERT(body.size <= COPY_BYTES - IDENTITY_HEAD);
    buf_u64(&block, IDENTITY_MAGIC);
    buf_u32(&block, version);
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
