incidents_lib = static_library('synod_incidents',
  'feature.c', 'findings.c', 'forecast.c', 'incidents.c', 'lock_holders.c', 'queue_growth.c',
  'suspects.c', 'workload.c',
  include_directories: root_inc, dependencies: node_dep)
node_extensions += declare_dependency(link_whole: incidents_lib, dependencies: node_dep)
