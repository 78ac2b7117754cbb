# Two libraries, because the simulator runs only the first one (tools/purity).
crypto_lib = static_library('synod_crypto', 'aead.c', 'keyring.c', 'master_keys.c',
  include_directories: inc, dependencies: [base_dep, crypto, threads])
key_source_lib = static_library('synod_key_source', 'key_source.c',
  include_directories: inc, dependencies: base_dep)
crypto_dep = declare_dependency(link_with: [key_source_lib, crypto_lib],
  dependencies: [base_dep, crypto, threads])
