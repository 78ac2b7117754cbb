/* The checks of the applications' traffic: hot keys, and the reasons why a busy cluster
 * does not split its groups (ring/layout.h). They name a key only if the user could
 * also learn it from SYNOD HOT. */
#include "node/report/doctor/doctor.h"
#include "base/array.h"
#include "node/cluster/cluster.h"
#include "node/core/traffic.h"

#include <stdio.h>

#define HOT_COMMANDS_MIN 5000
#define HOT_PERCENT_MIN  20
#define HOT_MEMORY_S     15 /* the weights of hot keys count the commands of about this time */

/* ---- hot keys ---- */

/* The key must stand out among the busiest keys, and must have had as many commands as its node
 * serves in a second. That is about a tenth of a lasting load, and is soon true of a new hot key.
 */
static bool is_dominant(const struct node *n, uint64_t commands)
{
    uint64_t all = 0, per_s = 0;
    for (size_t i = 0; i < COUNT_OF(n->command_stats.hot); i++)
        all += n->command_stats.hot[i].weight * SAMPLE_EVERY;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->leading) per_s += n->group[i]->load.rate;
    return commands >= HOT_COMMANDS_MIN && commands * 100 >= all * HOT_PERCENT_MIN &&
           commands >= per_s;
}

/* A hot key harms only a node that is short of CPU time. */
static void check_hot_keys(struct diagnosis *d)
{
    hot_keys_decay(d->node); /* also sorts them by weight */
    const struct hot_key *top = d->node->command_stats.hot;
    unsigned long long commands = top->weight * SAMPLE_EVERY;
    if (!doctor_need_permission(d, FINDING_BUSIEST_KEY, "synod|hot") ||
        !is_dominant(d->node, commands))
        return;
    doctor_add(d, FINDING_BUSIEST_KEY, d->is_busy ? SEVERITY_WARNING : SEVERITY_ADVICE, d->self,
               "one key received about %llu commands in the last %d s%s", commands, HOT_MEMORY_S,
               d->is_busy ? ", and the node is busy" : "");
    if (doctor_may_name(d, top->db, top->name, top->size))
        doctor_detail(d, "\"%.*s\" in database %u", top->size, (const char *)top->name, top->db);
}

/* ---- sharding ---- */

/* Appends a tag and a rule for the prefix that two keys share, if they share whole segments. */
static void suggest_rule(struct diagnosis *d, const char *a, const char *b)
{
    int shared = 0, first = (int)strcspn(a, ":");
    for (int i = 0; a[i] && a[i] == b[i]; i++)
        if (a[i] == ':') shared = i;
    if (!shared || strchr(a, '{') || strchr(b, '{')) return;
    doctor_detail(d, "; the tag {%.*s} would join them, as would `--colocate '%.*s:", shared, a,
                  first, a);
    for (int i = first; i < shared; i++)
        if (a[i] == ':') doctor_detail(d, "*:");
    doctor_detail(d, "'` in a new cluster");
    if (shared == first) doctor_detail(d, ", but all such keys would then have one leader");
}

static void describe_example(struct diagnosis *d)
{
    const struct traffic_key *pair = d->node->command_stats.traffic->pair;
    char name[2][sizeof pair->name + 1] = {0};
    if (pair[0].slot == pair[1].slot || !doctor_may_run(d, "synod|hot")) return;
    for (int i = 0; i < 2; i++) {
        if (!doctor_may_name(d, pair[i].db, pair[i].name, pair[i].size)) return;
        memcpy(name[i], pair[i].name, pair[i].size);
    }
    doctor_detail(d, "for example \"%.100s\" and \"%.100s\"", name[0], name[1]);
    suggest_rule(d, name[0], name[1]);
}

constexpr unsigned COSTLY_PIPELINES_PERCENT = 25;

static const struct obstacle {
    const char *name; /* see layout_obstacle_name */
    enum finding_kind kind;
    const char *cause;
} obstacles[] = {
    {"multi-key", FINDING_SPLIT_KEYS, "multi-key commands and transactions"},
    {"scripts", FINDING_SPLIT_KEYS, "scripts"},
    {"blocking", FINDING_SPLIT_KEYS, "blocking commands"},
    {"pipelines", FINDING_SPLIT_PIPELINES, "pipelines"},
    {"hot-slot", FINDING_SPLIT_HOT_SLOT, "one hash slot causes most of its load"},
    {"connections", FINDING_SPLIT_CONNECTIONS,
     "its load does not come from the groups that it leads"},
    {"nodes", FINDING_SPLIT_NODES, "no node that may lead is much less busy"},
    {"reverted", FINDING_SPLIT_REVERTED,
     "the last change made this traffic more expensive, and was reverted"},
};

static void report_obstacle(struct diagnosis *d, const struct obstacle *o)
{
    char share[80] = "";
    bool spans_slots = o->kind == FINDING_SPLIT_KEYS || o->kind == FINDING_SPLIT_PIPELINES;
    if (spans_slots)
        snprintf(share, sizeof share, "%d%% of the commands involve several slots, mostly in ",
                 (int)doctor_number(d, "layout", "multi_slot_percent"));
    doctor_add(d, o->kind, SEVERITY_ADVICE, 0,
               "node %d is busy, but no group is split, because %s%s",
               (int)doctor_number(d, "layout", "busiest_node"), share, o->cause);
    if (spans_slots) describe_example(d);
}

/* A cluster that has split for its size pays for such pipelines although no node is busy. */
static void check_pipelines(struct diagnosis *d)
{
    unsigned percent = load_report_pipelined_percent(d->node);
    if (percent < COSTLY_PIPELINES_PERCENT || doctor_number(d, "layout", "groups") < 2 ||
        !strcmp(doctor_text(d, "layout", "split_obstacle"), "pipelines"))
        return;
    doctor_add(d, FINDING_COSTLY_PIPELINES, SEVERITY_ADVICE, d->self,
               "%u%% of its commands are in pipelines over several slots, which run as "
               "transactions to keep their order",
               percent);
    describe_example(d);
}

void doctor_check_clients(struct diagnosis *d)
{
    check_hot_keys(d);
    check_pipelines(d);
    for (const struct obstacle *o = obstacles; o < obstacles + COUNT_OF(obstacles); o++)
        if (!strcmp(o->name, doctor_text(d, "layout", "split_obstacle"))) report_obstacle(d, o);
}
