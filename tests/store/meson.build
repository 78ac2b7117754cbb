foreach name : ['memtable', 'layers', 'layers_model', 'rocks', 'rocks_fs']
  test('store_' + name, executable('test_store_' + name, 'test_' + name + '.c', include_directories: test_inc,
    dependencies: [space_dep, cmocka]), suite: 'unit', timeout: 120)
endforeach
test('store_reclaim', executable('test_store_reclaim', 'test_reclaim.c', planted, include_directories: test_inc,
  dependencies: [space_dep, cmocka]), suite: 'unit', timeout: 300)
