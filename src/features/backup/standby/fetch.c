#include "features/backup/standby/fetch.h"

#include "shard/entry.h"

/* Ends a batch that stays small, so that the restore point also advances over an idle log. */
#define FILLS_MAX 64

void standby_fetch_deinit(struct standby_fetch *f)
{
    log_reader_free(f->reader);
    standby_builder_free(f->builder);
    standby_builder_free(f->start.builder);
    buf_deinit(&f->batch.effects);
}

static void restart(struct standby_fetch *f)
{
    struct fetch_start *s = &f->start;
    log_reader_free(f->reader);
    standby_builder_free(f->builder);
    f->reader = s->builder ? log_reader_new(&s->archive, s->position, s->reader_bytes) : NULL;
    f->builder = s->builder;
    f->position = s->position;
    s->builder = NULL;
    f->restarts = false;
}

static void reject(struct standby_fetch *f)
{
    (void)object_fail(&f->error, "%s", standby_builder_error(f->builder));
    f->result = ARCHIVE_REFUSED;
}

static bool is_full(const struct standby_fetch *f, int64_t added_ms)
{
    bool is_large = standby_builder_bytes(f->builder) >= f->start.batch_bytes;
    if (!standby_builder_may_end(f->builder) || (!is_large && f->start.until_ms == INT64_MAX))
        return false;
    int64_t point_ms = log_reader_position(f->reader).point_ms;
    return point_ms >= added_ms && (is_large || point_ms >= f->start.until_ms);
}

/* Adds entries until the batch is full or the reader stops. Returns false if one is rejected. */
static bool add_entries(struct standby_fetch *f)
{
    struct log_entry entry;
    int64_t added_ms = f->position.point_ms + 1;
    for (int fills = 0; !is_full(f, added_ms);) {
        if (log_reader_take(f->reader, &entry)) {
            added_ms = commit_ts_ms(entry.ts);
            if (!standby_builder_add(f->builder, &entry)) return f->rejected_ms = added_ms, false;
        } else if ((fills && log_reader_is_drained(f->reader)) || fills++ == FILLS_MAX ||
                   (f->result = log_reader_fill(f->reader, &f->error)) != ARCHIVE_OK) {
            f->is_drained = f->result == ARCHIVE_END || log_reader_is_drained(f->reader);
            break;
        }
    }
    return true;
}

void standby_fetch_run(struct standby_fetch *f)
{
    if (f->restarts) restart(f);
    f->result = ARCHIVE_OK;
    f->rejected_ms = 0;
    f->fetched_bytes = 0;
    f->is_drained = false;
    if (!f->reader) return;
    bool added = add_entries(f);
    f->fetched_bytes = log_reader_take_fetched(f->reader);
    if (!added) return reject(f);
    struct log_position at = log_reader_position(f->reader);
    if (at.point_ms <= f->position.point_ms || !standby_builder_may_end(f->builder)) return;
    f->position = at;
    f->start.until_ms = INT64_MAX;
    f->has_batch = standby_builder_end(f->builder, at.point_ms, &f->batch);
    if (f->has_batch) return;
    buf_deinit(&f->batch.effects);
    reject(f);
}
