/* synod check: tests a node's configuration without starting the node. */
#include "cli/commands.h"
#include "object_store/target.h"
#include "cli/server/addresses.h"
#include "cli/server/host_file.h"
#include "cli/server/security.h"
#include "cli/server/service.h"
#include "cli/server/start_check.h"
#include "base/input.h"

#include <errno.h>
#include <fts.h>
#include <inttypes.h>
#include <libgen.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

/* As in deploy/synod.service. */
#define SERVICE_ENVIRONMENT "/etc/synod/environment"
#define SERVICE_USER        "synod"

#define TREE_ENTRIES_MAX 200000 /* a large backup on a network would take minutes */

static const char usage[] =
    "usage: synod check                        Check the installed service\n"
    "       synod check --config FILE [...]    Check these options of `synod server`\n\n"
    "Checks a node's options, addresses, certificates, secrets, users, master keys and\n"
    "directories. It also writes, reads and deletes a small object in the backup target. The node\n"
    "may be running or stopped. Without arguments, the command reads " SERVICE_CONFIG
    " and\n" SERVICE_ENVIRONMENT ", and works as the user " SERVICE_USER ".\n";

/* Reads lines of NAME=value, with optional quotes around the value. */
int service_enter(void)
{
    SCOPED_BUF text = {0};
    int result = security_read_file(SERVICE_ENVIRONMENT, &text);
    if (result && result != -ENOENT)
        return cli_fail("cannot read " SERVICE_ENVIRONMENT ": %s; run the command as root",
                        strerror(-result));
    /* systemd reads this file, so it must be clean already. */
    if (bytes_starts_with(buf_bytes(&text), INPUT_BYTE_ORDER_MARK) ||
        input_clean(text.data, &text.size))
        return cli_fail("systemd cannot read all of " SERVICE_ENVIRONMENT ", because it is UTF-16 "
                        "or has a byte order mark; save it as UTF-8 without that mark");
    buf_u8(&text, 0);
    /* The service does not have the variables of this shell. */
    clearenv();
    setenv("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", 1);
    setenv("STATE_DIRECTORY", HOST_FILE_SERVICE_DIRECTORY, 1);
    for (char *rest = (char *)text.data, *line; (line = strsep(&rest, "\r\n"));) {
        char *value = line + strspn(line, " \t"), *name = strsep(&value, "=");
        if (!value || *name == '#' || *name == ';') continue;
        size_t size = strlen(value);
        if (size >= 2 && strchr("\"'", *value) && value[size - 1] == *value)
            value[size - 1] = 0, value++;
        setenv(name, value, 1);
    }
    return geteuid() == 0 && getpwnam(SERVICE_USER) ? security_switch_user(SERVICE_USER)
                                                    : EXIT_DONE;
}

/* systemd creates the service's directories at its first start. */
static int check_writable(const char *option, const char *path, bool creates_parents,
                          bool is_service)
{
    char copy[PATH_MAX], *at = copy;
    if (!path) return EXIT_DONE;
    snprintf(copy, sizeof copy, "%s", path);
    for (int level = 0; access(at, W_OK) != 0; level++, at = dirname(at)) {
        bool is_missing = errno == ENOENT && strcmp(at, ".") != 0;
        if (is_missing && is_service &&
            (!strcmp(at, "/var/lib/synod") || !strcmp(at, "/var/log/synod") ||
             !strcmp(at, HOST_FILE_SERVICE_DIRECTORY)))
            break;
        if (!is_missing || (level && !creates_parents))
            return cli_fail("%s: cannot write %s: %s; correct the path or its owner", option, at,
                            strerror(errno));
    }
    return EXIT_DONE;
}

/* A file system keeps lost+found and its snapshots for root. */
static bool is_foreign_entry(const char *name)
{
    return strcmp(name, "lost+found") == 0 || strcmp(name, ".snapshot") == 0 ||
           strcmp(name, ".zfs") == 0;
}

/* Root may use any file, so it checks for the owner of the data that none is private to root. */
static bool is_unusable(const char *path, int access_mode, unsigned user)
{
    struct stat st;
    if (user == geteuid()) return access(path, access_mode) != 0 && errno == EACCES;
    return lstat(path, &st) == 0 && st.st_uid == 0 && !(st.st_mode & (S_IRWXG | S_IRWXO));
}

/* Finds what a run as another user has left below `root`. `access_mode` is needed for each file. */
static int check_tree(const struct server_options *o, const char *option, const char *root,
                      int access_mode)
{
    unsigned user = geteuid() ? geteuid() : start_check_data_owner(o);
    char *roots[] = {(char *)root, NULL};
    FTS *walk = fts_open(roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR | FTS_NOSTAT, NULL);
    int status = EXIT_DONE;
    size_t count = 0;
    for (FTSENT *e; walk && !status && count++ < TREE_ENTRIES_MAX && (e = fts_read(walk));) {
        int mode = e->fts_info == FTS_D ? R_OK | W_OK | X_OK : access_mode;
        if (e->fts_level == 0 || e->fts_info == FTS_DP) continue;
        if (is_foreign_entry(e->fts_name))
            fts_set(walk, e, FTS_SKIP);
        else if (is_unusable(e->fts_path, mode, user))
            status = cli_fail("%s: cannot use %s: %s; if a command has run as another user, repair "
                              "that with `chown -R %u %s`",
                              option, e->fts_path, strerror(EACCES), user, root);
    }
    if (walk) fts_close(walk);
    return status;
}

