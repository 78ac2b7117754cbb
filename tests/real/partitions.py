#!/usr/bin/env python3
"""Network partitions. Both sides receive reconfiguration requests, and only the majority may carry
them out. Cross-group transfers must not be lost, duplicated or partly applied, and must resume
soon.

Usage: partitions.py SYNOD [--long]
"""
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from bank import Bank, resolution_seconds, recovery_seconds
from harness import Err, Load, expect, join_args, main, options_parse, scenario, until
from network import Network, move_into_a_namespace


def namespaced_cluster(env, nodes, spares=0, **kwargs):
    """Returns (network, cluster), with each node in its own network namespace."""
    net = Network(env, nodes)
    c = env.cluster(addresses=[(net.address(i), 7001) for i in range(1, nodes + 1)], spares=spares, **kwargs)
    for n in c.nodes:
        n.prefix = net.prefix(n.number)
    return net, c


def one_way(some, others):
    return [(a, b) for a in some for b in others]


def apart(some, others):
    return one_way(some, others) + one_way(others, some)


def send_in_background(node, answers, *command):
    def run():
        try:
            answers.append((command, node.do(*command, timeout=30)))
        except OSError as error:
            answers.append((command, error))
    t = threading.Thread(target=run, daemon=True)
    t.start()
    return t


def expect_all_failed(answers):
    """Checks that no request on the minority side succeeded."""
    for command, reply in answers:
        expect(isinstance(reply, (Err, OSError)), " ".join(map(str, command)), "on the minority side returned", reply)


@scenario(limit=120, real_timers=True)
def a_node_that_joins_into_a_partition_joins_the_majority(env):
    """Node 1 is isolated and receives reconfiguration requests. Node 4 tries to join through node
    1, then joins through the majority.
    """
    net, c = namespaced_cluster(env, 4, spares=1)
    c.up()
    a, b, d = c.nodes
    n = c.newcomer(a)
    n.prefix = net.prefix(4)
    with Load([b, d], pause=0.005) as load:
        load.wait_progress(50)
        net.cut(apart((1,), (2, 3)))
        n.start()  # node 1 is reachable from the new node but cannot admit it
        answers, threads = [], []
        for command in (("SYNOD", "NODE", "DRAIN", 2), ("SYNOD", "GROUP", "SPLIT", 3), ("SYNOD", "SET", "moves-max", 77)):
            threads.append(send_in_background(a, answers, *command))
        until(40, f"the log shows that the node retries: {n.log_text()[-300:]}", lambda: "; retrying" in n.log_text())
        expect(n.status()["cluster"]["state"] == "joining", n.status()["cluster"])
        net.cut(apart((1,), (4,)))
        n.kill()
        n.start_args = join_args(b.peer)
        n.start()
        c.joined(n)
        c.wait_ready([b, d, n])
        for t in threads:
            t.join(40)
        expect_all_failed(answers)
        expect(len(answers) == 3, "some requests got no reply:", answers)
        load.wait_progress(50)
        net.heal()
        c.wait_ready()
        c.settled({i: (9, 14) for i in (1, 2, 3, 4)})
        until(20, "all four nodes are up", lambda: [m["status"] for m in a.status()["nodes"]] == ["up"] * 4)
        load.wait_progress(50)
    load.check(a)
    c.expect_equal_digests()


def if_stable(groups):
    """Returns the groups if all have a leader and none is moving. Otherwise returns None."""
    return groups if all(g["leader"] and len(g["replicas"]) == 3 for g in groups) else None


