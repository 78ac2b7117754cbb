job_worker = executable('job_worker', 'job_worker.c', link_whole: [task_worker_lib, worker_lib], dependencies: task_dep)
job_test = unit_test + {'depends': job_worker,
  'env': {'JOB_WORKER': job_worker.full_path(), 'SOURCE_ROOT': meson.project_source_root()}}

# Tests of the parts alone, of the commands on one view, and on simulated clusters. The names of their
# fixtures collide.
foreach name, part : {
  'unit_parts': [['test_aggregate.c', 'test_engine.c', 'test_sorter.c', 'test_spec.c', 'test_spill_file.c', 'test_state.c',
    'test_values.c', 'test_worker.c'], [declare_dependency(sources: ['job_world.c', 'worker_rig.c']), task_dep, cmocka, libm]],
  'unit_view': [['test_job_commands.c'], [node_extensions, world_dep]],
  'unit_cli': [['test_job_view.c'], [declare_dependency(link_with: jobs_cli_lib), node_features, cli_dep, cmocka]],
  'unit': [['test_job.c', 'test_job_rows.c', 'test_job_wire.c'], cluster_dep],
}
  program = executable(name, part[0], dependencies: part[1])
  foreach file : part[0]
    test('jobs/' + file, program, args: file, kwargs: job_test)
  endforeach
endforeach
test('jobs/test_job_task.c', executable('unit_job_task', 'test_job_task.c', dependencies: cluster_dep,
    link_args: '-Wl,--wrap=job_send,--wrap=router_send'),
  args: 'test_job_task.c', kwargs: job_test + {'suite': ['unit', 'ci']})

foreach name : ['job_cli', 'jobs', 'jobs_failover', 'jobs_faults', 'jobs_hostile', 'jobs_large']
  test('real/' + name, python3, args: [files(name + '.py'), synod], kwargs: real_test)
endforeach
test('cli-jobs', python3, suite: ['real', 'verify'], timeout: 300, args: [files('cli_jobs.py'), synod], env: real_test['env'])

# The default layout has one group.
foreach name : ['job_cli', 'jobs', 'jobs_hostile']
  test('default-layout/' + name, python3, args: [files(name + '.py'), synod, '--default-layout'],
    kwargs: real_test + {'suite': ['real', 'background']})
endforeach
test('default-layout/sample of jobs', python3, kwargs: real_test + {'suite': ['real', 'ci']},
  args: [files('jobs.py'), synod, '--default-layout', '--io', 'epoll', '--only', 'reads_a_consistent_snapshot'])
