# A job's state machine, stored record and spec, and the record stream that a task reads. This
# library does no I/O (tools/purity checks that).
job_lib = static_library('synod_jobs', 'job_state.c', 'job_plan.c', 'job_record.c', 'records.c', 'spec_codec.c', 'spec.c', include_directories: inc,
  dependencies: [base_dep])
job_dep = declare_dependency(link_with: job_lib, dependencies: [base_dep])

# LuaJIT with renamed symbols, because its own collide with those of the Lua 5.1 that runs scripts.
luajit_renamed = custom_target('luajit_renamed',
  input: luajit.get_variable('libdir') / 'libluajit-5.1.a', output: ['libluajit_renamed.a', 'luajit_names.h'],
  command: [find_program('task/rename-luajit'), find_program('nm'), find_program('objcopy'), '@INPUT@', '@OUTPUT@'])

# Record processing inside a task: the built-in queries and user-supplied Lua.
task_lib = static_library('synod_task', 'task/aggregate.c', 'task/agg_numbers.c', 'task/agg_distinct.c', 'task/agg_quantiles.c', 'task/agg_histogram.c',
  'task/agg_group.c', 'task/agg_rows.c', 'task/sorter.c', 'task/spill_file.c', 'task/task_value.c', 'task/lua_sandbox.c', 'task/lua_task.c', 'task/task_run.c',
  'task/agg_document.c', 'task/lua_advice.c', 'task/lua_value.c', '../../script/json.c', '../../script/msgpack.c', luajit_renamed[1],
  c_args: ['-include', luajit_renamed[1].full_path()], link_with: luajit_renamed[0],
  include_directories: inc, dependencies: [job_dep, json_dep, crypto_dep, luajit.partial_dependency(compile_args: true), libm])
task_dep = declare_dependency(link_with: task_lib, dependencies: [job_dep, json_dep, crypto_dep, libm, cc.find_library('dl')])

# The worker process that runs a task, and the code in the node that controls it.
worker_lib = static_library('synod_worker', 'task/worker.c', '../../worker/fork_server.c', 'task/worker_main.c', '../../worker/worker_sandbox.c', '../../worker/restore_worker.c', 'task/engine.c', 'task/output.c', include_directories: inc,
  dependencies: [task_dep, rdb_dep, seccomp, threads])
worker_dep = declare_dependency(link_with: worker_lib, dependencies: [task_dep, rdb_dep, seccomp])
