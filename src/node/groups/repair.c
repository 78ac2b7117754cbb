#include "node/groups/repair.h"
#include "base/array.h"
#include "base/mem.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"
#include "node/replica/background.h"
#include "node/groups/repair_source.h"
#include "node/groups/scrub.h"
#include "node/replica/replica.h"
#include "shard/follow_epoch.h"

#include <inttypes.h>

#define EXCHANGES_MAX   4           /* concurrent exchanges per node */
#define WAIT_PAUSE      (50 * MS)   /* while an exchange cannot begin */
#define BUSY_TIMEOUT    (1000 * MS) /* then a busy source is passed over */
#define ANSWER_TIMEOUT  (5000 * MS) /* for an answer, and then for the log to reach it */
#define PASS_PAUSE      (200 * MS)
#define LOST_PAUSE      (2000 * MS) /* after a pass that found only lost ranges */
#define READ_ERROR_FOR  (5000 * MS)
#define BACKUP_POLL_FOR (3000 * MS)
#define LOSS_POLL_FOR   (3000 * MS)
#define RECHECK_WAIT    (20000 * MS) /* for a salvage, which ends early if the disk has recovered */
#define LASTING_AFTER   (10000 * MS) /* without progress */
#define SOURCE_LEAD_MAX 1024         /* entries; the receiver first catches up with the log */
#define FLUSH_EXCHANGES 16           /* this much progress is made durable at once */

struct exchange {
    struct node *node;
    struct repair *repair; /* NULL if it was abandoned during its read */
    enum { CHECK, FILL, GATHER, PATCH } kind;
    enum { READING, READY, ASKING, ANSWERED } state;
    struct diff_summary summary; /* without runs in a CHECK */
    struct buf range_hi;         /* the end of the range in which it lies */
    uint64_t wiped;              /* shard->wiped at the time of the summary */
    uint64_t damage_epoch;       /* repair.damage_epoch at its start */
    uint64_t read_position;      /* of a PATCH: the state that it has read; 0 before that */
    /* While it is READING: */
    struct layers_rows *rows;
    size_t bytes_max;
    bool is_readable;
    /* The sources that have not answered it, and those of them that cannot read its first key. Some
     * of these can continue at `skip_to`. */
    struct node_set tried, unable;
    struct buf skip_to;
    bool has_tried_backup;
    uint64_t since, busy_since;
    uint64_t position;
    struct buf answer;
};

struct repair {
    struct group *group;
    struct range_set unreadable, unchecked, doubted;
    struct range_set patched; /* a part of `unreadable` */
    /* Until the engine's damage epoch changes, reads fail only in files that have no write after
     * `unreadable_ts`, and the patches stay valid. */
    uint64_t damage_epoch, unreadable_ts;
    uint16_t slot_hi; /* of the shard, at the last restart */
    struct range_set lost, lost_in_pass;
    bool has_saved_cache; /* the cache has no row of the lasting ranges that the engine lacks */
    struct gathering {
        uint64_t until;       /* the operator has gone by then */
        uint64_t flush_count; /* of the layers, at its start */
        uint16_t source;      /* is being asked for `rest` */
        struct range_set rest;
        struct node_set sources; /* the nodes that have had their turn */
    } gathering;
    uint64_t progress_at, recheck_until;
    uint64_t pass_began_at, lost_since; /* the beginning of this pass, and of the last one */
    uint64_t scrubbed_wipe;             /* shard->wiped, when the scrub last learned of it */
    struct buf cursor;                  /* the pass has visited the keys below it */
    bool has_skipped;                   /* the pass has omitted keys (skip_to_unchecked) */
    struct exchange *exchange;
    uint16_t source;
    uint64_t next_at, read_error_until, backup_until;
    uint64_t began_at, bytes, unflushed_bytes;
    size_t summary_bytes;
};

static struct repair *repair_of(struct group *g)
{
    if (!g->rebuild.repair) {
        g->rebuild.repair = mem_alloc(sizeof *g->rebuild.repair);
        *g->rebuild.repair = (struct repair){g, .slot_hi = g->shard->slot_hi,
                                             .progress_at = g->node->now, .began_at = g->node->now};
        g->node->replicas.repairs++;
    }
    group_mark_active(g);
    return g->rebuild.repair;
}

static const struct range_set *holes_of(const struct group *g)
{
    return layers_holes(g->shard->layers);
}

static void exchange_free(struct exchange *x)
{
    x->node->replicas.repair_exchanges--;
    layers_rows_free(x->rows);
    diff_summary_deinit(&x->summary);
    buf_deinit(&x->range_hi), buf_deinit(&x->skip_to), buf_deinit(&x->answer);
    mem_free(x);
}

static void exchange_end(struct repair *r)
{
    struct exchange *x = r->exchange;
    r->exchange = NULL;
    if (x && x->state == READING)
        x->repair = NULL;
    else if (x)
        exchange_free(x);
}

