#!/usr/bin/env python3
"""A job queue, a leaderboard and a stream of finished jobs, each in a different group, while nodes
die.

Usage: queues.py SYNOD [--long]

A request without a reply is retried with its idempotency token. At the end, each job must have run
once, and the three keys must agree.
"""
import itertools
import random
import socket
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import ThreadGroup, Err, Load, expect, main, scenario, until

WORKERS = 4
RETRYABLE = ("UNKNOWN", "TRYAGAIN", "CLUSTERDOWN", "TXNABORT", "OOM", "EXECABORT")


class Workers(ThreadGroup):
    """One producer thread runs for the duration of a `with` block. The consumer threads continue
    until the queue is empty.
    """

    def __init__(self, c):
        self.c, self.fault, self.stopping = c, None, threading.Event()
        self.given, self.done = 0, [0] * WORKERS
        self.waiting, self.board, self.log = self.keys("waiting", "board", "log")
        self.threads = [threading.Thread(target=self.run, args=(i,), daemon=True) for i in range(WORKERS + 1)]

    def keys(self, *names):
        """Returns one key per name, all in different groups unless the cluster has its default layout."""
        if self.c.groups == "auto":
            return names
        results = []
        for name in names:
            results.append(next(k for k in (f"{name}:{n}" for n in itertools.count()) if self.c.group_of(k) not in map(self.c.group_of, results)))
        return results

    def __exit__(self, kind, *_):
        ended = self.ended()
        expect(kind or self.fault is None, self.fault)
        expect(kind or ended, "a worker is still running")

    def run(self, i):
        try:
            (self.work if i < WORKERS else self.produce)(i, random.Random(i))
        except Exception as error:  # the main thread reports the failure
            self.fault = self.fault or f"{type(error).__name__}: {error}"

    def execute(self, rng, *commands):
        while True:
            try:
                with rng.choice(self.c.nodes).conn(timeout=2) as k:
                    answer = k.pipeline(commands)[-1]
            except OSError:
                answer = Err("UNKNOWN")
            if not isinstance(answer, Err):
                return answer
            expect(answer.startswith(RETRYABLE), answer)
            time.sleep(0.01)

    def produce(self, _, rng):
        while not self.stopping.is_set() and not self.fault:
            self.execute(rng, ("IDEMPOTENT", f"job:{self.given}", "LPUSH", self.waiting, self.given))
            self.given += 1

    def work(self, i, rng):
        mine = f"taken:{i}"
        for n in itertools.count():
            last = self.stopping.is_set()
            job = self.execute(rng, ("IDEMPOTENT", f"take:{i}:{n}", "LMOVE", self.waiting, mine, "RIGHT", "LEFT"))
            if job is None and (last or self.fault):
                return
            if job is None:
                continue
            removed, score, _ = self.execute(rng, ("MULTI",), ("LREM", mine, 1, job), ("ZINCRBY", self.board, 1, i), ("XADD", self.log, "*", "job", job),
                                             ("IDEMPOTENT", f"done:{i}:{n}", "EXEC"))
            self.done[i] += 1
            expect(removed == 1 and int(score) == self.done[i], "worker", i, "received", removed, score, "at its job number", self.done[i])

    def wait_progress(self, by=30):
        before = sum(self.done)
        until(30, f"{by} more jobs are done", lambda: self.fault or sum(self.done) >= before + by)
        expect(self.fault is None, self.fault)


@scenario(limit=120, real_timers=True, tag="ci")
def each_job_is_done_once_while_leaders_die(env):
    c = env.cluster(groups=8).up()
    with Workers(c) as workers:
        workers.wait_progress()
        for key in (workers.waiting, workers.board, workers.log) * env.scale(1, 10):
            leader = c.leader_of(key)
            leader.kill()
            workers.wait_progress()
            leader.start()
            c.wait_ready()
    n = env.rng.choice(c.nodes)
    jobs = [int(fields[1]) for _, fields in c.execute("XRANGE", workers.log, "-", "+", node=n)]
    expect(sorted(jobs) == list(range(workers.given)), "of", workers.given, "jobs", len(jobs), "were done,", len(set(jobs)), "of them distinct")
    board = c.execute("ZREVRANGE", workers.board, 0, -1, "WITHSCORES", node=n)
    expect({int(w): int(s) for w, s in zip(board[::2], board[1::2])} == {i: d for i, d in enumerate(workers.done) if d}, board, workers.done)
    expect(c.execute("EXISTS", workers.waiting, *[f"taken:{i}" for i in range(WORKERS)], node=n) == 0)
    c.expect_equal_digests(seconds=40)
    print(f"# {workers.given} jobs", flush=True)


class BlockedClients:
    """Clients of one node that block on queues with BRPOP. They must receive no error when other
    nodes fail.
    """

    def __init__(self, node, queues, clients):
        self.node, self.got, self.closed, self.errors, self.over = node, [], 0, [], False
        self.threads = [threading.Thread(target=self.run, args=(queues if i % 2 else queues[:1],), daemon=True) for i in range(clients)]
        for t in self.threads:
            t.start()

    def run(self, queues):
        while not self.over:
            try:
                with self.node.conn(timeout=60) as k:
                    while not self.over:
                        reply = k.do("BRPOP", *queues, 1)
                        if isinstance(reply, Err):
                            self.errors.append(reply)
                        elif reply:
                            self.got.append(int(reply[1]))
            except OSError:
                self.closed += 1

    def end(self):
        self.over = True
        for t in self.threads:
            t.join(30)
        expect(not any(t.is_alive() for t in self.threads), "a client is still blocked")


