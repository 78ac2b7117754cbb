unit_files = ['test_eviction.c', 'test_ranking.c']
unit = executable('unit', unit_files, dependencies: cluster_dep)
foreach file : unit_files
  test('eviction/' + file, unit, args: file, kwargs: unit_test)
endforeach
