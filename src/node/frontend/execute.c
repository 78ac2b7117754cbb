/* A client's command on keys goes to its group: it is evaluated at once if that is led here, else
 * it becomes a request (router/request.c, whose top says how order is kept); or a transaction, if its
 * keys are of several. */
#include "node/frontend/frontend.h"
#include "base/assert.h"
#include "base/crash.h"
#include "node/router/last_reply.h"
#include "redis/command/blocking.h"
#include "redis/command/notify.h"

static struct request *make_request(struct client *c, const struct command *cmd,
                                    const struct cmd_args *a, const struct group *g, int32_t slot)
{
    struct request *r = client_request(c);
    if (c->async == 1) c->async_epoch = c->node->leader_epoch;
    request_take(r, cmd, a, c->version);
    r->group = g->id;
    r->keyed = slot >= 0;
    r->slot = (uint16_t)slot;
    if (r->writes) client_wrote(c, g->id);
    client_asked(c, g->id);
    return r;
}

/* Not done here and now: the client's answer waits for a request. Later commands wait too unless it
 * is already on its way. */
static struct request *dispatch_later(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, struct group *g, int32_t slot,
                                      bool missed)
{
    bool ordered = c->async == 0 || c->async_epoch == c->node->leader_epoch;
    struct request *r = make_request(c, cmd, a, g, slot);
    if (missed) {
        r->misses = 1;
        request_wait(r, g);
        request_fetch(r, g);
        c->barrier = r;
        return r;
    }
    if (!group_serves(g) && ordered && request_forward(r, g)) {
        r->sent = true;
        return r;
    }
    request_wait(r, g);
    c->barrier = r;
    group_signal(g, CAUSE_ANY);
    return r;
}

/* What has a token is kept until it is answered: it may have to be asked again. */
static void dispatch_kept(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          struct group *g, int32_t slot)
{
    struct request *r = make_request(c, cmd, a, g, slot);
    r->sent = true;
    request_wait(r, g);
    if (request_evaluate(r, g) == ATTEMPT_WAITS) c->barrier = r;
}

/* What was evaluated has notices, which only a request can keep: it takes the reply from `held`. */
static void answer_with_notices(struct request *r, struct hold hold, size_t held_before)
{
    struct buf *held = &r->client->held;
    buf_append(&r->reply, held->data + held_before, held->size - held_before);
    held->size = held_before;
    client_reserve(r, r->reply.size);
    r->hold = hold;
    r->sent = true;
    request_notices(r, buf_bytes(&r->node->view.notices));
    request_evaluated(r);
}

void dispatch_publish(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct view *v = &c->node->view;
    struct request *r = client_request(c);
    if (c->async == 1) c->async_epoch = c->node->leader_epoch;
    r->command = cmd;
    r->group = UINT32_MAX;
    view_begin(v, &(struct view_source){0}, 0, 0, 0, 0, 0);
    v->audience = c->node->audience;
    v->containment = c->node->config.containment;
    struct reply out = {&r->reply, r->version};
    command_run(cmd, v, a, &out);
    slice_spend(c->node, v->work, 0);
    v->refused ? seat_reply_refused(&out, v, 0) : request_notices(r, buf_bytes(&v->notices));
    request_done(r);
}

/* --redirect moved: names the leader's client address, where one is known. */
bool dispatch_moved(struct client *c, struct group *g, uint16_t slot)
{
    struct node *n = c->node;
    uint16_t leader = group_leader_node(g);
    struct peer *p = n->peers[leader];
    size_t before = c->held.size;
    if (!n->config.redirect || !p || !p->client[0]) return false;
    reply_errorf(&(struct reply){&c->held, c->version}, "MOVED %u %s", slot,
                 client_address_of(c, leader).text);
    client_answer(c, HOLD_NONE, before);
    return true;
}

static struct run_options options_of(const struct client *c)
{
    return (struct run_options){c->version, c->db, .room = REPLY_MAX, .ticket = c->ticket,
                                .writer = seat_writer(c->node->identity.node, c->id)};
}

/* READONLY: a replica here answers, if it is known to be no staler than the client allows, and has
 * all that the client was told, or wrote. */
static bool answer_stale(struct client *c, const struct command *cmd, const struct cmd_args *a,
                         struct group *g, int32_t slot)
{
    size_t before = c->held.size;
    bool may = c->readonly && !c->tracker && cmd->flags & CMD_READONLY && !group_serves(g) &&
               group_has_slot(g, slot);
    if (!may || group_staleness(g) > c->lag_max_ms * MS) return false;
    if (!client_may_read(c, g) || !txn_may_read(g, cmd, a)) return false;
    /* Its leader may hold for a cut what is here already. */
    if (c->node->now < g->stale_after && !MUTANT(MUTANT_CUT_STALE)) return false;
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    crash_note_push(&note);
    bool done = seat_run_stale(g, cmd, a, options_of(c), &c->held);
    crash_note_pop(&note);
    if (!done) return false;
    c->node->stats.reads_stale++;
    client_answer(c, HOLD_NONE, before);
    return true;
}

