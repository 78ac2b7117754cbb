feeds_lib = static_library('synod_feeds',
  'node/driver.c', 'node/feed_outbox.c', 'node/feeds.c', 'node/findings.c', 'node/reader_stats.c', 'node/relay.c',
  'node/rows.c',
  'catalog.c', 'commands.c', 'event.c', 'readers.c', 'redo.c', 'sink.c',
  dependencies: node_dep)
node_extensions += declare_dependency(link_whole: feeds_lib, dependencies: node_dep)
