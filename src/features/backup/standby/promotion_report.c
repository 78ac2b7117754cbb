/* SYNOD STANDBY, and the role in INFO, in the status and in the frontend (promotion.h). */
#include "features/backup/standby/promotion.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>

/* ---- the role on this node ---- */

/* A node that has just started knows only from its replicas that the cluster is a standby. */
static enum role shown_role(const struct node *n, const struct role_report *r)
{
    bool is_unreported = !r->rows.state.stamp;
    return is_unreported && follow_local_epoch(n) & FOLLOW_STANDBY ? ROLE_STANDBY
                                                                   : role_of(&r->rows);
}

static int64_t lag_ms_of(const struct node *n, const struct role_report *r)
{
    if (shown_role(n, r) == ROLE_PRIMARY) return 0;
    if (!r->fresh_ms) return (int64_t)((n->now - n->lifecycle.started_at) / MS);
    return n->wall_ms > r->fresh_ms ? n->wall_ms - r->fresh_ms : 0;
}

static uint64_t successor_of(const struct role_report *r)
{
    enum role role = role_of(&r->rows);
    if (role == ROLE_RELEASED || role == ROLE_RETIRED) return r->rows.row.peer.id;
    return role == ROLE_STANDBY ? r->successor : 0;
}

bool promotion_is_copy(struct node *n, uint32_t *age_ms)
{
    const struct promotion_node *p = promotion_of(n);
    if (!p->has_ticked) promotion_update_copy(n);
    int64_t fresh_ms = p->report.fresh_ms, age = n->wall_ms > fresh_ms ? n->wall_ms - fresh_ms : 0;
    *age_ms = fresh_ms && age < UINT32_MAX ? (uint32_t)age : UINT32_MAX;
    return p->is_copy;
}

bool promotion_rejects_reads(struct node *n)
{
    return standby_has_lost_steps(&promotion_of(n)->report.rows.state);
}

/* A standby does not know the address of its primary. */
bool promotion_reports_replica(struct node *n, struct reported_master *out)
{
    const struct role_report *r = &promotion_of(n)->report;
    if (!promotion_is_copy(n, &(uint32_t){0})) return false;
    *out = (struct reported_master){"?", 0, r->fresh_ms && !*r->error && !successor_of(r)};
    return true;
}

/* ---- descriptions ---- */

static void summarize_standby(const struct node *n, const struct role_report *r, struct buf *out)
{
    buf_printf(out, "This cluster is a read-only standby");
    if (standby_has_lost_steps(&r->rows.state)) return buf_printf(out, " with damaged data.");
    if (!r->fresh_ms) return buf_printf(out, "; this node does not know its lag yet.");
    buf_printf(out, " of the backup %016" PRIx64 ", and is %.1f s behind.", r->rows.state.archive,
               (double)lag_ms_of(n, r) / 1000);
    if (r->successor)
        buf_printf(out, " Its primary is retired; create it again from the backup %016" PRIx64 ".",
                   r->successor);
    else if (r->disputed)
        buf_printf(out, " That backup is disputed, so it may be written by a copy of the primary's "
                        "disks. If the primary has forked its backup, create the standby again.");
    else if (r->stalled && !*r->error)
        buf_printf(out, " That backup has stopped growing, because the primary is down, cannot "
                        "write it, or has forked it. After a fork, create the standby again.");
}

