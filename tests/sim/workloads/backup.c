#include "sim/workloads/backup.h"

#include "crypto/master_keys.h"
#include "features/backup/node/internal.h"
#include "node/core/core.h"
#include "redis/encoding/object.h"
#include "sim/checkers/commit_log.h"
#include "sim/checkers/restore_points.h"
#include "sim/checkers/serial_copies.h"
#include "sim/faults/faulty_store.h"
#include "sim/standby.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"
#include "sim/workloads/general.h"

#include <inttypes.h>

#define CLIENTS       2
#define POLL_INTERVAL (400 * MILLISECOND)
/* The backup-point-interval-ms for the end of a run, longer than any heartbeat interval. */
#define QUIET_INTERVAL_MS 1000
#define IDLE_GROUP_BYTES  (4 * 4096ull)
#define ALERT_BOUND       (30 * SECOND) /* see W6 */

struct increment {
    int64_t sent_ms; /* the true time */
    /* The counters' value in the reply, or 0. No commit timestamp was later than acked_by_ms when
     * the reply arrived. */
    int64_t value, acked_by_ms;
};

struct counter_pair {
    char key[2][SIM_KEY_MAX];
    struct buf increments; /* an array of struct increment, in sending order */
    enum { SENT_INCREMENT, SENT_CREATE, SENT_INTERVAL, SENT_LIMIT } sent; /* the current request */
};

struct backup_workload {
    struct client_pool pool;
    struct counter_pair pair[CLIENTS];
    struct faulty_store *store;
    struct restore_points points;
    uint64_t replaced_at[NODE_POSITIONS + 1]; /* as last seen on each node */
    bool small_log_limit, released_for_space, quiet;
    /* A lost log can explain a gap only until the archive has passed `lost_until_ms`, the newest
     * commit at the time of the loss. */
    bool has_lost_log;
    int64_t lost_until_ms;
    uint64_t disk_losses, gaps; /* the numbers at the last look */
    uint64_t point_interval_ms;
    uint64_t lift_limit_at; /* when the small log limit ends; 0: never */
    uint64_t inspect_at;
    int64_t required_ms; /* the restore point that W4 requires */
    uint32_t damages_left;
    uint64_t unreadable_points; /* see backup_workload_on_error */
    bool only_needed_fulls;     /* no other full backup can hide that the cluster missed damage */
    bool wants_intruder;
    bool keeps_log;            /* no setting or damage takes away the log that a standby needs */
    bool is_repaired;          /* the reported restore point was readable at the last look */
    uint64_t intruder_index;   /* its claim, until the cluster has forked */
    uint64_t unreadable_since; /* of the reported restore point; 0 if it is readable */
};

static uint64_t draw(struct backup_workload *b, uint64_t min, uint64_t max)
{
    return client_pool_draw(&b->pool, min, max);
}

static struct increment *increments_of(const struct counter_pair *p, size_t *count)
{
    *count = p->increments.size / sizeof(struct increment);
    return (struct increment *)(void *)p->increments.data;
}

/* ---- clients ---- */

static uint64_t small_limit_bytes(const struct sim *s)
{
    return 4 * s->knobs.wal_segment_bytes;
}

/* A follower learns that a mark is chosen from the next mark or heartbeat. With a short interval it
 * is therefore always an entry behind, but the final checks need all replicas at one position. */
