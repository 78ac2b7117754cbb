/* A HOTKEYS session on one node: the keys that cost it the most CPU time and network bytes.
 *
 * A command is charged at the node that evaluates it: the leader, a follower for a READONLY client,
 * or the coordinator of a transaction. Its cost is divided evenly among its declared keys. Keys of
 * the same name in different databases count as one.
 *
 * Each metric uses the Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005) with a fixed
 * number of counters. It keeps every key that has more than 1/HOT_COUNTERS of the total. A session
 * uses at most about 550 KiB. Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_HOT_SESSION_H
#define SYNOD_NODE_REPLICA_HOT_SESSION_H

#include "node/replica/replica.h"

#define HOT_COUNTERS 256
#define HOT_NAME_MAX 1024 /* bytes of a key's name that are kept */

enum hot_metric { HOT_CPU /* ns */, HOT_NET /* bytes */, HOT_METRICS };
/* The totals of a session. Each covers a subset of the commands of the one before. */
enum hot_total { HOT_ALL, HOT_SELECTED, HOT_SAMPLED, HOT_TOTALS };

struct hot_options {
    bool tracks[HOT_METRICS];
    uint32_t count;        /* the number of keys to report */
    uint32_t sample_ratio; /* one command in this many is sampled */
    uint64_t duration_ms;  /* 0: until it is stopped */
    bool has_slots;
    uint8_t slots[SLOT_COUNT / 8]; /* if has_slots, the bit set of the selected slots */
};

struct hot_counter {
    uint64_t hash;
    uint64_t weight; /* an upper bound on the key's cost; 0: the counter is unused */
    uint64_t cost;   /* a lower bound: the key's cost since it got this counter */
    struct buf name;
};

struct hot_session {
    struct node *node;
    struct hot_options options;
    bool active;
    struct timer end;
    int64_t started_ms; /* Unix time */
    uint64_t started_at, stopped_at;
    /* The process's user and system CPU time in microseconds, at the start and at the stop. */
    uint64_t cpu_started[2], cpu_stopped[2];
    uint64_t total[HOT_TOTALS][HOT_METRICS];
    struct hot_counter counter[HOT_METRICS][HOT_COUNTERS];
};

/* Starts a session in n->replicas.hot_session, and discards any earlier one. */
void hot_session_start(struct node *n, const struct hot_options *options);
/* Stops the session and keeps its results. Returns false if no session was active. */
bool hot_session_stop(struct node *n);
/* Discards the session, if there is one. */
void hot_session_free(struct node *n);
/* Sets us[0] and us[1] to the user and system CPU time of the process during the session. */
void hot_session_process_cpu(const struct hot_session *s, uint64_t us[2]);

static inline bool hot_session_is_active(const struct node *n)
{
    return n->replicas.hot_session && n->replicas.hot_session->active;
}
static inline bool hot_slot_is_selected(const struct hot_options *o, uint32_t slot)
{
    return !o->has_slots || o->slots[slot / 8] >> slot % 8 & 1;
}
/* Charges a completed command to the active session, if there is one. Ignores the commands that
 * nodes send for their own purposes. */
void hot_session_charge(struct node *n, const struct command *cmd, const struct cmd_args *a,
                        uint64_t cpu_ns, size_t reply_bytes);

#endif
