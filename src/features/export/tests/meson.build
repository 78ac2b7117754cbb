unit_files = ['test_columns.c', 'test_migrate.c']
unit = executable('unit', unit_files, dependencies: cluster_dep)
foreach file : unit_files
  test('export/' + file, unit, args: file, kwargs: unit_test)
endforeach

foreach name : ['columns', 'dump_round_trips', 'dumps']
  test('real/' + name, python3, args: [files(name + '.py'), synod], kwargs: real_test)
endforeach
test('default-layout/dumps', python3, args: [files('dumps.py'), synod, '--default-layout'],
  kwargs: real_test + {'suite': ['real', 'background']})
