#!/usr/bin/env python3
"""Links under random faults (guarantee G33). `make test JOB=faults` runs it for longer.

Four links connect two clusters while their processes are killed, frozen and duplicated, nodes are
killed on both sides, and the connections are cut or lose replies. The checks compare the destination
with the source, and with the writers' records of the entries that the source no longer has. The seed
determines the choices, but not the timing.
"""
import collections
import contextlib
import itertools
import random
import signal
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, ThreadGroup, expect, main, outcome, scenario, until
from feeds import random_write
from link_tools import Link, Wire, do, entries, wait_equal

ACCOUNTS = [f"bank:{i}" for i in range(20)]
TOTAL = 100 * len(ACCOUNTS)
PATIENCE_S = 120


class Clients(ThreadGroup):
    """One thread for each (cluster, function). The function gets a connection and a random generator."""

    def __init__(self, env, *work):
        self.stopping, self.error, self.steps = threading.Event(), None, [0] * len(work)
        self.threads = [threading.Thread(target=self._run, args=(i, random.Random(env.rng.random()), *w), daemon=True) for i, w in enumerate(work)]

    def _run(self, number, rng, cluster, step):
        while not self.stopping.wait(0.05):
            try:
                with rng.choice(cluster.nodes).conn(30) as c:
                    while not self.stopping.wait(0.02):
                        step(c, rng)
                        self.steps[number] += 1
            except OSError:
                pass
            except Exception as error:  # the scenario raises it
                self.error = error
                return

    def wait(self, steps):
        goals = [done + steps for done in self.steps]
        until(PATIENCE_S, "all clients advance", lambda: self.error or all(done >= goal for done, goal in zip(self.steps, goals)))
        if self.error:
            raise self.error


class Streams:
    """Adds entries with rising numbers, and records what the source has replied. One thread may use it."""

    def __init__(self):
        self.serials = itertools.count()
        self.added = collections.defaultdict(dict)  # {key: {number: its id, or None if the outcome is unknown}}
        self.ended = set()  # the keys at which a stream has ended

    def add(self, c, key, *options):
        number = next(self.serials)
        self.added[key][number] = None
        reply = c.do("XADD", key, *options, "*", "n", number)
        if outcome(reply) == "done":
            self.added[key][number] = reply
        elif outcome(reply) == "not done":
            del self.added[key][number]

    def write_named(self, c, _):
        self.add(c, "named")

    def write_pattern(self, c, rng):
        """Has streams that stay, streams with a cap, names that are reused, and names that are used once."""
        kind = rng.choice(["kept", "capped", "reused", "reused", "once"])
        key = f"p:{kind}:{next(self.serials) if kind == 'once' else rng.randrange(6)}"
        for _ in range(rng.randint(1, 3)):
            self.add(c, key, *(("MAXLEN", 4) if kind == "capped" else ()))
        if kind == "once" or kind == "reused" and rng.random() < 0.05:
            self.ended.add(key)
            ends = [("DEL", key), ("RENAME", key, "elsewhere"), ("COPY", "text", key, "REPLACE")]
            c.do(*rng.choice(ends + [("PEXPIRE", key, rng.randrange(1, 3000))] * 2 if kind == "once" else ends[:2]))

    def check(self, key, copied, lost):
        """`copied` has the destination's entries, and `lost` is the number of entries in its recorded gaps."""
        added, numbers = self.added[key], [int(fields[1]) for _, fields in copied]
        acknowledged = [n for n in numbers if added.get(n)]  # an entry with an unknown outcome may have been added late
        expect(len(set(numbers)) == len(numbers) and acknowledged == sorted(acknowledged), key, "has repeated or reordered entries")
        expect(set(numbers) <= set(added), key, "has entries that the source has never had")
        raised = [n for (entry_id, _), n in zip(copied, numbers) if added[n] not in (None, entry_id)]
        expect(not raised or key in self.ended, key, "has other ids for", raised[:5])
        missing = set(added) - set(numbers)
        certain = sum(added[n] is not None for n in missing)
        expect(certain <= lost <= len(missing), f"{key} lacks {certain} to {len(missing)} entries, but its gaps have {lost}")


def transfer(c, rng):
    a, b = rng.sample(ACCOUNTS, 2)
    c.pipeline([("MULTI",), ("DECRBY", a, 3), ("INCRBY", b, 2), ("HINCRBY", "bank:vault", rng.randrange(600), 1), ("EXEC",)])


