/* An exhaustive model of reads at followers (docs/internals/read-index.md).
 *
 * Group B has the keys y and z, a leader, and one follower that applies the log at any pace. Group
 * A has the key x, and is reduced to a register with a lock. A scenario lists a few operations,
 * each of which may start at any time. The model explores all interleavings, and checks that every
 * complete history is strictly serializable and keeps the order of a pipeline.
 *
 * Each scenario runs with all rules, where it must pass, and then without one rule, where it must
 * fail. With an argument, the program also prints the histories that it rejects. */
#include "explore.h"

#include "base/hash.h"

#define OPS_MAX    5
#define LOG_MAX    7
#define ROUNDS_MAX 2
#define EXPIRED    0x7f

enum key { X, Y, Z, KEYS };
enum rule {
    ALL_RULES,
    R1_ROUND_AFTER_ARRIVAL,
    R2_CONFIRMED_LEADER,
    R3_APPLIED,
    R4_TIME,
    R5_PREPARED,
    R6_EARLIER_COMMANDS,
    R7_SLOTS,
    R8_LOCKED_KEYS,
    R8_LOCKED_ROWS,
    R8_EARLIER_WRITES,
    R8_APPLY,
    R9_ONE_STATE,
    R9_NO_RETURN,
    C1_CUT_BEFORE_ROUNDS,
    C2_UNCHANGED,
};

enum kind {
    COMMAND,       /* runs at the leader of its group */
    FOLLOWER_READ, /* arrives at B's follower */
    CUT_READ,      /* the same, and that node also has a replica of A */
    TRANSACTION,   /* two-phase commit over A and B */
    EXPIRY,        /* the clock passes the expiry time of y's first value */
    FAILOVER,      /* B's leader is replaced, and does not know it */
    SEAL,          /* B's keys move to a neighbour */
};

struct op {
    const char *name;
    enum kind kind;
    uint8_t reads, writes; /* bit sets of keys */
    bool pipelined;        /* it is sent with the previous operation, on the same connection */
};

enum phase {
    UNSENT,
    SENT,
    FORWARDED,
    LOCKED_A,
    LOCKED_B,
    HELD,
    RELEASED,
    EVALUATED, /* it replies once `barrier` is chosen */
    DONE,
};

enum entry_kind { ENTRY_WRITE, ENTRY_PREPARE, ENTRY_SEAL };
enum round_phase { ROUND_NONE, ROUND_SENT, ROUND_EVALUATED, ROUND_ANSWERED };

struct index {
    uint8_t number, applied, position, locked, expired;
};

struct state {
    struct op_state {
        uint8_t phase, barrier, round_min;
        uint8_t after;      /* the operations that must precede it */
        uint8_t seen[KEYS]; /* a value is the number of its writer plus one */
        /* For CUT_READ: its cut, and the answer to its round in A. */
        uint8_t cut_position, cut_x, has_round_a, round_x, x_is_locked;
        uint8_t gave_up; /* it becomes a transaction, whose reply is not modelled */
    } op[OPS_MAX];
    struct entry {
        uint8_t kind, keys, value;
    } log[LOG_MAX + 1]; /* from position 1 */
    uint8_t written, chosen, exposed, follower_applied;
    uint8_t x, moved[KEYS], expired;
    uint8_t read_locks, write_locks, committing, unfinished; /* of the only transaction */
    uint8_t deposed, deposed_applied;
    uint8_t round_phase, rounds;
    struct index round, usable;
} __attribute__((aligned(8)));

struct search {
    const struct op *op;
    uint32_t ops;
    enum rule without;
    struct seen seen;
    uint64_t served; /* reads that the follower has served */
    bool violated, verbose;
};

static void visit(struct search *m, struct state s);

static bool has(const struct search *m, enum rule rule)
{
    return m->without != rule;
}

static bool is_at_follower(const struct op *op)
{
    return op->kind == FOLLOWER_READ || op->kind == CUT_READ;
}

/* ---- the log of B ---- */

