test('ring', executable('test_ring', 'test_ring.c', include_directories: test_inc, dependencies: [ring_dep, cmocka]),
  suite: 'unit')
test('placement', executable('test_placement', 'test_placement.c', include_directories: test_inc,
  dependencies: [ring_dep, cmocka]), suite: 'unit', timeout: 180)
test('placement_driver', executable('test_driving', 'test_driving.c', include_directories: test_inc,
  dependencies: [ring_dep, cmocka]), suite: 'unit')
test('layout_rules', executable('test_layout_rules', 'test_layout_rules.c', include_directories: test_inc,
  dependencies: [ring_dep, cmocka]), suite: 'unit')
test('shares', executable('test_shares', 'test_shares.c', include_directories: test_inc, dependencies: [ring_dep, cmocka]),
  suite: 'unit')
test('zone_rules', executable('test_zone_rules', 'test_zone_rules.c', include_directories: test_inc,
  dependencies: [ring_dep, cmocka]), suite: 'unit', timeout: 120)
