#!/usr/bin/env python3
"""Bad blocks on real disks: the repair from other replicas, and `synod repair` from the backup.
tests/node/test_repair.c has the cases that need no real files.

Usage: repair.py SYNOD
"""
import binascii
import os
import pathlib
import random
import shutil
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from advice import remedy
from harness import Env, Skip, expect, has_extension, main, refused, run, scenario, until

KEYS, VALUE_BYTES, DOCS = 600, 10000, 50


def value(i):
    return random.Random(i).randbytes(VALUE_BYTES)


def loaded(env, nodes=3, backup=False, indexed=False, groups=1, options=()):
    """Returns a stopped cluster whose keys are all in the engine's files."""
    c = env.cluster(nodes=nodes, groups=groups, log_mib=8)
    for n in c.nodes:
        n.extra = [*options, *backup * ["--backup-target", f"{env.dir}/backup", "--backup-point-interval-ms", "200"]]
    c.up(seconds=60)
    for i in range(KEYS):
        c.execute("SET", f"k:{i}", value(i))
    if indexed:
        c.execute("FT.CREATE", "docs", "PREFIX", 1, "{k:100}", "SCHEMA", "n", "NUMERIC")
        for i in range(DOCS):
            c.execute("HSET", f"{{k:100}}{i}", "n", i, "text", value(KEYS + i)[:600])
    run([env.synod, "erase", "--wait", "--at", f"{c.nodes[0].host}:{c.nodes[0].port}"], check=True, timeout=200)
    c.kill_all()
    return c


