/* Segment management of the WAL: preallocating spare segments, recycling the oldest segment, and
 * copying its few remaining entries to the tail. A segment file passes through these states:
 *
 * 1. Spare: created by a background job, or recycled.
 * 2. Live: first as the tail that receives appends, then full.
 * 3. Obsolete: no record in it is needed, and the records that replaced them are synced.
 * 4. Retired: waiting until a durable block records the retirement and no read is in flight (L4).
 *    It then becomes a spare again, after its plaintext was erased if encryption is on (L7).
 *    A segment that lagging replicas still need is retained instead (wal_retained.h).
 *
 * An erasure replaces the stale spares by new files (L8). They stay usable until then, so an
 * erasure never makes a write wait. */
#include <errno.h>
#include <stdio.h>

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "store/wal_internal.h"

#define ERASE_BYTES (1u << 20) /* per write */

/* ---- spares ---- */

struct wal_spare *wal_add_spare(struct wal *l, struct io_file *file, const char *name)
{
    ARRAY_RESERVE(l->spare, l->spare_capacity, l->spare_count + 1);
    struct wal_spare *s = &l->spare[l->spare_count++];
    *s = (struct wal_spare){.file = file, .bytes = io_file_size(l->io, file)};
    snprintf(s->name, sizeof s->name, "%s", name);
    return s;
}

/* Returns the newest spare of this size that is stale or not, or NULL. */
static struct wal_spare *spare_find_by_state(const struct wal *l, uint64_t bytes, bool is_stale)
{
    for (uint32_t i = l->spare_count; i-- > 0;)
        if (l->spare[i].bytes == bytes && l->spare[i].is_stale == is_stale) return &l->spare[i];
    return NULL;
}

static struct wal_spare *spare_find(const struct wal *l, uint64_t bytes)
{
    struct wal_spare *clean = spare_find_by_state(l, bytes, false);
    return clean ? clean : spare_find_by_state(l, bytes, true);
}

static void make_stale(struct wal *l, const struct wal_segment *s)
{
    if (l->stale_below <= s->sequence) l->stale_below = s->sequence + 1;
}

static bool tail_is_stale(const struct wal *l)
{
    return l->segment[l->segment_count - 1]->sequence < l->stale_below;
}

bool wal_take_spare(struct wal *l, struct wal_segment *s)
{
    ASSERT(!s->file);
    struct wal_spare *spare = spare_find(l, s->bytes);
    if (!spare) return false;
    if (spare->is_stale) make_stale(l, s);
    s->file = spare->file;
    memcpy(s->name, spare->name, sizeof s->name);
    *spare = l->spare[--l->spare_count];
    return true;
}

/* Parts that are zero already are not written, which saves the work for a file that was never
 * used. */
int wal_erase_file(struct io *io, struct io_file *file, uint64_t bytes)
{
    uint8_t *raw = mem_alloc(ERASE_BYTES + IO_BLOCK), *data = wal_align_buffer(raw);
    int error = 0;
    for (uint64_t at = 0; at < bytes && !error; at += ERASE_BYTES) {
        size_t size = bytes - at < ERASE_BYTES ? (size_t)(bytes - at) : ERASE_BYTES;
        bool readable = io_file_read_blocking(io, file, data, size, at) == (int64_t)size;
        if (readable && !data[0] && memcmp(data, data + 1, size - 1) == 0) continue;
        memset(data, 0, size);
        error = io_file_write_blocking(io, file, data, size, at);
    }
    mem_free(raw);
    return error;
}

static void job_run(void *ctx) /* Runs on a pool thread and may access only the job. */
{
    struct wal_job *j = ctx;
    if (j->erases) {
        j->error = wal_erase_file(j->io, j->file, io_file_size(j->io, j->file));
        return;
    }
    if (!j->create_bytes) {
        j->error = io_file_remove(j->io, j->name);
        return;
    }
    j->error = io_file_open(j->io, j->name, j->create_bytes, &j->file);
    if (j->error || io_file_size(j->io, j->file) == j->create_bytes) return;
    io_file_close(j->io, j->file); /* An earlier attempt left an incomplete file. */
    io_file_remove(j->io, j->name);
    j->error = -EAGAIN;
}

