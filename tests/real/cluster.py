#!/usr/bin/env python3
"""The life cycle of a cluster of real processes: bootstrap, kills, pauses and restarts.

Usage: cluster.py SYNOD [--long]
"""
import random
import re
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, Err, Load, encode, expect, free_ports, main, outcome, run, scenario, until

LEASE = 0.4  # the leader lease in seconds, as in node_config


@scenario()
def three_nodes_bootstrap_a_cluster_and_each_serves_any_key(env):
    c = env.cluster().up()
    keys = [f"k{i}" for i in range(64)]
    for i, key in enumerate(keys):
        expect(c.nodes[i % 3].do("SET", key, i) == b"OK", "SET", key)
    for n in c.nodes:
        with n.conn() as conn:
            got = conn.pipeline([("GET", k) for k in keys])
        expect(got == [b"%d" % i for i in range(64)], f"node {n.number} reads", got)
        expect(n.do("DBSIZE") == 64, f"DBSIZE through node {n.number}")
    leaders = {g["leader"] for g in c.nodes[0].status()["groups"]}
    expect(leaders <= {1, 2, 3} and 0 not in leaders, "leaders", leaders)
    c.expect_equal_digests()
    # group 0 also stores the cluster map's rows
    outside = sum(c.group_of(key) != 0 for key in keys)
    counted = sum(keys_of for group, (_, _, keys_of) in c.nodes[2].digests().items() if group != 0)
    expect(counted == outside, f"digests count {counted} keys, not {outside}")


@scenario(limit=60)
def readonly_connections_read_from_followers_within_their_lag_bound(env):
    c = env.cluster().up()
    until(30, "leaders are balanced", c.leaders_balanced)  # the follower must stay one
    leader = c.leader_of("k")
    follower = c.others(leader)[0]
    stale = lambda: int(re.search(rb"follower_reads:(\d+)", follower.do("INFO", "stats"))[1])
    with follower.conn() as conn:
        expect(conn.do("READONLY", "MAXLAG", "-1").startswith("ERR"), "a negative MAXLAG was accepted")
        expect(conn.do("READONLY") == b"OK", "READONLY")
        for i in range(5):
            expect(leader.do("SET", "k", i) == b"OK", "SET")
            time.sleep(1.1)  # slightly more than the default bound of 1000 ms
            got = conn.do("GET", "k")
            expect(got == b"%d" % i, "1.1 s after the write a READONLY connection reads", got)
        expect(stale() >= 3, "followers served only", stale(), "of 5 reads")
        expect(conn.do("SET", "k", "x") == b"OK", "a READONLY connection could not write")
        expect(conn.do("READWRITE") == b"OK" and conn.do("GET", "k") == b"x", "the connection did not read its own write after READWRITE")
        expect(conn.do("READONLY", "MAXLAG", "0") == b"OK", "MAXLAG 0")
        before = stale()
        leader.do("SET", "k", "y")
        expect(conn.do("GET", "k") == b"y" and stale() == before, "MAXLAG 0 did not read from the leader")


@scenario(limit=90, tag="test", real_timers=True)
def the_cluster_keeps_serving_while_a_node_is_killed_and_restarted(env):
    """Kills each node in turn under load. A write through one survivor must be visible immediately
    through the other.
    """
    c = env.cluster().up()
    with Load(c.nodes) as load:
        for victim in c.nodes if env.long else env.rng.sample(c.nodes, 2):
            load.wait_progress()
            victim.kill()
            a, b = c.others(victim)
            expect_read_after_write(a, b, seconds=env.scale(1.5, 10), tag=f"v{victim.number}")
            c.wait_ready([a, b])
            load.wait_progress()
            victim.start()
            c.wait_ready()
            load.wait_progress()
    expect(load.fault is None, load.fault)
    load.check(c.nodes[0])
    c.expect_equal_digests()


def expect_read_after_write(writer, reader, seconds, tag):
    """Repeats SET through `writer` and GET through `reader` for `seconds`, and until at least six
    pairs have succeeded. Each GET must return the value just written.

    Failover errors are allowed. A wrong value, a persistent error or a missing reply fails the
    test.
    """
    end, i, good, last_good = time.monotonic() + seconds, 0, 0, time.monotonic()
    with writer.conn(20) as w, reader.conn(20) as r:
        while time.monotonic() < end or good <= 5:
            i += 1
            key = f"agree:{tag}:{i % 32}"
            wrote = w.do("SET", key, i)
            read = r.do("GET", key)
            if isinstance(wrote, Err) or isinstance(read, Err):
                expect(time.monotonic() - last_good < 12, "requests are still rejected after 12 s:", wrote, read)
                continue
            expect(read == b"%d" % i, f"SET {key} {i} was acknowledged by node {writer.number}, and node {reader.number} then read", read)
            good, last_good = good + 1, time.monotonic()


@scenario(limit=90, real_timers=True)
def nothing_acknowledged_is_missing_after_all_nodes_are_killed_at_once(env):
    c = env.cluster().up()
    with Load(c.nodes, threads=6) as load:
        for _ in range(env.scale(2, 10)):
            load.wait_progress(200)
            c.restart_all()
            load.wait_progress(50)
    load.check(c.nodes[env.rng.randrange(3)], at_least=500)
    c.expect_equal_digests()


