#!/usr/bin/env python3
"""Deletes a person's data, runs synod erase, and searches the decrypted and decompressed files for it.

Usage: PYTHONPATH=tests/real erasure.py SYNOD

Each search first finds the data, which proves that it works.
"""
import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Load, Skip, expect, has_extension, main, run, scenario, until
from restore import backed_up_cluster
from standby import catch_up, create_standby, cut_off, reconnect
from zstd import zstd_frames

# They are regular, so that only a search of the decompressed files is sure to find them.
TRACES = {name: f"trace{name}of{name}person".encode() for name in
          ("key", "value", "overwritten", "term", "member", "field", "json", "expired", "entry", "chunk", "piece", "flushed", "evicted")}


def traces_in(env, node, key_file=None):
    """Returns {name of a trace: names of the files that have it}."""
    tool = os.environ.get("SYNOD_READ_FILES") or os.path.join(os.path.dirname(env.synod), "tests", "real", "read-files")
    copy = os.path.join(env.dir, "copy")
    node.pause()
    try:
        shutil.copytree(node.dir, copy)
    finally:
        node.resume()
    output = subprocess.run([tool, copy, *([key_file] if key_file else [])], stdout=subprocess.PIPE, check=True).stdout
    shutil.rmtree(copy)
    found = {}
    for name, contents in (part.split(b"\n", 1) for part in output.split(b"\n=== file ")[1:]):
        for what, trace in TRACES.items():
            if trace in contents or trace.hex().upper().encode() in contents:
                found.setdefault(what, []).append(name.decode())
    return found


def at(node):
    return "%s:%d" % node.address


def erase(env, node, *options):
    return run([env.synod, "erase", "--at", at(node), *options], timeout=150)


def erasure(node):
    return node.status()["cluster"]["erasure"]


def plant(c):
    t = TRACES
    c.execute("HSET", b"person:" + t["key"], "name", t["term"].upper(), "notes", t["value"])
    c.execute("HEXPIRE", b"person:" + t["key"], 100000, "FIELDS", 1, "notes")
    c.execute("SET", "replaced", t["overwritten"])
    c.execute("ZADD", "ranks", *(word for i in range(600) for word in (0, (b"a", t["member"], b"z")[i % 3] + b"%d" % i)))
    c.execute("HSET", "large", t["field"], 1, *(word for i in range(300) for word in (i, "x" * 20)))
    c.execute("HSET", "large", "divided", b"x" * 600000 + t["piece"])
    c.execute("JSON.SET", "document", "$", b'{"pad":"%s","name":"%s"}' % (b"x" * 200000, t["json"]))
    c.execute("XADD", "stream", "1-1", "f", t["entry"])
    c.execute("XADD", "stream", "1-2", "f", "kept")
    c.execute("SETRANGE", "long", 100000, t["chunk"])
    c.execute("SET", "brief", t["expired"], "EX", 100000)
    c.execute("EVAL", "redis.call('select', 3) return redis.call('set', ARGV[1], 1)", 0, t["flushed"])
    c.execute("EVAL", "redis.call('select', 4) return redis.call('set', ARGV[1], 1)", 0, t["evicted"])


def delete(c):
    t = TRACES
    c.execute("DEL", b"person:" + t["key"])
    c.execute("SET", "replaced", "other")
    c.execute("ZREMRANGEBYLEX", "ranks", "[b", "(y")
    c.execute("HDEL", "large", t["field"], "divided")
    c.execute("JSON.DEL", "document", "$.name")
    c.execute("XDEL", "stream", "1-1")
    c.execute("SETRANGE", "long", 100000, "y" * 100)
    c.execute("PEXPIRE", "brief", 1)
    with c.any().conn() as conn:
        expect(conn.pipeline([("SELECT", 3), ("FLUSHDB",), ("SELECT", 4)]) == [b"OK"] * 3)
        c.execute("CONFIG", "SET", "maxmemory-policy-db4", "allkeys-lru", "maxmemory-db4", 1)
        until(30, "the key is evicted", lambda: conn.do("DBSIZE") == 0)


def flush_by_erasing(env, c):
    expect(erase(env, c.any(), "--feeds").returncode == 0, "the first erasure failed")


