/* The internal commands on the stored state of jobs; see job.h. Every check and every read comes
 * before the first write. */
#include "features/jobs/job_rows.h"
#include "base/array.h"
#include "base/assert.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/string_value.h"
#include "redis/internal/cluster_map_rows.h"
#include "redis/internal/db_snapshot.h"
#include "redis/command/tables.h"
#include "redis/types/json.h"

#define ERR_BAD       "ERR malformed internal job request from another node; this is a bug in synod"
#define STAGED_MAX    (9u << 20) /* bytes per piece */
#define STAGED_PIECES (1u << 20) /* pieces per attempt */
#define PUBLISH_FIRST 6          /* index of the first key argument of JOB-PUBLISH */

static uint64_t number_at(const struct cmd_args *a, uint32_t i)
{
    struct reader r = reader_of(a->v[i]);
    return reader_u64(&r);
}

/* Returns true if arguments [from, to) are all 8-byte numbers. */
static bool are_numbers(const struct cmd_args *a, uint32_t from, uint32_t to)
{
    for (uint32_t i = from; i < to; i++)
        if (a->v[i].size != 8) return false;
    return true;
}

static bool fits32(const struct cmd_args *a, uint32_t i)
{
    return number_at(a, i) <= UINT32_MAX;
}

static bool job_exists(struct view *v, uint64_t job)
{
    struct bytes row;
    return job_get(v, 'j', job, &row) == VIEW_FOUND;
}

/* ---- NEW ---- */

static void reply_job(struct reply *out, uint64_t job)
{
    SCOPED_BUF id = {0};
    buf_u64(&id, job);
    reply_bulk(out, buf_bytes(&id));
}

/* Replies to a NEW whose name exists: with the job's id if the spec is the same, because the
 * request is a retry, and otherwise with an error. */
static void reply_name_taken(struct view *v, uint64_t job, const struct cmd_args *a,
                             struct reply *out)
{
    struct bytes spec;
    if (job_get(v, 'd', job, &spec) == VIEW_MISS) return;
    if (bytes_equal(spec, a->v[4]))
        reply_job(out, job);
    else
        reply_errorf(out,
                     "JOBEXISTS a job named '%.*s' already exists with a different definition; "
                     "choose another name, or delete it with JOB FORGET after it has ended",
                     (int)a->v[3].size, (const char *)a->v[3].data);
}

static uint32_t count_ended(const struct job_listing *l)
{
    uint32_t ended = 0;
    for (uint32_t i = 0; i < l->count; i++) ended += job_head_ended(&l->entry[i].head);
    return ended;
}

static uint32_t count_of_user(const struct job_listing *l, uint64_t user, bool ended)
{
    uint32_t count = 0;
    for (const struct job_entry *e = l->entry; e < l->entry + l->count; e++)
        count += e->user == user && job_head_ended(&e->head) == ended;
    return count;
}

/* Returns the first ended job of the user that has most, and prefers one that has been cleaned up.
 * The listing must have an ended job. */
static struct job_entry *next_to_trim(const struct job_listing *l)
{
    struct job_entry *next = NULL;
    uint32_t highest = 0;
    for (struct job_entry *e = l->entry; e < l->entry + l->count; e++) {
        if (!job_head_ended(&e->head)) continue;
        uint32_t rank = 2 * count_of_user(l, e->user, true) + e->head.dropped;
        if (rank > highest) next = e, highest = rank;
    }
    ASSERT(next);
    return next;
}

/* Deletes the ended jobs beyond JOB_HISTORY_MAX, also from the listing. Returns false after a cache
 * miss. */
static bool trim(struct view *v, struct job_listing *l)
{
    job_listing_by_age(l);
    while (count_ended(l) > JOB_HISTORY_MAX) {
        struct job_entry *e = next_to_trim(l);
        if (!job_delete(v, e->job)) return false;
        l->count--;
        memmove(e, e + 1, (size_t)(l->entry + l->count - e) * sizeof *e);
    }
    return true;
}

/* Returns a random unused job id, or 0 after a cache miss. */
static uint64_t random_job_id(struct view *v)
{
    uint64_t job = 0;
    while (!v->missed && (!job || job_exists(v, job))) job = prng_u64(&v->random);
    return v->missed ? 0 : job;
}

