#!/usr/bin/env python3
"""Bloom filters on real processes, together with the other features of synod.

Usage: PYTHONPATH=tests/real bloom.py SYNOD
"""
import json
import os
import pathlib
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from filters import absent_items, chunks, contents, fill
from harness import Err, expect, has_extension, main, run, scenario, until
from ledger import time_text
from restore import backed_up_cluster, delete, restore, wait_point

MIB = 1 << 20


def address(cluster):
    return f"{cluster.any().host}:{cluster.any().port}"


def load_random_bits(env, conn, key, size):
    """Sets a quarter of the bits in the first `size` bytes."""
    for at in range(0, size, MIB):
        chunk = (env.rng.getrandbits(8 * MIB) & env.rng.getrandbits(8 * MIB)).to_bytes(MIB, "little")
        until(60, "a chunk is loaded", lambda: conn.do("BF.LOADCHUNK", key, at + MIB + 1, chunk) == b"OK")


@scenario(tag="ci", backends=("epoll",))
def filters_work_with_tokens_users_quotas_feeds_scans_and_jobs(env):
    cluster = env.cluster(nodes=1, groups=4).up()
    with cluster.any().conn() as c, cluster.any().conn() as tenant:
        until(30, "the feed exists", lambda: c.do("FEED", "CREATE", "f", "MATCH", "seen") == b"OK")
        expect([c.do("IDEMPOTENT", "once", "BF.ADD", "seen", "a") for _ in range(2)] == [1, 1] and c.do("BF.ADD", "seen", "a") == 0)
        expect(c.pipeline([["MULTI"], *(["BF.ADD", f"other{i}", i] for i in range(9)), ["BF.EXISTS", "other3", 3], ["EXEC"]])[-1] == [1] * 10)
        expect([b"name", b"bf"] in [m[:2] for m in c.do("MODULE", "LIST")] and "not supported" in c.do("CF.ADD", "k", 1))

        c.do("ACL", "SETUSER", "reader", "on", ">secret", "~seen", "+@bloom", "-@write")
        until(10, "the user exists", lambda: tenant.do("AUTH", "reader", "secret") == b"OK")
        expect(tenant.do("BF.EXISTS", "seen", "a") == 1)
        expect(all("NOPERM" in tenant.do(*command) for command in [("BF.ADD", "seen", 1), ("BF.CARD", "other1"), ("GET", "seen")]))

        description = {"items": 1, "filters": 1, "bytes": 144}
        events = until(30, "the feed has the add", lambda: [dict(zip(e[::2], e[1::2])) for _, e in c.do("XRANGE", "__feed__:f", "-", "+") if b"value" in e])
        expect(events[0][b"type"] == b"MBbloom--" and json.loads(events[0][b"value"]) == description, events)
        expect(c.do("SCAN", 0, "TYPE", "MBbloom--", "MATCH", "s*", "COUNT", 1000)[1] == [b"seen"])
        expect(b"10" in repr(c.do("JOB", "RUN", "COUNT")).encode())
        snapshot = c.do("SNAPSHOT", "CREATE")
        rows = [row for split, _ in c.do("SNAPSHOT", "SPLITS", snapshot, 1) for row in
                c.do("SNAPSHOT", "SCAN", snapshot, split, 0, "MATCH", "seen", "COUNT", 1000, "WITHVALUES")[1]]
        expect(rows[:2] == [b"seen", b"MBbloom--"] and json.loads(rows[2]) == description, rows)

        c.do("CONFIG", "SET", "maxmemory", "1mb")
        expect(c.do("BF.RESERVE", "large", 0.01, 10**7) == b"OK")
        until(30, "the reserved size counts", lambda: "OOM" in str(c.do("BF.ADD", "large", env.rng.random())))
        expect(c.do("PEXPIRE", "large", 10**7) == 1 and c.do("CONFIG", "SET", "maxmemory-policy", "volatile-lru") == b"OK")
        until(30, "the filter is evicted", lambda: c.do("EXISTS", "large") == 0)


@scenario(limit=200, backends=("epoll",))
def an_encrypted_backup_and_an_export_restore_every_bit(env):
    key_file, target = os.path.join(env.dir, "master.key"), os.path.join(env.dir, "backup")
    run([env.synod, "key", "generate", key_file], check=True)
    encrypted = ["--encryption-key-file", key_file]
    old = backed_up_cluster(env, [target], *encrypted, nodes=1, groups=2).up()
    with old.any().conn(60) as c:
        c.do("BF.RESERVE", "large", 0.01, 4 * 10**6), c.do("PEXPIRE", "large", 10**9)
        load_random_bits(env, c, "large", 3 * MIB)
        expect(c.do("BF.LOADCHUNK", "large", 1000, b"planted-value" * 10) == b"OK")
        for key in "large", "grown":
            fill(c, key, range(5000))
        wanted = {key: contents(c, key) for key in ("large", "grown")}

        def expect_all(conn):
            expect({key: contents(conn, key) for key in wanted} == wanted and conn.do("PTTL", "large") > 10**8)

        point = wait_point(old)
        dump = os.path.join(env.dir, "out.rdb")
        run([env.synod, "export", dump, "--at", address(old)], check=True)
        c.do("FLUSHALL")
        run([env.synod, "restore", "--from", target, *encrypted, "--to", time_text(point), "--at", address(old)], check=True)
        expect_all(c)
        if has_extension("transfer"):
            c.do("FLUSHALL")
            run([env.synod, "import", dump, "--at", address(old)], check=True)
            expect_all(c)
    old.kill_all()
    files = [path for root in (target, old.dir) for path in pathlib.Path(root).rglob("*") if path.is_file()]
    readable = [path for path in files if b"planted-value" in path.read_bytes()]
    expect(not readable, readable)
    delete(old)
    run([env.synod, "backup", "verify", "--from", target, *encrypted], check=True)
    new = env.cluster(nodes=1, groups=2, log_mib=8)
    new.nodes[0].extra = encrypted
    with restore(new, [target, *encrypted], point).any().conn(60) as c:
        expect_all(c)


@scenario(limit=600, backends=("epoll",), tag="slow")
def a_filter_above_the_memory_of_a_small_node_is_served_copied_and_exported(env):
    cluster = env.cluster(nodes=1, groups=2)
    cluster.nodes[0].extra = ["--memory", "128mb"]
    size = 140 * MIB
    with cluster.up().any().conn(120) as c:
        expect(c.do("BF.RESERVE", "a", 0.01, 110 * 10**6) == b"OK")
        load_random_bits(env, c, "a", size)
        fill(c, "a", range(5000))
        expect(isinstance(c.do("DUMP", "a"), Err) and cluster.group_of("a") != cluster.group_of("b"))
        until(120, "the filter is renamed", lambda: c.do("RENAME", "a", "b") == b"OK")
        expect(not absent_items(c, "b", range(5000)) and len(absent_items(c, "b", range(5000, 10000))) > 4990)
        expect(sum(len(chunk) for _, chunk in chunks(c, "b")) > size)
    dump = pathlib.Path(env.dir, "out.rdb")
    run([env.synod, "export", str(dump), "--at", address(cluster)], timeout=300, check=True)
    peak_kib = int(pathlib.Path(f"/proc/{cluster.any().process.pid}/status").read_text().split("VmHWM:")[1].split()[0])
    expect(dump.stat().st_size > size and peak_kib < 141 << 10, peak_kib)


if __name__ == "__main__":
    sys.exit(main())
