/* The CONFIG command. A parameter is one of these:
 *
 * - a cluster-wide setting (node/core/setting_table.h), or requirepass, which changes a user;
 * - a cluster-wide setting that changes alone: cluster-version, or one of
 * node/core/placement_settings.h;
 * - a setting of one machine, in the table below or from the host program (node_config.settings);
 * - a read-only fact, in the table below or among the agreed options (cluster/agreed_options.h).
 *
 * CONFIG SET validates all its arguments before it changes anything. It then makes one change to
 * the cluster map, or changes this node. It refuses to do both, which could not be atomic. */
#include "node/frontend/server_commands.h"
#include "node/cluster/agreed_options.h"
#include "node/cluster/cluster.h"
#include "node/core/hosts.h"
#include "node/frontend/client_bus.h"
#include "base/mem.h"
#include "base/quantity.h"
#include "node/cluster/zones.h"
#include "node/cluster/file_edits.h"
#include "node/core/settings.h"
#include "redis/command/notify.h"
#include "ring/layout.h"
#include "ring/parameters.h"
#include "node/core/placement_settings.h"

#define GET_PATTERNS_MAX 8192u /* bytes; each pattern is matched against every parameter's name */
#define SET_NAMES_MAX    256u  /* in one CONFIG SET or RESET */

/* ---- the parameters of one node ---- */

struct node_parameter {
    const char *name;
    void (*get)(struct node *n, struct buf *out); /* NULL: the value is `fixed` */
    /* Returns false if the value is invalid. Changes the node only if `apply` is set. NULL: the
     * parameter is read-only. */
    bool (*set)(struct node *n, struct bytes value, bool apply);
    const char *fixed;
    const char *help; /* For the reference page, and for the error if it is read-only. */
};

static void put_yes_no(bool yes, struct buf *out)
{
    buf_printf(out, "%s", yes ? "yes" : "no");
}

static void get_colocate(struct node *n, struct buf *out)
{
    if (n->identity.node) buf_printf(out, "%s", colocation_name(&n->identity.colocation));
}

static void get_zone(struct node *n, struct buf *out)
{
    buf_printf(out, "%s", node_availability_zone(n, n->identity.node));
}

static void get_databases(struct node *n, struct buf *out)
{
    buf_printf(out, "%u", node_databases(n));
}

static void get_bind(struct node *n, struct buf *out)
{
    const char *at = n->config.bind.client ? n->config.bind.client : n->advertised.client;
    if (strchr(at, '/')) at = strrchr(at, '/') + 1;
    buf_append(out, at, (size_t)(strrchr(at, ':') - at));
}

static void get_port(struct node *n, struct buf *out)
{
    struct hosts_address address = hosts_address(n, n->identity.node);
    const char *colon = strrchr(address.text, ':');
    buf_append_bytes(out, bytes_str(colon ? colon + 1 : "0"));
}

static void get_tls_port(struct node *n, struct buf *out)
{
    buf_append_bytes(out,
                     bytes_str(n->config.bind.tls ? strrchr(n->config.bind.tls, ':') + 1 : "0"));
}

static void get_scripting(struct node *n, struct buf *out)
{
    put_yes_no(!n->config.scripting_disabled, out);
}