static void note_snapshot(void *ctx, const struct db_snapshot_meta *s)
{
    struct db_snapshot_meta *wanted = ctx;
    if (s->id == wanted->id) wanted->created_ms = s->created_ms;
}

/* Returns the creation time of the snapshot that the spec names. If that does not exist, returns
 * the current time, because an expired or dropped snapshot never returns. */
static uint64_t snapshot_created_ms(struct view *v, const struct job_spec *spec)
{
    struct db_snapshot_meta wanted = {.id = spec->snapshot, .created_ms = (uint64_t)v->now_ms};
    if (spec->snapshot) db_snapshot_each(v, note_snapshot, &wanted);
    return wanted.created_ms;
}

static void put_number(struct view *v, uint8_t kind, uint64_t job, uint64_t number)
{
    SCOPED_BUF row = {0};
    buf_u64(&row, number);
    job_put(v, kind, job, buf_bytes(&row));
}

static void put_spec(struct view *v, uint64_t job, const struct job_spec *spec)
{
    SCOPED_BUF row = {0};
    job_spec_encode(spec, &row);
    job_put(v, 'd', job, buf_bytes(&row));
    if (spec->db) job_put(v, 'b', job, bytes_of(&spec->db, 1));
}

static void put_new(struct view *v, uint64_t job, const struct cmd_args *a)
{
    struct buf key = {0}, row = {0};
    buf_u64(&row, job);
    job_key_named(&key, a->v[3]);
    view_put(v, buf_bytes(&key), buf_bytes(&row));
    buf_clear(&row);
    buf_u64(&row, (uint64_t)v->now_ms);
    buf_append_bytes(&row, a->v[3]);
    job_put(v, 'j', job, buf_bytes(&row));
    buf_deinit(&key);
    buf_deinit(&row);
}

/* Returns true if an unfinished job may write keys that this job would delete, or the reverse.
 * The owner lists the keys to delete before it publishes, so their results could mix. */
static bool conflicts(struct view *v, const struct job_listing *l, const struct job_spec *spec)
{
    for (const struct job_entry *e = l->entry; spec->into && e < l->entry + l->count; e++) {
        struct job_spec other;
        struct bytes row;
        if (job_head_ended(&e->head) || e->db != spec->db ||
            job_get(v, 'd', e->job, &row) != VIEW_FOUND || !job_spec_decode(row, &other))
            continue;
        size_t size = other.prefix.size < spec->prefix.size ? other.prefix.size : spec->prefix.size;
        if (other.into && (other.replace || spec->replace) &&
            bytes_equal(bytes_of(other.prefix.data, size), bytes_of(spec->prefix.data, size)))
            return true;
    }
    return false;
}

static void new_job(struct view *v, struct job_spec *spec, const struct cmd_args *a,
                    struct reply *out)
{
    struct job_listing l;
    uint64_t job = random_job_id(v), snapshot_ms = snapshot_created_ms(v, spec);
    uint32_t user = (uint32_t)number_at(a, 5);
    if (job_list(v, &l)) {
        uint32_t live = l.count - count_ended(&l), own = count_of_user(&l, user, false);
        if (live >= JOB_LIVE_MAX) {
            reply_failf(out, FAILURE_LIMIT,
                        "there are %d unfinished jobs, which is the limit; wait for one to "
                        "end, or stop one with JOB CANCEL",
                        JOB_LIVE_MAX);
        } else if (user && own && (live + 1) + (own + 1) > JOB_LIVE_MAX) {
            reply_errorf(out,
                         "ERR this user has %u unfinished jobs, and must leave as many of the %d "
                         "to others; wait for one to end, or stop one with JOB CANCEL",
                         own, JOB_LIVE_MAX);
        } else if (conflicts(v, &l, spec)) {
            reply_error(out, "ERR an unfinished job writes under an overlapping INTO prefix, and "
                             "one of the two has REPLACE; wait until that job has ended");
        } else if (job && !v->missed && trim(v, &l)) {
            put_new(v, job, a);
            put_spec(v, job, spec);
            if (spec->snapshot) put_number(v, 'a', job, snapshot_ms);
            if (number_at(a, 5)) job_put(v, 'u', job, a->v[5]);
            reply_job(out, job);
        }
    }
    job_listing_free(&l);
}

