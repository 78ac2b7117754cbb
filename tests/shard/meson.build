foreach t : ['view', 'effects_compact', 'wait_table', 'lock_table', 'remote_rows', 'shard', 'metadata', 'snapshot', 'split', 'replicas_model']
  test('shard_' + t, executable('test_' + t, 'test_' + t + '.c', include_directories: test_inc,
    dependencies: [shard_dep, redis_dep, cmocka]), suite: 'unit', timeout: 180)
endforeach
