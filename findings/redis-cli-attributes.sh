#!/bin/sh
# redis-cli 7.0.15 (Debian 12) cannot read an attribute, one of RESP3's types, though the redis-server of the same release sends them: it takes the
# whole reply for a broken protocol, prints nothing of the answer that follows the attribute, and ends with status 1. All other types of RESP3 it reads.
# A server must not assume that this client can read attributes after HELLO 3.
#
# Output seen on 2026-12-23:
#   map: 0 (false) 1 (true) 2 (false)
#   attrib: Error: Protocol error, got "|" as reply type byte, status 1
#
# Needs Debian 12's package archive; changes nothing outside a temporary folder, and listens on a socket there.
set -eu
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null
for package in *.deb; do dpkg -x "$package" root; done
LD_LIBRARY_PATH=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
export LD_LIBRARY_PATH

root/usr/bin/redis-server --port 0 --unixsocket "$here/s" --save '' --enable-debug-command local --dir "$here" >log 2>&1 &
server=$!
for _ in $(seq 50); do [ -S s ] && break; sleep 0.1; done

ask() { root/usr/bin/redis-cli -s "$here/s" -3 debug protocol "$1"; }
echo "map:" $(ask map)
status=0
said=$(ask attrib 2>&1) || status=$?
echo "attrib: $said, status $status"
[ $status = 1 ] && echo "$said" | grep -q 'got "|" as reply type byte'
