#!/bin/sh
# `redis-cli --rdb FILE` writes over an existing FILE in place, without truncating it first. If the transfer breaks, the earlier backup is destroyed,
# but the file looks complete: it has the full size, and still ends with the old dump's end record and checksum. Only the exit status shows the
# failure. Seen with Redis 8.8.0.
#
# Output seen on 2026-12-27:
#   the second transfer exits with 1
#   the file has the size and the last 9 bytes of the first dump, but other contents
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens only on loopback or on sockets there.
set -eu
here=$(mktemp -d)
servers=
trap 'for pid in $servers; do kill -9 "$pid"; done; rm -rf "$here"' EXIT
cd "$here"
micromamba create --yes --quiet --prefix "$here/env" --channel conda-forge redis-server=8.8.0 >/dev/null
start() { # NAME OPTIONS
    name=$1; shift
    mkdir "$name.dir"
    env/bin/redis-server --port 0 --unixsocket "$here/$name" --dir "$here/$name.dir" --save '' --repl-diskless-sync-delay 0 "$@" >"$name.log" 2>&1 &
    servers="$servers $!"
    for _ in $(seq 100); do [ -S "$name" ] && break; sleep 0.1; done
}
master() { env/bin/redis-cli -s "$here/master" "$@"; }

start master
master eval "for i = 1, 20000 do redis.call('set', 'key' .. i, 'value' .. i) end" 0 >/dev/null
master --rdb backup.rdb >/dev/null 2>&1
cp backup.rdb first.rdb

master config set rdb-key-save-delay 1000 >/dev/null # The next transfer takes 20 s.
master --rdb backup.rdb >/dev/null 2>&1 &
transfer=$!
for _ in $(seq 150); do cmp -s first.rdb backup.rdb || break; sleep 0.1; done
master client kill type replica >/dev/null
status=0
wait "$transfer" || status=$?
echo "the second transfer exits with $status"
[ $status = 1 ]
[ "$(wc -c <backup.rdb)" = "$(wc -c <first.rdb)" ]
[ "$(tail -c 9 backup.rdb | od -An -tx1)" = "$(tail -c 9 first.rdb | od -An -tx1)" ]
if cmp -s first.rdb backup.rdb; then exit 1; fi
echo "the file has the size and the last 9 bytes of the first dump, but other contents"
