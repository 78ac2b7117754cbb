/* Planted bugs, for testing the tests (`make canary`; docs/internals/testing.md).
 *
 * MUTANT(MUTANT_X) is false, and costs nothing, in every build except those with SYNOD_MUTANTS
 * (explorer, simulator, canary), where it is true while mutant_active == MUTANT_X. It wraps single
 * decision points: `if (MUTANT(MUTANT_X) || rule)`. A suite that does not fail with a mutant
 * switched on has a hole. Never reuse a number: runs are repeated by it. */
#ifndef SYNOD_BASE_MUTANT_H
#define SYNOD_BASE_MUTANT_H

enum mutant {
    MUTANT_NONE = 0,
    /* consensus core (src/paxos) */
    MUTANT_SKIP_SYNC_WAIT = 1, /* promises and accepted replies leave before they are on disk */
    MUTANT_REUSE_BALLOT =
        2, /* a candidate asks for promises without having written its ballot down */
    MUTANT_IGNORE_BASE = 3,     /* effects are applied on whatever state there is */
    MUTANT_TRUNCATE_SUFFIX = 4, /* accepting at a new ballot drops what was accepted above */
    MUTANT_COMMIT_OWN_VALUE =
        5, /* a commit notice applies what is there, at whatever ballot it was accepted */
    MUTANT_MAJORITY_MINUS_ONE = 6, /* chosen one vote too early */
    MUTANT_FORGET_PROMISE = 7,     /* promises are not restored */
    MUTANT_GAP_ACCEPT = 8,         /* an accept is taken although one before it is missing */
    MUTANT_NOOP_OVER_ACCEPTED = 9, /* a new leader ignores the entries that promises carry */
    MUTANT_SERVE_BEFORE_BARRIER =
        10,                     /* a new leader serves before it knows what was chosen before it */
    MUTANT_OWN_VOTE_EARLY = 11, /* the leader counts its own accept before it is on disk */
    MUTANT_LOWEST_BALLOT_WINS = 12,   /* of two accepted entries, the older is adopted */
    MUTANT_ACCEPT_BELOW_PROMISE = 13, /* an accept at a ballot below the promise is taken */
    MUTANT_STALE_CONFIRM = 14,        /* a read is confirmed by answers to an earlier round */
    /* leases (src/paxos/lease.c and read.c) */
    MUTANT_NO_RESTART_WAIT =
        20,                     /* a restarted node promises at once, having forgotten its grants */
    MUTANT_LEASE_NO_DRIFT = 21, /* the sender trusts all clocks to run alike */
    MUTANT_LEASE_FROM_RECEIPT = 22, /* the lease is counted from when the answer came */
    MUTANT_GRANT_IGNORED = 23,      /* groups are promised away in spite of a grant */
    MUTANT_LEASE_MARK_IGNORED =
        24, /* support is counted although the peer promised groups away meanwhile */
    MUTANT_LEASE_MINORITY = 25,         /* one supporter less than a quorum makes a lease */
    MUTANT_LEASE_KEPT_ON_TRANSFER = 26, /* the lease lives on after it was handed over */
    /* reconfiguration (src/paxos) */
    MUTANT_CONFIG_ON_ACCEPT = 27,  /* a configuration is in force when its entry is accepted */
    MUTANT_LEARNER_VOTES = 28,     /* a learner's vote counts */
    MUTANT_NO_CONFIG_BARRIER = 29, /* entries are proposed above an unchosen configuration */
    MUTANT_SKIP_PHASE1 =
        30, /* an adopted configuration is chosen, and its leader goes on at once */
    MUTANT_CONFIG_BASE_IGNORED = 31, /* a configuration replaces whatever there is */
    MUTANT_PEERS_BY_INDEX = 32, /* matches and marks stay at their index when the members change */
    MUTANT_LEASE_OVER_CONFIG = 33, /* the lease goes on while a configuration is unchosen */
    MUTANT_LOW_BALLOT = 34,      /* a candidate may take a ballot below that of its configuration */
    MUTANT_NON_MEMBER_MARK = 35, /* support is claimed for a leader whose node is not known */
    MUTANT_UNMARKED_SUPPORT = 36, /* a new member's support counts before it answered */
    MUTANT_RESIGN_WITH_LATER_CHOSEN =
        37, /* a follower resigns with what it has learnt since it led */
    /* node (src/node) */
    MUTANT_LEASE_BEFORE_READ =
        40, /* the lease is checked with a clock read before the read was asked for */
    MUTANT_LOST_DISK_REJOIN = 41,       /* a replica that lost its log votes again under its old id:
                                           a founder's disk is the one it came with last */
    MUTANT_REPLY_BEFORE_CHOSEN = 42,    /* replies leave before what they saw is chosen */
    MUTANT_KEEP_PENDING = 43,           /* speculative writes survive the loss of leadership */
    MUTANT_INCARNATION_ID_IGNORED = 44, /* a disk that went back is known by how often it was
                                 started, which the copy's next start says as well */
    /* log (src/store) */
    MUTANT_SKIP_WAL_SYNC = 60, /* "on disk" is reported without a sync */
    MUTANT_WAL_TRUNCATE_CORRUPT =
        61, /* damage below synced_upto is cut off as if it were a torn tail */
    /* replicas in the engine (src/shard) */
    MUTANT_INSTALL_NO_MARKER = 62, /* an install begins without saying so durably */
    MUTANT_SPLIT_CHILD_OPENED_EARLY =
        63,                      /* what a split bore is opened before the engine has its record */
    MUTANT_NO_TOMBSTONE = 64,    /* a dropped replica leaves no tombstone */
    MUTANT_INSTALL_NO_WIPE = 65, /* an install leaves what was there before */
    /* nodes that come and go (src/node, src/redis/internal/cluster_map.c) */
    MUTANT_TOMBSTONE_IGNORED = 70,       /* a replica that died here is made again under its id */
    MUTANT_DROP_BEFORE_MAP = 71,         /* a replica goes once its own configuration lacks it */
    MUTANT_PROMOTE_LAGGING_LEARNER = 72, /* a learner becomes a voter whatever it has */
    MUTANT_SERVE_SPLIT_OFF_SLOTS = 73,   /* a leader serves what a split has taken from its group */
    MUTANT_MAP_ACCEPTS_OLDER_ROW = 74,   /* a row of the map gives way to an older one */
    MUTANT_SERVE_LOG_BELOW_SNAPSHOT =
        75, /* what the log has below a snapshot is served as chosen */
    MUTANT_NEW_REPLICA_SKIPS_SNAPSHOT = 76, /* a new replica is fed the log from its beginning */
    MUTANT_SNAPSHOT_ONLY_WHEN_SERVING = 77, /* a leader sends no snapshot before it serves */
    MUTANT_DISK_TWO_IDS = 79,               /* who asks twice to join gets two ids */
    MUTANT_SEALED_SERVES = 80, /* a sealed group is read while its neighbour takes it over */
    MUTANT_MERGED_DROPPED_EARLY =
        81, /* what was taken over is forgotten before the heir has it on disk */
    MUTANT_WITNESS_FORGETS = 82, /* the log lets go of what only a witness could tell a member */
    /* transactions (src/redis/command/multi.c) */
    MUTANT_WATCH_MISSES_EXEC = 90, /* writes in transactions leave no trace for WATCH */
    /* transactions over groups (src/txn, src/redis/internal/participant.c, src/node) */
    MUTANT_TXN_TOKEN_UNCHECKED = 91, /* G1: an owner is taken for the one that another leader had */
    MUTANT_TXN_PREPARE_AFTER_DENIAL = 92, /* G3: who was said not to be prepared may still be */
    MUTANT_TXN_UNKNOWN_AS_ABORTED = 93,   /* G4: what the anchor does not know is told as aborted */
    MUTANT_TXN_COMMIT_WITHOUT_PRIMARY =
        94, /* G5: who is prepared for long commits without the anchor's word */
    MUTANT_TXN_DECISION_BEFORE_CHOSEN = 95, /* G6: a decision is told before it is chosen */
    MUTANT_TXN_SKIP_VALIDATION = 96,    /* who was only read is not asked whether it still holds */
    MUTANT_TXN_LOCKS_NOT_RESTORED = 97, /* a new leader does not know who is prepared */
    MUTANT_TXN_COMMAND_IGNORES_LOCKS = 98,  /* commands of one group do not look at locks */
    MUTANT_TXN_SPLIT_IGNORES_PREPARED = 99, /* a split does not wait for who is prepared */
    MUTANT_TXN_FORGET_EARLY = 100,          /* a group forgets its decision before all know */
    /* ... that leave each of them whole, and not apart from the others */
    MUTANT_TXN_WRITE_SKEW =
        101, /* who writes somewhere does not ask whether what it read still holds */
    MUTANT_TXN_SHARED_LOCK_IGNORED = 102, /* a lock to read keeps nobody out */
    MUTANT_TXN_PREPARE_DROPS_LOCKS = 103, /* who is prepared has no locks any more */
    MUTANT_TXN_UNILATERAL_ABORT =
        106, /* G2: who is in doubt has it ended without asking the others */
    MUTANT_TXN_DIRTY_READ =
        107, /* who is only read says that it holds, though what was read may go */
    MUTANT_TXN_READ_IGNORES_PREPARED =
        113, /* who reads one group passes who is prepared, as who is open */
    MUTANT_SCAN_IGNORES_PREPARED = 108, /* KEYS and the like do not wait for what is prepared */
    MUTANT_OFFLOAD_IGNORES_PREPARED =
        119, /* a long read does not look who is prepared in what it reads */
    /* READONLY connections (src/node) */
    MUTANT_FOLLOWER_READ_IGNORES_SESSION =
        109, /* a replica answers although the client saw, or wrote, more */
    MUTANT_FOLLOWER_READ_IGNORES_PREPARED =
        118, /* ... although what the client wrote is only prepared there */
    /* cuts of the whole database (src/txn, src/redis/internal/db_snapshot.c, src/node) */
    MUTANT_FREEZE_SKIPS_READS = 110,  /* replies to reads are not held */
    MUTANT_FREEZE_ENDS_AT_SNAP = 111, /* a group lets go once its own SNAP is applied */
    MUTANT_FREEZE_FALSELY_CONFIRMED =
        112, /* a leader that holds nothing (any more) says that it does */
    MUTANT_DB_SNAPSHOT_NO_OVERLAY = 114, /* what is prepared in the cut, and in it, is not read */
    MUTANT_DB_SNAPSHOT_ONLY_DECIDED =
        115, /* what is prepared everywhere in the cut counts only if decided */
    MUTANT_DB_SNAPSHOT_SLOTS_UNCHECKED = 116,  /* nobody looks whether the groups have all slots */
    MUTANT_FREEZE_ALLOWS_FOLLOWER_READS = 117, /* READONLY replicas go on while a group is held */
    /* exactly-once requests (src/redis/command/idempotency.c) */
    MUTANT_IDEMPOTENCY_NOT_STORED = 104,  /* an answer is not kept with what was done */
    MUTANT_IDEMPOTENCY_NOT_CHECKED = 105, /* a coordinator does not look whether it was done */
    /* jobs (src/job, src/redis/internal/job.c, src/node/job_*.c) */
    MUTANT_JOB_ANY_ATTEMPT = 120,     /* J1: what an attempt of an older owner reports counts */
    MUTANT_JOB_REDUCE_EARLY = 121,    /* J3: reduces start before all maps' winners are on record */
    MUTANT_JOB_DROP_EARLY = 122,      /* J5: staging is dropped before the end is on record */
    MUTANT_JOB_WINNER_REPLACED = 123, /* J2: a second attempt's report replaces the winner */
    MUTANT_JOB_PUBLISH_UNCHECKED = 124, /* J4: a publication does not look at the record */
    MUTANT_JOB_BASE_IGNORED = 125,      /* a record is taken whatever it builds on */
    MUTANT_JOB_RECORD_AFTER_END = 126,  /* J6: a record follows one that says how the job ended */
    MUTANT_JOB_EPOCH_REUSED = 127,      /* a new owner is given the epoch that the last one has */
    MUTANT_JOB_STAGE_ANY = 128,         /* attempts of older owners may stage */
    MUTANT_JOB_CLEANUP_DROPS_RESULT = 129, /* what is cleaned is the result as well */
    MUTANT_JOB_STAGING_STAYS = 130,        /* what losers staged is not cleaned */
    MUTANT_JOB_NAME_TWICE = 131,           /* submitted twice, it is two jobs */
    MUTANT_JOB_FORGET_PART = 132,          /* what is forgotten leaves what it had staged */
    MUTANT_JOB_LOST_OUTPUT_AS_EMPTY =
        133,                         /* a map's output that is gone is an empty one to a reduce */
    MUTANT_JOB_RANGES_OVERLAP = 134, /* a new owner divides the snapshot in another way */
    MUTANT_JOB_NEW_DB_SNAPSHOT =
        135,                  /* a new owner makes a snapshot of its own, and keeps winners */
    MUTANT_JOB_ORPHANS = 136, /* snapshots of jobs that are no more stay */
    MUTANT_JOB_WAITS_FOR_DEAD_NODES = 137, /* who waits for nodes that are gone waits for ever */
    MUTANT_JOB_PIECE_TWICE = 138,          /* a piece that comes again is taken again */
    /* what a node goes by (src/node/core/clock.c) */
    MUTANT_WALL_CLOCK = 150, /* its own wall clock, whatever that and others say */
    /* stores that fail (src/store, src/shard, src/node) */
    MUTANT_READ_ERROR_AS_ABSENT = 160, /* a row that cannot be read is none */
    MUTANT_CHECKSUM_MISMATCH_IGNORED =
        161,                            /* who has applied something else than the others goes on */
    MUTANT_FLUSH_FAILURE_IGNORED = 162, /* what the store did not take is flushed all the same */
    MUTANT_LAST_COPY_REBUILT = 163, /* a replica is rebuilt although nobody else has its state */
    /* collections (src/redis) */
    MUTANT_RUN_UNCOUNTED = 170, /* a run that takes its neighbour in is said to have what it had */
    MUTANT_RUN_KEY = 171,       /* ... and keeps the first key of that, which may be wrong */
    MUTANT_RUN_RANK = 172,    /* who stands before a run's first entry is told the rank behind it */
    MUTANT_ZSET_INDEX = 173,  /* members removed by their ranks keep their scores */
    MUTANT_STREAM_LAST = 174, /* a group does not remember what it gave its consumers */
    MUTANT_STREAM_ACKED = 175,           /* what is acknowledged is still its consumer's */
    MUTANT_FIELD_KEEPS_OLD_EXPIRY = 176, /* a field that is to live on goes when it was to */
    MUTANT_EXPIRED_FIELD_REAPPEARS =
        177, /* a field that was seen gone is there by a slower clock */
    /* clients that wait for keys (src/node/frontend/blocked.c) */
    MUTANT_WAKEUP_NOT_PASSED_ON =
        180,                          /* who was told and takes nothing, or not all, tells nobody */
    MUTANT_WAITER_AGE_LOST = 181,     /* with a new leader all begin to wait at the same time */
    MUTANT_BLOCK_TIMEOUT_EARLY = 182, /* nil is said before all groups were heard */
    MUTANT_WAKEUP_ON_PREPARE =
        183, /* who waits is woken when a transaction is prepared, not applied */
    MUTANT_POP_FOR_CLOSED_CLIENT = 184, /* who has hung up waits on, and takes what comes */
    /* what is sent again (src/node/router) */
    MUTANT_RESENT_LATE = 185, /* ... behind a transaction that its client asked for later */
    /* versions (src/node/cluster) */
    MUTANT_CLUSTER_VERSION_RAISED_EARLY = 186, /* the level rises while a node is away */
    /* publish and subscribe (src/node/frontend/pubsub_bus.c) */
    MUTANT_PUBLISH_UNCOMMITTED = 190,      /* what may not have been done is published */
    MUTANT_SUBSCRIBED_EARLY = 191,         /* SUBSCRIBE is answered before other nodes know */
    MUTANT_SUBSCRIPTIONS_NOT_RESENT = 192, /* a node that comes back is told of changes only */
    MUTANT_EXPIRED_EARLY = 193,            /* an expiry is told before it is chosen */
    MUTANT_CLUSTER_SETTING_EARLY_REPLY =
        194,                           /* a change for all nodes is answered before they have it */
                                       /* users */
    MUTANT_USER_ID_LOST = 195,         /* a forwarded command has all rights */
    MUTANT_EXEC_SKIPS_ACL_CHECK = 196, /* what was queued is done though the right to it is gone */
                                       /* numbered databases */
    MUTANT_DB_RESENT = 200,            /* what is sent again goes to where its client is by now */
    MUTANT_DB_SHARED_WAIT_QUEUE =
        201, /* who waits for a key stands behind those of other databases */
    MUTANT_DB_WRITES_UNREPORTED =
        202, /* a transaction does not tell leaders which databases it writes to */
    /* reads beside transactions, and walks in them */
    MUTANT_TXN_READERS_NOT_BLOCKED =
        210, /* who reads passes a transaction that has left the groups which it only read */
    MUTANT_DB_SNAPSHOT_IGNORES_VALIDATED = 211, /* ... and so does a cut */
    MUTANT_SCAN_PHANTOM_BY_COMMAND =
        212, /* a command makes a key beside a transaction that has walked over all */
    MUTANT_SCAN_PHANTOM_BY_TXN = 213, /* ... or another transaction does */
    MUTANT_STAGED_COPY_SWEPT = 214,   /* what a copy has staged is swept while it is under way */
    /* clients that cache */
    MUTANT_INVALIDATION_LATE = 215, /* a writer is answered before they are told */
    MUTANT_INVALIDATION_SKIPS_ELEMENTS =
        216, /* they are not told of a change that leaves its key's record as it is */
    MUTANT_INVALIDATION_BEFORE_REPLY = 217, /* they are told before the reply that it makes stale */
    MUTANT_INVALIDATION_IGNORES_PARTITION =
        218, /* they keep what they have though their node does not hear a leader */
    MUTANT_EXPIRED_LOCKED =
        219, /* a key is told to have expired that a transaction is about to keep */
    /* overload */
    MUTANT_WAKE_ALL = 258,                /* every lock release retries every waiter */
    MUTANT_ADMISSION_NONE = 259,          /* transactions on contended keys all start at once */
    MUTANT_ADMISSION_DECLARED_ONLY = 260, /* scripts do not queue for undeclared keys */
    MUTANT_ADMISSION_UNBOUNDED = 261,     /* a request is refused only at its deadline */
    MUTANT_ADMISSION_BLOCKS_FREE_KEYS =
        262,                        /* one blocked key fills the queues of available keys */
    MUTANT_ADMISSION_NO_WAKE = 263, /* the head of a queue is not woken when its key is released */
    MUTANT_TIMEOUT_CLUSTERDOWN = 264, /* every timeout is reported as a missing leader */
    /* counters that only rise, and snapshot leases (docs/reference/limits.md) */
    MUTANT_RUN_ID_32 = 243,            /* an inner run's reference to a run is read as 32 bits */
    MUTANT_RUN_ID_UNGATED = 244,       /* long run ids are written before all nodes can read them */
    MUTANT_WAL_SEQUENCE_32 = 245,      /* the log's index takes a segment's tag for its sequence */
    MUTANT_HEARTBEAT_CARRY = 246,      /* the heartbeat count overflows into the incarnation */
    MUTANT_REPLICA_ID_UNCHECKED = 247, /* replica ids are issued beyond their limit */
    MUTANT_MERGE_SKIPS_IDS = 248, /* each merge skips as many object ids as the group has used */
    MUTANT_PIN_NOT_RENEWED = 249, /* replicas release a snapshot although it was renewed */
    MUTANT_PIN_ORPHANED = 250,    /* replicas keep a snapshot that group 0 does not list */
    /* status during an outage */
    MUTANT_LEADER_NEVER_RETRACTS = 281, /* a leader that stepped down is still reported */
    /* what is large */
    MUTANT_LARGE_FRAME_FIRST = 220,    /* small frames wait behind all of a large one */
    MUTANT_REPLY_CREDIT_IGNORED = 221, /* a leader sends replies for which nobody has room */
    MUTANT_STAGED_STRING_UNCHECKED =
        222,                     /* what was written ahead, and wiped, is given to its key */
    MUTANT_BUDGET_IGNORED = 223, /* commands are taken beyond the memory budget */
    MUTANT_WRITE_SET_SWEPT =
        224, /* rows that were written ahead, and swept, are given to their key */
    MUTANT_WRITE_SET_UNLOCKED =
        225,                      /* what another thread made is done though its locks were lost */
    MUTANT_WRITE_SET_EARLY = 226, /* ... or it is made before all that was pending is applied */
    MUTANT_WRITE_SET_DBS_UNREPORTED = 227,  /* ... or nobody is told in which databases it writes */
    MUTANT_WRITE_SET_UNDECLARED_KEYS = 228, /* ... or keys that it comes to are not locked */
    /* commands and their memory */
    MUTANT_SORT_HASH = 230,              /* SORT accepts a hash */
    MUTANT_REPLY_UNCHECKED = 231,        /* a reply grows without limit while nothing is read */
    MUTANT_MEMORY_UNCHECKED = 232,       /* a command's working memory has no limit */
    MUTANT_OFFLOAD_ROWS_UNCHECKED = 233, /* a command on another thread keeps any number of rows */
    /* waiting for locks (src/node/replica/lock_order.c, src/node/coordinator/txn_stall.c) */
    MUTANT_LOCK_OVERTAKES = 265,           /* a younger LOCK overtakes a waiting request */
    MUTANT_LOCK_WRITER_OLDEST = 266,       /* a waiting command is older than the present owners */
    MUTANT_LOCK_READER_STAYS = 267,        /* a writer never aborts a reader */
    MUTANT_LOCK_READER_NOT_ABORTED = 268,  /* a reader loses its locks but may still commit */
    MUTANT_LOCK_STALLED_CLAIMS = 269,      /* a stalled request keeps others from its free keys */
    MUTANT_LOCK_STALLED_KEEPS_LOCKS = 270, /* a stalled transaction keeps its locks */
    MUTANT_TXN_LATE_RELEASE = 271,   /* a coordinator releases locks after it has sent PREPARE */
    MUTANT_LOCK_SPLIT_FIRST = 272,   /* a split aborts older transactions, and delays later */
    MUTANT_LOCK_POP_OVERTAKES = 273, /* a pop that waited for a lock overtakes a woken client */
    /* idempotency tokens, and clients that disconnect */
    MUTANT_IDEMPOTENCY_FLUSHED = 235, /* FLUSHDB deletes the tokens of database 0 */
    MUTANT_IDEMPOTENCY_ANY_USER =
        236,                       /* only the fingerprint keeps a stored reply from other users */
    MUTANT_BLOCK_UNPROBED = 237,   /* a woken command runs although its client has disconnected */
    MUTANT_BLOCK_AT_LEADER = 238,  /* ... or runs later, if it is queued at a remote leader */
    MUTANT_BLOCK_IN_TXN = 239,     /* ... or commits, if it is a transaction over groups */
    MUTANT_BLOCK_PIPELINE = 240,   /* commands behind an abandoned blocking command run */
    MUTANT_BLOCK_HALF_CLOSE = 241, /* a half-closed connection loses its outstanding replies */
    /* expiry and disk space */
    MUTANT_SWEEP_FORGETS_NEW_ROW = 251, /* a row that is put behind the sweep is never visited */
    MUTANT_SWEEP_FORGETS_LOCKED = 252,  /* a key that was locked during a visit is not retried */
    MUTANT_SWEEP_PREFETCHES_ONE = 253,  /* each cold slot costs a prefetch of its own */
    MUTANT_SWEEP_COUNTS_MISSED = 254,   /* expired_keys counts evaluations that were discarded */
    MUTANT_SHADOW_NEVER_FLUSHED = 255,  /* deletions stay in a small memtable */
    MUTANT_SHADOW_ALWAYS_FLUSHED = 256, /* a memtable is flushed early for any small change */
    MUTANT_RECLAIM_IGNORES_SNAPSHOTS = 257, /* garbage that a snapshot needs is compacted in vain */
};

#ifdef SYNOD_MUTANTS
extern int mutant_active; /* defined once, by the program that plants the bug */
#define MUTANT(id) (mutant_active == (int)(id))
#else
#define MUTANT(id) 0
#endif

#endif
