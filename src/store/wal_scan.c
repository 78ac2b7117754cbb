#include "store/wal_scan.h"

#include <stdio.h>

#include "base/advice.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

#define ADVICE "do not start this node with this data: " ADVICE_REJOIN

#define WINDOW_BYTES (1u << 20) /* per read, unless a block is larger */

#define FAIL(s, code, ...) (snprintf((s)->message, sizeof(s)->message, __VA_ARGS__), (code))

/* ---- files ---- */

static bool is_segment_name(const char *name)
{
    size_t prefix = strlen(WAL_FILE_PREFIX), size = strlen(name);
    if (size >= WAL_NAME_MAX || size <= prefix) return false;
    return strspn(name + prefix, "0123456789") == size - prefix;
}

static void add_file(void *ctx, const char *name)
{
    struct scan *s = ctx;
    if (!is_segment_name(name)) return;
    ARRAY_RESERVE(s->file, s->capacity, s->count + 1);
    struct scan_file *f = &s->file[s->count++];
    *f = (struct scan_file){.header_state = WAL_DECODE_INVALID};
    snprintf(f->name, sizeof f->name, "%s", name);
}

static enum wal_open_result read_header(struct scan *s, struct scan_file *f)
{
    uint8_t head[IO_BLOCK];
    int error = io_file_open(s->io, f->name, 0, &f->file);
    if (error)
        return FAIL(
            s, WAL_E_IO,
            "cannot open write-ahead log segment %s: %s; check the disk and the file's permissions",
            f->name, strerror(-error));
    f->bytes = io_file_size(s->io, f->file);
    int64_t got = io_file_read_blocking(s->io, f->file, head, sizeof head, 0);
    if (got < 0)
        return FAIL(s, WAL_E_IO,
                    "cannot read the header of write-ahead log segment %s: %s; check the disk",
                    f->name, strerror((int)-got));
    f->header_state = wal_segment_header_decode(bytes_of(head, (size_t)got), &f->h);
    f->has_magic = got >= 8 && !memcmp(head, WAL_SEGMENT_MAGIC, 8);
    if (f->header_state == WAL_DECODE_OTHER_VERSION)
        return FAIL(s, WAL_E_FORMAT,
                    "write-ahead log segment %s has format version %u, but this program reads "
                    "versions up to %u; run the release of synod that wrote it",
                    f->name, f->h.version, WAL_FORMAT_ENCRYPTED);
    if (f->header_state == WAL_DECODE_OK && s->wal_id && f->h.wal_id != s->wal_id)
        return FAIL(
            s, WAL_E_FORMAT,
            "write-ahead log segment %s belongs to another log than the segments before it: the "
            "data directory mixes files of different nodes; move the other node's files away",
            f->name);
    if (f->header_state == WAL_DECODE_OK) s->wal_id = f->h.wal_id;
    return WAL_OPENED;
}

/* Returns `size` bytes at `offset` of file `i`, which must lie within the file. They are valid
 * until the next call. Returns NULL after any read has failed; s->read_error is then set. */
static const uint8_t *read_at(struct scan *s, uint32_t i, uint64_t offset, uint64_t size)
{
    struct scan_window *w = &s->window;
    const struct scan_file *f = &s->file[i];
    if (s->read_error) return NULL;
    if (w->file == i && offset >= w->offset && offset + size <= w->offset + w->size)
        return w->data + (offset - w->offset);
    if (size < WINDOW_BYTES) size = WINDOW_BYTES;
    if (size > f->bytes - offset) size = f->bytes - offset;
    if (w->capacity < size) {
        mem_free(w->data);
        w->data = mem_alloc(size);
        w->capacity = size;
    }
    w->file = i;
    w->offset = offset;
    w->size = size;
    int64_t got = io_file_read_blocking(s->io, f->file, w->data, size, offset);
    if (got == (int64_t)size) return w->data;
    s->read_error =
        FAIL(s, WAL_E_IO, "cannot read write-ahead log segment %s: %s; check the disk", f->name,
             got < 0 ? strerror((int)-got) : "the read returned fewer bytes than the file has");
    return NULL;
}

/* Returns true if a block header of this WAL is at `offset`. Its checksum is not verified. */
static bool header_at(struct scan *s, uint32_t i, uint64_t offset, struct wal_block_header *h)
{
    const uint8_t *data =
        offset + sizeof *h <= s->file[i].bytes ? read_at(s, i, offset, sizeof *h) : NULL;
    if (!data) return false;
    memcpy(h, data, sizeof *h);
    return h->magic == WAL_BLOCK_MAGIC && h->wal_id == s->wal_id;
}

