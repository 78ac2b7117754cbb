#include "sim/checkers/commit_log.h"

#include "base/array.h"
#include "node/core/core.h"
#include "node/replica/group.h"
#include "features/jobs/job_rows.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "sim/standby.h"
#include "store/engine_mem.h"

#include <inttypes.h>

struct logged_group {
    uint64_t commit_ts;
    int64_t written_ms[KEYS_DATABASES]; /* of the latest entry that has stored a key there */
};

static void group_add(struct commit_log *l, uint32_t id, struct logged_group g)
{
    struct logged_group *copy = mem_alloc(sizeof *copy);
    *copy = g;
    mem_free(map_remove(&l->groups, id));
    map_put(&l->groups, id, copy);
}

struct commit_log *commit_log_new(const struct sim *s)
{
    struct commit_log *l = mem_zalloc(sizeof *l);
    for (uint32_t i = 0; i < s->groups; i++) group_add(l, i, (struct logged_group){0});
    return l;
}

static void free_values(struct map *m)
{
    uint64_t key;
    void *value;
    for (size_t at = 0; map_next(m, &at, &key, &value);) mem_free(value);
    map_deinit(m);
}

void commit_log_free(struct commit_log *l)
{
    free_values(&l->groups);
    free_values(&l->txns);
    map_deinit(&l->ended_jobs);
    for (size_t i = 0; i < l->count; i++) buf_deinit(&l->entry[i].effects);
    mem_free(l->entry);
    mem_free(l);
}

/* ---- clocks ---- */

int64_t commit_log_true_ms(const struct sim *s)
{
    return WORLD_EPOCH_MS + (int64_t)(world_now(s->w) / MILLISECOND);
}

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

/* A standby's groups also take over the time of its primary, and keep it after a promotion. */
static int64_t groups_ahead_ms(const struct sim *s)
{
    const struct sim *other = sim_may_be_standby(s) ? s->standby->site[!s->site] : NULL;
    int64_t ms = later(s->commit_log->ahead_ms, s->commit_log->drifted_ms);
    if (!other || (!s->site && !s->standby->changes)) return ms;
    return later(ms, later(other->commit_log->ahead_ms, other->commit_log->drifted_ms));
}

/* A group's time advances by at least 15/16 of its leader's monotonic clock, so a clock that is
 * more than 1/15 too fast takes it ahead of all wall clocks. */
static void observe_drift(struct sim *s, const struct node *n)
{
    struct commit_log *l = s->commit_log;
    if (s->drift_ppm <= 1000000 / (VIEW_CATCH_UP_DIVISOR - 1)) return;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (!g->leading || !g->leadership.time_ms) continue;
        int64_t passed = (int64_t)((n->now - g->leadership.time_at) / MS);
        int64_t ms = g->leadership.time_ms + passed - passed / VIEW_CATCH_UP_DIVISOR;
        l->drifted_ms = later(l->drifted_ms, ms - commit_log_true_ms(s));
    }
}

void commit_log_observe_clock(struct sim *s, uint32_t host)
{
    struct commit_log *l = s->commit_log;
    if (host >= s->nodes || !s->member[host].node) return;
    const struct node *n = s->member[host].node;
    observe_drift(s, n);
    int64_t ahead_ms = n->wall_ms - commit_log_true_ms(s);
    int64_t shift_ms = groups_ahead_ms(s) - ahead_ms;
    if (shift_ms > VIEW_TIME_AHEAD_MS_MAX && shift_ms > l->shift_ms) l->shift_ms = shift_ms;
    /* The clock may have been corrected after the timestamp was issued. */
    int64_t before_ms = l->was_ahead_ms[host];
    /* During a pause before that, it has drifted, and its correction has shrunk. */
    int64_t boot_ms = (int64_t)(n->now / MS);
    if (l->observed_start[host] == s->member[host].start_count &&
        !clock_is_in_doubt(&l->was_clock[host], boot_ms)) {
        struct clock_reading own = clock_report(&l->was_clock[host], boot_ms);
        before_ms = later(before_ms, own.local_ms - own.correction_ms - commit_log_true_ms(s));
    }
    l->was_clock[host] = n->clock;
    l->observed_start[host] = s->member[host].start_count;
    int64_t most_ms = before_ms > 0 ? later(ahead_ms, before_ms + 1) : ahead_ms;
    l->was_ahead_ms[host] = node_doubts_clock(n) ? 0 : ahead_ms;
    if (n->commit_clock.latest == l->clock_seen[host]) return; /* it issued no timestamp */
    l->clock_seen[host] = n->commit_clock.latest;
    int64_t skipped_ms = sim_may_be_standby(s); /* a change of the role begins a new millisecond */
    l->ahead_ms = later(l->ahead_ms, most_ms + skipped_ms);
    /* A node that doubts its clock takes its timestamps from the time in its logs. */
    if (node_doubts_clock(n))
        ahead_ms = commit_ts_ms(n->commit_clock.latest) - commit_log_true_ms(s);
    if (-ahead_ms > l->behind_ms) l->behind_ms = -ahead_ms;
}

