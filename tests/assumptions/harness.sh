# shellcheck shell=sh
# Each script of this folder sources this file, and then works in a temporary folder, $here.
set -eu
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill -9 $server; wait; rm -rf "$here"' EXIT
cd "$here"

# Unpacks Debian's packages into root/, without installing them.
unpack() {
    apt-get -q download "$@" >/dev/null 2>log || { cat log; exit 1; }
    for package in *.deb; do dpkg -x "$package" root; done
    lib=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
}

get_rocksdb() { unpack librocksdb-dev=7.8.3-2 librocksdb7.8=7.8.3-2 libgflags2.2=2.2.2-2 libsnappy1v5=1.1.9-3; }

# Builds ./main from the C++ code on standard input, with these compiler options.
build_with_rocksdb() {
    get_rocksdb
    cat >prelude.h <<'CODE'
#include <rocksdb/db.h>
using namespace rocksdb;
static void check(const Status &s) { if (!s.ok()) fputs(s.ToString().c_str(), stderr), exit(2); }
CODE
    c++ -std=c++17 "$@" -pthread -I root/usr/include -include prelude.h -x c++ - -x none -o main root/usr/lib/*/librocksdb.so.7.8 -Wl,--allow-shlib-undefined
}

# These provide root/usr/bin/redis-server, and env/bin/redis-server with its redis-cli.
get_redis_7() {
    unpack redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0
}
get_redis_8() { micromamba create --yes --quiet --prefix "$here/env" --channel conda-forge redis-server=8.8.0 >/dev/null; }

# start PROGRAM [OPTION...] starts a Redis, which listens on a socket in $here unless an option gives it a port.
start() {
    program=$1
    shift
    LD_LIBRARY_PATH=${lib:-} "$program" --port 0 --bind 127.0.0.1 --unixsocket "$here/s" --save '' "$@" >log 2>&1 &
    server=$!
    for _ in $(seq 100); do [ -S s ] && grep -qi 'ready to accept' log && break; sleep 0.1; done
}
stop() { kill "$server"; wait "$server"; server=; }
ask() { env/bin/redis-cli -s "$here/s" "$@"; }
