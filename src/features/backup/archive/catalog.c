/* Loading, appending and pruning.
 *
 * Creating an index only if it is absent orders the writers, but pruning frees old numbers, which a
 * writer that was paused for long could create again. A pruner therefore stores a checkpoint before
 * it deletes anything, and a writer lists the checkpoints after it has created an index. If the
 * newest one is the one that it knew, the number was never pruned. Otherwise it loads the catalog
 * again and compares the number with the floor (INV-CATALOG-2). */
#include "features/backup/archive/catalog.h"
#include "features/backup/archive/damage.h"

#include "base/date.h"
#include "features/backup/archive/dispute.h"
#include "features/backup/archive/summary.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

#include <inttypes.h>
#include <stdlib.h>

#define CHECKPOINT_INTERVAL 128
/* The number of times that an operation starts over because another writer interfered. */
#define ATTEMPTS_MAX 32
/* A load tries this many of the newest checkpoints, and then reads all indexes. */
#define CHECKPOINTS_TRIED 8
/* An index or ticket this far beyond the end is ignored. No writer has got there, and continuing
 * after it could exhaust the numbers. */
#define JUMP_MAX (INDEX_NUMBER_MAX / 4)

struct catalog {
    struct archive archive;
    struct summary summary;
    uint64_t owner;             /* of this catalog's last claim */
    uint64_t checkpoint;        /* the newest one, even if it is damaged */
    struct archive_floor floor; /* of the newest intact checkpoint */
    uint64_t checkpoint_key;    /* the master key that signed it, or 0 */
    uint64_t damaged;
    uint64_t lost_index;     /* the newest one that the load skipped, or 0 */
    int64_t clock_set_at_ms; /* see catalog_note_clock */
};

/* ---- loading ---- */

struct checkpoints {
    uint64_t newest[CHECKPOINTS_TRIED]; /* descending, and then zeros */
};

static bool note_checkpoint(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)entry;
    struct checkpoints *found = ctx;
    memmove(found->newest + 1, found->newest, sizeof found->newest - sizeof *found->newest);
    found->newest[0] = number;
    return true;
}

/* Sets *same if the newest checkpoint in the store is c->checkpoint. */
static enum archive_result compare_checkpoint(const struct catalog *c, bool *same,
                                              struct object_error *error)
{
    struct checkpoints found = {0};
    enum archive_result result =
        archive_list(&c->archive, FOLDER_CHECKPOINT, c->checkpoint, note_checkpoint, &found, error);
    *same = found.newest[0] == c->checkpoint;
    return result;
}

static enum archive_result load_checkpoint(struct catalog *c, struct object_error *error)
{
    struct checkpoints found = {0};
    enum archive_result result =
        archive_list(&c->archive, FOLDER_CHECKPOINT, 1, note_checkpoint, &found, error);
    if (result != ARCHIVE_OK) return result;
    c->checkpoint = found.newest[0];
    for (int i = 0; i < CHECKPOINTS_TRIED && found.newest[i]; i++) {
        result = summary_read(&c->archive, found.newest[i], &c->summary, error);
        if (result == ARCHIVE_OK) break;
        if (result != ARCHIVE_DAMAGED && result != ARCHIVE_END) return result;
        c->damaged++;
    }
    c->floor = c->summary.floor;
    c->checkpoint_key = c->summary.signature.key;
    return ARCHIVE_OK;
}

/* Applies the following indexes until one cannot be read, and returns the result for that one. */
static enum archive_result read_forward(const struct archive *a, struct summary *s,
                                        struct object_error *error)
{
    for (;;) {
        struct index x;
        enum archive_result result = index_read(a, s->last_index + 1, &x, error);
        if (result != ARCHIVE_OK) return result;
        bool forged = s->signature.since && !x.signature.since;
        if (!forged) summary_apply(s, &x);
        index_deinit(&x);
        if (forged) {
            char name[OBJECT_NAME_MAX];
            archive_name(a->cluster, FOLDER_INDEX, x.number, name);
            return archive_damaged(error, name, UNSIGNED_TEXT);
        }
    }
}

static bool note_first(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)entry;
    *(uint64_t *)ctx = number;
    return false;
}

