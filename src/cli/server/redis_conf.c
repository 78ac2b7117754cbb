#include "cli/server/redis_conf.h"
#include "base/array.h"
#include "cli/server/addresses.h"
#include "node/core/setting_table.h"
#include "redis/acl/users.h"
#include "ring/parameters.h"

#include <ctype.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

#define DATA_SUBDIRECTORY "synod-data"
#define NUMBER_SIZE       24

static const char *const debug_choices[] = {"no", "yes", "local", NULL};

void redis_conf_options(struct redis_conf *r, struct buf *table)
{
    struct redis_options *o = &r->o->redis;
    r->debug_command = !r->has_file;
    const struct option rows[] = {
        {"dir", OPTION_TEXT, &o->dir, .value = "DIR", .rare = true,
         .help = "As in Redis: the base of relative paths in Redis's directives. Without --data, "
                 "the data goes into `DIR/" DATA_SUBDIRECTORY "`. Default: the working directory "
                 "with a redis.conf."},
        {"bind", OPTION_TEXT, &r->bind, .value = "HOST...", .words = true, .rare = true,
         .help = "The hosts on which to listen for clients, instead of the host of --listen. `*` "
                 "and `::*` mean all addresses. A host with the prefix `-` is skipped if it is "
                 "unavailable. Default: `* -::*` with a redis.conf."},
        {"port", OPTION_NUMBER, &r->port, 0, 65535, .value = "PORT", .given = &r->port_given,
         .rare = true,
         .help = "The port for clients, instead of the port of --listen. With 0, clients can use "
                 "only --tls-port. Default: 6379."},
        {"unixsocket", OPTION_TEXT, &o->socket, .value = "FILE", .may_be_empty = true,
         .help = "Also listen for clients on this Unix socket. Default: none."},
        {"unixsocketperm", OPTION_TEXT, &r->socket_mode, .value = "MODE", .rare = true,
         .help = "The octal permissions of the Unix socket. Default: 700."},
        {"unixsocketgroup", OPTION_TEXT, &o->socket_group, .value = "NAME", .may_be_empty = true,
         .rare = true, .help = "The group of the Unix socket. Default: the group of the process."},
        {"logfile", OPTION_TEXT, &o->log_file, .value = "FILE", .may_be_empty = true,
         .help = "Append the log to this file. Default: standard output."},
        {"pidfile", OPTION_TEXT, &o->pid_file, .value = "FILE", .may_be_empty = true, .rare = true,
         .help = "Write the process id to this file, and remove it at a clean stop. Default: "
                 "none."},
        {"acl-users", OPTION_TEXT, .value = "TEXT",
         .help = "The text of an ACL file, instead of --aclfile. It is meant for the environment "
                 "of a container, because ps shows it while the node starts. Default: none."},
        {"enable-debug-command", OPTION_CHOICE, &r->debug_command, .choices = debug_choices,
         .value = "yes|no|local", .rare = true,
         .help = "Whether clients may run DEBUG. With local, only those on loopback or the Unix "
                 "socket may. Default: yes, but no with a redis.conf."},
    };
    buf_append(table, rows, sizeof rows);
}

/* ---- directives that have no server option ---- */

static const char replication_remedy[] =
    "this node would accept writes as a separate database; copy the data with `synod migrate`, "
    "and add nodes with --seeds";
static const char quorum_remedy[] =
    "a single node would accept writes without any replica; run three nodes, whose majority stores "
    "every write, and remove the directive";

static const char announce_remedy[] = "clients would get another address; use --announce HOST:PORT";
static const char filter_remedy[] = "new filters would have other properties; use BF.RESERVE";
static const char token_remedy[] = "streams would keep other tokens; use XCFGSET";

