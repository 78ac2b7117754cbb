# Tests of src/backup.
foreach name : ['archive', 'archive_model', 'replay']
  test(name, executable('test_' + name, 'test_' + name + '.c', mutant_env, include_directories: test_inc,
    dependencies: [backup_dep, cmocka]), suite: 'unit', timeout: 120)
endforeach
