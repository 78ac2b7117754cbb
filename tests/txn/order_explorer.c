/* A model checker for the order of a connection's commands. It runs the real txn/order.h. The
 * client's node and the leaders around it are a small model of src/node/router.
 *
 * A client pipelines three commands on the keys a and b, in every combination of the kinds below.
 * Key a is in group 0. Key b is there too, or in a second group. Messages between the node and one
 * leader keep their order. The node learns of each change at any later time. These faults can
 * happen at any step:
 *
 * - a change: a group gets a new leader, group 0 splits, or the two groups merge;
 * - a loss: a connection breaks with all its commands and replies, or a leader forgets its fence;
 * - an error: a leader or a transaction ends a command with any outcome other than OUTCOME_DONE.
 *   An unknown outcome concerns a whole batch, which may or may not have committed.
 *
 * Each run is checked for these properties:
 *
 * - G6. Commands on one key take effect in their order. So do commands in one group while the
 *   layout stays, and all commands with --strict 1 (ordered-pipelines).
 * - G21. Messages leave in the order of their commands, and after the writes before them.
 * - A command that succeeds has taken effect, and one that is refused has not.
 * - Every command gets its reply, although a waiting one is woken only by order_next.
 * - With --strict 1, no command starts after the client was told that an earlier write has failed.
 * - With --strict 1 and without a loss, no command takes effect behind a write that was dropped.
 * - No command fails without a loss, unless an error is its own or has halted the pipeline.
 * - A command is sent at once if all earlier ones have finished.
 *
 *   order_explorer [--changes N] [--losses N] [--errors N] [--strict 0|1]
 *
 * Exit status: 0 for no violation, 1 for a violation (its path is printed), 2 for wrong usage. */
#include "../explore.h"

#include "base/array.h"
#include "txn/order.h"

#include <xxhash.h>

sigjmp_buf on_assert;

enum { COMMANDS = 3, KEYS = 2, GROUPS = 5, ATTEMPTS_MAX = 30, DEPTH_MAX = 400 };
enum { A = 1 << 0, B = 1 << 1 }; /* sets of keys */

static const struct kind {
    const char *name;
    uint8_t slot, keys;
    bool writes, token, undeclared, publishes;
} kinds[] = {
    {"GET a", 0, A},
    {"GET b", 1, B},
    {"SET a", 0, A, .writes = true},
    {"SET b", 1, B, .writes = true},
    {"IDEMPOTENT SET a", 0, A, .writes = true, .token = true},
    {"IDEMPOTENT SET b", 1, B, .writes = true, .token = true},
    {"EVAL that names a and also writes b", 0, A | B, .writes = true, .undeclared = true,
     .publishes = true},
    {"EVAL that names b and also writes a", 1, A | B, .writes = true, .undeclared = true,
     .publishes = true},
    {"MSET a b", 0, A | B, .writes = true},
    {"MSET b a", 1, A | B, .writes = true},
    {"PUBLISH", .publishes = true},
    {"MULTI with SET b and PUBLISH", 1, B, .writes = true, .publishes = true},
};

/* The message of a command in ORDER_SENT. */
enum message { TO_LEADER, DONE, NOT_DONE, CROSS_GROUP };

struct command {
    uint8_t kind, stage, group;
    uint8_t message, term, epoch; /* of its latest attempt */
    uint8_t saw;                  /* the writes that a read has observed */
    uint8_t outcome, error; /* enum outcome: of its reply, and of the error that was drawn for it */
    bool over_limit;        /* the data that its current attempt saw has exceeded a limit */
    bool muted, awake, started, spans, may_have_run, may_close, must_fail, follows_dropped,
        follows_unknown;
    bool keeps_layout; /* leader_order_slot_end */
    uint8_t batch;     /* the set of members, for a transaction that has started as their head */
};

struct layout {
    uint32_t slot_group[KEYS];
    uint8_t term[GROUPS];
};

struct state {
    struct order order;
    struct order_command ring[4];
    struct command command[COMMANDS];
    struct layout real, known;
    uint8_t fence[GROUPS]; /* as in node/router/leader_order.c */
    uint8_t applied;       /* the set of writes that have taken effect */
    uint8_t published;     /* the set of commands whose messages have left */
    uint8_t epoch, changes, losses, errors, splits;
    bool known_splits; /* the node knows of a second group, which a merge does not remove */
    bool reshaped, broke, forgot;
};