static const struct refusal {
    const char *name;
    const char *harmless; /* a value that requests nothing, or NULL */
    const char *why;
} refusals[] = {
    {"rename-command", NULL,
     "the command would stay available under its usual name; deny it with an ACL rule instead, as "
     "in `user default on >PASSWORD ~* &* +@all -flushall`"},
    {"replicaof", "no one", replication_remedy},
    {"slaveof", "no one", replication_remedy},
    {"min-replicas-to-write", "0", quorum_remedy},
    {"min-slaves-to-write", "0", quorum_remedy},
    {"loadmodule", NULL,
     "synod has no modules besides JSON, search and Bloom filters, so the module's other commands, "
     "data and access checks would be missing; "
     "remove the directive if the application does not need them"},
    {"sentinel", NULL,
     "this is a Sentinel's file, and the node would start as an empty database; every synod node "
     "answers the SENTINEL commands, so run no separate Sentinel, and see --sentinel-port"},
    {"tls-ca-cert-dir", "",
     "certificates would not be verified against these authorities; concatenate them into one "
     "file for tls-ca-cert-file"},
    {"acl-pubsub-default", "resetchannels",
     "users would lack their channels; give each user the rule &* instead"},
    {"cluster-announce-ip", "", announce_remedy},
    {"cluster-announce-hostname", "", announce_remedy},
    {"cluster-announce-port", "0", announce_remedy},
    {"cluster-announce-tls-port", "0", announce_remedy},
    {"import-mode", "no", "keys would still expire; copy the data with `synod migrate`"},
    {"locale-collate", "", "SORT would compare bytes; remove the directive if that order suffices"},
    {"bf-error-rate", "0.01", filter_remedy},
    {"bf-expansion-factor", "2", filter_remedy},
    {"bf-initial-size", "100", filter_remedy},
    {"stream-idmp-duration", "100", token_remedy},
    {"stream-idmp-maxsize", "100", token_remedy},
    {"search-default-scorer", "BM25STD", "searches would rank otherwise; add SCORER to each query"},
    {"search-ext-load", "", "its scorers and expanders would be missing; remove the directive"},
    {"search-min-stem-len", "4", "other words would be stemmed; remove the directive"},
};

/* Patterns for the directives of Redis 8.12 and Valkey 9.1 that have no meaning in synod, besides
 * those in node/core/setting_inert.c. */
static const char ignored_patterns[] =
    "active-defrag-* always-show-logo aof[-_]* append* array-* bgsave?cpulist "
    "backup-sealed-ttl backupdirname hash-*-template-* off-cpu-tracking "
    "bind-source-addr bio?cpulist cluster-* commandlog-* crash-* daemonize dbfilename disable-thp "
    "dual-channel-replication-enabled enable-debug-assert enable-module-command "
    "enable-protected-configs events-per-io-thread extended-redis-compatibility gopher-enabled "
    "hash-seed hide-user-data-from-log ignore-warnings io-threads-do-reads "
    "key-memory-histograms list-max-ziplist-* log-timestamp-format lookahead "
    "lua-replicate-commands masterauth masteruser max-new-* maxmemory-clients mptcp "
    "no-appendfsync-on-rewrite oom-score-adj* prefetch-batch-max-size primaryauth primaryuser "
    "proc-title-template propagation-error-behavior proto-max-bulk-len rdb* rdma-* repl-* "
    "replica-* sanitize-dump-payload server?cpulist set-proc-title shutdown-* slave-* "
    "slot-migration-* slowlog-entry-* socket-mark-id supervised syslog-* tcp-backlog "
    "tls-auto-reload-interval tls-client-* tls-dh-params-file tls-session-* vset-* "
    "bf-* cf-* json.* search[-.]* ts-* "; /* these belong to modules */

static bool is_ignored(const char *name)
{
    for (const char *at = ignored_patterns; *at; at = strchr(at, ' ') + 1)
        if (bytes_glob(bytes_of(at, strcspn(at, " ")), bytes_str(name), false)) return true;
    return false;
}

static bool is(const struct directive *d, const char *name)
{
    return strcmp(d->name, name) == 0;
}

static bool has_value(const struct directive *d, const char *value)
{
    return d->value && value && strcasecmp(d->value, value) == 0;
}

