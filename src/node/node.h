/* The public interface of a node: one server with its replicas, its WAL, and its connections to
 * peers and clients. The node does all I/O through struct io, so the server and the simulator run
 * the same code. There is no global state, and one process may contain many nodes.
 *
 * node_new opens the data directory (identity file and WAL), recovers, starts listening and
 * installs itself as io->client. From then on the io backend drives the node. node_free releases
 * everything without waiting, which is safe because all acknowledged writes are on disk. Stop the
 * backend first: no pool thread may run, no write may be in flight, and no callback may follow.
 *
 * Threading: call all functions on the event loop's thread. */
#ifndef SYNOD_NODE_H
#define SYNOD_NODE_H

#include "base/io.h"
#include "base/log_level.h"
#include "base/node_id.h"
#include "base/trace.h"
#include "node/host_info.h"
#include "paxos/paxos.h"
#include "ring/ring.h"
#include "store/engine.h"

#define NODE_INITIAL_NODES_MAX 16 /* most nodes that can bootstrap a cluster */
#define NODE_RESERVED_PEERS    32 /* node_config.clients_limit leaves descriptors for this many */
#define NODE_SEEDS_MAX         32
#define NODE_GROUPS_MAX        16384
#define NODE_PASSWORD_MAX      512 /* bytes */

/* The defaults of node_config.timing. */
#define NODE_LEASE_MS     400
#define NODE_HEARTBEAT_MS 50
#define NODE_ELECTION_MS  300
#define NODE_PROBATION_MS 20000
/* The number of map-reduce tasks that may run on a node beyond its configured limit (jobs.slots).
 * Only a job that has no task running on the node may use one of these extra places. */
#define NODE_JOB_EXTRA_SLOTS 8
/* A node with a memory budget below this size cannot afford the usual size limits. */
#define NODE_SMALL_BUDGET   (256u << 20)
#define NODE_MEMTABLE_BYTES (64u << 20)
/* The file of metrics and events, and the sizes at which it holds a week. */
#define NODE_HISTORY_FILE        "history"
#define NODE_HISTORY_BYTES       (8u << 20)
#define NODE_HISTORY_BYTES_SMALL (3u << 19)

enum node_read_mode { NODE_READ_QUORUM, NODE_READ_LEASE };

enum node_replica_event {
    /* Replica event: the node found the replica in its storage engine at startup. The reported log
     * index is 0 if the replica still needs a snapshot from its leader. */
    NODE_REPLICA_OPENED,
    NODE_REPLICA_CREATED,   /* created empty at the leader's request */
    NODE_REPLICA_SPLIT,     /* created as the upper half of a group that split at `position` */
    NODE_REPLICA_INSTALLED, /* a snapshot of `position` is installed, maybe with holes */
    NODE_REPLICA_DROPPED,   /* permanently deleted */
    NODE_REPLICA_MERGED,    /* merged into its left neighbour; it will be dropped */
    NODE_REPLICA_SNAPSHOT_STARTED, /* this replica started to send a snapshot */
    NODE_REPLICA_SNAPSHOT_RESUMED, /* a snapshot transfer resumed after a reconnect */
    /* This replica started a witness beyond the entries that another data replica has reported. */
    NODE_REPLICA_WITNESS_RESEEDED,
    NODE_REPLICA_DIVERGED,        /* its state checksum differs from the other replicas' */
    NODE_REPLICA_SERVED_RETAINED, /* it sent entries from a retained segment of the WAL */
    NODE_REPLICA_DETOURED,        /* it requested entries that its leader lacks from another one */
    NODE_REPLICA_DELAYED,         /* it withheld a request or ignored entries, for lack of memory */
    NODE_REPLICA_SENT_AS_FOLLOWER, /* it completed a transfer that it had begun as the leader */
    NODE_REPLICA_ATTACHED,         /* it proposed an entry with an attachment */
    NODE_REPLICA_FILLED,           /* its repair has received a range from another replica */
    NODE_REPLICA_REPAIRED,         /* its repair has ended */
    NODE_REPLICA_ABSTAINED,        /* it ignored a candidate, because it has lost attachments */
};

