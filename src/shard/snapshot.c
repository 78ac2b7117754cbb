/* The snapshot format, with little-endian numbers:
 *
 *   header: version:1 (1), group:4, applied record blob, checksum:8
 *   chunk:  version:1 (1), flags:1 (1 in the last chunk), after blob,
 *           pairs of key blob and value blob, checksum:8
 *
 * A checksum is the XXH3 of all preceding bytes. The header's seed is 0. A chunk's seed is the
 * header's checksum, so a chunk of another snapshot fails verification. `after` is the last key
 * before the chunk, or empty in the first chunk. The receiver therefore detects lost, repeated and
 * reordered chunks, wherever the sender resumed. */
#include "shard/snapshot.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "shard/key_layout.h"

#include <errno.h>

#define HEADER_VERSION 1
#define CHUNK_VERSION  1
#define CHUNK_LAST     1
#define CHECKSUM_SIZE  8

/* ---- encoding ---- */

static void append_checksum(struct buf *b, uint64_t seed)
{
    buf_u64(b, hash64(buf_bytes(b), seed));
}

/* Returns the bytes before the trailing checksum if it is correct, and otherwise an empty slice. */
static struct bytes strip_checksum(struct bytes b, uint64_t seed)
{
    if (b.size <= CHECKSUM_SIZE) return (struct bytes){0};
    struct bytes body = bytes_of(b.data, b.size - CHECKSUM_SIZE);
    struct reader r = reader_of(bytes_of(body.data + body.size, CHECKSUM_SIZE));
    return reader_u64(&r) == hash64(body, seed) ? body : (struct bytes){0};
}

static uint64_t checksum_of(struct bytes bytes_with_checksum)
{
    struct reader r = reader_of(bytes_of(
        bytes_with_checksum.data + bytes_with_checksum.size - CHECKSUM_SIZE, CHECKSUM_SIZE));
    return reader_u64(&r);
}

/* Decodes a header. Sets *counts to the encoded per-slot key counts at the end of the record. */
static bool header_open(uint32_t group, struct bytes header, struct shard_record *record,
                        struct bytes *counts)
{
    struct reader in = reader_of(strip_checksum(header, 0)), rest;
    uint8_t version = reader_u8(&in);
    uint32_t of = reader_u32(&in);
    struct bytes value = reader_blob(&in);
    if (in.bad || reader_remaining(&in) || version != HEADER_VERSION || of != group ||
        !shard_record_decode(group, value, record, &rest) || record->state != SHARD_LIVE)
        return false;
    *counts = bytes_of(rest.at, reader_remaining(&rest));
    return true;
}

bool snapshot_header_read(uint32_t group, struct bytes header, struct shard_record *r)
{
    struct bytes counts;
    return header_open(group, header, r, &counts);
}

/* ---- sender ---- */

struct snapshot_out {
    struct io *io;
    struct engine *engine;
    struct engine_iter *iter;
    struct buf header;
    uint64_t position;
    struct buf lo, hi;
    struct buf after; /* The last key read. */
    bool seek, ended;
    bool ends_at_hole;
    /* State of the call in progress. */
    struct io_work work;
    bool busy, freed;
    struct buf chunk;
    size_t chunk_bytes;
    enum engine_result result;
    void (*done)(void *ctx, struct bytes chunk, int error);
    void *ctx;
};

void snapshot_out_set_record(struct snapshot_out *o, uint32_t group, uint64_t position,
                             struct bytes record)
{
    o->position = position;
    buf_clear(&o->header);
    buf_u8(&o->header, HEADER_VERSION);
    buf_u32(&o->header, group);
    buf_blob(&o->header, record);
    append_checksum(&o->header, 0);
}

