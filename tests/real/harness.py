"""The harness for tests and benchmarks with real processes: scenarios, processes, ports, clusters, a
minimal RESP client and a write load.

A scenario is a function whose name is a sentence. It runs once per I/O backend, with a time limit
and its own directory, and prints one line: "ok name (backend)", "not ok name (backend)" or "skip
name (backend): reason". All processes that it started are stopped when it ends. The exit status is
0 if no scenario failed, and 77 (Meson's code for skipped) if none ran.

A scenario's tag names the first command that runs it; see `scenario`.
"""
import argparse
import collections
import contextlib
import ctypes
import functools
import glob
import hashlib
import inspect
import json
import os
import random
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback

os.environ["SYNOD_FATAL_ASSERTIONS"] = "1"  # every failed assertion must stop a server under test
# Scenarios import helpers from those of the features, such as restore.py.
sys.path += sorted(glob.glob(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../src/features/*/tests")))

IO_THREADS = os.environ.pop("SYNOD_TEST_IO_THREADS", None)  # overrides the choice of server_variables
SANITIZED = bool(os.environ.get("SYNOD_TEST_SANITIZED"))  # set by tools/run-tests
SKIPPED = 77
BUSY_MACHINE_FACTOR = 3  # for the time limits of scenarios, which must detect hangs and not a lack of CPU
BACKENDS = ("uring", "epoll")
PR_SET_PDEATHSIG = 1
LIBC = ctypes.CDLL(None, use_errno=True)


class Skip(Exception):
    """The machine lacks something that the scenario needs. The message names it."""


class ScenarioTimeout(BaseException):
    """The scenario exceeded its time limit. This is not an Exception, so that handlers for client
    errors do not catch it.
    """


class WaitTimeout(AssertionError):
    """An awaited condition did not become true in time."""


def has_extension(name):
    """Returns true if the tree has ext/NAME, and so the programs that are built from it have it too."""
    return os.path.isdir(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../ext", name))


def require_extension(name):
    if not has_extension(name):
        raise Skip(f"ext/{name} is absent")


def expect(good, *what):
    if not good:
        raise AssertionError(" ".join(str(w) for w in what))


def until(seconds, what, check, pause=0.05):
    """Polls check() until it returns a true value, and returns that value. Common exceptions count
    as false. Fails after `seconds`; `what` describes the awaited condition.
    """
    end = time.monotonic() + seconds
    last = None
    while True:
        try:
            value = check()
            if value:
                return value
        except (OSError, AssertionError, ValueError, KeyError) as error:
            last = error
        if time.monotonic() > end:
            raise WaitTimeout(f"timed out after {seconds} s waiting until {what}" + (f" ({last!r})" if last else ""))
        time.sleep(pause)


# ---- the RESP client ----

class Err(str):
    """An error reply. It is returned instead of raised, because tests often expect errors."""

    def __repr__(self):
        return f"-{self!s}"


class Closed(ConnectionError):
    """The server closed the connection."""


class Conn:
    """One connection, RESP2. Replies are bytes, int, None, list or Err."""

    def __init__(self, address, timeout=15.0, tls=None):
        self.sock = socket.create_connection(address, timeout=timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.sock = tls.wrap_socket(self.sock, server_hostname=address[0])
        self.buffer = bytearray()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.sock.close()

    def raw(self, data):
        self.sock.sendall(data)

    def send(self, *args):
        self.raw(encode(args))

    def do(self, *args):
        self.send(*args)
        return self.reply()

    def topology(self, *args):
        """Runs a subcommand of CLUSTER. From then on, the connection sees a Redis Cluster."""
        return self.pipeline([("CLIENT", "CAPA", "cluster"), ("CLUSTER", *args)])[1]

    def pipeline(self, commands):
        self.raw(b"".join(encode(c) for c in commands))
        return [self.reply() for _ in commands]

    def _more(self):
        data = self.sock.recv(1 << 18)
        if not data:
            raise Closed("the server closed the connection")
        self.buffer += data

    def _line(self):
        while (end := self.buffer.find(b"\r\n")) < 0:
            self._more()
        line = bytes(self.buffer[:end])
        del self.buffer[:end + 2]
        return line

    def take(self, size):
        """Reads exactly `size` bytes without parsing them."""
        while len(self.buffer) < size:
            self._more()
        data = bytes(self.buffer[:size])
        del self.buffer[:size]
        return data

    def reply(self):
        line = self._line()
        kind, text = line[:1], line[1:]
        if kind == b"+":
            return text
        if kind == b"-":
            return Err(text.decode("utf-8", "replace"))
        if kind == b":":
            return int(text)
        if kind == b"$":
            if int(text) < 0:
                return None
            return self.take(int(text) + 2)[:-2]
        if kind == b"*":
            return None if int(text) < 0 else [self.reply() for _ in range(int(text))]
        raise AssertionError(f"not RESP: {line[:80]!r}")

    def rest(self):
        """Reads until the server closes the connection, and returns the bytes."""
        data = bytes(self.buffer)
        self.buffer.clear()
        while part := self.sock.recv(1 << 18):
            data += part
        return data


def encode(args):
    out = [b"*%d\r\n" % len(args)]
    for a in args:
        a = a if isinstance(a, bytes) else str(a).encode()
        out.append(b"$%d\r\n%s\r\n" % (len(a), a))
    return b"".join(out)


def encode_reply(value):
    """Encodes a reply for a server that a test imitates. True stands for +OK."""
    match value:
        case None:
            return b"$-1\r\n"
        case True:
            return b"+OK\r\n"
        case Err():
            return b"-%s\r\n" % value.encode()
        case int():
            return b":%d\r\n" % value
        case dict():
            return encode_reply([part for pair in value.items() for part in pair])
        case list():
            return b"*%d\r\n" % len(value) + b"".join(map(encode_reply, value))
    return encode([value]).removeprefix(b"*1\r\n")


NOT_DONE = ("TRYAGAIN", "CLUSTERDOWN", "OOM", "MOVED", "ERR", "WRONGTYPE", "READONLY")


def outcome(reply):
    """Classifies a write's reply or exception as "done", "not done" or "unknown"
    (docs/concepts/guarantees.md).
    """
    if isinstance(reply, Err):
        return "not done" if reply.startswith(NOT_DONE) else "unknown"
    return "unknown" if isinstance(reply, BaseException) else "done"


# ---- processes ----

def die_with_parent():
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


class Process:
    """A program in the background, and its output. A server also has an address."""
    host, process = "127.0.0.1", None

    def __init__(self, log_path, port=None):
        self.log_path, self.port = log_path, port

    def __str__(self):
        return os.path.basename(self.log_path).removesuffix(".log")

    def launch(self, command, **options):
        expect(not self.alive(), f"{self} is already running")
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen([*map(str, command)], stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                                            preexec_fn=die_with_parent, **options)
        return self

    def await_reply(self, seconds=60):
        """Waits until the server answers PING. Fails at once if it exits."""
        until(seconds, f"{self} answers", lambda: not self.alive() or self.do("PING") == b"PONG", pause=0.02)
        expect(self.alive(), f"{self} exited: {self.log_text()[-1500:]}")
        return self

    @property
    def address(self):
        return (self.host, self.port)

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def signal(self, number):
        self.process.send_signal(number)

    def kill(self):
        """Sends SIGKILL and waits for the process to exit."""
        if self.process:
            self.process.kill()
            self.process.wait()

    def pause(self):
        """Returns when all threads have stopped. The signal alone lets each finish its system call."""
        self.signal(signal.SIGSTOP)
        until(60, f"{self} stops", pause=0.001,
              check=lambda: not self.alive() or os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WNOHANG | os.WNOWAIT))

    def resume(self):
        self.signal(signal.SIGCONT)

    def ended(self, seconds=15):
        """Waits for the process to exit by itself and returns its exit status."""
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            raise WaitTimeout(f"{self} is still running after {seconds} s; log: {self.log_text()[-400:]}") from None

    def log_text(self):
        try:
            with open(self.log_path, encoding="utf-8", errors="replace") as log:
                return log.read()
        except FileNotFoundError:
            return ""

    def conn(self, timeout=15.0):
        return Conn(self.address, timeout)

    def do(self, *args, timeout=15.0):
        with self.conn(timeout) as c:
            return c.do(*args)

    def memory(self):
        """Returns the resident memory of the process in bytes."""
        with open(f"/proc/{self.process.pid}/statm", encoding="ascii") as f:
            return int(f.read().split()[1]) * os.sysconf("SC_PAGESIZE")

    def peak_memory(self):
        """Returns the highest resident memory of the process in bytes."""
        with open(f"/proc/{self.process.pid}/status", encoding="ascii") as status:
            return int(status.read().split("VmHWM:")[1].split()[0]) * 1024


class Redis(Process):
    """A running Redis or Valkey, with a temporary directory in which SAVE writes the file `dump`.
    It starts from a copy of the file `load`. `Env.redis` stops it with the scenario.
    """

    def __init__(self, *options, program="redis-server", load=None):
        if not shutil.which(program):
            raise Skip(f"{program} is not installed (tools/deps --ci)")
        self.dir = tempfile.mkdtemp(prefix="synod-redis-")
        super().__init__(f"{self.dir}/{os.path.basename(program)}.log", free_ports(1))
        self.dump = f"{self.dir}/dump.rdb"
        if load:
            shutil.copyfile(load, self.dump)
        self.launch([program, "--port", self.port, "--bind", self.host, "--dir", self.dir, "--save", "", *options]).await_reply()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.kill()
        shutil.rmtree(self.dir, ignore_errors=True)


def seed_args(nodes):
    return ["--seeds", ",".join(n.peer for n in nodes)]


def join_args(peer):
    return ["--seeds", peer, "--bootstrap", "no"]


class Node(Process):
    """One `synod server` process, its directory, and its output."""

    def __init__(self, cluster, number, address, peer):
        self.cluster, self.number = cluster, number
        self.host, self.port = address
        self.peer = peer
        self.dir = os.path.join(cluster.dir, f"node{number}")
        self.log_path = os.path.join(cluster.dir, f"node{number}.log")
        self.id = number  # a node that joins later gets its id in Cluster.joined
        self.prefix = []  # wrapper command, such as ip netns exec ...
        self.start_args = None  # bootstrap or join arguments; None means the cluster's bootstrap arguments
        self.extra = []
        self.cores = cluster.cores

    def __str__(self):
        return f"node {self.number}"

    def command(self, extra=()):
        how = self.cluster.bootstrap_args if self.start_args is None else self.start_args
        how = [*how, "--cores", str(self.cores), "--memory", str(256 * self.cores)] if self.cores > 1 else how
        segment = ["--wal-segment-size", str(self.cluster.log_mib)] if self.cluster.log_mib else []
        return [*self.prefix, self.cluster.synod, "server", "--data", self.dir, "--listen", f"{self.host}:{self.port}",
                "--peer", self.peer, *how, *self.cluster.security_args, "--io", self.cluster.io, *segment, *self.extra, *extra]

    def start(self, *extra):
        self.launch(self.command(extra))
        self.cluster.processes.append(self.process)
        return self

    def topology(self, *args):
        with self.conn() as c:
            return c.topology(*args)

    def status(self):
        return json.loads(self.do("SYNOD", "STATUS", timeout=5))

    def lanes(self):
        """Returns the rows of SYNOD STATUS that describe this host's nodes."""
        address = f"{self.host}:{self.port}"
        return [n for n in self.status()["nodes"] if n.get("lane", n)["address"] == address]

    def kill_after_removal(self, seconds=20):
        """A removed node with seeds keeps running, so that a supervisor does not make it join again."""
        until(seconds, f"{self} logs its removal", lambda: "removed from the cluster" in self.log_text())
        self.kill()

    def digests(self):
        """Returns {group: (position, digest, keys)} for this node's replicas."""
        expect(not isinstance(reply := self.do("SYNOD", "DIGEST"), Err), reply)
        rows = [line.split() for line in reply.decode().splitlines()]
        return {int(r[0]): (int(r[1]), r[2], int(r[3])) for r in rows}


RESERVED_PORTS = []  # one socket per port, which reserves the port until the scenario ends


def reserve_ports(ports):
    """Reserves the ports if they are all free, and returns whether it did. Concurrent tests exclude
    each other by binding an abstract Unix socket named after each port.
    """
    kept = []
    try:
        for port in ports:
            kept.append(socket.socket(socket.AF_UNIX))
            kept[-1].bind(f"\0synod-test-port-{port}")
            with socket.socket() as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(("127.0.0.1", port))
    except OSError:
        for mark in kept:
            mark.close()
        return False
    RESERVED_PORTS.extend(kept)
    return True


def free_ports(count):
    """Reserves `count` consecutive ports and returns the first. Also reserves the HTTP ports (+
    1000) and peer ports (+ 10000). All are below the ephemeral range.
    """
    low, high = (int(p) for p in os.environ.get("SYNOD_TEST_PORTS", "7400-8390").split("-"))
    firsts = list(range(low, high + 1 - count, count))
    random.shuffle(firsts)
    for first in firsts:
        span = range(first, first + count)
        if reserve_ports([p + more for more in (0, 1000, 10000) for p in span]):
            return first
    raise Skip(f"no {count} free ports in a row between {low} and {high}")


class Cluster:
    def __init__(self, env, nodes=3, groups=16, directory=None, addresses=None, spares=0, replicas=None, log_mib=16, cores=1):
        """`groups` is a number or "auto". The option --default-layout replaces it with "auto".
        `spares` is the number of addresses reserved for nodes that join later (see newcomer).
        `log_mib` is the WAL segment size, or None for the default: a node writes and reads a whole
        segment at startup, and one command may write three quarters of a segment. With `cores`, each Node is a host of lanes.
        """
        groups = "auto" if env.options.default_layout else groups
        self.synod, self.io, self.groups, self.log_mib = env.synod, env.io, groups, log_mib
        self.dir = directory or os.path.join(env.dir, f"cluster{len(env.clusters)}")
        os.makedirs(self.dir, exist_ok=True)
        self.processes, self.cores = [], cores
        self.security_args = []
        if addresses:  # non-loopback addresses need a secret
            self.security_args = ["--secret-file", self.secret_file(), "--protected-mode", "no"]
        else:
            stride = cores + 1 if cores > 1 else 1
            first = free_ports((nodes + spares) * stride)
            addresses = [("127.0.0.1", first + i * stride) for i in range(nodes + spares)]
        self.nodes = []
        self.spares = addresses
        for _ in range(len(addresses) - spares):
            self._add()
        self.bootstrap_args = seed_args(self.nodes) if len(self.nodes) > 1 else []
        self.bootstrap_args += ["--groups", str(groups)] if groups != "auto" else []
        self.bootstrap_args += ["--replicas", str(replicas)] if replicas else []
        env.clusters.append(self)

    def secret_file(self, name="secret"):
        path = os.path.join(self.dir, name)
        with open(path, "w", encoding="ascii") as out:
            print(os.urandom(24).hex(), file=out)
        return path

    def _add(self):
        host, port = self.spares.pop(0)
        self.nodes.append(Node(self, len(self.nodes) + 1, (host, port), f"{host}:{port + 10000}"))
        return self.nodes[-1]

    def newcomer(self, via=None):
        """Returns a new node, not yet started, that will join through `via` (default: any running
        node).
        """
        args = join_args((via or self.any()).peer)
        n = self._add()
        n.start_args = args
        return n

    def joined(self, n, seconds=30):
        """Waits until the node has joined the cluster and knows all leaders."""
        until(seconds, f"node {n.number} joins; log: {n.log_text()[-300:]}", lambda: n.status()["cluster"]["state"] != "joining")
        n.id = n.status()["cluster"]["self"]
        self.wait_ready([n])
        return n

    def up(self, seconds=20):
        for n in self.nodes:
            n.start()
        self.wait_ready(seconds=seconds)
        self.await_lanes() if self.cores > 1 else self.await_even_leaders()
        return self

    def for_cluster_clients(self):
        """Makes the nodes present themselves as a Redis Cluster. Call it before `up`."""
        for n in self.nodes:
            n.extra = [*n.extra, "--cluster-clients", "yes"]
        return self

    def await_lanes(self, seconds=90):
        """Waits until every host has its lanes, each lane has a replica, and nothing moves. Checks
        that no host has two voters of a group meanwhile.
        """
        def settled():
            status = self.any().status()
            host = {n["id"]: n.get("lane", n)["address"] for n in status["nodes"]}
            voters = [[host[r["node"]] for r in g["replicas"] if r["votes"]] for g in status["groups"]]
            if any(1 < len(set(hosts)) < len(hosts) for hosts in voters):
                raise Diverged(f"a host has two voters of a group: {voters}")
            used = {r["node"] for g in status["groups"] for r in g["replicas"]}
            return (len(host) == sum(n.cores for n in self.nodes) and used == set(host) and not status["cluster"]["layout"]["goal"]
                    and all(len(hosts) == min(len(self.nodes), 3) for hosts in voters)
                    and all(g["leader"] and "target" not in g for g in status["groups"])
                    and self.any().do("SYNOD", "PLAN").startswith(b"0 groups change"))
        until(seconds, "the replicas are spread over all lanes", settled, pause=0.2)

    def await_even_leaders(self, seconds=5):
        """A node that starts late loses the first elections, and gets its leaders a second later.
        Waits for that, so that it does not happen in the middle of a scenario. Returns after
        `seconds` anyway, because zones and witnesses can make the leaders uneven.
        """
        def are_even():
            groups = self.nodes[0].status()["groups"]
            return all(g["leader"] == g["replicas"][g["id"] % len(g["replicas"])]["node"] for g in groups)
        with contextlib.suppress(AssertionError):
            until(seconds, "the leaders are even", are_even)

    def wait_ready(self, nodes=None, seconds=20):
        """Waits until each of `nodes` (default: all) knows a leader for every group."""
        for n in nodes or self.nodes:
            def ready(n=n):
                if not n.alive():
                    return "ended"
                groups = n.status()["groups"]
                return groups and all(g["leader"] for g in groups)
            how = until(seconds, f"node {n.number} knows a leader of every group", ready)
            expect(how is True, f"node {n.number} exited: {n.log_text()[-400:]}")
        return self

    def kill_all(self):
        """Kills all nodes at the same time."""
        for n in self.nodes:
            n.process.kill()
        for n in self.nodes:
            n.process.wait()

    def restart_all(self):
        self.kill_all()
        for n in self.nodes:
            n.start()
        self.wait_ready()

    def others(self, *nodes):
        return [n for n in self.nodes if n not in nodes]

    def group_of(self, key):
        slot = self.any().do("CLUSTER", "KEYSLOT", key)
        return slot * self.groups // 16384 if self.groups in (1, 16) else self._group_of_slot(slot)

    def _group_of_slot(self, slot):
        for g in self.any().status()["groups"]:
            if any(lo <= slot <= hi for lo, hi in g["slots"]):
                return g["id"]
        raise AssertionError(f"no group has slot {slot}")

    def leader_of(self, key, via=None):
        """Returns the node that leads the key's group, according to `via` (default: any running
        node).
        """
        group = self.group_of(key)

        def known():
            rows = (via or self.any()).status()["groups"]
            return next(g["leader"] for g in rows if g["id"] == group)
        return self.by_id(until(15, f"a leader of group {group} is known", known))

    def by_id(self, node_id):
        return next(n for n in reversed(self.nodes) if n.id == node_id)

    def any(self):
        return next(n for n in self.nodes if n.alive())

    def forward_reads(self):
        """Makes followers forward their clients' reads to the leader instead of serving them."""
        expect(self.execute("CONFIG", "SET", "read-index", "no") == b"OK")
        until(20, "all nodes forward reads", lambda: all(n.do("CONFIG", "GET", "read-index")[1] == b"no" for n in self.nodes))

    def leaders(self):
        """Returns each node's list of group leaders, or None if a node lacks a leader for some
        group. Leaders change during the first seconds after the bootstrap.
        """
        known = [[g["leader"] for g in n.status()["groups"]] for n in self.nodes]
        return known if all(all(l) for l in known) else None

    def leaders_stable(self):
        before = self.leaders()
        time.sleep(0.5)
        return before and before == self.leaders()

    def leaders_balanced(self):
        """Returns true once the leaders are balanced and stable. Until then, leaderships move at
        intervals of seconds.
        """
        known = self.leaders()
        shares = known and [view.count(n.id) for view in known for n in self.nodes]
        return known and max(shares) - min(shares) <= 1 and self.leaders_stable()

    def expect_equal_digests(self, seconds=20):
        """Waits until all replicas of each group reach the same log position. Fails immediately if
        two replicas at one position have different data. Ignores a replica that has no digest,
        such as one that is being rebuilt.
        """
        def agree():
            seen = [n.digests() for n in self.nodes if n.alive()]
            same = True
            for group in {g for s in seen for g in s}:
                rows = {s[group] for s in seen if group in s}
                if len(rows) > 1:
                    same = False
                    if len({r[0] for r in rows}) < len(rows):
                        raise Diverged(f"group {group}: replicas at one position differ: {sorted(rows)}")
            return same
        until(seconds, "the replicas reach equal positions and digests", agree, pause=0.1)

    def execute(self, *command, seconds=30, node=None):
        """Sends a command, retries it after a transient error or a closed connection, and returns the
        first other reply.
        """
        def attempt():
            reply = (node or self.any()).do(*command)
            return None if isinstance(reply, Err) and reply.startswith(("TRYAGAIN", "CLUSTERDOWN", "TXNABORT", "UNKNOWN")) else [reply]
        return until(seconds, " ".join(map(str, command)), attempt, pause=0.1)[0]

    def replica_holders(self):
        """Returns ({node id: groups with a replica there}, {group: move, split or learner in
        progress}). The first comes from each group's leader, because followers may lag.
        """
        held, in_progress = {}, {}
        for n in [n for n in self.nodes if n.alive()]:
            for g in n.status()["groups"]:
                here = {r["node"]: r["role"] for r in g["replicas"]}
                if "target" in g or "splits_at" in g or "learner" in here.values():
                    in_progress[g["id"]] = {"here": here, **{w: g[w] for w in ("target", "splits_at") if w in g}}
                if g["leader"] == n.id:
                    for node in here:
                        held.setdefault(node, set()).add(g["id"])
        return held, in_progress

    def settled(self, shares, replicas=3, seconds=60):
        """Waits until no change is in progress, every group has `replicas` replicas, and each
        node's replica count is within `shares`, which is {node id: (min, max)}.
        """
        last = {}

        def poll():
            held, in_progress = self.replica_holders()
            groups = set().union(*held.values()) if held else set()
            last.update(held={n: len(g) for n, g in held.items()}, in_progress=in_progress)
            whole = all(sum(g in h for h in held.values()) == replicas for g in groups)
            return not in_progress and whole and len(groups) == len(self.any().status()["groups"]) and all(
                least <= len(held.get(n, ())) <= most for n, (least, most) in shares.items())
        try:
            until(seconds, f"the nodes have {shares} replicas and no change is in progress", poll, pause=0.2)
        except WaitTimeout as error:
            raise WaitTimeout(f"{error}; last state: {last}") from None

    def down(self):
        """Stops all nodes with SIGTERM and checks that each exits with status 0."""
        running = [n for n in self.nodes if n.alive()]
        for n in running:
            n.signal(signal.SIGTERM)
        for n in running:
            status = n.ended(15)
            expect(status == 0, f"node {n.number} exited with {status}: {n.log_text()[-400:]}")

    def check_sanitizers(self):
        """Stops the running nodes in order, which starts their leak check. Fails if the log of any
        node has a sanitizer's report, because a scenario may tolerate the death of a node.
        """
        running = [n for n in self.nodes if n.alive()]
        for n in running:
            n.resume()
            n.signal(signal.SIGTERM)
        for n in running:
            n.ended(60)
        for n in self.nodes:
            log = n.log_text()
            if report := re.search(r".*(: runtime error: |Sanitizer: |Sanitizer has encountered)", log):
                raise AssertionError(f"node {n.number}: {log[report.start():][:4000]}")

    def destroy(self):
        for p in self.processes:
            if p.poll() is None:
                p.kill()
        for p in self.processes:
            p.wait()


class Diverged(Exception):
    """Two replicas applied the same entries but have different data. until() does not catch this
    exception.
    """


# ---- load ----

class ThreadGroup:
    """A context manager that runs `self.threads` for the duration of a `with` block. The threads
    must exit when `self.stopping` is set.
    """

    def __enter__(self):
        for t in self.threads:
            t.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def ended(self, patience=30):
        """Signals the threads to stop. Returns true if each exits within `patience` seconds."""
        self.stopping.set()
        for t in self.threads:
            t.join(patience)
        return not any(t.is_alive() for t in self.threads)

    stop = ended


class Load(ThreadGroup):
    """Writer threads that send SETs through random nodes and record the acknowledged ones.

    Each thread writes a series of unique keys, and overwrites its own register key with 1, 2, 3 and
    so on. A later read of the register must lie between the last acknowledged value and the last
    value sent. `check` reads everything back.
    """

    def __init__(self, nodes, threads=4, value=b"x" * 100, tag="w", pause=0.0, reconnect_every=None):
        self.nodes, self.value, self.tag, self.pause = nodes, value, tag, pause
        self.reconnect_every = reconnect_every  # pairs of writes; None: only after an error
        self.stopping = threading.Event()
        self.acknowledged = [[] for _ in range(threads)]
        self.floor, self.sent = [0] * threads, [0] * threads
        self.replies = {}
        # stall: the longest time in seconds that a thread went without an acknowledged write
        self.stall, self.fault = 0.0, None
        self.lock = threading.Lock()
        self.threads = [threading.Thread(target=self._run, args=(t,), daemon=True) for t in range(threads)]

    def stop(self):
        if not self.ended():
            self.fault = "a client is still waiting for a reply after 30 s"

    def count(self):
        return sum(len(a) for a in self.acknowledged)

    def rate(self, seconds):
        """Returns the acknowledged pairs of writes per second over the next `seconds`."""
        before, began = self.count(), time.monotonic()
        time.sleep(seconds)
        return (self.count() - before) / (time.monotonic() - began)

    def wait_progress(self, by=20, seconds=20):
        """Waits until `by` more writes are acknowledged."""
        before = self.count()
        until(seconds, f"{by} more writes are acknowledged", lambda: self.count() >= before + by)

    def key(self, t, i):
        return f"{self.tag}:{t}:{i}"

    def _note(self, reply):
        with self.lock:
            word = reply.split(" ")[0] if isinstance(reply, Err) else type(reply).__name__
            self.replies[word] = self.replies.get(word, 0) + 1

    def _run(self, t):
        conn, i = None, 0
        choose = random.Random(t)
        began = time.monotonic()
        while not self.stopping.is_set():
            try:
                if conn is None:
                    conn = choose.choice(self.nodes).conn(25)
                i += 1
                self.sent[t] = i
                replies = conn.pipeline([("SET", self.key(t, i), self.value), ("SET", f"{self.tag}:r{t}", i)])
                if replies[0] == b"OK":
                    self.acknowledged[t].append(i)
                    self.stall, began = max(self.stall, time.monotonic() - began), time.monotonic()
                if replies[1] == b"OK":
                    self.floor[t] = i
                for r in replies:
                    if r != b"OK":
                        self._note(r)
                if self.reconnect_every and i % self.reconnect_every == 0:
                    conn.close()
                    conn = None
            except socket.timeout:
                self.fault = f"no reply within 25 s from {conn.sock.getpeername() if conn else '?'}"
                conn = None
            except OSError as error:
                self._note(error)
                if conn:
                    conn.close()
                conn = None
                time.sleep(0.02)
            if self.pause:
                time.sleep(self.pause)
        self.stall = max(self.stall, time.monotonic() - began)
        if conn:
            conn.close()

    def check(self, node, at_least=1):
        expect(self.fault is None, self.fault)
        expect(self.count() >= at_least, f"only {self.count()} writes were acknowledged: {self.replies}")
        with node.conn(30) as c:
            for t, done in enumerate(self.acknowledged):
                for at in range(0, len(done), 500):
                    part = done[at:at + 500]
                    got = c.pipeline([("GET", self.key(t, i)) for i in part])
                    for i, value in zip(part, got):
                        for _ in range(20):  # retry TRYAGAIN, which a leader change can cause
                            if not (isinstance(value, Err) and value.startswith("TRYAGAIN")):
                                break
                            time.sleep(0.1)
                            value = c.do("GET", self.key(t, i))
                        expect(value == self.value, f"acknowledged {self.key(t, i)} reads", repr(value)[:80])
                floor = self.floor[t]  # the load may still be running
                value = c.do("GET", f"{self.tag}:r{t}")
                expect(not isinstance(value, Err), value)
                value = int(value or 0)
                expect(floor <= value <= self.sent[t],
                       f"register of thread {t} reads {value}; {floor} was acknowledged, {self.sent[t]} sent")


# ---- scenarios ----

Scenario = collections.namedtuple("Scenario", "fn limit backends tag real_timers")
SCENARIOS = []
TAGS = ("test", "ci", "verify", "slow", "background")


def scenario(limit=60, backends=BACKENDS, needs_server=True, tag="verify", real_timers=False):
    """Registers a scenario. `limit` is the time in seconds after which it counts as hung, or None.
    A scenario that needs no server runs only once. The tag is one of TAGS:

      test, ci, verify   the first of the three commands that runs it
      slow               it takes over 10 s or checks response times; `make verify` runs it last
      background         it needs much CPU time; only the job `background` and --long run it

    A file that is started by hand leaves out the last two kinds, unless --only selects them.

    Nodes start with --slow-timers 5, so that a busy machine causes no election. Set `real_timers` if
    the scenario stops or cuts off a node, or checks that long commands cause no election (G18).
    """
    assert tag in TAGS, f"the tag {tag} is not one of {TAGS}"

    def register(fn):
        file = next(frame for frame, _ in traceback.walk_stack(inspect.currentframe()) if frame.f_code.co_name == "<module>")
        if file.f_globals["__name__"] == "__main__":  # A file that is imported for its helpers keeps its scenarios.
            SCENARIOS.append(Scenario(fn, limit, backends if needs_server else ("",), tag, real_timers))
        return fn
    return register


class Env:
    """The environment of one scenario: the binary, the I/O backend and a temporary directory."""

    def __init__(self, options, io):
        self.synod, self.io, self.long, self.options = options.synod, io, options.long, options
        self.dir = tempfile.mkdtemp(prefix="synod-real-")
        self.clusters, self.cleanups = [], []
        self.rng = random.Random(options.seed)

    def cluster(self, **kwargs):
        return Cluster(self, **kwargs)

    def redis(self, *options, **kwargs):
        server = Redis(*options, **kwargs)
        self.cleanup(server.close)
        return server

    def spawn(self, name, command, port=None, **options):
        """Runs a program until the scenario ends."""
        program = Process(os.path.join(self.dir, f"{name}.log"), port)
        self.cleanup(program.kill)
        return program.launch(command, **options)

    def scale(self, short, long):
        return long if self.long else short

    def cleanup(self, fn):
        self.cleanups.append(fn)

    def has_crash(self):
        """Returns true if a node has exited with an error, or any log has a crash report."""
        if any(p.poll() not in (None, 0, -signal.SIGKILL, -signal.SIGTERM) for c in self.clusters for p in c.processes):
            return True
        for path in glob.glob(os.path.join(self.dir, "**", "*log"), recursive=True):
            with contextlib.suppress(OSError), open(path, "rb") as log:
                if any(b"crash report" in line or b"Sanitizer" in line for line in log):
                    return True
        return False

    def close(self, keep):
        for c in self.clusters:
            c.destroy()
        for fn in reversed(self.cleanups):
            try:
                fn()
            except Exception as error:  # the remaining cleanups must still run
                print(f"# cleanup failed: {error!r}")
        while RESERVED_PORTS:
            RESERVED_PORTS.pop().close()
        if not keep:
            shutil.rmtree(self.dir, ignore_errors=True)


def peak_memory_mib(command):
    """Runs a program, which must succeed, and returns its peak resident memory. The figure from
    wait4 would be at least the size of this process, because a child inherits it.
    """
    peak_kib = 0
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        with subprocess.Popen(command, stdout=output, stderr=output, preexec_fn=die_with_parent) as process:
            while process.poll() is None:
                with open(f"/proc/{process.pid}/status", encoding="ascii") as status:
                    peak_kib = max([peak_kib, *(int(line.split()[1]) for line in status if line.startswith("VmHWM"))])
                time.sleep(0.01)
        output.seek(0)
        expect(process.returncode == 0 and peak_kib, output.read()[-500:])
    return peak_kib >> 10


def run(command, timeout=60, check=False, **kwargs):
    """Runs a program to completion and captures its output as text."""
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", timeout=timeout, check=False,
                          stdin=kwargs.pop("stdin", subprocess.DEVNULL if "input" not in kwargs else None), **kwargs)
    if check:
        expect(done.returncode == 0, f"{' '.join(map(str, command))[:200]} exited with {done.returncode}: {(done.stderr or done.stdout)[-600:]}")
    return done


def refused(args, *texts, status=1):
    """Checks that the program exits promptly with `status` and prints one line on stderr that
    contains all `texts`.
    """
    done = run(args, timeout=15)
    output = done.stderr.strip()
    expect(done.returncode == status, f"{' '.join(args[1:])[:200]} exited with {done.returncode}, not {status}: {output[-300:]}")
    expect(all(t in output for t in texts), f"{' '.join(args[1:])[:120]} printed '{output[-300:]}', expected", texts)
    expect(len(output.splitlines()) == 1, "expected one line:", output)


def uring_works(synod):
    """Starts a server to test io_uring, which containers often forbid. Returns (whether it works,
    the server's last log line).
    """
    with tempfile.TemporaryDirectory(prefix="synod-real-") as d:
        port = free_ports(1)
        p = subprocess.Popen([synod, "server", "--data", d, "--listen", f"127.0.0.1:{port}", "--io", "uring"], stdout=subprocess.PIPE,
                             stderr=subprocess.STDOUT, text=True, preexec_fn=die_with_parent)
        try:
            line = ""
            for line in p.stdout:
                if "serves clients" in line:
                    break
        finally:
            p.kill()
            p.wait()
        return "serves clients" in line, line.strip()


def options_parse(description):
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("synod", help="the synod binary")
    parser.add_argument("--check", help="the synod-check binary, which checks histories")
    parser.add_argument("--before", help="the binary of the previous version")
    parser.add_argument("--arm64", help="the build directory of `make dist-arm64`")
    parser.add_argument("--clock", help="the library that shifts a process's clock (clock.c)")
    parser.add_argument("--hiredis", help="the hiredis test program (tests/clients)")
    parser.add_argument("--node-modules", help="directory for the npm packages (default: a temporary directory)")
    parser.add_argument("--io", choices=[*BACKENDS, "both"], default="both")
    parser.add_argument("--one-backend", action="store_true", help="run each scenario on one backend, chosen by its name and the seed")
    parser.add_argument("--default-layout", action="store_true", help="start all clusters without --groups, so that small ones have one group")
    parser.add_argument("--list", action="store_true", help="print the name and the tags of each scenario")
    parser.add_argument("--long", action="store_true", help="run the longer variants")
    parser.add_argument("--minutes", type=float, help="the duration of soak.py")
    parser.add_argument("--history", help="the clients and the checker of soak.py (tests/apps/go/history)")
    parser.add_argument("--output", default=".", help="the directory for the charts and reports of soak.py")
    parser.add_argument("--gb", type=float, default=5, help="the data of each node in large_data.py")
    parser.add_argument("--store-scale", type=int, help="makes large_data.py emulate this many times as much data")
    parser.add_argument("--only", help="run only the scenarios whose name contains this text, or the one with this name")
    parser.add_argument("--keep", action="store_true", help="keep the directories of failed scenarios")
    parser.add_argument("--seed", type=int, default=os.environ.get("SYNOD_TEST_SEED"),
                        help="the seed of all random choices (default: SYNOD_TEST_SEED, or 1, or the time with --long and --minutes)")
    options = parser.parse_args()
    if options.seed is None:
        options.seed = int(time.time()) if options.long or options.minutes else 1
    options.synod = os.path.abspath(options.synod)
    return options


def on_timeout(*_):
    raise ScenarioTimeout()


def coin(name, seed, purpose):
    """Returns 0 or 1. The result varies between scenarios and between seeds, but not between runs."""
    return hashlib.sha256(f"{name} {seed}".encode()).digest()[("backend", "threads").index(purpose)] % 2


def server_variables(s, seed):
    """Returns the options of all servers of a scenario, as variables, because `synod cluster up`
    starts servers too. Half of the scenarios get I/O threads, whose connections move at random.
    """
    variables = {"SYNOD_SEEDS_WAIT": "1ms"} | ({} if s.real_timers else {"SYNOD_SLOW_TIMERS": "5"})
    if IO_THREADS or coin(s.fn.__name__, seed, "threads"):
        variables.update(SYNOD_IO_THREADS=IO_THREADS or "2", SYNOD_FAULT="move-one-in=64")
    return variables


def print_failure(s, env, variables, timed_out):
    """tools/run-tests looks for the line "repeat after a timeout"."""
    options = env.options
    print(f"    seed {options.seed}", *(f"{name}={value}" for name, value in variables.items()), *([f"kept in {env.dir}"] if options.keep else []), sep=", ")
    for cluster in env.clusters:
        for n in cluster.nodes:
            state = "runs" if n.alive() else f"exited with {n.process.returncode}" if n.process else "never ran"
            print(f"    node {n.number} {state}; log: " + " | ".join(n.log_text().splitlines()[-6:]))
    command = [sys.executable, *sys.argv, "--only", s.fn.__name__, "--seed", str(options.seed), *(["--io", env.io] if env.io else [])]
    print(f"    repeat{' after a timeout' if timed_out and not env.has_crash() else ''}: {shlex.join(command)}")


def run_scenario(s, options, io):
    """Runs one scenario, prints its result line, and returns "ok", "not ok" or "skip"."""
    variables = server_variables(s, options.seed) if io else {}
    name = f"{s.fn.__name__} ({io}{', I/O threads' if 'SYNOD_IO_THREADS' in variables else ''})" if io else s.fn.__name__
    try:
        env = Env(options, io)
    except Skip as reason:
        print(f"skip {name}: {reason}", flush=True)
        return "skip"
    os.environ.update(variables)
    began, result, why, timed_out = time.monotonic(), "ok", "", False
    limit = (s.limit or 0) * BUSY_MACHINE_FACTOR * (5 if options.long else 1)
    signal.alarm(limit)
    try:
        s.fn(env)
        for cluster in env.clusters if SANITIZED else ():
            cluster.check_sanitizers()
    except Skip as reason:
        result, why = "skip", f": {reason}"
    except ScenarioTimeout:
        result, timed_out = "not ok", True
        why = f"\n    timed out after {limit} s\n" + traceback.format_exc(limit=-6, chain=False)
    except Exception as error:
        result, timed_out = "not ok", isinstance(error, (WaitTimeout, TimeoutError, subprocess.TimeoutExpired))
        why = f"\n    {error}\n" + (traceback.format_exc(limit=-6, chain=False) if not isinstance(error, AssertionError) else where(error))
    finally:
        signal.alarm(0)
    print(f"{result} {name}{why}", flush=True)
    print(f"# {time.monotonic() - began:.1f} s", flush=True)
    if result == "not ok":
        print_failure(s, env, variables, timed_out)
    env.close(options.keep and result == "not ok")
    for variable in variables:
        del os.environ[variable]
    sys.stdout.flush()
    return result


def where(error):
    frames = [f for f in traceback.extract_tb(error.__traceback__) if f.name not in ("expect", "until")]
    return "".join(f"      {os.path.basename(f.filename)}:{f.lineno} {f.line}\n" for f in frames[-3:])


def selected(options):
    """Returns the scenarios that the options select."""
    named = [s for s in SCENARIOS if s.fn.__name__ == options.only] or [s for s in SCENARIOS if (options.only or "") in s.fn.__name__]
    return [s for s in named if s.tag not in ("slow", "background") or options.long or options.only or options.list]


def main(description=None):
    """Runs the calling file's scenarios and exits, so that no caller can drop the status."""
    sys.exit(run_selected(options_parse(description or inspect.getmodule(inspect.stack()[1][0]).__doc__)))


def run_selected(options):
    for variable in ("SYNOD_TEST_SEED", "SYNOD_TEST_SANITIZED"):
        os.environ.pop(variable, None)  # A server would report it as an ignored directive.
    signal.signal(signal.SIGALRM, on_timeout)
    backends = BACKENDS if options.io == "both" else (options.io,)
    scenarios = selected(options)
    if options.list:
        print("".join(f"{s.fn.__name__} {s.tag}{' verify' * (s.tag == 'slow')}\n" for s in scenarios), end="")
        return 0
    if not scenarios:
        return SKIPPED
    uring = functools.cache(lambda: uring_works(options.synod))
    results = []
    for s in scenarios:
        ios = [io for io in s.backends if io not in BACKENDS or io in backends]
        if options.one_backend and len(ios) > 1:
            chosen = BACKENDS[coin(s.fn.__name__, options.seed, "backend")]
            ios = [chosen if chosen == "epoll" or uring()[0] else "epoll"]
        for io in ios:
            if io == "uring" and not uring()[0]:
                print(f"skip {s.fn.__name__} (uring): io_uring does not work here: {uring()[1]}")
                results.append("skip")
                continue
            results.append(run_scenario(s, options, io))
    if "not ok" in results:
        return 1
    return 0 if "ok" in results else SKIPPED
