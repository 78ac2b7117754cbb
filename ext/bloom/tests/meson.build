# The names of the fixtures for one view and for simulated clusters collide.
foreach name, part : {'unit_view': ['test_commands.c', [node_extensions, world_dep]], 'unit': ['test_cache.c', cluster_dep]}
  test('bloom/' + part[0], executable(name, part[0], dependencies: part[1]), args: part[0], kwargs: unit_test)
endforeach

# The job bloom runs module.py, which needs the real RedisBloom.
test('real/bloom', python3, args: [files('bloom.py'), synod], kwargs: real_test)

sim_extensions += declare_dependency(dependencies: sim_dep, link_whole: static_library('synod_bloom_sim', 'sim_filters.c',
  include_directories: test_inc, dependencies: sim_dep))
sim_modes += 'bloom'
sim_runs += {'Bloom filters': [['ci', 'bloom'], '--mode bloom --seeds 3 --ticks 2000 --require bloom_items_checked,bloom_twins_compared']}
sim_common_cases += ['bloom_items_checked', 'bloom_twins_compared']