static struct state s;
static uint32_t changes_max = 2, losses_max = 1, errors_max, strict;
static uint32_t outcomes_replied; /* a bit set, over all runs */
static const char *violation;

static void check(bool holds, const char *otherwise)
{
    if (!holds && !violation) violation = otherwise;
}

static const struct kind *kind_of(uint32_t i)
{
    return &kinds[s.command[i].kind];
}

static bool is_split(const struct layout *l)
{
    return l->slot_group[1] != 0;
}

static bool knows_all(void)
{
    return !memcmp(&s.real, &s.known, sizeof s.real);
}

/* ---- the data ---- */

static bool must_keep_order(uint32_t i, uint32_t j)
{
    if (strict || kind_of(i)->keys & kind_of(j)->keys) return true;
    return !s.reshaped && !is_split(&s.real);
}

static void publish(uint32_t i)
{
    check(s.published < 1 << i, "a message has left twice, or after a later one");
    s.published |= 1 << i;
}

/* A PUBLISH that no batch has sent leaves its message with its reply. */
static bool has_message(uint32_t i)
{
    return !kind_of(i)->keys && s.command[i].stage == ORDER_FINISHED && !s.command[i].outcome &&
           !(s.published & 1 << i);
}

static void execute(uint32_t i)
{
    check(!s.command[i].must_fail, "a command has started after an earlier write had failed");
    check(!s.command[i].follows_dropped || s.losses, "a command has run behind a dropped write");
    s.command[i].saw = s.applied;
    if (!kind_of(i)->writes || (kind_of(i)->token && s.applied & 1 << i)) return;
    check(!(s.applied & 1 << i), "a write took effect twice");
    for (uint32_t j = i + 1; j < COMMANDS; j++)
        check(!(s.applied & 1 << j) || !must_keep_order(i, j), "a later write came first");
    for (uint32_t j = 0; j < i && strict && !s.losses; j++)
        check(!kind_of(j)->writes || s.command[j].outcome != OUTCOME_UNKNOWN || s.applied & 1 << j,
              "a write has taken effect without the one before it");
    s.applied |= 1 << i;
    if (kind_of(i)->publishes) publish(i);
}

static void check_reply(uint32_t i)
{
    const struct command *c = &s.command[i];
    outcomes_replied |= 1u << c->outcome;
    if (c->outcome > OUTCOME_REFUSED || (c->outcome == OUTCOME_REFUSED && !c->over_limit)) {
        check(s.losses || c->error || c->follows_dropped || c->follows_unknown,
              "a command failed without a cause");
        check(c->outcome == OUTCOME_UNKNOWN || !(s.applied & 1 << i),
              "a refused write has taken effect");
    } else if (kind_of(i)->writes && !c->over_limit) {
        check(s.applied & 1 << i, "a write succeeded without effect");
    } else if (!kind_of(i)->keys) {
        if (has_message(i)) publish(i);
    } else {
        for (uint32_t j = 0; j < COMMANDS; j++)
            check(!must_keep_order(i, j) || (c->saw >> j & 1) == (j < i && s.applied >> j & 1),
                  "a command has missed an earlier write or seen a later one");
    }
}

/* ---- the client's node ---- */

static void wake_next(void)
{
    uint64_t next;
    if (order_next(&s.order, &next)) s.command[next].awake = true;
}

/* request_report_order */
static void set_stage(uint32_t i, enum order_stage stage)
{
    struct command *c = &s.command[i];
    uint32_t facts =
        (c->may_have_run ? ORDER_MAY_HAVE_RUN : 0) | (c->may_close ? ORDER_MAY_CLOSE : 0);
    if (kind_of(i)->writes) facts |= ORDER_WRITES;
    if (c->group != UINT8_MAX) facts |= ORDER_KEYED;
    if (stage == ORDER_SENT && kind_of(i)->undeclared) facts |= ORDER_UNDECLARED;
    if (!kind_of(i)->keys) facts |= ORDER_PUBLISH;
    if (stage == ORDER_FINISHED && !kind_of(i)->writes && kind_of(i)->keys)
        facts |= ORDER_REPEATABLE;
    uint32_t group = c->group == UINT8_MAX ? ORDER_NO_GROUP : c->group;
    c->stage = stage;
    if (stage == ORDER_QUEUED) c->over_limit = false;
    if (stage != ORDER_FINISHED) c->outcome = OUTCOME_DONE;
    if (has_message(i)) facts |= ORDER_HAS_MESSAGES;
    c->awake = stage == ORDER_QUEUED || stage == ORDER_COORDINATED;
    order_note(&s.order, i, (struct order_event){stage, facts, group, s.epoch, c->outcome});
    wake_next();
}

