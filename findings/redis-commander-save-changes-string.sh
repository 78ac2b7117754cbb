#!/bin/sh
# Saving a string in redis-commander 0.9.0 changes the key even if its text was not edited: the expiry is removed, and HTML entities in the value
# are decoded. The requests are those of the button Save.
#
# Output seen on 2027-01-04, with Redis 7.0.15:
#   value: <p>Fish & chips</p>; TTL: -1
#
# Needs Debian 12's package archive, curl, Node.js 20 and npm; changes nothing outside a temporary folder, and listens on loopback ports PORT and PORT + 1.
set -eu
port=${PORT:-21700}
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

value='<p>Fish &amp; chips</p>'
redis SET page "$value" EX 3600 >/dev/null
curl -sf --noproxy '*' -o /dev/null --data-urlencode "stringValue=$value" "$web/apiv1/key/$id/page"
result="value: $(redis GET page); TTL: $(redis TTL page)"
echo "$result"
[ "$result" = "value: <p>Fish & chips</p>; TTL: -1" ]
