#include "features/backup/archive/verify.h"

#include "features/backup/archive/data_object.h"
#include "features/backup/archive/prefetch.h"
#include "features/backup/archive/summary.h"
#include "base/mem.h"
#include "shard/effects.h"
#include "shard/entry.h"

#include <inttypes.h>

#define QUEUE_BYTES (4 * DATA_OBJECT_BYTES)

/* The last key so far of the base that began last at one slot. */
struct base_cursor {
    uint64_t base_id;
    uint32_t part;
    struct buf key;
};

struct verifier {
    struct archive *archive;   /* prefetches the indexes */
    struct step_queue objects; /* that have not been checked yet */
    const struct verify_hooks *hooks;
    struct verify_totals *totals;
    struct object_error *error;
    struct summary summary; /* rebuilt from the indexes that were kept */
    uint64_t checkpoint;    /* the newest one that has been checked */
    uint64_t signed_since, last_index, queued_index;
    struct base_cursor bases[ARCHIVE_SLOTS];
};

/* Reports damage and returns ARCHIVE_OK, so that the check goes on. Returns other results as they
 * are. */
static enum archive_result report(struct verifier *v, enum archive_result result)
{
    if (result != ARCHIVE_DAMAGED) return result;
    v->totals->problems++;
    v->hooks->problem(v->hooks->ctx, v->error->text);
    return ARCHIVE_OK;
}

static enum archive_result report_progress(struct verifier *v)
{
    if (!v->hooks->progress || v->hooks->progress(v->hooks->ctx, v->totals)) return ARCHIVE_OK;
    return archive_error(v->error, ARCHIVE_FAILED, "the verification was cancelled");
}

/* ---- data objects ---- */

/* An entry may also change slots outside its piece, because a group's slots can have different
 * cursors after a gap. Replay ignores those effects. */
static bool entry_is_valid(const struct data_record *record)
{
    struct entry_value entry;
    if (!entry_value_decode(record->value, &entry) || entry.commit_ts != record->ts) return false;
    struct reader effects = reader_of(entry.effects);
    struct effect e;
    int more;
    while ((more = effects_next(&effects, &e)) > 0) {
        if (e.op != EFFECT_PUT && e.op != EFFECT_DEL && e.op != EFFECT_TRASH) continue;
        if (e.key.size < 2 || be16_get(e.key.data) >= ARCHIVE_SLOTS) return false;
    }
    return more == 0;
}

/* The reader checks the order of keys within a part, and this function checks it between parts. */
static bool row_is_in_order(struct verifier *v, const struct piece *p, struct bytes key)
{
    struct base_cursor *base = &v->bases[p->slot_lo];
    bool in_order = base->base_id != p->base_id || base->part >= p->part ||
                    bytes_compare(buf_bytes(&base->key), key) < 0;
    base->base_id = p->base_id;
    base->part = p->part;
    buf_clear(&base->key);
    buf_append_bytes(&base->key, key);
    return in_order;
}

static enum archive_result check_object(struct verifier *v, const struct data_object *o)
{
    char name[OBJECT_NAME_MAX];
    data_object_name(v->archive->cluster, o, name);
    struct data_reader *reader;
    struct data_record record;
    enum archive_result result = data_reader_open(&v->objects.archive, o, &reader, v->error);
    while (result == ARCHIVE_OK &&
           (result = data_reader_next(reader, &record, v->error)) == ARCHIVE_OK) {
        const struct piece *p = &o->pieces[record.piece];
        if (p->kind == PIECE_LOG) {
            v->totals->entries++;
            if (!entry_is_valid(&record))
                result = archive_damaged(v->error, name, "has an invalid log entry");
        } else {
            v->totals->rows++;
            if (!row_is_in_order(v, p, record.key))
                result = archive_damaged(v->error, name, "overlaps the previous part of its base");
        }
    }
    data_reader_free(reader);
    if (o->pieces[0].last) {
        struct base_cursor *base = &v->bases[o->pieces[0].slot_lo];
        buf_deinit(&base->key);
    }
    v->totals->objects++;
    v->totals->bytes += o->size;
    result = report(v, result == ARCHIVE_END ? ARCHIVE_OK : result);
    return result == ARCHIVE_OK ? report_progress(v) : result;
}

/* Checks queued objects until the queue has room, or until it is empty. */
static enum archive_result check_queued(struct verifier *v, bool all)
{
    struct plan_step step;
    enum archive_result result = ARCHIVE_OK;
    while (result == ARCHIVE_OK && (all || step_queue_is_full(&v->objects)) &&
           step_queue_pop(&v->objects, &step)) {
        result = check_object(v, &step.object);
        plan_step_deinit(&step);
    }
    return result;
}

/* ---- indexes and checkpoints ---- */

static enum archive_result check_checkpoint(struct verifier *v, uint64_t number)
{
    if (number <= v->checkpoint) return ARCHIVE_OK;
    v->checkpoint = number;
    struct summary s;
    summary_init(&s);
    enum archive_result result = summary_read(v->archive, number, &s, v->error);
    char name[OBJECT_NAME_MAX];
    archive_name(v->archive->cluster, FOLDER_CHECKPOINT, number, name);
    if (result == ARCHIVE_OK)
        result = envelope_check_trust(v->archive, name, s.signature,
                                      v->signed_since && number >= v->signed_since,
                                      (int64_t)(s.log_ts >> 16), v->error);
    summary_deinit(&s);
    return report(v, result == ARCHIVE_END ? ARCHIVE_DAMAGED : result);
}

