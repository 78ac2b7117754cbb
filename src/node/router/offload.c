/* Runs long commands on a pool thread, over a pinned state of the group, so that they do not stall
 * the event loop. Every command starts on the event loop. After some milliseconds of work its view
 * aborts it (VIEW_LONG_RUNNING), and it restarts here.
 *
 * Reads. The state is pinned once all pending writes are applied, so a client sees its own writes.
 * The reply leaves once the leadership at that moment is confirmed, as for any read. A prepared
 * transaction may have been reported as committed while the pinned state lacks its writes but
 * contains later ones. So the read restarts if a transaction that is prepared in the pinned state
 * has locked its keys. The leader's lock table cannot decide this, because it also reflects writes
 * that are not yet applied.
 *
 * A read runs at the time at which it was offloaded, but its state may contain later writes. Those
 * may follow a command that found data expired and could not delete it. The read restarts if it
 * may have found such data live.
 *
 * A group's part of a search is a read too. Its transaction has locked the keys, and may release
 * them once the state is pinned (PAGE_UNLOCKS in redis/internal/page.h). Between the requests of
 * one search, the pinned state is attached to the transaction's entry in the lock table.
 *
 * Writes and EXEC. The command runs as a transaction that the leader coordinates. It first locks
 * its keys, in the same loop iteration in which its WATCH keys were checked; other clients can
 * still read them. If it still holds the locks afterwards, an ordinary evaluation applies its
 * effects. Otherwise it restarts and keeps its age. */
#include "node/replica/disk_space.h"
#include "node/router/request.h"
#include "node/replica/background.h"
#include "redis/encoding/change.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/core/evaluation.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/site.h"
#include "redis/command/multi.h"
#include "redis/command/notify.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/object.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "shard/read_ahead.h"

#define KEPT_COPIES_BYTES_MAX (256u << 10) /* after view_release_rows */
constexpr size_t READ_AHEAD_DIVISOR = 4;   /* of the working memory */

struct offload {
    struct users *users; /* a reference, because the node's users may be replaced meanwhile */
    struct request *r;
    struct group *group;
    uint32_t term;                /* the fields below are valid only in this leader term */
    struct txn_id id;             /* owner of its locks; seq 0: the command is a read */
    struct offload_result result; /* view is NULL until the result is ready */
    uint64_t after_position;
    uint64_t token;            /* for a LOCK: that of its transaction when after_position was set */
    struct layers_pin *state;  /* NULL until after_position is applied */
    struct leader_hold *holds; /* the features' state that belongs to `state` */
    struct reply_barrier barrier;
    int64_t now_ms;
    bool may_lag;          /* as in struct view */
    int64_t live_until_ms; /* the data that a read finds live must not expire before this time */
    uint64_t seed;
    size_t reply_bytes_needed;
    /* regardless of the available credit */
    struct budget_work job;
    struct view view;
    struct buf reply;
    enum failure failure; /* of that reply */

    struct row_copies copies;
    struct read_ahead ahead;
    /* For a read: a copy of the group's locks, which can keep keys from expiring. Otherwise its own
     * locks. */
    struct lock_table locks;
    struct buf missing_locks; /* lock items for keys that it accessed but has not locked */
    struct engine_iter *scan;
    struct buf row;             /* the value that read_row has returned */
    struct buf txn_keys;        /* for a read: of the transaction records in the pinned state */
    struct occupancy occupancy; /* for a scan */
    struct buf lo, hi;          /* key range of the group's rows */
    bool failed, lock_blocked, watches_valid, needs_more_locks;
};

/* The fields of a struct offload that one request of a search leaves for the next. */
struct search_pin {
    struct lock_attachment attachment; /* first, so that its address can be converted */
    struct layers_pin *state;
    struct leader_hold *holds;
    void *index_state_cache;
    struct lock_table locks;
};

static void search_pin_free(struct lock_attachment *attachment)
{
    struct search_pin *p = (struct search_pin *)attachment;
    layers_pin_free(p->state);
    leader_holds_release(p->holds);
    locks_clear(&p->locks);
    mem_free(p);
}

static void search_pin_swap(struct search_pin *p, struct offload *a)
{
    struct search_pin was = *p;
    *p = (struct search_pin){was.attachment, a->state, a->holds, a->view.index_state_cache,
                             a->locks};
    a->state = was.state;
    a->holds = was.holds;
    a->view.index_state_cache = was.index_state_cache;
    a->locks = was.locks;
}

