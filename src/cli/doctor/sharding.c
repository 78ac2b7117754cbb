/* The check `sharding` of `synod doctor`. It explains why a busy cluster does not split its groups
 * (ring/layout.h), and what would allow that. */
#include "cli/doctor/report.h"
#include "base/array.h"

#include <string.h>

#define TAG_FIX "Give keys that are used together the same {tag}"

static const struct obstacle {
    const char *name, *cause, *fix;
    bool spans_slots;
} obstacles[] = {
    {"multi-key", "multi-key commands and transactions", TAG_FIX ".", true},
    {"scripts", "scripts", TAG_FIX ".", true},
    {"blocking", "blocking commands", TAG_FIX ", or wait for one queue per connection.", true},
    {"pipelines", "pipelines",
     TAG_FIX ". If no application relies on the order of different keys, run "
             "`CONFIG SET ordered-pipelines no`.",
     true},
    {"hot-slot", "one hash slot causes most of its load",
     "Divide the keys that `SYNOD HOT` lists among more keys or hash tags."},
    {"connections", "its load does not come from the groups that it leads",
     "Spread the clients' connections over more nodes."},
    {"nodes", "no node that may lead is much less busy",
     "Add nodes or lanes, and spread the clients' connections over them."},
    {"reverted", "the last change made this traffic more expensive, and was reverted",
     "Spread the clients' connections over all nodes, or use clients that route by slot. "
     "`synod set groups auto` allows another attempt."},
};

/* Appends a tag and a rule for the prefix that two keys share, if they share whole segments. */
static void suggest_rule(const char *a, const char *b, struct buf *out)
{
    int shared = 0, first = (int)strcspn(a, ":");
    for (int i = 0; a[i] && a[i] == b[i]; i++)
        if (a[i] == ':') shared = i;
    if (!shared || strchr(a, '{') || strchr(b, '{')) return;
    buf_printf(out, "; the tag {%.*s} would join them, as would `--colocate '%.*s:", shared, a,
               first, a);
    for (int i = first; i < shared; i++)
        if (a[i] == ':') buf_printf(out, "*:");
    buf_printf(out, "'` in a new cluster");
    if (shared == first) buf_printf(out, ", but all such keys would then have one leader");
}

static void describe_example(const struct survey *s, struct buf *out)
{
    for (size_t i = 0; i < s->count && !out->size; i++) {
        const json_t *pair = s->node[i]->part[PART_PAIR];
        const char *a = json_string_value(json_array_get(json_array_get(pair, 0), 0));
        const char *b = json_string_value(json_array_get(json_array_get(pair, 1), 0));
        if (!a || !b) continue;
        buf_printf(out, "for example \"%.100s\" and \"%.100s\"", a, b);
        suggest_rule(a, b, out);
        buf_u8(out, 0);
    }
}

static void report_obstacle(struct report *r, const struct obstacle *o)
{
    const struct status_layout *l = &r->survey->view.layout;
    SCOPED_BUF example = {0};
    char share[80] = "";
    if (o->spans_slots) {
        describe_example(r->survey, &example);
        snprintf(share, sizeof share, "%lld%% of the commands involve several slots, mostly in ",
                 (long long)l->multi_slot_percent);
    }
    report_add(r, SEVERITY_ADVICE, NULL, o->fix, (const char *)example.data,
               "node %lld is busy, but no group is split, because %s%s", (long long)l->busiest_node,
               share, o->cause);
}

void check_sharding(struct report *r)
{
    for (size_t i = 0; i < r->survey->count && !r->survey->view.node_count; i++)
        (void)report_need(r, r->survey->node[i], PART_STATUS);
    for (const struct obstacle *o = obstacles; o < obstacles + COUNT_OF(obstacles); o++)
        if (!strcmp(o->name, r->survey->view.layout.split_obstacle)) report_obstacle(r, o);
    report_add(r, SEVERITY_OK, NULL, NULL, NULL,
               "the cluster reports no obstacle to an automatic split");
}
