job_worker = executable('job_worker', 'job_worker.c', dependencies: [worker_dep])
job_worker_env = {'JOB_WORKER': job_worker.full_path(), 'SOURCE_ROOT': meson.project_source_root()}

unit_files = ['test_aggregate.c', 'test_engine.c', 'test_sorter.c', 'test_spec.c', 'test_spill_file.c',
  'test_state.c', 'test_values.c', 'test_worker.c']
unit = executable('unit', unit_files, 'job_world.c', 'worker_rig.c', dependencies: [job_dep, task_dep, worker_dep,
  cmocka, libm])
foreach file : unit_files
  test('job/' + file, unit, args: file, env: job_worker_env, depends: job_worker, kwargs: unit_test)
endforeach
