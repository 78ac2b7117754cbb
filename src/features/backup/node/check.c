/* The coordinator's check of the newest restore point (src/features/backup/README.md#the-check).
 *
 * Two scrubs take turns in one job. The first follows the appends with one request per object, so a
 * lost upload is found within seconds. The second, the patrol, downloads the newest full backup and
 * its log again and again at backup-check-rate.
 *
 * A new full backup replaces the objects, so the patrol then starts again. A new coordinator
 * continues from the progress in the custody record. */
#include "features/backup/node/coordinator.h"
#include "node/core/event_log.h"

#include <stdlib.h>

#define FRESH_STEP_BYTES  (64 * SCRUB_REQUEST_BYTES)
#define PATROL_STEP_BYTES (16 * SCRUB_REQUEST_BYTES)
/* In intervals: the pause between two patrols, and the time for which a key may be missing although
 * the nodes report the same one, because their reports lag behind a rotation. */
#define REST_INTERVALS        10
#define KEY_MISSING_INTERVALS 10
/* The first repair begins at once. The next waits twice this many intervals, and so on. */
#define BACKOFF_INTERVALS     5
#define BACKOFF_DOUBLINGS_MAX 10
/* With `backup-check-rate auto`, a pass takes at most half of the period (period_ms). */
#define AUTO_RATE_MIN (1u << 20)
#define PERIOD_MS_MAX (7 * 86400 * INT64_C(1000))
/* The intervals until a coordinator saves the progress. They double each time, because each save
 * changes the cluster map. A failover therefore loses at most half of a coordinator's work. */
#define SAVE_INTERVALS_MIN 10
#define SAVE_INTERVALS_MAX 640

/* ---- damage ---- */

static int64_t backoff_ms(const struct node *n, uint64_t streak)
{
    if (streak <= 1) return 0;
    uint64_t doublings = streak - 1 < BACKOFF_DOUBLINGS_MAX ? streak - 1 : BACKOFF_DOUBLINGS_MAX;
    return (int64_t)(backup_patience(n, BACKOFF_INTERVALS) / MS) << doublings;
}

bool check_has_failed(const struct backup_coordinator *c)
{
    return c->view.restorable.id && c->view.restorable.began_ms < c->check.damage.found_ms;
}

bool check_wants_full(const struct backup_coordinator *c)
{
    const struct node *n = c->backup->node;
    const struct ring_damage *d = &c->check.damage;
    return c->view.last_began_ms < d->found_ms &&
           backup_now_ms(n) >= d->found_ms + backoff_ms(n, d->streak);
}

/* Returns a time after the beginning of every full backup so far. */
static int64_t finding_ms(const struct backup_coordinator *c)
{
    int64_t now_ms = backup_now_ms(c->backup->node), began_ms = c->view.last_began_ms;
    if (coordinator_is_future(c, began_ms)) began_ms = c->view.last_full_ms; /* it is pending */
    return 1 + (now_ms > began_ms ? now_ms : began_ms);
}

/* The streak ends once a repair has lasted for the longest back-off. */
static void note_damage(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    struct check *k = &c->check;
    int64_t now_ms = backup_now_ms(n);
    int64_t full_ms = k->job.full.completed_ms - k->job.full.began_ms;
    int64_t repaired_ms = k->damage.found_ms + backoff_ms(n, k->damage.streak) + full_ms;
    if (now_ms > repaired_ms + backoff_ms(n, UINT64_MAX)) k->damage.streak = 0;
    k->damage.count++;
    k->damage.streak++;
    k->damage.found_ms = finding_ms(c);
    k->is_outdated = true;
    k->progress = k->saved = (struct ring_patrol){.since_ms = now_ms};
    backup_set_error(k->finding, "%s", k->job.error.text);
    node_log_event(
        n, LOG_LEVEL_ERROR, "backup",
        "backup: the newest restore point is unusable, so a new full backup starts in %lld s: "
        "%s",
        (long long)(backoff_ms(n, k->damage.streak) / 1000), k->finding);
    c->round.poll_at = 0;
}

/* ---- the pace ---- */

