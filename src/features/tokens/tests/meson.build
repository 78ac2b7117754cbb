test('tokens/test_token_limits.c', executable('unit', 'test_token_limits.c', dependencies: cluster_dep),
  args: 'test_token_limits.c', kwargs: unit_test)