/* CONFIG REWRITE writes 0.01 as 0.010000. */
static bool has_number(const struct directive *d, const char *number)
{
    char *given_end, *wanted_end;
    if (!d->value || !number || !*d->value || !*number) return false;
    return strtod(d->value, &given_end) == strtod(number, &wanted_end) && !*given_end &&
           !*wanted_end;
}

static void put(struct buf *list, const char *name, const char *value)
{
    SCOPED_BUF one = {0};
    parameters_append(&one, bytes_str(name), bytes_str(value));
    parameters_update(list, buf_bytes(&one), BYTES(""));
}

static int ignore(struct redis_conf *r, const struct directive *d)
{
    if (is(d, "dbfilename")) r->o->redis.dump_name = d->value;
    if (is(d, "appendfilename")) r->o->redis.aof_name = d->value;
    if (is(d, "appenddirname")) r->o->redis.aof_dir_name = d->value;
    bool already_true = (is(d, "appendonly") && has_value(d, "yes")) ||
                        (is(d, "appendfsync") && has_value(d, "always")) ||
                        (is(d, "daemonize") && has_value(d, "no"));
    if (!already_true) put(&r->ignored, d->name, "");
    return EXIT_DONE;
}

/* Returns the directive's value, or `max` in `text` if it is a greater number. The value 0 counts
 * as greater if `zero_is_unlimited`. Records a warning, which a later value replaces. */
static const char *capped(struct redis_conf *r, const struct directive *d, int64_t max,
                          bool zero_is_unlimited, char text[NUMBER_SIZE])
{
    char warning[256] = "";
    int64_t number;
    bool exceeds = d->value && bytes_to_i64(bytes_str(d->value), &number) &&
                   (number > max || (zero_is_unlimited && number == 0));
    snprintf(text, NUMBER_SIZE, "%lld", (long long)max);
    if (exceeds)
        snprintf(warning, sizeof warning, "%s %s is beyond synod's range; using the maximum, %s",
                 d->name, d->value, text);
    put(&r->warnings, d->name, warning);
    return exceeds ? text : d->value;
}

/* As in Redis, the last flag counts, because scripts append flags to override earlier ones. */
static void warn_if_repeated(struct redis_conf *r, const struct directive *d)
{
    char warning[256];
    struct parameter p;
    const char *value = d->value ? d->value : "yes";
    if (d->source != DIRECTIVE_FLAG) return;
    snprintf(warning, sizeof warning, "%s is given twice; only the last value applies", d->label);
    for (struct reader list = reader_of(buf_bytes(&r->flags)); parameters_next(&list, &p);)
        if (bytes_equal(p.name, bytes_str(d->name)) && !bytes_equal(p.value, bytes_str(value)))
            put(&r->warnings, d->label, warning);
    put(&r->flags, d->name, value);
}

static int apply_setting(struct redis_conf *r, const struct directive *d,
                         const struct setting_key *key)
{
    struct buf one = {0}, why = {0};
    char text[NUMBER_SIZE];
    int status = EXIT_DONE;
    /* A setting without effect has a remedy if some of its values would change results. */
    if (!key->row->help && !key->row->remedy) return ignore(r, d);
    if (d->count != 1) return cli_usage(r->command, "%s needs one value", d->label);
    warn_if_repeated(r, d);
    const char *value = d->value;
    if (key->row->help && key->row->kind == SETTING_INTEGER && key->row->max)
        value =
            capped(r, d, key->row->max, key->row == &setting_table[SETTING_SCRIPT_TIME_MS], text);
    if (setting_append(key, bytes_str(value), &one, &why))
        parameters_update(&r->settings, buf_bytes(&one), BYTES(""));
    else
        status = cli_usage(r->command, "%s cannot be '%s': %.*s", d->label, d->value, (int)why.size,
                           (const char *)why.data);
    buf_deinit(&one);
    buf_deinit(&why);
    return status;
}

