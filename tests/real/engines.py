#!/usr/bin/env python3
"""Dask (examples/dask) computes over a database snapshot while the data changes and a node dies.

Usage: engines.py SYNOD [--long]
"""
import json
import os
import random
import re
import subprocess
import sys
import threading
from collections import Counter

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import ThreadGroup, Err, Skip, die_with_parent, expect, main, run, scenario, until
from snapshot_read import execute, read

PROGRAM = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../examples/dask/sections.py")
PACKAGE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../python")
SECTIONS = ["admin", "devel", "libs", "net", "text/odd name"]


def needs_dask():
    if run([sys.executable, "-c", "import distributed, redis"]).returncode != 0:
        raise Skip("Dask is not installed (tools/deps --ci)")


def package(i):
    needs = ", ".join(f"lib{j} (>= {j}.0) | other{j}" for j in range(1, 6) if i % (j + 1) == 0)
    return {"Section": SECTIONS[i * i % len(SECTIONS)], "Installed-Size": str(i * 7 % 1000), **({"Depends": needs} if needs else {})}


def expected_result(packages):
    """Computes the expected result with a plain loop."""
    count, size, needed = Counter(), Counter(), Counter()
    for p in packages:
        count[p["Section"]] += 1
        size[p["Section"]] += int(p["Installed-Size"])
        needed.update(part.split(" ")[0] for part in p.get("Depends", "").split(", ") if part)
    order = lambda counter: sorted(counter.items(), key=lambda item: (-item[1], item[0]))
    return {"sections": [[s, n, size[s]] for s, n in order(count)], "needed": [[n, by] for n, by in order(needed)]}


def loaded(env, count):
    """Starts a cluster with `count` packages and one unrelated key. Returns (cluster, expected
    result).
    """
    c = env.cluster(groups=8).up()
    packages = [package(i) for i in range(count)]
    with c.nodes[0].conn() as conn:
        for at in range(0, count, 500):
            replies = conn.pipeline([("HSET", f"pkg:{i}", *(w for pair in packages[i].items() for w in pair)) for i in range(at, min(at + 500, count))])
            expect(all(isinstance(r, int) for r in replies), replies[:3])
        expect(conn.do("SET", "other:1", "x") == b"OK")
    return c, expected_result(packages)


class Changes(ThreadGroup):
    """Updates, deletes and adds packages for the duration of a `with` block."""

    def __init__(self, c, count):
        self.c, self.count, self.done, self.stopping = c, count, 0, threading.Event()
        self.threads = [threading.Thread(target=self.run, args=(i,), daemon=True) for i in range(2)]

    def run(self, seed):
        choose, conn = random.Random(seed), None
        while not self.stopping.is_set():
            i = choose.randrange(self.count)
            change = choose.choice([("HSET", f"pkg:{i}", "Section", "changed", "Installed-Size", 10**6, "Depends", "changed"),
                                    ("DEL", f"pkg:{i}"), ("HSET", f"pkg:new{i}", "Section", "new", "Installed-Size", 1)])
            try:
                conn = conn or choose.choice([n for n in self.c.nodes if n.alive()]).conn()
                self.done += not isinstance(conn.do(*change), Err)
            except OSError:
                conn = None

    def wait_progress(self, by):
        before = self.done
        until(20, f"{by} more changes are acknowledged", lambda: self.done >= before + by)


def start(env, c, *more):
    command = [sys.executable, PROGRAM, "--at", f"127.0.0.1:{c.nodes[0].port}", "--json", "--splits", "48", "--top", "1000", *more]
    p = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, preexec_fn=die_with_parent)
    env.cleanup(p.kill)
    return p


def answer(p):
    out, output = p.communicate(timeout=60)
    expect(p.returncode == 0, f"sections.py exited with {p.returncode}:", output[-1500:])
    return json.loads(out)


def listening(pid):
    """Returns the addresses that a process and its children listen on."""
    import psutil  # a dependency of Dask
    top = psutil.Process(pid)
    return {conn.laddr.ip for p in (top, *top.children(recursive=True)) for conn in p.connections() if conn.status == psutil.CONN_LISTEN}


def expect_same(result, expected, what):
    for part, value in expected.items():
        expect(result[part] == value, f"{part} do not match {what}: {str(result[part])[:300]}; expected {str(value)[:300]}")


@scenario(limit=90, backends=("epoll",), tag="slow")
def dask_matches_a_plain_loop_while_the_data_changes(env):
    needs_dask()
    count = env.scale(3000, 20000)
    c, before = loaded(env, count)
    name = execute(c, "SNAPSHOT", "CREATE").decode()
    with Changes(c, count) as changes:
        changes.wait_progress(200)
        p = start(env, c, "--snapshot", name)
        while (output := p.stderr.readline()) and not output.startswith("1 of "):
            pass
        addresses = listening(p.pid)
        result = answer(p)
        expect(addresses and addresses <= {"127.0.0.1"}, "Dask listens on", addresses)
        expect_same(result, before, "the loaded data")
        kept = read(c, name, splits=8, count=500)
        packages = [dict(zip(*[iter(w.decode() for w in flat)] * 2)) for key, (_, flat) in kept.items() if key.startswith(b"pkg:")]
        expect_same(result, expected_result(packages), "a loop over the snapshot")
        expect(result["answers_elsewhere"] == 0 and result["splits"] >= 8, result["answers_elsewhere"], result["splits"])
        later = answer(start(env, c))
    expect(later["sections"] != before["sections"] and later["snapshot"] != name, "a later snapshot lacks the changes")
    names = [row[1] for row in execute(c, "SNAPSHOT", "LIST")]
    expect(names == [name.encode()], "only the snapshot passed with --snapshot should remain:", names)