def flip(node, key, offset=5000):
    """Damages the block that has this key's value."""
    hits = 0
    for path in pathlib.Path(node.dir).glob("engine/*.sst"):
        data = bytearray(path.read_bytes())
        if (at := data.find(value(key)[offset:offset + 32])) >= 0:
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


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def a_snapshot_leaves_the_last_copy_of_unreadable_keys_obtainable(env: Env) -> None:
    c = loaded(env)
    first, second, behind = c.nodes
    first.start(), second.start()
    until(60, "the group serves", lambda: not unreadable(first))
    first.do("CONFIG", "SET", "dead-node-timeout", "1s")
    first.do("SET", "later", "kept")
    # An erasure frees the log that a dead node lacks, and then waits for that node.
    with subprocess.Popen([env.synod, "erase", "--wait", "--at", f"{first.host}:{first.port}"], text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as erase:
        expect(any(" 98 %" in line for line in erase.stdout), "the erasure has freed the log")
        erase.kill()
    for n in first, second:
        n.kill()
        flip(n, 100)
    for n in c.nodes:
        n.start()
    until(90, "only the damage is missing", lambda: "no replica can read some keys" in behind.log_text())
    behind.kill()
    (apart,) = env.cluster(nodes=1, groups=1, log_mib=8).nodes
    shutil.copytree(behind.dir, apart.dir)
    run([env.synod, "recover", "--data", apart.dir, "--apart", "--outdated", "--yes"], check=True)
    apart.start()
    until(60, "the copy has the key", lambda: apart.do("GET", "k:100") == value(100))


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

    refused = advice.synod("repair", "--accept-loss", "--yes", timeout=200)
    expect(refused.returncode and "the backup has these keys" in refused.stderr, refused)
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


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_backup_that_another_cluster_has_continued_supplies_no_key(env):
    c = loaded(env, 1, backup=True)
    node = c.nodes[0]
    shutil.copytree(node.dir, f"{env.dir}/copy")
    node.start()
    c.execute("SET", "k:100", "of another history")
    now_ms = time.time() * 1000 + 5000  # beyond the first flush of the copy
    until(60, "the backup has the write", lambda: info(node, "backup_last_point_ms") > now_ms)
    node.kill()
    shutil.rmtree(node.dir)
    os.rename(f"{env.dir}/copy", node.dir)
    flip(node, 100)
    node.start()
    c.wait_ready()
    until(60, "the key fails", lambda: "IOERR" in str(node.do("GET", "k:100")))
    until(60, "the cluster knows of the other one", lambda: info(node, "backup_fenced"))
    for _ in range(2):
        refused([env.synod, "repair", "--from", f"{env.dir}/backup", "--at", f"{node.host}:{node.port}"], "another cluster")
        run([env.synod, "backup", "resolve", "--from", f"{env.dir}/backup"], check=True)
    expect(100 in unreadable(node))


def with_lost_key(env, **options):
    """Returns a running cluster of one node that cannot read the key 100, and its `synod repair`."""
    c = loaded(env, 1, **options)
    flip(node := c.nodes[0], 100)
    node.start()
    c.wait_ready()
    until(60, "the key fails", lambda: "IOERR" in str(node.do("GET", "k:100")))
    return c, [env.synod, "repair", "--at", f"{node.host}:{node.port}"]


def await_point(node):
    now_ms = time.time() * 1000
    until(60, "the backup is current", lambda: info(node, "backup_last_point_ms") > now_ms)


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def keys_can_be_given_up_after_their_backup_was_destroyed(env):
    c, repair = with_lost_key(env, backup=True)
    refused([*repair, "--accept-loss", "--yes"], "the backup has these keys", "--without-backup")
    os.rename(f"{env.dir}/backup", f"{env.dir}/gone")
    refused([*repair, "--from", f"{env.dir}/backup"], "--accept-loss --without-backup")
    run([*repair, "--accept-loss", "--without-backup", "--yes"], check=True, timeout=100)
    c.wait_ready()
    expect(c.execute("GET", "k:100") is None)


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def a_restore_point_before_damage_in_the_backup_supplies_the_keys(env):
    c, repair = with_lost_key(env, backup=True)
    refused([*repair, "--accept-loss", "--yes"], "the backup has these keys")
    await_point(node := c.nodes[0])
    before = set(pathlib.Path(env.dir).glob("backup/*/data/*"))
    c.execute("SET", "later", value(0))
    await_point(node)
    max(set(pathlib.Path(env.dir).glob("backup/*/data/*")) - before, key=os.path.getsize).unlink()
    run([*repair, "--from", f"{env.dir}/backup"], check=True, timeout=100)
    until(60, "every key is readable", lambda: not unreadable(node))
    expect(c.execute("GET", "later") == value(0))


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def one_run_gives_up_the_keys_after_their_neighbours_were_deleted(env):
    c, repair = with_lost_key(env)
    until(60, "the loss is known", lambda: isinstance(c.nodes[0].do("SYNOD", "DISCARD", "PLAN", 0, 16384), list))
    lost = unreadable(c.nodes[0])
    for i in set(range(KEYS)) - set(lost):
        c.execute("DEL", f"k:{i}")
    files = set(pathlib.Path(c.nodes[0].dir).glob("engine/*.sst"))
    until(60, "the deletes are flushed", lambda: c.execute("SET", f"{{14}}{time.time()}", os.urandom(1 << 20)) and
          set(pathlib.Path(c.nodes[0].dir).glob("engine/*.sst")) - files)
    output = run([*repair, "--accept-loss", "--yes"], check=True, timeout=100).stdout
    expect(f"Gave up {len(lost)} keys" in output, output)


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def giving_up_keys_names_a_full_disk_and_ends_once_there_is_space(env: Env) -> None:
    c, repair = with_lost_key(env)
    (node := c.nodes[0]).kill()
    os.rename(node.dir, f"{env.dir}/original"), os.mkdir(node.dir)
    if run(["mount", "-t", "tmpfs", "-o", "size=200m", "tmpfs", node.dir]).returncode:
        raise Skip("cannot mount a file system")
    env.cleanup(lambda: run(["umount", "-l", node.dir]))
    shutil.copytree(f"{env.dir}/original", node.dir, dirs_exist_ok=True)
    node.start()
    c.wait_ready()
    expect(100 in unreadable(node))
    until(60, "the loss is known", lambda: isinstance(node.do("SYNOD", "DISCARD", "PLAN", 0, 16384), list))
    run(["dd", "if=/dev/zero", f"of={node.dir}/filler", "bs=1M"])
    until(60, "the disk is full", lambda: info(node, "disk_full"))
    with subprocess.Popen([*repair, "--accept-loss", "--yes"], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as command:
        expect("needs free disk space" in command.stderr.readline())
        os.unlink(f"{node.dir}/filler")
        expect(command.wait(100) == 0)


@scenario(limit=120, backends=("epoll",), real_timers=True)
def no_key_is_given_up_while_a_node_runs_the_previous_release(env):
    c, repair = with_lost_key(env, options=["--hold-cluster-version"])
    node, command = c.nodes[0], [*repair, "--accept-loss", "--yes"]
    refused(command, "earlier release")
    node.kill()
    node.extra = []
    node.start()
    c.wait_ready()
    expect(100 in unreadable(node))
    run(command, check=True, timeout=100)


def restore_one_group(env, group):
    """A group's records, and the cluster map in group 0, share a block with its first key."""
    c = loaded(env, backup=True, groups=2)
    slots = {i: binascii.crc_hqx(b"k:%d" % i, 0) % 16384 for i in range(KEYS)}
    first_key = min((i for i in slots if slots[i] // 8192 == group), key=slots.get)
    other_key = next(i for i in slots if slots[i] // 4096 == (3, 0)[group])
    for n in c.nodes:
        flip(n, first_key)
        n.start()
    first = c.nodes[0]
    at = ["--at", f"{first.host}:{first.port}"]
    until(60, "the loss is reported", lambda: "synod repair --from" in run([env.synod, "doctor", *at]).stdout, pause=0.5)
    expect(not first.status()["groups"][group]["leader"], "the group has a leader")
    expect(c.execute("GET", f"k:{other_key}") == value(other_key) and c.execute("SET", f"{{k:{other_key}}}later", "kept") == b"OK")

    run([env.synod, "repair", "--from", f"{env.dir}/backup", *at], check=True, timeout=200)
    until(120, "all damage is repaired", lambda: is_repaired(c))
    c.wait_ready()
    until(60, "every key is readable", lambda: not unreadable(first))
    expect(c.execute("GET", f"{{k:{other_key}}}later") == b"kept" and c.execute("DBSIZE") == KEYS + 1)
    c.expect_equal_digests()


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def a_group_without_its_records_is_restored_while_the_other_serves(env):
    restore_one_group(env, 1)


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def the_cluster_map_is_restored_while_the_other_group_serves(env):
    restore_one_group(env, 0)


def give_up(env, advice, nodes):
    indexed = has_extension("search")
    c = loaded(env, nodes, indexed=indexed)
    for n in c.nodes:
        flip(n, 100)
        if indexed:
            flip(n, KEYS + 7, 300)
        n.start()
    c.wait_ready()
    first = c.nodes[0]
    until(60, "the key fails", lambda: "IOERR" in str(first.do("GET", "k:100")))
    advice.expect(first, "--accept-loss")
    lost = unreadable(first)
    docs = [key for i in range(DOCS * indexed) if first.do("HGET", key := f"{{k:100}}{i}", "n") == b"%d" % i]
    expect(advice.synod("repair", "--accept-loss", input="no\n", timeout=200).returncode and unreadable(first) == lost)

    output = advice.synod("repair", "--accept-loss", "--yes", check=True, timeout=200).stdout
    expect(f"Gave up {len(lost) + DOCS * indexed - len(docs)} keys" in output, output, lost, len(docs))
    expect(is_repaired(c))
    c.wait_ready()
    expect([i for i in range(KEYS) if c.execute("GET", f"k:{i}") != (None if i in lost else value(i))] == [])
    expect(c.execute("DBSIZE") == KEYS - len(lost) + len(docs))
    if indexed:
        found = c.execute("FT.SEARCH", "docs", "@n:[0 +inf]", "NOCONTENT", "LIMIT", 0, DOCS)
        expect(0 < found[0] == len(docs) < DOCS and sorted(found[1:]) == sorted(map(str.encode, docs)), found)
    advice.synod("erase", "--wait", check=True, timeout=200)


@remedy("keys-lost", tag="slow", real_timers=True)
def a_single_node_without_a_backup_gives_up_exactly_its_unreadable_keys(env, advice):
    give_up(env, advice, 1)


@remedy("keys-lost", tag="slow", real_timers=True)
def three_replicas_without_a_backup_give_up_exactly_their_unreadable_keys(env, advice):
    give_up(env, advice, 3)


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def flushall_ends_the_loss_of_keys(env):
    c = loaded(env, 1)
    flip(first := c.nodes[0], 100)
    first.start()
    c.wait_ready()
    until(60, "the key fails", lambda: "IOERR" in str(first.do("GET", "k:100")))
    expect(c.execute("FLUSHALL") == b"OK" and c.execute("GET", "k:100") is None)
    for i in range(3 * KEYS):  # more than the log keeps without a flush
        expect(c.execute("SET", f"k:{i % KEYS}", value(i % KEYS)) == b"OK")
    expect(not unreadable(first))
    run([env.synod, "repair", "--accept-loss", "--yes", "--at", f"{first.host}:{first.port}"], check=True, timeout=200)
    until(120, "all damage is repaired", lambda: is_repaired(c))
    c.wait_ready()
    expect(not unreadable(first) and c.execute("DBSIZE") == KEYS)


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def a_restore_after_a_loss_lacks_the_same_keys(env):
    """The tool would refuse, because the backup works. It may also catch up only afterwards."""
    c = loaded(env, 1, backup=True)
    flip(c.nodes[0], 100)
    c.nodes[0].start()
    c.wait_ready()
    until(60, "the key fails", lambda: "IOERR" in str(c.nodes[0].do("GET", "k:100")))
    until(60, "the key is given up", lambda: isinstance(c.nodes[0].do("SYNOD", "DISCARD", "APPLY", 0, 16384), list))
    until(60, "the file is gone", lambda: is_repaired(c))
    keys, now_ms = c.execute("DBSIZE"), time.time() * 1000
    until(60, "the backup has the loss", lambda: info(c.nodes[0], "backup_last_point_ms") > now_ms)
    output = run([env.synod, "restore", "--from", f"{env.dir}/backup", "--dir", f"{env.dir}/restored"], check=True, timeout=200).stdout
    expect(keys < KEYS and f"{keys} keys" in output, keys, output)


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def a_node_starts_with_bad_properties_in_its_largest_file_and_is_repaired(env):
    c = loaded(env)
    path = max(pathlib.Path(c.nodes[0].dir).glob("engine/*.sst"), key=lambda p: p.stat().st_size)
    data = bytearray(path.read_bytes())
    data[data.rindex(b"rocksdb.block.based.table.index.type")] ^= 1
    path.write_bytes(data)
    for n in c.nodes:
        n.start()
    c.wait_ready()
    until(120, "all damage is repaired", lambda: not path.exists() and is_repaired(c))
    until(60, "every key is readable", lambda: not unreadable(c.nodes[0]))


if __name__ == "__main__":
    sys.exit(main())
