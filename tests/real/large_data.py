#!/usr/bin/env python3
"""Routine operations on three nodes whose data is 20 times their memory: `make test JOB=large`.

Each node has 256 MiB of memory and 5 GB of mixed types, with encryption and a backup. A client
writes throughout, and checks its acknowledged writes after each step. Each step prints what it has
cost. At the end, the suite fails if a cost has exceeded its limit.

Usage: large_data.py SYNOD [--gb GB] [--store-scale N]

With `--gb 1 --store-scale 1024`, each node has as many files as with a terabyte. Tiny files take
long to write, so only the last twentieth of the data is loaded at that scale.
"""
import contextlib
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Load, Skip, ThreadGroup, die_with_parent, expect, main, run, scenario, until
from restore import backup_info, own_groups, restore_command, wait_point

MB = 10**6
MEMORY_MIB = 256
GROUPS = 8
PATIENCE_S = 3600  # for one step
FREE_SPACE_FACTOR = 10  # four nodes, the backup, an export, and room for compactions

MEMORY_RATIO_MAX = 1.2  # peak memory, relative to the budget
LOOP_STEP_MS_MAX = 50  # CPU time
CATCH_UP_RATIO_MAX = 1.5  # bytes sent to a node that was away, relative to the log that it missed
LOG_RATIO_MAX = 2.5  # the log of cross-group writes, relative to their values
GIVING_DISK_RATIO_MAX = 1.3  # peak disk of a node that gives replicas away, relative to before
ERASE_RATIO_MAX = 3  # bytes written, with those of a full backup, relative to the nodes' files
IDLE_READ_MB_MAX = 100  # in 3 s; scrubbing and the backup's check read less
FLUSH_CPU_RATIO_MAX = 0.2  # FLUSHALL, relative to loading the data


# ---- the data ----

NOISE = random.Random(1).randbytes(1 << 24)


def noise(seed, size):
    """Returns bytes that do not compress, and that depend only on `seed`."""
    at = seed * 104729 % (len(NOISE) - size)
    return NOISE[at:at + size]


def batch_of(number):
    """Returns the commands for about 1 MB of data. Each can be repeated. The collections grow over
    100 batches, except the hash `huge`, which grows over all of them.
    """
    def values(count, size):
        return [(number * count + i, noise(number * count + i + size, size)) for i in range(count)]

    def flat(pairs):
        return [word for pair in pairs for word in pair]

    family = number // 100
    return [
        *(("SET", b"page:%d" % i, value) for i, value in values(36, 16000)),
        ("MSET", *flat((b"{%d}item:%d" % (number, i), value) for i, value in values(120, 1000))),
        *(("SET", b"session:%d" % i, value, "EX", 86400) for i, value in values(100, 100)),
        *(("HSET", b"user:%d" % i, "name", value[:40], "bio", value) for i, value in values(40, 400)),
        *(("JSON.SET", b"order:%d" % i, "$", b'{"id":%d,"text":"%s"}' % (i, value.hex().encode())) for i, value in values(10, 1000)),
        ("HSET", b"hash:%d" % family, *flat(values(100, 500))),
        ("SADD", b"set:%d" % family, *(b"%d:%s" % pair for pair in values(50, 100))),
        ("ZADD", b"zset:%d" % family, *flat((i, b"%d:%s" % (i, value)) for i, value in values(50, 100))),
        ("DEL", b"list:%d" % number, b"stream:{list:%d}" % number),
        ("RPUSH", b"list:%d" % number, *(value for _, value in values(60, 2000))),
        *(("XADD", b"stream:{list:%d}" % number, b"%d-1" % (i + 1), "event", value) for i, value in values(20, 2000)),
        ("HSET", "huge", *flat(values(10, 4000))),
    ]


def expect_batch(conn, number):
    """Reads one value of each type back."""
    family = number // 100
    got = conn.pipeline([
        ("GET", b"page:%d" % (number * 36)), ("GET", b"{%d}item:%d" % (number, number * 120)), ("HGET", b"user:%d" % (number * 40), "bio"),
        ("HGET", b"hash:%d" % family, number * 100), ("LINDEX", b"list:%d" % number, 0), ("XLEN", b"stream:{list:%d}" % number),
        ("JSON.GET", b"order:%d" % (number * 10), ".id"), ("ZCOUNT", b"zset:%d" % family, number * 50, number * 50 + 49)])
    wanted = [noise(number * 36 + 16000, 16000), noise(number * 120 + 1000, 1000), noise(number * 40 + 400, 400),
              noise(number * 100 + 500, 500), noise(number * 60 + 2000, 2000), 20, b"%d" % (number * 10), 50]
    expect(got == wanted, f"batch {number} differs:", [repr(g)[:60] for g, w in zip(got, wanted) if g != w])


