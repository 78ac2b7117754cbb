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

    /* Deliberate bugs in the consensus algorithm (src/paxos), which the tests must detect. */

    /* Planted test bug: a replica acknowledges a vote or a log entry before it is durable on
     * disk. */
    MUTANT_SKIP_SYNC_WAIT = 1,
    /* Planted test bug: a candidate requests votes without first writing its ballot (term number)
     * to disk. */
    MUTANT_REUSE_BALLOT = 2,
    /* Planted test bug: a replica applies a log entry's writes although the leader computed them
     * from a different state. */
    MUTANT_IGNORE_BASE = 3,
    /* Planted test bug: accepting a log entry from a new leader discards all later entries, as Raft
     * would. This is unsafe in Paxos. */
    MUTANT_TRUNCATE_SUFFIX = 4,
    /* Planted test bug: on a commit notice, a follower applies its own entry at that log index,
     * even if a different leader proposed it. */
    MUTANT_COMMIT_OWN_VALUE = 5,
    /* Planted test bug: a log entry counts as committed with one vote less than a majority. */
    MUTANT_MAJORITY_MINUS_ONE = 6,
    /* Planted test bug: a restarted replica forgets its vote, and so no longer rejects older
     * leaders. */
    MUTANT_FORGET_PROMISE = 7,
    /* Planted test bug: a follower accepts a log entry although the previous entry is missing. */
    MUTANT_GAP_ACCEPT = 8,
    /* Planted test bug: a new leader ignores the uncommitted log entries that its voters report,
     * and so overwrites them. */
    MUTANT_NOOP_OVER_ACCEPTED = 9,
    /* Planted test bug: a new leader serves requests before it knows which earlier log entries were
     * committed. */
    MUTANT_SERVE_BEFORE_BARRIER = 10,
    /* Planted test bug: the leader counts itself toward a log entry's majority before the entry is
     * on its disk. */
    MUTANT_OWN_VOTE_EARLY = 11,
    /* Planted test bug: if voters report different entries for one log index, a new leader adopts
     * the one with the older ballot (term number). */
    MUTANT_LOWEST_BALLOT_WINS = 12,
    /* Planted test bug: a replica accepts a log entry from a leader older than the one that it last
     * voted for. */
    MUTANT_ACCEPT_BELOW_PROMISE = 13,
    /* Planted test bug: replies to an earlier leadership check (like Raft's ReadIndex) are taken to
     * confirm a later read. */
    MUTANT_STALE_CONFIRM = 14,

    /* Deliberate bugs in leader leases, which allow reads without a quorum (src/paxos/lease.c and
     * read.c). */

    /* Planted test bug: a restarted node votes at once, although leader leases that it granted
     * before the restart may still be valid. */
    MUTANT_NO_RESTART_WAIT = 20,
    /* Planted test bug: a leader makes no allowance for clock drift when it computes the end of its
     * lease. */
    MUTANT_LEASE_NO_DRIFT = 21,
    /* Planted test bug: a leader measures its lease from the arrival of the heartbeat reply, not
     * from the time it sent the heartbeat. */
    MUTANT_LEASE_FROM_RECEIPT = 22,
    /* Planted test bug: a replica votes for a new candidate while the lease that it granted to the
     * leader is valid. */
    MUTANT_GRANT_IGNORED = 23,
    /* Planted test bug: a peer counts toward a leader's lease although the peer has since voted to
     * replace that node as a leader. */
    MUTANT_LEASE_MARK_IGNORED = 24,
    /* Planted test bug: a leader's lease needs one supporting replica less than a quorum. */
    MUTANT_LEASE_MINORITY = 25,
    /* Planted test bug: a leader keeps using its lease after releasing it for a leadership
     * transfer. */
    MUTANT_LEASE_KEPT_ON_TRANSFER = 26,

    /* Deliberate bugs in changes to a Paxos group's membership (src/paxos). */

    /* Planted test bug: a membership change takes effect when its log entry is stored, before it is
     * committed. */
    MUTANT_CONFIG_ON_ACCEPT = 27,
    /* Planted test bug: a learner's vote counts toward a quorum. */
    MUTANT_LEARNER_VOTES = 28,
    /* Planted test bug: the leader proposes further log entries after a membership change that is
     * not yet committed. */
    MUTANT_NO_CONFIG_BARRIER = 29,
    /* Planted test bug: after committing an earlier leader's membership change, the leader does not
     * seek election by the new members. */
    MUTANT_SKIP_PHASE1 = 30,
    /* Planted test bug: a membership change takes effect even if it was based on a member list that
     * has since been replaced. */
    MUTANT_CONFIG_BASE_IGNORED = 31,
    /* Planted test bug: after a membership change, the leader keeps replication progress and lease
     * state by array index, and so attributes them to the wrong peers. */
    MUTANT_PEERS_BY_INDEX = 32,
    /* Planted test bug: the leader serves reads under its lease while a membership change is not
     * yet committed. */
    MUTANT_LEASE_OVER_CONFIG = 33,
    /* Planted test bug: a candidate may use a ballot (term number) below that of the leader that
     * proposed the current membership. */
    MUTANT_LOW_BALLOT = 34,
    /* Planted test bug: a replica reports that it supports a leader's lease, although it does not
     * know that leader's node and so cannot honour the lease. */
    MUTANT_NON_MEMBER_MARK = 35,
    /* Planted test bug: a newly added replica counts toward the leader's lease before it has
     * replied to the leader. */
    MUTANT_UNMARKED_SUPPORT = 36,
    /* Planted test bug: a former leader's resignation message reports as committed the log indexes
     * that it learned later as a follower. */
    MUTANT_RESIGN_WITH_LATER_CHOSEN = 37,

    /* Deliberate bugs in a node's handling of reads, replies and restarts (src/node). */

    /* Planted test bug: the leader checks its lease against a clock value taken before the read
     * arrived. */
    MUTANT_LEASE_BEFORE_READ = 40,
    /* Planted test bug: a replica that lost its log votes again under its old id, because peers
     * accept an empty disk for one of the cluster's initial nodes. */
    MUTANT_LOST_DISK_REJOIN = 41,
    /* Planted test bug: a client gets its reply before the writes that the reply depends on are
     * committed. */
    MUTANT_REPLY_BEFORE_CHOSEN = 42,
    /* Planted test bug: a deposed leader keeps its uncommitted writes in its in-memory state. */
    MUTANT_KEEP_PENDING = 43,
    /* Planted test bug: peers detect a node's restored (rolled-back) disk only by its count of
     * process starts, which the restored copy reaches again at its next start. */
    MUTANT_INCARNATION_ID_IGNORED = 44,

    /* Deliberate bugs in the write-ahead log (src/store). */

    /* Planted test bug: the WAL reports a write as durable without syncing it. */
    MUTANT_SKIP_WAL_SYNC = 60,
    /* Planted test bug: recovery truncates the WAL at corruption in already synced data, as if it
     * were an incomplete last write. */
    MUTANT_WAL_TRUNCATE_CORRUPT = 61,

    /* Deliberate bugs in how replicas are created, replaced and deleted on disk (src/shard). */

    /* Planted test bug: a replica starts to install a snapshot without recording that on disk, so a
     * crash leaves partial data that looks complete. */
    MUTANT_INSTALL_NO_MARKER = 62,
    /* Planted test bug: when a group's hash slots are split, the new group's replica starts before
     * its metadata is in the storage engine. */
    MUTANT_SPLIT_CHILD_OPENED_EARLY = 63,
    /* Planted test bug: a deleted replica leaves no tombstone, the record that prevents its
     * re-creation. */
    MUTANT_NO_TOMBSTONE = 64,
    /* Planted test bug: a replica installs a snapshot without deleting its previous data. */
    MUTANT_INSTALL_NO_WIPE = 65,

    /* Deliberate bugs in cluster membership (src/node, src/redis/internal/cluster_map.c). */

    /* Planted test bug: a replica that was dropped on this node is created again with the same
     * id. */
    MUTANT_TOMBSTONE_IGNORED = 70,
    /* Planted test bug: a node deletes a replica as soon as the replica's own member list excludes
     * it, without waiting for the cluster-wide metadata to confirm the removal. */
    MUTANT_DROP_BEFORE_MAP = 71,
    /* Planted test bug: a learner is promoted to voter before it has caught up. */
    MUTANT_PROMOTE_LAGGING_LEARNER = 72,
    /* Planted test bug: a leader still serves hash slots that were split off to another replication
     * group. */
    MUTANT_SERVE_SPLIT_OFF_SLOTS = 73,
    /* Planted test bug: an older record of the cluster map (the metadata on nodes and groups)
     * overwrites a newer one. */
    MUTANT_MAP_ACCEPTS_OLDER_ROW = 74,
    /* Planted test bug: a node that joins a cluster does not adopt its colocation rules, and no
     * peer checks them, so that it computes other hash slots for some keys. */
    MUTANT_COLOCATION_JOIN_IGNORES = 345,
    /* Planted test bug: nodes that bootstrap a cluster with different colocation rules accept each
     * other's connections. */
    MUTANT_COLOCATION_UNCHECKED = 346,
    /* Planted test bug: a replica sends peers, as committed, stale log entries that precede a
     * snapshot that it installed. */
    MUTANT_SERVE_LOG_BELOW_SNAPSHOT = 75,
    /* Planted test bug: a new replica receives the log from the beginning instead of a snapshot. */
    MUTANT_NEW_REPLICA_SKIPS_SNAPSHOT = 76,
    /* Planted test bug: a new leader sends no snapshot to lagging followers until it has committed
     * an entry of its own term. */
    MUTANT_SNAPSHOT_ONLY_WHEN_SERVING = 77,
    /* Planted test bug: a node that sends its join request twice gets two ids. */
    MUTANT_DISK_TWO_IDS = 79,
    /* Planted test bug: a replication group that was stopped for a merge into its neighbour still
     * serves reads. */
    MUTANT_SEALED_SERVES = 80,
    /* Planted test bug: after two replication groups merge, the absorbed replica is deleted before
     * the surviving one has flushed the merge to disk. */
    MUTANT_MERGED_DROPPED_EARLY = 81,
    /* Planted test bug: a witness (a voter that stores only the log) discards entries that another
     * replica can get nowhere else. */
    MUTANT_WITNESS_FORGETS = 82,

    /* Deliberate bugs in MULTI/EXEC within one replication group (src/redis/command/multi.c). */

    /* Planted test bug: writes inside a transaction do not invalidate WATCH. */
    MUTANT_WATCH_MISSES_EXEC = 90,

    /* Deliberate bugs in two-phase commit across replication groups (src/txn,
     * src/redis/internal/participant.c, src/node). G1 to G8 are the safety rules in
     * docs/internals/two-phase-commit.md. */

    /* Planted test bug: a leader honours a transaction's claim to locks that a previous leader
     * granted (rule G1). */
    MUTANT_TXN_TOKEN_UNCHECKED = 91,
    /* Planted test bug: a two-phase commit participant can still prepare after reporting that it is
     * not prepared (rule G3). */
    MUTANT_TXN_PREPARE_AFTER_DENIAL = 92,
    /* Planted test bug: a transaction is reported as aborted merely because the participant that
     * stores its decision has no record of it (rule G4). */
    MUTANT_TXN_UNKNOWN_AS_ABORTED = 93,
    /* Planted test bug: a two-phase commit participant that has long been prepared commits without
     * learning the decision (rule G5). */
    MUTANT_TXN_COMMIT_WITHOUT_PRIMARY = 94,
    /* Planted test bug: a transaction's commit or abort decision is reported before a majority has
     * stored it (rule G6). */
    MUTANT_TXN_DECISION_BEFORE_CHOSEN = 95,
    /* Planted test bug: a transaction's coordinator does not check that it still holds its locks in
     * the replication groups that it only read. */
    MUTANT_TXN_SKIP_VALIDATION = 96,
    /* Planted test bug: a new leader does not restore the locks of prepared transactions. */
    MUTANT_TXN_LOCKS_NOT_RESTORED = 97,
    /* Planted test bug: single-group commands ignore locks. */
    MUTANT_TXN_COMMAND_IGNORES_LOCKS = 98,
    /* Planted test bug: a replication group splits its hash slots without waiting for prepared
     * two-phase commits to finish. */
    MUTANT_TXN_SPLIT_IGNORES_PREPARED = 99,
    /* Planted test bug: a two-phase commit's decision record is deleted before all participants
     * know the decision. */
    MUTANT_TXN_FORGET_EARLY = 100,

    /* The following deliberate bugs keep transactions atomic but break their isolation. */

    /* Planted test bug: a transaction that writes does not check before commit that it still holds
     * its read locks. */
    MUTANT_TXN_WRITE_SKEW = 101,
    /* Planted test bug: a transaction's shared (read) lock on a key does not block writers. */
    MUTANT_TXN_SHARED_LOCK_IGNORED = 102,
    /* Planted test bug: a transaction loses its locks when it prepares. */
    MUTANT_TXN_PREPARE_DROPS_LOCKS = 103,
    /* Planted test bug: a prepared participant whose coordinator has failed aborts the transaction
     * without querying the other participants (rule G2). */
    MUTANT_TXN_UNILATERAL_ABORT = 106,
    /* Planted test bug: a participant that a transaction only read approves the commit although the
     * data read is not yet replicated to a majority. */
    MUTANT_TXN_DIRTY_READ = 107,
    /* Planted test bug: an ordinary read does not wait for keys that a prepared two-phase commit
     * has locked. */
    MUTANT_TXN_READ_IGNORES_PREPARED = 113,
    /* Planted test bug: KEYS and similar commands do not wait for prepared transactions. */
    MUTANT_SCAN_IGNORES_PREPARED = 108,
    /* Planted test bug: a long read on a worker thread does not check whether prepared transactions
     * are about to change the data that it reads. */
    MUTANT_OFFLOAD_IGNORES_PREPARED = 119,

    /* Deliberate bugs in reads from followers on READONLY connections (src/node). */

    /* Planted test bug: a follower serves a read although the client has already seen or written
     * newer data. */
    MUTANT_FOLLOWER_READ_IGNORES_SESSION = 109,
    /* Planted test bug: a follower serves a read although the client's own earlier transaction is
     * prepared but not yet applied there. */
    MUTANT_FOLLOWER_READ_IGNORES_PREPARED = 118,

    /* Deliberate bugs in consistent snapshots of the whole database (src/txn,
     * src/redis/internal/db_snapshot.c, src/node). */

    /* Planted test bug: a leader replies to reads during the freeze, the pause in replies that
     * makes a database snapshot consistent. */
    MUTANT_FREEZE_SKIPS_READS = 110,
    /* Planted test bug: during a database snapshot, a replication group resumes replying as soon as
     * its own part is taken, without waiting for the other groups. */
    MUTANT_FREEZE_ENDS_AT_SNAP = 111,
    /* Planted test bug: a leader confirms that it is still pausing replies for a database snapshot,
     * although the pause has ended or never began. */
    MUTANT_FREEZE_FALSELY_CONFIRMED = 112,
    /* Planted test bug: snapshot reads omit the writes of prepared transactions that the snapshot
     * includes. */
    MUTANT_DB_SNAPSHOT_NO_OVERLAY = 114,
    /* Planted test bug: a database snapshot omits a transaction that all participants have
     * prepared, and that is thus committed, unless its decision is also recorded. */
    MUTANT_DB_SNAPSHOT_ONLY_DECIDED = 115,
    /* Planted test bug: the coordinator of a database snapshot does not check that the
     * participating replication groups cover all hash slots. */
    MUTANT_DB_SNAPSHOT_SLOTS_UNCHECKED = 116,
    /* Planted test bug: followers keep serving reads while their leader pauses replies for a
     * database snapshot. */
    MUTANT_FREEZE_ALLOWS_FOLLOWER_READS = 117,

    /* Deliberate bugs in idempotent requests, which a client may safely resend
     * (src/redis/command/idempotency.c). */

    /* Planted test bug: an idempotent request's reply is not stored together with its writes, so a
     * resent request runs again. */
    MUTANT_IDEMPOTENCY_NOT_STORED = 104,
    /* Planted test bug: a transaction's coordinator does not check whether a resent idempotent
     * request has already run. */
    MUTANT_IDEMPOTENCY_NOT_CHECKED = 105,

    /* Deliberate bugs in map-reduce jobs (src/job, src/redis/internal/job.c, src/node/jobs). */

    /* Planted test bug: a map-reduce scheduler accepts a report from a task run that a previous
     * scheduler started (rule J1). */
    MUTANT_JOB_ANY_ATTEMPT = 120,
    /* Planted test bug: reduce tasks start before the results of all map tasks are durably recorded
     * (rule J3). */
    MUTANT_JOB_REDUCE_EARLY = 121,
    /* Planted test bug: a map-reduce job's unpublished output is deleted before the end of the job
     * is recorded (rule J5). */
    MUTANT_JOB_DROP_EARLY = 122,
    /* Planted test bug: a second run of a map-reduce task replaces the run whose result was already
     * recorded (rule J2). */
    MUTANT_JOB_WINNER_REPLACED = 123,
    /* Planted test bug: a map-reduce job publishes its result without checking that its stored
     * state still allows that (rule J4). */
    MUTANT_JOB_PUBLISH_UNCHECKED = 124,
    /* Planted test bug: an update to a map-reduce job's stored state is accepted although it was
     * based on an outdated version. */
    MUTANT_JOB_BASE_IGNORED = 125,
    /* Planted test bug: a map-reduce job's stored outcome can still change after the job has ended
     * (rule J6). */
    MUTANT_JOB_RECORD_AFTER_END = 126,
    /* Planted test bug: after a failover, the new map-reduce scheduler reuses the previous one's
     * epoch (fencing number). */
    MUTANT_JOB_EPOCH_REUSED = 127,
    /* Planted test bug: map-reduce tasks that a deposed scheduler started may still store
     * output. */
    MUTANT_JOB_STAGE_ANY = 128,
    /* Planted test bug: deleting a finished map-reduce job's temporary data also deletes its
     * result. */
    MUTANT_JOB_CLEANUP_DROPS_RESULT = 129,
    /* Planted test bug: the output of duplicate runs of a map-reduce task is never deleted. */
    MUTANT_JOB_STAGING_STAYS = 130,
    /* Planted test bug: resubmitting a map-reduce job under the same name creates a second job. */
    MUTANT_JOB_NAME_TWICE = 131,
    /* Planted test bug: deleting a map-reduce job's record leaves its stored reduce output
     * behind. */
    MUTANT_JOB_FORGET_PART = 132,
    /* Planted test bug: a reduce task treats lost map output as empty. */
    MUTANT_JOB_LOST_OUTPUT_AS_EMPTY = 133,
    /* Planted test bug: after a failover, the new map-reduce scheduler divides the job's input into
     * different slot ranges than the finished tasks used. */
    MUTANT_JOB_RANGES_OVERLAP = 134,
    /* Planted test bug: after a failover, a map-reduce job reads a new database snapshot but keeps
     * the task results from the old one. */
    MUTANT_JOB_NEW_DB_SNAPSHOT = 135,
    /* Planted test bug: the input snapshots of map-reduce jobs that no longer exist are never
     * released. */
    MUTANT_JOB_ORPHANS = 136,
    /* Planted test bug: a map-reduce job waits forever for tasks on dead nodes. */
    MUTANT_JOB_WAITS_FOR_DEAD_NODES = 137,
    /* Planted test bug: a reduce task consumes a chunk of map output twice if the network
     * duplicates it. */
    MUTANT_JOB_PIECE_TWICE = 138,

    /* Deliberate bugs in the wall-clock time on which the nodes agree (src/node/core/clock.c). */

    /* Planted test bug: a node uses its own wall clock, even if it jumps or disagrees with other
     * nodes. */
    MUTANT_WALL_CLOCK = 150,

    /* Deliberate bugs in the handling of storage failures (src/store, src/shard, src/node). */

    /* Planted test bug: a stored record that cannot be read from disk is treated as absent. */
    MUTANT_READ_ERROR_AS_ABSENT = 160,
    /* Planted test bug: a replica keeps running although the checksum of its data differs from the
     * other replicas'. */
    MUTANT_CHECKSUM_MISMATCH_IGNORED = 161,
    /* Planted test bug: a memtable flush that the storage engine rejected counts as complete. */
    MUTANT_FLUSH_FAILURE_IGNORED = 162,
    /* Planted test bug: a damaged replica is erased for rebuilding although no other replica has
     * its data. */
    MUTANT_LAST_COPY_REBUILT = 163,

    /* Deliberate bugs in Redis collection types (src/redis). Collections are B+ trees with entry
     * counts, whose nodes the code calls runs (redis/encoding/counted_map.h). */

    /* Planted test bug: a node of a collection's B+ tree keeps its old entry count after it absorbs
     * its neighbour. */
    MUTANT_RUN_UNCOUNTED = 170,
    /* Planted test bug: merging two inner nodes of a collection's B+ tree keeps a stale separator
     * key. */
    MUTANT_RUN_KEY = 171,
    /* Planted test bug: a search in a collection's B+ tree that ends before a node's first entry
     * returns a rank that is one too high. */
    MUTANT_RUN_RANK = 172,
    /* Planted test bug: sorted set members that are removed by rank stay in the set's lookup
     * index. */
    MUTANT_ZSET_INDEX = 173,
    /* Planted test bug: a consumer group does not record which entries it has delivered. */
    MUTANT_STREAM_LAST = 174,
    /* Planted test bug: an acknowledged stream entry stays pending for its consumer. */
    MUTANT_STREAM_ACKED = 175,
    /* Planted test bug: a hash field whose expiry was removed is still deleted at the old time. */
    MUTANT_FIELD_KEEPS_OLD_EXPIRY = 176,
    /* Planted test bug: an expired hash field reappears under a leader with a slower clock. */
    MUTANT_EXPIRED_FIELD_REAPPEARS = 177,

    /* Deliberate bugs in blocking commands such as BLPOP (src/node/frontend/blocked.c). */

    /* Planted test bug: a client woken from BLPOP or similar does not wake the next blocked client
     * when items remain. */
    MUTANT_WAKEUP_NOT_PASSED_ON = 180,
    /* Planted test bug: clients blocked in BLPOP or similar lose their arrival order when the
     * leader changes. */
    MUTANT_WAITER_AGE_LOST = 181,
    /* Planted test bug: a blocking command such as BLPOP times out with nil before the leaders of
     * all its keys have replied. */
    MUTANT_BLOCK_TIMEOUT_EARLY = 182,
    /* Planted test bug: a blocked client (BLPOP) is woken when a transaction on its key is prepared
     * instead of when it is applied. */
    MUTANT_WAKEUP_ON_PREPARE = 183,
    /* Planted test bug: a client that disconnects during BLPOP or similar keeps waiting and
     * consumes the next item. */
    MUTANT_POP_FOR_CLOSED_CLIENT = 184,

    /* Deliberate bugs in the resending of commands to a leader (src/node/router). */

    /* Planted test bug: a retried command runs after a transaction that its client sent later. */
    MUTANT_RESENT_LATE = 185,

    /* Deliberate bugs in rolling upgrades (src/node/cluster). */

    /* Planted test bug: the cluster enables a newer format version while an unreachable node may
     * still run old software. */
    MUTANT_CLUSTER_VERSION_RAISED_EARLY = 186,

    /* Deliberate bugs in pub/sub (src/node/frontend/pubsub_bus.c). */

    /* Planted test bug: a command's pub/sub messages are delivered although the command may not
     * have committed. */
    MUTANT_PUBLISH_UNCOMMITTED = 190,
    /* Planted test bug: SUBSCRIBE replies before other nodes know of the subscription. */
    MUTANT_SUBSCRIBED_EARLY = 191,
    /* Planted test bug: a reconnected node receives only changes to subscriptions, not the full
     * set. */
    MUTANT_SUBSCRIPTIONS_NOT_RESENT = 192,
    /* Planted test bug: a key's "expired" notification is published before its deletion is
     * committed. */
    MUTANT_EXPIRED_EARLY = 193,
    /* Planted test bug: a cluster setting is acknowledged before all nodes have it. */
    MUTANT_CLUSTER_SETTING_EARLY_REPLY = 194,
    /* Deliberate bugs in access control (ACL). */
    /* Planted test bug: a command forwarded to another node runs with all permissions instead of
     * its ACL user's. */
    MUTANT_USER_ID_LOST = 195,
    /* Planted test bug: EXEC runs queued commands although their permission was revoked. */
    MUTANT_EXEC_SKIPS_ACL_CHECK = 196,

    /* Deliberate bugs in numbered databases (SELECT). */

    /* Planted test bug: a retried command runs in the database that its client has selected
     * since. */
    MUTANT_DB_RESENT = 200,
    /* Planted test bug: clients blocked (BLPOP) on the same key name in different databases share
     * one queue. */
    MUTANT_DB_SHARED_WAIT_QUEUE = 201,
    /* Planted test bug: a transaction does not report to the leaders which numbered databases it
     * writes, so WATCH misses its changes. */
    MUTANT_DB_WRITES_UNREPORTED = 202,

    /* Deliberate bugs in reads that are concurrent with transactions, and in key scans inside
     * transactions. */

    /* Planted test bug: a read returns a key's old value instead of waiting for a transaction that
     * has passed its final lock check and is about to write that key (rule G8). */
    MUTANT_TXN_READERS_NOT_BLOCKED = 210,
    /* Planted test bug: a database snapshot omits, instead of aborting, a transaction that has
     * passed its final lock check but is not yet prepared (rule G8). */
    MUTANT_DB_SNAPSHOT_IGNORES_VALIDATED = 211,
    /* Planted test bug: a group that a transaction only read confirms the final lock check although
     * it has no locks of the transaction, as if an earlier copy of the check had released them. */
    MUTANT_TXN_RELEASE_UNCHECKED = 325,
    /* Planted test bug: a transaction releases its locks in the groups that it only read before the
     * groups that it writes have confirmed that they block readers (rule G8). */
    MUTANT_TXN_RELEASE_IN_PARALLEL = 326,
    /* Planted test bug: a command creates a key while a transaction that scanned all keys is
     * open. */
    MUTANT_SCAN_PHANTOM_BY_COMMAND = 212,
    /* Planted test bug: a transaction creates a key while another one that scanned all keys is
     * open. */
    MUTANT_SCAN_PHANTOM_BY_TXN = 213,
    /* Planted test bug: background garbage collection deletes the partly written data of a large
     * value that is still being copied. */
    MUTANT_STAGED_COPY_SWEPT = 214,

    /* Deliberate bugs in client-side caching (CLIENT TRACKING). */

    /* Planted test bug: a writer gets its reply before other clients' cache invalidation messages
     * are delivered. */
    MUTANT_INVALIDATION_LATE = 215,
    /* Planted test bug: client-side caches are not invalidated by a write that changes only a
     * collection's elements and not the key's metadata record. */
    MUTANT_INVALIDATION_SKIPS_ELEMENTS = 216,
    /* Planted test bug: a client gets a cache invalidation message before the reply that it
     * invalidates. */
    MUTANT_INVALIDATION_BEFORE_REPLY = 217,
    /* Planted test bug: clients keep their caches although their node cannot reach a leader. */
    MUTANT_INVALIDATION_IGNORES_PARTITION = 218,
    /* Planted test bug: a key is reported as expired while a transaction is about to extend its
     * life. */
    MUTANT_EXPIRED_LOCKED = 219,

    /* Deliberate bugs in the handling of overload and lock contention. */

    /* Planted test bug: releasing any key lock retries all requests that wait for locks, even on
     * other keys. */
    MUTANT_WAKE_ALL = 258,
    /* Planted test bug: transactions on contended keys all start at once instead of queueing. */
    MUTANT_ADMISSION_NONE = 259,
    /* Planted test bug: a script does not queue behind other transactions for contended keys that
     * it did not declare in KEYS. */
    MUTANT_ADMISSION_DECLARED_ONLY = 260,
    /* Planted test bug: a key's queue of transactions is unbounded, so excess transactions time out
     * instead of being rejected early. */
    MUTANT_ADMISSION_UNBOUNDED = 261,
    /* Planted test bug: transactions that wait for one unavailable key also hold up the queues of
     * their other, available keys. */
    MUTANT_ADMISSION_BLOCKS_FREE_KEYS = 262,
    /* Planted test bug: the first transaction in a key's queue is not woken when the key is
     * released. */
    MUTANT_ADMISSION_NO_WAKE = 263,
    /* Planted test bug: every request timeout is reported as CLUSTERDOWN (no leader), even if it
     * had another cause. */
    MUTANT_TIMEOUT_CLUSTERDOWN = 264,

    /* Deliberate bugs in counter overflow and in the expiry of database snapshots
     * (docs/reference/limits.md). */

    /* Planted test bug: in a collection's B+ tree, the 64-bit id of a child node is read as 32
     * bits. */
    MUTANT_RUN_ID_32 = 243,
    /* Planted test bug: B+ tree node ids above 32 bits are written before all servers are upgraded
     * to read them. */
    MUTANT_RUN_ID_UNGATED = 244,
    /* Planted test bug: the WAL's index mistakes a segment file's shortened tag for its full
     * sequence number. */
    MUTANT_WAL_SEQUENCE_32 = 245,
    /* Planted test bug: the 32-bit heartbeat counter overflows into the adjacent bits, which
     * identify the current run of the process. */
    MUTANT_HEARTBEAT_CARRY = 246,
    /* Planted test bug: a replication group issues replica ids beyond the maximum id. */
    MUTANT_REPLICA_ID_UNCHECKED = 247,
    /* Planted test bug: each merge of two replication groups wastes as many internal object ids as
     * the group has used so far. */
    MUTANT_MERGE_SKIPS_IDS = 248,
    /* Planted test bug: replicas release a database snapshot although its time to live was
     * extended. */
    MUTANT_PIN_NOT_RENEWED = 249,
    /* Planted test bug: replicas keep a database snapshot that the cluster's metadata no longer
     * lists. */
    MUTANT_PIN_ORPHANED = 250,

    /* Deliberate bugs in the cluster status that is reported during an outage. */

    /* Planted test bug: a leader that stepped down is still reported as the leader. */
    MUTANT_LEADER_NEVER_RETRACTS = 281,
    /* Planted test bug: a restarted node counts as caught up before it may vote. */
    MUTANT_STOP_IGNORES_LEASE_WAIT = 410,
    /* Planted test bug: a node counts as caught up although it lacks many log entries. */
    MUTANT_STOP_IGNORES_LAG = 411,
    /* Planted test bug: a node counts as caught up before its predecessor's replicas are rebuilt.
     */
    MUTANT_STOP_IGNORES_REPLACED = 412,
    /* Planted test bug: a node may be stopped although two other nodes cannot reach each other. */
    MUTANT_STOP_IGNORES_PARTITION = 413,
    /* Planted test bug: a node may be stopped although another node has not caught up. */
    MUTANT_STOP_IGNORES_PEERS = 414,

    /* Deliberate bugs in the handling of large values and long-running commands. */

    /* Planted test bug: small messages to another node wait until a whole large message has been
     * sent. */
    MUTANT_LARGE_FRAME_FIRST = 220,
    /* Planted test bug: a leader ignores flow control, and sends replies for which the forwarding
     * node has no buffer space. */
    MUTANT_REPLY_CREDIT_IGNORED = 221,
    /* Planted test bug: a large string that was written in parts is attached to its key although
     * the parts have been deleted meanwhile. */
    MUTANT_STAGED_STRING_UNCHECKED = 222,
    /* Planted test bug: a node admits new commands although its memory budget is used up. */
    MUTANT_BUDGET_IGNORED = 223,
    /* Planted test bug: a large value that was written in parts is attached to its key although
     * garbage collection has deleted the parts. */
    MUTANT_WRITE_SET_SWEPT = 224,
    /* Planted test bug: the writes that a long command computed on a worker thread are applied
     * although it lost its key locks. */
    MUTANT_WRITE_SET_UNLOCKED = 225,
    /* Planted test bug: a long command starts on a worker thread before earlier, uncommitted writes
     * are applied, and so misses them. */
    MUTANT_WRITE_SET_EARLY = 226,
    /* Planted test bug: a long command on a worker thread does not report which numbered databases
     * it writes. */
    MUTANT_WRITE_SET_DBS_UNREPORTED = 227,
    /* Planted test bug: a long command on a worker thread uses keys that it did not declare without
     * locking them. */
    MUTANT_WRITE_SET_UNDECLARED_KEYS = 228,

    /* Deliberate bugs in the limits on a command's memory use. */

    /* Planted test bug: SORT accepts a key of type hash instead of rejecting it. */
    MUTANT_SORT_HASH = 230,
    /* Planted test bug: a reply's size limit is not checked unless the command reads stored data,
     * so the reply can grow without bound. */
    MUTANT_REPLY_UNCHECKED = 231,
    /* Planted test bug: a command's working memory has no limit. */
    MUTANT_MEMORY_UNCHECKED = 232,
    /* Planted test bug: a long command on a worker thread keeps an unlimited number of stored
     * records in memory. */
    MUTANT_OFFLOAD_ROWS_UNCHECKED = 233,

    /* Deliberate bugs in waiting for key locks (src/node/replica/lock_order.c,
     * src/node/coordinator/txn_stall.c). */

    /* Planted test bug: a newer transaction takes a key lock ahead of an older request that is
     * waiting for it. */
    MUTANT_LOCK_OVERTAKES = 265,
    /* Planted test bug: a command that waits for a key lock gets priority over the transactions
     * that already hold it. */
    MUTANT_LOCK_WRITER_OLDEST = 266,
    /* Planted test bug: a waiting writer never aborts a transaction that holds a read lock, and so
     * can starve. */
    MUTANT_LOCK_READER_STAYS = 267,
    /* Planted test bug: a transaction whose read locks were revoked for a writer may still
     * commit. */
    MUTANT_LOCK_READER_NOT_ABORTED = 268,
    /* Planted test bug: a request that has long waited for one locked key also blocks others from
     * its keys that are not locked. */
    MUTANT_LOCK_STALLED_CLAIMS = 269,
    /* Planted test bug: a transaction that is stuck waiting for one replication group keeps its
     * locks in the others. */
    MUTANT_LOCK_STALLED_KEEPS_LOCKS = 270,
    /* Planted test bug: a two-phase commit coordinator releases a transaction's locks after it has
     * sent PREPARE. */
    MUTANT_TXN_LATE_RELEASE = 271,
    /* Planted test bug: splitting a replication group aborts older transactions instead of waiting
     * for them, and delays later ones. */
    MUTANT_LOCK_SPLIT_FIRST = 272,
    /* Planted test bug: a list or sorted set pop that waited for a key lock takes the item ahead of
     * a client that was blocked (BLPOP) for longer. */
    MUTANT_LOCK_POP_OVERTAKES = 273,

    /* Deliberate bugs in idempotency tokens (request names that make resending safe), and in the
     * handling of clients that disconnect. */

    /* Planted test bug: FLUSHDB on database 0 also deletes the idempotency tokens, so a resent
     * request runs twice. */
    MUTANT_IDEMPOTENCY_FLUSHED = 235,
    /* Planted test bug: the saved reply of an idempotent request is returned to a different ACL
     * user whose request has the same hash. */
    MUTANT_IDEMPOTENCY_ANY_USER = 236,
    /* Planted test bug: a blocking command such as BLPOP runs when woken although its client has
     * disconnected. */
    MUTANT_BLOCK_UNPROBED = 237,
    /* Planted test bug: a disconnected client's woken blocking command (BLPOP) still runs if it is
     * queued at a leader on another node. */
    MUTANT_BLOCK_AT_LEADER = 238,
    /* Planted test bug: a disconnected client's woken blocking command (BLMOVE) still commits if
     * its keys span replication groups. */
    MUTANT_BLOCK_IN_TXN = 239,
    /* Planted test bug: commands pipelined after a blocking command (BLPOP) still run although it
     * was cancelled by a disconnect. */
    MUTANT_BLOCK_PIPELINE = 240,
    /* Planted test bug: a client that closes only its sending direction loses its outstanding
     * replies. */
    MUTANT_BLOCK_HALF_CLOSE = 241,

    /* Deliberate bugs in key expiry and in reclaiming disk space. */

    /* Planted test bug: the background scan for expired keys never visits an expiry record that is
     * inserted behind its cursor. */
    MUTANT_SWEEP_FORGETS_NEW_ROW = 251,
    /* Planted test bug: the background scan for expired keys never returns to a key that it skipped
     * because it was locked. */
    MUTANT_SWEEP_FORGETS_LOCKED = 252,
    /* Planted test bug: the background scan for expired keys loads one hash slot from disk at a
     * time instead of a batch. */
    MUTANT_SWEEP_PREFETCHES_ONE = 253,
    /* Planted test bug: the expired_keys statistic also counts deletions that were discarded and
     * retried after a cache miss. */
    MUTANT_SWEEP_COUNTS_MISSED = 254,
    /* Planted test bug: deletions stay in a small memtable that is never flushed, so their disk
     * space is never reclaimed. */
    MUTANT_SHADOW_NEVER_FLUSHED = 255,
    /* Planted test bug: a memtable is flushed early to reclaim disk space, however little space
     * that frees. */
    MUTANT_SHADOW_ALWAYS_FLUSHED = 256,
    /* Planted test bug: compaction runs in vain on garbage that a snapshot still needs. */
    MUTANT_RECLAIM_IGNORES_SNAPSHOTS = 257,

    /* Deliberate bugs in scripts that pause. */

    /* Planted test bug: a script restarts on every miss instead of pausing. */
    MUTANT_SCRIPT_RESTARTS = 335,
    /* Planted test bug: a command is repeated after a miss without undoing its earlier writes. */
    MUTANT_SCRIPT_REPEATS_WRITES = 336,
    /* Planted test bug: a forwarded script that pauses lets its client's later commands pass. */
    MUTANT_SCRIPT_OVERTAKEN = 337,
    /* Planted test bug: any number of scripts may be paused at once. */
    MUTANT_SCRIPTS_UNBOUNDED = 338,
    /* Planted test bug: a paused script sees a key alive that expired before it was locked. */
    MUTANT_SCRIPT_SEES_EXPIRED = 339,
    /* Planted test bug: a long script never lets the event loop run. */
    MUTANT_SCRIPT_NEVER_YIELDS = 340,
    /* Planted test bug: the time that a script waits counts towards its time limit. */
    MUTANT_SCRIPT_WAITING_COUNTS = 341,
    /* Planted test bug: SCRIPT KILL does not reach other nodes. */
    MUTANT_SCRIPT_KILL_LOCAL = 342,

    /* Deliberate bugs in reducing and pacing disk writes. */

    /* Planted test bug: when repeated writes of a row are removed from a log entry, a write is
     * combined with one on the other side of a wipe (FLUSHALL) or a prefix deletion. */
    MUTANT_COMPACTION_ACROSS_WIPE = 350,
    /* Planted test bug: writers are not slowed down before unflushed memtables use up the node's
     * memory budget, so their commands are rejected. */
    MUTANT_STALL_IGNORES_BUDGET = 351,
    /* Planted test bug: one load measurement above a threshold changes the number of groups,
     * although the load must last. */
    MUTANT_LAYOUT_ACTS_AT_ONCE = 300,
    /* Planted test bug: a split may follow a merge at once, or a merge a split. */
    MUTANT_LAYOUT_NO_COOLDOWN = 301,
    /* Planted test bug: a group is split although one hash slot causes its load or its size. */
    MUTANT_LAYOUT_SPLITS_ONE_SLOT = 302,
    /* Planted test bug: replicas move to a new node before the groups have been split. */
    MUTANT_LAYOUT_MOVES_FIRST = 303,
    /* Planted test bug: a new leader of group 0 abandons an unfinished series of splits or
     * merges. */
    MUTANT_LAYOUT_FORGETS_GOAL = 304,
    /* Planted test bug: groups are still merged after a new node has made a split necessary. */
    MUTANT_LAYOUT_MERGE_IGNORES_JOIN = 305,
    /* Planted test bug: the cluster changes a number of groups that the operator has fixed. */
    MUTANT_LAYOUT_IGNORES_PIN = 306,
    /* Planted test bug: a read-only member of a batch gets its reply before the batch commits. */
    MUTANT_BATCH_EARLY_REPLY = 310,
    /* Planted test bug: a request joins a batch whose locks have already been validated. */
    MUTANT_BATCH_LATE_JOIN = 311,
    /* Planted test bug: the writes of a member that was refused stay in its batch. */
    MUTANT_BATCH_NO_UNDO = 312,
    /* Planted test bug: a batch does not validate the groups that only a failed member read. */
    MUTANT_BATCH_DROPS_READS = 313,
    /* Planted test bug: a member leaves a batch, and later members of its connection stay. */
    MUTANT_BATCH_REORDERS = 314,
    /* Planted test bug: an EXEC with watched keys joins a batch. */
    MUTANT_BATCH_WATCH_JOINS = 315,
    /* Planted test bug: the members of a batch run again after its outcome was unknown. */
    MUTANT_BATCH_RERUNS = 316,
    /* Planted test bug: a batch of unrelated reads keeps waiting for one member's locked key. */
    MUTANT_BATCH_NEVER_DISSOLVES = 317,
    /* Planted test bug: pipelined transactions run although their client reads no replies. */
    MUTANT_BATCH_IGNORES_SLOW_READER = 318,
    /* Planted test bug: the messages of a write are published by its client's node. */
    MUTANT_MESSAGES_FROM_ORIGIN = 360,
    /* Planted test bug: a command completes before other nodes have received its messages. */
    MUTANT_MESSAGES_UNCONFIRMED = 361,
    /* Planted test bug: a message is delivered after that of a later write to the same key. */
    MUTANT_MESSAGES_LATE = 362,
    /* Planted test bug: UNSUBSCRIBE discards the messages that are still on their way. */
    MUTANT_MESSAGES_UNSUBSCRIBED_EARLY = 363,
    /* Planted test bug: a client's next command overtakes the blocked client that it woke. */
    MUTANT_WAITER_OVERTAKEN = 364,
    /* Planted test bug: eviction also deletes keys of a database that has no eviction policy. */
    MUTANT_EVICTS_WITHOUT_POLICY = 370,
    /* Planted test bug: a volatile-* eviction policy also deletes keys that have no expiry. */
    MUTANT_EVICTS_PERSISTENT = 371,
    /* Planted test bug: eviction deletes a key that a transaction has locked. */
    MUTANT_EVICTS_LOCKED = 372,
    /* Planted test bug: the count of live bytes ignores a key that shrinks. */
    MUTANT_LIVE_BYTES_DRIFT = 373,
    /* Planted test bug: writers never wait for eviction. */
    MUTANT_EVICTION_NO_THROTTLE = 374,
    /* Planted test bug: a leader does not tell its followers which keys are in use. */
    MUTANT_ACCESS_NOT_SHARED = 375,
    /* Planted test bug: the first seed bootstraps without the seeds that do not answer. */
    MUTANT_SEEDS_SKIP_SILENT = 380,
    /* Planted test bug: a seed that is a member of a cluster counts as an empty one. */
    MUTANT_SEEDS_IGNORE_MEMBER = 381,
    /* Planted test bug: an empty seed ignores the members that connect to it. */
    MUTANT_SEEDS_IGNORE_SURVIVORS = 382,
    /* Planted test bug: --bootstrap no has no effect. */
    MUTANT_SEEDS_ALWAYS_BOOTSTRAP = 383,
    /* Planted test bug: a joining node gets the id of a removed node. */
    MUTANT_NODE_ID_REUSED = 390,
    /* Planted test bug: a joining node takes the position of a node that was not removed. */
    MUTANT_NODE_POSITION_STOLEN = 391,
    /* Planted test bug: a node is compared with the incarnations of its position's last holder. */
    MUTANT_NODE_INHERITS_HISTORY = 392,
    /* Planted test bug: a node does not conclude from a later id that an earlier one was removed.
     */
    MUTANT_NODE_SUCCESSOR_IGNORED = 393,
    /* Planted test bug: a group's successor in the map does not mark it as merged away. */
    MUTANT_GROUP_OUTLIVES_SUCCESSOR = 400,
    /* Planted test bug: a node never releases the state of groups that were merged away. */
    MUTANT_GROUP_NEVER_FORGOTTEN = 401,
    /* Planted test bug: a node confuses groups that have the same position. */
    MUTANT_GROUP_FOUND_BY_POSITION = 402,
    /* Planted test bug: a node does not send its commit clock to other nodes. */
    MUTANT_COMMIT_CLOCK_NOT_SENT = 420,
    /* Planted test bug: a node's commit clock ignores the timestamps of applied entries. */
    MUTANT_COMMIT_CLOCK_IGNORES_LOG = 421,
    /* Planted test bug: a coordinator drops the writes to a slot that its map has moved. */
    MUTANT_TXN_DROPS_MOVED_WRITE = 422,
    /* Planted test bug: pruning deletes the bases of the oldest full backup that is kept. */
    MUTANT_BACKUP_PRUNES_NEEDED_BASE = 430,
    /* Planted test bug: pruning deletes all log that was shipped before a full backup began. */
    MUTANT_BACKUP_PRUNES_NEEDED_LOG = 431,
    /* Planted test bug: a stale coordinator trusts an index that it wrote under a pruned number. */
    MUTANT_BACKUP_REUSES_PRUNED_INDEX = 432,
    /* Planted test bug: a replica sometimes leaves an entry out of the log that it uploads. */
    MUTANT_BACKUP_SKIPS_ENTRY = 440,
    /* Planted test bug: a restore commits a transaction that is not prepared in all its groups. */
    MUTANT_REPLAY_HALF_TRANSACTION = 450,
    /* Planted test bug: a restore commits a transaction only if its decision is in the backup. */
    MUTANT_REPLAY_ONLY_DECIDED = 451,
    /* Planted test bug: a restore drops the prepared writes of a decided transaction. */
    MUTANT_REPLAY_DROPS_UNFINISHED = 452,
    /* Planted test bug: the blocks of an encrypted WAL have no random salt, so nonces repeat. */
    MUTANT_WAL_NONCE_REUSED = 460,
    /* Planted test bug: a WAL segment with plaintext is recycled without being overwritten. */
    MUTANT_WAL_PLAINTEXT_KEPT = 461,
    /* Planted test bug: a write set without notes gives no feed events. */
    MUTANT_FEED_TRUSTS_COORDINATOR = 510,
    /* Planted test bug: a feed reports only the first part of a large hash. */
    MUTANT_FEED_TRUNCATES_HASH = 511,
    /* Planted test bug: a feed's stream accepts events that it already has. */
    MUTANT_FEED_KEEPS_DUPLICATES = 512,
    /* Planted test bug: a feed's markers consider only the first group. */
    MUTANT_FEED_MARKER_OF_ONE_GROUP = 513,
    /* Planted test bug: a feed's initial data lacks the key between two pages. */
    MUTANT_FEED_SCAN_SKIPS_KEY = 514,
    /* Planted test bug: a full outbox drops events without ending the feed. */
    MUTANT_FEED_OVERFLOWS_SILENTLY = 515,
    /* Planted test bug: a new leader does not relay the events of earlier leaders. */
    MUTANT_FEED_FORGETS_OUTBOX = 516,
    /* Planted test bug: the new group of a split has no catalog of feeds. */
    MUTANT_FEED_LOST_IN_SPLIT = 517,
    /* Planted test bug: a leader relays events that are not committed. */
    MUTANT_FEED_RELAYS_PENDING = 518,
    /* Planted test bug: FEED CREATE does not wait for the last groups. */
    MUTANT_FEED_CREATED_EARLY = 519,
    /* Planted test bug: SYNOD FOLLOW ADVANCE does not compare the stored checkpoint. */
    MUTANT_FOLLOW_ADVANCE_UNCHECKED = 500,
    /* Planted test bug: the group that a split creates is not in follow mode. */
    MUTANT_FOLLOW_LOST_IN_SPLIT = 501,
    /* Planted test bug: a replica that restarts or installs a snapshot forgets follow mode. */
    MUTANT_FOLLOW_LOST_IN_RESTART = 502,
    /* Planted test bug: other clients' reads delete expired keys in follow mode. */
    MUTANT_FOLLOW_READ_EXPIRES = 503,
    /* Planted test bug: the migration's commands do not see expired data. */
    MUTANT_FOLLOW_HIDES_EXPIRED = 504,
    /* Planted test bug: cross-group transactions of other clients ignore follow mode. */
    MUTANT_FOLLOW_TXN_UNCHECKED = 505,
    /* Planted test bug: a migration connection can still write after its run has ended. */
    MUTANT_FOLLOW_STALE_WRITES = 506,
    /* Planted test bug: SYNOD FOLLOW START and STOP skip the last group. */
    MUTANT_FOLLOW_SKIPS_GROUP = 507,
    /* Planted test bug: a transaction with a failed command still advances its checkpoint. */
    MUTANT_FOLLOW_NO_ROLLBACK = 508,
    /* Planted test bug: FLUSHALL deletes the checkpoints of a migration. */
    MUTANT_FOLLOW_WIPED = 509,
    /* Planted test bug: a feed serves a reader whose next events it no longer retains. */
    MUTANT_FEED_READS_PAST_GAP = 520,
    /* Planted test bug: a feed serves a group whose pending events it no longer retains. */
    MUTANT_FEED_FORGETS_PENDING = 521,
};

#ifdef SYNOD_MUTANTS
extern int mutant_active; /* defined by the program that enables mutants */
#define MUTANT(id) (mutant_active == (int)(id))
#else
#define MUTANT(id) 0
#endif

#endif
