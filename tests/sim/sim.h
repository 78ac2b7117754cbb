/* Runs one deterministic simulation: a cluster of real nodes on a simulated network, disks and
 * clocks, with clients, injected faults and correctness checks. The seed and the other options
 * determine everything: the cluster's settings, the kinds and frequency of faults, and the clients'
 * requests.
 *
 * A run has two phases. The first injects faults within a budget that always leaves a majority of
 * each group able to recover. The second ends all faults, except for permanent losses that the
 * budget allowed, and requires progress. Every failed run therefore indicates a bug. A run uses one
 * thread and virtual time. */
#ifndef SYNOD_SIM_SIM_H
#define SYNOD_SIM_SIM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

/* The verdict of a run: passed, or the kind of property that was violated. */
enum sim_class {
    SIM_PASSED,
    SIM_AGREEMENT, /* replicas applied different entries, or applied entries out of order */
    /* Failure verdict: the clients' operations were not linearizable, for example because of a lost
     * write or a stale read. */
    SIM_LINEARIZABILITY,
    /* Failure verdict: a transaction was applied or observed partially or twice, or an acknowledged
     * one was lost. */
    SIM_ATOMICITY,
    SIM_ISOLATION,     /* no serial order explains the results of the list transactions */
    SIM_MODEL,         /* the general workload differs from the sequential model */
    SIM_DIVERGED,      /* replicas at the same position hold different data */
    SIM_BACKUP,        /* a restore point is inconsistent, incomplete or cannot be restored */
    SIM_FEED,          /* a change feed lost, reordered or invented an event */
    SIM_ERASED,        /* a file has data that was deleted before the time of the last erasure */
    SIM_STANDBY_STATE, /* a standby or a promoted cluster has the wrong data, or two clusters write
                        */
    SIM_LIVENESS,      /* no progress although a majority is healthy */
    SIM_UNEXPECTED_EXIT, /* a node exited or failed to start, and no injected fault explains it */
    SIM_PROTOCOL,        /* a client received a malformed or unexpected reply */
    SIM_NONDETERMINISM,  /* two runs of the same seed differed */
    /* Failure verdict: an assertion failed or the simulation's process crashed, as detected by its
     * parent process. */
    SIM_ASSERTED,
    SIM_CLASSES,
};
const char *sim_class_name(enum sim_class class);

/* Restricts the kinds of faults that a run may inject. SIM_SWARM allows all kinds, and SIM_CALM
 * allows none. */
enum sim_mode {
    SIM_SWARM,
    SIM_CALM,
    SIM_CRASHES,
    SIM_NETWORK,
    SIM_DISKS,
    SIM_CLOCKS,
    SIM_ELASTIC, /* like SIM_SWARM, but nodes join and leave in every run */
    /* like SIM_SWARM, but every run has several groups and the list-append workload, and no other
     * optional workload except for database snapshots */
    SIM_BATCHES,
    /* like SIM_ELASTIC, but the operator splits and merges groups as fast as it can */
    SIM_RESHAPE,
    /* like SIM_ELASTIC, but nodes are removed and replaced as fast as possible */
    SIM_REPLACE,
    SIM_BACKUPS, /* like SIM_SWARM, but every run has the backup workload */
    /* like SIM_ELASTIC, with a live migration for the whole run and no other optional workload */
    SIM_FOLLOW,
    SIM_FEEDS, /* like SIM_SWARM, but the only optional workload is that of change feeds */
    /* like SIM_SWARM, but the general workload has only those of the run's features beside it, and
     * more runs have splits and merges, or no faults */
    SIM_GENERAL,
    SIM_LARGE,   /* like SIM_SWARM, with enough nodes for slow heartbeats between some of them */
    SIM_REGIONS, /* like SIM_SWARM, with nodes in distant zones (regions.h) */
    SIM_STANDBY, /* a primary and a standby cluster (standby.h) */
    /* like SIM_ELASTIC, after the cluster has grown to 70 nodes, or to sim_options.nodes */
    SIM_WIDE,
    SIM_LANES, /* like SIM_SWARM, and always with SIM_WITH_LANES */
    /* like SIM_ELASTIC, with erasures and few other workloads, which would hold them back */
    SIM_ERASURE,
    /* like SIM_SWARM, but only one node has faults at a time (checkers/failover.h) */
    SIM_FAILOVER,
    SIM_LAYOUT, /* like SIM_ELASTIC, and always with SIM_WITH_LAYOUT */
    SIM_LOST, /* like SIM_GENERAL, and then no replica can read some keys (faults/loss_episode.h) */
    /* like SIM_GENERAL, but every run is short and has the feature of sim_options.extension */
    SIM_EXTENSION,
};
extern const char *const sim_mode_names[SIM_EXTENSION]; /* an extension's mode has its name */