static void job_done(void *ctx)
{
    struct wal_job *j = ctx;
    struct wal *l = j->wal;
    bool created = j->create_bytes && !j->error;
    j->busy = false;
    if (l->freed) {
        if (created) io_file_close(l->io, j->file);
    } else if (j->erases) {
        j->erases->needs_erasing = j->error != 0;
        j->erases = NULL;
        if (j->error) l->erase_retry_at = io_now(l->io) + WAL_RETRY_NS;
    } else if (created) {
        wal_add_spare(l, j->file, j->name);
        l->next_name++;
        l->create_failed = l->lacks_space = false;
    } else if (j->create_bytes) {
        l->create_failed = true;
        l->lacks_space = j->error == -ENOSPC || j->error == -EDQUOT;
        l->retry_at = io_now(l->io) + WAL_RETRY_NS;
    } else if (j->error && j->error != -ENOENT) {
        /* The file cannot be a spare again, because it may have lost its name all the same. */
        buf_append(&l->undeleted, j->name, sizeof j->name);
        l->erase_retry_at = io_now(l->io) + WAL_RETRY_NS;
    }
    wal_callback_end(l);
}

static void job_start(struct wal *l, uint64_t create_bytes)
{
    struct wal_job *j = &l->job;
    ASSERT(!j->busy);
    j->io = l->io;
    j->wal = l;
    j->create_bytes = create_bytes;
    j->busy = true;
    j->work = (struct io_work){.run = job_run, .done = job_done, .ctx = j};
    l->pending++;
    io_work(l->io, &j->work);
}

static bool tail_needs_file(const struct wal *l)
{
    return !l->segment[l->segment_count - 1]->file;
}

static uint64_t tail_free_bytes(const struct wal *l)
{
    const struct wal_segment *tail = l->segment[l->segment_count - 1];
    return tail->file ? tail->bytes - tail->end : 0;
}

static uint64_t margin(const struct wal *l)
{
    return l->options.segment_bytes / 2;
}

/* Returns this WAL's share of the disk's free space, or a negative errno. */
static int64_t own_free_bytes(const struct wal *l)
{
    int64_t bytes = io_disk_free_bytes(l->io);
    bool is_shared = l->options.disk_sharers;
    return bytes > 0 && is_shared ? bytes / l->options.disk_sharers : bytes;
}

/* Returns the free disk space, in bytes, that is required to create a segment (L6). If the tail is
 * waiting for a file, no margin is required. Pending flushes then have priority only while the
 * oldest segment has live entries, because a flush can free that segment. A segment that holds only
 * promises is freed by appends. */
static uint64_t space_needed_for_segment(const struct wal *l, uint64_t segment)
{
    if (tail_needs_file(l)) return segment + (l->segment[0]->live ? l->reserve : 0);
    return segment + l->reserve + margin(l);
}

static uint32_t spares_kept(const struct wal *l)
{
    return l->options.spare_segments + !l->space_low;
}

/* Returns the size of the next file that the WAL will need. It exceeds the configured size if an
 * oversized record is waiting. */
static uint64_t next_file_bytes(const struct wal *l)
{
    uint64_t bytes = l->options.segment_bytes;
    for (uint32_t i = l->segment_count; i-- > 0 && !l->segment[i]->file;)
        bytes = l->segment[i]->bytes;
    return bytes;
}

static void spare_delete(struct wal *l, struct wal_spare *spare)
{
    io_file_close(l->io, spare->file);
    memcpy(l->job.name, spare->name, sizeof l->job.name);
    *spare = l->spare[--l->spare_count];
    job_start(l, 0);
}

static void retry_deletion(struct wal *l)
{
    if (!l->undeleted.size || l->job.busy || l->erase_retry_at) return;
    memcpy(l->job.name, l->undeleted.data, sizeof l->job.name);
    buf_drop_front(&l->undeleted, sizeof l->job.name);
    job_start(l, 0);
}

static void spare_create(struct wal *l, uint64_t bytes, uint64_t now)
{
    if (l->create_failed && now < l->retry_at) return;
    if (own_free_bytes(l) < (int64_t)space_needed_for_segment(l, bytes)) {
        l->create_failed = l->lacks_space = true;
        l->retry_at = now + WAL_RETRY_NS;
        return;
    }
    snprintf(l->job.name, sizeof l->job.name, WAL_FILE_PREFIX "%06llu",
             (unsigned long long)l->next_name);
    job_start(l, bytes);
}

/* Returns a spare that no segment can use, or NULL. Such a file held an oversized record, or was
 * created before the configured size changed. */