#define NODE_SETTINGS_MAX 16

/* Extra settings that the program which embeds the node exposes through CONFIG GET and CONFIG SET.
 * The getter and the setter receive node_config.callbacks.ctx as their context. */
struct node_settings {
    const char *name[NODE_SETTINGS_MAX]; /* terminated by NULL */
    const char *(*get)(void *ctx, size_t i);
    /* Applies the new setting values of one CONFIG SET, either all or none. value[i] is NULL for a
     * setting that does not change. On failure returns false and writes one line to `error`. */
    bool (*set)(void *ctx, const struct bytes *const *value, char *error, size_t error_size);
};

struct batch_event;     /* node/coordinator/batch/txn_inspect.h */
struct node_evaluation; /* node/core/evaluation.h */
struct node_failure;
struct containment;  /* redis/command/contain.h */
struct object_error; /* object_store/object_store.h */
struct object_store; /* object_store/object_store.h */

/* The timing settings for leader leases, heartbeats and elections. */
struct node_timing {
    uint32_t lease_ms;      /* leader lease duration; 0: 400 */
    uint32_t drift_ppm;     /* clock rate error that leases tolerate; 0: 5000 */
    uint32_t heartbeat_ms;  /* 0: 50 */
    uint32_t election_ms;   /* 0: 300 */
    uint32_t probation_ms;  /* a sick node's first probation; 0: 20,000 */
    uint32_t campaigns_max; /* most concurrent elections that this node starts; 0: 128 */
    /* After a power cut, the longest wait for absent voters (docs/internals/paxos.md, P22);
     * 0: 30,000 */
    uint32_t power_cut_wait_ms;
};

/* The resources for the tasks of map-reduce jobs. */
struct node_job_config {
    uint32_t slots;  /* most concurrent task attempts of jobs; 0: run none */
    const char *dir; /* directory for jobs' temporary files; NULL: outputs stay in memory */
};

/* The functions through which a node calls the program that contains it. Each receives `ctx`. */
/* A key that the leader of `group` is evicting. `name` is borrowed. */
struct node_eviction {
    uint32_t group;
    uint8_t db;
    struct bytes name;
    int64_t expire_ms; /* -1: the key has no expiry */
};

/* Figures of the process that runs a node. The node must not read them from the kernel itself,
 * because a simulation would then not be repeatable (tools/purity). */
struct node_process_usage {
    uint64_t pid, resident_bytes_max, cpu_user_us, cpu_system_us;
};

/* A request for a small document from outside the cluster. */
struct node_fetch {
    const char *url;         /* of HTTP or HTTPS, or the absolute path of a file */
    const char *ca_file;     /* NULL: the system's certificates */
    const char *ca_option;   /* the option that sets `ca_file`, for errors */
    const char *bearer_file; /* holds the value for "Authorization: Bearer"; may be NULL */
    size_t bytes_max;

    /* Results. */
    struct buf body; /* the caller frees it, also after a failure */
    int status;      /* of the HTTP reply, or 0 if there was none */
    char error[1024];
};

