# Built against what `make install` installs: the library synod-paxos and its headers.
counter = executable('counter', 'counter.c', dependencies: synod_paxos_dep)
test('example counter', counter, suite: 'real', timeout: 60)

# Jobs, which `synod-demo` runs too.
install_subdir('jobs', install_dir: get_option('datadir') / 'synod')
