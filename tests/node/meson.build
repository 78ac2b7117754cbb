# Tests of one part of the node, without a cluster.
test('read_ahead', executable('test_read_ahead', 'test_read_ahead.c', include_directories: test_inc,
  dependencies: [node_dep, cmocka], link_args: '-Wl,--wrap=layers_pin_range'), suite: 'unit')
foreach name : ['console_json', 'console_session', 'identity', 'job_wire', 'topics', 'wire']
  test('node_' + name, executable('test_' + name, 'test_' + name + '.c', include_directories: test_inc,
    dependencies: [node_dep, sim_world_dep, cmocka]), suite: 'unit')
endforeach

# Tests on small simulated clusters (cluster.h).
cluster_dependencies = [node_dep, sim_world_dep, layers_dep, cmocka]
cluster_lib = static_library('test_cluster', 'cluster.c', 'internal_requests.c',
  include_directories: test_inc, dependencies: cluster_dependencies)
cluster_dep = declare_dependency(link_with: cluster_lib, include_directories: test_inc,
  dependencies: cluster_dependencies,
  compile_args: '-DPREVIOUS_VERSION_DIR="@0@"'.format(meson.project_source_root() / 'tests/previous_version'))

foreach name : [
  'abandon',
  'addresses',
  'auth',
  'backup',
  'balance',
  'batch',
  'begin_rule',
  'blocked',
  'catch_up',
  'erasure',
  'chunking',
  'client_bus',
  'clients',
  'clock',
  'search_query',
  'code_cache',
  'colocation',
  'commit_ts',
  'contain',
  'databases',
  'db_snapshot',
  'db_snapshot_regions',
  'diagnostics',
  'disk_rollback',
  'distance',
  'eviction',
  'expiry',
  'feature_table',
  'feed',
  'flush',
  'follow',
  'full_disk',
  'promotion',
  'health',
  'history',
  'idempotency',
  'in_effect',
  'incidents',
  'index',
  'job_rows',
  'large_txn',
  'layout',
  'leader_hooks',
  'lookahead',
  'limits',
  'lock_order',
  'membership',
  'message_order',
  'migrate',
  'mixed_limits',
  'multi',
  'node_ids',
  'offload',
  'offload_queue',
  'outage',
  'overload',
  'partial',
  'pipeline_order',
  'prefetch',
  'pubsub',
  'ranking',
  'read_index',
  'readonly',
  'rebuild',
  'requests',
  'reshape',
  'restore_layout',
  'restored',
  'script_pause',
  'search_carry',
  'seeds',
  'sentinel',
  'server_commands',
  'settings',
  'shutdown',
  'standby',
  'standby_batch',
  'standby_targets',
  'stays_expired',
  'stop_check',
  'subscribe',
  'trace',
  'tracking',
  'txn',
  'txn_interactive',
  'users',
  'value_cache',
  'versions',
  'writes',
  'wrong_clocks',
]
  test('node_' + name, executable('test_' + name, 'test_' + name + '.c', dependencies: cluster_dep),
    suite: 'unit', timeout: 180)
endforeach

test('node_many_nodes', executable('test_many_nodes', 'test_many_nodes.c', 'cluster.c', 'internal_requests.c', c_args: '-DCLUSTER_MAX=31',
  include_directories: test_inc, dependencies: cluster_dependencies), suite: 'unit', timeout: 300)
test('node_wide', executable('test_wide', 'test_wide.c', 'cluster.c', c_args: '-DCLUSTER_MAX=255',
  include_directories: test_inc, dependencies: cluster_dependencies), suite: 'unit', timeout: 300)
test('node_lanes', executable('test_lanes', 'test_lanes.c', 'cluster.c', c_args: '-DCLUSTER_MAX=9',
  include_directories: test_inc, dependencies: cluster_dependencies), suite: 'unit', timeout: 180)
test('node_zones', executable('test_zones', 'test_zones.c', 'cluster.c', c_args: '-DCLUSTER_MAX=6',
  include_directories: test_inc, dependencies: cluster_dependencies), suite: 'unit', timeout: 180)
region_targets = executable('test_region_targets', 'test_region_targets.c', dependencies: cluster_dep)
test('node_region_targets', region_targets, suite: 'explorer-full', timeout: 600)
foreach name, test_case : {
  'failover': 'the_loss_of_the_leaders_zone_loses_no_write_and_delays_writes_briefly',
  'jobs': 'a_job_succeeds_from_every_zone_and_its_result_takes_few_round_trips',
  'distant_query': 'a_query_and_the_changes_of_a_feed_succeed_at_a_round_trip_time_of_600_ms',
}
  test('node_region_' + name, region_targets, args: test_case, suite: 'unit', timeout: 180)
endforeach
test('node_script', executable('test_node_script', 'test_script.c', dependencies: cluster_dep),
  suite: 'unit', timeout: 180)
test('node_job', executable('test_job_node', 'test_job.c', dependencies: cluster_dep),
  suite: 'unit', timeout: 180)
test('node_job_task', executable('test_job_task', 'test_job_task.c', dependencies: [cluster_dep, worker_dep],
  link_args: ['-Wl,--wrap=job_send', '-Wl,--wrap=router_send']),
  suite: 'unit', timeout: 180, env: {'JOB_WORKER': job_worker.full_path()}, depends: job_worker)
# The test counts the calls of these functions.
test('node_proportion', executable('test_proportion', 'test_proportion.c', link_with: grammar_lib,
  dependencies: cluster_dep, link_args: '-Wl,--wrap=memtable_next,--wrap=memtable_prev,--wrap=memtable_get'
    + ',--wrap=keys_database_bit,--wrap=layers_shadow_estimate'), suite: 'unit', timeout: 300)
test('node_commands', executable('test_commands', 'test_commands.c', link_with: grammar_lib,
  dependencies: cluster_dep), suite: 'unit', timeout: 300)
# The test learns the outcome of each reply from this function.
test('node_ways', executable('test_ways', 'test_ways.c', link_with: grammar_lib,
  dependencies: cluster_dep, link_args: '-Wl,--wrap=failure_closes_connection'), suite: 'unit', timeout: 300)
pop_explorer = executable('pop_explorer', 'pop_explorer.c', dependencies: cluster_dep)
test('node_pops', pop_explorer, suite: 'explorer-full', timeout: 600, priority: 1)
test('node_pops_sample', pop_explorer, args: 'move_within_a_group_with_the_first_waiter_on_the_leader',
  suite: 'explorer', timeout: 600)
test('node_read_index_model', executable('read_index_model', 'read_index_model.c',
  include_directories: test_inc, dependencies: base_dep), suite: 'explorer', timeout: 300)

# These programs print the reference pages for INFO, the metrics and CONFIG; see tools/reference.
info_reference = executable('info_reference', 'info_reference.c', dependencies: node_dep)
config_reference = executable('config_reference', 'config_reference.c', dependencies: node_dep)

# The test makes a group's part of a search take long.
test('node_search_lock', executable('test_search_lock', 'test_search_lock.c', dependencies: cluster_dep,
  link_args: '-Wl,--wrap=page_of,--wrap=txn_may_run,--wrap=group_can_write'), suite: 'unit', timeout: 120)

executable('bench_simulated_load', '../../bench/simulated_load.c', 'cluster.c', c_args: '-DCLUSTER_MAX=16',
  include_directories: [test_inc, include_directories('.')], dependencies: cluster_dependencies, build_by_default: false)
