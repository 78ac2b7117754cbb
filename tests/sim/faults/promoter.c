/* The operator of the mode standby (sim/standby.h), who promotes with the code of `synod standby`.
 * A planned promotion is usually followed by one back. Around each command that changes a role,
 * nodes of either cluster may crash, or the operator's command may be killed and begun again,
 * sometimes after an attempt to abandon the promotion. */
#include "features/backup/standby/promotion_client.h"
#include "redis/protocol/reply.h"
#include "shard/entry.h"
#include "sim/checkers/commit_log.h"
#include "sim/faults/nemesis.h"
#include "sim/standby.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#include <inttypes.h>

#define RETRY_DELAY (300 * MILLISECOND)
#define IDLE_POLL   (500 * MILLISECOND)
#define CRASHES_MAX 4 /* for each promotion, so that it can finish */

struct promoter {
    struct standby_run *run;
    struct client_pool pool[2]; /* by site, with one client each */
    struct promotion promotion;
    struct promotion_step step;
    bool was_refused;
    bool is_due; /* `step` has yet to be sent */
    uint32_t promotions_left, crashes_left;
    int64_t last_write_ms; /* the old primary's newest entry when it was last seen as a writer */
    char failure[PROMOTION_TEXT_MAX];
};

static uint64_t pick(struct promoter *p, uint64_t min, uint64_t max)
{
    return min + prng_below(&p->run->random, max - min + 1);
}

static uint32_t site_of(const struct promoter *p, enum promotion_side side)
{
    return side == PROMOTION_PRIMARY ? p->run->primary : !p->run->primary;
}

/* ---- crashes ---- */

/* a: nonzero to crash all nodes instead of the leader of group 0; b: the outage in ms. */
static void crash(struct task *t)
{
    struct sim *s = t->n->s;
    struct node_group_view v;
    for (struct member *m = s->member; m < s->member + s->nodes && !s->faults_ended; m++) {
        if (m->state != MEMBER_UP || !(t->a || (member_group(m, 0, &v) && v.is_leader))) continue;
        member_kill(m, draw(t->n, 0, 1) ? WORLD_POWER : WORLD_EXIT);
        nemesis_restart(t->n, m, t->b * MILLISECOND);
    }
}

/* The short delays hit the command itself, and the long ones the work that it starts. */
static void maybe_crash(struct promoter *p)
{
    struct sim *s = p->run->site[pick(p, 0, 3) ? site_of(p, p->step.side) : pick(p, 0, 1)];
    uint64_t step_ns = s->latency_ns + s->write_ns + MILLISECOND;
    if (s->faults_ended || !p->crashes_left || pick(p, 0, 2)) return;
    p->crashes_left--;
    SIM_COUNT(s, standby_promotion_crashes);
    nemesis_after(s->nemesis, pick(p, 0, pick(p, 0, 1) ? 4 * step_ns : 40 * step_ns), crash,
                  pick(p, 0, 3) == 0, (uint32_t)pick(p, 1, 500), 0);
}

/* ---- promotions ---- */

static void restart_command(struct promoter *p, enum promotion_kind kind, uint64_t delay_ns);

static void begin(void *ctx)
{
    struct promoter *p = ctx;
    struct standby_run *r = p->run;
    r->changes++;
    r->forced = r->plan == PLAN_FORCED;
    p->crashes_left = CRASHES_MAX;
    if (r->forced && pick(p, 0, 1)) /* otherwise the old primary keeps writing */
        nemesis_after(r->site[0]->nemesis, 0, crash, true, (uint32_t)pick(p, 1000, 5000), 0);
    restart_command(p, r->forced ? PROMOTION_FORCED : PROMOTION_PLANNED, 0);
}

static void succeed(struct promoter *p)
{
    struct standby_run *r = p->run;
    struct sim *old = r->site[r->primary], *promoted = r->site[!r->primary];
    world_log(promoted->w, promoted->clients_host, "promoted at the restore point %" PRId64,
              p->promotion.point_ms);
    standby_rows_check_promoted(promoted, p->promotion.status[PROMOTION_STANDBY].first_ms, old,
                                r->forced ? p->promotion.point_ms : p->last_write_ms);
    promoted->result->cover.standby_forced += r->forced;
    promoted->result->cover.standby_planned += !r->forced;
    promoted->result->cover.standby_failbacks += r->primary;
    r->primary = !r->primary;
    r->changes++;
    if (--p->promotions_left) world_after(old->w, pick(p, 0, 1500) * MILLISECOND, begin, p);
}

static bool has_role(const struct promoter *p, enum promotion_side side, const char *role)
{
    return strcmp(p->promotion.status[side].role, role) == 0;
}

/* Tries again after a failure. Only a standby that cannot catch up is a reason to give up. */
static void on_command_end(struct promoter *p)
{
    struct standby_run *r = p->run;
    struct sim *s = r->site[0];
    enum promotion_kind kind = r->forced ? PROMOTION_FORCED : PROMOTION_PLANNED;
    if (p->step.action == PROMOTION_DONE && p->promotion.kind == kind) return succeed(p);
    if (p->step.action == PROMOTION_DONE) SIM_COUNT(s, standby_abandoned);
    p->was_refused |= p->promotion.status[PROMOTION_STANDBY].refused_ms != 0;
    snprintf(p->failure, sizeof p->failure, "%s", p->promotion.message);
    if (p->promotion.kind != PROMOTION_PLANNED || !has_role(p, PROMOTION_STANDBY, "standby") ||
        !has_role(p, PROMOTION_PRIMARY, "primary") || !standby_is_stranded(r))
        return restart_command(p, kind, RETRY_DELAY);
    p->promotions_left = 0;
    r->changes++;
}

