unit_files = ['test_effects_compact.c', 'test_key_counts.c', 'test_lock_table.c', 'test_metadata.c',
  'test_remote_rows.c', 'test_replicas_model.c', 'test_shard.c', 'test_snapshot.c', 'test_split.c', 'test_view.c', 'test_wait_table.c']
unit = executable('unit', unit_files, dependencies: [shard_dep, engine_mem_dep, redis_dep, cmocka])
foreach file : unit_files
  test('shard/' + file, unit, args: file, kwargs: unit_test)
endforeach
