/* Mutants: deliberate bugs that verify that the tests can detect bugs (`make canary`;
 * docs/internals/testing.md). Each enumerator's comment describes the bug that it enables.
 *
 * In normal builds MUTANT(MUTANT_X) is the constant 0 and costs nothing. In builds with
 * SYNOD_MUTANTS (model checker, simulator, canary) it is true while mutant_active == MUTANT_X. It
 * wraps a single decision, as in `if (MUTANT(MUTANT_X) || rule)`. A test suite that still passes
 * with a mutant enabled has a gap.
 *
 * Never reuse a number, because runs are reproduced by it. */
#ifndef SYNOD_BASE_MUTANT_H
#define SYNOD_BASE_MUTANT_H

enum mutant {
    MUTANT_NONE = 0,

    /* Consensus core (src/paxos). */

    /* Bug: an acceptor sends PROMISE and ACCEPTED before its log write is durable. */
    MUTANT_SKIP_SYNC_WAIT = 1,
    /* Bug: a candidate sends PREPARE without first writing its ballot to disk. */
    MUTANT_REUSE_BALLOT = 2,
    /* Bug: a replica applies an entry even if it was evaluated on a different state. */
    MUTANT_IGNORE_BASE = 3,
    /* Bug: accepting an entry at a new ballot discards the entries accepted at higher positions. */
    MUTANT_TRUNCATE_SUFFIX = 4,
    /* Bug: a COMMIT message applies the locally accepted entry, even if it has another ballot. */
    MUTANT_COMMIT_OWN_VALUE = 5,
    /* Bug: an entry counts as chosen with one vote less than a majority. */
    MUTANT_MAJORITY_MINUS_ONE = 6,
    /* Bug: a restarted replica does not restore its promise. */
    MUTANT_FORGET_PROMISE = 7,
    /* Bug: a follower accepts an entry although the previous position is missing. */
    MUTANT_GAP_ACCEPT = 8,
    /* Bug: a new leader ignores the accepted entries in PROMISE messages. */
    MUTANT_NOOP_OVER_ACCEPTED = 9,
    /* Bug: a new leader serves requests before it knows which earlier entries were chosen. */
    MUTANT_SERVE_BEFORE_BARRIER = 10,
    /* Bug: the leader counts its own vote before the entry is on its disk. */
    MUTANT_OWN_VOTE_EARLY = 11,
    /* Bug: of two entries accepted at one position, a new leader adopts the lower ballot. */
    MUTANT_LOWEST_BALLOT_WINS = 12,
    /* Bug: an acceptor accepts an entry whose ballot is below its promise. */
    MUTANT_ACCEPT_BELOW_PROMISE = 13,
    /* Bug: replies to an earlier confirmation round confirm a read. */
    MUTANT_STALE_CONFIRM = 14,

    /* Leases (src/paxos/lease.c and read.c). */

    /* Bug: a restarted node makes promises at once, although it has forgotten its lease grants. */
    MUTANT_NO_RESTART_WAIT = 20,
    /* Bug: the lease holder makes no allowance for clock drift. */
    MUTANT_LEASE_NO_DRIFT = 21,
    /* Bug: a lease is measured from the arrival of the heartbeat reply, not from the send time. */
    MUTANT_LEASE_FROM_RECEIPT = 22,
    /* Bug: a replica promises to a new candidate while its lease grant to the leader is valid. */
    MUTANT_GRANT_IGNORED = 23,
    /* Bug: a peer counts toward a lease although it has since promised groups to other leaders. */
    MUTANT_LEASE_MARK_IGNORED = 24,
    /* Bug: a lease needs one supporter less than a quorum. */
    MUTANT_LEASE_MINORITY = 25,
    /* Bug: a leader keeps using its lease after releasing it for a leadership transfer. */
    MUTANT_LEASE_KEPT_ON_TRANSFER = 26,

    /* Reconfiguration (src/paxos). */

