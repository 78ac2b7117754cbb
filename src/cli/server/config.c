/* Defines, parses and validates the options of `synod server`. */
#include "cli/server/config.h"
#include "base/buf.h"

#include "base/bytes.h"
#include "cli/key_options.h"
#include "cli/server/addresses.h"
#include "cli/server/host_file.h"
#include "cli/server/redis_conf.h"
#include "node/core/memory_budget.h"
#include "ring/colocation.h"
#include "shard/key_layout.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *const io_choices[] = {"auto", "uring", "epoll", NULL};
static const char *const read_mode_choices[] = {"lease", "quorum", NULL};
static const char *const log_level_choices[] = {"debug", "info", "warn", "error", NULL};
static const char *const log_format_choices[] = {"text", "json", NULL};
static const char *const no_yes_choices[] = {"no", "yes", NULL};
static const char *const auto_recover_choices[] = {"no", "yes", "salvage", NULL};
static const char *const restored_users_choices[] = {"ask", "backup", "file", nullptr};
static const char *const profile_choices[] = {"default", "small", NULL};
static const char *const redirect_choices[] = {"forward", "moved", NULL};

static const char usage[] =
    "usage: synod server --data DIR [options]\n"
    "       synod server redis.conf [options]\n\n"
    "Runs one node. With an empty DIR, the node forms or joins the cluster of --seeds, or else\n"
    "becomes a single-node cluster. SIGTERM stops the node; SIGHUP reopens its logs\n"
    "and reloads its TLS files and encryption keys. A cluster-wide CONFIG parameter, such as\n"
    "--maxclients or --timeout, is also an option, which counts until CONFIG SET overrides it.\n"
    "Every option is also an environment variable, such as SYNOD_LOG_LEVEL for --log-level.\n";

/* Parses the list of --seeds into o->seeds. A seed without a port gets that of this node's peer
 * address. */
static int peer_list_parse(struct server_options *o, const char *command, const char *list)
{
    for (const char *at = list;;) {
        size_t size = strcspn(at, ",");
        if (o->seed_count == SERVER_INITIAL_NODES_MAX)
            return cli_usage(
                command, "--seeds lists more than %d nodes; list fewer, and let the others join",
                SERVER_INITIAL_NODES_MAX);
        char *to = o->seeds[o->seed_count];
        char host[256];
        uint16_t port;
        bool bare = size && (!memchr(at, ':', size) || at[size - 1] == ']');
        if (snprintf(to, OPTION_ADDRESS_MAX, "%.*s%s", (int)size, at,
                     bare ? strrchr(o->peer, ':') : "") >= OPTION_ADDRESS_MAX)
            return cli_usage(command, "--seeds contains an address that is too long");
        if (strpbrk(to, " \t\r\n") || !address_split(to, host, sizeof host, &port))
            return cli_usage(
                command,
                "invalid address '%s' in --seeds: expected HOST:PORT,HOST:PORT,... without blanks",
                to);
        for (unsigned i = 0; i < o->seed_count; i++)
            if (strcmp(o->seeds[i], to) == 0)
                return cli_usage(command, "--seeds lists %s twice", to);
        o->seed_count++;
        if (!at[size]) return EXIT_DONE;
        at += size + 1;
    }
}

/* If `out` is empty, sets it to the client address with `offset` added to the port. */
static int address_default(const char *command, const char *listen, const char *name,
                           unsigned offset, char *out)
{
    char host[256];
    uint16_t port = 0;
    if (*out) return EXIT_DONE;
    (void)address_split(listen, host, sizeof host, &port);
    if (!address_with_port(listen, port + offset, out))
        return cli_usage(command, "the port of --listen plus %u exceeds 65535; set --%s explicitly",
                         offset, name);
    return EXIT_DONE;
}

