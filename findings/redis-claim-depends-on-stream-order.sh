#!/bin/sh
# In Redis 8.8.0, XREADGROUP ... CLAIM ignores CLAIM for a stream that is listed after one with an explicit id. The same request with the streams in
# the other order claims the idle entry. A consumer that reads the history of one stream together with new entries of another never gets that entry.
#
# Output seen on 2026-12-26:
#   history first: not claimed
#   history last: claimed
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

for key in history jobs; do ask xgroup create $key g 0 mkstream >/dev/null; done
ask xadd jobs 1-1 f v >/dev/null
ask xreadgroup group g first streams jobs ">" >/dev/null
claims() { ask xreadgroup group g second claim 0 streams "$@" | grep -q 1-1 && echo claimed || echo "not claimed"; }
first=$(claims history jobs 0 ">")
last=$(claims jobs history ">" 0)
echo "history first: $first"
echo "history last: $last"
[ "$first" = "not claimed" ] && [ "$last" = claimed ]
