/* The Paxos model checker (the "explorer"): a breadth-first search over the real paxos_step.
 *
 * A state ("world") consists of three replicas, a network and a few event budgets. Each replica has
 * a state machine, a log window, lease rows and a disk. The successors of a state result from these
 * actions:
 * - Any message in the network is delivered. Within a budget, it may also be kept as a duplicate.
 * - A log write completes.
 * - A replica crashes, keeps any prefix of its unsynced records, and restarts.
 * - With --losses: a replica loses power, and restarts without its last entries, although they were
 *   synced. It doubts its log (P22), except with --impatient, which models the end of that wait.
 * - A replica campaigns, or a leader proposes an entry.
 * - With --reads: a read begins at any replica, and later reaches a leader with the ballot that
 *   this replica had promised. The leader answers it as soon as rule P24 allows.
 * - With --leases: time advances by one unit, a heartbeat is sent, or a leader transfers its
 *   leadership or resigns. Heartbeats and their replies are messages, so they too can be delayed or
 *   lost.
 *
 * A message that is never delivered counts as lost. The search therefore covers all orders, losses
 * and delays within the bounds.
 *
 * These properties are checked in every state. The rule numbers refer to docs/internals/paxos.md.
 * - There is one value per ballot and position (P3).
 * - An entry that any replica treats as chosen was accepted by a majority, on disk, at one ballot.
 *   No position has two such values (agreement).
 * - An entry's validity follows from the chain of chosen entries and is the same on all replicas
 *   (P7).
 * - Promises survive restarts (P2).
 * - PROMISE, ACCEPTED and PREPARE are sent only after all earlier appends are on disk (P2).
 * - A serving leader has all chosen entries (P5), and no other entry of a predecessor can still
 *   become valid (P7).
 * - No leader chooses an entry while another leader's lease is valid (P8).
 * - A leader that answers a read has every entry that was chosen when the read began, and no newer
 *   leader had served by then (P24). Without --leases, no grant delays an election, so this does
 *   not depend on clocks.
 * - No replica finds that its history differs (P23).
 *
 * With --impatient, histories can differ. The properties that depend on agreement then give way to
 * two: a leader chooses an entry only with a majority that has the same history up to it, and no
 * replica halts or shuns another before the histories differ (P23).
 *
 * These reductions keep the state space small without hiding any order of events:
 * - Campaigns begin with PREPARE, because the pre-vote affects no checked property.
 * - Rejections that carry only a ballot are dropped.
 * - Messages that their receiver can only ignore are removed.
 * - Replica 2 campaigns first, because replicas differ only in the order of their ids, and replica
 *   2 has both a lower and a higher peer.
 * - States are compared by a 128-bit hash of their relevant fields.
 *
 * With four replicas (EXPLORER_REPLICAS), leaders also change the membership: {1,2,3} -> {2,3,4} ->
 * {4}. The checker then derives the configuration in force at a position from the history alone, by
 * following the chosen CONFIG entries below it whose bases match. A vote counts only if its
 * proposer counts the votes of that configuration. */
#include "explorer.h"

#include "base/buf.h"
#include "paxos/msg.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

struct bounds bound = {2, 1, 1, 1, 0, 0, 0, 1, N == 3 ? 0 : 1, 1, false};

struct world *w;                    /* the current state */
static struct lease_table table[N]; /* the current state's lease tables; leases_load fills them */
const char *violation;
bool out_of_bounds, verbose;

void violate(const char *message)
{
    if (!violation) violation = message;
}

/* ---- Entry and ballot identities ---- */

static uint64_t entry_identity(const struct paxos_entry *e)
{
    return hash_mix(hash_mix(e->origin * 31 + e->base.position) ^
                    hash_mix(e->base.origin + e->hash * 7) ^ e->kind) |
           1;
}

static int ballot_index(paxos_ballot b)
{
    uint64_t round = paxos_ballot_round(b), id = paxos_ballot_replica(b);
    if (round < 1 || round > ROUNDS || id < 1 || id > N) return -1;
    return (int)((round - 1) * N + id - 1);
}

/* ---- The configuration in force, derived from the history and not from any replica ---- */

#define CONFIG_VALUE 1000 /* Values from here up denote configurations. */
enum { CONFIGS = 3 };
/* The voters of each configuration as a bit mask: {1,2,3}, {2,3,4} and {4}. The first also has
 * learner 4 if there are four replicas and --learners is not 0. --witness names a voter that cannot
 * lead. */
static const uint8_t config_voters[CONFIGS] = {0x7, 0xe, 0x8};

static struct paxos_config config_of(uint32_t number)
{
    struct paxos_config c = {.next_replica = N + 1};
    for (uint16_t i = 1; i <= N; i++)
        if (config_voters[number] >> (i - 1) & 1)
            c.member[c.count++] =
                (struct paxos_member){i, i, i == bound.witness ? PAXOS_WITNESS : PAXOS_VOTER};
        else if (number == 0 && bound.learners)
            c.member[c.count++] = (struct paxos_member){i, i, PAXOS_LEARNER};
    return c;
}

static uint8_t number_of(const struct paxos_config *c)
{
    uint8_t voters = 0;
    for (int i = 0; i < c->count; i++)
        voters |= (uint8_t)((c->member[i].role != PAXOS_LEARNER) << (c->member[i].replica - 1));
    return voters == config_voters[0] ? 0 : voters == config_voters[1] ? 1 : 2;
}

static struct bytes value_of(void *handle)
{
    static uint8_t bytes[64];
    uint64_t id = (uint64_t)(uintptr_t)handle;
    if (id < CONFIG_VALUE || id >= CONFIG_VALUE + CONFIGS) return BYTES("");
    struct paxos_config c = config_of((uint32_t)(id - CONFIG_VALUE));
    struct buf b = {0};
    paxos_config_encode(&c, &b);
    size_t size = b.size;
    memcpy(bytes, b.data, size);
    buf_deinit(&b);
    return bytes_of(bytes, size);
}

