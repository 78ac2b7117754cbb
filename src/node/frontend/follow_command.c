/* SYNOD FOLLOW, on the client's node (redis/command/follow.h).
 *
 * START, TAKEOVER, STOP and ABANDON take three steps: group 0 chooses the epoch, all groups store
 * it in parallel, and group 0 records that all have it. Each step may be repeated, so
 * an interrupted command is simply sent again. Splits and merges cannot undo a step, because the
 * groups that they create have the highest epoch of their parents.
 *
 * The progress of a command is kept in its request, whose `reply` holds the first error. */
#include "node/frontend/server_commands.h"
#include "base/mem.h"

#define ATTEMPTS_MAX  3
#define STEP_TIME_MIN (1000 * MS) /* otherwise, the steps share the deadline of the command */

enum { STEP_CHOOSE, STEP_GROUPS, STEP_SETTLE };

uint32_t follow_local_epoch(const struct node *n)
{
    uint32_t epoch = 0;
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct shard *s = n->group[i]->shard;
        if (s && s->follow_epoch.applied > epoch) epoch = s->follow_epoch.applied;
    }
    return standby_plain_epoch(epoch);
}

static void finish(struct request *r)
{
    request_release_parent(r);
    request_done(r);
}

static void put_locks(struct bytes *out)
{
    for (uint32_t i = 0; i < FOLLOW_LOCKS; i++) out[i] = follow_lock(i);
}

/* ---- START, TAKEOVER, STOP and ABANDON ---- */

/* A sequence of commands of which one is in flight. In the second step, it visits the slots from
 * `slot` up to `slot_end`. They are those of one group, unless the cluster map is out of date. */
struct lane {
    struct request *r;
    uint32_t slot, slot_end, failures;
};

static void on_reply(void *ctx, struct parsed_reply got);

static void lane_send(struct lane *l)
{
    struct request *r = l->r;
    char slot_text[REPLY_I64_MAX], epoch_text[REPLY_I64_MAX];
    struct bytes arg[1 + FOLLOW_LOCKS] = {
        bytes_of(slot_text, reply_format_i64(slot_text, l->slot)),
        bytes_of(epoch_text, reply_format_i64(epoch_text, r->task.follow.epoch))};
    struct router_command c = {"synod|follow-group", arg, 2, on_reply, l, .frees_ctx = true};
    if (r->task.follow.step == STEP_CHOOSE) {
        c.name = "synod|follow-switch";
        c.count = 1 + FOLLOW_LOCKS;
        arg[0] = r->args.v[2];
        put_locks(arg + 1);
    } else if (r->task.follow.step == STEP_SETTLE) {
        c.name = "synod|follow-settle";
        arg[0] = follow_lock(0);
    }
    uint64_t now = r->node->now;
    c.timeout_ns = deadline_left_ns(request_deadline(r), now, STEP_TIME_MIN);
    (void)router_send_to_slot(r->node, (uint16_t)l->slot, &c);
}

static void lane_start(struct request *r, uint32_t slot, uint32_t slot_end)
{
    struct lane *l = mem_zalloc(sizeof *l);
    *l = (struct lane){r, slot, slot_end};
    r->task.follow.lanes++;
    lane_send(l);
}

static void on_lane_done(struct request *r);

static void start_group_lanes(struct request *r)
{
    r->task.follow.lanes++; /* a lane may end at once, which must not end the step */
    SLOT_RANGE_FOR_EACH (range, r->node, 0, SLOT_COUNT) lane_start(r, range.lo, range.hi);
    on_lane_done(r);
}

static void on_settled(struct request *r)
{
    struct reply out = request_reply(r);
    uint32_t epoch = (uint32_t)r->task.follow.epoch;
    node_log(r->node, LOG_LEVEL_INFO, "follow mode is %s in all groups (run %u)",
             epoch % 2 ? "on" : "off", follow_run(epoch));
    epoch % 2 ? reply_i64(&out, follow_run(epoch)) : reply_ok(&out);
    finish(r);
}

static void on_failed(struct request *r)
{
    fanout_report_partial(r,
                          "the mode may have changed in only some groups; send the command again");
    finish(r);
}

static void on_lane_done(struct request *r)
{
    if (--r->task.follow.lanes) return;
    if (r->reply.size) return on_failed(r);
    switch (++r->task.follow.step) {
    case STEP_GROUPS: return start_group_lanes(r);
    case STEP_SETTLE: return lane_start(r, 0, 0);
    default: on_settled(r);
    }
}