/* Returns the last position up to `upto` with such an entry for one of the keys, or 0. */
static uint8_t last(const struct state *s, enum entry_kind kind, uint8_t keys, uint8_t upto)
{
    while (upto && !(s->log[upto].kind == kind && s->log[upto].keys & keys)) upto--;
    return upto;
}

static uint8_t append(struct state *s, enum entry_kind kind, uint8_t keys, uint32_t op)
{
    s->log[++s->written] = (struct entry){(uint8_t)kind, keys, (uint8_t)(op + 1)};
    return s->written;
}

static uint8_t value_at(const struct state *s, enum key k, uint8_t upto, bool expired)
{
    uint8_t value = s->log[last(s, ENTRY_WRITE, (uint8_t)(1 << k), upto)].value;
    return !value && k == Y && expired ? EXPIRED : value;
}

static void read_at(struct state *s, uint32_t i, uint8_t keys, uint8_t upto, bool expired)
{
    for (enum key k = Y; k < KEYS; k++)
        if (keys >> k & 1) s->op[i].seen[k] = value_at(s, k, upto, expired);
}

static void expose(struct state *s, uint8_t position)
{
    if (s->exposed < position) s->exposed = position;
}

/* ---- operations ---- */

static void run_after_seal(struct state *s, const struct op *op, uint32_t i)
{
    read_at(s, i, op->reads, s->chosen, s->expired);
    for (enum key k = Y; k < KEYS; k++) {
        if (op->reads >> k & 1 && s->moved[k]) s->op[i].seen[k] = s->moved[k];
        if (op->writes >> k & 1) s->moved[k] = (uint8_t)(i + 1);
    }
}

/* A leader reads pending writes, and its reply waits for them. */
static void step_command(struct search *m, struct state s, uint32_t i)
{
    const struct op *op = &m->op[i];
    uint8_t sealed = last(&s, ENTRY_SEAL, 0xff, s.written);
    if (op->writes & (s.read_locks | s.write_locks) || sealed > s.chosen) return;
    if (s.committing && op->reads & s.write_locks) return;
    if (op->pipelined && s.op[i - 1].phase < EVALUATED) return;
    s.op[i].phase = EVALUATED;
    if (op->writes == 1 << X) {
        s.x = (uint8_t)(i + 1);
    } else if (sealed) {
        run_after_seal(&s, op, i);
    } else {
        read_at(&s, i, op->reads, s.written, s.expired);
        s.op[i].barrier = op->writes ? append(&s, ENTRY_WRITE, op->writes, i)
                                     : last(&s, ENTRY_WRITE, op->reads, s.written);
    }
    visit(m, s);
}

static void lock_group_b(struct search *m, struct state *s, uint32_t i)
{
    const struct op *op = &m->op[i];
    uint8_t keys = (uint8_t)((op->reads | op->writes) & ~(1 << X));
    s->read_locks |= op->reads, s->write_locks |= op->writes;
    read_at(s, i, op->reads, s->written, s->expired);
    s->op[i].barrier = last(s, ENTRY_WRITE, keys, s->written);
    if (has(m, R8_LOCKED_ROWS)) expose(s, s->op[i].barrier);
}

/* The transaction has x, and either writes it (PREPARE and FINISH) or reads it (HOLDS, RELEASE and
 * APPLY; only RELEASE if it writes nothing). */
static void step_transaction(struct search *m, struct state s, uint32_t i)
{
    const struct op *op = &m->op[i];
    struct op_state *t = &s.op[i];
    uint8_t in_b = (uint8_t)(op->writes & ~(1 << X));
    if (t->phase == SENT) {
        s.read_locks = 1 << X, t->seen[X] = s.x, t->phase = LOCKED_A;
    } else if (t->phase == LOCKED_A) {
        lock_group_b(m, &s, i);
        t->phase = in_b ? LOCKED_B : HELD;
    } else if (t->phase == LOCKED_B && op->writes >> X & 1) {
        s.committing = true, s.unfinished = (uint8_t)(i + 1), s.x = (uint8_t)(i + 1);
        t->barrier = append(&s, ENTRY_PREPARE, in_b, i), t->phase = EVALUATED;
    } else if (t->phase == LOCKED_B) {
        s.committing = true, t->phase = HELD;
        if (has(m, R8_EARLIER_WRITES)) expose(&s, s.written);
    } else if (t->phase == HELD) {
        if (in_b && t->barrier > s.chosen) return; /* the reply to HOLDS waits for its rows */
        s.read_locks &= (uint8_t) ~(1 << X), t->phase = RELEASED;
    } else {
        if (in_b) t->barrier = append(&s, ENTRY_WRITE, in_b, i);
        if (in_b && has(m, R8_APPLY)) expose(&s, s.written);
        s.read_locks = s.write_locks = s.committing = 0, t->phase = EVALUATED;
    }
    visit(m, s);
}

