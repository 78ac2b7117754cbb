# The subcommands that move data into, out of and between clusters. The synod program links them.
transfer_sources = files(
  'dump/aof.c', 'dump/aof_replay.c', 'dump/dump_file.c', 'dump/dump_reader.c', 'dump/export_cmd.c',
  'dump/exporter.c', 'dump/import_cmd.c', 'dump/importer.c', 'dump/scratch_node.c')
transfer_sources += files(
  'link/batch.c', 'link/feed_link.c', 'link/feed_verify.c', 'link/link_cmd.c', 'link/plan.c', 'link/registration.c',
  'link/session.c', 'link/sightings.c', 'link/stream_link.c')
transfer_sources += files(
  'migrate/applier.c', 'migrate/apply_queue.c', 'migrate/batch_sender.c', 'migrate/checkpoint.c',
  'migrate/control.c', 'migrate/copy.c', 'migrate/copy_backoff.c', 'migrate/follow_mode.c',
  'migrate/indexes.c', 'migrate/key_copy.c', 'migrate/large_value.c', 'migrate/link.c',
  'migrate/fence.c', 'migrate/mirror.c', 'migrate/mirror_server.c', 'migrate/switch_back.c',
  'migrate/migrate_cmd.c', 'migrate/migration.c', 'migrate/promote.c', 'migrate/report.c',
  'migrate/scan_follow.c', 'migrate/scan_report.c', 'migrate/scan_watch.c', 'migrate/sides.c',
  'migrate/source.c', 'migrate/source_layout.c', 'migrate/spool.c', 'migrate/stale_keys.c',
  'migrate/stream_parser.c', 'migrate/supervisor.c', 'migrate/translate.c',
  'migrate/value_digest.c', 'migrate/verify.c', 'migrate/worker.c')
