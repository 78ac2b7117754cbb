#!/usr/bin/env python3
"""Tests the administration commands on real clusters: grow, shrink, replace, move and split, and
their usage errors.

Usage: operate.py SYNOD
"""
import pathlib
import re
import shutil
import socket
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Load, Node, expect, free_ports, main, run, scenario, until


class Local:
    """A cluster that `synod cluster` manages in its own directory."""

    def __init__(self, env, nodes=3, groups=8):
        self.env, self.dir = env, f"{env.dir}/local"
        self.port = free_ports(8)
        env.cleanup(lambda: self.cluster("down", status=None))
        self.cluster("up", "--nodes", nodes, "--groups", groups, "--port", self.port, "--io", env.io)
        until(20, "the cluster map is written", lambda: self.json()["cluster"]["epoch"])

    def cluster(self, *args, status=0):
        return self.call("cluster", *args, "--dir", self.dir, status=status)

    def at(self, number=1):
        return f"127.0.0.1:{self.port + number - 1}"

    def execute(self, *args, number=1, status=0):
        return self.call(*args, "--at", self.at(number), status=status)

    def call(self, *args, status=0):
        done = run([self.env.synod, *map(str, args)], timeout=90)
        if status is not None:
            expect(done.returncode == status, f"synod {' '.join(map(str, args))} exited with {done.returncode}:", done.stderr, done.stdout)
        if status:
            lines = done.stderr.strip().splitlines()
            expect(len(lines) == 1, f"synod {' '.join(map(str, args))} did not print exactly one error line:", done.stderr)
        return done.stdout + done.stderr

    def node(self, number):
        return RunningNode(self.port + number - 1, number)

    def json(self, number=1):
        return self.node(number).status()

    def settled(self, number=1, seconds=40):
        """Waits until no move or split is in progress or planned."""
        def quiet():
            s = self.json(number)
            return not any("target" in g or "splits_at" in g for g in s["groups"]) and \
                "planned moves:\n0 groups change" in self.execute("status", "--plan", number=number, status=None)
        until(seconds, "the cluster is balanced", quiet)


class RunningNode(Node):
    """A node that another program started."""

    def __init__(self, port, number):
        self.host, self.port, self.number = "127.0.0.1", port, number


@scenario(backends=("epoll",), real_timers=True, tag="ci")
def every_usage_error_is_reported_in_one_line(env):
    c = Local(env, nodes=1, groups=1)
    for args in (["node"], ["node", "nonsense"], ["node", "drain"], ["node", "drain", "0"], ["node", "drain", "1", "2"],
                 ["node", "list", "1"], ["node", "list", "--wait"], ["node", "capacity", "1"], ["node", "capacity", "1", "0"],
                 ["node", "capacity", "1", "x"], ["node", "undrain", "1", "--wait"], ["group"], ["group", "nonsense"], ["group", "move", "1", "2"],
                 ["group", "move", "1", "2", "x"], ["group", "split"], ["group", "split", "1", "2", "3"], ["group", "merge"], ["group", "merge", "1", "2"], ["group", "transfer", "1"],
                 ["group", "list", "1"], ["group", "split", "-1"], ["status", "now"],
                 ["set", "nonsense", "1"], ["set", "replicas", "x"], ["set", "replicas", "1", "2"], ["set", "replicas", "-1"],
                 ["set", "replicas", "6"], ["set", "dead-node-timeout", "1ms"]):
        c.execute(*args, status=2)
    for args in (["node", "drain", "9"], ["node", "drain", "64"], ["node", "drain", "x"], ["node", "undrain", "1"], ["node", "remove", "1"], ["node", "drain", "1"],
                 ["group", "move", "0", "1", "9"], ["group", "move", "7", "1", "1"], ["group", "move", "0", "1", "1"],
                 ["group", "split", "99"], ["group", "split", "0", "0"], ["group", "split", "0", "16384"], ["group", "transfer", "0", "9"],
                 ["group", "transfer", "9", "1"]):
        output = c.execute(*args, status=1)
        expect(not re.search(r"\b(ERR|REFUSED|TRYAGAIN)\b", output), "the message contains a protocol error code:", output)
    for args in (["node", "list"], ["group", "list"], ["set"], ["set", "replicas", "1"], ["status"]):
        run_at = [*args, "--at", "127.0.0.1:1"]
        c.call(*run_at, status=1)
        c.call(*args, "--at", "nowhere", status=2)
    for args in (["add", "1"], ["remove"], ["remove", "x"], ["remove", "9"], ["remove", "1", "2"], ["kill"], ["add", "--nodes", "3"], ["nonsense"], []):
        c.cluster(*args, status=2)
    c.cluster("remove", "1", status=1)
    for command in ("node", "group", "set", "cluster", "status"):
        expect("usage: synod " + command in c.call(command, "--help"), command)


