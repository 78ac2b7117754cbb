#!/usr/bin/env python3
"""Soak tests with real processes.

Usage: soak.py SYNOD --only level_off --minutes N                                  (make test JOB=soak)
       soak.py SYNOD --only random_faults --minutes N --history PROGRAM --clock LIBRARY
               [--before OLDER] [--seed N] [--output DIR]                           (make test JOB=faults)

A cluster serves a mixed workload at a fixed rate, with encryption, backup, a change feed, a search index, eviction and erasure. A run fails if
an acknowledged write is lost, or if one of those features fails its check.

The first scenario looks for leaks, and also has a standby and a link. The amount of live data is constant, so memory, disk space, open files,
CPU per operation and latency must level off. Nodes 2 and 3 are killed now and then. Node 1 is never restarted, because that would hide a leak.

The second one injects the faults of nemesis.py, while Porcupine judges the transactions of published libraries. After each episode, their
rate must return to 80% of its first level.

Without --minutes only the trend detector is tested, which is what `make verify` does."""
import atexit
import collections
import fcntl
import itertools
import math
import os
import pathlib
import random
import re
import statistics
import struct
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Skip, ThreadGroup, die_with_parent, encode, expect, main, run, scenario, until
from nemesis import BALLAST_DB, BALLAST_KEYS, Ballast, Nemesis, choose_layout
from network import move_into_a_namespace
from standby import catch_up, create_standby

MIB = 1 << 20
MEMORY_BUDGET_MIB = 256  # small, so that the caches and the memtables reach their limits during the warm-up
SAMPLES = 240
KILLS = 12
ACCOUNTS = 40
PRODUCTS = 2000
COLOURS = ("red", "green", "blue", "black")
WORDS = ("chair", "table", "lamp", "shelf", "mirror")
DIMENSIONS = 16
CACHE_DB, CACHE_BYTES = 2, 4 * MIB
CACHE_EXCESS = 0.15  # writers wait from 6% on, and each node may admit one more command
FEED_EVENTS = 5000  # eight minutes of changes, so that the feed is trimmed during the warm-up
FULL_BACKUPS = 16
ERASURES = 12
RETRYABLE = ("TRYAGAIN", "UNKNOWN", "CLUSTERDOWN", "TXNABORT", "TXNLOST", "NOSNAPSHOT")
FAULT_ERRORS = (*RETRYABLE, "OOM")
# G13 allows the first once all replicas of a group have restarted. The second is a job's form of OOM.
JOB_ERRORS = ("JOBFAILED no node has the job's snapshot any more", "JOBFAILED the disk of this node is nearly full")
BAD_LOG_LINE = re.compile(r" ERROR (?!.*(No space left|disk is nearly full| unavailable))|damaged|corrupt|diverge|rolled back")
RATE_WINDOW_S = 3
TRANSFER = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])"

# The growth that counts as a trend, by unit: (share of the early level, absolute amount). The two are added.
TOLERANCE = {"MiB of memory": (0.10, 8), "MiB on disk": (0.15, 32), "MiB of data": (0.15, 0), "open files": (0.15, 10),
             "CPU us/op": (0.5, 0), "ms": (0.5, 1)}


# ---- trends ----

def levels(series):
    """Returns the early, middle and late level of a series. The first quarter is the warm-up and is ignored. A level is the lower quartile of
    a quarter, because compaction, failovers and other processes only add peaks, whereas a leak also raises the floor."""
    quarter = len(series) // 4
    return [statistics.quantiles(series[i * quarter:(i + 1) * quarter], n=4)[0] for i in (1, 2, 3)]


def trends_upward(series, unit):
    share, amount = TOLERANCE[unit]
    early, _, late = levels(series)
    return late > early * (1 + share) + amount


@scenario(needs_server=False)
def the_trend_detector_distinguishes_a_leak_from_a_warm_up_a_sawtooth_and_peaks(env):
    steps = range(SAMPLES)
    steady = {"warm-up": [min(5 * i, 200) for i in steps], "sawtooth": [200 + i % 20 * 10 for i in steps],
              "late peaks": [900 if i > 180 and i % 2 else 200 for i in steps]}
    for name, series in steady.items():
        expect(not trends_upward(series, "MiB of memory"), name, "was taken for a leak")
        expect(trends_upward([value + i / 3 for i, value in zip(steps, series)], "MiB of memory"), "a leak was missed behind a", name)


