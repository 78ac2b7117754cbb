#include "node/report/lane_merge.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"
#include "node/report/info_fields.h"

#include <stdio.h>
#include <stdlib.h>

/* ---- named texts in the order of their first use ---- */

struct item {
    struct bytes name;
    struct buf text;
    struct field first;         /* the value of the first lane that has the INFO field */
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

/* The first matching pattern decides. The other counters are added up, and so are the gauges with
 * `adds_up`. */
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
     "groups_led replicas_* snapshot_pins job_*"},
    {MERGE_MAX, "disk_full encryption_reload_failed encryption_plaintext_dirs wal_write_us_* "
                "connected_slaves snapshot_freeze_* object_ids_used_ppm data_time_ahead_ms"},
    {MERGE_MIN, "encrypted_ppm absence_limit_ms"},
};

static enum merge rule_for(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        for (struct bytes rest = bytes_str(rules[i].patterns); rest.size;)
            if (bytes_glob(take_until(&rest, " "), name, false)) return rules[i].how;
    const struct info_field *f = info_field_named(name);
    return f && (f->type == INFO_COUNTER || f->adds_up) ? MERGE_SUM : MERGE_FIRST;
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

static struct number number_of(const struct field *f)
{
    if (f->kind == FIELD_IS_TEXT) return number_parse(f->text);
    if (f->kind == FIELD_IS_MILLIONTHS) return (struct number){(double)f->number / 1e6, 6};
    return (struct number){f->kind == FIELD_IS_SIGNED ? (double)(int64_t)f->number
                                                      : (double)f->number};
}

/* The result has the unit and the decimals of `n`. */
static struct number merge_numbers(enum merge how, struct number n, struct number m)
{
    double other = m.value * unit_bytes(m.unit) / unit_bytes(n.unit);
    if (how == MERGE_SUM)
        n.value += other;
    else if ((how == MERGE_MAX) == (other > n.value))
        n.value = other;
    return n;
}

static void put_number(struct number n, struct buf *out)
{
    buf_printf(out, "%.*f%s", n.decimals, n.value, n.unit);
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
        if (bytes_equal(name, BYTES("usec_per_call"))) {
            buf_printf(out, "%.2f", first > 0 ? previous / first : 0);
            continue;
        }
        enum merge how = bytes_equal(name, BYTES("avg_ttl")) ? MERGE_MAX : MERGE_SUM;
        struct number merged = merge_numbers(how, number_parse(x), number_parse(y));
        put_number(merged, out);
        previous = merged.value;
        if (is_first) first = previous;
    }
}

/* A field's item holds the values of the later lanes, each as a blob. A name may repeat within one
 * lane, as `module` does, so the first lane's fields always get items of their own. */
static void collect_field(struct items *all, const struct field *f, bool is_first,
                          const struct item **section)
{
    bool is_heading = f->kind == FIELD_IS_HEADING;
    if (!*section && !is_heading) return;
    struct item *item = is_first ? NULL : items_find(all, f->name);
    if (!item) {
        item = items_add(all, f->name);
        item->section = is_heading ? NULL : *section;
        item->first = *f;
    } else if (!is_heading) {
        buf_blob(&item->text, f->text);
    }
    if (is_heading) *section = item;
}

/* Removes the first field from the INFO text of another process. Returns false at the end. */
static bool parse_field(struct bytes *text, struct field *out)
{
    while (text->size) {
        struct bytes value = take_until(text, "\r\n"), name = take_until(&value, ":");
        if (bytes_starts_with(name, "# "))
            *out = (struct field){FIELD_IS_HEADING, bytes_of(name.data + 2, name.size - 2)};
        else
            *out = (struct field){FIELD_IS_TEXT, name, .text = value};
        if (name.size) return true;
    }
    return false;
}

void lane_parse_info(struct bytes text, struct fields *out)
{
    for (struct field f; parse_field(&text, &f);) fields_add(out, &f);
}

/* Without maxmemory, used_memory is the memory of a process instead of the cluster's data. */
static bool is_process_memory(const struct items *all, struct bytes name)
{
    if (!bytes_equal(name, BYTES("used_memory")) && !bytes_equal(name, BYTES("used_memory_human")))
        return false;
    const struct item *limit = items_find(all, BYTES("maxmemory"));
    return limit && number_of(&limit->first).value < 1;
}

static void put_merged(enum merge how, const struct item *field, struct buf *out)
{
    struct reader later = reader_of(buf_bytes(&field->text));
    if (how != MERGE_PAIRS) {
        struct number n = number_of(&field->first);
        while (reader_remaining(&later))
            n = merge_numbers(how, n, number_parse(reader_blob(&later)));
        return put_number(n, out);
    }
    SCOPED_BUF pairs = buf_copy(field->first.text);
    while (reader_remaining(&later)) {
        struct buf next = {0};
        merge_pairs(buf_bytes(&pairs), reader_blob(&later), &next);
        buf_deinit(&pairs);
        pairs = next;
    }
    buf_append_bytes(out, buf_bytes(&pairs));
}

static void add_merged(const struct items *all, const struct item *field, struct fields *out)
{
    SCOPED_BUF text = {0};
    enum merge how = MERGE_FIRST;
    if (field->text.size) /* the search for a rule is slow */
        how = is_process_memory(all, field->name) ? MERGE_SUM : rule_for(field->name);
    if (how == MERGE_FIRST) return fields_add(out, &field->first);
    put_merged(how, field, &text);
    fields_add(out, &(struct field){FIELD_IS_TEXT, field->name, .text = buf_bytes(&text)});
}

void lane_merge_info(struct bytes parts, struct buf *out)
{
    SCOPED_FIELDS merged = {0};
    struct items all = {0};
    const struct item *section = NULL;
    struct field f;
    struct reader r = reader_of(parts);
    (void)reader_u8(&r);
    for (struct reader own = reader_of(reader_blob(&r)); fields_next(&own, &f);)
        collect_field(&all, &f, true, &section);
    while (reader_remaining(&r) && !r.bad) {
        (void)reader_u8(&r);
        section = NULL;
        for (struct bytes text = reader_blob(&r); parse_field(&text, &f);)
            collect_field(&all, &f, false, &section);
    }
    for (size_t i = 0; i < all.count; i++) {
        const struct item *heading = all.item[i];
        if (heading->section) continue;
        fields_add(&merged, &heading->first);
        for (size_t k = i; k < all.count; k++)
            if (all.item[k]->section == heading) add_merged(&all, all.item[k], &merged);
    }
    fields_put_text(&merged, out);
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