static bool majority(uint8_t members, uint32_t config)
{
    uint8_t voters = config_voters[config];
    return __builtin_popcount(members & voters) * 2 > __builtin_popcount(voters);
}

struct active_config {
    uint32_t config;
    uint8_t position, origin; /* The CONFIG entry that set it. `origin` is a ballot index plus 1. */
};

/* Returns true if the entry proposed at ballot index `b` and position `p` is chosen under `config`.
 * Only a proposer that counts the votes of the configuration in force can get an entry chosen;
 * acceptances for other proposers are not votes (docs/internals/paxos.md, P15). */
static bool is_choice(int b, uint64_t p, uint32_t config)
{
    return w->accepted[b][p] && w->under[b][p] == config && majority(w->accepted[b][p], config);
}

/* Returns the configuration in force above position `p`, given that `f` is in force at `p`. */
static struct active_config config_above(uint64_t p, struct active_config f)
{
    for (int b = 0; b < BALLOTS && w->configs; b++) {
        const struct xconfig *c = &w->config[b][p];
        if (c->next && c->base_position == f.position && c->base_origin == f.origin &&
            is_choice(b, p, f.config))
            return (struct active_config){c->next, (uint8_t)p, c->origin};
    }
    return f;
}

/* Returns the configuration in force at position `p`, by applying the chosen CONFIG entries below
 * it in order. */
static struct active_config config_at(uint64_t p)
{
    struct active_config f = {0, 0, 0};
    for (uint64_t q = 1; q < p && w->configs; q++) f = config_above(q, f);
    return f;
}

/* ---- Effects ---- */

static bool is_chosen_on_disk(const struct paxos_entry *e)
{
    struct active_config f = config_at(e->position);
    for (int b = 0; b < BALLOTS; b++)
        if (is_choice(b, e->position, f.config) && w->value[b][e->position] == entry_identity(e))
            return true;
    return false;
}

static void check_agreement(uint64_t from)
{
    if (bound.impatient) return;
    struct active_config f = config_at(from);
    for (uint64_t p = from; p < POSITIONS && (p == from || w->configs); p++) {
        uint64_t chosen = 0;
        for (int b = 0; b < BALLOTS; b++) {
            if (!is_choice(b, p, f.config)) continue;
            if (chosen && chosen != w->value[b][p])
                violate("agreement: two values were accepted by majorities at one position");
            chosen = w->value[b][p];
        }
        f = config_above(p, f);
    }
}

/* Checks that a replica's configuration matches the CONFIG entries that it has treated as
 * chosen. */
static void check_config(const struct xreplica *r, const struct paxos_effect *fx)
{
    struct active_config before = config_at(fx->position), after = config_at(fx->position + 1);
    if (fx->valid != (before.position != after.position))
        violate("a CONFIG entry's validity does not match the configuration in force");
    if (r->px.opt.config_id.position != after.position)
        violate("a replica's configuration differs from the one in force");
}

static uint64_t local_now(void)
{
    return EPOCH + w->now * UNIT;
}

static void on_append(struct xreplica *r, struct xrecord rec)
{
    if (r->tail_count == TAIL || (!rec.promised && rec.entry.position >= POSITIONS)) {
        out_of_bounds = true;
        return;
    }
    int b = ballot_index(rec.promised ? rec.promised : rec.entry.ballot);
    if (b < 0) {
        out_of_bounds = true;
        return;
    }
    if (!rec.promised) {
        rec.learned = rec.chosen >= rec.entry.position;
        uint64_t *value = &w->value[b][rec.entry.position], identity = entry_identity(&rec.entry);
        if (*value && *value != identity)
            violate("two values were proposed at one ballot and position");
        *value = identity;
        const struct paxos_entry *e = &rec.entry;
        if (r->px.role == PAXOS_LEADER) w->under[b][e->position] = number_of(&r->px.opt.config);
        if (e->kind == PAXOS_CONFIG)
            w->config[b][e->position] =
                (struct xconfig){(uint8_t)(e->hash - CONFIG_VALUE), (uint8_t)e->base.position,
                                 (uint8_t)(ballot_index(e->base.origin) + 1),
                                 (uint8_t)(ballot_index(e->origin) + 1)};
    }
    r->tail[r->tail_count++] = rec;
}

static bool should_send(const struct paxos_message *m)
{
    switch (m->type) {
    /* A FETCH or a gap report starts a catch-up. Once that budget is used up, they are dropped. */
    case PAXOS_FETCH:
        if (w->fetches == bound.fetches) return false;
        w->fetches += 1;
        return true;
    case PAXOS_PREVOTE:
    case PAXOS_PREVOTE_OK: return false;
    case PAXOS_NACK:
        if (m->flags & PAXOS_F_BEHIND) return true;
        if (!(m->flags & PAXOS_F_GAP) || w->fetches == bound.fetches) return false;
        w->fetches += 1;
        return true;
    case PAXOS_RESIGNED: return bound.leases || bound.handovers;
    default: return true;
    }
}