struct node_callbacks {
    log_line_fn *log_line; /* receives each operator log line; may be NULL */
    /* Callback that receives each line of the security audit log: JSON, including the newline. May
     * be NULL. */
    void (*audit)(void *ctx, struct bytes line);
    /* Reads the ACL file into `text`, or writes it from `text` if `write` is set. Returns 0 or a
     * negative errno. After the start, a pool thread calls it. NULL: the node has no ACL file. */
    int (*users_file)(void *ctx, bool write, struct buf *text);
    /* Called when the node cannot continue, for example after a failed WAL write or when its disk
     * was replaced. Must terminate the node. The server prints the reason and calls _exit. The
     * simulator marks the node as crashed and ignores all io calls while the stack unwinds. */
    void (*fatal)(void *ctx, const char *reason);
    /* Called when the node cannot continue but can safely be restarted without an operator. The
     * program may restart it at once, after moving aside a data directory that has lost writes. If
     * this is NULL, the fatal error callback is called instead. */
    void (*restart)(void *ctx, const char *reason);
    /* Called when the cluster has removed the node (see node_may_have_last_copy). Must
     * terminate the node. If this is NULL, the fatal error callback is called instead. */
    void (*removed)(void *ctx, const char *reason);
    /* Deletes the data that the node has set aside, unless that was less than age_min_s ago.
     * Returns 0 if none is left, 1 if some is too recent, or a negative errno. Blocks; a pool
     * thread calls it, and only while node_config.has_set_aside is true. */
    int (*delete_set_aside)(void *ctx, int64_t age_min_s);
    /* Fetches a document, without retries or redirects. Returns false with f->error set. Blocks, so
     * call it from an io_work with `remote` set. May be NULL. */
    bool (*fetch)(void *ctx, struct node_fetch *f);
    /* Hook for the simulator's correctness checks: this node has applied a committed log entry
     * (`valid` is true), or skipped it because it was computed from outdated state. May be NULL. */
    void (*on_applied)(void *ctx, uint32_t group, const struct paxos_entry *entry, bool valid,
                       uint64_t effects_hash);
    /* Hook for the simulator's correctness checks: a local replica was created, split, deleted or
     * the like. `position` (a log index) and `last_valid` (the last log entry that was not skipped)
     * describe the replica's state after the event, or the snapshot that it sends. May be NULL. */
    void (*on_replica_event)(void *ctx, enum node_replica_event event, uint32_t group,
                             uint16_t replica, uint64_t position, struct paxos_id last_valid);
    /* Hook for the simulator's coverage counts: something has happened to a batch of transactions
     * that this node coordinates. May be NULL. */
    void (*on_batch_event)(void *ctx, const struct batch_event *event);
    /* Hook for the simulator's correctness checks: this node is evicting a key. May be NULL. */
    void (*on_eviction)(void *ctx, const struct node_eviction *key);
    /* Hook for the simulator's correctness checks: this node has run a command. May be NULL. */
    void (*on_evaluation)(void *ctx, const struct node_evaluation *evaluation);
    /* Hook for the simulator's correctness checks: a client's command has failed. May be NULL. */
    void (*on_failure)(void *ctx, const struct node_failure *failure);
    /* Returns the process's resident memory in bytes. If that exceeds `target_bytes`, first returns
     * free memory to the kernel. Any thread may call it. May be NULL. */
    uint64_t (*resident_bytes)(void *ctx, uint64_t target_bytes);
    /* Returns the CPU time that the calling thread has used, in ns. If NULL, the time limit of
     * scripts applies to an estimate. */
    uint64_t (*thread_cpu_ns)(void *ctx);
    /* Returns the figures of the process, for reports. If NULL, they are all 0. */
    struct node_process_usage (*process_usage)(void *ctx);
    void *ctx;
};

static inline struct node_process_usage node_process_usage(const struct node_callbacks *c)
{
    return c->process_usage ? c->process_usage(c->ctx) : (struct node_process_usage){0};
}

#define NODE_MORE_LISTENERS_MAX 32

/* The addresses on which a node listens. */
struct node_bind {
    const char *client, *peer;                 /* NULL: the advertised address */
    const char *tls, *http;                    /* for TLS clients and for HTTP; NULL: disabled */
    const char *more[NODE_MORE_LISTENERS_MAX]; /* further client addresses; NULL: unused */
    const char *sentinel[NODE_MORE_LISTENERS_MAX]; /* those of the Sentinel ports; NULL: unused */
    /* The addresses of this lane alone, for `client` and for `tls`; NULL: unused. */
    const char *lane[2];
};

/* Describes a node that is one of several on its host. All zeros: the node is a host by itself. */
struct node_lanes {
    struct ring_lane self;
    uint8_t count;                    /* the lanes that the host should have */
    const char *peer[RING_LANES_MAX]; /* by index: a local peer address; NULL: the advertised one */
};

