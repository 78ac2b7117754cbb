#include "node/core/settings.h"
#include "node/core/event_log.h"
#include "base/mem.h"
#include "redis/command/notify.h"
#include "ring/certificates.h"

/* Overrides the current values with the valid entries of a list. */
static void take_values(struct settings *all, struct bytes list)
{
    struct parameter p;
    struct setting_key key;
    int64_t number;
    for (struct reader r = reader_of(list); parameters_next(&r, &p);) {
        if (!setting_find(p.name, &key) || !setting_parse(key.row, p.value, &number, NULL))
            continue;
        size_t id = setting_id_of(key.row);
        if (id == setting_id_count()) continue;
        struct setting_value *v = &all->value[id];
        if (key.db < 0)
            v->number = number, v->text = p.value;
        else
            v->databases |= 1ull << key.db, v->of_database[key.db] = number;
    }
}

/* CONFIG SET checks only the bounds of the client's node, whose options may differ or change. */
static void enforce_bounds(struct settings *all)
{
    for (size_t id = 0; id < setting_id_count(); id++) {
        struct setting_value *v = &all->value[id];
        if (setting_at(id)->node_only ||
            setting_crosses_bound(setting_at(id), v->number, v->own_number))
            v->number = v->own_number, v->text = v->own_text;
    }
}

const struct bytes *settings_violated_bound(const struct node *n, struct bytes name,
                                            struct bytes text)
{
    struct setting_key key;
    int64_t number;
    if (!setting_find(name, &key) || key.row->bound == SETTING_UNBOUNDED ||
        !setting_parse(key.row, text, &number, NULL))
        return NULL;
    const struct setting_value *v = &n->cluster.settings->value[setting_id_of(key.row)];
    return setting_crosses_bound(key.row, number, v->own_number) ? &v->own_text : NULL;
}

void settings_refresh(struct node *n)
{
    struct settings *all = n->cluster.settings;
    for (size_t id = 0; id < setting_id_count(); id++) {
        struct setting_value *v = &all->value[id];
        v->text = bytes_str(setting_at(id)->initial);
        v->databases = 0;
        (void)setting_parse(setting_at(id), v->text, &v->number, NULL);
    }
    take_values(all, buf_bytes(&all->startup));
    for (struct setting_value *v = all->value; v < all->value + setting_id_count(); v++)
        v->own_number = v->number, v->own_text = v->text;
    take_values(all, buf_bytes(&all->cluster));
    enforce_bounds(all);
    all->generation++;

    /* These values are copied to modules that do not know the settings. */
    struct script_limits *limits = script_engine_limits(n->scripts.engine);
    uint64_t script_ms = (uint64_t)setting_number(n, SETTING_SCRIPT_TIME_MS);
    limits->time_ns = script_ms * MS;
    limits->steps = script_ms * 1000 * SCRIPT_STEPS_PER_US;
    n->pubsub.events = (uint32_t)setting_number(n, SETTING_EVENTS);
}

void settings_init(struct node *n)
{
    struct settings *all = n->cluster.settings =
        mem_zalloc(sizeof *all + setting_id_count() * sizeof *all->value);
    if (n->config.read_mode == NODE_READ_LEASE)
        parameters_append(&all->startup, BYTES("read-mode"), BYTES("lease"));
    SCOPED_BUF shared = {0}; /* cluster/file_edits.h puts these into the cluster map */
    struct parameter p;
    struct setting_key key;
    for (struct reader r = reader_of(n->config.startup_settings); parameters_next(&r, &p);)
        if (setting_find(p.name, &key) && key.row->cluster_only)
            parameters_append(&shared, p.name, BYTES(""));
    parameters_update(&all->startup, n->config.startup_settings, BYTES(""));
    parameters_update(&all->startup, BYTES(""), buf_bytes(&shared));
    settings_refresh(n);
}

void settings_free(struct node *n)
{
    struct settings *all = n->cluster.settings;
    buf_deinit(&all->cluster), buf_deinit(&all->startup);
    mem_free(all);
}