static bool relax_settings(struct backup_workload *b, struct sim_client *c)
{
    char value[24];
    const struct sim *s = b->pool.s;
    bool lifts = b->lift_limit_at && world_now(s->w) >= b->lift_limit_at &&
                 s->groups * IDLE_GROUP_BYTES >= small_limit_bytes(s);
    if (c->id != 0 || (!lifts && b->point_interval_ms >= QUIET_INTERVAL_MS)) return false;
    snprintf(value, sizeof value, "%d", QUIET_INTERVAL_MS);
    b->pair[c->id].sent = lifts ? SENT_LIMIT : SENT_INTERVAL;
    sim_client_begin(c, "CONFIG SET");
    if (lifts)
        SIM_PUT(c, "CONFIG", "SET", "backup-log-limit", "4gb");
    else
        SIM_PUT(c, "CONFIG", "SET", "backup-point-interval-ms", value);
    return true;
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct backup_workload *b = ctx;
    struct counter_pair *p = &b->pair[c->id];
    if (b->quiet) return relax_settings(b, c);
    p->sent = draw(b, 0, 100) == 0 && !b->only_needed_fulls ? SENT_CREATE : SENT_INCREMENT;
    if (p->sent == SENT_CREATE) {
        sim_client_begin(c, "a request for a full backup");
        sim_client_put(c, "SYNOD", "BACKUP", "CREATE");
        return true;
    }
    struct increment increment = {.sent_ms = commit_log_true_ms(b->pool.s)};
    buf_append(&p->increments, &increment, sizeof increment);
    sim_client_begin(c, "an increment of two counters");
    sim_client_put(c, "MULTI", NULL, NULL);
    sim_client_put(c, "INCR", p->key[0], NULL);
    sim_client_put(c, "INCR", p->key[1], NULL);
    sim_client_put(c, "EXEC", NULL, NULL);
    return true;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct backup_workload *b = ctx;
    struct sim *s = b->pool.s;
    struct bytes item[2];
    size_t count;
    if (how != SEEN_DONE) return;
    if (b->pair[c->id].sent == SENT_INTERVAL) b->point_interval_ms = QUIET_INTERVAL_MS;
    if (b->pair[c->id].sent == SENT_LIMIT) b->lift_limit_at = 0;
    if (b->pair[c->id].sent != SENT_INCREMENT) return;
    if (!reply_items(raw, item, 2)) return sim_client_fail_protocol(c, raw);
    struct increment *all = increments_of(&b->pair[c->id], &count);
    all[count - 1].value = reply_parse(item[0]).number;
    all[count - 1].acked_by_ms = commit_log_true_ms(s) + s->commit_log->ahead_ms;
}

/* ---- the rules ---- */

static int64_t read_counter(struct engine *restored, const char *name)
{
    struct engine_iter *it;
    struct bytes key, value;
    struct object o;
    int64_t number = 0;
    enum engine_result result =
        engine_scan_new(restored, NULL, BYTES("\0\0"), BYTES("\xff\xff"), &it);
    ASSERT(result == ENGINE_FOUND);
    while (!number && engine_iter_next(restored, it, &key, &value) == ENGINE_FOUND) {
        if (!keys_is_meta(key) || !bytes_equal(keys_suffix(key, KEYS_META_HEAD), bytes_str(name)))
            continue;
        if (!object_decode(key, value, &o) || !bytes_to_i64(o.string, &number)) number = -1;
    }
    engine_iter_free(restored, it);
    return number;
}

static void check_pair(struct sim *s, const struct counter_pair *p, struct engine *restored,
                       int64_t point_ms)
{
    int64_t first = read_counter(restored, p->key[0]), second = read_counter(restored, p->key[1]);
    int64_t acked = 0, sent = 0;
    size_t count;
    const struct increment *all = increments_of(p, &count);
    for (size_t i = 0; i < count; i++) {
        if (all[i].value > acked && all[i].acked_by_ms <= point_ms) acked = all[i].value;
        sent += all[i].sent_ms - s->commit_log->behind_ms <= point_ms;
    }
    if (first != second)
        sim_fail(s, SIM_BACKUP,
                 "restore point %" PRId64 " has half a transaction: %s is %" PRId64
                 " and %s is %" PRId64,
                 point_ms, p->key[0], first, p->key[1], second);
    if ((first < acked && !general_flushes_all(s->general)) || first > sent)
        sim_fail(s, SIM_BACKUP,
                 "restore point %" PRId64 " has %" PRId64 " increments of %s, but %" PRId64
                 " were acknowledged and %" PRId64 " were sent before it",
                 point_ms, first, p->key[0], acked, sent);
    if (acked && sent - acked < 10) SIM_COUNT(s, restores_timed);
}

static void on_restored(void *ctx, struct engine *restored, int64_t point_ms)
{
    struct backup_workload *b = ctx;
    for (uint32_t i = 0; i < CLIENTS; i++) check_pair(b->pool.s, &b->pair[i], restored, point_ms);
    if (b->pool.s->serial) serial_copies_add_restore(b->pool.s->serial->copies, restored, point_ms);
}

static void note_lost_log(struct backup_workload *b)
{
    b->has_lost_log = true;
    b->lost_until_ms = commit_ts_ms(b->pool.s->commit_log->newest_ts);
}

/* A corrupt store loses its log later, when a snapshot replaces its replicas. */
static void note_disk_losses(struct backup_workload *b)
{
    const struct sim *s = b->pool.s;
    const struct sim_cover *c = &s->result->cover;
    uint64_t losses = c->damage + c->format + c->disk_rollback + c->store_corruption + c->wipes;
    if (losses > b->disk_losses) note_lost_log(b);
    b->disk_losses = losses;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].store_corrupt) note_lost_log(b);
}

