#include "shard/effects.h"
#include "ring/slot.h"
#include "shard/key_layout.h"

void effects_put(struct buf *out, struct bytes key, struct bytes value)
{
    buf_u8(out, EFFECT_PUT);
    buf_blob(out, key);
    buf_blob(out, value);
}

void effects_note(struct buf *out, struct bytes key, struct bytes value)
{
    buf_u8(out, EFFECT_NOTE);
    buf_blob(out, key);
    buf_blob(out, value);
}

void effects_del(struct buf *out, struct bytes key)
{
    buf_u8(out, EFFECT_DEL);
    buf_blob(out, key);
}

void effects_trash(struct buf *out, struct bytes prefix)
{
    buf_u8(out, EFFECT_TRASH);
    buf_blob(out, prefix);
}

void effects_discard(struct buf *out, struct bytes lo, struct bytes hi)
{
    buf_u8(out, EFFECT_DISCARD);
    buf_blob(out, lo);
    buf_blob(out, hi);
}

void effects_clear(struct buf *out, uint16_t slot_lo, uint16_t slot_hi, uint64_t dbs)
{
    buf_u8(out, EFFECT_CLEAR);
    buf_u16(out, slot_lo);
    buf_u16(out, slot_hi);
    buf_u64(out, dbs);
}

void effects_count_change(struct buf *out, struct key_count change)
{
    uint8_t *start = buf_reserve(out, 4 + 2 * 10), *at = start;
    *at++ = EFFECT_COUNT, *at++ = change.db;
    *at++ = (uint8_t)change.slot, *at++ = (uint8_t)(change.slot >> 8);
    at = varint_write(varint_write(at, zigzag_encode(change.keys)), zigzag_encode(change.bytes));
    out->size += (size_t)(at - start);
}

void effects_split(struct buf *out, uint32_t group, uint16_t at, struct bytes config)
{
    buf_u8(out, EFFECT_SPLIT);
    buf_u32(out, group);
    buf_u16(out, at);
    buf_blob(out, config);
}

void effects_seal(struct buf *out, bool on)
{
    buf_u8(out, EFFECT_SEAL);
    buf_u8(out, on);
}

void effects_merge(struct buf *out, uint32_t group, uint64_t sealed)
{
    buf_u8(out, EFFECT_MERGE);
    buf_u32(out, group);
    buf_u64(out, sealed);
}

void effects_db_snapshot(struct buf *out, uint64_t snapshot_id, uint64_t ttl_ms, uint16_t extra_ms)
{
    buf_u8(out, EFFECT_DB_SNAPSHOT);
    buf_u64(out, snapshot_id);
    buf_u32(out, (uint32_t)ttl_ms), buf_u16(out, (uint16_t)(ttl_ms >> 32));
    buf_u16(out, extra_ms);
}

void effects_follow(struct buf *out, uint32_t epoch)
{
    buf_u8(out, EFFECT_FOLLOW);
    buf_u32(out, epoch);
}

void effects_mode(struct buf *out, struct group_mode mode)
{
    buf_u8(out, EFFECT_MODE);
    buf_u16(out, mode.slot);
    buf_u32(out, mode.follow_epoch);
    buf_u64(out, mode.objid_max);
    buf_u64(out, (uint64_t)mode.now_ms);
}

struct group_mode effect_mode(const struct effect *e)
{
    struct reader r = reader_of(e->value);
    struct group_mode mode = {e->slot, e->follow_epoch, reader_u64(&r)};
    mode.now_ms = (int64_t)reader_u64(&r);
    return mode;
}

static bool read_mode(struct reader *r, struct effect *e)
{
    e->slot = reader_u16(r);
    e->follow_epoch = reader_u32(r);
    e->value = reader_take(r, 16);
    return !r->bad && e->slot < SLOT_COUNT && effect_mode(e).objid_max <= INT64_MAX;
}

static inline bool read_count(struct reader *r, struct effect *e)
{
    e->db = reader_u8(r);
    e->slot = reader_u16(r);
    e->delta = zigzag_decode(reader_varint(r));
    e->bytes = zigzag_decode(reader_varint(r));
    return e->slot < SLOT_COUNT && e->db < KEYS_DATABASES;
}

static bool read_clear(struct reader *r, struct effect *e)
{
    e->slot = reader_u16(r);
    e->slot_hi = reader_u16(r);
    e->dbs = reader_u64(r);
    return e->slot < e->slot_hi && e->slot_hi <= SLOT_COUNT && e->dbs;
}

static bool read_discard(struct reader *r, struct effect *e)
{
    uint8_t end[2];
    e->key = reader_blob(r);
    e->value = reader_blob(r);
    if (r->bad || e->key.size < 2) return false;
    e->slot = be16_get(e->key.data);
    be16_put(end, e->slot + 1);
    return e->slot < SLOT_COUNT && bytes_compare(e->key, e->value) < 0 &&
           bytes_compare(e->value, bytes_of(end, 2)) <= 0;
}

int effects_next(struct reader *r, struct effect *e)
{
    *e = (struct effect){0};
    if (reader_remaining(r) == 0) return r->bad ? -1 : 0;

    e->op = reader_u8(r);
    switch (e->op) {
    case EFFECT_PUT:
    case EFFECT_NOTE:
        e->key = reader_blob(r);
        e->value = reader_blob(r);
        break;
    case EFFECT_DEL:
    case EFFECT_TRASH: e->key = reader_blob(r); break;
    case EFFECT_CLEAR: return read_clear(r, e) && !r->bad ? 1 : -1;
    case EFFECT_COUNT:
        if (!read_count(r, e)) return -1;
        break;
    case EFFECT_SPLIT:
        e->group = reader_u32(r);
        e->slot = reader_u16(r);
        e->value = reader_blob(r);
        break;
    case EFFECT_SEAL:
        e->sealed = reader_u8(r);
        if (e->sealed > 1) return -1;
        break;
    case EFFECT_MERGE:
        e->group = reader_u32(r);
        e->sealed = reader_u64(r);
        break;
    case EFFECT_DB_SNAPSHOT:
        e->snapshot_id = reader_u64(r);
        e->ttl_ms = reader_u32(r);
        e->ttl_ms |= (uint64_t)reader_u16(r) << 32;
        e->extra_ms = reader_u16(r);
        break;
    case EFFECT_FOLLOW: e->follow_epoch = reader_u32(r); break;
    case EFFECT_DISCARD: return read_discard(r, e) ? 1 : -1;
    case EFFECT_MODE: return read_mode(r, e) ? 1 : -1;
    default: return -1;
    }
    return r->bad ? -1 : 1;
}
