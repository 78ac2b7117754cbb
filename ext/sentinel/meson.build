sentinel_lib = static_library('synod_sentinel', 'sentinel.c', 'sentinel_events.c', 'sentinel_master.c',
  'sentinel_port.c', 'sentinel_tables.c',
  include_directories: root_inc, dependencies: node_dep)
node_extensions += declare_dependency(link_whole: sentinel_lib, dependencies: node_dep)
