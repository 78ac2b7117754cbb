/* The on-disk format of the write-ahead log (WAL): segment headers, blocks and records. A block is
 * one group-commit write. These functions only encode and decode; they do no I/O and have no state.
 * docs/internals/formats.md gives the byte layout and the rule that distinguishes a torn tail (an
 * incomplete last write) from corruption. */
#ifndef SYNOD_STORE_WAL_RECORD_H
#define SYNOD_STORE_WAL_RECORD_H

#include "base/bytes.h"
#include "crypto/keyring.h"
#include "store/wal.h"

#define WAL_FORMAT_VERSION 1u
/* The version in the header of an encrypted segment (wal_cipher.h). Releases without encryption
 * refuse it. */
#define WAL_FORMAT_ENCRYPTED 2u
#define WAL_SEGMENT_MAGIC    "SYNODLOG"
#define WAL_BLOCK_MAGIC      0x4b4c4253u /* "SBLK" */

#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#error "the WAL copies little-endian structs to disk; add byte swapping for this machine"
#endif

/* The header of a WAL segment file, padded with zeros to one disk block (IO_BLOCK bytes). It is
 * written in the same disk write as the segment's first records. */
struct wal_segment_header {
    char magic[8];
    uint64_t checksum; /* Covers the header's IO_BLOCK from `version` on. */
    uint32_t version;
    uint32_t pages; /* File size in IO_BLOCKs; 0 if written by a version without this field. */
    /* A random id of this WAL. It also seeds the WAL's checksums, so that a client cannot store a
     * value that recovery would mistake for valid WAL records. */
    uint64_t wal_id;
    /* The segment's sequence number. It increases by one per segment, and so distinguishes
     * successive uses of a recycled file. */
    uint64_t sequence;
    uint64_t epoch;  /* Increases each time the WAL is opened. */
    uint64_t lsn;    /* Log sequence number (LSN) of the segment's first record. */
    uint64_t synced; /* All records up to this LSN were on disk when the header was written. */
    uint64_t oldest; /* Segments with a lower sequence number are obsolete. */
    struct file_key_id key_id; /* All zeros unless the segment is encrypted. */
};
_Static_assert(sizeof(struct wal_segment_header) == 104, "the on-disk layout must not change");
_Static_assert(offsetof(struct wal_segment_header, version) == 16,
               "the on-disk layout must not change");

/* The header of a WAL block (the records of one disk write). It is followed by `payload` bytes of
 * records, then by zeros up to the next multiple of the disk block size. */
struct wal_block_header {
    uint32_t magic;
    uint32_t version;
    uint64_t checksum; /* Covers the header from `wal_id` on, and the payload. */
    uint64_t wal_id;
    uint64_t sequence;
    uint64_t epoch;
    uint64_t lsn;
    uint64_t synced;
    uint64_t oldest;
    uint32_t page_index; /* The block's file offset divided by IO_BLOCK. */
    uint32_t count; /* Number of records. It is 0 only in the reserved last block of a segment. */
    uint32_t payload;
    uint32_t reserved;
};
_Static_assert(sizeof(struct wal_block_header) == 80, "the on-disk layout must not change");
_Static_assert(offsetof(struct wal_block_header, wal_id) == 16,
               "the on-disk layout must not change");

/* Size of a WAL record's header: a 64-bit checksum of all the record's remaining bytes, and the
 * 32-bit size of the body that follows. */
#define WAL_RECORD_HEADER_SIZE 12u
/* Upper bound, in bytes, on a WAL record's body without the log entry's contents: record type,
 * entry kind, hash and eight varints. */
#define WAL_RECORD_BODY_MAX 96u

enum wal_decode_result {
    WAL_DECODE_OK,
    WAL_DECODE_EMPTY, /* The header is all zeros. */
    WAL_DECODE_INVALID,
    WAL_DECODE_OTHER_VERSION,
};

