# cmocka 2 deprecates some macros for which cmocka 1 has no replacement.
cmocka_args = ['-Wno-deprecated-declarations']
# The tests' own code takes longer to optimize than to run.
cmocka_args += get_option('buildtype') == 'release' ? ['-O1', '-g1'] : []
test_inc = include_directories('.', '..')
libcmocka = declare_dependency(dependencies: dependency('cmocka'), compile_args: cmocka_args, include_directories: test_inc)
cmocka = declare_dependency(link_with: static_library('unit_main', 'unit.c', dependencies: [libcmocka, base_dep]),
  dependencies: libcmocka)

# Each folder links its test files into the program `unit`, which runs one file per process (unit.c).
# To add a file, list it in the folder's `unit_files`. A file that wraps or replaces a symbol needs a
# program of its own, `unit_NAME`. The timeout only detects hangs.
unit_test = {'suite': 'unit', 'timeout': 300}

# A test's suites are its tags (tools/run-tests): a kind, and unless `make test` runs it, a level. If
# all cases of a program have a later level, it is not built for the earlier ones.
ci_unit_test = {'suite': ['unit', 'ci'], 'timeout': 300}
check_test = {'suite': ['check', 'ci'], 'timeout': 300}

# A file of scenarios with real processes (real/harness.py).
real_test = {'suite': 'real', 'timeout': 2700, 'env': {'PYTHONPATH': meson.current_source_dir() / 'real'}}

python3 = find_program('../tools/python')

# The explorers compile these files with their planted bugs (tools/mutants).
planted = {}
foreach file, table : {'redis/internal/participant.c': 'redis', 'redis/internal/db_snapshot.c': 'redis', 'shard/lock_table.c': 'shard'}
  planted += {file: custom_target('planted_' + fs.stem(file), input: '../src' / file, output: 'planted_' + fs.name(file),
    depend_files: 'mutants' / table + '.txt', command: [python3, '-B', files('../tools/mutants'), 'plant', 'src' / file, '@OUTPUT@'])}
endforeach

engine_mem_dep = declare_dependency(include_directories: test_inc, dependencies: layers_dep,
  link_with: static_library('engine_mem', 'store/engine_mem.c', dependencies: layers_dep, include_directories: test_inc))

subdir('sim')
subdir('base')
subdir('paxos')
subdir('txn')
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
subdir('object_store')
subdir('node')
subdir('host')
subdir('real')
subdir('fuzz')
subdir('docs')
subdir('tools')
