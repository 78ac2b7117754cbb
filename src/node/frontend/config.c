/* The CONFIG command, which reads and changes the settings of a running node. */
#include "node/frontend/server_commands.h"
#include "redis/command/notify.h"
#include "base/mem.h"
#include "base/quantity.h"

struct setting {
    const char *name;
    void (*get)(struct node *n, struct buf *out);
    bool (*set)(struct node *n, struct bytes value);
    /* If not NULL, the setting is cluster-wide. This function changes it, and `set` only validates
     * the value. */
    void (*set_cluster_wide)(struct local_context *l, struct bytes value);
    const char *help; /* For docs/reference/configuration.md; states the unit and the default. */
};

static void get_empty(struct node *n, struct buf *out)
{
    (void)n, (void)out;
}

static void get_no(struct node *n, struct buf *out)
{
    (void)n;
    buf_append_bytes(out, BYTES("no"));
}

static void get_yes(struct node *n, struct buf *out)
{
    (void)n;
    buf_append_bytes(out, BYTES("yes"));
}

static void get_always(struct node *n, struct buf *out)
{
    (void)n;
    buf_append_bytes(out, BYTES("always"));
}

static void get_colocate(struct node *n, struct buf *out)
{
    if (n->identity.node) buf_printf(out, "%s", colocation_name(&n->identity.colocation));
}

static void get_databases(struct node *n, struct buf *out)
{
    buf_printf(out, "%u", node_databases(n));
}

static void get_maxmemory(struct node *n, struct buf *out)
{
    (void)n;
    buf_append_bytes(out, BYTES("0"));
}

static void get_policy(struct node *n, struct buf *out)
{
    (void)n;
    buf_append_bytes(out, BYTES("noeviction"));
}

static void get_cluster(struct node *n, struct buf *out)
{
    buf_append_bytes(out, bytes_str(node_has_peers(n) ? "yes" : "no"));
}

static void get_bind(struct node *n, struct buf *out)
{
    const char *at = n->config.bind.client ? n->config.bind.client : n->advertised.client;
    if (strchr(at, '/')) at = strrchr(at, '/') + 1;
    buf_append(out, at, (size_t)(strrchr(at, ':') - at));
}

static void get_port(struct node *n, struct buf *out)
{
    const char *colon = strrchr(n->advertised.client, ':');
    buf_append_bytes(out, bytes_str(colon ? colon + 1 : "0"));
}

static void get_tls_port(struct node *n, struct buf *out)
{
    buf_append_bytes(out,
                     bytes_str(n->config.bind.tls ? strrchr(n->config.bind.tls, ':') + 1 : "0"));
}

static void get_clients(struct node *n, struct buf *out)
{
    buf_printf(out, "%u", n->config.clients_max);
}

static bool set_clients(struct node *n, struct bytes value)
{
    int64_t v;
    if (!bytes_to_i64(value, &v) || v < 1 || v > n->config.clients_limit) return false;
    n->config.clients_max = (uint32_t)v;
    return true;
}

static void get_tracked(struct node *n, struct buf *out)
{
    buf_printf(out, "%llu", (unsigned long long)n->frontend.tracking->keys_max);
}

static bool set_tracked(struct node *n, struct bytes value)
{
    int64_t limit;
    if (!bytes_to_i64(value, &limit) || limit < 0) return false;
    n->frontend.tracking->keys_max = (uint64_t)limit;
    return true;
}

static void get_slow(struct node *n, struct buf *out)
{
    buf_printf(out, "%lld", (long long)n->frontend.slowlog.micros);
}

static bool set_slow(struct node *n, struct bytes value)
{
    return bytes_to_i64(value, &n->frontend.slowlog.micros);
}

static void get_slow_max(struct node *n, struct buf *out)
{
    buf_printf(out, "%llu", (unsigned long long)n->frontend.slowlog.max);
}

static bool set_slow_max(struct node *n, struct bytes value)
{
    int64_t max;
    if (!bytes_to_i64(value, &max) || max < 0) return false;
    n->frontend.slowlog.max = max < SLOW_ENTRIES ? (uint64_t)max : SLOW_ENTRIES;
    if (n->frontend.slowlog.count > n->frontend.slowlog.max)
        n->frontend.slowlog.count = n->frontend.slowlog.max ? n->frontend.slowlog.count : 0;
    return true;
}

