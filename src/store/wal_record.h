/* The bytes of the log on disk: segment headers, blocks (one group-commit write each) and records.
 * Pure: bytes in, facts out; docs/internals/formats.md has the layout byte by byte and the rule
 * that tells a torn tail from corruption. */
#ifndef SYNOD_STORE_WAL_RECORD_H
#define SYNOD_STORE_WAL_RECORD_H

#include "base/bytes.h"
#include "store/wal.h"

#define WAL_FORMAT_VERSION 1u
#define WAL_SEGMENT_MAGIC  "SYNODLOG"
#define WAL_BLOCK_MAGIC    0x4b4c4253u /* "SBLK" */

#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#error                                                                                             \
    "the log is written little-endian by copying structs; a big-endian machine needs conversions here"
#endif

/* The first IO_BLOCK of a segment file, the rest of it zero. It leaves in one write with the
 * segment's first block. */
struct wal_segment_header {
    char magic[8];
    uint64_t checksum; /* of the IO_BLOCK from `version` on */
    uint32_t version;
    uint32_t pages;  /* IO_BLOCKs of the whole file; 0: written by a version that did not say */
    uint64_t wal_id; /* random, of this log; also the seed of block and record checksums, so clients
                        cannot forge blocks */
    uint64_t sequence; /* rises by one from segment to segment; tells the lives of a recycled file
                          apart */
    uint64_t epoch;    /* rises with every opening of the log */
    uint64_t lsn;      /* of the segment's first record */
    uint64_t synced;   /* all records up to this lsn were on disk when this was written */
    uint64_t oldest;   /* segments of lower sequence hold nothing that counts */
};
_Static_assert(sizeof(struct wal_segment_header) == 72, "a disk struct");
_Static_assert(offsetof(struct wal_segment_header, version) == 16, "a disk struct");

/* A block: this header, `payload` bytes of records, zeros up to the next multiple of IO_BLOCK. */
struct wal_block_header {
    uint32_t magic;
    uint32_t version;
    uint64_t checksum; /* of header and payload from `log_id` on */
    uint64_t wal_id;
    uint64_t sequence;
    uint64_t epoch;
    uint64_t lsn;
    uint64_t synced;
    uint64_t oldest;
    uint32_t page_index; /* offset in the segment / IO_BLOCK */
    uint32_t count;      /* of records; 0 only in a notice that ends a segment */
    uint32_t payload;
    uint32_t reserved;
};
_Static_assert(sizeof(struct wal_block_header) == 80, "a disk struct");
_Static_assert(offsetof(struct wal_block_header, wal_id) == 16, "a disk struct");

/* A record: u64 checksum of all that follows, u32 size of the body, body. */
#define WAL_RECORD_HEADER_SIZE 12u
/* The body without the value is never longer (type, kind, hash and eight varints). */
#define WAL_RECORD_BODY_MAX 96u

enum wal_decode_result {
    WAL_DECODE_OK,
    WAL_DECODE_EMPTY, /* zeros */
    WAL_DECODE_INVALID,
    WAL_DECODE_OTHER_VERSION,
};

static inline uint64_t wal_align_size(uint64_t bytes)
{
    return (bytes + IO_BLOCK - 1) & ~(uint64_t)(IO_BLOCK - 1);
}
/* What the block takes on disk. */
static inline uint64_t wal_block_disk_size(const struct wal_block_header *b)
{
    return wal_align_size(sizeof *b + b->payload);
}

/* Writes IO_BLOCK bytes at `out`; magic, version and checksum are filled in here. */
void wal_segment_header_encode(const struct wal_segment_header *h, uint8_t *out);
/* `in` is the first IO_BLOCK of a file. *h is set unless EMPTY or BAD. */
enum wal_decode_result wal_segment_header_decode(struct bytes in, struct wal_segment_header *h);

/* Writes header (magic, version, checksum) before a payload that is already in place behind it, and
 * zeros behind it. */
void wal_block_encode(struct wal_block_header *h, uint8_t *at);
/* The block that starts at in.data, if a sound one of this log does that knows it belongs at
 * `offset`. The payload's records are not looked at. */
bool wal_block_decode(struct bytes in, uint64_t wal_id, uint64_t offset,
                      struct wal_block_header *h);

/* Upper bound of the encoded size. */
static inline size_t wal_record_size_max(const struct wal_record *r)
{
    return WAL_RECORD_HEADER_SIZE + WAL_RECORD_BODY_MAX + r->value.size;
}
/* Writes one record at `out` (room for record_size_max); returns its size, and the low half of its
 * checksum in *check. */
size_t wal_record_encode(const struct wal_record *r, uint64_t wal_id, uint8_t *out,
                         uint32_t *check);
/* Takes one record from the front of *in. False: malformed or its checksum is wrong; *in is
 * unchanged then. r->value borrows. */
bool wal_record_decode(struct bytes *in, uint64_t wal_id, struct wal_record *r, uint32_t *check);

const char *wal_record_type_name(uint8_t type);

/* ---- the classifier ---- */

/* Where a chain of sound blocks ends. */
struct wal_chain_end {
    uint64_t lsn;   /* of the last record */
    uint64_t epoch; /* of the last block */
};

/* Whether something found beyond the end (a sound block or segment header, with its epoch, first
 * lsn and synced) is of the chain's continuation, and not a leftover that an earlier opening of the
 * log cut off. */
bool wal_follows_chain(struct wal_chain_end end, uint64_t epoch, uint64_t lsn);

enum wal_tail_state {
    WAL_TAIL_TORN,    /* nothing proves that more than the chain was ever durable: cut */
    WAL_TAIL_CORRUPT, /* something was durable, thus perhaps promised or acknowledged, and is not
                       there any more: never cut */
};
/* `proven`: the highest `synced` of all that follows (0: nothing does). */
enum wal_tail_state wal_classify_tail(struct wal_chain_end end, uint64_t proven);

#endif
