/* Evaluates a command on a replica. The leader evaluates over all pending writes. A follower read
 * sees only applied entries. */
#include "node/replica/hot_session.h"
#include "node/core/node_view.h"
#include "base/assert.h"
#include "node/core/evaluation.h"
#include "redis/command/database.h"
#include "redis/command/blocking.h"
#include "redis/encoding/string_value.h"
#include "redis/internal/db_snapshot.h"
#include "node/core/feature.h"
#include "redis/command/multi.h"
#include "redis/command/script.h"
#include "redis/internal/participant.h"
#include "node/replica/leader_hooks.h"
#include "node/replica/read_index.h"
#include "node/replica/site.h"
#include "shard/lookahead.h"
#include "node/replica/disk_space.h"
#include "node/core/traffic.h"
#include "redis/command/full_disk.h"
#include "redis/command/follow.h"

/* limit for an offloaded command; equal to the request deadline */
#define OFFLOAD_NS_MAX (10000 * MS)
/* multiplies the size of a reply that was cut short, to estimate the whole */
#define REPLY_GROWTH_FACTOR 8u
/* for all scripts that are loaded while the disks are full */
#define FULL_DISK_SCRIPT_BYTES_MAX (512u << 10)

bool replica_is_offloadable_read(const struct command *cmd)
{
    if (cmd->traits & CMD_LONG_READ) return true;
    return cmd->flags & CMD_READONLY && !(cmd->flags & (CMD_GROUP | CMD_SYSTEM | CMD_SCRIPT |
                                                        CMD_UNDECLARED_KEYS | CMD_INTERNAL));
}

bool replica_is_repeatable(const struct command *cmd)
{
    return replica_is_offloadable_read(cmd) && !cmd->blocks_on;
}

uint64_t replica_inline_ns_max(const struct node *n, const struct command *cmd,
                               const struct cmd_args *a)
{
    if (replica_is_offloadable_read(cmd) || lock_traits(cmd, a) & PAGE_QUERIES)
        return n->config.inline_read_ns;
    if (cmd->traits & CMD_WRITES_KEYS) return n->config.inline_write_ns;
    bool may = cmd->flags & CMD_WRAPPER
                   ? !script_needs_no_keys(cmd, a) || script_runs_in_turns(cmd, a)
                   : cmd->first && !(cmd->flags & (CMD_SYSTEM | CMD_INTERNAL));
    return may ? n->config.inline_write_ns : UINT64_MAX;
}

static uint64_t assume_subscribers(const struct audience *a, struct view *v, uint8_t kind,
                                   struct bytes channel)
{
    (void)a;
    (void)v;
    (void)kind;
    (void)channel;
    return 1;
}

/* The next two functions are inlined where the site is a constant, which saves a GET at its leader
 * 2 % of its instructions. */
__attribute__((always_inline)) static inline void begin_at(struct node *n, const struct caller *who,
                                                           enum site where, struct view *v)
{
    static const struct audience unknown = {assume_subscribers};
    node_prepare_view(n, who->user_id, v);
    follow_prepare_view(v, v->follow.epoch, who->follow_epoch);
    v->db = who->db;
    v->eviction.no_touch = who->no_touch;
    if (where == SITE_LEADER || where == SITE_FOLLOWER) {
        v->eviction.access = n->replicas.key_uses;
    } else { /* the view may have served an earlier command of the transaction */
        v->eviction.logs_uses = true;
        buf_clear(&v->uses);
        v->counts.hits = v->counts.keys_absent = 0;
        v->at_coordinator = where == SITE_COORDINATOR || where == SITE_COORDINATOR_THREAD;
    }
    if (where == SITE_FOLLOWER || where == SITE_READ_INDEX) {
        v->reports_reads = false;
        v->at_follower = true;
    }
    if (where == SITE_LEADER_THREAD || where == SITE_COORDINATOR_THREAD) {
        v->audience = &unknown;
        v->scripts = NULL;
        v->work_max = OFFLOAD_NS_MAX;
    } else {
        v->scripts = script_engine_runner(n->scripts.engine);
    }
}

__attribute__((always_inline)) static inline void end_at(struct node *n, const struct evaluated *e)
{
    n->stats.evaluated += e->group != NULL;
    n->stats.expired += e->counts.expired;
    if (e->command->flags & CMD_READONLY) {
        n->stats.keys_found += e->counts.hits;
        n->stats.keys_absent += e->counts.keys_absent;
    }
    if (hot_session_is_active(n))
        hot_session_charge(n, e->command, e->args, e->cpu_ns, e->reply_bytes);
    switch (e->where) {
    case SITE_LEADER:
    case SITE_LEADER_THREAD:
        e->group->load.total++;
        if (e->uses.size) replica_apply_uses(n, e->uses);
        if (e->sampled) sample_command(n, e->command, e->args, e->db);
        break;
    case SITE_FOLLOWER: break; /* it has cost the leader nothing */
    case SITE_READ_INDEX:
        e->usage->reads++;
        access_log_append(&e->usage->touches, e->uses);
        if (e->sampled) sample_put_keys(&e->usage->samples, e->command, e->args, e->db);
        break;
    case SITE_COORDINATOR:
    case SITE_COORDINATOR_THREAD: /* the leaders count its locks as their load */
        if (e->sampled) sample_keys(n, e->command, e->args, e->db);
        break;
    }
}

