/* A model checker for cross-group transactions. It runs the real coordinator (txn/twopc.h) and the
 * real participant commands (redis/internal/participant.h). Everything around them is a small
 * model.
 *
 * A world is one state of the model. It has some groups with one key each (a log and the leader's
 * lock table, see explorer_group.c), some transactions with their coordinators (or single-group
 * commands), the requests in flight, and fault budgets. These events lead to its successors:
 * - A request arrives, in any order, or a waiting request gets its locks.
 * - Entries are chosen, or a reply arrives.
 * - A new leader takes over with any prefix of the unchosen entries.
 * - A coordinator crashes or times out.
 * - A connection is lost with a request. A write then has an unknown outcome and may still arrive;
 *   a read is resent.
 * - A request fails and certainly had no effect.
 * - A group with a transaction record queries the primary, or the primary notifies all participants
 *   and deletes its record, as in node/replica/txn_locks.c.
 * - A leader drops an open lock owner.
 *
 * A transaction appends its own letter to each key that it writes, so a key's value shows its
 * writers and their order.
 *
 * These invariants are checked in every world:
 *   1. No group has applied a transaction that another has aborted, and none applies it twice.
 *   2. A transaction reported as aborted is applied nowhere. One reported as committed is
 *      aborted nowhere, and was chosen at the primary before the report.
 *   3. The lock table is valid (locks_check) and agrees with the stored records.
 * These are checked after recovery, whenever no request is in flight:
 *   4. No record, lock owner or waiting request remains.
 *   5. A transaction is applied in all groups that it writes to or in none, and in all of them
 *      if it was reported as committed.
 *   6. Some serial order of the committed transactions explains all values and reads. In it, a
 *      transaction reported as committed precedes those that began later (strict
 *      serializability).
 *
 * These reductions keep the state space small without hiding any order of events:
 * - All pending entries of a group are chosen together. Choosing only a prefix is equivalent to
 *   evaluating the rest later, with the same views and replies.
 * - Entries are chosen immediately once no more leader changes are allowed.
 * - A reply that has no consequence is dropped.
 * - Only one recovery runs at a time for each group and transaction.
 *
 * States are identified by a 128-bit hash. */
#include "explorer.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "shard/effects.h"

#include <stdio.h>
#include <stdlib.h>

struct bounds bound = {.groups = 2,
                       .txns = 1,
                       .crashes = 1,
                       .changes = 1,
                       .losses = 1,
                       .recoveries = 1,
                       .access = {"ww.", "ww.", "ww."}};
struct world *w;
const char *violation;
bool narrate;

static const char *const request_name[] = {"LOCK",     "HOLDS",   "RELEASE", "APPLY",
                                           "PREPARE",  "DECIDE",  "FINISH",  "FORGET",
                                           "PREPARED", "RESOLVE", "APPEND",  "GET"};

void violate(const char *message)
{
    if (!violation) violation = message;
    if (narrate) printf("      VIOLATED: %s\n", message);
}

struct txn_id id_of_txn(uint32_t t)
{
    return (struct txn_id){1ull << 48 | 1, t + 1};
}

static uint32_t original(uint32_t t)
{
    return bound.retries && t + 1 == bound.txns ? 0 : t;
}

uint64_t start_of_txn(uint32_t t)
{
    return 100 + original(t);
}

/* ---- interned byte strings ---- */

enum { POOL = 4096 };
static struct buf pool[POOL];
static uint32_t pool_used = 1;

uint16_t pool_id(struct bytes s)
{
    uint32_t i = 1;
    if (!s.size) return 0;
    while (i < pool_used && !bytes_equal(buf_bytes(&pool[i]), s)) i++;
    ASSERT(i < POOL);
    if (i == pool_used) buf_append_bytes(&pool[pool_used++], s);
    return (uint16_t)i;
}

struct bytes pool_bytes(uint16_t id)
{
    return buf_bytes(&pool[id]);
}

/* ---- history ---- */

uint32_t groups_with(uint32_t t, uint8_t result)
{
    uint32_t n = 0;
    for (uint32_t g = 0; g < bound.groups; g++) n += w->result[g][t] == result;
    return n;
}

