#include "node/cluster/sickness.h"
#include "base/array.h"
#include "node/cluster/cluster.h"
#include "node/cluster/zones.h"
#include "node/core/event_log.h"
#include "node/core/hosts.h"

#define SECOND       (1000 * MS)
#define FLOOR_PERIOD (60 * SECOND) /* the lowest RTT is remembered for one to two of these */
#define LAG_MIN      (2 * MS)
#define LAG_SEVERE   (50 * MS)
#define LAG_FACTOR   4 /* a lagging peer has this many times the lag of the others */
/* Packet loss delays only some replies, so a lagging period outweighs several good ones, which
 * subtract 1 each. A peer is sick from SCORE_SICK until its score has halved. */
#define SCORE_LAGGING  4
#define SCORE_SEVERE   6
#define SCORE_SICK     24
#define STARVED_US_MIN 50000
#define STRIKES_FIRST  2 /* one failure can happen to any node, and starts no probation */
#define STRIKES_MAX    7 /* 32 times the first probation */
#define DECAY_FACTOR   6 /* a strike is dropped after this many first probations without symptoms */
#define SAME_FAILURE   (2 * SECOND) /* connections may break again while they recover */
#define VERDICT_LASTS  (10 * SECOND)
#define INHERIT_WITHIN (3 * SECOND) /* for a new process to receive a report and send its own */

static const struct {
    const char *name, *event, *text;
} causes[SICKNESSES] = {
    [SICKNESS_DISK] = {"slow", "disk", "its disk is slow"},
    [SICKNESS_NETWORK] = {"lagging", "network", "its network loses or delays packets"},
    [SICKNESS_CPU] = {"starved", "node", "it lacks CPU time or is being paused"},
    [SICKNESS_FLAPPING] = {"flapping", "node", "it keeps crashing or losing its network"},
};

const char *sickness_name(uint8_t cause)
{
    return causes[cause].name;
}

/* ---- the record of a peer ---- */

static uint64_t first_probation_ns(const struct node *n)
{
    return n->config.timing.probation_ms * MS;
}

static void add_strike(struct peer *p)
{
    struct peer_record *r = &p->health.record;
    if (r->strikes && p->node->now < r->struck_at + SAME_FAILURE) return;
    r->struck_at = p->node->now;
    if (r->strikes < STRIKES_MAX) r->strikes++;
    node_send_state_now(p->node);
}

/* The probation counts from the last symptom, and the decay from the end of the probation. */
static void restart_probation(struct peer *p)
{
    struct peer_record *r = &p->health.record;
    uint64_t first_ns = first_probation_ns(p->node);
    r->probation_until = p->node->now;
    if (r->strikes >= STRIKES_FIRST) r->probation_until += first_ns << (r->strikes - STRIKES_FIRST);
    r->decay_at = r->probation_until + DECAY_FACTOR * first_ns;
}

/* A node that has just started has no evidence of its own. It continues the probation that the peer
 * reports, because its acquittal could end the majority for that probation. */
static void inherit_record(struct peer *p)
{
    const struct probation *from = &p->report.probation;
    struct peer_record *r = &p->health.record;
    uint64_t first_ns = first_probation_ns(p->node), left_ns = from->left_s * SECOND;
    p->health.is_known = true;
    if (!from->cause) return;
    r->cause = r->lag_cause = from->cause;
    r->sick = from->sick;
    if (from->sick && from->cause != SICKNESS_DISK) r->score = SCORE_SICK;
    r->strikes = STRIKES_FIRST;
    while (r->strikes < STRIKES_MAX && first_ns << (r->strikes - STRIKES_FIRST) < left_ns)
        r->strikes++;
    restart_probation(p);
    if (p->node->now + left_ns < r->probation_until) r->probation_until = p->node->now + left_ns;
}

static void update_record(struct peer *p)
{
    struct node *n = p->node;
    struct peer_record *r = &p->health.record;
    bool was_sick = r->sick, slow_wal = p->report.slow_wal && p->out_ready;
    r->sick = slow_wal || r->score >= (was_sick ? SCORE_SICK / 2 : SCORE_SICK);
    if (r->sick) {
        if (!was_sick) add_strike(p);
        if (r->strikes < STRIKES_FIRST) r->strikes = STRIKES_FIRST;
        r->cause = slow_wal ? SICKNESS_DISK : r->lag_cause;
        restart_probation(p);
    } else if (r->strikes && n->now >= r->decay_at) {
        r->strikes--;
        r->decay_at += DECAY_FACTOR * first_probation_ns(n);
    }
    bool all_are_starved = r->cause == SICKNESS_CPU && n->cluster.health.pauses.patience_ms;
    if (all_are_starved || n->now < p->health.pardoned_until) *r = (struct peer_record){0};
}

