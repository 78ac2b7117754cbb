/* The coordinator's rounds. Once per interval, it:
 *
 * 1. polls all nodes, whose leaders then propose marks, and collects the logs that they offer;
 * 2. orders uploads of the log after the archive's cursors, and waits for the results;
 * 3. names the uploaded objects in one new index, which advances the restore point.
 *
 * Bases are ordered beside the rounds, and enter the next index. A lost message only causes work to
 * be ordered again, because every decision is made from the catalog. */
#include "features/backup/node/coordinator.h"
#include "node/cluster/address.h"
#include "node/cluster/cluster.h"
#include "node/core/event_log.h"

#include "features/backup/archive/dispute.h"
#include "base/mem.h"

#include <stdlib.h>

/* Timeouts, in intervals: a round's wait for its uploads, and the time for which a node is avoided
 * after a failure. */
#define ORDER_INTERVALS_MAX 5
#define AVOID_INTERVALS     10
#define SKEW_INTERVALS      10 /* see coordinator_is_future */
#define SLOW_INTERVALS      10 /* the age of the last restore point that is reported */
#define SURVEY_INTERVALS    10 /* between two looks for objects that others have added */
/* The pause after a search for stray objects, as a multiple of its duration, and at most. */
#define STRAY_PAUSE_FACTOR 200
#define STRAY_PAUSE_MAX    (3600000 * MS)
/* After this many rounds without a write, only every IDLE_ROUNDS_PER_INDEX-th round appends. */
#define IDLE_ROUNDS_MIN       60
#define IDLE_ROUNDS_PER_INDEX 4 /* the lag of a standby stays below 5 intervals */

static void free_objects(struct buf *objects)
{
    for (size_t i = 0; i < ARRAY_COUNT(*objects, struct data_object); i++)
        data_object_deinit(&ARRAY_AT(*objects, struct data_object)[i]);
    buf_deinit(objects);
}

void coordinator_free(struct backup *b)
{
    struct backup_coordinator *c = b->coordinator;
    if (!c) return;
    for (size_t at = 0; at <= NODE_POSITIONS; at++) buf_deinit(&c->uploader[at].report.offers);
    free_objects(&c->queue);
    free_objects(&c->index.objects);
    buf_deinit(&c->index.starts);
    catalog_free(c->index.catalog);
    buf_deinit(&c->view.cursors);
    damage_deinit(&c->index.losses.record);
    damage_deinit(&c->index.losses.unstored);
    damage_deinit(&c->replacement.marks);
    buf_deinit(&c->view.ranges);
    buf_deinit(&c->view.damaged);
    buf_deinit(&c->view.fulls);
    mem_free(c);
    b->coordinator = NULL;
}

/* ---- the catalog's summary ---- */

static void view_spans(struct catalog_view *v, const struct catalog *catalog)
{
    struct log_cursor *last = NULL;
    buf_clear(&v->cursors);
    for (uint16_t slot = 0; slot < SLOT_COUNT;) {
        struct catalog_span s = catalog_span_at(catalog, slot);
        struct log_cursor cursor = {
            s.slot_lo, s.slot_hi, s.group, {s.position, s.origin}, s.shipped_ts};
        memset(v->has_base + s.slot_lo, s.has_base, (size_t)(s.slot_hi - s.slot_lo));
        if (last && last->group == cursor.group && last->ts == cursor.ts) {
            last->slot_hi = cursor.slot_hi;
        } else {
            buf_append(&v->cursors, &cursor, sizeof cursor);
            last = (struct log_cursor *)(void *)(v->cursors.data + v->cursors.size) - 1;
        }
        slot = s.slot_hi;
    }
}

bool coordinator_is_future(const struct backup_coordinator *c, int64_t ms)
{
    const struct node *n = c->backup->node;
    int64_t skew_ms = (int64_t)(backup_patience(n, SKEW_INTERVALS) / MS);
    return ms > backup_now_ms(n) + skew_ms && ms > c->view.status.restorable_ms + skew_ms;
}

static void view_fulls(struct backup_coordinator *c, const struct catalog *catalog)
{
    struct catalog_view *v = &c->view;
    const struct catalog_full *fulls = catalog_fulls(catalog, &v->full_count);
    v->last_began_ms = v->last_full_ms = 0;
    v->last_full_bytes = 0;
    v->restorable = (struct catalog_full){0};
    v->oldest_ms = v->full_count ? commit_ts_ms(fulls[0].base_ts_min) : 0;
    for (uint32_t i = 0; i < v->full_count; i++) {
        struct catalog_full f = fulls[i];
        if (coordinator_is_future(c, f.began_ms)) f.began_ms = f.from_ms;
        v->last_began_ms = f.began_ms;
        v->last_full_bytes = f.base_bytes;
        if (full_is_restorable(&f) && f.to_ms == v->status.restorable_ms) v->restorable = f;
        if (f.to_ms >= f.from_ms && f.to_ms >= f.began_ms) v->last_full_ms = f.began_ms;
    }
    if (v->status.pending_full) v->last_began_ms = v->status.pending_began_ms;
}