static void cmd_new(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct job_spec spec;
    struct buf key = {0};
    struct bytes row;
    if (!a->v[3].size || a->v[3].size > JOB_NAME_MAX || !job_spec_decode(a->v[4], &spec)) {
        reply_error(out, ERR_BAD);
        return;
    }
    job_key_named(&key, a->v[3]);
    enum view_result found = view_get(v, buf_bytes(&key), &row);
    buf_deinit(&key);
    if (found == VIEW_FOUND) {
        struct reader r = reader_of(row);
        reply_name_taken(v, reader_u64(&r), a, out);
    } else if (found != VIEW_MISS) {
        new_job(v, &spec, a, out);
    }
}

/* ---- commands sent by a job's owner ---- */

/* Returns the last epoch that was given to an owner, or 0 if there is none. */
static uint64_t last_epoch(struct view *v, uint64_t job)
{
    struct bytes row;
    if (job_get(v, 'e', job, &row) != VIEW_FOUND) return 0;
    struct reader r = reader_of(row);
    return reader_u64(&r);
}

/* Appends the job's submitted_ms, cancelled flag and name, and then its rows of the given `kinds`
 * as blobs. Returns false after a cache miss, or if the job does not exist. */
static bool put_rows(struct view *v, uint64_t job, const char *kinds, struct buf *out)
{
    struct bytes row, cancelled, value;
    if (job_get(v, 'j', job, &row) != VIEW_FOUND) return false;
    enum view_result c = job_get(v, 'c', job, &cancelled);
    struct reader r = reader_of(row);
    buf_u64(out, reader_u64(&r));
    buf_u8(out, c == VIEW_FOUND);
    buf_blob(out, reader_take(&r, reader_remaining(&r)));
    for (; *kinds; kinds++) {
        (void)job_get(v, (uint8_t)*kinds, job, &value);
        buf_blob(out, value);
    }
    return !v->missed;
}

/* Replies with `rows`, or with nil if the job does not exist. Frees `rows`. */
static void reply_rows(struct view *v, bool exists, struct buf *rows, struct reply *out)
{
    if (exists)
        reply_bulk(out, buf_bytes(rows));
    else if (!v->missed)
        reply_nil(out);
    buf_deinit(rows);
}

static void cmd_own(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t job = number_at(a, 3), last = last_epoch(v, job), epoch = last + 1;
    struct buf rows = {0}, row = {0};
    buf_u64(&rows, epoch);
    bool exists = put_rows(v, job, "dr", &rows);
    if (exists) {
        buf_u64(&row, epoch);
        job_put(v, 'e', job, buf_bytes(&row));
        buf_deinit(&row);
    }
    reply_rows(v, exists, &rows, out);
}

static bool is_later(const struct job_head *a, const struct job_head *b)
{
    return a->epoch > b->epoch || (a->epoch == b->epoch && a->revision > b->revision);
}

/* Returns true if the record `next` may replace `current`, by the rule at the top of
 * features/jobs/job_state.h. J6: after a job has ended, a record must keep the same final phase and
 * must not undo the cleanup. */
static bool follows(const struct job_head *next, const struct job_head *current,
                    uint64_t base_epoch, uint64_t base_revision)
{
    bool base = (current->epoch == base_epoch && current->revision == base_revision);
    if (!is_later(next, current) || !(base || current->epoch == next->epoch)) return false;
    return !job_head_ended(current) ||
           (next->phase == current->phase && next->dropped >= current->dropped);
}

static bool is_same(const struct job_head *a, const struct job_head *b)
{
    return a->epoch == b->epoch && a->revision == b->revision && a->phase == b->phase;
}

static void put_record(struct view *v, uint64_t job, const struct job_head *h, struct bytes record)
{
    SCOPED_BUF row = {0};
    job_head_put(&row, h);
    job_put(v, 'h', job, buf_bytes(&row));
    job_put(v, 'r', job, record);
    if (h->dropped) put_number(v, 'z', job, (uint64_t)v->now_ms);
}

