# The fixed seeds of the simulator. tools/seeds runs new ones.

# {name: [tags, arguments]}. Extensions have added theirs. Each short run requires the events that it
# exists for.
sim_runs += {
  'short seeds': [[], '--seeds 10 --ticks 3000'],
  'twice': [[], '--seed 1000001 --ticks 3000 --twice'],
  'twice, longer': [['verify'], '--seed 1000002 --ticks 5000 --twice'],
  'seeds 11 to 18': [['ci'], '--seed 11 --seeds 8'],
  'seeds 19 to 25': [['verify'], '--seed 19 --seeds 7'],
  'seeds 1 to 10': [['verify'], '--seeds 10'],
  'group ids beyond 16,384': [['verify'], '--mode reshape --seeds 8 --ticks 10000 --require group_positions_reused'],
  'node ids beyond 255': [['verify'], '--mode replace --seeds 6 --ticks 10000 --require node_positions_reused'],
  'slow heartbeats': [['verify'], '--mode large --seeds 2 --ticks 3000 --require slow_heartbeats'],
  '70 nodes': [['verify'], '--mode wide --seed 2 --ticks 2000 --require leaders_above_191'],
  'a live migration': [['verify'], '--mode follow --seeds 6 --ticks 10000 --require follow_batches,index_reads_follow'],
  'copies from feeds': [['ci'], '--mode feed --seeds 3 --ticks 6000 --require feed_copies,feed_edits,feed_key_copies,feed_ends,feed_ends_audits'],
  'distant zones': [['ci'], '--mode regions --seeds 3 --ticks 8000 --require zone_snapshots'],
  'splits for load and space': [['verify'], '--mode layout --seeds 16 --ticks 10000 --require splits_for_load,splits_for_space'],
  'lanes': [['verify'], '--mode lanes --seeds 3 --ticks 6000 --require machine_configs'],
  'erasure': [['ci'], '--mode erasure --seeds 3 --ticks 6000 --require secrets_erased'],
  'lost keys': [['verify'], '--mode lost --seeds 6 --ticks 3000 --require lost_key_episodes,lost_key_backups'],
  'promotions': [['verify'], '--mode standby --seed 13 --seeds 3 --require standby_reads,standby_comparisons,standby_planned,standby_forced'],
  '255 nodes': [['background'], '--mode wide --seed 1000 --nodes 255 --ticks 3000'],
  'wide': [['background'], '--mode wide --seed 1000'],
}

common = sim_common_cases
foreach line : fs.read('common-cases').strip().split('\n')
  common += line.startswith('#') ? [] : line
endforeach
sim_runs += {'100 seeds': [['verify'], '--seed 1000 --seeds 100 --require ' + ','.join(common)]}

# A sanitized seed has a process of its own, because the workers of --seeds exit without a leak check.
sim_modes += ['calm', 'crashes', 'network', 'disks', 'clocks', 'elastic', 'batches', 'reshape', 'replace', 'backup', 'follow', 'feed',
  'general', 'large', 'regions', 'standby', 'lanes', 'erasure', 'failover', 'layout', 'lost']
foreach mode : sim_modes
  sim_runs += {
    'mode ' + mode: [['verify'], f'--mode @mode@ --seed 1100 --seeds 3'],
    f'mode @mode@, 50 seeds': [['background'], f'--mode @mode@ --seed 2000 --seeds 50'],
  }
  foreach seed : range(995, 998)
    tags = seed == 997 and mode in ['backup', 'reshape', 'standby', 'failover'] ? ['verify', 'sanitized'] : ['background', 'sanitized-long']
    sim_runs += {f'mode @mode@, seed @seed@': [tags, f'--mode @mode@ --seed @seed@']}
  endforeach
endforeach
foreach seed : range(930, 1000)
  sim_runs += {f'seed @seed@': [seed >= 996 ? ['verify', 'sanitized'] : ['background', 'sanitized-long'], f'--seed @seed@']}
endforeach
foreach first : range(1100, 2000, 100)
  sim_runs += {f'100 seeds from @first@': [['background'], f'--seed @first@ --seeds 100']}
endforeach

foreach name, run : sim_runs
  test('sim ' + name, synod_sim, args: [run[1].split(), '--jobs', '1', '--quiet'], suite: ['sim', run[0]], timeout: 1800,
    priority: name == '100 seeds' ? 2 : 1)
endforeach
