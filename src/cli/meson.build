# The program. Commands whose file is not there (yet) are left out; so are layers that do not define their dependency.
fs = import('fs')
cli_sources = files('options.c', 'client.c', 'local/process.c', 'local/cluster.c', 'local/cluster_secure.c', 'server/config.c', 'server/addresses.c', 'admin/status.c',
  '../demo/packages.c', '../demo/loader.c', 'bench/histogram.c', 'bench/bench_wire.c', 'bench/bench_keys.c', 'admin/status_parse.c', 'request.c', 'progress.c', '../demo/writer.c',
  'admin/diagram.c', 'admin/trace_diagram.c', 'retry_client.c', '../demo/example.c', 'job/job_view.c', 'job/job_progress.c', 'job/job_args.c', 'job/job_result.c', 'job/job_print.c',
  'server/cgroup.c', 'server/logger.c')
cli_main = files('main.c', 'local/cluster_cmd.c', 'server/server_cmd.c', 'server/run.c', 'server/bugs.c', 'server/security.c', 'server/quarantine.c', '../demo/demo.c', '../demo/failover.c', '../demo/scaling.c', '../demo/bank.c', '../demo/check.c', '../demo/jobs.c', '../demo/script.c', '../demo/types.c', '../demo/queue.c', '../demo/dask.c', 'bench/bench.c',
  'admin/node_cmd.c', 'admin/group_cmd.c', 'admin/recover_cmd.c', 'job/job_cmd.c', 'job/job_run.c', 'dump/dump_reader.c', 'dump/importer.c', 'dump/import_cmd.c', 'dump/dump_file.c', 'dump/exporter.c', 'dump/export_cmd.c')
cli_args = ['-DSYNOD_DATADIR="@0@"'.format(get_option('prefix') / get_option('datadir') / 'synod')]
cli_main += files('admin/explain.c', 'admin/wal_cmd.c', '../sim/main.c')
cli_args += ['-DWITH_EXPLAIN', '-DWITH_LOG', '-DWITH_SIM']

cli_deps = [base_dep, jansson, ssl, crypto]
foreach name : ['paxos_dep', 'ring_dep', 'store_dep', 'log_dep', 'shard_dep', 'redis_dep', 'node_dep', 'host_dep', 'sim_dep', 'worker_dep', 'rdb_dep']
  cli_deps += get_variable(name, [])
endforeach

# What the tests link: everything but main and the commands that need the rest of the tree.
cli_lib = static_library('synod_cli', cli_sources, c_args: cli_args, include_directories: inc, dependencies: [base_dep, jansson, ssl, crypto])
cli_dep = declare_dependency(link_with: cli_lib, include_directories: inc, dependencies: [base_dep, jansson, ssl, crypto])

synod = executable('synod', cli_main, c_args: cli_args, include_directories: inc, link_with: cli_lib,
  dependencies: cli_deps + [jemalloc], install: true)

# What `synod demo` loads where there is no apt-cache, and what it runs.
synod_data = get_option('datadir') / 'synod'
install_data('../../examples/data/packages.sample', install_dir: synod_data / 'data')

install_data('../../examples/locks.lua', install_dir: synod_data)
install_data('../../examples/sidekiq/jobs.rb', install_dir: synod_data / 'sidekiq')