static void step_finish(struct search *m, struct state s)
{
    uint32_t i = s.unfinished - 1u;
    if (s.op[i].barrier > s.chosen) return;
    (void)append(&s, ENTRY_WRITE, (uint8_t)(m->op[i].writes & ~(1 << X)), i);
    s.read_locks = s.write_locks = s.committing = s.unfinished = 0;
    visit(m, s);
}

/* Sets round_min to 0 for the rest of the pipeline, which is then forwarded. */
static void end_cover(const struct search *m, struct state *s, uint32_t i)
{
    while (++i < m->ops && m->op[i].pipelined) s->op[i].round_min = 0;
}

static bool follower_admits(const struct search *m, const struct state *s, uint32_t i)
{
    const struct index *x = &s->usable;
    uint8_t keys = m->op[i].reads, at = s->follower_applied;
    uint8_t record = last(s, ENTRY_PREPARE, keys, at);
    bool prepared = record > last(s, ENTRY_WRITE, s->log[record].keys, at);
    bool expired = keys >> Y & 1 && value_at(s, Y, at, x->expired) == EXPIRED;
    bool mixed = keys & (keys - 1) && last(s, ENTRY_WRITE, keys, at) > x->applied;
    return s->op[i].round_min && x->number >= s->op[i].round_min &&
           !(has(m, R5_PREPARED) && prepared) && !(has(m, R4_TIME) && expired) &&
           !(has(m, R7_SLOTS) && last(s, ENTRY_SEAL, 0xff, at)) &&
           !(has(m, R8_LOCKED_KEYS) && keys & x->locked) && !(has(m, R9_ONE_STATE) && mixed);
}

/* A read may be forwarded at any time, which stands for all timeouts and other reasons. */
static void step_follower_read(struct search *m, struct state s, uint32_t i)
{
    const struct op *op = &m->op[i];
    if (op->pipelined && m->op[i - 1].kind == FOLLOWER_READ && s.op[i - 1].phase == SENT) return;
    struct state forwarded = s;
    forwarded.op[i].phase = FORWARDED;
    if (has(m, R6_EARLIER_COMMANDS)) end_cover(m, &forwarded, i);
    visit(m, forwarded);
    if (!follower_admits(m, &s, i)) return;
    read_at(&s, i, op->reads, s.follower_applied, false);
    if (has(m, R9_NO_RETURN) &&
        last(&s, ENTRY_WRITE, op->reads, s.follower_applied) > s.usable.applied)
        end_cover(m, &s, i);
    s.op[i].phase = DONE;
    m->served++;
    visit(m, s);
}

/* The round in A serves the whole pipeline. */
static void step_round_a(struct search *m, struct state s, uint32_t i)
{
    for (uint32_t j = i; j == i || (j < m->ops && m->op[j].pipelined); j++) {
        s.op[j].has_round_a = true;
        s.op[j].round_x = s.x;
        s.op[j].x_is_locked = s.committing && s.write_locks >> X & 1;
        if (!has(m, C1_CUT_BEFORE_ROUNDS)) s.op[j].cut_x = s.x;
    }
    visit(m, s);
}

