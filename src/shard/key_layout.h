/* The layout of a group's state as ordered keys in the storage engine (docs/internals/formats.md).
 * Keys begin with the hash slot. A slot or a group is therefore one key range, which makes it cheap
 * to move, copy or delete. In the table, name:N is a big-endian number of N bytes.
 *
 *   0:2 0x01 suffix                  a row of the cluster map (group 0 only)
 *   slot:2 0x02 coordinator:8 seq:8  a transaction record, in the group's first slot
 *                                    (redis/internal/participant.h)
 *   0:2 0x03 suffix                  scripts and functions (group 0 only; redis/command/script.h)
 *   0:2 0x04 suffix                  jobs (group 0 only; features/jobs/job.h)
 *   0:2 0x07 suffix                  checkpoints of a migration or a standby (group 0 only;
 *                                    redis/command/follow.h, features/backup/standby/state.h)
 *   slot:2 'e'                       the catalog of change feeds, in the group's first slot
 *                                    (features/feeds/catalog.h)
 *   slot:2 'f' feed:8 position:12    an event that awaits relaying (features/feeds/event.h)
 *   slot:2 'g' feed                  the progress of a feed's stream (features/feeds/sink.h)
 *   slot:2 'h'                       the catalog of search indexes, in the group's first slot
 *                                    (redis/index/catalog.h)
 *   slot:2 'i' index:4 suffix        a row of a search index, in an anchor slot
 *                                    (redis/index/anchor_row.h)
 *   slot:2 'm' h48:6 key             the meta row of a user key: type, expiry time, and a string
 *                                    value or a collection header (redis/encoding/object.h)
 *   slot:2 'o' token                 the stored reply for an idempotency token
 *                                    (redis/command/idempotency.h)
 *   slot:2 's' objid:8 member        a part of a collection or of a long string
 *   slot:2 'x' ms:8 key              expiry index: the key expires at ms. The row exists exactly
 *                                    while the key's meta row has this expiry time
 *   slot:2 'y' ms:8 token            expiry index for the tokens that release 0.12 has stored
 *   slot:2 'z' ms:8 objid:8          expiry index for staged rows that no key refers to yet
 *                                    (redis/encoding/string_value.h)
 *   slot:2 '{' ms:8 key              expiry index for hash fields (redis/encoding/fields.h).
 *                                    The row may outlive the hash
 *   slot:2 '|' ms:8 kind:1 db:1 key  an 'x' or '{' row of a database other than 0
 *   slot:2 '}' ms:8 user size token  expiry index for tokens (redis/command/token_rows.h)
 *   slot:2 0x80+db h48:6 key         a meta row of a database other than 0
 *   slot:2 0xc0 h48:6 key            the meta row of a hidden object, which is in no database
 *   0xffff 'a' group:4               a replica's applied record (shard/metadata.h)
 *
 * h48 is the upper 48 bits of hash64(key, 0). SCAN visits keys in hash order, which makes its
 * cursor stateless.
 *
 * objid is the object id of a collection or long string: (the group's objid_base + the position of
 * the creating entry) << 16, plus a counter within that entry. It is never reused within a slot, so
 * 's' rows need no database number.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_SHARD_KEY_LAYOUT_H
#define SYNOD_SHARD_KEY_LAYOUT_H

#include "base/buf.h"

#define KEYS_SYSTEM 0x01
#define KEYS_TXN    0x02
#define KEYS_SCRIPT 0x03
#define KEYS_JOB    0x04
#define KEYS_FOLLOW 0x07
/* Key type bytes for pseudo-records that are never stored on disk. A transaction reads them to
 * request a page of a key scan (redis/command/scan_txn.h), a copy of a large value
 * (redis/internal/staged_copy.h) or a group's part of a search (redis/index/scatter.h). */
#define KEYS_PAGE          0x05
#define KEYS_COPY          0x06
#define KEYS_SCATTER       0x08
#define KEYS_FEED_CATALOG  'e'
#define KEYS_FEED_EVENT    'f'
#define KEYS_FEED_PROGRESS 'g'
#define KEYS_INDEX_CATALOG 'h'
#define KEYS_INDEX         'i'
#define KEYS_META          'm'
#define KEYS_IDEMPOTENCY   'o'
#define KEYS_SUB           's'
#define KEYS_EXPIRY        'x'
/* The six key type bytes of the expiry index (the on-disk list of items by expiry time) are
 * consecutive, so that one range scan covers them all. */
#define KEYS_OLD_TOKEN_EXPIRY 'y'
#define KEYS_STAGED           'z'
#define KEYS_FIELD_EXPIRY     '{'
#define KEYS_DB_EXPIRY        '|'
#define KEYS_TOKEN_EXPIRY     '}'
#define KEYS_DB_META          0x80
#define KEYS_APPLIED          'a'
/* A pseudo slot number that begins the storage keys of the replicas' metadata records, so that they
 * sort after the data of all hash slots. */
#define KEYS_RECORDS 0xffff

/* The maximum number of Redis databases (SELECT), chosen so that a set of databases fits in a
 * 64-bit mask. */
#define KEYS_DATABASES 64
/* The pseudo database number in the meta rows of hidden objects (redis/encoding/object.h). */
#define KEYS_HIDDEN_DB KEYS_DATABASES

/* Only names with this prefix can refer to hidden objects, which are the streams of feeds. */
#define KEYS_HIDDEN_PREFIX "__feed__:"

