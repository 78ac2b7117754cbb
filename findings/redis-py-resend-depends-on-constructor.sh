#!/bin/sh
# Whether redis-py 8.2.1 resends a write after a lost reply depends on how the client was created. With default settings, Redis(host, port) resends an
# INCR, which counts twice without an error. A client from from_url(), or with its own ConnectionPool, raises ConnectionError instead.
#
# Output seen on 2027-01-01, with Redis 7.0.15:
#   Redis(): returned, counter 2; from_url(): raised, counter 1; own pool: raised, counter 1
#
# Needs Debian 12's package archive, Python 3.10 and pip; changes nothing outside a temporary folder, and listens on loopback port PORT and a free one.
set -eu
port=${PORT:-21561}
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill $server; wait; rm -rf "$here"' EXIT
cd "$here"
apt-get -q download redis-server=5:7.0.15-1~deb12u7 redis-tools=5:7.0.15-1~deb12u7 libjemalloc2 liblzf1 liblua5.1-0 lua-bitop lua-cjson libsystemd0 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done
libraries=$(find "$here/root" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd:)
python3 -m pip install --quiet --no-cache-dir --target packages redis==8.2.1 2>/dev/null

LD_LIBRARY_PATH=$libraries root/usr/bin/redis-server --bind 127.0.0.1 --port "$port" --save '' >log 2>&1 &
server=$!
for _ in $(seq 100); do grep -q 'Ready to accept' log && break; sleep 0.1; done

result=$(PYTHONPATH=packages python3 - "$port" <<'END'
import select, socket, sys, threading
import redis

server, listener = ("127.0.0.1", int(sys.argv[1])), socket.create_server(("127.0.0.1", 0))

def relay():
    """Closes the connection in place of the reply to the first INCR."""
    while True:
        with listener.accept()[0] as near, socket.create_connection(server) as far:
            while data := (source := select.select([near, far], [], [])[0][0]).recv(65536):
                if data == b":1\r\n":
                    break
                (far if source is near else near).sendall(data)

threading.Thread(target=relay, daemon=True).start()
host, port = listener.getsockname()
outcomes = []
for name, client in {"Redis()": redis.Redis(host, port), "from_url()": redis.from_url(f"redis://{host}:{port}"),
                     "own pool": redis.Redis(connection_pool=redis.ConnectionPool(host=host, port=port))}.items():
    try:
        outcome = client.incr(name) and "returned"
    except redis.ConnectionError:
        outcome = "raised"
    client.connection_pool.disconnect()
    outcomes.append(f"{name}: {outcome}, counter {int(redis.Redis(*server).get(name))}")
print("; ".join(outcomes))
END
)
echo "$result"
[ "$result" = "Redis(): returned, counter 2; from_url(): raised, counter 1; own pool: raised, counter 1" ]
