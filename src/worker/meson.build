# Sandboxed processes for untrusted code and data, and the server that forks them.
worker_lib = static_library('synod_worker',
  'fork_server.c', 'restore_worker.c', 'worker_sandbox.c',
  dependencies: [rdb_dep, seccomp, threads])
worker_dep = declare_dependency(link_with: worker_lib, dependencies: [rdb_dep, seccomp, threads])
