# Tests with real processes: the command line, clusters with and without faults, and real client
# libraries.
unit_sources = files('../../bench/etcd_wire.c', '../../src/cli/server/server_cmd.c',
  '../../src/cli/doctor/collect.c', '../../src/cli/doctor/report.c', '../../src/cli/doctor/survey.c')
unit_files = ['test_cgroup.c', 'test_cli.c', 'test_diagram.c', 'test_etcd_wire.c',
  'test_logger.c', 'test_redis_conf.c',
  'test_retry_client.c', 'test_server_start.c']
unit = executable('unit', unit_files, unit_sources, dependencies: [load_dep, cli_dep, node_features, script_dep, threads,
  cmocka])
foreach file : unit_files
  test('real/' + file, unit, args: file, kwargs: unit_test)
endforeach

if is_variable('synod')
  test('cli-redis', python3, suite: ['real', 'ci'], timeout: 120,
    args: [files('cli_redis.py'), synod, files('../../examples/data/packages.sample')])

  test('reference', python3, suite: ['check', 'ci'], timeout: 120, depends: [synod, config_reference, info_reference],
    args: [files('../../tools/reference'), '--check', meson.project_build_root()])

  read_files = executable('read-files', 'read_files.cc', 'read_files_keys.c', '../sim/checkers/wal_contents.c',
    include_directories: test_inc, dependencies: [host_dep, layers_dep, wal_dep])

  # The timeouts detect hangs, not slowness; each scenario also has its own.
  stand_in = shared_module('stand_in_module', 'stand_in_module.c', name_prefix: '', override_options: ['b_sanitize=none'])
  clock = shared_module('clock', 'clock.c', name_prefix: '', override_options: ['b_sanitize=none'])
  real_test += {'depends': [read_files, stand_in, object_drive]} # some scenarios find these beside synod
  real_tests = {
    'cluster': ['--io', 'both'],
    'command_line': ['--io', 'epoll'],
    'apps': ['--node-modules', meson.current_build_dir() / 'apps'],
    'idempotency': [],
    'follow': [],
    'operate': [],
    'auth': [],
    'history': is_variable('synod_check') ? ['--check', synod_check] : [],
    'failover': ['--node-modules', meson.current_build_dir() / 'npm'],
    'faults': ['--clock', clock],
    'cores': [],
    'crashes': [],
    'db_snapshots': [],
    'clients': ['--node-modules', meson.current_build_dir() / 'npm'],
    'doctor': ['--io', 'epoll', '--clock', clock],
    'elastic': [],
    'elastic_clients': ['--node-modules', meson.current_build_dir() / 'npm'],
    'encryption': [],
    'encrypted_files': [],
    'engines': [],
    'events': [],
    'basic_usage': [],
    'layout': [],
    'libraries': ['--io', 'epoll', '--clock', clock, '--node-modules', meson.current_build_dir() / 'npm'],
    'memory': [],
    'crowds': [],
    'object_stores': ['--io', 'epoll'],
    'outages': ['--clock', clock],
    'partitions': [],
    'installation': [],
    'peer_tls': [],
    'python_package': ['--io', 'epoll'],
    'queues': [],
    'redis_conf': [],
    'regions': [],
    'remedies': ['--io', 'epoll', '--clock', clock],
    'open_release': ['--io', 'epoll'],
    'restore_release': ['--io', 'epoll'],
    'scripts': [],
    'copies': [],
    'disk_rollback': [],
    'small': [],
    'snapshot_transfer': [],
    'soak': [],
    'spark': [],
    'tls': ['--io', 'both', '--node-modules', meson.current_build_dir() / 'npm'],
    'transactions': [],
    'transfers': [],
    'upgrade': [],
    'users': [],
    'container_cli': [],
    'seeds': [],
    'wide': ['--io', 'epoll'],
    'witness': [],
  }
  hiredis = dependency('hiredis', required: false)
  if hiredis.found()
    hiredis_client = executable('hiredis-client', '../clients/hiredis_client.c', dependencies: [hiredis])
    real_tests += {'clients': real_tests['clients'] + ['--hiredis', hiredis_client]}
  endif
  # These need only the server, and assert neither its memory use nor its speed.
  sanitized = ['transactions', 'scripts', 'snapshot_transfer']
  sanitized_long = ['cluster', 'idempotency', 'db_snapshots', 'users', 'follow', 'events', 'auth', 'witness',
    'encryption', 'disk_rollback']
  foreach name, more : real_tests
    tags = ['real', name in sanitized ? 'sanitized' : [], name in sanitized_long ? 'sanitized-long' : []]
    test('real/' + name, python3, args: [files(name + '.py'), synod, more], kwargs: real_test + {'suite': tags})
  endforeach

  test('real/interface', python3, args: [files('interface.py'), synod, '--io', 'epoll'],
    kwargs: real_test + {'depends': [config_reference, info_reference]})

  # The tests above fix their number of groups. These repeat some of them on the default layout, which
  # has one group. A text selects scenarios by name.
  foreach name, only : {'clients': '', 'apps': '', 'engines': '', 'queues': '', 'scripts': '',
      'tls': 'large_values', 'transactions': 'large_and_expired', 'memory': 'a_node_stays'}
    test('default-layout/' + name, python3, args: [files(name + '.py'), synod, real_tests[name], '--default-layout', '--only=' + only],
      kwargs: real_test + {'suite': ['real', 'background']})
  endforeach
  test('default-layout/sample of clients', python3, kwargs: real_test + {'suite': ['real', 'ci']},
    args: [files('clients.py'), synod, '--default-layout', '--io', 'epoll', '--only', 'redis_py_works'])
endif
