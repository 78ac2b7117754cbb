unit_files = ['test_conn.c', 'test_files.c', 'test_loop.c', 'test_psk.c', 'test_threads.c']
unit = executable('unit', unit_files, dependencies: [host_dep, cmocka])
foreach file : unit_files
  test('host/' + file, unit, args: file, kwargs: unit_test)
endforeach
test('host/conn_on_threads', unit, args: 'test_conn.c', env: {'SYNOD_TEST_IO_THREADS': '2'}, kwargs: unit_test)
test('host/test_dns.c', executable('unit_dns', 'test_dns.c', dependencies: [host_dep, cmocka],
  link_args: '-Wl,--wrap=getaddrinfo'),
  args: 'test_dns.c', kwargs: unit_test)
