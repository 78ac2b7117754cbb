/* The work of the leader of group 0 (promotion.h). Each decision is made from a linearizable read,
 * and names its revision, so a deposed leader changes nothing. */
#include "features/backup/standby/promotion.h"
#include "node/cluster/address.h"

#include "features/backup/archive/catalog.h"
#include "features/backup/archive/dispute.h"
#include "base/array.h"
#include "crypto/keyring.h"
#include "node/core/peer.h"
#include "node/core/settings.h"
#include "features/backup/standby/applier.h"
#include "node/frontend/pubsub/pubsub_bus.h"
#include "features/backup/node/settings.h"

#include <inttypes.h>
#include <stdio.h>

/* The times between two reads of the role. */
#define READ_CHANGING_NS (25 * MS)
#define READ_STANDBY_NS  (100 * MS)
#define READ_SETTLED_NS  (1000 * MS)
#define STORE_POLL_NS    (1000 * MS)
#define DISPUTE_POLL_NS  (10000 * MS) /* a listing costs more than a read */
/* A primary resumes its writes if it is not released within this time and three intervals. */
#define YIELD_TIMEOUT_NS (30000 * MS)
/* A forced promotion ends the applying after this long without progress. */
#define FORCE_SILENT_NS  (5000 * MS)
#define FORCE_FAILING_NS (1000 * MS)
#define SURVEY_STUCK_NS                                                                            \
    (30000 * MS) /* the wait for the catalog of a store that has been replying */
/* After its start, a node holds writes back for this long while it cannot read its backup. The
 * shorter time applies if another node has been running for longer than the first. */
#define STARTUP_WAIT_S        10
#define STARTUP_SHORT_WAIT_NS (300 * MS)
#define CLOSE_SUBSCRIBERS_NS  (1000 * MS)

static struct role_leader *leader_of(const struct node *n)
{
    return &promotion_of(n)->leader;
}

static const struct role_rows *rows_of(const struct node *n)
{
    return &promotion_of(n)->report.rows;
}

/* ---- object stores ---- */

static void survey(struct store_job *j)
{
    struct catalog *catalog;
    if ((j->result = catalog_load(&j->archive, &catalog, &j->error)) != ARCHIVE_OK) return;
    j->newest_ms = catalog_status(catalog).restorable_ms;
    catalog_free(catalog);
}

static void run_job(void *ctx) /* on a pool thread */
{
    struct store_job *j = ctx;
    const struct archive *a = &j->archive;
    switch (j->task) {
    case STORE_WATCH:
        j->result = retirement_find(a, &j->mark, &j->error);
        j->disputed = j->result == ARCHIVE_OK && dispute_check(a, &j->error) == ARCHIVE_REFUSED;
        break;
    case STORE_FIND: j->result = retirement_find(a, &j->mark, &j->error); break;
    case STORE_FIND_ALL:
        j->result = retirement_find(a, &j->mark, &j->error);
        if (j->result == ARCHIVE_OK) j->result = retirement_find_hold(a, &j->hold, &j->error);
        break;
    case STORE_MARK:
        j->result = retirement_claim(a, j->mark, j->overridden, &j->rival, &j->error);
        if (j->result == ARCHIVE_OK && !j->rival.successor)
            j->result = retirement_mark(a, j->mark, &j->error);
        break;
    case STORE_HOLD: j->result = retirement_record_hold(a, j->mark, &j->error); break;
    case STORE_SURVEY: survey(j); break;
    case STORE_DISMISS: j->result = retirement_dismiss(a, j->mark, &j->error); break;
    case STORE_CHECK: j->result = retirement_check_successor(a, &j->error); break;
    }
}

static void on_job_done(void *ctx)
{
    struct store_job *j = ctx;
    node_begin_event(j->node);
    node_schedule_tick(j->node, 0);
    j->running = false;
    j->done(j);
}

/* A copy of a cluster reads the marks, but writes none. A mark at the old primary needs no proof of
 * the address, because without that mark both clusters would accept writes. */
