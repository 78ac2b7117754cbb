# The state machines for two-phase commit, database snapshots, a leader's snapshot freeze and the
# order of a connection's commands. This library does no I/O (tools/purity checks that).
txn_lib = static_library('synod_txn', 'twopc.c', 'db_snapshot.c', 'freeze.c', 'order.c', include_directories: inc, dependencies: [base_dep])
txn_dep = declare_dependency(link_with: txn_lib, dependencies: [base_dep])
