# This file needs a node without extensions.
unit = executable('unit', 'test_no_indexer.c', link_with: cluster_lib, dependencies: [node_features, cluster_dependencies])
test('no_indexer/test_no_indexer.c', unit, args: 'test_no_indexer.c', kwargs: unit_test)
