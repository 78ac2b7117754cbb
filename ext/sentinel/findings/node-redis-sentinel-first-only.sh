#!/bin/sh
# The Sentinel client of node-redis 6.4.0 never asks its second sentinel if the first one reports the master as down. It repeats the question to the
# first and then gives up, although the second names a working master. A sentinel on the minority side of a partition gives exactly this answer.
# The client does go on after an error reply, so a server that knows it is cut off must answer SENTINEL MASTER with an error, not with the flag s_down.
#
# Output seen on 2026-12-26, with Redis Sentinel 7.0.15:
#   informed sentinel first: PONG
#   first sentinel replies with an error: PONG
#   first sentinel reports s_down: no valid master node
#
# Needs Debian 12's package archive, Node.js 20 and npm; changes nothing outside a temporary folder, and listens on loopback ports PORT to PORT+4.
set -eu
port=${PORT:-21490}
here=$(mktemp -d)
servers=
trap '[ -z "$servers" ] || kill $servers; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
LD_LIBRARY_PATH=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
export LD_LIBRARY_PATH
npm install --prefix . --silent --no-audit --no-fund --ignore-scripts redis@6.4.0

sentinel() { # port, master name, master's port
    printf 'bind 127.0.0.1\nport %s\nsentinel monitor %s 127.0.0.1 %s 2\nsentinel down-after-milliseconds %s 2000\n' "$1" "$2" "$3" "$2" >"$1.conf"
    root/usr/bin/redis-server "$1.conf" --sentinel >>log 2>&1 &
    servers="$servers $!"
}
root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' >>log 2>&1 &
servers=$!
informed=$((port + 1)) stale=$((port + 2)) ignorant=$((port + 3))
sentinel $informed m "$port"
sentinel $stale m $((port + 4)) # nothing listens there
sentinel $ignorant other $((port + 4))
for _ in $(seq 200); do root/usr/bin/redis-cli -p $stale sentinel master m 2>&1 | grep -q s_down && break; sleep 0.1; done

ask() {
    node -e '
        const sentinelRootNodes = process.argv.slice(1).map(port => ({ host: "127.0.0.1", port: Number(port) }));
        const client = require("redis").createSentinel({ name: "m", sentinelRootNodes, maxCommandRediscovers: 3 });
        client.on("error", () => {});
        client.connect().then(() => client.ping()).catch(error => error.message).then(text => { console.log(text); process.exit(); });' "$@"
}
a=$(ask $informed $stale) b=$(ask $ignorant $informed) c=$(ask $stale $informed)
echo "informed sentinel first: $a"
echo "first sentinel replies with an error: $b"
echo "first sentinel reports s_down: $c"
[ "$a" = PONG ] && [ "$b" = PONG ] && [ "$c" = "no valid master node" ]
