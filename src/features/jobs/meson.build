# A job's state machine, stored record and spec, and the record stream that a task reads. This
# library does no I/O (tools/purity checks that).
job_lib = static_library('synod_jobs',
  'job_plan.c', 'job_record.c', 'job_state.c', 'records.c', 'spec.c', 'spec_codec.c',
  dependencies: base_dep)

# LuaJIT with renamed symbols, because its own collide with those of the Lua 5.1 that runs scripts.
luajit_renamed = custom_target('luajit_renamed',
  input: luajit.get_variable('libdir') / 'libluajit-5.1.a', output: ['libluajit_renamed.a', 'luajit_names.h'],
  command: [find_program('task/rename-luajit'), find_program('nm'), find_program('objcopy'), '@INPUT@', '@OUTPUT@'])

# Record processing inside a task: the built-in queries and user-supplied Lua.
task_lib = static_library('synod_task',
  'task/agg_distinct.c', 'task/agg_document.c', 'task/agg_group.c', 'task/agg_histogram.c', 'task/agg_numbers.c',
  'task/agg_quantiles.c', 'task/agg_rows.c', 'task/aggregate.c', 'task/lua_advice.c', 'task/lua_sandbox.c',
  'task/lua_task.c', 'task/lua_value.c', 'task/sorter.c', 'task/spill_file.c', 'task/task_run.c', 'task/task_value.c',
  '../../script/json.c', '../../script/msgpack.c', luajit_renamed[1],
  c_args: ['-include', luajit_renamed[1].full_path()], link_with: [luajit_renamed[0], job_lib],
  dependencies: [json_dep, crypto_dep, luajit.partial_dependency(compile_args: true), libm, cc.find_library('dl')])

# The worker process that runs a task, and the code that controls it.
task_worker_lib = static_library('synod_task_worker', 'task/engine.c', 'task/output.c', 'task/worker.c', 'task/worker_main.c',
  link_with: task_lib, dependencies: worker_dep)
task_dep = declare_dependency(link_with: task_worker_lib, dependencies: [worker_dep, crypto_dep])

jobs_lib = static_library('synod_jobs_node',
  'job.c', 'job_rows.c',
  'node/command.c', 'node/compute.c', 'node/effects.c', 'node/fetch.c', 'node/gather.c', 'node/inspect.c',
  'node/jobs.c', 'node/output.c', 'node/owner.c', 'node/ranges.c', 'node/results.c', 'node/rows.c', 'node/stage.c',
  'node/task.c', 'node/wire.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: jobs_lib, dependencies: [task_dep, node_dep])

jobs_cli_lib = static_library('synod_jobs_cli',
  'cli/job_args.c', 'cli/job_cmd.c', 'cli/job_print.c', 'cli/job_progress.c', 'cli/job_result.c', 'cli/job_run.c',
  'cli/job_sample.c', 'cli/job_sample_read.c', 'cli/job_view.c',
  dependencies: [cli_dep, node_dep])
cli_extensions += declare_dependency(link_whole: jobs_cli_lib)
