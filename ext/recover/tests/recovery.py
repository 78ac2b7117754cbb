#!/usr/bin/env python3
"""`synod recover` after the loss of a majority, as docs/how-to/recover.md describes it.
test_recovery.c checks the choice of the state after random faults.

Usage: recovery.py SYNOD
"""
import itertools
import os
import pathlib
import pwd
import re
import shutil
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Skip, expect, main, run, scenario, until
from installation import Site
from ledger import Ledger, now_ms
from restore import SMALL, backup_info, wait_point

EPOLL = ("epoll",)


def seeded(env, backup=True, **layout):
    """Returns a running cluster whose nodes were started with --seeds."""
    c = env.cluster(log_mib=8, **layout)
    c.bootstrap_args += ["--seeds", c.nodes[0].peer] * (len(c.nodes) == 1)
    c.target = ["--backup-target", f"{env.dir}/backup"] if backup else []
    for n in c.nodes:
        n.extra = [*c.target, "--backup-point-interval-ms", "200", *(SMALL if c.cores == 1 else [])]
    c.up(seconds=60)
    until(60, "all nodes have the cluster map", lambda: all(n.status()["cluster"]["epoch"] for n in c.nodes))
    return c


def write(node, name, count=100, replicas=0):
    until(30, "the node accepts writes", lambda: node.do("SET", "ready", 1) == b"OK")
    with node.conn() as k:
        expect(all(k.do("SET", f"{name}:{i}", name) == b"OK" for i in range(count)))
        expect(not replicas or k.do("WAIT", replicas, 0) >= replicas)


def count(node, name, total=100):
    return node.cluster.execute("EXISTS", *[f"{name}:{i}" for i in range(total)], node=node)


def lose(c, *lost):
    c.kill_all()
    for n in lost:
        shutil.rmtree(n.dir)


def command(n, *args):
    return [n.cluster.synod, "recover", "--data", n.dir, *n.cluster.target, *args]


def recover(n, *args):
    return run(command(n, "--yes", *args), check=True).stdout


def refuses(n, text, *args):
    # A kill can leave a temporary file, which is removed when the directory is locked.
    before = {name for name in os.listdir(n.dir) if not name.startswith(".new-")}
    leftovers = set(os.listdir(n.dir)) - before
    done = run(command(n, "--yes", *args))
    expect(done.returncode == 1 and text in done.stderr, done)
    expect(not (changed := before ^ (set(os.listdir(n.dir)) - leftovers)), "a refusal has created or removed", changed)


def serve(n):
    n.cluster.wait_ready([n.start()], seconds=60)
    return n


def rebuild(c, first, voters=3):
    """Starts the other hosts with their old options, and waits for all replicas."""
    for n in c.others(first):
        n.start()
    until(90, f"each group has {voters} voters", lambda: all(
        sum(r["role"] in ("leader", "follower") for r in g["replicas"]) == voters for g in first.status()["groups"]))


def cut_backup(env):
    """From now on, the cluster cannot add to the backup. Returns a function that restores access."""
    os.rename(f"{env.dir}/backup", f"{env.dir}/moved")
    return lambda: os.rename(f"{env.dir}/moved", f"{env.dir}/backup")


@scenario(limit=180, backends=EPOLL, tag="ci", real_timers=True)
def a_survivor_that_is_older_than_the_backup_loses_nothing_and_is_backed_up_again(env):
    c = seeded(env)
    first, second, survivor = c.nodes
    wait_point(c)
    old_id = backup_info(first)["backup_cluster_id"]
    survivor.kill()
    write(first, "late")
    wait_point(c)
    lose(c, first, second)
    expect("synod recover" in run([env.synod, "group", "recover", survivor.dir, "all", "--yes"]).stderr)
    plan = recover(survivor, "--dry-run", survivor.dir)
    expect(re.search(r"0-16383 +\S+ +the backup", plan) and "lost:     node 1" in plan and "Lost: all writes after" in plan, plan)
    expect(run(command(survivor), input="no\n").returncode == 1 and os.path.exists(f"{survivor.dir}/identity"))
    expect(run(command(survivor), input="yes\n").returncode == 0)
    expect(os.path.exists(f"{survivor.dir}/aside-recovery-1/identity") and "already recovered" in recover(survivor))
    expect(count(serve(survivor), "late") == 100 and len(survivor.status()["groups"]) == 16)
    rebuild(c, survivor)
    run([env.synod, "backup", "create", "--at", f"{survivor.host}:{survivor.port}"], check=True)
    expect(backup_info(survivor)["backup_cluster_id"] != old_id)
    c.restart_all()
    expect(count(first, "late") == 100)