struct snapshot_out *snapshot_out_new(struct shard *s)
{
    if (layers_flushing(s->layers) || shard_has_unflushed_child(s) || s->state != SHARD_LIVE)
        return NULL;
    struct snapshot_out *o = mem_zalloc(sizeof *o);
    layers_get_backend(s->layers, &o->io, &o->engine);
    o->chunk_bytes = SNAPSHOT_CHUNK;
    keys_slot(&o->lo, s->slot_lo);
    keys_slot(&o->hi, s->slot_hi);
    snapshot_out_set_record(o, s->group, s->flushed, layers_record(s->layers));
    struct shard_record record;
    struct reader counts;
    bool is_valid = shard_record_decode(s->group, layers_record(s->layers), &record, &counts);
    ASSERT(is_valid);
    struct reader holes = reader_of(record.holes);
    o->ends_at_hole = record.holes.size;
    struct bytes end = o->ends_at_hole ? reader_blob(&holes) : buf_bytes(&o->hi);
    if (engine_scan_new(o->engine, NULL, buf_bytes(&o->lo), end, &o->iter) == ENGINE_FOUND)
        return o;
    o->iter = NULL;
    snapshot_out_abandon(o);
    return NULL;
}

void snapshot_out_abandon(struct snapshot_out *o)
{
    if (!o) return;
    if (o->iter) engine_iter_free(o->engine, o->iter);
    buf_deinit(&o->header);
    buf_deinit(&o->lo);
    buf_deinit(&o->hi);
    buf_deinit(&o->after);
    buf_deinit(&o->chunk);
    mem_free(o);
}

void snapshot_out_free(struct snapshot_out *o)
{
    if (o && o->busy)
        o->freed = true;
    else
        snapshot_out_abandon(o);
}

void snapshot_out_set_chunk(struct snapshot_out *o, size_t bytes)
{
    o->chunk_bytes = bytes;
}

struct bytes snapshot_out_header(const struct snapshot_out *o)
{
    return buf_bytes(&o->header);
}

uint64_t snapshot_out_position(const struct snapshot_out *o)
{
    return o->position;
}

bool snapshot_out_ended(const struct snapshot_out *o)
{
    return o->ended;
}

static int percent_of(const struct buf *lo, const struct buf *hi, const struct buf *at)
{
    if (at->size < 2) return 0;
    int first = be16_get(lo->data);
    return 100 * (be16_get(at->data) - first) / (be16_get(hi->data) - first);
}

int snapshot_out_percent(const struct snapshot_out *o)
{
    ASSERT(!o->busy);
    return percent_of(&o->lo, &o->hi, &o->after);
}

bool snapshot_out_seek(struct snapshot_out *o, struct bytes after)
{
    ASSERT(!o->busy);
    if (after.size && (bytes_compare(after, buf_bytes(&o->lo)) < 0 ||
                       bytes_compare(after, buf_bytes(&o->hi)) >= 0))
        return false;
    buf_clear(&o->after);
    buf_append_bytes(&o->after, after);
    o->seek = true;
    o->ended = false;
    return true;
}

/* The lowest key above `after` is `after` followed by a zero byte. */
static void out_seek(struct snapshot_out *o)
{
    SCOPED_BUF from = {0};
    buf_append_bytes(&from, buf_bytes(&o->after));
    if (from.size)
        buf_u8(&from, 0);
    else
        buf_append_bytes(&from, buf_bytes(&o->lo));
    engine_iter_seek(o->engine, o->iter, buf_bytes(&from));
    o->seek = false;
}

static void out_run(void *ctx)
{
    struct snapshot_out *o = ctx;
    struct bytes key, value;
    if (o->seek) out_seek(o);
    buf_clear(&o->chunk);
    buf_u8(&o->chunk, CHUNK_VERSION);
    buf_u8(&o->chunk, 0);
    buf_blob(&o->chunk, buf_bytes(&o->after));
    o->result = ENGINE_FOUND;
    while (o->chunk.size < o->chunk_bytes &&
           (o->result = engine_iter_next(o->engine, o->iter, &key, &value)) == ENGINE_FOUND) {
        buf_blob(&o->chunk, key);
        buf_blob(&o->chunk, value);
        buf_clear(&o->after);
        buf_append_bytes(&o->after, key);
    }
    if (o->result == ENGINE_ABSENT && o->ends_at_hole) o->result = ENGINE_E_IO;
    if (o->result == ENGINE_ABSENT) o->chunk.data[1] = CHUNK_LAST;
    append_checksum(&o->chunk, checksum_of(buf_bytes(&o->header)));
}