void evaluation_begin(struct node *n, const struct caller *who, enum site where, struct view *v)
{
    begin_at(n, who, where, v);
}

void evaluation_end(struct node *n, const struct evaluated *e)
{
    end_at(n, e);
}

struct evaluation {
    const struct command *command;
    const struct cmd_args *args;
    struct reply reply;
    struct group *group;
    const struct eval_options *o;
    size_t reply_bytes_needed; /* set when the command ends */
    enum site site;
    uint16_t last_slot; /* of the keys that scripts accessed */
    uint8_t slots;      /* how many slots those keys have, counted up to 2 */
    bool marks;         /* it has no effects, but needs a log entry */
};

/* Checks the group and the locks of each key that a script accesses. The keys of other commands
 * were checked before evaluation. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    struct evaluation *r = ctx;
    struct group *g = r->group;
    const struct lock_table *locks = r->site == SITE_LEADER ? &g->locks : &g->follower.prepared;
    uint16_t slot = view_slot(v, key);
    if (!r->slots || (r->slots == 1 && slot != r->last_slot)) {
        traffic_note_script_key(g->node->command_stats.traffic, r->slots, v->db, key, slot);
        r->slots++;
        r->last_slot = slot;
    }
    if (!group_has_slot(g, slot))
        v->refused = VIEW_CROSS_GROUP;
    else if (locks_conflict(locks, v->db, key, writes ? LOCK_EXCLUSIVE : LOCK_SHARED))
        view_refuse_locked(v, key, writes);
    if (v->refused == VIEW_LOCKED && r->o->wait)
        locks_note_wait(locks, v->db, key, writes ? LOCK_WAITER_WRITE : LOCK_WAITER_READ, 0,
                        r->o->wait);
    return !v->refused;
}

size_t replica_reply_max(const struct node *n, const struct command *cmd)
{
    return command_is_from_client(cmd) ? node_size_limit(n, REPLY_MAX) : REPLY_MAX;
}

size_t replica_reply_bytes_needed(struct view *v, size_t before)
{
    size_t size = v->reply->size - before + v->messages.size;
    if (v->refused == VIEW_REPLY_TOO_LARGE) { /* the command stopped early, so estimate the size */
        size = size * REPLY_GROWTH_FACTOR + v->reply_shortfall;
        /* otherwise a reply inside a script was too large */
        return before + size > v->reply_max ? size : REPLY_MAX;
    }
    if (before + size > v->reply_max && !v->refused) v->refused = VIEW_REPLY_TOO_LARGE;
    return size;
}

static void apply_write_set(struct view *v, const struct offload_result *m, struct reply *out)
{
    ASSERT(!out->out->size);
    buf_deinit(out->out);
    *out->out = *m->reply;
    *out->failure = m->failure;
    *m->reply = (struct buf){0};
    v->delayed_dbs = m->view->delayed_dbs;
    if (m->view->refused) return view_refuse(v, m->view->refused);
    (void)write_set_apply(v, m->effects);
    buf_append_bytes(&v->messages, buf_bytes(&m->view->messages));
    v->counts = m->view->counts;
}

/* Returns the Unix time in ms that the group's log must reach, because the command or its
 * transaction has treated stored data as expired; 0 if there is none. */
static int64_t time_to_log_ms(const struct command *cmd, const struct cmd_args *a,
                              const struct view *v)
{
    bool is_page = lock_traits(cmd, a) & PAGE_QUERIES;
    if (!is_page && cmd->fanout != CMD_FANOUT_SCATTER)
        return txn_is_group_command(cmd) ? txn_log_time_ms(cmd, a) : v->lifetime.log_ms;
    return is_page ? lock_args_decode(a).page.time_ms : v->now_ms;
}

static bool can_log_time(struct group *g, const struct command *cmd, int64_t time_ms)
{
    if (!(cmd->flags & CMD_WRITE) && group_delays_time(g)) return false;
    return group_can_write(g) && shard_can_mark_time(g->shard, time_ms);
}

