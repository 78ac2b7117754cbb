"""Measures the CPU time per command of a saturated server, on a machine with few cores.

The server is stopped with SIGSTOP, every connection sends its commands, and the server continues.
Its event loop then finds a full batch, as it does at saturation. The event loop's CPU time per
command bounds the throughput on a larger machine.
"""
import collections
import itertools
import re
import statistics

from compare import Cpu, cpu_of
from harness import encode

# `words` returns one command. Its reply has `lines` lines, and a connection sends `depth` at once.
Load = collections.namedtuple("Load", "words lines connections depth rounds")
pools = collections.defaultdict(list)  # the open connections of each server


def receive(connection, lines):
    """Reads that many lines. Raises OSError on an error reply. No value may contain a newline."""
    while lines > 0:
        data = connection.sock.recv(1 << 20)
        if not data or re.search(rb"(?:^|\n)-[A-Z]{3}", data):
            raise OSError(f"unexpected reply: {data[:200]}")
        lines -= data.count(b"\n")


def connect(server, count):
    pool = pools[server]
    pool += [server.conn(120) for _ in range(count - len(pool))]
    return pool[:count]


def send(server, commands, lines=1, depth=20):
    """Runs encoded commands on one connection, `depth` at a time."""
    connection, = connect(server, 1)
    for batch in itertools.batched(commands, depth):
        connection.raw(b"".join(batch))
        receive(connection, lines * len(batch))


def requests_of(load):
    """Returns a list of rounds, each with the bytes that every connection sends."""
    return [[b"".join(encode(load.words()) for _ in range(load.depth)) for _ in range(load.connections)]
            for _ in range(load.rounds)]


def sample(server, load, requests):
    """Runs `requests`, and returns the Cpu per command."""
    connections, before = connect(server, load.connections), cpu_of(server)
    for batch in requests:
        server.pause()
        for connection, request in zip(connections, batch):
            connection.raw(request)
        server.resume()
        for connection in reversed(connections):
            receive(connection, load.lines * load.depth)
    count = load.connections * load.depth * load.rounds
    return Cpu(*((late - early) / count for late, early in zip(cpu_of(server), before)))


def medians(samples):
    """Returns the median of each column. The first sample warms up, and does not count."""
    return [statistics.median(column) for column in zip(*samples[1:])]


def measure(servers, load, samples):
    """Gives the same requests to each server in turn. Returns each server's median Cpu."""
    results = []
    for _ in range(samples + 1):
        requests = requests_of(load)
        results.append([sample(server, load, requests) for server in servers])
    return [Cpu(*medians(of_server)) for of_server in zip(*results)]