static void check_result(uint32_t t)
{
    bool applied = groups_with(t, RESULT_APPLIED), aborted = groups_with(t, RESULT_ABORTED);
    uint8_t reported = w->txn[t].reported;
    if (applied && aborted) violate("one group has applied a transaction that another has aborted");
    if (applied && reported == TXN_ABORTED + 1)
        violate("a transaction reported as aborted is applied");
    if (aborted && reported == TXN_COMMITTED + 1)
        violate("a transaction reported as committed is aborted");
}

void group_chosen(uint32_t g, const struct xentry *e)
{
    uint8_t *result = &w->result[g][e->txn];
    if (e->kind == E_OTHER) return;
    if (*result == RESULT_APPLIED && e->kind == E_APPLIES)
        violate("a transaction is applied twice");
    if (*result == RESULT_ABORTED) violate("a group continues a transaction that it has aborted");
    if (*result != RESULT_APPLIED)
        *result = e->kind == E_APPLIES ? RESULT_APPLIED : RESULT_ABORTED;
    else if (e->kind == E_ABORTS)
        violate("a group aborts a transaction that it has applied");
    check_result(e->txn);
}

uint32_t writers(uint32_t t)
{
    uint32_t n = 0;
    for (uint32_t g = 0; g < bound.groups; g++)
        n += strchr("uq", access_of(t, g)) || exclusive(t, g);
    return n;
}

static void report_outcome(uint32_t t, uint8_t outcome)
{
    static const char *const text[] = {"committed", "aborted", "unknown"};
    if (narrate) printf("      the client of T%u receives: %s\n", t, text[outcome]);
    ASSERT(!w->txn[t].reported);
    w->txn[t].reported = (uint8_t)(outcome + 1);
    for (uint32_t g = 0; g < bound.groups && outcome == TXN_COMMITTED; g++) {
        bool chosen =
            w->result[g][t] == RESULT_APPLIED || (writers(t) > 1 && w->group[g].cell[1 + t]);
        if (exclusive(t, g) && !chosen) violate("a commit is reported before it is chosen");
    }
    check_result(t);
}

/* ---- requests ---- */

static void request_add(struct xrequest a)
{
    ASSERT(w->request_count < REQUESTS);
    if (narrate)
        printf("      %s %u sends to G%u: %s T%u%s\n", a.from ? "group" : "coordinator",
               a.from ? a.from - 1u : a.txn, a.group, request_name[a.kind], a.txn,
               a.kind == FINISH && a.commit ? " commit" : "");
    w->request[w->request_count++] = a;
}

void group_session_lost(uint32_t g, uint32_t t)
{
    for (uint32_t i = 0; i < w->request_count; i++) {
        struct xrequest *a = &w->request[i];
        if (a->group != g || a->txn != t) continue;
        if (a->session) a->session = SESSION_STALE;
        if (a->got) a->got = SESSION_STALE;
    }
    if (w->txn[t].part[g].session) w->txn[t].part[g].session = SESSION_STALE;
}

static bool is_read(const struct xrequest *a)
{
    return a->kind == LOCK || a->kind == HOLDS || a->kind == RELEASE || a->kind == PREPARED ||
           a->kind == GET;
}

/* ---- coordinators; a "part" is a participating group ---- */

struct driver {
    struct txn machine;
    struct txn_part part[GROUPS];
    uint32_t t, count, group[GROUPS];
};

static void driver_load(struct driver *d, uint32_t t)
{
    const struct xcoordinator *c = &w->txn[t];
    *d = (struct driver){.t = t};
    for (uint32_t i = 0; i < bound.groups; i++) {
        /* opposite orders cause conflicts */
        uint32_t g = bound.open && t % 2 ? bound.groups - 1 - i : i;
        if (access_of(t, g) != '.') d->group[d->count++] = g;
    }
    for (uint32_t i = 0; i < d->count; i++) {
        uint32_t g = d->group[i];
        d->part[i] = (struct txn_part){c->part[g].writes, c->part[g].open, c->part[g].prepared,
                                       c->part[g].lost, c->part[g].released};
    }
    d->machine = (struct txn){.part = d->part,
                              .count = c->parts,
                              .phase = c->phase,
                              .replied = c->replied,
                              .in_doubt = c->in_doubt,
                              .commits = c->commits,
                              .primary = c->primary,
                              .outstanding = c->open};
}