static void describe(const struct xmessage *x)
{
    const struct paxos_message *m = &x->m;
    if (m->type >= X_HEARTBEAT) {
        printf("%s %u->%u sent at %llu", m->type == X_HEARTBEAT ? "heartbeat" : "reply", m->from,
               m->to, (unsigned long long)((m->position - EPOCH) / UNIT));
        return;
    }
    printf("%s %u->%u b=%llu.%u position=%llu chosen=%llu", paxos_message_name(m->type), m->from,
           m->to, (unsigned long long)paxos_ballot_round(m->ballot),
           paxos_ballot_replica(m->ballot), (unsigned long long)m->position,
           (unsigned long long)m->chosen);
    for (uint32_t i = 0; i < m->entry_count; i++)
        printf(" [%llu: %s v=%llu b=%llu.%u origin=%llu.%u base=%llu]",
               (unsigned long long)x->entry[i].position,
               x->entry[i].kind == PAXOS_NOOP   ? "noop"
               : x->entry[i].kind == PAXOS_DATA ? "data"
                                                : "config",
               (unsigned long long)x->entry[i].hash,
               (unsigned long long)paxos_ballot_round(x->entry[i].ballot),
               paxos_ballot_replica(x->entry[i].ballot),
               (unsigned long long)paxos_ballot_round(x->entry[i].origin),
               paxos_ballot_replica(x->entry[i].origin),
               (unsigned long long)x->entry[i].base.position);
}

static void net_put(const struct xmessage *x)
{
    if (w->net_count == NET)
        out_of_bounds = true;
    else
        w->net[w->net_count++] = *x;
}

static void on_send(struct xreplica *r, const struct paxos_effect *fx)
{
    const struct paxos_message *m = fx->message;
    if (!should_send(m)) return;
    if (m->entry_count > ENTRIES) {
        out_of_bounds = true;
        return;
    }
    bool depends =
        m->type == PAXOS_PREPARE || m->type == PAXOS_PROMISE || m->type == PAXOS_ACCEPTED;
    for (const struct xrecord *rec = r->tail; rec < r->tail + r->tail_count; rec++)
        if ((depends || (m->type == PAXOS_CONFIRMED && rec->promised)) && fx->after_lsn < rec->lsn)
            violate("a message is sent before the records that it depends on are on disk");
    struct xmessage x;
    memset(&x, 0, sizeof x);
    x.m = *m;
    x.m.entries = NULL;
    for (uint32_t i = 0; i < m->entry_count; i++) x.entry[i] = m->entries[i];
    if (verbose)
        printf("      sends "), describe(&x), printf("%s\n", fx->after_lsn ? " (after sync)" : "");
    if (r->tail_count == 0 || fx->after_lsn < r->tail[0].lsn) {
        net_put(&x);
    } else if (r->wait_count == WAITS) {
        out_of_bounds = true;
    } else {
        r->wait[r->wait_count].after = fx->after_lsn;
        r->wait[r->wait_count++].x = x;
    }
}

/* A leader that chooses a CONFIG entry has already forgotten the members that it removes. */
static void check_same_history(const struct xreplica *r, uint64_t position)
{
    const struct paxos_config *c = &r->px.opt.config;
    uint8_t same = 0;
    if (r->px.opt.config_id.position == position) return;
    for (int i = 0; i < c->count; i++) {
        const struct xreplica *o = &w->r[c->member[i].replica - 1];
        bool has_other = o->applied >= position && o->fold_at[position] != r->fold;
        if (o == r || (r->px.peer[i].match >= position && !has_other))
            same |= (uint8_t)(1 << (o - w->r));
    }
    if (!majority(same, number_of(c)))
        violate("a replica with another history has confirmed an entry");
}

static void on_chosen(struct xreplica *r, const struct paxos_effect *fx)
{
    const struct paxos_entry *e = fx->entry;
    if (verbose)
        printf("      chosen at %u: %llu v=%llu%s\n", r->px.opt.replica,
               (unsigned long long)e->position, (unsigned long long)e->hash,
               fx->valid ? " valid" : "");
    if (e->position >= POSITIONS) return;
    bool valid = e->kind == PAXOS_DATA && e->base.position == r->last_valid.position &&
                 e->base.origin == r->last_valid.origin;
    if (valid) {
        r->last_valid = (struct paxos_id){e->position, e->origin};
        r->fold = hash_mix(r->fold ^ entry_identity(e));
    }
    if (e->position != r->applied + 1) violate("entries were reported as chosen out of order");
    r->applied = e->position;
    if (e->kind != PAXOS_CONFIG && valid != fx->valid)
        violate("effect chain: an entry was applied to a different state than it was evaluated on");
    r->fold_at[e->position] = r->fold;
    uint64_t *truth = &w->truth[e->position], *fold = &w->fold[e->position];
    if (bound.impatient) {
        w->has_two_histories |= *truth && *truth != entry_identity(e);
        *truth = entry_identity(e);
        if (r->px.role == PAXOS_LEADER) check_same_history(r, e->position);
        return;
    }
    if (!is_chosen_on_disk(e))
        violate("an entry was treated as chosen although no majority has it on disk");
    if (*truth && *truth != entry_identity(e))
        violate("agreement: two replicas treated different values as chosen");
    if (*truth && *fold != r->fold)
        violate("two replicas have different states at the same position");
    *truth = entry_identity(e);
    *fold = r->fold;
    if (e->kind == PAXOS_CONFIG) check_config(r, fx);
    if (r->px.role != PAXOS_LEADER || !r->px.started) return;
    for (int i = 0; i < N; i++) {
        const struct paxos *o = &w->r[i].px;
        if (o != &r->px && o->role == PAXOS_LEADER && o->ballot < r->px.ballot &&
            o->chosen < e->position && paxos_lease_end(o) > local_now())
            violate("lease: an entry was chosen while another leader's lease was valid");
    }
}

/* Serves a fetch of chosen entries from the replica's log, with the newest record of each
 * position. */
static void on_serve_fetch(struct xreplica *r, const struct paxos_effect *fx)
{
    struct xmessage x;
    memset(&x, 0, sizeof x);
    x.m = (struct paxos_message){.type = PAXOS_LEARN,
                                 .from = r->px.opt.replica,
                                 .to = fx->to,
                                 .position = fx->position - 1,
                                 .chosen = fx->chosen};
    for (uint64_t p = fx->position; p <= fx->chosen && x.m.entry_count < ENTRIES; p++) {
        const struct paxos_entry *e = &r->disk_entry[p];
        for (uint32_t i = 0; i < r->tail_count; i++)
            if (!r->tail[i].promised && r->tail[i].entry.position == p) e = &r->tail[i].entry;
        if (e->position != p) violate("a chosen entry is not in the log");
        x.entry[x.m.entry_count++] = *e;
    }
    net_put(&x);
}

