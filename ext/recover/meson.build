recover_lib = static_library('synod_recover', 'lost_records.c', 'recovery.c', 'recovery_txns.c',
  'remnant.c', 'remnant_trim.c', 'survivor.c', include_directories: root_inc, dependencies: node_dep)

recover_node_lib = static_library('synod_recover_node', 'discard.c', 'discard_command.c', 'value_rescue.c',
  include_directories: root_inc, dependencies: node_dep)
node_extensions += declare_dependency(link_whole: recover_node_lib, dependencies: node_dep)

recover_dependencies = [cli_dep, node_dep, layers_dep, host_dep, target_dep]
recover_cli_lib = static_library('synod_recover_cli', 'accept_loss.c', 'recover_cmd.c', 'recover_survey.c', 'repair_cmd.c',
  include_directories: root_inc, dependencies: recover_dependencies)
cli_extensions += declare_dependency(link_whole: recover_cli_lib, link_with: recover_lib,
  dependencies: recover_dependencies)
