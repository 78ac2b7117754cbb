# The code that does not run a node. synod, synod-sim and the tests link it.
cli_sources = files(
  'admin/diagram.c', 'admin/status.c', 'admin/status_erasure.c', 'admin/status_parse.c', 'admin/trace_diagram.c',
  'client.c',
  'local/cluster.c', 'local/cluster_secure.c', 'local/process.c', 'options.c', 'progress.c',
  'request.c', 'retry_client.c', 'scratch_dir.c', 'server/addresses.c', 'server/cgroup.c',
  'server/config.c', 'server/ambiguity.c', 'server/directives.c', 'server/redis_conf.c', 'server/logger.c', 'suggest.c',
  'table.c', 'terminal.c')
cli_dependencies = [base_dep, reply_parse_dep, jansson, ssl, crypto, utf8proc]
cli_lib = static_library('synod_cli', cli_sources, include_directories: inc, dependencies: cli_dependencies)
cli_dep = declare_dependency(link_with: cli_lib, dependencies: cli_dependencies)

# The subcommands of the synod program, which the top-level meson.build links.
cli_main = files(
  'admin/explain.c', 'admin/group_cmd.c', 'admin/health_cmd.c',
  'admin/key_cmd.c', 'admin/node_cmd.c', 'admin/recover_cmd.c',
  'admin/set_cmd.c', 'admin/wal_cmd.c', 'local/cluster_cmd.c',
  'completion.c', 'main.c', 'server/bugs.c', 'server/command_line.c',
  'server/audit_file.c', 'server/quarantine.c', 'server/quarantine_keys.c',
  'server/run.c', 'server/security.c',
  'server/encryption.c', 'server/rescue_file.c', 'server/redis_files.c', 'server/server_cmd.c',
  'server/fetch.c', 'server/lanes.c', 'server/supervisor.c')
cli_main += files('server/file_system.c', 'server/restore_dir.c')
cli_main += files('server/recover_dir.c', 'server/store_open.c')
cli_main += files('doctor/bundle.c', 'doctor/collect.c', 'doctor/doctor_cmd.c', 'doctor/report.c',
  'doctor/survey.c')
cli_main += files('lock_cmd.c', 'importer.c')
cli_main += files('server/host_file.c', 'server/machine_file.c', 'server/log_limit.c', 'server/check_cmd.c', 'server/start_check.c', 'init/authority.c', 'init/init_cmd.c')