def write_all(node, batches, errors):
    """Sends each list of commands until all of them have succeeded. Counts the errors by their first word."""
    with node.conn(120) as conn:
        for commands in batches:
            def succeeds(commands=commands):
                failures = [reply for reply in conn.pipeline(commands) if isinstance(reply, Err)]
                for word in {failure.split(" ")[0] for failure in failures}:
                    errors[word] = errors.get(word, 0) + 1
                expect(not failures, failures[:1])
                return True
            until(300, "a batch is written", succeeds)


# ---- measuring ----

def info(node):
    text = node.do("INFO", "everything", timeout=60).decode()
    return dict(line.split(":", 1) for line in text.split("\r\n") if ":" in line)


def disk_bytes(folder):
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(os.path.join(parent, name)).st_blocks * 512
    return total


def counters_of(pid):
    """Returns the CPU seconds, the bytes read and the bytes written to disk so far, and the peak memory."""
    def fields(name):
        with open(f"/proc/{pid}/{name}", encoding="ascii") as lines:
            return {line.split(":")[0]: line.split()[1] for line in lines if len(line.split()) > 1}
    with open(f"/proc/{pid}/stat", encoding="ascii") as stat:
        ticks = sum(map(int, stat.read().split()[13:15]))
    io = fields("io")
    return (ticks / os.sysconf("SC_CLK_TCK"), int(io["rchar"]), int(io["write_bytes"])), int(fields("status")["VmHWM"]) << 10


class Meter(ThreadGroup):
    """Samples the processes and the data directories of a cluster during one step."""

    def __init__(self, cluster):
        self.cluster, self.stopping = cluster, threading.Event()
        self.threads = [threading.Thread(target=self._run, daemon=True)]
        self.first, self.last, self.peak_memory = {}, {}, 0
        for process in self._running():
            with open(f"/proc/{process.pid}/clear_refs", "w", encoding="ascii") as out:
                out.write("5")  # resets the peak
            self.first[process.pid] = counters_of(process.pid)[0]
        self.disk_before = {n: disk_bytes(n.dir) for n in cluster.nodes}
        self.peak_disk = dict(self.disk_before)

    def _running(self):
        return [p for p in self.cluster.processes if p.returncode is None]

    def sample(self):
        for process in self._running():
            with contextlib.suppress(OSError, KeyError):  # it has just exited
                self.last[process.pid], peak = counters_of(process.pid)
                self.peak_memory = max(self.peak_memory, peak)
        for n in list(self.cluster.nodes):
            self.peak_disk[n] = max(self.peak_disk.get(n, 0), disk_bytes(n.dir))

    def _run(self):
        while not self.stopping.wait(0.5):
            self.sample()

    def total(self, index):
        return sum(last[index] - self.first.get(pid, (0, 0, 0))[index] for pid, last in self.last.items())


