"""The real servers that synod is compared with, and a client that keeps the types of their replies.

Redis 8.8 is the reference, and Valkey 9.1 is the reference for its own additions. The tests use
redis-server and valkey-server from the PATH, and the servers that `make test JOB=compat` has installed in
build/compat. If SYNOD_REFERENCES is set, it lists the programs to use instead, separated by colons.
"""
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "real"))
from harness import Redis, encode

SKIP = 77  # The exit status of a skipped test.
MARK = b"mark"  # A channel whose messages separate the events of one command from the next.


class Error(str):
    """An error reply. `is_refusal` is true if the driver reports that it is not the command's own."""
    is_refusal = False


class Simple(str):
    """A RESP simple string, which must not compare equal to a bulk string."""


def read_reply(f):
    line = f.readline()
    if not line.endswith(b"\r\n"):
        raise EOFError("the server closed the connection")
    kind, rest = line[:1], line[1:-2]
    if kind == b"+":
        return Simple(rest.decode("latin1"))
    if kind in b"-!":
        error = Error(rest.decode("latin1"))
        error.is_refusal = kind == b"!"
        return error
    if kind == b":":
        return int(rest)
    if kind in b"$=":
        return None if int(rest) < 0 else f.read(int(rest) + 2)[:-2]
    if kind == b"*":
        return "nil array" if int(rest) < 0 else [read_reply(f) for _ in range(int(rest))]
    if kind == b"~":
        return ["set"] + [read_reply(f) for _ in range(int(rest))]
    if kind == b"%":
        return {"map": [[read_reply(f), read_reply(f)] for _ in range(int(rest))]}
    if kind == b"_":
        return None
    if kind == b"#":
        return rest == b"t"
    if kind == b",":
        return float(rest)
    if kind == b"(":
        return ("big", rest)
    raise ValueError(f"unknown RESP type {kind!r}")


class Peer:
    """A RESP connection to a server or to the driver."""

    def __init__(self, stream_in, stream_out):
        self.stream_in, self.stream_out = stream_in, stream_out

    def send(self, data):
        self.stream_in.write(data)
        self.stream_in.flush()

    def reply(self):
        return read_reply(self.stream_out)

    def run(self, args):
        self.send(encode(args))
        return self.reply()


class Connection(Peer):
    """A connection to a real server that can also report the side effects of each command."""

    def __init__(self, port):
        stream = socket.create_connection(("127.0.0.1", port), timeout=60).makefile("rwb")
        super().__init__(stream, stream)
        self.port, self.subscriber = port, None

    def watch_events(self, classes):
        assert self.run([b"CONFIG", b"SET", b"notify-keyspace-events", classes]) == "OK"
        self.subscriber = Connection(self.port)
        self.subscriber.run([b"PSUBSCRIBE", b"*"])

    def observe(self, command, key):
        """Returns the bytes to send for a command whose result `observation` will read."""
        return b"".join(map(encode, [[b"WATCH", key], [b"PUBLISH", MARK, b"begin"], command, [b"PUBLISH", MARK, b"end"], [b"MULTI"], [b"EXEC"]]))

    def observation(self):
        """Returns the reply of a command, its events as [channel, message], and whether it has
        changed the key for WATCH.
        """
        _, _, reply, _, _, executed = (self.reply() for _ in range(6))
        while self.subscriber.reply()[2:] != [MARK, b"begin"]:
            pass
        return reply, list(iter(lambda: self.subscriber.reply()[2:], [MARK, b"end"])), executed != []


class Server(Redis):
    """A private Redis or Valkey without persistence, on a free loopback port."""

    def __init__(self, program):
        output = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
        self.is_valkey = output.startswith("Valkey")
        self.release = tuple(int(n) for n in re.search(r"v=(\d+)\.(\d+)", output).groups())
        self.is_reference = not self.is_valkey and self.release == (8, 8)
        super().__init__("--hz", "100", program=program)  # Blocking commands then time out promptly.

    def __str__(self):
        return f"{'Valkey' if self.is_valkey else 'Redis'} {self.release[0]}.{self.release[1]}"

    def connect(self, version):
        """Empties the server and returns a connection that uses this RESP version."""
        peer = Connection(self.port)
        for command in ([b"FLUSHALL"], [b"SCRIPT", b"FLUSH"], [b"FUNCTION", b"FLUSH"], [b"CLIENT", b"KILL", b"TYPE", b"pubsub"]):
            peer.run(command)
        if version == 3:
            peer.run([b"HELLO", b"3"])
        return peer


def programs():
    if "SYNOD_REFERENCES" in os.environ:
        return os.environ["SYNOD_REFERENCES"].split(":")
    installed = pathlib.Path(__file__).resolve().parents[2] / "build/compat"
    names = ["redis-server", "valkey-server", installed / "redis/bin/redis-server", installed / "valkey/bin/valkey-server"]
    return [path for path in map(shutil.which, names) if path]


def with_each(test):
    """Calls test(server) for each installed server, and returns the exit status."""
    results = []
    for program in programs():
        with Server(program) as server:
            results.append(test(server))
    if not results:
        print("skipped: redis-server is not installed, so there is nothing to compare with (tools/deps installs it)")
        return SKIP
    return 0 if all(results) else 1
