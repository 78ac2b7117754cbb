# The pure parts of jobs: the state machine, the job record, the specification and the input record
# format.
job_lib = static_library('synod_job', 'job_state.c', 'job_plan.c', 'job_record.c', 'records.c', 'spec_codec.c', 'spec.c', include_directories: inc,
  dependencies: [base_dep])
job_dep = declare_dependency(link_with: job_lib, dependencies: [base_dep])

# LuaJIT with renamed symbols, because its own names clash with those of Lua 5.1, which runs
# scripts.
luajit_renamed = custom_target('luajit_renamed',
  input: luajit.get_variable('libdir') / 'libluajit-5.1.a', output: ['libluajit_renamed.a', 'luajit_names.h'],
  command: [find_program('rename-luajit'), find_program('nm'), find_program('objcopy'), '@INPUT@', '@OUTPUT@'])

# Task execution: the built-in queries and user Lua code.
task_lib = static_library('synod_task', 'aggregate.c', 'agg_numbers.c', 'agg_distinct.c', 'agg_quantiles.c', 'agg_histogram.c',
  'agg_group.c', 'agg_rows.c', 'hash_table.c', 'sorter.c', 'task_value.c', 'lua_sandbox.c', 'lua_task.c', 'task_run.c', luajit_renamed[1],
  c_args: ['-include', luajit_renamed[1].full_path()], link_with: luajit_renamed[0],
  include_directories: inc, dependencies: [job_dep, luajit.partial_dependency(compile_args: true), libm])
task_dep = declare_dependency(link_with: task_lib, dependencies: [job_dep, libm, cc.find_library('dl')])

# The worker process that runs a task, and the code that controls it from the node.
worker_lib = static_library('synod_worker', 'worker.c', 'fork_server.c', 'worker_main.c', 'worker_sandbox.c', 'restore_worker.c', 'engine.c', 'output.c', include_directories: inc,
  dependencies: [task_dep, rdb_dep, seccomp, threads])
worker_dep = declare_dependency(link_with: worker_lib, dependencies: [task_dep, rdb_dep, seccomp])