struct probation sickness_verdict(const struct peer *p)
{
    const struct peer_record *r = &p->health.record;
    if (p->node->now >= r->probation_until) return (struct probation){0};
    uint64_t left_s = (r->probation_until - p->node->now + SECOND - 1) / SECOND;
    return (struct probation){.cause = r->cause, .sick = r->sick, .left_s = (uint32_t)left_s};
}

bool sickness_verdict_is_pending(const struct peer *p)
{
    const struct peer_record *r = &p->health.record;
    return (p->health.absent_at && r->strikes) ||
           (sickness_verdict(p).cause && p->node->now < r->struck_at + SAME_FAILURE);
}

void sickness_pardon(struct peer *p)
{
    if (!sickness_verdict(p).cause) return;
    p->health.pardoned_until = p->node->now + first_probation_ns(p->node);
    p->health.record = (struct peer_record){0};
    p->health.excused = true;
}

/* Peers see the same symptoms for a lack of CPU time as for a bad network. */
static uint8_t cpu_or(const struct peer *p, enum sickness other)
{
    return p->report.starved_us >= STARVED_US_MIN ? SICKNESS_CPU : (uint8_t)other;
}

/* ---- failures ---- */

/* Returns true if this node may be the reason why its peers seem to fail. */
static bool doubts_itself(const struct node *n)
{
    uint64_t all = hosts_weight(n, n->identity.node), paused_at = n->cluster.health.pauses.last_at;
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && node_row(n, i)->state != RING_NODE_DEAD) all += hosts_weight(n, i);
    return 2 * n->cluster.health.reach <= all || (paused_at && n->now < paused_at + STATE_INTERVAL);
}

/* A failure counts when it has ended, because the peer's next report shows the cause. */
static void watch_failures(struct peer *p, bool doubts)
{
    struct node *n = p->node;
    struct peer_health *h = &p->health;
    if (node_is_silent(n, p->id) || h->incarnation != p->incarnation) {
        if (!h->absent_at) h->excused = !h->incarnation;
        h->excused |= doubts;
        if (h->incarnation != p->incarnation) h->started_at = n->now;
        h->incarnation = p->incarnation;
        h->absent_at = n->now;
    } else if (h->absent_at && p->report_at > h->absent_at) {
        bool stopped = h->stopped;
        h->absent_at = 0;
        h->stopped = false;
        if (h->excused || stopped) return;
        h->record.cause = cpu_or(p, SICKNESS_FLAPPING);
        add_strike(p);
        restart_probation(p);
    }
}

/* ---- lag ---- */

void sickness_on_echo(struct peer *p, uint64_t sent_at)
{
    struct peer_lag *l = &p->health.lag;
    if (sent_at < p->up_since || sent_at > p->node->now) return;
    uint64_t rtt = p->node->now - sent_at;
    if (!l->replies++ || rtt < l->rtt_min) l->rtt_min = rtt;
    l->rtt_sum += rtt;
}

static uint64_t rtt_floor(const struct peer_lag *l)
{
    return l->floor[0] < l->floor[1] ? l->floor[0] : l->floor[1];
}

/* Ends a period, and returns the mean time that the peer's replies took beyond its distance. A
 * route between zones may become longer at any time. Within a data centre, a round trip that stays
 * long is a standing queue. */
static uint64_t take_lag(struct peer *p)
{
    const struct node *n = p->node;
    struct peer_lag *l = &p->health.lag;
    if (n->now >= l->floor_until) {
        l->floor[1] = l->floor_until ? l->floor[0] : l->rtt_min;
        l->floor[0] = l->rtt_min;
        l->floor_until = n->now + FLOOR_PERIOD;
    }
    if (l->rtt_min < l->floor[0]) l->floor[0] = l->rtt_min;
    bool is_near = rtt_floor(l) < LEASE_DISTANT_NS &&
                   !strcmp(node_zone(n, p->id), node_zone(n, n->identity.node));
    uint64_t mean = l->rtt_sum / l->replies;
    l->rtt_sum = l->replies = 0;
    return mean - (is_near ? rtt_floor(l) : l->rtt_min);
}

/* Only neighbours exchange enough heartbeats, and the lanes of a host share its faults. */
static struct peer *neighbour(const struct node *n, uint16_t id)
{
    struct peer *p = node_peer(n, id);
    return p && !p->heartbeats.distant && !hosts_is_own(n, id) ? p : NULL;
}