static void check_gaps(struct backup_workload *b)
{
    const struct catalog_status *status = &b->points.status;
    note_disk_losses(b);
    if (status->gaps > b->gaps && !b->small_log_limit && !b->released_for_space &&
        !b->has_lost_log && !b->points.is_damaged)
        sim_fail(b->pool.s, SIM_BACKUP,
                 "the archive has a new gap, although the log was within its limit and no node "
                 "lost entries that the archive lacked");
    b->pool.s->result->cover.backup_gaps = b->gaps = status->gaps;
    if (status->restorable_ms > b->lost_until_ms) b->has_lost_log = false;
}

/* If all nodes with the newest master key seem dead, the others cannot read what those have
 * uploaded. They are then right to replace the restore point. */
void backup_workload_on_error(struct backup_workload *b, const struct member *m, const char *line)
{
    bool lacks_key = false;
    if (!b || !strstr(line, "new full backup starts") || !strstr(line, "master key")) return;
    for (uint32_t i = 0; i < m->s->nodes; i++) {
        const struct member *other = &m->s->member[i];
        bool seems_dead = !node_is_member(m->node, other->id) ||
                          node_row(m->node, other->id)->state == RING_NODE_DEAD;
        lacks_key |=
            seems_dead && other->encryption.master_key_count > m->encryption.master_key_count;
    }
    b->unreadable_points += lacks_key;
}

static void check_status(struct backup_workload *b, const struct member *m)
{
    struct sim *s = b->pool.s;
    if (m->state != MEMBER_UP) return;
    const struct backup_status *status = backup_status(m->node);
    if (status->cluster != b->points.archive.cluster) return;
    if (status->fenced && !b->intruder_index && s->faults_ended && status->coordinator)
        sim_fail(s, SIM_BACKUP, "node %u reports another writer, but there is none", m->host + 1);
    if (b->points.is_damaged) {
        s->result->cover.backup_repairs |= status->damages > 0;
        return;
    }
    if (status->damages > b->unreadable_points)
        sim_fail(s, SIM_BACKUP, "node %u reports damage to an intact archive: %s", m->host + 1,
                 status->error);
    if (status->point_ms > b->points.status.restorable_ms)
        sim_fail(s, SIM_BACKUP,
                 "node %u reports the restore point %" PRId64 ", but the archive ends at %" PRId64,
                 m->host + 1, status->point_ms, b->points.status.restorable_ms);
}

/* Returns the newest restore point that a node reports without an alert, or 0. */
static int64_t reported_point(const struct backup_workload *b)
{
    const struct sim *s = b->pool.s;
    int64_t point_ms = 0;
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (s->member[i].state != MEMBER_UP) continue;
        const struct backup_status *status = backup_status(s->member[i].node);
        if (status->state != BACKUP_FAILING && status->point_ms > point_ms)
            point_ms = status->point_ms;
    }
    return point_ms;
}

static void check_alert(struct backup_workload *b)
{
    struct sim *s = b->pool.s;
    int64_t point_ms = reported_point(b);
    uint64_t now = world_now(s->w);
    b->is_repaired = point_ms && restore_points_is_readable(&b->points, point_ms);
    if (!point_ms || b->is_repaired)
        b->unreadable_since = 0;
    else if (!b->unreadable_since)
        b->unreadable_since = now;
    else if (now > b->unreadable_since + ALERT_BOUND)
        sim_fail(s, SIM_BACKUP,
                 "the reported restore point %" PRId64
                 " is unreadable, and no alert has fired for %u s",
                 point_ms, (unsigned)(ALERT_BOUND / SECOND));
}

static void note_released_log(struct backup_workload *b, const struct node *n)
{
    b->released_for_space |= backup_of(n) && backup_of(n)->logs.released_for_space;
    /* A new replica replaces the unarchived log of the node's former replica. */
    uint64_t *seen = &b->replaced_at[node_position(n->identity.node)];
    if (!backup_of(n) || !backup_of(n)->logs.replaced_at || backup_of(n)->logs.replaced_at == *seen)
        return;
    *seen = backup_of(n)->logs.replaced_at;
    note_lost_log(b);
}

static void load(struct backup_workload *b)
{
    struct sim *s = b->pool.s;
    restore_points_load(&b->points);
    for (uint32_t i = 0; i < s->nodes; i++) {
        check_status(b, &s->member[i]);
        if (s->member[i].node) note_released_log(b, s->member[i].node);
    }
    check_gaps(b);
    if (b->points.is_damaged && s->faults_ended && !s->stop) check_alert(b);
    if (b->intruder_index && b->points.status.last_index != b->intruder_index)
        sim_fail(s, SIM_BACKUP,
                 "the cluster has written index %" PRIu64 " after another writer's claim",
                 b->points.status.last_index);
}

