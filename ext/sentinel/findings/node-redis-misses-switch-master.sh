#!/bin/sh
# The Sentinel client of node-redis 6.4.0 never receives +switch-master, the event that announces a failover: it subscribes to the pattern
# "switch-master", without the plus sign. It follows a failover only because of other events, such as the +slave that Sentinel publishes afterwards.
# A server that imitates Sentinel must therefore publish +slave too.
#
# Output seen on 2026-12-26, with Redis Sentinel 7.0.15:
#   a plain subscriber received +switch-master: true
#   node-redis received +switch-master: false
#   node-redis received +slave: true
#
# Needs Debian 12's package archive, Node.js 20 and npm; changes nothing outside a temporary folder, and listens on loopback ports PORT to PORT+2.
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

serve() { root/usr/bin/redis-server "$@" --bind 127.0.0.1 >>log 2>&1 & servers="$servers $!"; }
await() { for _ in $(seq 300); do root/usr/bin/redis-cli -p "$1" $2 2>&1 | grep -q "$3" && return; sleep 0.1; done; return 1; }
serve --port "$port" --save '' --repl-diskless-sync-delay 0
serve --port $((port + 1)) --save '' --replicaof 127.0.0.1 "$port"
await $((port + 1)) 'info replication' master_link_status:up
printf 'port %s\nsentinel monitor m 127.0.0.1 %s 1\n' $((port + 2)) "$port" >sentinel.conf
serve sentinel.conf --sentinel
await $((port + 2)) 'sentinel replicas m' '^ok$'

cat >failover.js <<'END'
const { createClient, createSentinel } = require('redis');
const socket = { host: '127.0.0.1', port: Number(process.argv[2]) }, trace = [];
const pause = ms => new Promise(resolve => setTimeout(resolve, ms));
(async () => {
  const client = createSentinel({ name: 'm', sentinelRootNodes: [socket] }).on('error', () => {});
  await client.connect();
  client.setTracer(trace);
  const plain = await createClient({ socket }).connect(), admin = await createClient({ socket }).connect();
  let switched = false;
  await plain.subscribe('+switch-master', () => { switched = true; });
  await admin.sendCommand(['SENTINEL', 'FAILOVER', 'm']);
  const received = channel => trace.includes(`pubsub control channel message on ${channel}`);
  for (let i = 0; i < 300 && !(switched && received('+slave')); i++) await pause(100);
  console.log(`a plain subscriber received +switch-master: ${switched}`);
  console.log(`node-redis received +switch-master: ${received('+switch-master')}`);
  console.log(`node-redis received +slave: ${received('+slave')}`);
  process.exit(switched && received('+slave') && !received('+switch-master') ? 0 : 1);
})();
END
node failover.js $((port + 2))