/* Derives the addresses, and checks the constraints between options. */
static int server_options_finish(struct server_options *o, const char *command, const char *seeds,
                                 const char *announce, uint64_t replicas)
{
    if (!o->data_dir)
        return cli_usage(command, "--data DIR is required: the directory for this node's data");
    if (!o->backup_target && (o->backup_s3_endpoint || o->backup_s3_region || o->backup_s3_profile))
        return cli_usage(command,
                         "--backup-s3-%s has no effect without --backup-target s3://BUCKET/PREFIX",
                         o->backup_s3_endpoint ? "endpoint"
                         : o->backup_s3_region ? "region"
                                               : "profile");
    if (!seeds && (o->initial_size || o->never_bootstrap))
        return cli_usage(command, "--initial-size and --bootstrap require --seeds");
    if (o->witness && !seeds)
        return cli_usage(command,
                         "--witness requires --seeds, because the initial nodes must store data");
    if (o->witness && o->cores > 1)
        return cli_usage(command,
                         "a witness runs no commands, so it needs one core; remove --cores");
    char problem[256];
    if (!colocation_init(&(struct colocation){0}, o->colocate, problem, sizeof problem))
        return cli_usage(command, "%s", problem);
    int status = address_default(command, o->listen, "peer", 10000, o->peer);
    if (status == EXIT_DONE) status = address_default(command, o->listen, "http", 1000, o->http);
    if (status == EXIT_DONE && seeds) status = peer_list_parse(o, command, seeds);
    if (status == EXIT_DONE) status = addresses_resolve(o, command, announce);
    if (status != EXIT_DONE) return status;

    if (strcmp(o->listen, o->peer) == 0 ||
        (*o->bind_http && (strcmp(o->listen, o->http) == 0 || strcmp(o->peer, o->http) == 0)))
        return cli_usage(command, "--listen, --peer and --http need three different addresses");
    if (o->initial_size > o->seed_count)
        return cli_usage(
            command, "--initial-size exceeds the %u addresses in --seeds; list every initial node",
            o->seed_count);
    o->replicas = (unsigned)replicas;
    return EXIT_DONE;
}

const char *const server_certs_choices[] = {"no", "yes", "optional", NULL};
static const char *const names_choices[] = {"off", "CN", NULL};

struct tls_choices {
    int only, cluster, certs, names, prefers;
    bool certs_given;
};

/* In a redis.conf, clients need a certificate unless the file says otherwise, and TLS files are
 * allowed while TLS is off. */
static void tls_use_redis_defaults(struct server_options *o, struct tls_choices *given)
{
    bool for_clients = o->tls_port || o->tls_only;
    if (!given->certs_given && for_clients) given->certs = HOST_CERTS_YES;
    if (for_clients || given->only || given->cluster) return;
    o->tls.cert_file = NULL;
    given->certs = HOST_CERTS_NO;
}

static int tls_apply_options(struct server_options *o, const struct redis_conf *redis,
                             struct tls_choices given)
{
    const char *command = redis->command;
    given.cluster |= redis->tls_replication;
    if (redis->has_file) tls_use_redis_defaults(o, &given);
    given.only |= o->tls_only;
    bool wanted = o->tls_port || given.only || given.cluster;
    if (wanted && !(o->tls.cert_file && o->tls.key_file))
        return cli_usage(command, "TLS requires --tls-cert-file and --tls-key-file");
    if (!wanted && o->tls.cert_file)
        return cli_usage(command, "--tls-cert-file has no effect without --tls-port, --tls-only "
                                  "yes or --tls-cluster yes; add one of them");
    if ((given.cluster || given.certs) && !o->tls.ca_file)
        return cli_usage(command, "--tls-cluster and --tls-auth-clients require --tls-ca-cert-file "
                                  "to verify certificates");
    if (o->sentinel_port[1] && (!o->tls_port || given.only))
        return cli_usage(command, "--tls-sentinel-port is only for nodes with both a plain and a "
                                  "TLS client port; use --sentinel-port");
    if (given.only) o->sentinel_port[1] = o->sentinel_port[0], o->sentinel_port[0] = 0;
    o->tls_only = given.only;
    o->tls.cluster = given.cluster;
    o->tls.client_certs = (enum host_certs)given.certs;
    o->tls.certs_name_users = given.names;
    o->tls.prefer_client_ciphers = !given.prefers;
    return EXIT_DONE;
}