static enum archive_result load_indexes(struct catalog *c, struct object_error *error)
{
    struct summary *s = &c->summary;
    uint64_t listed = 0; /* the first index that the last listing found */
    for (;;) {
        enum archive_result result = read_forward(&c->archive, s, error);
        if (result != ARCHIVE_END && result != ARCHIVE_DAMAGED) return result;
        uint64_t unread = s->last_index + 1;
        /* A missing index is only damage if a later one existed before it was read. Otherwise a
         * writer may have created both just now. */
        if (result == ARCHIVE_DAMAGED || listed >= unread) {
            c->damaged++;
            summary_skip_to(s, listed > unread ? listed - 1 : unread);
            c->lost_index = s->last_index;
            continue;
        }
        listed = 0;
        result = archive_list(&c->archive, FOLDER_INDEX, unread + 1, note_first, &listed, error);
        if (result != ARCHIVE_OK) return result;
        if (listed == 0 || listed - unread >= JUMP_MAX) break;
    }
    if (s->last_index < c->checkpoint) {
        summary_skip_to(s, c->checkpoint);
        c->lost_index = c->checkpoint;
    }
    return ARCHIVE_OK;
}

static enum archive_result too_much_interference(const struct catalog *c,
                                                 struct object_error *error)
{
    return archive_error(error, ARCHIVE_FAILED,
                         "other writers keep changing the backup index in %s; try again",
                         object_store_location(c->archive.store));
}

/* Replaces the summary with the one in the store. Changes nothing after an error. */
static enum archive_result reload(struct catalog *c, struct object_error *error)
{
    for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
        struct catalog fresh = {.archive = c->archive, .owner = c->owner};
        summary_init(&fresh.summary);
        enum archive_result result = load_checkpoint(&fresh, error);
        if (result == ARCHIVE_OK) result = load_indexes(&fresh, error);
        /* Objects that a concurrent prune deleted look like damage. */
        bool settled = true;
        if (result == ARCHIVE_OK && fresh.damaged)
            result = compare_checkpoint(&fresh, &settled, error);
        if (result == ARCHIVE_OK && settled) {
            summary_deinit(&c->summary);
            *c = fresh;
            return ARCHIVE_OK;
        }
        summary_deinit(&fresh.summary);
        if (result != ARCHIVE_OK) return result;
    }
    return too_much_interference(c, error);
}

enum archive_result catalog_load(const struct archive *archive, struct catalog **out,
                                 struct object_error *error)
{
    struct catalog *c = mem_zalloc(sizeof *c);
    c->archive = *archive;
    enum archive_result result = reload(c, error);
    if (result != ARCHIVE_OK) catalog_free(c);
    *out = result == ARCHIVE_OK ? c : NULL;
    return result;
}

void catalog_free(struct catalog *c)
{
    if (!c) return;
    summary_deinit(&c->summary);
    mem_free(c);
}

/* ---- the summary ---- */

const struct archive *catalog_archive(const struct catalog *c)
{
    return &c->archive;
}

struct catalog_status catalog_status(const struct catalog *c)
{
    const struct summary *s = &c->summary;
    struct catalog_status status = {
        .first_index = s->floor.index,
        .last_index = s->last_index,
        .owner = s->owner,
        .ticket = s->last_index + 1,
        .pending_full = s->pending.id,
        .pending_began_ms = s->pending.began_ms,
        .needs_full = summary_needs_full(s),
        .gaps = s->gaps,
        .damaged = c->damaged,
        .signed_since = s->signature.since,
        .needs_signed_full = s->full_count && s->fulls[s->full_count - 1].id < s->signature.since,
    };
    for (uint32_t i = 0; i < s->spans.count; i++) {
        const struct span *span = &s->spans.at[i];
        if (span->state.base_ts) status.pending_slots += span->slot_hi - span->slot_lo;
    }
    for (uint32_t i = 0; i < s->full_count; i++)
        if (full_is_restorable(&s->fulls[i]) && s->fulls[i].to_ms > status.restorable_ms)
            status.restorable_ms = s->fulls[i].to_ms;
    return status;
}

const struct catalog_full *catalog_fulls(const struct catalog *c, uint32_t *count)
{
    *count = c->summary.full_count;
    return c->summary.fulls;
}

static int compare_ranges(const void *a, const void *b)
{
    const struct catalog_range *x = a, *y = b;
    return (x->from_ms > y->from_ms) - (x->from_ms < y->from_ms);
}