#define KEYS_SYSTEM_HEAD 3
#define KEYS_META_HEAD   9 /* Bytes before the user key in the key of a meta row. */
/* Length of the storage key prefix that all elements of one collection share: hash slot, type byte
 * and collection id. The element's own bytes follow it. */
#define KEYS_SUB_HEAD         11
#define KEYS_EXPIRY_HEAD      11 /* Bytes up to and including the time in any expiry index key. */
#define KEYS_DB_EXPIRY_HEAD   13
#define KEYS_TXN_HEAD         3
#define KEYS_TXN_BYTES        (KEYS_TXN_HEAD + 16)
#define KEYS_IDEMPOTENCY_HEAD 3

/* Each of these functions clears `out` and writes to it the storage engine key of one kind of
 * record. */
void keys_meta(struct buf *out, uint16_t slot, uint8_t db, struct bytes key);
/* Builds the storage key of one element of a collection. With an empty `member`, builds the prefix
 * that all of the collection's elements share. */
void keys_sub(struct buf *out, uint16_t slot, uint64_t objid, struct bytes member);
void keys_expiry(struct buf *out, uint16_t slot, uint8_t db, uint64_t ms, struct bytes key);
void keys_idempotency(struct buf *out, uint16_t slot, struct bytes token);
void keys_staged(struct buf *out, uint16_t slot, uint64_t ms, uint64_t objid);
void keys_field_expiry(struct buf *out, uint16_t slot, uint8_t db, uint64_t ms, struct bytes key);
void keys_system(struct buf *out, struct bytes suffix);
void keys_txn(struct buf *out, uint16_t slot, uint64_t coordinator, uint64_t seq);
void keys_applied(struct buf *out, uint32_t group);
/* If `key` is the storage key of a replica's metadata record, returns the id of that replica's
 * group. Returns UINT32_MAX for any other key. */
uint32_t keys_applied_group(struct bytes key);
/* These functions build range bounds: the lowest storage key of a hash slot, or of one kind of
 * record in a slot. Passing SLOT_COUNT as the slot gives the upper bound of all slots. */
void keys_slot(struct buf *out, uint16_t slot);
void keys_kind(struct buf *out, uint16_t slot, uint8_t kind);
uint64_t keys_h48(struct bytes key);
/* Builds the storage key from which SCAN resumes in a hash slot. Redis keys are stored in order of
 * a 48-bit hash, and the result precedes all keys whose hash is >= h48. */
void keys_meta_from(struct buf *out, uint16_t slot, uint8_t db, uint64_t h48);

/* The item to expire, such as a Redis key, as decoded from an entry of the expiry index (the
 * on-disk list of items by expiry time). */
struct keys_expiry_target {
    uint8_t kind, db; /* kind: any of the expiry index except KEYS_DB_EXPIRY. */
    struct bytes key;
};
struct keys_expiry_target keys_expiry_parse(struct bytes row);

/* Returns the bit of the database that a meta row or a row of the expiry index belongs to, and 0
 * for any other row. For a slot and kind alone, returns the bits of all possible databases. */
uint64_t keys_database_bit(struct bytes row);

/* Returns the database under which the name `key` of database `db` is locked and waited for. A name
 * that can refer to a hidden object is the same in all databases, and gets KEYS_HIDDEN_DB. */
uint8_t keys_name_db(uint8_t db, struct bytes key);
/* Returns hash64_keyed of the name and its keys_name_db. */
uint64_t keys_name_hash(uint8_t db, struct bytes key);

static inline uint8_t keys_meta_kind(uint8_t db)
{
    return db ? KEYS_DB_META | db : KEYS_META;
}
/* Returns true if the storage key belongs to a meta row (the record with a Redis key's type and
 * expiry time), in any Redis database. */
static inline bool keys_is_meta(struct bytes engine_key)
{
    return engine_key.size >= KEYS_META_HEAD &&
           (engine_key.data[2] == KEYS_META || engine_key.data[2] > KEYS_DB_META);
}
static inline bool keys_is_hidden_meta(struct bytes engine_key)
{
    return keys_is_meta(engine_key) && engine_key.data[2] == keys_meta_kind(KEYS_HIDDEN_DB);
}
static inline uint8_t keys_meta_db(struct bytes meta_key)
{
    return meta_key.data[2] == KEYS_META ? 0 : meta_key.data[2] - KEYS_DB_META;
}
static inline bool keys_is_system(struct bytes engine_key)
{
    return engine_key.size >= KEYS_SYSTEM_HEAD && be16_get(engine_key.data) == 0 &&
           engine_key.data[2] == KEYS_SYSTEM;
}
/* Returns true if a restore needs the row whichever slots it stores: a transaction record, the
 * cluster map, the state of a standby, or the catalog of search indexes. */
static inline bool keys_is_shared(struct bytes key)
{
    if (key.size < KEYS_SYSTEM_HEAD) return false;
    uint8_t kind = key.data[2];
    return kind == KEYS_TXN ||
           (be16_get(key.data) == 0 &&
            (kind == KEYS_SYSTEM || kind == KEYS_FOLLOW || kind == KEYS_INDEX_CATALOG));
}
static inline struct bytes keys_suffix(struct bytes engine_key, size_t head)
{
    return (struct bytes){engine_key.data + head, engine_key.size - head};
}

#endif