static void add_backup_options(struct buf *all, struct server_options *o)
{
    const struct option table[] = {
        {"backup-target", OPTION_TEXT, &o->backup_target, .value = "TARGET", .may_be_empty = true,
         .help =
             "Back the cluster up continuously to a directory that all nodes share, or to "
             "s3://BUCKET/PREFIX with the credentials in AWS_ACCESS_KEY_ID and "
             "AWS_SECRET_ACCESS_KEY, from AWS_WEB_IDENTITY_TOKEN_FILE, or from "
             "SYNOD_S3_CREDENTIAL_COMMAND. Give every node the same target. Default: no backups."},
        {"backup-s3-endpoint", OPTION_TEXT, &o->backup_s3_endpoint, .value = "URL",
         .may_be_empty = true,
         .help = "The S3-compatible server for --backup-target. Default: AWS_ENDPOINT_URL_S3, "
                 "AWS_ENDPOINT_URL, or Amazon S3."},
        {"backup-s3-region", OPTION_TEXT, &o->backup_s3_region, .value = "NAME",
         .may_be_empty = true,
         .help = "The region of that bucket. Default: AWS_REGION, or us-east-1."},
        {"backup-s3-profile", OPTION_TEXT, &o->backup_s3_profile, .value = "NAME",
         .may_be_empty = true, .rare = true,
         .help = "Read NAME_AWS_ACCESS_KEY_ID instead of AWS_ACCESS_KEY_ID, and likewise all other "
                 "variables for that bucket. Default: none."},
    };
    buf_append(all, table, sizeof table);
}

