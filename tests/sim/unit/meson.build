# The tests of the simulator's own parts, and its seeds.
unit_files = ['test_bank.c', 'test_check.c', 'test_cycles.c', 'test_jobs.c', 'test_serial.c', 'test_world.c']
unit = executable('unit', unit_files, dependencies: [sim_dep, cmocka])
foreach file : unit_files
  test('sim/' + file, unit, args: file, kwargs: unit_test)
endforeach
# This file uses the fixture of tests/redis, whose names collide with those of the simulated world.
test('sim/test_model.c', executable('unit_model', 'test_model.c', 'model.c', dependencies: [world_dep, sim_reply_dep]),
  args: 'test_model.c', kwargs: unit_test)

# SIM_SEEDS sets the number of seeds (default 25). Some seeds run twice to check that the
# simulation is deterministic.
test('sim', find_program('../run-seeds'), args: [synod_sim], suite: 'sim', timeout: 1200, priority: 1)

test('synod-check', find_program('test_check_main'), args: [synod_check], suite: 'unit')
