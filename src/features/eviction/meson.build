eviction_lib = static_library('synod_eviction',
  'data_limit.c', 'evict.c', 'ranking.c', 'rows.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: eviction_lib, dependencies: node_dep)
