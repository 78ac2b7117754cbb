#include "features/backup/standby/log_reader.h"

#include "base/date.h"
#include "features/backup/archive/data_object.h"
#include "features/backup/archive/index.h"
#include "features/backup/archive/prefetch.h"
#include "base/mem.h"
#include "shard/entry.h"

#include <inttypes.h>

#define INDEXES_PER_FILL 32
#define BAD_INDEXES_MAX  8  /* in a row; a coordinator passes over damaged indexes too */
#define POLLS_PER_LIST   25 /* polls without a result, after which the indexes are listed */
#define MARKS_MAX        65536
#define REMEDY           "make a new standby with `synod restore --standby`"

/* A data object that the plan needs and that has not been read completely. */
struct wanted {
    struct plan_step step;
    uint64_t from_ts; /* the lowest of its cuts */
    bool queued;      /* in the prefetch queue */
    bool resumed;     /* it has been read before */
};

struct held_entry {
    struct log_entry entry; /* points to `value` */
    uint8_t value[];
};

/* Reading may start at this index for any timestamp from `ts` on. */
struct mark {
    uint64_t index, ts;
};

struct log_reader {
    struct archive archive; /* its prefetch queue is for data objects */
    size_t bytes_max;
    struct plan *plan;
    int64_t from_ms;
    uint64_t fetched_bytes;

    uint64_t next_index; /* 0 until it is found */
    uint8_t previous[ARCHIVE_SHA256_BYTES];
    uint32_t bad_indexes, empty_polls;
    bool at_end;                /* next_index did not exist at the last attempt */
    struct object_error damage; /* about the last bad index */
    struct buf marks;           /* struct mark, ascending; the first is valid for the position */

    struct buf wanted; /* struct wanted, ordered by from_ts */
    size_t wanted_bytes;
    uint64_t end_ts; /* if the plan was limited to save memory, its end; otherwise 0 */

    struct buf heap; /* pointers to struct held_entry; a binary heap by timestamp */
    size_t held_bytes;
    struct held_entry *taken;
};

#define ITEMS(type, buffer) ((type *)(void *)(buffer).data)
#define COUNT(type, buffer) ((buffer).size / sizeof(type))

/* ---- the downloaded entries ---- */

static void heap_push(struct log_reader *r, const struct plan_cut *cut, const struct data_record *e)
{
    struct held_entry *held = mem_alloc(sizeof *held + e->value.size);
    held->entry =
        (struct log_entry){e->ts, cut->slot_lo, cut->slot_hi, {held->value, e->value.size}};
    if (e->value.size) memcpy(held->value, e->value.data, e->value.size);
    r->held_bytes += sizeof *held + e->value.size;
    size_t at = COUNT(struct held_entry *, r->heap);
    buf_append(&r->heap, &held, sizeof held);
    struct held_entry **heap = ITEMS(struct held_entry *, r->heap);
    for (; at && heap[(at - 1) / 2]->entry.ts > e->ts; at = (at - 1) / 2)
        heap[at] = heap[(at - 1) / 2];
    heap[at] = held;
}

static struct held_entry *heap_pop(struct log_reader *r)
{
    struct held_entry **heap = ITEMS(struct held_entry *, r->heap), *first = heap[0];
    r->heap.size -= sizeof first;
    size_t count = COUNT(struct held_entry *, r->heap), at = 0;
    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && heap[child + 1]->entry.ts < heap[child]->entry.ts;
        if (heap[count]->entry.ts <= heap[child]->entry.ts) break;
        heap[at] = heap[child];
    }
    heap[at] = heap[count];
    r->held_bytes -= sizeof *first + first->entry.value.size;
    return first;
}

/* Returns the last millisecond whose entries have all been downloaded. */
static int64_t complete_ms(const struct log_reader *r)
{
    uint64_t ts = plan_done_ts(r->plan);
    if (r->wanted.size) ts = u64_min(ts, ITEMS(struct wanted, r->wanted)->from_ts);
    return archive_ms_ended_by(ts);
}

