#!/usr/bin/env python3
"""A cluster chooses its number of groups while it grows and shrinks, and clients do not notice.

Usage: layout.py SYNOD [--long]
"""
import random
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, ThreadGroup, expect, main, run, scenario, until

ACCOUNTS = [f"account:{i}" for i in range(12)]
TRANSFER = "redis.call('DECR', KEYS[1]) redis.call('INCR', KEYS[2]) return redis.call('INCR', KEYS[3])"


class Client(ThreadGroup):
    """Uses each kind of multi-key command in turn, on one connection. Every transfer also increments
    the client's counter, so a lost or repeated one is noticed. Only WATCH and BEGIN may be retried.
    """

    def __init__(self, node, pause):
        self.conn, self.pause, self.random = node.conn(60), pause, random.Random(node.number)
        self.counter, self.keys = f"counter:{node.number}", [f"copy:{node.number}:{i}" for i in range(5)]
        self.transfers = self.rounds = self.retries = 0
        self.error, self.slowest = None, 0.0
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._run, daemon=True)]

    def _run(self):
        try:
            while not self.stopping.is_set():
                for operation in (self.pipeline, self.multi, self.script, self.watch, self.begin, self.audit):
                    began = time.monotonic()
                    operation(*self.random.sample(ACCOUNTS, 2))
                    self.slowest = max(self.slowest, time.monotonic() - began)
                    time.sleep(self.pause)
                self.rounds += 1
        except Exception as error:
            self.error = error
        self.conn.close()

    def transfer(self, source, target):
        return [("DECR", source), ("INCR", target), ("INCR", self.counter)]

    def count(self, counter):
        self.transfers += 1
        expect(counter == self.transfers, f"transfer {self.transfers} returned", repr(counter))

    def count_exec(self, reply):
        expect(isinstance(reply, list), "EXEC returned", repr(reply))
        self.count(reply[-1])

    def pipeline(self, *_):
        value = b"%d" % self.rounds
        got = self.conn.pipeline([("MSET", *(word for key in self.keys for word in (key, value))), ("MGET", *self.keys), ("GET", self.keys[0])])
        expect(got == [b"OK", [value] * len(self.keys), value], "MSET, MGET and GET returned", got)

    def multi(self, source, target):
        self.count_exec(self.conn.pipeline([("MULTI",), *self.transfer(source, target), ("EXEC",)])[-1])

    def script(self, source, target):
        self.count(self.conn.do("EVAL", TRANSFER, 3, source, target, self.counter))

    def watch(self, source, target):
        got = self.conn.do("WATCH", source, target)
        expect(got == b"OK" or got.startswith("TRYAGAIN"), "WATCH returned", repr(got))
        got = self.conn.pipeline([("MULTI",), *self.transfer(source, target), ("EXEC",)])[-1] if got == b"OK" else None
        if got is None:
            self.retries += 1
        else:
            self.count_exec(got)

    def begin(self, source, target):
        for command in [("BEGIN",), *self.transfer(source, target), ("COMMIT",)]:
            got = self.conn.do(*command)
            if isinstance(got, Err):
                expect(got.startswith("TXNABORT"), command, "returned", repr(got))
                self.conn.do("ROLLBACK")
                self.retries += 1
                return
            if command[-1] == self.counter:
                counter = got
        self.count(counter)

    def audit(self, *_):
        got = self.conn.do("MGET", *ACCOUNTS)
        expect(isinstance(got, list) and sum(int(v or 0) for v in got) == 0, "the balances are", got)


def layout_of(node):
    return node.status()["cluster"]["layout"]


def synod(node, *args):
    return run([node.cluster.synod, *map(str, args), "--at", f"{node.host}:{node.port}"], check=True, timeout=180).stdout


def start_client(env, node):
    client = Client(node, env.scale(0.02, 0.001))
    env.cleanup(client.stop)
    return client.__enter__()


def await_layout(c, clients, groups):
    """Waits for this number of groups, and then until each client has made more progress."""
    def wait(what, check):
        until(120, what, lambda: any(k.error for k in clients) or check(), pause=0.2)
        expect(not any(k.error for k in clients), f"a client failed before {what}:", [k.error for k in clients])
    wait(f"there are {groups} groups", lambda: (now := layout_of(c.nodes[0]))["groups"] == groups and not now["goal"])
    rounds = [k.rounds for k in clients]
    wait("all clients make progress", lambda: all(k.rounds > before + 1 for k, before in zip(clients, rounds)))


def remove(c, clients, node):
    synod(c.nodes[0], "node", "drain", node.id, "--wait")
    client = clients[node.number - 1]
    expect(client.ended(60) and not client.error, f"the client of node {node.number} failed:", client.error)
    synod(c.nodes[0], "node", "remove", node.id, "--wait")
    node.kill_after_removal(60)