    /* Bug: a configuration takes effect when its entry is accepted, before it is chosen. */
    MUTANT_CONFIG_ON_ACCEPT = 27,
    /* Bug: a learner's vote counts toward a quorum. */
    MUTANT_LEARNER_VOTES = 28,
    /* Bug: the leader proposes entries after a configuration entry that is not yet chosen. */
    MUTANT_NO_CONFIG_BARRIER = 29,
    /* Bug: after an earlier leader's configuration entry is chosen, the leader skips phase 1. */
    MUTANT_SKIP_PHASE1 = 30,
    /* Bug: a configuration entry takes effect even if it was proposed on another configuration. */
    MUTANT_CONFIG_BASE_IGNORED = 31,
    /* Bug: after a membership change, per-peer progress and lease marks keep their old index. */
    MUTANT_PEERS_BY_INDEX = 32,
    /* Bug: the leader uses its lease while a configuration entry is not yet chosen. */
    MUTANT_LEASE_OVER_CONFIG = 33,
    /* Bug: a candidate may use a ballot below the one that proposed its configuration. */
    MUTANT_LOW_BALLOT = 34,
    /* Bug: a replica claims lease support for a leader whose node it does not know. */
    MUTANT_NON_MEMBER_MARK = 35,
    /* Bug: a new member counts toward the lease before it has replied. */
    MUTANT_UNMARKED_SUPPORT = 36,
    /* Bug: a former leader's RESIGNED message reports positions that it learned later as a
       follower. */
    MUTANT_RESIGN_WITH_LATER_CHOSEN = 37,

    /* Node (src/node). */

    /* Bug: the lease is checked against a clock value taken before the read arrived. */
    MUTANT_LEASE_BEFORE_READ = 40,
    /* Bug: a replica that lost its log votes again under its old id, because peers accept a new
     * disk for a bootstrap node. */
    MUTANT_LOST_DISK_REJOIN = 41,
    /* Bug: a reply is sent before the writes that it depends on are chosen. */
    MUTANT_REPLY_BEFORE_CHOSEN = 42,
    /* Bug: speculative writes survive a loss of leadership. */
    MUTANT_KEEP_PENDING = 43,
    /* Bug: a disk rollback is detected only by the start count, which a restored copy reaches again
     * at its next start. */
    MUTANT_INCARNATION_ID_IGNORED = 44,

    /* Write-ahead log (src/store). */

    /* Bug: the WAL reports a write as durable without syncing it. */
    MUTANT_SKIP_WAL_SYNC = 60,
    /* Bug: recovery truncates corruption below synced_upto as if it were a torn tail. */
    MUTANT_WAL_TRUNCATE_CORRUPT = 61,

    /* Replica records in the storage engine (src/shard). */

    /* Bug: a snapshot installation starts without a durable marker. */
    MUTANT_INSTALL_NO_MARKER = 62,
    /* Bug: a split child is opened before its replica record is in the engine. */
    MUTANT_SPLIT_CHILD_OPENED_EARLY = 63,
    /* Bug: a dropped replica leaves no tombstone. */
    MUTANT_NO_TOMBSTONE = 64,
    /* Bug: a snapshot installation does not delete the previous data. */
    MUTANT_INSTALL_NO_WIPE = 65,

    /* Cluster membership (src/node, src/redis/internal/cluster_map.c). */

    /* Bug: a replica that was dropped on this node is created again with the same id. */
    MUTANT_TOMBSTONE_IGNORED = 70,
    /* Bug: a replica is dropped as soon as its own configuration excludes it, without waiting for
     * the cluster map. */
    MUTANT_DROP_BEFORE_MAP = 71,
    /* Bug: a learner is promoted to voter before it has caught up. */
    MUTANT_PROMOTE_LAGGING_LEARNER = 72,
    /* Bug: a leader serves slots that a split has removed from its group. */
    MUTANT_SERVE_SPLIT_OFF_SLOTS = 73,
    /* Bug: an older row of the cluster map overwrites a newer one. */
    MUTANT_MAP_ACCEPTS_OLDER_ROW = 74,
    /* Bug: log entries below an installed snapshot are sent to peers as chosen. */
    MUTANT_SERVE_LOG_BELOW_SNAPSHOT = 75,
    /* Bug: a new replica receives the log from the beginning instead of a snapshot. */
    MUTANT_NEW_REPLICA_SKIPS_SNAPSHOT = 76,
    /* Bug: a leader sends no snapshot until it is serving. */
    MUTANT_SNAPSHOT_ONLY_WHEN_SERVING = 77,
    /* Bug: a node that sends its join request twice gets two ids. */
    MUTANT_DISK_TWO_IDS = 79,
    /* Bug: a sealed group serves reads while its neighbour merges it. */
    MUTANT_SEALED_SERVES = 80,
    /* Bug: a merged replica is dropped before the group that absorbed it has flushed the merge. */
    MUTANT_MERGED_DROPPED_EARLY = 81,
    /* Bug: the log discards entries that a member could only get from the witness. */
    MUTANT_WITNESS_FORGETS = 82,