static void send_to_leader(uint32_t i)
{
    struct command *c = &s.command[i];
    c->message = TO_LEADER;
    c->term = s.known.term[c->group];
    c->epoch = s.epoch;
    c->keeps_layout = kind_of(i)->undeclared && i > s.order.first && is_split(&s.known);
    set_stage(i, ORDER_SENT);
    check(s.order.attempts < ATTEMPTS_MAX, "commands are resent for ever");
}

static void coordinate(uint32_t i)
{
    s.command[i].spans = false;
    s.command[i].group = UINT8_MAX;
    set_stage(i, ORDER_COORDINATED);
}

/* request_done */
static void finish(uint32_t i, enum outcome outcome, bool may_close)
{
    struct command *c = &s.command[i];
    if (c->may_have_run && outcome >= OUTCOME_REFUSED) outcome = OUTCOME_UNKNOWN;
    c->outcome = (uint8_t)outcome;
    c->may_close = may_close;
    set_stage(i, ORDER_FINISHED);
}

static bool spans_groups(uint32_t i)
{
    return kind_of(i)->keys == (A | B) && !kind_of(i)->undeclared && is_split(&s.known);
}

/* txn_begin */
static void begin_transaction(uint32_t i)
{
    if (kind_of(i)->publishes) order_publish(&s.order, ORDER_SENDER_COORDINATOR);
    order_add(&s.order);
    coordinate(i);
    order_let_pass(&s.order, ORDER_BATCHABLE | ORDER_PUBLISH);
}

/* dispatch_publish */
static void parse_publish(uint32_t i)
{
    if (!order_admit(&s.order, ORDER_PUBLISH)) return;
    if (order_batches_messages(&s.order)) return begin_transaction(i);
    order_publish(&s.order, ORDER_SENDER_CLIENT_NODE);
    order_add(&s.order);
    s.command[i].group = UINT8_MAX;
    finish(i, OUTCOME_DONE, false);
}

/* dispatch_keyed */
static bool parse(uint32_t next_differs)
{
    uint32_t i = (uint32_t)s.order.end;
    if (i == COMMANDS || order_stops_parser(&s.order)) return false;
    const struct kind *k = kind_of(i);
    s.order.sharded = strict && s.known_splits;
    if (order_rejects_input(&s.order)) { /* reject_if_halted */
        order_add(&s.order);
        order_note_outcome(&s.order, i, OUTCOME_REFUSED, 0);
        s.command[i].stage = ORDER_FINISHED;
        s.command[i].outcome = OUTCOME_REFUSED;
        return true;
    }
    if (!k->keys) return parse_publish(i), true;
    uint32_t group = s.known.slot_group[k->slot];
    /* One of the two scripts is muted whenever it may be, and the other never. */
    bool muted = k->undeclared && k->slot && order_may_mute(&s.order);
    uint32_t traits =
        (k->undeclared ? ORDER_UNDECLARED : 0) | (k->publishes && !muted ? ORDER_NOTIFIES : 0);
    bool batches = spans_groups(i) || order_prefers_batch(&s.order, traits, group, next_differs);
    if (!order_admit(&s.order, ORDER_ROUTED | (batches ? ORDER_BATCHABLE : 0))) return true;
    if (batches) return begin_transaction(i), true;
    if (k->publishes) order_publish(&s.order, muted ? ORDER_SENDER_CLIENT_NODE : group);
    s.command[i].muted = muted;
    bool may_send = order_may_send(&s.order, group, s.epoch);
    check(may_send || s.order.unfinished || order_changes_group(&s.order, group),
          "a command waits although all earlier ones are finished");
    order_add(&s.order);
    s.command[i].group = (uint8_t)group;
    if (may_send) {
        send_to_leader(i);
    } else {
        set_stage(i, ORDER_QUEUED);
    }
    return true;
}

