#include "features/backup/archive/scrub.h"

#include "features/backup/archive/data_object.h"
#include "features/backup/archive/index.h"

enum archive_result scrub_find_start(const struct archive *a, uint64_t first_index,
                                     const struct catalog_full *full, uint64_t *start,
                                     struct object_error *error)
{
    struct archive_floor floor = {full->id, full->id};
    uint64_t log_ts;
    enum archive_result result =
        index_find_log_start(a, first_index, full->base_ts_min, &floor, &log_ts, error);
    if (result == ARCHIVE_OK) *start = floor.index;
    return result;
}

static bool note_size(void *ctx, const struct object_entry *entry)
{
    *(uint64_t *)ctx = entry->size;
    return false;
}

static enum archive_result look_up(const struct archive *a, const struct data_object *o,
                                   struct object_error *error)
{
    char name[OBJECT_NAME_MAX];
    uint64_t size = 0;
    data_object_name(a->cluster, o, name);
    struct object_listing listing = {
        .prefix = name, .each = note_size, .ctx = &size, .is_one = true};
    if (object_store_list(a->store, &listing, error) != OBJECT_DONE) return ARCHIVE_FAILED;
    if (size == o->size) return ARCHIVE_OK;
    return archive_damaged(error, name, size ? "was altered: its size is wrong" : "is missing");
}

static enum archive_result check_object(const struct archive *a, struct scrub *s,
                                        const struct data_object *o, struct object_error *error)
{
    if (!o->size) return ARCHIVE_OK;
    bool downloads = o->size <= s->download_bytes_max;
    s->cost_bytes += u64_max(SCRUB_REQUEST_BYTES, downloads ? o->size : 0);
    if (!downloads) return look_up(a, o, error);
    struct data_reader *reader;
    enum archive_result result = data_reader_open(a, o, &reader, error);
    data_reader_free(reader);
    return result == ARCHIVE_NO_KEY && s->allows_unknown_keys ? ARCHIVE_OK : result;
}

enum archive_result scrub_step(const struct archive *a, struct scrub *s, uint64_t budget_bytes,
                               struct object_error *error)
{
    for (s->cost_bytes = 0; s->index <= s->last_index; s->index++, s->object = 0) {
        if (s->cost_bytes >= budget_bytes) return ARCHIVE_OK;
        struct index x;
        s->cost_bytes += SCRUB_REQUEST_BYTES;
        enum archive_result result = index_read_trusted(a, s->signed_since, s->index, &x, error);
        if (result != ARCHIVE_OK) return result == ARCHIVE_END ? ARCHIVE_DAMAGED : result;
        result = index_check_order(a, &x, s->previous, error);
        while (result == ARCHIVE_OK && s->object < x.object_count &&
               (result = check_object(a, s, &x.objects[s->object], error)) == ARCHIVE_OK) {
            s->object++;
            if (s->cost_bytes >= budget_bytes) break;
        }
        bool is_done = result == ARCHIVE_OK && s->object >= x.object_count;
        index_deinit(&x);
        if (!is_done) return result;
        memcpy(s->previous, x.sha256, sizeof s->previous);
    }
    return ARCHIVE_END;
}