/* Returns the valid block at `offset`, or NULL. The caller must check s->read_error before it
 * concludes that there is no block. */
static const uint8_t *block_at(struct scan *s, uint32_t i, uint64_t offset,
                               struct wal_block_header *h)
{
    if (!header_at(s, i, offset, h)) return NULL;
    uint64_t size = wal_block_disk_size(h);
    const uint8_t *data = size <= s->file[i].bytes - offset ? read_at(s, i, offset, size) : NULL;
    return data && wal_block_decode(bytes_of(data, size), s->wal_id, offset, h) ? data : NULL;
}

/* Returns the index of the file with this sequence number, or s->count if there is none. If several
 * files have it, returns the one with the highest epoch. */
static uint32_t find_sequence(const struct scan *s, uint64_t sequence)
{
    uint32_t best = s->count;
    for (uint32_t i = 0; i < s->count; i++) {
        const struct scan_file *f = &s->file[i];
        if (f->header_state != WAL_DECODE_OK || f->h.sequence != sequence) continue;
        if (best == s->count || f->h.epoch > s->file[best].h.epoch) best = i;
    }
    return best;
}

static uint64_t expected_bytes(const struct scan *s, const struct scan_file *f)
{
    if (f->header_state == WAL_DECODE_OK && f->h.pages) return (uint64_t)f->h.pages * IO_BLOCK;
    uint64_t largest = 0;
    for (uint32_t i = 0; i < s->count; i++) largest = u64_max(largest, s->file[i].bytes);
    return largest;
}

/* Rejects truncated segment files. Segments are created at their full size and no write changes it,
 * so a shorter file was truncated by another program and may have lost durable records. If a header
 * does not record the size, the largest file gives the expected size. A file without a valid header
 * is a spare of any size, unless it is so short that truncation may have removed the header. */
static enum wal_open_result check_file_sizes(struct scan *s)
{
    for (uint32_t i = 0; i < s->count; i++) {
        const struct scan_file *f = &s->file[i];
        if (f->header_state != WAL_DECODE_OK && f->bytes >= IO_BLOCK) continue;
        uint64_t expected = expected_bytes(s, f);
        if (f->bytes >= expected) continue;
        return FAIL(s, WAL_E_CORRUPT,
                    "write-ahead log segment %s is truncated: it has %llu of %llu bytes, and "
                    "acknowledged writes may be missing; " ADVICE,
                    f->name, (unsigned long long)f->bytes, (unsigned long long)expected);
    }
    return WAL_OPENED;
}

/* ---- the start of the chain ---- */

/* Finds the oldest live segment. A segment is overwritten only after a durable block has recorded
 * it as obsolete. If the header of the overwriting segment is invalid, that block is in the segment
 * before it. The segment headers and the blocks of the newest valid segment therefore suffice. */
static enum wal_open_result find_oldest(struct scan *s)
{
    uint32_t newest = s->count;
    for (uint32_t i = 0; i < s->count; i++) {
        const struct scan_file *f = &s->file[i];
        if (f->header_state != WAL_DECODE_OK) continue;
        if (f->h.oldest > s->oldest) s->oldest = f->h.oldest;
        if (f->h.epoch > s->epoch_max) s->epoch_max = f->h.epoch;
        if (newest == s->count || f->h.sequence > s->file[newest].h.sequence) newest = i;
    }
    if (newest == s->count) {
        bool any_magic = false;
        for (uint32_t i = 0; i < s->count; i++) any_magic |= s->file[i].has_magic;
        return FAIL(s, WAL_E_CORRUPT, "%s: %s; " ADVICE, s->file[0].name,
                    any_magic ? "no segment of the write-ahead log has a valid header"
                              : "the file is not a segment of a write-ahead log");
    }
    const struct scan_file *f = &s->file[newest];
    struct wal_block_header h;
    for (uint64_t at = IO_BLOCK; at < f->bytes; at += IO_BLOCK)
        if (block_at(s, newest, at, &h) && h.sequence == f->h.sequence && h.oldest > s->oldest)
            s->oldest = h.oldest;
    return s->read_error;
}

/* ---- the block chain ---- */

