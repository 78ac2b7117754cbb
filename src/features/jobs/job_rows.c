/* Encodes, reads and writes the rows of group 0 that store jobs; see job.h for their formats. */
#include "features/jobs/job_rows.h"
#include "base/array.h"
#include "base/codec.h"
#include "base/mem.h"
#include "shard/key_layout.h"

#include <stdlib.h>

#define HEAD_VERSION     1
#define PROGRESS_VERSION 1

/* ---- encoding ---- */

static bool fully_read(const struct reader *r)
{
    return !r->bad && reader_remaining(r) == 0;
}

static bool flag(struct reader *r)
{
    uint8_t v = reader_u8(r);
    r->bad |= v > 1;
    return v == 1;
}

static void head_codec(struct codec *c, struct job_head *h)
{
    codec_version(c, HEAD_VERSION);
    codec_varint(c, &h->epoch, UINT64_MAX);
    codec_varint(c, &h->revision, UINT64_MAX);
    codec_u8(c, &h->phase, JOB_CANCELLED);
    codec_u8(c, &h->dropped, 1);
    codec_varint(c, &h->spent_ms, UINT64_MAX);
    codec_varint(c, &h->maps, JOB_TASKS_MAX);
    codec_varint(c, &h->maps_done, h->maps);
    codec_varint(c, &h->reduces, JOB_TASKS_MAX);
    codec_varint(c, &h->reduces_done, h->reduces);
    codec_rest(c, &h->error, JOB_ERROR_MAX);
}

void job_head_put(struct buf *out, const struct job_head *h)
{
    CODEC_WRITE(head_codec, h, out);
}

bool job_head_get(struct bytes in, struct job_head *h)
{
    return CODEC_DECODE(head_codec, h, in);
}

bool job_head_of(struct bytes record, struct job_head *h)
{
    struct job_record_head r;
    if (!job_record_peek(record, &r)) return false;
    *h = (struct job_head){.epoch = r.epoch,
                           .revision = r.revision,
                           .spent_ms = (uint64_t)r.spent_ms,
                           .phase = r.phase,
                           .dropped = r.dropped,
                           .maps = r.maps,
                           .maps_done = r.maps_done,
                           .reduces = r.reduces,
                           .reduces_done = r.reduces_done,
                           .error = r.error};
    return true;
}

static void progress_codec(struct codec *c, struct job_progress *p)
{
    codec_version(c, PROGRESS_VERSION);
    codec_u64(c, &p->epoch);
    codec_u16(c, &p->node, UINT16_MAX);
    codec_u64(c, &p->at_ms);
    codec_u8(c, &p->phase, JOB_CANCELLED);
    codec_u32(c, &p->maps);
    codec_u32(c, &p->maps_done);
    codec_u32(c, &p->reduces);
    codec_u32(c, &p->reduces_done);
    codec_u32(c, &p->running);
    codec_u32(c, &p->failures);
    codec_u64(c, &p->spent_ms);
    codec_u64(c, &p->records);
    codec_u64(c, &p->bytes);
    codec_end(c);
}

void job_progress_put(struct buf *out, const struct job_progress *progress)
{
    CODEC_WRITE(progress_codec, progress, out);
}

bool job_progress_get(struct bytes in, struct job_progress *progress)
{
    return CODEC_DECODE(progress_codec, progress, in);
}

static void summary_codec(struct codec *c, struct job_summary *s)
{
    codec_u64(c, &s->job);
    codec_u64(c, &s->submitted_ms);
    codec_u64(c, &s->spent_ms);
    codec_u8(c, &s->phase, JOB_CANCELLED);
    codec_u8(c, &s->dropped, 1);
    codec_u32(c, &s->maps);
    codec_u32(c, &s->maps_done);
    codec_u32(c, &s->reduces);
    codec_u32(c, &s->reduces_done);
    codec_blob(c, &s->name, SIZE_MAX);
    codec_blob(c, &s->error, SIZE_MAX);
    if (!codec_more(c, s->db)) return;
    codec_u8(c, &s->db, JOB_DATABASES - 1);
    codec_require(c, s->db);
    codec_end(c);
}

void job_summary_put(struct buf *out, const struct job_summary *s)
{
    CODEC_WRITE(summary_codec, s, out);
}

bool job_summary_get(struct bytes in, struct job_summary *s)
{
    return CODEC_DECODE(summary_codec, s, in);
}

