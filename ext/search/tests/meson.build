# Tests on a single view, and on simulated clusters. The names of their two fixtures collide.
foreach name, part : {
  'unit_view': [['test_aggregate.c', 'test_record.c', 'test_vector.c'], [node_extensions, world_dep, jansson], []],
  'unit': [['test_code_cache.c', 'test_index.c', 'test_search_carry.c', 'test_search_query.c'], cluster_dep, []],
  'unit_search_lock': [['test_search_lock.c'], cluster_dep, '-Wl,--wrap=page_of,--wrap=txn_may_run,--wrap=group_can_write,--wrap=usage_queue_load'],
}
  program = executable(name, part[0], dependencies: part[1], link_args: part[2])
  foreach file : part[0]
    test('search/' + file, program, args: file, kwargs: unit_test)
  endforeach
endforeach

test('real/search_large', python3, args: [files('search_large.py'), synod], kwargs: real_test)

# tools/fuzz links and runs the fuzzers.
static_library('search_fuzzers', 'fuzz/fuzz_aggregate.c', 'fuzz/fuzz_query.c', include_directories: test_inc,
  dependencies: [redis_dep, cmocka])

sim_extensions += declare_dependency(dependencies: sim_dep, link_whole: static_library('synod_search_sim',
  'sim/documents.c', 'sim/guest.c', 'sim/hybrid_check.c', 'sim/index_rows.c', 'sim/search_scan.c',
  'sim/search_sim.c',
  include_directories: test_inc, dependencies: sim_dep))
sim_modes += 'search'
sim_runs += {'searches': [['ci', 'search'], '--mode search --seeds 3 --ticks 2000 --require search_matches,search_rows_compared,search_deferred,search_hybrid']}
sim_common_cases += ['search_matches', 'search_own_writes', 'search_scattered', 'search_offloaded', 'search_denied']
