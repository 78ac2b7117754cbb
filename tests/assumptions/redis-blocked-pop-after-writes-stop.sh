#!/bin/sh
# One transaction pushes a last element and then raises min-replicas-to-write, so that the server rejects all further writes. A client was already
# blocked in BLPOP. Redis 7.0.15 still hands it the element, and so changes the list after writes have stopped. Redis 8.8.0 wakes the client with
# NOREPLICAS and keeps the element. A tool that stops a server's writes in this way must unblock its clients too.
#
# Output seen on 2026-12-31:
#   7.0.15: the client gets q job, and the list has 0 elements
#   8.8.0: the client gets NOREPLICAS Not, and the list has 1 elements
#
# Needs Debian 12, micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
. "$(dirname "$0")/harness.sh"
get_redis_8
get_redis_7

for program in root/usr/bin/redis-server env/bin/redis-server; do
    start $program
    ask blpop q 10 >popped &
    client=$!
    until ask info clients | grep -q '^blocked_clients:1'; do sleep 0.1; done
    printf '%s\n' multi 'rpush q job' 'config set min-replicas-to-write 1' exec | ask >/dev/null
    wait $client
    version=$(ask info server | tr -d '\r' | sed -n 's/^redis_version://p')
    echo "$version: the client gets $(paste -sd' ' popped | cut -d' ' -f1,2), and the list has $(ask llen q) elements" | tee -a seen
    stop
done
[ "$(paste -sd';' seen)" = "7.0.15: the client gets q job, and the list has 0 elements;8.8.0: the client gets NOREPLICAS Not, and the list has 1 elements" ]
