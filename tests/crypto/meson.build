test('crypto/test_crypto.c', executable('unit', 'test_crypto.c', dependencies: [crypto_dep, wal_rig_dep]), args:
  'test_crypto.c', kwargs: unit_test)