bool replica_log_time(struct group *g, const struct command *cmd, const struct cmd_args *a,
                      const struct view *v, uint64_t *position)
{
    int64_t time_ms = time_to_log_ms(cmd, a, v);
    int64_t left_out_ms = v->lifetime.log_ms ? v->lifetime.log_ms : txn_log_time_ms(cmd, a);
    if (left_out_ms > g->locks.left_out_ms) g->locks.left_out_ms = left_out_ms;
    if (time_ms <= g->shard->entry_ms) return true;
    if (!can_log_time(g, cmd, time_ms)) return false;
    /* The present time covers all keys that have expired so far, which saves further entries. */
    if (v->lifetime.must_keep && v->now_ms > time_ms && shard_can_mark_time(g->shard, v->now_ms))
        time_ms = v->now_ms;
    (void)shard_mark_time(g->shard, time_ms);
    *position = group_barrier(g, g->shard->next, true).position;
    return true;
}

bool replica_raise_time(struct group *g, const struct command *cmd, int64_t time_ms)
{
    if (group_time_ms(g) >= time_ms) return true;
    if (!can_log_time(g, cmd, time_ms) || !shard_mark_time(g->shard, time_ms)) return false;
    (void)group_barrier(g, g->shard->next, true); /* replicates the entry */
    return true;
}

/* Makes the command wait or fail if replica_log_time would fail after it. */
static void check_log_time(const struct evaluation *r, struct view *v)
{
    int64_t time_ms = time_to_log_ms(r->command, r->args, v);
    if (time_ms <= r->group->shard->entry_ms || v->missed) return;
    if (can_log_time(r->group, r->command, time_ms)) return;
    view_refuse(v, group_rejects_time(r->group) ? VIEW_LOG_FULL : VIEW_RETRY_LATER);
}

/* Runs the command, and adds its duration to the requester's computing time. Commands that are
 * usually cheap save the clock reads and use the view's estimate. So does the simulator, whose
 * clock stands still during computation. */
static void run_timed(struct evaluation *r, struct view *v)
{
    struct io *io = r->group->node->io;
    uint64_t began = r->command->flags & (CMD_FAST | CMD_STORES) ? 0 : io_now(io);
    command_run(r->command, v, r->args, &r->reply);
    uint64_t took = began ? io_now(io) - began : 0;
    *r->o->compute_ns += took ? took : v->work;
}

/* A command without a receipt is resent after a failover, and would publish its messages twice. */
static void check_receipt(struct evaluation *r, struct view *v)
{
    if (!(r->command->flags & CMD_WRITE) || view_wrote(v) || v->missed || v->refused) return;
    r->marks = r->o->must_log;
    r->marks |= messages_are_deliverable(buf_bytes(&v->messages));
    if (r->marks && r->group->shard->boundary) view_refuse(v, VIEW_RETRY_LATER);
}

static void check_muted(const struct evaluation *r, struct view *v)
{
    if (!r->o->publisher || !r->o->publisher->is_muted || v->missed || v->refused) return;
    if (messages_are_deliverable(buf_bytes(&v->messages))) view_refuse(v, VIEW_CROSS_GROUP);
}

/* Consumers may have to load their scripts, but those must not use up the reserve for deletes. */
static bool takes_too_much_space(const struct evaluation *r, const struct view *v)
{
    size_t *loaded = &r->group->node->wal_status.script_bytes;
    if (r->command->kind != CMD_IS_SCRIPT_LOAD) return full_disk_rejects_effects(v);
    if (*loaded + v->effects.size > FULL_DISK_SCRIPT_BYTES_MAX) return true;
    *loaded += v->effects.size;
    return false;
}

/* Applies the rules of obstacle_find to a request that is judged by its effects. */
static __attribute__((noinline)) void check_disk_space(const struct evaluation *r, struct view *v)
{
    const struct group *g = r->group;
    if (v->missed || v->refused || !(view_wrote(v) || r->marks)) return;
    if (!full_disk_checks_effects(r->command, r->args)) return;
    if (group_rejects_deletes(g))
        view_refuse(v, VIEW_LOG_FULL);
    else if (group_disk_is_full(g) && takes_too_much_space(r, v))
        view_refuse(v, VIEW_DISK_FULL);
    else if (group_delays_deletes(g))
        view_refuse(v, r->command->flags & CMD_SYSTEM ? VIEW_LOG_FULL : VIEW_RETRY_LATER);
    g->node->stats.refused_full += v->refused && v->refused != VIEW_RETRY_LATER;
}