static bool decode_record(struct scan *s, const struct scan_file *f, uint64_t salt,
                          struct bytes *in, struct wal_record *r, struct wal_location *location)
{
    if (!f->cipher) return wal_record_decode(in, s->wal_id, r, &location->check);
    return wal_cipher_decode_record(f->cipher, &salt, location->offset, in,
                                    buf_reserve(&s->plain, in->size + 1), r, &location->check);
}

/* Delivers the block's records and their locations to the sink. Returns false if the block is
 * malformed or not authentic although the block's checksum is valid, which a torn write cannot
 * cause. */
static bool deliver_records(struct scan *s, const struct scan_file *f, const uint8_t *block,
                            const struct wal_block_header *h, const struct scan_sink *sink)
{
    struct bytes in = bytes_of(block + sizeof *h, h->payload);
    struct wal_record r;
    uint64_t salt = 0;
    if (f->cipher && !wal_cipher_verify_block(f->cipher, h, &in, &salt)) return false;
    if (sink->block) sink->block(sink->ctx, f, h);
    for (uint32_t i = 0; i < h->count; i++) {
        struct wal_location location = {.segment_tag = (uint32_t)h->sequence,
                                        .offset = (uint32_t)(s->offset + (in.data - block))};
        size_t before = in.size;
        if (!decode_record(s, f, salt, &in, &r, &location)) return false;
        location.size = (uint32_t)(before - in.size);
        if (sink->record) sink->record(sink->ctx, &location, h->lsn + i, &r);
    }
    return in.size == 0;
}

static bool continues_chain(const struct scan *s, const struct wal_block_header *h)
{
    return h->sequence == s->sequence && h->lsn == s->end.lsn + 1 && h->epoch >= s->end.epoch;
}

/* Sets *entered if segment `i` continues the chain. Its header and its first block are written
 * together, and both must be valid. */
static enum wal_open_result enter_next(struct scan *s, uint32_t i, bool *entered)
{
    struct wal_block_header h;
    *entered = false;
    if (i == s->count) return WAL_OPENED;
    const struct wal_segment_header *head = &s->file[i].h;
    if (head->lsn != s->end.lsn + 1 || head->epoch < s->end.epoch) return WAL_OPENED;
    *entered = block_at(s, i, IO_BLOCK, &h) && h.sequence == head->sequence && h.lsn == head->lsn &&
               h.epoch == head->epoch;
    return s->read_error;
}

/* Sets the cipher of segment `f`. A node never writes plaintext after an encrypted segment. */
static enum wal_open_result open_cipher(struct scan *s, struct scan_file *f)
{
    if (!scan_file_is_encrypted(f)) {
        bool forbidden = keyring_forbids_plaintext(s->keyring);
        for (uint32_t i = 0; i < s->count; i++) forbidden |= s->file[i].cipher != NULL;
        if (!forbidden) return WAL_OPENED;
        return FAIL(s, WAL_E_CORRUPT,
                    "write-ahead log segment %s is not encrypted, although this node had encrypted "
                    "it, so the file was replaced; " ADVICE,
                    f->name);
    }
    if (s->keyring) f->cipher = wal_cipher_open(s->keyring, &f->h.key_id);
    if (f->cipher) return WAL_OPENED;
    return FAIL(s, WAL_E_FORMAT,
                "write-ahead log segment %s is encrypted with a key that is not in the file '%s'; "
                "put back the node's latest copy of that file, and pass the master key",
                f->name, KEYRING_FILE);
}

static enum wal_open_result walk_segment(struct scan *s, uint32_t i, const struct scan_sink *sink)
{
    struct scan_file *f = &s->file[i];
    enum wal_open_result e = open_cipher(s, f);
    if (e) return e;
    f->live = true;
    if (f->h.oldest > s->oldest_recorded) s->oldest_recorded = f->h.oldest;
    s->sequence = f->h.sequence;
    s->offset = IO_BLOCK;
    if (sink->segment) sink->segment(sink->ctx, f);
    struct wal_block_header h;
    const uint8_t *block;
    while ((block = block_at(s, i, s->offset, &h)) && continues_chain(s, &h)) {
        if (!deliver_records(s, f, block, &h, sink))
            return FAIL(s, WAL_E_CORRUPT,
                        "write-ahead log segment %s is corrupt: the block at offset %llu (lsn "
                        "%llu) %s; " ADVICE,
                        f->name, (unsigned long long)s->offset, (unsigned long long)h.lsn,
                        f->cipher
                            ? "fails authentication, so it was altered or the file '" KEYRING_FILE
                              "' is from another node"
                            : "has a malformed record");
        s->end = (struct wal_chain_end){h.lsn + h.count - 1, h.epoch};
        if (h.oldest > s->oldest_recorded) s->oldest_recorded = h.oldest;
        s->offset += wal_block_disk_size(&h);
    }
    return s->read_error;
}