static int64_t next_entry_ms(const struct log_reader *r)
{
    return r->heap.size ? commit_ts_ms((*ITEMS(struct held_entry *, r->heap))->entry.ts)
                        : INT64_MAX;
}

bool log_reader_take(struct log_reader *r, struct log_entry *entry)
{
    mem_free(r->taken);
    r->taken = next_entry_ms(r) <= complete_ms(r) ? heap_pop(r) : NULL;
    if (r->taken) *entry = r->taken->entry;
    return r->taken;
}

static size_t find_mark(const struct log_reader *r, int64_t point_ms)
{
    const struct mark *mark = ITEMS(const struct mark, r->marks);
    size_t at = 0, count = COUNT(struct mark, r->marks);
    while (at + 1 < count && mark[at + 1].ts <= archive_ts_of_ms(point_ms)) at++;
    return at;
}

struct log_position log_reader_position(const struct log_reader *r)
{
    int64_t ms = complete_ms(r);
    if (ms >= next_entry_ms(r)) ms = next_entry_ms(r) - 1;
    return (struct log_position){ms, ITEMS(struct mark, r->marks)[find_mark(r, ms)].index};
}

uint64_t log_reader_take_fetched(struct log_reader *r)
{
    uint64_t bytes = r->fetched_bytes;
    r->fetched_bytes = 0;
    return bytes;
}

/* ---- data objects ---- */

static size_t step_bytes(const struct plan_step *step)
{
    return sizeof(struct wanted) + step->object.piece_count * sizeof *step->object.pieces +
           step->cut_count * sizeof *step->cuts;
}

/* Takes the step, unless its cuts have nothing left to read. */
static void want(struct log_reader *r, struct plan_step step, bool resumed)
{
    struct wanted w = {step, UINT64_MAX, .resumed = resumed};
    for (const struct plan_cut *c = step.cuts; c < step.cuts + step.cut_count; c++)
        if (c->from_ts < c->to_ts) w.from_ts = u64_min(w.from_ts, c->from_ts);
    if (w.from_ts == UINT64_MAX) return plan_step_deinit(&step);
    size_t at = COUNT(struct wanted, r->wanted);
    buf_append(&r->wanted, &w, sizeof w);
    struct wanted *list = ITEMS(struct wanted, r->wanted);
    for (; at && list[at - 1].from_ts > w.from_ts; at--) list[at] = list[at - 1];
    list[at] = w;
    r->wanted_bytes += step_bytes(&step);
}

/* The objects are read in the order of the list, so only those after the last queued one can join
 * the queue. */
static void prefetch_objects(struct log_reader *r)
{
    struct wanted *list = ITEMS(struct wanted, r->wanted);
    size_t count = u64_min(COUNT(struct wanted, r->wanted), 2 * PREFETCH_OBJECTS_MAX), next = 0;
    uint64_t done_ts = plan_done_ts(r->plan), bytes = 0;
    char name[OBJECT_NAME_MAX];
    for (size_t i = 0; i < count; i++)
        if (list[i].queued) next = i + 1, bytes += list[i].step.object.size;
    for (; next < count && list[next].from_ts < done_ts && bytes < r->bytes_max / 8; next++) {
        const struct data_object *o = &list[next].step.object;
        data_object_name(r->archive.cluster, o, name);
        if (!(list[next].queued = prefetch_add(r->archive.prefetch, name, o->size))) return;
        bytes += o->size;
    }
}

/* After one failure, the other downloads have probably failed too. */
static void cancel_prefetch(struct log_reader *r)
{
    prefetch_free(r->archive.prefetch);
    r->archive.prefetch = prefetch_new(&r->archive);
    for (size_t i = 0; i < COUNT(struct wanted, r->wanted); i++)
        ITEMS(struct wanted, r->wanted)[i].queued = false;
}