static struct wal_spare *spare_find_unusable(const struct wal *l, uint64_t next_bytes)
{
    for (uint32_t i = 0; i < l->spare_count; i++) {
        uint64_t bytes = l->spare[i].bytes;
        if (bytes != l->options.segment_bytes && bytes != next_bytes) return &l->spare[i];
    }
    return NULL;
}

/* Returns true if it has started a job. */
static bool replace_stale_spare(struct wal *l, uint64_t now)
{
    uint64_t bytes = l->options.segment_bytes;
    struct wal_spare *stale = spare_find_by_state(l, bytes, true);
    if ((!stale && !tail_is_stale(l)) || tail_needs_file(l)) return false;
    bool has_clean = spare_find_by_state(l, bytes, false);
    if (!has_clean && l->space_state == WAL_SPACE_OK)
        spare_create(l, bytes, now);
    else if (has_clean && stale && l->spare_count > l->options.spare_segments)
        spare_delete(l, stale);
    return l->job.busy;
}

static void adjust_spares(struct wal *l, uint64_t now)
{
    if (l->job.busy || replace_stale_spare(l, now)) return;
    uint64_t bytes = next_file_bytes(l);
    struct wal_spare *unusable = spare_find_unusable(l, bytes);
    if (unusable) {
        spare_delete(l, unusable);
    } else if (bytes != l->options.segment_bytes) {
        if (!spare_find(l, bytes)) spare_create(l, bytes, now);
    } else if (l->spare_count > spares_kept(l) + tail_needs_file(l)) {
        spare_delete(l, &l->spare[l->spare_count - 1]);
    } else {
        /* The next iteration checks how many spares remain. */
        bool will_be_taken = tail_needs_file(l) && l->spare_count;
        if (!will_be_taken && l->spare_count < l->options.spare_segments + tail_needs_file(l))
            spare_create(l, bytes, now);
        else if (!will_be_taken)
            l->create_failed = l->lacks_space = false; /* a recycled segment has ended the need */
    }
}

static uint64_t segments_bytes(const struct wal *l)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < l->segment_count; i++) bytes += l->segment[i]->bytes;
    return bytes;
}

/* The WAL leaves a quarter of the space that it could take to the engine, whose size varies between
 * two checks. It also leaves room for the spares, and for the tail to grow during a flush. */
static uint64_t room_for_segments(const struct wal *l, uint64_t unreserved_bytes)
{
    uint64_t segment = l->options.segment_bytes, extra = (l->options.spare_segments + 2) * segment;
    uint64_t required = l->retained.bytes - l->retained.optional_bytes;
    uint64_t own = segments_bytes(l) + l->spare_count * segment + required;
    uint64_t usable = (unreserved_bytes + own) / 4 * 3;
    return usable > extra + 2 * segment ? usable - extra : 2 * segment;
}

uint64_t wal_room_bytes(const struct wal *l)
{
    return l->room_bytes ? l->room_bytes : UINT64_MAX;
}

void wal_set_reserve(struct wal *l, uint64_t flush_bytes, uint64_t compaction_bytes)
{
    int64_t free_bytes = own_free_bytes(l);
    /* The free space is unknown; a full disk will show up as a failed write. */
    if (free_bytes < 0) return;
    /* Optional segments are deleted as soon as their space is needed, so they reject no write. */
    free_bytes += (int64_t)l->retained.optional_bytes;
    uint64_t enough = flush_bytes + compaction_bytes + margin(l);
    if (l->space_low) enough += margin(l) / 2;
    l->reserve = flush_bytes;
    l->space_low = (uint64_t)free_bytes < enough;
    /* A sudden shortage may be brief, and puts pressure on the WAL by itself. */
    if (!l->space_low) l->room_bytes = room_for_segments(l, (uint64_t)free_bytes - enough);
    l->space_critical = (uint64_t)free_bytes < flush_bytes + margin(l) / 2;
}

static bool has_no_next_segment(const struct wal *l)
{
    return l->create_failed && !spare_find(l, next_file_bytes(l));
}

/* Returns the unused bytes of the segment files, less the records that wait for a file. */
static uint64_t preallocated_bytes(const struct wal *l)
{
    uint64_t bytes = tail_free_bytes(l), queued = l->open_block ? l->open_block->size : 0;
    for (uint32_t i = 0; i < l->spare_count; i++) bytes += l->spare[i].bytes;
    for (uint32_t i = l->segment_count; i-- > 0 && !l->segment[i]->file;)
        queued += l->segment[i]->end;
    return bytes > queued ? bytes - queued : 0;
}

