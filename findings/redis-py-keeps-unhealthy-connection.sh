#!/bin/sh
# redis-py 7.1.0 keeps a pooled connection whose health check gets an error reply. The error of PING is raised from the user's command, which is never
# sent, and the connection returns to the pool. Every later health check fails in the same way, although a new connection would work. A server that wants such
# a connection replaced must close it; failing PING is not enough.
#
# Output seen on 2026-12-30, with Redis 7.0.15:
#   NoPermissionError NoPermissionError NoPermissionError, connections: 1; after the server closes it: True
#
# Needs Debian 12's package archive, Python 3 and micromamba; changes nothing outside a temporary folder, and listens on loopback port PORT.
set -eu
port=${PORT:-21530}
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill $server; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
libraries=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
micromamba create -q -y -r "$here/mamba" -p "$here/env" -c conda-forge --no-deps redis-py=7.1.0 >/dev/null 2>&1

LD_LIBRARY_PATH=$libraries root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' >log 2>&1 &
server=$!
for _ in $(seq 100); do grep -q 'Ready to accept' log && break; sleep 0.1; done

result=$(PYTHONPATH=$here/env python3 - "$port" <<'END'
import sys, time, redis

admin, pool = redis.Redis(port=sys.argv[1]), redis.Redis(port=sys.argv[1], health_check_interval=1)
admin.execute_command("ACL", "SETUSER", "mute", "on", ">pw", "~*", "+@all", "-ping")
pool.execute_command("AUTH", "mute", "pw")  # only this connection now fails PING
outcomes = []
for _ in range(3):
    time.sleep(1.1)
    try:
        outcomes.append(str(pool.set("k", 1)))
    except redis.RedisError as error:
        outcomes.append(type(error).__name__)
connections = admin.info("stats")["total_connections_received"] - 1
admin.execute_command("CLIENT", "KILL", "USER", "mute")
print(f"{' '.join(outcomes)}, connections: {connections}; after the server closes it: {pool.set('k', 1)}")
END
)
echo "$result"
[ "$result" = "NoPermissionError NoPermissionError NoPermissionError, connections: 1; after the server closes it: True" ]
