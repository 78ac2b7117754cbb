/* synod init: prepares the files of a production cluster in the working directory.
 *
 * That directory holds the cluster's secrets, and one folder for each host. The command first
 * builds all files in memory, and writes them only if none of them exists. */
#include "cli/commands.h"
#include "base/array.h"
#include "base/mem.h"
#include "base/input.h"
#include "cli/client.h"
#include "cli/init/authority.h"
#include "cli/server/host_file.h"
#include "cli/server/security.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define COMMON_CONFIG    "cluster.conf"
#define BACKUP_DIRECTORY "/var/backups/synod" /* the service may write nowhere else */
#define NEW_SUFFIX       ".new"
#define HOST_BYTES_MAX   200
#define PATH_SIZE        (NAME_MAX + 64)
#define NAME_CHARACTERS  "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-"

static const char deploy_install[] = {
/* Debian's ccache notices changes of embedded files only if a source mentions __TIME__. */
#embed "install" suffix(, 0)
};
static const char deploy_synod_service[] = {
#embed "../../../deploy/synod.service" suffix(, 0)
};

static const char usage[] =
    "usage: synod init HOST[=ZONE]...          Prepare a new cluster in this directory\n"
    "       synod init --add HOST[=ZONE]...    Prepare further hosts for that cluster\n"
    "       synod init --renew [HOST...]       Issue new certificates, by default for all hosts\n"
    "       synod init --replace-ca            Issue them from a new certificate authority (CA)\n"
    "       synod init --retire-ca             Then end the trust in the old CA\n\n"
    "Creates a folder for each host, with its configuration, certificate, secrets, service unit "
    "and\n"
    "the script `install`. TLS, passwords and encryption are on. HOST is the IP address or DNS "
    "name\n"
    "at which nodes and clients reach it. No file is overwritten, and no host is contacted.\n";

struct host_plan {
    const char *name, *zone; /* the zone may be NULL */
};

struct planned_file {
    char path[PATH_SIZE];
    struct buf text;
    bool replaces; /* the path ends in NEW_SUFFIX, and the file is then renamed */
};

struct plan {
    bool adds, renews, replaces_ca, retires_ca; /* the last two imply `renews` */
    uint64_t port;
    const char *backup_target, *s3_endpoint;
    struct option_list names;
    struct host_plan *host;
    size_t host_count;
    glob_t folders; /* the hosts that this directory already has */
    struct credential ca;
    struct buf common, master_key, users, environment, more_names; /* the cluster's files */
    struct buf link;    /* the CA's certificate from the CA that it has replaced, if any */
    struct buf retired; /* the certificates of earlier CAs, which `install` removes */
    struct planned_file *file;
    size_t file_count;
};

/* ---- files ---- */

static void plan_file(struct plan *p, const char *folder, const char *name, struct bytes text)
{
    p->file = mem_realloc(p->file, (p->file_count + 1) * sizeof *p->file);
    struct planned_file *f = &p->file[p->file_count++];
    snprintf(f->path, sizeof f->path, "%s%s%s", folder, *folder ? "/" : "", name);
    f->text = buf_copy(text);
    f->replaces = false;
}

/* Plans a file that may exist. A file with other contents is kept under another name. */
static void plan_update(struct plan *p, const char *folder, const char *name, struct bytes text)
{
    SCOPED_BUF old = {0};
    plan_file(p, folder, name, text);
    struct planned_file *f = &p->file[p->file_count - 1];
    if (!p->renews) return;
    if (security_read_file(f->path, &old) == 0 && bytes_equal(buf_bytes(&old), text)) {
        buf_deinit(&f->text);
        p->file_count--;
    } else {
        f->replaces = true;
        strcat(f->path, NEW_SUFFIX);
    }
}