# ---- the workload: each function returns the commands of one step ----

def overwrite(rng, i):
    return [("SET", f"user:{rng.randrange(20000)}", rng.randbytes(600)) for _ in range(4)] + [
        ("GET", f"user:{rng.randrange(20000)}") for _ in range(8)]


def sessions(rng, i):
    return [("SET", f"session:{i}:{j}", rng.randbytes(400), "EX", 30) for j in range(3)] + [
        ("HSET", "online", i, rng.randbytes(100)), ("HEXPIRE", "online", 30, "FIELDS", 1, i)]


def capped_collections(rng, i):
    return [("XADD", "events", "MAXLEN", 5000, "*", "body", rng.randbytes(600)),
            ("LPUSH", "recent", rng.randbytes(200)), ("LTRIM", "recent", 0, 1999),
            ("ZADD", "board", i, f"player:{i}"), ("ZREMRANGEBYRANK", "board", 0, -2001), ("PUBLISH", f"news:{i % 10}", i)]


def transactions(rng, i):
    source, target = (f"account:{n}" for n in rng.sample(range(ACCOUNTS), 2))
    if i % 10 == 0:
        return [("BEGIN",), ("DECRBY", source, 5), ("INCRBY", target, 5), ("COMMIT",)]
    if i % 2:
        return [("EVAL", TRANSFER, 2, source, target, 7)]
    return [("MULTI",), ("DECRBY", source, 3), ("INCRBY", target, 3), ("EXEC",)]


def documents(rng, i):
    key = f"document:{rng.randrange(100)}"
    return [("MULTI",), ("JSON.SET", key, "$", '{"log":[]}', "NX"), ("JSON.ARRAPPEND", key, "$.log", f'"{rng.randbytes(200).hex()}"'),
            ("JSON.ARRTRIM", key, "$.log", -10, -1), ("EXEC",)]


def readings(rng, i):
    """The link trims this stream."""
    return [("XADD", "readings", f"{i + 1}-0", "value", i)]


def bulk_deletes(rng, i):
    fields = [word for field in range(300) for word in (field, rng.randbytes(300))]
    return [("HSET", f"batch:{i % 50}", *fields), ("UNLINK", f"batch:{(i + 10) % 50}"),
            ("SELECT", 1), ("SET", f"scratch:{i}", rng.randbytes(2000)), ("FLUSHDB",) if i % 30 == 0 else ("PING",), ("SELECT", 0)]


def cache(rng, i):
    return [("SELECT", CACHE_DB), ("SET", f"page:{i}", rng.randbytes(6000)), ("GET", f"page:{i - rng.randrange(1000)}"), ("SELECT", 0)]


def products(rng, i):
    """Changes the hashes that the index and the feed cover. Each change increments a version, so that a missing event shows."""
    key = f"product:{rng.randrange(PRODUCTS)}"
    if i % 10 == 0:
        return [("DEL", key)]
    vector = struct.pack(f"<{DIMENSIONS}f", *(rng.random() for _ in range(DIMENSIONS)))
    return [("MULTI",), ("HINCRBY", key, "version", 1),
            ("HSET", key, "title", f"{rng.choice(WORDS)} model{i}", "colour", rng.choice(COLOURS), "price", rng.randrange(100), "v", vector),
            ("EXEC",)]


def nearest_query(vector):
    return ("FT.SEARCH", "products", "*=>[KNN 1 @v $q]", "PARAMS", 2, "q", vector, "NOCONTENT", "DIALECT", 2)


def searches(rng, i):
    return [rng.choice([("FT.SEARCH", "products", f"{rng.choice(WORDS)} @colour:{{{rng.choice(COLOURS)}}}"),
                        ("FT.AGGREGATE", "products", "@price:[0 9]", "GROUPBY", 1, "@colour", "REDUCE", "COUNT", 0),
                        nearest_query(struct.pack("<f", rng.random()) * DIMENSIONS)])]


def queries(rng, i):
    return [("JOB", "RUN", "COUNT", "MATCH", "account:*")]