static struct lock_owner *searcher_of(const struct request *r, const struct group *g)
{
    if (r->command->kind != CMD_IS_LOCK) return NULL;
    struct lock_args lock = lock_args_decode(&r->args);
    return txn_search_owner(&g->locks, &lock);
}

bool offload_is_required(const struct request *r, const struct group *g)
{
    const struct lock_owner *o = searcher_of(r, g);
    return o && (o->attachment || lock_traits(r->command, &r->args) & PAGE_PINS);
}

static void state_free(struct offload *a)
{
    if (a->state) layers_pin_scan_end(a->state, a->scan);
    layers_pin_free(a->state);
    users_release(a->users);
    leader_holds_release(a->holds);
    a->state = NULL;
    a->scan = NULL;
    a->users = NULL;
    a->holds = NULL;
}

static struct lock_owner *owner_of(const struct offload *a)
{
    return a->id.seq ? locks_find(&a->group->locks, a->id) : NULL;
}

void offload_free(struct request *r)
{
    struct offload *a = r->offload.state;
    if (!a) return;
    /* the claim belongs to this lock owner */
    if (a->needs_more_locks) lock_order_leave(&r->lock.claim);
    if (owner_of(a)) {
        if (a->result.view) locks_abort_bypassing(&a->group->locks, owner_of(a));
        locks_drop(&a->group->locks, owner_of(a));
        group_signal(a->group, WAIT_LOCK);
    }
    if (a->result.view) staged_free(r);
    buf_deinit(&a->reply);
    buf_deinit(&a->missing_locks);
    locks_clear(&a->locks);
    row_copies_free(&a->copies);
    read_ahead_deinit(&a->ahead);
    state_free(a);
    buf_deinit(&a->lo);
    buf_deinit(&a->hi);
    buf_deinit(&a->row);
    buf_deinit(&a->txn_keys);
    occupancy_deinit(&a->occupancy);
    view_deinit(&a->view);
    mem_free(a);
    r->offload.state = NULL;
}

/* ---- reading, on any thread ---- */

static enum view_result result_of(struct offload *a, enum engine_result r)
{
    if (r == ENGINE_FOUND) return VIEW_FOUND;
    if (r == ENGINE_ABSENT) return VIEW_ABSENT;
    a->failed = true;
    return VIEW_MISS;
}

/* A search reads scattered rows, and the next search reads many of them again. It therefore uses
 * the Bloom filters and the block cache. Other commands read neighbouring rows, once. */
static bool is_search(const struct command *cmd)
{
    return cmd->fanout == CMD_FANOUT_SCATTER || cmd->kind == CMD_IS_LOCK;
}

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct offload *a = ctx;
    return result_of(a, reverse || is_search(a->r->command)
                            ? layers_pin_lookup_range(a->state, lo, hi, reverse, each, each_ctx)
                            : layers_pin_range(a->state, lo, hi, each, each_ctx));
}

static enum engine_result read_row(struct offload *a, struct bytes key, struct bytes *value)
{
    if (!is_search(a->r->command)) {
        enum engine_result r =
            layers_pin_get(a->state, &a->scan, buf_bytes(&a->lo), buf_bytes(&a->hi), key, value);
        if (r != ENGINE_E_IO) return r;
        /* The iterator may have failed on the next row, or in a range that cannot be scanned. */
        layers_pin_scan_end(a->state, a->scan);
        a->scan = NULL;
    }
    enum engine_result r = layers_pin_fetch(a->state, key, &a->row);
    *value = buf_bytes(&a->row);
    return r;
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct offload *a = ctx;
    struct bytes found = {0};
    if (row_copies_find(&a->copies, key, value)) return VIEW_FOUND;
    if (row_copies_find(&a->ahead.rows, key, value)) return VIEW_FOUND;
    enum engine_result r = read_row(a, key, &found);
    *value = (struct bytes){0};
    if (r != ENGINE_FOUND) return result_of(a, r);
    /* The copies live until the whole request ends, even an EXEC, so they are counted
     * separately. */
    size_t needed = a->copies.bytes + found.size + a->view.memory;
    if (needed > a->view.memory_max) {
        view_refuse(&a->view, VIEW_MEMORY);
        return VIEW_MISS;
    }
    *value = row_copies_add(&a->copies, key, found);
    if (!is_search(a->r->command))
        read_ahead_note(&a->ahead, a->state, key, found.size,
                        a->view.memory_max / READ_AHEAD_DIVISOR);
    return VIEW_FOUND;
}

