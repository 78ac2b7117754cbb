# Two libraries: the log, and the group's key-value space on its engine.
log_lib = static_library('synod_log',
  files('log.c', 'log_gc.c', 'log_index.c', 'log_print.c', 'log_read.c', 'log_scan.c', 'record.c'),
  include_directories: inc, dependencies: [base_dep])
log_dep = declare_dependency(link_with: log_lib, dependencies: [base_dep])

space_lib = static_library('synod_space',
  files('space.c', 'merge.c', 'ranges.c', 'table.c', 'tree.c', 'slab.c', 'cache.c', 'mem.c', 'rocks.c', 'rocks_mend.c', 'rocks_reclaim.c', 'rocks_fs.cc'),
  include_directories: inc, dependencies: [base_dep, rocksdb, threads])
space_dep = declare_dependency(link_with: space_lib, dependencies: [base_dep, rocksdb, threads])