/* The optional features of a run. In SIM_SWARM, a seed draws each one independently of the others.
 * The other modes force or exclude some (features.c). */
enum sim_feature {
    SIM_WITH_BACKUP,
    SIM_WITH_FEEDS,
    SIM_WITH_EVICTION,
    SIM_WITH_FOLLOW,
    SIM_WITH_JOBS,
    SIM_WITH_SNAPSHOTS,
    SIM_WITH_LAYOUT,       /* the cluster chooses its number of groups */
    SIM_WITH_RESHAPE,      /* the operator splits and merges groups in quick succession */
    SIM_WITH_ELASTIC,      /* nodes join and leave, and the operator sends all kinds of commands */
    SIM_WITH_UPGRADE,      /* the nodes change their release, one by one or all at once */
    SIM_WITH_PROFILES,     /* the nodes have different sizes and limits */
    SIM_WITH_NO_FAULTS,    /* see sim.fault_free */
    SIM_WITH_NO_ORDER,     /* the setting ordered-pipelines no */
    SIM_WITH_EVENTS,       /* keyspace notifications (workloads/awaiting.h) */
    SIM_WITH_WRONG_CLOCKS, /* a minority has them from the start (faults/wrong_clocks.h) */
    SIM_WITH_LANES,        /* some nodes share a machine (lanes.h); implies SIM_WITH_ELASTIC */
    SIM_WITH_ERASURE,      /* deleted data is erased (workloads/secrets.h) */
    SIM_FEATURES           /* those of the extensions follow (extension.h) */
};
#define SIM_FEATURES_MAX 32
/* Returns NULL after the last feature of the extensions. */
const char *sim_feature_name(uint32_t feature);

struct sim_options {
    uint64_t seed;
    uint32_t ticks; /* length of the fault phase in virtual milliseconds; 0 selects up to 20000 */
    uint32_t nodes; /* number of nodes before the faults; 0 lets the seed choose, usually 3 */
    enum sim_mode mode;
    const struct sim_extension *extension; /* in SIM_EXTENSION; otherwise NULL */
    /* Maximum deviation of a simulated clock's rate from true time, in parts per million. 0 selects
     * the drift bound that the nodes are configured to expect. */
    int32_t drift_ppm;
    bool unaimed; /* faults occur only at random times (faults/rare_states.c) */
    bool verbose;
};

/* The coverage counters. Each counts how often one kind of event occurred in a run, and is printed
 * under its name. A counter that stays at 0 over many seeds reveals an untested case. */