static void source_release(void *ctx)
{
    struct offload *a = ctx;
    if (a->copies.bytes > KEPT_COPIES_BYTES_MAX) row_copies_free(&a->copies);
}

static bool source_occupied(void *ctx, uint8_t db, const uint8_t **slots)
{
    return occupancy_get(&((const struct offload *)ctx)->occupancy, db, slots);
}

static void add_if_prepared(struct lock_table *prepared, struct bytes key, struct bytes value)
{
    struct txn_record r;
    struct txn_id id;
    if (txn_row_id(key, &id) && txn_record_get(value, &r) && r.state == TXN_PREPARED)
        (void)locks_restore(prepared, id, r.start, LOCK_PREPARED, r.items, value, 0);
}

/* Returns true if a transaction that is prepared in the pinned state has locked the read's keys. A
 * scan has already waited for all transactions that were prepared when it arrived, and
 * after_position covers those. A search that finds any becomes a transaction (scatter.h). */
static bool is_lock_blocked(struct offload *a)
{
    const struct request *r = a->r;
    struct lock_table prepared = {0};
    bool searches = r->command->fanout == CMD_FANOUT_SCATTER;
    if (a->id.seq || (r->command->flags & (CMD_SCANS_KEYSPACE | CMD_GROUP) && !searches))
        return false;
    for (size_t at = 0; at < a->txn_keys.size; at += KEYS_TXN_BYTES) {
        struct bytes key = bytes_of(a->txn_keys.data + at, KEYS_TXN_BYTES);
        if (result_of(a, layers_pin_fetch(a->state, key, &a->row)) == VIEW_FOUND)
            add_if_prepared(&prepared, key, buf_bytes(&a->row));
    }
    if (searches && locks_any_committing_by(&prepared, 1, UINT64_MAX))
        view_refuse(&a->view, VIEW_CROSS_GROUP);
    bool lock_blocked = !searches && !txn_admits(&r->node->identity.colocation, &prepared,
                                                 r->command, &r->args, r->caller.db, 0);
    locks_clear(&prepared);
    return lock_blocked;
}

/* Undeclared keys (SORT BY) are collected in missing_locks; the command is rerun once it has
 * them. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    struct offload *a = ctx;
    (void)writes;
    uint16_t slot = view_slot(v, key);
    if (slot < v->slot_lo || slot >= v->slot_hi) v->refused = VIEW_CROSS_GROUP;
    if (locks_conflict(&a->locks, v->db, key, LOCK_EXCLUSIVE)) return !v->refused;
    locks_put_item(&a->missing_locks, LOCK_EXCLUSIVE, v->db, key);
    return false;
}

static void run(void *ctx)
{
    struct offload *a = ctx;
    struct request *r = a->r;
    struct view *v = &a->view;
    struct reply out = {&a->reply, r->caller.version, .failure = &a->failure};
    if (a->missing_locks.size)
        (void)locks_take(&a->locks, a->id, 0, buf_bytes(&a->missing_locks), 0);
    buf_clear(&a->missing_locks);
    a->lock_blocked = is_lock_blocked(a);
    if (a->lock_blocked || a->failed || v->refused) return;
    command_run(r->command, v, &r->args, &out);
    if (!v->missed) view_compact(v);
    row_copies_free(&a->copies); /* the reply may wait for a long time */
    read_ahead_deinit(&a->ahead);
    a->reply_bytes_needed = replica_reply_bytes_needed(v, 0);
}

/* ---- the reply ---- */

/* Deletes the expired keys that the read encountered, as any read does, so that they cannot
 * reappear (G9). */
static void expire(void *ctx, struct view *v)
{
    struct offload *a = ctx;
    struct group *g = group_of(a->r->node, a->r->group);
    v->leader.locks = &g->locks;
    struct reader r = reader_of(buf_bytes(&a->view.effects));
    struct effect e;
    struct object o;
    while (effects_next(&r, &e) == 1) {
        bool changed = e.op == EFFECT_DEL || e.op == EFFECT_PUT;
        if (!changed || !keys_is_meta(e.key)) continue;
        struct bytes key = keys_suffix(e.key, KEYS_META_HEAD);
        (void)object_get(v, key, &o);
        fields_sweep(v, key);
    }
}

