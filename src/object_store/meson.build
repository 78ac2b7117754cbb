# The interface, and a store in memory. The simulator runs this library, so it must not use files, the
# network or the clock (tools/purity).
object_store_lib = static_library('synod_object_store', 'object_memory.c', 'object_store.c', dependencies: base_dep)
object_store_dep = declare_dependency(link_with: object_store_lib, dependencies: [base_dep, threads])

# The stores that do real I/O. libcurl is loaded at run time (http_client.h), so only its headers
# are needed here.
curl_headers = dependency('libcurl', version: '>= 7.88').partial_dependency(compile_args: true)
target_dependencies = [object_store_dep, crypto_dep, jansson, dependency('dl')]
target_lib = static_library('synod_target',
  'http_client.c', 'object_directory.c', 'object_s3.c', 's3_credentials.c', 's3_protocol.c', 'target.c',
  dependencies: [target_dependencies, curl_headers])
target_dep = declare_dependency(link_with: target_lib, dependencies: target_dependencies)
