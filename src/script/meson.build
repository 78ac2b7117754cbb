# Lua scripts and functions. They run in one Lua 5.1 state and access data through views
# (shard/view.h).
script_lib = static_library('synod_script',
  'engine.c', 'cache.c', 'sandbox.c', 'safe_stdlib.c', 'api.c', 'key_discovery.c', 'convert.c', 'library.c', 'library_state.c', 'bytecode.c', 'json.c', 'msgpack.c', 'struct.c', 'bit.c', 'match.c',
  include_directories: inc, dependencies: [base_dep, redis_dep, lua, libm, zstd])
script_dep = declare_dependency(link_with: script_lib, dependencies: [base_dep, redis_dep, lua, libm, zstd])