static void driver_store(const struct driver *d)
{
    struct xcoordinator *c = &w->txn[d->t];
    const struct txn *m = &d->machine;
    for (uint32_t i = 0; i < d->count; i++) {
        c->part[d->group[i]].writes = d->part[i].writes;
        c->part[d->group[i]].open = d->part[i].outstanding;
        c->part[d->group[i]].prepared = d->part[i].prepared;
        c->part[d->group[i]].lost = d->part[i].reply_lost;
        c->part[d->group[i]].released = d->part[i].released;
    }
    c->phase = m->phase;
    c->parts = (uint8_t)m->count;
    c->replied = m->replied, c->in_doubt = m->in_doubt, c->commits = m->commits;
    c->primary = (uint8_t)m->primary;
    c->open = (uint8_t)m->outstanding;
}

static void on_effect(void *ctx, const struct txn_effect *fx);

static void step(struct driver *d, uint8_t event, uint32_t part)
{
    txn_step(&d->machine, &(struct txn_event){event, part}, on_effect, d);
}

static void machine_step(uint32_t t, uint8_t event, uint32_t group)
{
    struct driver d;
    uint32_t part = 0;
    driver_load(&d, t);
    while (part + 1 < d.count && d.group[part] != group) part++;
    step(&d, event, part);
    driver_store(&d);
}

/* Appends the effect that stores the value read, followed by this transaction's letter. */
static void put_effects(uint32_t t, uint32_t g, struct buf *out)
{
    struct bytes old = pool_bytes(w->txn[t].part[g].read);
    struct buf value = {0};
    if (old.size) buf_append_bytes(&value, old);
    /* header of a string without expiry (redis/encoding/object.h) */
    else
        buf_append(&value, "\1\0", 2);
    buf_u8(&value, letter_of(t));
    effects_put(out, group_meta(g), buf_bytes(&value));
    buf_deinit(&value);
}

static uint16_t record_of(const struct driver *d, uint32_t g)
{
    struct buf groups = {0}, items = {0}, effects = {0}, record = {0};
    struct txn_record r = {.state = TXN_PREPARED,
                           .start = start_of_txn(d->t),
                           .primary = d->group[d->machine.primary]};
    for (uint32_t i = 0; i < d->count; i++)
        if (d->part[i].writes) buf_u32(&groups, d->group[i]), r.count++;
    group_items(g, true, &items);
    put_effects(d->t, g, &effects);
    r.groups = buf_bytes(&groups), r.items = buf_bytes(&items), r.effects = buf_bytes(&effects);
    txn_record_put(&record, &r);
    uint16_t id = pool_id(buf_bytes(&record));
    buf_deinit(&groups), buf_deinit(&items), buf_deinit(&effects), buf_deinit(&record);
    return id;
}

static uint16_t effects_of(const struct driver *d, uint32_t g)
{
    struct buf effects = {0};
    put_effects(d->t, g, &effects);
    uint16_t id = pool_id(buf_bytes(&effects));
    buf_deinit(&effects);
    return id;
}

bool exclusive(uint32_t t, uint32_t g)
{
    if (strchr("uqoc", access_of(t, g))) return w->txn[t].upgraded >> g & 1;
    return strchr("wab", access_of(t, g)) != NULL;
}

static const uint8_t kind_of[] = {
    [TXN_FX_LOCK] = LOCK,       [TXN_FX_VALIDATE] = HOLDS,
    [TXN_FX_RELEASE] = RELEASE, [TXN_FX_PREPARE] = PREPARE,
    [TXN_FX_APPLY] = APPLY,     [TXN_FX_DECIDE] = DECIDE,
    [TXN_FX_FINISH] = FINISH,   [TXN_FX_QUERY_PREPARED] = PREPARED,
    [TXN_FX_RESOLVE] = RESOLVE,
};

static void send_part(const struct driver *d, uint32_t g)
{
    const struct xcoordinator *c = &w->txn[d->t];
    struct xrequest a = {.stage = SENT,
                         .kind = kind_of[c->part[g].last_sent],
                         .txn = (uint8_t)d->t,
                         .group = (uint8_t)g,
                         .reply_to = TO_REQUESTER};
    /* the coordinator ignores replies to earlier requests */
    for (uint32_t i = 0; i < w->request_count; i++) {
        struct xrequest *o = &w->request[i];
        if (!o->from && o->txn == d->t && o->group == g && o->reply_to == TO_REQUESTER)
            o->reply_to = TO_ROUTER;
    }
    if (a.kind <= PREPARE) a.session = c->part[g].session;
    if (a.kind == LOCK || a.kind == APPLY) a.exclusive = exclusive(d->t, g);
    if (a.kind == LOCK && access_of(d->t, g) == 's') a.exclusive = c->upgraded >> g & 1;
    if (a.kind == FINISH) a.commit = c->part[g].commit;
    if (a.kind == PREPARE) a.data = record_of(d, g);
    if (a.kind == APPLY) a.data = effects_of(d, g);
    request_add(a);
}

