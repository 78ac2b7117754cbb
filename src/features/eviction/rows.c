/* The rows that eviction adds to the core's tables of settings and INFO fields. */
#include "base/array.h"
#include "features/eviction/evict.h"
#include "node/report/info_fields.h"

static const char *const eviction_policies[] = {"noeviction",      "allkeys-lru",  "allkeys-lfu",
                                                "allkeys-random",  "volatile-lru", "volatile-lfu",
                                                "volatile-random", "volatile-ttl", NULL};

const struct setting eviction_settings[] = {
    [SETTING_LFU_DECAY_TIME] =
        {"lfu-decay-time", SETTING_INTEGER, "1", 0, INT32_MAX, .unit_us = SETTING_MINUTES,
         .help = "The idle minutes after which a key's LFU counter falls by one; 0 means never."},
    [SETTING_LFU_LOG_FACTOR] =
        {"lfu-log-factor", SETTING_INTEGER, "10", 0, INT32_MAX,
         .help = "The higher this is, the more accesses an increment of an LFU counter takes."},
    [SETTING_MAXMEMORY_POLICY] =
        {"maxmemory-policy", SETTING_CHOICE, "noeviction", .choices = eviction_policies,
         .per_database = true, .cluster_only = true,
         .help = "The rule for evicting keys when the data exceeds maxmemory."},
    [SETTING_MAXMEMORY_SAMPLES] =
        {"maxmemory-samples", SETTING_INTEGER, "5", 1, 64,
         .help =
             "The higher this is, the more keys a leader examines for each key that it evicts."},
};
static const struct setting_rows eviction_setting_rows = {eviction_settings,
                                                          COUNT_OF(eviction_settings)};
EXTENSION_ADD(setting_rows, eviction_setting_rows);

static const struct info_field memory_fields[] = {
    {"used_memory", INFO_GAUGE, INFO_BYTES,
     "`used_memory_dataset` if `maxmemory` is set, so that their ratio shows how full the database "
     "is. Otherwise `used_memory_rss`.",
     .metric = "redis_memory_used_bytes"},
    {"used_memory_human", INFO_TEXT, INFO_NO_UNIT, "`used_memory`, formatted for people."},
    {"used_memory_dataset", INFO_GAUGE, INFO_BYTES,
     "Live bytes in the whole cluster that count towards the limit of the connection's database. "
     "While no limit is set, only this node's replicas count. The metric is for database 0.",
     .metric = "redis_memory_used_dataset_bytes"},
    {"total_system_memory", INFO_GAUGE, INFO_BYTES,
     "Memory of the machine, or the limit of the control group if that is lower. Absent if "
     "`maxmemory` is higher, because `used_memory` may then exceed it without harm.",
     .metric = "redis_total_system_memory_bytes"},
    {"total_system_memory_human", INFO_TEXT, INFO_NO_UNIT,
     "`total_system_memory`, formatted for people."},
    {"maxmemory", INFO_GAUGE, INFO_BYTES,
     "The limit on live bytes that applies to the connection's database; 0 if there is none. The "
     "metric is for database 0.",
     .metric = "redis_memory_max_bytes"},
    {"maxmemory_human", INFO_TEXT, INFO_NO_UNIT, "`maxmemory`, formatted for people."},
    {"maxmemory_policy", INFO_TEXT, INFO_NO_UNIT,
     "The eviction policy of the connection's database."},
    {"used_memory_database<number>", INFO_GAUGE, INFO_BYTES,
     "Live bytes of one database, counted like `used_memory_dataset`. Absent for an empty database "
     "above 0 without a limit of its own.",
     .metric = "synod_db_used_bytes", .labels = "db"},
    {"maxmemory_database<number>", INFO_GAUGE, INFO_BYTES,
     "The limit of that database, or the one that it shares with others; 0 if there is none.",
     .metric = "synod_db_max_bytes", .labels = "db"},
    {0},
};
static const struct info_rows eviction_memory_rows = {"used_memory_rss", memory_fields};
EXTENSION_ADD(info_rows, eviction_memory_rows);
