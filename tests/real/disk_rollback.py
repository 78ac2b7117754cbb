#!/usr/bin/env python3
"""Disks that are rolled back to an older state, and the permanent loss of a majority's disks.

Usage: disk_rollback.py SYNOD
"""
import os
import shutil
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, scenario, until

KEYS = 300


def write(node, value, followers=0):
    """Writes all keys, and waits until this many followers have them on disk."""
    with node.conn() as c:
        replies = c.pipeline([("SET", f"k{i}", f"{value}{i}") for i in range(KEYS)])
        expect(replies == [b"OK"] * KEYS, "the writes returned", {str(r) for r in replies})
        if followers:
            until(30, "the followers have the writes", lambda: c.do("WAIT", followers, 1000) == followers)


def expect_all(node, value):
    with node.conn() as c:
        for i, reply in enumerate(c.pipeline([("GET", f"k{i}") for i in range(KEYS)])):
            expect(reply == f"{value}{i}".encode(), f"k{i} at node {node.number} is", reply)


@scenario(limit=90, real_timers=True, tag="ci")
def a_node_with_a_rolled_back_disk_rejoins_with_a_new_id_and_no_write_is_lost(env):
    """The only node with all writes is down, one node is rolled back, and the third lags. No node
    may serve stale data. All writes are readable once the first node returns.
    """
    c = env.cluster().up()
    current, rolled_back, lagging = c.nodes
    until(20, "the cluster map is written", lambda: all(n.status()["cluster"]["epoch"] for n in c.nodes))
    write(current, "old")
    rolled_back.kill()
    shutil.copytree(rolled_back.dir, rolled_back.dir + ".copy")
    rolled_back.start()
    c.wait_ready()
    lagging.kill()
    until(15, "the two remaining nodes accept writes", lambda: current.do("SET", "k0", "x") == b"OK" and all(
        g["leader"] in (1, 2) for g in current.status()["groups"]))
    write(current, "new")
    current.kill()
    rolled_back.kill()
    shutil.rmtree(rolled_back.dir)
    os.rename(rolled_back.dir + ".copy", rolled_back.dir)
    rolled_back.start()
    lagging.start()
    until(20, "the rolled-back node is rejected", lambda: "starts again, and waits" in rolled_back.log_text())
    expect(all(not g["leader"] or g["leader"] == 1 for g in lagging.status()["groups"]), "a rolled-back or lagging node leads a group")
    current.start()
    until(40, "the node joins with a new id; log: " + rolled_back.log_text()[-300:], lambda: rolled_back.status()["cluster"]["self"] == 4)
    c.wait_ready()
    for n in c.nodes:
        expect_all(n, "new")
    expect(any(name.startswith("aside-") for name in os.listdir(rolled_back.dir)), "the old data was not quarantined")
    rolled_back.kill()
    rolled_back.start()  # with its original arguments
    c.wait_ready()
    expect_all(rolled_back, "new")


@scenario(limit=90, real_timers=True)
def the_writes_of_a_node_that_was_set_back_to_when_it_was_alone_are_reported(env):
    c = env.cluster(nodes=1, groups=1, spares=2).up()
    (first,) = c.nodes
    write(first, "old")
    first.kill()
    shutil.copytree(first.dir, first.dir + ".copy")
    c.wait_ready([first.start()])
    others = [c.joined(c.newcomer(first).start()) for _ in range(2)]
    until(40, "the group has three voters", lambda: "the replicas are on nodes 1,2,3" in first.log_text())
    write(first, "new", followers=2)
    c.kill_all()
    shutil.rmtree(first.dir)
    os.rename(first.dir + ".copy", first.dir)
    c.wait_ready([first.start()])
    write(first, "alone")
    for n in others:
        n.start()
    until(40, "the node joins with a new id", lambda: first.status()["cluster"]["self"] == 4)
    c.wait_ready()
    expect_all(first, "new")
    expect("you can delete" not in first.log_text())
    until(10, "doctor names the writes", lambda: b"only in its old data" in first.do("SYNOD", "STATUS", "FINDINGS"))


@scenario(limit=90, tag="slow", real_timers=True)
def a_lone_survivor_is_recovered_and_replicates_its_data_to_new_nodes(env):
    c = env.cluster(spares=2).up()
    survivor = c.nodes[1]
    write(survivor, "v", followers=2)  # a majority need not include the survivor
    c.kill_all()
    for n in c.others(survivor):
        shutil.rmtree(n.dir)
    run = lambda *args: subprocess.run([c.synod, "group", "recover", survivor.dir, *args], capture_output=True, text=True, check=False)
    shown = run()
    expect(shown.returncode == 0 and len(shown.stdout.splitlines()) == 17, shown.stdout, shown.stderr)
    expect(run("99", "--in-place", "--yes").returncode != 0, "recovering an unknown group succeeded")
    done = run("all", "--in-place", "--yes")
    expect(done.returncode == 0, done.stdout, done.stderr)
    survivor.start()
    c.wait_ready([survivor])
    expect_all(survivor, "v")
    new = [c.newcomer(survivor).start() for _ in range(2)]
    for n in new:
        c.joined(n)
    until(40, "each group has three replicas", lambda: all(
        sum(r["role"] in ("leader", "follower") for r in g["replicas"]) == 3 for g in survivor.status()["groups"]))
    survivor.kill()
    c.wait_ready(new)
    expect_all(new[0], "v")
    expect(all(g.get("recovered_ms") for g in new[0].status()["groups"]), "the status no longer reports the unsafe recovery")


if __name__ == "__main__":
    sys.exit(main())
