unit_files = ['test_driving.c', 'test_layout_rules.c', 'test_placement.c', 'test_ring.c', 'test_shares.c',
  'test_zone_rules.c']
unit = executable('unit', unit_files, dependencies: [ring_dep, cmocka])
foreach file : unit_files
  test('ring/' + file, unit, args: file, kwargs: unit_test)
endforeach