static void out_done(void *ctx)
{
    struct snapshot_out *o = ctx;
    o->busy = false;
    if (o->freed) {
        snapshot_out_abandon(o);
        return;
    }
    bool failed = o->result != ENGINE_FOUND && o->result != ENGINE_ABSENT;
    o->ended = o->result == ENGINE_ABSENT;
    o->done(o->ctx, failed ? (struct bytes){0} : buf_bytes(&o->chunk), failed ? -EIO : 0);
}

void snapshot_out_next(struct snapshot_out *o,
                       void (*done)(void *ctx, struct bytes chunk, int error), void *ctx)
{
    ASSERT(!o->busy && !o->ended);
    o->busy = true;
    o->done = done;
    o->ctx = ctx;
    o->work = (struct io_work){.run = out_run, .done = out_done, .ctx = o};
    io_work(o->io, &o->work);
}

/* ---- receiver ---- */

struct buffered_chunk {
    struct buf chunk;
    struct bytes pairs; /* Points into `chunk`. */
};

struct snapshot_in {
    struct io *io;
    struct engine *engine;
    struct value_cache *cache;
    uint32_t group;
    uint16_t replica;
    uint64_t watermark;
    size_t ingest_bytes;
    struct buf header;
    struct shard_record record; /* Decoded from the header. */
    struct bytes counts;        /* Points into `header`. */
    struct buf lo, hi, key;     /* key: the engine key of the applied record. */
    struct buf after;
    struct buf stored_hi; /* The engine has the new rows below this key; empty before any record. */
    enum snapshot_mode mode;
    bool has_marker;
    struct buffered_chunk *buffered; /* Chunks that are verified but not ingested yet. */
    uint32_t buffered_count, buffered_capacity;
    size_t buffered_bytes;
    bool begun, complete, live;
    /* State of the call in progress. */
    struct io_work work;
    bool busy, freed;
    struct buf chunk;
    struct buf old_lo, old_hi; /* The replica's key range before the installation. */
    int error;
    void (*done)(void *ctx, int error);
    void *ctx;
};

static void buffered_clear(struct snapshot_in *in)
{
    for (uint32_t i = 0; i < in->buffered_count; i++) buf_deinit(&in->buffered[i].chunk);
    in->buffered_count = 0;
    in->buffered_bytes = 0;
}

void snapshot_in_abandon(struct snapshot_in *in)
{
    if (!in) return;
    buffered_clear(in);
    mem_free(in->buffered);
    buf_deinit(&in->header);
    buf_deinit(&in->lo);
    buf_deinit(&in->hi);
    buf_deinit(&in->key);
    buf_deinit(&in->after);
    buf_deinit(&in->stored_hi);
    buf_deinit(&in->chunk);
    buf_deinit(&in->old_lo);
    buf_deinit(&in->old_hi);
    mem_free(in);
}

void snapshot_in_free(struct snapshot_in *in)
{
    if (in && in->busy)
        in->freed = true;
    else
        snapshot_in_abandon(in);
}

struct bytes snapshot_in_last_key(const struct snapshot_in *in)
{
    ASSERT(!in->busy);
    return buf_bytes(&in->after);
}

int snapshot_in_percent(const struct snapshot_in *in)
{
    ASSERT(!in->busy);
    return percent_of(&in->lo, &in->hi, &in->after);
}

bool snapshot_in_complete(const struct snapshot_in *in)
{
    return in->complete || in->mode == SNAPSHOT_HEADER_ONLY;
}

