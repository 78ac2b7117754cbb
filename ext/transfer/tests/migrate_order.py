#!/usr/bin/env python3
"""The order of small hashes and sets survives every way in which data leaves or enters synod.

Usage: migrate_order.py SYNOD
"""
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, run, scenario, until
from link_tools import Link
from migrate_mirror import promote, small_cluster
from migration import Migration
from restore import backed_up_cluster, delete, restore, wait_point
from sources import REDIS_8, VALKEY, Server, for_kinds

SHUFFLED = [i * 7919 % 1000 - 300 for i in range(510)]
CREATE = [("HSET", "k:packed", "z", 1, "a", 2, "m", 3),
          ("HSET", "k:tree", "z", 1, *(word for i in SHUFFLED for word in (f"{i:064}", "v" * 64))),
          ("SADD", "k:integers", *SHUFFLED),
          ("SADD", "k:strings", *(f"m{i}" for i in SHUFFLED[:120])),
          ("SADD", "k:mixed", 3, 1, "z", 2, "a"),
          ("SADD", "k:unsorted", "x", 3, 1, 2), ("SREM", "k:unsorted", "x"),
          ("SADD", "k:long", "x", *SHUFFLED[:120], ""), ("SREM", "k:long", "x")]
KEYS = sorted({command[1] for command in CREATE})
# Each moves an element to the end, or adds one whose place depends on the encoding.
EDIT = [("MULTI",), *((verb, key, "z", *value) for key in ("k:packed", "k:tree") for verb, *value in (("HDEL",), ("HSET", 5))),
        ("SREM", "k:strings", "m-300"), ("SADD", "k:strings", "m-300"), ("EXEC",),
        *(("SADD", key, -999) for key in ("k:integers", "k:mixed", "k:unsorted", "k:long"))]


def apply(server, commands):
    with server.conn() as conn:
        replies = conn.pipeline(commands)
    expect(not any(isinstance(reply, Err) for reply in replies), replies)


def listed(server):
    return {key: server.do("HGETALL" if key in ("k:packed", "k:tree") else "SMEMBERS", key) for key in KEYS}


def expect_order(what, original, copy):
    def same():
        wanted, got = listed(original), listed(copy)
        expect(wanted == got, what, "changed", *((key, wanted[key][:6], got[key][:6]) for key in KEYS if wanted[key] != got[key]))
        return True
    until(30, f"{what} keeps the order", same)


def synod(env, node, *args):
    run([env.synod, *args, "--at", f"{node.host}:{node.port}"], check=True)


def dumps_keep_the_order(env, kind):
    original, server, node = Server(env, kind), Server(env, kind), small_cluster(env).any()
    apply(original, CREATE)
    original.do("SAVE")
    synod(env, node, "import", str(original.dir / "dump.rdb"))
    expect_order("an import", original, node)
    for source, target in ((node, server), (original, node)):
        apply(target, [("RESTORE", key, 0, source.do("DUMP", key), "REPLACE") for key in KEYS])
        expect_order("DUMP and RESTORE", original, target)
    server.kill()
    synod(env, node, "export", str(server.dir / "dump.rdb"), "--for", "valkey" if kind == VALKEY else "redis")
    server.start()
    for each in (original, server, node):
        apply(each, EDIT)
    expect_order("an export and later writes", original, server)
    expect_order("RESTORE and later writes", original, node)


def a_migration_and_its_mirror_keep_the_order(env, kind):
    original, server, cluster = Server(env, kind), Server(env, kind), small_cluster(env)
    apply(original, CREATE), apply(server, CREATE)
    migration = Migration(env, cluster, server.url).start()
    migration.wait_caught_up([server])
    expect("no differences" in migration.run("--verify").stdout)
    migration.kill()
    mirror = promote(env, cluster, server).start()
    expect_order("a migration", original, cluster.any())
    for commands in (EDIT, [("DEL", *KEYS), *CREATE, ("COPY", "k:long", "k:mixed", "REPLACE")], EDIT):
        apply(original, commands), apply(cluster.any(), commands)
        mirror.wait_current(server)
        expect_order("a mirror", original, server)


for test in (dumps_keep_the_order, a_migration_and_its_mirror_keep_the_order):
    for_kinds(test, (REDIS_8, VALKEY))


@scenario(120, real_timers=True)
def a_link_and_a_backup_keep_the_order(env):
    target = [f"{env.dir}/backup"]
    source, copy = backed_up_cluster(env, target, nodes=1, groups=2).up(), small_cluster(env).any()
    apply(source.any(), [*CREATE, ("FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0, "SNAPSHOT")])
    link = Link(env, source.any(), copy, "--feed", "f").start()
    expect_order("a link's first copy", source.any(), copy)
    apply(source.any(), EDIT)
    expect_order("a link", source.any(), copy)
    link.kill()
    wait_point(source)
    delete(source)
    restored = env.cluster(nodes=1, groups=2, log_mib=8)
    restore(restored, target)
    expect_order("a restore", copy, restored.any())


if __name__ == "__main__":
    sys.exit(main(__doc__))