def abandoned(rng, i):
    """Commands that leave state behind in the server. The client hangs up without reading the replies."""
    return rng.choice([
        [("SUBSCRIBE", f"channel:{i}", "news:1")], [("PSUBSCRIBE", f"pattern:{i}:*")], [("BLPOP", f"empty:{i}", f"void:{i}", 0)],
        [("XREAD", "BLOCK", 0, "STREAMS", f"silent:{i}", "$")], [("WATCH", f"watched:{i}"), ("MULTI",), ("SET", "never", 1)],
        [("BEGIN",), ("SET", f"uncommitted:{i}", 1)], [("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", f"user:{i % 20000}")],
        [("CLIENT", "SETNAME", f"client-{i}"), ("LRANGE", "recent", 0, -1)]])


STEPS_PER_SECOND = {overwrite: 10, sessions: 5, capped_collections: 8, transactions: 5, bulk_deletes: 0.5, cache: 10, products: 10, searches: 1,
                    documents: 3, readings: 2, queries: 1 / 30, abandoned: 5}


class Workload(ThreadGroup):
    """One paced thread for each kind of step, and one that counts acknowledged increments."""

    def __init__(self, nodes, tokens_from, retryable=RETRYABLE, accepted=()):
        """Increments have tokens from the monotonic time `tokens_from` on, because a token holds the erasure time back for a day.
        `accepted` has the beginnings of further errors that are no faults."""
        self.accepted = accepted
        self.nodes, self.stopping, self.lock = nodes, threading.Event(), threading.Lock()
        self.tokens_from, self.retryable, self.readings = tokens_from, retryable, set()
        self.operations, self.latencies_ms, self.errors, self.faults = 0, [], {}, []
        self.increments_sent = self.increments_acknowledged = 0
        rates = {**STEPS_PER_SECOND, self.increment: 5}
        self.threads = [threading.Thread(target=self._run, args=pair, daemon=True) for pair in rates.items()]

    def increment(self, rng, i):
        self.increments_sent += 1
        token = ("IDEMPOTENT", f"increment-{i}") if time.monotonic() > self.tokens_from else ()
        return [(*token, "INCR", "counter")]

    def take_latencies(self):
        with self.lock:
            taken, self.latencies_ms = self.latencies_ms, []
        return taken

    def _record(self, step, replies, seconds):
        errors = [r for r in replies if isinstance(r, Err)]
        with self.lock:
            self.operations += len(replies)
            self.latencies_ms.append(seconds * 1000)
            self.increments_acknowledged += step == self.increment and not errors
            if step is readings and not errors:
                self.readings.add(replies[0])
            for error in errors:
                word = error.split(" ")[0]
                self.errors[word] = self.errors.get(word, 0) + 1
                is_consequence = word == "EXECABORT" and error is not errors[0]  # The rejected command is judged itself.
                if word not in self.retryable and not is_consequence and not error.startswith(self.accepted):
                    self.faults.append(f"{step.__name__}: {error}")

    def _step(self, step, conn, commands):
        if step is abandoned:
            conn.raw(b"".join(map(encode, commands)))
            time.sleep(0.02)
            return
        began = time.monotonic()
        replies = conn.pipeline(commands)
        self._record(step, replies, time.monotonic() - began)

    def _run(self, step, rate):
        rng, conn, due = random.Random(step.__name__), None, time.monotonic()
        for i in itertools.count():
            due = max(due + 1 / rate, time.monotonic() - 1)
            if self.stopping.wait(due - time.monotonic()):
                break
            reconnect = step is abandoned or i % 200 == 0
            try:
                conn = conn or rng.choice(self.nodes).conn(timeout=60)
                self._step(step, conn, step(rng, i))
            except ConnectionError:  # the node was killed, or closed the connection because an outcome is unknown
                reconnect = True
            except Exception as error:
                self.faults.append(f"{step.__name__}: {error!r}")
                reconnect = True
            if reconnect and conn:
                conn.close()
                conn = None


# ---- the features and their checks ----

def pairs(words):
    return dict(zip(words[::2], words[1::2]))


def info(node, section, db=0):
    with node.conn() as conn:
        text = conn.pipeline([("SELECT", db), ("INFO", section)])[1].decode()
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def read_database(node, db):
    """Returns {key: value} for the keys that change only when a client writes."""
    readers = {b"string": ("GET",), b"hash": ("HGETALL",), b"list": ("LRANGE", 0, -1), b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
               b"stream": ("XRANGE", "-", "+"), b"ReJSON-RL": ("JSON.GET",)}
    data = {}
    with node.conn(60) as conn:
        conn.do("SELECT", db)
        keys = [key for key in conn.do("KEYS", "*") if not key.startswith((b"session:", b"online", b"readings"))]
        for at in range(0, len(keys), 500):
            batch = keys[at:at + 500]
            types = conn.pipeline([("TYPE", key) for key in batch])
            values = conn.pipeline([(readers[kind][0], key, *readers[kind][1:]) for key, kind in zip(batch, types)])
            data.update((key, pairs(value) if kind == b"hash" else value) for key, kind, value in zip(batch, types, values))
    return data


