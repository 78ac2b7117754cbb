sites_lib = static_library('synod_sites',
  'checkpoints.c', 'findings.c', 'rows.c', 'sites.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: sites_lib, dependencies: node_dep)