class Suite:
    def __init__(self, env):
        self.env, self.batches = env, round(env.options.gb * 1000)
        self.key = ["--encryption-key-file", f"{env.dir}/master.key"]
        run([env.synod, "key", "generate", self.key[1]], check=True)
        self.target, self.scale = f"{env.dir}/backup", []
        self.c = self.new_cluster(spares=1)
        self.client, self.errors, self.failures = None, {}, []
        self.loop_step = (0, "")

    def new_cluster(self, spares=0):
        c = self.env.cluster(groups=GROUPS, spares=spares, log_mib=64)
        for n in c.nodes:
            n.extra = self.options()
        return c

    def options(self):
        return ["--memory", f"{MEMORY_MIB}mb", "--backup-target", self.target, *self.key, *self.scale]

    def running(self):
        return [n for n in self.c.nodes if n.alive()]

    def limit(self, what, value, most):
        print(f"#   {what}: {value:.2f} (limit {most})", flush=True)
        if value > most:
            self.failures.append(f"{what} is {value:.2f}, above {most}")

    def note_loop_step(self, node):
        """Call it before a node stops, because its statistics end with it."""
        fields = info(node)
        self.loop_step = max(self.loop_step, (int(fields["eventloop_max_cpu_us"]) / 1000, fields["eventloop_max_cpu_activity"]))

    def start_client(self, tag):
        self.client = Load(self.c.nodes[:3], threads=2, tag=tag, pause=0.01, reconnect_every=200).__enter__()

    def check_client(self):
        self.client.stop()
        self.client.check(self.c.any())

    @contextlib.contextmanager
    def step(self, name, with_client=True):
        for n in self.running():
            n.do("CONFIG", "RESETSTAT")
        self.errors, self.loop_step, began = {}, (0, ""), time.monotonic()
        if with_client:
            self.start_client(name)
        with Meter(self.c) as meter:
            yield meter
            meter.sample()
        seconds = time.monotonic() - began
        for n in self.running():
            self.note_loop_step(n)
        wait = ""
        if with_client:
            self.check_client()
            wait = f"{self.client.stall:.1f}"
            for word, count in self.client.replies.items():
                self.errors[word] = self.errors.get(word, 0) + count
        print(f"# {name:<9} {seconds:6.0f} {meter.total(0):6.1f} {meter.total(1) / MB:8.0f} {meter.total(2) / MB:8.0f} "
              f"{meter.peak_memory >> 20:6} {max(meter.peak_disk.values()) / MB:7.0f} {self.loop_step[0]:7.0f} {wait:>6}  "
              f"{self.errors or 'none'}; {self.loop_step[1]}", flush=True)
        if meter.peak_memory > MEMORY_RATIO_MAX * (MEMORY_MIB << 20):
            self.failures.append(f"{name}: a process used {meter.peak_memory >> 20} MiB")
        if self.loop_step[0] > LOOP_STEP_MS_MAX:
            self.failures.append(f"{name}: a loop step used {self.loop_step[0]:.0f} ms ({self.loop_step[1]})")

    def expect_data(self, node):
        with node.conn(60) as conn:
            for number in self.env.rng.sample(range(self.batches), min(self.batches, 100)):
                expect_batch(conn, number)

    def await_caught_up(self, node):
        def positions(n):
            return {g["id"]: r["applied"] for g in n.status()["groups"] for r in g["replicas"] if r["node"] == n.id}
        wanted = positions(next(n for n in self.running() if n is not node))
        until(PATIENCE_S, f"node {node.number} catches up", lambda: all(positions(node)[g] >= p for g, p in wanted.items()), pause=0.5)

    def await_quiet(self):
        """Waits until compactions and deletions have stopped writing."""
        def written():
            """Leaves out the checking client, whose small entries take a block for each write of the WAL."""
            return sum(counters_of(n.process.pid)[0][2] - 4096 * int(info(n)["wal_writes"]) for n in self.running())

        def is_quiet():
            before = written()
            time.sleep(15)  # a node compacts small amounts of garbage only after ten quiet seconds
            return written() - before < 50 * MB
        until(PATIENCE_S, "the nodes stop writing", is_quiet)

    def groups(self):
        return sorted(self.c.any().status()["groups"], key=lambda g: g["slots"])

    def reshape(self, command, count):
        """The cluster refuses the request while it changes the group itself."""
        def is_done():
            if len(groups := self.groups()) == count:
                return True
            self.c.any().do("SYNOD", "GROUP", command, groups[1]["id"])
            return False
        until(PATIENCE_S, f"the cluster has {count} groups", is_done, pause=1)


# ---- the steps ----

def load(s, numbers):
    with s.step("load") as meter:
        write_all(s.c.nodes[0], map(batch_of, numbers), s.errors)
        s.await_quiet()
    return meter.total(0)


def load_at_scale(s, scale):
    """An erasure rewrites the data as small files."""
    first = s.batches * 19 // 20
    cpu_seconds = load(s, range(first))
    s.scale = ["--store-scale", str(scale)]
    for n in s.c.nodes:
        n.extra = s.options()
    restart(s)
    erase(s)
    cpu_seconds += load(s, range(first, s.batches))
    print(f"#   files of a node: {len(os.listdir(f'{s.c.nodes[0].dir}/engine'))}", flush=True)
    return cpu_seconds


def restart(s):
    with s.step("restart"):
        for n in s.c.nodes:
            s.note_loop_step(n)
            n.signal(signal.SIGTERM)
            expect(n.ended(60) == 0)
            s.c.wait_ready([n.start()], seconds=300)
            s.await_caught_up(n)