static void run_command(void *ctx, struct view *v)
{
    struct evaluation *r = ctx;
    v->reply = r->reply.out;
    size_t before = r->reply.out->size;
    size_t limit = replica_reply_max(r->group->node, r->command);
    v->reply_max = before + (r->o->reply_credit < limit ? r->o->reply_credit : limit);
    v->delayed_dbs = node_delayed_dbs(r->group->node, r->o->caller.db, r->o->more_dbs);
    if (r->site == SITE_LEADER)
        begin_at(r->group->node, &r->o->caller, SITE_LEADER, v);
    else
        evaluation_begin(r->group->node, &r->o->caller, r->site, v);
    lookahead_enable(v, r->site == SITE_LEADER);
    v->touch = touch;
    v->touch_ctx = r;
    v->features = r->group->node->feature;
    if (!r->o->offloaded && !r->o->staged_string)
        v->work_max =
            r->o->long_running ? 0 : replica_inline_ns_max(r->group->node, r->command, r->args);
    if (r->o->cheap_only) v->work_max = slice_cheap_ns(r->group->node);
    if (r->site == SITE_LEADER) {
        v->lifetime.must_keep = group_delays_deletes(r->group) && !(r->command->flags & CMD_WRITE);
        v->leader.watch = &r->group->watch;
        v->leader.locks = &r->group->locks;
        v->leader.freeze = &r->group->freeze;
        v->leader.group = r->group->id;
        v->leader.leadership = r->group->leadership.ballot;
        if (r->command->fn == txn_prepare) v->leader.commit_ms = group_commit_ms(r->group);
        if (r->command->fn == txn_lock) v->lifetime.due_ms = sweep_first_expiry_ms(r->group->shard);
    }
    v->changes.may_refuse = true;
    if (leader_hooks_any(r->group)) leader_hooks_prepare_view(r->group, r->command, v);
    v->staged.write_set = r->o->staged_effects;
    if (r->o->staged_string) staged_string_open(v, r->o->staged_string);
    if (r->o->offloaded)
        apply_write_set(v, r->o->offloaded, &r->reply);
    else
        run_timed(r, v);
    follow_check_writes(v, r->command, r->args);
    if (v->messages.size) check_muted(r, v);
    if (r->command->flags & CMD_GROUP && txn_log_time_ms(r->command, r->args))
        v->lifetime.kept_expired = true;
    if (v->lifetime.kept_expired && r->site == SITE_LEADER) check_log_time(r, v);
    if (r->o->has_receipt && (v->messages.size || r->o->must_log)) check_receipt(r, v);
    if (r->group->node->wal_status.any_full) check_disk_space(r, v);
    if (r->o->staged_string) staged_string_close(v);
    r->reply_bytes_needed = replica_reply_bytes_needed(v, before);
}

/* Replies to a refusal that a split or a merge has caused. */
static void reply_reshaping(struct reply *out, const struct view *v)
{
    if (v->refused == VIEW_RETRY_LATER)
        reply_failf(out, FAILURE_TRYAGAIN,
                    "the group of these keys is being split; nothing was changed, "
                    "send the command again");
    else if (v->refused == VIEW_SEALED)
        reply_failf(out, FAILURE_TRYAGAIN,
                    "the group of these keys is being merged with another; nothing "
                    "was changed, send the command again");
    else
        reply_failf(out, FAILURE_TRYAGAIN,
                    "the keys of this command are being split into two groups; "
                    "nothing was changed, send it again");
}

void replica_reply_refused(const struct node *n, struct reply *out, const struct view *v,
                           size_t effects_max)
{
    if (follow_reply_refused(out, v->refused)) return;
    if (v->refused == VIEW_INTERNAL_ERROR)
        reply_fail(out, FAILURE_INTERNAL);
    else if (v->refused == VIEW_REPLY_TOO_LARGE)
        reply_failf(out, FAILURE_LIMIT,
                    "the reply is larger than %zu MiB; read it in parts (HSCAN, HMGET, GETRANGE)",
                    node_size_limit(n, REPLY_MAX) >> 20);
    else if (v->refused == VIEW_EVENTS_TOO_LARGE)
        reply_failf(out, FAILURE_LIMIT,
                    "the keyspace events of the command would exceed %zu MiB; nothing was changed. "
                    "Do it in parts, or enable fewer classes in notify-keyspace-events",
                    messages_bytes_max(v) >> 20);
    else if (v->refused == VIEW_EFFECTS_TOO_LARGE)
        reply_failf(out, FAILURE_LIMIT,
                    "the command would write more than %zu KiB at once%s; nothing was changed, "
                    "do it in parts",
                    effects_max >> 10,
                    v->changes.notes ? ", including change feed events and index rows" : "");
    else if (v->refused == VIEW_DOCUMENT_TOO_LARGE)
        reply_failf(out, FAILURE_LIMIT,
                    "a document would be too large for a search index that covers its key; "
                    "nothing was changed. Divide the document, or index fewer of its fields");
    else if (v->refused == VIEW_STRING_TOO_LARGE)
        reply_failf(out, FAILURE_LIMIT,
                    "the command accepts strings of at most 32 MiB; use GETRANGE, or divide the "
                    "value into several keys");
    else if (v->refused == VIEW_UNKNOWN_TYPE)
        reply_failf(out, FAILURE_LIMIT,
                    "this build of synod lacks the extension for the key's type; use a full build");
    else if (v->refused == VIEW_DATA_LIMIT)
        reply_fail(out, FAILURE_DATA_LIMIT);
    else if (v->refused == VIEW_DISK_FULL)
        reply_fail(out, FAILURE_DISK_FULL);
    else if (v->refused == VIEW_LOG_FULL)
        reply_fail(out, FAILURE_LOG_FULL);
    else if (v->refused == VIEW_TOKEN_LIMIT)
        reply_fail(out, FAILURE_TOKEN_LIMIT);
    else if (v->refused == VIEW_TOKEN_EXPIRED)
        reply_fail(out, FAILURE_TOKEN_EXPIRED);
    else if (v->refused == VIEW_MEMORY)
        reply_failf(out, FAILURE_LIMIT,
                    "the command needs more than %zu MiB of working memory; nothing was "
                    "changed, do it in parts or raise node-memory",
                    v->memory_max >> 20);
    else if (v->refused == VIEW_LONG_RUNNING)
        reply_failf(out, FAILURE_LIMIT,
                    "the command would compute for more than 10 s; do it in parts (SCAN, "
                    "HSCAN), or use a shorter pattern");
    else if (v->refused == VIEW_NO_OBJIDS)
        reply_failf(out, FAILURE_LIMIT,
                    "the group has used all its object ids and cannot create large "
                    "values; nothing was changed. Export the data to a new cluster");
    else if (v->refused == VIEW_PATTERN_TOO_COSTLY)
        reply_fail(out, FAILURE_PATTERN_TOO_COSTLY);
    else if (v->refused == VIEW_SCRIPTS_TOO_LONG)
        reply_failf(out, FAILURE_LIMIT,
                    "the scripts of this command together ran for too long; nothing was "
                    "changed. Send fewer at once; lua-time-limit sets the limit");
    else
        reply_reshaping(out, v);
}