static bool needs_object(const struct log_reader *r)
{
    return r->wanted.size && ITEMS(struct wanted, r->wanted)->from_ts < plan_done_ts(r->plan);
}

bool log_reader_is_drained(const struct log_reader *r)
{
    return r->at_end && !needs_object(r);
}

/* The progress of reading one cut. */
struct cut_reading {
    size_t bytes;
    int64_t last_ms;
    bool stopped;
};

/* Once memory is short, a cut gets its slots' share, and stops at the end of a millisecond. It
 * continues only when it is the one that the restore point waits for. */
static void read_entry(struct log_reader *r, const struct wanted *w, struct plan_cut *cut,
                       struct cut_reading *reading, const struct data_record *e)
{
    if (reading->stopped || e->ts <= cut->from_ts || e->ts > cut->to_ts) return;
    size_t share = r->bytes_max * (size_t)(cut->slot_hi - cut->slot_lo) / ARCHIVE_SLOTS;
    bool has_enough = reading->bytes
                          ? reading->bytes > share && commit_ts_ms(e->ts) > reading->last_ms
                          : w->resumed && cut->from_ts > w->from_ts;
    if (has_enough && r->held_bytes > r->bytes_max) {
        reading->stopped = true;
        cut->from_ts = u64_max(cut->from_ts, commit_ts_first(commit_ts_ms(e->ts)) - 1);
        return;
    }
    heap_push(r, cut, e);
    reading->bytes += e->value.size + 1;
    reading->last_ms = commit_ts_ms(e->ts);
}

/* Leaves in the cuts what remains to be read. */
static enum archive_result read_entries(struct log_reader *r, struct wanted *w,
                                        struct data_reader *in, struct object_error *error)
{
    struct plan_cut *cut = w->step.cuts;
    uint32_t first = 0, count = w->step.cut_count;
    struct cut_reading *reading = mem_zalloc(count * sizeof *reading);
    struct data_record e;
    enum archive_result result;
    while ((result = data_reader_next(in, &e, error)) == ARCHIVE_OK) {
        while (first < count && cut[first].piece < e.piece) first++;
        for (uint32_t i = first; i < count && cut[i].piece == e.piece; i++)
            read_entry(r, w, &cut[i], &reading[i], &e);
    }
    for (uint32_t i = 0; i < count; i++)
        if (!reading[i].stopped) cut[i].from_ts = cut[i].to_ts;
    mem_free(reading);
    return result == ARCHIVE_END ? ARCHIVE_OK : result;
}

static enum archive_result read_object(struct log_reader *r, struct object_error *error)
{
    struct wanted *w = ITEMS(struct wanted, r->wanted);
    struct data_reader *in;
    char name[OBJECT_NAME_MAX];
    data_object_name(r->archive.cluster, &w->step.object, name);
    if (r->archive.keys && !w->step.object.encrypted)
        return archive_error(error, ARCHIVE_REFUSED,
                             "backup object %s is not encrypted, but this standby has a master "
                             "key; give the primary that key, and then " REMEDY,
                             name);
    if (!w->queued) prefetch_objects(r);
    enum archive_result result = data_reader_open(&r->archive, &w->step.object, &in, error);
    if (result == ARCHIVE_OK) result = read_entries(r, w, in, error);
    data_reader_free(in);
    if (result != ARCHIVE_OK) return cancel_prefetch(r), result;
    struct plan_step rest = w->step;
    r->fetched_bytes += rest.object.size;
    r->wanted_bytes -= step_bytes(&rest);
    buf_drop_front(&r->wanted, sizeof *w);
    want(r, rest, true);
    return ARCHIVE_OK;
}

/* ---- indexes ---- */

static void restart(struct log_reader *r, struct log_position from)
{
    plan_free(r->plan);
    r->plan = plan_continue(archive_ts_of_ms(from.point_ms));
    r->from_ms = from.point_ms;
    r->next_index = from.index;
    r->end_ts = 0;
    memset(r->previous, 0, sizeof r->previous);
    buf_clear(&r->marks);
    buf_append(&r->marks, &(struct mark){from.index}, sizeof(struct mark));
}

