unit_files = ['test_console_json.c', 'test_console_session.c']
unit = executable('unit', unit_files, dependencies: remedy_dep)
foreach file : unit_files
  test('console/' + file, unit, args: file, kwargs: unit_test)
endforeach

test('real/console_api', python3, args: [files('console_api.py'), synod], kwargs: real_test + {'suite': ['real', 'sanitized-long']})

# tools/fuzz links and runs the fuzzer. This only keeps it compiling.
static_library('console_fuzzer', 'fuzz/fuzz_console.c', include_directories: test_inc, dependencies: node_dep)