/* With seeds, a node decides by itself whether to bootstrap, join or rejoin (cluster/seeds.c). */
struct node_seeds {
    const char *list;      /* comma-separated peer addresses, the same on all nodes; NULL: none */
    uint32_t initial_size; /* this many seeds, from the first, form a new cluster; 0: all */
    uint32_t wait_ms;      /* for tests: how long the first seed listens for members; 0: 2000 */
    bool never_bootstrap;
    /* The cluster of which this machine has been a member, or 0. Only restored data may then form a
     * new cluster. `host_file` is where the program has recorded that, for messages. */
    uint64_t former_cluster;
    const char *host_file;
};

/* What a node knows of its advertised peer address (cluster/address.h). */
struct node_address {
    const char *host;       /* in the other lanes: the address of lane 0; may be NULL */
    const char *moved_from; /* the host's previous address, or its host part; may be NULL */
    bool is_local;          /* the address is known to be the one that the node listens on */
    bool is_unchecked;      /* the operator guarantees that no copy of this host is started */
};

struct keyring;

struct node_config {
    const char *listen; /* advertised client address, "host:port" */
    const char *peer;   /* advertised address for other nodes */
    struct node_bind bind;
    struct node_address address;
    uint16_t sentinel_port[2]; /* advertised, without and with TLS; 0: none */
    const char *http;          /* advertised HTTP address, for display only; may be NULL */
    const char *zone;          /* failure domain; may be NULL */
    struct node_lanes lanes;
    struct node_seeds seeds; /* without a list, an empty directory becomes a cluster of one node */
    /* Set to join an existing cluster as a witness, a node that votes and keeps the replicated log
     * but stores no data. */
    bool witness;
    /* Set when all nodes were restored from backup. Nodes normally reject a peer whose disk has
     * gone back in time; this flag erases the records that this check relies on. It does not end
     * an earlier rejection of or by this node. */
    bool restored_from_backup;
    bool has_set_aside; /* the data directory still has the data of an earlier node */
    /* The number of groups at bootstrap; 0: the cluster chooses the number, and changes it later.
     */
    uint32_t groups;
    uint32_t layout_period_ms; /* the setting layout-period-ms at bootstrap; 0: its default */
    uint32_t replicas; /* Replicas per group; 0: 3, or the number of initial nodes up to 5. */
    /* Changes to the default colocation rules at bootstrap (colocation_edit in ring/colocation.h).
     * Later they must agree with the cluster's rules. May be NULL. */
    const char *colocate;
    uint32_t capacity; /* this node's weight in data placement; 0: 100, one share */
    /* How long a node may be unreachable before its replicas are rebuilt on other nodes; 0: 5
     * minutes. The value is read only when the cluster is first created. */
    uint32_t dead_node_timeout_ms;
    uint8_t read_mode; /* enum node_read_mode; the startup value of the setting read-mode */
    uint8_t databases; /* number of databases for SELECT; 0: DATABASE_COUNT */
    bool redirect;     /* reply -MOVED instead of forwarding to another node's leader */
    /* Shared secret for authentication between nodes; borrowed until node_free; empty: none. */
    struct bytes secret;
    const char *password; /* client password (requirepass); may be NULL */
    /* Password of the emergency user, which can repair the ACL users; may be NULL. */
    const char *rescue_password;
    /* Which users restored data gets if the ACL file may have changed since the backup. */
    enum restored_users : uint8_t {
        RESTORED_USERS_ASK, /* the node refuses to start */
        RESTORED_USERS_BACKUP,
        RESTORED_USERS_FILE
    } restored_users;
    struct node_callbacks callbacks;
    const struct node_settings *settings; /* may be NULL */
    int tls_port_offset;                  /* TLS port minus plaintext port; the same on all nodes */
    bool tls_only;                        /* `bind.client` requires TLS */
    /* Random, and the same in all lanes of this host. If it is not empty, there is no `secret`, and
     * the node guards its peer port (peer_tls_is_locked_out). */
    struct bytes host_secret;
    bool checks_peer_user;     /* no secret protects the peer port (peer_tls_check_user) */
    struct bytes other_secret; /* second secret accepted on incoming connections */
    bool no_client_handoff;    /* never send clients another node's address to reconnect to */
    /* Keeps the cluster at its present wire and disk format version after a software upgrade, so
     * that a downgrade to the previous release stays possible. */
    bool hold_cluster_version;
    /* For tests: the node acts as a release with this CLUSTER_VERSION, which may be an earlier or a
     * later one. It writes the same formats. 0: this release. */
    uint8_t release_version;
    uint64_t boot_id;           /* changes with each start of the machine; 0: unknown */
    bool no_relays;             /* for tests: a broken link stays broken (cluster/relay.h) */
    bool scripting_disabled;    /* reject all Lua: scripts, functions and jobs */
    const char *http_hosts;     /* further host names of the console, separated by commas */
    bool protected_mode;        /* without a password, serve only local clients */
    struct engine *engine;      /* the caller opens it, and closes it after node_free */
    struct keyring *keyring;    /* for encryption at rest, or NULL; must outlive the node */
    uint64_t wal_segment_bytes; /* 0: 64 MiB */
    uint64_t wal_quota_bytes;   /* 0: 1 GiB */
    /* Memory limit of the process in bytes. The node rejects client commands when it nears the
     * limit. 0: unlimited. */
    uint64_t budget_bytes;
    uint64_t system_memory_bytes; /* of the machine or the control group; 0: unknown */
    /* Limit on the total size of the node's memtables (in-memory write buffers). Above it, the
     * largest one is flushed to disk. A large store raises it (groups/flush.h).
     * 0: NODE_MEMTABLE_BYTES. */
    size_t memtable_bytes;
    size_t cache_bytes; /* value cache; 0: its share of the budget, or 32 MiB without a budget */
    /* Estimated CPU time that a read may use on the event loop before it is offloaded to another
     * thread; 0: 2 ms. */
    uint64_t inline_read_ns;
    /* Estimated CPU time that a write, or another command that must lock its keys, may use on the
     * event loop before it is moved to another thread; 0: 5 times the limit for reads. */
    uint64_t inline_write_ns;
    uint32_t token_reply_kept_ms; /* for simulations, which are short; 0: TOKEN_REPLY_KEPT_MS */
    uint32_t client_threads; /* the host's threads for offloaded commands; 0: IO_CLIENT_THREADS */
    uint32_t history_bytes;  /* the size of the file of metrics and events; 0: keep no history */
    struct node_timing timing;
    bool loop_seems_busy;   /* for tests: unrelated writes share batches, and reads are relayed */
    bool no_txn_batching;   /* for tests: every cross-group request runs alone */
    uint32_t txn_queue_ms;  /* longest expected wait for a contended key; 0: 7000 */
    uint32_t clients_limit; /* the most clients, whatever maxclients says; 0: 1,000,000 */
    /* This node's values for the settings that the cluster has not set (node/core/settings.h), as a
     * list that setting_append built. node_new copies it. */
    struct bytes startup_settings;
    /* Path of the helper program (worker/fork_server.h) that starts sandboxed processes for
     * untrusted Lua code and RESTORE payloads. NULL: the node's own process handles them. */
    const char *fork_server_program;
    struct node_job_config jobs;
    /* The target of continuous backup; borrowed until node_free; NULL: none. Cancel its calls
     * (object_store_cancel) before stopping the I/O backend. */
    struct object_store *backup_store;
    /* The target and the access (object_store/target.h) by which another cluster opens that store.
     * NULL means "". */
    const char *backup_target, *backup_endpoint;
    struct node_standby_config {
        /* Returns the store of the backup that a standby follows, or NULL with *error set. The
         * result is borrowed like backup_store. It is called on the event loop, and must not access
         * the store. `endpoint` may be NULL. */
        struct object_store *(*open)(void *ctx, const char *source, const char *endpoint,
                                     struct object_error *error);
        void *ctx;
        uint32_t parallel_reads; /* as in struct archive */
        /* For tests: the size of a step. A millisecond of twice that size takes several steps. */
        size_t step_bytes;
        /* Returns an empty, temporary engine for a reload, or NULL with *error set. At most one is
         * open. Both run on a pool thread. Without them, a standby never reloads. */
        struct engine *(*open_scratch)(void *ctx, struct object_error *error);
        void (*close_scratch)(void *ctx, struct engine *e);
    } standby;
    /* For tests: how long a dropped index is kept, and the most keys in a page of a backfill; 0:
     * the defaults. */
    uint32_t search_revival_ms, search_page_keys;
    uint64_t snapshot_rate; /* bytes per second for each outgoing snapshot; 0: no limit */
    /* For tests: the size of log that costs as much as a snapshot of a group. No more is retained
     * beyond the WAL's quota. 0: derive it from the size of the group's data. */
    uint64_t assumed_copy_bytes;
    size_t snapshot_chunk; /* bytes per snapshot chunk; 0: SNAPSHOT_CHUNK */
    /* Initial counter values with which tests make a new cluster look as if it had run for a long
     * time. They must be the same on all nodes. */
    struct node_age {
        uint64_t counters;   /* initial value of monotonic counters, instead of 0 */
        uint16_t replica_id; /* next replica id of each initial group; 0: the first free one */
    } age;
    struct trace *trace;             /* buffer for recent events; NULL: the node's own */
    struct containment *containment; /* borrowed until node_free; NULL: all assertions are fatal */
    const char *backend_name;        /* for INFO: "io_uring", "epoll", "sim" */
};