def recovers_writes_that_the_backup_lacks(env, **layout):
    c = seeded(env, **layout)
    if c.cores > 1:
        c.await_lanes()
    write(c.nodes[0], "early")
    wait_point(c)
    reconnect = cut_backup(env)
    write(c.nodes[0], "late", replicas=2)
    if c.cores == 1:
        c.expect_equal_digests()
    lose(c, *c.nodes[1:])
    refuses(c.nodes[0], "--without-backup")
    reconnect()
    recover(c.nodes[0], "--mix-times")
    expect(count(serve(c.nodes[0]), "early") == 100 and count(c.nodes[0], "late") == 100)
    return c


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_survivor_of_one_group_adds_its_writes_to_the_backup(env):
    recovers_writes_that_the_backup_lacks(env, groups=1)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_survivor_of_16_groups_adds_its_writes_to_the_backup(env):
    recovers_writes_that_the_backup_lacks(env, groups=16)


@scenario(limit=300, backends=EPOLL, tag="slow", real_timers=True)
def all_lanes_of_a_host_are_recovered_at_once(env):
    c = recovers_writes_that_the_backup_lacks(env, groups=4, cores=2)
    rebuild(c, c.nodes[0])
    c.await_lanes()


@scenario(limit=120, backends=EPOLL, tag="slow", real_timers=True)
def a_lane_without_its_identity_and_its_map_is_recovered(env):
    c = seeded(env, False, nodes=1, groups=4, cores=2)
    c.await_lanes()
    (n,) = c.nodes
    until(60, "both lanes lead a group", lambda: len({g["leader"] for g in n.status()["groups"]} - {0, None}) == 2)
    write(n, "k")
    n.kill()
    shutil.copytree(n.dir, whole := f"{env.dir}/whole")
    for lane in "lane-1", ".":
        shutil.rmtree(n.dir), shutil.copytree(whole, n.dir)
        for name in "identity", "ring":
            os.unlink(f"{n.dir}/{lane}/{name}")
        expect("Recovered 101 keys" in (output := recover(n, "--salvage")), output)


def host_with_empty_lane(env):
    """Returns a stopped host whose lane 1 has no replica."""
    c = env.cluster(nodes=1, groups=1, cores=2, log_mib=8)
    c.target = []
    (n,) = c.nodes
    c.wait_ready([n.start()], seconds=60)
    until(60, "both lanes have joined", lambda: len(n.status()["nodes"]) == 2 and os.path.exists(f"{n.dir}/lane-1/ring"))
    write(n, "k")
    n.kill()
    return n


@scenario(limit=120, backends=EPOLL, tag="slow", real_timers=True)
def a_lane_without_replicas_needs_no_identity(env):
    n = host_with_empty_lane(env)
    for name in "identity", "ring":
        pathlib.Path(n.dir, "lane-1", name).unlink(missing_ok=True)
        expect("LEFT OUT" in recover(n, "--dry-run"))
    expect("Recovered 101 keys" in (output := recover(n)), output)


@scenario(limit=120, backends=EPOLL, tag="slow", real_timers=True)
def a_lane_without_a_store_can_be_left_out(env):
    n = host_with_empty_lane(env)
    shutil.rmtree(f"{n.dir}/lane-1/engine")
    refuses(n, "add --accept-damage")
    expect("LEFT OUT" in (output := recover(n, "--accept-damage")) and "Recovered 101 keys" in output, output)


def recovers_a_busy_bank(env, survivors, backup, **layout):
    c = seeded(env, backup, **layout)
    with Ledger(c, tellers=6, pause=0) as ledger:
        ledger.wait_progress(100)
        safe_ms = wait_point(c) if backup else ledger.opened_ms
        ledger.wait_progress(100)
        lose(c, *c.nodes[survivors:])
    first, *others = c.nodes[:survivors]
    recover(first, *[n.dir for n in others], *["--mix-times=no"] * (not backup))
    ledger.check(serve(first), safe_ms, until_ms=now_ms())
    return c


@scenario(limit=180, backends=EPOLL, real_timers=True)
def without_a_backup_no_transaction_is_recovered_in_part(env):
    recovers_a_busy_bank(env, 1, False)