def everything_goes(env, nodes, groups, encrypts):
    c = env.cluster(nodes=nodes, groups=groups, log_mib=8)
    key_file, target = encrypts and os.path.join(env.dir, "master-key"), os.path.join(c.dir, "backup")
    if encrypts:
        run([env.synod, "key", "generate", key_file], check=True)
    for node in c.nodes:
        node.extra = ["--backup-target", target, "--backup-point-interval-ms", "100", "--backup-retention-seconds", "1",
                      *(["--encryption-key-file", key_file] if encrypts else [])]
    c.up()
    if has_extension("search"):
        c.execute("FT.CREATE", "people", "PREFIX", 1, "person:", "SCHEMA", "name", "TEXT", "NOSTEM")
    c.execute("FEED", "CREATE", "changes", "MATCH", "*")
    plant(c)
    flush_by_erasing(env, c)
    delete(c)
    found = traces_in(env, c.nodes[0], key_file)
    expect(found.keys() == TRACES.keys() and all(any(name.endswith(".sst") for name in names) for names in found.values()), found)

    held = erase(env, c.any())
    expect(held.returncode == 1 and "the feed changes retains unread events" in held.stdout, held.stdout, held.stderr)
    deleted_ms = time.time_ns() // 10**6
    done = erase(env, c.any(), "--feeds")
    expect(done.returncode == 0 and re.search("data deleted before .* is gone from all nodes", done.stdout), done.stdout, done.stderr)
    for node in c.nodes:
        expect(not (found := traces_in(env, node, key_file)), f"node {node.number} has", found)
        expect(not any(trace.decode() in node.log_text() for trace in TRACES.values()), "the log has deleted data")
    expect(c.execute("ZCARD", "ranks") == 400 and c.execute("HLEN", "large") == 300 and c.execute("XLEN", "stream") == 1)
    expect(erasure(c.any())["backup_erased_ms"] < deleted_ms, "the backup has no new full backup yet")
    return c, target, deleted_ms


def await_backup(env, c, deleted_ms):
    until(120, "the backup is erased", lambda: c.execute("SYNOD", "BACKUP", "CREATE") and erasure(c.any())["backup_erased_ms"] >= deleted_ms, pause=1)
    text = run([env.synod, "status", "--at", at(c.any())]).stdout
    expect(re.search("data deleted before .* UTC is gone from all nodes, and before .* UTC from the backup", text), text)


def traces_in_backup(target):
    frames = []
    for path in pathlib.Path(target).glob("*/data/[0-9a-f]*"):
        with contextlib.suppress(FileNotFoundError):  # its retention has just ended
            frames += zstd_frames(path.read_bytes())
    return {name for name, trace in TRACES.items() if any(trace in frame for frame in frames)}


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def deleted_data_leaves_an_encrypted_cluster_with_a_backup_a_feed_and_an_index(env):
    c, _, deleted_ms = everything_goes(env, nodes=3, groups=4, encrypts=True)
    await_backup(env, c, deleted_ms)


@scenario(limit=300, backends=("epoll",), real_timers=True, tag="ci")
def deleted_data_leaves_a_node_and_later_its_backup(env):
    c, target, deleted_ms = everything_goes(env, nodes=1, groups=1, encrypts=False)
    expect(traces_in_backup(target) == TRACES.keys())
    await_backup(env, c, deleted_ms)
    expect(not traces_in_backup(target), traces_in_backup(target))


@scenario(limit=400, backends=("epoll",), tag="slow", real_timers=True)
def an_erasure_survives_kills_a_split_and_a_new_node_while_clients_write(env):
    c = env.cluster(nodes=3, groups=2, log_mib=8, spares=1).up()
    plant(c)
    for i in range(100):
        c.execute("SET", f"filler:{i}", os.urandom(400000))
    flush_by_erasing(env, c)
    delete(c)
    with Load(c.nodes, threads=2, pause=0.005) as load:
        requested_ms = c.execute("SYNOD", "ERASE")
        c.execute("SYNOD", "GROUP", "SPLIT", 1)
        c.joined(c.newcomer().start())
        for percent, node in ((0, c.nodes[1]), (10, c.nodes[0])):
            until(200, f"{percent} % are done", lambda: (e := erasure(c.nodes[2]))["percent"] >= percent or e["erased_ms"] >= requested_ms, pause=0.01)
            node.kill()
            node.start()
        until(200, "the erasure ends", lambda: erasure(c.nodes[2])["erased_ms"] >= requested_ms)
        load.stop()
    load.check(c.nodes[2])
    for node in c.nodes:
        expect(not (found := traces_in(env, node)), f"node {node.number} has", found)


