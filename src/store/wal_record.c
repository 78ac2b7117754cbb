#include "store/wal_record.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/buf.h"
#include "base/hash.h"

/* ---- segment headers ---- */

static uint64_t segment_checksum(const uint8_t *block)
{
    size_t from = offsetof(struct wal_segment_header, version);
    return hash64(bytes_of(block + from, IO_BLOCK - from), 0);
}

void wal_segment_header_encode(const struct wal_segment_header *h, uint8_t *out)
{
    struct wal_segment_header copy = *h;
    memcpy(copy.magic, WAL_SEGMENT_MAGIC, sizeof copy.magic);
    if (copy.version != WAL_FORMAT_ENCRYPTED) copy.version = WAL_FORMAT_VERSION;
    memset(out, 0, IO_BLOCK);
    memcpy(out, &copy, sizeof copy);
    copy.checksum = segment_checksum(out);
    memcpy(out, &copy, sizeof copy);
}

static bool all_zero(struct bytes s)
{
    for (size_t i = 0; i < s.size; i++)
        if (s.data[i]) return false;
    return true;
}

enum wal_decode_result wal_segment_header_decode(struct bytes in, struct wal_segment_header *h)
{
    struct wal_segment_header copy;
    if (in.size < IO_BLOCK) return WAL_DECODE_INVALID;
    if (all_zero(bytes_of(in.data, IO_BLOCK))) return WAL_DECODE_EMPTY;
    memcpy(&copy, in.data, sizeof copy);
    if (memcmp(copy.magic, WAL_SEGMENT_MAGIC, sizeof copy.magic)) return WAL_DECODE_INVALID;
    /* All format versions keep the magic, checksum and version at the same offsets, so that a
     * flipped bit in `version` is not mistaken for a newer format. */
    if (copy.checksum != segment_checksum(in.data)) return WAL_DECODE_INVALID;
    *h = copy;
    bool known = copy.version == WAL_FORMAT_VERSION || copy.version == WAL_FORMAT_ENCRYPTED;
    return known ? WAL_DECODE_OK : WAL_DECODE_OTHER_VERSION;
}

/* ---- blocks ---- */

static uint64_t block_checksum(const uint8_t *at, const struct wal_block_header *h)
{
    size_t from = offsetof(struct wal_block_header, wal_id);
    return hash64(bytes_of(at + from, sizeof *h - from + h->payload), h->wal_id);
}

void wal_block_encode(struct wal_block_header *h, uint8_t *at)
{
    h->magic = WAL_BLOCK_MAGIC;
    h->version = WAL_FORMAT_VERSION;
    h->reserved = 0;
    memcpy(at, h, sizeof *h);
    h->checksum = block_checksum(at, h);
    memcpy(at, h, sizeof *h);
    uint64_t used = sizeof *h + h->payload;
    memset(at + used, 0, wal_align_size(used) - used);
}

bool wal_block_decode(struct bytes in, uint64_t wal_id, uint64_t offset, struct wal_block_header *h)
{
    struct wal_block_header copy;
    if (in.size < sizeof copy) return false;
    memcpy(&copy, in.data, sizeof copy);
    if (copy.magic != WAL_BLOCK_MAGIC || copy.version != WAL_FORMAT_VERSION) return false;
    if (copy.wal_id != wal_id || (uint64_t)copy.page_index * IO_BLOCK != offset) return false;
    if (wal_block_disk_size(&copy) > in.size) return false;
    if (copy.lsn == 0 || copy.count > UINT64_MAX - copy.lsn || copy.synced >= copy.lsn)
        return false;
    if (copy.checksum != block_checksum(in.data, &copy)) return false;
    *h = copy;
    return true;
}

/* ---- records ---- */

static uint8_t *put_varint(uint8_t *p, uint64_t v)
{
    while (v >= 0x80) {
        *p++ = (uint8_t)(v | 0x80);
        v >>= 7;
    }
    *p++ = (uint8_t)v;
    return p;
}

static uint8_t *put_entry(const struct wal_record *r, uint8_t *p)
{
    const struct paxos_entry *e = &r->entry;
    *p++ = e->kind;
    p = put_varint(p, r->chosen);
    p = put_varint(p, e->position);
    p = put_varint(p, e->ballot);
    p = put_varint(p, e->origin);
    p = put_varint(p, e->base.position);
    p = put_varint(p, e->base.origin);
    memcpy(p, &e->hash, sizeof e->hash);
    p += sizeof e->hash;
    if (r->value.size) memcpy(p, r->value.data, r->value.size);
    return p + r->value.size;
}

