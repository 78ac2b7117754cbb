test('feeds/test_feed.c', executable('unit', 'test_feed.c', dependencies: cluster_dep),
  args: 'test_feed.c', kwargs: unit_test)

# The job feed runs the other files.
test('real/feeds', python3, args: [files('feeds.py'), synod, '--io', 'epoll'],
  kwargs: real_test + {'suite': ['real', 'sanitized-long']})
