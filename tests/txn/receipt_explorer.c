/* Checks the rules of txn/receipt.h in every order of events, for one forwarded write.
 *
 * The log is abstract: a new leader keeps a prefix of the open proposals and adds its barrier. Any
 * leader may receive any attempt, because a node can be elected again. Two replicas apply the log
 * at their own pace, skip entries as a snapshot does, and drop receipts. The origin may lose any
 * reply. The write must be logged at most once, and a replica that has missed nothing must resolve
 * it after an election. A replica may also apply an entry without its attachment.
 *
 * A second model checks that one faulty node cannot destroy an attachment. */
#include "explore.h"

#include "base/hash.h"
#include "txn/receipt.h"

enum { LOG_MAX = 4, ATTEMPTS_MAX = 2, BALLOTS_MAX = 3, REPLICAS = 2, FAULTS_MAX = 2 };
enum place { NOWHERE, IN_TRANSIT, AT_LEADER };
enum phase { TO_SEND, SENT, IN_DOUBT, REPLIED };

struct state {
    struct replica {
        struct receipt_range range;
        uint64_t dropped;
        uint32_t kept;    /* a bit set of attempts */
        uint32_t lacking; /* a bit set of the positions whose attachments it has missed */
    } replica[REPLICAS];
    uint64_t floor, end;
    struct {
        uint8_t origin, receipt;
    } log[LOG_MAX + 1];
    uint8_t ballot, chosen, proposed, faults;
    uint8_t place[ATTEMPTS_MAX + 1], named[ATTEMPTS_MAX + 1];
    uint8_t phase, attempt, found;
    uint8_t padding[7];
};

static struct seen seen;
static uint64_t recovered, resent;

static void require(bool holds, const char *what)
{
    if (holds) return;
    printf("not ok receipt explorer: violation: %s\n", what);
    exit(1);
}

static bool send(struct state *s, int ballot)
{
    if (s->phase != TO_SEND || s->attempt == ATTEMPTS_MAX || ballot >= s->ballot) return false;
    s->place[++s->attempt] = IN_TRANSIT;
    s->named[s->attempt] = (uint8_t)(ballot + 1);
    s->floor = s->chosen;
    s->end = RECEIPT_NO_END;
    s->phase = SENT;
    return true;
}

static bool propose(struct state *s, int receipt)
{
    if (s->proposed == LOG_MAX) return false;
    s->log[++s->proposed].origin = s->ballot;
    s->log[s->proposed].receipt = (uint8_t)receipt;
    return true;
}

static bool deliver_or_run(struct state *s, int index)
{
    int attempt = index + 1;
    if (s->place[attempt] == NOWHERE) return false;
    s->place[attempt] = s->place[attempt] == IN_TRANSIT ? AT_LEADER : NOWHERE;
    bool may_run = s->named[attempt] == s->ballot || MUTANT(write_runs_under_any_ballot);
    return s->place[attempt] == AT_LEADER || !may_run || propose(s, attempt);
}

static bool choose_or_elect(struct state *s, int elects)
{
    if (!elects) return s->chosen++ < s->proposed;
    while (s->proposed > s->chosen) memset(&s->log[s->proposed--], 0, sizeof s->log[0]);
    s->chosen++;
    return s->ballot++ < BALLOTS_MAX && propose(s, 0);
}

static bool apply(struct state *s, int choice)
{
    struct replica *r = &s->replica[choice % REPLICAS];
    int skipped = choice / REPLICAS;
    uint64_t position = r->range.through + 1 + (uint64_t)skipped;
    if (position > s->chosen || (skipped && s->faults++ == FAULTS_MAX)) return false;
    receipt_range_add(&r->range, position, s->log[position].origin);
    if (s->log[position].receipt) r->kept |= 1u << s->log[position].receipt;
    return true;
}

