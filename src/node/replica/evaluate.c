/* A command is evaluated on a replica: at the leader over all that is pending, or (READONLY) over
 * what is applied. */
#include "node/replica/replica.h"
#include "base/assert.h"
#include "redis/command/scan_txn.h"
#include "redis/command/blocking.h"
#include "redis/encoding/string_value.h"
#include "redis/internal/db_snapshot.h"
#include "redis/internal/job.h"
#include "redis/command/multi.h"
#include "redis/command/idempotency.h"
#include "redis/command/script.h"
#include "redis/internal/participant.h"

#define AWAY_NS   (10000 * MS) /* on another thread: as long as an answer is waited for */
#define ROOM_STEP 8u           /* what a reply may take, that took more than its room */

bool seat_may_read_away(const struct command *cmd)
{
    return cmd->flags & CMD_READONLY &&
           !(cmd->flags & (CMD_GROUP | CMD_SYSTEM | CMD_SCRIPT | CMD_ROAMS | CMD_INTERNAL));
}

/* Scripts have one engine, and who publishes is told how many listen: these are the reactor's. */
uint64_t seat_work_max(const struct node *n, const struct command *cmd, const struct cmd_args *a)
{
    if (seat_may_read_away(cmd)) return n->config.read_ns;
    bool may = cmd->kind == CMD_IS_BATCH || cmd->kind == CMD_IS_ONCE
                   ? !script_needs_no_keys(cmd, a)
                   : cmd->first && !(cmd->flags & (CMD_SCRIPT | CMD_SYSTEM | CMD_INTERNAL));
    return may ? n->config.write_ns : UINT64_MAX;
}

static uint64_t somebody(const struct audience *a, struct view *v, uint8_t kind,
                         struct bytes channel)
{
    (void)a, (void)v, (void)kind, (void)channel;
    return 1;
}

struct users *seat_equip_away(struct node *n, uint32_t ticket, struct view *v)
{
    static const struct audience unknown = {somebody};
    node_equip(n, ticket, v);
    v->audience = &unknown;
    v->scripts = NULL;
    v->work_max = AWAY_NS;
    n->access.users->holders++;
    return n->access.users;
}

struct run {
    const struct command *command;
    const struct cmd_args *args;
    struct reply reply;
    struct group *group;
    const struct run_options *o;
    size_t wanted;      /* by the reply, if that is more */
    bool leads;         /* it is evaluated by the leader */
    struct buf written; /* keys (blobs) that scripts came to, to write to them */
};

/* Commands that need locks have them; scripts ask for each key that they come to. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    struct run *r = ctx;
    struct group *g = r->group;
    const struct locks *locks = r->leads ? &g->locks : &g->prepared;
    if (!group_has_slot(g, slot_of(key)))
        v->refused = VIEW_FOREIGN;
    else if (locks_bar(locks, key, writes ? LOCK_EXCLUSIVE : LOCK_SHARED))
        view_refuse_locked(v, key, writes);
    if (v->refused == VIEW_LOCKED && r->o->wait)
        locks_note_wait(locks, key, writes ? LOCK_WAITER_WRITE : LOCK_WAITER_READ, 0, r->o->wait);
    bool heeded =
        watch_any(&g->watch) || g->waits.count || g->lock_queue.pops || g->node->stale.wanted;
    if (writes && r->leads && heeded) buf_blob(&r->written, key);
    return !v->refused;
}

/* Of a view whose command has ended: `before` the reply there were so many bytes. */
size_t seat_reply_wants(struct view *v, size_t before)
{
    size_t size = v->reply->size - before + v->notices.size;
    if (v->refused == VIEW_REPLY_TOO_LARGE) { /* not read to its end */
        size = size * ROOM_STEP + v->reply_lacks;
        return before + size > v->reply_max ? size
                                            : REPLY_MAX; /* else it was one within a script */
    }
    if (before + size > v->reply_max && !v->refused) v->refused = VIEW_REPLY_TOO_LARGE;
    return size;
}

static void take_made(struct view *v, const struct made *m, struct buf *out)
{
    ASSERT(!out->size);
    buf_deinit(out);
    *out = *m->reply;
    *m->reply = (struct buf){0};
    if (m->view->refused) return view_refuse(v, m->view->refused);
    (void)made_take(v, m->effects);
    buf_append_bytes(&v->notices, buf_bytes(&m->view->notices));
    if (!MUTANT(MUTANT_MADE_UNWATCHED)) v->dbs_written |= m->view->dbs_written;
    v->hits = m->view->hits, v->absent = m->view->absent, v->expired = m->view->expired;
}