static bool write_file(const struct planned_file *f)
{
    char folder[PATH_SIZE];
    const char *slash = strchr(f->path, '/');
    snprintf(folder, sizeof folder, "%.*s", slash ? (int)(slash - f->path) : 1,
             slash ? f->path : ".");
    (void)mkdir(folder, 0700);
    bool is_script = bytes_starts_with(buf_bytes(&f->text), "#!");
    int fd = open(f->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, is_script ? 0700 : 0600);
    if (fd < 0) return false;
    errno = ENOSPC; /* for a short write */
    bool good = write(fd, f->text.data, f->text.size) == (ssize_t)f->text.size && fsync(fd) == 0;
    int cause = errno;
    close(fd);
    if (!good) unlink(f->path);
    errno = cause;
    return good;
}

/* Writes all files or none. */
static int write_files(const struct plan *p)
{
    for (size_t i = 0; i < p->file_count; i++)
        if (lstat(p->file[i].path, &(struct stat){0}) == 0)
            return cli_fail(
                "%s exists, so nothing was written; %s", p->file[i].path,
                p->adds ? "a machine that takes over an address uses the existing folder"
                : p->renews
                    ? "delete that leftover of an interrupted renewal"
                    : "use --add or --renew for this cluster, or an empty directory for a new one");
    for (size_t i = 0; i < p->file_count; i++) {
        if (write_file(&p->file[i])) continue;
        cli_fail("cannot write %s: %s; check the permissions and the free space", p->file[i].path,
                 strerror(errno));
        while (i--) unlink(p->file[i].path);
        return EXIT_FAILED;
    }
    return EXIT_DONE;
}

/* Gives NAME the first free name NAME.old-N, and then renames NAME.new to NAME. */
static int rotate(const struct planned_file *f)
{
    char path[PATH_SIZE], other[PATH_SIZE + 16];
    unsigned number = 0;
    snprintf(path, sizeof path, "%.*s", (int)(strlen(f->path) - strlen(NEW_SUFFIX)), f->path);
    do snprintf(other, sizeof other, "%s.old-%u", path, ++number);
    while (access(other, F_OK) == 0);
    bool kept = rename(path, other) == 0 || errno == ENOENT;
    return kept && rename(f->path, path) == 0
               ? EXIT_DONE
               : cli_fail("cannot rename %s: %s", path, strerror(errno));
}

/* ---- the cluster's files ---- */

static void put_hex(struct buf *out, const uint8_t *data, size_t size)
{
    for (size_t i = 0; i < size; i++) buf_printf(out, "%02x", data[i]);
}

static void put_secret(struct buf *out)
{
    struct crypto_random random = crypto_system_random();
    uint8_t secret[CRYPTO_KEY_BYTES];
    random.fill(random.ctx, secret, sizeof secret);
    put_hex(out, secret, sizeof secret);
}

/* The hosts get only the hash of the password. */
static void plan_user(struct plan *p, const char *name, const char *commands)
{
    SCOPED_BUF password = {0};
    uint8_t hash[SHA256_DIGEST_LENGTH];
    char file[32];
    put_secret(&password);
    buf_printf(&p->users, "user %s on #", name);
    put_hex(&p->users, SHA256(password.data, password.size, hash), sizeof hash);
    buf_printf(&p->users, " ~* &* %s\n", commands);
    snprintf(file, sizeof file, "%s.password", name);
    buf_u8(&password, '\n');
    plan_file(p, "", file, buf_bytes(&password));
}

static void put_host(struct buf *out, const char *before, const char *host)
{
    buf_printf(out, strchr(host, ':') ? "%s[%s]" : "%s%s", before, host);
}

static void put_address(struct buf *out, const char *before, const char *host, uint64_t port)
{
    put_host(out, before, host);
    buf_printf(out, ":%u\n", (unsigned)port);
}

