/* A record is the object clock/END, where END is clock_shift_end_ms. Its envelope (index.h) has
 * wall_ms:8, commit_ms:8 and trusted_ms:8. A record that is damaged or not authentic covers all
 * times up to END, and overrides no other. */
#include "features/backup/archive/clock_shift.h"

#include "features/backup/archive/index.h"

#define FOLDER_CLOCK      "clock"
#define PRUNE_RECORDS_MAX 256 /* per call */

int64_t clock_shift_point_ms(const struct clock_shift *s, int64_t ms)
{
    return s->wall_ms && ms >= s->wall_ms ? s->commit_ms + (ms - s->wall_ms) / 2 : 0;
}

/* The indexes around a time. */
struct neighbours {
    int64_t earlier_ms; /* of the newest index that is not after the time, or 0 */
    bool earlier_was_unset, later_was_unset;
};

/* The times of indexes come from the commit clock, so they ascend. An unreadable index can only
 * lower earlier_ms. */
static enum archive_result find_neighbours(const struct catalog *c, int64_t ms,
                                           struct neighbours *out, struct object_error *error)
{
    struct catalog_status status = catalog_status(c);
    *out = (struct neighbours){0};
    for (uint64_t lo = u64_max(status.first_index, 1), end = status.last_index + 1; lo < end;) {
        struct index x;
        uint64_t middle = lo + (end - lo) / 2;
        enum archive_result result = index_read(catalog_archive(c), middle, &x, error);
        index_deinit(&x);
        if (result == ARCHIVE_FAILED) return result;
        if (result == ARCHIVE_OK && x.now_ms <= ms) {
            out->earlier_ms = x.now_ms;
            out->earlier_was_unset = x.clock_was_unset;
            lo = middle + 1;
        } else {
            if (result == ARCHIVE_OK) out->later_was_unset = x.clock_was_unset;
            end = middle;
        }
    }
    return ARCHIVE_OK;
}

/* Sets trusted_ms to the time of the newest index that is not after wall_ms. */
static enum archive_result find_trusted(const struct catalog *c, struct clock_shift *s,
                                        struct object_error *error)
{
    struct neighbours around;
    enum archive_result result = find_neighbours(c, s->wall_ms, &around, error);
    s->trusted_ms = around.earlier_ms;
    return result;
}

