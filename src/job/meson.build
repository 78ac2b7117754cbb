# A job's state machine, stored record and spec, and the record stream that a task reads. This
# library does no I/O (tools/purity checks that).
job_lib = static_library('synod_job', 'job_state.c', 'job_plan.c', 'job_record.c', 'records.c', 'spec_codec.c', 'spec.c', include_directories: inc,
  dependencies: [base_dep])
job_dep = declare_dependency(link_with: job_lib, dependencies: [base_dep])

# LuaJIT with renamed symbols, because its own collide with those of the Lua 5.1 that runs scripts.
luajit_renamed = custom_target('luajit_renamed',
  input: luajit.get_variable('libdir') / 'libluajit-5.1.a', output: ['libluajit_renamed.a', 'luajit_names.h'],
  command: [find_program('rename-luajit'), find_program('nm'), find_program('objcopy'), '@INPUT@', '@OUTPUT@'])

# Record processing inside a task: the built-in queries and user-supplied Lua.
task_lib = static_library('synod_task', 'aggregate.c', 'agg_numbers.c', 'agg_distinct.c', 'agg_quantiles.c', 'agg_histogram.c',
  'agg_group.c', 'agg_rows.c', 'sorter.c', 'spill_file.c', 'task_value.c', 'lua_sandbox.c', 'lua_task.c', 'task_run.c',
  'agg_document.c', 'lua_advice.c', 'lua_value.c', '../script/json.c', '../script/msgpack.c', luajit_renamed[1],
  c_args: ['-include', luajit_renamed[1].full_path()], link_with: luajit_renamed[0],
  include_directories: inc, dependencies: [job_dep, json_dep, crypto_dep, luajit.partial_dependency(compile_args: true), libm])
task_dep = declare_dependency(link_with: task_lib, dependencies: [job_dep, json_dep, crypto_dep, libm, cc.find_library('dl')])

# The worker process that runs a task, and the code in the node that controls it.
worker_lib = static_library('synod_worker', 'worker.c', 'fork_server.c', 'worker_main.c', 'worker_sandbox.c', 'restore_worker.c', 'engine.c', 'output.c', include_directories: inc,
  dependencies: [task_dep, rdb_dep, seccomp, threads])
worker_dep = declare_dependency(link_with: worker_lib, dependencies: [task_dep, rdb_dep, seccomp])