static void get_idle(struct node *n, struct buf *out)
{
    buf_printf(out, "%llu", (unsigned long long)(n->clients.idle_timeout_ns / (1000 * MS)));
}

static bool set_idle(struct node *n, struct bytes value)
{
    int64_t seconds;
    if (!bytes_to_i64(value, &seconds) || seconds < 0 || seconds > 1000000000) return false;
    n->clients.idle_timeout_ns = (uint64_t)seconds * 1000 * MS;
    return true;
}

static void get_begin_max(struct node *n, struct buf *out)
{
    buf_printf(out, "%lld", (long long)n->frontend.begin_timeout_ms_max);
}

static bool set_begin_max(struct node *n, struct bytes value)
{
    int64_t ms;
    if (!bytes_to_i64(value, &ms) || ms < 1 || ms > TXN_SESSION_TIMEOUT_MS_MAX) return false;
    n->frontend.begin_timeout_ms_max = ms;
    return true;
}

/* Parses a size in bytes, which may have a unit, as in "2gb". */
static bool parse_size(struct bytes value, uint64_t *bytes)
{
    char text[QUANTITY_TEXT_SIZE] = "", error[QUANTITY_ERROR_SIZE];
    if (!value.size || value.size >= sizeof text || memchr(value.data, 0, value.size)) return false;
    memcpy(text, value.data, value.size);
    return quantity_parse(text, QUANTITY_BYTES, bytes, error);
}

static void get_budget(struct node *n, struct buf *out)
{
    buf_printf(out, "%llu", (unsigned long long)n->config.budget_bytes);
}

static bool set_budget(struct node *n, struct bytes value)
{
    uint64_t bytes;
    if (!parse_size(value, &bytes) || (bytes && bytes < BUDGET_MIN)) return false;
    budget_set(n, bytes);
    return true;
}

static void get_snapshot_rate(struct node *n, struct buf *out)
{
    buf_printf(out, "%llu", (unsigned long long)n->config.snapshot_rate);
}

static bool set_snapshot_rate(struct node *n, struct bytes value)
{
    uint64_t rate;
    if (!parse_size(value, &rate)) return false;
    node_limit_snapshots(n, rate);
    return true;
}

static void get_read_mode(struct node *n, struct buf *out)
{
    buf_append_bytes(out, bytes_str(n->config.read_mode == NODE_READ_QUORUM ? "quorum" : "lease"));
}

static bool set_read_mode(struct node *n, struct bytes value)
{
    bool quorum = bytes_equal_nocase(value, "quorum");
    if (!quorum && !bytes_equal_nocase(value, "lease")) return false;
    n->config.read_mode = quorum ? NODE_READ_QUORUM : NODE_READ_LEASE;
    return true;
}

static void get_script_time(struct node *n, struct buf *out)
{
    uint64_t ns = script_engine_limits(n->scripts.engine)->time_ns;
    buf_printf(out, "%llu", (unsigned long long)(ns / MS));
}

/* A longer script could not finish within the deadline of its request. */
static bool set_script_time(struct node *n, struct bytes value)
{
    int64_t ms;
    if (!bytes_to_i64(value, &ms) || ms < 1 || ms > 5000) return false;
    struct script_limits *l = script_engine_limits(n->scripts.engine);
    l->time_ns = (uint64_t)ms * MS;
    l->steps = (uint64_t)ms * 1000 * SCRIPT_STEPS_PER_US;
    return true;
}

static void get_scripting(struct node *n, struct buf *out)
{
    (n->config.scripting_disabled ? get_no : get_yes)(n, out);
}

static void get_protected(struct node *n, struct buf *out)
{
    (n->config.protected_mode ? get_yes : get_no)(n, out);
}

static bool set_protected(struct node *n, struct bytes value)
{
    bool yes = bytes_equal_nocase(value, "yes");
    if (!yes && !bytes_equal_nocase(value, "no")) return false;
    n->config.protected_mode = yes;
    return true;
}

static void get_events(struct node *n, struct buf *out)
{
    notify_format_flags(n->ring.events, out);
}

static bool check_events(struct node *n, struct bytes value)
{
    (void)n;
    return notify_parse_flags(value, &(uint16_t){0});
}