static void get_bulk(struct node *n, struct buf *out)
{
    size_t request = node_size_limit(n, RESP_REQUEST_MAX);
    buf_printf(out, "%zu", request < RESP_BULK_MAX ? request : RESP_BULK_MAX);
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

static bool set_budget(struct node *n, struct bytes value, bool apply)
{
    uint64_t bytes;
    if (!parse_size(value, &bytes) || (bytes && bytes < BUDGET_MIN)) return false;
    if (apply) budget_set(n, bytes);
    return true;
}

static void get_snapshot_rate(struct node *n, struct buf *out)
{
    buf_printf(out, "%llu", (unsigned long long)n->config.snapshot_rate);
}

static bool set_snapshot_rate(struct node *n, struct bytes value, bool apply)
{
    uint64_t rate;
    if (!parse_size(value, &rate)) return false;
    if (apply) node_limit_snapshots(n, rate);
    return true;
}

static void get_io_threads(struct node *n, struct buf *out)
{
    uint32_t count = n->frontend.host_info.io_threads.count;
    buf_printf(out, "%u", count ? count : 1);
}

static void get_protected(struct node *n, struct buf *out)
{
    put_yes_no(n->config.protected_mode, out);
}

static bool set_protected(struct node *n, struct bytes value, bool apply)
{
    bool yes = bytes_equal_nocase(value, "yes");
    if (!yes && !bytes_equal_nocase(value, "no")) return false;
    if (apply) n->config.protected_mode = yes;
    return true;
}

static const struct node_parameter node_parameters[] = {
    {"acl-pubsub-default", .fixed = "resetchannels",
     .help = "Always resetchannels: a new ACL user may use no pub/sub channel."},
    {"aclfile", .fixed = "", .help = "The value of --aclfile."},
    {"appendfsync", .fixed = "always",
     .help = "Fixed at always: a write is durable before its reply."},
    {"appendonly", .fixed = "yes",
     .help = "Always yes, because every write goes to the write-ahead log."},
    {"availability-zone", get_zone, .help = "The value of --zone, or empty for the default zone."},
    {"bind", get_bind, .help = "The hosts on which the node listens for clients."},
    {"cluster-allow-reads-when-down", .fixed = "no",
     .help = "Always no: a read needs a majority of its group."},
    {"cluster-announce-ip", .fixed = "", .help = "Always empty. See --announce."},
    {"colocate", get_colocate, .help = "The cluster's colocation rules, or none. See --colocate."},
    {"daemonize", .fixed = "no", .help = "Always no."},
    {"databases", get_databases, .help = "The value of --databases."},
    {"dir", .fixed = "", .help = "The value of --dir, or else of --data."},
    {"enable-debug-command", .fixed = "yes", .help = "The value of --enable-debug-command."},
    {"io-threads", get_io_threads,
     .help = "The number of I/O threads that the node may use, or 1 for none. See --io-threads."},
    {"logfile", .fixed = "", .help = "The value of --logfile."},
    {"maxmemory-clients", .fixed = "0", .help = "Always 0. See node-memory."},
    {"min-replicas-to-write", .fixed = "0",
     .help = "Always 0, because every write already needs a majority of its group."},
    {"min-slaves-to-write", .fixed = "0", .help = "Another name for min-replicas-to-write."},
    {"no-appendfsync-on-rewrite", .fixed = "no",
     .help = "Always no: a write is durable before its reply."},
    {"node-memory", get_budget, set_budget,
     .help = "The memory budget in bytes or with a unit such as 2gb: at least 128mb, or 0 for no "
             "limit. Default: the value of --memory."},
    {"pidfile", .fixed = "", .help = "The value of --pidfile."},
    {"port", get_port, .help = "The advertised client port."},
    {"protected-mode", get_protected, set_protected,
     .help = "With yes, the node accepts only local clients while no password is set. Default: the "
             "value of --protected-mode."},
    {"proto-max-bulk-len", get_bulk,
     .help = "The longest argument of a command, in bytes: 33554432, or 8388608 on a small node."},
    {"replica-read-only", .fixed = "no", .help = "Always no, because every node accepts writes."},
    {"replicaof", .fixed = "",
     .help = "Always empty, because synod does not use Redis replication."},
    {"scripting", get_scripting, .help = "The value of --scripting."},
    {"slave-read-only", .fixed = "no", .help = "Another name for replica-read-only."},
    {"slaveof", .fixed = "", .help = "Another name for replicaof."},
    {"snapshot-rate", get_snapshot_rate, set_snapshot_rate,
     .help = "The most bytes per second for each snapshot that the node sends to another replica. "
             "A unit is accepted, as in 50mb. Default: 0 (no limit)."},
    {"tls-port", get_tls_port, .help = "The value of --tls-port, or 0."},
    {"unixsocket", .fixed = "", .help = "The value of --unixsocket."},
    {0},
};

static const struct node_parameter *node_parameter_find(struct bytes name)
{
    for (const struct node_parameter *p = node_parameters; p->name; p++)
        if (bytes_equal_nocase(name, p->name)) return p;
    return NULL;
}

/* The host program passes paths and similar facts among the startup settings. */
static void node_parameter_get(struct node *n, const struct node_parameter *p, struct buf *out)
{
    struct bytes given;
    if (parameters_find(buf_bytes(&n->cluster.settings->startup), bytes_str(p->name), &given))
        buf_append_bytes(out, given);
    else
        p->get ? p->get(n, out) : buf_append_bytes(out, bytes_str(p->fixed));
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

/* ---- the reference page ---- */

static void describe_setting(const struct setting *s, struct buf *out)
{
    if (!s->help) return buf_printf(out, "%s\tignored\t%s\n", s->name, s->initial);
    buf_printf(out, "%s\t%s\t%s", s->name, s->node_only ? "read-only" : "cluster", s->help);
    if (s->kind == SETTING_INTEGER && s->max && s->max < INT32_MAX)
        buf_printf(out, " Range: %lld to %lld.", (long long)s->min, (long long)s->max);
    if (s->bound == SETTING_AT_MOST_OWN)
        buf_printf(out, " CONFIG SET cannot exceed both the node's option and the default.");
    else if (s->bound != SETTING_UNBOUNDED)
        buf_printf(out, " CONFIG SET cannot go below the node's option, or else the default.");
    if (s->per_database) buf_printf(out, " `%s-dbN` sets it for database N.", s->name);
    if (s->alias) buf_printf(out, " Another name: `%s`.", s->alias);
    buf_printf(out, " Default: %s.\n", *s->initial ? s->initial : "empty");
}

void config_describe(struct buf *out)
{
    for (size_t i = 0; setting_at(i); i++) describe_setting(setting_at(i), out);
    for (const struct node_parameter *p = node_parameters; p->name; p++)
        buf_printf(out, "%s\t%s\t%s\n", p->name, p->set ? "node" : "read-only", p->help);
    for (size_t i = 0; i < PLACEMENT_SETTINGS; i++)
        buf_printf(out, "%s\tcluster, alone\t%s\n", placement_settings[i].name,
                   placement_settings[i].help);
    buf_printf(out, PARAMETER_AGREED_PREFIX
               "NAME\tread-only\tThe value that all nodes must have for one of these:");
    for (size_t i = 0; agreed_option_name(i); i++)
        buf_printf(out, " %s%s", agreed_option_name(i), agreed_option_name(i + 1) ? "," : ".\n");
    buf_printf(out, "cluster-version\tcluster, alone\tThe version of the formats in use. `synod "
                    "upgrade finish` raises it.\n");
    buf_printf(out,
               "requirepass\tcluster\tThe password of the default user, at most %d bytes. CONFIG "
               "GET never reveals it. Default: the value of --requirepass.\n",
               NODE_PASSWORD_MAX);
}

/* ---- CONFIG GET ---- */

/* The reply to a CONFIG GET, while it is built. */
struct listing {
    const struct cmd_args *a;
    struct buf pairs; /* a list of ring/parameters.h */
    size_t count;
};

static void list_if_wanted(struct listing *all, struct bytes name, struct bytes value)
{
    for (uint32_t i = 2; i < all->a->count; i++) {
        if (!bytes_glob(all->a->v[i], name, true)) continue;
        parameters_append(&all->pairs, name, value);
        all->count++;
        return;
    }
}

/* Lists the values of single databases, such as maxmemory-db1, that have been set. */
static void list_databases(struct node *n, const struct setting *s, struct listing *all)
{
    SCOPED_BUF name = {0};
    for (int db = 0; db < KEYS_DATABASES; db++) {
        buf_clear(&name);
        buf_printf(&name, "%s-db%d", s->name, db);
        struct bytes value = settings_lookup(n, s, buf_bytes(&name));
        if (value.size) list_if_wanted(all, buf_bytes(&name), value);
    }
}

static void list_setting(struct node *n, const struct setting *s, struct listing *all)
{
    SCOPED_BUF value = {0};
    if (s == &setting_table[SETTING_CLIENTS_MAX])
        buf_printf(&value, "%u", setting_clients_max(n));
    else
        buf_append_bytes(&value, settings_lookup(n, s, bytes_str(s->name)));
    list_if_wanted(all, bytes_str(s->name), buf_bytes(&value));
    if (s->alias) list_if_wanted(all, bytes_str(s->alias), buf_bytes(&value));
    if (s->per_database) list_databases(n, s, all);
}

static void list_map_fields(struct node *n, struct listing *all)
{
    SCOPED_BUF text = {0};
    struct layout_input layout;
    load_report_describe(n, &layout);
    uint32_t groups = layout_data_groups(&layout);
    mem_free(layout.group);
    for (size_t i = 0; i < PLACEMENT_SETTINGS; i++, buf_clear(&text)) {
        placement_setting_get(&placement_settings[i], &n->ring, groups, &text);
        list_if_wanted(all, bytes_str(placement_settings[i].name), buf_bytes(&text));
    }
    for (size_t i = 0; agreed_option_name(i); i++, buf_clear(&text)) {
        buf_printf(&text, PARAMETER_AGREED_PREFIX "%s", agreed_option_name(i));
        if (n->ring.cluster_version)
            list_if_wanted(all, buf_bytes(&text), agreed_option_recorded(n, i));
    }
    buf_printf(&text, "%u", n->ring.cluster_version);
    list_if_wanted(all, BYTES("cluster-version"), buf_bytes(&text));
}

static void list_all(struct node *n, struct listing *all)
{
    SCOPED_BUF value = {0};
    for (size_t i = 0; host_setting_name(n, i); i++)
        list_if_wanted(all, bytes_str(host_setting_name(n, i)),
                       bytes_str(n->config.settings->get(n->config.callbacks.ctx, i)));
    for (const struct node_parameter *p = node_parameters; p->name; p++) {
        buf_clear(&value);
        node_parameter_get(n, p, &value);
        list_if_wanted(all, bytes_str(p->name), buf_bytes(&value));
    }
    list_if_wanted(all, BYTES("requirepass"), BYTES(""));
    for (size_t i = 0; setting_at(i); i++) list_setting(n, setting_at(i), all);
    if (n->ring.epoch && n->group_count) list_map_fields(n, all);
}

static void local_config_get(struct local_context *l)
{
    struct listing all = {l->a};
    struct parameter p;
    size_t pattern_bytes = 0;
    for (uint32_t i = 2; i < l->a->count; i++) pattern_bytes += l->a->v[i].size + 1;
    if (pattern_bytes > GET_PATTERNS_MAX)
        return reply_failf(l->out, FAILURE_LIMIT,
                           "the patterns of CONFIG GET may have at most %u bytes in total",
                           GET_PATTERNS_MAX);
    list_all(l->n, &all);
    reply_map(l->out, all.count);
    for (struct reader r = reader_of(buf_bytes(&all.pairs)); parameters_next(&r, &p);) {
        reply_bulk(l->out, p.name);
        reply_bulk(l->out, p.value);
    }
    buf_deinit(&all.pairs);
}

/* ---- CONFIG SET ---- */

/* The validated arguments of a CONFIG SET. */
struct change {
    struct buf names;              /* a list (ring/parameters.h) of all parameters so far */
    struct buf settings;           /* a list of the cluster-wide settings */
    struct buf origins;            /* a list of the entries to remove (file_edits_put_origin) */
    const struct bytes *shortened; /* the name of a retention that gets shorter, or NULL */
    const struct bytes *forced;    /* the name in the pair `force yes`, or NULL */
    bool has_retention;
    const struct bytes *password; /* the value of requirepass, or NULL */
    const struct bytes *of_node;  /* the name of a parameter of this node that changes, or NULL */
    const struct bytes *of_host[NODE_SETTINGS_MAX]; /* for node_settings.set */
    bool changes_host;
    /* For a setting that changes alone: its name, and the command for group 0 with its arguments.
     */
    const struct bytes *alone;
    const char *command;
    struct buf words[2];
    struct buf why; /* the reason why an argument is refused */
};

static int shown_size(struct bytes name)
{
    return (int)(name.size < SETTING_NAME_SIZE ? name.size : SETTING_NAME_SIZE);
}

static bool refuse(struct change *c, const char *why)
{
    buf_printf(&c->why, "%s", why);
    return false;
}

static bool note_name(struct change *c, const char *name)
{
    if (parameters_find(buf_bytes(&c->names), bytes_str(name), &(struct bytes){0}))
        return refuse(c, "duplicate parameter");
    parameters_append(&c->names, bytes_str(name), BYTES(""));
    return true;
}

/* Returns the index of the agreed option that follows `prefix` in `name`, or SIZE_MAX. */
static size_t agreed_option_find(struct bytes name, const char *prefix)
{
    SCOPED_BUF full = {0};
    for (size_t i = 0; agreed_option_name(i); i++, buf_clear(&full)) {
        buf_printf(&full, "%s%s", prefix, agreed_option_name(i));
        if (bytes_equal(name, buf_bytes(&full))) return i;
    }
    return SIZE_MAX;
}

static bool check_agreed_names(struct change *c, struct bytes words)
{
    for (struct bytes word; (word = setting_next_word(&words)).size;) {
        if (agreed_option_find(word, "") != SIZE_MAX) continue;
        buf_printf(&c->why, "list some of these names, separated by spaces:");
        for (size_t i = 0; agreed_option_name(i); i++)
            buf_printf(&c->why, " %s", agreed_option_name(i));
        return false;
    }
    return true;
}

/* A misspelled name would silently leave its application with a single server. */
static bool check_user_names(const struct node *n, struct change *c, struct bytes words)
{
    if (bytes_equal_nocase(words, "yes") || bytes_equal_nocase(words, "no") ||
        bytes_equal_nocase(words, "auto"))
        return true;
    for (struct bytes word; (word = setting_next_word(&words)).size;) {
        if (users_find(n->access.users, word)) continue;
        buf_printf(&c->why, "there is no user '%.*s'; create it first, or use yes, no or auto",
                   shown_size(word), (const char *)word.data);
        return false;
    }
    return true;
}

static bool add_cluster_version(struct node *n, struct change *c, const struct bytes *pair)
{
    int64_t version;
    if (!bytes_to_i64(pair[1], &version) ||
        (version != n->ring.cluster_version && version != node_release_version(n)))
        return refuse(c, "the cluster version can only rise to that of this node's release; run "
                         "`synod upgrade finish` of that release");
    c->alone = pair;
    c->command = "synod|map";
    buf_printf(&c->words[0], "level");
    buf_append_bytes(&c->words[1], pair[1]);
    return version == n->ring.cluster_version ||
           agreed_options_permit_upgrade(n, node_release_version(n), &c->why);
}

/* Returns true if the setting is the backup's retention, and `value` would delete restore points.
 */
static bool shortens_retention(const struct node *n, const struct setting_key *key,
                               struct bytes value)
{
    int64_t now_s, next_s;
    return key->row->bound == SETTING_AT_LEAST_OWN_OR_ZERO &&
           setting_parse(key->row, settings_lookup(n, key->row, bytes_str(key->name)), &now_s,
                         nullptr) &&
           setting_parse(key->row, value, &next_s, nullptr) &&
           setting_crosses_bound(key->row, next_s, now_s);
}

#define SHORTER_RETENTION                                                                          \
    "a shorter retention deletes restore points, which `synod backup prune --dry-run --keep-for "  \
    "DURATION` lists; to confirm, use `synod set` with --force"

static bool add_setting(struct node *n, struct change *c, const struct setting_key *key,
                        const struct bytes *pair)
{
    struct bytes value = pair[1];
    int64_t clients;
    if (key->row->node_only)
        return bytes_equal(value, settings_lookup(n, key->row, bytes_str(key->name))) ||
               refuse(c, "can't set immutable config. Put it into each node's file, and restart "
                         "the nodes one at a time.");
    if (key->db >= node_databases(n)) return refuse(c, "there is no such database");
    if (key->row == &setting_table[SETTING_CLIENTS_MAX] && bytes_to_i64(value, &clients) &&
        clients > setting_clients_limit(n))
        return refuse(c, "this node's limit on open files is too low for that many clients");
    if (key->row == &setting_table[SETTING_AGREED_CHANGE] && !check_agreed_names(c, value))
        return false;
    if (key->row == &setting_table[SETTING_CLUSTER_CLIENTS] && !check_user_names(n, c, value))
        return false;
    const struct bytes *own = settings_violated_bound(n, bytes_str(key->name), value);
    if (own) {
        buf_printf(&c->why,
                   "a client cannot weaken the backup beyond this node's value %.*s; restart each "
                   "node with the option --%s instead",
                   (int)own->size, (const char *)own->data, key->name);
        return false;
    }
    c->has_retention |= key->row->bound == SETTING_AT_LEAST_OWN_OR_ZERO;
    if (shortens_retention(n, key, value)) c->shortened = pair;
    if (key->row->cluster_only)
        file_edits_put_origin(&c->origins, (struct parameter){bytes_str(key->name), BYTES("")});
    return note_name(c, key->name) && setting_append(key, value, &c->settings, &c->why);
}

/* A read-only parameter accepts the value that it has, so that a tool can restore what it read. */
static bool add_node_parameter(struct node *n, struct change *c, const struct node_parameter *p,
                               const struct bytes *pair)
{
    SCOPED_BUF now = {0};
    if (!note_name(c, p->name)) return false;
    if (p->set) {
        c->of_node = pair;
        return p->set(n, pair[1], false) || refuse(c, "argument couldn't be parsed");
    }
    node_parameter_get(n, p, &now);
    bool same = bytes_compare_nocase(buf_bytes(&now), pair[1]) == 0;
    if (!same) buf_printf(&c->why, "can't set immutable config. %s", p->help);
    return same;
}

/* Validates pair[0] and pair[1], a name and its value. Returns false and sets c->why if they are
 * refused. That reason stays empty for an unknown name. */
static bool add_argument(struct node *n, struct change *c, const struct bytes *pair)
{
    struct setting_key key;
    const struct node_parameter *p = node_parameter_find(pair[0]);
    size_t host = host_setting_find(n, pair[0]);
    if (host != SIZE_MAX) {
        c->of_node = pair;
        c->of_host[host] = &pair[1];
        c->changes_host = true;
        return note_name(c, host_setting_name(n, host));
    }
    if (p) return add_node_parameter(n, c, p, pair);
    if (setting_find(pair[0], &key)) return add_setting(n, c, &key, pair);
    if (bytes_equal_nocase(pair[0], "force") && bytes_equal_nocase(pair[1], "yes")) {
        c->forced = pair;
        return note_name(c, "force");
    }
    if (bytes_equal_nocase(pair[0], "cluster-version")) return add_cluster_version(n, c, pair);
    const struct placement_setting *placement = placement_setting_find(pair[0]);
    if (placement) {
        c->alone = pair;
        c->command = "synod|set";
        return placement_setting_parse(placement, pair[1], &c->words[0], &c->words[1], &c->why);
    }
    size_t agreed = agreed_option_find(pair[0], PARAMETER_AGREED_PREFIX);
    if (agreed != SIZE_MAX)
        return bytes_equal(pair[1], agreed_option_recorded(n, agreed)) ||
               refuse(c, "can't set immutable config. List the option in agreed-change, and then "
                         "change it in each node's file.");
    if (!bytes_equal_nocase(pair[0], "requirepass")) return false;
    c->password = &pair[1];
    if (pair[1].size > NODE_PASSWORD_MAX)
        return refuse(c, "the password is longer than 512 bytes; use ACL SETUSER");
    return note_name(c, "requirepass");
}

static void reply_refusal(struct local_context *l, struct bytes name, struct bytes why)
{
    if (why.size)
        reply_failf(l->out, FAILURE_UNAVAILABLE,
                    "CONFIG SET failed (possibly related to argument '%.*s') - %.*s",
                    shown_size(name), (const char *)name.data, (int)why.size,
                    (const char *)why.data);
    else
        reply_failf(l->out, FAILURE_UNAVAILABLE,
                    "Unknown option or number of arguments for CONFIG SET - '%.*s'",
                    shown_size(name), (const char *)name.data);
}

/* The host's settings come first, because only they can still fail. They change in one call,
 * because a certificate and its key must change together. */
static void change_node(struct local_context *l, const struct change *c)
{
    char error[512];
    if (c->changes_host &&
        !l->n->config.settings->set(l->n->config.callbacks.ctx, c->of_host, error, sizeof error))
        return reply_failf(l->out, FAILURE_UNAVAILABLE, "CONFIG SET failed - %s", error);
    for (uint32_t i = 2; i < l->a->count; i += 2) {
        const struct node_parameter *p = node_parameter_find(l->a->v[i]);
        if (p && p->set) (void)p->set(l->n, l->a->v[i + 1], true);
    }
    if (!c->of_node) return reply_ok(l->out);
    l->n->cluster.settings->changed_locally = true;
    lanes_repeat(l);
}

static void change_cluster(struct local_context *l, const struct change *c)
{
    SCOPED_BUF rules = {0};
    if (c->alone)
        return cluster_config_send_plain(
            l, c->command, (struct bytes[]){buf_bytes(&c->words[0]), buf_bytes(&c->words[1])}, 2);
    if (c->password) acl_put_password_rules(*c->password, &rules);
    struct bytes words[] = {BYTES("config"), buf_bytes(&c->settings), buf_bytes(&c->origins),
                            acl_first_row(l->n), buf_bytes(&rules)};
    cluster_config_change(l, words, c->password ? 5 : 3);
}

void local_config_set(struct local_context *l)
{
    const struct cmd_args *a = l->a;
    struct change c = {0};
    uint32_t i = 2;
    if (a->count % 2)
        return reply_error(l->out, "ERR wrong number of arguments for 'config|set' command");
    if (a->count / 2 - 1 > SET_NAMES_MAX)
        return reply_failf(l->out, FAILURE_LIMIT,
                           "wrong number of arguments for 'config|set' command");
    while (i < a->count && add_argument(l->n, &c, &a->v[i])) i += 2;
    if (i < a->count)
        reply_refusal(l, a->v[i], buf_bytes(&c.why));
    else if (c.forced && !c.has_retention)
        reply_refusal(l, *c.forced, BYTES("it only confirms a change of backup-retention-seconds"));
    else if (c.shortened && !c.forced)
        reply_refusal(l, *c.shortened, BYTES(SHORTER_RETENTION));
    else if (c.alone && a->count > 4)
        reply_refusal(l, *c.alone,
                      BYTES("this setting cannot change atomically with others; send a separate "
                            "command for it"));
    else if (!c.settings.size && !c.password && !c.alone)
        change_node(l, &c);
    else if (c.of_node)
        reply_refusal(l, *c.of_node,
                      BYTES("a setting of one node cannot change atomically with cluster-wide "
                            "settings; send a separate command for it"));
    else if (l->c) /* another lane repeats only changes of a node */
        change_cluster(l, &c);
    buf_deinit(&c.names);
    buf_deinit(&c.settings);
    buf_deinit(&c.origins);
    buf_deinit(&c.why);
    buf_deinit(&c.words[0]), buf_deinit(&c.words[1]);
}

/* ---- CONFIG RESET and REWRITE ---- */

static void local_config_reset(struct local_context *l)
{
    SCOPED_BUF removed = {0};
    struct setting_key key;
    uint32_t i = 2;
    if (l->a->count - 2 > SET_NAMES_MAX)
        return reply_failf(l->out, FAILURE_LIMIT,
                           "wrong number of arguments for 'config|reset' command");
    for (; i < l->a->count && setting_find(l->a->v[i], &key); i++) {
        struct bytes own = bytes_str(key.row->initial);
        (void)parameters_find(buf_bytes(&l->n->cluster.settings->startup), bytes_str(key.name),
                              &own);
        if (shortens_retention(l->n, &key, own))
            return reply_error(l->out, "ERR CONFIG RESET failed - " SHORTER_RETENTION);
        parameters_append(&removed, bytes_str(key.name), BYTES(""));
    }
    if (i < l->a->count)
        reply_errorf(l->out,
                     "ERR CONFIG RESET failed - '%.*s' is not among the cluster's stored settings; "
                     "use CONFIG SET for requirepass, the placement and the settings of one node",
                     shown_size(l->a->v[i]), (const char *)l->a->v[i].data);
    else
        cluster_config_change(l, (struct bytes[]){BYTES("config"), BYTES(""), buf_bytes(&removed)},
                              3);
}

/* A client sends CONFIG REWRITE to make its changes permanent. Cluster-wide settings already are,
 * so the command succeeds unless some change would be lost. */
static void local_config_rewrite(struct local_context *l)
{
    if (!l->n->cluster.settings->changed_locally) return reply_ok(l->out);
    reply_error(l->out, "ERR CONFIG REWRITE cannot save the settings that were changed for this "
                        "node only, because synod never writes its config file; edit the file. "
                        "Cluster-wide settings are already saved");
}

const struct local_handler config_handlers[] = {
    {"config|get", local_config_get},
    {"config|reset", local_config_reset},
    {"config|rewrite", local_config_rewrite},
    {"config|set", local_config_set},
    {0},
};