/* Once all locks are granted, a search reads all its groups at once. Returns false if it has. */
static bool search_groups(struct driver *d)
{
    struct xcoordinator *c = &w->txn[d->t];
    bool sent = false;
    for (uint32_t i = 0; i < d->count; i++) {
        uint32_t g = d->group[i];
        if (access_of(d->t, g) != 's' || c->upgraded >> g & 1) continue;
        c->upgraded |= (uint8_t)(1 << g);
        step(d, TXN_EV_LOCK_MORE, i);
        sent = true;
    }
    return sent;
}

static void evaluate(struct driver *d)
{
    struct xcoordinator *c = &w->txn[d->t];
    uint32_t has = d->machine.count;
    if (has < d->count) {
        txn_grow(&d->machine, d->part, has + 1);
        step(d, TXN_EV_LOCK_MORE, has);
        return;
    }
    for (uint32_t i = 0; i < d->count; i++) {
        uint32_t g = d->group[i];
        if (strchr("uq", access_of(d->t, g)) && !exclusive(d->t, g)) {
            c->upgraded |= (uint8_t)(1 << g);
            step(d, TXN_EV_LOCK_MORE, i);
            return;
        }
    }
    if (search_groups(d)) return;
    for (uint32_t i = 0; i < d->count; i++) d->part[i].writes = exclusive(d->t, d->group[i]);
    step(d, TXN_EV_EVALUATED, 0);
}

static void on_effect(void *ctx, const struct txn_effect *fx)
{
    struct driver *d = ctx;
    struct xcoordinator *c = &w->txn[d->t];
    uint32_t g = d->group[fx->part];
    switch (fx->type) {
    case TXN_FX_EVALUATE: evaluate(d); break;
    case TXN_FX_REPLY: report_outcome(d->t, fx->outcome); break;
    case TXN_FX_DONE: break;
    case TXN_FX_FORGET:
        request_add((struct xrequest){.stage = SENT,
                                      .kind = FORGET,
                                      .txn = (uint8_t)d->t,
                                      .group = (uint8_t)g,
                                      .reply_to = TO_NONE});
        break;
    case TXN_FX_RETRY: c->part[g].again = true; break;
    default:
        c->part[g].last_sent = fx->type;
        c->part[g].again = false;
        c->part[g].commit = fx->commit;
        send_part(d, g);
    }
}

static bool any_again(uint32_t t)
{
    bool any = false;
    for (uint32_t g = 0; g < bound.groups; g++) any |= w->txn[t].part[g].again;
    return any;
}

static void do_again(uint32_t t)
{
    struct driver d;
    driver_load(&d, t);
    for (uint32_t g = 0; g < bound.groups; g++) {
        if (!w->txn[t].part[g].again) continue;
        w->txn[t].part[g].again = false;
        send_part(&d, g);
    }
}

/* Returns the group of t if it is a single-group command, which has no coordinator. Otherwise
 * returns UINT32_MAX. */
static uint32_t plain(uint32_t t)
{
    for (uint32_t g = 0; g < bound.groups; g++)
        if (access_of(t, g) == 'a' || access_of(t, g) == 'g') return g;
    return UINT32_MAX;
}

static void do_begin_plain(uint32_t t)
{
    uint32_t g = plain(t);
    request_add((struct xrequest){.stage = SENT,
                                  .kind = access_of(t, g) == 'a' ? APPEND : GET,
                                  .txn = (uint8_t)t,
                                  .group = (uint8_t)g,
                                  .reply_to = TO_REQUESTER});
}

static void plain_on_reply(const struct xrequest *a)
{
    struct xcoordinator *c = &w->txn[a->txn];
    if (a->reply_to != TO_REQUESTER) return;
    c->part[a->group].read = a->data;
    c->phase = TXN_DONE;
    report_outcome(a->txn, a->reply == R_OK        ? TXN_COMMITTED
                           : a->reply == R_UNKNOWN ? TXN_UNKNOWN
                                                   : TXN_ABORTED);
}

