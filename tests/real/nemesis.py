"""The faults and operations of the soak's random scenario (soak.py).

An episode is one operation, such as a flush or a join, with faults in the middle of it. Each fault is
a context manager that fails unless it has evidence that the fault occurred. The seed determines the
choices, but not the timing.
"""
import collections
import contextlib
import itertools
import os
import pathlib
import random
import re
import shutil
import signal
import stat
import subprocess
import threading
import time

from clock import Clock
from disk import Disk
from harness import Err, ThreadGroup, die_with_parent, expect, join_args, run, until
from network import Network

Layout = collections.namedtuple("Layout", "nodes replicas groups witness io read_mode zones")
DISK_MIB, BACKUP_DISK_MIB = 1024, 8192
BALLAST_DB, BALLAST_KEYS, BALLAST_BYTES = 3, 1500, 8000
LOST_KEYS = 3000  # of BALLAST_BYTES each, which is more than a log keeps without a flush
PATIENCE_S = 180  # for anything that only a hang delays this long


def choose_layout(rng):
    nodes, replicas, witness = rng.choice([(3, 3, False)] * 4 + [(3, 3, True), (4, 3, False), (5, 3, False), (5, 5, False)])
    return Layout(nodes, replicas, rng.choice([1, 2, 4, 16]) if nodes == replicas else rng.choice([4, 16]), witness,
                  rng.choice(["auto", "epoll"]), rng.choice(["quorum", "quorum", "lease"]), rng.choice([1, 3]))


def figure(node, name):
    """Returns a numeric field of INFO."""
    found = re.search(rf"\\n{name}:(-?\d+)", repr(node.do("INFO", "everything")))
    expect(found, f"node {node.number} reports no {name}")
    return int(found[1])