/* Returns the time in which the newest restore point should be read at least once. */
static int64_t period_ms(const struct node *n)
{
    int64_t ms = 1000 * setting_number(n, backup_setting(SETTING_BACKUP_FULL_INTERVAL_S));
    return ms && ms < PERIOD_MS_MAX ? ms : PERIOD_MS_MAX;
}

/* Returns true if the full backup has been read once, and is so large that the least rate could not
 * repeat that in each period. Its daily cost would otherwise follow its size. */
static bool may_slow_down(const struct backup_coordinator *c)
{
    const struct catalog_full *f = &c->view.restorable;
    return c->check.rate == SETTING_AUTO && c->check.progress.checked_ms >= f->completed_ms &&
           f->base_bytes / AUTO_RATE_MIN > (uint64_t)period_ms(c->backup->node) / 1000;
}

uint64_t check_auto_rate(const struct node *n, uint64_t cost_bytes)
{
    return u64_max(AUTO_RATE_MIN, 2 * cost_bytes / (uint64_t)(period_ms(n) / 1000));
}

/* Returns the bytes per second for the patrol. */
static uint64_t patrol_rate(const struct backup_coordinator *c)
{
    const struct node *n = c->backup->node;
    const struct check_job *j = &c->check.job;
    const struct catalog_full *f = &c->view.restorable;
    if (c->check.rate != SETTING_AUTO) return (uint64_t)c->check.rate;
    uint64_t indexes = j->patrol.last_index > j->start ? j->patrol.last_index - j->start : 0;
    uint64_t cost = f->base_bytes + coordinator_log_cost_bytes(c, indexes);
    if (may_slow_down(c)) cost /= 2 * FULL_POSTPONED_INTERVALS_MAX;
    return check_auto_rate(n, cost);
}

/* A fixed rate may be too low from the start. A slow target shows only in time. At the intended
 * pace, the last complete pass is at most one and a half periods old: a new full backup may have
 * cut the next one short. */
bool check_is_behind(const struct backup_coordinator *c)
{
    const struct node *n = c->backup->node;
    const struct check *k = &c->check;
    const struct catalog_full *f = &c->view.restorable;
    if (!k->has_progress || !k->rate) return false;
    if (k->rate != SETTING_AUTO &&
        (f->base_bytes + f->log_bytes) / (uint64_t)k->rate > (uint64_t)period_ms(n) / 1000)
        return true;
    int64_t rests_ms = (int64_t)(backup_patience(n, 2 * REST_INTERVALS) / MS);
    return backup_now_ms(n) - k->progress.since_ms > 2 * period_ms(n) + rests_ms;
}

/* ---- the progress ---- */

/* Continues the recorded pass, unless the archive has changed under it. */
static void resume(struct backup_coordinator *c)
{
    struct check *k = &c->check;
    const struct ring_patrol *p = &k->progress;
    if (!k->has_progress) {
        k->progress = k->saved = c->backup->node->ring.custody.patrol;
        k->has_progress = true;
    }
    if (!p->full || p->full != c->view.restorable.id || p->last_index > c->view.status.last_index)
        return;
    k->job.full = c->view.restorable;
    k->job.patrol = (struct scrub){
        .index = p->index, .object = (uint32_t)p->object, .last_index = p->last_index};
}

/* A short pass is not worth saving, unless a successor would take the check for being behind. */
static void save_progress(struct check *k, const struct node *n)
{
    const struct ring_patrol *p = &k->progress;
    if (n->now < k->save_at) return;
    int64_t short_ms = (int64_t)(backup_patience(n, SAVE_INTERVALS_MIN) / MS);
    bool is_long = p->full && backup_now_ms(n) - p->began_ms >= short_ms;
    if (k->save_intervals) {
        if (!is_long && llabs(p->since_ms - k->saved.since_ms) < period_ms(n) / 4) return;
        k->saved = *p;
    }
    k->save_intervals = k->save_intervals ? 2 * k->save_intervals : SAVE_INTERVALS_MIN;
    if (k->save_intervals > SAVE_INTERVALS_MAX) k->save_intervals = SAVE_INTERVALS_MAX;
    k->save_at = n->now + backup_patience(n, k->save_intervals);
}

/* ---- the job ---- */

