#!/usr/bin/env python3
"""Restores backups that earlier releases wrote, because every later release must be able to (G27).

Usage: restore_release.py SYNOD
       restore_release.py SYNOD --only record    add the archive of this release, if it has none

An archive has a plain backup, an encrypted one and its key. For each backup, a JSON file has the
restore point, and read commands with the replies of the original cluster at that point. No reply
depends on the date: expiry times are absolute and centuries away, and the replies of idempotency
tokens, which last a day, are not compared.

In the archive 0.12-unfinished, release 0.13 has continued backups of 0.12 without finishing the upgrade.
"""
import json
import pathlib
import re
import struct
import sys
import tarfile

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Skip, expect, main, require_extension, run, scenario, until
from restore import SMALL, backed_up_cluster, full_backup, restore, wait_point

ARCHIVES = pathlib.Path(__file__).resolve().parents[1] / "backup"
RELEASE = "1.0.0-rc.1"  # The program writes the formats of this release.
EXPIRY_MS = 2**43  # in the year 2248
UNORDERED = ("KEYS", "SMEMBERS", "HKEYS")


def key_options(folder, name):
    return ["--encryption-key-file", f"{folder}/master.key"] if name == "encrypted" else []


def replies_to(node, commands):
    """Sends the commands over one connection, and returns each reply as text."""
    with node.conn(60) as conn:
        replies = [conn.do(*command) for command in commands]
    return [repr(sorted(reply) if command[0] in UNORDERED and isinstance(reply, list) else reply)
            for command, reply in zip(commands, replies)]


def restore_and_compare(env, release, name):
    require_extension("search")
    folder = pathlib.Path(env.dir, f"{release}-{name}")
    with tarfile.open(ARCHIVES / f"release-{release}.tar.xz") as archive:
        archive.extractall(folder)
    recorded = json.loads((folder / f"{name}.json").read_text())
    source = [f"{folder}/{name}", *key_options(folder, name)]
    run([env.synod, "backup", "verify", "--from", *source], check=True)
    c = env.cluster(nodes=1, groups=2, log_mib=8)
    c.nodes[0].extra = [*SMALL, *key_options(folder, name)]
    restore(c, [*source, "--force"], recorded["to_ms"])  # --force accepts a point after this machine's date
    until(60, "the search index is rebuilt", lambda: not isinstance(c.execute("FT.SEARCH", "base", "*", "LIMIT", 0, 0), Err))
    commands, expected = zip(*recorded["reads"])
    for command, wanted, got in zip(commands, expected, replies_to(c.any(), commands)):
        expect(got == wanted, command, f"replied {got[:300]} instead of {wanted[:300]}")
    expect(c.execute("FEED", "LIST") == [], "a restore must drop feeds")
    c.down()


def restore_both(env, *releases):
    for release in releases:
        for name in ("plain", "encrypted"):
            restore_and_compare(env, release, name)


@scenario(limit=120, backends=("epoll",), tag="ci")
def the_backups_of_0_12_are_restored(env):
    restore_both(env, "0.12")


@scenario(limit=120, backends=("epoll",))
def the_backups_of_0_13_are_restored_also_from_an_unfinished_upgrade(env):
    restore_both(env, "0.12-unfinished", "0.13")


@scenario(limit=120, backends=("epoll",))
def the_first_backups_of_cluster_version_27_are_restored(env):
    require_extension("bloom")
    restore_both(env, "1.0")


@scenario(limit=120, backends=("epoll",), tag="ci")
def the_backups_of_1_0_0_rc_1_are_restored(env):
    require_extension("bloom")
    restore_both(env, "1.0.0-rc.1")


# ---- making the archive ----

def values(p, size):
    """Returns the writes and the reads of one key of each type, with the prefix `p` and `size` elements."""
    items = [f"item-{i:04}" for i in range(size)]
    numbered = [part for i, item in enumerate(items) for part in (i / 4, item)]
    writes = [("SET", f"{p}:string", b"\0\xff\r\n" * 30 * size), ("PFADD", f"{p}:hll", *items),
              ("RPUSH", f"{p}:list", *items), ("SADD", f"{p}:set", *items), ("ZADD", f"{p}:zset", "-inf", "lowest", *numbered),
              ("HSET", f"{p}:hash", "expiring", 1, *numbered), ("HPEXPIREAT", f"{p}:hash", EXPIRY_MS, "FIELDS", 1, "expiring"),
              ("JSON.SET", f"{p}:json", "$", json.dumps({"n": 1.5, "empty": None, "items": [item * 12 for item in items]})),
              ("JSON.NUMINCRBY", f"{p}:json", "$.n", 1),
              *(("XADD", f"{p}:stream", f"{i + 1}-1", "field", item) for i, item in enumerate(items[:150])),
              ("XGROUP", "CREATE", f"{p}:stream", "workers", 0), ("XREADGROUP", "GROUP", "workers", "first", "COUNT", 2, "STREAMS", f"{p}:stream", ">"),
              ("XACK", f"{p}:stream", "workers", "1-1"), ("PEXPIREAT", f"{p}:list", EXPIRY_MS + 1),
              ("BF.MADD", f"{p}:bloom", *items), ("HSET", f"{p}:ordered", "z", 1, "a", 2, "m", 3)]
    reads = [("GET", f"{p}:string"), ("PFCOUNT", f"{p}:hll"), ("LRANGE", f"{p}:list", 0, -1), ("SMEMBERS", f"{p}:set"),
             ("ZRANGE", f"{p}:zset", 0, -1, "WITHSCORES"), ("HKEYS", f"{p}:hash"), ("HMGET", f"{p}:hash", *numbered[::2]),
             ("HPEXPIRETIME", f"{p}:hash", "FIELDS", 2, "expiring", "0.0"), ("JSON.GET", f"{p}:json"),
             ("XRANGE", f"{p}:stream", "-", "+"), ("XPENDING", f"{p}:stream", "workers"),
             ("PEXPIRETIME", f"{p}:list"), ("PEXPIRETIME", f"{p}:set"),
             ("BF.MEXISTS", f"{p}:bloom", "absent", *items[:20]), ("BF.INFO", f"{p}:bloom"), ("HGETALL", f"{p}:ordered")]
    return writes, reads