static bool may_run(const struct node *n, struct store_job *j)
{
    bool writes_own = j->task == STORE_HOLD || j->task == STORE_DISMISS;
    if (writes_own ? address_is_proven(n) : j->task != STORE_MARK || !address_may_be_copy(n))
        return true;
    (void)object_fail(&j->error, "this node may be a copy; run `synod doctor`");
    return false;
}

void promotion_start_job(struct node *n, struct store_job *j, enum store_task task,
                         const struct role_backup *b, void (*done)(struct store_job *j))
{
    *j = (struct store_job){.work = {.run = run_job, .done = on_job_done, .ctx = j, .remote = true},
                            .node = n,
                            .task = task,
                            .due_at = n->now + STORE_POLL_NS,
                            .archive = {n->config.backup_store, n->ring.backup_id,
                                        keyring_master_keys(n->config.keyring)},
                            .mark = j->mark,
                            .overridden = j->overridden,
                            .result = ARCHIVE_FAILED,
                            .done = done};
    j->running = may_run(n, j) && (!b || applier_open_archive(n, b->target, b->endpoint, b->id,
                                                              &j->archive, &j->error));
    j->running ? io_work(n->io, &j->work) : done(j);
}

/* The next tick reads the result from the job. */
static void ignore_job(struct store_job *j)
{
    (void)j;
}

static bool job_is_due(struct node *n, const struct store_job *j)
{
    return !j->running && node_due(n, j->due_at);
}

/* ---- changes ---- */

static void on_changed(void *ctx, struct parsed_reply got)
{
    struct node *n = ctx;
    (void)got;
    leader_of(n)->changing = false;
    leader_of(n)->read_at = n->now + READ_CHANGING_NS;
    node_schedule_tick(n, leader_of(n)->read_at);
}

/* A change that fails is decided again. */
static void change(struct node *n, const char *verb, uint32_t count, const uint64_t *numbers)
{
    char text[1 + ROLE_ARGS_MAX][24];
    struct role_leader *l = leader_of(n);
    snprintf(text[0], sizeof *text, "%" PRIu64, rows_of(n)->row.revision);
    struct bytes arg[3 + ROLE_ARGS_MAX] = {follow_lock(0), bytes_str(verb), bytes_str(text[0])};
    for (uint32_t i = 0; i < count; i++) {
        snprintf(text[1 + i], sizeof *text, "%016" PRIx64, numbers[i]);
        arg[3 + i] = bytes_str(text[1 + i]);
    }
    l->changing = true;
    l->is_current = false;
    (void)router_send_to_slot(
        n, 0, &(struct router_command){"synod|role-set", arg, 3 + count, on_changed, n});
}

static void retire(struct node *n, struct retirement mark, uint64_t revision_min)
{
    change(n, "retire", 3, (uint64_t[]){mark.successor, mark.serial, revision_min});
}

/* A dead command must not keep the primary from writing. */
static bool yield_has_expired(struct node *n)
{
    uint64_t interval =
        (uint64_t)setting_number(n, backup_setting(SETTING_BACKUP_POINT_INTERVAL_MS)) * MS;
    if (n->now < leader_of(n)->revision_at + YIELD_TIMEOUT_NS + 3 * interval) return false;
    node_log(n, LOG_LEVEL_WARN,
             "standby: resuming writes, because the promotion of the standby has not continued");
    return true;
}

static bool knows_newest_point(const struct role_leader *l)
{
    return l->force.is_surveyed && !l->survey.running && l->survey.result == ARCHIVE_OK;
}

/* Returns true once a forced promotion has applied all that the archive had when it began, or all
 * that it can read. The old primary may still be adding restore points, as fast as steps commit. */
