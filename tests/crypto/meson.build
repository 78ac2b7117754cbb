test('crypto', executable('test_crypto', 'test_crypto.c', include_directories: test_inc,
  dependencies: [crypto_dep, wal_rig_dep]), suite: 'unit')