/* Rounds a size up to a multiple of the disk block size (IO_BLOCK). */
static inline uint64_t wal_align_size(uint64_t bytes)
{
    return (bytes + IO_BLOCK - 1) & ~(uint64_t)(IO_BLOCK - 1);
}
/* Returns the size on disk of a WAL block (the records of one write) in bytes, including header and
 * padding. */
static inline uint64_t wal_block_disk_size(const struct wal_block_header *b)
{
    return wal_align_size(sizeof *b + b->payload);
}

/* Encodes the header of a WAL segment file into one disk block (IO_BLOCK bytes) at `out`. Fills in
 * the magic number and checksum, and the version unless it is WAL_FORMAT_ENCRYPTED. */
void wal_segment_header_encode(const struct wal_segment_header *h, uint8_t *out);
/* Decodes the header of a WAL segment file from `in`, the file's first disk block. Sets *h only if
 * the header is valid or has another format version. */
enum wal_decode_result wal_segment_header_decode(struct bytes in, struct wal_segment_header *h);

/* Completes a WAL block (the records of one disk write) whose records are already in place after
 * the header at `at`. Writes the header with magic number, version and checksum, and pads the block
 * with zeros. */
void wal_block_encode(struct wal_block_header *h, uint8_t *at);
/* Decodes the header of the WAL block (the records of one disk write) at the start of `in`. Returns
 * false unless the block has a valid checksum, belongs to the WAL `wal_id`, and records `offset` as
 * its own file offset. Does not decode the records. */
bool wal_block_decode(struct bytes in, uint64_t wal_id, uint64_t offset,
                      struct wal_block_header *h);

/* Returns an upper bound on the encoded size of a record, in bytes. */
static inline size_t wal_record_size_max(const struct wal_record *r)
{
    return WAL_RECORD_HEADER_SIZE + WAL_RECORD_BODY_MAX + r->value.size;
}
/* Encodes a record at `out`, which must have space for wal_record_size_max bytes. Returns the
 * encoded size, and sets *check to the low 32 bits of the record's checksum. */
size_t wal_record_encode(const struct wal_record *r, uint64_t wal_id, uint8_t *out,
                         uint32_t *check);
/* Decodes the record at the start of *in and advances *in past it. r->value points into the input.
 * Returns false, leaving *in unchanged, if the record is malformed or has a wrong checksum. */
bool wal_record_decode(struct bytes *in, uint64_t wal_id, struct wal_record *r, uint32_t *check);

/* These two functions encode and decode a record without its header. The first returns the size. */
uint32_t wal_body_encode(const struct wal_record *r, uint8_t *body);
bool wal_body_decode(struct bytes body, struct wal_record *r);

const char *wal_record_type_name(uint8_t type);

/* ---- distinguishing a torn tail from corruption ---- */

/* The end of the WAL as recovery finds it: the last of the unbroken sequence of valid blocks (disk
 * writes). */
struct wal_chain_end {
    uint64_t lsn;   /* LSN of the last record. */
    uint64_t epoch; /* Epoch of the last block. */
};

/* Classifies a valid header that recovery found beyond the first gap in the WAL, given its epoch
 * (how often the WAL had been opened) and first log sequence number. Returns true if it was written
 * as a continuation of the records before the gap. Returns false if it is a leftover, such as a
 * tail that an earlier recovery discarded. */
bool wal_follows_chain(struct wal_chain_end end, uint64_t epoch, uint64_t lsn);

enum wal_tail_state {
    /* The WAL ends in an incomplete write. Nothing shows that records beyond the last valid one
     * were ever durable, so the rest is discarded. */
    WAL_TAIL_TORN,
    /* The WAL is corrupt: records that were durable, and so perhaps acknowledged, are missing. The
     * WAL must not be truncated. */
    WAL_TAIL_CORRUPT,
};
/* Decides whether the valid part of the WAL ends because of a torn (incomplete) write or because of
 * corruption. `proven` is the highest log sequence number that headers beyond that end record as
 * durable, or 0 if there are none. */
enum wal_tail_state wal_classify_tail(struct wal_chain_end end, uint64_t proven);

#endif
