#!/bin/sh
# Redis 8.8.0 keeps only the low 32 bits of LSET's index in a small list. LSET with the index 4294967296 replies OK and overwrites the first
# element, although LINDEX finds nothing at that index. Valkey 9.1.0 does the same. Redis 7.0.15 replies "index out of range", as documented.
#
# Output seen on 2026-12-26:
#   LSET: OK, LINDEX: '', list: x b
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

ask rpush l a b >/dev/null
result="LSET: $(ask lset l 4294967296 x), LINDEX: '$(ask lindex l 4294967296)', list: $(ask lrange l 0 -1)"
echo "$result"
[ "$result" = "LSET: OK, LINDEX: '', list: x b" ]
