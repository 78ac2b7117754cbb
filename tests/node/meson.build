# Tests on small simulated clusters (cluster.h).
cluster_dependencies = [node_dep, sim_world_dep, engine_mem_dep, cmocka]
cluster_lib = static_library('test_cluster', 'cluster.c', 'internal_requests.c',
  include_directories: test_inc, dependencies: cluster_dependencies)
cluster_dep = declare_dependency(link_with: cluster_lib, include_directories: test_inc,
  dependencies: [node_extensions, cluster_dependencies],
  compile_args: '-DPREVIOUS_VERSION_DIR="@0@"'.format(meson.project_source_root() / 'tests/previous_version'))

unit_files = [
  'test_abandon.c',
  'test_addresses.c',
  'test_auth.c',
  'test_balance.c',
  'test_batch.c',
  'test_begin_rule.c',
  'test_blocked.c',
  'test_catch_up.c',
  'test_chunking.c',
  'test_code_table.c',
  'test_client_bus.c',
  'test_clients.c',
  'test_clock.c',
  'test_clock_step.c',
  'test_colocation.c',
  'test_commit_ts.c',
  'test_contain.c',
  'test_copies.c',
  'test_databases.c',
  'test_db_snapshot.c',
  'test_db_snapshot_regions.c',
  'test_db_snapshot_rights.c',
  'test_deadline.c',
  'test_diagnostics.c',
  'test_disk_rollback.c',
  'test_distance.c',
  'test_expiry.c',
  'test_failover.c',
  'test_flush.c',
  'test_follow.c',
  'test_full_disk.c',
  'test_health.c',
  'test_idempotency.c',
  'test_identity.c',
  'test_in_effect.c',
  'test_large_txn.c',
  'test_layout.c',
  'test_leader_hooks.c',
  'test_limits.c',
  'test_lock_order.c',
  'test_lookahead.c',
  'test_keys_moment.c',
  'test_membership.c',
  'test_message_loss.c',
  'test_message_order.c',
  'test_message_stamps.c',
  'test_mixed_limits.c',
  'test_missed_rules.c',
  'test_multi.c',
  'test_node_ids.c',
  'test_offload.c',
  'test_offload_queue.c',
  'test_outage.c',
  'test_overload.c',
  'test_pace.c',
  'test_lost_keys.c',
  'test_partial.c',
  'test_pipeline_order.c',
  'test_prefetch.c',
  'test_pubsub.c',
  'test_push.c',
  'test_read_confirmation.c',
  'test_read_index.c',
  'test_readonly.c',
  'test_rebuild.c',
  'test_repair.c',
  'test_region_targets.c',
  'test_replica_errors.c',
  'test_refusal.c',
  'test_way_choice.c',
  'test_requests.c',
  'test_reshape.c',
  'test_restored.c',
  'test_script.c',
  'test_script_pause.c',
  'test_seeds.c',
  'test_server_commands.c',
  'test_settings.c',
  'test_shutdown.c',
  'test_sickness.c',
  'test_stays_expired.c',
  'test_stop_check.c',
  'test_subscribe.c',
  'test_thrifty.c',
  'test_topics.c',
  'test_trace.c',
  'test_tracking.c',
  'test_txn.c',
  'test_txn_interactive.c',
  'test_users.c',
  'test_acl_files.c',
  'test_value_cache.c',
  'test_versions.c',
  'test_agreed_options.c',
  'test_wire.c',
  'test_writes.c',
  'test_wrong_clocks.c',
  'pop_explorer.c',
]
unit = executable('unit', unit_files, dependencies: [cluster_dep])
foreach file : unit_files
  test('node/' + file, unit, args: file, kwargs: unit_test)
endforeach

# The findings of `synod doctor`, and their remedies.
doctor_files = ['test_findings.c',
  'test_fork.c', 'test_remedies_clients.c', 'test_remedies_configuration.c', 'test_remedies_nodes.c']
remedy_dep = declare_dependency(link_with: static_library('test_remedy', 'remedy.c',
    include_directories: test_inc, dependencies: cluster_dependencies),
  include_directories: include_directories('.'), dependencies: cluster_dep)
unit_doctor = executable('unit_doctor', doctor_files, dependencies: remedy_dep)
foreach file : doctor_files
  test('node/' + file, unit_doctor, args: file, kwargs: unit_test)
endforeach

# These files need larger clusters, and thus their own build of the harness.
foreach name, nodes : {'zones': 6, 'lanes': 9, 'many_nodes': 31, 'wide': 255}
  file = 'test_@0@.c'.format(name)
  test('node/' + file, executable('unit_' + name, file, 'cluster.c', 'internal_requests.c',
    c_args: '-DCLUSTER_MAX=@0@'.format(nodes), dependencies: [node_extensions, cluster_dependencies]), args: file, kwargs: ci_unit_test)
endforeach

# Each of these files has a feature of its own, and runs without any other.
foreach name : ['feature_table', 'login']
  file = 'test_@0@.c'.format(name)
  test('node/' + file, executable('unit_' + name, file, link_with: cluster_lib, dependencies: [archive_dep, cluster_dependencies]),
    args: file, kwargs: ci_unit_test)
endforeach

# These files wrap the listed functions.
# test_commands.c is a fuzzer, which the builds with sanitizers need without the other files.
foreach name, functions : {
  'commands': [],
  'proportion': ['view_get', 'memtable_next', 'memtable_prev', 'memtable_get', 'keys_database_bit', 'layers_shadow_estimate'],
  'read_ahead': ['layers_pin_range'],
  'round_trips': [],
  'txn_errors': ['router_send', 'budget_has', 'fiber_new'],
  'ways': ['failure_closes_connection', 'clock_read', 'group_time_ms', 'queue_growth_check'],
}
  file = 'test_@0@.c'.format(name)
  program = executable('unit_' + name, file, link_with: grammar_lib, dependencies: cluster_dep,
    link_args: functions.length() > 0 ? ',--wrap='.join(['-Wl'] + functions) : [])
  test('node/' + file, program, args: file,
    kwargs: unit_test + {'suite': ['unit', 'ci', name == 'commands' ? 'sanitized' : []]})
endforeach

test('node_read_index_model', executable('read_index_model', 'read_index_model.c',
  include_directories: test_inc, dependencies: base_dep), suite: 'explorer', timeout: 300)

test('node_merge_model', executable('merge_model', 'merge_model.c',
  include_directories: test_inc, dependencies: base_dep), suite: 'explorer', timeout: 300)

test('node_copies_model', executable('copies_model', 'copies_model.c',
  include_directories: test_inc, dependencies: [node_extensions, node_dep]), suite: 'explorer', timeout: 300)

# These programs print the reference pages for INFO, the metrics and CONFIG; see tools/reference.
info_reference = executable('info_reference', 'info_reference.c', dependencies: [node_extensions, node_dep])
config_reference = executable('config_reference', 'config_reference.c', dependencies: [node_extensions, node_dep])

executable('bench_simulated_load', '../../bench/simulated_load.c', 'cluster.c', c_args: '-DCLUSTER_MAX=16',
  include_directories: [test_inc, include_directories('.')], dependencies: [node_features, cluster_dependencies], build_by_default: false)