/* ---- data beyond the end of the chain ---- */

static void note_beyond_end(struct scan *s, uint64_t epoch, uint64_t lsn, uint64_t synced)
{
    if (epoch > s->epoch_max) s->epoch_max = epoch;
    if (!wal_follows_chain(s->end, epoch, lsn)) return;
    s->torn = true;
    if (synced > s->proven) s->proven = synced;
}

static enum wal_open_result scan_beyond_end(struct scan *s)
{
    uint32_t last = find_sequence(s, s->sequence);
    for (uint32_t i = 0; i < s->count; i++) {
        const struct scan_file *f = &s->file[i];
        if (f->live && i != last) continue;
        if (!f->live && f->header_state == WAL_DECODE_OK)
            note_beyond_end(s, f->h.epoch, f->h.lsn, f->h.synced);
        struct wal_block_header h;
        for (uint64_t at = i == last ? s->offset : IO_BLOCK; at < f->bytes; at += IO_BLOCK)
            if (block_at(s, i, at, &h)) note_beyond_end(s, h.epoch, h.lsn, h.synced);
        /* A partly written block fails its checksum, but its header may still show that it was
         * meant to continue the chain. */
        if (i == last && header_at(s, i, s->offset, &h) && continues_chain(s, &h)) s->torn = true;
    }
    return s->read_error;
}

static enum wal_open_result classify_tail(struct scan *s)
{
    enum wal_open_result e = scan_beyond_end(s);
    if (s->remembered.wal_id == s->wal_id) s->proven = u64_max(s->proven, s->remembered.lsn);
    if (e || wal_classify_tail(s->end, s->proven) == WAL_TAIL_TORN) return e;
    uint32_t i = find_sequence(s, s->sequence);
    return FAIL(s, WAL_E_CORRUPT,
                "write-ahead log segment %s is damaged at offset %llu, or the next segment is "
                "missing: records from lsn %llu on are unreadable, although all up to lsn %llu had "
                "been synced; " ADVICE,
                s->file[i].name, (unsigned long long)s->offset, (unsigned long long)s->end.lsn + 1,
                (unsigned long long)s->proven);
}

static enum wal_open_result read_headers(struct scan *s)
{
    int error = io_file_list(s->io, WAL_FILE_PREFIX, add_file, s);
    if (error)
        return FAIL(
            s, WAL_E_IO,
            "cannot list the data directory to find the write-ahead log: %s; check its permissions",
            strerror(-error));
    enum wal_open_result e = WAL_OPENED;
    for (uint32_t i = 0; i < s->count && !e; i++) e = read_header(s, &s->file[i]);
    return e;
}

bool wal_load_keyring(struct io *io, struct master_keys *masters, struct keyring **out, char *error,
                      size_t error_size)
{
    if (!keyring_load(io, masters, out, error, error_size)) return false;
    if (*out && !keyring_is_new(*out)) return true;
    struct scan s = {.io = io};
    bool encrypted = false;
    (void)read_headers(&s); /* The scan will report any error. */
    for (uint32_t i = 0; i < s.count; i++) encrypted |= scan_file_is_encrypted(&s.file[i]);
    scan_deinit(&s);
    if (!encrypted) return true;
    keyring_free(*out);
    *out = NULL;
    snprintf(error, error_size,
             "the data directory is encrypted, but its file '" KEYRING_FILE "' is missing; put the "
             "file back, or " ADVICE_REJOIN);
    return false;
}

enum wal_open_result scan_run(struct scan *s, struct io *io, struct keyring *keyring,
                              const struct scan_sink *sink)
{
    /* A running node may extend its WAL during a check, so the remembered end is read first. */
    *s = (struct scan){.io = io, .keyring = keyring, .remembered = wal_end_load(io)};
    enum wal_open_result e = read_headers(s);
    if (e || s->count == 0) return e;
    e = check_file_sizes(s);
    if (!e) e = find_oldest(s);
    if (e) return e;

    uint32_t i = find_sequence(s, s->oldest);
    if (i == s->count)
        return FAIL(s, WAL_E_CORRUPT,
                    "the write-ahead log segment with sequence number %llu is missing or has a "
                    "damaged header; " ADVICE,
                    (unsigned long long)s->oldest);
    s->end = (struct wal_chain_end){s->file[i].h.lsn - 1, s->file[i].h.epoch};
    for (bool more = true; more;) {
        e = walk_segment(s, i, sink);
        if (e) return e;
        i = find_sequence(s, s->sequence + 1);
        e = enter_next(s, i, &more);
        if (e) return e;
    }
    return classify_tail(s);
}

