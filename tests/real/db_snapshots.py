#!/usr/bin/env python3
"""Takes database snapshots under load and while nodes die. The accounts must have the right sum in
every snapshot.

Usage: db_snapshots.py SYNOD [--long]

Transfers run between accounts in all groups. Each snapshot is read split by split from the nodes
that SNAPSHOT SPLITS lists. The duration of the snapshot freeze is printed but not checked.
"""
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Closed, ThreadGroup, expect, main, scenario, until
from snapshot_read import execute, read

ACCOUNTS, EACH, TELLERS = 64, 100, 6


class Transfers(ThreadGroup):
    """Runs transfers for the duration of a `with` block."""

    def __init__(self, c):
        self.c, self.done, self.stopping, self.fault = c, 0, threading.Event(), None
        self.threads = [threading.Thread(target=self.run, args=(i,), daemon=True) for i in range(TELLERS)]

    def run(self, i):
        conn, at = None, i
        while not self.stopping.is_set():
            try:
                conn = conn or self.c.nodes[at % len(self.c.nodes)].conn()
                source, target = f"acct:{at % ACCOUNTS}", f"acct:{(at * 7 + i) % ACCOUNTS}"
                at += 1
                *_, last = conn.pipeline([("MULTI",), ("DECRBY", source, 3), ("INCRBY", target, 3), ("EXEC",)])
                self.done += isinstance(last, list)
            except (OSError, Closed):
                conn, at = None, at + 1
                time.sleep(0.05)


def total(records):
    values = [int(v) for k, (kind, v) in records.items() if k.startswith(b"acct:")]
    expect(len(values) == ACCOUNTS, f"the snapshot has only {len(values)} accounts")
    return sum(values)


def create_accounts(c):
    for i in range(ACCOUNTS):
        expect(c.execute("SET", f"acct:{i}", EACH) == b"OK")
    return c


def check_snapshot(c):
    name = execute(c, "SNAPSHOT", "CREATE", "TTL", 60)
    expect(total(read(c, name)) == ACCOUNTS * EACH, "the snapshot has the wrong sum")
    info = execute(c, "SNAPSHOT", "INFO", name)
    fields = dict(zip(info[::2], info[1::2]))
    expect(execute(c, "SNAPSHOT", "DROP", name) == 1)
    return fields[b"freeze-us"] / 1000, fields[b"transactions"]


@scenario(limit=120, tag="ci")
def a_snapshot_taken_under_load_is_consistent(env):
    c = create_accounts(env.cluster(groups=8).up())
    expect(c.execute("HSET", "h", "f", "v", "g", "w") == 2)
    with Transfers(c) as t:
        freeze_ms, pending = zip(*(check_snapshot(c) for _ in range(env.scale(20, 200))))
        name = execute(c, "SNAPSHOT", "CREATE")
        before = read(c, name)
        done = t.done
        until(20, "transfers continue", lambda: t.done > done + 100)
        expect(before[b"h"] == (b"hash", [b"f", b"v", b"g", b"w"]), "a collection is not a flat array:", before[b"h"])
        expect(read(c, name, 40) == before, "the snapshot changed between two reads")
    print(f"# {t.done} transfers; snapshot freeze: median {sorted(freeze_ms)[len(freeze_ms) // 2]:.1f} ms, max {max(freeze_ms):.1f} ms; "
          f"{sum(pending)} transactions were pending in the snapshots", flush=True)


@scenario(limit=180, backends=("epoll",), real_timers=True)
def snapshots_are_created_and_read_while_nodes_die(env):
    c = create_accounts(env.cluster(groups=8).up())
    with Transfers(c) as t:
        for n in c.nodes:
            name = execute(c, "SNAPSHOT", "CREATE")
            n.kill()
            c.wait_ready(c.others(n))
            expect(total(read(c, name)) == ACCOUNTS * EACH, "the snapshot has the wrong sum on the surviving nodes")
            check_snapshot(c)
            n.start()
            c.wait_ready()
            check_snapshot(c)
    expect(t.done > 100, f"{t.done} transfers")


if __name__ == "__main__":
    sys.exit(main())
