unit_files = ['test_history.c', 'test_history_findings.c', 'test_history_trend.c']
unit = executable('unit', unit_files, dependencies: remedy_dep)
foreach file : unit_files
  test('history/' + file, unit, args: file, kwargs: unit_test)
endforeach

test('real/timeline', python3, args: [files('timeline.py'), synod], kwargs: real_test)