/* Opens the data directory, recovers and starts listening. On failure returns NULL and writes the
 * cause and the remedy to `error` as one line. */
struct node *node_new(struct io *io, const struct node_config *config, char *error,
                      size_t error_size);
void node_free(struct node *n);

struct node_host_info *node_host_info(struct node *n);
/* Returns the handler of client connections, so that the I/O backend can tell them from peers. */
const struct io_handler *node_client_handler(void);

/* Returns the lowest severity that the setting loglevel wants logged. */
enum log_level node_log_level(const struct node *n);

/* Makes this node hand the leader role of every replication group that it leads to another node,
 * and stops it from becoming a leader again. */
void node_resign(struct node *n);
/* Advances a graceful shutdown: hands this node's leader roles to other nodes, directs clients to
 * other nodes, and replies to commands already read. Call it in every event loop iteration until it
 * returns true, which takes at most a few seconds. */
bool node_stop(struct node *n);

/* Returns true once the cluster map has this node's host, so that its other lanes can join. */
bool node_lane_is_registered(const struct node *n);
/* Returns false if the data of this removed node is certain to be obsolete. */
[[nodiscard]] bool node_may_have_last_copy(const struct node *n);

/* Returns true if a client sent SHUTDOWN or the node needs a restart. */
bool node_wants_stop(const struct node *n);
/* Returns true if the caller should reopen the storage engine and start the node again after it has
 * stopped. */