static void view_history(struct catalog_view *v, const struct catalog *catalog,
                         const struct archive_damage *damage)
{
    uint32_t count;
    const struct catalog_full *fulls = catalog_fulls(catalog, &count);
    damage_divide(damage, catalog, &v->ranges, &v->damaged);
    v->lost_ms = damage->lost_ms;
    v->losses_are_accepted = damage->is_accepted;
    v->restorable_is_marked = damage_clip(damage, v->restorable).to_ms < v->restorable.to_ms;
    buf_clear(&v->fulls);
    for (uint32_t i = count > VIEW_FULLS_MAX ? count - VIEW_FULLS_MAX : 0; i < count; i++) {
        struct catalog_full f = damage_clip(damage, fulls[i]);
        buf_append(&v->fulls, &f, sizeof f);
    }
}

static void log_changes(struct backup_coordinator *c, const struct catalog_status *old)
{
    struct node *n = c->backup->node;
    const struct catalog_status *status = &c->view.status;
    if (status->restorable_ms < old->restorable_ms)
        node_log_event(n, LOG_LEVEL_WARN, "backup",
                       "backup: the target has lost restore points; check whether its objects were "
                       "deleted or its directory is not mounted, and run synod backup verify");
    if (status->gaps > old->gaps)
        node_log(
            n, LOG_LEVEL_WARN,
            "backup: there is a gap, because no node has the log that follows the last restore "
            "point; restore points resume after a full backup; check the backup target and "
            "backup-log-limit");
    if (old->pending_full && !status->pending_full)
        node_log(n, LOG_LEVEL_INFO, "backup: full backup %llu is complete with %llu bytes",
                 (unsigned long long)old->pending_full,
                 (unsigned long long)c->view.last_full_bytes);
    if (status->pending_full && status->pending_full != old->pending_full)
        node_log(n, LOG_LEVEL_INFO, "backup: full backup %llu started",
                 (unsigned long long)status->pending_full);
}

/* Indexes need no mark once a restore point has reached the time at which the clock was set. */
static void forget_unset_clock(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    if (!n->identity.clock_was_unset || c->view.status.restorable_ms < n->clock.set_at_ms) return;
    n->identity.clock_was_unset = false;
    identity_save_async(n);
}

static void refresh_view(struct backup_coordinator *c)
{
    struct catalog_view *v = &c->view;
    const struct catalog *catalog = c->index.catalog;
    struct catalog_status old = v->status;
    struct archive_floor floor = catalog_floor(catalog);
    v->status = catalog_status(catalog);
    view_spans(v, catalog);
    view_fulls(c, catalog);
    view_history(v, catalog, &c->index.losses.record);
    if (floor.index != v->floor.index || floor.ticket != v->floor.ticket) c->sweep.due_at = 0;
    v->floor = floor;
    if (v->status.pending_full != old.pending_full) c->full_bytes = 0;
    if (old.last_index) log_changes(c, &old);
    forget_unset_clock(c);
}

/* ---- polls ---- */

static void describe_error(struct backup_coordinator *c, char text[BACKUP_ERROR_BYTES])
{
    struct node *n = c->backup->node;
    char own[BACKUP_ERROR_BYTES];
    if (!address_is_proven(n) && address_problem(n))
        return backup_set_error(text, "%s", address_problem(n));
    if (c->fenced)
        return backup_set_error(
            text,
            "another cluster has written to this backup, such as one that started from a copy "
            "of these disks, or these disks were set back; this cluster is not backed up; "
            "stop it if it is the copy, return to the backup's newer state with synod recover, or "
            "run SYNOD BACKUP FORK to start a new backup folder");
    if (check_has_failed(c))
        return backup_set_error(text,
                                "the newest restore point is unusable, so a new full backup "
                                "follows; check the backup target: %s",
                                c->check.finding[0] ? c->check.finding
                                                    : "synod backup verify names the objects");
    if (backup_has_key(n, n->ring.custody.key, own))
        strcpy(own, c->index_error[0]   ? c->index_error
                    : c->prune_error[0] ? c->prune_error
                    : c->check.error[0] ? c->check.error
                                        : c->replacement.problem);
    if (own[0]) return backup_set_error(text, "node %u: %s", n->identity.node, own);
    for (size_t at = 0; at <= NODE_POSITIONS; at++) {
        const struct uploader *u = &c->uploader[at];
        const char *error = u->report.error;
        if (!error[0] && n->now < u->avoid_until) error = u->upload_error;
        if (error[0] && assign_is_present(c, u))
            return backup_set_error(text, "node %u: %s", u->node, error);
    }
    if (c->disputed) backup_set_error(text, DISPUTE_TEXT);
}

/* Describes a problem that makes no operation fail. */
static void describe_warning(const struct node *n, struct backup_status *s)
{
    int64_t now_ms = backup_now_ms(n), ahead_ms = now_ms - n->wall_ms;
    if (ahead_ms > CLOCK_SHIFT_MS_MIN)
        backup_set_error(s->error,
                         "the times of new restore points are %lld s too late, because the clocks "
                         "were once ahead; synod restore --to rejects such times without --force",
                         (long long)(ahead_ms / 1000));
    else if (s->state == BACKUP_RUNNING &&
             now_ms - s->point_ms > (int64_t)(backup_patience(n, SLOW_INTERVALS) / MS))
        backup_set_error(s->error, "the uploads are behind; check that the backup target responds "
                                   "and that every group has a leader");
}

