# cmocka 2 deprecates some macros for which cmocka 1 has no replacement.
cmocka_args = ['-Wno-deprecated-declarations']
# The tests' own code takes longer to optimize than to run.
cmocka_args += get_option('buildtype') == 'release' ? ['-O1', '-g1'] : []
cmocka = declare_dependency(dependencies: dependency('cmocka'), compile_args: cmocka_args)
test_inc = include_directories('.')

subdir('base')
subdir('paxos')
subdir('txn')
subdir('job')
subdir('db_snapshot')
subdir('ring')
subdir('wal')
subdir('crypto')
subdir('json')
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
