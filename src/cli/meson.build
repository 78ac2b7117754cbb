# The program. Commands whose file is not there (yet) are left out; so are layers that do not define their dependency.
fs = import('fs')
cli_sources = files('options.c', 'client.c', 'process.c', 'cluster.c', 'cluster_secure.c', 'server.c', 'addresses.c', 'status.c',
  'packages.c', 'loader.c', 'histogram.c', 'bench_wire.c', 'bench_keys.c', 'overview.c', 'ask.c', 'bar.c', 'writer.c',
  'picture.c', 'trace_picture.c', 'link.c', 'example.c', 'job_view.c', 'job_bars.c', 'job_words.c', 'job_result.c', 'job_print.c',
  'cgroup.c', 'logger.c')
cli_main = files('main.c', 'cluster_cmd.c', 'server_cmd.c', 'serve.c', 'bugs.c', 'guard.c', 'aside.c', 'demo.c', 'demo_kill.c', 'demo_ring.c', 'demo_bank.c', 'demo_check.c', 'demo_jobs.c', 'demo_script.c', 'demo_types.c', 'demo_queue.c', 'demo_dask.c', 'bench.c',
  'node_cmd.c', 'group_cmd.c', 'recover_cmd.c', 'job_cmd.c', 'job_run.c', 'dump_reader.c', 'importer.c', 'import_cmd.c', 'dump_file.c', 'exporter.c', 'export_cmd.c')
cli_args = ['-DSYNOD_DATADIR="@0@"'.format(get_option('prefix') / get_option('datadir') / 'synod')]
cli_main += files('explain.c', 'log.c', 'sim.c')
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
