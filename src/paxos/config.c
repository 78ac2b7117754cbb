/* Group membership: quorums, and the switch from one configuration to the next.
 *
 * A CONFIG entry at position i is chosen by the previous members. The configuration in it takes
 * effect for all positions above i, in a single step (docs/internals/paxos.md, P13 to P19). This
 * follows Lamport, Malkhi and Zhou, "Reconfiguring a State Machine", 2010, with alpha = 1: nothing
 * is proposed after an unchosen CONFIG entry. A replica's current configuration is the one in force
 * above its chosen position, or a newer one with which the replica was created.
 *
 * The value of a CONFIG entry, with little-endian integers:
 *
 *   u8 version (1) | u8 count | u16 next_replica | count times: u16 replica | u16 node | u8 role
 *
 * A valid value has 1 to PAXOS_MEMBERS_MAX members, distinct nonzero replica ids and node ids,
 * replica ids below next_replica, known roles, at least one voter, and no trailing bytes. */
#include "paxos/internal.h"

#include <string.h>

enum { CONFIG_HEAD = 4, CONFIG_MEMBER = 5 };

static uint16_t get_u16(const uint8_t *p)
{
    return (uint16_t)(p[0] | (unsigned)p[1] << 8);
}

static bool config_valid(const struct paxos_config *c)
{
    bool voter = false;
    for (int i = 0; i < c->count; i++) {
        const struct paxos_member *m = &c->member[i];
        if (m->replica == 0 || m->replica >= c->next_replica || m->node == 0) return false;
        if (m->role > PAXOS_WITNESS) return false;
        voter |= m->role == PAXOS_VOTER;
        for (int k = 0; k < i; k++)
            if (c->member[k].replica == m->replica || c->member[k].node == m->node) return false;
    }
    return voter;
}

bool paxos_config_decode(struct bytes in, struct paxos_config *out)
{
    if (in.size < CONFIG_HEAD || in.data[0] != PAXOS_CONFIG_VERSION) return false;
    struct paxos_config c = {.count = in.data[1], .next_replica = get_u16(in.data + 2)};
    if (c.count > PAXOS_MEMBERS_MAX) return false;
    if (in.size != CONFIG_HEAD + (size_t)CONFIG_MEMBER * c.count) return false;
    for (int i = 0; i < c.count; i++) {
        const uint8_t *p = in.data + CONFIG_HEAD + CONFIG_MEMBER * i;
        c.member[i] = (struct paxos_member){get_u16(p), get_u16(p + 2), p[4]};
    }
    if (!config_valid(&c)) return false;
    *out = c;
    return true;
}

/* Decodes the configuration in a CONFIG entry. Returns false if it is invalid. */
bool config_read(const struct paxos *px, const struct paxos_entry *e, struct paxos_config *out)
{
    ASSERT(e->kind == PAXOS_CONFIG);
    return px->opt.value_of && paxos_config_decode(px->opt.value_of(e->value), out);
}

/* ---- members ---- */

static int index_of(const struct paxos_config *c, uint16_t replica)
{
    for (int i = 0; replica && i < c->count; i++)
        if (c->member[i].replica == replica) return i;
    return -1;
}

int paxos_member_of(const struct paxos *px, uint16_t replica)
{
    return index_of(&px->opt.config, replica);
}

uint16_t paxos_node_of(const struct paxos *px, uint16_t replica)
{
    int i = paxos_member_of(px, replica);
    return i < 0 ? 0 : px->opt.config.member[i].node;
}

/* Returns the node whose lease may have to be respected after a promise to `replica`, or 0 if that
 * replica is not a voter in the current configuration. A non-voter has no lease. If it led earlier,
 * it stopped using its lease before this configuration was known to be chosen. If it leads a newer
 * configuration, this replica has claimed no support for it (P17). */
uint16_t paxos_lease_holder(const struct paxos *px, uint16_t replica)
{
    int i = paxos_member_of(px, replica);
    if (i < 0 || px->opt.config.member[i].role != PAXOS_VOTER) return 0;
    return px->opt.config.member[i].node;
}

/* Returns this node's lease mark for the node of `replica`. Returns 0, which matches no mark, if
 * this replica would not honour a grant to it (P17). */
