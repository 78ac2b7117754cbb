/* A model checker for database snapshots. It runs the real snapshot coordinator
 * (txn/db_snapshot.h), the real freeze and commands of a group's leader (txn/freeze.h,
 * redis/internal/db_snapshot.h) and the real transaction coordinator (txn/twopc.h). Everything
 * around them is a small model.
 *
 * There are two groups, each with a log. An entry holds a batch of commands. It is first open, then
 * proposed, and then chosen. A new leader keeps any prefix of the proposed entries, and has no
 * reservation. Requests arrive in any order. A request may arrive twice, or arrive although its
 * sender considers it lost. A reservation may expire in any phase. The snapshot coordinator may
 * time out or crash, and then retries. A reply is sent once the entries that it depends on are
 * chosen and no freeze delays it.
 *
 * The clients ("actors") are:
 *   1  writes x in group 0 and, after the reply, y in group 1
 *   2  reads x; if x exists, writes z in group 1
 *   T  a transaction that writes to both groups; its coordinator may crash
 *   3  writes u in group 1 after T is acknowledged as committed
 *   4  reads T's write in group 0; if it exists, writes v in group 1
 *   5  reads T's write in group 1; if it exists, writes w in group 0
 *   6  writes q in group 1
 *   7  writes p in group 0 and, after the reply, reads q at a follower, with a read index
 *
 * Each created snapshot is checked for these properties:
 * - It contains y or z only if it contains x, and u, v or w only if it contains T.
 * - It contains T in both groups or in neither (docs/internals/two-phase-commit.md).
 * - It contains every write that was acknowledged before the snapshot was requested.
 * - If it contains q but not p, then 7 has found q.
 *
 *   explorer [--actors 12T34567] [--changes N] [--losses N] [--doubles N] [--runouts N]
 *            [--crashes N] [--attempts N] [--max-states N]
 *
 * The options bound the leader changes, lost requests, duplicated requests, expired reservations,
 * crashes and snapshot attempts.
 *
 * Exit status: 0 for no violation, 1 for a violation (its path is printed), 2 for wrong usage or
 * too many states. */
#include "../explore.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "redis/internal/db_snapshot.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "txn/twopc.h"

#include <time.h>
#include <xxhash.h>

sigjmp_buf on_assert;

enum { GROUPS = 2, REQUESTS = 14, PENDING = 8, ATTEMPTS = 2, LIST = 200 };
/* X, W and P are in group 0, the others in group 1 */
enum { X = 1, W = 2, P = 4, Y = 1, Z = 2, U = 4, V = 8, Q = 16 };

enum kind {
    WRITE,
    READ_X,
    READ_Q,
    READ_T,
    PREPARE,
    DECIDE,
    FINISH,
    FORGET,
    FREEZE,
    SNAP,
    RESUME,
    LETGO
};
static const char *const kind_name[] = {"WRITE",  "READ x", "READ q", "READ T", "PREPARE", "DECIDE",
                                        "FINISH", "FORGET", "FREEZE", "SNAP",   "RESUME",  "LETGO"};
enum actor { ONE, TWO, TXN, THREE, FOUR, FIVE, SIX, SEVEN, SNAPSHOT };
static const char actor_name[] = "12T34567C";
enum stage { NOWHERE, SENT, HELD };
enum t_state { T_NONE, T_PREPARED, T_DECIDED, T_DONE, T_ABORTED };

struct request {
    uint8_t stage, kind, actor, group;
    uint8_t bit;             /* WRITE: the key to set */
    uint8_t commit;          /* FINISH: commit rather than abort */
    uint8_t attempt;         /* snapshot commands: the attempt's number */
    uint8_t ignored;         /* the sender ignores the reply */
    uint8_t place, term;     /* HELD: pending entries seen, and the leader term */
    uint8_t yes, saw;        /* the reply */
    uint8_t rows, unused[3]; /* RESUME: the t_state in the returned rows */
};

struct entry { /* one command of a log entry */
    uint8_t kind, bit, attempt, commit;
    uint8_t ends; /* it is the last command of a proposed entry */
};

struct pinned {
    uint8_t taken, bits, t, unused;
};

struct group {
    uint8_t bits, t, term;
    uint8_t pending, proposed;  /* commands in `log`, and those of them in proposed entries */
    uint8_t exposed, unused[2]; /* a read index includes this many of them */
    struct entry log[PENDING];
    struct pinned pinned[ATTEMPTS + 1];
    struct freeze freeze;
};