static void plan_backup(struct plan *p)
{
    static const char *const variables[] = {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY",
                                            "AWS_REGION"};
    const char *endpoint = p->s3_endpoint ? p->s3_endpoint : client_variable("AWS_ENDPOINT_URL");
    buf_printf(&p->common, "backup-target %s\n", p->backup_target);
    if (*p->backup_target == '/') return;
    if (endpoint) buf_printf(&p->environment, "AWS_ENDPOINT_URL=%s\n", endpoint);
    for (size_t i = 0; i < COUNT_OF(variables); i++)
        if (client_variable(variables[i]))
            buf_printf(&p->environment, "%s='%s'\n", variables[i], getenv(variables[i]));
}

static void plan_admin_variables(struct plan *p)
{
    SCOPED_BUF text = {0};
    buf_printf(&text, "# In this directory, `. ./admin.env` lets the synod commands log in.\n"
                      "export SYNOD_CACERT=\"$PWD/ca.crt\" SYNOD_USER=admin SYNOD_PASSWORD=\"$(cat "
                      "admin.password)\"\n");
    put_address(&text, "export SYNOD_AT=", p->host[0].name, p->port);
    if (p->environment.size) buf_printf(&text, "set -a; . ./environment; set +a\n");
    plan_file(p, "", "admin.env", buf_bytes(&text));
}

/* Creates the files in the plan, or reads the existing ones. */
static int exchange_cluster_files(struct plan *p)
{
    const struct {
        const char *name;
        struct buf *text;
        bool is_required;
    } files[] = {{COMMON_CONFIG, &p->common, true}, {"ca.crt", &p->ca.certificate, true},
                 {"ca.key", &p->ca.key, true},      {"master.key", &p->master_key, p->adds},
                 {"users.acl", &p->users, p->adds}, {"environment", &p->environment},
                 {"names", &p->more_names},         {"ca.link", &p->link},
                 {"ca.retired", &p->retired}};
    for (size_t i = 0; i < COUNT_OF(files); i++) {
        int result = 0;
        if (p->adds || p->renews)
            result = security_read_text(files[i].name, files[i].text);
        else if (files[i].text->size)
            plan_file(p, "", files[i].name, buf_bytes(files[i].text));
        if (result && (result != -ENOENT || files[i].is_required))
            return cli_fail("cannot read %s: %s; run the command in the directory that `synod "
                            "init` has filled for this cluster",
                            files[i].name, input_error(result));
    }
    return EXIT_DONE;
}

static int plan_cluster(struct plan *p)
{
    if (!authority_create(&p->ca)) return EXIT_FAILED;
    put_secret(&p->master_key);
    buf_u8(&p->master_key, '\n');
    buf_printf(&p->users, "user default off\n");
    plan_user(p, "admin", "+@all");
    plan_user(
        p, "app",
        "+@all -@admin -flushall -flushdb -swapdb -delmatch -migrate -function +function|list "
        "-script|flush");
    buf_printf(&p->common,
               "# These options are the same on all hosts. `synod server --help` explains them.\n"
               "port %u\n"
               "data /var/lib/synod\n"
               "aclfile /etc/synod/users.acl\n"
               "audit-log /var/log/synod/audit.log\n"
               "encryption-key-file /etc/synod/master.key\n"
               "tls-only yes\n"
               "tls-cluster yes\n"
               "tls-cert-file /etc/synod/node.crt\n"
               "tls-key-file /etc/synod/node.key\n"
               "tls-ca-cert-file /etc/synod/ca.crt\n",
               (unsigned)p->port);
    if (p->backup_target) plan_backup(p);
    for (size_t i = 0; i < p->names.count; i++)
        buf_printf(&p->more_names, "%s\n", p->names.value[i]);
    plan_admin_variables(p);
    return exchange_cluster_files(p);
}

