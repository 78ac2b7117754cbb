#!/bin/sh
# A replica of Redis 8.8.0 that receives HPERSIST after the field's former expiry time ignores it. The master made the field permanent in time, but
# on the replica it stays expired, with no error and an intact link. A failover then loses the field. PERSIST of a whole key is handled correctly.
#
# Output seen on 2026-12-27:
#   master: key=v field=v
#   replica: key=v field=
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

kill -STOP "${servers##* }" # The replica lags for a second.
printf 'MULTI\nSET key v PX 500\nHSET hash other v field v\nHPEXPIRE hash 500 FIELDS 1 field\nPERSIST key\nHPERSIST hash FIELDS 1 field\nEXEC\n' | master >/dev/null
sleep 1
kill -CONT "${servers##* }"
catch_up
for side in master replica; do echo "$side: key=$($side get key) field=$($side hget hash field)"; done
[ "$(master hget hash field)" = v ] && [ "$(replica get key)" = v ] && [ -z "$(replica hget hash field)" ]
