/* synod set and synod upgrade: fronts for CONFIG GET and CONFIG SET. */
#include "cli/commands.h"
#include "cli/options.h"
#include "cli/request.h"
#include "node/core/setting_table.h"
#include "node/core/placement_settings.h"
#include "base/mem.h"

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#define RETENTION "backup-retention-seconds"

#define SHOWN(b) (int)(b).size, (const char *)(b).data

/* Returns the reply to CONFIG GET, or NULL after printing an error. */
static const struct client_reply *config_get(struct client *c, const char *pattern)
{
    const struct client_reply *r = admin_call(c, "CONFIG GET %s", pattern);
    if (r && r->type == CLIENT_ERROR) return admin_report_error(r), NULL;
    if (!r || (r->type == CLIENT_ARRAY && r->count >= 2)) return r;
    cli_fail(
        "the node has no value for %s; check that it has joined a cluster, and runs this release",
        pattern);
    return NULL;
}

/* The node retries the change itself. Prints a refusal without the preamble that Redis's has.
 * Confirms only on request, because release 1.0.0-rc.1 needs no confirmation and rejects one. */
static int config_set(struct client *c, const char *name, const char *value, bool force,
                      const char *operation)
{
    struct bytes words[] = {BYTES("CONFIG"),  BYTES("SET"),   bytes_str(name),
                            bytes_str(value), BYTES("force"), BYTES("yes")};
    client_append(c, 4, words);
    const struct client_reply *r = client_wait(c);
    if (force && r && r->type == CLIENT_ERROR && bytes_glob(BYTES("*--force*"), r->text, false)) {
        client_append(c, 6, words);
        r = client_wait(c);
    }
    if (!r) return cli_fail("%s", client_error(c));
    if (r->type != CLIENT_ERROR) return EXIT_DONE;
    const uint8_t *mark = memmem(r->text.data, r->text.size, "') - ", 5);
    if (!mark) return admin_report_error(r);
    return cli_fail("cannot %s: %.*s", operation, (int)(r->text.data + r->text.size - mark - 5),
                    (const char *)mark + 5);
}

/* ---- synod set ---- */

static const char set_usage[] =
    "usage: synod set                   Show the cluster's settings\n"
    "       synod set NAME              Show one setting\n"
    "       synod set NAME VALUE        Change a setting\n\n"
    "Runs CONFIG GET or CONFIG SET for a setting of the whole cluster, such as replicas, groups,\n"
    "dead-node-timeout or maxmemory. A change is replicated and survives restarts. All settings "
    "are\n"
    "in docs/reference/configuration.md. Each duration may have a unit, as in 90s, 24h or 7d.\n"
    "With --json, a value that is shown with a unit is in milliseconds or bytes.\n";

static bool is_cluster_setting(struct bytes name)
{
    struct setting_key key;
    return placement_setting_find(name) ||
           (setting_find(name, &key) && key.row->help && !key.row->node_only);
}

/* Prints a setting, or adds it to `all` if that is not NULL. */
static void show_one(struct bytes name, struct bytes value, json_t *all)
{
    char key[SETTING_NAME_SIZE], text[SETTING_TEXT_MAX + 1], error[QUANTITY_ERROR_SIZE];
    const struct placement_setting *s = placement_setting_find(name);
    uint64_t number = 0;
    snprintf(key, sizeof key, "%.*s", SHOWN(name));
    snprintf(text, sizeof text, "%.*s", SHOWN(value));
    bool is_number = s ? s->max && quantity_parse(text, s->unit, &number, error)
                       : bytes_to_i64(value, (int64_t *)&number);
    if (all)
        json_object_set_new(all, key,
                            is_number ? json_integer((json_int_t)number) : json_string(text));
    else
        printf("%-32s  %s\n", key, s && is_number ? quantity_format(number, s->unit, text) : text);
}

static int show(struct client *c, const char *pattern, bool as_json)
{
    const struct client_reply *r = config_get(c, pattern);
    if (!r) return EXIT_FAILED;
    json_t *all = as_json ? json_object() : NULL;
    for (size_t i = 0; i + 1 < r->count; i += 2)
        if (is_cluster_setting(r->items[i].text))
            show_one(r->items[i].text, r->items[i + 1].text, all);
    if (all) cli_print_json(all);
    return EXIT_DONE;
}

static int check_value(const char *command, const char *name, const char *value)
{
    SCOPED_BUF unused = {0};
    SCOPED_BUF why = {0};
    struct setting_key key;
    const struct placement_setting *s = placement_setting_find(bytes_str(name));
    bool valid = s ? placement_setting_parse(s, bytes_str(value), &unused, &unused, &why)
                   : setting_find(bytes_str(name), &key) &&
                         setting_append(&key, bytes_str(value), &unused, &why);
    return valid ? EXIT_DONE
                 : cli_usage(command, "%s cannot be '%s': %.*s", name, value, SHOWN(why));
}