static int load_cluster(struct plan *p)
{
    if (exchange_cluster_files(p) != EXIT_DONE) return EXIT_FAILED;
    *buf_reserve(&p->common, 1) = 0;
    const char *port = strstr((const char *)p->common.data, "\nport ");
    if (port) p->port = strtoul(port + strlen("\nport "), NULL, 10);
    if (glob("*/synod.conf", 0, NULL, &p->folders) != 0)
        return cli_fail(
            "this directory has no folder of a host; restore the folders from your copy");
    for (size_t i = 0; i < p->folders.gl_pathc; i++) *strchr(p->folders.gl_pathv[i], '/') = 0;
    if (p->host_count) return EXIT_DONE;
    p->host = mem_realloc(p->host, p->folders.gl_pathc * sizeof *p->host);
    for (; p->host_count < p->folders.gl_pathc; p->host_count++)
        p->host[p->host_count] = (struct host_plan){p->folders.gl_pathv[p->host_count]};
    return EXIT_DONE;
}

/* Both CAs stay trusted until --retire-ca. */
static int replace_ca(struct plan *p)
{
    SCOPED_BUF trusted = buf_copy(buf_bytes(&p->ca.certificate));
    SCOPED_BUF unused = {0};
    struct credential old = p->ca;
    if (authority_retire(&trusted, buf_bytes(&p->link), &unused))
        return cli_fail(
            "the last replacement of the CA is not finished; run each host's `install`, "
            "and then `synod init --retire-ca`");
    p->ca = (struct credential){0};
    buf_clear(&p->link);
    bool good = authority_create(&p->ca) && authority_cross_sign(&old, &p->ca, &p->link);
    buf_append_bytes(&p->ca.certificate, buf_bytes(&old.certificate));
    credential_deinit(&old);
    plan_update(p, "", "ca.link", buf_bytes(&p->link));
    plan_update(p, "", "ca.crt", buf_bytes(&p->ca.certificate));
    plan_update(p, "", "ca.key", buf_bytes(&p->ca.key));
    return good ? EXIT_DONE : EXIT_FAILED;
}

static int retire_ca(struct plan *p)
{
    if (!authority_retire(&p->ca.certificate, buf_bytes(&p->link), &p->retired))
        return cli_fail("ca.crt has no old CA to retire; begin with `synod init --replace-ca`");
    plan_update(p, "", "ca.retired", buf_bytes(&p->retired));
    plan_update(p, "", "ca.crt", buf_bytes(&p->ca.certificate));
    return EXIT_DONE;
}

/* Appends the zones of the hosts in this directory, each after a space. */
static int list_zones(const struct plan *p, struct buf *zones)
{
    for (size_t i = 0; i < p->folders.gl_pathc; i++) {
        SCOPED_BUF text = {0};
        char path[PATH_SIZE], word[RING_ZONE_BYTES + 2];
        snprintf(path, sizeof path, "%s/synod.conf", p->folders.gl_pathv[i]);
        int result = security_read_text(path, &text);
        if (result) return cli_fail("cannot read %s: %s", path, input_error(result));
        for (char *rest = (char *)text.data, *line; (line = strsep(&rest, "\n"));)
            if (sscanf(line, " zone %31s", word) == 1) buf_printf(zones, " %s", word);
    }
    return EXIT_DONE;
}

/* A host without a zone would count as a further zone, and so would a misspelled one. */
static int check_zones(const struct plan *p)
{
    SCOPED_BUF zones = {0};
    if (list_zones(p, &zones) != EXIT_DONE) return EXIT_FAILED;
    if (zones.size && !p->host[0].zone)
        return cli_fail("give each new host its zone, as in HOST=ZONE, because the other hosts are "
                        "in the zones%.*s",
                        (int)zones.size, (const char *)zones.data);
    if (!zones.size && p->host[0].zone)
        return cli_fail("the other hosts have no zone; omit it, or first set `zone` in their "
                        "synod.conf, here and on the hosts");
    buf_u8(&zones, ' ');
    for (size_t i = 0; i < p->host_count && p->host[i].zone; i++) {
        char word[RING_ZONE_BYTES + 2];
        snprintf(word, sizeof word, " %s ", p->host[i].zone);
        if (!memmem(zones.data, zones.size, word, strlen(word)))
            printf("Warning: no earlier host is in the zone %s; check its spelling.\n",
                   p->host[i].zone);
    }
    return EXIT_DONE;
}