struct world {
    struct group group[GROUPS];
    struct request request[REQUESTS];
    uint8_t request_count;
    uint8_t at[SNAPSHOT];  /* client progress: 0 not started, 1 first request sent, ... */
    uint8_t acked[GROUPS]; /* bit set of the acknowledged writes */
    uint8_t outcome;       /* T's reported outcome + 1; 0 if there is none yet */
    uint8_t t_dead, t_begun;
    struct txn txn; /* txn.part is set only during a step */
    struct txn_part part[GROUPS];
    uint8_t attempt, attempt_active, created; /* `attempt` is the attempt's number */
    uint8_t acked_before[GROUPS], outcome_before;
    uint8_t missed_q; /* 7 has had its reply, without q */
    uint8_t rows[GROUPS];
    uint64_t leadership[GROUPS];
    struct db_snapshot_attempt machine;
    struct db_snapshot_part snapshot_part[GROUPS];
    uint8_t changes, losses, doubles, runouts, crashes, unused[3];
};
_Static_assert(sizeof(struct world) % 8 == 0, "worlds are stored as 64-bit words");

static struct world world, *w = &world;
static uint32_t changes_max = 1, losses_max = 1, doubles_max = 1, runouts_max = 1, crashes_max = 1,
                attempts_max = 2;
static bool on[SNAPSHOT + 1], narrate;
static const char *violation;

static void violate(const char *message)
{
    if (!violation) violation = message;
    if (narrate) printf("      VIOLATED: %s\n", message);
}

static struct request *request_add(struct request a)
{
    ASSERT(w->request_count < REQUESTS);
    a.stage = SENT;
    if (narrate)
        printf("      %c sends to G%u: %s%s\n", actor_name[a.actor], a.group, kind_name[a.kind],
               a.kind == FINISH && a.commit ? " commit" : "");
    w->request[w->request_count] = a;
    return &w->request[w->request_count++];
}

static void request_remove(uint32_t i)
{
    w->request[i] = w->request[--w->request_count];
    w->request[w->request_count] = (struct request){0};
}

/* ---- the transaction ---- */

static void txn_sink_fx(void *ctx, const struct txn_effect *fx);

static void t_step(uint8_t event, uint32_t part)
{
    w->txn.part = w->part;
    txn_step(&w->txn, &(struct txn_event){event, part}, txn_sink_fx, NULL);
    w->txn.part = NULL;
}

static void t_send(uint8_t kind, uint32_t g, bool commit)
{
    for (uint32_t i = 0; i < w->request_count; i++) /* replies to earlier requests are ignored */
        if (w->request[i].actor == TXN && w->request[i].group == g) w->request[i].ignored = true;
    (void)request_add((struct request){
        .kind = kind, .actor = TXN, .group = (uint8_t)g, .commit = kind == FINISH && commit});
}

/* Executes an effect of the transaction coordinator. Locks are granted immediately. */
static void txn_sink_fx(void *ctx, const struct txn_effect *fx)
{
    (void)ctx;
    switch (fx->type) {
    case TXN_FX_LOCK: break;
    case TXN_FX_EVALUATE: break;
    case TXN_FX_PREPARE: t_send(PREPARE, fx->part, false); break;
    case TXN_FX_DECIDE: t_send(DECIDE, fx->part, false); break;
    case TXN_FX_FINISH: t_send(FINISH, fx->part, fx->commit); break;
    case TXN_FX_FORGET: /* the reply is ignored */
        (void)request_add((struct request){
            .kind = FORGET, .actor = TXN, .group = (uint8_t)fx->part, .ignored = true});
        break;
    case TXN_FX_REPLY:
        w->outcome = (uint8_t)(fx->outcome + 1);
        if (narrate) printf("      T is %s\n", fx->outcome ? "not committed" : "committed");
        break;
    case TXN_FX_DONE: break;
    default: ASSERT(!"this effect only follows a lost reply, which T never has");
    }
}

static void t_begin(void)
{
    w->t_begun = true;
    txn_init(&w->txn, w->part, GROUPS);
    t_step(TXN_EV_BEGIN, 0);
    for (uint32_t g = 0; g < GROUPS; g++) t_step(TXN_EV_YES, g);
    for (uint32_t g = 0; g < GROUPS; g++) w->part[g].writes = true;
    t_step(TXN_EV_EVALUATED, 0);
}

/* ---- a group ---- */