/* Appends the authentication and TLS options, and the entry that ends the table. */
static void add_security_options(struct buf *all, struct server_options *o, struct tls_choices *tls,
                                 int *protected_mode)
{
    const struct option table[] = {
        {"requirepass", OPTION_TEXT, &o->password, .value = "PASSWORD",
         .help = "The password that clients must send with AUTH. Set it in the config file, "
                 "because ps shows it while the node starts. Default: none."},
        {"secret-file", OPTION_TEXT, &o->secret_file, .value = "FILE",
         .help = "A file with the shared secret (16 to 1024 bytes) with which nodes authenticate "
                 "each other and encrypt their traffic. It must be the same on all nodes. Default: "
                 "none."},
        {"other-secret-file", OPTION_TEXT, &o->other_secret_file, .value = "FILE",
         .help = "A file with a second secret that is also accepted, for changing the secret "
                 "without downtime. Default: none."},
        KEY_OPTIONS(o->keys),
        {"aclfile", OPTION_TEXT, &o->users_file, .value = "FILE",
         .help = "A file of ACL users. It initializes a cluster that has no users yet, a restart "
                 "applies its edits, and ACL LOAD and ACL SAVE use it. Default: none."},
        {"restored-users", OPTION_CHOICE, &o->restored_users, .choices = restored_users_choices,
         .value = "ask|backup|file", .rare = true,
         .help = "Which users the first start after a restore keeps, if the ACL file has changed "
                 "since the backup. With ask, that start fails. Default: ask."},
        {"audit-log", OPTION_TEXT, &o->audit_file, .value = "FILE",
         .help = "Append logins, denied commands and administrative changes to this file, as one "
                 "JSON object per line. Default: none."},
        {"log-size", OPTION_NUMBER, &o->log_bytes_max, 0, INT64_MAX, .value = "SIZE",
         .unit = QUANTITY_BYTES,
         .help = "The limit for the audit log, and for --logfile. At half of this size, the file "
                 "replaces FILE.old, and a new one begins. 0 means no limit. Default: 1gb."},
        {"user", OPTION_TEXT, &o->user, .value = "NAME", .words = true,
         .help = "Switch to this operating system user at startup. In a redis.conf, or if ACL "
                 "rules follow the name, define an ACL user instead, like a line of --aclfile. "
                 "Default: do not switch."},
        {"tls-port", OPTION_NUMBER, &o->tls_port, 0, 65535, .value = "PORT",
         .help = "An additional client port that uses TLS. Its offset from the port of --listen "
                 "must be the same on all nodes. Default: none."},
        {"tls-sentinel-port", OPTION_NUMBER, &o->sentinel_port[1], 0, 65535, .value = "PORT",
         .rare = true,
         .help = "Like --sentinel-port, for the clients of --tls-port. Default: none."},
        {"tls-only", OPTION_CHOICE, &tls->only, .choices = no_yes_choices, .value = "yes|no",
         .help = "Require TLS on the --listen and --http addresses. Default: no."},
        {"tls-cluster", OPTION_CHOICE, &tls->cluster, .choices = no_yes_choices, .value = "yes|no",
         .help = "Use mutually authenticated TLS between nodes. Default: no."},
        {"tls-cert-file", OPTION_TEXT, &o->tls.cert_file, .value = "FILE",
         .help = "This node's certificate, in PEM format. SIGHUP reloads all TLS files. Default: "
                 "none."},
        {"tls-key-file", OPTION_TEXT, &o->tls.key_file, .value = "FILE",
         .help = "The private key of this node's certificate. Default: none."},
        {"tls-key-file-pass", OPTION_TEXT, &o->tls.key_password, .value = "PASSWORD",
         .help = "The password of an encrypted private key. Set it in the config file, because ps "
                 "shows it while the node starts. Default: none."},
        {"tls-ca-cert-file", OPTION_TEXT, &o->tls.ca_file, .value = "FILE",
         .help = "The CA certificates for verifying other nodes and clients. Default: none."},
        {"tls-crl-file", OPTION_TEXT, &o->tls.crl_file, .value = "FILE",
         .help = "The certificate revocation lists of those CAs. Default: none."},
        {"tls-protocols", OPTION_TEXT, &o->tls.protocols, .value = "LIST", .rare = true,
         .help = "The permitted protocol versions: TLSv1.2, TLSv1.3 or both. Default: both."},
        {"tls-ciphers", OPTION_TEXT, &o->tls.ciphers, .value = "LIST", .rare = true,
         .help = "The TLS 1.2 ciphers, in OpenSSL's syntax. Default: ECDHE+AESGCM:ECDHE+CHACHA20."},
        {"tls-ciphersuites", OPTION_TEXT, &o->tls.ciphersuites, .value = "LIST", .rare = true,
         .help = "The TLS 1.3 cipher suites. Default: OpenSSL's list."},
        {"tls-prefer-server-ciphers", OPTION_CHOICE, &tls->prefers, .choices = no_yes_choices,
         .value = "yes|no", .rare = true,
         .help = "Choose the cipher by the server's order of preference instead of the client's. "
                 "Default: yes."},
        {"tls-auth-clients", OPTION_CHOICE, &tls->certs, .choices = server_certs_choices,
         .value = "yes|no|optional", .given = &tls->certs_given,
         .help =
             "Whether clients must present a certificate. Default: no, but yes with a redis.conf."},
        {"tls-auth-clients-user", OPTION_CHOICE, &tls->names, .choices = names_choices,
         .value = "CN|off",
         .help = "With CN, log a client in as the ACL user named by its certificate's common name. "
                 "Default: off."},
        {"protected-mode", OPTION_CHOICE, protected_mode, .choices = no_yes_choices,
         .value = "yes|no",
         .help = "Accept only local clients while no password is set, and only local peers while "
                 "there is no --secret-file or --tls-cluster. Default: yes."},
        {0},
    };
    buf_append(all, table, sizeof table);
}

/* The defaults of each profile in MiB, indexed like profile_choices. A memory budget of 0 means
 * half of the available memory. All other sizes are derived from these two. */
static const struct {
    uint64_t memory, wal_segment;
    unsigned read_threads; /* as in struct server_options */
} profiles[] = {{0, 64, 0}, {128, 8, 4}};

struct tuning {
    const char *io_threads;
    uint64_t memory, wal_segment, databases, cores;
    int profile, scripting;
    int io, read_mode, redirect, log_level, log_format;
};