/* Ends the exchange, and continues the pass at `key`, which may point into it. */
static void continue_at(struct repair *r, struct bytes key)
{
    buf_clear(&r->cursor);
    buf_append_bytes(&r->cursor, key);
    exchange_end(r);
}

void repair_stop(struct group *g)
{
    struct repair *r = g->rebuild.repair;
    if (!r) return;
    exchange_end(r);
    struct range_set *sets[] = {&r->unreadable, &r->unchecked,    &r->doubted,       &r->patched,
                                &r->lost,       &r->lost_in_pass, &r->gathering.rest};
    for (size_t i = 0; i < COUNT_OF(sets); i++) range_set_deinit(sets[i]);
    buf_deinit(&r->cursor);
    mem_free(r);
    g->rebuild.repair = NULL;
    g->node->replicas.repairs--;
}

/* ---- the replica's health ---- */

static void add_lacking(const struct repair *r, struct range_set *out)
{
    range_set_add_all(out, holes_of(r->group));
    range_set_add_all(out, &r->unreadable);
}

/* Returns true if the replica needs keys outside of `known`. */
static bool needs_more_than(const struct repair *r, const struct range_set *known)
{
    struct range_set needed = {0};
    add_lacking(r, &needed);
    range_set_remove_all(&needed, known);
    bool needs_more = needed.count;
    range_set_deinit(&needed);
    return needs_more;
}

const struct range_set *repair_lost(const struct group *g)
{
    const struct repair *r = g->rebuild.repair;
    return r && r->lost.count ? &r->lost : NULL;
}

bool repair_lacks_only_lost(const struct group *g)
{
    return repair_lost(g) && g->shard && !layers_has_unflushed_fill(g->shard->layers) &&
           !needs_more_than(g->rebuild.repair, repair_lost(g));
}

/* A split keeps the lower slots in the parent, so all of its descendants lie above it. */
bool repair_any_above(const struct group *g, bool (*lacks)(const struct group *))
{
    const struct node *n = g->node;
    for (uint32_t i = 0; n->replicas.repairs && i < n->group_count; i++) {
        const struct group *child = n->group[i];
        if (child->px && child->shard && child->slot_lo >= g->slot_hi && lacks(child)) return true;
    }
    return false;
}

/* Such a replica counts as damaged from the start, because a healthy one would at once release the
 * log that an absent member with the last copy needs. */
static bool may_have_old_damage(const struct group *g)
{
    return scrub_has_unlocated_damage(g->node) && !g->shard->witness;
}

/* Returns why the replica is not healthy, or NULL. */
static const char *damage_of(const struct repair *r)
{
    const struct group *g = r->group;
    if (g->shard->is_receiving) return "its data is being copied from another replica";
    if (r->lost.count) return "no replica can read some of its data";
    if (r->doubted.count) return "an operator requested a rebuild";
    if (r->unreadable.count || !replica_is_whole(g)) return "some of its data is damaged";
    if (g->node->now < r->read_error_until || g->rebuild.map_unreadable)
        return "its data cannot be read from the storage engine";
    return may_have_old_damage(g) ? "some of its data may lie in a damaged file" : NULL;
}

/* Sweeps the slots of `repaired` in which point reads now find all rows. A flush of a clear may
 * have left rows without an owner there, in this replica or in the one that has supplied them. */
static void sweep_repaired(struct repair *r, const struct range_set *repaired)
{
    struct range_set slots = {0}, lacking = {0};
    range_set_add_all(&slots, repaired);
    shard_clip_ranges(&slots, r->group->shard->slot_lo, r->group->shard->slot_hi);
    add_lacking(r, &lacking);
    range_set_remove_all(&lacking, &r->patched);
    range_set_round_to_slots(&slots), range_set_round_to_slots(&lacking);
    range_set_remove_all(&slots, &lacking);
    /* A standby that reloads its data may have the elements of a key before the key. */
    if (!r->group->shard->sealed && !(shard_follow_epoch(r->group->shard) & FOLLOW_STANDBY))
        layers_sweep(r->group->shard->layers, &slots);
    range_set_deinit(&slots), range_set_deinit(&lacking);
}

/* Passes the lasting ranges to the layers. They stay lasting until all of them are repaired. */
static void publish_damage(struct repair *r)
{
    struct shard *s = r->group->shard;
    const struct range_set *old = layers_damage(s->layers);
    struct range_set damage = {0}, repaired = {0};
    bool is_stuck = !s->is_receiving && r->group->node->now > r->progress_at + LASTING_AFTER;
    if (old->count || r->lost.count || is_stuck) add_lacking(r, &damage);
    if (!range_set_equal(&damage, old)) {
        bool grows = needs_more_than(r, old);
        range_set_add_all(&repaired, old);
        range_set_remove_all(&repaired, &damage);
        layers_set_damage(s->layers, &damage);
        sweep_repaired(r, &repaired);
        sweep_restart(s);
        r->has_saved_cache &= !grows;
    }
    /* The cache may have the last copy. */
    if (!r->has_saved_cache && damage.count && !s->sealed)
        r->has_saved_cache = layers_save_cached(s->layers, &r->unreadable);
    range_set_deinit(&damage), range_set_deinit(&repaired);
}

