/* Constants and low-level encodings of RDB, the dump format of Redis and Valkey. All input is
 * treated as untrusted. The functions have no shared state. In the grammar, `name:n` is n bytes.
 *
 *   file     "REDIS" and 4 version digits, or "VALKEY" and 3; then records; then 0xff
 *            and, from version 5, a little-endian CRC64:8 of all preceding bytes
 *            (0 if the writer computed none)
 *   record   type:1, key (string), value; optionally preceded by attributes of the key:
 *            0xfc expiry in ms:8 (little-endian) | 0xfd expiry in seconds:4
 *            | 0xf8 idle time (length) | 0xf9 access frequency:1
 *            Other records: 0xfe database number (length), 0xf5 function library
 *            (string), and several that carry no data.
 *   length   00xxxxxx | 01xxxxxx and 1 byte | 0x80 and 4 bytes | 0x81 and 8 bytes,
 *            big-endian
 *   string   length and bytes
 *            | 0xc0, 0xc1 or 0xc2 and a little-endian integer of 1, 2 or 4 bytes
 *            | 0xc3, compressed length, original length, LZF data
 *
 * The payload of DUMP is type:1, value, version:2, CRC64:8. The value encodings are in read.c,
 * pack.h and stream.c. */
#ifndef SYNOD_RDB_FORMAT_H
#define SYNOD_RDB_FORMAT_H

#include "base/buf.h"

/* The RDB version that synod normally writes, that of Redis 7.0. */
#define RDB_VERSION 10
#define RDB_VALKEY  80 /* RDB versions from this number upward belong to Valkey. */
/* The latest expiry time of a hash field that Redis accepts, in Unix milliseconds (the year 4199).
 * Later times are reduced to it, because Redis rejects a whole dump for one time of 2^48 or more.
 */
#define RDB_FIELD_EXPIRY_MAX_MS (((int64_t)1 << 46) - 1)
/* Maximum string size in bytes, the same as in Redis. */
#define RDB_STRING_MAX (512u << 20)
/* Size in bytes of a stream entry id in its raw, big-endian form. */
#define RDB_ID 16

enum rdb_type {
    RDB_STRING = 0,
    RDB_LIST = 1,
    RDB_SET = 2,
    RDB_ZSET_TEXT = 3, /* A sorted set with scores as decimal text. */
    RDB_HASH = 4,
    RDB_ZSET = 5, /* A sorted set with scores as 8-byte doubles. */
    RDB_MODULE = 7,
    RDB_HASH_ZIPMAP = 9,
    RDB_LIST_ZIPLIST = 10,
    RDB_SET_INTSET = 11,
    RDB_ZSET_ZIPLIST = 12,
    RDB_HASH_ZIPLIST = 13,
    RDB_LIST_QUICKLIST = 14,
    RDB_STREAM = 15,
    RDB_HASH_LISTPACK = 16,
    RDB_ZSET_LISTPACK = 17,
    RDB_LIST_QUICKLIST_2 = 18,
    RDB_STREAM_2 = 19,
    RDB_SET_LISTPACK = 20,
    RDB_STREAM_3 = 21,
    /* In Redis dumps: the earlier encoding of a hash with field expiry times. */
    RDB_HASH_TTL_OLD = 22,
    /* In Redis dumps: the earlier listpack encoding of a hash with field expiry times. */
    RDB_HASH_LISTPACK_TTL_OLD = 23,
    RDB_HASH_TTL = 24,
    RDB_HASH_LISTPACK_TTL = 25,
    RDB_STREAM_4 = 26,
    RDB_STREAM_5 = 27,
    RDB_ARRAY = 28,
    /* The compact hashes of Redis 8.10 (compact_hash.c). */
    RDB_COMPACT_LISTPACK = 29,
    RDB_COMPACT_LISTPACK_BY_ID = 30,
    RDB_COMPACT = 31,
    RDB_COMPACT_BY_ID = 32,
    /* In Valkey dumps, type 22 is Valkey's own encoding of a hash with field expiry times. */
    RDB_HASH_VALKEY = 22
};

/* A module's value or record is an id (length), and items that each begin with one of these codes
 * (length). The id holds nine characters of 6 bits each, and a version of 10 bits. */