/* Appends the options for resources, request handling and logging. */
static void add_tuning_options(struct buf *all, struct server_options *o, struct tuning *t)
{
    const struct option table[] = {
        {"profile", OPTION_CHOICE, &t->profile, .choices = profile_choices,
         .value = "default|small",
         .help = "A set of defaults for other options. For devices with little memory and disk, "
                 "small sets --memory 128mb and --wal-segment-size 8mb, and reads from disk with "
                 "4 threads instead of 32. Default: default."},
        {"cores", OPTION_NUMBER, &t->cores, 1, RING_LANES_MAX, .value = "N", .rare = true,
         .help = "Run N nodes, the lanes of one host, which share the client ports and divide "
                 "--memory. Changing N adds or drains lanes. Default: 1."},
        {"memory", OPTION_NUMBER, &t->memory, BUDGET_MIN >> 20, 1u << 24, .value = "SIZE",
         .unit = QUANTITY_MIB,
         .help = "The node's memory budget. Up to about half of it caches stored data. Above three "
                 "quarters, the node rejects client commands. Default: half of the memory of the "
                 "machine or control group."},
        {"wal-segment-size", OPTION_NUMBER, &t->wal_segment, 8, 1024, .value = "SIZE",
         .unit = QUANTITY_MIB, .rare = true,
         .help = "The size of each write-ahead log file. One command can write at most three "
                 "quarters of this size. Default: 64mb."},
        {"databases", OPTION_NUMBER, &t->databases, 1, KEYS_DATABASES, .value = "N",
         .help =
             "The number of databases for SELECT. It must be the same on all nodes. Default: 16."},
        {"scripting", OPTION_CHOICE, &t->scripting, .choices = no_yes_choices, .value = "yes|no",
         .help = "Allow Lua scripts, functions and jobs. It must be the same on all nodes. "
                 "Default: yes."},
        {"io", OPTION_CHOICE, &t->io, .choices = io_choices, .value = "auto|uring|epoll",
         .rare = true,
         .help = "The I/O backend. With auto, the node uses io_uring if it is available and epoll "
                 "otherwise. Default: auto."},
        {"io-threads", OPTION_TEXT, &t->io_threads, .value = "auto|N", .rare = true,
         .help = "Threads that read, write and encrypt for client connections. With auto, the node "
                 "uses up to 6 while it is busy, and none with two CPUs or a memory budget below "
                 "256mb. With a number, it always uses that many, up to 16; 0 and 1 mean none. "
                 "Default: auto."},
        {"read-mode", OPTION_CHOICE, &t->read_mode, .choices = read_mode_choices,
         .value = "lease|quorum", .rare = true,
         .help =
             "How a leader confirms its leadership for a read: with a quorum, or with a lease. A "
             "lease saves a round trip between regions, but allows stale reads if a clock "
             "stops, as in a paused virtual machine. Default: quorum."},
        {"redirect", OPTION_CHOICE, &t->redirect, .choices = redirect_choices,
         .value = "forward|moved", .rare = true,
         .help = "How to handle a command whose key has its leader on another node: forward the "
                 "command, or reply with MOVED as Redis Cluster does. Default: forward."},
        {"log-level", OPTION_CHOICE, &t->log_level, .choices = log_level_choices, .value = "LEVEL",
         .help = "The lowest severity to log: debug, info, warn or error. Default: info."},
        {"log-format", OPTION_CHOICE, &t->log_format, .choices = log_format_choices,
         .value = "text|json",
         .help = "The format of the log on standard output. With json, each line is one object. "
                 "Default: text."},
        {"encryption-allow-core-dumps", OPTION_FLAG, &o->keys.allows_core_dumps, .rare = true,
         .help = "For debugging: let an encrypted node write core dumps, which contain its master "
                 "keys and data."},
        {"fault", OPTION_TEXT, &o->fault, .value = "SPEC", .rare = true,
         .help = "For tests only: inject a disk or connection fault. Default: none."},
        {"command-fault", OPTION_TEXT, &o->command_fault, .value = "SPEC", .rare = true,
         .help = "For tests only: inject a bug into a command (assert:NAME, segfault:NAME or "
                 "overflow:NAME). Default: none."},
        {"slow-timers", OPTION_NUMBER, &o->slow_timers, 1, 5, .value = "N", .rare = true,
         .help = "For tests only: multiply the lease, the election timeout and the heartbeat "
                 "interval by N. Reads by lease may be stale unless all nodes have the same N. "
                 "Default: 1."},
        {"seeds-wait", OPTION_NUMBER, &o->seeds_wait_ms, 1, 60000, .value = "DURATION",
         .unit = QUANTITY_MILLISECONDS, .rare = true,
         .help =
             "For tests only: how long the first seed, or a single host, listens for the members "
             "of an existing cluster. Default: 2s, and 700ms for a single host on loopback."},
        {"store-scale", OPTION_NUMBER, &o->store_scale, 1, 1024, .value = "N", .rare = true,
         .help = "For tests only: divide the sizes of memtables, files and merges by N, to emulate "
                 "N times as much data. Default: 1."},
        {"config", OPTION_TEXT, .value = "FILE",
         .help = "Read options from this file, as one \"name value\" per line without the dashes. "
                 "The command line overrides the file. Default: none."},
    };
    buf_append(all, table, sizeof table);
}