struct catalog_range *catalog_ranges(const struct catalog *c, uint32_t *count)
{
    return catalog_ranges_of(c->summary.fulls, c->summary.full_count, count);
}

struct catalog_range *catalog_ranges_of(const struct catalog_full *fulls, uint32_t full_count,
                                        uint32_t *count)
{
    struct catalog_range *ranges = mem_alloc((full_count + 1) * sizeof *ranges);
    uint32_t found = 0;
    for (uint32_t i = 0; i < full_count; i++)
        if (full_is_restorable(&fulls[i]))
            ranges[found++] = (struct catalog_range){fulls[i].from_ms, fulls[i].to_ms};
    qsort(ranges, found, sizeof *ranges, compare_ranges);
    *count = 0;
    for (uint32_t i = 0; i < found; i++) {
        struct catalog_range *last = *count ? &ranges[*count - 1] : NULL;
        if (!last || ranges[i].from_ms > last->to_ms + 1)
            ranges[(*count)++] = ranges[i];
        else if (ranges[i].to_ms > last->to_ms)
            last->to_ms = ranges[i].to_ms;
    }
    return ranges;
}

struct catalog_span catalog_span_at(const struct catalog *c, uint16_t slot)
{
    ASSERT(slot < ARCHIVE_SLOTS);
    const struct span *span = &c->summary.spans.at[spans_find(&c->summary.spans, slot)];
    return (struct catalog_span){
        .slot_lo = span->slot_lo,
        .slot_hi = span->slot_hi,
        .since_ts = span->state.since_ts,
        .shipped_ts = span->state.shipped_ts,
        .group = (uint32_t)span->state.group,
        .position = span->state.position,
        .origin = span->state.origin,
        .has_base = span->state.base_ts != 0,
    };
}

/* ---- signs of lost restore points ---- */

static enum archive_result report_lost(const struct catalog *c, uint64_t number,
                                       struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    archive_name(c->archive.cluster, FOLDER_INDEX, number, name);
    return archive_damaged(error, name, "is missing, damaged or forged");
}

struct highest {
    uint64_t below, number;
};

static bool note_highest(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)entry;
    struct highest *h = ctx;
    if (number < h->below) h->number = number;
    return number < h->below;
}

/* Sets *stray to the highest number in the folder if that implies the next index, although it does
 * not exist. Otherwise sets it to 0. A ticket is the number of the next index, so like an index it
 * implies all lower numbers. The listing comes first, because a writer may be adding both. */
static enum archive_result find_stray(const struct catalog *c, const char *folder, uint64_t *stray,
                                      struct object_error *error)
{
    uint64_t next = c->summary.last_index + 1, owner;
    struct highest h = {next + JUMP_MAX};
    *stray = 0;
    enum archive_result result =
        archive_list(&c->archive, folder, next + 1, note_highest, &h, error);
    if (result != ARCHIVE_OK || !h.number) return result;
    result = archive_index_owner(&c->archive, next, &owner, error);
    if (result == ARCHIVE_OK && !owner) *stray = h.number;
    return result;
}

static enum archive_result check_tickets(const struct catalog *c, struct object_error *error)
{
    uint64_t ticket;
    enum archive_result result = find_stray(c, FOLDER_DATA, &ticket, error);
    return ticket && result == ARCHIVE_OK ? report_lost(c, c->summary.last_index + 1, error)
                                          : result;
}

enum archive_result archive_find_highest(const struct archive *archive, uint64_t next,
                                         uint64_t *highest, struct object_error *error)
{
    struct highest index = {next + JUMP_MAX}, data = index;
    enum archive_result result =
        archive_list(archive, FOLDER_INDEX, next + 1, note_highest, &index, error);
    if (result == ARCHIVE_OK)
        result = archive_list(archive, FOLDER_DATA, next + 1, note_highest, &data, error);
    *highest = u64_max(index.number, data.number);
    return result;
}