/* A former replica's log is durable only once the replica's removal is complete, and the entry that
 * describes the log is on disk. */
void backup_workload_on_exit(struct backup_workload *b, const struct node *n)
{
    if (!b || !n) return;
    note_released_log(b, n);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->replica && backup_keeps_log(n, n->group[i]->id)) note_lost_log(b);
    if (n->wal && wal_synced(n->wal) < backup_of(n)->logs.described_lsn) note_lost_log(b);
}

/* ---- the schedule ---- */

static void inject_lasting_fault(struct backup_workload *b)
{
    const struct node *n = members_newest_map(b->pool.s);
    if (!b->points.status.restorable_ms || b->pool.s->faults_ended || draw(b, 0, 7)) return;
    if (b->damages_left && faulty_store_damage(b->store, b->points.archive.cluster)) {
        b->damages_left--;
        b->points.is_damaged = true;
    }
    /* A cluster that has recorded no writer yet accepts any. */
    if (b->wants_intruder && n && n->ring.custody.writer[0].id) {
        b->wants_intruder = false;
        b->intruder_index = faulty_store_intrude(b->store, &b->points.archive);
        b->points.may_fork = true;
    }
}

/* Plays the operator, who forks the backup on a node that reports the other writer. */
static void answer_intruder(struct backup_workload *b)
{
    struct sim *s = b->pool.s;
    const struct node *newest = members_newest_map(s);
    uint64_t cluster = b->points.archive.cluster;
    if (newest && newest->ring.backup_id && newest->ring.backup_id != cluster) {
        restore_points_follow_fork(&b->points);
        b->intruder_index = b->gaps = 0;
        SIM_COUNT(s, backup_forks);
        return;
    }
    load(b);
    const struct member *m = &s->member[draw(b, 0, s->nodes - 1)];
    if (m->state == MEMBER_UP && backup_status(m->node)->fenced) backup_request_fork(m->node);
}

static void poll_archive(void *ctx)
{
    struct backup_workload *b = ctx;
    struct sim *s = b->pool.s;
    uint64_t now = world_now(s->w);
    note_disk_losses(b);
    inject_lasting_fault(b);
    if (b->intruder_index) answer_intruder(b);
    bool inspects = now >= b->inspect_at;
    bool watches = b->points.is_damaged && s->faults_ended && draw(b, 0, 3) == 0;
    if (inspects || watches || b->points.status.restorable_ms < b->required_ms) load(b);
    if (inspects) {
        restore_points_sample(&b->points, 2);
        b->inspect_at = now + draw(b, 2000, s->faults_ended ? 30000 : 6000) * MILLISECOND;
    }
    world_after(s->w, POLL_INTERVAL, poll_archive, b);
}

/* ---- setup and progress ---- */

static void add_setting(struct backup_workload *b, const char *name, uint64_t number)
{
    char value[24];
    snprintf(value, sizeof value, "%" PRIu64, number);
    sim_add_setting(b->pool.s, name, value);
}

static void configure_members(struct backup_workload *b, struct sim *s)
{
    static const uint64_t point_interval_ms[] = {100, 300, 1000, 1000};
    static const uint64_t full_interval_s[] = {2, 5, 10, 86400}, retention_s[] = {1, 3, 8, 86400};
    b->points.retention_ms = (int64_t)retention_s[draw(b, 0, 3)] * 1000;
    b->small_log_limit = draw(b, 0, 3) == 0;
    if (b->keeps_log)
        b->points.retention_ms = (int64_t)retention_s[3] * 1000, b->small_log_limit = false;
    b->point_interval_ms = point_interval_ms[draw(b, 0, 3)];
    /* A retired primary rejects the CONFIG SET that lengthens a short interval at the end. */
    if (s->standby && s->standby->plan == PLAN_FORCED &&
        b->point_interval_ms <= s->knobs.timing.heartbeat_ms)
        b->point_interval_ms = point_interval_ms[3];
    add_setting(b, "backup-point-interval-ms", b->point_interval_ms);
    add_setting(b, "backup-full-interval-seconds",
                full_interval_s[b->only_needed_fulls ? 3 : draw(b, 0, 3)]);
    add_setting(b, "backup-retention-seconds", (uint64_t)b->points.retention_ms / 1000);
    if (b->damages_left) add_setting(b, "backup-check-rate", 64u << 20);
    if (b->small_log_limit) add_setting(b, "backup-log-limit", small_limit_bytes(s));
}

static const struct client_ops ops_table = {"backup client", 'K', next_request, on_result};

