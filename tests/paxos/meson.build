paxos_test_inc = include_directories('.')
paxos_test_incs = [test_inc, paxos_test_inc]

unit_files = ['test_lease.c', 'test_msg.c', 'test_network.c', 'test_reconfig.c', 'test_trace.c']
unit = executable('unit', unit_files, 'duel.c', 'cluster.c', 'storm.c', dependencies: [paxos_dep, cmocka])
foreach file : unit_files
  test('paxos/' + file, unit, args: file, kwargs: unit_test)
endforeach

# Randomized network and lease tests that must fail when a mutant is enabled, and the state-space
# explorer (docs/internals/testing.md).
paxos_hunt = executable('paxos_hunt', 'hunt.c', 'cluster.c', 'storm.c', 'duel.c', include_directories: paxos_test_incs,
  dependencies: [paxos_mutants_dep])
paxos_explorer = executable('paxos_explorer', 'explorer.c', 'explorer_search.c', include_directories: paxos_test_incs,
  c_args: [hot_args, '-DEXPLORER_REPLICAS=3'], dependencies: [paxos_mutants_dep])
paxos_explorer_reconfig = executable('paxos_explorer_reconfig', 'explorer.c', 'explorer_search.c', include_directories: paxos_test_incs,
  c_args: [hot_args, '-DEXPLORER_REPLICAS=4'], dependencies: [paxos_mutants_dep])

# The trace tests, built to enable the mutant that SYNOD_MUTANT selects.
paxos_unit_mutants = executable('unit_mutants', 'test_trace.c', 'test_reconfig.c', dependencies: [paxos_mutants_dep, cmocka])

# Exhaustive at the bounds of docs/internals/paxos.md.
test('paxos explorer without faults', paxos_explorer, args: ['--crashes', '0', '--dups', '0', '--fetches', '0'], suite: 'explorer', timeout: 300)
test('paxos explorer', paxos_explorer, args: ['--fetches', '0'], suite: ['explorer', 'background'], timeout: 900)
test('paxos explorer crash', paxos_explorer, args: ['--dups', '0', '--fetches', '0'], suite: ['explorer', 'background'], timeout: 1800)
test('paxos explorer catch-up', paxos_explorer, args: ['--crashes', '0', '--dups', '0'], suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer resignation', paxos_explorer, args: ['--handovers', '1', '--data', '0', '--dups', '0', '--fetches', '0'],
  suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer power cut', paxos_explorer, args: ['--losses', '1', '--crashes', '0', '--dups', '0', '--fetches', '0'],
  suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer power cut with a witness', paxos_explorer, args: ['--losses', '1', '--witness', '3', '--crashes', '0', '--dups', '0',
  '--fetches', '0'], suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer power cut walks', paxos_explorer, args: ['--losses', '1', '--ballots', '3', '--data', '3', '--walks', '100000'],
  suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer two histories', paxos_explorer, args: ['--losses', '1', '--impatient', '--data', '2', '--crashes', '0', '--dups', '0',
  '--fetches', '0'], suite: ['explorer', 'background'], timeout: 900)
test('paxos explorer two histories of members', paxos_explorer_reconfig, args: ['--losses', '1', '--impatient', '--ballots', '3',
  '--data', '2', '--crashes', '0', '--dups', '0', '--walks', '100000'], suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer walks', paxos_explorer, args: ['--ballots', '4', '--data', '3', '--walks', '100000'], suite: ['explorer', 'verify'],
  timeout: 300)
test('paxos explorer reads', paxos_explorer, args: ['--reads', '1', '--data', '0', '--crashes', '0', '--dups', '0', '--fetches', '0'],
  suite: ['explorer', 'ci'], timeout: 300)
test('paxos explorer reads and entries', paxos_explorer, args: ['--reads', '1', '--crashes', '0', '--dups', '0', '--fetches', '0'],
  suite: ['explorer', 'background'], timeout: 900)
test('paxos explorer read walks', paxos_explorer_reconfig, args: ['--reads', '3', '--ballots', '3', '--configs', '2', '--walks', '100000'],
  suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer leases', paxos_explorer, args: ['--leases', '--crashes', '0', '--dups', '0', '--fetches', '0', '--data', '0',
  '--times', '3', '--beats', '1', '--handovers', '0'], suite: ['explorer', 'background'], timeout: 1800)
test('paxos explorer lease walks', paxos_explorer, args: ['--leases', '--walks', '300000'], suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer reconfiguration', paxos_explorer_reconfig, args: ['--learners', '0', '--data', '0', '--crashes', '0',
  '--dups', '0', '--fetches', '0'], suite: ['explorer', 'background'], timeout: 900)
test('paxos explorer two reconfigurations', paxos_explorer_reconfig, args: ['--ballots', '1', '--configs', '2', '--data', '0',
  '--crashes', '0', '--dups', '0', '--fetches', '0'], suite: 'explorer', timeout: 300)
test('paxos explorer reconfiguration crash', paxos_explorer_reconfig, args: ['--ballots', '1', '--data', '0', '--dups', '0',
  '--fetches', '0'], suite: ['explorer', 'background'], timeout: 300)
test('paxos explorer reconfiguration catch-up', paxos_explorer_reconfig, args: ['--learners', '0', '--ballots', '1', '--crashes',
  '0', '--dups', '0'], suite: ['explorer', 'background'], timeout: 300)
test('paxos explorer reconfiguration walks', paxos_explorer_reconfig, args: ['--ballots', '3', '--configs', '2', '--data', '2',
  '--walks', '200000'], suite: ['explorer', 'verify'], timeout: 300)
test('paxos explorer reconfiguration lease walks', paxos_explorer_reconfig, args: ['--leases', '--ballots', '3', '--beats', '4',
  '--walks', '100000'], suite: ['explorer', 'verify'], timeout: 300)
test('paxos mutants', find_program('mutants.sh'), args: [paxos_explorer, paxos_hunt, paxos_explorer_reconfig, paxos_unit_mutants],
  suite: ['explorer', 'background'], timeout: 600)