static void on_reply(void *ctx, struct parsed_reply got)
{
    struct lane *l = ctx;
    struct request *r = l->r;
    r->failure.partly_done |= !got.failure || reply_is_unknown(got);
    if (got.failure) {
        bool transient = reply_is_unknown(got) || failure_code(got.failure) == ERROR_TRYAGAIN;
        if (transient && r->client && r->node->now < request_deadline(r).at &&
            ++l->failures < ATTEMPTS_MAX)
            return lane_send(l);
        if (!r->reply.size) reply_relay(REQUEST_REPLY(r), got.failure, got.bytes);
    } else if (r->task.follow.step == STEP_CHOOSE) {
        r->task.follow.epoch = got.number;
    } else if (r->task.follow.step == STEP_GROUPS && got.number < l->slot_end) {
        l->slot = (uint32_t)got.number;
        l->failures = 0;
        return lane_send(l);
    }
    mem_free(l);
    on_lane_done(r);
}

static struct request *begin(struct local_context *l)
{
    struct request *r = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(r);
    return r;
}

static void switch_mode(struct local_context *l)
{
    lane_start(begin(l), 0, 0);
}

/* ---- STATUS and ATTACH ---- */

static void status(struct local_context *l)
{
    struct bytes v[2 + FOLLOW_LOCKS] = {BYTES("synod"), BYTES("follow-status")};
    struct cmd_args a = {v, 2 + FOLLOW_LOCKS};
    put_locks(v + 2);
    dispatch_keyed(l->c, command_find(&a, NULL), &a, false, l->out);
}

/* The check only gives an early error, because every write is checked again in its group. */
static void on_attach_status(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct reply out = request_reply(r);
    struct parsed_reply name, state = {0}, run = {0};
    bool parsed = reply_parse_next(&got, &name) && reply_parse_next(&got, &state) &&
                  reply_parse_next(&got, &name) && reply_parse_next(&got, &run);
    if (got.failure) {
        reply_relay(&out, got.failure, got.bytes);
    } else if (!parsed || !bytes_equal(state.bytes, BYTES("on")) ||
               (r->task.follow.epoch && r->task.follow.epoch != run.number)) {
        reply_fail(&out, FAILURE_NOT_FOLLOWING);
    } else {
        if (r->client) r->client->follow_epoch = (uint32_t)(2 * run.number - 1);
        reply_i64(&out, run.number);
    }
    finish(r);
}

static void attach(struct local_context *l)
{
    int64_t run = 0;
    struct bytes locks[FOLLOW_LOCKS];
    if (l->a->count == 4 && (!bytes_to_i64(l->a->v[3], &run) || run < 1))
        return reply_error(l->out, ERR_NOT_INTEGER);
    struct request *r = begin(l);
    r->task.follow.epoch = run;
    put_locks(locks);
    (void)router_send_to_slot(
        l->n, 0,
        &(struct router_command){"synod|follow-status", locks, FOLLOW_LOCKS, on_attach_status, r});
}

/* ---- ADVANCE and NOTE ---- */

const struct command *follow_resolve(const struct client *c, const struct cmd_args *a,
                                     struct follow_step *step, struct reply *out)
{
    const struct command *cmd = follow_step_parse(a, step, out);
    if (!cmd || c->follow_epoch) return cmd;
    reply_error(out, "NOTFOLLOWING this connection does not belong to a migration; send SYNOD "
                     "FOLLOW ATTACH first");
    return NULL;
}

static void local_follow(struct local_context *l)
{
    struct follow_step step;
    bool switches = arg_is(l, 2, "start") || arg_is(l, 2, "takeover") || arg_is(l, 2, "stop") ||
                    arg_is(l, 2, "abandon");
    if (l->a->count == 3 && switches) return switch_mode(l);
    if (l->a->count == 3 && arg_is(l, 2, "status")) return status(l);
    if (l->a->count <= 4 && arg_is(l, 2, "attach")) return attach(l);
    const struct command *cmd = follow_resolve(l->c, l->a, &step, l->out);
    if (cmd) dispatch_keyed(l->c, cmd, &step.args, false, l->out);
}

const struct local_handler follow_handlers[] = {{"synod|follow", local_follow}, {0}};
