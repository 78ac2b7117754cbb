"""The demo's local cluster, which `synod cluster` manages.

A node's "number" is the N of its directory nodeN. It may differ from its id in the cluster.
"""
import binascii
import json
import os
import signal
import subprocess
import time

from support import HANG_S, Client, Failure, check


def has_exited(pid):
    """Returns true once all its threads have ended. Some builds of Python lack os.pidfd_open."""
    try:
        with open(f"/proc/{pid}/status", encoding="ascii", errors="replace") as file:
            status = file.read()
    except (FileNotFoundError, ProcessLookupError):
        return True
    return "\nState:\tZ" in status and "\nThreads:\t1\n" in status


class Status:
    """One node's reply to SYNOD STATUS."""

    def __init__(self, reply, first_port):
        status = json.loads(reply)
        self.cluster, self.first_port = status["cluster"], first_port
        self.nodes = {node["id"]: node for node in status["nodes"]}
        self.groups = {group["id"]: group for group in status["groups"]}
        self.moves = sum(any(map(group.get, ("target", "splits_at", "merges_with")))
                         for group in status["groups"])

    def number(self, node_id):
        return int(self.nodes[node_id]["address"].rpartition(":")[2]) - self.first_port + 1

    def node_id(self, number):
        """Returns None if this node's cluster map does not have that node yet."""
        return max((i for i in self.nodes if self.number(i) == number), default=None)

    def holders(self, group_id):
        return [replica["node"] for replica in self.groups[group_id]["replicas"]]

    def replica_count(self, node_id):
        return sum(node_id in self.holders(group_id) for group_id in self.groups)

    def group_of(self, key):
        """Returns the group of a key that has no hash tag."""
        slot = binascii.crc_hqx(key.encode(), 0) % 16384
        return next(group for group in self.groups.values()
                    if any(first <= slot <= last for first, last in group["slots"]))


class Cluster:
    def __init__(self, program, directory):
        self.program, self.dir = program, directory.resolve()
        self.conf = self.dir / "cluster.conf"
        self.port = 0
        self.running = []  # Node numbers. Other threads read it, so it is replaced, never changed.
        self.kills = 0
        self.left = []  # The nodes that this run has removed.
        self.admin = self.client()

    def create(self, options):
        """Writes the description from which `synod cluster up` starts a new cluster."""
        settings = {"nodes": options.nodes, "port": options.port, "groups": options.groups,
                    # A node preallocates whole segments, which are 64 MiB by default.
                    "wal-segment-size": "8mb", "backup-target": self.dir / "backup",
                    "io": options.io, "read-mode": options.read_mode}
        self.dir.mkdir(exist_ok=True)
        self.conf.write_text("".join(f"{name} {v}\n" for name, v in settings.items() if v))

    def synod(self, *arguments):
        """Runs the synod program, and returns its output."""
        arguments = [str(argument) for argument in arguments]
        try:
            done = subprocess.run([self.program, *arguments], stdin=subprocess.DEVNULL, text=True,
                                  capture_output=True, timeout=HANG_S, check=False)
        except subprocess.TimeoutExpired:
            raise Failure(f"`synod {' '.join(arguments)}` ran for over {HANG_S} s") from None
        check(done.returncode == 0, f"`synod {' '.join(arguments)}` failed:\n{done.stderr.strip()}")
        return done.stdout

    def manage(self, *arguments):
        return self.synod("cluster", *arguments, "--dir", self.dir)

    def up(self):
        """Starts the nodes that are not running, and waits until every group has a leader."""
        # The lines are like "node 1  127.0.0.1:7001  pid 4242".
        nodes = [line.split() for line in self.manage("up").splitlines() if line[:5] == "node "]
        self.port = int(nodes[0][2].rpartition(":")[2]) - int(nodes[0][1]) + 1
        self.running = [int(node[1]) for node in nodes]

    def add(self):
        """Starts a new node, and returns its number once it is a member."""
        number = int(self.manage("add").split()[1])
        self.running = [*self.running, number]
        return number

    def start(self, number):
        self.manage("start", number)
        self.running = sorted([*self.running, number])

    def kill(self, number):
        """Sends SIGKILL directly, because the moment may pass before `synod cluster kill` runs."""
        pid = int((self.dir / f"node{number}.pid").read_text().split()[0])
        os.kill(pid, signal.SIGKILL)
        self.running = [n for n in self.running if n != number]
        self.kills += 1
        deadline = time.monotonic() + HANG_S
        while not has_exited(pid):
            check(time.monotonic() < deadline,
                  f"node {number} did not exit after SIGKILL; check whether its disk is stuck")
            time.sleep(0.002)

    def remove(self, number):
        self.running = [n for n in self.running if n != number]
        self.admin = self.client()
        self.manage("remove", number)
        self.left.append(number)

    def port_of(self, number):
        return self.port + number - 1

    def other_than(self, number):
        return next(n for n in self.running if n != number)

    @property
    def at(self):
        """The address of the first running node."""
        return f"127.0.0.1:{self.port_of(self.running[0])}"

    def addresses(self):
        return [("127.0.0.1", self.port_of(number)) for number in self.running]

    def client(self, first=0):
        return Client(self.addresses, first)

    def client_of(self, number):
        """Returns a client that connects only to this node."""
        return Client(lambda: [("127.0.0.1", self.port_of(number))])

    def status(self, client=None):
        return Status((client or self.admin).call("SYNOD", "STATUS"), self.port)
