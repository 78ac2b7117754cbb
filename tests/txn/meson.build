# The state-space explorer, built with the mutants that it must detect (docs/internals/testing.md).
txn_explorer = executable('txn_explorer', 'explorer.c', 'explorer_group.c', 'explorer_end.c', 'explorer_search.c',
  files('../../src/txn/twopc.c'), planted['redis/internal/participant.c'], planted['shard/lock_table.c'],
  c_args: [hot_args, '-DSYNOD_MUTANTS'], include_directories: [test_inc, inc],
  dependencies: [redis_dep, view_dep, base_dep])

# The smallest search runs in `make test`, and the largest ones in the background.
txn_levels = {'reads and writes': 'test'}
foreach name : ['search and commands', 'search and write', 'member with a watch', 'optional lock, lost', 'read before it is chosen',
    'read after a lost lock', 'batch and transaction']
  txn_levels += {name: 'ci'}
endforeach
txn_largest = ['one', 'one, recovered early', 'upgrade', 'read and written', 'two interactive', 'search and transaction',
  'search passes BEGIN', 'search and commands with faults', 'two batches']

# Exhaustive within these bounds. The random walks cover larger bounds.
foreach name, args : {
    'one': ['--access', 'ww', '--crashes', '1', '--changes', '1', '--losses', '1', '--failures', '1', '--impatience', '1'],
    'one, two leader changes': ['--access', 'ww', '--crashes', '1', '--changes', '2', '--losses', '1'],
    'one, recovered early': ['--access', 'ww', '--crashes', '0', '--changes', '1', '--losses', '1', '--recoveries', '3'],
    'upgrade': ['--access', 'uw', '--crashes', '1', '--changes', '1', '--losses', '1', '--failures', '1'],
    'two': ['--access', 'ww,ww', '--crashes', '0', '--changes', '0', '--losses', '0'],
    'reads and writes': ['--access', 'rw,wr', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'read and written': ['--access', 'ww,rw', '--crashes', '1', '--changes', '1', '--losses', '0'],
    'commands': ['--access', 'ww,a.,.g', '--crashes', '0', '--changes', '1', '--losses', '0'],
    'read before it is chosen': ['--access', 'rw,a.,g.', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'read after a lost lock': ['--access', 'rw,a.,.g', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'only read': ['--access', 'rr,a.,.a', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'search and transaction': ['--access', 'ww,ss', '--crashes', '0', '--changes', '0', '--losses', '0'],
    'search and commands': ['--access', 'ss,a.,.a', '--crashes', '0', '--changes', '1', '--losses', '0'],
    'search passes BEGIN': ['--access', 'bb,ss', '--crashes', '0', '--changes', '0', '--losses', '0'],
    'read passes a slow writer': ['--access', 'bb,pp', '--crashes', '0', '--changes', '0', '--losses', '0'],
    'passing read that writes': ['--access', 'bb,pq', '--crashes', '0', '--changes', '0', '--losses', '0'],
    'passing walks': ['--groups', '3', '--access', 'bbr,pqw,ppp', '--crashes', '1', '--changes', '2', '--losses', '2',
      '--failures', '1', '--impatience', '1', '--walks', '20000'],
    'search and write': ['--access', 'sw,a.,.g', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'search walks': ['--groups', '3', '--access', 'ww.,.bb,sss', '--crashes', '1', '--changes', '2', '--losses', '2',
      '--failures', '1', '--impatience', '1', '--walks', '20000'],
    'search and commands with faults': ['--access', 'ss,a.,.a', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'optional lock, sent twice': ['--access', 'wo,.a', '--crashes', '0', '--changes', '0', '--losses', '1'],
    'optional lock, lost': ['--access', 'wo,.a', '--crashes', '0', '--changes', '1', '--losses', '0'],
    'batch and transaction': ['--access', 'rw,wo', '--crashes', '0', '--changes', '0', '--losses', '0'],
    'member with a watch': ['--access', 'wc,.a', '--crashes', '0', '--changes', '1', '--losses', '0'],
    'watch walks': ['--groups', '3', '--access', 'wco,cw.,rcw', '--crashes', '1', '--changes', '2', '--losses', '2',
      '--failures', '1', '--impatience', '1', '--walks', '20000'],
    'two batches': ['--access', 'wo,ow', '--crashes', '0', '--changes', '0', '--losses', '0'],
    'batch walks': ['--groups', '3', '--access', 'woo,owo,rww', '--crashes', '2', '--changes', '2', '--losses', '2',
      '--failures', '1', '--impatience', '1', '--walks', '20000'],
    'three groups': ['--groups', '3', '--access', 'rww', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'interactive': ['--open', '1', '--access', 'ww', '--crashes', '1', '--changes', '1', '--losses', '1'],
    'two interactive': ['--open', '1', '--access', 'ww,rw', '--crashes', '1', '--changes', '1', '--losses', '0'],
    'interactive walks': ['--open', '1', '--groups', '3', '--access', 'wuw,rww,wr.', '--crashes', '2', '--changes', '2', '--losses', '2',
      '--failures', '1', '--impatience', '1', '--walks', '100000'],
    'walks': ['--access', 'ww,ww', '--crashes', '2', '--changes', '2', '--losses', '2', '--failures', '1', '--impatience', '1',
      '--walks', '100000'],
    'walks with commands': ['--access', 'ww,rw,a.', '--crashes', '2', '--changes', '2', '--losses', '2', '--failures', '1',
      '--impatience', '1', '--walks', '100000'],
    'walks with retries': ['--access', 'ww,uw', '--retries', '1', '--crashes', '2', '--changes', '2', '--losses', '2',
      '--failures', '1', '--impatience', '1', '--walks', '100000'],
    'walks in three groups': ['--groups', '3', '--access', 'www,rww,wr.', '--crashes', '1', '--changes', '2', '--losses', '1',
      '--failures', '1', '--walks', '50000']}
  test('txn explorer ' + name, txn_explorer, args: args, suite: ['explorer', name in txn_largest ? 'background' : txn_levels.get(name, 'verify')], timeout: 300)
endforeach
test('txn mutants', find_program('mutants.sh'), args: txn_explorer, suite: ['explorer', 'verify'], timeout: 300)

order_explorer = executable('order_explorer', 'order_explorer.c', files('../../src/txn/order.c'), c_args: [hot_args, '-DSYNOD_MUTANTS'],
  include_directories: [test_inc, inc], dependencies: [base_dep])
foreach name, args : {
    'one change': ['--changes', '1', '--losses', '0'],
    'two losses': ['--changes', '0', '--losses', '2'],
    'strict': ['--changes', '1', '--losses', '0', '--strict', '1'],
    'strict, with a loss and an error': ['--changes', '0', '--losses', '1', '--errors', '1', '--strict', '1'],
    'errors': ['--changes', '0', '--losses', '0', '--errors', '2'],
    'strict, with errors': ['--changes', '0', '--losses', '0', '--errors', '2', '--strict', '1']}
  test('order explorer ' + name, order_explorer, args: args, suite: ['explorer', name == 'two losses' ? 'test' : 'verify'], timeout: 300)
endforeach
foreach name, args : {
    'two changes': ['--changes', '2', '--losses', '0'],
    'a change and a loss': ['--changes', '1', '--losses', '1'],
    'strict, with a loss': ['--changes', '1', '--losses', '1', '--strict', '1'],
    'strict, with a change and an error': ['--changes', '1', '--losses', '0', '--errors', '1', '--strict', '1']}
  test('order explorer ' + name, order_explorer, args: args, suite: ['explorer', 'background'], timeout: 600)
endforeach
test('order mutants', find_program('order_mutants.sh'), args: order_explorer, suite: ['explorer', 'verify'], timeout: 300)

receipt_explorer = executable('receipt_explorer', 'receipt_explorer.c', c_args: [hot_args, '-DSYNOD_MUTANTS'],
  include_directories: [test_inc, inc], dependencies: [base_dep])
test('receipt explorer', receipt_explorer, suite: 'explorer', timeout: 300)

test('search model', executable('search_model', 'search_model.c', c_args: hot_args,
  include_directories: [test_inc, inc], dependencies: [base_dep]), suite: ['explorer', 'verify'], timeout: 300)