static void entry_apply(const struct entry *e, uint8_t *bits, uint8_t *t, uint32_t g)
{
    switch (e->kind) {
    case WRITE: *bits |= e->bit; break;
    case PREPARE: *t = T_PREPARED; break;
    case DECIDE: *t = T_DECIDED; break;
    case FINISH: *t = e->commit ? T_DONE : T_ABORTED; break;
    case FORGET: *t = T_DONE; break;
    default: break;
    }
    (void)g;
}

/* Returns the state as the leader sees it, including the pending entries. */
static void group_now(uint32_t g, uint8_t *bits, uint8_t *t)
{
    const struct group *x = &w->group[g];
    *bits = x->bits, *t = x->t;
    for (uint32_t i = 0; i < x->pending; i++) entry_apply(&x->log[i], bits, t, g);
}

static void propose(struct group *x)
{
    x->proposed = x->pending;
    if (x->pending) x->log[x->pending - 1].ends = true;
}

/* Batching matters only for the commands that follow a SNAP. Others are proposed at once. */
static void log_add(struct group *x, struct request *a)
{
    ASSERT(x->pending < PENDING);
    bool joins = x->proposed < x->pending;
    x->log[x->pending++] = (struct entry){a->kind, a->bit, a->attempt, a->commit};
    a->place = x->pending;
    if (!joins && a->kind != SNAP) propose(x);
}

/* Returns T's transaction row in the encoding that a leader uses. */
static struct bytes rows_of(uint8_t t)
{
    static struct buf rows[T_ABORTED + 1];
    if (t != T_PREPARED && t != T_DECIDED) return (struct bytes){0};
    if (!rows[t].size) {
        buf_u64(&rows[t], 1), buf_u64(&rows[t], 1);
        buf_u8(&rows[t], t == T_DECIDED);
        buf_varint(&rows[t], GROUPS);
        for (uint32_t g = 0; g < GROUPS; g++) buf_u32(&rows[t], g);
    }
    return buf_bytes(&rows[t]);
}

static uint8_t rows_t(struct bytes rows)
{
    if (!rows.size) return T_NONE;
    return rows.data[16] ? T_DECIDED : T_PREPARED;
}

static void freeze_normalize(struct freeze *h)
{
    h->now = 1;
    h->since = 0;
    h->until = h->snapshot_id ? 2 : 0;
    h->cooldown_until = h->last_ns = 0;
}

/* Evaluates a snapshot command at the leader. A RESUME may have to be delivered again. */
static void evaluate_snapshot_command(struct request *a)
{
    static struct view view;
    static struct buf reply;
    static bool begun;
    struct group *x = &w->group[a->group];
    struct view_source none = {0};
    struct effect e;
    uint8_t arg[3][8] = {{a->attempt}, {0}, {1}};
    cmd_fn *const fn[] = {[FREEZE] = db_snapshot_cmd_freeze,
                          [SNAP] = db_snapshot_cmd_snap,
                          [RESUME] = db_snapshot_cmd_resume,
                          [LETGO] = db_snapshot_cmd_letgo};
    if (!begun) view_init(&view), begun = true;
    for (int i = 0; i < 8; i++) arg[1][i] = (uint8_t)(w->leadership[a->group] >> 8 * i);
    if (a->kind == LETGO) arg[1][0] = 1;
    struct bytes v[5] = {BYTES("SYNOD"), BYTES("x"), {arg[0], 8}, {arg[1], 8}, {arg[2], 8}};
    buf_clear(&reply);
    view_begin(&view, &none, 0, 0, 0, (uint16_t)(a->group * 100), (uint16_t)(a->group * 100 + 100));
    view.leader.freeze = &x->freeze;
    view.leader.leadership = x->term + 1u;
    x->freeze.now = 1;
    fn[a->kind](&view, &(struct cmd_args){v, a->kind == FREEZE ? 3 : 5},
                &(struct reply){&reply, 2});
    freeze_normalize(&x->freeze);
    if (view.refused) {
        a->stage = SENT;
        a->term = a->place = a->yes = 0;
        return;
    }
    a->place = 0; /* these commands read no data */
    a->yes = reply.data[0] != '-';
    if (a->kind == FREEZE && a->yes) a->saw = (uint8_t)(x->term + 1); /* the leader term */
    if (a->kind == RESUME && a->yes) {
        struct bytes rows = bytes_of(reply.data, reply.size - 2);
        size_t head = 1;
        while (rows.data[head - 1] != '\n') head++;
        a->rows = rows_t(bytes_of(rows.data + head + 16, rows.size - head - 16));
    }
    struct reader r = reader_of(buf_bytes(&view.effects));
    while (effects_next(&r, &e) == 1)
        if (e.op == EFFECT_DB_SNAPSHOT && e.ttl_ms) log_add(x, a);
    if (a->kind == SNAP && !MUTANT(read_index_omits_snapshot)) x->exposed = x->pending;
}