/* Checks that the index continues the previous one. */
static void check_continuity(struct verifier *v, const struct index *x)
{
    char name[OBJECT_NAME_MAX];
    report(v, index_check_order(v->archive, x, v->summary.last_sha256, v->error));
    const char *broken_rule = summary_apply(&v->summary, x);
    /* A prune can be judged only with the indexes that it removed. */
    if (broken_rule && !x->prune.full) {
        archive_name(v->archive->cluster, FOLDER_INDEX, x->number, name);
        report(v, archive_error(v->error, ARCHIVE_DAMAGED, "backup object %s is invalid: %s", name,
                                broken_rule));
    }
}

/* Checks the index after summary.last_index. Names only the first of a run of missing ones. */
static enum archive_result check_next_index(struct verifier *v)
{
    struct index x;
    uint64_t number = v->summary.last_index + 1;
    prefetch_indexes(v->archive, number, v->last_index, &v->queued_index);
    enum archive_result result =
        index_read_trusted(v->archive, v->signed_since, number, &x, v->error);
    v->totals->indexes++;
    if (result != ARCHIVE_OK) {
        bool is_missing = result == ARCHIVE_END;
        result = report(v, is_missing ? ARCHIVE_DAMAGED : result);
        if (is_missing)
            result = prefetch_skip_missing(v->archive, &number, v->last_index, &v->queued_index,
                                           v->error);
        summary_skip_to(&v->summary, number);
        return result;
    }
    check_continuity(v, &x);
    result = check_checkpoint(v, x.checkpoint);
    for (uint32_t i = 0; i < x.object_count && result == ARCHIVE_OK; i++) {
        if (!x.objects[i].size) continue;
        step_queue_push(&v->objects, (struct plan_step){.object = x.objects[i]});
        x.objects[i] = (struct data_object){0};
        result = check_queued(v, false);
    }
    index_deinit(&x);
    return result;
}

struct checkpoint_search {
    struct verifier *verifier;
    enum archive_result result;
};

static bool visit_checkpoint(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)entry;
    struct checkpoint_search *search = ctx;
    search->result = check_checkpoint(search->verifier, number);
    return search->result == ARCHIVE_OK;
}

/* Checks the checkpoints that are too new for an index to refer to them. */
static enum archive_result check_newest_checkpoints(struct verifier *v)
{
    struct checkpoint_search search = {v, ARCHIVE_OK};
    enum archive_result result = archive_list(v->archive, FOLDER_CHECKPOINT, v->checkpoint + 1,
                                              visit_checkpoint, &search, v->error);
    return result == ARCHIVE_OK ? search.result : result;
}

/* ---- restore points ---- */

/* The plan for the newest restore point contains the plans for the earlier ones. */
static enum archive_result check_full(struct verifier *v, const struct catalog *c,
                                      const struct catalog_full *f)
{
    struct plan *plan;
    struct plan_step step;
    enum archive_result result = plan_open(c, f->to_ms, f->id, &plan, v->error);
    while (result == ARCHIVE_OK && (result = plan_next(plan, &step, v->error)) == ARCHIVE_OK) {
        plan_step_deinit(&step);
        result = report_progress(v);
    }
    plan_free(plan);
    return report(v, result == ARCHIVE_END ? ARCHIVE_OK : result);
}

enum archive_result archive_verify(const struct catalog *c, const struct verify_hooks *hooks,
                                   struct verify_totals *totals, struct object_error *error)
{
    struct catalog_status status = catalog_status(c);
    uint32_t full_count;
    const struct catalog_full *fulls = catalog_fulls(c, &full_count);
    *totals = (struct verify_totals){0};
    for (uint32_t i = 0; i < full_count; i++)
        totals->bytes_estimate += fulls[i].base_bytes + fulls[i].log_bytes;
    struct verifier *v = mem_zalloc(sizeof *v);
    struct archive archive = *catalog_archive(c);
    step_queue_init(&v->objects, &archive, QUEUE_BYTES);
    archive.prefetch = prefetch_new(&archive);
    v->archive = &archive;
    v->hooks = hooks;
    v->signed_since = status.signed_since;
    v->totals = totals;
    v->error = error;
    v->checkpoint = status.first_index - 1;
    v->last_index = status.last_index;
    summary_init(&v->summary);
    summary_skip_to(&v->summary, status.first_index - 1);

    enum archive_result result = ARCHIVE_OK;
    while (v->summary.last_index < v->last_index && result == ARCHIVE_OK) {
        result = check_next_index(v);
        if (result == ARCHIVE_OK) result = report_progress(v);
    }
    if (result == ARCHIVE_OK) result = check_queued(v, true);
    step_queue_deinit(&v->objects);
    prefetch_free(archive.prefetch);
    archive.prefetch = NULL;
    if (result == ARCHIVE_OK) result = check_newest_checkpoints(v);
    for (uint32_t i = 0; i < full_count && result == ARCHIVE_OK; i++)
        if (full_is_restorable(&fulls[i])) result = check_full(v, c, &fulls[i]);

    for (uint32_t slot = 0; slot < ARCHIVE_SLOTS; slot++) buf_deinit(&v->bases[slot].key);
    summary_deinit(&v->summary);
    mem_free(v);
    if (result != ARCHIVE_OK || totals->problems == 0) return result;
    return archive_error(error, ARCHIVE_DAMAGED, "the backup has %" PRIu64 " problem%s",
                         totals->problems, totals->problems == 1 ? "" : "s");
}