/* Finds the newest index before which no log ends after the position, by bisection. Any lower one
 * would do, so an unreadable index counts as too new. */
static enum archive_result find_first_index(struct log_reader *r, struct object_error *error)
{
    struct catalog *c;
    enum archive_result result = catalog_load(&r->archive, &c, error);
    if (result != ARCHIVE_OK) return result;
    uint64_t lo = u64_max(catalog_status(c).first_index, 1), hi = catalog_status(c).last_index;
    catalog_free(c);
    while (lo < hi) {
        struct index x;
        uint64_t middle = hi - (hi - lo) / 2;
        result = index_read(&r->archive, middle, &x, error);
        bool fits = result == ARCHIVE_OK && x.log_ts_before <= archive_ts_of_ms(r->from_ms);
        index_deinit(&x);
        if (result == ARCHIVE_FAILED) return result;
        fits ? (lo = middle) : (hi = middle - 1);
    }
    restart(r, (struct log_position){r->from_ms, lo});
    return ARCHIVE_OK;
}

static enum archive_result read_authentic(const struct log_reader *r, const struct archive *a,
                                          struct index *x, struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    enum archive_result result = index_read(a, r->next_index, x, error);
    if (result != ARCHIVE_OK || !a->keys) return result;
    archive_name(a->cluster, FOLDER_INDEX, r->next_index, name);
    if (x->signature.since) return envelope_check_trust(a, name, x->signature, true, 0, error);
    return archive_error(error, ARCHIVE_DAMAGED,
                         "backup object %s is not signed, but this standby has a master key; find "
                         "out who wrote it, and check that the primary has that key",
                         name);
}

/* While some slots wait for their log, the descriptions of the others' objects pile up. The plan
 * then ends early, and log_reader_fill reads the later indexes again. */
static void add_index(struct log_reader *r, struct index *x)
{
    if (!r->end_ts && COUNT(struct mark, r->marks) < MARKS_MAX)
        buf_append(&r->marks, &(struct mark){x->number, x->log_ts_before}, sizeof(struct mark));
    for (uint32_t i = 0; i < x->object_count; i++) {
        struct plan_step step;
        if (plan_add_object(r->plan, &x->objects[i], &step)) want(r, step, false);
    }
    if (!r->end_ts && r->wanted_bytes > r->bytes_max / 8) r->end_ts = plan_limit(r->plan);
}

/* Passing over a damaged index is safe, because the log that it named leaves a gap. */
static enum archive_result read_index(struct log_reader *r, const struct archive *a,
                                      struct object_error *error)
{
    struct index x;
    enum archive_result result = read_authentic(r, a, &x, error);
    if (result == ARCHIVE_DAMAGED && ++r->bad_indexes < BAD_INDEXES_MAX) {
        r->damage = *error;
        memset(r->previous, 0, sizeof r->previous);
        result = ARCHIVE_OK;
    } else if (result == ARCHIVE_OK &&
               (result = index_check_order(a, &x, r->previous, error)) == ARCHIVE_OK) {
        memcpy(r->previous, x.sha256, sizeof r->previous);
        r->bad_indexes = 0;
        r->empty_polls = 1;
        add_index(r, &x);
    }
    r->next_index += result == ARCHIVE_OK;
    index_deinit(&x);
    return result;
}

struct listing {
    uint64_t wanted, found;
    bool any;
};

static bool note_index(void *ctx, uint64_t number, const struct object_entry *entry)
{
    struct listing *l = ctx;
    (void)entry;
    l->any = true;
    if (number >= l->wanted) l->found = number;
    return !l->found;
}

