# Two libraries: the write-ahead log, and a group's storage layers (memtables on top of the storage
# engine).
wal_lib = static_library('synod_wal',
  files('wal.c', 'wal_cipher.c', 'wal_end.c', 'wal_gc.c', 'wal_index.c', 'wal_print.c', 'wal_read.c', 'wal_retained.c', 'wal_scan.c', 'wal_record.c'),
  include_directories: inc, dependencies: crypto_dep)
wal_dep = declare_dependency(link_with: wal_lib, dependencies: crypto_dep)

layers_lib = static_library('synod_layers',
  files('layers.c', 'layers_pin.c', 'layers_flush.c', 'layers_check.c', 'merge_iter.c', 'ranges.c', 'range_set.c', 'clear.c', 'memtable.c', 'btree.c', 'slab.c', 'cache.c', 'fetch.c', 'engine_rocks.c', 'engine_rocks_read.c', 'engine_rocks_ingest.c', 'engine_rocks_space.c', 'engine_rocks_damage.c', 'engine_rocks_planes.c', 'rocks_own_file.c', 'rocks_repair.c', 'rocks_reclaim.c', 'rocks_erase.c', 'rocks_merge.c', 'rocks_pieces.c', 'rocks_planes.c', 'rocks_views.c', 'rocks_calls.cc', 'rocks_classes.cc', 'rocks_due.cc', 'rocks_fs.cc', 'rocks_gate.cc', 'rocks_manifest.cc', 'rocks_crypt.cc', 'rocks_salvage.cc', 'rocks_stand_in.cc'),
  c_args: lto_args, include_directories: inc, dependencies: [base_dep, crypto_dep, rocksdb, threads])
layers_dep = declare_dependency(link_with: layers_lib, dependencies: [base_dep, crypto_dep, rocksdb, threads])