uint64_t paxos_mark_for(const struct paxos *px, uint16_t replica)
{
    uint16_t node = paxos_lease_holder(px, replica);
    return node || MUTANT(non_member_mark) ? lease_mark(px->opt.leases, node) : 0;
}

bool paxos_is_voter(const struct paxos *px)
{
    return px->self >= 0 && px->opt.config.member[px->self].role == PAXOS_VOTER;
}

static bool votes(const struct paxos_member *m)
{
    return m->role != PAXOS_LEARNER || MUTANT(learner_votes);
}

/* Returns true if the vote of member i counts toward a quorum. */
bool paxos_member_votes(const struct paxos *px, int i)
{
    return votes(&px->opt.config.member[i]);
}

static uint32_t majority(const struct paxos_config *c)
{
    uint32_t voting = 0;
    for (int i = 0; i < c->count; i++) voting += c->member[i].role != PAXOS_LEARNER;
    return voting / 2 + 1;
}

/* The phase 1 and phase 2 quorums only need to intersect (Howard, Malkhi and Spiegelman, "Flexible
 * Paxos", 2016). Both are majorities here; they are separate functions so that this can change. */
uint32_t paxos_quorum_prepare(const struct paxos_config *c)
{
    return majority(c);
}

uint32_t paxos_quorum_accept(const struct paxos_config *c)
{
    uint32_t quorum = majority(c);
    return MUTANT(majority_minus_one) && quorum > 1 ? quorum - 1 : quorum;
}

uint32_t paxos_count_votes(const struct paxos *px, uint8_t members)
{
    uint32_t count = 0;
    for (int i = 0; i < px->opt.config.count; i++)
        count += members >> i & 1 && paxos_member_votes(px, i);
    return count;
}

uint64_t paxos_quorum_value(const struct paxos_config *c, const uint64_t *value, uint32_t quorum)
{
    uint64_t best = 0;
    for (int i = 0; i < c->count; i++) {
        uint32_t reach = 0;
        for (int k = 0; k < c->count; k++) reach += votes(&c->member[k]) && value[k] >= value[i];
        if (reach >= quorum && value[i] > best) best = value[i];
    }
    return best;
}

/* Returns true if this replica is a voter and no other member has a vote. */
bool paxos_is_sole_voter(const struct paxos *px)
{
    if (!paxos_is_voter(px)) return false;
    for (int i = 0; i < px->opt.config.count; i++)
        if (i != px->self && paxos_member_votes(px, i)) return false;
    return true;
}

/* Returns true if this replica is a voter and is not installing a snapshot (P16, P19). */
bool paxos_may_campaign(const struct paxos *px)
{
    return paxos_is_voter(px) && !px->installing && !px->forked;
}

/* Returns true if this replica may campaign and also has all entries up to the one that set its
 * configuration. A leader must not propose at positions that belong to an earlier configuration
 * (P13). */
bool paxos_may_lead(const struct paxos *px)
{
    return paxos_may_campaign(px) && px->chosen >= px->opt.config_id.position;
}

/* ---- switching configurations ---- */

/* Returns true if `e` is a CONFIG entry that would replace the current configuration when
 * chosen. */
bool config_follows(const struct paxos *px, const struct paxos_entry *e)
{
    const struct paxos_id *id = &px->opt.config_id;
    if (e->kind != PAXOS_CONFIG || e->position <= id->position) return false;
    if (MUTANT(config_base_ignored)) return true;
    return e->base.position == id->position && e->base.origin == id->origin;
}

/* Moves the per-peer state to each replica's index in the new configuration. A new member starts
 * with no progress and no lease mark (P17). */
static void peers_remap(struct step_ctx *t, const struct paxos_config *from)
{
    struct paxos *px = t->px;
    struct paxos_peer old[PAXOS_MEMBERS_MAX];
    memcpy(old, px->peer, sizeof old);
    if (MUTANT(peers_by_index)) return;
    for (int i = 0; i < px->opt.config.count; i++) {
        int k = index_of(from, px->opt.config.member[i].replica);
        uint64_t wait = distance_resend_wait(px, px->opt.config.member[i].replica);
        px->peer[i] = k >= 0 ? old[k]
                             : (struct paxos_peer){.next = px->chosen + 1,
                                                   .live = true,
                                                   .resend_wait = wait,
                                                   .resend_at = t->now + wait};
    }
}