def grow_and_shrink(env, c):
    first = c.nodes[0]
    expect(c.execute("SYNOD", "SET", "layout-period-ms", 100) == b"OK")
    clients = [start_client(env, first)]
    for _ in range(4):
        clients.append(start_client(env, c.joined(c.newcomer(first).start())))
        await_layout(c, clients, 1)
    advice = synod(first, "status")
    expect("hold no data" in advice and "synod set groups 5" in advice, advice)
    synod(first, "set", "groups", 16)
    await_layout(c, clients, 16)
    c.settled({n.id: (6, 13) for n in c.nodes}, seconds=120)

    for node in c.nodes[:2:-1]:
        remove(c, clients, node)
    synod(first, "set", "groups", "auto")
    await_layout(c, clients[:3], 1)
    expect("warning" not in synod(first, "status"))
    synod(first, "set", "replicas", 1, "--force")
    for node in c.nodes[2:0:-1]:
        remove(c, clients, node)
    await_layout(c, clients[:1], 1)

    expect(clients[0].ended(60) and not clients[0].error, clients[0].error)
    expect([int(v) for v in first.do("MGET", *(k.counter for k in clients))] == [k.transfers for k in clients], "a counter is wrong")
    log = "".join(n.log_text() for n in c.nodes)
    expect("from 16 to 1, because" in log, "no node has logged the merge")
    print(f"# {sum(k.transfers for k in clients)} transfers, {sum(k.retries for k in clients)} retries of WATCH or BEGIN; "
          f"the slowest operation took {max(k.slowest for k in clients):.2f} s", flush=True)


@scenario(limit=240, backends=("epoll",), tag="slow")
def one_node_grows_to_five_and_shrinks_back_without_a_client_error(env):
    """An overloaded machine can stop a leader for long enough to cause a failover, in which a write
    may fail. A failed run is therefore repeated if a node has missed its heartbeats.
    """
    for tries_left in (2, 1, 0):
        c = env.cluster(nodes=1, groups="auto", spares=4, log_mib=8).up()
        try:
            return grow_and_shrink(env, c)
        except AssertionError as error:
            if not tries_left or not any("sends no heartbeats" in n.log_text() for n in c.nodes):
                raise
            print(f"# repeating the run, because a node has stalled: {error}", flush=True)
            c.destroy()


@scenario(limit=180, backends=("epoll",), tag="slow")
def a_busy_cluster_splits_once_its_keys_have_the_tag_that_doctor_names(env):
    c = env.cluster(groups="auto", log_mib=8).up()
    for setting in ("layout-period-ms", 500), ("split-busy-percent", 1):
        expect(c.execute("SYNOD", "SET", *setting) == b"OK")

    def read(prefix):
        leader = c.nodes[0].status()["groups"][0]["leader"]
        with next((n for n in c.nodes if n.id == leader), c.nodes[0]).conn() as conn:
            for user in range(300):
                conn.pipeline([("GET", f"{prefix % user}:{field}") for field in range(40)])
        return True

    doctor = [c.synod, "doctor", "--json", "--at", f"{c.nodes[0].host}:{c.nodes[0].port}"]
    until(60, "doctor names the rule", lambda: read("user:%d") and "--colocate 'user:*:'" in run(doctor).stdout)
    expect(layout_of(c.nodes[0])["groups"] == 1)
    until(60, "the cluster splits", lambda: read("{user:%d}") and any("from 1 to 3" in n.log_text() for n in c.nodes))


@scenario(backends=("epoll",), tag="slow")
def rocksdb_reports_the_size_that_causes_a_split(env):
    c = env.cluster(nodes=1, groups="auto")
    n = c.nodes[0]
    n.extra = ["--memory", "256"]
    c.up()
    expect(c.execute("SYNOD", "SET", "layout-period-ms", 100) == b"OK")
    expect(synod(n, "set", "split-bytes", "1mb") == "split-bytes is 1mb now\n")
    with n.conn() as conn:
        def grown():
            conn.pipeline([("SET", env.rng.getrandbits(64), env.rng.randbytes(100_000)) for _ in range(20)])
            return "layout: splitting" in n.log_text()
        until(60, "a flush makes the group too large", grown)
    until(60, "the groups are being split", lambda: layout_of(n)["groups"] > 2)
    synod(n, "set", "groups", 3)
    until(60, "there are three groups", lambda: (now := layout_of(n))["groups"] == 3 and not now["goal"] and not now["automatic"])
    expect(synod(n, "set", "groups", "auto") == "groups is auto now\n" and layout_of(n)["automatic"])


if __name__ == "__main__":
    sys.exit(main())