void dispatch_group(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct group *g, int32_t slot)
{
    struct node *n = c->node;
    struct reply out = {&c->held, c->version};
    size_t before = c->held.size;
    struct hold hold;
    uint64_t ms;

    struct run_options options = options_of(c);
    options.brief = slice_is_over(n);
    bool refused =
        cmd->kind == CMD_IS_BATCH && !budget_left(n); /* EXEC has passed as a local one */
    bool served = !refused && group_begins(g) && slice_admits(n, cmd) && group_has_slot(g, slot) &&
                  (!(cmd->flags & CMD_WRITE) || group_can_write(g)) &&
                  txn_may_run(g, cmd, a, n->now, NULL);
    bool overtakes = c->async && c->async_epoch != n->leader_epoch;
    bool waits = await_time(cmd, a, &ms); /* perhaps: then nothing behind it is done before */
    if (!served || overtakes || waits) {
        if (!waits && answer_stale(c, cmd, a, g, slot)) return;
        bool may_move = cmd->first > 0 && slot >= 0 && !group_serves(g);
        if (may_move && dispatch_moved(c, g, (uint16_t)slot)) return;
        if (waits && c->idles && block_first(c, cmd, a)) return;
        struct request *r = dispatch_later(c, cmd, a, g, slot, false);
        if (waits) c->barrier = r;
        return;
    }
    if (cmd->kind == CMD_IS_ONCE) {
        dispatch_kept(c, cmd, a, g, slot);
        return;
    }
    if (ahead_string(cmd, a).size) {
        (void)dispatch_later(c, cmd, a, g, slot, false);
        return;
    }
    if (seat_refuses_full(n, cmd, a)) {
        n->stats.refused_full++;
        reply_error(&out, TEXT_FULL);
        client_answer(c, HOLD_NONE, before);
        return;
    }
    if (cmd->flags & CMD_WRITE) client_wrote(c, g->id);
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    crash_note_push(&note);
    enum ran ran = seat_run(g, cmd, a, options, &c->held, &hold);
    crash_note_pop(&note);
    switch (ran) {
    case RAN_DONE:
        if (n->view.notices.size)
            answer_with_notices(make_request(c, cmd, a, g, slot), hold, before);
        else
            client_answer_ran(c, hold, before, cmd, a, slot);
        client_asked(c, g->id);
        break;
    case RAN_MISSED: (void)dispatch_later(c, cmd, a, g, slot, true); break;
    case RAN_LATER:
    case RAN_LOCKED: (void)dispatch_later(c, cmd, a, g, slot, false); break;
    case RAN_WAITS:
    case RAN_LARGE: break; /* it has all the room there is; and only nodes ask for a word */
    case RAN_LONG:
        (void)dispatch_later(c, cmd, a, g, slot, false);
        c->barrier->lengthy = !options.brief;
        break;
    case RAN_FOREIGN: script_note_abroad(n, cmd, a, true); txn_begin(c, cmd, a, false);
    }
}

void dispatch_keyed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    bool traced, struct reply *out)
{
    int32_t slot;
    struct group *g = route_group(c, cmd, a, &slot, out);
    if (slot == SLOT_SEVERAL && !traced && block_first(c, cmd, a)) return;
    if (slot == SLOT_SEVERAL)
        txn_begin(c, cmd, a, traced);
    else if (g)
        (traced ? dispatch_traced : dispatch_group)(c, cmd, a, g, slot);
}

void dispatch_again(struct request *r)
{
    struct node *n = r->node;
    const struct group *g = route_keys(n, r->command, &r->args, &r->slot);
    client_begins_again(r->client, r);
    r->sent = r->begun = r->refused = r->given_up = r->doubt = r->barred = r->lengthy = false;
    r->misses = 0;
    r->age = 0;
    r->hold = HOLD_NONE;
    request_until(r, n->now + REQUEST_DEADLINE);
    request_rests(r, false);
    if (!g) {
        txn_take_over(r);
        return;
    }
    r->keyed = true;
    request_start(r, g->id);
}

void dispatch_traced(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, int32_t slot)
{
    struct request *r = make_request(c, cmd, a, g, slot);
    r->traced = true;
    r->began = io_now(c->node->io);
    request_wait(r, g);
    c->barrier = r;
    group_signal(g, CAUSE_ANY);
}
