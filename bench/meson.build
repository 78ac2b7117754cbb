# Microbenchmarks. They are built only on request.
executable('bench_store', 'store.c', include_directories: inc, dependencies: [shard_dep, jemalloc],
  build_by_default: false)
executable('bench_placement', 'placement.c', include_directories: inc, dependencies: [ring_dep], build_by_default: false)
executable('job_bench', 'job_bench.c', include_directories: inc, dependencies: [task_dep], build_by_default: false)
executable('bench_etcd', 'etcd.c', 'etcd_wire.c', dependencies: [cli_dep, jemalloc])
