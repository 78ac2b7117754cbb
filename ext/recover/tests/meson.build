unit = executable('unit', 'test_discard.c', 'test_recovery.c', 'test_sources.c', link_with: recover_lib, dependencies: [remedy_dep, cli_dep])
test('recover/test_discard.c', unit, args: 'test_discard.c', kwargs: unit_test)
test('recover/test_recovery.c', unit, args: 'test_recovery.c', kwargs: unit_test)
test('recover/test_sources.c', unit, args: 'test_sources.c', kwargs: unit_test)

test('real/recovery', python3, args: [files('recovery.py'), synod, '--io', 'epoll'], kwargs: real_test)
test('real/damage', python3, args: [files('damage.py'), synod, '--io', 'epoll'], kwargs: real_test)
test('real/repair', python3, args: [files('repair.py'), synod, '--io', 'epoll'], kwargs: real_test)
