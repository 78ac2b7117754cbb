# Redis's dump format (RDB): a reader that converts dumps to plain commands, and primitives for
# writers. Independent of the command table and the store.
rdb_lib = static_library('synod_rdb', 'format.c', 'pack.c', 'read.c', 'stream.c', include_directories: inc, dependencies: [base_dep, lzf, libm])
rdb_dep = declare_dependency(link_with: rdb_lib, dependencies: [base_dep, lzf])