static void describe(struct backup_coordinator *c, struct backup_status *s)
{
    const struct catalog_view *v = &c->view;
    *s = (struct backup_status){
        .cluster = c->index.archive.cluster,
        .point_ms = v->status.restorable_ms,
        .last_full_ms = v->last_full_ms,
        .fulls = v->full_count,
        .gaps = v->status.gaps,
        .full_in_progress = v->status.pending_full,
        .full_percent = (uint8_t)(100 * v->status.pending_slots / SLOT_COUNT),
        .full_bytes = v->status.pending_full ? c->full_bytes : v->last_full_bytes,
        .uploaded_bytes = c->uploaded_bytes,
        .errors = c->errors,
        .fenced = c->fenced,
        .damaged = check_has_failed(c),
        .damages = c->check.damage.count,
        .checked_ms = c->check.progress.checked_ms,
        .check_is_behind = check_is_behind(c),
        .oldest_ms = v->oldest_ms};
    if (s->fenced || s->damaged) s->point_ms = s->last_full_ms = 0;
    describe_error(c, s->error);
    s->state = s->error[0]                            ? BACKUP_FAILING
               : v->status.needs_full || !s->point_ms ? BACKUP_STARTING
                                                      : BACKUP_RUNNING;
    if (!s->error[0]) describe_warning(c->backup->node, s);
}

static void send_polls(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    struct backup_message m = {.type = BACKUP_POLL,
                               .owner = c->owner,
                               .number = c->round.poll_number = ++c->last_number,
                               .poll = {.ballot = n->group[0]->leadership.ballot,
                                        .index = c->claimed ? c->view.status.last_index : 0,
                                        .key = c->polled_key = n->ring.custody.key,
                                        .cursors = c->view.cursors}};
    describe(c, &m.poll.status);
    bool is_failing = m.poll.status.error[0];
    if (!is_failing) losses_describe(c, m.poll.status.error);
    NODE_FOR_EACH (n, id)
        if (node_is_member(n, id)) backup_send(c->backup, id, &m);
    c->round.poll_at = n->now + backup_interval(n);
    if (!c->round.polled_at) c->round.polled_at = n->now;

    if (is_failing && !c->was_failing)
        node_log_event(n, LOG_LEVEL_WARN, "backup", "backup: %s", m.poll.status.error);
    if (!is_failing && c->was_failing)
        node_log_event(n, LOG_LEVEL_INFO, "backup", "backup: the errors have ended");
    c->was_failing = is_failing;
}

/* ---- reports and results ---- */

static void end_base_order(struct backup_coordinator *c, struct uploader *u)
{
    if (u->base_order) assign_mark_base(c, u->base_lo, u->base_hi, false);
    u->base_order = 0;
}

/* The report also shows which orders were lost, or ended with a result that was lost. */
static void on_report(struct backup_coordinator *c, struct uploader *u, struct backup_message *m)
{
    buf_deinit(&u->report.offers);
    u->report = m->report;
    m->report.offers = (struct buf){0};
    u->report_number = m->number;
    u->reported_at = c->backup->node->now;
    /* Every report repeats its request, so a request that is merely early is taken later. */
    if (u->report.requested_ms > c->requested_ms &&
        !coordinator_is_future(c, u->report.requested_ms))
        c->requested_ms = u->report.requested_ms;
    if (u->log_order < m->number && u->log_order != u->report.log_order) u->log_order = 0;
    if (u->base_order < m->number && u->base_order != u->report.base_order) end_base_order(c, u);
}

/* Takes the object. An object that does not fit is uploaded again later. */
static void enqueue(struct backup_coordinator *c, struct data_object *o)
{
    if (!o->piece_count || c->queue_pieces + o->piece_count > CATALOG_BATCH_PIECES_MAX)
        return data_object_deinit(o);
    const struct piece *p = &o->pieces[0];
    if (p->kind == PIECE_BASE) c->full_bytes += o->size;
    if (p->kind == PIECE_BASE && p->last) assign_mark_base(c, p->slot_lo, p->slot_hi, true);
    c->uploaded_bytes += o->size;
    c->queue_pieces += o->piece_count;
    buf_append(&c->queue, o, sizeof *o);
    *o = (struct data_object){0};
}

static void on_result(struct backup_coordinator *c, struct uploader *u, struct backup_message *m)
{
    struct node *n = c->backup->node;
    struct backup_result *r = &m->result;
    if (r->error[0]) {
        c->errors++;
        c->backup->stall = (struct stall){0}; /* the store is the cause */
        u->avoid_until = n->now + backup_patience(n, AVOID_INTERVALS);
        memcpy(u->upload_error, r->error, sizeof u->upload_error);
    } else if (r->object.size) {
        u->upload_error[0] = 0;
    }
    if (r->ended && m->number == u->log_order) u->log_order = 0;
    if (r->ended && m->number == u->base_order) {
        end_base_order(c, u);
        c->may_order_bases |= r->object.piece_count > 0;
    }
    c->round.has_more |= r->has_more;
    enqueue(c, &r->object);
}