    /* Transactions in one group (src/redis/command/multi.c). */

    /* Bug: writes inside a transaction do not invalidate WATCH. */
    MUTANT_WATCH_MISSES_EXEC = 90,

    /* Cross-group transactions (src/txn, src/redis/internal/participant.c, src/node). G1 to G8 are
     * the guards in docs/internals/two-phase-commit.md. */

    /* Bug: G1: a leader accepts a lock token that a previous leader issued. */
    MUTANT_TXN_TOKEN_UNCHECKED = 91,
    /* Bug: G3: a participant can still prepare after reporting that it is not prepared. */
    MUTANT_TXN_PREPARE_AFTER_DENIAL = 92,
    /* Bug: G4: a transaction of which the primary has no record is reported as aborted. */
    MUTANT_TXN_UNKNOWN_AS_ABORTED = 93,
    /* Bug: G5: a long-prepared participant commits without the primary's decision. */
    MUTANT_TXN_COMMIT_WITHOUT_PRIMARY = 94,
    /* Bug: G6: a decision is reported before it is chosen. */
    MUTANT_TXN_DECISION_BEFORE_CHOSEN = 95,
    /* Bug: the coordinator does not validate the locks in groups that were only read. */
    MUTANT_TXN_SKIP_VALIDATION = 96,
    /* Bug: a new leader does not restore the locks of prepared transactions. */
    MUTANT_TXN_LOCKS_NOT_RESTORED = 97,
    /* Bug: single-group commands ignore locks. */
    MUTANT_TXN_COMMAND_IGNORES_LOCKS = 98,
    /* Bug: a split does not wait for prepared transactions. */
    MUTANT_TXN_SPLIT_IGNORES_PREPARED = 99,
    /* Bug: the primary forgets a decision before all participants know it. */
    MUTANT_TXN_FORGET_EARLY = 100,

    /* The next mutants keep transactions atomic but break isolation. */

    /* Bug: a transaction that writes does not validate its read locks. */
    MUTANT_TXN_WRITE_SKEW = 101,
    /* Bug: a shared lock blocks no writer. */
    MUTANT_TXN_SHARED_LOCK_IGNORED = 102,
    /* Bug: a transaction loses its locks when it prepares. */
    MUTANT_TXN_PREPARE_DROPS_LOCKS = 103,
    /* Bug: G2: an in-doubt participant aborts the transaction without querying the others. */
    MUTANT_TXN_UNILATERAL_ABORT = 106,
    /* Bug: a read-only participant validates although the data read is not yet chosen. */
    MUTANT_TXN_DIRTY_READ = 107,
    /* Bug: a single-group read ignores the locks of prepared transactions. */
    MUTANT_TXN_READ_IGNORES_PREPARED = 113,
    /* Bug: KEYS and similar commands do not wait for prepared transactions. */
    MUTANT_SCAN_IGNORES_PREPARED = 108,
    /* Bug: an offloaded read does not check its snapshot for prepared transactions. */
    MUTANT_OFFLOAD_IGNORES_PREPARED = 119,

    /* Follower reads on READONLY connections (src/node). */

    /* Bug: a follower serves a read although the client has already seen or written newer data. */
    MUTANT_FOLLOWER_READ_IGNORES_SESSION = 109,
    /* Bug: a follower serves a read although the client's own transaction is only prepared there.
     */
    MUTANT_FOLLOWER_READ_IGNORES_PREPARED = 118,

    /* Database snapshots (src/txn, src/redis/internal/db_snapshot.c, src/node). */

