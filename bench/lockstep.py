"""Measures the CPU time per command of a saturated server, on a machine with few cores.

The server is stopped with SIGSTOP, every connection sends its commands, and the server continues.
Its event loop then finds a full batch, as it does at saturation. The event loop's CPU time per
command bounds the throughput on a larger machine.
"""
import collections
import contextlib
import glob
import itertools
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import sys

from compare import folder, run

Cpu = collections.namedtuple("Cpu", "loop all")  # µs of the main thread, and of all threads
# `words` returns one command. Its reply has `lines` lines, and a connection sends `depth` at once.
Load = collections.namedtuple("Load", "words lines connections depth rounds")
PEER_PORT_OFFSET = 10000
BOOTSTRAP_NODES_MAX = 16
ports = itertools.count(int(os.environ.get("PORT", 7600)))
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # unwinds, and so stops the servers


def encode(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def receive(connection, lines):
    """Reads that many lines. Raises OSError on an error reply. No value may contain a newline."""
    while lines > 0:
        data = connection.recv(1 << 20)
        if not data or re.search(rb"(?:^|\n)-[A-Z]{3}", data):
            raise OSError(f"unexpected reply: {data[:200]}")
        lines -= data.count(b"\n")


class Server:
    """One server process with its own folder. In `command`, {port} and {folder} are replaced."""

    def __init__(self, name, command, environment=None, port=None):
        self.name, self.port, self.folder, self.connections = name, port or next(ports), folder(), []
        if not isinstance(run.execute(self.port, "PING"), ConnectionRefusedError):
            raise RuntimeError(f"port {self.port} is in use; set PORT to the first of 100 free ports")
        self.process = subprocess.Popen([str(word).format(port=self.port, folder=self.folder) for word in command],
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True,
                                        env={**os.environ, **(environment or {})})

    def ready(self):
        run.wait_until(f"{self.name} to start", lambda: run.execute(self.port, "SET", "ready", 1) == b"OK", 180)
        return self

    def stop(self):
        self.disconnect()
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def connect(self, count):
        while len(self.connections) < count:
            self.connections.append(socket.create_connection(("127.0.0.1", self.port), 120))
        return self.connections[:count]

    def disconnect(self):
        while self.connections:
            self.connections.pop().close()

    def send(self, commands, lines=1, depth=20):
        """Runs encoded commands on one connection, `depth` at a time."""
        connection, commands = self.connect(1)[0], iter(commands)
        while batch := list(itertools.islice(commands, depth)):
            connection.sendall(b"".join(batch))
            receive(connection, lines * len(batch))

    def info(self, field):
        found = re.search(rb"\n%s:(\d+)" % field.encode(), run.execute(self.port, "INFO", "everything", timeout=120))
        return int(found[1]) if found else 0

    def cpu(self):
        used = {}
        for path in glob.glob(f"/proc/{self.process.pid}/task/*/schedstat"):
            with contextlib.suppress(OSError), open(path, encoding="ascii") as stat:  # the thread may have ended
                used[int(path.split("/")[4])] = int(stat.read().split()[0]) / 1e3
        return Cpu(used[self.process.pid], sum(used.values()))

    def peak_memory_mib(self):
        with open(f"/proc/{self.process.pid}/status", encoding="ascii") as status:
            return int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) / 1024


class Servers(contextlib.ExitStack):
    """Starts servers, and stops them at the end of the `with` block."""

    def start(self, *arguments, **options):
        server = Server(*arguments, **options)
        self.callback(server.stop)
        return server

    def synod(self, name, program, options=(), environment=None):
        return self.cluster(name, program, 1, options, environment=environment)[0]

    def cluster(self, name, program, count, options=(), bootstrap=(), environment=None):
        taken, nodes = [next(ports) for _ in range(count)], []
        peers = [f"127.0.0.1:{port + PEER_PORT_OFFSET}" for port in taken[:BOOTSTRAP_NODES_MAX]]
        for i, port in enumerate(taken):
            if i < BOOTSTRAP_NODES_MAX:
                member = [*(["--initial-cluster", ",".join(peers)] if count > 1 else []), *bootstrap]
            else:
                nodes[-1].ready()
                member = ["--join", peers[0]]
            command = [program, "server", "--data", "{folder}", "--listen", "127.0.0.1:{port}", *member, *options]
            nodes.append(self.start(name, command, environment, port))
        return [node.ready() for node in nodes]

    def redis(self, name, program, options=()):
        return self.start(name, [program, "--port", "{port}", "--bind", "127.0.0.1", "--dir", "{folder}", "--save", "",
                                 "--auto-aof-rewrite-percentage", 0, *options]).ready()


def requests_of(load):
    """Returns a list of rounds, each with the bytes that every connection sends."""
    return [[b"".join(encode(*load.words()) for _ in range(load.depth)) for _ in range(load.connections)]
            for _ in range(load.rounds)]


def sample(target, observed, load, requests):
    """Runs `requests` at `target`. Returns the Cpu per command of each observed server."""
    connections, before = target.connect(load.connections), [server.cpu() for server in observed]
    for batch in requests:
        os.kill(target.process.pid, signal.SIGSTOP)
        os.waitpid(target.process.pid, os.WUNTRACED)
        for connection, request in zip(connections, batch):
            connection.sendall(request)
        os.kill(target.process.pid, signal.SIGCONT)
        for connection in reversed(connections):
            receive(connection, load.lines * load.depth)
    count = load.connections * load.depth * load.rounds
    return [Cpu(*((late - early) / count for late, early in zip(server.cpu(), start))) for server, start in zip(observed, before)]


def medians(samples):
    """Returns the median of each column. The first sample warms up, and does not count."""
    return [statistics.median(column) for column in zip(*samples[1:])]


def measure(servers, load, samples):
    """Gives the same requests to each server in turn. Returns each server's median Cpu."""
    results = []
    for _ in range(samples + 1):
        requests = requests_of(load)
        results.append([sample(server, [server], load, requests)[0] for server in servers])
    return [Cpu(*medians(of_server)) for of_server in zip(*results)]
