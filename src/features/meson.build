# Each folder is a feature, which registers as an extension does (docs/internals/extensions.md), but is
# part of every build. The core calls them in this order, and the extensions after them.
features = ['backup', 'erasure', 'eviction', 'export', 'feeds', 'jobs', 'sites', 'backup/standby', 'tokens', 'no_indexer']
foreach name : features
  subdir(name)
endforeach
node_features = node_extensions
