/* An exhaustive model of searches beside expiring keys (docs/internals/two-phase-commit.md, rules
 * E1 to E4). Each of two groups has a clock of its own, a key that expires, and a key that may be
 * written once. The operations that end must have a serial order which respects real time, and in
 * which no key returns after it has expired.
 *
 * The model runs with all rules, where it must pass, and without each, where it must fail. */
#include "explore.h"

#include "base/array.h"
#include "base/hash.h"

enum { GROUPS = 2, OPS = 4, LAST_TIME = 2 };
enum bug { NO_BUG, KEEPS_SLOW_CLOCK, SPARES_READERS, NEVER_RUNS_AGAIN, UNLOCKS_EARLY, BUGS };
enum stage : uint8_t { FREE, LOCKED, SETTLED, READ };
enum sight : uint8_t { UNSEEN, OLD, NEW }; /* NEW: the key has expired, or has been written */

/* A TXN reads the expiring key of its group, and then the other key of the other group. */
struct role {
    enum { SEARCH, TXN, GET, SET } kind;
    int group;
};

struct op {
    enum : uint8_t { UNBORN, RUNNING, ENDED, ABORTED } state;
    uint8_t follows; /* the bit set of the operations that had ended when it began */
    uint8_t time;
    bool has_time;
    struct part {
        enum stage stage;
        enum sight expiring, written;
        uint8_t since, overruled;
        bool had_key;
    } in[GROUPS];
};

struct state {
    uint8_t time[GROUPS];
    bool is_deleted[GROUPS], is_written[GROUPS];
    struct op op[OPS];
};

struct search {
    enum bug bug;
    const struct role *role;
    uint8_t expiry[GROUPS]; /* the last time at which the key is live */
    bool has_failed;
    uint64_t complete; /* histories in which all operations have ended */
    struct seen seen;
};

static void visit(struct search *m, const struct state *s);

static bool holds(const struct op *o, int g)
{
    return o->state == RUNNING && (o->in[g].stage == LOCKED || o->in[g].stage == SETTLED);
}

static bool locks_expiring(const struct search *m, const struct state *s, int i, int g)
{
    return holds(&s->op[i], g) && (m->role[i].kind == SEARCH || m->role[i].group == g);
}

static void end(struct op *o)
{
    o->state = ENDED;
    o->time = o->has_time = 0;
    for (struct part *p = o->in; p < o->in + GROUPS; p++)
        *p = (struct part){.expiring = p->expiring, .written = p->written};
}

/* Returns UNSEEN if the reader must wait for a lock that is older than the key's end. */
static enum sight read_expiring(const struct search *m, struct state *s, int g)
{
    bool is_locked = false;
    if (s->is_deleted[g]) return NEW;
    if (s->time[g] <= m->expiry[g]) return OLD;
    for (int i = 0; i < OPS; i++) {
        if (!locks_expiring(m, s, i, g)) continue;
        if (s->op[i].in[g].since <= m->expiry[g]) return UNSEEN;
        is_locked = true;
    }
    s->is_deleted[g] = !is_locked;
    return NEW;
}

static void settle(const struct search *m, struct state *s, int searcher, int g)
{
    uint8_t time = s->op[searcher].time;
    if (s->is_deleted[g] || m->expiry[g] >= time) return;
    if (s->time[g] < time && m->bug != KEEPS_SLOW_CLOCK) s->time[g] = time;
    for (int i = 0; i < OPS; i++) {
        struct part *p = &s->op[i].in[g];
        if (!locks_expiring(m, s, i, g)) continue;
        if (p->since < time && p->expiring != OLD) p->since = time;
        if (p->overruled < time && i != searcher) p->overruled = time;
        if (p->expiring == OLD && m->bug != SPARES_READERS) s->op[i] = (struct op){ABORTED};
    }
}

static bool may_unlock(const struct search *m, const struct op *o)
{
    bool is_due = false, is_settled = true;
    for (int g = 0; g < GROUPS; g++) {
        is_due |= o->in[g].had_key && m->expiry[g] < o->time;
        is_settled &= o->in[g].stage >= SETTLED;
    }
    return !is_due || is_settled || m->bug == UNLOCKS_EARLY;
}

static void step_search(struct search *m, struct state s, int i, int g)
{
    struct op *o = &s.op[i];
    struct part *p = &o->in[g];
    if (p->stage == FREE) {
        *p = (struct part){LOCKED, .since = s.time[g], .had_key = !s.is_deleted[g]};
        if (o->time < s.time[g]) o->time = s.time[g];
    } else if (p->stage == READ || o->in[!g].stage == FREE) {
        return;
    } else if (!o->has_time) { /* The coordinator's clock may be ahead. */
        o->has_time = true;
        for (int later = o->time + 1; later <= LAST_TIME; o->time = (uint8_t)later++) visit(m, &s);
    } else if (!may_unlock(m, o)) {
        settle(m, &s, i, g);
        p->stage = SETTLED;
    } else {
        settle(m, &s, i, g);
        p->stage = READ;
        p->expiring = s.is_deleted[g] || m->expiry[g] < o->time ? NEW : OLD;
        p->written = s.is_written[g] ? NEW : OLD;
        if (p->expiring == OLD && m->expiry[g] < p->overruled && m->bug != NEVER_RUNS_AGAIN)
            *o = (struct op){ABORTED};
        else if (o->in[!g].stage == READ)
            end(o);
    }
    visit(m, &s);
}

