#!/usr/bin/env python3
"""A cluster of 80 processes. They need about 3 GB of memory and disk, and two cores that run no other
tests.
"""
import json
import random
import sys

from harness import Load, expect, main, run, scenario, until

NODES = 80
GROUPS = 32
OPTIONS = ["--profile", "small", "--slow-timers", "5", "--dead-node-timeout", "1h"]


def states(node):
    return {n["id"]: n["status"] for n in json.loads(node.do("SYNOD", "STATUS", timeout=60))["nodes"]}


def holders(node):
    """Returns the voters of each group, and whether all groups have a leader and stand still."""
    groups = json.loads(node.do("SYNOD", "STATUS", timeout=60))["groups"]
    return [{r["node"] for r in g["replicas"]} for g in groups], all(g["leader"] and "target" not in g for g in groups)


def grow(env):
    c = env.cluster(nodes=8, groups=GROUPS, replicas=3, spares=NODES - 8, log_mib=8)
    for n in c.nodes:
        n.extra = OPTIONS
        n.start()
    c.wait_ready(seconds=120)
    while len(c.nodes) < NODES:
        for n in [c.newcomer() for _ in range(8)]:
            n.extra = OPTIONS
            n.start()
        until(300, f"{len(c.nodes)} nodes serve", lambda: list(states(c.nodes[0]).values()) == ["up"] * len(c.nodes), pause=1)
    for n in c.nodes:
        n.id = until(60, f"node {n.number} reports its id", lambda n=n: n.status()["cluster"]["self"])
    return c


def check_views(env, c):
    """The commands that list or visit all nodes cover the nodes beyond the 64th."""
    last = c.nodes[-1]
    expect(len(last.topology("NODES").splitlines()) == NODES, "CLUSTER NODES lacks nodes")
    listed = run([env.synod, "node", "list", "--at", f"{last.host}:{last.port}"], timeout=120, check=True).stdout
    expect(all(f":{n.port}" in listed for n in c.nodes), listed)
    subscribers = [n.conn(60) for n in c.nodes]
    for s in subscribers:
        expect(s.do("SUBSCRIBE", "all")[2] == 1)
    expect((count := last.do("PUBLISH", "all", "hello", timeout=60)) == NODES, count, "subscribers")
    for s in subscribers:
        expect(s.reply() == [b"message", b"all", b"hello"])
        s.close()


@scenario(limit=600, backends=("epoll",), tag="background", real_timers=True)
def eighty_nodes_serve_through_each_node_and_survive_kills(env):
    c = grow(env)
    first = c.nodes[0]

    def is_spread():
        voters, still = holders(first)
        return still and len(set().union(*voters)) >= NODES - 8 and voters
    with Load(c.nodes, threads=4, pause=0.05, reconnect_every=10) as load:
        voters = until(600, "nearly all nodes have a replica", is_spread, pause=1)
        for n in c.nodes:
            expect((reply := c.execute("MSET", f"a{n.id}", n.id, f"b{n.id}", n.id, node=n, seconds=120)) == b"OK", reply)
        check_views(env, c)
        # No group may lose two voters, so later moves must not begin.
        expect(c.execute("SYNOD", "SET", "moves-max", 0, seconds=120) == b"OK")
        voters = until(300, "the moves have ended", is_spread, pause=1)
        victims = set()
        for n in [c.nodes[-1], *random.Random(env.options.seed).sample(c.nodes[1:], NODES - 1)]:
            if len(victims) < 8 and not any(n.id in v and v & victims for v in voters):
                victims.add(n.id)
        for victim in victims:
            c.by_id(victim).kill()
        until(300, "the killed nodes are down", lambda: {i for i, s in states(first).items() if s == "down"} == victims, pause=1)
        c.wait_ready([first], seconds=120)
        load.wait_progress(100, seconds=300)
        for victim in victims:
            c.by_id(victim).start()
        until(300, "all nodes serve again", lambda: set(states(first).values()) == {"up"}, pause=1)
    load.check(c.nodes[-1], at_least=100)
    for n, reader in zip(c.nodes, reversed(c.nodes)):
        values = c.execute("MGET", f"a{n.id}", f"b{n.id}", node=reader, seconds=120)
        expect(values == [b"%d" % n.id] * 2, f"node {reader.id} reads", values, f"from node {n.id}")
    c.expect_equal_digests(seconds=120)
    expect((most := max(n.memory() for n in c.nodes)) < 128 << 20, f"a node uses {most >> 20} MiB")


if __name__ == "__main__":
    sys.exit(main())