static void cmd_record(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t job = number_at(a, 3);
    struct job_head next, current;
    if (!job_head_of(a->v[8], &next) || next.epoch != number_at(a, 4) ||
        next.revision != number_at(a, 5)) {
        reply_error(out, ERR_BAD);
        return;
    }
    bool exists = job_exists(v, job);
    (void)job_head(v, job, &current);
    if (v->missed) return;
    if (!exists) {
        reply_nil(out);
        return;
    }
    bool same = is_same(&next, &current);
    bool accepted = !same && follows(&next, &current, number_at(a, 6), number_at(a, 7));
    if (accepted && next.phase == JOB_DONE && current.phase != JOB_DONE) {
        reply_error(
            out, "ERR a job can be marked DONE only by SYNOD JOB-PUBLISH; this is a bug in synod");
        return;
    }
    if (accepted) put_record(v, job, &next, a->v[8]);
    reply_i64(out, accepted || same);
}

/* Appends `lines` to the job's log, and drops whole lines from the start to stay within
 * JOB_LOG_MAX. */
static void put_log(struct view *v, uint64_t job, struct bytes before, struct bytes lines)
{
    SCOPED_BUF log = {0};
    size_t over = before.size + lines.size;
    over = over > JOB_LOG_MAX ? over - JOB_LOG_MAX : 0;
    if (over) {
        const uint8_t *end = memchr(before.data + over - 1, '\n', before.size - over + 1);
        over = end ? (size_t)(end - before.data) + 1 : before.size;
    }
    buf_append_bytes(&log, bytes_of(before.data + over, before.size - over));
    buf_append_bytes(&log, lines);
    job_put(v, 'l', job, buf_bytes(&log));
}

static void cmd_news(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t job = number_at(a, 3), epoch = number_at(a, 4);
    struct job_progress progress_report;
    bool progress = bytes_equal(a->v[5], BYTES("p")), log = bytes_equal(a->v[5], BYTES("l"));
    if (!(progress && job_progress_get(a->v[6], &progress_report)) &&
        !(log && a->v[6].size <= JOB_LOG_MAX)) {
        reply_error(out, ERR_BAD);
        return;
    }
    uint64_t last = last_epoch(v, job);
    struct bytes before = {0};
    bool exists = job_exists(v, job);
    if (log) (void)job_get(v, 'l', job, &before);
    if (v->missed) return;
    if (!exists) {
        reply_nil(out);
        return;
    }
    if (last && last == epoch && log)
        put_log(v, job, before, a->v[6]);
    else if (last && last == epoch)
        job_put(v, 'p', job, a->v[6]);
    reply_i64(out, last && last == epoch);
}

static void cmd_clean(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t job = number_at(a, 3), last = last_epoch(v, job);
    struct job_head head;
    struct job_spec spec;
    struct bytes row;
    (void)job_head(v, job, &head);
    enum view_result found = job_get(v, 'd', job, &row);
    if (v->missed) return;
    if (found == VIEW_ABSENT) {
        reply_nil(out);
        return;
    }
    if (last != number_at(a, 4) || !job_head_ended(&head)) {
        reply_i64(out, 0);
        return;
    }
    bool valid = job_spec_decode(row, &spec);
    ASSERT(valid);
    bool keeps = job_keeps_result(&spec, head.phase, head.reduces_done == head.reduces);
    if (keeps || job_unstage_all(v, job)) reply_i64(out, 1);
}

/* ---- staging ---- */

/* Decodes the attempt that arguments 3 to 6 identify. */
static struct job_stage stage_of(const struct cmd_args *a)
{
    return (struct job_stage){.job = number_at(a, 3),
                              .task = (uint32_t)number_at(a, 4),
                              .epoch = number_at(a, 5),
                              .number = (uint32_t)number_at(a, 6)};
}

static bool stage_fits(const struct cmd_args *a)
{
    return fits32(a, 4) && fits32(a, 6);
}

/* Returns the number of pieces that the attempt has staged, or 0 after a cache miss. */
static uint32_t pieces_of(struct view *v, const struct job_stage *s)
{
    SCOPED_BUF key = {0};
    struct bytes row;
    job_key_staged(&key, s);
    enum view_result found = view_get(v, buf_bytes(&key), &row);
    if (found != VIEW_FOUND) return 0;
    struct reader r = reader_of(row);
    return reader_u32(&r);
}

static void put_piece(struct view *v, const struct job_stage *s, uint32_t piece, uint32_t pieces,
                      struct bytes pairs)
{
    struct buf key = {0}, row = {0};
    view_lift_effects_max(v); /* the attempt resends this piece until it is stored */
    if (piece >= pieces) {
        buf_u32(&row, piece + 1);
        job_key_staged(&key, s);
        view_put(v, buf_bytes(&key), buf_bytes(&row));
    }
    job_key_piece(&key, s, piece);
    view_put(v, buf_bytes(&key), pairs);
    buf_deinit(&key);
    buf_deinit(&row);
}

