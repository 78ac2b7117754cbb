tokens_lib = static_library('synod_tokens',
  'findings.c', 'rows.c', 'scan.c', 'tokens.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: tokens_lib, dependencies: node_dep)