def be_idle(s):
    """The work that a restart leaves behind must end, such as the search for expired keys."""
    def read_bytes():
        return sum(counters_of(n.process.pid)[0][1] for n in s.running())

    def is_idle():
        before = read_bytes()
        time.sleep(3)
        return read_bytes() - before < IDLE_READ_MB_MAX * MB
    with s.step("settle", with_client=False):
        until(120, "the idle nodes stop reading", is_idle)


def pause(s):
    with s.step("pause"):
        s.c.nodes[1].pause()
        time.sleep(10)
        s.c.nodes[1].resume()
        s.await_caught_up(s.c.nodes[1])


def be_absent(s):
    """A killed node misses writes of a quarter of the data, or of 2 % at a scale, to few keys. Their
    log is twice as large, because each pipeline is a cross-group transaction.
    """
    away, count = s.c.nodes[2], s.batches * (2 if s.scale else 24) // 100
    with s.step("absence"):
        s.note_loop_step(away)
        away.kill()
        logged = int(info(s.c.nodes[0])["wal_bytes"])
        write_all(s.c.nodes[0], ([("SET", b"hot:%d" % i, noise(number + i, 10000)) for i in range(100)] for number in range(count)), s.errors)
        missed, before = int(info(s.c.nodes[0])["wal_bytes"]) - logged, sent_to_peers(s)
        s.c.wait_ready([away.start()], seconds=300)
        s.await_caught_up(away)
        sent = sent_to_peers(s, away) - before
    s.limit("bytes sent to the node, relative to the log that it missed", sent / missed, CATCH_UP_RATIO_MAX)
    s.limit("size of that log, relative to the values", missed / (count * MB), LOG_RATIO_MAX)


def sent_to_peers(s, without=None):
    return sum(int(fields["catchup_log_bytes"]) + int(fields["catchup_snapshot_bytes"]) for fields in (info(n) for n in s.running() if n is not without))