/* Maps the view's refusal to a result. EVAL_DONE means that the refusal becomes an error reply;
 * transaction coordinators retry on such errors themselves. */
static enum eval_result refusal_result(const struct view *v, const struct evaluation *run)
{
    const struct command *cmd = run->command;
    if (v->refused == VIEW_LOCKED) return EVAL_LOCKED;
    if (v->refused == VIEW_BLOCKS) return EVAL_BLOCKED;
    if (v->refused == VIEW_DELAYED) return EVAL_RETRY_LATER;
    if (v->refused == VIEW_RETRY_LATER &&
        (cmd->fn == db_snapshot_cmd_resume || lock_traits(cmd, run->args) & PAGE_QUERIES ||
         v->lifetime.kept_expired))
        return EVAL_RETRY_LATER;
    if (v->refused == VIEW_CROSS_GROUP && cmd->fn == db_snapshot_cmd_attempt)
        return EVAL_CROSS_GROUP;
    if (v->refused == VIEW_LONG_RUNNING) return run->o->offloaded ? EVAL_DONE : EVAL_LONG_RUNNING;
    if (v->refused == VIEW_REPLY_TOO_LARGE &&
        run->o->reply_credit < replica_reply_max(run->group->node, cmd))
        return EVAL_NEEDS_CREDIT;
    if (!multi_accepts(cmd) && !(cmd->flags & CMD_WRAPPER) && cmd->fanout != CMD_FANOUT_SCATTER)
        return EVAL_DONE;
    if (v->refused == VIEW_RETRY_LATER || v->refused == VIEW_SEALED) return EVAL_RETRY_LATER;
    return v->refused == VIEW_CROSS_GROUP ? EVAL_CROSS_GROUP : EVAL_DONE;
}

static void wake_next_waiter(void *ctx, uint8_t db, struct bytes key)
{
    replica_wake_key(ctx, db, key);
}

void replica_charge_slice(struct node *n, const struct command *cmd, const struct view *v)
{
    slice_spend(n, v->work, v->effects.size + v->messages.size);
    if (command_runs_others(cmd)) slice_measure(n);
}

/* Notifies blocked clients, WATCH, client-side caches and subscribers of a command that has run.
 * Sets the fields of `waits` that make its reply wait for them. */