    /* Bug: a frozen group does not delay replies to reads. */
    MUTANT_FREEZE_SKIPS_READS = 110,
    /* Bug: a group unfreezes as soon as its own SNAP entry is applied. */
    MUTANT_FREEZE_ENDS_AT_SNAP = 111,
    /* Bug: a leader confirms a freeze that has ended or never began. */
    MUTANT_FREEZE_FALSELY_CONFIRMED = 112,
    /* Bug: snapshot reads omit the writes of prepared transactions that the snapshot includes. */
    MUTANT_DB_SNAPSHOT_NO_OVERLAY = 114,
    /* Bug: a transaction prepared in all its groups is included only if it is also decided. */
    MUTANT_DB_SNAPSHOT_ONLY_DECIDED = 115,
    /* Bug: the coordinator does not check that the frozen groups cover all slots. */
    MUTANT_DB_SNAPSHOT_SLOTS_UNCHECKED = 116,
    /* Bug: follower reads continue while a group is frozen. */
    MUTANT_FREEZE_ALLOWS_FOLLOWER_READS = 117,

    /* Idempotent requests (src/redis/command/idempotency.c). */

    /* Bug: the reply is not stored together with the request's writes. */
    MUTANT_IDEMPOTENCY_NOT_STORED = 104,
    /* Bug: a coordinator does not check whether the request has already run. */
    MUTANT_IDEMPOTENCY_NOT_CHECKED = 105,

    /* Jobs (src/job, src/redis/internal/job.c, src/node/jobs). */

    /* Bug: J1: a report from an attempt of a previous job owner is accepted. */
    MUTANT_JOB_ANY_ATTEMPT = 120,
    /* Bug: J3: reduce tasks start before the winning attempts of all map tasks are recorded. */
    MUTANT_JOB_REDUCE_EARLY = 121,
    /* Bug: J5: staged output is dropped before the end of the job is recorded. */
    MUTANT_JOB_DROP_EARLY = 122,
    /* Bug: J2: the report of a second attempt replaces the winning attempt. */
    MUTANT_JOB_WINNER_REPLACED = 123,
    /* Bug: J4: a result is published without checking the job record. */
    MUTANT_JOB_PUBLISH_UNCHECKED = 124,
    /* Bug: a job record is accepted without checking the record that it builds on. */
    MUTANT_JOB_BASE_IGNORED = 125,
    /* Bug: J6: a job record is accepted after the final one. */
    MUTANT_JOB_RECORD_AFTER_END = 126,
    /* Bug: a new job owner gets the same epoch as the previous owner. */
    MUTANT_JOB_EPOCH_REUSED = 127,
    /* Bug: attempts of previous job owners may stage output. */
    MUTANT_JOB_STAGE_ANY = 128,
    /* Bug: cleanup also deletes the job's result. */
    MUTANT_JOB_CLEANUP_DROPS_RESULT = 129,
    /* Bug: output staged by losing attempts is never deleted. */
    MUTANT_JOB_STAGING_STAYS = 130,
    /* Bug: submitting a job twice creates two jobs. */
    MUTANT_JOB_NAME_TWICE = 131,
    /* Bug: forgetting a job leaves its staged output behind. */
    MUTANT_JOB_FORGET_PART = 132,
    /* Bug: a reduce task treats lost map output as empty. */
    MUTANT_JOB_LOST_OUTPUT_AS_EMPTY = 133,
    /* Bug: a new job owner divides the snapshot into different ranges. */
    MUTANT_JOB_RANGES_OVERLAP = 134,
    /* Bug: a new job owner creates a new database snapshot but keeps the finished tasks. */
    MUTANT_JOB_NEW_DB_SNAPSHOT = 135,
    /* Bug: snapshots of jobs that no longer exist are never dropped. */
    MUTANT_JOB_ORPHANS = 136,
    /* Bug: a job waits forever for dead nodes. */
    MUTANT_JOB_WAITS_FOR_DEAD_NODES = 137,
    /* Bug: a duplicate piece of output is accepted twice. */
    MUTANT_JOB_PIECE_TWICE = 138,

    /* Cluster time (src/node/core/clock.c). */

    /* Bug: a node uses its own wall clock, even if it jumps or disagrees with other nodes. */
    MUTANT_WALL_CLOCK = 150,

    /* Storage failures (src/store, src/shard, src/node). */

    /* Bug: a row that cannot be read is treated as absent. */
    MUTANT_READ_ERROR_AS_ABSENT = 160,
    /* Bug: a replica keeps running although its state checksum differs from the others'. */
    MUTANT_CHECKSUM_MISMATCH_IGNORED = 161,
    /* Bug: a flush that the engine rejected counts as complete. */
    MUTANT_FLUSH_FAILURE_IGNORED = 162,
    /* Bug: a replica is rebuilt although no other replica has its state. */
    MUTANT_LAST_COPY_REBUILT = 163,

