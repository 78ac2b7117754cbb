#!/usr/bin/env python3
"""Searches of a large index, during batches of writes, a failover, a split, FT.ALTER and a full disk.

Usage: PYTHONPATH=tests/real search_large.py SYNOD [--long]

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
from harness import Err, Skip, expect, main, run, scenario, until

BATCH = 1000
WORDS = [f"w{i}" for i in range(20000)]


def write_batch(node, number, version):
    """One transaction gives all documents of a batch the same version. It is safe to repeat, and a
    failover may close its connection.
    """
    commands = [["HSET", f"d:{i}", "batch", f"b{number}", "version", version, "n", i, "rank", i % 100,
                 "text", " ".join(random.choices(WORDS, k=6))] for i in range(number * BATCH, (number + 1) * BATCH)]

    def attempt():
        with node.conn(timeout=120) as conn:
            return isinstance(conn.pipeline([["MULTI"], *commands, ["EXEC"]])[-1], list)
    until(120, "a batch is written", attempt)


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

    def write(self, _, version):
        number = random.randrange(self.batches)
        write_batch(self.node, number, version)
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


@scenario(limit=3600, backends=("epoll",), tag="background", real_timers=True)
def searches_are_answered_during_batches_a_failover_a_split_and_an_alter(env):
    batches = env.scale(50, 1000)
    c = env.cluster(groups=1, log_mib=64).up()
    c.execute("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "batch", "TAG", "version", "NUMERIC", "n", "NUMERIC", "text", "TEXT")
    leader = c.leader_of("d:0")
    for number in range(batches):
        write_batch(leader, number, 0)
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


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def deferred_documents_survive_abandoned_batches_and_a_full_disk(env):
    small = f"{env.dir}/small"
    os.mkdir(small)
    if run(["mount", "-t", "tmpfs", "-o", "size=400m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    c = env.cluster(nodes=1, groups=1, directory=f"{small}/c").up()
    node = c.nodes[0]
    c.execute("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "n", "NUMERIC", "text", "TEXT")

    def batch(number):
        return [["MULTI"], *(["HSET", f"d:{i}", "n", i, "text", "oak " + " ".join(random.choices(WORDS, k=40))]
                             for i in range(number * BATCH, (number + 1) * BATCH)), ["EXEC"]]

    def agrees():
        reply = node.do("FT.SEARCH", "i", "oak", "LIMIT", 0, 0, timeout=60)
        expect(reply == [node.do("DBSIZE")], reply, node.do("DBSIZE"))

    for number in range(3):  # a pooled client that times out, closes its connection and resends
        for _ in range(3):
            with node.conn() as conn:
                for command in [*batch(number), ["FT.SEARCH", "i", "oak"]]:
                    conn.send(*command)
        with node.conn(timeout=60) as conn:
            expect(isinstance(conn.pipeline(batch(number))[-1], list))
        agrees()
    with open(f"{small}/ballast", "wb") as ballast, node.conn(timeout=60) as conn:
        for number in itertools.count(3):
            if not isinstance(conn.pipeline(batch(number))[-1], list):
                break
            free = os.statvfs(small).f_bavail * os.statvfs(small).f_frsize
            os.posix_fallocate(ballast.fileno(), os.fstat(ballast.fileno()).st_size, free // 3)
        agrees()
        expect(conn.do("DEL", *(f"d:{i}" for i in range(BATCH))) == BATCH)
    agrees()
    c.restart_all()
    agrees()
    os.unlink(f"{small}/ballast")
    until(60, "the queue is empty", lambda: node.do("HSET", "d:0", "text", "oak") in (0, 1) and not info_number(node, "search_queue_bytes"))
    agrees()


if __name__ == "__main__":
    sys.exit(main())