/* A template leaves a bare ">" if its variable is unset, and anyone could then log in. */
static int add_user_lines(struct redis_conf *r, const struct directive *d)
{
    if (!d->value) return cli_usage(r->command, "%s needs a value", d->label);
    struct bytes rest = bytes_str(d->value), word;
    while (user_next_word(&rest, &word))
        if (bytes_equal(word, BYTES(">")))
            return cli_usage(r->command, "%s has an empty password; set one, or write nopass",
                             d->label);
    buf_printf(&r->users, "%s\n", d->value);
    return EXIT_DONE;
}

static int add_user(struct redis_conf *r, const struct directive *d)
{
    if (!d->value) return cli_usage(r->command, "%s needs a name and ACL rules", d->label);
    if (d->ambiguous)
        return cli_usage(r->command,
                         "%s has a rule with a blank in it; write such a password as #SHA256",
                         d->label);
    buf_printf(&r->users, "user %s\n", d->value);
    return EXIT_DONE;
}

/* Returns a name without a last word that only says what kind of value it has. */
static struct bytes without_kind(const char *name)
{
    static const char *const kinds[] = {"-dir",  "-directory", "-folder", "-path",
                                        "-file", "-target",    "-url",    "-bucket"};
    const char *last = strrchr(name, '-');
    for (size_t i = 0; last && i < COUNT_OF(kinds); i++)
        if (strcmp(last, kinds[i]) == 0) return bytes_of(name, (size_t)(last - name));
    return bytes_str(name);
}

/* Returns the option that a variable such as SYNOD_DATA_DIR plainly means, or nullptr. */
static const struct option *meant_option(const struct option *table, const char *name)
{
    struct bytes stem = without_kind(name);
    if (bytes_equal(stem, BYTES("host"))) return nullptr; /* of a client, and not host-file */
    if (bytes_equal(stem, BYTES("master-key"))) stem = BYTES("encryption-key");
    for (const struct option *o = table; o->name; o++)
        if (bytes_equal(stem, without_kind(o->name))) return o;
    return nullptr;
}

/* Other programs share the environment, so a variable is an error only if it looks like a
 * misspelled option. The warning about ignored directives lists the others. */
static int unknown_variable(struct redis_conf *r, const struct directive *d,
                            struct suggestion *nearest)
{
    /* Many images read a secret from the file in NAME_FILE. Ignoring such a variable would start
     * the node without its password. */
    const char *suffix = strrchr(d->name, '-');
    if (suffix && strcmp(suffix, "-file") == 0) {
        struct bytes stem = bytes_of(d->name, (size_t)(suffix - d->name));
        if (option_find(r->table, stem) || bytes_equal(stem, BYTES("password")))
            return cli_usage(r->command,
                             "the variable %s matches no option; to keep a value out of the "
                             "environment, put it in a config file and set SYNOD_CONFIG",
                             d->label);
    }
    /* Ignoring these would let each empty node form a cluster of its own. */
    if (strcmp(d->name, "join") == 0 || strcmp(d->name, "initial-cluster") == 0)
        return cli_usage(r->command,
                         "the variable %s matches no option; set SYNOD_SEEDS to name other nodes",
                         d->label);
    if (nearest->best && nearest->distance <= 1)
        return cli_usage(r->command, "the variable %s matches no option%s", d->label,
                         suggest_hint(nearest, "--"));
    const struct option *meant = meant_option(r->table, d->name);
    if (meant) {
        SCOPED_BUF name = {};
        for (const char *c = meant->name; *c; c++)
            buf_u8(&name, (uint8_t)(*c == '-' ? '_' : toupper(*c)));
        return cli_usage(r->command,
                         "the variable %s matches no option; use SYNOD_%.*s, or unset it", d->label,
                         (int)name.size, (const char *)name.data);
    }
    put(&r->ignored, d->label, "");
    return EXIT_DONE;
}

