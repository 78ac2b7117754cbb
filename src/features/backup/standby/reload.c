#include "features/backup/standby/reload.h"

#include "features/backup/archive/catalog.h"
#include "features/backup/archive/plan.h"
#include "features/backup/archive/replay.h"
#include "shard/key_layout.h"

#include <inttypes.h>

#define DISK_FACTOR 3 /* of the downloaded bytes, for the scratch engine and its compactions */

static void close_engine(struct standby_reload *r)
{
    if (r->engine) r->config->close_scratch(r->config->ctx, r->engine);
    r->engine = NULL;
    buf_deinit(&r->cursor);
    buf_deinit(&r->batch.effects);
}

static bool may_continue(void *ctx, uint64_t done_bytes, uint64_t total_bytes)
{
    struct standby_reload *r = ctx;
    (void)done_bytes;
    if (total_bytes <= r->disk_free_bytes / DISK_FACTOR) return !r->cancelled;
    (void)object_fail(&r->error, "the leader of group 0 needs %" PRIu64 " MiB of free disk space",
                      total_bytes * DISK_FACTOR >> 20);
    return false;
}

static bool is_newer(const struct catalog *c, uint64_t id, int64_t after_ms)
{
    uint32_t count;
    const struct catalog_full *full = catalog_fulls(c, &count);
    for (uint32_t i = 0; i < count; i++)
        if (full[i].id == id) return full[i].began_ms > after_ms;
    return false;
}

static bool read_state(struct standby_reload *r)
{
    SCOPED_BUF key = {0}, value = {0};
    standby_row_key(&key, STANDBY_ROW_STATE);
    return engine_get(r->engine, buf_bytes(&key), true, &value) == ENGINE_FOUND &&
           standby_state_decode(buf_bytes(&value), &r->restored);
}

/* A large row gets a batch of its own, because it may need nearly a whole log entry. */
static bool add_rows(struct standby_reload *r, struct standby_builder *b)
{
    SCOPED_BUF end = {0};
    struct engine_iter *it = NULL;
    struct bytes key, value;
    keys_slot(&end, SLOT_COUNT);
    if (!r->cursor.size) keys_slot(&r->cursor, 0);
    enum engine_result found =
        engine_scan_new(r->engine, NULL, buf_bytes(&r->cursor), buf_bytes(&end), &it);
    while (found == ENGINE_FOUND &&
           (found = engine_iter_next(r->engine, it, &key, &value)) == ENGINE_FOUND) {
        size_t bytes = standby_builder_bytes(b);
        if (bytes && bytes + value.size > r->batch_bytes) {
            buf_clear(&r->cursor);
            buf_append_bytes(&r->cursor, key);
            break;
        }
        standby_builder_add_row(b, key, value);
    }
    if (it) engine_iter_free(r->engine, it);
    r->at_end = found == ENGINE_ABSENT;
    return r->at_end || found == ENGINE_FOUND;
}

static void read_batch(struct standby_reload *r)
{
    struct standby_builder *b = standby_builder_new(r->limits, &r->restored);
    if (!add_rows(r, b))
        (void)object_fail(&r->error, "cannot read the restored rows back; check the disk");
    else if (!standby_builder_end(b, r->restored.point_ms, &r->batch))
        (void)object_fail(&r->error, "%s", standby_builder_error(b));
    standby_builder_free(b);
    if (r->error.text[0]) close_engine(r);
}

/* The standby must not give up its data for rows that it cannot store. */
static bool check_rows(struct standby_reload *r)
{
    for (r->at_end = false; r->engine && !r->at_end && !r->cancelled; buf_deinit(&r->batch.effects))
        read_batch(r);
    return r->engine != NULL;
}

static void restore(struct standby_reload *r, const struct catalog *c)
{
    struct replay_result result = {0};
    struct replay_options o = {.catalog = c,
                               .to_ms = catalog_status(c).restorable_ms,
                               .checks_values = true,
                               .standby_source = "reload",
                               .batch_bytes = r->memory_bytes,
                               .progress = may_continue,
                               .ctx = r};
    o.full = o.to_ms ? plan_choose_full(c, o.to_ms, 0) : 0;
    if (o.full == r->failed_full || !is_newer(c, o.full, r->after_ms)) return;
    o.engine = r->engine = r->config->open_scratch(r->config->ctx, &r->error);
    if (r->engine && replay_run(&o, &result) && read_state(r) && check_rows(r)) {
        r->now_ms = result.now_ms;
        r->restored.objid_max = result.objid_max;
        return;
    }
    if (!r->error.text[0])
        (void)object_fail(&r->error, "%s", *result.error ? result.error : "cannot read the disk");
    r->failed_full = o.full;
    close_engine(r);
}

void standby_reload_run(struct standby_reload *r)
{
    struct catalog *c;
    r->error.text[0] = 0;
    if (r->task == RELOAD_CLOSE) return close_engine(r);
    if (r->task == RELOAD_READ) return read_batch(r);
    /* The applier's own error already tells if the archive is unreadable. */
    if (catalog_load(&r->archive, &c, &(struct object_error){0}) == ARCHIVE_OK) restore(r, c);
    catalog_free(c);
}
