/* The options of synod server. */
#include "cli/server/config.h"
#include "base/buf.h"

#include "base/bytes.h"
#include "cli/server/addresses.h"
#include "shard/key_layout.h"

#include <stdio.h>
#include <string.h>

static const char *const io_words[] = {"auto", "uring", "epoll", NULL};
static const char *const read_mode_words[] = {"lease", "quorum", NULL};
static const char *const log_level_words[] = {"debug", "info", "warn", "error", NULL};
static const char *const log_format_words[] = {"text", "json", NULL};
static const char *const no_yes[] = {"no", "yes", NULL};
static const char *const redirect_words[] = {"forward", "moved", NULL};

static const char usage[] = "usage: synod server --data DIR [options]\n"
                            "  A node of a cluster. With an empty DIR and neither --found nor "
                            "--join it founds a cluster of one.\n\n";

/* Fills found[] from "HOST:PORT,HOST:PORT,...". */
static int found_parse(struct server_options *o, const char *command, const char *list)
{
    for (const char *at = list;;) {
        size_t size = strcspn(at, ",");
        if (o->found_count == SERVER_FOUND_MAX)
            return cli_usage(
                command, "--found names more than %d nodes; found with fewer and let others join",
                SERVER_FOUND_MAX);
        char *to = o->found[o->found_count];
        char host[256];
        uint16_t port;
        if (size >= OPTION_ADDRESS_MAX)
            return cli_usage(command, "--found has an address that is too long");
        memcpy(to, at, size);
        to[size] = 0;
        if (!address_split(to, host, sizeof host, &port))
            return cli_usage(command,
                             "--found takes HOST:PORT,HOST:PORT,..., and '%s' is no HOST:PORT", to);
        for (unsigned i = 0; i < o->found_count; i++)
            if (strcmp(o->found[i], to) == 0)
                return cli_usage(command, "--found names %s twice", to);
        o->found_count++;
        if (!at[size]) return EXIT_DONE;
        at += size + 1;
    }
}

/* A port derived from the client port, where none was given. */
static int address_default(const char *command, const char *listen, const char *name,
                           unsigned offset, char *out)
{
    char host[256];
    uint16_t port = 0;
    if (*out) return EXIT_DONE;
    (void)address_split(listen, host, sizeof host, &port);
    if (!address_with_port(listen, port + offset, out))
        return cli_usage(command, "--listen's port + %u is no port; give --%s", offset, name);
    return EXIT_DONE;
}

/* What one option alone cannot tell: how they fit together. */
static int server_options_finish(struct server_options *o, const char *command, const char *found,
                                 const char *announce, uint64_t replicas)
{
    if (!o->data_dir)
        return cli_usage(command, "--data DIR is needed: where should the data live?");
    if (*o->join && (found || o->groups || replicas))
        return cli_usage(command,
                         "--join goes with neither --found nor --groups nor --replicas: the "
                         "cluster that is joined has them");
    if (o->witness && !*o->join)
        return cli_usage(command, "--witness goes with --join: founding nodes hold data");
    int status = address_default(command, o->listen, "peer", 10000, o->peer);
    if (status == EXIT_DONE) status = address_default(command, o->listen, "http", 1000, o->http);
    if (status == EXIT_DONE && found) status = found_parse(o, command, found);
    if (status == EXIT_DONE) status = addresses_settle(o, command, announce);
    if (status != EXIT_DONE) return status;

    if (strcmp(o->join, o->peer) == 0)
        return cli_usage(command, "--join takes another node's peer address; %s is this one's",
                         o->join);
    if (strcmp(o->listen, o->peer) == 0 ||
        (*o->bind_http && (strcmp(o->listen, o->http) == 0 || strcmp(o->peer, o->http) == 0)))
        return cli_usage(command, "--listen, --peer and --http need three different addresses");
    if (found && o->found_self == o->found_count)
        return cli_usage(command, "this node's peer address %s is not among --found %s", o->peer,
                         found);

    unsigned nodes = o->found_count ? o->found_count : 1;
    if (replicas && found && replicas > nodes)
        return cli_usage(command, "--replicas %u needs that many founding nodes, and there are %u",
                         (unsigned)replicas, nodes);
    o->replicas = (unsigned)replicas;
    return EXIT_DONE;
}