/* Sends removed members one last COMMIT, so that they learn of their removal. They get no further
 * messages. */
static void notify_removed_members(struct step_ctx *t, const struct paxos_config *from)
{
    struct paxos *px = t->px;
    for (int i = 0; i < from->count; i++)
        if (from->member[i].replica != px->opt.replica &&
            paxos_member_of(px, from->member[i].replica) < 0)
            paxos_send(t, from->member[i].replica, 0,
                       (struct paxos_message){
                           .type = PAXOS_COMMIT, .ballot = px->ballot, .chosen = px->chosen});
}

/* Makes `next`, set by the entry `id`, the current configuration. config_update_role or
 * leader_advance adjusts the role afterwards. */
void config_switch(struct step_ctx *t, const struct paxos_config *next, struct paxos_id id)
{
    struct paxos *px = t->px;
    ASSERT(id.position > px->opt.config_id.position);

    struct paxos_config from = px->opt.config;
    px->opt.config = *next;
    px->opt.config_id = id;
    px->self = (int8_t)paxos_member_of(px, px->opt.replica);
    px->votes = px->read.confirms = 0;
    px->config_switched = true;
    px->remind_at = 0;
    px->remind_wait = paxos_is_voter(px) ? 0 : px->opt.election_timeout_ns / 4;
    peers_remap(t, &from);
    if (px->role == PAXOS_LEADER) notify_removed_members(t, &from);
}

/* Adjusts the role of a non-leader at the end of a step in which the configuration changed. */
void config_update_role(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (!px->config_switched) return;
    ASSERT(px->role != PAXOS_LEADER);

    px->config_switched = false;
    if (px->role != PAXOS_FOLLOWER) election_step_down(t, px->role == PAXOS_CANDIDATE);
    bool leads = paxos_lease_holder(px, px->leader) != 0;
    /* If this replica is behind, a leader that it does not know may belong to a later
     * configuration, so keep following it. */
    if (!leads && (px->leader == 0 || px->known_chosen <= px->chosen)) election_restart(t);
    if (px->remind_wait) config_remind(t, px->remind_wait);
}

/* ---- reminders (P18) ---- */

void config_remind(struct step_ctx *t, uint64_t wait)
{
    t->px->remind_wait = wait;
    t->px->remind_at = t->now + wait;
}

/* Stops or postpones the reminders when a message shows that a voter has the current configuration
 * and its entries. While there is no leader, a member only postpones them, because that voter may
 * still fail. */
void config_on_message(struct step_ctx *t, const struct paxos_message *m)
{
    struct paxos *px = t->px;
    int i = paxos_member_of(px, m->from);
    if (i < 0 || px->opt.config.member[i].role != PAXOS_VOTER ||
        m->config < px->opt.config_id.position || m->chosen < px->opt.config_id.position)
        return;
    if (px->leader || px->self < 0)
        px->remind_at = px->remind_wait = 0;
    else
        config_remind(t, 4 * px->opt.election_timeout_ns);
}

/* Sends reminders about the current configuration to its voters. They may not know that they are
 * voters, because the leader that chose the entry may have stopped before notifying them. Replicas
 * that know the configuration but cannot lead therefore send empty LEARN messages, with back-off,
 * until a voter shows that it has the configuration. If there is a leader, that happens at once. */
void config_tick(struct step_ctx *t)
{
    struct paxos *px = t->px;
    if (!px->remind_at || t->now < px->remind_at) return;

    uint64_t timeout = px->opt.election_timeout_ns;
    config_remind(t, px->remind_wait < 4 * timeout ? 2 * px->remind_wait : px->remind_wait);
    for (int i = 0; i < px->opt.config.count; i++) {
        const struct paxos_member *m = &px->opt.config.member[i];
        if (i == px->self || m->role != PAXOS_VOTER) continue;
        if (lease_suspects(px->opt.leases, m->node, timeout, px->leader_since, t->now)) continue;
        paxos_send(t, m->replica, 0,
                   (struct paxos_message){
                       .type = PAXOS_LEARN, .position = px->chosen, .chosen = px->chosen});
    }
}