static void do_begin(uint32_t t)
{
    struct driver d;
    struct xcoordinator *c = &w->txn[t];
    c->begun = true;
    for (uint32_t o = 0; o < bound.txns; o++)
        if (w->txn[o].reported == TXN_COMMITTED + 1) c->before |= (uint8_t)(1 << o);
    if (plain(t) < GROUPS) {
        do_begin_plain(t);
        return;
    }
    driver_load(&d, t);
    if (bound.open) {
        txn_init_interactive(&d.machine);
        evaluate(&d);
    } else {
        txn_init(&d.machine, d.part, d.count);
        step(&d, TXN_EV_BEGIN, 0);
    }
    driver_store(&d);
}

/* Crashes the coordinator. Its requests may still arrive, but their replies are dropped. */
static void do_crash(uint32_t t)
{
    w->txn[t].dead = true;
    for (uint32_t i = 0; i < w->request_count; i++)
        if (!w->request[i].from && w->request[i].txn == t) w->request[i].reply_to = TO_NONE;
}

static void finish_late(uint32_t t, uint32_t g)
{
    request_add((struct xrequest){.stage = SENT,
                                  .kind = FINISH,
                                  .txn = (uint8_t)t,
                                  .group = (uint8_t)g,
                                  .reply_to = TO_ROUTER});
}

static void coordinator_on_reply(const struct xrequest *a)
{
    struct xcoordinator *c = &w->txn[a->txn];
    uint8_t event = TXN_EV_YES;
    if (a->reply_to != TO_REQUESTER || c->phase == TXN_DONE) {
        if (a->kind == LOCK && a->reply == R_OK) finish_late(a->txn, a->group);
        return;
    }
    ASSERT(kind_of[c->part[a->group].last_sent] == a->kind);
    if (a->reply == R_UNKNOWN) event = TXN_EV_LOST;
    if (a->reply == R_FAILED) event = TXN_EV_FAILED;
    if (a->reply == R_TXNLOST || a->reply == R_ERROR || a->reply == R_FALSE) event = TXN_EV_NO;
    if (a->reply == R_NONE_KNOWN) event = TXN_EV_NO_RECORD;
    if (a->kind == LOCK && a->reply == R_OK) {
        bool runs = a->exclusive || MUTANT(batch_runs_skipped_member);
        if (strchr("oc", access_of(a->txn, a->group)) && runs)
            c->upgraded |= (uint8_t)(1 << a->group);
        c->part[a->group].session = a->got;
        c->part[a->group].read = a->data;
    }
    machine_step(a->txn, event, a->group);
}

/* ---- recovery: node/replica/txn_locks.c ---- */

static void recovery_send(uint32_t g, uint32_t t, uint32_t to, uint8_t kind, bool commit)
{
    request_add((struct xrequest){.stage = SENT,
                                  .kind = kind,
                                  .txn = (uint8_t)t,
                                  .group = (uint8_t)to,
                                  .from = (uint8_t)(g + 1),
                                  .reply_to = TO_REQUESTER,
                                  .commit = commit});
}

static void recovery_finished(uint32_t g, uint32_t t, bool ok)
{
    struct xrecovery *e = &w->recovery[g][t];
    e->failed |= !ok;
    if (--e->open) return;
    bool failed = e->failed;
    *e = (struct xrecovery){.phase = failed ? RECOVERY_NONE : RECOVERY_FORGET};
    if (!failed) recovery_send(g, t, g, FORGET, false);
}

static void notify_all(uint32_t g, uint32_t t)
{
    struct xrecovery *e = &w->recovery[g][t];
    const struct xowner *o = &w->group[g].owner[t];
    struct txn_record r;
    *e = (struct xrecovery){0};
    if (o->state != LOCK_DECIDED + 1 || !txn_record_get(pool_bytes(o->record), &r)) return;
    struct reader groups = reader_of(r.groups);
    e->phase = RECOVERY_NOTIFY;
    e->open = (uint8_t)r.count;
    for (uint32_t i = 0; i < r.count; i++) {
        uint32_t to = reader_u32(&groups);
        if (to == g)
            recovery_finished(g, t, true);
        else
            recovery_send(g, t, to, FINISH, true);
    }
}

