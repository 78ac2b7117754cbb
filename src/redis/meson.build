# The Redis front: RESP, replies, the command table and the data types (one file a type).
redis_lib = static_library('synod_redis',
  files('resp.c', 'reply.c', 'gate.c', 'outcome.c', 'notice.c', 'events.c', 'contain.c', 'needs.c', 'user.c', 'rights.c', 'users.c', 'table.c', 'command.c', 'docs.c', 'local.c', 'object.c', 'content.c', 'strings.c', 'lcs.c', 'hashes.c', 'fields.c', 'fields_ttl.c', 'elements.c', 'collection.c', 'args.c', 'await.c', 'lists.c', 'set_options.c', 'increx.c', 'bits.c', 'bitfield.c', 'hll.c', 'sets.c', 'zset.c', 'zsets.c', 'zranges.c', 'zmerge.c', 'stream_rows.c', 'streams.c', 'stream_read.c', 'stream_groups.c', 'stream_info.c', 'sort.c', 'geo.c', 'earth.c',
        'keys.c', 'database.c', 'scan.c', 'walk.c', 'stage.c', 'ring.c', 'ring_rows.c', 'ring_merge.c', 'multi.c', 'once.c', 'made.c', 'txn.c', 'cut.c', 'cut_read.c',
        'job.c', 'job_rows.c', 'script.c', 'script_head.c', 'function.c', 'function_dump.c', 'dump.c', 'stream_dump.c'),
  include_directories: inc, dependencies: [base_dep, ring_dep, view_dep, txn_dep, job_dep, rdb_dep, libm])
redis_dep = declare_dependency(link_with: redis_lib, dependencies: [base_dep, ring_dep, view_dep, txn_dep, job_dep, rdb_dep, libm])