static bool apply_without_attachment(struct state *s, int replica)
{
    struct replica *r = &s->replica[replica];
    uint32_t kept = r->kept;
    if (!apply(s, replica) || r->kept == kept) return false;
    r->kept = kept;
    r->lacking |= 1u << r->range.through;
    return s->faults++ < FAULTS_MAX;
}

static bool drop(struct state *s, int replica)
{
    struct replica *r = &s->replica[replica];
    if (!r->kept) return false;
    r->dropped = 63 - (uint64_t)__builtin_clzll(r->kept);
    r->kept = 0;
    return s->faults++ < FAULTS_MAX;
}

/* A replica acts on any list of open attempts that the origin could have sent so far. */
static bool release(struct state *s, int choice)
{
    uint64_t last = (uint64_t)choice / REPLICAS / 2;
    struct open_attempts open = {last, &last, choice / REPLICAS % 2};
    bool is_awaited = last == s->attempt && (s->phase == SENT || s->phase == IN_DOUBT);
    if (last > s->attempt || (is_awaited && !open.count)) return false;
    for (uint32_t attempt = 1; attempt <= ATTEMPTS_MAX; attempt++)
        if (!receipt_is_needed(&open, attempt))
            s->replica[choice % REPLICAS].kept &= ~(1u << attempt);
    return true;
}

/* The last choice is a query to the leader, which ends the old connection. */
static bool query(struct state *s, int choice)
{
    if (s->phase != SENT && s->phase != IN_DOUBT) return false;
    const struct replica *r = &s->replica[choice % REPLICAS];
    uint8_t named = s->named[s->attempt], *place = &s->place[s->attempt];
    struct receipt_answer a = {r->range.from, r->range.through, r->dropped,
                               receipt_range_end(&r->range, named)};
    if (a.from < s->floor) a.from = s->floor;
    for (uint64_t position = 1; position <= LOG_MAX; position++)
        if (r->lacking >> position & 1) receipt_answer_exclude(&a, position);
    if (choice == REPLICAS && named == s->ballot) {
        if (*place == IN_TRANSIT) *place = NOWHERE;
        if (*place == NOWHERE || MUTANT(end_ignores_old_commands)) a.end = s->proposed;
    }
    s->found |= r->kept >> s->attempt & 1;
    s->floor = receipt_raise_floor(&a, s->attempt, s->floor);
    if (a.end < s->end) s->end = a.end;
    bool is_resolved = s->end != RECEIPT_NO_END && (s->found || s->floor >= s->end);
    require(is_resolved || s->faults || named == s->ballot || r->range.through < s->chosen,
            "a complete replica leaves the write in doubt");
    s->phase = !is_resolved ? IN_DOUBT : s->found ? REPLIED : TO_SEND;
    recovered += s->phase == REPLIED;
    resent += s->phase == TO_SEND;
    return true;
}

static void explore(const struct state *s)
{
    static const struct {
        bool (*step)(struct state *s, int choice);
        int choices;
    } events[] = {{send, BALLOTS_MAX},
                  {deliver_or_run, ATTEMPTS_MAX},
                  {propose, 1},
                  {choose_or_elect, 2},
                  {apply, 3 * REPLICAS},
                  {drop, REPLICAS},
                  {query, REPLICAS + 1},
                  {apply_without_attachment, REPLICAS},
                  {release, 2 * REPLICAS * (ATTEMPTS_MAX + 1)}};
    struct bytes all = bytes_of(s, sizeof *s);
    int applied = 0;
    if (!seen_add(&seen, (struct hash128){hash64(all, 1), hash64(all, 2)})) return;
    for (int i = 1; i <= s->chosen; i++) applied += s->log[i].receipt != 0;
    require(applied <= 1, "the write is applied twice");
    require(applied || s->phase != REPLIED, "the client has a reply for a lost write");
    for (size_t i = 0; i < sizeof events / sizeof *events; i++)
        for (int choice = 0; choice < events[i].choices; choice++) {
            struct state next = *s;
            if (events[i].step(&next, choice)) explore(&next);
        }
}