bool job_rows_get(struct bytes in, struct job_rows *rows)
{
    struct reader r = reader_of(in);
    *rows = (struct job_rows){.job = reader_u64(&r)};
    rows->submitted_ms = reader_u64(&r);
    rows->cancelled = flag(&r);
    rows->name = reader_blob(&r);
    rows->spec = reader_blob(&r);
    rows->record = reader_blob(&r);
    rows->progress = reader_blob(&r);
    rows->log = reader_blob(&r);
    return fully_read(&r);
}

bool job_owned_get(struct bytes in, struct job_owned *o)
{
    struct reader r = reader_of(in);
    *o = (struct job_owned){.epoch = reader_u64(&r)};
    o->submitted_ms = reader_u64(&r);
    o->cancelled = flag(&r);
    o->name = reader_blob(&r);
    o->spec = reader_blob(&r);
    o->record = reader_blob(&r);
    return fully_read(&r);
}

/* ---- storage keys ---- */

#define KEY_JOB 4 /* offset of the job id in a key, after the slot and two kind bytes */

static void put_be32(struct buf *out, uint32_t v)
{
    for (int shift = 24; shift >= 0; shift -= 8) buf_u8(out, (uint8_t)(v >> shift));
}

static void put_be64(struct buf *out, uint64_t v)
{
    put_be32(out, (uint32_t)(v >> 32));
    put_be32(out, (uint32_t)v);
}

static void kind_key(struct buf *out, uint8_t kind)
{
    keys_kind(out, 0, KEYS_JOB);
    buf_u8(out, kind);
}

void job_key(struct buf *out, uint8_t kind, uint64_t job)
{
    kind_key(out, kind);
    put_be64(out, job);
}

void job_key_named(struct buf *out, struct bytes name)
{
    kind_key(out, 'n');
    buf_append_bytes(out, name);
}

static void stage_key(struct buf *out, uint8_t kind, const struct job_stage *s)
{
    job_key(out, kind, s->job);
    put_be32(out, s->task);
    put_be64(out, s->epoch);
    put_be32(out, s->number);
}

void job_key_staged(struct buf *out, const struct job_stage *s)
{
    stage_key(out, 't', s);
}

void job_key_piece(struct buf *out, const struct job_stage *s, uint32_t piece)
{
    stage_key(out, 's', s);
    put_be32(out, piece);
}

/* ---- rows of one job ---- */

enum view_result job_get(struct view *v, uint8_t kind, uint64_t job, struct bytes *value)
{
    SCOPED_BUF key = {0};
    job_key(&key, kind, job);
    return view_get(v, buf_bytes(&key), value);
}

void job_put(struct view *v, uint8_t kind, uint64_t job, struct bytes value)
{
    SCOPED_BUF key = {0};
    job_key(&key, kind, job);
    view_put(v, buf_bytes(&key), value);
}

void job_del(struct view *v, uint8_t kind, uint64_t job)
{
    SCOPED_BUF key = {0};
    job_key(&key, kind, job);
    view_del(v, buf_bytes(&key));
}

enum view_result job_head(struct view *v, uint64_t job, struct job_head *h)
{
    struct bytes value;
    *h = (struct job_head){.phase = JOB_SUBMITTED};
    enum view_result found = job_get(v, 'h', job, &value);
    if (found == VIEW_FOUND) {
        bool valid = job_head_get(value, h);
        ASSERT(valid);
    }
    return found;
}

bool job_uses_snapshot(struct view *v, uint64_t job, uint64_t snapshot)
{
    struct job_record_head r;
    struct job_head h;
    struct bytes row;
    if (job_get(v, 'j', job, &row) == VIEW_ABSENT) return false;
    if (job_head(v, job, &h) == VIEW_FOUND && h.dropped) return false;
    bool has = job_get(v, 'r', job, &row) == VIEW_FOUND && job_record_peek(row, &r) && r.snapshot;
    return v->missed || !has || r.snapshot == snapshot;
}

static bool note_key(void *ctx, struct bytes key, struct bytes value)
{
    (void)value;
    buf_blob(ctx, key);
    return true;
}

/* Collects the keys of the job's 't' rows, each preceded by its length. Returns false after a cache
 * miss. */
static bool staged_keys(struct view *v, uint64_t job, struct buf *keys)
{
    struct buf lo = {0}, hi = {0};
    job_key(&lo, 't', job);
    if (job < UINT64_MAX)
        job_key(&hi, 't', job + 1);
    else
        kind_key(&hi, 't' + 1);
    (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, note_key, keys);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return !v->missed;
}

/* Deleting by prefix is safe here, because no piece can be staged under the prefix again: job.c
 * rejects pieces for a job that has ended or does not exist. */
