test('path', executable('test_path', 'test_path.c', include_directories: test_inc, dependencies: [json_dep, cmocka]),
  suite: 'unit')
