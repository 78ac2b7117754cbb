# synod-demo, which `make run` starts. It runs from the source tree and is not installed.
demo_sources = files(
  'bank.c', 'check.c', 'dask.c', 'example.c', 'failover.c', 'jobs.c', 'loader.c', 'output.c',
  'packages.c', 'queue.c', 'restore.c', 'scaling.c', 'script.c', 'search.c', 'types.c', 'writer.c')
demo_lib = static_library('synod_demo', demo_sources, dependencies: [cli_dep, ring_dep])
demo_dep = declare_dependency(link_with: demo_lib, dependencies: [cli_dep, ring_dep])
