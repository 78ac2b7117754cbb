host = static_library('synod_host',
  'host.c', 'conn.c', 'conn_queue.c', 'uring.c', 'epoll.c', 'files.c', 'file_pool.c', 'pool.c', 'fault.c', 'loop_stats.c', 'dns.c', 'tls.c', 'tls_conn.c',
  'io_thread.c', 'delay.c', 'thread_conn.c', 'conn_user.c',
  include_directories: inc, dependencies: [base_dep, uring, threads, ssl, crypto])
host_dep = declare_dependency(link_with: host, include_directories: inc, dependencies: [base_dep, uring, threads, ssl, crypto])
