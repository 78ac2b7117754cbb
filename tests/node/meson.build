test('read_ahead', executable('test_read_ahead', 'test_read_ahead.c', include_directories: test_inc,
  dependencies: [node_dep, cmocka], link_args: '-Wl,--wrap=layers_pin_range'), suite: 'unit')
test('job_wire', executable('test_job_wire', 'test_job_wire.c', include_directories: test_inc, dependencies: [node_dep, cmocka]),
  suite: 'unit')
test('topics', executable('test_topics', 'test_topics.c', include_directories: test_inc, dependencies: [node_dep, cmocka]),
  suite: 'unit')
test('wire', executable('test_wire', 'test_wire.c', include_directories: test_inc, dependencies: [node_dep, cmocka]),
  suite: 'unit')
test('node_chunking', executable('test_chunking', 'test_chunking.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit')
test('node_identity', executable('test_identity', 'test_identity.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, cmocka]), suite: 'unit')
test('node_disk_rollback', executable('test_disk_rollback', 'test_disk_rollback.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_requests', executable('test_requests', 'test_requests.c', mutant_env, 'internal_requests.c', 'cluster.c', include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_clients', executable('test_clients', 'test_clients.c', 'cluster.c', include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_client_bus', executable('test_client_bus', 'test_client_bus.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_blocked', executable('test_blocked', 'test_blocked.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_membership', executable('test_membership', 'test_membership.c', 'internal_requests.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_server_commands', executable('test_server_commands', 'test_server_commands.c', 'cluster.c', include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_multi', executable('test_multi', 'test_multi.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_txn', executable('test_txn', 'test_txn.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_overload', executable('test_overload', 'test_overload.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_txn_interactive', executable('test_txn_interactive', 'test_txn_interactive.c', 'cluster.c', include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_readonly', executable('test_readonly', 'test_readonly.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_settings', executable('test_settings', 'test_settings.c', 'cluster.c', include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_trace', executable('test_trace', 'test_trace.c', 'cluster.c', include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_idempotency', executable('test_idempotency', 'test_idempotency.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_expiry', executable('test_expiry', 'test_expiry.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_eviction', executable('test_eviction', 'test_eviction.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_writes', executable('test_writes', 'test_writes.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_health', executable('test_health', 'test_health.c', 'cluster.c', include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_clock', executable('test_clock', 'test_clock.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_commit_ts', executable('test_commit_ts', 'test_commit_ts.c', 'cluster.c', mutant_env,
  include_directories: test_inc, dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_rebuild', executable('test_rebuild', 'test_rebuild.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_addresses', executable('test_addresses', 'test_addresses.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_script', executable('test_node_script', 'test_script.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_script_pause', executable('test_script_pause', 'test_script_pause.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_db_snapshot', executable('test_db_snapshot', 'test_db_snapshot.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_job', executable('test_job_node', 'test_job.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
test('node_job_task', executable('test_job_task', 'test_job_task.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, worker_dep, cmocka], link_args: ['-Wl,--wrap=job_send', '-Wl,--wrap=router_send']),
  suite: 'unit', timeout: 180, env: {'JOB_WORKER': job_worker.full_path()}, depends: job_worker)
test('node_job_rows', executable('test_job_rows', 'test_job_rows.c', 'internal_requests.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)

foreach name : ['backup', 'batch', 'stop_check', 'colocation', 'databases', 'auth', 'seeds', 'sentinel', 'shutdown', 'layout', 'lock_order', 'node_ids', 'pubsub', 'message_order', 'restored', 'users', 'versions']
  test('node_' + name, executable('test_' + name, 'test_' + name + '.c', 'cluster.c', mutant_env, include_directories: test_inc,
    dependencies: [node_dep, sim_world_dep, layers_dep, cmocka], c_args: '-DBEFORE="@0@"'.format(meson.project_source_root() / 'tests/previous_version')),
    suite: 'unit', timeout: 180)
endforeach

foreach name : ['offload', 'limits', 'large_txn']
  test('node_' + name, executable('test_' + name, 'test_' + name + '.c', 'internal_requests.c', 'cluster.c', mutant_env, include_directories: test_inc,
    dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
endforeach

test('node_pops', executable('pop_explorer', 'pop_explorer.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'explorer', timeout: 600, priority: 1)

test('node_contain', executable('test_contain', 'test_contain.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)

test('node_tracking', executable('test_tracking', 'test_tracking.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)

foreach name : ['diagnostics', 'migrate']
  test('node_' + name, executable('test_' + name, 'test_' + name + '.c', 'cluster.c', include_directories: test_inc,
    dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
endforeach

test('node_follow', executable('test_follow', 'test_follow.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)

test('node_outage', executable('test_outage', 'test_outage.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)

test('node_commands', executable('test_commands', 'test_commands.c', 'cluster.c', mutant_env, include_directories: test_inc,
  link_with: grammar_lib, dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 300)

# Prints the reference pages for INFO and the metrics; see tools/reference.
info_reference = executable('info_reference', 'info_reference.c', dependencies: node_dep)
# Prints the table of CONFIG parameters for tools/reference.
config_reference = executable('config_reference', 'config_reference.c', dependencies: node_dep)

test('node_status_aliases', executable('test_status_aliases', 'test_status_aliases.c', include_directories: test_inc,
  dependencies: [node_dep, cmocka]), suite: 'unit')
test('node_console_session', executable('test_console_session', 'test_console_session.c', include_directories: test_inc,
  dependencies: [node_dep, cmocka]), suite: 'unit')
test('node_feed', executable('test_feed', 'test_feed.c', 'cluster.c', mutant_env, include_directories: test_inc,
  dependencies: [node_dep, sim_world_dep, layers_dep, cmocka]), suite: 'unit', timeout: 180)