/* Returns false if the request cannot run yet, for example because T has locked its key. */
static bool deliverable(const struct request *a)
{
    uint8_t bits, t;
    group_now(a->group, &bits, &t);
    bool full = w->group[a->group].pending == PENDING;
    return a->stage == SENT && !full && !(a->kind == READ_T && t == T_PREPARED);
}

/* A follower may have applied no more than the index requires: the chosen entries, and those with
 * exposed commands. */
static void read_q_at_index(const struct group *x, struct request *a)
{
    uint8_t bits = x->bits, t = x->t;
    a->place = x->exposed;
    while (a->place && a->place < x->pending && !x->log[a->place - 1].ends) a->place++;
    for (uint32_t i = 0; i < a->place; i++) entry_apply(&x->log[i], &bits, &t, 1);
    a->saw = bits & Q;
}

static void deliver(struct request *a)
{
    struct group *x = &w->group[a->group];
    uint8_t bits, t;
    group_now(a->group, &bits, &t);
    a->stage = HELD;
    a->term = x->term;
    a->place = x->pending;
    a->yes = true;
    switch (a->kind) {
    case WRITE: log_add(x, a); break;
    case READ_X: a->saw = bits & X; break;
    case READ_Q: read_q_at_index(x, a); break;
    case READ_T: a->saw = t == T_DECIDED || t == T_DONE; break;
    case PREPARE: /* only the first leader has T's locks (G1) */
        a->yes = t == T_NONE && x->term == 0;
        if (a->yes) log_add(x, a);
        break;
    case DECIDE:
        a->yes = t == T_PREPARED || t == T_DECIDED;
        if (t == T_PREPARED) log_add(x, a);
        break;
    case FINISH:
        if (t == T_PREPARED || (t == T_NONE && !a->commit)) log_add(x, a);
        break;
    case FORGET:
        if (t == T_DECIDED) log_add(x, a);
        break;
    default: evaluate_snapshot_command(a);
    }
}

static uint8_t minus(uint8_t a, uint8_t b)
{
    return a > b ? (uint8_t)(a - b) : 0;
}

/* Chooses the first proposed entry. A SNAP pins the state after the whole entry. */
static void choose(uint32_t g)
{
    struct group *x = &w->group[g];
    uint8_t count = 0;
    do entry_apply(&x->log[count], &x->bits, &x->t, g);
    while (!x->log[count++].ends);
    for (uint32_t i = 0; i < count; i++) {
        struct pinned *k = &x->pinned[x->log[i].attempt];
        if (x->log[i].kind != SNAP || k->taken) continue;
        *k = (struct pinned){true, x->bits, x->t, 0};
        freeze_on_snap_applied(&x->freeze, x->log[i].attempt, 1, rows_of(x->t));
    }
    memmove(x->log, x->log + count, (PENDING - count) * sizeof *x->log);
    memset(x->log + PENDING - count, 0, count * sizeof *x->log);
    x->pending -= count, x->proposed -= count;
    x->exposed = minus(x->exposed, count);
    for (uint32_t i = 0; i < w->request_count; i++)
        if (w->request[i].group == g) w->request[i].place = minus(w->request[i].place, count);
}

static void on_reply(struct request a);

static bool is_client_read(const struct request *a)
{
    return a->kind >= READ_X && a->kind <= READ_T;
}

/* Handles a request that certainly had no effect. A client's node resends it; the snapshot
 * coordinator aborts its attempt. */
static void undo(uint32_t i)
{
    struct request a = w->request[i];
    bool again = a.kind <= READ_T || (a.kind >= DECIDE && a.kind <= FORGET);
    request_remove(i);
    if (again) {
        (void)request_add((struct request){.kind = a.kind,
                                           .actor = a.actor,
                                           .group = a.group,
                                           .bit = a.bit,
                                           .commit = a.commit,
                                           .ignored = a.ignored});
    } else {
        a.yes = false;
        on_reply(a);
    }
}

