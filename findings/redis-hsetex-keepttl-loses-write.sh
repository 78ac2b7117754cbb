#!/bin/sh
# In Redis 8.8.0, HSETEX ... KEEPTTL of a field that has expired, but that the background sweep has not yet removed, succeeds and loses the value:
# the new value inherits the time in the past. SET ... KEEPTTL of such a key stores a permanent value. The script turns the sweep off to make the
# short window repeatable.
#
# Output seen on 2026-12-27:
#   SET replies OK, then GET replies "new"
#   HSETEX replies 1, then HGET replies ""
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

start master --enable-debug-command yes
master debug set-active-expire 0 >/dev/null
master set key old px 10 >/dev/null
master hset hash other v field old >/dev/null
master hpexpire hash 10 fields 1 field >/dev/null
sleep 0.2
echo "SET replies $(master set key new keepttl), then GET replies \"$(master get key)\""
stored=$(master hsetex hash keepttl fields 1 field new)
echo "HSETEX replies $stored, then HGET replies \"$(master hget hash field)\""
[ "$(master get key)" = new ] && [ "$stored" = 1 ] && [ -z "$(master hget hash field)" ]