@scenario(backends=("epoll",))
def a_local_node_finds_another_sentinel_port_if_the_usual_one_is_taken(env):
    c = Local(env, nodes=1, groups=1)
    c.cluster("down")
    with until(70, "the port is free", lambda: socket.create_server(("127.0.0.1", c.port + 20000))):
        c.cluster("up")
    pid = pathlib.Path(c.dir, "node1.pid").read_text().split()[0]
    args = pathlib.Path(f"/proc/{pid}/cmdline").read_text().split("\0")
    expect(int(args[args.index("--sentinel-port") + 1]) > c.port + 20000, args)


@scenario(limit=120, tag="slow", real_timers=True)
def a_local_cluster_grows_shrinks_and_keeps_its_members_across_restarts(env):
    c = Local(env)
    with Load([c.node(n) for n in (1, 3)], threads=2) as load:
        load.wait_progress(100)
        expect("has joined" in c.cluster("add"))
        c.settled()
        until(20, "all four nodes are up", lambda: [n["status"] for n in c.json()["nodes"]] == ["up"] * 4)
        until(20, "every node has replicas", lambda: all(n["leads"] + n["follows"] > 0 for n in c.json()["nodes"]))
        output = c.execute("node", "drain", 2, "--wait")
        expect("node 2 is empty" in output, output)
        expect("draining" in c.execute("node", "list") and "4 of 4 nodes up" in c.execute("status"), c.execute("status"))
        expect("node 2 stays" in c.execute("node", "undrain", 2))
        c.settled()
        expect("has left" in c.cluster("remove", 2))
        c.cluster("start", 2, status=1)
        c.cluster("kill", 2, status=1)
        load.wait_progress(50)
        c.cluster("kill", 4)
        load.wait_progress(50)
        c.cluster("start", 4)
        c.cluster("pause", 4)
        c.cluster("resume", 4)
        load.wait_progress(50)
    load.check(c.node(1))
    c.cluster("down")
    output = c.cluster("up")
    expect(re.findall(r"^node (\d+)", output, re.M) == ["1", "3", "4"], output)
    load.check(c.node(4))


@scenario(limit=120, tag="slow", real_timers=True)
def a_lost_disk_is_replaced_at_its_address_and_a_dead_node_by_a_spare(env):
    c = Local(env)
    with Load([c.node(1)], threads=2) as load:
        load.wait_progress(100)
        c.cluster("kill", 2)
        shutil.rmtree(f"{c.dir}/node2")
        c.cluster("start", 2)
        until(30, "the node that lost its disk is replaced and removed",
              lambda: {n["id"]: n["status"] for n in c.json()["nodes"]} == {1: "up", 3: "up", 4: "up"} and not holders(c, 2))
        output = c.execute("node", "remove", 2)
        expect("was already removed" in output and "can delete" not in output, "the new node uses the old one's directory:", output)
        c.cluster("add")
        c.settled()
        c.cluster("kill", 3)
        expect("has left" in c.cluster("remove", 3))
        load.wait_progress(50)
        until(20, "every group has three replicas on other nodes", lambda: not holders(c, 3) and all(len(g["replicas"]) == 3 for g in c.json()["groups"]))
        c.cluster("kill", 2)
        c.cluster("start", 2)  # the data directory records that this node joined
        load.wait_progress(50)
    load.check(c.node(2))


def holders(c, node):
    return [g["id"] for g in c.json()["groups"] if node in [r["node"] for r in g["replicas"]]]


