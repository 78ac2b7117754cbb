unit_files = ['test_archive.c', 'test_archive_model.c', 'test_backup_time.c', 'test_object_store.c', 'test_replay.c',
  'test_value_check.c']
unit = executable('unit', unit_files, '../../src/features/backup/cli/backup_args.c', dependencies: [backup_dep, engine_mem_dep,
  backup_target_dep, cli_dep, cmocka])
foreach file : unit_files
  test('backup/' + file, unit, args: file, kwargs: unit_test)
endforeach
# tests/real/object_stores.py runs the same contract against S3 servers.
test('backup/object_store_in_a_directory', unit, args: 'test_object_store.c', env: {'OBJECT_STORE': 'directory'},
  kwargs: unit_test)
object_drive = executable('object_drive', 'object_drive.c', dependencies: backup_target_dep)