enum snapshot_progress snapshot_in_progress(const struct snapshot_in *in)
{
    ASSERT(!in->busy);
    if (in->stored_hi.size) return SNAPSHOT_STORED;
    return !in->has_marker      ? SNAPSHOT_UNTOUCHED
           : in->buffered_count ? SNAPSHOT_BUFFERED
                                : SNAPSHOT_EMPTY;
}

static void in_done(void *ctx)
{
    struct snapshot_in *in = ctx;
    bool changed = !in->error && (!in->begun || in->live);
    in->busy = false;
    if (changed && in->cache)
        value_cache_invalidate(in->cache, buf_bytes(&in->lo), buf_bytes(&in->hi));
    if (changed && in->cache && in->old_hi.size)
        value_cache_invalidate(in->cache, buf_bytes(&in->old_lo), buf_bytes(&in->old_hi));
    in->begun |= !in->error;
    if (in->freed)
        snapshot_in_abandon(in);
    else
        in->done(in->ctx, in->error);
}

static void in_start(struct snapshot_in *in, void (*run)(void *ctx),
                     void (*done)(void *ctx, int error), void *ctx)
{
    ASSERT(!in->busy && !in->live);
    in->busy = true;
    in->done = done;
    in->ctx = ctx;
    in->work = (struct io_work){.run = run, .done = in_done, .ctx = in};
    io_work(in->io, &in->work);
}

/* Yields the buffered rows in order, then the applied record. */
struct pairs {
    struct reader in;
    const struct buffered_chunk *next, *end; /* The chunks after `in`. */
    struct bytes key, record;                /* `record` is empty if there is none to write. */
};

static bool pairs_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct pairs *p = ctx;
    *deleted = false;
    if (reader_remaining(&p->in) == 0 && p->next < p->end) p->in = reader_of(p->next++->pairs);
    if (reader_remaining(&p->in) > 0) {
        *key = reader_blob(&p->in);
        *value = reader_blob(&p->in);
        ASSERT(!p->in.bad);
        return true;
    }
    if (!p->record.size) return false;
    *key = p->key;
    *value = p->record;
    p->record.size = 0;
    return true;
}

/* ---- starting an installation ---- */

/* Reads the receiving replica's current record, whose bytes are kept in `value`. */
static int own_record(struct snapshot_in *in, struct buf *value, struct shard_record *own)
{
    struct reader counts;
    enum engine_result result = engine_get(in->engine, buf_bytes(&in->key), true, value);
    if (result == ENGINE_ABSENT) return -ENOENT;
    if (result != ENGINE_FOUND || !shard_record_decode(in->group, buf_bytes(value), own, &counts))
        return -EIO;
    return own->state == SHARD_DEAD || own->replica != in->replica ? -ESTALE : 0;
}

static int write_marker(struct snapshot_in *in, const struct shard_record *own)
{
    struct shard_record marker = *own;
    SCOPED_BUF value = {0};
    marker.state = SHARD_INSTALLING;
    marker.slot_lo = in->record.slot_lo;
    marker.slot_hi = in->record.slot_hi;
    marker.applied = in->watermark;
    marker.last_valid = (struct paxos_id){0};
    marker.holes = (struct bytes){0};
    shard_record_encode(&marker, &value);
    struct pairs pairs = {.key = buf_bytes(&in->key), .record = buf_bytes(&value)};
    struct engine_range wipe[2] = {{buf_bytes(&in->old_lo), buf_bytes(&in->old_hi)},
                                   {buf_bytes(&in->lo), buf_bytes(&in->hi)}};
    struct engine_source source = {
        .next = pairs_next, .ctx = &pairs, .wipe = wipe, .wipe_count = 2};
    int error = shard_records_check(in->engine, &marker, 1);
    if (!error) error = engine_ingest(in->engine, &source);
    return error;
}