static void was_decided(uint32_t g, uint32_t t)
{
    w->recovery[g][t] = (struct xrecovery){.phase = RECOVERY_FINISH};
    recovery_send(g, t, g, FINISH, true);
}

static void was_refused(uint32_t g, uint32_t t, uint32_t primary)
{
    w->recovery[g][t] = (struct xrecovery){.phase = RECOVERY_RESOLVE};
    recovery_send(g, t, primary, RESOLVE, false);
}

static void gather(uint32_t g, uint32_t t, const struct txn_record *r)
{
    struct reader groups = reader_of(r->groups);
    if (MUTANT(txn_unilateral_abort)) {
        was_refused(g, t, r->primary);
    } else if (MUTANT(txn_commit_without_primary)) {
        was_decided(g, t);
    } else {
        w->recovery[g][t] = (struct xrecovery){
            .phase = RECOVERY_GATHER, .open = (uint8_t)r->count, .primary = (uint8_t)r->primary};
        for (uint32_t i = 0; i < r->count; i++)
            recovery_send(g, t, reader_u32(&groups), PREPARED, false);
    }
}

/* The remaining PREPARED queries may still arrive, but their replies are ignored. */
static void stop_gathering(uint32_t g, uint32_t t)
{
    for (uint32_t i = 0; i < w->request_count; i++)
        if (w->request[i].from == g + 1 && w->request[i].txn == t && w->request[i].kind == PREPARED)
            w->request[i].reply_to = TO_NONE;
}

static void gather_on_reply(uint32_t g, uint32_t t, uint8_t reply)
{
    struct xrecovery *e = &w->recovery[g][t];
    uint8_t primary = e->primary;
    if (reply == R_TRUE || reply == R_FALSE) {
        stop_gathering(g, t);
        reply == R_TRUE ? was_decided(g, t) : was_refused(g, t, primary);
        return;
    }
    e->failed |= reply != R_TWO;
    if (--e->open) return;
    *e = (struct xrecovery){.phase = e->failed ? RECOVERY_NONE : RECOVERY_DECIDE,
                            .primary = primary};
    if (e->phase == RECOVERY_DECIDE) recovery_send(g, t, primary, DECIDE, true);
}

static bool is_abandoned(uint32_t t)
{
    return w->txn[t].dead || w->txn[t].phase == TXN_DONE;
}

static void do_recover(uint32_t g, uint32_t t)
{
    struct xrecovery *e = &w->recovery[g][t];
    const struct xowner *o = &w->group[g].owner[t];
    struct txn_record r;
    bool valid = txn_record_get(pool_bytes(o->record), &r);
    ASSERT(valid);
    if (o->state == LOCK_DECIDED + 1 && MUTANT(txn_decision_before_chosen)) {
        notify_all(g, t);
    } else if (o->state == LOCK_DECIDED + 1) {
        e->phase = RECOVERY_SWEEP;
        recovery_send(g, t, g, PREPARED, false);
    } else {
        gather(g, t, &r);
    }
}

static void recovery_on_reply(const struct xrequest *a)
{
    uint32_t g = a->from - 1u, t = a->txn;
    struct xrecovery *e = &w->recovery[g][t];
    bool number = a->reply == R_TRUE || a->reply == R_FALSE || a->reply == R_NONE_KNOWN;
    bool goes_on = a->reply == R_TRUE && e->primary != g;
    if (a->reply_to != TO_REQUESTER) return;
    switch (e->phase) {
    case RECOVERY_GATHER: gather_on_reply(g, t, a->reply); break;
    case RECOVERY_DECIDE:
        *e = (struct xrecovery){.phase = goes_on ? RECOVERY_FINISH : RECOVERY_NONE};
        if (goes_on) recovery_send(g, t, g, FINISH, true);
        break;
    case RECOVERY_RESOLVE:
        e->phase = number ? RECOVERY_FINISH : RECOVERY_NONE;
        if (number) recovery_send(g, t, g, FINISH, a->reply == R_TRUE);
        break;
    case RECOVERY_SWEEP:
        if (a->reply == R_TRUE)
            notify_all(g, t);
        else
            e->phase = RECOVERY_NONE;
        break;
    case RECOVERY_NOTIFY: recovery_finished(g, t, a->reply == R_OK); break;
    default: e->phase = RECOVERY_NONE;
    }
}

static void on_reply(const struct xrequest *a)
{
    if (a->from)
        recovery_on_reply(a);
    else if (a->kind >= APPEND)
        plain_on_reply(a);
    else
        coordinator_on_reply(a);
}