def contents(p):
    """Returns the writes and the reads of everything that a backup holds, with names that start with `p`."""
    writes, reads = [], []
    for db, size in ((15, 3), (1, 3), (0, 3), (0, 700)):  # large values are stored in several rows
        more_writes, more_reads = values(f"{p}:{size}", size)
        writes += [("SELECT", db), *more_writes, ("SET", f"{p}:database", db)]
        reads += [("SELECT", db), *more_reads, ("GET", f"{p}:database"), ("KEYS", f"{p}:*")]
    writes += [("FT.CREATE", p, "PREFIX", 1, f"{p}:doc:", "SCHEMA", "title", "TEXT", "tag", "TAG", "n", "NUMERIC", "SORTABLE",
                "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2"), ("FT.ALIASADD", f"{p}-alias", p),
               *(("HSET", f"{p}:doc:{i}", "title", f"old backups {i}", "tag", f"t{i % 2}", "n", i, "v", struct.pack("<2f", i, 0)) for i in range(4)),
               ("MULTI",), *(("INCRBY", f"{p}:account:{i}", i) for i in range(8)), ("EXEC",),  # over both groups
               ("IDEMPOTENT", f"{p}-token", "INCR", f"{p}:account:0"), ("FEED", "CREATE", p, "MATCH", f"{p}:account:*"),
               ("INCR", f"{p}:account:1"), ("FUNCTION", "LOAD", f"#!lua name={p}\nredis.register_function('{p}', function() return '{p}' end)"),
               ("ACL", "SETUSER", p, "on", f">{p}-password", f"~{p}:*", "+get", "+acl|dryrun")]
    reads += [("FT.SEARCH", f"{p}-alias", "backup @tag:{t1} @n:[0 9]", "NOCONTENT", "SORTBY", "n"),
              ("FT.SEARCH", p, "*=>[KNN 1 @v $q]", "PARAMS", 2, "q", "\0" * 8, "NOCONTENT", "DIALECT", 2),
              ("MGET", *(f"{p}:account:{i}" for i in range(8))), ("FCALL", p, 0),
              ("AUTH", p, f"{p}-password"), ("GET", f"{p}:database"), ("ACL", "DRYRUN", p, "GET", "other"), ("AUTH", "default", "any")]
    return writes, reads


def write(c, commands):
    with c.any().conn(60) as conn:
        for command in commands:
            reply = conn.do(*command)
            expect(not isinstance(reply, Err), command[:3], reply)


def record(env, folder, name):
    c = backed_up_cluster(env, [f"{folder}/{name}"], *key_options(folder, name), nodes=1, groups=2).up()
    (base_writes, base_reads), (log_writes, log_reads) = contents("base"), contents("log")
    write(c, [*base_writes, ("SELECT", 2), ("SET", "flushed", 1)])
    script = c.execute("SCRIPT", "LOAD", "return 'script'").decode()
    full_backup(c)
    c.execute("SYNOD", "GROUP", "SPLIT", 1)
    c.settled({1: (3, 3)}, replicas=1)
    write(c, [*log_writes, ("DEL", "base:doc:1"), ("LPOP", "base:700:list"), ("CONFIG", "SET", "slowlog-max-len", 77), ("SELECT", 2), ("FLUSHDB",)])
    reads = [*base_reads, *log_reads, ("EVALSHA", script, 0), ("CONFIG", "GET", "slowlog-max-len"), ("SELECT", 2), ("DBSIZE",)]
    replies, to_ms = replies_to(c.any(), reads), wait_point(c)
    errors = [(command, reply) for command, reply in zip(reads, replies) if re.match("-[A-Z]", reply)]
    expect(not errors, errors)
    write(c, [("FLUSHALL",)])  # The restore must stop before the end of the log.
    wait_point(c)
    c.down()
    (folder / f"{name}.json").write_text(json.dumps({"to_ms": to_ms, "reads": list(zip(reads, replies))}))


def without_owner(member):
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return member


def new_archive(env, folder):
    """Returns the path for the archive of this release."""
    if env.options.only != "record":
        raise Skip("runs only with --only record")
    path = folder / f"release-{RELEASE}.tar.xz"
    expect(not path.exists(), f"later programs must read {path.name}, not replace it; for a new release, raise RELEASE")
    return path


@scenario(limit=300, backends=("epoll",), real_timers=True)
def record_the_archive(env):
    destination = new_archive(env, ARCHIVES)
    folder = pathlib.Path(env.dir, "archive")
    folder.mkdir()
    (folder / "master.key").write_text(run([env.synod, "key", "generate"], check=True).stdout)
    (folder / "master.key").chmod(0o600)
    for name in ("plain", "encrypted"):
        record(env, folder, name)
    with tarfile.open(destination, "w:xz") as archive:
        for path in sorted(folder.iterdir()):
            archive.add(path, path.name, filter=without_owner)


if __name__ == "__main__":
    sys.exit(main())
