test('json/test_path.c', executable('unit', 'test_path.c', dependencies: [json_dep, cmocka]), args: 'test_path.c',
  kwargs: unit_test)