struct backup_workload *backup_workload_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6261636b7570));
    struct backup_workload *b = mem_zalloc(sizeof *b);
    b->pool = (struct client_pool){.ops = &ops_table, .ctx = b, .random = random, .count = CLIENTS};
    client_pool_start(&b->pool, s);
    b->pool.think_ns = draw(b, 50, 300) * MILLISECOND; /* the other workloads provide the load */
    for (uint32_t i = 0; i < 2 * CLIENTS; i++)
        sim_key_in_range(b->pair[i % CLIENTS].key[i / CLIENTS], "backed", i, 2 * CLIENTS);
    b->store = faulty_store_new(s, NULL, draw(b, 0, UINT32_MAX));
    b->points = (struct restore_points){.s = s,
                                        .archive.store = faulty_store_reliable(b->store),
                                        .on_restored = on_restored,
                                        .ctx = b};
    prng_init(&b->points.random, draw(b, 0, UINT32_MAX));
    b->points.archive.trusted_until_ms = INT64_MAX; /* encryption may be turned on during the run */
    b->points.archive.keys = sim_master_keys(SIM_MASTER_KEYS_MAX, &b->points.random);
    b->keeps_log = s->standby && draw(b, 0, 3);
    uint64_t lasting_fault = s->fault_free || b->keeps_log ? UINT64_MAX : draw(b, 0, 5);
    b->damages_left = lasting_fault < 2 ? (uint32_t)lasting_fault + 1 : 0;
    b->only_needed_fulls = b->damages_left && draw(b, 0, 2);
    b->wants_intruder = lasting_fault == 2 && !s->standby;
    configure_members(b, s);
    s->commit_log->keeps_entries = true;
    world_after(s->w, POLL_INTERVAL, poll_archive, b);
    SIM_COUNT(s, backup_runs);
    return b;
}

void backup_workload_free(struct backup_workload *b)
{
    if (!b) return;
    client_pool_deinit(&b->pool);
    for (uint32_t i = 0; i < CLIENTS; i++) buf_deinit(&b->pair[i].increments);
    restore_points_deinit(&b->points);
    master_keys_free(b->points.archive.keys);
    faulty_store_free(b->store);
    mem_free(b);
}

struct faulty_store *backup_workload_store(struct backup_workload *b)
{
    return b->store;
}

bool backup_workload_has_small_limit(const struct backup_workload *b)
{
    return b->small_log_limit;
}

void backup_workload_require_progress(struct backup_workload *b)
{
    if (!b) return;
    faulty_store_heal(b->store);
    client_pool_extend_timeout(&b->pool);
    /* The clients may exceed a small limit within one interval. */
    uint64_t newest_ts = b->pool.s->commit_log->newest_ts;
    if (b->quiet || !b->small_log_limit) b->required_ms = commit_ts_ms(newest_ts);
}

bool backup_workload_made_progress(const struct backup_workload *b, char *missing, size_t size)
{
    if (!b) return true;
    if (b->intruder_index || (b->quiet && b->points.is_damaged && !b->is_repaired)) {
        snprintf(missing, size, "the backup has not recovered from %s",
                 b->intruder_index ? "another writer" : "damage");
        return false;
    }
    if (b->points.status.restorable_ms >= b->required_ms) return true;
    const struct catalog_status *status = &b->points.status;
    const struct node *n = members_newest_map(b->pool.s);
    snprintf(missing, size,
             "the newest restore point is %" PRId64 ", not %" PRId64 "; last index %" PRIu64
             ", %" PRIu64 " gaps%s; error: %s",
             status->restorable_ms, b->required_ms, status->last_index, status->gaps,
             status->needs_full ? ", a full backup is needed" : "",
             n ? backup_status(n)->error : "");
    return false;
}

/* The mark of an idle group takes a block of the WAL, and a node keeps the marks of a few
 * intervals. If those alone exceed the limit, each interval rightly has a gap, and W4 cannot hold.
 * Only such a limit is lifted, after the backup has run against it for a while. The groups may
 * still be splitting, so relax_settings decides that. */
void backup_workload_stop_requests(struct backup_workload *b)
{
    if (!b) return;
    const struct sim *s = b->pool.s;
    b->quiet = true;
    if (b->small_log_limit && !s->standby) b->lift_limit_at = world_now(s->w) + 10 * SECOND;
}

void backup_workload_check_archive(struct backup_workload *b)
{
    if (!b) return;
    load(b);
    restore_points_verify(&b->points);
    restore_points_sample(&b->points, 4);
    if (b->is_repaired) restore_points_require(&b->points, reported_point(b));
}