/* ---- faults ---- */

/* Loses the connection to the leader while request k is in flight. */
static void do_lose(uint32_t k)
{
    struct xrequest a = w->request[k];
    bool travels = a.stage == SENT || a.stage == WAITING;
    w->losses += 1;
    w->request[k].reply_to = TO_NONE; /* it may still arrive */
    if (!travels) w->request[k].stage = NOWHERE;
    if (!is_read(&a)) {
        a.reply = R_UNKNOWN;
        if (a.reply_to == TO_REQUESTER) on_reply(&a);
        return;
    }
    a.stage = SENT;
    a.place = a.reply = a.got = 0;
    if (a.kind == LOCK || a.kind == GET) a.data = 0;
    request_add(a);
}

static void do_fail(uint32_t k)
{
    struct xrequest a = w->request[k];
    w->failures += 1;
    w->request[k].stage = NOWHERE;
    a.reply = R_FAILED;
    on_reply(&a);
}

/* ---- canonical form ---- */

static bool is_irrelevant(const struct xrequest *a)
{
    if (a->stage == NOWHERE) return true;
    if (a->stage == SENT || a->stage == WAITING || a->reply_to == TO_REQUESTER) return false;
    if (a->reply_to == TO_NONE) return true;
    return a->stage == REPLIED && !(a->kind == LOCK && a->reply == R_OK);
}

static int request_order(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct xrequest));
}

static void settle_requests(void)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < w->request_count; i++) {
        struct xrequest a = w->request[i];
        if (is_irrelevant(&a)) continue;
        if (a.reply_to != TO_REQUESTER && a.kind == LOCK) a.data = 0, a.got = 0;
        w->request[kept++] = a;
    }
    memset(&w->request[kept], 0, (w->request_count - kept) * sizeof w->request[0]);
    w->request_count = (uint8_t)kept;
    qsort(w->request, kept, sizeof w->request[0], request_order);
}

static void settle_coordinator(uint32_t t)
{
    struct xcoordinator *c = &w->txn[t];
    bool ended = c->dead || c->phase == TXN_DONE;
    bool lost = groups_with(t, RESULT_ABORTED) || c->reported == TXN_ABORTED + 1;
    if (!ended) return;
    struct xcoordinator kept = {.begun = true,
                                .dead = c->dead,
                                .phase = TXN_DONE,
                                .reported = c->reported,
                                .before = lost ? 0 : c->before,
                                .upgraded = c->upgraded};
    for (uint32_t g = 0; g < bound.groups && !lost; g++) kept.part[g].read = c->part[g].read;
    *c = kept;
}

static void settle(void)
{
    for (uint32_t g = 0; g < bound.groups && w->changes >= bound.changes; g++)
        group_choose(g, w->group[g].pending);
    settle_requests();
    for (uint32_t t = 0; t < bound.txns; t++) settle_coordinator(t);
}

/* ---- actions ---- */

static void describe(struct action x)
{
    static const char *const text[] = {"begin",         "deliver",  "reply",   "choose",
                                       "change leader", "crash",    "lose",    "fail",
                                       "retry",         "time out", "recover", "drop open owner"};
    if (x.type == A_DELIVER || x.type == A_REPLY || x.type == A_LOSE || x.type == A_FAIL) {
        const struct xrequest *a = &w->request[x.a];
        printf("  %s %s T%u%s at G%u (from %s %u%s)\n", text[x.type], request_name[a->kind], a->txn,
               a->kind == FINISH && a->commit ? " commit" : "", a->group,
               a->from ? "group" : "coordinator", a->from ? a->from - 1u : a->txn,
               a->reply_to == TO_REQUESTER ? "" : ", reply ignored");
    } else {
        printf("  %s %u (%u)\n", text[x.type], x.a, x.b);
    }
}

static void do_reply(uint32_t k)
{
    struct xrequest a = w->request[k];
    w->request[k].stage = NOWHERE;
    on_reply(&a);
}