/* Tells an index that has yet to be written from one that was pruned or left out. */
static enum archive_result skip_missing(struct log_reader *r, struct object_error *error)
{
    struct listing l = {r->next_index};
    if (r->empty_polls++ % POLLS_PER_LIST && !r->bad_indexes) return ARCHIVE_END;
    enum archive_result result =
        archive_list(&r->archive, FOLDER_INDEX, r->next_index - 1, note_index, &l, error);
    if (result != ARCHIVE_OK) return r->empty_polls = 0, result;
    if (!l.any)
        return archive_error(error, ARCHIVE_DAMAGED,
                             "backup %016" PRIx64 " in %s lacks index %" PRIu64
                             " and all later ones; check that the storage is mounted and complete",
                             r->archive.cluster, object_store_location(r->archive.store),
                             r->next_index);
    if (!l.found && r->bad_indexes) return *error = r->damage, ARCHIVE_DAMAGED;
    if (!l.found) return ARCHIVE_END;
    if (l.found > r->next_index) memset(r->previous, 0, sizeof r->previous);
    r->next_index = l.found;
    return ARCHIVE_OK;
}

/* A standby that is up to date finds one index. One that finds more downloads them in parallel. */
static enum archive_result read_indexes(struct log_reader *r, struct object_error *error)
{
    struct archive a = r->archive;
    enum archive_result result = ARCHIVE_OK;
    uint64_t first = r->next_index, last = first + INDEXES_PER_FILL - 1, queued = 0;
    a.prefetch = prefetch_new(&a);
    while (result == ARCHIVE_OK && r->next_index <= last && !plan_is_at_gap(r->plan)) {
        uint64_t found = r->next_index - first;
        if (found > 1)
            prefetch_indexes(&a, r->next_index, u64_min(last, first + 4 * found), &queued);
        result = read_index(r, &a, error);
    }
    prefetch_free(a.prefetch);
    r->at_end = result == ARCHIVE_END;
    if (r->next_index > first && r->bad_indexes < BAD_INDEXES_MAX) return ARCHIVE_OK;
    return result == ARCHIVE_END ? skip_missing(r, error) : result;
}

static enum archive_result report_gap(const struct log_reader *r, struct object_error *error)
{
    char time[DATE_SIZE];
    return archive_error(error, ARCHIVE_DAMAGED,
                         "the backup lacks the log after %s, because %.200s; the standby reloads "
                         "the primary's next full backup, so run `synod backup create` there",
                         date_format(complete_ms(r), DATE_EXACT, time),
                         r->damage.text[0] ? r->damage.text : "it has a gap or was pruned");
}

enum archive_result log_reader_fill(struct log_reader *r, struct object_error *error)
{
    if (!r->next_index) return find_first_index(r, error);
    struct log_position at = log_reader_position(r);
    buf_drop_front(&r->marks, find_mark(r, at.point_ms) * sizeof(struct mark));
    if (needs_object(r)) return read_object(r, error);
    if (plan_is_at_gap(r->plan)) return report_gap(r, error);
    if (r->end_ts && archive_ts_of_ms(at.point_ms) >= r->end_ts) restart(r, at);
    return read_indexes(r, error);
}

/* ---- lifecycle ---- */

struct log_reader *log_reader_new(const struct archive *archive, struct log_position from,
                                  size_t bytes_max)
{
    struct log_reader *r = mem_zalloc(sizeof *r);
    r->archive = *archive;
    r->archive.prefetch = prefetch_new(archive);
    r->bytes_max = bytes_max;
    restart(r, from);
    return r;
}

void log_reader_free(struct log_reader *r)
{
    if (!r) return;
    prefetch_free(r->archive.prefetch);
    while (r->heap.size) mem_free(heap_pop(r));
    for (size_t i = 0; i < COUNT(struct wanted, r->wanted); i++)
        plan_step_deinit(&ITEMS(struct wanted, r->wanted)[i].step);
    buf_deinit(&r->heap), buf_deinit(&r->wanted), buf_deinit(&r->marks);
    plan_free(r->plan);
    mem_free(r->taken);
    mem_free(r);
}