const char *const server_certs_words[] = {"no", "yes", "optional", NULL};
static const char *const names_words[] = {"off", "CN", NULL};

struct tls_choices {
    int only, cluster, certs, names, prefers;
};

static int tls_settle(struct server_options *o, const char *command, struct tls_choices said)
{
    bool wanted = o->tls_port || said.only || said.cluster;
    if (wanted && !(o->tls.cert_file && o->tls.key_file))
        return cli_usage(command, "TLS needs --tls-cert-file and --tls-key-file");
    if (!wanted && o->tls.cert_file)
        return cli_usage(
            command,
            "nothing would use the certificate: say --tls-port, --tls-only or --tls-cluster");
    if ((said.cluster || said.certs) && !o->tls.ca_file)
        return cli_usage(command, "to judge others' certificates it needs --tls-ca-cert-file");
    o->tls_only = said.only;
    o->tls.cluster = said.cluster;
    o->tls.client_certs = (enum host_certs)said.certs;
    o->tls.certs_name_users = said.names;
    o->tls.prefer_client_ciphers = !said.prefers;
    return EXIT_DONE;
}

/* Appends the options of who is let in, and the end of the table. */
static void add_guard_options(struct buf *all, struct server_options *o, struct tls_choices *tls,
                              int *protected_mode)
{
    const struct option table[] = {
        {"requirepass", OPTION_TEXT, &o->password, .value = "PASSWORD",
         .help = "that clients must give; better in --config, where ps does not show it"},
        {"secret-file", OPTION_TEXT, &o->secret_file, .value = "FILE",
         .help = "what nodes prove to each other; the same on all"},
        {"other-secret-file", OPTION_TEXT, &o->other_secret_file, .value = "FILE",
         .help = "is taken too, while the secret is being changed"},
        {"aclfile", OPTION_TEXT, &o->users_file, .value = "FILE",
         .help = "users, for a cluster that has none yet, and for ACL LOAD and SAVE"},
        {"audit-log", OPTION_TEXT, &o->audit_file, .value = "FILE",
         .help = "who came, was refused, changed what: lines of JSON"},
        {"user", OPTION_TEXT, &o->user, .value = "NAME", .help = "of this machine, to run as"},
        {"tls-port", OPTION_NUMBER, &o->tls_port, 1, 65535, .value = "PORT",
         .help = "for clients with TLS, beside --listen; as far from that on all nodes"},
        {"tls-only", OPTION_CHOICE, &tls->only, .words = no_yes, .value = "yes|no",
         .help = "--listen and --http themselves speak TLS (no)"},
        {"tls-cluster", OPTION_CHOICE, &tls->cluster, .words = no_yes, .value = "yes|no",
         .help = "nodes speak TLS, and show each other certificates (no)"},
        {"tls-cert-file", OPTION_TEXT, &o->tls.cert_file, .value = "FILE",
         .help = "this node's certificate; SIGHUP reads all these files again"},
        {"tls-key-file", OPTION_TEXT, &o->tls.key_file, .value = "FILE", .help = "its key"},
        {"tls-key-file-pass", OPTION_TEXT, &o->tls.key_password, .value = "PASSWORD",
         .help = "if that is encrypted; better in --config, where ps does not show it"},
        {"tls-ca-cert-file", OPTION_TEXT, &o->tls.ca_file, .value = "FILE",
         .help = "the authorities of nodes' and clients' certificates"},
        {"tls-crl-file", OPTION_TEXT, &o->tls.crl_file, .value = "FILE",
         .help = "what they have revoked"},
        {"tls-protocols", OPTION_TEXT, &o->tls.protocols, .value = "LIST",
         .help = "TLSv1.2, TLSv1.3 or both (both)"},
        {"tls-ciphers", OPTION_TEXT, &o->tls.ciphers, .value = "LIST",
         .help = "of TLS 1.2, in OpenSSL's words (ECDHE+AESGCM:ECDHE+CHACHA20)"},
        {"tls-ciphersuites", OPTION_TEXT, &o->tls.ciphersuites, .value = "LIST",
         .help = "of TLS 1.3 (OpenSSL's)"},
        {"tls-prefer-server-ciphers", OPTION_CHOICE, &tls->prefers, .words = no_yes,
         .value = "yes|no", .help = "their order counts, not the client's (yes)"},
        {"tls-auth-clients", OPTION_CHOICE, &tls->certs, .words = server_certs_words, .value = "V",
         .help = "yes, no or optional: clients show a certificate (no)"},
        {"tls-auth-clients-user", OPTION_CHOICE, &tls->names, .words = names_words, .value = "V",
         .help = "CN: its common name is the user; or off (off)"},
        {"protected-mode", OPTION_CHOICE, protected_mode, .words = no_yes, .value = "yes|no",
         .help = "without password or secret, be there for this machine only (yes)"},
        {0},
    };
    buf_append(all, table, sizeof table);
}