void act(struct action x)
{
    if (narrate) describe(x);
    switch (x.type) {
    case A_BEGIN: do_begin(x.a); break;
    case A_DELIVER: group_deliver(&w->request[x.a]); break;
    case A_REPLY: do_reply(x.a); break;
    case A_CHOOSE: group_choose(x.a, w->group[x.a].pending); break;
    case A_CHANGE: w->changes += 1, group_change(x.a, x.b); break;
    case A_CRASH: w->crashes += 1, do_crash(x.a); break;
    case A_LOSE: do_lose(x.a); break;
    case A_FAIL: do_fail(x.a); break;
    case A_AGAIN: do_again(x.a); break;
    case A_GIVE_UP:
        w->impatience += 1;
        for (uint32_t g = 0; g < bound.groups; g++) w->txn[x.a].part[g].again = false;
        machine_step(x.a, TXN_EV_GIVE_UP, 0);
        break;
    case A_RECOVER:
        w->recoveries = (uint8_t)(w->recoveries + !is_abandoned(x.b));
        do_recover(x.a, x.b);
        break;
    case A_SLOW:
        if (w->txn[x.b].phase != TXN_DONE) w->impatience += 1;
        group_drop_open(x.a, x.b);
        break;
    default: abort();
    }
    settle();
}

static uint32_t actions_of_request(uint8_t k, struct action *out)
{
    const struct xrequest *a = &w->request[k];
    uint32_t n = 0;
    bool travels = a->stage == SENT || a->stage == WAITING;
    if (travels) out[n++] = (struct action){A_DELIVER, k, 0};
    if (a->stage == REPLIED) out[n++] = (struct action){A_REPLY, k, 0};
    bool lost = a->reply_to == TO_REQUESTER || (a->reply_to == TO_ROUTER && is_read(a));
    if (w->losses < bound.losses && lost) out[n++] = (struct action){A_LOSE, k, 0};
    if (w->failures < bound.failures && travels && a->reply_to == TO_REQUESTER)
        out[n++] = (struct action){A_FAIL, k, 0};
    return n;
}

static uint32_t actions_of_txn(uint8_t t, struct action *out)
{
    const struct xcoordinator *c = &w->txn[t];
    uint32_t n = 0;
    bool first = original(t) == t || w->txn[0].reported == TXN_ABORTED + 1;
    if (!c->begun && first) out[n++] = (struct action){A_BEGIN, t, 0};
    if (!c->begun || c->phase == TXN_DONE) return n;
    if (w->crashes < bound.crashes) out[n++] = (struct action){A_CRASH, t, 0};
    bool again = any_again(t);
    if (plain(t) < GROUPS) return n;
    if (again) out[n++] = (struct action){A_AGAIN, t, 0};
    bool gives_up = c->phase <= TXN_VOTING || (again && c->phase != TXN_APPLYING);
    if (w->impatience < bound.impatience && gives_up) out[n++] = (struct action){A_GIVE_UP, t, 0};
    return n;
}

static uint32_t actions_of_group(uint8_t g, struct action *out)
{
    const struct xgroup *x = &w->group[g];
    uint32_t n = 0;
    if (x->pending) out[n++] = (struct action){A_CHOOSE, g, 0};
    for (uint8_t keep = 0; keep <= x->pending && w->changes < bound.changes; keep++)
        out[n++] = (struct action){A_CHANGE, g, keep};
    for (uint8_t t = 0; t < bound.txns; t++) {
        uint8_t state = x->owner[t].state;
        bool over = w->txn[t].phase == TXN_DONE || w->impatience < bound.impatience;
        if (state == LOCK_OPEN + 1 && over) out[n++] = (struct action){A_SLOW, g, t};
        bool may = is_abandoned(t) || w->recoveries < bound.recoveries;
        if (state > LOCK_OPEN + 1 && may && !w->recovery[g][t].phase)
            out[n++] = (struct action){A_RECOVER, g, t};
    }
    return n;
}

uint32_t actions(struct action *out)
{
    uint32_t n = 0;
    for (uint8_t k = 0; k < w->request_count; k++)
        if (k == 0 || request_order(&w->request[k], &w->request[k - 1]))
            n += actions_of_request(k, out + n);
    for (uint8_t t = 0; t < bound.txns; t++) n += actions_of_txn(t, out + n);
    for (uint8_t g = 0; g < bound.groups; g++) n += actions_of_group(g, out + n);
    return n;
}

void world_reset(void)
{
    memset(w, 0, sizeof *w);
    for (uint32_t t = 0; t < bound.txns; t++)
        for (uint32_t g = 0; g < bound.groups; g++)
            w->group[g].is_watched |= access_of(t, g) == 'c';
}
