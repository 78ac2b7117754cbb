# Hash slots, the cluster map and replica placement. This library does no I/O (tools/purity checks
# that).
ring_lib = static_library('synod_ring',
  files('slot.c', 'colocation.c', 'ring.c', 'parameters_codec.c', 'certificates_codec.c', 'codec.c', 'layout.c', 'layout_codec.c', 'layout_load.c', 'layout_peak.c', 'shares.c', 'placement.c', 'placement_balance.c', 'placement_leaders.c', 'placement_moves.c', 'upgrade.c', 'zones.c', 'zones_auto.c'),
  include_directories: inc, dependencies: [base_dep])
ring_dep = declare_dependency(link_with: ring_lib, dependencies: [base_dep])
