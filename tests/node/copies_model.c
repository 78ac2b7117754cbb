/* An exhaustive model of how nodes tell a peer from a copy of it
 * (docs/internals/membership.md#copies-of-a-machine). The verdicts come from the server's own
 * functions in identity.c and address.c. The model supplies the machines and the network.
 *
 * Three originals form a cluster. In any order, machines restart, are cloned with the same or with
 * another address, move, boot without their volumes, are rolled back, and dial each other. A
 * machine that is down is one that does not dial and is not dialled. These properties must hold:
 *
 * - C1: An intact original is never rejected as rolled back.
 * - C2: No original admits a copy, and no twin replaces a node.
 * - C3: A node never admits a disk that lacks a run which that node has admitted.
 * - C4: From every state, the intact originals connect to each other once their volumes are back.
 *
 * Each scenario runs with all rules, where it must pass, and then with one planted bug, where it
 * must fail. */
#include "explore.h"

#include "base/hash.h"
#include "node/cluster/address.h"
#include "node/wire/identity.h"

#define NODES    3
#define MACHINES (NODES + 2)
#define RUNS_MAX 6
#define NOWHERE  0xff

enum bug {
    NO_BUG,
    BELIEVES_INCOMING,
    MOVES_UNCONFIRMED,
    LEFTOVER_CONFIRMS,
    IGNORES_CLAIMED_ADDRESS,
    REACHED_IS_ADMITTED,
    JOINS_UNPROBED,
    REPLACEMENT_IS_FINAL,
};

/* An address is the index of the machine that it first led to, or MACHINES after a move. */
struct disk {
    uint8_t starts, run[RUNS_MAX];                /* newest first */
    uint8_t known_start[NODES], known_run[NODES]; /* by peer */
    uint8_t rejected[NODES], rejected_run[NODES];
    uint8_t address[NODES]; /* of each node, including this one */
};

struct machine {
    struct disk disk;
    uint8_t exists, node, announced;
    uint8_t moved_from;                     /* NOWHERE without the option */
    uint8_t reached[NODES], claimed[NODES]; /* in memory */
    uint8_t waits, lacks_volume;
};

/* The faults that may still occur. */
struct budget {
    uint8_t restarts, clones, moves, rollbacks, joins;
};

struct state {
    struct machine machine[MACHINES];
    struct disk saved; /* an earlier disk of node 0; `starts` is 0 if there is none */
    uint8_t is_rolled_back, is_replaced; /* node 0 */
    struct budget left;
};

struct search {
    enum bug bug;
    const char *violated;
    struct seen seen;
};

/* ---- the handshake ---- */

static uint64_t run_id(uint8_t run)
{
    return run ? 2u * run + 1 : 0;
}

static bool has_run(const struct disk *d, uint8_t run)
{
    return memchr(d->run, run, RUNS_MAX) != NULL;
}

static bool is_intact_original(const struct state *s, const struct machine *m)
{
    return m < s->machine + NODES && !(m->node == 0 && s->is_rolled_back);
}

static struct machine *machine_at(struct state *s, uint8_t address)
{
    for (struct machine *m = s->machine; m < s->machine + MACHINES; m++) {
        bool has_it = m < s->machine + NODES ? m->announced == address : m - s->machine == address;
        if (m->exists && has_it) return m->waits || m->lacks_volume ? NULL : m;
    }
    return NULL;
}

/* Returns the part of the receiver's identity file that concerns `node`. */
static struct identity *identity_of(const struct disk *d, uint8_t node)
{
    static struct identity id;
    memset(id.known, 0, (NODES + 1) * sizeof *id.known);
    memset(id.rejection, 0, sizeof id.rejection);
    id.known[node + 1] = (struct incarnation){d->known_start[node], run_id(d->known_run[node]),
                                              (uint16_t)(node + 1)};
    if (d->rejected[node])
        id.rejection[0] =
            (struct identity_rejection){(uint16_t)(node + 1), 0, run_id(d->rejected_run[node])};
    return &id;
}

enum verdict { HELD, ADMITTED, REJECTED };