/* ---- transactions ---- */

static uint64_t txn_key(struct bytes row_key)
{
    return hash64(keys_suffix(row_key, KEYS_TXN_HEAD), 0);
}

const struct logged_txn *commit_log_txn(const struct commit_log *l, struct bytes row_key)
{
    return map_get(&l->txns, txn_key(row_key));
}

static void check_step(struct sim *s, uint32_t group, const char *step, uint64_t commit_ts,
                       uint64_t cause_ts)
{
    if (commit_ts_ms(commit_ts) >= commit_ts_ms(cause_ts)) return;
    sim_fail(s, SIM_BACKUP,
             "group %u: a transaction's %s has a timestamp %" PRId64
             " ms before that of the preceding step, so a restore point would split it",
             group, step, commit_ts_ms(cause_ts) - commit_ts_ms(commit_ts));
}

static void raise_ts(uint64_t *highest, uint64_t commit_ts)
{
    if (*highest < commit_ts) *highest = commit_ts;
}

static void on_txn_row(struct sim *s, uint32_t group, uint64_t commit_ts, const struct effect *e)
{
    struct logged_txn *t = map_get(&s->commit_log->txns, txn_key(e->key));
    struct txn_record r;
    if (e->op == EFFECT_DEL) {
        if (!t || !t->decided) return; /* it was aborted */
        bool forgets = group == t->primary;
        check_step(s, group, forgets ? "FORGET" : "FINISH", commit_ts,
                   forgets ? t->finished_ts : t->decided_ts);
        raise_ts(&t->finished_ts, commit_ts);
        return;
    }
    bool good = txn_record_get(e->value, &r);
    ASSERT(good);
    if (!t) map_put(&s->commit_log->txns, txn_key(e->key), t = mem_zalloc(sizeof *t));
    t->groups = r.count;
    t->primary = r.primary;
    if (r.state == TXN_PREPARED) {
        t->prepared++;
        raise_ts(&t->prepared_ts, commit_ts);
        return;
    }
    check_step(s, group, "DECIDE", commit_ts, t->prepared_ts);
    t->decided = true;
    t->decided_ts = commit_ts;
}

/* ---- entries ---- */

static void check_follows(struct sim *s, uint32_t group, uint64_t commit_ts, uint64_t previous_ts)
{
    if (commit_ts > previous_ts || !previous_ts) return;
    sim_fail(s, SIM_BACKUP,
             "group %u: an entry with timestamp %" PRIx64 " follows one with %" PRIx64
             " in the same slots",
             group, commit_ts, previous_ts);
}

static uint64_t cleared_databases(struct bytes effects)
{
    struct effect e;
    struct txn_id txn;
    struct txn_record record;
    uint64_t dbs = 0;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_CLEAR) dbs |= e.dbs;
        if (e.op == EFFECT_PUT && txn_row_id(e.key, &txn) && txn_record_get(e.value, &record) &&
            record.state == TXN_PREPARED)
            dbs |= cleared_databases(record.effects);
    }
    return dbs;
}

