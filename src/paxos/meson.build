paxos_sources = files('accept.c', 'catchup.c', 'config.c', 'distance.c', 'doubt.c', 'election.c', 'history.c', 'lease.c', 'msg.c', 'paxos.c', 'read.c', 'log_window.c')

paxos = static_library('synod_paxos', paxos_sources, include_directories: inc, dependencies: base_dep)
paxos_dep = declare_dependency(link_with: paxos, include_directories: inc, dependencies: base_dep)

# A build with deliberate bugs that a global variable enables (base/mutant.h). Only the explorer,
# the simulator and tools/mutants use it.
paxos_mutants = static_library('synod_paxos_mutants', paxos_sources, c_args: [hot_args, '-DSYNOD_MUTANTS'],
  include_directories: inc, dependencies: base_dep, build_by_default: false)
paxos_mutants_dep = declare_dependency(link_with: paxos_mutants, include_directories: inc, dependencies: base_dep,
  compile_args: '-DSYNOD_MUTANTS')

# The embeddable Paxos library: one archive that includes the parts of base that it needs, headers
# under include/synod, and a pkg-config file.
synod_paxos = static_library('synod-paxos', paxos_sources, files('../base/base.c', '../base/buf.c'), include_directories: inc,
  c_args: '-USYNOD_MUTANTS', install: true)
synod_paxos_dep = declare_dependency(link_with: synod_paxos, include_directories: inc)
install_headers('paxos.h', 'lease.h', 'msg.h', subdir: 'synod/paxos')
install_headers('../base/bytes.h', '../base/buf.h', subdir: 'synod/base')
import('pkgconfig').generate(name: 'synod-paxos', filebase: 'synod-paxos', libraries: synod_paxos, subdirs: 'synod',
  description: 'Multi-Paxos for one group, as a state machine without I/O', version: meson.project_version())