static void notify_watchers(const struct evaluation *run, uint64_t seen_position,
                            struct reply_barrier *waits)
{
    struct group *g = run->group;
    struct node *n = g->node;
    const struct command *cmd = run->command;
    bool wrote = view_wrote(&n->view), blocked = g->waits.count || g->leadership.handoffs.count;
    if (n->view.messages.size) {
        *waits = group_barrier(g, seen_position, wrote || run->marks);
        /* A read may be resent after it has run, so its messages must travel with its reply.
         * Otherwise they could be delivered twice. */
        if (!wrote && cmd->flags & CMD_WRITE)
            replica_publish(g, (struct bytes){0}, run->o->publisher, waits);
    } else if (cmd->fn == txn_prepare || cmd->fn == txn_prepared) {
        /* the coordinator may publish once it has this vote */
        waits->message_ticket = g->leadership.outbox.added;
    }
    /* The writer that woke a client must see what that client has taken. */
    if (g->leadership.handoffs.count) read_index_expose(g, seen_position);
    /* EXEC detects only later writes, so reads at followers must see the earlier ones.
     * WATCH itself waits only for those that have changed the key's meta row. */
    if (n->view.begins_watch) read_index_expose(g, g->shard->written_high);
    if (blocked) handoff_begin_command(g, cmd, run->args, &run->o->caller, run->o->writer);
    if (wrote)
        replica_wrote(g, &(struct write_origin){cmd, run->args, run->o->writer, run->o->publisher},
                      waits);
    if (wrote && (n->view.follow.epoch ^ shard_follow_epoch(g->shard)) &
                     ~(FOLLOW_LOADING | STANDBY_STEP_BITS))
        replica_wake_all(g);
    if (cmd->kind == CMD_IS_PASS)
        database_keys(cmd, run->args, run->o->caller.db, wake_next_waiter, g);
    if (blocked) waits->handoff_chain = handoff_end_command(g, cmd);
}

/* The reply starts at the offset `reply_at`. */
static __attribute__((noinline)) void report_command(const struct evaluation *run, size_t reply_at,
                                                     uint64_t seed)
{
    const struct view *v = &run->group->node->view;
    const struct offload_result *offloaded = run->o->offloaded;
    const struct buf *out = run->reply.out;
    struct node_evaluation e = {.command = run->command,
                                .args = run->args,
                                .db = run->o->caller.db,
                                .view = offloaded ? offloaded->view : v,
                                .effects = buf_bytes(&v->effects),
                                .reply = bytes_of(out->data + reply_at, out->size - reply_at)};
    replica_report(run->group, &e, offloaded ? offloaded->seed : seed);
}

/* Returns the position for the barrier of the reply, which starts at the offset `reply_at`. */
static uint64_t end_internal_command(struct evaluation *run, size_t reply_at, uint64_t position)
{
    FEATURE_FOR_EACH (run->group->node, f)
        if (f->internal_command_ran) f->internal_command_ran(run->group, run->command, run->args);
    if (run->command->kind != CMD_IS_READ_INDEX) return position;
    buf_truncate(run->reply.out, reply_at);
    uint16_t from = node_at_position(run->group->node, replica_writer_position(run->o->writer));
    return read_index_answer(run->group, from, run->args, &run->reply);
}

/* G6: an earlier command is resent if its entry is lost. Only a plain read can then run again after
 * its reply, so any other command must wait for that entry too, even if it was refused. */
static inline uint64_t position_in_pipeline(const struct evaluation *run, uint64_t position)
{
    uint64_t written = run->group->shard->written_high;
    bool waits = run->o->is_pipelined && position < written && !replica_is_repeatable(run->command);
    return waits ? written : position;
}

/* Reports and announces a command that has run. Its reply starts at the offset `reply_at`. Returns
 * the position for the barrier of the reply. */
static uint64_t end_command(struct evaluation *run, size_t reply_at, uint64_t seed,
                            uint64_t position, struct reply_barrier *watchers)
{
    struct group *g = run->group;
    const struct command *cmd = run->command;
    bool wrote = view_wrote(&g->node->view);
    if (g->node->config.callbacks.on_evaluation) report_command(run, reply_at, seed);
    if (run->marks && shard_mark(g->shard)) position = g->shard->next;
    position = position_in_pipeline(run, position);
    notify_watchers(run, position, watchers);
    if (g->node->view.lifetime.kept_expired) /* succeeds because of check_log_time */
        (void)replica_log_time(g, cmd, run->args, &g->node->view, &position);
    if (txn_is_group_command(cmd))
        position = txn_after_evaluate(g, cmd, run->args, wrote, position);
    return cmd->flags & CMD_INTERNAL ? end_internal_command(run, reply_at, position) : position;
}

/* Discards the output of a command that had no effect. Returns EVAL_DONE if it has replaced the
 * reply with an error. */
static __attribute__((noinline)) enum eval_result
end_failed_command(struct evaluation *run, size_t reply_at, enum shard_result result)
{
    struct group *g = run->group;
    struct node *n = g->node;
    buf_truncate(run->reply.out, reply_at);
    buf_clear(&n->view.messages);
    if (result == SHARD_MISS) {
        n->stats.misses++;
        return EVAL_CACHE_MISS;
    }
    if (result == SHARD_FAILED) {
        if (rebuild_on_read_error(g)) return EVAL_RETRY_LATER;
        reply_fail(&run->reply, FAILURE_READ_ERROR);
        return EVAL_DONE;
    }
    enum eval_result verdict = refusal_result(&n->view, run);
    if (verdict != EVAL_DONE) return verdict;
    replica_reply_refused(n, &run->reply, &n->view, g->shard->effects_max);
    struct node_evaluation e = {EVALUATION_REFUSED, run->command, run->args, .view = &n->view};
    replica_report(g, &e, 0);
    return EVAL_DONE;
}