enum archive_result catalog_check_end(const struct catalog *c, struct object_error *error)
{
    static const char *const folders[] = {FOLDER_INDEX, FOLDER_DATA};
    for (size_t i = 0; i < COUNT_OF(folders); i++) {
        char name[OBJECT_NAME_MAX];
        uint64_t stray;
        if (find_stray(c, folders[i], &stray, error) == ARCHIVE_FAILED) return ARCHIVE_FAILED;
        if (!stray) continue;
        /* After a new checkpoint, the next index may only have been pruned. */
        bool same;
        if (compare_checkpoint(c, &same, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
        if (!same) return ARCHIVE_OK;
        archive_name(c->archive.cluster, folders[i], stray, name);
        return archive_error(error, ARCHIVE_FENCED,
                             "backup object %s%s has a higher number than the newest index, so the "
                             "backup continues after it; check who else writes to the target",
                             name, strcmp(folders[i], FOLDER_DATA) ? "" : "-*");
    }
    return ARCHIVE_OK;
}

enum archive_result catalog_check_newest(const struct catalog *c, struct object_error *error)
{
    char name[OBJECT_NAME_MAX], time[DATE_SIZE];
    const struct summary *s = &c->summary;
    int64_t newest_ms = catalog_status(c).restorable_ms, log_ms = archive_ms_ended_by(s->log_ts);
    bool is_superseded = false; /* by a later full backup */
    for (uint32_t i = 0; i < s->full_count; i++)
        is_superseded |= s->fulls[i].id > c->lost_index && full_is_restorable(&s->fulls[i]);
    if (c->lost_index && !is_superseded) return report_lost(c, c->lost_index, error);
    if (newest_ms && summary_needs_full(s) && log_ms > newest_ms)
        return archive_error(error, ARCHIVE_DAMAGED,
                             "the log continues until %s, but it has a gap after which no full "
                             "backup was completed",
                             date_format(log_ms, DATE_EXACT, time));
    struct signature weakest = {.since = s->missing_key != 0,
                                .key = s->missing_key,
                                .checked = !s->missing_key && !s->has_unsigned};
    archive_name(c->archive.cluster, FOLDER_CHECKPOINT, c->checkpoint, name);
    enum archive_result result =
        envelope_check_trust(&c->archive, name, weakest, false, newest_ms, error);
    return result == ARCHIVE_OK ? check_tickets(c, error) : result;
}

/* ---- appending ---- */

static enum archive_result check_keys(const struct summary *s, struct object_error *error)
{
    if (!s->missing_key) return ARCHIVE_OK;
    return archive_error(
        error, ARCHIVE_NO_KEY,
        "cannot write to the backup: its index is signed with master key %016" PRIx64
        "; give that key with --encryption-key-file or --encryption-key-command; if it is lost, "
        "run SYNOD BACKUP FORK to start a new backup folder",
        s->missing_key);
}

static enum archive_result write_checkpoint(struct catalog *c, struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    struct buf raw = {0};
    archive_name(c->archive.cluster, FOLDER_CHECKPOINT, c->summary.last_index, name);
    summary_encode(&c->summary, c->archive.cluster, &raw);
    enum archive_result result = check_keys(&c->summary, error);
    if (result == ARCHIVE_OK && c->summary.signature.since)
        result = envelope_sign(&c->archive, c->summary.signature, &raw, error);
    if (result == ARCHIVE_OK &&
        object_store_put(c->archive.store, name, buf_bytes(&raw), error) != OBJECT_DONE)
        result = ARCHIVE_FAILED;
    buf_deinit(&raw);
    if (result != ARCHIVE_OK) return result;
    c->checkpoint_key = c->summary.signature.key;
    c->checkpoint = c->summary.last_index;
    c->floor = c->summary.floor;
    return ARCHIVE_OK;
}

enum writer_role { WRITER_CLAIMANT, WRITER_SUCCESSOR, WRITER_COORDINATOR, WRITER_PRUNER };

/* Signs the encoded index that follows `s`, unless the archive stays unsigned. */
static enum archive_result sign_index(const struct archive *a, const struct summary *s,
                                      struct index *x, struct buf *raw, struct object_error *error)
{
    uint64_t key = a->signing_key ? a->signing_key : s->signature.key;
    enum archive_result result = check_keys(s, error);
    if (result != ARCHIVE_OK || !key) return result;
    x->signature =
        (struct signature){s->signature.since ? s->signature.since : x->number, key, true};
    result = envelope_sign(a, x->signature, raw, error);
    memcpy(x->sha256, raw->data + raw->size - sizeof x->sha256, sizeof x->sha256);
    return result;
}

void catalog_note_clock(struct catalog *c, int64_t set_at_ms)
{
    c->clock_set_at_ms = set_at_ms;
}

/* Tries to create the index that follows `s`, and applies it to `s` on success. Returns ARCHIVE_END
 * if another index has that number. */
static enum archive_result create_index(const struct catalog *c, struct summary *s, struct index *x,
                                        enum writer_role role, struct object_error *error)
{
    if (role != WRITER_CLAIMANT && role != WRITER_PRUNER && s->owner != c->owner)
        return archive_error(error, ARCHIVE_FENCED, "another node has taken over the backup index");
    if (role != WRITER_CLAIMANT && role != WRITER_SUCCESSOR) x->owner = s->owner;
    x->number = s->last_index + 1;
    x->checkpoint = c->checkpoint;
    x->log_ts_before = s->log_ts;
    x->clock_was_unset = c->clock_set_at_ms && c->clock_set_at_ms > catalog_status(c).restorable_ms;
    memcpy(x->previous, s->last_sha256, sizeof x->previous);
    char name[OBJECT_NAME_MAX];
    SCOPED_BUF raw = {0};
    archive_name(c->archive.cluster, FOLDER_INDEX, x->number, name);
    index_encode(x, c->archive.cluster, &raw);
    enum archive_result result = sign_index(&c->archive, s, x, &raw, error);
    ASSERT(raw.size <= INDEX_BYTES_MAX); /* because of CATALOG_BATCH_PIECES_MAX */

    struct summary next;
    summary_copy(&next, s);
    const char *broken_rule = summary_apply(&next, x);
    if (result == ARCHIVE_OK && broken_rule) {
        result = archive_error(error, ARCHIVE_REFUSED, "cannot write backup index %s: %s", name,
                               broken_rule);
    } else if (result == ARCHIVE_OK) {
        enum object_status put =
            object_store_put_if_absent(c->archive.store, name, buf_bytes(&raw), error);
        result = put == OBJECT_DONE     ? ARCHIVE_OK
                 : put == OBJECT_EXISTS ? ARCHIVE_END
                                        : ARCHIVE_FAILED;
    }
    summary_deinit(result == ARCHIVE_OK ? s : &next);
    if (result == ARCHIVE_OK) *s = next;
    return result;
}

/* Creates the index after those that other writers have added, and applies them all to `s`. Returns
 * ARCHIVE_END if that needs a new load. */
static enum archive_result create_at_end(const struct catalog *c, struct summary *s,
                                         struct index *x, enum writer_role role,
                                         struct object_error *error)
{
    for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
        enum archive_result result = create_index(c, s, x, role, error);
        if (result != ARCHIVE_END) return result;
        result = read_forward(&c->archive, s, error);
        if (result == ARCHIVE_DAMAGED || (result == ARCHIVE_END && s->last_index < x->number))
            break;
        if (result != ARCHIVE_END) return result;
    }
    return ARCHIVE_END;
}

static enum archive_result append_index(struct catalog *c, struct index *x, enum writer_role role,
                                        struct object_error *error)
{
    for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
        struct summary s;
        summary_copy(&s, &c->summary);
        enum archive_result result = create_at_end(c, &s, x, role, error);
        bool created = result == ARCHIVE_OK, confirmed = false;
        if (created) result = compare_checkpoint(c, &confirmed, error);
        if (result == ARCHIVE_OK && confirmed) {
            summary_deinit(&c->summary);
            c->summary = s;
            return ARCHIVE_OK;
        }
        summary_deinit(&s);
        if (result != ARCHIVE_OK && result != ARCHIVE_END) return result;
        result = reload(c, error);
        if (result != ARCHIVE_OK) return result;
        if (created && x->number >= c->summary.floor.index && x->number <= c->summary.last_index)
            return ARCHIVE_OK;
    }
    return too_much_interference(c, error);
}