/* resend_pipeline */
static void resend_followers(uint32_t first, const struct order_command *before)
{
    for (uint64_t seq = first; order_next_unfinished(&s.order, &seq);) {
        if (spans_groups((uint32_t)seq) || s.command[seq].spans) return;
        enum order_answer answer = order_may_follow(
            &s.order, before, seq, s.known.slot_group[kind_of((uint32_t)seq)->slot]);
        if (answer == ORDER_UNRELATED) continue;
        if (answer != ORDER_GO) return;
        send_to_leader((uint32_t)seq);
    }
}

/* request_try */
static bool try_queued(uint32_t i)
{
    struct command *c = &s.command[i];
    if (c->stage != ORDER_QUEUED) return false;
    if (!c->spans && c->group != s.known.slot_group[kind_of(i)->slot]) {
        c->group = (uint8_t)s.known.slot_group[kind_of(i)->slot];
        set_stage(i, ORDER_QUEUED);
        return true;
    }
    bool resends = order_was_sent(&s.order, i);
    /* A retry without news would only repeat the attempt. */
    if (!c->awake || (resends && c->epoch == s.epoch && !knows_all())) return false;
    enum order_answer answer = order_ask(&s.order, i);
    if (answer == ORDER_WAIT) {
        c->awake = false;
    } else if (answer == ORDER_OVERTAKEN || answer == ORDER_HALTED) {
        finish(i, answer == ORDER_HALTED ? OUTCOME_REFUSED : OUTCOME_DROPPED,
               answer != ORDER_HALTED);
    } else {
        for (uint64_t read = i; order_next_stale_read(&s.order, i, &read);)
            set_stage((uint32_t)read, ORDER_QUEUED);
        if (c->spans) {
            coordinate(i);
            return true;
        }
        struct order_command before = *order_at(&s.order, i);
        send_to_leader(i);
        if (resends && !spans_groups(i) && !order_trails_later(&s.order, i))
            resend_followers(i, &before);
    }
    return true;
}

/* gather_related. A request that has been sent before runs alone here. */
static void start_batch(uint32_t head, bool alone)
{
    uint64_t seq = head;
    do {
        s.command[head].batch |= 1 << seq;
        s.command[seq].started = true;
    } while (!alone && !order_was_sent(&s.order, head) && order_next_in_batch(&s.order, &seq) &&
             !order_was_sent(&s.order, seq));
}

/* Only a batch that writes sends its members' messages itself. */
static void commit_batch(uint32_t members)
{
    bool writes = false;
    for (uint32_t i = 0; i < COMMANDS; i++) writes |= members >> i & 1 && kind_of(i)->writes;
    for (uint32_t i = 0; i < COMMANDS; i++) {
        if (!(members >> i & 1)) continue;
        execute(i);
        if (writes && !kind_of(i)->keys) publish(i);
    }
}

/* txn_batch_finish */
static void finish_batch(uint32_t head, enum outcome outcome)
{
    uint32_t members = s.command[head].batch;
    s.command[head].batch = 0;
    for (uint32_t i = head; i < COMMANDS; i++) {
        struct command *c = &s.command[i];
        if (!(members >> i & 1)) continue;
        c->error |= (uint8_t)outcome;
        if (outcome == OUTCOME_UNKNOWN && kind_of(i)->token) {
            c->may_have_run = true;
            c->started = false;
            set_stage(i, ORDER_COORDINATED);
        } else {
            finish(i, outcome, false);
        }
    }
}

static bool is_passed(uint32_t i)
{
    return kind_of(i)->undeclared && order_was_passed(&s.order, i);
}

/* A batch starts in one step, and commits in another. `argument` is 2 * command + alone. */
static bool run_transaction(uint32_t argument)
{
    uint32_t i = argument / 2;
    struct command *c = &s.command[i];
    if (c->stage != ORDER_COORDINATED || !(c->started ? c->batch : c->awake)) return false;
    if (!c->started) {
        enum order_answer answer = order_ask(&s.order, i);
        c->awake = false;
        if (answer == ORDER_GO) start_batch(i, argument % 2);
        if (answer == ORDER_HALTED) finish(i, OUTCOME_REFUSED, false);
    } else if (is_passed(i)) {
        finish(i, OUTCOME_DROPPED, false);
    } else {
        commit_batch(c->batch);
        finish_batch(i, OUTCOME_DONE);
    }
    return true;
}

