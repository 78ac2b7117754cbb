# Rooms, each using only those before it (docs/ARCHITECTURE.md); tools/layers checks that.
node_rooms = {
  'wire': ['bulk', 'identity', 'proof', 'value', 'wire'],
  'core': ['budget', 'clock', 'core', 'group_log', 'peer', 'slice'],
  'seat': ['agree', 'cut_leader', 'era', 'expire', 'group', 'keep', 'keys', 'life', 'lock_order', 'members', 'pin', 'rebuild',
    'run', 'sample', 'trace', 'txn_leader', 'txn_replica'],
  'hall': ['check', 'flush', 'hall', 'scrub', 'shadow'],
  'call': ['ahead', 'away', 'call', 'last_reply', 'line', 'park', 'request', 'room', 'route', 'spread', 'timeout', 'wait'],
  'coord': ['cut', 'lease', 'read_ahead', 'session', 'stream', 'txn', 'txn_away', 'txn_copy', 'txn_eval', 'txn_forget', 'txn_list', 'txn_plan', 'txn_queue', 'txn_recover',
    'txn_stall', 'txn_status', 'txn_trace'],
  'fleet': ['availability', 'door', 'driver', 'found', 'health', 'join', 'map_log', 'merge', 'past', 'peers', 'reconcile', 'recover', 'replica', 'ring', 'transfer'],
  'work': ['job_check', 'job_effects', 'job_fetch', 'job_gather', 'job_output', 'job_owner', 'job_ranges', 'job_stage',
    'job_step', 'job_task', 'job_wire'],
  'front': ['acl', 'audit', 'auth', 'block', 'census', 'client', 'client_admin', 'cluster', 'connection', 'decree', 'dispatch', 'http', 'info', 'job_command', 'leave', 'local', 'metrics', 'multi', 'once', 'post', 'pubsub', 'restore',
    'script', 'send', 'settings', 'snapshot', 'status', 'topics', 'track', 'track_command', 'usage'],
}
node_sources = ['node.c', 'turn.c']
foreach room, names : node_rooms
  foreach name : names
    node_sources += room / name + '.c'
  endforeach
endforeach
node_needs = [paxos_dep, ring_dep, shard_dep, redis_dep, script_dep, txn_dep, log_dep, worker_dep, jansson, crypto]
node_lib = static_library('synod_node', node_sources, include_directories: inc, dependencies: node_needs)
node_dep = declare_dependency(link_with: node_lib, dependencies: node_needs)