static bool force_may_end(struct node *n)
{
    struct role_leader *l = leader_of(n);
    const struct applier_status *s = applier_status(n);
    if (!s || s->is_reloading) return false;
    if (s->steps + s->fetched_bytes != l->progress) {
        l->progress = s->steps + s->fetched_bytes;
        l->progress_at = n->now;
    }
    /* An applier that is slower than the old primary never reaches the end of the log. */
    if (!l->survey.running && !l->force.is_surveyed) {
        struct role_backup source = role_peer(rows_of(n));
        l->force.is_surveyed = true;
        promotion_start_job(n, &l->survey, STORE_SURVEY, &source, ignore_job);
    }
    if (!l->force.point_ms && knows_newest_point(l)) l->force.point_ms = l->survey.newest_ms;
    if (!l->force.drains) l->force.drains = s->drains + 2; /* the next may have polled earlier */
    if (s->drains >= l->force.drains && !l->force.point_ms) l->force.point_ms = s->drained_ms;
    return s->stuck || (l->force.point_ms && s->state.point_ms >= l->force.point_ms) ||
           n->now >= l->progress_at + (*s->error ? FORCE_FAILING_NS : FORCE_SILENT_NS);
}

/* If the applier has given up, the archive may still have a newer restore point. */
static void end_force(struct node *n)
{
    struct role_leader *l = leader_of(n);
    const struct applier_status *s = applier_status(n);
    const struct role_row *row = &rows_of(n)->row;
    bool lacks_known = s->state.point_ms < row->refused_ms;
    bool has_all =
        !s->stuck && !lacks_known && l->force.point_ms && s->state.point_ms >= l->force.point_ms;
    if (!s->state.reloading && (has_all || row->accepts_loss)) return change(n, "end", 0, NULL);
    /* A store that hangs must not block the promotion of a standby that has applied all it got. */
    if (l->survey.running && !node_due(n, l->survey.due_at + (s->stuck ? SURVEY_STUCK_NS : 0)))
        return;
    bool is_known = knows_newest_point(l);
    if ((is_known ? l->survey.newest_ms > s->state.point_ms : s->stuck) || lacks_known ||
        !s->state.point_ms)
        change(n, "refuse", 1,
               &(uint64_t){is_known && l->survey.newest_ms ? (uint64_t)l->survey.newest_ms : 1});
    else
        change(n, "end", 0, NULL);
}

/* ---- marks ---- */

static void on_own_mark(struct store_job *j)
{
    struct role_leader *l = leader_of(j->node);
    bool is_own = j->archive.cluster == j->node->ring.backup_id;
    if (j->task != STORE_HOLD)
        l->found = is_own && j->task != STORE_DISMISS ? j->mark : (struct retirement){0};
    if (!is_own || j->result != ARCHIVE_OK || (j->task != STORE_FIND_ALL && j->task != STORE_HOLD))
        return;
    l->hold = j->task == STORE_HOLD ? j->mark : j->hold;
    l->knows_hold = true;
}

static void on_source_mark(struct store_job *j)
{
    if (j->result != ARCHIVE_OK || j->archive.cluster != rows_of(j->node)->state.archive) return;
    leader_of(j->node)->successor = j->mark.successor;
    if (j->task == STORE_WATCH) leader_of(j->node)->disputed = j->disputed;
}

static void on_marked(struct store_job *j)
{
    struct role_leader *l = leader_of(j->node);
    snprintf(l->owed_error, sizeof l->owed_error, "%s",
             j->result == ARCHIVE_OK ? "" : j->error.text);
}

static bool knows_mark(const struct role_row *row, struct retirement mark)
{
    return row->mark_successor == mark.successor && row->mark_serial == mark.serial;
}

static bool has_written_owed_mark(const struct node *n)
{
    const struct store_job *j = &leader_of(n)->owed;
    return j->done && !j->running && j->result == ARCHIVE_OK &&
           j->mark.serial == rows_of(n)->row.owed_serial;
}

/* A mark that the row knows is void unless the cluster is retired. Other standbys learn that from
 * its dismissal. */
static void start_own_job(struct node *n)
{
    struct role_leader *l = leader_of(n);
    const struct role_rows *r = rows_of(n);
    enum role role = role_of(r);
    enum store_task task = l->knows_hold ? STORE_FIND : STORE_FIND_ALL;
    bool holds = role == ROLE_RELEASED || role == ROLE_RETIRED || role == ROLE_STANDBY;
    l->own.mark = l->found;
    if (l->found.successor && knows_mark(&r->row, l->found) && role != ROLE_RETIRED &&
        !role_forwards_mark(r)) {
        task = STORE_DISMISS;
    } else if (holds && l->knows_hold && l->hold.serial < r->row.revision &&
               l->own.task != STORE_HOLD) {
        task = STORE_HOLD;
        l->own.mark = (struct retirement){role_peer(r).id, r->row.revision};
    }
    promotion_start_job(n, &l->own, task, NULL, on_own_mark);
}