void coordinator_receive(struct backup *b, uint16_t from, struct backup_message *m)
{
    struct backup_coordinator *c = b->coordinator;
    if (!c || m->owner != c->owner || !node_is_member(b->node, from)) return;
    (m->type == BACKUP_REPORT ? on_report : on_result)(c, assign_uploader(c, from), m);
    node_schedule_tick(b->node, 0);
}

/* ---- the index ---- */

/* Records a shift of the commit clock before an index adds restore points to it. */
static enum archive_result record_shift(struct index_job *j)
{
    int64_t end_ms = clock_shift_end_ms(&j->shift);
    if (!clock_shift_matters(&j->shift) || llabs(end_ms - j->shift_end_ms) <= CLOCK_SHIFT_MS_MIN)
        return ARCHIVE_OK;
    enum archive_result result = clock_shift_record(j->catalog, j->shift, &j->error);
    if (result == ARCHIVE_OK) j->shift_end_ms = end_ms;
    return result;
}

/* The new starts get an index of their own, because they are outdated if they must be retried. */
static enum archive_result append_batch(struct index_job *j)
{
    struct data_object starts = {.piece_count = (uint32_t)ARRAY_COUNT(j->starts, struct piece),
                                 .pieces = ARRAY_AT(j->starts, struct piece)};
    struct catalog_batch batch = {j->now_ms, j->begin_full,
                                  ARRAY_AT(j->objects, struct data_object),
                                  (uint32_t)ARRAY_COUNT(j->objects, struct data_object)};
    enum archive_result result = record_shift(j);
    if (result == ARCHIVE_OK && (batch.begin_full || batch.object_count))
        result = catalog_append(j->catalog, &batch, &j->error);
    if (result != ARCHIVE_OK || !starts.piece_count) return result;
    batch = (struct catalog_batch){.now_ms = j->now_ms, .objects = &starts, .object_count = 1};
    return catalog_append(j->catalog, &batch, &j->error);
}

static enum archive_result prune(struct index_job *j)
{
    enum archive_result result = catalog_prune(j->catalog, j->retention, j->now_ms, &j->error);
    return result == ARCHIVE_OK ? clock_shift_prune(j->catalog, &j->error) : result;
}

static enum archive_result survey(struct index_job *j)
{
    enum archive_result result = dispute_check(&j->archive, &j->error);
    if (result == ARCHIVE_FAILED) return result;
    j->disputed = result == ARCHIVE_REFUSED;
    result = losses_read(j, &j->error);
    return result == ARCHIVE_OK && j->checks_end ? catalog_check_end(j->catalog, &j->error)
                                                 : result;
}

/* The claim ends the evidence that the archive was emptied, so the record comes first. */
static enum archive_result claim(struct index_job *j)
{
    enum archive_result result = losses_read(j, &j->error);
    if (result == ARCHIVE_OK) result = losses_record(j, &j->error);
    return result == ARCHIVE_OK ? catalog_succeed(j->catalog, j->owner, j->now_ms, &j->error)
                                : result;
}

static enum archive_result run_task(struct index_job *j)
{
    if (j->catalog) catalog_note_clock(j->catalog, j->clock_set_at_ms);
    switch (j->task) {
    case INDEX_LOAD:
        catalog_free(j->catalog);
        return catalog_load(&j->archive, &j->catalog, &j->error);
    case INDEX_CLAIM: return claim(j);
    case INDEX_DISPUTE: return dispute_open(&j->archive, &j->error);
    case INDEX_APPEND: break;
    }
    enum archive_result result = j->surveys ? survey(j) : ARCHIVE_OK;
    j->prune &= !j->disputed;
    if (result != ARCHIVE_OK) return result;
    /* A failure must not keep a full target from being pruned. */
    (void)losses_record(j, &(struct object_error){0});
    return append_batch(j);
}

static void run_index_job(void *ctx) /* on a pool thread */
{
    struct index_job *j = &((struct backup_coordinator *)ctx)->index;
    j->result = run_task(j);
    j->prune_result = j->result == ARCHIVE_OK && j->prune ? prune(j) : ARCHIVE_OK;
}

/* Discards the job's objects. From now on, the catalog tells which slots have a base. */
static void end_batch(struct backup_coordinator *c)
{
    struct index_job *j = &c->index;
    for (size_t i = 0; i < ARRAY_COUNT(j->objects, struct data_object); i++) {
        const struct piece *p = ARRAY_AT(j->objects, struct data_object)[i].pieces;
        if (p->kind == PIECE_BASE && p->last) assign_mark_base(c, p->slot_lo, p->slot_hi, false);
    }
    free_objects(&j->objects);
    j->begin_full = false;
}

static void on_dispute_done(struct backup_coordinator *c)
{
    if (c->index.result == ARCHIVE_OK) return;
    c->errors++;
    node_log(c->backup->node, LOG_LEVEL_WARN,
             "backup: cannot stop the other cluster from pruning; stop that cluster: %s",
             c->index.error.text);
}

