# The load generator. It adds `synod bench` to the program, as an extension would.
load_lib = static_library('synod_load', 'load/bench.c', 'load/bench_keys.c', 'load/bench_wire.c', 'load/histogram.c',
  include_directories: root_inc, dependencies: cli_dep)
load_dep = declare_dependency(link_whole: load_lib, include_directories: root_inc, dependencies: cli_dep)

executable('bench_etcd', 'etcd.c', 'etcd_wire.c', dependencies: [load_dep, jemalloc])