static void start_jobs(struct node *n)
{
    struct role_leader *l = leader_of(n);
    const struct role_rows *r = rows_of(n);
    if (n->config.backup_store && n->ring.backup_id && job_is_due(n, &l->own)) start_own_job(n);
    if (role_of(r) == ROLE_STANDBY && job_is_due(n, &l->source)) {
        struct role_backup source = role_peer(r);
        bool watches = n->now >= l->watch_at;
        if (watches) l->watch_at = n->now + DISPUTE_POLL_NS;
        promotion_start_job(n, &l->source, watches ? STORE_WATCH : STORE_FIND, &source,
                            on_source_mark);
    }
    /* A cluster without a backup names itself by its cluster id. */
    if (r->row.owed.id && !has_written_owed_mark(n) && job_is_due(n, &l->owed)) {
        uint64_t id = n->ring.backup_id ? n->ring.backup_id : n->identity.cluster;
        l->owed.mark = (struct retirement){role_forwards_mark(r) ? r->row.mark_successor : id,
                                           r->row.owed_serial};
        l->owed.overridden = r->row.overridden;
        promotion_start_job(n, &l->owed, STORE_MARK, &r->row.owed, on_marked);
    }
}

static void decide(struct node *n)
{
    struct role_leader *l = leader_of(n);
    const struct role_rows *r = rows_of(n);
    enum role role = role_of(r);
    start_jobs(n);
    bool may_retire = role != ROLE_PROMOTING && role_is_settled(r);
    bool is_marked = r->row.owed.id && role != ROLE_PROMOTING && has_written_owed_mark(n);
    if (may_retire && l->found.successor && !knows_mark(&r->row, l->found))
        retire(n, l->found, 0);
    else if (may_retire && l->knows_hold && l->hold.serial > r->row.revision)
        retire(n, l->hold, l->hold.serial);
    else if (role == ROLE_YIELDING && r->row.hold == ROLE_YIELDING && yield_has_expired(n))
        change(n, "resume", 0, NULL);
    else if (role == ROLE_PROMOTING && r->row.forced && !r->state.end_requested &&
             r->state.phase == STANDBY_FOLLOWING && force_may_end(n))
        end_force(n);
    else if (is_marked && l->owed.rival.successor && !knows_mark(&r->row, l->owed.rival))
        retire(n, l->owed.rival, 0);
    else if (is_marked)
        change(n, "marked", 0, NULL);
}

/* ---- the start of a node ---- */

static bool has_older_peer(struct node *n)
{
    NODE_FOR_EACH (n, id)
        if (id != n->identity.node && node_is_reachable(n, id) &&
            node_peer(n, id)->report.uptime_s > STARTUP_WAIT_S)
            return true;
    return false;
}

/* Returns true once the groups reject writes themselves, or the backup shows no reason to. */
static bool knows_role(struct node *n)
{
    const struct store_job *j = &promotion_of(n)->startup;
    const struct role_rows *r = rows_of(n);
    if (follow_local_epoch(n) & FOLLOW_STANDBY && role_is_settled(r)) return true;
    if (j->done && !j->running && j->result == ARCHIVE_OK)
        return (!j->mark.successor || knows_mark(&r->row, j->mark)) &&
               j->hold.serial <= r->row.revision && role_is_settled(r);
    return !promotion_of(n)->was_replaced && has_older_peer(n) &&
           node_due(n, n->lifecycle.listening_at + STARTUP_SHORT_WAIT_NS);
}

static void on_startup_read(struct store_job *j)
{
    if (j->result == ARCHIVE_OK)
        promotion_of(j->node)->was_replaced =
            (j->mark.successor && !knows_mark(&rows_of(j->node)->row, j->mark)) ||
            (rows_of(j->node)->state.stamp && j->hold.serial > rows_of(j->node)->row.revision);
}