static void log_change(struct node *n, struct parameter p, const char *how)
{
    node_log(n, LOG_LEVEL_INFO, "cluster setting %.*s '%.*s' %s", (int)p.name.size,
             (const char *)p.name.data, (int)p.value.size, (const char *)p.value.data, how);
}

/* The event omits a value that is free text, because a client could put anything there. */
static void note_change(struct node *n, struct parameter p, bool removed)
{
    struct setting_key key;
    if (!n->lifecycle.started || !n->ring.epoch || !setting_find(p.name, &key)) return;
    struct bytes value = removed || key.row->kind == SETTING_TEXT ? BYTES("") : p.value;
    event_log_add(n, "setting", -1, -1, "the setting %.*s was %s%.*s", (int)p.name.size,
                  (const char *)p.name.data,
                  removed      ? "reset"
                  : value.size ? "set to "
                               : "changed",
                  (int)value.size, (const char *)value.data);
}

/* A joining node has no list yet, and does not report the earlier revocations. */
static void note_certificate(struct node *n, const struct certificate *c)
{
    if (c->state == CERTIFICATE_REVOKED && n->cluster.settings->epoch)
        node_log_event(n, LOG_LEVEL_INFO, "node",
                       "the certificate of a removed host is revoked; its key is %s", c->key_id);
    else if (c->state == CERTIFICATE_OWNED && c->disk == n->identity.disk)
        node_log(n, LOG_LEVEL_INFO, "this host's certificate is recorded; its key is %s",
                 c->key_id);
}

/* Logs how the cluster's new list differs from the old one. At startup, that is the whole list. */
static void log_changes(struct node *n, struct bytes list)
{
    const struct settings *all = n->cluster.settings;
    struct parameter p;
    struct certificate certificate;
    struct bytes other;
    for (struct reader r = reader_of(list); parameters_next(&r, &p);) {
        if (parameters_find(buf_bytes(&all->cluster), p.name, &other) &&
            bytes_equal(other, p.value))
            continue;
        if (certificate_parse(p, &certificate)) {
            if (n->lifecycle.started) note_certificate(n, &certificate);
            continue;
        }
        note_change(n, p, false);
        const struct bytes *own = settings_violated_bound(n, p.name, p.value);
        if (own) {
            node_log(n, LOG_LEVEL_WARN,
                     "cluster setting %.*s '%.*s' has no effect, because it is weaker than this "
                     "node's value %.*s; change the node's option, or use CONFIG RESET",
                     (int)p.name.size, (const char *)p.name.data, (int)p.value.size,
                     (const char *)p.value.data, (int)own->size, (const char *)own->data);
            continue;
        }
        bool overrides = parameters_find(buf_bytes(&all->startup), p.name, &other) &&
                         !bytes_equal(other, p.value);
        log_change(n, p,
                   overrides ? "overrides this node's option; CONFIG RESET removes it" : "applies");
    }
    for (struct reader r = reader_of(buf_bytes(&all->cluster)); parameters_next(&r, &p);) {
        if (parameters_find(list, p.name, &other) || certificate_parse(p, &certificate)) continue;
        note_change(n, p, true);
        log_change(n, p, "was removed");
    }
}

bool settings_apply_row(struct node *n, const struct ring_parameters *row)
{
    struct settings *all = n->cluster.settings;
    if (row->epoch <= all->epoch) return false;
    log_changes(n, row->list);
    all->epoch = row->epoch;
    buf_clear(&all->cluster);
    buf_append_bytes(&all->cluster, row->list);
    settings_refresh(n);
    return true;
}

struct bytes settings_lookup(const struct node *n, const struct setting *row, struct bytes name)
{
    const struct settings *all = n->cluster.settings;
    bool plain = bytes_equal(name, bytes_str(row->name));
    struct bytes text = bytes_str(plain ? row->initial : "");
    size_t id = setting_id_of(row);
    if (plain && id < setting_id_count()) return all->value[id].text;
    if (!parameters_find(buf_bytes(&all->cluster), name, &text))
        (void)parameters_find(buf_bytes(&all->startup), name, &text);
    return text;
}