static enum wal_space_state current_space_state(const struct wal *l)
{
    bool can_make_room = l->lacks_space && l->retained.optional_bytes && !l->retained.retry_at;
    if (has_no_next_segment(l) && !can_make_room) {
        uint64_t left = tail_free_bytes(l), segment = l->options.segment_bytes;
        if (left < segment / 8 || !wal_can_store(l, 1, WAL_USE_DATA)) return WAL_SPACE_NONE;
        if (left < segment / 4) return WAL_SPACE_LAST;
        return left < segment / 2 ? WAL_SPACE_SCARCE : WAL_SPACE_RESERVE;
    }
    if (l->space_critical) return WAL_SPACE_RESERVE;
    return l->space_low ? WAL_SPACE_LOW : WAL_SPACE_OK;
}

bool wal_can_store(const struct wal *l, uint64_t bytes, enum wal_use use)
{
    static const uint64_t kept_64ths[] = {
        [WAL_USE_CATCH_UP] = 48, [WAL_USE_DATA] = 4, [WAL_USE_ELECTION] = 1};
    uint64_t kept = l->options.segment_bytes / 64 * kept_64ths[use];
    return preallocated_bytes(l) >= bytes + kept + IO_BLOCK;
}

enum wal_space_state wal_space_state(const struct wal *l)
{
    return l->space_state;
}

/* ---- recycling ---- */

static void rewrite_promises(struct wal *l, const struct wal_segment *s)
{
    size_t at = 0;
    uint64_t id;
    void *value;
    while (map_next(&l->groups, &at, &id, &value)) {
        struct wal_group *g = value;
        if (g->promise_sequence != s->sequence) continue;
        wal_put(l, &(struct wal_record){.type = WAL_PROMISE,
                                        .group = g->id,
                                        .replica = g->replica,
                                        .promised = g->promised,
                                        .chosen = g->chosen});
        ASSERT(g->promise_sequence > s->sequence);
    }
    ASSERT(s->promises == 0);
}

static void retire_oldest(struct wal *l)
{
    struct wal_segment *s = l->segment[0];
    ASSERT(s->live == 0 && s->promises == 0 && l->segment_count > 1);
    memmove(l->segment, l->segment + 1, (l->segment_count - 1) * sizeof(struct wal_segment *));
    l->segment_count--;
    list_push(&l->retired, &s->link);
    l->stats.recycled++;
}

/* Retires the oldest segments while they are obsolete. The following segment must already be on
 * disk, because the block chain will start there. The segment that receives appends is never
 * retired. */
static void retire_obsolete_segments(struct wal *l)
{
    while (l->segment_count > 1 && l->segment[1]->written) {
        struct wal_segment *s = l->segment[0];
        if (s->live || retained_is_indexing(l)) return;
        if (s->promises) rewrite_promises(l, s);
        if (l->synced < s->superseded_lsn) return;
        retire_oldest(l);
    }
}

static void start_erasing(struct wal *l, struct wal_segment *s)
{
    if (l->job.busy || l->erase_retry_at) return;
    l->job.erases = s;
    l->job.file = s->file;
    job_start(l, 0);
}

static void recycle_retired_segments(struct wal *l, uint64_t now)
{
    if (now >= l->erase_retry_at) l->erase_retry_at = 0;
    LIST_FOR_EACH_SAFE (struct wal_segment, s, &l->retired, link) {
        if (s->sequence >= l->oldest_durable || s->pins) continue;
        if (retained_take(l, s)) {
            list_remove(&s->link);
            wal_segment_free(s);
            continue;
        }
        if (s->needs_erasing) {
            start_erasing(l, s);
            continue;
        }
        list_remove(&s->link);
        wal_add_spare(l, s->file, s->name)->is_stale = s->sequence < l->stale_below;
        wal_segment_free(s);
    }
}

/* ---- space pressure ---- */

static bool group_is_cold(const struct wal *l, const struct wal_group *g)
{
    uint64_t live = 0, bytes = 0, limit = l->options.segment_bytes / 64;
    if (limit > WAL_COLD_BYTES) limit = WAL_COLD_BYTES;
    for (uint32_t i = 0; i < g->run_count; i++) {
        live += g->run[i].live;
        bytes += g->run[i].bytes;
    }
    return live <= WAL_COLD_ENTRIES && bytes <= limit;
}

static bool has_entries_in_oldest(const struct wal *l, const struct wal_group *g)
{
    return g && g->run_count && g->run[0].sequence == l->segment[0]->sequence;
}