/* Returns true if no client sees the result unless a later command succeeds in the same term. That
 * is EXEC for WATCH, and the validation or the commit for a plain LOCK outside BEGIN. */
static bool is_confirmed_later(const struct evaluation *run)
{
    if (run->command->kind != CMD_IS_LOCK) return run->group->node->view.begins_watch;
    struct lock_args lock = lock_args_decode(run->args);
    return !lock_is_interactive(&lock) && !lock.page.type;
}

/* `has_run` is false for the error reply of a command that had no effect. */
static void set_barrier(const struct evaluation *run, bool has_run, uint64_t seen_position,
                        const struct reply_barrier *watchers, struct reply_barrier *barrier)
{
    struct group *g = run->group;
    uint64_t visible_position = has_run ? g->shard->depends_on : 0;
    bool wrote = (has_run && view_wrote(&g->node->view)) || run->marks;
    bool is_confirmed = run->o->is_confirmed || (has_run && is_confirmed_later(run));
    *barrier = is_confirmed && !wrote ? group_confirmed_barrier(g, seen_position)
                                      : group_barrier(g, seen_position, wrote);
    if (command_is_from_client(run->command)) barrier->open_position = g->shard->next;
    barrier->visible_position = visible_position;
    barrier->invalidation_round = watchers->invalidation_round;
    barrier->message_ticket = watchers->message_ticket;
    barrier->handoff_chain = watchers->handoff_chain;
}

/* Returns true if the reply depends on all pending writes, and not only on those of its keys. */
static bool reads_all(const struct evaluation *run)
{
    const struct command *cmd = run->command;
    return run->o->offloaded || cmd->flags & CMD_SCANS_KEYSPACE || cmd->fanout != CMD_FANOUT_NONE ||
           cmd->kind == CMD_IS_CATALOG || cmd->kind == CMD_IS_BACKFILL ||
           lock_traits(cmd, run->args);
}

/* Ends an evaluation on the node's view. `began` is 0 if the run was not timed. */
__attribute__((always_inline)) static inline void
count_run(const struct evaluation *run, enum site where, bool has_run, uint64_t seed,
          uint64_t began, size_t reply_bytes, struct read_usage *usage)
{
    struct node *n = run->group->node;
    const struct view *logger = run->o->offloaded ? run->o->offloaded->view
                                : usage           ? &n->view
                                                  : NULL;
    struct evaluated e = {where,
                          run->command,
                          run->args,
                          run->o->caller.db,
                          run->group,
                          usage,
                          .counts = has_run ? n->view.counts : (struct view_counts){0},
                          .uses = has_run && logger ? buf_bytes(&logger->uses) : (struct bytes){0},
                          .cpu_ns = began ? io_now(n->io) - began : 0,
                          .reply_bytes = reply_bytes,
                          .sampled = seed % SAMPLE_EVERY == 0};
    if (e.sampled && e.where == SITE_LEADER)
        latency_histogram_add(&n->command_stats.evaluate, e.cpu_ns / 1000);
    end_at(n, &e);
}

enum eval_result replica_evaluate(struct group *g, const struct command *cmd,
                                  const struct cmd_args *a, const struct eval_options *o,
                                  struct reply *reply, struct reply_barrier *barrier)
{
    struct node *n = g->node;
    struct buf *out = reply->out;
    struct evaluation run = {cmd, a, *reply, g, o, 0, SITE_LEADER};
    struct shard_task task = {.run = run_command,
                              .ctx = &run,
                              .reads_all = reads_all(&run),
                              .block = o->block,
                              .on_sealed = txn_is_group_command(cmd),
                              .db = o->caller.db,
                              .first_attempt = o->first_attempt};
    struct reply_barrier watchers = {0};
    size_t before = out->size;
    uint64_t seen_position,
        random = o->seed ? o->seed : prng_u64(&n->random),
        began = random % SAMPLE_EVERY && !hot_session_is_active(n) ? 0 : io_now(n->io);

    io_set_activity(n->io, cmd->name, g->id);
    bool for_snapshot = cmd->flags & CMD_GROUP && db_snapshot_is_freeze_command(cmd);
    if (for_snapshot) group_freeze_before_command(g);
    enum shard_result result =
        shard_evaluate(g->shard, &n->view, &task, group_time_ms(g), random, &seen_position);
    if (for_snapshot) group_freeze_after_command(g, cmd);
    replica_charge_slice(n, cmd, &n->view);
    if (result == SHARD_DONE)
        seen_position = end_command(&run, before, random, seen_position, &watchers);
    if (result != SHARD_MISS) n->replicas.reply_bytes_needed = run.reply_bytes_needed;
    if (result != SHARD_DONE) {
        enum eval_result verdict = end_failed_command(&run, before, result);
        if (verdict != EVAL_DONE) return verdict;
        run.marks = o->has_receipt && o->must_log && shard_mark(g->shard);
        seen_position = run.marks ? g->shard->next : position_in_pipeline(&run, seen_position);
    }
    set_barrier(&run, result == SHARD_DONE, seen_position, &watchers, barrier);
    if (for_snapshot) group_freeze_exempt(cmd, barrier);

