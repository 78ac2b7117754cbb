unit_files = ['test_base.c', 'test_codec.c', 'test_input.c']
unit = executable('unit', unit_files, dependencies: [base_dep, cmocka])
foreach file : unit_files
  test('base/' + file, unit, args: file, kwargs: unit_test)
endforeach
