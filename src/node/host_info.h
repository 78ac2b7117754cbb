/* What the program that embeds a node tells it about its host (node_host_info). */
#ifndef SYNOD_NODE_HOST_INFO_H
#define SYNOD_NODE_HOST_INFO_H

#include <stdbool.h>
#include <stdint.h>

/* The options that control access to a node, and that should be the same on all nodes. */
enum node_access_option {
    NODE_ACCESS_PASSWORD,
    NODE_ACCESS_SECRETS,
    NODE_ACCESS_AUTHORITIES,
    NODE_ACCESS_CLIENT_CERTS,
    NODE_ACCESS_OPTIONS
};

/* Marks a rolled-back data directory whose node could acknowledge writes without any other. */
#define NODE_ONLY_VOTER_FILE "only-voter"

/* Values that the embedding program fills in for INFO, status and metrics. */
struct node_host_info {
    /* When the first of the node's certificate, its issuers and their revocation lists expires, in
     * Unix time; 0: no TLS certificate. */
    int64_t certificate_expiry_s;
    /* The key of the node's certificate (ring/certificates.h), and the Unix time at which that
     * certificate ends. The id is NULL if no removal may revoke the certificate. */
    const char *key_id;
    int64_t key_expiry_s;
    /* A short hash of each option's value, which peers compare; 0: the option is not in use. */
    uint16_t access_digest[NODE_ACCESS_OPTIONS];
    /* Why the node's files would fail at its next start, as one line; empty if they would not. */
    char start_problem[512];
    uint32_t tls_loads;             /* how often the TLS files were reloaded */
    uint64_t audit_lost_bytes;      /* audit log output that could not be written */
    bool key_reload_failed;         /* the last attempt to read the master keys again failed */
    uint32_t plaintext_quarantines; /* set-aside data directories that are not encrypted */
    /* The names of the folders with old data in the data directory, separated by ", ". */
    char set_aside[128];
    /* What the last unattended recovery has lost, until its old files are deleted; or empty. */
    char lost_writes[160];
    bool has_set_aside_writes; /* One of those folders has NODE_ONLY_VOTER_FILE. */
    /* Why overwriting a file may need free space, as a literal clause; NULL if it does not. */
    struct node_overwrite_risk {
        const char *cause;
        bool is_certain;
    } overwrite_risk;
    struct node_io_threads {
        uint32_t count; /* configured, whether or not they are in use */
        bool active;
        uint64_t clients, reads, writes; /* served by the threads */
    } io_threads;
};

/* The refusal of a node that has neither an identity nor seeds, beside such a folder. */
#define NODE_ONLY_SET_ASIDE                                                                        \
    "the data directory has only data that was set aside, so this node would serve a new, empty "  \
    "database; give --seeds with the other nodes of its cluster, run `synod recover` if it is "    \
    "the only copy, or move the folders aside-* elsewhere to start over"

#endif
