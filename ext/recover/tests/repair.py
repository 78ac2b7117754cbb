#!/usr/bin/env python3
"""Bad blocks on real disks: the repair from other replicas, and `synod repair` from the backup.
tests/node/test_repair.c has the cases that need no real files.

Usage: repair.py SYNOD
"""
import os
import pathlib
import random
import shutil
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from advice import remedy
from harness import expect, main, run, scenario, until

KEYS, VALUE_BYTES = 600, 10000


def value(i):
    return random.Random(i).randbytes(VALUE_BYTES)


def loaded(env, nodes=3, backup=False):
    """Returns a stopped cluster whose keys are all in the engine's files."""
    c = env.cluster(nodes=nodes, groups=1, log_mib=8)
    c.bootstrap_args[0] = "--seeds"
    for n in c.nodes if backup else []:
        n.extra = ["--backup-target", f"{env.dir}/backup", "--backup-point-interval-ms", "200"]
    c.up(seconds=60)
    for i in range(KEYS):
        c.execute("SET", f"k:{i}", value(i))
    run([env.synod, "erase", "--wait", "--at", f"{c.nodes[0].host}:{c.nodes[0].port}"], check=True, timeout=200)
    c.kill_all()
    return c


def flip(node, key):
    """Damages the block that has this key's value."""
    hits = 0
    for path in pathlib.Path(node.dir).glob("engine/*.sst"):
        data = bytearray(path.read_bytes())
        if (at := data.find(value(key)[5000:5032])) >= 0:
            data[at] ^= 1
            path.write_bytes(data)
            hits += 1
    expect(hits, "the value is in a file")


def unreadable(node):
    """All keys but the returned ones have their values."""
    with node.conn() as k:
        replies = [k.do("GET", f"k:{i}") for i in range(KEYS)]
    expect(all(r == value(i) or "IOERR" in str(r) for i, r in enumerate(replies)), [r for r in replies if not isinstance(r, bytes)][:3])
    return [i for i, r in enumerate(replies) if r != value(i)]


def info(node, field):
    return int(node.do("INFO", "everything").decode().split(f"\n{field}:")[1].split("\r")[0])


def is_repaired(c):
    return all(not info(n, "engine_files_damaged") and not info(n, "replicas_to_rebuild") for n in c.nodes)


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def a_lost_disk_and_a_bad_block_on_each_survivor_lose_nothing(env):
    c = loaded(env)
    flip(c.nodes[0], 100), flip(c.nodes[1], 200)
    shutil.rmtree(c.nodes[2].dir)
    for n in c.nodes:
        n.start()
    until(120, "the group has three new voters", lambda: sorted(
        r["node"] for r in c.nodes[0].status()["groups"][0]["replicas"] if r["votes"]) == [1, 2, 4])
    until(120, "all damage is repaired", lambda: is_repaired(c))
    for n in c.nodes:
        until(60, "every key is readable", lambda: not unreadable(n))


def fill_from_backup(env, advice, nodes):
    c = loaded(env, nodes, backup=True)
    for n in c.nodes:
        flip(n, 100)
        n.start()
    c.wait_ready()
    first = c.nodes[0]
    until(60, "the key fails", lambda: "IOERR" in str(first.do("GET", "k:100")))
    advice.expect(first, "synod repair --from TARGET")
    slot = first.do("CLUSTER", "KEYSLOT", "k:100")
    ranges = [[int(bound) for bound in part.split("-")] for part in advice.finding["text"].split("slots ")[1].split(", so")[0].split(", ")]
    expect(any(r[0] <= slot <= r[-1] for r in ranges), advice.finding)
    expect(100 in (lost := unreadable(first)) and len(lost) < 10, lost)
    first.kill()
    first.start()
    c.wait_ready()
    expect(info(first, "engine_files_damaged"), "the restart has forgotten the damage")
    advice.expect(first, "synod repair --from TARGET")
    c.execute("SET", "later", "kept")

    output = advice.synod("repair", "--from", f"{env.dir}/backup", check=True, timeout=200).stdout
    expect("No write was lost" in output, output)
    until(60, "every key is readable", lambda: not unreadable(first))
    expect(c.execute("GET", "later") == b"kept" and c.execute("DBSIZE") == KEYS + 1)
    expect("No keys are lost" in advice.synod("repair", "--from", f"{env.dir}/backup", check=True, timeout=200).stdout)
    if nodes > 1:
        c.nodes[-1].kill()
        until(30, "the absent node is named", lambda: f"Node {c.nodes[-1].id} is down and was not checked" in
              advice.synod("repair", "--from", f"{env.dir}/backup", timeout=200).stdout)
        c.nodes[-1].start()


@remedy("keys-lost", tag="slow", real_timers=True)
def keys_that_no_replica_can_read_come_from_the_backup(env, advice):
    fill_from_backup(env, advice, 3)


@remedy("keys-lost", tag="slow", real_timers=True)
def a_single_node_gets_its_unreadable_keys_from_the_backup(env, advice):
    fill_from_backup(env, advice, 1)


if __name__ == "__main__":
    sys.exit(main())
