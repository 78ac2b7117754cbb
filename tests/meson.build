# cmocka 2 deprecates what cmocka 1 has no other name for.
cmocka = declare_dependency(dependencies: dependency('cmocka'), compile_args: '-Wno-deprecated-declarations')
test_inc = include_directories('.')
# In the tree of tools/canary some unit tests take the planted bug from the environment.
planted = '-DSYNOD_MUTANTS' in get_option('c_args') ? files('paxos/mutant_env.c') : []

subdir('base')
subdir('paxos')
subdir('txn')
subdir('job')
subdir('db_snapshot')
subdir('ring')
subdir('store')
subdir('wal')
subdir('shard')
subdir('redis')
subdir('rdb')
subdir('script')
subdir('node')
subdir('host')
subdir('sim')
subdir('real')
