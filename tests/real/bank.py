"""A bank workload for cross-group transactions, with accounts in every group. Used by transfers.py
and partitions.py.

Tellers transfer money, auditors read all accounts with one MGET, and one thread renames a token key
from group to group. Replies are checked against rules B1 to B5 of sim/checkers/bank_check.h.
Latencies are only printed, unless a client exceeds its generous timeout.
"""
import math
import random
import re
import threading
import time

import redis
from harness import ThreadGroup, Err, expect, until
from programs import redis_py

TELLERS, AUDITORS, PLACES = 8, 3, 5
STALL = 9.0  # seconds within which service must resume; an election takes a tenth of that
CLIENT_TIMEOUT = 20.0  # client timeout in seconds; long, because the client's node may be paused
NOT_DONE = (redis.exceptions.TryAgainError, redis.exceptions.ClusterDownError)
RETRYABLE = ("TRYAGAIN", "CLUSTERDOWN", "TXNABORT")  # the command had no effect and can be retried


def execute(r, *args):
    """Returns the reply, or the text of an error reply."""
    try:
        return r.execute_command(*args)
    except redis.ResponseError as error:
        return str(error).encode()


class Teller:
    """One teller's requests and replies. Its n-th committed transfer has exactly one serial number
    (B3).
    """

    def __init__(self, number):
        self.counter, self.last = f"counter:{number}", f"last:{number}"
        self.sent = self.done = self.unknown = self.refused = 0
        self.nth, self.serials = {}, {}
        self.retry = []  # arguments for the next BEGIN

    def record_serial(self, nth, serial):
        expect(self.nth.setdefault(nth, serial) == serial, f"{self.counter}: transfer {nth} has two serial numbers, {self.nth[nth]} and {serial}")
        expect(self.serials.setdefault(serial, nth) == nth, f"{self.counter}: serial number {serial} committed as transfer {self.serials[serial]} and as {nth}")

    def record_commit(self, serial, nth, before):
        self.done += 1
        expect(self.done <= nth <= self.sent - self.refused, f"{self.counter}: {self.done} of {self.sent} transfers were acknowledged, but the counter is {nth}")
        self.record_serial(nth, serial)
        self.record_serial(nth - 1, int(before or 0))