static void on_index_job_done(void *ctx)
{
    struct backup_coordinator *c = ctx;
    struct index_job *j = &c->index;
    struct node *n = c->backup->node;
    node_begin_event(n);
    node_schedule_tick(n, 0);
    j->running = false;
    if (j->task == INDEX_DISPUTE) return on_dispute_done(c);
    c->loaded = j->task == INDEX_LOAD && j->result == ARCHIVE_OK;
    c->record = RECORD_UNCONFIRMED;
    if (c->loaded) return;
    backup_set_error(c->index_error, "%s", j->result == ARCHIVE_OK ? "" : j->error.text);
    if (j->prune_result != ARCHIVE_OK) backup_set_error(c->prune_error, "%s", j->error.text);
    if (j->result == ARCHIVE_OK && j->prune && j->prune_result == ARCHIVE_OK) c->prune_error[0] = 0;
    c->disputed = j->disputed;
    c->errors += j->result != ARCHIVE_OK || j->prune_result != ARCHIVE_OK;
    buf_deinit(&j->starts);
    if (j->result != ARCHIVE_FAILED) end_batch(c);
    if (j->result == ARCHIVE_OK) {
        if (j->task == INDEX_CLAIM) c->round.poll_at = 0, c->check.is_outdated = true;
        c->claimed = c->may_order_bases = true;
        refresh_view(c);
        return;
    }
    c->round.has_more = false;
    c->backup->stall = (struct stall){0};
    c->claimed &= j->result != ARCHIVE_FENCED;
    c->claim_at = n->now + backup_interval(n);
}

static void start_index_job(struct backup_coordinator *c, enum index_task task)
{
    struct index_job *j = &c->index;
    struct node *n = c->backup->node;
    j->running = true;
    j->task = task;
    j->owner = c->owner;
    j->now_ms = backup_now_ms(n);
    j->shift = (struct clock_shift){n->wall_ms, j->now_ms};
    j->clock_set_at_ms = n->clock.set_at_ms;
    losses_prepare(c);
    if (j->begin_full && c->requested_ms > j->now_ms) j->now_ms = c->requested_ms;
    if (task != INDEX_APPEND) j->prune = false;
    j->checks_end = c->stray.found > c->view.status.last_index + 1;
    c->stray.found = 0;
    j->surveys =
        task == INDEX_APPEND && (j->prune || j->checks_end ||
                                 n->now >= c->surveyed_at + backup_patience(n, SURVEY_INTERVALS));
    if (j->surveys) c->surveyed_at = n->now;
    j->work =
        (struct io_work){.run = run_index_job, .done = on_index_job_done, .ctx = c, .remote = true};
    io_work(n->io, &j->work);
}

static bool has_all_cursors(const struct catalog_view *v)
{
    for (size_t i = 0; i < ARRAY_COUNT(v->cursors, struct log_cursor); i++)
        if (!ARRAY_AT(v->cursors, struct log_cursor)[i].ts) return false;
    return true;
}

/* Returns true if an erasure has ended that the full backup does not reflect yet. */
static bool erasure_awaits_base(const struct ring_erasure *e, const struct catalog_full *f)
{
    for (int i = 0; i < RING_ERASURE_STEPS; i++)
        if (e->steps[i].erased_ms && e->steps[i].ticket > f->ticket_min) return true;
    return false;
}

/* A scheduled full backup would save little while its log costs less than half of its base. The
 * daily upload thus follows the changes. An erasure needs a new base, so that the old one expires.
 */
static bool postpones_full(const struct backup_coordinator *c)
{
    const struct node *n = c->backup->node;
    const struct catalog_full *f = &c->view.restorable;
    const struct ring_erasure *e = &n->ring.erasure;
    int64_t interval_ms = 1000 * setting_number(n, backup_setting(SETTING_BACKUP_FULL_INTERVAL_S));
    return f->id && backup_now_ms(n) < f->began_ms + FULL_POSTPONED_INTERVALS_MAX * interval_ms &&
           coordinator_log_cost_bytes(c, c->view.status.last_index - f->id) < f->base_bytes / 2 &&
           !erasure_awaits_base(e, f);
}

/* An index names about one object with the log of each node, and one part of a base. */
uint64_t coordinator_log_cost_bytes(const struct backup_coordinator *c, uint64_t indexes)
{
    const struct node *n = c->backup->node;
    uint64_t requests_per_index = 2;
    NODE_FOR_EACH (n, id) requests_per_index += node_is_member(n, id);
    return c->view.restorable.log_bytes + indexes * requests_per_index * SCRUB_REQUEST_BYTES;
}

static bool full_is_due(const struct backup_coordinator *c)
{
    const struct node *n = c->backup->node;
    const struct catalog_view *v = &c->view;
    int64_t interval_ms = 1000 * setting_number(n, backup_setting(SETTING_BACKUP_FULL_INTERVAL_S));
    if (v->status.pending_full || !has_all_cursors(v)) return false;
    if (v->status.needs_full) return true;
    /* Each full backup gets a restore point before the next one begins. */
    if (v->last_full_ms != v->last_began_ms) return false;
    if (v->status.needs_signed_full) return true;
    if (c->requested_ms > v->last_began_ms || check_wants_full(c)) return true;
    return interval_ms && backup_now_ms(n) >= v->last_began_ms + interval_ms && !postpones_full(c);
}

