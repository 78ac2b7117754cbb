#!/bin/sh
# In Valkey 9.1.0, the result of ZRANGE ... BYSCORE LIMIT with a negative offset depends on the encoding of the sorted set. A small set returns nothing,
# as every set does in Redis 7.0.15 and 8.8.0. After one long member is added outside the range, the same request returns the last member of the range.
#
# Output seen on 2026-12-26:
#   listpack: '', skiplist: 'c'
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
set -eu
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$here"' EXIT
cd "$here"
micromamba create --yes --quiet --prefix "$here/env" --channel conda-forge valkey-server=9.1.0 >/dev/null
echo 'save ""' >redis.conf
env/bin/valkey-server "$here/redis.conf" --port 0 --unixsocket "$here/s" --dir "$here" >log 2>&1 &
server=$!
for _ in $(seq 100); do [ -S s ] && break; sleep 0.1; done
ask() { env/bin/valkey-cli -s "$here/s" "$@" | paste -sd' '; }

ask zadd z 1 a 2 b 3 c >/dev/null
range() { echo "$(ask object encoding z): '$(ask zrange z 1 3 byscore limit -1 2)'"; }
small=$(range)
ask zadd z 9 "$(printf %0100d 0)" >/dev/null
result="$small, $(range)"
echo "$result"
[ "$result" = "listpack: '', skiplist: 'c'" ]