static void update_health(struct repair *r)
{
    struct group *g = r->group;
    struct node *n = g->node;
    publish_damage(r);
    if (replica_is_whole(g) || repair_lacks_only_lost(g)) g->shard->is_receiving = false;
    const char *damage = damage_of(r);
    rebuild_set_damage(g, damage);
    if (damage) return;
    if (r->source)
        group_log(n, g->id, GROUP_EVENT_TRANSFER,
                  "this node's replica is complete, after it received %" PRIu64
                  " bytes of rows in %" PRIu64 " s",
                  r->bytes, (uint64_t)((n->now - r->began_at) / (1000 * MS)));
    group_notify_checker(g, NODE_REPLICA_REPAIRED);
    repair_stop(g);
}

static void gathering_restart(struct repair *r)
{
    range_set_deinit(&r->gathering.rest);
    r->gathering =
        (struct gathering){r->gathering.until, layers_flush_count(r->group->shard->layers)};
    if (r->exchange && r->exchange->kind == GATHER) exchange_end(r);
}

void repair_restart(struct group *g)
{
    bool is_damaged = g->shard && (holes_of(g)->count || may_have_old_damage(g));
    if (!g->shard || (!g->rebuild.repair && !is_damaged)) return;
    struct repair *r = repair_of(g);
    /* A merge may add unreadable rows that are newer than those known so far. */
    if (g->shard->slot_hi > r->slot_hi)
        r->unreadable_ts = u64_max(r->unreadable_ts, g->shard->commit_ts);
    r->slot_hi = g->shard->slot_hi;
    continue_at(r, (struct bytes){0});
    struct range_set *sets[] = {&r->unreadable, &r->unchecked, &r->patched, &r->lost};
    for (size_t i = 0; i < COUNT_OF(sets); i++)
        shard_clip_ranges(sets[i], g->slot_lo, repair_slot_hi(g, false));
    shard_clip_ranges(&r->doubted, g->slot_lo, g->slot_hi);
    range_set_deinit(&r->lost_in_pass);
    gathering_restart(r);
    if (is_damaged) update_health(r);
}

void repair_doubt(struct group *g)
{
    if (!g->shard || g->shard->witness) return;
    struct repair *r = repair_of(g);
    range_set_add(&r->doubted, (struct engine_range){{0}, BYTES("\xff")});
    repair_restart(g);
    update_health(r);
}

bool repair_has_doubts(const struct group *g)
{
    return g->rebuild.repair && g->rebuild.repair->doubted.count;
}

void repair_on_read_error(struct group *g)
{
    if (g->shard && holes_of(g)->count) return; /* a read of a hole is no sign of further damage */
    if (g->px && g->shard && !g->shard->witness) {
        repair_of(g)->read_error_until = g->node->now + READ_ERROR_FOR;
        update_health(g->rebuild.repair);
    }
    if (!repair_lost(g)) g->node->hooks.replica->unreadable(g->node);
}

/* Replaces the unreadable keys. Only the new ones need a check for another copy. Writes change the
 * set often, and a check of all keys each time would postpone the repair for ever. */
static void set_unreadable(struct repair *r, const struct range_set *unreadable)
{
    struct range_set checked = r->unreadable, gone = {0};
    range_set_add_all(&gone, &r->patched);
    range_set_remove_all(&gone, unreadable), range_set_remove_all(&r->patched, &gone);
    range_set_deinit(&gone);
    range_set_remove_all(&checked, &r->unchecked);
    range_set_deinit(&r->unchecked);
    r->unreadable = (struct range_set){0};
    range_set_add_all(&r->unreadable, unreadable), range_set_add_all(&r->unchecked, unreadable);
    range_set_remove_all(&r->unchecked, &checked);
    range_set_deinit(&checked);
}

/* Returns a commit timestamp that no row in the engine exceeds. The stored record knows nothing of
 * the rows that an unflushed merge has added. */
static uint64_t engine_ts(const struct shard *s)
{
    struct shard_record record;
    struct reader counts;
    bool is_stored = !layers_flushing(s->layers) && !shard_has_unflushed_child(s) &&
                     shard_record_decode(s->group, layers_record(s->layers), &record, &counts) &&
                     record.slot_hi >= s->slot_hi;
    return is_stored ? record.commit_ts : s->commit_ts;
}

/* Returns false, and starts the patches again, if other files may have become unreadable. */
static bool check_damage_epoch(struct repair *r)
{
    struct engine *e = r->group->node->config.engine;
    uint64_t epoch = e->ops->damage_epoch(e);
    if (epoch == r->damage_epoch) return true;
    r->damage_epoch = epoch;
    r->unreadable_ts = engine_ts(r->group->shard);
    range_set_add_all(&r->unchecked, &r->patched);
    range_set_deinit(&r->patched);
    return false;
}