static enum verdict on_hello(struct search *m, struct state *s, struct machine *receiver,
                             const struct machine *from)
{
    uint8_t node = from->node;
    uint64_t history[IDENTITY_INCARNATIONS] = {0};
    for (int i = 0; i < RUNS_MAX; i++) history[i] = run_id(from->disk.run[i]);
    struct identity_claim claim = {(uint16_t)(node + 1), from->disk.starts, history};
    struct disk *d = &receiver->disk;
    struct identity *id = identity_of(d, node);
    if (node == 0 && s->is_replaced && m->bug == REPLACEMENT_IS_FINAL) return HELD;
    if (!identity_is_reached(id, &claim, run_id(receiver->reached[node])) &&
        m->bug != BELIEVES_INCOMING) {
        if (m->bug != IGNORES_CLAIMED_ADDRESS) receiver->claimed[node] = from->announced;
        return HELD;
    }
    bool admits = identity_admits(id, &claim, 0) || m->bug == REACHED_IS_ADMITTED;
    if (admits && !has_run(&from->disk, d->known_run[node])) m->violated = "C3";
    if (admits && receiver < s->machine + NODES && from >= s->machine + NODES) m->violated = "C2";
    (void)(admits ? identity_note_admission(id, &claim) : identity_note_rejection(id, &claim, 0));
    d->known_start[node] = (uint8_t)id->known[node + 1].number;
    d->known_run[node] = (uint8_t)(id->known[node + 1].id / 2);
    d->rejected[node] = id->rejection[0].node != 0;
    d->rejected_run[node] = (uint8_t)(id->rejection[0].run_id / 2);
    if (admits) d->address[node] = from->announced;
    if (admits) receiver->claimed[node] = NOWHERE;
    return admits ? ADMITTED : REJECTED;
}

/* Returns true if each has admitted the other. */
static bool dial(struct search *m, struct state *s, struct machine *from, uint8_t node,
                 uint8_t address)
{
    struct machine *to = machine_at(s, address);
    if (!to || to->node != node || from->waits || from->lacks_volume) return false;
    enum verdict there = on_hello(m, s, to, from);
    if (there == REJECTED && is_intact_original(s, from)) m->violated = "C1";
    if (there == REJECTED) return false;
    from->reached[node] = to->disk.run[0];
    enum verdict here = on_hello(m, s, from, to);
    bool is_read = there == ADMITTED;
    if (here == REJECTED && is_read && is_intact_original(s, to)) m->violated = "C1";
    return there == ADMITTED && here == ADMITTED;
}

/* ---- machines ---- */

static const char *const names[] = {"a:1", "b:1", "c:1", "d:1", "e:1", "f:1"};

static void boot(const struct search *m, struct state *s, struct machine *it)
{
    struct disk *d = &it->disk;
    uint8_t before = d->address[it->node];
    const char *given = it->moved_from == NOWHERE ? NULL : names[it->moved_from];
    bool confirmed = address_confirms_move(given, names[before], names[it->announced]) ||
                     m->bug == MOVES_UNCONFIRMED || (given && m->bug == LEFTOVER_CONFIRMS);
    memmove(d->run + 1, d->run, RUNS_MAX - 1);
    d->starts++;
    /* A run's id is unique, also after a rollback. */
    bool is_fork = it == s->machine && s->is_rolled_back;
    d->run[0] = (uint8_t)((is_fork ? MACHINES : it - s->machine) * 16 + d->starts);
    memset(it->reached, 0, NODES);
    memset(it->claimed, NOWHERE, NODES);
    it->lacks_volume = false;
    it->waits = it->announced != before && !confirmed;
    if (!it->waits) d->address[it->node] = it->announced;
}

static void check_recovery(struct search *m, struct state s)
{
    int missing = 0;
    if (s.machine[0].lacks_volume) boot(m, &s, s.machine);
    for (int round = 0; round < 3 && (missing || !round); round++) {
        missing = 0;
        for (struct machine *a = s.machine; a < s.machine + NODES; a++)
            for (uint8_t b = 0; b < NODES; b++)
                if (b != a->node && is_intact_original(&s, a) &&
                    is_intact_original(&s, s.machine + b))
                    missing +=
                        !dial(m, &s, a, b, a->disk.address[b]) && !dial(m, &s, a, b, a->claimed[b]);
    }
    if (missing && !m->violated) m->violated = "C4";
}

/* ---- the search ---- */

static void visit(struct search *m, const struct state *s);

static void try_dials(struct search *m, const struct state *s, int i)
{
    const struct machine *it = &s->machine[i];
    for (uint8_t node = 0; node < NODES; node++)
        for (int claimed = 0; claimed < 2 && node != it->node; claimed++) {
            struct state next = *s;
            (void)dial(m, &next, next.machine + i, node,
                       claimed ? it->claimed[node] : it->disk.address[node]);
            visit(m, &next);
        }
}

