/* The source of a live migration: a Redis or Valkey server, a master behind Sentinel, or a cluster.
 * This module parses the source's URL, finds its current masters, and opens connections to them.
 *
 *   redis://[[USER][:PASSWORD]@]HOST[:PORT][,HOST[:PORT]...][/][?master=NAME]
 *
 * The scheme rediss:// selects TLS. The kind of source is detected from the servers' replies. The
 * hosts are Sentinels, nodes of a cluster, or a master and the replicas that may replace it. No
 * message contains a password.
 *
 * Threading: a struct source does not change after source_open(), so threads may share it. All
 * calls block for a bounded time. */
#ifndef SYNOD_TRANSFER_MIGRATE_SOURCE_H
#define SYNOD_TRANSFER_MIGRATE_SOURCE_H

#include "cli/client.h"
#include "cli/options.h"

#define SOURCE_HOSTS_MAX  16
#define SOURCE_SHARDS_MAX 256
#define SOURCE_SLOTS      16384
#define SOURCE_ERROR_MAX  768
#define SOURCE_SECRET_MAX (16 << 10) /* fits a token */
#define SOURCE_ID_MAX     41         /* A replication id or a cluster node id, and a NUL. */
#define SOURCE_TIMEOUT_MS 5000

struct source_options {
    const char *password_file, *cacert, *cert, *key;
};

/* The entries of an option table that fill in the struct source_options at `o`. */
/* clang-format off */
#define SOURCE_OPTIONS(o)                                                                          \
    {"source-password-file", OPTION_TEXT, &(o)->password_file, .value = "FILE",                    \
     .help = "A file with the source's password. Default: the password in the URL, then "          \
             "SYNOD_SOURCE_PASSWORD. Sentinels get SYNOD_SENTINEL_USER and "                       \
             "SYNOD_SENTINEL_PASSWORD if that is set."},                                           \
    {"source-cacert", OPTION_TEXT, &(o)->cacert, .value = "FILE",                                  \
     .help = "The CA certificate that verifies a rediss:// source. Default: the system's CAs."},   \
    {"source-cert", OPTION_TEXT, &(o)->cert, .value = "FILE",                                      \
     .help = "The client certificate for a rediss:// source. Default: none."},                     \
    {"source-key", OPTION_TEXT, &(o)->key, .value = "FILE",                                        \
     .help = "The private key of --source-cert. Default: the key in that file."}
/* clang-format on */

struct source {
    char host[SOURCE_HOSTS_MAX][OPTION_ADDRESS_MAX]; /* HOST:PORT */
    unsigned hosts;
    char master_name[256]; /* Empty if the URL names none. */
    char user[256], password[SOURCE_SECRET_MAX];
    bool tls;
    struct source_options options;
    char name[OPTION_ADDRESS_MAX + 16]; /* The scheme and the first host, for messages. */
    uint64_t url_hash; /* A hash of the hosts and the master's name, without the credentials. */
};

/* Parses `url` and reads the password. Opens no connection. Overwrites a password in `url`, so that
 * the process list no longer shows it. Returns false with a message in `error`. */
bool source_open(struct source *s, char *url, const struct source_options *options,
                 char error[SOURCE_ERROR_MAX]);

/* Reads a password file, without its final line ends. Returns false with a message in `error`. */
bool source_read_password(const char *path, char out[SOURCE_SECRET_MAX],
                          char error[SOURCE_ERROR_MAX]);

/* Returns the credentials for the source's data servers. They point into *s. */
struct client_login source_login(const struct source *s);
/* Connects to the data server at `address` and logs in. timeout_ms also limits each later call on
 * the client. Returns NULL with a message in `error`. */
struct client *source_connect(const struct source *s, const char *address, uint32_t timeout_ms,
                              char error[SOURCE_ERROR_MAX]);

/* ---- discovery ---- */

enum source_kind { SOURCE_STANDALONE, SOURCE_SENTINEL, SOURCE_CLUSTER };

/* One master. Outside a cluster there is exactly one, which has all slots. */
struct source_shard {
    char address[OPTION_ADDRESS_MAX];
    char replica[OPTION_ADDRESS_MAX]; /* In a cluster, one of the master's replicas, or empty. */
    char node_id[SOURCE_ID_MAX];      /* Empty outside a cluster. A failover changes it. */
    uint16_t first_slot;              /* The shard's lowest slot. Shards are sorted by it. */
};

/* The struct is large, so allocate it on the heap, zeroed. */
struct source_layout {
    enum source_kind kind;
    unsigned shards;
    struct source_shard shard[SOURCE_SHARDS_MAX];
    uint8_t owner[SOURCE_SLOTS]; /* For each slot, an index into `shard`. */
};

/* Finds the source's current masters. If *layout holds an earlier result for a cluster, its nodes
 * are tried as well as the URL's hosts. The result is one server's or Sentinel's view, so a master
 * may be dead or already replaced; check with source_read_info(). Returns false with a message in
 * `error` and *layout unchanged. A failure is often temporary, as during a failover. */
bool source_discover(const struct source *s, struct source_layout *layout,
                     char error[SOURCE_ERROR_MAX]);
/* Returns true if both layouts have the same masters with the same slots. */
bool source_layouts_equal(const struct source_layout *a, const struct source_layout *b);

/* ---- INFO ---- */

struct source_info {
    bool is_master, is_valkey, is_kvrocks, is_cluster, is_sentinel, is_synod;
    char version[32];
    char run_id[SOURCE_ID_MAX];
    char replication_id[SOURCE_ID_MAX];
    char previous_id[SOURCE_ID_MAX]; /* The replication id before the last failover, or zeros. */
    int64_t offset;                  /* master_repl_offset */
    int64_t previous_end;            /* second_repl_offset, or -1 */
    int64_t backlog_first;           /* repl_backlog_first_byte_offset */
    int64_t backlog_bytes;           /* repl_backlog_size */
    char master[OPTION_ADDRESS_MAX]; /* For a replica, its master's address. */
    uint64_t databases;              /* A bitmap of the databases below 64 that have keys. */
    bool has_high_database;          /* A database from 64 upward has keys. */
    uint64_t keys;
    uint64_t changes; /* A value that changes with each write, and possibly at other times. */
};

/* Sends INFO and parses the reply. Returns false with a message in `error`. */
bool source_read_info(struct client *c, struct source_info *info, char error[SOURCE_ERROR_MAX]);
/* Like source_read_info, on a connection of its own to the data server at `address`. */
bool source_probe(const struct source *s, const char *address, struct source_info *info,
                  char error[SOURCE_ERROR_MAX]);
/* Parses a reply of INFO. Fields that the text lacks are zero. */
void source_parse_info(struct bytes text, struct source_info *info);
/* Returns the value of a field in a reply of INFO, or empty bytes. */
struct bytes source_info_field(struct bytes text, const char *name);

/* Copies `text` as a C string, shortened if it does not fit. */
void source_copy_text(char *out, size_t out_size, struct bytes text);
/* Writes HOST:PORT. Returns false if either part is invalid. */
bool source_join_address(struct bytes host, int64_t port, char out[OPTION_ADDRESS_MAX]);
/* Prints a line on standard error (migration.c). */
void migrate_log(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Writes a message to `error` and returns false. */
bool source_fail(char error[SOURCE_ERROR_MAX], const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Writes "cannot ACTION: CAUSE" to `error` and returns false. The cause is the error reply `r`, or
 * the client's failure if `r` is NULL. */
bool source_call_failed(const struct client *c, const struct client_reply *r, const char *action,
                        char error[SOURCE_ERROR_MAX]);

#endif