@scenario(limit=300, backends=EPOLL, tag="slow", real_timers=True)
def two_of_five_nodes_and_the_backup_supply_groups_of_three_replicas(env):
    c = recovers_a_busy_bank(env, 2, True, nodes=5, replicas=3)
    expect("aside-recovery-1" in recover(c.nodes[1], "--set-aside"))
    rebuild(c, c.nodes[0])
    c.joined(c.nodes[1])


@scenario(limit=120, backends=EPOLL, real_timers=True)
def slots_without_a_replica_or_a_backup_are_given_up_only_on_request(env):
    c = seeded(env, False, groups=3, replicas=1)
    write(c.nodes[0], "k")
    expect(c.execute("ACL", "SETUSER", "alice", "on", "nopass") == b"OK")
    survivor = c.others(c.by_id(c.nodes[0].status()["groups"][0]["leader"]))[0]
    until(30, "the map is saved", lambda: b"alice" in pathlib.Path(survivor.dir, "ring").read_bytes())
    lose(c, *c.others(survivor))
    refuses(survivor, "--salvage")
    expect("ALL THESE KEYS ARE LOST" in recover(survivor, "--salvage"))
    expect(10 < count(serve(survivor), "k") < 60 and b"alice" in survivor.do("ACL", "USERS"))


@scenario(limit=180, backends=EPOLL, real_timers=True)
def the_log_of_a_witness_continues_the_backup(env):
    c = seeded(env, nodes=2, spares=1, groups=2)
    first, second = c.nodes
    witness = c.newcomer()
    witness.extra = [*first.extra, "--witness"]
    c.joined(witness.start())
    c.settled({1: (2, 2), 2: (2, 2), 3: (2, 2)})
    write(first, "early")
    wait_point(c), wait_point(c)
    reconnect = cut_backup(env)
    second.kill()
    write(first, "late")
    lose(c, first, second)
    reconnect()
    expect("the backup, and the log in" in recover(first, witness.dir, "--mix-times"))
    expect(count(serve(first), "early") == 100 and count(first, "late") == 100)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def the_writes_in_the_log_of_a_witness_can_be_read_apart(env):
    c = seeded(env, False, nodes=2, spares=1, groups=1)
    witness = c.newcomer()
    witness.extra = [*c.nodes[0].extra, "--witness"]
    c.joined(witness.start())
    c.settled({1: (1, 1), 2: (1, 1), 3: (1, 1)})
    c.nodes[1].kill()
    write(c.nodes[0], "late")
    c.kill_all()
    (apart,) = env.cluster(nodes=1, groups=1, log_mib=8).nodes
    os.makedirs(os.path.dirname(apart.dir), exist_ok=True)
    shutil.move(witness.dir, apart.dir)
    expect("STILL WHOLE" in recover_apart(apart) and count(serve(apart), "late") == 100)


def lose_records(n):
    for path in pathlib.Path(n.dir).glob("engine/*.sst"):
        if b"\xff\xff\xffa" in path.read_bytes():
            flip_a_bit(path, 8)


def flush(n):
    run([n.cluster.synod, "erase", "--wait", "--at", f"{n.host}:{n.port}"], check=True)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def the_log_of_a_witness_continues_a_replica_without_records(env):
    c = seeded(env, False, nodes=2, spares=1, groups=1)
    first, second = c.nodes
    witness = c.newcomer()
    witness.extra = [*first.extra, "--witness"]
    c.joined(witness.start())
    c.settled({1: (1, 1), 2: (1, 1), 3: (1, 1)})
    write(first, "stored"), flush(first), write(first, "early", replicas=1)
    first.kill(), lose_records(first)
    write(second, "late")
    lose(c, second)
    expect("LEFT OUT" not in (said := recover(first, witness.dir, "--salvage")) and "lost records" in said, said)
    expect([count(serve(first), "stored"), count(first, "early"), count(first, "late")] == [100] * 3, said)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def the_operator_chooses_between_an_old_survivor_and_a_newer_one_without_records(env):
    c = seeded(env, False, nodes=3, groups=1)
    damaged, old, lost = c.nodes
    write(damaged, "early", replicas=2)
    old.kill(), shutil.copytree(old.dir, copy := f"{env.dir}/copy"), old.start()
    write(damaged, "late", replicas=2), flush(damaged), write(damaged, "last", replicas=2)
    lose(c, old, lost), lose_records(damaged)
    said = run(command(damaged, "--yes", "--salvage", copy), check=False).stderr
    expect("cannot join" in said and f"To use {copy}" in said, said)
    expect(f"LEFT OUT: {damaged.dir}" in (said := recover(damaged, "--salvage", "--accept-damage", "--dry-run", copy)), said)
    expect("which only" not in said, said)
    recover(damaged, "--salvage")
    expect(count(serve(damaged), "late") == 100 and count(damaged, "last") == 100)


