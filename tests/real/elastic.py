#!/usr/bin/env python3
"""Clusters that grow, shrink, repair themselves and split groups under load.

Usage: elastic.py SYNOD [--long]

Every scenario ends by checking that no acknowledged write is lost. Durations are only printed,
unless a client stalls for longer than STALL. Scenarios that hardly depend on I/O run on one
backend.
"""
import os
import shutil
import socket
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Load, expect, join_args, main, refused, scenario, until

# maximum seconds between a writer's acknowledged writes; an election takes a tenth of that
STALL = 9.0
THREE = {i: (16, 16) for i in (1, 2, 3)}


def shares(*ids, groups=16, replicas=3):
    """Returns {node id: (min, max) replicas} for a balanced cluster, within the placement
    tolerance.
    """
    fair = groups * replicas / len(ids)
    return {i: (int(fair * 0.8), min(groups, int(fair * 1.2) + 1)) for i in ids}


def finish(c, load, reader=None):
    """Checks after the load that no write is lost, the replicas are equal, and no writer stalled
    for too long.
    """
    load.check(reader or c.any())
    c.expect_equal_digests(seconds=40)
    expect(load.stall < STALL, f"a writer stalled for {load.stall:.1f} s: {load.replies}")


def node_state(c, node_id):
    return next((n["status"] for n in c.any().status()["nodes"] if n["id"] == node_id), "not listed")


# ---- growing ----

@scenario(limit=90, tag="ci")
def a_fourth_node_joins_under_load_and_takes_its_share(env):
    c = env.cluster(spares=1).up()
    with Load(c.nodes, pause=0.001) as load:
        load.wait_progress(200)
        before = load.rate(1.5)
        count, began = load.count(), time.monotonic()
        n = c.joined(c.newcomer().start())
        c.settled(shares(1, 2, 3, 4))
        took = time.monotonic() - began
        during = (load.count() - count) / took
        load.nodes = [*c.nodes]
        load.wait_progress(50)
    print(f"# joined and balanced in {took:.1f} s; {before:.0f} writes/s before, {during:.0f} meanwhile ({100 * during / before:.0f} %); "
          f"longest stall {load.stall:.2f} s", flush=True)
    expect(n.id == 4, "the new node's id is", n.id)
    finish(c, load, n)


@scenario(limit=90, backends=("epoll",), tag="slow", real_timers=True)
def one_node_alone_grows_to_three_and_its_groups_to_three_replicas(env):
    c = env.cluster(nodes=1, spares=2)
    first = c.nodes[0]
    c.up()
    with Load([first], pause=0.001) as load:
        load.wait_progress(200)
        for _ in range(2):
            c.joined(c.newcomer(first).start())
        c.settled(THREE)
        load.wait_progress(50)
        first.kill()
        load.nodes = c.nodes[1:]
        load.wait_progress(50)
        first.start()
        c.wait_ready()
    finish(c, load, c.nodes[2])


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def a_node_that_cannot_join_logs_the_cause_and_retries(env):
    """With two of three nodes down, the cluster cannot assign a node id. The test also tries three
    wrong addresses: a closed port, an HTTP server and a client port.
    """
    c = env.cluster(spares=2).up()
    a, b, d = c.nodes
    wrong = c.newcomer(a)
    c.nodes.remove(wrong)
    wrong.dir, wrong.log_path = wrong.dir + "wrong", wrong.log_path + "wrong"
    # a client port; the error takes a while, so this node runs in the background
    wrong.start_args = join_args(f"{a.host}:{a.port}")
    wrong.start()
    with Load([a], pause=0.002) as load:
        load.wait_progress(50)
        n = c.newcomer(a)
        listener = socket.create_server(("127.0.0.1", 0))
        http_server = threading.Thread(target=serve_http, args=(listener,), daemon=True)
        http_server.start()
        env.cleanup(listener.close)
        for where, text in ((f"127.0.0.1:{n.port + 1000}", "onnection refused"), (f"127.0.0.1:{listener.getsockname()[1]}", "synod's peer protocol")):
            n.start_args = join_args(where)
            n.start()
            until(20, f"the log explains why joining through {where} fails", lambda where=where, text=text: has_log_line(n, f"seed {where} ", text))
            reply = n.do("GET", "a")
            expect(isinstance(reply, Err) and reply.startswith("CLUSTERDOWN"), "a node that has not joined replied", reply)
            expect(isinstance(n.do("PING"), Err), "a node that has not joined replied to PING")
            expect(n.alive(), "the node exited:", n.log_text()[-300:])
            n.kill()
        b.kill(), d.kill()
        n.start_args = join_args(a.peer)
        n.start()
        until(40, "the log shows that the node waits for a majority", lambda: has_log_line(n, "CLUSTERDOWN", "; retrying") or has_log_line(n, "UNKNOWN", "; retrying"))
        expect(n.status()["cluster"]["state"] == "joining", n.status())
        b.start(), d.start()
        c.wait_ready([a, b, d], seconds=40)
        c.joined(n, seconds=40)
        c.settled(shares(1, 2, 3, 4))
        load.wait_progress(50)
    until(40, f"the log explains why joining through a client port fails: {wrong.log_text()[-300:]}",
          lambda: has_log_line(wrong, "not its client address") or has_log_line(wrong, "synod's peer protocol"))
    load.check(n)
    c.expect_equal_digests()


