project('synod', ['c', 'cpp'],
  version: '1.0.0-rc.1',
  license: 'Apache-2.0',
  meson_version: '>=1.0',
  default_options: ['warning_level=2', 'buildtype=release', 'b_ndebug=false', 'debug=true'])

cc = meson.get_compiler('c')
# clang builds the fuzzers, the coverage and the arm64 tarball.
foreach compiler : [cc, meson.get_compiler('cpp')]
  if compiler.version().version_compare(compiler.get_id() == 'clang' ? '<22' : '<16')
    error('''synod requires GCC 16, and found @0@ @1@. To obtain it, install micromamba and run:

    tools/toolchain ~/synod-toolchain
    export PATH=~/synod-toolchain/bin:$PATH

Then delete the folder @2@ and build again.'''.format(compiler.get_id(), compiler.version(), meson.project_build_root()))
  endif
endforeach
add_project_arguments(cc.get_supported_arguments(
  '-Wshadow', '-Wconversion', '-Wstrict-prototypes', '-Wmissing-prototypes', '-Wvla',
  '-Wno-sign-conversion', '-Wno-missing-field-initializers', '-Wno-string-conversion', '-Wno-string-concatenation', '-fno-strict-aliasing',
  '-fno-omit-frame-pointer'), language: 'c')
if cc.get_id() == 'clang' # its -Wconversion also rejects enums that fit their destination
  add_project_arguments('-Wno-conversion', language: 'c')
endif
# Meson compiles static libraries with -fPIC, under which gcc inlines no public function.
add_project_arguments('-fno-semantic-interposition', language: 'c')
add_project_arguments('-D_GNU_SOURCE', '-DSYNOD_VERSION="@0@"'.format(meson.project_version()), language: 'c')
# The standards are arguments, because Debian 12's Meson knows neither C23 nor C++23 as an option.
add_project_arguments('-std=gnu23', language: 'c')
add_project_arguments('-std=gnu++23', '-Wshadow', '-Wno-unused-parameter', '-fno-omit-frame-pointer', language: 'cpp')

# Nodes on different processors must compute the same results. Unlike x86-64, arm64 has an unsigned
# char and fuses multiplications with additions by default.
if host_machine.cpu_family() != 'x86_64'
  add_project_arguments('-fsigned-char', '-ffp-contract=off', language: 'c')
endif

# A dozen test programs contain the whole node, and lld links each in a third of the time.
use_lld = not meson.is_cross_build() and cc.has_link_argument('-fuse-ld=lld')
if use_lld
  add_project_link_arguments('-fuse-ld=lld', language: ['c', 'cpp'])
endif

# Link-time optimization, for the synod program of a release build. Only the small libraries
# below the commands take part (lto_args). With src/redis too, gcc took four times as long, and the
# commands needed more instructions than without link-time optimization.
# Their objects also hold ordinary code, which all other programs link. clang's builds go without.
lto_args = []
lto_link_args = []
if (get_option('buildtype') == 'release' and get_option('b_sanitize') == 'none' and
    not get_option('b_lto') and cc.get_id() == 'gcc' and meson.get_compiler('cpp').get_id() == 'gcc')
  lto_args = ['-flto', '-ffat-lto-objects']
  lto_link_args = ['-flto', '-flto=auto'] # Only the first form overrides -fno-lto.
  lto_link_args += use_lld ? ['-fuse-ld=bfd'] : [] # lld cannot read gcc's intermediate code.
  add_project_link_arguments('-fno-lto', language: ['c', 'cpp'])
endif

# The tests' build optimizes only the small files in which the tests spend most of their time.
hot_args = get_option('buildtype') == 'plain' ? ['-O2'] : []

inc = include_directories('src')
root_inc = include_directories('.') # for "ext/..." and "bench/...", which src cannot include
xxhash = dependency('libxxhash')
threads = dependency('threads')
uring = dependency('liburing')
rocksdb = dependency('rocksdb', required: false)
if not rocksdb.found()
  rocksdb = cc.find_library('rocksdb')
endif
jansson = dependency('jansson')
jemalloc = dependency('jemalloc')
lua = dependency('lua5.1', 'lua-5.1', 'lua51')
luajit = dependency('luajit')
seccomp = dependency('libseccomp')
lzf = dependency('liblzf')
zstd = dependency('libzstd')
crypto = dependency('libcrypto')
ssl = dependency('libssl', version: '>= 3.0')
utf8proc = dependency('libutf8proc').partial_dependency(link_args: true, links: true)
pcre2 = dependency('libpcre2-8')
libm = cc.find_library('m')

# Each module is a static library and may use only the modules listed before it
# (docs/internals/architecture.md).
subdir('src/base')
subdir('src/crypto')
subdir('src/paxos')
subdir('src/ring')
subdir('src/store')
subdir('src/shard')
subdir('src/txn')
subdir('src/json')
subdir('src/rdb')
subdir('src/worker')
subdir('src/redis')
subdir('src/script')
subdir('src/object_store')
subdir('src/node')
subdir('src/host')
subdir('src/cli')
subdir('bench')

# The features and extensions add themselves to these lists (docs/internals/extensions.md).
fs = import('fs')
extensions = []      # the folders of ext
node_extensions = [] # dependencies of every program that runs a node
cli_extensions = []  # dependencies of the synod program alone
session_extensions = [] # sources of the fuzzer of commands (tests/redis/session.h)
subdir('src/features')
if fs.is_dir('ext')
  subdir('ext')
endif

synod = executable('synod', cli_main,
  dependencies: [node_extensions, cli_extensions, load_dep, cli_dep, node_dep, layers_dep, host_dep, target_dep, jemalloc],
  link_args: lto_link_args, install: true)

sim_extensions = []  # the extensions' parts of the simulator,
sim_modes = []       # their modes,
sim_common_cases = [] # the events that 100 seeds must include,
sim_runs = {}        # and their fixed seeds (tests/sim/seeds)
subdir('tests')
foreach name : features
  if fs.exists('src/features' / name / 'tests/meson.build')
    subdir('src/features' / name / 'tests')
  endif
endforeach
foreach name : extensions
  if fs.exists('ext' / name / 'tests/meson.build')
    subdir('ext' / name / 'tests')
  endif
endforeach
synod_sim = executable('synod-sim', 'tests/sim/main.c', include_directories: test_inc,
  dependencies: [sim_extensions, node_extensions, sim_dep, cli_dep, jemalloc])
subdir('tests/sim/unit')
subdir('tests/sim/seeds')
subdir('examples')
