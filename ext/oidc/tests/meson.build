unit_files = ['test_oidc.c', 'test_token.c']
unit = executable('unit', unit_files, 'fake_issuer.c', dependencies: remedy_dep)
foreach file : unit_files
  test('oidc/' + file, unit, args: file, kwargs: unit_test)
endforeach

test('real/token_login', python3, args: [files('token_login.py'), synod], kwargs: real_test)

# tools/fuzz links and runs the fuzzer. This only keeps it compiling.
static_library('oidc_fuzzer', 'fuzz/fuzz_token.c', include_directories: test_inc, dependencies: [base_dep, cjose])

sim_extensions += declare_dependency(dependencies: [sim_dep, cjose], link_whole: static_library('synod_oidc_sim',
  'sim/holders.c', 'fake_issuer.c', include_directories: test_inc, dependencies: [sim_dep, cjose]))
sim_modes += 'oidc'
sim_common_cases += ['oidc_logins', 'oidc_waiting_renewals', 'oidc_ended_connections']