/* Returns false if the deletions cannot be written now. */
static bool delete_expired(struct offload *a)
{
    struct request *r = a->r;
    struct node *n = r->node;
    struct group *g = group_of(n, r->group);
    struct leader_write w = {expire,          a, CHANGE_OP_EXPIRED, r->caller.db, .block = true,
                             .admitted = true};
    if (!view_wrote(&a->view)) return true;
    a->view.counts.expired =
        0; /* the sweep or another command may have deleted the keys meanwhile */
    if (a->term != g->term || !group_accepts_commands(g) || group_delays_time(g)) return false;
    if (replica_write(g, &w, &a->barrier) != SHARD_DONE) return false;
    if (!view_wrote(&n->view)) return true;
    a->view.counts.expired = n->view.counts.expired;
    SCOPED_BUF misses = a->view.messages; /* a key expires before it is missed */
    a->view.messages = buf_copy(buf_bytes(&n->view.messages));
    buf_append_bytes(&a->view.messages, buf_bytes(&misses));
    return true;
}

/* Returns false if this node no longer leads the group, or if the group cannot write now. */
static bool log_time(struct offload *a)
{
    struct request *r = a->r;
    struct group *g = group_of(r->node, r->group);
    if (!a->view.lifetime.kept_expired) return true;
    return a->term == g->term && g->leading &&
           replica_log_time(g, r->command, &r->args, &a->view, &a->barrier.position);
}

static void keep_search_pin(struct offload *a, struct group *g)
{
    struct lock_owner *o = searcher_of(a->r, g);
    if (!o || o->attachment || !(lock_traits(a->r->command, &a->r->args) & PAGE_PINS)) return;
    struct search_pin *p = mem_zalloc(sizeof *p);
    p->attachment.free = search_pin_free;
    layers_pin_scan_end(a->state, a->scan);
    a->scan = NULL;
    search_pin_swap(p, a);
    o->attachment = &p->attachment;
}

static bool has_failed(const struct offload *a)
{
    return a->job.over_budget || a->failed || a->view.refused;
}

/* Replies with the reason why the work has no result. */
static void reply_failure(struct offload *a)
{
    struct node *n = a->r->node;
    struct reply out = request_reply(a->r);
    n->stats.refused_memory += a->job.over_budget;
    if (a->job.over_budget)
        reply_fail(&out, FAILURE_MEMORY_BUDGET);
    else if (a->failed)
        reply_fail(&out, FAILURE_READ_ERROR);
    else
        replica_reply_refused(n, &out, &a->view, a->view.effects_max);
}

static void count_run(const struct offload *a, struct group *g)
{
    const struct request *r = a->r;
    struct evaluated e = {SITE_LEADER_THREAD,
                          r->command,
                          &r->args,
                          r->caller.db,
                          g,
                          .cpu_ns = a->view.work,
                          .reply_bytes = r->reply.size,
                          .sampled = a->seed % SAMPLE_EVERY == 0};
    if (!has_failed(a)) {
        e.counts = a->view.counts;
        e.uses = buf_bytes(&a->view.uses);
    }
    evaluation_end(r->node, &e);
}

/* Replies with the result of a read, or with the error of any command, or runs it again. */
static void finish(struct offload *a, struct group *g)
{
    struct request *r = a->r;
    struct node *n = r->node;
    if (a->view.refused == VIEW_REPLY_TOO_LARGE &&
        a->view.reply_max < replica_reply_max(n, r->command)) {
        n->replicas.reply_bytes_needed = a->reply_bytes_needed;
        offload_free(r);
        credit_request(r);
        return;
    }
    /* A split has separated the keys since the request was routed. */
    if (a->view.refused == VIEW_CROSS_GROUP &&
        (multi_accepts(r->command) || r->command->fanout == CMD_FANOUT_SCATTER)) {
        offload_free(r);
        return request_become_cross_group(r);
    }
    (void)request_clear_reply(r);
    if (has_failed(a)) {
        reply_failure(a);
    } else if (delete_expired(a) && log_time(a)) {
        buf_deinit(&r->reply);
        r->reply = a->reply;
        r->failure.why = a->failure;
        a->reply = (struct buf){0};
        request_set_messages(r, buf_bytes(&a->view.messages));
        keep_search_pin(a, g);
        if (r->command->kind == CMD_IS_LOCK) txn_after_lock(g, &r->args, &a->view);
    } else if (a->term == g->term && group_rejects_time(g)) {
        a->view.refused = VIEW_LOG_FULL;
        reply_failure(a);
    } else {
        offload_free(r);
        group_signal(g, WAIT_ANY_REASON); /* retry */
        return;
    }
    r->barrier = a->barrier;
    if (a->term == g->term && command_is_from_client(r->command))
        r->barrier.open_position = g->shard->next;
    count_run(a, g);
    offload_free(r);
    request_evaluated(r);
}