struct tuning {
    uint64_t memory, log_segment, databases;
    int scripting;
    int io, read_mode, redirect, log_level, log_format;
};

/* Appends the options of how a node works, whatever its place in the cluster. */
static void add_tuning_options(struct buf *all, struct server_options *o, struct tuning *t)
{
    const struct option table[] = {
        {"memory", OPTION_NUMBER, &t->memory, SERVER_MEMORY_MIN >> 20, 1u << 24, .value = "MIB",
         .help =
             "beyond it clients are refused; a quarter caches the store (half of the machine's)"},
        {"log-segment", OPTION_NUMBER, &t->log_segment, 8, 1024, .value = "MIB",
         .help = "a file of the log; a command writes 3/4 of one at most (64)"},
        {"databases", OPTION_NUMBER, &t->databases, 1, KEYS_DATABASES, .value = "N",
         .help = "how many SELECT knows; the same on all nodes (16)"},
        {"scripting", OPTION_CHOICE, &t->scripting, .words = no_yes, .value = "yes|no",
         .help = "no: run no Lua scripts, functions or jobs; the same on all nodes (yes)"},
        {"io", OPTION_CHOICE, &t->io, .words = io_words, .value = "auto|uring|epoll",
         .help = "how to do I/O (auto)"},
        {"read-mode", OPTION_CHOICE, &t->read_mode, .words = read_mode_words,
         .value = "lease|quorum", .help = "quorum trusts no clock (lease)"},
        {"redirect", OPTION_CHOICE, &t->redirect, .words = redirect_words, .value = "forward|moved",
         .help = "a key that is led elsewhere (forward)"},
        {"log-level", OPTION_CHOICE, &t->log_level, .words = log_level_words, .value = "L",
         .help = "error, warn, info or debug (info)"},
        {"log-format", OPTION_CHOICE, &t->log_format, .words = log_format_words,
         .value = "text|json", .help = "json writes one object per line (text)"},
        {"fault", OPTION_TEXT, &o->fault, .value = "SPEC",
         .help = "for tests: plant a fault in this node's disk"},
        {"command-fault", OPTION_TEXT, &o->command_fault, .value = "SPEC",
         .help = "for tests: plant a bug in a command"},
        {"config", OPTION_CONFIG, .value = "FILE", .help = "lines 'name value', by these names"},
    };
    buf_append(all, table, sizeof table);
}

static void tuning_settle(struct server_options *o, const struct tuning *t)
{
    o->databases = (uint8_t)t->databases;
    o->memory = t->memory << 20;
    o->log_segment = t->log_segment << 20;
    o->io = (enum server_io)t->io;
    o->read_mode = (enum server_read_mode)t->read_mode;
    o->log_level = (enum log_level)t->log_level;
    o->log_format = (enum log_format)t->log_format;
    o->redirect = t->redirect == 1;
    o->scripting_disabled = !t->scripting;
}