static void begin_run(void *ctx)
{
    struct snapshot_in *in = ctx;
    SCOPED_BUF value = {0};
    struct shard_record own;
    in->error = own_record(in, &value, &own);
    if (!in->error && in->watermark < own.applied) in->watermark = own.applied;
    if (!in->error && in->watermark > in->record.applied) in->error = -ESTALE; /* INV-SNAPSHOT-2 */
    if (in->error) return;
    keys_slot(&in->old_lo, own.slot_lo);
    keys_slot(&in->old_hi, own.slot_hi);
    if (in->mode == SNAPSHOT_BY_RANGE && own.holes.size) in->mode = SNAPSHOT_HEADER_ONLY;
    bool wipes = in->mode <= SNAPSHOT_WIPE_FIRST;
    in->error = wipes ? write_marker(in, &own) : shard_records_check(in->engine, &in->record, 1);
    in->has_marker = own.state == SHARD_INSTALLING || (wipes && !in->error);
}

struct snapshot_in *snapshot_in_new(const struct snapshot_in_options *options)
{
    struct snapshot_in *in = mem_zalloc(sizeof *in);
    in->io = options->io;
    in->engine = options->engine;
    in->cache = options->cache;
    in->group = options->group;
    in->replica = options->replica;
    in->complete = options->witness;
    in->mode = options->mode;
    in->watermark = options->watermark;
    in->ingest_bytes = options->ingest_bytes ? options->ingest_bytes : SNAPSHOT_INGEST_BYTES;
    buf_append_bytes(&in->header, options->header);
    if (!header_open(in->group, buf_bytes(&in->header), &in->record, &in->counts)) {
        snapshot_in_abandon(in);
        return NULL;
    }
    in->record.replica = in->replica;
    in->record.installed = in->record.applied;
    in->record.overlap = options->overlap;
    /* A witness will not store these keys. */
    if (options->witness) in->counts = (struct bytes){0};
    keys_slot(&in->lo, in->record.slot_lo);
    keys_slot(&in->hi, in->record.slot_hi);
    keys_applied(&in->key, in->group);
    in_start(in, begin_run, options->begun, options->ctx);
    return in;
}

/* ---- chunks ---- */

/* Returns true if the chunk's keys ascend from `after`, lie within the slots, and are at least 3
 * bytes long. */
static bool chunk_valid(const struct snapshot_in *in, struct reader r, struct bytes *last)
{
    struct bytes before = buf_bytes(&in->after);
    while (reader_remaining(&r) > 0) {
        struct bytes key = reader_blob(&r);
        (void)reader_blob(&r);
        if (r.bad || key.size < 3 || bytes_compare(key, buf_bytes(&in->hi)) >= 0 ||
            bytes_compare(key, before.size ? before : buf_bytes(&in->lo)) <= 0)
            return false;
        before = key;
    }
    *last = before;
    return !r.bad;
}

/* Encodes the record of the new state, in which the keys from `hole_lo` on are a hole. */
static int encode_record(struct snapshot_in *in, struct bytes hole_lo, struct buf *out)
{
    SCOPED_BUF own_value = {0}, hole = {0};
    struct shard_record own, record = in->record;
    int error = own_record(in, &own_value, &own);
    if (error) return error;
    if (own.config_id.position > record.config_id.position) {
        record.config_id = own.config_id;
        record.config = own.config;
    }
    if (!in->complete) buf_blob(&hole, hole_lo), buf_blob(&hole, buf_bytes(&in->hi));
    record.holes = buf_bytes(&hole);
    record.is_receiving = true;
    record.overlap = u64_min(record.overlap, record.applied - in->watermark); /* INV-SNAPSHOT-2 */
    shard_record_encode(&record, out);
    buf_append_bytes(out, in->counts);
    return in->stored_hi.size ? 0 : shard_records_check(in->engine, &record, 1);
}