bool node_wants_restart(const struct node *n);

uint16_t node_id(const struct node *n);    /* 0: not yet a member of a cluster */
bool node_is_active(const struct node *n); /* true after bootstrap or join has completed */
/* Returns true if node `n` has recorded the current incarnation (process start) of node `of`. */
bool node_knows_incarnation(const struct node *n, const struct node *of);
/* Copies one record from this node's copy of the cluster map (the table of nodes, groups and
 * settings); ring/ring.h defines the record types. Returns false if there is no such record. */
bool node_ring_row(const struct node *n, uint8_t type, uint32_t id, struct ring_row *out);
/* Returns the id in the local cluster map at this position (base/node_id.h), or 0. */
uint16_t node_ring_id_at(const struct node *n, uint16_t position);
/* Makes the nodes that join through this one get ids from `id` on, as in an older cluster. */
void node_skip_ids(struct node *n, uint16_t id);
/* Asserts all invariants of the node. */
void node_check(struct node *n);
/* Sets the rate limit for each outgoing snapshot transfer; 0 removes the limit. */
void node_limit_snapshots(struct node *n, uint64_t bytes_per_s);
/* Starts verifying the checksums of all the storage engine's files now, instead of waiting for the
 * slow background scan to reach them. */
void node_scrub(struct node *n);

#endif