static void step_cut_read(struct search *m, struct state s, uint32_t i)
{
    const struct op_state was = s.op[i];
    uint8_t keys = m->op[i].reads;
    if (m->op[i].pipelined && s.op[i - 1].phase == SENT) return;
    if (!was.has_round_a) return step_round_a(m, s, i);
    if (s.usable.number < was.round_min) return;
    bool has_x = keys >> X & 1;
    bool changed = (has_x && was.round_x != was.cut_x) ||
                   last(&s, ENTRY_WRITE, keys, s.follower_applied) > was.cut_position;
    bool served = follower_admits(m, &s, i) && !(has_x && was.x_is_locked) &&
                  !(changed && has(m, C2_UNCHANGED));
    s.op[i] = (struct op_state){DONE, .after = was.after, .gave_up = !served};
    if (served) {
        s.op[i].seen[X] = has_x ? was.round_x : 0;
        read_at(&s, i, keys, s.follower_applied, false);
        m->served++;
    } else {
        end_cover(m, &s, i);
    }
    visit(m, s);
}

static void step_send(struct search *m, struct state s, uint32_t i)
{
    uint8_t done = 0;
    for (uint32_t j = 0; j < m->ops; j++) done |= (uint8_t)((s.op[j].phase == DONE) << j);
    for (uint32_t j = i; j == i || (j < m->ops && m->op[j].pipelined); j++) {
        s.op[j] = (struct op_state){SENT, .after = done};
        s.op[j].round_min = has(m, R1_ROUND_AFTER_ARRIVAL) ? s.rounds + 1 : 1;
        if (m->op[j].kind == CUT_READ)
            s.op[j].cut_position = s.follower_applied, s.op[j].cut_x = s.x;
        done |= (uint8_t)(1 << j);
    }
    if (!is_at_follower(&m->op[i]) && has(m, R6_EARLIER_COMMANDS)) end_cover(m, &s, i);
    if (m->op[i].kind >= EXPIRY) s.op[i].phase = DONE;
    if (m->op[i].kind == EXPIRY) s.expired = true;
    if (m->op[i].kind == SEAL) (void)append(&s, ENTRY_SEAL, 0xff, i);
    if (m->op[i].kind == FAILOVER) s.deposed = true, s.deposed_applied = s.chosen;
    visit(m, s);
}

/* ---- rounds ---- */

/* An answer's barrier holds only while its leader is the current one. The next leader serves once
 * the entries that it has found are chosen, and only such entries are modelled. */
static void step_round(struct search *m, struct state s)
{
    struct index *r = &s.round;
    if (s.round_phase == ROUND_NONE) {
        if (s.rounds == ROUNDS_MAX) return;
        r->number = ++s.rounds;
    } else if (s.round_phase == ROUND_SENT) {
        struct state stale = s;
        stale.round = (struct index){r->number, s.deposed_applied, s.deposed_applied};
        stale.round_phase = ROUND_EVALUATED;
        if (s.deposed && !has(m, R2_CONFIRMED_LEADER)) visit(m, stale);
        *r = (struct index){r->number, s.chosen, s.exposed > s.chosen ? s.exposed : s.chosen,
                            s.committing ? s.write_locks : 0, s.expired};
    } else if (s.round_phase == ROUND_ANSWERED) {
        if (s.follower_applied < r->position && has(m, R3_APPLIED)) return;
        s.usable = *r;
        *r = (struct index){0};
    }
    s.round_phase = (uint8_t)((s.round_phase + 1) % (ROUND_ANSWERED + 1));
    visit(m, s);
}

/* ---- the check ---- */

/* Returns true if the operations outside `placed` have a serial order from these values on. */
static bool is_serial(const struct search *m, const struct state *s, uint32_t placed,
                      const uint8_t value[KEYS])
{
    bool found = placed == (1u << m->ops) - 1;
    for (uint32_t i = 0; i < m->ops && !found; i++) {
        uint8_t next[KEYS];
        bool fits = !(placed >> i & 1) && !(s->op[i].after & ~placed);
        for (enum key k = X; k < KEYS; k++) {
            fits &= !(m->op[i].reads >> k & 1) || s->op[i].gave_up || s->op[i].seen[k] == value[k];
            next[k] = m->op[i].writes >> k & 1 ? (uint8_t)(i + 1) : value[k];
        }
        if (m->op[i].kind == EXPIRY && !next[Y]) next[Y] = EXPIRED;
        found = fits && is_serial(m, s, placed | 1u << i, next);
    }
    return found;
}