static int check_host_file(const struct server_options *o, bool is_service)
{
    char folder[PATH_MAX];
    if (!*o->host_file) return EXIT_DONE;
    int status =
        check_writable("--host-file", dirname(strcpy(folder, o->host_file)), true, is_service);
    return status == EXIT_DONE ? host_file_check(o, &(uint64_t){0}) : status;
}

static bool ignore_entry(void *ctx, const struct object_entry *entry)
{
    (void)ctx, (void)entry;
    return false;
}

/* Makes each kind of request that a backup needs. */
static bool try_store(struct object_store *store, struct object_error *error)
{
    SCOPED_BUF back = {0};
    struct crypto_random random = crypto_system_random();
    struct object_error ignored;
    char name[32];
    uint64_t id;
    random.fill(random.ctx, &id, sizeof id);
    snprintf(name, sizeof name, "check-%016" PRIx64, id);
    if (object_store_put_if_absent(store, name, bytes_str(name), error) != OBJECT_DONE)
        return false;
    bool good = object_store_get(store, name, sizeof name, &back, error) == OBJECT_DONE &&
                object_store_list(store, &(struct object_listing){name, .each = ignore_entry},
                                  error) == OBJECT_DONE;
    return object_store_delete(store, name, good ? error : &ignored) == OBJECT_DONE && good;
}

/* Removes the directories that it has created, because the node may run as another user. */
static int check_backup_target(const struct server_options *o)
{
    struct object_error error;
    char temporary[PATH_MAX];
    if (!o->backup_target) return EXIT_DONE;
    snprintf(temporary, sizeof temporary, "%s/" TARGET_TEMPORARY_FOLDER, o->backup_target);
    bool had_target = access(o->backup_target, F_OK) == 0,
         had_temporary = access(temporary, F_OK) == 0;
    struct object_store *store = target_open(
        &(struct target_options){o->backup_target, o->backup_s3_endpoint, .create_directory = true,
                                 .s3_region = o->backup_s3_region,
                                 .s3_profile = o->backup_s3_profile},
        &error);
    bool good = store && try_store(store, &error);
    object_store_close(store);
    if (!had_temporary) (void)rmdir(temporary);
    if (!had_target) (void)rmdir(o->backup_target);
    if (!good) return cli_fail("--backup-target: %s", error.text);
    return check_tree(o, "--backup-target", o->backup_target, R_OK);
}

static int check(const struct server_options *o, bool is_service)
{
    if (security_switch_user(o->user) != EXIT_DONE) return EXIT_FAILED;
    int failures = addresses_check(o) != EXIT_DONE;
    failures += check_writable("--data", o->data_dir, true, is_service) != EXIT_DONE;
    failures += check_tree(o, "--data", o->data_dir, R_OK | W_OK) != EXIT_DONE;
    failures += check_host_file(o, is_service) != EXIT_DONE;
    failures += check_writable("--audit-log", o->audit_file, false, is_service) != EXIT_DONE;
    failures += start_check_files(o, true) != EXIT_DONE;
    failures += check_backup_target(o) != EXIT_DONE;
    if (o->redis.warning) fprintf(stderr, "synod: %s\n", o->redis.warning);
    if (failures) return EXIT_FAILED;
    printf("The configuration of %s works on this machine.\n"
           "TLS for clients: %s. Encryption: %s. Backup: %s.\n"
           "While the node runs, `synod doctor` also compares its files with the cluster.\n",
           o->listen,
           o->tls_only   ? "required"
           : o->tls_port ? "optional"
                         : "off",
           o->keys.file || o->keys.command ? "on" : "off",
           o->backup_target ? o->backup_target : "off");
    return EXIT_DONE;
}

int cmd_check(int argc, char **argv)
{
    char *service[] = {argv[0], "--config", SERVICE_CONFIG};
    struct server_options options;
    struct options_text text = {0};
    bool is_service = argc == 1;
    if (!is_service &&
        options_describe(&(struct options){usage, &(struct option){0}}, argv[0], NULL, argv[1]))
        return OPTIONS_HELP_SHOWN;
    int status = is_service ? service_enter() : EXIT_DONE;
    if (status == EXIT_DONE)
        status = server_options_check(&options, &text, is_service ? 3 : argc,
                                      is_service ? service : argv);
    if (status == EXIT_DONE) status = check(&options, is_service);
    options_text_free(&text);
    return status;
}
