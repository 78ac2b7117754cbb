#!/usr/bin/env python3
"""A soak test of long uptime with real processes.

Usage: soak.py SYNOD [--minutes N]

Three nodes serve a mixed workload at a fixed rate. The workload creates and deletes data all the time, but the amount of live data is
constant, so every resource must level off. Clients connect and vanish, and nodes 2 and 3 are killed and restarted now and then. Node 1 is never
restarted, because a restart would hide a leak.

The run fails if memory, disk space, open files, CPU per operation or latency trend upward, or if an acknowledged write is lost. Without
--minutes only the trend detector is tested, which is what `make test` does; `make soak-real` runs the soak."""
import itertools
import os
import random
import statistics
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import ThreadGroup, Err, Skip, encode, expect, main, scenario

MIB = 1 << 20
MEMORY_BUDGET_MIB = 256  # small, so that the caches and the memtables reach their limits during the warm-up
SAMPLES = 240
KILLS = 12
ACCOUNTS = 40
RETRYABLE = ("TRYAGAIN", "UNKNOWN", "CLUSTERDOWN", "TXNABORT", "TXNLOST", "NOSNAPSHOT")
TRANSFER = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])"

# The growth that counts as a trend, by unit: (share of the early level, absolute amount). The two are added.
TOLERANCE = {"MiB of memory": (0.10, 8), "MiB on disk": (0.15, 32), "open files": (0.15, 10), "CPU us/op": (0.5, 0), "ms": (0.5, 1)}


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
    if i % 2:
        return [("EVAL", TRANSFER, 2, source, target, 7)]
    return [("MULTI",), ("DECRBY", source, 3), ("INCRBY", target, 3), ("EXEC",)]


def bulk_deletes(rng, i):
    fields = [word for field in range(300) for word in (field, rng.randbytes(300))]
    return [("HSET", f"batch:{i % 50}", *fields), ("UNLINK", f"batch:{(i + 10) % 50}"),
            ("SELECT", 1), ("SET", f"scratch:{i}", rng.randbytes(2000)), ("FLUSHDB",) if i % 30 == 0 else ("PING",), ("SELECT", 0)]


def queries(rng, i):
    return [("JOB", "RUN", "COUNT", "MATCH", "account:*")]


def abandoned(rng, i):
    """Commands that leave state behind in the server. The client hangs up without reading the replies."""
    return rng.choice([
        [("SUBSCRIBE", f"channel:{i}", "news:1")], [("PSUBSCRIBE", f"pattern:{i}:*")], [("BLPOP", f"empty:{i}", f"void:{i}", 0)],
        [("XREAD", "BLOCK", 0, "STREAMS", f"silent:{i}", "$")], [("WATCH", f"watched:{i}"), ("MULTI",), ("SET", "never", 1)],
        [("BEGIN",), ("SET", f"uncommitted:{i}", 1)], [("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", f"user:{i % 20000}")],
        [("CLIENT", "SETNAME", f"client-{i}"), ("LRANGE", "recent", 0, -1)]])


STEPS_PER_SECOND = {overwrite: 40, sessions: 30, capped_collections: 30, transactions: 15, bulk_deletes: 1, queries: 1 / 30, abandoned: 15}


class Workload(ThreadGroup):
    """One paced thread for each kind of step, and one that counts acknowledged increments."""

    def __init__(self, nodes):
        self.nodes, self.stopping, self.lock = nodes, threading.Event(), threading.Lock()
        self.operations, self.latencies_ms, self.errors, self.faults = 0, [], {}, []
        self.increments_sent = self.increments_acknowledged = 0
        rates = {**STEPS_PER_SECOND, self.increment: 20}
        self.threads = [threading.Thread(target=self._run, args=pair, daemon=True) for pair in rates.items()]

    def increment(self, rng, i):
        self.increments_sent += 1
        return [("INCR", "counter")]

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
            for error in errors:
                word = error.split(" ")[0]
                self.errors[word] = self.errors.get(word, 0) + 1
                if word not in RETRYABLE:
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


def measure(cluster, workload, seconds):
    """Observes the cluster for `seconds`. Returns {(subject, unit): value}."""
    pid = cluster.nodes[0].process.pid
    cpu, operations = cpu_seconds(pid), workload.operations
    time.sleep(seconds)
    latencies = sorted(workload.take_latencies()) or [seconds * 1000]
    return {("node 1", "MiB of memory"): anonymous_memory_mib(pid),
            ("node 1", "open files"): len(os.listdir(f"/proc/{pid}/fd")),
            ("node 1", "CPU us/op"): (cpu_seconds(pid) - cpu) * 1e6 / max(workload.operations - operations, 1),
            **{(f"node {n.number}", "MiB on disk"): disk_mib(n.dir) for n in cluster.nodes},
            ("median latency", "ms"): statistics.median(latencies),
            ("p90 latency", "ms"): latencies[len(latencies) * 9 // 10]}


def soak(cluster, workload, minutes, rng):
    """Returns SAMPLES measurements, taken over `minutes`."""
    samples, period = [], SAMPLES // KILLS
    for i in range(SAMPLES):
        if i % period == period // 2:
            victim = rng.choice(cluster.nodes[1:])
            victim.kill()
            time.sleep(3)
            victim.start()
        samples.append(measure(cluster, workload, minutes * 60 / SAMPLES))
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


@scenario(limit=None, backends=("auto",))
def resources_level_off_under_a_constant_amount_of_live_data(env):
    if not env.options.minutes:
        raise Skip("make soak-real runs it")
    cluster = env.cluster(groups=4)
    for n in cluster.nodes:
        n.extra = ["--memory", str(MEMORY_BUDGET_MIB)]
    cluster.up()
    with Workload(cluster.nodes) as workload:
        samples = soak(cluster, workload, env.options.minutes, env.rng)
    print(f"# {workload.operations} operations, {KILLS} kills; errors that clients may retry: {workload.errors}")
    rising = report(samples)

    counter = int(cluster.execute("GET", "counter"))
    expect(workload.increments_acknowledged <= counter <= workload.increments_sent,
           f"the counter is {counter} after {workload.increments_acknowledged} acknowledged increments of {workload.increments_sent}")
    balances = cluster.execute("MGET", *(f"account:{n}" for n in range(ACCOUNTS)))
    expect(sum(int(b or 0) for b in balances) == 0, "a transfer was applied in part:", balances)
    cluster.expect_equal_digests(seconds=90)
    expect(not rising, "these trend upward:", "; ".join(rising))


if __name__ == "__main__":
    sys.exit(main())
