#!/usr/bin/env python3
"""Two data nodes and a witness.

Usage: witness.py SYNOD [--long]
"""
import os
import re
import shutil
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Load, expect, main, scenario, until

MB = 1 << 20
WITNESS_LOG = 6 * 64 * MB  # four full WAL segments, the current one and a spare


def two_and_a_witness(env):
    """Nodes 1 and 2 bootstrap the cluster, and node 3 joins as the witness of all groups."""
    c = env.cluster(nodes=2, spares=1, groups=8, log_mib=64)
    c.up()
    w = c.newcomer()
    w.extra = ["--witness"]
    c.joined(w.start())
    c.settled({1: (8, 8), 2: (8, 8), 3: (8, 8)})
    roles = {r["role"] for g in c.nodes[0].status()["groups"] for r in g["replicas"] if r["node"] == w.id}
    expect(roles == {"witness"}, "node 3 has the roles", roles)
    return c, w


def row_of(n, node_id):
    return next(r for r in n.status()["nodes"] if r["id"] == node_id)


def expect_shown_as_witness(c, w):
    expect([r["id"] for r in c.any().status()["nodes"] if r["witness"]] == [w.id], "the status lists the wrong witnesses")
    slots = c.nodes[0].topology("SLOTS")
    expect(all(node[1] != w.port for row in slots for node in row[2:]), "clients are sent to the witness:", slots)
    listing = c.nodes[0].topology("NODES").decode()
    ports = sorted(int(port) for port in re.findall(r":(\d+)@", listing))
    expect(ports == sorted(n.port for n in c.nodes[:2]), "CLUSTER NODES must list the two data nodes only:", listing)
    expect(w.do("SYNOD", "DIGEST") == b"", "the witness reports data")


@scenario(limit=120, real_timers=True)
def two_nodes_and_a_witness_survive_killing_any_one(env):
    c, w = two_and_a_witness(env)
    expect_shown_as_witness(c, w)
    with Load(c.nodes, pause=0.001) as load:
        load.wait_progress(200)
        for n in (c.leader_of("a"), *(c.nodes[:2]), w):
            n.kill()
            load.nodes = c.others(n)
            load.wait_progress(100)
            n.start()
            c.wait_ready()
            load.nodes = c.nodes
            load.wait_progress(100)
    load.check(w)
    c.expect_equal_digests(40)
    print(f"# longest stall {load.stall:.2f} s", flush=True)


@scenario(limit=180, backends=("epoll",), tag="background", real_timers=True)
def a_witness_stays_small(env):
    c, w = two_and_a_witness(env)
    value = os.urandom(1 * MB)
    with c.nodes[0].conn(60) as conn:
        for i in range(700):
            expect(conn.do("SET", f"large:{i}", value) == b"OK")
    until(30, "the witness truncates its WAL", lambda: row_of(w, w.id)["wal_bytes"] <= WITNESS_LOG)
    sizes = {i: (row_of(c.any(), i)["disk_bytes"], row_of(c.any(), i)["wal_bytes"]) for i in (1, 2, 3)}
    print("# store and WAL, MB:", {i: (d // MB, l // MB) for i, (d, l) in sizes.items()}, flush=True)
    expect(sizes[3][0] < MB and sizes[1][0] > 100 * MB, "unexpected (store, WAL) bytes:", sizes)
    c.nodes[0].kill()
    expect(c.execute("GET", "large:699", node=w) == value)


@scenario(limit=180, backends=("epoll",), tag="slow", real_timers=True)
def the_witness_preserves_the_writes_of_a_lost_disk(env):
    """Node 2 is down while node 1 and the witness acknowledge writes. Then node 1 loses its disk
    and node 2 returns.
    """
    c, w = two_and_a_witness(env)
    first, second, _ = c.nodes
    with Load([first, w], pause=0.001) as load:
        load.wait_progress(200)
        second.kill()
        load.wait_progress(2000, seconds=60)
    first.kill()
    shutil.rmtree(first.dir)
    second.start()
    c.wait_ready([second, w])
    load.check(second, at_least=2000)

    c.joined(first.start(), seconds=60)
    c.settled({first.id: (8, 8), 2: (8, 8), 3: (8, 8)})
    load.check(first, at_least=2000)
    c.expect_equal_digests(40)


if __name__ == "__main__":
    sys.exit(main())