int server_options_parse(struct server_options *o, struct options_text *text, int argc, char **argv)
{
    *o = (struct server_options){.listen = "127.0.0.1:6379", .zone = "default"};
    int protected_mode = 1;
    uint64_t groups = 0, replicas = 0, capacity = 100, grace = 300;
    struct tuning tuning = {.log_segment = 64,
                            .scripting = 1,
                            .io = SERVER_IO_AUTO,
                            .read_mode = SERVER_READ_LEASE,
                            .log_level = LOG_LEVEL_INFO};
    const char *found = NULL;
    struct tls_choices tls = {.prefers = 1};
    char announce[OPTION_ADDRESS_MAX] = "";
    const struct option table[] = {
        {"data", OPTION_TEXT, &o->data_dir, .value = "DIR",
         .help = "where the data lives; one node a directory"},
        {"listen", OPTION_ADDRESS, o->listen, .value = "HOST:PORT",
         .help = "for clients (127.0.0.1:6379)"},
        {"peer", OPTION_ADDRESS, o->peer, .value = "HOST:PORT",
         .help = "for other nodes (listen + 10000)"},
        {"http", OPTION_ADDRESS, o->http, .value = "HOST:PORT",
         .help = "for /metrics, /healthz and /readyz (none)"},
        {"announce", OPTION_ADDRESS, announce, .value = "HOST:PORT",
         .help = "where clients reach it, and nodes its host, if not there"},
        {"zone", OPTION_TEXT, &o->zone, .value = "Z",
         .help = "failure zone; replicas spread over zones"},
        {"found", OPTION_TEXT, &found, .value = "HOST:PORT,...",
         .help = "found a cluster of these peer addresses"},
        {"join", OPTION_ADDRESS, o->join, .value = "HOST:PORT",
         .help = "join the cluster of this peer address"},
        {"witness", OPTION_FLAG, &o->witness,
         .help = "with --join: hold votes and a log, and no data"},
        {"hold-level", OPTION_FLAG, &o->hold_level,
         .help = "in an upgrade: use nothing new yet, so that the version before can come back"},
        {"clients-stay", OPTION_FLAG, &o->clients_stay,
         .help = "send no client to another node before a stop: they could not reach it"},
        {"restored", OPTION_FLAG, &o->restored,
         .help = "the disks of all nodes were set back; what they have is what counts"},
        {"groups", OPTION_NUMBER, &groups, 1, 16384, .value = "N",
         .help = "groups at founding (16)"},
        {"replicas", OPTION_NUMBER, &replicas, 1, SERVER_FOUND_MAX, .value = "R",
         .help = "replicas a group (3; every founding node, up to 5)"},
        {"capacity", OPTION_NUMBER, &capacity, 1, 1000000, .value = "N",
         .help = "how much of the data it takes, when it joins; 100 is one share (100)"},
        {"grace", OPTION_NUMBER, &grace, 1, 86400, .value = "S",
         .help = "at founding: a node silent for S seconds is replaced (300)"},
    };
    struct buf all = buf_copy(bytes_of(table, sizeof table));
    add_tuning_options(&all, o, &tuning);
    add_guard_options(&all, o, &tls, &protected_mode);
    int status = options_parse(&(struct options){usage, (void *)all.data}, argc, argv, NULL, text);
    buf_deinit(&all);
    if (status == EXIT_DONE) status = tls_settle(o, argv[0], tls);
    if (status != EXIT_DONE) return status;

    strcpy(o->bind_http, o->http);
    o->groups = (unsigned)groups;
    o->capacity = (unsigned)capacity;
    o->grace_s = (unsigned)grace;
    tuning_settle(o, &tuning);
    o->protected_mode = protected_mode;
    return server_options_finish(o, argv[0], found, announce, replicas);
}
