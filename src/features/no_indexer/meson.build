no_indexer_lib = static_library('synod_no_indexer',
  'no_indexer.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: no_indexer_lib, dependencies: node_dep)