def repair(s):
    """One bit of a node's largest file flips while the node is stopped."""
    node = s.c.nodes[1]
    with s.step("repair"):
        s.note_loop_step(node)
        node.signal(signal.SIGTERM)
        expect(node.ended(60) == 0)
        path = max(pathlib.Path(node.dir).glob("engine/*.sst"), key=lambda p: p.stat().st_size)
        with open(path, "r+b") as file:
            file.seek(path.stat().st_size // 3)
            byte = file.read(1)[0]
            file.seek(-1, os.SEEK_CUR)
            file.write(bytes([byte ^ 1]))
        s.c.wait_ready([node.start()], seconds=300)
        expect("IOERR" in str(node.do("SYNOD", "DIGEST", timeout=PATIENCE_S)), "the damage was not found")
        until(PATIENCE_S, "the replica is repaired", lambda: not path.exists() and info(node)["replicas_to_rebuild"] == "0", pause=0.5)
        s.await_caught_up(node)


def erase(s):
    with s.step("erase") as meter:
        run([s.env.synod, "erase", "--wait", "--at", f"127.0.0.1:{s.c.nodes[0].port}"], timeout=PATIENCE_S, check=True)
    s.limit("bytes written by an erasure, relative to the nodes' files", meter.total(2) / sum(meter.disk_before.values()), ERASE_RATIO_MAX)


def add_and_drain(s):
    old, share = list(s.c.nodes), GROUPS * 3 // 4
    with s.step("add") as meter:
        new = s.c.newcomer()
        new.extra = s.options()
        s.c.joined(new.start())
        s.c.settled({new.id: (share - 2, share + 2)}, seconds=PATIENCE_S)
        s.await_quiet()
    s.limit("peak disk of a node that gave replicas away, relative to before",
            max(meter.peak_disk[n] / meter.disk_before[n] for n in old), GIVING_DISK_RATIO_MAX)
    with s.step("drain"):
        expect(s.c.execute("SYNOD", "NODE", "DRAIN", new.id) == b"OK")
        s.c.settled({new.id: (0, 0)}, seconds=PATIENCE_S)
        s.await_quiet()
        s.note_loop_step(new)
        until(60, "the node is removed", lambda: s.c.execute("SYNOD", "NODE", "REMOVE", new.id) == b"OK", pause=1)
        new.kill()
    shutil.rmtree(new.dir)


def split_and_merge(s):
    with s.step("split"):
        s.reshape("SPLIT", GROUPS + 1)
    with s.step("merge"):
        s.reshape("MERGE", GROUPS)
        s.await_quiet()


def read_widely(s):
    """A monitor's and an operator's commands, also in an almost empty database."""
    with s.step("sample"), s.c.nodes[0].conn(PATIENCE_S) as conn:
        commands = [("RANDOMKEY",), ("SCAN", 0, "COUNT", 100), ("DBSIZE",), ("INFO", "everything"), ("SYNOD", "STATUS")]
        for command in [*commands * 20, ("SELECT", 1), ("SET", "only", 1), *commands * 20, ("KEYS", "*"), ("DEL", "only")]:
            expect(not isinstance(reply := conn.do(*command), Err), command, reply)
    with s.step("digest"):
        expect(not isinstance(reply := s.c.nodes[0].do("SYNOD", "DIGEST", timeout=PATIENCE_S), Err), reply)
    with s.step("delete"):
        expect(s.c.execute("DEL", "huge") == 1)
        s.await_quiet()


def export(s):
    path = f"{s.env.dir}/export.rdb"
    with s.step("export"):
        run([s.env.synod, "export", path, "--at", f"127.0.0.1:{s.c.nodes[0].port}"], timeout=PATIENCE_S, check=True)
    expect(os.path.getsize(path) > 0.85 * s.batches * MB, "the export is too small")
    os.remove(path)


def back_up(s):
    with s.step("backup"):
        asked = s.c.execute("SYNOD", "BACKUP", "CREATE")
        until(PATIENCE_S, "the full backup completes", lambda: int(backup_info(s.c.any())["backup_last_full_ms"]) >= asked, pause=1)
    return wait_point(s.c)


def flush(s, load_cpu_seconds):
    def stored_bytes():
        return sum(int(info(n)["engine_disk_bytes"]) for n in s.running())
    before = stored_bytes()
    with s.step("flush", with_client=False) as meter:
        expect(s.c.execute("FLUSHALL") == b"OK")
        until(PATIENCE_S, "the space returns", lambda: stored_bytes() < before / 50, pause=0.5)
    s.limit("CPU time of FLUSHALL, relative to the load", meter.total(0) / load_cpu_seconds, FLUSH_CPU_RATIO_MAX)


def restore(s, point_ms, keys):
    last_client = s.client
    s.c.destroy()
    shutil.rmtree(s.c.dir)
    s.c = s.new_cluster()
    with s.step("restore", with_client=False), open(f"{s.env.dir}/restore.log", "w+", encoding="utf-8") as log:
        for n in s.c.nodes:
            command = [*restore_command(n, [s.target], point_ms), *own_groups(n), "--groups", str(GROUPS), "--memory", f"{MEMORY_MIB}mb", *s.key]
            s.c.processes.append(subprocess.Popen(command, stdout=log, stderr=log, preexec_fn=die_with_parent))
        statuses = [process.wait() for process in s.c.processes]
        log.seek(0)
        expect(not any(statuses), log.read()[-500:])
        s.target += "-restored"
        for n in s.c.nodes:
            n.extra = s.options()
        s.c.up(seconds=300)
    expect(s.c.execute("DBSIZE") == keys)
    last_client.check(s.c.any())


@scenario(limit=None, backends=("epoll",), tag="background", real_timers=True)
def routine_operations_cost_what_they_change(env):
    needed, free = (FREE_SPACE_FACTOR * env.options.gb + 8) * 1000 * MB, shutil.disk_usage(env.dir).free
    if free < needed:
        raise Skip(f"{env.dir} has {free // 10**9} GB free, and the suite needs {needed // 10**9:.0f}; set TMPDIR, or lower --gb")
    s = Suite(env)
    s.c.up(seconds=60)
    print("# The sums are over all processes, and the peaks are those of one. `wait` is the client's longest.\n"
          "# step      time s  CPU s  read MB write MB memory disk MB loop ms wait s  errors; activity of the longest loop step", flush=True)
    scale = env.options.store_scale
    load_cpu_seconds = load_at_scale(s, scale) if scale else load(s, range(s.batches))
    for step in (restart, be_idle, pause, be_absent, repair, add_and_drain, split_and_merge, read_widely, erase, export):
        step(s)
        s.expect_data(env.rng.choice(s.running()))
    point_ms, keys = back_up(s), s.c.execute("DBSIZE")
    flush(s, load_cpu_seconds)
    restore(s, point_ms, keys)
    s.expect_data(s.c.any())
    expect(not s.failures, "; ".join(s.failures))


if __name__ == "__main__":
    sys.exit(main())