/* A leader that starts serving must have every entry that is chosen at a lower ballot. Other
 * replicas may already lead at higher ballots; leases and read confirmations handle that case. */
static void check_complete(const struct xreplica *r)
{
    for (uint64_t p = r->px.chosen + 1; p < POSITIONS && !bound.impatient; p++)
        for (int b = 0; b < ballot_index(r->px.ballot); b++)
            if (is_choice(b, p, config_at(p).config))
                violate("a leader is serving although it lacks an entry chosen at a lower ballot");
}

/* A later leader could adopt such an entry, although this one answers reads without it. */
static void check_no_valid_leftover(const struct xreplica *leader)
{
    struct paxos_id last = leader->px.last_valid;
    for (const struct xreplica *r = w->r; r < w->r + N && !bound.impatient; r++)
        for (uint64_t p = leader->px.chosen + 1; p < POSITIONS; p++) {
            const struct paxos_entry *e = &r->disk_entry[p];
            if (e->position == p && e->kind == PAXOS_DATA && e->origin < leader->px.ballot &&
                e->base.position == last.position && e->base.origin == last.origin)
                violate("a leader is serving although a predecessor's entry can still take effect");
        }
}

/* The read number `w->reads` is answered with the leader's state at `position`. */
static void answer_read(const struct xreplica *r, uint64_t position)
{
    if (verbose) printf("      replica %u answers the read\n", r->px.opt.replica);
    if (position < w->read.floor || r->px.ballot < w->read.served)
        violate("a leader has answered a read that began after its successor had served");
    w->read = (struct xread){0};
}

static bool awaits_confirmation(const struct xreplica *r)
{
    return paxos_serving(&r->px) && r->px.ballot == w->read.ballot;
}

static void on_effect(void *ctx, const struct paxos_effect *fx)
{
    struct xreplica *r = ctx;
    struct xrecord rec;
    memset(&rec, 0, sizeof rec);
    rec.lsn = fx->lsn;
    switch (fx->type) {
    case PAXOS_FX_APPEND_PROMISE:
        rec.promised = fx->promised;
        on_append(r, rec);
        break;
    case PAXOS_FX_APPEND_ENTRY:
        rec.entry = *fx->entry;
        rec.chosen = fx->chosen;
        on_append(r, rec);
        break;
    case PAXOS_FX_SEND: on_send(r, fx); break;
    case PAXOS_FX_CHOSEN: on_chosen(r, fx); break;
    case PAXOS_FX_SERVE_FETCH: on_serve_fetch(r, fx); break;
    case PAXOS_FX_SERVING:
        check_complete(r);
        check_no_valid_leftover(r);
        w->served = u64_max(w->served, r->px.ballot);
        break;
    case PAXOS_FX_READ_READY:
        if (awaits_confirmation(r) && fx->seq >= w->reads) answer_read(r, fx->position);
        break;
    case PAXOS_FX_FORKED:
        if (!w->has_two_histories) violate("a replica has halted, although no entry was lost");
        break;
    default: break;
    }
}

static struct paxos_sink sink_of(struct xreplica *r)
{
    return (struct paxos_sink){on_effect, r};
}

static void step(struct xreplica *r, struct paxos_event ev)
{
    struct paxos_sink sink = sink_of(r);
    ev.now = local_now();
    if (paxos_window_needed(&r->px, &ev) > WINDOW_CELLS) {
        out_of_bounds = true;
        return;
    }
    paxos_step(&r->px, &ev, &sink);
    if (!out_of_bounds) paxos_check(&r->px);
    for (uint16_t id = 1; id <= N && !w->has_two_histories; id++)
        if (paxos_shuns(&r->px, id)) violate("a replica is shunned, although no entry was lost");
}

/* ---- Disk ---- */

static void record_sync(struct xreplica *r, const struct xrecord *rec)
{
    uint64_t b = rec->promised ? rec->promised : rec->entry.ballot;
    if (b > r->disk_promised) r->disk_promised = b;
    if (rec->promised) {
        if (paxos_ballot_replica(b) == r->px.opt.replica && b > r->disk_own) r->disk_own = b;
        return;
    }
    r->disk_entry[rec->entry.position] = rec->entry;
    if (rec->chosen > r->disk_hint) r->disk_hint = rec->chosen;
    if (rec->learned) return; /* A learned entry is known to be chosen, but is not a vote. */
    w->accepted[ballot_index(rec->entry.ballot)][rec->entry.position] |= (uint8_t)(1 << (r - w->r));
    check_agreement(rec->entry.position);
}

static void do_sync(struct xreplica *r)
{
    uint64_t lsn = r->tail_count ? r->tail[r->tail_count - 1].lsn : 0;
    if (!lsn) return;
    for (uint32_t i = 0; i < r->tail_count; i++) record_sync(r, &r->tail[i]);
    r->tail_count = 0;
    for (uint32_t i = 0; i < r->wait_count; i++) net_put(&r->wait[i].x);
    r->wait_count = 0;
    step(r, (struct paxos_event){.type = PAXOS_EV_SYNCED, .lsn = lsn});
}

