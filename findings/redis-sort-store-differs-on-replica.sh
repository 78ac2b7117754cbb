#!/bin/sh
# SORT ... BY ... ALPHA STORE of a set gives a master and its replica different lists if the weights tie. The command itself is replicated, and
# ties keep the order of the set's hash table, which differs between processes. Without ALPHA, ties are ordered by name and the lists are equal.
# Seen with Redis 8.8.0.
#
# Output seen on 2026-12-27:
#   numeric weights: equal
#   with ALPHA: different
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

master sadd set $(seq -f member%g 600) >/dev/null
master mset $(seq -f 'weight:member%g 1' 600) >/dev/null
master sort set by 'weight:*' store numeric >/dev/null
master sort set by 'weight:*' alpha store alpha >/dev/null
catch_up
compare() { [ "$(master lrange "$1" 0 -1)" = "$(replica lrange "$1" 0 -1)" ] && echo equal || echo different; }
echo "numeric weights: $(compare numeric)"
echo "with ALPHA: $(compare alpha)"
[ "$(compare numeric)" = equal ] && [ "$(compare alpha)" = different ]
