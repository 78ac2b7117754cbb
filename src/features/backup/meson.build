backup_lib = static_library('synod_backup',
  'archive/archive.c', 'archive/catalog.c', 'archive/clock_shift.c', 'archive/damage.c', 'archive/data_object.c', 'archive/dispute.c',
  'archive/index.c', 'archive/plan.c', 'archive/prefetch.c', 'archive/replay.c', 'archive/replay_batch.c',
  'archive/replay_progress.c', 'archive/replay_txns.c', 'archive/scrub.c', 'archive/sizes.c', 'archive/summary.c', 'archive/value_check.c',
  'archive/verify.c', 'node/assign.c', 'node/backup.c', 'node/check.c', 'node/command.c', 'node/coordinator.c',
  'node/custody.c', 'node/findings.c', 'node/logs.c', 'node/losses.c', 'node/message.c', 'node/replacement.c',
  'node/retention.c', 'node/rows.c', 'node/ship_base.c', 'node/ship_log.c', 'node/tails.c', 'node/upload.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: backup_lib, dependencies: node_dep)

backup_cli_lib = static_library('synod_backup_cli',
  'cli/backup_args.c', 'cli/backup_cmd.c', 'cli/create.c', 'cli/list.c', 'cli/partial.c', 'cli/prune.c',
  'cli/restore_cmd.c', 'cli/restore_layout.c', 'cli/standby_cmd.c', 'cli/verify_cmd.c',
  dependencies: [cli_dep, node_dep])
cli_extensions += declare_dependency(link_whole: backup_cli_lib)
