#!/usr/bin/env python3
"""Change feeds together with imports, jobs, restores and unsafe recovery. `make test JOB=feed` runs it.

Usage: PYTHONPATH=tests/real feed_tools.py SYNOD
"""
import os
import shutil
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, run, scenario, until
from restore import backed_up_cluster, delete, restore_with_groups, wait_point

STREAM = "__feed__:f"


def create(c, *options):
    expect(c.execute("FEED", "CREATE", "f", "MATCH", "*", *options) == b"OK")


def caught_up(c):
    """Returns the events, once a marker covers the writes that were acknowledged before the call."""
    seconds, microseconds = c.execute("TIME")
    now_ms = int(seconds) * 1000 + int(microseconds) // 1000

    def check():
        entries = [dict(zip(f[::2], f[1::2])) for _, f in c.execute("XRANGE", STREAM, "-", "+")]
        return any(e.get(b"snapshot") == b"done" and int(e[b"time"]) > now_ms for e in entries) and entries
    return [e for e in until(60, "a marker arrives", check) if b"key" in e]


def copy_of(events):
    copy = {}
    for e in events:
        if e.get(b"fields") != b"changed":
            copy[e[b"key"]] = e.get(b"value", {})
        if e[b"type"] == b"hash":
            copy[e[b"key"]].update({name[1:]: value for name, value in e.items() if name[:1] == b"+"})
        elif e[b"type"] == b"none":
            del copy[e[b"key"]]
    return copy


@scenario(limit=120)
def imports_long_commands_and_the_output_of_jobs_are_events(env):
    c = env.cluster(groups=4).up()
    at, dump = ("--at", f"{c.any().host}:{c.any().port}"), os.path.join(env.dir, "dump.rdb")
    large = {b"f%d" % i: b"%0100d" % i for i in range(30000)}
    data = {b"string": b"1", b"small": {b"n": b"2"}, b"large": large}
    c.execute("SET", "string", 1)
    c.execute("HSET", "small", "n", 2)
    c.execute("HSET", "large", *(x for pair in large.items() for x in pair))
    run([env.synod, "export", dump, *at], check=True)
    c.execute("FLUSHALL")
    create(c)
    run([env.synod, "import", dump, *at], check=True)
    expect(copy_of(caught_up(c)) == data, "the import is incomplete")

    expect(c.execute("RESTORE", "restored", 0, c.execute("DUMP", "large")) == b"OK")
    expect(c.execute("COPY", "large", "copied") == 1)
    expect(c.execute("HSET", "long", *(x for pair in large.items() for x in pair)) == len(large))
    source = os.path.join(env.dir, "job.lua")
    with open(source, "w", encoding="ascii") as out:
        out.write("function map(key, h, emit) emit('n', tonumber(h.n)) end")
    run([env.synod, "job", "run", source, "--match", "small", "--reduce", "sum", "--into", "sum:", *at], check=True)
    data.update({b"restored": large, b"copied": large, b"long": large, b"sum:n": b"2"})
    events = caught_up(c)
    expect(copy_of(events) == data, "these keys differ:", [k for k, v in data.items() if copy_of(events).get(k) != v])
    expect(next(e for e in events if e[b"key"] == b"restored")[b"op"] == b"restore")


@scenario(limit=120, real_timers=True)
def a_restored_cluster_has_no_feeds_and_can_create_them(env):
    target = [os.path.join(env.dir, "backup")]
    c = backed_up_cluster(env, target, groups=4).up()
    create(c)
    data = {b"k%d" % i: b"%0200d" % i for i in range(300)}
    expect(c.execute("MSET", *(x for pair in data.items() for x in pair)) == b"OK")
    caught_up(c)
    point = wait_point(c)
    delete(c)
    restore_with_groups(env, c, target, point, 3)
    expect(c.execute("FEED", "LIST") == [] and str(c.execute("XLEN", STREAM)).startswith("NOFEED"))
    rows = sum(d[-1] for d in c.any().digests().values())
    expect(rows < len(data) + 20, f"{rows} rows were restored for {len(data)} keys")
    create(c, "SNAPSHOT")
    expect(copy_of(caught_up(c)) == data)


@scenario(limit=120, real_timers=True)
def an_unsafe_recovery_ends_a_feed_with_an_error(env):
    c = env.cluster(groups=2).up()
    create(c)
    caught_up(c)
    c.kill_all()
    c.nodes = c.nodes[:1]
    run([env.synod, "group", "recover", c.nodes[0].dir, "all", "--in-place", "--yes"], check=True)
    c.wait_ready([c.nodes[0].start()])
    until(60, "readers get an error", lambda: str(c.execute("XREAD", "STREAMS", STREAM, "$")).startswith("FEEDGAP"))


@scenario(limit=120, real_timers=True)
def a_start_from_disk_copies_ends_the_old_feeds_with_an_error(env):
    c = env.cluster(groups=2).up()
    create(c)
    c.kill_all()
    for n in c.nodes:
        shutil.copytree(n.dir, n.dir + ".copy")
    c.up().execute("SET", "lost", 1)
    expect(copy_of(caught_up(c)) == {b"lost": b"1"}, "an ordinary restart must keep the feed")
    c.kill_all()
    for n in c.nodes:
        shutil.rmtree(n.dir)
        os.rename(n.dir + ".copy", n.dir)
    c.wait_ready([n.start("--restored-from-backup") for n in c.nodes])
    until(60, "readers get an error", lambda: str(c.execute("XREAD", "STREAMS", STREAM, "$")).startswith("FEEDGAP"))
    expect(c.execute("FEED", "DROP", "f") == b"OK")
    create(c)
    c.execute("SET", "new", 1)
    expect(copy_of(caught_up(c)) == {b"new": b"1"})


if __name__ == "__main__":
    sys.exit(main(__doc__))
