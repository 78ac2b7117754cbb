#include "redis/command/unsupported.h"
#include "base/array.h"

#include <ctype.h>

/* `names` has full command names, separated by spaces. A module's commands are given as a pattern,
 * because each release of the module adds some. */
static const struct {
    const char *reason, *names;
} families[] = {
    {"arrays are not supported by synod",
     "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget "
     "armset arnext arop arring arscan arseek arset"},
    {"vector sets are not supported by synod",
     "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim"},
    {"this JSON command is not supported by synod", "json.?*"},
    {"this search command is not supported by synod", "ft.?* _ft.?* search.?*"},
    {"time series are not supported by synod", "ts.?* timeseries.?*"},
    {"this Bloom filter command is not supported by synod", "bf.?*"},
    {"probabilistic types other than HyperLogLog and Bloom filters are not supported by synod",
     "cf.?* cms.?* topk.?* tdigest.?*"},
    {"modules are not supported by synod", "module|load module|loadex module|unload"},
    {"Redis replication is not supported by synod, which replicates each group with Paxos",
     "failover client|import-source"},
    {"manual slot migration is not supported by synod, which moves slots itself",
     "restore-asking trimslots cluster|cancelslotmigrations cluster|flushslot "
     "cluster|getslotmigrations cluster|migrateslots cluster|migration cluster|syncslots"},
    {"statistics per slot are not supported by synod; run `synod group list`",
     "cluster|slot-stats"},
    {"CLUSTERSCAN is not supported by synod, because SCAN covers the whole cluster", "clusterscan"},
    {"the Lua debugger is not supported by synod", "script|debug"},
    {"this diagnostic command is not supported by synod", "pfselftest"},
};

/* The commands that synod lacks, of the modules of which it has others. */
static const char lacking_in_modules[] =
    "ft._aliasaddifnx ft._aliasdelifx ft._alterifnx ft._createifnx ft._dropifx ft._dropindexifx "
    "ft._debug ft.add ft.addhash ft.aliaslist ft.debug ft.del ft.dictadd ft.dictdel ft.dictdump "
    "ft.explain ft.explaincli ft.get ft.mget ft.profile ft.safeadd ft.spellcheck ft.sugadd "
    "ft.sugdel ft.sugget ft.suglen ft.synadd ft.syndump ft.synupdate json.debug|help";

static bool matches_any(const char *patterns, struct bytes name)
{
    for (const char *at = patterns; *at;) {
        size_t size = strcspn(at, " ");
        if (bytes_glob(bytes_of(at, size), name, true)) return true;
        at += size + (at[size] == ' ');
    }
    return false;
}

const char *unsupported_reason(const char *full_name)
{
    for (size_t i = 0; i < COUNT_OF(families); i++)
        if (matches_any(families[i].names, bytes_str(full_name))) return families[i].reason;
    return NULL;
}

bool unsupported_may_be_misspelled(const char *full_name)
{
    char name[COMMAND_NAME_MAX];
    const char *dot = strchr(full_name, '.');
    if (!dot || matches_any(lacking_in_modules, bytes_str(full_name))) return false;
    for (size_t i = 0; i < command_rows(); i++) {
        command_full_name(command_at(i), name);
        if (strncmp(name, full_name, (size_t)(dot + 1 - full_name)) == 0) return true;
    }
    return false;
}

const char *unsupported_request_reason(const struct cmd_args *a)
{
    char name[COMMAND_NAME_MAX];
    bool container;
    size_t size = 0;
    (void)command_find(a, &container);
    for (uint32_t word = 0; word <= (uint32_t)container; word++) {
        if (a->v[word].size + 2 > sizeof name - size) return NULL;
        if (word) name[size++] = '|';
        for (size_t i = 0; i < a->v[word].size; i++)
            name[size++] = (char)tolower(a->v[word].data[i]);
    }
    name[size] = 0;
    return unsupported_reason(name);
}

bool unsupported_category(struct bytes name)
{
    /* A stored rule must stay valid in a build that lacks the extension of its category. */
    return matches_any("array vectorset timeseries bloom cuckoo cms topk tdigest search", name);
}