static void cmd_stage(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct job_stage s = stage_of(a);
    struct job_head head;
    if (!stage_fits(a) || number_at(a, 7) >= STAGED_PIECES || a->v[8].size > STAGED_MAX) {
        reply_error(out, ERR_BAD);
        return;
    }
    enum view_result found = job_head(v, s.job, &head);
    uint32_t pieces = pieces_of(v, &s);
    if (v->missed) return;
    bool wanted = found == VIEW_FOUND && head.phase == JOB_REDUCE && head.epoch == s.epoch;
    if (wanted) put_piece(v, &s, (uint32_t)number_at(a, 7), pieces, a->v[8]);
    reply_i64(out, wanted);
}

/* Deletes the pieces individually instead of by prefix. The attempt may still be sending pieces,
 * and nothing may be written under a prefix after view_trash. */
static void cmd_unstage(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct job_stage s = stage_of(a);
    SCOPED_BUF key = {0};
    if (!stage_fits(a)) {
        reply_error(out, ERR_BAD);
        return;
    }
    uint32_t pieces = pieces_of(v, &s);
    bool exists = job_exists(v, s.job);
    if (v->missed) return;
    for (uint32_t i = 0; i < pieces; i++) {
        job_key_piece(&key, &s, i);
        view_del(v, buf_bytes(&key));
    }
    if (pieces) {
        job_key_staged(&key, &s);
        view_del(v, buf_bytes(&key));
    }
    reply_i64(out, exists);
}

static void cmd_staged(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct job_stage s = stage_of(a);
    struct buf key = {0};
    struct bytes pairs;
    if (!stage_fits(a)) {
        reply_error(out, ERR_BAD);
        return;
    }
    uint64_t piece = number_at(a, 7);
    enum view_result found = VIEW_ABSENT;
    if (piece < pieces_of(v, &s)) {
        job_key_piece(&key, &s, (uint32_t)piece);
        found = view_get(v, buf_bytes(&key), &pairs);
        buf_deinit(&key);
    }
    if (v->missed) return;
    if (found == VIEW_FOUND)
        reply_bulk(out, pairs);
    else
        reply_nil(out);
}

/* ---- commands sent on behalf of users ---- */

static void cmd_cancel(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t job = number_at(a, 3);
    struct job_head head;
    bool exists = job_exists(v, job);
    (void)job_head(v, job, &head);
    if (v->missed) return;
    if (!exists) {
        reply_nil(out);
        return;
    }
    if (!job_head_ended(&head)) job_put(v, 'c', job, (struct bytes){0});
    reply_i64(out, !job_head_ended(&head));
}

static void cmd_forget(struct view *v, const struct cmd_args *a, struct reply *out)
{
    uint64_t job = number_at(a, 3);
    struct job_head head;
    bool exists = job_exists(v, job);
    (void)job_head(v, job, &head);
    if (v->missed) return;
    if (!exists)
        reply_nil(out);
    else if (!job_head_ended(&head))
        reply_i64(out, 0);
    else if (job_delete(v, job))
        reply_i64(out, 1);
}

static void cmd_live(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct job_listing l;
    SCOPED_BUF row = {0};
    uint64_t live = 0;
    (void)a;
    if (job_list(v, &l)) {
        for (uint32_t i = 0; i < l.count; i++) live += !l.entry[i].head.dropped;
        reply_array(out, live);
        for (uint32_t i = 0; i < l.count; i++) {
            if (l.entry[i].head.dropped) continue;
            buf_clear(&row);
            buf_u64(&row, l.entry[i].job);
            buf_u8(&row, l.entry[i].cancelled);
            buf_u32(&row, l.entry[i].submitter);
            reply_bulk(out, buf_bytes(&row));
        }
    }
    job_listing_free(&l);
}

