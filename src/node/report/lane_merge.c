#include "node/report/lane_merge.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "node/report/info_fields.h"

/* ---- named texts in the order of their first use ---- */

struct item {
    struct bytes name;
    struct buf text;
    struct field value;         /* of an INFO field, over the lanes so far; a record is in `text` */
    const struct item *section; /* of an INFO field; NULL for a heading */
};

struct items {
    struct item **item;
    size_t count, capacity;
    struct map by_hash;
};

static struct item *items_find(const struct items *all, struct bytes name)
{
    struct item *found = map_get(&all->by_hash, hash64(name, 0));
    return found && bytes_equal(found->name, name) ? found : NULL;
}

static struct item *items_add(struct items *all, struct bytes name)
{
    struct item *added = mem_dup(&(struct item){.name = name}, sizeof *added);
    ARRAY_RESERVE(all->item, all->capacity, all->count + 1);
    all->item[all->count++] = added;
    map_put(&all->by_hash, hash64(name, 0), added);
    return added;
}

static void items_deinit(struct items *all)
{
    for (size_t i = 0; i < all->count; i++) {
        buf_deinit(&all->item[i]->text);
        mem_free(all->item[i]);
    }
    mem_free(all->item);
    map_deinit(&all->by_hash);
}

/* ---- INFO ---- */

enum merge { MERGE_FIRST, MERGE_SUM, MERGE_MAX, MERGE_MIN };

/* The first matching pattern decides. The other counters are added up, and so are the gauges with
 * `adds_up`. */
static const struct {
    enum merge how;
    const char *patterns;
} rules[] = {
    {MERGE_FIRST, "backup_*"}, /* every node reports the figures of the cluster */
    {MERGE_MAX, "*_perc feed_readers*"},
    {MERGE_SUM,
     "db[0-9]* cmdstat_* errorstat_* lanes_up *_clients maxclients tracking_total_* "
     "used_memory_rss* used_memory_peak* "
     "used_memory_vm_eval used_memory_lua node_memory_budget memtable_* value_cache_* wal_segments "
     "wal_reserve_bytes wal_retained_bytes engine_*_bytes engine_keys_estimate "
     "engine_files_* engine_compactions_running instantaneous_ops_per_sec "
     "scripts_running transaction_queue_length master_repl_offset local_replicas "
     "groups_led replicas_* snapshot_pins job_*"},
    {MERGE_MAX, "disk_full encryption_reload_failed encryption_plaintext_dirs wal_write_us_* "
                "connected_slaves snapshot_freeze_* object_ids_used_ppm data_time_ahead_ms"},
    {MERGE_MIN, "encrypted_ppm absence_limit_ms"},
};

static enum merge rule_for(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        for (struct bytes rest = bytes_str(rules[i].patterns); rest.size;)
            if (bytes_glob(bytes_cut(&rest, " "), name, false)) return rules[i].how;
    const struct info_field *f = info_field_named(name);
    return f && (f->type == INFO_COUNTER || f->adds_up) ? MERGE_SUM : MERGE_FIRST;
}

static void merge_number(enum merge how, struct field *sum, const struct field *f)
{
    bool is_above = f->kind == FIELD_IS_SIGNED ? (int64_t)f->number > (int64_t)sum->number
                                               : f->number > sum->number;
    if (how == MERGE_SUM)
        sum->number += f->number;
    else if ((how == MERGE_MAX) == is_above)
        sum->number = f->number;
}

/* Adds up two records with the same members. A mean is computed anew. */
static void merge_record(struct item *item, const struct field *f)
{
    struct fields sum = {0};
    struct field a, b;
    for (struct reader x = reader_of(item->value.text), y = reader_of(f->text);
         fields_next(&x, &a) && fields_next(&y, &b);) {
        merge_number(bytes_equal(a.name, BYTES("avg_ttl")) ? MERGE_MAX : MERGE_SUM, &a, &b);
        if (bytes_equal(a.name, BYTES("usec_per_call")))
            fields_hundredths(&sum, "usec_per_call",
                              (double)fields_integer(&sum, "usec") /
                                  (double)u64_max(fields_integer(&sum, "calls"), 1),
                              "");
        else
            fields_add(&sum, &a);
    }
    buf_deinit(&item->text);
    item->text = sum.encoded;
    item->value.text = buf_bytes(&item->text);
}

