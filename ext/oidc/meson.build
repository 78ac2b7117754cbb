cjose = dependency('cjose')
oidc_lib = static_library('synod_oidc', 'feature.c', 'issuer.c', 'key_set.c', 'log_in.c', 'options.c', 'token.c',
  include_directories: root_inc, dependencies: [node_dep, cjose])
node_extensions += declare_dependency(link_whole: oidc_lib, dependencies: [node_dep, cjose])
