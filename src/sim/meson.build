# The simulated world (no node in it).
world_lib = static_library('synod_world', files('world.c', 'net.c', 'disk.c'), include_directories: inc, dependencies: [base_dep])
sim_world_dep = declare_dependency(link_with: world_lib, dependencies: [base_dep])

# The judges of histories.
check_lib = static_library('synod_check_lib', files('check_linear.c', 'check_text.c', 'check_cycles.c', 'cycles_graph.c', 'bank_judge.c', 'jobs_judge.c'), include_directories: inc, dependencies: [base_dep])
check_dep = declare_dependency(link_with: check_lib, dependencies: [base_dep])
synod_check = executable('synod-check', files('check_main.c'), include_directories: inc, dependencies: [check_dep])

# Collections beside their naive twins.
twin_lib = static_library('synod_twin', files('twin.c', 'reply.c'), include_directories: inc, dependencies: [redis_dep])
twin_dep = declare_dependency(link_with: twin_lib, dependencies: [redis_dep])

# Whole clusters in the world, their clients, their nemesis, and what is checked of them.
sim_lib = static_library('synod_sim',
  files('run.c', 'members.c', 'agree.c', 'nemesis.c', 'composed.c', 'workload.c', 'caller.c', 'bank.c', 'cuts.c', 'append.c', 'once.c', 'queue.c', 'readers.c', 'onlook.c', 'listen.c', 'crowd.c', 'jobs.c', 'jobs_answers.c', 'jobs_sweep.c', 'operator.c', 'settle.c', 'shim.c', 'history.c'),
  include_directories: inc, dependencies: [sim_world_dep, check_dep, twin_dep, node_dep, space_dep])
sim_dep = declare_dependency(link_with: sim_lib, dependencies: [sim_world_dep, check_dep, twin_dep, node_dep, space_dep])