static bool share_connection(uint32_t i, uint32_t j)
{
    const struct command *x = &s.command[i], *y = &s.command[j];
    return x->stage == ORDER_SENT && y->stage == ORDER_SENT && x->group == y->group &&
           x->term == y->term;
}

/* Returns true if the command's message is the next one in its direction. */
static bool is_deliverable(uint32_t i, bool to_leader)
{
    if (s.command[i].stage != ORDER_SENT || (s.command[i].message == TO_LEADER) != to_leader)
        return false;
    for (uint32_t j = 0; j < COMMANDS; j++)
        if (share_connection(i, j) && s.ring[j].attempt < s.ring[i].attempt &&
            (s.command[j].message == TO_LEADER) == to_leader)
            return false;
    return true;
}

/* request_on_reply */
static bool receive(uint32_t i)
{
    struct command *c = &s.command[i];
    if (!is_deliverable(i, false)) return false;
    if (c->message == CROSS_GROUP && order_may_leave_group(&s.order, i)) {
        coordinate(i);
    } else if (c->message == DONE) {
        finish(i, c->outcome, c->outcome == OUTCOME_DROPPED);
    } else {
        c->spans = c->message == CROSS_GROUP;
        set_stage(i, ORDER_QUEUED);
    }
    return true;
}

static bool reply(uint32_t unused)
{
    (void)unused;
    uint32_t i = (uint32_t)s.order.first;
    if (i == s.order.end || s.command[i].stage != ORDER_FINISHED) return false;
    check_reply(i);
    if (s.command[i].outcome && order_note_error_reply(&s.order, COMMANDS - s.order.end, false)) {
        for (uint32_t j = i + 1; j < COMMANDS; j++) {
            s.command[j].follows_unknown |= s.command[i].outcome == OUTCOME_UNKNOWN;
            if (has_message(j))
                s.command[j].outcome = OUTCOME_REFUSED; /* pipeline_order_note_failure */
        }
    }
    if (strict && s.command[i].outcome >= OUTCOME_DROPPED && kind_of(i)->writes) {
        for (uint32_t j = i + 1; j < COMMANDS; j++)
            s.command[j].must_fail |=
                j >= s.order.end ||
                !(order_was_sent(&s.order, j) || s.command[j].started || s.command[j].may_have_run);
    }
    order_note_replied(&s.order);
    wake_next();
    return true;
}

static bool learn_layout(uint32_t unused)
{
    (void)unused;
    if (!memcmp(s.known.slot_group, s.real.slot_group, sizeof s.real.slot_group)) return false;
    memcpy(s.known.slot_group, s.real.slot_group, sizeof s.real.slot_group);
    s.known_splits |= is_split(&s.known);
    s.epoch++;
    return true;
}

static bool learn_leader(uint32_t group)
{
    if (s.known.term[group] == s.real.term[group]) return false;
    s.known.term[group] = s.real.term[group];
    s.epoch++;
    return true;
}

/* ---- the leaders ---- */

/* Runs the command, unless the outcome means that it had no effect. */
static void run_with_outcome(uint32_t i, enum outcome outcome)
{
    s.command[i].error |= (uint8_t)outcome;
    s.command[i].over_limit = outcome == OUTCOME_REFUSED;
    if (outcome == OUTCOME_REFUSED && kind_of(i)->writes)
        s.command[i].saw = s.applied;
    else if (outcome != OUTCOME_DROPPED)
        execute(i);
    if (!strict || outcome < OUTCOME_DROPPED || !kind_of(i)->writes) return;
    for (uint32_t j = i + 1; j < COMMANDS; j++) s.command[j].follows_dropped = true;
}

/* request_evaluate */
static enum message evaluate(uint32_t i, enum outcome outcome)
{
    struct command *c = &s.command[i];
    const struct kind *k = kind_of(i);
    uint8_t *fence = &s.fence[c->group], id = (uint8_t)(i + 1);
    bool exists = !c->group || c->group == s.real.slot_group[1];
    if (!exists || c->term != s.real.term[c->group]) return NOT_DONE;
    enum message result = DONE;
    if (c->keeps_layout && !is_split(&s.real)) {
        result = NOT_DONE;
    } else if (*fence && id >= *fence) {
        *fence = id + 1;
        return NOT_DONE;
    } else if (s.real.slot_group[k->slot] != c->group) {
        result = NOT_DONE;
    } else if ((k->keys == (A | B) && is_split(&s.real)) || c->muted) {
        result = CROSS_GROUP;
    }
    *fence = result != DONE;
    if (result != DONE) return result;
    run_with_outcome(i, outcome);
    c->outcome = (uint8_t)outcome;
    /* fence_behind_failure */
    bool halts = strict && order_outcome_halts(outcome, k->writes ? ORDER_WRITES : 0);
    *fence = (halts || (outcome == OUTCOME_DROPPED && k->undeclared)) &&
             !MUTANT(write_passes_dropped_write);
    return DONE;
}