enum archive_result catalog_claim(struct catalog *c, uint64_t owner, int64_t now_ms,
                                  struct object_error *error)
{
    ASSERT(owner != 0);
    struct index x = {.owner = owner, .now_ms = now_ms};
    c->owner = owner;
    enum archive_result result = append_index(c, &x, WRITER_CLAIMANT, error);
    /* With a checkpoint, later appends notice if the archive has been deleted. */
    return result == ARCHIVE_OK ? write_checkpoint(c, error) : result;
}

/* Continues the numbers after a stray ticket, as a load does after a stray index. If there is a new
 * checkpoint, the next index may only have been pruned. */
static enum archive_result pass_stray_tickets(struct catalog *c, struct object_error *error)
{
    uint64_t ticket;
    bool same = false;
    if (find_stray(c, FOLDER_DATA, &ticket, error) == ARCHIVE_FAILED) return ARCHIVE_FAILED;
    enum archive_result result = ticket ? compare_checkpoint(c, &same, error) : ARCHIVE_OK;
    if (result == ARCHIVE_OK && same) summary_skip_to(&c->summary, ticket - 1);
    return result;
}

enum archive_result catalog_succeed(struct catalog *c, uint64_t owner, int64_t now_ms,
                                    struct object_error *error)
{
    ASSERT(owner != 0);
    struct index x = {.owner = owner, .now_ms = now_ms};
    c->owner = c->summary.owner;
    enum archive_result result = pass_stray_tickets(c, error);
    if (result == ARCHIVE_OK) result = append_index(c, &x, WRITER_SUCCESSOR, error);
    c->owner = owner;
    return result == ARCHIVE_OK ? write_checkpoint(c, error) : result;
}