/* Returns true if the entries of the oldest segment should be copied to the tail, because flushes
 * may be impossible. A small entry that was written alone takes a whole block, and its copy does
 * not. The WAL can therefore keep recycling its preallocated segments, until half of one is filled
 * with needed entries. */
static bool should_compact_oldest(const struct wal *l)
{
    if (!has_no_next_segment(l)) return false;
    uint64_t id, bytes = 0;
    void *value;
    for (size_t at = 0; map_next(&l->groups, &at, &id, &value);) {
        const struct wal_group *g = value;
        if (has_entries_in_oldest(l, g)) bytes += g->run[0].bytes + IO_BLOCK;
    }
    return bytes <= l->options.segment_bytes / 2 && wal_can_store(l, bytes, WAL_USE_DATA);
}

/* Appends a copy of each entry that is still the latest record of its position and is still in the
 * oldest segment. */
static void rewrite_done(void *ctx, struct wal_read *r, const struct wal_record *records,
                         uint32_t count)
{
    struct wal *l = ctx;
    uint32_t moved = 0;
    l->rewriting = false;
    for (uint32_t i = 0; i < count; i++) {
        const struct wal_group *g = index_group(l, r->group);
        const struct wal_location *p = g ? index_find(g, records[i].entry.position) : NULL;
        if (!p || wal_location_sequence(l, p) != l->segment[0]->sequence) continue;
        /* The record that holds the group's chosen position may be recycled with this segment, so
         * repeat the position here. Otherwise this replica could restart with a lower position than
         * it has reported to its peers, which discard entries based on that report. */
        struct wal_record copy = records[i];
        if (g->chosen > copy.chosen) copy.chosen = g->chosen;
        wal_put(l, &copy);
        if (l->segment[0]->sequence < l->stale_below)
            make_stale(l, l->segment[l->segment_count - 1]);
        moved++;
    }
    if (!moved && has_entries_in_oldest(l, index_group(l, r->group))) l->rewrite_failed = true;
}

static void start_rewrite(struct wal *l, const struct wal_group *g)
{
    l->rewriting = true;
    l->rewrite_sequence = l->segment[0]->sequence;
    l->rewrite = (struct wal_read){.group = g->id,
                                   .position = index_first_in(g, l->rewrite_sequence),
                                   .last = UINT64_MAX,
                                   .bytes_max = 2 * WAL_COLD_BYTES,
                                   .done = rewrite_done,
                                   .ctx = l};
    wal_read(l, &l->rewrite);
}

static bool is_short_of_room(const struct wal *l)
{
    return segments_bytes(l) > wal_room_bytes(l) || l->space_state != WAL_SPACE_OK ||
           l->segment[0]->needs_erasing;
}

static bool over_limit(const struct wal *l)
{
    uint64_t index_max = l->options.index_bytes_max;
    return segments_bytes(l) > l->options.quota_bytes || is_short_of_room(l) ||
           (index_max && l->page_count * sizeof(struct index_page) > index_max);
}

static bool recovery_needs_oldest(const struct wal *l, const struct wal_group *g)
{
    return has_entries_in_oldest(l, g) && g->run[0].last >= g->replayed;
}

/* Raises the floor past the group's optional entries in the oldest segment. */
static bool release_optional(struct wal *l, struct wal_group *g)
{
    if (!has_entries_in_oldest(l, g) || g->run[0].last >= g->required) return false;
    index_set_floor(l, g, g->run[0].last + 1);
    return true;
}

static void release_oldest(struct wal *l)
{
    bool released = false;
    uint64_t id;
    void *g;
    for (size_t at = 0; map_next(&l->groups, &at, &id, &g);) released |= release_optional(l, g);
    l->stats.released += released;
}

static bool should_copy(const struct wal *l, const struct wal_group *g)
{
    bool requested = g->copy_sequence == l->segment[0]->sequence && recovery_needs_oldest(l, g);
    if (requested && l->space_state == WAL_SPACE_OK) return true;
    /* A copy would make the tail stale too, and the erasure might never end. */
    if (l->segment[0]->sequence < l->stale_below && l->space_state == WAL_SPACE_OK) return false;
    return l->space_state != WAL_SPACE_NONE && group_is_cold(l, g);
}

/* Sets the group that must be flushed to free the oldest segment. Returns a group whose entries
 * should be copied instead, or NULL. */