static void skip_to(struct scrub *s, uint64_t index)
{
    if (s->index >= index) return;
    s->index = index;
    s->object = 0;
    memset(s->previous, 0, sizeof s->previous);
}

static void run_scrubs(struct check_job *j)
{
    j->patrol.cost_bytes = 0;
    if (!j->start) {
        j->result = scrub_find_start(&j->archive, j->first_index, &j->full, &j->start, &j->error);
        if (j->result != ARCHIVE_OK) return;
    }
    skip_to(&j->fresh, j->start);
    skip_to(&j->patrol, j->start);
    j->result = scrub_step(&j->archive, &j->fresh, FRESH_STEP_BYTES, &j->error);
    if (j->patrols && (j->result == ARCHIVE_OK || j->result == ARCHIVE_END))
        j->result = scrub_step(&j->archive, &j->patrol, PATROL_STEP_BYTES, &j->error);
}

/* A successor or `synod backup prune` may have pruned the full backup, and this coordinator learns
 * that only at its next append. A pruner records the floor before it deletes anything
 * (INV-CATALOG-3), so a catalog that is loaded after the failure shows it. */
bool check_was_pruned(const struct archive *a, uint64_t start, enum archive_result *result,
                      struct object_error *error)
{
    struct catalog *catalog;
    struct object_error cause;
    enum archive_result loaded = catalog_load(a, &catalog, &cause);
    if (loaded == ARCHIVE_FAILED) *result = loaded, *error = cause;
    if (loaded != ARCHIVE_OK) return false;
    bool was_pruned = catalog_status(catalog).first_index > start;
    catalog_free(catalog);
    return was_pruned;
}

static void run_check(void *ctx) /* on a pool thread */
{
    struct check_job *j = &((struct backup_coordinator *)ctx)->check.job;
    run_scrubs(j);
    if (j->result != ARCHIVE_DAMAGED) return;
    uint64_t start = j->start ? j->start : j->first_index;
    j->was_pruned = check_was_pruned(&j->archive, start, &j->result, &j->error);
}

/* The time that the step took counts towards its pause. */
static void schedule_patrol(struct backup_coordinator *c)
{
    struct check *k = &c->check;
    struct check_job *j = &k->job;
    struct ring_patrol *p = &k->progress;
    k->patrol_at = k->began_at + j->patrol.cost_bytes * 1000 * MS / patrol_rate(c);
    p->index = j->patrol.index;
    p->object = j->patrol.object;
    if (j->result != ARCHIVE_END) return;
    *p = (struct ring_patrol){.checked_ms = p->began_ms, .since_ms = p->began_ms};
    k->patrol_at += backup_patience(c->backup->node, REST_INTERVALS);
    j->patrol = (struct scrub){0};
}

static bool key_stays_missing(struct check *k, struct node *n)
{
    if (k->job.result != ARCHIVE_NO_KEY || !custody_keys_agree(n)) {
        k->key_missing_since = 0;
        return false;
    }
    if (!k->key_missing_since) k->key_missing_since = n->now;
    return n->now >= k->key_missing_since + backup_patience(n, KEY_MISSING_INTERVALS);
}

static void on_checked(void *ctx)
{
    struct backup_coordinator *c = ctx;
    struct check *k = &c->check;
    struct check_job *j = &k->job;
    struct node *n = c->backup->node;
    node_begin_event(n);
    node_schedule_tick(n, 0);
    j->running = false;
    bool passed = j->result == ARCHIVE_OK || j->result == ARCHIVE_END;
    bool is_behind = passed && j->fresh.index <= j->fresh.last_index;
    k->due_at = n->now + (is_behind ? 0 : backup_interval(n));
    if (j->patrols) schedule_patrol(c);
    if (!passed && k->patrol_at < k->due_at) k->patrol_at = k->due_at;
    /* A step without the patrol would pass, and so restart the wait in key_stays_missing. */
    if (j->result == ARCHIVE_NO_KEY) k->patrol_at = k->due_at;
    if (j->result == ARCHIVE_FAILED) {
        c->errors++;
        backup_set_error(k->error, "the backup cannot be checked: %s", j->error.text);
        return;
    }
    k->error[0] = 0;
    k->is_outdated |= j->was_pruned;
    /* The objects of a full backup that is no longer the newest may have been pruned. */
    if (k->is_outdated || !c->claimed || j->full.id != c->view.restorable.id) return;
    if (key_stays_missing(k, n) || (!passed && j->result != ARCHIVE_NO_KEY)) note_damage(c);
}