bool repair_check_copies(struct group *g, const struct range_set *unreadable)
{
    struct range_set own = {0};
    range_set_add_all(&own, unreadable);
    shard_clip_ranges(&own, g->slot_lo, repair_slot_hi(g, false));
    range_set_remove_all(&own, holes_of(g));
    if (g->shard->witness) range_set_deinit(&own);
    struct repair *r = own.count ? repair_of(g) : g->rebuild.repair;
    if (r) (void)check_damage_epoch(r);
    if (r && !range_set_equal(&own, &r->unreadable)) {
        if (!r->unreadable.count) r->progress_at = g->node->now;
        set_unreadable(r, &own);
        repair_restart(g);
        update_health(r);
    }
    range_set_deinit(&own);
    r = g->rebuild.repair;
    return !r || (!r->unchecked.count &&
                  !(r->patched.count && layers_has_unflushed_fill(g->shard->layers)));
}

void repair_remove_patched(const struct group *g, struct range_set *unreadable)
{
    if (g->rebuild.repair) range_set_remove_all(unreadable, &g->rebuild.repair->patched);
}

void repair_describe(const struct group *g, struct wire_transfer *out)
{
    const struct repair *r = g->rebuild.repair;
    if (!r || !g->shard || !r->source || r->source == REPAIR_BACKUP || r->lost.count) return;
    const struct range_set *rest = holes_of(g)->count ? holes_of(g) : &r->doubted;
    uint32_t slots = 0, all = (uint32_t)(g->slot_hi - g->slot_lo);
    for (uint32_t i = 0; i < rest->count; i++)
        slots += (uint32_t)(be16_get(rest->item[i].hi.data) - be16_get(rest->item[i].lo.data));
    *out = (struct wire_transfer){r->source, (uint8_t)(100 * (all - slots) / all), 0, r->bytes,
                                  (g->node->now - r->began_at) / MS};
}

/* ---- passes ---- */

static void log_lost(const struct repair *r)
{
    const struct range_set *lost = &r->lost_in_pass;
    if (!lost->count || range_set_equal(lost, &r->lost)) return;
    SCOPED_BUF slots = {0};
    shard_put_slots(lost, &slots);
    node_log_event(r->group->node, LOG_LEVEL_ERROR, "disk",
                   "group %u: no replica can read some keys of the slots %.*s, so commands on them "
                   "fail; run `synod repair` to fetch them from the backup",
                   r->group->id, (int)slots.size, (const char *)slots.data);
}

static void pass_end(struct repair *r)
{
    struct group *g = r->group;
    if (r->has_skipped)
        range_set_add_all(&r->lost_in_pass, &r->lost);
    else
        r->lost_since = r->pass_began_at;
    r->has_skipped = false;
    log_lost(r);
    range_set_deinit(&r->lost);
    r->lost = r->lost_in_pass;
    r->lost_in_pass = (struct range_set){0};
    buf_clear(&r->cursor);
    r->next_at = g->node->now + (repair_lacks_only_lost(g) ? LOST_PAUSE : PASS_PAUSE);
    if (g->rebuild.map_unreadable) group_read_map(g);
}

/* Finds the first range from the cursor on. Returns its set, or NULL at the end of the pass. A
 * sealed replica is never flushed again, so it only checks. */
static const struct range_set *find_range(const struct repair *r, struct engine_range *out)
{
    const struct range_set *sets[] = {&r->unchecked, holes_of(r->group), &r->doubted},
                           *found = NULL;
    struct bytes cursor = buf_bytes(&r->cursor);
    for (size_t i = 0; i < (r->group->shard->sealed ? 1 : COUNT_OF(sets)); i++) {
        uint32_t at = range_set_find(sets[i], cursor);
        if (at == sets[i]->count) continue;
        struct engine_range range = range_set_at(sets[i], at);
        if (bytes_compare(range.lo, cursor) < 0) range.lo = cursor;
        if (found && bytes_compare(out->lo, range.lo) <= 0) continue;
        *out = range;
        found = sets[i];
    }
    return found;
}

static void advance(struct repair *r);

static bool summarize_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    struct exchange *x = ctx;
    (void)pin;
    x->is_readable = diff_summarize(x->rows, x->bytes_max, &x->summary);
    return true;
}

/* The replica's own rows in the range may be damaged too. The range then waits for the scrub. */
static void summarize_done(void *ctx, enum read_result result)
{
    struct exchange *x = ctx;
    struct repair *r = x->repair;
    x->state = READY;
    layers_rows_free(x->rows);
    x->rows = NULL;
    if (!r) return exchange_free(x);
    if (result != READ_DONE) return exchange_end(r);
    if (!x->is_readable) {
        if (!r->unreadable.count) x->node->hooks.replica->unreadable(x->node);
        continue_at(r, buf_bytes(&x->range_hi));
    }
    advance(r);
}