static void set_cluster_events(struct local_context *l, struct bytes value)
{
    cluster_config_change(l, (struct bytes[]){BYTES("events"), value}, 2);
}

static bool check_password(struct node *n, struct bytes value)
{
    (void)n;
    return value.size <= NODE_PASSWORD_MAX;
}

static void get_bulk(struct node *n, struct buf *out)
{
    (void)n;
    buf_printf(out, "%u", RESP_BULK_MAX);
}

static void get_acl_log_max(struct node *n, struct buf *out)
{
    buf_printf(out, "%llu", (unsigned long long)n->access.denials_max);
}

static bool set_acl_log_max(struct node *n, struct bytes value)
{
    int64_t limit;
    if (!bytes_to_i64(value, &limit) || limit < 0 || limit > 10000) return false;
    n->access.denials_max = (uint64_t)limit;
    return true;
}

static void get_channels(struct node *n, struct buf *out)
{
    (void)n;
    buf_append_bytes(out, BYTES("resetchannels"));
}

static const struct setting settings[] = {
    {"acl-pubsub-default", get_channels,
     .help = "Always resetchannels: a new ACL user may use no pub/sub channel."},
    {"acllog-max-len", get_acl_log_max, set_acl_log_max,
     .help = "The most entries in ACL LOG, from 0 to 10000. Default: 128."},
    {"appendfsync", get_always, .help = "Fixed at always: a write is durable before its reply."},
    {"appendonly", get_yes, .help = "Always yes, because every write goes to the write-ahead log."},
    {"begin-timeout-max", get_begin_max, set_begin_max,
     .help = "The longest timeout that BEGIN may request, in milliseconds, from 1 to 3600000. "
             "Default: 3600000."},
    {"busy-reply-threshold", get_script_time, set_script_time,
     .help =
         "The limit on the CPU time of a script in milliseconds, from 1 to 5000. Default: 5000."},
    {"cluster-enabled", get_cluster,
     .help = "yes if the cluster has other nodes, and otherwise no."},
    {"bind", get_bind, .help = "The host of the address on which the node listens for clients."},
    {"daemonize", get_no, .help = "Always no."},
    {"replicaof", get_empty, .help = "Always empty, because synod does not use Redis replication."},
    {"slaveof", get_empty, .help = "Another name for replicaof."},
    {"colocate", get_colocate, .help = "The cluster's colocation rules, or none. See --colocate."},
    {"databases", get_databases, .help = "The value of --databases."},
    {"lua-time-limit", get_script_time, set_script_time,
     .help = "Another name for busy-reply-threshold."},
    {"maxclients", get_clients, set_clients,
     .help = "The most client connections. The limit on open files caps it. Default: 10000."},
    {"maxmemory", get_maxmemory,
     .help = "Always 0, because data is stored on disk. See node-memory."},
    {"maxmemory-clients", get_maxmemory, .help = "Always 0. See node-memory."},
    {"maxmemory-policy", get_policy, .help = "Always noeviction: synod never evicts keys."},
    {"node-memory", get_budget, set_budget,
     .help = "The memory budget in bytes or with a unit such as 2gb: at least 256mb, or 0 for no "
             "limit. Default: the value of --memory."},
    {"notify-keyspace-events", get_events, check_events, set_cluster_events,
     .help = "The classes of keyspace events to publish, with the same letters as in Redis. "
             "Default: empty (no events)."},
    {"port", get_port, .help = "The advertised client port."},
    {"protected-mode", get_protected, set_protected,
     .help = "With yes, the node accepts only local clients while no password is set. Default: the "
             "value of --protected-mode."},
    {"proto-max-bulk-len", get_bulk,
     .help = "The longest argument of a command, in bytes. Always 33554432."},
    {"read-mode", get_read_mode, set_read_mode,
     .help = "lease or quorum. Default: the value of --read-mode."},
    {"requirepass", get_empty, check_password, acl_set_default_password,
     .help = "The password of the default user, at most 512 bytes. CONFIG GET never reveals it. "
             "Default: the value of --requirepass."},
    {"scripting", get_scripting, .help = "The value of --scripting."},
    {"slowlog-log-slower-than", get_slow, set_slow,
     .help = "The duration in microseconds from which a command enters SLOWLOG. A negative value "
             "disables the log. Default: 10000."},
    {"slowlog-max-len", get_slow_max, set_slow_max,
     .help = "The most entries in SLOWLOG, at most 128. Default: 128."},
    {"snapshot-rate", get_snapshot_rate, set_snapshot_rate,
     .help = "The most bytes per second for each snapshot that the node sends to another replica. "
             "A unit is accepted, as in 50mb. Default: 0 (no limit)."},
    {"timeout", get_idle, set_idle,
     .help = "The idle time in seconds after which a client is disconnected. Default: 0 (never)."},
    {"tls-port", get_tls_port, .help = "The value of --tls-port, or 0."},
    {"tracking-table-max-keys", get_tracked, set_tracked,
     .help = "The most keys that the node tracks for client-side caching; 0 means no limit. "
             "Default: 1000000."},
    {"cluster-announce-ip", get_empty, .help = "Always empty. See --announce."},
    {"replica-read-only", get_no, .help = "Always no, because every node accepts writes."},
};
#define SETTING_COUNT (sizeof settings / sizeof *settings)