def table_writes(node):
    """Returns which of "flush" and "compaction" have a table file open for writing."""
    kinds = set()
    for entry in os.scandir(f"/proc/{node.process.pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            if (path := os.readlink(entry)).endswith(".sst") and entry.stat(follow_symlinks=False).st_mode & stat.S_IWUSR:
                kinds.add("flush" if "/ingest/" in path else "compaction")
    return kinds


class Ballast(ThreadGroup):
    """Overwrites large values without a pause, to cause flushes and compactions."""

    def __init__(self, node):
        self.stopping, self.threads = threading.Event(), [threading.Thread(target=self._run, args=(node,), daemon=True)]

    @staticmethod
    def write(node, first):
        with node.conn(60) as conn:
            conn.pipeline([("SELECT", BALLAST_DB), *(("SET", f"ballast:{{{first % BALLAST_KEYS}}}{i}", os.urandom(BALLAST_BYTES)) for i in range(20))])

    def _run(self, node):
        with contextlib.suppress(ConnectionError):
            for first in itertools.takewhile(lambda _: not self.stopping.is_set(), itertools.count(0, 20)):
                self.write(node, first)


class Nemesis:
    """Owns the hosts, each with a network namespace, a disk and a clock. All but one are members."""

    def __init__(self, env, layout):
        self.env, self.rng, self.layout, env.io = env, env.rng, layout, layout.io
        self.network = Network(env, layout.nodes + 1)
        self.cluster = env.cluster(groups=layout.groups, replicas=None if layout.witness else layout.replicas, spares=1 + layout.witness,
                                   addresses=[(self.network.address(i), 7000) for i in range(1, layout.nodes + 2)])
        self.members = self.cluster.nodes
        self.witness = self.cluster.newcomer(via=self.members[0]) if layout.witness else None
        self.cluster.newcomer(via=self.members[0])
        self.hosts, self.spare = list(self.members), self.members.pop()
        self.backup_disk = Disk(env, "backup-disk", BACKUP_DISK_MIB)
        self.key, self.target = os.path.join(env.dir, "master.key"), str(self.backup_disk.path / "backup")
        self.disks, self.clocks = {}, {}
        self.programs = dict.fromkeys(self.hosts, os.path.abspath(env.options.before or env.synod))
        self.cluster.synod = self.programs[self.spare]
        for n in self.hosts:
            self.disks[n], self.clocks[n] = Disk(env, f"disk{n.number}", DISK_MIB), Clock(env, n)
            n.dir, n.prefix = str(self.disks[n].path / "data"), self.network.prefix(n.number) + n.prefix
            n.extra = ["--io-threads", "2", "--read-mode", layout.read_mode, "--zone", f"zone{n.number % layout.zones}",
                       *(["--witness"] if n is self.witness else [])]
        self.clients = None  # a soak.History, set by the caller
        self.spans = []  # (name, start, end) in monotonic seconds
        self.counts = collections.Counter()
        self.expected_damage = collections.defaultdict(list)  # by host: ranges of offsets in its log

    @contextlib.contextmanager
    def span(self, name, nodes=()):
        began = time.monotonic()
        print(f"# {time.strftime('%H:%M:%S', time.gmtime())} {name}", *(n.number for n in nodes), flush=True)
        try:
            yield
            self.counts[name] += 1
        finally:
            self.spans.append((name, began, time.monotonic()))

    def minutes(self):
        """Returns the time from the first fault to the end of the last."""
        return (self.spans[-1][2] - min(start for _, start, _ in self.spans)) / 60 if self.spans else 0

    def start(self, nodes):
        for n in nodes:
            self.cluster.synod = self.programs[n]
            n.start()
        for n in nodes:
            self.wait(f"node {n.number} answers", lambda n=n: n.do("PING"))

    @staticmethod
    def stop(node):
        node.signal(signal.SIGTERM)
        expect(node.ended(60) == 0, f"node {node.number} did not stop cleanly")

    def wait(self, what, check, pause=0.2):
        """Like `until`, but fails at once if a node has exited by itself."""
        def dead():
            return [f"node {n.number}: {n.log_text()[-300:]}" for n in self.members if n.process.poll() not in (None, -signal.SIGKILL)]
        result = until(PATIENCE_S, what, lambda: dead() or check(), pause)
        expect(not dead(), "these nodes exited:", dead())
        return result

    def tool(self, *words):
        n = self.members[0]
        return [self.programs[n], *map(str, words), "--at", f"{n.host}:{n.port}"]

    def administer(self, *words):
        self.wait(f"`synod {' '.join(map(str, words))}` succeeds", lambda: run(self.tool(*words), PATIENCE_S, check=True), pause=1)

    def await_health(self):
        def healthy():
            for n in self.members:
                state = n.status()["cluster"]
                expect(state["safe_to_stop"]["safe"] and not figure(n, "disk_full"), n.number, state["summary"], state["safe_to_stop"])
            return True
        self.wait("the cluster is healthy", healthy, pause=0.5)

    # ---- faults of processes ----

    @contextlib.contextmanager
    def killed(self, nodes, disks=()):
        expect(all(n.alive() for n in self.members), "a node has exited by itself")
        for n in nodes:
            n.signal(signal.SIGKILL)
        for disk in disks:
            disk.cut_power()
        expect(all(n.ended(60) == -signal.SIGKILL for n in nodes), "a node has exited by itself")
        yield
        for disk in disks:
            disk.restore_power()
        self.start(nodes)

    def kill(self, nodes):
        return self.killed(nodes)

    def power_cut(self, nodes):
        """The backup's disk loses power if all nodes do."""
        return self.killed(nodes, [self.disks[n] for n in nodes] + [self.backup_disk] * (len(nodes) == len(self.members)))

    @contextlib.contextmanager
    def freeze(self, nodes):
        for n in nodes:
            n.pause()
        yield
        for n in nodes:
            n.resume()

    # ---- faults of their surroundings ----

    @contextlib.contextmanager
    def dropped(self, pairs, percent=100):
        self.network.cut([(a.number, b.number) for a, b in pairs], percent)
        self.wait("packets are dropped", self.network.dropped_packets, pause=0.05)
        yield
        self.network.heal()

    def links(self, nodes):
        """Returns the links from `nodes` to the other members, or to each other if there are none."""
        return [(a, b) for a in nodes for b in self.cluster.others(*nodes) or nodes if a is not b]

    def partition(self, nodes):
        links = self.links(nodes)
        links = self.rng.choice([links, links, [self.rng.choice(links)]])
        return self.dropped(links + [(b, a) for a, b in links])

    def one_way_link(self, nodes):
        return self.dropped(self.rng.choice([self.links(nodes), [(b, a) for a, b in self.links(nodes)]]))

    def lossy_link(self, nodes):
        return self.dropped(self.links(nodes) + [(b, a) for a, b in self.links(nodes)], self.rng.choice([2, 10, 30]))

    @contextlib.contextmanager
    def full_disk(self, nodes):
        free_bytes = self.rng.choice([0, 4 << 20])
        self.wait("the nodes report full disks", lambda: all([self.disks[n].fill(free_bytes) or figure(n, "disk_full") for n in nodes]))
        yield
        for n in nodes:
            self.disks[n].free()

    @contextlib.contextmanager
    def wrong_clock(self, nodes):
        (n,), seconds = nodes, self.rng.choice([-1, 1]) * self.rng.choice([5, 600, 86400])
        expect(self.cluster.execute("SET", "session:clock", 1, "EX", 590) == b"OK")
        self.clocks[n].jump(seconds)
        if self.rng.random() < 0.75:  # a running node ignores the jump for a minute
            self.stop(n)
            self.start([n])
        self.wait("the node reports its wrong clock", lambda: abs(figure(n, "clock_offset_ms") / 1000 - seconds) < 2)
        yield
        expect(self.cluster.execute("GET", "session:clock", node=n) == b"1", "a wrong clock has expired a key")
        self.clocks[n].jump(0)

    # ---- mixing faults ----

    def victims(self, first):
        others = self.cluster.others(first)
        return [first, *self.rng.sample(others, self.rng.choice([0, 0, self.rng.randint(1, len(others)), len(others)]))]

    def inject(self, *faults):
        """Starts each (fault, nodes) in turn, and ends them in reverse order. If they all concern
        one node, the others must keep accepting writes (G4). A single failover must also cause no
        error reply from them (G36).
        """
        began = time.monotonic()
        with contextlib.ExitStack() as stack:
            for fault, nodes in faults:
                stack.enter_context(self.span(fault.__name__.replace("_", " "), nodes))
                stack.enter_context(fault(nodes))
                time.sleep(self.rng.choice([0, 0.3, 1, 2, 4, 12]) * self.rng.uniform(0.5, 1))
            if len({n for _, nodes in faults for n in nodes}) == 1:
                self.clients.await_writes()
                if faults[0][0] in (self.kill, self.freeze, self.power_cut):
                    self.clients.expect_no_error_reply(self.cluster.others(*nodes), began)

    def disturb(self):
        """Injects a fault of the processes, one of their surroundings, or both."""
        leader = self.cluster.leader_of(self.rng.random())
        first, second = (self.rng.choice([leader, self.rng.choice(self.members)]) for _ in range(2))
        outer = self.rng.choice([self.partition, self.partition, self.one_way_link, self.lossy_link, self.full_disk, self.wrong_clock])
        inner = self.rng.choice([self.kill, self.freeze, self.power_cut])
        faults = [(outer, self.victims(first)), (inner, self.victims(second))]
        if outer == self.wrong_clock:  # G15 assumes that a majority have good clocks and reach each other
            faults = [(outer, [first]), (inner, [first])]
        self.inject(*self.rng.choice([faults, faults[:1], faults[1:]]))

    def cut_power_during(self, work, is_working):
        """Cuts the power of the first node that is seen at that work, and perhaps of others."""
        nodes = self.rng.sample(self.members, len(self.members))
        first = self.wait(f"a node is in a {work}", lambda: next(filter(is_working, nodes), None), pause=0.005)
        self.inject((self.power_cut, self.victims(first)))
        self.counts[f"power cut during {work}"] += 1

    # ---- episodes ----

    def storage_work(self):
        work = self.rng.choice(["flush", "compaction"])
        with self.span(work), Ballast(self.members[0]) as ballast:
            self.cut_power_during(work, lambda n: work in table_writes(n) and not ballast.stopping.set())

    def erasure(self):
        with self.span("erasure"):
            with subprocess.Popen(self.tool("erase"), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=die_with_parent) as tool:
                try:
                    self.wait("the erasure starts", lambda: figure(self.members[0], "erasure_active"), pause=0.02)
                    self.cut_power_during("erasure", lambda n: "compaction" in table_writes(n))
                finally:
                    tool.kill()
            self.wait("the erasure ends", lambda: not any(figure(n, "erasure_active") for n in self.members), pause=1)

    def split_and_merge(self):
        def groups():
            return {n.status()["cluster"]["layout"]["groups"] for n in self.members}
        for name, count in ("split", self.layout.groups + self.rng.randint(1, 3)), ("merge", self.layout.groups):
            with self.span(name):
                self.administer("set", "groups", count)
                time.sleep(self.rng.random())
                self.disturb()
                self.wait(f"there are {count} groups", lambda count=count: groups() == {count}, pause=0.5)
            self.await_health()

    def replace_node(self):
        new, old = self.spare, self.rng.choice(self.cluster.others(self.witness))
        self.set_transfer_rate("2mb")
        with self.span("join", [new]):
            new.start_args, self.programs[new] = join_args(self.cluster.others(old)[0].peer), self.programs[old]
            new.extra = old.extra
            self.start([new])
            self.cluster.joined(new, PATIENCE_S)
            self.members.append(new)
        with self.span("drain", [old]):
            self.administer("node", "drain", old.id)
            self.await_transfer()
            first = self.rng.choice([new, self.rng.choice(self.members)])
            self.cut_power_during("transfer", lambda n: n is first)
            self.set_transfer_rate("0")
            self.administer("node", "drain", old.id, "--wait")
            self.members.remove(old)
            self.stop(old)
            self.administer("node", "remove", old.id, "--wait", "--if-exists")
        shutil.rmtree(old.dir)
        self.disks[old].sync()
        self.spare = old

    def copied_machine(self):
        """Runs a clone or a twin of a member on the spare host, beginning while the member is down."""
        original, copy = self.rng.choice(self.members), self.spare
        kind, options = self.rng.choice([("clone", ["--announce", f"{original.host}:{original.port}"]), ("clone", []),
                                         ("twin", ["--announce", f"{original.host}:{original.port}"])])
        copy.extra, self.programs[copy] = original.extra + options, self.programs[original]
        copy.start_args = ["--seeds", ",".join(n.peer for n in self.members), "--bootstrap", "no"]
        logged = len(copy.log_text())
        with self.span(kind, [original]):
            with self.killed([original]):
                if kind == "clone":
                    shutil.copytree(original.dir, copy.dir)
                self.start([copy])
                self.wait(f"the {kind} is rejected", lambda: re.search("stop it if it", copy.log_text()[logged:]))
                time.sleep(self.rng.choice([0, 5]))
            self.disturb()
            self.await_health()
            expect(original.status()["cluster"]["self"] == original.id, f"the {kind} has displaced node {original.number}")
            copy.kill()
        shutil.rmtree(copy.dir)
        self.disks[copy].sync()

    def missing_volume(self):
        """Boots one member, or all, with an empty directory. A single one replaces itself. No
        replica moves meanwhile, because its real disk would then no longer be needed.
        """
        nodes = self.rng.choice([[self.rng.choice(self.cluster.others(self.witness))], list(self.members)])
        seeds, real = ",".join(n.peer for n in self.members), {n: (n.dir, n.start_args) for n in nodes}
        self.administer("set", "moves-max", 0)
        with self.span("missing volume", nodes):
            with self.killed(nodes):
                for n in nodes:
                    n.dir, n.start_args = n.dir + "-empty", ["--seeds", seeds, "--bootstrap", "no"]
                self.start(nodes)
                if len(nodes) == 1:
                    self.wait("the empty node joins", lambda: nodes[0].status()["cluster"]["self"])
                time.sleep(self.rng.choice([0, 1, 4]))
                for n in nodes:
                    n.kill()
                    shutil.rmtree(n.dir)
                    n.dir, n.start_args = real[n]
                self.wait("the others miss the empty node", lambda: not any(
                    row["up"] for n in self.cluster.others(*nodes) for row in n.status()["nodes"] if row["peer"] == nodes[0].peer))
            self.administer("set", "moves-max", 2)
            self.wait("the cluster has its old members", lambda: all(
                {row["id"] for row in n.status()["nodes"]} == {m.id for m in self.members} for n in self.members))

    def lost_log_tail(self):
        """All nodes stop, and one disk loses its last writes, which a frozen node never had. Those
        two return first. The baseline's program does not survive that.
        """
        if any(self.programs[n] != self.env.synod for n in self.members):
            self.disturb()
            return
        forgets, lags = self.rng.sample(self.members, 2)
        earlier = f"{self.env.dir}/earlier"
        with self.span("lost log tail", [forgets]):
            with self.freeze([forgets]):
                shutil.copytree(forgets.dir, earlier)
            self.await_health()
            lags.pause()
            self.clients.await_writes()
            logged = len(forgets.log_text())
            with self.killed(self.members):
                shutil.rmtree(forgets.dir)
                shutil.move(earlier, forgets.dir)
                pathlib.Path(forgets.dir, "wal-end").write_bytes(bytes(4096))  # torn, so it counts as a power cut
                self.disks[forgets].sync()
                self.start([forgets, lags])
                expect("the machine stopped" in forgets.log_text()[logged:], "the node does not doubt its log")
                time.sleep(self.rng.choice([2, 5]))
                forgets.kill(), lags.kill()
            self.await_health()

    def bad_blocks(self):
        """Damages a block on several members at once. Each group keeps an intact replica."""
        def files(n):
            return [path for path in pathlib.Path(n.dir).glob("engine/*.sst") if path.stat().st_size > 200000]
        holders = self.cluster.others(self.witness)
        nodes = self.rng.sample(holders, min(2, len(holders) - 1, self.layout.replicas - 1))
        with Ballast(self.members[0]):
            self.wait("the nodes have files", lambda: all(map(files, nodes)))
        logged, damaged = {n: len(n.log_text()) for n in self.hosts}, []
        with self.span("bad blocks", nodes):
            with self.killed(nodes):
                for n in nodes:
                    with open(path := max(files(n), key=lambda p: p.stat().st_size), "r+b") as file:
                        file.seek(int(path.stat().st_size * self.rng.uniform(0, 0.8)))
                        byte = file.read(1)[0]
                        file.seek(-1, 1), file.write(bytes([byte ^ 1]))
                    damaged.append((n, path))
            for n, path in damaged:  # the digest reads all rows
                self.wait("the damaged file is removed", lambda n=n, path=path: not path.exists() or not n.do("SYNOD", "DIGEST"), pause=1)
            self.await_health()
        for n in self.hosts:
            self.expected_damage[n].append(range(logged[n], len(n.log_text())))

    def destroy_flushed_files(self, replicas, write_more):
        """Wipes the middle of a large file on each replica, which a flush has written during `write_more`.
        The files are encrypted, so their origin is the only sign of their contents.
        """
        def fresh(n):
            """A file leaves the folder `ingest` once the engine has taken it."""
            return [file for file in flushed[n] if not os.path.exists(file.name) and (s := os.fstat(file.fileno())).st_nlink and s.st_size > 2 << 20]

        def all_have_one():
            write_more()
            for n in replicas:
                for path in pathlib.Path(n.dir).glob("engine/ingest/*.sst"):
                    with contextlib.suppress(FileNotFoundError):
                        flushed[n].append(files.enter_context(open(path, "r+b", buffering=0)))
            return all(map(fresh, replicas)) and not any(map(table_writes, replicas))
        flushed = collections.defaultdict(list)
        with contextlib.ExitStack() as files:
            self.wait("each replica has flushed", all_have_one, pause=0)
            with self.killed(replicas):
                if not all(map(fresh, replicas)):  # a compaction was faster
                    return False
                for file in (fresh(n)[-1] for n in replicas):
                    size = os.fstat(file.fileno()).st_size
                    os.pwrite(file.fileno(), bytes(size // 5), size * 2 // 5), os.fsync(file.fileno())
        return True

    def lost_keys(self):
        """Makes some keys unreadable on all their replicas, until `synod repair` fetches them from
        the backup. The clients do not use these keys, and must notice only the other faults.
        """
        def value(key):
            return random.Random(key).randbytes(BALLAST_BYTES)

        def send(commands):
            with self.members[0].conn(60) as conn:
                return conn.pipeline([("SELECT", BALLAST_DB), *commands])[1:]

        def write(batch):
            self.wait("the keys are written", lambda: set(send([("SET", key, value(key)) for key in batch])) == {b"OK"})

        def wrong_replies():
            return [reply for key, reply in zip(keys, send([("GET", key) for key in keys])) if reply != value(key)]

        def keys_fail():
            """The replicas repair each other if their files had different keys. Every value must then be right."""
            def outcome():
                wrong = wrong_replies()
                return "lost" if any(str(reply).startswith("IOERR") for reply in wrong) else not wrong and time.monotonic() > end and "whole"
            end = time.monotonic() + 15
            if self.wait("some keys fail, or all have their values", outcome, pause=1) == "lost":
                return True
            self.await_health()
            return False
        if any(self.programs[n] != self.env.synod for n in self.members):
            return self.bad_blocks()
        tag = f"{{{self.rng.random()}}}"
        keys = [f"lost:{tag}{self.rng.random()}" for _ in range(LOST_KEYS)]
        batches, group = list(itertools.batched(keys, 20)), self.cluster.group_of(tag)
        holders, _ = self.cluster.replica_holders()
        replicas = [n for n in self.cluster.others(self.witness) if group in holders.get(n.id, ())]
        logged, more = {n: len(n.log_text()) for n in self.hosts}, itertools.cycle(batches)
        with self.span("lost keys", replicas):
            for batch in batches:
                write(batch)
            while not (self.destroy_flushed_files(replicas, lambda: write(next(more))) and keys_fail()):
                pass
            self.wait("the loss is reported", lambda: "--accept-loss" in run(self.tool("doctor")).stdout, pause=1)
            self.clients.await_writes()
            self.disturb()
            expect(all(isinstance(reply, Err) for reply in self.wait("the node answers", wrong_replies)), "a damaged value was served")
            self.administer("repair", "--from", self.target, "--encryption-key-file", self.key)
            self.wait("all keys have their values", lambda: not wrong_replies(), pause=1)
            self.wait("the damaged files are removed", lambda: not any(figure(n, "engine_files_damaged") for n in self.members), pause=1)
            self.await_health()
            self.wait("the keys are deleted", lambda: not isinstance(send([("UNLINK", *keys)])[0], Err))
        for n in self.hosts:
            self.expected_damage[n].append(range(logged[n], len(n.log_text())))

    def set_transfer_rate(self, rate):
        for n in self.members:
            expect(not isinstance(reply := self.cluster.execute("CONFIG", "SET", "snapshot-rate", rate, node=n), Err), reply)

    def await_transfer(self):
        def sent():
            return sum(figure(n, "catchup_snapshot_bytes") for n in self.members)
        before = sent()
        self.wait("a replica is being sent", lambda: sent() > before, pause=0.05)

    def episode(self):
        self.rng.choice([self.disturb] * 9 + [self.storage_work] * 3 + [self.erasure, self.split_and_merge, self.replace_node] +
                        [self.copied_machine, self.copied_machine, self.missing_volume, self.lost_log_tail] +
                        [self.bad_blocks] * 2 + [self.lost_keys])()

    def episodes(self):
        """Yields after each episode whether the run may end there. With --before, they begin with a
        rolling upgrade, the way back, and a second upgrade, which is finished.
        """
        new, old = self.env.synod, self.programs[self.spare]
        for name, program in (("upgrade", new), ("rollback", old), ("upgrade", new)) if new != old else ():
            while waiting := [n for n in self.members if self.programs[n] != program]:
                n = self.rng.choice(waiting)
                with self.span(name + " of a node", [n]):
                    self.stop(n)
                    self.programs[n] = program
                    self.start([n])
                    expect(os.path.samefile(f"/proc/{n.process.pid}/exe", program))
                self.await_health()
                self.episode()
                yield False
        if new != old:
            newest = figure(self.members[0], "cluster_version_max")
            with self.span("finished upgrade"):
                self.administer("upgrade", "finish")
                self.disturb()
                self.wait("all nodes use the new formats", lambda: all(figure(n, "cluster_version") == newest for n in self.members))
            yield False
        while True:
            self.episode()
            yield True