def recover_apart(n):
    return run([n.cluster.synod, "recover", "--data", n.dir, "--apart", "--yes"], check=True).stdout


def flip_a_bit(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


@scenario(limit=180, backends=EPOLL, real_timers=True)
def the_backup_replaces_damaged_rows_and_a_damaged_log(env):
    c = seeded(env, nodes=1, groups=1)
    (n,) = c.nodes
    with n.conn() as k:
        k.pipeline([("SET", f"big:{i}", os.urandom(1000)) for i in range(2000)])
    run([env.synod, "backup", "create", "--at", f"{n.host}:{n.port}"], check=True)  # It flushes the rows.
    wait_point(c)
    reconnect = cut_backup(env)
    write(n, "late")
    n.kill()
    reconnect()
    refuses(n, "no majority is lost")
    shutil.copytree(n.dir, f"{env.dir}/intact")
    rows = max(pathlib.Path(n.dir, "engine").rglob("*.sst"), key=os.path.getsize)
    flip_a_bit(rows, os.path.getsize(rows) // 3)
    refuses(n, "--salvage", "--without-backup")
    plan = recover(n)
    expect("slots are unreadable" in plan and "the backup, and the log in" in plan, plan)
    expect(count(serve(n), "big", 2000) == 2000 and count(n, "late") == 100)

    lose(c, n)
    os.rename(f"{env.dir}/intact", n.dir)
    log, at = next((path, at) for path in pathlib.Path(n.dir).glob("log-*") if (at := path.read_bytes().find(b"late:50")) > 0)
    flip_a_bit(log, at)
    expect("its log is damaged" in recover(n))
    expect(count(serve(n), "big", 2000) == 2000 and count(n, "late") == count(n, "late", 50) == 50)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def a_salvage_names_the_damaged_slots_that_come_from_a_backup_which_the_log_does_not_reach(env):
    c = seeded(env, nodes=1, groups=1)
    (n,) = c.nodes
    write(n, "early"), wait_point(c), n.kill()
    shutil.copytree(f"{env.dir}/backup", f"{env.dir}/stale")
    write(serve(n), "gap")
    with n.conn() as k:
        k.pipeline([("SET", f"big:{i}", os.urandom(1000)) for i in range(2000)])
    run([env.synod, "backup", "create", "--at", f"{n.host}:{n.port}"], check=True)
    n.kill()
    rows = max(pathlib.Path(n.dir, "engine").rglob("*.sst"), key=os.path.getsize)
    flip_a_bit(rows, os.path.getsize(rows) // 3)
    flip_a_bit(*next((path, at) for path in pathlib.Path(n.dir).glob("log-*") if (at := path.read_bytes().find(b"gap:50")) > 0))
    c.target = ["--backup-target", f"{env.dir}/stale"]
    plan = recover(n, "--salvage")
    from_backup = re.search(r"^  (\d+)-\d+ +\S+ +the backup$", plan, re.MULTILINE)
    expect(from_backup and f"may have writes that this plan lacks, first in slot {from_backup[1]}." in plan, plan)


@scenario(backends=EPOLL)
def the_advice_works_after_a_lost_identity_and_map_and_after_a_mistaken_set_aside(env):
    c = seeded(env, nodes=1, groups=1)
    (n,) = c.nodes
    write(n, "early"), wait_point(c)
    backup_id = backup_info(n)["backup_cluster_id"]
    n.kill()
    os.remove(f"{n.dir}/identity"), os.remove(f"{n.dir}/ring")
    refuses(n, "--backup-id")
    expect("LEFT OUT" in run(command(n, "--dry-run")).stdout)
    recover(n, "--backup-id", backup_id)
    expect(count(serve(n), "early") == 100 and os.path.isdir(f"{n.dir}/aside-recovery-1/engine"))
    wait_point(c), n.kill()
    recover(n, "--set-aside")
    before = set(os.listdir(n.dir))
    done = run([env.synod, "server", "--data", n.dir, "--listen", f"{n.host}:{n.port}"])
    expect("only data that was set aside" in done.stderr and set(os.listdir(n.dir)) == before, done)
    refuses(n, "move them back", f"{n.dir}/aside-recovery-2")
    for path in pathlib.Path(n.dir, "aside-recovery-2").iterdir():
        path.rename(pathlib.Path(n.dir, path.name))
    expect(count(serve(n), "early") == 100)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def nothing_is_changed_while_nodes_run_or_the_input_is_wrong(env):
    other = seeded(env, nodes=1, groups=1)
    c = seeded(env, groups=2, nodes=5)
    first, second, third, *rest = c.nodes
    wait_point(c)
    refuses(first, "systemctl stop synod")
    first.kill()
    refuses(first, "no majority is lost")
    for n in third, *rest:
        n.kill()
    refuses(first, "node 2 still runs")
    second.kill()
    refuses(first, "no majority is lost", second.dir, third.dir)
    refuses(first, "identity file", f"{env.dir}/nowhere")
    wait_point(other)
    foreign = backup_info(other.any())["backup_cluster_id"]
    other.kill_all()
    refuses(first, "different clusters", other.nodes[0].dir)
    refuses(first, "backup is of another cluster", "--backup-id", foreign)
    c.target = []
    refuses(first, "give its --backup-target")
    c.up()


@scenario(limit=180, backends=EPOLL, real_timers=True)
def the_old_majority_cannot_disturb_the_recovered_cluster(env):
    c = seeded(env, groups=2)
    *old, survivor = c.nodes
    write(survivor, "early")
    wait_point(c)
    c.kill_all()
    recover(survivor)
    write(serve(survivor), "new")
    c.wait_ready([n.start() for n in old], seconds=60)
    write(old[0], "old")
    until(30, "the old nodes are rejected", lambda: "belongs to another cluster" in survivor.log_text())
    survivor.kill()
    write(serve(survivor), "newer")
    ms = now_ms()
    until(60, "both clusters are backed up", lambda: all(int(backup_info(n)["backup_last_point_ms"]) > ms for n in c.nodes))
    expect([count(survivor, name) for name in ("early", "new", "newer", "old")] == [100, 100, 100, 0])
    expect(len(survivor.status()["nodes"]) == 1 and count(old[0], "new") == 0)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def a_second_recovery_is_refused_or_waits_until_it_is_set_aside(env):
    c = seeded(env, False, groups=1)
    first, second, third = c.nodes
    write(first, "k")
    c.expect_equal_digests()
    lose(c, third)
    recover(first)
    serve(first)
    refuses(second, "--set-aside")
    first.kill()
    recover(second)
    serve(first)
    second.start()
    until(30, "the second host finds the first", lambda: "belongs to another new cluster" in second.log_text())
    first.kill()
    seen = second.log_text().count("belongs to another new cluster")
    until(30, "it waits although the first is down", lambda: second.log_text().count("belongs to another new cluster") > seen)
    second.kill()
    recover(second, "--set-aside")
    rebuild(c, serve(first))
    expect(count(second, "k") == 100)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def a_recovered_host_that_is_set_back_does_not_start_its_cluster_again(env):
    c = seeded(env, False, groups=1)
    first, *lost = c.nodes
    write(first, "k")
    c.expect_equal_digests()
    lose(c, *lost)
    recover(first)
    shutil.copytree(first.dir, f"{env.dir}/snapshot")
    rebuild(c, serve(first))
    write(first, "later")
    first.kill()
    shutil.rmtree(first.dir)
    os.rename(f"{env.dir}/snapshot", first.dir)
    first.start()
    until(30, "the host finds its cluster", lambda: "this disk was set back" in first.log_text())
    first.kill()
    recover(first, "--set-aside")
    expect(count(serve(first), "later") == 100)


@scenario(limit=180, backends=EPOLL, tag="slow", real_timers=True)
def no_lane_of_a_recovered_host_serves_beside_a_second_one(env):
    c = seeded(env, groups=4, cores=2)
    first, second, third = c.nodes
    write(first, "k")
    wait_point(c)
    lose(c, third)
    seen = len(first.log_text())
    recover(first), serve(first)
    until(60, "lane 1 has groups to itself", lambda: "the replicas are on nodes 2" in first.log_text()[seen:])
    first.kill()
    recover(second), serve(second)
    seen = len(first.log_text())
    first.start()
    for words in "does not serve, because seed", "lane 1: synod":
        until(30, f"the first host logs {words}", lambda: words in first.log_text()[seen:])
    connections = [first.conn() for _ in range(32)]
    for i, k in enumerate(connections):
        k.send("SET", f"k:{i}", "lost")
    expect(b"OK" not in (replies := [k.reply() for k in connections]), replies)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def an_empty_host_joins_neither_of_two_recovered_clusters(env):
    c = seeded(env, False, groups=1)
    first, second, third = c.nodes
    write(first, "k")
    c.expect_equal_digests()
    lose(c, third)
    recover(first), serve(first).kill()
    recover(second), serve(second), first.start()
    until(30, "the first host finds the second", lambda: "does not serve, because seed" in first.log_text())
    third.start()
    until(30, "the empty host finds both", lambda: "belong to two clusters" in third.log_text())
    second.kill()
    recover(second, "--set-aside")
    first.kill(), serve(first)
    c.wait_ready([third, second.start()], seconds=60)
    expect(third.status()["cluster"]["id"] == first.status()["cluster"]["id"])


@scenario(limit=180, backends=EPOLL, real_timers=True)
def the_operator_decides_about_half_a_copy_and_about_groups_that_seem_idle(env):
    c = seeded(env, False, groups=4, nodes=5)
    first, second, *lost = c.nodes
    write(first, "k")
    c.expect_equal_digests()
    lose(c, *lost)
    for missing in "engine", "log-*", "CURRENT":
        shutil.copytree(second.dir, copy := f"{env.dir}/without-{missing}", ignore=shutil.ignore_patterns(missing))
        refuses(first, "copy the directory again", copy)
    refuses(first, "--mix-times=no", copy, "--accept-damage")
    expect("Lost: all writes after" in recover(first, second.dir, "--mix-times=no", "--dry-run"))
    recover(first, second.dir, "--mix-times")
    expect(count(serve(first), "k") == 100)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_former_nodes_directory_becomes_a_separate_database_while_its_cluster_runs(env):
    c = seeded(env, groups=2)
    first, _, third = c.nodes
    write(first, "early")
    c.expect_equal_digests()
    third.kill()
    write(first, "late")
    (apart,) = env.cluster(nodes=1, groups=2, log_mib=8).nodes
    os.makedirs(os.path.dirname(apart.dir), exist_ok=True)
    shutil.move(third.dir, apart.dir)
    expect("separate database" in run([env.synod, "recover", "--data", apart.dir, "--apart", "--yes"], check=True).stdout)
    expect(count(serve(apart), "early") == 100 and count(apart, "late") == 0 and count(first, "late") == 100)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def writes_that_the_cluster_has_lost_are_reported_and_can_be_read(env):
    c = seeded(env, backup=False, groups=2)
    holds, forgets, lags = c.nodes  # The replica ids of node 1 recur in a recovered cluster.
    write(forgets, "early", replicas=2)
    lags.kill()
    write(forgets, "early")
    forgets.pause()
    shutil.copytree(forgets.dir, f"{env.dir}/earlier")
    forgets.resume()
    write(forgets, "lost")
    forgets.kill(), holds.kill()
    shutil.rmtree(forgets.dir)
    shutil.move(f"{env.dir}/earlier", forgets.dir)
    c.wait_ready([forgets.start(), lags.start()])
    write(lags, "new", 10)
    c.kill_all()
    refuses(lags, "two histories", holds.dir)
    c.wait_ready([forgets.start(), lags.start()])
    holds.start()
    until(30, "doctor reports the loss", lambda: "writes-lost" in run([env.synod, "doctor", "--json", "--at", f"{lags.host}:{lags.port}"]).stdout)
    expect(count(holds, "lost") == 0 and count(holds, "new") == 10 and lags.status()["cluster"]["state"] == "degraded")
    c.kill_all()
    expect("that its cluster has lost" in recover(lags, "--dry-run", "--mix-times", holds.dir))  # It has no vote.
    (apart,) = env.cluster(nodes=1, groups=2, log_mib=8).nodes
    os.makedirs(os.path.dirname(apart.dir), exist_ok=True)
    shutil.move(holds.dir, apart.dir)
    run([env.synod, "recover", "--data", apart.dir, "--apart", "--yes"], check=True)
    expect(set(os.listdir(apart.dir)) == {"LOCK", "aside-recovery-1", "engine"}, os.listdir(apart.dir))
    expect(count(serve(apart), "lost") == 100 and count(apart, "new") == 0)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def the_backup_is_offered_after_all_disks_were_set_back(env):
    c = seeded(env, groups=2)
    first, *others = c.nodes
    wait_point(c)
    c.kill_all()
    for n in c.nodes:
        shutil.copytree(n.dir, f"{n.dir}-snapshot")
    c.wait_ready([n.start() for n in c.nodes], seconds=60)
    write(first, "lost")
    wait_point(c)
    lose(c, *c.nodes)
    for n in c.nodes:
        os.rename(f"{n.dir}-snapshot", n.dir)
    dirs = [n.dir for n in others]
    expect("were set back" in (plan := recover(first, *dirs, "--dry-run")) and "FORK" not in plan, plan)
    c.wait_ready([n.start() for n in c.nodes], seconds=60)
    write(first, "other")
    until(60, "the status names the command", lambda: "synod recover" in backup_info(first)["backup_last_error"])
    until(60, "the dispute is open", lambda: list(pathlib.Path(env.dir).glob("backup/*/dispute/*")))
    first.kill()
    refuses(first, "still runs")
    c.kill_all()
    expect("SYNOD BACKUP FORK" in recover(first, *dirs, "--dry-run"))
    refuses(first, "--backup-until latest")
    run([env.synod, "backup", "resolve", "--from", f"{env.dir}/backup"], check=True)
    refuses(first, "--backup-until latest")  # Its own log shows the second history.
    expect("add --without-backup" in recover(first, "--dry-run"))
    recover(first, "--dry-run", "--without-backup", "--mix-times")
    recover(first, "--backup-until", "latest")
    expect(count(serve(first), "lost") == 100 and count(first, "other") == 0)


@scenario(limit=180, backends=EPOLL, tag="slow", real_timers=True)
def a_set_back_disk_is_noticed_although_its_log_no_longer_reaches_the_backup(env):
    c = seeded(env, nodes=1, groups=1)
    (n,) = c.nodes
    n.extra += ["--backup-log-limit", "16mb"]
    wait_point(c)
    n.kill()
    shutil.copytree(n.dir, f"{n.dir}-snapshot")
    write(serve(n), "first")
    wait_point(c)
    lose(c, n)
    os.rename(f"{n.dir}-snapshot", n.dir)
    mend = cut_backup(env)
    pathlib.Path(env.dir, "backup").touch()
    write(serve(n), "second")
    for i in range(150):
        expect(n.do("SET", f"fill{i % 8}", os.urandom(1 << 20)) == b"OK")
    until(90, "the node cuts its log", lambda: len(list(pathlib.Path(n.dir).glob("log-*"))) <= 6)
    n.kill()
    os.unlink(f"{env.dir}/backup")
    mend()
    refuses(n, "--backup-until latest", "--salvage")
    recover(n, "--backup-until", "latest")
    expect(count(serve(n), "first") == 100 and count(n, "second") == 0)


@scenario(limit=600, backends=EPOLL, tag="slow", real_timers=True)
def the_command_can_be_repeated_after_a_crash_at_each_change_of_a_name(env):
    if not shutil.which("strace") or run(["strace", "true"]).returncode:
        raise Skip("strace does not work here")
    c = seeded(env, False, groups=1)
    n, *lost = c.nodes
    write(n, "k")
    c.expect_equal_digests()
    lose(c, *lost)
    os.rename(n.dir, original := f"{env.dir}/original")
    crashes = 0
    for calls in "?rename", "?renameat", "?renameat2", "?mkdir,?mkdirat", "?rmdir":
        for number in itertools.count(1):
            shutil.copytree(original, n.dir)
            done = run(["strace", "-o", "/dev/null", "-e", f"inject={calls}:signal=KILL:when={number}", *command(n, "--yes")])
            crashes += done.returncode != 0
            if {"recovery.ready", "recovery.placing"} & set(os.listdir(n.dir)):
                expect(n.start().ended() == 1 and "did not finish" in n.log_text())
            recover(n)
            (aside,) = pathlib.Path(n.dir).glob("aside-*")
            expect(set(os.listdir(aside)) == set(os.listdir(original)) - {"LOCK"}, calls, number)
            expect(count(serve(n), "k") == 100, calls, number)
            lose(c, n)
            if done.returncode == 0:
                break
    expect(crashes >= 12, crashes)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def the_data_of_an_interrupted_recovery_can_be_set_aside(env):
    c = seeded(env, False, nodes=1, groups=1)
    (n,) = c.nodes
    n.kill()
    shutil.copytree(f"{n.dir}/engine", f"{n.dir}/recovery.ready/engine")
    expect("This node is empty" in recover(n, "--set-aside"))
    expect(len(list(pathlib.Path(n.dir).glob("aside-*/engine"))) == 2 and "engine" not in os.listdir(n.dir))


@scenario(limit=120, backends=EPOLL, real_timers=True)
def an_erasure_leaves_no_copy_from_an_abandoned_recovery(env):
    c = seeded(env, False, nodes=1, groups=1)
    (n,) = c.nodes
    write(n, "private")
    n.kill()
    shutil.copytree(n.dir, copy := f"{env.dir}/copy")
    run([env.synod, "recover", "--data", copy, "--apart", "--yes"], check=True)
    shutil.copytree(f"{copy}/engine", f"{n.dir}/recovery.new/engine")  # as if it was interrupted
    expect(count(serve(n), "private") == 100 and c.execute("FLUSHALL") == b"OK")
    run([env.synod, "erase", "--at", f"{n.host}:{n.port}"], check=True)
    expect(not (found := run(["grep", "-rl", "private", n.dir]).stdout), found)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def a_full_disk_is_recovered_with_the_help_of_another_one(env):
    c = seeded(env, False, groups=1)
    n, *lost = c.nodes
    write(n, "k")
    c.expect_equal_digests()
    lose(c, *lost)
    os.rename(n.dir, f"{env.dir}/original"), os.mkdir(n.dir)
    if run(["mount", "-t", "tmpfs", "-o", "size=400m", "tmpfs", n.dir]).returncode:
        raise Skip("cannot mount a file system")
    env.cleanup(lambda: run(["umount", "-l", n.dir]))
    shutil.copytree(f"{env.dir}/original", n.dir, dirs_exist_ok=True)
    run(["dd", "if=/dev/zero", f"of={n.dir}/engine/filler", "bs=1M"])
    refuses(n, "--set-aside")
    recover(n, "--set-aside")
    shutil.move(f"{n.dir}/aside-recovery-1", f"{env.dir}/elsewhere")
    recover(n, f"{env.dir}/elsewhere")
    expect(count(serve(n), "k") == 100)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_held_node_waits_for_the_recovery_while_empty_nodes_wait_for_it(env):
    """The procedure of docs/how-to/kubernetes.md, in which all pods keep running."""
    c = seeded(env, groups=2)
    *lost, n = c.nodes
    write(n, "k")
    wait_point(c)
    lose(c, *lost)
    for empty in lost:
        empty.start("--bootstrap", "no")
    variables = {**os.environ, "SYNOD_DATA": n.dir, "SYNOD_BACKUP_TARGET": c.target[1]}
    n.start()
    until(30, "an empty node has tried to join", lambda: "synod recover" in lost[0].log_text())
    run([env.synod, "recover", "--hold"], env=variables, check=True)
    n.kill(), n.start()
    until(30, "the node waits", lambda: "waits for `synod recover`" in n.log_text())
    run([env.synod, "recover", "--yes"], env=variables, check=True)
    expect(count(c.joined(lost[0], 60), "k") == 100)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def root_recovers_a_host_of_synod_init_with_its_configuration_alone(env):
    s = Site(env).up()
    first, second, survivor = s.nodes[:3]
    expect(s.conn(survivor).do("SET", "k", "a-private-value") == b"OK")
    expect(s.synod("backup", "create").returncode == 0)
    survivor.kill()
    again = [env.synod, "recover", "--config", str(survivor.etc / "synod.conf"), "--yes"]
    expect("no majority is lost" in run(again).stderr)
    first.kill(), second.kill()
    shutil.rmtree(first.dir), shutil.rmtree(second.dir)
    if os.getuid() == 0:
        run(["chown", "-R", "nobody", env.dir], check=True)
    run(again, check=True)
    owner = pwd.getpwnam("nobody").pw_uid if os.getuid() == 0 else os.getuid()
    expect({path.stat().st_uid for path in pathlib.Path(survivor.dir).rglob("*")} == {owner})
    s.up()
    expect(s.conn(first).do("GET", "k") == b"a-private-value" and s.synod("backup", "create").returncode == 0)
    expect(not run(["grep", "-rl", "a-private-value", env.dir]).stdout)


if __name__ == "__main__":
    sys.exit(main())