/* ---- past the damage ---- */

/* A segment's first block repeats all that a reader needs of the header, except for the key. */
static void rebuild_header(struct scan *s, uint32_t i)
{
    struct scan_file *f = &s->file[i];
    struct wal_block_header h;
    const uint8_t *data = f->bytes >= 2 * IO_BLOCK ? read_at(s, i, 0, 2 * IO_BLOCK) : NULL;
    if (!data) return;
    memcpy(&f->h, data, sizeof f->h);
    memcpy(&h, data + IO_BLOCK, sizeof h);
    uint64_t known_id = s->wal_id;
    if (!known_id) s->wal_id = h.wal_id;
    if (!block_at(s, i, IO_BLOCK, &h)) return (void)(s->wal_id = known_id);
    f->header_state = WAL_DECODE_OK;
    f->h.sequence = h.sequence;
    f->h.epoch = h.epoch;
    if (keyring_forbids_plaintext(s->keyring)) f->h.version = WAL_FORMAT_ENCRYPTED;
}

/* Returns the file of the first segment after this sequence number, or s->count. */
static uint32_t find_successor(const struct scan *s, uint64_t sequence)
{
    uint64_t next = UINT64_MAX;
    for (const struct scan_file *f = s->file; f < s->file + s->count; f++)
        if (f->header_state == WAL_DECODE_OK && f->h.sequence > sequence)
            next = u64_min(next, f->h.sequence);
    return find_sequence(s, next);
}

static void walk_past_damage(struct scan *s, uint32_t i, const struct scan_sink *sink)
{
    struct scan_file *f = &s->file[i];
    struct wal_block_header h;
    s->has_end = false;
    if (!f->live && open_cipher(s, f) != WAL_OPENED) return;
    f->live = true;
    s->has_end = f->bytes >= expected_bytes(s, f);
    for (s->offset = IO_BLOCK; s->offset < f->bytes; s->offset += IO_BLOCK) {
        const uint8_t *block = block_at(s, i, s->offset, &h);
        if (!block || h.sequence != f->h.sequence || !wal_follows_chain(s->end, h.epoch, h.lsn))
            continue;
        if (deliver_records(s, f, block, &h, sink))
            s->end = (struct wal_chain_end){h.lsn + h.count - 1, h.epoch};
        else
            s->proven = u64_max(s->proven, h.lsn);
    }
}

enum wal_open_result scan_past_damage(struct scan *s, const struct scan_sink *sink)
{
    for (uint32_t i = 0; i < s->count; i++)
        if (s->file[i].header_state != WAL_DECODE_OK) rebuild_header(s, i);
    uint64_t first = u64_max(s->sequence, u64_max(s->oldest, 1));
    for (uint32_t i = find_successor(s, first - 1); i < s->count;
         i = find_successor(s, s->file[i].h.sequence))
        walk_past_damage(s, i, sink);
    if (s->remembered.wal_id == s->wal_id) s->proven = u64_max(s->proven, s->remembered.lsn);
    s->has_end &= wal_classify_tail(s->end, s->proven) == WAL_TAIL_TORN;
    for (uint32_t i = 0; i < s->count; i++) s->has_end &= s->file[i].bytes >= IO_BLOCK;
    return s->read_error;
}

struct scan_file *scan_find_segment(struct scan *s, uint64_t sequence)
{
    uint32_t i = find_sequence(s, sequence);
    return i < s->count ? &s->file[i] : NULL;
}

void scan_deinit(struct scan *s)
{
    for (uint32_t i = 0; i < s->count; i++) {
        if (s->file[i].file) io_file_close(s->io, s->file[i].file);
        aead_free(s->file[i].cipher);
    }
    buf_deinit(&s->plain);
    mem_free(s->file);
    mem_free(s->window.data);
    s->file = NULL;
    s->window.data = NULL;
    s->count = 0;
}
