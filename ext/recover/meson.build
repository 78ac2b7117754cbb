recover_lib = static_library('synod_recover', 'recovery.c', 'recovery_txns.c', 'survivor.c',
  include_directories: root_inc, dependencies: [backup_dep, wal_dep])

recover_dependencies = [cli_dep, node_dep, layers_dep, host_dep, backup_target_dep]
recover_cli_lib = static_library('synod_recover_cli', 'recover_cmd.c', 'recover_survey.c', 'repair_cmd.c',
  include_directories: root_inc, dependencies: recover_dependencies)
cli_extensions += declare_dependency(link_whole: recover_cli_lib, link_with: recover_lib,
  dependencies: recover_dependencies)