static void tuning_apply(struct server_options *o, const struct tuning *t)
{
    o->databases = (uint8_t)t->databases;
    o->cores = (unsigned)t->cores;
    o->memory = (t->memory ? t->memory : profiles[t->profile].memory) << 20;
    o->read_threads = profiles[t->profile].read_threads;
    o->wal_segment = (t->wal_segment ? t->wal_segment : profiles[t->profile].wal_segment) << 20;
    o->io = (enum server_io)t->io;
    o->read_mode = (enum server_read_mode)t->read_mode;
    o->log_level = (enum log_level)t->log_level;
    o->log_format = (enum log_format)t->log_format;
    o->redirect = t->redirect == 1;
    o->scripting_disabled = !t->scripting;
}

/* Accepts the values of Redis's io-threads, where 1 means no I/O thread and 128 is the maximum. */
static int io_threads_parse(struct server_options *o, const char *command, const char *text)
{
    int64_t count = 0;
    o->io_threads_auto = !text || bytes_equal_nocase(bytes_str(text), "auto");
    if (!o->io_threads_auto && (!bytes_to_i64(bytes_str(text), &count) || count < 0 || count > 128))
        return cli_usage(command, "--io-threads must be auto or a number from 0 to 128, not '%s'",
                         text);
    o->io_threads = count < 2 ? 0 : count < HOST_THREADS_MAX ? (unsigned)count : HOST_THREADS_MAX;
    return EXIT_DONE;
}

struct shape {
    uint64_t groups, replicas, capacity, dead_node_timeout_s;
    const char *seeds, *host_file;
    int bootstrap, address_check;
    char announce[OPTION_ADDRESS_MAX];
};

/* Appends the options for the node's data directory, addresses and zone. */
static void add_address_options(struct buf *all, struct server_options *o, struct shape *s)
{
    const struct option table[] = {
        {"data", OPTION_TEXT, &o->data_dir, .value = "DIR",
         .help = "The directory for this node's data. Each node needs its own. Required, unless "
                 "--dir or a redis.conf is given. Default: `synod-data` in --dir."},
        {"host-file", OPTION_TEXT, &s->host_file, .value = "FILE",
         .help =
             "A file outside the data's volume, in which the host remembers its cluster. A node "
             "that misses its data then waits for it, instead of forming an empty cluster. "
             "Default: " HOST_FILE_SERVICE_DIRECTORY "/" HOST_FILE_NAME " in the systemd "
             "service, and otherwise none."},
        {"listen", OPTION_ADDRESS, o->listen, .value = "HOST:PORT",
         .help = "The address for client connections. Default: 127.0.0.1:6379."},
        {"peer", OPTION_ADDRESS, o->peer, .value = "HOST:PORT",
         .help = "The address for connections from other nodes. Default: the --listen address with "
                 "10000 added to the port."},
        {"lane-port", OPTION_NUMBER, &o->lanes.first_port, 1, 65535, .value = "PORT", .rare = true,
         .help = "With --cores: the first of the lanes' own client ports. Their peer and TLS ports "
                 "move by as much. Default: the port after that of --listen."},
        {"sentinel-port", OPTION_NUMBER, &o->sentinel_port[0], 0, 65535, .value = "PORT",
         .help = "A port, usually 26379, on which the node presents itself as a Redis Sentinel, "
                 "for libraries that check this. It has the hosts, users and TLS of the client "
                 "port. Default: none."},
        {"http", OPTION_ADDRESS, o->http, .value = "HOST:PORT",
         .help = "The address of the web console and of /metrics, /healthz and /readyz. Default: "
                 "no HTTP server."},
        {"http-hosts", OPTION_TEXT, &o->http_hosts, .value = "NAME,...",
         .help = "Further host names under which browsers may open the web console, such as that "
                 "of a proxy. IP addresses, localhost and the name in --announce always work. "
                 "Default: none."},
        {"announce", OPTION_ADDRESS, s->announce, .value = "HOST:PORT",
         .help = "The client address to advertise if it differs from --listen, for example behind "
                 "NAT. Other nodes use its host too. Default: the --listen address."},
        {"moved-from", OPTION_TEXT, &o->moved_from, .value = "HOST[:PORT]", .rare = true,
         .help = "Confirm that this host had that peer address before, and is not a copy. "
                 "Default: none."},
        {"address-check", OPTION_CHOICE, &s->address_check, .choices = no_yes_choices,
         .value = "yes|no", .rare = true,
         .help = "With no, the host needs no --moved-from, and is backed up even if it cannot "
                 "reach its own address. Never start a copy of such a host. Default: yes."},
        {"zone", OPTION_TEXT, &o->zone, .value = "NAME",
         .help = "The node's failure zone, such as a rack or data center. Each group's replicas "
                 "are spread over zones. Default: a zone named \"default\"."},
    };
    buf_append(all, table, sizeof table);
}

