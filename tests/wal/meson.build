wal_rig = static_library('wal_rig', files('fake_io.c', 'rig.c'), include_directories: [inc, test_inc],
  dependencies: [wal_dep, cmocka])
wal_rig_dep = declare_dependency(link_with: wal_rig, dependencies: [wal_dep, cmocka])
foreach name : ['classify', 'encryption', 'wal', 'random', 'record', 'retained']
  test('wal ' + name, executable(name == 'wal' ? 'test_wal' : 'test_wal_' + name, 'test_' + name + '.c', include_directories: test_inc,
    dependencies: wal_rig_dep), suite: 'unit', timeout: 120)
endforeach
executable('bench_wal', 'bench_wal.c', include_directories: test_inc, dependencies: wal_rig_dep, build_by_default: false)
