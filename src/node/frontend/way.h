/* Chooses how a client's command on keys runs. The caller (execute.c) collects the facts and acts,
 * as the caller of etcd's Raft does. Some ways learn only by trying that they cannot finish a
 * command. Such a way *declines* without an effect, and the caller chooses again.
 *
 * tests/node/test_ways.c compares the effects of every command in every way.
 *
 * Threading: all functions are pure. */
#ifndef SYNOD_NODE_FRONTEND_WAY_H
#define SYNOD_NODE_FRONTEND_WAY_H

#include <stdbool.h>
#include <stdint.h>

enum way {
    /* These ways may decline. */
    WAY_CUT,          /* this node reads its replicas of several groups (cut_read.h) */
    WAY_STALE_READ,   /* the local follower serves a READONLY client */
    WAY_READ_INDEX,   /* the local follower serves a linearizable read (follower_reads.h) */
    WAY_REPORT_FIRST, /* it waits until the leader knows of the reads at the local follower */
    WAY_RELAY,        /* another node's follower serves the read (relayed_reads.h) */
    WAY_REDIRECT,     /* the reply is MOVED */
    WAY_AWAIT,        /* it blocks without a first attempt (blocked.c) */

    /* These ways always take the command. */
    WAY_LEADER,      /* this node evaluates it now, as the leader */
    WAY_TOKEN,       /* likewise, in a request that can be resent after a failover */
    WAY_DISK_FULL,   /* this node rejects it now, as the leader */
    WAY_FORWARD,     /* it is sent to the leader now */
    WAY_QUEUE,       /* it waits in its group's queue, and the router takes over */
    WAY_TRACE,       /* likewise, with a record of its steps */
    WAY_TRANSACTION, /* this node coordinates it */
    WAY_BATCH,       /* likewise, but only to share a commit (pipeline_order.h) */
};
#define WAYS (WAY_BATCH + 1)

enum way_fact {
    /* The command. */
    FACT_SPANS_GROUPS = 1 << 0,
    FACT_TRACED = 1 << 1,
    FACT_BLOCKS = 1 << 2, /* it may wait for a key */
    FACT_HAS_TOKEN = 1 << 3,
    FACT_STAGED = 1 << 4, /* its value needs several log entries */

    /* Its pipeline (txn/order.h). */
    FACT_FITS_CUT = 1 << 5,
    FACT_PROMOTED = 1 << 6,
    FACT_BEHIND_TRANSACTION = 1 << 7,
    FACT_IN_ORDER = 1 << 8, /* it would overtake nothing if it went to its leader now */
    FACT_EXPECTS_TO_BLOCK = 1 << 9,

    /* Its group, on this node. */
    FACT_LEADS = 1 << 10,
    FACT_UNOBSTRUCTED = 1 << 11, /* the local leader can answer now (router/obstacle.h) */
    FACT_DISK_FULL = 1 << 12,
    FACT_MAY_BE_STALE = 1 << 13,
    FACT_FITS_INDEX = 1 << 14,
    FACT_NEEDS_REPORT = 1 << 15,
    FACT_NO_REPLICA = 1 << 16,
    FACT_REDIRECTS = 1 << 17,
};
#define WAY_FACTS 18

/* With one of these facts, the choice depends on no fact about a group, nor on FACT_IN_ORDER. With
 * FACT_FITS_CUT, it depends only on FACT_TRACED until WAY_CUT has declined. The caller omits the
 * facts that do not matter, because they are costly, and a check of locks has side effects. */
#define FACTS_WITHOUT_GROUP                                                                        \
    (FACT_SPANS_GROUPS | FACT_TRACED | FACT_PROMOTED | FACT_BEHIND_TRANSACTION)

/* `facts` is a set of enum way_fact. `declined` has the bit 1 << way for each way that has declined
 * the command, and the result is none of those. */
static inline enum way way_choose(uint32_t facts, uint32_t declined)
{
#define HAS(all)       ((facts & (all)) == (all))
#define OPEN(way, all) (HAS(all) && !(declined >> (way)&1))
    /* A command that has passed a transaction must stay behind it, even with only one group. */
    bool is_coordinated = facts & (FACT_SPANS_GROUPS | FACT_BEHIND_TRANSACTION);
    if (HAS(FACT_TRACED)) return is_coordinated ? WAY_TRANSACTION : WAY_TRACE;
    if (OPEN(WAY_CUT, FACT_FITS_CUT)) return WAY_CUT;
    if (OPEN(WAY_AWAIT, FACT_SPANS_GROUPS | FACT_BLOCKS)) return WAY_AWAIT;
    if (HAS(FACT_PROMOTED)) return WAY_BATCH;
    if (is_coordinated) return WAY_TRANSACTION;

    /* A command that may block needs a request, which holds up the later ones. */
    if (!HAS(FACT_BLOCKS)) {
        if (HAS(FACT_UNOBSTRUCTED | FACT_IN_ORDER)) {
            if (HAS(FACT_HAS_TOKEN)) return WAY_TOKEN;
            if (HAS(FACT_STAGED)) return WAY_QUEUE;
            return HAS(FACT_DISK_FULL) ? WAY_DISK_FULL : WAY_LEADER;
        }
        if (OPEN(WAY_STALE_READ, FACT_MAY_BE_STALE)) return WAY_STALE_READ;
        if (OPEN(WAY_READ_INDEX, FACT_FITS_INDEX)) return WAY_READ_INDEX;
        if (OPEN(WAY_REPORT_FIRST, FACT_NEEDS_REPORT)) return WAY_REPORT_FIRST;
    }
    if (OPEN(WAY_RELAY, FACT_NO_REPLICA)) return WAY_RELAY;
    if (OPEN(WAY_REDIRECT, FACT_REDIRECTS)) return WAY_REDIRECT;
    if (OPEN(WAY_AWAIT, FACT_BLOCKS | FACT_EXPECTS_TO_BLOCK)) return WAY_AWAIT;
    return HAS(FACT_IN_ORDER) && !HAS(FACT_LEADS) ? WAY_FORWARD : WAY_QUEUE;
#undef HAS
#undef OPEN
}

#endif
