# The folders are layers. Each may use only those listed before it (docs/internals/architecture.md);
# tools/layers checks that.
node_sources = files(
  'wire/chunking.c', 'wire/identity.c', 'wire/peer_auth.c', 'wire/shared_buf.c', 'wire/wire.c',
  'core/memory_budget.c', 'core/clock.c', 'core/core.c', 'core/group_log.c', 'core/peer.c',
  'core/time_slice.c', 'core/settings.c', 'core/setting_table.c', 'core/setting_inert.c',
  'replica/consistency_check.c', 'replica/snapshot_freeze.c', 'replica/term.c', 'replica/expire.c', 'replica/group.c',
  'replica/retention.c', 'replica/key_watchers.c', 'replica/open.c', 'replica/lock_order.c', 'replica/members.c',
  'replica/snapshot_pin.c', 'replica/rebuild.c', 'replica/evaluate.c', 'replica/hot_keys.c', 'replica/trace.c',
  'replica/txn_locks.c', 'replica/txn_follower.c',
  'groups/inspect.c', 'groups/flush.c', 'groups/groups.c', 'groups/scrub.c', 'groups/shadow.c',
  'router/staged_write.c', 'router/offload.c', 'router/router.c', 'router/last_reply.c', 'router/client_queue.c',
  'router/key_wait.c', 'router/request.c', 'router/flow_control.c', 'router/route.c', 'router/fanout.c',
  'router/timeout.c', 'router/wait_replicas.c',
  'coordinator/db_snapshot.c', 'coordinator/snapshot_lease.c', 'coordinator/read_ahead.c', 'coordinator/txn_interactive.c',
  'coordinator/snapshot_stream.c', 'coordinator/txn_coordinator.c', 'coordinator/txn_offload.c', 'coordinator/txn_copy.c',
  'coordinator/txn_eval.c', 'coordinator/txn_gc.c', 'coordinator/txn_inspect.c', 'coordinator/txn_list.c', 'coordinator/txn_plan.c',
  'coordinator/txn_queue.c', 'coordinator/txn_recover.c', 'coordinator/txn_stall.c', 'coordinator/txn_status.c',
  'coordinator/txn_trace.c', 'coordinator/txn_batch.c', 'coordinator/txn_pipeline.c',
  'coordinator/txn_name.c', 'coordinator/txn_script.c',
  'cluster/availability.c', 'cluster/handshake.c', 'cluster/placement_driver.c', 'cluster/bootstrap.c', 'cluster/colocation_rules.c',
  'cluster/health.c', 'cluster/join.c', 'cluster/map_log.c', 'cluster/merge.c', 'cluster/disk_rollback.c',
  'cluster/transport.c', 'cluster/reconcile.c', 'cluster/unsafe_recovery.c', 'cluster/replica_lifecycle.c',
  'cluster/load_report.c', 'cluster/map_sync.c', 'cluster/snapshot_transfer.c',
  'jobs/inspect.c', 'jobs/effects.c', 'jobs/fetch.c', 'jobs/results.c',
  'jobs/output.c', 'jobs/owner.c', 'jobs/ranges.c', 'jobs/stage.c',
  'jobs/compute.c', 'jobs/task.c', 'jobs/wire.c',
  'frontend/acl.c', 'frontend/audit.c', 'frontend/auth.c', 'frontend/blocked.c', 'frontend/expiry_stats.c',
  'frontend/client.c', 'frontend/client_admin.c', 'frontend/cluster_command.c', 'frontend/connection.c',
  'frontend/cluster_config.c', 'frontend/dispatch.c', 'frontend/http.c', 'frontend/info.c',
  'frontend/job_command.c', 'frontend/shutdown.c', 'frontend/server_commands.c', 'frontend/metrics.c',
  'frontend/multi.c', 'frontend/idempotency.c', 'frontend/pubsub_bus.c', 'frontend/pubsub.c', 'frontend/restore.c',
  'frontend/script.c', 'frontend/execute.c', 'frontend/config.c', 'frontend/snapshot.c',
  'frontend/status.c', 'frontend/topics.c', 'frontend/tracking.c', 'frontend/tracking_command.c',
  'frontend/command_stats.c', 'frontend/info_fields.c', 'frontend/status_aliases.c',
  'node.c', 'loop.c')
node_dependencies = [paxos_dep, ring_dep, shard_dep, redis_dep, script_dep, txn_dep, wal_dep, worker_dep, jansson, crypto]
node_lib = static_library('synod_node', node_sources, include_directories: inc, dependencies: node_dependencies)
node_dep = declare_dependency(link_with: node_lib, dependencies: node_dependencies)