static void check(struct search *m, const struct state *s)
{
    m->violated = !is_serial(m, s, 0, (uint8_t[KEYS]){0});
    for (uint32_t i = 0; i < m->ops && m->violated && (m->verbose || !m->without); i++)
        printf("  %u: %s, after the set 0x%x, saw x=%u y=%u z=%u\n", i + 1, m->op[i].name,
               s->op[i].after, s->op[i].seen[X], s->op[i].seen[Y], s->op[i].seen[Z]);
}

static void step_op(struct search *m, struct state s, uint32_t i)
{
    enum kind kind = m->op[i].kind;
    if (s.op[i].phase == UNSENT) {
        if (!m->op[i].pipelined) step_send(m, s, i);
    } else if (kind == CUT_READ) {
        step_cut_read(m, s, i);
    } else if (kind == TRANSACTION) {
        step_transaction(m, s, i);
    } else {
        (kind == FOLLOWER_READ && s.op[i].phase == SENT ? step_follower_read : step_command)(m, s,
                                                                                             i);
    }
}

/* Sends each reply as early as possible, which only adds constraints, and forgets what no longer
 * matters. Returns true if a read waits at the follower. Until one does, the follower rests. */
static bool simplify(const struct search *m, struct state *s)
{
    bool waits = false, will_wait = false;
    for (uint32_t i = 0; i < m->ops; i++) {
        struct op_state *o = &s->op[i];
        bool at_follower = is_at_follower(&m->op[i]) && o->phase <= SENT;
        if (o->phase == EVALUATED && o->barrier <= s->chosen) o->phase = DONE;
        if (o->phase == DONE) o->barrier = 0;
        if (!at_follower) o->round_min = 0;
        will_wait |= at_follower;
        waits |= at_follower && o->phase == SENT;
    }
    if (s->exposed <= s->chosen) s->exposed = 0;
    if (will_wait) return waits;
    s->round = s->usable = (struct index){0};
    s->round_phase = s->rounds = s->follower_applied = s->exposed = s->deposed_applied = 0;
    return false;
}

static void visit(struct search *m, struct state s)
{
    struct bytes all = bytes_of(&s, sizeof s);
    bool waits = simplify(m, &s);
    if (m->violated || !seen_add(&m->seen, (struct hash128){hash64(all, 1), hash64(all, 2)}))
        return;
    bool complete = true, applies = waits;
    for (uint32_t i = 0; i < m->ops; i++) {
        complete &= s.op[i].phase == DONE;
        applies |= m->op[i].kind == CUT_READ && s.op[i].phase == UNSENT;
        if (s.op[i].phase < EVALUATED) step_op(m, s, i);
    }
    if (complete) return check(m, &s);
    if (s.unfinished) step_finish(m, s);
    if (waits) step_round(m, s);
    if (s.chosen < s.written) s.chosen++, visit(m, s), s.chosen--;
    if (applies && s.follower_applied < s.chosen) s.follower_applied++, visit(m, s);
}

/* ---- scenarios ---- */

enum { x = 1 << X, y = 1 << Y, z = 1 << Z };
#define SET(key, ...)                                                                              \
    {                                                                                              \
        "SET " #key, COMMAND, 0, key, __VA_ARGS__                                                  \
    }
#define GET(keys, ...)                                                                             \
    {                                                                                              \
        "GET " #keys, FOLLOWER_READ, keys, 0, __VA_ARGS__                                          \
    }
#define CUT(keys, ...)                                                                             \
    {                                                                                              \
        "GET " #keys " at a cut", CUT_READ, keys, 0, __VA_ARGS__                                   \
    }
#define TXN(from, to)                                                                              \
    {                                                                                              \
        "read " #from " and write " #to, TRANSACTION, from, to                                     \
    }
#define PIPELINED true

