history_lib = static_library('synod_history',
  'history.c', 'history_command.c', 'history_file.c', 'history_incident.c', 'history_report.c',
  'history_sample.c', 'history_trend.c',
  include_directories: root_inc, dependencies: node_dep)
node_extensions += declare_dependency(link_whole: history_lib, dependencies: node_dep)

history_cli_lib = static_library('synod_history_cli', 'history_cmd.c', include_directories: root_inc,
  dependencies: [cli_dep, node_dep])
cli_extensions += declare_dependency(link_whole: history_cli_lib)