class Bank(ThreadGroup):
    """Runs the workload for the duration of a `with` block. Afterwards, check() compares the data
    with the acknowledged transfers.
    """

    def __init__(self, c, nodes=None, **client_options):
        self.c, self.nodes, self.client_options = c, nodes or c.nodes, client_options
        self.accounts = accounts_of(c, 2)
        # divisible by every distance between two accounts
        self.step = math.lcm(*range(1, len(self.accounts)))
        self.places = [f"place:{i}" for i in range(PLACES)]
        self.tellers = [Teller(i) for i in range(TELLERS)]
        self.keys = [*self.accounts, *(t.counter for t in self.tellers), *self.places]
        self.views, self.renames, self.longest, self.fault = [], 0, 0.0, None
        self.least = [0] * TELLERS  # the highest value of each counter that any client has seen
        self.stopping, self.lock = threading.Event(), threading.Lock()
        work = [(self.teller, t) for t in range(TELLERS)] + [(self.auditor, a) for a in range(AUDITORS)] + [(self.mover, 0)]
        self.threads = [threading.Thread(target=self.run, args=w, daemon=True) for w in work]
        expect(c.execute("SET", self.places[0], "token") == b"OK")

    def __exit__(self, kind, *_):
        ended = self.ended(2 * CLIENT_TIMEOUT)
        self.fault = self.fault or (None if ended else "a client is still waiting for its reply")
        expect(kind or self.fault is None, self.fault)

    def run(self, work, number):
        try:
            work(number, random.Random(number))
        except Exception as error:  # the main thread reports the failure
            self.fault = self.fault or f"{type(error).__name__}: {error}"

    def client(self, rng):
        """Returns a connected client, or None if the workload is stopping."""
        while not self.stopping.is_set() and not self.fault:
            try:
                r = self.connect(rng.choice(self.nodes))
                r.ping()
                return r
            except redis.ConnectionError:
                time.sleep(0.02)
            except redis.ResponseError as error:  # a node that is still joining rejects PING
                expect(str(error).startswith("CLUSTERDOWN"), error)
                time.sleep(0.02)
        return None

    def connect(self, node):
        return redis_py(host=node.host, port=node.port, socket_timeout=CLIENT_TIMEOUT, single_connection_client=True, **self.client_options)

    def repeat(self, rng, do):
        """Calls do(client) repeatedly through random nodes. Yields each outcome: "done", "refused"
        or "unknown".
        """
        r = self.client(rng)
        while r and not self.stopping.is_set() and not self.fault:
            began, how = time.monotonic(), "done"
            try:
                do(r)
            except redis.ConnectionError:
                how = "unknown"
            except redis.TimeoutError:
                raise AssertionError(f"no reply within {CLIENT_TIMEOUT} s") from None
            except NOT_DONE:
                how = "refused"
            except redis.ResponseError as error:
                expect(str(error).startswith((*RETRYABLE, "UNKNOWN")), error)
                how = "unknown" if str(error).startswith("UNKNOWN") else "refused"
            self.longest = max(self.longest, time.monotonic() - began)
            yield how
            if how == "unknown" or rng.random() < 0.05:
                r.close()
                r = self.client(rng)

    def transfer_with_multi(self, r, me, source, to, amount):
        with r.pipeline(transaction=True) as p:
            p.decrby(source, amount).incrby(to, amount)
            _, _, nth, before = p.incr(me.counter).set(me.last, me.sent, get=True).execute()
        return nth, before

    def transfer_with_begin(self, r, me, source, to, amount):
        """Transfers with BEGIN and COMMIT, computing the new balances on the client. An aborted
        transaction retries with its original age.
        """
        try:
            r.execute_command("BEGIN", *me.retry)
            r.set(source, int(r.get(source) or 0) - amount)
            r.set(to, int(r.get(to) or 0) + amount)
            nth, before = r.incr(me.counter), r.get(me.last)
            r.set(me.last, me.sent)
            r.execute_command("COMMIT")
        except redis.ResponseError as error:
            number = re.search(r"BEGIN RETRY (\d+)", str(error))
            me.retry = ["RETRY", number[1]] if number else []
            left = execute(r, "ROLLBACK")
            expect(left == b"OK" or b"without BEGIN" in left, left)
            raise
        me.retry = []
        return nth, before

    def teller(self, number, rng):
        """Even-numbered tellers transfer to a higher account, and odd-numbered tellers to a lower
        one (B2).
        """
        me = self.tellers[number]

        def transfer(r):
            low, high = sorted(rng.sample(range(len(self.accounts)), 2))
            source, to = (low, high) if number % 2 == 0 else (high, low)
            me.sent += 1
            way = self.transfer_with_begin if rng.random() < 0.3 else self.transfer_with_multi
            nth, before = way(r, me, self.accounts[source], self.accounts[to], self.step // (high - low))
            me.record_commit(me.sent, nth, before)
            with self.lock:
                self.least[number] = max(self.least[number], nth)
        for how in self.repeat(rng, transfer):
            me.refused += how == "refused"
            me.unknown += how == "unknown"

    def auditor(self, _, rng):
        def audit(r):
            """A follower can serve the read of one counter, which transactions write."""
            number = rng.randrange(TELLERS)
            least = self.least[number]
            count = int(r.get(self.tellers[number].counter) or 0)
            expect(count >= least, "B4: a counter decreased from", least, "to", count)
            self.audit(r)
        for _ in self.repeat(rng, audit):
            pass

    def audit(self, r):
        with self.lock:
            least = [*self.least]
        self.check_audit(least, r.mget(self.keys))

    def check_audit(self, least, values):
        n = len(self.accounts)
        accounts = [int(v or 0) for v in values[:n]]
        counters = [int(v or 0) for v in values[n:n + TELLERS]]
        moved = sum(counters[::2]) - sum(counters[1::2])
        expect(sum(accounts) == 0, "B1: the sum is", sum(accounts), accounts)
        expect(sum(i * v for i, v in enumerate(accounts)) == self.step * moved, "B2: the balances do not match the counters", counters, accounts)
        expect(all(a <= b for a, b in zip(least, counters)), "B4: the counters decreased from", least, "to", counters)
        expect([v for v in values[n + TELLERS:] if v] == [b"token"], "the token must exist exactly once:", values[n + TELLERS:])
        with self.lock:
            self.least = [max(a, b) for a, b in zip(self.least, counters)]
            self.views.append((counters, accounts))

    def mover(self, _, rng):
        def move(r):
            at = next(i for i, v in enumerate(r.mget(self.places)) if v)
            to = rng.choice([i for i in range(PLACES) if i != at])
            try:
                self.renames += r.renamenx(self.places[at], self.places[to])
            # an earlier rename with an unknown outcome has just committed
            except redis.ResponseError as error:
                if "no such key" not in str(error):
                    raise
        for _ in self.repeat(rng, move):
            pass

    def done(self):
        return sum(t.done for t in self.tellers)

    def wait_progress(self, by=30, seconds=30):
        before = self.done()
        until(seconds, f"{by} more transfers commit", lambda: self.fault or self.done() >= before + by)
        expect(self.fault is None, self.fault)

    def rate(self, seconds):
        """Returns the acknowledged transfers per second over the next `seconds`."""
        before, began = self.done(), time.monotonic()
        time.sleep(seconds)
        return (self.done() - before) / (time.monotonic() - began)

    def check(self):
        """Checks through every node that no lock remains, no transfer is lost and no extra key
        exists. The key count includes the one key per account that recovery_seconds() writes.
        """
        for n in self.c.nodes:
            until(20, "a transaction on all accounts commits", lambda n=n: isinstance(n.conn().pipeline(
                [("MULTI",), *[("INCRBY", a, 0) for a in self.accounts], ("EXEC",)])[-1], list))
            self.audit(self.connect(n))
        for t, count in zip(self.tellers, self.views[-1][0]):
            expect(t.done <= count <= t.done + t.unknown, f"{t.counter} is {count}; {t.done} were acknowledged, {t.unknown} unknown")
        in_order = sorted(self.views, key=lambda view: sum(view[0]))
        for (one, accounts), (next_one, next_accounts) in zip(in_order, in_order[1:]):
            expect(all(a <= b for a, b in zip(one, next_one)), "B5: two audits cannot be ordered:", one, next_one)
            expect(one != next_one or accounts == next_accounts, "B5: two audits have the same counters but different balances:", one, accounts, next_accounts)
        written = [*self.accounts, *self.accounts, "token", *(t for t, count in zip(self.tellers * 2, self.views[-1][0] * 2) if count)]
        keys = self.c.any().do("DBSIZE")
        expect(keys == len(written), f"there are {keys} keys, not {len(written)}")
        until(10, "TXN LIST is empty on every node", lambda: not any(n.do("TXN", "LIST") for n in self.c.nodes))
        self.c.expect_equal_digests(seconds=40)

    def summary(self):
        done, unknown, refused = (sum(getattr(t, what) for t in self.tellers) for what in ("done", "unknown", "refused"))
        return (f"{done} transfers acknowledged, {unknown} unknown, {refused} refused; {len(self.views)} audits, {self.renames} renames; "
                f"longest latency {self.longest:.2f} s")


def accounts_of(c, each):
    """Returns account keys, `each` per group."""
    by_group, i = {}, 0
    while len(by_group) < c.groups or min(map(len, by_group.values())) < each:
        by_group.setdefault(c.group_of(f"account:{i}"), []).append(f"account:{i}")
        i += 1
    return [name for names in by_group.values() for name in names[:each]]


def recovery_seconds(bank, nodes):
    """Returns the seconds until each of `nodes` has served a SET in every account's slot and an
    MGET of all accounts.
    """
    began, took = time.monotonic(), []

    def good(n):
        with n.conn() as k:
            replies = k.pipeline([*[("SET", f"{{{a}}}n", 1) for a in bank.accounts], ("MGET", *bank.accounts)])
        return not any(isinstance(r, Err) for r in replies)

    def execute(n):
        until(STALL, f"node {n.number} serves requests again", lambda: good(n), pause=0.01)
        took.append(time.monotonic() - began)
    threads = [threading.Thread(target=execute, args=(n,)) for n in nodes]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    expect(len(took) == len(nodes) and max(took) < STALL, "a node took too long to serve requests again:", took)
    return max(took)


def resolution_seconds(nodes, seconds=10):
    """Returns the seconds until no group led by `nodes` has an in-doubt transaction. All of `nodes`
    must be reachable.
    """
    began = time.monotonic()

    def in_doubt():
        return [t for n in nodes for g in n.status()["groups"] for t in g.get("transactions", ()) if t["state"] == "in doubt"]
    until(seconds, "no transaction is in doubt", lambda: not in_doubt())
    return time.monotonic() - began
