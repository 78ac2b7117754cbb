# The state-space explorer for database snapshots. It is built with the mutants that it must detect.
db_snapshot_explorer = executable('db_snapshot_explorer', 'explorer.c', files('../../src/txn/twopc.c', '../../src/txn/db_snapshot.c', '../../src/txn/freeze.c'),
  planted['redis/internal/db_snapshot.c'], c_args: [hot_args, '-DSYNOD_MUTANTS'], include_directories: [test_inc, inc],
  dependencies: [redis_dep, view_dep, base_dep])

# Exhaustive within these bounds.
levels = {'a read at a follower': 'test', 'a duplicated request': 'test', 'a transaction': 'ci'}
foreach name, args : {
    'writes and reads': ['--actors', '12', '--attempts', '1', '--losses', '1', '--doubles', '0', '--changes', '1', '--runouts', '1', '--crashes', '0'],
    'a duplicated request': ['--actors', '1', '--attempts', '1', '--losses', '1', '--doubles', '1', '--changes', '1', '--runouts', '1', '--crashes', '0'],
    'two attempts': ['--actors', '1', '--attempts', '2', '--losses', '1', '--doubles', '0', '--changes', '0', '--runouts', '1', '--crashes', '0'],
    'a transaction': ['--actors', 'T3', '--attempts', '1', '--losses', '0', '--doubles', '0', '--changes', '1', '--runouts', '1', '--crashes', '1'],
    'a transaction that is read': ['--actors', 'T45', '--attempts', '1', '--losses', '0', '--doubles', '0', '--changes', '1', '--runouts', '0', '--crashes', '0'],
    'a read at a follower': ['--actors', '67', '--attempts', '1', '--losses', '0', '--doubles', '0', '--changes', '1', '--runouts', '1', '--crashes', '0']}
  test('db_snapshot explorer ' + name, db_snapshot_explorer, args: args, suite: ['explorer', levels.get(name, 'verify')], timeout: 300)
endforeach
test('db_snapshot mutants', find_program('mutants.sh'), args: db_snapshot_explorer, suite: ['explorer', 'verify'], timeout: 300)
test('db_snapshot/test_machine.c', executable('unit', 'test_machine.c', dependencies: [txn_dep, base_dep, cmocka]),
  args: 'test_machine.c', kwargs: unit_test)
