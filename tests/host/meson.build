foreach name : ['conn', 'loop', 'files', 'psk', 'threads']
  program = executable('test_host_' + name, 'test_' + name + '.c', include_directories: test_inc, dependencies: [host_dep, cmocka])
  test('host_' + name, program, suite: 'unit', timeout: 120)
  if name == 'conn'
    test('host_conn_on_threads', program, env: ['SYNOD_TEST_IO_THREADS=2'], suite: 'unit', timeout: 120)
  endif
endforeach
test('host_dns', executable('test_host_dns', 'test_dns.c', include_directories: test_inc,
  dependencies: [host_dep, cmocka], link_args: '-Wl,--wrap=getaddrinfo'), suite: 'unit', timeout: 120)
executable('host_echo', '../../bench/host_echo.c', dependencies: host_dep, build_by_default: false)