/* Returns true if the object's log continues the shipped log, and then extends that. */
static bool extends_log(uint64_t shipped_ts[SLOT_COUNT], const struct data_object *o)
{
    if (o->pieces[0].kind == PIECE_BASE) return true;
    uint64_t *ts = mem_dup(shipped_ts, SLOT_COUNT * sizeof *ts);
    bool connects = true;
    for (const struct piece *p = o->pieces; p < o->pieces + o->piece_count; p++) {
        for (uint16_t slot = p->slot_lo; slot < p->slot_hi; slot++) {
            connects &= p->from_ts <= ts[slot];
            if (p->to_ts > ts[slot]) ts[slot] = p->to_ts;
        }
    }
    if (connects) memcpy(shipped_ts, ts, SLOT_COUNT * sizeof *ts);
    mem_free(ts);
    return connects;
}

/* Moves the queue into the job. An object whose predecessor was lost on the way is left out,
 * because the catalog would record a gap. */
static void take_queue(struct backup_coordinator *c)
{
    uint64_t *shipped_ts = mem_zalloc(SLOT_COUNT * sizeof *shipped_ts);
    for (size_t i = 0; i < ARRAY_COUNT(c->view.cursors, struct log_cursor); i++) {
        const struct log_cursor *cursor = &ARRAY_AT(c->view.cursors, struct log_cursor)[i];
        for (uint16_t slot = cursor->slot_lo; slot < cursor->slot_hi; slot++)
            shipped_ts[slot] = cursor->ts;
    }
    for (size_t i = 0; i < ARRAY_COUNT(c->queue, struct data_object); i++) {
        struct data_object *o = &ARRAY_AT(c->queue, struct data_object)[i];
        if (extends_log(shipped_ts, o))
            buf_append(&c->index.objects, o, sizeof *o);
        else
            data_object_deinit(o);
    }
    buf_clear(&c->queue);
    c->queue_pieces = 0;
    mem_free(shipped_ts);
}

/* Returns true if the job would only record that nothing was written, and can be omitted. The next
 * round covers the same log again. */
static bool skips_idle_round(struct backup_coordinator *c)
{
    const struct index_job *j = &c->index;
    bool is_idle = j->result == ARCHIVE_OK && !j->starts.size && !j->begin_full && !j->prune &&
                   !c->round.has_more && !c->view.status.pending_full;
    for (size_t i = 0; i < ARRAY_COUNT(j->objects, struct data_object); i++)
        is_idle &= ARRAY_AT(j->objects, struct data_object)[i].size == 0;
    /* A round without any object has made no progress, so the next one must not be omitted. */
    c->round.idle_count = is_idle && j->objects.size ? c->round.idle_count + 1 : 0;
    return c->round.idle_count > IDLE_ROUNDS_MIN && c->round.idle_count % IDLE_ROUNDS_PER_INDEX;
}

/* Returns how many of the newest full backups span that many intervals of the schedule. The span of
 * a postponed one is limited by its indexes, which no jump of the clocks can add to. */
static uint32_t fulls_to_keep(const struct backup_coordinator *c, uint32_t intervals)
{
    const struct node *n = c->backup->node;
    uint64_t interval_ms =
        1000 * (uint64_t)setting_number(n, backup_setting(SETTING_BACKUP_FULL_INTERVAL_S));
    uint64_t index_ms = IDLE_ROUNDS_PER_INDEX * backup_interval(n) / MS;
    uint64_t end_index = c->view.status.last_index;
    int64_t end_ms = backup_now_ms(n);
    uint32_t count, spanned = 0, kept = 0;
    const struct catalog_full *fulls = catalog_fulls(c->index.catalog, &count);
    for (; interval_ms && spanned < intervals && kept < count; kept++) {
        const struct catalog_full *f = &fulls[count - 1 - kept];
        uint64_t indexes = u64_min(end_index - f->id, f->base_bytes / 2 / SCRUB_REQUEST_BYTES);
        uint64_t span_ms = u64_min((uint64_t)(end_ms - f->began_ms), indexes * index_ms);
        spanned += (uint32_t)u64_max(1, u64_min(span_ms / interval_ms, intervals));
        end_index = f->id, end_ms = f->began_ms;
    }
    return spanned < intervals ? intervals : kept;
}

