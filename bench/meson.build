executable('bench_etcd', 'etcd.c', 'etcd_wire.c', dependencies: [cli_dep, jemalloc])