/* Without maxmemory, used_memory is the memory of a process instead of the cluster's data. */
static bool is_process_memory(const struct items *all, struct bytes name)
{
    if (!bytes_equal(name, BYTES("used_memory")) && !bytes_equal(name, BYTES("used_memory_human")))
        return false;
    const struct item *limit = items_find(all, BYTES("maxmemory"));
    return limit && !limit->value.number;
}

static void merge_field(const struct items *all, struct item *item, const struct field *f)
{
    if (f->kind == FIELD_IS_HEADING || f->kind == FIELD_IS_TEXT) return;
    enum merge how = is_process_memory(all, f->name) ? MERGE_SUM : rule_for(f->name);
    if (how == MERGE_FIRST) return;
    f->kind == FIELD_IS_RECORD ? merge_record(item, f) : merge_number(how, &item->value, f);
}

/* A name may repeat within one lane, as `module` does, so the first lane's fields always get items
 * of their own. */
static void collect_fields(struct items *all, struct bytes encoded)
{
    const struct item *section = NULL;
    bool is_first = !all->count;
    struct field f;
    for (struct reader r = reader_of(encoded); fields_next(&r, &f);) {
        struct item *item = is_first ? NULL : items_find(all, f.name);
        if (item) {
            merge_field(all, item, &f);
        } else {
            item = items_add(all, f.name);
            item->section = f.kind == FIELD_IS_HEADING ? NULL : section;
            item->value = f;
        }
        if (f.kind == FIELD_IS_HEADING) section = item;
    }
}

void lane_merge_info(struct bytes parts, struct buf *out)
{
    SCOPED_FIELDS merged = {0};
    struct items all = {0};
    for (struct reader r = reader_of(parts); reader_remaining(&r) && !r.bad;) {
        (void)reader_u8(&r);
        collect_fields(&all, reader_blob(&r));
    }
    for (size_t i = 0; i < all.count; i++) {
        const struct item *heading = all.item[i];
        if (heading->section) continue;
        fields_add(&merged, &heading->value);
        for (size_t k = i; k < all.count; k++)
            if (all.item[k]->section == heading) fields_add(&merged, &all.item[k]->value);
    }
    fields_put_text(&merged, out);
    items_deinit(&all);
}

/* ---- metrics ---- */

static void put_sample(struct bytes line, uint8_t lane, struct buf *out)
{
    struct bytes rest = line, name = bytes_cut(&rest, "{ ");
    bool has_labels = name.size < line.size && line.data[name.size] == '{';
    buf_append_bytes(out, name);
    buf_printf(out, has_labels ? "{lane=\"%u\"," : "{lane=\"%u\"} ", lane);
    buf_append_bytes(out, rest);
    buf_u8(out, '\n');
}

/* The samples of one metric must be adjacent, so there is an item for each HELP line. */
static void collect_samples(struct items *all, struct bytes text, uint8_t lane)
{
    struct item *metric = NULL;
    bool is_new = false;
    while (text.size) {
        struct bytes line = bytes_cut(&text, "\n");
        if (bytes_starts_with(line, "# HELP ")) {
            metric = items_find(all, line);
            is_new = !metric;
            if (is_new) metric = items_add(all, line);
        }
        if (!metric || !line.size) continue;
        if (line.data[0] != '#')
            put_sample(line, lane, &metric->text);
        else if (is_new)
            buf_printf(&metric->text, "%.*s\n", (int)line.size, (const char *)line.data);
    }
}

void lane_merge_metrics(struct bytes parts, struct buf *out)
{
    struct items all = {0};
    for (struct reader r = reader_of(parts); reader_remaining(&r) && !r.bad;) {
        uint8_t lane = reader_u8(&r);
        collect_samples(&all, reader_blob(&r), lane);
    }
    for (size_t i = 0; i < all.count; i++) buf_append_bytes(out, buf_bytes(&all.item[i]->text));
    items_deinit(&all);
}
