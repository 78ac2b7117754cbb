test('world', executable('test_world', 'test_world.c', include_directories: test_inc, dependencies: [sim_world_dep, cmocka]),
  suite: 'unit')

# SIM_SEEDS sets the number of seeds (default 25). Some seeds run twice to check that the
# simulation is deterministic.
test('sim', find_program('run-seeds'), args: [synod_sim], suite: 'sim', timeout: 1200, priority: 1)

test('check', executable('test_check', 'test_check.c', include_directories: test_inc, dependencies: [check_dep, cmocka]),
  suite: 'unit')
test('bank', executable('test_bank', 'test_bank.c', include_directories: test_inc, dependencies: [check_dep, cmocka]),
  suite: 'unit')
test('model', executable('test_model', 'test_model.c', 'model.c', include_directories: test_inc, dependencies: [world_dep, sim_reply_dep]), suite: 'unit')
test('jobs_check', executable('test_jobs_check', 'test_jobs.c', include_directories: test_inc, dependencies: [check_dep, cmocka]),
  suite: 'unit')
test('cycles', executable('test_cycles', 'test_cycles.c', include_directories: test_inc, dependencies: [check_dep, cmocka]),
  suite: 'unit')
test('serial', executable('test_serial', 'test_serial.c', include_directories: test_inc, dependencies: [sim_dep, cmocka]),
  suite: 'unit')
test('synod-check', find_program('test_check_main'), args: [synod_check], suite: 'unit')