/* ---- a host's files ---- */

/* A host with a name listens on all addresses, because Debian resolves a machine's own name to a
 * loopback address. */
static void put_config(const struct plan *p, const struct host_plan *h, struct buf *out)
{
    const char *bound = authority_is_ip(h->name) ? h->name : "0.0.0.0";
    size_t seeds = p->adds ? p->folders.gl_pathc : p->host_count;
    buf_append_bytes(out, buf_bytes(&p->common));
    buf_printf(out, "\n# These options describe this host.\n");
    buf_printf(out, "host-file " HOST_FILE_SERVICE_DIRECTORY "/" HOST_FILE_NAME "\n");
    put_address(out, "listen ", bound, p->port);
    put_address(out, "http ", bound, p->port + 1000);
    if (bound != h->name) put_address(out, "announce ", h->name, p->port);
    if (h->zone) buf_printf(out, "zone %s\n", h->zone);
    for (size_t i = 0; i < seeds && i < NODE_INITIAL_NODES_MAX; i++)
        put_host(out, i ? "," : "seeds ", p->adds ? p->folders.gl_pathv[i] : p->host[i].name);
    buf_printf(out, "\n%s", p->adds ? "bootstrap no\n" : "");
}

static bool plan_certificate(struct plan *p, const char *host)
{
    SCOPED_BUF names = {0};
    struct credential c = {0};
    buf_printf(&names, "%s\n", host);
    buf_append_bytes(&names, buf_bytes(&p->more_names));
    buf_u8(&names, 0);
    bool good = authority_issue(&p->ca, (const char *)names.data, &c);
    buf_append_bytes(&c.certificate, buf_bytes(&p->link));
    plan_update(p, host, "node.crt", buf_bytes(&c.certificate));
    plan_update(p, host, "node.key", buf_bytes(&c.key));
    plan_update(p, host, "ca.crt", buf_bytes(&p->ca.certificate));
    if (p->retired.size) plan_update(p, host, "ca.retired", buf_bytes(&p->retired));
    credential_deinit(&c);
    return good;
}

static int plan_host(struct plan *p, const struct host_plan *h)
{
    SCOPED_BUF config = {0};
    if (p->renews && access(h->name, F_OK) != 0)
        return cli_fail("this directory has no folder %s; use --add for a new host", h->name);
    if (!plan_certificate(p, h->name)) return EXIT_FAILED;
    plan_update(p, h->name, "synod.service", bytes_str(deploy_synod_service));
    plan_update(p, h->name, "install", bytes_str(deploy_install));
    if (p->renews) return EXIT_DONE;
    put_config(p, h, &config);
    plan_file(p, h->name, "synod.conf", buf_bytes(&config));
    plan_file(p, h->name, "master.key", buf_bytes(&p->master_key));
    plan_file(p, h->name, "users.acl", buf_bytes(&p->users));
    if (p->environment.size) plan_file(p, h->name, "environment", buf_bytes(&p->environment));
    return EXIT_DONE;
}

/* ---- the command ---- */

static bool is_word(const char *text, size_t size_max)
{
    return *text && !strchr(".-", *text) && !text[strspn(text, NAME_CHARACTERS)] &&
           strlen(text) <= size_max;
}

static int check_name(const char *command, const char *name)
{
    bool is_numeric = !name[strspn(name, "0123456789.")], is_wildcard = !name[strspn(name, "0.:")];
    if (authority_is_ip(name) ? !is_wildcard : is_word(name, HOST_BYTES_MAX) && !is_numeric)
        return EXIT_DONE;
    return cli_usage(command,
                     "'%s' is not the IP address or DNS name of one host; a port belongs in --port",
                     name);
}

