test('tools', python3, args: ['-B', files('test_tools.py')], kwargs: check_test)
test('linters', python3, args: ['-B', files('test_lint.py')], suite: 'verify', timeout: 300)

# The checks of the sources.
tools = meson.project_source_root() / 'tools'
test('format', find_program(tools / 'format'), args: '--check', suite: ['check', 'verify'], timeout: 300)
test('tidy', python3, args: ['-B', tools / 'tidy', '--text'], priority: 1, kwargs: check_test)
test('tidy with headers', python3, args: ['-B', tools / 'tidy'], suite: 'verify', timeout: 300)
test('remedies', python3, args: ['-B', tools / 'remedies'], kwargs: check_test)
test('mutant tables', python3, args: ['-B', tools / 'mutants', 'check'], kwargs: check_test)
if get_option('b_sanitize') == 'none' # a sanitizer adds symbols
  foreach name : ['purity', 'layers']
    test(name, python3, args: ['-B', tools / name, meson.project_build_root()], depends: [synod, sim_lib], kwargs: check_test)
  endforeach
  test('system libraries', find_program(tools / 'system-libraries'), args: synod, kwargs: check_test)
endif
