/* The parts of struct node that belong to node/cluster. The rules of node_modules.h apply. */
#ifndef SYNOD_NODE_CORE_CLUSTER_STATE_H
#define SYNOD_NODE_CORE_CLUSTER_STATE_H

#include "node/core/node_state.h"

/* The step that this node is announcing (core/long_step.h). */
struct long_step {
    uint16_t ms;      /* 0: none */
    uint64_t sent_at; /* when the first heartbeats with it were buffered; 0: not yet */
};

/* The schedule of this node's heartbeats and of its status reports (STATE messages), which describe
 * its replicas to the other nodes (cluster/peers.c). */
struct transport_state {
    uint64_t heartbeat_at;                  /* when the next heartbeats are due */
    uint64_t state_at;                      /* when the next STATE frames are due; 0: at once */
    uint64_t state_soonest;                 /* no STATE frames are sent before this time */
    uint64_t allowance_max;                 /* see node_cluster_allowance */
    uint32_t state_round;                   /* counts the rounds of STATE frames */
    uint64_t reported_keys, reported_leads; /* totals over all groups in the last STATE frame */
    struct peer_liveness liveness[NODE_POSITIONS + 1]; /* by position, as of the last tick */
    /* With many peers, most ticks of the node check only those with frequent heartbeats. */
    struct node_set frequent;
    uint64_t check_all_at;
    bool checks_all; /* the current tick checks all peers */
    struct long_step long_step;
    struct list with_output; /* the peers that peers_flush must visit */
    /* peers_tick visits all peers at this time, or as soon as possible if it is 0 */
    uint64_t visit_at, visited_at;
    struct peer *discovery; /* dials the addresses of the command line; not a member */
    struct relay_state *relay;
};

/* The state needed to keep this node's copy of the cluster map (the table of nodes, groups and
 * settings) current and saved on disk (cluster/map_sync.c). */
struct map_sync_state {
    bool known;           /* this node has a copy of the cluster map */
    bool dirty;           /* the map file on disk is out of date */
    bool request_pending; /* a request of this node to the meta group is in flight */
    bool is_renewed;      /* this node has renewed the map since group 0 has had a forked member */
    uint64_t renew_at;    /* of the next check whether a renewal is needed */
    /* A group whose leader here has found the map of this epoch wrong. It was right if this entry
     * of that term is chosen (cluster/map_renewal.c). */
    uint64_t doubt_group, doubt_term, doubt_epoch, doubt_position;
    uint64_t stored_epoch;    /* of the map in the local replica of group 0; 0 if it is unknown */
    struct ring_save *saving; /* write of the map file in progress, or NULL */
    uint64_t save_at;         /* with many peers, the earliest time for the next such write */
    uint64_t warn_at;         /* likewise for the next warning that the node awaits an upgrade */
    uint64_t next_at;         /* next check of this node's own row in the map */
    uint64_t awaited_until;   /* a peer's newer rows are awaited until then, or until any arrive */
    uint64_t checks_options_until; /* 0 until the map is first confirmed */
    uint64_t stall_noted_at;       /* when this node last noticed that it had stalled */
    uint64_t returned_at;          /* when this node last woke from a stall, or regained a peer */
    /* The epoch of the last change of users, parameters or code, and when it arrived. */
    uint64_t rules_epoch, rules_changed_at;
    uint64_t libraries_changed_at;
};

/* The node's state for cluster management: joining, replica placement, snapshot transfers and
 * health checks (node/cluster). */
struct cluster_state {
    char run_id[41];
    bool identity_dirty;                   /* the identity changed after identity_write began */
    struct identity_write *identity_write; /* write of the identity file in progress, or NULL */
    struct map_sync_state map;
    struct settings *settings; /* the cluster-wide settings (core/settings.h) */
    struct placement_driver *placement_driver;
    struct load_reports *load_reports;
    struct buf options; /* those that must agree (agreed_options.h) */
    struct reconnect_check *reconnect;
    struct address_state *address;
    uint64_t placement_driver_at; /* next run of the placement driver */
    uint64_t leader_balance_at;   /* next run of health_rebalance_leaders */
    struct joining *joining;      /* set until this node has joined a cluster */
    struct seeds *seeds;          /* set while this node probes its seeds (seeds.c) */
    struct rivals *rivals;        /* set in a recovered node that has seeds (rivals.h) */
    struct list join_requests;    /* new nodes that wait to join through this node (join.c) */
    uint32_t sending_count, installing_count; /* snapshot transfers (snapshot_transfer.c) */
    struct handshake_state handshake;
    struct health health;
    struct lone_host {
        uint64_t wait_ns; /* 0 unless the node waits */
        uint64_t listened_ns, looked_at;
        bool has_met_stranger; /* a node has dialled that was not in the cluster map */
    } lone_host;
    struct availability availability;
};

#endif
