# Tests of src/backup.
foreach name : ['archive', 'archive_model', 'replay', 'value_check']
  test(name, executable('test_' + name, 'test_' + name + '.c', include_directories: test_inc,
    dependencies: [backup_dep, cmocka]), suite: 'unit', timeout: 120)
endforeach

# tests/real/object_stores.py runs the same contract against S3 servers.
test_object_store = executable('test_object_store', 'test_object_store.c', include_directories: test_inc,
  dependencies: [backup_target_dep, cmocka])
foreach kind : ['memory', 'directory']
  test('object-store-' + kind, test_object_store, args: kind, suite: 'unit', timeout: 120)
endforeach
object_drive = executable('object_drive', 'object_drive.c', dependencies: backup_target_dep)
test('backup-time', executable('test_backup_time', 'test_backup_time.c', '../../src/cli/backup/backup_args.c',
  include_directories: test_inc, dependencies: [cli_dep, backup_target_dep, cmocka]), suite: 'unit')
