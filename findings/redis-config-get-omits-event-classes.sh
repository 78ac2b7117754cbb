#!/bin/sh
# In Redis 8.8.0, the class A of notify-keyspace-events does not include n (new), o (overwritten) and c (type changed), but CONFIG GET omits these
# three whenever A is set. CONFIG REWRITE omits them too, so their events stop after a restart, or after a tool reads the setting and writes it back.
#
# Output seen on 2026-12-26:
#   set KAnoc, got AK, rewritten as AK
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
set -eu
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$here"' EXIT
cd "$here"
micromamba create --yes --quiet --prefix "$here/env" --channel conda-forge redis-server=8.8.0 >/dev/null
echo 'save ""' >redis.conf
env/bin/redis-server "$here/redis.conf" --port 0 --unixsocket "$here/s" --dir "$here" >log 2>&1 &
server=$!
for _ in $(seq 100); do [ -S s ] && break; sleep 0.1; done
ask() { env/bin/redis-cli -s "$here/s" "$@" | paste -sd' '; }

ask config set notify-keyspace-events KAnoc >/dev/null
ask config rewrite >/dev/null
got=$(ask config get notify-keyspace-events | cut -d" " -f2)
rewritten=$(sed -n "s/^notify-keyspace-events //p" redis.conf | tr -d \")
echo "set KAnoc, got $got, rewritten as $rewritten"
[ "$got" = AK ] && [ "$rewritten" = AK ]