/* Appends the options with which the node bootstraps or joins a cluster. */
static void add_cluster_options(struct buf *all, struct server_options *o, struct shape *s)
{
    const struct option table[] = {
        {"seeds", OPTION_TEXT, &s->seeds, .value = "HOST[:PORT],...",
         .help = "Peer addresses through which the node bootstraps, joins or rejoins a cluster as "
                 "needed. Give every node the same list. PORT defaults to this node's peer port. "
                 "Default: none."},
        {"initial-size", OPTION_NUMBER, &o->initial_size, 1, 16, .value = "N", .rare = true,
         .help = "With --seeds: the first N seeds form a new cluster, and all of them must answer. "
                 "Default: the number of seeds."},
        {"bootstrap", OPTION_CHOICE, &s->bootstrap, .choices = no_yes_choices, .value = "yes|no",
         .help = "With --seeds: whether a new cluster may be created if no seed knows of one. Set "
                 "it to no after installation. Default: yes."},
        {"witness", OPTION_FLAG, &o->witness,
         .help = "With --seeds: vote and store the replicated log, but store no data and "
                 "never lead."},
        {"hold-cluster-version", OPTION_FLAG, &o->hold_cluster_version, .rare = true,
         .help = "For tests: offer only the current cluster version, as an earlier release does."},
        {"no-client-handoff", OPTION_FLAG, &o->no_client_handoff,
         .help = "Do not direct clients to another node before this node stops. Use it if clients "
                 "cannot reach the other nodes' addresses."},
        {"restored-from-backup", OPTION_FLAG, &o->restored_from_backup, .rare = true,
         .help = "Start after restoring every node from backup. Writes made after the backup are "
                 "lost."},
        {"auto-recover", OPTION_CHOICE, &o->auto_recover, .choices = auto_recover_choices,
         .value = "no|yes|salvage", .rare = true,
         .help = "For an unattended cluster of one node: if damaged files keep the node from "
                 "starting, run `synod recover`, with salvage also its --salvage, and report the "
                 "lost writes. Default: no."},
        {"groups", OPTION_NUMBER, &s->groups, 1, 16384, .value = "N", .zero_word = "auto",
         .rare = true,
         .help = "The number of groups (shards) of a new cluster. With auto, the cluster chooses "
                 "and changes the number. Default: auto."},
        {"replicas", OPTION_NUMBER, &s->replicas, 1, SERVER_INITIAL_NODES_MAX, .value = "N",
         .rare = true,
         .help = "The number of replicas per group in a new cluster. Default: one on each initial "
                 "node, up to 5."},
        {"colocate", OPTION_TEXT, &o->colocate, .value = "RULES",
         .help = "Change the colocation rules of a new cluster, which keep keys with a common "
                 "prefix in one slot. RULES is a comma-separated list: `app:*:` adds a rule, "
                 "`-bull:*:` removes one, and `none` removes all. It must be the same on all "
                 "initial nodes. Default: `" COLOCATION_DEFAULT "`."},
        {"capacity", OPTION_NUMBER, &s->capacity, 1, 1000000, .value = "N",
         .help = "The node's relative share of the data, recorded when it joins. A node with 200 "
                 "receives twice as much as a node with 100. Default: 100."},
        {"dead-node-timeout", OPTION_NUMBER, &s->dead_node_timeout_s, 1, 86400, .value = "DURATION",
         .unit = QUANTITY_SECONDS, .rare = true,
         .help = "How long a node may be down before its replicas are rebuilt on other nodes. "
                 "Applies to a new cluster; change it later with `synod set`. Default: 5m."},
    };
    buf_append(all, table, sizeof table);
}

