# Tests of the documentation: its links, and the commands in the README, the tutorial and some guides.
test('docs-links', python3, args: ['-B', files('links.py')], kwargs: check_test)
foreach name, document : {'readme': 'README.md', 'tutorial': 'docs/tutorial.md',
    'devices': 'docs/how-to/devices.md', 'edge-sites': 'docs/how-to/edge-sites.md', 'feeds': 'docs/how-to/feeds.md',
    'jobs': 'docs/how-to/jobs.md', 'search': 'docs/how-to/search.md', 'core-ideas': 'docs/concepts/core-ideas.md'}
  test('docs-' + name, python3, suite: ['real', name == 'tutorial' ? 'ci' : 'verify'], timeout: 900,
    args: ['-B', files('commands.py'), synod, meson.project_source_root() / document])
endforeach
