test('erasure/test_erasure.c', executable('unit', 'test_erasure.c', dependencies: cluster_dep),
  args: 'test_erasure.c', kwargs: unit_test)

test('real/erasure', python3, args: [files('erasure.py'), synod], kwargs: real_test)
