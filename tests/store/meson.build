foreach name : ['memtable', 'cache', 'clear', 'drop', 'fetch', 'layers', 'layers_model', 'rocks', 'rocks_fs']
  test('store_' + name, executable('test_store_' + name, 'test_' + name + '.c', include_directories: test_inc,
    dependencies: [layers_dep, cmocka]), suite: 'unit', timeout: 120)
endforeach
test('store_rocks_crypt', executable('test_store_rocks_crypt', 'test_rocks_crypt.c', include_directories: test_inc,
  dependencies: [layers_dep, wal_rig_dep]), suite: 'unit', timeout: 300)
test('store_reclaim', executable('test_store_reclaim', 'test_reclaim.c', include_directories: test_inc,
  dependencies: [layers_dep, cmocka]), suite: 'unit', timeout: 300)
test('store_erase', executable('test_store_erase', 'test_erase.c', include_directories: test_inc,
  dependencies: [layers_dep, cmocka]), suite: 'unit', timeout: 300)