static void boot(struct xreplica *r, uint16_t id, bool fresh)
{
    struct paxos_options o = {.replica = id,
                              .leases = &table[id - 1],
                              .election_timeout_ns = 1000000 * UNIT,
                              .inflight_entries_max = 3,
                              .inflight_bytes_max = 1 << 24,
                              .retained_bytes_max = 1 << 24,
                              .value_of = value_of,
                              .config = config_of(0)};
    struct paxos_sink sink = sink_of(r);
    r->incarnation += 1;
    lease_init(&table[id - 1], id, r->incarnation, bound.leases ? 2 * UNIT : UNIT, 0, local_now(),
               fresh || !bound.leases);
    paxos_init(&r->px, &o, r->window, WINDOW_CELLS);
    r->applied = r->fold = 0;
    r->last_valid = (struct paxos_id){0, 0};
    if (r->disk_own) paxos_restore_promise(&r->px, r->disk_own);
    if (r->disk_promised) paxos_restore_promise(&r->px, r->disk_promised);
    for (int p = 1; p < POSITIONS; p++)
        if (r->disk_entry[p].position) {
            struct paxos_entry e = r->disk_entry[p];
            paxos_restore_entry(&r->px, &e, &sink);
        }
    paxos_restore_chosen(&r->px, r->disk_hint);
    paxos_start(&r->px, local_now(), 0, 0, &sink);
    r->px.campaign_at = UINT64_MAX;
    if (r->doubts) paxos_doubt_log(&r->px, UINT64_MAX);
    r->px.highest_seen = r->px.promised; /* The model has few rounds, and reuses none. */
    if (r->px.promised < r->disk_promised) violate("a promise was lost in a restart");
}

static void do_crash(struct xreplica *r, uint32_t keep)
{
    for (uint32_t i = 0; i < keep; i++) record_sync(r, &r->tail[i]);
    r->tail_count = r->wait_count = 0;
    boot(r, (uint16_t)(r - w->r + 1), false);
}

/* The disk keeps only the entries up to `last`. A replica that waits also loses its later promises
 * to others. The connections end with the machine. */
static void do_lose(struct xreplica *r, uint64_t last)
{
    uint16_t id = (uint16_t)(r - w->r + 1);
    uint32_t kept = 0;
    for (uint32_t i = 0; i < w->net_count; i++)
        if (w->net[i].m.from != id && w->net[i].m.to != id) w->net[kept++] = w->net[i];
    w->net_count = kept;
    memset(&r->disk_entry[last + 1], 0, (POSITIONS - last - 1) * sizeof *r->disk_entry);
    r->disk_hint = u64_min(r->disk_hint, last);
    r->doubts = !bound.impatient;
    if (r->doubts) r->disk_promised = r->disk_own;
    for (uint64_t p = 1; p <= last; p++)
        r->disk_promised = u64_max(r->disk_promised, r->disk_entry[p].ballot);
    do_crash(r, 0);
}

/* ---- Canonical form ----
 *
 * The put functions write the relevant fields of a state as 64-bit words, and return the end of
 * their output. */

static uint64_t *put_entry(uint64_t *to, const struct paxos_entry *e)
{
    *to++ = e->position;
    if (!e->position) return to;
    *to++ = e->ballot, *to++ = e->origin, *to++ = e->base.position, *to++ = e->base.origin;
    *to++ = e->hash, *to++ = e->kind;
    return to;
}

static struct hash128 hash_of(const uint64_t *from, const uint64_t *end)
{
    XXH128_hash_t h = XXH3_128bits(from, (size_t)(end - from) * sizeof *from);
    return (struct hash128){h.low64, h.high64};
}

/* Adds a message to the hash of a multiset. Hashes are summed because the order of messages does
 * not matter. */
static void add_message(struct hash128 *sum, const struct xmessage *x)
{
    const struct paxos_message *m = &x->m;
    uint64_t word[14 + 7 * ENTRIES], *to = word;
    *to++ = (uint64_t)m->type << 48 | (uint64_t)m->flags << 32 | (uint64_t)m->from << 16 | m->to;
    *to++ = m->ballot, *to++ = m->position, *to++ = m->chosen, *to++ = m->seq;
    if (bound.configs) *to++ = m->config;
    if (bound.losses) *to++ = m->turn.position, *to++ = m->turn.origin;
    if (bound.leases) *to++ = m->released, *to++ = m->mark, *to++ = m->promised;
    for (uint32_t i = 0; i < m->entry_count; i++) to = put_entry(to, &x->entry[i]);
    struct hash128 h = hash_of(word, to);
    sum->a += h.a, sum->b += h.b;
}

static uint64_t *put_machine(uint64_t *to, const struct paxos *px)
{
    const uint64_t field[] = {px->role,
                              px->promised,
                              px->chosen,
                              px->streamed,
                              px->last,
                              px->followed_ballot,
                              px->last_valid.position,
                              px->last_valid.origin,
                              px->lsn - px->synced,
                              px->known_chosen,
                              px->leader_chosen > px->chosen ? px->leader_chosen : 0,
                              px->fetch_at != 0,
                              px->ballot,
                              w->campaigns < bound.ballots || bound.configs ? px->highest_seen : 0,
                              px->role == PAXOS_CANDIDATE && px->promise_lsn > px->synced,
                              px->votes,
                              px->serving,
                              px->serving ? 0 : px->barrier,
                              px->chain.position,
                              px->chain.origin,
                              bound.leases ? px->released : 0,
                              px->transfer.to,
                              px->transfer.lease_released};
    memcpy(to, field, sizeof field);
    to += sizeof field / sizeof *field;
    if (bound.losses) *to++ = px->doubt_until, *to++ = px->votes & px->doubts, *to++ = px->forked;
    if (px->doubt_until) *to++ = u64_max(px->newest_config, px->opt.config_id.position);
    for (int i = 0; px->doubt_until && i < N; i++)
        *to++ = px->report[i].replica ? px->report[i].promised * 2 + px->report[i].doubts + 1 : 0;
    for (int i = 0; bound.impatient && i < N; i++)
        *to++ = px->foreign[i].replica * 2u + px->foreign[i].has_entry;
    if (bound.impatient) *to++ = px->backed_ballot >= px->promised ? px->backed_ballot : 0;
    if (bound.impatient && bound.configs) *to++ = px->led_until;
    if (bound.configs)
        *to++ = px->opt.config_id.position, *to++ = px->opt.config_id.origin, *to++ = px->config_at;
    for (int i = 0; i < px->opt.config.count && px->role >= PAXOS_CANDIDATE; i++) {
        const struct paxos_peer *p = &px->peer[i];
        /* Chosen entries need no more votes. A third vote affects only how far back the log window
         * reaches. */
        *to++ = p->match > px->chosen ? p->match : px->chosen;
        *to++ = p->next > px->chosen ? p->next : px->chosen + 1;
        *to++ = p->paused;
        if (bound.leases) *to++ = p->mark;
    }
    for (uint64_t p = px->chosen + 1; p <= px->chosen + (N == 3 ? 4 : 6); p++) {
        const struct paxos_cell *s = &px->window[p & (px->capacity - 1)];
        to = put_entry(put_entry(to, &s->entry), &s->pending);
        *to++ = s->lsn > px->synced ? s->lsn - px->synced : 0;
        if (bound.reads) *to++ = px->role == PAXOS_LEADER ? s->read_seq : 0;
    }
    if (bound.reads && px->role == PAXOS_LEADER) {
        const struct paxos_read_state *x = &px->read;
        *to++ = x->round, *to++ = x->requested > x->done ? x->requested : 0;
        if (x->round_open) *to++ = x->confirms, *to++ = x->round_seq, *to++ = x->round_position;
    }
    return to;
}