@scenario(limit=90, real_timers=True)
def a_paused_leader_never_serves_stale_reads(env):
    """Pauses a leader for longer than its lease while the others elect a new leader and write. The
    reads queued in its sockets must see the new values when it resumes, because its lease has
    expired.
    """
    c = env.cluster().up()
    keys = [f"p{i}" for i in range(60)]
    for i in range(env.scale(2, 12)):
        leader = c.leader_of(keys[0])
        a, b = c.others(leader)
        mine = [k for k in keys if c.leader_of(k, a) is leader][:8]
        for k in mine:
            expect(outcome(until_done(a, "SET", k, f"old{i}")) == "done")
        with leader.conn(20) as asleep, Load([a, b], threads=2, tag=f"l{i}") as load:
            asleep.do("PING")
            leader.pause()
            try:
                asleep.raw(b"".join(encode(("GET", k)) for k in mine * 4))
                for k in mine:
                    until_done(b, "SET", k, f"new{i}")
                time.sleep(3 * LEASE)
                load.wait_progress()
            finally:
                leader.resume()
            for k in mine * 4:
                got = asleep.reply()
                expect(got == f"new{i}".encode() or isinstance(got, Err), f"a majority had {k} = new{i}, but node {leader.number} replied", got)
            for k in mine:
                got = until_done(leader, "GET", k)
                expect(got == f"new{i}".encode(), f"{k} through the resumed node reads", got)
        load.check(leader)
        c.wait_ready()
    c.expect_equal_digests()


def until_done(node, *command, seconds=15):
    """Retries the command on a new connection until it succeeds, and returns the reply."""
    def attempt():
        try:
            reply = node.do(*command)
        except OSError:
            return None
        return None if isinstance(reply, Err) else [reply]
    return until(seconds, f"{' '.join(command)} through node {node.number}", attempt)[0]


@scenario(limit=90, real_timers=True)
def a_graceful_stop_under_load_loses_nothing(env):
    """Runs `synod cluster up`, `kill`, `start` and `down` under continuous load."""
    port = free_ports(3)
    where = ["--dir", f"{env.dir}/cluster"]

    def synod(*args):
        return run([env.synod, "cluster", *args, *where], check=True)
    env.cleanup(lambda: run([env.synod, "cluster", "down", *where], timeout=30))
    synod("up", "--groups", "16", "--port", str(port), "--io", env.io)
    nodes = [ManagedNode(port + i, i + 1) for i in range(3)]
    with Load(nodes) as load:
        load.wait_progress(100)
        synod("kill", "2")
        load.wait_progress(50)
        synod("start", "2")
        load.wait_progress(50)
        synod("down")
    expect(load.fault is None, load.fault)
    synod("up")
    load.check(nodes[1], at_least=200)
    expect("UNKNOWN" not in load.replies or load.replies["UNKNOWN"] < 200, "a graceful stop left many outcomes unknown:", load.replies)


class ManagedNode:
    """A node that `synod cluster` manages."""

    def __init__(self, port, number):
        self.address, self.number = ("127.0.0.1", port), number

    def conn(self, timeout=15.0):
        return Conn(self.address, timeout)


@scenario(limit=60, real_timers=True)
def a_graceful_stop_does_not_stall_clients_of_other_nodes(env):
    """Sends SIGTERM to one node while clients use the others. The node transfers its leaderships,
    so no client waits for an election.
    """
    c = env.cluster().up()
    for victim in env.rng.sample(c.nodes, 2 if not env.long else 3):
        with Load(c.others(victim), pause=0.002) as load:
            load.wait_progress()
            victim.signal(15)
            expect(victim.ended() == 0, "the exit status is not 0")
            load.wait_progress(100)
        load.check(c.any())
        expect(load.stall < 5, f"a client of another node waited {load.stall:.1f} s")
        victim.start()
        c.wait_ready()
    c.expect_equal_digests()


@scenario(limit=60, tag="slow", real_timers=True)
def a_lagging_node_catches_up_from_the_others_logs(env):
    c = env.cluster().up()
    lagging = env.rng.choice(c.nodes)
    lagging.kill()
    with Load(c.others(lagging), threads=4, value=random.Random(1).randbytes(4000)) as load:
        load.wait_progress(2000 * (1 if not env.long else 20), seconds=60)
    lagging.start()
    c.wait_ready()
    c.expect_equal_digests(seconds=40)
    load.check(lagging)


@scenario(limit=60, real_timers=True)
def a_minority_returns_errors_instead_of_hanging(env):
    """With two of three nodes down, reads and writes fail within the documented ten seconds, and a
    rejected write never takes effect.
    """
    c = env.cluster().up()
    alone = c.nodes[0]
    expect(alone.do("SET", "m", "before") == b"OK")
    for n in c.others(alone):
        n.kill()
    time.sleep(1.5)  # wait for the leases to expire; until then the node may serve reads
    answers = {}

    def execute(word, *command):
        answers[word] = alone.do(*command, timeout=25)
    threads = [threading.Thread(target=execute, args=a, daemon=True)
               for a in (("set", "SET", "m", "after"), ("get", "GET", "m"), ("set2", "SET", "other", "1"), ("dbsize", "DBSIZE"))]
    for t in threads:
        t.start()
    for t in threads:
        t.join(25)
    expect(len(answers) == 4, "some commands got no reply within 25 s:", answers)
    for word, reply in answers.items():
        expect(isinstance(reply, Err) and reply.startswith(("CLUSTERDOWN", "UNKNOWN", "TRYAGAIN")), word, "returned", reply)
    for n in c.others(alone):
        n.start()
    c.wait_ready()
    allowed = [b"before"] + ([b"after"] if outcome(answers["set"]) == "unknown" else [])
    expect(c.nodes[2].do("GET", "m") in allowed, "m reads", c.nodes[2].do("GET", "m"), answers)


if __name__ == "__main__":
    sys.exit(main())