/* The patrol would find the objects of a removed key only when it reaches them. */
static void check_keys(struct backup_coordinator *c)
{
    struct node *n = c->backup->node;
    for (int i = 0; i < RING_CUSTODY_KEYS; i++) {
        const struct ring_used_key *k = &n->ring.custody.used[i];
        if (!k->until_ms || k->until_ms <= c->view.restorable.began_ms ||
            backup_has_key(n, k->id, NULL) || !custody_keys_agree(n))
            continue;
        (void)object_fail(&c->check.job.error,
                          "it needs master key %016llx, which this node no longer has; keep that "
                          "key to restore the earlier points",
                          (unsigned long long)k->id);
        c->check.job.full = c->view.restorable;
        return note_damage(c);
    }
}

/* A new full backup restarts the patrol. */
static void aim(struct backup_coordinator *c)
{
    struct check *k = &c->check;
    struct check_job *j = &k->job;
    if (j->full.id != c->view.restorable.id) {
        j->full = c->view.restorable;
        j->start = 0;
        j->patrol = (struct scrub){0};
    }
    j->archive = c->index.archive;
    j->first_index = c->view.status.first_index;
    j->fresh.last_index = c->view.status.last_index;
    j->fresh.download_bytes_max = SCRUB_REQUEST_BYTES;
    if (j->patrols && !j->patrol.last_index) {
        j->patrol.last_index = c->view.status.last_index;
        k->progress.full = j->full.id;
        k->progress.index = k->progress.object = 0;
        k->progress.last_index = j->patrol.last_index;
        k->progress.began_ms = backup_now_ms(c->backup->node);
    }
    j->patrol.download_bytes_max = UINT64_MAX;
    j->fresh.signed_since = j->patrol.signed_since = c->view.status.signed_since;
    j->fresh.allows_unknown_keys = j->patrol.allows_unknown_keys =
        !custody_keys_agree(c->backup->node);
}

void check_tick(struct backup_coordinator *c)
{
    struct check *k = &c->check;
    struct check_job *j = &k->job;
    struct node *n = c->backup->node;
    if (coordinator_is_future(c, k->damage.found_ms)) k->damage.found_ms = finding_ms(c);
    /* `synod backup verify` may find damage before the patrol does. */
    if (c->view.restorable_is_marked && !check_has_failed(c)) k->damage.found_ms = finding_ms(c);
    if (j->running) return;
    if (k->is_outdated) { /* earlier appends are left to the patrol */
        *j = (struct check_job){.fresh.index = c->view.status.last_index};
        k->is_outdated = false;
        k->key_missing_since = 0;
        resume(c);
    }
    /* No time counts against the check while it has nothing new to read, or is turned off. */
    if (!k->progress.since_ms || !c->view.restorable.id || may_slow_down(c) ||
        coordinator_is_future(c, k->progress.since_ms) ||
        !setting_number(n, backup_setting(SETTING_BACKUP_CHECK_RATE)))
        k->progress.since_ms = backup_now_ms(n);
    save_progress(k, n);
    if (c->claimed && c->view.restorable.id && !check_has_failed(c)) check_keys(c);
    if (!c->view.restorable.id || check_has_failed(c)) {
        k->error[0] = 0;
        return;
    }
    int64_t rate = setting_number(n, backup_setting(SETTING_BACKUP_CHECK_RATE));
    if (rate != k->rate) k->patrol_at = 0;
    k->rate = rate;
    j->patrols = rate && node_due(n, k->patrol_at);
    if (!j->patrols && !node_due(n, k->due_at)) return;
    aim(c);
    j->running = true;
    k->began_at = n->now;
    j->work = (struct io_work){.run = run_check, .done = on_checked, .ctx = c, .remote = true};
    io_work(n->io, &j->work);
}
