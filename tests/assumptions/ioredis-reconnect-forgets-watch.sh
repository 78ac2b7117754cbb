#!/bin/sh
# ioredis 6.2.0 reconnects in the middle of a transaction without failing any command, even with autoResendUnfulfilledCommands: false, because no
# command was in flight. The new connection watches nothing, so EXEC overwrites another client's change. With retryStrategy: null, EXEC fails instead.
#
# Output seen on 2026-12-31, with Redis 7.0.15:
#   without resending: stale; without reconnecting: newer
#
# Needs Debian 12's package archive, Node.js 20 and npm; changes nothing outside a temporary folder, and listens on loopback port PORT.
. "$(dirname "$0")/harness.sh"
port=${PORT:-21540}
get_redis_7
npm install --prefix . --silent --no-audit --no-fund --ignore-scripts ioredis@6.2.0

start root/usr/bin/redis-server --port "$port"

result=$(node - "$port" <<'END'
const Redis = require("ioredis"), port = Number(process.argv[2]), admin = new Redis({ port });
(async () => {
  const outcomes = [];
  for (const options of [{ autoResendUnfulfilledCommands: false }, { retryStrategy: null }]) {
    const app = new Redis({ port, ...options }), closed = new Promise((resolve) => app.once("close", resolve));
    await app.watch("k");
    await admin.client("kill", "id", await app.client("id"));
    await closed;
    await admin.set("k", "newer");
    await app.multi().set("k", "stale").exec().catch(() => {});
    outcomes.push(await admin.get("k"));
  }
  console.log(`without resending: ${outcomes[0]}; without reconnecting: ${outcomes[1]}`);
})().catch(console.log).finally(() => process.exit());
END
)
echo "$result"
[ "$result" = "without resending: stale; without reconnecting: newer" ]
