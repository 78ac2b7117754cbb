# synod_view is the interface through which commands read and write; it allocates memory but does no
# I/O. synod_shard holds a group's replicated state.
view_lib = static_library('synod_view', 'view.c', 'effects.c', 'entry.c', 'effects_compact.c', 'key_layout.c', 'access_table.c', 'watch.c', 'wait_table.c', 'lock_table.c', 'lock_queue.c', 'remote_rows.c', 'lookahead.c', 'row_copies.c', 'relative_ends.c', c_args: lto_args, include_directories: inc, dependencies: [base_dep, ring_dep])
view_dep = declare_dependency(link_with: view_lib, dependencies: [base_dep, ring_dep])
shard_lib = static_library('synod_shard', files('shard.c', 'shard_leader.c', 'metadata.c', 'key_counts.c', 'key_sample.c', 'sweep.c', 'snapshot.c', 'range_diff.c', 'read_ahead.c'), c_args: lto_args, include_directories: inc, dependencies: [view_dep, layers_dep])
shard_dep = declare_dependency(link_with: shard_lib, dependencies: [view_dep, layers_dep])