static bool deliver(uint32_t i)
{
    if (!is_deliverable(i, true)) return false;
    s.command[i].message = (uint8_t)evaluate(i, OUTCOME_DONE);
    return true;
}

/* ---- faults ---- */

static bool change_leader(uint32_t group)
{
    if (s.changes == changes_max || (group && group != s.real.slot_group[1])) return false;
    s.changes++;
    s.real.term[group]++;
    s.fence[group] = 0;
    return true;
}

static bool split_or_merge(uint32_t unused)
{
    (void)unused;
    if (s.changes == changes_max) return false;
    s.changes++;
    s.reshaped = true;
    s.real.slot_group[1] = is_split(&s.real) ? 0 : ++s.splits;
    return true;
}

/* request_peer_lost, for the connection on which command `i` was sent */
static bool break_connection(uint32_t i)
{
    if (s.losses == losses_max || s.forgot || s.command[i].stage != ORDER_SENT) return false;
    s.losses++;
    s.broke = true;
    bool lost[COMMANDS];
    for (uint32_t j = 0; j < COMMANDS; j++) lost[j] = share_connection(i, j);
    for (uint32_t j = 0; j < COMMANDS; j++) {
        if (!lost[j]) continue;
        s.command[j].may_have_run |= kind_of(j)->token;
        set_stage(j, ORDER_QUEUED);
        if (kind_of(j)->writes && !kind_of(j)->token) finish(j, OUTCOME_UNKNOWN, true);
    }
    s.epoch++;
    return true;
}

/* A fence outlasts the deadline of the commands behind it, after which no token is retried. The
 * model has no time, so it does not combine this loss with a broken connection. */
static bool forget_fence(uint32_t group)
{
    if (s.losses == losses_max || s.broke || !s.fence[group]) return false;
    s.losses++;
    s.forgot = true;
    s.fence[group] = 0;
    return true;
}

/* `argument` is 4 * command + outcome - 1. A leader's UNKNOWN is a broken connection instead. A
 * batch is dissolved before one of its members fails. */
static bool draw_error(uint32_t argument)
{
    uint32_t i = argument / 4;
    enum outcome outcome = argument % 4 + 1;
    struct command *c = &s.command[i];
    if (s.errors == errors_max) return false;
    if (outcome == OUTCOME_UNKNOWN || !kind_of(i)->keys) return false;
    if (c->stage == ORDER_COORDINATED && c->batch == 1 << i && !is_passed(i)) {
        run_with_outcome(i, outcome);
        finish(i, outcome, false);
    } else if (is_deliverable(i, true)) {
        c->message = (uint8_t)evaluate(i, outcome);
    } else {
        return false;
    }
    s.errors++;
    return true;
}

/* `argument` is 2 * head + committed. */
static bool lose_outcome(uint32_t argument)
{
    const struct command *c = &s.command[argument / 2];
    if (s.errors == errors_max || c->stage != ORDER_COORDINATED || !c->batch ||
        is_passed(argument / 2))
        return false;
    s.errors++;
    if (argument % 2) commit_batch(c->batch);
    finish_batch(argument / 2, OUTCOME_UNKNOWN);
    return true;
}

/* ---- the search ---- */