    /* Collections (src/redis). A run is one node of a counted map
     * (redis/encoding/counted_map.h). */

    /* Bug: a run that absorbs its neighbour keeps its old entry count. */
    MUTANT_RUN_UNCOUNTED = 170,
    /* Bug: a merge of two runs keeps the wrong first key. */
    MUTANT_RUN_KEY = 171,
    /* Bug: a search that ends before a run's first entry returns a rank that is one too high. */
    MUTANT_RUN_RANK = 172,
    /* Bug: members removed by rank keep their score entries. */
    MUTANT_ZSET_INDEX = 173,
    /* Bug: a consumer group does not record which entries it has delivered. */
    MUTANT_STREAM_LAST = 174,
    /* Bug: an acknowledged stream entry stays pending for its consumer. */
    MUTANT_STREAM_ACKED = 175,
    /* Bug: a hash field whose expiry was removed is still deleted at the old time. */
    MUTANT_FIELD_KEEPS_OLD_EXPIRY = 176,
    /* Bug: an expired hash field reappears under a leader with a slower clock. */
    MUTANT_EXPIRED_FIELD_REAPPEARS = 177,

    /* Blocking commands (src/node/frontend/blocked.c). */

    /* Bug: a woken client that leaves items behind does not wake the next waiter. */
    MUTANT_WAKEUP_NOT_PASSED_ON = 180,
    /* Bug: waiters lose their arrival order when the leader changes. */
    MUTANT_WAITER_AGE_LOST = 181,
    /* Bug: a timeout returns nil before all groups have replied. */
    MUTANT_BLOCK_TIMEOUT_EARLY = 182,
    /* Bug: a waiter is woken when a transaction is prepared instead of when it is applied. */
    MUTANT_WAKEUP_ON_PREPARE = 183,
    /* Bug: a disconnected client keeps waiting and consumes the next item. */
    MUTANT_POP_FOR_CLOSED_CLIENT = 184,

    /* Retried requests (src/node/router). */

    /* Bug: a retried command runs after a transaction that its client sent later. */
    MUTANT_RESENT_LATE = 185,

    /* Cluster version (src/node/cluster). */

    /* Bug: the cluster version rises while a node is unreachable. */
    MUTANT_CLUSTER_VERSION_RAISED_EARLY = 186,

    /* Publish and subscribe (src/node/frontend/pubsub_bus.c). */

    /* Bug: messages are published for a command whose outcome is unknown. */
    MUTANT_PUBLISH_UNCOMMITTED = 190,
    /* Bug: SUBSCRIBE replies before other nodes know of the subscription. */
    MUTANT_SUBSCRIBED_EARLY = 191,
    /* Bug: a reconnected node receives only changes to subscriptions, not the full set. */
    MUTANT_SUBSCRIPTIONS_NOT_RESENT = 192,
    /* Bug: an expiry event is published before the deletion is chosen. */
    MUTANT_EXPIRED_EARLY = 193,
    /* Bug: a cluster setting is acknowledged before all nodes have it. */
    MUTANT_CLUSTER_SETTING_EARLY_REPLY = 194,
    /* Access control. */
    /* Bug: a forwarded command runs with all permissions. */
    MUTANT_USER_ID_LOST = 195,
    /* Bug: EXEC runs queued commands although their permission was revoked. */
    MUTANT_EXEC_SKIPS_ACL_CHECK = 196,

    /* Numbered databases. */

    /* Bug: a retried command runs in the database that its client has selected since. */
    MUTANT_DB_RESENT = 200,
    /* Bug: waiters for the same key name in different databases share one queue. */
    MUTANT_DB_SHARED_WAIT_QUEUE = 201,
    /* Bug: a transaction does not report to the leaders which databases it writes. */
    MUTANT_DB_WRITES_UNREPORTED = 202,

    /* Reads concurrent with transactions, and key scans inside transactions. */

    /* Bug: G8: a read bypasses a transaction that has already validated its read-only groups. */
    MUTANT_TXN_READERS_NOT_BLOCKED = 210,
    /* Bug: G8: a database snapshot bypasses such a transaction instead of aborting it. */
    MUTANT_DB_SNAPSHOT_IGNORES_VALIDATED = 211,
    /* Bug: a command creates a key while a transaction that scanned all keys is open. */
    MUTANT_SCAN_PHANTOM_BY_COMMAND = 212,
    /* Bug: a transaction creates a key while another one that scanned all keys is open. */
    MUTANT_SCAN_PHANTOM_BY_TXN = 213,
    /* Bug: the sweep deletes the staged rows of a copy that is still in progress. */
    MUTANT_STAGED_COPY_SWEPT = 214,