static int unknown(struct redis_conf *r, const struct directive *d)
{
    struct suggestion nearest = {.typed = bytes_str(d->name)};
    bool flag = d->source == DIRECTIVE_FLAG;
    option_suggest(r->table, &nearest);
    if (flag) suggest_offer(&nearest, "help");
    for (size_t i = 0; i < setting_id_count(); i++) suggest_offer(&nearest, setting_at(i)->name);
    if (d->source == DIRECTIVE_ENVIRONMENT) return unknown_variable(r, d, &nearest);
    size_t place = flag ? 0 : strlen(d->label) - strlen(d->name); /* the size of "FILE:LINE: " */
    return cli_usage(r->command, "%.*sunknown option '%s%s'%s", (int)place, d->label,
                     flag ? "--" : "", d->name, suggest_hint(&nearest, flag ? "--" : ""));
}

/* ---- all directives ---- */

/* Returns true if Redis has this text option, and takes an empty value to mean none. */
static bool redis_allows_empty(const struct directive *d)
{
    return is(d, "requirepass") || is(d, "aclfile") ||
           bytes_starts_with(bytes_str(d->name), "tls-");
}

/* Returns true if the directive loads a module whose commands synod has. */
static bool loads_built_in_module(const struct directive *d)
{
    static const char *const files[] = {"rejson.so", "librejson.so", "redisearch.so", "libjson.so",
                                        "libsearch.so"};
    if (!is(d, "loadmodule") || !d->value) return false;
    size_t end = strcspn(d->value, " "), start = end;
    while (start && d->value[start - 1] != '/') start--;
    for (size_t i = 0; i < COUNT_OF(files); i++)
        if (bytes_equal(bytes_of(d->value + start, end - start), bytes_str(files[i]))) return true;
    return false;
}

/* Redis Stack passes these two limits, and they only turn results into errors. */
static int load_built_in_module(struct redis_conf *r, const struct directive *d)
{
    struct bytes rest = bytes_str(d->value);
    (void)bytes_cut(&rest, " ");
    for (; rest.size; (void)bytes_cut(&rest, " ")) {
        struct bytes name = bytes_cut(&rest, " ");
        if (!bytes_equal_nocase(name, "maxsearchresults") &&
            !bytes_equal_nocase(name, "maxaggregateresults"))
            return cli_usage(r->command,
                             "%s has the argument '%.*s', which would be lost, because the module "
                             "is built in; remove it, or write it as a search- directive",
                             d->label, (int)name.size, (const char *)name.data);
    }
    return ignore(r, d);
}

static int apply_option(struct redis_conf *r, const struct directive *d, const struct option *o)
{
    char text[NUMBER_SIZE];
    bool redis = d->source == DIRECTIVE_REDIS_FILE;
    if (d->count > 1 && !o->words)
        return cli_usage(r->command, "%s takes one value; put quotes around a value with blanks",
                         d->label);
    if (o->kind != OPTION_LIST) warn_if_repeated(r, d);
    if (is(d, "databases"))
        return option_set(r->command, d->label, o, capped(r, d, (int64_t)o->max, false, text));
    if (is(d, "requirepass"))
        put(&r->warnings, d->name,
            has_value(d, "") ? "requirepass is empty, so it sets no password; if it comes from a "
                               "variable, check that the variable is set"
                             : "");
    if (o->kind == OPTION_TEXT && has_value(d, "") && (o->may_be_empty || redis_allows_empty(d)) &&
        !is(d, "zone") && !is(d, "bind")) {
        *(const char **)o->target = NULL;
        return EXIT_DONE;
    }
    if (is(d, "listen")) {
        r->listen_given = true;
        r->bind = NULL;
        r->port_given = false;
    }
    if (is(d, "protected-mode")) r->protected_mode_from_redis = redis;
    if (is(d, "log-level")) { /* the later of the two spellings counts */
        SCOPED_BUF name = {0};
        parameters_append(&name, BYTES("loglevel"), BYTES(""));
        parameters_update(&r->settings, BYTES(""), buf_bytes(&name));
    }
    return option_set(r->command, d->label, o, d->value);
}