/* A step returns false, and leaves the state unchanged, if it is not possible. */
static const struct step {
    const char *name;
    bool (*take)(uint32_t argument);
    uint32_t arguments;
    bool is_fault;
} steps[] = {
    {"parse the next command; the one behind it has another group:", parse, 2},
    {"try queued command", try_queued, COMMANDS},
    {"advance a transaction; 2 * command + alone is", run_transaction, 2 * COMMANDS},
    {"a leader receives command", deliver, COMMANDS},
    {"the node receives the result of command", receive, COMMANDS},
    {"reply to the client", reply, 1},
    {"learn the layout", learn_layout, 1},
    {"learn the leader of group", learn_leader, GROUPS},
    {"change the leader of group", change_leader, GROUPS, true},
    {"split or merge", split_or_merge, 1, true},
    {"break the connection of command", break_connection, COMMANDS, true},
    {"forget the fence of group", forget_fence, GROUPS, true},
    {"end a command with an error; 4 * command + outcome - 1 is", draw_error, 4 * COMMANDS, true},
    {"lose the outcome of a batch; 2 * head + committed is", lose_outcome, 2 * COMMANDS, true},
};

static struct seen seen;
static struct {
    const struct step *step;
    uint32_t argument;
} path[DEPTH_MAX];
static uint32_t depth;

static bool is_new_state(void)
{
    XXH128_hash_t h = XXH3_128bits(&s, sizeof s);
    return seen_add(&seen, (struct hash128){h.low64, h.high64});
}

/* Searches depth first. After a violation, `path` leads to it. */
static void search(void)
{
    if (s.order.first == COMMANDS || !is_new_state()) return;
    struct state before;
    memcpy(&before, &s, sizeof s);
    bool progresses = false;
    for (const struct step *step = steps; step < steps + COUNT_OF(steps); step++) {
        for (uint32_t argument = 0; argument < step->arguments; argument++) {
            path[depth].step = step;
            path[depth].argument = argument;
            if (!step->take(argument)) continue;
            progresses |= !step->is_fault && memcmp(&before, &s, sizeof s) != 0;
            check(++depth < DEPTH_MAX, "the run does not end");
            if (!violation) search();
            if (violation) return;
            depth--;
            memcpy(&s, &before, sizeof s);
        }
    }
    check(progresses, "a command waits for ever");
}

static void start(uint32_t program, bool split)
{
    memset(&s, 0, sizeof s);
    (void)order_grow(&s.order, s.ring, COUNT_OF(s.ring));
    s.order.strict = strict;
    s.splits = s.known_splits = split;
    s.real.slot_group[1] = s.known.slot_group[1] = split;
    for (uint32_t i = 0; i < COMMANDS; i++) {
        s.command[i].kind = (uint8_t)(program % COUNT_OF(kinds));
        program /= COUNT_OF(kinds);
    }
}

static int report(bool split)
{
    printf("violation: %s\nThe keys start in %s.\n", violation, split ? "two groups" : "one group");
    for (uint32_t i = 0; i < COMMANDS; i++) printf("command %u: %s\n", i, kind_of(i)->name);
    for (uint32_t i = 0; i < depth; i++) {
        printf("  %s", path[i].step->name);
        if (path[i].step->arguments > 1) printf(" %u", path[i].argument);
        printf("\n");
    }
    return 1;
}

static uint32_t *option_of(const char *name)
{
    if (!strcmp(name, "--changes")) return &changes_max;
    if (!strcmp(name, "--losses")) return &losses_max;
    if (!strcmp(name, "--errors")) return &errors_max;
    return strcmp(name, "--strict") ? NULL : &strict;
}

int main(int argc, char **argv)
{
    for (int i = 1; i < argc; i += 2) {
        uint32_t *value = option_of(argv[i]);
        if (value && i + 1 < argc) *value = (uint32_t)atoi(argv[i + 1]);
        if (value && i + 1 < argc && changes_max < GROUPS) continue;
        fprintf(stderr, "order explorer: invalid option: %s\n", argv[i]);
        return 2;
    }
    static uint32_t run; /* static, because of the jump */
    signal(SIGABRT, on_abort);
    if (sigsetjmp(on_assert, 0)) {
        violation = "an assertion failed in the step after these";
        return report(run % 2);
    }
    for (; run < 2 * COUNT_OF(kinds) * COUNT_OF(kinds) * COUNT_OF(kinds); run++) {
        start(run / 2, run % 2);
        search();
        if (violation) return report(run % 2);
    }
    if (errors_max && outcomes_replied != (2u << OUTCOME_UNKNOWN) - 1) {
        printf("order explorer: some outcome was never drawn; the bit set is %x\n",
               outcomes_replied);
        return 1;
    }
    printf("order explorer: no violation in %llu states\n", (unsigned long long)seen.count);
    return 0;
}