    /* Client-side caching. */

    /* Bug: a writer gets its reply before the invalidation messages are delivered. */
    MUTANT_INVALIDATION_LATE = 215,
    /* Bug: no invalidation is sent for a change that leaves the key's own record unchanged. */
    MUTANT_INVALIDATION_SKIPS_ELEMENTS = 216,
    /* Bug: an invalidation is sent before the reply that it invalidates. */
    MUTANT_INVALIDATION_BEFORE_REPLY = 217,
    /* Bug: clients keep their caches although their node cannot reach a leader. */
    MUTANT_INVALIDATION_IGNORES_PARTITION = 218,
    /* Bug: a key is reported as expired while a transaction is about to extend its life. */
    MUTANT_EXPIRED_LOCKED = 219,

    /* Overload. */

    /* Bug: every lock release retries every waiter. */
    MUTANT_WAKE_ALL = 258,
    /* Bug: transactions on contended keys all start at once. */
    MUTANT_ADMISSION_NONE = 259,
    /* Bug: scripts do not queue for undeclared keys. */
    MUTANT_ADMISSION_DECLARED_ONLY = 260,
    /* Bug: a request is rejected only at its deadline. */
    MUTANT_ADMISSION_UNBOUNDED = 261,
    /* Bug: one blocked key fills the queues of available keys. */
    MUTANT_ADMISSION_BLOCKS_FREE_KEYS = 262,
    /* Bug: the head of a queue is not woken when its key is released. */
    MUTANT_ADMISSION_NO_WAKE = 263,
    /* Bug: every timeout is reported as a missing leader. */
    MUTANT_TIMEOUT_CLUSTERDOWN = 264,

    /* Monotonic counters and snapshot leases (docs/reference/limits.md). */

    /* Bug: an inner run's reference to a child run is read as 32 bits. */
    MUTANT_RUN_ID_32 = 243,
    /* Bug: long run ids are written before all nodes can read them. */
    MUTANT_RUN_ID_UNGATED = 244,
    /* Bug: the WAL index mistakes a segment's tag for its sequence number. */
    MUTANT_WAL_SEQUENCE_32 = 245,
    /* Bug: the heartbeat count overflows into the incarnation. */
    MUTANT_HEARTBEAT_CARRY = 246,
    /* Bug: replica ids are issued beyond their limit. */
    MUTANT_REPLICA_ID_UNCHECKED = 247,
    /* Bug: each merge skips as many object ids as the group has used. */
    MUTANT_MERGE_SKIPS_IDS = 248,
    /* Bug: replicas release a snapshot although it was renewed. */
    MUTANT_PIN_NOT_RENEWED = 249,
    /* Bug: replicas keep a snapshot that group 0 does not list. */
    MUTANT_PIN_ORPHANED = 250,

    /* Status during an outage. */

    /* Bug: a leader that stepped down is still reported as the leader. */
    MUTANT_LEADER_NEVER_RETRACTS = 281,

    /* Large values and long-running commands. */

    /* Bug: small frames wait until a whole large frame has been sent. */
    MUTANT_LARGE_FRAME_FIRST = 220,
    /* Bug: a leader sends replies without reply credit from the receiving node. */
    MUTANT_REPLY_CREDIT_IGNORED = 221,
    /* Bug: staged parts of a string are attached to their key although they were deleted. */
    MUTANT_STAGED_STRING_UNCHECKED = 222,
    /* Bug: commands are admitted beyond the memory budget. */
    MUTANT_BUDGET_IGNORED = 223,
    /* Bug: staged rows are attached to their key although the sweep deleted them. */
    MUTANT_WRITE_SET_SWEPT = 224,
    /* Bug: an offloaded command's write set is applied although its locks were lost. */
    MUTANT_WRITE_SET_UNLOCKED = 225,
    /* Bug: an offloaded command is evaluated before all pending writes are applied. */
    MUTANT_WRITE_SET_EARLY = 226,
    /* Bug: an offloaded command does not report which databases it writes. */
    MUTANT_WRITE_SET_DBS_UNREPORTED = 227,
    /* Bug: an offloaded command uses undeclared keys without locking them. */
    MUTANT_WRITE_SET_UNDECLARED_KEYS = 228,

