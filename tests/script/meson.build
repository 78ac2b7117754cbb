# Scripts against a single group: their semantics, and hostile scripts.
foreach t : ['script', 'hostile']
  test('script_' + t, executable('test_' + t, 'test_' + t + '.c', dependencies: [world_dep, script_dep]), suite: 'unit', timeout: 120)
endforeach
