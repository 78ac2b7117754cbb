# The shared fixture and the tests of the Redis layer.
world_lib = static_library('world', 'world.c', include_directories: test_inc, dependencies: [redis_dep, cmocka])
world_dep = declare_dependency(link_with: world_lib, include_directories: test_inc, dependencies: [redis_dep, cmocka])

unit_files = ['test_bitmaps.c', 'test_cluster_map.c', 'test_counted_map.c',
  'test_db_snapshot_walk.c', 'test_feed_stream.c', 'test_geo.c', 'test_hash.c', 'test_hll.c', 'test_idempotency.c',
  'test_json.c', 'test_keys.c', 'test_lists.c', 'test_newer.c', 'test_order.c', 'test_reply.c',
  'test_resp.c', 'test_sets.c', 'test_streams.c', 'test_strings.c', 'test_table.c', 'test_value_type.c',
  'test_zsets.c']
unit = executable('unit', unit_files, dependencies: [node_extensions, world_dep, jansson])
foreach file : unit_files
  test('redis/' + file, unit, args: file, kwargs: unit_test)
endforeach

# Sends the same random commands to redis-server and to synod. Skipped if redis-server is not
# installed.
redis_drive = executable('redis_drive', 'drive.c', dependencies: [node_extensions, world_dep, script_dep])
test('redis_differential', python3, args: [files('differential.py'), redis_drive], suite: ['unit', 'ci'], timeout: 180)
# Every option in COMMAND DOCS of the installed servers: replies, events and resulting contents.
test('redis_options', python3, args: [files('options.py'), redis_drive], suite: ['unit', 'ci'], timeout: 300)
# Every command against every type and encoding, in each key position.
test('redis_matrix', python3, args: [files('matrix.py'), redis_drive], suite: ['unit', 'ci'], timeout: 300)
# COMMAND against Redis 8.8 and Valkey 9.1. Skipped unless `make test JOB=compat` has installed them.
test('redis_command_info', python3, args: [files('command_info.py'), redis_drive], suite: ['unit', 'ci'])

# Prints docs/reference/commands.md; with its path as argument, checks that it is up to date.
redis_reference = executable('redis_reference', 'reference.c', dependencies: [node_extensions, redis_dep])
if extensions.length() > 0
  test('redis_reference', redis_reference, args: meson.project_source_root() / 'docs/reference/commands.md', suite: 'unit')
endif

# These files count allocations. test_fuzz.c sends requests from the grammar of the command table, and
# tools/fuzz runs the same sessions under libFuzzer.
heap_files = ['test_fuzz.c', 'test_memory.c']
unit_heap = executable('unit_heap', heap_files, 'heap.c', 'session.c', session_extensions, link_with: grammar_lib,
  dependencies: [node_extensions, world_dep, script_dep],
  link_args: '-Wl,--wrap=mem_alloc,--wrap=mem_zalloc,--wrap=mem_realloc,--wrap=mem_dup,--wrap=mem_free')
foreach file : heap_files
  test('redis/' + file, unit_heap, args: file, kwargs: unit_test + {'suite': ['unit', 'ci', file == 'test_fuzz.c' ? 'sanitized' : []]})
endforeach
