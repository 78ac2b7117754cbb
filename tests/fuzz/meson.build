# tools/fuzz links and runs the fuzzers, because they need clang and libFuzzer. They are compiled
# here too, so that a change of an interface cannot break them unnoticed.
static_library('fuzzers',
  'fuzz_backup.c', 'fuzz_commands.c', 'fuzz_handshake.c', 'fuzz_http.c', 'fuzz_json.c', 'fuzz_log.c',
  'fuzz_path.c', 'fuzz_rdb.c', 'fuzz_resp.c', 'fuzz_rules.c', 'fuzz_wire.c',
  include_directories: test_inc, dependencies: [node_dep, cmocka])