/* Returns false if the node or the replica has no room for more rows now. */
static bool may_fetch(struct group *g)
{
    const struct node *n = g->node;
    if (!layers_may_fill(g->shard->layers)) repair_flush(g);
    return layers_may_fill(g->shard->layers) && !n->storage.flush.catch_up_stall &&
           !n->storage.flush.delete_stall && n->now >= g->retention.flush_retry_at;
}

/* The fetch may wait for a flush that fails until the damaged file is gone, and the removal of that
 * file waits for the checks. They therefore go first. */
static void skip_to_unchecked(struct repair *r)
{
    uint32_t at = range_set_find(&r->unchecked, buf_bytes(&r->cursor));
    r->has_skipped = true;
    if (at == r->unchecked.count) return pass_end(r);
    continue_at(r, range_set_at(&r->unchecked, at).lo);
}

static struct exchange *exchange_new(struct repair *r, struct engine_range range)
{
    struct node *n = r->group->node;
    n->replicas.repair_exchanges++;
    r->exchange = mem_alloc(sizeof *r->exchange);
    *r->exchange = (struct exchange){n,
                                     r,
                                     CHECK,
                                     READY,
                                     {buf_copy(range.lo), buf_copy(range.hi), io_random(n->io)},
                                     buf_copy(range.hi),
                                     r->group->shard->wiped,
                                     r->damage_epoch};
    return r->exchange;
}

static bool may_gather(struct repair *r)
{
    struct node *n = r->group->node;
    return r->gathering.rest.count && n->now < r->gathering.until && !r->group->shard->sealed &&
           node_is_reachable(n, r->gathering.source) && may_fetch(r->group);
}

static void exchange_begin(struct repair *r)
{
    struct group *g = r->group;
    struct node *n = g->node;
    if (may_gather(r)) {
        exchange_new(r, range_set_at(&r->gathering.rest, 0))->kind = GATHER;
        return diff_summarize_nothing(&r->exchange->summary);
    }
    struct engine_range range = {0};
    const struct range_set *set = find_range(r, &range);
    if (!r->cursor.size) r->pass_began_at = n->now;
    if (!set) return pass_end(r);
    bool only_checks = set == &r->unchecked;
    bool is_blocked = !only_checks && !may_fetch(g);
    if (is_blocked && r->unchecked.count) return skip_to_unchecked(r);
    if (is_blocked || n->replicas.repair_exchanges >= EXCHANGES_MAX) {
        r->next_at = n->now + WAIT_PAUSE;
        return;
    }
    struct exchange *x = exchange_new(r, range);
    if (only_checks) return;
    x->kind = FILL;
    x->state = READING;
    x->bytes_max = r->summary_bytes ? r->summary_bytes : repair_exchange_bytes(n);
    x->rows = layers_rows_new(g->shard->layers);
    replica_read(g, summarize_run, summarize_done, x);
}

/* ---- choosing a source ---- */

static bool has_data(const struct group *g, const struct paxos_member *m)
{
    return m->replica != g->replica && !node_row(g->node, m->node)->witness;
}

/* Prefers a healthy replica, and among those the last source, or else one that does not lead. */
static uint16_t choose_source(struct repair *r)
{
    struct group *g = r->group;
    uint16_t best = 0;
    int best_merit = -1;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        const struct group_peer *gp = has_data(g, m) ? group_peer(g, m->node) : NULL;
        if (!gp || !gp->applied || gp->applied > g->shard->applied + SOURCE_LEAD_MAX ||
            node_set_has(r->exchange->tried, m->node) || !node_is_reachable(g->node, m->node))
            continue;
        int merit = 8 * !gp->suspect + 4 * (m->node == r->source) +
                    2 * !node_allowance(g->node, m->node) + !gp->leads;
        if (merit > best_merit) best = m->node, best_merit = merit;
    }
    return best;
}

/* A replica without data, such as a new learner, cannot help either. */
static bool may_have_rows(struct group *g, const struct paxos_member *m)
{
    const struct group_peer *gp = group_peer(g, m->node);
    bool is_empty = m->role == PAXOS_LEARNER && gp && !gp->applied;
    return has_data(g, m) && !is_empty && !group_member_is_gone(g, m->node);
}

static bool none_can_read(const struct repair *r)
{
    struct group *g = r->group;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++)
        if (may_have_rows(g, m) && !node_set_has(r->exchange->unable, m->node)) return false;
    return true;
}

/* Later writes to the holes are in the memtables, which a fill leaves alone. */
static uint64_t holes_ts(const struct shard *s)
{
    return u64_min(s->holes_written_ts, engine_ts(s));
}