/* Redis settings that tools and test suites change but that have no effect in synod, such as the
 * encoding of small collections and background work. Their values are stored, and CONFIG GET
 * returns them. */
static const struct ignored_setting {
    const char *name, *value;
} ignored_settings[] = {
    {"active-expire-effort", "1"},
    {"activedefrag", "no"},
    {"activerehashing", "yes"},
    {"aof-use-rdb-preamble", "yes"},
    {"client-output-buffer-limit",
     "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"},
    {"client-query-buffer-limit", "1073741824"},
    {"hash-max-listpack-entries", "512"},
    {"hash-max-listpack-value", "64"},
    {"hash-max-ziplist-entries", "512"},
    {"hash-max-ziplist-value", "64"},
    {"hll-sparse-max-bytes", "3000"},
    {"latency-monitor-threshold", "0"},
    {"latency-tracking", "yes"},
    {"lazyfree-lazy-eviction", "no"},
    {"lazyfree-lazy-expire", "no"},
    {"lazyfree-lazy-server-del", "no"},
    {"lazyfree-lazy-user-del", "no"},
    {"lazyfree-lazy-user-flush", "no"},
    {"list-compress-depth", "0"},
    {"list-max-listpack-size", "-2"},
    {"list-max-ziplist-size", "-2"},
    {"maxmemory-samples", "5"},
    {"repl-diskless-sync", "yes"},
    {"save", ""},
    {"set-max-intset-entries", "512"},
    {"set-max-listpack-entries", "128"},
    {"set-max-listpack-value", "64"},
    {"stream-node-max-bytes", "4096"},
    {"stream-node-max-entries", "100"},
    {"tcp-keepalive", "300"},
    {"zset-max-listpack-entries", "128"},
    {"zset-max-listpack-value", "64"},
    {"zset-max-ziplist-entries", "128"},
    {"zset-max-ziplist-value", "64"},
};
#define IGNORED_COUNT           (sizeof ignored_settings / sizeof *ignored_settings)
#define IGNORED_VALUE_BYTES_MAX 256

static const char *ignored_value(const struct node *n, size_t i)
{
    return n->frontend.ignored_settings && n->frontend.ignored_settings[i]
               ? n->frontend.ignored_settings[i]
               : ignored_settings[i].value;
}

/* Returns the index of an ignored setting, or IGNORED_COUNT if the name is not one of them. */
static size_t ignored_find(struct bytes name)
{
    size_t i = 0;
    while (i < IGNORED_COUNT && !bytes_equal_nocase(name, ignored_settings[i].name)) i++;
    return i;
}

static void ignored_set(struct node *n, size_t i, struct bytes value)
{
    if (!n->frontend.ignored_settings)
        n->frontend.ignored_settings =
            mem_zalloc(IGNORED_COUNT * sizeof *n->frontend.ignored_settings);
    mem_free(n->frontend.ignored_settings[i]);
    n->frontend.ignored_settings[i] = mem_zalloc(value.size + 1);
    if (value.size) memcpy(n->frontend.ignored_settings[i], value.data, value.size);
}