static void run_command(void *ctx, struct view *v)
{
    struct run *r = ctx;
    v->reply = r->reply.out;
    size_t before = r->reply.out->size;
    v->reply_max = before + r->o->room;
    v->scripts = script_engine_runner(r->group->node->scripts.engine);
    node_equip(r->group->node, r->o->ticket, v);
    v->tells_reads &= r->leads;
    v->touch = touch;
    v->touch_ctx = r;
    if (!r->o->made && !r->o->ahead)
        v->work_max = r->o->lengthy ? 0 : seat_work_max(r->group->node, r->command, r->args);
    if (r->o->brief) v->work_max = slice_light(r->group->node);
    if (r->leads) {
        v->watch = &r->group->watch;
        v->locks = &r->group->locks;
        v->hold = &r->group->hold;
        v->group = r->group->id;
        v->leadership = r->group->era_ballot;
    }
    v->taken = r->o->taken;
    if (r->o->ahead) content_ahead_open(v, r->o->ahead);
    if (r->o->made)
        take_made(v, r->o->made, r->reply.out);
    else
        command_run(r->command, v, r->args, &r->reply);
    content_ahead_close(v);
    r->wanted = seat_reply_wants(v, before);
}

void seat_reply_refused(struct reply *out, const struct view *v, size_t effects_max)
{
    if (v->refused == VIEW_INTERNAL_ERROR)
        reply_error(out, ERR_INTERNAL);
    else if (v->refused == VIEW_ANSWER_TOO_LARGE)
        reply_errorf(out,
                     "ERR the answer is larger than the %u KiB that are kept for a token; nothing "
                     "was changed",
                     ONCE_REPLY_MAX >> 10);
    else if (v->refused == VIEW_REPLY_TOO_LARGE)
        reply_errorf(
            out, "ERR the reply is larger than %u MiB; read it in parts (HSCAN, HMGET, GETRANGE)",
            REPLY_MAX >> 20);
    else if (v->refused == VIEW_EFFECTS_TOO_LARGE)
        reply_errorf(out,
                     "ERR the command would write more than %zu KiB at once; nothing was changed, "
                     "do it in parts",
                     effects_max >> 10);
    else if (v->refused == VIEW_MEMORY)
        reply_errorf(out,
                     "ERR the command needs more than %zu MiB of working memory; nothing was "
                     "changed, do it in parts or raise node-memory",
                     v->memory_max >> 20);
    else if (v->refused == VIEW_LONG)
        reply_error(out, "ERR the command would compute for more than 10 s; do it in parts (SCAN, "
                         "HSCAN), or with a shorter pattern");
    else if (v->refused == VIEW_NO_RUN_IDS)
        reply_error(out, "ERR the key has used all the row ids that older nodes can read; nothing "
                         "was changed. Upgrade all nodes, or delete the key");
    else if (v->refused == VIEW_NO_OBJIDS)
        reply_error(out, "ERR the group has used all its object ids and cannot create large "
                         "values; nothing was changed. Export the data to a new cluster");
    else if (v->refused == VIEW_PATTERN_TOO_COSTLY)
        reply_error(out, GLOB_TOO_COSTLY);
    else if (v->refused == VIEW_SCRIPTS_TOO_LONG)
        reply_error(out, "ERR the scripts of this command together ran for too long; nothing was "
                         "changed. Send fewer at once, or raise lua-time-limit (CONFIG SET)");
    else if (v->refused == VIEW_LATER)
        reply_error(out, "TRYAGAIN the group is being split");
    else if (v->refused == VIEW_SEALED)
        reply_error(out, "TRYAGAIN the group is being merged with another");
    else
        reply_error(out, "TRYAGAIN the keys of this command are being split into two groups; "
                         "nothing was changed");
}

void seat_reply_failed(struct reply *out)
{
    reply_error(out, "IOERR the storage engine of the leader failed to read; see its log");
}

/* What follows from it. RAN_DONE: an error is the answer. Coordinators try again by themselves. */
static enum ran refusal(const struct view *v, const struct run *run)
{
    const struct command *cmd = run->command;
    if (v->refused == VIEW_LOCKED) return RAN_LOCKED;
    if (v->refused == VIEW_WAITS) return RAN_WAITS;
    if (v->refused == VIEW_LONG) return run->o->made ? RAN_DONE : RAN_LONG;
    if (v->refused == VIEW_REPLY_TOO_LARGE && run->o->room < REPLY_MAX) return RAN_LARGE;
    if (!multi_takes(cmd) && cmd->kind != CMD_IS_BATCH && cmd->kind != CMD_IS_ONCE) return RAN_DONE;
    if (v->refused == VIEW_LATER || v->refused == VIEW_SEALED) return RAN_LATER;
    return v->refused == VIEW_FOREIGN ? RAN_FOREIGN : RAN_DONE;
}

static void note_written(struct group *g, struct bytes keys)
{
    struct reader r = reader_of(keys);
    while (reader_left(&r)) seat_wrote_key(g, reader_blob(&r));
}