bool job_unstage_all(struct view *v, uint64_t job)
{
    struct buf keys = {0}, prefix = {0};
    if (staged_keys(v, job, &keys) && keys.size) {
        struct reader r = reader_of(buf_bytes(&keys));
        while (reader_remaining(&r)) view_del(v, reader_blob(&r));
        job_key(&prefix, 's', job);
        view_trash(v, buf_bytes(&prefix));
    }
    buf_deinit(&keys);
    buf_deinit(&prefix);
    return !v->missed;
}

bool job_delete(struct view *v, uint64_t job)
{
    static const char kinds[] = "jdbauehrzcpl";
    SCOPED_BUF key = {0};
    struct bytes value;
    if (job_get(v, 'j', job, &value) == VIEW_FOUND) {
        struct reader r = reader_of(value);
        (void)reader_u64(&r);
        job_key_named(&key, reader_take(&r, reader_remaining(&r)));
    }
    if (!v->missed && job_unstage_all(v, job)) {
        if (key.size) view_del(v, buf_bytes(&key));
        for (const char *kind = kinds; *kind; kind++) job_del(v, (uint8_t)*kind, job);
    }
    return !v->missed;
}

/* ---- listing all jobs ---- */

static bool each_job(void *ctx, struct bytes key, struct bytes value)
{
    struct job_listing *l = ctx;
    struct reader r = reader_of(value);
    ARRAY_RESERVE(l->entry, l->capacity, l->count + 1);
    struct job_entry *e = &l->entry[l->count++];
    *e = (struct job_entry){.job = be64_get(key.data + KEY_JOB), .submitted_ms = reader_u64(&r)};
    e->name_at = l->text.size;
    e->name_size = reader_remaining(&r);
    buf_append_bytes(&l->text, reader_take(&r, e->name_size));
    return true;
}

/* Returns the entry of the job that the row with this key belongs to. */
static struct job_entry *entry_of(const struct job_listing *l, struct bytes key)
{
    uint64_t job = be64_get(key.data + KEY_JOB);
    uint32_t lo = 0, hi = l->count;
    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;
        if (l->entry[mid].job < job)
            lo = mid + 1;
        else
            hi = mid;
    }
    ASSERT(lo < l->count && l->entry[lo].job == job);
    return &l->entry[lo];
}

static bool each_head(void *ctx, struct bytes key, struct bytes value)
{
    struct job_listing *l = ctx;
    struct job_entry *e = entry_of(l, key);
    bool valid = job_head_get(value, &e->head);
    ASSERT(valid);
    e->error_at = l->text.size;
    e->error_size = e->head.error.size;
    buf_append_bytes(&l->text, e->head.error);
    e->head.error = (struct bytes){0};
    return true;
}

static bool each_cancelled(void *ctx, struct bytes key, struct bytes value)
{
    (void)value;
    entry_of(ctx, key)->cancelled = true;
    return true;
}

static bool each_database(void *ctx, struct bytes key, struct bytes value)
{
    entry_of(ctx, key)->db = value.data[0];
    return true;
}

static bool each_user(void *ctx, struct bytes key, struct bytes value)
{
    struct reader r = reader_of(value);
    struct job_entry *e = entry_of(ctx, key);
    e->user = reader_u32(&r);
    e->submitter = reader_u32(&r);
    if (!e->submitter) e->submitter = e->user;
    return true;
}

static bool kind_each(struct view *v, uint8_t kind, view_each *each, void *ctx)
{
    struct buf lo = {0}, hi = {0};
    kind_key(&lo, kind);
    kind_key(&hi, (uint8_t)(kind + 1));
    (void)view_range(v, buf_bytes(&lo), buf_bytes(&hi), false, each, ctx);
    buf_deinit(&lo);
    buf_deinit(&hi);
    return !v->missed;
}

bool job_list(struct view *v, struct job_listing *l)
{
    *l = (struct job_listing){0};
    return kind_each(v, 'j', each_job, l) && kind_each(v, 'h', each_head, l) &&
           kind_each(v, 'c', each_cancelled, l) && kind_each(v, 'b', each_database, l) &&
           kind_each(v, 'u', each_user, l);
}

static int by_age(const void *a, const void *b)
{
    const struct job_entry *x = a, *y = b;
    if (x->submitted_ms != y->submitted_ms) return x->submitted_ms < y->submitted_ms ? -1 : 1;
    return x->job < y->job ? -1 : x->job > y->job;
}

void job_listing_by_age(struct job_listing *l)
{
    if (l->count) qsort(l->entry, l->count, sizeof *l->entry, by_age);
}

void job_listing_free(struct job_listing *l)
{
    mem_free(l->entry);
    buf_deinit(&l->text);
}