def expect_same(found, expected, what):
    wrong = [key for key in found.keys() | expected.keys() if found.get(key) != expected.get(key)]
    expect(not wrong, f"{what} differs from the cluster in {len(wrong)} keys, such as", wrong[:3])


class Mirror(ThreadGroup):
    """A consumer of the feed, which keeps a copy of the products. It reads through random nodes."""

    def __init__(self, nodes, faults):
        self.nodes, self.faults, self.stopping = nodes, faults, threading.Event()
        self.products, self.position, self.events, self.marker_ms = {}, 0, 0, 0
        self.threads = [threading.Thread(target=self._run, daemon=True)]

    def _apply(self, event):
        if event[b"op"] == b"marker":
            self.marker_ms = int(event[b"time"])
            return
        self.events += 1
        key = event[b"key"]
        old = self.products.pop(key, {})
        if event[b"type"] == b"none":
            expect(old, "a delete of", key, "has no earlier write")
            return
        changed = {name[1:]: value for name, value in event.items() if name.startswith(b"+")}
        version = int(old.get(b"version", 0))
        expect(int(changed.get(b"version", version + 1)) == version + 1, "version", version, "is followed by", event)
        self.products[key] = changed if event[b"fields"] == b"all" else {**old, **changed}

    def _read(self, node):
        reply = node.do("XREAD", "COUNT", 1000, "BLOCK", 1000, "STREAMS", "__feed__:products", self.position, timeout=60)
        if isinstance(reply, Err):
            expect(reply.startswith(RETRYABLE), reply)
        elif reply:
            for self.position, words in reply[0][1]:
                self._apply(pairs(words))
            node.do("XGROUP", "SETID", "__feed__:products", "mirror", self.position, timeout=60)  # an erasure waits for unread events

    def catch_up(self):
        now_ms = time.time() * 1000
        until(120, "the feed has all changes", lambda: self.faults or self.marker_ms > now_ms + 2000)

    def _run(self):
        while not self.stopping.wait(0.2):
            try:
                self._read(random.choice(self.nodes))
            except ConnectionError:  # the node was killed
                pass
            except Exception as error:
                self.faults.append(f"feed: {error!r}")
                return


def start_cluster(env, cluster, hosts, key, target):
    """`hosts` includes the nodes that join later."""
    run([env.synod, "key", "generate", key], check=True)
    backup_seconds = max(int(env.options.minutes * 60 / FULL_BACKUPS), 60)
    for n in hosts:
        n.extra += ["--memory", str(MEMORY_BUDGET_MIB), "--encryption-key-file", key, "--backup-target", target,
                    "--backup-full-interval-seconds", str(backup_seconds), "--backup-retention-seconds", str(backup_seconds)]
    cluster.up()
    for command in [("CONFIG", "SET", f"maxmemory-db{CACHE_DB}", CACHE_BYTES, f"maxmemory-policy-db{CACHE_DB}", "allkeys-lru"),
                    ("FEED", "CREATE", "products", "MATCH", "product:*", "DB", 0, "MAXLEN", FEED_EVENTS),
                    ("XGROUP", "CREATE", "__feed__:products", "mirror", 0),
                    ("FT.CREATE", "products", "PREFIX", 1, "product:", "SCHEMA", "title", "TEXT", "colour", "TAG", "price", "NUMERIC",
                     "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", DIMENSIONS, "DISTANCE_METRIC", "L2")]:
        reply = cluster.execute(*command)
        expect(reply == b"OK", command, reply)


def addresses(cluster):
    return ",".join(f"{n.host}:{n.port}" for n in cluster.nodes)


