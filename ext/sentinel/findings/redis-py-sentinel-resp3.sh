#!/bin/sh
# redis-py 7.4.0 cannot find a master if it speaks RESP3 to the sentinels. Its parser looks up the reply's keys as text, although they are bytes.
# The same call works with RESP2, so the failure says nothing about the server.
#
# Output seen on 2026-12-26, with Redis Sentinel 8.8.0:
#   RESP2: found, RESP3: KeyError('name')
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens on the loopback ports PORT and PORT+1.
set -eu
port=${PORT:-21390}
here=$(mktemp -d)
servers=
trap '[ -z "$servers" ] || kill $servers; wait; rm -rf "$here"' EXIT
cd "$here"
micromamba create --yes --quiet --prefix "$here/env" --channel conda-forge redis-server=8.8.0 redis-py=7.4.0 python=3.12 >/dev/null
printf 'bind 127.0.0.1\nport %s\nsave ""\n' $((port + 1)) >master.conf
printf 'bind 127.0.0.1\nport %s\nsentinel monitor m 127.0.0.1 %s 1\n' "$port" $((port + 1)) >sentinel.conf
env/bin/redis-server "$here/master.conf" >>log 2>&1 &
servers=$!
env/bin/redis-server "$here/sentinel.conf" --sentinel >>log 2>&1 &
servers="$servers $!"
for _ in $(seq 100); do env/bin/redis-cli -p "$port" ping >/dev/null 2>&1 && break; sleep 0.1; done

ask() {
    env/bin/python -c "
from redis.sentinel import Sentinel
try:
    Sentinel([('127.0.0.1', $port)], sentinel_kwargs={'protocol': $1}).discover_master('m')
    print('found')
except Exception as error:
    print(repr(error))"
}
result="RESP2: $(ask 2), RESP3: $(ask 3)"
echo "$result"
[ "$result" = "RESP2: found, RESP3: KeyError('name')" ]