uint32_t wal_body_encode(const struct wal_record *r, uint8_t *body)
{
    uint8_t *p = body;
    *p++ = r->type;
    p = put_varint(p, r->group);
    p = put_varint(p, r->replica);
    switch (r->type) {
    case WAL_PROMISE:
        p = put_varint(p, r->promised);
        p = put_varint(p, r->chosen);
        break;
    case WAL_ENTRY: p = put_entry(r, p); break;
    case WAL_CHOSEN: p = put_varint(p, r->chosen); break;
    case WAL_SNAPSHOT: p = put_varint(put_varint(p, r->entry.position), r->entry.origin); break;
    default: break;
    }
    ASSERT((size_t)(p - body) <= WAL_RECORD_BODY_MAX + r->value.size);
    return (uint32_t)(p - body);
}

size_t wal_record_encode(const struct wal_record *r, uint64_t wal_id, uint8_t *out, uint32_t *check)
{
    uint32_t size = wal_body_encode(r, out + WAL_RECORD_HEADER_SIZE);
    memcpy(out + 8, &size, sizeof size);
    uint64_t sum = hash64(bytes_of(out + 8, sizeof size + size), wal_id);
    memcpy(out, &sum, sizeof sum);
    *check = (uint32_t)sum;
    return WAL_RECORD_HEADER_SIZE + size;
}

static void get_entry(struct reader *in, struct wal_record *r)
{
    struct paxos_entry *e = &r->entry;
    e->kind = reader_u8(in);
    r->chosen = reader_varint(in);
    e->position = reader_varint(in);
    e->ballot = reader_varint(in);
    e->origin = reader_varint(in);
    e->base.position = reader_varint(in);
    e->base.origin = reader_varint(in);
    e->hash = reader_u64(in);
    if (in->bad || e->kind > PAXOS_CONFIG || e->position == 0) {
        in->bad = true;
        return;
    }
    r->value = reader_take(in, reader_remaining(in));
    e->size = (uint32_t)r->value.size;
}

bool wal_body_decode(struct bytes body, struct wal_record *r)
{
    struct reader in = reader_of(body);
    *r = (struct wal_record){.type = reader_u8(&in)};
    uint64_t group = reader_varint(&in), replica = reader_varint(&in);
    if (group > UINT32_MAX || replica > UINT16_MAX) return false;
    r->group = (uint32_t)group;
    r->replica = (uint16_t)replica;
    switch (r->type) {
    case WAL_PROMISE:
        r->promised = reader_varint(&in);
        r->chosen = reader_varint(&in);
        break;
    case WAL_ENTRY: get_entry(&in, r); break;
    case WAL_CHOSEN: r->chosen = reader_varint(&in); break;
    case WAL_SNAPSHOT:
        r->entry.position = reader_varint(&in);
        r->entry.origin = reader_varint(&in);
        break;
    case WAL_MARKER:
    case WAL_DROP: break;
    default: return false;
    }
    return !in.bad && reader_remaining(&in) == 0;
}

bool wal_record_decode(struct bytes *in, uint64_t wal_id, struct wal_record *r, uint32_t *check)
{
    uint64_t sum;
    uint32_t size;
    if (in->size < WAL_RECORD_HEADER_SIZE) return false;
    memcpy(&sum, in->data, sizeof sum);
    memcpy(&size, in->data + 8, sizeof size);
    if (size > in->size - WAL_RECORD_HEADER_SIZE) return false;
    if (sum != hash64(bytes_of(in->data + 8, sizeof size + size), wal_id)) return false;
    if (!wal_body_decode(bytes_of(in->data + WAL_RECORD_HEADER_SIZE, size), r)) return false;
    *check = (uint32_t)sum;
    *in = bytes_of(in->data + WAL_RECORD_HEADER_SIZE + size,
                   in->size - WAL_RECORD_HEADER_SIZE - size);
    return true;
}

const char *wal_record_type_name(uint8_t type)
{
    static const char *const name[] = {"?",      "promise", "entry",   "chosen",
                                       "marker", "drop",    "snapshot"};
    return type < COUNT_OF(name) ? name[type] : "?";
}

/* ---- distinguishing a torn tail from corruption ---- */

bool wal_follows_chain(struct wal_chain_end end, uint64_t epoch, uint64_t lsn)
{
    return epoch >= end.epoch && lsn > end.lsn;
}

enum wal_tail_state wal_classify_tail(struct wal_chain_end end, uint64_t proven)
{
    return proven > end.lsn ? WAL_TAIL_CORRUPT : WAL_TAIL_TORN;
}