/* A cluster that was down may have been replaced meanwhile, and its writes would then be lost. */
static void release_writes(struct node *n)
{
    struct store_job *j = &promotion_of(n)->startup;
    uint64_t since = n->lifecycle.listening_at;
    bool is_late =
        !promotion_of(n)->was_replaced && node_due(n, since + STARTUP_WAIT_S * 1000 * MS);
    if (n->ring.backup_id && !knows_role(n)) {
        if (!is_late && job_is_due(n, j))
            promotion_start_job(n, j, STORE_FIND_ALL, NULL, on_startup_read);
        if (!is_late) return;
        node_log(n, LOG_LEVEL_WARN,
                 "standby: accepting writes, although the backup has not shown within %d s that "
                 "no other cluster has taken over; check the backup target",
                 STARTUP_WAIT_S);
    }
    n->clients.writes_held = false;
    node_schedule_tick(n, 0);
}

/* ---- reports ---- */

static bool is_sentinel_channel(struct bytes name)
{
    static const char *const channels[] = {
        "+switch-master",   "+new-epoch", "+slave", "+sentinel",          "+sdown",
        "-sdown",           "+odown",     "-odown", "+slave-reconf-done", "+replica-reconf-done",
        "+convert-to-slave"};
    for (size_t i = 0; i < COUNT_OF(channels); i++)
        if (bytes_equal(name, bytes_str(channels[i]))) return true;
    return false;
}

/* A client of Sentinel must stay, because its messages tell it where the primary is. */
static bool awaits_messages(const struct client *c)
{
    if (!subscriber_is_active(c) || c->labels.on_sentinel_port) return false;
    for (int kind = 0; kind < TOPIC_KINDS; kind++)
        LIST_FOR_EACH (const struct subscription, s, &c->subscriber->subscriptions[kind],
                       subscriber_link)
            if (!is_sentinel_channel(s->topic->name)) return true;
    return false;
}

/* A subscriber sends nothing, so no error could tell it to look for the primary. */
static void close_subscribers(struct node *n)
{
    if (!n->pubsub.has_subscribers ||
        !node_every(n, &promotion_of(n)->close_at, CLOSE_SUBSCRIBERS_NS))
        return;
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (awaits_messages(c))
            client_close_async(c, "it has subscribed, and the cluster is not the primary");
}

void promotion_update_copy(struct node *n)
{
    struct promotion_node *p = promotion_of(n);
    bool was_copy = p->is_copy;
    p->has_ticked = true;
    p->is_copy = role_of(&p->report.rows) != ROLE_PRIMARY || follow_local_epoch(n) & FOLLOW_STANDBY;
    if (!p->is_copy || was_copy) return;
    LIST_FOR_EACH (struct client, c, &n->clients.all, link)
        if (c->tracker)
            client_close_async(c, "it uses tracking, and the cluster is not the primary");
}

static bool take_report(struct node *n, struct bytes payload)
{
    struct role_report next = {0}, *report = &promotion_of(n)->report;
    struct reader in = reader_of(payload);
    bool valid = role_decode(reader_blob(&in), &next.rows);
    next.fresh_ms = (int64_t)reader_u64(&in);
    next.successor = reader_u64(&in);
    next.stalled = reader_u8(&in);
    next.disputed = reader_u8(&in);
    struct bytes error = reader_blob(&in);
    if (!valid || in.bad || error.size >= sizeof next.error) return false;
    /* An error may quote a path or a server's reply, and appears in INFO and in JSON. */
    for (size_t i = 0; i < error.size; i++)
        next.error[i] = error.data[i] < ' ' || error.data[i] > '~' ? '?' : (char)error.data[i];
    enum role role = role_of(&next.rows);
    if (role != role_of(&report->rows))
        node_log(n, role == ROLE_RETIRED ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
                 "standby: this cluster's role is now %s", role_name(role));
    *report = next;
    promotion_update_copy(n);
    return true;
}

bool promotion_on_frame(struct peer *p, struct bytes payload)
{
    return take_report(p->node, payload);
}

