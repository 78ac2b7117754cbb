sim_extensions += declare_dependency(dependencies: sim_dep, link_whole: static_library('synod_bloom_sim', 'sim_filters.c',
  include_directories: test_inc, dependencies: sim_dep))
sim_modes += 'bloom'
sim_runs += {'Bloom filters': [['ci', 'bloom'], '--mode bloom --seeds 3 --ticks 2000 --require bloom_items_checked,bloom_twins_compared']}
sim_common_cases += ['bloom_items_checked', 'bloom_twins_compared']