/* The new leader serves once the commands that it keeps are chosen. */
static void change(uint32_t g, uint32_t keep)
{
    struct group *x = &w->group[g];
    for (uint32_t i = keep; i < x->pending; i++) x->log[i] = (struct entry){0};
    x->pending = x->proposed = (uint8_t)keep;
    x->exposed = 0;
    freeze_on_leadership_lost(&x->freeze, 1);
    freeze_normalize(&x->freeze);
    for (uint32_t i = w->request_count; i-- > 0;) {
        struct request *a = &w->request[i];
        bool read = is_client_read(a) || a->kind == RESUME;
        if (a->group == g && a->stage == HELD && a->term == x->term && (read || a->place > keep))
            undo(i);
    }
    x->term++;
    while (x->proposed) choose(g);
}

/* ---- the snapshot ---- */

static void snapshot_sink_fx(void *ctx, const struct db_snapshot_effect *fx);

static void snapshot_step(uint8_t event, uint32_t part)
{
    w->machine.part = w->snapshot_part;
    db_snapshot_attempt_step(&w->machine, event, part, snapshot_sink_fx, NULL);
    w->machine.part = NULL;
}

static bool has_t(const struct pinned *k, bool in)
{
    bool done = k->t == T_DECIDED || k->t == T_DONE;
    return done || (k->t == T_PREPARED && in && !MUTANT(db_snapshot_no_overlay));
}

/* The snapshot would be ordered before p, p before the read, the read before q, and q before the
 * snapshot. */
static void check_follower_read(void)
{
    if (w->created && w->missed_q && w->group[1].pinned[w->attempt].bits & Q &&
        !(w->group[0].pinned[w->attempt].bits & P))
        violate("a read that follows the snapshot misses one of its writes");
}

static void check_snapshot(void)
{
    struct db_snapshot_txn_row row[GROUPS];
    uint32_t rows = 0;
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct reader r = reader_of(rows_of(w->rows[g]));
        if (db_snapshot_txn_next(&r, &row[rows])) row[rows++].group = g;
    }
    db_snapshot_resolve_txns(row, rows);
    const struct pinned *k[GROUPS] = {&w->group[0].pinned[w->attempt],
                                      &w->group[1].pinned[w->attempt]};
    check_follower_read();
    if (!k[0]->taken || !k[1]->taken)
        violate("a snapshot is created although a group has not pinned its state");
    bool in = rows && row[0].included, t = has_t(k[0], in), x = k[0]->bits & X;
    if (t != has_t(k[1], in)) violate("the snapshot contains only half of a transaction");
    if (k[1]->bits & Y && !x) violate("the snapshot contains y without x");
    if (k[1]->bits & Z && !x) violate("the snapshot contains z without x");
    if (k[1]->bits & (U | V) && !t)
        violate("the snapshot contains a write that followed T, but not T");
    if (k[0]->bits & W && !t) violate("the snapshot contains a write that followed T, but not T");
    for (uint32_t g = 0; g < GROUPS; g++)
        if (w->acked_before[g] & ~k[g]->bits) violate("the snapshot lacks an acknowledged write");
    if (w->outcome_before == TXN_COMMITTED + 1 && !t)
        violate("the snapshot lacks a committed transaction");
}

static void snapshot_send(uint8_t kind, uint32_t g)
{
    (void)request_add((struct request){
        .kind = kind, .actor = SNAPSHOT, .group = (uint8_t)g, .attempt = w->attempt});
}

static void snapshot_sink_fx(void *ctx, const struct db_snapshot_effect *fx)
{
    (void)ctx;
    switch (fx->type) {
    case DB_SNAPSHOT_FX_FREEZE: snapshot_send(FREEZE, fx->part); break;
    case DB_SNAPSHOT_FX_SNAP: snapshot_send(SNAP, fx->part); break;
    case DB_SNAPSHOT_FX_RESUME: snapshot_send(RESUME, fx->part); break;
    case DB_SNAPSHOT_FX_RELEASE:
        request_add((struct request){.kind = LETGO,
                                     .actor = SNAPSHOT,
                                     .attempt = w->attempt,
                                     .group = (uint8_t)fx->part})
            ->ignored = true;
        break;
    case DB_SNAPSHOT_FX_CREATED:
        w->created = true;
        w->attempt_active = false;
        check_snapshot();
        break;
    default:
        w->attempt_active = false;
        if (narrate) printf("      the attempt is aborted\n");
    }
}

static void snapshot_begin(void)
{
    w->attempt++;
    w->attempt_active = true;
    memcpy(w->acked_before, w->acked, sizeof w->acked);
    w->outcome_before = w->outcome;
    db_snapshot_attempt_init(&w->machine, w->snapshot_part, GROUPS);
    snapshot_step(DB_SNAPSHOT_EV_BEGIN, 0);
}

