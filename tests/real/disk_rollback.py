#!/usr/bin/env python3
"""Disks that are rolled back to an older state, and the permanent loss of a majority's disks.

Usage: disk_rollback.py SYNOD
"""
import os
import shutil
import subprocess
import sys

sys.dont_write_bytecode = True  # the source tree stays as it is
from harness import expect, main, scenario, until

KEYS = 300


def write(node, value):
    with node.conn() as c:
        replies = c.pipeline([("SET", f"k{i}", f"{value}{i}") for i in range(KEYS)])
        expect(replies == [b"OK"] * KEYS, "the writes returned", {str(r) for r in replies})


def expect_all(node, value):
    with node.conn() as c:
        for i, reply in enumerate(c.pipeline([("GET", f"k{i}") for i in range(KEYS)])):
            expect(reply == f"{value}{i}".encode(), f"k{i} at node {node.number} is", reply)


@scenario(limit=90)
def a_disk_that_was_set_back_loses_nothing_and_its_node_joins_anew_by_itself(env):
    """The only node with all writes is down, one node is rolled back, and the third lags. No node
    may serve stale data. All writes are readable once the first node returns.
    """
    c = env.cluster().up()
    whole, back, lags = c.nodes
    write(whole, "old")
    back.kill()
    shutil.copytree(back.dir, back.dir + ".copy")
    back.start()
    c.wait_ready()
    lags.kill()
    until(15, "the two remaining nodes accept writes", lambda: whole.do("SET", "k0", "x") == b"OK" and all(
        g["leader"] in (1, 2) for g in whole.status()["groups"]))
    write(whole, "new")
    whole.kill()
    back.kill()
    shutil.rmtree(back.dir)
    os.rename(back.dir + ".copy", back.dir)
    back.start()
    lags.start()
    until(20, "the rolled-back node is rejected", lambda: "starts again, and waits" in back.said())
    expect(all(not g["leader"] or g["leader"] == 1 for g in lags.status()["groups"]), "a rolled-back or lagging node leads a group")
    whole.start()
    until(40, "the node joins with a new id; log: " + back.said()[-300:], lambda: back.status()["cluster"]["self"] == 4)
    c.wait_ready()
    for n in c.nodes:
        expect_all(n, "new")
    expect(any(name.startswith("aside-") for name in os.listdir(back.dir)), "the old data was not quarantined")
    back.kill()
    back.start()  # with its original arguments
    c.wait_ready()
    expect_all(back, "new")


@scenario(limit=90)
def a_survivor_alone_is_recovered_and_new_nodes_get_all_it_has(env):
    c = env.cluster(spares=2).up()
    survivor = c.nodes[1]
    write(survivor, "v")
    c.kill_all()
    for n in c.others(survivor):
        shutil.rmtree(n.dir)
    run = lambda *words: subprocess.run([c.synod, "group", "recover", survivor.dir, *words], capture_output=True, text=True, check=False)
    shown = run()
    expect(shown.returncode == 0 and len(shown.stdout.splitlines()) == 17, shown.stdout, shown.stderr)
    expect(run("99", "--yes").returncode != 0, "recovering an unknown group succeeded")
    done = run("all", "--yes")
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
