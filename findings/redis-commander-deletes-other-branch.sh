#!/bin/sh
# The button Delete Branch of redis-commander 0.9.0 sends the branch's name as a glob pattern, without escaping it. For the branch "cart[12]:", it
# therefore deletes the branches "cart1:" and "cart2:", keeps the chosen one, and reports success.
#
# Output seen on 2027-01-04, with Redis 7.0.15:
#   reply: ok; left: cart3:a cart[12]:a cart[12]:b
#
# Needs Debian 12's package archive, curl, Node.js 20 and npm; changes nothing outside a temporary folder, and listens on loopback ports PORT and PORT + 1.
set -eu
port=${PORT:-21702}
here=$(mktemp -d)
servers=
trap '[ -z "$servers" ] || kill $servers; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
libraries=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
redis() { LD_LIBRARY_PATH=$libraries root/usr/bin/redis-cli -p "$port" "$@"; }
LD_LIBRARY_PATH=$libraries root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' >log 2>&1 &
servers=$!
for _ in $(seq 100); do grep -q 'Ready to accept' log && break; sleep 0.1; done

npm install --global --prefix "$here/npm" --silent --no-audit --no-fund --ignore-scripts redis-commander@0.9.0
HOME=$here npm/bin/redis-commander --redis-host 127.0.0.1 --redis-port "$port" --address 127.0.0.1 --port $((port + 1)) --nosave >web.log 2>&1 &
servers="$servers $!"
for _ in $(seq 300); do grep -q 'using Redis DB' web.log && break; sleep 0.1; done
web=http://127.0.0.1:$((port + 1)) id=R:127.0.0.1:$port:0

redis MSET 'cart[12]:a' 1 'cart[12]:b' 1 cart1:a 1 cart2:a 1 cart3:a 1 >/dev/null
# The page appends a star to the name, and encodes the result for the URL.
curl -sf --noproxy '*' "$web/scripts/redisCommander.js" | grep -qF "branchPrefix + foldingChar) + '*';"
reply=$(curl -sf --noproxy '*' -X POST "$web/apiv2/keys/$id/cart%5B12%5D%3A*?action=delete")
result="reply: $reply; left: $(redis KEYS '*' | LC_ALL=C sort | paste -sd' ')"
echo "$result"
[ "$result" = "reply: ok; left: cart3:a cart[12]:a cart[12]:b" ]
