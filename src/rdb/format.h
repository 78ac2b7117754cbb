/* Redis's dump format (RDB): what is made of it at the bottom, and its codes.
 *
 *   file     "REDIS" and four digits, or "VALKEY" and three: the version
 *            records
 *            0xff, CRC64 of all before:8 little-endian (from version 5 on; 0: none was made)
 *   record   type:1  key string  value          with, before it, what is said of the key:
 *            0xfc ms:8 little-endian | 0xfd seconds:4 | 0xf8 idle length | 0xf9 frequency:1
 *            or 0xfe database length | 0xf5 code of a library, a string | and others that say
 *            nothing of the data
 *   length   00xxxxxx | 01xxxxxx and a byte | 0x80 and 4 bytes | 0x81 and 8 bytes, big-endian
 *   string   length and its bytes | 0xc0, 0xc1, 0xc2 and a number of 1, 2, 4 bytes, little-endian
 *            | 0xc3, length compressed, length, LZF
 *
 * The payload of DUMP is  type:1  value  version:2  CRC64:8. Values: read.c, pack.h, stream.c.
 * Nothing here trusts a byte of it. */
#ifndef SYNOD_RDB_FORMAT_H
#define SYNOD_RDB_FORMAT_H

#include "base/buf.h"

#define RDB_VERSION           10           /* that we write: Redis 7.0 */
#define RDB_VERSION_FIELD_TTL 12           /* the same, if fields of hashes expire: Redis 7.4 */
#define RDB_VALKEY            80           /* from here on versions are Valkey's */
#define RDB_STRING_MAX        (512u << 20) /* as Redis has it */
#define RDB_ID                16           /* bytes of a stream's id where it is raw: big-endian */

enum rdb_type {
    RDB_STRING = 0,
    RDB_LIST = 1,
    RDB_SET = 2,
    RDB_ZSET_TEXT = 3, /* scores in decimal */
    RDB_HASH = 4,
    RDB_ZSET = 5, /* scores as 8 bytes */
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
    RDB_HASH_TTL_OLD = 22,          /* Redis's */
    RDB_HASH_LISTPACK_TTL_OLD = 23, /* " */
    RDB_HASH_TTL = 24,
    RDB_HASH_LISTPACK_TTL = 25,
    RDB_STREAM_4 = 26,
    RDB_STREAM_5 = 27,
    RDB_HASH_VALKEY = 22 /* Valkey's */
};

enum rdb_opcode {
    RDB_OP_KEY_META = 243, /* Redis's; Valkey's: a slot that is on its way */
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

/* The CRC-64 of Jones, as Redis has it: begins with 0. */
uint64_t rdb_crc64(uint64_t crc, struct bytes s);

/* Each sets r->bad where there is none. */
uint64_t rdb_get_length(struct reader *r);
/* Borrowed from what is read or, if it was a number or compressed, from `plain`. */
struct bytes rdb_get_string(struct reader *r, struct buf *plain);
/* The same of at most `max` bytes, which compressed ones are before they are unpacked. */
struct bytes rdb_get_string_bounded(struct reader *r, struct buf *plain, size_t max);

void rdb_put_length(struct buf *out, uint64_t length);
/* Compressed, where that makes it smaller. */
void rdb_put_string(struct buf *out, struct bytes s);

#endif
