# The shared fixture and the tests of the Redis layer.
world_lib = static_library('world', 'world.c', include_directories: test_inc, dependencies: [redis_dep, cmocka])
world_dep = declare_dependency(link_with: world_lib, include_directories: test_inc, dependencies: [redis_dep, cmocka])

foreach t : ['resp', 'reply', 'table', 'value_type', 'db_snapshot_walk', 'strings', 'counted_map', 'lists', 'hash', 'keys', 'cluster_map', 'idempotency', 'job', 'bitmaps', 'hll', 'sets', 'zsets', 'streams', 'geo', 'newer', 'feed_stream']
  test('redis_' + t, executable('test_' + t, 'test_' + t + '.c', dependencies: world_dep), suite: 'unit')
endforeach
test('redis_json', executable('test_json', 'test_json.c', dependencies: [world_dep, jansson]), suite: 'unit')

test('redis_vector', executable('test_vector', 'test_vector.c', dependencies: world_dep), suite: 'unit')

test('redis_record', executable('test_record', 'test_record.c', dependencies: world_dep), suite: 'unit')

# Sends the same random commands to redis-server and to synod. Skipped if redis-server is not
# installed.
redis_drive = executable('redis_drive', 'drive.c', dependencies: [world_dep, script_dep])
test('redis_differential', find_program('python3'), args: [files('differential.py'), redis_drive], suite: 'unit', timeout: 180)
# Every option in COMMAND DOCS of the installed servers: replies, events and resulting contents.
test('redis_options', find_program('python3'), args: [files('options.py'), redis_drive], suite: 'unit', timeout: 300)
# Every command against every type and encoding, in each key position.
test('redis_matrix', find_program('python3'), args: [files('matrix.py'), redis_drive], suite: 'unit', timeout: 300)
# COMMAND against Redis 8.8 and Valkey 9.1. Skipped unless `make test SUITE=compat` has installed them.
test('redis_command_info', find_program('python3'), args: [files('command_info.py'), redis_drive], suite: 'unit')

# Prints docs/reference/commands.md; with its path as argument, checks that it is up to date.
redis_reference = executable('redis_reference', 'reference.c', dependencies: redis_dep)
test('redis_reference', redis_reference, args: meson.project_source_root() / 'docs/reference/commands.md', suite: 'unit')

# Requests from the grammar of the command table. tools/fuzz runs the same sessions under libFuzzer.
heap_dep = declare_dependency(sources: files('heap.c'),
  link_args: '-Wl,--wrap=mem_alloc,--wrap=mem_zalloc,--wrap=mem_realloc,--wrap=mem_dup,--wrap=mem_free')
test('redis_fuzz', executable('test_fuzz', 'test_fuzz.c', 'session.c', link_with: grammar_lib,
  dependencies: [world_dep, script_dep, heap_dep]), suite: 'unit', timeout: 300)
test('redis_memory', executable('test_memory', 'test_memory.c', dependencies: [world_dep, script_dep, heap_dep]), suite: 'unit')
test('redis_aggregate', executable('test_aggregate', 'test_aggregate.c', dependencies: world_dep), suite: 'unit')