static uint64_t *put_replica(uint64_t *to, const struct xreplica *r)
{
    struct hash128 waits = {0, 0};
    to = put_machine(to, &r->px);
    *to++ = r->disk_promised, *to++ = r->disk_hint << 1 | r->doubts, *to++ = r->fold;
    for (uint64_t p = w->losses < bound.losses ? 1 : r->disk_hint + 1; p < POSITIONS; p++)
        to = put_entry(to, &r->disk_entry[p]);
    for (uint32_t i = 0; i < r->tail_count; i++) {
        *to++ = r->tail[i].promised, *to++ = r->tail[i].chosen;
        to = put_entry(to, &r->tail[i].entry);
    }
    for (uint32_t i = 0; i < r->wait_count; i++) add_message(&waits, &r->wait[i].x);
    *to++ = waits.a, *to++ = waits.b;
    for (int i = 1; i <= N && bound.leases; i++) {
        const struct lease_peer *p = &r->lease[i];
        *to++ = p->granted_until, *to++ = p->groups_taken;
        *to++ = p->supported_until, *to++ = p->supported_mark;
    }
    if (bound.leases) *to++ = r->no_promise_until, *to++ = r->incarnation;
    return to;
}

/* Writes the votes of each ballot and position. Votes for a chosen value are omitted, because they
 * change nothing. */
static uint64_t *put_votes(uint64_t *to)
{
    struct active_config f = {0, 0, 0};
    for (uint64_t p = 1; p < POSITIONS; p++) {
        uint64_t chosen = 0;
        for (int b = 0; b < BALLOTS; b++)
            if (is_choice(b, p, f.config)) chosen = w->value[b][p];
        for (uint64_t b = 0; b < BALLOTS; b++)
            if (w->accepted[b][p] && w->value[b][p] != chosen)
                *to++ = p << 24 | b << 16 | w->accepted[b][p] << 8 | w->under[b][p];
        f = config_above(p, f);
    }
    return to;
}

struct hash128 world_hash(void)
{
    static uint64_t word[sizeof(struct world) / 8];
    uint64_t *to = word;
    struct hash128 net = {0, 0};
    for (int i = 0; i < N; i++) to = put_replica(to, &w->r[i]);
    for (uint32_t i = 0; i < w->net_count; i++) add_message(&net, &w->net[i]);
    *to++ = net.a, *to++ = net.b;
    *to++ = w->now << 32 | w->campaigns << 24 | w->data << 16 | w->crashes << 8 | w->dups;
    *to++ = (uint64_t)w->losses << 32 | w->configs << 24 | w->fetches << 16 | w->beats << 8 |
            w->handovers;
    const struct xread *x = &w->read;
    *to++ = x->floor, *to++ = x->served, *to++ = x->from, *to++ = x->promised, *to++ = x->ballot;
    *to++ = w->reads, *to++ = w->reads < bound.reads ? w->served : 0;
    return hash_of(word, put_votes(to));
}

/* Returns true if the receiver can only ignore this message, both now and after any crash. */
static bool is_ignorable(const struct xmessage *x)
{
    const struct paxos_message *m = &x->m;
    const struct xreplica *r = &w->r[m->to - 1];
    bool may_crash = w->crashes < bound.crashes;
    int i = paxos_member_of(&r->px, m->from);
    if (*mutant_active || (i < 0 && m->type < PAXOS_MESSAGE_TYPES)) return false;
    switch (m->type) {
    case PAXOS_PROMISE: return r->px.role != PAXOS_CANDIDATE || r->px.ballot != m->ballot;
    case PAXOS_ACCEPTED:
        return r->px.role != PAXOS_LEADER || r->px.ballot != m->ballot ||
               (!bound.leases &&
                (r->px.peer[i].match >= m->position || r->px.chosen >= m->position));
    case PAXOS_NACK:
        return r->px.ballot != m->ballot || r->px.role < PAXOS_CANDIDATE ||
               (r->px.role == PAXOS_LEADER && !(m->flags & PAXOS_F_GAP) &&
                m->config <= r->px.opt.config_id.position);
    case PAXOS_PREPARE:
    case PAXOS_ACCEPT: return m->ballot < r->disk_promised;
    case PAXOS_COMMIT:
    case PAXOS_LEARN: return m->chosen <= (may_crash ? r->disk_hint : r->px.chosen);
    case PAXOS_CONFIRM: return m->ballot < r->disk_promised;
    case PAXOS_CONFIRMED: return r->px.role != PAXOS_LEADER || r->px.ballot != m->ballot;
    default: return false;
    }
}

