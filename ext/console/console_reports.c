/* The reports of SYNOD GATHER that only the console needs (docs/reference/http.md). They come from
 * memory, and contain no key names. */
#include "ext/console/console.h"
#include "base/array.h"
#include "node/cluster/cluster.h"
#include "node/groups/repair.h"
#include "node/report/report.h"

#define REPAIRS_MAX    64 /* listed per node */
#define FULL_SLOTS_MAX 17 /* listed per node and database */

static void put_number(struct reply *out, const char *name, uint64_t value)
{
    reply_bulk_str(out, name);
    reply_i64(out, (int64_t)value);
}

/* An array whose length is known only after its items have been written. */
struct list_reply {
    struct reply *out;
    size_t start, count;
};

static struct list_reply list_begin(struct reply *out, const char *name)
{
    reply_bulk_str(out, name);
    return (struct list_reply){out, out->out->size};
}

static void list_end(const struct list_reply *l)
{
    size_t end = l->out->out->size;
    reply_array(l->out, l->count);
    reply_move_header(l->out, end, l->start);
}

/* ---- COMMANDS ---- */

static void put_command(const struct command *c, const struct command_stat *u, void *ctx)
{
    struct list_reply *l = ctx;
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    if (console_polls_with(name)) return;
    l->count++;
    reply_map(l->out, 7);
    reply_bulk_str(l->out, "command"), reply_bulk_str(l->out, name);
    reply_bulk_str(l->out, "blocks"), reply_bool(l->out, c->blocks_on);
    put_number(l->out, "calls", u->latency.count + u->rejected);
    put_number(l->out, "errors", u->failed + u->rejected);
    put_number(l->out, "total-us", u->latency.sum_us);
    put_number(l->out, "max-us", u->latency.max_us);
    struct list_reply buckets = list_begin(l->out, "latency-us");
    for (int b = 0; b < LATENCY_BUCKETS; b++) {
        if (!u->latency.bucket[b]) continue;
        buckets.count++;
        reply_array(l->out, 2);
        reply_i64(l->out, 1ll << b);
        reply_i64(l->out, (int64_t)u->latency.bucket[b]);
    }
    list_end(&buckets);
}

static void put_commands(struct node *n, struct reply *out)
{
    reply_map(out, 2);
    put_number(out, "uptime-ms", (n->now - n->lifecycle.started_at) / MS);
    struct list_reply commands = list_begin(out, "commands");
    command_stats_each(n, NULL, put_command, &commands);
    list_end(&commands);
}

/* ---- STORAGE ---- */

static const char *const storage_fields[] = {
    "engine_disk_bytes",    "engine_live_data_bytes",     "engine_compaction_pending_bytes",
    "engine_files_damaged", "engine_compactions_running", "disk_free_bytes",
    "value_cache_bytes",    "value_cache_limit_bytes",    "value_cache_hits",
    "value_cache_misses",   "read_cache_misses",          "replicas_to_rebuild",
    "memtable_bytes"};

/* Lists a replica that is damaged, or that is being copied to this node. */
static void put_repair(struct group *g, struct list_reply *l)
{
    struct reply *out = l->out;
    struct wire_transfer t = transfer_progress(g, g->node->identity.node);
    if (!g->rebuild.suspect && !t.from) return;
    l->count++;
    reply_map(out, 8);
    put_number(out, "group", g->id);
    reply_bulk_str(out, "reason"), reply_bulk_str(out, g->rebuild.reason ? g->rebuild.reason : "");
    reply_bulk_str(out, "has-lost-keys"), reply_bool(out, repair_lost(g));
    reply_bulk_str(out, "lacks-source"), reply_bool(out, g->rebuild.no_successor);
    put_number(out, "from", t.from);
    put_number(out, "percent", t.percent);
    put_number(out, "bytes", t.bytes);
    put_number(out, "ms", t.ms);
}

static void put_storage(struct node *n, struct reply *out)
{
    SCOPED_FIELDS info = {0};
    info_collect_totals(n, &info);
    reply_map(out, COUNT_OF(storage_fields) + 2);
    put_number(out, "uptime-ms", (n->now - n->lifecycle.started_at) / MS);
    for (size_t i = 0; i < COUNT_OF(storage_fields); i++)
        put_number(out, storage_fields[i], (uint64_t)fields_integer(&info, storage_fields[i]));
    struct list_reply repairs = list_begin(out, "repairs");
    for (uint32_t i = 0; i < n->group_count && repairs.count < REPAIRS_MAX; i++)
        put_repair(n->group[i], &repairs);
    list_end(&repairs);
}

/* ---- SLOTS ---- */

/* One database in the groups that this node leads. */
struct usage {
    int64_t keys, bytes;
    struct key_count fullest[FULL_SLOTS_MAX]; /* by descending bytes; the rest is zero */
};

static void add_group(struct usage *u, const struct key_counts *counts, uint8_t db)
{
    struct key_counts_db total = key_counts_get(counts, db);
    u->keys += total.keys;
    u->bytes += total.bytes;
    for (uint16_t slot = counts->slot_lo; total.keys && slot < counts->slot_hi; slot++) {
        struct key_counts_slot s = key_counts_at(counts, db, slot);
        int i = FULL_SLOTS_MAX - 1;
        if (s.bytes <= u->fullest[i].bytes) continue;
        for (; i > 0 && u->fullest[i - 1].bytes < s.bytes; i--) u->fullest[i] = u->fullest[i - 1];
        u->fullest[i] = (struct key_count){slot, db, s.keys, s.bytes};
    }
}

static void put_usage(const struct usage *u, uint8_t db, struct reply *out)
{
    reply_map(out, 4);
    put_number(out, "db", db);
    put_number(out, "keys", (uint64_t)u->keys);
    put_number(out, "bytes", (uint64_t)u->bytes);
    struct list_reply slots = list_begin(out, "fullest");
    for (; slots.count < FULL_SLOTS_MAX && u->fullest[slots.count].bytes; slots.count++) {
        const struct key_count *s = &u->fullest[slots.count];
        reply_array(out, 3);
        reply_i64(out, s->slot), reply_i64(out, s->keys), reply_i64(out, s->bytes);
    }
    list_end(&slots);
}

static void put_slots(struct node *n, struct reply *out)
{
    uint64_t led = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->leading) led += n->group[i]->slot_hi - n->group[i]->slot_lo;
    reply_map(out, 2);
    put_number(out, "slots", led);
    struct list_reply databases = list_begin(out, "databases");
    for (uint8_t db = 0; db < node_databases(n); db++) {
        struct usage u = {0};
        for (uint32_t i = 0; i < n->group_count; i++)
            if (n->group[i]->leading) add_group(&u, &n->group[i]->shard->key_counts, db);
        if (u.keys) databases.count++, put_usage(&u, db, out);
    }
    list_end(&databases);
}

/* SLOTS shows where the keys of other users are, so it needs a right that implies access to all. */
const struct gather_report console_reports[] = {{"commands", {"info"}, put_commands},
                                                {"storage", {"info", "synod|status"}, put_storage},
                                                {"slots", {"hotkeys|get"}, put_slots},
                                                {0}};