@scenario(limit=90)
def groups_move_split_and_change_their_leader(env):
    c = Local(env)
    c.cluster("add")
    c.settled()
    c.execute("set", "moves-max", 0)
    expect("all moves stopped (moves-max 0)" in c.execute("status"), c.execute("status"))
    group = next(g for g in c.json()["groups"] if 4 not in [r["node"] for r in g["replicas"]])
    source = next(r["node"] for r in group["replicas"] if r["node"] != group["leader"])
    expect("lasts for 15 minutes" in c.execute("group", "move", group["id"], source, 4))
    until(20, "the group has moved", lambda: group["id"] in holders(c, 4) and group["id"] not in holders(c, source))
    c.execute("group", "move", group["id"], source, 4, status=1)
    expect("lasts for 15 minutes" in c.execute("group", "transfer", group["id"], 4))
    until(20, "node 4 leads the group", lambda: next(g for g in c.json()["groups"] if g["id"] == group["id"])["leader"] == 4)
    for hold in ("its replicas are held", "node 4 is held as its leader"):
        expect(re.search(rf"group {group['id']}: {hold} for 1[345] min", c.execute("status")), c.execute("status"))
    output = c.execute("group", "split", 1)
    child = int(re.match(r"group (\d+) will be split off from group 1", output)[1])
    until(20, "the new group has a leader", lambda: any(g["id"] == child and g["leader"] for g in c.json()["groups"]))
    c.execute("group", "merge", 99, status=1)
    c.execute("group", "merge", 1)
    until(30, "the new group is merged back", lambda: all(
        g["id"] != child and "merges_with" not in g for g in c.json()["groups"]))
    slots = sorted(s for g in c.json()["groups"] for s in g["slots"])
    expect(slots[0][0] == 0 and slots[-1][1] == 16383 and all(a[1] + 1 == b[0] for a, b in zip(slots, slots[1:])), "slots", slots)
    c.execute("set", "moves-max", 4)
    c.execute("node", "capacity", 1, 300)
    c.settled()
    expect("capacity 300" in c.execute("status"), c.execute("status"))


@scenario(limit=60)
def redis_cluster_admin_commands_name_their_synod_equivalent(env):
    c = Local(env)
    c.cluster("add")
    n = c.node(1)
    mine = n.do("CLUSTER", "MYID").decode()
    for args, names in ((["MEET", "127.0.0.1", "7009"], "--seeds"), (["FORGET", mine], "node remove 1"), (["ADDSLOTS", "1"], "group move"),
                        (["ADDSLOTSRANGE", "1", "2"], "group move"), (["DELSLOTS", "1"], "group move"), (["DELSLOTSRANGE", "1", "2"], "group move"),
                        (["SETSLOT", "1", "STABLE"], "group split"), (["FLUSHSLOTS"], "group split"), (["FAILOVER"], "group transfer"),
                        (["FAILOVER", "FORCE"], "group transfer"), (["REPLICATE", mine], "group move"), (["RESET"], "node drain 1"),
                        (["SET-CONFIG-EPOCH", "7"], "automatically"), (["FORGET", "nobody"], "Unknown node")):
        reply = n.do("CLUSTER", *args)
        expect(isinstance(reply, Err) and reply.startswith("ERR ") and names in reply, args, "returned", reply)
    expect(n.do("CLUSTER", "SAVECONFIG") == b"OK" and n.do("CLUSTER", "BUMPEPOCH").startswith(b"STILL "))
    expect(n.do("CLUSTER", "COUNT-FAILURE-REPORTS", mine) == 0 and isinstance(n.do("CLUSTER", "COUNT-FAILURE-REPORTS", "x"), Err))
    until(30, "node 1 leads a group, so it has replicas", lambda: len(n.topology("REPLICAS", mine)) == len(n.topology("SLAVES", mine)) >= 2)
    expect(n.do("CLUSTER", "MYSHARDID").decode() == mine)
    expect(isinstance(n.do("SYNOD", "DIGEST", "x"), Err) and isinstance(n.do("SYNOD", "DIGEST", "99"), Err))
    until(20, "DIGEST of a local group has one line", lambda: len(n.do("SYNOD", "DIGEST", min(n.digests())).splitlines()) == 1)


@scenario(limit=60)
def redis_cli_finds_every_slot_covered_on_three_and_on_four_nodes(env):
    if not shutil.which("redis-cli"):
        return
    c = Local(env)
    until(20, "cluster mode is on", lambda: run(["redis-cli", "-u", f"redis://{c.at(1)}", "config", "set", "cluster-enabled", "yes"]).stdout == "OK\n")
    for number in (3, 4):
        if number == 4:
            c.cluster("add")
        c.settled()

        def fine():
            check, info = (run(["redis-cli", "--cluster", word, c.at(1)]).stdout for word in ("check", "info"))
            expect("All nodes agree" in check and "All 16384 slots covered" in check and "[ERR]" not in check + info
                   and "[WARNING]" not in check + info, check, info)
            expect(f"{number} masters" in info, info)
            return True
        until(20, "redis-cli --cluster check passes", fine)  # retried, because leaders may be moving


if __name__ == "__main__":
    sys.exit(main())