/* Returns true if a newer message makes message `i` redundant. ACCEPTED and COMMIT are cumulative,
 * so the newer of two with the same ballot, sender and receiver implies the older. */
static bool is_superseded(uint32_t i)
{
    const struct paxos_message *m = &w->net[i].m;
    if (m->type != PAXOS_ACCEPTED && m->type != PAXOS_COMMIT) return false;
    for (uint32_t k = i + 1; k < w->net_count; k++) {
        const struct paxos_message *o = &w->net[k].m;
        if (o->type == m->type && o->from == m->from && o->to == m->to && o->ballot == m->ballot &&
            o->position >= m->position && o->chosen >= m->chosen && o->mark == m->mark)
            return true;
    }
    return false;
}

static void reduce_state(void)
{
    /* With no crashes left, the time of a sync is visible only through messages, which can be
     * delayed anyway. */
    if (w->crashes >= bound.crashes)
        for (int i = 0; i < N; i++) do_sync(&w->r[i]);
    uint32_t kept = 0;
    for (uint32_t i = 0; i < w->net_count; i++) {
        if (is_ignorable(&w->net[i]) || is_superseded(i)) continue;
        if (kept < i) w->net[kept] = w->net[i];
        kept++;
    }
    w->net_count = kept;
}

/* ---- Actions ---- */

static void deliver_lease(struct xmessage *x)
{
    struct paxos_message *m = &x->m;
    struct lease_table *t = &table[m->to - 1];
    if (m->type == X_HEARTBEAT) {
        struct lease_heartbeat hb = {
            .incarnation = m->seq >> 32, .seq = m->seq, .t_send = m->position};
        struct lease_reply a = lease_on_heartbeat(t, m->from, &hb, local_now());
        struct xmessage y;
        memset(&y, 0, sizeof y);
        y.m = (struct paxos_message){.type = X_REPLY,
                                     .from = m->to,
                                     .to = m->from,
                                     .position = a.t_send,
                                     .seq = a.seq,
                                     .mark = a.mark};
        if (a.seq) net_put(&y);
    } else {
        struct lease_reply a = {.seq = m->seq, .t_send = m->position, .mark = m->mark};
        lease_on_reply(t, m->from, &a, local_now());
    }
}

static void do_deliver(uint32_t k, bool keep)
{
    struct xmessage x = w->net[k];
    if (!keep) {
        w->net_count -= 1;
        memmove(&w->net[k], &w->net[k + 1], (w->net_count - k) * sizeof w->net[0]);
    }
    if (verbose) printf("  %s ", keep ? "deliver and keep" : "deliver"), describe(&x), printf("\n");
    if (x.m.type >= X_HEARTBEAT) {
        deliver_lease(&x);
        return;
    }
    x.m.entries = x.entry;
    step(&w->r[x.m.to - 1], (struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &x.m});
}

static void do_campaign(struct xreplica *r)
{
    struct paxos_sink sink = sink_of(r);
    struct step_ctx t = {&r->px, &sink, local_now(), 0};
    w->campaigns += 1;
    if (r->px.role != PAXOS_FOLLOWER) election_step_down(&t, false);
    election_prepare(&t);
    paxos_check(&r->px);
}

static void do_beat(struct xreplica *r, uint16_t to)
{
    struct lease_heartbeat hb = lease_send(r->px.opt.leases, to, local_now());
    struct xmessage x;
    memset(&x, 0, sizeof x);
    x.m = (struct paxos_message){.type = X_HEARTBEAT,
                                 .from = r->px.opt.replica,
                                 .to = to,
                                 .seq = hb.seq,
                                 .position = hb.t_send};
    w->beats += 1;
    net_put(&x);
}

static void do_read(const struct xreplica *r)
{
    w->reads += 1;
    w->read = (struct xread){.served = w->served,
                             .from = r->px.opt.replica,
                             .promised = paxos_confirms(&r->px, local_now())};
    for (uint64_t p = 1; p < POSITIONS; p++)
        if (w->truth[p]) w->read.floor = p;
}

/* The round's messages may be lost, which leaves the confirmation to a later entry. */
static void do_evaluate(struct xreplica *r)
{
    if (paxos_is_confirmed_by(&r->px, (uint16_t)w->read.from, w->read.promised))
        return answer_read(r, r->px.chosen);
    w->read = (struct xread){w->read.floor, w->read.served, .ballot = r->px.ballot};
    step(r, (struct paxos_event){.type = PAXOS_EV_READ, .seq = w->reads});
}

static void leases_load(void)
{
    for (int i = 0; i < N; i++) {
        struct xreplica *r = &w->r[i];
        r->px.window = r->window;
        memcpy(table[i].peer, r->lease, sizeof r->lease);
        table[i].no_promise_until = r->no_promise_until;
        table[i].incarnation = r->incarnation;
    }
}

static void leases_store(void)
{
    for (int i = 0; i < N; i++) {
        memcpy(w->r[i].lease, table[i].peer, sizeof w->r[i].lease);
        w->r[i].no_promise_until = table[i].no_promise_until;
    }
}

/* With two histories, there is no single configuration in force. */
static uint32_t next_config(const struct xreplica *r)
{
    return 1 + (bound.impatient ? number_of(&r->px.opt.config) : config_at(POSITIONS).config);
}