enum rdb_module_code {
    RDB_MODULE_END,
    RDB_MODULE_SIGNED,
    RDB_MODULE_UNSIGNED,
    RDB_MODULE_FLOAT,
    RDB_MODULE_DOUBLE,
    RDB_MODULE_STRING
};

/* The name of the auxiliary field that holds one of synod's index definitions. Redis and Valkey
 * ignore such a field. */
#define RDB_AUX_INDEX "synod-index"

enum rdb_opcode {
    RDB_OP_TEMPLATE = 242, /* The field names that several compact hashes share. */
    /* In Redis dumps, module metadata about a key. In Valkey dumps, a slot import in progress. */
    RDB_OP_KEY_META = 243,
    RDB_OP_SLOT = 244,
    RDB_OP_FUNCTION = 245,
    RDB_OP_FUNCTION_OLD = 246,
    RDB_OP_MODULE = 247,
    RDB_OP_IDLE = 248,
    RDB_OP_FREQUENCY = 249,
    RDB_OP_AUX = 250,
    RDB_OP_SIZES = 251,
    RDB_OP_EXPIRE_MS = 252,
    RDB_OP_EXPIRE_S = 253,
    RDB_OP_DATABASE = 254,
    RDB_OP_END = 255
};

/* The server that is to load a dump. The servers differ in their encodings of streams and of hash
 * fields that expire. */
enum rdb_target {
    /* Streams lose their consumers' active times and their idempotency tokens. Pending entries
     * without a consumer are given to the consumer with the empty name. */
    RDB_FOR_REDIS_7_0,
    RDB_FOR_REDIS,  /* Each value has the oldest encoding that holds all of its state. */
    RDB_FOR_VALKEY, /* Like RDB_FOR_REDIS_7_0, but consumers keep their active times. */
    RDB_TARGETS
};
extern const char *const rdb_target_names[RDB_TARGETS + 1]; /* Ends with NULL. */

/* Returns the lowest RDB version, at least RDB_VERSION, that has a value type that synod writes. */
uint8_t rdb_version_of_type(uint8_t type);

/* Extends `crc` over the bytes `s`, using Redis's CRC-64 (Jones polynomial). Start with `crc` =
 * 0. */
uint64_t rdb_crc64(uint64_t crc, struct bytes s);

/* Decodes a variable-size length field from a Redis dump (RDB). Sets the reader's error flag,
 * `r->bad`, if the input is truncated or malformed. */
uint64_t rdb_get_length(struct reader *r);
/* Decodes an RDB string. The result points into the input, or into the scratch buffer `plain` if
 * the string was stored compressed or as an integer. */
struct bytes rdb_get_string(struct reader *r, struct buf *plain);
/* Decodes a string from a Redis dump (RDB), and sets the reader's error flag, `r->bad`, if the
 * string is longer than `max` bytes. A compressed string's size is checked before it is
 * decompressed. The result points into the input or into the scratch buffer `plain`. */
struct bytes rdb_get_string_bounded(struct reader *r, struct buf *plain, size_t max);

void rdb_put_length(struct buf *out, uint64_t length);
/* Appends `s` as an RDB string, compressed with LZF if that saves space. */
void rdb_put_string(struct buf *out, struct bytes s);

/* The functions below append the records of a dump file. */
/* Starts a file that has the target's lowest version, and names synod's release in it. */
void rdb_put_header(struct buf *out, enum rdb_target target, const char *release);
/* `payload` is the reply of FUNCTION DUMP. */
void rdb_put_functions(struct buf *out, struct bytes payload);
/* `definition` has the arguments of FT.CREATE after the command's name, as blobs. `aliases` has
 * the index's other names, as blobs. */
void rdb_put_index(struct buf *out, struct bytes definition, struct bytes aliases);
/* Selects the database of the following keys. */
void rdb_put_database(struct buf *out, uint8_t db);
/* `expire_ms` is a Unix time, or -1 for no expiry. `value` is the type byte followed by the encoded
 * value, or by its first part. An empty value appends nothing. */
void rdb_put_key(struct buf *out, struct bytes key, int64_t expire_ms, struct bytes value);

#endif