enum archive_result clock_shift_record(const struct catalog *c, struct clock_shift shift,
                                       struct object_error *error)
{
    const struct archive *a = catalog_archive(c);
    char name[OBJECT_NAME_MAX];
    SCOPED_BUF record = {0};
    if (find_trusted(c, &shift, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
    uint64_t end_ms = (uint64_t)clock_shift_end_ms(&shift);
    envelope_begin(&record, FOLDER_CLOCK, a->cluster, end_ms);
    buf_u64(&record, (uint64_t)shift.wall_ms);
    buf_u64(&record, (uint64_t)shift.commit_ms);
    buf_u64(&record, (uint64_t)shift.trusted_ms);
    envelope_end(&record);
    struct signature signature = {catalog_status(c).signed_since, a->signing_key};
    enum archive_result result =
        signature.since && signature.key ? envelope_sign(a, signature, &record, error) : ARCHIVE_OK;
    archive_name(a->cluster, FOLDER_CLOCK, end_ms, name);
    if (result == ARCHIVE_OK) {
        /* An existing record of the same period began earlier, so it covers more. */
        enum object_status put =
            object_store_put_if_absent(a->store, name, buf_bytes(&record), error);
        if (put != OBJECT_DONE && put != OBJECT_EXISTS) result = ARCHIVE_FAILED;
    }
    return result;
}

static enum archive_result read_record(const struct archive *a, uint64_t end_ms,
                                       struct clock_shift *s, struct object_error *error)
{
    SCOPED_BUF raw = {0};
    struct reader r = reader_of(BYTES(""));
    struct signature signature;
    enum archive_result result =
        envelope_read(a, FOLDER_CLOCK, end_ms, &raw, &r, &signature, error);
    uint64_t wall_ms = reader_u64(&r), commit_ms = reader_u64(&r), trusted_ms = reader_u64(&r);
    /* A checkpoint has the same letter in its envelope, but is longer. */
    bool valid = result == ARCHIVE_OK && !r.bad && !reader_remaining(&r) && trusted_ms <= wall_ms &&
                 wall_ms < commit_ms && commit_ms < end_ms && 2 * commit_ms - wall_ms == end_ms &&
                 envelope_check_trust(a, FOLDER_CLOCK, signature, false, (int64_t)commit_ms,
                                      error) == ARCHIVE_OK;
    *s = valid ? (struct clock_shift){(int64_t)wall_ms, (int64_t)commit_ms, (int64_t)trusted_ms}
               : (struct clock_shift){0};
    return result == ARCHIVE_FAILED ? result : ARCHIVE_OK;
}

static bool take_first(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)entry;
    *(uint64_t *)ctx = number;
    return false;
}

/* The latest expired reading stays, because it may override a record that has not expired. */
enum archive_result clock_shift_prune(const struct catalog *c, struct object_error *error)
{
    const struct archive *a = catalog_archive(c);
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(c, &count);
    uint64_t oldest_ms = count ? fulls[0].base_ts_min >> 16 : 0, from = 1;
    struct clock_shift s, kept = {0};
    for (int i = 0; i < PRUNE_RECORDS_MAX; i++) {
        char name[OBJECT_NAME_MAX];
        uint64_t end_ms = 0;
        if (archive_list(a, FOLDER_CLOCK, from, take_first, &end_ms, error) != ARCHIVE_OK)
            return ARCHIVE_FAILED;
        if (!end_ms || end_ms >= oldest_ms) break;
        if (read_record(a, end_ms, &s, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
        from = end_ms + 1;
        if (s.wall_ms > kept.wall_ms) {
            end_ms = (uint64_t)clock_shift_end_ms(&kept);
            kept = s;
        }
        if (!end_ms) continue;
        archive_name(a->cluster, FOLDER_CLOCK, end_ms, name);
        if (object_store_delete(a->store, name, error) != OBJECT_DONE) return ARCHIVE_FAILED;
    }
    return ARCHIVE_OK;
}

/* The commit clock stands still while the cluster is down, so a shift may end earlier than its
 * first record predicts. The latest reading before `ms` therefore overrides the earlier ones. */
static enum archive_result find_recorded(const struct archive *a, int64_t ms,
                                         struct clock_shift *out, struct object_error *error)
{
    struct clock_shift s, before = {0};
    bool found = false;
    for (uint64_t from = 0, end_ms;; from = end_ms + 1) {
        end_ms = 0;
        if (archive_list(a, FOLDER_CLOCK, from, take_first, &end_ms, error) != ARCHIVE_OK)
            return ARCHIVE_FAILED;
        if (!end_ms) break;
        if (read_record(a, end_ms, &s, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
        if (s.wall_ms && s.wall_ms <= ms) {
            if (s.wall_ms > before.wall_ms) before = s;
        } else if (s.trusted_ms < ms && ms <= (int64_t)end_ms) {
            if (!found || s.trusted_ms < out->trusted_ms) *out = s;
            found = true;
        }
    }
    if (ms > clock_shift_end_ms(&before)) return found ? ARCHIVE_OK : ARCHIVE_END;
    *out = before;
    return ARCHIVE_OK;
}

enum archive_result clock_shift_find(const struct catalog *c, int64_t ms, int64_t wall_ms,
                                     struct clock_shift *out, struct object_error *error)
{
    enum archive_result result = find_recorded(catalog_archive(c), ms, out, error);
    if (result != ARCHIVE_END) return result;
    struct neighbours around;
    if (find_neighbours(c, ms, &around, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
    *out = (struct clock_shift){.was_unset = around.earlier_was_unset || around.later_was_unset};
    if (out->was_unset) return ARCHIVE_OK;
    *out = (struct clock_shift){wall_ms, catalog_status(c).restorable_ms};
    if (!clock_shift_matters(out)) return ARCHIVE_END;
    if (find_trusted(c, out, error) != ARCHIVE_OK) return ARCHIVE_FAILED;
    out->wall_ms = 0; /* The cluster's clocks have not read this time, so it gives no estimate. */
    return ms > out->trusted_ms ? ARCHIVE_OK : ARCHIVE_END;
}
