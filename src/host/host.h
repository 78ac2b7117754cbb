/* The operating system backend of struct io (base/io.h has the contract): one event loop on
 * io_uring or epoll, thread pools for blocking work, sockets, and the files of a data directory. A
 * node's system calls for I/O and its threads are confined to this layer.
 *
 * Threading: call these functions from the thread that runs host_run, unless noted otherwise. */
#ifndef SYNOD_HOST_H
#define SYNOD_HOST_H

#include "base/io.h"
#include "base/log_level.h"

enum host_backend { HOST_AUTO, HOST_URING, HOST_EPOLL };
/* How the io_uring backend writes files: through io_uring, on blocking threads, or (AUTO) by
 * choosing between the two for each write, depending on the disk and the load (file_pool.c). */
enum host_writes { HOST_WRITES_AUTO, HOST_WRITES_BY_URING, HOST_WRITES_BY_THREADS };

#define HOST_SHARED_PORTS 4

struct host_options {
    /* The path of the node's data directory. It is created if missing, and locked (flock on the
     * file "LOCK") until host_free. NULL means no file access, as for clients and tests. */
    const char *data_dir;
    /* The directory must exist, and nothing in it is created or changed, so it may be on a
     * read-only mount. It is locked if it has the file "LOCK". */
    bool read_only;
    enum host_backend backend;
    enum host_writes writes;
    unsigned pool_threads;   /* threads for io_work; 0 means 2 */
    unsigned read_threads;   /* threads for io_work with `read` set; 0 means IO_READ_THREADS_MAX */
    unsigned client_threads; /* for io_work with `client_waiting` set; 0 means IO_CLIENT_THREADS */
    unsigned batch_threads;  /* threads for io_work with `batch` set; 0 means 2 */
    /* Other processes of this user may listen on these TCP ports too (SO_REUSEPORT). The kernel
     * then distributes the connections. Unused elements are 0. */
    uint16_t shared_ports[HOST_SHARED_PORTS];
    /* Receives log messages for the operator, such as the reason why io_uring is not used. May be
     * NULL. */
    log_line_fn *log;
    void *log_ctx;
    /* Faults to inject in tests of real processes, or NULL. A comma-separated list; an unknown name
     * makes host_new fail.
     * - write-eio-after=N: every file write after the first N fails with -EIO and writes nothing.
     * - enospc-room=BYTES: io_disk_free_bytes never returns more than BYTES.
     * - dsync-delay-ms=N: the completion of io_file_write is reported N ms late.
     * - move-one-in=N: a connection leaves its I/O thread after one in N events, at random.
     * - delay-port=PORT, up to 32 times, and delay-us=N: outgoing IPv4 connections to these ports
     *   deliver their bytes N microseconds late, in both directions. */
    const char *fault;
};

struct host;

/* Creates a host, the object that owns a node's event loop, sockets, files and threads; free it
 * with host_free. On failure, returns NULL and writes the cause and the remedy to `error`: for
 * example, the data directory is not writable or is locked by another process, or io_uring was
 * requested but is forbidden. With HOST_AUTO, the host falls back to epoll and logs a warning. */
struct host *host_new(const struct host_options *options, char *error, size_t error_size);
/* Waits for file operations in flight, closes all connections without flushing them, and frees the
 * host. Calls no callbacks. Must be called by the thread that ran host_run, if any did. Open files
 * need no io_file_close and must not be used afterwards. */
void host_free(struct host *h);

/* Creates every missing directory of the path, and syncs the parent of each. Returns 0 or a
 * negative errno. */
int host_make_directories(const char *path);

struct io *host_io(struct host *h);
const char *host_backend_name(const struct host *h); /* "io_uring" or "epoll" */

/* Runs the event loop until host_stop, and calls io->client.end_iteration, if set, in each
 * iteration. Output from the last iteration is still submitted to the kernel. The same thread may
 * call host_run again. */
void host_run(struct host *h);
/* Makes host_run return after the current event loop iteration. Safe to call from any thread or
 * from a signal handler. */
void host_stop(struct host *h);

/* Prefixes for an io_listen address. HOST_TLS accepts TLS connections from clients. HOST_TLS_NODES
 * accepts only peers that present a node's certificate (mutual TLS). */
#define HOST_TLS       "tls://"
#define HOST_TLS_NODES "mtls://"
/* The prefix for listening on a Unix socket, before its path. The peer of its connections is
 * "unix:0". */
#define HOST_UNIX "unix:"

enum host_certs { HOST_CERTS_NO, HOST_CERTS_YES, HOST_CERTS_OPTIONAL };

