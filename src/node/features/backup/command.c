/* SYNOD BACKUP and the Backup section of INFO (node/features/backup/backup.h). */
#include "node/features/backup/backup.h"
#include "node/frontend/server_commands.h"

#include <inttypes.h>

void backup_put_info(struct node *n, struct buf *out)
{
    const struct backup_status *s = backup_status(n);
    buf_printf(out,
               "backup_enabled:%d\r\nbackup_state:%s\r\nbackup_cluster_id:%016" PRIx64 "\r\n"
               "backup_coordinator:%u\r\nbackup_last_point_ms:%" PRId64 "\r\n"
               "backup_last_point_age_seconds:%" PRId64 "\r\nbackup_last_full_ms:%" PRId64 "\r\n",
               s->state != BACKUP_OFF, backup_state_name(s->state), s->cluster, s->coordinator,
               s->point_ms, backup_point_age_ms(n) / 1000, s->last_full_ms);
    buf_printf(out,
               "backup_fulls:%" PRIu64 "\r\nbackup_full_in_progress:%d\r\n"
               "backup_full_percent:%u\r\nbackup_full_bytes:%" PRIu64 "\r\n"
               "backup_gaps:%" PRIu64 "\r\nbackup_uploaded_bytes:%" PRIu64 "\r\n"
               "backup_errors:%" PRIu64 "\r\nbackup_last_error:%s\r\n",
               s->fulls, s->full_in_progress, s->full_percent, s->full_bytes, s->gaps,
               s->uploaded_bytes, s->errors, s->error);
    buf_printf(out,
               "backup_failing:%d\r\nbackup_fenced:%d\r\nbackup_damaged:%d\r\n"
               "backup_check_failures:%" PRIu64 "\r\nbackup_last_check_ms:%" PRId64 "\r\n"
               "backup_key_ids:",
               s->state == BACKUP_FAILING, s->fenced, s->damaged, s->damages, s->checked_ms);
    backup_put_keys(n, out);
    buf_printf(out, "\r\n");
}

static void create_backup(struct local_context *l)
{
    if (backup_status(l->n)->state == BACKUP_OFF)
        reply_error(l->out, "ERR backup is off; start every node with --backup-target");
    else if (l->n->ring.epoch && l->n->ring.cluster_version < RING_BACKUP_CLUSTER_VERSION)
        reply_error(l->out, "ERR a backup cannot start until all nodes are upgraded (see INFO "
                            "server)");
    else
        reply_i64(l->out, backup_request_full(l->n));
}

static void fork_backup(struct local_context *l)
{
    const struct backup_status *s = backup_status(l->n);
    if (s->state != BACKUP_FAILING)
        return reply_error(l->out, "ERR the backup is not failing, so it needs no new folder; for "
                                   "a new full backup, use SYNOD BACKUP CREATE");
    if (l->n->ring.cluster_version < RING_CUSTODY_CLUSTER_VERSION)
        return reply_error(l->out, "ERR a backup cannot fork until all nodes are upgraded (see "
                                   "INFO server)");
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
    struct buf text = {0};
    backup_put_info(l->n, &text);
    reply_bulk(l->out, buf_bytes(&text));
    buf_deinit(&text);
}

const struct local_handler backup_handlers[] = {{"synod|backup", local_backup}, {0}};