static void summarize(const struct node *n, const struct role_report *r, struct buf *out)
{
    static const char *const texts[] = {
        [ROLE_PRIMARY] = "This cluster is a primary, and accepts writes.",
        [ROLE_YIELDING] = "This cluster rejects writes while its standby catches up. It resumes "
                          "them unless the promotion continues within about 30 s.",
        [ROLE_RELEASED] = "This cluster rejects writes, because it has handed over to its standby. "
                          "If the promotion was interrupted, run the same command again.",
        [ROLE_RETIRED] =
            "This cluster rejects writes, because another one has taken over. It keeps "
            "its data, which the other may lack. Copy what you need, and create it "
            "again as a standby of that cluster.",
        [ROLE_PROMOTING] = "This cluster is becoming the primary."};
    enum role role = shown_role(n, r);
    role == ROLE_STANDBY ? summarize_standby(n, r, out) : buf_printf(out, "%s", texts[role]);
    if (step_check_is_needed(n))
        buf_printf(out, " After a recovery, this node rejects reads until it has compared all "
                        "groups, which needs a leader in each.");
    if (role == ROLE_PRIMARY && r->rows.row.owed.id)
        buf_printf(out, " It has yet to mark the backup %016" PRIx64 " as retired.",
                   r->rows.row.owed.id);
    if (*r->error) buf_printf(out, " Last error: %s", r->error);
}

static void put_id(struct fields *out, const char *name, uint64_t id)
{
    id ? fields_printf(out, name, "%016" PRIx64, id) : fields_text(out, name, "");
}

static bool is_failing(const struct node *n, const struct role_report *r)
{
    return shown_role(n, r) != ROLE_PRIMARY && (*r->error || successor_of(r));
}

static void put_report(const struct node *n, const struct role_report *r, struct fields *out)
{
    enum role role = shown_role(n, r);
    fields_text(out, "standby_role", role_name(role));
    fields_i64(out, "standby_read_only", role != ROLE_PRIMARY);
    put_id(out, "standby_peer_id", role_peer(&r->rows).id);
    put_id(out, "standby_successor_id", successor_of(r));
    fields_i64(out, "standby_point_ms", r->rows.state.point_ms);
    fields_i64(out, "standby_lag_ms", lag_ms_of(n, r));
    fields_i64(out, "standby_failing", is_failing(n, r));
    fields_text(out, "standby_last_error", r->error);
}

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    (void)db;
    put_report(n, &promotion_of(n)->report, out);
}

void promotion_put_status(struct node *n, json_t *cluster)
{
    const struct role_report *r = &promotion_of(n)->report;
    SCOPED_BUF summary = {0};
    if (shown_role(n, r) == ROLE_PRIMARY && !r->rows.row.owed.id) return;
    summarize(n, r, &summary);
    json_object_set_new(cluster, "standby",
                        json_pack("{s:s, s:I, s:I, s:b, s:s%}", "role", role_name(shown_role(n, r)),
                                  "point_ms", (json_int_t)r->rows.state.point_ms, "lag_ms",
                                  (json_int_t)lag_ms_of(n, r), "failing", (int)is_failing(n, r),
                                  "summary", (const char *)summary.data, summary.size));
}

/* ---- SYNOD STANDBY ---- */

static void finish(struct request *r)
{
    request_release_parent(r);
    request_done(r);
}

static void on_reply(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct reply out = request_reply(r);
    !got.failure ? reply_ok(&out) : reply_relay(&out, got.failure, got.bytes);
    finish(r);
}

/* Appends the fields that only a promotion needs (features/backup/standby/promotion_client.h). */
static void put_protocol(const struct node *n, const struct role_rows *r, struct fields *out)
{
    bool is_paused = r->state.phase == STANDBY_PAUSED;
    const char *target = n->config.backup_target, *endpoint = n->config.backup_endpoint;
    fields_u64(out, "standby_revision", r->row.revision);
    fields_i64(out, "standby_settled", role_is_settled(r));
    fields_i64(out, "standby_forced", r->row.forced);
    fields_i64(out, "standby_owes_mark", r->row.owed.id != 0);
    fields_i64(out, "standby_last_ms", is_paused ? r->state.own_ms : r->row.last_ms);
    fields_i64(out, "standby_first_ms", is_paused ? 0 : r->state.own_ms);
    fields_i64(out, "standby_objid_max", (int64_t)r->state.objid_max);
    fields_i64(out, "standby_refused_ms", r->row.refused_ms);
    put_id(out, "standby_backup_id", n->ring.backup_id);
    fields_text(out, "standby_backup_target", target ? target : "");
    fields_text(out, "standby_backup_endpoint", endpoint ? endpoint : "");
    fields_u64(out, "standby_cluster_version", node_cluster_version(n));
}