/* ---- the survival of an attachment ----
 *
 * This is Paxos for one position, at which node 0 has proposed an entry with an attachment. Any
 * node may campaign at any time. The faulty node may restart at any time, and keeps only its disk.
 * The model has no clock, so it assumes that the others decide before an abstention times out. */

enum { NODES = 3, ELECTIONS_MAX = 4 };
enum value { NO_VALUE, ENTRY, BARRIER };

struct quorum {
    struct acceptor {
        uint8_t promised, accepted_at, accepted; /* on its disk */
        uint8_t leads_at, proposal, has_attachment, abstains;
    } node[NODES];
    uint8_t votes[ELECTIONS_MAX + 1]; /* by ballot: a bit set of nodes */
    uint8_t ballot, chosen, faulty;
};

static uint64_t adopted;

static bool accept_proposal(struct quorum *q, int choice)
{
    struct acceptor *leader = &q->node[choice / NODES], *to = &q->node[choice % NODES];
    if (!leader->leads_at || leader->leads_at < to->promised) return false;
    to->promised = to->accepted_at = leader->leads_at;
    to->accepted = leader->proposal;
    if (to->accepted == ENTRY && !MUTANT(accept_lacks_attachment))
        to->has_attachment |= leader->has_attachment;
    q->votes[leader->leads_at] |= (uint8_t)(1u << choice % NODES);
    if (__builtin_popcount(q->votes[leader->leads_at]) > NODES / 2) q->chosen = to->accepted;
    return true;
}

static bool elect(struct quorum *q, int choice)
{
    struct acceptor *leader = &q->node[choice / NODES], *voter = &q->node[choice % NODES];
    if (leader == voter || q->ballot == ELECTIONS_MAX) return false;
    if ((leader->abstains || voter->abstains) && !q->chosen) return false;
    leader->leads_at = leader->promised = voter->promised = ++q->ballot;
    voter->leads_at = 0;
    if (voter->accepted == ENTRY && !MUTANT(promise_lacks_attachment))
        leader->has_attachment |= voter->has_attachment;
    uint8_t newest = (voter->accepted_at > leader->accepted_at ? voter : leader)->accepted;
    leader->proposal = newest ? newest : BARRIER;
    adopted += newest == ENTRY;
    return true;
}

static bool restart(struct quorum *q, int node)
{
    if (node != q->faulty) return false;
    struct acceptor *a = &q->node[node];
    a->leads_at = a->proposal = a->has_attachment = 0;
    a->abstains = node == 0 && a->accepted == ENTRY && !MUTANT(restarted_leader_votes);
    return true;
}

static void explore_quorum(const struct quorum *q)
{
    static bool (*const steps[])(struct quorum *, int) = {accept_proposal, elect, restart};
    struct bytes all = bytes_of(q, sizeof *q);
    bool survives = false;
    if (!seen_add(&seen, (struct hash128){hash64(all, 3), hash64(all, 4)})) return;
    for (int i = 0; i < NODES; i++) survives |= i != q->faulty && q->node[i].has_attachment;
    require(survives || q->chosen != ENTRY, "no healthy node has a chosen entry's attachment");
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++)
        for (int choice = 0; choice < NODES * NODES; choice++) {
            struct quorum next = *q;
            if (steps[i](&next, choice)) explore_quorum(&next);
        }
}

int main(void)
{
    struct acceptor first = {.promised = 1, .leads_at = 1, .proposal = ENTRY, .has_attachment = 1};
    for (uint8_t faulty = 0; faulty < NODES; faulty++)
        explore_quorum(&(struct quorum){.node = {first}, .ballot = 1, .faulty = faulty});
    require(adopted, "no later leader has adopted the entry");
    explore(&(struct state){.ballot = 1});
    require(recovered && resent, "the search has missed one of the two results");
    printf("ok receipt explorer: %llu states\n", (unsigned long long)seen.count);
    return 0;
}
