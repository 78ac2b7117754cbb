/* The options of `synod server`, parsed from the command line and the config file and then
 * validated. docs/reference/configuration.md describes each option.
 *
 * Addresses are HOST:PORT strings, ready for io_listen and io_connect. Defaults are filled in, so a
 * field is empty only where its comment allows that. String pointers refer to a struct
 * options_text, which outlives server_run. */
#ifndef SYNOD_CLI_SERVER_CONFIG_H
#define SYNOD_CLI_SERVER_CONFIG_H

#include "cli/server/logger.h"
#include "cli/server/directives.h"
#include "cli/server/rescue_file.h"
#include "crypto/key_source.h"
#include "host/host.h"
#include "ring/ring.h"

#include <limits.h>

#define SERVER_INITIAL_NODES_MAX 32 /* The most addresses in --seeds. */

enum server_io { SERVER_IO_AUTO, SERVER_IO_URING, SERVER_IO_EPOLL };
enum server_read_mode { SERVER_READ_LEASE, SERVER_READ_QUORUM };
enum auto_recover { AUTO_RECOVER_NO, AUTO_RECOVER_YES, AUTO_RECOVER_SALVAGE };

extern const char *const server_certs_choices[]; /* Indexed by enum host_certs; ends with NULL. */

#define SERVER_BINDS_MAX 16 /* The most hosts in --bind. */

/* The options that come from Redis's directives (redis_conf.h). A string is NULL if not given. */
struct redis_options {
    const char *dir;
    bool replaces_redis; /* The data directory was derived from `dir`. */
    bool is_cluster_enabled,
        has_cluster_options; /* Both are set for a member of a Redis Cluster. */
    /* The names of the files in `dir` that would hold a Redis server's data. */
    const char *dump_name, *aof_name, *aof_dir_name;
    const char *log_file, *pid_file, *socket, *socket_group;
    unsigned socket_mode;
    const char *users;   /* The `user` directives, as the text of an ACL file. */
    const char *warning; /* Lines about the directives that are ignored or adjusted. */
    /* The numeric client addresses to bind to besides bind_listen. */
    char more_binds[SERVER_BINDS_MAX][OPTION_ADDRESS_MAX];
    unsigned more_bind_count;
};

/* The supervisor fills this in for each lane (lanes.h). `count` is 0 in a server without lanes. */
struct server_lanes {
    uint64_t first_port; /* The option --lane-port, or 0. */
    struct ring_lane self;
    unsigned count, span;      /* The lanes that run, and one more than their highest index. */
    int shift[RING_LANES_MAX]; /* By index: the distance of the lane's ports from the host's. */
    char rescue[RESCUE_PASSWORD_CHARS + 1];
    /* Strings that the options and the node's configuration point to. */
    char data_dir[PATH_MAX], listen[OPTION_ADDRESS_MAX], bind[2][OPTION_ADDRESS_MAX];
    char peer[RING_LANES_MAX][OPTION_ADDRESS_MAX], host_peer[OPTION_ADDRESS_MAX];
};

struct server_options {
    /* The arguments of the parser, which are borrowed. */
    const struct options_text *text;
    int argc;
    char **argv;
    bool only_checks; /* They went to server_options_check. */

    const char *data_dir;
    char host_file[PATH_MAX]; /* Empty if the host keeps no record of its cluster (host_file.h). */
    char listen[OPTION_ADDRESS_MAX]; /* The advertised address for clients. */
    char peer[OPTION_ADDRESS_MAX];   /* The advertised address for other nodes. */
    char http[OPTION_ADDRESS_MAX];   /* The advertised address for metrics and health checks. */
    /* The numeric addresses that the server binds to. */
    char bind_listen[OPTION_ADDRESS_MAX], bind_peer[OPTION_ADDRESS_MAX];
    const char *zone; /* The failure zone. */