int redis_conf_apply(void *redis_conf, const struct directive *d)
{
    struct redis_conf *r = redis_conf;
    struct setting_key key;
    const struct option *o = option_find(r->table, bytes_str(d->name));
    /* With one word, synod's own --user names an account of the operating system. */
    if (is(d, "user") && (d->source == DIRECTIVE_REDIS_FILE || (d->value && strchr(d->value, ' '))))
        return add_user(r, d);
    if (is(d, "acl-users")) return add_user_lines(r, d);
    if (is(d, "cluster-enabled")) r->o->redis.is_cluster_enabled = has_value(d, "yes");
    if (is(d, "cluster-enabled") ? d->source == DIRECTIVE_REDIS_FILE
                                 : is(d, "cluster-config-file") || is(d, "cluster-node-timeout"))
        r->o->redis.has_cluster_options = true;
    if (is(d, "log-format") && (has_value(d, "legacy") || has_value(d, "logfmt")))
        return ignore(r, d);
    if (is(d, "availability-zone"))
        return has_value(d, "") ? EXIT_DONE
                                : apply_option(r, d, option_find(r->table, BYTES("zone")));
    if (is(d, "tls-replication"))
        return option_set(r->command, d->label,
                          &(struct option){d->name, OPTION_FLAG, &r->tls_replication}, d->value);
    if (o) return apply_option(r, d, o);
    if (loads_built_in_module(d)) return load_built_in_module(r, d);
    for (const struct refusal *f = refusals; f < refusals + sizeof refusals / sizeof *f; f++) {
        if (!is(d, f->name)) continue;
        if (has_value(d, f->harmless) || has_number(d, f->harmless)) return EXIT_DONE;
        return cli_usage(r->command, "%s is not supported: %s", d->label, f->why);
    }
    if (setting_find(bytes_str(d->name), &key)) return apply_setting(r, d, &key);
    return is_ignored(d->name) ? ignore(r, d) : unknown(r, d);
}

/* ---- after the last directive ---- */

/* Redis shares its `dir` with other files, and it is often the working directory. A node needs a
 * directory of its own, because it restricts its permissions and may move all its files aside. */
static void finish_paths(struct redis_conf *r)
{
    struct server_options *o = r->o;
    const char **paths[] = {&o->redis.socket, &o->redis.log_file, &o->redis.pid_file,
                            &o->users_file,   &o->tls.cert_file,  &o->tls.key_file,
                            &o->tls.ca_file,  &o->tls.crl_file};
    const char *dir = o->redis.dir;
    for (size_t i = 0; i < COUNT_OF(paths); i++)
        *paths[i] = options_text_path(r->text, dir, *paths[i]);
    if (o->data_dir || !(dir || r->has_file)) return;
    o->redis.dir = dir = dir ? dir : ".";
    o->redis.replaces_redis = true;
    bool is_node = access(options_text_path(r->text, dir, "identity"), F_OK) == 0 &&
                   access(options_text_path(r->text, dir, "engine"), F_OK) == 0;
    o->data_dir = is_node ? dir : options_text_path(r->text, dir, DATA_SUBDIRECTORY);
}

static int finish_addresses(struct redis_conf *r)
{
    struct server_options *o = r->o;
    if (r->port_given && !r->port) {
        if (!o->tls_port)
            return cli_usage(r->command, "port 0 is supported only with tls-port, because a node "
                                         "needs a TCP port; set a port, and `bind 127.0.0.1` and "
                                         "a password to protect it");
        r->port = o->tls_port;
        o->tls_port = 0;
        o->tls_only = true;
    }
    if (r->port_given) (void)address_with_port(o->listen, (uint32_t)r->port, o->listen);
    if (!r->bind && r->has_file && !r->listen_given) r->bind = "* -::*";
    return r->bind ? addresses_bind(o, r->command, r->bind) : EXIT_DONE;
}

static int finish_socket_mode(struct redis_conf *r)
{
    char *end = NULL;
    unsigned long mode = r->socket_mode ? strtoul(r->socket_mode, &end, 8) : 0;
    if (end && (*end || mode > 0777))
        return cli_usage(r->command, "unixsocketperm must be an octal mode such as 770, not '%s'",
                         r->socket_mode);
    r->o->redis.socket_mode = mode ? (unsigned)mode : 0700;
    return EXIT_DONE;
}