static void schedule_step(struct promoter *p, uint64_t delay_ns)
{
    p->step = promotion_next(&p->promotion);
    if (p->step.action != PROMOTION_SEND) return on_command_end(p);
    struct client_pool *pool = &p->pool[site_of(p, p->step.side)];
    pool->client[0].next_at = io_now(pool->io) + delay_ns + p->step.delay_ms * MILLISECOND;
    p->is_due = true;
    io_wake(pool->io);
}

static void restart_command(struct promoter *p, enum promotion_kind kind, uint64_t delay_ns)
{
    p->promotion =
        (struct promotion){.kind = kind, .accepts_loss = p->was_refused && pick(p, 0, 1)};
    schedule_step(p, delay_ns);
}

/* ---- requests and replies ---- */

static bool changes_role(const struct promotion_step *step)
{
    return !bytes_equal(step->argv[2], BYTES("STATUS"));
}

static bool next_request(void *ctx, struct sim_client *c)
{
    struct promoter *p = ctx;
    struct sim *s = c->pool->s;
    if (!p->is_due || s->site != site_of(p, p->step.side)) return false;
    p->is_due = false;
    sim_client_begin(c, "a step of a promotion");
    sim_client_put_head(c, p->step.argc);
    for (uint32_t i = 0; i < p->step.argc; i++)
        reply_bulk(&(struct reply){&c->text, 2}, p->step.argv[i]);
    sim_client_put_end(c);
    if (!changes_role(&p->step)) return true;
    world_log(s->w, s->clients_host, "promotion, node %u: %.*s", c->node + 1,
              (int)p->step.argv[2].size, (const char *)p->step.argv[2].data);
    if (p->step.side == PROMOTION_STANDBY)
        p->last_write_ms = commit_ts_ms(p->run->site[p->run->primary]->commit_log->newest_ts);
    maybe_crash(p);
    if (!s->faults_ended && pick(p, 0, 9) == 0) sim_client_hang_up_soon(c);
    return true;
}

static void on_result(void *ctx, struct sim_client *c, enum request_outcome how, struct bytes raw)
{
    struct promoter *p = ctx;
    struct parsed_reply v = {.type = REPLY_TYPE_ERROR, .bytes = raw};
    if (how == SEEN_DONE) v = reply_parse(raw);
    c->switch_node |= pick(p, 0, how == SEEN_DONE ? 20 : 1) == 0;
    if (changes_role(&p->step) && !c->pool->s->faults_ended && pick(p, 0, 7) == 0) {
        bool abandons = p->promotion.kind == PROMOTION_PLANNED && pick(p, 0, 1);
        return restart_command(p, abandons ? PROMOTION_ABANDON : p->promotion.kind, 0);
    }
    uint64_t before = hash64(bytes_str(p->promotion.message), 0);
    promotion_reply(&p->promotion, v.type == REPLY_TYPE_ERROR, v.bytes);
    if (hash64(bytes_str(p->promotion.message), 0) != before)
        world_log(c->pool->s->w, c->pool->s->clients_host, "promotion: %s", p->promotion.message);
    schedule_step(p, 0);
}

static bool accepts_error(void *ctx, const struct sim_client *c, struct bytes text)
{
    (void)ctx, (void)c, (void)text;
    return true;
}

/* ---- setup and progress ---- */

struct promoter *promoter_new(struct standby_run *r)
{
    static const struct client_ops ops = {"promoter", 'P',           next_request,
                                          on_result,  accepts_error, .always_times_out = true};
    struct promoter *p = mem_zalloc(sizeof *p);
    p->run = r;
    if (r->plan == PLAN_NO_PROMOTION) return p;
    for (uint32_t i = 0; i < 2; i++) {
        p->pool[i] = (struct client_pool){.ops = &ops, .ctx = p, .count = 1};
        prng_init(&p->pool[i].random, prng_u64(&r->random));
        client_pool_start(&p->pool[i], r->site[i]);
        p->pool[i].think_ns = IDLE_POLL;
        p->pool[i].timeout_ns += SECOND / 2;
    }
    p->promotions_left = r->plan == PLAN_PLANNED && pick(p, 0, 3) ? 2 : 1;
    world_after(r->site[0]->w, pick(p, 500, 4000) * MILLISECOND, begin, p);
    return p;
}

void promoter_free(struct promoter *p)
{
    if (!p) return;
    client_pool_deinit(&p->pool[0]), client_pool_deinit(&p->pool[1]);
    mem_free(p);
}

bool promoter_is_finished(const struct promoter *p, char *missing, size_t size)
{
    snprintf(missing, size, "the promotion has not finished: %.150s",
             *p->promotion.message ? p->promotion.message : p->failure);
    return !p->promotions_left;
}
