#!/bin/sh
# In Redis 8.8.0, XDELEX ... ACKED replies 2 (not deleted, because a consumer group still needs the entry) for an id that was never in the stream, if
# that id is greater than a group's last delivered id. The documented result for a missing id is -1, which the same call without ACKED returns.
#
# Output seen on 2026-12-26:
#   length 0, with ACKED: 2, without: -1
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

ask xgroup create s g 0 mkstream >/dev/null
result="length $(ask xlen s), with ACKED: $(ask xdelex s acked ids 1 5-0), without: $(ask xdelex s ids 1 5-0)"
echo "$result"
[ "$result" = "length 0, with ACKED: 2, without: -1" ]
