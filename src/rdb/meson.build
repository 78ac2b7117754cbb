# Redis's dump format: read as plain commands, and what a writer needs. Knows no command table and no store.
rdb_lib = static_library('synod_rdb', 'format.c', 'pack.c', 'read.c', 'stream.c', include_directories: inc, dependencies: [base_dep, lzf, libm])
rdb_dep = declare_dependency(link_with: rdb_lib, dependencies: [base_dep, lzf])
