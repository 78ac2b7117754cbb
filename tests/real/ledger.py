"""Bank transfers whose history says what a restore to any time must contain. Used by restore.py.

Each transfer is a transaction over two accounts and a receipt of its own. The teller records when
it sent the transfer and when it was acknowledged, by the clock that the nodes also use.
"""
import datetime
import random
import threading
import time
from collections import Counter, namedtuple

from harness import ThreadGroup, expect, outcome, until

ACCOUNTS = [f"account:{i}" for i in range(24)]
OPENING_BALANCE = 1000

Transfer = namedtuple("Transfer", "receipt source to amount began_ms ended_ms outcome")


def now_ms():
    return time.time_ns() // 1_000_000


def time_text(ms):
    return (datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=ms)).isoformat(timespec="milliseconds") + "Z"


class Ledger(ThreadGroup):
    """Runs the tellers for the duration of a `with` block."""

    def __init__(self, c, tellers=4, pause=0.005):
        self.c, self.pause, self.transfers, self.done = c, pause, [], 0
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.teller, args=(t,), daemon=True) for t in range(tellers)]
        expect(c.execute("MSET", *[word for a in ACCOUNTS for word in (a, OPENING_BALANCE)]) == b"OK")
        self.opened_ms = now_ms()

    def teller(self, number):
        rng, serial = random.Random(number), 0
        while not self.stopping.is_set():
            try:
                with rng.choice(self.c.nodes).conn(25) as conn:
                    for _ in range(50):
                        serial += 1
                        self.transfer(conn, f"receipt:{number}:{serial}", *rng.sample(ACCOUNTS, 2), rng.randint(1, 99))
                        if self.stopping.wait(self.pause):
                            break
            except OSError:
                time.sleep(0.02)

    def transfer(self, conn, receipt, source, to, amount):
        began, how = now_ms(), "unknown"
        try:
            replies = conn.pipeline([("MULTI",), ("DECRBY", source, amount), ("INCRBY", to, amount), ("SET", receipt, amount), ("EXEC",)])
            how = outcome(replies[-1])
            self.done += how == "done"
        finally:
            self.transfers.append(Transfer(receipt, source, to, amount, began, now_ms(), how))

    def wait_progress(self, by=30):
        before = self.done
        until(60, f"{by} more transfers commit", lambda: self.done >= before + by)

    def check(self, node, to_ms, until_ms=None):
        """Checks a cluster that was restored to the end of millisecond `to_ms`, and returns the
        number of transfers in it. With `until_ms`, it may also have transfers that began by then.
        """
        receipts, balances = read_receipts(node), Counter(dict.fromkeys(ACCOUNTS, OPENING_BALANCE))
        applied = [t for t in self.transfers if t.receipt in receipts]
        expect(len(applied) == len(receipts), "there are receipts that no teller wrote")
        lost = [t for t in self.transfers if t.outcome == "done" and t.ended_ms <= to_ms and t.receipt not in receipts]
        expect(not lost, f"{len(lost)} transfers that were acknowledged by {to_ms} are missing, such as", lost[:1])
        wrong = [t for t in applied if t.began_ms > (until_ms or to_ms) or t.outcome == "not done"]
        expect(not wrong, f"{len(wrong)} transfers that failed or began after {to_ms} are present, such as", wrong[:1])
        for t in applied:
            balances[t.source] -= t.amount
            balances[t.to] += t.amount
        found = [int(v) for v in node.cluster.execute("MGET", *ACCOUNTS, node=node)]
        expect(sum(found) == OPENING_BALANCE * len(ACCOUNTS), f"the total at {to_ms} is", sum(found))
        expect(found == [balances[a] for a in ACCOUNTS], f"the balances at {to_ms} do not match the receipts:", found, balances)
        return len(applied)


def read_receipts(node):
    return {key.decode() for key in node.cluster.execute("KEYS", "receipt:*", node=node)}