static void done(void *ctx)
{
    struct offload *a = ctx;
    struct request *r = a->r;
    struct node *n = r->node;
    struct group *g = group_of(n, r->group);
    node_begin_event(n);
    io_set_activity(n->io, r->command->name, r->group);
    request_set_state(r, REQUEST_WAITING);
    r->charge.compute_ns += a->job.cpu_ns;
    if (r->abandoned) {
        request_drop(r);
        return;
    }
    if (a->job.cancelled) {
        offload_free(r);
        return r->offload.expired ? request_expired(r) : group_signal(g, WAIT_ANY_REASON);
    }
    if (a->failed && rebuild_on_read_error(g)) { /* another replica is about to lead */
        offload_free(r);
        return;
    }
    r->lock.blocked = a->view.refused == VIEW_LOCKED;
    if (r->lock.blocked) {
        lock_order_add_key(g, r->command, &r->args, r->caller.db, &a->view, &r->lock.claim);
        offload_free(r);
        return group_mark_active(g); /* retry at the next tick: the lock may already be released */
    }
    bool revives = a->view.lifetime.until_ms < a->live_until_ms;
    if (a->lock_blocked || revives) {
        offload_free(r);
        group_signal(g, WAIT_ANY_REASON); /* retry */
        return;
    }
    if (a->id.seq && !a->job.over_budget && !a->failed) {
        if (a->view.refused) a->missing_locks.size = a->view.effects.size = 0;
        if (!a->missing_locks.size)
            a->result = (struct offload_result){&a->view, buf_bytes(&a->view.effects), &a->reply,
                                                a->failure, a->seed};
        a->needs_more_locks = a->missing_locks.size;
        state_free(a);
        group_signal(g, WAIT_ANY_REASON);
        return;
    }
    finish(a, g);
}

static bool is_unwanted(const void *ctx)
{
    const struct request *r = ((const struct offload *)ctx)->r;
    return r->abandoned || r->lock.cancelled || r->offload.expired;
}

/* A command that holds locks must not wait for its user, because it would delay others. */
static bool must_wait(const void *ctx)
{
    const struct request *r = ((const struct offload *)ctx)->r;
    return r->client && !r->writes && !r->offload.age &&
           (client_is_throttled(r->client) || client_is_overdrawn(r));
}

/* ---- pinning the state ---- */

static struct offload *offload_new(struct request *r, struct group *g)
{
    struct offload *a = r->offload.state = mem_zalloc(sizeof *a);
    *a = (struct offload){
        .r = r, .group = g, .term = g->term, .after_position = g->shard->written_high};
    return a;
}

bool offload_lock(struct request *r, struct group *g)
{
    if (!r->offload.age) r->offload.age = txn_age(g->node);
    struct lock_owner *o =
        txn_lock_local(g, r->offload.age, r->command, &r->args, r->caller.db, &r->lock.claim);
    if (!o) return false;
    r->offload.age = o->start;
    struct offload *a = offload_new(r, g);
    a->id = o->id;
    a->job.holds_locks = true;
    a->now_ms = o->since_ms = g->node->view.now_ms;
    a->may_lag = g->node->view.may_lag;
    a->watches_valid = g->node->view.watches_unchanged;
    return true;
}

/* Returns true if the finished command found data live that a database snapshot has omitted as
 * expired meanwhile. Its writes could revive that data (G9). */
static bool is_outdated(const struct offload *a, const struct lock_owner *o)
{
    return a->result.view && a->view.lifetime.until_ms < o->snapshot_ms;
}

bool offload_has_locks(struct request *r, struct group *g)
{
    const struct offload *a = r->offload.state;
    const struct lock_owner *o = owner_of(a);
    bool locks = (o && !is_outdated(a, o));
    if (a->group != g || a->term != g->term || (a->id.seq && !locks)) offload_free(r);
    return r->offload.state && a->id.seq;
}

const struct offload_result *offload_result(const struct request *r)
{
    return r->offload.state && r->offload.state->result.view ? &r->offload.state->result : NULL;
}