static void put_entry(const struct job_listing *l, const struct job_entry *e, struct buf *out)
{
    const struct job_head *h = &e->head;
    job_summary_put(
        out, &(struct job_summary){.job = e->job,
                                   .submitted_ms = e->submitted_ms,
                                   .spent_ms = h->spent_ms,
                                   .phase = h->phase,
                                   .db = e->db,
                                   .dropped = h->dropped,
                                   .maps = h->maps,
                                   .maps_done = h->maps_done,
                                   .reduces = h->reduces,
                                   .reduces_done = h->reduces_done,
                                   .name = job_listing_text(l, e->name_at, e->name_size),
                                   .error = job_listing_text(l, e->error_at, e->error_size)});
}

static void cmd_list(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct job_listing l;
    SCOPED_BUF row = {0};
    (void)a;
    if (job_list(v, &l)) {
        job_listing_by_age(&l);
        reply_array(out, l.count);
        for (uint32_t i = 0; i < l.count; i++) {
            buf_clear(&row);
            put_entry(&l, &l.entry[i], &row);
            reply_bulk(out, buf_bytes(&row));
        }
    }
    job_listing_free(&l);
}

static void cmd_get(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct buf key = {0}, rows = {0};
    struct bytes row;
    job_key_named(&key, a->v[3]);
    bool exists = view_get(v, buf_bytes(&key), &row) == VIEW_FOUND;
    buf_deinit(&key);
    if (exists) {
        struct reader r = reader_of(row);
        uint64_t job = reader_u64(&r);
        buf_u64(&rows, job);
        exists = put_rows(v, job, "drpl", &rows);
    }
    reply_rows(v, exists, &rows, out);
}

/* ---- JOB-PUBLISH ---- */

static bool publish_fits(const struct cmd_args *a, struct reply *out)
{
    size_t bytes = 0, keys = (a->count - PUBLISH_FIRST) / 2;
    for (uint32_t i = PUBLISH_FIRST; i < a->count; i++) {
        bool is_value = (i - PUBLISH_FIRST) % 2;
        if (is_value && (!a->v[i].size || a->v[i].data[0] >= JOB_INTO_TYPES)) {
            reply_error(out, ERR_BAD);
            return false;
        }
        size_t size = a->v[i].size - is_value;
        size_t limit = is_value ? COMMAND_VALUE_MAX : COMMAND_KEY_MAX;
        bytes += size;
        if (size <= limit) continue;
        reply_failf(out, FAILURE_LIMIT,
                    "the job produced a %s of %zu bytes, but the limit is %zu bytes",
                    is_value ? "value" : "key", size, limit);
        return false;
    }
    bool fits = keys <= JOB_PUBLISH_KEYS && bytes <= JOB_PUBLISH_BYTES;
    if (!fits)
        reply_failf(out, FAILURE_LIMIT,
                    "the job would set %zu keys with %zu bytes, but INTO is limited to %d "
                    "keys and %u MiB; make the job produce less output",
                    keys, bytes, JOB_PUBLISH_KEYS, JOB_PUBLISH_BYTES >> 20);
    return fits;
}

/* All keys that one JOB-PUBLISH writes have the type of its first. */
static struct cmd_event published_event(const struct cmd_args *a)
{
    switch (a->v[PUBLISH_FIRST + 1].data[0]) {
    case JOB_INTO_JSON: return (struct cmd_event){'d', "json.set"};
    case JOB_INTO_HASH: return (struct cmd_event){'h', "hset"};
    default: return (struct cmd_event){'$', "set"};
    }
}

static struct bytes text_of(struct bytes value)
{
    return bytes_of(value.data + 1, value.size - 1);
}

/* Returns the reason why the JSON value cannot become a hash, or NULL. An empty Lua table may have
 * become an empty array. */
static const char *hash_problem(struct bytes json)
{
    if (!jv_is_container(json) || (jv_type_of(json) == JV_ARRAY && jv_count(json)))
        return "is not a table with string keys";
    for (uint32_t i = 0; i < jv_count(json); i++)
        if (jv_name_at(json, i).size > COMMAND_KEY_MAX)
            return "is not a table with keys of at most 64 KiB";
    return NULL;
}

/* Sets `json` to the parsed text of a value that becomes a document or a hash. Returns false after
 * an error reply, or if the command must stop. */