enum archive_result archive_index_owner(const struct archive *archive, uint64_t number,
                                        uint64_t *owner, struct object_error *error)
{
    struct index x;
    enum archive_result result = index_read(archive, number, &x, error);
    *owner = result == ARCHIVE_OK ? x.owner : 0;
    if (result == ARCHIVE_OK) index_deinit(&x);
    return result == ARCHIVE_END ? ARCHIVE_OK : result;
}

enum archive_result catalog_append(struct catalog *c, const struct catalog_batch *batch,
                                   struct object_error *error)
{
    uint64_t pieces = 0;
    for (uint32_t i = 0; i < batch->object_count; i++) {
        if (!data_object_is_valid(&batch->objects[i]))
            return archive_error(error, ARCHIVE_REFUSED,
                                 "cannot write a backup index: a piece is malformed");
        pieces += u64_max(1, batch->objects[i].piece_count);
    }
    if (pieces > CATALOG_BATCH_PIECES_MAX)
        return archive_error(error, ARCHIVE_REFUSED,
                             "cannot write a backup index: %" PRIu64 " pieces are too many",
                             pieces);
    struct index x = {
        .now_ms = batch->now_ms,
        .begin_full = batch->begin_full,
        .objects = (struct data_object *)batch->objects, /* only read */
        .object_count = batch->object_count,
    };
    enum archive_result result = append_index(c, &x, WRITER_COORDINATOR, error);
    /* This checkpoint saves time, and lets a load succeed without the key from before a rotation.
     * If it fails, the next append writes one. */
    if (result == ARCHIVE_OK && (c->summary.last_index >= c->checkpoint + CHECKPOINT_INTERVAL ||
                                 c->checkpoint_key != c->summary.signature.key))
        write_checkpoint(c, error);
    return result;
}

/* ---- pruning ---- */

uint32_t catalog_expired_fulls(const struct catalog *c, struct retention retention)
{
    const struct summary *s = &c->summary;
    if (retention.fulls == 0 && retention.duration_ms <= 0) return 0;
    int64_t cutoff_ms = retention.duration_ms > 0
                            ? catalog_status(c).restorable_ms - retention.duration_ms
                            : INT64_MAX;
    uint32_t oldest_kept = 0, kept = 0, replacement = 0;
    bool cutoff_reached = false, needs_older = true;
    for (uint32_t i = s->full_count; i-- > 0;) {
        const struct catalog_full *f = &s->fulls[i];
        if (!full_is_restorable(f)) continue;
        bool is_marked = retention.damage && damage_clip(retention.damage, *f).to_ms < f->to_ms;
        if (f->id == retention.replacement && !is_marked) replacement = i;
        if (needs_older || kept < retention.fulls || (!cutoff_reached && f->to_ms >= cutoff_ms)) {
            needs_older = is_marked;
            oldest_kept = i;
            kept++;
        }
        cutoff_reached |= f->from_ms <= cutoff_ms;
    }
    if (!retention.replacement || (kept && s->fulls[oldest_kept].id == retention.replacement))
        return oldest_kept;
    return replacement < oldest_kept ? replacement : 0;
}