@scenario(limit=180, tag="slow", real_timers=True)
def only_the_majority_finishes_a_move_during_a_partition(env):
    """With four nodes and three replicas per group, one node is isolated while replicas move to and
    from it. It cannot change the configuration. The majority continues, and the cluster converges
    when the partition heals.
    """
    net, c = namespaced_cluster(env, 4, replicas=3)
    c.up()
    expect(c.execute("SYNOD", "SET", "moves-max", 0) == b"OK")
    for _ in range(env.scale(2, 8)):
        victim = env.rng.choice(c.nodes)
        rest = c.others(victim)
        groups = until(60, "every group has a leader and three replicas", lambda: if_stable(c.any().status()["groups"]))
        with Load(rest, pause=0.005) as load:
            load.wait_progress(50)
            for g in groups[:8]:
                members = [r["node"] for r in g["replicas"]]
                spare = next(n.id for n in c.nodes if n.id not in members)
                source = victim.id if victim.id in members else members[0]
                c.execute("SYNOD", "GROUP", "MOVE", g["id"], source, spare)
            time.sleep(env.rng.random() * 0.3)
            net.cut(apart((victim.number,), [n.number for n in rest]))
            answers, threads = [], []
            for command in (("SYNOD", "GROUP", "SPLIT", 9), ("SYNOD", "NODE", "DRAIN", rest[0].id), ("SYNOD", "GROUP", "TRANSFER", 0, victim.id)):
                threads.append(send_in_background(victim, answers, *command))
            time.sleep(1.5)  # wait for the victim's leases to expire; until then it may reply
            for command in (("SYNOD", "SET", "dead-node-timeout-ms", 60000), ("SYNOD", "GROUP", "TRANSFER", 1, next(
                    r["node"] for r in groups[1]["replicas"] if r["node"] != victim.id))):
                reply = c.execute(*command, node=rest[0])
                expect(reply == b"OK" or "no voting replica" in reply or "is moving away" in reply, *command, "on the majority side returned", reply)
            c.wait_ready(rest)
            load.wait_progress(50)
            for t in threads:
                t.join(40)
            expect(len(answers) == 3, "some requests got no reply:", answers)
            expect_all_failed(answers)
            net.heal()
            c.wait_ready()
            c.settled({n.id: (1, 16) for n in c.nodes})
            load.wait_progress(50)
        load.check(victim)
        c.expect_equal_digests()
        expect(len(c.any().status()["groups"]) == 16, "a group was split on the minority side")


# ---- transfers ----

# seconds per partition: enough for leases to expire, elections to finish and in-doubt transactions
# to resolve
PARTITION_SECONDS = 6
# seconds after healing to reach half the earlier throughput; a request to an isolated node times
# out after ten
RECOVERY_SECONDS = 15


def lead(c, leader):
    """Transfers the leadership of most groups to `leader`."""
    def leads_most():
        led = [g["id"] for g in leader.status()["groups"] if g["leader"] != leader.id]
        for group in led:
            c.execute("SYNOD", "GROUP", "TRANSFER", group, leader.id)
        return len(led) <= c.groups // 4
    until(30, f"node {leader.number} leads most groups", leads_most, pause=0.2)


def spread(c):
    """Waits until every node leads a group."""
    until(60, "every node leads some groups", lambda: {g["leader"] for g in c.any().status()["groups"]} == {n.id for n in c.nodes}, pause=0.2)


def transfer_during_partition(bank, net, pairs, served):
    """Applies and heals a partition while tellers use all nodes. The nodes in `served` must keep
    serving and must resolve in-doubt transactions. Returns a summary line.
    """
    rate = bank.rate(1.5)
    net.cut(pairs)
    began = time.monotonic()
    bank.nodes = served  # tellers that reconnect choose one of these nodes
    wait = recovery_seconds(bank, served)
    resolution_seconds(served)
    sure = time.monotonic() - began
    bank.wait_progress(200)
    time.sleep(max(0.0, began + PARTITION_SECONDS - time.monotonic()))
    net.heal()
    bank.nodes, healed = bank.c.nodes, time.monotonic()
    again = recovery_seconds(bank, bank.c.nodes)
    resolution_seconds(bank.c.nodes)
    until(RECOVERY_SECONDS, f"throughput reaches half of the earlier {rate:.0f} transfers/s", lambda: bank.rate(0.5) >= rate / 2)
    return (f"partition: {wait:.2f} s until service resumed, {sure:.2f} s until no transaction was in doubt; healed: {again:.2f} s until all nodes served, "
            f"{time.monotonic() - healed:.2f} s until half of {rate:.0f} transfers/s")