static void step_other(struct search *m, struct state s, int i)
{
    struct op *o = &s.op[i];
    int g = m->role[i].group;
    if (m->role[i].kind == SET) {
        for (int k = 0; k < OPS; k++)
            if (holds(&s.op[k], g) && (m->role[k].kind == SEARCH || m->role[k].group != g)) return;
        s.is_written[g] = true;
        end(o);
    } else if (o->in[g].stage == FREE) {
        enum sight sight = read_expiring(m, &s, g);
        if (sight == UNSEEN) return;
        o->in[g] = (struct part){LOCKED, sight, .since = s.time[g]};
        if (m->role[i].kind == GET) end(o);
    } else if (o->in[!g].stage == FREE) {
        o->in[!g] = (struct part){LOCKED, .written = s.is_written[!g] ? NEW : OLD};
    } else {
        end(o);
    }
    visit(m, &s);
}

static bool must_precede(const struct search *m, const struct state *s, int i, int k)
{
    const struct op *a = &s->op[i], *b = &s->op[k];
    bool must = b->follows >> i & 1;
    for (int g = 0; g < GROUPS; g++) {
        must |= a->in[g].expiring == OLD && b->in[g].expiring == NEW;
        must |= a->in[g].written == OLD && m->role[k].kind == SET && m->role[k].group == g;
        must |= b->in[g].written == NEW && m->role[i].kind == SET && m->role[i].group == g;
    }
    return must;
}

static unsigned ended_ops(const struct state *s)
{
    unsigned ended = 0;
    for (int i = 0; i < OPS; i++) ended |= (unsigned)(s->op[i].state == ENDED) << i;
    return ended;
}

static bool has_serial_order(const struct search *m, const struct state *s, unsigned left)
{
    for (int next = 0; next < OPS; next++) {
        bool is_first = left >> next & 1;
        for (int i = 0; i < OPS; i++) is_first &= !(left >> i & 1 && must_precede(m, s, i, next));
        if (is_first) return has_serial_order(m, s, left & ~(1u << next));
    }
    return !left;
}

static void visit(struct search *m, const struct state *s)
{
    struct bytes all = bytes_of(s, sizeof *s);
    if (m->has_failed || !seen_add(&m->seen, (struct hash128){hash64(all, 1), hash64(all, 2)}))
        return;
    unsigned ended = ended_ops(s);
    m->has_failed = !has_serial_order(m, s, ended);
    m->complete += ended == (1u << OPS) - 1;
    for (int g = 0; g < GROUPS; g++) {
        struct state next = *s;
        if (next.time[g]++ < LAST_TIME) visit(m, &next);
    }
    for (int i = 0; i < OPS; i++) {
        struct state next = *s;
        if (s->op[i].state == UNBORN) next.op[i] = (struct op){RUNNING, (uint8_t)ended};
        if (next.op[i].state != RUNNING) continue;
        if (m->role[i].kind != SEARCH) step_other(m, next, i);
        for (int g = 0; g < GROUPS && m->role[i].kind == SEARCH; g++) step_search(m, next, i, g);
    }
}

static const struct role scenarios[][OPS] = {
    {{SEARCH}, {SET, 0}, {GET, 0}, {GET, 1}}, {{SEARCH}, {SET, 0}, {TXN, 1}, {GET, 0}},
    {{SEARCH}, {TXN, 0}, {TXN, 1}, {GET, 0}}, {{SEARCH}, {SEARCH}, {SET, 0}, {GET, 1}},
    {{SEARCH}, {SEARCH}, {GET, 0}, {GET, 1}}, {{SEARCH}, {SEARCH}, {SET, 0}, {TXN, 1}},
};
static const uint8_t expiries[][GROUPS] = {{0, 0}, {0, 1}, {1, 0}};

static bool check(enum bug bug)
{
    uint64_t states = 0;
    bool has_failed = false, is_live = true;
    for (size_t i = 0; i < COUNT_OF(scenarios) * COUNT_OF(expiries) && !has_failed; i++) {
        struct search m = {bug, scenarios[i / COUNT_OF(expiries)]};
        memcpy(m.expiry, expiries[i % COUNT_OF(expiries)], sizeof m.expiry);
        visit(&m, &(struct state){});
        has_failed = m.has_failed;
        is_live &= m.complete > 0;
        states += m.seen.count;
        munmap(m.seen.slot, (m.seen.mask + 1) * sizeof *m.seen.slot);
    }
    bool is_good = bug ? has_failed : !has_failed && is_live;
    printf("%s planted bug %d: %llu states, %s\n", is_good ? "ok" : "not ok", bug,
           (unsigned long long)states, has_failed ? "no serial order" : "serializable");
    return is_good;
}

int main(void)
{
    int status = 0;
    for (enum bug bug = NO_BUG; bug < BUGS; bug++) status |= !check(bug);
    return status;
}
