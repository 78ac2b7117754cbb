#!/usr/bin/env python3
"""Checks `synod migrate --once`. The scenarios with Kvrocks need its program in SYNOD_KVROCKS.

Usage: migrate_once.py SYNOD
"""
import os
import pathlib
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, Skip, expect, free_ports, main, scenario, until
from migrate_link import LIBRARY, one_node
from migrate_verify import LATER_MS, Gate, do_all, is_read_only, tool
from migration import Migration
from sources import REDIS_7, Server, contents, expect_equal, read_database

KEYS = f"SET string x PXAT {LATER_MS}; RPUSH list a b; SADD set a b; HSET hash a 1; ZADD zset 0.1 a"


def closed_source(env):
    return Server(env, REDIS_7, *(f'rename-command {name} ""' for name in ("PSYNC", "SYNC", "CONFIG")))


def reported(output, finding):
    return {line.split('"')[1] for line in output.splitlines() if line.startswith(f"{finding}: database")}


@scenario(120)
def a_one_time_copy_is_exact_opens_synod_and_is_not_repeated(env):
    source, cluster = closed_source(env), one_node(env)
    with source.conn() as c:
        c.do("FUNCTION", "LOAD", LIBRARY.format("f"))
        do_all(c, KEYS + "; SELECT 4; XADD stream 1 a b; DEBUG POPULATE 1500")
    m = Migration(env, cluster, source.url, "--once")
    tool(m, has=["copied 1506 keys; 0 skipped"])
    expect_equal(contents(source), contents(cluster.any()))
    expect(cluster.any().do("SET", "newer", 1) == b"OK")
    tool(m, "--replace", status=1, has=["already been promoted"])
    expect(cluster.any().do("GET", "newer") == b"1")


@scenario(120)
def a_one_time_copy_names_each_skipped_key_and_notices_writes(env):
    source, cluster = closed_source(env), one_node(env)
    long_name = "k" * 300
    source.do("SET", "kept", 1)
    source.do("HSET", long_name + "\x1b", *(word for i in range(3000) for word in (i, "v" * 100)), "f" * 100000, 1)
    gate = Gate(env, source, b"DUMP", lambda: source.do("SET", "late", 1))
    output = tool(Migration(env, cluster, gate.url, "--once"), status=3, has=["copied 1 keys; 1 skipped", "have written during the copy"])
    expect(reported(output, "skipped") == {long_name + "\\x1b"} and "\x1b" not in output, ascii(output))
    expect(cluster.any().do("KEYS", "*") == [b"kept"] and not is_read_only(cluster))


@scenario(120)
def a_copy_beyond_maxmemory_does_not_open_synod(env):
    source, cluster = closed_source(env), one_node(env)
    source.do("DEBUG", "POPULATE", 200, "key", 1000)
    cluster.any().do("CONFIG", "SET", "maxmemory", 100000, "maxmemory-policy", "allkeys-lru")
    tool(Migration(env, cluster, source.url, "--once"), status=1, has=["maxmemory", "--abandon"])
    expect(is_read_only(cluster) and cluster.any().do("DBSIZE") == 200)


# ---- Kvrocks ----

class Kvrocks:
    def __init__(self, env, *settings):
        if not os.environ.get("SYNOD_KVROCKS"):
            raise Skip("Kvrocks is not installed; run make test JOB=migrate")
        self.address = ("127.0.0.1", free_ports(1))
        self.url = "redis://:admin@%s:%d" % self.address
        conf = pathlib.Path(env.dir, "kvrocks.conf")
        conf.write_text("\n".join([f"port {self.address[1]}", f"dir {env.dir}/kvrocks", "workers 1", "requirepass admin", *settings, ""]))
        env.spawn("kvrocks", [os.environ["SYNOD_KVROCKS"], "-c", conf])
        until(60, "Kvrocks starts", lambda: self.conn().close() is None)

    def conn(self):
        c = Conn(self.address, 60)
        c.do("AUTH", "admin")
        return c


@scenario(300)
def kvrocks_is_refused_and_then_copied_once(env):
    source, cluster = Kvrocks(env), one_node(env)
    with source.conn() as c:
        do_all(c, KEYS)
        c.pipeline([("SET", f"key:{i}", i) for i in range(5000)])
        c.pipeline([("RPUSH", "large", env.rng.randbytes(1000)) for _ in range(1000)])
        wanted = {(0, key): state for key, state in read_database(c)}
        m = Migration(env, cluster, source.url)
        tool(m, status=1, has=["--once", "synod accepts writes"])
        tool(m, "--once", has=["copied 5006 keys; 0 skipped"])
        expect_equal(wanted, contents(cluster.any()))

        do_all(c, "XADD stream 1 a b; JSON.SET json $ {}; PFADD hll a; BF.ADD bloom a; SIADD ints 1; SETBIT bits 7 1; BITFIELD counter SET u8 0 5;"
                  "NAMESPACE ADD other sesame")
    Migration(env, cluster, source.url).run("--abandon")
    output = tool(m, "--once", "--replace", status=3, has=['skipped: namespace "other"', "copied 5008 keys; 5 skipped, 2 may be altered, 1 other"])
    expect(reported(output, "skipped") == {"stream", "json", "hll", "bloom", "ints"} and "sesame" not in output, output)
    expect(reported(output, "may be altered") == {"bits", "counter"}, output)
    expect(cluster.any().do("GETBIT", "bits", 7) == 1 and cluster.any().do("BITFIELD_RO", "counter", "GET", "u8", 0) == [160])


@scenario(300)
def a_write_or_a_forgotten_cursor_at_kvrocks_is_noticed(env):
    source, cluster = Kvrocks(env), one_node(env)
    with source.conn() as c:
        c.pipeline([("SET", f"key:{i}", i) for i in range(2500)])

        def migration(hook):
            return Migration(env, cluster, Gate(env, source, b"DUMP", hook).url.replace("//", "//:admin@"), "--once")
        tool(migration(lambda: [c.pipeline([("SCAN", 0, "COUNT", 1)] * 1000) for _ in range(20)]), status=1, has=["forgotten the cursor"])
        expect(is_read_only(cluster))
        tool(migration(lambda: c.do("SET", "key:0", "new")), "--recopy", status=3, has=["have written during the copy"])


if __name__ == "__main__":
    sys.exit(main())
