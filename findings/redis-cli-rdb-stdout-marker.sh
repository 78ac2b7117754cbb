#!/bin/sh
# `redis-cli --rdb -` does not write an RDB file to standard output: 40 hexadecimal digits follow the checksum. They are the marker that ends a
# diskless transfer, the default since Redis 7.0. redis-cli removes the marker from a named file by truncating it, and leaves it in a pipe.
# redis-check-rdb accepts the result, because it stops at the end of the dump. A tool that takes the checksum from the last 8 bytes rejects it.
# Seen with Redis 8.8.0.
#
# Output seen on 2026-12-26:
#   the piped dump is 40 bytes longer than the file
#   its last 40 bytes are hexadecimal digits
#   redis-check-rdb accepts it
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
set -eu
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$here"' EXIT
cd "$here"
micromamba create --yes --quiet --root-prefix "$here/mamba" --prefix "$here/redis" --channel conda-forge redis-server=8.8.0 >/dev/null
PATH=$here/redis/bin:$PATH

redis-server --port 0 --unixsocket "$here/s" --save '' --repl-diskless-sync-delay 0 --dir "$here" >log 2>&1 &
server=$!
for _ in $(seq 50); do [ -S s ] && break; sleep 0.1; done

redis-cli -s s set key value >/dev/null
redis-cli -s s --rdb warm-up.rdb >/dev/null 2>&1 # The first transfer changes the server's memory use, which each dump records.
redis-cli -s s --rdb file.rdb >/dev/null 2>&1
redis-cli -s s --rdb - 2>/dev/null | cat >piped.rdb

extra=$(($(wc -c <piped.rdb) - $(wc -c <file.rdb)))
echo "the piped dump is $extra bytes longer than the file"
[ $extra = 40 ]
tail -c 40 piped.rdb | grep -qx '[0-9a-f]\{40\}'
echo "its last 40 bytes are hexadecimal digits"
redis-check-rdb piped.rdb >/dev/null
echo "redis-check-rdb accepts it"