/* The first record also gives up the slots that the group has lost since the old state. */
static int ingest_buffered(struct snapshot_in *in)
{
    SCOPED_BUF end = {0}, record = {0};
    buf_append_bytes(&end, buf_bytes(in->complete     ? &in->hi
                                     : in->after.size ? &in->after
                                                      : &in->lo));
    if (!in->complete && in->after.size) buf_u8(&end, 0);
    struct engine_range wipe[2] = {
        {buf_bytes(in->stored_hi.size ? &in->stored_hi : &in->lo), buf_bytes(&end)}};
    size_t wipe_count = in->mode == SNAPSHOT_BY_RANGE && bytes_compare(wipe[0].lo, wipe[0].hi) < 0;
    if (in->mode >= SNAPSHOT_BY_RANGE && !in->stored_hi.size &&
        bytes_compare(buf_bytes(&in->hi), buf_bytes(&in->old_hi)) < 0)
        wipe[wipe_count++] = (struct engine_range){buf_bytes(&in->hi), buf_bytes(&in->old_hi)};
    bool has_record = in->complete || in->mode != SNAPSHOT_WHOLE;
    int error = has_record ? encode_record(in, buf_bytes(&end), &record) : 0;
    struct pairs pairs = {.next = in->buffered,
                          .end = in->buffered + in->buffered_count,
                          .key = buf_bytes(&in->key),
                          .record = buf_bytes(&record)};
    if (!error)
        error = engine_ingest(in->engine,
                              &(struct engine_source){pairs_next, &pairs, wipe, wipe_count});
    if (error) return error;
    buffered_clear(in);
    buf_clear(&in->stored_hi);
    if (has_record) buf_move(&in->stored_hi, &end);
    return 0;
}

/* Moves the current chunk, which has at least one row, to the buffer. */
static void buffer_chunk(struct snapshot_in *in, struct bytes pairs)
{
    ARRAY_RESERVE(in->buffered, in->buffered_capacity, in->buffered_count + 1);
    in->buffered[in->buffered_count++] = (struct buffered_chunk){in->chunk, pairs};
    in->buffered_bytes += pairs.size;
    in->chunk = (struct buf){0};
}

static int chunk_accept(struct snapshot_in *in)
{
    struct bytes last,
        body = strip_checksum(buf_bytes(&in->chunk), checksum_of(buf_bytes(&in->header)));
    struct reader r = reader_of(body);
    if (body.size == 0) return -EBADMSG;
    uint8_t version = reader_u8(&r), flags = reader_u8(&r);
    struct bytes after = reader_blob(&r);
    if (r.bad || version != CHUNK_VERSION || flags > CHUNK_LAST) return -EBADMSG;
    if (in->complete || !bytes_equal(after, buf_bytes(&in->after)) || !chunk_valid(in, r, &last))
        return -EPROTO;
    if (in->buffered_bytes && in->buffered_bytes + reader_remaining(&r) > in->ingest_bytes) {
        int error = ingest_buffered(in);
        if (error) return error;
    }
    if (reader_remaining(&r) > 0) { /* Otherwise `last` points into `after`. */
        buf_clear(&in->after);
        buf_append_bytes(&in->after, last);
        buffer_chunk(in, bytes_of(r.at, reader_remaining(&r)));
    }
    in->complete = flags == CHUNK_LAST;
    return 0;
}

static void chunk_run(void *ctx)
{
    struct snapshot_in *in = ctx;
    bool sized = in->chunk.size > 0 && in->chunk.size <= SNAPSHOT_CHUNK_MAX;
    in->error = sized ? chunk_accept(in) : -EPROTO;
}

void snapshot_in_chunk(struct snapshot_in *in, struct buf take_chunk,
                       void (*done)(void *ctx, int error), void *ctx)
{
    ASSERT(in->begun);
    buf_deinit(&in->chunk);
    in->chunk = take_chunk;
    in_start(in, chunk_run, done, ctx);
}

/* ---- finishing an installation ---- */

static void finish_run(void *ctx)
{
    struct snapshot_in *in = ctx;
    in->error = in->complete || in->mode != SNAPSHOT_WHOLE ? ingest_buffered(in) : -EPROTO;
    in->live = !in->error;
}

void snapshot_in_finish(struct snapshot_in *in, void (*done)(void *ctx, int error), void *ctx)
{
    ASSERT(in->begun);
    in_start(in, finish_run, done, ctx);
}