void act(struct action a)
{
    struct xreplica *r = &w->r[a.replica];
    static const char *const name[] = {"",
                                       "",
                                       "sync",
                                       "crash",
                                       "campaign",
                                       "propose",
                                       "time passes",
                                       "heartbeat",
                                       "transfer",
                                       "resign",
                                       "reconfigure",
                                       "power cut",
                                       "read begins at",
                                       "read reaches"};
    if (verbose && a.type >= A_SYNC)
        printf("  %s replica %u (%u)\n", name[a.type], a.replica + 1, a.arg);
    leases_load();
    switch (a.type) {
    case A_DELIVER: do_deliver(a.arg, false); break;
    case A_DUPLICATE: w->dups += 1, do_deliver(a.arg, true); break;
    case A_SYNC: do_sync(r); break;
    case A_CRASH: w->crashes += 1, do_crash(r, a.arg); break;
    case A_LOSE: w->losses += 1, do_lose(r, a.arg); break;
    case A_CAMPAIGN: do_campaign(r); break;
    case A_READ: do_read(r); break;
    case A_EVALUATE: do_evaluate(r); break;
    case A_PROPOSE:
        w->data += 1;
        /* The declared size is so large that a message carries only one entry. Adopted entries are
         * therefore proposed again one at a time. */
        step(r, (struct paxos_event){.type = PAXOS_EV_PROPOSE,
                                     .value = (void *)(uintptr_t)w->data,
                                     .size = 1 << 20,
                                     .hash = w->data,
                                     .seq = awaits_confirmation(r) ? w->reads : 0});
        break;
    case A_RECONFIGURE: {
        uint64_t value = CONFIG_VALUE + next_config(r);
        w->configs += 1;
        step(r, (struct paxos_event){.type = PAXOS_EV_RECONFIGURE,
                                     .value = (void *)(uintptr_t)value,
                                     .size = 1 << 20,
                                     .hash = value});
        break;
    }
    case A_TIME: w->now += 1; break;
    case A_BEAT: do_beat(r, a.arg); break;
    case A_TRANSFER:
        w->handovers += 1, step(r, (struct paxos_event){.type = PAXOS_EV_TRANSFER, .to = a.arg});
        break;
    case A_RESIGN: w->handovers += 1, step(r, (struct paxos_event){.type = PAXOS_EV_RESIGN}); break;
    default: abort();
    }
    reduce_state();
    leases_store();
}

static bool may_campaign(const struct xreplica *r)
{
    if (w->campaigns >= bound.ballots || r->px.role == PAXOS_CANDIDATE) return false;
    if (w->campaigns == 0 && r != &w->r[1]) return false;
    if (!paxos_may_lead(&r->px) || r->px.forked) return false;
    return !bound.leases || election_permits(&r->px, r->px.opt.replica, 0, local_now());
}

uint32_t actions(struct action *out)
{
    uint32_t n = 0;
    leases_load();
    /* No other replica can observe the unsynced records of a non-leader, so they are synced or lost
     * immediately. */
    for (uint8_t i = 0; i < N; i++) {
        const struct xreplica *r = &w->r[i];
        if (!r->tail_count || r->px.role == PAXOS_LEADER) continue;
        out[n++] = (struct action){A_SYNC, i, 0};
        for (uint8_t keep = 0; keep < r->tail_count && w->crashes < bound.crashes; keep++)
            out[n++] = (struct action){A_CRASH, i, keep};
        return n;
    }
    for (uint32_t k = 0; k < w->net_count; k++) {
        out[n++] = (struct action){A_DELIVER, 0, (uint8_t)k};
        if (w->dups < bound.dups && w->net[k].m.type < X_HEARTBEAT)
            out[n++] = (struct action){A_DUPLICATE, 0, (uint8_t)k};
    }
    for (uint8_t i = 0; i < N; i++) {
        const struct xreplica *r = &w->r[i];
        if (r->tail_count) out[n++] = (struct action){A_SYNC, i, 0};
        if (w->crashes < bound.crashes && w->campaigns)
            for (uint8_t keep = 0; keep <= r->tail_count; keep++)
                if (keep < r->tail_count || keep == 0) out[n++] = (struct action){A_CRASH, i, keep};
        for (uint8_t last = 0; w->losses < bound.losses && last < r->px.last; last++)
            out[n++] = (struct action){A_LOSE, i, last};
        if (w->reads < bound.reads && w->served && !w->read.served)
            out[n++] = (struct action){A_READ, i, 0};
        if (w->read.from && paxos_serving(&r->px)) out[n++] = (struct action){A_EVALUATE, i, 0};
        if (may_campaign(r)) out[n++] = (struct action){A_CAMPAIGN, i, 0};
        if (w->data < bound.data && paxos_can_propose(&r->px, 1))
            out[n++] = (struct action){A_PROPOSE, i, 0};
        if (w->configs < bound.configs && paxos_can_reconfigure(&r->px) && next_config(r) < CONFIGS)
            out[n++] = (struct action){A_RECONFIGURE, i, 0};
        if (w->handovers < bound.handovers && r->px.role == PAXOS_FOLLOWER && r->px.ballot)
            out[n++] = (struct action){A_RESIGN, i, 0};
        if (!bound.leases) continue;
        bool leads = r->px.role == PAXOS_LEADER;
        for (uint8_t to = 1; to <= N && w->beats < bound.beats && leads; to++)
            if (to != i + 1) out[n++] = (struct action){A_BEAT, i, to};
        if (w->handovers < bound.handovers && paxos_serving(&r->px)) {
            out[n++] = (struct action){A_RESIGN, i, 0};
            out[n++] = (struct action){A_TRANSFER, i, (uint8_t)((i + 1) % N + 1)};
        }
    }
    if (w->now < bound.times) out[n++] = (struct action){A_TIME, 0, 0};
    return n;
}

void world_init(void)
{
    memset(w, 0, sizeof *w);
    memset(table, 0, sizeof table);
    for (uint16_t i = 0; i < N; i++) boot(&w->r[i], (uint16_t)(i + 1), true);
    leases_store();
}