static void snapshot_on_reply(const struct request *a)
{
    bool current = w->attempt_active && a->attempt == w->attempt;
    uint32_t g = a->group;
    if (!current || a->kind == LETGO) return;
    if (a->kind == FREEZE && a->yes) {
        w->snapshot_part[g].slot_lo = (uint16_t)(g ? 8192 : 0);
        w->snapshot_part[g].slot_hi = (uint16_t)(g ? SLOT_COUNT : 8192);
        w->leadership[g] = a->saw;
    }
    if (a->kind == RESUME) w->rows[g] = a->rows;
    snapshot_step(a->yes ? DB_SNAPSHOT_EV_YES : DB_SNAPSHOT_EV_NO, g);
}

/* ---- clients ---- */

static void follow(uint8_t actor, uint8_t group, uint8_t bit)
{
    (void)request_add((struct request){.kind = WRITE, .actor = actor, .group = group, .bit = bit});
    w->at[actor] = 2;
}

static void on_reply(struct request a)
{
    if (a.ignored) return;
    if (narrate)
        printf("      %c gets a reply from G%u: %s %s\n", actor_name[a.actor], a.group,
               kind_name[a.kind], a.yes ? "yes" : "no");
    if (a.kind == WRITE) w->acked[a.group] |= a.bit;
    if (a.actor == SNAPSHOT) {
        snapshot_on_reply(&a);
    } else if (a.actor == TXN) {
        if (!w->t_dead) t_step(a.yes ? TXN_EV_YES : TXN_EV_NO, a.group);
    } else if (a.actor == SEVEN && a.kind == WRITE) {
        (void)request_add((struct request){.kind = READ_Q, .actor = SEVEN, .group = 1});
    } else if (a.actor == SEVEN) {
        w->missed_q = !a.saw;
        check_follower_read();
    } else if (w->at[a.actor] == 1) {
        bool goes_on = a.actor == ONE || a.saw;
        static const uint8_t bit[] = {[ONE] = Y, [TWO] = Z, [FOUR] = V, [FIVE] = W};
        w->at[a.actor] = 3;
        if (goes_on) follow(a.actor, a.actor != FIVE, bit[a.actor]);
    } else {
        w->at[a.actor] = 3;
    }
}

static void client_begin(uint32_t actor)
{
    w->at[actor] = 1;
    switch (actor) {
    case ONE: request_add((struct request){.kind = WRITE, .actor = ONE, .bit = X}); break;
    case TWO: request_add((struct request){.kind = READ_X, .actor = TWO}); break;
    case TXN: t_begin(); break;
    case THREE: follow(THREE, 1, U); break;
    case SIX: follow(SIX, 1, Q); break;
    case SEVEN: follow(SEVEN, 0, P); break;
    default:
        request_add(
            (struct request){.kind = READ_T, .actor = (uint8_t)actor, .group = actor == FIVE});
    }
}

/* ---- actions ---- */

enum act {
    BEGIN,
    SNAPSHOT_BEGIN,
    DELIVER,
    RELEASE,
    PROPOSE,
    CHOOSE,
    CHANGE,
    LOSE,
    DUPLICATE,
    EXPIRE,
    CRASH,
    GIVE_UP
};
struct action {
    uint8_t type, a, b;
};

static bool may_leave(const struct request *a)
{
    struct group *x = &w->group[a->group];
    struct freeze h = x->freeze;
    if (a->stage != HELD) return false;
    if (a->kind == SNAP && a->term == x->term)
        return freeze_may_acknowledge(a->place, x->proposed + 1u);
    if (a->place) return false;
    return a->kind >= FREEZE || a->term != x->term ||
           !freeze_delays_reply(&h, 1, is_client_read(a));
}