    /* Memory use of commands. */

    /* Bug: SORT accepts a hash. */
    MUTANT_SORT_HASH = 230,
    /* Bug: a reply grows without limit while the command reads no rows. */
    MUTANT_REPLY_UNCHECKED = 231,
    /* Bug: a command's working memory has no limit. */
    MUTANT_MEMORY_UNCHECKED = 232,
    /* Bug: an offloaded command keeps any number of rows in memory. */
    MUTANT_OFFLOAD_ROWS_UNCHECKED = 233,

    /* Lock waits (src/node/replica/lock_order.c, src/node/coordinator/txn_stall.c). */

    /* Bug: a younger LOCK overtakes a waiting request. */
    MUTANT_LOCK_OVERTAKES = 265,
    /* Bug: a waiting command counts as older than the current lock owners. */
    MUTANT_LOCK_WRITER_OLDEST = 266,
    /* Bug: a writer never aborts a reader. */
    MUTANT_LOCK_READER_STAYS = 267,
    /* Bug: a reader loses its locks but may still commit. */
    MUTANT_LOCK_READER_NOT_ABORTED = 268,
    /* Bug: a stalled request blocks others from its unlocked keys. */
    MUTANT_LOCK_STALLED_CLAIMS = 269,
    /* Bug: a stalled transaction keeps its locks. */
    MUTANT_LOCK_STALLED_KEEPS_LOCKS = 270,
    /* Bug: a coordinator releases locks after it has sent PREPARE. */
    MUTANT_TXN_LATE_RELEASE = 271,
    /* Bug: a split aborts older transactions and delays later ones. */
    MUTANT_LOCK_SPLIT_FIRST = 272,
    /* Bug: a pop that waited for a lock overtakes a woken client. */
    MUTANT_LOCK_POP_OVERTAKES = 273,

    /* Idempotency tokens, and clients that disconnect. */

    /* Bug: FLUSHDB deletes the tokens of database 0. */
    MUTANT_IDEMPOTENCY_FLUSHED = 235,
    /* Bug: only the request fingerprint protects a stored reply from other users. */
    MUTANT_IDEMPOTENCY_ANY_USER = 236,
    /* Bug: a woken command runs although its client has disconnected. */
    MUTANT_BLOCK_UNPROBED = 237,
    /* Bug: a disconnected client's woken command runs if it is queued at a remote leader. */
    MUTANT_BLOCK_AT_LEADER = 238,
    /* Bug: a disconnected client's woken command commits if it is a cross-group transaction. */
    MUTANT_BLOCK_IN_TXN = 239,
    /* Bug: commands pipelined after an abandoned blocking command still run. */
    MUTANT_BLOCK_PIPELINE = 240,
    /* Bug: a half-closed connection loses its outstanding replies. */
    MUTANT_BLOCK_HALF_CLOSE = 241,

    /* Expiry and disk space. */

    /* Bug: the scan for expired keys never visits a row that is inserted behind its cursor. */
    MUTANT_SWEEP_FORGETS_NEW_ROW = 251,
    /* Bug: a key that was locked during a sweep is not retried. */
    MUTANT_SWEEP_FORGETS_LOCKED = 252,
    /* Bug: each uncached slot needs its own prefetch. */
    MUTANT_SWEEP_PREFETCHES_ONE = 253,
    /* Bug: expired_keys counts evaluations that were discarded. */
    MUTANT_SWEEP_COUNTS_MISSED = 254,
    /* Bug: deletions stay in a small memtable that is never flushed. */
    MUTANT_SHADOW_NEVER_FLUSHED = 255,
    /* Bug: a memtable is flushed early for any small change. */
    MUTANT_SHADOW_ALWAYS_FLUSHED = 256,
    /* Bug: compaction runs in vain on garbage that a snapshot still needs. */
    MUTANT_RECLAIM_IGNORES_SNAPSHOTS = 257,
};

#ifdef SYNOD_MUTANTS
extern int mutant_active; /* defined by the program that enables mutants */
#define MUTANT(id) (mutant_active == (int)(id))
#else
#define MUTANT(id) 0
#endif

#endif
