#!/bin/sh
# In Redis 8.8.0, `SET key new IFEQ get GET` changes the master but not its replica. To remove the GET option from the replicated command, the master
# removes every argument that reads "get", including the value that IFEQ compares with. The replica rejects the rest, and WAIT still counts the
# write as replicated. Any other comparison value works.
#
# Output seen on 2026-12-27:
#   old value "put": master has new, replica has new
#   old value "get": master has new, replica has get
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
replica() { env/bin/redis-cli -s "$here/replica" "$@"; }
catch_up() { [ "$(printf 'INCR mark\nWAIT 1 30000\n' | master | tail -1)" = 1 ]; }

port=${PORT:-26391}
start master --bind 127.0.0.1 --port "$port"
start replica --replicaof 127.0.0.1 "$port"
for _ in $(seq 300); do replica info replication | grep -q link_status:up && break; sleep 0.1; done
catch_up

for old in put get; do
    master set "key-$old" "$old" >/dev/null
    master set "key-$old" new ifeq "$old" get >/dev/null
    catch_up
    echo "old value \"$old\": master has $(master get "key-$old"), replica has $(replica get "key-$old")"
done
[ "$(replica get key-put)" = new ] && [ "$(master get key-get)" = new ] && [ "$(replica get key-get)" = get ]
