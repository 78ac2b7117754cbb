test('base/test_base.c', executable('unit', 'test_base.c', dependencies: [base_dep, cmocka]), args: 'test_base.c',
  kwargs: unit_test)
