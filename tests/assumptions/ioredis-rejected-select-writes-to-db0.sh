#!/bin/sh
# If the server rejects the SELECT of its handshake, ioredis 6.2.0 only emits an error event. It then becomes ready and runs all commands in database 0.
# A user without permission for SELECT, or a server with fewer databases, therefore writes into another application's data.
#
# Output seen on 2026-12-31, with Redis 7.0.15:
#   SET with db 3: OK; in database 0: v
#
# Needs Debian 12's package archive, Node.js 20 and npm; changes nothing outside a temporary folder, and listens on loopback port PORT.
. "$(dirname "$0")/harness.sh"
port=${PORT:-21541}
get_redis_7
npm install --prefix . --silent --no-audit --no-fund --ignore-scripts ioredis@6.2.0

start root/usr/bin/redis-server --port "$port"

result=$(node - "$port" <<'END'
const Redis = require("ioredis"), port = Number(process.argv[2]), admin = new Redis({ port });
(async () => {
  await admin.acl("setuser", "app", "on", ">pw", "~*", "+@all", "-select");
  const app = new Redis({ port, username: "app", password: "pw", db: 3 }).on("error", () => {});
  console.log(`SET with db 3: ${await app.set("k", "v")}; in database 0: ${await admin.get("k")}`);
})().catch(console.log).finally(() => process.exit());
END
)
echo "$result"
[ "$result" = "SET with db 3: OK; in database 0: v" ]