static bool parse_value(struct view *v, struct bytes key, struct bytes value, struct buf *json,
                        struct reply *out)
{
    if (value.data[0] != JOB_INTO_JSON && value.data[0] != JOB_INTO_HASH) return true;
    SCOPED_BUF cause = {0};
    struct jv_meter meter = json_view_meter(v);
    size_t memory = v->memory;
    buf_clear(json);
    bool parsed = jv_parse(text_of(value), &meter, json, &cause);
    view_frees(v, v->memory - memory); /* the next value reuses the buffer */
    if (v->missed) return false;
    const char *problem = !parsed                          ? "is not a table or JSON text"
                          : value.data[0] == JOB_INTO_HASH ? hash_problem(buf_bytes(json))
                                                           : NULL;
    if (problem)
        reply_errorf(out, "ERR the value for the key '%.*s' %s, which AS %s requires",
                     (int)(key.size < 40 ? key.size : 40), (const char *)key.data, problem,
                     value.data[0] == JOB_INTO_HASH ? "HASH" : "JSON");
    return !problem;
}

/* Replaces the key with a hash of the object's members. A member that is not a string becomes JSON
 * text. */
static void put_hash(struct view *v, const struct object *o, struct bytes json)
{
    SCOPED_BUF fields = {0}, text = {0};
    for (uint32_t i = 0; i < jv_count(json); i++) {
        struct bytes member = jv_at(json, i);
        buf_clear(&text);
        if (jv_type_of(member) != JV_STRING) jv_print(member, &text);
        buf_blob(&fields, jv_name_at(json, i));
        buf_blob(&fields, text.size ? buf_bytes(&text) : jv_string(member));
    }
    if (fields.size)
        fields_write(v, buf_bytes(&fields), &(struct object){.expire_ms = -1}, o);
    else
        object_delete(v, o);
}

static void publish_key(struct view *v, struct bytes key, struct bytes value, struct bytes json)
{
    struct object o;
    if (object_get(v, key, &o) == OBJECT_MISSED) return;
    switch (value.data[0]) {
    case JOB_INTO_STRING: string_value_put(v, &o, text_of(value), -1); break;
    case JOB_INTO_JSON: string_value_put_as(v, &o, OBJECT_JSON, json, -1); break;
    case JOB_INTO_HASH: put_hash(v, &o, json); break;
    default: object_delete(v, &o);
    }
}

/* Parses each value twice, so that all checks precede the first write without holding all parsed
 * values in memory. Returns false after an error reply, or if the command must stop. */
static bool publish_keys(struct view *v, const struct cmd_args *a, struct reply *out)
{
    SCOPED_BUF json = {0};
    for (uint32_t i = PUBLISH_FIRST; i < a->count; i += 2)
        if (!parse_value(v, a->v[i], a->v[i + 1], &json, out)) return false;
    for (uint32_t i = PUBLISH_FIRST; i < a->count && !v->missed; i += 2)
        if (parse_value(v, a->v[i], a->v[i + 1], &json, out))
            publish_key(v, a->v[i], a->v[i + 1], buf_bytes(&json));
    return !v->missed;
}

/* J4: publishes only if the stored record is the COMMITTING record that the owner names. A previous
 * owner's request therefore has no effect, and a repeated request publishes only once. */
void job_publish(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct job_head next, current;
    bool valid = a->count % 2 == 0 && are_numbers(a, 2, 5) && job_head_of(a->v[5], &next) &&
                 next.epoch == number_at(a, 3) && next.revision == number_at(a, 4) + 1 &&
                 next.phase == JOB_DONE;
    if (!valid) {
        reply_error(out, ERR_BAD);
        return;
    }
    uint64_t job = number_at(a, 2);
    if (!publish_fits(a, out) || job_head(v, job, &current) == VIEW_MISS) return;
    bool due = (current.epoch == next.epoch && current.revision + 1 == next.revision &&
                current.phase == JOB_COMMITTING);
    if (due && a->count > PUBLISH_FIRST && !follow_may_write(v)) return follow_refuse(v);
    if (due && a->count > PUBLISH_FIRST && v->eviction.full_dbs >> v->db & 1)
        return view_refuse(v, VIEW_DATA_LIMIT);
    if (due && !publish_keys(v, a, out)) return;
    if (due) put_record(v, job, &next, a->v[5]);
    reply_i64(out, due || is_same(&next, &current));
}

/* ---- command table ---- */

struct subcommand { /* a subcommand of SYNOD JOB or SYNOD JOB-READ */
    const char *name;
    bool writes;
    uint8_t count;    /* number of arguments, including the three that name the command */
    uint8_t from, to; /* arguments [from, to) are 8-byte numbers */
    cmd_fn *fn;
};

