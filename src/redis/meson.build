# The reply parser is a library of its own, so that clients need not link the commands.
reply_parse_lib = static_library('synod_reply_parse', 'protocol/reply_parse.c', 'protocol/failure.c',
  dependencies: base_dep)
reply_parse_dep = declare_dependency(link_with: reply_parse_lib, dependencies: base_dep)

# The Redis layer: RESP, replies, the command table and the data types (one file per type).
redis_lib = static_library('synod_redis',
  files('protocol/resp.c', 'protocol/reply.c', 'command/admission.c', 'command/message.c', 'command/notify.c', 'command/contain.c', 'acl/required.c', 'acl/user.c', 'acl/password.c', 'acl/check.c', 'acl/users.c', 'acl/file_history.c', 'acl/overlap.c', 'command/table.c', 'command/command.c', 'command/docs.c', 'command/server_table.c', 'encoding/object.c', 'encoding/string_value.c', 'types/strings.c', 'types/lcs.c', 'types/hashes.c', 'encoding/fields.c', 'types/hash_expiry.c', 'encoding/counted_map.c', 'encoding/counted_map_change.c', 'encoding/collection.c', 'command/args.c', 'command/blocking.c', 'types/lists.c', 'types/set_options.c', 'types/increx.c', 'types/bitmaps.c', 'types/bitfield.c', 'types/hll.c', 'types/sets.c', 'types/random_ranks.c', 'types/set_algebra.c', 'encoding/zset.c', 'types/zsets.c', 'types/zranges.c', 'types/zset_algebra.c', 'encoding/stream_id.c', 'encoding/stream_rebuild.c', 'encoding/stream_rows.c', 'encoding/stream_group_rows.c', 'types/stream_nack.c', 'types/streams.c', 'types/stream_read.c', 'types/stream_groups.c', 'types/stream_info.c', 'types/sort.c', 'types/geo.c', 'encoding/geohash.c',
        'types/keys.c', 'command/database.c', 'command/scan.c', 'command/scan_moment.c', 'command/scan_txn.c', 'internal/staged_copy.c', 'internal/cluster_map.c', 'internal/cluster_map_nodes.c',
  'internal/cluster_map_rows.c', 'internal/cluster_map_merge.c', 'internal/cluster_map_layout.c', 'command/multi.c', 'command/elements.c', 'command/idempotency.c',
  'command/token_rows.c', 'internal/write_set.c', 'internal/participant.c', 'internal/db_snapshot.c', 'internal/db_snapshot_read.c',
        'command/script.c', 'command/script_sha.c', 'command/script_store.c', 'command/shebang.c', 'command/function.c', 'command/function_dump.c', 'types/dump.c', 'types/stream_dump.c', 'types/stream_restore.c'),
  files('encoding/change.c', 'encoding/compact.c'),
  files('encoding/feed_stream.c'),
  files('command/follow.c', 'command/full_disk.c'),
  files('types/value_type.c'),
  files('types/json.c'),
  files('types/json_call.c'),
  files('types/json_read.c'),
  files('types/json_write.c'),
  files('internal/db_snapshot_walk.c'),
  files('internal/cluster_map_certificates.c', 'internal/cluster_map_config.c', 'internal/cluster_map_zones.c'),
  files('internal/lock_args.c', 'internal/page.c'),
  files('index/anchor_row.c', 'index/catalog.c', 'index/scatter.c'),
  files('command/key_spec.c', 'command/unsupported.c'),
  include_directories: inc, dependencies: [base_dep, reply_parse_dep, paxos_dep, ring_dep, view_dep, txn_dep, rdb_dep, json_dep, crypto, libm])
redis_dep = declare_dependency(link_with: redis_lib, dependencies: [base_dep, reply_parse_dep, paxos_dep, ring_dep, view_dep, txn_dep, rdb_dep, json_dep, crypto, libm])
