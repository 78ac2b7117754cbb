erasure_lib = static_library('synod_erasure',
  'coordinator.c', 'erase.c', 'erasure.c', 'findings.c', 'pass.c', 'rows.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: erasure_lib, dependencies: node_dep)

erasure_cli_lib = static_library('synod_erasure_cli',
  'erase_cmd.c',
  dependencies: [cli_dep, node_dep])
cli_extensions += declare_dependency(link_whole: erasure_cli_lib)