/* Chooses the highest floor that keeps everything that the retained full backups need. */
static enum archive_result choose_floor(const struct catalog *c, uint32_t expired,
                                        struct index_prune *prune, struct object_error *error)
{
    const struct catalog_full *kept = &c->summary.fulls[expired];
    *prune = (struct index_prune){.full = kept->id, .floor = {kept->id, kept->ticket_min}};
    return index_find_log_start(&c->archive, c->summary.floor.index,
                                summary_base_ts_min(&c->summary, expired), &prune->floor,
                                &prune->log_ts, error);
}

static enum archive_result raise_floor(struct catalog *c, struct retention retention,
                                       int64_t now_ms, struct object_error *error)
{
    if (catalog_status(c).restorable_ms == 0) return ARCHIVE_OK;
    uint32_t expired = catalog_expired_fulls(c, retention);
    struct index x = {.now_ms = now_ms};
    enum archive_result result = choose_floor(c, expired, &x.prune, error);
    if (result != ARCHIVE_OK) return result;
    struct archive_floor old = c->summary.floor;
    if (!expired && x.prune.floor.index <= old.index && x.prune.floor.ticket <= old.ticket)
        return ARCHIVE_OK;
    return append_index(c, &x, c->owner ? WRITER_COORDINATOR : WRITER_PRUNER, error);
}

enum archive_result catalog_prune(struct catalog *c, struct retention retention, int64_t now_ms,
                                  struct object_error *error)
{
    enum archive_result result = check_keys(&c->summary, error);
    if (result == ARCHIVE_OK) result = dispute_check(&c->archive, error);
    if (result != ARCHIVE_OK) return result;
    result = raise_floor(c, retention, now_ms, error);
    for (int attempt = 1; result == ARCHIVE_REFUSED && attempt < ATTEMPTS_MAX; attempt++) {
        /* The coordinator has appended something that needs a lower floor. */
        result = reload(c, error);
        if (result != ARCHIVE_OK) return result;
        result = raise_floor(c, retention, now_ms, error);
    }
    bool recorded =
        c->floor.index == c->summary.floor.index && c->floor.ticket == c->summary.floor.ticket;
    return result == ARCHIVE_OK && !recorded ? write_checkpoint(c, error) : result;
}

struct archive_floor catalog_floor(const struct catalog *c)
{
    struct archive_floor floor = c->floor;
    return floor;
}

struct sweep {
    const struct archive *archive;
    uint64_t below, objects_left;
    struct sweep_totals *totals;
    struct object_error error;
    enum archive_result result; /* ARCHIVE_END while the sweep goes on */
};

static bool sweep_object(void *ctx, uint64_t number, const struct object_entry *entry)
{
    struct sweep *s = ctx;
    if (number >= s->below) return false;
    if (s->objects_left == 0 || s->totals->is_cancelled) {
        s->result = ARCHIVE_OK;
    } else if (object_store_delete(s->archive->store, entry->name, &s->error) != OBJECT_DONE) {
        s->result = ARCHIVE_FAILED;
    } else {
        s->objects_left--;
        s->totals->objects++;
        s->totals->bytes += entry->size;
    }
    return s->result == ARCHIVE_END;
}

enum archive_result archive_sweep(const struct archive *archive, struct archive_floor floor,
                                  uint64_t objects_max, struct sweep_totals *totals,
                                  struct object_error *error)
{
    static const char *const folders[] = {FOLDER_CHECKPOINT, FOLDER_DATA, FOLDER_INDEX};
    struct sweep s = {
        .archive = archive, .objects_left = objects_max, .totals = totals, .result = ARCHIVE_END};
    for (size_t i = 0; i < COUNT_OF(folders) && s.result == ARCHIVE_END; i++) {
        s.below = strcmp(folders[i], FOLDER_DATA) == 0 ? floor.ticket : floor.index;
        if (archive_list(archive, folders[i], 0, sweep_object, &s, error) != ARCHIVE_OK)
            return ARCHIVE_FAILED;
    }
    if (s.result == ARCHIVE_FAILED) *error = s.error;
    return s.result;
}
