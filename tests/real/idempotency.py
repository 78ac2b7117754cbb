#!/usr/bin/env python3
"""Exactly-once requests while nodes die. Clients send INCR and cross-group EXEC with idempotency
tokens, and retry through random nodes until they get a reply.

Usage: idempotency.py SYNOD [--long]

A client can predict every reply: after n successful increments its counter is exactly n.
"""
import itertools
import random
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import ThreadGroup, Err, expect, main, scenario, until

CLIENTS = 6
CLIENT_TIMEOUT = 2.0  # seconds before a retry on another node; the first copy may still be in flight
RETRYABLE = ("UNKNOWN", "TRYAGAIN", "CLUSTERDOWN", "TXNABORT", "OOM")


class RetryingClients(ThreadGroup):
    """Runs the clients for the duration of a `with` block. Each client checks every reply against
    its own count.
    """

    def __init__(self, c):
        self.c, self.fault, self.stopping = c, None, threading.Event()
        self.done, self.retries, self.unknown = [0] * CLIENTS, 0, 0
        self.keys = [self.two_groups(i) for i in range(CLIENTS)]
        self.threads = [threading.Thread(target=self.run, args=(i,), daemon=True) for i in range(CLIENTS)]

    def two_groups(self, i):
        """Returns two keys in different groups."""
        first = f"one:{i}"
        return first, next(k for k in (f"two:{i}:{n}" for n in itertools.count()) if self.c.group_of(k) != self.c.group_of(first))

    def __exit__(self, kind, *_):
        ended = self.ended()
        expect(kind or self.fault is None, self.fault)
        expect(kind or ended, "a client is still retrying")

    def run(self, i):
        try:
            self.client(i, random.Random(i))
        except Exception as error:  # the main thread reports the failure
            self.fault = self.fault or f"{type(error).__name__}: {error}"

    def client(self, i, rng):
        count = [0, 0]
        for n in itertools.count():
            if self.stopping.is_set() or self.fault:
                return
            token, several = f"{i}:{n}", rng.random() < 0.4
            if several:
                commands = [("MULTI",), *[("INCR", k) for k in self.keys[i]], ("IDEMPOTENT", token, "EXEC")]
                count = [count[0] + 1, count[1] + 1]
                expected = count
            else:
                commands = [("IDEMPOTENT", token, "INCR", self.keys[i][0])]
                count = [count[0] + 1, count[1]]
                expected = count[0]
            # sometimes repeat a request that has already succeeded
            for _ in range(1 + (rng.random() < 0.1)):
                answer = self.until_answered(rng, commands)
                expect(answer == expected, f"{commands} returned", answer, "not", expected)
            self.done[i] += 1

    def until_answered(self, rng, commands):
        while True:
            try:
                with rng.choice(self.c.nodes).conn(timeout=rng.choice((0.05, CLIENT_TIMEOUT))) as k:
                    answer = k.pipeline(commands)[-1]
            except OSError:
                answer = Err("UNKNOWN")
            if not isinstance(answer, Err):
                return answer
            expect(answer.startswith((*RETRYABLE, "EXECABORT")), answer)
            self.retries += 1
            self.unknown += answer.startswith("UNKNOWN the")
            time.sleep(0.01)

    def wait_progress(self, by=30):
        before = sum(self.done)
        until(30, f"{by} more requests succeed", lambda: self.fault or sum(self.done) >= before + by)
        expect(self.fault is None, self.fault)

    def summary(self):
        return f"{sum(self.done)} requests succeeded, {self.retries} retries, {self.unknown} UNKNOWN replies"


@scenario(limit=120, tag="slow", real_timers=True)
def each_request_is_done_once_while_leaders_die(env):
    c = env.cluster(groups=8).up()
    with RetryingClients(c) as clients:
        clients.wait_progress(100)
        for _ in range(env.scale(4, 40)):
            leader = c.leader_of(clients.keys[0][0])
            leader.kill()
            clients.wait_progress()
            leader.start()
            c.wait_ready()
            clients.wait_progress()
        n = env.rng.choice(c.nodes)
        n.pause()
        clients.wait_progress(10)
        n.resume()
        c.restart_all()
        c.wait_ready()
        clients.wait_progress()
    c.expect_equal_digests(seconds=40)
    print(f"# {clients.summary()}", flush=True)


@scenario(limit=60, backends=("epoll",), real_timers=True, tag="ci")
def a_repeated_token_returns_the_first_reply(env):
    c = env.cluster(groups=4).up()

    def redis_cli(n, *args):
        return subprocess.run(["redis-cli", "-p", str(n.port), *args], capture_output=True, text=True, timeout=20, check=True).stdout.strip()
    for n in c.nodes * 2:
        expect(redis_cli(n, "idempotent", "t1", "incr", "a") == "1")
        expect(redis_cli(n, "idempotent", "t2", "mset", "b", "1", "c", "2") == "OK")
        expect(redis_cli(n, "dbsize") == "3")
    c.restart_all()
    c.wait_ready()
    for n in c.nodes:
        expect(redis_cli(n, "idempotent", "t1", "incr", "a") == "1")
    expect(redis_cli(c.nodes[0], "incr", "a") == "2")


if __name__ == "__main__":
    sys.exit(main())
