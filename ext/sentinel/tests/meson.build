unit_files = ['test_sentinel.c']
unit = executable('unit', unit_files, dependencies: remedy_dep)
foreach file : unit_files
  test('sentinel/' + file, unit, args: file, kwargs: unit_test)
endforeach

test('real/client_modes', python3, args: [files('client_modes.py'), synod], kwargs: real_test)
test('real/sentinel', python3, args: [files('sentinel.py'), synod,
  '--node-modules', meson.project_build_root() / 'tests/real/npm'], kwargs: real_test)

test('docs-sentinel', python3, suite: ['real', 'verify', 'sentinel'], timeout: 900,
  args: ['-B', meson.project_source_root() / 'tests/docs/commands.py', synod,
    meson.project_source_root() / 'docs/how-to/sentinel.md'])
