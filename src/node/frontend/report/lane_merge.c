#include "node/frontend/report/lane_merge.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "node/frontend/report/info_fields.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- named texts in the order of their first use ---- */

struct item {
    struct bytes name;
    struct buf text;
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

/* Removes and returns the start of *rest, up to the first of `stops`, which is removed too. */
static struct bytes take_until(struct bytes *rest, const char *stops)
{
    size_t size = rest->size;
    for (const char *stop = stops; *stop && size; stop++) {
        const uint8_t *found = memchr(rest->data, *stop, size);
        if (found) size = (size_t)(found - rest->data);
    }
    struct bytes taken = bytes_of(rest->data, size);
    if (size < rest->size) size++;
    if (size) *rest = bytes_of(rest->data + size, rest->size - size);
    return taken;
}

/* ---- INFO ---- */

enum merge { MERGE_FIRST, MERGE_SUM, MERGE_MAX, MERGE_MIN, MERGE_PAIRS };

/* The first matching pattern decides. The other counters are added up. */
static const struct {
    enum merge how;
    const char *patterns;
} rules[] = {
    {MERGE_FIRST, "backup_*"}, /* every node reports the figures of the cluster */
    {MERGE_PAIRS, "db[0-9]* cmdstat_* errorstat_*"},
    {MERGE_MAX, "*_perc feed_readers*"},
    {MERGE_SUM,
     "lanes_up *_clients maxclients tracking_total_* used_memory_rss* used_memory_peak* "
     "used_memory_vm_eval used_memory_lua node_memory_budget memtable_* value_cache_* wal_segments "
     "wal_reserve_bytes wal_retained_bytes engine_*_bytes engine_keys_estimate "
     "engine_files_* engine_compactions_running instantaneous_ops_per_sec "
     "scripts_running transaction_queue_length master_repl_offset local_replicas "
     "groups_led replicas_* snapshot_pins search_backfills vector_cache_* job_*"},
    {MERGE_MAX, "disk_full encryption_reload_failed encryption_plaintext_dirs wal_write_us_* "
                "connected_slaves snapshot_freeze_* object_ids_used_ppm data_time_ahead_ms"},
    {MERGE_MIN, "encrypted_ppm absence_limit_ms"},
};

static enum merge rule_for(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        for (struct bytes rest = bytes_str(rules[i].patterns); rest.size;)
            if (bytes_glob(take_until(&rest, " "), name, false)) return rules[i].how;
    for (const struct info_field *f = info_fields; f->type != INFO_END; f++)
        if (f->type == INFO_COUNTER && f->name && bytes_equal(name, bytes_str(f->name)))
            return MERGE_SUM;
    return MERGE_FIRST;
}

/* A decimal number, which a unit may follow, as in "1.50M". */
struct number {
    double value;
    int decimals;
    char unit[8];
};

static struct number number_parse(struct bytes text)
{
    char copy[40], *end;
    snprintf(copy, sizeof copy, "%.*s", (int)(text.size < 32 ? text.size : 32),
             text.size ? (const char *)text.data : "");
    struct number n = {strtod(copy, &end)};
    const char *point = strchr(copy, '.');
    n.decimals = point && point < end ? (int)(end - point - 1) : 0;
    snprintf(n.unit, sizeof n.unit, "%s", end);
    return n;
}

static double unit_bytes(const char *unit)
{
    const char *units = "KMGTP", *at = unit[0] ? strchr(units, unit[0]) : NULL;
    return at ? (double)(1ull << 10 * (at - units + 1)) : 1;
}

static double merge_numbers(enum merge how, struct bytes a, struct bytes b, struct buf *out)
{
    struct number n = number_parse(a), m = number_parse(b);
    double other = m.value * unit_bytes(m.unit) / unit_bytes(n.unit);
    if (how == MERGE_SUM)
        n.value += other;
    else if ((how == MERGE_MAX) == (other > n.value))
        n.value = other;
    buf_printf(out, "%.*f%s", n.decimals, n.value, n.unit);
    return n.value;
}

/* Adds up two lists such as "calls=2,usec=6,usec_per_call=3.00". A mean is computed anew. */
static void merge_pairs(struct bytes a, struct bytes b, struct buf *out)
{
    double first = 0, previous = 0;
    for (bool is_first = true; a.size; is_first = false) {
        struct bytes name = take_until(&a, "="), x = take_until(&a, ",");
        (void)take_until(&b, "=");
        struct bytes y = take_until(&b, ",");
        buf_printf(out, "%s%.*s=", is_first ? "" : ",", (int)name.size, (const char *)name.data);
        if (bytes_equal(name, BYTES("usec_per_call")))
            buf_printf(out, "%.2f", first > 0 ? previous / first : 0);
        else
            previous = merge_numbers(bytes_equal(name, BYTES("avg_ttl")) ? MERGE_MAX : MERGE_SUM, x,
                                     y, out);
        if (is_first) first = previous;
    }
}

/* A field's item holds the values of all lanes, each as a blob. A name may repeat within one text,
 * as `module` does, so the first lane's fields always get items of their own. */
static void collect_fields(struct items *all, struct bytes text, bool is_first)
{
    const struct item *section = NULL;
    while (text.size) {
        struct bytes value = take_until(&text, "\r\n"), name = take_until(&value, ":");
        bool is_heading = bytes_starts_with(name, "#");
        if (!name.size || (!section && !is_heading)) continue;
        struct item *item = is_first ? NULL : items_find(all, name);
        if (!item) {
            item = items_add(all, name);
            item->section = is_heading ? NULL : section;
        }
        if (is_heading)
            section = item;
        else
            buf_blob(&item->text, value);
    }
}

/* Without maxmemory, used_memory is the memory of a process instead of the cluster's data. */
static bool is_process_memory(const struct items *all, struct bytes name)
{
    if (!bytes_equal(name, BYTES("used_memory")) && !bytes_equal(name, BYTES("used_memory_human")))
        return false;
    const struct item *limit = items_find(all, BYTES("maxmemory"));
    struct reader values = reader_of(limit ? buf_bytes(&limit->text) : BYTES(""));
    return bytes_equal(reader_blob(&values), BYTES("0"));
}

static void put_field(const struct items *all, const struct item *field, struct buf *out)
{
    struct reader values = reader_of(buf_bytes(&field->text));
    SCOPED_BUF merged = buf_copy(reader_blob(&values));
    enum merge how = MERGE_FIRST;
    if (reader_remaining(&values)) /* the search for a rule is slow */
        how = is_process_memory(all, field->name) ? MERGE_SUM : rule_for(field->name);
    while (how != MERGE_FIRST && reader_remaining(&values)) {
        struct buf next = {0};
        if (how == MERGE_PAIRS)
            merge_pairs(buf_bytes(&merged), reader_blob(&values), &next);
        else
            (void)merge_numbers(how, buf_bytes(&merged), reader_blob(&values), &next);
        buf_deinit(&merged);
        merged = next;
    }
    buf_append_bytes(out, field->name);
    buf_u8(out, ':');
    buf_append_bytes(out, buf_bytes(&merged));
    buf_append_bytes(out, BYTES("\r\n"));
}

void lane_merge_info(struct bytes parts, struct buf *out)
{
    struct items all = {0};
    for (struct reader r = reader_of(parts); reader_remaining(&r) && !r.bad;) {
        (void)reader_u8(&r);
        collect_fields(&all, reader_blob(&r), !all.count);
    }
    for (size_t i = 0; i < all.count; i++) {
        const struct item *heading = all.item[i];
        if (heading->section) continue;
        buf_printf(out, "%s%.*s\r\n", i ? "\r\n" : "", (int)heading->name.size,
                   (const char *)heading->name.data);
        for (size_t k = i; k < all.count; k++)
            if (all.item[k]->section == heading) put_field(&all, all.item[k], out);
    }
    items_deinit(&all);
}

/* ---- metrics ---- */

static void put_sample(struct bytes line, uint8_t lane, struct buf *out)
{
    struct bytes rest = line, name = take_until(&rest, "{ ");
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
        struct bytes line = take_until(&text, "\n");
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