/* `names` lists all settings, and ends with {0}. */
static int run_set(int argc, char **argv, const struct option *names)
{
    char at[OPTION_ADDRESS_MAX] = "";
    bool json = false, force = false;
    const struct option table[] = {
        ADMIN_OPTION_AT(at),
        OPTION_JSON(json),
        {"force", OPTION_FLAG, &force,
         .help = "Lower `replicas` or `" RETENTION
                 "`, although that deletes copies of the data or restore points."},
        {0}};
    int count;
    int status =
        options_parse(&(struct options){set_usage, table, .settings = names}, argc, argv, &count);
    if (status != EXIT_DONE) return status;
    if (count > 2) return cli_usage(argv[0], "unexpected argument '%s'", argv[3]);
    if (count == 2 && json) return cli_usage(argv[0], "a change does not accept --json");
    bool sets_retention = count == 2 && strcasecmp(argv[1], RETENTION) == 0;
    if (force && !sets_retention && (count != 2 || strcasecmp(argv[1], "replicas") != 0))
        return cli_usage(argv[0], "--force applies only to a change of replicas or " RETENTION);
    if (count && !is_cluster_setting(bytes_str(argv[1]))) {
        struct suggestion nearest = {.typed = bytes_str(argv[1])};
        option_suggest(names, &nearest);
        return cli_unknown(argv[0], "setting", &nearest);
    }
    if (count == 2 && check_value(argv[0], argv[1], argv[2]) != EXIT_DONE) return EXIT_USAGE;

    struct client *c = admin_connect(at);
    if (!c) return EXIT_FAILED;
    status = force && !sets_retention ? admin_call_ok(c, "SYNOD SET replicas %s FORCE", argv[2])
             : count == 2             ? config_set(c, argv[1], argv[2], force, "change the setting")
                                      : show(c, count ? argv[1] : "*", json);
    if (status == EXIT_DONE && count == 2)
        printf("%s is %s now\n", argv[1], *argv[2] ? argv[2] : "empty");
    client_free(c);
    return status;
}

int cmd_set(int argc, char **argv)
{
    struct option *names =
        mem_zalloc((PLACEMENT_SETTINGS + setting_id_count() + 1) * sizeof *names);
    for (size_t i = 0; i < PLACEMENT_SETTINGS; i++) names[i].name = placement_settings[i].name;
    for (size_t i = 0, count = PLACEMENT_SETTINGS; i < setting_id_count(); i++)
        if (!setting_at(i)->node_only) names[count++].name = setting_at(i)->name;
    int status = run_set(argc, argv, names);
    mem_free(names);
    return status;
}

/* ---- synod upgrade ---- */

static const char upgrade_usage[] =
    "usage: synod upgrade status    Show whether the upgrade to this release is finished\n"
    "       synod upgrade finish    Enable this release's formats and features\n\n"
    "Until an upgrade is finished, each node can go back to the previous release. Finishing "
    "cannot\n"
    "be undone. All nodes must run this release, and agree on options such as --backup-target.\n";

static int upgrade(struct client *c, bool finishes)
{
    char newest[16];
    int64_t version = 0;
    const struct client_reply *r = config_get(c, "cluster-version");
    if (!r) return EXIT_FAILED;
    (void)bytes_to_i64(r->items[1].text, &version);
    snprintf(newest, sizeof newest, "%d", CLUSTER_VERSION);
    if (version < CLUSTER_VERSION && finishes) {
        if (config_set(c, "cluster-version", newest, false, "finish the upgrade") != EXIT_DONE)
            return EXIT_FAILED;
        version = CLUSTER_VERSION;
    }
    if (version >= CLUSTER_VERSION)
        printf("The upgrade is finished; the cluster version is %lld.\n", (long long)version);
    else if (version < CLUSTER_VERSION_MIN)
        printf("The cluster version is %lld. It rises for good once a majority of the nodes runs "
               "this release.\n",
               (long long)version);
    else
        printf("The upgrade can still be rolled back. `synod upgrade finish` raises the cluster "
               "version from %lld to %s.\n",
               (long long)version, newest);
    return EXIT_DONE;
}

int cmd_upgrade(int argc, char **argv)
{
    char at[OPTION_ADDRESS_MAX] = "";
    const struct option table[] = {ADMIN_OPTION_AT(at), {0}};
    int count;
    int status =
        options_parse(&(struct options){upgrade_usage, table, .subcommands = "status finish"}, argc,
                      argv, &count);
    if (status != EXIT_DONE) return status;
    if (count > 1) return cli_usage(argv[0], "unexpected argument '%s'", argv[2]);
    struct client *c = admin_connect(at);
    if (!c) return EXIT_FAILED;
    status = upgrade(c, strcmp(argv[1], "finish") == 0);
    client_free(c);
    return status;
}