static const struct wal_group *classify_groups(struct wal *l)
{
    const struct wal_group *cold = NULL;
    bool compacts = should_compact_oldest(l);
    uint64_t id;
    void *value;
    l->under_pressure = l->cold_left = false;
    for (size_t at = 0; map_next(&l->groups, &at, &id, &value);) {
        const struct wal_group *g = value;
        if (!has_entries_in_oldest(l, g)) continue;
        bool is_cold = should_copy(l, g);
        if (!l->rewrite_failed && (is_cold || compacts)) {
            if (cold) l->cold_left = true;
            cold = g;
        }
        /* A flush may still succeed, and frees more than a compaction. */
        if ((l->rewrite_failed || !is_cold) && !l->under_pressure && recovery_needs_oldest(l, g)) {
            l->under_pressure = true;
            l->pressure_group = g->id;
        }
    }
    return cold;
}

static void relieve_pressure(struct wal *l)
{
    if (!over_limit(l) || l->segment_count < 2 || !l->segment[1]->written || !l->segment[0]->live) {
        l->under_pressure = false;
        return;
    }
    if (l->rewrite_sequence != l->segment[0]->sequence) l->rewrite_failed = false;
    if (l->rewriting || retained_is_indexing(l) ||
        (l->under_pressure && !l->cold_left && !has_no_next_segment(l) &&
         recovery_needs_oldest(l, index_group(l, l->pressure_group))))
        return;
    bool is_short = is_short_of_room(l);
    if (is_short) release_oldest(l);
    const struct wal_group *cold = classify_groups(l);
    /* Required entries are retained even beyond the room, because they must be kept anyway. */
    bool may_retain = l->space_state == WAL_SPACE_OK && !l->segment[0]->needs_erasing;
    if (cold)
        start_rewrite(l, cold);
    else if (!l->under_pressure && may_retain && l->segment[0]->live)
        retained_begin(l);
}

void wal_copy_oldest(struct wal *l, uint32_t group)
{
    struct wal_group *g = index_group(l, group);
    if (!g) return;
    g->copy_sequence = l->segment[0]->sequence;
    l->cold_left = true;
}

/* Returns the size to which the retained segments must shrink. */
static uint64_t retained_bytes_max(const struct wal *l)
{
    if (!l->retained.bytes || l->space_state != WAL_SPACE_OK || l->lacks_space) return 0;
    uint64_t room = wal_room_bytes(l), live = segments_bytes(l);
    return room > live ? room - live : 0;
}

bool wal_pressure(const struct wal *l, uint32_t *group)
{
    if (l->under_pressure) *group = l->pressure_group;
    return l->under_pressure;
}

/* ---- erasing ---- */

void wal_begin_erasure(struct wal *l)
{
    make_stale(l, l->segment[l->segment_count - 1]);
    for (uint32_t i = 0; i < l->spare_count; i++) l->spare[i].is_stale = true;
}

bool wal_should_leave_tail(const struct wal *l)
{
    return tail_is_stale(l) && !tail_needs_file(l) && l->space_state == WAL_SPACE_OK &&
           spare_find_by_state(l, l->options.segment_bytes, false);
}

bool wal_is_erasing(const struct wal *l)
{
    for (uint32_t i = 0; i < l->spare_count; i++)
        if (l->spare[i].is_stale) return true;
    LIST_FOR_EACH (const struct wal_segment, s, &l->retired, link)
        if (s->sequence < l->stale_below) return true;
    bool is_deleting = (l->job.busy && !l->job.create_bytes) || l->undeleted.size;
    return l->segment[0]->sequence < l->stale_below || is_deleting ||
           retained_oldest(l) < l->stale_below;
}

uint64_t wal_last_stale(const struct wal *l, uint32_t group)
{
    const struct wal_group *g = map_get(&l->groups, group);
    uint64_t last = 0;
    for (uint32_t i = 0; g && i < g->retained_count; i++)
        if (g->retained[i].sequence < l->stale_below)
            last = g->retained[i].first + g->retained[i].count - 1;
    for (uint32_t i = 0; g && i < g->run_count && g->run[i].sequence < l->stale_below; i++)
        if (g->run[i].last > last) last = g->run[i].last;
    return last;
}

void wal_gc(struct wal *l, uint64_t now)
{
    retire_obsolete_segments(l);
    recycle_retired_segments(l, now);
    adjust_spares(l, now);
    retry_deletion(l);
    l->space_state = current_space_state(l);
    retained_gc(l, retained_bytes_max(l), now);
    relieve_pressure(l);
}
