# Scripts against a single group: their semantics, and hostile scripts.
unit_files = ['test_hostile.c', 'test_script.c']
unit = executable('unit', unit_files, dependencies: [world_dep, script_dep])
foreach file : unit_files
  test('script/' + file, unit, args: file, kwargs: unit_test)
endforeach