    /* The peer addresses in --seeds, which need not include this node. The order must be the same
     * on every node, because node ids follow from it. With no seeds, an empty data directory
     * becomes a single-node cluster. */
    char seeds[SERVER_INITIAL_NODES_MAX][OPTION_ADDRESS_MAX];
    unsigned seed_count;
    unsigned own_seed; /* The index of `peer` in `seeds`, or seed_count. */
    bool never_bootstrap;
    uint64_t seeds_wait_ms; /* For tests, or 0. */
    uint64_t initial_size;  /* 0 if not given. */

    unsigned groups;      /* Used at bootstrap. 0 if not given. */
    const char *colocate; /* Changes to the default colocation rules. NULL if not given. */
    unsigned capacity;    /* The node's weight in placement; 100 is the standard. */
    /* The number of seconds that a node may be unreachable before its replicas are rebuilt on other
     * nodes. The option is used only when a new cluster is created. */
    unsigned dead_node_timeout_s;
    unsigned replicas;     /* Per group, used at bootstrap. 0 if not given. */
    uint64_t wal_segment;  /* The size of a WAL file in bytes. */
    uint64_t memory;       /* The memory budget in bytes; 0 for half of the available memory. */
    unsigned read_threads; /* The limit on parallel disk reads; 0 for the highest. */
    unsigned cores;        /* The number of lanes that the host should have. */
    struct server_lanes lanes;
    enum server_io io;
    bool io_threads_auto;
    unsigned io_threads; /* The number of I/O threads, unless io_threads_auto is set. */
    enum server_read_mode read_mode;
    enum log_level log_level; /* Less severe lines are not written. */
    enum log_format log_format;
    uint64_t slow_timers;      /* A factor for tests with many processes, or 0. */
    uint64_t store_scale;      /* A divisor for tests of large stores, or 0. */
    const char *command_fault; /* A bug to inject for tests (cli/server/bugs.h), or NULL. */
    const char *fault;         /* A disk fault to inject for tests (host/host.h), or NULL. */
    const char *password, *secret_file, *other_secret_file, *users_file, *audit_file,
        *user;                          /* NULL if not given. */
    int restored_users;                 /* As in struct node_config. */
    uint64_t log_bytes_max;             /* For the audit log and for --logfile; 0: no limit. */
    char bind_http[OPTION_ADDRESS_MAX]; /* Empty if HTTP is disabled. */
    struct host_tls tls;                /* TLS is off if cert_file is NULL. */
    uint64_t tls_port;                  /* 0 if not given. */
    bool tls_only;
    uint64_t sentinel_port[2]; /* Without and with TLS; 0 if there is none. */
    struct key_source keys;    /* Encryption at rest is off if this is empty. */
    const char *backup_target, *backup_s3_endpoint; /* NULL if not given, like the next two. */
    const char *backup_s3_region, *backup_s3_profile;
    bool scripting_disabled;
    const char *http_hosts;
    bool protected_mode, hold_cluster_version, no_client_handoff;
    bool witness; /* Join as a node that votes and stores the log, but no data. */
    /* True if the operator declared that all nodes were restored from backups. A data directory
     * with an older state than the node once had is then accepted instead of rejected. */
    bool restored_from_backup;
    int auto_recover;       /* enum auto_recover */
    const char *moved_from; /* as in struct node_address, like the next two */
    bool address_is_local, address_is_unchecked;
    uint8_t databases; /* 0 for the default. */
    struct redis_options redis;
    struct bytes startup_settings; /* For node_config.startup_settings. */
    bool peer_port_unprotected; /* The operator accepts a reachable peer port without a secret. */
    bool redirect;              /* Reply with MOVED instead of forwarding commands. */
};

/* Parses the command line and config file of `synod server` into *options. *text receives the
 * strings and must outlive *options, which points into it. Returns EXIT_DONE on
 * success, or another status from cli/options.h after printing the help or an error. */
int server_options_parse(struct server_options *options, struct options_text *text, int argc,
                         char **argv);
/* The same, but does not wait for the node's name to resolve. Any thread may call it. */
int server_options_check(struct server_options *options, struct options_text *text, int argc,
                         char **argv);

/* Runs the node until SIGTERM or SIGINT, or until its startup fails, and then exits the process.
 * Defined in run.c. */
_Noreturn void server_run(struct server_options *options);

#endif
