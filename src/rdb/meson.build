# Redis's RDB format: a reader that turns a dump into commands, and helpers for writing. It depends
# on neither the command table nor the store.
rdb_lib = static_library('synod_rdb', 'format.c', 'pack.c', 'read.c', 'stream.c', 'cbor.c', 'compact_hash.c', 'indexes.c',
  include_directories: inc, dependencies: [base_dep, lzf, libm])
rdb_dep = declare_dependency(link_with: rdb_lib, dependencies: [base_dep, lzf])
