unit_files = ['test_bank.c', 'test_check.c', 'test_cycles.c', 'test_jobs.c', 'test_serial.c', 'test_world.c']
unit = executable('unit', unit_files, dependencies: [node_extensions, sim_dep, cmocka])
foreach file : unit_files
  test('sim/' + file, unit, args: file, kwargs: unit_test)
endforeach
# This file uses the fixture of tests/redis, whose names collide with those of the simulated world.
test('sim/test_model.c', executable('unit_model', 'test_model.c', 'model.c', dependencies: [node_extensions, world_dep, sim_reply_dep]),
  args: 'test_model.c', kwargs: unit_test)

test('synod-check', find_program('test_check_main'), args: [synod_check], suite: 'unit')