static int parse_hosts(struct plan *p, char **argv, int count)
{
    if (count && (p->replaces_ca || p->retires_ca))
        return cli_usage(argv[0], "a change of the CA concerns all hosts, so name none");
    if (!count && !p->renews)
        return cli_usage(argv[0], "missing HOST; three hosts survive the loss of one");
    if (count > NODE_INITIAL_NODES_MAX && !p->adds && !p->renews)
        return cli_usage(argv[0], "a new cluster has at most %d hosts; use --add for the others",
                         NODE_INITIAL_NODES_MAX);
    p->host = mem_zalloc((size_t)(count + 1) * sizeof *p->host);
    for (int i = 1; i <= count; i++) {
        char *zone = argv[i], *name = strsep(&zone, "=");
        if (check_name(argv[0], name) != EXIT_DONE) return EXIT_USAGE;
        if (zone && (p->renews || !is_word(zone, RING_ZONE_BYTES - 1)))
            return cli_usage(
                argv[0],
                "only a new host takes a zone, of up to %d letters, digits, dots and dashes",
                RING_ZONE_BYTES - 1);
        if (p->host_count && !zone != !p->host[0].zone)
            return cli_usage(argv[0], "give a zone for every host, or for none");
        for (size_t k = 0; k < p->host_count; k++)
            if (strcasecmp(p->host[k].name, name) == 0)
                return cli_usage(argv[0], "%s is listed twice", name);
        p->host[p->host_count++] = (struct host_plan){name, zone};
    }
    for (size_t i = 0; i < p->names.count; i++)
        if (check_name(argv[0], p->names.value[i]) != EXIT_DONE) return EXIT_USAGE;
    return EXIT_DONE;
}

static int check_backup_target(const struct plan *p, const char *command)
{
    const char *target = p->backup_target;
    if (!target || (strcmp(target, BACKUP_DIRECTORY) == 0 && !p->s3_endpoint)) return EXIT_DONE;
    if (!bytes_glob(BYTES("s3://?*"), bytes_str(target), false) || strpbrk(target, " \t\r\n"))
        return cli_usage(command, "--backup-target must be s3://BUCKET/PREFIX, or " BACKUP_DIRECTORY
                                  " without an endpoint; mount a shared directory there");
    if (client_variable("AWS_SESSION_TOKEN"))
        return cli_fail("the AWS credentials of this shell are temporary, so the backup would "
                        "stop; export a permanent access key, or none");
    return EXIT_DONE;
}

static void print_next_steps(const struct plan *p)
{
    printf("%s", p->renews ? "Renewed the certificates of" : "Prepared");
    for (size_t i = 0; i < p->host_count; i++) printf(" %s", p->host[i].name);
    printf(". The certificates are valid for %d days.\n\n"
           "Copy each folder to its host%s, and run its script as root:\n"
           "  sh %s/install\n"
           "Then check the cluster from this directory:\n"
           "  . ./admin.env && synod doctor\n",
           AUTHORITY_NODE_DAYS, p->renews ? "" : ", install the package there", p->host[0].name);
    if (p->replaces_ca)
        puts("\nThe hosts then trust both CAs. Give ca.crt to the applications, and continue with\n"
             "  synod init --retire-ca");
    if (p->retires_ca)
        puts(
            "\nThe hosts then reject the old CA. Give the new ca.crt to the applications again, so "
            "that they do too.");
    if (p->adds || p->renews) return;
    puts("\nKeep this directory, and a copy of it, away from the hosts and the backups:\n"
         "  master.key      Without it, nobody can read the disks or the backups.\n"
         "  ca.key          Adds hosts and renews certificates. Its holder can join the cluster.\n"
         "  admin.password  The password of the user admin.\n"
         "  app.password    The password of the user app. Applications also need ca.crt.");
    if (p->host_count < 3)
        puts("\nWarning: fewer than three hosts do not survive the loss of one.");
    if (!p->backup_target)
        puts("\nWarning: without --backup-target, the cluster has no backups.");
    else if (*p->backup_target != '/' && !client_variable("AWS_ACCESS_KEY_ID"))
        puts("\nWarning: AWS_ACCESS_KEY_ID is not set. Add credentials to the file `environment` "
             "in each folder.");
}

