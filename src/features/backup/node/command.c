/* The table of the backup feature (backup.h), with its commands and its fields in INFO and in the
 * status. */
#include "features/backup/node/coordinator.h"
#include "node/core/feature.h"
#include "node/frontend/client_bus.h"
#include "node/frontend/server_commands.h"
#include "node/replica/log_hooks.h"
#include "redis/protocol/lost_keys_error.h"

#include <inttypes.h>
#include <jansson.h>

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    const struct backup_status *s = backup_status(n);
    (void)db;
    fields_i64(out, "backup_enabled", s->state != BACKUP_OFF);
    fields_text(out, "backup_state", backup_state_name(n));
    fields_i64(out, "backup_known", backup_is_known(n));
    fields_printf(out, "backup_cluster_id", "%016" PRIx64,
                  s->cluster || s->state == BACKUP_OFF ? s->cluster : n->ring.backup_id);
    fields_u64(out, "backup_coordinator", s->coordinator);
    fields_i64(out, "backup_last_point_ms", s->point_ms);
    fields_i64(out, "backup_last_point_age_seconds", backup_point_age_ms(n) / 1000);
    fields_i64(out, "backup_last_full_ms", s->last_full_ms);
    fields_u64(out, "backup_fulls", s->fulls);
    fields_i64(out, "backup_full_in_progress", s->full_in_progress);
    fields_u64(out, "backup_full_percent", s->full_percent);
    fields_u64(out, "backup_full_bytes", s->full_bytes);
    fields_u64(out, "backup_gaps", s->gaps);
    fields_u64(out, "backup_uploaded_bytes", s->uploaded_bytes);
    fields_u64(out, "backup_errors", s->errors);
    fields_text(out, "backup_last_error", s->error);
    fields_i64(out, "backup_failing", s->state == BACKUP_FAILING);
    fields_i64(out, "backup_fenced", s->fenced);
    fields_i64(out, "backup_damaged", s->damaged);
    fields_u64(out, "backup_check_failures", s->damages);
    fields_i64(out, "backup_last_check_ms", s->checked_ms);
    fields_i64(out, "backup_check_behind", s->check_is_behind);
    SCOPED_BUF keys = {0};
    backup_put_keys(n, &keys);
    fields_bytes(out, "backup_key_ids", buf_bytes(&keys));
}

/* A backup script sends BGSAVE, which redis-cli lets fail with status 0, and then polls LASTSAVE or
 * INFO. For this long, they report the failure, so that the script neither waits for ever nor takes
 * a restore point for its dump. */
#define SAVE_FAILURE_NS (90000 * MS)

static bool save_has_failed(const struct node *n)
{
    uint64_t at = n->command_stats.save_rejected_at;
    return at && n->now < at + SAVE_FAILURE_NS;
}

static void put_last_save(struct node *n, uint8_t db, struct fields *out)
{
    (void)db;
    fields_i64(out, "rdb_last_save_time", backup_status(n)->point_ms / 1000);
    fields_text(out, "rdb_last_bgsave_status", save_has_failed(n) ? "err" : "ok");
}

static void put_status(struct node *n, json_t *cluster)
{
    const struct backup_status *b = backup_status(n);
    if (b->state == BACKUP_OFF) return;
    /* An error may quote a path or a server's reply, and JSON allows only UTF-8. */
    char error[sizeof b->error];
    memcpy(error, b->error, sizeof error);
    for (char *c = error; *c; c++)
        if (*c < ' ' || *c > '~') *c = '?';
    struct buf keys = {0};
    backup_put_keys(n, &keys);
    json_t *key_ids = json_stringn(keys.size ? (const char *)keys.data : "", keys.size);
    buf_deinit(&keys);
    json_t *backup =
        json_pack("{s:s, s:I, s:I, s:i, s:s, s:o}", "state", backup_state_name(n), "last_point_ms",
                  (json_int_t)b->point_ms, "last_point_age_ms",
                  (json_int_t)(b->point_ms ? backup_point_age_ms(n) : 0), "full_percent",
                  b->full_in_progress ? b->full_percent : -1, "error", error, "key_ids", key_ids);
    json_object_set_new(backup, "known", json_boolean(backup_is_known(n)));
    if (b->cluster) json_object_set_new(backup, "id", json_sprintf("%016" PRIx64, b->cluster));
    json_object_set_new(cluster, "backup", backup);
}

static void reply_full(const struct catalog_full *f, struct reply *out)
{
    reply_map(out, 6);
    reply_bulk_str(out, "id"), reply_i64(out, (int64_t)f->id);
    reply_bulk_str(out, "began-ms"), reply_i64(out, f->began_ms);
    reply_bulk_str(out, "completed-ms"), reply_i64(out, f->completed_ms);
    reply_bulk_str(out, "bytes"), reply_i64(out, (int64_t)f->base_bytes);
    reply_bulk_str(out, "log-bytes"), reply_i64(out, (int64_t)f->log_bytes);
    reply_bulk_str(out, "restorable"), reply_bool(out, full_is_restorable(f));
}

