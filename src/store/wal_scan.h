/* The recovery scan of the write-ahead log (WAL). It finds the chain of consecutive valid blocks in
 * the segment files, delivers their records in append order, and distinguishes a torn tail (an
 * incomplete last write) from corruption. Both opening and printing a WAL use it.
 *
 * The scan changes no file. It blocks the calling thread and keeps 1 MiB or one block in memory,
 * whichever is larger. */
#ifndef SYNOD_STORE_WAL_SCAN_H
#define SYNOD_STORE_WAL_SCAN_H

#include "store/wal_cipher.h"
#include "store/wal_end.h"

#define WAL_FILE_PREFIX "log-"
#define WAL_NAME_MAX    32

struct scan_file {
    char name[WAL_NAME_MAX];
    struct io_file *file;
    uint64_t bytes;
    enum wal_decode_result header_state;
    struct wal_segment_header h; /* Valid only if header_state is WAL_DECODE_OK. */
    bool has_magic; /* The file begins with the segment magic, even if its header is damaged. */
    struct aead *cipher; /* The key of an encrypted segment, once the chain has reached it. */
    bool live;           /* The file is part of the block chain. */
};

static inline bool scan_file_is_encrypted(const struct scan_file *f)
{
    return f->header_state == WAL_DECODE_OK && f->h.version == WAL_FORMAT_ENCRYPTED;
}

/* The location of a record in the WAL's segment files. */
struct wal_location {
    /* Low 32 bits of the segment's sequence number (wal_location_sequence). */
    uint32_t segment_tag;
    uint32_t offset; /* File offset of the record. */
    uint32_t size;   /* Size of the record in bytes; 0 marks an unused location. */
    uint32_t check;  /* Low 32 bits of the record's checksum or tag. */
};

/* Callbacks that receive the WAL's segment files, blocks (disk writes) and records in append order
 * during a scan. */
struct scan_sink {
    /* Called for each WAL segment file, before the scan delivers that file's records. */
    void (*segment)(void *ctx, const struct scan_file *f);
    void (*block)(void *ctx, const struct scan_file *f, const struct wal_block_header *h);
    void (*record)(void *ctx, const struct wal_location *location, uint64_t lsn,
                   const struct wal_record *r);
    void *ctx; /* Passed to the callbacks, each of which may be NULL. */
};

/* The part of a segment file that was read last. */
struct scan_window {
    uint8_t *data;
    uint64_t capacity, offset, size;
    uint32_t file; /* An index into scan.file. */
};

struct scan {
    struct io *io;
    struct keyring *keyring;
    struct scan_file *file;
    uint32_t count, capacity;
    uint64_t wal_id;
    uint64_t oldest; /* Sequence number of the first segment of the chain. */
    /* The highest `oldest` that the chain itself records. It is lower if only the torn tail records
     * the latest retirements. */
    uint64_t oldest_recorded;
    /* The end of the WAL's valid data: the sequence number of the last segment file, and the file
     * offset after its last valid write. */
    uint64_t sequence;
    uint64_t offset;
    struct wal_chain_end end;
    /* The highest epoch (a counter of how often the WAL was opened) in any valid header, including
     * leftovers beyond the end of the valid data. */
    uint64_t epoch_max;
    /* The highest log sequence number that a header beyond the end of the valid data records as
     * durable. If it is past that end, the WAL is corrupt. */
    uint64_t proven;
    struct wal_end_record remembered; /* Further proof, from outside the segments. */
    bool torn;    /* Data of a later write was found beyond the end of the chain. */
    bool has_end; /* Set by scan_past_damage if nothing shows a loss after the last record. */
    struct scan_window window;
    struct buf plain;                /* The decrypted record. */
    enum wal_open_result read_error; /* WAL_E_IO once a read has failed. */
    char message[512];
};

/* Scans the WAL in the data directory of `io`. Returns WAL_OPENED on success; s->count is then 0 if
 * the directory has no WAL. On failure, s->message gives the cause and location, and `sink` may
 * already have received the records before the damage. Call scan_deinit in either case. `keyring`
 * is NULL if the node does not encrypt. */
enum wal_open_result scan_run(struct scan *s, struct io *io, struct keyring *keyring,
                              const struct scan_sink *sink);
/* After scan_run has returned WAL_E_CORRUPT, delivers the records of the valid blocks that it has
 * not reached, in append order. Any records may be missing in between. Returns WAL_OPENED, or
 * WAL_E_IO with s->message. */
enum wal_open_result scan_past_damage(struct scan *s, const struct scan_sink *sink);
/* Returns the file that has a valid header with this sequence number, or NULL. */
struct scan_file *scan_find_segment(struct scan *s, uint64_t sequence);
/* Frees a WAL scan and closes its segment files. To keep a file or its cipher, take it and set the
 * scan's pointer to it to NULL first. */
void scan_deinit(struct scan *s);

#endif
