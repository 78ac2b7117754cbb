unit_files = ['test_cache.c', 'test_clear.c', 'test_drop.c', 'test_erase.c', 'test_fetch.c', 'test_inspect.c', 'test_layers.c',
  'test_layers_model.c', 'test_memtable.c', 'test_pieces.c', 'test_reclaim.c', 'test_rocks.c',
  'test_rocks_crypt.c', 'test_range_set.c', 'test_salvage.c']
unit = executable('unit', unit_files, dependencies: [engine_mem_dep, wal_rig_dep],
  link_args: '-Wl,--wrap=statvfs64')
foreach file : unit_files
  test('store/' + file, unit, args: file, kwargs: unit_test)
endforeach
# This file replaces usleep.
test('store/test_rocks_fs.c', executable('unit_rocks_fs', 'test_rocks_fs.c', dependencies: [layers_dep, cmocka]),
  args: 'test_rocks_fs.c', kwargs: unit_test)