static void reply_ranges(const struct buf *ranges, struct reply *out)
{
    reply_array(out, ARRAY_COUNT(*ranges, struct catalog_range));
    for (size_t i = 0; i < ARRAY_COUNT(*ranges, struct catalog_range); i++) {
        struct catalog_range range = ARRAY_AT(*ranges, struct catalog_range)[i];
        reply_array(out, 2), reply_i64(out, range.from_ms), reply_i64(out, range.to_ms);
    }
}

/* SYNOD GATHER BACKUP. The report comes from memory, so it also works while the target is down. */
static void put_history(struct node *n, struct reply *out)
{
    const struct catalog_view *v = coordinator_view(n);
    if (!v) return reply_nil(out);
    reply_map(out, 4);
    reply_bulk_str(out, "now-ms"), reply_i64(out, backup_now_ms(n));
    reply_bulk_str(out, "ranges"), reply_ranges(&v->ranges, out);
    reply_bulk_str(out, "fulls"), reply_array(out, ARRAY_COUNT(v->fulls, struct catalog_full));
    for (size_t i = 0; i < ARRAY_COUNT(v->fulls, struct catalog_full); i++)
        reply_full(&ARRAY_AT(v->fulls, struct catalog_full)[i], out);
    reply_bulk_str(out, "damaged"), reply_ranges(&v->damaged, out);
}

static void create_backup(struct local_context *l)
{
    if (backup_status(l->n)->state == BACKUP_OFF)
        reply_error(l->out, "ERR backup is off; start every node with --backup-target");
    else if (l->n->replicas.lost_groups.count)
        reply_lost_keys(l->out, "take a full backup");
    else
        reply_i64(l->out, backup_request_full(l->n));
}

static void fork_backup(struct local_context *l)
{
    const struct backup_status *s = backup_status(l->n);
    if (s->state != BACKUP_FAILING)
        return reply_error(l->out, "ERR the backup is not failing, so it needs no new folder; for "
                                   "a new full backup, use SYNOD BACKUP CREATE");
    if (!s->coordinator) return reply_errorf(l->out, "ERR the backup cannot fork: %s", s->error);
    backup_request_fork(l->n);
    reply_ok(l->out);
}

static void local_backup(struct local_context *l)
{
    if (arg_is(l, 2, "fork")) return fork_backup(l);
    if (arg_is(l, 2, "create")) return create_backup(l);
    if (!arg_is(l, 2, "status"))
        return reply_error(l->out, "ERR syntax: SYNOD BACKUP CREATE | FORK | STATUS");
    SCOPED_BUF text = {0};
    SCOPED_FIELDS fields = {0};
    put_info(l->n, 0, &fields);
    fields_put_text(&fields, &text);
    reply_bulk(l->out, buf_bytes(&text));
}

#define SAVE_REMEDY "to write an RDB file, run `synod export FILE.rdb`"

/* SAVE and BGSAVE fail, because after OK a backup script would go on to copy an RDB file that does
 * not exist. */
static void local_save(struct local_context *l)
{
    l->n->command_stats.save_rejected_at = l->n->now;
    reply_error(l->out, "ERR SAVE and BGSAVE are not supported, because all acknowledged writes "
                        "are already on disk; " SAVE_REMEDY);
}

/* The error's text changes with time, because scripts compare two replies as strings. */
static void local_lastsave(struct local_context *l)
{
    if (!save_has_failed(l->n)) return reply_i64(l->out, backup_status(l->n)->point_ms / 1000);
    reply_failf(l->out, FAILURE_UNAVAILABLE,
                "no save is in progress, because SAVE or BGSAVE was rejected %" PRIu64
                " ms ago; " SAVE_REMEDY,
                (uint64_t)((l->n->now - l->n->command_stats.save_rejected_at) / MS));
}

static const struct local_handler commands[] = {{"bgsave", local_save},
                                                {"save", local_save},
                                                {"lastsave", local_lastsave},
                                                {"synod|backup", local_backup},
                                                {0}};
static const struct feature_info info[] = {
    {"Persistence", put_last_save}, {"Backup", put_info}, {0}};
static const struct gather_report gather[] = {{"backup", {"info"}, put_history}, {0}};

static const struct log_hooks log_hooks = {
    .applying = backup_note_entry,
    .needed = backup_log_needed,
    .replica_stopping = backup_keep_log,
    .save_log = backup_save_log,
    .recovered = backup_restore_log,
    .keeps_log = backup_keeps_log,
    .drop_log = backup_drop_log,
};

static const struct feature backup_feature = {
    .init = backup_init,
    .free = backup_free,
    .tick = backup_tick,
    .frame = WIRE_BACKUP,
    .on_frame = backup_on_frame,
    .commands = commands,
    .info = info,
    .gather = gather,
    .put_status = put_status,
    .log = &log_hooks,
    .archive_tickets = backup_archive_tickets,
    .diagnose_last = backup_diagnose,
};
EXTENSION_ADD(features, backup_feature);
