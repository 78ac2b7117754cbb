unit_files = ['test_incident_remedies.c', 'test_incidents.c']
unit = executable('unit', unit_files, dependencies: remedy_dep)
foreach file : unit_files
  test('incidents/' + file, unit, args: file, kwargs: unit_test)
endforeach

test('real/applications', python3, args: [files('applications.py'), synod], kwargs: real_test)