def start_link(env, cluster):
    """Starts a link that forwards the stream "readings". Returns its destination."""
    centre = env.cluster(nodes=1, groups=1).up()
    link = subprocess.Popen([env.synod, "link", "--stream", "readings", "--trim-after", "10s", "--from", addresses(cluster),
                             "--to", addresses(centre)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=die_with_parent)
    env.cleanup(link.kill)
    return centre


def check_link(cluster, centre, acknowledged):
    def lost():
        return sorted(acknowledged - {entry[0] for entry in centre.execute("XRANGE", "readings", "-", "+")})
    until(120, "the link has forwarded all readings", lambda: not lost(), pause=0.5)
    until(120, "the link has trimmed its source", lambda: cluster.execute("XLEN", "readings") <= 100 < len(acknowledged), pause=0.5)
    print(f"# the link forwarded {len(acknowledged)} entries")


def check_erasure(cluster, began_ms, minutes):
    """The feed keeps its events for FEED_EVENTS changes, which holds the time back in a short run."""
    erasure = cluster.nodes[0].status()["cluster"]["erasure"]
    reached = (erasure["erased_ms"] - began_ms) / 60000
    print(f"# data deleted before minute {max(reached, 0):.0f} is gone")
    expect(reached >= minutes / 2 - minutes / ERASURES - FEED_EVENTS / STEPS_PER_SECOND[products] / 60 - 2 or minutes < 30, erasure)


def check_index(cluster, stored, rng):
    """Compares searches with the same questions answered from `stored`, which is {key: hash}."""
    questions = {"*": lambda p: True, "@price:[20 39]": lambda p: 20 <= int(p[b"price"]) <= 39,
                 **{f"@colour:{{{c}}}": lambda p, c=c: p[b"colour"] == c.encode() for c in COLOURS},
                 **{w: lambda p, w=w: p[b"title"].startswith(w.encode()) for w in WORDS}}
    for query, matches in questions.items():
        reply = cluster.execute("FT.SEARCH", "products", query, "NOCONTENT", "LIMIT", 0, PRODUCTS)
        expect(sorted(reply[1:]) == sorted(key for key, p in stored.items() if matches(p)), "the index is wrong for", query, reply[:5])
    vectors = {key: struct.unpack(f"<{DIMENSIONS}f", p[b"v"]) for key, p in stored.items()}
    for _ in range(20):
        point = [rng.random() for _ in range(DIMENSIONS)]
        reply = cluster.execute(*nearest_query(struct.pack(f"<{DIMENSIONS}f", *point)))
        distances = {key: math.dist(point, vector) for key, vector in vectors.items()}
        expect(distances[reply[1]] <= min(distances.values()) + 1e-4, "the index missed the nearest vector:", reply)


def check_cache(cluster, samples):
    largest = max(sample["cache", "MiB of data"] for sample in samples) * MIB
    evicted = int(info(cluster.nodes[0], "stats")["evicted_keys"])
    print(f"# the cache reached {largest / CACHE_BYTES:.0%} of its limit; node 1 evicted {evicted} keys")
    expect(0.9 <= largest / CACHE_BYTES <= 1 + CACHE_EXCESS, "the cache did not stay at its limit")


def check_encryption(cluster, target):
    for n in cluster.nodes:
        expect(info(n, "persistence")["encrypted_ppm"] == "1000000", f"node {n.number} has unencrypted files")
    for folder in [target, *(n.dir for n in cluster.nodes)]:
        for path in pathlib.Path(folder).rglob("*"):
            try:
                expect(b"product:" not in path.read_bytes(), path, "has a key name in plaintext")
            except (IsADirectoryError, FileNotFoundError):
                pass


def check_data(env, cluster, workload, mirror):
    """Checks the data after the workload has stopped. Returns {number: data} and the products."""
    expect(not workload.faults, "clients received unexpected errors:", workload.faults[:3])
    print(f"# {workload.operations} operations; errors that clients may retry: {workload.errors}")
    counter = int(cluster.execute("GET", "counter"))
    expect(workload.increments_acknowledged <= counter <= workload.increments_sent,
           f"the counter is {counter} after {workload.increments_acknowledged} acknowledged increments of {workload.increments_sent}")
    balances = cluster.execute("MGET", *(f"account:{n}" for n in range(ACCOUNTS)))
    expect(sum(int(b or 0) for b in balances) == 0, "a transfer was applied in part:", balances)
    cluster.expect_equal_digests(seconds=90)

    databases = {db: read_database(cluster.nodes[0], db) for db in (0, CACHE_DB, BALLAST_DB)}
    stored = {name: value for name, value in databases[0].items() if name.startswith(b"product:")}
    print(f"# the feed had {mirror.events} events for {len(stored)} products")
    expect(len(stored) > PRODUCTS / 10, "too few products were written")
    expect_same(mirror.products, stored, "the feed's copy")
    check_index(cluster, stored, env.rng)
    return databases, stored


def check_backup(env, cluster, key, target, databases):
    """Verifies the backup, and restores it into a new cluster, which it returns. `databases` is {number: expected data}."""
    now = time.time()
    until(120, "the backup has all writes", lambda: cluster.execute("LASTSAVE") > now + 1, pause=0.5)
    cluster.down()
    source = ["--from", target, "--encryption-key-file", key]
    print("#", run([env.synod, "backup", "verify", *source], timeout=600, check=True).stdout.splitlines()[-1])
    restored = env.cluster(nodes=1, groups=2).up()
    node = restored.nodes[0]
    run([env.synod, "restore", *source, "--to", "latest", "--at", f"{node.host}:{node.port}"], timeout=600, check=True)
    for db, data in databases.items():
        expect_same(read_database(node, db), data, f"the restored database {db}")
    print(f"# restored {sum(map(len, databases.values()))} keys")
    return restored


# ---- measurements ----

def anonymous_memory_mib(pid):
    with open(f"/proc/{pid}/status", encoding="ascii") as status:
        return int(status.read().split("RssAnon:")[1].split()[0]) / 1024


def cpu_seconds(pid):
    with open(f"/proc/{pid}/stat", encoding="ascii") as stat:
        fields = stat.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def disk_mib(directory):
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            try:
                total += os.stat(os.path.join(folder, name)).st_blocks * 512
            except FileNotFoundError:  # a compaction has just removed it
                pass
    return total / MIB


def measure(cluster, target, workload, seconds):
    """Observes the cluster for `seconds`. Returns {(subject, unit): value}."""
    pid = cluster.nodes[0].process.pid
    cpu, operations = cpu_seconds(pid), workload.operations
    time.sleep(seconds)
    latencies = sorted(workload.take_latencies()) or [seconds * 1000]
    return {("node 1", "MiB of memory"): anonymous_memory_mib(pid),
            ("node 1", "open files"): len(os.listdir(f"/proc/{pid}/fd")),
            ("node 1", "CPU us/op"): (cpu_seconds(pid) - cpu) * 1e6 / max(workload.operations - operations, 1),
            **{(f"node {n.number}", "MiB on disk"): disk_mib(n.dir) for n in cluster.nodes},
            ("backup", "MiB on disk"): disk_mib(target),
            ("cache", "MiB of data"): int(info(cluster.nodes[0], "memory", CACHE_DB)["used_memory_dataset"]) / MIB,
            ("median latency", "ms"): statistics.median(latencies),
            ("p90 latency", "ms"): latencies[len(latencies) * 9 // 10]}


def soak(cluster, target, workload, minutes, rng):
    """Returns SAMPLES measurements, taken over `minutes`."""
    samples, period = [], SAMPLES // KILLS
    for i in range(SAMPLES):
        if i % period == period // 2:
            victim = rng.choice(cluster.nodes[1:])
            victim.kill()
            time.sleep(3)
            victim.start()
        samples.append(measure(cluster, target, workload, minutes * 60 / SAMPLES))
        expect(all(n.alive() for n in cluster.nodes), "a node exited unexpectedly")
        expect(not workload.faults, "clients received unexpected errors:", workload.faults[:3])
        if i % period == 0:
            print(f"# minute {i * minutes / SAMPLES:.0f}: " + ", ".join(f"{subject} {v:.1f} {unit}" for (subject, unit), v in samples[-1].items()), flush=True)
    return samples


def report(samples):
    """Prints the levels of every series. Returns the names of those that trend upward."""
    rising = []
    print(f"# {'':30}{'early':>9}{'middle':>9}{'late':>9}")
    for subject, unit in samples[0]:
        series, name = [sample[subject, unit] for sample in samples], f"{subject}, {unit}"
        rising += [name] if trends_upward(series, unit) else []
        print(f"# {name:30}" + "".join(f"{level:9.1f}" for level in levels(series)))
    return rising


@scenario(limit=None, backends=("auto",), real_timers=True)
def resources_level_off_under_a_constant_amount_of_live_data(env):
    if not env.options.minutes:
        raise Skip("make test JOB=soak runs it")
    key, target = os.path.join(env.dir, "master.key"), os.path.join(env.dir, "backup")
    cluster = env.cluster(groups=4)
    os.mkdir(target)
    start_cluster(env, cluster, cluster.nodes, key, target)
    expect(cluster.execute("CONFIG", "SET", "deleted-data-max-age-seconds", max(int(env.options.minutes * 60 / ERASURES), 20)) == b"OK")
    standby = create_standby(env, cluster, target, os.path.join(env.dir, "standby-backup"), "--encryption-key-file", key, nodes=1, groups=2)
    centre, began_ms = start_link(env, cluster), time.time() * 1000
    workload = Workload(cluster.nodes, tokens_from=time.monotonic() + env.options.minutes * 30)
    with Mirror(cluster.nodes, workload.faults) as mirror:
        with workload:
            samples = soak(cluster, target, workload, env.options.minutes, env.rng)
        mirror.catch_up()
    rising = report(samples)
    databases, stored = check_data(env, cluster, workload, mirror)
    check_cache(cluster, samples)
    check_encryption(cluster, target)
    check_link(cluster, centre, workload.readings)
    check_erasure(cluster, began_ms, env.options.minutes)
    catch_up(standby)
    for db, data in databases.items():
        expect_same(read_database(standby.nodes[0], db), data, f"the standby's database {db}")
    check_index(standby, stored, env.rng)
    check_index(check_backup(env, cluster, key, target, databases), stored, env.rng)
    expect(not rising, "these trend upward:", "; ".join(rising))


# ---- random faults ----

Call = collections.namedtuple("Call", "ended host access ms outcome")


class History:
    """The clients and the checker in tests/apps/go/history."""

    def __init__(self, env, hosts, report_path):
        self.calls, self.writes = [], 0
        self.process = subprocess.Popen([env.options.history, str(env.options.seed), report_path, *(f"{n.host}:{n.port}" for n in hosts)],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, preexec_fn=die_with_parent,
                                        env={**os.environ, "HISTORY_OLD_CLUSTER": env.options.before or ""})
        env.cleanup(self.process.kill)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for host, access, ms, outcome in map(str.split, self.process.stdout):
            self.calls.append(Call(time.monotonic(), host, access, float(ms), outcome))
            self.writes += (access, outcome) == ("write", "ok")

    def _since(self, moment):
        return itertools.takewhile(lambda call: call.ended > moment, reversed(self.calls))

    def rate(self, seconds):
        """Returns the successful calls per second in the last `seconds`."""
        return sum(call.outcome == "ok" for call in self._since(time.monotonic() - seconds)) / seconds

    def await_rate(self, least):
        time.sleep(RATE_WINDOW_S)
        until(90, f"the rate returns to {least:.0f} calls per second", lambda: expect(self.rate(RATE_WINDOW_S) >= least, self.rate(RATE_WINDOW_S)) or True, 0.25)

    def await_writes(self):
        goal = self.writes + 30
        until(30, "the majority accepts writes", lambda: self.writes >= goal or self.process.poll())
        if self.process.returncode:
            self.check()

    def expect_no_error_reply(self, nodes, since):
        """A closed connection does not count, because a pool may still have one from an earlier fault."""
        hosts = {f"{n.host}:{n.port}" for n in nodes}
        errors = [call for call in self._since(since) if call.host in hosts and call.outcome.isupper()]
        expect(not errors, "clients noticed the failover of another node:", errors[:3])

    def check(self, spans):
        """A node that has not joined rejects the commands after MULTI, and libraries report only the reply to EXEC."""
        self.process.stdin.close()
        verdict = self.process.stderr.read().strip()
        expect(self.process.wait() == 0, verdict)
        outcomes = collections.Counter(call.outcome for call in self.calls)
        print(f"# {verdict}\n# the application saw:", dict(outcomes))
        unjoined = [(began, ended) for name, began, ended in spans if name in ("join", "missing volume", "clone", "twin")]
        unexpected = [call for call in self.calls if call.outcome not in ("ok", "closed", "timeout", *FAULT_ERRORS)
                      and not (call.outcome == "EXECABORT" and any(began < call.ended < ended for began, ended in unjoined))]
        expect(not unexpected, "the libraries received unexpected errors:", unexpected[:3])


def draw(path, title, calls, spans):
    """Draws the latency of each call at its start, above a timeline of the faults and operations."""
    from matplotlib.figure import Figure  # `make test` does not install it
    names, began = sorted({name for name, _, _ in spans}), calls[0].ended
    chart = Figure(figsize=(16, 9), layout="constrained")
    latency, timeline = chart.subplots(2, sharex=True, height_ratios=(3, 2))
    for label, colour, size in ("write", "tab:blue", 2), ("read", "tab:green", 2), ("failed", "tab:red", 8):
        part = [call for call in calls if label == (call.access if call.outcome == "ok" else "failed")]
        latency.scatter([call.ended - call.ms / 1000 - began for call in part], [call.ms for call in part], size, colour, linewidths=0, label=label)
    for name, start, end in spans:
        latency.axvspan(start - began, end - began, color="black", alpha=0.06, linewidth=0)
        timeline.barh(names.index(name), end - start, left=start - began, color="tab:orange", edgecolor="tab:orange")
    latency.set(title=title, yscale="log", ylabel="latency in ms")
    latency.legend(loc="upper left", markerscale=4)
    timeline.set(xlabel="seconds", yticks=range(len(names)), yticklabels=names)
    chart.savefig(path)
    print("# the chart is", path)


def check_logs(nemesis):
    """The cluster repairs a damaged replica or backup by itself, which would hide the bug."""
    for n in nemesis.hosts:
        lines = [line[0] for line in re.finditer(".+", n.log_text())
                 if BAD_LOG_LINE.search(line[0]) and not any(line.start() in part for part in nemesis.expected_damage[n])]
        expect(not lines, f"node {n.number} logged:", *lines[:3])


def inject_faults(nemesis, history, workload, minutes):
    end = time.monotonic() + minutes * 60
    nemesis.await_health()
    time.sleep(8)
    first_rate = history.rate(6)
    print(f"# {first_rate:.0f} calls per second without faults")
    for may_end in nemesis.episodes():
        nemesis.await_health()
        history.await_rate(0.8 * first_rate)
        expect(not workload.faults, "clients received unexpected errors:", workload.faults[:3])
        if may_end and time.monotonic() > end:
            return


def soak_with_faults(env, nemesis):
    title, output = f"seed {env.options.seed}, {nemesis.layout}", os.path.join(env.options.output, f"faults-{env.options.seed}")
    print("#", title, flush=True)
    os.makedirs(env.options.output, exist_ok=True)
    cluster, key, target = nemesis.cluster, nemesis.key, nemesis.target
    os.mkdir(target)
    nemesis.backup_disk.sync()
    start_cluster(env, cluster, nemesis.hosts, key, target)
    for first in range(0, BALLAST_KEYS, 20):
        Ballast.write(cluster.nodes[0], first)
    history = nemesis.clients = History(env, nemesis.hosts, output + ".html")
    history.await_writes()
    workload = Workload(cluster.nodes, tokens_from=math.inf, retryable=FAULT_ERRORS, accepted=JOB_ERRORS)
    with Mirror(cluster.nodes, workload.faults) as mirror:
        with workload:
            try:
                inject_faults(nemesis, history, workload, env.options.minutes)
            finally:
                print(f"# {nemesis.minutes():.1f} minutes:", dict(sorted(nemesis.counts.items())))
                draw(output + ".png", title, list(history.calls), nemesis.spans)
        history.check(nemesis.spans)
        mirror.catch_up()
    databases, stored = check_data(env, cluster, workload, mirror)
    check_encryption(cluster, target)
    check_index(check_backup(env, cluster, key, target, databases), stored, env.rng)
    check_logs(nemesis)


def claim_the_machine():
    """A build or a second run would keep the rate from returning. Linux divides CPU time between
    sessions before it looks at a process's nice value (tools/idle), so the session needs one too.
    """
    try:
        fcntl.flock(os.open("/tmp/synod-random-faults.lock", os.O_CREAT | os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit("another run with random faults is in progress on this machine; wait for it or stop it")
    os.nice(-10)
    if (session := pathlib.Path("/proc/self/autogroup")).exists():
        atexit.register(session.write_text, session.read_text(encoding="ascii").split()[-1])
        session.write_text("-10", encoding="ascii")


@scenario(limit=None, backends=("auto",), real_timers=True)
def the_guarantees_hold_under_random_faults(env):
    if not (env.options.minutes and env.options.history):
        raise Skip("make test JOB=faults runs it")
    claim_the_machine()
    soak_with_faults(env, Nemesis(env, choose_layout(env.rng)))


if __name__ == "__main__":
    move_into_a_namespace()
    sys.exit(main())
