#include "shard/key_layout.h"
#include "base/hash.h"

static void put_be(struct buf *out, uint64_t v, int size)
{
    uint8_t *p = buf_reserve(out, (size_t)size);
    for (int i = 0; i < size; i++) p[i] = (uint8_t)(v >> 8 * (size - 1 - i));
    out->size += (size_t)size;
}

void keys_slot(struct buf *out, uint16_t slot)
{
    buf_clear(out);
    put_be(out, slot, 2);
}

void keys_kind(struct buf *out, uint16_t slot, uint8_t kind)
{
    keys_slot(out, slot);
    buf_u8(out, kind);
}

uint64_t keys_h48(struct bytes key)
{
    return hash64(key, 0) >> 16;
}

void keys_meta_from(struct buf *out, uint16_t slot, uint8_t db, uint64_t h48)
{
    keys_kind(out, slot, keys_meta_kind(db));
    put_be(out, h48, 6);
}

void keys_meta(struct buf *out, uint16_t slot, uint8_t db, struct bytes key)
{
    keys_meta_from(out, slot, db, keys_h48(key));
    buf_append_bytes(out, key);
}

void keys_sub(struct buf *out, uint16_t slot, uint64_t objid, struct bytes member)
{
    keys_kind(out, slot, KEYS_SUB);
    put_be(out, objid, 8);
    buf_append_bytes(out, member);
}

static void put_expiry(struct buf *out, uint16_t slot, uint64_t ms,
                       struct keys_expiry_target target)
{
    keys_kind(out, slot, target.db ? KEYS_DB_EXPIRY : target.kind);
    put_be(out, ms, 8);
    if (target.db) {
        buf_u8(out, target.kind);
        buf_u8(out, target.db);
    }
    buf_append_bytes(out, target.key);
}

struct keys_expiry_target keys_expiry_parse(struct bytes row)
{
    struct bytes rest = keys_suffix(row, KEYS_EXPIRY_HEAD);
    if (row.data[2] != KEYS_DB_EXPIRY) return (struct keys_expiry_target){row.data[2], 0, rest};
    return (struct keys_expiry_target){rest.data[0], rest.data[1],
                                       keys_suffix(row, KEYS_DB_EXPIRY_HEAD)};
}

uint8_t keys_name_db(uint8_t db, struct bytes key)
{
    bool is_shared = bytes_starts_with(key, KEYS_HIDDEN_PREFIX);
    return is_shared ? KEYS_HIDDEN_DB : db;
}

uint64_t keys_name_hash(uint8_t db, struct bytes key)
{
    return hash64_keyed(key, keys_name_db(db, key));
}

uint64_t keys_database_bit(struct bytes row)
{
    uint8_t kind = row.size >= 3 ? row.data[2] : 0;
    if (kind == KEYS_META || kind == KEYS_EXPIRY || kind == KEYS_FIELD_EXPIRY) return 1;
    if (kind == KEYS_DB_EXPIRY && row.size < KEYS_DB_EXPIRY_HEAD) return ~1ull;
    int db = kind == KEYS_DB_EXPIRY ? keys_expiry_parse(row).db : kind - KEYS_DB_META;
    return db > 0 && db < KEYS_DATABASES ? 1ull << db : 0;
}

void keys_expiry(struct buf *out, uint16_t slot, uint8_t db, uint64_t ms, struct bytes key)
{
    put_expiry(out, slot, ms, (struct keys_expiry_target){KEYS_EXPIRY, db, key});
}

void keys_idempotency(struct buf *out, uint16_t slot, struct bytes token)
{
    keys_kind(out, slot, KEYS_IDEMPOTENCY);
    buf_append_bytes(out, token);
}

void keys_staged(struct buf *out, uint16_t slot, uint64_t ms, uint64_t objid)
{
    keys_kind(out, slot, KEYS_STAGED);
    put_be(out, ms, 8);
    put_be(out, objid, 8);
}

void keys_field_expiry(struct buf *out, uint16_t slot, uint8_t db, uint64_t ms, struct bytes key)
{
    put_expiry(out, slot, ms, (struct keys_expiry_target){KEYS_FIELD_EXPIRY, db, key});
}

void keys_system(struct buf *out, struct bytes suffix)
{
    keys_kind(out, 0, KEYS_SYSTEM);
    buf_append_bytes(out, suffix);
}

void keys_txn(struct buf *out, uint16_t slot, uint64_t coordinator, uint64_t seq)
{
    keys_kind(out, slot, KEYS_TXN);
    put_be(out, coordinator, 8);
    put_be(out, seq, 8);
}

void keys_applied(struct buf *out, uint32_t group)
{
    keys_kind(out, KEYS_RECORDS, KEYS_APPLIED);
    put_be(out, group, 4);
}

uint32_t keys_applied_group(struct bytes key)
{
    if (key.size != 7 || be16_get(key.data) != KEYS_RECORDS || key.data[2] != KEYS_APPLIED)
        return UINT32_MAX;
    return (uint32_t)be16_get(key.data + 3) << 16 | be16_get(key.data + 5);
}
