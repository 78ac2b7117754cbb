#!/bin/sh
# In Redis 8.8.0, the score that ZUNION gives a member depends on how many other members the inputs have. Redis adds the scores in the order of the
# inputs' sizes instead of the order of the keys, and rounds each sum. Adding an unrelated member with the score 0 thus changes who ranks first.
#
# Output seen on 2027-01-04:
#   before: bob 0.6 ann 0.6000000000000001; after: other 0 ann 0.6 bob 0.6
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

printf '%s\n' 'ZADD a 0.1 ann' 'ZADD b 0.2 ann' 'ZADD c 0.3 ann' 'ZADD d 0.6 bob' | ask >/dev/null
before=$(ask ZUNION 4 a b c d WITHSCORES)
ask ZADD a 0 other >/dev/null
result="before: $before; after: $(ask ZUNION 4 a b c d WITHSCORES)"
echo "$result"
[ "$result" = "before: bob 0.6 ann 0.6000000000000001; after: other 0 ann 0.6 bob 0.6" ]
