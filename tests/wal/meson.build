wal_rig = static_library('wal_rig', files('fake_io.c', 'rig.c'), include_directories: [inc, test_inc],
  dependencies: [wal_dep, cmocka])
wal_rig_dep = declare_dependency(link_with: wal_rig, dependencies: [wal_dep, cmocka])
unit_files = ['test_classify.c', 'test_encryption.c', 'test_end.c', 'test_io_errors.c', 'test_random.c', 'test_record.c',
  'test_retained.c', 'test_wal.c']
unit = executable('unit', unit_files, dependencies: [wal_rig_dep])
foreach file : unit_files
  test('wal/' + file, unit, args: file, kwargs: unit_test)
endforeach