int64_t promotion_fresh_ms(const struct node *n, const struct role_rows *r)
{
    switch (role_of(r)) {
    case ROLE_PRIMARY:
    case ROLE_YIELDING: return n->wall_ms;
    case ROLE_RELEASED: return r->state.own_ms;
    case ROLE_RETIRED: return 0;
    default: return r->state.fresh_ms;
    }
}

static void publish(struct node *n, struct bytes encoded, const struct role_rows *r)
{
    const struct role_leader *l = leader_of(n);
    const struct applier_status *s = applier_status(n);
    SCOPED_BUF payload = {0};
    buf_blob(&payload, encoded);
    buf_u64(&payload, (uint64_t)promotion_fresh_ms(n, r));
    buf_u64(&payload, l->successor);
    buf_u8(&payload, s && s->stalled);
    buf_u8(&payload, l->disputed);
    bool owes = r->row.owed.id && role_of(r) == ROLE_PRIMARY;
    buf_blob(&payload, bytes_str(owes ? l->owed_error : s && r->state.phase ? s->error : ""));
    (void)take_report(n, buf_bytes(&payload));
    NODE_FOR_EACH (n, id) {
        bool sends = id != n->identity.node && r->state.stamp;
        struct buf *out = sends ? peer_out_large(n, id) : NULL;
        if (!out) continue;
        size_t begun = wire_begin(out, WIRE_ROLE);
        buf_append_bytes(out, buf_bytes(&payload));
        wire_end(out, begun);
    }
}

static uint64_t read_delay(const struct role_rows *r)
{
    enum role role = role_of(r);
    if (role == ROLE_STANDBY || role == ROLE_RELEASED) return READ_STANDBY_NS;
    if (role == ROLE_YIELDING || role == ROLE_PROMOTING || !role_is_settled(r))
        return READ_CHANGING_NS;
    return READ_SETTLED_NS;
}

static void on_read(void *ctx, struct parsed_reply got)
{
    struct node *n = ctx;
    struct role_leader *l = leader_of(n);
    struct role_rows r;
    bool is_repeated = l->read_at == 0; /* a change has arrived meanwhile */
    l->reading = false;
    l->read_at = n->now + READ_STANDBY_NS;
    node_schedule_tick(n, 0);
    if (got.type != REPLY_TYPE_STRING || !role_decode(got.bytes, &r) || !n->group[0]->leading)
        return;
    if (r.row.revision != l->revision) {
        l->revision = r.row.revision;
        l->revision_at = l->progress_at = n->now;
        l->force.drains = 0;
        l->force.point_ms = 0;
        l->force.is_surveyed = false;
        l->successor = 0;
        l->disputed = false;
    }
    l->is_current = true;
    l->read_at = is_repeated ? 0 : r.state.stamp ? n->now + read_delay(&r) : UINT64_MAX;
    publish(n, got.bytes, &r);
}

void promotion_note_command(struct node *n, const struct command *cmd)
{
    if (cmd->fn != role_set && cmd->fn != standby_request) return;
    leader_of(n)->read_at = 0;
    node_schedule_tick(n, 0);
}

void promotion_tick(struct node *n)
{
    struct role_leader *l = leader_of(n);
    promotion_update_copy(n);
    if (promotion_of(n)->is_copy) close_subscribers(n);
    if (n->clients.writes_held && n->lifecycle.active) release_writes(n);
    if (!n->lifecycle.active || !n->group_count || !n->group[0]->leading ||
        !(n->ring.backup_id || follow_local_epoch(n)))
        return;
    if (l->term != n->group[0]->term) {
        l->term = n->group[0]->term;
        l->is_current = l->knows_hold = false;
        l->read_at = 0;
        l->revision_at = l->progress_at = n->now;
        l->force.drains = 0;
        l->force.point_ms = 0;
        l->force.is_surveyed = false;
    }
    if (l->reading || l->changing) return;
    if (l->is_current) decide(n);
    if (l->changing || l->read_at == UINT64_MAX || !node_due(n, l->read_at)) return;
    struct bytes lock = follow_lock(0);
    l->reading = true;
    l->read_at = UINT64_MAX;
    (void)router_send_to_slot(n, 0,
                              &(struct router_command){"synod|role-get", &lock, 1, on_read, n});
}