/* In Redis, `protected-mode no` leaves the password in force, but an open peer port would bypass
 * it. Redis's directives alone therefore never open that port without a secret. */
static bool wants_open_peer_port(const struct server_options *o, const struct redis_conf *redis,
                                 const struct shape *shape)
{
    bool has_logins = o->password || o->users_file || o->redis.users;
    return !o->protected_mode && !redis->protected_mode_from_redis &&
           (!(redis->bind || has_logins) || *o->peer || shape->seeds);
}

/* The service's default needs no line in synod.conf, which release 0.13 would reject. */
static void choose_host_file(struct server_options *o, const char *given)
{
    const char *directories = getenv("STATE_DIRECTORY");
    if (!given && directories && strstr(directories, HOST_FILE_SERVICE_DIRECTORY))
        given = HOST_FILE_SERVICE_DIRECTORY "/" HOST_FILE_NAME;
    snprintf(o->host_file, sizeof o->host_file, "%s", given ? given : "");
}

static int parse(struct server_options *o, struct options_text *text, int argc, char **argv,
                 bool only_checks)
{
    *o = (struct server_options){text,
                                 argc,
                                 argv,
                                 only_checks,
                                 .listen = "127.0.0.1:6379",
                                 .zone = "default",
                                 .log_bytes_max = 1u << 30};
    int protected_mode = 1;
    struct shape shape = {
        .bootstrap = 1, .address_check = 1, .capacity = 100, .dead_node_timeout_s = 300};
    struct tuning tuning = {.cores = 1,
                            .scripting = 1,
                            .io = SERVER_IO_AUTO,
                            .read_mode = SERVER_READ_QUORUM,
                            .log_level = LOG_LEVEL_INFO};
    struct tls_choices tls = {.prefers = 1};
    struct redis_conf redis = {argv[0], o, text,
                               .has_file = directives_have_redis_file(argc, argv)};
    struct buf all = {0};
    add_address_options(&all, o, &shape);
    add_cluster_options(&all, o, &shape);
    add_tuning_options(&all, o, &tuning);
    add_backup_options(&all, o);
    redis_conf_options(&redis, &all);
    add_security_options(&all, o, &tls, &protected_mode);
    redis.table = (void *)all.data;
    struct options options = {usage, redis.table};
    int status = directives_read(
        &(struct directive_reader){&options, text, redis_conf_apply, &redis}, argc, argv);
    tuning_apply(o, &tuning);
    if (status == EXIT_DONE) status = io_threads_parse(o, argv[0], tuning.io_threads);
    if (status == EXIT_DONE) status = redis_conf_finish(&redis);
    if (status == EXIT_DONE) status = tls_apply_options(o, &redis, tls);
    redis_conf_deinit(&redis);
    buf_deinit(&all);
    if (status != EXIT_DONE) return status;

    strcpy(o->bind_http, o->http);
    choose_host_file(o, shape.host_file);
    o->groups = (unsigned)shape.groups;
    o->capacity = (unsigned)shape.capacity;
    o->dead_node_timeout_s = (unsigned)shape.dead_node_timeout_s;
    o->never_bootstrap = !shape.bootstrap;
    o->address_is_unchecked = !shape.address_check;
    o->protected_mode = protected_mode;
    o->peer_port_unprotected = wants_open_peer_port(o, &redis, &shape);
    return server_options_finish(o, argv[0], shape.seeds, shape.announce, shape.replicas);
}

int server_options_parse(struct server_options *o, struct options_text *text, int argc, char **argv)
{
    return parse(o, text, argc, argv, false);
}

int server_options_check(struct server_options *o, struct options_text *text, int argc, char **argv)
{
    return parse(o, text, argc, argv, true);
}
