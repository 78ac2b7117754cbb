/* An exhaustive model of the decision between merging two groups and reopening the right one
 * (src/node/cluster/merge.c). Each leader acts on any earlier version of the cluster map, and the
 * left group's leader also on any earlier state of the right group. Requests to group 0 may arrive
 * late, repeatedly or never. The cluster version may rise at any time. A leader whose map
 * predates that follows the rules of the earlier releases, which need no confirmation. A node of
 * this release takes no step with such a map (src/ring/upgrade.h). These properties must hold:
 *
 * - M1: Once the left group has merged, the right group is sealed at that position for good.
 * - M2: Group 0 can record the merge, because the map still has that seal.
 *
 * The model runs with all rules, where it must pass, and with each planted bug, where it must
 * fail. */
#include "explore.h"

#include "base/hash.h"

enum { MAPS_MAX = 6, LOG_MAX = 5 };
enum bug {
    NO_BUG,
    MERGES_UNCONFIRMED,
    UNDOES_CONFIRMED,
    UNDOES_RECORDED,
    CANCELS_ANY_SEAL,
    UPGRADES_STALE_MAP,
    BUGS
};

struct map_version {
    uint8_t merging, sealed, is_upgraded;
};

struct right_state {
    uint8_t sealed, is_confirmed;
};

struct state {
    struct map_version map[MAPS_MAX + 1];  /* by epoch */
    struct right_state right[LOG_MAX + 1]; /* after each position */
    uint8_t epoch, position;
    uint8_t may_unseal;
    uint8_t sent_seals, sent_opens; /* bit sets of the positions in those requests */
    uint8_t merged;                 /* the position of the seal that the left group has merged */
};

struct search {
    enum bug bug;
    const char *violated;
    uint64_t merges, undone;
    struct seen seen;
};

static void visit(struct search *m, const struct state *s);

static void append(struct search *m, struct state s, struct right_state next)
{
    if (s.position == LOG_MAX) return;
    s.right[++s.position] = next;
    s.may_unseal = false;
    visit(m, &s);
}

static void change_map(struct search *m, struct state s, struct map_version next)
{
    if (memcmp(&next, &s.map[s.epoch], sizeof next) != 0) {
        if (s.epoch == MAPS_MAX) return;
        s.map[++s.epoch] = next;
    }
    visit(m, &s);
}

static void step_right_leader(struct search *m, const struct state *s, struct map_version seen)
{
    struct right_state now = s->right[s->position];
    struct state next = *s;
    if (!now.sealed) {
        if (seen.merging) append(m, *s, (struct right_state){s->position + 1, false});
        next.sent_opens |= (uint8_t)(1u << (seen.is_upgraded ? seen.sealed : 0));
        return visit(m, &next);
    }
    if (now.is_confirmed && m->bug != UNDOES_CONFIRMED) return;
    bool is_recorded = seen.sealed == now.sealed;
    if (s->may_unseal || (seen.is_upgraded && (!is_recorded || m->bug == UNDOES_RECORDED))) {
        m->undone++;
        append(m, *s, (struct right_state){0});
    }
    if (is_recorded && seen.is_upgraded) append(m, *s, (struct right_state){now.sealed, true});
    if (is_recorded) return;
    next.sent_seals |= (uint8_t)(1u << now.sealed);
    next.sent_opens |= 1;
    visit(m, &next);
}

static void step_left_leader(struct search *m, const struct state *s, struct map_version seen)
{
    for (int at = 1; at <= s->position && seen.merging && !s->merged; at++) {
        struct state next = *s;
        bool is_final = seen.is_upgraded && m->bug != MERGES_UNCONFIRMED
                            ? s->right[at].is_confirmed
                            : seen.sealed && seen.sealed == s->right[at].sealed;
        if (!is_final) continue;
        next.merged = s->right[at].sealed;
        m->merges++;
        visit(m, &next);
    }
}

/* Release 0.13 is safe only if no report outlasts its merge, so it gets one request for a merge. */
static void step_group_0(struct search *m, const struct state *s)
{
    struct map_version now = s->map[s->epoch], open = {.is_upgraded = now.is_upgraded};
    change_map(m, *s, (struct map_version){now.merging, now.sealed, true});
    if (!now.merging && s->map[0].is_upgraded)
        change_map(m, *s, (struct map_version){true, 0, true});
    for (uint8_t at = 0; at <= LOG_MAX; at++) {
        if (s->sent_seals >> at & 1 && now.merging && at > now.sealed)
            change_map(m, *s, (struct map_version){true, at, now.is_upgraded});
        bool cancels = !now.sealed || now.sealed == at || (at && m->bug == CANCELS_ANY_SEAL);
        if (!(s->sent_opens >> at & 1) || !cancels) continue;
        struct state permitted = *s;
        permitted.may_unseal = s->right[s->position].sealed != 0;
        change_map(m, *s, open);
        change_map(m, permitted, open);
    }
}

static void visit(struct search *m, const struct state *s)
{
    struct bytes all = bytes_of(s, sizeof *s);
    if (m->violated || !seen_add(&m->seen, (struct hash128){hash64(all, 1) | 1, hash64(all, 2)}))
        return;
    if (s->merged && s->right[s->position].sealed != s->merged) m->violated = "M1";
    if (s->merged && s->map[s->epoch].sealed != s->merged) m->violated = "M2";
    for (int epoch = 0; epoch <= s->epoch; epoch++) {
        step_right_leader(m, s, s->map[epoch]);
        step_left_leader(m, s, s->map[epoch]);
        if (m->bug == UPGRADES_STALE_MAP)
            step_right_leader(
                m, s, (struct map_version){s->map[epoch].merging, s->map[epoch].sealed, true});
    }
    step_group_0(m, s);
}

int main(void)
{
    int status = 0;
    for (enum bug bug = NO_BUG; bug < BUGS; bug++) {
        struct search m = {.bug = bug};
        for (uint8_t is_upgraded = 0; is_upgraded < 2; is_upgraded++)
            visit(&m, &(struct state){.map[0] = {true, 0, is_upgraded}});
        bool good = bug ? m.violated != NULL : !m.violated && m.merges && m.undone;
        printf("%s planted bug %d: %llu states, violates %s\n", good ? "ok" : "not ok", bug,
               (unsigned long long)m.seen.count, m.violated ? m.violated : "nothing");
        munmap(m.seen.slot, (m.seen.mask + 1) * sizeof *m.seen.slot);
        status |= !good;
    }
    return status;
}