void config_describe(struct buf *out)
{
    for (const struct setting *s = settings; s < settings + SETTING_COUNT; s++) {
        const char *scope = s->set_cluster_wide ? "cluster" : s->set ? "node" : "read-only";
        buf_printf(out, "%s\t%s\t%s\n", s->name, scope, s->help);
    }
    for (size_t i = 0; i < IGNORED_COUNT; i++)
        buf_printf(out, "%s\tignored\t%s\n", ignored_settings[i].name, ignored_settings[i].value);
}

void config_deinit(struct node *n)
{
    for (size_t i = 0; i < IGNORED_COUNT && n->frontend.ignored_settings; i++)
        mem_free(n->frontend.ignored_settings[i]);
    mem_free(n->frontend.ignored_settings);
}

#define GET_PATTERNS_MAX 8192u /* bytes; each pattern is matched against every setting's name */

static bool setting_matches(const struct local_context *l, const char *name)
{
    for (uint32_t i = 2; i < l->a->count; i++)
        if (bytes_glob(l->a->v[i], bytes_str(name), true)) return true;
    return false;
}

/* Returns the name of setting `i` among those that the host program provides
 * (node_config.settings), or NULL past the last one. */
static const char *host_setting_name(const struct node *n, size_t i)
{
    return n->config.settings && i < NODE_SETTINGS_MAX ? n->config.settings->name[i] : NULL;
}

/* Returns the index of a setting of the host program, or SIZE_MAX if the name is not one of
 * them. */
static size_t host_setting_find(const struct node *n, struct bytes name)
{
    for (size_t i = 0; host_setting_name(n, i); i++)
        if (bytes_equal_nocase(name, host_setting_name(n, i))) return i;
    return SIZE_MAX;
}

/* Applies all host settings of a CONFIG SET in one call, because a certificate and its key must
 * change together. Returns false after writing an error. */
static bool host_setting_set(struct local_context *l)
{
    const struct bytes *value[NODE_SETTINGS_MAX] = {0};
    char error[512];
    bool any = false;
    for (uint32_t i = 2; i < l->a->count; i += 2) {
        size_t at = host_setting_find(l->n, l->a->v[i]);
        if (at != SIZE_MAX) value[at] = &l->a->v[i + 1], any = true;
    }
    if (!any || l->n->config.settings->set(l->n->config.callbacks.ctx, value, error, sizeof error))
        return true;
    return reply_errorf(l->out, "ERR CONFIG SET failed - %s", error), false;
}

static void local_config_get(struct local_context *l)
{
    size_t count = 0, pattern_bytes = 0;
    for (uint32_t i = 2; i < l->a->count; i++) pattern_bytes += l->a->v[i].size + 1;
    if (pattern_bytes > GET_PATTERNS_MAX)
        return reply_errorf(l->out,
                            "ERR the patterns of CONFIG GET may have at most %u bytes in total",
                            GET_PATTERNS_MAX);
    for (size_t i = 0; host_setting_name(l->n, i); i++)
        count += setting_matches(l, host_setting_name(l->n, i));
    for (size_t i = 0; i < SETTING_COUNT; i++) count += setting_matches(l, settings[i].name);
    for (size_t i = 0; i < IGNORED_COUNT; i++)
        count += setting_matches(l, ignored_settings[i].name);
    reply_map(l->out, count);
    for (size_t i = 0; host_setting_name(l->n, i); i++) {
        if (!setting_matches(l, host_setting_name(l->n, i))) continue;
        reply_bulk_str(l->out, host_setting_name(l->n, i));
        reply_bulk_str(l->out, l->n->config.settings->get(l->n->config.callbacks.ctx, i));
    }
    for (size_t i = 0; i < SETTING_COUNT; i++) {
        if (!setting_matches(l, settings[i].name)) continue;
        struct buf value = {0};
        settings[i].get(l->n, &value);
        reply_bulk_str(l->out, settings[i].name);
        reply_bulk(l->out, buf_bytes(&value));
        buf_deinit(&value);
    }
    for (size_t i = 0; i < IGNORED_COUNT; i++) {
        if (!setting_matches(l, ignored_settings[i].name)) continue;
        reply_bulk_str(l->out, ignored_settings[i].name);
        reply_bulk_str(l->out, ignored_value(l->n, i));
    }
}

static const struct setting *setting_find(struct bytes name)
{
    for (size_t i = 0; i < SETTING_COUNT; i++)
        if (bytes_equal_nocase(name, settings[i].name)) return &settings[i];
    return NULL;
}

