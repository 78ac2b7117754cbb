transfer_dependencies = [cli_dep, node_dep, layers_dep, host_dep]
transfer_lib = static_library('synod_transfer',
  'import/aof.c', 'import/aof_replay.c', 'import/dump_reader.c', 'import/import_cmd.c',
  'import/plaintext.c', 'import/scratch_node.c', 'link/batch.c', 'link/feed_link.c', 'link/feed_verify.c', 'link/link_cmd.c',
  'link/loops.c', 'link/plan.c', 'link/registration.c', 'link/session.c', 'link/stream_ends.c', 'link/stream_link.c',
  'migrate/applier.c', 'migrate/apply_queue.c', 'migrate/batch_sender.c', 'migrate/checkpoint.c',
  'migrate/control.c', 'migrate/copy.c', 'migrate/copy_backoff.c', 'migrate/fence.c', 'migrate/follow_mode.c',
  'migrate/indexes.c', 'migrate/key_copy.c', 'migrate/large_value.c', 'migrate/link.c',
  'migrate/migrate_cmd.c', 'migrate/migration.c', 'migrate/mirror.c', 'migrate/mirror_server.c',
  'migrate/promote.c', 'migrate/report.c', 'migrate/scan_follow.c', 'migrate/scan_report.c',
  'migrate/scan_watch.c', 'migrate/sides.c', 'migrate/source.c', 'migrate/source_layout.c', 'migrate/spool.c',
  'migrate/stale_keys.c', 'migrate/stream_parser.c', 'migrate/supervisor.c', 'migrate/switch_back.c',
  'migrate/translate.c', 'migrate/value_digest.c', 'migrate/verify.c', 'migrate/worker.c',
  include_directories: root_inc, dependencies: transfer_dependencies)
cli_extensions += declare_dependency(link_whole: transfer_lib, dependencies: transfer_dependencies)