static struct diff_message request_of(const struct repair *r)
{
    const struct exchange *x = r->exchange;
    const struct shard *s = r->group->shard;
    uint64_t position = r->source != REPAIR_BACKUP ? s->flushed
                        : x->kind == FILL          ? holes_ts(s)
                        : x->kind == PATCH         ? r->unreadable_ts
                                                   : engine_ts(s);
    return (struct diff_message){DIFF_REQUEST, r->group->id, diff_summary_request(&x->summary),
                                 position, x->kind == GATHER ? DIFF_SKIP_DAMAGE : 0};
}

/* Returns the keys that the exchange gives up if no source answers it. */
static struct engine_range rest_of(const struct exchange *x)
{
    struct engine_range rest = {buf_bytes(&x->summary.lo), buf_bytes(&x->range_hi)};
    if (x->skip_to.size && bytes_compare(buf_bytes(&x->skip_to), rest.hi) < 0)
        rest.hi = buf_bytes(&x->skip_to);
    return rest;
}

/* Returns false if the backup must wait for a flush. A sealed replica is never flushed again, so it
 * only checks, and fills the hole after its merge. */
static bool prepare_for_backup(struct repair *r)
{
    struct exchange *x = r->exchange;
    if (x->kind != CHECK || r->group->shard->sealed) return true;
    if (!may_fetch(r->group)) return false;
    x->kind = PATCH;
    diff_summarize_nothing(&x->summary);
    return true;
}

static void send_request(struct repair *r, uint16_t source)
{
    r->source = source;
    r->exchange->state = ASKING;
    r->exchange->since = r->group->node->now;
    struct diff_message request = request_of(r);
    if (source != REPAIR_BACKUP) repair_send(r->group->node, source, &request);
}

static bool has_reported_loss(struct group *g, uint16_t node)
{
    const struct group_peer *gp = group_peer(g, node);
    return gp && gp->lacks_only_lost;
}

/* A source that refuses a range although it knows of the loss has an older release. */
static void ask_to_gather(struct repair *r)
{
    struct exchange *x = r->exchange;
    uint16_t source = r->gathering.source;
    if (!node_set_has(x->tried, source)) return send_request(r, source);
    if (node_set_has(x->unable, source) && has_reported_loss(r->group, source))
        range_set_remove(&r->gathering.rest, rest_of(x));
    r->next_at = x->node->now + WAIT_PAUSE;
    exchange_end(r);
}

/* The backup is older than the replicas, so it gets only the keys that none of them can read. */
static void ask(struct repair *r)
{
    struct exchange *x = r->exchange;
    struct node *n = x->node;
    if (x->kind == GATHER) return ask_to_gather(r);
    struct engine_range rest = rest_of(x);
    uint16_t source = x->kind == PATCH ? 0 : choose_source(r);
    bool is_needed =
        range_set_covers(holes_of(r->group), rest.lo) || range_set_covers(&r->unchecked, rest.lo);
    bool is_lost = !source && is_needed && none_can_read(r);
    if (is_lost && n->now < r->backup_until && !x->has_tried_backup && prepare_for_backup(r))
        source = REPAIR_BACKUP;
    if (source) return send_request(r, source);
    if (is_lost) range_set_add(&r->lost_in_pass, rest);
    continue_at(r, rest.hi);
}

static void pass_over_source(struct repair *r)
{
    struct exchange *x = r->exchange;
    if (r->source == REPAIR_BACKUP)
        x->has_tried_backup = true;
    else
        node_set_add(&x->tried, r->source);
    x->state = READY;
    x->busy_since = 0;
}

/* ---- answers ---- */

static void note_progress(struct repair *r, struct bytes end)
{
    struct exchange *x = r->exchange;
    struct group *g = r->group;
    struct engine_range done = {buf_bytes(&x->summary.lo), end};
    size_t most = repair_exchange_bytes(g->node), last = r->summary_bytes ? r->summary_bytes : most;
    /* The rows beyond the answer have been summarized in vain. */
    bool was_complete = bytes_equal(end, buf_bytes(&x->summary.hi));
    r->summary_bytes = was_complete ? u64_min(2 * last, most) : u64_max(last / 2, most / 16);
    r->bytes += x->answer.size;
    r->unflushed_bytes += x->answer.size;
    g->node->replicas.applied_bytes += x->answer.size;
    group_notify_checker(g, NODE_REPLICA_FILLED);
    if (x->kind == GATHER) {
        range_set_remove(&r->gathering.rest, done);
        return exchange_end(r);
    }
    r->progress_at = g->node->now;
    range_set_remove(x->kind == FILL ? &r->doubted : &r->unchecked, done);
    range_set_remove(&r->lost, done);
    if (x->kind == PATCH) range_set_add(&r->patched, done);
    if (x->kind == PATCH || (x->kind == FILL && !g->shard->is_receiving && !r->doubted.count)) {
        struct range_set repaired = {0};
        range_set_add(&repaired, done);
        sweep_repaired(r, &repaired);
        range_set_deinit(&repaired);
    }
    continue_at(r, end);
}

/* The memtables must have every write after the answer, and the summary must still hold. A backup
 * is as good as a replica unless the unreadable rows have been written since its restore point. */