def run_bank_with_partitions(env, prepare, *cuts, nodes=3):
    """Runs the bank through a series of partitions. prepare(c, victim) arranges the
    leaders before each. Each function in `cuts` takes (victim, other nodes) and returns (pairs of
    node numbers to block, nodes that must keep serving).
    """
    net, c = namespaced_cluster(env, nodes, groups=8)
    c.up()
    summaries = []
    with Bank(c) as bank:
        bank.wait_progress(100)
        for cut in cuts * env.scale(1, 5):
            victim = env.rng.choice(c.nodes)
            prepare(c, victim)
            summaries.append(transfer_during_partition(bank, net, *cut(victim, c.others(victim))))
            c.wait_ready()
    bank.check()
    print(f"# {bank.summary()}", *summaries, sep="\n#   ", flush=True)


def numbers(nodes):
    return [n.number for n in nodes]


@scenario(limit=120, tag="slow", real_timers=True)
def transfers_stay_atomic_while_the_main_leader_is_isolated(env):
    def cut(victim, rest):
        return apart([victim.number], numbers(rest)), rest
    run_bank_with_partitions(env, lead, cut, cut)


@scenario(limit=120, tag="slow", real_timers=True)
def transfers_stay_atomic_while_the_main_leader_cannot_send_or_cannot_receive(env):
    run_bank_with_partitions(env, lead, lambda victim, rest: (one_way([victim.number], numbers(rest)), rest),
                             lambda victim, rest: (one_way(numbers(rest), [victim.number]), rest))


@scenario(limit=120, tag="slow", real_timers=True)
def transfers_stay_atomic_and_continue_while_the_link_between_two_nodes_is_down(env):
    """Both nodes can reach the third, so leadership moves there and all clients are served."""
    def cut(victim, rest):
        return apart([victim.number], [rest[0].number]), [victim, *rest]
    run_bank_with_partitions(env, lambda c, _: spread(c), cut, cut)


@scenario(limit=120, tag="slow", real_timers=True)
def transfers_stay_atomic_and_continue_while_no_node_reaches_all_others(env):
    """The connections of the two broken links pass through relays, with TLS on each hop."""
    def cut(victim, rest):
        return apart([victim.number], [rest[0].number]) + apart([rest[1].number], [rest[2].number]), [victim, *rest]
    run_bank_with_partitions(env, lambda c, _: spread(c), cut, nodes=4)


@scenario(limit=180, backends=("epoll",), tag="slow", real_timers=True)
def a_leader_with_packet_loss_is_on_probation_until_the_operator_ends_it(env):
    net, c = namespaced_cluster(env, 3, groups=1)
    c.up()
    sick, *healthy = c.nodes

    def synod(*args):
        at = f"{healthy[0].host}:{healthy[0].port}"
        return subprocess.run([env.synod, *args, "--at", at], capture_output=True, text=True, check=False).stdout

    def leader():
        return healthy[0].status()["groups"][0]["leader"]

    until(30, "node 1 leads", lambda: leader() == sick.number)
    with Load(healthy, pause=0.01) as load:
        net.cut(apart((1,), (2, 3)), percent=7)
        until(60, "status names the cause", lambda: " s: lagging" in synod("status"), 0.5)
        until(30, "another node leads", lambda: leader() not in (0, sick.number))
        until(30, "doctor names the cause", lambda: "loses or delays packets" in synod("doctor"), 0.5)
        net.heal()
        synod("group", "transfer", "0", "1")
        until(15, "node 1 leads again", lambda: leader() == sick.number)
    load.check(sick)


if __name__ == "__main__":
    options_parse(__doc__)  # report usage errors before entering the namespace
    move_into_a_namespace()
    sys.exit(main())