/* The rows are linearizable, and the error is that of the last report. */
static void on_status(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct role_report report = promotion_of(r->node)->report;
    enum role reported = role_of(&report.rows);
    SCOPED_BUF text = {0};
    if (got.failure) return on_reply(r, got);
    if (!role_decode(got.bytes, &report.rows)) return on_reply(r, reply_parse(BYTES("")));
    if (role_of(&report.rows) != reported) {
        report.error[0] = 0;
        report.successor = 0;
    }
    report.fresh_ms = promotion_fresh_ms(r->node, &report.rows);
    SCOPED_FIELDS fields = {0};
    put_report(r->node, &report, &fields);
    put_protocol(r->node, &report.rows, &fields);
    fields_put_text(&fields, &text);
    buf_printf(&text, "standby_summary:");
    summarize(r->node, &report, &text);
    buf_printf(&text, "\r\n");
    reply_bulk(&(struct reply){&r->reply, r->caller.version}, buf_bytes(&text));
    finish(r);
}

static void send_change(struct request *r)
{
    struct bytes arg[3 + ROLE_ARGS_MAX] = {follow_lock(0)};
    memcpy(arg + 1, r->args.v + 2, (r->args.count - 2) * sizeof *arg);
    (void)router_send_to_slot(
        r->node, 0,
        &(struct router_command){"synod|role-set", arg, r->args.count - 1, on_reply, r});
}

static void on_checked(struct store_job *j)
{
    struct request *r = promotion_of(j->node)->checked;
    SCOPED_BUF text = {0};
    if (j->result == ARCHIVE_OK) return send_change(r);
    buf_printf(&text,
               "ERR this cluster could not follow the standby's backup: %s; nothing was changed. "
               "Give both clusters the same master keys, and access to each other's target",
               j->error.text);
    reply_relay(REQUEST_REPLY(r), FAILURE_UNAVAILABLE, buf_bytes(&text));
    finish(r);
}

static struct request *begin(struct local_context *l)
{
    struct request *r = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(r);
    return r;
}

static void yield(struct local_context *l)
{
    struct promotion_node *p = promotion_of(l->n);
    struct role_backup b;
    if (l->a->count != 7 || !role_parse_backup(l->a->v + 4, &b))
        return reply_error(l->out, ERR_SYNTAX);
    if (!l->n->config.backup_store)
        return reply_error(l->out, "ERR backup is off; start every node with --backup-target");
    if (p->check.running)
        return reply_failf(l->out, FAILURE_TRYAGAIN,
                           "this node is still reading a standby's backup");
    p->checked = begin(l);
    promotion_start_job(l->n, &p->check, STORE_CHECK, &b, on_checked);
}

static void local_standby(struct local_context *l)
{
    struct bytes lock = follow_lock(0);
    bool changes = arg_is(l, 2, "resume") || arg_is(l, 2, "release") || arg_is(l, 2, "promote") ||
                   arg_is(l, 2, "follow") || arg_is(l, 2, "force") || arg_is(l, 2, "marked");
    if (!l->n->group_count) return reply_fail(l->out, FAILURE_NOT_JOINED);
    if (arg_is(l, 2, "yield")) return yield(l);
    if (changes && l->a->count >= 4 && l->a->count <= 4 + ROLE_ARGS_MAX)
        return send_change(begin(l));
    if (l->a->count != 3 || !arg_is(l, 2, "status"))
        return reply_error(l->out, "ERR syntax: SYNOD STANDBY STATUS; to change the role, run "
                                   "`synod standby promote`");
    (void)router_send_to_slot(
        l->n, 0, &(struct router_command){"synod|role-get", &lock, 1, on_status, begin(l)});
}

const struct local_handler promotion_commands[] = {{"synod|standby", local_standby}, {0}};
const struct feature_info promotion_info[] = {{"Standby", put_info}, {0}};