@scenario(limit=90, backends=("epoll",), tag="slow", real_timers=True)
def dask_continues_when_a_node_dies(env):
    """The node is paused before the first task and killed after it. Some tasks are then waiting for
    the node, and others have yet to contact it.
    """
    needs_dask()
    count = env.scale(3000, 20000)
    c, before = loaded(env, count)
    p = start(env, c)
    output = p.stderr.readline()
    expect(output == "0 of 48 splits\n", "unexpected progress line before the first split:", output)
    with Changes(c, count) as changes:
        changes.wait_progress(20)
        c.nodes[0].pause()  # the node passed with --at
        output = p.stderr.readline()
        expect(output == "1 of 48 splits\n", "unexpected progress line after the first split:", output)
        c.nodes[0].kill()
        result = answer(p)
    expect_same(result, before, "the loaded data")
    # With one group, the node is the only leader, which readers try last.
    expect(result["answers_elsewhere"] > 0 or c.groups == "auto", "no split was read from a fallback node")
    c.wait_ready(c.nodes[1:])
    expect(execute(c, "SNAPSHOT", "LIST") == [], "the snapshot was not dropped")


@scenario(backends=("epoll",), real_timers=True)
def a_split_resumes_at_its_cursor_when_its_node_dies(env):
    needs_dask()
    sys.path.insert(0, PACKAGE)
    from synod import Snapshot
    c, _ = loaded(env, 2000)
    with Snapshot(f"127.0.0.1:{c.nodes[2].port}") as snapshot:
        split = snapshot.splits(1)[0]
        expected = [key for batch, _ in split.batches() for key, _, _ in batch]
        expect(len(expected) > 100 and len(set(expected)) == len(expected), f"{len(expected)} keys of a split")
        walk = split.batches(count=9)
        batch, first_node = next(walk)
        next(n for n in c.nodes if f"{n.host}:{n.port}" == first_node).kill()
        got, others = [key for key, _, _ in batch], set()
        for batch, other in walk:
            got += [key for key, _, _ in batch]
            others.add(other)
    expect(got == expected and first_node not in others, f"{len(got)} keys of {len(expected)}, {len(set(got))} different; from {first_node}, then {others}")


@scenario(backends=("epoll",))
def a_snapshot_has_a_short_lease_that_a_thread_renews(env):
    sys.path.insert(0, PACKAGE)
    from synod import Snapshot
    c = env.cluster(groups=4).up()

    def lease_ms(name):
        row = execute(c, "SNAPSHOT", "INFO", name)
        return dict(zip(row[::2], row[1::2]))[b"ttl-ms"]

    def renewals():
        return int(re.search(rb"snapshot\|renew:calls=(\d+)", c.nodes[0].do("INFO", "commandstats"))[1])
    with Snapshot(f"127.0.0.1:{c.nodes[0].port}", lease_s=12) as snapshot:
        expect(lease_ms(snapshot.id) <= 15000, "the lease is too long")
        until(30, "the thread renews the lease", lambda: renewals() >= 3)


@scenario(limit=120, backends=("epoll",), tag="slow")
def the_dask_example_reports_errors_without_a_traceback(env):
    needs_dask()
    c, _ = loaded(env, 20)
    at = f"127.0.0.1:{c.nodes[0].port}"
    for args, text in ((["--at", "127.0.0.1:1"], "Connection refused"), (["--at", at, "--by", "Sektion"], "20 hashes that match pkg:* has a field Sektion"),
                       (["--at", at, "--match", "none:*"], "no hash matches none:*"), (["--at", at, "--splits", "9999"], "splits must be 1 to 4096"),
                       (["--at", at, "--snapshot", "x"], "16 hexadecimal")):
        done = run([sys.executable, PROGRAM, *args])
        last = done.stderr.splitlines()[-1:]
        expect(done.returncode == 1 and last and last[0].startswith("sections.py: ") and text in last[0] and "Traceback" not in done.stderr,
               args, done.returncode, done.stderr[-600:])
    done = run([sys.executable, "-S", PROGRAM])  # -S hides the installed packages
    expect(done.returncode == 1 and "pip install distributed redis" in done.stderr, done.stderr)
    expect(execute(c, "SNAPSHOT", "LIST") == [], "a failed run left its snapshot behind")


if __name__ == "__main__":
    sys.exit(main())