static const struct scenario {
    enum rule rule;
    const char *name;
    struct op op[OPS_MAX];
} scenarios[] = {
    {R1_ROUND_AFTER_ARRIVAL, "R1", {SET(y), SET(y), GET(y), GET(y)}},
    {R2_CONFIRMED_LEADER, "R2", {{"failover", FAILOVER}, SET(y), GET(y), GET(y)}},
    {R3_APPLIED, "R3", {SET(y), SET(z), GET(y | z), {"GET y at the leader", COMMAND, y}}},
    {R4_TIME, "R4", {{"expiry", EXPIRY}, SET(y), GET(y)}},
    {R5_PREPARED, "R5", {TXN(0, x | y), SET(z), GET(y | z)}},
    {R6_EARLIER_COMMANDS, "R6, a write", {SET(y), GET(y, PIPELINED), GET(y)}},
    {R6_EARLIER_COMMANDS, "R6, a read", {GET(y), GET(y, PIPELINED), SET(y)}},
    {R7_SLOTS, "R7", {{"seal", SEAL}, SET(y), GET(y), GET(y)}},
    {R8_LOCKED_KEYS, "R8, locked keys", {TXN(x, y), SET(x), GET(y)}},
    {R8_APPLY, "R8, APPLY", {TXN(x, y), SET(x), GET(y)}},
    {R8_LOCKED_ROWS, "R8, LOCK", {TXN(x | z, 0), SET(x), SET(z), GET(z)}},
    {R8_EARLIER_WRITES, "R8, HOLDS", {TXN(x, y), SET(x), {"COPY y z", COMMAND, y, z}, GET(z)}},
    {R9_ONE_STATE, "R9, several keys", {TXN(x, y), SET(x), SET(z), GET(y | z)}},
    {R9_NO_RETURN, "R9, a pipeline", {TXN(x, y), SET(x), SET(z), GET(z), GET(y, PIPELINED)}},
    {C1_CUT_BEFORE_ROUNDS, "C1", {SET(x), SET(y), CUT(x | y), CUT(x | y)}},
    {C2_UNCHANGED, "C2, several keys", {TXN(0, x | y), SET(z), CUT(x | y | z), GET(z)}},
    {C2_UNCHANGED, "C2, a pipeline", {SET(x), SET(y), CUT(y), CUT(x, PIPELINED)}},
    {R4_TIME, "R4 at a cut", {{"expiry", EXPIRY}, SET(x), CUT(x | y)}},
    {R5_PREPARED, "R5 at a cut", {TXN(0, x | y), SET(x), CUT(x | y)}},
    {R8_LOCKED_KEYS, "R8 at a cut, locked keys", {TXN(x, y), SET(x), CUT(x | y)}},
    {R8_LOCKED_ROWS, "R8 at a cut, LOCK", {TXN(x | z, 0), SET(x), SET(z), CUT(x | z)}},
    {R8_EARLIER_WRITES,
     "R8 at a cut, HOLDS",
     {TXN(x, y), SET(x), {"COPY y z", COMMAND, y, z}, CUT(x | z)}},
};

static struct search explore(const struct scenario *c, enum rule without, bool verbose)
{
    struct search m = {.op = c->op, .without = without, .verbose = verbose};
    struct state first;
    memset(&first, 0, sizeof first);
    while (m.ops < OPS_MAX && c->op[m.ops].name) m.ops++;
    visit(&m, first);
    munmap(m.seen.slot, (m.seen.mask + 1) * sizeof *m.seen.slot);
    return m;
}

int main(int argc, char **argv)
{
    int status = 0;
    (void)argv;
    for (const struct scenario *c = scenarios; c < scenarios + sizeof scenarios / sizeof *c; c++) {
        struct search with = explore(c, ALL_RULES, false), without = explore(c, c->rule, argc > 1);
        bool good = !with.violated && with.served && without.violated;
        printf("%s %s: %llu states, %s; without the rule, %s\n", good ? "ok" : "not ok", c->name,
               (unsigned long long)with.seen.count, with.violated ? "a VIOLATION" : "no violation",
               without.violated ? "a counterexample" : "NO counterexample");
        status |= !good;
        fflush(stdout);
    }
    return status;
}
