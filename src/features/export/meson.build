export_lib = static_library('synod_export',
  'columns.c', 'export.c', 'migrate.c', 'migrate_args.c', 'rows.c', 'snapshot.c', 'sync.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: export_lib, dependencies: node_dep)

export_cli_lib = static_library('synod_export_cli',
  'cli/dump_file.c', 'cli/export_cmd.c', 'cli/exporter.c',
  dependencies: [cli_dep, node_dep])
cli_extensions += declare_dependency(link_whole: export_cli_lib)