struct host_tls {
    /* Paths of the PEM files with the node's TLS certificate and private key. In cert_file, any
     * intermediate certificates follow the node's own. */
    const char *cert_file, *key_file;
    const char *key_password; /* may be NULL */
    /* The allowed TLS versions and ciphers, in the syntax of Redis's tls-protocols, tls-ciphers and
     * tls-ciphersuites options. NULL selects synod's default. */
    const char *protocols, *ciphers, *ciphersuites;
    const char *ca_file, *crl_file; /* Used to verify remote certificates. Either may be NULL. */
    enum host_certs client_certs;   /* whether clients must present a certificate */
    /* If set, the common name in a client's TLS certificate is taken as its ACL user name
     * (io_conn.cert_user). */
    bool certs_name_users;
    bool prefer_client_ciphers; /* If set, the client's order of preference decides the cipher. */
    bool cluster;               /* If set, all outgoing connections go to nodes and use TLS. */
    const char *required_name;  /* A DNS name or IP address that cert_file must cover, or NULL. */
    bool skips_verification;    /* If set, cert_file may be out of date or unverifiable. */
};
/* Loads the certificate and key files and uses them for new connections. With options->cluster, it
 * verifies the certificate as a peer with the same files would. On failure, returns false, writes a
 * message to `error` and keeps the previous TLS configuration. */
bool host_configure_tls(struct host *h, const struct host_tls *options, char *error,
                        size_t error_size);
/* Returns tls_context_expiry_s (host/tls.h) for that configuration, or 0 if there is none. */
int64_t host_tls_expiry_s(const struct host *h);

/* The hex digits that identify a certificate's public key. A hash of the whole certificate would
 * not do, because anybody can turn an ECDSA signature into another valid one. */
#define HOST_KEY_ID_CHARS 32

struct host_tls_facts {
    char key_id[HOST_KEY_ID_CHARS + 1]; /* of the own certificate */
    int64_t key_expiry_s;               /* the end of that certificate, in Unix time */
    bool has_wildcard;                  /* it is meant for several hosts */
    uint64_t authorities;               /* a hash of the set of trusted certificates */
};
/* Describes the configuration, or returns NULL if there is none. The next one frees the result. */
const struct host_tls_facts *host_tls_facts(const struct host *h);
/* Replaces the revoked keys with `ids`, whose ids follow each other without separators. Closes the
 * connections whose other end has authenticated with one of them, and rejects new ones. */
void host_revoke_keys(struct host *h, struct bytes ids);

/* Enables addresses with the prefix IO_PSK (base/io_psk.h). Outgoing connections use `secret`.
 * Listeners also accept `other_secret`, unless it is empty. Neither is borrowed. Call it at most
 * once. On failure, returns false and writes a message to `error`. */
bool host_configure_psk(struct host *h, struct bytes secret, struct bytes other_secret, char *error,
                        size_t error_size);

#define HOST_THREADS_MAX 16

/* I/O threads read and write sockets, and encrypt and decrypt TLS records, for the event loop. All
 * handlers still run on the event loop, under the contract of base/io.h. */
struct host_thread_options {
    unsigned count; /* at most HOST_THREADS_MAX; 0 means none */
    bool automatic; /* use the threads only while the event loop is busy with many clients */
    const struct io_handler *handler; /* only its connections use threads; NULL means all */
};
/* Enables I/O threads. Call it at most once. On failure, returns false and writes the cause and the
 * remedy to `error`. */
bool host_configure_threads(struct host *h, const struct host_thread_options *options, char *error,
                            size_t error_size);
/* Returns the number of I/O threads that suits a process that may use `cpus` CPUs. */
unsigned host_threads_for_cpus(unsigned cpus);

/* Returns the port to which a listener is bound, which is useful after listening on port 0. */
uint16_t host_listener_port(const struct io_listener *l);

/* Counters of event loop, socket and file activity, for INFO and benchmarks. Read them only on the
 * event loop's thread. */
struct host_stats {
    uint64_t iterations; /* event loop iterations */
    uint64_t waits;      /* waits for events; each is at least one system call */
    uint64_t reads;      /* socket reads that returned data */
    uint64_t writes;     /* socket sends started */
    uint64_t accepts;
    /* How often the server stopped accepting connections for 100 ms, because file descriptors or
     * memory ran out. */
    uint64_t accept_pauses;
    /* The number of completed asynchronous file writes, followed by their total and maximum latency
     * from call to completion. */
    uint64_t file_writes;
    uint64_t file_write_ns_total, file_write_ns_max;
    /* Current connections, including those that are connecting or closing. */
    uint64_t connections;
    unsigned threads;    /* I/O threads that are configured */
    bool threads_active; /* connections move to the I/O threads */
    /* The part of `connections`, `reads` and `writes` that I/O threads serve. */
    uint64_t thread_connections, thread_reads, thread_writes;
};
void host_stats(const struct host *h, struct host_stats *out);

#endif