    /* The router counts declared keys, and cannot know that such a script uses further slots. */
    if (run.slots > 1 && cmd->flags & CMD_SCRIPT && bytes_equal(a->v[2], BYTES("1")))
        n->command_stats.traffic->count[LAYOUT_SCRIPTED]++;
    count_run(&run, SITE_LEADER, result == SHARD_DONE, random, began, out->size - before, NULL);
    return EVAL_DONE;
}

/* Leaves the reply in place only if the result is EVAL_DONE. */
static enum eval_result read_applied(struct evaluation *run, int64_t now_ms, uint64_t random)
{
    struct node *n = run->group->node;
    struct shard_task task = {
        .run = run_command, .ctx = run, .db = run->o->caller.db, .now_ms = now_ms};
    struct buf *out = run->reply.out;
    size_t before = out->size;
    enum shard_result result = shard_read(run->group->shard, &n->view, &task, random);
    replica_charge_slice(n, run->command, &n->view);
    if (result == SHARD_DONE && !n->view.messages.size) return EVAL_DONE;
    buf_truncate(out, before);
    if (result == SHARD_MISS) return EVAL_CACHE_MISS;
    if (result == SHARD_FAILED) (void)rebuild_on_read_error(run->group);
    return n->view.refused == VIEW_LONG_RUNNING ? EVAL_LONG_RUNNING : EVAL_RETRY_LATER;
}

bool replica_follower_read(struct group *g, const struct command *cmd, const struct cmd_args *a,
                           struct eval_options o, struct reply *out)
{
    struct evaluation run = {cmd, a, *out, g, &o, .site = SITE_FOLLOWER};
    struct node *n = g->node;
    size_t before = out->out->size;
    uint64_t random = prng_u64(&n->random), began = hot_session_is_active(n) ? io_now(n->io) : 0;
    if (read_applied(&run, 0, random) != EVAL_DONE) return false;
    count_run(&run, SITE_FOLLOWER, true, random, began, out->out->size - before, NULL);
    return true;
}

/* A read of one key takes effect directly after the write that it sees. The keys of any other
 * read may have been locked by then, so it must see the state at the instant of the index. */
static bool fits_index(const struct group *g, const struct command *cmd,
                       const struct read_index *index)
{
    bool one_key = cmd->first == cmd->last && !cmd->keys && !(cmd->flags & CMD_NUMKEYS);
    return one_key || !read_index_is_exceeded(g, index);
}

enum eval_result replica_index_read(struct group *g, const struct command *cmd,
                                    const struct cmd_args *a, const struct eval_options *o,
                                    const struct read_index *index, struct read_usage *usage,
                                    const struct io_conn *conn, struct reply *reply)
{
    struct node *n = g->node;
    struct buf *out = reply->out;
    struct evaluation run = {cmd, a, *reply, g, o, .site = SITE_READ_INDEX};
    size_t before = out->size;
    uint64_t random = prng_u64(&n->random), began = hot_session_is_active(n) ? io_now(n->io) : 0;
    io_set_activity(n->io, cmd->name, g->id);
    enum eval_result result = read_applied(&run, index->time_ms, random);
    if (result == EVAL_DONE && (view_wrote(&n->view) || !fits_index(g, cmd, index)))
        result = EVAL_RETRY_LATER;
    if (result != EVAL_DONE) {
        buf_truncate(out, before);
        return result;
    }
    count_run(&run, SITE_READ_INDEX, true, random, began, out->size - before, usage);
    if (n->config.callbacks.on_evaluation)
        replica_report(g,
                       &(struct node_evaluation){EVALUATION_AT_FOLLOWER, cmd, a, o->caller.db,
                                                 &n->view, .conn = conn},
                       random);
    return EVAL_DONE;
}

bool replica_rejects_disk_full(const struct group *g, const struct command *cmd,
                               const struct cmd_args *a)
{
    if (!group_disk_is_full(g)) return false;
    FEATURE_FOR_EACH (g->node, f)
        if (f->needs_disk_space && f->needs_disk_space(cmd, a)) return true;
    return full_disk_rejects_command(cmd, a);
}

bool replica_changes_keys(const struct command *cmd)
{
    bool for_client = command_is_from_client(cmd) || cmd->flags & CMD_DENYOOM ||
                      cmd->fn == txn_prepare || cmd->fn == txn_apply;
    return for_client && cmd->flags & CMD_WRITE && !(cmd->flags & CMD_SYSTEM);
}