static void try_clones(struct search *m, const struct state *s, int i)
{
    uint8_t at = s->machine[NODES].exists ? NODES + 1 : NODES;
    for (int announces_own = 0; announces_own < 2; announces_own++) {
        struct state next = *s;
        next.left.clones--;
        next.machine[at] = s->machine[i];
        if (announces_own) next.machine[at].announced = at;
        boot(m, &next, next.machine + at);
        visit(m, &next);
    }
}

/* An empty machine with the configuration of node 0 joins while that node is down. */
static void try_joins(struct search *m, const struct state *s)
{
    for (int joiner = 0; joiner <= NODES; joiner += NODES) {
        struct state next = *s;
        bool is_probed = machine_at(&next, next.machine[0].announced) == next.machine + joiner;
        if (!is_probed && m->bug != JOINS_UNPROBED) continue;
        if (joiner) m->violated = "C2";
        next.left.joins--;
        next.is_replaced = next.machine[0].lacks_volume = true;
        visit(m, &next);
    }
}

static void try_faults_of_node_0(struct search *m, const struct state *s)
{
    struct state next = *s;
    struct machine *it = next.machine;
    if (s->left.moves) {
        next.left.moves--;
        it->moved_from = it->announced;
        it->announced = MACHINES;
        boot(m, &next, it);
        visit(m, &next);
    }
    next = *s;
    if (s->left.rollbacks && !s->saved.starts) {
        next.saved = it->disk;
        visit(m, &next);
    } else if (s->left.rollbacks) {
        next.left.rollbacks--;
        next.is_rolled_back = true;
        it->disk = s->saved;
        boot(m, &next, it);
        visit(m, &next);
    }
    if (s->left.joins) try_joins(m, s);
}

static void visit(struct search *m, const struct state *s)
{
    struct bytes all = bytes_of(s, sizeof *s);
    if (m->violated || !seen_add(&m->seen, (struct hash128){hash64(all, 1), hash64(all, 2)}))
        return;
    check_recovery(m, *s);
    for (int i = 0; i < MACHINES && s->machine[i].exists; i++) {
        try_dials(m, s, i);
        if (s->left.clones && i < NODES) try_clones(m, s, i);
        if (!s->left.restarts) continue;
        struct state next = *s;
        next.left.restarts--;
        boot(m, &next, next.machine + i);
        visit(m, &next);
    }
    try_faults_of_node_0(m, s);
}

static struct search explore(struct budget faults, enum bug bug)
{
    struct search m = {.bug = bug};
    struct state s = {.left = faults};
    for (uint8_t i = 0; i < NODES; i++) {
        struct machine *it = s.machine + i;
        *it = (struct machine){.exists = true, .node = i, .announced = i, .moved_from = NOWHERE};
        for (uint8_t k = 0; k < NODES; k++) {
            it->disk.address[k] = k;
            it->disk.known_start[k] = k != i;
            it->disk.known_run[k] = k != i ? (uint8_t)(k * 16 + 1) : 0;
        }
        boot(&m, &s, it);
    }
    visit(&m, &s);
    munmap(m.seen.slot, (m.seen.mask + 1) * sizeof *m.seen.slot);
    return m;
}

static const struct scenario {
    const char *name;
    struct budget faults;
    enum bug bug;
} scenarios[] = {
    {"two clones", {.restarts = 1, .clones = 2}, BELIEVES_INCOMING},
    {"a clone that restarts", {.restarts = 2, .clones = 1}, MOVES_UNCONFIRMED},
    {"a clone and a rollback", {.clones = 1, .restarts = 1, .rollbacks = 1}, REACHED_IS_ADMITTED},
    {"a clone of a host that has moved", {.clones = 1, .moves = 1}, LEFTOVER_CONFIRMS},
    {"a move", {.restarts = 2, .moves = 1}, IGNORES_CLAIMED_ADDRESS},
    {"a twin", {.restarts = 1, .clones = 1, .joins = 1}, JOINS_UNPROBED},
    {"a missing volume", {.restarts = 2, .joins = 1}, REPLACEMENT_IS_FINAL},
};

int main(void)
{
    int status = 0;
    for (const struct scenario *c = scenarios; c < scenarios + sizeof scenarios / sizeof *c; c++) {
        struct search right = explore(c->faults, NO_BUG), wrong = explore(c->faults, c->bug);
        bool good = !right.violated && wrong.violated;
        printf("%s %s: %llu states, violates %s; with the planted bug, violates %s\n",
               good ? "ok" : "not ok", c->name, (unsigned long long)right.seen.count,
               right.violated ? right.violated : "nothing",
               wrong.violated ? wrong.violated : "NOTHING");
        status |= !good;
        fflush(stdout);
    }
    return status;
}