@scenario(limit=120, real_timers=True)
def blocked_clients_see_no_error_when_leaders_die(env):
    c = env.cluster(groups=8).up()
    queues = [f"q{i}" for i in range(4)]
    home, *others = c.nodes
    workers, given = BlockedClients(home, queues, 20), 0
    for _ in range(env.scale(4, 40)):
        victim = env.rng.choice(others)
        victim.kill()
        for _ in range(100):
            reply = home.do("LPUSH", queues[0] if given % 2 else env.rng.choice(queues), given)
            expect(isinstance(reply, int), "LPUSH returned", reply)
            given += 1
        victim.start()
        c.wait_ready()
    until(30, "the queues are empty", lambda: c.execute("EXISTS", *queues, node=home) == 0)
    time.sleep(0.5)
    workers.end()
    expect(not workers.errors, "clients received errors:", workers.errors[:3])
    expect(len(set(workers.got)) == len(workers.got), "a job was delivered twice")
    expect(not workers.closed, workers.closed, "connections were closed")
    expect(len(workers.got) == given, "of", given, "jobs", given - len(workers.got), "were lost")


@scenario(limit=60, backends=("epoll",))
def snapshots_and_jobs_read_every_type(env):
    c = env.cluster(groups=1).up()
    a = c.nodes[0]
    a.do("ZADD", "z", 5, "a", 7.5, "b")
    a.do("ZADD", "large", *[w for i in range(1000) for w in (i, f"m{i}")])
    a.do("XADD", "x", "5-1", "f", "v", "g", "w")
    a.do("SADD", "s", "m")
    a.do("RPUSH", "l", 1, 2)
    a.do("HSETEX", "h", "EX", 100, "FIELDS", 1, "f", "v")
    snapshot = a.do("SNAPSHOT", "CREATE")
    _, records = a.do("SNAPSHOT", "SCAN", snapshot, "0-16383", 0, "WITHVALUES", "MATCH", "?")
    expect({records[i]: records[i + 2] for i in range(0, len(records), 3)} == {
        b"z": [b"a", b"5", b"b", b"7.5"], b"x": [[b"5-1", [b"f", b"v", b"g", b"w"]]], b"s": [b"m"], b"l": [b"1", b"2"], b"h": [b"f", b"v"]}, records)
    summed = a.do("JOB", "RUN", "SUM", "TYPE", "zset")
    expect("b'499512.5'" in repr(summed), summed)


@scenario(limit=180, backends=("epoll",), tag="slow", real_timers=True)
def concurrent_long_and_short_writes_lose_nothing(env):
    c = env.cluster(groups=1, log_mib=32).up()
    with Load(c.nodes, pause=0.001) as load:
        for i, n in enumerate(c.nodes):
            expect(n.do("SADD", "s", *range(i * 30000, i * 30000 + 60000)) == (30000 if i else 60000))
        # On a busy machine, these commands may miss their deadline. They are safe to repeat.
        for n, command in zip(c.nodes, [("ZUNIONSTORE", "z", 1, "s"), ("ZINTERCARD", 2, "z", "s")]):
            count = c.execute(*command, node=n, seconds=60)
            expect(count == 120000, command, count)
    load.check(c.any())
    c.expect_equal_digests()


@scenario(limit=60, backends=("epoll",), real_timers=True)
def hash_fields_expire_and_stay_expired_after_a_restart(env):
    c = env.cluster(groups=4).up()
    a, b = c.nodes[0], c.nodes[1]
    for i in range(200):
        a.do("HSETEX", "session", "PX", 1000 if i % 2 else 600000, "FIELDS", 1, f"f{i}", "v" * 20)
    expect(b.do("HPTTL", "session", "FIELDS", 2, "f1", "nosuch")[1] == -2)
    until(10, "half of the fields have expired", lambda: b.do("HLEN", "session") == 100)
    c.restart_all()
    c.wait_ready()
    expect(a.do("HGET", "session", "f1") is None and a.do("HGET", "session", "f2") == b"v" * 20)
    expect(len(b.do("HGETALL", "session")) == 200)
    c.expect_equal_digests(seconds=40)


@scenario(limit=60, real_timers=True)
def a_client_that_has_disconnected_takes_no_item(env):
    """The node is stopped meanwhile, so it finds the push and the end of the stream in one iteration of its loop."""
    n = env.cluster(nodes=1, groups=1).up().any()
    with n.conn() as pusher:
        for i in range(20):
            worker = n.conn()
            worker.send("BLPOP", f"q{i}", 0)
            until(10, "the worker blocks", lambda: b"blocked_clients:1" in pusher.do("INFO", "clients"), pause=0.002)
            n.pause()
            worker.close()
            pusher.send("RPUSH", f"q{i}", "job")
            n.resume()
            expect(pusher.reply() == 1)
            until(10, "the worker has disconnected", lambda: b"connected_clients:1\r" in pusher.do("INFO", "clients"), pause=0.002)
            expect(pusher.do("LLEN", f"q{i}") == 1, "the item is lost")
    for commands, replies in ((b"SET a 1\r\nGET a\r\n", b"+OK\r\n$1\r\n1\r\n"), (b"INCR a\r\nBLPOP none 0\r\nINCR a\r\n", b":2\r\n")):
        with n.conn() as k:
            k.raw(commands)
            k.sock.shutdown(socket.SHUT_WR)
            expect(k.rest() == replies, "a half-closed connection got other replies to", commands)
    expect(n.do("GET", "a") == b"2", "the command after BLPOP ran")


if __name__ == "__main__":
    sys.exit(main())