static void passed(void *ctx, struct bytes key)
{
    seat_wake(ctx, key);
}

void seat_count(struct node *n, const struct command *cmd, const struct view *v)
{
    n->stats.evaluated++;
    n->stats.expired += v->expired;
    if (!(cmd->flags & CMD_READONLY)) return;
    n->stats.keys_found += v->hits;
    n->stats.keys_absent += v->absent;
}

void seat_spend(struct node *n, const struct command *cmd, const struct view *v)
{
    slice_spend(n, v->work, v->effects.size + v->notices.size);
    if (cmd->flags & CMD_SCRIPT || cmd->kind == CMD_IS_BATCH || cmd->kind == CMD_IS_ONCE)
        slice_measure(n);
}

enum ran seat_run(struct group *g, const struct command *cmd, const struct cmd_args *a,
                  struct run_options o, struct buf *out, struct hold *hold)
{
    struct node *n = g->node;
    struct reply reply = {out, o.version};
    struct run run = {cmd, a, reply, g, &o, .leads = true};
    bool sees_all = o.made || cmd->flags & CMD_WALK || cmd->spread != CMD_SPREAD_NONE ||
                    (cmd->kind == CMD_IS_LOCK && walk_is_page(a->v[5]));
    struct shard_task task = {run_command, &run, sees_all, o.block, .on_sealed = txn_is(cmd),
                              .db = o.db};
    size_t before = out->size;
    uint64_t saw, round = 0, random = prng_u64(&n->random),
                  began = random % SAMPLE_EVERY ? 0 : io_now(n->io);

    io_doing(n->io, cmd->name, g->id);
    if (cut_is(cmd)) cut_before(g);
    enum shard_result result =
        shard_evaluate(g->shard, &n->view, &task, group_time_ms(g), random, &saw);
    seat_spend(n, cmd, &n->view);
    if (result == SHARD_DONE && view_wrote(&n->view)) {
        seat_wrote(g, cmd, a);
        note_written(g, buf_bytes(&run.written));
        if (n->stale.wanted)
            round = seat_stale(g, cmd, a, buf_bytes(&run.written),
                               cmd->flags & CMD_WRITE && !n->view.expired ? o.writer : 0);
    }
    buf_deinit(&run.written);
    if (cmd->kind == CMD_IS_PASS) (void)command_keys(cmd, a, passed, g);
    if (result == SHARD_DONE && txn_is(cmd)) txn_ran(g, cmd, a);
    if (result == SHARD_DONE && job_begins(cmd, a)) n->seat->job_written(n);
    if (result != SHARD_DONE) { /* nothing happened */
        buf_take_back(out, before);
        buf_clear(&n->view.notices);
    }
    if (result == SHARD_MISS) {
        n->stats.misses++;
        return RAN_MISSED;
    }
    enum ran why = result == SHARD_REFUSED ? refusal(&n->view, &run) : RAN_DONE;
    n->reply_wanted = run.wanted;
    if (why != RAN_DONE) return why;
    if (result == SHARD_FAILED && rebuild_unread(g)) return RAN_LATER;
    if (result == SHARD_FAILED) seat_reply_failed(&reply);
    if (result == SHARD_REFUSED) seat_reply_refused(&reply, &n->view, g->shard->effects_max);
    uint64_t upto = result == SHARD_DONE ? g->shard->upto : 0;
    if (result == SHARD_DONE && txn_is(cmd)) saw = txn_saw(&g->locks, cmd, a, saw);
    *hold = group_hold(g, saw, result == SHARD_DONE && view_wrote(&n->view));
    hold->upto = upto;
    hold->round = round;
    hold->passes = cut_is(cmd);
    if (hold->passes) cut_after(g);
    seat_count(n, cmd, &n->view);
    g->load++;
    if (began) sample_command(n, cmd, a, began);
    return RAN_DONE;
}

bool seat_run_stale(struct group *g, const struct command *cmd, const struct cmd_args *a,
                    struct run_options o, struct buf *out)
{
    struct node *n = g->node;
    struct run run = {cmd, a, {out, o.version}, g, &o};
    struct shard_task task = {.run = run_command, .ctx = &run, .db = o.db};
    size_t before = out->size;
    enum shard_result result = shard_read(g->shard, &n->view, &task, prng_u64(&n->random));
    seat_spend(n, cmd, &n->view);
    if (result == SHARD_DONE && !n->view.notices.size) return true;
    buf_take_back(out, before);
    return false;
}

bool seat_refuses_full(const struct node *n, const struct command *cmd, const struct cmd_args *a)
{
    return n->log_full && (cmd->flags & CMD_DENYOOM || job_takes_room(cmd, a));
}