static bool has_duplicate_name(const struct cmd_args *a)
{
    if (a->count / 2 > SETTING_COUNT + IGNORED_COUNT + NODE_SETTINGS_MAX) return true;
    for (uint32_t i = 2; i < a->count; i += 2)
        for (uint32_t j = 2; j < i; j += 2)
            if (bytes_compare_nocase(a->v[i], a->v[j]) == 0) return true;
    return false;
}

static bool reply_set_failed(struct local_context *l, struct bytes name, const char *why)
{
    reply_errorf(l->out, "ERR CONFIG SET failed (possibly related to argument '%.*s') - %s",
                 (int)name.size, (const char *)name.data, why);
    return false;
}

/* Applies the setting that argument `i` names, and appends its old value to `previous`. For a
 * cluster-wide setting, only validates the value and stores `i` in *cluster_wide_arg. Returns false
 * after writing an error. */
static bool set_one(struct local_context *l, uint32_t i, struct buf *previous,
                    uint32_t *cluster_wide_arg)
{
    struct bytes name = l->a->v[i], value = l->a->v[i + 1];
    const struct setting *s = setting_find(name);
    size_t at = ignored_find(name);
    if (host_setting_find(l->n, name) != SIZE_MAX) return true;
    if (at < IGNORED_COUNT && value.size <= IGNORED_VALUE_BYTES_MAX) {
        buf_append_bytes(previous, bytes_str(ignored_value(l->n, at)));
        return ignored_set(l->n, at, value), true;
    }
    if (!s) {
        reply_errorf(l->out, "ERR Unknown option or number of arguments for CONFIG SET - '%.*s'",
                     (int)(name.size < 64 ? name.size : 64), (const char *)name.data);
        return false;
    }
    s->get(l->n, previous);
    if (!s->set)
        return bytes_equal(buf_bytes(previous), value) ||
               reply_set_failed(l, name, "can't set immutable config");
    if (!s->set(l->n, value)) return reply_set_failed(l, name, "argument couldn't be parsed");
    if (s->set_cluster_wide && *cluster_wide_arg)
        return reply_error(l->out, "ERR CONFIG SET can change only one cluster-wide setting at a "
                                   "time; send a separate command for each"),
               false;
    if (s->set_cluster_wide) *cluster_wide_arg = i;
    return true;
}

static void restore_setting(struct node *n, struct bytes name, struct bytes previous)
{
    const struct setting *s = setting_find(name);
    if (ignored_find(name) < IGNORED_COUNT) ignored_set(n, ignored_find(name), previous);
    if (s && s->set) (void)s->set(n, previous);
}

/* CONFIG SET is atomic: if one setting fails, the earlier ones are restored. */
static void local_config_set(struct local_context *l)
{
    const struct cmd_args *a = l->a;
    uint32_t cluster_wide_arg = 0, i = 2;
    if (a->count % 2)
        return reply_error(l->out, "ERR wrong number of arguments for 'config|set' command");
    if (has_duplicate_name(a))
        return reply_error(l->out, "ERR CONFIG SET failed - duplicate parameter");
    struct buf *previous = mem_zalloc(a->count / 2 * sizeof *previous);
    while (i < a->count && set_one(l, i, &previous[i / 2], &cluster_wide_arg)) i += 2;
    bool done = i == a->count && host_setting_set(l);
    while (!done && (i -= 2)) restore_setting(l->n, a->v[i], buf_bytes(&previous[i / 2]));
    for (i = 0; i < a->count / 2; i++) buf_deinit(&previous[i]);
    mem_free(previous);
    if (done)
        cluster_wide_arg
            ? setting_find(a->v[cluster_wide_arg])->set_cluster_wide(l, a->v[cluster_wide_arg + 1])
            : reply_ok(l->out);
}

static void local_config_rewrite(struct local_context *l)
{
    reply_error(l->out, "ERR CONFIG REWRITE is not supported: synod does not rewrite its config "
                        "file; edit the file to make a setting permanent");
}

const struct local_handler config_handlers[] = {
    {"config|get", local_config_get},
    {"config|rewrite", local_config_rewrite},
    {"config|set", local_config_set},
    {0},
};