static bool is_usable(struct repair *r)
{
    const struct exchange *x = r->exchange;
    const struct shard *s = r->group->shard;
    if (x->kind == PATCH && (!check_damage_epoch(r) || x->damage_epoch != r->damage_epoch ||
                             x->read_position < s->flushed))
        return false;
    return x->position >= request_of(r).position && s->wiped == x->wiped && !s->sealed &&
           layers_may_fill(s->layers);
}

static bool patch_run(void *ctx, const struct layers_pin *pin) /* on a pool thread */
{
    struct exchange *x = ctx;
    return diff_make_patch(pin, x->bytes_max, &x->summary, &x->answer);
}

static void patch_done(void *ctx, enum read_result result)
{
    struct exchange *x = ctx;
    struct repair *r = x->repair;
    x->state = ANSWERED;
    if (!r) return exchange_free(x);
    if (result == READ_DONE) return advance(r);
    r->next_at = x->node->now + PASS_PAUSE;
    exchange_end(r);
}

static void patch_begin(struct repair *r)
{
    struct exchange *x = r->exchange;
    x->state = READING;
    x->read_position = r->group->shard->applied;
    x->bytes_max = repair_exchange_bytes(x->node);
    replica_read(r->group, patch_run, patch_done, x);
}

/* Returns false while the answer waits for the replica's log. */
static bool apply_answer(struct repair *r)
{
    struct exchange *x = r->exchange;
    struct group *g = r->group;
    struct bytes answer = buf_bytes(&x->answer), end;
    uint64_t position = r->source == REPAIR_BACKUP ? paxos_known_chosen(g->px) : x->position;
    bool only_checks = x->kind == CHECK, is_early = g->shard->applied < position;
    if (!only_checks && is_early && g->node->now < x->since + ANSWER_TIMEOUT) return false;
    if (x->kind == PATCH && !x->read_position && g->shard->applied) return patch_begin(r), true;
    (void)diff_answer_end(&x->summary, answer, &end);
    auto apply = x->kind == GATHER ? diff_apply_partial : diff_apply;
    if (only_checks || (!is_early && is_usable(r) && apply(g->shard, &x->summary, answer))) {
        note_progress(r, end);
    } else {
        exchange_end(r);
        r->next_at = u64_max(r->next_at, g->node->now + TICK);
    }
    return true;
}

static void on_unreadable(struct repair *r, struct bytes next)
{
    struct exchange *x = r->exchange;
    if (r->source != REPAIR_BACKUP) node_set_add(&x->unable, r->source);
    if (next.size >= 2 && bytes_compare(next, buf_bytes(&x->summary.lo)) > 0 &&
        (!x->skip_to.size || bytes_compare(next, buf_bytes(&x->skip_to)) < 0)) {
        buf_clear(&x->skip_to);
        buf_append_bytes(&x->skip_to, next);
    }
    pass_over_source(r);
}

static bool on_answer(struct repair *r, uint16_t from, const struct diff_message *m)
{
    struct node *n = r->group->node;
    struct exchange *x = r->exchange;
    struct bytes end;
    if (!x || x->state != ASKING || r->source != from || x->summary.seed != m->request.seed)
        return true;
    if (m->kind == DIFF_UNREADABLE) {
        on_unreadable(r, m->request.range.hi);
    } else if (m->kind == DIFF_FAILED) {
        pass_over_source(r);
    } else if (m->kind == DIFF_BUSY) {
        if (!x->busy_since) x->busy_since = n->now;
        x->state = READY;
        r->next_at = n->now + TICK;
        if (n->now > x->busy_since + BUSY_TIMEOUT) pass_over_source(r);
    } else {
        if (!diff_answer_end(&x->summary, m->answer, &end)) return false;
        x->state = ANSWERED;
        x->since = n->now;
        x->position = m->position;
        x->answer = buf_copy(m->answer);
        r->next_at = n->now + m->wait_ms * MS;
    }
    advance(r);
    return true;
}

bool repair_on_message(struct node *n, uint16_t from, struct group *g, const struct diff_message *m)
{
    if (m->kind == DIFF_REQUEST) g = repair_source_of(n, g, m);
    struct repair *r = g ? g->rebuild.repair : NULL;
    if (m->kind != DIFF_REQUEST) return !r || on_answer(r, from, m);
    if (from != REPAIR_BACKUP) repair_source_answer(n, from, g, m, r ? &r->unreadable : NULL);
    return from != REPAIR_BACKUP;
}

/* ---- progress ---- */

static bool has_source_failed(const struct repair *r)
{
    struct node *n = r->group->node;
    uint64_t since = r->exchange->since;
    if (r->source == REPAIR_BACKUP) return n->now >= r->backup_until;
    const struct peer *p = node_peer(n, r->source);
    return !p || !node_is_reachable(n, r->source) || p->up_since > since ||
           n->now > since + ANSWER_TIMEOUT + node_allowance(n, r->source);
}

