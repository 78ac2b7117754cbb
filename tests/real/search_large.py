#!/usr/bin/env python3
"""Searches of a large index, during batches of writes, a failover, a split and FT.ALTER.

Usage: search_large.py SYNOD [--long]

The index has a million documents with --long, and otherwise 50,000.
"""
import itertools
import os
import random
import re
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, scenario, until

BATCH = 1000
WORDS = [f"w{i}" for i in range(20000)]


def write_batch(conn, number, version):
    """One transaction gives all documents of a batch the same version. It is safe to repeat."""
    commands = [["HSET", f"d:{i}", "batch", f"b{number}", "version", version, "n", i, "rank", i % 100,
                 "text", " ".join(random.choices(WORDS, k=6))] for i in range(number * BATCH, (number + 1) * BATCH)]
    until(120, "a batch is written", lambda: isinstance(conn.pipeline([["MULTI"], *commands, ["EXEC"]])[-1], list))


class Traffic:
    """Rewrites batches, and checks that each search sees the whole of the latest one or a later one."""

    def __init__(self, node, batches):
        self.node, self.batches, self.written = node, batches, (0, 0)
        self.waits, self.problems, self.running = [], [], True
        self.threads = [threading.Thread(target=self.run, args=(step,), daemon=True) for step in (self.write, self.search)]
        for thread in self.threads:
            thread.start()

    def run(self, step):
        try:
            with self.node.conn(timeout=120) as conn:
                for count in itertools.takewhile(lambda _: self.running, itertools.count(1)):
                    step(conn, count)
        except (AssertionError, OSError) as error:
            self.problems.append(error)

    def write(self, conn, version):
        number = random.randrange(self.batches)
        write_batch(conn, number, version)
        self.written = number, version

    def search(self, conn, count):
        number, version = self.written
        last = self.batches * BATCH
        command, right = [((f"@batch:{{b{number}}} @version:[{version} +inf]", "LIMIT", 0, 0), [BATCH]),
                          (("*", "SORTBY", "n", "DESC", "NOCONTENT", "LIMIT", 0, 1), [last, b"d:%d" % (last - 1)])][count % 2]
        began = time.monotonic()
        reply = conn.do("FT.SEARCH", "i", *command)
        self.waits.append(time.monotonic() - began)
        expect(reply == right, command, reply)

    def continues(self, after):
        searches, version = len(self.waits), self.written[1]
        until(120, f"searches and batches continue {after}",
              lambda: self.problems or (len(self.waits) > searches + 20 and self.written[1] > version + 5))
        expect(not self.problems, after, self.problems)

    def stop(self):
        self.running = False
        for thread in self.threads:
            thread.join()


def info_number(node, name):
    return int(re.search(rb"\n%s:(\d+)" % name.encode(), node.do("INFO", "everything", timeout=60))[1])


@scenario(limit=3600, backends=("epoll",), heavy=True)
def searches_are_answered_during_batches_a_failover_a_split_and_an_alter(env):
    batches = env.scale(50, 1000)
    c = env.cluster(groups=1, log_mib=64).up()
    c.execute("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "batch", "TAG", "version", "NUMERIC", "n", "NUMERIC", "text", "TEXT")
    with c.leader_of("d:0").conn(timeout=120) as conn:
        for number in range(batches):
            write_batch(conn, number, 0)
    victim = c.leader_of("d:0")
    node = c.others(victim)[0]
    traffic = Traffic(node, batches)
    env.cleanup(traffic.stop)
    traffic.continues("at first")
    victim.kill()
    traffic.continues("after the failover")
    victim.start()
    c.execute("SYNOD", "GROUP", "SPLIT", 0, 8000, seconds=120)  # within an anchor, so that rows must move
    until(900, "the group splits", lambda: traffic.problems or len(node.status()["groups"]) == 2, pause=1)
    traffic.continues("after the split")
    c.execute("FT.ALTER", "i", "SCHEMA", "ADD", "rank", "NUMERIC")
    traffic.continues("after FT.ALTER")
    traffic.stop()
    waits = sorted(traffic.waits)
    print(f"# {len(waits)} searches beside {traffic.written[1]} batches: median {waits[len(waits) // 2] * 1e3:.0f} ms, "
          f"longest {waits[-1] * 1e3:.0f} ms", flush=True)
    reply = until(1800, "the new field is indexed",
                  lambda: None if isinstance(r := node.do("FT.SEARCH", "i", "@rank:[7 7]", "LIMIT", 0, 0, timeout=60), Err) else r)
    expect(reply == [batches * BATCH // 100], reply)
    expect(not any(info_number(n, "search_backfill_restarts") for n in c.nodes))


if __name__ == "__main__":
    sys.exit(main())