static uint32_t actions(struct action *out)
{
    uint32_t n = 0;
    for (uint8_t i = 0; i < SNAPSHOT; i++)
        if (on[i] && !w->at[i] && (i != THREE || w->outcome == TXN_COMMITTED + 1))
            out[n++] = (struct action){BEGIN, i, 0};
    if (!w->attempt_active && !w->created && w->attempt < attempts_max &&
        w->crashes < crashes_max + 1)
        out[n++] = (struct action){SNAPSHOT_BEGIN, 0, 0};
    for (uint8_t i = 0; i < w->request_count; i++) {
        const struct request *a = &w->request[i];
        if (i && !memcmp(a, a - 1, sizeof *a)) continue;
        if (deliverable(a)) out[n++] = (struct action){DELIVER, i, 0};
        if (may_leave(a)) out[n++] = (struct action){RELEASE, i, 0};
        bool ours = a->actor == SNAPSHOT && !a->ignored;
        if (ours && w->losses < losses_max) out[n++] = (struct action){LOSE, i, 0};
        if (ours && a->stage == SENT && w->doubles < doubles_max && w->request_count < REQUESTS - 4)
            out[n++] = (struct action){DUPLICATE, i, 0};
    }
    for (uint8_t g = 0; g < GROUPS; g++) {
        struct group *x = &w->group[g];
        if (x->proposed < x->pending) out[n++] = (struct action){PROPOSE, g, 0};
        if (x->proposed) out[n++] = (struct action){CHOOSE, g, 0};
        for (uint8_t k = 0; k <= x->proposed && w->changes < changes_max; k++)
            if (!k || x->log[k - 1].ends) out[n++] = (struct action){CHANGE, g, k};
        if (x->freeze.snapshot_id && w->runouts < runouts_max)
            out[n++] = (struct action){EXPIRE, g, 0};
    }
    if (w->attempt_active && w->crashes < crashes_max) {
        out[n++] = (struct action){CRASH, 0, 0};
        out[n++] = (struct action){GIVE_UP, 0, 0};
    }
    if (w->t_begun && !w->t_dead && w->crashes < crashes_max)
        out[n++] = (struct action){CRASH, 1, 0};
    ASSERT(n < LIST);
    return n;
}

static int request_compare(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct request));
}

static void crash(bool txn)
{
    w->crashes++;
    for (uint32_t i = 0; i < w->request_count; i++)
        if (w->request[i].actor == (txn ? TXN : SNAPSHOT)) w->request[i].ignored = true;
    if (txn) w->t_dead = true;
    if (!txn) w->attempt_active = false;
}

static void act(struct action a)
{
    static const char *const name[] = {"begin",         "a snapshot begins",
                                       "arrives",       "reply",
                                       "proposed",      "chosen",
                                       "leader change", "lost",
                                       "duplicated",    "the reservation expires",
                                       "crash",         "timeout"};
    struct request request =
        a.type >= DELIVER && a.type != CHOOSE ? w->request[a.a] : (struct request){0};
    if (narrate) {
        bool of_request =
            a.type == DELIVER || a.type == RELEASE || a.type == LOSE || a.type == DUPLICATE;
        if (of_request)
            printf("%s: %c's %s at G%u\n", name[a.type], actor_name[request.actor],
                   kind_name[request.kind], request.group);
        else
            printf("%s: %u %u\n", name[a.type], a.a, a.b);
    }
    switch (a.type) {
    case BEGIN: client_begin(a.a); break;
    case SNAPSHOT_BEGIN: snapshot_begin(); break;
    case DELIVER: deliver(&w->request[a.a]); break;
    case RELEASE:
        request_remove(a.a);
        on_reply(request);
        break;
    case PROPOSE: propose(&w->group[a.a]); break;
    case CHOOSE: choose(a.a); break;
    case CHANGE:
        w->changes++;
        change(a.a, a.b);
        break;
    case LOSE:
        w->losses++;
        w->request[a.a].ignored = true;
        request.yes = false;
        on_reply(request);
        break;
    case DUPLICATE:
        w->doubles++;
        request_add(request)->ignored = true;
        break;
    case EXPIRE:
        w->runouts++;
        (void)freeze_is_reserved(&w->group[a.a].freeze, w->group[a.a].freeze.until);
        freeze_normalize(&w->group[a.a].freeze);
        break;
    case CRASH: crash(a.a); break;
    default: w->crashes++; snapshot_step(DB_SNAPSHOT_EV_TIMEOUT, 0);
    }
    /* Except for a read index, proposed entries only delay replies, which may be late anyway. So
     * once no more leader changes are allowed, they are chosen immediately. */
    for (uint32_t g = 0; g < GROUPS && w->changes >= changes_max && !on[SEVEN]; g++)
        while (w->group[g].proposed) choose(g);
    for (uint32_t g = 0; g < GROUPS && !on[SEVEN]; g++) w->group[g].exposed = 0;
    if (!w->attempt_active) { /* clear unused fields, so that equal states compare equal */
        w->machine = (struct db_snapshot_attempt){0};
        memset(w->snapshot_part, 0, sizeof w->snapshot_part);
        memset(w->leadership, 0, sizeof w->leadership);
        memset(w->rows, 0, sizeof w->rows);
        memset(w->acked_before, 0, sizeof w->acked_before);
        w->outcome_before = 0;
    }
    for (uint32_t i = 0; i < w->request_count;
         i++) /* drop evaluated requests whose replies are ignored */
        while (i < w->request_count && w->request[i].ignored && w->request[i].stage == HELD)
            request_remove(i);
    qsort(w->request, w->request_count, sizeof *w->request, request_compare);
}