/* The LOCK is evaluated on the locks as they are at the pin, so it fails if they were lost. */
static void pin_search(struct offload *a, struct group *g)
{
    struct lock_owner *o = searcher_of(a->r, g);
    locks_clear(&a->locks);
    locks_copy(&a->locks, &g->locks);
    a->locks.newest = g->locks.newest;
    a->live_until_ms = 0;
    a->view.lifetime.due_ms = sweep_first_expiry_ms(g->shard);
    if (!o) return;
    if (o->attachment) {
        search_pin_swap((struct search_pin *)o->attachment, a);
        search_pin_free(o->attachment);
        o->attachment = NULL;
    }
    locks_release_prefixes(&g->locks, o);
    group_signal(g, WAIT_LOCK);
}

static void pin_state(struct offload *a, struct group *g)
{
    struct shard *s = g->shard;
    struct view *v = &a->view;
    a->state = layers_pin_new(s->layers);
    a->barrier = group_barrier(g, 0, false);
    a->barrier.visible_position = s->applied;
    keys_slot(&a->lo, s->slot_lo);
    keys_slot(&a->hi, s->slot_hi);
    a->seed = prng_u64(&g->node->random);
    view_begin(v,
               &(struct view_source){source_get, source_range, a, source_occupied, source_release},
               a->now_ms, a->seed, WRITE_SET_TEMP_ID_MIN, s->slot_lo, s->slot_hi);
    v->may_lag = a->may_lag;
    v->delayed_dbs = node_delayed_dbs(g->node, a->r->caller.db, a->r->more_dbs);
    v->follow.epoch = shard_follow_epoch(s);
    evaluation_begin(g->node, &a->r->caller, SITE_LEADER_THREAD, v);
    a->users = evaluation_retain_users(g->node);
    v->keys = key_counts_get(&s->key_counts, v->db).keys;
    occupancy_copy(&a->occupancy, &s->key_counts, a->r->command->fanout ? 1ull << v->db : 0);
    buf_clear(&a->reply);
    v->reply = &a->reply;
    size_t credit = credit_available(a->r), limit = replica_reply_max(g->node, a->r->command);
    v->reply_max = credit < limit ? credit : limit;
    if (a->id.seq) {
        v->touch = touch;
        v->touch_ctx = a;
        v->watches_unchanged = a->watches_valid;
        v->lifetime.tracked = true;
        v->effects_max = s->effects_max;
        v->changes.notes = s->derive;
    } else {
        v->events = notify_only_misses(v->events); /* `expire` publishes the other events */
        v->leader.locks = &a->locks;
        buf_clear(&a->txn_keys);
        buf_append_bytes(&a->txn_keys, shard_txn_keys(s));
        a->holds = leader_hooks_pin_view(g, a->r->command, v);
        a->live_until_ms = s->kept_expired_ms < s->entry_ms ? s->kept_expired_ms : s->entry_ms;
        v->lifetime.tracked = a->live_until_ms > a->now_ms;
        if (a->r->command->kind == CMD_IS_LOCK) pin_search(a, g);
        struct node_evaluation e = {
            EVALUATION_OF_PINNED_STATE, a->r->command, &a->r->args, v->db, v,
            .position = s->applied};
        replica_report(g, &e, a->seed);
    }
}

/* A waiting LOCK takes its locks again if it has lost them. The state must then also include the
 * writes that were made in between. */
static void follow_token(struct offload *a, const struct group *g)
{
    const struct lock_owner *o = locks_find(&g->locks, lock_args_decode(&a->r->args).id);
    if (!o || o->token == a->token) return;
    a->token = o->token;
    a->after_position = g->shard->written_high;
}

bool offload_step(struct request *r, struct group *g)
{
    struct offload *a = r->offload.state;
    if (!a) { /* a transaction that locks a key later also finds it expired if this read does */
        a = offload_new(r, g);
        a->now_ms = group_time_ms(g);
        locks_copy(&a->locks, &g->locks);
    }
    if (a->needs_more_locks) {
        if (!txn_lock_more_local(g, a->id, r->offload.age, buf_bytes(&a->missing_locks),
                                 &r->lock.claim))
            return false;
        a->needs_more_locks = false;
        a->after_position = g->shard->written_high;
    }
    if (r->command->kind == CMD_IS_LOCK) follow_token(a, g);
    if (g->shard->applied < a->after_position) return true;
    pin_state(a, g);
    a->job.work = (struct io_work){.run = run, .done = done, .ctx = a, .client_waiting = true};
    a->job.user_id = r->caller.user_id;
    a->job.is_unwanted = is_unwanted;
    a->job.must_wait = must_wait;
    request_set_state(r, REQUEST_FETCHING);
    g->node->stats.offloaded++;
    budget_work_watch(&a->job, &a->view);
    budget_work_submit(g->node, &a->job);
    return true;
}