static void append(struct backup_coordinator *c)
{
    struct index_job *j = &c->index;
    if (!j->objects.size) take_queue(c);
    j->begin_full = full_is_due(c);
    /* The catalog's refusal would also discard the log in the same index. */
    if (j->begin_full && !retention_admits_full(c->view.full_count, c->view.status.needs_full)) {
        j->begin_full = false;
        backup_set_error(c->prune_error, "there are too many full backups; run synod backup prune, "
                                         "or lower the option backup-retention-seconds");
    }
    /* Pruning does not wait for an upload, which cannot succeed if the target is full. */
    j->retention = retention_of(c->backup->node);
    j->retention.fulls = fulls_to_keep(c, j->retention.fulls);
    j->retention.damage = &j->losses.record;
    j->retention.replacement = replacement_find(c, j->retention);
    /* An older full backup may be the only one that can still be restored. */
    j->prune = j->retention.replacement && !check_has_failed(c) && !c->disputed;
    if (skips_idle_round(c)) end_batch(c);
    if (j->objects.size || j->starts.size || j->begin_full || j->prune)
        start_index_job(c, INDEX_APPEND);
    else
        c->round.has_more = false;
}

/* ---- sweeping ---- */

static void run_sweep(void *ctx) /* on a pool thread */
{
    struct sweep_job *j = &((struct backup_coordinator *)ctx)->sweep;
    j->result = archive_sweep(&j->archive, j->floor, SWEEP_STEP_OBJECTS, &j->totals, &j->error);
}

static void on_swept(void *ctx)
{
    struct backup_coordinator *c = ctx;
    struct sweep_job *j = &c->sweep;
    struct node *n = c->backup->node;
    node_begin_event(n);
    node_schedule_tick(n, 0);
    j->running = false;
    backup_set_error(c->prune_error, "%s", j->result == ARCHIVE_FAILED ? j->error.text : "");
    c->errors += j->result == ARCHIVE_FAILED;
    if (j->result == ARCHIVE_OK) j->due_at = 0;
    if (j->result == ARCHIVE_FAILED) j->due_at = n->now + backup_patience(n, AVOID_INTERVALS);
}

static void sweep_tick(struct backup_coordinator *c)
{
    struct sweep_job *j = &c->sweep;
    struct node *n = c->backup->node;
    if (j->running || n->now < j->due_at || c->view.floor.index <= 1) return;
    *j = (struct sweep_job){.work = {.run = run_sweep, .done = on_swept, .ctx = c, .remote = true},
                            .running = true,
                            .due_at = UINT64_MAX,
                            .archive = c->index.archive,
                            .floor = c->view.floor};
    io_work(n->io, &j->work);
}

/* The view may lack the index that is being written. */
struct archive_tickets backup_archive_tickets(struct node *n)
{
    const struct backup_coordinator *c = backup_of(n) ? backup_of(n)->coordinator : NULL;
    if (!c || !c->view.status.last_index || c->fenced || c->view.status.owner != c->owner ||
        c->index.archive.cluster != n->ring.backup_id)
        return (struct archive_tickets){0};
    enum object_versions versions = object_store_versions(n->config.backup_store);
    bool is_swept = !c->sweep.running && c->sweep.result == ARCHIVE_END &&
                    (versions == OBJECT_VERSIONS_NONE || versions == OBJECT_VERSIONS_DELETED);
    return (struct archive_tickets){c->view.status.ticket + 2,
                                    is_swept ? c->sweep.floor.ticket : 0};
}

/* ---- stray objects ---- */

static void run_stray_search(void *ctx) /* on a pool thread */
{
    struct stray_job *j = &((struct backup_coordinator *)ctx)->stray;
    j->result = archive_find_highest(&j->archive, j->next, &j->highest, &(struct object_error){0});
}

/* The appends report a target that fails. */
static void on_stray_search_done(void *ctx)
{
    struct backup_coordinator *c = ctx;
    struct stray_job *j = &c->stray;
    struct node *n = c->backup->node;
    node_begin_event(n);
    node_schedule_tick(n, 0);
    uint64_t cost = j->result == ARCHIVE_OK ? n->now - j->began_at : 0;
    j->running = false;
    j->found = j->highest;
    j->due_at = n->now + u64_max(backup_patience(n, SURVEY_INTERVALS),
                                 u64_min(STRAY_PAUSE_FACTOR * cost, STRAY_PAUSE_MAX));
}

static void stray_tick(struct backup_coordinator *c)
{
    struct stray_job *j = &c->stray;
    struct node *n = c->backup->node;
    if (!j->due_at) j->due_at = n->now + backup_patience(n, SURVEY_INTERVALS);
    if (j->running || j->found || c->sweep.running || n->now < j->due_at) return;
    j->work = (struct io_work){
        .run = run_stray_search, .done = on_stray_search_done, .ctx = c, .remote = true};
    j->running = true;
    j->began_at = n->now;
    j->archive = c->index.archive;
    j->next = c->view.status.last_index + 1;
    io_work(n->io, &j->work);
}

/* ---- rounds ---- */

/* Returns true once the marks have had time to be applied, and the nodes to report. */
static bool round_is_due(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    const struct round *r = &c->round;
    if (r->has_more) return true;
    if (!r->polled_at || !node_due(n, r->polled_at + backup_interval(n) / 10)) return false;
    NODE_FOR_EACH (n, id)
        if (node_is_member(n, id) && node_is_reachable(n, id) &&
            assign_uploader(c, id)->report_number != r->poll_number)
            return node_due(n, r->polled_at + backup_interval(n) / 2);
    return true;
}