def write_any_type(c, rng):
    n = rng.randrange(1000)
    other = rng.choice([("RPUSH", "k:list", n), ("LPOP", "k:list"), ("SADD", "k:set", f"m{n % 30}"), ("SREM", "k:set", f"m{n % 30}"),
                        ("ZADD", "k:zset", n, n % 9), ("HSET", "k:ordered", f"f{n % 30}", n), ("HDEL", "k:ordered", f"f{n % 30}")])
    c.pipeline([*(random_write(rng, n) if n % 3 == 0 else ()), other])


class Audit:
    """Checks that the copy of the bank is a consistent cut whenever its link is following."""

    def __init__(self):
        self.cuts = set()

    def __call__(self, c, _):
        reply = c.pipeline([("MULTI",), ("HGET", "bank:bank:{synod-link}", "state"), ("MGET", *ACCOUNTS), ("HVALS", "bank:vault"), ("EXEC",)])[-1]
        if not isinstance(reply, Err) and reply[0] == b"following":
            total = sum(int(n or 0) for n in reply[1] + reply[2])
            expect(total == TOTAL, "the copy of the bank has the total", total)
            self.cuts.add(tuple(reply[1]))


class Nemesis:
    """Each fault is a context manager."""

    def __init__(self, env, clusters, wires, links):
        self.env, self.rng, self.clusters, self.wires, self.links = env, env.rng, clusters, wires, links
        self.faults = [self.kill_links, self.freeze_links, self.duplicate_links, self.kill_source_nodes, self.kill_destination_nodes,
                       self.cut_source, self.cut_destination]

    def some(self, items):
        return self.rng.sample(items, self.rng.randint(1, len(items)))

    @contextlib.contextmanager
    def kill_links(self):
        killed = [link.kill() for link in self.some(self.links)]
        yield
        for link in killed:
            link.start()

    @contextlib.contextmanager
    def freeze_links(self):
        frozen = [link.process for link in self.some(self.links)]
        for process in frozen:
            process.send_signal(signal.SIGSTOP)
        yield
        for process in frozen:
            process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def duplicate_links(self):
        duplicates = [link.duplicate().start() for link in self.some(self.links)]
        yield
        for duplicate in duplicates:
            duplicate.kill()

    @contextlib.contextmanager
    def _kill_nodes(self, cluster):
        killed = self.rng.sample(cluster.nodes, self.rng.choice([1, 1, len(cluster.nodes)]))
        for node in killed:
            node.kill()
        yield
        for node in killed:
            node.start()
        cluster.wait_ready(seconds=PATIENCE_S)

    @contextlib.contextmanager
    def _cut(self, wires):
        for wire in wires:
            wire.cut = True
        yield
        for wire in wires:
            wire.cut = False

    def kill_source_nodes(self):
        return self._kill_nodes(self.clusters[0])

    def kill_destination_nodes(self):
        return self._kill_nodes(self.clusters[1])

    def cut_source(self):
        return self._cut(self.wires[0])

    def cut_destination(self):
        return self._cut(self.wires[1])

    def episodes(self):
        """Yields lists of faults, in which each kind occurs equally often."""
        while True:
            faults = self.rng.sample(self.faults, len(self.faults))
            while faults:
                yield [faults.pop() for _ in range(min(len(faults), self.rng.randint(1, 3)))]


def progress(copy):
    """Returns the batches of each link."""
    names = "named", "p:*", "bank:bank", "k:all"
    return [int(do(copy.any(), "HGET", name + ":{synod-link}", "batches") or 0) for name in names]


def await_batches(copy, links):
    before = until(PATIENCE_S, "the destination replies", lambda: progress(copy))
    stopped = lambda: [link for link in links if link.process.poll() is not None]
    until(PATIENCE_S, "all links deliver", lambda: stopped() or all(now > old + 1 for now, old in zip(progress(copy), before)), pause=0.2)
    expect(not stopped(), "a link has stopped:", *(link.log()[-600:] for link in stopped()))