/* Formatting is disabled because clang-format has no stable layout for this list. */
/* clang-format off */
#define SIM_COVER(X)                                                                               \
    /* counters of injected faults */                                                              \
    X(starts) X(refused_starts) X(crash) X(crash_all) X(crash_in_recovery) X(stale_log)            \
    X(stale_log_snapshots) X(power_loss) X(stop) X(pause) X(pause_long) X(partition) X(one_way)    \
    X(isolate_leader) X(lease_amnesia) X(swizzle) X(client_partition) X(slow_link) X(frame_storm)  \
    X(reset) X(wall_jump) X(rate_change) X(stall) X(disk_stall) X(disk_slow) X(disk_error)         \
    X(disk_full) X(ingest_full) X(cache_miss_storm) X(damage) X(format) X(disk_rollback)           \
    X(lost_write_caches) X(clock_stop)                                                             \
    X(clones) X(twins) X(all_volumes_missing) X(volumes_returned) X(replaced_disks_returned)       \
    /* counters of cluster setups and of consensus, storage and network events */                  \
    X(quorum_reads) X(one_node) X(five_nodes) X(one_node_isolated) X(applied) X(noops)             \
    X(reproposed) X(invalid) X(elections) X(rival_leaders) X(flushes) X(ingests) X(cache_misses)   \
    X(frames_lost) X(frames_duplicated) X(frames_delayed) X(resets) X(timeouts) X(half_open)       \
    X(connects_refused) X(writes_torn) X(writes_failed) X(stalls) X(slow_heartbeats)               \
    /* counters of client operations on single values (register workload) */                       \
    X(ops_done) X(ops_rejected) X(ops_oom) X(ops_unknown) X(reads) X(writes) X(swaps) X(adds)      \
    X(other_commands) X(pipelined) X(reconnects) X(checks_undecided)                               \
    /* reads that followers served by a read index: all, and those of single workloads */          \
    X(index_reads) X(index_reads_registers) X(index_reads_lists) X(index_reads_bank)               \
    X(index_reads_general) X(index_reads_readers) X(index_reads_visibility)                        \
    X(index_reads_snapshots) X(index_reads_follow)                                                 \
    /* counters of the checks of deadlines and of progress during faults (checkers/progress.h) */  \
    X(patient_clients) X(late_replies) X(lasting_outage) X(progress) X(progress_during_faults)     \
    X(progress_through_outage) X(progress_beside_lost_group) X(broken_links) X(outage_in_merge)    \
    /* counters of the check of G36 (checkers/failover.h) */                                       \
    X(replies_recovered) X(writes_resent) X(errors_after_two_faults) X(attachments) X(abstentions) \
    /* counters of the check of G8 (faults/full_disks.c) */                                        \
    X(full_disk_episodes) X(full_disk_reads) X(full_disk_deletes) X(full_disk_rejections)          \
    X(full_disk_recoveries)                                                                        \
    /* counters of storage engine faults and repairs */                                            \
    X(store_error) X(store_fatal_errors) X(store_corruption) X(store_repairs)                      \
    X(bad_blocks) X(ranges_filled) X(lost_key_episodes) X(lost_key_backups)                        \
    /* runs in which the nodes' counters start near 2^16, 2^31 or 2^32, to test overflow */        \
    X(counters_16) X(counters_31) X(counters_32)                                                   \
    /* runs in which colocation rules cover the keys of some workloads */                          \
    X(colocation)                                                                                  \
    /* runs in which the general workload sends FLUSHALL beside a feature */                       \
    X(flushall_with_backup) X(flushall_with_snapshots) X(flushall_with_jobs)                       \
    X(flushall_with_eviction)                                                                      \
    /* bursts of connection resets on one link, and long pauses with a restart of another node */  \
    X(reset_storm) X(frozen_node) X(sick_leader) X(sick_leader_noticed)                            \
    /* rolling upgrades that raised the cluster version */                                         \
    X(upgrades)                                                                                    \
    /* stops of all nodes that found the map with a version below CLUSTER_VERSION_MIN */           \
    X(old_maps)                                                                                    \
    /* starts of nodes with encryption; restarts that turned it on, or changed the master key */   \
    X(encrypted_starts) X(encryption_turned_on) X(key_rotations)                                   \
    /* groups and nodes that took the position of one that was merged away or removed */           \
    X(group_positions_reused) X(node_positions_reused)                                             \
    /* leaders at node positions above 63, and above 191 */                                        \
    X(leaders_above_63) X(leaders_above_191)                                                       \
    /* counters of membership changes and administrative commands */                               \
    X(elastic) X(witnesses) X(witness_votes) X(witness_last_copies) X(witness_reseeds)             \
    X(deploy_checks) X(joins) X(joined) X(forming_faults) X(forming_wipes) X(removed_rejoins)      \
    X(joins_rejected) X(wipes) X(lost_nodes_replaced) X(long_outage) X(removed)                    \
    X(replicas_created) X(replicas_dropped) X(snapshots_sent) X(snapshots_installed)               \
    X(snapshots_resumed) X(configs) X(learners) X(replicas_removed) X(splits) X(split_replicas)    \
    X(snapshots_from_followers) X(retained_reads) X(detours) X(followers_delayed)                  \
    X(nodes_declared_dead) X(dead_nodes_returned) X(admin_sent) X(admin_ok) X(admin_rejected)      \
    X(admin_unknown) X(drains) X(undrains) X(removes) X(moves) X(split_requests) X(merge_requests) \
    X(leadership_yields) X(transactions) X(watched) X(watch_aborts) X(leader_requests) X(settings) \
    X(capacity_requests)                                                                           \
    /* counters of the mode regions: its faults, and the checks that applied */                    \
    X(zone_isolated) X(zone_one_way) X(zone_power_loss) X(zone_destroyed) X(zone_dead_node)        \
    X(zone_rtt_jumps) X(zone_thin_routes) X(zone_load_moves) X(zone_snapshot_faults)               \
    X(zone_configs) X(zone_leaders_listed) X(zone_leaders_auto) X(zone_status_safe)                \
    X(zone_status_at_risk) X(zone_snapshots)                                                       \
    /* counters of machines with several lanes: their faults, and the configurations checked */    \
    X(lanes_started) X(machine_crash) X(machine_pause) X(machine_isolated) X(cores_changes)        \
    X(machine_configs)                                                                             \
    /* counters of changes of the number of groups */                                              \
    X(layout_runs) X(layouts_sharded) X(layouts_merged) X(layouts_requested)                       \
    X(layout_trials) X(layout_drivers_changed) X(splits_for_load) X(splits_for_space)              \
    X(activity_sets) X(rare_state_strikes) X(merge_during_removal) X(repair_during_erasure)        \
    /* counters of batches of transactions (checkers/batch_cases.h), first those of a              \
     * coordinator's death and of a participant's leader change in each step */                    \
    X(batch_death_lock) X(batch_death_execute) X(batch_death_validate) X(batch_death_commit)       \
    X(batch_death_reply) X(batch_failover_lock) X(batch_failover_execute)                          \
    X(batch_failover_validate) X(batch_failover_commit) X(batch_failover_reply) X(aimed_faults)    \
    X(batches_of_unrelated_writes) X(batch_skipped_member) \
    X(batches) X(batches_of_reads) X(batch_lost_reply) X(batch_lost_reply_commits)                 \
    X(batch_unknown) X(batch_lost_locks) X(batch_lost_to_rival) X(batch_undeclared_keys)           \
    X(batch_member_tokens) X(batch_member_watches) X(batch_member_failed_watches)                  \
    X(batch_member_publishers)                                                                     \
    X(batch_fails_first) X(batch_fails_middle) X(batch_fails_last) X(batch_large_first)            \
    X(batch_large_middle) X(batch_large_last) X(batch_long_member) X(batch_hang_up)                \
    X(batch_meets_kill) X(batch_dissolved) X(batch_reads_dissolved) X(batch_expired_key)           \
    X(batch_mixed_users) X(batch_meets_snapshot) X(batch_meets_split) X(batch_meets_merge)         \
    /* counters of scripts that ran on a stack of their own */                                     \
    X(paused_scripts) X(paused_script_waits) X(paused_script_yields) X(paused_script_death)        \
    X(paused_script_failover) X(killed_scripts)                                                    \
    /* counters of the backup workload, its store's faults and the checked restore points */       \
    X(backup_runs) X(store_outages) X(store_slow) X(store_unreliable)                              \
    X(backup_gaps) X(backup_prunes) X(backup_verifies) X(restores) X(restores_timed)               \
    X(store_damage) X(store_intruder) X(backup_repairs) X(backup_forks)                            \
    X(restored_commits) X(restored_aborts)                                                         \
    /* counters of the mode standby */                                                             \
    X(standby_runs) X(standby_reads) X(standby_comparisons) X(standby_flushes) X(standby_loading)  \
    X(standby_own_groups) X(byte_balances) X(held_group_changes) \
    X(standby_stranded) X(standby_planned) X(standby_failbacks) X(standby_abandoned)               \
    X(standby_forced) X(standby_promotion_crashes) X(standby_backlogs) X(standby_enlarged)         \
    /* times that the disks were searched after an erasure, and the secrets that had to be gone */ \
    X(erasures) X(erasures_during_faults) X(secrets_erased)                                        \
    /* counters of the monitor workload */                                                         \
    X(info_polls) X(info_estimates) X(info_range_reads)                                            \
    /* counters of the general workload */                                                         \
    X(tokens_refused) X(tokens_expired) X(token_replies_dropped)                                   \
    X(general_done) X(general_rejected) X(general_unknown) X(general_repeats) X(general_replayed)  \
    X(general_cut_reads) X(relayed_reads)                                                          \
    X(general_copied_expiring) X(general_copied_fields) X(general_column_rows) \
    X(general_restored_keys) X(general_snapshot_keys) X(general_feed_events)                       \
    X(general_feeds_complete) X(general_ordered_pairs) X(general_dump_bytes)                       \
    X(general_deletions) X(general_healthy)                           \
    X(general_timed_claims) X(general_rebuilds) X(general_rebuilds_in_txn)                         \
    X(general_ordered_trees) X(general_whole_scans)                                                \
    /* counters of its clients that give up and resend (workloads/general_retries.h) */            \
    X(retries_runs) X(retries_committed) X(retries_repeated) X(retries_unknown)                    \
    X(retries_refused) X(retries_oom) X(retries_timed_out) X(retries_own_errors)                   \
    /* counters of the ways in which the core ran searches; 0 without an indexer */                \
    X(search_offloaded) X(search_cache_misses) X(search_deferred)                                  \
    /* counters of the follow mode workload */                                                     \
    X(follow_batches) X(follow_late_writes) X(follow_lost_replies) X(follow_conflicts)             \
    X(follow_rollbacks) X(follow_takeovers) X(follow_stale_writes) X(follow_reads)                 \
    X(follow_readonly)                                                                             \
    /* counters of the change feed workload */                                                     \
    X(feed_runs) X(feed_events) X(feed_snapshot_events) X(feed_expired) X(feed_evicted)            \
    X(feed_flushed) X(feed_gaps) X(feed_overflows) X(feed_copies)                                  \
    X(feed_edits) X(feed_key_copies)                                                               \
    X(feed_ends) X(feed_ends_expired) X(feed_ends_undone)                                          \
    X(feed_ends_audits)                                                                            \
    /* counters of optional client workloads; a name in _runs counts the runs that had one */      \
    X(bank_runs) X(transfers) X(audits) X(pairs) X(bank_rejected) X(bank_unknown) X(list_runs)     \
    X(lists) X(lists_interactive) X(lists_done) X(lists_rejected) X(lists_unknown)                 \
    X(pipelines) X(hang_ups) X(scripts) X(scripts_undeclared) X(scripts_in_multi)                  \
    X(scripts_failed) X(scripts_stopped) X(script_kills) X(oversized) X(idle_writers)              \
    X(pipelined_selects) X(list_watches) X(list_watch_aborts) X(list_messages) X(expiries_seen)    \
    X(probes_allowed) X(probes_denied) X(cache_runs) X(evictions)                                  \
    X(visibility_runs) X(visibility_checks) X(readonly_reads) X(pubsub_runs) X(messages)           \
    X(invalidated) X(overload_runs) X(overload_done) X(overload_rejected) X(queue_runs)            \
    X(queue_pushed) X(queue_popped) X(queue_unknown) X(queue_lost) X(reader_runs)                  \
    X(readers_committed) X(readers_overlapped) X(idle_readers_aborted) X(writes_beside_readers)    \
    X(writes_past_idle_readers) X(wrong_clocks) X(lifetime_runs) X(lifetimes_checked)              \
    X(general_events) X(events_awaited) X(optimistic_commits)                                      \
    X(db_snapshot_runs) X(db_snapshots) X(db_snapshots_read) X(db_snapshots_failed)                \
    X(db_snapshots_unread) X(causal_chain_ops) X(job_runs) X(jobs) X(jobs_ended) X(jobs_checked)   \
    X(jobs_into) X(jobs_into_json) X(jobs_into_hash) X(jobs_replaced)                              \
    X(jobs_failed) X(jobs_cancelled) X(jobs_duplicated) X(jobs_unread)
/* clang-format on */
#define SIM_EXTENSION_COUNTERS_MAX 64
struct sim_cover {
#define SIM_COVER_FIELD(name) uint64_t name;
    SIM_COVER(SIM_COVER_FIELD)
#undef SIM_COVER_FIELD
    uint64_t extension[SIM_EXTENSION_COUNTERS_MAX]; /* extension.h */
};

struct sim_result {
    enum sim_class class;
    char why[2000];
    uint64_t hash; /* hash over all events of the run; equal seeds and options give equal hashes */
    uint64_t events, iterations, virtual_ms;
    uint32_t features; /* the run has feature f if bit f is set (enum sim_feature) */
    struct sim_cover cover;
};

/* Runs one simulation to its end and fills in `result`. A failed assertion aborts the calling
 * process. */
void sim_run(const struct sim_options *options, struct sim_result *result);

#endif