/* C4 */
static void check_flush(struct sim *s, uint32_t id, struct logged_group *g, struct bytes effects)
{
    struct effect e;
    int64_t ms = commit_ts_ms(g->commit_ts);
    if (!ms || sim_may_be_standby(s)) return;
    for (uint64_t dbs = cleared_databases(effects); dbs; dbs &= dbs - 1)
        if (g->written_ms[__builtin_ctzll(dbs)] >= ms)
            sim_fail(s, SIM_BACKUP,
                     "group %u: a flush shares its millisecond with an earlier write", id);
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_PUT && keys_is_meta(e.key) && keys_database_bit(e.key))
            g->written_ms[__builtin_ctzll(keys_database_bit(e.key))] = ms;
}

/* Notes the row that records a job's end (features/jobs/job.h). */
static void on_job_row(struct commit_log *l, struct bytes key)
{
    SCOPED_BUF ended = {0};
    uint64_t job = key.size > 8 ? be64_get(key.data + key.size - 8) : 0;
    job_key(&ended, 'z', job);
    if (bytes_equal(key, buf_bytes(&ended))) map_put(&l->ended_jobs, job, l);
}

static void on_effect(struct sim *s, uint32_t id, struct logged_group *g, const struct effect *e)
{
    struct commit_log *l = s->commit_log;
    struct txn_id txn;
    if (e->op == EFFECT_SPLIT) {
        group_add(l, e->group, (struct logged_group){g->commit_ts});
    } else if (e->op == EFFECT_MERGE) {
        const struct logged_group *right = map_get(&l->groups, e->group);
        ASSERT(right);
        check_follows(s, id, g->commit_ts, right->commit_ts);
    } else if ((e->op == EFFECT_PUT || e->op == EFFECT_DEL) && txn_row_id(e->key, &txn)) {
        on_txn_row(s, id, g->commit_ts, e);
    } else if (e->op == EFFECT_PUT && id == 0) {
        on_job_row(l, e->key);
    }
}

static enum logged_step step_of(struct bytes effects)
{
    struct effect e;
    struct txn_id txn;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (effect_needs_own_entry(&e)) return LOGGED_RESHAPE;
        if (e.op == EFFECT_PUT && txn_row_id(e.key, &txn)) return LOGGED_TXN;
    }
    return LOGGED_WRITE;
}

static void keep(struct commit_log *l, const struct entry_value *v)
{
    ARRAY_RESERVE(l->entry, l->capacity, l->count + 1);
    l->entry[l->count++] =
        (struct logged_entry){v->commit_ts, step_of(v->effects), buf_copy(v->effects)};
}

void commit_log_keep_restored(struct commit_log *l, struct engine_mem_disk *disk)
{
    struct engine *e = engine_mem_open(disk);
    struct engine_iter *it;
    struct bytes key, value;
    SCOPED_BUF rows = {0};
    enum engine_result result = engine_scan_new(e, NULL, BYTES("\0\0"), BYTES("\xff\xff"), &it);
    ASSERT(result == ENGINE_FOUND);
    while (engine_iter_next(e, it, &key, &value) == ENGINE_FOUND) effects_put(&rows, key, value);
    engine_iter_free(e, it);
    engine_close(e);
    l->keeps_entries = true;
    keep(l, &(struct entry_value){.effects = buf_bytes(&rows)});
}

void commit_log_add(struct sim *s, uint32_t group, struct bytes value)
{
    struct commit_log *l = s->commit_log;
    struct logged_group *g = map_get(&l->groups, group);
    struct entry_value v;
    struct effect e;
    if (s->stop || !g || !entry_value_decode(value, &v)) return; /* other checkers report these */
    check_follows(s, group, v.commit_ts, g->commit_ts);
    if (commit_ts_ms(v.commit_ts) > commit_log_true_ms(s) + l->ahead_ms)
        sim_fail(s, SIM_BACKUP,
                 "group %u: a timestamp is %" PRId64
                 " ms in the future, but no clock was more than %" PRId64 " ms ahead",
                 group, commit_ts_ms(v.commit_ts) - commit_log_true_ms(s), l->ahead_ms);
    g->commit_ts = v.commit_ts;
    check_flush(s, group, g, v.effects);
    raise_ts(&l->newest_ts, v.commit_ts);
    l->group_time_ms = later(l->group_time_ms, v.now_ms);
    if (l->keeps_entries && v.effects.size) keep(l, &v);
    for (struct reader r = reader_of(v.effects); effects_next(&r, &e) == 1;)
        on_effect(s, group, g, &e);
}
