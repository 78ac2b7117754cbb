# Tests of archives alone, and on simulated clusters.
foreach name, part : {
  'unit_archive': [['test_archive.c', 'test_archive_model.c', 'test_backup_time.c', 'test_replay.c', 'test_value_check.c', 'test_verify.c'],
    [declare_dependency(link_with: backup_cli_lib), archive_dep, engine_mem_dep, target_dep, cli_dep, cmocka]],
  'unit': [['test_backup.c', 'test_promotion.c', 'test_remedies_backup.c', 'test_restore_layout.c', 'test_standby.c',
    'test_standby_batch.c', 'test_standby_targets.c'], remedy_dep],
}
  program = executable(name, part[0], dependencies: part[1])
  foreach file : part[0]
    test('backup/' + file, program, args: file, kwargs: unit_test)
  endforeach
endforeach

# The job backup also runs restore_long.py.
foreach name, more : {'backup_cli': ['--io', 'epoll'], 'partial_restore': [], 'restore': [], 'standby': [], 'standby_load': []}
  test('real/' + name, python3, args: [files(name + '.py'), synod, more],
    kwargs: real_test + {'suite': ['real', name == 'restore' ? 'sanitized-long' : []]})
endforeach