static const struct subcommand subcommands[] = {
    {"new", true, 6, 5, 6, cmd_new},        {"own", true, 4, 3, 4, cmd_own},
    {"record", true, 9, 3, 8, cmd_record},  {"news", true, 7, 3, 5, cmd_news},
    {"stage", true, 9, 3, 8, cmd_stage},    {"unstage", true, 7, 3, 7, cmd_unstage},
    {"clean", true, 5, 3, 5, cmd_clean},    {"cancel", true, 4, 3, 4, cmd_cancel},
    {"forget", true, 4, 3, 4, cmd_forget},  {"live", false, 3, 0, 0, cmd_live},
    {"list", false, 3, 0, 0, cmd_list},     {"get", false, 4, 0, 0, cmd_get},
    {"staged", false, 8, 3, 8, cmd_staged},
};

static void run(struct view *v, const struct cmd_args *a, bool writes, struct reply *out)
{
    for (size_t i = 0; i < COUNT_OF(subcommands); i++) {
        const struct subcommand *w = &subcommands[i];
        if (w->writes != writes || !arg_is(a, 2, w->name)) continue;
        if (a->count != w->count || !are_numbers(a, w->from, w->to)) break;
        w->fn(v, a, out);
        return;
    }
    reply_error(out, ERR_BAD);
}

static void job_write(struct view *v, const struct cmd_args *a, struct reply *out)
{
    run(v, a, true, out);
}

static void job_read(struct view *v, const struct cmd_args *a, struct reply *out)
{
    run(v, a, false, out);
}

/* The transaction that publishes a job's result locks the job's head (struct job_head). Commands
 * that may replace or delete the job's record must wait for that lock. */
static bool head_key(const struct cmd_args *a, uint32_t at, struct buf *out)
{
    if (a->count <= at || a->v[at].size != 8) return false;
    job_key(out, 'h', number_at(a, at));
    return true;
}

static bool publish_row_key(const struct cmd_args *a, struct buf *out)
{
    return head_key(a, 2, out);
}

static bool write_row_key(const struct cmd_args *a, struct buf *out)
{
    return (arg_is(a, 2, "record") || arg_is(a, 2, "forget")) && head_key(a, 3, out);
}

static bool has_abandoned(struct view *v, const struct db_snapshot_meta *s)
{
    return s->job && !job_uses_snapshot(v, s->job, s->id);
}

static const struct snapshot_owner job_snapshots = {has_abandoned};
EXTENSION_ADD(snapshot_owners, job_snapshots);

bool job_wakes_owner(const struct command *c, const struct cmd_args *a)
{
    return c->fn == job_write && (arg_is(a, 2, "new") || arg_is(a, 2, "cancel"));
}

bool job_needs_disk_space(const struct command *c, const struct cmd_args *a)
{
    return c->fn == job_write && (arg_is(a, 2, "new") || arg_is(a, 2, "stage"));
}

#define JOB(name, arity, flags, first, last, step, fn, summary, ...)                               \
    {                                                                                              \
        name, "synod", arity, CMD_INTERNAL | CMD_NOSCRIPT | (flags), first, last, step,            \
            CMD_FANOUT_NONE, fn, "cluster", "synod 0.1", "O(1)", summary, "", __VA_ARGS__          \
    }

static const struct command commands[] = {
    JOB("job", -3, CMD_SYSTEM | CMD_WRITE, 0, 0, 0, job_write,
        "Changes the stored state of jobs: NEW, OWN, RECORD, NEWS, STAGE, UNSTAGE, CLEAN, CANCEL, "
        "FORGET",
        .row_key = write_row_key),
    JOB("job-publish", -6, CMD_WRITE | CMD_DENYOOM, PUBLISH_FIRST, -1, 2, job_publish,
        "Writes the output of a job to keys, exactly once", .traits = CMD_WRITES_KEYS,
        .emit = EMIT_CHOSEN, .choose_event = published_event, .row_key = publish_row_key),
    JOB("job-read", -3, CMD_SYSTEM | CMD_READONLY, 0, 0, 0, job_read,
        "Reads the stored state of jobs: LIVE, LIST, GET, STAGED"),
};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows job_section = {commands, &command_count};
EXTENSION_ADD(commands, job_section);
