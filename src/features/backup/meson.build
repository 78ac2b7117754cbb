# The backup formats and the object store interface. The simulator runs this library, so it must not
# use files, the network or the clock (tools/purity).
backup_sources = files('../../object_store/object_store.c', '../../object_store/object_memory.c')
backup_dependencies = [base_dep, zstd, crypto, threads]
backup_sources += files('archive/replay.c', 'archive/replay_batch.c', 'archive/replay_txns.c', 'archive/prefetch.c', 'archive/value_check.c')
backup_dependencies += [shard_dep, redis_dep]
backup_sources += files('archive/archive.c', 'archive/data_object.c', 'archive/index.c', 'archive/summary.c', 'archive/catalog.c', 'archive/plan.c', 'archive/verify.c')
backup_dependencies += [crypto_dep]
backup_sources += files('archive/clock_shift.c', 'archive/sizes.c', '../../node/cluster/initial_layout.c')
backup_sources += files('archive/scrub.c', 'archive/dispute.c')
backup_sources += files('standby/log_reader.c', 'standby/standby_batch.c')
backup_sources += files('standby/promotion_client.c', 'standby/retirement.c')
backup_lib = static_library('synod_backup', backup_sources, include_directories: inc,
  dependencies: backup_dependencies)
backup_dep = declare_dependency(link_with: backup_lib, dependencies: backup_dependencies)

# The stores that do real I/O. libcurl is loaded at run time (http_client.h), so only its headers
# are needed here.
curl_headers = dependency('libcurl', version: '>= 7.88').partial_dependency(compile_args: true)
backup_target_dependencies = [backup_dep, crypto, jansson, dependency('dl')]
backup_target_lib = static_library('synod_backup_target',
  files('../../object_store/target.c', '../../object_store/object_directory.c', '../../object_store/object_s3.c', '../../object_store/s3_credentials.c', '../../object_store/s3_protocol.c',
    '../../object_store/http_client.c'),
  include_directories: inc, dependencies: [backup_target_dependencies, curl_headers])
backup_target_dep = declare_dependency(link_with: backup_target_lib,
  dependencies: backup_target_dependencies)
