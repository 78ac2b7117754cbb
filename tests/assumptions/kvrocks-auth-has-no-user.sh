#!/bin/sh
# Kvrocks 2.14.0 rejects `AUTH default PASSWORD`, which Redis accepts since version 6, although it accepts the same user name in
# `HELLO 2 AUTH default PASSWORD`. A client that always sends a user name with AUTH therefore cannot log in.
#
# Output seen on 2026-12-28:
#   AUTH default secret: ERR wrong number of arguments
#   AUTH secret: OK
#   HELLO 2 AUTH default secret: accepted
#
# Needs micromamba with conda-forge, and Python 3; changes nothing outside a temporary folder, and listens on the loopback port PORT.
. "$(dirname "$0")/harness.sh"
port=${PORT:-21310}
micromamba create --yes --quiet --prefix "$here/root" --channel conda-forge kvrocks=2.14.0 >/dev/null
printf 'port %s\nbind 127.0.0.1\ndir %s/data\nrequirepass secret\n' "$port" "$here" >conf
root/bin/kvrocks -c conf >log 2>&1 &
server=$!

python3 - "$port" <<'END'
import socket, sys, time

def reply(command):
    for _ in range(300):
        try:
            with socket.create_connection(("127.0.0.1", int(sys.argv[1])), timeout=30) as s:
                s.sendall(command.encode() + b"\r\n")
                line = s.makefile().readline().strip()
                return "accepted" if line.startswith("*") else line[1:]
        except ConnectionRefusedError:
            time.sleep(0.1)

replies = {command: reply(command) for command in ("AUTH default secret", "AUTH secret", "HELLO 2 AUTH default secret")}
print(*(f"{command}: {text}" for command, text in replies.items()), sep="\n")
sys.exit(list(replies.values()) != ["ERR wrong number of arguments", "OK", "accepted"])
END
