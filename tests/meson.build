# cmocka 2 deprecates some macros for which cmocka 1 has no replacement.
cmocka = declare_dependency(dependencies: dependency('cmocka'), compile_args: '-Wno-deprecated-declarations')
test_inc = include_directories('.')
# In the build of tools/canary, some unit tests read the number of the mutant to enable from the
# environment.
mutant_env = '-DSYNOD_MUTANTS' in get_option('c_args') ? files('paxos/mutant_env.c') : []

subdir('base')
subdir('paxos')
subdir('txn')
subdir('job')
subdir('db_snapshot')
subdir('ring')
subdir('wal')
subdir('crypto')
subdir('store')
subdir('shard')
subdir('redis')
subdir('rdb')
subdir('script')
subdir('backup')
subdir('node')
subdir('host')
subdir('sim')
subdir('real')
subdir('docs')