def has_log_line(node, *texts):
    """Returns true if one line of the node's log contains all `texts`."""
    return any(all(t in line for t in texts) for line in node.log_text().splitlines())


def serve_http(listener):
    while True:
        try:
            conn, _ = listener.accept()
        except OSError:
            return
        with conn:
            conn.recv(100)
            conn.sendall(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")


@scenario(limit=90, backends=("uring",), tag="slow", real_timers=True)
def a_node_killed_while_it_joins_joins_as_the_same_node(env):
    c = env.cluster(spares=2).up()
    with Load(c.nodes, pause=0.002) as load:
        load.wait_progress(50)
        # ensures that the cluster map is written
        expect(c.execute("SYNOD", "SET", "moves-max", 4) == b"OK")
        n = c.newcomer()
        # without a majority, the node dies before its join request gets a reply
        for other in c.nodes[1:3]:
            other.pause()
        n.start()
        until(20, "the node has opened its data directory", lambda: "serves clients" in n.log_text())
        refused(n.command(), "in use by another process", str(n.process.pid))
        time.sleep(0.3)
        n.kill()
        for other in c.nodes[1:3]:
            other.resume()
        # the cluster map may list the node by now; if not, the node sends its request again
        for _ in range(20):
            if any(m["id"] == 4 for m in c.any().status()["nodes"]):
                break
            time.sleep(0.1)
        n.start()
        for i in range(env.scale(5, 20)):
            time.sleep(env.rng.random() * 0.15 * (i + 1))
            n.kill()
            n.start()
        c.joined(n)
        c.settled(shares(1, 2, 3, 4))
        expect(n.id == 4, "the node joined with id", n.id)
        n.kill()
        n.start_args = []  # a node that has joined needs no --seeds any more
        n.start()
        c.joined(n)
        expect(n.id == 4, "after a restart without --seeds the node's id is", n.id)
        m = c.joined(c.newcomer(n).start())
        expect(m.id == 5, "the next node's id is", m.id)
        c.settled(shares(1, 2, 3, 4, 5))
    finish(c, load, m)


# ---- shrinking ----

@scenario(limit=90)
def a_node_is_drained_and_removed_under_load_and_exits(env):
    c = env.cluster(nodes=4, replicas=3).up()
    victim = env.rng.choice(c.nodes)
    rest = c.others(victim)
    with Load(c.nodes, pause=0.001) as load:
        load.wait_progress(200)
        reply = c.execute("SYNOD", "NODE", "REMOVE", victim.id, node=rest[0])
        expect(isinstance(reply, Err) and reply.startswith("REFUSED") and "drain" in reply, "removing a node that has replicas returned", reply)
        began = time.monotonic()
        expect(c.execute("SYNOD", "NODE", "DRAIN", victim.id) == b"OK")
        c.settled({n.id: (16, 16) for n in rest} | {victim.id: (0, 0)})
        took = time.monotonic() - began
        until(20, "the drained node has no replica left", lambda: not victim.digests())
        expect(node_state(c, victim.id) == "draining", "the node's state is", node_state(c, victim.id))
        load.wait_progress(50)  # the load also goes through the empty node
        expect(c.execute("SYNOD", "NODE", "REMOVE", victim.id, node=rest[0]) == b"OK")
        victim.kill_after_removal()
        load.nodes = rest
        load.wait_progress(50)
        print(f"# drained in {took:.1f} s; longest stall {load.stall:.2f} s", flush=True)
        victim.start_args = []
        expect(victim.start().ended(20) == 1, "a removed node without seeds does not exit with status 1")
        last = victim.log_text().strip().splitlines()[-1]
        expect("removed" in last, "a removed node that was restarted logged:", last)
        expect(all(n["id"] != victim.id for n in rest[0].status()["nodes"]), "a removed node is still listed:", rest[0].status()["nodes"])
        shutil.rmtree(victim.dir)
        victim.start_args = None
        c.joined(victim.start())
        expect(victim.id == 5, "an empty directory at its address joined as", victim.id)
        c.settled(shares(*(n.id for n in c.nodes)))
    finish(c, load, victim)


@scenario(limit=60, backends=("uring",), tag="slow", real_timers=True)
def changes_that_would_endanger_data_are_rejected(env):
    c = env.cluster(spares=1).up()
    with Load(c.nodes, threads=2, pause=0.002) as load:
        load.wait_progress(50)
        for word in ("DRAIN", "REMOVE"):
            reply = c.execute("SYNOD", "NODE", word, 2)
            expect(isinstance(reply, Err) and reply.startswith("REFUSED"), f"{word} of one node of three returned", reply)
        n = c.joined(c.newcomer().start())
        c.settled(shares(1, 2, 3, 4))
        down = c.nodes[1]
        down.kill()
        load.nodes = c.others(down)
        until(20, "the cluster map marks the node as down", lambda: any("node 2 is down" in m.log_text() for m in c.nodes))
        for victim in (1, 4):
            reply = c.execute("SYNOD", "NODE", "DRAIN", victim)
            expect(isinstance(reply, Err) and reply.startswith("REFUSED"), f"DRAIN of node {victim} while another is down returned", reply)
        for args in (("NODE", "DRAIN", 9), ("NODE", "DRAIN", 0), ("NODE", "DRAIN", "x"), ("NODE", "DRAIN"), ("GROUP", "SPLIT", 99),
                     ("GROUP", "SPLIT", 0, 0), ("GROUP", "SPLIT", 0, 16384), ("GROUP", "MOVE", 0, 1, 1), ("GROUP", "MOVE", 0, 9, 4),
                     ("GROUP", "TRANSFER", 0, 9), ("SET", "replicas", 0), ("SET", "dead-node-timeout-ms", 10), ("SET", "nosuch", 1), ("MAP", "BOOT")):
            reply = c.execute("SYNOD", *args)
            expect(isinstance(reply, Err), args, "returned", reply)
        down.start()
        c.wait_ready()
        until(20, "all nodes are up", lambda: all(m["status"] == "up" for m in n.status()["nodes"]))
    finish(c, load, n)


# ---- repair ----

@scenario(limit=120, backends=("uring",), tag="slow", real_timers=True)
def a_killed_node_is_replaced_after_the_dead_node_timeout_and_can_return(env):
    c = env.cluster(nodes=4, replicas=3).up()
    victim = env.rng.choice(c.nodes)
    rest = c.others(victim)
    expect(c.execute("SYNOD", "SET", "dead-node-timeout-ms", 5000) == b"OK")
    c.settled(shares(1, 2, 3, 4))
    with Load(rest, pause=0.001) as load:
        load.wait_progress(200)
        began = time.monotonic()
        victim.kill()
        c.settled({n.id: (16, 16) for n in rest} | {victim.id: (0, 0)})
        print(f"# replaced {time.monotonic() - began:.1f} s after its death", flush=True)
        until(20, "the node is marked dead", lambda: node_state(c, victim.id) == "dead")
        load.wait_progress(50)
        victim.start()
        c.wait_ready([victim])
        c.settled(shares(*(n.id for n in c.nodes)))
        until(20, "the node drops the replicas that were replaced", lambda: "leaves this node" in victim.log_text())
        until(20, "the node is up", lambda: node_state(c, victim.id) == "up")
        load.wait_progress(50)
    print(f"# longest stall {load.stall:.2f} s", flush=True)
    finish(c, load, victim)


@scenario(limit=90, backends=("epoll",), tag="slow", real_timers=True)
def a_new_node_that_dies_during_rebalancing_is_replaced(env):
    """The node dies as a learner in some groups and a voter in others. No group may wait for it."""
    c = env.cluster(spares=2).up()
    expect(c.execute("SYNOD", "SET", "dead-node-timeout-ms", 4000) == b"OK")
    with Load(c.nodes, pause=0.001) as load:
        load.wait_progress(100)
        n = c.newcomer().start()
        until(30, "the new node is a learner", lambda: any(r["role"] == "learner" for m in c.nodes[:3] for g in m.status()["groups"]
                                                           for r in g["replicas"]), pause=0)
        n.kill()
        load.wait_progress(50)
        c.settled(THREE)
        until(20, "the node is marked dead", lambda: node_state(c, 4) == "dead")
        c.joined(c.newcomer().start())
        c.settled(shares(1, 2, 3, 5))
        load.wait_progress(50)
    finish(c, load, c.nodes[4])


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def a_wiped_node_rejoins_with_a_new_id_and_its_old_directory_is_rejected(env):
    c = env.cluster().up()
    n = env.rng.choice(c.nodes)
    rest, old, kept = c.others(n), n.id, f"{env.dir}/kept"
    with Load(rest, pause=0.002) as load:
        load.wait_progress(100)
        n.kill()
        os.rename(n.dir, kept)
        c.joined(n.start(), seconds=40)
        expect(n.id == 4, "the new node's id is", n.id)
        c.settled({m.id: (16, 16) for m in c.nodes} | {old: (0, 0)})
        until(40, "the old node is removed", lambda: all(m["id"] != old for m in n.status()["nodes"]))
        load.wait_progress(50)
        n.kill()
        os.rename(n.dir, f"{env.dir}/new")
        os.rename(kept, n.dir)
        n.start_args = []
        expect(n.start().ended(20) == 1, "the node with the old directory did not exit with status 1")
        last = n.log_text().strip().splitlines()[-1]
        expect(f"node {old}" in last and "directory" in last, "the node with the old directory logged:", last)
        shutil.rmtree(n.dir)
        os.rename(f"{env.dir}/new", n.dir)
        n.start()
        c.joined(n)
        expect(n.id == 4, "the new directory is node", n.id)
        load.wait_progress(50)
    finish(c, load, n)


# ---- splits and moves ----

def slots_of(c):
    """Returns {group: (first slot, last slot)} as the first running node reports them."""
    return {g["id"]: tuple(g["slots"][0]) for g in c.any().status()["groups"]}


def expect_all_slots_once(c):
    """Waits until every node maps each slot to exactly one group. A node may learn of a split's
    upper half a little later.
    """
    for n in c.nodes:
        def poll(n=n):
            ranges = sorted(tuple(g["slots"][0]) for g in n.status()["groups"])
            expect([lo for lo, _ in ranges] + [16384] == [0] + [hi + 1 for _, hi in ranges], "its ranges are", ranges)
            return True
        until(15, f"node {n.number} maps every slot to exactly one group", poll)


def split(c, group, *at):
    child = c.execute("SYNOD", "GROUP", "SPLIT", group, *at)
    expect(isinstance(child, int), f"SPLIT {group} returned", child)
    return child


def wait_for_groups(c, *children, seconds=30):
    """Waits until every node knows these groups and their leaders."""
    for n in c.nodes:
        until(seconds, f"node {n.number} knows leaders of {children}", lambda n=n: all(
            any(g["id"] == child and g["leader"] for g in n.status()["groups"]) for child in children))


@scenario(limit=90)
def groups_split_repeatedly_under_load(env):
    c = env.cluster(groups=2).up()
    with Load(c.nodes, threads=6) as load:
        load.wait_progress(300)
        began, children = time.monotonic(), []
        for group in (0, 1, 0, 2, 0, 1):
            children.append(split(c, group))
            load.wait_progress(20)
        children.append(split(c, 1, slots_of(c)[1][0] + 1))  # leaves a group with a single slot
        wait_for_groups(c, *children)
        took = time.monotonic() - began
        c.settled({i: (9, 9) for i in (1, 2, 3)})
        expect_all_slots_once(c)
        load.wait_progress(100)
        reply = c.execute("SYNOD", "GROUP", "SPLIT", 1)
        expect(isinstance(reply, Err), "a group of one slot was split:", reply)
    print(f"# {len(children)} splits in {took:.1f} s; longest stall {load.stall:.2f} s", flush=True)
    finish(c, load)


@scenario(limit=90, real_timers=True)
def splits_survive_killing_the_leader_or_all_nodes(env):
    c = env.cluster(groups=2).up()
    with Load(c.nodes, threads=6) as load:
        load.wait_progress(300)
        for group in (0, 1):
            child = split(c, group)
            leader = c.by_id(next(g["leader"] for g in c.any().status()["groups"] if g["id"] == group) or 1)
            time.sleep(env.rng.random() * 0.15)
            leader.kill()
            survivors = [n for n in c.nodes if n is not leader]
            c.wait_ready(survivors)
            load.wait_progress(50)
            leader.start()
            wait_for_groups(c, child)
        for group in (0, 1, 2):
            child = split(c, group)
            time.sleep(env.rng.random() * 0.15)
            c.restart_all()
            wait_for_groups(c, child)
            load.wait_progress(50)
        c.settled({i: (7, 7) for i in (1, 2, 3)})
        expect_all_slots_once(c)
    load.check(c.nodes[env.rng.randrange(3)])
    c.expect_equal_digests()


def wait_merged(c, child, seconds=30):
    """Waits until no node lists the merged group and every slot has an owner."""
    for n in c.nodes:
        until(seconds, f"node {n.number} has no group {child}", lambda n=n: not any(
            g["id"] == child or "merges_with" in g for g in n.status()["groups"]))
    expect_all_slots_once(c)


@scenario(limit=120, tag="slow", real_timers=True)
def groups_merge_under_load_and_survive_killing_all_nodes(env):
    c = env.cluster(groups=4).up()
    with Load(c.nodes, threads=6) as load:
        load.wait_progress(300)
        began = time.monotonic()
        for child in (2, 3):
            expect(c.execute("SYNOD", "GROUP", "MERGE", 1) == child, f"group 1 did not take over group {child}")
            wait_merged(c, child)
        took = time.monotonic() - began
        load.wait_progress(100)
        stall = load.stall
        reply = c.execute("SYNOD", "GROUP", "MERGE", 1)
        expect(isinstance(reply, Err) and "holds the last slots" in str(reply), "the last group was merged:", reply)
        # merge again while a leader, and then every node, is killed
        for kill_all in (False, True):
            child = split(c, 1)
            expect(child > 16384, "the split did not reuse a position:", child)
            wait_for_groups(c, child)
            until(20, "the cluster map has both groups", lambda child=child: c.execute("SYNOD", "GROUP", "MERGE", 1) == child)
            time.sleep(env.rng.random() * 0.3)
            if kill_all:
                c.restart_all()
            else:
                leader = c.by_id(next(g["leader"] for g in c.any().status()["groups"] if g["id"] == 1) or 1)
                leader.kill()
                c.wait_ready([n for n in c.nodes if n is not leader])
                leader.start()
            c.wait_ready()
            until(20, "the merge has finished or was cancelled", lambda: not any("merges_with" in g for g in c.any().status()["groups"]))
            load.wait_progress(50)
            if any(g["id"] == child for g in c.any().status()["groups"]):
                until(20, "the merge is requested again", lambda child=child: c.execute("SYNOD", "GROUP", "MERGE", 1) == child)
            wait_merged(c, child)
        expect(sorted(slots_of(c)) == [0, 1], "the groups are", slots_of(c))
        c.settled({i: (2, 2) for i in (1, 2, 3)})
        # a group whose id needs more than 15 bits survives a restart
        child = split(c, 1)
        expect(child == 2 + 2 * 16384, "the third split created group", child)
        wait_for_groups(c, child)
        c.restart_all()
        c.wait_ready()
        wait_for_groups(c, child)
        load.wait_progress(50)
    print(f"# two merges in {took:.1f} s; longest stall {stall:.2f} s", flush=True)
    finish(c, load)


@scenario(limit=120, tag="slow")
def the_leader_of_every_group_moves_while_writers_write(env):
    c = env.cluster(nodes=4, replicas=3, groups=4).up()
    expect(c.execute("SYNOD", "SET", "moves-max", 0) == b"OK")  # disable automatic moves

    def group(number):
        return next(g for g in c.any().status()["groups"] if g["id"] == number)
    until(30, "earlier moves have finished", lambda: all(
        "target" not in group(i) and len(group(i)["replicas"]) == 3 for i in range(4)))
    with Load(c.nodes, threads=6) as load:
        load.wait_progress(200)
        for number in range(4):
            g = until(15, f"group {number} has a leader", lambda number=number: group(number)["leader"] and group(number))
            members = {r["node"] for r in g["replicas"]}
            source, to = g["leader"], next(n.id for n in c.nodes if n.id not in members)
            expect(c.execute("SYNOD", "GROUP", "MOVE", number, source, to) == b"OK")
            after = members - {source} | {to}
            until(30, f"group {number} moved from {source} to {to}", lambda number=number, after=after: "target" not in group(number) and
                  {r["node"] for r in group(number)["replicas"]} == after and group(number)["leader"] in after)
            new_leader = env.rng.choice(sorted(after - {group(number)["leader"]}))
            expect(c.execute("SYNOD", "GROUP", "TRANSFER", number, new_leader) == b"OK")
            until(30, f"node {new_leader} leads group {number}", lambda number=number, new_leader=new_leader: group(number)["leader"] == new_leader)
        load.wait_progress(50)
    print(f"# longest stall {load.stall:.2f} s; replies other than OK: {load.replies}", flush=True)
    expect("UNKNOWN" not in load.replies, "moves left outcomes unknown:", load.replies)
    finish(c, load)


if __name__ == "__main__":
    sys.exit(main())