/* The mean counts too, because a network that is bad for all nodes also has good periods. */
static bool lags_less(const struct peer_lag *l, uint64_t limit_ns)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < COUNT_OF(l->recent); i++) sum += l->recent[i];
    return l->recent[0] < limit_ns && sum / COUNT_OF(l->recent) < limit_ns;
}

/* Returns true if at least half of the third hosts have a lag below `limit_ns`. */
static bool others_lag_less(const struct peer *p, uint64_t limit_ns)
{
    const struct node *n = p->node;
    uint64_t all = 0, less = 0;
    NODE_FOR_EACH (n, i) {
        const struct peer *other = neighbour(n, i);
        if (!other || hosts_are_same(n, i, p->id) || !other->health.lag.known) continue;
        all += hosts_weight(n, i);
        if (lags_less(&other->health.lag, limit_ns)) less += hosts_weight(n, i);
    }
    return less && 2 * less >= all;
}

/* Slower timers are meant for slower machines. */
static uint64_t lag_min(const struct node *n)
{
    uint64_t scale = n->config.timing.heartbeat_ms / NODE_HEARTBEAT_MS;
    return LAG_MIN * (scale ? scale : 1);
}

/* Lag from load is excused, because the load would follow the leaderships. */
static void score_lag(struct peer *p)
{
    const struct pauses *own = &p->node->cluster.health.pauses;
    struct peer_record *r = &p->health.record;
    uint64_t lag = p->health.lag.known ? p->health.lag.recent[0] : 0;
    uint64_t excused = lag_min(p->node) + rtt_floor(&p->health.lag) / 4 +
                       (own->load_lag_us + p->report.load_lag_us) * 1000;
    if (!p->health.lag.known && p->out_ready) return; /* the replies may still arrive */
    if (lag > excused && others_lag_less(p, lag / LAG_FACTOR)) {
        int score = r->score + (lag - excused > LAG_SEVERE ? SCORE_SEVERE : SCORE_LAGGING);
        r->score = (uint8_t)(score < SCORE_SICK ? score : SCORE_SICK);
        r->lag_cause = cpu_or(p, SICKNESS_NETWORK);
    } else if (r->score) {
        r->score--;
    }
}

static void compare_lags(struct node *n)
{
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p) continue;
        struct peer_lag *l = &p->health.lag;
        l->known = l->replies > 0;
        if (!l->known) continue;
        memmove(l->recent + 1, l->recent, sizeof l->recent - sizeof *l->recent);
        l->recent[0] = take_lag(p);
    }
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i)) score_lag(node_peer(n, i));
}

/* ---- this node's own probation ---- */

/* Returns the shortest of the neighbours' verdicts if most of their hosts have one. */
static struct probation agreed_verdict(const struct node *n)
{
    struct probation agreed = {0};
    uint64_t all = 0, against = 0, sick = 0;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = neighbour(n, i);
        if (!p || !p->report_at || n->now > p->report_at + VERDICT_LASTS) continue;
        const struct probation *v = &p->report.verdict;
        /* Its first reports may precede inherit_record. */
        if (!v->cause && n->now < p->health.started_at + INHERIT_WITHIN)
            v = &n->cluster.health.probation;
        all += hosts_weight(n, i);
        if (!v->cause) continue;
        against += hosts_weight(n, i);
        if (v->sick) sick += hosts_weight(n, i);
        if (!agreed.cause || v->left_s < agreed.left_s) agreed = *v;
    }
    agreed.sick = 2 * sick > all;
    return 2 * against > all ? agreed : (struct probation){0};
}

static void adopt_verdict(struct node *n)
{
    struct probation before = n->cluster.health.probation, now = agreed_verdict(n);
    n->cluster.health.probation = now;
    if (!before.cause == !now.cause) return;
    node_send_state_now(n);
    if (now.cause)
        node_log_event(n, LOG_LEVEL_WARN, causes[now.cause].event,
                       "this node is on probation for at least %u s, because %s; transferring "
                       "leaderships away; run `synod doctor`",
                       now.left_s, causes[now.cause].text);
    else
        node_log_event(n, LOG_LEVEL_INFO, causes[before.cause].event,
                       "this node's probation has ended; it accepts leaderships again");
}

void sickness_check(struct node *n)
{
    bool doubts = doubts_itself(n);
    if (node_every(n, &n->cluster.health.compare_at, STATE_INTERVAL)) compare_lags(n);
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p) continue;
        if (p->report_at && !p->health.is_known) inherit_record(p);
        watch_failures(p, doubts);
        update_record(p);
    }
    adopt_verdict(n);
}