static void begin_round(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    struct round *r = &c->round;
    if (!r->has_more) r->polled_at = 0;
    r->has_more = false;
    r->first_order = c->last_number + 1;
    r->orders_deadline = n->now + backup_patience(n, ORDER_INTERVALS_MAX);
    c->may_order_bases = true;
    if (c->index.objects.size) return; /* the last index failed, and comes first */
    assign_logs(c, &c->index.starts);
    r->has_more = c->index.starts.size; /* a full backup follows */
}

static bool orders_have_ended(struct backup_coordinator *c)
{
    for (size_t at = 0; at <= NODE_POSITIONS; at++) {
        const struct uploader *u = &c->uploader[at];
        if (u->log_order >= c->round.first_order && assign_is_present(c, u))
            return node_due(c->backup->node, c->round.orders_deadline);
    }
    return true;
}

static void order_bases(struct backup_coordinator *c)
{
    c->may_order_bases = false;
    for (size_t at = 0; at <= NODE_POSITIONS; at++) {
        struct uploader *u = &c->uploader[at];
        struct node *n = c->backup->node;
        if (n->now > u->reported_at + backup_patience(n, AVOID_INTERVALS)) end_base_order(c, u);
    }
    if (c->view.status.pending_full) assign_bases(c);
}

static void run_rounds(struct backup_coordinator *c)
{
    struct round *r = &c->round;
    if (coordinator_is_future(c, c->requested_ms)) c->requested_ms = 0;
    if (!c->index.running && !r->orders_deadline && round_is_due(c)) begin_round(c);
    if (r->orders_deadline && orders_have_ended(c)) {
        r->orders_deadline = 0;
        append(c);
    }
    if (c->may_order_bases) order_bases(c);
    sweep_tick(c);
    stray_tick(c);
    check_tick(c);
    replacement_tick(c);
}

/* ---- taking over ---- */

static bool may_coordinate(const struct node *n)
{
    return n->config.backup_store && n->ring.epoch && n->group_count && n->group[0]->leading;
}

static struct backup_coordinator *coordinator_new(struct backup *b)
{
    struct node *n = b->node;
    struct backup_coordinator *c = mem_zalloc(sizeof *c);
    c->backup = b;
    c->term = n->group[0]->term;
    c->owner = io_random(n->io) | 1;
    c->election = (struct election){n->group[0]->leadership.ballot, n->group[0]->shard->applied};
    c->index.archive = backup_archive(n, n->ring.backup_id);
    c->round.poll_at = n->now + backup_interval(n); /* or as soon as the claim succeeds */
    return c;
}

void coordinator_reload_index(struct backup *b)
{
    struct backup_coordinator *c = b->coordinator;
    if (!c || c->owner != b->claim.owner || c->index.running) return;
    c->claimed = false;
    c->claim_at = b->node->now + backup_interval(b->node);
}

/* A fenced coordinator looks again now and then, because the other cluster's folder may be moved.
 * It renews the dispute each time, so it stays resolved only if the conflict has ended. */
static void take_over(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    if (!c->loaded) return start_index_job(c, INDEX_LOAD);
    enum custody_verdict verdict = custody_decide(c);
    if (verdict == CUSTODY_WAIT) return;
    c->loaded = false;
    c->fenced = verdict == CUSTODY_FOREIGN;
    if (c->fenced) c->claim_at = n->now + backup_patience(n, AVOID_INTERVALS);
    start_index_job(c, c->fenced ? INDEX_DISPUTE : INDEX_CLAIM);
}

static bool is_current(const struct backup_coordinator *c)
{
    const struct node *n = c->backup->node;
    return may_coordinate(n) && c->term == n->group[0]->term &&
           c->index.archive.cluster == n->ring.backup_id &&
           c->index.archive.signing_key == n->ring.custody.key;
}

const struct catalog_view *coordinator_view(const struct node *n)
{
    const struct backup_coordinator *c = backup_of(n) ? backup_of(n)->coordinator : NULL;
    return c && is_current(c) && c->view.status.last_index && !c->fenced ? &c->view : NULL;
}

void coordinator_tick(struct backup *b)
{
    struct node *n = b->node;
    struct backup_coordinator *c = b->coordinator;
    if (c && !is_current(c)) {
        c->sweep.totals.is_cancelled = true;
        if (c->index.running || c->sweep.running || c->stray.running || c->check.job.running ||
            c->replacement.running)
            return;
        coordinator_free(b);
    }
    if (!may_coordinate(n)) return;
    if (!n->ring.backup_id) return custody_request_id(b);
    if (!b->coordinator) b->coordinator = coordinator_new(b);
    c = b->coordinator;
    if (c->round.poll_at > n->now + backup_interval(n)) c->round.poll_at = 0; /* it was shortened */
    bool may_write = custody_tick(c) && address_is_proven(n);
    /* The nodes learn of a new key before they receive another order. */
    if (n->now >= c->round.poll_at || c->polled_key != n->ring.custody.key) send_polls(c);
    node_schedule_tick(n, c->round.poll_at);
    if (!may_write) return;
    if (c->claimed)
        run_rounds(c);
    else if (!c->index.running && node_due(n, c->claim_at))
        take_over(c);
}
