#include "features/backup/node/retention.h"

#include "node/cluster/cluster.h"
#include "node/core/settings.h"
#include "ring/parameters.h"
#include "features/backup/node/settings.h"

#include <stdio.h>

#define RETRY_NS (1000 * MS)

/* Returns true if the parameter is a node's record. */
static bool parse_record(struct parameter p, int64_t *node, int64_t *seconds)
{
    size_t prefix = strlen(PARAMETER_RETENTION_PREFIX);
    return bytes_starts_with(p.name, PARAMETER_RETENTION_PREFIX) &&
           bytes_to_i64(bytes_of(p.name.data + prefix, p.name.size - prefix), node) &&
           setting_parse(&backup_settings[SETTING_BACKUP_RETENTION_S], p.value, seconds, NULL);
}

static struct reader cluster_parameters(const struct node *n)
{
    return reader_of(buf_bytes(&n->cluster.settings->cluster));
}

/* ---- this node's record ---- */

static bool is_member(const struct node *n, int64_t node)
{
    NODE_FOR_EACH (n, id)
        if (id == node) return node_is_member(n, id);
    return false;
}

static int64_t longest_retention_s(const struct node *n);

/* The loss of a record of `seconds` would delete restore points without a confirmation. The former
 * retention therefore becomes the cluster's value, which only a forced CONFIG SET shortens. */
static void keep_retention(const struct node *n, int64_t seconds, struct buf *set)
{
    const struct setting *row = &backup_settings[SETTING_BACKUP_RETENTION_S];
    char text[REPLY_I64_MAX];
    int64_t now_s = setting_number(n, backup_setting(SETTING_BACKUP_RETENTION_S));
    if (!setting_crosses_bound(row, now_s, seconds) ||
        parameters_find(buf_bytes(set), bytes_str(row->name), &(struct bytes){}))
        return;
    size_t size = reply_format_i64(text, longest_retention_s(n));
    parameters_append(set, bytes_str(row->name), bytes_of(text, size));
}

static void warn_if_kept(struct node *n, struct retention_record *r, struct bytes set)
{
    const char *name = backup_settings[SETTING_BACKUP_RETENTION_S].name;
    long long own_s =
        n->cluster.settings->value[backup_setting(SETTING_BACKUP_RETENTION_S)].own_number;
    struct bytes kept;
    if (r->has_warned || !parameters_find(set, bytes_str(name), &kept)) return;
    r->has_warned = true;
    node_log(n, LOG_LEVEL_WARN,
             "%s stays %.*s, because this node's %lld would delete restore points; once all nodes "
             "have the new option, confirm it with `synod set %s %lld --force`",
             name, (int)kept.size, (const char *)kept.data, own_s, name, own_s);
}

/* Lists the changes that make this node's record correct. A node without a target has none. */
static void list_changes(const struct node *n, bool removes_former, struct buf *set,
                         struct buf *removed)
{
    const struct setting_value *v =
        &n->cluster.settings->value[backup_setting(SETTING_BACKUP_RETENTION_S)];
    bool wanted = n->config.backup_store, recorded = false;
    struct parameter p;
    int64_t node, seconds;
    for (struct reader r = cluster_parameters(n); parameters_next(&r, &p);) {
        if (!parse_record(p, &node, &seconds)) continue;
        bool own = node == n->identity.node;
        recorded |= own && seconds == v->own_number;
        bool removes = own ? !wanted : removes_former && !is_member(n, node);
        if (removes) parameters_append(removed, p.name, BYTES(""));
        if (own || removes) keep_retention(n, seconds, set);
    }
    if (!wanted || recorded) return;
    char name[SETTING_NAME_SIZE];
    (void)snprintf(name, sizeof name, PARAMETER_RETENTION_PREFIX "%u", n->identity.node);
    parameters_append(set, bytes_str(name), v->own_text);
}

static void on_reply(void *ctx, struct parsed_reply reply)
{
    struct retention_record *r = ctx;
    (void)reply; /* the cluster map shows the outcome */
    r->in_flight = false;
}

void retention_record_tick(struct node *n, struct retention_record *r)
{
    if (r->settings_generation == settings_generation(n) || !n->group_count || !n->ring.epoch ||
        !node_due(n, r->retry_at) || !ring_is_confirmed(n))
        return;
    struct buf set = {0}, removed = {0};
    list_changes(n, !r->settings_generation, &set, &removed);
    if (!set.size && !removed.size) {
        r->settings_generation = settings_generation(n);
        return;
    }
    warn_if_kept(n, r, buf_bytes(&set));
    r->retry_at = n->now + RETRY_NS;
    node_schedule_tick(n, r->retry_at);
    if (!r->in_flight) {
        struct bytes words[] = {BYTES("config"), buf_bytes(&set), buf_bytes(&removed)};
        r->in_flight = true;
        ring_send_command(n, words, 3, on_reply, r);
    }
    buf_deinit(&set), buf_deinit(&removed);
}

/* ---- pruning ---- */

static int64_t longest_retention_s(const struct node *n)
{
    int64_t longest = setting_number(n, backup_setting(SETTING_BACKUP_RETENTION_S)), node, seconds;
    struct parameter p;
    for (struct reader r = cluster_parameters(n); parameters_next(&r, &p);)
        if (parse_record(p, &node, &seconds) &&
            setting_crosses_bound(&backup_settings[SETTING_BACKUP_RETENTION_S], longest, seconds))
            longest = seconds;
    return longest;
}

/* Also keeps as many full backups as the schedule makes within the retention. Otherwise one start
 * with a clock that is far ahead would expire the whole history. The schedule of the node's own
 * option counts too, so that a client cannot turn this rule off. */
struct retention retention_of(const struct node *n)
{
    const struct setting_value *v =
        &n->cluster.settings->value[backup_setting(SETTING_BACKUP_FULL_INTERVAL_S)];
    int64_t retention_s = longest_retention_s(n), interval_s = v->number;
    if (v->own_number && (!interval_s || v->own_number < interval_s)) interval_s = v->own_number;
    int64_t fulls = interval_s ? retention_s / interval_s : 0;
    if (fulls > CATALOG_FULLS_MAX / 2) fulls = CATALOG_FULLS_MAX / 2;
    return (struct retention){.fulls = (uint32_t)fulls, .duration_ms = 1000 * retention_s};
}

bool retention_admits_full(uint32_t full_count, bool ends_gap)
{
    return full_count < (ends_gap ? CATALOG_FULLS_MAX : CATALOG_FULLS_MAX / 4 * 3);
}
