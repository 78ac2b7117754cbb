#!/bin/sh
# After `rename-command PSYNC other`, Redis 7.0.15 accepts the new name but treats it as the old SYNC: it ignores the arguments, sends no
# +FULLRESYNC line with a replication id and an offset, and never resumes. The handler that both commands share looks at the name that was typed.
# A replication tool therefore cannot resume through a PSYNC that was renamed in this way.
#
# Output seen on 2026-12-27:
#   PSYNC: +FULLRESYNC
#   renamed: $
#
# Needs Debian 12's package archive and Python 3; changes nothing outside a temporary folder, and listens on loopback ports PORT and PORT+1.
. "$(dirname "$0")/harness.sh"
port=${PORT:-21290}
get_redis_7
export LD_LIBRARY_PATH="$lib"

serve() { root/usr/bin/redis-server "$@" --bind 127.0.0.1 --save '' >>log 2>&1 & server="$server $!"; }
await() { for _ in $(seq 300); do root/usr/bin/redis-cli -p "$1" ping 2>&1 | grep -q PONG && return; sleep 0.1; done; return 1; }
serve --port "$port"
serve --port $((port + 1)) --dbfilename other.rdb --rename-command PSYNC other
await "$port"
await $((port + 1))

python3 - "$port" <<'END'
import socket, sys

def first_word(port, command):
    with socket.create_connection(("127.0.0.1", port), timeout=30) as s:
        s.sendall(command + b" ? -1\r\n")
        return next(line for line in s.makefile("rb") if line.strip()).split()[0].decode().rstrip("0123456789")

plain, renamed = first_word(int(sys.argv[1]), b"PSYNC"), first_word(int(sys.argv[1]) + 1, b"other")
print(f"PSYNC: {plain}\nrenamed: {renamed}")
sys.exit((plain, renamed) != ("+FULLRESYNC", "$"))
END
