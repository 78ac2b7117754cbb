# The simulated network, disks and clocks. This library does not depend on the node.
world_lib = static_library('synod_world', files('world/world.c', 'world/net.c', 'world/zones.c', 'world/disk.c'), include_directories: test_inc, dependencies: [base_dep])
sim_world_dep = declare_dependency(link_with: world_lib, dependencies: [base_dep])

# The history checkers.
check_lib = static_library('synod_check_lib', files('checkers/check_linear.c', 'checkers/check_text.c', 'checkers/check_cycles.c', 'checkers/cycles_graph.c', 'checkers/bank_check.c', 'checkers/jobs_check.c'), include_directories: test_inc, dependencies: [base_dep])
check_dep = declare_dependency(link_with: check_lib, dependencies: [base_dep])
synod_check = executable('synod-check', files('checkers/check_main.c'), include_directories: test_inc, dependencies: [check_dep])

# Helpers that examine replies.
sim_reply_lib = static_library('synod_sim_reply', files('workloads/reply.c'), include_directories: test_inc, dependencies: [redis_dep])
sim_reply_dep = declare_dependency(link_with: sim_reply_lib, dependencies: [redis_dep])

# Requests from the syntax column of the command table, also for the fuzzers.
grammar_lib = static_library('grammar', 'workloads/grammar.c', include_directories: test_inc, dependencies: redis_dep)

# Simulated clusters with their workloads, fault injection and checks.
sim_lib = static_library('synod_sim',
  files('run.c', 'lanes.c', 'members.c', 'encryption.c', 'checkers/agreement.c', 'checkers/commit_log.c', 'checkers/cut_model.c', 'checkers/restore_points.c', 'faults/faulty_store.c', 'workloads/backup.c', 'faults/nemesis.c', 'faults/pressure.c', 'faults/rare_states.c', 'faults/scenarios.c',
  'faults/sick_leader.c', 'faults/aimed.c', 'checkers/batch_cases.c', 'checkers/readable_copy.c', 'workloads/registers.c', 'workloads/client.c', 'workloads/bank.c', 'workloads/db_snapshot.c', 'workloads/append.c', 'workloads/append_requests.c', 'workloads/append_replies.c', 'workloads/queue.c', 'workloads/cache.c', 'workloads/follow.c', 'workloads/readers.c', 'workloads/visibility.c', 'workloads/pubsub.c', 'workloads/overload.c', 'workloads/jobs.c', 'workloads/jobs_answers.c', 'workloads/jobs_sweep.c', 'faults/operator.c', 'checkers/convergence.c', 'checkers/balance.c', 'checkers/group_index.c', 'checkers/layout_cover.c', 'faults/faulty_engine.c', 'checkers/history.c'),
  files('workloads/general_copies.c', 'workloads/column_check.c', 'checkers/serial_copies.c', 'checkers/expiring_value.c'),
  files('workloads/general.c', 'checkers/sequential.c', 'checkers/serial_history.c', 'checkers/serial_replay.c'),
  files('regions.c', 'faults/zone_faults.c', 'checkers/zones.c'),
  files('checkers/changed_keys.c'),
  files('workloads/general_retries.c', 'checkers/begin_rule.c'),
  files('faults/wrong_clocks.c', 'workloads/lifetimes.c', 'workloads/awaiting.c', 'workloads/optimists.c'),
  files('workloads/monitor.c', 'faults/full_disks.c'),
  files('workloads/deploys.c'),
  files('faults/copies.c', 'faults/write_cache.c', 'faults/loss_episode.c'),
  files('workloads/secrets.c', 'checkers/wal_contents.c'),
  files('standby.c', 'workloads/ledger.c', 'checkers/standby_rows.c', 'faults/promoter.c'),
  files('workloads/feed.c', 'workloads/feed_commands.c', 'workloads/feed_ends.c', 'checkers/feed_copy.c', 'features.c'),
  files('checkers/progress.c', 'checkers/promptness.c', 'checkers/failover.c',
  'checkers/findings.c', 'checkers/majority.c', 'faults/outage.c'),
  link_with: grammar_lib, include_directories: test_inc, dependencies: [sim_world_dep, check_dep, sim_reply_dep, node_dep, engine_mem_dep])
sim_dep = declare_dependency(link_with: sim_lib, dependencies: [sim_world_dep, check_dep, sim_reply_dep, node_dep, engine_mem_dep])