/* Takes steps until the repair must wait. */
static void advance(struct repair *r)
{
    struct group *g = r->group;
    if (!g->shard || g->broken || paxos_installing(g->px) || g->rebuild.suspect == REPLICA_LOST)
        return exchange_end(r);
    for (;;) {
        struct exchange *x = r->exchange;
        if (x && x->state == ASKING && has_source_failed(r))
            pass_over_source(r);
        else if (x && x->state == ANSWERED && apply_answer(r))
            continue;
        else if ((x && x->state != READY) || g->node->now < r->next_at)
            return;
        else if (x)
            ask(r);
        else
            exchange_begin(r);
    }
}

void repair_tick(struct group *g)
{
    struct repair *r = g->rebuild.repair;
    if (!r || !g->shard) return;
    advance(r);
    if (r->lost.count && r->scrubbed_wipe < g->shard->wiped &&
        g->shard->wiped <= g->shard->flushed) {
        r->scrubbed_wipe = g->shard->wiped; /* The lost keys may be gone. */
        scrub_salvage_again(g->node);
    }
    /* A flush would make the rows unreadable that have been gathered for a hole. */
    bool is_idle = !r->exchange && !r->cursor.size &&
                   !(g->node->now < r->gathering.until && holes_of(g)->count);
    if (layers_has_unflushed_fill(g->shard->layers) && !layers_flushing(g->shard->layers) &&
        (is_idle || r->unflushed_bytes > FLUSH_EXCHANGES * repair_exchange_bytes(g->node))) {
        repair_flush(g);
        if (layers_flushing(g->shard->layers)) r->unflushed_bytes = 0;
    }
    group_schedule_tick(g, g->node->now + (r->exchange ? 0 : WAIT_PAUSE));
    group_mark_report_due(g);
    update_health(r);
}

/* ---- the backup as a source ---- */

uint32_t repair_poll_backup(struct node *n, struct buf *out)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct repair *r = n->group[i]->rebuild.repair;
        if (!r || !r->group->shard) continue;
        count++;
        r->backup_until = n->now + BACKUP_POLL_FOR;
        if (out->size || !r->exchange || r->exchange->state != ASKING || r->source != REPAIR_BACKUP)
            continue;
        struct diff_message request = request_of(r);
        struct bytes end = rest_of(r->exchange).hi;
        if (bytes_compare(end, request.request.range.hi) < 0) request.request.range.hi = end;
        diff_message_encode(&request, out);
    }
    return count;
}

/* ---- giving up lost keys ---- */

uint64_t repair_lost_ts(const struct group *g)
{
    const struct repair *r = g->rebuild.repair;
    return u64_max(r->unreadable.count ? r->unreadable_ts : 0,
                   holes_of(g)->count ? holes_ts(g->shard) : 0);
}

/* Returns true if a member has connected since the last pass began. */
static bool has_unasked_member(const struct repair *r)
{
    const struct group *g = r->group;
    for (int i = 0; i < g->config.count; i++) {
        uint16_t id = g->config.member[i].node;
        const struct peer *p = node_peer(g->node, id);
        if (p && node_is_reachable(g->node, id) && p->up_since >= r->lost_since) return true;
    }
    return false;
}

/* Returns true once every other replica has sent the rows that it can read. Replicas have different
 * files, so a range that none can scan may still have no row that all of them lack. */
static bool gather(struct repair *r)
{
    struct group *g = r->group;
    struct gathering *w = &r->gathering;
    if (g->node->now >= w->until || (w->rest.count && group_member_is_gone(g, w->source)) ||
        (holes_of(g)->count && w->flush_count != layers_flush_count(g->shard->layers)))
        gathering_restart(r);
    w->until = g->node->now + LOSS_POLL_FOR;
    for (int i = 0; i < g->config.count && !w->rest.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        if (!may_have_rows(g, m) || node_set_has(w->sources, m->node)) continue;
        node_set_add(&w->sources, w->source = m->node);
        add_lacking(r, &w->rest);
        r->next_at = g->node->now;
    }
    return !w->rest.count;
}

bool repair_prepare_loss(struct group *g)
{
    struct repair *r = g->rebuild.repair;
    struct range_set awaited = {0};
    range_set_add_all(&awaited, holes_of(g));
    range_set_remove_all(&awaited, &r->lost);
    bool awaits_rows = awaited.count;
    range_set_deinit(&awaited);
    publish_damage(r);
    if (g->node->now >= r->gathering.until) {
        scrub_salvage_again(g->node);
        r->recheck_until = g->node->now + RECHECK_WAIT;
    }
    bool is_rechecked = !scrub_awaits_salvage(g->node) || g->node->now >= r->recheck_until;
    return gather(r) && !awaits_rows && is_rechecked && r->has_saved_cache &&
           !has_unasked_member(r) && !layers_is_discarding(g->shard->layers) &&
           !shard_has_unflushed_child(g->shard);
}