/* ---- the search ---- */

struct node {
    uint32_t parent;
    struct action action;
};
static struct node *nodes;
static struct queue queue; /* search nodes that are not yet expanded */
static struct seen seen;
static uint64_t states, states_max = 3000000, transitions, snapshots;

static struct hash128 world_hash(void)
{
    XXH128_hash_t h = XXH3_128bits(w, sizeof *w);
    return (struct hash128){h.low64, h.high64};
}

static void try_act(struct action a)
{
    bool created = w->created;
    if (sigsetjmp(on_assert, 0)) {
        violate("an assertion failed (see its message above)");
        return;
    }
    act(a);
    transitions++;
    snapshots += w->created && !created;
}

static void world_reset(void)
{
    memset(w, 0, sizeof *w);
    for (uint32_t g = 0; g < GROUPS; g++) freeze_normalize(&w->group[g].freeze);
}

static void remember(uint32_t parent, struct action a)
{
    uint64_t *to = queue_reserve(&queue, SQUEEZED_WORDS(sizeof *w));
    queue_put(&queue, squeeze(w, sizeof *w, to));
    nodes[states++] = (struct node){parent, a};
}

static int found(uint32_t at, struct action last)
{
    static struct action path[1000];
    size_t n = 1000;
    printf("VIOLATED: %s (after %llu states)\n", violation, (unsigned long long)states);
    path[--n] = last;
    for (; at; at = nodes[at].parent) path[--n] = nodes[at].action;
    world_reset();
    narrate = true;
    violation = NULL;
    for (; n < 1000; n++) try_act(path[n]);
    return 1;
}

static int search(void)
{
    static struct action list[LIST];
    static struct world before;
    clock_t start = clock();
    nodes = must(malloc(states_max * sizeof *nodes));
    world_reset();
    (void)seen_add(&seen, world_hash());
    remember(0, (struct action){0});
    for (uint64_t at = 0; at < states; at++) {
        queue_drop(&queue, expand(queue_first(&queue), &before, sizeof before));
        *w = before;
        uint32_t n = actions(list);
        for (uint32_t i = 0; i < n; i++) {
            *w = before;
            try_act(list[i]);
            if (violation) return found((uint32_t)at, list[i]);
            if (!seen_add(&seen, world_hash())) continue;
            if (states == states_max) {
                printf("snapshot explorer: more than %llu states: not exhaustive\n",
                       (unsigned long long)states);
                return 2;
            }
            remember((uint32_t)at, list[i]);
        }
    }
    printf("snapshot explorer: exhaustive: %llu states, %llu transitions, %llu snapshots created, "
           "%.1f s\n",
           (unsigned long long)states, (unsigned long long)transitions,
           (unsigned long long)snapshots, (double)(clock() - start) / CLOCKS_PER_SEC);
    return snapshots ? 0 : 1;
}

static void take_actors(const char *text)
{
    memset(on, 0, sizeof on);
    for (; *text; text++) {
        const char *at = strchr(actor_name, *text);
        if (at) on[at - actor_name] = true;
    }
}

int main(int argc, char **argv)
{
    const struct {
        const char *name;
        uint32_t *value;
    } bounds[] = {{"--changes", &changes_max}, {"--losses", &losses_max},
                  {"--doubles", &doubles_max}, {"--runouts", &runouts_max},
                  {"--crashes", &crashes_max}, {"--attempts", &attempts_max}};
    take_actors("12");
    for (int i = 1; i + 1 < argc; i += 2) {
        const char *a = argv[i], *v = argv[i + 1];
        bool known = true;
        if (!strcmp(a, "--actors"))
            take_actors(v);
        else if (!strcmp(a, "--max-states"))
            states_max = (uint64_t)atoll(v);
        else
            known = false;
        for (size_t k = 0; k < sizeof bounds / sizeof *bounds; k++)
            if (!strcmp(a, bounds[k].name)) *bounds[k].value = (uint32_t)atoi(v), known = true;
        if (!known || attempts_max > ATTEMPTS)
            return fprintf(stderr, "snapshot explorer: invalid option: %s %s\n", a, v), 2;
    }
    signal(SIGABRT, on_abort);
    setvbuf(stdout, NULL, _IOLBF, 0);
    return search();
}
