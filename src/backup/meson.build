# The backup formats and the object store interface. The simulator runs this library, so it must not
# use files, the network or the clock (tools/purity).
backup_sources = files('object_store.c', 'object_memory.c')
backup_dependencies = [base_dep, zstd, crypto, threads]
backup_sources += files('replay.c', 'replay_batch.c', 'replay_txns.c', 'prefetch.c', 'value_check.c')
backup_dependencies += [shard_dep, redis_dep]
backup_sources += files('archive.c', 'data_object.c', 'index.c', 'summary.c', 'catalog.c', 'plan.c', 'verify.c')
backup_dependencies += [crypto_dep]
backup_sources += files('clock_shift.c', 'sizes.c', 'initial_layout.c')
backup_sources += files('scrub.c', 'dispute.c')
backup_sources += files('log_reader.c', 'standby_batch.c')
backup_sources += files('promotion.c', 'retirement.c')
backup_lib = static_library('synod_backup', backup_sources, include_directories: inc,
  dependencies: backup_dependencies)
backup_dep = declare_dependency(link_with: backup_lib, dependencies: backup_dependencies)

# The stores that do real I/O. libcurl is loaded at run time (http_client.h), so only its headers
# are needed here.
curl_headers = dependency('libcurl', version: '>= 7.88').partial_dependency(compile_args: true)
backup_target_dependencies = [backup_dep, crypto, jansson, dependency('dl')]
backup_target_lib = static_library('synod_backup_target',
  files('target.c', 'object_directory.c', 'object_s3.c', 's3_credentials.c', 's3_protocol.c',
    'http_client.c'),
  include_directories: inc, dependencies: [backup_target_dependencies, curl_headers])
backup_target_dep = declare_dependency(link_with: backup_target_lib,
  dependencies: backup_target_dependencies)
