log_rig = static_library('log_rig', files('fake_io.c', 'rig.c'), include_directories: [inc, test_inc],
  dependencies: [log_dep, cmocka])
log_rig_dep = declare_dependency(link_with: log_rig, dependencies: [log_dep, cmocka])
foreach name : ['classify', 'wal', 'random', 'record']
  test('log ' + name, executable('test_log_' + name, 'test_' + name + '.c', planted, include_directories: test_inc,
    dependencies: log_rig_dep), suite: 'unit', timeout: 120)
endforeach
executable('bench_wal', 'bench_wal.c', include_directories: test_inc, dependencies: log_rig_dep, build_by_default: false)
