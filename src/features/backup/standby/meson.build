standby_lib = static_library('synod_standby',
  'applier.c', 'fetch.c', 'log_reader.c', 'promotion.c', 'promotion_client.c', 'promotion_report.c', 'reload.c',
  'retirement.c', 'role.c', 'rows.c', 'standby.c', 'standby_batch.c', 'state.c', 'step_check.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: standby_lib, dependencies: node_dep)

# The formats and the replay, for programs that must not contain the tables of these two features.
archive_dep = declare_dependency(link_with: [backup_lib, standby_lib], dependencies: node_dep)