@scenario(limit=200, backends=("epoll",), tag="slow", real_timers=True)
def an_erasure_deletes_the_data_that_a_node_has_set_aside(env):
    c = env.cluster(nodes=1, groups=1, log_mib=8).up()
    node = c.any()
    c.execute("SET", TRACES["key"], 1)
    flush_by_erasing(env, c)
    c.execute("DEL", TRACES["key"])
    node.kill()
    aside, kept = (os.path.join(node.dir, name) for name in ("aside-0123456789abcdef", "aside-kept"))
    shutil.copytree(node.dir, copy := os.path.join(env.dir, "old"))
    for folder in (aside, kept):
        shutil.copytree(copy, folder)
    node.start()
    c.wait_ready()
    expect(erasure(node)["erased_ms"] == 0)
    requested_ms = erasure(node)["requested_ms"]
    terminal, typed = os.openpty()
    os.write(terminal, b"no\n")
    declined = run([env.synod, "erase", "--at", at(node)], stdin=typed)
    os.close(terminal), os.close(typed)
    expect(declined.returncode == 1 and os.path.basename(aside) in declined.stdout and erasure(node)["requested_ms"] == requested_ms, declined)
    held = erase(env, node)
    expect(held.returncode == 1 and "aside-kept" in held.stdout and "delete it by hand" in held.stdout, held.stdout, held.stderr)
    shutil.rmtree(kept)
    expect(erase(env, node, "--wait").returncode == 0)
    expect(f"an erasure deletes the old data in {aside}" in node.log_text())
    expect(not (found := traces_in(env, node)), found)


def plant_one(env, c):
    c.execute("SET", TRACES["key"], TRACES["value"])
    flush_by_erasing(env, c)


@scenario(limit=200, backends=("epoll",), tag="slow", real_timers=True)
def a_standby_has_its_own_time_and_waits_for_the_deletions(env):
    source, link = f"{env.dir}/east", f"{env.dir}/link"
    east = backed_up_cluster(env, [source], nodes=1, groups=2).up()
    plant_one(env, east)
    os.symlink(source, link)
    west = create_standby(env, east, link, f"{env.dir}/west", nodes=1, groups=1)
    catch_up(west)
    cut_off(link)
    east.execute("DEL", TRACES["key"])
    deleted_ms = time.time_ns() // 10**6
    expect(erase(env, east.any()).returncode == 0)
    east.execute("HSETEX", "session", "EX", 3600, "FIELDS", 1, "code", 1)
    east.execute("DEL", "session")  # its row in the expiry index stays at the primary
    held = erase(env, west.any())
    expect(held.returncode == 1 and "this standby is behind" in held.stdout, held.stdout, held.stderr)
    expect(erasure(west.any())["erased_ms"] < deleted_ms and traces_in(env, west.any()))
    reconnect(link)
    until(120, "the standby finishes by itself", lambda: erasure(west.any())["erased_ms"] >= deleted_ms)
    expect(not (found := traces_in(env, west.any())), found)


@scenario(limit=200, backends=("epoll",), tag="slow", real_timers=True)
def deleted_data_leaves_a_witness(env):
    c = env.cluster(nodes=2, groups=2, log_mib=8, spares=1).up()
    witness = c.newcomer()
    witness.extra.append("--witness")
    c.joined(witness.start())
    until(60, "the witness votes", lambda: all(len(g["replicas"]) == 3 for g in c.nodes[0].status()["groups"]))
    c.execute("SET", TRACES["key"], TRACES["value"], node=c.nodes[0])
    c.execute("DEL", TRACES["key"], node=c.nodes[0])
    until(20, "the witness has the key in its log", lambda: traces_in(env, witness))
    expect(erase(env, c.nodes[0], "--wait").returncode == 0)
    for node in c.nodes:
        expect(not (found := traces_in(env, node)), f"node {node.number} has", found)


@scenario(limit=200, backends=("epoll",), tag="slow", real_timers=True)
def an_erasure_on_a_full_disk_ends_or_names_the_cause(env):
    os.mkdir(small := f"{env.dir}/small")
    if run(["mount", "-t", "tmpfs", "-o", "size=200m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    c = env.cluster(nodes=1, groups=2, directory=f"{small}/c", log_mib=8).up()
    node = c.any()
    with open(f"{small}/ballast", "wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, 80 << 20)
    plant_one(env, c)
    count = next(i for i in range(10000) if isinstance(node.do("SET", f"filler:{i}", os.urandom(200000)), Err))
    c.execute("DEL", TRACES["key"])
    full = erase(env, node)
    expect(full.returncode == 0 or "disk space" in full.stdout, full.stdout, full.stderr)
    expect(full.returncode == 1 or not traces_in(env, node), "the erasure has ended early")
    os.unlink(f"{small}/ballast")
    until(120, "the erasure ends", lambda: erasure(node)["state"] == "idle")
    expect(not (found := traces_in(env, node)) and c.execute("DBSIZE") == count, found)


if __name__ == "__main__":
    sys.exit(main(__doc__))