static int run(struct plan *p)
{
    int status = p->adds || p->renews ? load_cluster(p) : plan_cluster(p);
    if (status == EXIT_DONE && p->adds) status = check_zones(p);
    if (status == EXIT_DONE && p->replaces_ca) status = replace_ca(p);
    if (status == EXIT_DONE && p->retires_ca) status = retire_ca(p);
    for (size_t i = 0; i < p->host_count && status == EXIT_DONE; i++)
        status = plan_host(p, &p->host[i]);
    if (status == EXIT_DONE) status = write_files(p);
    for (size_t i = 0; i < p->file_count && status == EXIT_DONE; i++)
        if (p->file[i].replaces) status = rotate(&p->file[i]);
    if (status == EXIT_DONE) print_next_steps(p);
    return status;
}

static void plan_deinit(struct plan *p)
{
    struct buf *texts[] = {&p->common,     &p->master_key, &p->users,  &p->environment,
                           &p->more_names, &p->link,       &p->retired};
    for (size_t i = 0; i < COUNT_OF(texts); i++) buf_deinit(texts[i]);
    for (size_t i = 0; i < p->file_count; i++) buf_deinit(&p->file[i].text);
    credential_deinit(&p->ca);
    globfree(&p->folders);
    mem_free(p->file);
    mem_free(p->host);
}

int cmd_init(int argc, char **argv)
{
    struct plan p = {.port = 6379};
    const struct option table[] = {
        {"backup-target", OPTION_TEXT, &p.backup_target, .value = "TARGET",
         .help = "Back up to s3://BUCKET/PREFIX, with this shell's AWS_ACCESS_KEY_ID, "
                 "AWS_SECRET_ACCESS_KEY and AWS_REGION, or to " BACKUP_DIRECTORY
                 ", where all hosts mount one directory. Default: no backups."},
        {"backup-s3-endpoint", OPTION_TEXT, &p.s3_endpoint, .value = "URL",
         .help = "The S3-compatible server. Default: AWS_ENDPOINT_URL, or Amazon S3."},
        {"name", OPTION_LIST, &p.names, .value = "NAME",
         .help = "A further name for all certificates, such as that of a load balancer. It may be "
                 "repeated. Default: none."},
        {"port", OPTION_NUMBER, &p.port, 1024, 55535, .value = "PORT",
         .help =
             "The client port. HTTP uses PORT + 1000, and the nodes PORT + 10000. Default: 6379."},
        {"add", OPTION_FLAG, &p.adds,
         .help = "Prepare hosts that join the cluster, with the options in " COMMON_CONFIG "."},
        {"renew", OPTION_FLAG, &p.renews,
         .help = "Issue new certificates and keys, and keep the old ones under other names."},
        {"replace-ca", OPTION_FLAG, &p.replaces_ca,
         .help = "Create a new CA, and renew all certificates from it. Hosts and applications that "
                 "trust only the old CA accept them too."},
        {"retire-ca", OPTION_FLAG, &p.retires_ca,
         .help = "Remove the old CA from ca.crt, and renew all certificates."},
        {0}};
    static const struct option_rule rules[] = {
        {"--backup-target --backup-s3-endpoint --name --port",
         .excludes = "--add --renew --replace-ca --retire-ca"},
        {"--backup-s3-endpoint", .needs = "--backup-target"},
        {"--add", .excludes = "--renew --replace-ca --retire-ca"},
        {"--replace-ca", .excludes = "--retire-ca"},
        {0}};
    int count;
    key_source_forbid_core_dumps();
    int status = options_parse(&(struct options){usage, table, .rules = rules}, argc, argv, &count);
    p.renews |= p.replaces_ca || p.retires_ca;
    if (status == EXIT_DONE) status = parse_hosts(&p, argv, count);
    if (status == EXIT_DONE) status = check_backup_target(&p, argv[0]);
    if (status == EXIT_DONE) status = run(&p);
    plan_deinit(&p);
    return status;
}
