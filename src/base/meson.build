# xxHash's inline functions do not compile at -Og, so this library needs hot_args.
base = static_library('synod_base',
  'timer.c', 'base.c', 'buf.c', 'bytes.c', 'crash.c', 'date.c', 'fiber.c', 'fields.c', 'glob.c', 'hash.c', 'input.c', 'key_table.c', 'map.c', 'prng.c',
  'mutant.c', 'quantity.c', 'io.c', 'shared_buf.c', 'shared_queue.c',
  c_args: [lto_args, hot_args, cc.has_function('XXH3_64bits_withSeed_dispatch', dependencies: xxhash) ? ['-DWITH_XXH_DISPATCH'] : []],
  implicit_include_directories: false, # <assert.h> must not find base/assert.h
  include_directories: inc, dependencies: [xxhash, libm])
base_dep = declare_dependency(link_with: base, include_directories: inc, dependencies: [xxhash, libm])