/* The setting loglevel is the one that the running node uses, so --log-level is translated. The
 * paths are added for CONFIG GET, and enable-debug-command for the node too. */
static void finish_settings(struct redis_conf *r)
{
    struct server_options *o = r->o;
    const struct setting *levels = &setting_table[SETTING_LOG_LEVEL];
    char cwd[PATH_MAX];
    const char *dir = o->redis.dir ? o->redis.dir : o->data_dir;
    const char *facts[][2] = {{"dir", options_text_path(r->text, getcwd(cwd, sizeof cwd), dir)},
                              {"aclfile", o->users_file},
                              {"enable-debug-command", debug_choices[r->debug_command]},
                              {"logfile", o->redis.log_file},
                              {"pidfile", o->redis.pid_file},
                              {"unixsocket", o->redis.socket},
                              {"bind", r->bind}};
    struct bytes name;
    int64_t level = 0;
    if (parameters_find(buf_bytes(&r->settings), BYTES("loglevel"), &name))
        (void)setting_parse(levels, name, &level, NULL);
    else
        while (setting_log_level(level) != o->log_level) level++;
    o->log_level = setting_log_level(level);
    put(&r->settings, "loglevel", levels->choices[level]);
    for (size_t i = 0; i < COUNT_OF(facts); i++)
        if (facts[i][1]) put(&r->settings, facts[i][0], facts[i][1]);
    o->startup_settings =
        bytes_of(options_text_keep(r->text, buf_bytes(&r->settings)), r->settings.size);
}

static void finish_warning(struct redis_conf *r)
{
    static const char *const notes[][2] = {
        {"append*", "every write is durable before its reply"},
        {"save", "synod writes no dump files, so use `synod export` for backups"},
        {"loadmodule", "JSON and search are built in"},
        {"daemonize", "the server stays in the foreground"}};
    SCOPED_BUF line = {0};
    struct parameter p;
    unsigned needed = 0;
    for (struct reader list = reader_of(buf_bytes(&r->ignored)); parameters_next(&list, &p);) {
        buf_printf(&line, "%s %.*s",
                   line.size ? "," : "ignoring directives without effect here:", (int)p.name.size,
                   (const char *)p.name.data);
        for (size_t i = 0; i < COUNT_OF(notes); i++)
            needed |= (unsigned)bytes_glob(bytes_str(notes[i][0]), p.name, false) << i;
    }
    for (size_t i = 0; i < COUNT_OF(notes); i++)
        if (needed >> i & 1) buf_printf(&line, "; %s", notes[i][1]);
    for (struct reader list = reader_of(buf_bytes(&r->warnings)); parameters_next(&list, &p);)
        if (p.value.size)
            buf_printf(&line, "%s%.*s", line.size ? "\n" : "", (int)p.value.size,
                       (const char *)p.value.data);
    if (line.size) r->o->redis.warning = options_text_keep(r->text, buf_bytes(&line));
}

int redis_conf_finish(struct redis_conf *r)
{
    SCOPED_BUF why = {0};
    EXTENSION_FOR_EACH (setting_rows, rows)
        if (rows->check && !rows->check(buf_bytes(&r->settings), &why))
            return cli_usage(r->command, "%.*s", (int)why.size, (const char *)why.data);
    if (r->users.size && r->o->users_file)
        return cli_usage(r->command,
                         "`user` directives and acl-users cannot be combined with aclfile; move "
                         "them into that file");
    if (r->users.size) r->o->redis.users = options_text_keep(r->text, buf_bytes(&r->users));
    finish_paths(r);
    int status = finish_addresses(r);
    finish_settings(r);
    finish_warning(r);
    return status == EXIT_DONE ? finish_socket_mode(r) : status;
}

void redis_conf_deinit(struct redis_conf *r)
{
    buf_deinit(&r->settings);
    buf_deinit(&r->users);
    buf_deinit(&r->ignored);
    buf_deinit(&r->warnings);
    buf_deinit(&r->flags);
}