def check_streams(source, copy, named, pattern):
    lost = collections.Counter()
    for _, fields in entries(copy, "p:*:{synod-link}:gaps"):
        gap = dict(zip(fields[::2], fields[1::2]))
        key = gap[b"stream"].decode()
        expect(key in pattern.ended or key.startswith("p:capped:"), "a gap has no cause:", gap)
        lost[key] += int(gap[b"entries"])
    named.check("named", copied := entries(copy, "named"), 0)
    expect(len(copied) == do(source, "XINFO", "STREAM", "named")[11], "the destination lacks an entry that was not acknowledged")
    for key in pattern.added:
        pattern.check(key, copied := entries(copy, key), lost[key])
        retained = [fields for _, fields in entries(source, key)] if do(source, "TYPE", key) == b"stream" else []
        expect(retained == [fields for _, fields in copied][len(copied) - len(retained):], key, "lacks entries that the source has")
    expect({k.decode() for k in do(copy, "KEYS", "p:*") if b"{synod-link}" not in k} <= set(pattern.added))
    unseen = sum(not do(copy, "EXISTS", key) for key in lost)
    expect(unseen, "no stream has ended before its first delivery, so the run proves too little")
    print(f"# {len(named.added['named'])} entries by name; {sum(map(len, pattern.added.values()))} in {len(pattern.added)} keys by pattern, "
          f"{sum(lost.values())} of them in gaps; {unseen} streams ended unseen")


@scenario(limit=None, tag="background", real_timers=True)
def both_sides_agree_after_random_faults(env):
    source, copy = clusters = [env.cluster(nodes=nodes, groups=env.rng.choice([1, 4, 4])).up() for nodes in env.rng.choice([(3, 3), (3, 1), (1, 3)])]
    print("# seed", env.options.seed, *(f"with {len(c.nodes)} nodes and {c.groups} groups" for c in clusters))
    source.execute("MSET", "text", 1, *(x for key in ACCOUNTS for x in (key, 100)))
    source.execute("HSET", "bank:vault", *(x for i in range(600) for x in (i, 0)))
    for name, match in ("bank", "bank:*"), ("all", "k:*"):
        expect(source.execute("FEED", "CREATE", name, "MATCH", match, "DB", 0) == b"OK")
    wires = [[Wire(env, n.address, faults=0.05) for n in c.nodes] for c in clusters]
    options = [x for side, ws in zip(("--from", "--to"), wires) for x in (side, ",".join(f"{w.host}:{w.port}" for w in ws))]
    links = [Link(env, wires[0][0], wires[1][0], *options, "--timeout", "2s", "--trim-after", "2s", *what).start() for what in
             (("--stream", "named"), ("--streams", "p:*", "--on-gap", "skip"), ("--feed", "bank"), ("--feed", "all"))]
    await_batches(copy, links)

    named, pattern, audit, nemesis, counts = Streams(), Streams(), Audit(), Nemesis(env, clusters, wires, links), collections.Counter()
    end = time.monotonic() + 60 * (env.options.minutes or env.scale(0, 2))
    with Clients(env, (source, named.write_named), (source, pattern.write_pattern), (source, transfer), (source, write_any_type), (copy, audit)) as clients:
        for faults in nemesis.episodes():
            with contextlib.ExitStack() as stack:
                for fault in faults:
                    stack.enter_context(fault())
                    counts[fault.__name__] += 1
                    time.sleep(env.rng.uniform(0.2, 3))
            clients.wait(20)
            await_batches(copy, links)
            if len(counts) == len(nemesis.faults) and time.monotonic() > end:
                break
    expect(not clients.error, clients.error)
    print("#", ", ".join(f"{n} {name}" for name, n in sorted(counts.items())), f"and {sum(w.lost + w.late for w in wires[1])} lost or late batches")

    for wire in wires[0] + wires[1]:
        wire.faults = 0
    a, b = source.any(), copy.any()
    until(PATIENCE_S, "the streams expire", lambda: all(do(a, "TYPE", key) != b"stream" or do(a, "PTTL", key) == -1 for key in pattern.ended))
    for link in links:
        link.kill().once("--timeout", "30s")
    check_streams(a, b, named, pattern)
    links[3].start()  # The keys still expire.
    wait_equal(a, b, "bank:*", seconds=0), wait_equal(a, b, "k:*")
    for command in ("HGETALL", "k:ordered"), ("SMEMBERS", "k:set"):
        expect(do(a, *command) == do(b, *command), "the order differs:", *command)
    expect(len(audit.cuts) > 1, "the audit has seen no changes")
    print(f"# {len(audit.cuts)} cuts of the bank")


if __name__ == "__main__":
    sys.exit(main())
