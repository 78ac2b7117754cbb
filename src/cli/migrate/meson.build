cli_main += files(
  'key_copy.c',
  'source.c',
  'source_layout.c',
)
cli_main += files('applier.c', 'apply_queue.c', 'batch_sender.c', 'stale_keys.c', 'stream_parser.c',
  'translate.c')
cli_main += files('large_value.c', 'promote.c', 'scan_follow.c', 'scan_report.c', 'scan_watch.c',
  'sides.c', 'value_digest.c', 'verify.c')
cli_main += files('checkpoint.c', 'copy_backoff.c')
cli_main += files('control.c', 'copy.c', 'follow_mode.c', 'link.c', 'migrate_cmd.c', 'migration.c',
  'report.c', 'spool.c', 'supervisor.c', 'worker.c')
cli_main += files('indexes.c')
