# Uses only libsynod-paxos and its headers, which `make install` installs.
counter = executable('counter', 'counter.c', dependencies: synod_paxos_dep)
test('example counter', counter, suite: 'real', timeout: 60)

# Example jobs. The demo runs top_dependencies.lua.
install_subdir('jobs', install_dir: get_option('datadir') / 'synod')
